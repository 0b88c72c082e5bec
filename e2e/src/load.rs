//! An open-loop client: payloads are due at a constant rate whatever the nodes do, and a payload's
//! latency counts from its due time until the client learns that it is final. Every payload that
//! was due during a stall therefore shows the stall.

pub mod calls;
pub mod lines;
mod requests;

use crate::figures::{due, percentile};
use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use calls::Caller;
use clap::{Args, ValueEnum};
use cretoai_client::api::{BatchAnswer, Problem};
use rand::{Rng, RngExt, rngs::SmallRng};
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
        Self {
            random: (!shape.lines).then(rand::make_rng::<SmallRng>),
            size,
            next_line: first_line,
        }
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

/// The counts of a load while it runs.
#[derive(Default)]
pub struct Tally {
    /// Payloads that were due in the measured time.
    pub due: u64,
    /// When a payload last became final.
    pub last_final: Option<Instant>,
    /// The longest time in which no payload became final.
    pub longest_gap: Duration,
    /// The latencies of the final payloads, in milliseconds.
    pub latencies: Vec<f64>,
    /// The number of payloads that became final within the window.
    pub in_time: u64,
    /// The number of refused payloads.
    pub refused: u64,
    /// The error of the first payload that failed.
    pub first_error: Option<String>,
    /// Nothing if they are dropped.
    pub told: Option<Vec<String>>,
}

/// The measured part of a run.
#[derive(Clone, Copy)]
pub struct Window {
    /// The start of the warm-up.
    pub start: Instant,
    /// When the measurement begins.
    pub from: Instant,
    /// When the measurement ends.
    pub to: Instant,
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

/// Summarizes a load. A due payload without a response counts as failed.
pub fn outcome(tally: &Tally, due: u64, seconds: u32) -> Outcome {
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
    pub fn finalize(&mut self, window: Window, at: Instant, now: Instant) {
        if window.holds(now) {
            self.in_time += 1;
            self.end_gap(window, now);
        }
        if window.holds(at) {
            self.latencies.push(now.duration_since(at).as_secs_f64() * 1000.0);
        }
    }

    /// Ends the current gap between final payloads at `now`.
    pub fn end_gap(&mut self, window: Window, now: Instant) {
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
    let mut random = rand::make_rng::<SmallRng>();
    let mut data = vec![0; random.random_range(1..=longest)];
    random.fill_bytes(&mut data);
    data.into()
}

/// The last line that a load printed.
pub fn parse_outcome(line: &str) -> Result<Outcome> {
    serde_json::from_str(line).with_context(|| format!("the load generator ended with: {line}"))
}
