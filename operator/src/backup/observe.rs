//! The observe step of a CretoBackup's reconcile: reads all that the plan depends on.
//!
//! A backup copies the chain, a cluster's ledger, from one of the nodes, the pods that store it.
//! The nodes are polled separately, and only to start an upload or to report its progress.

use crate::{
    api,
    cluster::{
        context::Context,
        observe::{self, Observation, jobs::inspect},
        view::Report,
    },
    job::ObservedJob,
    resources::backup::jobs::{OF, label},
    spec::{Cluster, control_address},
};
use cretoai_control::api::NodeStatus;
use cretoai_crds::{CretoBackup, CretoCluster};
use k8s_openapi::{
    api::{batch::v1::Job, core::v1::Pod},
    jiff::Timestamp,
};
use kube::{Api, Client, ResourceExt, api::ListParams, core::DeserializeGuard};
use std::{collections::BTreeMap, net::SocketAddr};

/// The Kubernetes objects that the plan for one backup depends on.
pub(super) struct Snapshot {
    pub(super) now: Timestamp,
    /// All CretoBackups of the cluster.
    pub(super) backups: Vec<CretoBackup>,
    /// A cluster of this namespace that is being restored. It may need any backup, so none is
    /// removed from the bucket meanwhile.
    pub(super) restoring: Option<String>,
    /// The Jobs of this backup, by name.
    pub(super) jobs: BTreeMap<String, ObservedJob>,
    /// All pods of the cluster.
    pub(super) pods: Vec<Pod>,
}

/// Reads the snapshot for the CretoBackup named `backup`.
pub(super) async fn observe(
    client: &Client,
    cluster: &Cluster,
    backup: &str,
    now: Timestamp,
) -> kube::Result<Snapshot> {
    let names = &cluster.names;
    let namespace = &names.namespace;

    // Jobs are listed before pods, so that the pod of a finished one has its result.
    let listed = list_jobs(client, namespace, backup).await?;
    let clusters: Api<DeserializeGuard<CretoCluster>> = Api::namespaced(client.clone(), namespace);
    let all = ListParams::default();
    let (pods, backups, clusters) = futures::try_join!(
        api::list_pods(client, names),
        api::list_backups(client, names),
        clusters.list(&all)
    )?;

    // `spec.bootstrap` asks for a restore, and `status.bootstrapped` is set once the cluster has
    // its chain. Clusters that cannot be parsed are skipped.
    let restoring =
        clusters.items.into_iter().filter_map(|cluster| cluster.0.ok()).find(|cluster| {
            cluster.spec.bootstrap.is_some()
                && cluster.metadata.deletion_timestamp.is_none()
                && cluster.status.as_ref().is_none_or(|status| !status.bootstrapped)
        });

    let mut jobs = BTreeMap::new();
    // `inspect` derives whether a Job runs, has succeeded or has failed, and what blocks it.
    for job in listed {
        jobs.insert(job.name_any(), inspect(client, namespace, job, &pods, now).await);
    }
    Ok(Snapshot {
        now,
        backups,
        restoring: restoring.map(|cluster| cluster.name_any()),
        jobs,
        pods,
    })
}

/// Lists the Jobs of all backups that have had this name.
pub(super) async fn list_jobs(
    client: &Client,
    namespace: &str,
    backup: &str,
) -> kube::Result<Vec<Job>> {
    let selector = ListParams::default().labels(&format!("{OF}={}", label(backup)));
    Ok(Api::namespaced(client.clone(), namespace).list(&selector).await?.items)
}

/// Observes the cluster as its own reconcile does. Also returns the nodes of its chain that
/// responded, with their addresses.
pub(super) async fn chain(
    context: &Context,
    cluster: &Cluster,
) -> kube::Result<(Observation, Vec<(SocketAddr, NodeStatus)>)> {
    let Context { client, connector, states, .. } = context;
    // An epoch is the period of one set of validators. The newest one that the operator has
    // verified is kept in memory, and is shared with the reconcile of the cluster.
    let known_epoch = states.epoch(&cluster.uid);
    let observation =
        observe::observe(client, connector.as_ref(), &context.clock, cluster.clone(), &known_epoch)
            .await?;

    // Every other kind of report means that the pod gave no status. A node that has another chain,
    // or none yet, has nothing to back up.
    let nodes = Vec::from_iter(observation.view.reports.iter().filter_map(|(ordinal, report)| {
        let Report::Status(status) = report else { return None };
        let address = control_address(observation.view.pods.get(ordinal)?.ip?);
        (status.chain_id == cluster.status.chain_id).then(|| (address, status.as_ref().clone()))
    }));
    Ok((observation, nodes))
}

/// Describes how far an upload has read the archive of `node`, if that node responds.
///
/// The archive is the records that the node has opened for the upload Job, and each sequence is one
/// record. The text is only for the status, so every error yields `None`.
pub(super) async fn upload_progress(
    context: &Context,
    cluster: &Cluster,
    node: &str,
) -> Option<String> {
    let (observation, nodes) = chain(context, cluster).await.ok()?;
    let (address, status) = nodes.iter().find(|(_, status)| status.name == node)?;
    let key = status.key_fingerprint.parse().ok()?;

    // The operator authenticates with the control key, and the node has to prove that it holds
    // `key`. The sequence stays 0 until the Job has begun to read.
    let archive = context.connector.archive(observation.control?, *address, Some(key));
    let progress = archive.progress().await.ok().filter(|progress| progress.sequence > 0)?;
    Some(format!("has read {} of {} sequences", progress.sequence, progress.end))
}
