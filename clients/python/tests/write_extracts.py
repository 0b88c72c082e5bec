"""Writes `clients/vectors/extracts`: `PYTHONPATH=src python tests/write_extracts.py`.

Signatures are randomised, so a run replaces every file.
"""

import hashlib
import json
from collections.abc import Callable, Sequence
from copy import deepcopy
from dataclasses import dataclass
from pathlib import Path

from builder import KEY, TIME_MS, VALID_UNTIL, Chain, End, blob, digest, number, option, vector
from cretoai import Entry, verify_extract
from cretoai.rows import row

EXTRACTS = Path(__file__).parents[2] / "vectors" / "extracts"
Payload = tuple[str | None, bytes, int]
"""A topic, data, and the tag of an outcome."""

# The lanes' heights and the payloads of each record. Epoch 1 starts with the fifth.
HISTORY: list[tuple[list[int], list[Payload]]] = [
    ([1], [("audit", b"first", 0)]),
    ([2], [("audit", b"before", 0)]),
    ([4], [("audit", b"=1+1", 0), ("pay", b"secret", 0), ("audit", b"\xff", 0)]),
    ([5], [("audit", b"a", 0), (None, b"b", 0), ("audit", b"=1+1", 1), ("audit", b"late", 2)]),
    ([7, 2], [("audit" if n % 2 else "pay", b"%d" % n, 0) for n in range(7)]),
    ([7, 3], []),
    ([8, 4], [("audit", b"after", 0)]),
    ([9, 4], []),
]


def time_of(sequence: int) -> int:
    return TIME_MS + 1000 * sequence


def merkle(hashes: list[bytes]) -> tuple[bytes, list[bytes]]:
    """The root, and the path of the first leaf."""
    level, path = hashes or [bytes(32)], []
    while len(level) > 1:
        path.append(level[1])
        pairs = [level[at : at + 2] for at in range(0, len(level), 2)]
        level = [digest("merkle node v1", *pair) if pair[1:] else pair[0] for pair in pairs]
    return digest("merkle root v1", number(len(hashes)), level[0]), path


def vertex(lane: int, height: int) -> bytes:
    return digest("test vertex", number(lane), number(height))


@dataclass
class Record:
    sequence: int
    epoch: int
    previous: bytes
    time_ms: int
    lanes: list[int]
    vertices: bytes
    payloads: list[Payload]

    @property
    def proposal(self) -> bytes:
        tips = vector([number(h) + vertex(lane, h) for lane, h in enumerate(self.lanes)])
        view = number(0 if self.epoch else 3 * self.sequence)
        return number(self.sequence) + self.previous + number(self.time_ms) + view + tips


class Ledger:
    def __init__(
        self, chain: Chain, older: Ledger | None = None, first: Sequence[bytes] = ()
    ) -> None:
        """A ledger that continues `older` after its fourth record, or starts with `first`."""
        self.chain, self.older, self.records = chain, older, []
        opening = older.records[3].sequence if older else 0
        previous, heights = chain.id, [0, 0]
        for nth, (lanes, usual) in enumerate(HISTORY, 1):
            payloads = [("audit", data, 0) for data in first] if first and nth == 1 else usual
            sequence = opening + nth
            order = sorted(
                (height - heights[lane], (lane + sequence) % len(lanes), vertex(lane, height))
                for lane, tip in enumerate(lanes)
                for height in range(heights[lane] + 1, tip + 1)
            )
            heights[: len(lanes)] = lanes
            root, _ = merkle([id for _, _, id in order])
            time_ms = time_of(sequence)
            record = Record(sequence, int(nth > 4), previous, time_ms, lanes, root, payloads)
            self.records.append(record)
            previous = self.chain_hash(record)
        end = self.records[3]
        self.steps = [
            vector([]),
            chain.epochs([End(end.sequence, [0], [0, 1], self.chain_hash(end))]),
        ]
        self.receipts = {nth: self.receipt(self.records[nth - 1]) for nth in (4, 7)}

    def restored(self) -> Ledger:
        last = self.records[3]
        end = self.chain.checkpoint(0, last.sequence, self.chain_hash(last), [])
        origin = self.chain.id + end + number(last.time_ms + 500)
        return Ledger(Chain(name="extracts", origin=origin, created_ms=last.time_ms + 500), self)

    def geneses(self) -> list[bytes]:
        """Those of the older chains, newest first."""
        return [self.older.chain.unsigned, *self.older.geneses()] if self.older else []

    def id(self, payload: Payload) -> bytes:
        topic = option(None if payload[0] is None else blob(payload[0].encode()))
        return digest(
            "payload v2", self.chain.id, KEY, number(VALID_UNTIL), topic, blob(payload[1])
        )

    def leaves(self, record: Record) -> list[bytes]:
        return [
            number(index, 4)
            + option(None if payload[0] is None else blob(payload[0].encode()))
            + self.id(payload)
            + bytes([payload[2]])
            + (number(3) if payload[2] == 1 else b"")
            for index, payload in enumerate(record.payloads)
        ]

    def tree(self, record: Record) -> tuple[bytes, list[bytes]]:
        return merkle([digest("outcome v1", leaf) for leaf in self.leaves(record)])

    def link(self, record: Record) -> bytes:
        proposal = digest("proposal v1", self.chain.id, number(record.epoch), record.proposal)
        return proposal + record.vertices + self.tree(record)[0]

    def chain_hash(self, record: Record) -> bytes:
        return digest("record v2", record.previous, number(record.sequence), self.link(record))

    def receipt(self, record: Record) -> bytes:
        epoch, sequence = record.epoch, record.sequence
        signed = self.chain.checkpoint(epoch, sequence, self.chain_hash(record), range(epoch + 1))
        path = number(0, 4) + number(len(record.payloads), 4) + vector(self.tree(record)[1])
        head = b"\1" + self.chain.id + self.steps[epoch] + number(sequence) + self.leaves(record)[0]
        return head + path + record.previous + self.link(record) + vector([]) + b"\1" + signed

    def extract(
        self,
        span: tuple[int, int] = (2, 4),
        since: int = time_of(3),
        until: int | None = time_of(4),
        *,
        topic: str = "audit",
        edit: Callable[[list[Record]], object] = len,
        rehash: bool = False,
    ) -> list[bytes]:
        """The frames. `rehash` repairs the chain hashes after `edit`, as a forger would."""
        records = deepcopy(self.records[span[0] - 1 : span[1]])
        edit(records)
        frames = [scope(topic, since, until), self.receipts[span[1]], vector(self.geneses())]
        for nth, record in enumerate(records):
            if rehash and nth:
                record.previous = self.chain_hash(records[nth - 1])
            count = number(len(record.payloads), 4)
            frames.append(number(record.epoch) + record.proposal + record.vertices + count)
            is_inside = since <= record.time_ms and (until is None or record.time_ms < until)
            for leaf, (name, data, outcome) in zip(
                self.leaves(record), record.payloads, strict=True
            ):
                content = KEY + number(VALID_UNTIL) + blob(data)
                is_selected = is_inside and name == topic and outcome == 0
                frames.append(leaf + option(content if is_selected else None))
        return frames


def scope(topic: str, since: int, until: int | None) -> bytes:
    fields = blob(topic.encode()) + number(since) + option(None if until is None else number(until))
    return fields + digest("extract v1", fields)


def join(frames: Sequence[bytes]) -> bytes:
    return b"creto extract\1" + b"".join(map(blob, frames))


def save(name: str, content: bytes) -> str:
    (EXTRACTS / name).write_bytes(content)
    return name


def save_json(name: str, items: dict[str, object]) -> None:
    lines = [f"{json.dumps(key)}: {json.dumps(value)}" for key, value in items.items()]
    save(name, ("{\n" + ",\n".join(lines) + "\n}\n").encode())


index: dict[str, object] = {}


def envelope(event: bytes, *members: str, kind: str = "text/plain") -> bytes:
    """An entry as the intake writes it, up to the members that hold the event."""
    head = '{"specversion":"1.0","type":"ai.creto.entry.v1","source":"urn:creto:intake","id":"a-0"'
    digest = f'"sha256":"{hashlib.sha256(event).hexdigest()}","size":{len(event)}'
    named = f'"sender":"billing","datacontenttype":"{kind}"'
    return (",".join([head, named, digest, *members]) + "}").encode()


def envelopes(id_of: Callable[[Payload], bytes]) -> list[tuple[str | None, bytes]]:
    """Payloads, and the kinds of their entries. A part that an event claims has none."""

    def part(id: str, data: str) -> bytes:
        head = '{"specversion":"1.0","type":"ai.creto.entry.part.v1"'
        return f'{head},"id":"{id}","data_base64":"{data}"}}'.encode()

    def in_parts(event: bytes, *parts: bytes) -> bytes:
        ids = " ".join(id_of(("audit", data, 0)).hex() for data in parts)
        return envelope(event, f'"parts":"{ids}"')

    nested = ' {"id": [1e400, {"id": "\\ud800,\\""}]} '
    text, one, two = envelope(b"paid", '"data":"paid"'), part("a.0", "YQ=="), part("a.1", "Yg==")
    return [
        ("event", text),
        ("event", envelope(nested.encode(), f'"data":{nested}', kind="Application/X+JSON; a")),
        ("event", envelope(b"\xff", '"subject":"\\u00fc"', '"data_base64":"/w=="')),
        ("event", envelope(b"", r'"attributes":"{\"a\":\"b\"}"', '"x":1,"x":2', '"data":""')),
        ("event", envelope(b"x", '"subject":null', '"data":"x"')),
        ("withheld", envelope(b"", '"hmacsha256":"ab"')),
        (None, one),
        (None, two),
        ("incomplete", in_parts(b"aa", one, one)),
        ("incomplete", in_parts(b"ba", one, two)),
        ("event", in_parts(b"ab", one, two)),
        ("incomplete", in_parts(b"ab", one, part("a.1", ""))),
        ("raw", text.replace(b'"paid"', b'"void"')),
        ("raw", text.replace(b'"size":4', b'"size":4.0')),
        ("raw", text.replace(b'"sender":"billing"', b'"sender":"a","sender":"b"')),
        ("raw", text.replace(b'"billing"', b'"\\ud800"')),
        ("raw", text.replace(b'"billing"', b"7")),
        ("raw", text.replace(b"entry.v1", b"entry.v2")),
        ("raw", text.replace(b"entry.v1", b"entry.\\u00761")),
        ("raw", text[:-1]),
        ("raw", envelope(b"x", '"x":NaN', '"data":"x"')),
        ("raw", envelope(b"x", '"attributes":"[]"', '"data":"x"')),
        ("raw", envelope(b"\xff", '"data_base64":"/x=="')),
        ("raw", envelope(b"x", '"parts":"1 2"')),
        ("raw", part("a.b", "YQ==")),
        ("part", part("b.+01", "YQ==")),
    ]


def accept(name: str, file: str, data: list[bytes], **more: str) -> None:
    case, found = {"file": file, "genesis": "chain.genesis"} | more, []
    result = verify_extract(
        EXTRACTS / file,
        (EXTRACTS / case["genesis"]).read_bytes(),
        pin=more.get("pin"),
        epochs=(EXTRACTS / more["epochs"]).read_bytes() if "epochs" in more else None,
        on_payload=found.append,
    )
    assert [payload.data for payload in found] == data, name
    payloads = [[it.sequence, it.index, it.time_ms, it.data.hex()] for it in found]
    index[name] = {**case, "says": result.report.split("\n"), "payloads": payloads}


def refuse(name: str, cause: str, content: str | bytes | list[bytes], **more: str) -> None:
    if not isinstance(content, str):
        data = content if isinstance(content, bytes) else join(content)
        content = save(f"{name.replace(' ', '-')}.extract", data)
    index[name] = {"file": content, "genesis": "chain.genesis", **more, "refuses": cause}


def restores(ledger: Ledger, valid: str) -> None:
    once = ledger.restored()
    twice, four = once.restored(), [b"first", b"before", b"=1+1", b"\xff", b"a"]
    genesis = save("restored.genesis", twice.chain.genesis)
    save("between.genesis", once.chain.genesis)
    start = time_of(8) + 501
    after = save("restored.extract", join(twice.extract((1, 4), start, None)))
    accept("after a restore", after, four, genesis=genesis)
    early = twice.extract((1, 4), start - 1, None)
    refuse("start before a restore", "do not reach back", early, genesis=genesis)
    refuse("other chain", "but the genesis is", valid, genesis=genesis)

    def across(*ledgers: Ledger, edit: Callable[[list[Record]], object] = len) -> list[bytes]:
        *older, newest = ledgers
        frames = newest.extract((1, 4), 0, None)
        before = [one.extract((1, 4), 0, None, edit=edit, rehash=True)[3:] for one in older]
        return frames[:3] + [frame for records in before for frame in records] + frames[3:]

    frames, changed = across(ledger, once, twice), "was changed, or the next one is missing"
    accept("across restores", save("restores.extract", join(frames)), four * 3, genesis=genesis)
    forged = across(ledger, once, twice, edit=lambda records: records[2].payloads.pop())
    for name, cause, wrong in [
        ("entry removed before a restore", changed, forged),
        ("records removed before a restore", changed, across(ledger, once, twice, edit=list.pop)),
        ("chain removed", changed, across(ledger, twice)),
        ("genesis removed", "do not reach back", [*frames[:2], vector([]), *frames[3:]]),
        ("genesis changed", "older genesis", [*frames[:2], vector(once.geneses())]),
    ]:
        refuse(name, cause, wrong, genesis=genesis)


def entries(chain: Chain) -> None:
    cases, found = envelopes(Ledger(chain).id), list[Entry]()
    data = [payload for _, payload in cases]
    file = join(Ledger(chain, first=data).extract((1, 4), 0, time_of(2)))
    accept("envelopes", save("envelopes.extract", file), data)
    verify_extract(file, chain.genesis, on_entry=found.append)
    assert [entry.kind for entry in found] == [kind for kind, _ in cases if kind]
    save("entries.jsonl", "".join(f"{json.dumps(row(entry))}\n" for entry in found).encode())


def main() -> None:
    EXTRACTS.mkdir(exist_ok=True)
    chain = Chain(name="extracts")
    ledger = Ledger(chain)
    extract = ledger.extract
    save("chain.genesis", chain.genesis)
    newer = save("last.receipt", ledger.receipts[7])

    frames, third = extract(), [b"=1+1", b"\xff"]
    valid = save("valid.extract", join(frames))
    accept("first epoch", valid, third)
    accept("closed epoch", valid, third, epochs=newer)
    epochs, inside = save("epochs.extract", join(extract((2, 7), until=time_of(6)))), third.copy()
    inside += [b"a", b"1", b"3", b"5"]
    accept("across epochs", epochs, inside, pin=chain.pin(1, [0, 1]))
    whole = save("open.extract", join(extract((1, 7), 0, None)))
    accept("open-ended", whole, [b"first", b"before", *inside, b"after"])
    accept("unused topic", save("unused.extract", join(extract(topic="unused"))), [])
    refuse("other pin", "but the pin is", epochs, pin=chain.pin(1, [0]))

    changed = "was changed, or the next one is missing"
    edits: dict[str, Callable[[list[Record]], object]] = {
        "entry removed": lambda records: records[1].payloads.pop(),
        "entry added": lambda records: records[1].payloads.append(("audit", b"new", 0)),
        "entries swapped": lambda records: records[1].payloads.reverse(),
        "entry moved": lambda records: records[0].payloads.append(records[1].payloads.pop()),
        "record removed": lambda records: records.pop(1),
        "time changed": lambda records: setattr(records[1], "time_ms", time_of(3) - 1),
    }
    for name, edit in edits.items():
        refuse(name, changed, extract(edit=edit, rehash=True))
    refuse("chain broken", changed, extract(edit=edits["entry removed"]))
    refuse("entry changed", "was changed", join(frames).replace(b"=1+1", b"=2+2"))
    refuse("data removed", "is missing", [frames[0], *extract(topic="unused")[1:]])
    refuse(
        "topic changed", "outside its topic", [scope("pay", time_of(3), time_of(4)), *frames[1:]]
    )
    refuse(
        "topic renamed", "topic or period was changed", join(frames).replace(b"audit", b"other", 1)
    )
    refuse("start widened", "do not reach back", extract(since=time_of(2)))
    refuse("end widened", "do not reach the end", extract(until=time_of(4) + 1))
    refuse("end removed", "is missing", [scope("audit", time_of(3), None), *frames[1:]])
    refuse("first record removed", "do not reach back", extract((3, 4)))
    refuse("future", "do not reach the end", extract(since=time_of(9), until=None))
    refuse("empty period", "period is empty", extract(until=time_of(3)))
    refuse("last record removed", "cut short", extract(edit=list.pop))
    refuse("cut", "cut short", join(frames)[:-1])
    refuse("extra bytes", "extra bytes", join(frames) + b"\n")
    refuse("huge frame", "a frame has", join([]) + b"\xff" * 4)
    refuse("version 3", "version 3", b"creto extract\3")
    refuse("receipt", "not an extract", newer)

    short = extract((2, 7), until=time_of(6))
    short[1] = short[1].replace(ledger.steps[1], vector([]))
    trust = save("chain.epochs", ledger.steps[1])
    accept("short", save("short.extract", join(short)), inside, epochs=trust)
    refuse("short alone", "needs the validators of epoch 1", "short.extract")
    restores(ledger, valid)
    entries(chain)
    save_json("index.json", index)


if __name__ == "__main__":
    main()
