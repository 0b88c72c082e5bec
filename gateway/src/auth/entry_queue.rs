//! Writes the gateway's own events as entries, at once or through a bounded queue.

use crate::quorum::backend::QuorumBackend;
use cretoai_entry::Metadata;
use cretoai_http_api::{ApiError, Submission, WriteBackend, unix_ms};
use cretoai_types::{Payload, Topic};
use serde_json::{Value, json};
use std::{
    collections::{BTreeMap, VecDeque},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};
use tokio::{
    sync::Notify,
    time::{Instant, sleep},
};

pub(crate) const ACCESS_TOPIC: &str = "creto.access";
pub(crate) const ADMIN_TOPIC: &str = "creto.admin";

const CAPACITY: usize = 10_000;
const BATCH: usize = 64;
const TIMEOUT: Duration = Duration::from_secs(5);
const VALIDITY_MS: u64 = 10_000;
const BACKOFF: Duration = Duration::from_millis(500);

/// A topic, and an event as JSON.
type Event = (&'static str, String);

#[derive(Default)]
struct Pending {
    /// An event stays here until its entry is final.
    events: VecDeque<Event>,
    dropped: u64,
}

impl Pending {
    fn push(&mut self, event: Event) -> bool {
        let has_room = self.events.len() < CAPACITY;
        if has_room {
            self.events.push_back(event);
        } else {
            self.dropped += 1;
        }
        has_room
    }

    /// Removes those of the oldest events that are stored, and returns how many were dropped since
    /// the last call.
    fn complete(&mut self, are_stored: impl IntoIterator<Item = bool>) -> u64 {
        let mut are_stored = are_stored.into_iter().fuse();
        self.events.retain(|_| are_stored.next() != Some(true));
        std::mem::take(&mut self.dropped)
    }
}

pub(crate) struct EntryQueue {
    ledger: Arc<QuorumBackend>,
    /// The sender of the entries.
    sender: &'static str,
    /// The name of this gateway.
    gateway: String,
    pending: Mutex<Pending>,
    pushed: Notify,
}

impl EntryQueue {
    pub(crate) fn new(ledger: Arc<QuorumBackend>, sender: &'static str, gateway: String) -> Self {
        Self { ledger, sender, gateway, pending: Mutex::default(), pushed: Notify::new() }
    }

    fn pending(&self) -> MutexGuard<'_, Pending> {
        self.pending.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Adds the gateway and its time, since a queued event can reach the ledger much later.
    fn stamp(&self, topic: &'static str, mut event: Value) -> Event {
        (event["gateway"], event["time"]) = (json!(self.gateway), json!(unix_ms()));
        (topic, event.to_string())
    }

    fn payload(&self, (topic, event): &Event, valid_until_ms: u64) -> Option<Payload> {
        let (mut key, mut id) = ([0; 16], [0; 12]);
        aws_lc_rs::rand::fill(&mut key).and_then(|()| aws_lc_rs::rand::fill(&mut id)).ok()?;
        let metadata = Metadata {
            id: format!("{}-0", hex::encode(id)),
            sender: self.sender.to_owned(),
            content_type: "application/json".to_owned(),
            subject: None,
            attributes: BTreeMap::new(),
        };
        let (topic, data) = (Topic::new(*topic).ok()?, metadata.inline(event.as_bytes())?);
        Some(Payload { key, valid_until_ms, topic: Some(topic), data })
    }

    async fn submit(&self, events: &[Event]) -> Result<Submission, ApiError> {
        let valid_until_ms = self.ledger.time_ms()? + VALIDITY_MS;
        let payloads = events.iter().map(|event| self.payload(event, valid_until_ms));
        let payloads: Option<Vec<_>> = payloads.collect();
        let payloads = payloads.ok_or_else(|| ApiError::internal("an entry cannot be encoded"))?;
        self.ledger.submit_own(payloads, TIMEOUT).await
    }

    /// Returns once the event's entry is final. The event must be a JSON object of under 64 KiB.
    pub(crate) async fn commit(&self, topic: &'static str, event: Value) -> Result<(), ApiError> {
        self.submit(&[self.stamp(topic, event)]).await?.executed(TIMEOUT).await.map(drop)
    }

    /// Queues such an event. Returns false if the queue is full; a later entry counts those.
    pub(crate) fn push(&self, topic: &'static str, event: Value) -> bool {
        let event = self.stamp(topic, event);
        let is_queued = self.pending().push(event);
        self.pushed.notify_one();
        is_queued
    }

    /// Writes the oldest queued events, and removes those that are stored. It waits for their
    /// outcome however long that takes, because another attempt could store them twice.
    async fn write(&self, batch: &[Event]) -> Result<(), ApiError> {
        let submission = self.submit(batch).await?;
        let ids = &submission.settled().await.ids;
        {
            let mut pending = self.pending();
            let count = pending.complete(ids.iter().map(Option::is_some));
            if count > 0 {
                tracing::warn!(count, "the access record's queue dropped events");
                pending.push(self.stamp(ACCESS_TOPIC, json!({"action": "drop", "count": count})));
            }
        }
        submission.executed(TIMEOUT).await.map(drop)
    }

    /// Writes queued events for ever, each at least once.
    pub(crate) async fn drain(&self) {
        let mut is_failing = false;
        loop {
            let batch: Vec<_> = self.pending().events.iter().take(BATCH).cloned().collect();
            if batch.is_empty() {
                self.pushed.notified().await;
            } else if let Err(error) = self.write(&batch).await {
                // A gateway that is starting does not follow the chain yet.
                if error.code() != "not_ready" && !std::mem::replace(&mut is_failing, true) {
                    tracing::warn!(code = error.code(), "writing the access record failed");
                }
                sleep(BACKOFF).await;
            } else {
                is_failing = false;
            }
        }
    }

    /// Waits a few seconds at most for [`Self::drain`] to empty the queue.
    pub(crate) async fn flush(&self) {
        let deadline = Instant::now() + TIMEOUT;
        while !self.pending().events.is_empty() {
            if Instant::now() >= deadline {
                let count = self.pending().events.len();
                return tracing::warn!(
                    count,
                    "stopping with unwritten events of the access record"
                );
            }
            sleep(Duration::from_millis(20)).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn full_queue_keeps_its_oldest_events_and_counts_the_others_once() {
        let mut pending = Pending::default();
        let queued = (0..CAPACITY + 3).filter(|nth| pending.push((ACCESS_TOPIC, nth.to_string())));
        assert_eq!(queued.count(), CAPACITY);
        assert_eq!([pending.complete([true, true, false, true]), pending.complete([])], [3, 0]);
        assert_eq!(pending.events.front(), Some(&(ACCESS_TOPIC, "2".to_owned())));
        assert_eq!(pending.events[1].1, "4");
    }
}
