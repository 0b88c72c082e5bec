//! The intake, extracts and searches.

use super::{
    Bench, Release, TIMEOUT,
    before::saturating,
    elapsed_ms, middle, p99, server,
    table::{self, Bar},
};
use crate::nodes::{COUNT, GENESIS, Nodes, Programs};
use anyhow::{Context, Result, ensure};
use cretoai_client::{Client, Credentials, Server};
use cretoai_e2e::{
    load::{Route, Shape, lines},
    process,
    progress::Progress,
};
use cretoai_entry::{EntryPage, IntakeResult, sha256};
use futures::{StreamExt, stream};
use rand::{Rng, SeedableRng, rngs::SmallRng};
use std::{
    net::SocketAddr,
    ops::Range,
    process::Stdio,
    time::{Duration, Instant},
};
use tokio::{process::Command, time::sleep};

const TOPIC: &str = "audit";
/// Lines in a request, and requests in flight, while the ledger is filled.
const FILL: (u64, usize) = (1_000, 4);
/// The longest wait for the search index, which is built in the background.
const INDEXING: Duration = Duration::from_secs(600);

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

/// One validator's ledger grows through all three sizes.
pub(super) async fn extracts_and_lookups(bench: &Bench<'_>) -> Result<()> {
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
        fill(address, large..total).await?;
        let stored = process::disk_usage(&bench.directory) as f64 / total as f64;
        table::figure("disk per entry, before compaction", stored, table::bytes, Bar::None);
        lookups(bench, &server(address)?, total).await
    };
    let measured = measured.await;
    nodes.end(measured).await
}

/// Stores these lines, and waits until the last one is indexed.
pub(super) async fn fill(address: SocketAddr, numbers: Range<u64>) -> Result<()> {
    let client = &Client::new(&[format!("http://{address}")], &Credentials::default())?;
    let ((step, in_flight), end) = (FILL, numbers.end);
    let post = async |first: u64| {
        let body: Vec<String> = (first..end.min(first + step)).map(lines::line).collect();
        let path = format!("/v1/intake/{TOPIC}");
        let response = client.post(&path, "application/x-ndjson", body.join("\n").into()).await?;
        anyhow::Ok(first + response.json::<IntakeResult>()?.entries)
    };
    let mut requests = stream::iter(numbers.step_by(step as usize)).map(post).buffered(in_flight);
    let mut progress = Progress::new();
    while let Some(stored) = requests.next().await {
        progress.tell(&format!("{} % of {end} entries are stored", stored? * 5 / end * 20));
    }
    let (server, began) = (server(address)?, Instant::now());
    while let Err(error) = search(&server, &by_digest(end.saturating_sub(1))).await {
        ensure!(began.elapsed() < INDEXING, "the index does not catch up: {error:#}");
        progress.tell("waiting for the search index");
        sleep(Duration::from_millis(500)).await;
    }
    progress.done();
    Ok(())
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
    verify.arg("verify").arg("--genesis").arg(bench.directory.join(GENESIS));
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

fn by_digest(number: u64) -> String {
    format!("sha256={}", sha256(lines::line(number).as_bytes()))
}

/// The id of the first entry that a search finds, and the milliseconds that it took.
async fn search(server: &Server, query: &str) -> Result<(String, f64)> {
    let began = Instant::now();
    let response = server.get(&format!("/v1/entries?{query}"), TIMEOUT).await?;
    let took = elapsed_ms(began);
    let found = response.json::<EntryPage>()?.entries.into_iter().next();
    Ok((found.with_context(|| format!("no entry has {query}"))?.id, took))
}

/// Each lookup is for another random entry, and the three kinds alternate.
async fn lookups(bench: &Bench<'_>, server: &Server, total: u64) -> Result<()> {
    let mut random = SmallRng::seed_from_u64(total);
    let mut ids = Vec::new();
    for _ in 0..bench.arguments.bars.lookups {
        ids.push(search(server, &by_digest(random.random_range(0..total))).await?.0);
    }
    let (mut id, mut subject, mut digest) = (Vec::new(), Vec::new(), Vec::new());
    for known in ids {
        id.push(super::timed(server, &format!("/v1/payloads/{known}")).await?);
        let query = format!("subject={}", lines::subject(random.random_range(0..total)));
        subject.push(search(server, &query).await?.1);
        digest.push(search(server, &by_digest(random.random_range(0..total))).await?.1);
    }
    table::head(&format!("lookups among {total} entries"), ["by id", "search"]);
    let id = p99(id);
    table::ratio("p99 by subject", [id, p99(subject)], table::ms, Bar::AtMost(2.0));
    table::ratio("p99 by digest", [id, p99(digest)], table::ms, Bar::AtMost(2.0));
    Ok(())
}
