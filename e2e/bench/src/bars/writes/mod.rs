//! Writes as clients send them: through a gateway with TLS and a token, against the nodes alone.

mod client;
mod connection;
mod trial;

use super::{
    Bench, Release,
    table::{self, Bar},
};
use crate::{PAYLOAD, compare, nodes::COUNT};
use anyhow::{Context, Result};
use client::Form;
use serde_json::json;
use trial::{Figures, Trial};

/// Offers each rate on each path, writes the points for `scripts/bench/plots`, and then overloads
/// the gateway.
pub(super) async fn curve(bench: &Bench<'_>) -> Result<()> {
    let (arguments, mut points, mut peaks) = (bench.arguments, Vec::new(), [0.0_f64; 3]);
    for &rate in &arguments.rates {
        for (tokens, peak) in [0, 1, 100].into_iter().zip(&mut peaks) {
            let trial = Trial { tokens, ..Trial::new(bench, Form::Payload, rate) };
            let Figures { load, cpu_us, .. } = trial.run(bench).await?;
            *peak = peak.max(load.throughput);
            points.push(json!({
                "system": trial.path(), "rate": rate, "throughput": load.throughput,
                "p50Ms": load.p50_ms, "p99Ms": load.p99_ms,
                "nodesCpu": cpu_us * load.throughput / 1e6,
            }));
        }
    }
    let document = json!({
        "medians": points, "nodes": COUNT, "payloadBytes": PAYLOAD, "payloadsPerRequest": 1,
        "processors": std::thread::available_parallelism()?.get(),
        "measuredSeconds": arguments.seconds, "runs": 1, "taken": arguments.taken,
    });
    std::fs::write(&arguments.out, format!("{document:#}\n"))?;
    let [direct, gateway, many_tokens] = peaks;
    table::head("the peak of single requests", ["nodes", "gateway"]);
    // A peak is known only if one of the rates was too high for the nodes.
    let share = direct / arguments.rates.iter().copied().map(f64::from).fold(0.0, f64::max);
    table::figure(
        "precondition: nodes' share of the highest rate",
        share,
        table::decimal,
        Bar::AtMost(0.95),
    );
    table::ratio("one token", [direct, gateway], table::whole, Bar::AtLeast(0.75));
    table::ratio("100 tokens", [direct, many_tokens], table::whole, Bar::None);

    let flood = |form, rate: f64| Trial {
        has_bystander: true,
        ..Trial::new(bench, form, rate.max(1.0) as u32)
    };
    let singles = flood(Form::Payload, 2.0 * gateway).run(bench).await?;
    table::head("twice the gateway's peak is offered", ["peak", "overload"]);
    print_overload(gateway, &singles, Bar::AtLeast(0.8))?;

    let http2 =
        async |rate| Trial { is_http2: true, ..flood(Form::Payload, rate) }.run(bench).await;
    // The next two loads saturate CPUs that the gateway shares with the nodes and the client. Their
    // throughput thus depends on the host, so their bars are on CPU time.
    let peak = http2(gateway).await?;
    let streams = http2(2.0 * peak.load.throughput).await?;
    table::head("the same over HTTP/2", ["peak", "overload"]);
    let cpu = [peak.gateway_cpu_us, streams.gateway_cpu_us];
    table::ratio("the gateway's CPU per request, µs", cpu, table::whole, Bar::AtMost(1.0));
    print_overload(peak.load.throughput, &streams, Bar::None)?;

    let batches = flood(Form::PayloadBatch, 4.0 * direct);
    let (direct, batches) = (batches.direct().run(bench).await?, batches.run(bench).await?);
    table::head("a flood of batches", ["nodes", "gateway"]);
    let cpu = [direct.cpu_us, batches.cpu_us];
    table::ratio("all servers' CPU per payload, µs", cpu, table::whole, Bar::AtMost(1.6));
    print_overload(direct.load.throughput, &batches, Bar::None)
}

fn print_overload(baseline: f64, figures: &Figures, bar: Bar) -> Result<()> {
    let other = figures.bystander.context("no other client ran")?;
    table::ratio("payloads/s", [baseline, figures.load.throughput], table::whole, bar);
    table::figure("the gateway's peak memory", figures.gateway_bytes, table::bytes, Bar::None);
    table::figure("another client: not final", other.not_final, table::whole, Bar::AtMost(0.0));
    table::figure("another client: p99", other.p99_ms, table::ms, Bar::AtMost(1_000.0));
    Ok(())
}

/// The specification's rate, for long enough that the nodes seal records most of the time. Each run
/// is followed by one of etcd, so that a change of the host's speed affects both.
pub(super) async fn sustained(bench: &Bench<'_>) -> Result<()> {
    let arguments = bench.arguments;
    let etcd = arguments.bars.etcd.as_ref().context("write-sustained needs --etcd")?;
    let (rate, seconds) = (arguments.bars.high_rate, 4 * arguments.seconds);
    let trial = Trial { seconds, ..Trial::new(bench, Form::Payload, rate) };

    for run in 1..=arguments.runs {
        let Figures { load, cpu_us, steal_percent, .. } = trial.run(bench).await?;
        let peer = compare::measure_etcd(arguments, rate, etcd, &bench.directory).await?;
        let etcd_cpu_us = peer.cpu * 1e6 / peer.outcome.throughput;

        table::head(&format!("{rate} requests/s for {seconds} s, run {run}"), ["etcd", "Creto"]);
        let quiet_host = Bar::AtMost(3.0);
        table::figure("precondition: steal time, %", steal_percent, table::decimal, quiet_host);
        table::figure("not final", load.not_final, table::whole, Bar::AtMost(0.0));
        table::figure("p99", load.p99_ms, table::ms, Bar::AtMost(500.0));
        table::ratio("CPU per request, µs", [etcd_cpu_us, cpu_us], table::whole, Bar::AtMost(0.5));
    }
    Ok(())
}

/// The CPU time of each form of write, and the latency of a quiet gateway.
pub(super) async fn cost(bench: &Bench<'_>) -> Result<()> {
    let (rate, has_old) = (bench.arguments.bars.high_rate, bench.node(Release::Old).is_ok());
    let old = async |trial| Trial { release: Release::Old, ..trial }.run(bench).await;
    for (form, rate, against_nodes, against_old) in [
        (Form::Payload, rate.div_ceil(2), Bar::None, Bar::None),
        (Form::PayloadBatch, rate, Bar::AtMost(1.6), Bar::None),
        (Form::Event, rate.div_ceil(3), Bar::AtMost(1.6), Bar::None),
        (Form::EventBatch, rate.div_ceil(2), Bar::None, Bar::AtMost(1.1)),
    ] {
        table::head(&format!("CPU per payload in µs, {form:?}"), ["baseline", "gateway"]);
        let trial = Trial::new(bench, form, rate);
        let (direct, cpu) =
            (trial.direct().run(bench).await?.cpu_us, trial.run(bench).await?.cpu_us);
        table::ratio("against the nodes alone", [direct, cpu], table::whole, against_nodes);
        if has_old {
            let both = [old(trial).await?.cpu_us, cpu];
            table::ratio("against the old release", both, table::whole, against_old);
        }
    }
    table::head("p50 at 20 requests/s", ["baseline", "gateway"]);
    let trial = Trial::new(bench, Form::Payload, 20);
    let (direct, p50) = (trial.direct().run(bench).await?, trial.run(bench).await?.load.p50_ms);
    table::ratio("against the nodes alone", [direct.load.p50_ms, p50], table::ms, Bar::None);
    if has_old {
        let both = [old(trial).await?.load.p50_ms, p50];
        table::ratio("against the old release", both, table::ms, Bar::AtMost(1.1));
    }
    Ok(())
}
