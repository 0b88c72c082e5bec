//! The Kubernetes API of CretoAI, group `cretoai.io/v1alpha1`, as Rust types.
//!
//! The binary `crdgen` generates the YAML in `crds/yaml` and `charts/creto-crds` from these types,
//! and checks that it is fresh.
//!
//! Invariant: every field is one that the operator acts on, every rejection is a sentence that
//! names the field and the fix, and every list, map and string has a bound.
//!
//! There are two kinds. A CretoCluster runs a chain: a ledger that its validators (voting nodes)
//! replicate. A CretoBackup is one upload of that ledger to a bucket. The public modules hold the
//! rules and formats on which the operator and the plugin, `kubectl creto`, have to agree.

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
pub mod quantity;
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

/// The annotation of a CretoCluster that pins its protocol version, the version of the chain's
/// rules and formats. A running chain is raised to it, which cannot be undone.
pub const PROTOCOL_VERSION: &str = "cretoai.io/protocol-version";

/// The annotation of a node's pod that lets a node which cannot catch up delete its records, and
/// rejoin from a snapshot of its peers' state.
///
/// Its value is the node's newest sequence (record number), so it has no effect once the node has
/// moved on.
pub const REJOIN_AT: &str = "cretoai.io/rejoin-at";

/// The loopback port of `cretoai-backup proxy`, which runs in a temporary pod. The plugin forwards
/// to it in order to read a bucket that only pods can reach.
pub const RELAY_PORT: u16 = 3128;
