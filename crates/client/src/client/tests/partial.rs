//! Reads that cover less than the caller asked for, and where their parameters travel.

use super::{PATIENCE, server, told};
use crate::{Client, Credentials, Error, Options, Query};
use serde_json::{Value, json};

/// A client that sends no request twice, however slow the machine is.
fn client_of(bodies: &[Value]) -> (Client, std::sync::mpsc::Receiver<String>) {
    let (address, requests) = server(bodies.iter().map(|body| told(&body.to_string())).collect());
    (Client { again: PATIENCE, ..super::client(&[address]) }, requests)
}

/// A response with one match, which serves as a page and as a count.
fn response(members: Value) -> Value {
    let entry = json!({ "id": "a", "sequence": 9, "index": 0, "timeMs": 0, "topic": "t" });
    let mut body = json!({
        "entries": [entry], "total": 1, "fields": [], "histogram": [], "untimed": 0,
        "from": 5, "to": 9, "complete": true,
    });
    body.as_object_mut().unwrap().extend(members.as_object().unwrap().clone());
    body
}

fn causes<T>(result: Result<T, Error>) -> Vec<String> {
    match result {
        Ok(_) => Vec::new(),
        Err(Error::Incomplete { codes, .. }) => codes,
        Err(error) => unreachable!("{error}"),
    }
}

#[tokio::test]
async fn unread_records_fail_a_search_and_a_count_but_expired_or_hidden_ones_do_not() {
    let expired = json!(["records_expired"]);
    let cases: [(Value, &[&str]); 6] = [
        (json!({ "complete": false }), &["pruned"]),
        (json!({ "complete": false, "warningCodes": ["hidden_entries"] }), &["pruned"]),
        (json!({ "unevaluated": 2 }), &["unevaluated"]),
        (
            json!({ "complete": false, "warningCodes": ["damaged_records"], "adviceCodes": expired }),
            &["damaged_records"],
        ),
        (json!({ "complete": false, "adviceCodes": expired }), &[]),
        (json!({ "warningCodes": ["hidden_entries"] }), &[]),
    ];
    for (members, expected) in cases {
        let body = response(members);
        let (client, _requests) = client_of(&[body.clone(), body.clone()]);
        let mut entries = client.search(Query::new());

        assert!(entries.next().await.unwrap().is_some());
        assert_eq!(causes(entries.next().await), expected, "{body}");
        assert_eq!(causes(client.count(&Query::new()).await), expected, "{body}");
    }
}

#[tokio::test]
async fn newest_entries_need_no_pruned_records() {
    let body = response(json!({ "complete": false }));
    let (client, _requests) = client_of(&[body.clone(), body]);
    for (query, is_complete) in [(Query::new().newest_first(), true), (Query::new(), false)] {
        let mut entries = client.search(query);
        entries.next().await.unwrap();
        assert_eq!(entries.check_complete().is_ok(), is_complete);
    }
}

#[tokio::test]
async fn follower_does_not_skip_pruned_records() {
    let (client, _requests) = client_of(&[response(json!({ "complete": false }))]);
    let mut entries = client.follow_entries(Query::new().with("cursor", "2-0")).await.unwrap();

    assert_eq!(causes(entries.next().await), ["pruned"]);
    assert_eq!(entries.position().to_string(), "cursor=2%2D0");
}

#[tokio::test]
async fn count_keeps_all_groups_and_fails_if_the_server_has_dropped_one_that_it_needs() {
    let part = |users: std::ops::Range<u32>, other: u64, next: Option<&str>| {
        let rows =
            Vec::from_iter(users.map(|user| json!({ "values": [user.to_string()], "count": 1 })));
        let groups = json!({
            "fields": ["actor"], "distinct": rows.len(), "rows": rows, "other": other,
            "approximate": false,
        });
        response(json!({ "groups": groups, "next": next }))
    };
    let (client, _requests) = client_of(&[
        part(0..60_000, 0, Some("7-0")),
        part(60_000..100_001, 0, None),
        part(0..2, 1, None),
        part(0..2, 1, None),
    ]);
    let query = Query::new().with("groupBy", "actor").with("maxGroups", usize::MAX);

    let groups = client.count(&query).await.unwrap().groups.unwrap();
    assert_eq!((groups.rows.len(), groups.other), (100_001, 0));
    assert_eq!(causes(client.count(&query).await), ["too_many_groups"]);
    assert!(client.count(&query.with("maxGroups", 2)).await.is_ok());
}

#[tokio::test]
async fn query_travels_in_the_body_and_a_stale_read_tells_its_time() {
    let head = "HTTP/1.1 200 OK\r\nX-Creto-Stale-Since: 2026-01-01T00:00:00Z\r\nConnection: close";
    let stale = format!("{head}\r\n\r\n{}", response(json!({}))).leak();
    let (address, requests) = server(vec![stale, stale]);
    let options = Options::new(Credentials::default()).stale(true);
    let client = Client { again: PATIENCE, ..Client::with_options(&[address], &options).unwrap() };
    let query = Query::new().contains("secret");

    client.search(query.clone()).next().await.unwrap();
    client.count(&query).await.unwrap();

    for route in ["entries", "counts"] {
        let request = requests.recv().unwrap();
        assert!(request.starts_with(&format!("POST /v1/{route}?stale=true ")), "{request}");
        assert!(request.contains("\r\n\r\ncontains=secret"), "{request}");
    }
    assert_eq!(client.stale_since().as_deref(), Some("2026-01-01T00:00:00Z"));
}
