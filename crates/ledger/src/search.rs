//! Searches and counts of entries. Summaries name candidates, and each is checked against its entry.

use cretoai_entry::{Cursor, EntryView, SourceList};
use cretoai_search::{Census, Demand, Found, Pager, Part, Search};
use cretoai_types::{Hash, Payload};
use std::{
    io,
    num::NonZeroU64,
    ops::{ControlFlow, RangeInclusive},
};

/// The most entries that are read at a time.
const READ_GROUP: usize = 64;

/// The summaries of a range of records, and the entries that they name.
pub trait EntryIndex {
    /// The error of a read.
    type Error;

    /// Whether a result skips an unreadable record and says so. Otherwise the request fails.
    const SKIPS_UNREADABLE: bool;

    /// Runs `query` on each summary with its share of `records`, and passes the results to `visit`
    /// in the given order, until that breaks. Queries may run ahead on other threads.
    ///
    /// # Errors
    /// `visit` failed, or no readable summary covers one of the records.
    fn summaries<T: Send>(
        &self,
        records: RangeInclusive<u64>,
        descending: bool,
        query: impl Fn(&dyn Part, &RangeInclusive<u64>) -> io::Result<T> + Sync,
        visit: impl FnMut(Coverage, T) -> Result<ControlFlow<()>, Self::Error>,
    ) -> Result<(), Self::Error>;

    /// As [`Self::summaries`], for one page. An index whose records are remote also runs `demand` on
    /// each result, and fetches what that names before `visit` gets there.
    ///
    /// # Errors
    /// As [`Self::summaries`].
    fn summaries_of_page<T: Send>(
        &self,
        records: RangeInclusive<u64>,
        descending: bool,
        query: impl Fn(&dyn Part, &RangeInclusive<u64>) -> io::Result<T> + Sync,
        _demand: impl Fn(&mut T, &RangeInclusive<u64>) -> Demand + Sync,
        visit: impl FnMut(Coverage, T) -> Result<ControlFlow<()>, Self::Error>,
    ) -> Result<(), Self::Error> {
        self.summaries(records, descending, query, visit)
    }

    /// Notes the share of the page that is filled, which tells how far reading ahead pays.
    fn note_fill(&self, _share: f64) {}

    /// Reads some entries of one record, in ascending order.
    ///
    /// # Errors
    /// The record is damaged, unavailable or pruned.
    fn entries(&self, candidates: &Candidates) -> Result<Vec<EntryView>, Self::Error>;

    /// Passes the [`Self::entries`] of each group to `consume`, in order, until that breaks. An
    /// implementation may read ahead.
    fn read_all(
        &self,
        groups: &[Candidates],
        mut consume: impl FnMut(&Candidates, Result<Vec<EntryView>, Self::Error>) -> ControlFlow<()>,
    ) -> ControlFlow<()> {
        groups.iter().try_for_each(|group| consume(group, self.entries(group)))
    }

    /// Returns an executed payload, such as a part of a large event, unless it is pruned.
    ///
    /// # Errors
    /// The lookup failed.
    fn payload(&self, id: Hash) -> Result<Option<Payload>, Self::Error>;

    /// Whether the request has used its budget, so that its page ends after the current summary.
    /// Nodes must keep this default, because they divide their summaries differently.
    fn is_exhausted(&self) -> bool {
        false
    }
}

/// The share of a request's records that one summary covers.
#[derive(Clone, Debug)]
pub struct Coverage {
    /// The range of sequences.
    pub records: RangeInclusive<u64>,
    /// The records in that range that could not be indexed. They are read whole.
    pub holes: Vec<u64>,
}

/// The entries of one record that may match.
#[derive(Clone, Debug)]
pub struct Candidates {
    /// The sequence of the record.
    pub sequence: u64,
    /// The sorted indexes of the entries, or `None` for all entries.
    pub indexes: Option<Vec<u32>>,
}

/// Groups sorted positions and holes by record, in the order of the search.
fn group(positions: &[Cursor], holes: &[u64], descending: bool) -> Vec<Candidates> {
    let mut groups: Vec<Candidates> = positions
        .chunk_by(|one, other| one.sequence == other.sequence)
        .flat_map(|record| record.chunks(READ_GROUP))
        .map(|group| Candidates {
            sequence: group[0].sequence,
            indexes: Some(group.iter().map(|position| position.index).collect()),
        })
        .chain(holes.iter().map(|&sequence| Candidates { sequence, indexes: None }))
        .collect();
    groups.sort_by_key(|group| group.sequence);
    if descending {
        groups.reverse();
    }
    groups
}

/// Offers the entries of some groups to a page, until that is full.
fn fill<I: EntryIndex>(
    index: &I,
    pager: &mut Pager<'_>,
    groups: &[Candidates],
    descending: bool,
) -> Result<ControlFlow<()>, I::Error> {
    let mut failure = None;
    let flow = index.read_all(groups, |group, entries| {
        let mut entries = entries.unwrap_or_else(|error| {
            pager.found.unreadable.get_or_insert(group.sequence);
            failure = Some(error);
            Vec::new()
        });
        if descending {
            entries.reverse();
        }
        for entry in entries {
            if failure.is_some() && !I::SKIPS_UNREADABLE {
                break;
            }
            pager.offer_with(entry, |id| index.payload(id).map_err(|error| failure = Some(error)));
        }
        let ends = pager.found.next.is_some() || (failure.is_some() && !I::SKIPS_UNREADABLE);
        if ends { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    });
    failure.filter(|_| !I::SKIPS_UNREADABLE).map_or(Ok(flow), Err)
}

/// Returns one page of a search.
///
/// # Errors
/// The index failed.
pub fn search<I: EntryIndex>(index: &I, search: &Search) -> Result<Found, I::Error> {
    let (planner, mut pager, descending) =
        (Pager::new(search), Pager::new(search), search.descending);
    let end_of = |records: &RangeInclusive<u64>| search.end_of(search.last_of(records));
    index.summaries_of_page(
        planner.records(),
        descending,
        |summary, records| planner.candidates(summary, records),
        |positions, _| Demand::of(positions.iter().copied()),
        |Coverage { records, holes }, positions| {
            if search.cancellation.is_set() {
                pager.found.unreadable.get_or_insert(*records.start());
                return Ok(ControlFlow::Break(()));
            }
            let flow = fill(index, &mut pager, &group(&positions, &holes, descending), descending)?;
            index.note_fill(pager.fill());
            let end = end_of(&records);
            let is_midway = search.cursor != Some(end) && end != end_of(&planner.records());
            if flow.is_continue() && is_midway && index.is_exhausted() {
                pager.found.next = Some(end);
                return Ok(ControlFlow::Break(()));
            }
            Ok(flow)
        },
    )?;
    Ok(pager.found)
}

/// Counts the entries in the range, the topics and the sender of a search.
///
/// # Errors
/// The index failed.
pub fn count_sources<I: EntryIndex>(
    index: &I,
    search: &Search,
    interval_ms: Option<NonZeroU64>,
) -> Result<SourceList, I::Error> {
    let (mut total, mut complete) = (Census::new(search, interval_ms), true);
    index.summaries(
        search.from..=search.to,
        false,
        |summary, records| {
            let mut census = Census::new(search, interval_ms);
            census.add_part(summary, records)?;
            Ok(census.finish())
        },
        |Coverage { holes, .. }, counted| {
            if search.cancellation.is_set() {
                complete = false;
                return Ok(ControlFlow::Break(()));
            }
            total.merge(counted);
            for sequence in holes {
                match index.entries(&Candidates { sequence, indexes: None }) {
                    Ok(entries) => entries.into_iter().for_each(|entry| total.add_entry(entry)),
                    Err(_) if I::SKIPS_UNREADABLE => complete = false,
                    Err(error) => return Err(error),
                }
            }
            Ok(ControlFlow::Continue(()))
        },
    )?;
    Ok(SourceList { complete, ..total.finish() })
}
