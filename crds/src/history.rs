//! The schema of `spec.backup.continuous.history`.
//!
//! Nodes may prune old records from their volumes. History readers are pods through which the
//! gateway still serves those records, from the backup bucket.

use kube::KubeSchema;
use serde::{Deserialize, Serialize};

/// The readers that serve pruned records from the bucket.
#[derive(KubeSchema, Clone, Debug, Deserialize, Serialize, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
pub struct History {
    /// Number of reader pods.
    #[serde(default = "default_replicas")]
    #[schemars(range(min = 1, max = 100))]
    pub replicas: i32,
    /// Secret with read-only credentials, used instead of the destination's identity.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub credentials_secret: Option<String>,
    /// ServiceAccount with read-only access, used instead of the destination's identity.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub service_account_name: Option<String>,
}

impl Default for History {
    fn default() -> Self {
        Self { replicas: default_replicas(), credentials_secret: None, service_account_name: None }
    }
}

const fn default_replicas() -> i32 {
    1
}
