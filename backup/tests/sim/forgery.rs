//! Runs in which somebody without the key forges a cutoff in the source of a copy.
//!
//! No record has expired, so the copy must not store that cutoff under the destination's key.

use crate::{
    bucket::Bucket,
    programs::{CLUSTER, Launch},
    scenario::Simulation,
    violation::{Actor, Cause, Invariant},
    world::DAY,
};
use cretoai_control::archiver::Cutoff;

impl Simulation {
    /// The source is unencrypted, so only the destination's own backup contradicts its cutoff.
    pub async fn copy_a_forged_cutoff(&mut self) {
        self.set_encryption(false);
        self.back_up_and_forge_cutoff().await;

        self.set_encryption(true);
        self.shared.lock().move_to(Bucket::default());
        self.back_up_new_records().await;
        self.copy_and_judge_cutoff().await;
    }

    fn set_encryption(&mut self, is_encrypted: bool) {
        self.keys = Vec::from_iter(is_encrypted.then_some(0));
        self.shared.lock().is_encrypted = is_encrypted;
    }

    /// Makes a backup so much later that it adds nothing to the previous one's last object.
    async fn back_up_new_records(&mut self) {
        self.skip(2 * DAY).await;
        self.write();
        let backup = self.back_up(0, &self.normal());
        self.finish(backup).await.unwrap();
    }

    /// Backs up a ledger that the nodes keep whole, and adds an unencrypted cutoff in its middle.
    async fn back_up_and_forge_cutoff(&mut self) {
        self.shared.with(|world| (world.max_age, world.node_retention) = (None, 1000));
        self.back_up_new_records().await;
        self.back_up_new_records().await;
        let cutoff = self.shared.with(|world| {
            let sequence = world.ledger.end();
            Cutoff {
                chain_id: world.ledger.chain_id.to_string(),
                cluster: CLUSTER.into(),
                sequence,
                chain_hash: world.ledger.get(sequence).unwrap().chain_hash.to_string(),
                before_ms: world.now_ms(),
                max_age_seconds: DAY.as_secs(),
            }
        });
        self.back_up_new_records().await;
        self.back_up_new_records().await;

        let command = (Actor::Saboteur, "forge a cutoff");
        let keyless = Launch { keys: Vec::new(), trigger: None };
        let job = self.job(command, &keyless, async move |_, repository| {
            Ok(repository.cutoffs().store(&cutoff, Vec::new()).await?)
        });
        self.finish(job).await.unwrap();
    }

    async fn copy_and_judge_cutoff(&mut self) {
        let earlier = self.shared.lock().earlier.unwrap();
        let copy = self.copy(earlier, &self.normal());
        let copied = self.finish(copy).await;
        if let Err(error) = copied {
            self.shared.lock().violate((Invariant::Heals, Actor::Copy, Cause::KeepsFailing), error);
        }
        self.judge_cutoff(Actor::Copy, 0).await;
    }
}
