//! The [`Environment`] in which `restore --lost-quorum` acts on a real cluster and its bucket.
//!
//! That command replaces a chain (the log of records) that has too few validators left, with one
//! that is restored from the bucket. It deletes the old volumes only after a `Proof`: this machine
//! has downloaded their records from the bucket, and verified them.
//!
//! A restored chain continues its origin, the earlier chain, from a checkpoint, which is a state
//! that a quorum of validators has signed. The records after that checkpoint are the tail. The
//! admin key signs the genesis, the document that starts a chain.

use super::environment::{Environment, NO_RECORDS, Objects, Proof};
use crate::{
    access::{Scope, limited},
    commands::{
        accidental::delete,
        backup::{Backup, backup},
        bucket_access::{
            bucket::Reader,
            source::{ConnectOptions, Connector, Pods},
        },
        confirm,
        existing::is_generated,
        inspect::inspect,
        restore::{Restore, latest_of, volume_size},
    },
    error::Error,
    recovery_file::{RecoveryFile, failed, new_passphrase},
    snapshot::{self, CLUSTER, Snapshot},
    times::to_kubernetes,
};
use age::secrecy::SecretString;
use cretoai_bucket::{
    BackupError,
    commands::restore::{Form, Intent, Request, run_preflight},
    replay::forks::LATEST,
};
use cretoai_crds::{CretoCluster, Restored};
use k8s_openapi::api::{
    apps::v1::StatefulSet,
    core::v1::{ConfigMap, PersistentVolumeClaim, Pod, Secret},
};
use kube::{
    ResourceExt,
    api::{ListParams, Patch},
};
use serde_json::{Value, json};
use std::{
    cell::Cell,
    time::{Duration, Instant},
};

/// The annotation that names the CretoCluster for which a key was generated.
const CLUSTER_UID: &str = "cretoai.io/cluster-uid";
/// The least time between two lines about the progress of a verification.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);

/// The connection to one CretoCluster. `R` resubmits the tail to the cluster that it is given.
pub(super) struct Kubernetes<'a, R> {
    scope: &'a Scope,
    args: &'a Restore,
    /// The name and the UID of the CretoCluster.
    name: &'a str,
    uid: Option<String>,
    resubmit: R,
    /// The pods through which the bucket is read.
    relays: Cell<Pods>,
    started: Instant,
}

impl<'a, R> Kubernetes<'a, R> {
    pub(super) fn new(
        scope: &'a Scope,
        args: &'a Restore,
        (name, uid): (&'a str, Option<String>),
        resubmit: R,
    ) -> Self {
        Self { scope, args, name, uid, resubmit, relays: Cell::default(), started: Instant::now() }
    }

    async fn claims(&self) -> Result<Vec<PersistentVolumeClaim>, Error> {
        let api = self.scope.api();
        let all = ListParams::default();
        Ok(limited("listing volume claims", api.list(&all)).await?.items)
    }

    /// Lists the cluster's pods of one program.
    async fn pods(&self, program: &str) -> Result<Vec<Pod>, Error> {
        let labels = format!("{CLUSTER}={},app.kubernetes.io/name={program}", self.name);
        let api = self.scope.api();
        let parameters = ListParams::default().labels(&labels);
        Ok(limited("listing pods", api.list(&parameters)).await?.items)
    }

    /// Checks the restore of a chain as its Job will, and verifies its records from `first` on.
    /// Also returns the checkpoint from which the new chain would continue.
    async fn prove_chain(
        &self,
        reader: &Reader,
        cluster: &CretoCluster,
        chain_id: &str,
        first: u64,
    ) -> Result<(Proof, u64), BackupError> {
        let invalid = |error: &dyn std::fmt::Display| BackupError::Settings(error.to_string());
        let recovery = latest_of(self.args, cluster, chain_id).map_err(|error| invalid(&error))?;
        let chain = chain_id.parse().map_err(|error| invalid(&error))?;

        let request = self.args.request(Intent { form: Form::RecoveryFile, ..Intent::default() });
        // The inspection and the proof both read the backup's newest object, so it is kept in
        // memory.
        let request = Request { keeps_newest_object: true, ..request };
        let inspection =
            inspect(reader, &recovery, &cluster.spec, request, "kubectl creto resubmit");
        let inspection = Box::pin(inspection).await?;
        let is_partial = false;
        if volume_size(Some(cluster.spec.storage.size.clone()), inspection.bytes, is_partial)
            .is_err()
        {
            return Err(BackupError::Settings(format!(
                "the backup needs at least {} MiB on each volume; raise spec.storage.size",
                inspection.bytes >> 20
            )));
        }

        let preflight = match inspection.contents {
            Some(preflight) => *preflight,
            // The inspection only warns of a backup that it cannot read. A proof needs the
            // contents, so the preflight (the check of the bucket) runs again, and now its failure
            // is an error.
            None => {
                let request = Request { id: LATEST.into(), ..Request::default() };
                let open = async || reader.repository(chain);
                Box::pin(run_preflight(open, &request, |_| ())).await?.contents?
            }
        };
        let checkpoint = *preflight.records.end();
        let questions = inspection.questions;
        // A tail is not resubmitted if an erasure order, with which the admins withhold entries
        // from all reads, may hide its events.
        let withholds_tail = preflight.has_tail() && preflight.may_hide_tail;
        let withheld_from = if withholds_tail { Some(checkpoint + 1) } else { None };

        let shown = Cell::new(Instant::now());
        let show_progress = |sequence: u64| {
            if shown.get().elapsed() >= PROGRESS_INTERVAL {
                eprintln!("verifying the bucket: at record {sequence} of {checkpoint}");
                shown.set(Instant::now());
            }
        };

        let proved = preflight.prove(first, show_progress).await?;
        let chain_id = chain_id.into();
        let records = proved.records;
        let time = proved.time.map(to_kubernetes).transpose()?;
        Ok((Proof { chain_id, records, time, withheld_from, questions }, checkpoint))
    }

    /// Deletes a pod without a grace period. One that is gone already is no error.
    async fn force_delete(&self, pod: &Pod) -> Result<(), Error> {
        let api = self.scope.api::<Pod>();
        let name = pod.name_any();
        let parameters = self.args.write_options.delete(pod.uid()).grace_period(0);
        let request = async {
            match api.delete(&name, &parameters).await {
                Err(kube::Error::Api(status)) if status.is_not_found() => Ok(()),
                result => result.map(drop),
            }
        };
        limited(&format!("deleting Pod {name}"), request).await
    }

    /// Lets the new chain have the generated admin key. If this CretoCluster took the old chain
    /// over from a deleted one, the key still names that earlier CretoCluster, and the operator
    /// would refuse it as a leftover.
    async fn keep_admin_key(&self) -> Result<(), Error> {
        let api = self.scope.api::<Secret>();
        let name = format!("{}-admin-key", self.name);
        let key = limited("reading the admin key", api.get_opt(&name)).await?.filter(is_generated);
        if key.is_some_and(|key| key.annotations().get(CLUSTER_UID) != self.uid.as_ref()) {
            let patch =
                Patch::Merge(json!({ "metadata": { "annotations": { CLUSTER_UID: self.uid } } }));
            let parameters = self.args.write_options.restore_patch();
            limited("annotating the admin key", api.patch(&name, &parameters, &patch)).await?;
        }
        Ok(())
    }
}

/// Returns true if the bucket has no backup of the chain that a new one could continue. `error` is
/// the reason why its restore has failed.
async fn has_no_backup(
    reader: &Reader,
    chain_id: &str,
    error: &BackupError,
) -> Result<bool, Error> {
    // `Early` means that the backup is older than the chain's first checkpoint.
    if matches!(error, BackupError::Early { .. }) {
        return Ok(true);
    }
    let repository = reader.repository(chain_id.parse().map_err(failed)?).map_err(failed)?;
    Ok(!error.is_outage() && repository.backups().list().await.map_err(failed)?.is_empty())
}

impl<R: AsyncFn(&str) -> Result<(), Error>> Environment for Kubernetes<'_, R> {
    type Bucket = Reader;

    async fn cluster(&self) -> Result<CretoCluster, Error> {
        self.scope.cluster(self.name).await
    }

    async fn observe(&self) -> Result<(Snapshot, Vec<PersistentVolumeClaim>), Error> {
        let claims = self.claims().await?;
        Ok((Box::pin(snapshot::observe(self.scope, self.name)).await?, claims))
    }

    async fn objects(&self) -> Result<Objects, Error> {
        let sets = self.scope.api::<StatefulSet>();
        let maps = self.scope.api::<ConfigMap>();
        let genesis = format!("{}-genesis", self.name);
        Ok(Objects {
            stateful_set: limited("reading the StatefulSet", sets.get_opt(self.name)).await?,
            genesis: limited("reading the genesis", maps.get_opt(&genesis)).await?,
            pods: self.pods("cretoai-node").await?,
            claims: self.claims().await?,
        })
    }

    async fn patch(&self, patch: Value) -> Result<(), Error> {
        let api = self.scope.api::<CretoCluster>();
        let parameters = self.args.write_options.restore_patch();
        let what = format!("patching CretoCluster {}", self.name);
        limited(&what, api.patch(self.name, &parameters, &Patch::Merge(patch))).await.map(drop)
    }

    /// Asks the user. With --yes or --dry-run, it only prints the question.
    fn confirm(&self, question: &str) -> Result<(), Error> {
        confirm(self.args.yes, self.args.write_options, question)?;
        if self.args.yes || self.args.write_options.dry_run {
            eprintln!("{question}");
        }
        Ok(())
    }

    fn passphrase(&self) -> Result<SecretString, Error> {
        new_passphrase()
    }

    async fn open_bucket(
        &self,
        cluster: &CretoCluster,
        passphrase: &SecretString,
    ) -> Result<Reader, Error> {
        let backup = cluster.spec.backup.as_ref();
        let backup = backup.ok_or_else(|| Error::NoDestination(self.name.into()))?;
        let file = RecoveryFile::collect_remains(self.scope, cluster.clone()).await?;
        let path = self.args.new_recovery_file(self.name);
        let may_replace_file = true;
        file.store(self.scope, self.uid.clone(), (&path, passphrase), may_replace_file).await?;
        eprintln!("saved {}", path.display());

        let options = ConnectOptions {
            has_recovery_file: true,
            may_create_namespace: false,
            ..self.args.connect_options()
        };
        // The connector adds its proxy pods to this list. It is put back even after a failure, so
        // that `close_bucket` deletes them.
        let mut relays = self.relays.take();
        let mut connector = Connector::new(self.scope, options, &cluster.spec, &mut relays);
        // The saved Secrets include the key ring with the earlier backup keys, which older backups
        // may need.
        connector.secrets = file.secrets;
        let reader = Box::pin(connector.connect(&backup.destination)).await;
        self.relays.set(relays);
        Ok(reader?.with_long_timeout())
    }

    async fn close_bucket(&self) {
        self.relays.take().delete().await;
    }

    async fn back_up(&self) -> Result<(), Error> {
        let name = self.name.into();
        let timeout = self.args.timeout;
        let write_options = self.args.write_options;
        backup(self.scope, &Backup { name, wait: true, timeout, write_options }).await
    }

    async fn prove(
        &self,
        reader: &Reader,
        cluster: &CretoCluster,
        chain_id: &str,
        origin: Option<&Restored>,
        first: u64,
    ) -> Result<Proof, Error> {
        let error = match Box::pin(self.prove_chain(reader, cluster, chain_id, first)).await {
            Ok((proof, _)) => return Ok(proof),
            Err(error) => error,
        };

        // The chain itself cannot be restored. If that is because it was restored recently and has
        // no backup yet, its origin takes its place.
        let origin = match origin {
            Some(origin) if has_no_backup(reader, chain_id, &error).await? => origin,
            None if first == NO_RECORDS && has_no_backup(reader, chain_id, &error).await? => {
                return Err(failed(format!(
                    "{error}; no volume has a record either, so bring back a volume or the \
                     backups, or start a new ledger under another name"
                )));
            }
            _ => return Err(failed(error)),
        };

        eprintln!("chain {chain_id} has no backup yet, so its origin is restored once more");
        let proved = Box::pin(self.prove_chain(reader, cluster, &origin.chain_id, first)).await;
        let (proof, checkpoint) = proved.map_err(failed)?;
        // The origin's backups have to end where the earlier restore continued them. Otherwise this
        // would bring back the records that the earlier restore left out on purpose.
        if checkpoint != origin.sequence.unsigned_abs() {
            return Err(failed(format!(
                "chain {} was restored to sequence {1}, and its backups end at {checkpoint}; \
                 restore it under another name with --chain-id {0} --sequence {1} --roll-back",
                origin.chain_id, origin.sequence
            )));
        }

        // The origin's tail has other records than those with the same numbers in the lost chain.
        // So the proof ends at the checkpoint, and the lost chain's later records count as lost.
        let records = *proof.records.start()..=checkpoint;
        Ok(Proof { records, time: Some(origin.time.0), withheld_from: None, ..proof })
    }

    async fn prepare_restore(&self) -> Result<(), Error> {
        self.keep_admin_key().await?;
        // The operator normally stops the gateways, which serve the clients, when the command
        // begins. One that still runs would go on with the old genesis.
        for pod in self.pods("cretoai-api").await? {
            if pod.metadata.deletion_timestamp.is_none() {
                delete(self.scope, self.args.write_options, &pod).await?;
            }
        }
        Ok(())
    }

    async fn delete(&self, objects: &Objects) -> Result<(), Error> {
        let scope = self.scope;
        let write_options = self.args.write_options;
        let now = self.scope.now().await?;

        if let Some(set) = &objects.stateful_set {
            delete(scope, write_options, set).await?;
        }
        for pod in &objects.pods {
            match &pod.metadata.deletion_timestamp {
                None => delete(scope, write_options, pod).await?,
                // No kubelet confirms the end of a pod on a lost Node.
                Some(deadline) if deadline.0 < now => self.force_delete(pod).await?,
                Some(_) => {}
            }
        }
        for claim in &objects.claims {
            delete(scope, write_options, claim).await?;
        }
        if let Some(genesis) = &objects.genesis {
            delete(scope, write_options, genesis).await?;
        }
        Ok(())
    }

    async fn resubmit(&self) -> Result<(), Error> {
        (self.resubmit)(self.name).await
    }

    fn elapsed(&self) -> Duration {
        self.started.elapsed()
    }

    async fn sleep(&self, duration: Duration) {
        tokio::time::sleep(duration).await;
    }
}
