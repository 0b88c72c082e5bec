//! The text of an audit: the conclusion in plain words, then the findings, and hashes last.
//!
//! The Python and JavaScript verifiers print the same lines, which `clients/vectors` records.

use super::Audit;
use crate::{
    audit::{
        evidence::{Comparison, Scan},
        gap::{Gap, GapKind},
        test_events::Status,
        wording::{duration, entries, spelled},
    },
    extract::ErasedRows,
    verified::date,
};
use cretoai_types::quoted;
use std::{cmp::Reverse, fmt};

/// The report lists this many gaps of each kind.
const LISTED_GAPS: usize = 5;
/// How a report begins its meaning if [`Audit::unproved_entries`] has any.
#[doc(hidden)]
pub const CONTENT_IS_MISSING: &str =
    "content is missing, and anybody who handled the file could have removed it";
const ASK_FOR_ORDERS: &str =
    "keep this file, and ask the owner for a bundle that proves the admins' orders";
const OBSERVED_POSITIONS: &str = "proved: outside observers followed the ledger throughout the \
                                  period, and the file has the position and id of each entry that \
                                  they saw";
const NO_ORDER: &str = "not proved: that the ledger's admins ordered the missing content hidden";
const OBSERVED: &str = "proved: outside observers followed the ledger throughout the period, and \
                        nothing that they saw was changed or removed";
const IF_KEPT: &str = ", if you kept the unsigned anchors yourself";
const BEFORE_OBSERVED: &str =
    "not proved: that nothing was removed before an observer could see it";
const UNOBSERVED: &str =
    "not proved: that this history was never rewritten by those who run the validators";
const IN_GAPS: &str = "not proved: that nothing was changed or removed in the intervals below";
const RESTORED: &str =
    "not proved: that nothing was lost; a restore may have discarded more entries";
const NO_CONTENT: &str =
    "not proved: the content of entries that are hidden, withheld or incomplete";
const NEVER_PROVED: &str =
    "not proved: that every event was sent to this ledger, or that an event is true";
const INCOMPLETE: &str = "is in parts that precede the period or are hidden; ask for an extract \
                          that starts an hour earlier";
const IMPORTED: &str = "which describe imported files; imported events are dated by their import, \
                        and the times that they name are not proved";

/// What a verdict means, and what its reader should do next.
fn advice(verdict: &str) -> (&'static str, &'static str) {
    match verdict {
        "witnessed" => (
            "the file is intact, and outside observers vouch for this history",
            "compare each sender's count and longest silence, below, with what you expect",
        ),
        "erased" => (
            "the owner hides some content, but outside observers vouch for this history",
            "ask the owner to account for each hidden entry",
        ),
        "withheld" => (
            "some events were stored without content, but outside observers vouch for this \
             history",
            "ask the owner to account for each withheld entry",
        ),
        "unanchored" => (
            "the file is intact, but nobody outside vouches for this history",
            "if a monitor or witnesses watched the ledger, check again with their anchors; \
             otherwise set one up before the next period",
        ),
        "late" => (
            "outside observers first saw some entries long after their dates",
            "ask the owner whether the validators were down, or the entries backdated",
        ),
        "lost" => (
            "the ledger was restored from a backup, so entries may be lost",
            "ask the owner about the incident, and for the senders' own logs of the lost \
             interval",
        ),
        "missing" => {
            ("one of your test events was not found", "ask the owner where that event went")
        }
        _ => (
            "outside observers do not vouch for all of this history",
            "ask the owner what happened in each interval below, and for a new file if one \
             starts or ends the period",
        ),
    }
}

/// As [`advice`], if content is missing without a proved order. That outranks the verdict, which for
/// a single extract cannot say so.
fn advice_without_orders(verdict: &str) -> (String, String) {
    let (meaning, next_step) = advice(verdict);
    let (meaning, next_step) = match verdict {
        "unproved" => ("no proved order of the ledger's admins explains it", None),
        "erased" => ("outside observers vouch for the rest of this history", None),
        "unanchored" => ("nobody outside vouches for this history", Some(next_step)),
        _ => (meaning, Some(next_step)),
    };
    let further = next_step.map(|step| format!("; also, {step}")).unwrap_or_default();
    (format!("{CONTENT_IS_MISSING}; {meaning}"), format!("{ASK_FOR_ORDERS}{further}"))
}

impl Audit {
    fn write_conclusion(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Scan { summary, tally, history, last, .. } = &self.scan;
        let lacks_orders = self.unproved_entries() > 0;
        let (meaning, next_step) = if lacks_orders {
            advice_without_orders(self.verdict)
        } else {
            let (meaning, next_step) = advice(self.verdict);
            (meaning.to_owned(), next_step.to_owned())
        };
        let is_vouched_for = matches!(self.verdict, "witnessed" | "erased" | "withheld");
        let condition = if self.has_unsigned { IF_KEPT } else { "" };
        writeln!(f, "verdict: {}", self.verdict)?;
        writeln!(f, "meaning: {meaning}{}", if is_vouched_for { condition } else { "" })?;
        match summary.scope.since_ms {
            0 => write!(f, "period: from the start of the ledger ")?,
            since => write!(f, "period: from {} ", date(since))?,
        }
        match summary.scope.until_ms {
            Some(until) => writeln!(f, "until before {}", date(until))?,
            None => writeln!(f, "through record {}, of {}", last.sequence, date(last.time_ms))?,
        }
        let absent = if lacks_orders { "without content" } else { "hidden" };
        let kinds = [(summary.erased().count, absent), (tally.incomplete, "incomplete")];
        let kinds = kinds.iter().filter(|(rows, _)| *rows > 0);
        let lacking: Vec<_> = kinds.map(|(rows, kind)| format!("{rows} {kind}")).collect();
        let mut count = entries(tally.entries);
        if !lacking.is_empty() {
            count += &format!(" ({})", lacking.join(", "));
        }
        let (name, topic) = (quoted(&self.genesis().chain_name), spelled(&summary.scope.topic));
        let extent = if lacks_orders { "lists each" } else { "omits none" };
        writeln!(
            f,
            "proved: ledger {name}, as its validators signed it, holds {count} of topic {topic} in \
             this period, and the file {extent}"
        )?;
        if self.witnessed.is_none() {
            writeln!(f, "{UNOBSERVED}")?;
        } else if self.gaps.is_empty() {
            let observed = if lacks_orders { OBSERVED_POSITIONS } else { OBSERVED };
            writeln!(f, "{observed}{condition}\n{BEFORE_OBSERVED}")?;
        } else {
            writeln!(f, "{IN_GAPS}")?;
        }
        if !history.restores.is_empty() {
            writeln!(f, "{RESTORED}")?;
        }
        if !lacking.is_empty() || tally.withheld > 0 {
            writeln!(f, "{NO_CONTENT}")?;
        }
        if lacks_orders {
            writeln!(f, "{NO_ORDER}")?;
        }
        writeln!(f, "{NEVER_PROVED}\nnext: {next_step}")
    }

    fn unproved(&self) -> Option<&ErasedRows> {
        Some(&self.scan.orders.as_ref()?.unproved).filter(|rows| rows.count > 0)
    }

    fn write_coverage(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for result in self.test_results.iter().filter(|result| result.status == Status::Missing) {
            writeln!(f, "missing: {result}")?;
        }
        if let Some(rows) = self.unproved() {
            writeln!(
                f,
                "unproved: no proved order covers {} of the entries without content",
                rows.count
            )?;
            rows.write_rows(f, "unproved")?;
        }
        let Some((witnessed_ms, count)) = self.witnessed else { return Ok(()) };
        let (start, end) = self.scan.period();
        let share = u128::from(witnessed_ms) * 10_000 / u128::from((end - start).max(1));
        let (whole, fraction, all) = (share / 100, share % 100, entries(self.scan.tally.entries));
        writeln!(f, "coverage: {whole}.{fraction:02}% of the time, and {count} of {all}")?;
        let mut gaps = self.gaps.clone();
        gaps.sort_by_key(|gap| (gap.kind, Reverse(gap.length_ms())));
        for alike in gaps.chunk_by(|a, b| a.kind == b.kind) {
            let (listed, rest) = alike.split_at(alike.len().min(LISTED_GAPS));
            for gap in listed {
                let why = match gap.kind {
                    GapKind::Lost => "a restore discarded whatever was recorded",
                    GapKind::Late => "entries were first seen long after their time",
                    GapKind::Unwitnessed => "no anchor in this extract was seen in time",
                };
                let (from, to, length) =
                    (date(gap.from_ms), date(gap.to_ms), duration(gap.length_ms()));
                writeln!(f, "{}: from {from} to {to} ({length}), {why}", gap.kind.as_str())?;
            }
            if let Some(gap) = rest.first() {
                let length = duration(rest.iter().map(Gap::length_ms).sum());
                writeln!(f, "{}: {} more, of {length} in all", gap.kind.as_str(), rest.len())?;
            }
        }
        if !self.scan.history.restores.is_empty() || self.cut_records > 0 {
            writeln!(f, "anchored records that a restore discarded: {}", self.cut_records)?;
        }
        Ok(())
    }

    fn write_contents(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (tally, period) = (&self.scan.tally, self.scan.period());
        if tally.incomplete > 0 {
            writeln!(f, "incomplete: the content of {} {INCOMPLETE}", entries(tally.incomplete))?;
        }
        if tally.withheld > 0 {
            writeln!(f, "withheld: the content of {} is withheld", entries(tally.withheld))?;
        }
        if tally.file_entries > 0 {
            let (events, files) = (tally.events(), tally.file_entries);
            writeln!(f, "events: {events}; file entries: {files}, {IMPORTED}")?;
        }
        let interval = |(from, to): (u64, u64)| {
            format!("{}, from {}", duration(to.saturating_sub(from)), date(from))
        };
        for sender in &tally.senders {
            let (name, count) = (quoted(&sender.name), entries(sender.entries));
            let silence = interval(sender.longest_silence(period));
            writeln!(f, "sender {name}: {count}; longest silence: {silence}")?;
        }
        let idle = interval(self.scan.heads.longest_idle(period));
        writeln!(f, "longest time without a write to any topic: {idle}")
    }
}

impl fmt::Display for Audit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let summary = self.scan.summary.to_string();
        let is_finding =
            |line: &&str| line.starts_with("hidden: ") || line.starts_with("warning: ");
        let (findings, details): (Vec<_>, Vec<_>) = summary.lines().partition(is_finding);
        self.write_conclusion(f)?;

        writeln!(f)?;
        self.write_coverage(f)?;
        findings.iter().try_for_each(|line| writeln!(f, "{line}"))?;
        self.warnings().iter().try_for_each(|warning| writeln!(f, "warning: {warning}"))?;
        self.write_contents(f)?;
        self.remarks.notes.iter().try_for_each(|note| writeln!(f, "note: {note}"))?;

        writeln!(f, "\ntechnical details:")?;
        details.iter().try_for_each(|line| writeln!(f, "{line}"))?;
        writeln!(f, "the chain was created at {}", date(self.genesis().created_ms))?;
        for record in [&self.scan.first, &self.scan.last] {
            writeln!(f, "record {} has chain hash {}", record.sequence, record.chain_hash)?;
        }
        self.files.iter().try_for_each(|(name, hash)| writeln!(f, "SHA-256 of {name}: {hash}"))
    }
}

impl fmt::Display for Comparison {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.notes.iter().try_for_each(|note| writeln!(f, "{note}"))?;
        self.warnings.iter().try_for_each(|warning| writeln!(f, "warning: {warning}"))
    }
}
