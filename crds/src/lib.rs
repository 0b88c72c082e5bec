//! The Kubernetes API of CretoAI, group `cretoai.io/v1alpha1`, as Rust types.
//!
//! The binary `crdgen` generates the YAML in `crds/yaml` and `charts/creto-crds` from these types,
//! and checks that it is fresh.
//!
//! Invariant: every field is one that the operator acts on, every rejection is a sentence that
//! names the field and the fix, and every list, map and string has a bound.

// Doc comments are the descriptions in the CRDs, which are plain text.
#![allow(rustdoc::bare_urls)]

mod admin;
mod anchoring;
mod backup;
pub mod ceremony;
pub mod client_list;
pub mod conditions;
mod destination;
mod failover;
mod gateway;
mod generate;
mod history;
mod members;
pub mod ownership;
mod platform;
pub mod recovery_file;
pub mod replacement;
mod resources;
mod rules;
pub mod safeguards;
mod safeguards_status;
mod spec;
mod status;
pub mod stored_settings;

pub use admin::{Admin, AdminSigner};
pub use anchoring::{Anchoring, Witness};
pub use backup::{
    ArchiveStatus, Backup, BackupFailure, BackupRecords, BackupResources, BackupSummary,
    BackupVariable, Bootstrap, Continuous, CretoBackup, CretoBackupSpec, CretoBackupStatus,
    HOLD_ANNOTATION, LastBackup, MAX_DESTINATIONS, OldestRecordStatus, Recovery, Restored,
    Retention, SecretKeyRef, TrashStatus, VariableSource,
};
pub use destination::{Access, Azure, Destination, Gcs, S3, Store};
pub use failover::{MAX_SUCCESSORS, Standby, StandbyStatus, Successor};
pub use gateway::client::ApiClient;
pub use gateway::intake::{Intake, IntakeSender, IntakeTopic};
pub use gateway::{
    AccessRecord, Cors, EnvKey, EnvSource, Gateway, GatewayEnv, GatewayService, GatewayTls,
    GatewayTokens, ParentRef, Route, ServiceType, TrafficPolicy,
};
pub use generate::{backup_crd, crd, files};
pub use history::History;
pub use members::{ExternalMember, Members};
pub use platform::{INHERITED_KEYS, InheritedMetadata, Placement, Placements};
pub use resources::{GatewayResources, Resources};
pub use spec::{
    AutoExpand, Byzantine, Consensus, CretoCluster, CretoClusterSpec, ImagePullPolicy, KeptRecords,
    Keys, LogLevel, LostVolume, MaintenanceWindow, PodTemplate, PreflightPolicy, Remediation,
    RetentionPolicy, Rotation, Storage, Traces, Tuning,
};
pub use status::{
    CretoClusterStatus, GatewayStatus, ImageStatus, MemberStatus, OwnerStatus, QuorumStatus,
    StorageStatus, Summary,
};

/// The annotation of a CretoCluster that pins its protocol version. A running chain is raised to it.
pub const PROTOCOL_VERSION: &str = "cretoai.io/protocol-version";

/// The annotation of a node's pod that lets it rejoin from a snapshot. Its value is the node's
/// newest sequence, so it has no effect once the node has moved on.
pub const REJOIN_AT: &str = "cretoai.io/rejoin-at";

/// The loopback port of `cretoai-backup proxy`.
pub const RELAY_PORT: u16 = 3128;
