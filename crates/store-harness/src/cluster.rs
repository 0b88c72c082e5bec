//! Real engines on real stores, with a simulated network and clock.

use cretoai_consensus::{
    Message,
    engine::{Config, Engine, Input, Limits, Now, Recipient, Recovered, Role, Timing, Turn},
};
use cretoai_control::keys::{MlDsa87, SecretKey};
use cretoai_store::{Storage, StorageOptions, StoreMetrics};
use cretoai_types::{
    AdminPolicy, Change, CheckedVertex, Domain, Epoch, Genesis, GenesisMember, Hash, NodeId,
    Outcome, Payload, PublicKey, Reconfig, Sequence, SignedGenesis, SignedReconfig, Tip,
};
use std::{collections::VecDeque, path::Path, sync::Arc, time::Duration};

/// The time at which a cluster usually begins, Unix milliseconds.
pub const WALL: u64 = 1_800_000_000_000;

pub struct Validator {
    pub engine: Engine,
    pub storage: Storage,
    seed: [u8; 32],
    pub down: bool,
}

pub struct Cluster {
    pub genesis: Genesis,
    pub folder: tempfile::TempDir,
    pub validators: Vec<Validator>,
    pub at: Duration,
    wall_ms: u64,
    pub flying: VecDeque<(NodeId, NodeId, Message)>,
    pub executed: Vec<(NodeId, Sequence, Vec<Outcome>)>,
    /// The node that may be seen to break rules.
    liar: Option<NodeId>,
    options: StorageOptions,
    pub observer: Option<Observer>,
    /// Selects the messages that the network loses.
    pub drops: fn(&Message) -> bool,
}

/// Sees each turn of each node after its write and before its messages.
pub type Observer = Box<dyn FnMut(usize, &Turn) + Send + Sync>;

pub const fn options() -> StorageOptions {
    StorageOptions { cache_bytes: 8 << 20, write_buffer_bytes: 8 << 20 }
}

pub fn metrics() -> Arc<StoreMetrics> {
    Arc::new(StoreMetrics::unregistered().unwrap())
}

pub fn open(folder: &Path) -> Storage {
    open_with(folder, options())
}

fn open_with(folder: &Path, options: StorageOptions) -> Storage {
    // Under `cargo test` all tests share one process, whose soft limit is often 1,024 open files.
    if let Err(error) = cretoai_serve::raise_file_limit() {
        eprintln!("{error}");
    }
    Storage::open(folder, options, metrics()).unwrap()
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
    Engine::new(config, storage.log().recover(genesis, &key_of(seed)).unwrap())
}

pub fn genesis(seeds: &[[u8; 32]], wall_ms: u64) -> Genesis {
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

pub fn key_of(seed: &[u8; 32]) -> PublicKey {
    SecretKey::from_seed(seed).unwrap().public_key().clone()
}

pub fn admin() -> SecretKey {
    SecretKey::from_seed(&[99; 32]).unwrap()
}

impl Cluster {
    pub fn new(n: u8) -> Self {
        Self::beginning_at(WALL, (1..=n).map(|i| [i; 32]).collect())
    }

    /// A cluster of the keys with these seeds.
    pub fn beginning_at(wall_ms: u64, seeds: Vec<[u8; 32]>) -> Self {
        Self::on(genesis(&seeds, wall_ms), seeds, |_| ())
    }

    /// A cluster whose stores are filled before its engines start.
    pub fn on(genesis: Genesis, seeds: Vec<[u8; 32]>, fill: impl Fn(&Storage)) -> Self {
        Self::in_directory(tempfile::tempdir().unwrap(), options(), genesis, seeds, fill)
    }

    /// The same in a directory that may hold stores already.
    pub fn in_directory(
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

    pub fn recover(&self, i: usize) -> Recovered {
        let Validator { storage, seed, .. } = &self.validators[i];
        storage.log().recover(&self.genesis, &key_of(seed)).unwrap()
    }

    pub fn now(&self) -> Now {
        Now { at: self.at, wall_ms: self.wall_ms + 1 + self.at.as_millis() as u64 }
    }

    pub fn turn(&mut self, i: usize) {
        let now = self.now();
        let from = NodeId(i as u32);
        let n = self.validators.len() as u32;
        let validator = &mut self.validators[i];
        let turn = validator.engine.end_turn(now);
        assert_eq!(turn.stop, None);
        let strange: Vec<_> =
            turn.violations.iter().filter(|violation| Some(violation.node) != self.liar).collect();
        assert!(strange.is_empty(), "{strange:?}");
        validator.storage.log().write(&turn).unwrap();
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
    pub fn step(&mut self) {
        self.at += Duration::from_millis(1);
        for (from, to, message) in std::mem::take(&mut self.flying) {
            let now = self.now();
            let validator = &mut self.validators[to.0 as usize];
            if validator.down || (self.drops)(&message) {
                continue;
            }
            let answers = match &message {
                Message::FetchRecords { epoch, from } => validator
                    .storage
                    .peer_server()
                    .records(*epoch, *from)
                    .unwrap()
                    .into_iter()
                    .collect(),
                Message::FetchRanges { epoch, from } => validator
                    .storage
                    .peer_server()
                    .ranges(*epoch, *from)
                    .unwrap()
                    .into_iter()
                    .collect(),
                Message::FetchVertices { from, skip, to, bytes } => {
                    validator.storage.peer_server().certified_vertices(*from, *skip, *to, *bytes)
                }
                Message::FetchLane { author, above, up_to } => {
                    let lane =
                        validator.storage.peer_server().lane(*author, *above, *up_to).unwrap();
                    lane.map(Result::unwrap).collect()
                }
                Message::FetchBranch { author, tip, above } => {
                    validator.storage.peer_server().branch(*author, *tip, *above).unwrap()
                }
                Message::FetchSnapshot { epoch, above } => {
                    validator.storage.peer_server().way_to_snapshot(*epoch, *above).unwrap()
                }
                Message::FetchOutcomes { from } => validator
                    .storage
                    .peer_server()
                    .packed_outcomes(*from)
                    .unwrap()
                    .into_iter()
                    .collect(),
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

    pub fn submit(&mut self, to: usize, payload: &Payload) {
        let now = self.now();
        self.validators[to].engine.handle(now, Input::Submit(payload.clone()));
    }

    /// The admin orders a change of the current epoch's validators.
    pub fn order(&mut self, change: Change) {
        let (chain_id, admins) = (self.genesis.chain_id(), &self.genesis.admins);
        let epoch = self.validators[0].engine.epoch();
        let reconfig = Reconfig::new(epoch, self.now().wall_ms + 59_000, change);
        let mut order = SignedReconfig::new(reconfig, chain_id, admins, &[&admin()]);
        if matches!(order.reconfig.change, Change::Upgrade { .. }) {
            let message = order.reconfig.consent_message(chain_id, None);
            let consent = |it: &Validator| SecretKey::from_seed(&it.seed).unwrap().sign(&message);
            order.consents = self.validators.iter().map(consent).collect();
        }
        let now = self.now();
        self.validators[0].engine.handle(now, Input::Reconfigure(Box::new(order)));
    }

    pub fn run_until(&mut self, what: &str, done: impl Fn(&Self) -> bool) {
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

    pub fn all_at_least(&self, sequence: Sequence) -> bool {
        self.validators.iter().filter(|v| !v.down).all(|v| v.engine.executed() >= sequence)
    }

    pub fn restart(&mut self, i: usize) {
        self.restart_after(i, |_| {});
    }

    /// Restarts a validator with an empty store.
    pub fn wipe(&mut self, i: usize) {
        let (seed, path) = (self.validators.remove(i).seed, self.folder.path().join(i.to_string()));
        std::fs::remove_dir_all(&path).unwrap();
        let storage = open_with(&path, self.options);
        put_genesis(&storage, &self.genesis);
        let engine = start(&self.genesis, &seed, &storage);
        self.validators.insert(i, Validator { engine, storage, seed, down: false });
    }

    /// Restarts a validator, and calls `closed` with its directory in between.
    pub fn restart_after(&mut self, i: usize, closed: impl FnOnce(&Path)) {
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

pub fn payload(n: u32, size: usize) -> Payload {
    let mut data = n.to_le_bytes().to_vec();
    data.resize(size.max(4), n as u8);
    Payload { key: [7; 16], valid_until_ms: WALL + 40_000, topic: None, data }
}

/// The fourth validator forks its lane and goes down. Returns once the evidence has counted.
pub fn convict_fourth(cluster: &mut Cluster) {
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
        c.validators[..3].iter().all(|v| v.storage.evidence().page(0, 9).unwrap().1 == 1)
    });
}

/// Stores a genesis, unless the store has one.
pub fn put_genesis(storage: &Storage, genesis: &Genesis) {
    if storage.chain().genesis().unwrap().is_none() {
        let signed = SignedGenesis::sign(genesis.clone(), &[&admin()]);
        storage.signer().put_genesis(&signed, Hash::ZERO).unwrap();
    }
}
