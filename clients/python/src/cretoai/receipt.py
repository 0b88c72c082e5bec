"""Verifies receipts: proofs of a payload's outcome for anybody who has the chain's genesis.

The rule: only the genesis is believed. It leads to the validators of each epoch. A quorum of them
signed a chain hash, which covers the record, and the record covers the outcome. Verifying needs no
server, no clock and no network. `docs/reference/receipts.md` specifies the bytes.
"""

import base64
from collections.abc import Callable
from dataclasses import dataclass
from typing import NoReturn, TypeVar

from blake3 import blake3
from cryptography.exceptions import InvalidSignature
from cryptography.hazmat.primitives.asymmetric.mldsa import MLDSA87PublicKey

from .api import PayloadStatus

T = TypeVar("T")

VERSION = 1
KEY_BYTES = 2592
SIGNATURE_BYTES = 4627
MAX_TOPIC_BYTES = 64
MAX_SIBLINGS = 32
# The records of two checkpoint intervals.
MAX_FOLLOWING = 2048
COMMIT = 2


class InvalidReceipt(ValueError):
    """The receipt proves nothing. The message says why."""


@dataclass(frozen=True, slots=True)
class Receipt:
    """The statement of a verified receipt."""

    chain_id: str
    """The id of the chain, 64 hexadecimal digits."""
    sequence: int
    """The sequence that ordered the payload."""
    index: int
    """The payload's position in that sequence, from 0."""
    payload: str
    """The payload's id, 64 hexadecimal digits."""
    topic: str | None
    """The payload's topic."""
    outcome: str
    """`executed`, `duplicate`, `expired`, `early` or `crowded`."""
    executed_at: int | None
    """For a duplicate, the earlier sequence that executed the payload."""

    @property
    def is_final(self) -> bool:
        """Whether no later decision can change the outcome."""
        return self.outcome not in ("early", "crowded")

    def __str__(self) -> str:
        what = {
            "executed": "executed",
            "duplicate": f"had executed at sequence {self.executed_at} and was ordered once more",
            "expired": "was ordered too late and expired: final",
            "early": "was ordered too early: not final",
            "crowded": "found no room: not final",
        }[self.outcome]
        topic = "" if self.topic is None else f" of topic {quoted(self.topic)}"
        return (
            f"payload {self.payload}{topic} {what}, at sequence {self.sequence}, "
            f"position {self.index}, of chain {self.chain_id}"
        )


def quoted(topic: str) -> str:
    """A topic in quotes. Whoever chose it cannot make it look like more of the sentence."""
    escaped = topic.replace("\\", "\\\\").replace('"', '\\"')
    shown = (char if char.isprintable() else f"\\u{{{ord(char):x}}}" for char in escaped)
    return f'"{"".join(shown)}"'


def refuse(why: str) -> NoReturn:
    raise InvalidReceipt(why)


class Reader:
    """Reads canonical borsh. Every read is checked against the end of the bytes."""

    def __init__(self, data: bytes) -> None:
        self.data = data
        self.at = 0

    def take(self, count: int) -> bytes:
        end = self.at + count
        if end > len(self.data):
            refuse("the bytes are cut short")
        taken = self.data[self.at : end]
        self.at = end
        return taken

    def number(self, size: int) -> int:
        return int.from_bytes(self.take(size), "little")

    def tag(self, count: int) -> int:
        tag = self.number(1)
        return tag if tag < count else refuse(f"the tag {tag} has no meaning")

    def hash(self) -> bytes:
        return self.take(32)

    def text(self) -> str:
        try:
            return self.take(self.number(4)).decode()
        except UnicodeDecodeError:
            refuse("a text is not UTF-8")

    def option(self, read: Callable[[], T]) -> T | None:
        return read() if self.tag(2) else None

    def list(self, read: Callable[[], T]) -> list[T]:
        return [read() for _ in range(self.number(4))]

    def with_bytes(self, read: Callable[[], T]) -> tuple[T, bytes]:
        """Reads a value, and returns its bytes with it, because hashes cover those."""
        start = self.at
        value = read()
        return value, self.data[start : self.at]

    def end(self) -> None:
        if self.at != len(self.data):
            refuse("there are bytes after the end")


def tagged(tag: str, *parts: bytes) -> bytes:
    """The BLAKE3 hash of the parts, within the domain of a tag."""
    return blake3(b"".join(parts), derive_key_context=tag).digest()


def u64(number: int) -> bytes:
    return number.to_bytes(8, "little")


@dataclass(frozen=True, slots=True)
class Validators:
    epoch: int
    keys: dict[int, bytes]
    tolerates_lies: bool
    hash: bytes

    @property
    def quorum(self) -> int:
        count = len(self.keys)
        return count - (count - 1) // 3 if self.tolerates_lies else count // 2 + 1


def read_validators(reader: Reader) -> Validators:
    def member() -> tuple[int, bytes]:
        node = reader.number(4)
        reader.text()
        key = reader.take(KEY_BYTES)
        reader.number(8)
        return node, key

    def fields() -> tuple[int, dict[int, bytes], bool]:
        epoch = reader.number(8)
        members = reader.list(member)
        reader.number(4)
        read_admins(reader)
        tolerates_lies = reader.tag(2) == 0
        reader.take(5 * 8 + 4 + 4)
        return epoch, dict(members), tolerates_lies

    (epoch, keys, tolerates_lies), data = reader.with_bytes(fields)
    return Validators(epoch, keys, tolerates_lies, tagged("creto validators v1", data))


def read_admins(reader: Reader) -> None:
    reader.number(1)
    reader.list(lambda: reader.take(KEY_BYTES))


def read_genesis(data: bytes) -> tuple[bytes, Validators]:
    """The chain id of a genesis file, and the validators of epoch 0.

    The signatures of its admins are not verified: whoever hands in the genesis is trusted, and the
    chain id covers all of it.
    """
    reader = Reader(data)

    def member() -> bytes:
        reader.text()
        key = reader.take(KEY_BYTES)
        reader.take(SIGNATURE_BYTES)
        return key

    def origin() -> None:
        reader.hash()
        read_checkpoint(reader)
        reader.number(8)

    def fields() -> tuple[list[bytes], bool]:
        version = reader.number(1)
        if version != VERSION:
            refuse(f"the genesis has version {version}, and this program reads version {VERSION}")
        reader.text()
        read_admins(reader)
        keys = reader.list(member)
        tolerates_lies = reader.tag(2) == 0
        reader.take(5 * 8 + 4 + 8)
        reader.option(origin)
        return keys, tolerates_lies

    (keys, tolerates_lies), genesis = reader.with_bytes(fields)
    reader.list(lambda: reader.take(1 + SIGNATURE_BYTES))
    reader.end()
    validators = Validators(0, dict(enumerate(keys)), tolerates_lies, b"")
    return tagged("creto genesis v1", genesis), validators


Signatures = list[tuple[int, bytes]]


def read_signatures(reader: Reader) -> Signatures:
    return reader.list(lambda: (reader.number(4), reader.take(SIGNATURE_BYTES)))


def verify_quorum(
    votes: Signatures,
    validators: Validators,
    chain_id: bytes,
    tag: str,
    signed: Callable[[int], bytes],
) -> None:
    """Verifies the signatures of a quorum of distinct members over the content `signed`."""
    voters = [voter for voter, _ in votes]
    distinct = all(first < second for first, second in zip(voters, voters[1:], strict=False))
    known = all(voter in validators.keys for voter in voters)
    if not distinct or not known or len(voters) < validators.quorum:
        refuse("the certificate is not signed by a quorum of distinct members")
    for voter, signature in votes:
        content = tagged(tag, chain_id, u64(validators.epoch), signed(voter))
        key = MLDSA87PublicKey.from_public_bytes(validators.keys[voter])
        try:
            key.verify(signature, b"creto signature v1" + content)
        except InvalidSignature:
            refuse(f"the signature of voter {voter} does not verify")


@dataclass(frozen=True, slots=True)
class Checkpoint:
    """A quorum's signatures over the state after a sequence."""

    epoch: int
    sequence: int
    chain_hash: bytes
    successor: bytes | None
    state: bytes
    signatures: Signatures

    def verify(self, validators: Validators, chain_id: bytes) -> None:
        if self.epoch != validators.epoch:
            refuse("the certificate is of another epoch")
        tag = "creto checkpoint v1"
        verify_quorum(self.signatures, validators, chain_id, tag, lambda _: self.state)


def read_checkpoint(reader: Reader) -> Checkpoint:
    def state() -> tuple[int, int, bytes, bytes | None]:
        epoch, sequence, chain_hash = reader.number(8), reader.number(8), reader.hash()
        reader.list(lambda: reader.take(8 + 32))
        reader.hash()
        return epoch, sequence, chain_hash, reader.option(reader.hash)

    fields, data = reader.with_bytes(state)
    return Checkpoint(*fields, data, read_signatures(reader))


@dataclass(frozen=True, slots=True)
class Commit:
    """The decision of the next proposal, which names the chain hash before it."""

    next_sequence: int
    previous: bytes
    proposal: bytes
    epoch: int
    phase: int
    view: int
    sequence: int
    digest: bytes
    votes: Signatures

    def verify(self, validators: Validators, chain_id: bytes) -> None:
        if self.epoch != validators.epoch:
            refuse("the certificate is of another epoch")
        start = u64(self.epoch) + bytes([self.phase]) + u64(self.view) + u64(self.sequence)

        def ballot(voter: int) -> bytes:
            return start + self.digest + voter.to_bytes(4, "little")

        verify_quorum(self.votes, validators, chain_id, "creto vote v1", ballot)


def read_commit(reader: Reader) -> Commit:
    def proposal() -> tuple[int, bytes]:
        sequence, previous = reader.number(8), reader.hash()
        reader.take(8 + 8)
        reader.list(lambda: reader.take(8 + 32))
        return sequence, previous

    (next_sequence, previous), data = reader.with_bytes(proposal)
    epoch, phase, view = reader.number(8), reader.tag(3), reader.number(8)
    sequence, digest = reader.number(8), reader.hash()
    votes = read_signatures(reader)
    return Commit(next_sequence, previous, data, epoch, phase, view, sequence, digest, votes)


def read_topic(reader: Reader) -> str:
    topic = reader.text()
    size = len(topic.encode())
    # Control characters are those of Unicode's category Cc.
    control = any(ord(c) < 0x20 or 0x7F <= ord(c) < 0xA0 for c in topic)
    return refuse("the topic is not one") if not 0 < size <= MAX_TOPIC_BYTES or control else topic


def merkle_root(leaf: bytes, index: int, leaves: int, siblings: list[bytes]) -> bytes:
    """The root to which a path leads. A node without a neighbour moves up unchanged."""
    if index >= leaves or len(siblings) > MAX_SIBLINGS:
        refuse("the path does not fit its tree")
    node, width, rest = leaf, leaves, iter(siblings)
    while width > 1:
        if index ^ 1 < width:
            sibling = next(rest, None) or refuse("the path is too short")
            pair = (sibling, node) if index % 2 else (node, sibling)
            node = tagged("creto merkle node v1", *pair)
        index, width = index // 2, (width + 1) // 2
    if next(rest, None) is not None:
        refuse("the path is too long")
    return tagged("creto merkle root v1", u64(leaves), node)


def payload_id(chain_id: str, payload: PayloadStatus) -> str:
    """The id of a payload, from its bytes as the API returns them.

    With it a client notices a server that returns other bytes than those that a receipt is about.
    """
    data, topic = base64.b64decode(payload["data"] or ""), (payload.get("topic") or "").encode()
    filed = b"\1" + len(topic).to_bytes(4, "little") + topic if topic else b"\0"
    named = bytes.fromhex(chain_id) + bytes.fromhex(payload["idempotencyKey"] or "")
    valid_until = u64(payload["validUntil"] or 0)
    size = len(data).to_bytes(4, "little")
    return tagged("creto payload v2", named, valid_until, filed, size, data).hex()


def verify(receipt: bytes, genesis: bytes) -> Receipt:
    """Verifies a receipt against the genesis file of its chain, and returns its statement.

    Raises `InvalidReceipt` with the first thing that is wrong.
    """
    expected_chain, validators = read_genesis(genesis)
    reader = Reader(receipt)
    version = reader.number(1)
    if version != VERSION:
        refuse(f"the receipt has version {version}, and this program reads version {VERSION}")
    chain_id = reader.hash()
    if chain_id != expected_chain:
        refuse(f"the receipt is of chain {chain_id.hex()}, and the genesis of another one")
    epochs = reader.list(lambda: (read_checkpoint(reader), read_validators(reader)))
    sequence = reader.number(8)

    def leaf() -> tuple[int, str | None, bytes, int, int | None]:
        index, topic = reader.number(4), reader.option(lambda: read_topic(reader))
        payload, outcome = reader.hash(), reader.tag(5)
        return index, topic, payload, outcome, reader.number(8) if outcome == 1 else None

    (index, topic, payload, outcome, executed_at), leaf_bytes = reader.with_bytes(leaf)
    path_index, leaves, siblings = reader.number(4), reader.number(4), reader.list(reader.hash)
    chain_hash = reader.hash()
    record = reader.take(3 * 32)
    following = reader.list(lambda: reader.take(3 * 32))
    proof = read_checkpoint(reader) if reader.tag(2) else read_commit(reader)
    reader.end()

    root = merkle_root(tagged("creto outcome v1", leaf_bytes), path_index, leaves, siblings)
    if path_index != index or root != record[64:] or len(following) > MAX_FOLLOWING:
        refuse("the record does not contain this outcome")
    last = sequence + len(following)
    if last >= 1 << 64:
        refuse("the sequence is too high")
    for number, link in enumerate([record, *following], sequence):
        chain_hash = tagged("creto record v2", chain_hash, u64(number), link)

    for checkpoint, successors in epochs:
        if successors.epoch != validators.epoch + 1 or checkpoint.successor != successors.hash:
            refuse(f"the end of epoch {validators.epoch} names other validators for the next one")
        checkpoint.verify(validators, chain_id)
        validators = successors
    if isinstance(proof, Commit):
        digest = tagged("creto proposal v1", chain_id, u64(validators.epoch), proof.proposal)
        covers = (
            proof.phase == COMMIT
            and proof.previous == chain_hash
            and proof.next_sequence == proof.sequence == last + 1
            and proof.digest == digest
        )
    else:
        covers = (proof.sequence, proof.chain_hash) == (last, chain_hash)
    if not covers:
        refuse("the certificate covers other records")
    proof.verify(validators, chain_id)
    word = ("executed", "duplicate", "expired", "early", "crowded")[outcome]
    return Receipt(chain_id.hex(), sequence, index, payload.hex(), topic, word, executed_at)
