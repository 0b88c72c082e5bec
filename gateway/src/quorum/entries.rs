//! Batched submission of entries.

use super::{backend::QuorumBackend, members::Node};
use axum::http::{Request, StatusCode, header};
use cretoai_client::{
    Answer, Rule,
    api::{Batch, BatchAnswers, BatchedPayload, Problem},
    race,
};
use cretoai_control::api::encode_base64;
use cretoai_http_api::{ACCEPT_POST, ApiError, PAYLOAD_LIST, RELAYED, not_final};
use cretoai_types::{Hash, Outcome, Payload, encode};
use std::{
    sync::atomic::{AtomicBool, Ordering::Relaxed},
    time::Duration,
};
use tokio::time::{Instant, timeout};

/// The most payloads in a JSON batch.
const BATCH: usize = 256;
/// The size of the largest response to a batch, in bytes.
const RESPONSE_BYTES: usize = 1 << 20;
/// How long a node has to accept a batch and get it ordered, before the next node gets it too.
const HEDGE: Duration = Duration::from_secs(1);

/// Why a node did not accept a batch.
enum Refused {
    /// It is busy, and may accept the batch soon.
    Busy,
    /// The connection failed before the request was sent.
    Unreachable(String),
    /// It accepts no payloads.
    Unavailable(String),
}

fn is_busy(problem: &Problem) -> bool {
    problem.status == StatusCode::TOO_MANY_REQUESTS.as_u16()
        || matches!(problem.code.as_str(), "overloaded" | "too_many_connections")
}

fn refused(problem: &Problem) -> Refused {
    if is_busy(problem) {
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
    let response = node.server.exchange(request, RESPONSE_BYTES, limit).await.map_err(|error| {
        // The node may return with an older release.
        node.accepts_binary.store(false, Relaxed);
        if error.may_have_arrived() {
            Refused::Busy
        } else {
            Refused::Unreachable(error.to_string())
        }
    })?;
    // Such a response says nothing about the formats that the node accepts.
    if response.problem().is_some_and(|problem| is_busy(&problem)) {
        return Err(Refused::Busy);
    }
    Ok(response)
}

/// Sends payloads to one node, one batch after the other, so that its lane keeps their order.
async fn relay(node: &Node, payloads: &[&Payload], limit: Duration) -> Result<(), Refused> {
    if node.accepts_binary.load(Relaxed)
        && post(node, PAYLOAD_LIST, encode(&payloads), limit).await?.status == StatusCode::ACCEPTED
    {
        return Ok(());
    }
    // Every release takes JSON, and gives a result for each payload.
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

/// Makes attempts until `limit` has passed or all nodes are unavailable. `send` gets the number of
/// the attempt, which goes to the node at that index modulo `nodes`; `is_alive` gets the index.
///
/// A slow attempt continues, because cancelling it would close its connection. The attempts in
/// flight, each with a copy of the batch, grow by at most one per [`HEDGE`].
async fn hedge<F: Future<Output = Result<(), Refused>>>(
    nodes: usize,
    limit: Duration,
    send: impl Fn(usize) -> F,
    is_alive: impl Fn(usize) -> bool,
) -> ApiError {
    if nodes == 0 {
        return ApiError::not_ready("this gateway knows no nodes");
    }
    let unavailable: Vec<AtomicBool> = (0..nodes).map(|_| AtomicBool::new(false)).collect();
    let (unavailable, send, is_alive) = (&unavailable, &send, &is_alive);
    let attempt = move |nth: usize| async move {
        let index = nth % nodes;
        unavailable[index].store(false, Relaxed);
        let result = send(nth).await;
        let is_accepted = result.is_ok();
        let why = match result {
            Err(Refused::Unavailable(why)) => Some(why),
            Err(Refused::Unreachable(why)) if !is_alive(index) => Some(why),
            Ok(()) | Err(Refused::Busy | Refused::Unreachable(_)) => None,
        };
        unavailable[index].store(why.is_some(), Relaxed);
        if is_accepted {
            // The records give the outcome. Returning would start the next attempt at once.
            std::future::pending::<()>().await;
        }
        why.filter(|_| unavailable.iter().all(|node| node.load(Relaxed)))
    };
    let rule = Rule { again: HEDGE, longer: Duration::ZERO, servers: nodes };
    let is_fatal = |why: &Option<String>| why.is_some();
    let why = race(rule, Instant::now() + limit, attempt, is_fatal).await.flatten();
    why.map_or_else(not_final, |why| {
        ApiError::not_ready(&format!("no node accepts payloads now; last error: {why}"))
    })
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

    /// Sends what has not executed to one node after the other. Ends only with a failure.
    async fn relay_in_turn(
        &self,
        payloads: &[Payload],
        executed: &[AtomicBool],
        limit: Duration,
    ) -> ApiError {
        let nodes = &self.nodes();
        let send = move |attempt: usize| async move {
            let node = &nodes[attempt % nodes.len()];
            // First, so that a queued attempt holds no copy, and omits what executes meanwhile.
            let _permit = node.submissions.acquire().await;
            let mut pending = Vec::new();
            for (payload, executed) in payloads.iter().zip(executed) {
                pending.extend((!executed.load(Relaxed)).then_some(payload));
            }
            if attempt > 0 {
                self.metrics.repeated.inc_by(pending.len() as u64);
            }
            relay(node, &pending, limit).await
        };
        let is_alive = move |index: usize| self.chain.followed().contains(&nodes[index].id);
        hedge(nodes.len(), limit, send, is_alive).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::cell::RefCell;
    use tokio::time::sleep;

    const LIMIT: Duration = Duration::from_secs(5);

    /// `script` gives each attempt's duration in milliseconds and its result. Returns the error,
    /// and the accepted attempts, each with the whole seconds that had passed.
    async fn run(
        nodes: usize,
        is_alive: bool,
        script: fn(usize) -> (u64, Result<(), Refused>),
    ) -> (ApiError, Vec<(usize, u64)>) {
        let (start, accepted) = (Instant::now(), &RefCell::new(Vec::new()));
        let send = move |nth: usize| async move {
            let (duration_ms, result) = script(nth);
            sleep(Duration::from_millis(duration_ms)).await;
            result.map(|()| accepted.borrow_mut().push((nth, start.elapsed().as_secs())))
        };
        let error = hedge(nodes, LIMIT, send, |_| is_alive).await;
        (error, accepted.take())
    }

    fn unavailable(why: &str) -> ApiError {
        ApiError::not_ready(&format!("no node accepts payloads now; last error: {why}"))
    }

    #[tokio::test(start_paused = true)]
    async fn slow_attempts_continue_and_a_silent_node_blocks_no_other() {
        let result = run(4, true, |nth| ([2_500, 2_500, 60_000, 10][nth % 4], Ok(()))).await;
        assert_eq!(result, (not_final(), vec![(0, 2), (3, 3), (1, 3)]));
    }

    #[tokio::test(start_paused = true)]
    async fn accepted_batch_is_repeated_once_per_interval() {
        let (_, accepted) = run(4, true, |_| (10, Ok(()))).await;
        assert_eq!(accepted, [(0, 0), (1, 1), (2, 2), (3, 3), (4, 4)]);
    }

    #[tokio::test(start_paused = true)]
    async fn failed_connect_is_retried_only_while_the_node_is_alive() {
        let script = |nth: usize| match nth {
            0 => (10, Err(Refused::Unreachable("refused".into()))),
            _ => (10, Ok(())),
        };
        assert_eq!(run(1, true, script).await.1.first(), Some(&(1, 0)));
        assert_eq!(run(1, false, script).await, (unavailable("refused"), Vec::new()));
    }

    #[tokio::test(start_paused = true)]
    async fn node_is_not_unavailable_while_it_is_retried() {
        let script = |nth: usize| match nth {
            1 => (10, Err(Refused::Busy)),
            2 => (1_100, Ok(())),
            _ => (10, Err(Refused::Unavailable("stopping".into()))),
        };
        assert_eq!(run(2, true, script).await.1, [(2, 1)]);
    }

    #[tokio::test(start_paused = true)]
    async fn request_fails_once_every_node_is_unavailable() {
        let (error, _) = run(4, true, |nth| (10, Err(Refused::Unavailable(nth.to_string())))).await;
        assert_eq!(error, unavailable("3"));
    }
}
