//! The nodes of a chain return after it was restored elsewhere, and make one more backup.

use crate::{
    ledger::Ledger,
    node::Node,
    programs::latest,
    scenario::Simulation,
    violation::{Actor, Cause, Invariant},
};
use cretoai_bucket::{
    BackupError,
    commands::{restore::run_preflight, rollback::Family},
};
use std::{
    mem::{replace, take},
    time::Duration,
};

impl Simulation {
    /// The restored chain must stay the current one, and keep all its records. The two have forked
    /// only if the old one has accepted more.
    pub async fn return_old_chain(&mut self) {
        let old = self.shared.lock().ledger.clone();
        if !self.is_steady().await || old.end() != self.shared.lock().ledger.end() {
            return;
        }
        let (old_id, first) = (old.chain_id, self.shared.lock().nodes[0].first);
        self.lose_all_nodes(30).await;
        let new_id = self.shared.lock().ledger.chain_id;
        if new_id == old_id {
            return;
        }
        let backup = self.back_up(0, &self.normal());
        let is_backed_up = self.finish(backup).await.is_ok();
        self.stop_services();
        self.skip(Duration::from_hours(2)).await;
        let writes = self.rng.percent(50);
        if self.back_up_abandoned(old, first, writes).await && is_backed_up {
            let job = self.job((Actor::Restore, "descend"), &self.normal(), async move |_, new| {
                let stale =
                    run_preflight(async || Ok(new.of_chain(old_id)), &latest(), |_| ()).await?;
                let is_refused = matches!(stale.decision, Err(BackupError::Rollback(_)));
                let family = Family::read(&[(old_id, new.of_chain(old_id)), (new_id, new)]).await?;
                Ok((family.descend(&[old_id, new_id]).await?.unwrap(), is_refused))
            });
            let (descent, is_refused) = self.finish(job).await.unwrap();
            if !is_refused || (descent.newest, descent.fork.is_some()) != (new_id, writes) {
                let kind = (Invariant::Contained, Actor::Restore, Cause::WrongDescent);
                self.shared.lock().violate(kind, format_args!("{descent:?}"));
            }
        }
        self.supervise();
    }

    /// Runs a backup of `old` from a node that starts at `first`. Returns whether it succeeds.
    async fn back_up_abandoned(&mut self, old: Ledger, first: u64, writes: bool) -> bool {
        let directory = old.chain_id.to_string();
        let (own, (archived_end, intact)) = self.shared.with(|world| {
            world.log("the old chain returns");
            world.is_abandoned = true;
            let bucket = &world.buckets[world.destination];
            let before = (bucket.archived_end, bucket.intact_records(world.ledger.end()));
            let own = (
                replace(&mut world.ledger, old),
                replace(&mut world.nodes, vec![Node::new(first)]),
                take(&mut world.orders),
                take(&mut world.operator),
                take(&mut world.awaited_archives),
            );
            (own, before)
        });
        if writes {
            self.write();
        }
        let backup = self.back_up(0, &self.normal());
        let is_verified = self.finish(backup).await.is_ok();

        let world = &mut *self.shared.lock();
        (world.ledger, world.nodes, world.orders, world.operator, world.awaited_archives) = own;
        world.is_abandoned = false;
        let bucket = &mut world.buckets[world.destination];
        bucket.archived_end = archived_end;
        for (path, object) in bucket.objects.iter_mut().chain(&mut bucket.deleted) {
            if path.starts_with(&directory) {
                object.contents.truncate(world.ledger.opening());
            }
        }
        let left = bucket.intact_records(world.ledger.end());
        let is_lost =
            |it: &u64| intact[*it as usize] && !left[*it as usize] && !world.is_expired(*it);
        if let Some(sequence) = (1..=world.ledger.end()).find(is_lost) {
            let detail = format!("the old chain has deleted the last copy of record {sequence}");
            world.violate((Invariant::LastCopy, Actor::Prune, Cause::NoCopy), detail);
        }
        is_verified
    }
}
