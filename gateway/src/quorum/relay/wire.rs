//! One attempt over HTTP: a batch in the binary form if the node has offered that, or else in JSON.
//!
//! A response that leaves open whether the node holds a payload is never taken for a refusal.

use super::{
    delivery::{Refusal, Reply},
    scheduler::Attempt,
};
use crate::quorum::{follower::Chain, members::Node};
use axum::http::{Request, StatusCode, header};
use cretoai_client::{
    Answer, CLIENT_ADDRESS, Error,
    api::{Batch, BatchAnswer, BatchAnswers, BatchedPayload, Problem},
};
use cretoai_control::api::encode_base64;
use cretoai_http_api::{ACCEPT_POST, ACCEPTED, GATHER, PAYLOAD_LIST, RELAYED, RELAYED_FIELD};
use cretoai_types::{Payload, encode};
use std::{
    sync::{Arc, PoisonError},
    time::{Duration, Instant},
};

/// The most payloads in a request of each form, and their most bytes. A node reads 4 MiB.
const BINARY_LIMITS: (usize, usize) = (1_024, 7 << 19);
const JSON_LIMITS: (usize, usize) = (256, 5 << 19);
/// The size of the largest response.
const RESPONSE_BYTES: usize = 1 << 20;
/// The most characters of a node's message that each refused payload repeats.
const DETAIL_CHARS: usize = 600;
const TIMEOUT: Duration = Duration::from_secs(7);
/// How long a node gets JSON after it has left open which part of a binary batch it accepted. Each
/// payload with an unknown outcome costs a lookup at nodes that are overloaded already.
const JSON_PERIOD: Duration = Duration::from_secs(60);

fn refused(status: u16, detail: &str, is_transient: bool) -> Reply {
    let detail = detail.chars().take(DETAIL_CHARS).collect();
    Reply::Refused(Arc::new(Refusal { status, detail, is_transient, is_own_intake: false }))
}

fn is_busy(reply: &Reply) -> bool {
    matches!(reply, Reply::Refused(refusal) if refusal.is_transient)
}

fn reply_of(problem: &Problem) -> Reply {
    match problem.code.as_str() {
        // The node has ordered the payload, and the records will tell.
        "expired" | "early" => Reply::Accepted,
        "not_kept" | "undecided" | "internal" => Reply::Unknown,
        "overloaded" | "too_many_connections" => refused(problem.status, &problem.detail, true),
        "reserved_envelope" if problem.field.as_deref() == Some(RELAYED_FIELD) => {
            let (status, detail) = (problem.status, String::new());
            Reply::Refused(Arc::new(Refusal {
                status,
                detail,
                is_transient: false,
                is_own_intake: true,
            }))
        }
        // The fix is for those who run the gateway, and only the node knows it.
        "reserved_envelope" => refused(problem.status, &problem.sentence(), false),
        _ => refused(problem.status, &problem.detail, problem.status == 429),
    }
}

/// The reply of a response that has no result for each payload.
fn reply_to_all(response: &Answer) -> Reply {
    match response.problem() {
        Some(problem) => reply_of(&problem),
        // A proxy may send 502 or 504 after it has passed the request on.
        None if response.status.is_server_error() || response.status.is_success() => Reply::Unknown,
        None => refused(response.status.as_u16(), &response.message(), false),
    }
}

fn json_replies(response: &Answer, count: usize) -> Vec<Reply> {
    let reply = |result: &BatchAnswer| result.problem.as_ref().map_or(Reply::Accepted, reply_of);
    match serde_json::from_slice(&response.body) {
        Ok(BatchAnswers { answers }) if answers.len() == count => {
            answers.iter().map(reply).collect()
        }
        _ => vec![reply_to_all(response); count],
    }
}

/// Returns `None` if the node has rejected the whole batch, perhaps because of one payload.
fn binary_replies(response: &Answer, count: usize) -> Option<Vec<Reply>> {
    let accepted = response.header(ACCEPTED.as_str()).filter(|digits| digits.len() == count);
    let reply = match (response.status, accepted) {
        (StatusCode::ACCEPTED, _) => Reply::Accepted,
        (_, Some(digits)) => {
            let refusal = reply_to_all(response);
            let reply = |digit| if digit == b'1' { Reply::Accepted } else { refusal.clone() };
            return Some(digits.bytes().map(reply).collect());
        }
        // An honest node that is full names the payloads that it has accepted, so this response is
        // no refusal. Asking again would not tell, because a payload that has executed meanwhile is
        // refused like a new one.
        (StatusCode::TOO_MANY_REQUESTS, None) if count > 1 => Reply::Unknown,
        (status, None) if status.is_client_error() => return None,
        _ => reply_to_all(response),
    };
    Some(vec![reply; count])
}

fn json_batch(payloads: &[&Payload]) -> Result<Vec<u8>, Error> {
    let batched = |payload: &&Payload| BatchedPayload {
        data: encode_base64(&payload.data),
        topic: payload.topic.clone().map(String::from),
        idempotency_key: Some(hex::encode(payload.key)),
        valid_until: Some(payload.valid_until_ms),
    };
    let batch = Batch { payloads: payloads.iter().map(batched).collect() };
    serde_json::to_vec(&batch).map_err(|error| Error::Request(error.to_string()))
}

/// The first payloads that fit into one request.
fn prefix<'a>(payloads: &'a [&Payload], (count, bytes): (usize, usize)) -> &'a [&'a Payload] {
    let mut total = 0;
    let fitting = payloads.iter().take(count).take_while(|payload| {
        total += payload.encoded_len();
        total <= bytes
    });
    &payloads[..fitting.count().max(1)]
}

async fn post(node: &Node, attempt: &Attempt, form: &str, body: Vec<u8>) -> Result<Answer, Error> {
    let mut request = Request::post("/v1/payloads:batch?wait=0")
        .header(header::CONTENT_TYPE, form)
        .header(RELAYED, "1");
    if let Some(client) = attempt.client {
        request = request.header(CLIENT_ADDRESS, client.to_string());
    }
    if !attempt.gather.is_zero() {
        request = request.header(GATHER, attempt.gather.as_millis().to_string());
    }
    let request = request.body(body.into()).map_err(|error| Error::Request(error.to_string()))?;
    node.upstream.exchange(request, RESPONSE_BYTES, TIMEOUT).await
}

/// Sends as many of the payloads as fit into one request, and returns their replies.
async fn send_some(node: &Node, attempt: &Attempt, all: &[&Payload]) -> Result<Vec<Reply>, Error> {
    let binary_from = || node.binary_from.lock().unwrap_or_else(PoisonError::into_inner);
    let is_binary = binary_from().is_some_and(|from| from <= Instant::now());
    if is_binary {
        let payloads = prefix(all, BINARY_LIMITS);
        let response = post(node, attempt, PAYLOAD_LIST, encode(&payloads)).await?;
        if let Some(replies) = binary_replies(&response, payloads.len()) {
            if replies.contains(&Reply::Unknown) {
                *binary_from() = Some(Instant::now() + JSON_PERIOD);
            }
            return Ok(replies);
        }
    }
    // The response to JSON has a result for each payload.
    let payloads = prefix(all, JSON_LIMITS);
    let response = post(node, attempt, "application/json", json_batch(payloads)?).await?;
    let replies = json_replies(&response, payloads.len());
    if response.header(ACCEPT_POST.as_str()) == Some(PAYLOAD_LIST) {
        binary_from().get_or_insert_with(Instant::now);
    } else if response.status.is_success() {
        *binary_from() = None;
    }
    Ok(replies)
}

/// Sends payloads to one node, one request after the other, and returns a reply for each.
pub(super) async fn send(chain: &Chain, attempt: &Attempt, payloads: &[&Payload]) -> Vec<Reply> {
    let (members, id, count) = (chain.members(), attempt.node, payloads.len());
    let Some(node) = members.nodes.iter().find(|node| node.id == id) else {
        return vec![refused(503, "the node is no longer a validator", false); count];
    };
    let mut replies = Vec::with_capacity(count);
    while replies.len() < count {
        let rest = match send_some(node, attempt, &payloads[replies.len()..]).await {
            Ok(some) => {
                replies.extend(some);
                // Later payloads must not overtake those that a busy node has refused.
                replies.last().filter(|reply| is_busy(reply)).cloned()
            }
            Err(error) => {
                chain.failed(id);
                Some(if error.may_have_arrived() {
                    Reply::Unknown
                } else {
                    // A node whose stream is open is alive, and may only be short of connections.
                    refused(503, &error.to_string(), chain.followed().contains(&id))
                })
            }
        };
        if let Some(rest) = rest {
            replies.resize(count, rest);
        }
    }
    replies
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use cretoai_types::MAX_PAYLOAD_DATA;

    fn response(status: u16, code: &str, accepted: Option<&str>) -> Answer {
        let problem = Problem::new(status, code, None, "why".to_owned(), None);
        let body = if code.is_empty() { Vec::new() } else { serde_json::to_vec(&problem).unwrap() };
        let headers = accepted.iter().map(|digits| (ACCEPTED, digits.parse().unwrap())).collect();
        Answer { server: "".into(), status: status.try_into().unwrap(), headers, body: body.into() }
    }

    fn letters(replies: Vec<Reply>) -> String {
        let letter = |reply| match reply {
            Reply::Accepted => 'a',
            Reply::Refused(_) => 'r',
            Reply::Unknown => '?',
        };
        replies.into_iter().map(letter).collect()
    }

    #[test]
    fn binary_batch_is_refused_only_as_far_as_the_node_says() {
        for (status, code, accepted, expected) in [
            (202, "", None, Some("aaa")),
            (429, "full", Some("101"), Some("ara")),
            (429, "full", Some("10"), Some("???")),
            (429, "full", None, Some("???")),
            (507, "no_space", None, Some("rrr")),
            (502, "", None, Some("???")),
            (400, "bad_batch", None, None),
            (415, "content_type", None, None),
        ] {
            let replies = binary_replies(&response(status, code, accepted), 3).map(letters);
            assert_eq!(replies.as_deref(), expected, "{status} {accepted:?}");
        }
    }

    #[test]
    fn json_response_with_too_few_results_establishes_nothing() {
        let one =
            Answer { body: r#"{"answers":[{"status":202}]}"#.into(), ..response(200, "", None) };
        assert_eq!([1, 2].map(|count| letters(json_replies(&one, count))), ["a", "??"]);
    }

    #[test]
    fn each_request_fits_into_the_body_that_a_node_reads() {
        for size in [3_500, 10_200, MAX_PAYLOAD_DATA] {
            let data = vec![0; size];
            let payload = Payload { key: [0; 16], valid_until_ms: u64::MAX, topic: None, data };
            let all = [&payload; 2_000];
            assert!(encode(&prefix(&all, BINARY_LIMITS)).len() <= 4 << 20);
            assert!(json_batch(prefix(&all, JSON_LIMITS)).unwrap().len() <= 4 << 20);
        }
    }
}
