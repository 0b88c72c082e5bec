//! The performance bars, mostly as ratios within one run: against an earlier release, against etcd,
//! or of a large chain against a small one.
//!
//! Both sides of a ratio get the same load generator and take turns. A missed bar is a result, not
//! an error, and a part that fails does not stop the others.

mod age;
mod backfill;
mod backups;
mod before;
mod cpu;
mod entries;
mod events;
mod history;
mod lasting;
mod receipts;
mod replacement;
mod scale;
mod search;
pub(super) mod table;
mod writes;

use super::{
    Arguments, describe, measure,
    nodes::{Nodes, Programs},
    report::Run,
};
use anyhow::{Context, Result, ensure};
use cretoai_client::{Credentials, Server};
use cretoai_e2e::figures::{median, percentile, seconds};
use std::{
    net::SocketAddr,
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

/// The timeout of one request.
const TIMEOUT: Duration = Duration::from_secs(30);

/// The table of all benchmarks.
#[derive(clap::ValueEnum, Clone, Copy, Debug, PartialEq, Eq)]
pub enum Part {
    /// Searches among --payloads entries, also against the old binaries.
    Search,
    /// Latency and cost at each of --rates.
    Rates,
    /// The specification's figures, with three nodes and with four.
    Specification,
    /// Throughput and p99 at each of --rates, at the nodes and through a gateway, and overload.
    WriteCurve,
    /// Single requests at --high-rate through a gateway, for four times --seconds.
    WriteSustained,
    /// CPU per write through a gateway, against the nodes' own and the old binaries.
    WriteCost,
    /// The backfill of --store-mb against its replay, under --low-rate.
    Backfill,
    /// Creto, etcd and CometBFT in turn, from --others.
    Compare,
    /// The cost to clients of a member that floods forged votes.
    Flood,
    /// What a client notices when strangers attack its node.
    Strangers,
    /// Many readers, half of them slow, while a node is killed.
    Streams,
    /// The time until a killed node has caught up.
    Restart,
    /// Lists and lookups in a large store, and the time to open it.
    Lists,
    /// Backups of a ledger, and a restore.
    Backup,
    /// p50, p99 and CPU at --low-rate, against the old binaries.
    Latency,
    /// CPU per plain request at --high-rate, against the old binaries.
    Cpu,
    /// The peak with batches, against the old binaries.
    Peak,
    /// The highest rate of plain requests on four nodes, against the old binaries.
    Plain,
    /// The highest rate of submit calls on three nodes, against the old binaries.
    Submit,
    /// Latency with a faulty validator, also against the old binaries.
    Faults,
    /// Bytes and CPU per decision, for each of --validators.
    Validators,
    /// Bytes and p50 at --low-rate under protocol 2, with its fast path, against protocol 1.
    FastPath,
    /// Bytes per payload with a decision budget.
    Budget,
    /// Finality for each of --delays.
    Distance,
    /// The peak of the intake against that of the batch route.
    Intake,
    /// Extracts of a hundredth and a tenth of --payloads entries.
    Entries,
    /// Lasting bytes per payload at each of --rates, and in --etcd.
    Bytes,
    /// The wait for a receipt on a quiet chain, and its size after --epochs.
    Receipts,
    /// Replay of --replay-records by a new node, against the old binaries.
    Replay,
    /// A chain of --payloads records against one with a tenth of them.
    Age,
    /// Replacing a validator under --low-rate, with --payloads records against a tenth of them.
    Replacement,
    /// As age, and nightly backups of both chains.
    Nightly,
    /// The p99 at --low-rate with continuous archiving against without.
    Archiving,
    /// An extract of --payloads entries from the bucket against the same from nodes.
    Bucket,
}

/// The settings of the bars.
#[derive(clap::Args, Clone, Debug)]
pub struct Options {
    /// The benchmarks to run, in this order.
    #[arg(long = "bars", value_enum, value_delimiter = ',', default_value = "rates")]
    pub parts: Vec<Part>,
    /// The directory with the binaries of an earlier release.
    #[arg(long, env = "CRETO_OLD_BINARIES", value_name = "DIRECTORY")]
    old_binaries: Option<PathBuf>,
    /// Payloads per second at which latency is compared.
    #[arg(long, default_value_t = 1_000)]
    low_rate: u32,
    /// Payloads per second at which CPU is compared, and at which searches for a rate start.
    #[arg(long, default_value_t = 10_000)]
    high_rate: u32,
    /// Cluster sizes.
    #[arg(long, value_delimiter = ',', default_values_t = [4, 7, 10, 16])]
    validators: Vec<usize>,
    /// One-way delays, in milliseconds.
    #[arg(long, value_delimiter = ',', default_values_t = [30, 75])]
    delays: Vec<u32>,
    /// Requests of each kind of lookup.
    #[arg(long, default_value_t = 2_000, value_parser = clap::value_parser!(u64).range(1..))]
    lookups: u64,
    /// Seconds of load at each rate, before lasting bytes are measured.
    #[arg(long, default_value_t = 60, value_parser = clap::value_parser!(u32).range(2..))]
    lasting_seconds: u32,
    /// Payloads between two nightly backups; the default is a day at 10/s.
    #[arg(long, default_value_t = 864_000)]
    growth: u32,
    /// Epochs before a receipt is measured.
    #[arg(long, default_value_t = 48)]
    epochs: u64,
    /// Records that a new node replays.
    #[arg(long, default_value_t = 20_000)]
    replay_records: u64,
    /// The directory with etcd and, optionally, CometBFT.
    #[arg(long, value_name = "DIRECTORY", default_value = "target/compare")]
    others: PathBuf,
    /// The binary of etcd.
    #[arg(long, value_name = "FILE")]
    etcd: Option<PathBuf>,
    /// The script that starts an S3 server.
    #[arg(long, value_name = "FILE", default_value = "scripts/lib/s3-server")]
    s3_server: PathBuf,
}

/// Measures the chosen parts.
///
/// # Errors
/// A part could not be measured.
pub async fn run(arguments: &Arguments, directory: &Path) -> Result<()> {
    let mut failed = Vec::new();
    for part in &arguments.bars.parts {
        let bench = Bench { arguments, directory: directory.join(format!("{part:?}")) };
        std::fs::remove_dir_all(&bench.directory).unwrap_or_default();
        let began = Instant::now();
        let (scratch, options) = (&bench.directory, &arguments.bars);
        let result = match part {
            Part::Search => search::run(&bench).await,
            Part::Rates => crate::run_rates(arguments, scratch).await,
            Part::Specification => crate::specification::run(arguments, scratch).await,
            Part::WriteCurve => writes::curve(&bench).await,
            Part::WriteSustained => writes::sustained(&bench).await,
            Part::WriteCost => writes::cost(&bench).await,
            Part::Backfill => backfill::run(&bench).await,
            Part::Compare => crate::compare::run(arguments, &options.others, scratch).await,
            Part::Flood => {
                crate::flood::run(arguments, &bench.binary("cretoai-byzantine"), scratch).await
            }
            Part::Strangers => crate::strangers::run(arguments, scratch).await,
            Part::Streams => crate::streams::run(arguments, scratch).await,
            Part::Restart => crate::restart::run(arguments, scratch).await,
            Part::Lists => crate::lists::run(arguments, scratch).await,
            Part::Backup => crate::backup::run(arguments, &options.s3_server, scratch).await,
            Part::Latency => before::latency(&bench).await,
            Part::Cpu => before::cpu(&bench).await,
            Part::Peak => before::peak(&bench).await,
            Part::Plain => before::plain(&bench).await,
            Part::Submit => before::submit(&bench).await,
            Part::Faults => before::faults(&bench).await,
            Part::Validators => scale::validators(&bench).await,
            Part::FastPath => scale::fast_path(&bench).await,
            Part::Budget => scale::budget(&bench).await,
            Part::Distance => scale::distance(&bench).await,
            Part::Intake => entries::intake(&bench).await,
            Part::Entries => entries::extracts(&bench).await,
            Part::Bytes => lasting::bytes(&bench).await,
            Part::Receipts => receipts::receipts(&bench).await,
            Part::Replay => age::replay(&bench).await,
            Part::Replacement => replacement::replacement(&bench).await,
            Part::Age => age::age(&bench, false).await,
            Part::Nightly => age::age(&bench, true).await,
            Part::Bucket => history::history(&bench).await,
            Part::Archiving => backups::archiving(&bench).await,
        };
        match result {
            Ok(()) => std::fs::remove_dir_all(&bench.directory).unwrap_or_default(),
            Err(error) => {
                println!("{part:?} failed: {error:#}; see {}", bench.directory.display());
                failed.push(part);
            }
        }
        println!("  {part:?} took {}", seconds(began.elapsed()));
    }
    ensure!(failed.is_empty(), "these parts could not be measured: {failed:?}");
    Ok(())
}

/// The release whose nodes run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Release {
    Old,
    New,
}

/// The settings and the scratch directory of a part.
struct Bench<'a> {
    arguments: &'a Arguments,
    directory: PathBuf,
}

impl Bench<'_> {
    /// A binary that was built with the node.
    fn binary(&self, name: &str) -> PathBuf {
        self.arguments.node.with_file_name(name)
    }

    fn node(&self, release: Release) -> Result<PathBuf> {
        if release == Release::New {
            return Ok(self.arguments.node.clone());
        }
        let old = self.arguments.bars.old_binaries.as_ref();
        let old = old.context("set CRETO_OLD_BINARIES to the binaries of an earlier release")?;
        Ok(old.join("cretoai-node"))
    }

    /// One run of a load on a new chain.
    async fn fresh(
        &self,
        release: Release,
        count: usize,
        load: &Arguments,
        rate: u32,
    ) -> Result<Run> {
        let node = self.node(release)?;
        let mut nodes = Nodes::start(Programs::honest(&node), count, &self.directory).await?;
        let run = measure(load, rate, &nodes, &nodes.api_addresses()).await;
        let run = nodes.end(run).await?;
        let offered = if load.shape.saturate { "closed loop".into() } else { format!("{rate}/s") };
        println!("  {release:?}, {offered}: {}", describe(&run));
        Ok(run)
    }

    /// Measures both releases in turn. Returns the medians of each figure, the old one first.
    /// Without old binaries, their figures are missing.
    async fn interleaved<const N: usize>(
        &self,
        mut one: impl AsyncFnMut(Release) -> Result<[f64; N]>,
    ) -> Result<[[f64; 2]; N]> {
        let mut runs = [Vec::new(), Vec::new()];
        let mut order = [Release::Old, Release::New];
        for _ in 0..self.arguments.runs {
            for release in order.into_iter().filter(|release| self.node(*release).is_ok()) {
                runs[release as usize].push(one(release).await?);
            }
            order.reverse();
        }
        Ok(std::array::from_fn(|nth| {
            runs.each_ref().map(|runs| middle(runs.iter().map(|figures| figures[nth])))
        }))
    }
}

fn middle(values: impl IntoIterator<Item = f64>) -> f64 {
    median(&values.into_iter().collect::<Vec<_>>()).unwrap_or(f64::NAN)
}

/// A latency that too many failures left undefined is slower than all others.
fn slowest(latency: Option<f64>) -> f64 {
    latency.unwrap_or(f64::INFINITY)
}

fn elapsed_ms(since: Instant) -> f64 {
    since.elapsed().as_secs_f64() * 1_000.0
}

fn server(address: SocketAddr) -> Result<Server> {
    Ok(Server::new(&format!("http://{address}"), &Credentials::default())?)
}

fn p99(mut times: Vec<f64>) -> f64 {
    times.sort_by(f64::total_cmp);
    slowest(percentile(&times, 99.0))
}

/// The milliseconds that a successful GET takes.
async fn timed(server: &Server, path: &str) -> Result<f64> {
    let began = Instant::now();
    server.get(path, TIMEOUT).await?.success().with_context(|| format!("GET {path}"))?;
    Ok(elapsed_ms(began))
}
