"""What each observer of a file of anchors saw of an extract's history, and when."""

from bisect import bisect_right
from dataclasses import dataclass, field
from typing import NamedTuple

from .anchors import Anchors
from .history import Conflict, Relation, conflict_with
from .receipt import date
from .records import Anchor
from .scan import Scan

# How far a record may be ahead of an outsider's clock.
CLOCK_SKEW_MS = 60_000


class Gap(NamedTuple):
    """An interval for which nobody vouches: `lost`, `late` or `unwitnessed`."""

    kind: str
    from_ms: int
    to_ms: int


@dataclass(slots=True)
class Track:
    """The sightings of one observer in one file."""

    opens_ms: int
    """The track vouches for nothing before this time."""
    closes_ms: int = 0
    """The track vouches for nothing from this time on."""
    sightings: list[tuple[int, int]] = field(default_factory=list)
    """A time, and the newest sequence of the extract that the observer had seen by then."""
    objections: list[Gap] = field(default_factory=list)
    """Gaps that no other observer fills, because this one saw records that the extract omits."""


def in_order(sightings: list[tuple[int, int]]) -> list[tuple[int, int]]:
    """The longest subsequence whose clock never goes back, which leaves out its outliers."""
    tails: list[int] = []
    parents: list[int] = []
    for nth, (_, clock) in enumerate(sightings):
        length = bisect_right(tails, clock, key=lambda tail: sightings[tail][1])
        parents.append(tails[length - 1] if length else -1)
        tails[length : length + 1] = [nth]
    kept, nth = [], tails[-1] if tails else -1
    while nth >= 0:
        kept.append(sightings[nth])
        nth = parents[nth]
    return kept[::-1]


def parting(name: str, missing: list[Anchor], agreed_ms: int) -> Conflict:
    first = missing[0]
    when = f"before {date(first.time_ms)}"
    if 0 < agreed_ms < first.time_ms:
        when = f"between {date(agreed_ms)} and {date(first.time_ms)}"
    extent = f"the histories parted {when}; anchors that disagree: {len(set(missing))}"
    return Conflict(f"{conflict_with(name, first)}; {extent}")


class Comparison:
    """A file of anchors that does not contradict an extract."""

    def __init__(self, scan: Scan, name: str, anchors: Anchors, max_delay_ms: int) -> None:
        self.scan, self.anchors, self.delay = scan, anchors, max_delay_ms
        self.is_past_end = False
        self.lost: list[Anchor] = []
        """The anchors of the period that a restore discarded."""
        self.relations: list[Relation] = []
        missing: list[Anchor] = []
        agreed_ms = 0
        for anchor in anchors.leaves:
            relation, time = scan.relate(anchor), anchor.time_ms
            if relation == "same":
                agreed_ms = agreed_ms if missing else max(agreed_ms, time)
            # By time, because a fork chooses its own sequences.
            elif time < max(scan.extract.since_ms, 1):
                relation = "foreign" if relation in ("foreign", "conflict") else "outside"
            elif relation == "lost" and (time < scan.end or scan.extract.restores):
                self.lost.append(anchor)
            elif relation == "conflict" or (relation == "foreign" and time < scan.end):
                missing.append(anchor)
            else:
                # It may commit to other entries of the period, so nothing from here on vouches.
                self.is_past_end = True
            if not self.is_past_end:
                self.relations.append(relation)
        if missing:
            raise parting(name, missing, agreed_ms)
        self.tracks = [self._track(sightings) for sightings in anchors.sightings]

    def _track(self, sightings: list[tuple[int, int]]) -> Track:
        scan, start, end, delay = self.scan, self.scan.start, self.scan.end, self.delay
        track, uncompared = Track(opens_ms=end), set[Anchor]()
        previous, read, covered, is_closed = 0, 0, (0, 0), False
        for count, clock in in_order(sightings):
            is_in_period = clock + CLOCK_SKEW_MS < end
            if count > len(self.relations):
                if is_in_period:
                    track.objections.append(Gap("unwitnessed", clock, end))
                break
            known = len(uncompared)
            for nth, anchor in enumerate(self.anchors.leaves[read:count], read):
                if self.relations[nth] == "same":
                    covered = max(covered, (anchor.sequence, anchor.time_ms))
                elif self.relations[nth] != "lost" and anchor.time_ms:
                    uncompared.add(anchor)
            # A head that is dated before the period appeared in it.
            if len(uncompared) > known and 0 < previous and start <= previous < end:
                if clock > start + delay:
                    track.objections.append(Gap("late", start, clock))
            previous, read = clock, count
            if covered[1] > clock + max(delay, CLOCK_SKEW_MS):
                track.objections.append(Gap("unwitnessed", clock, covered[1]))
                continue
            if covered[1] >= end and is_in_period:
                track.objections.append(Gap("unwitnessed", clock, end))
            if self.relations[count - 1] != "foreign":
                seen = max(clock, min(covered[1] + 1, clock + CLOCK_SKEW_MS))
                track.sightings.append((seen, covered[0]))
                is_closed = covered[1] >= end or covered[0] == scan.last.sequence
        if track.sightings:
            first, last = track.sightings[0][0], track.sightings[-1][0]
            track.opens_ms = first if first > start + delay else 0
            if not self.anchors.is_from_start:
                # A leaf that the file omits may be dated up to the delay ahead, and still count.
                track.opens_ms = first + delay
            # The owner chooses where a range and an extract end, and the next leaf may be in time.
            has_next = self.anchors.policy or self.is_past_end
            track.closes_ms = last - (delay if has_next and not is_closed else 0)
        return track
