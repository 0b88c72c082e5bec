//! Notices clear text in a topic whose newest entry was a digest.
//!
//! The rule `digestOnly` is a setting of each gateway, so a rollback or a forgotten flag loses it,
//! and what is then written cannot be deleted. Only the ledger still shows what the topic was for.
//! The check runs beside the write and never delays it. It only warns, because somebody may have
//! dropped the rule on purpose.

use crate::metrics::Metrics;
use cretoai_http_api::{ApiError, ReadBackend, Search};
use cretoai_intake::Rules;
use cretoai_types::{Payload, Topic};
use lru::LruCache;
use std::{
    collections::{BTreeSet, VecDeque},
    num::NonZeroUsize,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};
use tokio::time::{Instant, sleep};

/// The time after which a topic is checked again, because other gateways may have written digests.
const RECHECK_INTERVAL: Duration = Duration::from_secs(600);
/// The pause before each check, which bounds the load on the nodes, and the one after a failure.
const PAUSE: Duration = Duration::from_millis(250);
const BACKOFF: Duration = Duration::from_secs(2);
const ATTEMPTS: u32 = 5;
/// A page of a search may end before its first match. A topic without entries would need them all.
const MAX_PAGES: usize = 8;
/// Clients choose the topics, so those that are remembered, wait or are reported have limits.
const MAX_TOPICS: NonZeroUsize = NonZeroUsize::MIN.saturating_add(4095);
const MAX_REPORTED: usize = 32;

/// A write in the clear, and the records before it that no check has covered.
struct Check {
    topic: Topic,
    from: u64,
    to: u64,
}

struct State {
    /// The time of each topic's last check, and the last record that it covers.
    checked: LruCache<Topic, (Instant, u64)>,
    due: VecDeque<Check>,
    found: BTreeSet<String>,
}

/// The topics that this gateway writes in the clear.
pub(crate) struct ClearText {
    rules: Rules,
    state: Mutex<State>,
}

impl ClearText {
    pub(crate) fn new(rules: Rules) -> Self {
        let (due, found) = Default::default();
        Self { rules, state: Mutex::new(State { checked: LruCache::new(MAX_TOPICS), due, found }) }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the topics in which this gateway has written clear text after a digest.
    pub(crate) fn topics(&self) -> Vec<String> {
        self.state().found.iter().cloned().collect()
    }

    /// Notes that `payloads` are about to be written after the record `newest`.
    pub(crate) fn note(&self, payloads: &[Payload], newest: u64) {
        let runs = payloads.chunk_by(|one, next| one.topic == next.topic);
        for topic in runs.filter_map(|run| run.first()?.topic.as_ref()) {
            let has_rule = self.rules.get(topic).is_some_and(|rule| rule.salt.is_some());
            if has_rule || topic.as_str().starts_with("creto.") {
                continue;
            }
            let (mut state, now) = (self.state(), Instant::now());
            let last = state.checked.get(topic).copied();
            if last.is_none_or(|(at, _)| now - at >= RECHECK_INTERVAL)
                && state.due.len() < MAX_TOPICS.get()
            {
                let from = last.map_or(0, |(_, covered)| covered.saturating_add(1));
                state.checked.put(topic.clone(), (now, newest));
                state.due.push_back(Check { topic: topic.clone(), from, to: newest });
            }
        }
    }

    /// Checks the topics that were written, until the task is dropped.
    pub(crate) async fn watch(
        self: Arc<Self>,
        ledger: Arc<dyn ReadBackend>,
        metrics: Arc<Metrics>,
    ) {
        loop {
            sleep(PAUSE).await;
            let Some(check) = self.state().due.pop_front() else { continue };
            let topic = check.topic.as_str();
            for attempt in 1..=ATTEMPTS {
                match ends_with_digest(&*ledger, &check).await {
                    Ok(false) => {}
                    Ok(true) => self.report(topic, &metrics),
                    Err(_) if attempt < ATTEMPTS => {
                        sleep(BACKOFF).await;
                        continue;
                    }
                    Err(error) => {
                        let code = error.code();
                        tracing::debug!(topic, code, "cannot tell yet whether a topic has digests");
                        // A later check starts after this range, and would find only clear text.
                        self.state().due.push_back(check);
                    }
                }
                break;
            }
        }
    }

    fn report(&self, topic: &str, metrics: &Metrics) {
        tracing::warn!(
            topic,
            "writing clear text to a topic whose newest entry was a digest; unless that is meant, \
             stop its senders and set --intake-digest-topic"
        );
        let found = &mut self.state().found;
        if found.len() < MAX_REPORTED {
            found.insert(topic.to_owned());
        }
        metrics.clear_text_topics.set(i64::try_from(found.len()).unwrap_or(i64::MAX));
    }
}

/// Whether the newest entry in the range of a check is a digest.
async fn ends_with_digest(ledger: &dyn ReadBackend, check: &Check) -> Result<bool, ApiError> {
    let mut search = Search {
        topics: Some([check.topic.as_str().to_owned()].into()),
        from: check.from.max(ledger.first()?.0),
        to: check.to,
        descending: true,
        limit: 1,
        ..Search::default()
    };
    for _ in 0..if search.is_empty() { 0 } else { MAX_PAGES } {
        let page = ledger.search(search.clone()).await?;
        if page.next.is_none() || !page.entries.is_empty() {
            return Ok(page.entries.first().is_some_and(|entry| entry.hmac_sha256.is_some()));
        }
        search.cursor = page.next;
    }
    Ok(false)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn topic_is_checked_at_its_first_write_and_then_only_for_new_records_after_a_while() {
        let clear_text = ClearText::new(Rules::default());
        let payloads = [Some("a"), None, Some("creto.access"), Some("a")].map(|topic| Payload {
            key: [0; 16],
            valid_until_ms: 0,
            topic: topic.map(|name| Topic::new(name).unwrap()),
            data: Vec::new(),
        });
        for newest in [5, 7, 9] {
            clear_text.note(&payloads, newest);
            sleep(RECHECK_INTERVAL / 2).await;
        }
        let due = Vec::from_iter(clear_text.state().due.iter().map(|check| check.from..=check.to));
        assert_eq!(due, [0..=5, 6..=9]);
    }
}
