//! One honest node among four under attack by a liar, a slow author or a wrong clock. Each test
//! fails without the rule that it names.

mod fetching;
mod offences;
mod proposals;
mod restarts;
mod sending_again;
mod views;

use cretoai_consensus::{
    Engine, Message, NewView, Recalled, Status, ViewChange,
    engine::{
        Config, Input, Limits, Now, Recipient, Recovered, Role, Timing, Violation, ViolationKind,
        Write,
    },
};
use cretoai_test_support::objects::{
    CREATED_MS, Check, Key, ballot, certificate, genesis, payload, vote_by,
};
use cretoai_types::{
    ChainState, Change, CheckedVertex, Checkpoint, CheckpointCertificate, CheckpointState, Domain,
    Epoch, Genesis, Hash, Height, MAX_FRAME, MAX_PAYLOADS, NodeId, Opening, Outcome, Payload,
    Phase, Proof, Proposal, PublicKey, Reconfig, Record, Sequence, Signature, SignedHeader, Signer,
    Tip, Verifier, View, ViewChangeHead, Vote, encode, outcome_leaves, outcomes_root,
};
use std::{
    cell::Cell,
    collections::BTreeSet,
    sync::{Arc, Mutex},
    time::Duration,
};

const MS: Duration = Duration::from_millis(1);
const T0: Duration = Duration::from_millis(250);

/// A verifier that counts its calls.
#[derive(Default)]
struct Counting(Mutex<Cell<usize>>);

impl Counting {
    fn count(&self) -> usize {
        self.0.lock().unwrap().get()
    }
}

impl Verifier for Counting {
    fn verify(&self, key: &PublicKey, message: &[u8], signature: &Signature) -> bool {
        let count = self.0.lock().unwrap();
        count.set(count.get() + 1);
        Check.verify(key, message, signature)
    }
}

/// The engine of one of four members, with all messages that it sent.
struct Honest {
    engine: Engine,
    own: u32,
    at: Duration,
    /// How far its clock is ahead of the others', milliseconds.
    clock_off: i64,
    domain: Domain,
    verifier: Arc<Counting>,
    sent: Vec<(Recipient, Message)>,
    written: Vec<Write>,
    violations: Vec<Violation>,
    executed: u64,
    /// When the engine wants its next turn.
    wake: Duration,
}

impl Honest {
    fn start(own: u32) -> Self {
        Self::with_clock(own, 0)
    }

    fn with_clock(own: u32, clock_off: i64) -> Self {
        Self::checking(own, clock_off).checked()
    }

    /// The same once all others told that they know nothing newer.
    fn checked(mut self) -> Self {
        for other in self.others() {
            self.hear(other, Message::Recalled(Box::default()));
        }
        self.turn();
        self
    }

    /// A node that has just started, and waits for what the others know of its signatures.
    fn checking(own: u32, clock_off: i64) -> Self {
        Self::limited(own, clock_off, Limits::default())
    }

    fn limited(own: u32, clock_off: i64, limits: Limits) -> Self {
        Self::among(4, own, clock_off, limits)
    }

    fn among(members: u32, own: u32, clock_off: i64, limits: Limits) -> Self {
        let genesis: Genesis = genesis(members);
        let verifier = Arc::new(Counting::default());
        let config = Config {
            chain_id: genesis.chain_id(),
            signers: vec![Arc::new(Key::member(own))],
            verifier: Arc::clone(&verifier) as Arc<dyn Verifier>,
            timing: Timing::default(),
            limits,
            seed: 1,
        };
        let engine = Engine::new(config, Recovered::at_genesis(&genesis));
        let domain = Domain { chain_id: genesis.chain_id(), epoch: Epoch(0) };
        Self {
            engine,
            own,
            at: Duration::from_secs(1),
            clock_off,
            domain,
            verifier,
            sent: Vec::new(),
            written: Vec::new(),
            violations: Vec::new(),
            executed: 0,
            wake: Duration::ZERO,
        }
    }

    fn others(&self) -> Vec<u32> {
        (0..4).filter(|id| *id != self.own).collect()
    }

    fn true_ms(&self) -> u64 {
        CREATED_MS + self.at.as_millis() as u64
    }

    fn now(&self) -> Now {
        Now { at: self.at, wall_ms: self.true_ms().saturating_add_signed(self.clock_off) }
    }

    fn hear(&mut self, from: u32, message: Message) {
        self.engine.handle(self.now(), Input::Message { from: NodeId(from), message });
    }

    fn turn(&mut self) {
        let turn = self.engine.end_turn(self.now());
        assert_eq!(turn.stop, None);
        self.executed += turn.executions.len() as u64;
        self.sent.extend(turn.sends);
        self.written.extend(turn.writes);
        self.violations.extend(turn.violations);
        self.wake = turn.wake;
    }

    /// Lets time pass in turns of a millisecond.
    fn pass(&mut self, time: Duration) {
        let end = self.at + time;
        while self.at < end {
            self.at += MS;
            self.turn();
        }
    }

    /// A heartbeat of another member with these tips.
    fn status(&self, tips: Vec<Tip>) -> Message {
        Message::Status(Status {
            epoch: Epoch(0),
            view: View(0),
            active: true,
            want: View(0),
            signs: true,
            executed: Sequence(0),
            chain_hash: self.domain.chain_id,
            stable: Sequence(0),
            voted: None,
            acknowledged: tips,
            clock_ms: self.true_ms(),
        })
    }

    fn vertex(&self, author: u32, previous: Tip, payloads: Vec<Payload>) -> CheckedVertex {
        CheckedVertex::seal(
            &self.domain,
            &Key::member(author),
            NodeId(author),
            previous,
            Vec::new(),
            1,
            payloads,
            Vec::new(),
        )
    }

    fn lane(
        &self,
        author: u32,
        count: usize,
        body: impl Fn() -> Vec<Payload>,
    ) -> Vec<CheckedVertex> {
        let mut previous = Tip::default();
        let next = std::iter::repeat_with(|| {
            let vertex = self.vertex(author, previous, body());
            previous = vertex.tip();
            vertex
        });
        next.take(count).collect()
    }

    /// The first proposal of the leader of view 0.
    fn proposal(&self, time_ms: u64, tips: [Tip; 4]) -> (Proposal, Vote) {
        let proposal = Proposal {
            sequence: Sequence(1),
            prev: self.domain.chain_id,
            time_ms,
            origin_view: View(0),
            cut: tips.to_vec(),
        };
        let digest = proposal.digest(&self.domain);
        let ballot = ballot(0, Phase::PrePrepare, 0, 1, digest, 0);
        (proposal, vote_by(&Key::member(0), self.domain.chain_id, ballot))
    }

    /// Makes it ask for records, and answers with a range that has one for each vertex of a lane of
    /// member 0.
    fn learn(&mut self, lane: &[CheckedVertex]) {
        let records = self.records(lane);
        self.hear_of(records.len() as u64);
        self.answer(&records);
    }

    /// A record for each vertex of a lane of member 0.
    fn records(&self, lane: &[CheckedVertex]) -> Vec<Record> {
        let mut records: Vec<Record> = Vec::new();
        for (sequence, vertex) in (1..).zip(lane) {
            let tips = [vertex.tip(), nothing(), nothing(), nothing()];
            let (mut proposal, _) = self.proposal(self.true_ms(), tips);
            proposal.sequence = Sequence(sequence);
            if let Some(before) = records.last() {
                proposal.prev = before.chain_hash(&self.domain);
            }
            let executed = vec![Outcome::Executed; vertex.vertex().payloads.len()];
            let outcomes = outcomes_root(&outcome_leaves([(vertex, executed.as_slice())]));
            records.push(Record { proposal, vertices: vec![vertex.id()], outcomes });
        }
        records
    }

    /// Two members report that they executed so many sequences, and it asks for records.
    fn hear_of(&mut self, sequences: u64) {
        for other in [2, 3] {
            let Message::Status(status) = self.status(vec![nothing(); 4]) else { unreachable!() };
            let executed = Sequence(sequences);
            self.hear(other, Message::Status(Status { executed, ..status }));
        }
        self.pass(MS);
    }

    /// Every other member answers with these records.
    fn answer(&mut self, records: &[Record]) {
        let last = &records.last().unwrap().proposal;
        let (last, digest) = (last.sequence, last.digest(&self.domain));
        let (chain_id, members) = (self.domain.chain_id, genesis(4).validators());
        let voters = [0, 2, 3];
        let certificate =
            certificate(chain_id, &members, Phase::Commit, 0, last.0, digest, &voters);
        let proof = Proof::Commit(certificate);
        for other in self.others() {
            let (records, proof) = (records.to_vec(), proof.clone());
            self.hear(other, Message::Records { epoch: Epoch(0), records, proof });
        }
    }

    /// The sequences from which on it asked for records.
    fn asked_for_records(&self) -> Vec<u64> {
        let from = |(_, message): &(Recipient, Message)| match message {
            Message::FetchRecords { from, .. } => Some(from.0),
            _ => None,
        };
        self.sent.iter().filter_map(from).collect()
    }

    fn prepared(&self) -> bool {
        self.voted(Phase::Prepare)
    }

    fn voted(&self, phase: Phase) -> bool {
        let is_of = |vote: &Vote| vote.ballot.phase == phase;
        self.sent.iter().any(|(_, sent)| matches!(sent, Message::Vote(vote) if is_of(vote)))
    }

    /// The view that it wants, as its newest heartbeat says.
    fn wants(&self) -> View {
        let statuses = self.sent.iter().rev().filter_map(|(_, message)| match message {
            Message::Status(status) => Some(status.want),
            _ => None,
        });
        statuses.take(1).next().unwrap_or(View(0))
    }

    /// How many vertices it sent to one member alone.
    fn sent_again(&self, to: u32) -> usize {
        let is_copy = |(recipient, message): &&(Recipient, Message)| {
            *recipient == Recipient::One(NodeId(to)) && matches!(message, Message::Vertex(_))
        };
        self.sent.iter().filter(is_copy).count()
    }

    /// Members that were asked for vertices of a lane.
    fn asked(&self, lane: u32) -> Vec<u32> {
        let asks = |message: &Message| match message {
            Message::FetchLane { author, .. } | Message::FetchBranch { author, .. } => {
                *author == NodeId(lane)
            }
            _ => false,
        };
        let to = |recipient: &Recipient| match recipient {
            Recipient::One(id) => Some(id.0),
            Recipient::All => None,
        };
        let asks = self.sent.iter().filter(|(_, message)| asks(message));
        asks.filter_map(|(recipient, _)| to(recipient)).collect()
    }
}

fn frame(vertex: &CheckedVertex) -> Message {
    Message::Vertex(Arc::new(vertex.vertex().clone()))
}

fn nothing() -> Tip {
    Tip::default()
}

/// The engine of a member that starts from this state.
fn recovered(own: u32, chain_id: Hash, state: Recovered) -> Engine {
    let config = Config {
        chain_id,
        signers: vec![Arc::new(Key::member(own))],
        verifier: Arc::new(Check),
        timing: Timing::default(),
        limits: Limits::default(),
        seed: 1,
    };
    Engine::new(config, state)
}

/// The NEW-VIEW of member 1 for view 1, after VIEW-CHANGEs of these members.
fn new_view(chain_id: Hash, members: &[u32]) -> Message {
    let head = |node: &u32| ViewChangeHead {
        epoch: Epoch(0),
        view: View(1),
        node: NodeId(*node),
        executed: Sequence(0),
        chain_hash: chain_id,
        prepared: None,
    };
    let heads: Vec<_> = members
        .iter()
        .map(|node| cretoai_test_support::objects::extended_head(chain_id, head(node)))
        .collect();
    let message = NewView::bytes_to_sign(Epoch(0), View(1), &heads, chain_id);
    let signature = Key::member(1).sign(&message);
    let (proof, prepared) = (None, None);
    let new_view = NewView { epoch: Epoch(0), view: View(1), heads, proof, prepared, signature };
    Message::NewView(Arc::new(new_view))
}
