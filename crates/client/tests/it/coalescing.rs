//! Concurrent submissions share batch requests, and each keeps its own result.

use bytes::Bytes;
use cretoai_client::{
    Client, Credentials, Error, Naming, Options, Submission,
    api::{Batch, BatchedPayload, PayloadStatus, Problem},
};
use cretoai_control::api::{decode_base64, encode_base64};
use futures::{FutureExt, future::join_all};
use http_body_util::{BodyExt, Full};
use hyper::{Request, Response, body::Incoming, server::conn::http1, service::service_fn};
use hyper_util::rt::TokioIo;
use percent_encoding::percent_decode_str;
use serde_json::{Value, json};
use std::{
    convert::Infallible,
    sync::{Arc, Mutex},
    time::Duration,
};
use tokio::net::TcpListener;

const LIMIT: Duration = Duration::from_secs(20);

struct Seen {
    is_batch: bool,
    token: String,
    payloads: Vec<BatchedPayload>,
}

/// A server whose result for a payload depends on its data.
#[derive(Default)]
struct Mock {
    /// The status of every batch request.
    batch_status: Option<u16>,
    requests: Mutex<Vec<Seen>>,
}

impl Mock {
    fn payloads(&self, data: &str) -> Vec<BatchedPayload> {
        let requests = self.requests.lock().unwrap();
        let all = requests.iter().flat_map(|seen| seen.payloads.clone());
        all.filter(|payload| payload.data == encode_base64(data.as_bytes())).collect()
    }

    fn batches(&self) -> Vec<usize> {
        let requests = self.requests.lock().unwrap();
        requests.iter().filter(|seen| seen.is_batch).map(|seen| seen.payloads.len()).collect()
    }

    async fn result(&self, payload: &BatchedPayload) -> (u16, Value) {
        let problem = |status, code: &str| {
            (status, json!(Problem::new(status, code, None, code.to_owned(), None)))
        };
        let status = |status: &str| {
            json!({
                "id": payload.idempotency_key,
                "status": status,
                "topic": payload.topic,
                "validUntil": payload.valid_until,
            })
        };
        match &decode_base64(&payload.data).unwrap()[..] {
            b"" => problem(400, "empty"),
            b"forbidden" => problem(403, "forbidden_topic"),
            b"full" if self.payloads("full").len() == 1 => problem(429, "full"),
            b"pending" if self.payloads("pending").len() == 1 => (202, status("pending")),
            b"stuck" => std::future::pending().await,
            _ => (200, status("final")),
        }
    }

    async fn respond(&self, request: Request<Incoming>) -> (u16, Value) {
        let (head, body) = request.into_parts();
        let body = body.collect().await.unwrap().to_bytes();
        let header = |name| head.headers.get(name).map(|value| value.to_str().unwrap().to_owned());
        let is_batch = head.uri.path() == "/v1/payloads:batch";
        let payloads = if is_batch {
            serde_json::from_slice::<Batch>(&body).unwrap().payloads
        } else {
            vec![BatchedPayload {
                data: encode_base64(&body),
                topic: head.uri.query().unwrap().split_once("topic=").map(|(_, topic)| {
                    percent_decode_str(topic).decode_utf8().unwrap().into_owned()
                }),
                idempotency_key: header("idempotency-key"),
                valid_until: header("valid-until").map(|text| text.parse().unwrap()),
            }]
        };
        let token = header("authorization").unwrap_or_default();
        self.requests.lock().unwrap().push(Seen { is_batch, token, payloads: payloads.clone() });
        if let Some(status) = self.batch_status.filter(|_| is_batch) {
            return (status, json!({}));
        }
        let mut results = join_all(payloads.iter().map(|payload| self.result(payload))).await;
        if !is_batch {
            return results.remove(0);
        }
        let item = |(status, body): (u16, Value)| match status {
            200 | 202 => json!({"status": status, "payload": body}),
            _ => json!({"status": status, "problem": body}),
        };
        (200, json!({"answers": results.into_iter().map(item).collect::<Vec<_>>()}))
    }
}

async fn serve(batch_status: Option<u16>) -> (String, Arc<Mock>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let mock = Arc::new(Mock { batch_status, ..Mock::default() });
    let shared = Arc::clone(&mock);
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let mock = Arc::clone(&shared);
            let service = service_fn(move |request| {
                let mock = Arc::clone(&mock);
                async move {
                    let (status, body) = mock.respond(request).await;
                    let body = Full::new(Bytes::from(body.to_string()));
                    Ok::<_, Infallible>(Response::builder().status(status).body(body).unwrap())
                }
            });
            tokio::spawn(http1::Builder::new().serve_connection(TokioIo::new(stream), service));
        }
    });
    (url, mock)
}

fn options() -> Options {
    Options::new(Credentials::default())
}

async fn connect(options: &Options) -> (Client, Arc<Mock>) {
    let (url, mock) = serve(None).await;
    (Client::with_options(&[url], options).unwrap(), mock)
}

fn submission(data: &'static str) -> Submission {
    Submission { data: data.into(), topic: None, naming: Naming::valid_for(LIMIT) }
}

async fn submit_all(client: &Client, all: &[Submission]) -> Vec<Result<PayloadStatus, Error>> {
    let mut calls: Vec<_> =
        all.iter().map(|one| Box::pin(client.submit(one, true, LIMIT))).collect();
    // `join_all` yields between calls, so the host's speed would decide how many share a batch.
    for call in &mut calls {
        assert!(call.now_or_never().is_none());
    }
    join_all(calls).await
}

async fn submit_equal(client: &Client, count: usize) {
    let all: Vec<_> = (0..count).map(|_| submission("equal")).collect();
    for (one, status) in all.iter().zip(submit_all(client, &all).await) {
        assert_eq!(status.unwrap().id, hex::encode(one.naming.key));
    }
}

#[tokio::test]
async fn concurrent_calls_share_batches_and_keep_their_fields() {
    let (client, mock) = connect(&options()).await;
    let mut all: Vec<_> = (0..20).map(|_| submission("equal")).collect();
    all[18].topic = Some("a \"quoted\" topic".to_owned());
    all[8].naming.valid_until_ms += 1;
    for (one, status) in all.iter().zip(submit_all(&client, &all).await) {
        let status = status.unwrap();
        assert_eq!((status.id, &status.topic), (hex::encode(one.naming.key), &one.topic));
        assert_eq!(status.valid_until, Some(one.naming.valid_until_ms));
    }
    assert!(mock.batches().iter().sum::<usize>() >= 10, "{:?}", mock.batches());
}

#[tokio::test]
async fn sequential_calls_use_no_batch() {
    let (client, mock) = connect(&options()).await;
    for _ in 0..3 {
        submit_equal(&client, 1).await;
    }
    assert!(mock.batches().is_empty());
}

#[tokio::test]
async fn pending_request_holds_back_no_later_call() {
    let (client, _mock) = connect(&options()).await;
    let stuck = submission("stuck");
    let is_stuck = tokio::select! {
        biased;
        _ = client.submit(&stuck, true, LIMIT) => false,
        () = submit_equal(&client, 5) => true,
    };
    assert!(is_stuck);
}

#[tokio::test]
async fn errors_and_retries_affect_only_their_own_call() {
    let (client, mock) = connect(&options()).await;
    let all = ["first", "forbidden", "", "full", "pending", "last"].map(submission);
    let outcome = |result: Result<PayloadStatus, Error>| match result {
        Ok(status) if status.is_final() => "final".to_owned(),
        Err(Error::Refused { code, .. }) => code,
        other => format!("{other:?}"),
    };
    let outcomes: Vec<_> = submit_all(&client, &all).await.into_iter().map(outcome).collect();
    assert_eq!(outcomes, ["final", "forbidden_topic", "empty", "final", "final", "final"]);
    for retried in ["full", "pending"].map(|data| mock.payloads(data)) {
        assert!(retried.len() > 1 && retried.iter().all(|one| *one == retried[0]));
    }
}

#[tokio::test]
async fn call_dropped_in_the_queue_is_not_sent() {
    let (client, mock) = connect(&options()).await;
    let dropped: Vec<_> = (0..20).map(|_| submission("dropped")).collect();
    assert!(submit_all(&client, &dropped).now_or_never().is_none());
    submit_equal(&client, 20).await;
    assert!(mock.payloads("dropped").is_empty() && !mock.batches().is_empty());
}

#[tokio::test]
async fn rejected_batch_route_falls_back_to_single_requests() {
    for status in [200, 404, 413] {
        let (url, mock) = serve(Some(status)).await;
        let client = Client::with_options(&[url], &options()).unwrap();
        submit_equal(&client, 20).await;
        let tried = mock.batches().len();
        submit_equal(&client, 20).await;
        assert!(tried > 0 && mock.batches().len() == tried, "{status}");
    }
}

#[tokio::test]
async fn failed_batch_moves_each_call_to_the_next_server() {
    let ((busy, _), (good, mock)) = (serve(Some(503)).await, serve(None).await);
    submit_equal(&Client::with_options(&[busy, good], &options()).unwrap(), 20).await;
    assert!(!mock.batches().is_empty());
}

#[tokio::test]
async fn batches_grow_while_full_ones_are_accepted() {
    let (client, mock) = connect(&options()).await;
    submit_equal(&client, 60).await;
    assert_eq!(mock.batches().into_iter().max(), Some(32));
    for count in [100, 200, 400, 400] {
        submit_equal(&client, count).await;
    }
    assert!(mock.batches().into_iter().max().is_some_and(|most| (65..=256).contains(&most)));
}

#[tokio::test]
async fn calls_with_different_tokens_share_no_batch() {
    tokio::task_local!(static TENANT: &'static str);
    let source = || std::future::ready(Ok(TENANT.get().to_owned()));
    let (client, mock) = connect(&options().token_source(source)).await;
    let calls = ["a", "b"].into_iter().cycle().take(20).map(|tenant| {
        let (client, one) = (&client, submission(tenant));
        TENANT.scope(tenant, async move { client.submit(&one, true, LIMIT).await.unwrap() })
    });
    join_all(calls).await;
    assert!(!mock.batches().is_empty());
    for Seen { token, payloads, .. } in mock.requests.lock().unwrap().iter() {
        let tenant = encode_base64(token.strip_prefix("Bearer ").unwrap().as_bytes());
        assert!(payloads.iter().all(|payload| payload.data == tenant));
    }
}

#[tokio::test]
async fn coalescing_can_be_turned_off() {
    let (client, mock) = connect(&options().coalescing(false)).await;
    submit_equal(&client, 20).await;
    assert!(mock.batches().is_empty());
}
