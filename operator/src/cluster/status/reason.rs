//! The types and reasons of the conditions about the chain.
//!
//! Tools and alerts match the strings of [`Reason::as_str`], so those are part of the API.
//!
//! Validators are the nodes that vote on each record, and a quorum of them must sign it. The
//! genesis is the signed file that starts the chain. The admin key authorizes changes of the
//! validators. An owner is an organization that runs validators; several can share one chain.
//!
//! Validators are also called members, and one participates if it votes on the newest records. A
//! payload is a client's write, and the gateway's pods serve the clients. A restore starts a new
//! chain from the backups in a bucket, the destination. A recovery file is the copy of the keys
//! that a person saves outside of Kubernetes.

use crate::chain_identity::TerminalReason;
pub use cretoai_crds::conditions::kind as condition;

/// The `reason` of a condition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reason {
    /// A quorum of the validators participates.
    QuorumParticipates,
    /// Too few validators participate, for example because pods do not run.
    QuorumLost,
    /// Enough validators respond, but they are not yet connected to each other.
    NotConnected,
    /// A quorum participates but finalizes nothing, although payloads wait.
    ConsensusStalled,
    /// The newest record is dated after the validators' clocks.
    ChainTimeAhead,
    /// Too few validators respond to the operator, but the others may still vote.
    NodesUnreachable,
    /// Clients are refused, because a restore is about to replace the chain.
    ReplacingChain,
    /// The chain is not bootstrapped: there is no genesis yet.
    NotBorn,
    /// The nodes are being attested: each proves which key it holds.
    Attesting,
    /// An earlier CretoCluster of this name is still being deleted.
    WaitingForDeletion,
    /// Pods are being replaced, or the last one has not participated for long enough.
    RollingOut,
    /// Validators join, leave or are replaced.
    ValidatorsChanging,
    /// A change of the validators would stop the chain, or a person has to decide about it.
    ValidatorsBlocked,
    /// Another owner asks this one to sign a change of the validators.
    SignatureAsked,
    /// All validators support a higher version of the chain's protocol than the one in force.
    ProtocolPending,
    /// A pod of the newest template does not participate, or does not stay up.
    RolloutStalled,
    /// The quorum does not allow the next pod to be replaced.
    RolloutBlocked,
    /// `spec.image` does not support the chain's protocol version.
    ImageTooOld,
    /// Somebody deleted the volume claim of a running pod, which is therefore not replaced.
    VolumeDeleted,
    /// A validator's claim gets no volume from its storage class, and only a person may delete it.
    VolumeUnbound,
    /// Volumes have not been expanded to the requested size.
    VolumesTooSmall,
    /// The API server lets the StatefulSet create no pods.
    PodsRefused,
    /// Pods of the gateway do not become ready, or no client can reach the cluster.
    GatewayNotReady,
    /// The loss of one host leaves a quorum.
    HostsSpread,
    /// The loss of one host would break the quorum.
    HostsShared,
    /// One owner has more validators than may be faulty, and can stop the chain alone.
    OwnerDominates,
    /// The cluster matches its spec.
    Settled,
    /// All is well.
    AsExpected,
    /// Some validators do not participate.
    MembersAbsent,
    /// Little space is left on the disks of some validators.
    StorageLow,
    /// A validator contradicts the others.
    MemberDissents,
    /// More validators contradict each other than the chain tolerates.
    ChainDivided,
    /// The chain holds proof that a validator broke the protocol.
    MemberSuspected,
    /// A validator has another key or chain than the genesis says.
    MemberForeign,
    /// Somebody else made a node a validator of a chain that has one owner.
    MemberUnknown,
    /// The chain does not know the next admin key yet.
    AdminKeyChanging,
    /// The admin key and the nodes' keys match the chain.
    Valid,
    /// The API server or a node refused a step.
    ReconcileFailed,
    /// The spec requests none of the optional objects that the condition is about.
    NotAsked,
    /// An object that `spec.monitoring` requests cannot be created.
    MonitoringUnavailable,
    /// The route cannot be created, or a Gateway of the platform does not accept it.
    RouteUnavailable,
    /// The preflight check before the bootstrap found that a synced write takes long.
    DiskSlow,
    /// The preflight check found that the clocks of the members differ.
    ClockOff,
    /// The operator's clock is not that of the members.
    OperatorClockOff,
    /// The preflight check found that datagrams which QUIC needs do not pass between pods.
    DatagramsLost,
    /// The preflight check lacks the measurements of a node.
    NotMeasured,
    /// `spec.paused` is true.
    PausedBySpec,
    /// `spec.paused` is false.
    Running,
    /// The loss of one zone would break the quorum.
    ZonesShared,
    /// Pods that are not nodes have the nodes' labels.
    ForeignPods,
    /// The restore's Job failed, or the spec names no usable backup.
    RestoreFailed,
    /// `spec.hibernate` is true, and the archive lacks the last records.
    WaitingForArchive,
    /// A new ledger refuses writes until a recovery file has its generated backup key.
    KeyNotSaved,
    /// An upgrade has kept unsafe settings that the spec does not state.
    Undecided,
    /// `spec.hibernate` is true, and pods are still stopping.
    Hibernating,
    /// The pods are stopping, although no quorum has confirmed the last record.
    HibernatingWithoutEnd,
    /// `spec.hibernate` is true, and all pods have stopped.
    Hibernated,
    /// Outdated pods wait for a maintenance window.
    WaitingForWindow,
    /// `spec.bootstrap` is still set although the chain exists.
    BootstrapLeft,
    /// An internal load balancer is requested from a controller that may not get the Service.
    LoadBalancerClassMissing,
    /// An OIDC entry of the gateway admits every customer of a shared issuer.
    SharedIssuer,
    /// The restore left out a newer backup of this cluster, or records that it could not read.
    RolledBack,
    /// The restore gave the nodes only the newest records, as its request asked.
    ShortRestore,
    /// The tail, the old chain's records after its last checkpoint, is not in the restored chain.
    /// Its events wait for `kubectl creto resubmit`.
    TailPending,
    /// A Node with pods of the cluster does not respond.
    HostLost,
    /// The backup destination holds another ledger of this cluster.
    LedgerFound,
    /// The bootstrap waits, because the backup destination holds a ledger of this cluster.
    WaitingForRestore,
    /// `spec.backup.standby` asks the cluster to wait for a restore.
    Standby,
    /// No StorageClass has the name in `spec.storage.storageClassName`.
    StorageClassMissing,
    /// A chain of several owners has no gateway, so its nodes serve everybody who reaches them.
    OpenAccess,
    /// The restore could not write to the cluster's destination.
    DestinationUnwritable,
    /// The restore has tested no write to the cluster's destination.
    DestinationUntested,
    /// The fence, which stops writes once a restored chain succeeds this one, cannot close, because
    /// no backup key authenticates a successor.
    FenceWithoutKey,
    /// `spec.backup.standby` has no effect on this cluster.
    StandbyIgnored,
    /// A standby, which waits for a restore, would take over another region's log of the chain's
    /// hashes, which outside witnesses cosign.
    OriginShared,
    /// Removing a field from the manifest would not remove it from the spec.
    SpecNotOwned,
    /// Another operator reconciles the same cluster.
    OperatorConflict,
    /// No retry fixes the problem, so a person has to act.
    Refused(TerminalReason),
}

impl Reason {
    /// Returns the reason as it appears in the API.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::QuorumParticipates => "QuorumParticipates",
            Self::QuorumLost => "QuorumLost",
            Self::NotConnected => "NotConnected",
            Self::ReplacingChain => cretoai_crds::replacement::FENCED,
            Self::ConsensusStalled => "ConsensusStalled",
            Self::ChainTimeAhead => "ChainTimeAhead",
            Self::NodesUnreachable => "NodesUnreachable",
            Self::NotBorn => "NotBorn",
            Self::Attesting => "Attesting",
            Self::WaitingForDeletion => "WaitingForDeletion",
            Self::RollingOut => "RollingOut",
            Self::ValidatorsChanging => "ValidatorsChanging",
            Self::ValidatorsBlocked => "ValidatorsBlocked",
            Self::SignatureAsked => "SignatureAsked",
            Self::ProtocolPending => "ProtocolPending",
            Self::RolloutStalled => "RolloutStalled",
            Self::ImageTooOld => "ImageTooOld",
            Self::RolloutBlocked => "RolloutBlocked",
            Self::VolumeDeleted => "VolumeDeleted",
            Self::VolumeUnbound => "VolumeUnbound",
            Self::VolumesTooSmall => "VolumesTooSmall",
            Self::PodsRefused => "PodsRefused",
            Self::GatewayNotReady => "GatewayNotReady",
            Self::HostsSpread => "HostsSpread",
            Self::HostsShared => "HostsShared",
            Self::OwnerDominates => "OwnerDominates",
            Self::Settled => "Settled",
            Self::AsExpected => "AsExpected",
            Self::MembersAbsent => "MembersAbsent",
            Self::StorageLow => "StorageLow",
            Self::MemberDissents => "MemberDissents",
            Self::ChainDivided => "ChainDivided",
            Self::MemberSuspected => "MemberSuspected",
            Self::MemberForeign => "MemberForeign",
            Self::MemberUnknown => "MemberUnknown",
            Self::AdminKeyChanging => "AdminKeyChanging",
            Self::Valid => "Valid",
            Self::ReconcileFailed => "ReconcileFailed",
            Self::NotAsked => "NotAsked",
            Self::MonitoringUnavailable => "MonitoringUnavailable",
            Self::RouteUnavailable => "RouteUnavailable",
            Self::DiskSlow => "DiskSlow",
            Self::ClockOff => "ClockOff",
            Self::OperatorClockOff => "OperatorClockOff",
            Self::DatagramsLost => "DatagramsLost",
            Self::NotMeasured => "NotMeasured",
            Self::PausedBySpec => "PausedBySpec",
            Self::Running => "Running",
            Self::ZonesShared => "ZonesShared",
            Self::ForeignPods => "ForeignPods",
            Self::RestoreFailed => "RestoreFailed",
            Self::WaitingForArchive => "WaitingForArchive",
            Self::KeyNotSaved => cretoai_crds::conditions::KEY_NOT_SAVED,
            Self::Undecided => "Undecided",
            Self::Hibernating => "Hibernating",
            Self::HibernatingWithoutEnd => "HibernatingWithoutEnd",
            Self::Hibernated => "Hibernated",
            Self::WaitingForWindow => "WaitingForWindow",
            Self::BootstrapLeft => "BootstrapLeft",
            Self::LoadBalancerClassMissing => "LoadBalancerClassMissing",
            Self::SharedIssuer => "SharedIssuer",
            Self::RolledBack => "RolledBack",
            Self::ShortRestore => "ShortRestore",
            Self::TailPending => "TailPending",
            Self::HostLost => "HostLost",
            Self::LedgerFound => "LedgerFound",
            Self::WaitingForRestore => "WaitingForRestore",
            Self::Standby => "Standby",
            Self::StorageClassMissing => "StorageClassMissing",
            Self::OpenAccess => "OpenAccess",
            Self::DestinationUnwritable => "DestinationUnwritable",
            Self::DestinationUntested => "DestinationUntested",
            Self::FenceWithoutKey => "FenceWithoutKey",
            Self::StandbyIgnored => "StandbyIgnored",
            Self::OriginShared => "OriginShared",
            Self::SpecNotOwned => "SpecNotOwned",
            Self::OperatorConflict => "OperatorConflict",
            Self::Refused(reason) => reason.as_str(),
        }
    }
}

/// A condition without its transition time and generation. `kind` is its type.
///
/// The components use `cluster::Finding` instead, a tuple of status, reason and message.
#[derive(Clone)]
pub(super) struct Finding {
    pub(super) kind: &'static str,
    pub(super) status: &'static str,
    pub(super) reason: Reason,
    pub(super) message: String,
}

/// Returns `"True"` or `"False"`, as the status of a condition.
#[must_use]
pub const fn condition_status(value: bool) -> &'static str {
    if value { "True" } else { "False" }
}
