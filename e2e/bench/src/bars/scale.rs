//! Traffic and CPU as a cluster grows, and latency over distance.

use super::{
    Bench, Release, middle, slowest,
    table::{self, Bar},
};
use crate::{
    Arguments, Sample, describe, measure,
    nodes::{COUNT, Nodes, Programs, Setup, status},
    relay::Relay,
};
use anyhow::{Result, ensure};
use cretoai_e2e::{
    api::{Client, METRICS_PORT, metric},
    load::Shape,
};
use std::time::Duration;

/// Payloads per second at which each has a decision of its own.
const SPARSE: u32 = 5;
/// Payloads per second at which decisions follow each other without a pause.
const STEADY: u32 = 100;

/// The bytes of the frames that all nodes have given to QUIC.
pub(super) async fn sent_bytes(nodes: &Nodes<'_>) -> Result<f64> {
    let mut sent = 0.0;
    for address in nodes.addresses(METRICS_PORT) {
        let body = Client::new(address).get("/metrics").await?.success()?.body;
        sent += metric(&String::from_utf8_lossy(&body), "cretoai_sent_frame_bytes_total", "");
    }
    Ok(sent)
}

/// What all nodes together spent on a load of log lines.
struct Cost {
    bytes: f64,
    cpu_ms: f64,
    decisions: f64,
    payloads: f64,
    p50_ms: f64,
}

async fn cost(arguments: &Arguments, nodes: &Nodes<'_>, rate: u32) -> Result<Cost> {
    let (targets, pids) = (nodes.api_addresses(), nodes.pids().collect::<Vec<_>>());
    let shape = Shape { lines: true, ..Shape::default() };
    let load = |seconds| Arguments { shape, warmup: 0, seconds, ..arguments.clone() };
    // The counters cover a whole load, so the warm-up is a load of its own.
    measure(&load(arguments.warmup.max(1)), rate, nodes, &targets).await?;
    let (sequence, sent) = (status(0).await?.sequence, sent_bytes(nodes).await?);
    let before = Sample::of(&pids);
    let outcome = measure(&load(arguments.seconds), rate, nodes, &targets).await?.outcome;
    let cpu_ms = Sample::of(&pids).processors_since(&before) * super::elapsed_ms(before.at);
    ensure!(outcome.finalized == outcome.due, "not all payloads are final: {outcome:?}");
    Ok(Cost {
        bytes: sent_bytes(nodes).await? - sent,
        cpu_ms,
        decisions: (status(0).await?.sequence - sequence) as f64,
        payloads: outcome.finalized as f64,
        p50_ms: slowest(outcome.p50_ms),
    })
}

pub(super) async fn validators(bench: &Bench<'_>) -> Result<()> {
    table::head(&format!("all nodes together, {SPARSE} payloads/s"), ["old", "new"]);
    for &count in &bench.arguments.bars.validators {
        let one = async |release| {
            let node = bench.node(release)?;
            let mut nodes = Nodes::start(Programs::honest(&node), count, &bench.directory).await?;
            let cost = cost(bench.arguments, &nodes, SPARSE).await;
            let cost = nodes.end(cost).await?;
            Ok([cost.bytes, cost.cpu_ms, cost.payloads].map(|total| total / cost.decisions))
        };
        let [bytes, cpu, payloads] = bench.interleaved(one).await?;
        // 0.6 of the 137 kB and 3.0 MB that protocol 1 sends.
        let bar = match count {
            4 => Bar::AtMost(82_200.0),
            16 => Bar::AtMost(1_800_000.0),
            _ => Bar::None,
        };
        table::beside(&format!("n = {count}: bytes sent per decision"), bytes, table::bytes, bar);
        table::beside(&format!("n = {count}: CPU per decision"), cpu, table::ms, Bar::None);
        let name = format!("n = {count}: payloads per decision");
        table::beside(&name, payloads, table::decimal, Bar::None);
    }
    Ok(())
}

/// The fast path is worth its rules if it lowers the p50 or the bytes by a quarter.
pub(super) async fn fast_path(bench: &Bench<'_>) -> Result<()> {
    let (node, rate) = (bench.node(Release::New)?, bench.arguments.bars.low_rate);
    table::head(&format!("{rate} payloads/s, four nodes"), ["protocol 1", "protocol 2"]);
    let mut costs = [Vec::new(), Vec::new()];
    for _ in 0..bench.arguments.runs {
        for (protocol_1, costs) in [true, false].into_iter().zip(&mut costs) {
            let setup = Setup { protocol_1, ..Setup::default() };
            let mut nodes =
                Nodes::start_with(Programs::honest(&node), setup, COUNT, &bench.directory).await?;
            let cost = cost(bench.arguments, &nodes, rate).await;
            costs.push(nodes.end(cost).await?);
        }
    }
    let both = |figure: fn(&Cost) -> f64| costs.each_ref().map(|it| middle(it.iter().map(figure)));
    let bar = Bar::AtMost(0.75);
    table::ratio("bytes sent per decision", both(|it| it.bytes / it.decisions), table::bytes, bar);
    table::ratio("bytes sent per payload", both(|it| it.bytes / it.payloads), table::bytes, bar);
    table::ratio("p50", both(|it| it.p50_ms), table::ms, bar);
    table::ratio("CPU per decision", both(|it| it.cpu_ms / it.decisions), table::ms, Bar::None);
    Ok(())
}

pub(super) async fn budget(bench: &Bench<'_>) -> Result<()> {
    table::head(&format!("{STEADY} payloads/s, a budget of 10 decisions/s"), ["default", "budget"]);
    let (node, mut costs) = (bench.node(Release::New)?, Vec::new());
    for consensus in ["", "max_decisions_per_second = 10"] {
        let setup = Setup { consensus: consensus.to_owned(), ..Setup::default() };
        let mut nodes =
            Nodes::start_with(Programs::honest(&node), setup, COUNT, &bench.directory).await?;
        let cost = cost(bench.arguments, &nodes, STEADY).await;
        costs.push(nodes.end(cost).await?);
    }
    let both = |figure: fn(&Cost) -> f64| [0, 1].map(|side| figure(&costs[side]));
    let bytes = both(|cost| cost.bytes / cost.payloads);
    table::beside("bytes sent per payload", bytes, table::bytes, Bar::AtMost(15_000.0));
    let decisions = both(|cost| cost.decisions / cost.payloads * f64::from(STEADY));
    table::beside("decisions/s", decisions, table::decimal, Bar::None);
    table::beside("p50", both(|cost| cost.p50_ms), table::ms, Bar::None);
    Ok(())
}

pub(super) async fn distance(bench: &Bench<'_>) -> Result<()> {
    table::head(&format!("finality in one-way delays, {STEADY} payloads/s"), ["old", "new"]);
    for &delay in &bench.arguments.bars.delays {
        let one = async |release| {
            let (node, relay) = (bench.node(release)?, Relay::start(COUNT).await?);
            relay.set(move |_, _| Some(Duration::from_millis(delay.into())));
            let setup = Setup { relayed: (0..COUNT).collect(), ..Setup::default() };
            let mut nodes =
                Nodes::start_with(Programs::honest(&node), setup, COUNT, &bench.directory).await?;
            // No payload waits for a connection.
            let load = Arguments { connections: Some(STEADY as usize), ..bench.arguments.clone() };
            let run = measure(&load, STEADY, &nodes, &nodes.api_addresses()).await;
            let run = nodes.end(run).await?;
            println!("  {release:?}, {delay} ms: {}", describe(&run));
            Ok([run.outcome.p50_ms, run.outcome.p99_ms].map(|ms| slowest(ms) / f64::from(delay)))
        };
        let [p50, p99] = bench.interleaved(one).await?;
        let bar = if delay == 75 { Bar::AtMost(4.8) } else { Bar::None };
        table::beside(&format!("{delay} ms: p50"), p50, table::decimal, bar);
        table::beside(&format!("{delay} ms: p99"), p99, table::decimal, Bar::None);
    }
    Ok(())
}
