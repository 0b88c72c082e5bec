//! How soon a replaced validator votes, and what its backfill costs the clients.
//!
//! Most records are restored, because deciding millions takes hours. The chain then runs under load
//! until it serves a snapshot, so the backfill covers both kinds.

use super::{
    Bench, TIMEOUT, elapsed_ms, middle, server, slowest,
    table::{self, Bar},
};
use crate::{
    PAYLOAD, history,
    nodes::{COUNT, Nodes, Programs},
};
use anyhow::{Result, bail, ensure};
use cretoai_control::report::NodeReport;
use cretoai_e2e::load;
use std::time::{Duration, Instant};

/// A snapshot is taken every 30 s, and served 61 s later.
const SNAPSHOT_AGE: Duration = Duration::from_secs(100);
const REPLACEMENT_TIMEOUT_SECONDS: u32 = 600;
const STALL_TIMEOUT: Duration = Duration::from_secs(600);

struct Replaced {
    votes_ms: f64,
    complete_ms: f64,
    /// The median p99 of the windows before the replacement, and of those during the backfill.
    p99_ms: [f64; 2],
}

pub(super) async fn replacement(bench: &Bench<'_>) -> Result<()> {
    let run = async |records: u64| {
        let programs = Programs::honest(&bench.arguments.node);
        let mut nodes = Nodes::without_chain(programs, COUNT, &bench.directory)?;
        let replaced = replace(bench, &mut nodes, records).await;
        nodes.end(replaced).await
    };
    let (few, many) = (bench.arguments.payloads.div_ceil(10), bench.arguments.payloads);
    let (small, large, bar) = (run(few).await?, run(many).await?, Bar::AtMost(1.5));
    table::head("replacing a validator, by records", [&few.to_string(), &many.to_string()]);
    table::ratio("time until it votes", [small.votes_ms, large.votes_ms], table::ms, bar);
    let complete = [small.complete_ms, large.complete_ms];
    table::ratio("time until its history is complete", complete, table::ms, Bar::None);
    table::head("clients of the larger chain", ["before", "backfill"]);
    table::ratio("p99", large.p99_ms, table::ms, bar);
    Ok(())
}

async fn replace(bench: &Bench<'_>, nodes: &mut Nodes<'_>, records: u64) -> Result<Replaced> {
    let origin = history::restore(nodes, records, drop).await?;
    nodes.give_birth(origin).await?;
    let all = nodes.api_addresses();
    for address in &all {
        // Indexing the restored records would otherwise slow down the baseline.
        while server(*address)?.get("/v1/entries?topic=none", TIMEOUT).await?.is_passing() {
            tokio::time::sleep(Duration::from_millis(500)).await;
        }
    }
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
    let mut progress = (None, Instant::now());
    loop {
        let NodeReport { status, backfill, .. } = new.get("/v1/status", TIMEOUT).await?.json()?;
        if backfill.is_none() {
            ensure!(status.first == 1, "the backfill ended at record {}", status.first);
            println!("  {records} records: p99 before {before:.0?} ms, during {during:.0?} ms");
            let p99_ms = [before, during].map(middle);
            return Ok(Replaced { votes_ms, complete_ms: elapsed_ms(began), p99_ms });
        }
        if backfill != progress.0 {
            progress = (backfill, Instant::now());
        }
        ensure!(progress.1.elapsed() < STALL_TIMEOUT, "the backfill stalls at {backfill:?}");
        during.push(p99(COUNT, window).await?);
    }
}
