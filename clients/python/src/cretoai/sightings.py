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
    polls: list[tuple[int, int]] = field(default_factory=list)
    """The observer's clock and the number of leaves, also where the head vouches for nothing."""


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


def is_record(anchor: Anchor) -> bool:
    """Whether it is not the anchor of an empty chain. A record can be dated 0 too."""
    return anchor.time_ms > 0 or anchor.chain_hash != anchor.chain_id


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

    def uncompared(self, first: int, count: int) -> set[Anchor]:
        """The leaves of a range that are dated before the period and are not in the extract."""
        pairs = zip(self.anchors.leaves[first:count], self.relations[first:count], strict=True)
        return {leaf for leaf, how in pairs if how not in ("same", "lost") and is_record(leaf)}

    def matched(self, first: int, count: int) -> set[Anchor]:
        """The leaves of a range that are records of the extract's history."""
        pairs = zip(self.anchors.leaves[first:count], self.relations[first:count], strict=True)
        return {leaf for leaf, how in pairs if how == "same" and is_record(leaf)}

    def _track(self, sightings: list[tuple[int, int]]) -> Track:
        scan, start, end, delay = self.scan, self.scan.start, self.scan.end, self.delay
        track, read, covered, is_closed = Track(opens_ms=end), 0, (0, 0), False
        for count, clock in in_order(sightings):
            is_in_period = clock + CLOCK_SKEW_MS < end
            if count > len(self.relations):
                if is_in_period:
                    track.objections.append(Gap("unwitnessed", clock, end))
                break
            for nth, anchor in enumerate(self.anchors.leaves[read:count], read):
                if self.relations[nth] == "same":
                    covered = max(covered, (anchor.sequence, anchor.time_ms))
            track.polls.append((clock, count))
            read = count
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
            # The delay excuses a late start only of an observer who saw the period run.
            track.opens_ms = first if first > start + delay or first >= end else 0
            if not self.anchors.is_from_start:
                # A leaf that the file omits may be dated up to the delay ahead, and still count.
                track.opens_ms = first + delay
            # The owner chooses where a range and an extract end, and the next leaf may be in time.
            has_next = self.anchors.policy or self.is_past_end
            track.closes_ms = last - (delay if has_next and not is_closed else 0)
        return track


# A file, and those of its tracks that are part of one observer.
Source = tuple[Comparison, list[Track]]


def backdated(scan: Scan, sources: list[Source], delay: int) -> Gap:
    """The gap up to the last omitted head that appeared in the period, but is dated before it.

    The sightings of all sources count as those of one observer.
    """
    polls = sorted(
        (clock, nth, count)
        for nth, (_, tracks) in enumerate(sources)
        for track in tracks
        for clock, count in track.polls
    )
    start, known, previous, late_ms = max(scan.start, 1), set[Anchor](), 0, scan.start
    # For each file, the clock of its last sighting and the number of leaves that were seen.
    progress, covered = [(0, 0)] * len(sources), 0
    for clock, nth, count in polls:
        file, (own_previous, read) = sources[nth][0], progress[nth]
        appeared = leaves = file.uncompared(read, count)
        # Only a sighting of the same log shows that a leaf below the head came in the period.
        if not start <= own_previous < scan.end:
            appeared = file.uncompared(count - 1, count) if start <= previous < scan.end else set()
        if appeared - known and clock > scan.start + delay:
            late_ms = clock
        advanced = {leaf for leaf in file.matched(read, count) if leaf.sequence > covered}
        # At the start, an honest head can be older than the period, but not by more than the delay.
        if scan.start < clock <= scan.start + delay:
            for leaf in advanced | (leaves - known):
                absent_ms = previous if leaf == file.anchors.leaves[count - 1] else own_previous
                if leaf.time_ms + delay < absent_ms < scan.end:
                    late_ms = clock
        covered = max((leaf.sequence for leaf in advanced), default=covered)
        known |= leaves
        previous, progress[nth] = clock, (clock, max(read, count))
    return Gap("late", scan.start, late_ms)
