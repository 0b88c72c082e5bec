//! An open-loop client: payloads are due at a constant rate whatever the nodes do, and a payload's
//! latency counts from its due time until the client learns that it is final. Every payload that
//! was due during a stall therefore shows the stall.

mod calls;
pub mod lines;
mod requests;

use crate::figures::{due, percentile};
use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use calls::Caller;
use clap::{Args, ValueEnum};
use cretoai_client::api::{BatchAnswer, Problem};
use rand::{Rng, RngCore, SeedableRng, rngs::SmallRng};
use requests::Target;
use serde::{Deserialize, Serialize};
use std::{
    io::Write,
    net::SocketAddr,
    path::PathBuf,
    sync::{Arc, Mutex, PoisonError},
    time::{Duration, Instant},
};
use tokio::{sync::mpsc, time::sleep_until};

/// The settings of the hidden subcommand.
#[derive(Args, Debug)]
pub struct ProcessArguments {
    #[command(flatten)]
    load: Arguments,
    #[command(flatten)]
    shape: Shape,
    /// A file to make, with the ids of all payloads that the client was told are final.
    #[arg(long)]
    told: Option<PathBuf>,
}

/// How payloads reach a server.
#[derive(ValueEnum, Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Route {
    /// Plain HTTP/1.1 requests to the payload route, or to the batch route. Nothing is coalesced.
    #[default]
    Payloads,
    /// One `submit` call of the Rust client for each payload. The client coalesces them.
    Submit,
    /// JSON Lines to the intake.
    Intake,
    /// One gRPC `Put` to etcd for each payload.
    Etcd,
}

/// What a load sends, and how.
#[derive(Args, Clone, Copy, Debug, Default)]
pub struct Shape {
    /// How payloads reach a server.
    #[arg(long, value_enum, default_value_t)]
    pub route: Route,
    /// Sends JSON log lines of about 290 bytes instead of random bytes.
    #[arg(long, required_if_eq("route", "intake"))]
    pub lines: bool,
    /// Closed loop: ignores the rate, and keeps a request in flight on every connection.
    #[arg(long)]
    pub saturate: bool,
}

impl Shape {
    /// The flags that give this shape to the hidden subcommand.
    pub fn flags(self) -> impl Iterator<Item = String> {
        let route = self.route.to_possible_value();
        let route = route.map(|route| format!("--route={}", route.get_name()));
        let switches = [(self.lines, "--lines"), (self.saturate, "--saturate")];
        switches.into_iter().filter(|(is_set, _)| *is_set).map(|(_, flag)| flag.into()).chain(route)
    }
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
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..=1_000))]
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
    /// They stay in memory.
    Kept,
    /// They are discarded.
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
    /// Those of them that were refused with 429, or for the limit of connections.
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
    /// The longest interval within the measured time in which no payload became final.
    #[serde(default)]
    pub longest_gap_ms: f64,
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

/// Generates payloads.
struct Source {
    /// `None` for log lines.
    random: Option<SmallRng>,
    size: usize,
    next_line: u64,
}

impl Source {
    fn new(shape: Shape, size: usize, first_line: u64) -> Self {
        Self { random: (!shape.lines).then(SmallRng::from_os_rng), size, next_line: first_line }
    }

    fn payload(&mut self) -> Bytes {
        let Some(random) = &mut self.random else {
            self.next_line += 1;
            return lines::line(self.next_line).into();
        };
        let mut data = vec![0; self.size];
        random.fill_bytes(&mut data);
        data.into()
    }
}

#[derive(Default)]
struct Tally {
    /// Payloads that were due in the measured time.
    due: u64,
    last_final: Option<Instant>,
    longest_gap: Duration,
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
    /// The start of the warm-up.
    start: Instant,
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
    let outcome = drive_shape(&arguments.load, arguments.shape, ids, |event| {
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
pub async fn drive(arguments: &Arguments, ids: Ids, event: impl FnMut(&str)) -> Result<Outcome> {
    drive_shape(arguments, Shape::default(), ids, event).await
}

async fn drive_shape(
    arguments: &Arguments,
    shape: Shape,
    ids: Ids,
    mut event: impl FnMut(&str),
) -> Result<Outcome> {
    let told = (ids == Ids::Kept).then(Vec::new);
    let tally = Arc::new(Mutex::new(Tally { told, ..Tally::default() }));
    let start = Instant::now() + Duration::from_millis(200);
    let from = start + Duration::from_secs(arguments.warmup.into());
    let window = Window { start, from, to: from + Duration::from_secs(arguments.seconds.into()) };
    let deadline = window.to + Duration::from_secs(arguments.patience.into());
    let batch = usize::from(arguments.batch);
    let mut queues = Vec::new();
    let mut workers = Vec::new();
    for (nth, address) in (0..).zip(&arguments.targets) {
        let (sender, queue) = mpsc::unbounded_channel();
        queues.push(sender);
        let target = Target::new(*address, shape.route, batch > 1, Arc::clone(&tally), window)?;
        workers.push(match Caller::connect(shape.route, *address).await? {
            Some(caller) => {
                ensure!(!shape.saturate, "--saturate needs the route payloads or intake");
                tokio::spawn(caller.serve(queue, Arc::clone(&tally), window))
            }
            None if shape.saturate => {
                let source = Source::new(shape, arguments.size, nth << 32);
                tokio::spawn(target.saturate(source, batch, arguments.connections))
            }
            None => tokio::spawn(target.serve(queue, arguments.connections)),
        });
    }
    if shape.saturate {
        sleep_until(window.from.into()).await;
        event("measuring");
    } else {
        tally.lock().unwrap_or_else(PoisonError::into_inner).due =
            u64::from(arguments.rate) * u64::from(arguments.seconds);
        pace(arguments, Source::new(shape, arguments.size, 0), start, &queues, &mut event).await;
    }
    sleep_until(window.to.into()).await;
    event("measured");
    drop(queues);
    let all = futures::future::join_all(workers.iter_mut());
    if tokio::time::timeout_at(deadline.into(), all).await.is_err() {
        workers.iter().for_each(tokio::task::JoinHandle::abort);
    }
    let mut tally = tally.lock().unwrap_or_else(PoisonError::into_inner);
    tally.end_gap(window, window.to);
    Ok(outcome(&tally, tally.due, arguments.seconds))
}

/// Hands each request to the next target when it is due.
async fn pace(
    arguments: &Arguments,
    mut source: Source,
    start: Instant,
    queues: &[mpsc::UnboundedSender<Due>],
    event: &mut impl FnMut(&str),
) {
    let total = u64::from(arguments.rate) * u64::from(arguments.warmup + arguments.seconds);
    let measured_from = u64::from(arguments.rate) * u64::from(arguments.warmup);
    let batch = usize::from(arguments.batch);
    let mut next = Due::default();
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
        next.at.push(at);
        next.data.push(source.payload());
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
        longest_gap_ms: tally.longest_gap.as_secs_f64() * 1000.0,
        first_error: tally.first_error.clone(),
        told: tally.told.clone().unwrap_or_default(),
    }
}

impl Tally {
    /// Notes the answer that came `now` to a payload that was due at `at`.
    fn note(&mut self, window: Window, at: Instant, now: Instant, answer: BatchAnswer) {
        match answer.payload {
            Some(told) if told.is_final() => {
                self.finalize(window, at, now);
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

    /// Records that a payload that was due at `at` is final `now`.
    fn finalize(&mut self, window: Window, at: Instant, now: Instant) {
        if window.holds(now) {
            self.in_time += 1;
            self.end_gap(window, now);
        }
        if window.holds(at) {
            self.latencies.push(now.duration_since(at).as_secs_f64() * 1000.0);
        }
    }

    fn end_gap(&mut self, window: Window, now: Instant) {
        let last = self.last_final.replace(now).unwrap_or(window.from);
        self.longest_gap = self.longest_gap.max(now.saturating_duration_since(last));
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
    use cretoai_client::api::{Batch, BatchAnswers, BatchedPayload, PayloadStatus, Place};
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
    fn longest_gap_includes_a_stall_that_outlasts_the_run() {
        let start = Instant::now();
        let at = |ms| start + Duration::from_millis(ms);
        let (window, mut tally) =
            (Window { start, from: at(500), to: at(1_000) }, Tally::default());
        for now in [10, 510, 600, 610, 2_000] {
            tally.finalize(window, start, at(now));
        }
        assert_eq!(tally.longest_gap, Duration::from_millis(90));
        tally.end_gap(window, window.to);
        assert_eq!(tally.longest_gap, Duration::from_millis(390));
    }

    #[test]
    fn log_lines_are_reproducible_json_of_about_290_bytes() {
        let all: Vec<String> = (0..1_000).map(lines::line).collect();
        assert!((285_000..295_000).contains(&all.concat().len()), "{}", all.concat().len());
        let parsed: serde_json::Value = serde_json::from_str(&all[17]).unwrap();
        assert_eq!(parsed["subject"], lines::subject(17));
        assert_eq!(all[17], lines::line(17));
    }

    #[test]
    fn payloads_are_of_any_allowed_size_and_differ() {
        for _ in 0..100 {
            assert!((1..=10).contains(&random_payload(10).len()));
        }
        assert_ne!(random_payload(131_072), random_payload(131_072));
    }
}
