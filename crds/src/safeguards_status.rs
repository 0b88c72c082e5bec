//! `CretoCluster.status.safeguards`. The rules that use it are in [`crate::safeguards`].
//!
//! Safeguards are the operator's record of the protections that are in force, such as encrypted
//! backups. With it, a spec that leaves a field out cannot silently give one up.
//!
//! A recovery file is the copy of the keys that a person saves outside of Kubernetes. A retained
//! chain is one whose volumes have outlived their CretoCluster. The gateway is the ledger's HTTP
//! API, and its fence refuses writes once the ledger has been restored elsewhere. The archiver
//! copies new records to the backup bucket, and nodes prune when they delete their oldest records.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The protections that are in force. A later spec is compared with them.
#[derive(JsonSchema, Clone, Debug, Default, Deserialize, Serialize, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
pub struct Safeguards {
    /// Whether the ledger has been opened for writes. A new one with a generated backup key waits
    /// for its recovery file.
    #[serde(default)]
    pub accepts_writes: bool,
    /// How backups are stored. Absent while the ledger stores none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backups: Option<BackupEncryption>,
    /// ID of the backup key in use.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backup_key_id: Option<String>,
    /// Whether `api.accessRecord` is `required`. That stays in force if the field is left out.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub requires_access_record: bool,
    /// Fields that the spec may change, but not leave out.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 8))]
    pub protected_fields: Vec<ProtectedField>,
    /// Clients that are limited to some topics.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 64))]
    pub limited_clients: Vec<String>,
    /// Topics that store only digests.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 128))]
    pub digest_topics: Vec<String>,
    /// Settings that an upgrade has kept, because their default would have done harm. Each stays
    /// until the spec states it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 8))]
    pub undecided: Vec<Undecided>,
    /// Digest of the backup destination, for a recovery file that was saved without one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub saved_destination: Option<String>,
    /// Whether these stand in for the record of a retained chain that has none. Nothing then tells
    /// what its clients expect, so the spec has to state it.
    #[serde(skip)]
    pub is_unrecorded: bool,
}

/// How backups are stored.
#[derive(JsonSchema, Clone, Copy, Debug, Deserialize, Serialize, PartialEq, Eq)]
pub enum BackupEncryption {
    /// They are encrypted with the backup key.
    Encrypted,
    /// Whoever can read the bucket can read them.
    Unencrypted,
}

/// A field of the spec whose present value protects the ledger.
#[derive(JsonSchema, Clone, Copy, Debug, Deserialize, Serialize, PartialEq, Eq)]
pub enum ProtectedField {
    /// `api.clients` or `api.tokens`.
    Callers,
    /// `api.tls.secretName`.
    Certificate,
    /// `api.service.loadBalancerSourceRanges`.
    SourceRanges,
    /// `backup`, while it has a schedule or an archiver.
    Backup,
    /// `backup.destination.encryptionSecret`.
    EncryptionSecret,
}

/// A setting that is off only because an upgraded ledger's spec has never stated it.
#[derive(JsonSchema, Clone, Copy, Debug, Deserialize, Serialize, PartialEq, Eq)]
pub enum Undecided {
    /// Clients reach the nodes directly.
    Gateway,
    /// Clients have no tokens, so requiring them would cut off every writer.
    Tokens,
    /// Clients use plain HTTP, so TLS would cut off every writer.
    Tls,
    /// Backups are not encrypted, and nobody has saved a key for them.
    Encryption,
    /// Backups are made by hand, and retention would remove them to make room for scheduled ones.
    Schedule,
    /// The bucket may have a restored copy, for which the fence would refuse all writes.
    Fence,
    /// Nodes prune records that no backup has, and would otherwise fill their volumes.
    Pruning,
}
