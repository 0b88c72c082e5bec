//! Runs the steps of `restore --lost-quorum` in order, and decides where a repeated run resumes.
//!
//! The command replaces a chain (the log of records) that has lost its quorum, the number of voting
//! nodes that a decision needs. An annotation, the [`Replacement`], records the progress:
//!
//! 1. `begin` sets it to the chain's ID, which makes the operator fence the chain, so that it
//!    refuses clients. It then verifies that the bucket has the chain's records, and adds the last
//!    verified record to the annotation. Only from then on may volumes be deleted.
//! 2. `replace` deletes the volumes, and requests the restore in `spec.bootstrap`.
//! 3. `finish` waits for the new chain, resubmits the tail, and removes the annotation. The tail is
//!    the records after the last checkpoint, the signed state from which the new chain continues.
//!
//! `keep` lifts the fence instead if the quorum returns before a volume is deleted. The variables
//! `fenced`, `verified` and `restored` hold the annotation's value as these steps change it. A
//! quorum "of keys" is one that responds with its signing keys, even if the fence keeps it from
//! deciding. A loss is the range of decided records that the restore does not bring back.

use super::{
    discard::has_begun,
    environment::Environment,
    fence::is_fenced,
    loss::{LOSS, Losses, highest_reported},
    quorum::{Watch, power_off_question},
    run::{POLL_INTERVAL, Run, SOURCE, annotation_patch},
    volumes::{Volume, inspect_volumes},
};
use crate::{
    commands::{
        establish::{manifest_has_request, request},
        readiness::{is_ready, may_remove_request, show_progress},
        restore::latest_of,
    },
    error::Error,
    recovery_file::failed,
    snapshot::Snapshot,
    status::condition,
    survivors::has_quorum_of_keys,
};
use cretoai_crds::{
    Bootstrap, CretoCluster, CretoClusterStatus,
    conditions::kind,
    replacement::{ANNOTATION, Replacement},
};
use kube::ResourceExt;
use serde_json::{Value, json};
use std::time::Duration;

/// How long a chain may be unready after it has started, or after its fence was lifted.
const STARTUP_GRACE: Duration = Duration::from_secs(120);

/// How a run has ended.
#[derive(Debug)]
pub(super) enum Outcome {
    /// A dry run would have begun a replacement.
    WouldReplace,
    /// A dry run would have resumed the replacement of this chain.
    WouldResume(String),
    /// The quorum has returned, and the fence is lifted. `loss` is that of an earlier replacement
    /// that no run has finished.
    Kept { loss: Option<String> },
    /// A new chain continues the chain `origin`.
    Replaced { origin: String, loss: Option<String> },
}

/// Returns true if the running chain was restored from the `replaced` one.
fn continues(status: &CretoClusterStatus, replaced: &Replacement) -> bool {
    status.restored.as_ref().is_some_and(|restored| restored.chain_id == replaced.chain_id)
}

fn has_lost_quorum(status: &CretoClusterStatus) -> bool {
    let quorum = condition(status, kind::QUORUM);
    // If two of three zones are lost, the operator only knows that it cannot reach them.
    let is_lost = |reason: &str| ["QuorumLost", "NodesUnreachable"].contains(&reason);
    status.bootstrapped && quorum.is_some_and(|quorum| is_lost(&quorum.reason))
}

impl<E: Environment> Run<'_, E> {
    /// Takes the steps that are left, according to the annotation.
    pub(super) async fn recover(&self) -> Result<Outcome, Error> {
        let (snapshot, claims) = self.environment.observe().await?;
        let Some(begun) =
            Replacement::of(&snapshot.cluster).filter(|replacement| replacement.verified.is_some())
        else {
            return self.begin().await;
        };

        if self.args.write_options.dry_run {
            return Ok(Outcome::WouldResume(begun.chain_id));
        }

        let status = snapshot.cluster.status.clone().unwrap_or_default();
        // The status names the old chain until its volumes are deleted, and then none until the
        // new chain starts.
        let awaits_new_chain =
            status.chain_id.as_ref().is_none_or(|running| *running == begun.chain_id);
        if awaits_new_chain {
            let has_chain = status.chain_id.is_some();
            // A quorum that has returned keeps its chain, unless a claim is already being deleted.
            let is_intact = has_chain && !has_begun(&snapshot.cluster, &claims);
            if is_intact && has_quorum_of_keys(&snapshot) {
                return self.keep(&begun).await;
            }
            return self.replace(&begun, has_chain).await;
        }

        // Another chain runs. If it is the restored one and has a quorum, only the last step is
        // left. Otherwise the command starts over for that chain.
        if !continues(&status, &begun) {
            eprintln!("the replacement of chain {} is obsolete: another one runs", begun.chain_id);
            self.patch_unchanged(&begun, |_| Ok(annotation_patch(None))).await?;
        } else if self.stays_without_quorum(&begun).await? {
            Losses::recorded(&snapshot.cluster)?.print();
            eprintln!("the chain that continues chain {} has lost its quorum too", begun.chain_id);
        } else {
            return self.finish(&begun).await;
        }
        self.begin().await
    }

    /// Takes all steps for the running chain, which an earlier run may have fenced. A dry run ends
    /// once the API server has validated the patch that requests the fence.
    async fn begin(&self) -> Result<Outcome, Error> {
        let environment = self.environment;
        let name = self.name;
        let (snapshot, claims) = environment.observe().await?;
        let chain_id = snapshot.cluster.status.as_ref().and_then(|status| status.chain_id.clone());
        let chain_id = chain_id.ok_or_else(|| {
            failed(format!(
                "CretoCluster {name} has no chain; restore with --recovery-file, and without \
                 --lost-quorum"
            ))
        })?;

        let fenced = Replacement { chain_id, verified: None };
        let is_resumed = Replacement::of(&snapshot.cluster).as_ref() == Some(&fenced);
        let watch = Watch::new(&snapshot, is_resumed, &self.args.lost);
        // An earlier run has fenced the chain, and its quorum has returned since.
        if is_resumed && watch.evidence(&snapshot).is_some() {
            return self.keep(&fenced).await;
        }

        check_replaceable(&snapshot.cluster)?;
        watch.check(&snapshot)?;
        let volumes = inspect_volumes(&snapshot, &claims, &self.args.lost)?;
        self.confirm(&snapshot, &volumes, &fenced.chain_id)?;
        if self.args.write_options.dry_run {
            return self
                .patch(annotation_patch(Some(&fenced)))
                .await
                .map(|()| Outcome::WouldReplace);
        }

        let passphrase = environment.passphrase()?;
        if !is_resumed {
            // The prompts may have taken minutes, in which the quorum may have returned.
            watch.check(&environment.observe().await?.0)?;
            self.patch(fence_patch(&snapshot.cluster, &fenced)).await?;
        }

        // The block collects any failure, so that the proxy pods are deleted and `give_up` runs.
        let verified = async {
            let secured = self.secure(&fenced, &watch, &passphrase, highest_reported(&snapshot));
            self.record_verification(&fenced, Box::pin(secured).await?).await
        };
        let verified = verified.await;
        environment.close_bucket().await;

        match verified {
            Ok(verified) => {
                let has_chain = true;
                self.replace(&verified, has_chain).await
            }
            Err(error) => self.give_up(&fenced, &watch, error).await,
        }
    }

    /// Lists what is deleted, and asks the user.
    fn confirm(&self, snapshot: &Snapshot, volumes: &[Volume], chain: &str) -> Result<(), Error> {
        let name = self.name;
        let mut lines = vec![format!(
            "CretoCluster {name} refuses its clients until a restore has replaced chain {chain}. \
             Once the bucket proves the records of the survivors, and the keys are in {}, the \
             nodes' pods, ConfigMap {name}-genesis and these volume claims are deleted:",
            self.args.new_recovery_file(name).display()
        )];
        lines.extend(volumes.iter().map(Volume::describe));
        lines.push(format!("The last record that was reported is {}.", highest_reported(snapshot)));
        lines.extend(has_quorum_of_keys(snapshot).then(|| {
            "A quorum of the validators responds, but does not decide. If a network fault keeps \
             them apart, stop, and repair that instead."
                .to_owned()
        }));
        self.environment.confirm(&lines.join("\n"))?;

        let question = power_off_question(snapshot, &self.args.lost);
        question.map_or(Ok(()), |question| self.environment.confirm(&question))
    }

    /// Ends a run that has failed before its verification was recorded. It keeps a chain whose
    /// quorum has returned, and otherwise tells the user whether clients are still refused.
    async fn give_up(
        &self,
        fenced: &Replacement,
        watch: &Watch<'_>,
        error: Error,
    ) -> Result<Outcome, Error> {
        let name = self.name;
        let chain = &fenced.chain_id;
        let flags = &self.flags;
        match self.environment.observe().await {
            Ok((snapshot, _)) if self.check_unchanged(&snapshot.cluster, fenced).is_ok() => {
                if watch.evidence(&snapshot).is_some() {
                    return self.keep(fenced).await;
                } else if is_fenced(&snapshot.cluster) {
                    eprintln!(
                        "Nothing was deleted, and clients are still refused. Run this again, or \
                         resume chain {chain}:\n  kubectl annotate creto {name} {ANNOTATION}-{flags}"
                    );
                } else {
                    Losses::recorded(&snapshot.cluster)?.print();
                    // The annotation must not stay for an operator that is down or too old, because
                    // a later one would fence a chain that has recovered meanwhile.
                    self.patch_unchanged(fenced, |_| Ok(annotation_patch(None))).await?;
                    eprintln!(
                        "The operator has not fenced chain {chain}, and nothing was deleted."
                    );
                }
            }
            // The annotation has changed, or cannot be read.
            _ => eprintln!(
                "This run has deleted nothing. Chain {chain} may serve clients again; see `{}`.",
                self.status_command()
            ),
        }
        Err(error)
    }

    /// Lifts the fence of a chain whose quorum has returned, and waits until it serves clients.
    async fn keep(&self, begun: &Replacement) -> Result<Outcome, Error> {
        let environment = self.environment;
        let chain = &begun.chain_id;
        eprintln!(
            "a quorum of chain {chain} responds, and no volume is deleted; lifting the fence"
        );
        // This chain stays, so it loses nothing. Only the losses of earlier replacements are
        // reported.
        let losses = Losses::recorded(&self.cluster(begun).await?)?.with(chain, None);
        // The patch removes the recorded losses, and the wait below may fail, so they are printed
        // first.
        losses.print();
        self.patch_unchanged(begun, |_| Ok(annotation_patch(None))).await?;

        let deadline = environment.elapsed() + STARTUP_GRACE;
        while !self.args.write_options.dry_run
            && !environment.cluster().await?.status.as_ref().is_some_and(is_ready)
        {
            if environment.elapsed() > deadline {
                return Err(failed(format!(
                    "the fence is lifted, but chain {chain} is not ready yet; see `{}`, and run \
                     this again only if its validators cannot form a quorum",
                    self.status_command()
                )));
            }
            environment.sleep(POLL_INTERVAL).await;
        }
        Ok(Outcome::Kept { loss: losses.line() })
    }

    /// Takes the steps after the verification. `has_chain` is false once an earlier run has deleted
    /// the volumes.
    async fn replace(&self, verified: &Replacement, has_chain: bool) -> Result<Outcome, Error> {
        if has_chain {
            eprintln!("deleting the volumes of chain {}", verified.chain_id);
        }
        self.environment.prepare_restore().await?;
        self.discard(verified).await?;
        self.finish(&self.request_restore(verified).await?).await
    }

    /// Requests the restore, which the API server accepts only once the status has no chain.
    /// Returns the annotation, which from then on names the chain that is restored: the operator
    /// starts no other.
    async fn request_restore(&self, verified: &Replacement) -> Result<Replacement, Error> {
        // `SOURCE` is set if the replaced chain was itself restored and has no backup yet. Its
        // origin, the chain that it continued, is then restored again.
        let source = self.cluster(verified).await?.annotations().get(SOURCE).cloned();
        let chain_id = source.unwrap_or_else(|| verified.chain_id.clone());
        let restored = Replacement { chain_id, ..verified.clone() };

        let change = |live: &CretoCluster| {
            let requested = live
                .spec
                .bootstrap
                .as_ref()
                .and_then(|bootstrap| bootstrap.recovery.chain_id.as_ref());
            // An existing request for this chain stays, because the user may have corrected one
            // that failed. But if the chain's origin is restored instead, the existing request is
            // that of the earlier restore, which may have limits, so it is replaced.
            let is_requested = requested == Some(&verified.chain_id);
            let restores_origin = restored != *verified;
            let mut patch = if is_requested && !restores_origin {
                json!({})
            } else {
                let mut new = live.clone();
                let recovery = latest_of(self.args, live, &restored.chain_id)?;
                new.spec.bootstrap = Some(Bootstrap { recovery });
                // The last argument makes the new chain continue the restored one's anchor log, the
                // log of hashes that outside witnesses sign.
                request(live, &new, Some(&restored.chain_id))
            };
            patch["metadata"]["annotations"][ANNOTATION] = json!(restored.to_string());
            Ok(patch)
        };
        self.patch_unchanged(verified, change).await?;
        Ok(restored)
    }

    /// Returns true if the new chain has no quorum for longer than its start can explain.
    async fn stays_without_quorum(&self, restored: &Replacement) -> Result<bool, Error> {
        let deadline = self.environment.elapsed() + STARTUP_GRACE;
        let mut has_announced = false;
        while self.cluster(restored).await?.status.as_ref().is_some_and(has_lost_quorum) {
            if !has_announced {
                has_announced = true;
                eprintln!("waiting {} s for a quorum of the new chain", STARTUP_GRACE.as_secs());
            }
            if self.environment.elapsed() > deadline {
                return Ok(true);
            }
            self.environment.sleep(POLL_INTERVAL).await;
        }
        Ok(false)
    }

    /// Waits for the new chain, resubmits the tail, and removes what the recovery has added.
    async fn finish(&self, restored: &Replacement) -> Result<Outcome, Error> {
        let cluster = self.wait_until_restored(restored).await?;
        let loss = Losses::recorded(&cluster)?.line();
        self.environment.resubmit().await?;

        let mut patch = annotation_patch(None);
        // The request stays only if it carries the warning that the bucket cannot be written.
        if cluster.status.as_ref().is_some_and(may_remove_request) {
            patch["spec"] = json!({ "bootstrap": Value::Null });
        }
        self.patch(patch).await?;
        Ok(Outcome::Replaced { origin: restored.chain_id.clone(), loss })
    }

    /// Waits until a chain that continues the replaced one is ready.
    async fn wait_until_restored(&self, restored: &Replacement) -> Result<CretoCluster, Error> {
        let environment = self.environment;
        let started = self.environment.elapsed();
        let mut shown = String::new();
        let mut has_warned = false;

        loop {
            let cluster = self.cluster(restored).await?;
            let status = cluster.status.clone().unwrap_or_default();
            if status.bootstrapped && !continues(&status, restored) {
                return Err(failed(format!(
                    "the running chain does not continue chain {}; see `{}`",
                    restored.chain_id,
                    self.status_command()
                )));
            }
            if is_ready(&status) {
                return Ok(cluster);
            }

            show_progress(&status, &mut shown);
            let waited = environment.elapsed().saturating_sub(started);
            if has_lost_quorum(&status) && waited > STARTUP_GRACE && !has_warned {
                has_warned = true;
                eprintln!(
                    "the new chain has no quorum; if it does not return, stop this command, and run \
                     it again to replace that chain too"
                );
            }
            if waited > self.args.timeout.unsigned_abs() {
                return Err(failed(format!(
                    "the new chain is not ready yet; see `{}`, and run this again to resubmit the \
                     last events",
                    self.status_command()
                )));
            }
            environment.sleep(POLL_INTERVAL).await;
        }
    }
}

/// Returns the patch that makes the operator fence the chain. If that takes over an unfinished
/// replacement, the patch keeps the loss recorded for it, so that this run reports it again.
fn fence_patch(cluster: &CretoCluster, fenced: &Replacement) -> Value {
    let mut patch = annotation_patch(Some(fenced));
    if Replacement::of(cluster).is_some_and(|unfinished| unfinished.verified.is_some()) {
        patch["metadata"]["annotations"][LOSS] = json!(cluster.annotations().get(LOSS));
    }
    patch
}

/// Fails if the operator could not fence, back up or restore this cluster.
fn check_replaceable(cluster: &CretoCluster) -> Result<(), Error> {
    let name = cluster.name_any();
    let spec = &cluster.spec;

    let blocker = if spec.backup.is_none() {
        return Err(Error::NoDestination(name));
    } else if spec.members.is_some() {
        "has validators elsewhere, which cannot be fenced from here; restore under another name"
    } else if spec.paused || spec.hibernate {
        "is paused or hibernates; set spec.paused and spec.hibernate to false"
    } else if manifest_has_request(cluster) {
        "has spec.bootstrap in its manifest, which would undo this restore; remove it there"
    } else {
        return Ok(());
    };
    Err(failed(format!("CretoCluster {name} {blocker}")))
}
