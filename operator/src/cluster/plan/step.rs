//! The steps of a plan. Each is safe to repeat and safe to die after.

use crate::{
    nodes::Contact,
    resources::{DesiredObject, Key},
};
use cretoai_types::{
    AdminPolicy, Change, Epoch, Genesis, Hash, NodeId, Offer, PublicKey, Reconfig, SignedGenesis,
    SignedReconfig,
};
use std::{collections::BTreeSet, sync::Arc};

/// One thing to do. Each is safe to repeat and safe to die after.
#[derive(Clone, Debug, PartialEq)]
pub enum Step {
    /// Create the Secret with a fresh admin key. Created, never applied: whoever finds one uses it.
    CreateAdminKey,
    /// The same for the control key.
    CreateControlKey,
    /// The same for the key by which the gateway makes itself known to the nodes.
    CreateGatewayKey,
    /// Apply an object.
    Apply {
        /// The object.
        desired: Box<DesiredObject>,
        /// The edit by hand that it undoes, if there was one.
        drift: Option<String>,
    },
    /// Replace the StatefulSet, whose claim template is immutable. Its pods keep running.
    RecreateStatefulSet {
        /// The new one.
        desired: Box<DesiredObject>,
        /// The UID of the old one.
        uid: String,
    },
    /// Mark a pod as up to date, before a change of inherited metadata outdates its revision.
    StampPod {
        /// Its name.
        pod: String,
        /// The merge patch.
        patch: serde_json::Value,
    },
    /// Delete an object that there is no more reason for.
    Remove {
        /// The object.
        key: Key,
        /// Only if it is still this one.
        uid: String,
    },
    /// Let a part of the chain go with the CretoCluster, or outlive it.
    SetRetention {
        /// Which one.
        part: Part,
        /// Whether it goes.
        goes: bool,
    },
    /// Have the StatefulSet controller create pods again that the API server refused.
    RetryPods {
        /// The time.
        now_ms: u64,
    },
    /// Sign this genesis and create its ConfigMap. Created, never applied: whoever finds one adopts
    /// it.
    CreateGenesis(Box<Genesis>),
    /// Write this owner's offer for a chain of several owners.
    WriteOffer(Box<Offer>),
    /// Sign the genesis of a chain of several owners, and write the signature for the others.
    SignGenesis(Box<Genesis>),
    /// Create the ConfigMap of a genesis that enough owners signed.
    KeepGenesis(Arc<SignedGenesis>),
    /// Create the ConfigMap of a living chain's genesis again.
    RestoreGenesis {
        /// The genesis, as a node gave it.
        genesis: Arc<SignedGenesis>,
        /// UID of the CretoCluster that it was made for.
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
    /// Let a node give up its records for a snapshot.
    Rejoin {
        /// The node.
        to: Contact,
        /// Its newest sequence.
        sequence: u64,
    },
    /// Have port 8080 of a node serve the gateway alone, or everybody.
    AdmitGateway {
        /// The node.
        to: Contact,
        /// The gateway's key, if it alone is served.
        key: Option<Hash>,
    },
    /// Order a change of the validators, and wait until the next epoch begins. Valid in one epoch
    /// alone, so that a second operator changes nothing twice.
    Reconfigure(Box<Reconfiguration>),
    /// Sign an order and write it into a file, so that the other owners can sign it as well.
    RequestSignatures(Box<Reconfiguration>),
    /// Sign the order of another owner, and write the signature for that owner.
    SignReconfiguration(Box<Reconfig>),
    /// Note on the genesis which pods are validators now.
    NoteValidators(BTreeSet<usize>),
    /// Note on the genesis which image all nodes run.
    NoteImage(String),
    /// Record the safeguards on the genesis, as this JSON.
    NoteSafeguards(String),
    /// Mark the volume of a validator that left, or take the mark away from one that joined.
    MarkVolume {
        /// Name of the claim.
        claim: String,
        /// The epoch that began without it.
        retired: Option<u64>,
    },
    /// Ask for a larger volume.
    ExpandVolume {
        /// Name of the claim.
        claim: String,
        /// The size.
        size: String,
    },
    /// Take a pod away, so that the StatefulSet makes it anew. The only step that disturbs a node.
    ReplacePod {
        /// Its ordinal.
        ordinal: usize,
        /// Its name.
        pod: String,
        /// Only if it is still this one.
        uid: String,
        /// By which request.
        how: Removal,
        /// For people.
        why: &'static str,
        /// Name and UID of the volume claim that goes with it, if the pod is to lose its data.
        volume: Option<(String, String)>,
    },
}

/// The change of an order, and the node that has to agree.
#[derive(Clone, Debug, PartialEq)]
pub enum ReconfigurationKind {
    /// The node's key becomes a validator's.
    Joins(Change, Contact),
    /// No single node is asked. A validator leaves. Or a machine outside of Kubernetes gets a
    /// validator's place: the validators pass the order on to its node, which agrees. Or all
    /// validators agree to a higher protocol version.
    Change(Change),
    /// The validator gets the next key of its node.
    NewKey(NodeId, Contact),
    /// This key becomes the admin key. The present admin key signs the order.
    NewAdmin(PublicKey),
    /// Owners join or leave. Those who join agree in files.
    Owners(AdminPolicy),
}

/// An order that changes the validators or the admins.
#[derive(Clone, Debug, PartialEq)]
pub struct Reconfiguration {
    /// The epoch that it ends.
    pub epoch: Epoch,
    /// Its change.
    pub change: ReconfigurationKind,
    /// The nodes that take it: the validators that answer, or the new node if there is none.
    pub validators: Vec<Contact>,
    /// Its effect, for people.
    pub description: String,
    /// In a chain of several owners, the order with the signatures of enough owners.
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

/// How a pod is taken away.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Removal {
    /// By eviction, so that the API server compares with the PodDisruptionBudget: drains and
    /// another operator meet the same fence.
    Evict,
    /// By deletion: the pod is not ready, or the chain tolerates no absent node, or a person
    /// accepts that it pauses.
    Delete,
}

impl Step {
    /// Whether a pod that is replaced now would be made from, or guarded by, what this step
    /// changes.
    #[must_use]
    pub const fn precedes_replacement(&self) -> bool {
        match self {
            Self::CreateAdminKey
            | Self::CreateControlKey
            | Self::RecreateStatefulSet { .. }
            | Self::StampPod { .. }
            | Self::CreateGenesis(_) => true,
            Self::Apply { desired, .. } => desired.key.kind.precedes_replacement(),
            _ => false,
        }
    }

    /// Whether a node has to start again because of it: now, or to take the next key that the chain
    /// has given to its validator.
    #[must_use]
    pub fn restarts_a_node(&self) -> bool {
        match self {
            Self::ReplacePod { .. } => true,
            Self::Reconfigure(order) => matches!(order.change, ReconfigurationKind::NewKey(..)),
            _ => false,
        }
    }

    /// Whether nothing more is to be done in this pass because of it.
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

    /// For metrics: one of few words.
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
    /// The subject of the step: two steps with one subject are one try and the next.
    #[must_use]
    pub fn subject(&self) -> String {
        match self {
            Self::Apply { desired, .. } => format!("apply {}", desired.key),
            other => other.to_string(),
        }
    }
}

impl std::fmt::Display for Step {
    /// For the log: what, and to which object.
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
            Self::Reconfigure(order) => {
                write!(f, "reconfiguration in epoch {}: {}", order.epoch, order.description)
            }
            Self::RequestSignatures(order) => {
                write!(f, "ask the other owners: {}", order.description)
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
