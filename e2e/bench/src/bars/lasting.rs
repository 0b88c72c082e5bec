//! The bytes that a payload keeps on a node, in a backup and in etcd.
//!
//! A short and a long run of real nodes give two points. The slope between them is the cost of a
//! payload, and the rest is the fixed size of a data directory.

use super::{
    Bench, Release,
    scale::sent_bytes,
    table::{self, Bar},
};
use crate::{
    Arguments, backup, client, compare, measure,
    nodes::{COUNT, Nodes, Programs, patiently, status},
    observe,
};
use anyhow::{Context, Result, ensure};
use cretoai_bucket::repository::Repository;
use cretoai_e2e::{
    api::{Client, metric},
    load::{Route, Shape},
};
use object_store::memory::InMemory;
use std::{fs, path::Path, sync::Arc};

/// The lines that etcd gets at most. Its size per line does not depend on the rate.
const ETCD_LINES: u32 = 10_000;

/// The lengths of all files below a directory.
pub(super) fn file_sizes(directory: &Path) -> Result<Vec<u64>> {
    let mut sizes = Vec::new();
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        // The node's standard output is redirected to `log`. A running node deletes files.
        match entry.metadata() {
            Ok(metadata) if metadata.is_dir() => sizes.extend(file_sizes(&entry.path())?),
            Ok(metadata) if entry.file_name() != "log" => sizes.push(metadata.len()),
            _ => {}
        }
    }
    Ok(sizes)
}

/// The totals of one run.
#[derive(Default)]
struct Totals {
    payloads: f64,
    records: f64,
    /// The mean of the nodes' data directories.
    disk: f64,
    backup: f64,
    sent: f64,
}

pub(super) async fn bytes(bench: &Bench<'_>) -> Result<()> {
    let seconds = bench.arguments.bars.lasting_seconds;
    for &rate in &bench.arguments.rates {
        let title = format!("{rate} log lines/s for {seconds} s, after db compact");
        table::head(&title, ["", "bytes"]);
        let short = totals(bench, rate, seconds.div_ceil(6)).await?;
        let long = totals(bench, rate, seconds).await?;
        let slope = |total: fn(&Totals) -> f64| {
            (total(&long) - total(&short)) / (long.payloads - short.payloads)
        };
        let (disk_bar, backup_bar) = match rate {
            10 => (Bar::AtMost(700.0), Bar::AtMost(550.0)),
            1_000 => (Bar::AtMost(350.0), Bar::None),
            _ => (Bar::None, Bar::None),
        };
        let disk = slope(|run| run.disk);
        for (name, value, bar) in [
            ("data directory: each further payload", disk, disk_bar),
            ("data directory: fixed part", long.disk - disk * long.payloads, Bar::None),
            ("data directory: all of it, per payload", long.disk / long.payloads, Bar::None),
            ("backup: each further payload", slope(|run| run.backup), backup_bar),
            ("backup: all of it, per payload", long.backup / long.payloads, Bar::None),
            ("sent by all nodes, per payload", long.sent / long.payloads, Bar::None),
        ] {
            table::figure(name, value, table::bytes, bar);
        }
        let batching = long.payloads / long.records;
        table::figure("payloads per record", batching, table::decimal, Bar::None);
    }
    let Some(program) = &bench.arguments.bars.etcd else { return Ok(()) };
    table::head("the same lines in etcd", ["", "bytes"]);
    let per_line = etcd(bench, program).await?;
    table::figure(
        "database, without its WAL: each further line",
        per_line,
        table::bytes,
        Bar::None,
    );
    Ok(())
}

fn log_lines(arguments: &Arguments, route: Route, seconds: u32) -> Arguments {
    let shape = Shape { route, lines: true, saturate: false };
    Arguments { shape, warmup: 0, seconds, batch: 1, ..arguments.clone() }
}

async fn totals(bench: &Bench<'_>, rate: u32, seconds: u32) -> Result<Totals> {
    let node = bench.node(Release::New)?;
    let mut nodes = Nodes::start(Programs::honest(&node), COUNT, &bench.directory).await?;
    let measured = async {
        let load = log_lines(bench.arguments, Route::Payloads, seconds);
        let (first, sent) = (status(0).await?.sequence, sent_bytes(&nodes).await?);
        let outcome = measure(&load, rate, &nodes, &nodes.api_addresses()).await?.outcome;
        ensure!(outcome.finalized == outcome.due, "not all payloads are final: {outcome:?}");
        let mut totals = Totals {
            payloads: outcome.finalized as f64,
            records: (status(0).await?.sequence - first) as f64,
            sent: sent_bytes(&nodes).await? - sent,
            ..Totals::default()
        };
        nodes.compact().await?;
        for index in 0..COUNT {
            let sizes = file_sizes(&nodes.folder_of(index))?;
            totals.disk += sizes.iter().sum::<u64>() as f64 / COUNT as f64;
        }
        nodes.restart_all().await?;
        let chain = nodes.chain_id()?;
        let repository = Repository::new(Arc::new(InMemory::new()), "memory", "bench", chain, None);
        totals.backup = match backup::make(&nodes, &repository, chain).await {
            Ok((created, _)) => created.size as f64,
            Err(error) => {
                println!("  the backup failed: {error:#}");
                f64::NAN
            }
        };
        Ok(totals)
    };
    let measured = measured.await;
    nodes.end(measured).await
}

/// The bytes by which a line grows the database of an etcd member.
async fn etcd(bench: &Bench<'_>, program: &Path) -> Result<f64> {
    let directory = bench.directory.join("etcd");
    fs::create_dir_all(&directory)?;
    let (_members, targets) = (compare::start_etcd(program, &directory)?, compare::etcd_clients());
    for target in &targets {
        patiently(|| compare::ready("etcd", *target)).await?;
    }
    let first = *targets.first().context("etcd has no members")?;
    let size = async || {
        // etcd commits its database every 100 ms.
        tokio::time::sleep(std::time::Duration::from_millis(300)).await;
        let body = Client::new(first).get("/metrics").await?.success()?.body;
        let name = "etcd_mvcc_db_total_size_in_use_in_bytes";
        anyhow::Ok(metric(&String::from_utf8_lossy(&body), name, ""))
    };
    let (before, rate) = (size().await?, bench.arguments.bars.low_rate);
    let seconds = bench.arguments.seconds.min(ETCD_LINES.div_ceil(rate.max(1)));
    let load = log_lines(bench.arguments, Route::Etcd, seconds);
    let outcome =
        observe(&load, rate, client(&load, rate, &targets)?, &[], &directory).await?.outcome;
    ensure!(outcome.finalized == outcome.due, "etcd did not store all lines: {outcome:?}");
    Ok((size().await? - before) / outcome.finalized as f64)
}
