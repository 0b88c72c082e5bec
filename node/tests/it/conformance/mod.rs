//! One history reads the same from a node's tail, its segments, a pruned store and the bucket.
//!
//! Gateways compare the pages of nodes that run different releases, so page boundaries are part of
//! the protocol. `boundaries.txt` has those of release 0.3.0. If the history or the queries change,
//! record it again on that release with `CRETO_RECORD_BOUNDARIES=FILE`.

mod history;
mod walk;

use crate::{
    cluster::{Addresses, addresses, try_http, until},
    process::{Process, admin, start_member},
};
use cretoai_backup::reader::{Reader, serve::serve, summarize};
use cretoai_bucket::{
    commands::{
        create::{Subject, create},
        verify::verify,
    },
    repository::Repository,
};
use cretoai_client::{Credentials, Server};
use cretoai_control::{archive::ArchiveClient, tls::Expect};
use cretoai_serve::{Limits, Listener};
use cretoai_store::{Retention, Sealing};
use cretoai_store_harness::open;
use cretoai_types::{Hash, Sequence};
use history::History;
use object_store::memory::InMemory;
use std::{path::Path, sync::Arc, time::SystemTime};
use tokio::sync::watch;
use walk::{Results, Walk};

/// Starts the node without sealing, and waits until its search index covers all records.
async fn start_node(directory: &Path, nodes: &[Addresses]) -> (Process, Server) {
    let process = start_member(0, directory, nodes, &admin(), "seal_records = 65536");
    let sources = async || try_http(nodes[0].clients, "GET /v1/sources?stale=true", b"").await;
    until("the index", async || sources().await.filter(|(status, _)| *status == 200)).await;
    let url = format!("http://{}", nodes[0].clients);
    (process, Server::new(&url, &Credentials::default()).unwrap())
}

/// Backs the node up, and serves the backup until `closing` turns true.
async fn start_reader(node: Addresses, chain_id: Hash, closing: watch::Receiver<bool>) -> Server {
    let repository = Repository::new(Arc::new(InMemory::new()), "bucket", "", chain_id, None);
    let archive = ArchiveClient::unpinned(admin(), node.control);
    archive.open(admin().public_key().fingerprint()).await.unwrap();
    let opened_at = SystemTime::now().try_into().unwrap();
    let subject = Subject { chain_id, cluster: "prod".into(), node: "node-0".into(), opened_at };
    let id = create(&archive, &repository, subject).await.unwrap().id;
    verify(&repository, &id, None).await.unwrap();
    summarize(&repository).await.unwrap();
    let reader = Reader::new(repository, 64 << 20);
    reader.refresh().await;
    let listener =
        Listener::bind(([127, 0, 0, 1], 0).into(), "reader", Limits::new(8)).await.unwrap();
    let url = format!("https://{}", listener.local_addr().unwrap());
    tokio::spawn(async move { serve(listener, reader, &admin(), closing).await });
    Server::known(&url, &admin(), Expect::Any).unwrap()
}

async fn read_all(server: Server, history: &History) -> Results {
    let mut walk = Walk { server, history, results: Results::new() };
    walk.since_restore().await;
    walk.across_restore().await;
    walk.results
}

fn boundaries(results: &Results) -> String {
    let paged = results.iter().filter(|(_, pages)| !pages.boundaries.is_empty());
    paged.map(|(query, pages)| format!("{query} {}\n", pages.boundaries.join(" "))).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn tail_segments_and_bucket_serve_one_history_in_the_released_pages() {
    let (directory, nodes) = (tempfile::tempdir().unwrap(), addresses(3));
    let (history, database) =
        (History::write(directory.path()), directory.path().join("node-0/db"));

    let (process, server) = start_node(directory.path(), &nodes).await;
    let tail = read_all(server, &history).await;
    drop(process);
    match std::env::var_os("CRETO_RECORD_BOUNDARIES") {
        Some(path) => std::fs::write(path, boundaries(&tail)).unwrap(),
        None => assert_eq!(boundaries(&tail), include_str!("boundaries.txt")),
    }

    let storage = open(&database);
    assert_eq!(storage.segments().sealed(), Sequence(0));
    storage.sealer().compact(&Sealing::default(), |_, _| {}).unwrap();
    assert_eq!(
        storage.segments().sealed(),
        storage.newest().unwrap().unwrap().record.proposal.sequence
    );
    drop(storage);
    let (process, server) = start_node(directory.path(), &nodes).await;
    for (query, pages) in read_all(server, &history).await {
        assert!(pages == tail[&query], "segments differ in {query}: {:?}", pages.boundaries);
    }

    // Nobody compares a reader's pages, which also end when a request has taken too long.
    let (_open, closing) = watch::channel(false);
    let reader = start_reader(nodes[0], history.genesis.chain_id(), closing).await;
    drop(process);
    for (query, pages) in read_all(reader, &history).await {
        assert!(pages.content == tail[&query].content, "the bucket differs in {query}");
    }

    let storage = open(&database);
    assert!(storage.pruner().prune(Retention { age_ms: Some(1), bytes: None }).unwrap());
    drop(storage);
    let (_process, server) = start_node(directory.path(), &nodes).await;
    let mut pruned = Walk { server, history: &history, results: Results::new() };
    pruned.since_restore().await;
    for (query, pages) in &pruned.results {
        assert!(*pages == tail[query], "a pruned store differs in {query}");
    }
    for path in
        ["records?from=1", "entries?from=1", "sources?from=1", "extracts/audit?cursor=1.0.9"]
    {
        assert_eq!(pruned.get(path).await.problem().unwrap().code, "pruned", "{path}");
    }
}
