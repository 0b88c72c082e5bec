//! Four validators on real stores lose power together, at any fsync of a recorded run. It seals
//! at protocol 2, converts and indexes those segments at protocol 3, and merges and heals them.
//!
//! Each seed picks one state. The thread schedule of RocksDB's flushes and compactions differs
//! between runs, so each run records different fsyncs.

mod disk;

use cretoai_consensus::{
    Message,
    engine::{Mark, Role, Turn, Write},
};
use cretoai_node::storage::{Healing, Sealing, Storage, StorageOptions};
use cretoai_store_harness::{
    Cluster, WALL, entry, genesis, payload, put_genesis, raise_to, short_intervals,
};
use cretoai_types::{Genesis, Hash, Outcome, Payload, Sequence, encode};
use rand::{RngExt, SeedableRng, rngs::StdRng};
use std::{
    collections::{BTreeMap, HashMap},
    env, fs,
    path::Path,
    process::Command,
    sync::{Arc, Mutex},
};
use tempfile::TempDir;

const RECORDING: &str = "CRETO_SYNC_RECORDING";
const SEEDS: [[u8; 32]; 4] = [[1; 32], [2; 32], [3; 32], [4; 32]];
/// Small enough for several flushes and WAL switches in a short run.
const OPTIONS: StorageOptions =
    StorageOptions { cache_bytes: 8 << 20, write_buffer_bytes: 1 << 20 };

const SEALING: Sealing = Sealing { records: 1, age_ms: 0, segment_bytes: 300_000, reserve: 0 };

#[test]
fn power_loss_at_any_fsync_loses_no_validator_and_no_payload_explored() {
    if let Some(recording) = env::var_os(RECORDING) {
        return record_and_recover(Path::new(&recording));
    }
    // Run this test again in a process whose fsyncs are recorded. `cc` is cargo's linker.
    let recording = tempfile::tempdir().unwrap();
    let root = recording.path().canonicalize().unwrap();
    let (source, library) = (root.join("record_syncs.c"), root.join("record_syncs.so"));
    fs::write(&source, include_str!("record_syncs.c")).unwrap();
    let built =
        Command::new("cc").args(["-shared", "-fPIC", "-o"]).args([&library, &source]).status();
    assert!(built.unwrap().success());
    ["live", "inodes"].iter().for_each(|name| fs::create_dir(root.join(name)).unwrap());
    let name = "power_loss::power_loss_at_any_fsync_loses_no_validator_and_no_payload_explored";
    let status = Command::new(env::current_exe().unwrap())
        .args(["--exact", name, "--nocapture"])
        .env("LD_PRELOAD", library)
        .env(RECORDING, &root)
        .status();
    assert!(status.unwrap().success());
    assert!(root.join("journal").exists(), "the test did not run");
}

/// What a turn made known to peers and clients.
struct Published {
    /// The length of the journal when the turn's write had returned.
    offset: u64,
    node: usize,
    /// The slot and content of each signed message.
    signed: Vec<(String, Vec<u8>)>,
    mark: Option<Mark>,
    executed: Vec<(Hash, Sequence)>,
}

impl Published {
    fn of(offset: u64, node: usize, turn: &Turn) -> Self {
        let signed = turn.sends.iter().filter_map(|(_, message)| match message {
            Message::Vote(vote) | Message::PrePrepare { vote, .. } => {
                let it = &vote.ballot;
                let slot = (it.voter, it.view, it.sequence, it.phase);
                Some((format!("vote {:?} {slot:?}", it.epoch), encode(&it.digest)))
            }
            Message::Vertex(vertex) => {
                let it = &vertex.header;
                Some((format!("vertex {:?}", (it.epoch, it.author, it.height)), encode(it)))
            }
            Message::Checkpoint(it) => Some((
                format!("checkpoint {:?}", (it.node, it.state.epoch, it.state.sequence)),
                encode(&it.state),
            )),
            _ => None,
        });
        let mark = turn.writes.iter().rev().find_map(|write| match write {
            Write::Mark(mark) => Some(*mark),
            _ => None,
        });
        let mut executed = Vec::new();
        for execution in &turn.executions {
            for (vertex, outcomes) in &execution.vertices {
                let payloads = vertex.payloads().zip(outcomes);
                let payloads = payloads.filter(|(_, outcome)| **outcome == Outcome::Executed);
                executed
                    .extend(payloads.map(|((id, _), _)| (id, execution.record.proposal.sequence)));
            }
        }
        Self { offset, node, signed: signed.collect(), mark, executed }
    }
}

/// Starts the validators on the stores in a directory, and collects what they publish.
fn start(
    directory: TempDir,
    genesis: Genesis,
    recording: &Path,
) -> (Cluster, Arc<Mutex<Vec<Published>>>) {
    let fill = |storage: &Storage| put_genesis(storage, &genesis);
    let mut cluster =
        Cluster::in_directory(directory, OPTIONS, genesis.clone(), SEEDS.to_vec(), fill);
    let (published, journal) = (Arc::<Mutex<Vec<_>>>::default(), recording.join("journal"));
    let collected = Arc::clone(&published);
    cluster.observer = Some(Box::new(move |node, turn| {
        if !turn.writes.is_empty() || !turn.sends.is_empty() {
            let offset = fs::metadata(&journal).unwrap().len();
            collected.lock().unwrap().push(Published::of(offset, node, turn));
        }
    }));
    (cluster, published)
}

fn record_and_recover(recording: &Path) {
    let (mut cluster, published) = start(
        TempDir::with_prefix_in("cluster", recording.join("live")).unwrap(),
        short_intervals(genesis(&SEEDS, WALL), 1),
        recording,
    );
    let mut rng = StdRng::seed_from_u64(0);
    for n in 0..48 {
        let mut data = vec![0; [100, 100, 9_000, 70_000][rng.random_range(0..4)]];
        rng.fill(data.as_mut_slice());
        cluster.submit(n % 4, &Payload { data, ..payload(0, 0) });
        cluster.submit(n % 4, &entry(n as u32));
        (0..8).for_each(|_| cluster.step());
        if n % 12 == 11 {
            cluster.restart(n / 12);
        }
        if n == 16 || n == 30 {
            raise_to(&mut cluster, if n == 16 { 2 } else { 3 });
        }
        cluster.validators[n % 4].storage.sealer().seal(&SEALING).unwrap();
    }
    let [compacted, healed] = [0, 1].map(|n| &cluster.validators[n].storage);
    compacted.sealer().compact(&SEALING, |_, _| {}).unwrap();
    let unmerged = compacted.segments().list().len();
    compacted.sealer().compact(&Sealing::default(), |_, _| {}).unwrap();
    assert!(compacted.segments().list().len() < unmerged && compacted.ids().id_file_count() == 1);
    // Healing renames a file over one that the catalog names.
    for segment in healed.segments().list() {
        let mut healing = Healing::new(healed, &segment).unwrap();
        let mut is_done = false;
        while !is_done {
            let response = compacted.peer_server().serve_history(&healing.request()).unwrap();
            is_done = healing.step(healed, &response).unwrap();
        }
    }
    cluster.validators.clear();
    let published = published.lock().unwrap();
    assert!(published.iter().map(|turn| turn.executed.len()).sum::<usize>() > 4 * 24);

    let syncs = disk::read_journal(recording, cluster.folder.path());
    let mut by_kind = BTreeMap::<&str, Vec<usize>>::new();
    for (index, sync) in syncs.iter().enumerate() {
        by_kind.entry(sync.kind()).or_default().push(index);
    }
    // A segment is synced under its temporary name. Its directory is synced after the rename, and
    // the next sync of the log makes its catalog row durable.
    let renames = by_kind["segments"].iter();
    let registered = renames.filter_map(|at| by_kind["log"].iter().find(|log| *log > at));
    by_kind.insert("registered", registered.copied().collect());
    // An id file has just appeared or gone, or a table that may lack its rows was written.
    let changes = (1..syncs.len()).filter(|at| syncs[*at].id_files() != syncs[at - 1].id_files());
    by_kind.insert("ids", changes.flat_map(|at| at..syncs.len().min(at + 4)).collect());
    let swept = by_kind["MANIFEST"].iter().filter(|at| **at > by_kind["ids"][0]);
    by_kind.insert("swept", swept.copied().collect());
    let kinds = ["log", "MANIFEST", "directory", "log", "MANIFEST", "vertices", "sst"];
    let kinds =
        [kinds.as_slice(), &["tmp", "segments", "registered", "ids", "swept", "ids"]].concat();
    let seeds = cretoai_test_support::seeds(kinds.len() as u64, 52);
    let (states, mut torn) = (seeds.len(), 0);
    for seed in seeds {
        let kind = kinds[seed as usize % kinds.len()];
        let mut rng = StdRng::seed_from_u64(seed);
        let index = by_kind[kind][rng.random_range(0..by_kind[kind].len())];
        println!("seed {seed}: during fsync {index} of {} ({kind})", syncs.len());
        let directory = tempfile::tempdir_in(recording).unwrap();
        disk::lose_power(recording, &syncs[..=index], directory.path(), &mut rng);
        let before = published.partition_point(|turn| turn.offset <= syncs[index].offset);
        if seed % 4 == 3 && before > 0 {
            // Without its id, a store's sync markers go unrecognised: it reads as one of 0.1.
            for node in 0..4 {
                fs::remove_file(directory.path().join(format!("{node}/IDENTITY"))).unwrap();
            }
        }
        torn += recover(directory, recording, &published[..before], &cluster);
    }
    println!("{states} states recovered, with {torn} torn tails");
    assert!(torn >= states / 4, "only {torn} torn tails");
}

/// Checks one state. Returns the number of torn tails in it.
fn recover(directory: TempDir, recording: &Path, before: &[Published], run: &Cluster) -> usize {
    let genesis = run.genesis.clone();
    let mut torn = Vec::new();
    // Before the first turn, a store may not exist yet.
    for node in (0..4).filter(|_| !before.is_empty()) {
        let path = directory.path().join(node.to_string());
        let stopped = Storage::open_stopped(&path, OPTIONS).unwrap();
        assert_eq!(stopped.verify(&genesis, |_, _| {}).unwrap().faults, Vec::<String>::new());
        torn.push((stopped.torn_tails().len(), stopped.chain().state(&genesis).unwrap()));
    }
    let (mut cluster, after) = start(directory, genesis.clone(), recording);
    for (node, (tails, state)) in torn.iter().enumerate() {
        assert_eq!(cluster.recover(node).state, *state, "the start agrees with db verify");
        let files = fs::read_dir(cluster.folder.path().join(node.to_string())).unwrap();
        let names = files.map(|file| file.unwrap().file_name().into_string().unwrap());
        assert_eq!(names.filter(|name| name.starts_with("torn-")).count(), *tails);
    }
    for node in 0..4 {
        let mut turns = before.iter().rev().filter(|turn| turn.node == node);
        let sent = turns.find_map(|turn| turn.mark).unwrap_or_default();
        let kept = cluster.recover(node).mark;
        let remembers = kept.epoch > sent.epoch
            || (kept.epoch == sent.epoch
                && kept.view >= sent.view
                && kept.vote >= sent.vote
                && kept.height >= sent.height
                && kept.checkpoint >= sent.checkpoint);
        assert!(remembers, "node {node} sent {sent:?} and remembers {kept:?}");
    }

    cluster.at = run.at;
    cluster.run_until("all vote again", |cluster| {
        cluster.validators.iter().all(|it| it.engine.role() == Role::Validator)
    });
    let new = payload(1, 100);
    let id = new.id(genesis.chain_id());
    cluster.submit(0, &new);
    cluster.run_until("a new payload is final", |cluster| {
        cluster.validators.iter().all(|it| it.storage.location(&id).unwrap().is_some())
    });
    // Sealing resumes, and what follows reads the segments, too.
    for validator in &cluster.validators {
        validator.storage.sealer().seal(&SEALING).unwrap();
        while validator.storage.scrubber().scrub(0, 1, |_| true).unwrap() {}
        assert!(validator.storage.segments().damaged_segments().is_empty());
    }
    for (id, sequence) in before.iter().flat_map(|turn| &turn.executed) {
        for validator in &cluster.validators {
            let location = validator.storage.location(id).unwrap().expect("a final payload");
            assert_eq!((location.sequence, location.outcome), (*sequence, Outcome::Executed));
            assert_eq!(validator.storage.payload(&location).unwrap().id(genesis.chain_id()), *id);
        }
    }
    let (after, mut signed) = (after.lock().unwrap(), HashMap::new());
    for (slot, content) in before.iter().chain(after.iter()).flat_map(|turn| &turn.signed) {
        assert!(*signed.entry(slot).or_insert(content) == content, "equivocation in {slot}");
    }
    torn.iter().map(|(tails, _)| tails).sum()
}
