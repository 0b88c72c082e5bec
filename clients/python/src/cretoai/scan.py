"""Verifies an extract, and keeps what an audit needs in memory that does not grow with it."""

from bisect import bisect_left
from collections.abc import Callable, Sequence
from dataclasses import dataclass

from ._test_events import TestSearch
from .entries import Entry, Extracted
from .extract import Source, walk_extract
from .genesis import Genesis
from .history import History, Relation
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


@dataclass(slots=True)
class Run:
    """The payloads between two anchors, which are all first covered at the same time."""

    last: int
    from_ms: int
    to_ms: int
    entries: int = 0


class Heads:
    """The records that executed a payload. Observers anchor only those."""

    def __init__(self) -> None:
        self.before = 0
        """The sequence of the last one before the period."""
        self._first_ms: int | None = None
        self._last_ms, self._idle = 0, (0, 0)

    def add(self, record: Anchor, period: range) -> None:
        time = record.time_ms
        if time < period.start:
            self.before = record.sequence
        elif time < period.stop:
            if self._first_ms is None:
                self._first_ms = self._last_ms = time
            self._idle, self._last_ms = longest(self._idle, (self._last_ms, time)), time

    def longest_idle(self, start: int, end: int) -> tuple[int, int]:
        if self._first_ms is None:
            return start, end
        return longest((start, self._first_ms), self._idle, (self._last_ms, end))


class Scan:
    """A verified extract, with its records of the `wanted` sequences."""

    def __init__(
        self,
        source: Source,
        genesis: Genesis,
        trust: tuple[str | None, bytes | None],
        wanted: set[int],
        on_entry: Callable[[Entry], object] | None = None,
        test_events: Sequence[tuple[str, int]] = (),
        later: Sequence[Genesis] = (),
    ) -> None:
        self.entries = self.file_entries = self.withheld = self.incomplete = 0
        self.senders: dict[str, Sender] = {}
        self.runs: dict[int, Run] = {}
        self.test_events = test_events
        self.test_search = TestSearch(test_events)
        self._anchored, self._on_entry = sorted(wanted), on_entry
        points: list[Anchor] = []
        heads = Heads()

        def sample(record: Anchor, has_executed: bool, period: range) -> None:
            if record.sequence in wanted:
                points.append(record)
            if has_executed:
                heads.add(record, period)

        walk = walk_extract(
            source, genesis, trust, self._add_payload, self._add_entry, sample, later
        )
        self.extract, chains, self.first, self.inside, self.last, self._previous, self.sha256 = walk
        self.history = History(chains, [self.first, *points, self.last], self.extract.restores)
        self.follows_restore = chains[0].chain_id != genesis.chain_id
        """Whether it is signed by a chain that only claims to be restored from the trusted one."""
        self.has_floor = heads.before > 0
        self.floor = heads.before or self.first.sequence - 1
        """The newest record before the period that may have executed a payload."""
        began = min(chains[-1].created_ms, self.first.time_ms)
        self.began_ms = began if self.first.sequence == 1 else 0
        self.end = self.extract.until_ms or self.last.time_ms + 1
        self.start = self.extract.since_ms or (self.began_ms if self.began_ms < self.end else 0)
        self.idle = heads.longest_idle(self.start, self.end)
        for it in self.senders.values():
            it.silence = longest((self.start, it.first_ms), it.silence, (it.last_ms, self.end))

    def relate(self, anchor: Anchor) -> Relation:
        """As `History.relate`, which does not know the hash before the first record."""
        relation = self.history.relate(anchor)
        is_previous = (anchor.sequence + 1, anchor.chain_hash) == (
            self.first.sequence,
            self._previous,
        )
        is_earlier = anchor.time_ms < max(self.extract.since_ms, 1)
        return "same" if relation == "outside" and is_previous and is_earlier else relation

    def _add_payload(self, payload: Extracted | Entry) -> None:
        nth = bisect_left(self._anchored, payload.sequence)
        self._run = self.runs.setdefault(nth, Run(0, payload.time_ms, 0))
        self._run.last, self._run.to_ms = payload.sequence, payload.time_ms + 1

    def _add_entry(self, entry: Entry) -> None:
        name, time = entry.sender, entry.time_ms
        if entry.kind == "erased":
            self._add_payload(entry)
        if entry.kind != "part":
            self.entries, self._run.entries = self.entries + 1, self._run.entries + 1
            self.file_entries += entry.is_file_entry
            self.withheld += entry.kind == "withheld"
            self.incomplete += entry.kind == "incomplete"
        if entry.kind not in ("part", "erased"):
            self.test_search.add(entry)
        if name is not None and (name in self.senders or len(self.senders) < MAX_SENDERS):
            sender = self.senders.setdefault(name, Sender(name, 0, time, time, (time, time)))
            sender.silence = longest(sender.silence, (sender.last_ms, time))
            sender.entries, sender.last_ms = sender.entries + 1, time
        if self._on_entry:
            self._on_entry(entry)
