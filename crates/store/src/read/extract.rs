//! Reads the pages of an extract. A page depends only on its records, so all nodes return the same
//! pages.

use super::History;
use crate::error::StorageError;
use cretoai_erasure::Masks;
use cretoai_types::Hash;
use cretoai_verify::extract::{Cursor, Page, Scope};

impl History {
    /// Returns the page of an extract that starts at the cursor `at`, or `None` if the store lacks
    /// one of its records.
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
