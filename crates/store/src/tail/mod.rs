//! The *tail* holds the newest records and vertices as turns write them, until they are sealed into
//! segments or pruned.

pub(crate) mod keys;
pub(crate) mod lanes;
pub(crate) mod page_cache;
pub(crate) mod recent;
pub(crate) mod vertex_files;

use crate::{
    db::Database,
    error::StorageError,
    schema::{FINALIZED, rows::Finalized},
};
use cretoai_types::{Sequence, decode_first};
use std::sync::Arc;
use vertex_files::VertexFiles;

/// The vertices and records that are not sealed yet, in rows and in vertex files.
pub struct Tail {
    db: Arc<Database>,
    pub(crate) vertex_files: VertexFiles,
}

impl Tail {
    pub(crate) fn new(db: &Arc<Database>, vertex_files: VertexFiles) -> Self {
        Self { db: Arc::clone(db), vertex_files }
    }

    /// Returns the decision of `sequence` without its outcomes, if it is in the tail.
    pub(crate) fn tail_decision(
        &self,
        sequence: Sequence,
    ) -> Result<Option<Finalized<()>>, StorageError> {
        let row =
            self.db.rocks.get_pinned_cf(&self.db.family(FINALIZED)?, sequence.0.to_be_bytes());
        let row = row.map_err(|e| self.db.failed(e))?;
        row.map(|row| decode_first(&mut &*row).map_err(|e| self.db.unreadable(&e))).transpose()
    }

    /// Returns the first record in the tail at or after `from`.
    pub(crate) fn next_row(&self, from: Sequence) -> Result<Option<Sequence>, StorageError> {
        let mut rows = self.db.rocks.raw_iterator_cf(&self.db.family(FINALIZED)?);
        rows.seek(from.0.to_be_bytes());
        rows.status().map_err(|e| self.db.failed(e))?;
        Ok(rows.key().and_then(<[u8]>::last_chunk).map(|key| Sequence(u64::from_be_bytes(*key))))
    }
}
