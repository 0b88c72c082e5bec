//! The verdict on an extract, and its JSON.

mod text;

use super::{
    coverage::{find_gaps, gaps_by_origin, is_spanned, share},
    evidence::{Comparison, Evidence, Scan},
    gap::{Gap, normalize},
    observation::{LostTail, Observation},
    sightings::{CLOCK_SKEW_MS, Observed},
    test_events::{Status, TestEvent, TestResult},
    wording::{duration, span},
};
use crate::{FileError, Options, Verified, extract::ErasedRow, verified::date};
use cretoai_types::{Genesis, Hash, quoted};
use serde_json::{Value, json};
use std::{cmp::Reverse, path::Path};

const UNSPANNED: &str = "the witnessed anchors are absent or do not span the period, so a \
                         conflict that only witnesses saw may be hidden";
/// The ledger records its own exceptions in these topics, so it is good news if one is empty.
const EXCEPTION_TOPICS: [&str; 3] = ["creto.erasure", "creto.expiry", "creto.loss"];

/// All that is known about an extract. It displays as the lines that `verify` prints.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Audit {
    /// The extract.
    pub scan: Scan,
    /// `witnessed`, the kind of the gravest gap, `unanchored` if no anchors were given, or
    /// `missing` if a test event is. Erased rows turn `witnessed` into `erased`, and digests that
    /// are not allowed into `withheld`. An erased row that no required order covers is `unproved`.
    pub verdict: &'static str,
    /// The intervals for which the anchors do not vouch.
    pub gaps: Vec<Gap>,
    /// Whether the check passes: the verdict is `witnessed`, or `unanchored` and that is allowed,
    /// and no warning weakens it.
    pub is_complete: bool,
    remarks: Comparison,
    /// The milliseconds and the entries outside all gaps, if anchors were given.
    witnessed: Option<(u64, u64)>,
    /// What the observers saw, if anchors were given.
    observation: Option<Observation>,
    lost_tails: Vec<LostTail>,
    /// How many anchored records restores discarded.
    cut_records: u64,
    missing: Vec<TestEvent>,
    test_results: Vec<TestResult>,
    witnesses: Vec<String>,
    /// The names of the inputs, and their SHA-256.
    files: Vec<(String, Hash)>,
    /// Whether the verdict rests on unsigned anchors that may not be the reader's own.
    has_unsigned: bool,
    allows_unanchored: bool,
}

impl Evidence {
    /// The warnings about the times of a file that reaches `time_ms`.
    #[must_use]
    pub fn time_warnings(&self, verified: &Verified, time_ms: u64) -> Vec<String> {
        let unchecked = || {
            let remedy = match verified.undated_end() {
                _ if self.are_anchors_kept => "only anchors can check those of a bundle".to_owned(),
                Some(epoch) => format!(
                    "the trust file lacks the time at which epoch {epoch} ended. The owner can add \
                     it with `cretoai epochs` if a server or an earlier .timed file has it. If \
                     not, only anchors check this period, and a key rotation lets later ones be \
                     checked"
                ),
                None => "to check them, ask the owner for the .timed file that `cretoai extract` \
                         or `cretoai epochs` writes, and pass it as --epochs"
                    .to_owned(),
            };
            format!("the dates are unchecked, so retired keys could have signed them; {remedy}")
        };
        let is_unchecked = !verified.are_dates_checked() && self.anchors.is_empty();
        let future = (time_ms > self.now_ms.saturating_add(CLOCK_SKEW_MS))
            .then(|| format!("a record is dated {}, which is in the future", date(time_ms)));
        future.into_iter().chain(is_unchecked.then(unchecked)).collect()
    }

    /// Judges the extract at `path`, which [`Self::scan`] has read.
    ///
    /// # Errors
    /// A conflict, or an earlier file does not verify.
    pub fn audit(&self, options: &Options, path: &Path, scan: Scan) -> Result<Audit, FileError> {
        let mut remarks = self.compare(options, path, &scan.history)?;
        let Comparison { notes, warnings } = &mut remarks;
        warnings.extend(self.warnings.iter().cloned());
        if self.expects_witnesses && !is_spanned(&scan, &self.anchors) {
            warnings.push(UNSPANNED.into());
        }
        let delay = self.max_delay_ms;
        let observed = self.anchors.iter().map(|file| Observed::new(&scan, file, delay));
        let observed = observed.collect::<Result<Vec<_>, _>>().map_err(|error| error.of(path))?;
        for ((name, anchors), file) in self.anchors.iter().zip(&observed) {
            let own = |post_quantum| find_gaps(&scan, &[file], delay, post_quantum);
            let who = match anchors.policy {
                None => "a monitor",
                Some(_) if own(true) == own(false) => "witnesses",
                Some(_) => "witnesses whose quorum is not post-quantum",
            };
            let limit = duration(delay);
            notes.push(format!("{name} has the anchors of {who}; the maximum delay is {limit}"));
            if !anchors.is_witnessed() && !self.are_anchors_kept {
                notes
                    .push(format!("{name} is unsigned, so it counts only if you kept it yourself"));
            }
            if let Some(origin) = anchors.untrusted.as_deref().map(quoted) {
                notes.push(format!("{name} also has origin {origin}, which is not trusted"));
            }
            if file.is_past_end() && scan.summary.scope.until_ms.is_none() {
                warnings
                    .push(format!("{name} has anchors past the end of this open-ended extract"));
            }
        }
        let groups = observed.chunks(if self.are_anchors_kept { usize::MAX } else { 1 });
        let gaps = groups.flat_map(|group| gaps_by_origin(&scan, group, delay));
        let gaps = normalize(gaps.collect(), scan.period());
        let mut files = vec![("the extract".to_owned(), scan.sha256)];
        files.extend(self.anchors.iter().map(|(name, anchors)| (name.clone(), anchors.sha256)));
        let mut witnesses = Vec::new();
        if let Some(policy) = self.anchors.iter().find_map(|(_, file)| file.policy.as_ref()) {
            witnesses.extend(policy.witnesses.iter().map(|witness| witness.key.label()));
            let (log, listed) = (&policy.first_log, witnesses.join(", "));
            notes.push(format!("the policy has log {log} and witnesses {listed}"));
            files.push(("the policy".to_owned(), policy.sha256));
            if policy.has_disjoint_quorums() {
                warnings.push(
                    "the policy has disjoint quorums, which can vouch for two histories".into(),
                );
            }
        }
        let test_results = scan.tally.test_events.results(scan.period(), delay);
        let missing = list_test_events(&test_results, notes, warnings);
        let has_erased = scan.summary.erased().count > 0;
        let has_withheld = scan.tally.withheld > 0 && !self.allows_digests;
        notes.extend(scan.orders.iter().flat_map(|orders| orders.notes()));
        warnings.extend(scan.orders.iter().flat_map(|orders| orders.warnings()));
        let verdict = match gaps.first() {
            _ if !missing.is_empty() => "missing",
            _ if scan.orders.as_ref().is_some_and(|it| it.unproved.count > 0) => "unproved",
            _ if self.anchors.is_empty() => "unanchored",
            None if has_withheld => "withheld",
            None if has_erased => "erased",
            None => "witnessed",
            Some(gap) => gap.kind.as_str(),
        };
        if let Some(began) = scan.began_ms().filter(|began| scan.period().0 < *began) {
            warnings.push(format!("the period starts before the chain began, at {}", date(began)));
        }
        warnings.extend(self.time_warnings(&scan.summary.report.verified, scan.last.time_ms));
        if scan.follows_restore {
            let claim = format!(
                "chain {} was restored from that of your genesis, by the file's word",
                scan.last.chain_id
            );
            if self.anchors.is_empty() {
                warnings.push(format!("{claim}; if you trust its genesis, check against that one"));
            } else {
                notes.push(claim);
            }
        }
        // Observers vouch for a period, and an open-ended extract leaves its end to the owner.
        let is_vouched_for = if self.anchors.is_empty() {
            self.allows_unanchored
        } else {
            scan.summary.scope.until_ms.is_some()
        };
        let is_complete = is_vouched_for
            && warnings.is_empty()
            && !has_erased
            && !has_withheld
            && gaps.is_empty()
            && missing.is_empty()
            && scan.history.restores.is_empty();
        if scan.tally.entries == 0 && EXCEPTION_TOPICS.contains(&scan.summary.scope.topic.as_str())
        {
            notes.push(
                "the topic is empty: the ledger recorded no such action in this period".into(),
            );
        } else if scan.tally.entries == 0 {
            warnings.push("the topic is empty in this period; check its spelling and case".into());
        }
        Ok(Audit {
            witnessed: (!observed.is_empty()).then(|| share(&scan, &gaps)),
            observation: (!observed.is_empty()).then(|| Observation::new(&scan, &observed)),
            lost_tails: LostTail::all(&scan, &observed),
            allows_unanchored: self.allows_unanchored,
            cut_records: scan.history.count_cut(observed.iter().flat_map(|file| &file.lost)),
            has_unsigned: !self.are_anchors_kept && witnesses.is_empty(),
            scan,
            verdict,
            gaps,
            is_complete,
            remarks,
            missing,
            test_results,
            witnesses,
            files,
        })
    }
}

/// Returns the missing test events, and adds a line for each of the others.
fn list_test_events(
    results: &[TestResult],
    notes: &mut Vec<String>,
    warnings: &mut Vec<String>,
) -> Vec<TestEvent> {
    let count = |status| results.iter().filter(|result| result.status == status).count();
    let mut missing = Vec::new();
    let found = count(Status::Found) + count(Status::Early) + count(Status::Late);
    let due = found + count(Status::Missing);
    if due > 0 {
        notes.push(format!("test events found: {found} of {due}"));
    }
    for result in results {
        match result.status {
            Status::Missing => missing.push(result.event.clone()),
            Status::Early | Status::Late => {
                warnings.push(format!("{result}, which exceeds the maximum delay"));
            }
            _ => notes.push(result.to_string()),
        }
    }
    missing
}

impl Audit {
    /// The warnings that the report adds to the extract's summary.
    #[must_use]
    pub fn warnings(&self) -> &[String] {
        &self.remarks.warnings
    }

    /// The number of entries that hold only a digest.
    #[must_use]
    pub const fn withheld_entries(&self) -> u64 {
        self.scan.tally.withheld
    }

    /// The number of entries whose content is missing without a proved order. Anybody who handled
    /// the file could have removed it, because that needs no key.
    #[must_use]
    pub fn unproved_entries(&self) -> u64 {
        let erased = self.scan.summary.erased();
        self.scan.orders.as_ref().map_or(erased, |orders| &orders.unproved).count
    }

    /// The longest time without a payload of any topic, and each sender's longest silence, as the
    /// evidence report lists them: the longest first.
    #[must_use]
    pub fn silences(&self) -> Value {
        let period = self.scan.period();
        let interval = |(from, to): (u64, u64)| {
            let length = span(to.saturating_sub(from));
            json!({"from": date(from), "to": date(to), "length": length})
        };
        let senders = self.scan.tally.senders.iter();
        let mut senders: Vec<_> =
            senders.map(|it| (&it.name, it.longest_silence(period))).collect();
        senders.sort_by_key(|(_, (from, to))| Reverse(to.saturating_sub(*from)));
        let silences = senders.into_iter().map(|(name, silence)| {
            let mut fields = interval(silence);
            fields["name"] = quoted(name).into();
            fields
        });
        json!({
            "standstill": interval(self.scan.heads.longest_idle(period)),
            "silences": silences.collect::<Value>(),
        })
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
        let (start, end) = self.scan.period();
        let (witnessed_ms, witnessed_entries) = self.witnessed.unwrap_or((0, 0));
        let (idle_from, idle_to) = self.scan.heads.longest_idle((start, end));
        let event = |event: &TestEvent| json!({"text": event.text, "timeMs": event.time_ms});
        let file =
            |(name, hash): &(String, Hash)| json!({"name": name, "sha256": hash.to_string()});
        let mut fields = json!({
            "verdict": self.verdict,
            "isComplete": self.is_complete,
            "chainName": self.genesis().chain_name,
            "createdMs": self.genesis().created_ms,
            "entries": tally.entries,
            "events": tally.events(),
            "fileEntries": tally.file_entries,
            "firstChainHash": first.chain_hash.to_string(),
            "lastChainHash": last.chain_hash.to_string(),
            "senders": senders.collect::<Value>(),
            "restores": restores.collect::<Value>(),
            "gaps": self.gaps.iter().map(gap).collect::<Value>(),
            "periodMs": end - start,
            "witnessedMs": witnessed_ms,
            "witnessedEntries": witnessed_entries,
            "withheldEntries": tally.withheld,
            "cutRecords": self.cut_records,
            "idleFromMs": idle_from,
            "idleToMs": idle_to,
            "missingTestEvents": self.missing.iter().map(event).collect::<Value>(),
            "witnesses": self.witnesses,
            "files": self.files.iter().map(file).collect::<Value>(),
            "warnings": warnings,
        });
        if let Some(Observation { first_ms, pause }) = self.observation {
            fields["firstSightingMs"] = first_ms.into();
            fields["pauseFromMs"] = pause.0.into();
            fields["pauseToMs"] = pause.1.into();
        }
        if tally.incomplete > 0 {
            fields["incompleteEntries"] = tally.incomplete.into();
        }
        if !self.test_results.is_empty() {
            fields["testEvents"] = self.test_results.iter().map(TestResult::to_json).collect();
        }
        let erased = self.scan.summary.erased();
        if erased.count > 0 {
            fields["erasedPayloads"] = erased.count.into();
            fields["erased"] = erased.listed.iter().map(ErasedRow::to_json).collect();
        }
        if let Some(orders) = self.scan.orders.as_ref().filter(|_| erased.count > 0) {
            fields["orders"] = orders.to_json();
            fields["unprovedPayloads"] = orders.unproved.count.into();
            fields["unproved"] = orders.unproved.listed.iter().map(ErasedRow::to_json).collect();
        }
        fields
    }
}
