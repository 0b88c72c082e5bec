//! The life cycle of segment files: written under a temporary name, synced, read back, renamed,
//! registered, and finally deleted.

use super::{
    Segments,
    catalog::OpenSegment,
    names::{TEMPORARY, key, name},
    output::Output,
    settings::Sealing,
};
use crate::{
    chain::Chain,
    db::{Database, background},
    error::{StorageError, undamaged},
    recovery::files::{SEGMENTS, remove},
    schema::{FORMAT, METADATA, WITH_SEGMENTS},
    sync::lock,
};
use cretoai_archive::{Block, BlockVersion, Segment, SegmentError, SegmentInfo, Writer};
use cretoai_types::{Sequence, encode};
use rocksdb::WriteBatch;
use std::{
    fs::{self, File},
    io::{self, BufWriter, ErrorKind},
    sync::{Arc, Mutex, MutexGuard, atomic::Ordering},
};
use tempfile::TempPath;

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
    pub(crate) format: u32,
    pub(crate) path: TempPath,
}

impl Staged {
    pub(crate) fn open(&self) -> Result<Segment<File>, SegmentError> {
        Segment::open(File::open(&self.path)?)
    }
}

/// Verifies a segment, and returns the store format that its blocks need.
pub(crate) fn verify_segment(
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

/// Writes, registers, rewrites and deletes segment files.
pub(crate) struct SegmentWriter {
    db: Arc<Database>,
    chain: Arc<Chain>,
    segments: Arc<Segments>,
    /// The settings at the last step of sealing.
    settings: Mutex<Sealing>,
}

impl SegmentWriter {
    pub(crate) fn new(db: &Arc<Database>, chain: &Arc<Chain>, segments: &Arc<Segments>) -> Self {
        Self {
            db: Arc::clone(db),
            chain: Arc::clone(chain),
            segments: Arc::clone(segments),
            settings: Mutex::default(),
        }
    }

    /// Returns the settings of the last step of sealing.
    pub(crate) fn settings(&self) -> Sealing {
        *lock(&self.settings)
    }

    pub(crate) fn set_settings(&self, settings: Sealing) {
        *lock(&self.settings) = settings;
    }

    /// Returns true if a restore is writing the segments. The store has no genesis until it has
    /// finished.
    pub(crate) fn is_restoring(&self) -> Result<bool, StorageError> {
        Ok(self.chain.chain_id()?.is_none())
    }

    /// Starts a segment in a temporary file, in the newest allowed block version.
    pub(crate) fn create_segment(&self) -> Result<NewSegment, StorageError> {
        let version = self.chain.block_version()?;
        let (output, path) = self.create_temporary().map_err(|e| self.db.io_failed(e))?;
        Ok(NewSegment { writer: Writer::with_version(output, version), version, path })
    }

    /// Creates a file beside the segments, which the next start deletes unless it is renamed.
    pub(crate) fn create_temporary(&self) -> io::Result<(BufWriter<Output>, TempPath)> {
        match fs::create_dir(self.db.path.join(SEGMENTS)) {
            Err(error) if error.kind() == ErrorKind::AlreadyExists => {}
            created => created?,
        }

        let id = self.segments.next_id.fetch_add(1, Ordering::Relaxed);
        let path = self.segments.segment_path(&format!("{id}{TEMPORARY}"));
        let file = File::options().read(true).write(true).create_new(true).open(&path)?;
        let output = BufWriter::with_capacity(WRITE_BUFFER, Output::new(file));
        Ok((output, TempPath::try_from_path(path)?))
    }

    /// Renames a temporary file durably.
    pub(crate) fn persist(&self, path: TempPath, name: &str) -> Result<(), StorageError> {
        path.persist(self.segments.segment_path(name)).map_err(|e| self.db.io_failed(e.error))?;
        for directory in [&self.db.path.join(SEGMENTS), &self.db.path] {
            File::open(directory)
                .and_then(|opened| opened.sync_all())
                .map_err(|e| self.db.io_failed(e))?;
        }
        Ok(())
    }

    /// Returns the error for a segment that could not be written, or failed its read-back.
    pub(crate) fn segment_write_failed(&self, error: SegmentError) -> StorageError {
        StorageError::Seal { path: self.db.path.clone(), what: error.to_string() }
    }

    /// Syncs a new segment, reads all of it back from the disk, and passes each block to `check`.
    pub(crate) fn stage_segment(
        &self,
        new: NewSegment,
        check: impl FnMut(&Block) -> Result<(), SegmentError>,
    ) -> Result<Staged, StorageError> {
        let failed = |error| self.segment_write_failed(error);
        let (writer, info) = new.writer.finish().map_err(failed)?;
        let output = writer.into_inner().map_err(|e| self.db.io_failed(e.into_error()))?;
        let file = output.finish().map_err(|e| self.db.io_failed(e))?;
        let format = Segment::open(file)
            .and_then(|segment| verify_segment(&segment, check))
            .map_err(failed)?;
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

    /// Renames a staged segment, enters it in the catalog, and commits `batch` with its catalog
    /// row.
    ///
    /// The batch is synced if `sync` is set or other segments are replaced. Otherwise a crash may
    /// undo it, and leave the file as an orphan.
    pub(crate) fn register(
        &self,
        Staged { info, format, path }: Staged,
        mut batch: WriteBatch,
        sync: bool,
        _pruning: &MutexGuard<'_, ()>,
    ) -> Result<(), StorageError> {
        let replaced = self.replaced_by(&info)?;
        let new_name = name(&info);
        self.db.raise_format(format)?;
        self.persist(path, &new_name)?;
        let family = self.db.family(METADATA)?;
        replaced.iter().for_each(|old| batch.delete_cf(&family, key(old.last)));
        batch.put_cf(&family, key(info.last), encode(&info));

        let new = [Arc::new(info)];
        self.segments.catalog().replace(&replaced, &new);
        let committed = if sync || !replaced.is_empty() {
            self.db.commit_catalog(batch)
        } else {
            self.db.commit_unsynced(batch)
        };

        // RocksDB may resume after a full disk, and later batches must build on its rows.
        committed.inspect_err(|_| self.segments.catalog().replace(&new, &replaced))?;
        for old in &replaced {
            lock(&self.segments.open).remove(&old.last);
            if name(old) != new_name {
                remove(&self.segments.segment_path(&name(old)))
                    .map_err(|e| self.db.io_failed(e))?;
            }
        }
        Ok(())
    }

    /// Returns the segments that overlap a new one. Fails unless the new one contains all their
    /// retained records.
    pub(crate) fn replaced_by(
        &self,
        info: &SegmentInfo,
    ) -> Result<Vec<Arc<SegmentInfo>>, StorageError> {
        let replaced: Vec<_> = {
            let catalog = self.segments.catalog();
            catalog.since(info.first).take_while(|old| old.first <= info.last).cloned().collect()
        };

        let first_kept = self.chain.pruned().unwrap_or_default();
        let exceeds =
            |old: &SegmentInfo| old.first.max(first_kept) < info.first || old.last > info.last;
        if let Some(old) = replaced.iter().find(|old| exceeds(old)) {
            let what = format!("{} overlaps {}", name(info), name(old));
            return Err(StorageError::Seal { path: self.db.path.clone(), what });
        }
        Ok(replaced)
    }

    /// Deletes the segments that end at or before the record `last`.
    pub(crate) fn delete_segments_up_to(
        &self,
        last: Sequence,
        _pruning: &MutexGuard<'_, ()>,
    ) -> Result<(), StorageError> {
        let pruned: Vec<_> = {
            let catalog = self.segments.catalog();
            catalog.since(Sequence(0)).take_while(|info| info.last <= last).cloned().collect()
        };
        if pruned.is_empty() {
            return Ok(());
        }

        let mut batch = WriteBatch::default();
        let family = self.db.family(METADATA)?;
        pruned.iter().for_each(|info| batch.delete_cf(&family, key(info.last)));
        self.db.commit_catalog(batch)?;

        for info in pruned {
            self.segments.catalog().remove(info.last);
            lock(&self.segments.open).remove(&info.last);
            remove(&self.segments.segment_path(&name(&info))).map_err(|e| self.db.io_failed(e))?;
        }
        Ok(())
    }

    /// Rewrites the oldest segment without its pruned records, if the disk has space for a copy. A
    /// damaged segment is skipped: it is either deleted as a whole later, or trimmed once it is
    /// healed.
    pub(crate) fn trim_oldest_segment(&self) -> Result<(), StorageError> {
        let Some(first) = self.chain.pruned() else { return Ok(()) };
        if self.segments.damaged_segments().first().is_some_and(|damaged| damaged.first < first) {
            return Ok(());
        }
        undamaged(self.trim_before(first).map(Some)).map(drop)
    }

    fn trim_before(&self, first: Sequence) -> Result<(), StorageError> {
        let segment = self.segments.segment(first)?.filter(|segment| segment.entry.first < first);
        let Some(segment) = segment else { return Ok(()) };
        let free = self.db.free_bytes().map_err(|e| self.db.io_failed(e))?;
        let reserve = self.settings().reserve;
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
                let block = block.map_err(|e| self.segments.segment_failed(&segment.entry, e))?;
                let version = new.version.max(block.version());
                let appended = block.transcode(version).and_then(|block| new.writer.append(&block));
                appended.map_err(|e| self.segment_write_failed(e))?;
            }
            self.stage_segment(new, |_| Ok(()))
        };

        let staged = background::run(copy).map_err(|e| self.db.io_failed(e))??;
        let pruning = self.chain.lock_pruning();
        if self.segments.catalog().containing(first) != Some(&segment.entry) {
            // It was replaced meanwhile. The next trim takes the new segment.
            return Ok(());
        }
        self.install_segment(staged, WriteBatch::default(), &pruning)
    }
}
