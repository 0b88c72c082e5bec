//! Several servers of one chain, and the one rule of retrying.

mod counts;
pub(crate) mod entries;
pub(crate) mod export;
pub(crate) mod extract;
mod follow;
pub(crate) mod log;
mod omissions;
mod receipts;
#[cfg(test)]
mod tests;
mod validity;

use crate::{
    OCTETS, Options, STALE_SINCE, SignedPoint,
    api::PayloadStatus,
    backoff::Backoff,
    coalesce::{Coalesced, Coalescer, Destination},
    race::{PAUSE, Rule, race_with_backoff},
    server::{Answer, Credentials, Error, JSON, Server, foreign, is_passing, media_type, request},
    signed_point::meet,
    submission::Submission,
};
use bytes::Bytes;
use cretoai_entry::ExportFrame;
use hyper::{Method, Request, Response, StatusCode, body::Incoming, header::CONTENT_TYPE};
use std::{
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicBool, AtomicI64, AtomicUsize, Ordering},
    },
    time::Duration,
};
use tokio::{
    sync::OnceCell,
    time::{Instant, sleep},
};

/// How long a server may wait for a payload's outcome, and how long it may send nothing.
const WAIT: Duration = Duration::from_secs(3);
const ANSWER: Duration = Duration::from_secs(4);
/// The bytes that a slow link takes in a millisecond.
const SLOW: u64 = 32;
/// How long any request but a submission is tried, and the first stream of a reader.
const PATIENCE: Duration = Duration::from_secs(15);
/// How long a server may work on one page of a search or a count.
const PAGE_TIMEOUT: Duration = Duration::from_secs(120);
/// The most requests for one page that wait at one address. Each costs the whole work again, but a
/// second one may reach another server behind a load balancer.
const MAX_PAGE_ATTEMPTS: usize = 2;
/// How long a server may take before the next one gets the same request.
const AGAIN: Duration = Duration::from_millis(500);
/// How long a client waits for a server before it tells so.
const QUIET: Duration = Duration::from_secs(2);

/// How long a request may be on its way. Tries that begin meanwhile would share a slow link with
/// it, and none of them would arrive in time.
fn sending(request: &Request<Bytes>) -> Duration {
    Duration::from_millis(request.body().len() as u64 / SLOW)
}

/// The body of a response: still to be read, or taken from the response to a batch.
enum Received {
    Streaming(Incoming),
    Whole(Bytes),
}

/// A submission that may go in a batch, and how long the server waits for its outcome.
type Batchable<'a> = Option<(&'a Submission, Duration)>;

/// Whether a success has a content type that no route of the API sends, as a sign-in page has.
fn is_foreign(request: &Request<Bytes>, response: &Response<Incoming>) -> bool {
    let is_known = |found: &str| {
        [OCTETS, "application/json", "text/event-stream", ExportFrame::MEDIA_TYPE].contains(&found)
    };
    request.uri().path().starts_with("/v1/")
        && response.status().is_success()
        && media_type(response.headers()).is_some_and(|found| !is_known(&found))
}

/// Reads the rest of a response.
async fn finish(server: &Server, response: Response<Received>) -> Result<Answer, Error> {
    let (head, body) = response.into_parts();
    match body {
        Received::Streaming(body) => server.finish(Response::from_parts(head, body), ANSWER).await,
        Received::Whole(body) => {
            let server = server.shared_address();
            Ok(Answer { server, status: head.status, headers: head.headers, body })
        }
    }
}

/// Servers of one chain: nodes, gateways, or a Service before them.
#[derive(Clone, Debug)]
pub struct Client {
    servers: Arc<[Server]>,
    /// The server that is asked first: the last one whose answer stayed.
    first: Arc<AtomicUsize>,
    again: Duration,
    patience: Duration,
    page_timeout: Duration,
    /// Whether its requests are for the pages of a search or a count.
    reads_pages: bool,
    /// Signed points that each server has to have before the client uses it.
    known: Arc<[SignedPoint]>,
    /// Filled for each server that was checked and has them.
    met: Arc<[OnceCell<()>]>,
    /// Called once in each long wait for a server.
    tell: fn(&Error),
    has_told: Arc<AtomicBool>,
    coalescer: Option<Arc<Coalescer>>,
    /// How far the validators' clock is ahead of this host's, as far as a server has told.
    clock_offset_ms: Arc<AtomicI64>,
    /// Counts the attempts that may have reached a server.
    arrivals: Option<Arc<AtomicUsize>>,
    /// The header [`STALE_SINCE`] of the latest stale read.
    stale_since: Arc<Mutex<Option<String>>>,
}

impl Client {
    /// A client of these base addresses, such as `http://prod-api:8080`.
    ///
    /// # Errors
    /// There is none, or one of them, the token or the certificates have no meaning.
    pub fn new(servers: &[String], credentials: &Credentials) -> Result<Self, Error> {
        Self::with_options(servers, &Options::new(credentials.clone()))
    }

    /// As [`Self::new`], with proxies, a client certificate or a renewable token.
    ///
    /// # Errors
    /// As [`Self::new`] and [`Server::with_options`].
    pub fn with_options(servers: &[String], options: &Options) -> Result<Self, Error> {
        if servers.is_empty() {
            return Err(Error::NoServer);
        }
        let servers: Result<Vec<Server>, Error> =
            servers.iter().map(|server| Server::with_options(server, options)).collect();
        let servers: Arc<[Server]> = servers?.into();
        let met = servers.iter().map(|_| OnceCell::new()).collect();
        Ok(Self {
            servers,
            first: Arc::default(),
            again: AGAIN,
            patience: PATIENCE,
            page_timeout: PAGE_TIMEOUT,
            reads_pages: false,
            known: Arc::default(),
            met,
            tell: |_| {},
            has_told: Arc::default(),
            coalescer: options.coalescing.then(|| Coalescer::new(|batch| ANSWER + sending(batch))),
            clock_offset_ms: Arc::default(),
            arrivals: None,
            stale_since: Arc::default(),
        })
    }

    /// Uses no server that lacks one of these points of its own chain.
    #[must_use]
    pub fn expecting(mut self, known: Vec<SignedPoint>) -> Self {
        self.known = known.into();
        self
    }

    /// Calls `tell` with the newest failure when no server has answered for two seconds, and the
    /// client goes on trying.
    #[must_use]
    pub fn telling(self, tell: fn(&Error)) -> Self {
        Self { tell, ..self }
    }

    /// Sets how long a read is retried, and how long a server may work on one page of a search or
    /// a count. The defaults are 15 s and 2 minutes. A search has no limit as long as pages arrive.
    #[must_use]
    pub fn with_read_timeout(self, timeout: Duration) -> Self {
        // A longer time would overflow an instant.
        let timeout = timeout.min(Duration::from_secs(u32::MAX.into()));
        Self { patience: timeout, page_timeout: timeout, ..self }
    }

    /// If a read of this client or of a clone was [stale](Options::stale): the time, in RFC 3339,
    /// after which the latest such read may lack events.
    #[must_use]
    pub fn stale_since(&self) -> Option<String> {
        self.stale_since.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Makes the next request start at another server, which may hold older or newer records.
    pub fn prefer_next_server(&self) {
        self.first.fetch_add(1, Ordering::Relaxed);
    }

    /// Tells of a failure in a wait that began at `since`.
    fn failed(&self, since: Instant, error: &Error) {
        if since.elapsed() >= QUIET && !self.has_told.swap(true, Ordering::Relaxed) {
            (self.tell)(error);
        }
    }

    /// Whether another try may end otherwise. After a certificate that is not trusted, only one of
    /// another server may.
    #[must_use]
    pub fn may_pass(&self, error: &Error) -> bool {
        let stays = matches!(error, Error::Untrusted { .. }) && self.servers.len() == 1;
        error.is_passing() && !stays
    }

    /// Checks once that a server has the known point of its chain.
    async fn meet(&self, at: usize, server: &Server) -> Result<(), Error> {
        match self.met.get(at) {
            Some(met) if !self.known.is_empty() => {
                met.get_or_try_init(|| meet(server, &self.known, ANSWER)).await.copied()
            }
            _ => Ok(()),
        }
    }

    /// The server for the try with this number.
    fn server(&self, first: usize, nth: usize) -> Option<(usize, &Server)> {
        let at = (first + nth) % self.servers.len().max(1);
        Some((at, self.servers.get(at)?))
    }

    /// The try with this number: a server, and its answer as soon as the head is there.
    async fn attempt(
        &self,
        first: usize,
        nth: usize,
        request: &Request<Bytes>,
        batchable: Batchable<'_>,
        backoff: &Backoff,
    ) -> Result<(usize, Response<Received>), Error> {
        let (at, server) = self.server(first, nth).ok_or(Error::NoServer)?;
        self.meet(at, server).await?;
        if let Some(arrivals) = &self.arrivals {
            arrivals.fetch_add(1, Ordering::SeqCst);
        }
        let response = self.send(at, server, request, batchable).await.inspect_err(|error| {
            if let (Some(arrivals), Error::Broken { begun: false, .. }) = (&self.arrivals, error) {
                arrivals.fetch_sub(1, Ordering::SeqCst);
            }
        })?;
        if is_passing(response.status()) {
            backoff.note(at, response.headers());
        }
        if let Some(since) = response.headers().get(STALE_SINCE) {
            let since = String::from_utf8_lossy(since.as_bytes()).into_owned();
            *self.stale_since.lock().unwrap_or_else(PoisonError::into_inner) = Some(since);
        }
        Ok((at, response))
    }

    /// Sends a request, or its payload in a batch.
    async fn send(
        &self,
        at: usize,
        server: &Server,
        request: &Request<Bytes>,
        batchable: Batchable<'_>,
    ) -> Result<Response<Received>, Error> {
        let silence = if self.reads_pages { self.page_timeout } else { ANSWER.max(self.again) };
        let limit = silence + sending(request);
        let (server, authorization) = server.with_current_token(limit).await?;
        let _in_flight = match self.coalescer.as_ref().zip(batchable) {
            Some((coalescer, (submission, wait))) => {
                let destination = Destination { server: at, wait, authorization };
                let time_left = self.time_left(submission.naming);
                match coalescer.submit(&server, destination, submission, time_left).await {
                    Coalesced::Response(response) => return Ok(response?.map(Received::Whole)),
                    Coalesced::Alone(in_flight) => in_flight,
                }
            }
            None => None,
        };
        // Boxed, so that attempts in a batch do not carry its size.
        let response = Box::pin(server.begin(request.clone(), limit)).await?;
        if is_foreign(request, &response) {
            return Err(foreign(server.address(), response.headers()));
        }
        Ok(response.map(Received::Streaming))
    }

    /// Tries a request by the rule. A server that answers `pending` works, so the next try goes to
    /// it again.
    async fn call(
        &self,
        request: &Request<Bytes>,
        limit: Duration,
        batchable: Batchable<'_>,
    ) -> Result<Answer, Error> {
        let waits = batchable.is_some_and(|(_, wait)| !wait.is_zero());
        let pending = |answer: &Answer| waits && answer.status == StatusCode::ACCEPTED;
        let until = Instant::now() + limit;
        // A server that works on a page gets more time than one that fails.
        let limit = if self.reads_pages { limit.max(self.page_timeout) } else { limit };
        let deadline = Instant::now() + limit;
        let rule = Rule {
            again: self.again + sending(request),
            longer: Duration::ZERO,
            servers: self.servers.len(),
        };
        let mut taken: Option<Answer> = None;
        let backoff = &Backoff::new(self.servers.len());
        loop {
            let (first, since) = (self.first.load(Ordering::Relaxed), Instant::now());
            let server_of = move |nth: usize| (first + nth) % rule.servers.max(1);
            // For each server, the attempts that wait for a page.
            let counted = if self.reads_pages { rule.servers } else { 0 };
            let working = &Vec::from_iter((0..counted).map(|_| AtomicUsize::new(0)));
            let ask = |nth| async move {
                let own = working.get(server_of(nth));
                if let Some(count) = own {
                    count.fetch_add(1, Ordering::Relaxed);
                }
                let told = self.attempt(first, nth, request, batchable, backoff).await;
                if let Some(count) = own {
                    count.fetch_sub(1, Ordering::Relaxed);
                }
                told.inspect_err(|error| self.failed(since, error))
            };
            let stays = |told: &Result<(usize, Response<Received>), Error>| match told {
                Ok((_, answer)) => !is_passing(answer.status()),
                Err(Error::Form { .. }) if self.servers.len() == 1 => true,
                Err(error) => !self.may_pass(error),
            };
            let silent = || {
                let server = self.server(first, 0).map_or("", |(_, server)| server.address());
                Err(Error::Silent { server: server.to_owned(), limit })
            };
            let ends = |told: &Result<(usize, Response<Received>), Error>| {
                let is_late = self.reads_pages && Instant::now() >= until;
                let is_idle = working.iter().all(|count| count.load(Ordering::Relaxed) == 0);
                stays(told) || (is_idle && (is_late || backoff.outlasts(until)))
            };
            let wait = |nth: usize| match working.get(server_of(nth)) {
                Some(count) if count.load(Ordering::Relaxed) >= MAX_PAGE_ATTEMPTS => PAUSE,
                _ => backoff.remaining(server_of(nth)),
            };
            let told =
                race_with_backoff(rule, deadline, ask, ends, wait).await.unwrap_or_else(silent);
            // A server that took the payload in says more than one that cannot answer now.
            if !stays(&told)
                && let Some(taken) = taken
            {
                return Ok(taken);
            }
            let (at, answer) = told?;
            let (_, server) = self.server(at, 0).ok_or(Error::NoServer)?;
            // No other server is asked meanwhile. Over a slow link, a large answer would otherwise
            // come several times at once.
            let answer = match finish(server, answer).await {
                Err(error) if error.is_passing() && Instant::now() < until => {
                    self.first.store(at + 1, Ordering::Relaxed);
                    sleep(PAUSE).await;
                    continue;
                }
                told => told?,
            };
            if !answer.is_passing() {
                self.first.store(at, Ordering::Relaxed);
                self.has_told.store(false, Ordering::Relaxed);
            }
            if !pending(&answer) || Instant::now() >= until {
                return Ok(answer);
            }
            taken = Some(answer);
            sleep(PAUSE).await;
        }
    }

    /// Asks for a path. Every status that will not change is an answer.
    ///
    /// # Errors
    /// No server answers.
    pub async fn get(&self, path: &str) -> Result<Answer, Error> {
        self.call(&request(Method::GET, path, &[], Bytes::new())?, self.patience, None).await
    }

    /// Asks for a path, as JSON.
    ///
    /// # Errors
    /// No server answers.
    pub async fn get_json(&self, path: &str) -> Result<Answer, Error> {
        self.call(&request(Method::GET, path, &JSON, Bytes::new())?, self.patience, None).await
    }

    /// Posts a body that is not idempotent, such as one for the intake. It goes to the next server
    /// only after a failure, never while a response is outstanding.
    ///
    /// # Errors
    /// No server responds.
    pub async fn post(&self, path: &str, content_type: &str, body: Bytes) -> Result<Answer, Error> {
        let request = request(Method::POST, path, &[(CONTENT_TYPE, content_type)], body)?;
        let limit = self.patience + sending(&request);
        Self { again: limit, ..self.clone() }.call(&request, limit, None).await
    }

    /// Submits a payload until its outcome is known or `limit` is over; then it is pending. With
    /// `wait` false the answer comes when a server has taken the payload in.
    ///
    /// Concurrent calls on a client and its clones share batch requests, unless
    /// [`Options::coalescing`] is off. Each keeps its own result, limit and retries.
    ///
    /// # Errors
    /// No server answers, or the payload is refused.
    pub async fn submit(
        &self,
        submission: &Submission,
        wait: bool,
        limit: Duration,
    ) -> Result<PayloadStatus, Error> {
        let wait = if wait { WAIT } else { Duration::ZERO };
        self.call(&submission.request(wait)?, limit, Some((submission, wait))).await?.json()
    }
}
