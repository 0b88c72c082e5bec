"""What a verified file says about its chain, and whether a record from elsewhere agrees."""

from bisect import bisect_left, bisect_right
from collections.abc import Iterable, Sequence
from typing import Literal

from .encoding import Fault, InvalidReceipt
from .genesis import Genesis
from .records import Anchor, Restore

Point = tuple[bytes, int, bytes, int | None]
"""The fields of an anchor. A plain receipt does not have the time."""
Relation = Literal["same", "outside", "lost", "foreign", "conflict"]


class Conflict(InvalidReceipt):
    """The file contradicts an earlier file or an anchor."""

    fault: Fault = "conflict"


def conflict_with(name: str, point: Point) -> Conflict:
    record = f"record {point[1]} of chain {point[0].hex()}"
    return Conflict(f"conflict with {name}, whose {record} is not in this history")


def kept_through(chains: Sequence[Genesis]) -> dict[bytes | None, int]:
    """For a chain and each that it continues, newest first, the last sequence that it keeps."""
    kept: dict[bytes | None, int] = {chains[0].chain_id: 1 << 64}
    for chain in chains:
        kept[chain.origin_id] = min(kept[chain.chain_id], chain.opening)
    return kept


class History:
    """Some records of a verified file: the first, the last, and those that other files name."""

    def __init__(
        self, chains: list[Genesis], points: Iterable[Point], restores: Sequence[Restore] = ()
    ) -> None:
        self.chains, self.restores, self._kept = chains, restores, kept_through(chains)
        self.points = {point[1]: point for point in points}
        self._times = [(at, time) for _, at, _, time in self.points.values() if time is not None]

    def count_cut(self, lost: Iterable[Anchor]) -> int:
        """The number of records that restores discarded, as far as these anchors show."""
        chains: dict[bytes, set[int]] = {}
        for anchor in lost:
            chains.setdefault(anchor.chain_id, set()).add(anchor.sequence)
        return sum(
            max(sequences) - self._kept[chain] if chain in self._kept else len(sequences)
            for chain, sequences in chains.items()
        )

    def relate(self, point: Point) -> Relation:
        chain_id, sequence, _, time = point
        if chain_id not in self._kept:
            # A second restore from one backup abandons the chain of the first.
            spans = time is not None and any(it.from_ms <= time < it.to_ms for it in self.restores)
            return "lost" if spans else "foreign"
        if sequence > self._kept[chain_id]:
            return "lost"
        # Times never decrease. This exposes a fork whose sequences avoid those of the point.
        if time is not None:
            times = self._times
            before = bisect_right(times, (sequence, 1 << 64)) - 1
            after = bisect_left(times, (sequence, 0))
            is_early = before >= 0 and time < times[before][1]
            if is_early or (after < len(times) and time > times[after][1]):
                return "conflict"
        if sequence not in self.points:
            return "outside"
        return "same" if self.points[sequence][:3] == point[:3] else "conflict"
