"""The format of an erasure order. Nothing here verifies a signature."""

from dataclasses import dataclass

from .certificates import SIGNATURE_BYTES
from .encoding import InvalidReceipt, Reader, quoted

MAGIC = b"creto erasure\1"
VERBS = ("show", "hide")
REASONS = ("other", "secret", "personal-data", "wrong-import", "legal")

Position = tuple[int, int]
Span = tuple[Position, Position]


@dataclass(frozen=True, slots=True)
class SignedOrder:
    """An order as a payload holds it."""

    chain_id: bytes
    time_ms: int
    verb: str
    reason: str
    targets: list[tuple[str, list[Span]]]
    signed: bytes
    """The bytes that the admins sign, together with the chain id."""
    signatures: list[tuple[int, bytes]]

    def attributes(self) -> dict[str, str]:
        """The order in words, for its row in a list of entries."""
        targets = (
            " ".join([quoted(topic), *(f"{a[0]}-{a[1]}..{b[0]}-{b[1]}" for a, b in spans)])
            for topic, spans in self.targets
        )
        return {"reason": self.reason, "targets": "; ".join(targets), "verb": self.verb}


def decode_order(data: bytes) -> SignedOrder | None:
    """The order in a payload, if that has the form of one."""
    if not data.startswith(MAGIC):
        return None
    reader = Reader(data[len(MAGIC) :])

    def position() -> Position:
        return reader.number(8), reader.number(4)

    def target() -> tuple[str, list[Span]]:
        return reader.text(), reader.list(lambda: (position(), position()))

    def order() -> tuple[int, str, str, list[tuple[str, list[Span]]]]:
        time_ms, verb = reader.number(8), VERBS[reader.tag(len(VERBS))]
        return time_ms, verb, REASONS[reader.tag(len(REASONS))], reader.list(target)

    try:
        chain_id = reader.hash()
        fields, signed = reader.with_bytes(order)
        signatures = reader.list(lambda: (reader.number(1), reader.take(SIGNATURE_BYTES)))
        reader.end()
    except InvalidReceipt:
        return None
    return SignedOrder(chain_id, *fields, signed, signatures)
