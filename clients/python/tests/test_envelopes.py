"""The reader of the intake's usual envelope agrees with the general one."""

import hashlib
import json
import random

from cretoai import entries

FRAGMENTS = [
    b"",
    b" ",
    b'"',
    b"\\",
    b"\\u0041",
    b"\\ud800",
    b"\x00",
    b"\xff",
    b"0",
    b"-",
    b"}",
    b"{",
]
FRAGMENTS += [b"null", b"NaN", b',"size":1', b',"data":2', b',"sender":"x"', "é".encode()]


def envelope(event, content_type, subject=None, attributes=None):
    members = {"specversion": "1.0", "type": "ai.creto.entry.v1", "source": "urn:creto:intake"}
    members |= {"id": "5f-0", "sender": "shop", "subject": subject}
    members |= {"datacontenttype": content_type, "attributes": attributes}
    members = {name: value for name, value in members.items() if value is not None}
    members |= {"sha256": hashlib.sha256(event.encode()).hexdigest(), "size": len(event.encode())}
    data = event if content_type == "application/json" else json.dumps(event)
    return f'{json.dumps(members, separators=(",", ":"))[:-1]},"data":{data}}}'.encode()


ENVELOPES = [
    envelope('{"user":"ada","items":[1,2.5,null]}', "application/json"),
    envelope("null", "application/json", subject="order-17"),
    envelope('paid "Köln"\t3', "text/plain", subject="", attributes='{"site":"a\\"b"}'),
]


def entry_of(payload):
    found = []
    reader = entries.Entries(found.append)
    reader.add(entries.Extracted(1, 0, 0, "id", payload))
    reader.finish()
    return found


def test_both_readers_give_the_same_entry_for_any_changed_envelope(monkeypatch):
    assert all(entries.read_usual_members(payload.decode()) for payload in ENVELOPES)
    rng = random.Random(1)
    payloads = list(ENVELOPES)
    for _ in range(5_000):
        payload = rng.choice(ENVELOPES)
        at = rng.randrange(len(entries.PREFIX), len(payload) + 1)
        payloads.append(payload[:at] + rng.choice(FRAGMENTS) + payload[at + rng.randrange(3) :])

    found = list(map(entry_of, payloads))
    assert {entry.kind for [entry] in found} == {"event", "raw"}

    monkeypatch.setattr(entries, "read_usual_members", lambda _: None)
    assert found == list(map(entry_of, payloads))
