//! The schema of `spec.backup.continuous.anchoring`.
//!
//! An anchor is a signed statement of how far the ledger has come. Outside servers, the witnesses,
//! cosign a log of anchors, so that an auditor can detect a rewritten history.
//!
//! The archiver, the pod that copies new records to the backup bucket, keeps that log there. The
//! log's name is its origin. A restore starts a new chain with a new ID, which either starts its
//! own log or takes over that of the old chain. A standby is a cluster in a second region that
//! waits for such a restore, which is then called a failover.

use kube::KubeSchema;
use serde::{Deserialize, Serialize};

/// The log of anchors that outside witnesses cosign.
#[derive(KubeSchema, Clone, Debug, Deserialize, Serialize, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
pub struct Anchoring {
    /// Secret in this namespace whose key CRETO_ANCHOR_KEY holds the log's private key, 64
    /// hexadecimal digits.
    #[schemars(length(min = 1, max = 253))]
    pub key_secret: String,
    /// Servers that speak the C2SP witness protocol.
    #[schemars(length(min = 1, max = 16))]
    pub witnesses: Vec<Witness>,
    /// After a restore, the ID of the chain whose log this cluster continues. That chain can never
    /// append to this bucket again. By default a restored cluster starts its own log.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 64))]
    #[x_kube(validation = Rule::new("self.matches('^[0-9a-f]{64}$')")
        .message("takeOverFrom is the old cluster's status.chainId, 64 hexadecimal digits"))]
    pub take_over_from: Option<String>,
    /// Raise it to start a new log after the old one or its key was lost. Witnesses and auditors
    /// must then add the new log's key. It cannot go back. The default is 1.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 1000))]
    pub origin_number: Option<i32>,
    /// Name of the log that this cluster's chain starts, such as ledger.example.com/west-1. Give
    /// each standby a new one, so that the witnesses can learn status.standby.anchorKey before a
    /// failover. Only a log of this name is taken over, and an existing log keeps its name. The
    /// default follows from the chain ID.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 200))]
    #[x_kube(validation = Rule::new("self.matches('^[A-Za-z0-9./_-]+$')")
        .message("origin has only letters, digits and ./_-, such as ledger.example.com/west-1"))]
    pub origin: Option<String>,
}

/// A witness.
#[derive(KubeSchema, Clone, Debug, Deserialize, Serialize, PartialEq, Eq)]
pub struct Witness {
    /// Its Ed25519 or ML-DSA-44 verifier key, NAME+ID+BASE64.
    #[schemars(length(max = 2100))]
    #[x_kube(validation = Rule::new("self.matches('^[^+ ]+[+][0-9a-f]{8}[+][A-Za-z0-9+/=]+$')")
        .message("a witness's key is NAME+ID+BASE64 on one line, as its operator publishes it"))]
    pub key: String,
    /// Its URL, without /add-checkpoint.
    #[schemars(length(max = 300))]
    #[x_kube(validation = Rule::new("self.matches('^https?://[!-~]+$')")
        .message("a witness's url starts with https:// or http://, and has no spaces"))]
    pub url: String,
}
