//! What one node reports about itself, and what Kubernetes reports about its pod.

/// A node's part in the chain, in its own words.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// It has no genesis yet.
    Waiting,
    /// It follows the chain without a vote.
    Learner,
    /// It asks the others what it signed before it was started again, and does not vote yet.
    Checking,
    /// It votes.
    Validator,
    /// Its volume was restored from an older copy: it never votes again with its key.
    Stale,
}

/// What a node reports about itself, from the holder of its key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SelfReport {
    /// Its part in the chain.
    pub role: Role,
    /// The chain that it is on, 64 hexadecimal digits.
    pub chain: Option<String>,
    /// Its epoch.
    pub epoch: u64,
    /// Its view.
    pub view: u64,
    /// The name of that view's leader.
    pub leader: Option<String>,
    /// The newest sequence that it executed.
    pub sequence: u64,
    /// The chain hash of that sequence.
    pub chain_hash: String,
    /// Sequences and chain hashes of its newest records.
    pub recent: Vec<(u64, String)>,
    /// The names of the members against whom evidence counted.
    pub suspected: Vec<String>,
    /// Its connections to the other members.
    pub peers: Vec<PeerConnection>,
    /// Whether it would be ready, but takes no payloads because little disk space is left.
    pub storage_low: bool,
    /// The older records that it holds.
    pub history: History,
    /// Whether it is a validator that hears a quorum and has caught up, and takes payloads.
    pub ready: bool,
    /// The reason why it waits.
    pub waits_for: String,
    /// Its version.
    pub version: String,
}

impl SelfReport {
    /// Whether it is a validator that hears a quorum and has caught up.
    pub(crate) const fn has_caught_up(&self) -> bool {
        self.ready || self.storage_low
    }
}

/// The older records that a node holds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct History {
    /// Its oldest record, if that is known.
    pub first: Option<u64>,
    /// The share of older records that it has copied, while it backfills.
    pub backfill_percent: Option<u8>,
    /// Whether its backfill ended because no peer supplied the records before `first`.
    pub is_truncated: bool,
}

/// A node's connection to another member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PeerConnection {
    /// Its name.
    pub name: String,
    /// Whether there are connections in both directions.
    pub connected: bool,
    /// The newest sequence that it reported.
    pub sequence: u64,
    /// Milliseconds since it was last heard.
    pub last_seen_ms: Option<u64>,
}

/// What Kubernetes reports about a pod.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PodFacts {
    /// Whether its container runs.
    pub running: bool,
    /// Whether the kubelet says that it is ready.
    pub ready: bool,
    /// Whether it is being deleted.
    pub terminating: bool,
    /// When it should be gone, if it is being deleted, in Unix milliseconds.
    pub deletion_deadline_ms: Option<u64>,
    /// Its fault, as Kubernetes tells it.
    pub failure: Option<String>,
    /// Whether it was made from the newest template.
    pub newest: bool,
    /// When it was made, in Unix milliseconds.
    pub created_ms: Option<u64>,
    /// When the first template since the last one that proved itself was made, at the latest, in Unix
    /// milliseconds.
    pub template_ms: Option<u64>,
    /// Since when it is ready, in Unix milliseconds.
    pub ready_since_ms: Option<u64>,
    /// How often its container was started again.
    pub restarts: u32,
}

/// The result of a question to a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PollResponse {
    /// Its report.
    Report(Box<SelfReport>),
    /// Its pod refused the connection: no process serves there, and one that does not serve does
    /// not vote, because a node opens its ports before it speaks to its peers.
    NotServing(String),
    /// No answer in time; the sentence says what happened.
    Silent(String),
    /// An answer that proves that it is not the validator; the sentence says how.
    Refused(String),
}

/// All that is seen of a member.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MemberObservation {
    /// Its pod.
    pub pod: Option<PodFacts>,
    /// Its answer, if it was asked.
    pub response: Option<PollResponse>,
    /// Since when it surely casts no vote, as the previous poll knew, in Unix milliseconds.
    pub absent_since_ms: Option<u64>,
    /// Whether proof of violations of it was agreed on before.
    pub was_suspected: bool,
    /// Whether it contradicted the others when it answered last.
    pub was_dissenting: bool,
    /// The history that it reported last.
    pub last_history: History,
}
