//! Four whole nodes raise their chain to protocol 2 and seal it under load.

use crate::{
    cluster::{Addresses, Running, addresses, all_ready, birth, http, node_toml, run, until},
    init::command,
};
use cretoai_control::{api::Role, client::ControlClient, keys::SecretKey, upgrade::raise};
use serde_json::Value;
use std::{fs, ops::Range, path::Path, process::Command, time::Duration};
use tokio::{
    io::{AsyncBufReadExt, AsyncWriteExt, BufReader},
    net::TcpStream,
};

/// Submits one payload for each record, through all nodes in turn. Returns their ids.
async fn submit(all: &[Addresses], numbers: Range<usize>) -> Vec<String> {
    let mut ids = Vec::new();
    for n in numbers {
        let topic = if n % 2 == 0 { "&topic=orders" } else { "" };
        let data = format!("{n:010}").repeat(if n % 16 == 0 { 7_000 } else { 29 });
        let head = format!("POST /v1/payloads?wait=60000{topic}");
        let (status, body) = http(all[n % all.len()].clients, &head, data.as_bytes()).await;
        let json: Value = serde_json::from_slice(&body).unwrap();
        assert_eq!(status, 200, "{json}");
        ids.push(json["id"].as_str().unwrap().to_owned());
    }
    ids
}

async fn metric(node: Addresses, name: &str) -> u64 {
    let text = String::from_utf8(http(node.metrics, "GET /metrics", b"").await.1).unwrap();
    let value = text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
    value.unwrap().parse().unwrap()
}

/// The data of the first `count` events of a stream.
async fn events(node: Addresses, path: &str, count: usize) -> Value {
    let mut stream = TcpStream::connect(node.clients).await.unwrap();
    // HTTP/1.0 has no chunked encoding.
    let request = format!("GET {path} HTTP/1.0\r\nHost: localhost\r\n\r\n");
    stream.write_all(request.as_bytes()).await.unwrap();
    let (mut lines, mut events) = (BufReader::new(stream).lines(), Vec::<Value>::new());
    while events.len() < count {
        let line = lines.next_line().await.unwrap().expect(path);
        assert_ne!(line, "event: end", "{path}");
        events.extend(line.strip_prefix("data: ").map(|it| serde_json::from_str(it).unwrap()));
    }
    events.into()
}

/// The responses to all routes that read the first 64 records. `ids` are payloads in them.
async fn responses(node: Addresses, ids: &[String]) -> Vec<(String, Value)> {
    let get = async |path: &str| {
        until(path, async || {
            let (status, body) = http(node.clients, &format!("GET {path}"), b"").await;
            // The search index may still be loading.
            assert!(status == 200 || status == 503, "{path}: {}", String::from_utf8_lossy(&body));
            let hash = || Value::from(blake3::hash(&body).to_string());
            (status == 200).then(|| serde_json::from_slice(&body).unwrap_or_else(|_| hash()))
        })
        .await
    };
    let time = get("/v1/records/30").await["timeMs"].clone();
    let mut paths = [
        "records?limit=64",
        "records?topic=orders&limit=20",
        &format!("records?time={time}&limit=3"),
        "records?vertex=2/3&limit=3",
        "records/1",
        "records/64",
        "vertices/0/1",
        "vertices/3/9",
        "entries?topic=orders&to=64",
    ]
    .map(|path| format!("/v1/{path}"))
    .to_vec();
    for id in ids.iter().step_by(4) {
        paths.extend([format!("/v1/payloads/{id}"), format!("/v1/receipts/{id}")]);
    }
    let mut responses = Vec::new();
    for path in paths {
        let mut response: Value = get(&path).await;
        // These tell how far the chain has grown since.
        for key in ["newest", "next"] {
            response.as_object_mut().map(|object| object.remove(key));
        }
        responses.push((path, response));
    }
    for (path, count) in [
        ("/v1/stream?from=1", 64),
        ("/v1/stream?from=1&topic=orders", 30),
        ("/v1/stream/entries?from=1&topic=orders", 30),
    ] {
        responses.push((path.to_owned(), events(node, path, count).await));
    }
    responses
}

/// Runs `cretoai-node db`. Returns whether it succeeded, and its output.
fn db(config: &Path, arguments: &[&str]) -> (bool, String) {
    let output = command().arg("db").args(arguments).arg("--config").arg(config).output().unwrap();
    (output.status.success(), String::from_utf8([output.stdout, output.stderr].concat()).unwrap())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn raised_chain_is_sealed_under_load_serves_the_same_and_detects_a_stale_volume() {
    let volume = tempfile::tempdir().unwrap();
    let (volume, all) = (volume.path(), addresses(4));
    let admin = SecretKey::from_seed(&[44; 32]).unwrap();
    let client = ControlClient::new(&admin).unwrap();
    let config = |n: usize| volume.join(format!("{n}.toml"));
    let start = |n: usize| {
        let toml = node_toml(n, all[n], volume, &all);
        let toml = toml.replace("[storage]\n", "[storage]\nseal_records = 1\n");
        fs::write(config(n), &toml).unwrap();
        run(n, all[n], &toml, &admin)
    };
    let mut running: Vec<Running> = (0..4).map(start).collect();
    let (signed, keys) = birth(&client, &all, &admin).await;
    all_ready(&client, &all, &keys).await;
    let ids = submit(&all, 0..70).await;
    until("a checkpoint", async || {
        (metric(all[0], "cretoai_stable_sequence").await >= 64).then_some(())
    })
    .await;
    let before = responses(all[0], &ids[..60]).await;
    assert_eq!(metric(all[0], "cretoai_segments").await, 0);

    running.pop().unwrap().stop().await;
    let (is_done, refusal) = db(&config(3), &["compact"]);
    assert!(!is_done && refusal.contains("raise the protocol"), "{refusal}");
    let exported = db(&config(3), &["export", "--to", "64"]);
    running.push(start(3));
    all_ready(&client, &all, &keys).await;

    let controls: Vec<_> = all.iter().map(|node| node.control).collect();
    raise(&admin, &admin, &signed.genesis, &controls, 2, Duration::from_secs(100)).await.unwrap();
    all_ready(&client, &all, &keys).await;
    submit(&all, 70..132).await;
    for node in &all {
        until("sealing", async || {
            (metric(*node, "cretoai_sealed_sequence").await >= 128).then_some(())
        })
        .await;
        assert_eq!(metric(*node, "cretoai_seal_errors_total").await, 0);
    }
    assert_eq!(responses(all[0], &ids[..60]).await, before);

    // Node 3 signs more after its volume was copied.
    running.pop().unwrap().stop().await;
    let (home, copy) = (volume.join("node-3"), volume.join("copy"));
    assert!(Command::new("cp").arg("-a").args([&home, &copy]).status().unwrap().success());
    running.push(start(3));
    all_ready(&client, &all, &keys).await;
    submit(&all[3..], 132..134).await;
    let last = metric(all[3], "cretoai_sequence").await;
    for node in &all {
        until("a checkpoint of all", async || {
            (metric(*node, "cretoai_stable_sequence").await >= last.max(135)).then_some(())
        })
        .await;
    }
    for (n, node) in running.into_iter().enumerate().rev() {
        node.stop().await;
        let (is_done, output) = db(&config(n), &["compact"]);
        assert!(is_done && output.contains("in 1 segments"), "{output}");
    }
    assert_eq!(db(&config(3), &["export", "--to", "64"]), exported);
    assert!(db(&config(3), &["verify"]).1.contains("no damage"));
    assert!(db(&config(3), &["stats"]).1.contains("in 1 segments"));
    let segments = fs::read_dir(volume.join("node-0/db/segments")).unwrap();
    segments.for_each(|file| fs::remove_file(file.unwrap().path()).unwrap());
    fs::remove_dir_all(&home).unwrap();
    fs::rename(&copy, &home).unwrap();

    // Node 0 has lost its segment, and gets it from compacted peers.
    let mut running: Vec<Running> = (1..4).map(start).collect();
    let (is_done, output) = tokio::task::block_in_place(|| db(&config(0), &["repair"]));
    assert!(is_done && output.contains("came from the other validators"), "{output}");
    running.push(start(0));
    until("the detection of the stale volume", async || {
        let role = client.status(all[3].control, &keys[3]).await.ok()?.role;
        assert_ne!(role, Role::Validator);
        (role == Role::Stale).then_some(())
    })
    .await;
    all_ready(&client, &all[..3], &keys[..3]).await;
    // Its receipts may now have the certificates of other signers.
    let but_receipts = |all: Vec<(String, Value)>| {
        all.into_iter().filter(|(path, _)| !path.contains("receipts")).collect::<Vec<_>>()
    };
    assert_eq!(but_receipts(responses(all[0], &ids[..60]).await), but_receipts(before));
    submit(&all[..3], 134..137).await;
    for node in running {
        node.stop().await;
    }
}
