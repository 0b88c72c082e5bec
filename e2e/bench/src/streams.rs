//! Readers of the chain while it is decided. Half of them are slow, and a node is killed.
//!
//! The rule: every reader gets every record once and in order, whatever happens to its server.

use super::{
    Arguments, PAYLOAD, history,
    nodes::{COUNT, Nodes, Programs},
};
use anyhow::{Context, Result, ensure};
use cretoai_client::{Client, Credentials, api::RecordView};
use cretoai_e2e::{
    api::submit_to_any,
    figures::{bytes, seconds},
    load::{self, random_payload},
    process,
};
use std::{
    net::SocketAddr,
    path::Path,
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};
use tokio::task::JoinHandle;

/// The time that a slow reader takes for each record while the load lasts.
const SLOWLY: Duration = Duration::from_millis(50);
/// The time in which a payload is final, and in which any reader gets another record.
const PATIENCE: Duration = Duration::from_secs(60);

/// The facts that all readers share.
struct Shared {
    /// Whether payloads are still submitted.
    busy: AtomicBool,
    /// The sequence at which readers may stop.
    last: AtomicU64,
    /// The records that readers took, all together.
    taken: AtomicU64,
    /// The chain hash of each record from sequence 1 on, as the first reader got it.
    chain: Mutex<Vec<String>>,
}

impl Shared {
    /// Compares the next record of a reader with that of the others. Returns by how many records
    /// the reader is behind the first one.
    fn compare(&self, record: RecordView) -> Result<u64> {
        let mut chain = self.chain.lock().unwrap_or_else(PoisonError::into_inner);
        match chain.get(usize::try_from(record.sequence)? - 1) {
            Some(first) => ensure!(
                *first == record.chain_hash,
                "record {} has another chain hash than for another reader",
                record.sequence
            ),
            None => chain.push(record.chain_hash),
        }
        self.taken.fetch_add(1, Ordering::Relaxed);
        Ok(chain.len() as u64 - record.sequence)
    }
}

/// The account of one reader.
#[derive(Default)]
struct Read {
    records: u64,
    payloads: usize,
    /// The most records by which the reader was behind another one.
    lag: u64,
}

/// Reads from the first record on, at the servers in turn. Every record has to follow the one
/// before it.
async fn read(servers: Vec<String>, is_slow: bool, shared: Arc<Shared>) -> Result<Read> {
    let mut read = Read::default();
    let take = |data: &str| {
        let record: RecordView = serde_json::from_str(data)?;
        read.records += 1;
        let expected = read.records;
        ensure!(record.sequence == expected, "{} came instead of {expected}", record.sequence);
        read.payloads += record.payloads.len();
        read.lag = read.lag.max(shared.compare(record)?);
        if is_slow && shared.busy.load(Ordering::Relaxed) {
            tokio::task::block_in_place(|| std::thread::sleep(SLOWLY));
        }
        Ok(expected < shared.last.load(Ordering::Relaxed))
    };
    Client::new(&servers, &Credentials::default())?.follow(Some(1), None, take).await?;
    Ok(read)
}

/// Waits for a reader as long as any of them gets records. All together take `all`.
async fn finish(mut reader: JoinHandle<Result<Read>>, shared: &Shared, all: u64) -> Result<Read> {
    loop {
        let taken = shared.taken.load(Ordering::Relaxed);
        if let Ok(read) = tokio::time::timeout(PATIENCE, &mut reader).await {
            return read?;
        }
        let now = shared.taken.load(Ordering::Relaxed);
        ensure!(
            now > taken,
            "it does not get all records, and nobody got one for {} s",
            PATIENCE.as_secs()
        );
        println!("  the readers have {} % of their records", now * 100 / all);
    }
}

/// Has the chain decided under load, and kills a node in the middle.
async fn decide(
    arguments: &Arguments,
    nodes: &mut Nodes<'_>,
    targets: &[SocketAddr],
) -> Result<()> {
    let load = load::Arguments {
        targets: targets.to_vec(),
        rate: arguments.rates.first().copied().unwrap_or(500),
        warmup: 0,
        seconds: arguments.seconds,
        size: PAYLOAD,
        batch: 1,
        connections: 16,
        patience: 5,
    };
    let kills = async {
        tokio::time::sleep(Duration::from_secs(arguments.seconds.into()) / 2).await;
        nodes.lose_first().await
    };
    let (outcome, killed) = tokio::join!(load::drive(&load, load::Ids::Dropped, |_| {}), kills);
    killed?;
    let outcome = outcome?;
    println!("  {} of {} payloads were final in time", outcome.finalized, outcome.due);
    Ok(())
}

async fn follow(arguments: &Arguments, nodes: &mut Nodes<'_>) -> Result<()> {
    let origin = history::restore(nodes, arguments.records, drop).await?;
    nodes.give_birth(origin).await?;
    let targets = nodes.api_addresses();
    let shared = Arc::new(Shared {
        busy: AtomicBool::new(true),
        last: AtomicU64::new(u64::MAX),
        taken: AtomicU64::new(0),
        chain: Mutex::default(),
    });
    let readers: Vec<_> = (0..arguments.readers as usize)
        .map(|number| {
            let mut servers: Vec<_> =
                targets.iter().map(|target| format!("http://{target}")).collect();
            servers.rotate_left(number % targets.len());
            tokio::spawn(read(servers, number % 2 == 1, Arc::clone(&shared)))
        })
        .collect();
    decide(arguments, nodes, &targets).await?;
    shared.busy.store(false, Ordering::Relaxed);
    let ended = Instant::now();
    // The first payload names the last record. The second one wakes readers that have it already.
    let alive = targets.last().context("there is no node")?;
    let told = submit_to_any(*alive, &random_payload(PAYLOAD), PATIENCE).await?;
    let last = told.sequence.context("a final payload without a sequence")?;
    shared.last.store(last, Ordering::Relaxed);
    submit_to_any(*alive, &random_payload(PAYLOAD), PATIENCE).await?;

    let (mut payloads, mut lag) = (0, 0);
    for (number, reader) in readers.into_iter().enumerate() {
        let read = finish(reader, &shared, last * u64::from(arguments.readers)).await;
        let read = read.with_context(|| format!("reader {number}"))?;
        (payloads, lag) = (payloads.max(read.payloads), lag.max(read.lag));
    }
    let memory = nodes.pids().filter_map(process::usage).map(|usage| usage.peak).max();
    println!(
        "{} readers, every second one slow, and the node of {} killed: each has all {last} records \
         with {payloads} payloads, once and in order; a slow one was {lag} records behind, and all \
         were done {} after the load; the largest node took {}",
        arguments.readers,
        targets.first().context("there is no node")?,
        seconds(ended.elapsed()),
        bytes(memory.unwrap_or_default()),
    );
    Ok(())
}

/// Runs it once.
///
/// # Errors
/// A reader missed a record, got one twice, or got another chain.
pub async fn run(arguments: &Arguments, folder: &Path) -> Result<()> {
    let programs = Programs { node: &arguments.node, attacker: None };
    let mut nodes = Nodes::without_chain(programs, COUNT, folder)?;
    let result = follow(arguments, &mut nodes).await;
    let result = nodes.end(result).await;
    // After an error only the logs are of use, and the databases may have gigabytes.
    for index in 0..COUNT {
        std::fs::remove_dir_all(nodes.folder_of(index).join("db")).unwrap_or_default();
    }
    result.with_context(|| format!("the nodes' logs are in {}", folder.display()))
}
