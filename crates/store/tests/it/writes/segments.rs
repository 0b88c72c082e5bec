//! Large vertices are written once, to files of the node's own.

use super::{Disk, key};
use cretoai_archive::{ChainProof, Lineage};
use cretoai_consensus::engine::{Mark, Turn, Write};
use cretoai_store::{Progress, Retention, Storage};
use cretoai_store_harness::{flip_in, metrics, raw};
use cretoai_types::{
    CheckedVertex, Hash, Height, NodeId, Outcome, Payload, Phase, Sequence, SignedGenesis, Tip,
    encode,
};
use std::{
    fs,
    path::{Path, PathBuf},
    sync::Arc,
    thread,
};

const MINUTE: Retention = Retention { age_ms: Some(60_000), bytes: None };

fn random(bytes: usize) -> Vec<u8> {
    (0..bytes).map(|_| rand::random()).collect()
}

/// The files of a folder with this extension, oldest first.
fn files(folder: &Path, extension: &str) -> Vec<PathBuf> {
    let paths = fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path());
    let mut paths: Vec<_> = paths.filter(|it| it.extension() == Some(extension.as_ref())).collect();
    paths.sort();
    paths
}

impl Disk {
    /// The vertex after `parent` in a lane, with one payload.
    fn vertex(&self, author: u8, parent: Tip, data: Vec<u8>) -> Arc<CheckedVertex> {
        let payloads = vec![Payload { key: [3; 16], valid_until_ms: 9_000, topic: None, data }];
        let (domain, id) = (self.domain(), NodeId(author.into()));
        let sealed =
            CheckedVertex::seal(&domain, &key(author), id, parent, vec![], 1, payloads, vec![]);
        Arc::new(sealed)
    }

    fn write_without_fsync(&self, write: Write) {
        self.storage.log().write(&Turn { writes: vec![write], ..Turn::default() }).unwrap();
    }

    /// Orders a vertex that was written, in a turn without an fsync.
    fn decide(&mut self, vertex: &Arc<CheckedVertex>) {
        self.state.tips[vertex.header().author.0 as usize] = vertex.tip();
        let mut execution = Arc::unwrap_or_clone(self.execution(true, 0));
        execution.record.vertices = vec![vertex.id()];
        execution.vertices = vec![(Arc::clone(vertex), vec![Outcome::Executed])];
        self.write_without_fsync(Write::Execution(Arc::new(execution)));
    }

    /// Writes and orders the next vertex of a lane.
    fn add(&mut self, author: u8, data: Vec<u8>) -> Arc<CheckedVertex> {
        let vertex = self.vertex(author, self.state.tips[usize::from(author)], data);
        self.write_without_fsync(Write::Vertex(Arc::clone(&vertex)));
        self.decide(&vertex);
        vertex
    }

    /// Goes on until retention may delete the first 256 records.
    fn grow_old(&mut self) {
        let rest = (self.state.sequence.0..320).map(|_| Write::Execution(self.execution(true, 0)));
        let rest = rest.collect();
        self.write(rest);
        self.write(vec![Write::Stable(self.checkpoint(None))]);
        self.state.time_ms += 100_000;
        self.execute(true, 0);
    }

    /// The extensions of all files that hold these bytes.
    fn holders(&self, bytes: &[u8]) -> Vec<String> {
        let paths = fs::read_dir(self.folder.path()).unwrap().map(|entry| entry.unwrap().path());
        let holds = |path: &PathBuf| {
            fs::read(path).is_ok_and(|file| file.windows(32).any(|part| part == &bytes[..32]))
        };
        paths.filter(holds).map(|it| it.extension().unwrap().to_string_lossy().into()).collect()
    }
}

fn has(storage: &Storage, vertex: &CheckedVertex) -> bool {
    let found = storage.vertex(vertex.header().author, vertex.tip()).unwrap();
    found.is_some_and(|found| found == *vertex.vertex())
}

#[test]
fn a_large_vertex_is_written_once() {
    let (mut disk, data) = (Disk::new(), random(20_000));
    let vertex = disk.add(1, data.clone());
    assert_eq!(disk.holders(&data), ["vertices"]);
    // A start writes everything into tables.
    let disk = disk.restart().0;
    assert_eq!(disk.holders(&data), ["vertices"]);
    assert!(has(&disk.storage, &vertex));
    assert!(disk.storage.reclaimer().sizes().tables > 20_000);
}

#[test]
fn a_text_is_compressed() {
    let mut disk = Disk::new();
    let text = (0..5_000).flat_map(|n| format!("{{\"order\":{n}}}").into_bytes()).collect();
    let vertex = disk.add(1, text);
    let length = fs::metadata(&files(disk.folder.path(), "vertices")[0]).unwrap().len();
    assert!(length * 2 < encode(vertex.vertex()).len() as u64, "{length}");
    assert!(has(&disk.storage, &vertex));
}

#[test]
fn vertices_whose_rows_wait_are_served_and_a_crash_leaves_no_gap_in_their_lane() {
    let mut disk = Disk::new();
    let large = disk.vertex(1, Tip::default(), random(20_000));
    let small = disk.vertex(1, large.tip(), random(10));
    disk.write_without_fsync(Write::Vertex(Arc::clone(&large)));
    disk.write_without_fsync(Write::Vertex(Arc::clone(&small)));
    // No client of another decision waits for their fsync.
    let other = Write::Execution(disk.execution(true, 0));
    disk.write_without_fsync(other);
    assert_eq!(
        disk.storage.peer_server().lane(NodeId(1), Height(0), Height(9)).unwrap().count(),
        2
    );
    assert_eq!(
        disk.storage.peer_server().branch(NodeId(1), small.tip(), Height(0)).unwrap().len(),
        2
    );

    let (disk, back) = disk.restart();
    assert_eq!(back.state.sequence, Sequence(1));
    assert!(!has(&disk.storage, &large) && !has(&disk.storage, &small));
    assert!(files(disk.folder.path(), "vertices").is_empty(), "no row names it");
    assert_eq!(disk.storage.database().damage(), None);
}

#[test]
fn a_vote_and_a_decision_are_never_kept_without_their_vertices() {
    for votes in [true, false] {
        let mut disk = Disk::new();
        let vertex = disk.vertex(1, Tip::default(), random(20_000));
        disk.write_without_fsync(Write::Vertex(Arc::clone(&vertex)));
        if votes {
            disk.write(vec![Write::Vote { vote: disk.vote(Phase::Prepare, 1), proposed: None }]);
        } else {
            disk.decide(&vertex);
        }
        assert_eq!(disk.restart().1.undecided, [vertex], "{votes}");
    }
}

#[test]
fn a_vertex_of_the_node_s_own_waits_for_no_file_unless_it_is_very_large() {
    for (bytes, holder, keeps_other) in [(20_000, "log", false), (70_000, "vertices", true)] {
        let (disk, data) = (Disk::new(), random(bytes));
        let other = disk.vertex(1, Tip::default(), random(20_000));
        let own = disk.vertex(0, Tip::default(), data.clone());
        let mark = Mark { height: Height(1), ..Mark::default() };
        let vertices = [&other, &own].map(|vertex| Write::Vertex(Arc::clone(vertex)));
        let writes = vertices.into_iter().chain([Write::Mark(mark)]).collect();
        let turn = Turn { writes, sync: true, only_lane: Some(NodeId(0)), ..Turn::default() };
        disk.storage.log().write(&turn).unwrap();
        assert_eq!(disk.holders(&data), [holder]);
        assert!(has(&disk.storage, &other));
        let disk = disk.restart().0;
        assert_eq!(disk.storage.signer().mark().unwrap(), Some(mark));
        assert_eq!([&own, &other].map(|vertex| has(&disk.storage, vertex)), [true, keeps_other]);
    }
}

/// After a crash the node would seal another one at its height, and whoever got the first had proof
/// of a fork.
#[test]
fn nobody_gets_a_node_s_own_vertex_before_it_is_durable() {
    let (disk, mut parent) = (Disk::new(), Tip::default());
    for _ in 0..100 {
        let vertex = disk.vertex(0, parent, random(10_000));
        parent = vertex.tip();
        let mark = Mark { height: parent.height, ..Mark::default() };
        thread::scope(|scope| {
            scope.spawn(|| disk.write(vec![Write::Vertex(Arc::clone(&vertex)), Write::Mark(mark)]));
            while !has(&disk.storage, &vertex) {
                thread::yield_now();
            }
            assert_eq!(disk.storage.signer().mark().unwrap(), Some(mark));
        });
    }
}

#[test]
fn the_vertices_that_wait_in_memory_are_bounded() {
    let (disk, mut parent) = (Disk::new(), Tip::default());
    for _ in 0..100 {
        let vertex = disk.vertex(1, parent, vec![7; 100_000]);
        parent = vertex.tip();
        disk.write_without_fsync(Write::Vertex(vertex));
    }
    assert!(disk.restart().1.undecided.len() > 50);
}

#[test]
fn a_flipped_bit_is_damage_of_its_vertex_alone() {
    let mut disk = Disk::new();
    let [first, second] = [1, 2].map(|author| disk.add(author, random(20_000)));
    flip_in(&files(disk.folder.path(), "vertices")[0]);
    assert!(has(&disk.storage, &second));
    let told = disk.storage.vertex(NodeId(1), first.tip()).unwrap_err();
    assert!(told.is_damage() && told.to_string().contains("000001.vertices at byte 0"), "{told}");
}

#[test]
fn a_file_that_goes_while_the_node_runs_is_damage() {
    let mut disk = Disk::new();
    let vertex = disk.add(1, random(20_000));
    fs::remove_file(&files(disk.folder.path(), "vertices")[0]).unwrap();
    assert!(disk.storage.vertex(NodeId(1), vertex.tip()).unwrap_err().is_damage());
}

/// Clients choose the lane and the height that they ask for.
#[test]
fn the_row_of_a_file_is_taken_for_no_vertex() {
    let mut disk = Disk::new();
    disk.add(1, random(20_000));
    assert_eq!(disk.storage.ordered(NodeId(0xff << 24), Height(1 << 24)).unwrap(), None);
    assert_eq!(disk.storage.database().damage(), None);
}

#[test]
fn files_go_with_their_records_and_a_frozen_copy_keeps_them() {
    let mut disk = Disk::new();
    let old: Vec<_> = (0..40).map(|_| disk.add(1, random(100_000))).collect();
    assert_eq!(files(disk.folder.path(), "vertices").len(), 2);
    disk.grow_old();
    let folder = tempfile::tempdir().unwrap();
    let frozen = folder.path().join("frozen");
    disk.storage.freeze(&frozen).unwrap();

    let before = disk.storage.reclaimer().sizes().tables;
    assert!(disk.storage.pruner().prune(MINUTE).unwrap());
    assert!(files(disk.folder.path(), "vertices").is_empty());
    assert!(disk.storage.reclaimer().sizes().tables + 4_000_000 < before);
    let frozen = Storage::open_frozen(&frozen, metrics()).unwrap();
    assert!(old.iter().all(|vertex| has(&frozen, vertex)));
    let new = disk.add(1, random(20_000));
    assert!(has(&disk.restart().0.storage, &new));
}

/// RocksDB is then flushing, and the MANIFEST of the copy may still name a log.
#[test]
fn a_copy_that_is_frozen_after_many_writes_can_be_opened() {
    let (mut disk, folder) = (Disk::new(), tempfile::tempdir().unwrap());
    for round in 0..8 {
        let many = (0..400).map(|_| Write::Execution(disk.execution(true, 0))).collect();
        disk.write(many);
        disk.execute(true, 0);
        disk.execute(true, 0);
        let frozen = folder.path().join(round.to_string());
        disk.storage.freeze(&frozen).unwrap();
        let frozen = Storage::open_frozen(&frozen, metrics()).unwrap();
        assert!(frozen.finalized(disk.state.sequence).unwrap().is_some());
    }
}

#[test]
fn a_frozen_copy_on_another_file_system_has_the_files() {
    let mut disk = Disk::new();
    let vertex = disk.add(1, random(20_000));
    let folder = tempfile::tempdir_in("/dev/shm").unwrap();
    let frozen = folder.path().join("frozen");
    disk.storage.freeze(&frozen).unwrap();
    let frozen = Storage::open_frozen(&frozen, metrics()).unwrap();
    assert!(has(&frozen, &vertex));
}

#[test]
fn a_file_with_deleted_payloads_takes_no_new_ones() {
    let mut disk = Disk::new();
    disk.add(1, random(20_000));
    disk.grow_old();
    let kept = disk.add(1, random(20_000));
    assert!(disk.storage.pruner().prune(MINUTE).unwrap());
    disk.add(1, random(20_000));
    assert_eq!(files(disk.folder.path(), "vertices").len(), 2);
    assert!(has(&disk.storage, &kept));
}

#[test]
fn a_vertex_that_is_never_decided_keeps_no_other_on_the_disk() {
    for joins in [false, true] {
        let (mut disk, data) = (Disk::new(), random(20_000));
        let undecided = disk.vertex(2, Tip::default(), random(20_000));
        disk.write_without_fsync(Write::Vertex(Arc::clone(&undecided)));
        disk.add(1, data.clone());
        disk.grow_old();
        if joins {
            disk.begin_here();
        } else {
            assert!(disk.storage.pruner().prune(MINUTE).unwrap());
        }
        assert!(disk.holders(&data).is_empty(), "{joins}");
        assert_eq!(disk.restart().1.undecided, [undecided]);
    }
}

/// A snapshot of a restored chain deletes the lanes of all validators that the node does not know.
#[test]
fn a_snapshot_deletes_no_vertex_that_comes_after_it() {
    let disk = Disk::new();
    let genesis = SignedGenesis { genesis: disk.genesis.clone(), signatures: vec![] };
    let earlier = ChainProof { genesis, epochs: vec![], checkpoint: None };
    let nothing =
        Progress { sequence: Sequence(0), chain_hash: Hash::ZERO, payloads: 0, time_ms: 0 };
    disk.storage.restore().begin_restore(&Lineage(vec![earlier]), &nothing).unwrap();
    let [waits, newcomer] =
        [1, 9].map(|author| disk.vertex(author, Tip::default(), random(20_000)));
    disk.write_without_fsync(Write::Vertex(Arc::clone(&waits)));
    disk.write(vec![disk.snapshot(), Write::Vertex(Arc::clone(&newcomer))]);
    assert!(has(&disk.storage, &waits) && has(&disk.storage, &newcomer));
}

/// The release before would take an extent for a damaged vertex.
#[test]
fn a_store_has_format_4_until_it_has_a_large_vertex() {
    for (bytes, format) in [(100, 4_u32), (20_000, 5)] {
        let mut disk = Disk::new();
        disk.add(1, random(bytes));
        drop(disk.storage);
        let db = raw(disk.folder.path());
        let found = db.get_cf(&db.cf_handle("consensus").unwrap(), "format").unwrap();
        assert_eq!(found, Some(encode(&format)));
    }
}

/// Another release may have written them, or may read them.
#[test]
fn the_rows_of_a_file_never_change() {
    let mut disk = Disk::new();
    disk.execute(true, 0);
    let vertex = disk.add(2, random(20_000));
    drop(disk.storage);
    let bytes = encode(vertex.vertex());
    assert_eq!(fs::read(disk.folder.path().join("000001.vertices")).unwrap(), bytes);
    let (length, first) = (bytes.len(), 1_u64.to_be_bytes());
    let place = [2_u32.to_be_bytes().as_slice(), &first, &vertex.id().0].concat();
    let extent = encode(&(1_u64, 0_u64, length as u32, crc32fast::hash(&bytes), false));
    let contents = encode(&(length as u64, 1_u64, vec![(2_u32, 1_u64, 1_u64)]));
    let file = [&[0xff], first.as_slice()].concat();
    let db = raw(disk.folder.path());
    for (family, key, value) in [("vertices", place, extent), ("metadata", file, contents)] {
        let found = db.get_cf(&db.cf_handle(family).unwrap(), key).unwrap();
        assert_eq!(found, Some(value), "{family}");
    }
}
