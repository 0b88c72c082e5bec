//! How soon a receipt exists on a quiet chain, and how large it is after many epochs.

use super::{
    Bench, Release, TIMEOUT, elapsed_ms, middle,
    table::{self, Bar},
};
use crate::nodes::{COUNT, Nodes, Programs};
use anyhow::{Result, ensure};
use bytes::Bytes;
use cretoai_e2e::{api::Client, load::lines};
use hyper::StatusCode;
use std::time::{Duration, Instant};

/// Longer than a node's rate limit for requested checkpoints.
const QUIET: Duration = Duration::from_millis(200);
const SAMPLES_PER_RUN: u32 = 8;

pub(super) async fn receipts(bench: &Bench<'_>) -> Result<()> {
    let node = bench.node(Release::New)?;
    let mut nodes = Nodes::start(Programs::honest(&node), COUNT, &bench.directory).await?;
    let measured = measure(bench, &nodes).await;
    nodes.end(measured).await
}

async fn measure(bench: &Bench<'_>, nodes: &Nodes<'_>) -> Result<()> {
    let mut clients: Vec<Client> = nodes.api_addresses().into_iter().map(Client::new).collect();
    let (mut finality, mut waits) = (Vec::new(), Vec::new());
    for number in 0..bench.arguments.runs * SAMPLES_PER_RUN {
        tokio::time::sleep(QUIET).await;
        let client = &mut clients[number as usize % COUNT];
        let began = Instant::now();
        let id = client.submit(lines::line(number.into()).into(), TIMEOUT).await?.id;
        finality.push(elapsed_ms(began));
        let began = Instant::now();
        receipt(client, &id).await?;
        waits.push(elapsed_ms(began));
    }
    table::head("a quiet chain of four nodes", ["finality", "receipt"]);
    let medians = [finality, waits].map(middle);
    table::ratio(
        "p50 of the wait for a receipt after finality",
        medians,
        table::ms,
        Bar::AtMost(3.0),
    );

    let (epochs, client) = (bench.arguments.bars.epochs, &mut clients[0]);
    while client.status().await?.epoch < epochs {
        nodes.end_epoch().await?;
    }
    let id = client.submit(lines::line(0).into(), TIMEOUT).await?.id;
    let long = receipt(client, &id).await?.len();
    let short = receipt(client, &format!("{id}?form=short")).await?.len();
    table::head(&format!("after {epochs} epochs"), ["long", "short"]);
    let sizes = [long, short].map(|size| size as f64);
    table::beside("size of a receipt", sizes, table::bytes, Bar::AtMost(24_000.0));
    Ok(())
}

async fn receipt(client: &mut Client, id_and_query: &str) -> Result<Bytes> {
    let began = Instant::now();
    loop {
        let response = client.get(&format!("/v1/receipts/{id_and_query}")).await?;
        if response.status == StatusCode::OK {
            return Ok(response.body);
        }
        ensure!(began.elapsed() < TIMEOUT, "no receipt: {}", response.message());
        tokio::time::sleep(Duration::from_millis(2)).await;
    }
}
