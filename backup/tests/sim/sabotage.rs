//! Runs in which the callers of the trash act late, side by side, or with any bug at all.
//!
//! Holes are expected there. The bucket damages nothing, so after a repair every archived record
//! that has not expired must be readable.

use crate::{
    contents::split,
    faults::Fault,
    programs::Launch,
    rng::Rng,
    scenario::Simulation,
    scheduler::{Disruption, Process, Trigger},
    violation::{Actor, Cause, Invariant},
    world::{DAY, TRASH_DELAY},
};
use anyhow::Result;
use cretoai_backup::{archiver::Nodes, jobs::audit};
use cretoai_bucket::{
    commands::{
        trash::{request_purge, request_removal, request_write},
        watermark::Permit,
    },
    replay::forks::{LATEST, resolve},
    repository::Repository,
};
use cretoai_control::archiver::{SetWatermark, WatermarkSource};
use object_store::path::Path;
use std::{collections::BTreeSet, time::Duration};

/// Returns the faults of a seed if `focus` asks for races, a saboteur or an expiry.
pub fn hostile_faults(seed: u64, focus: &[Fault]) -> Option<Vec<Fault>> {
    let hostile = [Fault::Races, Fault::Saboteur, Fault::Expiry, Fault::AgeChange];
    focus.iter().find(|fault| hostile.contains(fault))?;
    let mut rng = Rng::new(seed, "hostile");
    let drawn = Fault::HARMLESS.into_iter().filter(|_| rng.percent(35));
    Some(drawn.chain([Fault::Races, Fault::RepairCommand]).chain(focus.iter().copied()).collect())
}

#[derive(Clone, Copy, Debug)]
enum Request {
    Remove,
    Overwrite,
    Purge,
    Watermark,
}

/// Claims that the newest backup reaches to the nodes' last record.
async fn propose_watermark(process: &Process, repository: &Repository) -> Result<()> {
    let id = resolve(repository, LATEST).await?;
    let mut claim = repository.backups().view(&id).await?;
    (claim.sequence, claim.chain_hash) = process.shared.with(|world| {
        (world.ledger.end(), world.ledger.get(world.ledger.end()).unwrap().chain_hash)
    });
    let watermark = Permit::of_backup(repository, &id, &claim).await?.watermark(None);
    let request = SetWatermark { source: WatermarkSource::Backup, watermark };
    for node in process.resolve().await.values() {
        node.set_watermark(&request).await?;
    }
    Ok(())
}

impl Simulation {
    pub fn draw_delay(&mut self) -> Trigger {
        let (disruption, most) = self.rng.pick(&[(Disruption::Freeze, 2), (Disruption::Late, 40)]);
        Trigger { disruption, after: self.rng.range(0, most), counts_only_writes: true }
    }

    pub async fn race(&mut self, launch: &Launch) {
        match self.rng.range(0, 5) {
            0 => self.shared.lock().thaw(Duration::ZERO),
            1 => {
                let trigger = self.draw_delay();
                self.disrupt_archiver(trigger);
            }
            2 => {
                self.prune(1, launch);
                self.prune(1, &self.normal());
                self.run_repair();
            }
            _ => {
                self.skip(DAY + DAY / 24).await;
                if self.keys.len() == 1 {
                    self.keys.push(1)
                } else {
                    self.keys.reverse()
                }
                self.stop_services();
                self.supervise();
                let node = self.any_node();
                self.back_up(node, &Launch { trigger: launch.trigger, ..self.normal() });
            }
        }
    }

    /// Draws one object, or some or all of one directory or of the whole bucket.
    fn draw_targets(&mut self) -> Vec<String> {
        let world = self.shared.lock();
        let mut paths = Vec::from_iter(world.buckets[world.destination].objects.keys());
        let directories =
            Vec::from_iter(BTreeSet::from_iter(paths.iter().map(|path| split(path).1)));
        let any = self.rng.choose(&directories).copied().unwrap_or_default();
        match self.rng.pick(&[
            &[any][..],
            &[any],
            &["objects"],
            &["objects", "replicas"],
            &["backups", "catalog", "verified"],
            &[],
        ]) {
            [] => paths.retain(|path| split(path).1 != "trash"),
            chosen => paths.retain(|path| chosen.contains(&split(path).1)),
        }
        let (one, percent) = (self.rng.choose(&paths).copied(), self.rng.pick(&[0, 50, 100]));
        paths
            .into_iter()
            .filter(|path| Some(*path) == one || self.rng.percent(percent))
            .cloned()
            .collect()
    }

    pub fn sabotage(&mut self, launch: &Launch) {
        use Request::*;
        let (request, paths) = (
            self.rng.pick(&[Remove, Remove, Remove, Overwrite, Purge, Watermark]),
            self.draw_targets(),
        );
        self.request(request, paths, launch);
    }

    fn request(&mut self, request: Request, paths: Vec<String>, launch: &Launch) {
        self.job(
            (Actor::Saboteur, &format!("{request:?}")),
            launch,
            async move |process, repository| {
                // Each purge reads all entries that are due.
                let most = if matches!(request, Request::Purge) { 3 } else { usize::MAX };
                for path in paths.into_iter().take(most).map(Path::from) {
                    drop(match request {
                        Request::Remove => request_removal(&repository, &path).await,
                        Request::Overwrite => {
                            request_write(&repository, &path, "garbage".into()).await
                        }
                        Request::Purge => request_purge(&repository, &path).await,
                        Request::Watermark => return propose_watermark(process, &repository).await,
                    });
                }
                Ok(())
            },
        );
    }

    /// A restore delivers the same after all objects have moved to the trash.
    async fn restore_from_trash(&mut self) {
        let Ok(expected) = self.restore_newest().await else { return };
        let mut paths = self
            .shared
            .with(|world| Vec::from_iter(world.buckets[world.destination].objects.keys().cloned()));
        paths
            .retain(|path| ["objects", "replicas", "pages", "continuous"].contains(&split(path).1));
        self.request(Request::Remove, paths, &self.normal());
        self.scheduler.settle().await;
        let restored = self.restore_newest().await;
        if restored.as_ref().ok() != Some(&expected) {
            self.shared.lock().violate(
                (Invariant::Contained, Actor::Trash, Cause::WrongRecords),
                format_args!("{restored:?} instead of {expected:?}"),
            );
        }
    }

    /// Loses the nodes, perhaps empties the trash, and repairs.
    pub async fn end_with_repair(&mut self) {
        self.scheduler.settle().await;
        self.shared.lock().thaw(Duration::ZERO);
        let withdraws = self.faults.iter().any(|it| matches!(it, Fault::Expiry | Fault::AgeChange));
        let empties_trash = self.faults.contains(&Fault::EmptyTrash);
        self.stop_faults().await;
        let is_disputed = empties_trash && self.is_cutoff_disputed().await;
        self.stop_services();
        self.scheduler.settle().await;
        self.shared.lock().nodes.clear();
        if empties_trash {
            self.empty_trash_now(is_disputed).await;
        }
        if withdraws {
            self.end_expiry().await;
        } else if self.rng.percent(60) {
            self.skip(TRASH_DELAY + DAY).await;
            let paths = self.shared.with(|world| {
                let paths = world.buckets[world.destination].objects.keys();
                BTreeSet::from_iter(paths.map(|path| format!("{}/trash/none", split(path).0)))
            });
            self.request(Request::Purge, paths.into_iter().collect(), &self.normal());
            while self.shared.lock().is_busy() {
                self.scheduler.settle().await;
            }
        }
        let repair = self.run_repair();
        drop(self.finish(repair).await);
        let check = self.job((Actor::Check, "check"), &self.normal(), async |_, repository| {
            let audit = audit(&repository, false, None).await?;
            let holes = [audit.report.checked.holes, audit.later_holes].concat();
            let mut readable = BTreeSet::from_iter(audit.report.checked.first..=audit.archived_to);
            readable.retain(|sequence| {
                !holes.iter().any(|hole| (hole.first..=hole.last).contains(sequence))
            });
            Ok(readable)
        });
        let readable = self.finish(check).await.unwrap_or_default();
        self.restore_from_trash().await;
        let mut world = self.shared.lock();
        // A restored chain has no inventory before its first backup.
        let has_backup = world.archived.last() > Some(&world.ledger.opening());
        let lost = world
            .archived
            .difference(&readable)
            .copied()
            .find(|it| has_backup && !world.is_expired(*it));
        if let Some(sequence) = lost {
            world.violate(
                (Invariant::Heals, Actor::Trash, Cause::NotRepaired),
                format_args!("record {sequence} cannot be read"),
            );
        }
        drop(world);
        self.stops();
    }
}
