//! Imports the archive of another chain into a store that has no chain yet.
//!
//! The rule: this node believes neither the writer nor the bucket behind it. The holder of its
//! control key names the id of the chain, and the node replays every record up to a state that
//! quorums signed.

use crate::{
    process::safety::written,
    storage::{Import, ImportError, Progress, SegmentImport, Storage, StorageError},
    sync::lock,
};
use cretoai_archive::{
    ArchiveError, Blocks, Frame, FrameError, Frames, Lineage, Replay, SegmentError,
};
use cretoai_control::{archive::RestorePlan, keys::MlDsa87};
use cretoai_types::{CheckpointCertificate, Hash, Sequence};
use std::sync::{Arc, Mutex};

/// A lower bound for the bytes of a payload's row in the index by id.
const INDEX_BYTES: u64 = 56;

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
    /// The announced records do not fit.
    #[error(
        "the restore needs at least {needed} MiB, and the disk of the database has {available} MiB \
         free beyond storage.reserve_mb = {reserve}; enlarge the volume (storage.size in a \
         CretoCluster), or set a retention so that the restore of an empty volume starts later"
    )]
    TooLarge {
        /// The size of the records and their indexes, MiB.
        needed: u64,
        /// Free space beyond the reserve, MiB.
        available: u64,
        /// Space that must stay free, MiB.
        reserve: u64,
    },
    /// The plan starts outside the archive.
    #[error("the restore cannot start at record {first}: the archive has the records 1 to {end}")]
    Start {
        /// The first record of the plan.
        first: u64,
        /// The last record of the archive.
        end: Sequence,
    },
    /// The records of an earlier attempt do not fit the planned start.
    #[error(
        "this volume has the records {first} to {last} of an earlier attempt, and the restore now \
         starts at {wanted}; give this pod an empty volume"
    )]
    OtherStart {
        /// The first record that it has.
        first: Sequence,
        /// The last record that it has.
        last: Sequence,
        /// The first record of the plan.
        wanted: u64,
    },
    /// Records of protocol 2 came without a plan that allows them.
    #[error("these records need segment files; first send a plan with `sealed` set")]
    NotSealed,
    /// Blocks are damaged or do not verify.
    #[error("the archive is refused: {0}")]
    Segment(#[from] SegmentError),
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

impl From<ImportError> for RestoreError {
    fn from(error: ImportError) -> Self {
        match error {
            ImportError::Refused(error) => Self::Segment(error),
            ImportError::Storage(error) => Self::Storage(error),
        }
    }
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
    /// The protocol version of the epoch that signed the checkpoint.
    pub protocol: Option<u32>,
}

/// Who may bring the archive of which chain.
#[derive(Clone, Copy)]
struct Admitted {
    writer: Hash,
    chain_id: Hash,
}

/// The state between the requests of a writer. An error ends it, and the next one continues at the
/// progress in the store.
struct Session {
    chain_id: Hash,
    lineage: Lineage,
    replay: Replay,
    /// The time of the last record that was received.
    time_ms: u64,
    /// The record at which a late start is planned, until it arrives.
    start: Option<Sequence>,
    /// `None` if the records become rows, which releases of protocol 1 can read.
    segments: Option<SegmentImport>,
}

impl Session {
    /// Starts the replay and the store at this record, if it is the planned late start. The next
    /// certificate confirms `previous`.
    fn start_at(
        mut self,
        storage: &Storage,
        sequence: Sequence,
        previous: Hash,
        time_ms: u64,
    ) -> Result<Self, RestoreError> {
        let Some(first) = self.start.take() else { return Ok(self) };
        if sequence != first {
            return Err(ArchiveError::Gap { expected: first, found: sequence }.into());
        }
        let before =
            written(storage.restore().start_restore_at(&self.lineage, first, previous, time_ms));
        self.replay = self.replay.after(before.sequence, before.chain_hash, 0);
        Ok(self)
    }

    /// The progress, with the records that wait for their certificate.
    fn account(&self) -> Account {
        let sequence = self.start.map_or(self.replay.sequence(), |first| Sequence(first.0 - 1));
        let progress = Progress {
            sequence,
            chain_hash: self.replay.chain_hash(),
            payloads: self.replay.payloads(),
            time_ms: self.time_ms,
        };
        Account::of(self.chain_id, &self.lineage, progress)
    }
}

impl Account {
    fn of(chain_id: Hash, lineage: &Lineage, progress: Progress) -> Self {
        let whole = |end: &&CheckpointCertificate| {
            (end.state.sequence, end.state.chain_hash) == (progress.sequence, progress.chain_hash)
        };
        let end = lineage.0.last().and_then(|newest| newest.checkpoint.as_ref());
        let protocol = lineage.0.last().map(|newest| {
            let last = newest.epochs.last();
            last.map_or(newest.genesis.genesis.protocol, |step| step.validators.protocol)
        });
        Self { chain_id, progress, checkpoint: end.filter(whole).cloned(), protocol }
    }
}

/// The restore of one node.
pub struct Restore {
    storage: Arc<Storage>,
    /// The bytes of the disk that no archive may take.
    reserve: u64,
    /// Read for each connection and each request, on threads that must not wait for the disk.
    admitted: Mutex<Option<Admitted>>,
    /// Held while records are verified and written.
    session: Mutex<Option<Session>>,
}

impl Restore {
    /// Restores into `storage`, and leaves `reserve` bytes of the disk free.
    #[must_use]
    pub fn new(storage: Arc<Storage>, reserve: u64) -> Self {
        Self { storage, reserve, admitted: Mutex::default(), session: Mutex::default() }
    }

    /// Lets the holder of the key `writer` bring the archive of the chain `chain_id`. Repeating the
    /// call changes nothing.
    pub fn open(&self, writer: Hash, chain_id: Hash) {
        *lock(&self.admitted) = Some(Admitted { writer, chain_id });
    }

    /// Admits no writer any more, and waits until the last records are written.
    pub fn close(&self) {
        *lock(&self.admitted) = None;
        *lock(&self.session) = None;
    }

    fn admitted(&self) -> Option<Admitted> {
        *lock(&self.admitted)
    }

    /// Holds this restore up, as a disk does that does not answer.
    #[cfg(test)]
    pub(crate) fn hang(&self) -> impl Sized {
        lock(&self.session)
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
        let mut taking = lock(&self.session);
        *taking = None;
        let wanted = self.admitted().ok_or(RestoreError::NotBegun)?.chain_id;
        let mut replay = Replay::begin(lineage, wanted, Arc::new(MlDsa87))?;
        let chain_hash = replay.chain_hash();
        let mut progress = Progress { sequence: Sequence(0), chain_hash, payloads: 0, time_ms: 0 };
        if let Some((held, so_far)) = self.storage.chain().restored()? {
            match held.chain_id() {
                Some(held) if held != wanted => {
                    return Err(RestoreError::OtherChain { held, wanted });
                }
                // A late start that no record followed was never confirmed.
                _ if self.storage.chain().pruned() == Some(so_far.sequence.next()) => {}
                _ if so_far.sequence > replay.end().0 => {
                    let (held, wanted) = (so_far.sequence, replay.end().0);
                    return Err(RestoreError::Beyond { held, wanted });
                }
                _ => progress = so_far,
            }
            replay = replay.after(progress.sequence, progress.chain_hash, progress.payloads);
        }
        written(self.storage.restore().begin_restore(lineage, &progress));
        let session = taking.insert(Session {
            chain_id: wanted,
            lineage: lineage.clone(),
            replay,
            time_ms: progress.time_ms,
            start: None,
            segments: None,
        });
        Ok(Some(session.account()))
    }

    /// Checks that the planned records fit, and chooses where they start and how they are stored.
    /// A restore that has records already continues after them. Blocks.
    ///
    /// # Errors
    /// [`RestoreError`].
    pub fn plan(&self, plan: RestorePlan) -> Result<Option<Account>, RestoreError> {
        self.in_session(|mut session| {
            let end = session.replay.end().0;
            if !(1..=end.0.max(1)).contains(&plan.first) {
                return Err(RestoreError::Start { first: plan.first, end });
            }
            let first = self.storage.chain().pruned().unwrap_or(Sequence(1));
            let last = session.replay.sequence();
            let is_empty = last == Sequence(0);
            // A retry may compute a slightly different late start, so any that connects will do.
            let lacks_beginning = plan.first == 1 && first > Sequence(1);
            if !is_empty && (lacks_beginning || plan.first > last.next().0) {
                return Err(RestoreError::OtherStart { first, last, wanted: plan.first });
            }
            let needed = plan.payloads.saturating_mul(INDEX_BYTES).saturating_add(plan.bytes);
            let free = self.storage.database().free_bytes().unwrap_or(u64::MAX);
            let available = free.saturating_sub(self.reserve);
            if needed > available {
                let (needed, available) = (needed.div_ceil(1 << 20), available >> 20);
                return Err(RestoreError::TooLarge {
                    needed,
                    available,
                    reserve: self.reserve >> 20,
                });
            }
            session.start = (is_empty && plan.first > 1).then_some(Sequence(plan.first));
            if plan.sealed && session.segments.is_none() {
                session.segments = Some(SegmentImport::new(&session.lineage));
            }
            Ok(session)
        })
    }

    /// Keeps those of `headers` that end an epoch of the restored chains. Blocks.
    ///
    /// # Errors
    /// [`RestoreError`].
    pub fn take_epoch_ends(
        &self,
        headers: &[cretoai_verify::anchor::RecordHeader],
    ) -> Result<Option<Account>, RestoreError> {
        self.in_session(|session| {
            self.storage.chain().import_epoch_ends(&session.lineage, headers)?;
            Ok(session)
        })
    }

    /// Takes the frames of whole records. Blocks.
    ///
    /// # Errors
    /// [`RestoreError`].
    pub fn take(&self, records: &[u8]) -> Result<Option<Account>, RestoreError> {
        self.check_space()?;
        self.in_session(|mut session| {
            let mut import = Import::default();
            for frame in Frames::of(records) {
                let frame = frame?;
                if let Frame::Record(record) = &frame {
                    let (it, storage) = (&record.proposal, &self.storage);
                    session = session.start_at(storage, it.sequence, it.prev, it.time_ms)?;
                    session.time_ms = it.time_ms;
                }
                let Session { replay, segments, .. } = &mut session;
                match segments {
                    Some(segments) => segments.add_frame(&self.storage, replay, frame)?,
                    None if matches!(frame, Frame::Unsigned(_)) => {
                        return Err(RestoreError::NotSealed);
                    }
                    None => self.storage.restore().import(&mut import, replay.take(frame)?)?,
                }
            }
            self.commit(session, import)
        })
    }

    /// Takes the segment blocks of whole records. Blocks.
    ///
    /// # Errors
    /// [`RestoreError`].
    pub fn take_blocks(&self, blocks: &[u8]) -> Result<Option<Account>, RestoreError> {
        self.check_space()?;
        self.in_session(|mut session| {
            session.segments.as_ref().ok_or(RestoreError::NotSealed)?;
            for block in Blocks::new(blocks) {
                let block = block?;
                let (it, storage) = (block.info(), &self.storage);
                session = session.start_at(storage, it.first, it.previous, it.first_time_ms)?;
                session.time_ms = it.last_time_ms;
                let segments = session.segments.as_mut().ok_or(RestoreError::NotSealed)?;
                segments.add_block(storage, &mut session.replay, block)?;
            }
            self.commit(session, Import::default())
        })
    }

    /// A write that finds no space ends the process, and nobody would know why.
    fn check_space(&self) -> Result<(), RestoreError> {
        match self.storage.database().free_bytes() {
            Ok(free) if free < self.reserve => {
                Err(RestoreError::NoRoom { free: free >> 20, reserve: self.reserve >> 20 })
            }
            _ => Ok(()),
        }
    }

    /// Runs one request. After an error the certificates have to come again.
    fn in_session(
        &self,
        request: impl FnOnce(Session) -> Result<Session, RestoreError>,
    ) -> Result<Option<Account>, RestoreError> {
        let mut current = lock(&self.session);
        let wanted = self.admitted().ok_or(RestoreError::NotBegun)?.chain_id;
        let session = current.take().filter(|session| session.chain_id == wanted);
        let session = request(session.ok_or(RestoreError::NotBegun)?)?;
        Ok(Some(current.insert(session).account()))
    }

    /// Ends a request: writes its rows, or its segment if that is certified.
    fn commit(&self, mut session: Session, import: Import) -> Result<Session, RestoreError> {
        let replay = &session.replay;
        if !replay.is_between_records() {
            return Err(RestoreError::Cut(replay.sequence().next()));
        }
        match &mut session.segments {
            Some(segments) => segments.commit(&self.storage, replay)?,
            None => {
                written(self.storage.restore().finish_import(import, replay.payloads()));
            }
        }
        Ok(session)
    }

    /// The progress of the restore, if there was one.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn account(&self) -> Result<Option<Account>, RestoreError> {
        let Some((lineage, progress)) = self.storage.chain().restored()? else { return Ok(None) };
        Ok(lineage.chain_id().map(|chain_id| Account::of(chain_id, &lineage, progress)))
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
        let caller = thread::spawn(move || {
            asked.open(writer, chain_id);
            tell.send(asked.admits(writer))
        });
        assert_eq!(told.recv_timeout(Duration::from_secs(10)), Ok(true));
        drop(hangs);
        // Otherwise that thread could close the database while the process exits, which aborts it.
        assert!(caller.join().is_ok());
    }
}
