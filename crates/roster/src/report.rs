//! The input of this crate: what one node reports about itself in a poll, and what Kubernetes
//! reports about its pod. A node may lie, so nothing in its report is verified yet.
//!
//! A sequence is a record's position in the chain, and its chain hash covers all records up to it.
//! An epoch is a period with fixed validators, and a view is a period in it with one leader.
//!
//! A member, or validator, is a node that votes on the records, and a decision needs a quorum of
//! the members. A payload is the data of one write by a client.

/// A node's role in the chain, as the node itself reports it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// It does not have the genesis, which starts the chain, yet.
    Waiting,
    /// It follows the chain without a vote.
    Learner,
    /// It has restarted, and asks the others what it signed before. It does not vote yet.
    Checking,
    /// It votes.
    Validator,
    /// Its volume was restored from an older copy: it never votes again with its key.
    Stale,
}

/// What a node reports about itself. Only the sender is verified: it holds the node's key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SelfReport {
    /// The node's role in the chain.
    pub role: Role,
    /// The id of the node's chain, as 64 hexadecimal digits.
    pub chain: Option<String>,
    /// The node's current epoch.
    pub epoch: u64,
    /// The node's current view.
    pub view: u64,
    /// The name of that view's leader.
    pub leader: Option<String>,
    /// The newest sequence that it executed.
    pub sequence: u64,
    /// The chain hash of that sequence.
    pub chain_hash: String,
    /// Sequences and chain hashes of its newest records.
    pub recent: Vec<(u64, String)>,
    /// The names of the members against whom the chain holds proof of a protocol violation.
    pub suspected: Vec<String>,
    /// The node's connections to the other members.
    pub peers: Vec<PeerConnection>,
    /// Whether the node would be ready, but accepts no payloads because little disk space is left.
    pub storage_low: bool,
    /// The older records that it holds.
    pub history: History,
    /// Whether the node is a validator that is connected to a quorum, has caught up and accepts
    /// payloads.
    pub ready: bool,
    /// Why the node waits, or empty.
    pub waits_for: String,
    /// The release that the node runs.
    pub version: String,
}

impl SelfReport {
    /// Returns true if the node is a validator that is connected to a quorum and has caught up.
    ///
    /// A node that is short of disk space is not `ready`, but `storage_low` says that it meets the
    /// other conditions.
    pub(crate) const fn has_caught_up(&self) -> bool {
        self.ready || self.storage_low
    }
}

/// Which older records a node holds. A node that joins copies them from its peers in a backfill.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct History {
    /// The sequence of the node's oldest record, if that is known.
    pub first: Option<u64>,
    /// The share of older records that it has copied, while it backfills.
    pub backfill_percent: Option<u8>,
    /// Whether its backfill ended because no peer supplied the records before `first`.
    pub is_truncated: bool,
}

/// A node's connection to another member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PeerConnection {
    /// The other member's name.
    pub name: String,
    /// Whether there are connections in both directions.
    pub connected: bool,
    /// The newest sequence that the other member reported.
    pub sequence: u64,
    /// Milliseconds since the last message from the other member.
    pub last_seen_ms: Option<u64>,
}

/// What Kubernetes reports about a pod.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PodFacts {
    /// Whether the node's container runs.
    pub running: bool,
    /// Whether the kubelet reports the pod as ready.
    pub ready: bool,
    /// Whether the pod is being deleted.
    pub terminating: bool,
    /// When a terminating pod should be gone, in Unix milliseconds.
    pub deletion_deadline_ms: Option<u64>,
    /// Why the pod does not run, according to Kubernetes.
    pub failure: Option<String>,
    /// Whether the pod was created from the newest template.
    pub newest: bool,
    /// When the pod was created, in Unix milliseconds.
    pub created_ms: Option<u64>,
    /// When the run of unproven pod templates began at the latest, in Unix milliseconds. A template
    /// is proven once a member has participated with it for a while, and the run is all templates
    /// since the last proven one. The value is the same for all pods. If the status records no such
    /// run, it is the time of the StatefulSet's last change.
    pub template_ms: Option<u64>,
    /// Since when the pod is ready, in Unix milliseconds.
    pub ready_since_ms: Option<u64>,
    /// How often the node's container was restarted.
    pub restarts: u32,
}

/// The result of polling one node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PollResponse {
    /// The node responded with its report.
    Report(Box<SelfReport>),
    /// The pod refused the connection. No process serves there, and so none votes, because a node
    /// opens its ports before it talks to its peers.
    NotServing(String),
    /// There was no response in time, for the given reason.
    Silent(String),
    /// The response proves that the node is not the expected validator, for the given reason. It is
    /// the operator that refuses the node here, whereas in `NotServing` the pod refuses the
    /// connection.
    Refused(String),
}

/// All that one poll has observed of a member, and what is remembered from the previous one.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MemberObservation {
    /// The member's pod, if it exists.
    pub pod: Option<PodFacts>,
    /// The member's response, if it was polled.
    pub response: Option<PollResponse>,
    /// Since when it surely casts no vote, as the previous poll knew, in Unix milliseconds.
    pub absent_since_ms: Option<u64>,
    /// Whether the nodes agreed before that the member broke the protocol.
    pub was_suspected: bool,
    /// Whether the member contradicted the others when it last responded.
    pub was_dissenting: bool,
    /// The history that it reported last.
    pub last_history: History,
}
