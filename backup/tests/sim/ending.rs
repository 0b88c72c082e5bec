//! The end of each seed: the faults stop and the archive must heal (invariant 4). Then the nodes
//! are destroyed, and the ledger must survive the damage of any one object (invariant 3).

use crate::{
    bucket::Object,
    contents::{Contents, split},
    drills::Baseline,
    faults::Fault,
    node::Health,
    scenario::{ROUND, Simulation},
    violation::{Actor, Cause, Invariant},
    world::{Armed, DAY},
};
use cretoai_archive_rules::status::{EXPIRY_OVERDUE, UNNAMED_LAST_COPY};
use cretoai_backup::repair::DecisionCode;
use cretoai_bucket::replay::reread::Reread;
use jiff::SignedDuration;
use std::{collections::BTreeSet, ops::RangeInclusive};

/// The days within which the archive must be healthy.
const HEALING_DAYS: u32 = 4;
/// The objects that are damaged, each in a copy of the healthy bucket.
const TRIALS: u32 = 2;

impl Simulation {
    pub async fn end(&mut self) {
        let aims_at_increment = self.faults.contains(&Fault::EarlyIncrement);
        let verifies = self.faults.contains(&Fault::FailedVerification);
        let loses_backup = self.faults.contains(&Fault::LostBackup);
        self.stop_faults().await;
        let is_healthy = self.heal().await;
        if self.stops() {
            return;
        }
        let aims_at_last = self.occasional.contains(&Fault::LastIncrement);
        // Leaves some of the newest records in increments.
        let least = if aims_at_increment { 3 } else { u64::from(aims_at_last) };
        for _ in 0..if self.config.has_archiver { self.rng.range(least, 3) } else { 0 } {
            self.write();
            self.scheduler.run_for(ROUND).await;
        }
        self.stop_services();
        self.scheduler.settle().await;
        self.shared.with(|world| {
            world.log("all nodes are destroyed");
            world.nodes.clear();
        });
        let restored = self.restore_newest().await;
        if !is_healthy {
            return;
        }
        let served = self.read_history().await;
        let Some(baseline) = self.judge_baseline(served, restored.ok()) else { return };
        if loses_backup {
            self.copy_after_losing_a_backup().await;
            self.stops();
            return;
        }
        let (index, healthy) =
            self.shared.with(|it| (it.destination, it.buckets[it.destination].clone()));
        if self.occasional.contains(&Fault::KeyRetirement) {
            self.retire_keys(&baseline).await;
        }
        if self.occasional.contains(&Fault::FinalCopy) {
            self.copy_without_nodes(&baseline).await;
        }
        for trial in 0..TRIALS {
            if self.stops() {
                return;
            }
            let listed = healthy.objects.iter().filter(|(_, object)| object.is_intact());
            let oldest =
                listed.clone().find(|(_, object)| object.holds(*baseline.restored.start()));
            let unmerged = listed.filter(|(_, object)| matches!(&object.contents, Contents::Increment(records) if !healthy.is_backed_up("", *records.end())));
            let mut paths = unmerged.map(|(path, _)| path);
            let aim = match (aims_at_increment, aims_at_last && trial == 0) {
                (true, _) => paths.next(),
                (_, true) => paths.next_back(),
                _ => oldest.filter(|_| verifies).map(|(path, _)| path),
            };
            self.damage_one_object(index, aim.cloned(), verifies, &baseline).await;
            if self.config.uses_repair {
                let repair = self.run_repair();
                let result = self.finish(repair).await;
                self.shared.lock().judge_repair(result.map(drop));
            }
            self.shared.lock().buckets[index] = healthy.clone();
        }
        // A verification that relies on an earlier one must notice the loss of what they share.
        if !self.stops() && self.lose_oldest_object().is_some() {
            let reread = Reread { period: SignedDuration::from_hours(7 * 24), limit: None };
            self.verify_latest(reread, &self.normal());
            self.scheduler.settle().await;
        }
        // In a third of the runs, one node turns out to have survived.
        if !self.stops() && self.shared.lock().ledger.end().is_multiple_of(3) {
            self.shared.lock().buckets[index] = healthy;
            self.back_up_survivor().await;
            self.stops();
        }
    }

    pub async fn stop_faults(&mut self) {
        self.faults.clear();
        self.scheduler.settle().await;
        self.shared.with(|world| {
            world.log("the faults end");
            (world.mount_point, world.clock_offset_ms) = (None, 0);
            world.armed = Armed::default();
            world.nodes.iter_mut().for_each(|node| node.health = Health::Up);
            world.programs.iter_mut().for_each(|program| program.trigger = None);
        });
        if self.occasional.contains(&Fault::Hold) {
            self.set_hold(false).await;
        }
        if self.archivers.len() > 1 || self.archivers.iter().any(|it| it.keys != self.keys) {
            self.stop_services();
        }
        self.supervise();
    }

    /// Runs the cluster, with an administrator who follows the manual. Returns whether it healed.
    async fn heal(&mut self) -> bool {
        for day in 1..=HEALING_DAYS {
            self.skip(DAY).await;
            self.shared.lock().awaited_archives.clear();
            self.write();
            self.copy_pending(&self.normal());
            self.scheduler.run_for(ROUND).await;
            let Err((actor, cause, detail)) = self.health().await else { return true };
            if day == HEALING_DAYS {
                self.shared.lock().violate((Invariant::Heals, actor, cause), detail);
                break;
            }
            let may_be_incomplete = self.victim.is_some()
                || self.shared.with(|world| {
                    let markers = format!("{}/verified/", world.ledger.chain_id);
                    world.has_directories
                        || !world.tampered.is_empty()
                        || world.earlier.is_some_and(|earlier| {
                            world.buckets[earlier].listed(&markers).next().is_none()
                        })
                });
            if day == 2 && may_be_incomplete && self.shared.lock().earlier.is_some() {
                self.abandon_earlier_destination();
            }
            if cause == Cause::Orphan {
                let rebuild = self.rebuild();
                drop(self.finish(rebuild).await);
                if let Some(id) = detail.split('`').find_map(|part| part.strip_prefix("delete ")) {
                    let delete = self.delete(id.to_owned());
                    self.finish(delete).await.unwrap();
                }
            }
            self.confirm_age();
            self.free_overdue_records().await;
            self.repair().await;
            let awaited =
                self.shared.with(|it| it.earlier.is_none().then(|| it.awaited_archives.clone()));
            if let Some(ids) = awaited.filter(|ids| !ids.is_empty()) {
                let adopt = self.adopt(ids);
                self.finish(adopt).await.unwrap();
            }
        }
        false
    }

    /// An old backup that cannot be read is no problem for `check`, but it keeps records beyond
    /// their deadline. The archiver's status then leads to `repair`, which advises to delete it.
    async fn free_overdue_records(&mut self) {
        let mut problems = self.archivers.iter().flat_map(|it| it.archiver.status_and_problems().1);
        if !problems.any(|problem| problem == EXPIRY_OVERDUE) {
            return;
        }
        let repair = self.run_repair();
        let Ok(decisions) = self.finish(repair).await else { return };
        for decision in decisions.iter().filter(|it| it.code == DecisionCode::DeleteBackup) {
            let delete = self.delete(decision.command.rsplit(' ').next().unwrap().to_owned());
            self.finish(delete).await.unwrap();
        }
    }

    /// The manual allows this for a destination that cannot be repaired.
    fn abandon_earlier_destination(&mut self) {
        self.shared.with(|world| {
            world.log("the administrator abandons the earlier destination");
            world.earlier = None;
        });
        self.stop_services();
        self.supervise();
    }

    /// Runs the scheduled backup, and returns the first sign that the archive is not healthy.
    async fn health(&mut self) -> Result<(), (Actor, Cause, String)> {
        let failing = |actor, error: anyhow::Error| (actor, Cause::KeepsFailing, error.to_string());
        if self.config.has_schedule {
            // The operator prefers the node with the oldest records.
            let node =
                self.shared.with(|it| (0..it.nodes.len()).min_by_key(|node| it.nodes[*node].first));
            let backup = self.back_up(node.unwrap(), &self.normal());
            let result = self.finish(backup).await;
            self.reconcile();
            result.map_err(|error| failing(Actor::Backup, error))?;
        }
        let check = self.check(false, &self.normal());
        let report = self.finish(check).await.map_err(|error| failing(Actor::Check, error))?;
        if let Some(problem) = report.problems.first() {
            let mut open = report.checked.holes.iter().filter(|hole| !hole.accepted);
            let is_repairable = open.any(|hole| self.shared.lock().is_on_a_node(hole.last));
            let cause = match problem {
                _ if is_repairable => Cause::NotRepaired,
                problem if problem.contains(".json is damaged") => Cause::BadManifest,
                _ => Cause::KeepsFailing,
            };
            return Err((Actor::Check, cause, problem.clone()));
        }
        if self.shared.lock().earlier.is_some() {
            return Err((Actor::Copy, Cause::KeepsFailing, "the history has not arrived".into()));
        }
        if !self.shared.lock().awaited_archives.is_empty() {
            return Err((Actor::Watermark, Cause::KeepsFailing, "pruning waits".into()));
        }
        let Some(running) = self.archivers.first() else { return Ok(()) };
        let (status, problems) = running.archiver.status_and_problems();
        if problems.is_empty() && status.lag_seconds.is_some_and(|lag| lag <= 60) {
            return Ok(());
        }
        // The message then names `rebuild`, which the administrator runs.
        let cause =
            if problems.contains(&UNNAMED_LAST_COPY) { Cause::Orphan } else { Cause::KeepsFailing };
        Err((Actor::Archiver, cause, status.error.unwrap_or("it lags".into())))
    }

    /// A healthy bucket serves all that `check` vouches for, and restores to its end.
    fn judge_baseline(
        &self,
        served: BTreeSet<u64>,
        restored: Option<RangeInclusive<u64>>,
    ) -> Option<Baseline> {
        let mut world = self.shared.lock();
        let (chain, bucket) =
            (world.ledger.chain_id.to_string(), &world.buckets[world.destination]);
        let end = bucket.archived_end;
        let verified = bucket.listed(&chain).filter_map(|(_, object)| match object.contents {
            Contents::Verified { end } => Some(end),
            _ => None,
        });
        // `check` passes over a damaged object whose records have expired.
        let is_bad = |object: &Object| !object.is_intact() && object.contents.records().is_some();
        let cause =
            if bucket.objects.values().any(is_bad) { Cause::BadRecords } else { Cause::NothingBad };
        let first = served.first().copied().unwrap_or(1);
        let owed = world.ledger.checkpoints(first, verified.max().unwrap_or(0));
        let unserved =
            owed.into_iter().find(|it| !served.contains(it) && !world.ever_accepted.contains(it));
        if let Some(sequence) = unserved {
            let kind = (Invariant::Contained, Actor::Reader, Cause::NothingBad);
            world.violate(kind, format_args!("record {sequence} is not served"));
        }
        let restored = restored.filter(|records| *records.end() >= end);
        if restored.is_none() {
            let kind = (Invariant::Contained, Actor::Restore, cause);
            world.violate(kind, format_args!("record {end} is not restored"));
        }
        Some(Baseline { served, restored: restored? })
    }

    async fn damage_one_object(
        &mut self,
        bucket: usize,
        aim: Option<String>,
        verifies: bool,
        baseline: &Baseline,
    ) {
        let (path, harm) = (aim.or_else(|| self.draw_object(bucket)).unwrap(), self.draw_harm());
        let contents = self.shared.with(|world| {
            world.log("one object of the healthy bucket is damaged");
            world.damage(bucket, &path, harm);
            world.buckets[bucket].objects[&path].contents.clone()
        });
        let is_lost =
            |sequence: &u64| contents.records().is_some_and(|lost| lost.contains(sequence));
        let cause = match (&contents, split(&path).1) {
            (Contents::Records(_), _) => Cause::BadRecords,
            (Contents::Increment(_), _) => Cause::BadIncrement,
            (Contents::Certificates { .. }, _) => Cause::BadCertificates,
            (_, "backups" | "catalog" | "pages") => Cause::BadManifest,
            (_, "verified" | "damaged") => Cause::BadMarker,
            _ => Cause::BadDocument,
        };
        if self.rng.percent(30) || verifies {
            self.verify_latest(Reread::default(), &self.normal());
            self.scheduler.settle().await;
        }
        let is_quick = self.rng.percent(30);
        self.reader = None;
        // The reader may be the first to meet the damage.
        let unchecked =
            if !is_quick && self.rng.percent(50) { Some(self.read_history().await) } else { None };
        self.check(is_quick, &self.normal());
        self.scheduler.settle().await;

        self.reader = None;
        let mut served = self.read_history().await;
        served
            .retain(|sequence| unchecked.as_ref().is_none_or(|earlier| earlier.contains(sequence)));
        // The reader also takes copies from the directories of ancestors.
        let has_copy = |sequence| self.shared.lock().buckets[bucket].is_backed_up("", sequence);
        if let Some(sequence) =
            baseline.served.difference(&served).find(|it| !is_lost(it) || has_copy(**it))
        {
            let detail = format!("record {sequence} is not served");
            self.shared.lock().violate((Invariant::Contained, Actor::Reader, cause), detail);
        }

        let newest_first = baseline.restored.clone().rev().skip_while(is_lost);
        let mut newest_run: Vec<u64> = newest_first.take_while(|it| !is_lost(it)).collect();
        let withheld = newest_run.first().map_or(0, |end| self.shared.lock().last_withheld(*end));
        newest_run.retain(|sequence| *sequence > withheld);
        let restored = self.restore_newest().await;
        let is_restored = |sequence: &u64| restored.as_ref().is_ok_and(|it| it.contains(sequence));
        // Another backup may have some of the lost records. If a hole precedes them, they are the
        // newest run.
        if let Ok(records) = &restored
            && is_lost(records.start())
            && !self.shared.lock().buckets[bucket].is_backed_up("", records.start() - 1)
        {
            newest_run.retain(|sequence| sequence >= records.start());
        }
        let opening = self.shared.lock().ledger.opening();
        // A restored chain continues a checkpoint of its own.
        if let Some(sequence) =
            newest_run.iter().find(|it| !is_restored(it) && newest_run[0] > opening)
        {
            let detail = format!("record {sequence} is not restored");
            self.shared.lock().violate((Invariant::Contained, Actor::Restore, cause), detail);
        }

        // Such a restore keeps only the newest object.
        let end = *baseline.restored.end();
        let is_skipped = cause == Cause::BadRecords
            && self.restore(None, Some(1)).await.is_ok_and(|it| *it.end() == end);
        if is_skipped && let Err(error) = self.restore(Some(end), Some(1)).await {
            let kind = (Invariant::Contained, Actor::Restore, Cause::BadSkippedObject);
            self.shared.lock().violate(kind, error);
        }
    }
}
