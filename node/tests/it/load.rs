//! Four node processes under load: many payloads, a constant rate, and a flood beyond capacity.

use crate::{
    cluster::{Addresses, addresses, agreed, all_ready, birth, http, round_trip, until},
    process::{Process, admin, start_member},
};
use cretoai_control::client::ControlClient;
use cretoai_types::{Hash, PublicKey, SignedGenesis};
use futures::future::join_all;
use rand::{RngExt, SeedableRng, rngs::StdRng};
use serde_json::Value;
use std::{
    cell::Cell,
    net::SocketAddr,
    time::{Duration, Instant},
};
use tempfile::TempDir;

const MAX_PAYLOAD: usize = 128 << 10;

/// A ready chain of four processes.
pub struct Chain {
    processes: Vec<Process>,
    pub nodes: Vec<Addresses>,
    pub genesis: SignedGenesis,
    keys: Vec<PublicKey>,
    pub volume: TempDir,
}

/// A payload that a node has accepted.
struct Accepted {
    id: String,
    content: Hash,
}

impl Accepted {
    fn new(response: &[u8], data: &[u8]) -> Self {
        let response: Value = serde_json::from_slice(response).unwrap();
        Self { id: response["id"].as_str().unwrap().into(), content: Hash::of_bytes(data) }
    }
}

impl Chain {
    pub async fn start() -> Self {
        let (volume, nodes) = (tempfile::tempdir().unwrap(), addresses(4));
        let processes = (0..4).map(|n| start_member(n, volume.path(), &nodes, &admin(), ""));
        let processes = processes.collect();
        let client = ControlClient::new(&admin()).unwrap();
        let (genesis, keys) = birth(&client, &nodes, &admin()).await;
        all_ready(&client, &nodes, &keys).await;
        Self { processes, nodes, genesis, keys, volume }
    }

    /// Submits through the node `n` modulo four, and asserts that the payload is final.
    async fn finalize(&self, n: usize, data: &[u8]) -> Accepted {
        let node = self.nodes[n % 4].clients;
        let (status, body) = http(node, "POST /v1/payloads?wait=30000", data).await;
        assert_eq!(status, 200, "{}", String::from_utf8_lossy(&body));
        Accepted::new(&body, data)
    }

    /// Asserts that all nodes reach one chain hash, and return these payloads unchanged.
    async fn assert_all_hold(&self, payloads: impl IntoIterator<Item = &Accepted>) {
        agreed(&ControlClient::new(&admin()).unwrap(), &self.nodes, &self.keys).await;
        for payload in payloads {
            for node in &self.nodes {
                assert_eq!(read(node.clients, payload).await, Some(payload.content));
            }
        }
    }
}

/// Returns the hash of the payload's bytes, or `None` while the payload is not final.
async fn read(node: SocketAddr, payload: &Accepted) -> Option<Hash> {
    let (status, body) = http(node, &format!("GET /v1/payloads/{}", payload.id), b"").await;
    (status == 200).then(|| Hash::of_bytes(&body))
}

/// Returns random bytes. Unoptimized code generates them more slowly than a node accepts them, so
/// tests derive their payloads from one template.
fn template() -> Vec<u8> {
    let mut data = vec![0; MAX_PAYLOAD];
    StdRng::seed_from_u64(0).fill(data.as_mut_slice());
    data
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn thousand_payloads_of_all_sizes_are_final_and_equal_on_all_nodes() {
    let (chain, template) = (Chain::start().await, template());
    let client = async |client: usize| {
        let mut rng = StdRng::seed_from_u64(client as u64);
        let mut accepted = Vec::new();
        for round in 0..250 {
            let size = [1, MAX_PAYLOAD].get(round).copied();
            let size = size.unwrap_or_else(|| rng.random_range(1..=MAX_PAYLOAD));
            accepted.push(chain.finalize(client + round / 25, &template[..size]).await);
        }
        accepted
    };
    let accepted = join_all((0..4).map(client)).await;
    chain.assert_all_hold(accepted.iter().flatten()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_payload_of_a_constant_rate_is_final() {
    let chain = Chain::start().await;
    let submit = async |n: u32| {
        tokio::time::sleep(n * Duration::from_millis(10)).await;
        chain.finalize(n as usize, &[7; 512]).await
    };
    let accepted = join_all((0..1_500).map(submit)).await;
    chain.assert_all_hold(accepted.iter().step_by(100)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn flood_is_refused_with_429_in_bounded_memory_and_loses_nothing_accepted() {
    const CONNECTIONS: usize = 96;
    const MIN_REFUSALS: u32 = 300;
    /// Nine tenths of the memory limit in the sample manifests.
    const MAX_KIB: u64 = (1 << 20) * 9 / 10;

    let (chain, template) = (Chain::start().await, template());
    let (node, refusals, peak_kib) = (chain.nodes[0].clients, Cell::new(0), Cell::new(0));
    let sample_memory = || peak_kib.set(peak_kib.get().max(chain.processes[0].memory()));
    let deadline = Instant::now() + Duration::from_secs(30);
    let flood = async |_| {
        let mut accepted = Vec::new();
        while refusals.get() < MIN_REFUSALS && Instant::now() < deadline {
            let kind = "Content-Type: application/octet-stream\r\n";
            let response = round_trip(node, "POST /v1/payloads?wait=0", kind, &template).await;
            let response = String::from_utf8(response.unwrap()).unwrap();
            let (head, body) = response.split_once("\r\n\r\n").unwrap();
            match head.split(' ').nth(1).unwrap() {
                "200" | "202" => accepted.push(Accepted::new(body.as_bytes(), &template)),
                "429" => {
                    assert!(head.contains("\r\nretry-after: "), "{head}");
                    refusals.set(refusals.get() + 1);
                }
                _ => panic!("{response}"),
            }
            sample_memory();
        }
        accepted
    };
    let accepted: Vec<_> =
        join_all((0..CONNECTIONS).map(flood)).await.into_iter().flatten().collect();
    println!("{} payloads were accepted, and {} refused", accepted.len(), refusals.get());
    assert!(refusals.get() > 0, "the flood did not reach the limit");

    for payload in &accepted {
        let content = until("an accepted payload", async || read(node, payload).await).await;
        assert_eq!(content, payload.content);
        sample_memory();
    }
    chain.assert_all_hold(accepted.iter().step_by(accepted.len().div_ceil(100))).await;
    assert!(peak_kib.get() < MAX_KIB, "the node used {} KiB", peak_kib.get());
}
