//! The bytes per second of a backfill, against those of a replay of the same chain.

use super::{
    Bench, TIMEOUT,
    replacement::SNAPSHOT_AGE,
    server, slowest,
    table::{self, Bar},
};
use crate::{
    PAYLOAD,
    nodes::{COUNT, Nodes, Programs, patiently},
};
use anyhow::{Context, Result, ensure};
use cretoai_control::report::NodeReport;
use cretoai_e2e::load;
use std::{
    cell::Cell,
    net::SocketAddr,
    time::{Duration, Instant},
};
use tokio::time::{sleep, timeout};

/// The rate and the size of the payloads that fill the chain.
const FILL: (u32, usize) = (200, 64 << 10);
/// The load runs in windows of this many seconds, each with its own p99.
const WINDOW_SECONDS: u32 = 3;
const BACKFILL_TIMEOUT: Duration = Duration::from_secs(1_800);

pub(super) async fn run(bench: &Bench<'_>) -> Result<()> {
    let programs = Programs::honest(&bench.arguments.node);
    let mut nodes = Nodes::start(programs, COUNT, &bench.directory).await?;
    let measured = measure(bench, &mut nodes).await;
    nodes.end(measured).await
}

/// Returns the time from a node's snapshot until it has all older records.
async fn time_backfill(node: SocketAddr) -> Result<Duration> {
    let node = server(node)?;
    let report = async || anyhow::Ok(node.get("/v1/status", TIMEOUT).await?.json::<NodeReport>()?);
    patiently(|| async { report().await?.backfill.context("the node took no snapshot") }).await?;
    let began = Instant::now();
    while report().await?.backfill.is_some() {
        sleep(Duration::from_millis(100)).await;
    }
    ensure!(report().await?.missing_records.is_none(), "the backfill gave records up");
    Ok(began.elapsed())
}

async fn measure(bench: &Bench<'_>, nodes: &mut Nodes<'_>) -> Result<()> {
    let (all, stored, worst_p99) = (nodes.api_addresses(), Cell::new(0.0), Cell::new(f64::NAN));
    let window = async |(rate, size): (u32, usize)| {
        let (targets, seconds) = (all[..COUNT - 1].to_vec(), WINDOW_SECONDS);
        let (warmup, batch, connections, patience) = (0, 1, 128, 5);
        let load =
            load::Arguments { targets, rate, warmup, seconds, size, batch, connections, patience };
        let outcome = load::drive(&load, load::Ids::Dropped, |_| ()).await?;
        ensure!(outcome.finalized > 0, "nothing became final");
        stored.set(stored.get() + outcome.finalized as f64 * size as f64);
        worst_p99.set(worst_p99.get().max(slowest(outcome.p99_ms)));
        Ok(())
    };
    while stored.get() < (bench.arguments.store_mb << 20) as f64 {
        window(FILL).await?;
    }
    // Only these bytes are sure to lie before the snapshot.
    let filled = stored.get();
    let background = async {
        loop {
            if let Err(error) = window((bench.arguments.bars.low_rate, PAYLOAD)).await {
                break error;
            }
        }
    };
    let rates = async {
        sleep(SNAPSHOT_AGE).await;
        let took = nodes.join().await?.took;
        let replay = stored.get() / took.as_secs_f64();
        // The window that saw the replay must end first.
        sleep(Duration::from_secs((WINDOW_SECONDS + 1).into())).await;
        worst_p99.set(f64::NAN);
        let ((), took) = tokio::try_join!(nodes.replace_last(), time_backfill(all[COUNT - 1]))?;
        anyhow::Ok([replay, filled / took.as_secs_f64()])
    };
    let rates = tokio::select! {
        rates = timeout(BACKFILL_TIMEOUT, rates) => rates??,
        error = background => return Err(error),
    };
    table::head("a new node copies the chain", ["replay", "backfill"]);
    table::ratio("bytes of payloads per second", rates, table::bytes, Bar::AtLeast(0.5));
    table::figure(
        "worst p99 during the replacement",
        worst_p99.get(),
        table::ms,
        Bar::AtMost(500.0),
    );
    Ok(())
}
