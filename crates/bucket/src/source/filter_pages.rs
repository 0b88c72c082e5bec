//! Reads the merged filters for a request.

use super::{
    FAN_OUT,
    filter::{self, Filter, MAX_SPANS, probes},
    spans::Spans,
    summary::{self, SEALED_PAGE, SpanIndex},
};
use crate::{BackupError, inventory::Span, repository::Repository};
use cretoai_entry::Cursor;
use cretoai_search::{
    Census, EncodedGroup, Extent, GroupHead, Part, RowFields, TopicColumns, WordMatches,
};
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

/// A filter in the bucket. It is compared with the catalog's spans on first use.
pub(super) struct ListedFilter {
    name: String,
    records: RangeInclusive<u64>,
    pages: usize,
    matches: OnceCell<bool>,
}

impl ListedFilter {
    /// Returns those that have their full size and a key of the ring, in ascending order.
    pub(super) fn among(repository: &Repository, listed: Vec<(String, ObjectMeta)>) -> Vec<Self> {
        let parse = |(name, found): (String, ObjectMeta)| {
            let (first, last, pages) = filter::parse_name(&name)?;
            let is_usable = pages > 0
                && (pages * SEALED_PAGE) as u64 == found.size
                && repository.decrypts(filter::key_in(&name));
            is_usable.then(|| Self { name, records: first..=last, pages, matches: OnceCell::new() })
        };
        let mut filters: Vec<_> = listed.into_iter().filter_map(parse).collect();
        filters.sort_by_key(|filter| (*filter.records.start(), Reverse(*filter.records.end())));
        filters
    }

    /// Whether it was built from these very spans.
    async fn matches(&self, spans: &Spans) -> Result<bool, BackupError> {
        let compare = || async {
            let own = spans.overlapping(*self.records.start(), *self.records.end()).await?;
            Ok(own.len() <= MAX_SPANS
                && Filter::parse(&self.name, &spans.cloned(own).await?).is_some())
        };
        match self.matches.get_or_try_init(compare).await {
            // A lost page of the manifest must not fail the spans beside it.
            Err(error) if BackupError::is_unreadable(&error) => Ok(false),
            matches => matches.copied(),
        }
    }
}

/// The bits of a page, or `None` if it is lost.
type Page = Option<Vec<u8>>;

/// The pages that one request has read of the filters of a catalog. Reading blocks.
pub(super) struct Pages<'a> {
    repository: &'a Repository,
    runtime: &'a Handle,
    spans: &'a Spans,
    filters: &'a [ListedFilter],
    /// The index of the filter that was used last.
    recent: Cell<usize>,
    /// The page of each hash in each filter.
    read: RefCell<HashMap<(u32, usize), Page>>,
}

impl<'a> Pages<'a> {
    pub(super) fn new(
        repository: &'a Repository,
        runtime: &'a Handle,
        spans: &'a Spans,
        filters: &'a [ListedFilter],
    ) -> Self {
        Self {
            repository,
            runtime,
            spans,
            filters,
            recent: Cell::default(),
            read: RefCell::default(),
        }
    }

    /// Returns the index of a span as far as its filter knows it, if it has one.
    pub(super) fn index(&self, span: &Span) -> Result<Option<Filtered<'_>>, BackupError> {
        for filter in [self.recent.get()].into_iter().chain(0..self.filters.len()) {
            if let Some(listed) = self.filters.get(filter)
                && listed.records.contains(&span.first)
                && self.runtime.block_on(listed.matches(self.spans))?
            {
                self.recent.set(filter);
                let extent = Extent::new(span.first..span.last + 1, summary::SEED);
                return Ok(Some(Filtered { pages: self, filter, extent }));
            }
        }
        Ok(None)
    }

    fn may_have(&self, filter: usize, first: u64, hash: u32) -> Result<bool, BackupError> {
        let mut read = self.read.borrow_mut();
        if !read.contains_key(&(hash, filter)) {
            // The further a request has come in one direction, the more it reads ahead.
            let is_read = |other: &usize| read.contains_key(&(hash, *other));
            let earlier = (0..filter).rev().take(FAN_OUT).take_while(is_read).count();
            let later = (filter + 1..).take(FAN_OUT).take_while(is_read).count();
            let width = (4 * earlier.max(later)).clamp(1, FAN_OUT);
            let ahead = if later > earlier {
                (filter + 1).saturating_sub(width)..filter + 1
            } else {
                filter..self.filters.len().min(filter + width)
            };
            let pages = self.filters[ahead.clone()].iter().map(|filter| {
                let page = filter::page_of(hash, filter.pages);
                filter::read(self.repository, &filter.name, page..page + 1)
            });
            for (other, page) in ahead.zip(self.runtime.block_on(join_all(pages))) {
                read.insert((hash, other), page?);
            }
        }
        let page = read.get(&(hash, filter)).and_then(Option::as_ref);
        Ok(page
            .is_none_or(|page| probes(hash, first).all(|bit| page[bit / 8] >> (bit % 8) & 1 == 1)))
    }
}

/// The index of a span, as far as a merged filter knows it: only which terms it lacks. Any other
/// question fails with [`io::ErrorKind::WouldBlock`], and has to go to the summary.
pub(super) struct Filtered<'a> {
    pages: &'a Pages<'a>,
    filter: usize,
    extent: Extent,
}

fn unknown<T>() -> io::Result<T> {
    Err(io::ErrorKind::WouldBlock.into())
}

impl SpanIndex for Filtered<'_> {
    fn last_time_ms(&self) -> io::Result<u64> {
        unknown()
    }
}

impl Part for Filtered<'_> {
    fn extent(&self) -> &Extent {
        &self.extent
    }

    fn postings(&self, hash: u32, _: &RangeInclusive<u64>) -> io::Result<Vec<Cursor>> {
        let may_have = self.pages.may_have(self.filter, self.extent.start, hash);
        if may_have.map_err(io::Error::other)? { unknown() } else { Ok(Vec::new()) }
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

    fn word_matches(&self, _: &[&[u64]]) -> io::Result<WordMatches> {
        unknown()
    }
}
