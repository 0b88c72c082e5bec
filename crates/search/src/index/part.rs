//! What a search asks of a part of an index, whether that is stored or still in memory.

use crate::{
    Census, EncodedGroup, GroupHead, RowFields, TopicColumns,
    index::sources::{Count, Origin},
};
use borsh::{BorshDeserialize, BorshSerialize};
use cretoai_entry::Cursor;
use cretoai_types::Hash;
use std::{
    collections::BTreeSet,
    io,
    ops::{Range, RangeInclusive},
};

/// The most terms, and the most words, that a search announces to [`Part::prefetch`].
pub(crate) const MAX_PREFETCHED: usize = 16;

/// The records that a part of an index covers.
#[derive(Clone, Debug, PartialEq, Eq, BorshSerialize, BorshDeserialize)]
pub struct Extent {
    /// The first sequence.
    pub start: u64,
    /// The sequence after the last.
    pub end: u64,
    /// The last record that was read, and its chain hash. They tie the part to one history.
    pub tip: Option<(u64, Hash)>,
    /// Records that could not be read. A search has to read them itself.
    pub holes: BTreeSet<u64>,
    pub(crate) seed: [u8; 32],
}

impl Extent {
    /// A range without holes, whose terms are hashed with this seed.
    #[must_use]
    pub const fn new(records: Range<u64>, seed: [u8; 32]) -> Self {
        Self { start: records.start, end: records.end, tip: None, holes: BTreeSet::new(), seed }
    }

    /// The seed with which its terms are hashed.
    #[must_use]
    pub const fn seed(&self) -> &[u8; 32] {
        &self.seed
    }
}

/// The index of a range of records.
pub trait Part {
    /// Its records.
    fn extent(&self) -> &Extent;

    /// The positions in some records that have a term with this hash.
    ///
    /// # Errors
    /// The part cannot be read. Damage is [`io::ErrorKind::InvalidData`].
    fn postings(&self, hash: u32, records: &RangeInclusive<u64>) -> io::Result<Vec<Cursor>>;

    /// Whether any entry has a term with this hash.
    ///
    /// # Errors
    /// As [`Self::postings`].
    fn has_term(&self, hash: u32) -> io::Result<bool> {
        Ok(!self.postings(hash, &(0..=u64::MAX))?.is_empty())
    }

    /// Counts the entries of some records.
    ///
    /// # Errors
    /// As [`Self::postings`].
    fn count(&self, records: &RangeInclusive<u64>, census: &mut Census<'_>) -> io::Result<()>;

    /// Whether its derived fields are those of this release. Its other terms hold either way, and
    /// so do the position, the record's time, the topic and the sender of a row.
    fn is_current(&self) -> bool;

    /// The topics of its entries.
    ///
    /// # Errors
    /// As [`Self::postings`].
    fn topics(&self) -> io::Result<BTreeSet<String>>;

    /// The sequence and the weight of each of some records that has entries, in ascending order.
    ///
    /// # Errors
    /// As [`Self::postings`].
    fn weights(&self, records: &RangeInclusive<u64>) -> io::Result<Vec<(u64, u64)>>;

    /// The wanted groups with the rows of some records, in ascending order. They may have others.
    ///
    /// # Errors
    /// As [`Self::weights`].
    fn row_groups(
        &self,
        records: &RangeInclusive<u64>,
        fields: RowFields,
        is_wanted: &dyn Fn(&GroupHead) -> bool,
    ) -> io::Result<Vec<EncodedGroup>>;

    /// The named columns of some topics, sorted by topic, for a scan of some records. The scan reads
    /// the events of a topic that is not among them.
    ///
    /// # Errors
    /// As [`Self::postings`].
    fn columns(
        &self,
        records: &RangeInclusive<u64>,
        names: &[String],
        has_topic: &dyn Fn(&str) -> bool,
    ) -> io::Result<Vec<TopicColumns>>;

    /// The positions whose events may have all these words. The ranges may overlap.
    ///
    /// # Errors
    /// As [`Self::postings`]. A part that is not current returns [`io::ErrorKind::Unsupported`].
    fn word_positions(&self, hashes: &[u64]) -> io::Result<Vec<RangeInclusive<Cursor>>>;

    /// Announces lookups of these terms and words, so that a remote part can read them at once.
    ///
    /// # Errors
    /// As [`Self::postings`].
    fn prefetch(&self, _terms: &[u32], _words: &[u64]) -> io::Result<()> {
        Ok(())
    }

    /// Visits the topic and sender, the position and the event time of the entries in a period.
    ///
    /// # Errors
    /// As [`Self::word_positions`].
    fn event_times(
        &self,
        records: &RangeInclusive<u64>,
        period: &Range<u64>,
        visit: &mut dyn FnMut(&Origin, Cursor, u64),
    ) -> io::Result<()> {
        supported(self.is_current())?;
        let fields = RowFields { actors: false, event_times: true };
        for group in self.row_groups(records, fields, &|head| head.may_have_event_in(period))? {
            group.with_rows(|group| {
                let kinds = group.kinds.iter();
                let origins: Vec<Origin> =
                    kinds.map(|kind| (kind.topic.into(), kind.sender.map(String::from))).collect();
                for (row, at) in group.rows_in(records) {
                    let time_ms = group.event_times.as_ref().and_then(|times| times[row]);
                    if let Some(time_ms) = time_ms.filter(|time_ms| period.contains(time_ms)) {
                        visit(&origins[group.kind_codes[row] as usize], at, time_ms);
                    }
                }
            })?;
        }
        Ok(())
    }
}

pub(crate) fn supported(is_supported: bool) -> io::Result<()> {
    let why = "the summary has the fields of another release";
    if is_supported { Ok(()) } else { Err(io::Error::new(io::ErrorKind::Unsupported, why)) }
}

impl Census<'_> {
    /// Adds the entries in some records of a part.
    ///
    /// # Errors
    /// The part cannot be read, or lacks the event times.
    pub fn add_part(&mut self, part: &dyn Part, records: &RangeInclusive<u64>) -> io::Result<()> {
        match self.search.event.period() {
            Some(period) => part.event_times(records, &period, &mut |origin, _, time_ms| {
                self.add(origin, Count::at(time_ms, 1, None));
            }),
            None => part.count(records, self),
        }
    }
}
