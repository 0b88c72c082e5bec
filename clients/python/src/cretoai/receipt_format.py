"""The formats of receipts and proof files. Nothing here verifies a signature."""

from dataclasses import dataclass

from .certificates import (
    Checkpoint,
    Commit,
    Proposal,
    read_checkpoint,
    read_commit,
    read_proposal,
)
from .encoding import Reader, has_controls, read_version, refuse, tagged, u32, u64
from .epochs import Step, read_steps

PROOF_MAGIC = b"creto proof"
MAX_TOPIC_BYTES = 64
MAX_SIBLINGS = 32
OUTCOMES = ("executed", "duplicate", "expired", "early", "crowded")


@dataclass(frozen=True, slots=True)
class Leaf:
    index: int
    topic: str | None
    payload: bytes
    outcome: str
    executed_at: int | None


@dataclass(frozen=True, slots=True)
class RawReceipt:
    """The fields of a receipt."""

    chain_id: bytes
    steps: list[Step]
    sequence: int
    leaf: Leaf
    leaf_bytes: bytes
    path: tuple[int, int, list[bytes]]
    previous: bytes
    links: list[bytes]
    """The record, and those that follow it."""
    proof: Commit | Checkpoint

    @property
    def epoch(self) -> int:
        return len(self.steps) or self.proof.epoch

    @property
    def is_short(self) -> bool:
        """Whether the epochs before the receipt's own are left out."""
        return not self.steps and self.epoch > 0


@dataclass(frozen=True, slots=True)
class RawProof:
    """The fields of a proof file."""

    key: bytes
    valid_until: int
    proposal: Proposal | None
    receipt: RawReceipt


def read_receipt(reader: Reader) -> RawReceipt:
    def leaf() -> Leaf:
        index, topic = reader.number(4), reader.option(lambda: read_topic(reader))
        payload, outcome = reader.hash(), OUTCOMES[reader.tag(len(OUTCOMES))]
        executed_at = reader.number(8) if outcome == "duplicate" else None
        return Leaf(index, topic, payload, outcome, executed_at)

    read_version(reader)
    chain_id, steps, sequence = reader.hash(), read_steps(reader), reader.number(8)
    outcome, leaf_bytes = reader.with_bytes(leaf)
    path = reader.number(4), reader.number(4), reader.list(reader.hash)
    previous = reader.hash()
    links = [reader.take(3 * 32), *reader.list(lambda: reader.take(3 * 32))]
    proof = read_checkpoint(reader) if reader.tag(2) else read_commit(reader)
    return RawReceipt(chain_id, steps, sequence, outcome, leaf_bytes, path, previous, links, proof)


def read_proof(reader: Reader) -> RawProof:
    if reader.take(len(PROOF_MAGIC)) != PROOF_MAGIC:
        refuse("it does not start as a proof file does")
    read_version(reader)
    key, valid_until = reader.take(16), reader.number(8)
    proposal = reader.option(lambda: read_proposal(reader))
    return RawProof(key, valid_until, proposal, read_receipt(reader))


def hash_payload(
    chain_id: bytes, key: bytes, valid_until: int, topic: str | None, data: bytes
) -> bytes:
    """The id of a payload."""
    text = (topic or "").encode()
    filed = b"\1" + u32(len(text)) + text if text else b"\0"
    return tagged("creto payload v2", chain_id, key, u64(valid_until), filed, u32(len(data)), data)


def read_topic(reader: Reader) -> str:
    topic = reader.text()
    size = len(topic.encode())
    control = has_controls(topic)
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
