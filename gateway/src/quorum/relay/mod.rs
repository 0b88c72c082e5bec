//! The relay, through which every write of the gateway reaches the nodes.
//!
//! Requests wait in one queue for each client, and leave it in batches. A node's response only
//! decides where a batch goes next. The outcome of a payload comes from the records that `w` nodes
//! stream, so a dead or Byzantine node can delay a payload, but can neither fake nor fail it.
//!
//! | module | job |
//! |---|---|
//! | `admission` | which intake requests may start, by `throughput` and their senders' rate limits |
//! | `outage` | when no new entries are sent |
//! | `queue` | batching, and fairness between clients |
//! | `linger` | small intake requests that wait for each other |
//! | `delivery` | what the attempts for one payload establish |
//! | `hedging` | when a slow batch is copied to another node |
//! | `links` | the open requests at each node |
//! | `scheduler` | joins all these; it does no I/O, and takes the time as an argument |
//! | `concurrency` | each client's share of the port's concurrent requests |
//! | `wire` | one attempt over HTTP |

mod admission;
mod concurrency;
mod delivery;
mod hedging;
mod linger;
mod links;
mod outage;
mod queue;
mod request;
mod scheduler;
#[cfg(test)]
mod tests;
mod throughput;
mod wire;

pub(crate) use concurrency::MAX_REQUESTS;
pub(super) use concurrency::OpenRequest;
pub(super) use delivery::{Refusal, Verdict};
pub(super) use linger::Linger;
pub(super) use request::{Entries, Observer, Verdicts, Write};

use super::follower::Chain;
use crate::{clear_text::ClearText, metrics::Metrics, rate_limit::IntakeAccount};
use admission::{Obstacle, Rejection, TicketId};
use concurrency::Concurrency;
use cretoai_client::api::{OutcomeWord, Place, RecordView};
use cretoai_http_api::{ApiError, Demand};
use cretoai_types::{Hash, Sequence};
use futures::{FutureExt, StreamExt, stream::FuturesUnordered};
use linger::ROTATION_MS;
use queue::{Client, RequestId};
use scheduler::{Attempt, Scheduler};
use std::{
    pin::pin,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};
use tokio::{
    sync::{Notify, mpsc::UnboundedReceiver, oneshot},
    time::{Instant, sleep_until},
};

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

/// The admission of one intake request. Dropping it gives up the windows that are not submitted.
pub(super) struct Ticket {
    pub(super) relay: Arc<Relay>,
    pub(super) id: TicketId,
}

impl Drop for Ticket {
    fn drop(&mut self) {
        self.relay.scheduler().close_ticket(self.id);
    }
}

fn dropped() -> ApiError {
    ApiError::internal("the relay dropped a request")
}

fn not_admitted(Rejection { obstacle, retry_after }: Rejection) -> ApiError {
    let error = match obstacle {
        Obstacle::Outage => ApiError::not_ready(
            "the nodes have no quorum or do not decide, so nothing new is submitted",
        ),
        Obstacle::RateLimit(account) => return account.rates.exceeded(retry_after),
        Obstacle::Backlog => {
            ApiError::overloaded("the chain has a backlog, so this request was not admitted")
        }
    };
    error.retry_after_ms(retry_after.as_millis() as u64)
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

    /// Waits until an intake request may submit all its entries.
    pub(super) async fn admit(
        self: &Arc<Self>,
        demand: Demand,
        account: Option<Arc<IntakeAccount>>,
        has_quorum: bool,
    ) -> Result<Ticket, ApiError> {
        let (id, decision) =
            self.scheduler().request_admission(Instant::now(), demand, account, has_quorum);
        let ticket = Ticket { relay: Arc::clone(self), id };
        if let Some(decision) = decision {
            self.wake.notify_one();
            let decision = decision.await;
            decision.map_err(|_| dropped())?.map_err(not_admitted)?;
        }
        Ok(ticket)
    }

    /// Queues a write, which goes on whether or not anybody waits for it.
    pub(super) fn enqueue(&self, write: Write, observer: Box<dyn Observer>) -> RequestId {
        let (request, needs_poll) = self.scheduler().enqueue(Instant::now(), write, observer);
        if needs_poll {
            self.wake.notify_one();
        }
        request
    }

    /// Queues the raw payloads of an admitted request, and waits for the verdict on each.
    pub(super) async fn write(&self, write: Write) -> Result<Verdicts, ApiError> {
        if write.payloads.is_empty() {
            return Ok(Vec::new());
        }
        let (reply, verdicts) = oneshot::channel();
        let mut cancel = CancelOnDrop(self, Some(self.enqueue(write, Box::new(reply))));
        let verdicts = verdicts.await;
        cancel.1.take();
        verdicts.map_err(|_| dropped())
    }

    /// Sends batches, and applies responses and agreed records, until the task is dropped.
    pub(crate) async fn run(
        self: Arc<Self>,
        chain: Arc<Chain>,
        mut records: UnboundedReceiver<Arc<RecordView>>,
        clear_text: Arc<ClearText>,
        metrics: Arc<Metrics>,
    ) {
        // An attempt always runs to its end, because cancelling it would close its connection.
        let mut attempts = FuturesUnordered::new();
        let mut stopped = pin!(chain.stopped().fuse());
        let mut timer = pin!(sleep_until(Instant::now()));
        let mut applied = 0;
        loop {
            // Every record up to this one is in the channel, unless the gateway has skipped it.
            let confirmed = chain.confirmed();
            while let Ok(record) = records.try_recv() {
                self.apply(&record, &clear_text, &mut applied);
            }
            self.skip_to(confirmed, &mut applied);
            let ranking = chain.ranking((chain.clock.time_ms() / ROTATION_MS) as usize);
            // Two holders of a batch may share a lost zone, although only one may be Byzantine.
            let faults = chain.members().validators.quorum().may_be_absent();
            let has_quorum = chain.has_quorum();
            let (started, next_poll) =
                self.scheduler().poll(Instant::now(), &ranking, faults, has_quorum);
            attempts
                .extend(started.into_iter().map(|attempt| self.send(&chain, &metrics, attempt)));
            if let Some(at) = next_poll.filter(|at| *at != timer.deadline()) {
                timer.as_mut().reset(at);
            }
            tokio::select! {
                // Records come first, so that nothing is sent again that is already final.
                biased;
                Some(record) = records.recv() => self.apply(&record, &clear_text, &mut applied),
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
        let replies = wire::send(chain, &attempt, &payloads).await;
        self.scheduler().responded(Instant::now(), &attempt, replies);
    }

    /// Notes that the records after `applied` and up to `sequence` will not come.
    fn skip_to(&self, sequence: u64, applied: &mut u64) {
        if *applied < sequence {
            *applied = sequence;
            self.scheduler().missed_records(Instant::now());
        }
    }

    fn apply(&self, record: &RecordView, clear_text: &ClearText, applied: &mut u64) {
        self.skip_to(record.sequence.saturating_sub(1), applied);
        *applied = record.sequence;
        let ids = record.payloads.iter().filter_map(|payload| payload.id.parse().ok());
        clear_text.ordered(record.sequence, ids);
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
        self.scheduler().ordered(Instant::now(), time_ms, &places);
    }
}
