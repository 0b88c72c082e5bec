//! How soon a replaced validator votes, and what its backfill costs the clients.
//!
//! Most records are restored, because deciding millions takes hours. The chain then runs under load
//! until it serves a snapshot, so the backfill covers both kinds. Only its start is measured.

use super::{
    Bench, TIMEOUT, elapsed_ms, middle, server, slowest,
    table::{self, Bar},
};
use crate::{
    PAYLOAD, history,
    nodes::{COUNT, Nodes, Programs, Setup},
};
use anyhow::{Result, bail, ensure};
use cretoai_control::report::NodeReport;
use cretoai_e2e::load;
use std::time::{Duration, Instant};

/// A snapshot is taken every 30 s, and served 61 s later.
pub(super) const SNAPSHOT_AGE: Duration = Duration::from_secs(100);
const REPLACEMENT_TIMEOUT_SECONDS: u32 = 600;
/// The measurement of a backfill ends after this time, or after so many records.
const BACKFILL_TIME: Duration = Duration::from_secs(45);
const BACKFILL_RECORDS: u64 = 1_000_000;

struct Replaced {
    votes_ms: f64,
    /// The median p99 of the windows before the replacement, and of those during the backfill.
    p99_ms: [f64; 2],
}

pub(super) async fn replacement(bench: &Bench<'_>) -> Result<()> {
    let run = async |records: u64| {
        let programs = Programs::honest(&bench.arguments.node);
        // Merging the restored segments would give each node a copy of its own.
        let setup = Setup { storage: "segment_mb = 16".into(), ..Setup::default() };
        let mut nodes = Nodes::empty(programs, setup, COUNT, &bench.directory)?;
        let replaced = replace(bench, &mut nodes, records).await;
        nodes.end(replaced).await
    };
    let (few, many) = (bench.arguments.payloads.div_ceil(10), bench.arguments.payloads);
    let (small, large, bar) = (run(few).await?, run(many).await?, Bar::AtMost(1.5));
    table::head("replacing a validator, by records", [&few.to_string(), &many.to_string()]);
    table::ratio("time until it votes", [small.votes_ms, large.votes_ms], table::ms, bar);
    table::head("clients of the larger chain", ["before", "backfill"]);
    table::ratio("p99", large.p99_ms, table::ms, bar);
    Ok(())
}

/// Starts a chain that continues so many records. Indexing them would slow down the baseline, so
/// the first node does it beforehand, for all.
async fn prepare(nodes: &mut Nodes<'_>, records: u64) -> Result<()> {
    let origin = history::restore_once(nodes, records, BACKFILL_RECORDS).await?;
    nodes.give_birth(origin).await?;
    let all = nodes.api_addresses();
    let indexed = async |index: usize| {
        while server(all[index])?.get("/v1/entries?topic=none", TIMEOUT).await?.is_passing() {
            tokio::time::sleep(Duration::from_millis(500)).await;
        }
        anyhow::Ok(())
    };
    for index in 1..COUNT {
        nodes.kill(index).await?;
    }
    indexed(0).await?;
    nodes.clone_first("search-index").await?;
    nodes.ready().await?;
    for index in 0..COUNT {
        indexed(index).await?;
    }
    Ok(())
}

async fn replace(bench: &Bench<'_>, nodes: &mut Nodes<'_>, records: u64) -> Result<Replaced> {
    let began = Instant::now();
    prepare(nodes, records).await?;
    println!("  {records} records: restored and indexed in {:.0?}", began.elapsed());
    let all = nodes.api_addresses();
    let p99 = async |count: usize, seconds: u32| {
        let load = load::Arguments {
            targets: all[..count].to_vec(),
            rate: bench.arguments.bars.low_rate,
            warmup: 0,
            seconds,
            size: PAYLOAD,
            batch: 1,
            connections: 64,
            patience: 5,
        };
        anyhow::Ok(slowest(load::drive(&load, load::Ids::Dropped, |_| ()).await?.p99_ms))
    };
    let (began, window) = (Instant::now(), bench.arguments.seconds);
    let (mut before, mut during) = (Vec::new(), Vec::new());
    while began.elapsed() < SNAPSHOT_AGE {
        before.push(p99(COUNT, window).await?);
    }
    let began = Instant::now();
    tokio::select! {
        replaced = nodes.replace_last() => replaced?,
        ended = p99(COUNT - 1, REPLACEMENT_TIMEOUT_SECONDS) => bail!("the load ended: {ended:?}"),
    }
    let (votes_ms, new) = (elapsed_ms(began), server(all[COUNT - 1])?);
    let report = async || anyhow::Ok(new.get("/v1/status", TIMEOUT).await?.json::<NodeReport>()?);
    let (began, first) = (Instant::now(), report().await?.status.first);
    let copied = loop {
        during.push(p99(COUNT, window).await?);
        let NodeReport { status, missing_records, .. } = report().await?;
        ensure!(missing_records.is_none(), "the backfill ended at record {}", status.first);
        let copied = first.saturating_sub(status.first);
        if status.first == 1 || copied >= BACKFILL_RECORDS || began.elapsed() >= BACKFILL_TIME {
            break copied;
        }
    };
    ensure!(copied > 0, "nothing was backfilled; the node starts at record {first}");
    println!("  backfilled {:.0} records/s", copied as f64 / began.elapsed().as_secs_f64());
    println!("  p99 before {before:.0?} ms, during {during:.0?} ms");
    Ok(Replaced { votes_ms, p99_ms: [before, during].map(middle) })
}
