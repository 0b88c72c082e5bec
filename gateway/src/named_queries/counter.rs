//! The count of one named query.
//!
//! Invariant: the numbers and the position change together, so each record is counted once.

use super::{file::NamedQuery, pages::Pages};
use cretoai_http_api::{ApiError, ReadBackend};
use cretoai_intake::Rules;
use cretoai_types::Sequence;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// A query is up while its count was current this recently.
pub(super) const MAX_LAG_MS: u64 = 30_000;

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Counter {
    text: String,
    #[serde(default)]
    is_kql: bool,
    window_ms: u64,
    pub(super) total: u64,
    /// The first record that is not counted.
    next: u64,
    /// The newest record at its start or last recount. Those up to there only fill the window.
    pub(super) start: u64,
    /// The matches by the time at which they leave the window.
    recent: BTreeMap<u64, u64>,
    /// Until when the window lacks records or events.
    incomplete_until_ms: u64,
    /// The first record that the count by a field has not reported on.
    #[serde(default)]
    pub(super) groups_next: Option<u64>,
    /// When it last reached the newest record.
    #[serde(skip)]
    current_ms: u64,
    #[serde(skip)]
    pages: Pages,
}

impl Counter {
    /// A counter that starts one window ago.
    pub(super) async fn start(
        query: &NamedQuery,
        ledger: &dyn ReadBackend,
        newest: u64,
        now_ms: u64,
    ) -> Result<Self, ApiError> {
        let next = first_since(ledger, now_ms.saturating_sub(query.window_ms)).await?;
        let (text, recent) = (query.text.clone(), BTreeMap::new());
        Ok(Self {
            text,
            is_kql: query.is_kql(),
            window_ms: query.window_ms,
            total: 0,
            next,
            start: newest,
            recent,
            incomplete_until_ms: 0,
            groups_next: None,
            current_ms: 0,
            pages: Pages::default(),
        })
    }

    /// Whether it counts the matches of this query.
    pub(super) fn is_for(&self, query: &NamedQuery) -> bool {
        self.text == query.text
            && self.is_kql == query.is_kql()
            && self.window_ms == query.window_ms
    }

    /// Counts one page of records. Returns whether it has reached `newest`.
    ///
    /// After an erasure order that reaches into the window, the window is counted again, so that it
    /// agrees with a search. The total stays, because a counter must not decrease.
    pub(super) async fn advance(
        &mut self,
        query: &NamedQuery,
        ledger: &dyn ReadBackend,
        rules: &Rules,
        newest: u64,
        now_ms: u64,
    ) -> Result<bool, ApiError> {
        let unseen = self.next.max(self.start + 1).max(ledger.first()?.0);
        let mut recount = None;
        if unseen <= newest {
            let masks = ledger.masks(Sequence(unseen)).await?;
            let orders =
                &masks.orders()[masks.orders().partition_point(|it| it.sequence < unseen)..];
            let targets = orders.iter().flat_map(|recorded| &recorded.order.targets);
            let targets = targets.filter(|target| query.query.may_match_topic(&target.topic));
            let last = targets.flat_map(|target| &target.spans).map(|span| span.last.0).max();
            if let Some((order, last)) = orders.first().zip(last) {
                let first = first_since(ledger, now_ms.saturating_sub(query.window_ms)).await?;
                // What is reported of a field's values depends on two windows.
                let reach = match query.by {
                    Some(_) => {
                        first_since(ledger, now_ms.saturating_sub(2 * query.reach_ms())).await?
                    }
                    None => first,
                };
                recount = (reach <= last).then_some((order.sequence, first));
            }
        }
        let is_current = self.count_page(query, ledger, rules, newest, now_ms).await?;
        let Some((_, first)) = recount.filter(|(order, _)| *order < self.next) else {
            return Ok(is_current);
        };
        (self.start, self.next) = (self.next - 1, first.min(self.next));
        self.recent.clear();
        self.count_page(query, ledger, rules, newest, now_ms).await
    }

    async fn count_page(
        &mut self,
        query: &NamedQuery,
        ledger: &dyn ReadBackend,
        rules: &Rules,
        newest: u64,
        now_ms: u64,
    ) -> Result<bool, ApiError> {
        self.recent = self.recent.split_off(&now_ms);
        let first = ledger.first()?.0;
        if self.next < first {
            self.note_gap(query, now_ms, "records are pruned");
            self.next = first;
        }
        if self.next <= newest {
            let is_backfill = self.next <= self.start;
            let to = if is_backfill { self.start.min(newest) } else { newest };
            let page = self.pages.count(query, ledger, rules, self.next..=to, None).await?;
            if page.unreadable.is_some() || page.counts.unevaluated > 0 {
                self.note_gap(query, now_ms, "records are lost, or a profile exceeded its budget");
            }
            let interval_ms = query.interval_ms();
            for interval in page.counts.histogram {
                // A match that is counted late, as after an outage, still gets its window.
                let is_late = !is_backfill && interval.start_ms + interval_ms + MAX_LAG_MS < now_ms;
                let start_ms =
                    if is_late { now_ms - now_ms % interval_ms } else { interval.start_ms };
                *self.recent.entry(start_ms + interval_ms + query.window_ms).or_default() +=
                    interval.count;
            }
            self.total += if is_backfill { 0 } else { page.counts.total };
            // The page of a count ends with a whole record.
            self.next = page.next.map_or(to, |cursor| cursor.sequence) + 1;
        }
        if self.next > newest {
            self.current_ms = now_ms;
        }
        Ok(self.next > newest)
    }

    fn note_gap(&mut self, query: &NamedQuery, now_ms: u64, reason: &str) {
        tracing::warn!(query = query.name, from = self.next, reason, "a named query has a gap");
        self.incomplete_until_ms = now_ms + query.window_ms;
    }

    pub(super) fn recent(&self, now_ms: u64) -> u64 {
        self.recent.range(now_ms..).map(|(_, count)| count).sum()
    }

    pub(super) const fn is_up(&self, now_ms: u64) -> bool {
        now_ms <= self.current_ms + MAX_LAG_MS && now_ms >= self.incomplete_until_ms
    }
}

/// Returns the first record that is not before a time.
pub(super) async fn first_since(ledger: &dyn ReadBackend, time_ms: u64) -> Result<u64, ApiError> {
    match ledger.first_since(ledger.first()?, time_ms).await {
        // The first scan notes the gap.
        Err(error) if error.is_before_first() => Ok(1),
        found => Ok(found?.0),
    }
}
