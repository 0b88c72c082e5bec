"""Epoch chains and pins.

Two epoch chains of one genesis agree if one is a prefix of the other. Otherwise a quorum of some
epoch signed two histories. Length proves nothing then, so a conflict is an error.
"""

import re

from .certificates import MAX_MEMBERS, Checkpoint, Validators, read_checkpoint, read_validators
from .encoding import Reader, refuse
from .genesis import Genesis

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


class EpochChain:
    """The verified epochs of a chain, from epoch 0 on."""

    def __init__(self, genesis: Genesis, steps: list[Step]) -> None:
        self.validators = [genesis.validators]
        self.openings = [genesis.opening]
        self.ends: list[Checkpoint] = []
        for epoch, (end, successors) in enumerate(steps):
            wrong = f"epoch {epoch} does not verify"
            if successors.epoch != epoch + 1 or end.successor != successors.hash:
                refuse(f"{wrong}: it names other validators for the next epoch")
            end.verify(self.validators[epoch], genesis.chain_id)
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
            self.ends.append(end)
            self.openings.append(end.sequence)
            self.validators.append(successors)

    def merged(self, other: "EpochChain") -> "EpochChain":
        """The longer of two chains that agree."""
        for epoch, (a, b) in enumerate(zip(self.ends, other.ends, strict=False)):
            if (a.sequence, a.chain_hash, a.successor) != (b.sequence, b.chain_hash, b.successor):
                refuse(conflict(epoch))
        return other if len(other.ends) > len(self.ends) else self

    def check_pin(self, epoch: int, pinned: bytes) -> None:
        """Refuses other validators in the pinned epoch. A chain that ends before it passes."""
        if epoch < len(self.validators) and self.validators[epoch].hash != pinned:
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
        if epoch >= len(self.ends):
            return
        end = self.ends[epoch]
        if dict(records).get(end.sequence, end.chain_hash) != end.chain_hash:
            refuse(conflict(epoch))
        if certified > end.sequence:
            refuse(
                f"sequence {max(first, end.sequence + 1)} is past the end of epoch {epoch}, "
                f"which closed at sequence {end.sequence}"
            )
