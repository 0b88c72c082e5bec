//! Reads the pages of the merged filters for a request, so that it can skip the summaries of spans
//! that lack a term.

use crate::{
    Archive, FAN_OUT,
    filter::{self, Filter, MAX_SPANS, probes},
    spans::Spans,
    summary::{self, SEALED_PAGE, SpanIndex},
};
use bytes::Bytes;
use cretoai_bucket::{BackupError, inventory::Span, repository::Repository};
use cretoai_entry::Cursor;
use cretoai_search::{
    Census, EncodedGroup, Extent, GroupHead, Part, RowFields, TopicColumns, unindexed_hash,
    word_term,
};
use cretoai_types::Hash;
use futures::future::join_all;
use object_store::ObjectMeta;
use std::{
    cell::{Cell, RefCell},
    cmp::Reverse,
    collections::{BTreeSet, HashMap},
    io,
    ops::RangeInclusive,
};
use tokio::{runtime::Handle, sync::OnceCell};

/// For each filter that a result page has used, it reads this many further ones at a time.
const PAGE_GROWTH: usize = 8;

/// The records that a page goes through, and their order.
pub(crate) struct Direction {
    pub(crate) records: RangeInclusive<u64>,
    pub(crate) is_descending: bool,
}

/// A filter in the bucket. It is compared with the catalog's spans on first use.
pub(crate) struct ListedFilter {
    name: String,
    records: RangeInclusive<u64>,
    pages: usize,
    matches: OnceCell<bool>,
}

impl ListedFilter {
    /// Returns the listed filters that have their full size and a key of the ring, in ascending
    /// order.
    pub(crate) fn among(repository: &Repository, listed: Vec<(String, ObjectMeta)>) -> Vec<Self> {
        let parse = |(name, metadata): (String, ObjectMeta)| {
            let (first, last, pages) = filter::parse_name(&name)?;
            let is_usable = pages > 0
                && (pages * SEALED_PAGE) as u64 == metadata.size
                && repository.keys().decrypts(filter::key_in(&name));
            is_usable.then(|| Self { name, records: first..=last, pages, matches: OnceCell::new() })
        };

        let mut filters: Vec<_> = listed.into_iter().filter_map(parse).collect();
        filters.sort_by_key(|filter| (*filter.records.start(), Reverse(*filter.records.end())));
        filters
    }

    /// Returns true if the filter was built from exactly the spans that the catalog has for its
    /// records. The result is cached.
    async fn matches(&self, spans: &Spans) -> Result<bool, BackupError> {
        let compare = || async {
            let positions = spans.overlapping(*self.records.start(), *self.records.end()).await?;
            Ok(positions.len() <= MAX_SPANS
                && Filter::parse(&self.name, &spans.cloned(positions).await?).is_some())
        };
        match self.matches.get_or_try_init(compare).await {
            // A lost page of the manifest must not fail the spans beside it.
            Err(error) if BackupError::is_unreadable(&error) => Ok(false),
            matches => matches.copied(),
        }
    }
}

/// The bits of a page, or `None` if it is lost.
type Page = Option<Bytes>;

/// The pages that one request has read of the filters of a catalog. A read blocks the thread.
pub(crate) struct Pages<'a> {
    archive: &'a Archive,
    runtime: &'a Handle,
    spans: &'a Spans,
    filters: &'a [ListedFilter],
    /// The index of the filter that was used last.
    recent: Cell<usize>,
    /// The page of each hash in each filter.
    read: RefCell<HashMap<(u32, usize), Page>>,
    /// For each filter that was used, one of its pages.
    used: RefCell<HashMap<usize, Page>>,
    unindexed: u32,
}

impl<'a> Pages<'a> {
    pub(crate) fn new(
        archive: &'a Archive,
        runtime: &'a Handle,
        spans: &'a Spans,
        filters: &'a [ListedFilter],
    ) -> Self {
        Self {
            archive,
            runtime,
            spans,
            filters,
            recent: Cell::default(),
            read: RefCell::default(),
            used: RefCell::default(),
            unindexed: unindexed_hash(&summary::SEED),
        }
    }

    /// Returns the index of a span as far as its filter knows it, if it has one.
    pub(crate) fn index<'s>(
        &'s self,
        span: &Span,
        direction: Option<&'s Direction>,
    ) -> Result<Option<Filtered<'s>>, BackupError> {
        for filter in [self.recent.get()].into_iter().chain(0..self.filters.len()) {
            if let Some(listed) = self.filters.get(filter)
                && listed.records.contains(&span.first)
                && self.runtime.block_on(listed.matches(self.spans))?
            {
                self.recent.set(filter);
                let extent = Extent::new(span.first..span.last + 1, summary::SEED);
                return Ok(Some(Filtered { pages: self, filter, extent, direction }));
            }
        }
        Ok(None)
    }

    /// Returns the filters whose pages for a hash are read together with that of one filter. The
    /// further a request has come, the more it reads ahead.
    fn ahead(&self, filter: usize, hash: u32, direction: Option<&Direction>) -> Vec<usize> {
        let read = self.read.borrow();
        let is_read = |other: &usize| read.contains_key(&(hash, *other));

        let (width, is_descending) = match direction {
            Some(page) => (PAGE_GROWTH * (self.used.borrow().len() + 1), page.is_descending),
            None => {
                let earlier = (0..filter).rev().take(FAN_OUT).take_while(is_read).count();
                let later = (filter + 1..).take(FAN_OUT).take_while(is_read).count();
                (4 * earlier.max(later), later > earlier)
            }
        };

        let width = width.clamp(1, FAN_OUT);
        let ahead = if is_descending {
            (filter + 1).saturating_sub(width)..filter + 1
        } else {
            filter..self.filters.len().min(filter + width)
        };

        let is_needed = |other: &usize| {
            let covered = &self.filters[*other].records;
            direction.is_none_or(|Direction { records, .. }| {
                covered.start() <= records.end() && records.start() <= covered.end()
            })
        };
        ahead.filter(|other| *other == filter || (is_needed(other) && !is_read(other))).collect()
    }

    async fn fetch(&self, filter: &ListedFilter, hash: u32) -> Result<Page, BackupError> {
        let number = filter::page_of(hash, filter.pages);
        let key = (Hash::of_bytes(filter.name.as_bytes()), number as u64);
        if let Some(page) = self.archive.pages.get(&key) {
            return Ok(Some(page));
        }

        let page = filter::read(&self.archive.repository, &filter.name, number..number + 1).await?;
        Ok(page
            .map(Bytes::from)
            .inspect(|page| self.archive.pages.insert(key, page.clone(), page.len())))
    }

    /// Returns the page of a filter that has the term `hash`, and reads ahead in its neighbours.
    fn page(
        &self,
        filter: usize,
        hash: u32,
        direction: Option<&Direction>,
    ) -> Result<Page, BackupError> {
        // The term of the unindexed events is set in every page, so any page serves.
        if let Some(page) = self.used.borrow().get(&filter).filter(|_| hash == self.unindexed) {
            return Ok(page.clone());
        }
        if !self.read.borrow().contains_key(&(hash, filter)) {
            let ahead = self.ahead(filter, hash, direction);
            let pages = join_all(ahead.iter().map(|other| self.fetch(&self.filters[*other], hash)));
            for (other, page) in ahead.iter().zip(self.runtime.block_on(pages)) {
                self.read.borrow_mut().insert((hash, *other), page?);
            }
        }

        let page = self.read.borrow().get(&(hash, filter)).cloned().flatten();
        self.used.borrow_mut().insert(filter, page.clone());
        Ok(page)
    }
}

/// The index of a span, as far as a merged filter knows it: only which terms and words it lacks.
/// Any other query fails with [`io::ErrorKind::WouldBlock`], and has to go to the summary.
pub(crate) struct Filtered<'a> {
    pages: &'a Pages<'a>,
    filter: usize,
    extent: Extent,
    direction: Option<&'a Direction>,
}

impl Filtered<'_> {
    /// Returns false if the span certainly lacks the term `hash`. A lost page rules nothing out.
    fn may_have(&self, hash: u32) -> io::Result<bool> {
        let page = self.pages.page(self.filter, hash, self.direction).map_err(io::Error::other)?;
        let mut bits = probes(hash, self.extent.start);
        Ok(page.is_none_or(|page| bits.all(|bit| page[bit / 8] >> (bit % 8) & 1 == 1)))
    }
}

fn unknown<T>() -> io::Result<T> {
    Err(io::ErrorKind::WouldBlock.into())
}

impl SpanIndex for Filtered<'_> {
    fn last_time_ms(&self) -> io::Result<u64> {
        unknown()
    }

    fn attachment(&self) -> io::Result<Vec<u8>> {
        unknown()
    }
}

impl Part for Filtered<'_> {
    fn extent(&self) -> &Extent {
        &self.extent
    }

    fn postings(&self, hash: u32, _: &RangeInclusive<u64>) -> io::Result<Vec<Cursor>> {
        if self.may_have(hash)? { unknown() } else { Ok(Vec::new()) }
    }

    fn count(&self, _: &RangeInclusive<u64>, _: &mut Census<'_>) -> io::Result<()> {
        unknown()
    }

    fn is_current(&self) -> bool {
        true
    }

    fn topics(&self) -> io::Result<BTreeSet<String>> {
        unknown()
    }

    fn weights(&self, _: &RangeInclusive<u64>) -> io::Result<Vec<(u64, u64)>> {
        unknown()
    }

    fn row_groups(
        &self,
        _: &RangeInclusive<u64>,
        _: RowFields,
        _: &dyn Fn(&GroupHead) -> bool,
    ) -> io::Result<Vec<EncodedGroup>> {
        unknown()
    }

    fn columns(
        &self,
        _: &RangeInclusive<u64>,
        _: &[String],
        _: &dyn Fn(&str) -> bool,
    ) -> io::Result<Vec<TopicColumns>> {
        unknown()
    }

    fn word_positions(&self, hashes: &[u64]) -> io::Result<Vec<RangeInclusive<Cursor>>> {
        for hash in hashes {
            if !self.may_have(word_term(*hash))? && !self.may_have(self.pages.unindexed)? {
                return Ok(Vec::new());
            }
        }
        unknown()
    }
}
