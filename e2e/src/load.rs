//! An open-loop client: payloads are due at a constant rate whatever the nodes do, and a payload's
//! latency counts from its due time until the client learns that it is final. Every payload that
//! was due during a stall therefore shows the stall.

use crate::{
    api::{Answer, OCTETS},
    figures::{due, percentile},
};
use anyhow::{Context, Result};
use bytes::Bytes;
use clap::Args;
use cretoai_client::api::{BatchAnswer, BatchAnswers, Problem};
use cretoai_control::api::encode_base64;
use futures::{StreamExt, stream::FuturesUnordered};
use http_body_util::{BodyExt, Full};
use hyper::{
    Request,
    client::conn::http1::{SendRequest, handshake},
    header::{CONTENT_TYPE, HOST},
};
use hyper_util::rt::TokioIo;
use rand::{Rng, RngCore, SeedableRng, rngs::SmallRng};
use serde::{Deserialize, Serialize};
use std::{
    io::Write,
    net::SocketAddr,
    path::PathBuf,
    sync::{Arc, Mutex, PoisonError},
    time::{Duration, Instant},
};
use tokio::{net::TcpStream, sync::mpsc, time::sleep_until};

/// The settings of the hidden subcommand.
#[derive(Args, Debug)]
pub struct ProcessArguments {
    #[command(flatten)]
    load: Arguments,
    /// A file to make, with the ids of all payloads that the client was told are final.
    #[arg(long)]
    told: Option<PathBuf>,
}

/// The settings of a load.
#[derive(Args, Clone, Debug)]
pub struct Arguments {
    /// Addresses, IP:PORT; payloads are spread over them in turn.
    #[arg(long, value_delimiter = ',', required = true)]
    pub targets: Vec<SocketAddr>,
    /// Payloads per second, all targets together.
    #[arg(long)]
    pub rate: u32,
    /// Seconds before measuring.
    #[arg(long, default_value_t = 3)]
    pub warmup: u32,
    /// Seconds that are measured.
    #[arg(long, default_value_t = 15)]
    pub seconds: u32,
    /// Bytes of a payload.
    #[arg(long, default_value_t = 512)]
    pub size: usize,
    /// Payloads in a request, which is sent when the last of them is due.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..=256))]
    pub batch: u16,
    /// The most connections to each target.
    #[arg(long, default_value_t = 64)]
    pub connections: usize,
    /// Seconds after the last payload was due in which it may still become final.
    #[arg(long, default_value_t = 10)]
    pub patience: u32,
}

/// Whether a load keeps the ids of final payloads for [`Outcome::told`]. They take 300 MB in a
/// minute at the peak.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ids {
    Kept,
    Dropped,
}

/// The result of a load.
#[derive(Clone, Debug, Default, Deserialize, Serialize, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct Outcome {
    /// Payloads that were due in the measured time.
    pub due: u64,
    /// Those of them that became final.
    pub finalized: u64,
    /// Those of them that were refused with 429.
    pub refused: u64,
    /// Those of them that did not become final for other reasons: errors, or no answer in time.
    pub failed: u64,
    /// Payloads that became final within the measured time, per second.
    pub throughput: f64,
    /// The median time to finality, in milliseconds, of payloads that were due and not refused.
    /// Nothing if fewer than half of them became final.
    pub p50_ms: Option<f64>,
    /// The same for 99 of 100.
    pub p99_ms: Option<f64>,
    /// The first error, if there was one.
    pub first_error: Option<String>,
    /// The ids of all payloads that the client was told are final, those before and after the
    /// measured time among them.
    #[serde(skip)]
    pub told: Vec<String>,
}

/// The payloads of a request, and when each of them was due.
#[derive(Default)]
struct Due {
    at: Vec<Instant>,
    data: Vec<Bytes>,
}

#[derive(Default)]
struct Tally {
    latencies: Vec<f64>,
    in_time: u64,
    refused: u64,
    first_error: Option<String>,
    /// Nothing if they are dropped.
    told: Option<Vec<String>>,
}

/// The measured part of a run.
#[derive(Clone, Copy)]
struct Window {
    from: Instant,
    to: Instant,
}

impl Window {
    fn holds(&self, at: Instant) -> bool {
        at >= self.from && at < self.to
    }
}

/// The hidden subcommand: prints a line when measuring begins, one when it ends, and one with the
/// result.
pub async fn run(arguments: &ProcessArguments) -> Result<()> {
    let ids = if arguments.told.is_some() { Ids::Kept } else { Ids::Dropped };
    let outcome = drive(&arguments.load, ids, |event| {
        println!("{event}");
        // The parent reads figures of the nodes at this moment. If the parent is gone, the next
        // line ends this process.
        if std::io::stdout().flush().is_err() {}
    })
    .await?;
    if let Some(path) = &arguments.told {
        std::fs::write(path, outcome.told.join("\n"))
            .with_context(|| format!("writing {}", path.display()))?;
    }
    println!("{}", serde_json::to_string(&outcome)?);
    Ok(())
}

/// Offers the load. `event` is called with "measuring" and "measured" when the measured time begins
/// and ends.
///
/// # Errors
/// The load makes no sense.
pub async fn drive(
    arguments: &Arguments,
    ids: Ids,
    mut event: impl FnMut(&str),
) -> Result<Outcome> {
    let told = (ids == Ids::Kept).then(Vec::new);
    let tally = Arc::new(Mutex::new(Tally { told, ..Tally::default() }));
    let start = Instant::now() + Duration::from_millis(200);
    let from = start + Duration::from_secs(arguments.warmup.into());
    let window = Window { from, to: from + Duration::from_secs(arguments.seconds.into()) };
    let deadline = window.to + Duration::from_secs(arguments.patience.into());
    let mut queues = Vec::new();
    let mut workers = Vec::new();
    for address in &arguments.targets {
        let (sender, queue) = mpsc::unbounded_channel();
        let target = Target::new(*address, arguments.batch > 1, Arc::clone(&tally), window)?;
        queues.push(sender);
        workers.push(tokio::spawn(target.serve(queue, arguments.connections)));
    }
    let total = u64::from(arguments.rate) * u64::from(arguments.warmup + arguments.seconds);
    let measured_from = u64::from(arguments.rate) * u64::from(arguments.warmup);
    let batch = usize::from(arguments.batch);
    let mut next = Due::default();
    let mut random = SmallRng::from_os_rng();
    for index in 0..total {
        let at = start + due(index, arguments.rate);
        let is_last = next.at.len() + 1 >= batch || index + 1 == total;
        // Only a request and the beginning of the measured time have to be punctual.
        if (is_last || index == measured_from) && at > Instant::now() {
            sleep_until(at.into()).await;
        }
        if index == measured_from {
            event("measuring");
        }
        let mut data = vec![0; arguments.size];
        random.fill_bytes(&mut data);
        next.at.push(at);
        next.data.push(data.into());
        if !is_last {
            continue;
        }
        let queue = usize::try_from(index).unwrap_or_default() / batch % queues.len().max(1);
        // Sending fails only if the target's worker has ended. The payloads then count as not final
        // below.
        if let Some(queue) = queues.get(queue)
            && queue.send(std::mem::take(&mut next)).is_err()
        {}
    }
    sleep_until(window.to.into()).await;
    event("measured");
    drop(queues);
    let mut workers = workers;
    let all = futures::future::join_all(workers.iter_mut());
    if tokio::time::timeout_at(deadline.into(), all).await.is_err() {
        workers.iter().for_each(tokio::task::JoinHandle::abort);
    }
    let tally = tally.lock().unwrap_or_else(PoisonError::into_inner);
    Ok(outcome(&tally, u64::from(arguments.rate) * u64::from(arguments.seconds), arguments.seconds))
}

fn outcome(tally: &Tally, due: u64, seconds: u32) -> Outcome {
    let mut sorted = tally.latencies.clone();
    sorted.sort_by(f64::total_cmp);
    let finalized = sorted.len() as u64;
    let failed = due.saturating_sub(finalized + tally.refused);
    // A payload that never became final took longer than all others. Leaving it out would flatter
    // an overload.
    sorted.extend(std::iter::repeat_n(f64::INFINITY, usize::try_from(failed).unwrap_or_default()));
    let finite = |p| percentile(&sorted, p).filter(|value| value.is_finite());
    Outcome {
        due,
        finalized,
        refused: tally.refused,
        failed,
        throughput: tally.in_time as f64 / f64::from(seconds.max(1)),
        p50_ms: finite(50.0),
        p99_ms: finite(99.0),
        first_error: tally.first_error.clone(),
        told: tally.told.clone().unwrap_or_default(),
    }
}

/// A connection without a request.
type Connection = SendRequest<Full<Bytes>>;

/// A server that payloads go to.
///
/// The load shares the processors with the nodes. So it uses plain connections, without the retries
/// and the time limits that other clients have for each request.
struct Target {
    address: SocketAddr,
    name: Arc<str>,
    /// Each request, without its payloads.
    head: Request<()>,
    is_batched: bool,
    tally: Arc<Mutex<Tally>>,
    window: Window,
}

impl Target {
    fn new(
        address: SocketAddr,
        is_batched: bool,
        tally: Arc<Mutex<Tally>>,
        window: Window,
    ) -> Result<Self> {
        let name = address.to_string();
        let (path, content_type) = if is_batched {
            ("/v1/payloads:batch?wait=60000", "application/json")
        } else {
            ("/v1/payloads?wait=60000", OCTETS)
        };
        let head =
            Request::post(path).header(HOST, &name).header(CONTENT_TYPE, content_type).body(())?;
        Ok(Self { address, name: name.into(), head, is_batched, tally, window })
    }

    /// Submits what is due, over so many connections at most. As in the pools of usual clients, the
    /// connection that became idle last is used next, so the load has no more of them than it needs.
    async fn serve(self, mut queue: mpsc::UnboundedReceiver<Due>, connections: usize) {
        let mut idle: Vec<Connection> = Vec::new();
        let mut busy = FuturesUnordered::new();
        loop {
            tokio::select! {
                Some(due) = queue.recv(), if busy.len() < connections => {
                    busy.push(self.submit(idle.pop(), due));
                }
                Some(connection) = busy.next() => idle.extend(connection),
                else => return,
            }
        }
    }

    /// Submits payloads in one request, and notes what became of each. Returns the connection if it
    /// is still open.
    async fn submit(&self, idle: Option<Connection>, due: Due) -> Option<Connection> {
        let Due { at, data } = due;
        let mut connection = idle;
        let answer = self.post(&mut connection, data).await;
        let now = Instant::now();
        let answers = answer.and_then(|answer| self.answers(answer, at.len()));
        let mut tally = self.tally.lock().unwrap_or_else(PoisonError::into_inner);
        match answers {
            Ok(answers) => {
                for (at, answer) in at.into_iter().zip(answers) {
                    tally.note(self.window, at, now, answer);
                }
            }
            Err(error) => tally.fail(|| format!("{}: {error:#}", self.name)),
        }
        connection
    }

    /// The body of a request with these payloads.
    fn body(&self, mut payloads: Vec<Bytes>) -> Result<Bytes> {
        if !self.is_batched {
            return payloads.pop().context("a request without a payload");
        }
        // Base64 needs no escapes, and a serializer would look for some at each byte.
        let bytes: usize = payloads.iter().map(|data| data.len() / 3 * 4 + 16).sum();
        let mut body = String::with_capacity(bytes + 16);
        let mut before = r#"{"payloads":[{"data":""#;
        for data in &payloads {
            body.push_str(before);
            body.push_str(&encode_base64(data));
            before = r#""},{"data":""#;
        }
        Ok((body + r#""}]}"#).into())
    }

    /// The answer to each payload of a request with so many.
    fn answers(&self, answer: Answer, count: usize) -> Result<Vec<BatchAnswer>> {
        let status = answer.status.as_u16();
        if status == 429 {
            return Ok(vec![BatchAnswer { status, payload: None, problem: None }; count]);
        }
        if self.is_batched {
            return Ok(answer.json::<BatchAnswers>()?.answers);
        }
        Ok(vec![BatchAnswer { status, payload: Some(answer.json()?), problem: None }])
    }

    /// Sends payloads over this connection, or over a new one if it is closed, and reads the whole
    /// answer.
    async fn post(
        &self,
        connection: &mut Option<Connection>,
        payloads: Vec<Bytes>,
    ) -> Result<Answer> {
        let data = self.body(payloads)?;
        let mut open = match connection.take() {
            Some(idle) if !idle.is_closed() => idle,
            _ => self.connect().await?,
        };
        open.ready().await?;
        let request = self.head.clone().map(|()| Full::new(data));
        let (head, body) = open.send_request(request).await?.into_parts();
        let body = body.collect().await?.to_bytes();
        *connection = Some(open);
        let server = Arc::clone(&self.name);
        Ok(Answer { server, status: head.status, headers: head.headers, body })
    }

    async fn connect(&self) -> Result<Connection> {
        let stream = TcpStream::connect(self.address).await?;
        stream.set_nodelay(true)?;
        let (requests, connection) = handshake(TokioIo::new(stream)).await?;
        tokio::spawn(connection);
        Ok(requests)
    }
}

impl Tally {
    /// Notes the answer that came `now` to a payload that was due at `at`.
    fn note(&mut self, window: Window, at: Instant, now: Instant, answer: BatchAnswer) {
        match answer.payload {
            Some(told) if told.is_final() => {
                self.in_time += u64::from(window.holds(now));
                if window.holds(at) {
                    self.latencies.push(now.duration_since(at).as_secs_f64() * 1000.0);
                }
                if let Some(ids) = &mut self.told {
                    ids.push(told.id);
                }
            }
            Some(told) => self
                .fail(|| format!("payload {} is {:?} ({:?})", told.id, told.status, told.outcome)),
            None if answer.status == 429 => self.refused += u64::from(window.holds(at)),
            None => {
                self.fail(|| answer.problem.as_ref().map(Problem::sentence).unwrap_or_default());
            }
        }
    }

    fn fail(&mut self, why: impl FnOnce() -> String) {
        if self.first_error.is_none() {
            self.first_error = Some(why());
        }
    }
}

/// Random bytes of a random length.
pub fn random_payload(longest: usize) -> Bytes {
    let mut random = SmallRng::from_os_rng();
    let mut data = vec![0; random.random_range(1..=longest)];
    random.fill_bytes(&mut data);
    data.into()
}

/// The last line that a load printed.
pub fn parse_outcome(line: &str) -> Result<Outcome> {
    serde_json::from_str(line).with_context(|| format!("the load generator ended with: {line}"))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use axum::{Json, Router, routing::post, serve::ListenerExt};
    use cretoai_client::api::{Batch, BatchedPayload, PayloadStatus, Place};
    use cretoai_control::api::decode_base64;
    use cretoai_types::{Hash, Sequence};
    use hyper::StatusCode;
    use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
    use tokio::net::TcpListener;

    /// A server's answer to the payload with this number.
    fn answer(number: u64, data: &[u8]) -> Result<PayloadStatus, StatusCode> {
        let place = Place {
            sequence: Sequence(1),
            index: 0,
            chain_hash: Hash::ZERO,
            time_ms: 1,
            outcome: cretoai_types::Outcome::Executed,
        };
        match number % 10 {
            _ if data.len() != 7 => Err(StatusCode::GONE),
            0 => Err(StatusCode::TOO_MANY_REQUESTS),
            1 => Err(StatusCode::SERVICE_UNAVAILABLE),
            2 => Ok(PayloadStatus::pending(&Hash::ZERO)),
            _ => Ok(PayloadStatus::ordered(&Hash::ZERO, &place)),
        }
    }

    /// A load of 100 payloads, so many in a request. Returns the number of connections, too.
    async fn drive_with(batch: u16) -> (Outcome, u64) {
        let number = Arc::new(AtomicU64::new(0));
        let next = move |data: &[u8]| answer(number.fetch_add(1, Relaxed), data);
        let each = next.clone();
        let single = move |data: Bytes| {
            let told = next(&data).map(Json);
            async move { told }
        };
        let batched = move |Json(batch): Json<Batch>| {
            let answer = |payload: &BatchedPayload| {
                let told = each(&decode_base64(&payload.data).unwrap());
                let status = told.as_ref().err().map_or(200, StatusCode::as_u16);
                BatchAnswer { status, payload: told.ok(), problem: None }
            };
            let answers = batch.payloads.iter().map(answer).collect();
            async move { Json(BatchAnswers { answers }) }
        };
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let targets = vec![listener.local_addr().unwrap()];
        let opened = Arc::new(AtomicU64::new(0));
        let count = Arc::clone(&opened);
        let listener = listener.tap_io(move |_| {
            count.fetch_add(1, Relaxed);
        });
        let router = Router::new()
            .route("/v1/payloads", post(single))
            .route("/v1/payloads:batch", post(batched));
        let server = tokio::spawn(async move { axum::serve(listener, router).await });
        let (rate, warmup, seconds, size) = (100, 0, 1, 7);
        let (connections, patience) = (50, 10);
        let load = Arguments { targets, rate, warmup, seconds, size, batch, connections, patience };
        let outcome = drive(&load, Ids::Dropped, |_| ()).await.unwrap();
        server.abort();
        (outcome, opened.load(Relaxed))
    }

    #[tokio::test]
    async fn each_payload_counts_by_its_answer_and_few_need_a_new_connection() {
        let (outcome, connections) = drive_with(1).await;
        assert!((1..25).contains(&connections), "{connections}");
        assert_eq!((outcome.finalized, outcome.refused, outcome.failed), (70, 10, 20));
        assert!(outcome.first_error.is_some());
    }

    #[tokio::test]
    async fn each_payload_of_a_batch_counts_by_its_own_answer_and_from_its_own_due_time() {
        let (outcome, _) = drive_with(30).await;
        assert_eq!((outcome.finalized, outcome.refused, outcome.failed), (70, 10, 20));
        // A payload is due every 10 ms, and the first one of a batch waits for 29 others.
        assert!(outcome.p50_ms > Some(100.0), "{outcome:?}");
    }

    #[test]
    fn what_has_no_answer_counts_as_failed() {
        let tally =
            Tally { latencies: vec![5.0, 1.0, 3.0], in_time: 2, refused: 1, ..Tally::default() };
        let outcome = outcome(&tally, 6, 2);
        assert_eq!((outcome.finalized, outcome.refused, outcome.failed), (3, 1, 2));
        assert_eq!((outcome.p50_ms, outcome.p99_ms, outcome.throughput), (Some(5.0), None, 1.0));
        assert_eq!(parse_outcome(&serde_json::to_string(&outcome).unwrap()).unwrap(), outcome);
    }

    #[test]
    fn payloads_are_of_any_allowed_size_and_differ() {
        for _ in 0..100 {
            assert!((1..=10).contains(&random_payload(10).len()));
        }
        assert_ne!(random_payload(131_072), random_payload(131_072));
    }
}
