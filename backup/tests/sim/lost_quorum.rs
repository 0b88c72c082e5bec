//! The chain loses its quorum, and a survivor is backed up.

use crate::{
    bucket::Harm,
    contents::KEYS,
    node::Node,
    programs::{backup_key, latest},
    scenario::Simulation,
    violation::{Actor, Cause, Invariant},
};
use cretoai_bucket::commands::restore::run_preflight;
use std::time::Duration;

impl Simulation {
    /// The survivor's tail must outlast a later backup without one, its prune, and one lost object.
    /// If the key changes in between, the tail must be stored under the new one.
    pub async fn back_up_survivor(&mut self) {
        for has_tail in [true, false] {
            self.shared.lock().nodes = vec![Node { has_tail, ..Node::new(1) }];
            let next_key = self.keys.last().map(|key| key + 1);
            self.keys.extend(next_key.filter(|key| !has_tail && *key < KEYS));
            let backup = self.back_up(0, &self.normal());
            if self.finish(backup).await.is_err() {
                return;
            }
            tokio::time::advance(Duration::from_hours(25)).await;
        }
        let key = self.keys.last().map(|key| backup_key(*key).id().to_string()).unwrap_or_default();
        let end = self.shared.with(|world| {
            let (bucket, tails) = (world.destination, format!("{}/tails/", world.ledger.chain_id));
            let paths = world.buckets[bucket].listed(&tails).map(|(path, _)| path.clone());
            let (current, earlier): (Vec<_>, Vec<_>) = paths.partition(|path| path.ends_with(&key));
            // The copies under an earlier key are as good as lost once that key is retired.
            for path in current.iter().take(1).chain(&earlier) {
                world.damage(bucket, path, Harm::Lost);
            }
            world.ledger.end()
        });
        let job = self.job((Actor::Restore, "preflight"), &self.normal(), async |_, repository| {
            let outcome = run_preflight(async || Ok(repository.clone()), &latest(), |_| ()).await?;
            Ok(outcome.approved()?.1.tail.map(|tail| tail.records.last))
        });
        let last = self.finish(job).await;
        if last.as_ref().ok() != Some(&Some(end + 2)) {
            let kind = (Invariant::LastCopy, Actor::Restore, Cause::NoCopy);
            self.shared.lock().violate(kind, format_args!("the tail ends with {last:?}"));
        }
    }
}
