"""Verifies an extract, and keeps what an audit needs in memory that does not grow with it."""

from bisect import bisect_left
from collections.abc import Callable
from dataclasses import dataclass

from .entries import Entry, Extracted
from .extract import Source, walk_extract
from .genesis import Genesis
from .history import History
from .records import Anchor

# Entries of further senders count only towards the total.
MAX_SENDERS = 1000


def longest(*intervals: tuple[int, int]) -> tuple[int, int]:
    return max(intervals, key=lambda it: it[1] - it[0])


@dataclass(slots=True)
class Sender:
    """The entries of one sender."""

    name: str
    entries: int
    first_ms: int
    last_ms: int
    silence: tuple[int, int]
    """The longest interval of the period without an entry."""


class Scan:
    """A verified extract, with its records of the `wanted` sequences."""

    def __init__(
        self,
        source: Source,
        genesis: Genesis,
        trust: tuple[str | None, bytes | None],
        wanted: set[int],
        on_entry: Callable[[Entry], object] | None = None,
    ) -> None:
        self.entries = 0
        self.senders: dict[str, Sender] = {}
        self.runs: dict[int, tuple[int, int, int]] = {}
        """For the payloads between two anchors: their last sequence and their interval."""
        self._anchored, self._on_entry = sorted(wanted), on_entry
        points: list[Anchor] = []

        def sample(record: Anchor) -> None:
            if record.sequence in wanted:
                points.append(record)

        walk = walk_extract(source, genesis, trust, self._add_payload, self._add_entry, sample)
        self.extract, chains, self.first, self.inside, self.last = walk
        self.history = History(chains, [self.first, *points, self.last], self.extract.restores)
        began = min(chains[-1].created_ms, self.first.time_ms)
        self.began_ms = began if self.first.sequence == 1 else 0
        self.end = self.extract.until_ms or self.last.time_ms + 1
        self.start = self.extract.since_ms or (self.began_ms if self.began_ms < self.end else 0)
        for it in self.senders.values():
            it.silence = longest((self.start, it.first_ms), it.silence, (it.last_ms, self.end))

    def _add_payload(self, payload: Extracted) -> None:
        run = bisect_left(self._anchored, payload.sequence)
        from_ms = self.runs[run][1] if run in self.runs else payload.time_ms
        self.runs[run] = payload.sequence, from_ms, payload.time_ms + 1

    def _add_entry(self, entry: Entry) -> None:
        name, time = entry.sender, entry.time_ms
        self.entries += entry.kind != "part"
        if name is not None and (name in self.senders or len(self.senders) < MAX_SENDERS):
            sender = self.senders.setdefault(name, Sender(name, 0, time, time, (time, time)))
            sender.silence = longest(sender.silence, (sender.last_ms, time))
            sender.entries, sender.last_ms = sender.entries + 1, time
        if self._on_entry:
            self._on_entry(entry)
