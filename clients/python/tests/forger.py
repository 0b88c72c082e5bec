"""What the owner of all keys can sign: any history, and any log of anchors."""

import io
from base64 import b64encode
from collections.abc import Iterable, Iterator, Mapping, Sequence
from copy import copy
from hashlib import sha256
from zipfile import ZIP_DEFLATED, ZipFile, ZipInfo

from builder import KEY, VALID_UNTIL, Chain, End, blob, number, option, vector
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from cryptography.hazmat.primitives.asymmetric.mldsa import MLDSA44PrivateKey
from write_extracts import Ledger, Record, join, scope

ORIGIN = "ledger.example/audit"
Anchor = tuple[bytes, int, bytes, int]


def at(minute: float) -> int:
    """A time on 2026-03-01."""
    return 1_772_323_200_000 + int(minute * 60_000)


class Fork(Ledger):
    """A history of one validator. Each method returns a new one."""

    def __init__(self, chain: Chain, older: Fork | None = None) -> None:
        self.chain, self.older, self.records, self.steps = chain, older, [], [vector([])]

    def add(self, minute: float, *events: bytes, skip: int = 0) -> Fork:
        before = self.records or (self.older.records if self.older else [])
        sequence = (before[-1].sequence if before else 0) + 1 + skip
        previous = self.chain_hash(self.records[-1]) if self.records else self.chain.id
        payloads = [("audit", event, 0) for event in events] or [("other", b"x", 0)]
        fork, epoch = copy(self), len(self.steps) - 1
        record = Record(sequence, epoch, previous, at(minute), [1], bytes(32), payloads)
        fork.records = [*self.records, record]
        return fork

    def idle(self, minute: float) -> Fork:
        """Adds a record without payloads, which no observer anchors."""
        fork = self.add(minute)
        fork.records[-1].payloads = []
        return fork

    def without_last(self) -> Fork:
        fork = copy(self)
        fork.records = self.records[:-1]
        return fork

    def newest(self) -> Anchor:
        """What an observer anchors: the newest record with a payload, or else the genesis."""
        for record in reversed(self.records):
            if record.payloads:
                return self.chain.id, record.sequence, self.chain_hash(record), record.time_ms
        return self.chain.id, self.older.records[-1].sequence if self.older else 0, self.chain.id, 0

    def rotate(self, like: Fork | None = None) -> Fork:
        fork, last = copy(self), self.records[-1]
        end = End(last.sequence, [0], [0, 1], self.chain_hash(last))
        fork.steps = like.steps if like else [vector([]), self.chain.epochs([end])]
        return fork

    def restore(self, minute: float) -> Fork:
        last = self.records[-1]
        end = self.chain.checkpoint(0, last.sequence, self.chain_hash(last), [])
        origin = self.chain.id + end + number(last.time_ms)
        return Fork(Chain(name="payments", origin=origin, created_ms=at(minute)), self)

    def head(self, minute: float) -> Anchor:
        record = [it for it in self.records if it.time_ms <= at(minute)][-1]
        return self.chain.id, record.sequence, self.chain_hash(record), record.time_ms

    def seen(self, *minutes: float) -> list[tuple[float, Anchor]]:
        return [(minute, self.head(minute)) for minute in minutes]

    def header(self) -> bytes:
        last = self.records[-1]
        return number(last.epoch) + last.proposal + last.vertices + self.tree(last)[0]

    def proof(self) -> bytes:
        last = self.records[-1]
        head = b"creto proof\1" + KEY + number(VALID_UNTIL)
        return head + option(last.proposal) + self.receipt(last)

    def frames(self, since: int, until: int, first: int, wanted: str) -> Iterator[bytes]:
        if self.older:
            yield from self.older.frames(since, until, first, wanted)
        for record in (it for it in self.records if it.sequence >= first):
            count = number(len(record.payloads), 4)
            yield number(record.epoch) + record.proposal + record.vertices + count
            for leaf, (topic, data, _) in zip(self.leaves(record), record.payloads, strict=True):
                is_selected = topic == wanted and since <= record.time_ms < until
                yield leaf + option(KEY + number(VALID_UNTIL) + blob(data) if is_selected else None)

    def file(
        self, since: float = 10, until: float | None = 60, first: int = 1, topic: str = "audit"
    ) -> bytes:
        end = None if until is None else at(until)
        head = [scope(topic, at(since), end), self.receipt(self.records[-1])]
        frames = self.frames(at(since), end or 2**63, first, topic)
        return join([*head, vector(self.geneses()), *frames])


class Signer:
    """A log (type 1), or a witness with Ed25519 (4) or ML-DSA-44 (6)."""

    def __init__(self, name: str, kind: int, seed: str = "") -> None:
        make = MLDSA44PrivateKey.from_seed_bytes
        make = make if kind == 6 else Ed25519PrivateKey.from_private_bytes
        self.name, self.kind, self.key = name, kind, make(sha256((seed or name).encode()).digest())
        public = bytes([kind]) + self.key.public_key().public_bytes_raw()
        self.id = sha256(name.encode() + b"\n" + public).digest()[:4]
        self.text = f"{name}+{self.id.hex()}+{b64encode(public).decode()}"

    def sign(self, origin: str, size: int, top: bytes, seconds: int) -> str:
        message, time = f"{origin}\n{size}\n{b64encode(top).decode()}\n".encode(), b""
        if self.kind != 1:
            message, time = b"cosignature/v1\ntime %d\n%b" % (seconds, message), seconds.to_bytes(8)
        if self.kind == 6:
            name, log = (number(len(it), 1) + it.encode() for it in (self.name, origin))
            message = b"".join([b"subtree/v1\n\0", name, time, log, size.to_bytes(16), top])
        return f"— {self.name} {b64encode(self.id + time + self.key.sign(message)).decode()}\n"


LOG = Signer(ORIGIN, 1)


def bundle(members: Mapping[str, bytes], compression: int = ZIP_DEFLATED) -> bytes:
    with ZipFile(file := io.BytesIO(), "w") as archive:
        for name, content in members.items():
            archive.writestr(ZipInfo(name), content, compression)
    return file.getvalue()


def line(anchor: Anchor) -> str:
    return f"{anchor[0].hex()} {anchor[1]} {anchor[3]} {anchor[2].hex()}\n"


def monitored(seen: Iterable[tuple[float, Anchor]]) -> str:
    lines = (f"{nth} {at(minute)} {line(anchor)}" for nth, (minute, anchor) in enumerate(seen))
    return "creto anchors v1\n" + "".join(lines)


def tree_hash(anchors: Sequence[Anchor]) -> bytes:
    leaves = (chain + number(n) + digest + number(time) for chain, n, digest, time in anchors)
    level = [sha256(b"\0creto anchor v1" + leaf).digest() for leaf in leaves]
    while level[1:]:
        pairs = [b"".join(level[n : n + 2]) for n in range(0, len(level), 2)]
        level = [sha256(b"\1" + pair).digest() if pair[32:] else pair for pair in pairs]
    return level[0]


def witnessed(
    seen: Sequence[tuple[float, Anchor]], *witnesses: Signer, start: int = 0, log: Signer = LOG
) -> str:
    anchors, peaks, done = [anchor for _, anchor in seen], "", 0
    for width in (1 << bit for bit in reversed(range(16)) if start >> bit & 1):
        peaks, done = f"{peaks} {tree_hash(anchors[done : done + width]).hex()}", done + width
    text = f"creto witnessed anchors v1\n{log.name} {start}{peaks}\n"
    for size, (minute, anchor) in list(enumerate(seen, 1))[start:]:
        head = log.name, size, tree_hash(anchors[:size]), at(minute) // 1000
        text += line(anchor) + "".join(witness.sign(*head) for witness in witnesses)
    return text + log.sign(log.name, len(anchors), tree_hash(anchors), 0)
