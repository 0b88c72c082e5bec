"""What the ledger must hold, from the client's side alone, and the comparison of reads with it.

An event without an acknowledgement may be stored, once, and must stay as soon as a read has shown
it. The first read of an event fixes its position, which receipts and extracts then have to prove.
"""

import math
from base64 import b64decode
from collections.abc import Callable, Collection, Iterable
from dataclasses import dataclass, field
from hashlib import sha256
from itertools import pairwise
from typing import Any, NamedTuple

TOPICS = ["audit", "orders"]
# Each has a character that no other part of an event has, and most need an escape or a charset.
WORDS = ["tür", 'say"hi', "c:\\new", "disk full", "café"]
SENDER = "anonymous"
# An event above the size of a payload is stored in parts.
PAYLOAD_BYTES = 128 << 10


class Violation(AssertionError):
    """The product broke a promise."""


def require(condition: object, message: str) -> None:
    if not condition:
        raise Violation(message)


@dataclass(frozen=True)
class Event:
    """No two events have the same bytes."""

    topic: str
    sha256: str
    size: int
    content_type: str
    sent_ms: int
    word: str


class Position(NamedTuple):
    sequence: int
    offset: int
    time_ms: int


@dataclass(frozen=True)
class Selection:
    """The events that a read asks for. Only `until_ms` is exclusive."""

    topic: str
    first: int = 0
    last: float = math.inf
    since_ms: int = 0
    until_ms: float = math.inf
    is_match: Callable[[Event], bool] = lambda _: True

    def has(self, event: Event, position: Position | None) -> bool | None:
        """Returns None if that depends on an unknown position."""
        if event.topic != self.topic or not self.is_match(event):
            return False
        if position is None:
            limits = self.first, self.last, self.since_ms, self.until_ms
            return True if limits == (0, math.inf, 0, math.inf) else None
        is_in_period = self.since_ms <= position.time_ms < self.until_ms
        return is_in_period and self.first <= position.sequence <= self.last


@dataclass
class Model:
    sent: dict[str, Event] = field(default_factory=dict)
    """Every event by its SHA-256, from before its request."""
    ids: dict[Event, str] = field(default_factory=dict)
    """The events that were acknowledged or read."""
    positions: dict[Event, Position] = field(default_factory=dict)
    expiry_ms: int = 0
    """An administrator has allowed earlier events to expire."""
    hidden: set[Event] = field(default_factory=set)
    """The events of orders whose status has said `hidden`. No read may have one."""

    def identify(self, event: Event, id: str) -> None:
        known = self.ids.setdefault(event, id)
        require(known == id, f"event {known} also has the id {id}")

    def owed(self, selection: Selection) -> list[Event]:
        """The events that a read must return if it starts now, unless they have expired."""
        visible = (it for it in list(self.ids) if it not in self.hidden)
        return [it for it in visible if selection.has(it, self.positions.get(it))]

    def placed(self, topic: str) -> list[Event]:
        """The visible events with a known position that cannot expire, in the ledger's order."""
        events = (it for it in self.positions if it.topic == topic and it.sent_ms > self.expiry_ms)
        return sorted(set(events) - self.hidden, key=self.positions.__getitem__)

    def hidden_in(self, topic: str) -> list[Event]:
        """The hidden events of a topic that cannot expire."""
        return [it for it in self.hidden if it.topic == topic and it.sent_ms > self.expiry_ms]

    def has_expired(self, event: Event, start: int) -> bool:
        """`start` is the first record of a response that says it is incomplete, or else 0."""
        position = self.positions.get(event)
        return event.sent_ms <= self.expiry_ms and bool(position and position.sequence < start)

    def event(self, read: str, digest: str) -> Event:
        require(digest in self.sent, f"{read} has an event that nobody sent: {digest}")
        require(self.sent[digest] not in self.hidden, f"{read} has a hidden event: {digest}")
        return self.sent[digest]

    def place(self, read: str, digest: str, id: str, position: Position) -> Event:
        """Identifies an event that a read shows, and compares its id and position."""
        event = self.event(read, digest)
        self.identify(event, id)
        known = self.positions.setdefault(event, position)
        require(known == position, f"{read} has event {id} at {position}, another at {known}")
        return event

    def check_entry(self, read: str, entry: dict[str, Any]) -> Event:
        """Compares every member of an entry."""
        rest = dict(entry)
        position = Position(rest.pop("sequence"), rest.pop("index"), rest.pop("timeMs"))
        event = self.place(read, entry["sha256"], entry["id"], position)
        expected = {"id": self.ids[event], "topic": event.topic, "sha256": event.sha256}
        expected |= {"sender": SENDER, "profile": "generic", "contentType": event.content_type}
        if event.size > PAYLOAD_BYTES:
            # It has no profile while a part is unreadable.
            rest.setdefault("profile", "generic")
            is_split = rest.pop("parts", 0) * PAYLOAD_BYTES >= event.size
            require(is_split, f"{read} alters the parts of an entry: {entry}")
        else:
            digest = sha256(b64decode(rest.pop("data", ""))).hexdigest()
            require(digest == event.sha256, f"{read} alters the data of an entry: {entry}")
        require(rest == {**expected, "size": event.size}, f"{read} has {rest} instead of {event}")
        return event

    def check_events(
        self, read: str, selection: Selection, owed: Iterable[Event], got: list[Event], start: int
    ) -> None:
        """A read has each event that it owes once, and none that it did not ask for."""
        require(len(set(got)) == len(got), f"{read} repeats an event")
        others = [it for it in got if selection.has(it, self.positions.get(it)) is False]
        require(not others, f"{read} has {len(others)} events that do not match: {others[:1]}")
        missing = [it for it in set(owed) - set(got) if not self.has_expired(it, start)]
        require(not missing, f"{read} omits {len(missing)} events: {missing[:1]}")

    def check_order(self, read: str, events: Iterable[Event]) -> None:
        for earlier, later in pairwise(map(self.positions.__getitem__, events)):
            is_ordered = earlier[:2] < later[:2] and earlier.time_ms <= later.time_ms
            require(is_ordered, f"{read} is out of order at {earlier} and {later}")

    def check_sources(
        self, read: str, selection: Selection, owed: Collection[Event], listed: Any, start: int
    ) -> None:
        """With `last`, every event up to there has a position, so one response is right."""
        certain = [event for event in owed if not self.has_expired(event, start)]
        if selection.last < math.inf:
            times = [self.positions[event].time_ms for event in certain]
            source = {"entries": len(times), "firstMs": min(times), "lastMs": max(times)}
            expected = [{"topic": selection.topic, "sender": SENDER, **source}]
            listed = [{key: row[key] for key in expected[0]} for row in listed]
            return require(listed == expected, f"{read} has {listed} instead of {expected}")
        sent = [event for event in list(self.sent.values()) if event.topic == selection.topic]
        most = sum(not self.has_expired(event, start) for event in set(sent) - self.hidden)
        require([it["topic"] for it in listed] == [selection.topic], f"{read} has {listed}")
        is_right = len(certain) <= listed[0]["entries"] <= most
        require(is_right, f"{read} has {listed} instead of {len(certain)} to {most} events")
