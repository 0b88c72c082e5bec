"""The text of an audit: the conclusion in plain words, then the findings, and hashes last."""

from collections.abc import Iterator
from typing import TYPE_CHECKING

from .coverage import KINDS
from .encoding import quoted
from .erased import describe_rows
from .receipt import date

if TYPE_CHECKING:
    from .audit import Audit

# The first line for each verdict, if the check does not pass.
HEADLINES = {
    "witnessed": "Do not rely on this file until the warnings below are resolved.",
    "erased": "The owner hides the content of some events: ask the owner why.",
    "withheld": "Some events were stored without their content: ask the owner why.",
    "unanchored": (
        "Do not rely on this file alone: nobody outside vouches for it, so its owner could have "
        "rewritten it."
    ),
    "unwitnessed": (
        "Do not rely on this file for the whole period: nobody outside confirms the intervals "
        "below."
    ),
    "late": (
        "Do not rely on this file until the owner has explained why some events appeared long "
        "after their dates."
    ),
    "lost": (
        "Events may be missing, because the ledger was restored from a backup: ask the owner what "
        "was lost."
    ),
    "missing": "Do not rely on this file: one of your test events was not found in it.",
}
CONFIRMED = (
    "You can rely on this file for the topic and period below: outside observers confirm it."
)
CONFIRMED_IF_KEPT = (
    "You can rely on this file for the topic and period below, if you kept the anchors yourself."
)
ONLY_INTACT = (
    "This file is intact, but nobody outside vouches for it, so rely on it only as far as you "
    "trust its owner."
)
CONTENT_IS_MISSING = (
    "Do not rely on this file: content is missing, and anybody who handled the file could have "
    "removed it."
)
# What the reader should do about each verdict, if the check does not pass.
ADVICE = {
    "witnessed": "ask the owner about each warning below",
    "erased": "ask the owner to account for each hidden entry",
    "withheld": "ask the owner to account for each withheld entry",
    "unanchored": (
        "if a monitor or witnesses watched the ledger, check again with their anchors; otherwise "
        "run `cretoai audit watch` during the next period"
    ),
    "unwitnessed": (
        "if an interval below ends the period, check again after the next anchor; if it stays, or "
        "starts the period, ask the owner for a new file; for any other, ask what happened"
    ),
    "late": "ask the owner whether the validators were down, or the entries backdated",
    "lost": "ask the owner about the incident, and for the senders' own logs of the lost interval",
    "missing": "ask the owner where that event went",
}
COMPARE = (
    "check that the topic and the period are the agreed ones, and compare each sender's count and "
    "longest silence, below, with what you expect"
)
START_EARLIER = (
    "anchors cannot be made afterwards; add those of an observer who started earlier, or start "
    "the monitor before the next period"
)
ASK_FOR_ORDERS = "keep this file, and ask the owner for a bundle that proves the admins' orders"
OBSERVED_POSITIONS = (
    "proved: the file has the position and id of each entry that outside observers saw"
)
NO_ORDER = "not proved: that the ledger's admins ordered the missing content hidden"
OBSERVED = "proved: nothing that outside observers saw was changed or removed"
RESUBMITTED = "if the owner has resubmitted their events, those have later dates"
IF_KEPT = ", if you kept the unsigned anchors yourself"
BEFORE_OBSERVED = "not proved: that nothing was removed before an observer could see it"
UNOBSERVED = "not proved: that this history was never rewritten by those who run the validators"
IN_GAPS = "not proved: that nothing was changed or removed in the intervals below"
RESTORED = "not proved: that nothing was lost; a restore may have discarded more entries"
NO_CONTENT = "not proved: the content of entries that are hidden, withheld or incomplete"
NEVER_PROVED = "not proved: that every event was sent to this ledger, or that an event is true"
REASONS = {
    "lost": "a restore discarded whatever was recorded",
    "late": "entries were first seen long after their time",
    "unwitnessed": "no anchor in this extract was seen in time",
}
# The report lists this many gaps of each kind.
LISTED_GAPS = 5
UNITS = ("days", 86_400_000), ("hours", 3_600_000), ("minutes", 60_000), ("seconds", 1000)


def duration(ms: int) -> str:
    """A duration in words, in its largest unit that leaves at least 2."""
    for unit, size in UNITS:
        if ms >= 2 * size:
            return f"{'over ' if ms % size else ''}{ms // size} {unit}"
    return "under 2 seconds"


def spelled(topic: str) -> str:
    """A topic in quotes. One that is not ASCII may be a look-alike, so its escapes follow."""
    text = quoted(topic)
    escaped = "".join(char if char.isascii() else f"\\u{{{ord(char):x}}}" for char in text)
    return text if escaped == text else f"{text} (spelled {escaped})"


def count(entries: int) -> str:
    return "1 entry" if entries == 1 else f"{entries} entries"


def lacks_orders(audit: Audit) -> bool:
    """Whether content is missing without a proved order. Removing content needs no key."""
    if audit.orders is None:
        return audit.extract.erased_payloads > 0
    return audit.unproved_payloads > 0


def headline(audit: Audit) -> str:
    """The first line of the report: a sentence that needs no knowledge of the ledger."""
    # Missing content outranks the verdict, which for a single extract cannot say so.
    if lacks_orders(audit):
        return CONTENT_IS_MISSING
    if audit.verdict == "unanchored" and audit.allows_unanchored:
        return ONLY_INTACT if audit.is_complete else HEADLINES["witnessed"]
    if audit.is_complete:
        return CONFIRMED_IF_KEPT if audit.has_unsigned else CONFIRMED
    return HEADLINES[audit.verdict]


def advice(audit: Audit) -> str:
    """What the reader should do about the verdict."""
    if audit.verdict == "witnessed" and audit.is_complete:
        return COMPARE
    if audit.verdict == "unwitnessed" and audit.observation and audit.observation.is_after_period:
        return START_EARLIER
    return ADVICE[audit.verdict]


def next_step(audit: Audit) -> str:
    if not lacks_orders(audit):
        return advice(audit)
    if audit.verdict in ("unproved", "erased"):
        return ASK_FOR_ORDERS
    return f"{ASK_FOR_ORDERS}; also, {advice(audit)}"


def observed(audit: Audit) -> str | None:
    """What the observers saw, in words, if anchors were given."""
    if audit.observation is None:
        return None
    first_ms, (start, end), is_after_period = audit.observation
    if first_ms is None:
        return "no sighting of this history"
    remark = ", after the period" if is_after_period else ""
    return (
        f"first sighting at {date(first_ms)}{remark}; longest pause in the period: "
        f"{duration(end - start)}, from {date(start)}"
    )


def describe_lost_tails(audit: Audit) -> list[str]:
    """A sentence for each restore in the period, about the records that it discarded."""
    sentences = []
    for restore, newest in audit.lost_tails:
        tail = f"a restore discarded any records after record {restore.last_kept}"
        if newest:
            time = date(newest.time_ms)
            tail += f", which observers saw reach record {newest.sequence}, of {time}"
        sentences.append(f"{tail}; {RESUBMITTED}")
    return sentences


def conclusion(audit: Audit) -> Iterator[str]:
    extract = audit.extract
    is_unproved = lacks_orders(audit)
    condition = IF_KEPT if audit.has_unsigned else ""
    yield f"verdict: {audit.verdict}"
    start = date(extract.since_ms) if extract.since_ms else "the start of the ledger"
    end = f"through record {extract.last_sequence}, of {date(extract.last_time_ms)}"
    if extract.until_ms is not None:
        end = f"until before {date(extract.until_ms)}"
    yield f"period: from {start} {end}"
    if sightings := observed(audit):
        yield f"observed: {sightings}"
    absent = "without content" if is_unproved else "hidden"
    kinds = {absent: extract.erased_payloads, "incomplete": audit.incomplete_entries}
    lacking = ", ".join(f"{rows} {kind}" for kind, rows in kinds.items() if rows)
    entries = count(audit.entries) + (f" ({lacking})" if lacking else "")
    yield (
        f"proved: ledger {quoted(audit.chain_name)}, as its validators signed it, holds {entries} "
        f"of topic {spelled(extract.topic)} in this period, and the file "
        + ("lists each" if is_unproved else "omits none")
    )
    if not audit.is_anchored:
        yield UNOBSERVED
    elif audit.gaps:
        yield IN_GAPS
    else:
        yield (OBSERVED_POSITIONS if is_unproved else OBSERVED) + condition
        yield BEFORE_OBSERVED
    if extract.restores:
        yield RESTORED
    if lacking or audit.withheld_entries:
        yield NO_CONTENT
    if is_unproved:
        yield NO_ORDER
    yield NEVER_PROVED
    yield f"next: {next_step(audit)}"


def coverage(audit: Audit) -> list[str]:
    lines = [f"missing: {it.message}" for it in audit.test_events if it.status == "missing"]
    if rows := audit.unproved_payloads:
        lines.append(f"unproved: no proved order covers {rows} of the entries without content")
        lines += describe_rows("unproved", rows, audit.unproved)
    lines += (f"lost tail: {tail}" for tail in describe_lost_tails(audit))
    if not audit.is_anchored:
        return lines
    percent = divmod(audit.witnessed_ms * 10_000 // max(audit.period_ms, 1), 100)
    entries = f"{audit.witnessed_entries} of {count(audit.entries)}"
    lines.append(f"coverage: {percent[0]}.{percent[1]:02}% of the time, and {entries}")
    for kind in KINDS:
        own = [gap for gap in audit.gaps if gap.kind == kind]
        own.sort(key=lambda gap: gap.from_ms - gap.to_ms)
        for _, start, end in own[:LISTED_GAPS]:
            interval = f"from {date(start)} to {date(end)} ({duration(end - start)})"
            lines.append(f"{kind}: {interval}, {REASONS[kind]}")
        if rest := [gap.to_ms - gap.from_ms for gap in own[LISTED_GAPS:]]:
            lines.append(f"{kind}: {len(rest)} more, of {duration(sum(rest))} in all")
    if audit.extract.restores or audit.cut_records:
        lines.append(f"anchored records that a restore discarded: {audit.cut_records}")
    return lines


def contents(audit: Audit) -> Iterator[str]:
    if audit.incomplete_entries:
        yield (
            f"incomplete: the content of {count(audit.incomplete_entries)} is in parts that "
            "precede the period or are hidden; ask for an extract that starts an hour earlier"
        )
    if audit.withheld_entries:
        yield f"withheld: the content of {count(audit.withheld_entries)} is withheld"
    if audit.file_entries:
        yield (
            f"events: {audit.events}; file entries: {audit.file_entries}, which describe imported "
            "files; imported events are dated by their import, and the times that they name are "
            "not proved"
        )
    for sender in audit.senders:
        start, end = sender.silence
        silence = f"longest silence: {duration(end - start)}, from {date(start)}"
        yield f"sender {quoted(sender.name)}: {count(sender.entries)}; {silence}"
    start, end = audit.idle
    yield f"longest time without a write to any topic: {duration(end - start)}, from {date(start)}"


def describe(audit: Audit) -> str:
    """The report without its headline."""
    extract = audit.extract
    summary = extract.report.split("\n")
    findings = [line for line in summary if line.startswith(("hidden: ", "warning: "))]
    lines = [
        *conclusion(audit),
        "",
        *coverage(audit),
        *findings,
        *(f"warning: {warning}" for warning in audit.warnings),
        *contents(audit),
        *(f"note: {note}" for note in audit.notes),
        "",
        "technical details:",
        *(line for line in summary if line not in findings),
        f"the chain was created at {date(audit.created_ms)}",
        f"record {extract.first_sequence} has chain hash {audit.first_chain_hash}",
        f"record {extract.last_sequence} has chain hash {audit.last_chain_hash}",
        *(f"SHA-256 of {name}: {digest}" for name, digest in audit.files),
    ]
    return "\n".join(lines)
