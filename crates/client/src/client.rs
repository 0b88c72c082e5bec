//! Several servers of one chain, and the one rule of retrying.

use crate::{
    OCTETS, Options, SignedPoint,
    api::{NodeStatus, PayloadStatus, RecordView},
    backoff::Backoff,
    server::{Answer, Credentials, Error, JSON, Server, foreign, is_passing, media_type, request},
    signed_point::meet,
};
use bytes::Bytes;
use cretoai_types::Payload;
use futures::{StreamExt, stream::FuturesUnordered};
use hyper::{
    Method, Request, Response, StatusCode,
    body::Incoming,
    header::{CONTENT_TYPE, HeaderName},
};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    time::{Duration, SystemTime, UNIX_EPOCH},
};
use tokio::{
    sync::OnceCell,
    time::{Instant, sleep, sleep_until},
};

/// How long a server may wait for a payload's outcome, and how long it may send nothing.
const WAIT: Duration = Duration::from_secs(3);
const ANSWER: Duration = Duration::from_secs(4);
/// The bytes that a slow link takes in a millisecond.
const SLOW: u64 = 32;
/// How long any request but a submission is tried, and the first stream of a reader.
const PATIENCE: Duration = Duration::from_secs(15);
/// How long a server may take before the next one gets the same request.
const AGAIN: Duration = Duration::from_millis(500);
/// The pause before the next try, once every server has failed.
const PAUSE: Duration = Duration::from_millis(200);
/// How long a client waits for a server before it tells so.
const QUIET: Duration = Duration::from_secs(2);

const IDEMPOTENCY_KEY: HeaderName = HeaderName::from_static("idempotency-key");
const VALID_UNTIL: HeaderName = HeaderName::from_static("valid-until");

/// The rule for repeating a request while earlier tries may still be answered.
#[derive(Clone, Copy, Debug)]
pub struct Rule {
    /// How long a server may take before the next one gets the same request.
    pub again: Duration,
    /// How much longer that is in each further round through all servers.
    pub longer: Duration,
    /// The number of servers: a round through all of them is followed by a pause.
    pub servers: usize,
}

/// Makes try after try of one request, until an answer `stays` or the time is over; then the newest
/// answer counts. `ask` gets the number of the try, from 0. The next try is made at once after a
/// failure, and after [`Rule::again`] while there is no answer. Earlier tries go on meanwhile.
pub async fn race<T, F: Future<Output = T>>(
    rule: Rule,
    until: Instant,
    mut ask: impl FnMut(usize) -> F,
    stays: impl Fn(&T) -> bool,
) -> Option<T> {
    let mut tries = FuturesUnordered::new();
    let (mut begun, mut next, mut newest) = (0_usize, Instant::now(), None);
    loop {
        tokio::select! {
            biased;
            Some(answer) = tries.next(), if !tries.is_empty() => {
                if stays(&answer) {
                    return Some(answer);
                }
                newest = Some(answer);
                let round = begun.is_multiple_of(rule.servers.max(1));
                next = next.min(Instant::now() + if round { PAUSE } else { Duration::ZERO });
            }
            () = sleep_until(next), if begun == 0 || next < until => {
                let rounds = u32::try_from(begun / rule.servers.max(1)).unwrap_or(u32::MAX);
                tries.push(ask(begun));
                begun += 1;
                next = Instant::now() + rule.again + rule.longer.saturating_mul(rounds);
            }
            () = sleep_until(until) => return newest,
        }
    }
}

/// The name of a payload, and the time until which it may execute. Both are part of its id.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Naming {
    /// The idempotency key.
    pub key: [u8; 16],
    /// Unix milliseconds.
    pub valid_until_ms: u64,
}

impl Naming {
    /// The name and time of a payload.
    #[must_use]
    pub const fn of(payload: &Payload) -> Self {
        Self { key: payload.key, valid_until_ms: payload.valid_until_ms }
    }

    /// A new random name, for a payload that may execute within this time.
    #[must_use]
    pub fn valid_for(time: Duration) -> Self {
        let until = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default() + time;
        let valid_until_ms = u64::try_from(until.as_millis()).unwrap_or(u64::MAX);
        Self { key: rand::random(), valid_until_ms }
    }

    /// From now until the payload can no longer execute.
    #[must_use]
    pub fn time_left(&self) -> Duration {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        Duration::from_millis(self.valid_until_ms).saturating_sub(now)
    }
}

/// A payload as it is sent, the same in every try.
#[derive(Clone, Debug)]
pub struct Submission {
    /// The bytes.
    pub data: Bytes,
    /// The topic under which it is filed.
    pub topic: Option<String>,
    /// Its name and time.
    pub naming: Naming,
}

impl Submission {
    /// The request that submits it and waits for its outcome at most `wait`.
    ///
    /// # Errors
    /// There is none: every text has a form in a query.
    pub fn request(&self, wait: Duration) -> Result<Request<Bytes>, Error> {
        let mut path = format!("/v1/payloads?wait={}", wait.as_millis());
        if let Some(topic) = &self.topic {
            path += &format!("&topic={}", encoded(topic));
        }
        let (key, until) = (hex::encode(self.naming.key), self.naming.valid_until_ms.to_string());
        let headers = [
            (CONTENT_TYPE, OCTETS),
            (IDEMPOTENCY_KEY, key.as_str()),
            (VALID_UNTIL, until.as_str()),
        ];
        request(Method::POST, &path, &headers, self.data.clone())
    }
}

/// How long a request may be on its way. Tries that begin meanwhile would share a slow link with
/// it, and none of them would arrive in time.
fn sending(request: &Request<Bytes>) -> Duration {
    Duration::from_millis(request.body().len() as u64 / SLOW)
}

/// Whether a success has a content type that no route of the API sends, as a sign-in page has.
fn is_foreign(request: &Request<Bytes>, response: &Response<Incoming>) -> bool {
    let is_known = |found: &str| [OCTETS, "application/json", "text/event-stream"].contains(&found);
    request.uri().path().starts_with("/v1/")
        && response.status().is_success()
        && media_type(response.headers()).is_some_and(|found| !is_known(&found))
}

/// The chain hash in the data of a record.
fn chain_hash(data: &str) -> Option<String> {
    serde_json::from_str::<RecordView>(data).ok().map(|record| record.chain_hash)
}

/// The error when a server has another record than the one that a stream gave before.
fn other_history(server: &Server, sequence: u64) -> Error {
    let reason = format!("record {sequence} is another one than before, or the chain was restored");
    Error::RolledBack { server: server.address().to_owned(), reason }
}

/// Text as a path or a query carries it.
pub fn encoded(text: &str) -> impl std::fmt::Display {
    utf8_percent_encode(text, NON_ALPHANUMERIC)
}

/// Servers of one chain: nodes, gateways, or a Service before them.
#[derive(Clone, Debug)]
pub struct Client {
    servers: Arc<[Server]>,
    /// The server that is asked first: the last one whose answer stayed.
    first: Arc<AtomicUsize>,
    again: Duration,
    patience: Duration,
    /// Signed points that each server has to have before the client uses it.
    known: Arc<[SignedPoint]>,
    /// Filled for each server that was checked and has them.
    met: Arc<[OnceCell<()>]>,
    /// Called once in each long wait for a server.
    tell: fn(&Error),
    has_told: Arc<AtomicBool>,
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
            known: Arc::default(),
            met,
            tell: |_| {},
            has_told: Arc::default(),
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
        backoff: &Backoff,
    ) -> Result<(usize, Response<Incoming>), Error> {
        let (at, server) = self.server(first, nth).ok_or(Error::NoServer)?;
        if backoff.is_waiting(at) {
            // The race moves on by itself, and keeps the response that asked for the delay.
            return std::future::pending().await;
        }
        self.meet(at, server).await?;
        let response =
            server.begin(request.clone(), ANSWER.max(self.again) + sending(request)).await?;
        if is_passing(response.status()) {
            backoff.note(at, response.headers());
        }
        if is_foreign(request, &response) {
            return Err(foreign(server.address(), response.headers()));
        }
        Ok((at, response))
    }

    /// Tries a request by the rule. A server that answers `pending` works, so the next try goes to
    /// it again.
    async fn call(
        &self,
        request: &Request<Bytes>,
        limit: Duration,
        pending: impl Fn(&Answer) -> bool,
    ) -> Result<Answer, Error> {
        let until = Instant::now() + limit;
        let rule = Rule {
            again: self.again + sending(request),
            longer: Duration::ZERO,
            servers: self.servers.len(),
        };
        let mut taken: Option<Answer> = None;
        let backoff = &Backoff::new(self.servers.len());
        loop {
            let (first, since) = (self.first.load(Ordering::Relaxed), Instant::now());
            let ask = |nth| async move {
                let told = self.attempt(first, nth, request, backoff).await;
                told.inspect_err(|error| self.failed(since, error))
            };
            let stays = |told: &Result<(usize, Response<Incoming>), Error>| match told {
                Ok((_, answer)) => !is_passing(answer.status()),
                Err(Error::Form { .. }) if self.servers.len() == 1 => true,
                Err(error) => !self.may_pass(error),
            };
            let silent = || {
                let server = self.server(first, 0).map_or("", |(_, server)| server.address());
                Err(Error::Silent { server: server.to_owned(), limit })
            };
            let ends = |told: &Result<(usize, Response<Incoming>), Error>| {
                stays(told) || backoff.outlasts(until)
            };
            let told = race(rule, until, ask, ends).await.unwrap_or_else(silent);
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
            let answer = match server.finish(answer, ANSWER).await {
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
        self.call(&request(Method::GET, path, &[], Bytes::new())?, self.patience, |_| false).await
    }

    /// Asks for a path, as JSON.
    ///
    /// # Errors
    /// No server answers.
    pub async fn get_json(&self, path: &str) -> Result<Answer, Error> {
        self.call(&request(Method::GET, path, &JSON, Bytes::new())?, self.patience, |_| false).await
    }

    /// Posts a body that is not idempotent, such as one for the intake. It goes to the next server
    /// only after a failure, never while a response is outstanding.
    ///
    /// # Errors
    /// No server responds.
    pub async fn post(&self, path: &str, content_type: &str, body: Bytes) -> Result<Answer, Error> {
        let request = request(Method::POST, path, &[(CONTENT_TYPE, content_type)], body)?;
        let limit = self.patience + sending(&request);
        Self { again: limit, ..self.clone() }.call(&request, limit, |_| false).await
    }

    /// Submits a payload until its outcome is known or `limit` is over; then it is pending. With
    /// `wait` false the answer comes when a server has taken the payload in.
    ///
    /// # Errors
    /// No server answers, or the payload is refused.
    pub async fn submit(
        &self,
        submission: &Submission,
        wait: bool,
        limit: Duration,
    ) -> Result<PayloadStatus, Error> {
        let request = submission.request(if wait { WAIT } else { Duration::ZERO })?;
        let pending = |answer: &Answer| wait && answer.status == StatusCode::ACCEPTED;
        self.call(&request, limit, pending).await?.json()
    }

    /// The newest sequence that a server executed.
    async fn sequence(&self) -> Result<u64, Error> {
        Ok(self.get("/v1/status").await?.json::<NodeStatus>()?.sequence)
    }

    /// Follows the stream of records, and gives the data of each to `take`, until that says no. A
    /// broken stream is taken up after the last record.
    ///
    /// # Errors
    /// No server opens a stream at first, the stream is refused for good, the chain has another
    /// record in the place of the last one, or `take` fails.
    pub async fn follow<E: From<Error>>(
        &self,
        from: Option<u64>,
        topic: Option<&str>,
        mut take: impl FnMut(&str) -> Result<bool, E>,
    ) -> Result<(), E> {
        // Without a beginning, a break before the first record would leave records out.
        let mut next = match from {
            Some(from) if self.known.is_empty() => from,
            // If all servers rolled back, this question fails. The stream would be tried for ever.
            _ => {
                let newest = self.sequence().await?;
                from.unwrap_or(newest + 1)
            }
        };
        let topic = topic.map_or_else(String::new, |topic| format!("&topic={}", encoded(topic)));
        let first = self.first.load(Ordering::Relaxed);
        let (mut since, mut opened) = (Instant::now(), false);
        let mut last: Option<(u64, String)> = None;
        let backoff = Backoff::new(self.servers.len());
        for nth in 0.. {
            let (at, server) = self.server(first, nth).ok_or(Error::NoServer)?;
            if backoff.is_waiting(at) {
                sleep(PAUSE).await;
                continue;
            }
            // The last record comes once more, to be compared. The chain may have been restored.
            let again = last.as_ref().filter(|(sequence, _)| sequence + 1 == next);
            let path = format!("/v1/stream?from={}{topic}", again.map_or(next, |last| last.0));
            let events = async {
                self.meet(at, server).await?;
                let response = server.open(&path, ANSWER).await?;
                backoff.note(at, response.headers());
                server.stream_of(response, ANSWER).await
            };
            let is_hopeless = |since: Instant| {
                since.elapsed() >= self.patience || backoff.outlasts(since + self.patience)
            };
            match events.await {
                Ok(mut events) => {
                    opened = true;
                    self.has_told.store(false, Ordering::Relaxed);
                    while let Ok(Some(event)) = events.next().await {
                        if let Some(id) = event.id {
                            next = id + 1;
                        }
                        if event.name != "record" {
                            continue;
                        }
                        match &last {
                            Some((sequence, data)) if event.id == Some(*sequence) => {
                                if chain_hash(data) != chain_hash(&event.data) {
                                    return Err(other_history(server, *sequence).into());
                                }
                            }
                            _ => {
                                if !take(&event.data)? {
                                    return Ok(());
                                }
                                last = event.id.map(|sequence| (sequence, event.data));
                            }
                        }
                    }
                    since = Instant::now();
                }
                // A reader of a wrong address would otherwise wait for ever.
                Err(error) if !opened && is_hopeless(since) => {
                    return Err(error.into());
                }
                Err(error) if !self.may_pass(&error) => return Err(error.into()),
                Err(error) => self.failed(since, &error),
            }
            sleep(PAUSE).await;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use cretoai_types::{Hash, Sequence};
    use std::{
        io::{Read, Write},
        net::TcpListener,
        sync::mpsc,
    };

    /// A server that answers each connection with the next of these texts, and reports the
    /// requests.
    fn server(answers: Vec<&'static str>) -> (String, mpsc::Receiver<String>) {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = format!("http://{}", listener.local_addr().unwrap());
        let (sender, receiver) = mpsc::channel();
        std::thread::spawn(move || {
            for answer in answers {
                let (mut socket, _) = listener.accept().unwrap();
                let mut request = vec![0; 4_096];
                let mut length = socket.read(&mut request).unwrap();
                while request.starts_with(b"POST") && !request[..length].ends_with(b"hello") {
                    length += socket.read(&mut request[length..]).unwrap();
                }
                sender.send(String::from_utf8_lossy(&request[..length]).into_owned()).unwrap();
                socket.write_all(answer.as_bytes()).unwrap();
            }
        });
        (address, receiver)
    }

    const FINAL: &str = "HTTP/1.1 200 OK\r\nContent-Length: 29\r\nConnection: close\r\n\r\n\
                         {\"id\":\"aa\", \"status\":\"final\"}";
    const BUSY: &str = "HTTP/1.1 503 Busy\r\nContent-Length: 2\r\nConnection: close\r\n\r\n{}";

    fn client(servers: &[String]) -> Client {
        Client::new(servers, &Credentials::default()).unwrap()
    }

    fn submission() -> Submission {
        let naming = Naming { key: [7; 16], valid_until_ms: 1 };
        Submission { data: Bytes::from_static(b"hello"), topic: Some("a b".into()), naming }
    }

    #[tokio::test]
    async fn the_same_bytes_and_name_go_to_the_next_server_when_one_fails() {
        // No server listens at the first address.
        let nobody = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
        let (busy, first) = server(vec![BUSY]);
        let (good, second) = server(vec![FINAL]);
        let client = client(&[format!("http://{nobody}"), busy, good]);
        let limit = Duration::from_secs(20);
        let told = client.submit(&submission(), true, limit).await.unwrap();
        assert!(told.is_final(), "{told:?}");
        let (first, second) = (first.recv().unwrap(), second.recv().unwrap());
        let after_host = |request: &str| {
            let lines = request.lines().filter(|line| !line.to_lowercase().starts_with("host"));
            lines.collect::<Vec<&str>>().join("\n")
        };
        assert_eq!(after_host(&first), after_host(&second));
        assert!(first.contains("topic=a%20b"), "{first}");
        assert!(first.to_lowercase().contains(&format!("idempotency-key: {}", "07".repeat(16))));
        assert!(first.ends_with("hello"), "{first}");
    }

    #[tokio::test]
    async fn a_payload_stays_pending_when_no_server_can_answer_any_more() {
        let pending = "HTTP/1.1 202 Accepted\r\nContent-Length: 31\r\nConnection: close\r\n\r\n\
                       {\"id\":\"aa\", \"status\":\"pending\"}";
        // Nobody listens after the last of these answers.
        let (address, _requests) = server(vec![pending, BUSY]);
        let limit = Duration::from_secs(2);
        let told = client(&[address]).submit(&submission(), true, limit).await.unwrap();
        assert!(!told.is_final(), "{told:?}");
    }

    #[tokio::test]
    async fn a_silent_server_gives_way_and_may_still_answer_first() {
        let again = Duration::from_millis(20);
        let rule = Rule { again, longer: Duration::ZERO, servers: 2 };
        let until = Instant::now() + Duration::from_secs(20);
        // The first try never ends; the second one says no, the third one yes.
        let ask = |nth| async move {
            if nth == 0 {
                std::future::pending::<()>().await;
            }
            nth
        };
        assert_eq!(race(rule, until, ask, |nth| *nth == 2).await, Some(2));
        // An earlier try that is answered at last counts.
        let ask = |nth: usize| async move {
            sleep(Duration::from_millis(if nth == 0 { 100 } else { 60_000 })).await;
            nth
        };
        assert_eq!(race(rule, until, ask, |_| true).await, Some(0));
    }

    #[tokio::test]
    async fn servers_that_cannot_answer_get_a_request_ever_more_rarely() {
        let again = Duration::from_millis(10);
        let rule = Rule { again, longer: again, servers: 2 };
        let until = Instant::now() + 40 * again;
        let tries = AtomicUsize::new(0);
        let ask = |_| {
            tries.fetch_add(1, Ordering::Relaxed);
            std::future::pending::<()>()
        };
        assert_eq!(race(rule, until, ask, |()| true).await, None);
        let tries = tries.into_inner();
        assert!(tries <= 12, "{tries} tries, and 40 without longer pauses");
    }

    #[tokio::test]
    async fn the_newest_failure_counts_when_the_time_is_over() {
        let again = Duration::from_secs(9);
        let rule = Rule { again, longer: Duration::ZERO, servers: 1 };
        let until = Instant::now() + Duration::from_millis(50);
        let last = race(rule, until, |nth| async move { nth }, |_| false).await;
        assert_eq!(last, Some(0), "a second round would come after a pause");
        let none = race(rule, until, |_| std::future::pending::<()>(), |()| true).await;
        assert_eq!(none, None);
    }

    #[tokio::test]
    async fn a_refusal_that_will_not_change_is_told_at_once() {
        let refusal =
            "HTTP/1.1 404 Not Found\r\nContent-Length: 4\r\nConnection: close\r\n\r\nnone";
        let (address, _requests) = server(vec![refusal]);
        let answer = client(&[address]).get("/v1/payloads/x").await.unwrap();
        assert_eq!(answer.status, 404);
        assert!(answer.success().unwrap_err().to_string().contains("none"));
    }

    #[tokio::test]
    async fn a_large_answer_takes_its_time_over_a_slow_link() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = format!("http://{}", listener.local_addr().unwrap());
        std::thread::spawn(move || {
            // A second request gets no answer.
            let (mut socket, _) = listener.accept().unwrap();
            assert_ne!(socket.read(&mut [0; 4_096]).unwrap(), 0);
            socket.write_all(b"HTTP/1.1 200 OK\r\nConnection: close\r\n\r\n").unwrap();
            for part in [b"a", b"b", b"c"] {
                std::thread::sleep(ANSWER * 2 / 5);
                socket.write_all(part).unwrap();
            }
        });
        let answer = client(&[address]).get("/v1/receipts/aa").await.unwrap();
        assert_eq!(&answer.body[..], b"abc");
    }

    #[tokio::test]
    async fn a_large_payload_takes_its_time_over_a_slow_link() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = format!("http://{}", listener.local_addr().unwrap());
        std::thread::spawn(move || {
            // A second request gets no answer.
            let (mut socket, _) = listener.accept().unwrap();
            let (mut request, mut part) = (Vec::new(), [0; 4_096]);
            while !request.ends_with(b"hello") {
                let read = socket.read(&mut part).unwrap();
                assert_ne!(read, 0);
                request.extend_from_slice(&part[..read]);
            }
            std::thread::sleep(ANSWER + Duration::from_secs(1));
            socket.write_all(FINAL.as_bytes()).unwrap();
        });
        let data = [vec![0; 100_000], b"hello".to_vec()].concat().into();
        let large = Submission { data, ..submission() };
        let told = client(&[address]).submit(&large, true, Duration::from_secs(20)).await.unwrap();
        assert!(told.is_final(), "{told:?}");
    }

    #[tokio::test]
    async fn an_answer_that_breaks_off_is_asked_for_elsewhere() {
        let (broken, _first) = server(vec!["HTTP/1.1 200 OK\r\nContent-Length: 29\r\n\r\n{"]);
        let (good, _second) = server(vec![FINAL]);
        let answer = client(&[broken, good]).get("/v1/payloads/aa").await.unwrap();
        assert_eq!(answer.body.len(), 29);
    }

    #[tokio::test]
    async fn a_broken_stream_is_taken_up_after_the_last_record() {
        let one = "HTTP/1.1 200 OK\r\nContent-Type: text/event-stream\r\nConnection: close\r\n\r\n\
                   id: 7\nevent: record\ndata: seven\n\n: alive\n\nid: 8\n\nid: 9\nevent: rec";
        let two = "HTTP/1.1 200 OK\r\nContent-Type: text/event-stream\r\nConnection: close\r\n\r\n\
                   id: 9\nevent: record\ndata: nine\n\nevent: end\ndata: {}\n\n";
        let (address, requests) = server(vec![one, two]);
        let mut taken = Vec::new();
        let take = |data: &str| {
            taken.push(data.to_owned());
            Ok::<bool, Error>(taken.len() < 2)
        };
        client(&[address]).follow(Some(7), Some("a&b"), take).await.unwrap();
        assert_eq!(taken, ["seven", "nine"]);
        let request = requests.recv().unwrap();
        assert!(request.starts_with("GET /v1/stream?from=7&topic=a%26b "), "{request}");
        assert!(requests.recv().unwrap().starts_with("GET /v1/stream?from=9"));
    }

    #[tokio::test]
    async fn a_stream_is_not_taken_up_in_another_history() {
        let record = |sequence: u64, hash: &str| {
            format!(
                "id: {sequence}\nevent: record\ndata: {{\"sequence\":{sequence},\"epoch\":0,\
                 \"chainHash\":\"{hash}\",\"timeMs\":1,\"payloads\":[]}}\n\n"
            )
        };
        let both = record(7, "a") + &record(8, "b");
        let head = "HTTP/1.1 200 OK\r\nContent-Type: text/event-stream\r\nConnection: close";
        let stream = |body: String| -> &'static str { format!("{head}\r\n\r\n{body}").leak() };
        let streams = [record(7, "a"), both, record(8, "c")].map(stream).to_vec();
        let (address, _requests) = server(streams);
        let mut taken = 0;
        let take = |_: &str| {
            taken += 1;
            Ok::<bool, Error>(true)
        };
        let error = client(&[address]).follow(Some(7), None, take).await.unwrap_err();
        assert!(matches!(error, Error::RolledBack { .. }), "{error}");
        assert_eq!(taken, 2, "no record comes twice");
    }

    #[tokio::test]
    async fn a_reader_of_a_wrong_address_is_told_so() {
        let nobody = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
        let mut hasty = client(&[format!("http://{nobody}")]);
        hasty.patience = Duration::from_millis(300);
        let follow = hasty.follow(Some(7), None, |_| Ok::<bool, Error>(true));
        let told = tokio::time::timeout(Duration::from_secs(20), follow).await;
        assert!(matches!(told.unwrap(), Err(Error::Broken { .. })));
    }

    /// An answer with this body. The client reads it until the server closes the connection.
    fn told(body: &str) -> &'static str {
        format!("HTTP/1.1 200 OK\r\nConnection: close\r\n\r\n{body}").leak()
    }

    #[tokio::test]
    async fn a_server_that_rolled_back_gives_way_to_one_that_has_the_known_history() {
        let known = SignedPoint {
            chain_id: Hash([1; 32]),
            sequence: Sequence(7),
            chain_hash: Hash([2; 32]),
        };
        let status = |sequence: u64| {
            told(&format!(
                r#"{{"chainId":"{}","sequence":{sequence},"name":"","keyFingerprint":"","epoch":0,
                "role":"Validator","view":0,"chainHash":"","timeMs":0,"peers":[],"recent":[],
                "version":"","ready":true,"waitingFor":""}}"#,
                known.chain_id
            ))
        };
        let record = |hash: Hash| {
            told(&format!(
                r#"{{"records":[{{"sequence":7,"epoch":0,"chainHash":"{hash}","timeMs":1,
                "payloads":[]}}],"next":8}}"#
            ))
        };
        let (behind, _behind) = server(vec![status(6)]);
        let (other, _other) = server(vec![status(7), record(Hash([3; 32]))]);
        let (good, requests) = server(vec![status(9), record(known.chain_hash), FINAL, FINAL]);
        let mut cautious = client(&[behind, other, good]).expecting(vec![known]);
        // The client makes no second try while the first one runs, even on a busy machine.
        cautious.again = Duration::from_secs(20);
        for _ in 0..2 {
            assert_eq!(cautious.get("/v1/payloads/aa").await.unwrap().status, 200);
        }
        let asked: Vec<String> = requests.try_iter().collect();
        let asked: Vec<&str> =
            asked.iter().filter_map(|request| request.split(' ').nth(1)).collect();
        let records = "/v1/records?from=7&limit=1";
        assert_eq!(asked, ["/v1/status", records, "/v1/payloads/aa", "/v1/payloads/aa"]);

        // A signed point of one chain does not concern the servers of another chain.
        let (elsewhere, _elsewhere) = server(vec![status(1), FINAL]);
        let of_another = SignedPoint { chain_id: Hash([9; 32]), ..known };
        let cautious = client(&[elsewhere]).expecting(vec![of_another]);
        assert_eq!(cautious.get("/v1/payloads/aa").await.unwrap().status, 200);
    }

    #[test]
    fn only_another_server_may_have_a_better_certificate() {
        let [one, other] = ["https://a", "https://b"].map(str::to_owned);
        let refused = Error::Untrusted { server: one.clone(), reason: String::new() };
        assert!(!client(std::slice::from_ref(&one)).may_pass(&refused));
        assert!(client(&[one, other]).may_pass(&refused));
    }

    #[test]
    fn a_client_needs_a_server() {
        let none = Client::new(&[], &Credentials::default());
        assert!(matches!(none, Err(Error::NoServer)));
    }
}
