//! One request's access to records and summaries, with its limits. Everything here blocks.

use super::{
    Reader,
    catalog::{Catalog, Span},
    error::describe,
    object::Replayed,
    record::FullRecord,
    summary::{self, Storage},
};
use crate::BackupError;
use cretoai_http_api::{ApiError, history::HistoryFault};
use cretoai_search::Summary;
use cretoai_types::{MAX_FOLLOWING, Sequence};
use std::{
    io,
    ops::Range,
    rc::Rc,
    sync::{Arc, atomic::Ordering},
    thread,
    time::{Duration, Instant},
};
use tokio::runtime::Handle;

/// A page ends after so many downloaded objects or read summaries, or after this time.
const PAGE_OBJECTS: usize = 8;
const PAGE_SUMMARIES: usize = 2_048;
const PAGE_TIME: Duration = Duration::from_secs(5);
/// A request without pages fails after so many objects that have no summary, or after this time.
const MAX_UNSUMMARIZED: usize = 16;
const TIMEOUT: Duration = Duration::from_secs(50);
/// The most summaries that a request reads at a time.
const FAN_OUT: usize = 32;
/// The page number under which a summary that was built here is cached.
const BUILT: u64 = u64::MAX;

pub(super) struct Scan<'a> {
    pub(super) reader: &'a Reader,
    pub(super) catalog: &'a Catalog,
    runtime: &'a Handle,
    started: Instant,
    downloads: usize,
    summaries: usize,
    unsummarized: usize,
    /// Records that this request has followed to a certificate.
    certified: Range<u64>,
    object: Option<Arc<Replayed>>,
    chunk: Vec<Rc<FullRecord>>,
}

impl<'a> Scan<'a> {
    pub(super) fn new(reader: &'a Reader, catalog: &'a Catalog, runtime: &'a Handle) -> Self {
        Self {
            reader,
            catalog,
            runtime,
            started: Instant::now(),
            downloads: 0,
            summaries: 0,
            unsummarized: 0,
            certified: 0..0,
            object: None,
            chunk: Vec::new(),
        }
    }

    /// Whether a page has to end with a cursor.
    pub(super) fn is_exhausted(&self) -> bool {
        self.downloads.max(self.unsummarized) >= PAGE_OBJECTS
            || self.summaries >= PAGE_SUMMARIES
            || self.started.elapsed() >= PAGE_TIME
    }

    fn check_deadline(&self) -> Result<(), ApiError> {
        if self.started.elapsed() < TIMEOUT {
            return Ok(());
        }
        Err(HistoryFault::Unavailable.error("reading the bucket timed out"))
    }

    fn load(&mut self, sequence: u64) -> Result<Arc<Replayed>, ApiError> {
        let range = self.catalog.range;
        let span = match self.catalog.overlapping(sequence, sequence) {
            [span, ..] => span,
            [] if sequence < range.first => return Err(range.refusal("sequence")),
            [] => return Err(ApiError::unknown_record(Sequence(sequence))),
        };
        let current = self.object.clone().filter(|object| object.span.first == span.first);
        if let Some(object) = current.or_else(|| self.reader.objects.get(&span.id())) {
            return Ok(object);
        }
        self.check_deadline()?;
        self.downloads += 1;
        self.reader.downloads.fetch_add(1, Ordering::Relaxed);
        let content = self.runtime.block_on(span.download());
        let object = content.and_then(|content| Replayed::new(self.catalog, span, &content));
        let object = Arc::new(object.map_err(|error| describe(&span.to_string(), &error))?);
        self.reader.objects.insert(span.id(), Arc::clone(&object), object.size());
        Ok(object)
    }

    /// The object with a record, after following that record to a certificate.
    pub(super) fn object(&mut self, sequence: u64) -> Result<Arc<Replayed>, ApiError> {
        let object = self.load(sequence)?;
        self.object = Some(Arc::clone(&object));
        if !self.certified.contains(&sequence) {
            let (mut certified, mut last) = (object.certified, object.span.segment.last);
            while certified < sequence {
                if last >= self.catalog.range.last || last - sequence > MAX_FOLLOWING as u64 {
                    return Err(uncertified(sequence));
                }
                let next = self.load(last + 1)?;
                (certified, last) = (next.certified, next.span.segment.last);
            }
            self.certified = object.span.first..certified + 1;
        }
        Ok(object)
    }

    pub(super) fn record(&mut self, sequence: u64) -> Result<Rc<FullRecord>, ApiError> {
        let object = self.object(sequence)?;
        let find = |chunk: &[Rc<FullRecord>]| {
            chunk.get(sequence.checked_sub(chunk.first()?.sequence())? as usize).cloned()
        };
        if find(&self.chunk).is_none() {
            let records = object.chunk(self.catalog, sequence);
            let records = records.map_err(|error| describe(&object.span.to_string(), &error))?;
            self.chunk = records.into_iter().map(Rc::new).collect();
        }
        find(&self.chunk).ok_or_else(|| ApiError::internal(format!("record {sequence} is missing")))
    }

    /// Runs `query` on the summary of each span, and passes the results to `visit` in order, until
    /// that returns something. The reads ahead double, so that an early result costs few.
    pub(super) fn find_map<T: Send, R>(
        &mut self,
        spans: impl IntoIterator<Item = &'a Span>,
        query: impl Fn(&Summary<Storage<'_>>) -> io::Result<T> + Sync,
        mut visit: impl FnMut(&mut Self, &Span, T) -> Result<Option<R>, ApiError>,
    ) -> Result<Option<R>, ApiError> {
        let (reader, runtime, mut spans, mut width) =
            (self.reader, self.runtime, spans.into_iter(), 1);
        let run = |storage: Storage<'a>| query(&Summary::open(storage)?);
        loop {
            self.check_deadline()?;
            let batch: Vec<&Span> = spans.by_ref().take(width).collect();
            if batch.is_empty() {
                return Ok(None);
            }
            let results: Vec<thread::Result<io::Result<T>>> = thread::scope(|scope| {
                let spawn = |span| scope.spawn(move || run(Storage::Bucket(reader, runtime, span)));
                let threads: Vec<_> = batch.iter().copied().map(spawn).collect();
                threads.into_iter().map(thread::ScopedJoinHandle::join).collect()
            });
            for (span, result) in batch.into_iter().zip(results) {
                self.summaries += 1;
                let found = match result.map_err(|_| ApiError::internal("a query panicked"))? {
                    Ok(found) => found,
                    Err(error) => run(self.rebuild(span, error)?)
                        .map_err(|error| ApiError::internal(error.to_string()))?,
                };
                if let Some(result) = visit(self, span, found)? {
                    return Ok(Some(result));
                }
            }
            width = FAN_OUT.min(2 * width);
        }
    }

    /// Builds a summary that is missing or damaged from its object.
    fn rebuild(&mut self, span: &Span, cause: io::Error) -> Result<Storage<'a>, ApiError> {
        let failed = |error: &BackupError| describe(&span.to_string(), error);
        if let Some(built) = self.reader.pages.get(&(span.id(), BUILT)) {
            return Ok(Storage::Built(built));
        }
        match (cause.kind(), cause.downcast::<BackupError>()) {
            (io::ErrorKind::Other, Ok(error)) => return Err(failed(&error)),
            (io::ErrorKind::NotFound, _) => {}
            _ => tracing::warn!(
                name = summary::name(span),
                "unreadable summary; delete it to have it rewritten"
            ),
        }
        self.unsummarized += 1;
        if self.unsummarized > MAX_UNSUMMARIZED {
            return Err(HistoryFault::Indexing.error(format!("{span} has no summary yet")));
        }
        let object = self.object(span.segment.last)?;
        let built =
            bytes::Bytes::from(summary::build(self.catalog, &object).map_err(|it| failed(&it))?);
        self.reader.pages.insert((span.id(), BUILT), built.clone(), built.len());
        Ok(Storage::Built(built))
    }
}

pub(super) fn uncertified(sequence: u64) -> ApiError {
    HistoryFault::Damaged.error(format!("no certificate in the archive covers record {sequence}"))
}
