"""The intervals of a period for which anchors do not vouch.

Without gaps, the extract has every record that an observer saw appear in the period, whatever date
the chain gave it. `docs/reference/anchors.md` has the rules and their tolerances.
"""

from bisect import bisect_right
from collections import deque
from collections.abc import Collection, Iterable
from itertools import pairwise

from .anchors import Anchors
from .policy import FOREVER, ML_DSA_44
from .scan import Scan
from .sightings import CLOCK_SKEW_MS, Comparison, Gap, Source, backdated

KINDS = ("lost", "late", "unwitnessed")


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


def observe(scan: Scan, sources: list[Source], delay: int) -> list[Gap]:
    """The gaps of tracks that add up to one observer."""
    tracks = [track for _, own in sources for track in own]
    gaps = [gap for track in tracks for gap in track.objections]
    gaps.append(backdated(scan, sources, delay))
    gaps.append(Gap("unwitnessed", 0, min((track.opens_ms for track in tracks), default=scan.end)))
    runs, previous, covered = deque(scan.runs.values()), 0, 0
    for seen, sequence in sorted(sighting for track in tracks for sighting in track.sightings):
        if previous and seen - max(previous, scan.start) > delay:
            # Entries that were not yet overdue when the outage began are part of it.
            pending = min(runs[0].from_ms, previous) if runs else previous
            gaps.append(Gap("unwitnessed", max(pending, previous - delay), seen))
        if covered < scan.floor <= sequence and seen > scan.start + delay:
            gaps.append(Gap("late" if scan.has_floor else "unwitnessed", scan.start, seen))
        previous, covered = seen, max(covered, sequence)
        while runs and runs[0].last <= covered:
            run = runs.popleft()
            gaps.append(Gap("late", run.from_ms, min(run.to_ms, seen - delay)))
    closes = max((track.closes_ms for track in tracks), default=0) if covered >= scan.floor else 0
    gaps.append(Gap("unwitnessed", min(closes, runs[0].from_ms) if runs else closes, scan.end))
    return normalize(gaps, scan)


def windows(files: Iterable[Anchors]) -> Iterable[tuple[int, int]]:
    """Divides all time at the moments when one origin replaces another."""
    bounds = {time for file in files if file.policy for time in file.policy.window}
    return pairwise(sorted(bounds | {0, FOREVER}))


def gaps_by_origin(scan: Scan, files: list[Comparison], delay: int) -> list[Gap]:
    """The gaps of files that add up.

    Each moment is judged by the monitors and its own origin alone, because two logs could hold two
    histories.
    """
    gaps = []
    for start, end in windows(file.anchors for file in files):
        own = [file for file in files if file.anchors.counts_at(start)]
        for gap in find_gaps(scan, own, delay):
            clipped = Gap(gap.kind, max(gap.from_ms, start), min(gap.to_ms, end))
            gaps.append(gap if gap.kind == "lost" else clipped)
    return gaps


def find_gaps(
    scan: Scan, files: list[Comparison], delay: int, only_post_quantum: bool = False
) -> list[Gap]:
    """The intervals in which no quorum vouches, if the files add up."""
    logs = [file for file in files if file.anchors.policy]
    monitors = [(file, file.tracks[:1]) for file in files if not file.anchors.policy]
    policy = logs[0].anchors.policy if logs else None
    observers = [monitors]
    if policy:
        counts = [not only_post_quantum or key.kind == ML_DSA_44 for key in policy.witnesses]
        peers = ([peer for peer in policy.peers(nth) if counts[peer]] for nth in range(len(counts)))
        observers = [
            monitors + [(log, [log.tracks[nth] for nth in own]) for log in logs] for own in peers
        ]
    each = [observe(scan, sources, delay) for sources in observers]

    def is_free_of(time: int, *kinds: str) -> bool:
        vouches = [not any(has(gaps, kind, time) for kind in kinds) for gaps in each]
        return policy.is_quorum(vouches.__getitem__) if policy else vouches[0]

    restores = scan.extract.restores
    found = [Gap("lost", restore.from_ms, restore.to_ms) for restore in restores]
    for time in {anchor.time_ms for file in files for anchor in file.lost}:
        start = max((restore.from_ms for restore in restores if restore.from_ms <= time), default=0)
        found.append(Gap("lost", start, time + 1))
    bounds = {time for gaps in each for gap in gaps for time in gap[1:]}
    for start, end in pairwise(sorted(bounds | {scan.start, scan.end})):
        if not is_free_of(start, "unwitnessed"):
            found.append(Gap("unwitnessed", start, end))
        elif not is_free_of(start, "unwitnessed", "late"):
            found.append(Gap("late", start, end))
    return normalize(found, scan)


def is_spanned(scan: Scan, files: Collection[Anchors]) -> bool:
    """Whether each origin's part of the period has a range that spans it."""
    parts = ((max(start, scan.start), min(end, scan.end)) for start, end in windows(files))
    return all(
        start >= end or any(file.counts_at(start) and spans(file, start, end) for file in files)
        for start, end in parts
    )


def spans(anchors: Anchors, start: int, end: int) -> bool:
    """Whether a quorum's cosignatures show that a range has all the leaves of an interval.

    The leaves themselves cannot, because the owner has the log's key.
    """
    if not anchors.policy:
        return False
    opens = [any(clock <= start for _, clock in seen) for seen in anchors.sightings]
    closes = [any(clock >= end - CLOCK_SKEW_MS for _, clock in seen) for seen in anchors.sightings]
    is_opened = anchors.is_from_start or anchors.policy.is_quorum(opens.__getitem__)
    return is_opened and anchors.policy.is_quorum(closes.__getitem__)


def share(scan: Scan, gaps: list[Gap]) -> tuple[int, int]:
    """The milliseconds outside all gaps, and the entries of the runs that touch no gap."""
    union = normalize([gap._replace(kind="lost") for gap in gaps], scan)
    entries = 0
    for run in scan.runs.values():
        after = bisect_right(union, run.from_ms, key=lambda gap: gap.to_ms)
        entries += run.entries if after == len(union) or run.to_ms <= union[after].from_ms else 0
    return scan.end - scan.start - sum(gap.to_ms - gap.from_ms for gap in union), entries
