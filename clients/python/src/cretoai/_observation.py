"""What the observers of an extract saw, as its report states it."""

from collections.abc import Sequence
from itertools import pairwise
from typing import NamedTuple

from .records import Anchor, Restore
from .scan import Scan, longest
from .sightings import Comparison


class Observation(NamedTuple):
    """When the observers, taken together, saw the extract's history."""

    first_ms: int | None
    """The earliest sighting, which may be outside the period."""
    pause: tuple[int, int]
    """The earliest of the longest intervals of the period without a sighting."""
    is_after_period: bool
    """Whether the first sighting came only after the period."""


class LostTail(NamedTuple):
    """The records that a chain had after the last one that a restore kept."""

    restore: Restore
    newest: Anchor | None
    """The newest of them that an observer saw."""


def observe(scan: Scan, files: Sequence[Comparison]) -> Observation:
    tracks = (track for file in files for track in file.tracks)
    times = sorted(seen_ms for track in tracks for seen_ms, _ in track.sightings)
    inside = (time for time in times if scan.start <= time < scan.end)
    pause = longest(*pairwise([scan.start, *inside, scan.end]))
    if not times:
        return Observation(None, pause, False)
    return Observation(times[0], pause, times[0] >= scan.end)


def lost_tails(scan: Scan, files: Sequence[Comparison]) -> list[LostTail]:
    """One tail for each restore in the period."""
    tails = []
    for restore in scan.extract.restores:
        lost = (anchor for file in files for anchor in file.lost)
        own = (anchor for anchor in lost if anchor.chain_id.hex() == restore.chain_id)
        newest = max(own, key=lambda anchor: (anchor.sequence, anchor.time_ms), default=None)
        tails.append(LostTail(restore, newest))
    return tails
