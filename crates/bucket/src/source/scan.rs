//! One request's access to records and summaries, with its limits. Everything here blocks.

use super::{
    Archive, FAN_OUT, ReadError,
    catalog::{Catalog, Span},
    filter_pages::Pages,
    index,
    object::Replayed,
    prefetch::Prefetch,
    record::ArchivedRecord,
    summary::{self, SpanIndex, Storage},
};
use crate::BackupError;
use cretoai_erasure::Masks;
use cretoai_search::{EARLIER_SUMMARY_FORMATS, SUMMARY_FORMAT, Summary};
use cretoai_types::MAX_FOLLOWING;
use std::{
    cell::{Cell, RefCell},
    io,
    ops::Range,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    thread,
    time::{Duration, Instant},
};
use tokio::runtime::Handle;

/// A page ends after so many downloaded objects or read summaries, or after this time. Released
/// clients wait 4 s, and the step that is under way still has to finish.
const PAGE_OBJECTS: usize = 8;
const PAGE_SUMMARIES: usize = 2_048;
const PAGE_TIME: Duration = Duration::from_millis(1_500);
/// A request without pages fails after so many objects that have no summary, or after this time.
const MAX_UNSUMMARIZED: usize = 16;
const TIMEOUT: Duration = Duration::from_secs(50);
/// The most spans that merged filters judge before their results are passed on.
const BATCH: usize = 256;
/// The page number under which a summary that was built here is cached.
const BUILT: u64 = u64::MAX;

/// One request's view of an [`Archive`]. Its methods block on `runtime`, so they must run on a
/// thread outside it.
pub struct Scan<'a> {
    pub(super) archive: &'a Archive,
    pub(super) catalog: &'a Catalog,
    pub(super) valid_until_ms: Option<u64>,
    runtime: &'a Handle,
    filters: Pages<'a>,
    started: Instant,
    is_cancelled: Arc<AtomicBool>,
    /// Whether the next span of a page has a fault. The page ends before it.
    pub(super) is_before_hole: Cell<bool>,
    /// The positions of the spans that a pass over the summaries visits. Only they are prefetched.
    pub(super) pass: RefCell<Range<usize>>,
    prefetch: Prefetch<'a>,
    downloads: Cell<usize>,
    summaries: Cell<usize>,
    unsummarized: Cell<usize>,
    /// Records that this request has followed to a certificate.
    certified: RefCell<Range<u64>>,
    object: RefCell<Option<Arc<Replayed>>>,
    chunk: RefCell<Vec<ArchivedRecord>>,
}

impl<'a> Scan<'a> {
    /// Starts the budget and the deadline of a request.
    pub fn new(archive: &'a Archive, catalog: &'a Catalog, runtime: &'a Handle) -> Self {
        Self {
            archive,
            catalog,
            valid_until_ms: None,
            runtime,
            filters: Pages::new(&archive.repository, runtime, &catalog.spans, &catalog.filters),
            started: Instant::now(),
            is_cancelled: Arc::default(),
            is_before_hole: Cell::default(),
            pass: RefCell::default(),
            prefetch: Prefetch::new(archive),
            downloads: Cell::default(),
            summaries: Cell::default(),
            unsummarized: Cell::default(),
            certified: RefCell::default(),
            object: RefCell::default(),
            chunk: RefCell::default(),
        }
    }

    /// Limits lookups by id to the objects of the validity window that ends at this time.
    #[must_use]
    pub fn within_validity(self, valid_until_ms: Option<u64>) -> Self {
        Self { valid_until_ms, ..self }
    }

    /// Ends the scan before its next request to the bucket once `is_cancelled` is set. A download
    /// that is under way finishes, so that a retry finds the object in the cache.
    #[must_use]
    pub fn cancelled_by(self, is_cancelled: Arc<AtomicBool>) -> Self {
        Self { is_cancelled, ..self }
    }

    /// Returns the masks that searches apply. Callers apply them to lookups and extracts.
    pub fn masks(&self) -> &'a Masks {
        &self.catalog.masks
    }

    /// Whether a page has to end with a cursor.
    pub(super) fn is_over_budget(&self) -> bool {
        self.downloads.get().max(self.unsummarized.get()) >= PAGE_OBJECTS
            || self.summaries.get() >= PAGE_SUMMARIES
            || self.is_out_of_time()
            || self.is_before_hole.get()
    }

    pub(super) fn is_out_of_time(&self) -> bool {
        self.started.elapsed() >= PAGE_TIME
    }

    pub(super) fn check_deadline(&self) -> Result<(), ReadError> {
        if self.started.elapsed() < TIMEOUT && !self.is_cancelled.load(Ordering::Relaxed) {
            return Ok(());
        }
        Err(ReadError::TimedOut)
    }

    /// Returns the span at a position of the catalog.
    pub(super) fn span(&self, position: usize) -> Result<&'a Span, ReadError> {
        self.runtime.block_on(self.catalog.spans.get(position)).map_err(ReadError::of_page)
    }

    /// As [`Self::span`], for a position that may be the one after all spans.
    pub(super) fn span_unless_end(&self, position: usize) -> Result<Option<&'a Span>, ReadError> {
        (position < self.catalog.spans.len()).then(|| self.span(position)).transpose()
    }

    /// Returns the positions of the spans that have records from `first` to `last`.
    pub(super) fn overlapping(&self, first: u64, last: u64) -> Result<Range<usize>, ReadError> {
        self.runtime
            .block_on(self.catalog.spans.overlapping(first, last))
            .map_err(ReadError::of_page)
    }

    /// As [`Self::span`]. If the span is in an unreadable page, it returns the span of that page.
    pub(super) fn span_or_page(&self, position: usize) -> Result<&'a Span, ReadError> {
        match self.span(position) {
            Err(error) if error.is_local() => Ok(self.catalog.spans.enclosing(position)),
            span => span,
        }
    }

    /// As [`Self::overlapping`]. If a bound is in an unreadable page, it returns whole pages.
    pub(super) fn at_least(&self, first: u64, last: u64) -> Result<Range<usize>, ReadError> {
        match self.overlapping(first, last) {
            Err(error) if error.is_local() => Ok(self.catalog.spans.enclosing_range(first, last)),
            positions => positions,
        }
    }

    fn load(&self, sequence: u64) -> Result<Arc<Replayed>, ReadError> {
        let has_it =
            |object: &Arc<Replayed>| (object.span.first..=object.span.last).contains(&sequence);
        if let Some(current) = self.object.borrow().clone().filter(has_it) {
            return Ok(current);
        }
        let position = self.overlapping(sequence, sequence)?.next();
        let position = position.ok_or(ReadError::OutOfRange(sequence))?;
        let span = self.span(position)?;
        if let Some(object) = self.archive.objects.get(&span.id()) {
            return Ok(object);
        }
        self.check_deadline()?;
        self.downloads.update(|count| count + 1);
        // The visit of the next span reports it if that span is unreadable.
        let next = |next: usize| {
            (self.pass.borrow().contains(&next) && !self.is_over_budget()).then_some(())?;
            self.span(next).ok().filter(|next| self.archive.objects.get(&next.id()).is_none())
        };
        let content = self.prefetch.download(self.runtime, (position, span), next);
        let object = content.and_then(|content| Replayed::new(self.catalog, span, &content));
        let object = Arc::new(object.map_err(|error| ReadError::of(span, error))?);
        self.archive.objects.insert(span.id(), Arc::clone(&object), object.size());
        Ok(object)
    }

    /// The object with a record, after following that record to a certificate.
    pub(super) fn object(&self, sequence: u64) -> Result<Arc<Replayed>, ReadError> {
        let object = self.load(sequence)?;
        self.object.replace(Some(Arc::clone(&object)));
        if !self.certified.borrow().contains(&sequence) {
            let (mut certified, mut last) = (object.certified, object.span.last);
            while certified < sequence {
                if last >= self.catalog.range.last || last - sequence > MAX_FOLLOWING as u64 {
                    return Err(ReadError::Uncertified(sequence));
                }
                let next = self.load(last + 1)?;
                (certified, last) = (next.certified, next.span.last);
            }
            self.certified.replace(object.span.first..certified + 1);
        }
        Ok(object)
    }

    /// Returns a certified record.
    ///
    /// # Errors
    /// The record is outside the archive, or its object cannot be read.
    pub fn read(&self, sequence: u64) -> Result<ArchivedRecord, ReadError> {
        let object = self.object(sequence)?;
        let find = |chunk: &[ArchivedRecord]| {
            chunk.get(sequence.checked_sub(chunk.first()?.sequence())? as usize).cloned()
        };
        let mut chunk = self.chunk.borrow_mut();
        if find(&chunk).is_none() {
            *chunk = object.chunk(self.catalog, sequence)?;
        }
        find(&chunk).ok_or_else(|| ReadError::Internal(format!("record {sequence} is missing")))
    }

    /// Runs `query` on the summary of each span, and passes the results to `visit` in order, until
    /// that returns something. A merged filter takes the place of a summary where it can. The reads
    /// ahead double, so that an early result costs few.
    pub(super) fn find_map<T: Send, R>(
        &self,
        positions: impl IntoIterator<Item = usize>,
        query: impl Fn(&dyn SpanIndex) -> io::Result<T> + Sync,
        mut visit: impl FnMut(&Span, T) -> Result<Option<R>, ReadError>,
    ) -> Result<Option<R>, ReadError> {
        self.try_find_map(positions, query, |span, found| visit(span, found?))
    }

    /// As [`Self::find_map`], and leaves it to `visit` whether an unreadable span ends the search.
    /// An unreadable page of the manifest is passed as one span.
    pub(super) fn try_find_map<T: Send, R>(
        &self,
        positions: impl IntoIterator<Item = usize>,
        query: impl Fn(&dyn SpanIndex) -> io::Result<T> + Sync,
        mut visit: impl FnMut(&Span, Result<T, ReadError>) -> Result<Option<R>, ReadError>,
    ) -> Result<Option<R>, ReadError> {
        let (archive, runtime, mut positions, mut width) =
            (self.archive, self.runtime, positions.into_iter(), 1);
        let run = |storage: Storage<'a>| query(&Summary::open(storage)?);
        // An earlier release's summary serves until the archiver has written this release's.
        let run_stored = |span: &'a Span| {
            // Asking the bucket again for a missing summary would cost a request for each format.
            if let Some(built) = archive.pages.get(&(span.id(), BUILT)) {
                return run(Storage::Built(built));
            }
            let open = |format| run(Storage::Bucket(archive, runtime, span, format));
            EARLIER_SUMMARY_FORMATS.iter().fold(open(SUMMARY_FORMAT), |result, format| match result
            {
                Err(error) if error.kind() == io::ErrorKind::NotFound => open(format),
                result => result,
            })
        };
        let mut skipped = 0..0;
        loop {
            self.check_deadline()?;
            let (mut batch, mut unread, mut lost_page) = (Vec::new(), Vec::new(), None);
            while unread.len() < width
                && batch.len() < BATCH
                && let Some(position) = positions.find(|position| !skipped.contains(position))
            {
                let span = match self.span(position) {
                    Err(error) if error.is_local() => {
                        let page = self.catalog.spans.enclosing(position);
                        skipped = self.catalog.spans.enclosing_range(page.first, page.first);
                        lost_page = Some((page, error));
                        break;
                    }
                    span => span?,
                };
                let index = self.filters.index(span).map_err(ReadError::of_page)?;
                let filtered = index.map(|index| query(&index)).filter(|result| {
                    !result.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::WouldBlock)
                });
                let is_last = filtered
                    .as_ref()
                    .is_some_and(|result| result.is_err() || self.is_out_of_time());
                unread.extend(filtered.is_none().then_some(span));
                batch.push((span, filtered));
                if is_last {
                    break;
                }
            }
            if batch.is_empty() && lost_page.is_none() {
                return Ok(None);
            }
            let results: Vec<thread::Result<io::Result<T>>> = thread::scope(|scope| {
                let spawn = |span| scope.spawn(move || run_stored(span));
                let threads: Vec<_> = unread.iter().copied().map(spawn).collect();
                threads.into_iter().map(thread::ScopedJoinHandle::join).collect()
            });
            let mut results = results.into_iter();
            for (span, filtered) in batch {
                let result = filtered.or_else(|| {
                    self.summaries.update(|count| count + 1);
                    results.next()?.ok()
                });
                let result =
                    result.ok_or_else(|| ReadError::Internal("a query panicked".into()))?;
                let found = result.or_else(|error| {
                    run(self.rebuild(span, error)?)
                        .map_err(|error| ReadError::Internal(error.to_string()))
                });
                if let Some(result) = visit(span, found)? {
                    return Ok(Some(result));
                }
            }
            if let Some((page, error)) = lost_page
                && let Some(result) = visit(page, Err(error))?
            {
                return Ok(Some(result));
            }
            if unread.len() == width {
                width = FAN_OUT.min(2 * width);
            }
        }
    }

    /// Builds a summary that is missing or damaged from its object.
    fn rebuild(&self, span: &Span, cause: io::Error) -> Result<Storage<'a>, ReadError> {
        // Another query may have built it since this batch was read. Also, a span whose merged
        // filter has failed gets here without any earlier lookup.
        if let Some(built) = self.archive.pages.get(&(span.id(), BUILT)) {
            return Ok(Storage::Built(built));
        }
        match (cause.kind(), cause.downcast::<BackupError>()) {
            (io::ErrorKind::Other, Ok(error)) => return Err(ReadError::of(span, error)),
            (io::ErrorKind::NotFound | io::ErrorKind::Unsupported, _) => {}
            _ => tracing::warn!(
                name = summary::name(span),
                "damaged summary; delete it to have it rewritten at the next merge"
            ),
        }
        self.unsummarized.update(|count| count + usize::from(span.fault.is_none()));
        if self.unsummarized.get() > MAX_UNSUMMARIZED {
            return Err(ReadError::Unsummarized(span.to_string()));
        }
        let object = self.object(span.last)?;
        let built = bytes::Bytes::from(index::build(self.catalog, &object)?);
        self.archive.pages.insert((span.id(), BUILT), built.clone(), built.len());
        Ok(Storage::Built(built))
    }
}
