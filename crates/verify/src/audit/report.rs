//! The verdict on an extract, as text and as JSON.

use super::{
    coverage::{CLOCK_SKEW_MS, Coverage, Gap, GapKind, normalize},
    evidence::{Comparison, Evidence, Scan},
};
use crate::{FileError, Options, Verified, verified::date};
use cretoai_types::{Genesis, quoted};
use serde_json::{Value, json};
use std::{fmt, path::Path};

/// All that is known about an extract. It displays as the lines that `verify` prints.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Audit {
    /// The extract.
    pub scan: Scan,
    /// `witnessed`, the kind of the gravest gap, or `unanchored` if no anchors were given.
    pub verdict: &'static str,
    /// The intervals for which the anchors do not vouch.
    pub gaps: Vec<Gap>,
    /// Whether `--strict` passes.
    pub is_complete: bool,
    remarks: Comparison,
}

impl Evidence {
    /// The warnings about the times of a file that reaches `time_ms`.
    #[must_use]
    pub fn time_warnings(&self, verified: &Verified, time_ms: u64) -> Vec<String> {
        let unchecked = "the dates are unchecked, so retired keys could have signed them; supply \
                         the timed trust file from `cretoai epochs`";
        let is_unchecked = !verified.are_dates_checked() && self.anchors.is_empty();
        let future = (time_ms > self.now_ms.saturating_add(CLOCK_SKEW_MS))
            .then(|| format!("a record is dated {}, which is in the future", date(time_ms)));
        future.into_iter().chain(is_unchecked.then(|| unchecked.to_owned())).collect()
    }

    /// Judges the extract at `path`, which [`Self::scan`] has read.
    ///
    /// # Errors
    /// A conflict, or an earlier file does not verify.
    pub fn audit(&self, options: &Options, path: &Path, scan: Scan) -> Result<Audit, FileError> {
        let mut remarks = self.compare(options, path, &scan.history)?;
        let Comparison { notes, warnings } = &mut remarks;
        let mut gaps = Vec::new();
        for file in &self.anchors {
            let coverage = Coverage::new(&scan, file, self.max_delay_ms);
            let coverage = coverage.map_err(|error| error.of(path))?;
            let (own, policy) = (coverage.gaps(false), file.1.policy.as_ref());
            let who = match policy {
                None => "a monitor",
                Some(_) if coverage.gaps(true) == own => "witnesses",
                Some(_) => "witnesses whose quorum is not post-quantum",
            };
            let (name, seconds) = (&file.0, self.max_delay_ms / 1000);
            notes
                .push(format!("{name} has the anchors of {who}; the maximum delay is {seconds} s"));
            if policy.is_some_and(|policy| policy.has_disjoint_quorums()) {
                warnings.push(
                    "the policy has disjoint quorums, which can vouch for two histories".into(),
                );
            }
            if coverage.is_past_end && scan.summary.scope.until_ms.is_none() {
                warnings
                    .push(format!("{name} has anchors past the end of this open-ended extract"));
            }
            gaps.extend(own);
        }
        let gaps = normalize(gaps, scan.period());
        let verdict = match gaps.first() {
            _ if self.anchors.is_empty() => "unanchored",
            None => "witnessed",
            Some(gap) => gap.kind.as_str(),
        };
        if let Some(began) = scan.began_ms().filter(|began| scan.period().0 < *began) {
            warnings.push(format!("the period starts before the chain began, at {}", date(began)));
        }
        warnings.extend(self.time_warnings(&scan.summary.report.verified, scan.last.time_ms));
        let is_complete =
            warnings.is_empty() && gaps.is_empty() && scan.history.restores.is_empty();
        if scan.tally.entries == 0 {
            warnings.push("the topic is empty in this period; check its spelling and case".into());
        }
        Ok(Audit { scan, verdict, gaps, is_complete, remarks })
    }
}

fn entries(count: u64) -> String {
    format!("{count} {}", if count == 1 { "entry" } else { "entries" })
}

impl Audit {
    /// The warnings that the report adds to the extract's summary.
    #[must_use]
    pub fn warnings(&self) -> &[String] {
        &self.remarks.warnings
    }

    fn genesis(&self) -> &Genesis {
        &self.scan.history.chains[0].1
    }

    /// The fields that `verify -o json` adds to those of the extract's summary.
    #[must_use]
    pub fn to_json(&self) -> Value {
        let Scan { tally, history, first, last, .. } = &self.scan;
        let senders = tally.senders.iter().map(|it| {
            let (from, to) = it.longest_silence(self.scan.period());
            json!({"name": it.name, "entries": it.entries, "silentFromMs": from, "silentToMs": to})
        });
        let restores = history.restores.iter().map(|it| {
            let (chain, last) = (it.chain_id.to_string(), it.last_kept.0);
            json!({"chainId": chain, "lastKept": last, "fromMs": it.from_ms, "toMs": it.to_ms})
        });
        let gap =
            |it: &Gap| json!({"kind": it.kind.as_str(), "fromMs": it.from_ms, "toMs": it.to_ms});
        let open_end = self.scan.summary.open_end_warning();
        let warnings: Vec<_> = open_end.iter().chain(self.warnings()).collect();
        json!({
            "verdict": self.verdict,
            "isComplete": self.is_complete,
            "chainName": self.genesis().chain_name,
            "createdMs": self.genesis().created_ms,
            "entries": tally.entries,
            "firstChainHash": first.chain_hash.to_string(),
            "lastChainHash": last.chain_hash.to_string(),
            "senders": senders.collect::<Value>(),
            "restores": restores.collect::<Value>(),
            "gaps": self.gaps.iter().map(gap).collect::<Value>(),
            "warnings": warnings,
        })
    }
}

impl fmt::Display for Audit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Scan { summary, tally, history, first, last, .. } = &self.scan;
        let (name, topic) =
            (quoted(&self.genesis().chain_name), quoted(summary.scope.topic.as_str()));
        let restored = if history.restores.is_empty() {
            ""
        } else {
            ", but a restore may have discarded more"
        };
        let outside = match self.verdict {
            "unanchored" => "nobody outside vouches for this history",
            "witnessed" => "outside observers vouch for this history",
            _ => "outside observers do not vouch for all of this history",
        };
        let count = entries(tally.entries);
        writeln!(
            f,
            "Ledger {name} holds {count} of topic {topic} in this period{restored}; {outside}."
        )?;
        writeln!(f, "verdict: {}", self.verdict)?;
        for Gap { kind, from_ms, to_ms } in &self.gaps {
            let why = match kind {
                GapKind::Lost => "a restore discarded whatever was recorded",
                GapKind::Late => "entries were first seen long after their time",
                GapKind::Unwitnessed => "no anchor in this extract was seen in time",
            };
            writeln!(f, "{}: from {} to {}, {why}", kind.as_str(), date(*from_ms), date(*to_ms))?;
        }
        write!(f, "{summary}")?;
        writeln!(f, "the chain was created at {}", date(self.genesis().created_ms))?;
        for record in [first, last] {
            writeln!(f, "record {} has chain hash {}", record.sequence, record.chain_hash)?;
        }
        for sender in &tally.senders {
            let (name, count) = (quoted(&sender.name), entries(sender.entries));
            let (from, to) = sender.longest_silence(self.scan.period());
            let (seconds, from) = (to.saturating_sub(from) / 1000, date(from));
            writeln!(f, "sender {name}: {count}, longest silence {seconds} s from {from}")?;
        }
        write!(f, "{}", self.remarks)
    }
}

impl fmt::Display for Comparison {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.notes.iter().try_for_each(|note| writeln!(f, "{note}"))?;
        self.warnings.iter().try_for_each(|warning| writeln!(f, "warning: {warning}"))
    }
}
