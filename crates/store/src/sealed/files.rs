//! The life cycle of segment files: written under a temporary name, synced, read back, renamed,
//! registered, and finally deleted.

use super::{catalog::OpenSegment, output::Output};
use crate::sync::lock;
use crate::{
    FORMAT, History, METADATA, Storage, StorageError, WITH_SEGMENTS,
    db::background,
    error::undamaged,
    recovery::files::{self, remove},
};
use cretoai_archive::{Block, BlockVersion, Segment, SegmentError, SegmentInfo, Writer};
use cretoai_types::{Sequence, decode, encode};
use rocksdb::{IteratorMode, ReadOptions, WriteBatch};
use std::{
    collections::BTreeSet,
    fs::{self, File},
    io::{self, BufWriter, ErrorKind},
    path::{Path, PathBuf},
    sync::{Arc, MutexGuard, atomic::Ordering},
};
use tempfile::TempPath;

/// The first byte of the catalog's keys. They lie behind all lanes, and are too short to be taken
/// for a slot.
const CATALOG: u8 = 254;
const EXTENSION: &str = ".segment";
const TEMPORARY: &str = ".tmp";
/// Small blocks share a write. A full block is larger, and so goes to the file without a copy.
const WRITE_BUFFER: usize = 64 << 10;

/// A segment that is being written. Dropping it deletes its file.
pub(crate) struct NewSegment {
    pub(crate) writer: Writer<BufWriter<Output>>,
    /// The block version of `writer`.
    pub(crate) version: BlockVersion,
    path: TempPath,
}

/// A complete and durable segment that is not registered yet. Dropping it deletes its file.
pub(crate) struct Staged {
    pub(crate) info: SegmentInfo,
    /// The store format that its blocks need.
    format: u32,
    path: TempPath,
}

impl Staged {
    pub(crate) fn open(&self) -> Result<Segment<File>, SegmentError> {
        Segment::open(File::open(&self.path)?)
    }
}

fn key(last: Sequence) -> Vec<u8> {
    [[CATALOG].as_slice(), &last.0.to_be_bytes()].concat()
}

pub(crate) fn name(info: &SegmentInfo) -> String {
    format!("{:012}-{:012}{EXTENSION}", info.first.0, info.last.0)
}

/// Verifies a segment, and returns the store format that its blocks need.
fn verify(
    segment: &Segment<File>,
    mut check: impl FnMut(&Block) -> Result<(), SegmentError>,
) -> Result<u32, SegmentError> {
    let mut format = WITH_SEGMENTS;
    segment.verify(|block| {
        if block.version() > BlockVersion::V1 {
            format = FORMAT;
        }
        check(block)
    })?;
    Ok(format)
}

impl History {
    pub(crate) fn segment_names(&self) -> Result<Vec<String>, StorageError> {
        match files::names(&self.path.join(files::SEGMENTS)) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(Vec::new()),
            names => names.map_err(|e| self.in_folder(e)),
        }
    }

    pub(crate) fn segment_path(&self, name: &str) -> PathBuf {
        self.path.join(files::SEGMENTS).join(name)
    }
}

impl Storage {
    /// Reads the catalogs and the base. Opens no segment.
    pub(crate) fn load_catalog(&self) -> Result<(), StorageError> {
        if let Some(base) = self.base()? {
            self.pruned.store(base.sequence.0, Ordering::Relaxed);
        }
        self.load_id_catalog()?;
        let mut options = ReadOptions::default();
        options.set_iterate_range(vec![CATALOG]..vec![CATALOG + 1]);
        let mut catalog = lock(&self.segments.catalog);
        for row in self.db.iterator_cf_opt(&self.family(METADATA)?, options, IteratorMode::Start) {
            let (_, value) = row.map_err(|e| self.failed(e))?;
            catalog.insert(Arc::new(decode(&value).map_err(|e| self.unreadable(&e))?));
        }
        Ok(())
    }

    /// Completes a damaged catalog from the files themselves, for `db verify` and `db repair`.
    pub(crate) fn scan_segments(&self) -> Result<(), StorageError> {
        let names = self.segment_names()?;
        let mut catalog = lock(&self.segments.catalog);
        for name in names.iter().filter(|name| name.ends_with(EXTENSION)) {
            let file = File::open(self.segment_path(name)).map_err(|e| self.in_folder(e))?;
            let Ok(segment) = Segment::open(file) else { continue };
            let info = segment.info();
            if catalog.since(info.first).next().is_none_or(|next| next.first > info.last) {
                catalog.insert(Arc::new(info.clone()));
            }
        }
        Ok(())
    }

    /// Deletes the redundant files that a crash left, and reports missing ones as damaged.
    ///
    /// A file with records of a missing segment may be their only copy, so it is never deleted. It
    /// is there if the batch that registered a merge was lost after its sources were deleted.
    pub(crate) fn open_segments(&self) -> Result<(), StorageError> {
        let pruning = lock(&self.pruning);
        self.free_segments(&pruning)?;
        let mut orphans: BTreeSet<String> = self.segment_names()?.into_iter().collect();
        let mut missing = self.segments();
        missing.retain(|info| !orphans.remove(&name(info)));
        for orphan in &orphans {
            let path = self.segment_path(orphan);
            let is_needed = |segment: &Segment<File>| {
                let info = segment.info();
                let overlaps = |it: &SegmentInfo| it.first <= info.last && info.first <= it.last;
                name(info) == *orphan && missing.iter().any(overlaps)
            };
            let file = (!missing.is_empty() && orphan.ends_with(EXTENSION))
                .then(|| File::open(&path))
                .transpose();
            match file.map_err(|e| self.in_folder(e))?.map(Segment::open) {
                Some(Ok(segment)) if is_needed(&segment) => self.adopt(&segment, path, &pruning)?,
                _ if orphan.ends_with(TEMPORARY) => remove(&path).map_err(|e| self.in_folder(e))?,
                _ => self.dispose_of_orphan(orphan)?,
            }
        }
        for info in missing.iter().filter(|info| self.is_registered(info)) {
            self.segment_damaged(info, "the file is missing".to_owned());
        }
        Ok(())
    }

    /// Registers an orphan, if it is intact and takes the place of whole segments of this chain.
    fn adopt(
        &self,
        orphan: &Segment<File>,
        path: PathBuf,
        pruning: &MutexGuard<'_, ()>,
    ) -> Result<(), StorageError> {
        let info = orphan.info().clone();
        let replaced = self.replaced_by(&info).unwrap_or_default();
        let fits = replaced.first().is_some_and(|old| old.first <= info.first)
            && replaced.last().is_some_and(|old| old.chain_hash == info.chain_hash);
        let Some(Ok(format)) = fits.then(|| verify(orphan, |_| Ok(()))) else { return Ok(()) };
        tracing::warn!(file = %path.display(), "registering a file in place of missing segments");
        let mut path = TempPath::try_from_path(path).map_err(|e| self.in_folder(e))?;
        path.disable_cleanup(true);
        self.install_segment(Staged { info, format, path }, WriteBatch::default(), pruning)
    }

    pub(crate) fn create_segment(&self) -> Result<NewSegment, StorageError> {
        let version = self.block_version()?;
        let (output, path) = self.create_temporary().map_err(|e| self.in_folder(e))?;
        Ok(NewSegment { writer: Writer::with_version(output, version), version, path })
    }

    /// Creates a file beside the segments, which the next start deletes unless it is renamed.
    pub(crate) fn create_temporary(&self) -> io::Result<(BufWriter<Output>, TempPath)> {
        match fs::create_dir(self.path.join(files::SEGMENTS)) {
            Err(error) if error.kind() == ErrorKind::AlreadyExists => {}
            created => created?,
        }
        let id = self.segments.next_id.fetch_add(1, Ordering::Relaxed);
        let path = self.segment_path(&format!("{id}{TEMPORARY}"));
        let file = File::options().read(true).write(true).create_new(true).open(&path)?;
        let output = BufWriter::with_capacity(WRITE_BUFFER, Output::new(file));
        Ok((output, TempPath::try_from_path(path)?))
    }

    /// Renames a temporary file durably.
    pub(crate) fn persist(&self, path: TempPath, name: &str) -> Result<(), StorageError> {
        path.persist(self.segment_path(name)).map_err(|e| self.in_folder(e.error))?;
        for directory in [&self.path.join(files::SEGMENTS), &self.path] {
            File::open(directory).and_then(|it| it.sync_all()).map_err(|e| self.in_folder(e))?;
        }
        Ok(())
    }

    /// The error for a segment that could not be written, or was not read back as it must be.
    pub(crate) fn segment_write_failed(&self, error: SegmentError) -> StorageError {
        StorageError::Seal { path: self.path.clone(), what: error.to_string() }
    }

    /// Syncs a new segment, reads all of it back from the disk, and passes each block to `check`.
    pub(crate) fn stage_segment(
        &self,
        new: NewSegment,
        check: impl FnMut(&Block) -> Result<(), SegmentError>,
    ) -> Result<Staged, StorageError> {
        let failed = |error| self.segment_write_failed(error);
        let (writer, info) = new.writer.finish().map_err(failed)?;
        let output = writer.into_inner().map_err(|e| self.in_folder(e.into_error()))?;
        let file = output.finish().map_err(|e| self.in_folder(e))?;
        let format =
            Segment::open(file).and_then(|segment| verify(&segment, check)).map_err(failed)?;
        Ok(Staged { info, format, path: new.path })
    }

    /// Registers a segment durably, together with `batch`. It replaces the segments whose
    /// retained records it contains.
    pub(crate) fn install_segment(
        &self,
        staged: Staged,
        batch: WriteBatch,
        pruning: &MutexGuard<'_, ()>,
    ) -> Result<(), StorageError> {
        self.register(staged, batch, true, pruning)
    }

    /// Without `sync`, a crash may undo the batch, and leaves the file as an orphan.
    pub(super) fn register(
        &self,
        Staged { info, format, path }: Staged,
        mut batch: WriteBatch,
        sync: bool,
        _pruning: &MutexGuard<'_, ()>,
    ) -> Result<(), StorageError> {
        let replaced = self.replaced_by(&info)?;
        let new_name = name(&info);
        self.raise_format(format)?;
        self.persist(path, &new_name)?;
        let family = self.family(METADATA)?;
        replaced.iter().for_each(|old| batch.delete_cf(&family, key(old.last)));
        batch.put_cf(&family, key(info.last), encode(&info));
        let new = [Arc::new(info)];
        lock(&self.segments.catalog).replace(&replaced, &new);
        let committed = if sync || !replaced.is_empty() {
            self.commit_catalog(batch)
        } else {
            self.commit_alike(batch)
        };
        // RocksDB may resume after a full disk, and later batches must build on its rows.
        committed.inspect_err(|_| lock(&self.segments.catalog).replace(&new, &replaced))?;
        for old in &replaced {
            lock(&self.segments.open).remove(&old.last);
            if name(old) != new_name {
                remove(&self.segment_path(&name(old))).map_err(|e| self.in_folder(e))?;
            }
        }
        Ok(())
    }

    /// The segments that overlap a new one. It must contain all their retained records.
    fn replaced_by(&self, info: &SegmentInfo) -> Result<Vec<Arc<SegmentInfo>>, StorageError> {
        let replaced: Vec<_> = {
            let catalog = lock(&self.segments.catalog);
            catalog.since(info.first).take_while(|old| old.first <= info.last).cloned().collect()
        };
        let first_kept = self.pruned().unwrap_or_default();
        let exceeds =
            |old: &SegmentInfo| old.first.max(first_kept) < info.first || old.last > info.last;
        if let Some(old) = replaced.iter().find(|old| exceeds(old)) {
            let what = format!("{} overlaps {}", name(info), name(old));
            return Err(StorageError::Seal { path: self.path.clone(), what });
        }
        Ok(replaced)
    }

    /// Commits a change of the catalog durably. During catch-up a commit flushes the memtables
    /// and blocks all writes meanwhile, so most of their contents are flushed before it.
    pub(crate) fn commit_catalog(&self, batch: WriteBatch) -> Result<(), StorageError> {
        let is_unlogged = *lock(&self.unlogged);
        if is_unlogged {
            self.flush()?;
        }
        self.commit(batch, true)
    }

    /// Deletes the segments and id files all of whose records are pruned.
    pub(crate) fn free_segments(&self, pruning: &MutexGuard<'_, ()>) -> Result<(), StorageError> {
        let Some(base) = self.base()? else { return Ok(()) };
        self.free_id_files(base.sequence, pruning)?;
        let pruned: Vec<_> = {
            let catalog = lock(&self.segments.catalog);
            catalog.since(Sequence(0)).take_while(|it| it.last <= base.sequence).cloned().collect()
        };
        if pruned.is_empty() {
            return Ok(());
        }
        let (mut batch, family) = (WriteBatch::default(), self.family(METADATA)?);
        pruned.iter().for_each(|info| batch.delete_cf(&family, key(info.last)));
        self.commit_catalog(batch)?;
        for info in pruned {
            lock(&self.segments.catalog).remove(info.last);
            lock(&self.segments.open).remove(&info.last);
            remove(&self.segment_path(&name(&info))).map_err(|e| self.in_folder(e))?;
        }
        Ok(())
    }

    /// Rewrites the oldest segment without its pruned records, if the disk has room for a copy. A
    /// damaged one goes as a whole, or is trimmed once it is replaced.
    pub(crate) fn trim_oldest_segment(&self) -> Result<(), StorageError> {
        let Some(first) = self.pruned() else { return Ok(()) };
        if self.damaged_segments().first().is_some_and(|damaged| damaged.first < first) {
            return Ok(());
        }
        undamaged(self.trim_before(first).map(Some)).map(drop)
    }

    fn trim_before(&self, first: Sequence) -> Result<(), StorageError> {
        let segment = self.segment(first)?.filter(|segment| segment.entry.first < first);
        let Some(segment) = segment else { return Ok(()) };
        let free = self.free_bytes().map_err(|e| self.in_folder(e))?;
        let reserve = lock(&self.segments.settings).reserve;
        if free < segment.entry.bytes.saturating_add(reserve / 2) {
            return Ok(());
        }
        self.rewrite_segment(&segment, first)
    }

    /// Replaces a segment by its records from `first` on, in the newest allowed block version.
    pub(crate) fn rewrite_segment(
        &self,
        segment: &OpenSegment,
        first: Sequence,
    ) -> Result<(), StorageError> {
        let copy = || {
            let mut new = self.create_segment()?;
            for block in segment.blocks(first, segment.entry.last) {
                let block = block.map_err(|e| self.segment_failed(&segment.entry, e))?;
                let version = new.version.max(block.version());
                let appended = block.transcode(version).and_then(|block| new.writer.append(&block));
                appended.map_err(|e| self.segment_write_failed(e))?;
            }
            self.stage_segment(new, |_| Ok(()))
        };
        let staged = background::run(copy).map_err(|e| self.in_folder(e))??;
        let pruning = lock(&self.pruning);
        if lock(&self.segments.catalog).containing(first) != Some(&segment.entry) {
            // It was replaced meanwhile. The next trim takes the new segment.
            return Ok(());
        }
        self.install_segment(staged, WriteBatch::default(), &pruning)
    }

    /// An upper bound of the bytes that pruned records still take in segments.
    pub(crate) fn untrimmed_bytes(&self) -> Result<u64, StorageError> {
        let Some(first) = self.pruned() else { return Ok(0) };
        let (whole, partial) = {
            let catalog = lock(&self.segments.catalog);
            let pruned = catalog.since(Sequence(0)).take_while(|info| info.last < first);
            let partial = catalog.containing(first).filter(|info| info.first < first).cloned();
            (pruned.map(|info| info.bytes).sum::<u64>(), partial)
        };
        let Some(info) = partial else { return Ok(whole) };
        let read = || {
            let before = self.segment(first)?.map(|segment| segment.bytes_before(first));
            before.transpose().map_err(|error| self.segment_failed(&info, error))
        };
        Ok(whole + undamaged(read())?.unwrap_or(info.bytes))
    }

    /// Hard-links all segments and id files into a frozen copy, or copies them to another file
    /// system. The caller holds the pruning lock. A missing file is missing in the copy, too.
    pub(crate) fn link_segments(&self, copy: &Path) -> io::Result<()> {
        let directory = copy.join(files::SEGMENTS);
        fs::create_dir(&directory)?;
        for name in self.segments().iter().map(name).chain(self.ids.names()) {
            match files::link(&self.segment_path(&name), &directory.join(name)) {
                Err(error) if error.kind() == ErrorKind::NotFound => {}
                linked => linked?,
            }
        }
        Ok(())
    }
}
