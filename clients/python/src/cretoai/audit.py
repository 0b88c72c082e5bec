"""Judges a file against all else that its reader holds, as `cretoai verify` does."""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from functools import partial
from typing import NamedTuple

from ._observation import LostTail, Observation, lost_tails, observe
from ._order_proofs import OrderCheck
from ._report import describe, duration, headline, spelled
from .anchors import Anchors, AnchorSource, read_ranges
from .coverage import find_gaps, gaps_by_origin, normalize, share
from .encoding import own_file, quoted, refuse
from .entries import Entry
from .erased import ErasedRow, check_erased
from .evidence import File, compare, receipt_history, sequences_in, time_warnings
from .extract import Extract, Source, open_end_warnings
from .policy import Policy
from .receipt import date, decode, genesis_of, verify
from .remembered import Remembered
from .scan import Scan, Sender
from .sightings import Comparison, Gap

# The ledger records its own exceptions in these topics, so it is good news if one is empty.
EXCEPTION_TOPICS = ("creto.erasure", "creto.expiry", "creto.loss")


def span(ms: int) -> str:
    """A duration, rounded down to its largest unit that leaves at least 2."""
    units = ("d", 86_400_000), ("h", 3_600_000), ("min", 60_000), ("s", 1000)
    return next((f"{ms // size} {unit}" for unit, size in units if ms >= 2 * size), f"{ms} ms")


class Expected(NamedTuple):
    """The scope that an extract must have. `None` accepts any value."""

    topic: str | None = None
    since_ms: int | None = None
    until_ms: int | None = None

    def check(self, extract: Extract) -> None:
        if self.topic not in (None, extract.topic):
            why = f"its topic is {spelled(extract.topic)}, not {spelled(self.topic or '')}"
        elif self.since_ms is not None and self.since_ms != extract.since_ms:
            why = f"its period starts at {date(extract.since_ms)}, not at {date(self.since_ms)}"
        elif self.until_ms is not None and self.until_ms != extract.until_ms:
            end = extract.until_ms
            found = "is open-ended" if end is None else f"ends at {date(end)}"
            why = f"its period {found}, and should end at {date(self.until_ms)}"
        else:
            return
        refuse(why, "other-scope")


class TestResult(NamedTuple):
    """What became of a test event: `found`, `early`, `late`, `missing`, `pending` or `outside`."""

    text: str
    time_ms: int
    status: str
    delay_ms: int | None
    message: str


def judge_test_events(scan: Scan, max_delay_ms: int) -> list[TestResult]:
    results, delays = [], scan.test_search.delays(max_delay_ms)
    for (text, time_ms), delay in zip(scan.test_events, delays, strict=True):
        if not scan.start <= time_ms < scan.end:
            status, fate = "outside", "does not count: it is outside the period"
        elif delay is not None:
            status = "found" if abs(delay) <= max_delay_ms else "early" if delay < 0 else "late"
            fate = f"was stored {span(abs(delay))} {'earlier' if delay < 0 else 'later'}"
        elif scan.end - time_ms <= max_delay_ms:
            status, fate = "pending", "does not count: it may be stored after the period"
        elif scan.test_search.has_skipped:
            status, fate = "missing", "was not found; content over 64 KiB was not searched"
        elif scan.extract.erased:
            status, fate = "missing", "was not found; it may have been erased"
        else:
            status, fate = "missing", "is in no entry"
        message = f"test event {quoted(text)} of {date(time_ms)} {fate}"
        results.append(TestResult(text, time_ms, status, delay, message))
    return results


@dataclass(frozen=True, slots=True)
class Audit:
    """All that is known about an extract."""

    extract: Extract
    verdict: str
    """`witnessed`, the kind of the gravest gap, `unanchored` if no anchors were given, or
    `missing` if a test event is. Erased rows turn `witnessed` into `erased`, and digests that are
    not allowed into `withheld`. An erased row that no required order covers is `unproved`."""
    is_complete: bool
    """Whether the check passes: the verdict is `witnessed`, or `unanchored` and that is allowed,
    and no warning weakens it."""
    chain_name: str
    created_ms: int
    entries: int
    first_chain_hash: str
    last_chain_hash: str
    senders: list[Sender]
    gaps: list[Gap]
    notes: list[str]
    warnings: list[str]
    period_ms: int = 0
    witnessed_ms: int = 0
    witnessed_entries: int = 0
    """A lower bound: the entries between two anchors count only if none is in a gap."""
    withheld_entries: int = 0
    cut_records: int = 0
    """How many anchored records restores discarded."""
    idle: tuple[int, int] = (0, 0)
    """The longest interval in which the chain executed no payload of any topic."""
    missing_test_events: list[tuple[str, int]] = field(default_factory=list)
    witnesses: list[str] = field(default_factory=list)
    files: list[tuple[str, str]] = field(default_factory=list)
    """The names of the inputs, and their SHA-256."""
    observation: Observation | None = None
    """What the observers saw, if anchors were given."""
    lost_tails: list[LostTail] = field(default_factory=list)
    allows_unanchored: bool = False
    has_unsigned: bool = False
    """Whether the verdict rests on unsigned anchors that are not from an auditor's directory."""
    test_events: list[TestResult] = field(default_factory=list)
    orders: list[dict[str, object]] | None = None
    """If erased rows were compared with a bundle's orders: those that hide rows."""
    unproved_payloads: int = 0
    unproved: list[ErasedRow] = field(default_factory=list)
    """The first 1,000 erased rows that no proved order covers."""
    incomplete_entries: int = 0
    """The large events that cannot be reassembled from the parts in the extract."""
    file_entries: int = 0
    """Those of `entries` that describe imported files."""

    @property
    def events(self) -> int:
        """The entries that are not known to be file entries."""
        return self.entries - self.file_entries

    @property
    def is_anchored(self) -> bool:
        return self.observation is not None

    @property
    def report(self) -> str:
        """All lines that `cretoai verify` prints."""
        return f"{headline(self)}\n{describe(self)}"

    def to_json(self) -> dict[str, object]:
        """The fields that `cretoai verify -o json` adds to those of the extract."""

        def rows(names: str, values: Sequence[Sequence[object]]) -> list[dict[str, object]]:
            return [dict(zip(names.split(), row, strict=True)) for row in values]

        senders = [(it.name, it.entries, *it.silence) for it in self.senders]
        tests = rows("text timeMs status delayMs message", self.test_events)
        erased = [row.to_json() for row in self.extract.erased]
        optional: dict[str, object] = {"testEvents": tests} if tests else {}
        if erased:
            optional |= {"erasedPayloads": self.extract.erased_payloads, "erased": erased}
        if self.observation:
            optional["firstSightingMs"] = self.observation.first_ms
            optional["pauseFromMs"], optional["pauseToMs"] = self.observation.pause
        if self.incomplete_entries:
            optional["incompleteEntries"] = self.incomplete_entries
        if self.orders is not None:
            optional |= {"orders": self.orders, "unprovedPayloads": self.unproved_payloads}
            optional["unproved"] = [row.to_json() for row in self.unproved]
        return {
            "verdict": self.verdict,
            "isComplete": self.is_complete,
            "chainName": self.chain_name,
            "createdMs": self.created_ms,
            "entries": self.entries,
            "events": self.events,
            "fileEntries": self.file_entries,
            "firstChainHash": self.first_chain_hash,
            "lastChainHash": self.last_chain_hash,
            "senders": rows("name entries silentFromMs silentToMs", senders),
            "restores": rows("chainId lastKept fromMs toMs", self.extract.restores),
            "gaps": rows("kind fromMs toMs", self.gaps),
            "periodMs": self.period_ms,
            "witnessedMs": self.witnessed_ms,
            "witnessedEntries": self.witnessed_entries,
            "withheldEntries": self.withheld_entries,
            "cutRecords": self.cut_records,
            "idleFromMs": self.idle[0],
            "idleToMs": self.idle[1],
            "missingTestEvents": rows("text timeMs", self.missing_test_events),
            "witnesses": self.witnesses,
            "files": rows("name sha256", self.files),
            "warnings": open_end_warnings(self.extract) + self.warnings,
        } | optional


def read_anchors(files: Mapping[str, AnchorSource], text: bytes | str | None) -> dict[str, Anchors]:
    with own_file("the policy"):
        policy = None if text is None else Policy(text)

    found = {}
    for name, data in files.items():
        with own_file(name):
            [found[name]] = read_ranges(data, [policy] if policy else [])
    if policy and not any(it.policy for it in found.values()):
        refuse("a policy needs witnessed anchors", "input")
    return found


def audit_extract(
    extract: Source,
    genesis: bytes | str,
    *,
    pin: str | None = None,
    epochs: bytes | None = None,
    earlier: Mapping[str, File] | None = None,
    anchors: Mapping[str, AnchorSource] | None = None,
    policy: bytes | str | None = None,
    restored: Sequence[bytes] = (),
    max_delay_ms: int = 900_000,
    now_ms: int | None = None,
    on_entry: Callable[[Entry], object] | None = None,
    remembered: Remembered | None = None,
    topic: str | None = None,
    since_ms: int | None = None,
    until_ms: int | None = None,
    allow_erased: bool = False,
    allow_unanchored: bool = False,
) -> Audit:
    """Verifies an extract as `verify_extract` does, and compares it with other evidence.

    `earlier` maps names to receipts, proof files and extracts, and `anchors` to the contents or
    paths of anchor files. Witnessed ones need `policy`. Unsigned ones count only if you kept them.
    `restored` has the geneses of any newer chains that the extract or files in `earlier` are from.
    A contradiction raises `Conflict`. A gap only sets the verdict, so check `is_complete`; without
    anchors, that is false unless `allow_unanchored` is set.
    The extract is also compared with `remembered`, and added to it. It is refused unless it has
    the `topic`, `since_ms` and `until_ms` that are given.
    """
    files, chain, trust = read_anchors(anchors or {}, policy), genesis_of(genesis), (pin, epochs)
    later = list(map(genesis_of, restored))
    wanted = {leaf.sequence for file in files.values() for leaf in file.leaves}
    wanted |= {one.opening for one in (chain, *later)}
    wanted |= remembered.sequences if remembered else set()
    scan = Scan(extract, chain, trust, wanted | sequences_in(earlier or {}), on_entry, later=later)
    Expected(topic, since_ms, until_ms).check(scan.extract)
    notes, warnings = compare(scan.history, earlier or {}, trust, later)
    warnings += remembered.compare(scan.history, trust) if remembered else []
    remarks = notes, warnings
    audit = judge(
        scan, files, max_delay_ms, now_ms, remarks, False, allows_unanchored=allow_unanchored
    )
    check_erased(scan.extract.erased_payloads, allow_erased)
    if remembered:
        remembered.add(scan.extract.receipt.pin, [scan.first, scan.inside, scan.last])
    return audit


def judge(
    scan: Scan,
    files: Mapping[str, Anchors],
    max_delay_ms: int,
    now_ms: int | None,
    remarks: tuple[list[str], list[str]],
    is_kept: bool,
    orders: OrderCheck | None = None,
    allows_digests: bool = True,
    allows_unanchored: bool = False,
) -> Audit:
    """If the auditor kept the unsigned files, all add up. Otherwise each must cover the period."""
    (notes, warnings), chain = remarks, scan.history.chains[0]
    compared = {name: Comparison(scan, name, file, max_delay_ms) for name, file in files.items()}
    for name, file in compared.items():
        who = "witnesses" if file.anchors.policy else "a monitor"
        own = partial(find_gaps, scan, [file], max_delay_ms)
        if file.anchors.policy and own(only_post_quantum=True) != own():
            who += " whose quorum is not post-quantum"
        delay = f"the maximum delay is {duration(max_delay_ms)}"
        notes.append(f"{name} has the anchors of {who}; {delay}")
        if not file.anchors.policy and not is_kept:
            notes.append(f"{name} is unsigned, so it counts only if you kept it yourself")
        if (origin := file.anchors.untrusted) is not None:
            notes.append(f"{name} also has origin {quoted(origin)}, which is not trusted")
        if file.is_past_end and scan.extract.until_ms is None:
            warnings.append(f"{name} has anchors past the end of this open-ended extract")
    groups = [[*compared.values()]] if is_kept and files else [[file] for file in compared.values()]
    found = [gap for group in groups for gap in gaps_by_origin(scan, group, max_delay_ms)]
    gaps = normalize(found, scan)
    digests = [("the extract", scan.sha256), *((name, file.sha256) for name, file in files.items())]
    witnesses = []
    if policy := next((file.policy for file in files.values() if file.policy), None):
        witnesses = [key.label for key in policy.witnesses]
        notes.append(f"the policy has log {policy.first_log} and witnesses {', '.join(witnesses)}")
        digests.append(("the policy", policy.sha256))
        if policy.has_disjoint_quorums:
            warnings.append("the policy has disjoint quorums, which can vouch for two histories")
    tests = judge_test_events(scan, max_delay_ms)
    missing = [(test.text, test.time_ms) for test in tests if test.status == "missing"]
    if due := sum(test.status in ("found", "early", "late", "missing") for test in tests):
        notes.append(f"test events found: {due - len(missing)} of {due}")
    for test in tests:
        if test.status in ("early", "late"):
            warnings.append(f"{test.message}, which exceeds the maximum delay")
        elif test.status != "missing":
            notes.append(test.message)
    notes += (
        "order {sequence} of {time} is proved, and hides {rows} of these entries; "
        "reason {reason}".format(**order)
        for order in (orders.cited() if orders else [])
    )
    warnings += orders.warnings() if orders else []
    if scan.start < scan.began_ms:
        warnings.append(f"the period starts before the chain began, at {date(scan.began_ms)}")
    warnings += time_warnings(scan.extract.receipt, scan.last.time_ms, now_ms, bool(files), is_kept)
    if scan.follows_restore:
        claim = (
            f"chain {chain.chain_id.hex()} was restored from that of your genesis, by the file's "
            "word"
        )
        if files:
            notes.append(claim)
        else:
            warnings.append(f"{claim}; if you trust its genesis, check against that one")
    best = "erased" if scan.extract.erased else "witnessed"
    best = "withheld" if scan.withheld and not allows_digests else best
    # Observers vouch for a period, and an open-ended extract leaves its end to the owner.
    is_vouched_for = scan.extract.until_ms is not None if files else allows_unanchored
    has_doubts = bool(warnings or gaps or missing or scan.extract.restores)
    is_complete = is_vouched_for and best == "witnessed" and not has_doubts
    if not scan.entries and scan.extract.topic in EXCEPTION_TOPICS:
        notes.append("the topic is empty: the ledger recorded no such action in this period")
    elif not scan.entries:
        warnings.append("the topic is empty in this period; check its spelling and case")
    verdict = gaps[0].kind if gaps else best if files else "unanchored"
    verdict = "unproved" if orders and orders.unproved else verdict
    witnessed_ms, witnessed_entries = share(scan, gaps) if files else (0, 0)
    lost = (anchor for file in compared.values() for anchor in file.lost)
    return Audit(
        extract=scan.extract,
        verdict="missing" if missing else verdict,
        is_complete=is_complete,
        chain_name=chain.name,
        created_ms=chain.created_ms,
        entries=scan.entries,
        file_entries=scan.file_entries,
        first_chain_hash=scan.first.chain_hash.hex(),
        last_chain_hash=scan.last.chain_hash.hex(),
        senders=list(scan.senders.values()),
        gaps=gaps,
        notes=notes,
        warnings=warnings,
        period_ms=scan.end - scan.start,
        witnessed_ms=witnessed_ms,
        witnessed_entries=witnessed_entries,
        withheld_entries=scan.withheld,
        incomplete_entries=scan.incomplete,
        cut_records=scan.history.count_cut(lost),
        idle=scan.idle,
        missing_test_events=missing,
        test_events=tests,
        witnesses=witnesses,
        files=digests,
        observation=observe(scan, [*compared.values()]) if files else None,
        lost_tails=lost_tails(scan, [*compared.values()]),
        allows_unanchored=allows_unanchored,
        has_unsigned=not is_kept and not witnesses,
        orders=orders.cited() if orders and scan.extract.erased else None,
        unproved_payloads=orders.unproved_payloads if orders else 0,
        unproved=orders.unproved if orders else [],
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
