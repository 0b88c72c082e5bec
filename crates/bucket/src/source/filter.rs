//! Merged filters: one Bloom filter over the terms of many consecutive summaries, stored as
//! `filters/FIRST-LAST-PAGES-DIGEST[.KEY]`.
//!
//! The hash of a term selects a page. In that page, the term sets other bits for each span that has
//! it, so one range request tells which spans may have the term. A filter is only a shortcut: where
//! it is missing or damaged, the summaries are read.

use super::{
    FAN_OUT,
    summary::{self, PAGE, SEALED_PAGE, SpanIndex},
};
use crate::{BackupError, inventory::Span, repository::Repository};
use cretoai_entry::Cursor;
use cretoai_search::{Census, EncodedGroup, Extent, GroupHead, Part, WordMatches};
use cretoai_types::{Hash, encode};
use futures::future::join_all;
use object_store::ObjectMeta;
use std::{
    cell::RefCell,
    cmp::Reverse,
    collections::{BTreeSet, HashMap},
    io,
    ops::{Range, RangeInclusive},
};
use tokio::runtime::Handle;

pub(crate) const DIRECTORY: &str = "filters";
/// With 16 bits and 11 probes for each term, one span in 2,000 is a false positive.
const TERMS_PER_PAGE: usize = PAGE * 8 / 16;
const PROBES: u64 = 11;
/// A filter is full at so many spans or terms. The latter bounds the memory to build it.
const MAX_SPANS: usize = 1_024;
const MAX_TERMS: usize = 1 << 23;
/// The last span may take a filter past its limit, but not this far.
const MAX_PAGES: usize = 4 * MAX_TERMS / TERMS_PER_PAGE;

pub(super) const fn is_full(spans: usize, terms: usize) -> bool {
    spans >= MAX_SPANS || terms >= MAX_TERMS
}

/// A filter whose spans are those of a catalog.
#[derive(Clone)]
pub(super) struct Filter {
    pub(super) name: String,
    /// The positions of its spans in the catalog.
    pub(super) spans: Range<usize>,
    pages: usize,
}

/// Returns the positions in a page of the bits that a term of the span from `first` sets.
fn probes(hash: u32, first: u64) -> impl Iterator<Item = usize> {
    // The generator is SplitMix64.
    const GAMMA: u64 = 0x9e37_79b9_7f4a_7c15;
    let mix = |state: u64| {
        let state = (state ^ (state >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let state = (state ^ (state >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        state ^ (state >> 31)
    };
    let seed = mix(first) ^ u64::from(hash);
    (1..=PROBES)
        .map(move |step| mix(seed.wrapping_add(GAMMA.wrapping_mul(step))) as usize % (PAGE * 8))
}

impl Filter {
    /// Describes the filter of some `spans` of `all`, which have so many terms together.
    pub(super) fn new(all: &[Span], spans: Range<usize>, terms: usize) -> Option<Self> {
        // A term that all spans have takes half of its page, so such pages must be rare.
        let pages = terms.div_ceil(TERMS_PER_PAGE).max(spans.len().div_ceil(4));
        Self::with_pages(all, spans, pages)
    }

    fn with_pages(all: &[Span], spans: Range<usize>, pages: usize) -> Option<Self> {
        let is_plausible = spans.len() <= MAX_SPANS && (1..=MAX_PAGES).contains(&pages);
        let own = all.get(spans.clone()).filter(|_| is_plausible)?;
        let (first, last) = (own.first()?, own.last()?);
        // The name of a summary covers its format, its records and its key.
        let digest = Hash::of_bytes(&encode(&Vec::from_iter(own.iter().map(summary::name))));
        let key = first.key().ok()?.map(|key| format!(".{}", key.id())).unwrap_or_default();
        let name = format!("{}-{}-{pages}-{digest}{key}", first.first, last.segment.last);
        Some(Self { name, spans, pages })
    }

    /// Returns the filter with this name, if it was built from these very spans.
    pub(super) fn parse(name: &str, all: &[Span]) -> Option<Self> {
        let mut numbers = name.split('-').map(|number| number.parse::<u64>().ok());
        let (first, last, pages) = (numbers.next()??, numbers.next()??, numbers.next()??);
        let start = all.partition_point(|span| span.first < first);
        let end = all.partition_point(|span| span.first <= last);
        let pages = usize::try_from(pages).ok()?;
        Self::with_pages(all, start..end, pages).filter(|filter| filter.name == name)
    }

    /// Returns the listed filters that have their full size and were built from these very spans.
    pub(super) fn listed(listed: &[(String, ObjectMeta)], all: &[Span]) -> Vec<Self> {
        let parse = |(name, found): &(String, ObjectMeta)| {
            Self::parse(name, all)
                .filter(|filter| (filter.pages * SEALED_PAGE) as u64 == found.size)
        };
        Self::choose(listed.iter().filter_map(parse).collect())
    }

    /// Chooses filters without overlaps, in ascending order.
    pub(super) fn choose(mut filters: Vec<Self>) -> Vec<Self> {
        filters.sort_by_key(|filter| (filter.spans.start, Reverse(filter.spans.end)));
        filters.dedup_by(|next, kept| next.spans.start < kept.spans.end);
        filters
    }

    /// Returns the index of the chosen filter that covers the span at a position.
    pub(super) fn covering(filters: &[Self], position: usize) -> Option<usize> {
        let index = filters.partition_point(|filter| filter.spans.end <= position);
        filters.get(index)?.spans.contains(&position).then_some(index)
    }

    pub(super) fn is_full(&self) -> bool {
        is_full(self.spans.len(), self.pages * TERMS_PER_PAGE)
    }

    fn id(&self) -> Hash {
        Hash::of_bytes(self.name.as_bytes())
    }

    const fn page_of(&self, hash: u32) -> usize {
        ((hash as u64 * self.pages as u64) >> 32) as usize
    }

    /// Returns its stored bytes. `terms` has the hashes of each span.
    pub(super) fn build(&self, all: &[Span], terms: Vec<Vec<u32>>) -> Result<Vec<u8>, BackupError> {
        let mut bits = vec![0_u8; self.pages * PAGE];
        for (span, hashes) in all[self.spans.clone()].iter().zip(terms) {
            for hash in hashes {
                let page = &mut bits[self.page_of(hash) * PAGE..][..PAGE];
                probes(hash, span.first).for_each(|bit| page[bit / 8] |= 1 << (bit % 8));
            }
        }
        summary::seal(self.id(), all[self.spans.start].key()?, &bits).map_err(BackupError::Settings)
    }

    /// Reads some pages. Returns `None` if one of them is missing or damaged.
    async fn read(
        &self,
        repository: &Repository,
        all: &[Span],
        pages: Range<usize>,
    ) -> Result<Option<Vec<u8>>, BackupError> {
        let range = (pages.start * SEALED_PAGE) as u64..(pages.end * SEALED_PAGE) as u64;
        let path = repository.path_in(DIRECTORY, &self.name);
        let sealed = match repository.read_range(&path, range).await {
            Err(error) if error.is_lost() => return Ok(None),
            sealed => sealed?,
        };
        let key = all[self.spans.start].key()?;
        let plain = summary::open(self.id(), key, pages.start as u64, &sealed);
        Ok(plain.filter(|plain| plain.len() == pages.len() * PAGE))
    }

    /// Whether all its pages can be read.
    pub(super) async fn is_intact(
        &self,
        repository: &Repository,
        all: &[Span],
    ) -> Result<bool, BackupError> {
        Ok(self.read(repository, all, 0..self.pages).await?.is_some())
    }
}

/// The bits of a page, or `None` if it is lost.
type Page = Option<Vec<u8>>;

/// The pages that one request has read of the filters of a catalog. Reading blocks.
pub(super) struct Pages<'a> {
    repository: &'a Repository,
    runtime: &'a Handle,
    spans: &'a [Span],
    filters: &'a [Filter],
    /// The page of each hash in each filter.
    read: RefCell<HashMap<(u32, usize), Page>>,
}

impl<'a> Pages<'a> {
    pub(super) fn new(
        repository: &'a Repository,
        runtime: &'a Handle,
        spans: &'a [Span],
        filters: &'a [Filter],
    ) -> Self {
        Self { repository, runtime, spans, filters, read: RefCell::default() }
    }

    /// Returns the index of a span as far as its filter knows it, if it has one.
    pub(super) fn index(&self, span: &Span) -> Option<Filtered<'_>> {
        let position = self.spans.partition_point(|other| other.first < span.first);
        let filter = Filter::covering(self.filters, position)?;
        let extent = Extent::new(span.first..span.segment.last + 1, summary::SEED);
        Some(Filtered { pages: self, filter, extent })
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
                let page = filter.page_of(hash);
                filter.read(self.repository, self.spans, page..page + 1)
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
        _: &dyn Fn(&GroupHead) -> bool,
    ) -> io::Result<Vec<EncodedGroup>> {
        unknown()
    }

    fn word_matches(&self, _: &[&[u64]]) -> io::Result<WordMatches> {
        unknown()
    }
}
