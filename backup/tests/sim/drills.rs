//! What an administrator does beside the routine: drills, holds, and the retirement of keys.

use crate::{
    bucket::{Bucket, Harm},
    contents::split,
    programs::{Launch, backup_key},
    scenario::{ROUND, Simulation},
    scheduler::{Disruption, Trigger},
    violation::{Actor, Cause, Invariant},
};
use cretoai_backup::jobs::audit;
use cretoai_bucket::{
    format::point::Point,
    replay::forks::{LATEST, resolve},
};
use jiff::Timestamp;
use std::{collections::BTreeSet, ops::RangeInclusive};

/// What can be recovered from the healthy bucket.
pub struct Baseline {
    pub served: BTreeSet<u64>,
    pub restored: RangeInclusive<u64>,
}

impl Simulation {
    fn draw_outage(&mut self) -> Trigger {
        let disruption = self.rng.pick(&[Disruption::FailBefore, Disruption::Outage(8)]);
        Trigger { disruption, after: self.rng.range(0, 60), counts_only_writes: false }
    }

    /// Restores to a checkpoint while the archiver is at work. It may fail, but not be wrong.
    pub async fn drill(&mut self) {
        self.scheduler.run_for(ROUND).await;
        if !self.is_steady().await {
            return;
        }
        let points = self.shared.with(|world| {
            let end = world.buckets[world.destination].archived_end;
            world.ledger.checkpoints(world.ledger.opening() + 1, end)
        });
        let Some(&end) = self.rng.choose(&points) else { return };
        let time_ms = self.shared.lock().ledger.get(end).unwrap().record.proposal.time_ms;
        let time = Point::Time(Timestamp::from_millisecond(time_ms.cast_signed()).unwrap());
        let point = self.rng.pick(&[Point::Sequence(end), time]);
        let trigger = self.rng.percent(50).then(|| self.draw_outage());
        self.write();
        let requests = self.rng.range(1, 12);
        self.scheduler.run(ROUND, requests).await;
        drop(self.restore_to(Some((end, point)), None, &Launch { trigger, ..self.normal() }).await);
    }

    /// A reader that has met an outage serves as much afterwards as one that has not.
    pub async fn read_through_outage(&mut self) {
        self.reader = None;
        let mut expected = self.read_history().await;
        let undisturbed = self.reader.take();
        let trigger = Some(self.draw_outage());
        let reader = self.start_reader(&Launch { trigger, ..self.normal() });
        let program = reader.process.id;
        self.reader = Some(reader);
        self.read_history().await;
        self.shared.lock().programs[program].trigger = None;
        let served = self.read_history().await;
        // A new reader uses a manifest until it finds that one of its pages has lost both copies.
        // The reader without an outage must then be asked again, since it has found that too.
        if !expected.is_subset(&served)
            && self.shared.with(|world| world.buckets[world.destination].has_lost_page())
        {
            let disturbed = std::mem::replace(&mut self.reader, undisturbed);
            let still_served = self.read_history().await;
            expected.retain(|sequence| still_served.contains(sequence));
            self.reader = disturbed;
        }
        if let Some(sequence) = expected.difference(&served).next() {
            let kind = (Invariant::Heals, Actor::Reader, Cause::KeepsFailing);
            self.shared.lock().violate(kind, format_args!("record {sequence} is not served"));
        }
    }

    pub async fn toggle_hold(&mut self) {
        let holds = self.rng.percent(70);
        self.set_hold(holds).await;
    }

    /// Holds the newest backup, or else releases all.
    pub async fn set_hold(&mut self, holds: bool) {
        let command = (Actor::Repair, if holds { "hold latest" } else { "release" });
        let job = self.job(command, &self.normal(), async move |_, repository| {
            if holds {
                return Ok(repository.backups().hold(&resolve(&repository, LATEST).await?).await?);
            }
            for id in repository.markers().held().await? {
                repository.markers().release(&id).await?;
            }
            Ok(())
        });
        drop(self.finish(job).await);
    }

    /// The current key and those that `check` lists recover as much as all keys do.
    pub async fn retire_keys(&mut self, baseline: &Baseline) {
        if self.keys.len() < 2 {
            return;
        }
        let check = self.job((Actor::Check, "check"), &self.normal(), async |_, repository| {
            Ok(audit(&repository, true, None).await?.inventory.needed_keys())
        });
        let (needed, all) = (self.finish(check).await.unwrap(), self.keys.clone());
        self.keys.retain(|key| {
            Some(key) == all.last() || needed.iter().any(|it| it.key == backup_key(*key).id())
        });
        if self.keys != all {
            self.judge_recovery(baseline, (Actor::Check, Cause::UnlistedKey)).await;
        }
        self.keys = all;
    }

    /// A copy that no node can complete recovers as much as its source does.
    pub async fn copy_without_nodes(&mut self, baseline: &Baseline) {
        let source = self.shared.with(|world| {
            let source = world.destination;
            let Bucket { mut objects, archived_end, .. } = world.buckets[source].clone();
            // Another tool has begun the copy, and has broken off in its last object.
            objects.retain(|path, object| {
                object.is_intact() && split(path).1 == "objects" && self.rng.percent(50)
            });
            let truncated = objects.keys().next_back().cloned();
            (world.earlier, world.destination) = (Some(source), world.buckets.len());
            world.buckets.push(Bucket { objects, archived_end, ..Bucket::default() });
            if let Some(path) = truncated {
                world.damage(world.destination, &path, Harm::Truncated);
            }
            source
        });
        let copied = loop {
            let copy = self.copy(source, &self.normal());
            let copied = self.finish(copy).await;
            let text = copied.as_ref().err().map(ToString::to_string).unwrap_or_default();
            let advice =
                text.split('`').find_map(|part| part.strip_prefix("cretoai-backup release "));
            let Some((id, chain)) = advice.and_then(|rest| rest.split_once(" --chain-id ")) else {
                break copied;
            };
            let release = self.release_in(source, chain.parse().unwrap(), id.to_owned());
            self.finish(release).await.unwrap();
        };
        match copied {
            Ok(()) => self.judge_recovery(baseline, (Actor::Copy, Cause::NoCopy)).await,
            Err(error) => {
                let kind = (Invariant::Heals, Actor::Copy, Cause::KeepsFailing);
                self.shared.lock().violate(kind, error);
            }
        }
        self.shared.with(|world| (world.earlier, world.destination) = (None, source));
    }

    /// The newest backup leaves only its objects. A copy may fail then, but must not retire its
    /// source without them.
    pub async fn copy_after_losing_a_backup(&mut self) {
        let source = self.shared.with(|world| {
            let (source, markers) =
                (world.destination, format!("{}/verified/", world.ledger.chain_id));
            let bucket = &world.buckets[source];
            let newest = bucket.listed(&markers).map(|(path, _)| split(path).2).max();
            let mut lost = Vec::from_iter(bucket.objects.keys().cloned());
            lost.retain(|path| newest.is_some_and(|id| path.contains(id)));
            for path in lost {
                world.damage(source, &path, Harm::Lost);
            }
            (world.earlier, world.destination) = (Some(source), world.buckets.len());
            world.buckets.push(Bucket::default());
            source
        });
        let copy = self.copy(source, &self.normal());
        drop(self.finish(copy).await);
    }

    async fn judge_recovery(&mut self, baseline: &Baseline, (actor, cause): (Actor, Cause)) {
        self.reader = None;
        let (served, restored) = (self.read_history().await, self.restore_newest().await.ok());
        self.reader = None;
        let mut world = self.shared.lock();
        let is_restored = |it: &u64| restored.as_ref().is_some_and(|records| records.contains(it));
        let unrestored = baseline.restored.clone().filter(|sequence| !is_restored(sequence));
        let mut lacking = baseline.served.difference(&served).copied().chain(unrestored);
        if let Some(sequence) = lacking.find(|sequence| !world.is_expired(*sequence)) {
            let detail = format!("record {sequence} is no longer recovered");
            world.violate((Invariant::LastCopy, actor, cause), detail);
        }
    }
}
