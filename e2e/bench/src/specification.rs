//! The specification's own figures, with three nodes and with four.
//!
//! The rule: all figures of a column come from the same nodes, under the load that the
//! specification names.

use super::{
    Arguments, PAYLOAD, Sample, client, describe,
    nodes::{COUNT, Nodes, Programs, patiently},
    observe,
};
use anyhow::{Context, Result, bail};
use bytes::Bytes;
use cretoai_e2e::{
    api::{API_PORT, Client, METRICS_PORT, series},
    figures::{histogram_percentile, median, milliseconds, percentile, seconds, table},
    load,
};
use serde::Deserialize;
use serde_json::{Map, Value, json};
use std::{
    collections::HashSet,
    convert::Infallible,
    net::{Ipv4Addr, SocketAddr},
    path::Path,
    process::Stdio,
    time::{Duration, Instant},
};
use tokio::{
    io::{AsyncBufReadExt, BufReader},
    process::Command,
    time::sleep,
};

/// The payloads per second that the specification names.
const RATE: u32 = 10_000;
/// The payloads per second while a node is down, and for how many seconds.
const RESTART: (u32, u32) = (1_000, 8);
/// The time in which new nodes become quiet, and the one in which they are then watched.
const QUIET: Duration = Duration::from_secs(3);
const IDLE: Duration = Duration::from_secs(5);
/// The address of the nodes of `cretoai-node dev`.
const DEV: Ipv4Addr = Ipv4Addr::new(127, 0, 10, 1);
/// How often a node renews the round-trip times in its metrics.
const RENEWED: Duration = Duration::from_secs(2);

/// The figures of one run. A latency that could not be taken is infinite.
struct Figures {
    finality_ms: f64,
    throughput: f64,
    round_trip_ms: f64,
    write_ms: f64,
    restart_ms: f64,
    lost: f64,
    idle: f64,
}

/// A row: its name in the table and in the file, what the specification asks for, the figure, and
/// how it is written.
type Row = (&'static str, &'static str, &'static str, fn(&[Figures]) -> f64, fn(f64) -> String);

const ROWS: [Row; 7] = [
    (
        "finality, p99",
        "finalityP99Ms",
        "< 500 ms",
        |runs| middle(runs, |run| run.finality_ms),
        time,
    ),
    ("payloads/s", "throughput", "10,000", |runs| middle(runs, |run| run.throughput), whole),
    (
        "QUIC round trip, p99",
        "roundTripP99Ms",
        "< 50 ms",
        |runs| middle(runs, |run| run.round_trip_ms),
        time,
    ),
    (
        "RocksDB write with fsync, p99",
        "writeP99Ms",
        "< 10 ms",
        |runs| middle(runs, |run| run.write_ms),
        time,
    ),
    (
        "killed, started, caught up",
        "restartMs",
        "< 60 s",
        |runs| middle(runs, |run| run.restart_ms),
        time,
    ),
    // A median would hide a loss.
    ("payloads lost in all runs", "lost", "0", |runs| runs.iter().map(|run| run.lost).sum(), whole),
    ("an idle node, of a processor", "idle", "", |runs| middle(runs, |run| run.idle), share),
];

fn middle(runs: &[Figures], figure: fn(&Figures) -> f64) -> f64 {
    median(&runs.iter().map(figure).collect::<Vec<_>>()).unwrap_or(f64::NAN)
}

fn time(ms: f64) -> String {
    milliseconds(Some(ms).filter(|ms| ms.is_finite()))
}

fn whole(value: f64) -> String {
    format!("{value:.0}")
}

fn share(value: f64) -> String {
    format!("{:.1} %", value * 100.0)
}

/// Measures, prints the table, and writes the file.
///
/// # Errors
/// The nodes do not come up, or a figure is missing.
pub async fn run(arguments: &Arguments, folder: &Path) -> Result<()> {
    let counts = [3, COUNT];
    let mut rows: Vec<Vec<String>> =
        ROWS.iter().map(|(name, _, bar, ..)| vec![(*name).to_owned(), (*bar).to_owned()]).collect();
    let mut document = Map::new();
    for count in counts {
        let mut runs = Vec::new();
        for number in 1..=arguments.runs {
            println!("{count} nodes at {RATE} payloads/s, run {number} of {}", arguments.runs);
            let run = one(arguments, count, folder).await;
            runs.push(run.with_context(|| format!("the nodes' logs are in {}", folder.display()))?);
        }
        let mut column = Map::new();
        for (row, (_, key, _, figure, written)) in rows.iter_mut().zip(ROWS) {
            let value = figure(&runs);
            row.push(written(value));
            column.insert(key.to_owned(), json!(value));
        }
        document.insert(format!("nodes{count}"), Value::Object(column));
    }
    let dev = first_final(&arguments.node, &folder.join("dev")).await?;
    document.insert("devFirstFinalMs".to_owned(), json!(dev.as_secs_f64() * 1_000.0));
    std::fs::remove_dir_all(folder).unwrap_or_default();
    println!("\n{}", table(&["", "specification", "3 nodes", "4 nodes"], &rows));
    println!(
        "{RATE} payloads/s of {PAYLOAD} B, {} s measured; medians of {} runs. Round trips: as QUIC \
         smooths them. Killed: with -9, under",
        arguments.seconds, arguments.runs
    );
    println!(
        "{} payloads/s. Lost: payloads that a client was told are final, and that the database of \
         a node lacks after kill -9 of all.",
        RESTART.0
    );
    println!("cretoai-node dev: a payload is final {} after its start (< 5 s)", seconds(dev));
    std::fs::write(&arguments.out, format!("{:#}\n", Value::Object(document)))
        .with_context(|| format!("writing {}", arguments.out.display()))
}

/// How long after the start of `cretoai-node dev` a payload is final.
async fn first_final(node: &Path, folder: &Path) -> Result<Duration> {
    let began = Instant::now();
    let mut chain = Command::new(node)
        .args(["dev", "--host", &DEV.to_string(), "--dir"])
        .arg(folder)
        .stdout(Stdio::null())
        .kill_on_drop(true)
        .spawn()?;
    let address = SocketAddr::from((DEV, API_PORT));
    let submit = || async {
        let data = Bytes::from_static(b"the first");
        Client::new(address).submit(data, Duration::from_secs(10)).await
    };
    patiently(submit).await.context("cretoai-node dev makes no payload final")?;
    let took = began.elapsed();
    chain.kill().await?;
    Ok(took)
}

/// One run from empty ledgers.
async fn one(arguments: &Arguments, count: usize, folder: &Path) -> Result<Figures> {
    let programs = Programs { node: &arguments.node, attacker: None };
    let mut nodes = Nodes::start(programs, count, folder).await?;
    let measured = measure(arguments, &mut nodes).await;
    let (mut figures, told) = nodes.end(measured).await?;
    let mut lost = HashSet::new();
    for index in 0..count {
        let mut missing = told.clone();
        let config = nodes.folder_of(index).join("node.toml");
        remove_stored(&arguments.node, &config, &mut missing).await?;
        lost.extend(missing);
    }
    figures.lost = lost.len() as f64;
    Ok(figures)
}

/// Everything that is measured while nodes run, and the ids of the payloads that were final.
async fn measure(
    arguments: &Arguments,
    nodes: &mut Nodes<'_>,
) -> Result<(Figures, HashSet<String>)> {
    let pids: Vec<u32> = nodes.pids().collect();
    sleep(QUIET).await;
    let before = Sample::of(&pids);
    sleep(IDLE).await;
    let idle = Sample::of(&pids).processors_since(&before) / pids.len() as f64;

    let file = nodes.folder().with_extension("told");
    let mut load = client(arguments, RATE, &nodes.api_addresses())?;
    load.arg("--told").arg(&file);
    let mut seen = Seen::default();
    let metrics = nodes.addresses(METRICS_PORT);
    let run = tokio::select! {
        run = observe(arguments, RATE, load, &pids, nodes.folder()) => run?,
        never = watch(arguments, &metrics, &mut seen) => match never? {},
    };
    println!("  {}", describe(&run));
    let ids = std::fs::read_to_string(&file)?;
    std::fs::remove_file(&file)?;
    let mut told: HashSet<String> = ids.lines().map(str::to_owned).collect();

    let last = nodes.api_addresses().len() - 1;
    let (rate, seconds) = RESTART;
    let load = load::Arguments {
        targets: nodes.api_addresses().into_iter().take(last).collect(),
        rate,
        warmup: 0,
        seconds,
        size: PAYLOAD,
        batch: 1,
        connections: 64,
        patience: 30,
    };
    let restart = async {
        sleep(Duration::from_secs(1)).await;
        nodes.restart(last).await
    };
    let (outcome, restart) =
        tokio::try_join!(load::drive(&load, load::Ids::Kept, |_| ()), restart)?;
    told.extend(outcome.told);
    nodes.settle().await?;
    let figures = Figures {
        finality_ms: run.outcome.p99_ms.unwrap_or(f64::INFINITY),
        throughput: run.outcome.throughput,
        round_trip_ms: seen.round_trip_ms().unwrap_or(f64::INFINITY),
        write_ms: seen.write_ms().unwrap_or(f64::INFINITY),
        restart_ms: restart.as_secs_f64() * 1_000.0,
        lost: 0.0,
        idle,
    };
    Ok((figures, told))
}

/// For each bound, in seconds, how many writes took at most that time.
type Writes = Vec<(f64, f64)>;

/// What the nodes' metrics told during a load.
#[derive(Default)]
struct Seen {
    round_trips: Vec<f64>,
    before: Option<Writes>,
    after: Writes,
}

impl Seen {
    fn round_trip_ms(&self) -> Option<f64> {
        let mut sorted = self.round_trips.clone();
        sorted.sort_by(f64::total_cmp);
        percentile(&sorted, 99.0).map(|seconds| seconds * 1_000.0)
    }

    fn write_ms(&self) -> Option<f64> {
        let before = self.before.as_ref()?;
        let during: Writes = self
            .after
            .iter()
            .zip(before)
            .map(|((bound, after), (_, before))| (*bound, after - before))
            .collect();
        histogram_percentile(&during, 99.0).map(|seconds| seconds * 1_000.0)
    }

    fn take(&mut self, texts: &[String]) {
        let mut writes = Writes::new();
        for text in texts {
            self.round_trips.extend(series(text, "cretoai_quic_rtt_seconds").map(|(_, time)| time));
            for (labels, count) in series(text, "cretoai_rocksdb_write_seconds_bucket") {
                let bound = labels.trim_start_matches("{le=\"").trim_end_matches("\"}").parse();
                let bound = bound.unwrap_or(f64::INFINITY);
                match writes.iter_mut().find(|(known, _)| *known == bound) {
                    Some((_, sum)) => *sum += count,
                    None => writes.push((bound, count)),
                }
            }
        }
        self.before.get_or_insert_with(|| writes.clone());
        self.after = writes;
    }
}

/// Reads the nodes' metrics from the end of the warm-up on. Ends only with an error.
async fn watch(arguments: &Arguments, nodes: &[SocketAddr], seen: &mut Seen) -> Result<Infallible> {
    sleep(Duration::from_secs(arguments.warmup.into())).await;
    loop {
        let mut texts = Vec::new();
        for node in nodes {
            let answer = Client::new(*node).get("/metrics").await?;
            texts.push(String::from_utf8_lossy(&answer.body).into_owned());
        }
        seen.take(&texts);
        sleep(RENEWED).await;
    }
}

#[derive(Deserialize)]
struct Decision {
    payloads: Vec<Stored>,
}

#[derive(Deserialize)]
struct Stored {
    id: String,
}

/// Removes the ids of all payloads that the database of a stopped node has. The node's program
/// reads every vertex and checks its hashes.
async fn remove_stored(node: &Path, config: &Path, ids: &mut HashSet<String>) -> Result<()> {
    let mut export = Command::new(node)
        .args(["db", "export", "--config"])
        .arg(config)
        .stdout(Stdio::piped())
        .kill_on_drop(true)
        .spawn()?;
    let mut lines = BufReader::new(export.stdout.take().context("no output")?).lines();
    while let Some(line) = lines.next_line().await? {
        for payload in serde_json::from_str::<Decision>(&line)?.payloads {
            ids.remove(&payload.id);
        }
    }
    if !export.wait().await?.success() {
        bail!("the database of {} cannot be read", config.display());
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn writes_count_from_the_first_look_on_and_round_trips_of_all_nodes() {
        let text = |fast, slow, rtt| {
            format!(
                "cretoai_rocksdb_write_seconds_bucket{{le=\"0.001\"}} {fast}\n\
                 cretoai_rocksdb_write_seconds_bucket{{le=\"0.002\"}} {slow}\n\
                 cretoai_rocksdb_write_seconds_bucket{{le=\"+Inf\"}} {slow}\n\
                 cretoai_quic_rtt_seconds{{node_id=\"2\"}} {rtt}\n"
            )
        };
        let mut seen = Seen::default();
        assert_eq!((seen.round_trip_ms(), seen.write_ms()), (None, None));
        seen.take(&[text(0, 500, 0.001), text(0, 500, 0.003)]);
        seen.take(&[text(50, 550, 0.002), text(50, 550, 0.002)]);
        assert_eq!(seen.round_trip_ms(), Some(3.0));
        assert_eq!(seen.write_ms(), Some(0.99));
    }
}
