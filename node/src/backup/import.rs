//! Imports the archive of another chain into a store that has no chain yet.
//!
//! The rule: this node believes neither the writer nor the bucket behind it. The holder of its
//! control key names the id of the chain, and the node replays every record up to a state that
//! quorums signed.

use crate::{
    runtime::safety::written,
    storage::{Import, Progress, Storage, StorageError},
    sync::lock,
};
use cretoai_archive::{ArchiveError, FrameError, Frames, Lineage, Replay};
use cretoai_control::keys::MlDsa87;
use cretoai_types::{CheckpointCertificate, Hash, Sequence};
use std::sync::{Arc, Mutex};

/// The reason to refuse an archive.
#[derive(Debug, thiserror::Error)]
pub enum RestoreError {
    /// No restore was begun, or its certificates are missing.
    #[error("this node does not expect records yet; send the certificates first")]
    NotBegun,
    /// The volume has records of another chain.
    #[error(
        "this volume has records of chain {held}, and chain {wanted} is to be restored; give this \
         pod an empty volume"
    )]
    OtherChain {
        /// The chain whose records it has.
        held: Hash,
        /// The chain that is to be restored.
        wanted: Hash,
    },
    /// The volume has more records than are to be restored.
    #[error(
        "this volume has the records up to {held}, and the restore ends at {wanted}; give this pod \
         an empty volume"
    )]
    Beyond {
        /// The last record that it has.
        held: Sequence,
        /// The last record that is to be restored.
        wanted: Sequence,
    },
    /// The volume is too small for the archive.
    #[error(
        "the archive does not fit: {free} MiB are free on the disk of the database, less than \
         storage.reserve_mb = {reserve}; enlarge the volume (storage.size in a CretoCluster)"
    )]
    NoRoom {
        /// Free space, MiB.
        free: u64,
        /// Space that must stay free, MiB.
        reserve: u64,
    },
    /// The archive does not hold.
    #[error("the archive is refused: {0}")]
    Archive(#[from] ArchiveError),
    /// The bytes hold no frames.
    #[error("the archive is refused: {0}")]
    Frame(#[from] FrameError),
    /// The bytes end within a record.
    #[error("the request ends within record {0}; send complete records")]
    Cut(Sequence),
    /// The store cannot be read or written.
    #[error(transparent)]
    Storage(#[from] StorageError),
}

/// The progress of a restore.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Account {
    /// The chain.
    pub chain_id: Hash,
    /// The progress so far.
    pub progress: Progress,
    /// The checkpoint that proves all of it; nothing until all records are here.
    pub checkpoint: Option<CheckpointCertificate>,
}

/// Who may bring the archive of which chain.
#[derive(Clone, Copy)]
struct Admitted {
    writer: Hash,
    chain_id: Hash,
}

/// The restore of one node.
pub struct Restore {
    storage: Arc<Storage>,
    /// The bytes of the disk that no archive may take.
    reserve: u64,
    /// Read for each connection and each request, on threads that must not wait for the disk.
    admitted: Mutex<Option<Admitted>>,
    /// The replay of a chain. It is held while records are verified and written.
    replay: Mutex<Option<(Hash, Replay)>>,
}

impl Restore {
    /// Restores into `storage`, and leaves `reserve` bytes of the disk free.
    #[must_use]
    pub fn new(storage: Arc<Storage>, reserve: u64) -> Self {
        Self { storage, reserve, admitted: Mutex::default(), replay: Mutex::default() }
    }

    /// Lets the holder of the key `writer` bring the archive of the chain `chain_id`. Repeating the
    /// call changes nothing.
    pub fn open(&self, writer: Hash, chain_id: Hash) {
        *lock(&self.admitted) = Some(Admitted { writer, chain_id });
    }

    /// Admits no writer any more, and waits until the last records are written.
    pub fn close(&self) {
        *lock(&self.admitted) = None;
        *lock(&self.replay) = None;
    }

    fn admitted(&self) -> Option<Admitted> {
        *lock(&self.admitted)
    }

    /// Holds this restore up, as a disk does that does not answer.
    #[cfg(test)]
    pub(crate) fn hang(&self) -> impl Sized {
        lock(&self.replay)
    }

    /// Whether the holder of this key may bring an archive.
    #[must_use]
    pub fn admits(&self, key: Hash) -> bool {
        self.admitted().is_some_and(|admitted| admitted.writer == key)
    }

    /// Takes the certificates. Blocks.
    ///
    /// # Errors
    /// [`RestoreError`].
    pub fn begin(&self, lineage: &Lineage) -> Result<Option<Account>, RestoreError> {
        let mut taking = lock(&self.replay);
        let wanted = self.admitted().ok_or(RestoreError::NotBegun)?.chain_id;
        let mut replay = Replay::begin(lineage, wanted, Arc::new(MlDsa87))?;
        let chain_hash = replay.chain_hash();
        let mut progress = Progress { sequence: Sequence(0), chain_hash, payloads: 0, time_ms: 0 };
        if let Some((held, so_far)) = self.storage.restored()? {
            match held.chain_id() {
                Some(held) if held != wanted => {
                    return Err(RestoreError::OtherChain { held, wanted });
                }
                _ if so_far.sequence > replay.end().0 => {
                    let (held, wanted) = (so_far.sequence, replay.end().0);
                    return Err(RestoreError::Beyond { held, wanted });
                }
                _ => progress = so_far,
            }
            replay = replay.after(progress.sequence, progress.chain_hash, progress.payloads);
        }
        written(self.storage.begin_restore(lineage, &progress));
        *taking = Some((wanted, replay));
        self.account()
    }

    /// Takes whole records. Blocks.
    ///
    /// # Errors
    /// [`RestoreError`]. Then none of these records was written.
    pub fn take(&self, records: &[u8]) -> Result<Option<Account>, RestoreError> {
        let mut taking = lock(&self.replay);
        let wanted = self.admitted().ok_or(RestoreError::NotBegun)?.chain_id;
        // A write that finds no space ends the process, and nobody would know why.
        if let Ok(free) = self.storage.free_bytes()
            && free < self.reserve
        {
            return Err(RestoreError::NoRoom { free: free >> 20, reserve: self.reserve >> 20 });
        }
        // After an error the certificates have to come again, and the replay continues at the last
        // good record.
        let begun = taking.take().filter(|(chain_id, _)| *chain_id == wanted);
        let (_, mut replay) = begun.ok_or(RestoreError::NotBegun)?;
        let mut import = Import::default();
        for frame in Frames::of(records) {
            self.storage.import(&mut import, replay.take(frame?)?)?;
        }
        if !replay.is_between_records() {
            return Err(RestoreError::Cut(replay.sequence().next()));
        }
        written(self.storage.finish_import(import, replay.payloads()));
        *taking = Some((wanted, replay));
        self.account()
    }

    /// The progress of the restore, if there was one.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn account(&self) -> Result<Option<Account>, RestoreError> {
        let Some((lineage, progress)) = self.storage.restored()? else { return Ok(None) };
        let Some(newest) = lineage.0.last() else { return Ok(None) };
        let whole = |end: &&CheckpointCertificate| {
            (end.state.sequence, end.state.chain_hash) == (progress.sequence, progress.chain_hash)
        };
        let checkpoint = newest.checkpoint.as_ref().filter(whole).cloned();
        Ok(Some(Account { chain_id: newest.genesis.genesis.chain_id(), progress, checkpoint }))
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use crate::{metrics::Metrics, storage::StorageOptions};
    use std::{path::Path, sync::mpsc, thread, time::Duration};

    fn restore(folder: &Path, reserve: u64) -> Restore {
        let options = StorageOptions { cache_bytes: 8 << 20, write_buffer_bytes: 8 << 20 };
        let metrics = Arc::new(Metrics::new().unwrap());
        Restore::new(Arc::new(Storage::open(folder, options, metrics).unwrap()), reserve)
    }

    #[test]
    fn a_volume_that_is_too_small_refuses_the_archive_and_says_so() {
        let folder = tempfile::tempdir().unwrap();
        let restore = restore(folder.path(), u64::MAX);
        restore.open(Hash([1; 32]), Hash([2; 32]));
        let refused = restore.take(&[]).unwrap_err().to_string();
        assert!(refused.contains("storage.size"), "{refused}");
    }

    #[test]
    fn callers_are_judged_while_records_are_written() {
        let folder = tempfile::tempdir().unwrap();
        let restore = Arc::new(restore(folder.path(), 0));
        let (writer, chain_id) = (Hash([1; 32]), Hash([2; 32]));
        let hangs = restore.hang();
        let (tell, told) = mpsc::channel();
        let asked = Arc::clone(&restore);
        thread::spawn(move || {
            asked.open(writer, chain_id);
            tell.send(asked.admits(writer))
        });
        assert_eq!(told.recv_timeout(Duration::from_secs(10)), Ok(true));
        drop(hangs);
    }
}
