//! Refuses clear text in a topic whose newest entry was a digest.
//!
//! The rule `digestOnly` is a setting of each gateway, so a rollback or a forgotten flag loses it,
//! and what is then written cannot be deleted. Only the ledger still shows what the topic was for.
//! Whoever drops the rule on purpose says so with `--intake-clear-topic`.
//!
//! The first write to a topic waits briefly for a check. Ordinary topics must stay writable while
//! searches fail, so a check that takes longer goes on beside the writes, as do all later ones.
//!
//! The sequence that the gateway knows before a write may be stale. For example, it knows record 5,
//! another gateway has put a digest into record 7, and the clear text enters record 9. So the
//! records up to 5 are checked at once, and 6 to 8 when the write appears in the chain.

use crate::metrics::Metrics;
use axum::http::StatusCode;
use cretoai_http_api::{ApiError, ReadBackend, Search};
use cretoai_intake::Rules;
use cretoai_types::{Hash, Payload, Topic};
use lru::LruCache;
use std::{
    collections::{BTreeSet, HashMap, VecDeque},
    num::NonZeroUsize,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};
use tokio::{
    sync::OnceCell,
    time::{Instant, sleep, timeout},
};

/// The time after which a topic is checked again, because other gateways may have written digests.
const RECHECK_INTERVAL: Duration = Duration::from_secs(600);
/// The pause before each check, which bounds the load on the nodes, and the one after a failure.
const PAUSE: Duration = Duration::from_millis(250);
const BACKOFF: Duration = Duration::from_secs(2);
/// How long the first write to a topic waits for its check.
const FIRST_CHECK_TIMEOUT: Duration = Duration::from_secs(1);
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

/// The last check of a topic.
#[derive(Clone, Copy)]
struct Checked {
    at: Instant,
    /// The last record that it covers.
    to: u64,
    /// Whether no write has appeared in the chain since, so that `to` may be stale.
    awaits_write: bool,
}

struct State {
    checked: LruCache<Topic, Checked>,
    /// The payloads of the topics that await a write. Any of them may be the first to be ordered.
    awaited: LruCache<Hash, Topic>,
    due: VecDeque<Check>,
    /// For each topic, the check that its first writes share.
    first_checks: HashMap<Topic, Arc<OnceCell<()>>>,
    /// The topics whose writes are refused.
    found: BTreeSet<String>,
}

/// The topics that this gateway writes in the clear.
pub(crate) struct ClearText {
    rules: Rules,
    /// The topics in which clear text may follow digests.
    permitted: BTreeSet<Topic>,
    metrics: Arc<Metrics>,
    state: Mutex<State>,
}

impl ClearText {
    pub(crate) fn new(rules: Rules, permitted: BTreeSet<Topic>, metrics: Arc<Metrics>) -> Self {
        let state = State {
            checked: LruCache::new(MAX_TOPICS),
            awaited: LruCache::new(MAX_TOPICS),
            due: VecDeque::new(),
            first_checks: HashMap::new(),
            found: BTreeSet::new(),
        };
        Self { rules, permitted, metrics, state: Mutex::new(state) }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns some of the topics whose writes this gateway refuses.
    pub(crate) fn topics(&self) -> Vec<String> {
        self.state().found.iter().take(MAX_REPORTED).cloned().collect()
    }

    fn is_exempt(&self, topic: &Topic) -> bool {
        let has_rule = self.rules.get(topic).is_some_and(|rule| rule.salt.is_some());
        has_rule || self.permitted.contains(topic) || topic.as_str().starts_with("creto.")
    }

    /// Checks that clear text may be written to a topic after the record `newest`.
    pub(crate) async fn admit(
        &self,
        ledger: &dyn ReadBackend,
        topic: &Topic,
        newest: u64,
    ) -> Result<(), ApiError> {
        if self.is_exempt(topic) {
            return Ok(());
        }

        if let Some(first_check) = self.unfinished_first_check(topic) {
            let check = Check { topic: topic.clone(), from: 0, to: newest };
            let run = || async {
                // If this fails, the check that the write itself causes tries again.
                if timeout(FIRST_CHECK_TIMEOUT, ends_with_digest(ledger, &check)).await
                    == Ok(Ok(true))
                {
                    self.report(topic.as_str());
                }
            };
            // Boxed, so that the future of every other write stays small.
            Box::pin(first_check.get_or_init(run)).await;
        }

        if !self.state().found.contains(topic.as_str()) {
            return Ok(());
        }
        let detail = format!(
            "topic {:?} has digests, and this gateway would store clear text",
            topic.as_str()
        );
        Err(ApiError::new(StatusCode::SERVICE_UNAVAILABLE, "digest_rule_missing", detail)
            .fix("keep the event; the ledger's owner states digestOnly for the topic, as true or false")
            .retry_after_ms(30_000))
    }

    fn unfinished_first_check(&self, topic: &Topic) -> Option<Arc<OnceCell<()>>> {
        let checks = &mut self.state().first_checks;
        if let Some(check) = checks.get(topic) {
            return (!check.initialized()).then(|| Arc::clone(check));
        }
        (checks.len() < MAX_TOPICS.get())
            .then(|| Arc::clone(checks.entry(topic.clone()).or_default()))
    }

    /// Notes that `payloads` with these `ids` are about to be written after the record `newest`.
    pub(crate) fn note(&self, payloads: &[Payload], ids: &[Hash], newest: u64) {
        let mut previous = None;
        for (payload, id) in payloads.iter().zip(ids) {
            let Some(topic) = &payload.topic else { continue };
            if previous.replace(topic) == Some(topic) {
                continue;
            }
            if self.is_exempt(topic) {
                continue;
            }
            let (mut state, now) = (self.state(), Instant::now());
            let last = state.checked.get(topic).copied();
            if last.is_none_or(|last| now - last.at >= RECHECK_INTERVAL)
                && state.due.len() < MAX_TOPICS.get()
            {
                let from = last.map_or(0, |last| last.to.saturating_add(1));
                state
                    .checked
                    .put(topic.clone(), Checked { at: now, to: newest, awaits_write: true });
                state.due.push_back(Check { topic: topic.clone(), from, to: newest });
            }
            if state.checked.peek(topic).is_some_and(|last| last.awaits_write) {
                state.awaited.put(*id, topic.clone());
            }
        }
    }

    /// Notes that the record `sequence` has the payloads `ids`. Records arrive in their order.
    pub(crate) fn ordered(&self, sequence: u64, ids: impl Iterator<Item = Hash>) {
        let State { checked, awaited, due, .. } = &mut *self.state();
        if awaited.is_empty() {
            return;
        }
        for id in ids {
            let Some(topic) = awaited.pop(&id) else { continue };
            // A payload that the nodes have refused would otherwise be awaited for ever.
            let others = awaited.iter().filter(|(_, other)| **other == topic);
            for other in Vec::from_iter(others.map(|(other, _)| *other)) {
                awaited.pop(&other);
            }
            let Some(last) = checked.peek_mut(&topic) else { continue };
            let (from, to) = (last.to.saturating_add(1), sequence.saturating_sub(1));
            (last.to, last.awaits_write) = (to, false);
            if from <= to && due.len() < MAX_TOPICS.get() {
                due.push_back(Check { topic, from, to });
            }
        }
    }

    /// Checks the topics that were written, until the task is dropped.
    pub(crate) async fn watch(self: Arc<Self>, ledger: Arc<dyn ReadBackend>) {
        loop {
            sleep(PAUSE).await;
            let Some(check) = self.state().due.pop_front() else { continue };
            let topic = check.topic.as_str();
            for attempt in 1..=ATTEMPTS {
                match ends_with_digest(&*ledger, &check).await {
                    Ok(false) => {}
                    Ok(true) => self.report(topic),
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

    fn report(&self, topic: &str) {
        tracing::warn!(
            topic,
            "refusing clear text in a topic whose newest entry was a digest; set \
             --intake-digest-topic, or --intake-clear-topic if clear text is meant"
        );
        let found = &mut self.state().found;
        if found.len() < MAX_TOPICS.get() {
            found.insert(topic.to_owned());
        }
        self.metrics.clear_text_topics.set(i64::try_from(found.len()).unwrap_or(i64::MAX));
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

    fn without_rules() -> ClearText {
        ClearText::new(Rules::default(), BTreeSet::new(), Arc::new(Metrics::new().unwrap()))
    }

    #[tokio::test(start_paused = true)]
    async fn topic_is_checked_at_its_first_write_and_then_only_for_new_records_after_a_while() {
        let clear_text = without_rules();
        let payloads = [Some("a"), None, Some("creto.access"), Some("a")].map(|topic| Payload {
            key: [0; 16],
            valid_until_ms: 0,
            topic: topic.map(|name| Topic::new(name).unwrap()),
            data: Vec::new(),
        });
        for newest in [5, 7, 9] {
            clear_text.note(&payloads, &[Hash::ZERO; 4], newest);
            sleep(RECHECK_INTERVAL / 2).await;
        }
        let due = Vec::from_iter(clear_text.state().due.iter().map(|check| check.from..=check.to));
        assert_eq!(due, [0..=5, 6..=9]);
    }

    #[tokio::test(start_paused = true)]
    async fn records_between_a_stale_sequence_and_the_first_ordered_write_are_checked() {
        let clear_text = without_rules();
        let topic = Some(Topic::new("a").unwrap());
        let payloads = [Payload { key: [0; 16], valid_until_ms: 0, topic, data: Vec::new() }];
        let [refused, slow, fast, foreign] = [1, 2, 3, 4].map(|byte| Hash([byte; 32]));
        for id in [refused, slow, fast] {
            clear_text.note(&payloads, &[id], 5);
        }
        for (sequence, id) in [(7, foreign), (9, fast), (12, slow)] {
            clear_text.ordered(sequence, [id].into_iter());
        }
        clear_text.note(&payloads, &[refused], 12);
        let state = clear_text.state();
        let due = Vec::from_iter(state.due.iter().map(|check| check.from..=check.to));
        assert_eq!((due, state.awaited.len()), (vec![0..=5, 6..=8], 0));
    }
}
