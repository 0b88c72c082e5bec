//! Batched submission of entries.

use super::{backend::QuorumBackend, members::Node};
use axum::http::{Request, StatusCode, header};
use cretoai_client::{
    Answer, Error,
    api::{Batch, BatchAnswers, BatchedPayload, Problem},
};
use cretoai_control::api::encode_base64;
use cretoai_http_api::{ACCEPT_POST, ApiError, PAYLOAD_LIST, RELAYED, not_final};
use cretoai_types::{Hash, Outcome, Payload, encode};
use std::{
    collections::BTreeSet,
    sync::atomic::{AtomicBool, Ordering::Relaxed},
    time::Duration,
};
use tokio::time::{sleep, timeout};

/// The most payloads in a JSON batch.
const BATCH: usize = 256;
/// The size of the largest response to a batch, in bytes.
const RESPONSE_BYTES: usize = 1 << 20;
/// How long a node has to accept a batch, and then to get it ordered, before the next node gets it.
const HEDGE: Duration = Duration::from_secs(1);
const BACKOFF: Duration = Duration::from_millis(50);

/// Why a node did not accept a batch.
enum Refused {
    /// It is busy, and may accept the batch soon.
    Busy,
    /// It did not respond in time.
    Timeout,
    /// It accepts no payloads.
    Unavailable(String),
}

fn refused(problem: &Problem) -> Refused {
    if problem.status == StatusCode::TOO_MANY_REQUESTS.as_u16() || problem.code == "overloaded" {
        return Refused::Busy;
    }
    Refused::Unavailable(match problem.code.as_str() {
        // The fix is for those who run the gateway, and only the node knows it.
        "reserved_envelope" => problem.sentence(),
        _ => problem.detail.clone(),
    })
}

fn json_batch(payloads: &[&Payload]) -> Option<Vec<u8>> {
    let batched = |payload: &&Payload| BatchedPayload {
        data: encode_base64(&payload.data),
        topic: payload.topic.clone().map(String::from),
        idempotency_key: Some(hex::encode(payload.key)),
        valid_until: Some(payload.valid_until_ms),
    };
    serde_json::to_vec(&Batch { payloads: payloads.iter().map(batched).collect() }).ok()
}

async fn post(
    node: &Node,
    content_type: &str,
    body: Vec<u8>,
    limit: Duration,
) -> Result<Answer, Refused> {
    let request = Request::post("/v1/payloads:batch?wait=0")
        .header(header::CONTENT_TYPE, content_type)
        .header(RELAYED, "1");
    let request = request.body(body.into()).map_err(|_| Refused::Busy)?;
    let _permit = node.submissions.acquire().await;
    node.server.exchange(request, RESPONSE_BYTES, limit).await.map_err(|error| {
        // The node may return with an older release.
        node.accepts_binary.store(false, Relaxed);
        if matches!(error, Error::Silent { .. }) {
            Refused::Timeout
        } else if error.may_have_arrived() {
            Refused::Busy
        } else {
            Refused::Unavailable(error.to_string())
        }
    })
}

/// Sends payloads to one node, one batch after the other, so that its lane keeps their order.
async fn relay(node: &Node, payloads: &[&Payload], limit: Duration) -> Result<(), Refused> {
    if node.accepts_binary.load(Relaxed) {
        match post(node, PAYLOAD_LIST, encode(&payloads), limit).await?.status {
            StatusCode::ACCEPTED => return Ok(()),
            StatusCode::TOO_MANY_REQUESTS => return Err(Refused::Busy),
            // Every release takes JSON, and gives a result for each payload.
            _ => {}
        }
    }
    for batch in payloads.chunks(BATCH) {
        let body = json_batch(batch).ok_or(Refused::Busy)?;
        let response = post(node, "application/json", body, limit).await?;
        let is_offered = response.header(ACCEPT_POST.as_str()) == Some(PAYLOAD_LIST);
        node.accepts_binary.store(is_offered, Relaxed);
        if let Some(problem) = response.problem() {
            return Err(refused(&problem));
        }
        let results: BatchAnswers =
            response.json().map_err(|e| Refused::Unavailable(e.to_string()))?;
        if let Some(problem) = results.answers.iter().find_map(|result| result.problem.as_ref()) {
            return Err(refused(problem));
        }
    }
    Ok(())
}

impl QuorumBackend {
    /// Submits entries, and returns their ids once `w` nodes report that all of them executed. A
    /// node's response only decides where they are sent next.
    pub(super) async fn commit_entries(
        &self,
        payloads: &[Payload],
        limit: Duration,
    ) -> Result<Vec<Hash>, ApiError> {
        let executed: Vec<AtomicBool> = payloads.iter().map(|_| AtomicBool::new(false)).collect();
        let mut outcomes = Vec::with_capacity(payloads.len());
        for (id, executed) in Payload::ids(payloads, self.chain.id).into_iter().zip(&executed) {
            let expected = self.chain.expect(&id);
            let mut expected = expected
                .ok_or_else(|| ApiError::not_ready("this gateway does not follow the chain yet"))?;
            outcomes.push(async move {
                let outcome = expected.place().await.outcome;
                executed.store(true, Relaxed);
                let is_final = matches!(outcome, Outcome::Executed | Outcome::Duplicate { .. });
                is_final.then_some(id).ok_or_else(not_final)
            });
        }
        // A lane keeps their order, so only the first of each record needs a wakeup.
        let in_order = async {
            let mut ids = Vec::with_capacity(payloads.len());
            for outcome in outcomes {
                ids.push(outcome.await?);
            }
            Ok(ids)
        };
        tokio::select! {
            biased;
            ids = timeout(limit, in_order) => ids.map_err(|_| not_final())?,
            error = self.relay_in_turn(payloads, &executed, limit) => Err(error),
        }
    }

    /// Sends what has not executed to one node after the other. Ends only if all are unavailable.
    async fn relay_in_turn(
        &self,
        payloads: &[Payload],
        executed: &[AtomicBool],
        limit: Duration,
    ) -> ApiError {
        let (nodes, mut unavailable) = (self.nodes(), 0);
        let (w, mut timed_out) = (self.chain.members().w(), BTreeSet::new());
        for (attempt, node) in nodes.iter().cycle().enumerate() {
            let mut pending = Vec::new();
            for (payload, executed) in payloads.iter().zip(executed) {
                pending.extend((!executed.load(Relaxed)).then_some(payload));
            }
            if attempt > 0 {
                self.metrics.repeated.inc_by(pending.len() as u64);
            }
            // If `w` nodes are slow, a correct one is, so the cause is load. Cancelling further
            // requests would only add new connections and handshakes to it.
            let limit = if timed_out.len() < w { HEDGE } else { limit };
            let pause = match relay(node, &pending, limit).await {
                Ok(()) => HEDGE,
                Err(Refused::Busy) => BACKOFF,
                Err(Refused::Timeout) => {
                    timed_out.insert(node.id);
                    BACKOFF
                }
                Err(Refused::Unavailable(why)) => {
                    unavailable += 1;
                    if unavailable < nodes.len() {
                        continue;
                    }
                    let detail = format!("no node accepts payloads now; last error: {why}");
                    return ApiError::not_ready(&detail);
                }
            };
            unavailable = 0;
            sleep(pause).await;
        }
        ApiError::not_ready("this gateway knows no nodes")
    }
}
