//! The schema of `spec.members`: validators (voting nodes) that this CretoCluster does not run.
//!
//! Either other owners run them, each with its own CretoCluster and admin key, or this owner does,
//! on machines outside of Kubernetes.
//!
//! An owner is an organization. Its admin key signs the chain's founding document and each
//! reconfiguration, which is a change of the validators or admin keys. With several owners, the
//! operator signs only what a person has approved by writing its ID or fingerprint into `sign`,
//! `admits` or `expels`. `node.toml` is the configuration file of a node.

use kube::KubeSchema;
use serde::{Deserialize, Serialize};

/// Validators that this CretoCluster does not run.
#[derive(KubeSchema, Clone, Debug, Deserialize, Serialize, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
#[x_kube(validation = Rule::new("has(self.chain) != has(self.external)").message(
    "spec.members needs either chain, the name of a chain of several owners, or external, a list \
    of machines outside of Kubernetes"
))]
#[x_kube(validation = Rule::new("has(self.chain) || \
    (!has(self.sign) && !has(self.admits) && !has(self.expels))").message(
    "spec.members.sign, admits and expels are for a chain of several owners, which \
    spec.members.chain names; remove them"
))]
pub struct Members {
    /// Name of a chain of several owners, the same at all of them. Each owner has a CretoCluster
    /// with its own validators.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 128))]
    pub chain: Option<String>,
    /// Validators of a chain of one owner that run on machines outside of Kubernetes, beside the
    /// pods that `replicas` counts. They are added and removed one at a time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 30))]
    pub external: Option<Vec<ExternalMember>>,
    /// Id that you approve, so that the admin key signs: first the id of the chain, later the id of
    /// another owner's reconfiguration. The status shows the id. Compare it with the other owners
    /// before you set it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 64))]
    #[x_kube(validation = Rule::new("self.matches('^[0-9a-f]{64}$')").message(
        "spec.members.sign has 64 hexadecimal digits; take the id from the status"
    ))]
    pub sign: Option<String>,
    /// Fingerprint of the admin key of an owner whom the running chain is to admit. The status
    /// shows it. Compare it with that owner before you set it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 64))]
    #[x_kube(validation = Rule::new("self.matches('^[0-9a-f]{64}$')").message(
        "spec.members.admits has 64 hexadecimal digits; take the fingerprint from the status"
    ))]
    pub admits: Option<String>,
    /// Owner to expel: the fingerprint of its admin key, or its name, as in `status.owners`. Its
    /// validators are removed one at a time, and then its admin key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 64))]
    pub expels: Option<String>,
    /// IPv4 address and UDP port at which the others reach the only pod of this CretoCluster, such
    /// as "203.0.113.7:9001". Set it if they cannot reach the pod's address.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 64))]
    #[x_kube(validation = Rule::new(
        "self.matches('^([0-9]{1,3}[.]){3}[0-9]{1,3}:[0-9]{1,5}$')"
    ).message("spec.members.address is an IPv4 address with a port, such as 203.0.113.7:9001"))]
    pub address: Option<String>,
    /// Addresses of nodes that this CretoCluster does not run, as in `bootstrap_peers` of
    /// `node.toml`, such as "/dns/creto.bob.example/udp/9001/quic". One address is enough, because
    /// the members gossip the addresses of all members.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 31), inner(length(max = 300)))]
    #[x_kube(validation = Rule::new("self.all(peer, \
        peer.matches('^/(ip4|ip6|dns|dns4|dns6)/[-A-Za-z0-9.:]+/udp/[0-9]+/quic$'))").message(
        "spec.members.peers are written as /dns/creto.bob.example/udp/9001/quic or \
        /ip4/192.0.2.1/udp/9001/quic"
    ))]
    pub peers: Vec<String>,
}

/// A validator on a machine outside of Kubernetes. `cretoai-node keys prove` prints all of it.
#[derive(KubeSchema, Clone, Debug, Deserialize, Serialize, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
pub struct ExternalMember {
    /// Name of the node, as `node.id` in its `node.toml`.
    #[schemars(length(min = 1, max = 63))]
    #[x_kube(validation = Rule::new("self.matches('^[a-z0-9]([-a-z0-9.]*[a-z0-9])?$')").message(
        "spec.members.external[].name has lower-case letters, digits, '-' and '.'"
    ))]
    pub name: String,
    /// Public key of the node: the 2592 bytes of an ML-DSA-87 key, in base64. Another key replaces
    /// the one that the running chain knows.
    #[schemars(length(max = 4096))]
    pub public_key: String,
    /// Signature by which the node proves that it has the key and agrees to be a validator of this
    /// chain, in base64.
    #[schemars(length(max = 8192))]
    pub proof: String,
}
