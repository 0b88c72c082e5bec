//! Reads the state of a cluster: from the API server, and through it from the nodes themselves.
//!
//! `status`, `report` and other commands decide from the resulting [`Snapshot`].
//!
//! Invariant: a part that cannot be read fails no other part. Its field holds the reason instead.
//!
//! A node is the Creto process in a pod of the cluster's StatefulSet. Each serves its own status,
//! which is independent of the one that the operator writes into the CretoCluster. A `Snapshot` is
//! only this reading, and has nothing to do with volume snapshots.

use crate::{
    access::{Scope, limited},
    error::{Error, api_message},
};
use cretoai_archive_rules::status::CUTOFF_DISPUTED;
use cretoai_control::{api::NodeStatus, report::NodeReport};
use cretoai_crds::{CretoBackup, CretoCluster, conditions::kind};
use futures::future::join_all;
use http::{Request, header::HOST};
use http_body_util::{BodyExt, Empty};
use hyper::{body::Bytes, client::conn::http1};
use hyper_util::rt::TokioIo;
use k8s_openapi::{
    api::{
        coordination::v1::Lease,
        core::v1::{PersistentVolumeClaim, Pod},
    },
    jiff::Timestamp,
};
use kube::{Api, ResourceExt, api::ListParams};
use std::{collections::BTreeMap, time::Duration};
use tokio::io::DuplexStream;

/// The label on everything of a cluster.
pub const CLUSTER: &str = "cretoai.io/cluster";
/// The annotation in which a client-side apply repeats the whole object, even a Secret.
pub const LAST_APPLIED: &str = "kubectl.kubernetes.io/last-applied-configuration";
/// The label that names a pod's program, and its value on the nodes.
const NAME: &str = "app.kubernetes.io/name";
const NODE: &str = "cretoai-node";
/// The selector of operator pods.
pub const OPERATOR: &str = "app.kubernetes.io/name=creto-operator";
/// The name of the operator's lease.
const LEASE: &str = "creto-operator";
/// The port on which a node serves its status.
const STATUS_PORT: u16 = 8080;
/// How long a node may take to respond.
const NODE_TIMEOUT: Duration = Duration::from_secs(3);

/// Something that was read, or why it was not.
pub type ReadResult<T> = Result<T, String>;

/// Returns true if the archiver reports that its settings would keep records which have expired.
///
/// The archiver is the pod that copies records to the bucket, and the cutoff is the point before
/// which they have expired. Such a dispute normally means that the user should withdraw the cutoff,
/// which brings those records back.
///
/// The exception is a generated backup key that no recovery file has saved yet. The operator then
/// withholds the retention age from the archiver, which therefore disputes any cutoff. The records
/// still have to go in that case, so this returns false.
pub fn disputes_cutoff(cluster: &CretoCluster) -> bool {
    let Some(status) = &cluster.status else { return false };
    let has_unsaved_key = status.conditions.iter().any(|condition| {
        condition.type_ == kind::RECOVERY_FILE
            && condition.reason == cretoai_crds::conditions::KEY_NOT_SAVED
    });
    let mut problems = status.archive.iter().flat_map(|archive| &archive.problems);
    !has_unsaved_key && problems.any(|code| code == CUTOFF_DISPUTED)
}

/// The operator that manages a namespace.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Operator {
    /// The namespace in which the operator runs.
    pub namespace: String,
    /// The namespaces that it watches. An empty list means all namespaces.
    pub watches: Vec<String>,
    /// The pod that holds the lease.
    pub holder: Option<String>,
    /// When that pod last renewed its lease, by its own clock.
    pub renewed: Option<Timestamp>,
    /// Its release, as its chart labels it.
    pub version: Option<String>,
}

/// The facts that are known about one cluster.
#[derive(Clone, Debug)]
pub struct Snapshot {
    /// The time at which it was read, by the API server's clock.
    pub now: Timestamp,
    /// The kubectl flags that select the same API server, user and namespace, for suggested
    /// commands.
    pub flags: String,
    /// The kubectl flags that select the API server, without the namespace.
    pub connection_flags: String,
    /// The resource.
    pub cluster: CretoCluster,
    /// The operator that manages the cluster.
    pub operator: ReadResult<Operator>,
    /// The nodes' pods, by name.
    pub pods: ReadResult<BTreeMap<String, Pod>>,
    /// The cluster's other pods: the gateway, which serves the clients, the archiver and the
    /// history reader, which write and read the bucket, and the Jobs.
    pub other_pods: Vec<Pod>,
    /// The nodes' volume claims.
    pub claims: ReadResult<Vec<PersistentVolumeClaim>>,
    /// The cluster's backups, oldest first.
    pub backups: ReadResult<Vec<CretoBackup>>,
    /// The nodes' own statuses, by pod.
    pub node_statuses: BTreeMap<String, ReadResult<NodeStatus>>,
    /// The bytes that the store takes on each volume, of the nodes that have reported them.
    pub used_bytes: Vec<u64>,
}

impl Snapshot {
    /// Builds a snapshot of the resource alone, without its pods and nodes.
    pub fn from_resource(
        scope: &Scope,
        cluster: CretoCluster,
        operators: &ReadResult<Vec<Operator>>,
        now: Timestamp,
    ) -> Self {
        let namespace = cluster.namespace().unwrap_or_default();
        let unread = || "it was not asked for".to_owned();
        Self {
            now,
            flags: scope.flags(),
            connection_flags: scope.connection_flags(),
            operator: operator_of(operators, &namespace),
            cluster,
            pods: Err(unread()),
            other_pods: Vec::new(),
            claims: Err(unread()),
            backups: Err(unread()),
            node_statuses: BTreeMap::new(),
            used_bytes: Vec::new(),
        }
    }

    /// Reads the cluster's pods, claims and backups, and the status of each node.
    pub async fn all(
        scope: &Scope,
        cluster: CretoCluster,
        operators: &ReadResult<Vec<Operator>>,
        now: Timestamp,
    ) -> Self {
        let name = cluster.name_any();
        let mut snapshot = Self::from_resource(scope, cluster, operators, now);

        let of_cluster = ListParams::default().labels(&format!("{CLUSTER}={name}"));
        let nodes = ListParams::default().labels(&format!("{CLUSTER}={name},{NAME}={NODE}"));
        let pods = scope.api::<Pod>();
        let claims = scope.api::<PersistentVolumeClaim>();
        let backups = scope.api::<CretoBackup>();
        let everything = ListParams::default();
        let (pods, claims, backups) = tokio::join!(
            limited("listing pods", pods.list(&of_cluster)),
            limited("listing volume claims", claims.list(&nodes)),
            limited("listing CretoBackups", backups.list(&everything)),
        );

        let text = |error: Error| error.to_string();
        snapshot.pods = pods.map_err(text).map(|pods| {
            let is_node = |pod: &Pod| pod.labels().get(NAME).is_some_and(|name| name == NODE);
            let (nodes, others): (Vec<_>, _) = pods.items.into_iter().partition(is_node);
            snapshot.other_pods = others;
            nodes.into_iter().map(|pod| (pod.name_any(), pod)).collect()
        });
        snapshot.claims = claims.map(|claims| claims.items).map_err(text);
        snapshot.backups = backups.map_err(text).map(|backups| {
            let mut backups = backups.items;
            backups.retain(|backup| backup.spec.cluster == name);
            backups.sort_by_key(|backup| backup.creation_timestamp().map(|time| time.0));
            backups
        });

        let names: Vec<String> =
            snapshot.pods.iter().flat_map(|pods| pods.keys().cloned()).collect();
        let reports = join_all(names.iter().map(|pod| fetch_report(scope, pod))).await;
        let volumes = reports.iter().flatten().filter_map(|report| report.storage);
        snapshot.used_bytes = volumes.map(|volume| volume.used_bytes).collect();
        let statuses = reports.into_iter().map(|report| Ok(report?.status));
        snapshot.node_statuses = names.into_iter().zip(statuses).collect();
        snapshot
    }
}

/// Reads everything about the cluster `name`.
pub async fn observe(scope: &Scope, name: &str) -> Result<Snapshot, Error> {
    let now = scope.now().await?;
    let (cluster, operators) = tokio::join!(scope.cluster(name), operators(scope));
    Ok(Snapshot::all(scope, cluster?, &operators, now).await)
}

/// Fetches the status that a node reports about itself.
async fn fetch_report(scope: &Scope, pod: &str) -> ReadResult<NodeReport> {
    let text = from_port(scope, pod, STATUS_PORT, "/v1/status").await?;
    serde_json::from_str(&text).map_err(|error| format!("its response is not a status: {error}"))
}

/// Gets `path` from a pod's port. As with `kubectl port-forward`, the connection begins
/// inside the pod, where no NetworkPolicy applies.
pub async fn from_port(scope: &Scope, pod: &str, port: u16, path: &str) -> ReadResult<String> {
    let response = async {
        let forwarding = scope.api::<Pod>().portforward(pod, &[port]).await;
        let mut forwarder = forwarding.map_err(|error| api_message(&error))?;
        let (Some(stream), Some(forward_error)) =
            (forwarder.take_stream(port), forwarder.take_error(port))
        else {
            return Err(format!("port {port} was not forwarded"));
        };
        tokio::select! {
            // A failed forward also ends the stream. Its error says why, so it is polled first.
            biased;
            Some(reason) = forward_error => Err(reason),
            response = get(stream, path) => response.map_err(|error| error.to_string()),
        }
    };
    let timed_out =
        |_| Err(format!("port {port} did not respond within {} s", NODE_TIMEOUT.as_secs()));
    tokio::time::timeout(NODE_TIMEOUT, response).await.unwrap_or_else(timed_out)
}

/// Sends an HTTP GET on `stream`, and returns the body.
async fn get(stream: DuplexStream, path: &str) -> Result<String, Box<dyn std::error::Error>> {
    let request = Request::get(path).header(HOST, "localhost").body(Empty::<Bytes>::new())?;
    let (mut sender, connection) = http1::handshake(TokioIo::new(stream)).await?;
    tokio::spawn(connection);
    let response = sender.send_request(request).await?;
    let status = response.status();
    let body = response.into_body().collect().await?.to_bytes();
    if !status.is_success() {
        return Err(format!("the response was {status}").into());
    }
    Ok(String::from_utf8(body.into())?)
}

/// Lists the operators of this Kubernetes cluster, each with its lease.
pub async fn operators(scope: &Scope) -> ReadResult<Vec<Operator>> {
    // A tenant's roles end at its namespace, which is no fault.
    let explained = |error: Error| {
        if error.is_forbidden() {
            "your roles do not cover the operator's namespace".to_owned()
        } else {
            error.to_string()
        }
    };
    let pods = Api::<Pod>::all(scope.client.clone());
    let of_operators = ListParams::default().labels(OPERATOR);
    let pods = limited("listing the pods of operators", pods.list(&of_operators)).await;
    let pods = pods.map_err(explained)?.items;

    // The replicas of one operator share a namespace and a lease, so they yield one entry.
    let mut found = BTreeMap::new();
    for pod in &pods {
        let version = pod.labels().get("app.kubernetes.io/version").cloned();
        found.insert(pod.namespace().unwrap_or_default(), (watches(pod), version));
    }

    let leases = found.into_iter().map(|(namespace, (watches, version))| async move {
        let api = Api::<Lease>::namespaced(scope.client.clone(), &namespace);
        let lease = limited("reading the operator's lease", api.get_opt(LEASE)).await;
        let lease = lease.map_err(explained)?.and_then(|lease| lease.spec);
        let (holder, renewed) = lease
            .map(|lease| (lease.holder_identity, lease.renew_time.map(|time| time.0)))
            .unwrap_or_default();
        Ok::<_, String>(Operator { namespace, watches, holder, renewed, version })
    });
    join_all(leases).await.into_iter().collect()
}

/// Returns the namespaces that an operator's pod watches, or none if it watches all.
fn watches(pod: &Pod) -> Vec<String> {
    let containers = pod.spec.iter().flat_map(|spec| &spec.containers);
    let variables = containers.flat_map(|container| container.env.iter().flatten());
    let named = variables.filter(|variable| variable.name == "CRETO_WATCH_NAMESPACE");
    let named = named.filter_map(|variable| variable.value.as_deref());
    let named = named.flat_map(|names| names.split(','));
    named.filter(|name| !name.is_empty()).map(Into::into).collect()
}

/// Returns the operator of `namespace`. One that names it is preferred to one that watches all.
fn operator_of(operators: &ReadResult<Vec<Operator>>, namespace: &str) -> ReadResult<Operator> {
    let operators = operators.as_ref().map_err(Clone::clone)?;
    let own =
        operators.iter().find(|operator| operator.watches.iter().any(|name| name == namespace));
    own.or_else(|| operators.iter().find(|operator| operator.watches.is_empty()))
        .cloned()
        .ok_or_else(|| format!("there is no operator pod for namespace {namespace}"))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use serde_json::json;

    /// The operator of `namespace`, which the chart told to look after these.
    fn operator(namespace: &str, watched: &str) -> Operator {
        let env = json!([{ "name": "CRETO_WATCH_NAMESPACE", "value": watched }]);
        let pod = json!({ "spec": { "containers": [{ "name": "operator", "env": env }] } });
        let watches = watches(&serde_json::from_value(pod).unwrap());
        Operator {
            namespace: namespace.into(),
            watches,
            holder: None,
            renewed: None,
            version: None,
        }
    }

    #[test]
    fn an_operator_of_some_namespaces_comes_before_one_of_all() {
        let all = operator("creto-system", "");
        let some = operator("team-system", "team,shop");
        let both = Ok(vec![all.clone(), some.clone()]);
        for namespace in ["team", "shop"] {
            assert_eq!(operator_of(&both, namespace), Ok(some.clone()));
        }
        assert_eq!(operator_of(&both, "default"), Ok(all));
        let none = operator_of(&Ok(vec![some]), "default");
        assert!(none.is_err_and(|reason| reason.contains("namespace default")));
        assert_eq!(operator_of(&Err("forbidden".into()), "team"), Err("forbidden".into()));
    }
}
