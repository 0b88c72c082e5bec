"""The genesis: the trust anchor of a chain, whose hash is the chain id."""

from dataclasses import dataclass, replace
from typing import NoReturn

from .certificates import (
    KEY_BYTES,
    MAX_MEMBERS,
    SIGNATURE_BYTES,
    Checkpoint,
    Validators,
    is_signed,
    read_admins,
    read_checkpoint,
)
from .encoding import Reader, has_controls, read_version, refuse, tagged, u32, u64

MAX_ADMINS = 10
MAX_NAME = 253
PROTOCOL = 4


@dataclass(frozen=True, slots=True)
class Member:
    name: str
    key: bytes
    proof: bytes


@dataclass(frozen=True, slots=True)
class Genesis:
    """The fields of a genesis file."""

    chain_id: bytes
    name: str
    required: int
    admins: list[bytes]
    members: list[Member]
    parameters: list[int]
    protocol: int
    created_ms: int
    origin: tuple[Checkpoint, int] | None
    """For a restored chain, the old chain's last checkpoint and the least time."""
    signatures: list[tuple[int, bytes]]
    validators: Validators
    origin_id: bytes | None = None
    """For a restored chain, the old chain's id."""

    def __hash__(self) -> int:
        return hash(self.chain_id)

    @property
    def opening(self) -> int:
        """The sequence before the chain's first record."""
        return self.origin[0].sequence if self.origin else 0

    def verify(self) -> None:
        """Checks the admins' signatures and the rules that a node checks."""
        self._verify_admins()
        count = len(self.members)
        if count in (0, 2) or count > MAX_MEMBERS:
            invalid(f"a genesis names 1 or 3 to {MAX_MEMBERS} validators, this one names {count}")
        if not self.validators.tolerates_lies and count > 3:
            invalid(f"fault model `crash` is for at most 3 validators, this genesis names {count}")
        interval, window, *_, recent = self.parameters
        if 0 in self.parameters or window // 2 < interval or recent < MAX_MEMBERS:
            invalid("its parameters are not sound")
        if not is_name(self.name) or has_controls(self.name):
            invalid("the chain's name is empty, too long, or has control characters")
        if not 1 <= self.protocol <= PROTOCOL:
            invalid(f"it begins with protocol version {self.protocol}; use a newer release")
        if self.origin:
            checkpoint, time_ms = self.origin
            size = max(len(checkpoint.signatures), len(checkpoint.tips))
            if self.opening >= 2**63 - 1 or size > MAX_MEMBERS or self.created_ms < time_ms:
                invalid("its origin is not sound")
        self._verify_members()

    def _verify_admins(self) -> None:
        count = len(self.admins)
        if len(set(self.admins)) < count or not 1 <= self.required <= count <= MAX_ADMINS:
            invalid("its admin policy is not sound")
        message = b"creto genesis signature v1" + self.chain_id
        valid = {
            position
            for position, signature in self.signatures[:MAX_ADMINS]
            if position < count and is_signed(self.admins[position], message, signature)
        }
        if len(valid) < self.required:
            invalid(f"it lacks signatures of the chain's admins: {len(valid)} of {self.required}")

    def _verify_members(self) -> None:
        names: set[str] = set()
        keys = set(self.admins)
        for member in self.members:
            if not is_name(member.name) or member.name in names:
                invalid(f"validator name {member.name[:64]!r} is empty, too long, or there twice")
            if member.key in keys:
                invalid(f"the key of validator {member.name!r} is used twice")
            named = tagged("creto possession v1", string(self.name), string(member.name))
            if not is_signed(member.key, b"creto possession v1" + named, member.proof):
                invalid(f"the proof of possession of validator {member.name!r} does not verify")
            names.add(member.name)
            keys.add(member.key)


def invalid(why: str) -> NoReturn:
    refuse(f"the genesis does not verify: {why}")


def is_name(text: str) -> bool:
    return 0 < len(text.encode()) <= MAX_NAME


def string(text: str) -> bytes:
    return u32(len(text.encode())) + text.encode()


def read_signed_genesis(reader: Reader) -> Genesis:
    genesis = read_unsigned_genesis(reader)
    signatures = reader.list(lambda: (reader.number(1), reader.take(SIGNATURE_BYTES)))
    return replace(genesis, signatures=signatures)


def read_unsigned_genesis(reader: Reader) -> Genesis:
    def member() -> Member:
        return Member(reader.text(), reader.take(KEY_BYTES), reader.take(SIGNATURE_BYTES))

    start = reader.at
    read_version(reader)
    name = reader.text()
    (required, admins), policy = reader.with_bytes(lambda: read_admins(reader))
    members = reader.list(member)
    (model, parameters, protocol), shared = reader.with_bytes(
        lambda: (reader.tag(2), [reader.number(8) for _ in range(5)], reader.number(4))
    )
    created_ms, origin_id = reader.number(8), reader.option(reader.hash)
    restored = (read_checkpoint(reader), reader.number(8)) if origin_id else None
    chain_id = tagged("creto genesis v1", reader.data[start : reader.at])

    # The genesis does not hold the validators of epoch 0 in their encoding, which a pin hashes.
    count = u32(len(members))
    listed = (u32(n) + string(one.name) + one.key + u64(0) for n, one in enumerate(members))
    digest = tagged("creto validators v1", u64(0), count, *listed, count, policy, shared, u32(0))
    keys = {n: one.key for n, one in enumerate(members)}
    validators = Validators(0, keys, model == 0, digest, True, (required, tuple(admins)), protocol)
    fields = (name, required, admins, members, parameters, protocol, created_ms, restored)
    return Genesis(chain_id, *fields, [], validators, origin_id)
