//! The schema of `spec.api.clients`: callers of the gateway, for each of which the operator issues
//! a token in a Secret.
//!
//! The gateway is the ledger's HTTP API, and a topic is a named stream of the ledger's entries. The
//! role `submit` writes entries, `read` reads them, `extract` downloads proof of a topic's entries
//! for an audit, and `monitor` collects the chain's hashes. Topics that begin with `creto.` are
//! reserved for the ledger's own entries, such as its record of accesses.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::KubeSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// A caller of the gateway.
#[derive(KubeSchema, Clone, Debug, Default, Deserialize, Serialize, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
// An absent `topics` grants all topics, which a client with `topicPrefixes` does not mean. So the
// first rule requires `topics` beside them.
#[x_kube(validation = Rule::new("has(self.topicPrefixes) ? has(self.topics) : \
    (!has(self.topics) || self.topics.size() > 0)")
    .message("spec.api.clients[].topicPrefixes needs topics, which may then be []; without \
        topicPrefixes, list a topic, or set topics to [\"*\"] to grant all").field_path(".topics"))]
#[x_kube(validation = Rule::new("!has(self.topics) || self.topics.size() == 1 || \
    !('*' in self.topics)")
    .message("spec.api.clients[].topics must have * alone, which grants all topics")
    .field_path(".topics"))]
pub struct ApiClient {
    /// Name of the client, which entries show as their sender.
    #[schemars(length(min = 1, max = 63), regex(pattern = r"^[a-z0-9]([-a-z0-9]*[a-z0-9])?$"))]
    pub name: String,
    /// Roles: submit, read, extract, monitor.
    #[schemars(length(min = 1, max = 8))]
    #[schemars(inner(length(max = 16), regex(pattern = r"^(submit|read|extract|monitor)$")))]
    pub roles: Vec<String>,
    /// Topics that the roles apply to. ["*"] is all topics but the reserved ones, which is also the
    /// default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 64))]
    #[schemars(inner(length(min = 1, max = 64), regex(pattern = r"^([-A-Za-z0-9._:/]+|[*])$")))]
    pub topics: Option<Vec<String>>,
    /// The roles also apply to topics that begin with one of these, such as "tenant-". Needs
    /// `topics`, which may be empty.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 64))]
    #[schemars(inner(length(min = 1, max = 64), regex(pattern = r"^[-A-Za-z0-9._:/]+$")))]
    #[x_kube(validation = Rule::new("self.all(prefix, !prefix.startsWith('creto.') && \
        !'creto.'.startsWith(prefix))")
        .message("spec.api.clients[].topicPrefixes must not match the reserved topics creto.*; \
            name those in topics"))]
    pub topic_prefixes: Option<Vec<String>>,
    /// Changing this number rotates the token.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 0, max = 2_000_000_000))]
    pub token_generation: Option<i32>,
    /// Seconds for which the old token stays valid once the Secret has the new one. The default is
    /// 3600. With 0, a rotation revokes the old token at once, as a leak requires.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 0, max = 2_592_000))]
    pub overlap_seconds: Option<i32>,
    /// Time from which gateways refuse the client, such as 2027-03-01T00:00:00Z.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expires_at: Option<Time>,
    /// Annotations of the client's Secret, such as those that copy it into another namespace.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(extend("maxProperties" = 16))]
    #[x_kube(validation = crate::rules::annotations("spec.api.clients[].secretAnnotations"))]
    pub secret_annotations: BTreeMap<String, String>,
}

impl ApiClient {
    /// Returns the name of the Secret with the token of the client `name`.
    #[must_use]
    pub fn secret_name(cluster: &str, name: &str) -> String {
        format!("{cluster}-client-{name}")
    }
}
