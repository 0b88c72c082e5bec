//! A database whose files are missing, cut off or changed is told as damaged and left as it is.

use super::{Disk, carrying, open};
use cretoai_consensus::engine::Write;
use cretoai_store::{Storage, StorageOptions};
use cretoai_store_harness::{flip_in, metrics, parts};
use cretoai_types::{Payload, Sequence};
use std::{
    collections::BTreeMap,
    path::Path,
    thread,
    time::{Duration, Instant},
};

/// Every file of a folder with its bytes.
pub(super) fn files(folder: &Path) -> BTreeMap<String, Vec<u8>> {
    let entries = std::fs::read_dir(folder).unwrap().map(|entry| entry.unwrap());
    let data = entries.filter(|entry| !entry.file_name().to_string_lossy().starts_with("LO"));
    data.map(|e| (e.file_name().into_string().unwrap(), std::fs::read(e.path()).unwrap())).collect()
}

/// A store with tables and a log, closed.
pub(super) fn closed() -> tempfile::TempDir {
    let mut disk = Disk::new();
    // RocksDB holds the first one, and a file of the node's own the second.
    for data in [vec![7; 1_000], vec![7; 10_000]] {
        let payload = Payload { key: [3; 16], valid_until_ms: 9_000, topic: None, data };
        disk.write(vec![Write::Vertex(carrying(&disk, 1, &payload))]);
    }
    for _ in 0..20 {
        disk.execute(true, 50);
    }
    let mut disk = disk.restart().0;
    for _ in 0..20 {
        disk.execute(true, 50);
    }
    let Disk { folder, storage, .. } = disk;
    drop(storage);
    folder
}

pub(super) fn refused(folder: &Path) -> String {
    let options = StorageOptions { cache_bytes: 8 << 20, write_buffer_bytes: 8 << 20 };
    let metrics = metrics();
    match Storage::open(folder, options, metrics) {
        Ok(_) => panic!("a damaged store was opened"),
        Err(error) => {
            assert!(error.is_damage(), "{error}");
            error.to_string()
        }
    }
}

#[test]
fn nothing_is_created_over_the_rests_of_a_database() {
    type Damage = (&'static str, fn(&Path));
    let manifest = |folder: &Path| {
        folder.join(std::fs::read_to_string(folder.join("CURRENT")).unwrap().trim())
    };
    let damages: [Damage; 4] = [
        ("CURRENT is missing", |folder| {
            std::fs::remove_file(folder.join("CURRENT")).unwrap();
        }),
        ("CURRENT names no MANIFEST", |folder| {
            std::fs::write(folder.join("CURRENT"), "").unwrap();
        }),
        ("is missing", |_| {}),
        ("ends within a record", |_| {}),
    ];
    for (at, (said, damage)) in damages.into_iter().enumerate() {
        let folder = closed();
        damage(folder.path());
        if at == 2 {
            std::fs::remove_file(manifest(folder.path())).unwrap();
        }
        if at == 3 {
            let bytes = std::fs::read(manifest(folder.path())).unwrap();
            std::fs::write(manifest(folder.path()), &bytes[..bytes.len() - 7]).unwrap();
        }
        let before = files(folder.path());
        for _ in 0..3 {
            let told = refused(folder.path());
            assert!(told.contains(said) && told.contains("replace this validator"), "{told}");
            assert_eq!(files(folder.path()), before, "{said}");
        }
    }
}

#[test]
fn a_file_that_is_gone_or_was_cut_off_is_damage_before_anything_reads_it() {
    let endings = [".sst", ".blob", ".vertices"].into_iter();
    for (ending, is_gone) in endings.flat_map(|ending| [(ending, true), (ending, false)]) {
        let folder = closed();
        let data = files(folder.path()).into_iter().filter(|(name, _)| name.ends_with(ending));
        let (name, bytes) = data.max_by_key(|(_, bytes)| bytes.len()).unwrap();
        let path = folder.path().join(&name);
        if is_gone {
            std::fs::remove_file(path).unwrap();
        } else {
            std::fs::write(path, &bytes[..bytes.len() / 2]).unwrap();
        }
        let told = refused(folder.path());
        assert!(told.contains("replace this validator"), "{name}: {told}");
    }
}

#[test]
fn a_flipped_bit_in_a_log_is_damage_and_a_torn_end_is_not() {
    let log = |folder: &Path| {
        let logs = files(folder).into_iter().filter(|(name, _)| name.ends_with(".log"));
        logs.max_by_key(|(_, bytes)| bytes.len()).unwrap()
    };
    let folder = closed();
    let (name, mut bytes) = log(folder.path());
    assert!(bytes.len() > 10_000, "{name} has {} bytes", bytes.len());
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    std::fs::write(folder.path().join(&name), &bytes).unwrap();
    let told = refused(folder.path());
    assert!(told.contains("damaged"), "{told}");
    // Only a record that a crash cut off at the end is forgiven, because it was never durable.
    let folder = closed();
    let (name, bytes) = log(folder.path());
    std::fs::write(folder.path().join(&name), &bytes[..bytes.len() - 20]).unwrap();
    let storage = open(folder.path());
    assert_eq!(storage.newest().unwrap().unwrap().record.proposal.sequence, Sequence(39));
}

/// RocksDB takes no write from then on, and an idle node makes none.
#[test]
fn damage_that_a_compaction_comes_upon_is_told_before_a_write_fails() {
    let mut disk = Disk::new();
    // The start of a store without a record writes, and would fail if the compaction is quicker.
    disk.execute(true, 0);
    for round in 0..4_u8 {
        // Each start makes a table of the round before. RocksDB merges four of them.
        if round > 0 {
            disk = disk.restart().0;
        }
        let vertices = (0..100_u8).map(|number| {
            let data = vec![round, number];
            let payload = Payload { key: [3; 16], valid_until_ms: 9_000, topic: None, data };
            Write::Vertex(carrying(&disk, 1, &payload))
        });
        disk.write(vertices.collect());
    }
    let Disk { folder, storage, .. } = disk;
    drop(storage);
    flip_in(&parts(folder.path(), "vertices")[0]);
    let (storage, began) = (open(folder.path()), Instant::now());
    while storage.database().damage().is_none() {
        assert!(began.elapsed() < Duration::from_secs(60), "nobody hears of it");
        thread::sleep(Duration::from_millis(10));
    }
}
