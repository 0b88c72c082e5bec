//! A damaged segment fails the reads of its records, and nothing else.

use super::{faults, files, read_all, read_record};
use crate::damage::Stores;
use cretoai_store::{Sealing, Storage, StorageError};
use cretoai_store_harness::{
    EACH_INTERVAL, flip_in, metrics, open, options, parts, raised_chain, seal_all,
};
use cretoai_types::Sequence;
use std::fs;

#[test]
fn damaged_or_missing_segment_fails_its_range_only_and_is_repaired_from_compacted_peers() {
    let mut cluster = raised_chain();
    let (genesis, directory) = (cluster.genesis.clone(), cluster.folder.path().join("3"));
    for peer in &cluster.validators[..3] {
        peer.storage.sealer().compact(&Sealing::default(), |_, _| {}).unwrap();
    }
    let storage = &cluster.validators[3].storage;
    storage.sealer().compact(&EACH_INTERVAL, |_, _| {}).unwrap();
    let (before, segments) = (read_all(storage, &genesis), storage.segments().list());
    let paths = files(&directory.join("segments"), "segment");
    let newest = paths.len() - 1;
    flip_in(&paths[1]);
    fs::copy(&paths[0], &paths[3]).unwrap();
    fs::remove_file(&paths[newest]).unwrap();

    cluster.restart(3);
    let storage = &cluster.validators[3].storage;
    let executed = cluster.validators[3].engine.executed();
    assert!(storage.recent_chain_hashes(executed, 64).unwrap().is_empty());
    for lost in [3, newest].map(|n| &segments[n]) {
        let error = storage.finalized(lost.first).unwrap_err();
        assert!(matches!(error, StorageError::Segment { first, .. } if first == lost.first));
    }
    assert_eq!(storage.finalized(Sequence(1)).unwrap().unwrap().record.vertices.len(), 1);
    assert!(storage.decided(genesis.chain_id(), segments[2].first, None).unwrap().is_some());
    let found = faults(storage, &genesis);
    assert!(found[0].contains("the segment of records 5 to 8"));
    let replaced = format!("records {} to {}:", segments[3].first, segments[3].last);
    assert_eq!(found.iter().filter(|fault| fault.contains(&replaced)).count(), 1, "{found:?}");
    assert_eq!(storage.segments().damaged_segments(), [1, 3, newest].map(|n| segments[n].clone()));
    assert_eq!(storage.database().damage(), None, "the node stays ready");
    // Merging goes around the damage.
    storage.sealer().compact(&Sealing::default(), |_, _| {}).unwrap();
    assert_eq!(storage.segments().damaged_segments().len(), 3);

    drop(cluster.validators.pop());
    let stopped = Storage::open_stopped(&directory, options()).unwrap();
    let new = open(&cluster.folder.path().join("new"));
    let mut others = Stores(cluster.validators.iter().map(|it| &it.storage).collect());
    let rebuilt = stopped.rebuild(&genesis, &new, &mut others, |_, _| {}).unwrap();
    assert!(rebuilt.records > 4 && rebuilt.vertices > 4, "{rebuilt:?}");
    assert_eq!(faults(&new, &genesis), Vec::<String>::new());
    assert_eq!(new.segments().sealed(), executed);
    // Peers may hold certificates of other signers.
    let same = |sequence: u64| {
        let theirs = others.0[0].decided(genesis.chain_id(), Sequence(sequence), None).unwrap();
        new.decided(genesis.chain_id(), Sequence(sequence), None).unwrap() == theirs
    };
    assert!((1..=executed.0).all(same));
    assert_eq!(read_all(&new, &genesis).len(), before.len());
    assert!(
        (4..=executed.0).step_by(4).all(|it| new.proofs().proof(Sequence(it)).unwrap().is_some())
    );
}

#[test]
fn damaged_catalog_is_rebuilt_from_the_segments_without_peers() {
    let mut cluster = raised_chain();
    let (genesis, directory) = (cluster.genesis.clone(), cluster.folder.path().join("3"));
    cluster.validators[3].storage.sealer().compact(&EACH_INTERVAL, |_, _| {}).unwrap();
    let before = read_all(&cluster.validators[3].storage, &genesis);
    drop(cluster.validators.pop());
    for table in parts(&directory, "metadata") {
        let mut bytes = fs::read(&table).unwrap();
        bytes[20] ^= 1;
        fs::write(table, bytes).unwrap();
    }
    let stopped = Storage::open_stopped(&directory, options()).unwrap();
    assert!(faults(&stopped, &genesis)[0].contains("metadata"));
    let new = open(&cluster.folder.path().join("new"));
    stopped.rebuild(&genesis, &new, &mut Stores(vec![]), |_, _| {}).unwrap();
    assert_eq!(read_all(&new, &genesis), before);
}

#[test]
fn start_deletes_unregistered_segments_and_keeps_other_files() {
    let mut cluster = raised_chain();
    let directory = cluster.folder.path().join("3/segments");
    seal_all(&cluster.validators[3].storage, &EACH_INTERVAL);
    let before = read_record(&cluster.validators[3].storage, &cluster.genesis, Sequence(1));
    let strays = ["0.tmp", "000000000001-000000000008.segment", "notes.txt"];
    strays.iter().for_each(|name| fs::write(directory.join(name), "torn").unwrap());
    cluster.restart(3);
    assert_eq!(strays.map(|name| directory.join(name).exists()), [false, false, true]);
    assert_eq!(read_record(&cluster.validators[3].storage, &cluster.genesis, Sequence(1)), before);
}

#[test]
fn start_registers_a_merged_file_whose_catalog_row_was_lost() {
    let mut cluster = raised_chain();
    let (genesis, directory) = (cluster.genesis.clone(), cluster.folder.path().join("before"));
    let storage = &cluster.validators[3].storage;
    storage.sealer().compact(&EACH_INTERVAL, |_, _| {}).unwrap();
    let before = read_all(storage, &genesis);
    storage.freeze(&directory).unwrap();
    storage.sealer().compact(&Sealing::default(), |_, _| {}).unwrap();
    let merged = storage.segments().list();
    drop(cluster.validators.pop());
    // The catalog before the merge, with the files after it.
    let segments = directory.join("segments");
    let sources = cluster.folder.path().join("sources");
    fs::rename(&segments, &sources).unwrap();
    fs::rename(cluster.folder.path().join("3/segments"), &segments).unwrap();
    let storage = open(&directory);
    assert_eq!(
        (storage.segments().list(), storage.segments().damaged_segments()),
        (merged.clone(), vec![])
    );
    assert_eq!(read_all(&storage, &genesis), before);
    drop(storage);

    // The sources of a missing file are no replacement for it, but they stay.
    fs::remove_dir_all(&segments).unwrap();
    fs::rename(&sources, &segments).unwrap();
    let kept = files(&segments, "segment");
    assert_eq!(open(&directory).segments().damaged_segments(), merged);
    assert_eq!(files(&segments, "segment"), kept);
}

#[test]
fn merge_that_cannot_be_committed_leaves_the_catalog_unchanged() {
    let cluster = raised_chain();
    let (storage, copy) = (&cluster.validators[3].storage, cluster.folder.path().join("copy"));
    storage.sealer().compact(&EACH_INTERVAL, |_, _| {}).unwrap();
    storage.freeze(&copy).unwrap();
    // This database rejects every write.
    let frozen = Storage::open_frozen(&copy, metrics()).unwrap();
    let error = frozen.sealer().compact(&Sealing::default(), |_, _| {}).unwrap_err();
    assert!(matches!(error, StorageError::RocksDb { .. }), "{error}");
    assert_eq!(files(&copy.join("segments"), "segment").len(), storage.segments().list().len() + 1);
    assert_eq!(frozen.segments().list(), storage.segments().list());
}

#[test]
fn scrub_clears_the_damage_once_a_file_with_the_same_records_is_in_place() {
    let cluster = raised_chain();
    let [own, other] = [3, 0].map(|n| &cluster.validators[n].storage);
    // Merging in two steps keeps more signatures than sealing at once.
    own.sealer().compact(&EACH_INTERVAL, |_, _| {}).unwrap();
    let [path, copy] = [own, other].map(|storage| {
        storage.sealer().compact(&Sealing::default(), |_, _| {}).unwrap();
        files(&storage.database().path().join("segments"), "segment").remove(0)
    });
    assert_ne!(own.segments().list(), other.segments().list());
    fs::remove_file(&path).unwrap();
    while own.scrubber().scrub(0, 1, |_| true).unwrap() {}
    assert_eq!(own.segments().damaged_segments(), own.segments().list());
    fs::copy(copy, path).unwrap();
    while own.scrubber().scrub(1, 1, |_| true).unwrap() {}
    assert_eq!(own.segments().damaged_segments(), []);
    assert_eq!(faults(own, &cluster.genesis), Vec::<String>::new());
}

#[test]
fn altered_row_is_never_sealed() {
    let mut cluster = raised_chain();
    let directory = cluster.folder.path().join("3");
    let mut altered = cluster.validators[3].storage.finalized(Sequence(2)).unwrap().unwrap();
    altered.outcomes[0][0] = cretoai_types::Outcome::Expired;
    drop(cluster.validators.pop());
    let options = rocksdb::Options::default();
    let families = rocksdb::DB::list_cf(&options, &directory).unwrap();
    let db = rocksdb::DB::open_cf(&options, &directory, families).unwrap();
    let row = cretoai_types::encode(&altered);
    db.put_cf(&db.cf_handle("finalized").unwrap(), 2_u64.to_be_bytes(), row).unwrap();
    drop(db);
    let storage = open(&directory);
    assert!(matches!(storage.sealer().seal(&EACH_INTERVAL), Err(StorageError::Seal { .. })));
    assert_eq!(storage.finalized(Sequence(2)).unwrap(), Some(altered));
    assert_eq!(fs::read_dir(directory.join("segments")).unwrap().count(), 0);
}
