//! Writes from a host whose clock is wrong.

use super::*;
use crate::{LogEvent, submission::unix_ms};

const HOUR_MS: u64 = 3_600_000;
const STORED: &str = r#"{"entries":1,"ids":["aa"]}"#;

fn refusal(status: u16, detail: &str) -> &'static str {
    let problem = serde_json::json!({
        "type": "", "title": "", "code": "", "status": status, "field": "Valid-Until",
        "detail": detail,
    });
    format!("HTTP/1.1 {status} No\r\nConnection: close\r\n\r\n{problem}").leak()
}

fn refusal_at(now_ms: u64) -> &'static str {
    refusal(400, &format!("by the validators' clocks it is {now_ms}"))
}

/// A client without hedged requests, and a function for the `Valid-Until` of each request so far.
fn scripted(responses: Vec<&'static str>) -> (Client, impl Fn() -> Vec<u64>) {
    let (address, requests) = server(responses);
    let valid_until = |request: String| -> u64 {
        request
            .lines()
            .find_map(|line| line.strip_prefix("valid-until: "))
            .unwrap()
            .parse()
            .unwrap()
    };
    let client = Client { again: PATIENCE, ..client(&[address]) };
    (client, move || requests.try_iter().map(valid_until).collect())
}

#[tokio::test]
async fn log_adopts_the_named_time_and_repeats_the_corrected_validity() {
    let (now_ms, stored) = (unix_ms() + HOUR_MS, told(STORED));
    let (client, sent) =
        scripted(vec![BUSY, refusal(410, ""), refusal_at(now_ms), stored, stored, stored]);
    let event = LogEvent::new(&"hello").unwrap();
    for event in [event.clone(), event, LogEvent::new(&"hello").unwrap()] {
        client.log("orders", &event).await.unwrap();
    }
    let [_, _, probe, corrected, repeated, next] = <[u64; 6]>::try_from(sent()).unwrap();
    assert_eq!((probe, repeated), (0, corrected));
    assert!(corrected.abs_diff(now_ms) < HOUR_MS / 2 && next >= corrected);
}

#[tokio::test]
async fn log_keeps_a_validity_that_the_caller_set() {
    let (client, sent) = scripted(vec![refusal_at(unix_ms() - HOUR_MS), told(STORED)]);
    let mut event = LogEvent::new(&"hello").unwrap();
    event.naming = Naming::valid_for(PATIENCE);
    client.log("orders", &event).await.unwrap_err();
    assert_eq!(sent(), [event.naming.valid_until_ms]);
}

#[tokio::test]
async fn submit_new_corrects_only_a_validity_that_cannot_have_been_accepted() {
    for (failures, ahead_ms, is_corrected) in
        [(0, 0, true), (1, 0, false), (1, 45_001, false), (1, HOUR_MS, true)]
    {
        let naming = Naming::valid_for(Duration::from_secs(30));
        let mut responses = vec![BUSY; failures];
        responses.extend([refusal_at(naming.valid_until_ms - ahead_ms), FINAL]);
        let (client, sent) = scripted(responses);
        let mut payload = Submission { naming, ..submission() };
        let result = client.submit_new(&mut payload, true, PATIENCE).await;
        assert_eq!((result.is_ok(), payload.naming != naming), (is_corrected, is_corrected));
        assert_eq!(sent().last(), Some(&payload.naming.valid_until_ms));
    }
}
