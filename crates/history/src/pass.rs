//! Runs a query over the summaries of some spans, with a sliding window of them in flight.
//!
//! A merged filter takes the place of a summary where it can. Each other summary gets a thread,
//! which runs the query and, for a page, fetches the first blocks that its result names. The
//! caller's thread uses the results in order, and starts a new thread for each used one.

use crate::{
    Archive, ReadError, Scan,
    blocks::{BlockReader, is_ranged},
    catalog::Span,
    filter_pages::Direction,
    prefetch::MAX_AHEAD,
    ranges::Waiter,
    scan::PAGE_OBJECTS,
    summary::{BUILT, SpanIndex, Storage},
    window::Window,
};
use cretoai_search::{Demand, PREVIOUS_SUMMARY_FORMAT, SUMMARY_FORMAT, Summary};
use std::{
    collections::VecDeque,
    io,
    sync::atomic::Ordering::Relaxed,
    thread::{self, ScopedJoinHandle},
};

/// For each slot of the window, the queue may hold this many spans that a merged filter has
/// decided. The few summaries that a rare value needs are then read at the same time, although they
/// are far apart.
const DECIDED_PER_SUMMARY: usize = 256;
/// A result page has time to read about this many bytes of blocks.
const PAGE_BLOCK_BYTES: f64 = (32 << 20) as f64;

/// The result page that a pass fills.
pub(crate) struct Page<'a, T> {
    pub(crate) direction: Direction,
    /// Returns the entries that the result of a query needs.
    pub(crate) demand: &'a (dyn Fn(&mut T, &Span) -> Demand + Sync),
}

/// The way in which a result page fetches the events that it needs of one span.
#[derive(Default)]
enum FetchPlan {
    /// Nothing is fetched ahead.
    #[default]
    Unplanned,
    /// The page reads single blocks, and needs this many bytes of them.
    Blocks(Box<BlockReader>, u64),
    /// The page downloads the whole object.
    Whole,
}

type Outcome<T> = io::Result<(T, FetchPlan)>;

/// The state of the query for one span in the queue.
enum Pending<'scope, T> {
    /// A merged filter has decided, or failed.
    Filtered(io::Result<T>),
    Running(ScopedJoinHandle<'scope, Outcome<T>>),
    Read(Outcome<T>),
    /// The span is a page of the manifest that cannot be read.
    Lost(ReadError),
}

impl<T> Pending<'_, T> {
    /// Waits for the query's thread, if it is still running.
    fn joined(self) -> Self {
        let Self::Running(thread) = self else { return self };
        thread
            .join()
            .map_or_else(|_| Self::Lost(ReadError::Internal("a query panicked".into())), Self::Read)
    }

    /// Returns true if the page needs the whole object, for its events or to rebuild its summary.
    fn needs_object(&self) -> bool {
        match self {
            Self::Read(Ok((_, plan))) => matches!(plan, FetchPlan::Whole),
            Self::Read(Err(error)) => error.kind() != io::ErrorKind::Other,
            _ => false,
        }
    }
}

/// The state that the threads of a pass share.
struct Worker<'a, T, Q> {
    archive: &'a Archive,
    waiter: Waiter<'a>,
    query: Q,
    page: Option<Page<'a, T>>,
    reads_blocks: bool,
}

impl<T, Q: Fn(&dyn SpanIndex) -> io::Result<T>> Worker<'_, T, Q> {
    /// Opens the summary of `span` in the newest format that exists, and runs the query on it.
    fn read(&self, span: &Span) -> Outcome<T> {
        // Asking the bucket again for a missing summary would cost a request for each format.
        if let Some(built) = self.archive.pages.get(&(span.id(), BUILT)) {
            return self.run(span, Storage::Built(built));
        }

        // The previous release's summary serves until the archiver has written this release's.
        let open =
            |format| self.run(span, Storage::stored(self.archive, &self.waiter, span, format));
        match open(SUMMARY_FORMAT) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => open(PREVIOUS_SUMMARY_FORMAT),
            result => result,
        }
    }

    /// Runs the query on one summary. For a result page, it also chooses how to fetch the events.
    fn run(&self, span: &Span, storage: Storage<'_>) -> Outcome<T> {
        let summary = Summary::open(storage)?;
        let mut result = (self.query)(&summary)?;
        let Some(page) = &self.page else { return Ok((result, FetchPlan::Unplanned)) };

        let permit = self.waiter.wait(self.archive.judges.acquire())?;
        let demand = (page.demand)(&mut result, span);
        drop(permit);
        if demand.positions.is_empty() || self.archive.cached_object(span.id()).is_some() {
            return Ok((result, FetchPlan::Unplanned));
        }

        let by_blocks = || {
            let mut reader = BlockReader::open(self.archive, span, &summary)?;
            let bytes = reader.announce(&demand, page.direction.is_descending);
            if demand.is_unlikely {
                return Some(FetchPlan::Blocks(reader.into(), 0));
            }
            reader.prefetch(self.archive, &self.waiter)?;
            Some(FetchPlan::Blocks(reader.into(), bytes))
        };
        let plan = (self.reads_blocks && is_ranged(span)).then(by_blocks).flatten();
        let fallback = if demand.is_unlikely { FetchPlan::Unplanned } else { FetchPlan::Whole };
        Ok((result, plan.unwrap_or(fallback)))
    }
}

/// A guard that counts a pass as running. Dropping it interrupts the requests of the pass's
/// threads.
struct Active<'a>(&'a Archive, &'a Waiter<'a>);

impl Drop for Active<'_> {
    fn drop(&mut self) {
        self.0.passes.fetch_sub(1, Relaxed);
        self.1.end();
    }
}

impl<'a> Scan<'a> {
    /// Runs `query` on the summary of each span, and passes the results to `visit` in order, until
    /// that returns something.
    pub(crate) fn find_map<T: Send, R>(
        &self,
        positions: impl IntoIterator<Item = usize>,
        query: impl Fn(&dyn SpanIndex) -> io::Result<T> + Sync,
        mut visit: impl FnMut(&Span, T) -> Result<Option<R>, ReadError>,
    ) -> Result<Option<R>, ReadError> {
        self.pass(positions, None, query, |span, found| visit(span, found?))
    }

    /// Runs `query` on the summary of each span, and passes each result or error to `visit` in
    /// order, until that returns something. So `visit` decides whether an unreadable span ends the
    /// search. An unreadable page of the manifest is passed as one span.
    pub(crate) fn pass<T: Send, R>(
        &self,
        positions: impl IntoIterator<Item = usize>,
        page: Option<Page<'_, T>>,
        query: impl Fn(&dyn SpanIndex) -> io::Result<T> + Sync,
        mut visit: impl FnMut(&Span, Result<T, ReadError>) -> Result<Option<R>, ReadError>,
    ) -> Result<Option<R>, ReadError> {
        let archive = self.archive;
        let waiter = Waiter::new(self.runtime);
        let reads_blocks = self.reads_blocks;
        let worker = &Worker { archive, waiter, query, page, reads_blocks };
        let direction = worker.page.as_ref().map(|page| &page.direction);

        let mut positions = positions.into_iter().peekable();
        let hint = |position: usize| Some((position, direction?.is_descending));
        let start = positions.peek().and_then(|first| archive.windows.get(&hint(*first)?));
        let mut window = Window::new(start.unwrap_or(1));

        thread::scope(|scope| {
            archive.passes.fetch_add(1, Relaxed);
            let _active = Active(archive, &worker.waiter);

            let mut queue = VecDeque::<(usize, &'a Span, Pending<'_, T>)>::new();
            let mut in_flight = 0;
            let mut skipped = 0..0;
            let mut cost = 0.0;

            loop {
                self.check_deadline()?;
                let size = window.size(archive.passes.load(Relaxed));
                let is_closing = || direction.is_some() && self.is_closing();

                // A failure may be an outage, which each further request would wait for again.
                let is_failure = |(.., pending): &(_, _, Pending<'_, T>)| {
                    matches!(pending, Pending::Lost(_) | Pending::Filtered(Err(_)))
                };
                while in_flight < size
                    && queue.len() < size * DECIDED_PER_SUMMARY
                    && queue.back().is_none_or(|last| !is_failure(last) && !is_closing())
                    && let Some(position) = positions.find(|position| !skipped.contains(position))
                {
                    let (span, pending) = match self.filtered(position, direction, &worker.query) {
                        Ok((span, Some(result))) => (span, Pending::Filtered(result)),
                        Ok((span, None)) => {
                            in_flight += 1;
                            (span, Pending::Running(scope.spawn(move || worker.read(span))))
                        }
                        Err(error) => {
                            let page = self.catalog.spans.enclosing(position);
                            skipped = self.catalog.spans.enclosing_range(page.first, page.first);
                            (page, Pending::Lost(error))
                        }
                    };
                    queue.push_back((position, span, pending));
                }

                // The window is full, so the oldest query is awaited and used.
                let Some((position, span, pending)) = queue.pop_front() else { return Ok(None) };
                let pending = pending.joined();
                let is_read = matches!(pending, Pending::Read(_));
                if direction.is_some() {
                    self.is_drained.set(queue.is_empty() && is_closing());
                    if pending.needs_object() {
                        cost += 1.0 / PAGE_OBJECTS as f64;
                        self.prefetch.claim(span);
                        self.download_ahead(&mut queue);
                    }
                }

                let outcome = match pending {
                    Pending::Filtered(result) => {
                        Ok(result.map(|result| (result, FetchPlan::Unplanned)))
                    }
                    Pending::Read(outcome) => Ok(outcome),
                    Pending::Lost(error) if error.is_local() => Err(error),
                    Pending::Lost(error) => return Err(error),
                    Pending::Running(_) => Err(ReadError::Internal("a query has not ended".into())),
                };
                in_flight -= usize::from(is_read);
                self.summaries.update(|count| count + usize::from(is_read));

                let found = outcome.and_then(|outcome| match outcome {
                    Ok((result, FetchPlan::Blocks(reader, bytes))) => {
                        cost += bytes as f64 / PAGE_BLOCK_BYTES;
                        self.announced.replace(Some(*reader));
                        Ok(result)
                    }
                    Ok((result, FetchPlan::Whole)) => {
                        self.unranged.borrow_mut().insert(span.first);
                        Ok(result)
                    }
                    Ok((result, FetchPlan::Unplanned)) => Ok(result),
                    Err(error) => Summary::open(self.rebuild(span, error)?)
                        .and_then(|summary| (worker.query)(&summary))
                        .map_err(|error| ReadError::Internal(error.to_string())),
                });

                if let Some(result) = visit(span, found)? {
                    // The next page starts in this span or in a neighbour, and needs about as many.
                    let around = position.saturating_sub(1)..=position + 1;
                    around
                        .filter_map(hint)
                        .for_each(|key| archive.windows.insert(key, window.used(), 0));
                    return Ok(Some(result));
                }

                match direction {
                    _ if !is_read => {}
                    Some(_) => window.adapt(self.fill.get().max(cost)),
                    None => window.grow(),
                }
            }
        })
    }

    /// Returns the span at a position, and the result of a query if a merged filter can tell it.
    fn filtered<T>(
        &self,
        position: usize,
        direction: Option<&Direction>,
        query: impl Fn(&dyn SpanIndex) -> io::Result<T>,
    ) -> Result<(&'a Span, Option<io::Result<T>>), ReadError> {
        let span = self.span(position)?;
        let index = self.filters.index(span, direction).map_err(ReadError::of_page)?;
        let is_undecided = |error: &io::Error| error.kind() == io::ErrorKind::WouldBlock;
        let result = index.map(|index| query(&index));
        Ok((span, result.filter(|result| !result.as_ref().is_err_and(is_undecided))))
    }

    /// Starts the downloads of the next objects that the page needs whole.
    fn download_ahead<T>(&self, queue: &mut VecDeque<(usize, &'a Span, Pending<'_, T>)>) {
        let mut free_slots = MAX_AHEAD.min(PAGE_OBJECTS.saturating_sub(self.downloads.get() + 1));
        for (_, span, pending) in queue {
            if free_slots == 0 || span.fault.is_some() {
                break;
            }

            let placeholder = Pending::Lost(ReadError::TimedOut);
            *pending = std::mem::replace(pending, placeholder).joined();
            if pending.needs_object() && self.archive.cached_object(span.id()).is_none() {
                self.prefetch.start(span);
                free_slots -= 1;
            }
        }
    }
}
