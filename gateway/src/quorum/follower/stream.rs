//! The record stream of each validator, reopened with exponential backoff.

use super::{AGAIN, AGAIN_LATER, ANSWER, Chain, received::FormGuard};
use crate::quorum::{health::FRESH, members::Node};
use cretoai_client::{Error, Event, api::RecordView};
use cretoai_http_api::StreamForm;
use cretoai_types::{NodeId, PublicKey};
use futures::FutureExt;
use std::{
    collections::BTreeMap,
    panic::AssertUnwindSafe,
    sync::Arc,
    time::{Duration, Instant},
};
use tokio::{task::JoinHandle, time::sleep};

/// About the memory that a payload of a record takes.
const PAYLOAD_BYTES: usize = 128;

/// Why the gateway has stopped reading a stream.
#[derive(Clone, Copy, PartialEq, Eq)]
enum StreamEnd {
    /// The node has ended it, and the gateway goes on with another stream.
    Orderly,
    /// It has sent the hash of a record that no other node has sent in time.
    UnknownHash,
    /// It broke, or made no sense.
    Broken,
}

impl Chain {
    /// Follows one node, until the task is dropped.
    async fn follow_node(self: Arc<Self>, node: Node) {
        repeat(|| self.hear_node(&node), || self.mark(&node, false)).await;
    }

    /// Whether a node runs another chain, as after a restore or with the genesis of another
    /// cluster. Its records would be believed, and no payload would ever be found in them.
    async fn is_elsewhere(&self, node: &Node) -> bool {
        let chain = self.status_of(node).await.and_then(|(_, status)| status.chain_id);
        match chain.filter(|chain| *chain != self.id.to_string()) {
            Some(chain) => {
                self.elsewhere().insert(node.id, chain);
                true
            }
            None => {
                self.elsewhere().remove(&node.id);
                false
            }
        }
    }

    /// Hears a node's stream to its end. Returns whether the gateway goes on with another stream,
    /// and how long this one was open.
    async fn hear_node(&self, node: &Node) -> (bool, Duration) {
        if self.is_elsewhere(node).await || self.forked().contains(&node.id) {
            return (false, Duration::ZERO);
        }
        let began = Instant::now();
        let mut end = self.hear_stream(node, self.received.choose_form()).await;
        if end == Some(StreamEnd::UnknownHash) {
            end = self.hear_stream(node, self.received.binary_form()).await;
        }
        (end == Some(StreamEnd::Orderly), end.map_or(Duration::ZERO, |_| began.elapsed()))
    }

    /// Opens a stream after the agreed records, and reads it. Returns `None` if it does not open.
    async fn hear_stream(&self, node: &Node, guard: FormGuard) -> Option<StreamEnd> {
        let from = self.state().as_ref().map_or(1, |state| state.belief.next());
        let path = format!("/v1/stream?from={from}");
        match node.upstream.events_as(&path, &guard.form.media_type(), ANSWER).await {
            Ok(events) => {
                self.health().of(node.id).opened_stream(from);
                self.mark(node, true);
                tokio::select! {
                    end = self.hear(node, from, events) => Some(end),
                    never = self.poll_status(node) => match never {},
                }
            }
            Err(error) => {
                tracing::debug!(node = %node.name, %error, "a node is not followed");
                if matches!(&error, Error::Refused { code, .. } if code == "pruned") {
                    self.learn_first().await;
                    if self.is_left_behind() {
                        self.wake.notify_one();
                    }
                }
                None
            }
        }
    }

    fn mark(&self, node: &Node, followed: bool) {
        if let Some(state) = &mut *self.state() {
            if followed {
                state.followed.insert(node.id);
            } else {
                state.followed.remove(&node.id);
            }
            self.metrics.followed.set(i64::try_from(state.followed.len()).unwrap_or(i64::MAX));
        }
    }

    /// Takes in the records of one stream, until it ends or makes no sense.
    async fn hear(&self, node: &Node, from: u64, mut events: cretoai_client::Events) -> StreamEnd {
        for expected in from.. {
            let Ok(Some(event)) = events.next().await else { return StreamEnd::Broken };
            let record = match self.record_of(&event).await {
                Ok(record) if record.sequence == expected => record,
                Ok(_) => return StreamEnd::Broken,
                Err(end) => return end,
            };
            let bytes = event.data.len().max(PAYLOAD_BYTES * record.payloads.len());
            if !self.are_within_epochs(std::slice::from_ref(&*record)) {
                self.metrics.dissent(node.id);
                return StreamEnd::Broken;
            }
            let age = Duration::from_millis(self.clock.time_ms().abs_diff(record.time_ms));
            self.health().of(node.id).streamed(Instant::now(), expected, age < FRESH);
            let mut newest = self.newest();
            while !self.has_room(node.id, expected, bytes) {
                // An error means that the gateway stops.
                if newest.changed().await.is_err() {
                    return StreamEnd::Broken;
                }
            }
            if let Some(state) = &mut *self.state() {
                let heard = state.belief.tell(node.id, record, bytes);
                self.believe(state, &heard);
            }
        }
        StreamEnd::Broken
    }

    /// Returns the record that an event reports.
    async fn record_of(&self, event: &Event) -> Result<Arc<RecordView>, StreamEnd> {
        if event.name == "end" {
            return Err(StreamEnd::Orderly);
        }
        if event.name == StreamForm::Hash.name() {
            let hash = event.data.parse().map_err(|_| StreamEnd::Broken)?;
            return self.received.wait_for(hash).await.ok_or(StreamEnd::UnknownHash);
        }
        let is_binary = event.name == StreamForm::Binary.name();
        self.received.parse(is_binary, &event.data).ok_or(StreamEnd::Broken)
    }

    fn has_room(&self, node: NodeId, sequence: u64, bytes: usize) -> bool {
        self.state().as_ref().is_none_or(|state| state.belief.has_room(node, sequence, bytes))
    }
}

/// Has `hear` hear one stream after the other. It returns whether the gateway goes on with the next
/// one, and how long the stream was open. If the gateway does not go on, `lost` is called. A panic
/// ends one stream, and not those after it.
async fn repeat<H: Future<Output = (bool, Duration)>>(hear: impl Fn() -> H, lost: impl Fn()) {
    let mut pause = AGAIN;
    loop {
        let heard = AssertUnwindSafe(hear()).catch_unwind().await;
        let (goes_on, open) = heard.unwrap_or_default();
        if open >= AGAIN_LATER {
            pause = AGAIN;
        }
        // Every node ends a stream after some minutes. Streams that began together end together,
        // and the gateway serves on while it opens them again.
        if !goes_on {
            lost();
        }
        sleep(pause).await;
        pause = (pause * 2).min(AGAIN_LATER);
    }
}

/// The tasks that follow single nodes, each known by its key. They end when this is dropped.
#[derive(Default)]
pub(super) struct Followers(BTreeMap<NodeId, (PublicKey, JoinHandle<()>)>);

impl Followers {
    /// Follows these nodes and no others.
    pub(super) fn follow(&mut self, chain: &Arc<Chain>, nodes: &[Node]) {
        self.0.retain(|id, (key, task)| {
            let stays = nodes.iter().any(|node| node.id == *id && node.key == *key);
            if !stays {
                task.abort();
            }
            stays
        });
        for node in nodes {
            self.0.entry(node.id).or_insert_with(|| {
                let task = tokio::spawn(Arc::clone(chain).follow_node(node.clone()));
                (node.key.clone(), task)
            });
        }
    }
}

impl Drop for Followers {
    fn drop(&mut self) {
        self.0.values().for_each(|(_, task)| task.abort());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::atomic::{AtomicU64, Ordering};

    #[tokio::test]
    async fn a_node_is_heard_again_after_a_panic() {
        let (streams, losses) = (AtomicU64::new(0), AtomicU64::new(0));
        let hear = || async {
            assert_ne!(streams.fetch_add(1, Ordering::Relaxed), 0, "a fault");
            std::future::pending().await
        };
        let lost = || {
            losses.fetch_add(1, Ordering::Relaxed);
        };
        let again = async {
            while streams.load(Ordering::Relaxed) < 2 {
                sleep(AGAIN).await;
            }
        };
        tokio::select! {
            () = repeat(hear, lost) => {}
            () = again => {}
        }
        assert_eq!(losses.into_inner(), 1);
    }
}
