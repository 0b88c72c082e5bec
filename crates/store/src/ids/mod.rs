//! The id index of sealed records, from protocol 3 on. An executed payload has a short hash in an
//! id file instead of a row in `payloads`. Adjacent files are merged like the runs of an LSM tree,
//! so a lookup reads few of them however many segments there are.
//!
//! | where | what |
//! |---|---|
//! | file `segments/FIRST-LAST.ids` | see `file` |
//! | `metadata`, byte 253 and the last sequence | the [`file::IdFileInfo`] of that file |
//!
//! Invariants:
//!
//! - A file lists every payload that executed in its range of records, and no ranges overlap.
//! - A row is dropped only after a file that covers it was synced, read back and registered
//!   durably. A reader that tries the row first and the files second therefore misses nothing.
//! - A range stays registered while it has a retained record. If its file is lost it is a *gap*:
//!   no id that may be in its records is reported as unknown until the file is rebuilt from the
//!   segments.
//! - A turn of the engine reads no id file, so a gap never stops consensus.

pub(crate) mod build;
pub(crate) mod catalog;
pub(crate) mod file;
pub(crate) mod replayed;
mod sweep;

use crate::{
    chain::Chain,
    db::Database,
    error::StorageError,
    schema::{PAYLOADS, rows::Location},
    sealed::Segments,
};
use catalog::{IdCatalog, IdFile, containing};
use cretoai_types::{Hash, Outcome, Payload, Sequence};
use file::{Entry, short_hash};
use std::sync::{Arc, Mutex};
use sweep::IdSweep;

/// The index from a payload id to its location: the rows in `payloads`, and the id files.
pub struct IdIndex {
    db: Arc<Database>,
    chain: Arc<Chain>,
    segments: Arc<Segments>,
    pub(crate) catalog: IdCatalog,
    id_sweep: Mutex<IdSweep>,
}

impl IdIndex {
    pub(crate) fn new(
        db: &Arc<Database>,
        chain: &Arc<Chain>,
        segments: &Arc<Segments>,
        catalog: IdCatalog,
    ) -> Self {
        Self {
            db: Arc::clone(db),
            chain: Arc::clone(chain),
            segments: Arc::clone(segments),
            catalog,
            id_sweep: Mutex::default(),
        }
    }

    /// Returns the index row of a payload in a retained record. Reads no id file and no segment.
    pub(crate) fn location_row(&self, id: &Hash) -> Result<Option<Location>, StorageError> {
        let Some(location) = self.db.get::<Location>(PAYLOADS, &id.0)? else { return Ok(None) };
        let base = self.chain.base()?.map_or(Sequence(0), |base| base.sequence);
        Ok(Some(location).filter(|location| location.sequence > base))
    }

    /// Returns the column family of the index rows.
    pub(crate) fn rows(&self) -> Result<Arc<rocksdb::BoundColumnFamily<'_>>, StorageError> {
        self.db.family(PAYLOADS)
    }

    /// Returns true if a payload may have executed in a record that is not retained.
    pub(crate) fn may_have_executed_before_base(
        &self,
        payload: &Payload,
    ) -> Result<bool, StorageError> {
        Ok(self.chain.base()?.is_some_and(|base| base.may_have_executed(payload)))
    }

    /// Returns the number of files that a lookup of an unknown id reads.
    #[must_use]
    pub fn id_file_count(&self) -> usize {
        self.catalog.files().len()
    }

    /// Returns the entries of an id file that match the short hash of `id`. They may belong to
    /// other payloads.
    pub(crate) fn hits(&self, file: &IdFile, id: &Hash) -> Result<Vec<Entry>, StorageError> {
        self.read_id_file(file, |opened| {
            let fences = match file.fences.get() {
                Some(fences) => fences,
                None => {
                    let fences = file.info.fences(&opened)?;
                    file.fences.get_or_init(|| fences)
                }
            };
            file.info.find(&opened, fences, short_hash(id))
        })
    }

    /// Returns true if the index lists an executed payload at its position. A gap passes, because
    /// [`Self::check_id_files`] reports it once for all its payloads.
    pub(crate) fn is_indexed(
        &self,
        id: &Hash,
        sequence: Sequence,
        index: u32,
    ) -> Result<bool, StorageError> {
        let row = self.location_row(id)?;
        let files = self.catalog.files();
        let is_in_row = row.is_some_and(|row| (row.sequence, row.index) == (sequence, index));
        let Some(file) = containing(&files, sequence) else { return Ok(is_in_row) };

        if !is_in_row && row.is_some_and(|row| row.outcome == Outcome::Executed) {
            return Ok(false);
        }

        match self.hits(file, id) {
            Err(StorageError::IdGap { .. }) => Ok(true),
            hits => Ok(hits?.contains(&Entry { hash: short_hash(id), sequence, index })),
        }
    }
}
