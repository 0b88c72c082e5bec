//! The intake and extracts.

use super::{
    Bench, Release,
    before::saturating,
    elapsed_ms,
    events::TOPIC,
    middle,
    search::fill,
    table::{self, Bar},
};
use crate::nodes::{COUNT, GENESIS, Nodes, Programs};
use anyhow::{Context, Result, ensure};
use cretoai_e2e::{
    load::{Route, Shape},
    process,
};
use std::{
    net::SocketAddr,
    process::Stdio,
    time::{Duration, Instant},
};
use tokio::{process::Command, time::sleep};

pub(super) async fn intake(bench: &Bench<'_>) -> Result<()> {
    table::head("log lines in a closed loop, four nodes", ["batch", "intake"]);
    let mut peaks = [Vec::new(), Vec::new()];
    for _ in 0..bench.arguments.runs {
        let routes = [(Route::Payloads, 256), (Route::Intake, 500)];
        for (peaks, (route, batch)) in peaks.iter_mut().zip(routes) {
            let shape = Shape { route, lines: true, saturate: true };
            let load = saturating(bench.arguments, shape, batch);
            peaks.push(bench.fresh(Release::New, COUNT, &load, 0).await?.outcome.throughput);
        }
    }
    table::ratio("peak, lines/s", peaks.map(middle), table::whole, Bar::AtLeast(0.7));
    Ok(())
}

/// One validator's ledger grows through both sizes.
pub(super) async fn extracts(bench: &Bench<'_>) -> Result<()> {
    let node = bench.node(Release::New)?;
    let mut nodes = Nodes::start(Programs::honest(&node), 1, &bench.directory).await?;
    let address = nodes.api_addresses().first().copied().context("there is no node")?;
    let total = bench.arguments.payloads;
    let (small, large) = (total / 100, total / 10);
    let measured = async {
        let mut figures = Vec::new();
        for added in [0..small, small..large] {
            fill(address, added.clone()).await?;
            figures.push(extract(bench, address, added.end).await?);
        }
        table::head("extracts, by entries", [&small.to_string(), &large.to_string()]);
        let both = |nth: usize| [0, 1].map(|size| figures[size][nth]);
        table::ratio("made and verified", both(0), table::ms, Bar::AtMost(12.0));
        table::ratio("peak memory of extract", both(1), table::bytes, Bar::AtMost(1.5));
        table::ratio("peak memory of verify", both(2), table::bytes, Bar::AtMost(1.5));
        table::ratio("size", both(3), table::bytes, Bar::None);
        Ok(())
    };
    let measured = measured.await;
    nodes.end(measured).await
}

/// Makes and verifies an extract. Returns the time, the peak memory of both commands, and the size.
async fn extract(bench: &Bench<'_>, address: SocketAddr, entries: u64) -> Result<[f64; 4]> {
    let file = bench.directory.join(format!("{entries}.extract"));
    let cli = || {
        let mut cli = Command::new(bench.binary("cretoai"));
        cli.arg("--home").arg(bench.directory.join("home")).args(["--output", "json"]);
        cli
    };
    let (mut make, mut verify) = (cli(), cli());
    make.args(["--server", &format!("http://{address}"), "extract", "--topic", TOPIC, "--file"]);
    verify.args(["verify", "--unanchored", "--genesis"]).arg(bench.directory.join(GENESIS));
    let began = Instant::now();
    let (making, _) = peak_memory(make.arg(&file)).await?;
    let (verifying, output) = peak_memory(verify.arg(&file)).await?;
    let took = elapsed_ms(began);
    let verified: serde_json::Value = serde_json::from_slice(&output)?;
    // A retried request can add copies.
    ensure!(verified["payloads"].as_u64() >= Some(entries), "entries are missing: {verified}");
    let size = std::fs::metadata(&file)?.len();
    std::fs::remove_file(&file)?;
    Ok([took, making as f64, verifying as f64, size as f64])
}

/// Runs a command. Returns the last high-water mark of its memory that was seen, and its output.
async fn peak_memory(command: &mut Command) -> Result<(u64, Vec<u8>)> {
    let child = command.stdout(Stdio::piped()).kill_on_drop(true).spawn();
    let child = child.with_context(|| format!("starting {:?}", command.as_std()))?;
    let (pid, mut peak) = (child.id().unwrap_or_default(), 0);
    let mut output = std::pin::pin!(child.wait_with_output());
    loop {
        tokio::select! {
            output = &mut output => {
                let output = output?;
                ensure!(output.status.success(), "{:?} failed", command.as_std());
                return Ok((peak, output.stdout));
            }
            () = sleep(Duration::from_millis(10)) => {
                peak = peak.max(process::usage(pid).unwrap_or_default().peak);
            }
        }
    }
}
