//! The archive that this node opens for a backup: a frozen copy of its database, for one reader.
//!
//! The rule: a backup costs the chain nothing. It reads a copy with its own cache, on its own
//! threads, and at a bounded rate while the chain decides anything. A copy without a reader is
//! removed, and so is one that takes the space that payloads need. Where that space is gone already,
//! a backup is what lets people have old records deleted, and the copy may take half of the rest.

use crate::{
    metrics::Metrics,
    storage::{Storage, StorageError},
    sync::lock,
};
use bytes::Bytes;
use cretoai_archive::{Frame, Lineage};
use cretoai_control::archive::{Read, SEGMENT};
use cretoai_http_api::unix_ms;
use cretoai_types::{Hash, Sequence};
use std::{
    io,
    path::PathBuf,
    sync::{
        Arc, Mutex,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};

/// The time without a reader after which a copy is removed.
const IDLE: Duration = Duration::from_secs(600);
/// The number of answers with records at a time.
const ANSWERS: usize = 2;
/// The bytes of one read, and the shortest time for it unless the chain rests: 64 MiB a second.
const CHUNK: usize = 1 << 20;
const CHUNK_TIME: Duration = Duration::from_micros(15_625);

/// The reason why the archive is not open.
#[derive(Debug, thiserror::Error)]
pub enum ArchiveRefused {
    /// The database cannot be copied or read.
    #[error(transparent)]
    Storage(#[from] StorageError),
    /// The folder of the copies cannot be used.
    #[error("archive snapshot directory {folder}: {source}")]
    Folder {
        /// The folder.
        folder: PathBuf,
        /// The system's error.
        source: io::Error,
    },
}

/// The pause after a read that took so long. A chain that pauses signs a checkpoint of its last
/// record after a second. Until then its clients come first.
fn pause(metrics: &Metrics, took: Duration) -> Duration {
    let rests = metrics.sequence.get() == metrics.stable_sequence.get();
    if rests { Duration::ZERO } else { CHUNK_TIME.saturating_sub(took) }
}

/// A frozen copy. It is removed with its last user.
struct Frozen {
    storage: Option<Storage>,
    lineage: Lineage,
    /// The first record that it has.
    first: Sequence,
    folder: PathBuf,
    /// The last record that the reader got.
    read: AtomicU64,
}

impl Frozen {
    /// The last record that the archive has. A restored chain has old records before its first
    /// checkpoint.
    fn last(&self) -> Sequence {
        let Some(chain) = self.lineage.0.last() else { return Sequence(0) };
        let opening = || chain.genesis.genesis.opening();
        chain.checkpoint.as_ref().map_or_else(opening, |checkpoint| checkpoint.state.sequence)
    }
}

impl Drop for Frozen {
    fn drop(&mut self) {
        // RocksDB closes its files before the folder is removed.
        self.storage = None;
        if let Err(error) = std::fs::remove_dir_all(&self.folder)
            && error.kind() != io::ErrorKind::NotFound
        {
            tracing::warn!(
                folder = %self.folder.display(),
                %error,
                "failed to remove an archive snapshot"
            );
        }
    }
}

struct Opened {
    reader: Hash,
    frozen: Arc<Frozen>,
    used: Instant,
    /// The bytes of the disk that the copy may not take.
    least: u64,
}

/// The archive of one node.
pub struct Archive {
    storage: Arc<Storage>,
    metrics: Arc<Metrics>,
    folder: PathBuf,
    /// The free bytes below which the node takes no payloads.
    reserve: u64,
    opened: Mutex<Option<Opened>>,
    answers: Arc<Semaphore>,
}

impl Archive {
    /// The archive of `storage`, which takes no payloads with less than `reserve` free bytes. Copies
    /// from before the last start are removed.
    #[must_use]
    pub fn new(storage: Arc<Storage>, metrics: Arc<Metrics>, reserve: u64) -> Self {
        let mut name = storage.path().file_name().unwrap_or_default().to_owned();
        name.push(".frozen");
        let folder = storage.path().with_file_name(name);
        match std::fs::remove_dir_all(&folder) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                tracing::warn!(
                    folder = %folder.display(),
                    %error,
                    "failed to remove old archive snapshots"
                );
            }
            _ => {}
        }
        let answers = Arc::new(Semaphore::new(ANSWERS));
        Self { storage, metrics, folder, reserve, opened: Mutex::default(), answers }
    }

    /// Freezes a copy for the holder of the key `reader`, in place of the copy before. Blocks.
    ///
    /// # Errors
    /// [`ArchiveRefused`].
    pub fn open(&self, reader: Hash) -> Result<(), ArchiveRefused> {
        self.close();
        let folder = |source| ArchiveRefused::Folder { folder: self.folder.clone(), source };
        let free = self.storage.free_bytes().map_err(folder)?;
        let least = if free < self.reserve { free / 2 } else { self.reserve };
        std::fs::create_dir_all(&self.folder).map_err(folder)?;
        let mut frozen = Frozen {
            storage: None,
            lineage: Lineage(Vec::new()),
            first: Sequence(1),
            folder: self.folder.join(unix_ms().to_string()),
            read: AtomicU64::new(0),
        };
        self.storage.freeze(&frozen.folder)?;
        let storage = Storage::open_frozen(&frozen.folder, Arc::clone(&self.metrics))?;
        (frozen.lineage, frozen.first) = (storage.lineage()?, storage.first()?);
        frozen.storage = Some(storage);
        let up_to = frozen.last();
        tracing::info!(%reader, %up_to, "the archive is open");
        *lock(&self.opened) =
            Some(Opened { reader, frozen: Arc::new(frozen), used: Instant::now(), least });
        Ok(())
    }

    /// Admits no reader any more. The copy goes with the last answer that reads it.
    pub fn close(&self) {
        let closed = lock(&self.opened).take();
        if let Some(Opened { reader, .. }) = closed {
            tracing::info!(%reader, "the archive is closed");
        }
    }

    /// Closes the archive if it was not read for long, or if the copy takes too much of the disk: it
    /// keeps tables that the database has replaced. Returns whether it is still open. Blocks.
    pub fn expire(&self) -> bool {
        let free = self.storage.free_bytes().unwrap_or(u64::MAX);
        let is_over = |opened: &mut Opened| {
            if free < opened.least {
                tracing::warn!("not enough disk space for an archive snapshot");
                return true;
            }
            if Arc::strong_count(&opened.frozen) > 1 {
                opened.used = Instant::now();
            }
            opened.used.elapsed() >= IDLE
        };
        if lock(&self.opened).as_mut().is_some_and(is_over) {
            self.close();
        }
        self.is_open()
    }

    /// Whether the archive is open for the holder of this key.
    #[must_use]
    pub fn admits(&self, key: Hash) -> bool {
        lock(&self.opened).as_ref().is_some_and(|opened| opened.reader == key)
    }

    /// Whether it is open for anybody.
    #[must_use]
    pub fn is_open(&self) -> bool {
        lock(&self.opened).is_some()
    }

    /// How far the reader is, if the archive is open.
    #[must_use]
    pub fn progress(&self) -> Option<Read> {
        let opened = lock(&self.opened);
        let frozen = &opened.as_ref()?.frozen;
        Some(Read { sequence: frozen.read.load(Ordering::Relaxed), end: frozen.last().0 })
    }

    fn frozen(&self) -> Option<Arc<Frozen>> {
        let mut opened = lock(&self.opened);
        let opened = opened.as_mut()?;
        opened.used = Instant::now();
        Some(Arc::clone(&opened.frozen))
    }

    /// The certificates, if the archive is open.
    #[must_use]
    pub fn lineage(&self) -> Option<Lineage> {
        Some(self.frozen()?.lineage.clone())
    }

    /// The first record that the archive has, if it is open.
    #[must_use]
    pub fn first(&self) -> Option<Sequence> {
        Some(self.frozen()?.first)
    }

    /// The whole records of one segment from `from` on, in pieces. Nothing if the archive is
    /// closed, or if the limit of concurrent answers is reached.
    #[must_use]
    pub fn records(&self, from: Sequence) -> Option<mpsc::Receiver<io::Result<Bytes>>> {
        let frozen = self.frozen()?;
        let place = Arc::clone(&self.answers).try_acquire_owned().ok()?;
        let (pieces, receiver) = mpsc::channel(2);
        let answer = Answer {
            pieces,
            piece: Vec::new(),
            bytes: 0,
            began: Instant::now(),
            metrics: Arc::clone(&self.metrics),
            _place: place,
        };
        let database = Arc::clone(&self.storage);
        tokio::task::spawn_blocking(move || read(&frozen, &database, from, answer));
        Some(receiver)
    }
}

/// An answer on its way, in pieces.
struct Answer {
    pieces: mpsc::Sender<io::Result<Bytes>>,
    piece: Vec<u8>,
    bytes: usize,
    began: Instant,
    metrics: Arc<Metrics>,
    _place: OwnedSemaphorePermit,
}

impl Answer {
    /// Adds a frame. Returns whether the reader is still there.
    fn push(&mut self, frame: &Frame) -> bool {
        let frame = frame.to_bytes();
        self.bytes += frame.len();
        self.piece.extend_from_slice(&frame);
        self.piece.len() < CHUNK || self.flush()
    }

    /// Sends the collected frames, and makes a pause.
    fn flush(&mut self) -> bool {
        let piece = std::mem::take(&mut self.piece);
        let taken = piece.is_empty() || self.pieces.blocking_send(Ok(piece.into())).is_ok();
        std::thread::sleep(pause(&self.metrics, self.began.elapsed()));
        self.began = Instant::now();
        taken
    }

    /// Cuts the answer off, so that no reader takes it for a whole one.
    fn fail(&self, error: String) {
        tracing::error!(error, "the archive cannot be read");
        if self.pieces.blocking_send(Err(io::Error::other(error))).is_err() {
            tracing::debug!("the reader has already disconnected");
        }
    }
}

/// Reads one segment of a copy of `database`.
fn read(frozen: &Frozen, database: &Storage, from: Sequence, mut answer: Answer) {
    let Some(storage) = &frozen.storage else { return };
    for sequence in (from.0.max(1)..=frozen.last().0).map(Sequence) {
        let mut wanted = true;
        let read = storage.frames(sequence, |frame| {
            wanted = answer.push(&frame);
            wanted
        });
        match read {
            Ok(true) if !wanted => return,
            Ok(true) => {
                frozen.read.store(sequence.0, Ordering::Relaxed);
                if answer.bytes >= SEGMENT {
                    break;
                }
            }
            Ok(false) => return answer.fail(format!("record {sequence} is not in this store")),
            Err(error) => {
                // The copy has the database's own files, and the database notes what it finds.
                if matches!(database.frames(sequence, |_| true), Ok(true)) {
                    tracing::warn!(
                        %sequence,
                        "the archive snapshot is unreadable; the live database is unaffected"
                    );
                }
                return answer.fail(error.to_string());
            }
        }
    }
    if !answer.flush() {
        tracing::debug!("the archive reader disconnected before the end of the response");
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use crate::storage::StorageOptions;
    use cretoai_control::keys::SecretKey;
    use cretoai_types::{AdminPolicy, Genesis, SignedGenesis};
    use std::path::Path;

    fn archive(path: &Path) -> Archive {
        let options = StorageOptions { cache_bytes: 8 << 20, write_buffer_bytes: 8 << 20 };
        let metrics = Arc::new(Metrics::new().unwrap());
        let storage = Storage::open(path, options, Arc::clone(&metrics)).unwrap();
        Archive::new(Arc::new(storage), metrics, 0)
    }

    /// An archive that is open for a reader.
    fn opened(path: &Path) -> Archive {
        let archive = archive(path);
        let admin = SecretKey::from_seed(&[9; 32]).unwrap();
        let admins = AdminPolicy::one(admin.public_key().clone());
        let genesis = Genesis::new("test", admins, vec![], 1_000);
        let signed = SignedGenesis { genesis, signatures: vec![] };
        archive.storage.put_genesis(&signed, Hash([1; 32])).unwrap();
        archive.open(Hash([2; 32])).unwrap();
        archive
    }

    #[test]
    fn the_rate_is_bounded_until_a_checkpoint_covers_the_last_record() {
        let metrics = Metrics::new().unwrap();
        let took = CHUNK_TIME / 4;
        for (sequence, stable, wanted) in
            [(64, 64, Duration::ZERO), (65, 64, CHUNK_TIME - took), (65, 65, Duration::ZERO)]
        {
            metrics.sequence.set(sequence);
            metrics.stable_sequence.set(stable);
            assert_eq!(pause(&metrics, took), wanted, "{sequence}");
        }
    }

    #[test]
    fn old_copies_are_removed_and_no_other_folder_whatever_its_name() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("chain.frozen");
        let old = folder.path().join("chain.frozen.frozen");
        std::fs::create_dir_all(old.join("1")).unwrap();
        drop(archive(&path));
        assert!(path.join("CURRENT").exists() && !old.exists());
    }

    #[test]
    fn a_copy_leaves_the_reserve_of_the_disk_to_the_database() {
        let folder = tempfile::tempdir().unwrap();
        let mut archive = opened(&folder.path().join("db"));
        archive.reserve = 1;
        archive.open(Hash([2; 32])).unwrap();
        assert!(archive.expire(), "there is room, and the reader may still come");
        let least = std::mem::replace(&mut lock(&archive.opened).as_mut().unwrap().least, u64::MAX);
        assert_eq!(least, archive.reserve);
        assert!(!archive.expire());
        assert_eq!(std::fs::read_dir(&archive.folder).unwrap().count(), 0);
    }

    #[test]
    fn a_chain_is_backed_up_although_its_disks_are_nearly_full() {
        let folder = tempfile::tempdir().unwrap();
        let mut archive = opened(&folder.path().join("db"));
        archive.reserve = u64::MAX;
        archive.open(Hash([2; 32])).unwrap();
        assert!(archive.expire(), "the copy leaves half of the rest");
    }

    #[test]
    fn the_time_without_a_reader_begins_after_the_last_answer() {
        let folder = tempfile::tempdir().unwrap();
        let archive = opened(&folder.path().join("db"));
        let age = || lock(&archive.opened).as_mut().unwrap().used -= IDLE;
        let answer = archive.frozen().unwrap();
        age();
        assert!(archive.expire());
        drop(answer);
        assert!(archive.expire(), "the reader asks for more in a moment");
        age();
        assert!(!archive.expire());
    }
}
