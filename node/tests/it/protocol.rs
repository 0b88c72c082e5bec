//! Raising the protocol version without an operator: `protocol` and `dev`, as real processes.

use crate::{
    cluster::{http, until},
    host,
    init::{Process, command, finalised, init, logged, run},
};
use cretoai_control::{
    keys::{MlDsa87, SecretKey},
    report::NodeReport,
};
use cretoai_node::cli::init::read_genesis;
use cretoai_types::{PROTOCOL, Receipt};
use std::{fs, net::SocketAddr, path::Path};

async fn report(at: SocketAddr) -> NodeReport {
    serde_json::from_slice(&http(at, "GET /v1/status", b"").await.1).unwrap()
}

/// The output of `cretoai-node protocol`, or its error.
fn protocol(directory: &Path, arguments: &[&str]) -> Result<String, String> {
    let output = command().arg("protocol").args(arguments).arg("--dir").arg(directory).output();
    let output = output.unwrap();
    let text = |bytes| String::from_utf8(bytes).unwrap();
    if output.status.success() { Ok(text(output.stdout)) } else { Err(text(output.stderr)) }
}

/// Submits payloads until one is decided on the fast path. Its receipt verifies.
async fn receipt_follows_fast_decision(client: SocketAddr, directory: &Path) {
    let fast_decisions = async || {
        let metrics = http(SocketAddr::new(client.ip(), 9090), "GET /metrics", b"").await.1;
        let metrics = String::from_utf8(metrics).unwrap();
        let count = metrics.lines().find_map(|it| it.strip_prefix("cretoai_fast_decisions_total "));
        count.unwrap().to_owned()
    };
    let mut number = 0_u32;
    let outcome = until("a fast decision", async || {
        let before = fast_decisions().await;
        number += 1;
        let outcome = finalised(client, &number.to_be_bytes()).await;
        (fast_decisions().await != before).then_some(outcome)
    })
    .await;
    let outcome: serde_json::Value = serde_json::from_str(&outcome).unwrap();
    let request = format!("GET /v1/receipts/{}", outcome["id"].as_str().unwrap());
    let receipt = until("a receipt", async || {
        let (status, body) = http(client, &request, b"").await;
        (status == 200).then_some(body)
    })
    .await;
    let genesis = read_genesis(directory).unwrap().unwrap().genesis;
    assert_eq!(Receipt::decode(&receipt).unwrap().verify(&genesis, &MlDsa87), Ok(()));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn protocol_raises_a_running_chain_once_every_validator_consents() {
    let volume = tempfile::tempdir().unwrap();
    let directory = volume.path().join("chain");
    let hosts = [1, 2, 3, 4].map(|node| host(20, node));
    assert!(init(&directory, &["--protocol=1", "--host", &hosts.join(",")]).status.success());
    let clients = hosts.each_ref().map(|host| format!("{host}:8080").parse().unwrap());
    let mut nodes: Vec<Process> = (0..3).map(|node| run(&directory, node)).collect();
    for client in &clients[..3] {
        finalised(*client, b"before").await;
    }

    let refusal = |arguments: &[&str]| protocol(&directory, arguments).unwrap_err();
    // The refusal names the first obstacle, and one late heartbeat makes the others unready.
    until("the refusal without node-3", async || {
        refusal(&["2", "--timeout", "0"]).contains("node-3 is missing").then_some(())
    })
    .await;
    assert!(refusal(&["5"]).contains("versions 1 to 4"));
    let other = volume.path().join("other.key");
    SecretKey::create(&other).unwrap();
    assert!(refusal(&["2", "--admin-key", other.to_str().unwrap()]).contains("cannot sign"));
    nodes.push(run(&directory, 3));
    assert_eq!(report(clients[0]).await.chain_protocol, Some(1));

    assert_eq!(protocol(&directory, &["2"]).unwrap(), "the chain now runs protocol version 2\n");
    for client in clients {
        let report = report(client).await;
        assert_eq!((report.chain_protocol, report.status.epoch), (Some(2), 1));
    }
    finalised(clients[3], b"after").await;
    receipt_follows_fast_decision(clients[3], &directory).await;
    let node = format!("{}:9000", hosts[1]);
    assert!(protocol(&directory, &["2", "--node", &node]).unwrap().contains("already runs"));
    assert_eq!(
        protocol(&directory, &["1"]).unwrap(),
        "the chain already runs protocol version 2\n"
    );

    let storage = report(clients[0]).await.storage.unwrap();
    assert!(storage.used_bytes > 0, "{storage:?}");
    assert_eq!((storage.growth_bytes_per_day, storage.days_until_full), (None, None));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn new_chain_runs_the_newest_protocol_from_its_genesis_on() {
    let volume = tempfile::tempdir().unwrap();
    let address = host(20, 5);
    assert!(init(volume.path(), &["--nodes", "1", "--host", &address]).status.success());
    let _node = run(volume.path(), 0);
    let client = format!("{address}:8080").parse().unwrap();
    finalised(client, b"first").await;

    let already = format!("the chain already runs protocol version {PROTOCOL}\n");
    assert_eq!(protocol(volume.path(), &["3"]).unwrap(), already);
    let report = report(client).await;
    assert_eq!((report.chain_protocol, report.status.epoch), (Some(PROTOCOL), 0));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn dev_starts_at_the_newest_protocol_and_raises_an_existing_chain_only_on_request() {
    let volume = tempfile::tempdir().unwrap();
    let (address, log) = (host(20, 6), volume.path().join("log"));
    let version = async |directory: &str, arguments: &[&str]| {
        let mut dev = command();
        dev.args(["dev", "--nodes", "1", "--host", &address]).args(arguments);
        let _running = logged(dev.arg("--dir").arg(volume.path().join(directory)), &log);
        until("the banner", async || {
            fs::read_to_string(&log).unwrap().contains("nodes are ready").then_some(())
        })
        .await;
        report(format!("{address}:8080").parse().unwrap()).await.chain_protocol
    };
    assert_eq!(version("new", &[]).await, Some(PROTOCOL));
    assert_eq!(version("kept", &["--protocol", "1"]).await, Some(1));
    assert_eq!(version("kept", &[]).await, Some(1));
    assert_eq!(version("kept", &["--protocol", "2"]).await, Some(2));
    assert_eq!(version("kept", &[]).await, Some(2));
    assert_eq!(version("kept", &["--protocol", "1"]).await, Some(2));
}
