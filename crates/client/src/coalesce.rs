//! Coalesces concurrent submissions into batch requests.
//!
//! The unit is one attempt, not one call. An attempt gets the response that a request of its own
//! would have got, so retries, hedging, deadlines and cancellation stay with each call.
//!
//! An attempt is sent at once unless a request is in flight and another one has just left. The
//! interval between requests grows with the number in flight, up to [`MAX_LINGER`], so nothing
//! waits for an earlier response.

use crate::{
    Answer, Error, Server, Submission,
    server::{is_passing, request},
};
use bytes::Bytes;
use cretoai_control::api::encode_base64;
use hyper::{
    Method, Request, Response, StatusCode,
    header::{CONTENT_TYPE, HeaderValue, RETRY_AFTER},
};
use serde::Deserialize;
use serde_json::value::RawValue;
use std::{
    collections::HashMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};
use tokio::{
    sync::{mpsc, oneshot},
    time::{Instant, timeout_at},
};

/// What each request in flight adds to the interval between requests.
const LINGER: Duration = Duration::from_millis(1);
const MAX_LINGER: Duration = Duration::from_millis(10);
/// The payloads in a batch. The limit doubles with each full batch that is accepted, and 429 resets
/// it: a gateway admits a batch on credit, and then refuses its caller until the rate has paid.
const INITIAL_PAYLOADS: usize = 32;
const MAX_PAYLOADS: usize = 256;
/// A larger payload gains little from a batch, and Base64 adds a third.
const MAX_PAYLOAD_BYTES: usize = 32 << 10;
/// A batch leaves when its payloads reach this size, which keeps it below the limits of proxies.
const BATCH_BYTES: usize = 256 << 10;
/// The server takes longer to judge a payload that is about to expire, and would delay its batch.
const MIN_VALIDITY: Duration = Duration::from_secs(1);
/// How long coalescing stays off after a server or proxy has rejected the batch route.
const SUSPENSION: Duration = Duration::from_secs(60);

/// What the attempts in one batch have in common.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Destination {
    /// The index of the server.
    pub(crate) server: usize,
    pub(crate) wait: Duration,
    /// A token source may give each caller another token.
    pub(crate) authorization: Option<HeaderValue>,
}

/// Counts as one request in flight until its last clone is dropped.
pub(crate) type InFlight = Arc<Arc<()>>;

/// The result of offering an attempt for coalescing.
pub(crate) enum Coalesced {
    /// The caller sends a request of its own, and holds this until it has the response.
    Alone(Option<InFlight>),
    /// The attempt was part of a batch.
    Response(Result<Response<Bytes>, Error>),
}

struct Queued {
    submission: Submission,
    reply: oneshot::Sender<Coalesced>,
}

/// A batch that has not left yet. Dropping it makes its task send it.
#[derive(Debug)]
struct OpenBatch {
    queue: mpsc::UnboundedSender<Queued>,
    payloads: usize,
    bytes: usize,
    _flush: oneshot::Sender<()>,
}

#[derive(Debug)]
struct Lane {
    /// Each request in flight holds one more reference.
    requests: Arc<()>,
    /// When the newest request left, or will leave.
    departure: Instant,
    open: Option<OpenBatch>,
}

impl Lane {
    fn in_flight(&self) -> u32 {
        u32::try_from(Arc::strong_count(&self.requests) - 1).unwrap_or(u32::MAX)
    }
}

#[derive(Debug)]
struct State {
    lanes: HashMap<Destination, Lane>,
    max_payloads: usize,
    suspended_until: Instant,
}

/// The open batches of a client and its clones.
#[derive(Debug)]
pub(crate) struct Coalescer {
    state: Mutex<State>,
    /// The timeout of a request.
    timeout: fn(&Request<Bytes>) -> Duration,
}

impl Coalescer {
    pub(crate) fn new(timeout: fn(&Request<Bytes>) -> Duration) -> Arc<Self> {
        let (lanes, suspended_until) = (HashMap::new(), Instant::now());
        let state = State { lanes, max_payloads: INITIAL_PAYLOADS, suspended_until };
        Arc::new(Self { state: Mutex::new(state), timeout })
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Makes an attempt as part of a batch, or leaves it to the caller. An attempt that is dropped
    /// before its batch leaves is not sent.
    pub(crate) async fn submit(
        self: &Arc<Self>,
        server: &Server,
        destination: Destination,
        submission: &Submission,
        time_left: Duration,
    ) -> Coalesced {
        // The batch route also reports an empty or oversized payload with another error code.
        if !(1..=MAX_PAYLOAD_BYTES).contains(&submission.data.len()) || time_left < MIN_VALIDITY {
            return Coalesced::Alone(None);
        }
        match self.enqueue(server, destination, submission) {
            // The batch's task may have ended with the runtime of another caller.
            Ok(reply) => reply.await.unwrap_or(Coalesced::Alone(None)),
            Err(in_flight) => Coalesced::Alone(in_flight),
        }
    }

    fn enqueue(
        self: &Arc<Self>,
        server: &Server,
        destination: Destination,
        submission: &Submission,
    ) -> Result<oneshot::Receiver<Coalesced>, Option<InFlight>> {
        let mut state = self.state();
        let (now, max_payloads, wait) = (Instant::now(), state.max_payloads, destination.wait);
        if now < state.suspended_until {
            return Err(None);
        }
        if !state.lanes.contains_key(&destination) {
            state.lanes.retain(|_, lane| lane.in_flight() > 0);
        }
        let new = || Lane { requests: Arc::default(), departure: now, open: None };
        let lane = state.lanes.entry(destination).or_insert_with(new);
        let mut task = None;
        let mut open = match lane.open.take().filter(|open| !open.queue.is_closed()) {
            Some(open) => open,
            None => {
                let linger = LINGER.saturating_mul(lane.in_flight()).min(MAX_LINGER);
                lane.departure = now.max(lane.departure.min(now) + linger);
                let in_flight = Arc::new(Arc::clone(&lane.requests));
                if lane.departure == now {
                    return Err(Some(in_flight));
                }
                let ((queue, queued), (flush, flushed)) =
                    (mpsc::unbounded_channel(), oneshot::channel());
                let (this, server, departure) = (Arc::clone(self), server.clone(), lane.departure);
                task = Some(async move {
                    drop(timeout_at(departure, flushed).await);
                    this.send(&server, wait, queued, in_flight).await;
                });
                OpenBatch { queue, payloads: 0, bytes: 0, _flush: flush }
            }
        };
        let (reply, replied) = oneshot::channel();
        // If the batch has just left, this drops `reply`, and the attempt goes alone.
        drop(open.queue.send(Queued { submission: submission.clone(), reply }));
        open.payloads += 1;
        open.bytes += submission.data.len();
        if open.payloads < max_payloads && open.bytes < BATCH_BYTES {
            lane.open = Some(open);
        } else {
            lane.departure = now;
        }
        drop(state);
        if let Some(task) = task {
            tokio::spawn(task);
        }
        Ok(replied)
    }

    /// Sends a batch, and gives each attempt its part of the response.
    async fn send(
        &self,
        server: &Server,
        wait: Duration,
        mut queue: mpsc::UnboundedReceiver<Queued>,
        in_flight: InFlight,
    ) {
        queue.close();
        let mut batch = Vec::with_capacity(queue.len());
        while let Some(queued) = queue.recv().await {
            batch.extend(Some(queued).filter(|queued| !queued.reply.is_closed()));
        }
        let mut results = Vec::new();
        if batch.len() > 1
            && let Ok(request) = encode(&batch, wait)
        {
            let timeout = (self.timeout)(&request);
            results = self.results(server.call(request, timeout).await, batch.len());
        }
        // A caller that submits again at once must not find this request in flight.
        let in_flight = results.is_empty().then_some(in_flight);
        let mut results = results.into_iter();
        for Queued { reply, .. } in batch {
            let alone = || Coalesced::Alone(in_flight.clone());
            drop(reply.send(results.next().map_or_else(alone, Coalesced::Response)));
        }
    }

    /// One result for each attempt, or none if each has to be sent alone.
    fn results(
        &self,
        response: Result<Answer, Error>,
        count: usize,
    ) -> Vec<Result<Response<Bytes>, Error>> {
        let answer = match response {
            Ok(answer) => answer,
            Err(error) => return vec![Err(error); count],
        };
        let split = split(&answer).filter(|responses| responses.len() == count);
        let mut state = self.state();
        if let Some(responses) = split {
            if count >= state.max_payloads {
                state.max_payloads = MAX_PAYLOADS.min(2 * count);
            }
            return responses.into_iter().map(Ok).collect();
        }
        if answer.status == StatusCode::TOO_MANY_REQUESTS {
            state.max_payloads = INITIAL_PAYLOADS;
        }
        if answer.is_passing() || answer.status == StatusCode::UNAUTHORIZED {
            let mut response = Response::new(answer.body);
            (*response.status_mut(), *response.headers_mut()) = (answer.status, answer.headers);
            return vec![Ok(response); count];
        }
        // 400 may be the fault of one payload.
        if answer.status != StatusCode::BAD_REQUEST {
            state.suspended_until = Instant::now() + SUSPENSION;
        }
        Vec::new()
    }
}

/// The batch request. Each payload has all its fields, because the attempts of a batch come from
/// separate calls, each with its own topic, key and validity.
fn encode(batch: &[Queued], wait: Duration) -> Result<Request<Bytes>, Error> {
    let bytes = batch.iter().map(|queued| queued.submission.data.len() * 4 / 3 + 192).sum();
    let mut body = String::with_capacity(bytes);
    body.push_str("{\"payloads\":[");
    for (index, Queued { submission, .. }) in batch.iter().enumerate() {
        let Submission { data, topic, naming } = submission;
        // Base64 and hexadecimal digits need no escaping.
        body.extend([
            if index == 0 { "{\"data\":\"" } else { ",{\"data\":\"" },
            &encode_base64(data),
            "\",\"idempotencyKey\":\"",
            &hex::encode(naming.key),
            "\",\"validUntil\":",
            &naming.valid_until_ms.to_string(),
        ]);
        if let Some(topic) = topic {
            body.extend([",\"topic\":", &serde_json::Value::from(topic.as_str()).to_string()]);
        }
        body.push('}');
    }
    body.push_str("]}");
    let path = format!("/v1/payloads:batch?wait={}", wait.as_millis());
    request(Method::POST, &path, &[(CONTENT_TYPE, "application/json")], body.into())
}

/// The responses that separate requests would have got, if this is the response to a batch.
fn split(answer: &Answer) -> Option<Vec<Response<Bytes>>> {
    #[derive(Deserialize)]
    struct Results<'a> {
        #[serde(borrow)]
        answers: Vec<Item<'a>>,
    }
    #[derive(Deserialize)]
    struct Item<'a> {
        status: u16,
        #[serde(borrow)]
        payload: Option<&'a RawValue>,
        #[serde(borrow)]
        problem: Option<&'a RawValue>,
    }
    if answer.status != StatusCode::OK {
        return None;
    }
    let results: Results<'_> = serde_json::from_slice(&answer.body).ok()?;
    let response = |item: Item<'_>| {
        let body = item.payload.or(item.problem)?.get();
        let mut response = Response::new(answer.body.slice_ref(body.as_bytes()));
        *response.status_mut() = StatusCode::from_u16(item.status).ok()?;
        // A result in a batch has no headers.
        if is_passing(response.status()) {
            response.headers_mut().insert(RETRY_AFTER, HeaderValue::from_static("1"));
        }
        Some(response)
    };
    results.answers.into_iter().map(response).collect()
}
