//! Applies the plan for a cluster's components: all that it owns besides the chain, such as
//! credentials, the archiver, the history reader and the backup schedule.
//!
//! Secrets are written first, and the results go into the snapshot from which the other writes are
//! planned. A failed write stops only its own component.
//!
//! The archiver copies the ledger to a bucket, and the history reader serves old records from
//! there. Most writes go to the API server. Three go to the nodes, the ledger's own servers, to
//! which the operator authenticates with the control key:
//!
//! - The archiver's key, so that they let it read their records.
//! - The watermark, which says which records a verified backup holds, so that they may delete
//!   (prune) them.
//! - Admin events, which log changes of the cluster's settings in the ledger itself.

use super::{StepError, api_error, certificate, put, remove};
use crate::{
    api,
    clock::Clock,
    cluster::{
        notice::Notice,
        observe::read_key,
        plan::components::{Component, Errors, Write, secrets::SecretWrite},
        snapshot::{Snapshot, running_ip},
    },
    failure::Failure,
    nodes::{Connector, REQUEST_TIMEOUT},
    spec::{Cluster, control_address},
};
use anyhow::{Context, Result, anyhow, ensure};
use cretoai_control::{
    admin::AdminEvents,
    archive::ArchiveClient,
    archiver::{PruningStatus, SetWatermark, Watermark, WatermarkSource},
};
use cretoai_types::Hash;
use futures::{StreamExt, future::join_all, stream::FuturesUnordered};
use k8s_openapi::{ByteString, api::core::v1::Secret};
use kube::{
    Api, Client, ResourceExt,
    api::{DeleteParams, Patch, PatchParams, PostParams, Preconditions},
};
use serde_json::{Map, Value};
use std::time::Duration;
use tokio::time::timeout;
use tracing::warn;

/// How long the ledger may still accept the admin events of one request.
const ADMIN_EVENT_VALIDITY_MS: u64 = 30_000;
/// How long the operator waits for the nodes to confirm that they are stored.
const ADMIN_EVENT_TIMEOUT: Duration = Duration::from_secs(5);

/// A client with the control key for each running node, by pod name.
type Nodes = Vec<(String, ArchiveClient)>;

/// The outcome of the writes.
#[derive(Default)]
pub(crate) struct ApplyResult {
    pub(crate) errors: Errors,
    pub(crate) notices: Vec<Notice>,
    /// The nodes' responses to the watermark, which limits how far they may prune their records.
    pub(crate) pruning: Vec<(String, PruningStatus)>,
    /// Whether an object of the backup schedule was applied, so that the snapshot of it is
    /// outdated.
    pub(crate) changed_schedule: bool,
}

/// Converts the error to a [`Failure`], which keeps the reason for the status condition.
fn classify(error: StepError) -> anyhow::Error {
    Failure::from(&error).into()
}

fn request_error(what: String) -> impl FnOnce(kube::Error) -> anyhow::Error {
    |error| classify(api_error(what)(error))
}

/// Writes Secrets, and records each result in `snapshot`.
pub(crate) async fn write_secrets(
    client: &Client,
    cluster: &Cluster,
    snapshot: &mut Snapshot,
    writes: Vec<(String, SecretWrite)>,
) {
    let api = Api::namespaced(client.clone(), &cluster.names.namespace);
    for (name, write) in writes {
        match write_secret(&api, snapshot, &name, write).await {
            Ok(secret) => drop(snapshot.secrets.insert(name, Ok(secret))),
            Err(error) => {
                warn!(namespace = cluster.names.namespace, %error, "cannot write a Secret");
                snapshot.unwritable.insert(name, Failure::of_error(&error));
            }
        }
    }
}

/// Performs one write. Returns the Secret as it is stored now, or `None` if it was deleted.
async fn write_secret(
    api: &Api<Secret>,
    snapshot: &Snapshot,
    name: &str,
    write: SecretWrite,
) -> Result<Option<Secret>> {
    let live = snapshot.secret(name)?;
    let with_pair = |mut secret: Secret, prefix: &str, (certificate, key): (String, String)| {
        let data = secret.data.get_or_insert_default();
        data.insert(format!("{prefix}.crt"), ByteString(certificate.into()));
        data.insert(format!("{prefix}.key"), ByteString(key.into()));
        secret
    };

    let mut secret = match write {
        SecretWrite::Put(secret) => secret,
        SecretWrite::GenerateCa(secret) => {
            with_pair(secret, "ca", certificate::generate_ca(snapshot.now)?)
        }
        SecretWrite::Issue { secret, ca_key, hosts } => {
            let issued = certificate::issue(&ca_key, &hosts, snapshot.now);
            with_pair(secret, "tls", issued.context("issuing a certificate from the CA's Secret")?)
        }
        SecretWrite::Delete => {
            let same_uid =
                Preconditions { uid: live.and_then(Secret::uid), resource_version: None };
            let deleted = api.delete(name, &DeleteParams::default().preconditions(same_uid)).await;
            return deleted.map(|_| None).map_err(request_error(format!("deleting Secret {name}")));
        }
    };

    // With the version, the patch fails if the Secret has changed since the snapshot.
    secret.metadata.resource_version = live.and_then(Secret::resource_version);
    let written = match live {
        Some(_) => api.patch(name, &PatchParams::default(), &Patch::Merge(secret)).await,
        None => api.create(&PostParams::default(), &secret).await,
    };
    written.map(Some).map_err(request_error(format!("writing Secret {name}")))
}

/// Performs the writes other than those of Secrets, in order.
pub(crate) async fn apply(
    client: &Client,
    connector: &dyn Connector,
    clock: &Clock,
    cluster: &Cluster,
    snapshot: &Snapshot,
    writes: Vec<(Component, Write)>,
) -> ApplyResult {
    let mut applied = ApplyResult::default();
    let mut stopped = Vec::new();
    for (component, write) in writes {
        if stopped.contains(&component) {
            continue;
        }

        let is_schedule = component == Component::Schedule;
        let is_apply = matches!(write, Write::Apply { .. });
        match execute(client, connector, clock, cluster, snapshot, write, &mut applied).await {
            Ok(()) => applied.changed_schedule |= is_schedule && is_apply,
            Err(error) => {
                let namespace = &cluster.names.namespace;
                let cluster = &cluster.names.cluster;
                warn!(namespace, cluster, ?component, "a write failed; retrying: {error:#}");
                // The writes of the schedule and of the metadata are independent of each other. In
                // any other component a write depends on the earlier ones, so the rest are skipped.
                let is_independent = is_schedule || component == Component::Metadata;
                if !is_independent {
                    stopped.push(component);
                }
                applied.errors.push((component, error));
            }
        }
    }
    applied
}

/// Performs one write, and adds its Event or the nodes' responses to `applied`.
async fn execute(
    client: &Client,
    connector: &dyn Connector,
    clock: &Clock,
    cluster: &Cluster,
    snapshot: &Snapshot,
    write: Write,
    applied: &mut ApplyResult,
) -> Result<()> {
    let namespace = &cluster.names.namespace;
    let nodes = || node_clients(connector, cluster, snapshot);

    match write {
        Write::Apply { desired, live } => {
            let notice = put(client, namespace, &desired, live.as_ref()).await.map_err(classify)?;
            applied.notices.extend(notice);
        }
        Write::Delete { key, uid } => {
            remove(client, namespace, &key, &uid).await.map_err(classify)?
        }
        Write::Patch(key, patch) => {
            api::patch(client, namespace, &key, &patch)
                .await
                .map_err(request_error(format!("patching {key}")))?;
        }
        Write::CreateJob(job) => {
            let what = format!("creating Job {}", job.name_any());
            api::create(client, &*job).await.map_err(request_error(what))?;
        }
        Write::DeleteJob(job) => {
            let what = format!("deleting Job {}", job.name_any());
            api::delete_job(client, namespace, &job).await.map_err(request_error(what))?;
        }
        Write::CreateBackup(backup) => {
            let what = format!("creating CretoBackup {}", backup.name_any());
            api::create(client, &*backup).await.map_err(request_error(what))?;
        }
        Write::AuthorizeArchiver(reader) => authorize(nodes()?, reader).await?,
        Write::SetWatermark(watermark) => {
            applied.pruning = set_watermark(nodes()?, watermark).await
        }
        Write::LogAdminEvents(events) => log_admin_events(nodes()?, clock, cluster, events).await?,
    }
    Ok(())
}

/// Returns a client for each running node. Fails if the control key or the pods were not read.
fn node_clients(
    connector: &dyn Connector,
    cluster: &Cluster,
    snapshot: &Snapshot,
) -> Result<Nodes> {
    let name = cluster.names.control_key();
    let (_, key) = read_key(snapshot.secret(&name)?, &cluster.uid);
    let key = key.with_context(|| format!("Secret {name} with the control key is not usable"))?;

    let client = |ip| connector.archive(key.clone(), control_address(ip), None);
    let pods = snapshot.pods(&cluster.names.selector())?.into_iter();
    Ok(pods.filter_map(|pod| Some((pod.name_any(), client(running_ip(pod)?)))).collect())
}

/// Sends the watermark to all nodes. `None` withdraws it. Returns the pruning status of those that
/// respond in time. The others get the watermark with the next check of the backups.
async fn set_watermark(nodes: Nodes, watermark: Option<Watermark>) -> Vec<(String, PruningStatus)> {
    let request = &SetWatermark { source: WatermarkSource::Backup, watermark };
    let requests = nodes.into_iter().map(|(pod, client)| async move {
        Some((pod, timeout(REQUEST_TIMEOUT, client.set_watermark(request)).await.ok()?.ok()?))
    });
    join_all(requests).await.into_iter().flatten().collect()
}

/// Has all nodes admit the archiver whose key has the fingerprint `reader`, or dismiss the archiver
/// if it is `None`. Fails only if no node accepts.
async fn authorize(nodes: Nodes, reader: Option<Hash>) -> Result<()> {
    let requests = nodes.into_iter().map(|(_, client)| async move {
        match reader {
            Some(reader) => timeout(REQUEST_TIMEOUT, client.admit_archiver(reader)).await??,
            None => timeout(REQUEST_TIMEOUT, client.dismiss_archiver()).await??,
        }
        anyhow::Ok(())
    });

    // One success suffices, and so does having no running node. The request is repeated with later
    // checks anyway, because a node forgets it when it restarts.
    let result = join_all(requests).await.into_iter().reduce(Result::or).unwrap_or(Ok(()));
    result.map_err(|error| anyhow!("no node has admitted the archiver: {error}"))
}

/// Records `events` in the ledger's admin topic.
///
/// The events go to all nodes, because a Byzantine (lying) one may confirm what it has dropped. All
/// get the same random idempotency `key` and the same expiry, so the ledger stores each event once.
async fn log_admin_events(
    clients: Nodes,
    clock: &Clock,
    cluster: &Cluster,
    events: Vec<Map<String, Value>>,
) -> Result<()> {
    // The ledger stores nothing unless enough validators currently vote (participate).
    let quorum = cluster.status.quorum.as_ref().context("the quorum is unknown")?;
    ensure!(quorum.participating >= quorum.required, "the chain has no quorum");

    let key = rand::random();
    let valid_until_ms = clock.now_ms() + ADMIN_EVENT_VALIDITY_MS;
    let request = &AdminEvents { key, valid_until_ms, events };
    let send = |(pod, client): (String, ArchiveClient)| async move {
        client.log_admin_events(request).await.context(pod)
    };

    // At most `fault_tolerance` nodes lie, so one more confirmation includes an honest node's. But
    // other owners may run some of the validators, so no more are required than there are nodes
    // here. At least one always is.
    let needed = usize::try_from(quorum.fault_tolerance + 1)?.min(clients.len()).max(1);
    let requests: Vec<_> = clients.into_iter().map(send).collect();
    timeout(ADMIN_EVENT_TIMEOUT, confirm(requests, needed))
        .await
        .context("the events are not final yet")?
}

/// Waits until `needed` of the requests have succeeded.
async fn confirm(
    requests: impl IntoIterator<Item = impl Future<Output = Result<()>>>,
    needed: usize,
) -> Result<()> {
    let mut requests: FuturesUnordered<_> = requests.into_iter().collect();
    let mut confirmed = 0;
    let mut failure = anyhow!("too few nodes run");

    while confirmed < needed {
        match requests.next().await {
            Some(Ok(())) => confirmed += 1,
            Some(Err(error)) => failure = error,
            None => return Err(failure),
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use futures::future::ready;

    #[tokio::test]
    async fn confirmation_of_one_node_is_not_enough_if_one_may_be_byzantine() {
        let requests = |results: [bool; 4]| {
            results.map(|is_ok| ready(if is_ok { Ok(()) } else { Err(anyhow!("refused")) }))
        };
        confirm(requests([true, false, false, false]), 2).await.unwrap_err();
        confirm(requests([false, true, false, true]), 2).await.unwrap();
    }
}
