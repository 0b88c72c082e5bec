//! A step of `restore --recovery-file`: removes a chain that started empty under the name of a lost
//! ledger, as when the manifest is applied again before the restore.
//!
//! A ledger is the whole audit trail. It consists of one or more chains, because each restore
//! starts a new chain that continues an earlier one. The genesis is the document that starts a
//! chain, and the admin key signs it. A recovery file holds a cluster's spec and Secrets, encrypted
//! with a passphrase.
//!
//! `check` decides whether the chain that started empty may be replaced. `retire` then takes these
//! steps:
//!
//! 1. It drains the chain by hibernating the cluster. The operator then refuses clients, lets the
//!    archiver (the pod that uploads records continuously) upload the rest, and stops the pods.
//! 2. It verifies the chain's records in the bucket, and saves its keys in a second recovery file.
//! 3. It deletes the genesis, the volumes and the generated admin key.
//!
//! Invariant: nothing of that chain is deleted until its writes have stopped, the bucket is
//! verified to have all its records, and its keys are in a recovery file. The genesis is the first
//! object to be deleted, so its absence tells a repeated run that steps 1 and 2 are done.

use super::{
    WriteOptions,
    bucket_access::bucket::{Reader, Route},
};
use crate::{
    access::{Scope, limited},
    error::Error,
    recovery_file::{RecoveryFile, failed},
    snapshot::CLUSTER,
    status::condition,
};
use age::secrecy::SecretString;
use cretoai_args::text::{shell_path, shell_word};
use cretoai_bucket::{
    commands::restore::{Request, run_preflight},
    replay::forks::LATEST,
};
use cretoai_crds::{Backup, CretoCluster, conditions::kind, safeguards::resolve};
use k8s_openapi::api::core::v1::{ConfigMap, PersistentVolumeClaim, Secret};
use kube::{
    Resource, ResourceExt,
    api::{ListParams, Patch},
    core::NamespaceResourceScope,
};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use std::{
    fmt::Debug,
    path::Path,
    time::{Duration, Instant},
};

const DRAIN_TIMEOUT: Duration = Duration::from_secs(600);
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Checks that the chain of `cluster` may be replaced. Returns its ID, and the question with which
/// the user confirms that.
///
/// The ledger that is being restored has the chains `lineage` and its backups at `location`. With
/// `is_copy`, it ran in another namespace or is restored as a drill, which is a rehearsal.
///
/// # Errors
/// If the chain may be a ledger in its own right, or cannot be backed up completely.
pub(super) fn check(
    cluster: &CretoCluster,
    lineage: &[String],
    (location, is_copy): (&str, bool),
) -> Result<(String, String), Error> {
    let name = cluster.name_any();
    let spec = &cluster.spec;
    let status = cluster.status.clone().unwrap_or_default();
    let chain = status.chain_id.unwrap_or_default();
    let backup = spec.backup.as_ref();
    // An owner who lists the ledger's chains as abandoned has started the new chain on purpose.
    let abandons = |backup: &Backup| lineage.iter().any(|id| backup.abandoned_chains.contains(id));
    let has_lost_quorum = status
        .conditions
        .iter()
        .any(|condition| condition.type_ == kind::QUORUM && condition.reason == "QuorumLost");

    let blocker = if lineage.contains(&chain) && has_lost_quorum && !is_copy {
        return Err(failed(format!(
            "CretoCluster {name} exists and runs this ledger without a quorum; --lost-quorum \
             replaces its chain"
        )));
    } else if lineage.contains(&chain) {
        "runs this ledger"
    } else if status.restored.is_some() {
        "runs a restored chain"
    } else if spec.members.is_some() {
        "has validators elsewhere"
    } else if is_copy {
        "runs another chain, which a copy never replaces"
    } else if backup.is_none() {
        "runs another chain, without backups"
    } else if backup.is_some_and(|backup| backup.destination.location() != location) {
        "runs another chain, with another backup destination"
    } else if backup.is_some_and(abandons) {
        "lists this ledger in spec.backup.abandonedChains"
    } else if spec.paused {
        "runs another chain, and is paused"
    } else if spec.hibernate && !is_archived(cluster) {
        return Err(failed(format!(
            "CretoCluster {name} runs another chain, and hibernated without an archive; resume it \
             first"
        )));
    } else {
        let question = format!(
            "CretoCluster {name} runs chain {chain}, which started empty and has {} records. Its \
             clients are refused from now on. Once its backup is verified and its keys are saved, \
             its volumes are deleted, and the restored ledger takes its place without its events.",
            status.sequence.unwrap_or_default()
        );
        return Ok((chain, question));
    };
    Err(failed(format!("CretoCluster {name} exists and {blocker}; delete it, or pass another -n")))
}

/// Returns true if an archiver uploads the records of `cluster` continuously.
pub(super) fn is_archived(cluster: &CretoCluster) -> bool {
    resolve(cluster).effective.backup.is_some_and(|backup| backup.continuous.is_some())
}

/// Returns true if the ledger has refused all writes so far, because its key was never saved.
///
/// A new ledger with a generated backup key refuses writes until a recovery file has that key. The
/// operator records in `status.safeguards` whether it has opened the ledger.
fn has_no_events(cluster: &CretoCluster) -> bool {
    let safeguards = cluster.status.as_ref().and_then(|status| status.safeguards.as_ref());
    // The gateway, which serves the clients, is what refuses the writes. With an image of the
    // user's choice, it may not know that it has to.
    let has_own_image = cluster.spec.api.as_ref().is_some_and(|api| api.image.is_some());
    safeguards.is_some_and(|safeguards| !safeguards.accepts_writes) && !has_own_image
}

/// Returns the merge patch that removes what [`drain`] adds to `cluster`.
fn undo_drain(cluster: &CretoCluster) -> Value {
    if is_archived(cluster) {
        json!({ "spec": { "hibernate": null } })
    } else {
        json!({ "spec": { "hibernate": null, "backup": { "continuous": { "disabled": true } } } })
    }
}

/// Hibernates the cluster, which first refuses clients and archives all records. Returns the
/// resource once it has stopped.
async fn drain(
    scope: &Scope,
    write_options: WriteOptions,
    cluster: &CretoCluster,
) -> Result<CretoCluster, Error> {
    let api = scope.api::<CretoCluster>();
    let name = cluster.name_any();
    let mut spec = json!({ "hibernate": true });
    // Without an archiver, hibernation would not bring the last records to the bucket.
    if !is_archived(cluster) {
        spec["backup"] = json!({ "continuous": { "disabled": false } });
    }
    let patch = Patch::Merge(json!({ "metadata": { "uid": cluster.uid() }, "spec": spec }));
    limited("hibernating the cluster", api.patch(&name, &write_options.restore_patch(), &patch))
        .await?;

    let started = Instant::now();
    let mut shown = String::new();
    loop {
        let current = scope.cluster(&name).await?;
        if current.uid() != cluster.uid() || !current.spec.hibernate {
            return Err(failed(
                "spec.hibernate was set back; remove it from the manifest, and run this again",
            ));
        }

        let hibernated =
            current.status.as_ref().and_then(|status| condition(status, kind::HIBERNATED));
        let hibernated = hibernated
            .filter(|hibernated| hibernated.observed_generation == current.metadata.generation);
        if hibernated.is_some_and(|hibernated| hibernated.status == "True") {
            return Ok(current);
        }
        if let Some(hibernated) = hibernated.filter(|hibernated| hibernated.message != shown) {
            shown.clone_from(&hibernated.message);
            eprintln!("{shown}");
        }

        if started.elapsed() > DRAIN_TIMEOUT {
            return Err(failed(format!(
                "CretoCluster {name} has not stopped, and nothing was deleted; see `kubectl creto \
                 status {name}`, then run this again"
            )));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Replays the chain of `file` from the bucket, which must have the records 1 to `sequence`.
async fn verify(file: &RecoveryFile, sequence: u64, proxy: Option<&Route>) -> Result<(), String> {
    let backup = file.spec.backup.as_ref().ok_or("it has no backups")?;
    let reader = Reader::with(&backup.destination, &file.secrets, &file.config_maps)
        .through(proxy)
        .with_long_timeout();
    let chain = file.chain_id.parse().map_err(|_| "its ID is malformed")?;

    let replay = async {
        // This chain started empty, so it shares no record with another one.
        let mut unrelated = reader.chains().await?;
        unrelated.retain(|other| *other != chain);
        let request = Request { id: LATEST.into(), unrelated, ..Request::default() };
        let outcome = run_preflight(async || reader.repository(chain), &request, |_| ()).await?;
        // The preflight is the check of the bucket that precedes a restore. Here it only selects
        // the records, which `prove` then downloads and verifies.
        let preflight = outcome.approved()?.1;
        let first_record = 1;
        preflight.prove(first_record, |_| ()).await
    };

    let verified = Box::pin(replay).await.map_err(|error| error.to_string())?;
    let (first, last) = verified.records.into_inner();
    if first > 1 || last < sequence {
        return Err(format!("the bucket has only records {first} to {last} of {sequence}"));
    }
    eprintln!("verified the backup of chain {chain}: {last} records");
    Ok(())
}

/// Returns the last record of a hibernated chain. `status.sequence` would not do before volumes are
/// deleted, because it lacks the records that were decided while the operator was away.
fn confirmed_end(stopped: &CretoCluster, chain: &str) -> Result<u64, Error> {
    let end = stopped.status.as_ref().and_then(|status| status.chain_end.as_deref());
    // The operator writes `CHAIN:SEQUENCE` there once hibernation has archived all records.
    let sequence = end.and_then(|end| end.strip_prefix(chain)?.strip_prefix(':')?.parse().ok());
    sequence.ok_or_else(|| {
        failed(format!(
            "chain {chain} is not deleted: it has no status.chainEnd, so its volumes may hold \
             records that the bucket lacks. Resume it, and run this again once it has a quorum"
        ))
    })
}

/// Deletes exactly this object, by its UID. One that is gone already is no error.
pub(super) async fn delete<K>(
    scope: &Scope,
    write_options: WriteOptions,
    object: &K,
) -> Result<(), Error>
where
    K: Resource<Scope = NamespaceResourceScope, DynamicType = ()>
        + Clone
        + Debug
        + DeserializeOwned,
{
    let api = scope.api::<K>();
    let name = object.name_any();
    let parameters = write_options.delete(object.uid());
    let request = async {
        match api.delete(&name, &parameters).await {
            Err(kube::Error::Api(status)) if status.is_not_found() => Ok(()),
            result => result.map(drop),
        }
    };
    limited(&format!("deleting {} {name}", K::kind(&())), request).await
}

/// Secures `chain` in the bucket and in a recovery file beside `path`, and then deletes its
/// genesis, volumes and admin key. The CretoCluster stays, and can start no chain.
pub(super) async fn retire(
    scope: &Scope,
    write_options: WriteOptions,
    (cluster, chain): (&CretoCluster, &str),
    (path, passphrase): (&Path, &SecretString),
    proxy: Option<&Route>,
) -> Result<(), Error> {
    let name = cluster.name_any();
    // The name is that of the user's file, followed by the first eight digits of the chain's ID.
    let saved = path.with_added_extension(format!("{chain:.8}"));

    let config_maps = scope.api::<ConfigMap>();
    let genesis = format!("{name}-genesis");
    if let Some(genesis) = limited("reading the genesis", config_maps.get_opt(&genesis)).await? {
        let secure = async {
            let stopped = drain(scope, write_options, cluster).await?;
            // A chain that never accepted a write has no backup to verify.
            let end =
                if has_no_events(&stopped) { None } else { Some(confirmed_end(&stopped, chain)?) };
            let file = RecoveryFile::collect(scope, stopped).await?;
            if let Some(sequence) = end {
                verify(&file, sequence, proxy).await.map_err(|reason| {
                    let what = format!("chain {chain} is not deleted");
                    failed(format!("{what}: its backup does not verify: {reason}"))
                })?;
            }
            let may_replace_file = true;
            file.write(&saved, passphrase, may_replace_file)
        };
        secure.await.inspect_err(|_| {
            eprintln!(
                "To resume chain {chain} instead of replacing it:\n  \
                 kubectl patch creto {name}{} --type merge -p '{}'",
                scope.flags(),
                undo_drain(cluster)
            );
        })?;
        delete(scope, write_options, &genesis).await?;
    } else if !saved.exists() {
        // A run writes `saved` before it deletes the genesis, so no earlier run secured the chain.
        return Err(failed(format!(
            "ConfigMap {genesis} is missing, so chain {chain} cannot be saved; see `kubectl creto \
             status {name}`"
        )));
    }

    let nodes = format!("{CLUSTER}={name},app.kubernetes.io/name=cretoai-node");
    let claims = scope.api::<PersistentVolumeClaim>();
    let selector = ListParams::default().labels(&nodes);
    for claim in limited("listing volume claims", claims.list(&selector)).await? {
        delete(scope, write_options, &claim).await?;
    }

    let secrets = scope.api::<Secret>();
    let admin_key = format!("{name}-admin-key");
    let admin_key = limited("reading the admin key", secrets.get_opt(&admin_key)).await?;
    // A Secret that the user has supplied stays. Only one that the operator generated is deleted.
    if let Some(key) = admin_key.filter(super::existing::is_generated) {
        delete(scope, write_options, &key).await?;
    }

    if has_no_events(cluster) {
        eprintln!("Chain {chain} never accepted a write, so it has no backup.");
        return Ok(());
    }
    print_how_to_read(cluster, chain, &saved);
    Ok(())
}

/// Tells the user how to read the events of the retired `chain`, whose keys are in `saved`.
fn print_how_to_read(cluster: &CretoCluster, chain: &str, saved: &Path) {
    let store = cluster.spec.backup.as_ref().map(|backup| backup.destination.store());
    let store = store.unwrap_or_default();
    let flags = [("prefix", store.prefix), ("endpoint", store.endpoint)];
    let flags = flags
        .iter()
        .filter_map(|(flag, value)| Some(format!(" --{flag} {}", shell_word((*value)?))));
    eprintln!(
        "Chain {chain} stays in the bucket. Its keys are in {0}, under the same passphrase.\n\
         To read its events, export CRETO_BACKUP_KEY from `age --decrypt {0}`, and run:\n  \
         cretoai-backup extract --chain-id {chain} --bucket {1}{2} --topic TOPIC --file FILE",
        shell_path(saved),
        shell_word(&store.bucket),
        String::from_iter(flags)
    );
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    #[test]
    fn only_an_unrelated_chain_that_can_be_backed_up_is_replaced() {
        let continuous = json!({ "disabled": true });
        let backup = json!({
            "destination": { "s3": { "bucket": "chains" } }, "abandonedChains": [],
            "continuous": continuous,
        });
        let empty = json!({
            "metadata": { "name": "prod" },
            "spec": {
                "replicas": 4, "backup": backup, "paused": false, "hibernate": false,
                "members": null,
            },
            "status": { "chainId": "new", "sequence": 3, "restored": null },
        });

        let parsed = |cluster| serde_json::from_value::<CretoCluster>(cluster).unwrap();
        let checked =
            |cluster, is_copy| check(&parsed(cluster), &["old".into()], ("s3://chains", is_copy));
        assert_eq!(checked(empty.clone(), false).unwrap().0, "new");
        assert!(checked(empty.clone(), true).is_err());

        let undone =
            json!({ "spec": { "hibernate": null, "backup": { "continuous": continuous } } });
        assert_eq!(undo_drain(&parsed(empty.clone())), undone);

        let restored = json!({ "chainId": "old", "sequence": 9, "time": "2026-01-01T00:00:00Z" });
        for (pointer, value) in [
            ("/status/chainId", json!("old")),
            ("/status/restored", restored),
            ("/spec/members", json!({ "chain": "trade" })),
            ("/spec/backup", json!(null)),
            ("/spec/backup/destination/s3/bucket", json!("production")),
            ("/spec/backup/abandonedChains", json!(["old"])),
            ("/spec/paused", json!(true)),
            ("/spec/hibernate", json!(true)),
        ] {
            let mut cluster = empty.clone();
            *cluster.pointer_mut(pointer).unwrap() = value;
            assert!(checked(cluster, false).is_err(), "{pointer}");
        }
    }
}
