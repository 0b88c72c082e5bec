//! Latency, CPU and throughput against an earlier release.

use super::{
    Bench, Release, middle, slowest,
    table::{self, Bar},
};
use crate::{
    Arguments, client, describe, measure,
    nodes::{COUNT, Nodes, Programs, Setup},
    observe,
    relay::Relay,
};
use anyhow::{Result, ensure};
use cretoai_e2e::load::{Route, Shape};
use std::time::Duration;

/// The p99 in milliseconds below which a rate counts as sustained.
const MAX_P99_MS: f64 = 500.0;
/// The one-way delay of all links of a slow validator.
const SLOW: Duration = Duration::from_millis(50);
/// The faulty validator. The first one leads a new chain.
const FAULTY: usize = COUNT - 1;

fn head(bench: &Bench<'_>, title: &str) -> Result<()> {
    bench.node(Release::Old)?;
    table::head(title, ["old", "new"]);
    Ok(())
}

pub(super) async fn latency(bench: &Bench<'_>) -> Result<()> {
    let rate = bench.arguments.bars.low_rate;
    head(bench, &format!("{rate} plain requests/s, four nodes"))?;
    let one = async |release| {
        let run = bench.fresh(release, COUNT, bench.arguments, rate).await?;
        Ok([slowest(run.outcome.p50_ms), slowest(run.outcome.p99_ms), run.cpu])
    };
    let [p50, p99, cpu] = bench.interleaved(one).await?;
    table::ratio("p50", p50, table::ms, Bar::AtMost(1.1));
    table::ratio("p99", p99, table::ms, Bar::AtMost(1.1));
    table::ratio("CPUs", cpu, table::decimal, Bar::None);
    Ok(())
}

pub(super) async fn cpu(bench: &Bench<'_>) -> Result<()> {
    let rate = bench.arguments.bars.high_rate;
    head(bench, &format!("{rate} plain requests/s, four nodes"))?;
    let one = async |release| {
        let run = bench.fresh(release, COUNT, bench.arguments, rate).await?;
        let throughput = run.outcome.throughput;
        Ok([run.cpu * 1e6 / throughput, throughput, slowest(run.outcome.p99_ms)])
    };
    let [cpu, throughput, p99] = bench.interleaved(one).await?;
    table::ratio("CPU per payload, µs", cpu, table::whole, Bar::AtMost(0.75));
    table::ratio("payloads/s", throughput, table::whole, Bar::None);
    table::ratio("p99", p99, table::ms, Bar::None);
    Ok(())
}

/// A closed loop that keeps about 2,048 payloads in flight on each node.
pub(super) fn saturating(arguments: &Arguments, shape: Shape, batch: u16) -> Arguments {
    let connections = arguments.connections.or(Some(2_048 / usize::from(batch)));
    Arguments { shape: Shape { saturate: true, ..shape }, batch, connections, ..arguments.clone() }
}

pub(super) async fn peak(bench: &Bench<'_>) -> Result<()> {
    head(bench, "batches of 256 in a closed loop, four nodes")?;
    let load = saturating(bench.arguments, Shape::default(), 256);
    let one = async |release| {
        let outcome = bench.fresh(release, COUNT, &load, 0).await?.outcome;
        Ok([outcome.throughput, slowest(outcome.p99_ms)])
    };
    let [throughput, p99] = bench.interleaved(one).await?;
    table::ratio("peak, payloads/s", throughput, table::whole, Bar::AtLeast(0.9));
    table::ratio("p99", p99, table::ms, Bar::None);
    Ok(())
}

pub(super) async fn plain(bench: &Bench<'_>) -> Result<()> {
    head(bench, "plain HTTP/1.1 requests, four nodes")?;
    let rates = highest_rates(bench, COUNT, Route::Payloads).await?;
    table::ratio("highest rate with p99 < 500 ms", rates, table::whole, Bar::AtLeast(1.25));
    Ok(())
}

/// A `submit` call of the old client is one plain request, so those are the baseline. They cost the
/// load generator less than that client would.
pub(super) async fn submit(bench: &Bench<'_>) -> Result<()> {
    head(bench, "submit calls (old: plain requests), three nodes")?;
    let rates = highest_rates(bench, 3, Route::Submit).await?;
    table::ratio("highest rate with p99 < 500 ms", rates, table::whole, Bar::AtLeast(2.5));
    Ok(())
}

/// A search for the highest sustained rate, to within 6 %.
#[derive(Clone, Copy, Debug, Default)]
struct Search {
    sustained: Option<u32>,
    failed: Option<u32>,
}

impl Search {
    fn next_rate(self, first: u32) -> Option<u32> {
        let rate = match (self.sustained.map(f64::from), self.failed.map(f64::from)) {
            (None, None) => f64::from(first),
            (Some(sustained), None) => sustained * 1.5,
            (None, Some(failed)) => failed / 1.5,
            (Some(sustained), Some(failed)) if failed < sustained * 1.06 => return None,
            (Some(sustained), Some(failed)) => (sustained * failed).sqrt(),
        };
        Some(rate as u32).filter(|rate| *rate >= 100)
    }

    fn record(&mut self, rate: u32, is_sustained: bool) {
        *(if is_sustained { &mut self.sustained } else { &mut self.failed }) = Some(rate);
    }
}

/// Searches for both releases, alternating between them after each step.
async fn highest_rates(bench: &Bench<'_>, count: usize, route: Route) -> Result<[f64; 2]> {
    let first = bench.arguments.bars.high_rate;
    let mut runs = Vec::new();
    for _ in 0..bench.arguments.runs {
        let mut searches = [Search::default(); 2];
        while searches.iter().any(|search| search.next_rate(first).is_some()) {
            let sides = [(Release::Old, Route::Payloads), (Release::New, route)];
            for (search, (release, route)) in searches.iter_mut().zip(sides) {
                let Some(rate) = search.next_rate(first) else { continue };
                let shape = Shape { route, ..Shape::default() };
                let load = Arguments { shape, batch: 1, patience: 1, ..bench.arguments.clone() };
                let outcome = bench.fresh(release, count, &load, rate).await?.outcome;
                let is_fast = slowest(outcome.p99_ms) < MAX_P99_MS;
                search.record(rate, is_fast && outcome.finalized == outcome.due);
            }
        }
        runs.push(searches.map(|search| f64::from(search.sustained.unwrap_or_default())));
    }
    Ok([0, 1].map(|side| middle(runs.iter().map(|rates| rates[side]))))
}

pub(super) async fn faults(bench: &Bench<'_>) -> Result<()> {
    let rate = bench.arguments.bars.low_rate;
    table::head(&format!("{rate} plain requests/s, one fault"), ["old", "new"]);
    let bar = bench.node(Release::Old).map_or(Bar::None, |_| Bar::AtMost(1.1));
    let one = async |release| {
        let (node, relay) = (bench.node(release)?, Relay::start(COUNT).await?);
        let setup = Setup { relayed: vec![FAULTY], ..Setup::default() };
        let mut nodes =
            Nodes::start_with(Programs::honest(&node), setup, COUNT, &bench.directory).await?;
        let figures = inject_faults(bench.arguments, release, &mut nodes, &relay).await;
        nodes.end(figures).await
    };
    let names = [
        "p50, a validator 50 ms away",
        "p50, a validator's votes miss one peer (cut link)",
        "p50, a validator dead",
        "longest gap after the leader is killed",
    ];
    for (name, figures) in names.into_iter().zip(bench.interleaved(one).await?) {
        table::ratio(name, figures, table::ms, bar);
    }
    Ok(())
}

/// Injects one fault after the other. Clients use only the correct nodes.
async fn inject_faults(
    arguments: &Arguments,
    release: Release,
    nodes: &mut Nodes<'_>,
    relay: &Relay,
) -> Result<[f64; 4]> {
    let (rate, addresses) = (arguments.bars.low_rate, nodes.api_addresses());
    let without = |index: usize| [&addresses[..index], &addresses[index + 1..]].concat();
    let p50 = async |fault: &str, nodes: &Nodes<'_>| {
        let run = measure(arguments, rate, nodes, &without(FAULTY)).await?;
        println!("  {release:?}, {fault}: {}", describe(&run));
        anyhow::Ok(slowest(run.outcome.p50_ms))
    };
    ensure!(nodes.leader().await? != FAULTY, "the validator that is to be faulty leads");
    relay.set(|_, _| Some(SLOW));
    let slow = p50("slow", nodes).await?;
    let follower = usize::from(nodes.leader().await? == 0);
    relay.set(move |from, to| (from != follower && to != follower).then_some(Duration::ZERO));
    let selective = p50("selective", nodes).await?;
    relay.set(|_, _| Some(Duration::ZERO));
    nodes.kill(FAULTY).await?;
    let dead = p50("dead", nodes).await?;
    nodes.restart(FAULTY).await?;
    nodes.ready().await?;

    let leader = nodes.leader().await?;
    let (load, directory) = (client(arguments, rate, &without(leader))?, nodes.folder().to_owned());
    let kill = async {
        let measuring = Duration::from_secs(arguments.warmup.into());
        tokio::time::sleep(measuring + Duration::from_millis(700)).await;
        nodes.kill(leader).await
    };
    let (run, ()) = tokio::try_join!(observe(arguments, rate, load, &[], &directory), kill)?;
    let gap = run.outcome.longest_gap_ms;
    println!("  {release:?}, leader killed: longest gap {}", table::ms(gap));
    Ok([slow, selective, dead, gap])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn search_ends_within_six_percent_below_the_capacity() {
        for capacity in [0, 150, 7_500, 10_000, 90_000] {
            let mut search = Search::default();
            while let Some(rate) = search.next_rate(10_000) {
                search.record(rate, rate <= capacity);
            }
            let found = search.sustained.unwrap_or_default();
            assert!(found <= capacity && found * 106 >= capacity * 100, "{capacity}: {search:?}");
        }
    }
}
