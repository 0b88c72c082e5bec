//! Readers whose ledger is restored between two requests.

use super::server;
use crate::{Client, Error, Query, ResumePoint};
use serde_json::{Value, json};

/// A client that sends no request twice, however slow the machine is.
fn client(servers: &[String]) -> Client {
    Client { again: super::PATIENCE, ..super::client(servers) }
}

fn response(status: u16, kind: &str, chain: Option<&str>, body: impl ToString) -> &'static str {
    let chain = chain.map(|chain| format!("X-Creto-Chain: {chain}\r\n")).unwrap_or_default();
    let head = format!("HTTP/1.1 {status} -\r\nContent-Type: {kind}\r\n{chain}Connection: close");
    format!("{head}\r\n\r\n{}", body.to_string()).leak()
}

fn refusal(status: u16, code: &str, resume: &Value) -> &'static str {
    let problem = json!({
        "type": "about:blank", "title": "", "status": status, "code": code, "detail": "",
        "resume": resume,
    });
    response(status, "application/problem+json", None, problem)
}

/// The refusal of a server whose chain `new` starts with record 6.
fn restored() -> &'static str {
    refusal(409, "chain_restored", &json!({ "chain": "new", "from": 6 }))
}

/// The last page of a search, with one entry.
fn page(chain: Option<&str>, sequence: u64) -> &'static str {
    let entry = json!({ "id": "a", "sequence": sequence, "index": 0, "timeMs": 0, "topic": "t" });
    let page = json!({ "entries": [entry], "complete": true, "from": 1, "to": sequence });
    response(200, "application/json", chain, page)
}

fn stream(chain: &str, sequence: u64) -> &'static str {
    let record = json!({
        "sequence": sequence, "epoch": 0, "chainHash": chain, "timeMs": 1, "payloads": [],
    });
    let event = format!("id: {sequence}\nevent: record\ndata: {record}\n\n");
    response(200, "text/event-stream", Some(chain), event)
}

#[tokio::test]
async fn followed_entries_resume_at_the_restore_point() {
    let (old, new) = (Some("old"), Some("new"));
    let (address, requests) = server(vec![page(old, 8), page(old, 9), restored(), page(new, 6)]);
    let query = Query::new().with("cursor", "7-0");
    let mut entries = client(&[address]).follow_entries(query).await.unwrap();
    for (sequence, chain) in [(8, "old"), (9, "old"), (6, "new")] {
        let entry = entries.next().await.unwrap().unwrap();
        assert_eq!((entry.sequence, entries.chain()), (sequence, Some(chain)));
    }
    assert_eq!(entries.warning_codes(), ["chain_restored"]);
    let last = requests.try_iter().last().unwrap();
    assert!(last.ends_with("\r\n\r\nfrom=6&chain=new"), "{last}");
    assert_eq!(entries.position().to_string(), "chain=new&from=7");
}

#[tokio::test]
async fn search_from_the_newest_entry_cannot_resume() {
    let (address, _requests) = server(vec![restored()]);
    let query = Query::new().with("order", "desc").with("cursor", "9-0").with("chain", "old");
    let error = client(&[address]).search(query).next().await.unwrap_err();
    assert!(matches!(&error, Error::Refused { code, .. } if code == "chain_restored"), "{error}");
}

#[tokio::test]
async fn stream_resumes_at_the_restore_point_only_for_a_caller_that_hears_of_it() {
    // If only the last record was discarded, the server accepts the request that repeats it.
    let far = vec![stream("old", 8), restored(), stream("new", 6)];
    let near = vec![stream("old", 6), stream("new", 6)];
    let idle = response(200, "text/event-stream", Some("new"), "");
    let late = vec![stream("old", 6), idle, stream("new", 6)];
    for (from, responses) in [(8, far), (6, near), (6, late)] {
        let (address, requests) = server(responses.clone());
        let (mut taken, mut points) = (Vec::new(), Vec::new());
        let take = |data: &str| {
            taken.push(serde_json::from_str::<Value>(data).unwrap()["chainHash"].clone());
            Ok::<bool, Error>(taken.len() < 2)
        };
        let on_restore = |resume: &ResumePoint| {
            points.push(resume.clone());
            Ok(())
        };
        let follower = client(&[address]);
        follower.follow_across_restores(Some(from), None, None, take, on_restore).await.unwrap();
        assert_eq!(taken, ["old", "new"]);
        assert_eq!(points, [ResumePoint::new("new".into(), 6)]);
        assert!(requests.try_iter().nth(1).unwrap().contains("&chain=old "));

        let (address, _requests) = server(responses);
        let error = client(&[address]).follow(Some(from), None, |_| Ok::<_, Error>(true)).await;
        assert!(matches!(error, Err(Error::RolledBack { .. })), "{error:?}");
    }
}
