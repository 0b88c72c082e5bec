//! The text of an audit: the conclusion in plain words, then the findings, and hashes last.
//!
//! The Python and JavaScript verifiers print the same lines, which `clients/vectors` records.

use super::Audit;
use crate::{
    audit::{
        evidence::{Comparison, Scan},
        gap::{Gap, GapKind},
        observation::{LostTail, Observation},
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
const CONTENT_IS_MISSING: &str = "Do not rely on this file: content is missing, and anybody who \
                                  handled the file could have removed it.";
const ASK_FOR_ORDERS: &str =
    "keep this file, and ask the owner for a bundle that proves the admins' orders";
const OBSERVED_POSITIONS: &str =
    "proved: the file has the position and id of each entry that outside observers saw";
const NO_ORDER: &str = "not proved: that the ledger's admins ordered the missing content hidden";
const OBSERVED: &str = "proved: nothing that outside observers saw was changed or removed";
const RESUBMITTED: &str = "if the owner has resubmitted their events, those have later dates";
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

impl Audit {
    /// The first line of the report: a sentence that needs no knowledge of the ledger.
    #[must_use]
    pub fn headline(&self) -> &'static str {
        // Missing content outranks the verdict, which for a single extract cannot say so.
        if self.unproved_entries() > 0 {
            return CONTENT_IS_MISSING;
        }
        match self.verdict {
            "witnessed" if self.is_complete && self.has_unsigned => {
                "You can rely on this file for the topic and period below, if you kept the anchors \
                 yourself."
            }
            "witnessed" if self.is_complete => {
                "You can rely on this file for the topic and period below: outside observers \
                 confirm it."
            }
            "unanchored" if self.is_complete => {
                "This file is intact, but nobody outside vouches for it, so rely on it only as far \
                 as you trust its owner."
            }
            "unanchored" if !self.allows_unanchored => {
                "Do not rely on this file alone: nobody outside vouches for it, so its owner could \
                 have rewritten it."
            }
            "witnessed" | "unanchored" => {
                "Do not rely on this file until the warnings below are resolved."
            }
            "erased" => "The owner hides the content of some events: ask the owner why.",
            "withheld" => "Some events were stored without their content: ask the owner why.",
            "late" => {
                "Do not rely on this file until the owner has explained why some events appeared \
                 long after their dates."
            }
            "lost" => {
                "Events may be missing, because the ledger was restored from a backup: ask the \
                 owner what was lost."
            }
            "missing" => "Do not rely on this file: one of your test events was not found in it.",
            _ => {
                "Do not rely on this file for the whole period: nobody outside confirms the \
                 intervals below."
            }
        }
    }

    /// The report without its headline, as a bundle's report has it for each topic.
    #[must_use]
    pub fn body(&self) -> impl fmt::Display {
        fmt::from_fn(|f| self.write_body(f))
    }

    /// What the reader should do about the verdict.
    fn advice(&self) -> &'static str {
        let first_ms = self.observation.and_then(|observation| observation.first_ms);
        match self.verdict {
            "witnessed" if self.is_complete => {
                "check that the topic and the period are the agreed ones, and compare each \
                 sender's count and longest silence, below, with what you expect"
            }
            "witnessed" => "ask the owner about each warning below",
            "erased" => "ask the owner to account for each hidden entry",
            "withheld" => "ask the owner to account for each withheld entry",
            "unanchored" => {
                "if a monitor or witnesses watched the ledger, check again with their anchors; \
                 otherwise run `cretoai audit watch` during the next period"
            }
            "late" => "ask the owner whether the validators were down, or the entries backdated",
            "lost" => {
                "ask the owner about the incident, and for the senders' own logs of the lost \
                 interval"
            }
            "missing" => "ask the owner where that event went",
            _ if first_ms >= Some(self.scan.period().1) => {
                "anchors cannot be made afterwards; add those of an observer who started earlier, \
                 or start the monitor before the next period"
            }
            _ => {
                "if an interval below ends the period, check again after the next anchor; if it \
                 stays, or starts the period, ask the owner for a new file; for any other, ask \
                 what happened"
            }
        }
    }

    fn next_step(&self) -> String {
        match self.verdict {
            _ if self.unproved_entries() == 0 => self.advice().to_owned(),
            "unproved" | "erased" => ASK_FOR_ORDERS.to_owned(),
            _ => format!("{ASK_FOR_ORDERS}; also, {}", self.advice()),
        }
    }

    /// What the observers saw, in words, if anchors were given.
    #[must_use]
    pub fn observed(&self) -> Option<String> {
        let Observation { first_ms, pause: (from_ms, to_ms) } = self.observation?;
        let Some(first_ms) = first_ms else { return Some("no sighting of this history".into()) };
        let remark = if first_ms >= self.scan.period().1 { ", after the period" } else { "" };
        Some(format!(
            "first sighting at {}{remark}; longest pause in the period: {}, from {}",
            date(first_ms),
            duration(to_ms - from_ms),
            date(from_ms)
        ))
    }

    /// A sentence for each restore in the period, about the records that it discarded.
    #[must_use]
    pub fn lost_tails(&self) -> Vec<String> {
        let describe = |LostTail { restore, newest }: &LostTail| {
            let seen = newest.map_or_else(String::new, |anchor| {
                let time = date(anchor.time_ms);
                format!(", which observers saw reach record {}, of {time}", anchor.sequence)
            });
            let kept = restore.last_kept;
            format!("a restore discarded any records after record {kept}{seen}; {RESUBMITTED}")
        };
        self.lost_tails.iter().map(describe).collect()
    }

    fn write_conclusion(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Scan { summary, tally, history, last, .. } = &self.scan;
        let lacks_orders = self.unproved_entries() > 0;
        let condition = if self.has_unsigned { IF_KEPT } else { "" };
        writeln!(f, "verdict: {}", self.verdict)?;
        match summary.scope.since_ms {
            0 => write!(f, "period: from the start of the ledger ")?,
            since => write!(f, "period: from {} ", date(since))?,
        }
        match summary.scope.until_ms {
            Some(until) => writeln!(f, "until before {}", date(until))?,
            None => writeln!(f, "through record {}, of {}", last.sequence, date(last.time_ms))?,
        }
        if let Some(observed) = self.observed() {
            writeln!(f, "observed: {observed}")?;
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
        writeln!(f, "{NEVER_PROVED}\nnext: {}", self.next_step())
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
        self.lost_tails().iter().try_for_each(|tail| writeln!(f, "lost tail: {tail}"))?;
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

    fn write_body(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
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

impl fmt::Display for Audit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}\n{}", self.headline(), self.body())
    }
}

impl fmt::Display for Comparison {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.notes.iter().try_for_each(|note| writeln!(f, "{note}"))?;
        self.warnings.iter().try_for_each(|warning| writeln!(f, "warning: {warning}"))
    }
}
