//! The pages of scans: queries, counts, and searches by filters that have no postings.

use crate::{Coverage, EntryIndex};
use cretoai_search::{Pager, ReadRecord, Scan, ScanPager, Scanned, Scanner, Task};
use std::ops::ControlFlow;

/// An index whose records can be read in bulk.
pub trait EntryScan: EntryIndex {
    /// Whether pages end by the budget of their scan, which nodes must do. Otherwise they end by
    /// [`EntryIndex::is_exhausted`], unless they only sample fields.
    const IS_WEIGHED: bool;

    /// Runs `work` on each task with a way to read records, and passes the results to `consume`, in
    /// order, until that breaks. An implementation may run tasks ahead, on other threads.
    ///
    /// # Errors
    /// `consume` failed, or the caller has gone.
    fn run_tasks<T: Send>(
        &self,
        tasks: &[Task],
        work: impl Fn(&Task, ReadRecord<'_, Self::Error>) -> T + Sync,
        consume: impl FnMut(&Task, T) -> Result<ControlFlow<()>, Self::Error>,
    ) -> Result<(), Self::Error>;

    /// Whether the request has used its time, so that its page ends within the current summary.
    /// Nodes must keep this default.
    fn is_late(&self) -> bool {
        false
    }
}

fn flow(pager: &ScanPager<'_>) -> ControlFlow<()> {
    if pager.is_ended() { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
}

/// Returns one page of a scan.
///
/// # Errors
/// The index failed.
pub fn scan<I: EntryScan<Error: Send>>(index: &I, scan: &Scan) -> Result<Scanned, I::Error> {
    let (search, scanner) = (&scan.search, Scanner::new(scan));
    let mut pager = ScanPager::new(&scanner);
    // A page that ended at its own cursor would never advance.
    let may_end_after =
        |sequence| index.is_exhausted() && search.cursor != Some(search.end_of(sequence));
    index.summaries_of_page(
        Pager::new(search).records(),
        search.descending,
        |summary, records| scanner.plan(summary, records, I::IS_WEIGHED || scan.is_sample()),
        |plan, records| scanner.demand(plan, records),
        |Coverage { records, .. }, plan| {
            let afforded = pager.afford(&plan, &records);
            let (is_last, records) = (afforded.is_some(), afforded.unwrap_or(records));
            // A task pauses if it has counted many values, and repeats if the page may end among
            // the records that it has merged. Its rest then runs with the later tasks.
            let mut left = Some(records.clone());
            while let Some(records) = left.take() {
                let overlaps = |task: &Task| {
                    task.records().start() <= records.end()
                        && records.start() <= task.records().end()
                };
                let tasks = &plan.tasks[plan.tasks.iter().position(overlaps).unwrap_or(0)..];
                index.run_tasks(
                    &tasks[..tasks.iter().take_while(|task| overlaps(task)).count()],
                    |task, read| scanner.run(&plan, task, &records, read),
                    |task, results| {
                        for mut result in results {
                            let mut failure = result.error.take_if(|_| !I::SKIPS_UNREADABLE);
                            let rest = pager
                                .add(result, |id| index.payload(id).map_err(|e| failure = Some(e)));
                            if let Some(error) = failure.filter(|_| !I::SKIPS_UNREADABLE) {
                                return Err(error);
                            }
                            if pager.is_ended() || rest.is_some() {
                                left = rest.filter(|_| !pager.is_ended());
                                return Ok(ControlFlow::Break(()));
                            }
                        }
                        let last = search.last_of(&task.records());
                        if records.contains(&last) && index.is_late() && may_end_after(last) {
                            pager.end_after(last);
                        }
                        Ok(flow(&pager))
                    },
                )?;
            }
            index.note_fill(pager.fill());
            let last = search.last_of(&records);
            if is_last || may_end_after(last) {
                pager.end_after(last);
            }
            Ok(flow(&pager))
        },
    )?;
    Ok(pager.finish())
}
