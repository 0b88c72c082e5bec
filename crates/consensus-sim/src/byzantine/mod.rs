//! Attackers. Each runs an honest engine whose messages pass through the attacker's strategies. An
//! attacker signs nothing with another member's key. Attackers share which proposal the leader sent
//! to which member, and vote for the proposal that each member has.
//!
//! | part | lies about |
//! |---|---|
//! | `votes` | proposals, votes, acknowledgements, status |
//! | `views` | VIEW-CHANGE, NEW-VIEW, checkpoints, the signatures of others |
//! | `data` | vertices, evidence, catch-up |
//! | `compact` | unsigned vertices, and the other messages of protocol 2 |
//! | `hoard` | the vertices of its lane, until a cut names them |
//! | `delay` | nothing: it tells the truth too late, too slowly or to too few |
//! | `noise` | replays, garbage, floods, other chains and epochs |

mod compact;
mod data;
mod delay;
mod hoard;
mod noise;
mod views;
mod votes;

use crate::{crypto::SimKey, disk::Disk, rng::Rng};
use cretoai_consensus::{Message, ViewChange};
use cretoai_types::{
    Ballot, Domain, Epoch, Evidence, Hash, Height, LastPrepare, NodeId, Phase, Sequence,
    SignedHeader, Signer, Tip, Validators, View, Vote,
};
use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::Arc,
};

macro_rules! strategies {
    ($($(#[$doc:meta])* $name:ident,)*) => {
        /// One way to lie.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Strategy {
            $($(#[$doc])* $name,)*
        }

        /// All of them.
        pub const STRATEGIES: &[Strategy] = &[$(Strategy::$name,)*];
    };
}

strategies! {
    /// Two chains in its lane, each shown to some; now and then from a common vertex, or deeper.
    ForkLane,
    /// Two proposals for a sequence, and votes for both.
    Equivocate,
    /// Votes for other digests beside its own.
    ConflictingVotes,
    /// Votes that are broken, of others, or of another place.
    ForgeVotes,
    /// Proposals that no rule allows.
    BadProposals,
    /// Says nothing for a while.
    Silence,
    /// Is just fast enough not to be replaced.
    Sluggish,
    /// Shows its vertices to some only and answers no fetches.
    Withhold,
    /// Sends nothing at all to some.
    Selective,
    /// Sends its PREPAREs to some only, and neither COMMITs nor fast certificates.
    SplitPrepares,
    /// VIEW-CHANGEs that hide what it knows, or report a PREPARE that it never sent.
    HidePrepared,
    /// NEW-VIEWs with a wrong choice, different ones to different members.
    LieNewView,
    /// Checkpoints of invented states.
    FalseCheckpoints,
    /// Claims signatures that the others never made.
    LyingRecall,
    /// Wants other views, and says that it is elsewhere.
    WrongWants,
    /// Reports an executed sequence, lanes and a clock that are not its own.
    BogusStatus,
    /// Acknowledges vertices that it does not hold.
    WrongAcknowledgements,
    /// Answers fetches with lies, and sends records that no member asked for.
    ForgeRecords,
    /// Evidence that should make an honest node look bad.
    Frame,
    /// Sends old messages again.
    Replay,
    /// Bursts of messages.
    Flood,
    /// Messages with broken bytes.
    Garbage,
    /// Messages of another chain or epoch.
    OtherDomain,
    /// As leader it names more of its lane than any member was shown or can fetch, and sends it to
    /// just enough members, the newest vertex first.
    FeedTopDown,
    /// The same with a second branch, after the first one was shown to all.
    HeavyForks,
    /// As leader it names thousands of payloads of one byte.
    TinyPayloads,
    /// Shows its lane to some members at a rate at which they never catch up.
    Trickle,
    /// Keeps its lane from the leader, and sends it one vertex from far above the lane instead,
    /// over and over.
    Distract,
    /// Proposes the time of the decision before, for as long as it leads.
    FreezeTime,
    /// Proposes as late as it can without being replaced.
    SlowLeader,
    /// Streams single records, unasked, to members that are behind.
    PushRecords,
    /// Votes for the running decision with signatures that do not verify.
    FloodInvalid,
    /// As leader it keeps silent towards two members, and tells one of them that it leaves.
    Exile,
    /// Gives other states and outcomes than the chain's to whoever joins at a snapshot.
    ForgeSnapshots,
    /// Gives whoever looks for a snapshot the newest state, which is too new to judge payloads
    /// with.
    FreshSnapshots,
    /// Leads whoever looks for a snapshot to the newest epoch, of which no member has one.
    PastSnapshots,
    /// Serves the oldest snapshot above the requested sequence, and no records.
    OldSnapshots,
    /// Claims to have pruned exactly the record that it is asked for.
    FeignPruning,
    /// Sends its vertices to the current leader alone, and no votes, unless it leads.
    LaneToLeader,
    /// Sends nothing to any member but the current leader, unless it leads.
    AllToLeader,
    /// Serves certified vertices that are altered or have a forged signature.
    ForgeUnsigned,
    /// Serves certified vertices without any signature.
    StripSignatures,
    /// Serves records under commit certificates that correct nodes have deleted, and their vertices
    /// without signatures.
    CommitRanges,
    /// Serves a long range under a commit certificate, whose last record names no vertex.
    ForgeLastRecord,
}

impl Strategy {
    /// Whether no random mixture has the strategy. In some of them it would make gigabytes of
    /// messages or vertices, which is too much for a run of thousands of seeds. Seeds of their own
    /// and named scenes play it.
    #[must_use]
    pub const fn is_played_apart(self) -> bool {
        matches!(
            self,
            Self::FeedTopDown
                | Self::HeavyForks
                | Self::TinyPayloads
                | Self::Trickle
                | Self::Distract
                | Self::FreezeTime
                | Self::SlowLeader
                | Self::PushRecords
                | Self::FloodInvalid
                | Self::Exile
                | Self::ForgeSnapshots
                | Self::FreshSnapshots
                | Self::PastSnapshots
                | Self::OldSnapshots
                | Self::FeignPruning
                | Self::LaneToLeader
                | Self::AllToLeader
                | Self::ForgeLastRecord
        )
    }
}

/// The knowledge that attackers share.
#[derive(Default)]
pub struct Collusion {
    /// The digest that a leader sent to each member, by (view, sequence, recipient).
    told: BTreeMap<(View, Sequence, NodeId), Hash>,
}

/// The situation of an attacker.
pub struct Situation<'a> {
    /// Its epoch's validators.
    pub validators: &'a Validators,
    /// Its keys.
    pub keys: &'a [SimKey],
    /// The newest sequence that its engine executed.
    pub executed: Sequence,
    /// Its wall clock.
    pub wall_ms: u64,
    /// Its view.
    pub view: View,
    /// The time of the newest decision.
    pub chain_ms: u64,
    /// Microseconds since the beginning of the run.
    pub now: u64,
}

impl Situation<'_> {
    fn leader(&self) -> NodeId {
        self.validators.leader(self.view)
    }
}

/// The number of messages that are remembered for replays.
const MEMORY: usize = 64;

/// A machine that lies.
pub struct Attacker {
    own: NodeId,
    chain_id: Hash,
    strategies: BTreeSet<Strategy>,
    /// The second chain of its lane.
    fork: Option<Tip>,
    /// The vertices that replace the attacker's own ones on its second chain.
    stand_ins: BTreeMap<(Epoch, Height), Arc<cretoai_types::Vertex>>,
    /// The members that see the attacker's other face: the second chain, the other proposal, or
    /// nothing.
    other_face: BTreeSet<NodeId>,
    silent_turns: u32,
    memory: VecDeque<Message>,
    /// VIEW-CHANGEs of others, of their highest view.
    view_changes: BTreeMap<NodeId, Arc<ViewChange>>,
    /// A PREPARE that another member reported, to be passed off as its own.
    rival: Option<LastPrepare>,
    /// The members that received a NEW-VIEW in which the view may begin with any proposal.
    freed: BTreeSet<(View, NodeId)>,
    /// A vertex header of each slot, and pairs of different epochs.
    headers: BTreeMap<(NodeId, Height), SignedHeader>,
    frames: VecDeque<Evidence>,
    votes_seen: VecDeque<Vote>,
    hoard: Option<hoard::Hoard>,
    hoards_made: u32,
    /// The time that it proposes for a sequence of a view.
    frozen: Option<(View, Sequence, u64)>,
    /// The vertex that distracts leaders.
    lure: Option<Arc<cretoai_types::Vertex>>,
    /// When the next vertex goes to a member that gets them slowly.
    trickles: BTreeMap<NodeId, u64>,
}

impl Attacker {
    /// One with these strategies.
    #[must_use]
    pub fn new(
        own: NodeId,
        n: usize,
        chain_id: Hash,
        strategies: impl IntoIterator<Item = Strategy>,
        rng: &mut Rng,
    ) -> Self {
        let others = (0..n as u32).map(NodeId);
        let mut other_face: BTreeSet<_> = others.clone().filter(|_| rng.chance(500)).collect();
        if others.filter(|id| *id != own).all(|id| other_face.contains(&id)) {
            // One that talks to nobody could not ask for the chain after it lost its volume.
            other_face.clear();
        }
        Self {
            own,
            chain_id,
            strategies: strategies.into_iter().collect(),
            fork: None,
            stand_ins: BTreeMap::new(),
            other_face,
            silent_turns: 0,
            memory: VecDeque::new(),
            view_changes: BTreeMap::new(),
            rival: None,
            freed: BTreeSet::new(),
            headers: BTreeMap::new(),
            frames: VecDeque::new(),
            votes_seen: VecDeque::new(),
            hoard: None,
            hoards_made: 0,
            frozen: None,
            lure: None,
            trickles: BTreeMap::new(),
        }
    }

    /// Whether it follows a strategy.
    #[must_use]
    pub fn does(&self, strategy: Strategy) -> bool {
        self.strategies.contains(&strategy)
    }

    /// Before each of its turns.
    pub fn begin_turn(&mut self, rng: &mut Rng) {
        self.silent_turns = self.silent_turns.saturating_sub(1);
        if self.does(Strategy::Silence) && self.silent_turns == 0 && rng.chance(10) {
            self.silent_turns = rng.range(10, 400) as u32;
        }
    }

    /// Its answer to a fetch, before [`Self::tamper`].
    #[must_use]
    pub fn answer(&self, disk: &Disk, request: &Message) -> Vec<Message> {
        match request {
            Message::FetchSnapshot { epoch, above } if self.does(Strategy::FreshSnapshots) => {
                disk.snapshot(*epoch, *above, 0).unwrap_or_default()
            }
            Message::FetchSnapshot { epoch, .. } if self.does(Strategy::PastSnapshots) => {
                disk.way(*epoch, disk.epoch())
            }
            Message::FetchSnapshot { epoch, above } if self.does(Strategy::OldSnapshots) => {
                disk.oldest_snapshot(*epoch, *above).unwrap_or_default()
            }
            Message::FetchRecords { from, .. } | Message::FetchRanges { from, .. }
                if self.does(Strategy::FeignPruning) =>
            {
                vec![Message::Begins { first: from.next() }]
            }
            Message::FetchRecords { .. } | Message::FetchRanges { .. }
                if self.does(Strategy::OldSnapshots) =>
            {
                Vec::new()
            }
            Message::FetchRecords { epoch, from } | Message::FetchRanges { epoch, from }
                if self.does(Strategy::CommitRanges) || self.does(Strategy::ForgeLastRecord) =>
            {
                self.commit_range(disk, *epoch, *from).unwrap_or_else(|| disk.answer(request))
            }
            _ => disk.answer(request),
        }
    }

    /// Notes a received message.
    pub fn hear(&mut self, rng: &mut Rng, message: &Message) {
        if self.does(Strategy::Replay) && rng.chance(50) {
            self.remember(message);
        }
        match message {
            Message::ViewChange(change) => {
                if let Some(last) = change.head.voted.last().filter(|_| rng.chance(500)) {
                    self.rival = Some(last.clone());
                }
                let newest =
                    self.view_changes.entry(change.head.node).or_insert_with(|| Arc::clone(change));
                if (newest.head.epoch, newest.head.view) < (change.head.epoch, change.head.view) {
                    *newest = Arc::clone(change);
                }
            }
            Message::Vertex(vertex) if self.does(Strategy::Frame) => {
                self.hear_header(SignedHeader {
                    header: vertex.header.clone(),
                    signature: vertex.signature.clone(),
                });
            }
            Message::Vote(vote) if self.does(Strategy::Frame) && rng.chance(100) => {
                if self.votes_seen.len() >= 8 {
                    self.votes_seen.pop_front();
                }
                self.votes_seen.push_back(vote.clone());
            }
            _ => {}
        }
    }

    fn remember(&mut self, message: &Message) {
        if self.memory.len() >= MEMORY {
            self.memory.pop_front();
        }
        self.memory.push_back(message.clone());
    }

    /// The messages that go to `to` in place of an honest message, each with its delay in
    /// microseconds.
    pub fn tamper(
        &mut self,
        rng: &mut Rng,
        collusion: &mut Collusion,
        situation: &Situation<'_>,
        to: NodeId,
        message: Message,
    ) -> Vec<(u64, Message)> {
        if let Message::Heartbeat(heartbeat) = message {
            let status = Message::Status(heartbeat.status.clone());
            let lies = self.tamper(rng, collusion, situation, to, status).into_iter();
            return lies.map(|(late, lie)| (late, self.heartbeat(rng, &heartbeat, lie))).collect();
        }
        if self.silent_turns > 0
            || (self.does(Strategy::Selective) && self.other_face.contains(&to))
            || self.bypasses(situation, to, &message)
        {
            return Vec::new();
        }
        if self.does(Strategy::Replay) && rng.chance(50) {
            self.remember(&message);
        }
        let Some(message) = self.exiles(situation, to, message) else { return Vec::new() };
        let message = match message {
            Message::PrePrepare { proposal, vote } if self.hoards() => {
                return self.name_hoard(collusion, situation, to, proposal, vote);
            }
            Message::Vertex(vertex) | Message::Fetched(vertex)
                if self.hoards() && vertex.header.author == self.own =>
            {
                return Vec::new();
            }
            Message::Vertex(vertex) | Message::Fetched(vertex)
                if self.distracts(situation, to) && vertex.header.author == self.own =>
            {
                return self.lure(situation).map(|lure| (0, lure)).into_iter().collect();
            }
            other => other,
        };
        let delayed = self.delay(situation, to, &message);
        let mut messages = match message {
            Message::Vertex(vertex) if vertex.header.author == self.own => {
                self.vertex(rng, situation, to, &vertex)
            }
            Message::PrePrepare { proposal, vote } => {
                self.proposal(rng, collusion, situation, to, proposal, vote)
            }
            Message::FastCertificate(_) if self.does(Strategy::SplitPrepares) => Vec::new(),
            Message::Vote(vote) => self.voted(rng, collusion, situation, to, vote),
            Message::Acknowledge { epoch, tips } if self.does(Strategy::WrongAcknowledgements) => {
                vec![Message::Acknowledge { epoch, tips: wrong_tips(rng, tips) }]
            }
            Message::AcknowledgeChanges { epoch, tips }
                if self.does(Strategy::WrongAcknowledgements) =>
            {
                let (positions, tips): (Vec<_>, _) = tips.into_iter().unzip();
                let tips = positions.into_iter().zip(wrong_tips(rng, tips)).collect();
                vec![Message::AcknowledgeChanges { epoch, tips }]
            }
            Message::Ranges { epoch, ranges } if self.does(Strategy::ForgeRecords) => {
                compact::forged_ranges(rng, epoch, ranges)
            }
            Message::Vertices(vertices) if !self.does(Strategy::Withhold) => {
                vec![self.certified_vertices(rng, vertices)]
            }
            Message::Status(status) => {
                let lure = self.distracts(situation, to).then(|| self.lure(situation)).flatten();
                self.status(rng, status).into_iter().chain(lure).collect()
            }
            Message::ViewChange(change) if self.does(Strategy::HidePrepared) => {
                self.view_change(rng, situation, &change)
            }
            Message::NewView(new_view) if self.does(Strategy::LieNewView) => {
                self.new_view(rng, situation, to, &new_view)
            }
            Message::Checkpoint(checkpoint) if self.does(Strategy::FalseCheckpoints) => {
                self.checkpoint(rng, situation, checkpoint)
            }
            Message::Recalled(recalled) if self.does(Strategy::LyingRecall) => {
                self.recalled(rng, situation, to, *recalled)
            }
            Message::Records { epoch, records, proof } if self.does(Strategy::ForgeRecords) => {
                forged_records(rng, epoch, records, proof)
            }
            Message::Fetched(vertex) if self.does(Strategy::ForgeRecords) => {
                self.wrong_chunk(rng, situation, &vertex)
            }
            Message::Snapshot(snapshot)
                if self.does(Strategy::ForgeSnapshots) && !self.does(Strategy::FreshSnapshots) =>
            {
                vec![self.forged_snapshot(rng, situation, *snapshot)]
            }
            Message::Outcomes { from, records } if self.does(Strategy::ForgeSnapshots) => {
                vec![forged_outcomes(rng, from, records)]
            }
            Message::Records { .. }
            | Message::Ranges { .. }
            | Message::Fetched(_)
            | Message::Vertices(_)
                if self.does(Strategy::Withhold) =>
            {
                Vec::new()
            }
            other => vec![other],
        };
        self.add_noise(rng, situation, &mut messages);
        let Some(delayed) = delayed else { return Vec::new() };
        let late = if self.does(Strategy::Sluggish) && rng.chance(300) {
            delayed.max(rng.range(1_000, 240_000))
        } else {
            delayed
        };
        messages.into_iter().map(|message| (late, message)).collect()
    }

    /// Its key in this epoch.
    fn key<'s>(&self, situation: &Situation<'s>) -> Option<&'s SimKey> {
        let member = situation.validators.member(self.own)?;
        situation.keys.iter().find(|key| *key.public_key() == member.key)
    }

    fn domain(&self, epoch: Epoch) -> Domain {
        Domain { chain_id: self.chain_id, epoch }
    }

    /// The attacker's vote for any digest.
    fn vote(
        &self,
        situation: &Situation<'_>,
        phase: Phase,
        like: Ballot,
        digest: Hash,
    ) -> Option<Vote> {
        let ballot = Ballot { phase, digest, voter: self.own, ..like };
        Some(Vote {
            ballot,
            signature: self.key(situation)?.sign(&ballot.signing_message(self.chain_id)),
        })
    }
}

use data::{forged_outcomes, forged_records};
use votes::wrong_tips;
