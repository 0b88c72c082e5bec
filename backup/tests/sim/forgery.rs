//! Runs in which somebody without the key forges a cutoff in the source of a copy.
//!
//! No record has expired, so the copy must not store that cutoff under the destination's key.

use crate::{
    bucket::Bucket,
    contents::split,
    node::Client,
    programs::{CLUSTER, Launch, repository},
    scenario::Simulation,
    scheduler::Process,
    violation::{Actor, Cause, Invariant},
    world::DAY,
};
use cretoai_backup::jobs::{self, Verification};
use cretoai_bucket::commands::create::Subject;
use cretoai_control::archiver::Cutoff;

/// The directories that hold the parts of a verified backup.
const BACKUP_DIRECTORIES: [&str; 6] =
    ["objects", "replicas", "pages", "backups", "catalog", "verified"];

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

    /// The source's longest backup is unencrypted, and the destination is empty. Only the source's
    /// other backups show that its programs would ignore the cutoff.
    pub async fn copy_a_forged_backup(&mut self) {
        self.set_encryption(true);
        self.back_up_and_forge_cutoff().await;
        self.write();
        self.forge_backup().await;

        self.shared.lock().move_to(Bucket::default());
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
        let job = self.job(command, &keyless, async move |_, source| {
            Ok(source.cutoffs().store(&cutoff, Vec::new()).await?)
        });
        self.finish(job).await.unwrap();
    }

    /// Adds an unencrypted backup to the destination. No program continues an encrypted archive
    /// without a key, so the forger makes it in a bucket of its own.
    async fn forge_backup(&mut self) {
        let own = self.shared.with(|world| {
            world.buckets.push(Bucket::default());
            world.buckets.len() - 1
        });
        let command = (Actor::Saboteur, "forge a backup");
        let job = self.job(command, &self.normal(), async move |process, _| {
            let keyless = repository(process, own, &[]);
            let subject = Subject {
                chain_id: process.shared.with(|world| world.ledger.chain_id),
                cluster: CLUSTER.into(),
                node: "0".into(),
                opened_at: keyless.now(),
            };
            let node = Client::open(process, 0);
            let created = jobs::create(&node, &keyless, subject, false).await?;
            let options = Verification::default();
            jobs::verify(&keyless, &created.id, options, || Ok(None::<Process>)).await.map(drop)
        });
        self.finish(job).await.unwrap();

        self.shared.with(|world| {
            let mut forged = std::mem::take(&mut world.buckets[own].objects);
            forged.retain(|path, _| BACKUP_DIRECTORIES.contains(&split(path).1));
            let destination = world.destination;
            world.buckets[destination].objects.append(&mut forged);
            world.log(format_args!("the forged backup is added to bucket {destination}"));
        });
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
