//! A node that is made for an existing ledger is as closed as the others, and has their settings.

use crate::{
    cluster::{try_http, until},
    host,
    init::{init_as_typed, run},
    members::Chain,
};
use cretoai_node::cli::init::load_config;
use cretoai_types::Hash;
use std::{fs, path::Path};

/// The first of the two blocks of loopback addresses that these tests use.
const TEST: u8 = 30;
const GATEWAY: Hash = Hash([7; 32]);

/// Closes a node that is not running, and changes two of its settings.
fn configure(directory: &Path, node: usize) {
    let home = directory.join(format!("node-{node}"));
    fs::write(home.join("gateway"), GATEWAY.to_string()).unwrap();
    let text = fs::read_to_string(home.join("node.toml")).unwrap();
    let text = text.replace("[storage]", "[storage]\nrequire_archived = false");
    let text = text.replace("[network]", "[network]\ndiscovery = 'static'");
    fs::write(home.join("node.toml"), text).unwrap();
}

fn assert_inherited(directory: &Path, node: usize) {
    let gateway = fs::read_to_string(directory.join(format!("node-{node}/gateway"))).unwrap();
    assert_eq!(gateway.trim(), GATEWAY.to_string());
    assert!(!load_config(directory, node).unwrap().storage.require_archived);
}

/// Returns the warnings of `init --restore`.
fn init_restore(directory: &Path, flags: &[&str]) -> String {
    let made = init_as_typed(directory, &[&["--restore", "--nodes=1"], flags].concat());
    let warnings = String::from_utf8(made.stderr).unwrap();
    assert!(made.status.success(), "{warnings}");
    warnings
}

#[test]
fn restore_inherits_from_the_directory_or_says_that_the_nodes_are_open() {
    let volume = tempfile::tempdir().unwrap();
    let old = Chain::prepare(volume.path().join("old"), (TEST, 1), &[]).directory;
    let like = format!("--like={}", old.display());
    assert!(init_restore(&volume.path().join("plain"), &[]).contains("Without --like"));
    assert!(init_restore(&volume.path().join("open"), &[&like]).contains("is open"));

    configure(&old, 0);
    let new = volume.path().join("new");
    let warnings = init_restore(&new, &[&like, "--host=named.example"]);
    assert!(!warnings.contains("is open") && warnings.contains("network.discovery"), "{warnings}");
    assert_inherited(&new, 0);

    let refused = volume.path().join("refused");
    assert!(!init_as_typed(&refused, &["--restore", "--like=/nonexistent"]).status.success());
    assert!(!refused.exists());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn new_nodes_get_the_gateway_that_only_the_running_ones_know() {
    let volume = tempfile::tempdir().unwrap();
    let mut chain = Chain::prepare(volume.path().join("old"), (TEST + 1, 1), &[]);
    configure(&chain.directory, 0);
    chain.nodes.push(Some(run(&chain.directory, 0)));
    let refuses_anonymous_reads = async |chain: &Chain, node| {
        let get = async || try_http(chain.address(node, 8080), "GET /v1/records", b"").await;
        let is_refusal = |body: &[u8]| String::from_utf8_lossy(body).contains("gateway_only");
        until("a refusal", async || get().await.filter(|(_, body)| is_refusal(body.as_ref())))
            .await;
    };
    refuses_anonymous_reads(&chain, 0).await;
    until("a validator", async || {
        chain.command(&["members", "list"]).await.ok().filter(|list| list.contains("1 of 1"))
    })
    .await;
    // The directory of the chain is usually a copy from before the gateway.
    fs::remove_file(chain.directory.join("node-0/gateway")).unwrap();

    let (new, like) = (volume.path().join("new"), format!("--like={}", chain.directory.display()));
    init_restore(&new, &[&like]);
    assert_inherited(&new, 0);

    let add = ["add", "node-1", "--host", &host(TEST + 1, 2)];
    chain.command(&[&["members"], &add[..], &["--timeout=0"]].concat()).await.unwrap_err();
    assert_inherited(&chain.directory, 1);

    // A node on a new disk has only its configuration.
    fs::remove_file(chain.directory.join("node-1/gateway")).unwrap();
    chain.nodes.push(Some(run(&chain.directory, 1)));
    chain.members(&add).await;
    refuses_anonymous_reads(&chain, 1).await;
}
