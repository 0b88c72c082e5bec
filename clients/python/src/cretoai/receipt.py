"""Verifies receipts and proof files offline.

The genesis leads to the validators of each epoch. A quorum of them signed a chain hash, which
covers the record, and the record covers the outcome. The keys of a closed epoch can still sign, so
a pin or newer epochs narrow what they can claim. `docs/reference/receipts.md` specifies the bytes.
"""

import base64
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from functools import lru_cache

from .api import PayloadStatus
from .certificates import (
    Checkpoint,
    Commit,
    Validators,
    proposal_digest,
)
from .encoding import InvalidReceipt, Reader, own_file, quoted, refuse, tagged, u64
from .epochs import NOT_EPOCHS, TIMED_MAGIC, EpochChain, parse_pin, read_steps
from .files import as_bytes, decode_file, decode_genesis, decodes
from .genesis import Genesis
from .receipt_format import (
    PROOF_MAGIC,
    RawProof,
    RawReceipt,
    hash_payload,
    merkle_root,
    read_proof,
    read_receipt,
)

# The records of two checkpoint intervals.
MAX_FOLLOWING = 2048
COMMIT = 2
# The start of the year 9999. Later times are not printed as dates.
LAST_DATE_MS = 253_370_764_800_000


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
    epoch: int = 0
    """The epoch whose validators signed."""
    pin: str = ""
    """That epoch and the hash of its validators, as `EPOCH:HASH`."""
    signers: int = 0
    """The number of validators that signed."""
    validators: int = 0
    """The number of validators in the epoch."""
    is_epoch_closed: bool = False
    """Whether the epoch is known to have ended, so that only retired keys vouch for the record."""
    epoch_end: int | None = None
    """The epoch's last sequence, if newer epochs show it."""
    is_proof: bool = False
    """Whether a proof file was verified, and not a plain receipt."""
    time_ms: int | None = None
    """The record's time in Unix milliseconds, if a proof file has it."""
    data_match: str | None = None
    """After `verify_proof`: whether the payload is the data's `bytes` or its `digest`."""
    data_digest: str | None = None
    """After `verify_proof`: the data's digest, as `sha256:HEX`."""
    is_event: bool = False
    """After `verify_proof`: whether the data is the event in the payload's envelope."""
    are_dates_checked: bool = False
    """Whether a timed trust file bounds the epoch in time."""
    undated_epoch: int | None = None
    """The epoch whose end the dates depend on, if a timed trust file lacks its time."""

    @property
    def is_final(self) -> bool:
        """Whether the payload executed. Any other outcome is that of one copy only."""
        return self.outcome in ("executed", "duplicate")

    def __str__(self) -> str:
        what = {
            "executed": "executed",
            "duplicate": f"had executed at sequence {self.executed_at} and was ordered once more",
            "expired": "was ordered too late and expired: not final",
            "early": "was ordered too early: not final",
            "crowded": "found no room: not final",
        }[self.outcome]
        topic = "" if self.topic is None else f" of topic {quoted(self.topic)}"
        late = "; this copy came too late, and an earlier one may have executed"
        return (
            f"payload {self.payload}{topic} {what}, at sequence {self.sequence}, "
            f"position {self.index}, of chain {self.chain_id}"
            f"{late if self.outcome == 'expired' else ''}"
        )

    @property
    def report(self) -> str:
        """All lines that `cretoai verify` prints: the statement, its signers and its limits."""
        signed = f"signed by {self.signers} of {self.validators} validators of epoch {self.epoch}"
        lines = [str(self), f"{signed}, pin {self.pin}"]
        if self.is_epoch_closed:
            end = (
                "to rule out a record past its end, supply newer epochs from `cretoai epochs`"
                if self.epoch_end is None
                else f"the record is not past its end, sequence {self.epoch_end}"
            )
            warning = f"warning: this rests only on the keys of closed epoch {self.epoch}"
            lines.append(f"{warning}; {end}")
        if self.is_proof:
            lines.append(
                "the proof file does not include the record's time"
                if self.time_ms is None
                else f"recorded at {date(self.time_ms)} in chain time, which is at most 1 s ahead "
                "of and 10 s behind a correct validator's clock"
            )
            data = {
                None: "no data was compared with the payload",
                "bytes": f"the payload is the given data, {self.data_digest}",
                "digest": f"the payload is the digest of the given data, {self.data_digest}",
            }
            event = f"the payload is the envelope of the given event, {self.data_digest}"
            lines.append(event if self.is_event else data[self.data_match])
        return "\n".join(lines)


def date(time_ms: int) -> str:
    """A time in RFC 3339."""
    if time_ms >= LAST_DATE_MS:
        return f"{time_ms} ms after 1970"
    time = datetime(1970, 1, 1, tzinfo=UTC) + timedelta(milliseconds=time_ms)
    return time.isoformat(timespec="milliseconds").replace("+00:00", "Z")


@lru_cache(maxsize=8)
def verified_genesis(data: bytes) -> Genesis:
    with own_file():
        genesis = decode_genesis(data)
        genesis.verify()
    return genesis


def genesis_of(file: bytes | str) -> Genesis:
    return verified_genesis(file.encode() if isinstance(file, str) else as_bytes(file, "genesis"))


def read_genesis(data: bytes) -> tuple[bytes, Validators]:
    """The chain id of a genesis file, and the validators of epoch 0."""
    genesis = verified_genesis(bytes(data))
    return genesis.chain_id, genesis.validators


def payload_id(chain_id: str, payload: PayloadStatus) -> str:
    """The id of a payload, from its bytes as the API returns them.

    With it a client notices a server that returns other bytes than those that a receipt is about.
    """
    data, key = base64.b64decode(payload["data"] or ""), payload["idempotencyKey"] or ""
    valid_until, topic = payload["validUntil"] or 0, payload.get("topic")
    return hash_payload(bytes.fromhex(chain_id), bytes.fromhex(key), valid_until, topic, data).hex()


def decode(data: bytes) -> tuple[RawReceipt, RawProof | None]:
    """The fields of a receipt or a proof file."""
    if data.startswith(PROOF_MAGIC):
        proof = decode_file(data, read_proof, "it is not a valid proof file")
        return proof.receipt, proof
    return decode_file(data, read_receipt, "it is not a valid receipt"), None


def chain_hashes(receipt: RawReceipt) -> list[tuple[int, bytes]]:
    """The sequence of each record in a receipt, and the chain hash after it."""
    if receipt.sequence + len(receipt.links) > 1 << 64:
        refuse("the sequence is too high")
    hashes, chain_hash = [], receipt.previous
    for sequence, link in enumerate(receipt.links, receipt.sequence):
        chain_hash = tagged("creto record v2", chain_hash, u64(sequence), link)
        hashes.append((sequence, chain_hash))
    return hashes


def trusted_epochs(epoch: int, trust: EpochChain | None) -> EpochChain:
    """The trust file, if it has the validators that a short receipt leaves out."""
    if trust and epoch < trust.oldest:
        refuse(
            f"it is a short receipt of epoch {epoch}, but the trust file starts at a later pin; "
            "get a complete one from `fetch_epochs`, and pass it as `epochs`",
            "input",
        )
    if not trust or epoch > trust.newest:
        refuse(
            f"it is a short receipt, and needs the validators of epoch {epoch}, of which a pin has "
            "only the hash; get or update a trust file with `fetch_epochs` or `cretoai epochs`, "
            "and pass it as `epochs`. With `from_pin` that file starts at the pin",
            "input",
        )
    return trust


def verify_signatures(
    receipt: RawReceipt, proof: RawProof | None, genesis: Genesis, trust: EpochChain | None = None
) -> EpochChain:
    """Verifies a file, and returns its epochs. Those of a short one are `trust`."""
    chain_id, certificate, record = receipt.chain_id, receipt.proof, receipt.links[0]
    if chain_id != genesis.chain_id:
        refuse(
            f"it is from chain {chain_id.hex()}, "
            f"but the genesis is that of chain {genesis.chain_id.hex()}",
            "other-ledger",
        )
    root = merkle_root(tagged("creto outcome v1", receipt.leaf_bytes), *receipt.path)
    is_in_record = receipt.path[0] == receipt.leaf.index and root == record[64:]
    if not is_in_record or len(receipt.links) > MAX_FOLLOWING + 1:
        refuse("the record does not contain this outcome")
    last, chain_hash = chain_hashes(receipt)[-1]
    epoch = receipt.epoch
    if isinstance(certificate, Commit):
        covers = (
            certificate.phase == COMMIT
            and certificate.previous == chain_hash
            and certificate.next_sequence == certificate.sequence == last + 1
            and certificate.digest == proposal_digest(chain_id, epoch, certificate.proposal)
        )
    else:
        covers = (certificate.sequence, certificate.chain_hash) == (last, chain_hash)
    if not covers:
        refuse("the certificate covers other records")
    is_short = receipt.is_short
    epochs = trusted_epochs(epoch, trust) if is_short else EpochChain(genesis, receipt.steps)
    certificate.verify(epochs.validators[epoch], chain_id)
    epochs.check_records(epoch, chain_hashes(receipt), certificate.sequence)
    proposal = proof.proposal if proof else None
    if proposal and proposal_digest(chain_id, epoch, proposal.data) != record[:32]:
        refuse("its time is not that of the record")
    if proof and receipt.leaf.outcome not in ("executed", "duplicate"):
        refuse("its receipt does not show that the payload executed")
    return epochs


def verify_epochs(data: bytes, genesis: bytes, pin: tuple[int, bytes] | None) -> EpochChain:
    """The epochs in a trust file, or in a long receipt or proof file."""
    return verified_epochs(data, verified_genesis(genesis), pin)


@lru_cache(maxsize=2)
def verified_epochs(data: bytes, anchor: Genesis, pin: tuple[int, bytes] | None) -> EpochChain:
    try:
        if data.startswith(TIMED_MAGIC):
            reader = Reader(data.removeprefix(TIMED_MAGIC))
            chain = EpochChain(anchor, read_steps(reader), pin)
            chain.read_times(reader)
            return chain
        if data.startswith(PROOF_MAGIC) or decodes(data, read_receipt):
            return verify_signatures(*decode(data), anchor)
        return EpochChain(anchor, decode_file(data, read_steps, NOT_EPOCHS), pin)
    except InvalidReceipt as error:
        refuse(f"epochs: {error}")


def verify(
    receipt: bytes, genesis: bytes | str, *, pin: str | None = None, epochs: bytes | None = None
) -> Receipt:
    """Verifies a receipt or a proof file, and returns its statement.

    `genesis` is the genesis file, or the YAML or JSON of its ConfigMap. With `pin`, as
    `EPOCH:HASH`, any history with other validators in that epoch is refused. `epochs` is a trust
    file from `fetch_epochs`, or a newer long receipt. A short receipt needs it, and with it a
    record past the end of its epoch is refused. It is verified once for many calls.

    Raises `InvalidReceipt` with the first thing that is wrong.
    """
    return verify_against(receipt, genesis_of(genesis), pin, epochs)[0]


def verify_against(
    receipt: bytes, anchor: Genesis, pin: str | None, epochs: bytes | None
) -> tuple[Receipt, EpochChain]:
    """As `verify`, with a trusted genesis. Also returns all known epochs."""
    trusted = None if pin is None else parse_pin(pin)
    raw, proof = decode(as_bytes(receipt, "receipt"))
    trust = None
    if epochs is not None:
        with own_file():
            trust = verified_epochs(as_bytes(epochs, "epochs"), anchor, trusted)
    known = verify_signatures(raw, proof, anchor, trust)
    epoch, certificate, leaf = raw.epoch, raw.proof, raw.leaf
    if trust and not raw.is_short:
        known = known.merged(trust)
        known.check_records(epoch, chain_hashes(raw), certificate.sequence)
    if trusted is not None:
        known.check_pin(*trusted)
    is_last = isinstance(certificate, Checkpoint) and certificate.successor is not None
    has_ended = epoch in known.ends
    is_closed = is_last or has_ended or (trusted is not None and trusted[0] > epoch)
    if proof and proof.proposal:
        known.check_date(raw.sequence, proof.proposal.time_ms)
    statement = Receipt(
        raw.chain_id.hex(),
        raw.sequence,
        leaf.index,
        leaf.payload.hex(),
        leaf.topic,
        leaf.outcome,
        leaf.executed_at,
        epoch=epoch,
        pin=f"{epoch}:{known.validators[epoch].hash.hex()}",
        signers=len(
            certificate.votes if isinstance(certificate, Commit) else certificate.signatures
        ),
        validators=len(known.validators[epoch].keys),
        is_epoch_closed=is_closed,
        are_dates_checked=known.has_times(epoch, is_closed),
        undated_epoch=known.undated_end(epoch),
        epoch_end=known.ends[epoch].sequence if has_ended else None,
        is_proof=proof is not None,
        time_ms=proof.proposal.time_ms if proof and proof.proposal else None,
    )
    return statement, known
