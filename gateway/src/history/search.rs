//! Searches and counts whose range crosses the nodes' first record.

use super::{TieredBackend, backend::has_code, client::unavailable};
use crate::quorum::search::{entries_path, entry_page, other_release, sources_path};
use cretoai_client::Answer;
use cretoai_entry::{EntryPage, EntryView, SourceList};
use cretoai_http_api::{ApiError, Lookup, ReadBackend, cancel_on_drop, history::LostRanges};
use cretoai_search::{Census, Fields, Found, Pager, Search};
use cretoai_types::{Hash, Outcome, Payload};
use serde::de::DeserializeOwned;
use std::{num::NonZeroU64, time::Duration};
use tokio::{runtime::Handle, task::spawn_blocking, time::timeout};

/// The time for which a page with recent entries waits for older ones. Released clients wait 4 s.
const ARCHIVE_WAIT: Duration = Duration::from_secs(2);

/// A part of a search's range.
pub(super) enum Part {
    Archived(Search),
    /// Archived records whose loss was accepted.
    Lost(Search),
    Live(Search),
}

/// What is left of a search on each side of `boundary` and of the lost ranges, in its order.
pub(super) fn split(search: &Search, boundary: u64, lost: &LostRanges) -> Vec<Part> {
    let within = |from: u64, to: u64| {
        let part = Search { from: search.from.max(from), to: search.to.min(to), ..search.clone() };
        Some(part).filter(|part| !Pager::new(part).records().is_empty())
    };
    let (mut parts, mut next, end) = (Vec::new(), 0, boundary - 1);
    for range in lost.ranges() {
        parts.extend(within(next, end.min(range.start().saturating_sub(1))).map(Part::Archived));
        parts.extend(within(*range.start(), end.min(*range.end())).map(Part::Lost));
        next = range.end().saturating_add(1);
    }
    parts.extend(within(next, end).map(Part::Archived));
    parts.extend(within(boundary, u64::MAX).map(Part::Live));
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
        let (mut entries, mut lost) = (Vec::<EntryView>::new(), None);
        let (mut unevaluated, mut passed) = (0, None);
        for part in split(search, boundary, &self.history.lost()) {
            let next = entries.last().map(EntryView::cursor);
            // A page that ends here has counted the unevaluated events up to the last part's end.
            let next = next.map(|last| if unevaluated > 0 { passed.unwrap_or(last) } else { last });
            let (Part::Archived(own) | Part::Lost(own) | Part::Live(own)) = &part;
            let end = own.end_of(own.last());
            let limit = search.limit.saturating_sub(entries.len());
            let page_end = || Ok(Found { next, ..Found::default() });
            let found = match part {
                // The entries before the loss come first, for readers that must not skip it.
                Part::Lost(_) if next.is_some() => page_end(),
                Part::Lost(part) => {
                    lost.get_or_insert(part.from);
                    continue;
                }
                _ if limit == 0 => page_end(),
                Part::Archived(part) if next.is_some() => {
                    let part = Search { limit, ..part };
                    let found = timeout(ARCHIVE_WAIT, self.find_archived(&part)).await;
                    found.unwrap_or_else(|_| page_end())
                }
                Part::Archived(part) => self.find_archived(&Search { limit, ..part }).await,
                Part::Live(part) => self.find_live(Search { limit, ..part }).await,
            };
            // Recent entries stay readable without the bucket. The next page reports the error.
            let mut found = match found {
                Err(_) if next.is_some() => page_end()?,
                found => found?,
            };
            entries.append(&mut found.entries);
            (unevaluated, passed) = (unevaluated + found.unevaluated, Some(end));
            if found.next.is_some() {
                let unreadable = lost.or(found.unreadable);
                return Ok(Found { entries, next: found.next, unreadable, unevaluated });
            }
        }
        Ok(Found { entries, next: None, unreadable: lost, unevaluated })
    }

    /// Nodes may have pruned the parts of an entry that they still hold, each at its own time. So
    /// the content of such events is matched here, where both tiers can be read.
    async fn find_live(&self, mut search: Search) -> Result<Found, ApiError> {
        if search.skip_parts || !search.event.reads_content() {
            return self.live.search(search).await;
        }
        let unchecked = Search { skip_parts: true, ..search.clone() };
        let candidates = self.live.search(unchecked.clone()).await?;
        if candidates.entries.iter().all(|entry| entry.parts.is_none()) {
            return Ok(candidates);
        }
        let cursors: Vec<_> = candidates.entries.iter().map(EntryView::cursor).collect();
        let Found { entries, next, mut unevaluated, .. } = candidates;
        let (backend, runtime) = (self.clone(), Handle::current());
        let _cancel = cancel_on_drop(&mut search);
        let matched = spawn_blocking(move || {
            let mut pager = Pager::new(&search);
            for entry in entries {
                pager.try_offer(entry, |id| runtime.block_on(backend.executed(id)))?;
            }
            Ok::<_, ApiError>(pager.found)
        });
        let mut found = matched.await.map_err(|error| ApiError::internal(error.to_string()))??;
        // The nodes have counted up to the end of their page, so this one must end with theirs.
        if unevaluated > 0
            && let Some(last) = cursors.iter().position(|at| Some(*at) == found.next)
        {
            if last + 1 == cursors.len() {
                found.next = None;
            } else {
                let mut rest = Search { limit: last + 1, ..unchecked };
                unevaluated = 0;
                // A page may end by time before its limit.
                while rest.limit > 0 {
                    let page = self.live.search(rest.clone()).await?;
                    unevaluated += page.unevaluated;
                    rest.limit =
                        page.next.map_or(0, |_| rest.limit.saturating_sub(page.entries.len()));
                    rest.cursor = page.next;
                }
            }
        }
        let unevaluated = unevaluated + found.unevaluated;
        Ok(Found { next: found.next.or(next), unevaluated, ..found })
    }

    pub(super) async fn executed(&self, id: Hash) -> Result<Option<Payload>, ApiError> {
        Ok(match self.find_payload(id, None).await? {
            Some(Lookup::Final { place, payload }) if place.outcome == Outcome::Executed => {
                Some(payload)
            }
            _ => None,
        })
    }

    pub(super) async fn ask_reader<T: DeserializeOwned>(
        &self,
        path: &str,
        search: &Search,
    ) -> Result<T, ApiError> {
        self.reader_response(path, search).await?.json().map_err(unavailable)
    }

    async fn reader_response(&self, path: &str, search: &Search) -> Result<Answer, ApiError> {
        let records = Pager::new(search).records();
        let includes_topic = |topic: &str| search.may_match_topic(topic);
        let response = self.archived_content(path, records, includes_topic).await?;
        if has_code(&response, "bad_query") {
            return Err(other_release("the release of the history reader lacks this query"));
        }
        Ok(response)
    }

    async fn find_archived(&self, search: &Search) -> Result<Found, ApiError> {
        let response = self.reader_response(&entries_path(search), search).await?;
        let (EntryPage { mut entries, next, complete, to, .. }, unevaluated) =
            entry_page(response).map_err(unavailable)?;
        if !complete || to != search.to {
            return Err(unavailable("it searched only a part of the range"));
        }
        entries.iter_mut().for_each(|entry| drop(Fields::default().assign_to(entry)));
        let next = next.as_deref().map(str::parse).transpose().map_err(unavailable)?;
        Ok(Found { entries, next, unreadable: None, unevaluated })
    }

    pub(super) async fn count_sources(
        &self,
        search: &Search,
        interval_ms: Option<NonZeroU64>,
        boundary: u64,
    ) -> Result<SourceList, ApiError> {
        let (mut census, mut complete) = (Census::new(search, interval_ms), true);
        for part in split(search, boundary, &self.history.lost()) {
            match part {
                Part::Archived(part) => {
                    census.merge(self.ask_reader(&sources_path(&part, interval_ms), &part).await?);
                }
                Part::Lost(_) => complete = false,
                Part::Live(part) => census.merge(self.live.sources(part, interval_ms).await?),
            }
        }
        let list = census.finish();
        Ok(SourceList { complete: complete && list.complete, ..list })
    }
}
