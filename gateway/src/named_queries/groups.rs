//! Feeds the matches of a named query into the window of its field's values.
//!
//! A value is reported for one window after a match that leaves it at the threshold. That follows
//! from the records of the last two windows, so a gateway reads those when it starts, and no value
//! is ever written to its disk.

use super::{
    counter::{MAX_LAG_MS, first_since},
    file::{GroupBy, NamedQuery},
    pages::Pages,
    window::{Slot, Window},
};
use cretoai_http_api::{ApiError, ReadBackend};
use cretoai_intake::Rules;
use cretoai_types::Sequence;
use std::collections::{BTreeMap, VecDeque};

/// What one step of counting needs.
#[derive(Clone, Copy)]
pub(super) struct Step<'a> {
    pub(super) query: &'a NamedQuery,
    pub(super) ledger: &'a dyn ReadBackend,
    pub(super) rules: &'a Rules,
    pub(super) newest: u64,
    pub(super) now_ms: u64,
    /// The most counts that the window of one query may hold.
    pub(super) capacity: usize,
}

pub(super) struct Groups {
    pub(super) window: Window,
    /// The first record that is not counted.
    pub(super) next: u64,
    /// The first record that no earlier run has counted. An old match from there on is reported
    /// late, and an earlier one only fills the window.
    pub(super) first_unreported: u64,
    /// The matches without a value, by the time at which they leave the window.
    missing: BTreeMap<u64, u64>,
    /// Whether any match has had a value. It is `None` before the first match.
    pub(super) has_values: Option<bool>,
    /// Until when the window lacks values for want of room.
    overflow_until_ms: u64,
    /// Until when it lacks records or events.
    incomplete_until_ms: u64,
    /// When it last reached the newest record.
    current_ms: u64,
    /// The ends of the next intervals that are known to have matches.
    interval_ends_ms: VecDeque<u64>,
    pages: Pages,
}

impl Groups {
    /// Starts two windows ago, or one window before `resumed` if an earlier run stopped there.
    pub(super) async fn start(
        Step { query, ledger, newest, now_ms, .. }: Step<'_>,
        by: &GroupBy,
        resumed: Option<u64>,
    ) -> Result<Self, ApiError> {
        let first_unreported = resumed.map_or(newest + 1, |next| next.min(newest + 1));
        let mut since_ms = now_ms.saturating_sub(query.reach_ms());
        let oldest = Sequence(first_unreported).max(ledger.first()?);
        if oldest.0 <= newest
            && let Some(proposal) = ledger.proposal(oldest).await?
        {
            since_ms = since_ms.min(proposal.time_ms);
        }
        Ok(Self {
            window: Window::new(by.threshold, by.label_values),
            next: first_since(ledger, since_ms.saturating_sub(query.reach_ms())).await?,
            first_unreported,
            missing: BTreeMap::new(),
            has_values: None,
            overflow_until_ms: 0,
            incomplete_until_ms: 0,
            current_ms: 0,
            interval_ends_ms: VecDeque::new(),
            pages: Pages::default(),
        })
    }

    /// Counts one page of records. Returns whether it has reached the newest.
    pub(super) async fn advance(&mut self, step: Step<'_>, by: &GroupBy) -> Result<bool, ApiError> {
        // The query's counter reports pruned records.
        self.next = self.next.max(step.ledger.first()?.0);
        if self.next <= step.newest {
            self.count_page(step, by).await?;
        }
        self.window.resolve(step.now_ms);
        self.missing = self.missing.split_off(&step.now_ms);
        if self.next > step.newest {
            // A record may arrive some time after its timestamp, and still needs its window.
            self.window.expire(step.now_ms.saturating_sub(MAX_LAG_MS));
            self.current_ms = step.now_ms;
        }
        Ok(self.next > step.newest)
    }

    async fn count_page(&mut self, step: Step<'_>, by: &GroupBy) -> Result<(), ApiError> {
        let Step { query, ledger, rules, newest, now_ms, capacity } = step;
        let (from, is_replay) = (self.next, self.next < self.first_unreported);
        let mut to = if is_replay { newest.min(self.first_unreported - 1) } else { newest };
        if let Some(&end_ms) = self.interval_ends_ms.front() {
            to = to.min(ledger.first_since(Sequence(from), end_ms).await?.0.saturating_sub(1));
            if to < from {
                self.interval_ends_ms.pop_front();
                return Ok(());
            }
        }
        let page = self.pages.count(query, ledger, rules, from..=to, Some(&by.field)).await?;
        // A count has the values and the times of its matches, but not which belong together. So
        // the intervals of such a page are counted again, each on its own.
        if page.counts.histogram.len() > 1 && self.interval_ends_ms.is_empty() {
            let starts = page.counts.histogram.iter().map(|interval| interval.start_ms);
            self.interval_ends_ms.extend(starts.map(|start_ms| start_ms + query.interval_ms()));
            return Ok(());
        }
        if page.unreadable.is_some() || page.counts.unevaluated > 0 {
            self.incomplete_until_ms = now_ms + query.window_ms;
        }
        if let Some((interval, field)) =
            page.counts.histogram.last().zip(page.counts.fields.first())
        {
            let expires_ms = interval.start_ms + query.reach_ms();
            // A match that is counted late, as after an outage, still gets its window.
            let is_late =
                !is_replay && interval.start_ms + query.interval_ms() + MAX_LAG_MS < now_ms;
            let reported_until_ms = if is_late { now_ms + query.window_ms } else { expires_ms };
            let (slot, mut has_room) = (Slot { expires_ms, reported_until_ms }, !field.approximate);
            self.window.expire(interval.start_ms);
            *self.missing.entry(reported_until_ms).or_default() += field.missing;
            self.has_values = self.has_values.max(Some(field.missing < page.counts.total));
            for one in &field.values {
                has_room &= self.window.add(slot, &one.value, one.count, capacity);
            }
            if !has_room {
                if !self.has_overflow(now_ms) {
                    tracing::warn!(
                        query = query.name,
                        capacity,
                        "a named query has too many values"
                    );
                }
                self.overflow_until_ms = self.overflow_until_ms.max(reported_until_ms);
            }
        }
        if page.next.is_none() {
            self.interval_ends_ms.pop_front();
        }
        // The page of a count ends with a whole record.
        self.next = page.next.map_or(to, |cursor| cursor.sequence) + 1;
        Ok(())
    }

    /// The matches within the window that count for no value.
    pub(super) fn missing(&self, now_ms: u64) -> u64 {
        self.missing.range(now_ms..).map(|(_, count)| count).sum()
    }

    pub(super) const fn has_overflow(&self, now_ms: u64) -> bool {
        now_ms < self.overflow_until_ms
    }

    pub(super) const fn is_up(&self, now_ms: u64) -> bool {
        now_ms <= self.current_ms + MAX_LAG_MS && now_ms >= self.incomplete_until_ms
    }
}
