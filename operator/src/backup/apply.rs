//! Carries out the step of a CretoBackup.

use super::{
    observe,
    plan::Step,
    progress::{self, Upload},
    witness::Witness,
};
use crate::{
    api::{self, create},
    context::Context,
    job::Run,
    resources::backup::jobs::{self, JobBuilder, REACHES, Source, WITNESS},
};
use cretoai_control::{api::NodeStatus, archive::ArchiveClient, keys::SecretKey};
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
use std::net::SocketAddr;

/// Why a step was not done.
#[derive(Debug, thiserror::Error)]
pub(super) enum StepError {
    #[error(transparent)]
    Api(#[from] kube::Error),
    /// A node, a key or a name is not available.
    #[error("{0}")]
    Unavailable(String),
}

/// Returns the source node if the step has started an upload.
pub(super) async fn apply(
    context: &Context,
    builder: &JobBuilder<'_>,
    step: &Step,
) -> Result<Option<String>, StepError> {
    let (client, namespace) = (&context.client, &builder.cluster.names.namespace);
    match step {
        Step::Upload { tried, has_quorum } => {
            return upload(context, builder, tried, *has_quorum).await.map(Some);
        }
        Step::CreateJob(job) => create_job(client, job).await?,
        Step::DeleteJob(job) => api::delete_job(client, namespace, job).await?,
        Step::DeleteBackups(backups) => delete_backups(client, namespace, backups).await?,
    }
    Ok(None)
}

pub(super) async fn delete_backups(
    client: &Client,
    namespace: &str,
    backups: &[CretoBackup],
) -> kube::Result<()> {
    let api: Api<CretoBackup> = Api::namespaced(client.clone(), namespace);
    for backup in backups {
        let same = Preconditions { uid: backup.uid(), resource_version: None };
        api.delete(&backup.name_any(), &DeleteParams::background().preconditions(same)).await?;
    }
    Ok(())
}

async fn create_job(client: &Client, job: &Job) -> Result<(), StepError> {
    let why = format!("Job {} exists but is not of this backup; delete it", job.name_any());
    create(client, job).await?.then_some(()).ok_or(StepError::Unavailable(why))
}

async fn upload(
    context: &Context,
    builder: &JobBuilder<'_>,
    tried: &[Upload],
    has_quorum: bool,
) -> Result<String, StepError> {
    let (cluster, number) = (builder.cluster, tried.len());
    let (seen, nodes) = observe::chain(context, cluster).await?;
    let why = format!("Secret {} with the control key is not usable", cluster.names.control_key());
    let control = seen.control.ok_or(StepError::Unavailable(why))?;
    let name = jobs::upload_name(builder.name, number);
    let why = format!("Secret {name} is not of this backup; delete it, if it stays");
    let seed =
        ensure_key(&context.client, builder, &name).await?.ok_or(StepError::Unavailable(why))?;
    let sources = progress::sources(&nodes, has_quorum, |name| {
        let history = cluster.names.ordinal(name).and_then(|at| seen.view.histories.get(&at));
        history.is_some_and(|history| history.backfill_percent.is_some())
    });
    let opened = open_archive(&sources, tried.to_vec(), has_quorum, &control, &seed).await;
    let (source, archive, opened_at) = opened.map_err(StepError::Unavailable)?;
    let last = cluster.status.last_backup.as_ref().map_or(0, |backup| backup.sequence);
    let reaches = progress::checkpoint(&nodes, seen.view.quorum().w).max(last);

    // The validators can confirm the end of the archive only once it is open.
    let end = archive.progress().await.ok().map(|read| read.end);
    let (seen, nodes) = observe::chain(context, cluster).await?;
    let nodes = Vec::from_iter(nodes.iter().map(|(_, status)| status));
    let sizes = (seen.view.quorum().w, seen.view.pods.len());
    let witness = Witness::new(&nodes, sizes, seen.view.epoch.as_deref(), end);

    let mut job = builder.upload(number, &source);
    job.annotations_mut().insert(REACHES.into(), reaches.to_string());
    job.annotations_mut().insert(WITNESS.into(), json!(witness).to_string());
    jobs::set_opened_at(&mut job, opened_at);
    create_job(&context.client, &job).await?;
    tracing::info!(backup = builder.name, node = source.pod, number, "upload started");
    Ok(source.pod)
}

/// Opens the archive of the healthiest node that accepts, for the key with this `seed`.
async fn open_archive(
    nodes: &[(SocketAddr, NodeStatus)],
    mut tried: Vec<Upload>,
    has_quorum: bool,
    control: &SecretKey,
    seed: &[u8; 32],
) -> Result<(Source, ArchiveClient, Timestamp), String> {
    let reader = SecretKey::from_seed(seed).map_err(|error| error.to_string())?;
    let mut why = "no node votes, so that none has the newest records".to_owned();
    for _ in nodes {
        let Some(source) = progress::choose(nodes, &tried, has_quorum) else { break };
        let node = source.pod.clone();
        let key =
            source.key.parse().map_err(|error| format!("{node} has no fingerprint: {error}"))?;
        let archive = ArchiveClient::new(control.clone(), source.address, key);
        let opened_at = Timestamp::now();
        match archive.open(reader.public_key().fingerprint()).await {
            Ok(()) => return Ok((source, archive, opened_at)),
            Err(error) => why = format!("{node} does not open its archive: {error}"),
        }
        tried.push(Upload { node, run: Run::Failed(why.clone()), check: None, is_lost: false });
    }
    Err(why)
}

/// The seed of the key for the Job `name`, made once. Nothing while the Secret of that name is of
/// another owner, such as a deleted CretoBackup with which it is about to go.
pub(crate) async fn ensure_key(
    client: &Client,
    builder: &JobBuilder<'_>,
    name: &str,
) -> Result<Option<[u8; 32]>, kube::Error> {
    let fresh: [u8; 32] = rand::random();
    if create(client, &builder.key(name, &fresh)).await? {
        return Ok(Some(fresh));
    }
    let secrets: Api<Secret> = Api::namespaced(client.clone(), &builder.cluster.names.namespace);
    Ok(builder.seed(&secrets.get(name).await?))
}
