//! Searches in the large ledger of one validator.

use super::{
    Bench, Release, TIMEOUT, cpu, elapsed_ms,
    events::{self, BATCH, TOPIC},
    middle, p99, server,
    table::{self, Bar},
};
use crate::nodes::{Nodes, Programs};
use anyhow::{Result, ensure};
use cretoai_client::{Client, Credentials, Server};
use cretoai_e2e::progress::Progress;
use cretoai_entry::{EntryPage, IntakeResult, sha256};
use futures::{StreamExt, stream};
use rand::{RngExt, SeedableRng, rngs::SmallRng};
use std::{
    net::SocketAddr,
    ops::Range,
    time::{Duration, Instant},
};

/// The requests in flight while the ledger is filled.
const IN_FLIGHT: usize = 8;
/// The longest wait for the search index, which is built in the background.
const INDEXING: Duration = Duration::from_secs(600);

pub(super) async fn run(bench: &Bench<'_>) -> Result<()> {
    let total = bench.arguments.payloads;
    let has_old = bench.node(Release::Old).is_ok();
    let old = if has_old { measure(bench, Release::Old).await? } else { [f64::NAN; 8] };
    let new = measure(bench, Release::New).await?;
    let [subject_p50, subject, digest_p50, digest, actor_p50, actor, cold_p50, cold] =
        std::array::from_fn(|nth| [old[nth], new[nth]]);
    let bar = if has_old { Bar::AtMost(3.0) } else { Bar::None };
    table::head(&format!("searches among {total} entries"), ["old", "new"]);
    table::ratio("p50 by subject", subject_p50, table::ms, Bar::None);
    table::ratio("p99 by subject", subject, table::ms, bar);
    table::ratio("p50 by digest", digest_p50, table::ms, Bar::None);
    table::ratio("p99 by digest", digest, table::ms, bar);
    table::head("the first page of 100 by actor", ["subject", "actor"]);
    table::ratio("p50", [subject_p50[1], actor_p50[1]], table::ms, Bar::AtMost(5.0));
    table::ratio("p99", [subject[1], actor[1]], table::ms, Bar::AtMost(5.0));
    table::ratio("p50 from a random record", [subject_p50[1], cold_p50[1]], table::ms, Bar::None);
    table::ratio("p99 from a random record", [subject[1], cold[1]], table::ms, Bar::None);
    Ok(())
}

/// The medians of [`lookups`]. Filling a ledger takes minutes, so all runs search the same one,
/// each for other values.
async fn measure(bench: &Bench<'_>, release: Release) -> Result<[f64; 8]> {
    let node = bench.node(release)?;
    let mut nodes = Nodes::start(Programs::honest(&node), 1, &bench.directory).await?;
    let address = nodes.api_addresses()[0];
    let measured = async {
        fill(address, 0..bench.arguments.payloads).await?;
        cpu::idle().await?;
        let (mut random, mut runs) = (SmallRng::seed_from_u64(0), Vec::new());
        for _ in 0..bench.arguments.runs {
            runs.push(lookups(bench, release, &server(address)?, &mut random).await?);
        }
        Ok(std::array::from_fn(|nth| middle(runs.iter().map(|figures| figures[nth]))))
    };
    let measured = measured.await;
    nodes.end(measured).await
}

/// Stores these lines, and waits until the last one is indexed.
pub(super) async fn fill(address: SocketAddr, numbers: Range<u64>) -> Result<()> {
    let client = &Client::new(&[format!("http://{address}")], &Credentials::default())?;
    let (path, end) = (format!("/v1/intake/{TOPIC}"), numbers.end);
    let post = async |first: u64| {
        let body = events::lines(first..end.min(first + BATCH));
        let response = client.post(&path, "application/x-ndjson", body.into()).await?;
        anyhow::Ok(first + response.json::<IntakeResult>()?.entries)
    };
    let mut requests = stream::iter(numbers.step_by(BATCH as usize)).map(post).buffered(IN_FLIGHT);
    let mut progress = Progress::new();
    while let Some(stored) = requests.next().await {
        progress.tell(&format!("{} % of {end} entries are stored", stored? * 5 / end * 20));
    }
    let (server, began) = (server(address)?, Instant::now());
    while let Err(error) = search(&server, "sha256", &digest(end.saturating_sub(1))).await {
        ensure!(began.elapsed() < INDEXING, "the index does not catch up: {error:#}");
        progress.tell("waiting for the search index");
        tokio::time::sleep(Duration::from_millis(500)).await;
    }
    progress.done();
    Ok(())
}

fn digest(number: u64) -> String {
    sha256(events::line(number).as_bytes())
}

/// The milliseconds that a search takes. It must find an entry.
async fn search(server: &Server, name: &str, value: &str) -> Result<f64> {
    let began = Instant::now();
    let response = server.get(&format!("/v1/entries?{name}={value}"), TIMEOUT).await?;
    let took = elapsed_ms(began);
    ensure!(!response.json::<EntryPage>()?.entries.is_empty(), "no entry has {name} {value}");
    Ok(took)
}

/// The p50 and p99 by subject, by digest and by actor. The kinds alternate, with random values.
/// First pages share their blocks, so searches by actor from a random record follow.
async fn lookups(
    bench: &Bench<'_>,
    release: Release,
    server: &Server,
    random: &mut SmallRng,
) -> Result<[f64; 8]> {
    let mut any = || random.random_range(0..bench.arguments.payloads);
    let mut times = [const { Vec::new() }; 4];
    for _ in 0..bench.arguments.bars.lookups {
        times[0].push(search(server, "subject", &events::subject(any())).await?);
        times[1].push(search(server, "sha256", &digest(any())).await?);
        if release == Release::New {
            times[2].push(search(server, "actor", &events::actor(any())).await?);
        }
    }
    if release == Release::New {
        let page: EntryPage = server.get("/v1/entries?limit=1", TIMEOUT).await?.json()?;
        for _ in 0..bench.arguments.bars.lookups {
            let from = page.from + any() % page.to.div_ceil(2);
            let value = format!("{}&order=asc&from={from}", events::actor(any()));
            times[3].push(search(server, "actor", &value).await?);
        }
    }
    Ok(times.map(|times| [middle(times.clone()), p99(times)]).as_flattened().try_into()?)
}
