//! The largest of each message that an honest node makes of what others gave it, against the bounds
//! on its way. A message beyond them reaches nobody, however often it is sent again.
//!
//! Each part is as large as its verification allows: certificates have a vote of every member, and
//! there are the longest names and the most admins.

use cretoai_consensus::{Message, NewView, ViewChange, engine::MAX_ADVANCE, response};
use cretoai_test_support::objects::{Key, forged, genesis, hash, payload, tip};
use cretoai_types::{
    AdminPolicy, Certificate, ChainState, Change, CheckedVertex, CheckpointCertificate,
    CheckpointState, CompactVertex, Domain, Epoch, EpochStep, Evidence, ExtendedHead, Hash, Height,
    Item, LastPrepare, Link, MAX_ADMINS, MAX_BODY, MAX_FRAME, MAX_ITEMS, MAX_PAYLOAD_DATA, NodeId,
    Offence, OffenceKind, Outcome, Phase, Prepared, Proof, Proposal, Reconfig, Record, Sequence,
    Signature, SignedHeader, SignedReconfig, Snapshot, Tip, Validators, View, ViewChangeHead, Vote,
    Voted, encode, items_bytes, pack_outcomes,
};
use std::sync::Arc;

/// The most bytes of a member's name.
const NAME: usize = 253;
/// The most payloads that one lane adds to a decision.
const OF_A_LANE: usize = 4_096;
/// How many sequences before a duplicate its payload executed. A payload is remembered for a
/// minute, in which there are about ten thousand.
const DISTANCE: u64 = 1 << 20;
/// Keys that were ever in use. They stay in the state for ever: these are those of 320 rotations of
/// 31 validators.
const KEYS: u32 = 10_000;

/// The parts of messages in a chain of so many members.
struct Largest {
    n: u32,
    validators: Validators,
    tips: Vec<Tip>,
    votes: Vec<(NodeId, Signature)>,
}

impl Largest {
    fn of(n: u32) -> Self {
        let mut validators = genesis(n).validators();
        validators.members.iter_mut().for_each(|member| member.name = "n".repeat(NAME));
        let admin = |number: usize| Key::new(&format!("admin {number}")).0;
        validators.admins =
            AdminPolicy { required: MAX_ADMINS as u8, keys: (0..MAX_ADMINS).map(admin).collect() };
        let tips = vec![tip(1, hash("tip")); n as usize];
        let votes = (0..n).map(|id| (NodeId(id), forged())).collect();
        Self { n, validators, tips, votes }
    }

    fn checkpoint(&self) -> CheckpointCertificate {
        let state = CheckpointState {
            epoch: Epoch(0),
            sequence: Sequence(64),
            chain_hash: hash("chain hash"),
            tips: self.tips.clone(),
            root: hash("root"),
            successor: Some(hash("successor")),
        };
        CheckpointCertificate { state, signatures: self.votes.clone() }
    }

    fn proposal(&self) -> Proposal {
        Proposal {
            sequence: Sequence(65),
            prev: hash("chain hash"),
            time_ms: 1,
            origin_view: View(0),
            cut: self.tips.clone(),
        }
    }

    fn prepared(&self) -> Prepared {
        let certificate = Certificate {
            epoch: Epoch(0),
            phase: Phase::Prepare,
            view: View(0),
            sequence: Sequence(65),
            digest: hash("digest"),
            votes: self.votes.clone(),
        };
        Prepared { certificate, proposal: self.proposal() }
    }

    fn head(&self) -> ExtendedHead {
        let last = LastPrepare { view: View(0), digest: hash("digest"), proposal: self.proposal() };
        let base = ViewChangeHead {
            epoch: Epoch(0),
            view: View(1),
            node: NodeId(0),
            executed: Sequence(64),
            chain_hash: hash("chain hash"),
            prepared: Some((View(0), hash("digest"))),
        };
        ExtendedHead { base, voted: Voted::For(Box::new(last)) }
    }

    fn links(&self) -> Vec<Link> {
        (1..self.n).map(|author| Link { author: NodeId(author), tip: Tip::default() }).collect()
    }

    fn vertex(&self) -> CheckedVertex {
        let first = payload(1, MAX_PAYLOAD_DATA);
        let left = MAX_BODY - first.encoded_len() - payload(2, 0).encoded_len();
        CheckedVertex::seal(
            &Domain { chain_id: hash("chain"), epoch: Epoch(0) },
            &Key::member(0),
            NodeId(0),
            Tip { height: Height(1), id: hash("parent") },
            self.links(),
            1,
            vec![first, payload(2, left)],
            Vec::new(),
        )
    }

    /// The order with the most signatures. All validators agree to a higher protocol version.
    fn order(&self) -> SignedReconfig {
        SignedReconfig {
            reconfig: Reconfig::new(Epoch(0), 1, Change::Upgrade { protocol: 2 }),
            admins: vec![(0, forged()); MAX_ADMINS],
            ready: None,
            consents: vec![forged(); self.n as usize],
        }
    }

    fn state(&self) -> ChainState {
        let mut state = ChainState::at_genesis(&genesis(self.n));
        state.known = (0..64).map(|number| (Sequence(number), hash("known"))).collect();
        let kind = OffenceKind::Votes(true, View(1), Sequence(1));
        for conduct in &mut state.conduct {
            conduct.offences = vec![Offence { epoch: Epoch(0), accused: conduct.id, kind }; 16];
        }
        state.bans = self.validators.ids().collect();
        state.leaders.succeeded = vec![Some(View(1)); self.n as usize];
        state.keys = (0..KEYS).map(|number| Hash::of_bytes(&number.to_be_bytes())).collect();
        state
    }

    fn messages(&self) -> Vec<(&'static str, Message)> {
        let checkpoint = self.checkpoint();
        let proof = Proof::Checkpoint(checkpoint.clone());
        let ballot = self.prepared().certificate.ballot(NodeId(0), NodeId(0));
        let q = self.validators.quorum().q;
        let duplicate = Outcome::Duplicate { executed_at: Sequence(0) };
        let outcomes = vec![duplicate; self.n as usize * OF_A_LANE];
        vec![
            (
                "PRE-PREPARE",
                Message::PrePrepare {
                    proposal: self.proposal(),
                    vote: Vote { ballot, signature: forged() },
                },
            ),
            (
                "VIEW-CHANGE",
                Message::ViewChange(Arc::new(ViewChange {
                    head: self.head(),
                    signature: forged(),
                    proof: Some(proof.clone()),
                    prepared: Some(self.prepared()),
                })),
            ),
            (
                "NEW-VIEW",
                Message::NewView(Arc::new(NewView {
                    epoch: Epoch(0),
                    view: View(1),
                    heads: vec![(self.head(), forged()); q],
                    proof: Some(proof),
                    prepared: Some(self.prepared()),
                    signature: forged(),
                })),
            ),
            ("a stable checkpoint", Message::Stable(Arc::new(checkpoint.clone()))),
            (
                "the end of an epoch",
                Message::EpochEnd(Box::new(EpochStep {
                    certificate: checkpoint.clone(),
                    validators: self.validators.clone(),
                })),
            ),
            (
                "a snapshot",
                Message::Snapshot(Box::new(Snapshot {
                    certificate: checkpoint,
                    state: self.state(),
                })),
            ),
            (
                "the outcomes of a record",
                Message::Outcomes {
                    from: Sequence(DISTANCE),
                    records: vec![pack_outcomes(Sequence(DISTANCE), &outcomes)],
                },
            ),
            ("an order", Message::Order(Box::new(self.order()))),
            ("a vertex", Message::Vertex(Arc::new(self.vertex().vertex().clone()))),
        ]
    }
}

#[test]
fn the_largest_of_each_message_fits_its_frame() {
    for n in [4, 7, 31] {
        for (what, message) in Largest::of(n).messages() {
            let bytes = encode(&message).len();
            assert!(bytes <= MAX_FRAME, "{what} of {n} members has {bytes} bytes");
        }
    }
}

/// A node keeps a proof once the records since the last one fill half a frame. The largest record
/// and its proof have to fit the other half.
#[test]
fn the_largest_record_and_its_proof_fit_half_a_frame() {
    for n in [4, 7, 31] {
        let largest = Largest::of(n);
        let record = Record {
            proposal: largest.proposal(),
            vertices: vec![hash("vertex"); n as usize * MAX_ADVANCE as usize],
            outcomes: hash("outcomes"),
        };
        let proof = Proof::Checkpoint(largest.checkpoint());
        let answer = Message::Records { epoch: Epoch(0), records: vec![record], proof };
        let bytes = encode(&answer).len();
        assert!(bytes <= MAX_FRAME / 2, "{bytes} bytes of {n} members");
    }
}

/// A node puts the next items into a vertex without a look at their size.
#[test]
fn the_largest_items_fit_a_vertex() {
    for n in [4, 7, 31] {
        let largest = Largest::of(n);
        let header = largest.vertex().header().clone();
        let signed = || Box::new(SignedHeader { header: header.clone(), signature: forged() });
        let evidence = || Item::Evidence(Box::new(Evidence::Fork(signed(), signed())));
        let mut items = vec![Item::Reconfig(Box::new(largest.order()))];
        items.resize_with(MAX_ITEMS, evidence);
        let bytes = items_bytes(&items);
        assert!(bytes <= MAX_BODY, "{bytes} bytes of {n} members");
    }
}

#[test]
fn vertices_response_without_payloads_counts_system_items() {
    let largest = Largest::of(4);
    let mut header = largest.vertex().header().clone();
    header.payload_bytes = 0;
    let items = vec![Item::Reconfig(Box::new(largest.order()))];
    let bytes = u32::try_from(3 * items_bytes(&items)).unwrap();
    let vertex = CompactVertex { header, signature: None, payloads: Vec::new(), items };
    let messages = response::vertices(vec![vertex; 100], bytes);
    let counts = messages.iter().map(|message| match message {
        Message::Vertices(vertices) => vertices.len(),
        _ => 0,
    });
    assert_eq!(counts.sum::<usize>(), 3);
}
