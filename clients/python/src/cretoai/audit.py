"""Judges a file against all else that its reader holds, as `cretoai verify` does."""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass

from .anchors import Anchors
from .coverage import Coverage, Gap, normalize
from .encoding import InvalidReceipt, quoted, refuse
from .entries import Entry
from .evidence import File, compare, receipt_history, sequences_in, time_warnings
from .extract import Extract, Source, open_end_warnings
from .policy import Policy
from .receipt import date, decode, genesis_of, verify
from .remembered import Remembered
from .scan import Scan, Sender

REASONS = {
    "lost": "a restore discarded whatever was recorded",
    "late": "entries were first seen long after their time",
    "unwitnessed": "no anchor in this extract was seen in time",
}
OUTSIDERS = {
    "unanchored": "nobody outside vouches for this history",
    "witnessed": "outside observers vouch for this history",
}


def count(entries: int) -> str:
    return "1 entry" if entries == 1 else f"{entries} entries"


@dataclass(frozen=True, slots=True)
class Audit:
    """All that is known about an extract."""

    extract: Extract
    verdict: str
    """`witnessed`, the kind of the gravest gap, or `unanchored` if no anchors were given."""
    is_complete: bool
    """Whether `--strict` passes."""
    chain_name: str
    created_ms: int
    entries: int
    first_chain_hash: str
    last_chain_hash: str
    senders: list[Sender]
    gaps: list[Gap]
    notes: list[str]
    warnings: list[str]

    @property
    def report(self) -> str:
        """All lines that `cretoai verify` prints."""
        extract = self.extract
        restored = ", but a restore may have discarded more" if extract.restores else ""
        partly = "outside observers do not vouch for all of this history"
        opening = (
            f"Ledger {quoted(self.chain_name)} holds {count(self.entries)} of topic "
            f"{quoted(extract.topic)} in this period{restored}; "
            f"{OUTSIDERS.get(self.verdict, partly)}."
        )
        lines = [
            opening,
            f"verdict: {self.verdict}",
            *(f"{kind}: from {date(a)} to {date(b)}, {REASONS[kind]}" for kind, a, b in self.gaps),
            extract.report,
            f"the chain was created at {date(self.created_ms)}",
            f"record {extract.first_sequence} has chain hash {self.first_chain_hash}",
            f"record {extract.last_sequence} has chain hash {self.last_chain_hash}",
        ]
        for sender in self.senders:
            start, end = sender.silence
            silence = f"longest silence {(end - start) // 1000} s from {date(start)}"
            lines.append(f"sender {quoted(sender.name)}: {count(sender.entries)}, {silence}")
        return "\n".join([*lines, *self.notes, *(f"warning: {it}" for it in self.warnings)])

    def to_json(self) -> dict[str, object]:
        """The fields that `cretoai verify -o json` adds to those of the extract."""

        def rows(names: str, values: Sequence[Sequence[object]]) -> list[dict[str, object]]:
            return [dict(zip(names.split(), row, strict=True)) for row in values]

        senders = [(it.name, it.entries, *it.silence) for it in self.senders]
        return {
            "verdict": self.verdict,
            "isComplete": self.is_complete,
            "chainName": self.chain_name,
            "createdMs": self.created_ms,
            "entries": self.entries,
            "firstChainHash": self.first_chain_hash,
            "lastChainHash": self.last_chain_hash,
            "senders": rows("name entries silentFromMs silentToMs", senders),
            "restores": rows("chainId lastKept fromMs toMs", self.extract.restores),
            "gaps": rows("kind fromMs toMs", self.gaps),
            "warnings": open_end_warnings(self.extract) + self.warnings,
        }


def read_anchors(files: Mapping[str, bytes | str], text: bytes | str | None) -> dict[str, Anchors]:
    policy, found = None if text is None else Policy(text), {}
    for name, data in files.items():
        try:
            found[name] = Anchors(data, policy)
        except InvalidReceipt as error:
            refuse(f"{name}: {error}")
    if policy and not any(it.policy for it in found.values()):
        refuse("a policy needs witnessed anchors")
    return found


def audit_extract(
    extract: Source,
    genesis: bytes | str,
    *,
    pin: str | None = None,
    epochs: bytes | None = None,
    earlier: Mapping[str, File] | None = None,
    anchors: Mapping[str, bytes | str] | None = None,
    policy: bytes | str | None = None,
    restored: Sequence[bytes] = (),
    max_delay_ms: int = 900_000,
    now_ms: int | None = None,
    on_entry: Callable[[Entry], object] | None = None,
    remembered: Remembered | None = None,
) -> Audit:
    """Verifies an extract as `verify_extract` does, and compares it with other evidence.

    `earlier` maps names to receipts, proof files and extracts, and `anchors` to the contents of
    anchor files. Witnessed ones need `policy`. `restored` has the geneses of any newer chains that
    files in `earlier` are from. A contradiction raises `Conflict`; a gap only sets the verdict.
    The extract is also compared with `remembered`, and added to it.
    """
    files, chain, trust = read_anchors(anchors or {}, policy), genesis_of(genesis), (pin, epochs)
    wanted = {leaf.sequence for file in files.values() for leaf in file.leaves} | {chain.opening}
    wanted |= remembered.sequences if remembered else set()
    scan = Scan(extract, chain, trust, wanted | sequences_in(earlier or {}), on_entry)
    notes, warnings = compare(scan.history, earlier or {}, trust, list(map(genesis_of, restored)))
    warnings += remembered.compare(scan.history, trust) if remembered else []
    gaps: list[Gap] = []
    for name, file in files.items():
        coverage = Coverage(scan, name, file, max_delay_ms)
        own, who = coverage.gaps(), "witnesses" if file.policy else "a monitor"
        if coverage.gaps(only_post_quantum=True) != own:
            who += " whose quorum is not post-quantum"
        delay = f"the maximum delay is {max_delay_ms // 1000} s"
        notes.append(f"{name} has the anchors of {who}; {delay}")
        if file.policy and file.policy.has_disjoint_quorums:
            warnings.append("the policy has disjoint quorums, which can vouch for two histories")
        if coverage.is_past_end and scan.extract.until_ms is None:
            warnings.append(f"{name} has anchors past the end of this open-ended extract")
        gaps = normalize(gaps + own, scan)
    if scan.start < scan.began_ms:
        warnings.append(f"the period starts before the chain began, at {date(scan.began_ms)}")
    warnings += time_warnings(scan.extract.receipt, scan.last.time_ms, now_ms, bool(files))
    is_complete = not (warnings or gaps or scan.extract.restores)
    if not scan.entries:
        warnings.append("the topic is empty in this period; check its spelling and case")
    if remembered:
        remembered.add(scan.extract.receipt.pin, [scan.first, scan.inside, scan.last])
    return Audit(
        extract=scan.extract,
        verdict=gaps[0].kind if gaps else "witnessed" if files else "unanchored",
        is_complete=is_complete,
        chain_name=chain.name,
        created_ms=chain.created_ms,
        entries=scan.entries,
        first_chain_hash=scan.first.chain_hash.hex(),
        last_chain_hash=scan.last.chain_hash.hex(),
        senders=list(scan.senders.values()),
        gaps=gaps,
        notes=notes,
        warnings=warnings,
    )


def audit_receipt(
    receipt: bytes,
    genesis: bytes | str,
    *,
    pin: str | None = None,
    epochs: bytes | None = None,
    earlier: Mapping[str, File] | None = None,
    restored: Sequence[bytes] = (),
    now_ms: int | None = None,
    remembered: Remembered | None = None,
    proof: bytes | None = None,
) -> tuple[list[str], list[str]]:
    """As `audit_extract`, for a receipt or proof file. Returns the notes and the warnings.

    `proof` is the receipt's proof file, which adds the record's time to the comparison.
    """
    if proof and decode(bytes(proof))[0] != decode(bytes(receipt))[0]:
        refuse("the proof file is of another receipt")
    verified, trust = verify(receipt, genesis, pin=pin, epochs=epochs), (pin, epochs)
    own = receipt_history(bytes(proof or receipt), genesis_of(genesis), trust)
    notes, warnings = compare(own, earlier or {}, trust, list(map(genesis_of, restored)))
    if remembered:
        warnings += remembered.compare(own, trust)
        remembered.add(verified.pin, [own.points[verified.sequence]])
    if verified.time_ms is not None:
        warnings += time_warnings(verified, verified.time_ms, now_ms)
    return notes, warnings
