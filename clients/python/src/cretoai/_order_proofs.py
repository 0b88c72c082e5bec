"""The proofs of the orders that a bundle's erased rows cite.

Blanking a row needs no key, so a row counts as hidden by the admins only if an order that they
signed, and that the chain recorded, names its position. `docs/reference/audits.md` has the rules.
"""

from bisect import bisect_right
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from typing import BinaryIO

from ._order import Position, SignedOrder, Span, decode_order
from .certificates import Validators, is_signed
from .encoding import InvalidReceipt, has_controls, refuse, tagged
from .entries import Entry
from .erased import MAX_LISTED, PROTECTED_TOPICS, ErasedRow
from .extract import MAX_RECEIPT
from .genesis import MAX_ADMINS, Genesis
from .receipt import date, decode, verify_signatures
from .receipt_format import MAX_TOPIC_BYTES, RawProof, hash_payload

MAGIC = b"creto orders\1"
TOPIC = "creto.erasure"
DAMAGED = "it is damaged, or is not a file of orders"
MAX_PROOF = MAX_RECEIPT + 4096
MAX_PAYLOAD = 128 << 10
MAX_ORDER_BYTES = 64 << 20
MAX_SPANS, MAX_TOPICS = 3000, 64
# An order is recorded within seven days of its time, and at most a minute before it.
VALID_MS, CLOCK_SKEW_MS = 7 * 86_400_000, 60_000
PROTOCOL = 3


@dataclass(eq=False, slots=True)
class Proved:
    """A `hide` order whose proof has verified."""

    chain_id: bytes
    time_ms: int
    reason: str
    spans: dict[str, list[Span]]
    """For each topic, ascending spans that do not overlap."""
    is_of_known_admins: bool
    """Whether it is of a chain whose genesis the auditor trusts, or has the admins of one."""
    sequence: int
    signed_ms: int
    """The time that the admins signed. Of two orders, the later one prevails."""
    undone_in: int | None = None
    """The record of a later `show` order for some of its positions."""

    def overlaps(self, topic: str, first: Position, last: Position) -> bool:
        spans = self.spans.get(topic, [])
        count = bisect_right(spans, last, key=lambda span: span[0])
        return count > 0 and first <= spans[count - 1][1]


def merged_spans(order: SignedOrder) -> dict[str, list[Span]]:
    topics: dict[str, list[Span]] = {}
    every = ((topic, span) for topic, spans in order.targets for span in spans)
    for topic, (first, last) in sorted(every):
        spans = topics.setdefault(topic, [])
        if spans and first <= spans[-1][1]:
            spans[-1] = spans[-1][0], max(spans[-1][1], last)
        else:
            spans.append((first, last))
    return topics


def has_valid_targets(order: SignedOrder, sequence: int) -> bool:
    spans = [span for _, own in order.targets for span in own]
    return (
        len(order.targets) <= MAX_TOPICS
        and 1 <= len(spans) <= MAX_SPANS
        and all(first <= last and last[0] < sequence for first, last in spans)
        and all(
            0 < len(topic.encode()) <= MAX_TOPIC_BYTES
            and not has_controls(topic)
            and topic not in PROTECTED_TOPICS
            for topic, _ in order.targets
        )
    )


def verify_order(
    proof: RawProof, data: bytes, genesis: Genesis
) -> tuple[SignedOrder, int, Validators]:
    """Returns the order, the time of its record, and the validators of that record's epoch."""
    receipt = proof.receipt
    validators = verify_signatures(receipt, proof, genesis).validators[receipt.epoch]
    time_ms = (proof.proposal or refuse("its proof has no time")).time_ms
    payload = hash_payload(receipt.chain_id, proof.key, proof.valid_until, TOPIC, data)
    if (payload, "executed") != (receipt.leaf.payload, receipt.leaf.outcome):
        refuse("its proof is of another payload")
    order = decode_order(data) or refuse("it is not an erasure order of version 1")
    if (
        validators.protocol < PROTOCOL
        or order.chain_id != receipt.chain_id
        or not time_ms - VALID_MS <= order.time_ms <= time_ms + CLOCK_SKEW_MS
        or not has_valid_targets(order, receipt.sequence)
    ):
        refuse("its chain, its time or its targets do not fit its record")
    message = b"creto signature v1" + tagged("creto erasure v1", order.chain_id, order.signed)
    required, keys = validators.admins
    signers = {
        position
        for position, signature in order.signatures[:MAX_ADMINS]
        if position < len(keys) and is_signed(keys[position], message, signature)
    }
    if len(signers) < max(required, 1):
        refuse(f"it lacks signatures of the chain's admins: {len(signers)} of {required}")
    return order, time_ms, validators


def read_frame(file: BinaryIO, limit: int, start: bytes = b"") -> bytes:
    head = start + file.read(4 - len(start))
    length = int.from_bytes(head, "little")
    if len(head) < 4 or length > limit or len(data := file.read(length)) < length:
        refuse(DAMAGED)
    return data


def read_proof_frame(file: BinaryIO, start: bytes) -> RawProof:
    try:
        return decode(read_frame(file, MAX_PROOF, start))[1] or refuse(DAMAGED)
    except InvalidReceipt:
        refuse(DAMAGED)


class ProvedOrders:
    """The verified orders of a bundle."""

    def __init__(self, trusted: Sequence[Genesis], others: Iterable[Genesis] = ()) -> None:
        self._trusted = trusted
        self._geneses = {genesis.chain_id: genesis for genesis in (*others, *trusted)}
        self._by_sequence: dict[int, list[Proved]] = {}
        self._shows: list[tuple[int, SignedOrder]] = []

    def read(self, file: BinaryIO) -> None:
        """Verifies a bundle's file of orders."""
        if file.read(len(MAGIC)) != MAGIC:
            refuse(DAMAGED)
        size = 0
        while start := file.read(1):
            proof, data = read_proof_frame(file, start), read_frame(file, MAX_PAYLOAD)
            if (size := size + len(data)) > MAX_ORDER_BYTES:
                refuse("its orders have more than 64 MiB")
            try:
                self._add(proof, data)
            except InvalidReceipt as error:
                refuse(f"the order in record {proof.receipt.sequence} is invalid: {error}")
        for sequence, show in self._shows:
            self._note_show(sequence, show)

    def hides(self) -> list[Proved]:
        """All `hide` orders, by ascending sequence."""
        return [order for key in sorted(self._by_sequence) for order in self._by_sequence[key]]

    def note_undo(self, entry: Entry) -> None:
        """Takes a row of the bundle's extract of `creto.erasure`, and notes what it undoes."""
        order = decode_order(entry.data or b"") if entry.kind == "raw" else None
        if order and order.verb == "show" and has_valid_targets(order, entry.sequence):
            self._note_show(entry.sequence, order)

    def _note_show(self, sequence: int, show: SignedOrder) -> None:
        """An undo leaves out the positions of all orders that stand, so any overlap counts."""
        for hide in self.hides():
            shown = (hide.overlaps(topic, *span) for topic, spans in show.targets for span in spans)
            if hide.undone_in is None and hide.signed_ms < show.time_ms and any(shown):
                hide.undone_in = sequence

    def _add(self, proof: RawProof, data: bytes) -> None:
        genesis = self._geneses.get(proof.receipt.chain_id) or refuse("its chain is unknown")
        order, time_ms, validators = verify_order(proof, data, genesis)
        is_known = any(
            genesis is known or validators.admins == known.validators.admins
            for known in self._trusted
        )
        sequence = proof.receipt.sequence
        if order.verb == "hide":
            effect = order.reason, merged_spans(order)
            proved = Proved(order.chain_id, time_ms, *effect, is_known, sequence, order.time_ms)
            self._by_sequence.setdefault(sequence, []).append(proved)
        else:
            self._shows.append((sequence, order))

    def decided_by(self, chain_id: bytes, sequence: int) -> bytes:
        """The chain that decided a record in the history of `chain_id`."""
        while (chain := self._geneses.get(chain_id)) and chain.origin_id:
            if chain.opening < sequence:
                break
            chain_id = chain.origin_id
        return chain_id

    def covering(self, topic: str, chain_id: bytes, row: ErasedRow) -> Proved | None:
        """The order that a row of an extract cites, if that hides the row.

        Anybody can make a chain that claims to be restored from the auditor's. So the order of a
        later chain counts for an inherited row only if the auditor knows its admins.
        """
        own, at = self.decided_by(chain_id, row.sequence), (row.sequence, row.index)
        for order in self._by_sequence.get(row.order, []):
            if (
                order.reason == row.reason
                and order.overlaps(topic, at, at)
                and self.decided_by(order.chain_id, row.sequence) == own
                and (order.chain_id == own or order.is_of_known_admins)
            ):
                return order
        return None


class OrderCheck:
    """Compares the erased rows of one extract with a bundle's orders."""

    def __init__(self, orders: ProvedOrders, topic: str, chain_id: bytes) -> None:
        self._orders, self._topic, self._chain_id = orders, topic, chain_id
        self._cited = Counter[tuple[int, int, str]]()
        self.unproved_payloads = 0
        self.unproved: list[ErasedRow] = []
        self._cited_orders: set[Proved] = set()
        spans = ((span, order) for order in orders.hides() for span in order.spans.get(topic, []))
        self._ahead = sorted(spans, key=lambda pair: pair[0], reverse=True)
        """The spans that no visible row has reached yet, the last first."""
        self._visible: dict[Proved, Position] = {}
        """For each order that covers visible rows, the first of them."""

    def add(self, entry: Entry) -> None:
        """Takes the rows in the order of the extract."""
        if entry.kind == "erased":
            self._add_erased(entry)
        elif entry.kind != "part":
            self._add_visible((entry.sequence, entry.index))

    def _add_visible(self, at: Position) -> None:
        while self._ahead and self._ahead[-1][0][0] <= at:
            (_, last), order = self._ahead.pop()
            own = self._orders.decided_by(self._chain_id, at[0])
            if at <= last and self._orders.decided_by(order.chain_id, at[0]) == own:
                self._visible.setdefault(order, at)

    def _add_erased(self, entry: Entry) -> None:
        claim = int(entry.attributes["order"]), entry.attributes["reason"]
        row = ErasedRow(entry.sequence, entry.index, entry.time_ms, entry.id, *claim)
        if order := self._orders.covering(self._topic, self._chain_id, row):
            self._cited[row.order, order.time_ms, order.reason] += 1
            self._cited_orders.add(order)
            return
        self.unproved_payloads += 1
        if len(self.unproved) < MAX_LISTED:
            self.unproved.append(row)

    def warnings(self) -> Iterator[str]:
        """A warning for each cited order that seems to be undone."""
        for order in filter(self._cited_orders.__contains__, self._orders.hides()):
            if order.undone_in is not None:
                sign = f"record {order.undone_in} has an order that undoes it"
            elif at := self._visible.get(order):
                sign = f"it also covers the visible row {at[0]}-{at[1]}"
            else:
                continue
            yield (
                f"order {order.sequence} may no longer stand, because {sign}; ask the owner which "
                "order hides the rows that cite it"
            )

    def cited(self) -> list[dict[str, object]]:
        """The orders that hide rows, as reports list them."""
        return [
            {"sequence": sequence, "time": date(time_ms), "reason": reason, "rows": rows}
            for (sequence, time_ms, reason), rows in sorted(self._cited.items())
        ]
