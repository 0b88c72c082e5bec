//! Scans of a node's records. They run on several threads, below the priority of consensus.

use super::{
    SearchIndex,
    query::{Indexed, check_held},
    read_ahead::read_ahead,
};
use crate::{runtime::handle::NodeHandle, storage::run_nicer};
use cretoai_http_api::ApiError;
use cretoai_ledger::EntryScan;
use cretoai_search::{Found, Goal, ReadRecord, Scan, Scanned, Search, Task};
use cretoai_types::Sequence;
use std::{num::NonZeroUsize, ops::ControlFlow, sync::LazyLock, thread::available_parallelism};

/// A scan gets a third of the CPU time of a thread of consensus. With less, the pages of a busy node
/// would time out.
const NICE: i32 = 5;
const MAX_THREADS: usize = 4;
static THREADS: LazyLock<usize> =
    LazyLock::new(|| available_parallelism().map_or(1, NonZeroUsize::get).min(MAX_THREADS));

impl EntryScan for Indexed<'_, &dyn NodeHandle> {
    const IS_WEIGHED: bool = true;

    fn run_tasks<T: Send>(
        &self,
        tasks: &[Task],
        work: impl Fn(&Task, ReadRecord<'_, ApiError>) -> T + Sync,
        mut consume: impl FnMut(&Task, T) -> Result<ControlFlow<()>, ApiError>,
    ) -> Result<(), ApiError> {
        let run = |task: &Task| {
            work(task, &|sequence, wanted, each| {
                let mut count = 0;
                let chain_hash =
                    self.source.executed_as_stored(Sequence(sequence), wanted, &mut |payload| {
                        count += 1;
                        each(payload);
                    })?;
                if chain_hash.is_none() || wanted.is_some_and(|wanted| wanted.len() != count) {
                    let detail = format!("entries of record {sequence} are missing");
                    return Err(ApiError::internal(detail));
                }
                Ok(())
            })
        };
        let flow =
            read_ahead(tasks, self.threads, run, |task, result| match consume(task, result) {
                Ok(ControlFlow::Continue(())) => ControlFlow::Continue(()),
                ended => ControlFlow::Break(ended.map(drop)),
            });
        flow.break_value().unwrap_or(Ok(()))
    }
}

fn nicer<T: Send>(work: impl FnOnce() -> T + Send) -> Result<T, ApiError> {
    run_nicer("creto-scan", NICE, work)
        .map_err(|error| ApiError::overloaded(&format!("no thread for a scan: {error}")))
}

impl SearchIndex {
    /// As [`Self::search`], at the priority of a scan.
    pub(crate) fn search_nicer(
        &self,
        source: &dyn NodeHandle,
        search: &Search,
    ) -> Result<Found, ApiError> {
        nicer(|| self.search(&source, search))?
    }

    /// Returns one page of a scan. Blocks.
    pub(crate) fn scan(&self, source: &dyn NodeHandle, scan: &Scan) -> Result<Scanned, ApiError> {
        let indexed = |masks| Indexed {
            index: self,
            source: &source,
            masks,
            scope: None,
            deadline: None,
            // A task that ran ahead would add fields from beyond the end of the page.
            threads: if scan.goal == Goal::Fields { 1 } else { *THREADS },
        };
        let page = if scan.search.to < self.coverage.borrow().end {
            self.masked(&source, |masks| nicer(|| cretoai_ledger::scan(&indexed(masks), scan))?)
        } else {
            Err(self.behind())
        };
        check_held(&source, &scan.search).and(page)
    }
}
