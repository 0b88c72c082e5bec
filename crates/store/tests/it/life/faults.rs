//! Lost and swapped files, and repairs. Each step ends with a healthy store.

use super::model::{Life, SEALING};
use cretoai_store::{Storage, StorageError, StorageOptions};
use cretoai_store_harness::{Nobody, flip_in, metrics, options, seal_all, settle};
use cretoai_types::{Hash, Outcome, VALIDITY_WINDOW_MS};
use rand::{RngExt, seq::IndexedRandom};
use std::{
    fs,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
    thread,
    time::Duration,
};

const UNKNOWN: Hash = Hash([7; 32]);

/// The bytes in a directory. Its files may go meanwhile.
fn size_of(directory: &Path) -> u64 {
    let files = fs::read_dir(directory).unwrap().map(|file| file.unwrap().path());
    let size = |path: PathBuf| match fs::metadata(&path) {
        Ok(metadata) if metadata.is_dir() => size_of(&path),
        metadata => metadata.map_or(0, |metadata| metadata.len()),
    };
    files.map(size).sum()
}

/// The files that take far more of the disk than their length.
fn preallocated(directory: &Path) -> Vec<PathBuf> {
    let files = fs::read_dir(directory).unwrap().map(|file| file.unwrap().path());
    let is_padded = |metadata: fs::Metadata| metadata.blocks() * 512 > metadata.len() + (256 << 10);
    files.filter(|path| fs::metadata(path).is_ok_and(is_padded)).collect()
}

impl Life {
    fn files(&self, extension: &str) -> Vec<PathBuf> {
        let files =
            fs::read_dir(self.storage().database().path().join("segments")).into_iter().flatten();
        let mut paths: Vec<_> = files.map(|file| file.unwrap().path()).collect();
        paths.retain(|path| path.extension().is_some_and(|own| own == extension));
        paths.sort();
        paths
    }

    /// Deletes an id file, flips one of its bits, or copies another one over it.
    pub(super) fn spoil_id_file(&mut self) {
        let files = self.files("ids");
        let Some(file) = files.choose(&mut self.rng) else { return };
        match files.iter().find(|other| *other != file) {
            Some(other) if self.rng.random() => drop(fs::copy(other, file).unwrap()),
            _ if self.rng.random() => flip_in(file),
            _ => fs::remove_file(file).unwrap(),
        }
        self.check_lookups_and_heal();
    }

    /// The two oldest id files change places. Each is intact, and they may have the same size.
    pub(super) fn swap_id_files(&mut self) {
        let files = self.files("ids");
        let [one, other, ..] = &files[..] else { return };
        let contents = [one, other].map(|file| fs::read(file).unwrap());
        [other, one].iter().zip(contents).for_each(|(file, bytes)| fs::write(file, bytes).unwrap());
        self.check_lookups_and_heal();
    }

    fn check_lookups_and_heal(&self) {
        let (storage, first) = (self.storage(), self.storage().chain().first().unwrap());
        let kept = self.written.iter().filter(|it| it.sequence >= first);
        for written in kept.filter(|it| it.outcome == Outcome::Executed).step_by(37) {
            match storage.location(&written.id) {
                Err(StorageError::IdGap { .. }) => {}
                found => assert_eq!(found.unwrap().unwrap().sequence, written.sequence),
            }
        }
        assert!(!storage.verifier().verify(&self.cluster.genesis, |_, _| {}).unwrap().needs_repair);
        seal_all(storage, &SEALING);
    }

    /// The oldest segment goes with all id files, and comes back later.
    pub(super) fn lose_old_segment(&mut self) {
        self.seal();
        let (segments, ids) = (self.storage().segments().list(), self.files("ids"));
        let ([lost, _, ..], [_, ..]) = (&segments[..], &ids[..]) else { return };
        let (path, aside) =
            (self.files("segment").remove(0), self.cluster.folder.path().join("aside"));
        self.cluster.restart_after(0, |_| {
            fs::rename(&path, &aside).unwrap();
            ids.iter().for_each(|file| fs::remove_file(file).unwrap());
        });
        let storage = self.storage();
        seal_all(storage, &SEALING);
        let verified = storage.verifier().verify(&self.cluster.genesis, |_, _| {}).unwrap();
        assert!(!verified.faults.is_empty() && !verified.needs_repair, "{verified:?}");
        assert!(storage.location(&UNKNOWN).is_err());
        let last_valid_ms = lost.last_time_ms + VALIDITY_WINDOW_MS;
        assert!(storage.location_valid_until(&UNKNOWN, Some(last_valid_ms)).is_err());
        assert_eq!(storage.location_valid_until(&UNKNOWN, Some(last_valid_ms + 1)).unwrap(), None);
        let executed = self.written.iter().filter(|it| it.outcome == Outcome::Executed);
        let first = storage.chain().first().unwrap();
        for written in executed.filter(|it| it.sequence >= first).step_by(37) {
            match storage.location_valid_until(&written.id, Some(written.payload.valid_until_ms)) {
                Err(_) => assert!(written.sequence <= lost.last),
                Ok(found) => assert_eq!(found.unwrap().sequence, written.sequence),
            }
        }
        self.cluster.restart_after(0, |_| fs::rename(&aside, &path).unwrap());
        self.seal();
    }

    pub(super) fn repair(&mut self) {
        settle(&mut self.cluster);
        let genesis = self.cluster.genesis.clone();
        self.cluster.restart_after(0, |path| {
            let (made, size) = (path.with_extension("repairing"), size_of(path));
            // With a small write buffer, rows reach the disk as they do in a large store.
            let small = StorageOptions { write_buffer_bytes: 1 << 20, ..options() };
            let old = Storage::open_stopped(path, options()).unwrap();
            let (new, mut peak) = (Storage::open_for_repair(&made, small, metrics()).unwrap(), 0);
            assert_eq!(preallocated(&made), Vec::<PathBuf>::new());
            thread::scope(|scope| {
                let repair = scope.spawn(|| old.rebuild(&genesis, &new, &mut Nobody, |_, _| {}));
                while !repair.is_finished() {
                    peak = peak.max(size_of(&made));
                    thread::sleep(Duration::from_millis(2));
                }
                repair.join().unwrap().unwrap();
            });
            println!("{size} bytes, and {peak} for the repair");
            assert!(peak <= 2 * size, "a store of {size} bytes needs {peak} more");
            assert_eq!(new.verifier().verify(&genesis, |_, _| {}).unwrap().faults, [""; 0]);
            drop((old, new));
            fs::remove_dir_all(path).unwrap();
            fs::rename(made, path).unwrap();
        });
        // The new store must remember the payloads that are still valid.
        let newest = self.written.iter().rfind(|it| it.outcome == Outcome::Executed).unwrap();
        self.cluster.executed.clear();
        self.cluster.submit(0, &newest.payload);
        settle(&mut self.cluster);
        let mut outcomes = self.cluster.executed.iter().flat_map(|(_, _, outcomes)| outcomes);
        assert!(outcomes.all(|outcome| *outcome != Outcome::Executed), "a payload executed twice");
    }
}
