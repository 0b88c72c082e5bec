//! Four node processes on loopback with everything on: post-quantum TLS, signed votes, fsync. An
//! open-loop client in a separate process offers constant rates.
//!
//! The rule: a rate that could not be reached is reported with the rate that was, and never left
//! out.

mod backup;
mod bars;
mod compare;
mod flood;
mod gateway;
mod history;
mod lists;
mod nodes;
mod relay;
mod report;
mod restart;
mod specification;
mod strangers;
mod streams;

use anyhow::{Context, Result, bail};
use clap::Parser;
use cretoai_e2e::{
    exit_with,
    figures::{bytes, milliseconds},
    load::{self, Outcome},
    process::{self, Usage},
};
use futures::TryFutureExt;
use nodes::{COUNT, Nodes, Programs};
use report::{Run, line};
use std::{
    net::SocketAddr,
    path::{Path, PathBuf},
    process::{ExitCode, Stdio},
    time::{Duration, Instant},
};
use tokio::{
    io::{AsyncBufReadExt, BufReader},
    process::Command,
    runtime::Builder,
};

/// Bytes of a payload.
pub const PAYLOAD: usize = 512;

/// The settings of a measurement.
#[derive(clap::Args, Clone, Debug)]
pub struct Arguments {
    /// Payloads per second.
    #[arg(
        long,
        env = "CRETO_BENCH_RATES",
        value_delimiter = ',',
        default_values_t = [100, 1_000, 10_000]
    )]
    rates: Vec<u32>,
    /// Measured seconds of a run.
    #[arg(
        long,
        env = "CRETO_BENCH_SECONDS",
        default_value_t = 15,
        value_parser = clap::value_parser!(u32).range(1..=600)
    )]
    seconds: u32,
    /// Seconds before them.
    #[arg(long, default_value_t = 3)]
    warmup: u32,
    /// Runs of each rate; the median counts.
    #[arg(
        long,
        env = "CRETO_BENCH_RUNS",
        default_value_t = 3,
        value_parser = clap::value_parser!(u32).range(1..=20)
    )]
    runs: u32,
    /// Payloads in a request of Creto's own client.
    #[arg(
        long,
        env = "CRETO_BENCH_BATCH",
        default_value_t = 1,
        value_parser = clap::value_parser!(u16).range(1..=256)
    )]
    batch: u16,
    #[command(flatten)]
    shape: load::Shape,
    /// Seconds after a run in which a payload may still become final.
    #[arg(long, default_value_t = 10)]
    patience: u32,
    #[command(flatten)]
    bars: bars::Options,
    /// The most connections to each node; more for higher rates, if it is left out.
    #[arg(long)]
    connections: Option<usize>,
    /// The node's binary.
    #[arg(long, env = "CRETO_NODE_BINARY", default_value = "target/release/cretoai-node")]
    node: PathBuf,
    /// Readers of `scripts/bench/run streams`.
    #[arg(
        long,
        default_value_t = 50,
        value_parser = clap::value_parser!(u32).range(1..=128)
    )]
    readers: u32,
    /// The records that the chain has before they begin. Each takes 2 KB on the disk.
    #[arg(long, default_value_t = 0)]
    records: u64,
    /// Mebibytes in the store of `scripts/bench/run restart` and `backfill`.
    #[arg(
        long,
        default_value_t = 1_024,
        value_parser = clap::value_parser!(u64).range(1..=65_536)
    )]
    store_mb: u64,
    /// Payloads in the store of `scripts/bench/run lists` and `entries`; records of `years`.
    #[arg(
        long,
        default_value_t = 10_000_000,
        value_parser = clap::value_parser!(u64).range(1..)
    )]
    payloads: u64,
    /// The most seconds in which they are stored. The measurements then go on with fewer.
    #[arg(long, default_value_t = 300)]
    fill_seconds: u64,
    /// MiB of payloads in the ledger of `scripts/bench/run backup`.
    #[arg(
        long,
        value_name = "MIB",
        default_value_t = 2_048,
        value_parser = clap::value_parser!(u64).range(16..=1_000_000)
    )]
    size: u64,
    /// Where the figures go, as JSON. The nodes' folders are made beside it.
    #[arg(long, env = "CRETO_BENCH_OUT", default_value = "target/bench/bench.json")]
    out: PathBuf,
    /// The day and the commit, for the JSON.
    #[arg(long, env = "CRETO_BENCH_TAKEN", hide = true)]
    taken: Option<String>,
}

/// The benchmarks of Creto, on real processes.
#[derive(Parser)]
#[command(version)]
enum Program {
    /// Runs benchmarks.
    Run(Box<Arguments>),
    /// The open-loop client, in a separate process.
    #[command(hide = true)]
    Load(load::ProcessArguments),
}

fn main() -> ExitCode {
    match Program::parse() {
        Program::Run(it) => exit_with(Builder::new_multi_thread(), run(&it).map_ok(|()| true)),
        // The load shares the CPUs with the nodes. Several threads would use more of them, because they
        // wake each other for every response.
        Program::Load(it) => {
            exit_with(Builder::new_current_thread(), load::run(&it).map_ok(|()| true))
        }
    }
}

/// Runs it all.
///
/// # Errors
/// The nodes do not come up, or nothing could be measured. All processes are ended in any case.
pub async fn run(arguments: &Arguments) -> Result<()> {
    let folder = arguments
        .out
        .parent()
        .filter(|folder| !folder.as_os_str().is_empty())
        .map_or_else(|| PathBuf::from("."), PathBuf::from);
    std::fs::create_dir_all(&folder).with_context(|| format!("making {}", folder.display()))?;
    let folder = folder.join("nodes");
    tokio::select! {
        result = bars::run(arguments, &folder) => result,
        // What runs is dropped then, and its processes with it. Their data may have gigabytes.
        error = process::interrupted() => {
            std::fs::remove_dir_all(&folder).unwrap_or_default();
            Err(error)
        }
    }
}

/// Measures the rates in turn, and reports them.
async fn run_rates(arguments: &Arguments, folder: &Path) -> Result<()> {
    let estimate =
        arguments.rates.len() as u32 * arguments.runs * (arguments.seconds + arguments.warmup + 6);
    println!(
        "{COUNT} nodes on loopback, {PAYLOAD} B payloads, {} in a request, {} s measured after {} \
         s, {} runs of each rate; takes about {} min",
        arguments.batch,
        arguments.seconds,
        arguments.warmup,
        arguments.runs,
        estimate.div_ceil(60)
    );
    let (mut runs, mut lines) = (Vec::new(), Vec::new());
    for &rate in &arguments.rates {
        for number in 1..=arguments.runs {
            // Each run begins with an empty ledger, so that the runs are comparable.
            let programs = Programs { node: &arguments.node, attacker: None };
            let mut nodes = Nodes::start(programs, COUNT, folder).await?;
            let run = measure(arguments, rate, &nodes, &nodes.api_addresses()).await;
            let run = nodes.end(run).await.with_context(|| {
                format!("at {rate} payloads/s; the nodes' logs are in {}", folder.display())
            })?;
            println!("  {rate}/s, run {number}: {}", describe(&run));
            runs.push(run);
        }
        lines.push(line(rate, &runs));
    }
    std::fs::remove_dir_all(folder).unwrap_or_default();
    report::write(arguments, &lines, &runs)
}

fn describe(run: &Run) -> String {
    let mut text = format!(
        "{:.0} tx/s, p50 {}, p99 {}, processors {:.2}, memory of a node {}",
        run.outcome.throughput,
        milliseconds(run.outcome.p50_ms),
        milliseconds(run.outcome.p99_ms),
        run.cpu,
        bytes(run.resident)
    );
    if run.outcome.refused + run.outcome.failed > 0 {
        text.push_str(&format!(
            ", {} refused and {} failed of {}",
            run.outcome.refused, run.outcome.failed, run.outcome.due
        ));
    }
    if let Some(error) = &run.outcome.first_error {
        text.push_str(&format!(" (first error: {error})"));
    }
    text
}

/// Creto's own client, with a load for these nodes.
fn client(arguments: &Arguments, rate: u32, targets: &[SocketAddr]) -> Result<Command> {
    let mut client = Command::new(std::env::current_exe()?);
    let connections = arguments.connections.unwrap_or_else(|| connections(rate, targets.len()));
    client.arg("load").args(["--connections", &connections.to_string()]);
    client.args(["--batch", &arguments.batch.to_string()]);
    client.args(["--patience", &arguments.patience.to_string()]).args(arguments.shape.flags());
    give_load(&mut client, arguments, rate, targets);
    Ok(client)
}

/// The arguments that all clients have, those of other systems among them.
fn give_load(client: &mut Command, arguments: &Arguments, rate: u32, targets: &[SocketAddr]) {
    let targets: Vec<String> = targets.iter().map(ToString::to_string).collect();
    for (name, value) in [
        ("--targets", targets.join(",")),
        ("--rate", rate.to_string()),
        ("--seconds", arguments.seconds.to_string()),
        ("--warmup", arguments.warmup.to_string()),
        ("--size", PAYLOAD.to_string()),
    ] {
        client.args([name, &value]);
    }
}

async fn measure(
    arguments: &Arguments,
    rate: u32,
    nodes: &Nodes<'_>,
    targets: &[SocketAddr],
) -> Result<Run> {
    let pids: Vec<u32> = nodes.pids().collect();
    observe(arguments, rate, client(arguments, rate, targets)?, &pids, nodes.folder()).await
}

/// Runs a client, and measures what the processes use meanwhile, whose data are in `folder`.
async fn observe(
    arguments: &Arguments,
    rate: u32,
    mut client: Command,
    pids: &[u32],
    folder: &Path,
) -> Result<Run> {
    let mut client = client
        .stdout(Stdio::piped())
        .kill_on_drop(true)
        .spawn()
        .context("starting the load generator")?;
    let mut lines = BufReader::new(client.stdout.take().context("no output")?).lines();
    let (mut before, mut after, mut outcome): (Option<Sample>, Option<Sample>, Option<Outcome>) =
        (None, None, None);
    let limit = Duration::from_secs(u64::from(arguments.seconds + arguments.warmup) + 60);
    let reading = async {
        while let Some(line) = lines.next_line().await? {
            match line.as_str() {
                "measuring" => before = Some(Sample::of(pids)),
                "measured" => after = Some(Sample::of(pids)),
                line => outcome = Some(load::parse_outcome(line)?),
            }
        }
        anyhow::Ok(())
    };
    tokio::time::timeout(limit, reading)
        .await
        .context("the load generator did not end in time")??;
    let status = client.wait().await?;
    let (Some(before), Some(after), Some(outcome)) = (before, after, outcome) else {
        bail!("the load generator ended with {status} and no figures")
    };
    let written = after
        .usage
        .iter()
        .zip(&before.usage)
        .map(|(after, before)| after.written.saturating_sub(before.written))
        .sum();
    Ok(Run {
        rate,
        outcome,
        cpu: after.processors_since(&before),
        resident: after.usage.iter().map(|usage| usage.resident).max().unwrap_or_default(),
        written,
        on_disk: process::disk_usage(folder),
    })
}

/// Enough connections to each target that waiting for finality does not hold the rate back at a
/// quarter of a second of latency, as far as files go. One gateway gets as many as all nodes.
fn connections(rate: u32, targets: usize) -> usize {
    (rate as usize / 4 / targets.max(1)).clamp(16, 512)
}

/// The processes' use of resources up to a moment.
struct Sample {
    at: Instant,
    usage: Vec<Usage>,
}

impl Sample {
    fn of(pids: &[u32]) -> Self {
        Self {
            at: Instant::now(),
            usage: pids.iter().map(|pid| process::usage(*pid).unwrap_or_default()).collect(),
        }
    }

    /// The processors that all of them kept busy since an earlier moment.
    fn processors_since(&self, before: &Self) -> f64 {
        let used = self.usage.iter().zip(&before.usage);
        let used: f64 = used.map(|(now, before)| now.cpu_seconds - before.cpu_seconds).sum();
        used / self.at.duration_since(before.at).as_secs_f64()
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn connections_grow_with_the_rate_within_bounds() {
        assert_eq!(super::connections(1, 4), 16);
        assert_eq!(super::connections(1_000, 4), 62);
        assert_eq!(super::connections(1_000, 1), 250);
        assert_eq!(super::connections(1_000_000, 4), 512);
    }
}
