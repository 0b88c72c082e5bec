//! Defines merged filters. Each is one Bloom filter over the terms and words of many consecutive
//! summaries, stored as `filters/FIRST-LAST-PAGES-DIGEST[.KEY]`.
//!
//! The hash of a term selects a page. In that page, the term sets other bits for each span that has
//! it, so one range request tells which spans may have the term. A filter is only a shortcut: where
//! it is missing or damaged, the summaries are read.
//!
//! The term of the events that an index knows only in part is set in every page. Nearly every query
//! asks for it too, and needs no second request that way.

use crate::summary::{self, PAGE, SEALED_PAGE};
use cretoai_bucket::{
    BackupError,
    format::{Directory, key::KeyId, manifest::Object},
    inventory::Span,
    repository::Repository,
};
use cretoai_search::{PackedSet, unindexed_hash};
use cretoai_types::{Hash, encode};
use object_store::ObjectMeta;
use std::{cmp::Reverse, ops::Range};

/// With 12 bits and 8 probes for each term, one span in 300 is a false positive.
const TERMS_PER_PAGE: usize = PAGE * 8 / 12;
const PROBES: u64 = 8;
/// A filter is full at this many spans, or at [`MAX_TERMS`].
pub(crate) const MAX_SPANS: usize = 1_024;
/// Bounds the memory to build a filter. A full one has 48 MiB, and covers about 40 full objects.
const MAX_TERMS: usize = 1 << 25;
/// The pages of a filter that are checked at a time.
const CHECKED_PAGES: usize = 2_048;
/// The last span may take a filter past its limit, but not this far.
const MAX_PAGES: usize = 4 * MAX_TERMS / TERMS_PER_PAGE;

pub(crate) const fn is_full(spans: usize, terms: usize) -> bool {
    spans >= MAX_SPANS || terms >= MAX_TERMS
}

/// A filter whose spans are those of a catalog.
#[derive(Clone)]
pub(crate) struct Filter {
    pub(crate) name: String,
    /// The positions of its spans in the catalog.
    pub(crate) spans: Range<usize>,
    pages: usize,
}

/// Returns the positions in a page of the bits that a term of the span from `first` sets.
pub(crate) fn probes(hash: u32, first: u64) -> impl Iterator<Item = usize> {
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
    /// Describes the filter for the positions `spans` of `all`, which have `terms` terms together.
    pub(crate) fn new(all: &[Span], spans: Range<usize>, terms: usize) -> Option<Self> {
        // A term that all spans have takes a fifth of its page, so such pages must be rare.
        let pages = terms.div_ceil(TERMS_PER_PAGE).max(spans.len().div_ceil(4));
        Self::with_pages(all, spans, pages)
    }

    fn with_pages(all: &[Span], spans: Range<usize>, pages: usize) -> Option<Self> {
        let is_plausible = spans.len() <= MAX_SPANS && (1..=MAX_PAGES).contains(&pages);
        let covered = all.get(spans.clone()).filter(|_| is_plausible)?;
        let first = covered.first()?;
        let last = covered.last()?;

        // The name of a summary covers its format, its records and its key.
        let digest = Hash::of_bytes(&encode(&Vec::from_iter(covered.iter().map(summary::name))));
        let key = first.key().ok()?.map(|key| format!(".{}", key.id())).unwrap_or_default();
        let name = format!("{}-{}-{pages}-{digest}{key}", first.first, last.last);
        Some(Self { name, spans, pages })
    }

    /// Returns the filter with this name, if it was built from exactly the spans that `all` has for
    /// its records.
    pub(crate) fn parse(name: &str, all: &[Span]) -> Option<Self> {
        let (first, last, pages) = parse_name(name)?;
        let start = all.partition_point(|span| span.first < first);
        let end = all.partition_point(|span| span.first <= last);

        Self::with_pages(all, start..end, pages).filter(|filter| filter.name == name)
    }

    /// Returns the listed filters that have their full size and match the spans in `all`.
    pub(crate) fn listed(listed: &[(String, ObjectMeta)], all: &[Span]) -> Vec<Self> {
        let parse = |(name, metadata): &(String, ObjectMeta)| {
            Self::parse(name, all)
                .filter(|filter| (filter.pages * SEALED_PAGE) as u64 == metadata.size)
        };
        Self::choose(listed.iter().filter_map(parse).collect())
    }

    /// Chooses filters without overlaps, in ascending order.
    pub(crate) fn choose(mut filters: Vec<Self>) -> Vec<Self> {
        filters.sort_by_key(|filter| (filter.spans.start, Reverse(filter.spans.end)));
        filters.dedup_by(|next, kept| next.spans.start < kept.spans.end);
        filters
    }

    /// Returns the index of the chosen filter that covers the span at a position.
    pub(crate) fn covering(filters: &[Self], position: usize) -> Option<usize> {
        let index = filters.partition_point(|filter| filter.spans.end <= position);
        filters.get(index)?.spans.contains(&position).then_some(index)
    }

    pub(crate) fn is_full(&self) -> bool {
        is_full(self.spans.len(), self.pages * TERMS_PER_PAGE)
    }

    fn id(&self) -> Hash {
        Hash::of_bytes(self.name.as_bytes())
    }

    /// Builds and seals the filter's pages. `terms` has the term hashes of each span.
    pub(crate) fn build(
        &self,
        all: &[Span],
        terms: Vec<PackedSet>,
    ) -> Result<Vec<u8>, BackupError> {
        let mut bits = vec![0_u8; self.pages * PAGE];
        let unindexed = unindexed_hash(&summary::SEED);

        for (span, hashes) in all[self.spans.clone()].iter().zip(terms) {
            let hashes =
                hashes.numbers().map_err(|error| BackupError::Settings(error.to_string()))?;
            for hash in hashes {
                let number = page_of(hash, self.pages);
                let pages = if hash == unindexed { 0..self.pages } else { number..number + 1 };
                for page in pages {
                    let page = &mut bits[page * PAGE..][..PAGE];
                    probes(hash, span.first).for_each(|bit| page[bit / 8] |= 1 << (bit % 8));
                }
            }
        }

        summary::seal(self.id(), all[self.spans.start].key()?, &bits).map_err(BackupError::Settings)
    }

    /// Returns true if all pages of the filter can be read.
    pub(crate) async fn is_intact(&self, repository: &Repository) -> Result<bool, BackupError> {
        for start in (0..self.pages).step_by(CHECKED_PAGES) {
            let pages = start..self.pages.min(start + CHECKED_PAGES);
            if read(repository, &self.name, pages).await?.is_none() {
                return Ok(false);
            }
        }
        Ok(true)
    }
}

/// Returns the first and the last sequence, and the number of pages, that a filter's name states.
pub(crate) fn parse_name(name: &str) -> Option<(u64, u64, usize)> {
    let mut numbers = name.split('-').map(|number| number.parse::<u64>().ok());
    let first = numbers.next()??;
    let last = numbers.next()??;
    let pages = numbers.next()??;
    Some((first, last, usize::try_from(pages).ok().filter(|pages| *pages <= MAX_PAGES)?))
}

/// Returns the key that a filter's name states.
pub(crate) fn key_in(name: &str) -> Option<KeyId> {
    KeyId::try_from(name.split_once('.')?.1.to_owned()).ok()
}

/// Returns the page that has the term `hash`, in a filter of `pages` pages.
pub(crate) const fn page_of(hash: u32, pages: usize) -> usize {
    ((hash as u64 * pages as u64) >> 32) as usize
}

/// Reads some pages of a filter. Returns `None` if one of them is missing or damaged.
pub(crate) async fn read(
    repository: &Repository,
    name: &str,
    pages: Range<usize>,
) -> Result<Option<Vec<u8>>, BackupError> {
    let range = (pages.start * SEALED_PAGE) as u64..(pages.end * SEALED_PAGE) as u64;
    let path = repository.dir().path_in(Directory::Filters, name);
    let sealed = match repository.dir().read_range(&path, range).await {
        Err(error) if error.is_unreadable() => return Ok(None),
        sealed => sealed?,
    };

    let hash = Hash::of_bytes(name.as_bytes());
    let key = repository.keys().key_of(&Object { hash, bytes: 0, stored: 0, key: key_in(name) })?;
    let plain = summary::open(hash, key, pages.start as u64, &sealed);
    Ok(plain.filter(|plain| plain.len() == pages.len() * PAGE))
}
