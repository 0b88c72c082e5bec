//! The rule that an absent field means the safe value, and that only an explicit one makes a ledger
//! less safe.
//!
//! [`resolve`] applies the defaults, for the operator and the plugin alike. They are not in the
//! schema, because the API server would store them, and "absent" could no longer be told from
//! "stated".
//!
//! Defaults alone cannot protect a running ledger: nothing says which topic was `digestOnly` once
//! that line is gone. So the operator records what is in force as [`Safeguards`], in the status
//! and on the retained genesis. The record serves three rules:
//!
//! 1. A field that protects the ledger may be changed, but not left out; see [`Omission`].
//! 2. A generated backup key is not used before a recovery file has it.
//! 3. An upgrade keeps each setting whose new default would do harm; see [`Undecided`].

mod backup_key;
mod defaults;
mod omissions;
mod upgrade;

pub use defaults::{DEFAULT_TOPIC, Resolved, default_clients, resolve};
pub(crate) use omissions::rules as omission_rules;
pub use omissions::{Omission, ProtectedField, missing_digest_rules};
pub use upgrade::{Undecided, state_implied_opt_outs};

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
