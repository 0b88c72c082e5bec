//! The index of records that have no summary yet, in memory.

use crate::{
    Cancellation, Census, EncodedGroup, Extent, Field, Fields, GroupHead, PackedSet, Part,
    RowFields, TopicColumns,
    columnar::{ColumnBuilder, RecordCells},
    content::{
        document::{Leaf, Parser},
        view::View,
        words::{address_hash, event_hashes, listed_bits, text_hashes},
    },
    fields::Layer,
    index::{
        bloom::Filters,
        rows::{RecordRows, encode_groups},
        sources::{Count, Origin},
        summary,
        terms::{Term, terms},
    },
    language::address,
    pool,
};
use cretoai_entry::{Cursor, EntryView, Tape, Tokens};
use cretoai_intake::decoded;
use cretoai_types::Hash;
use std::{
    borrow::Borrow,
    collections::{BTreeMap, BTreeSet},
    io,
    ops::RangeInclusive,
};

/// A scan that covers less than one in this many of a builder's rows reads their events. A stream
/// asks for each new record, and encoding whole columns for it would cost more than it saves.
const MIN_COLUMN_SHARE: u64 = 256;
/// The size of the direct-mapped cache that keeps most repetitions out of a list of words.
const RECENT_WORDS: usize = 1 << 16;

/// The distinct words of a builder, as a summary in a bucket lists them.
struct WordList {
    words: Vec<u32>,
    /// The number of words at the start that are sorted and distinct.
    sorted: usize,
    recent: Vec<u32>,
}

impl WordList {
    fn add(&mut self, hashes: &[u64]) {
        for word in hashes.iter().copied().map(listed_bits) {
            if std::mem::replace(&mut self.recent[word as usize % RECENT_WORDS], word) != word {
                self.words.push(word);
            }
        }
        if self.words.len() > 2 * self.sorted + RECENT_WORDS {
            self.words.sort_unstable();
            self.words.dedup();
            self.sorted = self.words.len();
        }
    }

    fn pack(&self) -> PackedSet {
        let mut words = self.words.clone();
        words.sort_unstable();
        words.dedup();
        PackedSet::new(&words)
    }
}

/// Adds the hashes of the IPv6 addresses that an event has in the field `address`.
fn add_address_hashes(fields: &Fields, view: &View<'_>, hashes: &mut Vec<u64>) {
    let mut add = |value: Leaf<'_>| {
        let text = value.text().filter(|text| text.contains(':'));
        hashes.extend(text.and_then(|text| address(&text)).and_then(address_hash));
        false
    };
    match &fields.address {
        Some(derived) => add(Leaf::Text(derived)),
        None => view.search(&[Field::Address.name().into()], &mut add),
    };
}

/// What the indexing of one event leaves for the next.
#[derive(Default)]
struct Buffers {
    tape: Tape,
    /// By kind, the value and the hash of the last term. Most events repeat many of these.
    last_terms: [Option<(String, u32)>; Term::KINDS],
}

/// Returns the hash of a term, and whether the last term of its kind was the same.
fn cached_hash(
    term: &Term<'_>,
    seed: &[u8; 32],
    last_terms: &mut [Option<(String, u32)>],
) -> (u32, bool) {
    let (slot, value) = term.key();
    match &mut last_terms[slot] {
        Some((last, hash)) if last == value => (*hash, true),
        other => {
            let (last, hash) = other.get_or_insert_default();
            value.clone_into(last);
            *hash = term.hash(seed);
            (*hash, false)
        }
    }
}

/// The terms of one record. It is filled without access to the builder, which stays searchable.
pub struct IndexedRecord {
    seed: [u8; 32],
    /// Whether the parts that the builder has seen stay for as long as its summary does.
    keeps_parts: bool,
    /// Term hashes and indexes.
    postings: Vec<(u32, u32)>,
    /// The state that only the indexing of its events needs.
    buffers: Option<Box<Buffers>>,
    /// Sorted by origin.
    counts: Vec<(Origin, Count)>,
    rows: RecordRows,
    /// The values of members, until the builder has added them to its columns.
    cells: Option<Box<RecordCells>>,
    /// The hashes of all words, until the builder has added them to its filters.
    words: Vec<u64>,
    /// For each entry: its index, the end of its words, and whether some of them are unknown.
    word_ends: Vec<(u32, usize, bool)>,
    weight: u64,
}

impl IndexedRecord {
    /// Adds a key by which [`crate::records_with_key`] finds the record.
    pub fn add_key(&mut self, key: &[u8]) {
        self.postings.push((crate::index::keys::hash(&self.seed, key), 0));
    }

    /// Adds an entry.
    pub fn add(&mut self, entry: EntryView) {
        let event = entry.event();
        self.add_event(entry, event.as_deref());
    }

    /// Adds an entry whose `data` is decoded already, or whose parts are reassembled.
    pub fn add_event(&mut self, entry: impl Borrow<EntryView>, event: Option<&[u8]>) {
        self.add_tokenized(entry.borrow(), event, None);
    }

    /// As [`Self::add_event`], for a caller that may have tokenized the event already.
    pub fn add_tokenized(
        &mut self,
        entry: &EntryView,
        event: Option<&[u8]>,
        tokens: Option<Tokens<'_>>,
    ) {
        let content_type = entry.content_type.as_deref().unwrap_or_default();
        let text = &*decoded(content_type, event.unwrap_or_default());
        let mut buffers = self.buffers.take().unwrap_or_default();
        let Buffers { tape, last_terms } = &mut *buffers;

        // Fields, words and columns all read the result of one pass over the event.
        let tokens =
            tokens.filter(|tokens| std::ptr::eq(tokens.text().as_bytes(), text)).or_else(|| {
                text.trim_ascii_start().starts_with(b"{").then_some(())?;
                tape.tokenize(str::from_utf8(text).ok()?)
            });
        let parser = Parser(tokens);
        let parsed = Layer::parse_with(parser, content_type, text, None);
        let (fields, layers) = Fields::indexed(entry, event.map(|_| (text, &parsed)));

        let mut add_term = |term: Term<'_>| {
            let (hash, is_repeated) = cached_hash(&term, &self.seed, last_terms);
            match term.is_in_rows() {
                true if is_repeated => {}
                true => self.postings.push((hash, 0)),
                false => self.postings.push((hash, entry.index)),
            }
        };
        terms(entry, event, &fields).for_each(&mut add_term);
        if fields.is_too_deep {
            add_term(Term::UNINDEXED);
        }

        event_hashes(content_type, (parser, text), &layers, &mut self.words);
        let attributes = entry.attributes.iter().flatten().flat_map(|(name, value)| [name, value]);
        for text in attributes.chain(&fields.target).chain(&fields.address) {
            text_hashes(text, &mut self.words);
        }
        fields.add_absences(&entry.topic, &mut self.words);

        if entry.parts.is_some() {
            // Once its parts are pruned, the entry matches by the fields that it carries.
            let (carried, _) = Fields::indexed(entry, None);
            terms(entry, None, &carried).for_each(&mut add_term);
            carried.target.iter().for_each(|text| text_hashes(text, &mut self.words));
            if event.is_none() || carried.time_ms.is_some_and(|time| fields.time_ms != Some(time)) {
                add_term(Term::UNINDEXED);
            }
        }

        let is_partial = (entry.parts.is_some() && event.is_none()) || layers.omissions.any();
        let is_lasting = entry.parts.is_none() || (self.keeps_parts && event.is_some());
        // A block may split a raw payload that imitates an envelope, and its parts need not be JSON.
        let is_valid_json = entry.sender.is_some()
            && tokens.is_some()
            && event.is_some_and(|event| std::ptr::eq(event, text));
        self.rows.add(entry, &fields, &layers, is_lasting, is_valid_json);

        let parsed = (parsed.into_document(), layers);
        View::with_parsed(content_type, text, &Cancellation::default(), parsed, |view| {
            self.cells.get_or_insert_default().add(entry, &fields, view, is_lasting);
            add_address_hashes(&fields, view, &mut self.words);
        });
        self.buffers = Some(buffers);

        self.word_ends.push((entry.index, self.words.len(), is_partial));
        let Fields { actor_ids, action, outcome, target, address, .. } = fields;
        pool::release(actor_ids, [action, outcome, target, address].into_iter().flatten());
        self.weight += 4 + entry.size.unwrap_or(0) / 1_024;
        let origin = (&entry.topic, &entry.sender);
        let found =
            self.counts.binary_search_by(|((topic, sender), _)| (topic, sender).cmp(&origin));
        let at = found.unwrap_or_else(|at| {
            self.counts.insert(at, ((entry.topic.clone(), entry.sender.clone()), Count::NONE));
            self.weight += 8;
            at
        });
        self.counts[at].1.add(Count::at(entry.time_ms, 1, Some(entry.size.unwrap_or(0))));
    }
}

/// Indexes a range of records that grows at either end.
pub struct Builder {
    extent: Extent,
    records: BTreeMap<u64, IndexedRecord>,
    filters: Filters,
    /// Only the builder of an object has one.
    word_list: Option<WordList>,
    columns: ColumnBuilder,
    /// The weight of all rows, as a scan counts it.
    row_weight: u64,
    weight: u64,
}

impl Builder {
    /// An empty range before this sequence. `seed` keys the hashes of its terms.
    #[must_use]
    pub const fn new(start: u64, seed: [u8; 32]) -> Self {
        Self {
            extent: Extent::new(start..start, seed),
            records: BTreeMap::new(),
            filters: Filters::new(),
            word_list: None,
            columns: ColumnBuilder::new(),
            row_weight: 0,
            weight: 0,
        }
    }

    /// As [`Self::new`], for the records of an object in a bucket. These expire together, and get a
    /// new summary if one of their entries is hidden. So an event whose parts are all among them is
    /// indexed like any other. The summary also lists the words, for a merged filter.
    #[must_use]
    pub fn for_object(start: u64, seed: [u8; 32]) -> Self {
        // No word has all bits set, so the cache starts without any.
        let list = WordList { words: Vec::new(), sorted: 0, recent: vec![u32::MAX; RECENT_WORDS] };
        Self { word_list: Some(list), ..Self::new(start, seed) }
    }

    /// An empty record for [`Self::push`].
    #[must_use]
    pub fn record(&self) -> IndexedRecord {
        IndexedRecord {
            seed: self.extent.seed,
            keeps_parts: self.word_list.is_some(),
            postings: Vec::new(),
            buffers: None,
            counts: Vec::new(),
            rows: RecordRows::default(),
            cells: None,
            words: Vec::new(),
            word_ends: Vec::new(),
            weight: 0,
        }
    }

    /// Adds the record just before or after the range. Without a chain hash it becomes a hole.
    pub fn push(&mut self, sequence: u64, chain_hash: Option<Hash>, mut record: IndexedRecord) {
        let extent = &mut self.extent;
        (extent.start, extent.end) = (extent.start.min(sequence), extent.end.max(sequence + 1));
        self.weight += 1 + record.weight;
        let Some(chain_hash) = chain_hash else {
            extent.holes.insert(sequence);
            return;
        };
        extent.tip = extent.tip.max(Some((sequence, chain_hash)));
        record.buffers = None;
        let (words, mut start, mut added) = (std::mem::take(&mut record.words), 0, 0);
        for (index, end, is_partial) in std::mem::take(&mut record.word_ends) {
            added += self.filters.add(Cursor { sequence, index }, &words[start..end], is_partial);
            start = end;
        }
        if let Some(list) = &mut self.word_list {
            list.add(&words);
        }
        if let Some(cells) = record.cells.take() {
            self.columns.push(sequence, *cells);
        }
        self.row_weight += record.rows.weight;
        // Only unusually many words, or long names, matter for its memory.
        self.weight += (added + record.rows.finish()) as u64 / 1_024;
        if !record.postings.is_empty() {
            record
                .postings
                .sort_unstable_by_key(|&(hash, at)| u64::from(hash) << 32 | u64::from(at));
            record.postings.dedup();
            record.postings.shrink_to_fit();
            record.counts.shrink_to_fit();
            self.records.insert(sequence, record);
        }
    }

    /// A measure of its memory and of the work to build it again: 1 for an empty record, and about
    /// 4 for an entry.
    #[must_use]
    pub const fn weight(&self) -> u64 {
        self.weight
    }

    /// The bytes of its [`crate::Summary`].
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        self.encode_with(&[])
    }

    /// As [`Self::encode`], with the bytes that [`crate::Summary::attachment`] returns.
    #[must_use]
    pub fn encode_with(&self, attachment: &[u8]) -> Vec<u8> {
        let mut sources = BTreeMap::<_, Vec<_>>::new();
        for (&sequence, record) in &self.records {
            for (origin, count) in &record.counts {
                sources.entry(origin).or_default().push((sequence, *count));
            }
        }
        let rows = || self.rows(&(0..=u64::MAX));
        summary::write(summary::Contents {
            extent: &self.extent,
            postings: &self.sorted_postings(),
            sources,
            groups: &encode_groups(rows(), RowFields { actors: true, event_times: true }, &|_| {
                true
            }),
            weights: &weights(rows()),
            filters: &self.filters,
            columns: self.columns.encode(),
            word_list: self.word_list.as_ref().map(WordList::pack),
            attachment,
        })
    }

    fn rows(
        &self,
        records: &RangeInclusive<u64>,
    ) -> impl Iterator<Item = (u64, &RecordRows)> + use<'_> {
        self.records.range(records.clone()).map(|(sequence, record)| (*sequence, &record.rows))
    }

    /// All postings, by hash and position.
    fn sorted_postings(&self) -> Vec<(u32, Cursor)> {
        let mut sorted =
            Vec::with_capacity(self.records.values().map(|it| it.postings.len()).sum());
        for (&sequence, record) in &self.records {
            sorted.extend(
                record.postings.iter().map(|&(hash, index)| (hash, Cursor { sequence, index })),
            );
        }
        sorted.sort_by_key(|(hash, _)| *hash);
        sorted
    }
}

fn weights<'a>(records: impl Iterator<Item = (u64, &'a RecordRows)>) -> Vec<(u64, u64)> {
    records.map(|(sequence, rows)| (sequence, rows.weight)).filter(|(_, own)| *own > 0).collect()
}

impl Part for Builder {
    fn extent(&self) -> &Extent {
        &self.extent
    }

    fn postings(&self, hash: u32, records: &RangeInclusive<u64>) -> io::Result<Vec<Cursor>> {
        let mut found = Vec::new();
        for (&sequence, IndexedRecord { postings, .. }) in self.records.range(records.clone()) {
            let own = postings[postings.partition_point(|it| it.0 < hash)..].iter();
            found.extend(
                own.take_while(|it| it.0 == hash).map(|&(_, index)| Cursor { sequence, index }),
            );
        }
        Ok(found)
    }

    fn count(&self, records: &RangeInclusive<u64>, census: &mut Census<'_>) -> io::Result<()> {
        let counts = self.records.range(records.clone()).flat_map(|(_, record)| &record.counts);
        counts.for_each(|(origin, count)| census.add(origin, *count));
        Ok(())
    }

    fn is_current(&self) -> bool {
        true
    }

    fn topics(&self) -> io::Result<BTreeSet<String>> {
        let counts = self.records.values().flat_map(|record| &record.counts);
        let topics: BTreeSet<&String> = counts.map(|((topic, _), _)| topic).collect();
        Ok(topics.into_iter().cloned().collect())
    }

    fn weights(&self, records: &RangeInclusive<u64>) -> io::Result<Vec<(u64, u64)>> {
        Ok(weights(self.rows(records)))
    }

    fn row_groups(
        &self,
        records: &RangeInclusive<u64>,
        fields: RowFields,
        is_wanted: &dyn Fn(&GroupHead) -> bool,
    ) -> io::Result<Vec<EncodedGroup>> {
        Ok(encode_groups(self.rows(records), fields, is_wanted))
    }

    fn columns(
        &self,
        records: &RangeInclusive<u64>,
        names: &[String],
        has_topic: &dyn Fn(&str) -> bool,
    ) -> io::Result<Vec<TopicColumns>> {
        let wanted: u64 = self.rows(records).map(|(_, rows)| rows.weight).sum();
        let is_worthwhile = wanted * MIN_COLUMN_SHARE >= self.row_weight;
        Ok(if is_worthwhile { self.columns.read(names, has_topic) } else { Vec::new() })
    }

    fn word_positions(&self, hashes: &[u64]) -> io::Result<Vec<RangeInclusive<Cursor>>> {
        Ok(self.filters.positions(hashes))
    }
}
