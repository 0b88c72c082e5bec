//! Tests of the module `load`.

use axum::{Json, Router, routing::post, serve::ListenerExt};
use bytes::Bytes;
use cretoai_client::api::{Batch, BatchAnswer, BatchAnswers, BatchedPayload, PayloadStatus, Place};
use cretoai_control::api::decode_base64;
use cretoai_e2e::load::{
    Arguments, Ids, Outcome, Tally, Window, drive, lines, outcome, parse_outcome, random_payload,
};
use cretoai_types::{Hash, Sequence};
use hyper::StatusCode;
use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};
use tokio::net::TcpListener;

/// A server's answer to the payload with this number.
fn answer(number: u64, data: &[u8]) -> Result<PayloadStatus, StatusCode> {
    let place = Place {
        sequence: Sequence(1),
        index: 0,
        chain_hash: Hash::ZERO,
        time_ms: 1,
        outcome: cretoai_types::Outcome::Executed,
    };
    match number % 10 {
        _ if data.len() != 7 => Err(StatusCode::GONE),
        0 => Err(StatusCode::TOO_MANY_REQUESTS),
        1 => Err(StatusCode::SERVICE_UNAVAILABLE),
        2 => Ok(PayloadStatus::pending(&Hash::ZERO)),
        _ => Ok(PayloadStatus::ordered(&Hash::ZERO, &place)),
    }
}

/// A load of 100 payloads, so many in a request. Returns the number of connections, too.
async fn drive_with(batch: u16) -> (Outcome, u64) {
    let number = Arc::new(AtomicU64::new(0));
    let next = move |data: &[u8]| answer(number.fetch_add(1, Relaxed), data);
    let each = next.clone();
    let single = move |data: Bytes| {
        let told = next(&data).map(Json);
        async move { told }
    };
    let batched = move |Json(batch): Json<Batch>| {
        let answer = |payload: &BatchedPayload| {
            let told = each(&decode_base64(&payload.data).unwrap());
            let status = told.as_ref().err().map_or(200, StatusCode::as_u16);
            BatchAnswer { status, payload: told.ok(), problem: None }
        };
        let answers = batch.payloads.iter().map(answer).collect();
        async move { Json(BatchAnswers { answers }) }
    };
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let targets = vec![listener.local_addr().unwrap()];
    let opened = Arc::new(AtomicU64::new(0));
    let count = Arc::clone(&opened);
    let listener = listener.tap_io(move |_| {
        count.fetch_add(1, Relaxed);
    });
    let router = Router::new()
        .route("/v1/payloads", post(single))
        .route("/v1/payloads:batch", post(batched));
    let server = tokio::spawn(async move { axum::serve(listener, router).await });
    let (rate, warmup, seconds, size) = (100, 0, 1, 7);
    let (connections, patience) = (50, 10);
    let load = Arguments { targets, rate, warmup, seconds, size, batch, connections, patience };
    let outcome = drive(&load, Ids::Dropped, |_| ()).await.unwrap();
    server.abort();
    (outcome, opened.load(Relaxed))
}

#[tokio::test]
async fn each_payload_counts_by_its_answer_and_few_need_a_new_connection() {
    let (outcome, connections) = drive_with(1).await;
    assert!((1..25).contains(&connections), "{connections}");
    assert_eq!((outcome.finalized, outcome.refused, outcome.failed), (70, 10, 20));
    assert!(outcome.first_error.is_some());
}

#[tokio::test]
async fn each_payload_of_a_batch_counts_by_its_own_answer_and_from_its_own_due_time() {
    let (outcome, _) = drive_with(30).await;
    assert_eq!((outcome.finalized, outcome.refused, outcome.failed), (70, 10, 20));
    // A payload is due every 10 ms, and the first one of a batch waits for 29 others.
    assert!(outcome.p50_ms > Some(100.0), "{outcome:?}");
}

#[test]
fn what_has_no_answer_counts_as_failed() {
    let tally =
        Tally { latencies: vec![5.0, 1.0, 3.0], in_time: 2, refused: 1, ..Tally::default() };
    let outcome = outcome(&tally, 6, 2);
    assert_eq!((outcome.finalized, outcome.refused, outcome.failed), (3, 1, 2));
    assert_eq!((outcome.p50_ms, outcome.p99_ms, outcome.throughput), (Some(5.0), None, 1.0));
    assert_eq!(parse_outcome(&serde_json::to_string(&outcome).unwrap()).unwrap(), outcome);
}

#[test]
fn longest_gap_includes_a_stall_that_outlasts_the_run() {
    let start = Instant::now();
    let at = |ms| start + Duration::from_millis(ms);
    let (window, mut tally) = (Window { start, from: at(500), to: at(1_000) }, Tally::default());
    for now in [10, 510, 600, 610, 2_000] {
        tally.finalize(window, start, at(now));
    }
    assert_eq!(tally.longest_gap, Duration::from_millis(90));
    tally.end_gap(window, window.to);
    assert_eq!(tally.longest_gap, Duration::from_millis(390));
}

#[test]
fn log_lines_are_reproducible_json_of_about_290_bytes() {
    let all: Vec<String> = (0..1_000).map(lines::line).collect();
    assert!((285_000..295_000).contains(&all.concat().len()), "{}", all.concat().len());
    let parsed: serde_json::Value = serde_json::from_str(&all[17]).unwrap();
    assert_eq!(parsed["subject"], lines::subject(17));
    assert_eq!(all[17], lines::line(17));
}

#[test]
fn payloads_are_of_any_allowed_size_and_differ() {
    for _ in 0..100 {
        assert!((1..=10).contains(&random_payload(10).len()));
    }
    assert_ne!(random_payload(131_072), random_payload(131_072));
}
