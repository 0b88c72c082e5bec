//! The archive that this node opens for a backup: its records up to one checkpoint, for one reader.
//!
//! Under protocol 1 it is a frozen copy of the database. A compact store is read in place, since
//! its segments are immutable, and retention pauses meanwhile. Either way the archive holds on to
//! disk space, so it closes when it is idle or takes the space that payloads need. Where that space
//! is gone already, a backup is what lets people have old records deleted, and it may take half of
//! the rest.

use super::{
    increment::Archiver,
    response::{Pacer, Response, write_blocks},
    tail::{self, PendingTails},
};
use crate::{
    metrics::Metrics,
    storage::{RetentionHold, Storage, StorageError},
    sync::lock,
};
use bytes::Bytes;
use cretoai_archive::Lineage;
use cretoai_control::archive::{ArchiveInfo, Read, SEGMENT};
use cretoai_http_api::unix_ms;
use cretoai_types::{CheckpointCertificate, Hash, Sequence, Snapshot, encode};
use std::{
    io,
    path::PathBuf,
    sync::{
        Arc, Mutex, OnceLock,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};
use tokio::sync::{Semaphore, mpsc};

/// The time without a reader after which a copy is removed.
const IDLE: Duration = Duration::from_secs(600);
/// The number of answers with records at a time.
const ANSWERS: usize = 2;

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

/// The encoding of records in a response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Encoding {
    /// Plain frames with signed vertices, as protocol 1 has them.
    Frames,
    /// Segment blocks.
    Blocks,
}

/// The directory of a frozen copy. Dropping it removes the copy.
struct CopyDirectory(PathBuf);

impl Drop for CopyDirectory {
    fn drop(&mut self) {
        if let Err(error) = std::fs::remove_dir_all(&self.0)
            && error.kind() != io::ErrorKind::NotFound
        {
            tracing::warn!(
                folder = %self.0.display(),
                %error,
                "failed to remove an archive snapshot"
            );
        }
    }
}

/// The content of an open archive. It lasts until its last response ends.
struct Frozen {
    /// Declared before `copy`, so that RocksDB closes its files before they are removed.
    storage: Arc<Storage>,
    /// `None` if `storage` is the live store.
    copy: Option<CopyDirectory>,
    _hold: Option<RetentionHold>,
    lineage: Lineage,
    snapshot: Option<Snapshot>,
    info: ArchiveInfo,
    /// The encoded tail, if the archive lacks records that were final when it was asked for.
    tail: OnceLock<Bytes>,
    /// The last record that the reader got.
    read: AtomicU64,
}

impl Frozen {
    fn checkpoint(&self) -> Option<&CheckpointCertificate> {
        self.lineage.0.last()?.checkpoint.as_ref()
    }
}

/// The last record that a lineage proves. A restored chain has old records before its first
/// checkpoint.
fn last_record(lineage: &Lineage) -> Sequence {
    let Some(chain) = lineage.0.last() else { return Sequence(0) };
    let opening = || chain.genesis.genesis.opening();
    chain.checkpoint.as_ref().map_or_else(opening, |checkpoint| checkpoint.state.sequence)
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
    archiver: Arc<Archiver>,
    tails: PendingTails,
}

impl Archive {
    /// The archive of `storage`, which takes no payloads with less than `reserve` free bytes. Copies
    /// from before the last start are removed.
    #[must_use]
    pub fn new(storage: Arc<Storage>, metrics: Arc<Metrics>, reserve: u64) -> Self {
        let mut name = storage.database().path().file_name().unwrap_or_default().to_owned();
        name.push(".frozen");
        let folder = storage.database().path().with_file_name(name);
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
        let archiver = Arc::new(Archiver::new(Arc::clone(&storage), Arc::clone(&metrics)));
        let (opened, tails) = (Mutex::default(), PendingTails::open(Arc::clone(&storage)));
        Self { storage, metrics, folder, reserve, opened, answers, archiver, tails }
    }

    /// The tails of ancestors, which do not depend on an open archive.
    pub const fn tails(&self) -> &PendingTails {
        &self.tails
    }

    /// Adds the tail to the open archive, if that ends before the sequence `wanted`. Blocks.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn add_tail(&self, wanted: u64) -> anyhow::Result<()> {
        if let Some(frozen) = self.frozen().filter(|frozen| frozen.info.end < wanted)
            && let Some(chain) = frozen.lineage.0.last()
        {
            let end = Sequence(frozen.info.end);
            let tail = tail::read(&frozen.storage, &chain.genesis.genesis, end)?;
            tracing::warn!(%end, executed = %tail.executed, "no checkpoint covers the last records");
            frozen.tail.get_or_init(|| encode(&tail).into());
        }
        Ok(())
    }

    /// The encoded tail, if the archive is open. It is empty if the archive has none.
    pub fn tail(&self) -> Option<Bytes> {
        Some(self.frozen()?.tail.get().cloned().unwrap_or_default())
    }

    /// Continuous archiving, which does not depend on an open archive.
    #[must_use]
    pub const fn archiver(&self) -> &Arc<Archiver> {
        &self.archiver
    }

    /// Opens the archive for the holder of the key `reader`, in place of the one before. Blocks.
    ///
    /// # Errors
    /// [`ArchiveRefused`].
    pub fn open(&self, reader: Hash) -> Result<(), ArchiveRefused> {
        self.close();
        let folder = |source| ArchiveRefused::Folder { folder: self.folder.clone(), source };
        let free = self.storage.database().free_bytes().map_err(folder)?;
        let least = if free < self.reserve { free / 2 } else { self.reserve };
        let (storage, copy, hold) = if self.storage.chain().is_compact()? {
            (Arc::clone(&self.storage), None, Some(self.storage.pruner().hold_retention()))
        } else {
            std::fs::create_dir_all(&self.folder).map_err(folder)?;
            let copy = CopyDirectory(self.folder.join(unix_ms().to_string()));
            self.storage.freeze(&copy.0)?;
            let storage = Storage::open_frozen(&copy.0, Arc::clone(&self.metrics))?;
            (Arc::new(storage), Some(copy), None)
        };
        // Before the lineage, so that it is not newer than the archive's end.
        let snapshot = storage.chain().newest_snapshot()?;
        let lineage = storage.chain().lineage()?;
        let up_to = last_record(&lineage);
        let info = ArchiveInfo {
            blocks: storage.chain().is_compact()?,
            first: storage.chain().first()?.0,
            end: up_to.0,
            requires_archived: self.storage.archive_guard().requires_archived(),
        };
        let (read, tail) = (AtomicU64::new(0), OnceLock::new());
        let frozen = Frozen { storage, copy, _hold: hold, lineage, snapshot, info, tail, read };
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
        let free = self.storage.database().free_bytes().unwrap_or(u64::MAX);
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
        Some(Read { sequence: frozen.read.load(Ordering::Relaxed), end: frozen.info.end })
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

    /// The extent and the format of the archive, if it is open.
    #[must_use]
    pub fn info(&self) -> Option<ArchiveInfo> {
        Some(self.frozen()?.info)
    }

    /// The newest snapshot, if the archive is open and has one.
    #[must_use]
    pub fn snapshot(&self) -> Option<Snapshot> {
        self.frozen()?.snapshot.clone()
    }

    /// The whole records of one response from `from` on, in chunks. Nothing if the archive is
    /// closed, or if the limit of concurrent responses is reached.
    #[must_use]
    pub fn records(
        &self,
        from: Sequence,
        encoding: Encoding,
    ) -> Option<mpsc::Receiver<io::Result<Bytes>>> {
        let frozen = self.frozen()?;
        let permit = Arc::clone(&self.answers).try_acquire_owned().ok()?;
        let (mut response, receiver) = Response::new(Pacer::new(Arc::clone(&self.metrics)));
        let (database, from) = (Arc::clone(&self.storage), from.max(Sequence(1)));
        tokio::task::spawn_blocking(move || {
            let _permit = permit;
            let result = match encoding {
                Encoding::Frames => read_frames(&frozen, &database, from, &mut response),
                Encoding::Blocks => read_blocks(&frozen, from, &mut response),
            };
            response.finish(result);
        });
        Some(receiver)
    }
}

fn read_blocks(frozen: &Frozen, from: Sequence, response: &mut Response) -> Result<(), String> {
    let records = from..=Sequence(frozen.info.end);
    write_blocks(&frozen.storage, records, frozen.checkpoint(), |block, cost| {
        if block.info().ends_record() {
            frozen.read.store(block.info().last.0, Ordering::Relaxed);
        }
        response.write(block.as_bytes(), cost)
    })
    .map_err(|error| error.to_string())
}

fn read_frames(
    frozen: &Frozen,
    database: &Storage,
    from: Sequence,
    response: &mut Response,
) -> Result<(), String> {
    let mut bytes = 0;
    for sequence in (from.0..=frozen.info.end).map(Sequence) {
        let mut is_wanted = true;
        let read = frozen.storage.exporter().frames(sequence, |frame| {
            let frame = frame.to_bytes();
            bytes += frame.len();
            is_wanted = response.write(&frame, frame.len());
            is_wanted
        });
        match read {
            Ok(true) if !is_wanted => break,
            Ok(true) => frozen.read.store(sequence.0, Ordering::Relaxed),
            Ok(false) => return Err(format!("record {sequence} is not in this store")),
            Err(error) => {
                // The copy has the database's own files, and the database notes what it finds.
                if frozen.copy.is_some()
                    && matches!(database.exporter().frames(sequence, |_| true), Ok(true))
                {
                    tracing::warn!(
                        %sequence,
                        "the archive snapshot is unreadable; the live database is unaffected"
                    );
                }
                return Err(error.to_string());
            }
        }
        if bytes >= SEGMENT {
            break;
        }
    }
    Ok(())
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
        archive.storage.signer().put_genesis(&signed, Hash([1; 32])).unwrap();
        archive.open(Hash([2; 32])).unwrap();
        archive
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
