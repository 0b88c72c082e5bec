//! The pages of an extract. A page depends only on its records, so all nodes cut it alike.

use super::History;
use crate::error::StorageError;
use cretoai_erasure::Masks;
use cretoai_types::Hash;
use cretoai_verify::extract::{Cursor, Page, Scope};

impl History {
    /// The frames of an extract from a cursor on, or nothing if a record is not here.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn extract_page(
        &self,
        chain_id: Hash,
        masks: &Masks,
        scope: &Scope,
        at: Cursor,
    ) -> Result<Option<Page>, StorageError> {
        cretoai_ledger::extract_page(&self.source(chain_id), masks, scope, at)
    }
}
