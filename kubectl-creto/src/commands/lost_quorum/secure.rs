//! The step of `restore --lost-quorum` before anything is deleted: saves the chain's records in the
//! bucket, and its keys in a recovery file.
//!
//! It starts once the chain is fenced, which means that it refuses clients. It succeeds only if the
//! bucket has every record of every readable volume, and the user has accepted any known loss.
//!
//! The recovery file is an encrypted copy of the cluster's spec and Secrets. The survivors are the
//! validators (the voting nodes) that still respond. They are too few for a quorum, the number that
//! a decision needs, and the step fails as soon as a quorum returns. Each attempt does this:
//!
//! 1. It backs up the survivors.
//! 2. It proves the bucket: it downloads and verifies the records, from the oldest one on any
//!    volume.
//! 3. It asks the user to accept the loss of records that were reported, but are not in the bucket.
//! 4. It reads the volumes again. If they have gained records, or the loss has grown, another
//!    attempt follows.

use super::{
    environment::{Environment, NO_RECORDS, Proof},
    fence::pending_fence_step,
    loss::{Loss, describe, highest_reported},
    quorum::Watch,
    run::{POLL_INTERVAL, Run, Verification},
    volumes::{Volume, inspect_volumes, unproved},
};
use crate::{error::Error, recovery_file::failed, snapshot::Snapshot};
use age::secrecy::SecretString;
use cretoai_control::api::Role;
use cretoai_crds::replacement::Replacement;
use std::time::Duration;

const FENCE_TIMEOUT: Duration = Duration::from_secs(180);
/// The interval at which the nodes are polled for a returned quorum during a long step.
const WATCH_INTERVAL: Duration = Duration::from_secs(5);
/// The number of backups to try. A validator that returns may have further records.
const BACKUP_ATTEMPTS: usize = 3;

/// Returns the volumes with records that the chain itself has decided. A restored chain's nodes may
/// have only those of its origin, the chain that it was restored from.
fn with_own_records<'a>(snapshot: &Snapshot, volumes: &'a [Volume]) -> Vec<&'a Volume> {
    let restored = snapshot.cluster.status.as_ref().and_then(|status| status.restored.as_ref());
    let start = restored.map_or(0, |restored| restored.sequence.unsigned_abs());
    volumes
        .iter()
        .filter(|volume| volume.records().is_some_and(|records| *records.end() > start))
        .collect()
}

/// Returns true if a backup could read this volume. A backup skips learners, which are nodes
/// without a validator's key, and would time out if it found only those.
fn is_backup_source(snapshot: &Snapshot, volume: &Volume) -> bool {
    snapshot
        .node_statuses
        .get(&volume.pod)
        .into_iter()
        .flatten()
        .any(|node| node.role != Role::Learner)
}

impl<E: Environment> Run<'_, E> {
    /// Waits until the chain can acknowledge nothing more. Returns its volumes at that moment.
    async fn fenced_volumes(
        &self,
        fenced: &Replacement,
        watch: &Watch<'_>,
    ) -> Result<(Snapshot, Vec<Volume>), Error> {
        let deadline = self.environment.elapsed() + FENCE_TIMEOUT;
        let mut shown = String::new();

        loop {
            let (snapshot, claims) = self.environment.observe().await?;
            self.check_unchanged(&snapshot.cluster, fenced)?;
            watch.check(&snapshot)?;
            let volumes = inspect_volumes(&snapshot, &claims, &self.args.lost)?;
            let Some(awaited) = pending_fence_step(&snapshot, &volumes) else {
                return Ok((snapshot, volumes));
            };

            if self.environment.elapsed() > deadline {
                return Err(failed(format!("gave up waiting until {awaited}")));
            }
            if awaited != shown {
                eprintln!("waiting until {awaited}");
                shown = awaited;
            }
            self.environment.sleep(POLL_INTERVAL).await;
        }
    }

    /// Runs a long step, and fails as soon as the quorum returns. Clients would otherwise be
    /// refused for as long as a backup waits for its bucket.
    async fn while_lost<T>(
        &self,
        watch: &Watch<'_>,
        step: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, Error> {
        let returned = async {
            loop {
                self.environment.sleep(WATCH_INTERVAL).await;
                // A failed read is ignored here. If it lasts, `fenced_volumes` reports it after the
                // step.
                if let Ok((snapshot, _)) = self.environment.observe().await {
                    watch.check(&snapshot)?;
                }
            }
        };

        tokio::select! {
            biased;
            result = step => result,
            result = returned => result,
        }
    }

    /// Has the user accept the warnings of `proof`, and the `description` of what the new chain
    /// lacks. `has_lost_records` says that some of that is in neither the bucket nor a volume.
    fn confirm_loss(
        &self,
        proof: &Proof,
        description: Option<&str>,
        has_lost_records: bool,
    ) -> Result<(), Error> {
        let mut questions = proof.questions.clone();
        questions.extend(description.map(str::to_owned));
        if has_lost_records {
            questions.push(
                "They were reported as final, but neither the bucket nor a readable volume has \
                 them. If a lost volume was retained, stop, and bring it back."
                    .to_owned(),
            );
        }

        if questions.is_empty() {
            return Ok(());
        }
        self.environment.confirm(&questions.join("\n"))
    }

    /// Backs up the survivors until the bucket proves all their records, and has the user accept
    /// the loss of any later ones. `reported` is the highest sequence (the number of a record) that
    /// this run has seen. `fenced` is the annotation that requests the fence, which must stay
    /// unchanged.
    pub(super) async fn secure(
        &self,
        fenced: &Replacement,
        watch: &Watch<'_>,
        passphrase: &SecretString,
        mut reported: u64,
    ) -> Result<Verification, Error> {
        let environment = self.environment;
        let (mut snapshot, mut volumes) = self.fenced_volumes(fenced, watch).await?;
        let bucket = environment.open_bucket(&snapshot.cluster, passphrase).await?;

        let mut failure = String::new();
        for _ in 0..BACKUP_ATTEMPTS {
            reported = reported.max(highest_reported(&snapshot));
            let own = with_own_records(&snapshot, &volumes);
            if own.iter().any(|volume| is_backup_source(&snapshot, volume)) {
                self.while_lost(watch, environment.back_up()).await?;
            }

            // The origin is the chain that this one was restored from. It may be restored again in
            // this chain's place, but only if no volume has a record that this chain has decided.
            let restored =
                snapshot.cluster.status.as_ref().and_then(|status| status.restored.as_ref());
            let origin = if own.is_empty() { restored } else { None };
            let first = volumes.iter().filter_map(|volume| Some(*volume.records()?.start())).min();
            let proof = environment.prove(
                &bucket,
                &snapshot.cluster,
                &fenced.chain_id,
                origin,
                first.unwrap_or(NO_RECORDS),
            );
            let proof = self.while_lost(watch, proof).await?;

            let loss = Loss::beyond(&proof, reported);
            // `unproved` describes a volume with records outside of the verified range, if there is
            // one.
            let was_proved = unproved(&volumes, &proof.records).is_none();
            let description = describe(&proof, loss.as_ref());
            // A proof that misses records of a volume deletes nothing, so the user is not asked.
            if was_proved {
                self.confirm_loss(&proof, description.as_deref(), loss.is_some())?;
            }

            // This comes last, because the nodes may have moved on during all of the above.
            let earlier = volumes;
            (snapshot, volumes) = self.fenced_volumes(fenced, watch).await?;
            // The user's answer holds only if the loss is still the one that was shown.
            let is_accepted = was_proved
                && Loss::beyond(&proof, reported.max(highest_reported(&snapshot))) == loss;
            let Some(gap) = unproved(&volumes, &proof.records) else {
                if is_accepted {
                    let (first, last) = proof.records.into_inner();
                    eprintln!("verified records {first} to {last} in the bucket");
                    let claims = volumes.into_iter().filter_map(|volume| volume.uid).collect();
                    let source = proof.chain_id;
                    return Ok(Verification { source, last, claims, loss: description });
                }
                failure = "the nodes keep reporting later records".into();
                continue;
            };
            failure = format!(
                "{gap}; `kubectl creto repair` may fill the gap, or else keep these volumes and \
                 restore under another name"
            );
            // Another backup can close the gap only if the volumes have changed.
            if volumes == earlier {
                break;
            }
        }
        Err(failed(failure))
    }
}
