//! Four engines on four real stores, without a network. The store gives back the engine's state
//! after a restart, peers are served from it, and a node that is behind catches up from stores
//! alone.

use crate::recent::raw;
use cretoai_client::api::{Accused, EvidenceItem};
use cretoai_consensus::{
    Message,
    engine::{Config, Engine, Input, Limits, Now, Recipient, Recovered, Role, Timing, Turn},
};
use cretoai_control::keys::{MlDsa87, SecretKey};
use cretoai_node::{
    evidence_file::{self, Refused},
    metrics::Metrics,
    storage::{Receipted, Storage, StorageOptions},
};
use cretoai_types::{
    AdminPolicy, Change, CheckedVertex, Domain, Epoch, Evidence, Genesis, GenesisMember, Hash,
    Height, NodeId, OffenceKind, Outcome, Parameters, Payload, PublicKey, Receipt, ReceiptProof,
    Reconfig, Sequence, SignedGenesis, SignedReconfig, Tip, Topic,
};
use std::{collections::VecDeque, path::Path, sync::Arc, time::Duration};

/// The time at which a cluster usually begins, Unix milliseconds.
pub(crate) const WALL: u64 = 1_800_000_000_000;

pub(crate) struct Validator {
    pub(crate) engine: Engine,
    pub(crate) storage: Storage,
    seed: [u8; 32],
    pub(crate) down: bool,
}

pub(crate) struct Cluster {
    pub(crate) genesis: Genesis,
    pub(crate) folder: tempfile::TempDir,
    pub(crate) validators: Vec<Validator>,
    pub(crate) at: Duration,
    wall_ms: u64,
    flying: VecDeque<(NodeId, NodeId, Message)>,
    executed: Vec<(NodeId, Sequence, Vec<Outcome>)>,
    /// The node that may be seen to break rules.
    liar: Option<NodeId>,
    options: StorageOptions,
    pub(crate) observer: Option<Observer>,
    /// Selects the messages that the network loses.
    pub(crate) drops: fn(&Message) -> bool,
}

/// Sees each turn of each node after its write and before its messages.
type Observer = Box<dyn FnMut(usize, &Turn) + Send + Sync>;

pub(crate) const fn options() -> StorageOptions {
    StorageOptions { cache_bytes: 8 << 20, write_buffer_bytes: 8 << 20 }
}

pub(crate) fn open(folder: &Path) -> Storage {
    open_with(folder, options())
}

fn open_with(folder: &Path, options: StorageOptions) -> Storage {
    crate::raise_file_limit();
    Storage::open(folder, options, Arc::new(Metrics::new().unwrap())).unwrap()
}

fn start(genesis: &Genesis, seed: &[u8; 32], storage: &Storage) -> Engine {
    let config = Config {
        chain_id: genesis.chain_id(),
        signers: vec![Arc::new(SecretKey::from_seed(seed).unwrap())],
        verifier: Arc::new(MlDsa87),
        timing: Timing::default(),
        limits: Limits { replayed: Some(32), ..Limits::default() },
        seed: u64::from(seed[0]),
    };
    Engine::new(config, storage.recover(genesis, &key_of(seed)).unwrap())
}

pub(crate) fn genesis(seeds: &[[u8; 32]], wall_ms: u64) -> Genesis {
    let member = |(i, seed): (usize, &[u8; 32])| {
        let key = SecretKey::from_seed(seed).unwrap();
        let name = format!("node-{i}");
        let proof = key.sign(&Genesis::possession_message("test", &name));
        GenesisMember { name, key: key.public_key().clone(), proof }
    };
    let members = seeds.iter().enumerate().map(member).collect();
    let admins = AdminPolicy::one(admin().public_key().clone());
    let genesis = Genesis::new("test", admins, members, wall_ms);
    genesis.validate(&MlDsa87).unwrap();
    genesis
}

pub(crate) fn key_of(seed: &[u8; 32]) -> PublicKey {
    SecretKey::from_seed(seed).unwrap().public_key().clone()
}

pub(crate) fn admin() -> SecretKey {
    SecretKey::from_seed(&[99; 32]).unwrap()
}

impl Cluster {
    pub(crate) fn new(n: u8) -> Self {
        Self::beginning_at(WALL, (1..=n).map(|i| [i; 32]).collect())
    }

    /// A cluster of the keys with these seeds.
    pub(crate) fn beginning_at(wall_ms: u64, seeds: Vec<[u8; 32]>) -> Self {
        Self::on(genesis(&seeds, wall_ms), seeds, |_| ())
    }

    /// A cluster whose stores are filled before its engines start.
    pub(crate) fn on(genesis: Genesis, seeds: Vec<[u8; 32]>, fill: impl Fn(&Storage)) -> Self {
        Self::in_directory(tempfile::tempdir().unwrap(), options(), genesis, seeds, fill)
    }

    /// The same in a directory that may hold stores already.
    pub(crate) fn in_directory(
        folder: tempfile::TempDir,
        options: StorageOptions,
        genesis: Genesis,
        seeds: Vec<[u8; 32]>,
        fill: impl Fn(&Storage),
    ) -> Self {
        let wall_ms = genesis.created_ms;
        let validators = (0..).map(NodeId).zip(seeds).map(|(own, seed)| {
            let storage = open_with(&folder.path().join(own.0.to_string()), options);
            fill(&storage);
            Validator { engine: start(&genesis, &seed, &storage), storage, seed, down: false }
        });
        let validators = validators.collect();
        Self {
            genesis,
            folder,
            validators,
            at: Duration::ZERO,
            wall_ms,
            flying: VecDeque::new(),
            executed: Vec::new(),
            liar: None,
            options,
            observer: None,
            drops: |_| false,
        }
    }

    pub(crate) fn recover(&self, i: usize) -> Recovered {
        let Validator { storage, seed, .. } = &self.validators[i];
        storage.recover(&self.genesis, &key_of(seed)).unwrap()
    }

    fn now(&self) -> Now {
        Now { at: self.at, wall_ms: self.wall_ms + 1 + self.at.as_millis() as u64 }
    }

    fn turn(&mut self, i: usize) {
        let now = self.now();
        let from = NodeId(i as u32);
        let n = self.validators.len() as u32;
        let validator = &mut self.validators[i];
        let turn = validator.engine.end_turn(now);
        assert_eq!(turn.stop, None);
        let strange: Vec<_> =
            turn.violations.iter().filter(|violation| Some(violation.node) != self.liar).collect();
        assert!(strange.is_empty(), "{strange:?}");
        validator.storage.write(&turn).unwrap();
        if let Some(observer) = &mut self.observer {
            observer(i, &turn);
        }
        for execution in turn.executions {
            let outcomes =
                execution.vertices.iter().flat_map(|(_, outcomes)| outcomes.clone()).collect();
            self.executed.push((from, execution.record.proposal.sequence, outcomes));
        }
        for (to, message) in turn.sends {
            let all = (0..n).map(NodeId).filter(|to| *to != from);
            match to {
                Recipient::All => self.flying.extend(all.map(|to| (from, to, message.clone()))),
                Recipient::One(to) => self.flying.push_back((from, to, message)),
            }
        }
    }

    /// Lets a millisecond pass, in which all sent messages arrive.
    pub(crate) fn step(&mut self) {
        self.at += Duration::from_millis(1);
        for (from, to, message) in std::mem::take(&mut self.flying) {
            let now = self.now();
            let validator = &mut self.validators[to.0 as usize];
            if validator.down || (self.drops)(&message) {
                continue;
            }
            let answers = match &message {
                Message::FetchRecords { epoch, from } => {
                    validator.storage.records(*epoch, *from).unwrap().into_iter().collect()
                }
                Message::FetchRanges { epoch, from } => {
                    validator.storage.ranges(*epoch, *from).unwrap().into_iter().collect()
                }
                Message::FetchVertices { from, skip, to, bytes } => {
                    validator.storage.certified_vertices(*from, *skip, *to, *bytes)
                }
                Message::FetchLane { author, above, up_to } => {
                    let lane = validator.storage.lane(*author, *above, *up_to).unwrap();
                    lane.map(Result::unwrap).collect()
                }
                Message::FetchBranch { author, tip, above } => {
                    validator.storage.branch(*author, *tip, *above).unwrap()
                }
                Message::FetchSnapshot { epoch, above } => {
                    validator.storage.way_to_snapshot(*epoch, *above).unwrap()
                }
                Message::FetchOutcomes { from } => {
                    validator.storage.packed_outcomes(*from).unwrap().into_iter().collect()
                }
                _ => {
                    validator.engine.handle(now, Input::Message { from, message });
                    Vec::new()
                }
            };
            self.flying.extend(answers.into_iter().map(|answer| (to, from, answer)));
        }
        for i in 0..self.validators.len() {
            if !self.validators[i].down {
                self.turn(i);
            }
        }
    }

    pub(crate) fn submit(&mut self, to: usize, payload: &Payload) {
        let now = self.now();
        self.validators[to].engine.handle(now, Input::Submit(payload.clone()));
    }

    /// The admin orders a change of the first epoch's validators.
    pub(crate) fn order(&mut self, change: Change) {
        let (chain_id, admins) = (self.genesis.chain_id(), &self.genesis.admins);
        let reconfig = Reconfig::new(Epoch(0), self.now().wall_ms + 59_000, change);
        let mut order = SignedReconfig::new(reconfig, chain_id, admins, &[&admin()]);
        if matches!(order.reconfig.change, Change::Upgrade { .. }) {
            let message = order.reconfig.consent_message(chain_id, None);
            let consent = |it: &Validator| SecretKey::from_seed(&it.seed).unwrap().sign(&message);
            order.consents = self.validators.iter().map(consent).collect();
        }
        let now = self.now();
        self.validators[0].engine.handle(now, Input::Reconfigure(Box::new(order)));
    }

    pub(crate) fn run_until(&mut self, what: &str, done: impl Fn(&Self) -> bool) {
        for _ in 0..5_000 {
            if done(self) {
                return;
            }
            self.step();
        }
        panic!(
            "not within 5 s: {what}; at {:?}",
            self.validators.iter().map(|v| v.engine.executed()).collect::<Vec<_>>()
        );
    }

    pub(crate) fn all_at_least(&self, sequence: Sequence) -> bool {
        self.validators.iter().filter(|v| !v.down).all(|v| v.engine.executed() >= sequence)
    }

    pub(crate) fn restart(&mut self, i: usize) {
        self.restart_after(i, |_| {});
    }

    /// Restarts a validator with an empty store.
    pub(crate) fn wipe(&mut self, i: usize) {
        let (seed, path) = (self.validators.remove(i).seed, self.folder.path().join(i.to_string()));
        std::fs::remove_dir_all(&path).unwrap();
        let storage = open_with(&path, self.options);
        crate::sealed::put_genesis(&storage, &self.genesis);
        let engine = start(&self.genesis, &seed, &storage);
        self.validators.insert(i, Validator { engine, storage, seed, down: false });
    }

    /// Restarts a validator, and calls `closed` with its directory in between.
    pub(crate) fn restart_after(&mut self, i: usize, closed: impl FnOnce(&Path)) {
        let old = self.validators.remove(i);
        let known = (old.engine.executed(), old.engine.chain_hash(), old.engine.time_ms());
        let seed = old.seed;
        drop(old);
        closed(&self.folder.path().join(i.to_string()));
        let storage = open_with(&self.folder.path().join(i.to_string()), self.options);
        let engine = start(&self.genesis, &seed, &storage);
        assert_eq!((engine.executed(), engine.chain_hash(), engine.time_ms()), known);
        self.validators.insert(i, Validator { engine, storage, seed, down: false });
    }
}

pub(crate) fn payload(n: u32, size: usize) -> Payload {
    let mut data = n.to_le_bytes().to_vec();
    data.resize(size.max(4), n as u8);
    Payload { key: [7; 16], valid_until_ms: WALL + 40_000, topic: None, data }
}

#[test]
fn payloads_become_final_on_every_store_and_survive_restarts() {
    let mut cluster = Cluster::new(4);
    let chain_id = cluster.genesis.chain_id();
    for i in 0..40 {
        cluster.submit(i as usize % 4, &payload(i, 1 << (i % 15)));
        cluster.step();
    }
    let ids: Vec<_> = (0..40).map(|i| payload(i, 1 << (i % 15)).id(chain_id)).collect();
    cluster.run_until("all 40 on all stores", |c| {
        c.validators.iter().all(|v| ids.iter().all(|id| v.storage.location(id).unwrap().is_some()))
    });
    for (i, id) in (0..40).zip(&ids) {
        let places: Vec<_> =
            cluster.validators.iter().map(|v| v.storage.location(id).unwrap().unwrap()).collect();
        assert!(places.iter().all(|place| *place == places[0]), "{places:?}");
        assert_eq!(
            cluster.validators[0].storage.payload(&places[0]).unwrap(),
            payload(i, 1 << (i % 15))
        );
    }
    for i in 0..4 {
        cluster.restart(i);
    }
    // The same bytes again, after the restart: known from the store alone.
    cluster.submit(2, &payload(3, 8));
    let before = cluster.validators[0].engine.executed();
    cluster.run_until("one more decision", |c| c.all_at_least(before.next()));
    let (_, _, outcomes) = cluster.executed.last().unwrap();
    let first = cluster.validators[0].storage.location(&ids[3]).unwrap().unwrap();
    assert_eq!(*outcomes, [Outcome::Duplicate { executed_at: first.sequence }]);
    let hashes: Vec<_> = cluster.validators.iter().map(|v| v.engine.chain_hash()).collect();
    assert!(hashes.iter().all(|hash| *hash == hashes[0]));
}

#[test]
fn smallest_write_buffer_is_not_flushed_before_it_fills() {
    // The least that `own_write_buffer` leaves of write_buffer_mb = 8.
    let options = StorageOptions { write_buffer_bytes: 5 << 20, ..options() };
    let (directory, seeds) = (tempfile::tempdir().unwrap(), (1..=4).map(|n| [n; 32]));
    let seeds: Vec<_> = seeds.collect();
    let mut cluster =
        Cluster::in_directory(directory, options, genesis(&seeds, WALL), seeds, |_| ());
    for n in 1..=20 {
        cluster.submit(0, &payload(n, 2_000));
        cluster.run_until("a decision", |c| c.all_at_least(Sequence(n.into())));
    }
    cluster.validators.clear();
    let tables = crate::damage::parts(&cluster.folder.path().join("0"), "consensus");
    assert!(tables.is_empty(), "{tables:?}");
}

#[test]
fn every_store_gives_receipts_that_prove_what_became_of_a_payload() {
    let mut cluster = Cluster::new(4);
    let genesis = cluster.genesis.clone();
    let chain_id = genesis.chain_id();
    let topic = Some(Topic::new("orders").unwrap());
    let payloads: Vec<_> =
        (0..12).map(|i| Payload { topic: topic.clone(), ..payload(i, 100) }).collect();
    let ids: Vec<_> = payloads.iter().map(|payload| payload.id(chain_id)).collect();
    let receipt = |v: &Validator, id: &Hash| match v.storage.receipt(&genesis, id).unwrap() {
        Receipted::Ready(receipt) => Some(*receipt),
        Receipted::Unknown | Receipted::NotYet(_) => None,
    };
    for (i, payload) in payloads.iter().enumerate() {
        cluster.submit(i % 4, payload);
        (0..5).for_each(|_| cluster.step());
    }
    // While decisions go on, the next one proves a receipt. The pause afterwards makes a
    // checkpoint.
    cluster.run_until("a receipt for the first", |c| receipt(&c.validators[0], &ids[0]).is_some());
    let by_commit = receipt(&cluster.validators[0], &ids[0]).unwrap();
    assert!(matches!(by_commit.proof, ReceiptProof::Commit { .. }));
    let proven = |v: &Validator| {
        let newest = receipt(v, &ids[11]);
        newest.is_some_and(|newest| matches!(newest.proof, ReceiptProof::Checkpoint(_)))
    };
    cluster.run_until("a checkpoint on every store", |c| c.validators.iter().all(proven));
    let mut receipts = vec![by_commit];
    for validator in &cluster.validators {
        receipts.extend(ids.iter().map(|id| receipt(validator, id).unwrap()));
    }
    for (receipt, id) in receipts.iter().skip(1).zip(ids.iter().cycle()) {
        receipt.verify(&genesis, &MlDsa87).unwrap();
        assert_eq!((receipt.leaf.payload, receipt.leaf.outcome), (*id, Outcome::Executed));
        assert_eq!(receipt.leaf.topic, topic);
    }
    let unknown = cluster.validators[0].storage.receipt(&genesis, &chain_id).unwrap();
    assert_eq!(unknown, Receipted::Unknown);
    // With real signatures every byte counts.
    for receipt in [&receipts[0], &receipts[12]] {
        receipt.verify(&genesis, &MlDsa87).unwrap();
        let bytes = receipt.encode();
        for at in 0..bytes.len() {
            let mut altered = bytes.clone();
            altered[at] ^= 1 << (at % 8);
            let verdict =
                Receipt::decode(&altered).and_then(|receipt| receipt.verify(&genesis, &MlDsa87));
            assert!(verdict.is_err(), "byte {at} of {}", bytes.len());
        }
    }
}

#[test]
fn a_store_of_another_format_is_refused_by_its_number() {
    let folder = tempfile::tempdir().unwrap();
    let genesis = genesis(&[[1; 32]], WALL);
    let signed = SignedGenesis::sign(genesis, &[&admin()]);
    {
        let storage = open(folder.path());
        storage.put_genesis(&signed, key_of(&[1; 32]).fingerprint()).unwrap();
    }
    drop(open(folder.path()));
    for (format, found) in [(Some(2_u32), 2), (Some(7), 7), (None, 1)] {
        {
            let names = rocksdb::DB::list_cf(&rocksdb::Options::default(), folder.path()).unwrap();
            let db = rocksdb::DB::open_cf(&rocksdb::Options::default(), folder.path(), names);
            let db = db.unwrap();
            let family = db.cf_handle("consensus").unwrap();
            match format {
                Some(format) => db.put_cf(&family, "format", format.to_le_bytes()).unwrap(),
                None => db.delete_cf(&family, "format").unwrap(),
            }
        }
        let metrics = Arc::new(Metrics::new().unwrap());
        let error = Storage::open(folder.path(), options(), metrics).err().unwrap().to_string();
        assert!(error.contains(&format!("has format {found}")), "{error}");
    }
}

#[test]
fn a_database_of_a_newer_release_is_not_called_damaged() {
    let folder = tempfile::tempdir().unwrap();
    drop(open(folder.path()));
    raw(folder.path()).create_cf("later", &rocksdb::Options::default()).unwrap();
    let metrics = Arc::new(Metrics::new().unwrap());
    let error = Storage::open(folder.path(), options(), metrics).err().unwrap();
    assert!(!error.is_damage() && error.to_string().contains("newer release"), "{error}");
}

#[test]
fn a_node_that_was_down_catches_up_from_the_stores_of_the_others() {
    let mut cluster = Cluster::new(4);
    cluster.validators[3].down = true;
    for i in 0..300 {
        cluster.submit(i as usize % 3, &payload(i, 2_000));
        for _ in 0..7 {
            cluster.step();
        }
    }
    let target = cluster.validators[0].engine.executed();
    assert!(target > Sequence(100), "{target}");
    cluster.validators[3].down = false;
    cluster.run_until("the fourth catches up", |c| c.all_at_least(target));
    for sequence in (1..=target.0).map(Sequence) {
        let records: Vec<_> = cluster
            .validators
            .iter()
            .map(|v| v.storage.finalized(sequence).unwrap().unwrap())
            .collect();
        assert!(records.iter().all(|record| *record == records[0]), "sequence {sequence}");
    }
    // The node itself can serve the learnt records, up to certificates that it kept.
    assert!(cluster.validators[3].storage.records(Epoch(0), Sequence(1)).unwrap().is_some());
    assert_eq!(
        cluster.validators[3].storage.lane(NodeId(0), Height(0), Height(3)).unwrap().count(),
        3
    );
}

#[test]
fn a_vote_is_remembered_before_its_decision() {
    let mut cluster = Cluster::new(4);
    cluster.run_until("all know what they signed", |c| {
        c.validators.iter().all(|v| v.engine.role() == Role::Validator)
    });
    // Only the leader and one follower are up: both vote, nothing is decided.
    cluster.validators[2].down = true;
    cluster.validators[3].down = true;
    cluster.submit(0, &payload(1, 10));
    let voted = |c: &Cluster, i: usize| c.recover(i).proposal.is_some();
    cluster.run_until("both voted", |c| voted(c, 0) && voted(c, 1));
    let before = cluster.recover(0);
    cluster.restart(0);
    cluster.restart(1);
    let after = cluster.recover(0);
    assert_eq!(before.votes, after.votes);
    assert_eq!(before.proposal, after.proposal);
    assert_eq!(before.mark, after.mark);
    assert!(after.mark.vote.is_some());
    assert_eq!(cluster.validators[0].engine.executed(), Sequence(0));
    assert_eq!(
        cluster.validators[0].engine.role(),
        Role::Checking,
        "it signs nothing before the others said what it signed"
    );
    for validator in &mut cluster.validators {
        validator.down = false;
    }
    // No turn may show a violation: a node that has voted does not vote differently now.
    cluster.run_until("it is decided", |c| c.all_at_least(Sequence(1)));
}

#[test]
fn an_epoch_ends_on_disk_and_a_laggard_is_told_so() {
    let mut cluster = Cluster::new(4);
    cluster.submit(1, &payload(1, 100));
    cluster.run_until("a decision", |c| c.all_at_least(Sequence(1)));
    cluster.validators[3].down = true;
    let parameters = Parameters { checkpoint_interval: 8, window: 64, ..Parameters::default() };
    cluster.order(Change::SetParameters(parameters));
    cluster.run_until("the next epoch", |c| {
        c.validators[..3].iter().all(|v| v.engine.epoch() == Epoch(1))
    });
    for i in 0..30 {
        cluster.submit(i as usize % 3, &payload(100 + i, 500));
        cluster.step();
    }
    let far = Sequence(cluster.validators[0].engine.executed().0 + 10);
    let mut n = 200;
    while cluster.validators[0].engine.executed() < far {
        n += 1;
        cluster.submit(0, &payload(n, 10));
        cluster.step();
    }
    let storage = &cluster.validators[0].storage;
    let end = storage.epoch_certificate(Epoch(0)).unwrap().unwrap().state.sequence;
    let recovered = cluster.recover(0);
    assert_eq!(
        (recovered.validators.epoch, recovered.validators.parameters),
        (Epoch(1), parameters)
    );
    assert_eq!((recovered.opening.sequence, recovered.previous.unwrap().epoch), (end, Epoch(0)));
    assert!(recovered.successor.is_none());
    assert!(recovered.undecided.iter().all(|vertex| vertex.header().epoch == Epoch(1)));
    assert!(recovered.certified.is_some_and(|certified| certified.sequence > end));
    assert_eq!(storage.finalized(end).unwrap().unwrap().epoch, Epoch(0));
    assert_eq!(storage.finalized(end.next()).unwrap().unwrap().epoch, Epoch(1));
    match storage.records(Epoch(0), Sequence(1)).unwrap().unwrap() {
        Message::Records { epoch, records, proof } => {
            assert_eq!(
                (epoch, records.last().unwrap().proposal.sequence, proof.sequence()),
                (Epoch(0), end, end)
            );
        }
        other => panic!("{other:?}"),
    }
    match storage.records(Epoch(0), end.next()).unwrap().unwrap() {
        Message::Stable(certificate) => assert_eq!(certificate.state.sequence, end),
        other => panic!("{other:?}"),
    }
    assert_eq!(storage.records(Epoch(2), end.next()).unwrap(), None);
    // The node that is behind learns all of it from the stores, and restarts in the new epoch like
    // the others.
    cluster.validators[3].down = false;
    cluster.run_until("the fourth follows", |c| {
        c.validators[3].engine.epoch() == Epoch(1) && c.all_at_least(far)
    });
    for i in 0..4 {
        cluster.restart(i);
        assert_eq!(cluster.validators[i].engine.epoch(), Epoch(1));
    }
    cluster.submit(3, &payload(9_999, 10));
    let goal = cluster.validators[3].engine.executed().next();
    cluster.run_until("the epoch goes on", |c| c.all_at_least(goal));
}

/// The fourth validator forks its lane and goes down. Returns once the evidence has counted.
pub(crate) fn convict_fourth(cluster: &mut Cluster) {
    cluster.run_until("all know what they signed", |c| {
        c.validators.iter().all(|v| v.engine.role() == Role::Validator)
    });
    let domain = Domain { chain_id: cluster.genesis.chain_id(), epoch: Epoch(0) };
    let key = SecretKey::from_seed(&cluster.validators[3].seed).unwrap();
    cluster.liar = Some(NodeId(3));
    for data in [b"one branch".to_vec(), b"another".to_vec()] {
        let payload = Payload { data, ..payload(1, 4) };
        let vertex = CheckedVertex::seal(
            &domain,
            &key,
            NodeId(3),
            Tip::default(),
            vec![],
            WALL + 1,
            vec![payload],
            vec![],
        );
        let message = Message::Vertex(Arc::new(vertex.vertex().clone()));
        cluster.flying.push_back((NodeId(3), NodeId(0), message));
    }
    cluster.validators[3].down = true;
    cluster.run_until("it counts", |c| {
        c.validators[..3].iter().all(|v| v.storage.evidence(0, 9).unwrap().1 == 1)
    });
}

#[test]
fn evidence_that_counted_is_kept_by_every_store() {
    let mut cluster = Cluster::new(4);
    convict_fourth(&mut cluster);
    let found: Vec<_> =
        cluster.validators[..3].iter().map(|v| v.storage.evidence(0, 9).unwrap().0).collect();
    assert!(found.iter().all(|one| *one == found[0]));
    let counted = &found[0][0];
    assert_eq!(
        (counted.offence.accused, counted.offence.kind),
        (NodeId(3), OffenceKind::Fork(Height(1)))
    );
    assert!(matches!(counted.evidence, Evidence::Fork(..)));
    assert_eq!(cluster.validators[0].storage.evidence(1, 9).unwrap(), (vec![], 1));

    // The file verifies without anything else, and fails when a word in it is changed.
    let members = cluster.genesis.members();
    let file = evidence_file::item(cluster.genesis.chain_id(), 0, counted, &members[3]);
    let file: EvidenceItem = serde_json::from_slice(&serde_json::to_vec(&file).unwrap()).unwrap();
    let proven = evidence_file::verify(&file, &MlDsa87).unwrap();
    assert!(
        proven.told().contains("node-3")
            && proven.told().contains("two different vertices of height 1"),
        "{}",
        proven.told()
    );
    let genesis = cluster.genesis.clone();
    let signed = SignedGenesis::sign(genesis, &[&admin()]);
    proven.check_genesis(&signed, &MlDsa87).unwrap();
    let framed = EvidenceItem {
        accused: Accused { key: hex::encode(members[2].key.as_bytes()), ..file.accused.clone() },
        ..file.clone()
    };
    assert_eq!(evidence_file::verify(&framed, &MlDsa87), Err(Refused::Signature));
    let renamed = EvidenceItem {
        accused: Accused { name: "node-2".into(), ..file.accused.clone() },
        ..file.clone()
    };
    let renamed =
        evidence_file::verify(&renamed, &MlDsa87).unwrap().check_genesis(&signed, &MlDsa87);
    assert!(matches!(renamed, Err(Refused::OtherKey { .. })));
    let elsewhere = EvidenceItem { chain_id: Hash([1; 32]).to_string(), ..file.clone() };
    assert_eq!(evidence_file::verify(&elsewhere, &MlDsa87), Err(Refused::Signature));
    assert!(matches!(
        evidence_file::verify(&EvidenceItem { epoch: 1, ..file.clone() }, &MlDsa87),
        Err(Refused::Told { field: "epoch", .. })
    ));
    assert!(matches!(
        evidence_file::verify(&EvidenceItem { evidence: "AAAA".into(), ..file }, &MlDsa87),
        Err(Refused::Field { .. })
    ));
}
