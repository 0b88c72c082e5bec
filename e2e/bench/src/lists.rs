//! Lists and lookups in a store with millions of payloads, and the time in which a node opens it.
//!
//! The rule: one validator writes the store itself, from the batches of ordinary clients. It then
//! answers at port 8080 like any node.

use super::{
    Arguments,
    nodes::{Nodes, Programs},
};
use anyhow::{Context, Result, bail};
use cretoai_client::{
    Credentials, Server,
    api::{Batch, BatchAnswers, BatchedPayload, PayloadStatus, Problem},
};
use cretoai_control::api::encode_base64;
use cretoai_e2e::{
    api::{API_PORT, Client, METRICS_PORT, metric},
    figures::{bytes, milliseconds, percentile, seconds, table},
    process,
    progress::Progress,
};
use hyper::Method;
use rand::{RngExt, rngs::SmallRng, seq::IndexedRandom};
use std::{
    fs,
    net::SocketAddr,
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};
use tokio::task::JoinSet;

/// The payloads of one batch, the most that the API takes.
const BATCH: usize = 256;
/// The number of topics. Each batch has one of them.
const TOPICS: u32 = 100;
/// Batches at a time, unless the arguments say otherwise.
const CONNECTIONS: usize = 16;
/// How often the progress of the clients that fill the store is told.
const TELL: Duration = Duration::from_secs(10);
/// The longest that RocksDB may take to compact the new tables before anything is measured.
const COMPACT: Duration = Duration::from_secs(60);
/// The limit for one request.
const LIMIT: Duration = Duration::from_secs(30);
/// A p99 below this is fast enough.
const FAST_MS: f64 = 10.0;
/// The path whose answer is a stream.
const STREAM: &str = "/v1/stream";

/// A kind of request: its name, and its path for a payload of the store and the newest sequence.
type Kind = (&'static str, fn(&Submitted, u64) -> String);

const KINDS: [Kind; 11] = [
    ("payload by id", |at, _| format!("/v1/payloads/{}", at.id)),
    ("receipt of a payload", |at, _| format!("/v1/receipts/{}", at.id)),
    ("record by sequence", |at, _| format!("/v1/records?from={}&limit=1", at.sequence)),
    ("record by time", |at, _| format!("/v1/records?time={}&limit=1", at.time_ms)),
    // Each record orders a vertex of the only lane at least.
    ("record by height", |at, _| format!("/v1/records?vertex=0/{}&limit=1", at.sequence)),
    ("record by topic", |at, _| format!("{}&limit=1", of_topic(at))),
    // There may be no such record any more. The stream then ends at the newest one.
    ("next record of a topic", |at, newest| {
        let from = newest.min(at.sequence + 1);
        format!("{STREAM}?from={from}&topic={}", topic(at.topic))
    }),
    ("page from a sequence on", |at, _| format!("/v1/records?from={}", at.sequence)),
    ("page of a topic", |at, _| of_topic(at)),
    ("first page", |_, _| "/v1/records".to_owned()),
    ("last page", |_, newest| format!("/v1/records?from={newest}")),
];

/// A payload of the store, and its place.
struct Submitted {
    id: String,
    sequence: u64,
    time_ms: u64,
    topic: u32,
}

/// The progress of all clients that fill the store.
struct Filling {
    wanted: u64,
    stored: AtomicU64,
    end: Instant,
}

fn topic(number: u32) -> String {
    format!("topic-{number}")
}

/// The path of the records of a payload's topic, from that payload on.
fn of_topic(at: &Submitted) -> String {
    format!("/v1/records?from={}&topic={}", at.sequence, topic(at.topic))
}

/// Fills the store of one node, kills the node, starts it again, and prints a row for each kind of
/// request.
///
/// # Errors
/// The node does not come up, or stores nothing.
pub async fn run(arguments: &Arguments, folder: &Path) -> Result<()> {
    let programs = Programs { node: &arguments.node, attacker: None };
    let mut nodes = Nodes::start(programs, 1, folder).await?;
    let measured = measure(arguments, &mut nodes).await;
    let measured = nodes.end(measured).await;
    // After an error only the log is of use.
    fs::remove_dir_all(nodes.folder_of(0).join("db")).unwrap_or_default();
    measured.with_context(|| format!("the node's log is in {}", folder.display()))?;
    Ok(fs::remove_dir_all(folder)?)
}

async fn measure(arguments: &Arguments, nodes: &mut Nodes<'_>) -> Result<()> {
    let address = |port| nodes.addresses(port).first().copied().context("there is no node");
    let (node, metrics) = (address(API_PORT)?, address(METRICS_PORT)?);
    let (stored, sample) = fill(arguments, node).await?;
    let newest = Client::new(node).status().await?.sequence;
    let size = bytes(process::disk_usage(&nodes.folder_of(0)));
    let opened = nodes.restart(0).await?;
    println!(
        "{newest} records, {size} on the disk; killed and started again, the node was ready after \
         {} (less than 5 s are asked for)",
        seconds(opened)
    );
    let mut progress = Progress::new();
    progress.tell("RocksDB compacts the new tables");
    compacted(metrics).await?;
    let server = Server::new(&format!("http://{node}"), &Credentials::default())?;
    let mut rows = Vec::new();
    for (name, path) in KINDS {
        progress.tell(name);
        let times = repeat(arguments, &server, &sample, newest, path).await;
        rows.push(row(
            name,
            &times.unwrap_or_else(|error| {
                println!("{name}: {error:#}");
                Vec::new()
            }),
        ));
    }
    progress.done();
    let fast = format!("p99 < {FAST_MS} ms");
    println!("\n{}", table(&["", "requests", "p50", "p99", &fast], &rows));
    println!(
        "One request after the other at random places, {} s of each kind after {} s of warm-up.\n\
         A record has {} payloads on average, a page 4,096 or a few more. One payload in {TOPICS} \
         has the topic.",
        arguments.seconds,
        arguments.warmup,
        stored / newest.max(1)
    );
    Ok(())
}

/// Has the node store payloads. Returns their number, and one of each batch.
async fn fill(arguments: &Arguments, node: SocketAddr) -> Result<(u64, Vec<Submitted>)> {
    let filling = Arc::new(Filling {
        wanted: arguments.payloads,
        stored: AtomicU64::new(0),
        end: Instant::now() + Duration::from_secs(arguments.fill_seconds),
    });
    let mut clients = JoinSet::new();
    for _ in 0..arguments.connections.unwrap_or(CONNECTIONS) {
        clients.spawn(submit(node, Arc::clone(&filling)));
    }
    let mut progress = Progress::new();
    let mut clock = tokio::time::interval(TELL);
    let mut sample = Vec::new();
    loop {
        tokio::select! {
            ended = clients.join_next() => match ended {
                Some(submitted) => sample.extend(submitted??),
                None => break,
            },
            _ = clock.tick() => {
                let stored = filling.stored.load(Ordering::Relaxed);
                progress.tell(&format!("{stored} of {} payloads", filling.wanted));
            }
        }
    }
    let (stored, took) = (filling.stored.load(Ordering::Relaxed), progress.done());
    let rate = stored as f64 / took.as_secs_f64();
    println!("{stored} payloads after {}, {rate:.0}/s", seconds(took));
    if stored < filling.wanted {
        println!(
            "this machine could not store {} in time; --fill-seconds gives it more than {} s",
            filling.wanted, arguments.fill_seconds
        );
    }
    Ok((stored, sample))
}

/// Submits batch after batch until the store has enough payloads, or the time is over.
async fn submit(node: SocketAddr, filling: Arc<Filling>) -> Result<Vec<Submitted>> {
    let mut client = Client::new(node);
    let mut random = rand::make_rng::<SmallRng>();
    let mut sample = Vec::new();
    while filling.stored.load(Ordering::Relaxed) < filling.wanted && Instant::now() < filling.end {
        let number = random.random_range(0..TOPICS);
        let payload = |_| BatchedPayload {
            data: encode_base64(&random.random::<[u8; 16]>()),
            topic: Some(topic(number)),
            ..BatchedPayload::default()
        };
        let batch = Batch { payloads: (0..BATCH).map(payload).collect() };
        let body = serde_json::to_vec(&batch)?.into();
        let path = "/v1/payloads:batch?wait=60000";
        let request = client.request(Method::POST, path, Some("application/json"), body)?;
        // The problem of a batch that has not executed whole has the same member.
        let answers: BatchAnswers = serde_json::from_slice(&client.call(request).await?.body)?;
        let mut stored: Vec<PayloadStatus> = Vec::with_capacity(BATCH);
        let mut problem: Option<Problem> = None;
        for answer in answers.answers {
            stored.extend(answer.payload.filter(PayloadStatus::is_final));
            problem = problem.or(answer.problem);
        }
        filling.stored.fetch_add(stored.len() as u64, Ordering::Relaxed);
        let one = stored.choose(&mut random).and_then(|one| {
            let (id, place) = (one.id.clone(), one.place()?);
            Some(Submitted {
                id,
                sequence: place.sequence.0,
                time_ms: place.time_ms,
                topic: number,
            })
        });
        sample.push(one.with_context(|| {
            let why = problem.as_ref().map(Problem::sentence).unwrap_or_default();
            format!("no payload of a batch is final: {why}")
        })?);
    }
    Ok(sample)
}

/// Waits until RocksDB has nothing to compact, or [`COMPACT`] is over.
pub(super) async fn compacted(metrics: SocketAddr) -> Result<()> {
    let end = Instant::now() + COMPACT;
    loop {
        // The node renews this figure every second.
        tokio::time::sleep(Duration::from_secs(2)).await;
        let answer = Client::new(metrics).get("/metrics").await?;
        let text = String::from_utf8_lossy(&answer.body);
        let running = metric(&text, "cretoai_rocksdb_running_compactions", "");
        if running < 1.0 || Instant::now() >= end {
            return Ok(());
        }
    }
}

/// Makes requests of one kind, one after the other. Returns the times of those after the warm-up in
/// milliseconds, ascending.
async fn repeat(
    arguments: &Arguments,
    server: &Server,
    sample: &[Submitted],
    newest: u64,
    path: fn(&Submitted, u64) -> String,
) -> Result<Vec<f64>> {
    let mut random = rand::make_rng::<SmallRng>();
    let mut times = Vec::new();
    let warm = Instant::now() + Duration::from_secs(arguments.warmup.into());
    let end = warm + Duration::from_secs(arguments.seconds.into());
    while Instant::now() < end {
        let at = sample.choose(&mut random).context("the store has no payload")?;
        let path = path(at, newest);
        let began = Instant::now();
        ask(server, &path, newest).await?;
        if began >= warm {
            times.push(began.elapsed().as_secs_f64() * 1_000.0);
        }
    }
    times.sort_by(f64::total_cmp);
    Ok(times)
}

/// Makes a request, and waits for its whole answer. Of a stream that is the first record with
/// payloads, or the newest record of all.
async fn ask(server: &Server, path: &str, newest: u64) -> Result<()> {
    if !path.starts_with(STREAM) {
        server.get(path, LIMIT).await?.success()?;
        return Ok(());
    }
    let mut events = server.events(path, LIMIT).await?;
    while let Some(event) = events.next().await? {
        if event.name == "record" || event.id >= Some(newest) {
            return Ok(());
        }
    }
    bail!("{path} ended before a record came")
}

fn row(name: &str, times: &[f64]) -> Vec<String> {
    let p99 = percentile(times, 99.0);
    let fast = if p99.is_some_and(|p99| p99 < FAST_MS) { "yes" } else { "no" };
    let p50 = milliseconds(percentile(times, 50.0));
    vec![name.to_owned(), times.len().to_string(), p50, milliseconds(p99), fast.to_owned()]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_row_says_whether_its_p99_is_fast_enough() {
        let mut times = vec![1.0; 99];
        times.push(50.0);
        assert_eq!(row("a", &times), ["a", "100", "1.00 ms", "1.00 ms", "yes"]);
        times.push(50.0);
        assert_eq!(row("a", &times), ["a", "101", "1.00 ms", "50 ms", "no"]);
        assert_eq!(row("a", &[]), ["a", "0", "-", "-", "no"]);
    }

    #[test]
    fn no_request_begins_after_the_newest_record() {
        // A stream would wait there for ever.
        let last = Submitted { id: "id".into(), sequence: 7, time_ms: 1, topic: 3 };
        for (name, path) in KINDS {
            assert!(!path(&last, 7).contains("from=8"), "{name}");
        }
    }
}
