//! The messages between validators.

use borsh::{BorshDeserialize, BorshSerialize};
use cretoai_types::{
    Certificate, Checkpoint, CheckpointCertificate, CompactVertex, Epoch, EpochStep, ExtendedHead,
    Hash, Height, NodeId, Phase, Proof, Proposal, Record, Sequence, Signature, SignedHeader,
    SignedReconfig, Snapshot, Tip, Vertex, View, Vote, read_list,
};
use std::sync::Arc;

/// A VIEW-CHANGE of either protocol.
pub type ViewChange = cretoai_types::ViewChange<ExtendedHead>;

/// A NEW-VIEW of either protocol.
pub type NewView = cretoai_types::NewView<ExtendedHead>;

/// The most records in one answer to [`Message::FetchRecords`].
pub const MAX_RECORDS: usize = 64;

/// The most ranges in one [`Message::Ranges`].
pub const MAX_RANGES: usize = 8;

/// The most vertices in answer to one [`Message::FetchLane`] or [`Message::FetchBranch`].
pub const MAX_FETCHED_VERTICES: u64 = 64;

/// The bytes of vertices after which such an answer ends. The asker asks again for the missing
/// ones.
pub const MAX_FETCHED_BYTES: usize = 4 << 20;

/// The bytes that a vertex counts in such an answer beside its payloads and system items.
pub const VERTEX_BYTES: usize = 8_192;

/// The sequence in [`Message::COMPACTED`].
pub(crate) const COMPACTED: Sequence = Sequence(u64::MAX);

/// The urgency of a message. Votes never queue behind data, and data never queues behind answers to
/// fetches.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Urgency {
    /// Votes, acknowledgements, status.
    Vote,
    /// New vertices, and orders of the admins.
    Data,
    /// Answers to fetches: all that a node hears which is no member.
    Bulk,
}

/// A message from one validator to another. The channel proves the sender.
#[derive(Clone, Debug, PartialEq, Eq, BorshSerialize, BorshDeserialize)]
pub enum Message {
    /// A new vertex of the sender's lane.
    Vertex(Arc<Vertex>),
    /// "I hold every lane of this epoch up to these tips." An acknowledgement is cumulative, and
    /// the newest one counts. It is a hint for the leader: a power loss may undo it. With the epoch
    /// `u64::MAX` it reports to all members that the sender's disk is full.
    Acknowledge {
        /// The epoch of the lanes.
        epoch: Epoch,
        /// The tip of each lane.
        tips: Vec<Tip>,
    },
    /// The leader's proposal with its vote.
    PrePrepare {
        /// The proposal.
        proposal: Proposal,
        /// The leader's signed vote for its digest.
        vote: Vote,
    },
    /// A PREPARE or COMMIT.
    Vote(Vote),
    /// The heartbeat.
    Status(Status),
    /// The sender entered a view.
    ViewChange(Arc<ViewChange>),
    /// A view begins. Anyone may pass it on.
    NewView(Arc<NewView>),
    /// The sender's word for a state.
    Checkpoint(Checkpoint),
    /// A checkpoint that a quorum signed: the sender's stable one, or the end of an epoch.
    Stable(Arc<CheckpointCertificate>),
    /// Asks for records of an epoch from this sequence on. The store answers with
    /// [`Message::Records`], or, if the epoch ended before that sequence, with its end:
    /// [`Message::Stable`].
    FetchRecords {
        /// The epoch that the asker is in.
        epoch: Epoch,
        /// The first sequence wanted.
        from: Sequence,
    },
    /// At most [`MAX_RECORDS`] consecutive records of one epoch, with the proof of the last one.
    /// The `prev` in its proposal proves all records before it.
    Records {
        /// The epoch that decided them.
        epoch: Epoch,
        /// The records, by sequence.
        records: Vec<Record>,
        /// The proof of the last one.
        proof: Proof,
    },
    /// Asks for vertices of a lane, heights `above` < h <= `up_to`. The store answers with
    /// [`Message::Fetched`].
    FetchLane {
        /// The lane.
        author: NodeId,
        /// The height that the asker holds.
        above: Height,
        /// The last height wanted.
        up_to: Height,
    },
    /// A vertex that was asked for.
    Fetched(Arc<Vertex>),
    /// Asks for the sender's own signatures, after a start: "What did I sign, as far as you know?"
    Recall,
    /// The answer.
    Recalled(Box<Recalled>),
    /// Asks for a branch of a lane by hash: the vertex `tip` and its ancestors above `above`. The
    /// store answers with [`Message::Fetched`] from the top down, so that each vertex is the parent
    /// that the one before it names.
    FetchBranch {
        /// The lane.
        author: NodeId,
        /// The highest vertex wanted.
        tip: Tip,
        /// The height that the asker holds, or has decided.
        above: Height,
    },
    /// Asks for the way from the validators of an epoch to the newest snapshot above a sequence.
    /// Answered from the store with [`Message::EpochEnd`] for each epoch in between, and then with
    /// [`Message::Snapshot`].
    FetchSnapshot {
        /// The epoch whose validators the asker trusts.
        epoch: Epoch,
        /// The sequence that the asker executed.
        above: Sequence,
    },
    /// The certified end of an epoch, with the validators of the next one.
    EpochEnd(Box<EpochStep>),
    /// A state to go on from.
    Snapshot(Box<Snapshot>),
    /// Asks for the outcomes of records from this sequence on. Answered from the store, with
    /// [`Message::Outcomes`].
    FetchOutcomes {
        /// The first sequence wanted.
        from: Sequence,
    },
    /// The outcomes of at most [`MAX_RECORDS`] records in a row, each packed as
    /// [`cretoai_types::pack_outcomes`] does it.
    Outcomes {
        /// The sequence of the first record.
        from: Sequence,
        /// The outcomes by sequence.
        #[borsh(deserialize_with = "read_list::<MAX_RECORDS, _, _>")]
        records: Vec<Vec<u8>>,
    },
    /// "I keep records from this one on." The answer to [`Message::FetchRecords`] for older ones, and
    /// to [`Message::FetchSnapshot`] where there is no snapshot.
    Begins {
        /// The first sequence that the sender keeps.
        first: Sequence,
    },
    /// An order of the admins from a node that is no member, and so cannot seal it. The receiver's
    /// driver judges it by the store, and hands a valid one to the engine. Or a member passes on the
    /// order by which the receiver joins, so that the receiver agrees to it.
    Order(Box<SignedReconfig>),
    /// Protocol 2: like [`Message::FetchRecords`], but the response may be [`Message::Ranges`].
    FetchRanges {
        /// The requester's epoch.
        epoch: Epoch,
        /// The first sequence wanted.
        from: Sequence,
    },
    /// Protocol 2: consecutive ranges of one epoch. Each ends at a checkpoint if it can.
    Ranges {
        /// The epoch that decided them.
        epoch: Epoch,
        /// The ranges, by sequence.
        #[borsh(deserialize_with = "read_list::<MAX_RANGES, _, _>")]
        ranges: Vec<Range>,
    },
    /// Protocol 2: requests the vertices of consecutive records, in their order of execution. The
    /// store responds with [`Message::Vertices`].
    FetchVertices {
        /// The first record.
        from: Sequence,
        /// How many vertices of that record to leave out.
        skip: u32,
        /// The last record.
        to: Sequence,
        /// The response ends with the vertex that reaches this size, or [`MAX_FETCHED_BYTES`].
        bytes: u32,
    },
    /// Protocol 2: one frame of the response. Only a checkpoint certificate makes them count.
    Vertices(Vec<CompactVertex>),
    /// Protocol 2: replaces [`Message::Status`].
    Heartbeat(Heartbeat),
    /// Protocol 2: replaces [`Message::Acknowledge`].
    AcknowledgeChanges {
        /// The epoch of the lanes.
        epoch: Epoch,
        /// The position and tip of each undecided lane that changed since the last such message.
        tips: Vec<(u8, Tip)>,
    },
    /// Protocol 2: the response to a COMMIT from a node that decided without sending its own.
    FastCertificate(Certificate),
}

/// At most [`MAX_RECORDS`] consecutive records, and the proof of the last one.
#[derive(Clone, Debug, PartialEq, Eq, BorshSerialize, BorshDeserialize)]
pub struct Range {
    /// The records, by sequence.
    pub records: Vec<Record>,
    /// The proof of the last one.
    pub proof: Proof,
}

/// A [`Status`] without the tips that follow from its executed sequence. It refers to no earlier
/// message, so loss, reordering and restarts cannot falsify it.
#[derive(Clone, Debug, PartialEq, Eq, BorshSerialize, BorshDeserialize)]
pub struct Heartbeat {
    /// The status. Its `acknowledged` has only the tips of `lanes`.
    pub status: Status,
    /// One bit for the position of each lane that has undecided vertices.
    pub lanes: u32,
    /// The sender's decision interval, in microseconds: as configured, or longer under overload.
    pub interval_us: u32,
    /// How long the budget still holds back the sender's next proposal, in microseconds.
    pub hold_us: u32,
    /// Whether the sender asks all members to COMMIT, because the fast path fails it.
    pub slow_path: bool,
}

/// The newest objects of another node that this node holds. Only their signatures count.
#[derive(Clone, Debug, Default, PartialEq, Eq, BorshSerialize, BorshDeserialize)]
pub struct Recalled {
    /// The answerer's epoch: only answers of the asker's own count as heard.
    pub epoch: Epoch,
    /// The VIEW-CHANGE of the highest view.
    pub view_change: Option<(ExtendedHead, Signature)>,
    /// The votes of the highest (view, sequence), at most [`MAX_RECALLED_VOTES`].
    pub votes: Vec<Vote>,
    /// The checkpoint of the highest sequence.
    pub checkpoint: Option<Checkpoint>,
    /// The vertex header of the highest height.
    pub vertex: Option<SignedHeader>,
}

/// The most votes in a [`Recalled`].
pub const MAX_RECALLED_VOTES: usize = 4;

impl Message {
    /// Ends the response to [`Message::FetchLane`] or [`Message::FetchBranch`] at a vertex whose
    /// signature was dropped. The requester then fetches the checkpoint above it.
    ///
    /// A release without protocol 2 reads this as pruned history. It requests a snapshot, learns
    /// the protocol version from it, and stops with an error instead of retrying forever.
    pub const COMPACTED: Self = Self::Begins { first: COMPACTED };

    /// Whether only a chain that runs protocol 2 may carry it.
    #[must_use]
    pub const fn needs_protocol_2(&self) -> bool {
        matches!(
            self,
            Self::FetchRanges { .. }
                | Self::Ranges { .. }
                | Self::FetchVertices { .. }
                | Self::Vertices(_)
                | Self::Heartbeat(_)
                | Self::AcknowledgeChanges { .. }
                | Self::FastCertificate(_)
        )
    }

    /// The status in a heartbeat of either protocol. It may omit tips.
    #[must_use]
    pub const fn status(&self) -> Option<&Status> {
        match self {
            Self::Status(status) | Self::Heartbeat(Heartbeat { status, .. }) => Some(status),
            _ => None,
        }
    }

    /// The urgency of the message, which names its stream.
    #[must_use]
    pub const fn urgency(&self) -> Urgency {
        match self {
            Self::Acknowledge { .. }
            | Self::PrePrepare { .. }
            | Self::Vote(_)
            | Self::Status(_)
            | Self::ViewChange(_)
            | Self::NewView(_)
            | Self::Checkpoint(_)
            | Self::FetchRecords { .. }
            | Self::FetchLane { .. }
            | Self::FetchBranch { .. }
            | Self::FetchSnapshot { .. }
            | Self::FetchOutcomes { .. }
            | Self::FetchRanges { .. }
            | Self::FetchVertices { .. }
            | Self::Heartbeat(_)
            | Self::AcknowledgeChanges { .. }
            | Self::FastCertificate(_)
            | Self::Recall
            | Self::Recalled(_) => Urgency::Vote,
            Self::Vertex(_) | Self::Order(_) => Urgency::Data,
            Self::Stable(_)
            | Self::Records { .. }
            | Self::Ranges { .. }
            | Self::Fetched(_)
            | Self::Vertices(_)
            | Self::EpochEnd(_)
            | Self::Snapshot(_)
            | Self::Outcomes { .. }
            | Self::Begins { .. } => Urgency::Bulk,
        }
    }

    /// Whether a driver answers it from the store, without the engine.
    #[must_use]
    pub const fn is_fetch(&self) -> bool {
        matches!(
            self,
            Self::FetchRecords { .. }
                | Self::FetchLane { .. }
                | Self::FetchBranch { .. }
                | Self::FetchSnapshot { .. }
                | Self::FetchOutcomes { .. }
                | Self::FetchRanges { .. }
                | Self::FetchVertices { .. }
        )
    }
}

/// The progress of a node. A Status is unsigned: the channel proves its sender, and its content is
/// only a claim.
#[derive(Clone, Debug, PartialEq, Eq, BorshSerialize, BorshDeserialize)]
pub struct Status {
    /// The epoch that it works in.
    pub epoch: Epoch,
    /// The view that it entered last.
    pub view: View,
    /// Whether that view has begun for it.
    pub active: bool,
    /// The view that it is in or ready to go to.
    pub want: View,
    /// Whether the sender may sign. A learner, or a member with a stale volume, has no use for
    /// messages that begin a view.
    pub signs: bool,
    /// The newest sequence that it executed.
    pub executed: Sequence,
    /// The chain hash there.
    pub chain_hash: Hash,
    /// Its stable checkpoint.
    pub stable: Sequence,
    /// The sender's newest vote in its view for the sequence after the executed one.
    pub voted: Option<Phase>,
    /// The tips of all lanes that the sender holds.
    pub acknowledged: Vec<Tip>,
    /// Its clock, Unix milliseconds.
    pub clock_ms: u64,
}
