//! Scans whose range crosses the nodes' first record. A page stays on one side of it.

use super::{
    TieredBackend,
    client::unavailable,
    search::{Part, split},
};
use crate::quorum::search::scan_path;
use cretoai_http_api::{ApiError, ReadBackend, ScanPage, cancel_on_drop};
use cretoai_search::{RecordMatches, Scan, ScanPager, Scanned, Scanner, Search, SortKey};
use tokio::{runtime::Handle, task::spawn_blocking};

impl TieredBackend {
    pub(super) async fn scan_page(&self, scan: &Scan, boundary: u64) -> Result<Scanned, ApiError> {
        let is_left = |part: &Part| {
            let (Part::Archived(search) | Part::Lost(search) | Part::Live(search)) = part;
            search.cursor != Some(search.end_of(search.last()))
        };
        let mut parts = split(&scan.search, boundary, &self.history.lost());
        parts.retain(is_left);
        let of = |search: &Search| Scan { search: search.clone(), ..scan.clone() };
        let (mut page, search) = match parts.first() {
            None => return Ok(Scanned::default()),
            Some(Part::Lost(search)) => {
                (Scanned { unreadable: Some(search.from), ..Scanned::default() }, search)
            }
            Some(Part::Archived(search)) => {
                let page: ScanPage = self.ask_reader(&scan_path(&of(search)), search).await?;
                (page.into_scanned().map_err(unavailable)?, search)
            }
            Some(Part::Live(search)) => (self.scan_live(of(search)).await?, search),
        };
        if parts.len() > 1 {
            page.next.get_or_insert(search.end_of(search.last()));
        }
        Ok(page)
    }

    /// Nodes may have pruned the parts of an entry that they still hold, each at its own time. So
    /// the content of such events is checked here, where both tiers can be read.
    async fn scan_live(&self, mut scan: Scan) -> Result<Scanned, ApiError> {
        if scan.search.skip_parts || !scan.reads_content() {
            return self.live.scan(scan).await;
        }
        let search = Search { skip_parts: true, ..scan.search.clone() };
        let mut page = self.live.scan(Scan { search, ..scan.clone() }).await?;
        if page.entries.iter().all(|entry| !entry.is_in_parts()) {
            return Ok(page);
        }
        let (backend, runtime) = (self.clone(), Handle::current());
        let _cancel = cancel_on_drop(&mut scan.search);
        let checked = spawn_blocking(move || {
            let scanner = Scanner::new(&scan);
            let (mut pager, mut failure) = (ScanPager::new(&scanner), None);
            for entry in std::mem::take(&mut page.entries) {
                let record =
                    RecordMatches::<ApiError>::unchecked(entry.cursor().sequence, vec![entry]);
                pager.add_entries(record, |id| {
                    runtime.block_on(backend.executed(id)).map_err(|error| failure = Some(error))
                });
                failure.take().map_or(Ok(()), Err)?;
            }
            let own = pager.finish();
            page.counts.add(own.counts);
            page.keys.extend(own.keys);
            SortKey::keep_first(&mut page.keys, scan.search.limit, scan.search.descending);
            Ok(Scanned { entries: own.entries, next: own.next.or(page.next), ..page })
        });
        checked.await.map_err(|error| ApiError::internal(error.to_string()))?
    }
}
