"""Rows whose content the owner hides. Their position, time and id are still proved."""

from collections.abc import Sequence
from dataclasses import dataclass

from ._order import REASONS
from .encoding import InvalidReceipt, Reader
from .entries import Entry
from .receipt import date

# These topics account for what the owner did to the ledger.
PROTECTED_TOPICS = ("creto.erasure", "creto.admin", "creto.expiry", "creto.loss")
MAX_LISTED = 1000
MAX_PRINTED = 5


class ErasedContent(InvalidReceipt):
    """An otherwise valid extract has erased rows, and the caller has not allowed any."""


@dataclass(frozen=True, slots=True)
class ErasedRow:
    """A payload without its content."""

    sequence: int
    index: int
    time_ms: int
    id: str
    order: int
    """The record that is claimed to hold the order."""
    reason: str
    """The name of the claimed reason, or its code if that is unknown."""

    def to_entry(self) -> Entry:
        place = self.sequence, self.index, self.time_ms, self.id
        claim = {"order": str(self.order), "reason": self.reason}
        return Entry(*place, "erased", "", None, attributes=claim)

    def to_json(self) -> dict[str, object]:
        place = {"sequence": self.sequence, "index": self.index, "time": date(self.time_ms)}
        return {**place, "id": self.id, "order": str(self.order), "reason": self.reason}


def read_erasure(frame: Reader) -> tuple[int, str]:
    order, code = frame.number(8), frame.number(1)
    return order, REASONS[code] if code < len(REASONS) else str(code)


def check_erased(count: int, is_allowed: bool) -> None:
    """Call it last, so that it hides no graver fault."""
    if count and not is_allowed:
        raise ErasedContent(
            f"the content of {count} of its payloads is erased; set allow_erased to accept that"
        )


def describe_erased(count: int, listed: Sequence[ErasedRow]) -> list[str]:
    line = (
        f"hidden: the content of {count} of these entries is missing; only a bundle can prove the "
        "orders that they cite"
    )
    return [line, *describe_rows("hidden", count, listed)] if count else []


def describe_rows(label: str, count: int, listed: Sequence[ErasedRow]) -> list[str]:
    """A line for each of the first rows, and one for the others."""
    lines = [
        f"{label}: entry {row.id} at {row.sequence}-{row.index} of {date(row.time_ms)}; "
        f"claimed order {row.order}, reason {row.reason}"
        for row in listed[:MAX_PRINTED]
    ]
    return lines + ([f"{label}: {count - MAX_PRINTED} more"] if count > MAX_PRINTED else [])
