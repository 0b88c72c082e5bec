//! A gateway with a history reader returns the same before and after its nodes prune.

use super::{Bucket, S3, create, subject, verify};
use crate::{
    cluster::{Addresses, addresses, http, until},
    process::{Process, admin, start_member},
};
use clap::Parser;
use cretoai_backup::reader::{Reader, serve::serve, summarize};
use cretoai_bucket::{format::key::BackupKey, repository::Repository};
use cretoai_client::{Answer, Credentials, Server, api::PayloadStatus, encoded};
use cretoai_control::{
    archive::ArchiveClient,
    keys::{MlDsa87, SecretKey},
};
use cretoai_entry::Metadata;
use cretoai_serve::{Limits, Listener};
use cretoai_store_harness::{Cluster, archive_of, decide};
use cretoai_types::{Genesis, Payload, Receipt, SignedGenesis};
use cretoai_verify::{Options, extract::Cursor};
use serde_json::{Value, json};
use std::{cell::Cell, net::SocketAddr, path::Path, time::Duration};
use tokio::sync::{oneshot, watch};

const TIMEOUT: Duration = Duration::from_secs(60);
const SEED: [u8; 32] = [77; 32];

/// Three volumes with 440 payloads of 25 KiB, the first 40 from before a restore with new keys.
/// One more event has its parts among the oldest records, and its entry among the newest.
fn restored_volumes(directory: &Path) -> (Genesis, SignedGenesis) {
    let began = crate::http::now_ms() - 600_000;
    let large = |seconds: u64, n: u32| {
        let mut data = vec![0; 25 << 10];
        rand::fill(&mut data[..]);
        let topic = if n % 10 == 3 { "rare" } else { "orders" }.parse().ok();
        Payload { data, topic, key: [7; 16], valid_until_ms: began + seconds * 1_000 }
    };
    let home = |n: usize| directory.join(format!("node-{n}"));
    let keys = [0, 1, 2, 3].map(|n| SecretKey::create(home(n).join("keys/identity.key")).unwrap());
    let seeds: Vec<[u8; 32]> = keys.iter().map(|key| *key.seed()).collect();
    let old = Cluster::beginning_at(began, (1..=4).map(|n| [n; 32]).collect());
    let old = archive_of(old, |cluster| decide(cluster, (0..40).map(|n| large(40, n))));
    let (signed, next) = (
        SignedGenesis::sign(old.successor(&seeds), &[&cretoai_store_harness::admin()]),
        Cell::new(0),
    );
    let mut cluster = Cluster::on(signed.genesis.clone(), seeds, |storage| {
        old.restore(storage);
        let owner = keys[next.replace(next.get() + 1)].public_key().fingerprint();
        storage.signer().put_genesis(&signed, owner).unwrap();
    });
    cluster.validators[3].down = true;
    let file = |seconds, data| Payload { data, topic: "files".parse().ok(), ..large(seconds, 0) };
    let (metadata, event) = (Metadata::default(), "hay ".repeat(30_000) + "needle");
    let parts: Vec<Payload> = metadata.parts(event.as_bytes()).map(|it| file(40, it)).collect();
    let ids: Vec<_> = parts.iter().map(|part| part.id(signed.genesis.chain_id())).collect();
    let entry = file(80, metadata.in_parts(event.as_bytes(), &ids));
    decide(&mut cluster, parts.into_iter());
    decide(&mut cluster, (0..330).map(|n| large(40, n)));
    cluster.at += Duration::from_secs(35);
    decide(&mut cluster, (0..70).map(|n| large(80, n)).chain([entry]));
    drop(cluster.validators);
    for n in 0..3 {
        std::fs::rename(cluster.folder.path().join(n.to_string()), home(n).join("db")).unwrap();
    }
    (old.lineage.0[0].genesis.genesis.clone(), signed)
}

/// Starts a reader, which stops with the returned sender, and a gateway before it.
async fn start_gateway(
    directory: &Path,
    signed: &SignedGenesis,
    nodes: &[Addresses],
    repository: &Repository,
) -> (SocketAddr, watch::Sender<bool>) {
    let listener =
        Listener::bind(([127, 0, 0, 1], 0).into(), "reader", Limits::new(64)).await.unwrap();
    let file = |flag: &str, content: &[u8]| {
        std::fs::write(directory.join(flag), content).unwrap();
        format!("--{flag}={}", directory.join(flag).display())
    };
    let tokens =
        crate::intake::token("root", "") + &crate::intake::token("shop", "topics=['rare']");
    let mut flags = vec![
        "cretoai-api".to_owned(),
        "--listen=127.0.0.1:0".into(),
        "--metrics-listen=127.0.0.1:0".into(),
        format!("--history=https://{}", listener.local_addr().unwrap()),
        file("history-key", &SEED),
        file("genesis", &signed.encode()),
        file("tokens", tokens.as_bytes()),
    ];
    let members = signed.genesis.members.iter().zip(nodes);
    flags.extend(members.map(|(it, node)| format!("--node={}=http://{}", it.name, node.clients)));
    let (reader, (close, closing)) =
        (Reader::new(repository.clone(), 64 << 20), watch::channel(false));
    reader.refresh().await;
    tokio::spawn(async move {
        serve(listener, reader, &SecretKey::from_seed(&SEED).unwrap(), closing).await
    });
    let (bound, listening) = oneshot::channel();
    tokio::spawn(cretoai_gateway::run_until(
        cretoai_gateway::Arguments::parse_from(flags),
        move |at| bound.send(at.clients).unwrap(),
        std::future::pending(),
    ));
    let address = listening.await.unwrap();
    let root = Client::new(address, "root");
    until("the gateway", async || (root.json("/v1/status").await["ready"] == true).then_some(()))
        .await;
    (address, close)
}

struct Client(Server);

impl Client {
    fn new(address: SocketAddr, name: &str) -> Self {
        let credentials = Credentials { token: Some(name.to_owned()), authorities: None };
        Self(Server::new(&format!("http://{address}"), &credentials).unwrap())
    }

    async fn get(&self, path: &str) -> Answer {
        self.0.get_json(path, TIMEOUT).await.unwrap()
    }

    async fn json(&self, path: &str) -> Value {
        self.get(path).await.json().unwrap_or_else(|error| panic!("{path}: {error}"))
    }

    async fn code(&self, path: &str) -> String {
        self.get(path).await.problem().expect(path).code
    }

    async fn submit(&self, payload: Payload) -> Answer {
        let request = hyper::Request::post("/v1/payloads?topic=rare")
            .header("content-type", cretoai_client::OCTETS)
            .header("idempotency-key", hex::encode(payload.key))
            .header("valid-until", payload.valid_until_ms);
        self.0.call(request.body(payload.data.into()).unwrap(), TIMEOUT).await.unwrap()
    }

    async fn search(&self, query: &str) -> Vec<Value> {
        let (mut entries, mut cursor) = (Vec::new(), String::new());
        loop {
            let mut page = self.json(&format!("/v1/entries?{query}{cursor}")).await;
            assert_eq!(page["complete"], true, "{query}");
            entries.append(page["entries"].as_array_mut().unwrap());
            let Some(next) = page["next"].as_str() else { return entries };
            cursor = format!("&cursor={next}");
        }
    }

    async fn count(&self, query: &str) -> usize {
        let (mut total, mut cursor) = (0, String::new());
        loop {
            let counts = self.json(&format!("/v1/counts?{query}{cursor}")).await;
            assert_eq!(counts["complete"], true, "{query}");
            total += counts["total"].as_u64().unwrap() as usize;
            let Some(next) = counts["next"].as_str() else { return total };
            cursor = format!("&cursor={next}");
        }
    }

    /// The frames of an extract that verifies. Its header may have any certificate.
    async fn extract(&self, query: &str, genesis: &Genesis) -> Vec<u8> {
        let (mut pages, mut cursor) = (Vec::new(), Some(String::new()));
        while let Some(at) = cursor {
            let page = self.get(&format!("/v1/extracts/orders?{query}{at}")).await;
            cursor = page.header(Cursor::HEADER).map(|next| format!("&cursor={next}"));
            pages.push(page.octets().unwrap());
        }
        Options::default()
            .verify_extract("x".as_ref(), &pages.concat()[..], genesis, |_| Ok(()))
            .unwrap();
        pages[1..].concat()
    }

    /// The first records of a stream, up to the one with this sequence.
    async fn stream(&self, path: &str, last: &Value) -> Vec<Value> {
        let (mut events, mut seen) =
            (self.0.events(path, TIMEOUT).await.unwrap(), Vec::<Value>::new());
        while seen.last().is_none_or(|it| it["sequence"] != *last) {
            let event = events.next().await.unwrap().unwrap();
            seen.extend(serde_json::from_str::<Value>(&event.data).ok());
        }
        seen
    }

    /// Reads every route, and verifies the proofs.
    async fn read_all(&self, old: &Genesis, new: &Genesis) -> Vec<(String, Value)> {
        let rare = self.search("topic=rare&limit=7").await;
        assert_eq!(rare.len(), 44);
        let (mut seen, last) = (Vec::new(), &rare[43]["sequence"]);
        let period = format!("since={}&until={}", rare[2]["timeMs"], rare[42]["timeMs"]);
        let digest = format!("sha256={}", rare[9]["sha256"].as_str().unwrap());
        for query in ["topic=rare&order=desc&limit=9", &period, &digest] {
            seen.push((query.to_owned(), self.search(query).await.into()));
        }
        for (text, count) in [("needle", 1), ("thread", 0)] {
            let found = self.search(&format!("topic=files&contains={text}")).await;
            assert_eq!(found.len(), count, "{text}");
            seen.push((text.into(), found.into()));
        }
        // Once the nodes have pruned this entry, only the bucket has an unrecognized match.
        let unread = format!("/v1/entries?{digest}&q=actor:ada&order=desc");
        until("the advice", async || {
            let codes = self.json(&unread).await["adviceCodes"].clone();
            codes.as_array()?.contains(&json!("unrecognized_entries")).then_some(())
        })
        .await;
        // The parts of this event are pruned before its entry.
        for (query, count) in [("needle+hay", 1), ("needle+-hay", 0), ("topic:(rare+OR+files)", 45)]
        {
            let found = self.search(&format!("q={query}&order=desc&limit=20")).await;
            assert_eq!(
                (found.len(), self.count(&format!("q={query}")).await),
                (count, count),
                "{query}"
            );
            seen.push((query.into(), found.into()));
        }
        // These identifiers exceed the budget on every event.
        let id = |n: u32| json!({ "value": n, "also": n > 0 });
        let profile = json!({ "name": "p", "actor": (0..70).map(id).collect::<Vec<_>>() });
        let costly = format!("topic=rare&profile={}", encoded(&profile.to_string()));
        for route in ["entries?actor=1", "entries?q=NOT+actor:1", "counts?by=actor"] {
            let (mut unevaluated, mut cursor) = (0, Some(String::new()));
            while let Some(at) = cursor {
                let page = self.json(&format!("/v1/{route}&{costly}{at}")).await;
                assert!(page["entries"] == json!([]) || page["total"] == 0, "{route}: {page}");
                unevaluated += page["unevaluated"].as_u64().unwrap_or(0);
                cursor = page["next"].as_str().map(|next| format!("&cursor={next}"));
            }
            assert_eq!(unevaluated, 44, "{route}");
        }
        let export = self.get("/v1/export?topic=files&format=csv&column=topic&column=event").await;
        assert!(export.body.ends_with(b"hay needle\"\r\n") && export.body.len() > 120_000);
        // Only a gateway knows its clients.
        let mut sources = self.json(&format!("/v1/sources?interval=1000&to={last}")).await;
        sources.as_object_mut().unwrap().remove("clients");
        assert!(sources["sources"][0]["bytes"].is_u64(), "{sources}");
        seen.push(("sources".into(), sources));
        let mut paths = vec![
            "/v1/export?q=topic:rare&column=id&column=recordTime".into(),
            "/v1/records?topic=rare&limit=44".into(),
            "/v1/vertices/1/2".into(),
            format!("/v1/records?time={}&limit=3", rare[8]["timeMs"]),
        ];
        for (entry, genesis) in [(&rare[0], old), (&rare[10], new), (&rare[43], new)] {
            let (id, sequence) = (entry["id"].as_str().unwrap(), &entry["sequence"]);
            paths.extend([
                format!("/v1/payloads/{id}"),
                format!("/v1/records/{sequence}"),
                format!("/v1/records/{sequence}/proposal"),
            ]);
            let receipt = self.get(&format!("/v1/receipts/{id}")).await.octets().unwrap();
            Receipt::decode(&receipt).unwrap().verify(genesis, &MlDsa87).unwrap();
            self.get(&format!("/v1/anchors/{sequence}")).await.success().unwrap();
        }
        for path in paths {
            let body = self.get(&path).await.success().expect(&path).body;
            seen.push((path, hex::encode(body).into()));
        }
        for path in ["/v1/stream?from=1", "/v1/stream/entries?from=1&topic=rare"] {
            seen.push((path.into(), self.stream(path, last).await.into()));
        }
        let until = |nth: usize| format!("until={}", rare[nth]["timeMs"]);
        for (query, genesis) in [(period, new), (until(20), new), (until(2), old)] {
            let frames = blake3::hash(&self.extract(&query, genesis).await);
            seen.push((format!("extract {query}"), frames.to_string().into()));
        }
        seen.push(("rare".into(), rare.into()));
        seen
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn gateway_serves_pruned_records_across_a_restore_and_a_new_backup_key() {
    let directory = tempfile::tempdir().unwrap();
    let (old, signed) = restored_volumes(directory.path());
    let (s3, all, chain_id) = (S3::start().await, addresses(4), signed.genesis.chain_id());
    let start = async |storage: &str| -> [Process; 3] {
        let nodes = [0, 1, 2].map(|n| start_member(n, directory.path(), &all, &admin(), storage));
        futures::future::join_all(nodes.iter().map(Process::ready)).await;
        assert_eq!(http(all[0].clients, "POST /v1/payloads?wait=20000", b"today").await.0, 200);
        nodes
    };
    let backup = async |digit: &str| {
        let bucket = Bucket { encryption_key: Some(digit.repeat(64)), ..s3.bucket() };
        let ring = vec![BackupKey::read(&"1".repeat(64)).unwrap()];
        let repository = bucket.repository(chain_id).unwrap().with_old_keys(ring);
        let node = ArchiveClient::unpinned(admin(), all[0].control);
        node.open(admin().public_key().fingerprint()).await.unwrap();
        let id = create(&node, &repository, subject(chain_id)).await.unwrap().id;
        node.close().await.unwrap();
        verify(&repository, &id, None).await.unwrap();
        assert!(summarize(&repository).await.unwrap() > 0);
        repository
    };
    let indexed = async |client: &Client| {
        until("the index", async || client.get("/v1/sources").await.success().ok()).await
    };

    let nodes = start("").await;
    backup("1").await;
    let node = Client::new(all[0].clients, "root");
    indexed(&node).await;
    let expected = node.read_all(&old, &signed.genesis).await;
    drop(nodes);

    let _nodes = start("retention_mb = 1\nrequire_archived = false").await;
    for node in all[..3].iter().map(|it| Client::new(it.clients, "root")) {
        until("pruning", async || {
            node.json("/v1/status").await["first"].as_u64().filter(|it| *it > 256)
        })
        .await;
    }
    let repository = backup("2").await;
    let (gateway, _reader) = start_gateway(directory.path(), &signed, &all, &repository).await;
    let (root, shop) = (Client::new(gateway, "root"), Client::new(gateway, "shop"));
    indexed(&root).await;
    for (found, expected) in root.read_all(&old, &signed.genesis).await.iter().zip(&expected) {
        assert!(found == expected, "{} differs", expected.0);
    }

    let oldest = root.json("/v1/entries?topic=orders&limit=1").await["entries"][0]["id"].clone();
    let by_id = ["payloads", "receipts"].map(|it| format!("/v1/{it}/{}", oldest.as_str().unwrap()));
    for path in &by_id {
        assert_eq!(shop.code(path).await, "unknown_payload");
    }
    let rare = shop.search("").await;
    assert_eq!(rare.len(), 44);
    assert_eq!(shop.count("").await, 44);
    assert_eq!(shop.code("/v1/counts?q=topic:orders").await, "forbidden_topic");
    let lacking = &shop.json("/v1/counts?q=actor:ada").await["lacking"];
    assert_eq!((&lacking[0]["field"], &lacking[0]["topics"]), (&"actor".into(), &["rare"].into()));
    let pruned = shop.get(&format!("/v1/payloads/{}", rare[10]["id"].as_str().unwrap())).await;
    let pruned = pruned.json::<PayloadStatus>().unwrap().payload().unwrap();
    let retried: Value = shop.submit(pruned.clone()).await.json().unwrap();
    assert_eq!(retried["sequence"], rare[10]["sequence"]);
    assert_eq!(root.code(&format!("/v1/payloads/{chain_id}")).await, "unknown_payload");

    // The backup under the earlier key has these records too.
    for backup in repository.backups().list().await.unwrap() {
        let oldest = repository.backups().manifest(&backup.id).await.unwrap().segments[0].object;
        repository.blobs().remove(&oldest.name()).await.unwrap();
    }
    let (gateway, reader) = start_gateway(directory.path(), &signed, &all, &repository).await;
    let root = Client::new(gateway, "root");
    for path in
        ["/v1/records/1", "/v1/entries", "/v1/entries?q=*", "/v1/export", &by_id[0], &by_id[1]]
    {
        assert_eq!(root.code(path).await, "history_missing", "{path}");
    }
    reader.send_replace(true);
    until("the reader's end", async || {
        (root.code(&by_id[0]).await == "history_unavailable").then_some(())
    })
    .await;
    // The nodes have the whole validity window of this one.
    let late = Payload { valid_until_ms: crate::http::now_ms() - 300_000, ..pruned };
    assert_eq!(root.submit(late).await.problem().unwrap().code, "bad_header");
    let recent = root.json("/v1/entries?order=desc&topic=rare").await;
    assert!(recent["next"].is_string() && recent["entries"][0].is_object());
    root.0
        .post("/v1/payloads?wait=20000", b"new".into(), 4_096, TIMEOUT)
        .await
        .unwrap()
        .success()
        .unwrap();
}
