//! Handles *orphans*: segment files without a catalog row.
//!
//! A crash leaves harmless ones. After the loss of a WAL they may be the only copy of certified
//! records, so an orphan is deleted only once it is proven redundant.

use crate::{
    chain::{Chain, signer::Signer},
    db::Database,
    error::StorageError,
    read::History,
    reclaim::Reclaimer,
    recovery::files::{SEGMENTS, remove},
    schema::{CONSENSUS, keys::STATE},
    sealed::{
        Segments,
        files::{SegmentWriter, Staged, verify_segment},
        names::{EXTENSION, KEPT, TEMPORARY, name, range_of},
    },
};
use cretoai_archive::{Segment, SegmentInfo};
use cretoai_types::{ChainState, Sequence};
use rocksdb::WriteBatch;
use std::{
    collections::BTreeSet,
    fs::{self, File},
    path::PathBuf,
    sync::{
        Arc, MutexGuard,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
};
use tempfile::TempPath;

/// Adopts, keeps or deletes the segment files that have no catalog row.
pub struct Orphans {
    db: Arc<Database>,
    chain: Arc<Chain>,
    signer: Arc<Signer>,
    segments: Arc<Segments>,
    segment_writer: Arc<SegmentWriter>,
    history: Arc<History>,
    reclaimer: Arc<Reclaimer>,
    /// Whether an orphan was set aside when the store was opened, and may still be there.
    has_orphans: AtomicBool,
}

impl Orphans {
    pub(crate) fn new(
        db: &Arc<Database>,
        chain: &Arc<Chain>,
        signer: &Arc<Signer>,
        segments: &Arc<Segments>,
        segment_writer: &Arc<SegmentWriter>,
        history: &Arc<History>,
        reclaimer: &Arc<Reclaimer>,
    ) -> Self {
        Self {
            db: Arc::clone(db),
            chain: Arc::clone(chain),
            signer: Arc::clone(signer),
            segments: Arc::clone(segments),
            segment_writer: Arc::clone(segment_writer),
            history: Arc::clone(history),
            reclaimer: Arc::clone(reclaimer),
            has_orphans: AtomicBool::default(),
        }
    }

    /// Deletes the redundant files that a crash left, and reports missing ones as damaged.
    ///
    /// A file with records of a missing segment may be their only copy, so it is never deleted. It
    /// is there if the batch that registered a merge was lost after its sources were deleted.
    pub(crate) fn open_segments(&self) -> Result<(), StorageError> {
        let pruning = self.chain.lock_pruning();
        self.reclaimer.free_segments(&pruning)?;
        let mut orphans: BTreeSet<String> = self.segments.segment_names()?.into_iter().collect();
        let mut missing = self.segments.list();
        missing.retain(|info| !orphans.remove(&name(info)));

        for orphan in &orphans {
            let path = self.segments.segment_path(orphan);
            let is_needed = |segment: &Segment<File>| {
                let info = segment.info();
                let overlaps =
                    |lost: &SegmentInfo| lost.first <= info.last && info.first <= lost.last;
                name(info) == *orphan && missing.iter().any(overlaps)
            };

            let file = (!missing.is_empty() && orphan.ends_with(EXTENSION))
                .then(|| File::open(&path))
                .transpose();
            match file.map_err(|e| self.db.io_failed(e))?.map(Segment::open) {
                Some(Ok(segment)) if is_needed(&segment) => self.adopt(&segment, path, &pruning)?,
                _ if orphan.ends_with(TEMPORARY) => {
                    remove(&path).map_err(|e| self.db.io_failed(e))?
                }
                _ => self.dispose_of_orphan(orphan)?,
            }
        }

        for info in missing.iter().filter(|info| self.segments.is_registered(info)) {
            self.segments.segment_damaged(info, "the file is missing".to_owned());
        }
        Ok(())
    }

    /// Registers an orphan, if it is intact and replaces whole segments of this chain.
    fn adopt(
        &self,
        orphan: &Segment<File>,
        path: PathBuf,
        pruning: &MutexGuard<'_, ()>,
    ) -> Result<(), StorageError> {
        let info = orphan.info().clone();
        let replaced = self.segment_writer.replaced_by(&info).unwrap_or_default();
        let fits = replaced.first().is_some_and(|old| old.first <= info.first)
            && replaced.last().is_some_and(|old| old.chain_hash == info.chain_hash);
        let Some(Ok(format)) = fits.then(|| verify_segment(orphan, |_| Ok(()))) else {
            return Ok(());
        };

        tracing::warn!(file = %path.display(), "registering a file in place of missing segments");
        let mut path = TempPath::try_from_path(path).map_err(|e| self.db.io_failed(e))?;
        path.disable_cleanup(true);
        self.segment_writer.install_segment(
            Staged { info, format, path },
            WriteBatch::default(),
            pruning,
        )
    }

    /// Returns the newest record that the database has, or that a running restore will import.
    fn newest_expected(&self) -> Result<Sequence, StorageError> {
        if let Some(state) = self.db.get::<ChainState>(CONSENSUS, STATE)? {
            return Ok(state.sequence);
        }
        let end = self.chain.restored()?.and_then(|(mut lineage, _)| lineage.0.pop()?.checkpoint);
        Ok(self.chain.opening()?.max(end.map_or(Sequence(0), |end| end.state.sequence)))
    }

    /// Returns the newest record that is in a segment file but not in the database. A validator
    /// must not sign before it has executed that record again, or it could help to decide a
    /// conflicting one.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn lost_records(&self) -> Result<Option<Sequence>, StorageError> {
        let newest = self.newest_expected()?;
        let names = self.segments.segment_names()?;
        let last_in_files = names.iter().filter_map(|name| Some(range_of(name)?.1)).max();
        Ok(last_in_files.filter(|last| *last > newest))
    }

    /// Fails if the segment files show that synced writes are lost. A learner is exempt: it copies
    /// history without a WAL, so a crash explains the difference.
    pub(crate) fn check_lost_wal(&self) -> Result<(), StorageError> {
        let names = self.segments.segment_names()?;
        if let Some(name) = names.iter().find(|name| name.ends_with(KEPT) && self.contradicts(name))
        {
            return Err(self.db.damaged(format!("{SEGMENTS}/{name} holds another history")));
        }

        let Some(last) = self.lost_records()? else { return Ok(()) };
        if let Some(signed) = self.chain.genesis()? {
            let epoch = self.chain.state(&signed.genesis)?.epoch;
            let validators = self.chain.validators_of(&signed.genesis, epoch)?;
            let mut owners = validators
                .members
                .iter()
                .map(|member| self.signer.is_owned_by(member.key.fingerprint()));
            if owners.all(|is_owner| matches!(is_owner, Ok(false))) {
                return Ok(());
            }
        }

        Err(self.db.damaged(format!(
            "a WAL is lost, and with it the newest signatures of this node: the database ends at \
             record {}, but {SEGMENTS}/ has certified records up to {last}",
            self.newest_expected()?
        )))
    }

    /// Returns true if a file ends with another chain hash than the store has for that record.
    fn contradicts(&self, name: &str) -> bool {
        let orphan = File::open(self.segments.segment_path(name))
            .ok()
            .and_then(|file| Segment::open(file).ok());
        orphan.is_some_and(|orphan| {
            let stored = self.history.record_at(orphan.info().last).ok().flatten();
            stored.is_some_and(|stored| stored.chain_hash != orphan.info().chain_hash)
        })
    }

    /// Returns true if the store has an intact copy of every retained record of an orphan.
    fn is_redundant(
        &self,
        name: &str,
        (first, last): (Sequence, Sequence),
    ) -> Result<bool, StorageError> {
        if last > self.newest_expected()? {
            return Ok(false);
        }

        let Some(chain_id) = self.chain.chain_id()? else { return Ok(!name.ends_with(KEPT)) };
        let retained = first.max(self.chain.first()?).0..=last.0;
        if retained.is_empty() {
            // Retention was deleting this file. One that was set aside stays, because it can no
            // longer be compared with the store.
            return Ok(!name.ends_with(KEPT));
        }

        Ok(!self.contradicts(name)
            && retained
                .map(Sequence)
                .all(|sequence| self.history.sound_decision(chain_id, sequence, None).is_ok()))
    }

    /// Checks the orphans that were set aside again, once the node has caught up with them, and
    /// deletes the redundant ones.
    pub(super) fn release_orphans(&self) -> Result<(), StorageError> {
        if !self.has_orphans.load(Relaxed) || self.lost_records()?.is_some() {
            return Ok(());
        }

        let names = self.segments.segment_names()?;
        names
            .iter()
            .filter(|name| name.ends_with(KEPT))
            .try_for_each(|name| self.dispose_of_orphan(name))?;
        self.has_orphans.store(false, Relaxed);
        Ok(())
    }

    /// Deletes an unregistered segment if it is redundant, and otherwise sets it aside.
    fn dispose_of_orphan(&self, name: &str) -> Result<(), StorageError> {
        let Some(range) = range_of(name) else { return Ok(()) };
        let path = self.segments.segment_path(name);
        if self.is_redundant(name, range)? {
            return fs::remove_file(path).map_err(|e| self.db.io_failed(e));
        }

        self.has_orphans.store(true, Relaxed);
        tracing::warn!(file = %path.display(), "keeping a segment whose records the database lacks");
        if name.ends_with(KEPT) {
            return Ok(());
        }

        let mut kept = format!("{name}{KEPT}");
        while self.segments.segment_path(&kept).exists() {
            kept += KEPT;
        }
        fs::rename(path, self.segments.segment_path(&kept)).map_err(|e| self.db.io_failed(e))
    }
}
