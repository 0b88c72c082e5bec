"""The validators of an epoch, and the certificates that a quorum of them signs."""

from collections.abc import Callable
from dataclasses import dataclass
from itertools import pairwise

from cryptography.exceptions import InvalidSignature
from cryptography.hazmat.primitives.asymmetric.mldsa import MLDSA87PublicKey

from .encoding import Reader, refuse, tagged, u64

KEY_BYTES = 2592
SIGNATURE_BYTES = 4627
MAX_MEMBERS = 31

Tips = tuple[tuple[int, bytes], ...]
"""The height and the vertex id of each lane."""


@dataclass(frozen=True, slots=True)
class Validators:
    epoch: int
    keys: dict[int, bytes]
    tolerates_lies: bool
    hash: bytes
    is_valid: bool = True
    """Whether there are 1 to 31 members, in ascending order of their ids."""
    admins: tuple[int, tuple[bytes, ...]] = (0, ())
    """The number of admins that have to sign, and their keys."""
    protocol: int = 0

    @property
    def quorum(self) -> int:
        count = len(self.keys)
        if not self.tolerates_lies:
            return count // 2 + 1
        faulty = (count - 1) // 3
        # From protocol 4 on, it is the smallest number of which two sets share `faulty + 1`.
        return (count + faulty) // 2 + 1 if self.protocol >= 4 and count >= 6 else count - faulty


def read_validators(reader: Reader) -> Validators:
    def member() -> tuple[int, bytes]:
        node = reader.number(4)
        reader.text()
        key = reader.take(KEY_BYTES)
        reader.number(8)
        return node, key

    def fields() -> tuple[int, list[tuple[int, bytes]], bool, tuple[int, list[bytes]], int]:
        epoch = reader.number(8)
        members = reader.list(member)
        reader.number(4)
        admins = read_admins(reader)
        tolerates_lies = reader.tag(2) == 0
        reader.take(5 * 8)
        protocol = reader.number(4)
        reader.take(4)
        return epoch, members, tolerates_lies, admins, protocol

    (epoch, members, tolerates_lies, (required, keys), protocol), data = reader.with_bytes(fields)
    ids = [node for node, _ in members]
    is_valid = 0 < len(ids) <= MAX_MEMBERS and ids == sorted(set(ids))
    digest = tagged("creto validators v1", data)
    admins = required, tuple(keys)
    return Validators(epoch, dict(members), tolerates_lies, digest, is_valid, admins, protocol)


def read_admins(reader: Reader) -> tuple[int, list[bytes]]:
    """The number of admins that have to sign, and their keys."""
    return reader.number(1), reader.list(lambda: reader.take(KEY_BYTES))


def read_tips(reader: Reader) -> Tips:
    return tuple(reader.list(lambda: (reader.number(8), reader.hash())))


def is_signed(key: bytes, message: bytes, signature: bytes) -> bool:
    try:
        MLDSA87PublicKey.from_public_bytes(key).verify(signature, message)
    except InvalidSignature:
        return False
    return True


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
    distinct = all(first < second for first, second in pairwise(voters))
    known = all(voter in validators.keys for voter in voters)
    if not distinct or not known or len(voters) < validators.quorum:
        refuse("the certificate is not signed by a quorum of distinct members")
    for voter, signature in votes:
        content = tagged(tag, chain_id, u64(validators.epoch), signed(voter))
        if not is_signed(validators.keys[voter], b"creto signature v1" + content, signature):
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
    tips: Tips = ()

    def verify(self, validators: Validators, chain_id: bytes) -> None:
        if self.epoch != validators.epoch:
            refuse("the certificate is of another epoch")
        tag = "creto checkpoint v1"
        verify_quorum(self.signatures, validators, chain_id, tag, lambda _: self.state)


def read_checkpoint(reader: Reader) -> Checkpoint:
    def state() -> tuple[int, int, bytes, Tips, bytes | None]:
        epoch, sequence, chain_hash = reader.number(8), reader.number(8), reader.hash()
        tips = read_tips(reader)
        reader.hash()
        return epoch, sequence, chain_hash, tips, reader.option(reader.hash)

    (epoch, sequence, chain_hash, tips, successor), data = reader.with_bytes(state)
    return Checkpoint(epoch, sequence, chain_hash, successor, data, read_signatures(reader), tips)


@dataclass(frozen=True, slots=True)
class Proposal:
    """A leader's proposal, with the bytes that its digest covers."""

    sequence: int
    previous: bytes
    time_ms: int
    view: int
    tips: Tips
    data: bytes


def read_proposal(reader: Reader) -> Proposal:
    def fields() -> tuple[int, bytes, int, int, Tips]:
        sequence, previous = reader.number(8), reader.hash()
        return sequence, previous, reader.number(8), reader.number(8), read_tips(reader)

    values, data = reader.with_bytes(fields)
    return Proposal(*values, data)


def proposal_digest(chain_id: bytes, epoch: int, proposal: bytes) -> bytes:
    return tagged("creto proposal v1", chain_id, u64(epoch), proposal)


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
    proposal = read_proposal(reader)
    epoch, phase, view = reader.number(8), reader.tag(3), reader.number(8)
    sequence, digest = reader.number(8), reader.hash()
    votes = read_signatures(reader)
    after = (proposal.sequence, proposal.previous, proposal.data)
    return Commit(*after, epoch, phase, view, sequence, digest, votes)
