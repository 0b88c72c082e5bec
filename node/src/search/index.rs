//! The posting lists of the search index, in a RocksDB of their own.
//!
//! | key | value |
//! |---|---|
//! | 0, position | the terms of that entry, to delete its postings |
//! | 1, term, position | nothing |
//! | 2 | the [`Coverage`] |
//!
//! A term is a hash of a field, its value, and a topic or none. Each entry is posted with and
//! without its topic, so no search reads postings of topics that it excludes. Postings and coverage
//! are written atomically, so they need no fsync.

use borsh::{BorshDeserialize, BorshSerialize};
use cretoai_entry::{Cursor, EntryView};
use cretoai_http_api::Search;
use cretoai_types::{Hash, decode, encode};
use rocksdb::{
    BlockBasedOptions, Cache, DB, DBCompressionType, DBRawIterator, Error, Options, ReadOptions,
    WriteBatch,
};
use std::{collections::BTreeSet, ops::RangeInclusive, path::Path};

const ENTRIES: &[u8] = &[0];
const POSTINGS: u8 = 1;
const COVERAGE: &[u8] = &[2];
const TERM_BYTES: usize = 16;
const POSITION_BYTES: usize = 12;
/// The most steps of one search. Only several filters that rarely match together reach it.
const MAX_STEPS: usize = 20_000;
/// The most entries that one call of [`Index::prune`] deletes.
const PRUNE_BATCH: usize = 4_096;

/// The records that are indexed: all from `start` up to but not including `end`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, BorshSerialize, BorshDeserialize)]
pub(super) struct Coverage {
    pub(super) start: u64,
    pub(super) end: u64,
    /// The chain hash of the record before `end`. It ties the index to one history.
    pub(super) tip: Option<Hash>,
}

impl Coverage {
    pub(super) const fn includes(&self, search: &Search) -> bool {
        self.start <= search.from && search.to < self.end
    }
}

/// A cursor as a number with the same order.
fn position(cursor: Cursor) -> u128 {
    u128::from(cursor.sequence) << 32 | u128::from(cursor.index)
}

const fn cursor(position: u128) -> Cursor {
    Cursor { sequence: (position >> 32) as u64, index: position as u32 }
}

fn key(list: &[u8], position: u128) -> Vec<u8> {
    [list, &position.to_be_bytes()[16 - POSITION_BYTES..]].concat()
}

fn position_in(key: &[u8]) -> u128 {
    let bytes = &key[key.len().saturating_sub(POSITION_BYTES)..];
    bytes.iter().fold(0, |position, byte| position << 8 | u128::from(*byte))
}

/// The key prefix of a posting list.
type List = [u8; 1 + TERM_BYTES];

fn list(field: &str, value: &str, topic: Option<&str>) -> List {
    let hash = blake3::hash(&encode(&(field, value, topic)));
    let mut list = [POSTINGS; 1 + TERM_BYTES];
    list[1..].copy_from_slice(&hash.as_bytes()[..TERM_BYTES]);
    list
}

fn fields(values: [Option<&String>; 3]) -> impl Iterator<Item = (&'static str, &str)> {
    let named = ["sha256", "subject", "sender"].into_iter().zip(values);
    named.filter_map(|(field, value)| Some((field, value?.as_str())))
}

/// The changes of one write.
#[derive(Default)]
pub(super) struct Batch {
    rows: WriteBatch,
    /// They are written in key order, so that the memtable finds each one's place from the last.
    postings: Vec<(List, u128)>,
}

/// Adds the postings of an entry.
pub(super) fn post(batch: &mut Batch, entry: &EntryView) {
    let (at, topic) = (position(entry.cursor()), Some(entry.topic.as_str()));
    let digest = entry.sha256.as_ref().or(entry.hmac_sha256.as_ref());
    let mut lists = vec![list("topic", "", topic)];
    let notarized = entry.notarized();
    let own = fields([digest, entry.subject.as_ref(), entry.sender.as_ref()]);
    for (field, value) in own.chain(notarized.as_deref().map(|digest| ("sha256", digest))) {
        lists.extend([list(field, value, topic), list(field, value, None)]);
    }
    batch.postings.extend(lists.iter().map(|list| (*list, at)));
    batch.rows.put(key(ENTRIES, at), lists.as_flattened());
}

/// The union of some posting lists, within a range.
struct Union<'a>(Vec<(Vec<u8>, DBRawIterator<'a>)>);

impl Union<'_> {
    /// The nearest position from `from` on, in the direction of the search.
    fn seek(&mut self, from: u128, descending: bool) -> Result<Option<u128>, Error> {
        let mut nearest: Option<u128> = None;
        for (list, rows) in &mut self.0 {
            // `from` only advances, so most lists of a large union are in place already.
            match rows.key().map(position_in) {
                Some(at) if (descending && at <= from) || (!descending && at >= from) => {}
                _ if descending => rows.seek_for_prev(key(list, from)),
                _ => rows.seek(key(list, from)),
            }
            rows.status()?;
            let found = rows.key().map(position_in).into_iter().chain(nearest);
            nearest = if descending { found.max() } else { found.min() };
        }
        self.0.retain(|(_, rows)| rows.valid());
        Ok(nearest)
    }
}

pub(super) struct Index(DB);

impl Index {
    pub(super) fn open(directory: &Path) -> Result<Self, Error> {
        let mut table = BlockBasedOptions::default();
        table.set_block_cache(&Cache::new_lru_cache(32 << 20));
        // Each kind of row is inserted from the last one of its kind, not from the memtable's root.
        let hints = "memtable_insert_with_hint_prefix_extractor=fixed:1";
        let mut options = Options::default().get_options_from_string(hints)?;
        options.create_if_missing(true);
        options.set_block_based_table_factory(&table);
        options.set_compression_type(DBCompressionType::Lz4);
        options.set_write_buffer_size(16 << 20);
        options.set_max_open_files(256);
        options.set_keep_log_file_num(2);
        options.set_max_log_file_size(1 << 20);
        DB::open(&options, directory).map(Self)
    }

    /// The coverage, unless the index is new or of an unknown format.
    pub(super) fn coverage(&self) -> Result<Option<Coverage>, Error> {
        Ok(self.0.get(COVERAGE)?.and_then(|bytes| decode(&bytes).ok()))
    }

    pub(super) fn write(&self, batch: Batch, coverage: &Coverage) -> Result<(), Error> {
        let Batch { mut rows, mut postings } = batch;
        postings.sort_unstable();
        postings.iter().for_each(|(list, at)| rows.put(key(list, *at), b""));
        rows.put(COVERAGE, encode(coverage));
        self.0.write(rows)
    }

    fn rows(&self, list: &[u8], range: &RangeInclusive<u128>) -> DBRawIterator<'_> {
        let mut options = ReadOptions::default();
        options.set_iterate_lower_bound(key(list, *range.start()));
        options.set_iterate_upper_bound(key(list, range.end() + 1));
        self.0.raw_iterator_opt(options)
    }

    /// Deletes entries of the sequences from `start` up to but not including `first`. Returns the
    /// first sequence that may still have some.
    pub(super) fn prune(&self, batch: &mut Batch, start: u64, first: u64) -> Result<u64, Error> {
        let mut rows =
            self.rows(ENTRIES, &(u128::from(start) << 32..=(u128::from(first) << 32) - 1));
        rows.seek_to_first();
        let (mut deleted, mut last) = (0, start);
        while let Some((entry, lists)) = rows.item() {
            let at = position_in(entry);
            // Stop between records only, so that a covered record is always whole.
            if deleted >= PRUNE_BATCH && cursor(at).sequence > last {
                return Ok(cursor(at).sequence);
            }
            lists.chunks(1 + TERM_BYTES).for_each(|list| batch.rows.delete(key(list, at)));
            batch.rows.delete(entry);
            (deleted, last) = (deleted + 1, cursor(at).sequence);
            rows.next();
        }
        rows.status().map(|()| first)
    }

    /// The positions of the first matches, and the cursor from which the search continues. Filters
    /// are intersected by seeking each list to the furthest candidate so far.
    pub(super) fn find(&self, search: &Search) -> Result<(Vec<Cursor>, Option<Cursor>), Error> {
        let descending = search.descending;
        let mut low = position(Cursor { sequence: search.from.max(1), index: 0 });
        let mut high = position(Cursor { sequence: search.to, index: u32::MAX });
        match search.cursor.map(position) {
            Some(after) if descending => high = high.min(after.saturating_sub(1)),
            Some(after) => low = low.max(after + 1),
            None => {}
        }
        let range = low..=high;
        if range.is_empty() {
            return Ok((Vec::new(), None));
        }
        let topics: BTreeSet<Option<&str>> = match &search.topics {
            Some(topics) => topics.iter().map(|topic| Some(topic.as_str())).collect(),
            None => BTreeSet::from([None]),
        };
        let union = |(field, value): (&str, &str)| {
            let open = |topic: &Option<&str>| {
                let is_all = field == "topic" && topic.is_none();
                let list =
                    if is_all { ENTRIES.to_vec() } else { list(field, value, *topic).to_vec() };
                let rows = self.rows(&list, &range);
                (list, rows)
            };
            Union(topics.iter().map(open).collect())
        };
        let filters = [search.sha256.as_ref(), search.subject.as_ref(), search.sender.as_ref()];
        let mut unions: Vec<Union<'_>> = fields(filters).map(&union).collect();
        if unions.is_empty() {
            unions.push(union(("topic", "")));
        }

        let step = |at: u128, forward: bool| if forward == descending { at - 1 } else { at + 1 };
        let (mut candidate, mut found) = (if descending { high } else { low }, Vec::new());
        for _ in 0..MAX_STEPS {
            let mut is_match = true;
            for (nth, union) in unions.iter_mut().enumerate() {
                let next = union.seek(candidate, descending)?.filter(|at| range.contains(at));
                let Some(next) = next else { return Ok((found, None)) };
                is_match &= nth == 0 || next == candidate;
                candidate = next;
            }
            if is_match && found.len() == search.limit {
                let next = found.last().copied();
                return Ok((found, next));
            }
            if is_match {
                found.push(cursor(candidate));
                candidate = step(candidate, true);
            }
            if !range.contains(&candidate) {
                return Ok((found, None));
            }
        }
        Ok((found, Some(cursor(step(candidate, false)))))
    }
}
