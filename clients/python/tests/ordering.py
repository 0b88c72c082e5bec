"""Erasure orders and their proofs, valid or not, as the manual specifies them."""

from collections.abc import Sequence

from builder import ADMIN, Chain, blob, digest, number, public, secret, vector
from forger import Fork, at

Position = tuple[int, int]
SHOW, HIDE = 0, 1
SECRET, PERSONAL_DATA = 1, 2
SUCCESSOR = 98


class Rotating(Chain):
    """A chain that gets protocol 3 and two other admins, who both must sign, in epoch 1."""

    def validators(self, epoch: int, ids: Sequence[int]) -> bytes:
        old = self.policy + self.shared[:-4] + number(2, 4)
        admins = b"\2" + vector([public(SUCCESSOR), public(SUCCESSOR - 1)])
        new = admins + self.shared[:-4] + number(3, 4)
        return super().validators(epoch, ids).replace(old, new)


def order(
    chain: Chain,
    minute: float,
    spans: Sequence[tuple[Position, Position]],
    *,
    topic: str = "audit",
    verb: int = HIDE,
    reason: int = SECRET,
    signers: Sequence[int] = (ADMIN,),
) -> bytes:
    """The payload of an order. The signers have the first positions of the admin policy."""
    ends = [b"".join(number(sequence) + number(n, 4) for sequence, n in span) for span in spans]
    fields = number(at(minute)) + bytes([verb, reason])
    fields += vector([blob(topic.encode()) + vector(ends)])
    message = b"creto signature v1" + digest("erasure v1", chain.id, fields)
    signatures = [bytes([nth]) + secret(key).sign(message) for nth, key in enumerate(signers)]
    return b"creto erasure\1" + chain.id + fields + vector(signatures)


def recording(fork: Fork, minute: float, data: bytes, topic: str = "creto.erasure") -> Fork:
    """Adds a record whose only payload is an order."""
    longer = fork.add(minute)
    longer.records[-1].payloads = [(topic, data, 0)]
    return longer


def orders_file(*forks: Fork) -> bytes:
    """A bundle's file of the orders in the newest records of these histories."""
    frames = (blob(fork.proof()) + blob(fork.records[-1].payloads[0][1]) for fork in forks)
    return b"creto orders\1" + b"".join(frames)
