//! The `cretoai` program against a real chain.

use crate::{cluster::addresses, load::Chain};
use cretoai_test_support::paths;
use cretoai_types::encode;
use serde_json::Value;
use std::{collections::BTreeSet, fs, path::Path};
use tokio::process::Command;

const TOPIC: &str = "typed by people";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cli_submits_past_a_dead_server_then_follows_reads_and_verifies() {
    let chain = Chain::start().await;
    let directory = chain.volume.path();
    let run = async |servers: &str, arguments: &[&str]| {
        // A build of the workspace puts the CLI beside the node.
        let program = Path::new(&paths::program("cretoai-node")).with_file_name("cretoai");
        let mut command = Command::new(program);
        command.args(["--server", servers]).args(arguments).current_dir(directory);
        let output = command.env_clear().env("CRETO_HOME", directory).output().await.unwrap();
        let text = |bytes| String::from_utf8(bytes).unwrap();
        if output.status.success() { Ok(text(output.stdout)) } else { Err(text(output.stderr)) }
    };

    let servers = format!("http://{},http://{}", addresses(1)[0].clients, chain.nodes[0].clients);
    let contents: Vec<_> = (0..5).map(|n| format!("payload {n}")).collect();
    let mut ids = Vec::new();
    for content in &contents {
        fs::write(directory.join("payload"), content).unwrap();
        let output = run(&servers, &["-o", "json", "submit", "payload", "--topic", TOPIC]).await;
        let status: Value = serde_json::from_str(&output.unwrap()).unwrap();
        assert_eq!(status["status"], "final", "{status}");
        ids.push(status["id"].as_str().unwrap().to_owned());
    }

    // A payload that the CLI retried is ordered twice, and its second record counts towards --count.
    let other = format!("http://{}", chain.nodes[3].clients);
    let (mut executed, mut records) = (Vec::new(), 0);
    while executed.len() < ids.len() {
        records += ids.len() - executed.len();
        let tail = ["tail", "--from", "1", "--topic", TOPIC, "--count", &records.to_string()];
        let output = run(&other, &tail).await.unwrap();
        let rows = output.lines().map(|line| Vec::from_iter(line.split_whitespace()));
        let rows = rows.filter(|row| row.get(2) == Some(&"executed"));
        executed = rows.map(|row| row[1].to_owned()).collect();
    }
    assert_eq!(executed, ids);
    assert_eq!(BTreeSet::from_iter(&ids).len(), contents.len());
    for (id, content) in ids.iter().zip(&contents) {
        assert_eq!(run(&other, &["get", id]).await.as_ref(), Ok(content));
    }

    fs::write(directory.join("genesis"), encode(&chain.genesis)).unwrap();
    run(&other, &["receipt", &ids[0], "--file", "receipt"]).await.unwrap();
    let verify = ["verify", "receipt", "--genesis", "genesis"];
    let proof = run(&other, &verify).await.unwrap();
    assert!(proof.contains(&format!("payload {} of topic {TOPIC:?} executed", ids[0])), "{proof}");
    let mut altered = fs::read(directory.join("receipt")).unwrap();
    *altered.last_mut().unwrap() ^= 1;
    fs::write(directory.join("receipt"), altered).unwrap();
    run(&other, &verify).await.unwrap_err();
}
