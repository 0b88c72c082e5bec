//! Writes the parsed events of a log shipper's request to the ledger, and builds its response.
//!
//! The progress of a request, that is, which of its events are stored, is its *write*. A retry is
//! recognized by its *fingerprint*, a hash of the request. A request takes these steps:
//!
//! 1. It takes over the write of an earlier attempt, if the server's table of retries has one.
//! 2. It waits for the backend to admit it. The first two steps share a deadline of 5 s.
//! 3. It stores the events that are still missing.
//! 4. If it fails or its client times out, it leaves its own write in the table.
//!
//! A request with an idempotency key and an expiry time skips the first and the last step, because
//! its retry submits the same ids. It is *expired* once that time has passed.
//!
//! When a client half-closes its connection, the server *probes* it to learn whether it has *left*,
//! that is, can no longer get a response. The probe is the first byte of the response, which a
//! closed socket answers with a reset. `Departure` reports the start of the probe and its result.
//! Only a client that has left after a real wait has timed out, and is expected to retry.
//!
//! An *entry* is an event as it is stored, and it is *final* once it is stored for good. A small
//! request may *linger*, that is, wait to share a *decision* (a round of consensus) with others.

use super::{cadence::Cadence, event_age::may_be_behind, parse::ParsedRequest};
use crate::{
    backend::{
        permit::{Demand, Permit, WINDOW_BYTES},
        submission::{TIMEOUT, not_final},
    },
    http::error::ApiError,
    write::{
        commit::{Entries, store},
        context::WriteApi,
        direct::DirectPermit,
        retries::{SharedWrite, Unacknowledged},
        shipper::Shipper,
        write_state::{SLOT_BYTES, WriteState},
    },
};
use axum::{
    Extension,
    http::{HeaderMap, HeaderValue},
    response::Response,
};
use cretoai_entry::{Delivery, IntakeResult};
use cretoai_serve::{Caller, Departure, with_connection_state};
use cretoai_types::{Hash, SignedGenesis, Topic};
use std::{sync::Arc, time::Duration};
use tokio::{
    sync::oneshot,
    time::{Instant, sleep, timeout_at},
};

/// The approximate size of an envelope, the metadata that an entry has around its event.
const ENVELOPE_BYTES: usize = 320;
/// A large event is stored in parts. It has at most one part for this many bytes, and one more.
const BYTES_PER_PART: usize = 64 << 10;
/// How long a request still waits to be admitted after its client has left. Some clients never wait
/// for a response, and a brief wait must not lose their events.
const ABANDONED_WAIT: Duration = Duration::from_millis(250);
/// A client that leaves sooner has not timed out, and will not retry. Its next equal request, such
/// as another failed login, is a new event. This is a little less than a timeout of one second.
const MIN_CLIENT_TIMEOUT: Duration = Duration::from_millis(900);
/// How long a request waits for the probe of an equal one. That probe takes a round trip, and a
/// client that retries without a backoff would otherwise overtake it, and store a copy.
const PROBE_WAIT: Duration = Duration::from_millis(250);
const PROBE_POLL_INTERVAL: Duration = Duration::from_millis(2);
/// A request of this many events or bytes is worth a decision of its own, and does not linger.
const LARGE_EVENTS: usize = 128;
const LARGE_BYTES: usize = 64 << 10;
/// A window (a group of entries that are submitted together) exists up to three times: as payloads,
/// and twice on its way to the ledger.
const WINDOW_COPIES: usize = 3;

/// Writes the events of a request, and returns its response once all of them are final.
pub(super) async fn write_events(
    api: &WriteApi,
    shipper: &Shipper,
    request: ParsedRequest,
) -> Result<Response, ApiError> {
    let may_linger = may_linger(api, &request)?;
    let ParsedRequest {
        mut entries,
        caller,
        fingerprint,
        delivery,
        lists_ids,
        opaque,
        unsplit_warning,
        footprint,
        // The binding keeps the events' memory charged to the caller until this function returns.
        charge: _charge,
        ..
    } = request;
    let topic_lingers = !entries.linger.is_zero();
    if !may_linger {
        entries.linger = Duration::ZERO;
    }

    // A token that may only submit cannot read the server's status. Its sender requests the
    // server's properties with `listAbsent` and no events, and without `ids`, and gets them as
    // headers.
    let describes_server = entries.lists_absent && entries.events.is_empty() && !lists_ids;
    let described_topic = describes_server.then(|| entries.topic.clone());

    let write = Write {
        api,
        shipper,
        caller,
        fingerprint,
        is_remembered: delivery != Some(Delivery::ExactlyOnce),
        events: entries.events.len(),
        opaque,
        unsplit_warning: unsplit_warning.as_deref(),
        footprint,
    };
    let respond = |ids: Vec<Hash>| {
        let mut result = IntakeResult {
            entries: ids.len() as u64,
            opaque: (opaque > 0).then_some(opaque as u64),
            ids: None,
            delivery,
            warning: unsplit_warning.clone(),
        };
        if !lists_ids {
            return Ok(shipper.protocol.success(&result));
        }
        result.ids = Some(ids.iter().map(ToString::to_string).collect());
        api.json(Some(Extension(caller)), &result)
    };
    let mut response = write.run(entries, respond).await?;

    // The connection's `Cadence` measures how soon the next request follows this response. That
    // shows a backlog, which matters only for a topic that lingers.
    if topic_lingers {
        let record = |cadence: &mut Cadence| cadence.responded(Instant::now(), &shipper.sender);
        with_connection_state(record);
    }
    if let Some(topic) = described_topic {
        add_server_headers(api, &topic, response.headers_mut()).await?;
    }
    Ok(response)
}

/// Returns true if a request may wait to share a decision with others. A large one does not, and
/// neither does one whose sender is behind.
fn may_linger(api: &WriteApi, request: &ParsedRequest) -> Result<bool, ApiError> {
    let Entries { topic, shared, events, linger, .. } = &request.entries;
    let is_large = events.len() >= LARGE_EVENTS || request.footprint >= LARGE_BYTES;
    if linger.is_zero() || is_large || request.is_backlog {
        return Ok(false);
    }

    let now_ms = api.live.time_ms()?;
    Ok(!may_be_behind(topic.as_str(), shared, events, &request.rules, now_ms))
}

/// Names the chain and the server's features, and says whether `topic` may have entries that the
/// admins have hidden from reads.
async fn add_server_headers(
    api: &WriteApi,
    topic: &Topic,
    headers: &mut HeaderMap,
) -> Result<(), ApiError> {
    headers.insert("x-creto-chain", chain_ids(api)?);
    // Without these two, `cretoai import` of 0.9 gives all events of a batch one key, and refuses
    // XML whose events span several lines.
    headers.insert("x-creto-batch", HeaderValue::from_static("true"));
    headers.insert("x-creto-xml", HeaderValue::from_static("true"));
    if api.may_have_hidden(topic).await {
        headers.insert("x-creto-hidden", HeaderValue::from_static("true"));
    }
    Ok(())
}

/// Returns the id of the chain (the ledger's current history), followed by that of the chain from
/// which it was restored, if any. A token that may only submit cannot read them elsewhere.
fn chain_ids(api: &WriteApi) -> Result<HeaderValue, ApiError> {
    let signed = SignedGenesis::decode(&api.ledger.genesis()?);
    let origin = signed.map_err(|error| ApiError::internal(error.to_string()))?.genesis.origin;
    let chain_id =
        api.ledger.status().chain_id.ok_or_else(|| ApiError::not_ready("it has no chain"))?;
    let ids = origin.map(|origin| format!("{chain_id} {}", origin.chain_id)).unwrap_or(chain_id);
    ids.try_into().map_err(|_| ApiError::internal("a chain id is no header value"))
}

/// The description of one request, without its entries. Its progress is a `WriteState`, and a
/// `SharedWrite` is that state behind a lock, which the table of retries can hold too.
struct Write<'a> {
    api: &'a WriteApi,
    shipper: &'a Shipper,
    caller: Caller,
    /// The hash of everything that decides the request's entries.
    fingerprint: Hash,
    /// Whether the server has to recognize a retry, because the request lacks the idempotency key
    /// or the expiry time that would make it idempotent.
    is_remembered: bool,
    /// The number of events.
    events: usize,
    /// The number of events that could not be parsed, and are stored as they came.
    opaque: usize,
    /// Set if the request seems to hold a batch that was not split.
    unsplit_warning: Option<&'a str>,
    /// The memory of the decoded events.
    footprint: usize,
}

/// Remembers a write when its request ends in any way, unless that is ruled out first.
struct RememberOnDrop<'a> {
    write: &'a Write<'a>,
    state: &'a SharedWrite,
    /// Whether the write is still to be remembered.
    is_armed: bool,
    /// The earliest time at which a client that leaves counts as timed out.
    earliest_timeout: Instant,
    /// Whether the request has its result. Until then, a drop means that the client has reset its
    /// stream or connection.
    has_result: bool,
}

impl RememberOnDrop<'_> {
    /// Hands the write to the table of retries, at most once. `bytes` is its memory, and `stop`
    /// ends the request if it is still running.
    fn remember(&mut self, bytes: usize, stop: Option<oneshot::Sender<()>>) {
        if !std::mem::take(&mut self.is_armed) {
            return;
        }
        let Write { api, shipper, fingerprint, .. } = *self.write;
        let write = Unacknowledged {
            sender: Arc::clone(&shipper.sender),
            fingerprint,
            chain_id: api.ledger.status().chain_id,
            write: Arc::clone(self.state),
            bytes,
            stop,
        };
        api.capacity().retries.remember(Instant::now(), write, api.intake_metrics());
    }

    /// Offers the write to a retry as soon as the client has timed out, and resolves when one takes
    /// it. Until then the request goes on, because some clients never retry.
    ///
    /// It runs beside the work of the request, which is cancelled when this resolves. In every
    /// other case it stays pending for ever.
    async fn superseded(&mut self, departure: &Departure) {
        departure.probed().await;
        if Instant::now() < self.earliest_timeout {
            // The client did not wait for a response, so it will not retry.
            departure.left().await;
            self.is_armed = false;
            return std::future::pending().await;
        }

        let Write { api, fingerprint, events, footprint, .. } = *self.write;
        // While `probing` exists, an equal request waits, so that it does not miss the write.
        let probing = api.capacity().retries.probe(fingerprint);
        departure.left().await;
        let (stop, stopped) = oneshot::channel();
        // The running request holds the lock of its state, so the size is an upper bound.
        let max_parts = 2 * footprint / BYTES_PER_PART;
        self.remember((events + max_parts) * SLOT_BYTES, Some(stop));
        drop(probing);

        // A retry sends on `stop`. If the table forgets the write instead, it drops `stop`, and
        // this request must carry on.
        if stopped.await.is_err() {
            std::future::pending::<()>().await;
        }
    }
}

impl Drop for RememberOnDrop<'_> {
    fn drop(&mut self) {
        // A client that resets its request this early has not timed out, and will not retry.
        let was_reset_early = !self.has_result && Instant::now() < self.earliest_timeout;
        if was_reset_early {
            self.is_armed = false;
        }

        // A write that has submitted nothing has no progress for a retry to continue.
        let state = self.state.try_lock().ok().filter(|state| !state.is_empty());
        if let Some(bytes) = state.map(|state| state.bytes()) {
            self.remember(bytes, None);
        }
    }
}

impl Write<'_> {
    /// Stores the entries, and returns the response that `respond` makes of their ids.
    ///
    /// `guard` leaves the write for a retry on every path out of this function, unless it is
    /// disarmed.
    async fn run<R>(
        &self,
        entries: Entries,
        respond: impl FnOnce(Vec<Hash>) -> Result<R, ApiError>,
    ) -> Result<R, ApiError> {
        let state = SharedWrite::default();
        let departure = Departure::watch();
        let mut guard = RememberOnDrop {
            write: self,
            state: &state,
            is_armed: self.is_remembered,
            earliest_timeout: Instant::now() + MIN_CLIENT_TIMEOUT,
            has_result: false,
        };

        let ids = tokio::select! {
            biased;
            // A retry has taken the write over. This client has left, so nobody reads the error.
            () = guard.superseded(&departure) => return Err(not_final()),
            ids = self.store(&state, entries, &departure) => ids,
        };

        guard.has_result = true;
        let response = respond(ids?)?;

        // A client that is still there gets the 200, and will not retry.
        if !departure.has_left() {
            guard.is_armed = false;
        }
        Ok(response)
    }

    /// Stores the entries that no earlier attempt has stored, and returns the ids of all of them.
    async fn store(
        &self,
        shared: &SharedWrite,
        entries: Entries,
        departure: &Departure,
    ) -> Result<Vec<Hash>, ApiError> {
        let api = self.api;
        let deadline = Instant::now() + TIMEOUT;
        let state = &mut *shared.lock().await;
        self.take_over(shared, state, deadline).await?;

        // An expired request submits nothing, and only looks its entries up.
        let now_ms = api.live.time_ms()?;
        let is_expired =
            entries.idempotency.is_some_and(|idempotency| idempotency.valid_until_ms <= now_ms);
        let missing = if is_expired { 0 } else { self.events - state.entries().count() };

        // The wait for admission ends soon after the client has left. It may retry at another
        // gateway, and its events would be stored twice if this request went on.
        let is_resumed = !state.is_empty();
        let abandoned = async {
            departure.left().await;
            sleep(ABANDONED_WAIT).await;
        };
        let permit = tokio::select! {
            biased;
            permit = self.admit(missing, is_resumed, deadline) => permit?,
            () = abandoned => return Err(not_final()),
        };

        self.wait_for_probe_of_equal_request(departure).await;

        // Looks again, because the first attempt may have left its write only now: its probe has
        // ended, or a proxy gave up on it and left it running until it failed.
        self.take_over(shared, state, deadline).await?;

        // With `listAbsent`, the entries of an expired request come back unsubmitted.
        // `check_expired` fails with the list of those that no earlier attempt has stored.
        // This `store` is the function of `commit`, which builds and submits the payloads.
        let expired = store(api, &*permit, state, entries).await?;
        if !expired.is_empty() {
            api.check_expired(expired).await?;
        }

        // An earlier attempt may have stored and counted all events, and only lost its response.
        let was_counted = std::mem::replace(&mut state.is_counted, true);
        if !was_counted && let Some(metrics) = api.intake_metrics() {
            metrics.stored(
                self.shipper,
                self.events as u64,
                self.opaque as u64,
                self.unsplit_warning,
            );
        }
        Ok(state.entries().collect())
    }

    /// Waits up to [`PROBE_WAIT`] while the client of an equal request is being probed. That
    /// request may be the first attempt of this one, and about to offer its write.
    ///
    /// An idempotent request takes over no write, so it does not wait. Neither does a request whose
    /// own client is being probed, because the probe in the table may then be its own.
    async fn wait_for_probe_of_equal_request(&self, departure: &Departure) {
        let until = Instant::now() + PROBE_WAIT;
        while self.is_remembered
            && self.api.capacity().retries.is_probing(self.fingerprint)
            && !departure.is_probed()
            && Instant::now() < until
        {
            sleep(PROBE_POLL_INTERVAL).await;
        }
    }

    /// Continues the write of an equal request whose client got no 200, once its outcome is known.
    ///
    /// `state` is the locked content of `shared`. It is replaced only while it is empty, so no
    /// progress is lost. If the earlier write turns out to have stored nothing, the next is tried.
    async fn take_over(
        &self,
        shared: &SharedWrite,
        state: &mut WriteState,
        deadline: Instant,
    ) -> Result<(), ApiError> {
        let api = self.api;
        let request = (&*self.shipper.sender, self.fingerprint);
        let metrics = api.intake_metrics();
        while self.is_remembered
            && state.is_empty()
            && let Some(earlier) =
                api.capacity().retries.take(Instant::now(), request, shared, metrics)
        {
            // After a restore, the entries of the old chain may be gone.
            if earlier.chain_id != api.ledger.status().chain_id {
                continue;
            }

            // Stops the earlier request, which releases its lock. `send` fails if it has ended.
            earlier.stop.into_iter().for_each(|stop| stop.send(()).unwrap_or_default());
            *state = std::mem::take(&mut *earlier.write.lock().await);
            metrics.iter().for_each(|metrics| metrics.recognized_retry());

            // Entries that the earlier request has submitted may still be stored, so sending them
            // again before their outcome is known could store copies.
            while let Some(submission) = state.unsettled() {
                timeout_at(deadline, submission.settled()).await.map_err(|_| not_final())?;
            }
        }
        Ok(())
    }

    /// Waits until the backend admits this many of the request's events, and returns the *permit*
    /// through which the request submits them.
    async fn admit(
        &self,
        entries: usize,
        is_resumed: bool,
        deadline: Instant,
    ) -> Result<Box<dyn Permit>, ApiError> {
        let Self { api, fingerprint, footprint, is_remembered, .. } = *self;
        // The estimate is the average size of an event, with its envelope, for each missing entry.
        let bytes = (footprint.div_ceil(self.events.max(1)) + ENVELOPE_BYTES) * entries;
        let demand = Demand {
            sender: Arc::clone(&self.shipper.sender),
            topic: Topic::new(self.shipper.topic.as_str()).ok(),
            fingerprint,
            entries,
            bytes,
            memory: footprint,
            is_resumed,
            is_idempotent: !is_remembered,
            timeout: deadline.saturating_duration_since(Instant::now()),
        };

        // A backend with a queue (a gateway, the proxy in front of the nodes) returns a permit, and
        // bounds the memory of its windows itself. A request that submits nothing needs no place in
        // that queue.
        if entries > 0
            && let Some(permit) = api.live.admit_request(demand).await?
        {
            return Ok(permit);
        }

        // Otherwise the request submits directly, and is charged here for its largest window.
        let window = WINDOW_BYTES.min(footprint + self.events * ENVELOPE_BYTES);
        let charge = Arc::new(api.capacity().charge(self.caller, WINDOW_COPIES * window)?);
        let ledger = Arc::clone(&api.ledger);
        let live = Arc::clone(&api.live);
        Ok(Box::new(DirectPermit { ledger, live, charge, is_remembered }))
    }
}
