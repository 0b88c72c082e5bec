//! Catching up from real nodes that have dropped their signatures.

use crate::{
    cluster::{try_http, until},
    host,
    init::{Process, command, finalised, init, run},
};
use cretoai_consensus::Message;
use cretoai_control::api::{NodeStatus, Role};
use cretoai_store_harness::open;
use cretoai_types::{Height, NodeId};
use std::{fs, net::SocketAddr, path::Path, process::Command};

async fn status(at: SocketAddr) -> Option<NodeStatus> {
    serde_json::from_slice(&try_http(at, "GET /v1/status", b"").await?.1).ok()
}

fn succeeds(command: &mut Command) {
    let output = command.output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}

fn start(directory: &Path) -> Vec<Process> {
    (0..4).map(|node| run(directory, node)).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn old_volume_replays_compacted_epochs_of_both_protocols_and_is_stale() {
    let volume = tempfile::tempdir().unwrap();
    let directory = volume.path().join("chain");
    let hosts = [1, 2, 3, 4].map(|node| host(23, node));
    assert!(init(&directory, &["--protocol=1", "--host", &hosts.join(",")]).status.success());
    let clients: [SocketAddr; 4] = hosts.map(|host| format!("{host}:8080").parse().unwrap());
    let home = |node: usize| directory.join(format!("node-{node}"));
    let decide = async |numbers: std::ops::Range<usize>| {
        for number in numbers {
            finalised(clients[number % 4], number.to_string().as_bytes()).await;
        }
    };

    let mut nodes = start(&directory);
    decide(0..4).await;
    drop(nodes.pop());
    let copy = volume.path().join("copy");
    succeeds(Command::new("cp").arg("-a").arg(home(3)).arg(&copy));
    nodes.push(run(&directory, 3));
    decide(4..24).await;
    succeeds(command().args(["protocol", "2", "--dir"]).arg(&directory));
    decide(24..140).await;
    let newest = status(clients[3]).await.unwrap().sequence;
    for client in clients {
        until("a checkpoint", async || status(client).await.filter(|it| it.stable >= newest)).await;
    }
    drop(nodes);

    for node in 0..3 {
        succeeds(command().args(["db", "compact", "--config"]).arg(home(node).join("node.toml")));
        let storage = open(&home(node).join("db"));
        let response = storage.peer_server().lane(NodeId(3), Height(1), Height(9)).unwrap();
        assert_eq!(response.map(Result::unwrap).collect::<Vec<_>>(), [Message::COMPACTED]);
    }
    fs::remove_dir_all(home(3)).unwrap();
    fs::rename(&copy, home(3)).unwrap();
    let _nodes = start(&directory);
    decide(140..141).await;
    let (chain, replayed) = until("the replay", async || {
        let (chain, replayed) = (status(clients[0]).await?, status(clients[3]).await?);
        let is_level = chain.sequence > newest && replayed.sequence == chain.sequence;
        is_level.then_some((chain, replayed))
    })
    .await;
    assert_eq!((replayed.chain_hash, replayed.first), (chain.chain_hash, chain.first));
    assert_eq!((replayed.epoch, replayed.role), (1, Role::Stale));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn node_that_starts_before_its_peers_reports_no_absence() {
    let volume = tempfile::tempdir().unwrap();
    let directory = volume.path().join("chain");
    let hosts = [5, 6, 7, 8].map(|node| host(23, node));
    assert!(init(&directory, &["--host", &hosts.join(",")]).status.success());
    let client: SocketAddr = format!("{}:8080", hosts[0]).parse().unwrap();
    let get = async |path: &str| {
        let (status, body) = try_http(client, &format!("GET {path}"), b"").await?;
        Some((status, serde_json::from_slice::<serde_json::Value>(&body).ok()?))
    };
    let served = async |path: &str| {
        until(path, async || get(path).await.filter(|(status, _)| *status == 200)).await.1
    };
    let unknown = format!("/v1/payloads/{}", "1".repeat(64));
    let lists = ["/v1/entries", "/v1/counts", "/v1/sources"];

    let mut nodes = start(&directory);
    finalised(client, b"first").await;
    assert_eq!(get(&unknown).await.unwrap().0, 404);
    for path in lists {
        assert_eq!(served(path).await["complete"], true, "{path}");
    }
    nodes.clear();

    nodes.push(run(&directory, 0));
    for path in lists {
        let page = served(&format!("{path}?stale=true")).await;
        assert_eq!(page["warningCodes"], serde_json::json!(["stale"]), "{path}");
        // A later erasure order can outdate any period.
        let (status, problem) = get(&format!("{path}?to={}", page["to"])).await.unwrap();
        assert_eq!((status, &problem["code"]), (503, &"not_current".into()), "{path}");
    }
    assert_eq!(get(&unknown).await.unwrap().0, 503);
}
