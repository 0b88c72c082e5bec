//! The types of conditions, and why one is as it is.

use crate::chain_identity::TerminalReason;
pub use cretoai_crds::conditions::kind as condition;

/// Why a condition is as it is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reason {
    /// A quorum takes part.
    QuorumParticipates,
    /// Too few validators take part: pods do not run.
    QuorumLost,
    /// Enough answer, but they are not yet connected to each other.
    NotConnected,
    /// A quorum takes part and decides nothing, although payloads wait.
    ConsensusStalled,
    /// The newest record is dated after the validators' clocks.
    ChainTimeAhead,
    /// Too few answer us, but Kubernetes says that they are well.
    NodesUnreachable,
    /// Clients are refused, because a restore is about to replace the chain.
    ReplacingChain,
    /// There is no genesis yet.
    NotBorn,
    /// The nodes are being attested.
    Attesting,
    /// An earlier CretoCluster of this name is still being deleted.
    WaitingForDeletion,
    /// Pods are being replaced, or the last one has not taken part for long enough.
    RollingOut,
    /// Validators join, leave or are replaced.
    ValidatorsChanging,
    /// A change of the validators would stop the chain, or a person has to decide about it.
    ValidatorsBlocked,
    /// Another owner asks this one to sign a change of the validators.
    SignatureAsked,
    /// All validators speak a higher protocol version than the one in force.
    ProtocolPending,
    /// A pod of the newest template does not take part, or does not for long.
    RolloutStalled,
    /// The quorum does not allow the next pod to be replaced.
    RolloutBlocked,
    /// `spec.image` does not support the chain's protocol version.
    ImageTooOld,
    /// Somebody deleted the volume claim of a running pod, which is therefore not replaced.
    VolumeDeleted,
    /// A validator's claim gets no volume from its storage class, and only a person may delete it.
    VolumeUnbound,
    /// Volumes have not grown to the size that they ask for.
    VolumesTooSmall,
    /// The API server lets the StatefulSet create no pods.
    PodsRefused,
    /// Pods of the gateway do not get ready, or no client has a way in.
    GatewayNotReady,
    /// The loss of one host leaves a quorum.
    HostsSpread,
    /// The loss of one host takes the quorum.
    HostsShared,
    /// One owner has more validators than may be faulty, and can stop the chain alone.
    OwnerDominates,
    /// Nothing to do.
    Settled,
    /// All is well.
    AsExpected,
    /// Some validators take no part.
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
    /// The keys fit together.
    Valid,
    /// The API server or a node refused a step.
    ReconcileFailed,
    /// The spec asks for none of the objects.
    NotAsked,
    /// An object that `spec.monitoring` asks for cannot be made.
    MonitoringUnavailable,
    /// The route is not made, or a Gateway of the platform does not take it.
    RouteUnavailable,
    /// A synced write takes long.
    DiskSlow,
    /// The clocks of the members differ.
    ClockOff,
    /// The operator's clock is not that of the members.
    OperatorClockOff,
    /// Datagrams that QUIC needs do not pass between pods.
    DatagramsLost,
    /// `spec.paused` is true.
    PausedBySpec,
    /// `spec.paused` is false.
    Running,
    /// The loss of one zone takes the quorum.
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
    /// The last events of the restored chain wait for `kubectl creto resubmit`.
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
    /// The fence cannot close, because no backup key authenticates a successor.
    FenceWithoutKey,
    /// `spec.backup.standby` has no effect on this cluster.
    StandbyIgnored,
    /// A standby would take over the witnessed log of another region.
    OriginShared,
    /// Removing a field from the manifest would not remove it from the spec.
    SpecNotOwned,
    /// Another operator reconciles the same cluster.
    OperatorConflict,
    /// A person has to decide.
    Refused(TerminalReason),
}

impl Reason {
    /// As the API shows it.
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

/// A condition before it has a time.
#[derive(Clone)]
pub(super) struct Finding {
    pub(super) kind: &'static str,
    pub(super) status: &'static str,
    pub(super) reason: Reason,
    pub(super) message: String,
}

/// The status of a condition that holds, or of one that does not.
#[must_use]
pub const fn condition_status(value: bool) -> &'static str {
    if value { "True" } else { "False" }
}
