//! Searches and counts whose range crosses the nodes' first record.

use super::{TieredBackend, client::unavailable};
use crate::quorum::search::{entries_path, sources_path};
use cretoai_entry::{EntryPage, EntryView, SourceList};
use cretoai_http_api::{ApiError, Lookup, ReadBackend};
use cretoai_search::{Census, Fields, Found, Pager, Search};
use cretoai_types::{Hash, Outcome, Payload};
use std::num::NonZeroU64;
use tokio::{runtime::Handle, task::spawn_blocking};

/// What is left of a search on each side of `boundary`, in its order.
fn split(search: &Search, boundary: u64) -> Vec<Search> {
    let mut parts = vec![
        Search { to: search.to.min(boundary - 1), ..search.clone() },
        Search { from: search.from.max(boundary), ..search.clone() },
    ];
    parts.retain(|part| !Pager::new(part).records().is_empty());
    if search.descending {
        parts.reverse();
    }
    parts
}

impl TieredBackend {
    pub(super) async fn find_entries(
        &self,
        search: &Search,
        boundary: u64,
    ) -> Result<Found, ApiError> {
        let mut entries: Vec<EntryView> = Vec::new();
        for mut part in split(search, boundary) {
            let next = entries.last().map(EntryView::cursor);
            part.limit = search.limit.saturating_sub(entries.len());
            let found = match part.limit {
                0 => Ok(Found { next, ..Found::default() }),
                _ if part.from < boundary => self.find_archived(&part).await,
                _ => self.find_live(part).await,
            };
            // Recent entries stay readable without the bucket. The next page reports the error.
            let mut found = match found {
                Err(_) if next.is_some() => Found { next, ..Found::default() },
                found => found?,
            };
            entries.append(&mut found.entries);
            if found.next.is_some() {
                return Ok(Found { entries, ..found });
            }
        }
        Ok(Found { entries, ..Found::default() })
    }

    /// Nodes may have pruned the parts of an entry that they still hold, each at its own time. So
    /// the content of such events is matched here, where both tiers can be read.
    async fn find_live(&self, search: Search) -> Result<Found, ApiError> {
        if search.skip_parts || !search.event.reads_content() {
            return self.live.search(search).await;
        }
        let candidates = self.live.search(Search { skip_parts: true, ..search.clone() }).await?;
        if candidates.entries.iter().all(|entry| entry.parts.is_none()) {
            return Ok(candidates);
        }
        let (backend, runtime) = (self.clone(), Handle::current());
        let matched = spawn_blocking(move || {
            let mut pager = Pager::new(&search);
            for entry in candidates.entries {
                pager.try_offer(entry, |id| runtime.block_on(backend.executed(id)))?;
            }
            Ok(Found { next: pager.found.next.or(candidates.next), ..pager.found })
        });
        matched.await.map_err(|error| ApiError::internal(error.to_string()))?
    }

    async fn executed(&self, id: Hash) -> Result<Option<Payload>, ApiError> {
        Ok(match self.find_payload(id, None).await? {
            Some(Lookup::Final { place, payload }) if place.outcome == Outcome::Executed => {
                Some(payload)
            }
            _ => None,
        })
    }

    async fn find_archived(&self, search: &Search) -> Result<Found, ApiError> {
        let EntryPage { mut entries, next, complete, to, .. } =
            self.history.json(&entries_path(search)).await?;
        if !complete || to != search.to {
            return Err(unavailable("it searched only a part of the range"));
        }
        entries.iter_mut().for_each(|entry| Fields::default().assign_to(entry));
        let next = next.as_deref().map(str::parse).transpose().map_err(unavailable)?;
        Ok(Found { entries, next, unreadable: None })
    }

    pub(super) async fn count_sources(
        &self,
        search: &Search,
        interval_ms: Option<NonZeroU64>,
        boundary: u64,
    ) -> Result<SourceList, ApiError> {
        let mut census = Census::new(search, interval_ms);
        for part in split(search, boundary) {
            census.merge(if part.from < boundary {
                self.history.json(&sources_path(&part, interval_ms)).await?
            } else {
                self.live.sources(part, interval_ms).await?
            });
        }
        Ok(census.finish())
    }
}
