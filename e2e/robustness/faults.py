"""What the faults have touched, and the failures of reads that this excuses."""

import math
import re
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from typing import NamedTuple

from model import require

# These say that the archive has a defect. The others also come from a restart or a busy host.
DAMAGE = {"history_missing", "history_damaged"}
TRANSIENT = {
    *("history_gap", "history_indexing", "history_unavailable", "indexing", "no_agreement"),
    *("no_response", "not_current", "not_ready", "overloaded", "receipt_not_ready"),
}
NAMED_RECORDS = re.compile(r"records (\d+) to (\d+)")


class Records(NamedTuple):
    first: int = 0
    last: float = math.inf

    def overlaps(self, other: Records) -> bool:
        return max(self.first, other.first) <= min(self.last, other.last)


ALL = Records()


class Refusal(Exception):
    """A read failed, and said so."""

    def __init__(self, read: str, code: str, detail: str) -> None:
        super().__init__(f"{read}: {code}: {detail}")
        self.code = code
        named = NAMED_RECORDS.search(detail)
        self.named = Records(int(named[1]), int(named[2])) if named else ALL


@dataclass
class Faults:
    stopped: set[str] = field(default_factory=set)
    """The components that are down or failing now."""
    damaged: list[Records] = field(default_factory=list)
    """The records that the bucket cannot supply now."""
    repaired: list[Records] = field(default_factory=list)
    """The same of earlier faults, which a cache may remember for a while."""
    has_deletions: bool = False
    """Whether objects may be deleted before every reader has learned of it."""

    @contextmanager
    def outage(self, component: str) -> Iterator[None]:
        self.stopped.add(component)
        yield
        self.stopped.remove(component)

    @contextmanager
    def damage(self, *records: Records) -> Iterator[None]:
        self.damaged = list(records)
        yield
        self.damaged = []
        self.repaired += records

    def excuses(self, refusal: Refusal, archived: Records) -> bool:
        """Whether a present fault may keep a read failing. Otherwise a retry has to succeed.

        `archived` is the part of the read's records that a node has pruned. Raises `Violation`
        for a refusal that is untrue even for a moment.
        """

        def is_within(damage: list[Records]) -> bool:
            first, last = refusal.named
            is_touched = any(it.first <= first and last <= it.last for it in damage)
            return is_touched and refusal.named.overlaps(archived)

        code = refusal.code
        require(code in DAMAGE | TRANSIENT, f"no fault can cause {refusal}")
        if code in DAMAGE:
            deleted = [ALL] if self.has_deletions and code == "history_missing" else []
            touched = [*self.damaged, *self.repaired, *deleted]
            is_true = any(it.overlaps(refusal.named) for it in touched)
            require(is_true, f"no fault has touched the records of {refusal}")
            return is_within(self.damaged)
        if code.startswith("history_"):
            # A store that hides missing objects makes them look like an outage.
            is_down = not self.stopped.isdisjoint({"reader", "bucket"})
            return is_within([ALL] if is_down else self.damaged)
        return code == "no_response" and "gateway" in self.stopped
