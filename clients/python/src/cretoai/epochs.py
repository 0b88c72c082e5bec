"""Epoch chains and pins.

Two epoch chains of one genesis agree if one is a prefix of the other. Otherwise a quorum of some
epoch signed two histories. Length proves nothing then, so a conflict is an error.
"""

import re
from copy import copy

from .certificates import (
    MAX_MEMBERS,
    Checkpoint,
    Validators,
    read_checkpoint,
    read_proposal,
    read_validators,
)
from .encoding import Reader, refuse
from .genesis import PROTOCOL, Genesis
from .records import anchor_of

NOT_EPOCHS = "it is not a valid trust file"
TIMED_MAGIC = b"creto epochs\1"

Step = tuple[Checkpoint, Validators]
"""The checkpoint that ended an epoch, and the validators of the next one."""


def read_steps(reader: Reader) -> list[Step]:
    return reader.list(lambda: (read_checkpoint(reader), read_validators(reader)))


def parse_pin(pin: str) -> tuple[int, bytes]:
    """The epoch and the hash in `EPOCH:HASH`."""
    found = re.fullmatch(r"([0-9]+):([0-9a-fA-F]{64})", pin.strip())
    if not found or int(found[1]) >= 1 << 64:
        raise ValueError(f"a pin is EPOCH:HASH, a number and 64 hexadecimal digits, not {pin!r}")
    return int(found[1]), bytes.fromhex(found[2])


def conflict(epoch: int) -> str:
    return (
        f"conflicting epoch chains: the validators of epoch {epoch} signed two different histories"
    )


def check_protocol(validators: Validators) -> None:
    """A later protocol version may have another quorum, so its certificates cannot be judged."""
    if validators.protocol > PROTOCOL:
        refuse(
            f"epoch {validators.epoch} does not verify: protocol version {validators.protocol} is "
            "unsupported; use a newer release"
        )


def is_same_end(a: Checkpoint, b: Checkpoint) -> bool:
    return (a.sequence, a.chain_hash, a.successor) == (b.sequence, b.chain_hash, b.successor)


class EpochChain:
    """The verified epochs of a chain, from the genesis or, if `steps` start later, from `pin`."""

    def __init__(
        self, genesis: Genesis, steps: list[Step], pin: tuple[int, bytes] | None = None
    ) -> None:
        self.chain_id = genesis.chain_id
        self.steps: list[Step] = []
        self.validators = {0: genesis.validators}
        self.openings = {0: genesis.opening}
        self.ends: dict[int, Checkpoint] = {}
        self.times: dict[int, int] | None = None
        """From a timed trust file: the time of each epoch's last record, by its sequence."""
        self.oldest = self.newest = 0
        if steps and steps[0][0].epoch > 0:
            epochs = [successors.epoch for _, successors in steps]
            if pin is None or pin[0] not in epochs:
                refuse(
                    f"it starts at epoch {epochs[0]} and not at the genesis, so it needs the pin "
                    "of one of its epochs; pass the pin that it was saved with",
                    "input",
                )
            (end, pinned), *steps = steps[epochs.index(pin[0]) :]
            self.steps, self.oldest, self.newest = [(end, pinned)], pin[0], pin[0]
            self.validators, self.openings = {pin[0]: pinned}, {pin[0]: end.sequence}
            self.check_pin(*pin)
            check_protocol(pinned)
        self.extend(steps)

    def extend(self, steps: list[Step]) -> None:
        """Verifies and appends the steps that follow the newest epoch."""
        for epoch, (end, successors) in enumerate(steps, self.newest):
            wrong = f"epoch {epoch} does not verify"
            if successors.epoch != epoch + 1 or end.successor != successors.hash:
                refuse(f"{wrong}: it names other validators for the next epoch")
            end.verify(self.validators[epoch], self.chain_id)
            if not successors.is_valid:
                refuse(
                    f"{wrong}: the next epoch does not have 1 to {MAX_MEMBERS} validators in "
                    "order of their ids"
                )
            if end.sequence < self.openings[epoch]:
                refuse(
                    f"{wrong}: it ends at sequence {end.sequence}, "
                    f"but starts after sequence {self.openings[epoch]}"
                )
            check_protocol(successors)
            self.steps.append((end, successors))
            self.ends[epoch], self.newest = end, epoch + 1
            self.openings[epoch + 1], self.validators[epoch + 1] = end.sequence, successors

    def merged(self, other: EpochChain) -> EpochChain:
        """This chain, which starts at the genesis, with the later epochs of one that agrees."""
        if other.oldest > self.newest:
            return self
        if self.validators[other.oldest].hash != other.validators[other.oldest].hash:
            refuse(conflict(other.oldest - 1))
        for epoch in range(other.oldest, min(self.newest, other.newest)):
            if not is_same_end(self.ends[epoch], other.ends[epoch]):
                refuse(conflict(epoch))
        merged = copy(self)
        merged.validators, merged.ends = other.validators | self.validators, other.ends | self.ends
        merged.times = other.times
        return merged

    def read_times(self, reader: Reader) -> None:
        """Reads the end of a timed trust file. Records that end no epoch are ignored."""
        self.times = {}
        for _ in range(reader.number(4)):
            epoch = reader.number(8)
            last = anchor_of(self.chain_id, epoch, read_proposal(reader), reader.take(64))
            if epoch in self.ends and self.ends[epoch].chain_hash == last.chain_hash:
                self.times[last.sequence] = last.time_ms
        reader.end()

    def check_date(self, sequence: int, time_ms: int) -> None:
        for end, end_ms in (self.times or {}).items():
            if time_ms > end_ms if sequence <= end else time_ms < end_ms:
                refuse(f"record {sequence} is dated outside its epoch")

    def has_times(self, epoch: int, is_closed: bool) -> bool:
        """Whether the start of an epoch is dated and, if it is closed, its end."""
        ends = map(self.ends.get, range(max(epoch - 1, 0), epoch + is_closed))
        return self.times is not None and all(it and it.sequence in self.times for it in ends)

    def undated_end(self, epoch: int) -> int | None:
        """The epoch before this one, or this one, if a timed trust file lacks its end."""
        if self.times is None:
            return None
        ended = (number for number in (epoch - 1, epoch) if number in self.ends)
        return next((it for it in ended if self.ends[it].sequence not in self.times), None)

    def check_pin(self, epoch: int, pinned: bytes) -> None:
        """Refuses other validators in the pinned epoch. A chain that ends before it passes."""
        if epoch in self.validators and self.validators[epoch].hash != pinned:
            refuse(
                f"the validators of epoch {epoch} have hash {self.validators[epoch].hash.hex()}, "
                f"but the pin is {epoch}:{pinned.hex()}"
            )

    def check_records(self, epoch: int, records: list[tuple[int, bytes]], certified: int) -> None:
        """Refuses records, or the sequence of their certificate, outside their epoch."""
        first, opening = records[0][0], self.openings[epoch]
        if first <= opening:
            refuse(
                f"sequence {first} is before epoch {epoch}, which starts after sequence {opening}"
            )
        if epoch not in self.ends:
            return
        end = self.ends[epoch]
        if dict(records).get(end.sequence, end.chain_hash) != end.chain_hash:
            refuse(conflict(epoch))
        if certified > end.sequence:
            refuse(
                f"sequence {max(first, end.sequence + 1)} is past the end of epoch {epoch}, "
                f"which closed at sequence {end.sequence}"
            )
