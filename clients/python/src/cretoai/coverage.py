"""The intervals of a period for which anchors do not vouch.

Two extracts of one period without gaps, under one log or monitor, have the same entries.
"""

from bisect import bisect_right
from collections import deque
from itertools import pairwise
from typing import NamedTuple

from .anchors import Anchors
from .history import Relation, conflict_with
from .policy import ML_DSA_44
from .scan import Scan

# How far a record may be ahead of an outsider's clock.
CLOCK_SKEW_MS = 60_000
KINDS = ("lost", "late", "unwitnessed")


class Gap(NamedTuple):
    """An interval for which nobody vouches: `lost`, `late` or `unwitnessed`."""

    kind: str
    from_ms: int
    to_ms: int


def order(gap: Gap) -> tuple[int, int]:
    return KINDS.index(gap.kind), gap.from_ms


def normalize(gaps: list[Gap], scan: Scan) -> list[Gap]:
    """Sorts gaps, clips them to the period, and joins those of one kind that touch."""
    joined: list[Gap] = []
    for gap in sorted(gaps, key=order):
        start, end = max(gap.from_ms, scan.start), min(gap.to_ms, scan.end)
        if start >= end:
            continue
        if joined and joined[-1].kind == gap.kind and start <= joined[-1].to_ms:
            last = joined.pop()
            start, end = last.from_ms, max(end, last.to_ms)
        joined.append(Gap(gap.kind, start, end))
    return joined


def has(gaps: list[Gap], kind: str, time: int) -> bool:
    at = bisect_right(gaps, (KINDS.index(kind), time), key=order) - 1
    return at >= 0 and gaps[at].kind == kind and time < gaps[at].to_ms


class Coverage:
    """A file of anchors that does not contradict an extract."""

    def __init__(self, scan: Scan, name: str, anchors: Anchors, max_delay_ms: int) -> None:
        self.scan, self.anchors, self.delay = scan, anchors, max_delay_ms
        restores, self.is_past_end = scan.extract.restores, False
        self.lost = [Gap("lost", it.from_ms, it.to_ms) for it in restores]
        self.relations: list[Relation] = []
        for anchor in anchors.leaves:
            relation, time = scan.history.relate(anchor), anchor.time_ms
            # By time, because a fork chooses its own sequences.
            if time < max(scan.extract.since_ms, 1):
                relation = "foreign" if relation in ("foreign", "conflict") else "outside"
            elif relation == "lost" and (time < scan.end or restores):
                start = max((it.from_ms for it in restores if it.from_ms <= time), default=0)
                self.lost.append(Gap("lost", start, time + 1))
            elif relation == "conflict" or (relation == "foreign" and time < scan.end):
                raise conflict_with(name, anchor)
            elif relation != "same":
                # It may commit to other entries of the period, so nothing from here on vouches.
                self.is_past_end = True
            if not self.is_past_end:
                self.relations.append(relation)

    def _observe(self, sightings: list[tuple[int, int]]) -> list[Gap]:
        scan, gaps, runs = self.scan, [], deque(self.scan.runs.values())
        previous, read, covered, is_closed = 0, 0, (0, 0), False
        for count, clock in sightings:
            if count > len(self.relations):
                break
            for nth, anchor in enumerate(self.anchors.leaves[read:count], read):
                if self.relations[nth] == "same":
                    covered = max(covered, (anchor.sequence, anchor.time_ms))
            read = count
            if self.relations[count - 1] == "foreign" or covered[1] > clock + CLOCK_SKEW_MS:
                continue
            seen = max(clock, covered[1] + 1, previous)
            if not previous and not self.anchors.is_from_start:
                # A leaf that the file omits may be dated up to the delay ahead, and still count.
                gaps.append(Gap("unwitnessed", 0, seen + self.delay))
            elif seen - (previous or scan.start) > self.delay:
                # Entries that were not yet overdue when the outage began are part of it.
                pending = min(runs[0][1], previous) if runs else previous
                gaps.append(Gap("unwitnessed", max(pending, previous - self.delay), seen))
            previous = seen
            while runs and runs[0][0] <= covered[0]:
                _, start, end = runs.popleft()
                gaps.append(Gap("late", start, min(end, seen - self.delay)))
            is_closed = covered[1] >= scan.end or covered[0] == scan.last.sequence
        # The owner chooses where a range and an extract end, and the next leaf may be in time.
        has_next = self.anchors.policy or self.is_past_end
        observed = previous - (self.delay if has_next and not is_closed else 0)
        gaps.append(Gap("unwitnessed", min(observed, runs[0][1]) if runs else observed, scan.end))
        return normalize(gaps, scan)

    def gaps(self, only_post_quantum: bool = False) -> list[Gap]:
        """The intervals in which no quorum vouches."""
        each, policy = list(map(self._observe, self.anchors.sightings)), self.anchors.policy

        def is_free_of(time: int, *kinds: str) -> bool:
            vouches = [not any(has(gaps, kind, time) for kind in kinds) for gaps in each]
            if policy is None:
                return vouches[0]
            counts = [not only_post_quantum or key.kind == ML_DSA_44 for key in policy.witnesses]
            return policy.is_quorum(lambda nth: vouches[nth] and counts[nth])

        bounds = {time for gaps in each for gap in gaps for time in gap[1:]}
        found = self.lost.copy()
        for start, end in pairwise(sorted(bounds | {self.scan.start, self.scan.end})):
            if not is_free_of(start, "unwitnessed"):
                found.append(Gap("unwitnessed", start, end))
            elif not is_free_of(start, "unwitnessed", "late"):
                found.append(Gap("late", start, end))
        return normalize(found, self.scan)
