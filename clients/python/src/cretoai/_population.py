"""Writes, counts and samples the rows of an evidence report's CSV file."""

from bisect import insort
from collections import Counter
from hashlib import sha256
from typing import IO, NamedTuple

from .encoding import quoted
from .entries import Entry
from .receipt import date
from .rows import COLUMNS, Rows
from .scan import MAX_SENDERS


class Sample(NamedTuple):
    """The rows with the lowest SHA-256 of `SEED:ID`, which anybody can find again."""

    size: int
    seed: str
    events_only: bool = False
    """Whether file entries are never drawn."""

    def to_json(self) -> dict[str, object]:
        return {"size": self.size, "seed": self.seed, "eventsOnly": self.events_only}


class Population(Rows):
    """One row for each event and each file entry."""

    columns = f"{COLUMNS},fileEntry"

    def __init__(self, out: IO[bytes], form: str, sample: Sample | None) -> None:
        super().__init__(out, form)
        self._kinds, self._months, self._senders = Counter[str](), Counter[str](), Counter[str]()
        self._sample, self._rows = sample, 0
        self._drawn: list[tuple[bytes, int, bytes, bool]] = []

    def add(self, entry: Entry) -> None:
        self._kinds[entry.kind] += 1
        if entry.kind == "part":
            return
        self.out.write(line := self.line(entry))
        self._rows += 1
        self._months[date(entry.time_ms)[: len("YYYY-MM")]] += 1
        name = "(none)" if entry.sender is None else quoted(entry.sender)
        has_room = name in self._senders or len(self._senders) < MAX_SENDERS
        self._senders[name if has_room else "(others)"] += 1
        if self._sample and not (self._sample.events_only and entry.is_file_entry):
            rank = sha256(f"{self._sample.seed}:{entry.id}".encode()).digest()
            insort(self._drawn, (rank, self._rows, line, entry.is_file_entry))
            del self._drawn[self._sample.size :]

    def sample_file(self) -> bytes:
        """The sample as a CSV file, in the order of the ledger."""
        return self.header + b"".join(row[2] for row in sorted(self._drawn, key=lambda row: row[1]))

    def to_json(self) -> dict[str, object]:
        return {
            "rows": self._rows,
            "withheldRows": self._kinds["withheld"],
            "incompleteRows": self._kinds["incomplete"],
            "sampledFileEntries": sum(is_file_entry for *_, is_file_entry in self._drawn),
            "strayParts": self._kinds["part"],
            "escapedCells": self.escaped,
            "longCells": self.long,
            "months": [{"name": name, "rows": rows} for name, rows in self._months.items()],
            "senders": [{"name": name, "rows": rows} for name, rows in self._senders.most_common()],
        }
