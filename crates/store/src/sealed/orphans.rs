//! Segment files without a catalog row. A crash leaves harmless ones. After the loss of a WAL they
//! may be the only copy of certified records, so one is deleted only once it is proven redundant.

use crate::{CONSENSUS, Storage, StorageError, consensus::votes::STATE, recovery::files::SEGMENTS};
use cretoai_archive::Segment;
use cretoai_types::{ChainState, Sequence};
use std::fs::{self, File};

/// Appended to the name of a file that is kept, so that no new segment overwrites it.
const KEPT: &str = ".orphan";

/// The last record of a segment file, by its name, which outlasts damage to the trailer.
fn last_of(name: &str) -> Option<Sequence> {
    let range = name.trim_end_matches(KEPT).strip_suffix(".segment")?;
    range.split_once('-')?.1.parse().ok().map(Sequence)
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
            .filter_map(|it| last_of(it))
            .max()
            .filter(|it| *it > newest))
    }

    /// Fails if segments show that synced writes are lost. A learner copies history without a WAL,
    /// so there a crash explains them.
    pub(crate) fn check_lost_wal(&self) -> Result<(), StorageError> {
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

    /// Whether an unregistered file is a segment whose records may exist nowhere else in the store.
    fn is_last_copy(&self, name: &str, last: Sequence) -> Result<bool, StorageError> {
        if last > self.newest_expected()? {
            return Ok(true);
        }
        if self.genesis()?.is_none() {
            return Ok(name.ends_with(KEPT));
        }
        let file = File::open(self.segment_path(name)).map_err(|e| self.in_folder(e))?;
        Ok(match (Segment::open(file), self.record_at(last)) {
            (Ok(orphan), Ok(Some(stored))) => {
                let covering = self.segments().into_iter();
                let mut covering =
                    covering.filter(|it| it.first <= last && orphan.info().first <= it.last);
                stored.chain_hash != orphan.info().chain_hash
                    || covering.any(|it| {
                        self.segment(it.last)
                            .map_or(true, |it| it.is_some_and(|it| it.verify(|_| Ok(())).is_err()))
                    })
            }
            (_, Err(_)) => true,
            // Retention was deleting it, or its write was interrupted.
            _ => name.ends_with(KEPT),
        })
    }

    /// Deletes an unregistered segment if it is redundant, and otherwise sets it aside.
    pub(super) fn dispose_of_orphan(&self, name: &str) -> Result<(), StorageError> {
        let Some(last) = last_of(name) else { return Ok(()) };
        let path = self.segment_path(name);
        if !self.is_last_copy(name, last)? {
            return fs::remove_file(path).map_err(|e| self.in_folder(e));
        }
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
