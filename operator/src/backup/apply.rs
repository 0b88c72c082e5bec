//! The apply step of a CretoBackup's reconcile: creates and deletes Jobs and CretoBackups.
//!
//! An upload Job holds no key of the cluster. It gets a key of its own, and the operator uses the
//! control key, with which it authenticates to the nodes, to open one node's archive for that key.
//! The archive is the node's records, as the Job reads them.
//!
//! A key is stored as its seed, the 32 random bytes from which the key pair is derived, and is
//! named by its fingerprint, the hash of the public key. A sequence is the position of a record in
//! the chain.

use super::{
    observe,
    plan::{Step, UploadPlan},
    witness::Witness,
};
use crate::{
    api::{self, create},
    cluster::context::Context,
    resources::backup::jobs::{self, JobBuilder, MIN_SEQUENCE, Source, WITNESS},
};
use cretoai_control::{archive::ArchiveClient, keys::SecretKey};
use cretoai_crds::CretoBackup;
use k8s_openapi::{
    api::{batch::v1::Job, core::v1::Secret},
    jiff::Timestamp,
};
use kube::{
    Api, Client, ResourceExt,
    api::{DeleteParams, Preconditions},
};
use serde_json::json;

/// Why a step failed.
#[derive(Debug, thiserror::Error)]
pub(super) enum StepError {
    #[error(transparent)]
    Api(#[from] kube::Error),
    /// A node, a key or a name is not available.
    #[error("{0}")]
    Unavailable(String),
}

/// Executes the step of a plan. An upload is no such step, and is started by `upload`.
pub(super) async fn apply(
    context: &Context,
    builder: &JobBuilder<'_>,
    step: &Step,
) -> Result<(), StepError> {
    let client = &context.client;
    let namespace = &builder.cluster.names.namespace;
    match step {
        Step::CreateJob(job) => create_job(client, job).await?,
        Step::DeleteJob(job) => api::delete_job(client, namespace, job).await?,
        Step::DeleteBackups(backups) => delete_backups(client, namespace, backups).await?,
    }
    Ok(())
}

/// Deletes the given CretoBackups, but no newer object of the same name.
pub(super) async fn delete_backups(
    client: &Client,
    namespace: &str,
    backups: &[CretoBackup],
) -> kube::Result<()> {
    let api: Api<CretoBackup> = Api::namespaced(client.clone(), namespace);
    for backup in backups {
        let same_uid = Preconditions { uid: backup.uid(), resource_version: None };
        api.delete(&backup.name_any(), &DeleteParams::background().preconditions(same_uid)).await?;
    }
    Ok(())
}

/// Creates a Job, and fails if its name is already in use.
async fn create_job(client: &Client, job: &Job) -> Result<(), StepError> {
    let message = format!("Job {} exists but is not of this backup; delete it", job.name_any());
    let is_created = create(client, job).await?;
    if is_created { Ok(()) } else { Err(StepError::Unavailable(message)) }
}

/// Opens the archive of a node, and creates the Job that reads it. Returns the name of that node.
///
/// `number` counts the attempts, `sources` are the nodes to try, and `reaches` is the sequence that
/// the backup must reach. `has_quorum` says whether enough validators (the nodes that vote) are up
/// to add records. `control` is `None` if its Secret has no usable key.
pub(super) async fn upload(
    context: &Context,
    builder: &JobBuilder<'_>,
    UploadPlan { number, sources, reaches, has_quorum }: UploadPlan,
    control: Option<SecretKey>,
) -> Result<String, StepError> {
    let cluster = builder.cluster;
    let message =
        format!("Secret {} with the control key is not usable", cluster.names.control_key());
    let control = control.ok_or(StepError::Unavailable(message))?;

    let name = jobs::upload_name(builder.name, number);
    let message = format!("Secret {name} is not of this backup; delete it, if it stays");
    let seed = ensure_key(&context.client, builder, &name)
        .await?
        .ok_or(StepError::Unavailable(message))?;

    let opened = open_archive(context, sources, &control, &seed).await;
    let (source, archive, opened_at) = opened.map_err(StepError::Unavailable)?;

    // A faulty node could serve a fork: a history that verifies, but is not the one that the other
    // validators have. So record what they say about the archive's end, which is known only once
    // the archive is open. The result of the upload is later compared with this witness. If the
    // node does not tell its end, the witness has only the epoch, the current set of validators.
    let end = archive.progress().await.ok().map(|progress| progress.end);
    let (observation, nodes) = observe::chain(context, cluster).await?;
    let nodes = Vec::from_iter(nodes.iter().map(|(_, status)| status));
    // A weak quorum is so many validators that at least one of them is honest. `owned` counts those
    // that this operator runs, which are fewer than all if the chain has several owners.
    let weak_quorum = observation.view.quorum().w;
    let owned = observation.view.pods.len();
    let epoch = observation.view.epoch.as_deref();
    let mut witness = Witness::new(&nodes, (weak_quorum, owned), epoch, end);
    if !has_quorum {
        // Each remaining node may have other final records, so note how far each has come.
        witness.survivors = nodes.iter().map(|node| (node.name.clone(), node.sequence)).collect();
    }

    // The operator keeps nothing about an attempt in memory. Later reconciles read these
    // annotations to judge the result of the Job.
    let mut job = builder.upload(number, &source);
    job.annotations_mut().insert(MIN_SEQUENCE.into(), reaches.to_string());
    job.annotations_mut().insert(WITNESS.into(), json!(witness).to_string());
    jobs::set_opened_at(&mut job, opened_at);
    create_job(&context.client, &job).await?;
    tracing::info!(backup = builder.name, node = source.pod, number, "upload started");
    Ok(source.pod)
}

/// Opens the archive of the first node that accepts, for the key with this `seed`. If none does,
/// the error describes the last failure.
async fn open_archive(
    context: &Context,
    sources: Vec<Source>,
    control: &SecretKey,
    seed: &[u8; 32],
) -> Result<(Source, ArchiveClient, Timestamp), String> {
    let reader = SecretKey::from_seed(seed).map_err(|error| error.to_string())?;
    let mut message = "no node of the chain responds to the operator".to_owned();
    for source in sources {
        let node = source.pod.clone();
        let key =
            source.key.parse().map_err(|error| format!("{node} has no fingerprint: {error}"))?;
        let archive = context.connector.archive(control.clone(), source.address, Some(key));

        // The time is taken before the request, so the archive has all that the node had by then.
        let opened_at = context.clock.now();
        match archive.open(reader.public_key().fingerprint()).await {
            Ok(()) => return Ok((source, archive, opened_at)),
            Err(error) => message = format!("{node} does not open its archive: {error}"),
        }
    }
    Err(message)
}

/// Returns the seed of the key for the Job `name`, and creates its Secret if needed.
///
/// Returns `None` while a Secret of that name has another owner, such as a deleted CretoBackup with
/// which it is about to be garbage collected.
pub(crate) async fn ensure_key(
    client: &Client,
    builder: &JobBuilder<'_>,
    name: &str,
) -> Result<Option<[u8; 32]>, kube::Error> {
    let fresh: [u8; 32] = rand::random();
    if create(client, &builder.key(name, &fresh)).await? {
        return Ok(Some(fresh));
    }

    // The Secret exists, as after a reconcile that failed before it created the Job. Reuse its key.
    let secrets: Api<Secret> = Api::namespaced(client.clone(), &builder.cluster.names.namespace);
    Ok(builder.seed(&secrets.get(name).await?))
}
