//! A torn tail is truncated and kept aside. Corruption of synced data is refused.

use super::{
    Disk,
    files::{closed, files, refused},
    open,
};
use cretoai_consensus::engine::{Mark, Turn, Write};
use cretoai_store::Storage;
use cretoai_store_harness::options;
use cretoai_types::Sequence;
use std::{
    fs,
    path::{Path, PathBuf},
};
use tempfile::TempDir;

const BLOCK: usize = 32 << 10;

fn wal(directory: &Path) -> PathBuf {
    directory.join(files(directory).into_keys().rfind(|name| name.ends_with(".log")).unwrap())
}

fn manifest(directory: &Path) -> PathBuf {
    directory.join(fs::read_to_string(directory.join("CURRENT")).unwrap().trim())
}

fn edit(file: &Path, change: impl FnOnce(&mut Vec<u8>)) {
    let mut bytes = fs::read(file).unwrap();
    change(&mut bytes);
    fs::write(file, bytes).unwrap();
}

fn newest(storage: &Storage) -> Sequence {
    storage.newest().unwrap().unwrap().record.proposal.sequence
}

/// Makes the sync markers unrecognisable, so that the store reads as one that 0.1 wrote.
fn drop_markers(directory: &Path) {
    fs::remove_file(directory.join("IDENTITY")).unwrap();
}

/// 20 synced decisions with signatures, then 20 unsynced ones. Also returns the synced length.
fn with_unsynced_batches() -> (TempDir, usize) {
    let mut disk = Disk::new();
    for _ in 0..20 {
        let execution = Write::Execution(disk.execution(true, 50));
        disk.write(vec![execution, Write::Mark(Mark::default())]);
    }
    let synced = fs::read(wal(disk.folder.path())).unwrap().len();
    for _ in 0..20 {
        let writes = vec![Write::Execution(disk.execution(true, 50))];
        disk.storage.log().write(&Turn { writes, ..Turn::default() }).unwrap();
    }
    (disk.folder, synced)
}

#[test]
fn torn_tail_of_wal_or_manifest_is_reported_truncated_and_kept() {
    let header = [0x78, 0x56, 0x34, 0x12, 0x00, 0x04, 0x01];
    let short = [header.as_slice(), &[9; 13]].concat();
    let zeroed = [short.as_slice(), &[0; 5_000]].concat();
    for tail in [short, zeroed, vec![0; 100], vec![0xff; 2 * BLOCK]] {
        for log in [wal, manifest] {
            let directory = closed();
            let (path, log) = (directory.path(), log(directory.path()));
            edit(&log, |bytes| bytes.extend(&tail));
            let before = files(path);
            let stopped = Storage::open_stopped(path, options()).unwrap();
            let [torn] = stopped.torn_tails() else { panic!("{:?}", stopped.torn_tails()) };
            assert_eq!((path.join(&torn.file), torn.bytes), (log, tail.len() as u64));
            assert_eq!(newest(&stopped), Sequence(40));
            drop(stopped);
            assert_eq!(files(path), before);

            assert_eq!(newest(&open(path)), Sequence(40));
            let saved = files(path).into_iter().filter(|(name, _)| name.starts_with("torn-"));
            assert_eq!(saved.map(|(_, bytes)| bytes).collect::<Vec<_>>(), [tail.as_slice()]);
        }
    }
}

#[test]
fn intact_batches_behind_a_lost_unsynced_page_are_discarded() {
    for has_markers in [true, false] {
        let (directory, synced) = with_unsynced_batches();
        if !has_markers {
            drop_markers(directory.path());
        }
        edit(&wal(directory.path()), |bytes| bytes[synced..synced + 4_096].fill(0));
        assert_eq!(newest(&open(directory.path())), Sequence(20));
    }
}

#[test]
fn corruption_of_synced_batches_is_refused_and_changes_no_file() {
    let corruptions: [fn(&mut Vec<u8>); 3] = [
        |bytes| bytes[3 * BLOCK / 2] ^= 1,
        |bytes| bytes[BLOCK..2 * BLOCK].fill(0),
        |bytes| bytes[..BLOCK].fill(0),
    ];
    for corrupt in corruptions {
        for has_markers in [true, false] {
            let (directory, _) = with_unsynced_batches();
            if !has_markers {
                drop_markers(directory.path());
            }
            edit(&wal(directory.path()), corrupt);
            edit(&manifest(directory.path()), |bytes| bytes.push(1));
            let before = files(directory.path());
            assert!(refused(directory.path()).contains("in data that was synced"));
            assert_eq!(files(directory.path()), before);
        }
    }
}

#[test]
fn manifest_tail_that_repeats_earlier_edits_is_truncated() {
    let directory = closed();
    edit(&manifest(directory.path()), |bytes| bytes.extend_from_within(..));
    assert_eq!(newest(&open(directory.path())), Sequence(40));
}

#[test]
fn page_of_a_deleted_wal_is_never_replayed() {
    let (directory, _) = with_unsynced_batches();
    let deleted = fs::read(wal(directory.path())).unwrap();
    drop(open(directory.path()));
    fs::write(wal(directory.path()), [&deleted[..BLOCK], &[0xff; 4_096]].concat()).unwrap();
    refused(directory.path());
}

#[test]
fn corruption_of_the_last_synced_batch_is_refused_once_a_batch_follows() {
    let (directory, synced) = with_unsynced_batches();
    edit(&wal(directory.path()), |bytes| bytes[synced - 100] ^= 1);
    refused(directory.path());
}

#[test]
fn manifest_that_lost_synced_edits_is_refused() {
    let directory = closed();
    // The start flushes the WAL and deletes it, so only the MANIFEST leads to its rows.
    drop(open(directory.path()));
    let manifest = manifest(directory.path());
    let whole = fs::read(&manifest).unwrap();
    for length in (0..whole.len()).step_by(29) {
        let zeroed = [&whole[..length], &vec![0; whole.len() + 1 - length]].concat();
        fs::write(&manifest, zeroed).unwrap();
        // An edit that changes no file may be lost without harm.
        match Storage::open_stopped(directory.path(), options()) {
            Ok(stopped) => assert_eq!(newest(&stopped), Sequence(40), "at {length}"),
            Err(error) => assert!(error.is_damage(), "{error}"),
        }
    }
}

#[test]
fn current_that_names_a_manifest_without_directory_entry_falls_back() {
    let directory = closed();
    fs::write(directory.path().join("CURRENT"), "MANIFEST-000999\n").unwrap();
    assert_eq!(newest(&Storage::open_stopped(directory.path(), options()).unwrap()), Sequence(40));
    assert_eq!(newest(&open(directory.path())), Sequence(40));

    let first_start = tempfile::tempdir().unwrap();
    fs::write(first_start.path().join("CURRENT"), "MANIFEST-000001\n").unwrap();
    assert_eq!(open(first_start.path()).newest().unwrap(), None);
}
