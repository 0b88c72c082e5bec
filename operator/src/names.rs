//! The names, labels, annotations and ports of a cluster's objects.
//!
//! They are defined in one module, because the node, the charts and the documentation rely on them.
//! "The genesis" below is the ConfigMap with the signed file that starts the chain. It may outlive
//! the CretoCluster, so its annotations pass facts on to a later CretoCluster of the same name.
//!
//! The chain is the cluster's ledger. Its validators, the nodes that vote, are the pods of one
//! StatefulSet, and an epoch is the period of one set of them. The gateway is the HTTP server
//! between clients and validators. A key is stored as its seed, the random bytes from which the key
//! pair is derived, and its fingerprint is the hash of the public key.
//!
//! A shared chain has several owners, each with its own CretoCluster and validators. They agree on
//! the genesis and on each reconfiguration, a signed change of the validators, by exchanging files
//! in a *ceremony*.

use cretoai_crds::ceremony::{APPROVAL, OFFER, ORDER, SIGNATURE};
use cretoai_types::MAX_MEMBERS;
use std::collections::BTreeMap;

/// The operator's name in server-side apply, in Events and in the label
/// `app.kubernetes.io/managed-by`.
pub const MANAGER: &str = "creto-operator";
/// The label `app.kubernetes.io/name` of the node's pods.
pub const NODE: &str = "cretoai-node";
/// Label on volumes and annotation on the admin key: the UID of the chain's first CretoCluster.
pub const CLUSTER_UID: &str = "cretoai.io/cluster-uid";
/// Label on every object of a cluster, even one that outlives it: the name of the CretoCluster.
pub const CLUSTER: &str = "cretoai.io/cluster";
/// Annotation on every applied object: the hash of the object as the API server stored it, which
/// reveals any later change.
pub const ADMITTED: &str = "cretoai.io/admitted";
/// Annotation on every applied object: the hash of the desired object, which distinguishes a manual
/// edit from the operator's own update.
pub const DESIRED_HASH: &str = "cretoai.io/wanted";
/// Annotation on the StatefulSet: when its controller was last asked to create pods again, in
/// milliseconds since 1970.
pub const RETRY: &str = "cretoai.io/retry";
/// Label on a volume whose validator left the chain: the epoch that had already begun without it.
/// The volume holds an identity that never votes again.
pub const RETIRED: &str = "cretoai.io/retired-in-epoch";
/// Annotation on the genesis: the ordinals of the pods that are validators now, by which a later
/// CretoCluster knows which volumes belong to the chain.
pub const VALIDATORS: &str = "cretoai.io/validators";
/// Annotation on the genesis: the image that all nodes ran last. A later CretoCluster that names no
/// image keeps using it.
pub const IMAGE: &str = "cretoai.io/image";
/// Annotation on the Deployment of a gateway with maintenance windows: the default image that it
/// was given, which it keeps after an upgrade of the operator until a window opens. The template
/// does not show that, because an edit or a webhook may have changed it.
pub const DEFAULT_IMAGE: &str = "cretoai.io/default-image";
/// Annotation on the genesis: `status.safeguards` as JSON. These are the protections in force, such
/// as the encryption of backups. A later CretoCluster that adopts the chain cannot drop them by
/// leaving them out of its spec.
pub const SAFEGUARDS: &str = "cretoai.io/safeguards";
/// Annotation on the genesis: the version of the nodes that bootstrapped the chain, from 0.3 on.
pub const BOOTSTRAP_VERSION: &str = "cretoai.io/bootstrap-version";
/// Annotation on the genesis of a restored chain: the backup and the point that were requested.
pub const RESTORED_FROM: &str = "cretoai.io/restored-from";
/// Annotation on the StatefulSet: the hash of its pod template without inherited metadata or a
/// required spread over zones. On a pod it is that hash and the pod's UID, and marks the pod as up
/// to date whatever its revision.
///
/// A change of only those two parts thus restarts no validator.
pub const BASE_TEMPLATE: &str = "cretoai.io/base-template";
/// The well-known label with the zone of a Kubernetes node.
pub const ZONE: &str = "topology.kubernetes.io/zone";
/// Annotation on the pod template: the hash of `node.toml` without the settings that a running node
/// reloads. So only a change of the other settings restarts the pods.
pub const CONFIG_HASH: &str = "cretoai.io/config";
/// Annotation on the gateway's pods: the fingerprint of their key, which they read only at startup.
pub const GATEWAY_KEY: &str = "cretoai.io/gateway-key";

/// Port of the control interface (TCP, TLS with raw public keys).
pub const CONTROL_PORT: u16 = 9000;
/// Port between validators (UDP, QUIC).
pub const PEER_PORT: u16 = 9001;
/// Port for clients (TCP, HTTP).
pub const API_PORT: u16 = 8080;
/// Port of metrics and probes (TCP, HTTP).
pub const METRICS_PORT: u16 = 9090;

/// The container of a node in its pod. Webhooks may add others, such as a service mesh's.
pub const NODE_CONTAINER: &str = "node";
/// User and group of the node's process.
pub const NODE_USER: i64 = 65_532;

/// Key of the admin key's seed in its Secret.
pub const SEED_KEY: &str = "seed";
/// Key of the signed genesis in its ConfigMap.
pub const GENESIS_KEY: &str = "genesis";

/// Returns the name of the Secret from which the generated Secret `name` is rebuilt after its
/// deletion.
#[must_use]
pub fn copy_of(name: &str) -> String {
    format!("{name}-copy")
}

/// Formats `labels` as the label selector of a query.
#[must_use]
pub fn label_selector(labels: &BTreeMap<String, String>) -> String {
    let labels = labels.iter().map(|(key, value)| format!("{key}={value}"));
    labels.collect::<Vec<_>>().join(",")
}

/// The names of one cluster's objects.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Names {
    /// The namespace of all the objects.
    pub namespace: String,
    /// Name of the CretoCluster, the StatefulSet and the PodDisruptionBudget.
    pub cluster: String,
}

impl Names {
    /// Creates the names for the CretoCluster `cluster` in `namespace`.
    #[must_use]
    pub fn new(namespace: impl Into<String>, cluster: impl Into<String>) -> Self {
        Self { namespace: namespace.into(), cluster: cluster.into() }
    }

    fn with(&self, suffix: &str) -> String {
        format!("{}-{suffix}", self.cluster)
    }

    /// Returns the name of the pod with this ordinal, which is also the name of its validator.
    #[must_use]
    pub fn pod(&self, ordinal: usize) -> String {
        self.with(&ordinal.to_string())
    }

    /// Parses the ordinal from the name of one of this cluster's pods.
    ///
    /// An ordinal beyond the largest validator set is rejected, so that no name can make the
    /// operator create more pods than a chain can have validators.
    #[must_use]
    pub fn ordinal(&self, pod: &str) -> Option<usize> {
        let digits = pod.strip_prefix(&self.cluster)?.strip_prefix('-')?;
        let ordinal = digits.parse::<usize>().ok()?;
        (ordinal < MAX_MEMBERS && self.pod(ordinal) == pod).then_some(ordinal)
    }

    /// Returns the name of the volume claim of the pod with this ordinal.
    #[must_use]
    pub fn volume(&self, ordinal: usize) -> String {
        format!("data-{}", self.pod(ordinal))
    }

    /// Parses the ordinal from the name of one of this cluster's volume claims.
    #[must_use]
    pub fn volume_ordinal(&self, claim: &str) -> Option<usize> {
        self.ordinal(claim.strip_prefix("data-")?)
    }

    /// Names the headless Service that gives the pods their DNS names.
    #[must_use]
    pub fn headless(&self) -> String {
        self.with("nodes")
    }

    /// Names the Job that searches the backup destination for earlier ledgers.
    #[must_use]
    pub fn ledger_search(&self) -> String {
        self.with("ledgers")
    }

    /// Names the objects of the archiver, which uploads new records to the bucket.
    #[must_use]
    pub fn archiver(&self) -> String {
        format!("{}-archiver", self.cluster)
    }

    /// Names the Deployment, Service, NetworkPolicy and Secret of the history reader, which serves
    /// old records from the bucket.
    #[must_use]
    pub fn history(&self) -> String {
        format!("{}-history", self.cluster)
    }

    /// Names the Service for clients.
    #[must_use]
    pub fn api(&self) -> String {
        self.with("api")
    }

    /// Names the ConfigMap with `node.toml`.
    #[must_use]
    pub fn config(&self) -> String {
        self.with("config")
    }

    /// Names the ConfigMap with the signed genesis.
    #[must_use]
    pub fn genesis(&self) -> String {
        self.with("genesis")
    }

    /// Names the ceremony ConfigMap, in which the owners of a shared chain exchange files.
    #[must_use]
    pub fn ceremony(&self) -> String {
        self.with("ceremony")
    }

    /// Names the ceremony file in which this owner offers its keys for the genesis.
    #[must_use]
    pub fn offer(&self) -> String {
        format!("{}{OFFER}", self.cluster)
    }

    /// Names the ceremony file with this owner's signature of the genesis.
    #[must_use]
    pub fn signature(&self) -> String {
        format!("{}{SIGNATURE}", self.cluster)
    }

    /// Names the ceremony file with the reconfiguration that this owner asks the others to sign.
    #[must_use]
    pub fn order(&self) -> String {
        format!("{}{ORDER}", self.cluster)
    }

    /// Names the ceremony file with this owner's signature of another owner's reconfiguration.
    #[must_use]
    pub fn approval(&self) -> String {
        format!("{}{APPROVAL}", self.cluster)
    }

    /// Names the Secret with the seed of the admin key, which signs changes of the validators.
    #[must_use]
    pub fn admin_key(&self) -> String {
        self.with("admin-key")
    }

    /// Names the Secret with the seed of the control key, which authenticates the operator to
    /// nodes.
    #[must_use]
    pub fn control_key(&self) -> String {
        self.with("control-key")
    }

    /// Names the Secret with the seed of the gateway's key.
    #[must_use]
    pub fn gateway_key(&self) -> String {
        self.with("gateway-key")
    }

    /// Returns the display name of a chain with one owner. Only the chain ID is unique.
    #[must_use]
    pub fn chain(&self) -> String {
        format!("{}/{}", self.namespace, self.cluster)
    }

    /// Names the ServiceAccount of the nodes' pods.
    #[must_use]
    pub fn service_account(&self) -> String {
        self.with("node")
    }

    /// Returns the user name under which the API server knows that ServiceAccount.
    #[must_use]
    pub fn service_account_user(&self) -> String {
        format!("system:serviceaccount:{}:{}", self.namespace, self.service_account())
    }

    /// Names the NetworkPolicy for one of the ports.
    #[must_use]
    pub fn network_policy(&self, port: &str) -> String {
        self.with(port)
    }

    /// Returns the labels that select the nodes' pods.
    ///
    /// They never change, because a StatefulSet's selector is immutable. The StatefulSet controller
    /// puts them on volume claims too, so they include no label by which a GitOps tool tracks its
    /// own resources.
    #[must_use]
    pub fn selector(&self) -> BTreeMap<String, String> {
        [("app.kubernetes.io/name", NODE), (CLUSTER, self.cluster.as_str())]
            .into_iter()
            .map(|(key, value)| (key.to_string(), value.to_string()))
            .collect()
    }

    /// Returns the labels of objects that may outlive the CretoCluster: the admin key, the genesis
    /// and the volume claims.
    #[must_use]
    pub fn retained_labels(&self) -> BTreeMap<String, String> {
        let mut labels = self.selector();
        labels.insert("app.kubernetes.io/managed-by".into(), MANAGER.into());
        labels
    }

    /// Names the key ring: the Secret with every key for encrypting backups that the operator has
    /// seen, so that older backups stay readable after a change of the key.
    #[must_use]
    pub fn key_ring(&self) -> String {
        cretoai_crds::Backup::key_ring(&self.cluster)
    }

    /// Returns the labels of objects that are deleted with the CretoCluster.
    #[must_use]
    pub fn labels(&self) -> BTreeMap<String, String> {
        let mut labels = self.retained_labels();
        labels.insert("app.kubernetes.io/instance".into(), self.cluster.clone());
        labels
    }
}

/// Returns the annotations of objects that may outlive the CretoCluster. With them, Argo CD neither
/// prunes nor deletes the object, and does not report its application as out of sync.
#[must_use]
pub fn retained_annotations() -> BTreeMap<String, String> {
    [
        ("argocd.argoproj.io/compare-options", "IgnoreExtraneous"),
        ("argocd.argoproj.io/sync-options", "Prune=false,Delete=false"),
    ]
    .into_iter()
    .map(|(key, value)| (key.to_string(), value.to_string()))
    .collect()
}

/// Returns the audience of the ServiceAccount token with which a pod proves its identity.
#[must_use]
pub fn token_audience(cluster_uid: &str) -> String {
    format!("creto.cretoai.io/{cluster_uid}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_ordinal_is_read_from_exactly_the_names_that_we_give() {
        let names = Names::new("ns", "a-1");
        assert_eq!(names.pod(10), "a-1-10");
        assert_eq!(names.ordinal("a-1-10"), Some(10));
        assert_eq!(names.volume_ordinal("data-a-1-0"), Some(0));
        for other in ["a-1", "a-1-", "a-1-01", "a-1-+1", "a-1-x", "a-2", "b-1-0", "data-a-1-0"] {
            assert_eq!(names.ordinal(other), None, "{other}");
        }
        assert_eq!((names.ordinal("a-1-30"), names.ordinal("a-1-31")), (Some(30), None));
    }
}
