//! The rule that an absent field means the safe value, and that only an explicit one makes a ledger
//! less safe.
//!
//! [`resolve`] applies the defaults, for the operator and the plugin alike. They are not in the
//! schema, because the API server would store them, and "absent" could no longer be told from
//! "stated".
//!
//! Defaults alone cannot protect a running ledger. For example, `digestOnly` makes a topic store
//! only hashes of its events, and nothing says which topic had it once that line is gone. So the
//! operator records what is in force as [`Safeguards`], in the status and on the ConfigMap with the
//! chain's genesis (its founding document), which can outlive the resource. The record serves three
//! rules:
//!
//! 1. A field that protects the ledger may be changed, but not left out; see [`Omission`].
//! 2. A generated backup key is not used before a person has saved it outside of Kubernetes, in a
//!    recovery file.
//! 3. An upgrade keeps each setting whose new default would do harm; see [`Undecided`].

mod backup_key;
mod defaults;
mod omissions;
mod upgrade;

pub use crate::safeguards_status::{BackupEncryption, ProtectedField, Safeguards, Undecided};
pub use defaults::{DEFAULT_TOPIC, Resolved, default_clients, resolve};
pub(crate) use omissions::rules as omission_rules;
pub use omissions::{Omission, missing_digest_rules};
pub use upgrade::state_implied_opt_outs;
