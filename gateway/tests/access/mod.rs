//! The access record, and the keys of the intake's entries.

use crate::{
    token,
    world::{
        Gateway,
        Manner::{self, Full, Honest},
        World, gateway, key, server,
    },
};
use cretoai_client::{Answer, Credentials, Server};
use cretoai_entry::{Content, Stored};
use cretoai_test_support::poll::until_true;
use cretoai_types::Payload;
use serde_json::{Value, json};
use std::{collections::BTreeSet, time::Duration};
use tempfile::TempDir;
use tokio::{io::AsyncWriteExt, net::TcpStream};

const LIMIT: Duration = Duration::from_secs(60);

async fn setup(manner: Manner, mode: &str) -> (World, Gateway, TempDir) {
    setup_with(manner, mode, &[]).await
}

async fn setup_with(manner: Manner, mode: &str, more: &[&str]) -> (World, Gateway, TempDir) {
    let world = World::closed([manner; 4], key(9).public_key().clone()).await;
    (0..3).for_each(|number| world.decide(number));
    let directory = tempfile::tempdir().unwrap();
    let file = |name: &str, content: &[u8]| {
        std::fs::write(directory.path().join(name), content).unwrap();
        format!("--{name}={}", directory.path().join(name).display())
    };
    let tokens = file("tokens", token("ada", "roles = ['read', 'submit']").as_bytes());
    let (key, mode) = (file("key", &[9; 32]), format!("--access-record={mode}"));
    let flags = [&tokens, &key, &mode, "--stop-grace-ms=0", "--reload-interval-ms=50"];
    let (_, gateway) = gateway(&world, &[&flags[..], more].concat()).await;
    (world, gateway, directory)
}

fn caller(gateway: &Gateway, token: &str) -> Server {
    let credentials = Credentials { token: Some(token.into()), authorities: None };
    Server::new(&format!("http://{}", gateway.clients), &credentials).unwrap()
}

async fn get(gateway: &Gateway, token: &str, path: &str) -> Answer {
    caller(gateway, token).get(path, LIMIT).await.unwrap()
}

fn payloads(world: &World, topic: &str) -> Vec<Payload> {
    let mut payloads = world.payloads();
    payloads.retain(|payload| payload.topic.as_ref().is_some_and(|own| own.as_str() == topic));
    payloads
}

pub fn events(world: &World, topic: &str) -> Vec<Value> {
    let event = |payload: Payload| match cretoai_entry::read(&payload.data) {
        Some(Stored::Entry(entry)) => match entry.content {
            Content::Inline(event) => serde_json::from_slice(&event).unwrap(),
            other => panic!("{other:?}"),
        },
        other => panic!("{other:?}"),
    };
    payloads(world, topic).into_iter().map(event).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn read_is_final_in_the_record_before_its_response_and_without_the_searched_text() {
    let (world, gateway, _directory) = setup(Honest, "required").await;
    for path in ["/v1/status", "/v1/records/1", "/v1/records/1"] {
        assert_eq!(get(&gateway, "ada", path).await.status, 200);
    }
    // A cursor is covered by an earlier entry, and exempts no request without one.
    for query in ["contains=pin-1", "contains=pin-1&cursor=1-0", "contains=pin-2&cursor=1-0"] {
        get(&gateway, "ada", &format!("/v1/entries?topic=orders&{query}")).await;
    }
    let found = events(&world, "creto.access");
    let found: Vec<_> =
        found.iter().map(|event| json!([event["actor"], event["path"], event["query"]])).collect();
    let search = json!(["ada", "/v1/entries", {"contains": "REDACTED", "topic": "orders"}]);
    assert_eq!(found, [json!(["ada", "/v1/records/1", {}]), search.clone(), search]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn posted_read_has_the_rights_and_the_record_of_its_get() {
    let (world, gateway, directory) = setup(Honest, "required").await;
    let callers = [
        ("reader", "roles = ['read']"),
        ("shipper", "roles = ['submit']"),
        ("tenant", "roles = ['read', 'submit']\ntopics = ['shop']"),
    ];
    // Each form has its own callers, because one entry covers a caller's equal requests.
    let tokens = callers.map(|(name, rights)| {
        token(&format!("{name}-get"), rights) + "\n" + &token(&format!("{name}-post"), rights)
    });
    let new = directory.path().join("new");
    std::fs::write(&new, tokens.join("\n")).unwrap();
    std::fs::rename(new, directory.path().join("tokens")).unwrap();
    let is_loaded = async || get(&gateway, "reader-get", "/v1/status").await.status == 200;
    until_true("the tokens", is_loaded).await;
    let digest = "a".repeat(64);
    // The count and the export have a mistake that their routes report.
    let reads = [
        ("/v1/entries", "limit=1", 200),
        ("/v1/counts", "top=0", 400),
        ("/v1/export", "format=none", 400),
    ];
    for (name, _) in callers {
        for (path, last, status) in reads {
            let parameters = format!("topic=orders&sha256={digest}&{last}");
            let got = get(&gateway, &format!("{name}-get"), &format!("{path}?{parameters}")).await;
            let poster = caller(&gateway, &format!("{name}-post"));
            let posted = poster.post_form(path, &parameters, LIMIT).await.unwrap();
            assert_eq!(posted.status, got.status, "{name} {path}: {posted:?}");
            match (name, status) {
                ("reader", _) => assert_eq!(posted.status, status, "{path}: {posted:?}"),
                ("shipper", _) => assert_eq!(posted.problem().unwrap().code, "forbidden_role"),
                (_, 200) => assert_eq!(posted.problem().unwrap().code, "forbidden_topic"),
                _ => {}
            }
        }
    }
    let mut found = events(&world, "creto.access");
    assert_eq!(found.len(), 2 * reads.len() * callers.len());
    for event in &mut found {
        assert_eq!([&event["query"]["sha256"], &event["query"]["topic"]], ["REDACTED", "orders"]);
        event
            .as_object_mut()
            .unwrap()
            .retain(|name, _| !["actor", "credential", "time"].contains(&&**name));
    }
    found.chunks(2).for_each(|pair| assert_eq!(pair[0], pair[1]));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn read_that_cannot_be_recorded_is_served_only_with_best_effort() {
    for (mode, status) in [("required", 503), ("bestEffort", 200)] {
        let (world, gateway, _directory) = setup(Full, mode).await;
        assert_eq!(get(&gateway, "ada", "/v1/records/1").await.status, status, "{mode}");
        assert_eq!(get(&gateway, "ada", "/v1/status").await.status, 200);
        assert_eq!(events(&world, "creto.access"), [] as [Value; 0]);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn refusals_are_summed_and_changes_of_principals_recorded_and_no_client_can_forge_either() {
    let (world, mut gateway, directory) = setup(Honest, "bestEffort").await;
    for path in ["/v1/intake/creto.access", "/v1/payloads?topic=creto.admin"] {
        let response = caller(&gateway, "ada").post(path, b"x".to_vec(), 1 << 16, LIMIT).await;
        assert_eq!(response.unwrap().problem().unwrap().code, "reserved_topic", "{path}");
    }
    for _ in 0..50 {
        assert_eq!(get(&gateway, "guess", "/v1/records/1").await.status, 401);
    }
    assert_eq!(get(&gateway, "ada", "/v1/records/1").await.status, 200);
    let (new, tokens) = (directory.path().join("new"), directory.path().join("tokens"));
    std::fs::write(&new, token("bob", "roles = ['read']\ntopics = ['orders']")).unwrap();
    std::fs::rename(new, tokens).unwrap();
    until_true("the change", async || events(&world, "creto.admin").len() == 6).await;
    gateway.stop();
    gateway.ended().await;
    let brief = |topic, field: &str| {
        let events = events(&world, topic);
        events.iter().map(|event| json!([event["action"], event[field]])).collect::<Value>()
    };
    let accesses = json!([["write", null], ["write", null], ["read", null], ["refuse", 50]]);
    assert_eq!(brief("creto.access", "count"), accesses);
    let ada = json!({"kind": "token", "name": "ada", "roles": ["submit", "read"], "topics": ["*"]});
    let bob = json!({"kind": "token", "name": "bob", "roles": ["read"], "topics": ["orders"]});
    let expected = json!([
        ["start", null],
        ["loadPrincipals", null],
        ["grant", ada],
        ["loadPrincipals", null],
        ["revoke", ada],
        ["grant", bob],
        ["stop", null],
    ]);
    assert_eq!(brief("creto.admin", "principal"), expected);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn events_of_an_unnamed_request_share_no_key() {
    let world = World::new([Honest; 4]).await;
    let (client, gateway) = gateway(&world, &[]).await;
    let response = client.post("/v1/intake/audit", "text/plain", "a\nb\nc\n".into()).await;
    assert_eq!(response.unwrap().status, 200);
    let keys: BTreeSet<_> = payloads(&world, "audit").iter().map(|payload| payload.key).collect();
    assert_eq!(keys.len(), 3);
    assert_eq!(server(gateway.clients).get("/v1/records/1", LIMIT).await.unwrap().status, 200);
    assert!(payloads(&world, "creto.access").is_empty(), "the record is off by default");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn topic_whose_slash_a_proxy_has_decoded_is_written_and_recorded() {
    let (world, gateway, _directory) = setup(Honest, "required").await;
    let ada = caller(&gateway, "ada");
    let post = async |path| ada.post(path, b"x".to_vec(), 1 << 16, LIMIT).await.unwrap();
    assert_eq!(post("/v1/intake/acme/batch?topic=acme%2Fbatch").await.status, 200);
    assert_eq!([payloads(&world, "acme/batch").len(), payloads(&world, "acme").len()], [1, 0]);
    let problem = post("/v1/intake/acme/orders").await.problem().unwrap();
    assert!(problem.status == 404 && problem.sentence().contains("?topic="), "{problem:?}");
    // This caller lacks the role for extracts.
    assert_eq!(get(&gateway, "ada", "/v1/extracts/acme/batch?topic=acme/batch").await.status, 403);
    let export =
        events(&world, "creto.access").into_iter().find(|event| event["action"] == "export");
    assert_eq!(export.unwrap()["topics"], json!(["acme/batch"]));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn record_does_not_forbid_scans() {
    let (_world, gateway, _directory) = setup(Honest, "required").await;
    // The route itself refuses the limit.
    assert_eq!(get(&gateway, "ada", "/v1/scan?limit=0").await.status, 400);
}

/// The status of a write to the topic `audit`.
async fn write_status(caller: &Server) -> u16 {
    let response = caller.post("/v1/intake/audit", b"x".to_vec(), 1 << 16, LIMIT).await;
    response.unwrap().status.as_u16()
}

/// Replaces the gateway's tokens file.
fn set_tokens(directory: &TempDir, text: &str) {
    let new = directory.path().join("new");
    std::fs::write(&new, text).unwrap();
    std::fs::rename(new, directory.path().join("tokens")).unwrap();
}

/// The events of a topic that name the ID of this token.
fn events_of_token(world: &World, topic: &str, token: &str) -> Vec<Value> {
    let id = &cretoai_entry::sha256(token.as_bytes())[..12];
    events(world, topic).into_iter().filter(|event| event["credential"] == id).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn record_tells_two_tokens_of_one_client_apart_from_their_grant_to_their_revocation() {
    let (world, mut gateway, directory) = setup(Honest, "required").await;
    let [leaked, new] = ["ada", "new"].map(|token| cretoai_entry::sha256(token.as_bytes()));
    let entry = format!("[[token]]\nname = 'ada'\nroles = ['read', 'submit']\nsha256 = '{new}'\n");
    let is_known = async |token| get(&gateway, token, "/v1/status").await.status == 200;

    until_true("the first grant", async || events(&world, "creto.admin").len() == 3).await;
    set_tokens(&directory, &format!("{entry}previous_sha256 = '{leaked}'"));
    until_true("the new token", async || is_known("new").await).await;
    for token in ["ada", "new", "ada", "ada"] {
        assert_eq!(write_status(&caller(&gateway, token)).await, 200);
    }

    set_tokens(&directory, &entry);
    let is_revoked = async || events_of_token(&world, "creto.admin", "ada").len() == 2;
    until_true("the revocation", is_revoked).await;
    assert_eq!(write_status(&caller(&gateway, "ada")).await, 401);
    assert_eq!(write_status(&caller(&gateway, "guess")).await, 401);
    gateway.stop();
    gateway.ended().await;

    let brief = |topic, token| -> Value {
        let events = events_of_token(&world, topic, token);
        events.iter().map(|event| json!([event["action"], event["result"]])).collect()
    };
    assert_eq!(brief("creto.admin", "ada"), json!([["grant", null], ["revoke", null]]));
    assert_eq!(brief("creto.admin", "new"), json!([["grant", null]]));
    assert_eq!(brief("creto.access", "ada"), json!([["write", "success"], ["write", "denied"]]));
    assert_eq!(brief("creto.access", "new"), json!([["write", "success"]]));
    assert_eq!(brief("creto.access", "guess"), json!([]), "it may be somebody's password");

    let write = &events_of_token(&world, "creto.access", "ada")[0];
    let time = |name: &str| write[name].as_str().unwrap().parse::<jiff::Timestamp>().unwrap();
    assert_eq!(time("until").duration_since(time("since")).as_mins(), 5);
    assert_eq!([&write["actor"], &write["address"]], ["ada", "127.0.0.1"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn write_is_recorded_although_its_client_resets_the_connection() {
    let (world, gateway, _directory) = setup(Manner::Slow, "bestEffort").await;
    until_true("the first grant", async || events(&world, "creto.admin").len() == 3).await;
    world.chosen();

    let mut connection = TcpStream::connect(gateway.clients).await.unwrap();
    let request = "POST /v1/payloads?topic=audit HTTP/1.1\r\nHost: localhost\r\n\
        Authorization: Bearer ada\r\nContent-Type: application/octet-stream\r\n\
        Content-Length: 1\r\n\r\nx";
    connection.write_all(request.as_bytes()).await.unwrap();
    until_true("the payload at a node", async || !world.chosen().is_empty()).await;
    connection.set_zero_linger().unwrap();
    drop(connection);

    until_true("its record", async || !events_of_token(&world, "creto.access", "ada").is_empty())
        .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn client_is_refused_from_its_expiry_on_without_a_change_of_the_file() {
    let (world, gateway, directory) = setup(Honest, "required").await;
    let soon = jiff::Timestamp::now() + Duration::from_secs(2);
    let until = |name, time: &str| token(name, &format!("roles = ['read']\nexpires_at = {time}"));
    set_tokens(
        &directory,
        &(until("guest", &soon.to_string()) + "\n" + &until("staff", "9999-01-01")),
    );
    until_true("the tokens", async || get(&gateway, "staff", "/v1/status").await.status == 200)
        .await;

    until_true("the expiry", async || get(&gateway, "guest", "/v1/status").await.status == 401)
        .await;
    assert!(jiff::Timestamp::now() >= soon);
    let problem = get(&gateway, "guest", "/v1/records/1").await.problem().unwrap();
    assert!(problem.detail.contains(&format!("expired at {soon}")), "{problem:?}");

    // On a slow machine, the grant may have expired before the file was loaded.
    let is_recorded = async || match &events_of_token(&world, "creto.admin", "guest")[..] {
        [] => !events_of_token(&world, "creto.admin", "staff").is_empty(),
        [.., last] => last["action"] == "revoke" && last["reason"] == "expired",
    };
    until_true("its record", is_recorded).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn anonymous_beside_tokens_admits_no_token_but_refuses_a_wrong_one() {
    let (world, gateway, _directory) = setup_with(Honest, "required", &["--anonymous"]).await;
    assert_eq!(write_status(&server(gateway.clients)).await, 200);
    assert_eq!(write_status(&caller(&gateway, "ada")).await, 200);
    assert_eq!(write_status(&caller(&gateway, "revoked")).await, 401);

    let sender = |payload: Payload| match cretoai_entry::read(&payload.data) {
        Some(Stored::Entry(entry)) => entry.metadata.sender,
        other => panic!("{other:?}"),
    };
    let senders: Vec<_> = payloads(&world, "audit").into_iter().map(sender).collect();
    assert_eq!(senders, [cretoai_entry::ANONYMOUS, "ada"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn anonymous_read_is_recorded_and_cannot_reach_the_record() {
    let world = World::new([Honest; 4]).await;
    world.decide(0);
    let (_, without_tokens) = gateway(&world, &["--access-record=required"]).await;
    let (closed, beside_tokens, _directory) =
        setup_with(Honest, "required", &["--anonymous"]).await;

    for (world, gateway) in [(world, without_tokens), (closed, beside_tokens)] {
        let anonymous = server(gateway.clients);
        assert_eq!(anonymous.get("/v1/records/1", LIMIT).await.unwrap().status, 200);
        assert_eq!(events(&world, "creto.access")[0]["path"], "/v1/records/1");

        for topic in ["creto.access", "creto.admin"] {
            let read = anonymous.get(&format!("/v1/records?topic={topic}"), LIMIT).await;
            assert_eq!(read.unwrap().status, 403, "{topic}");
            let path = format!("/v1/intake/{topic}");
            let write = anonymous.post(&path, b"x".to_vec(), 1 << 16, LIMIT).await;
            assert_eq!(write.unwrap().problem().unwrap().code, "reserved_topic", "{topic}");
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unsaved_key_refuses_every_write_of_a_client_but_no_read() {
    let flags = ["--anonymous", "--unsaved-key=kubectl creto recovery-file prod"];
    let (world, gateway, _directory) = setup_with(Honest, "required", &flags).await;
    let anonymous = server(gateway.clients);
    for path in [
        "/v1/payloads?topic=audit",
        "/v1/payloads:batch",
        "/v1/periods:close",
        "/v1/intake/audit",
        "/v1/intake/audit/batch",
        "/v1/intake:batch?topic=audit",
    ] {
        let response = anonymous.post(path, b"x".to_vec(), 1 << 16, LIMIT).await.unwrap();
        let problem = response.problem().unwrap();
        assert_eq!((problem.status, &*problem.code), (503, "key_not_saved"), "{path}");
        assert!(problem.detail.contains("kubectl creto recovery-file prod"), "{problem:?}");
    }
    // These shippers get the refusal in their own formats.
    for path in ["/v1/intake/audit/v1/logs", "/services/collector/event"] {
        let response = anonymous.post(path, b"x".to_vec(), 1 << 16, LIMIT).await.unwrap();
        assert_eq!(response.status, 503, "{path}");
    }
    assert_eq!(write_status(&caller(&gateway, "ada")).await, 503);
    assert!(payloads(&world, "audit").is_empty());

    assert_eq!(server(gateway.metrics).get("/ready", LIMIT).await.unwrap().status, 200);
    assert_eq!(get(&gateway, "ada", "/v1/records/1").await.status, 200);
    assert_eq!(events(&world, "creto.access")[0]["actor"], "ada");
}
