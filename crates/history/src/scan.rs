//! Gives one request access to records and summaries, and limits its time and its downloads. Every
//! read here blocks the thread.

use crate::{
    Archive, ReadError,
    block_table::BlockTable,
    blocks::{BlockReader, is_ranged},
    catalog::{Catalog, Span},
    filter_pages::Pages,
    index,
    object::{Decoder, Replayed},
    prefetch::Prefetch,
    ranges::Waiter,
    record::ArchivedRecord,
    summary::{self, BUILT, Storage},
};
use cretoai_archive::Blocks;
use cretoai_bucket::BackupError;
use cretoai_entry::Cursor;
use cretoai_erasure::Masks;
use cretoai_search::{SUMMARY_FORMAT, Summary};
use cretoai_types::MAX_FOLLOWING;
use std::{
    cell::{Cell, RefCell},
    collections::BTreeSet,
    io,
    ops::Range,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant},
};
use tokio::runtime::Handle;

/// A result page ends after this many downloaded objects, after [`PAGE_SUMMARIES`] summaries, or
/// after [`PAGE_TIME`]. Released clients wait 4 s, and the step that is under way still has to
/// finish.
pub(crate) const PAGE_OBJECTS: usize = 8;
const PAGE_SUMMARIES: usize = 2_048;
const PAGE_TIME: Duration = Duration::from_millis(1_500);
/// After this time a page starts no further read of a summary, and ends with the last that is in
/// flight. The next page then has none to repeat.
const CLOSING_TIME: Duration = Duration::from_millis(1_150);
/// A request without pages fails after this many objects without a summary, or after [`TIMEOUT`].
const MAX_UNSUMMARIZED: usize = 16;
const TIMEOUT: Duration = Duration::from_secs(50);

/// The records that a request has decoded last.
#[derive(Default)]
struct Chunk {
    records: Vec<ArchivedRecord>,
    /// If they were read by blocks, the numbers of those. A record may then lack vertices.
    blocks: Option<Vec<usize>>,
}

impl Chunk {
    fn get(&self, sequence: u64) -> Option<ArchivedRecord> {
        let first = self.records.first()?.sequence();
        let index = sequence.checked_sub(first)?;
        self.records.get(index as usize).cloned()
    }
}

/// One request's view of an [`Archive`]. Its methods block on `runtime`, so they must run on a
/// thread outside it.
pub struct Scan<'a> {
    pub(crate) archive: &'a Archive,
    pub(crate) catalog: &'a Catalog,
    pub(crate) valid_until_ms: Option<u64>,
    pub(crate) reads_blocks: bool,
    pub(crate) runtime: &'a Handle,
    pub(crate) filters: Pages<'a>,
    started: Instant,
    is_cancelled: Arc<AtomicBool>,
    /// Whether the next span of a page has a fault. The page ends before it.
    pub(crate) is_before_hole: Cell<bool>,
    /// Whether the page is closing, and has reached the last summary that was in flight.
    pub(crate) is_drained: Cell<bool>,
    /// The share of the page that is filled.
    pub(crate) fill: Cell<f64>,
    pub(crate) prefetch: Prefetch<'a>,
    /// The object whose blocks the page has announced last.
    pub(crate) announced: RefCell<Option<BlockReader>>,
    /// The last other object that was opened by blocks.
    opened: RefCell<Option<BlockReader>>,
    /// The first sequences of the spans that cannot be read by blocks.
    pub(crate) unranged: RefCell<BTreeSet<u64>>,
    pub(crate) downloads: Cell<usize>,
    pub(crate) summaries: Cell<usize>,
    unsummarized: Cell<usize>,
    /// Records that this request has followed to a certificate.
    certified: RefCell<Range<u64>>,
    object: RefCell<Option<Arc<Replayed>>>,
    chunk: RefCell<Chunk>,
}

impl<'a> Scan<'a> {
    /// Starts the budget and the deadline of a request.
    pub fn new(archive: &'a Archive, catalog: &'a Catalog, runtime: &'a Handle) -> Self {
        Self {
            archive,
            catalog,
            valid_until_ms: None,
            reads_blocks: false,
            runtime,
            filters: Pages::new(archive, runtime, &catalog.spans, &catalog.filters),
            started: Instant::now(),
            is_cancelled: Arc::default(),
            is_before_hole: Cell::default(),
            is_drained: Cell::default(),
            fill: Cell::default(),
            prefetch: Prefetch::new(archive, catalog, runtime),
            announced: RefCell::default(),
            opened: RefCell::default(),
            unranged: RefCell::default(),
            downloads: Cell::default(),
            summaries: Cell::default(),
            unsummarized: Cell::default(),
            certified: RefCell::default(),
            object: RefCell::default(),
            chunk: RefCell::default(),
        }
    }

    /// Reads single blocks of the objects whose summaries vouch for them, instead of replaying
    /// these objects. The results then rest on the backup key, so receipts and extracts must not
    /// use this.
    #[must_use]
    pub fn by_blocks(self) -> Self {
        Self { reads_blocks: true, ..self }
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

    /// Returns true if the result page has to end with a cursor.
    pub(crate) fn is_over_budget(&self) -> bool {
        self.downloads.get().max(self.unsummarized.get()) >= PAGE_OBJECTS
            || self.summaries.get() >= PAGE_SUMMARIES
            || self.is_out_of_time()
            || self.is_before_hole.get()
            || self.is_drained.get()
    }

    pub(crate) fn is_closing(&self) -> bool {
        self.started.elapsed() >= CLOSING_TIME
    }

    pub(crate) fn is_out_of_time(&self) -> bool {
        self.started.elapsed() >= PAGE_TIME
    }

    pub(crate) fn check_deadline(&self) -> Result<(), ReadError> {
        if self.started.elapsed() < TIMEOUT && !self.is_cancelled.load(Ordering::Relaxed) {
            return Ok(());
        }
        Err(ReadError::TimedOut)
    }

    /// Returns the span at a position of the catalog.
    pub(crate) fn span(&self, position: usize) -> Result<&'a Span, ReadError> {
        self.runtime.block_on(self.catalog.spans.get(position)).map_err(ReadError::of_page)
    }

    /// Returns the span at `position`, or `None` if that is after all spans.
    pub(crate) fn span_unless_end(&self, position: usize) -> Result<Option<&'a Span>, ReadError> {
        (position < self.catalog.spans.len()).then(|| self.span(position)).transpose()
    }

    /// Returns the positions of the spans that have records from `first` to `last`.
    pub(crate) fn overlapping(&self, first: u64, last: u64) -> Result<Range<usize>, ReadError> {
        self.runtime
            .block_on(self.catalog.spans.overlapping(first, last))
            .map_err(ReadError::of_page)
    }

    /// Returns the span at `position`. If that is in an unreadable page of the manifest, it returns
    /// the span of that page.
    pub(crate) fn span_or_page(&self, position: usize) -> Result<&'a Span, ReadError> {
        match self.span(position) {
            Err(error) if error.is_local() => Ok(self.catalog.spans.enclosing(position)),
            span => span,
        }
    }

    /// Returns positions that include all spans with records from `first` to `last`. If a bound is
    /// in an unreadable page of the manifest, they cover whole pages.
    pub(crate) fn at_least(&self, first: u64, last: u64) -> Result<Range<usize>, ReadError> {
        match self.overlapping(first, last) {
            Err(error) if error.is_local() => Ok(self.catalog.spans.enclosing_range(first, last)),
            positions => positions,
        }
    }

    /// Returns the replayed object with a record, from a cache if possible. No certificate need
    /// cover that record yet.
    fn load(&self, sequence: u64) -> Result<Arc<Replayed>, ReadError> {
        let has_record =
            |object: &Arc<Replayed>| (object.span.first..=object.span.last).contains(&sequence);
        if let Some(current) = self.object.borrow().clone().filter(has_record) {
            return Ok(current);
        }

        let span = self.span_of(sequence)?;
        self.archive.recent.insert(span.first, span.first, 0);
        if let Some(object) = self.archive.cached_object(span.id()) {
            return Ok(object);
        }

        self.check_deadline()?;
        self.downloads.update(|count| count + 1);
        let object = self.prefetch.replayed(span).map_err(|error| ReadError::of(span, error))?;
        let object = Arc::new(object);
        self.archive.cache_object(&object);
        Ok(object)
    }

    fn span_of(&self, sequence: u64) -> Result<&'a Span, ReadError> {
        let position = self.overlapping(sequence, sequence)?.next();
        self.span(position.ok_or(ReadError::OutOfRange(sequence))?)
    }

    /// Returns the object with a record, after following that record to a certificate.
    pub(crate) fn object(&self, sequence: u64) -> Result<Arc<Replayed>, ReadError> {
        let object = self.load(sequence)?;
        self.object.replace(Some(Arc::clone(&object)));

        if !self.certified.borrow().contains(&sequence) {
            let mut certified = object.certified;
            let mut last = object.span.last;
            while certified < sequence {
                if last >= self.catalog.range.last || last - sequence > MAX_FOLLOWING as u64 {
                    return Err(ReadError::Uncertified(sequence));
                }
                let next = self.load(last + 1)?;
                certified = next.certified;
                last = next.span.last;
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
        self.read_entries(sequence, None)
    }

    /// Returns a certified record. With `indexes`, it may lack the vertices of other entries.
    pub(crate) fn read_entries(
        &self,
        sequence: u64,
        indexes: Option<&[u32]>,
    ) -> Result<ArchivedRecord, ReadError> {
        let from_blocks = |reader: &mut BlockReader| self.decode_blocks(reader, sequence, indexes);
        if let Some(record) = self.with_blocks(sequence, from_blocks)? {
            return Ok(record);
        }

        let object = self.object(sequence)?;
        let mut chunk = self.chunk.borrow_mut();
        if chunk.blocks.is_some() || chunk.get(sequence).is_none() {
            *chunk = Chunk { records: object.chunk(self.catalog, sequence)?, blocks: None };
        }
        chunk
            .get(sequence)
            .ok_or_else(|| ReadError::Internal(format!("record {sequence} is missing")))
    }

    /// Runs `read` on the table of the object that has a record, if that can be read by blocks.
    pub(crate) fn with_table<T>(
        &self,
        sequence: u64,
        read: impl FnOnce(&BlockTable) -> T,
    ) -> Result<Option<T>, ReadError> {
        self.with_blocks(sequence, |reader| Some(read(reader.table())))
    }

    /// Runs `read` on the blocks of the object that has a record. Returns `None` if the whole
    /// object has to be read. After a failure, that holds for the rest of the request.
    fn with_blocks<T>(
        &self,
        sequence: u64,
        read: impl FnOnce(&mut BlockReader) -> Option<T>,
    ) -> Result<Option<T>, ReadError> {
        if !self.reads_blocks {
            return Ok(None);
        }

        let has_record =
            |reader: &BlockReader| (reader.span().first..=reader.span().last).contains(&sequence);
        let is_announced = self.announced.borrow().as_ref().is_some_and(has_record);
        let mut slot = if is_announced { &self.announced } else { &self.opened }.borrow_mut();

        if !slot.as_ref().is_some_and(has_record) {
            let span = self.span_of(sequence)?;
            if !is_ranged(span)
                || self.unranged.borrow().contains(&span.first)
                || self.archive.cached_object(span.id()).is_some()
            {
                return Ok(None);
            }

            self.check_deadline()?;
            let waiter = Waiter::new(self.runtime);
            let summary =
                Summary::open(Storage::stored(self.archive, &waiter, span, SUMMARY_FORMAT));
            *slot =
                summary.ok().and_then(|summary| BlockReader::open(self.archive, span, &summary));
            if slot.is_none() {
                self.unranged.borrow_mut().insert(span.first);
            }
        }

        let Some(reader) = slot.as_mut().filter(|reader| reader.table().has(sequence)) else {
            return Ok(None);
        };
        self.check_deadline()?;
        let first = reader.span().first;
        let result = read(reader);

        self.archive.recent.insert(first, first, 0);
        if result.is_none() {
            *slot = None;
            self.unranged.borrow_mut().insert(first);
        }
        Ok(result)
    }

    /// Decodes a record from its blocks. With `indexes`, it needs only the record's first block and
    /// those with these entries.
    fn decode_blocks(
        &self,
        reader: &mut BlockReader,
        sequence: u64,
        indexes: Option<&[u32]>,
    ) -> Option<ArchivedRecord> {
        let table = reader.table();
        let cursor = |index| Cursor { sequence, index };
        let mut numbers: Vec<usize> = table.blocks(cursor(0)..=cursor(u32::MAX)).collect();
        if let Some(indexes) = indexes.filter(|_| numbers.len() > 1) {
            let others =
                indexes.iter().flat_map(|index| table.blocks(cursor(*index)..=cursor(*index)));
            numbers = Vec::from_iter(BTreeSet::from_iter(others.chain([numbers[0]])));
        }

        let mut chunk = self.chunk.borrow_mut();
        let has_all = |held: &Vec<usize>| numbers.iter().all(|number| held.contains(number));
        if chunk.get(sequence).is_none() || !chunk.blocks.as_ref().is_none_or(has_all) {
            let blocks = reader.read(self.archive, self.runtime, &numbers)?;
            let mut decoder = Decoder::new(self.catalog);
            for (number, bytes) in numbers.iter().zip(blocks) {
                let first_index = reader.table().entry(*number).indexes.start;
                let block = Blocks::new(&*bytes).next()?.ok()?;
                decoder.add_block(&block, Some(first_index)).ok()?;
            }
            *chunk = Chunk { records: decoder.finish(), blocks: Some(numbers) };
        }
        chunk.get(sequence)
    }

    /// Builds a summary that is missing or damaged from its object.
    pub(crate) fn rebuild(&self, span: &Span, cause: io::Error) -> Result<Storage<'a>, ReadError> {
        // Another query may have built it since this one has looked. Also, a span whose merged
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
        let built = bytes::Bytes::from(index::build(self.catalog, &object, &[])?);
        self.archive.pages.insert((span.id(), BUILT), built.clone(), built.len());
        Ok(Storage::Built(built))
    }
}
