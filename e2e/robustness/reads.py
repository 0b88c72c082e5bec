"""Each kind of read, with the model as its judge."""

import json
import math
import time
from base64 import b64decode
from collections.abc import Callable, Generator
from contextlib import closing
from datetime import datetime
from hashlib import sha256
from http.client import HTTPException
from random import Random
from typing import Any, Protocol, TypeVar
from urllib.parse import urlencode

from cretoai import Receipt
from faults import ALL, Faults, Records, Refusal
from harness import Response
from model import PAYLOAD_BYTES, Event, Model, Position, Selection, Violation, require
from queries import random_query

T = TypeVar("T")
PAGE = 200
# The seconds for which a read may fail without an excuse. A busy host needs most of them.
PATIENCE = 120


class Ledger(Protocol):
    """The system under test."""

    def get(self, path: str) -> Response: ...

    def stream(self, path: str) -> Generator[bytes]:
        """Yields the lines of a stream, for some seconds."""

    def extract(self, topic: str, since_ms: int) -> list[Any]:
        """Returns the rows of a verified extract."""

    def verify(self, receipt: bytes) -> Receipt: ...

    def last_pruned(self) -> int:
        """Returns the newest record that some node lacks for its age."""


def refusal_of(path: str, response: Response) -> Refusal:
    """Only a problem document that asks for a retry is a refusal."""
    try:
        status, code, detail = map(response.json().__getitem__, ("status", "code", "detail"))
    except ValueError, LookupError, TypeError, AttributeError:
        status = code = detail = ""
    expected = 404 if code == "receipt_not_ready" else 503
    is_refusal = status == response.status == expected and detail
    require(is_refusal, f"{path}: {response.status} {response.body[-330:]!r}")
    return Refusal(path, code, detail)


class Reads:
    """A read returns if it was right, and raises `Refusal` if a fault excuses its failure."""

    def __init__(self, ledger: Ledger, model: Model, faults: Faults, random: Random) -> None:
        self.ledger, self.model, self.faults, self.random = ledger, model, faults, random
        self.has_queries = True
        self.listed: dict[str, int] = {}
        """The record up to which the model has the position of each event of a topic."""

    def persist(self, read: str, attempt: Callable[[], T], records: Records = ALL) -> T:
        """Repeats a request for these records until it succeeds, or its failure has an excuse."""
        deadline = time.monotonic() + PATIENCE
        while True:
            try:
                return attempt()
            except Refusal as error:
                refusal = error
            except (OSError, HTTPException) as error:
                refusal = Refusal(read, "no_response", repr(error))
            archived = Records(records.first, min(records.last, self.ledger.last_pruned()))
            if self.faults.excuses(refusal, archived):
                raise refusal
            require(time.monotonic() < deadline, f"{self.faults} do not explain {refusal}")
            time.sleep(1)

    def download(self, path: str, records: Records = ALL, status: int = 200) -> bytes:
        def attempt() -> bytes:
            if (response := self.ledger.get(path)).status != status:
                raise refusal_of(path, response)
            return response.body

        return self.persist(path, attempt, records)

    def get(self, path: str, records: Records = ALL) -> Any:
        def attempt() -> Any:
            if (response := self.ledger.get(path)).status != 200:
                raise refusal_of(path, response)
            return json.loads(response.body)

        return self.persist(path, attempt, records)

    def start_of(self, path: str, page: Any) -> int:
        require(page["complete"] or self.model.expiry_ms, f"{path} starts at {page['from']}")
        return 0 if page["complete"] else int(page["from"])

    def entries(self, selection: Selection, **parameters: object) -> int:
        """Checks all pages of a search, and returns the last record that it covers."""
        owed, order = self.model.owed(selection), self.random.choice(["asc", "desc"])
        path = f"/v1/entries?{urlencode(parameters)}&order={order}&limit={PAGE}"
        events, start, cursors, ends = [], 0, [""], []
        while True:
            page = self.get(path + cursors[-1], Records(selection.first, selection.last))
            require(len(page["entries"]) <= PAGE, f"{path} exceeds its limit")
            events += [self.model.check_entry(path, entry) for entry in page["entries"]]
            is_covered = all(page["from"] <= it["sequence"] <= page["to"] for it in page["entries"])
            require(is_covered, f"{path} has entries outside of {page['from']} to {page['to']}")
            start = max(start, self.start_of(path, page))
            ends.append(int(page["to"]))
            if not page.get("next"):
                break
            require((cursor := f"&cursor={page['next']}") not in cursors, f"{path} never ends")
            cursors.append(cursor)
        self.model.check_events(path, selection, owed, events, start)
        self.model.check_order(path, events if order == "asc" else reversed(events))
        return ends[0]

    def search(self, topic: str) -> None:
        """The other reads need one of these first, for the positions."""
        self.listed[topic] = self.entries(Selection(topic), topic=topic)

    def query(self, topic: str) -> None:
        if self.has_queries:
            text, is_match = random_query(self.random, self.model.placed(topic))
            self.entries(Selection(topic, is_match=is_match), q=f"topic:{topic} {text}")

    def period(self, topic: str) -> None:
        times = [self.model.positions[event].time_ms for event in self.model.placed(topic)]
        since_ms, until_ms = sorted(self.random.choices(times, k=2))
        until_ms += self.random.choice([0, 1]) if since_ms < until_ms else 1
        limits = {"until": until_ms}
        if self.model.expiry_ms or self.random.random() < 0.5:
            limits["since"] = since_ms
        selection = Selection(topic, since_ms=limits.get("since", 0), until_ms=until_ms)
        self.entries(selection, topic=topic, **limits)

    def records(self, topic: str, first: int, last: float = math.inf) -> None:
        oldest = self.model.positions[self.model.placed(topic)[0]].sequence
        if (first := max(first, oldest)) <= last:
            limits = {"from": first} | ({"to": last} if last < math.inf else {})
            self.entries(Selection(topic, first, last), topic=topic, **limits)

    def unharmed(self, topic: str) -> None:
        """Reads the records that all nodes hold, and those on each side of the damage."""
        self.records(topic, self.ledger.last_pruned() + 1)
        for first, last in self.faults.damaged:
            if last < math.inf:
                self.records(topic, 0, first - 1)
                self.records(topic, int(last) + 1)

    def samples(self, topic: str) -> list[tuple[Event, str, int]]:
        """The newest, some random and the oldest event, with their ids and records."""
        placed = self.model.placed(topic)
        events = placed[-1], *self.random.choices(placed, k=2), placed[0]
        return [(it, self.model.ids[it], self.model.positions[it].sequence) for it in events]

    def lookup(self, topic: str) -> None:
        for event, id, sequence in self.samples(topic):
            records = Records(0 if event.size > PAYLOAD_BYTES else sequence, sequence)
            digest = sha256(self.download(f"/v1/entries/{id}", records)).hexdigest()
            require(digest == event.sha256, f"event {id} has other bytes")
        for event in self.model.hidden_in(topic):
            id, sequence = self.model.ids[event], self.model.positions[event].sequence
            refusal = self.download(f"/v1/payloads/{id}", Records(sequence, sequence), 410)
            require(json.loads(refusal)["code"] == "erased", f"hidden event {id}: {refusal!r}")

    def receipt(self, topic: str) -> None:
        for event, id, sequence in self.samples(topic)[:2]:
            # The proof needs the records up to the next certificate.
            it = self.ledger.verify(self.download(f"/v1/receipts/{id}", Records(sequence)))
            proved = it.payload, it.topic, it.outcome, it.sequence, it.index
            expected = id, topic, "executed", *self.model.positions[event][:2]
            require(proved == expected, f"a receipt proves {proved} instead of {expected}")

    def sources(self, topic: str) -> None:
        last = self.listed[topic]
        for selection, to in (Selection(topic, last=last), f"&to={last}"), (Selection(topic), ""):
            owed, path = self.model.owed(selection), f"/v1/sources?topic={topic}{to}"
            page = self.get(path)
            start = self.start_of(path, page)
            self.model.check_sources(path, selection, owed, page["sources"], start)

    def count(self, topic: str) -> None:
        """A count by digest names each event that it counts."""
        if not self.has_queries:
            return
        path = f"/v1/counts?q=topic:{topic}&by=sha256&top=10000"
        owed, events, start, rest = self.model.owed(Selection(topic)), [], 0, [""]
        while True:
            page = self.get(path + rest[-1])
            [field] = page["fields"]
            counted = [it["value"] for it in field["values"] for _ in range(it["count"])]
            totals = page["total"], field["other"], field["missing"]
            require(totals == (len(counted), 0, 0), f"{path} has {totals} of {len(counted)} events")
            events += [self.model.event(path, digest) for digest in counted]
            start = max(start, self.start_of(path, page))
            if not page.get("next"):
                return self.model.check_events(path, Selection(topic), owed, events, start)
            cursor = f"&cursor={page['next']}&to={page['to']}"
            require(cursor not in rest, f"{path} never ends")
            rest.append(cursor)

    def quick(self, topic: str) -> str | None:
        """Runs all reads but streams and extracts, and returns the first excused failure."""
        listings, reasons = (self.search, self.query, self.period, self.unharmed), []
        for read in (*listings, self.lookup, self.receipt, self.sources, self.count):
            try:
                read(topic)
            except Refusal as refusal:
                reasons.append(str(refusal))
        return reasons[0] if reasons else None

    def stream(self, topic: str) -> None:
        placed = self.model.placed(topic)
        first = self.model.positions[placed[0]].sequence if self.model.expiry_ms else 1
        end = self.model.positions[placed[-1]]
        selection = Selection(topic, first, end.sequence)
        path = f"/v1/stream/entries?topic={topic}&from={first}"

        def attempt() -> list[Event]:
            events, name = [], ""
            with closing(self.ledger.stream(path)) as lines:
                for line in lines:
                    key, _, value = line.decode().strip().partition(": ")
                    name = value if key == "event" else name
                    if (key, name) == ("data", "end"):
                        raise Refusal(path, json.loads(value)["reason"], "the stream ended")
                    if (key, name) == ("data", "entry"):
                        events.append(self.model.check_entry(path, json.loads(value)))
                        if self.model.positions[events[-1]] >= end:
                            return events
            raise Refusal(path, "no_response", f"the stream stalled after {len(events)} events")

        owed, events = self.model.owed(selection), self.persist(path, attempt)
        self.model.check_events(path, selection, owed, events, 0)
        self.model.check_order(path, events)

    def extract(self, topic: str) -> None:
        """The signatures of an extract confirm the bytes and the position of every event."""
        oldest_ms = self.model.positions[self.model.placed(topic)[0]].time_ms
        selection = Selection(topic, since_ms=oldest_ms if self.model.expiry_ms else 0)
        owed, events = self.model.owed(selection), []
        rows = self.persist("an extract", lambda: self.ledger.extract(topic, selection.since_ms))
        for row in rows:
            if row["kind"] == "event":
                data = row["data"].encode() if "data" in row else b64decode(row["dataBase64"])
                time_ms = round(datetime.fromisoformat(row["time"]).timestamp() * 1000)
                position = Position(row["sequence"], row["index"], time_ms)
                digest = sha256(data).hexdigest()
                events.append(self.model.place("an extract", digest, row["id"], position))
            elif row["kind"] != "part" and not (row["kind"] == "erased" and self.model.hidden):
                raise Violation(f"an extract has a row that nobody sent: {row}")
        erased = {row["id"] for row in rows if row["kind"] == "erased"}
        for event in self.model.hidden_in(topic):
            if selection.has(event, self.model.positions[event]):
                require(self.model.ids[event] in erased, f"an extract has no row of {event}")
        self.model.check_events("an extract", selection, owed, events, 0)
        self.model.check_order("an extract", events)
