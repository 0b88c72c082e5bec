//! The largest answers to which a chain of 31 validators leads, through every bound between a node
//! and its reader.

use crate::http::{Fake, OCTETS, ports, post};
use cretoai_client::{Credentials, Server, api::RecordView};
use cretoai_node::storage::Decided;
use cretoai_store_harness::{admin, genesis};
use cretoai_types::{
    CheckpointCertificate, CheckpointState, Epoch, EpochStep, Hash, NodeId, Outcome, OutcomeLeaf,
    PublicKey, Sequence, Signature, SignedGenesis, Tip, Topic, Validators,
};
use std::{net::SocketAddr, sync::Arc, time::Duration};

const MEMBERS: u32 = 31;
/// The most payloads that one lane adds to a decision.
const OF_A_LANE: u32 = 4_096;
const LIMIT: Duration = Duration::from_secs(60);

fn server(at: SocketAddr) -> Server {
    Server::new(&format!("http://{at}"), &Credentials::default()).unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_record_of_a_decision_with_all_lanes_full_reaches_its_readers() {
    // JSON writes each of these characters as two.
    let topic = Topic::new("\"".repeat(Topic::MAX_BYTES)).unwrap();
    let leaf = |index| OutcomeLeaf {
        index,
        topic: Some(topic.clone()),
        payload: Hash([7; 32]),
        outcome: Outcome::Duplicate { executed_at: Sequence(u64::MAX / 2) },
    };
    let ledger = Arc::new(Fake::default());
    ledger.decide(Decided {
        sequence: Sequence(1),
        epoch: Epoch(0),
        chain_hash: Hash([8; 32]),
        time_ms: 1,
        lanes: vec![2; MEMBERS as usize],
        outcomes: (0..MEMBERS * OF_A_LANE).map(leaf).collect(),
        payloads: (MEMBERS * OF_A_LANE) as usize,
        bytes: 1,
    });
    let ports = ports(Some(ledger)).await;
    let server = server(ports.clients);
    let mut events = server.events("/v1/stream?from=1", LIMIT).await.unwrap();
    let event = events.next().await.unwrap().unwrap();
    assert!(event.data.len() > 32 << 20, "{} bytes", event.data.len());
    let record: RecordView = serde_json::from_str(&event.data).unwrap();
    assert_eq!(record.payloads.len() as u32, MEMBERS * OF_A_LANE);
    let page = server.get("/v1/records?limit=1", LIMIT).await.unwrap();
    assert!(page.status.is_success(), "{}", page.message());
}

/// The end of an epoch.
fn end() -> EpochStep {
    let key = |n: u8| PublicKey::from([n; PublicKey::SIZE]);
    let before = genesis(&[[1; 32]], 1).validators();
    let member = |id: u32| {
        let mut member = before.members[0].clone();
        (member.id, member.key) = (NodeId(id), key(id as u8));
        member
    };
    let validators =
        Validators { epoch: Epoch(1), members: (0..MEMBERS).map(member).collect(), ..before };
    let state = CheckpointState {
        epoch: Epoch(0),
        sequence: Sequence(64),
        chain_hash: Hash([8; 32]),
        tips: vec![Tip::default(); MEMBERS as usize],
        root: Hash([9; 32]),
        successor: Some(validators.hash()),
    };
    let signed = |id| (NodeId(id), Signature::from([7; Signature::SIZE]));
    let signatures = (0..validators.quorum().q as u32).map(signed).collect();
    EpochStep { certificate: CheckpointCertificate { state, signatures }, validators }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn receipts_are_given_and_read_after_a_hundred_epochs() {
    let ledger = Arc::new(Fake::default());
    *ledger.epochs.lock().unwrap() = vec![end(); 100];
    let ports = ports(Some(ledger)).await;
    let posted = post(ports.clients, "/v1/payloads", OCTETS, b"x").await.json();
    let path = format!("/v1/receipts/{}", posted["id"].as_str().unwrap());
    let receipt = server(ports.clients).get(&path, LIMIT).await.unwrap().success().unwrap().body;
    assert!(receipt.len() > 16 << 20, "{} bytes", receipt.len());

    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("receipt");
    std::fs::write(&file, &receipt).unwrap();
    let genesis = SignedGenesis::sign(genesis(&[[1; 32]], 1), &[&admin()]);
    let told = cretoai_verify::Options::default().verify(&file, &genesis.genesis);
    let told = told.unwrap_err().to_string();
    assert!(told.contains("it is from chain"), "the receipt was not read: {told}");
}
