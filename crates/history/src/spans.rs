//! Numbers the spans of a catalog by position, oldest first. The spans in a page of a manifest are
//! loaded on first use, so that opening a large archive reads few pages.

use cretoai_bucket::{BackupError, inventory::Span};
use cretoai_erasure::Masks;
use futures::future::join_all;
use std::{ops::Range, sync::Arc};
use tokio::sync::OnceCell;

/// The pages that are read at a time during a scan.
const READAHEAD: usize = 16;

/// One span of a sparse inventory: an object, or a page of a manifest that lists many.
struct Entry {
    /// The position of its first object.
    position: usize,
    span: Span,
    /// The spans of its objects, if it is a page.
    parts: OnceCell<Vec<Span>>,
}

/// One span for each object, oldest first.
pub(crate) struct Spans {
    entries: Vec<Entry>,
    len: usize,
    masks: Arc<Masks>,
}

/// Gives a span the digest of its masks. That renames its summary and filters, so that those with
/// hidden content are not read.
fn masked(span: Span, masks: &Masks) -> Span {
    Span { masked: masks.digest(span.first..=span.last).map(Box::new), ..span }
}

impl Spans {
    pub(crate) fn new(spans: Vec<Span>, masks: Arc<Masks>) -> Self {
        let mut entries = Vec::with_capacity(spans.len());
        let mut len = 0;
        for span in spans {
            let position = len;
            len += span.objects();
            entries.push(Entry { position, span: masked(span, &masks), parts: OnceCell::new() });
        }
        Self { entries, len, masks }
    }

    pub(crate) const fn len(&self) -> usize {
        self.len
    }

    /// Returns true if some spans are loaded on first use.
    pub(crate) fn is_sparse(&self) -> bool {
        self.entries.len() < self.len
    }

    /// Returns the spans of an entry's objects, and loads them if the entry is a page.
    async fn parts<'a>(&self, entry: &'a Entry) -> Result<&'a [Span], BackupError> {
        if entry.span.page().is_none() {
            return Ok(std::slice::from_ref(&entry.span));
        }

        let load = || async {
            let parts = entry.span.load().await?.into_iter();
            Ok::<_, BackupError>(parts.map(|span| masked(span, &self.masks)).collect())
        };
        Ok(entry.parts.get_or_try_init(load).await?)
    }

    /// Returns the spans of the entry at `index`. If the two pages on one side are loaded, a scan
    /// is coming from there, so this reads ahead on the other side.
    async fn parts_at(&self, index: usize) -> Result<&[Span], BackupError> {
        let earlier = &self.entries[..index];
        let entry = &self.entries[index];
        let later = &self.entries[index + 1..];
        if entry.span.page().is_some() && !entry.parts.initialized() {
            let are_loaded = |pair: &[Entry; 2]| pair.iter().all(|entry| entry.parts.initialized());
            let ahead = |pair: Option<&[Entry; 2]>| {
                if pair.is_some_and(are_loaded) { READAHEAD } else { 0 }
            };

            let start = index.saturating_sub(ahead(later.first_chunk()));
            let end = self.entries.len().min(index + 1 + ahead(earlier.last_chunk()));

            // The failure of another page is reported once that page is needed.
            let reads = self.entries[start..end].iter().map(|entry| self.parts(entry));
            return join_all(reads).await.swap_remove(index - start);
        }
        self.parts(entry).await
    }

    /// Returns the index of the entry that contains `position`.
    fn index_of(&self, position: usize) -> usize {
        self.entries.partition_point(|entry| entry.position <= position).saturating_sub(1)
    }

    /// Returns the span at a position, which must be less than [`Self::len`].
    pub(crate) async fn get(&self, position: usize) -> Result<&Span, BackupError> {
        let index = self.index_of(position);
        Ok(&self.parts_at(index).await?[position - self.entries[index].position])
    }

    /// Returns the span of the page that has a position, or else that of its object. It reads
    /// nothing.
    pub(crate) fn enclosing(&self, position: usize) -> &Span {
        &self.entries[self.index_of(position)].span
    }

    /// Returns the positions of the pages and other spans that have records from `first` to `last`.
    /// It reads nothing.
    pub(crate) fn enclosing_range(&self, first: u64, last: u64) -> Range<usize> {
        let position =
            |index| self.entries.get(index).map_or(self.len, |entry: &Entry| entry.position);
        let start = self.entries.partition_point(|entry| entry.span.last < first);
        let end = self.entries.partition_point(|entry| entry.span.first <= last);
        position(start)..position(end)
    }

    /// Returns copies of the spans at these positions.
    pub(crate) async fn cloned(&self, positions: Range<usize>) -> Result<Vec<Span>, BackupError> {
        let mut spans = Vec::with_capacity(positions.len());
        for position in positions {
            spans.push(self.get(position).await?.clone());
        }
        Ok(spans)
    }

    /// Returns true if the span at `position` is known to be unreadable.
    pub(crate) fn has_fault(&self, position: usize) -> bool {
        self.entries[self.index_of(position)].span.fault.is_some()
    }

    /// Returns the number of spans that end before `sequence`.
    async fn count_before(&self, sequence: u64) -> Result<usize, BackupError> {
        let index = self.entries.partition_point(|entry| entry.span.last < sequence);
        let Some(entry) = self.entries.get(index) else { return Ok(self.len) };
        if sequence <= entry.span.first {
            return Ok(entry.position);
        }

        let parts = self.parts_at(index).await?;
        Ok(entry.position + parts.partition_point(|span| span.last < sequence))
    }

    /// Returns the positions of the spans that have records from `first` to `last`.
    pub(crate) async fn overlapping(
        &self,
        first: u64,
        last: u64,
    ) -> Result<Range<usize>, BackupError> {
        if self.entries.first().is_none_or(|oldest| oldest.span.first.max(first) > last) {
            return Ok(0..0);
        }

        let start = self.count_before(first).await?;
        let end = self.count_before(last).await? + 1;
        Ok(start..self.len.min(end))
    }
}
