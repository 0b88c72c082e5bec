//! The relay, through which every write of the gateway reaches the nodes.
//!
//! Requests wait in one queue for each client, and leave it in batches. A node's response only
//! decides where a batch goes next. The outcome of a payload comes from the records that `w` nodes
//! stream, so a dead or Byzantine node can delay a payload, but can neither fake nor fail it.
//!
//! | module | job |
//! |---|---|
//! | `queue` | admission, batching, and fairness between clients |
//! | `delivery` | what the attempts for one payload establish |
//! | `hedging` | when a slow batch is copied to another node |
//! | `links` | the open requests at each node |
//! | `scheduler` | joins these four; it does no I/O, and takes the time as an argument |
//! | `concurrency` | each client's share of the port's concurrent requests |
//! | `wire` | one attempt over HTTP |

mod concurrency;
mod delivery;
mod hedging;
mod links;
mod queue;
mod scheduler;
#[cfg(test)]
mod tests;
mod wire;

pub(crate) use concurrency::MAX_REQUESTS;
pub(super) use concurrency::OpenRequest;
pub(super) use delivery::{Kind, Refusal, Verdict};
pub(super) use scheduler::Write;

use super::follower::Chain;
use crate::metrics::Metrics;
use concurrency::Concurrency;
use cretoai_client::api::{OutcomeWord, Place, RecordView};
use cretoai_http_api::ApiError;
use cretoai_types::{Hash, Sequence};
use futures::{FutureExt, StreamExt, stream::FuturesUnordered};
use queue::{Client, RequestId};
use scheduler::{Attempt, Scheduler, Verdicts};
use std::{
    pin::pin,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};
use tokio::{
    sync::{Notify, mpsc::UnboundedReceiver, oneshot},
    time::{Instant, sleep_until},
};

/// All gateways send the payloads of such a span to the same node, which seals them together. Each
/// vertex costs every node signatures and writes, however few payloads it has.
const ROTATION_MS: u64 = 50;
/// How long submissions may wait once the gateway stops. Its port closes after ten seconds, and a
/// client needs a response to continue elsewhere.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(3);

/// The handle through which requests write. Nothing is sent unless [`Self::run`] is polled.
pub(crate) struct Relay {
    scheduler: Mutex<Scheduler>,
    wake: Notify,
    pub(super) concurrency: Concurrency,
}

/// Withdraws a request whose client has left, because its memory is no longer charged to anyone.
struct CancelOnDrop<'a>(&'a Relay, Option<RequestId>);

impl Drop for CancelOnDrop<'_> {
    fn drop(&mut self) {
        if let Some(request) = self.1 {
            self.0.scheduler().finish(request);
        }
    }
}

impl Relay {
    pub(crate) fn new() -> Self {
        Self {
            scheduler: Mutex::new(Scheduler::new(Instant::now())),
            wake: Notify::new(),
            concurrency: Concurrency::default(),
        }
    }

    fn scheduler(&self) -> MutexGuard<'_, Scheduler> {
        self.scheduler.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Whether a client is within its share of the requests and of the queue.
    pub(super) fn admits(&self, client: Client) -> bool {
        self.concurrency.admits(client) && self.scheduler().admits(Instant::now(), client)
    }

    /// Returns the verdicts for a request that was not admitted.
    pub(super) fn refuse(&self, ids: Vec<Hash>) -> Verdicts {
        self.scheduler().refuse(ids)
    }

    /// Queues the payloads of an admitted request, and waits for the verdict on each.
    pub(super) async fn write(&self, write: Write) -> Result<Verdicts, ApiError> {
        if write.payloads.is_empty() {
            return Ok(Vec::new());
        }
        let (reply, verdicts) = oneshot::channel();
        let (request, needs_poll) = self.scheduler().enqueue(Instant::now(), write, reply);
        let mut cancel = CancelOnDrop(self, Some(request));
        if needs_poll {
            self.wake.notify_one();
        }
        let verdicts = verdicts.await;
        cancel.1.take();
        verdicts.map_err(|_| ApiError::internal("the relay dropped a request"))
    }

    /// Sends batches, and applies responses and agreed records, until the task is dropped.
    pub(crate) async fn run(
        self: Arc<Self>,
        chain: Arc<Chain>,
        mut records: UnboundedReceiver<Arc<RecordView>>,
        metrics: Arc<Metrics>,
    ) {
        // An attempt always runs to its end, because cancelling it would close its connection.
        let mut attempts = FuturesUnordered::new();
        let mut stopped = pin!(chain.stopped().fuse());
        let mut timer = pin!(sleep_until(Instant::now()));
        loop {
            let ranking = chain.ranking((chain.clock.time_ms() / ROTATION_MS) as usize);
            let faults = chain.members().validators.quorum().f;
            let (started, next_poll) = self.scheduler().poll(Instant::now(), &ranking, faults);
            attempts
                .extend(started.into_iter().map(|attempt| self.send(&chain, &metrics, attempt)));
            if let Some(at) = next_poll.filter(|at| *at != timer.deadline()) {
                timer.as_mut().reset(at);
            }
            tokio::select! {
                // Records come first, so that nothing is sent again that is already final.
                biased;
                Some(record) = records.recv() => {
                    self.apply(&record);
                    while let Ok(record) = records.try_recv() {
                        self.apply(&record);
                    }
                }
                Some(()) = attempts.next() => {}
                () = &mut stopped => {
                    self.scheduler().end_waits_at(Instant::now() + SHUTDOWN_TIMEOUT);
                }
                () = self.wake.notified() => {}
                () = &mut timer, if next_poll.is_some() => {}
            }
        }
    }

    async fn send(&self, chain: &Chain, metrics: &Metrics, attempt: Attempt) {
        let payloads = attempt.payloads();
        metrics.relay_batches.inc();
        let counter = if attempt.is_retry { &metrics.repeated } else { &metrics.relay_payloads };
        counter.inc_by(payloads.len() as u64);
        let replies = wire::send(chain, attempt.node, attempt.client, &payloads).await;
        self.scheduler().responded(Instant::now(), &attempt, replies);
    }

    fn apply(&self, record: &RecordView) {
        if self.scheduler().is_idle() {
            return;
        }
        let Ok(chain_hash) = record.chain_hash.parse() else { return };
        let (sequence, time_ms) = (Sequence(record.sequence), record.time_ms);
        // The lane of a crowded payload orders it again.
        let decided = record.payloads.iter().filter(|one| one.outcome != OutcomeWord::Crowded);
        let places = decided.filter_map(|payload| {
            let (index, outcome) = (payload.index, payload.outcome.outcome(payload.executed_at)?);
            Some((
                payload.id.parse().ok()?,
                Place { sequence, index, chain_hash, time_ms, outcome },
            ))
        });
        let places: Vec<(Hash, Place)> = places.collect();
        self.scheduler().ordered(Instant::now(), &places);
    }
}
