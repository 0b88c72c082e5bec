"""The oracle's reads against a ledger in memory: they accept the truth, and notice each lie."""

import json
from base64 import b64decode, b64encode
from dataclasses import replace
from datetime import UTC, datetime
from hashlib import sha256
from random import Random
from urllib.parse import parse_qsl, urlsplit

import pytest
import reads
from cretoai import Receipt
from faults import ALL, Faults, Records
from harness import Response
from model import SENDER, TOPICS, Event, Model, Violation
from reads import Reads

TOPIC, LAST_PRUNED, NEWEST = TOPICS[0], 20, 30
HOLE = Records(5, 8)
OTHER = "f" * 64


def document(body, status=200):
    return Response(status, "application/json", json.dumps(body).encode())


def problem(code, detail="the archive failed", status=503):
    return document({"status": status, "code": code, "detail": detail}, status)


class MemoryLedger:
    """Three events in each record. `lie` rewrites the results of the route `lying`."""

    def __init__(self):
        self.model, self.entries, self.first = Model(), [], 1
        self.lying, self.lie, self.ignored = None, None, None
        self.refuse = lambda route, first, last: None
        for number in range(3 * NEWEST):
            sequence, index = number // 3 + 1, number % 3
            data, topic = b"%d" % number, TOPICS[index // 2]
            digest, id = sha256(data).hexdigest(), f"{number:064x}"
            event = Event(topic, digest, len(data), "text/plain", sequence, ["a", "b"][number % 2])
            self.model.sent[digest] = event
            # Of the events without an acknowledgement, some are stored.
            if number % 10 != 4:
                self.model.identify(event, id)
            if number % 20 != 4:
                entry = {"id": id, "sequence": sequence, "index": index, "timeMs": sequence * 1000}
                entry |= {"topic": topic, "sha256": digest, "size": len(data)}
                entry |= {"contentType": "text/plain", "data": b64encode(data).decode()}
                self.entries.append(entry | {"sender": SENDER, "profile": "generic"})

    def tell(self, route, truth):
        return self.lie(truth) if route == self.lying else truth

    def select(self, topic, query):
        def limit(name, default):
            return int(query.get(name, default))

        return [
            entry
            for entry in self.entries
            if entry["topic"] == topic
            and max(self.first, limit("from", 0)) <= entry["sequence"] <= limit("to", NEWEST)
            and limit("since", 0) <= entry["timeMs"] < limit("until", 1 << 60)
            and query.get("word") in (None, self.model.sent[entry["sha256"]].word)
        ]

    def get(self, path):
        url = urlsplit(path)
        route, _, id = url.path.removeprefix("/v1/").partition("/")
        query = dict(parse_qsl(url.query))
        query |= (term.split(":") for term in query.get("q", "").split())
        query.pop(self.ignored, None)
        if id:
            [entry] = [it for it in self.entries if it["id"] == id]
            if refusal := self.refuse(route, entry["sequence"], entry["sequence"]):
                return refusal
            if route == "receipts":
                return document(self.tell(route, entry))
            return Response(200, "text/plain", self.tell("event", b64decode(entry["data"])))
        first, last = int(query.get("from", 1)), int(query.get("to", NEWEST))
        if refusal := self.refuse(route, first, last):
            return refusal
        entries = self.select(query.get("topic", TOPIC), query)
        page = {"from": max(first, self.first), "to": last, "complete": first >= self.first}
        if route == "entries":
            entries = self.tell(route, entries[:: -1 if query.get("order") == "desc" else 1])
            start = int(query.get("cursor", 0))
            end = start + int(query.get("limit", 100))
            page |= {"entries": entries[start:end], "next": str(end) if entries[end:] else None}
        elif route == "sources":
            source = {"topic": TOPIC, "sender": SENDER, "entries": len(entries)}
            times = {"firstMs": entries[0]["timeMs"], "lastMs": entries[-1]["timeMs"]}
            page["sources"] = self.tell(route, [source | times])
        else:
            values = [{"value": it["sha256"], "count": 1} for it in self.tell(route, entries)]
            page["fields"] = [{"values": values, "other": 0, "missing": 0}]
            page["total"] = self.tell("total", len(values))
        return document(self.tell("page", page))

    def stream(self, path):
        for entry in self.tell("stream", self.select(TOPIC, dict(parse_qsl(urlsplit(path).query)))):
            yield from (b"event: entry\n", f"data: {json.dumps(entry)}\n".encode(), b"\n")

    def extract(self, topic, since_ms):
        return [
            entry
            | {"kind": "event", "data": b64decode(entry["data"]).decode()}
            | {"time": datetime.fromtimestamp(entry["timeMs"] / 1000, UTC).isoformat()}
            for entry in self.tell("extract", self.select(topic, {"since": since_ms}))
        ]

    def verify(self, receipt):
        it = json.loads(receipt)
        return Receipt("", it["sequence"], it["index"], it["id"], it["topic"], "executed", None)

    def last_pruned(self):
        return LAST_PRUNED


class Clock:
    now = 0

    def monotonic(self):
        return self.now

    def sleep(self, seconds):
        self.now += seconds


@pytest.fixture
def ledger():
    return MemoryLedger()


@pytest.fixture
def oracle(ledger, monkeypatch):
    monkeypatch.setattr(reads, "time", Clock())
    monkeypatch.setattr(reads, "PAGE", 25)
    monkeypatch.setattr(reads, "random_query", lambda *_: ("word:a", lambda it: it.word == "a"))
    return Reads(ledger, ledger.model, Faults(), Random(1))


def read_all(oracle):
    for _ in range(4):
        assert oracle.quick(TOPIC) is None
    oracle.stream(TOPIC)
    oracle.extract(TOPIC)


def each(**changes):
    return lambda items: [item | changes for item in items]


def shifted(name, by):
    return lambda items: [item | {name: item[name] + by} for item in items]


MISCOUNTS = {
    "none": lambda entries: [],
    "first dropped": lambda entries: entries[1:],
    "one dropped": lambda entries: entries[:9] + entries[10:],
    "last dropped": lambda entries: entries[:-1],
    "repeated": lambda entries: entries[:1] + entries,
    "one in place of another": lambda entries: entries[:1] * 2 + entries[2:],
    "invented": lambda entries: each(id=OTHER, sha256=OTHER, data="")(entries[:1]) + entries,
}
MISLISTINGS = MISCOUNTS | {
    "reversed": lambda entries: entries[::-1],
    "swapped": lambda entries: entries[:2][::-1] + entries[2:],
    "copy under another id": lambda entries: each(id=OTHER)(entries[:1]) + entries,
    "one position": each(sequence=1, index=0),
    "later index": shifted("index", 1),
    "later time": shifted("timeMs", 1),
    "earlier sequence": shifted("sequence", -1),
    "other data": each(data="MA=="),
}
ALTERATIONS = {
    "other topic": each(topic="other"),
    "other size": shifted("size", 1),
    "other type": each(contentType="text/html"),
    "other sender": each(sender="nobody"),
    "invented member": each(actor="nobody"),
}
LIES = {
    "entries": MISLISTINGS | ALTERATIONS,
    "stream": MISLISTINGS | ALTERATIONS,
    "extract": MISLISTINGS,
    "counts": MISCOUNTS,
    "total": {"doubled": lambda total: 2 * total, "one less": lambda total: total - 1},
    "sources": {
        "none": lambda sources: [],
        "repeated": lambda sources: sources * 2,
        "one more": shifted("entries", 1),
        "one less": shifted("entries", -1),
        "other start": shifted("firstMs", 1),
        "other end": shifted("lastMs", 1),
        "other topic": each(topic="other"),
    },
    "event": {"other bytes": lambda data: data + b" "},
    "receipts": {
        "other event": lambda entry: entry | {"id": OTHER},
        "other record": lambda entry: entry | {"sequence": entry["sequence"] + 1},
    },
    "page": {
        "incomplete": lambda page: page | {"complete": False},
        "other range": lambda page: page | {"to": 1},
        "early end": lambda page: page | {"next": None},
        "no end": lambda page: page | {"next": "999"},
    },
}


def test_true_responses_pass(oracle):
    read_all(oracle)


@pytest.mark.parametrize(("route", "lie"), [(route, lie) for route in LIES for lie in LIES[route]])
def test_lie_is_noticed(oracle, ledger, route, lie):
    ledger.lying, ledger.lie = route, LIES[route][lie]
    with pytest.raises(Violation):
        read_all(oracle)


@pytest.mark.parametrize("parameter", ["since", "until", "from", "word", "order", "limit"])
def test_ignored_parameter_is_noticed(oracle, ledger, parameter):
    ledger.ignored = parameter
    with pytest.raises(Violation):
        for _ in range(3):
            read_all(oracle)


def test_event_of_another_topic_is_noticed(oracle, ledger):
    ledger.lying, ledger.lie = "entries", lambda it: ledger.entries[:: 1 if it[0]["index"] else -1]
    with pytest.raises(Violation, match="do not match"):
        oracle.search(TOPIC)


def test_unacknowledged_event_must_stay_once_it_was_read(oracle, ledger):
    [entry, *_] = (
        it for it in ledger.select(TOPIC, {}) if it["id"] not in ledger.model.ids.values()
    )
    oracle.search(TOPIC)
    ledger.entries.remove(entry)
    with pytest.raises(Violation, match="omits 1"):
        oracle.search(TOPIC)


def test_only_old_events_expire_and_the_response_says_so(oracle, ledger):
    oracle.search(TOPIC)
    ledger.model.expiry_ms, ledger.first = 10, 8
    read_all(oracle)
    ledger.lying, ledger.lie = "page", lambda page: page | {"complete": True}
    with pytest.raises(Violation, match="omits"):
        oracle.search(TOPIC)
    ledger.lying, ledger.first = None, 12
    with pytest.raises(Violation, match="omits"):
        oracle.search(TOPIC)


def refusing(response, records=ALL, route=None):
    def refuse(asked, first, last):
        return (
            response if route in (None, asked) and records.overlaps(Records(first, last)) else None
        )

    return refuse


MISSING = problem("history_missing", "object 1 (records 5 to 8) is missing")
UNAVAILABLE, PRUNED = problem("history_unavailable"), Records(1, LAST_PRUNED)
HOLED, NO_READER = Faults(damaged=[HOLE]), Faults(stopped={"reader"})


@pytest.mark.parametrize(
    ("faults", "refuse"),
    [
        (HOLED, refusing(MISSING, HOLE)),
        (Faults(damaged=[ALL]), refusing(problem("history_damaged"), PRUNED)),
        (NO_READER, refusing(UNAVAILABLE, PRUNED)),
    ],
)
def test_refusal_of_what_a_fault_touched_is_excused(oracle, ledger, faults, refuse):
    oracle.search(TOPIC)
    oracle.faults, ledger.refuse = faults, refuse
    assert "history_" in oracle.quick(TOPIC)


UNJUSTIFIED = {
    "no problem document": (HOLED, refusing(document({}, 503), HOLE)),
    "empty body": (HOLED, refusing(Response(503, "", b""), HOLE)),
    "other status": (HOLED, refusing(replace(MISSING, status=500), HOLE)),
    "other code": (HOLED, refusing(problem("history_forked"), HOLE)),
    "no fault": (Faults(), refusing(MISSING, HOLE)),
    "repaired hole": (Faults(repaired=[HOLE]), refusing(MISSING, HOLE)),
    "other hole": (Faults(damaged=[Records(9, 12)]), refusing(MISSING, HOLE)),
    "larger hole": (Faults(damaged=[Records(5, 6)]), refusing(MISSING, HOLE)),
    "unnamed hole": (HOLED, refusing(problem("history_missing"), HOLE)),
    "records before the hole": (HOLED, refusing(MISSING, Records(1, 8))),
    "records after the hole": (HOLED, refusing(MISSING, Records(5, 12))),
    "every record": (HOLED, refusing(MISSING)),
    "reader for a hole": (HOLED, refusing(UNAVAILABLE, PRUNED)),
    "nodes for a hole": (HOLED, refusing(problem("no_agreement"))),
    "reader for the archiver": (Faults(stopped={"archiver"}), refusing(UNAVAILABLE, PRUNED)),
    "records that the nodes hold": (NO_READER, refusing(UNAVAILABLE)),
    "unknown receipt": (Faults(), refusing(document({}, 404), route="receipts")),
    "late receipt": (
        Faults(),
        refusing(problem("receipt_not_ready", status=404), route="receipts"),
    ),
}


@pytest.mark.parametrize("case", UNJUSTIFIED)
def test_unjustified_refusal_is_noticed(oracle, ledger, case):
    oracle.search(TOPIC)
    oracle.faults, ledger.refuse = UNJUSTIFIED[case]
    with pytest.raises(Violation):
        oracle.quick(TOPIC)


def test_brief_refusal_passes_unless_it_claims_damage(oracle, ledger):
    refusals = [problem("no_agreement"), UNAVAILABLE]
    ledger.refuse = lambda *_: refusals and refusals.pop()
    read_all(oracle)
    refusals.append(MISSING)
    with pytest.raises(Violation, match="no fault has touched"):
        oracle.search(TOPIC)


@pytest.mark.parametrize("read", ["search", "count", "sources", "lookup", "stream", "extract"])
def test_hidden_event_that_is_served_is_noticed(oracle, ledger, read):
    oracle.search(TOPIC)
    ledger.model.hidden.add(ledger.model.placed(TOPIC)[3])
    with pytest.raises(Violation):
        getattr(oracle, read)(TOPIC)


def test_hidden_event_without_its_row_is_noticed(oracle, ledger):
    oracle.search(TOPIC)
    ledger.model.hidden.add(ledger.model.sent[ledger.entries.pop(0)["sha256"]])
    with pytest.raises(Violation, match="has no row"):
        oracle.extract(TOPIC)
