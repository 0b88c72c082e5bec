//! What must not grow with the age of a chain, and how fast a new node replays one.

use super::{
    Bench, Release, TIMEOUT,
    backups::Bucket,
    lasting::file_sizes,
    middle, p99, server,
    table::{self, Bar},
    timed,
};
use crate::{
    history, lists,
    nodes::{self, Joined, Nodes, Programs, status},
};
use anyhow::{Context, Result, ensure};
use cretoai_e2e::{
    api::{API_PORT, Client, METRICS_PORT},
    figures::seconds,
    load::lines,
    process,
    progress::Progress,
};
use rand::{SeedableRng, rngs::SmallRng, seq::SliceRandom};
use std::net::SocketAddr;

const RESTARTS: usize = 5;

/// The figures of one chain.
struct Aged {
    files_per_million: f64,
    start_ms: f64,
    memory: f64,
    lookup_ms: f64,
    receipt_ms: f64,
}

/// Compares one node with a tenth of the records with one that has all. With `nightly`, both are
/// also backed up.
pub(super) async fn age(bench: &Bench<'_>, nightly: bool) -> Result<()> {
    let (node, total) = (bench.node(Release::New)?, bench.arguments.payloads);
    let sizes = [total.div_ceil(10), total];
    let [small, large] = sizes.map(|records| records.to_string());
    let bucket = if nightly { Some(Bucket::start(bench).await?) } else { None };
    let (mut chains, mut backups) = (Vec::new(), Vec::new());
    for records in sizes {
        let directory = bench.directory.join("chain");
        let mut nodes = Nodes::without_chain(Programs::honest(&node), 1, &directory)?;
        let measured = async {
            chains.push(aged(bench, &mut nodes, records).await?);
            if let [small_chain, large_chain] = &chains[..] {
                table::head("by the number of records", [&small, &large]);
                report([small_chain, large_chain]);
            }
            if let Some(bucket) = &bucket {
                // A failure is reported once the larger chain has been measured too.
                backups.push(bucket.nightly(&nodes).await);
            }
            Ok(())
        };
        let measured = measured.await;
        nodes.end(measured).await?;
    }
    let backups = backups.into_iter().collect::<Result<Vec<_>>>()?;
    if let [[small_ms, small_read], [large_ms, large_read]] = backups[..] {
        table::head("a nightly backup of the same growth, verified", [&small, &large]);
        table::ratio("time", [small_ms, large_ms], table::ms, Bar::AtMost(1.5));
        let read = [small_read, large_read];
        table::ratio("bytes read from the bucket", read, table::bytes, Bar::AtMost(1.5));
    }
    Ok(())
}

fn report(chains: [&Aged; 2]) {
    let (both, bar) = (|figure: fn(&Aged) -> f64| chains.map(figure), Bar::AtMost(1.5));
    let files = both(|chain| chain.files_per_million);
    table::beside("files per million records", files, table::whole, Bar::AtMost(100.0));
    table::ratio("start time after kill -9", both(|chain| chain.start_ms), table::ms, bar);
    table::ratio("memory after the lookups", both(|chain| chain.memory), table::bytes, bar);
    table::ratio("p99 of a lookup by id", both(|chain| chain.lookup_ms), table::ms, bar);
    table::ratio("p99 of a receipt", both(|chain| chain.receipt_ms), table::ms, bar);
}

fn port(port: u16) -> SocketAddr {
    SocketAddr::new(nodes::address(0), port)
}

async fn aged(bench: &Bench<'_>, nodes: &mut Nodes<'_>, records: u64) -> Result<Aged> {
    let (stride, mut seen, mut ids) =
        (records.div_ceil(2 * bench.arguments.bars.lookups), 0, vec![]);
    let sample = |id| {
        ids.extend((seen % stride == 0).then_some(id));
        seen += 1;
    };
    let origin = history::restore(nodes, records, sample).await?;
    nodes.give_birth(origin).await?;
    let server = server(port(API_PORT))?;
    let mut progress = Progress::new();
    // Background work that follows a restore would otherwise be measured too.
    while server.get("/v1/entries?topic=none", TIMEOUT).await?.is_passing() {
        progress.tell("waiting for the search index");
    }
    lists::compacted(port(METRICS_PORT)).await?;
    progress.done();
    // The first restart replays the log of the restore.
    nodes.restart(0).await?;
    let mut starts = Vec::new();
    for _ in 0..RESTARTS {
        starts.push(nodes.restart(0).await?.as_secs_f64() * 1_000.0);
    }
    ids.shuffle(&mut SmallRng::seed_from_u64(records));
    let (server, mut lookups, mut receipts) = (super::server(port(API_PORT))?, vec![], vec![]);
    for [first, second] in ids.as_chunks().0 {
        lookups.push(timed(&server, &format!("/v1/payloads/{first}")).await?);
        receipts.push(timed(&server, &format!("/v1/receipts/{second}")).await?);
    }
    let usage = nodes.pids().next().and_then(process::usage).context("the node has exited")?;
    let files = file_sizes(&nodes.folder_of(0))?;
    let aged = Aged {
        files_per_million: files.len() as f64 * 1e6 / records as f64,
        start_ms: middle(starts),
        memory: usage.resident as f64,
        lookup_ms: p99(lookups),
        receipt_ms: p99(receipts),
    };
    println!(
        "  {records} records: {} files, {} each, start {}, memory {}, p99 {} and {}",
        files.len(),
        table::bytes(files.iter().sum::<u64>() as f64 / records as f64),
        table::ms(aged.start_ms),
        table::bytes(aged.memory),
        table::ms(aged.lookup_ms),
        table::ms(aged.receipt_ms),
    );
    Ok(aged)
}

/// A new node of each release replays the same chain: first as the old release stored it, then
/// upgraded and compacted. The chain has one validator, because four decide too few records.
pub(super) async fn replay(bench: &Bench<'_>) -> Result<()> {
    let (old, new) = (bench.node(Release::Old)?, bench.node(Release::New)?);
    let records = bench.arguments.bars.replay_records;
    table::head(&format!("replay of {records} records by a new node"), ["old", "new"]);
    let mut nodes = Nodes::start(Programs::honest(&old), 1, &bench.directory).await?;
    let measured = async {
        let mut client = Client::new(port(API_PORT));
        for number in 0..records {
            client.submit(lines::line(number).into(), TIMEOUT).await?;
        }
        ensure!(status(0).await?.sequence >= records, "payloads shared a record");
        let before = replays(bench, &nodes).await?;
        nodes.upgrade(Programs::honest(&new)).await?;
        nodes.compact().await?;
        nodes.restart_all().await?;
        Ok([before, replays(bench, &nodes).await?])
    };
    let measured = measured.await;
    let rates = nodes.end(measured).await?;
    table::ratio("records/s, once connected", rates, table::whole, Bar::AtLeast(5.0));
    Ok(())
}

/// The median rate in records per second.
async fn replays(bench: &Bench<'_>, nodes: &Nodes<'_>) -> Result<f64> {
    let mut rates = Vec::new();
    for _ in 0..bench.arguments.runs {
        let Joined { took, records_per_second } = nodes.join().await?;
        println!("  {records_per_second:.0} records/s; with connecting, {}", seconds(took));
        rates.push(records_per_second);
    }
    Ok(middle(rates))
}
