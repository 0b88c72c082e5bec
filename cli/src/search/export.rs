//! When a search reads an export instead of its next page.

use cretoai_client::{Entries, Export};
use cretoai_search::TableFormat;

/// The most pages between two attempts.
const MAX_BACKOFF_PAGES: u32 = 32;

/// Attempts back off, because each costs a server up to two pages. Every large event ends
/// the frames.
pub(super) struct Exporter {
    format: TableFormat,
    columns: Vec<String>,
    /// The pages to read before the next attempt, and after it.
    pages_left: u32,
    backoff: u32,
}

impl Exporter {
    pub(super) const fn new(format: TableFormat, columns: Vec<String>) -> Self {
        Self { format, columns, pages_left: 1, backoff: 0 }
    }

    /// Call it before each page.
    pub(super) async fn attempt<'a>(&mut self, entries: &'a mut Entries) -> Option<Export<'a>> {
        if self.pages_left > 0 {
            self.pages_left -= 1;
            return None;
        }
        self.pages_left = self.backoff;
        self.backoff = MAX_BACKOFF_PAGES.min(2 * self.backoff + 1);
        entries.export(self.format.name(), &self.columns).await
    }
}
