//! Nodes that know only members of a long ago epoch, whose keys nobody has any more.

use crate::{
    cluster::{Addresses, CLUSTER, Running, addresses, birth, http, start, until},
    http::now_ms,
    transport::{eventually, key, members, ports, start_among},
};
use cretoai_control::{api::NodeStatus, client::ControlClient, keys::SecretKey};
use cretoai_node::transport::KnownEpochs;
use cretoai_types::{
    AdminPolicy, Change, CheckpointCertificate, CheckpointState, Epoch, EpochStep, FaultModel,
    Hash, Member, NodeId, PROTOCOL, Parameters, PublicKey, Reconfig, Sequence, SignedGenesis,
    SignedReconfig, Validators,
};
use std::sync::{Arc, Mutex};

const CHAIN: Hash = Hash([7; 32]);

fn validators(epoch: u64, members: Vec<Member>) -> Arc<Validators> {
    Arc::new(Validators {
        epoch: Epoch(epoch),
        members,
        next_id: NodeId(4),
        admins: AdminPolicy::one(key(99).public_key().clone()),
        fault_model: FaultModel::Byzantine,
        parameters: Parameters::default(),
        protocol: PROTOCOL,
        first: 0,
    })
}

/// The end of epoch 0, signed by so many of its members.
fn end(next: &Validators, signers: u8) -> EpochStep {
    let state = CheckpointState {
        epoch: Epoch(0),
        sequence: Sequence(64),
        chain_hash: CHAIN,
        tips: vec![],
        root: CHAIN,
        successor: Some(next.hash()),
    };
    let message = state.signing_message(CHAIN);
    let signatures = (0..signers).map(|n| (NodeId(n.into()), key(n).sign(&message))).collect();
    let certificate = CheckpointCertificate { state, signatures };
    EpochStep { certificate, validators: next.clone() }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stranger_is_a_member_once_a_quorum_of_the_epoch_before_signed_for_it() {
    let addresses = ports::<5>();
    let before = validators(0, members(4));
    // Members 1 to 3 have the keys 4 to 6 now.
    let renewed = |member: Member| match member.id {
        NodeId(0) => member,
        NodeId(id) => Member { key: key(id as u8 + 3).public_key().clone(), ..member },
    };
    let after = validators(1, members(4).into_iter().map(renewed).collect());

    // Member 1 lies in its first answer.
    let questions = Arc::new(Mutex::new(vec![]));
    let (lie, truth, asked) = (end(&after, 2), end(&after, 3), Arc::clone(&questions));
    let ends = move |first, _| {
        let mut asked = asked.lock().unwrap();
        asked.push(first);
        match (first, asked.len()) {
            (Epoch(0), 1) => vec![lie.clone()],
            (Epoch(0), _) => vec![truth.clone()],
            _ => vec![],
        }
    };
    let present = start_among(4, &addresses, &after.members, &addresses[..1]).await;
    let known = KnownEpochs {
        chain_id: CHAIN,
        name: "node-1".to_owned(),
        validators: after,
        ends: Box::new(ends),
    };
    present.transport.follow_epochs(&key(4), known).unwrap();

    let late = start_among(0, &addresses, &before.members, &addresses[4..]).await;
    let name = "node-0".to_owned();
    let ends = Box::new(|_, _| vec![]);
    let known = KnownEpochs { chain_id: CHAIN, name, validators: before, ends };
    late.transport.follow_epochs(&key(0), known).unwrap();
    eventually("both directions", || late.transport.connected().contains(&(NodeId(1), true))).await;
    let questions = questions.lock().unwrap();
    assert!(questions.starts_with(&[Epoch(0); 2]), "the lie was believed: {questions:?}");
}

/// Four nodes and their keys.
struct Chain {
    all: Vec<Addresses>,
    admin: SecretKey,
    client: ControlClient,
    genesis: SignedGenesis,
    keys: Vec<PublicKey>,
    running: Vec<Option<Running>>,
    /// Dropped after the nodes that write to it.
    volume: tempfile::TempDir,
    epoch: Epoch,
}

impl Chain {
    fn start(&mut self, n: usize) {
        self.running[n] = Some(start(n, self.volume.path(), &self.all, &self.admin));
    }

    async fn stop(&mut self, n: usize) {
        self.running[n].take().unwrap().stop().await;
    }

    /// Waits until each running node is in the newest epoch, and is as asked for.
    async fn each(&self, what: &str, is: impl Fn(&NodeStatus) -> bool) {
        for ((own, key), running) in self.all.iter().zip(&self.keys).zip(&self.running) {
            if running.is_none() {
                continue;
            }
            until(what, async || {
                let status = self.client.status(own.control, key).await.ok()?;
                (status.epoch == self.epoch.0 && is(&status)).then_some(())
            })
            .await;
        }
    }

    /// Gives a node its next key, as the operator does. The node takes it when it starts again.
    async fn rotate(&mut self, n: usize) {
        let (id, control, old) = (NodeId(n as u32), self.all[n].control, &self.keys[n]);
        let (key, consents) = self.client.rotate(control, old, self.epoch, id).await.unwrap();
        let change = Change::Rotate { id, key: key.clone() };
        let reconfig = Reconfig::new(self.epoch, now_ms() + 40_000, change);
        let genesis = &self.genesis.genesis;
        let signed =
            SignedReconfig::new(reconfig, genesis.chain_id(), &genesis.admins, &[&self.admin]);
        let order = SignedReconfig { consents, ..signed };
        self.client.reconfigure(control, old, &order).await.unwrap();
        self.epoch = self.epoch.next();
        self.each("the next epoch", |_| true).await;
        self.stop(n).await;
        self.keys[n] = key;
        self.start(n);
        self.each("readiness with the new key", |status| status.ready).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_node_and_one_that_was_away_join_members_whose_keys_are_all_new() {
    let volume = tempfile::tempdir().unwrap();
    let all = addresses(5);
    let admin = SecretKey::from_seed(&[45; 32]).unwrap();
    let client = ControlClient::new(&admin).unwrap();
    let running = (0..4).map(|n| Some(start(n, volume.path(), &all, &admin))).collect();
    let (genesis, keys) = birth(&client, &all[..4], &admin).await;
    let epoch = Epoch(0);
    let mut chain = Chain { volume, all, admin, client, genesis, keys, running, epoch };
    chain.each("readiness", |status| status.ready).await;

    // The fourth node is away while the others get new keys.
    chain.rotate(3).await;
    chain.stop(3).await;
    for n in 0..3 {
        chain.rotate(n).await;
    }
    chain.start(3);
    chain.each("the return of the fourth", |status| status.ready).await;
    // Its vote is needed now.
    chain.stop(0).await;
    let post = "POST /v1/payloads?wait=20000";
    assert_eq!(http(chain.all[3].clients, post, b"with its vote").await.0, 200);
    chain.start(0);
    chain.each("readiness", |status| status.ready).await;

    // The fifth node has the genesis, and no key in it is in use.
    let fifth = start(4, chain.volume.path(), &chain.all, &chain.admin);
    let (client, control) = (&chain.client, chain.all[4].control);
    let attested = async || client.attest(control, &[2; 32], CLUSTER).await.ok();
    let (key, _) = until("attestation", attested).await;
    client.put_genesis_to_learner(control, &key, &chain.genesis).await.unwrap();
    for (own, member) in chain.all.iter().zip(&chain.keys) {
        client.admit_learners(own.control, member, std::slice::from_ref(&key)).await.unwrap();
    }
    let newest = client.status(chain.all[1].control, &chain.keys[1]).await.unwrap();
    until("the fifth follows", async || {
        let status = client.status(control, &key).await.ok()?;
        (status.epoch == chain.epoch.0 && status.sequence >= newest.sequence).then_some(())
    })
    .await;
    fifth.stop().await;
    for node in chain.running.into_iter().flatten() {
        node.stop().await;
    }
}
