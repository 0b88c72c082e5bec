//! Implements the traits of [`cretoai_ledger`] for a [`Scan`].

use crate::{ArchivedRecord, ReadError, Scan, catalog::Span, filter_pages::Direction, pass::Page};
use cretoai_archive::ChainProof;
use cretoai_entry::{Cursor, EntryView};
use cretoai_ledger::{
    Candidates, Coverage, EntryIndex, EntryScan, PageProgress, RecordSource, executed,
    executed_as_stored, is_hidden, is_visible, lookup, unless_hidden,
};
use cretoai_search::{Demand, Part, ReadRecord, Task};
use cretoai_types::{Epoch, Hash, MAX_FOLLOWING, Outcome, Payload, Proof, Sequence};
use std::{
    io,
    ops::{ControlFlow, Range, RangeInclusive},
};

impl RecordSource for Scan<'_> {
    type Error = ReadError;
    type Record = ArchivedRecord;

    fn record(&self, sequence: Sequence) -> Result<Option<ArchivedRecord>, ReadError> {
        self.read(sequence.0).map(Some)
    }

    fn locate(&self, id: &Hash) -> Result<Option<Cursor>, ReadError> {
        self.find_payload(*id)
    }

    fn proof(&self, sequence: Sequence, _: Epoch) -> Result<Option<Proof>, ReadError> {
        for next in (sequence.0..).take(MAX_FOLLOWING + 1) {
            let record = self.read(next)?;
            if let Some(certificate) = record.0.certificate.as_ref().or(self.catalog.boundary(next))
            {
                return Ok(Some(Proof::Checkpoint(certificate.clone())));
            }
        }
        Err(ReadError::Uncertified(sequence.0))
    }

    fn ancestor(&self, chain_id: Hash) -> Result<Option<&ChainProof>, ReadError> {
        Ok(self.catalog.chain(chain_id).filter(|_| chain_id != self.catalog.range.chain_id))
    }

    fn missing(&self, _: Sequence, what: String) -> ReadError {
        ReadError::Internal(format!("{what} is missing"))
    }

    /// A page ends with the archive at the latest, and the nodes continue from its cursor.
    fn ends_page(&self, page: &PageProgress) -> bool {
        page.is_full
            || page.next.0 > self.catalog.range.last
            || self.is_over_budget()
            || self.catalog.starts_hole(page.next.0)
    }
}

/// Returns those of `records` that are in `span`.
fn records_in(span: &Span, records: &RangeInclusive<u64>) -> RangeInclusive<u64> {
    span.first.max(*records.start())..=span.last.min(*records.end())
}

impl Scan<'_> {
    /// Runs `query` on the summary of each span with some of `records`, and passes the results to
    /// `visit` in order until that breaks.
    fn visit_summaries<T: Send>(
        &self,
        records: &RangeInclusive<u64>,
        descending: bool,
        page: Option<Page<'_, T>>,
        query: impl Fn(&dyn Part, &RangeInclusive<u64>) -> io::Result<T> + Sync,
        mut visit: impl FnMut(Coverage, T) -> Result<ControlFlow<()>, ReadError>,
    ) -> Result<(), ReadError> {
        let Range { start, end } = self.overlapping(*records.start(), *records.end())?;
        let positions = (start..end)
            .map(|position| if descending { start + end - 1 - position } else { position });

        let mut following = positions.clone().skip(1);
        let visit = |span: &Span, result: Result<T, ReadError>| {
            let next_has_fault =
                following.next().is_some_and(|next| self.catalog.spans.has_fault(next));
            self.is_before_hole.set(next_has_fault);

            let coverage = Coverage { records: records_in(span, records), holes: Vec::new() };
            Ok(visit(coverage, result?)?.break_value())
        };

        self.pass(positions, page, |summary| query(summary, records), visit).map(drop)
    }
}

impl EntryIndex for Scan<'_> {
    type Error = ReadError;

    const SKIPS_UNREADABLE: bool = false;

    fn summaries<T: Send>(
        &self,
        records: RangeInclusive<u64>,
        descending: bool,
        query: impl Fn(&dyn Part, &RangeInclusive<u64>) -> io::Result<T> + Sync,
        visit: impl FnMut(Coverage, T) -> Result<ControlFlow<()>, ReadError>,
    ) -> Result<(), ReadError> {
        self.visit_summaries(&records, descending, None, query, visit)
    }

    fn summaries_of_page<T: Send>(
        &self,
        records: RangeInclusive<u64>,
        descending: bool,
        query: impl Fn(&dyn Part, &RangeInclusive<u64>) -> io::Result<T> + Sync,
        demand: impl Fn(&mut T, &RangeInclusive<u64>) -> Demand + Sync,
        visit: impl FnMut(Coverage, T) -> Result<ControlFlow<()>, ReadError>,
    ) -> Result<(), ReadError> {
        let demand = &|result: &mut T, span: &Span| demand(result, &records_in(span, &records));
        let direction = Direction { records: records.clone(), is_descending: descending };
        self.visit_summaries(&records, descending, Some(Page { direction, demand }), query, visit)
    }

    fn note_fill(&self, share: f64) {
        self.fill.set(share);
    }

    fn entries(&self, candidates: &Candidates) -> Result<Vec<EntryView>, ReadError> {
        let record = self.read_entries(candidates.sequence, candidates.indexes.as_deref())?;
        let mut entries = Vec::new();
        executed(
            &record,
            candidates.indexes.as_deref(),
            &mut unless_hidden(self.masks(), |payload| entries.extend(payload.view())),
        )?;
        Ok(entries)
    }

    fn payload(&self, id: Hash) -> Result<Option<Payload>, ReadError> {
        let found = lookup(self, &id)?.filter(|(location, payload)| {
            location.outcome == Outcome::Executed && !is_hidden(self.masks(), location, payload)
        });
        Ok(found.map(|(_, payload)| payload))
    }

    fn is_exhausted(&self) -> bool {
        self.is_over_budget()
    }
}

impl EntryScan for Scan<'_> {
    const IS_WEIGHED: bool = false;

    fn run_tasks<T: Send>(
        &self,
        tasks: &[Task],
        work: impl Fn(&Task, ReadRecord<'_, ReadError>) -> T + Sync,
        mut consume: impl FnMut(&Task, T) -> Result<ControlFlow<()>, ReadError>,
    ) -> Result<(), ReadError> {
        for task in tasks {
            self.check_deadline()?;
            let result = work(task, &|sequence, indexes, visit| {
                executed_as_stored(
                    &self.read_entries(sequence, indexes)?,
                    indexes,
                    &mut |payload| {
                        if is_visible(self.masks(), &payload) {
                            visit(payload);
                        }
                    },
                )
            });

            if consume(task, result)?.is_break() {
                break;
            }
        }
        Ok(())
    }

    fn is_late(&self) -> bool {
        self.is_out_of_time()
    }
}
