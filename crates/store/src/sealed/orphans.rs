//! Segment files without a catalog row. A crash leaves harmless ones. After the loss of a WAL they
//! may be the only copy of certified records, so one is deleted only once it is proven redundant.

use crate::{CONSENSUS, Storage, StorageError, consensus::votes::STATE, recovery::files::SEGMENTS};
use cretoai_archive::Segment;
use cretoai_types::{ChainState, Sequence};
use std::{
    fs::{self, File},
    sync::atomic::Ordering::Relaxed,
};

/// Appended to the name of a file that is kept, so that no new segment overwrites it.
const KEPT: &str = ".orphan";

/// The records of a segment file, by its name, which outlasts damage to the trailer.
pub(crate) fn range_of(name: &str) -> Option<(Sequence, Sequence)> {
    let (first, last) = name.trim_end_matches(KEPT).strip_suffix(".segment")?.split_once('-')?;
    Some((Sequence(first.parse().ok()?), Sequence(last.parse().ok()?)))
}

impl Storage {
    /// The newest record that the database has, or that a running restore will bring.
    fn newest_expected(&self) -> Result<Sequence, StorageError> {
        if let Some(state) = self.get::<ChainState>(CONSENSUS, STATE)? {
            return Ok(state.sequence);
        }
        let end = self.restored()?.and_then(|(mut lineage, _)| lineage.0.pop()?.checkpoint);
        Ok(self.opening()?.max(end.map_or(Sequence(0), |end| end.state.sequence)))
    }

    /// The newest record that is in a segment file but not in the database. A validator must not
    /// sign before it has executed that record again, or it could help to decide another one.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn lost_records(&self) -> Result<Option<Sequence>, StorageError> {
        let newest = self.newest_expected()?;
        Ok(self
            .segment_names()?
            .iter()
            .filter_map(|it| Some(range_of(it)?.1))
            .max()
            .filter(|it| *it > newest))
    }

    /// Fails if segments show that synced writes are lost. A learner copies history without a WAL,
    /// so there a crash explains them.
    pub(crate) fn check_lost_wal(&self) -> Result<(), StorageError> {
        let names = self.segment_names()?;
        if let Some(name) = names.iter().find(|it| it.ends_with(KEPT) && self.contradicts(it)) {
            return Err(self.damaged(format!("{SEGMENTS}/{name} holds another history")));
        }
        let Some(last) = self.lost_records()? else { return Ok(()) };
        if let Some(signed) = self.genesis()? {
            let validators =
                self.validators_of(&signed.genesis, self.state(&signed.genesis)?.epoch)?;
            let mut owners =
                validators.members.iter().map(|it| self.is_owned_by(it.key.fingerprint()));
            if owners.all(|is_owner| matches!(is_owner, Ok(false))) {
                return Ok(());
            }
        }
        Err(self.damaged(format!(
            "a WAL is lost, and with it the newest signatures of this node: the database ends at \
             record {}, but {SEGMENTS}/ has certified records up to {last}",
            self.newest_expected()?
        )))
    }

    /// Whether a file ends with another chain hash than the database has there.
    fn contradicts(&self, name: &str) -> bool {
        let orphan = File::open(self.segment_path(name)).ok().and_then(|it| Segment::open(it).ok());
        orphan.is_some_and(|orphan| {
            let stored = self.record_at(orphan.info().last).ok().flatten();
            stored.is_some_and(|stored| stored.chain_hash != orphan.info().chain_hash)
        })
    }

    /// Whether the store has an intact copy of every retained record of an unregistered file.
    fn is_redundant(
        &self,
        name: &str,
        (first, last): (Sequence, Sequence),
    ) -> Result<bool, StorageError> {
        if last > self.newest_expected()? {
            return Ok(false);
        }
        let Some(chain_id) = self.chain_id()? else { return Ok(!name.ends_with(KEPT)) };
        let retained = first.max(self.first()?).0..=last.0;
        if retained.is_empty() {
            // Retention was deleting it. A file that was kept can no longer be compared.
            return Ok(!name.ends_with(KEPT));
        }
        Ok(!self.contradicts(name)
            && retained.map(Sequence).all(|it| self.sound_decision(chain_id, it, None).is_ok()))
    }

    /// Looks at the kept files once more when the node has caught up with them.
    pub(super) fn release_orphans(&self) -> Result<(), StorageError> {
        if !self.segments.has_orphans.load(Relaxed) || self.lost_records()?.is_some() {
            return Ok(());
        }
        let names = self.segment_names()?;
        names
            .iter()
            .filter(|it| it.ends_with(KEPT))
            .try_for_each(|it| self.dispose_of_orphan(it))?;
        self.segments.has_orphans.store(false, Relaxed);
        Ok(())
    }

    /// Deletes an unregistered segment if it is redundant, and otherwise sets it aside.
    pub(super) fn dispose_of_orphan(&self, name: &str) -> Result<(), StorageError> {
        let Some(range) = range_of(name) else { return Ok(()) };
        let path = self.segment_path(name);
        if self.is_redundant(name, range)? {
            return fs::remove_file(path).map_err(|e| self.in_folder(e));
        }
        self.segments.has_orphans.store(true, Relaxed);
        tracing::warn!(file = %path.display(), "keeping a segment whose records the database lacks");
        if name.ends_with(KEPT) {
            return Ok(());
        }
        let mut kept = format!("{name}{KEPT}");
        while self.segment_path(&kept).exists() {
            kept += KEPT;
        }
        fs::rename(path, self.segment_path(&kept)).map_err(|e| self.in_folder(e))
    }
}
