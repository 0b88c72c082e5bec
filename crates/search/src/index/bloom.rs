//! Filters of words. Each is a split-block Bloom filter, as in Parquet, over a run of entries.
//!
//! All filters of a summary have one size, and are stored transposed. So a word is tested against
//! all of them with one read.

use borsh::{BorshDeserialize, BorshSerialize};
use cretoai_entry::Cursor;
use std::ops::RangeInclusive;

/// A word sets one bit in each lane of one bucket.
type Bucket = [u32; 8];
pub(crate) const BUCKET_BYTES: usize = size_of::<Bucket>();
const RECENT_WORDS: usize = 1_024;

/// With these, a filter holds 6,000 words and has 1 % of false positives. The first is a power of two.
const BUCKETS: usize = 1 << 8;
const WORDS_PER_BUCKET: usize = 23;

#[inline]
fn bits(hash: u64) -> Bucket {
    const SALTS: Bucket = [
        0x47b6_137b,
        0x4497_4d91,
        0x8824_ad5b,
        0xa2b7_289d,
        0x7054_95c7,
        0x2df1_424b,
        0x9efc_4947,
        0x5c6b_fb31,
    ];
    let mut bits = SALTS;
    for salt in &mut bits {
        *salt = 1 << ((hash as u32).wrapping_mul(*salt) >> 27);
    }
    bits
}

/// The bucket of a word among `buckets`.
pub(crate) const fn bucket_of(hash: u64, buckets: usize) -> usize {
    (hash >> 32) as usize & buckets.wrapping_sub(1)
}

#[inline]
fn has(bucket: Bucket, bits: Bucket) -> bool {
    (0..bucket.len()).fold(0, |missing, lane| missing | (bits[lane] & !bucket[lane])) == 0
}

/// Whether a stored bucket may have a word.
pub(crate) fn stored_has(bucket: &[u8; BUCKET_BYTES], hash: u64) -> bool {
    let lanes = bucket.as_chunks().0;
    has(std::array::from_fn(|lane| u32::from_le_bytes(lanes[lane])), bits(hash))
}

/// The positions between which all entries of a filter lie. Those of two filters may overlap.
#[derive(Clone, Copy, Debug, BorshSerialize, BorshDeserialize)]
pub(crate) struct Reach {
    first: (u64, u32),
    last: (u64, u32),
    /// Whether the words of one of its events are unknown.
    pub(crate) is_partial: bool,
}

impl Reach {
    fn positions(self) -> RangeInclusive<Cursor> {
        let cursor = |(sequence, index)| Cursor { sequence, index };
        cursor(self.first)..=cursor(self.last)
    }
}

/// Returns the positions of the filters that have passed a test, or that lack words.
pub(crate) fn passing(filters: impl Iterator<Item = (Reach, bool)>) -> Vec<RangeInclusive<Cursor>> {
    let passing = filters.filter(|(reach, has_words)| *has_words || reach.is_partial);
    passing.map(|(reach, _)| reach.positions()).collect()
}

struct Filter {
    reach: Reach,
    buckets: Vec<Bucket>,
    /// The number of distinct words, less the false positives.
    words: usize,
}

/// The filters of a part that is being built.
pub(crate) struct Filters {
    all: Vec<Filter>,
    /// A direct-mapped cache of hashes that the last filter has. Most words of a log repeat.
    recent: Vec<u64>,
}

impl Filters {
    pub(crate) const fn new() -> Self {
        Self { all: Vec::new(), recent: Vec::new() }
    }

    /// Adds the words of an entry to one filter. Returns how many of them are new there.
    pub(crate) fn add(&mut self, at: Cursor, hashes: &[u64], is_partial: bool) -> usize {
        let at = (at.sequence, at.index);
        if self.all.last().is_none_or(|filter| filter.words >= BUCKETS * WORDS_PER_BUCKET) {
            let reach = Reach { first: at, last: at, is_partial };
            self.all.push(Filter { reach, buckets: vec![Bucket::default(); BUCKETS], words: 0 });
            // No slot starts with a hash that belongs in it.
            self.recent = (1..=RECENT_WORDS as u64).collect();
        }
        let Some(Filter { reach, buckets, words }) = self.all.last_mut() else { return 0 };
        (reach.first, reach.last) = (reach.first.min(at), reach.last.max(at));
        reach.is_partial |= is_partial;
        let mut added = 0;
        for &hash in hashes {
            if std::mem::replace(&mut self.recent[hash as usize % RECENT_WORDS], hash) == hash {
                continue;
            }
            let (bucket, bits) = (bucket_of(hash, buckets.len()), bits(hash));
            let bucket = &mut buckets[bucket];
            added += usize::from(!has(*bucket, bits));
            bucket.iter_mut().zip(&bits).for_each(|(lane, bit)| *lane |= bit);
        }
        *words += added;
        added
    }

    pub(crate) fn reaches(&self) -> Vec<Reach> {
        self.all.iter().map(|filter| filter.reach).collect()
    }

    /// Implements [`crate::Part::word_positions`].
    pub(crate) fn positions(&self, hashes: &[u64]) -> Vec<RangeInclusive<Cursor>> {
        let has_all = |filter: &Filter| {
            hashes.iter().all(|&hash| has(filter.buckets[bucket_of(hash, BUCKETS)], bits(hash)))
        };
        passing(self.all.iter().map(|filter| (filter.reach, has_all(filter))))
    }

    /// Appends a stripe for each bucket: that bucket of all filters, and a CRC-32. Filters with few
    /// words are folded to a smaller size first. Returns the number of stripes.
    pub(crate) fn append_to(&self, file: &mut Vec<u8>) -> usize {
        let words = self.all.iter().map(|filter| filter.words).max().unwrap_or(0);
        let needed = words.div_ceil(WORDS_PER_BUCKET).next_power_of_two();
        let stripes = needed.min(BUCKETS);
        for stripe in 0..stripes {
            let start = file.len();
            for filter in &self.all {
                let mut folded = Bucket::default();
                for bucket in filter.buckets[stripe..].iter().step_by(stripes) {
                    folded.iter_mut().zip(bucket).for_each(|(lane, bits)| *lane |= bits);
                }
                file.extend(folded.into_iter().flat_map(u32::to_le_bytes));
            }
            let checksum = crc32fast::hash(&file[start..]);
            file.extend(checksum.to_le_bytes());
        }
        stripes
    }
}
