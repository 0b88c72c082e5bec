//! The steps that the planner emits and that the apply stage of a reconcile executes.
//!
//! Invariant: every step is safe to repeat, and the operator may crash after any of them.
//!
//! The genesis is a chain's first document, signed with the admin key. A validator votes, whereas a
//! learner only copies the chain. An epoch is a period with one set of validators and admins, and a
//! reconfiguration ends it. Several owners, each with an operator of its own, may share a chain.
//!
//! The gateway is the proxy through which clients reach the nodes. A sequence is a record's number.

use crate::{
    nodes::Contact,
    resources::{DesiredObject, Key},
};
use cretoai_types::{
    AdminPolicy, Change, Epoch, Genesis, Hash, NodeId, Offer, PublicKey, Reconfig, SignedGenesis,
    SignedReconfig,
};
use std::{collections::BTreeSet, sync::Arc};

/// One write to the API server, or one request to the nodes.
#[derive(Clone, Debug, PartialEq)]
pub enum Step {
    /// Create the Secret with a new admin key. This is a create and not an apply, so an existing
    /// key is kept.
    CreateAdminKey,
    /// Create the Secret with the key by which the operator authenticates to the nodes.
    CreateControlKey,
    /// Create the Secret with the key by which the gateway authenticates to the nodes.
    CreateGatewayKey,
    /// Apply an object.
    Apply {
        /// The object.
        desired: Box<DesiredObject>,
        /// The manual edit that this reverts, if there was one.
        drift: Option<String>,
    },
    /// Replace the StatefulSet, whose claim template is immutable. Its pods keep running.
    RecreateStatefulSet {
        /// The new StatefulSet.
        desired: Box<DesiredObject>,
        /// The UID of the old one.
        uid: String,
    },
    /// Annotate a pod as up to date. A change of `spec.inheritedMetadata` or of the zone spread
    /// gives the StatefulSet a new revision, and the annotation keeps that from restarting the pod.
    StampPod {
        /// The name of the pod.
        pod: String,
        /// The merge patch.
        patch: serde_json::Value,
    },
    /// Delete an object that is no longer needed.
    Remove {
        /// The object.
        key: Key,
        /// The UID that is a precondition of the deletion.
        uid: String,
    },
    /// Add or remove the owner reference that deletes a part of the chain with the CretoCluster.
    SetRetention {
        /// The object to change.
        part: Part,
        /// Whether it is deleted with the CretoCluster.
        goes: bool,
    },
    /// Have the StatefulSet controller create pods again that the API server refused.
    RetryPods {
        /// The time of the retry, in Unix milliseconds.
        now_ms: u64,
    },
    /// Sign this genesis and create its ConfigMap. This is a create and not an apply, so an
    /// existing genesis is adopted.
    CreateGenesis(Box<Genesis>),
    /// Publish this owner's offer: its admin key and validators for the genesis of a shared chain.
    WriteOffer(Box<Offer>),
    /// Sign the genesis of a chain of several owners, and write the signature for the others.
    SignGenesis(Box<Genesis>),
    /// Create the ConfigMap of a genesis that enough owners signed.
    KeepGenesis(Arc<SignedGenesis>),
    /// Recreate the ConfigMap with the genesis of a running chain.
    RestoreGenesis {
        /// The genesis, as a node gave it.
        genesis: Arc<SignedGenesis>,
        /// The UID of the CretoCluster that the genesis was created for.
        created_for: String,
    },
    /// Give a node the genesis.
    PushGenesis {
        /// The node.
        to: Contact,
        /// The genesis.
        genesis: Arc<SignedGenesis>,
        /// Whether it follows the chain as a learner first.
        learner: bool,
    },
    /// Have the validators let learners copy the chain.
    AdmitLearners {
        /// The validators.
        members: Vec<Contact>,
        /// The learners' keys.
        learners: Vec<PublicKey>,
    },
    /// Let a node that cannot catch up discard its records, and continue from a snapshot of its
    /// peers' state.
    Rejoin {
        /// The node.
        to: Contact,
        /// Its newest sequence.
        sequence: u64,
    },
    /// Restrict a node's client port, 8080, to the gateway, or open it to all clients.
    AdmitGateway {
        /// The node.
        to: Contact,
        /// The fingerprint of the gateway's key if only the gateway is served, or `None` for all
        /// clients.
        key: Option<Hash>,
    },
    /// Submit a reconfiguration, and wait until the next epoch begins. It is valid in only one
    /// epoch, so a second operator cannot repeat the change.
    Reconfigure(Box<Reconfiguration>),
    /// Sign a reconfiguration and publish it as a file, so that the other owners can sign it too.
    RequestSignatures(Box<Reconfiguration>),
    /// Sign another owner's reconfiguration, and publish the signature for that owner.
    SignReconfiguration(Box<Reconfig>),
    /// Record on the genesis ConfigMap which pod ordinals are validators now.
    NoteValidators(BTreeSet<usize>),
    /// Record on the genesis ConfigMap which image all nodes run.
    NoteImage(String),
    /// Record the safeguards on the genesis ConfigMap, as this JSON. They are the protections in
    /// force, such as the encryption of backups, and this record can outlive the CretoCluster.
    NoteSafeguards(String),
    /// Mark the volume of a validator that left as retired, or unmark that of one that joined.
    MarkVolume {
        /// Name of the claim.
        claim: String,
        /// The first epoch without the validator, or `None` to remove the mark.
        retired: Option<u64>,
    },
    /// Ask for a larger volume.
    ExpandVolume {
        /// Name of the claim.
        claim: String,
        /// The size.
        size: String,
    },
    /// Remove a pod, so that the StatefulSet recreates it.
    ///
    /// No other step evicts or deletes a pod. `Reconfigure` with `NewKey` does cost a node's vote,
    /// until the node has restarted with that key. So both need the consent of the disruption
    /// budget, the rule that enough validators keep voting. `Rejoin` needs none, because it goes
    /// only to a node that is unready already.
    ReplacePod {
        /// The ordinal of the pod.
        ordinal: usize,
        /// The name of the pod.
        pod: String,
        /// The UID that is a precondition of the removal.
        uid: String,
        /// Whether the pod is evicted or deleted.
        how: Removal,
        /// The human-readable reason.
        reason: &'static str,
        /// The name and UID of the volume claim to delete too, if the pod is to lose its data.
        volume: Option<(String, String)>,
    },
}

/// What a reconfiguration changes, and which node has to consent.
///
/// A consent is a signature, besides those of the admins, by a key that the change concerns.
#[derive(Clone, Debug, PartialEq)]
pub enum ReconfigurationKind {
    /// The node's key becomes a validator's.
    Joins(Change, Contact),
    /// The operator asks no single node for consent. Either a validator leaves; or a machine
    /// outside of Kubernetes joins, and the validators forward the reconfiguration to it for
    /// consent; or all validators consent to a higher protocol version.
    Change(Change),
    /// The validator gets the next key of its node, which loads that key only when it restarts.
    NewKey(NodeId, Contact),
    /// This key becomes the admin key. The current admin key signs the reconfiguration.
    NewAdmin(PublicKey),
    /// Owners join or leave. Those who join send their consent as files.
    Owners(AdminPolicy),
}

/// A change of the validators or the admins, to be signed and submitted to the chain.
///
/// This is the planner's intent. The apply stage turns it into a `Reconfig`, the chain's own
/// format, which is a `SignedReconfig` once it has its signatures.
#[derive(Clone, Debug, PartialEq)]
pub struct Reconfiguration {
    /// The epoch that it ends.
    pub epoch: Epoch,
    /// What it changes.
    pub change: ReconfigurationKind,
    /// The nodes to submit it to: the validators that respond, or the joining node if there is
    /// none.
    pub validators: Vec<Contact>,
    /// A human-readable description of the effect.
    pub description: String,
    /// In a chain of several owners, the reconfiguration with the signatures of enough owners.
    pub signed: Option<SignedReconfig>,
}

/// A part of a chain that may outlive its CretoCluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Part {
    /// The Secret with the admin key.
    AdminKey,
    /// The ConfigMap with the genesis.
    Genesis,
    /// A volume claim, by name.
    Volume(String),
}

/// How a pod is removed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Removal {
    /// By eviction, so that the API server enforces the PodDisruptionBudget, as it does for Node
    /// drains and for a second operator.
    Evict,
    /// By deletion: the pod is not ready, or the chain tolerates no absent node, or a person
    /// accepts that it pauses.
    Delete,
}

impl Step {
    /// Returns true if this step changes what a replaced pod would be created from or protected by.
    ///
    /// While such a step fails, no node is restarted, because its new pod might not start, or might
    /// lack its protection.
    #[must_use]
    pub const fn precedes_replacement(&self) -> bool {
        match self {
            // The keys and the genesis identify the chain that a pod belongs to, and the pod
            // template depends on the control key. The StatefulSet creates the pod, and the stamps
            // decide which pods count as outdated.
            Self::CreateAdminKey
            | Self::CreateControlKey
            | Self::RecreateStatefulSet { .. }
            | Self::StampPod { .. }
            | Self::CreateGenesis(_) => true,
            // The kinds are ServiceAccount, ConfigMap, PodDisruptionBudget and StatefulSet.
            Self::Apply { desired, .. } => desired.key.kind.precedes_replacement(),
            _ => false,
        }
    }

    /// Returns true if this step makes a node restart: now, or later to load its rotated key.
    ///
    /// These are the steps that wait for those of `precedes_replacement`.
    #[must_use]
    pub fn restarts_a_node(&self) -> bool {
        match self {
            Self::ReplacePod { .. } => true,
            Self::Reconfigure(reconfiguration) => {
                matches!(reconfiguration.change, ReconfigurationKind::NewKey(..))
            }
            _ => false,
        }
    }

    /// Returns true if this step gives the reconcile no reason to go on.
    ///
    /// A reconcile runs in rounds, each of which observes, plans and applies. Another round follows
    /// only if the plan has some other step, and never after a reconfiguration.
    ///
    /// - `ReplacePod` and `ExpandVolume` only start work that Kubernetes takes a while to finish,
    ///   so an immediate round would find nothing new to do.
    /// - `AdmitLearners` is in every plan until the learners have joined, so it would use up all
    ///   rounds.
    /// - `Reconfigure` changes who votes, and no node may be restarted after it in the same
    ///   reconcile.
    #[must_use]
    pub const fn ends_reconcile(&self) -> bool {
        matches!(
            self,
            Self::ReplacePod { .. }
                | Self::ExpandVolume { .. }
                | Self::AdmitLearners { .. }
                | Self::Reconfigure(_)
        )
    }

    /// Returns the metrics label of this step, which comes from a small fixed set.
    #[must_use]
    pub const fn name(&self) -> &'static str {
        match self {
            Self::CreateAdminKey => "create_admin_key",
            Self::CreateControlKey => "create_control_key",
            Self::CreateGatewayKey => "create_gateway_key",
            Self::Apply { .. } => "apply",
            Self::RecreateStatefulSet { .. } => "recreate_stateful_set",
            Self::StampPod { .. } => "stamp_pod",
            Self::Remove { .. } => "remove",
            Self::SetRetention { .. } => "set_retention",
            Self::RetryPods { .. } => "retry_pods",
            Self::CreateGenesis(_) => "create_genesis",
            Self::WriteOffer(_) => "write_offer",
            Self::SignGenesis(_) => "sign_genesis",
            Self::KeepGenesis(_) => "keep_genesis",
            Self::RestoreGenesis { .. } => "restore_genesis",
            Self::PushGenesis { .. } => "push_genesis",
            Self::AdmitLearners { .. } => "admit_learners",
            Self::Rejoin { .. } => "rejoin",
            Self::AdmitGateway { .. } => "admit_gateway",
            Self::Reconfigure(_) => "reconfigure",
            Self::RequestSignatures(_) => "ask_owners",
            Self::SignReconfiguration(_) => "sign_order",
            Self::NoteValidators(_) => "note_validators",
            Self::NoteSafeguards(_) => "note_safeguards",
            Self::NoteImage(_) => "note_image",
            Self::MarkVolume { .. } => "mark_volume",
            Self::ExpandVolume { .. } => "expand_volume",
            Self::ReplacePod { .. } => "replace_pod",
        }
    }
}

impl Step {
    /// Returns a key that is equal for a step and its retries.
    #[must_use]
    pub fn subject(&self) -> String {
        match self {
            Self::Apply { desired, .. } => format!("apply {}", desired.key),
            other => other.to_string(),
        }
    }
}

impl std::fmt::Display for Step {
    /// Describes the action and its object for the log.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Apply { desired, drift: None } => write!(f, "apply {}", desired.key),
            Self::Apply { desired, drift: Some(drift) } => {
                write!(f, "revert {} ({drift})", desired.key)
            }
            Self::PushGenesis { to, .. } => write!(f, "give {} the genesis", to.pod),
            Self::AdmitLearners { learners, .. } => {
                write!(f, "let {} learners copy the chain", learners.len())
            }
            Self::Rejoin { to, .. } => write!(f, "let {} rejoin from a snapshot", to.pod),
            Self::AdmitGateway { to, key: Some(_) } => {
                write!(f, "let port 8080 of {} serve the gateway alone", to.pod)
            }
            Self::AdmitGateway { to, key: None } => {
                write!(f, "let port 8080 of {} serve everybody", to.pod)
            }
            Self::Reconfigure(reconfiguration) => {
                write!(
                    f,
                    "reconfiguration in epoch {}: {}",
                    reconfiguration.epoch, reconfiguration.description
                )
            }
            Self::RequestSignatures(reconfiguration) => {
                write!(f, "ask the other owners: {}", reconfiguration.description)
            }
            Self::NoteValidators(ordinals) => write!(f, "note {} validators", ordinals.len()),
            Self::NoteSafeguards(_) => write!(f, "record the safeguards on the genesis"),
            Self::NoteImage(image) => write!(f, "note that all nodes run {image}"),
            Self::MarkVolume { claim, retired: Some(epoch) } => {
                write!(f, "mark {claim} as retired in epoch {epoch}")
            }
            Self::MarkVolume { claim, retired: None } => write!(f, "{claim} is in use again"),
            Self::RecreateStatefulSet { desired, .. } => write!(f, "recreate {}", desired.key),
            Self::StampPod { pod, .. } => write!(f, "mark {pod} as up to date"),
            Self::Remove { key, .. } => write!(f, "remove {key}"),
            Self::ExpandVolume { claim, size } => write!(f, "grow {claim} to {size}"),
            Self::ReplacePod { pod, uid, volume: None, .. } => write!(f, "replace {pod} ({uid})"),
            Self::ReplacePod { pod, uid, volume: Some((claim, _)), .. } => {
                write!(f, "replace {pod} ({uid}) and {claim}")
            }
            Self::SetRetention { part, goes } => {
                let fate = if *goes { "goes with" } else { "outlives" };
                match part {
                    Part::AdminKey => write!(f, "the admin key {fate} the CretoCluster"),
                    Part::Genesis => write!(f, "the genesis {fate} the CretoCluster"),
                    Part::Volume(claim) => write!(f, "{claim} {fate} the CretoCluster"),
                }
            }
            Self::CreateAdminKey
            | Self::CreateControlKey
            | Self::CreateGatewayKey
            | Self::RetryPods { .. }
            | Self::CreateGenesis(_)
            | Self::WriteOffer(_)
            | Self::SignGenesis(_)
            | Self::KeepGenesis(_)
            | Self::SignReconfiguration(_)
            | Self::RestoreGenesis { .. } => f.write_str(self.name()),
        }
    }
}
