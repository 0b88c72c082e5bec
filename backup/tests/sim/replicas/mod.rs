//! Judges a standby beside seeded replicas of the simulator's bucket.
//!
//! 1. If it has the key and reports no problem, a restore has every record up to its sequence.
//! 2. A complete replica that has settled gets no warning, with or without the key.
//! 3. Objects that are merely on their way raise no alarm, while an earlier state can be restored.
//!    An erasure order that is on its way can prevent that.
//! 4. Once a replica has settled, the standby warns whenever a restore of `latest` does.
//! 5. A standby writes nothing.

mod history;
mod rule;
mod snapshot;

use crate::{
    programs::{CLUSTER, backup_key, latest},
    rng::Rng,
};
use anyhow::{Context, Result, ensure};
use cretoai_bucket::{
    BackupError,
    commands::{
        restore::{Request, run_preflight},
        standby::{Replica, Report},
    },
    format::point::Point,
    guards::{Guard, remove},
    repository::Repository,
};
use cretoai_test_support::seeds;
use cretoai_types::Hash;
use history::History;
use rule::Rule;
use snapshot::Snapshot;
use std::{
    collections::BTreeMap,
    sync::{Arc, atomic::Ordering},
};
use tokio::{runtime::Builder, task::LocalSet};

/// The replicas that are drawn from the history of one seed.
const REPLICAS: u64 = 10;

struct Case<'a> {
    history: &'a History,
    rule: Rule,
    snapshot: Arc<Snapshot>,
}

impl Case<'_> {
    fn open(&self, chain_id: Hash, keys: &[u8]) -> Repository {
        let mut keys = keys.iter().rev().copied().map(backup_key);
        let repository =
            Repository::new(self.snapshot.clone(), "replica", "", chain_id, keys.next())
                .with_old_keys(keys.collect())
                .with_clock(self.snapshot.clone());
        if self.history.is_scaled_down { repository.scaled_down() } else { repository }
    }

    async fn standby(&self, keys: &[u8]) -> Result<Option<Report>> {
        let chains = self.snapshot.directories().into_iter();
        let directories = chains.map(|chain| self.open(chain.parse().unwrap(), keys)).collect();
        Ok(Replica::read(directories, CLUSTER).await?.assess(Request::default()).await?)
    }

    /// Whether the replica has had a whole backup of the current chain, and has lost none of it.
    fn has_earlier_state(&self) -> bool {
        let (moments, rule) = (&self.history.moments, &self.rule);
        let first = moments.iter().find(|it| it.chain_id == moments[rule.end].chain_id).unwrap();
        !rule.copies_deletes && first.time_ms + rule.max_delay_ms < self.snapshot.now_ms
    }

    /// Whether an erasure order that is on its way makes a restore refuse an earlier state, which
    /// would serve the entry that the order hides.
    async fn is_blocked_by_an_order(&self) -> Result<bool> {
        let (history, rule) = (self.history, &self.rule);
        let is_on_its_way = |time_ms: u64| time_ms + rule.max_delay_ms >= self.snapshot.now_ms;
        let end = history.moments[rule.end];
        let mut changes = history.changes[..end.changes].iter();
        if !changes.any(|it| it.path.contains("/erasures/") && is_on_its_way(it.time_ms)) {
            return Ok(false);
        }
        let arrived = history.moments[..rule.end].iter().rfind(|it| !is_on_its_way(it.time_ms));
        for sequence in arrived.map_or(1, |it| it.archived)..end.archived {
            let request = Request { point: Some(Point::Sequence(sequence)), ..short_restore() };
            let open = async || Ok(self.open(end.chain_id, &history.keys));
            let contents = run_preflight(open, &request, |_| ()).await?.contents;
            if matches!(contents, Err(BackupError::OrderLost(_) | BackupError::EndHidden(_))) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Returns what the standby with the key has said.
    async fn judge(&self) -> Result<&'static str> {
        let (rule, end) = (&self.rule, self.history.moments[self.rule.end]);
        let (report, keyless) = (self.standby(&self.history.keys).await?, self.standby(&[]).await?);
        ensure!(self.snapshot.writes.load(Ordering::Relaxed) == 0, "the standby writes");
        let is_fine = |report: &&Report| report.problems().next().is_none();
        if rule.is_complete() && (rule.is_settled || self.has_earlier_state()) {
            for report in [&report, &keyless] {
                let is_refused = report.as_ref().is_some_and(|it| !it.lacks_key && !is_fine(&it));
                if is_refused && self.is_blocked_by_an_order().await? {
                    continue;
                }
                let fine = report.as_ref().filter(is_fine);
                let fine = fine.with_context(|| format!("a false alarm: {report:?}"))?;
                let is_current = (fine.chain_id, fine.sequence) == (end.chain_id, end.archived);
                ensure!(is_current || !rule.is_settled, "{fine:?} instead of {}", end.archived);
            }
        }
        let Some(report) = report.as_ref().filter(is_fine) else { return Ok("problem") };
        self.restore(report).await.with_context(|| format!("a false assurance: {report:?}"))?;
        Ok(if report.is_lagging { "lagging" } else { "current" })
    }

    async fn restore(&self, report: &Report) -> Result<()> {
        let owed = self.history.moments[self.rule.end].expired + 1..=report.sequence;
        let lacking = owed.clone().find(|sequence| !self.snapshot.holds(*sequence));
        ensure!(lacking.is_none(), "no object has record {lacking:?}");
        let stops_early = report.is_lagging && !self.rule.is_settled;
        let point = stops_early.then_some(Point::Sequence(report.sequence));
        let request = Request { point, ..short_restore() };
        let open = async || Ok(self.open(report.chain_id, &self.history.keys));
        let (approval, found) = run_preflight(open, &request, |_| ()).await?.approved()?;
        // A start after records that were given up, or a backup on its way, is no false assurance.
        let is_expected = |code| {
            ["late_start", "start_after_hidden"].contains(&code)
                || (code == "unverified_records" && report.is_lagging)
        };
        let warnings = approval.warnings;
        ensure!(warnings.iter().all(|warning| is_expected(warning.code)), "{warnings:?}");
        let announced = *found.records.start().max(owed.start());
        let restored = found.restore(Vec::new()).await?;
        ensure!(restored.first.unwrap_or(1) <= announced, "it has met a hole: {restored:?}");
        let expected = self.history.hashes[&report.sequence].to_string();
        ensure!(restored.chain_hash == expected, "it ends elsewhere: {restored:?}");
        Ok(())
    }
}

/// Returns the request of a failover whose nodes have room for all records.
fn short_restore() -> Request {
    Request { newest: Some(u64::MAX), ..latest() }
}

/// Judges the replicas of one seed, without the guard `mutant`.
fn run(seed: u64, mutant: Option<Guard>) -> Vec<Result<&'static str, String>> {
    let runtime = Builder::new_current_thread().enable_time().start_paused(true).build().unwrap();
    LocalSet::new().block_on(&runtime, async {
        let (history, mut verdicts) = (Box::pin(History::record(seed)).await, Vec::new());
        remove(mutant);
        for number in 0..REPLICAS {
            let mut rng = Rng::new(seed, &format!("replica {number}"));
            let rule = Rule::draw(&mut rng, &history);
            let snapshot = Arc::new(rule.replicate(&mut rng, &history));
            let case = Case { history: &history, rule, snapshot };
            verdicts.push(Box::pin(case.judge()).await.map_err(|error| {
                format!("seed {seed}, {:?}: {error:#}\n{:?}", case.rule, case.snapshot)
            }));
        }
        remove(None);
        verdicts
    })
}

#[test]
fn standby_tells_the_truth_about_replicas_explored() {
    let mut counts = BTreeMap::<_, u64>::new();
    for verdict in seeds(2, 20).flat_map(|seed| run(seed, None)) {
        let verdict = verdict.inspect_err(|violation| println!("{violation}"));
        *counts.entry(verdict.unwrap_or("violation")).or_default() += 1;
    }
    println!("{counts:?}");
    assert_eq!(counts.get("violation"), None);
}

#[test]
fn each_planted_breakage_is_caught_beside_replicas() {
    use Guard::{
        RestoreReadsMarkedObjects, StandbyAllowsLag, StandbyLimitsLag, StandbyStopsAtHole,
    };
    for guard in [RestoreReadsMarkedObjects, StandbyAllowsLag, StandbyLimitsLag, StandbyStopsAtHole]
    {
        // The exploration runs these seeds with all guards.
        assert!((0..20).any(|seed| run(seed, Some(guard)).iter().any(Result::is_err)), "{guard:?}");
    }
}

#[test]
fn each_rare_breakage_is_caught_beside_the_replicas_of_its_seed() {
    for (guard, seed) in [
        (Guard::PreflightFindsSelectedGaps, 85_070_332),
        (Guard::PreflightFindsSelectedGaps, 85_071_023),
        (Guard::InventoryReachesSelection, 87_090_458),
        (Guard::StandbyAllowsLagOfTrash, 83_050_357),
        (Guard::StandbyAllowsLagOfOlderRecords, 84_061_267),
        (Guard::StandbyAllowsLagOfOlderRecords, 86_080_365),
    ] {
        assert_eq!(run(seed, None).into_iter().find_map(Result::err), None);
        assert!(run(seed, Some(guard)).iter().any(Result::is_err), "{guard:?}");
    }
}

/// The newest object and an old one are on their way, and the latter's copy has a stale mark.
#[test]
fn restore_takes_the_ancestors_copy_on_which_the_standby_has_counted() {
    for seed in [83_050_172, 83_050_279] {
        assert_eq!(run(seed, None).into_iter().find_map(Result::err), None);
    }
}
