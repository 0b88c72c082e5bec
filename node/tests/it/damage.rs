//! Damage on real files. It is found without a change to the files, and repaired with the data of
//! the other validators.

use crate::{
    cluster::http,
    host,
    init::{Process, command, finalised, init, run},
    pruned::decide,
    recent::raw,
    store::{Cluster, Validator, admin, key_of, open, payload},
};
use cretoai_consensus::Message;
use cretoai_node::{
    archive::{Archive, Encoding},
    metrics::Metrics,
    storage::{Others, Stopped, Storage, StorageOptions},
};
use cretoai_types::{Change, Epoch, Hash, Parameters, Sequence, Signature, SignedGenesis};
use std::{
    collections::BTreeMap,
    fs,
    net::SocketAddr,
    path::{Path, PathBuf},
    process::{Command, Output},
    sync::Arc,
};

const OPTIONS: StorageOptions =
    StorageOptions { cache_bytes: 8 << 20, write_buffer_bytes: 8 << 20 };

/// The files beside the tables that hold the bodies of vertices.
const BODIES: &str = "blob";

/// The node's own files, for large vertices.
const SEGMENTS: &str = "own";

/// The tables of a column family, or the files of [`BODIES`] or [`SEGMENTS`], oldest first.
pub(crate) fn parts(folder: &Path, family: &str) -> Vec<PathBuf> {
    let mut paths: Vec<PathBuf> = if [BODIES, SEGMENTS].contains(&family) {
        let ending = if family == BODIES { "blob" } else { "vertices" };
        let paths = fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path());
        paths.filter(|path| path.extension().is_some_and(|extension| extension == ending)).collect()
    } else {
        let options = rocksdb::Options::default();
        let names = rocksdb::DB::list_cf(&options, folder).unwrap();
        let store = rocksdb::DB::open_cf_for_read_only(&options, folder, names, false).unwrap();
        let tables = store.live_files().unwrap().into_iter();
        let tables = tables.filter(|table| table.column_family_name == family);
        tables.map(|table| folder.join(table.name.trim_start_matches('/'))).collect()
    };
    paths.sort();
    paths
}

/// Flips a bit behind the first third of a file. The filter and the index are behind the rows.
pub(crate) fn flip_in(path: &Path) {
    let mut bytes = fs::read(path).unwrap();
    let at = bytes.len() / 3;
    bytes[at] ^= 1;
    fs::write(path, bytes).unwrap();
}

/// Flips a bit in every part of these. Returns the number of parts.
fn flip(folder: &Path, families: &[&str]) -> usize {
    let paths: Vec<PathBuf> = families.iter().flat_map(|family| parts(folder, family)).collect();
    paths.iter().for_each(|path| flip_in(path));
    paths.len()
}

fn files(folder: &Path) -> BTreeMap<String, Vec<u8>> {
    let entries = fs::read_dir(folder).unwrap().map(|entry| entry.unwrap());
    entries.map(|e| (e.file_name().into_string().unwrap(), fs::read(e.path()).unwrap())).collect()
}

/// The stores of the others, without a network.
pub(crate) struct Stores<'s>(pub(crate) Vec<&'s Storage>);

impl Others for Stores<'_> {
    fn count(&self) -> usize {
        self.0.len()
    }

    /// A node gives no answer if it cannot read it.
    fn ask(&mut self, which: usize, request: Message) -> Vec<Message> {
        match request {
            Message::FetchRecords { epoch, from } => {
                self.0[which].records(epoch, from).unwrap_or_default().into_iter().collect()
            }
            Message::FetchBranch { author, tip, above } => {
                self.0[which].branch(author, tip, above).unwrap_or_default()
            }
            Message::FetchRanges { epoch, from } => {
                self.0[which].ranges(epoch, from).unwrap_or_default().into_iter().collect()
            }
            Message::FetchVertices { from, skip, to, bytes } => {
                let decoder = cretoai_node::frames::FrameDecoder::default();
                let peer = cretoai_types::NodeId(0);
                decoder.expect_response(peer, &request);
                let (blocks, rest) = self.0[which].blocks_and_vertices(from, skip, to, bytes);
                let blocks = blocks.iter().map(|it| decoder.decode(peer, it.as_bytes()).unwrap());
                blocks.flatten().chain(rest).collect()
            }
            other => panic!("{other:?}"),
        }
    }
}

/// A cluster that decided this many payloads. Its last node is stopped, with all its data in
/// tables.
fn decided(payloads: u32) -> (Cluster, Vec<Hash>) {
    decided_of(payloads, 3_000)
}

/// The same with payloads of so many bytes.
fn decided_of(payloads: u32, bytes: usize) -> (Cluster, Vec<Hash>) {
    let mut cluster = Cluster::new(4);
    for i in 0..payloads {
        cluster.submit(i as usize % 4, &payload(i, bytes));
        for _ in 0..6 {
            cluster.step();
        }
    }
    let chain_id = cluster.genesis.chain_id();
    let ids: Vec<Hash> = (0..payloads).map(|i| payload(i, bytes).id(chain_id)).collect();
    cluster.run_until("everything is decided everywhere", |c| {
        c.validators.iter().all(|v| ids.iter().all(|id| v.storage.location(id).unwrap().is_some()))
    });
    cluster.restart(3);
    (cluster, ids)
}

#[test]
fn a_store_is_made_anew_from_the_records_of_several_epochs() {
    let mut cluster = Cluster::new(4);
    let chain_id = cluster.genesis.chain_id();
    let decide = |cluster: &mut Cluster, n: u32| {
        let payload = payload(n, 100);
        let id = payload.id(chain_id);
        cluster.submit(0, &payload);
        cluster
            .run_until("a decision", |c| c.validators[3].storage.location(&id).unwrap().is_some());
        id
    };
    let first = decide(&mut cluster, 1);
    let parameters = Parameters { checkpoint_interval: 8, window: 64, ..Parameters::default() };
    cluster.order(Change::SetParameters(parameters));
    cluster.run_until("the next epoch", |c| {
        c.validators.iter().all(|validator| validator.engine.epoch() == Epoch(1))
    });
    let second = decide(&mut cluster, 2);
    drop(cluster.validators.pop());
    let stopped = Storage::open_stopped(&cluster.folder.path().join("3"), OPTIONS).unwrap();
    let new = open(&cluster.folder.path().join("new"));
    stopped.rebuild(&cluster.genesis, &new, &mut Stores(vec![]), |_, _| {}).unwrap();
    let verified = new.verify(&cluster.genesis, |_, _| {}).unwrap();
    assert!(verified.faults.is_empty(), "{:?}", verified.faults);
    for id in [first, second] {
        assert!(new.location(&id).unwrap().is_some());
    }
}

#[test]
fn a_damaged_store_is_made_whole_from_the_others_and_remembers_what_it_signed() {
    for families in [
        vec!["vertices"],
        vec![BODIES],
        vec![SEGMENTS],
        vec!["finalized"],
        vec!["vertices", "finalized", "payloads", "metadata", "index_height"],
    ] {
        let bytes = if families == [SEGMENTS] { 30_000 } else { 3_000 };
        let (mut cluster, ids) = decided_of(60, bytes);
        let before = cluster.recover(3);
        drop(cluster.validators.pop());
        let folder = cluster.folder.path().join("3");
        let whole = Storage::open_stopped(&folder, OPTIONS).unwrap();
        let verified = whole.verify(&cluster.genesis, |_, _| {}).unwrap();
        assert!(verified.faults.is_empty(), "{:?}", verified.faults);
        assert!(verified.payloads >= 60 && verified.decisions == before.state.sequence.0);
        drop(whole);

        assert!(flip(&folder, &families) >= families.len());
        let files_before = files(&folder);
        let damaged = Storage::open_stopped(&folder, OPTIONS).unwrap();
        let verified = damaged.verify(&cluster.genesis, |_, _| {}).unwrap();
        assert!(!verified.faults.is_empty(), "{families:?}");
        let new = open(&cluster.folder.path().join("new"));
        let mut others = Stores(cluster.validators.iter().map(|v| &v.storage).collect());
        let rebuilt = damaged.rebuild(&cluster.genesis, &new, &mut others, |_, _| {}).unwrap();
        println!("{families:?}: {rebuilt:?}");
        assert!(rebuilt.records + rebuilt.vertices > 0);
        let verified = new.verify(&cluster.genesis, |_, _| {}).unwrap();
        assert!(verified.faults.is_empty(), "{families:?}: {:?}", verified.faults);
        let key = key_of(&[4; 32]);
        let after = new.recover(&cluster.genesis, &key).unwrap();
        assert_eq!(
            (after.state, after.mark, after.votes),
            (before.state, before.mark, before.votes)
        );
        assert_eq!((after.prepared, after.proposal), (before.prepared, before.proposal));
        for (i, id) in (0..).zip(&ids) {
            let place = new.location(id).unwrap().unwrap();
            assert_eq!(new.payload(&place).unwrap(), payload(i, bytes));
            assert_eq!(Some(place), cluster.validators[0].storage.location(id).unwrap());
        }
        drop(damaged);
        assert_eq!(files(&folder), files_before, "what was found is left as it was");
    }
}

/// The first store is damaged in its oldest part, two are in their newest, and the last one in all.
#[test]
fn four_stores_that_are_damaged_in_different_places_heal_each_other() {
    let mut cluster = Cluster::new(4);
    // Each restart makes a table. RocksDB would merge four of them.
    for round in 0..3 {
        decide(&mut cluster, (0..13).map(|n| payload(round * 13 + n, 3_000)));
        let newest = cluster.validators.iter().map(|it| it.engine.executed()).max().unwrap();
        cluster.run_until("all have executed it", |cluster| cluster.all_at_least(newest));
        (0..4).for_each(|node| cluster.restart(node));
    }
    cluster.validators.clear();
    let folder = |node: usize| cluster.folder.path().join(node.to_string());
    for family in ["finalized", BODIES] {
        for node in 0..3 {
            let parts = parts(&folder(node), family);
            assert!(parts.len() > 2, "{family} of node {node}");
            let damaged = if node == 0 { parts.first() } else { parts.last() };
            flip_in(damaged.unwrap());
        }
        assert!(flip(&folder(3), &[family]) > 2);
    }
    let read = |node: usize| Storage::open_stopped(&folder(node), OPTIONS).unwrap();
    for node in [3, 2, 1, 0] {
        let (damaged, made) = (read(node), cluster.folder.path().join("new"));
        let others: Vec<Stopped> = (0..4).filter(|other| *other != node).map(read).collect();
        let mut stores = Stores(others.iter().map(|other| &**other).collect());
        let new = open(&made);
        let rebuilt = damaged.rebuild(&cluster.genesis, &new, &mut stores, |_, _| {}).unwrap();
        assert!(rebuilt.records + rebuilt.vertices > 0, "{node}: {rebuilt:?}");
        let verified = new.verify(&cluster.genesis, |_, _| {}).unwrap();
        assert!(verified.faults.is_empty(), "{node}: {:?}", verified.faults);
        drop((new, damaged));
        fs::remove_dir_all(folder(node)).unwrap();
        fs::rename(made, folder(node)).unwrap();
    }
}

#[tokio::test]
async fn damage_that_a_backup_comes_upon_is_damage_of_the_node() {
    let (mut cluster, _) = decided(60);
    cluster.run_until("a checkpoint of all", |cluster| {
        let Validator { engine, storage, .. } = &cluster.validators[3];
        let stable = storage.stable().unwrap();
        stable.is_some_and(|stable| stable.state.sequence == engine.executed())
    });
    let signed = SignedGenesis::sign(cluster.genesis.clone(), &[&admin()]);
    let last = cluster.validators.pop().unwrap();
    last.storage.put_genesis(&signed, key_of(&[4; 32]).fingerprint()).unwrap();
    drop(last);
    let folder = cluster.folder.path().join("3");
    assert!(flip(&folder, &[BODIES]) > 0);
    let storage = Arc::new(open(&folder));
    let archive = Archive::new(Arc::clone(&storage), Arc::new(Metrics::new().unwrap()), 0);
    archive.open(Hash([1; 32])).unwrap();
    assert_eq!(storage.damage(), None);
    let mut pieces = archive.records(Sequence(1), Encoding::Frames).unwrap();
    while let Some(Ok(_)) = pieces.recv().await {}
    assert!(storage.damage().is_some());
}

#[test]
fn without_what_a_node_signed_there_is_no_repair() {
    let (mut cluster, _) = decided(30);
    drop(cluster.validators.pop());
    let folder = cluster.folder.path().join("3");
    assert!(flip(&folder, &["consensus"]) > 0);
    let told = Storage::open_stopped(&folder, OPTIONS).and_then(|damaged| {
        let new = open(&cluster.folder.path().join("new"));
        let mut others = Stores(cluster.validators.iter().map(|v| &v.storage).collect());
        damaged.rebuild(&cluster.genesis, &new, &mut others, |_, _| {})
    });
    let told = told.unwrap_err().to_string();
    assert!(told.contains("replace this validator"), "{told}");
}

#[test]
fn a_damaged_log_may_hide_votes_and_then_there_is_no_repair() {
    let (mut cluster, _) = decided(4);
    let late = payload(100, 16_000);
    let id = late.id(cluster.genesis.chain_id());
    cluster.submit(0, &late);
    cluster.run_until("a decision in the log", |c| {
        c.validators[3].storage.location(&id).unwrap().is_some()
    });
    drop(cluster.validators.pop());
    let folder = cluster.folder.path().join("3");
    let newest = files(&folder).into_keys().rfind(|name| name.ends_with(".log")).unwrap();
    let log = folder.join(newest);
    // A record that a crash cut off at the end was never durable.
    let bytes = fs::read(&log).unwrap();
    fs::write(&log, &bytes[..bytes.len() - 20]).unwrap();
    let torn = Storage::open_stopped(&folder, OPTIONS).unwrap();
    assert_eq!(torn.verify(&cluster.genesis, |_, _| {}).unwrap().faults, Vec::<String>::new());
    drop(torn);
    flip_in(&log);
    let damaged = Storage::open_stopped(&folder, OPTIONS).unwrap();
    let verified = damaged.verify(&cluster.genesis, |_, _| {}).unwrap();
    assert!(verified.faults[0].contains("may be lost"), "{:?}", verified.faults);
    let new = open(&cluster.folder.path().join("new"));
    let mut others = Stores(cluster.validators.iter().map(|v| &v.storage).collect());
    let refused = damaged.rebuild(&cluster.genesis, &new, &mut others, |_, _| {});
    let told = refused.unwrap_err().to_string();
    assert!(told.contains("may be lost") && told.contains("replace this validator"), "{told}");
}

/// No node starts with such a file, even if it holds nothing but deleted rows.
#[test]
fn a_file_of_another_length_is_named() {
    let (mut cluster, _) = decided(30);
    drop(cluster.validators.pop());
    let folder = cluster.folder.path().join("3");
    let table = parts(&folder, "finalized").remove(0);
    let longer = [fs::read(&table).unwrap(), vec![0]].concat();
    fs::write(table, longer).unwrap();
    let damaged = Storage::open_stopped(&folder, OPTIONS).unwrap();
    let verified = damaged.verify(&cluster.genesis, |_, _| {}).unwrap();
    assert!(verified.faults[0].contains("bytes long"), "{:?}", verified.faults);
}

/// The others, of whom the first one answers something else than it has.
struct WithLiar<'s, L> {
    stores: Stores<'s>,
    lie: L,
}

impl<L: FnMut(Vec<Message>) -> Vec<Message>> Others for WithLiar<'_, L> {
    fn count(&self) -> usize {
        self.stores.count()
    }

    fn ask(&mut self, which: usize, request: Message) -> Vec<Message> {
        let answer = self.stores.ask(which, request);
        if which == 0 { (self.lie)(answer) } else { answer }
    }
}

#[test]
fn nobody_is_believed_who_has_another_chain() {
    let (mut cluster, _) = decided(30);
    drop(cluster.validators.pop());
    let folder = cluster.folder.path().join("3");
    flip(&folder, &["finalized"]);
    let damaged = Storage::open_stopped(&folder, OPTIONS).unwrap();
    let new = open(&cluster.folder.path().join("new"));
    let altered = |message| match message {
        Message::Records { epoch, mut records, proof } => {
            records.iter_mut().for_each(|record| record.proposal.time_ms += 1);
            Message::Records { epoch, records, proof }
        }
        other => other,
    };
    let stores = Stores(vec![&cluster.validators[0].storage]);
    let lie = |answer: Vec<Message>| answer.into_iter().map(altered).collect::<Vec<_>>();
    let mut liar = WithLiar { stores, lie };
    let refused = damaged.rebuild(&cluster.genesis, &new, &mut liar, |_, _| {});
    assert!(refused.unwrap_err().to_string().contains("no other validator"));
    assert!(new.finalized(Sequence(10_000)).unwrap().is_none());
}

/// Rebuilds a store that lost every vertex, while the first of the others lies.
fn without_vertices(lie: impl FnMut(Vec<Message>) -> Vec<Message>) -> (Cluster, Storage) {
    let (mut cluster, _) = decided(30);
    drop(cluster.validators.pop());
    let folder = cluster.folder.path().join("3");
    {
        let db = raw(&folder);
        let family = db.cf_handle("vertices").unwrap();
        db.delete_range_cf(&family, [0_u8], [255]).unwrap();
    }
    let damaged = Storage::open_stopped(&folder, OPTIONS).unwrap();
    let new = open(&cluster.folder.path().join("new"));
    let stores = Stores(cluster.validators.iter().map(|v| &v.storage).collect());
    let rebuilt = damaged.rebuild(&cluster.genesis, &new, &mut WithLiar { stores, lie }, |_, _| {});
    assert!(rebuilt.unwrap().vertices > 0);
    (cluster, new)
}

#[test]
fn a_vertex_is_taken_from_nobody_without_its_author_s_signature() {
    let forged = Signature::from([0; Signature::SIZE]);
    let forge = |message| match message {
        Message::Fetched(vertex) => {
            let mut vertex = Arc::unwrap_or_clone(vertex);
            vertex.signature = forged.clone();
            Message::Fetched(Arc::new(vertex))
        }
        other => other,
    };
    let (_cluster, new) = without_vertices(|answer| answer.into_iter().map(forge).collect());
    for record in (1..).map_while(|sequence| new.finalized(Sequence(sequence)).unwrap()) {
        for (author, tip) in record.places() {
            assert_ne!(new.vertex(author, tip).unwrap().unwrap().signature, forged);
        }
    }
}

#[test]
fn a_validator_that_answers_nothing_is_not_asked_for_every_decision() {
    let mut asked = 0;
    drop(without_vertices(|_| {
        asked += 1;
        vec![]
    }));
    assert!((1..=4).contains(&asked), "once for each lane, and not {asked} times");
}

fn db_command(home: &Path, arguments: &[&str]) -> Command {
    let mut command = command();
    command.arg("db").arg("--config").arg(home.join("node.toml")).args(arguments);
    command
}

fn db(home: &Path, arguments: &[&str]) -> Output {
    db_command(home, arguments).output().unwrap()
}

fn said(output: &Output) -> String {
    let text = [output.stdout.as_slice(), &output.stderr].concat();
    String::from_utf8_lossy(&text).into_owned()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_person_finds_damage_and_repairs_it_while_the_others_run() {
    let volume = tempfile::tempdir().unwrap();
    let folder = volume.path().join("chain");
    let hosts: Vec<String> = (1..=4).map(|node| host(4, node)).collect();
    assert!(init(&folder, &["--nodes", "4", "--host", &hosts.join(",")]).status.success());
    let clients: Vec<SocketAddr> =
        hosts.iter().map(|host| format!("{host}:8080").parse().unwrap()).collect();
    let mut running: Vec<Process> = (0..4).map(|node| run(&folder, node)).collect();
    for n in 0..20_u8 {
        finalised(clients[usize::from(n % 4)], &[n; 5_000]).await;
    }
    let home = folder.join("node-3");
    let busy = db(&home, &["stats"]);
    assert!(!busy.status.success() && said(&busy).contains("stop the node"), "{}", said(&busy));

    // Twice, so that everything is in tables.
    for _ in 0..2 {
        drop(running.pop());
        running.push(run(&folder, 3));
        finalised(clients[3], b"from the fourth").await;
    }
    drop(running.pop());
    let whole = db(&home, &["verify"]);
    assert!(
        whole.status.success() && said(&whole).contains("no damage was found"),
        "{}",
        said(&whole)
    );
    let stats = said(&db(&home, &["stats"]));
    assert!(stats.contains("last signed") && stats.contains("finalized"), "{stats}");
    let exported = String::from_utf8(db(&home, &["export"]).stdout).unwrap();
    let lines = exported.lines().map(|line| serde_json::from_str(line).unwrap());
    let payloads: usize =
        lines.map(|line: serde_json::Value| line["payloads"].as_array().unwrap().len()).sum();
    assert!(payloads >= 21, "{payloads}");
    let (reader, writer) = std::io::pipe().unwrap();
    drop(reader);
    let unread = db_command(&home, &["export"]).stdout(writer).status().unwrap();
    assert!(unread.success(), "a reader that has read enough is no failure");
    let file = home.join("export.json");
    let export = || db(&home, &["export", file.to_str().unwrap()]);
    assert!(export().status.success());
    assert_eq!(fs::read_to_string(&file).unwrap(), exported);
    fs::remove_file(&file).unwrap();
    let beyond = db(&home, &["export", "--from", "1000000"]);
    assert!(!beyond.status.success() && said(&beyond).contains("is refused"), "{}", said(&beyond));

    assert!(flip(&home.join("db"), &["vertices", "finalized"]) > 0);
    let damaged = db(&home, &["verify"]);
    assert!(
        !damaged.status.success() && said(&damaged).contains("db repair"),
        "{}",
        said(&damaged)
    );
    assert!(!export().status.success() && !file.exists(), "a part of an export stayed");
    let repaired = db(&home, &["repair"]);
    assert!(repaired.status.success(), "{}", said(&repaired));
    println!("{}", said(&repaired));
    let kept = || {
        let beside = fs::read_dir(&home).unwrap().map(|entry| entry.unwrap().path());
        let is_kept = |path: &PathBuf| path.to_string_lossy().contains("db.damaged-");
        beside.filter(is_kept).collect::<Vec<_>>()
    };
    // The container of a pod starts again after each repair.
    let again = db(&home, &["repair"]);
    assert!(
        again.status.success() && said(&again).contains("no damage was found"),
        "{}",
        said(&again)
    );
    assert_eq!(kept().len(), 1);
    kept().iter().for_each(|folder| fs::remove_dir_all(folder).unwrap());
    let forced = db(&home, &["repair", "--force"]);
    assert!(forced.status.success(), "{}", said(&forced));
    assert_eq!(kept().len(), 1);
    let whole = db(&home, &["verify"]);
    assert!(whole.status.success(), "{}", said(&whole));
    running.push(run(&folder, 3));
    let answer = finalised(clients[3], b"after the repair").await;
    let answer: serde_json::Value = serde_json::from_str(&answer).unwrap();
    let id = answer["id"].as_str().unwrap();
    let (status, body) = http(clients[3], &format!("GET /v1/payloads/{id}"), b"").await;
    assert_eq!((status, body.as_slice()), (200, b"after the repair".as_slice()));
}
