"""Verifies extracts, which prove all payloads of one topic in one period.

The file is read once, one frame at a time. `docs/reference/extracts.md` specifies the bytes.
"""

import hashlib
import io
import os
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from itertools import pairwise
from typing import BinaryIO, NamedTuple

from .certificates import Proposal, read_proposal
from .encoding import Reader, quoted, refuse, tagged, u64
from .entries import Entries, Entry, Extracted
from .epochs import conflict
from .erased import (
    MAX_LISTED,
    PROTECTED_TOPICS,
    ErasedRow,
    check_erased,
    describe_erased,
    read_erasure,
)
from .files import as_bytes
from .genesis import Genesis, read_unsigned_genesis
from .receipt import Receipt, chain_hashes, date, decode, genesis_of, verify_against
from .receipt_format import OUTCOMES, PROOF_MAGIC, hash_payload, read_topic
from .records import Anchor, Restore, anchor_of

EXTRACT_MAGIC = b"creto extract"
# The second announces erased rows to older verifiers. This one goes by the rows alone.
VERSION, ERASED_VERSION = 1, 2
MAX_RECEIPT = 64 << 20
MAX_FRAME = 256 << 10
MAX_LEAVES = 1 << 21

Source = bytes | bytearray | memoryview | BinaryIO | os.PathLike[str]


@dataclass(frozen=True, slots=True)
class Extract:
    """The statement of a verified extract."""

    topic: str
    since_ms: int
    """The start of the period in Unix milliseconds, inclusive."""
    until_ms: int | None
    """Its end, exclusive. Without one, nothing is proved after the last record."""
    payloads: int
    """The number of payloads of the topic in the period, including the erased ones."""
    first_sequence: int
    last_sequence: int
    last_time_ms: int
    receipt: Receipt
    """The receipt from the last record: its chain, epoch, pin and signers are the extract's."""
    restores: tuple[Restore, ...] = ()
    """The restores that may have discarded entries of the period, oldest first."""
    erased_payloads: int = 0
    erased: tuple[ErasedRow, ...] = ()
    """The first 1,000 payloads without content."""

    @property
    def report(self) -> str:
        """What the file proves by itself. `audit_extract` has the full report."""
        last, until = self.last_sequence, self.until_ms
        end = f"through sequence {last}" if until is None else f"until before {date(until)}"
        statement = (
            f"all entries of topic {quoted(self.topic)} from {date(self.since_ms)} {end}, "
            "with their parts: "
            f"{self.payloads}, in records {self.first_sequence} to {last} "
            f"of chain {self.receipt.chain_id}"
        )
        lines = [statement, *describe_erased(self.erased_payloads, self.erased)]
        lines += (f"warning: {it}" for it in open_end_warnings(self))
        lines += (
            f"warning: a restore kept chain {it.chain_id} through record {it.last_kept}; entries "
            f"from {date(it.from_ms)} to {date(it.to_ms)} may have been discarded"
            for it in self.restores
        )
        return "\n".join(lines + self.receipt.report.split("\n")[1:])


def open_end_warnings(extract: Extract) -> list[str]:
    last, time = extract.last_sequence, date(extract.last_time_ms)
    warning = f"open-ended; nothing is proved after sequence {last}, recorded at {time}"
    return [warning] if extract.until_ms is None else []


class Frames:
    """The frames of an extract, after its magic bytes, version and scope."""

    def __init__(self, file: BinaryIO) -> None:
        self.file, self.digest = file, hashlib.sha256()
        self.executed = 0
        """The number of executed payloads so far, of any topic."""
        if self.take(len(EXTRACT_MAGIC)) != EXTRACT_MAGIC:
            refuse("it is not an extract")
        if (version := self.take(1)[0]) not in (VERSION, ERASED_VERSION):
            refuse(f"it is of version {version}, and this program reads versions 1 and 2")
        frame = self.next()
        self.topic, self.since = read_topic(frame), frame.number(8)
        self.until = frame.option(lambda: frame.number(8))
        if tagged("creto extract v1", frame.data[: frame.at]) != frame.hash():
            refuse("its topic or period was changed")
        frame.end()
        if self.until is not None and self.until <= self.since:
            refuse("its period is empty")

    def take(self, count: int) -> bytes:
        data = bytearray()
        while len(data) < count:
            chunk = as_bytes(self.file.read(count - len(data)), "extract")
            data += chunk or refuse("it is cut short; copy or download it again")
        self.digest.update(data)
        return bytes(data)

    def next(self, limit: int = MAX_FRAME) -> Reader:
        length = int.from_bytes(self.take(4), "little")
        if length > limit:
            refuse(f"it is damaged: a frame has {length} bytes")
        return Reader(self.take(length))

    def head(self) -> tuple[int, Proposal, bytes, int]:
        """A record's epoch, proposal, vertices root and number of outcomes."""
        frame = self.next()
        head = frame.number(8), read_proposal(frame), frame.hash(), frame.number(4)
        frame.end()
        if head[3] > MAX_LEAVES:
            refuse(f"it is damaged: record {head[1].sequence} has too many outcomes")
        return head

    def outcome(
        self, chain_id: bytes, proposal: Proposal
    ) -> tuple[bytes, Extracted | ErasedRow | None]:
        """The hash of the next leaf, and its payload if that is in the scope."""
        frame, time_ms = self.next(), proposal.time_ms
        index, topic = frame.number(4), frame.option(lambda: read_topic(frame))
        id, outcome = frame.hash(), OUTCOMES[frame.tag(len(OUTCOMES))]
        frame.take(8 if outcome == "duplicate" else 0)
        leaf = tagged("creto outcome v1", frame.data[: frame.at])
        tag = frame.tag(3)
        content = (
            (frame.take(16), frame.number(8), frame.take(frame.number(4))) if tag == 1 else None
        )
        erasure = read_erasure(frame) if tag == 2 else None
        frame.end()
        self.executed += outcome == "executed"
        is_in_period = self.since <= time_ms and (self.until is None or time_ms < self.until)
        if outcome != "executed" or topic != self.topic or not is_in_period:
            if content or erasure:
                refuse(f"entry {id.hex()} is outside its topic or period")
            return leaf, None
        if erasure:
            if topic in PROTECTED_TOPICS:
                refuse(f"entry {id.hex()} is missing, and its topic cannot be hidden")
            return leaf, ErasedRow(proposal.sequence, index, time_ms, id.hex(), *erasure)
        key, valid_until, data = content or refuse(f"entry {id.hex()} is missing")
        if hash_payload(chain_id, key, valid_until, topic, data) != id:
            refuse(f"entry {id.hex()} was changed")
        return leaf, Extracted(proposal.sequence, index, time_ms, id.hex(), data)


class Tree:
    """A Merkle tree that keeps only the roots of its complete subtrees."""

    def __init__(self) -> None:
        self.peaks: list[bytes] = []
        self.leaves = 0

    def add(self, node: bytes) -> None:
        self.leaves += 1
        width = self.leaves
        while width % 2 == 0:
            node, width = tagged("creto merkle node v1", self.peaks.pop(), node), width // 2
        self.peaks.append(node)

    def root(self) -> bytes:
        top, *rest = reversed(self.peaks or [bytes(32)])
        for left in rest:
            top = tagged("creto merkle node v1", left, top)
        return tagged("creto merkle root v1", u64(self.leaves), top)


class Lineage:
    """The receipt's chain and those that it continues, newest first."""

    def __init__(self, genesis: Genesis, frame: Reader) -> None:
        self.chains = [genesis, *frame.list(lambda: read_unsigned_genesis(frame))]
        frame.end()
        if any(newer.origin_id != older.chain_id for newer, older in pairwise(self.chains)):
            refuse("an older genesis in it was changed")

    def check_continues(self, trusted: Genesis) -> None:
        """Refuses a chain that neither is the trusted one nor was restored from it."""
        if not any(trusted.chain_id in (one.chain_id, one.origin_id) for one in self.chains):
            refuse(
                f"it is from chain {self.chains[0].chain_id.hex()}, but the genesis is that of "
                f"chain {trusted.chain_id.hex()}",
                "other-ledger",
            )

    def chain_of(self, sequence: int) -> Genesis | None:
        return next((chain for chain in self.chains if chain.opening < sequence), None)

    def covers_start(self, since: int, first: Proposal) -> bool:
        """Whether no record before `first` can be in the period."""
        chain = self.chain_of(first.sequence)
        if chain is None:
            return False
        # The records that a restored chain inherits are not later than its origin's time.
        is_after_origin = chain.origin is None or chain.origin[1] < since
        is_first = (first.previous, first.sequence) == (chain.chain_id, chain.opening + 1)
        return first.time_ms < since or (is_first and is_after_origin)

    def restores(self, from_ms: int, record: Anchor) -> list[Restore]:
        """The restores just before a record, oldest first."""
        return [
            Restore(chain.origin_id.hex(), chain.opening, from_ms, record.time_ms)
            for chain in reversed(self.chains)
            if chain.origin_id and chain.opening + 1 == record.sequence
        ]

    def next_previous(self, sequence: int, chain_hash: bytes) -> bytes | None:
        """The next record's previous chain hash. Where a chain was restored, that is its id."""
        for chain in reversed(self.chains):
            if chain.origin and chain.opening == sequence:
                if chain.origin[0].chain_hash != chain_hash:
                    return None
                chain_hash = chain.chain_id
        return chain_hash


class Walk(NamedTuple):
    """A verified extract, with what an audit needs besides its statement."""

    extract: Extract
    chains: list[Genesis]
    first: Anchor
    inside: Anchor
    """The last record before the period's end, or else the first."""
    last: Anchor
    previous: bytes
    """The chain hash before the first record."""
    sha256: str


def verify_extract(
    extract: bytes | bytearray | memoryview | BinaryIO | os.PathLike[str],
    genesis: bytes | str,
    *,
    pin: str | None = None,
    epochs: bytes | None = None,
    on_payload: Callable[[Extracted], object] | None = None,
    on_entry: Callable[[Entry], object] | None = None,
    allow_erased: bool = False,
) -> Extract:
    """Verifies an extract: its bytes, a file that is open for binary reading, or a `Path`.

    `genesis`, `pin` and `epochs` are those of `verify`. `on_payload` gets the payloads in order,
    and `on_entry` the entries that `cretoai verify --entries` writes. Both are called before the
    file is known to be valid: discard everything if this raises `InvalidReceipt`.

    Erased rows raise `ErasedContent` unless `allow_erased` is set. Only `on_entry` gets them.
    """
    result = walk_extract(extract, genesis_of(genesis), (pin, epochs), on_payload, on_entry)[0]
    check_erased(result.erased_payloads, allow_erased)
    return result


def check_chain(frames: Frames, chain_id: bytes, genesis: Genesis) -> None:
    """Says so if the extract claims to continue the chain of the given genesis."""
    if chain_id != genesis.chain_id:
        frame = frames.next(MAX_RECEIPT)
        if genesis.chain_id in frame.list(lambda: read_unsigned_genesis(frame).chain_id):
            refuse(
                f"it is from chain {chain_id.hex()}, but the genesis is that of chain "
                f"{genesis.chain_id.hex()}, from which it claims to be restored; ask for the new "
                "genesis, and pass it as --restored",
                "input",
            )


class RowSink:
    """Counts the rows of an extract, and passes them to the caller."""

    def __init__(
        self,
        on_payload: Callable[[Extracted], object] | None,
        on_entry: Callable[[Entry], object] | None,
    ) -> None:
        self.on_payload, self.entries = on_payload, Entries(on_entry) if on_entry else None
        self.payloads = self.erased_payloads = 0
        self.erased: list[ErasedRow] = []

    def add(self, row: Extracted | ErasedRow) -> None:
        self.payloads += 1
        if isinstance(row, ErasedRow):
            self.erased_payloads += 1
            if len(self.erased) < MAX_LISTED:
                self.erased.append(row)
            if self.entries:
                self.entries.emit(row.to_entry())
            return
        if self.on_payload:
            self.on_payload(row)
        if self.entries:
            self.entries.add(row)


def walk_extract(
    extract: Source,
    trusted: Genesis,
    trust: tuple[str | None, bytes | None],
    on_payload: Callable[[Extracted], object] | None,
    on_entry: Callable[[Entry], object] | None,
    on_record: Callable[[Anchor, bool, range], object] = lambda *_: None,
    later: Sequence[Genesis] = (),
) -> Walk:
    """Verifies an extract.

    `on_record` gets a record, whether it executed a payload, and the period. A chain of `later` may
    have signed the extract, if it continues the trusted one.
    """
    if isinstance(extract, os.PathLike):
        with open(extract, "rb") as file:
            return walk_extract(file, trusted, trust, on_payload, on_entry, on_record, later)
    if isinstance(extract, bytes | bytearray | memoryview):
        extract = io.BytesIO(extract)
    if not hasattr(extract, "read"):
        kind = type(extract).__name__
        raise TypeError(f"extract must be bytes, a binary file or a Path, not {kind}")
    frames = Frames(extract)
    data = frames.next(MAX_RECEIPT).data
    if data.startswith(PROOF_MAGIC):
        refuse("its receipt is a proof file")
    raw, _ = decode(data)
    anchor = next((genesis for genesis in later if genesis.chain_id == raw.chain_id), trusted)
    check_chain(frames, raw.chain_id, anchor)
    receipt, known = verify_against(data, anchor, *trust)
    last, signed = chain_hashes(raw)[0]
    ends = {end.sequence: end for end in known.ends.values() if end.epoch < receipt.epoch}
    lineage, since, until = Lineage(anchor, frames.next(MAX_RECEIPT)), frames.since, frames.until
    lineage.check_continues(trusted)
    rows = RowSink(on_payload, on_entry)

    epoch, proposal, vertices, leaves = frames.head()
    if not lineage.covers_start(since, proposal):
        refuse("its records do not reach back to the start of its period")
    first, previous_ms, restores = None, since, list[Restore]()
    inside: Anchor | None = None
    before = proposal.previous
    while True:
        tree, sequence, executed = Tree(), proposal.sequence, frames.executed
        broken = f"record {sequence} was changed, or the next one is missing"
        chain_id = (lineage.chain_of(sequence) or refuse(broken)).chain_id
        for _ in range(leaves):
            leaf, payload = frames.outcome(chain_id, proposal)
            tree.add(leaf)
            if payload:
                rows.add(payload)
        record = anchor_of(chain_id, epoch, proposal, vertices + tree.root())
        first, chain_hash, end = first or record, record.chain_hash, ends.get(sequence)
        # Otherwise the keys of one epoch could rewrite all earlier ones.
        if end and chain_id == anchor.chain_id and end.chain_hash != chain_hash:
            refuse(conflict(end.epoch))
        on_record(record, frames.executed > executed, range(since, until or 1 << 64))
        if until is None or record.time_ms < until:
            inside = record
        if since <= record.time_ms and (until is None or previous_ms < until):
            restores += lineage.restores(previous_ms, record)
        previous_ms = record.time_ms
        if sequence >= last:
            if chain_hash != signed:
                refuse(broken)
            break
        epoch, proposal, vertices, leaves = frames.head()
        previous = lineage.next_previous(sequence, chain_hash)
        if (proposal.previous, proposal.sequence) != (previous, sequence + 1):
            refuse(broken)
        if proposal.time_ms < previous_ms:
            refuse(f"time goes back after record {sequence}")
    if extract.read(1):
        refuse("extra bytes follow its end")
    if proposal.time_ms < (since if until is None else until):
        refuse("its records do not reach the end of its period")
    if rows.entries:
        rows.entries.finish()
    for it in (first, record):
        known.check_date(it.sequence, it.time_ms)
    span = first.sequence, last, record.time_ms
    omissions = tuple(restores), rows.erased_payloads, tuple(rows.erased)
    result = Extract(frames.topic, since, until, rows.payloads, *span, receipt, *omissions)
    digest = frames.digest.hexdigest()
    return Walk(result, lineage.chains, first, inside or first, record, before, digest)
