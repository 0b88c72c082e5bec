//! Takes a decoded request to its response: it takes over an earlier attempt, waits to be admitted,
//! stores what is missing, and leaves its write to a retry if it fails or its client times out.

use crate::{
    ApiError, Demand, Permit,
    commit::{Entries, store},
    direct::DirectPermit,
    permit::WINDOW_BYTES,
    request::WriteApi,
    retries::{SharedWrite, Unacknowledged},
    shipper::Shipper,
    submission::{TIMEOUT, not_final},
    write_state::{SLOT_BYTES, WriteState},
};
use cretoai_serve::{Caller, Departure};
use cretoai_types::Hash;
use std::{sync::Arc, time::Duration};
use tokio::{
    sync::oneshot,
    time::{Instant, sleep, timeout_at},
};

/// The approximate size of an envelope without its event.
const ENVELOPE_BYTES: usize = 320;
/// An event in parts has at most one for this many bytes, and one more.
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

/// What is known of a request beside its entries.
pub(super) struct Write<'a> {
    pub(super) api: &'a WriteApi,
    pub(super) shipper: &'a Shipper,
    pub(super) caller: Caller,
    /// The hash of everything that decides the request's entries.
    pub(super) fingerprint: Hash,
    /// Whether the server has to recognize a retry, because the request has no name.
    pub(super) is_remembered: bool,
    pub(super) events: usize,
    pub(super) opaque: usize,
    /// Set if the request seems to hold a batch that was not split.
    pub(super) unsplit_warning: Option<&'a str>,
    /// The memory of the decoded events.
    pub(super) footprint: usize,
}

/// Remembers a write when its request ends in any way, unless that is ruled out first.
struct RememberOnDrop<'a> {
    write: &'a Write<'a>,
    state: &'a SharedWrite,
    is_armed: bool,
    /// The earliest time at which a client that leaves counts as timed out.
    earliest_timeout: Instant,
    /// Whether the request has its result. Until then, a drop means that the client has reset its
    /// stream or connection.
    has_result: bool,
}

impl RememberOnDrop<'_> {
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
        api.intake.retries.remember(Instant::now(), write, api.live.intake_metrics());
    }

    /// Offers the write to a retry as soon as the client has timed out, and resolves when one takes
    /// it. Until then the request goes on, because some clients never retry.
    async fn taken_over(&mut self, departure: &Departure) {
        departure.probed().await;
        if Instant::now() < self.earliest_timeout {
            departure.left().await;
            self.is_armed = false;
            return std::future::pending().await;
        }
        let Write { api, fingerprint, events, footprint, .. } = *self.write;
        let probing = api.intake.retries.probe(fingerprint);
        departure.left().await;
        let (stop, stopped) = oneshot::channel();
        self.remember((events + 2 * footprint / BYTES_PER_PART) * SLOT_BYTES, Some(stop));
        drop(probing);
        if stopped.await.is_err() {
            std::future::pending::<()>().await;
        }
    }
}

impl Drop for RememberOnDrop<'_> {
    fn drop(&mut self) {
        self.is_armed &= self.has_result || Instant::now() >= self.earliest_timeout;
        let state = self.state.try_lock().ok().filter(|state| !state.is_empty());
        if let Some(bytes) = state.map(|state| state.bytes()) {
            self.remember(bytes, None);
        }
    }
}

impl Write<'_> {
    /// Stores the entries, and returns the response that `respond` makes of their ids.
    pub(super) async fn run<R>(
        &self,
        entries: Entries,
        respond: impl FnOnce(Vec<Hash>) -> Result<R, ApiError>,
    ) -> Result<R, ApiError> {
        let (state, departure) = (SharedWrite::default(), Departure::watch());
        let mut guard = RememberOnDrop {
            write: self,
            state: &state,
            is_armed: self.is_remembered,
            earliest_timeout: Instant::now() + MIN_CLIENT_TIMEOUT,
            has_result: false,
        };
        let ids = tokio::select! {
            biased;
            () = guard.taken_over(&departure) => return Err(not_final()),
            ids = self.store(&state, entries, &departure) => ids,
        };
        guard.has_result = true;
        let response = respond(ids?)?;
        guard.is_armed &= departure.has_left();
        Ok(response)
    }

    async fn store(
        &self,
        shared: &SharedWrite,
        entries: Entries,
        departure: &Departure,
    ) -> Result<Vec<Hash>, ApiError> {
        let (api, deadline) = (self.api, Instant::now() + TIMEOUT);
        let state = &mut *shared.lock().await;
        self.take_over(shared, state, deadline).await?;
        // An expired request submits nothing, and only looks its entries up.
        let now_ms = api.live.time_ms()?;
        let is_expired = entries.naming.is_some_and(|naming| naming.valid_until_ms <= now_ms);
        let missing = if is_expired { 0 } else { self.events - state.entries().count() };
        // A client that has left may retry at another gateway, which would then store a copy.
        let abandoned = async {
            departure.left().await;
            sleep(ABANDONED_WAIT).await;
        };
        let permit = tokio::select! {
            biased;
            permit = self.admit(missing, !state.is_empty(), deadline) => permit?,
            () = abandoned => return Err(not_final()),
        };
        let until = Instant::now() + PROBE_WAIT;
        while self.is_remembered
            && api.intake.retries.is_probing(self.fingerprint)
            && !departure.is_probed()
            && Instant::now() < until
        {
            sleep(PROBE_POLL_INTERVAL).await;
        }
        // The first attempt may have failed only now, if a proxy gave up on it and left it running.
        self.take_over(shared, state, deadline).await?;

        let expired = store(api, &*permit, state, entries).await?;
        if !expired.is_empty() {
            api.check_expired(expired).await?;
        }
        if !std::mem::replace(&mut state.is_counted, true)
            && let Some(metrics) = api.live.intake_metrics()
        {
            metrics.stored(
                self.shipper,
                self.events as u64,
                self.opaque as u64,
                self.unsplit_warning,
            );
        }
        Ok(state.entries().collect())
    }

    /// Continues the write of an equal request whose client got no 200, once its outcome is known.
    async fn take_over(
        &self,
        shared: &SharedWrite,
        state: &mut WriteState,
        deadline: Instant,
    ) -> Result<(), ApiError> {
        let (api, request) = (self.api, (&*self.shipper.sender, self.fingerprint));
        let metrics = api.live.intake_metrics();
        while self.is_remembered
            && state.is_empty()
            && let Some(earlier) = api.intake.retries.take(Instant::now(), request, shared, metrics)
        {
            if earlier.chain_id != api.ledger.status().chain_id {
                continue;
            }
            // An error means that the earlier request has ended already.
            earlier.stop.into_iter().for_each(|stop| stop.send(()).unwrap_or_default());
            *state = std::mem::take(&mut *earlier.write.lock().await);
            metrics.iter().for_each(|metrics| metrics.recognized_retry());
            while let Some(submission) = state.unsettled() {
                timeout_at(deadline, submission.settled()).await.map_err(|_| not_final())?;
            }
        }
        Ok(())
    }

    /// Waits until the backend admits this many of the request's events.
    async fn admit(
        &self,
        entries: usize,
        is_begun: bool,
        deadline: Instant,
    ) -> Result<Box<dyn Permit>, ApiError> {
        let Self { api, fingerprint, footprint, is_remembered, .. } = *self;
        let bytes = (footprint.div_ceil(self.events.max(1)) + ENVELOPE_BYTES) * entries;
        let demand = Demand {
            sender: Arc::clone(&self.shipper.sender),
            topic: cretoai_types::Topic::new(self.shipper.topic.as_str()).ok(),
            fingerprint,
            entries,
            bytes,
            memory: footprint,
            is_begun,
            is_named: !is_remembered,
            timeout: deadline.saturating_duration_since(Instant::now()),
        };
        if entries > 0
            && let Some(permit) = api.live.admit_request(demand).await?
        {
            return Ok(permit);
        }
        // A window exists up to three times: as payloads, and twice on its way to the ledger. A
        // backend with a queue bounds that memory itself.
        let window = WINDOW_BYTES.min(footprint + self.events * ENVELOPE_BYTES);
        let charge = Arc::new(api.intake.charge(self.caller, 3 * window)?);
        let (ledger, live) = (Arc::clone(&api.ledger), Arc::clone(&api.live));
        Ok(Box::new(DirectPermit { ledger, live, charge, is_remembered }))
    }
}
