//! Hedged submission: a payload goes to one node, and to the next one if that takes too long.

use super::{
    backend::{NEXT, QuorumBackend, READ},
    members::Node,
};
use axum::http::StatusCode;
use cretoai_client::{Answer as Reply, Error, Rule, Submission, race};
use cretoai_http_api::{ApiError, Progress};
use std::{
    collections::BTreeSet,
    sync::{
        Mutex, PoisonError,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};
use tokio::time::{Instant, sleep, sleep_until};

/// All gateways send the payloads of such a span to the same node, which seals them together. Each
/// vertex costs every node signatures and writes, however few payloads it has.
const TOGETHER_MS: u64 = 50;
/// The largest answer to a submission, in bytes. A node that lies could otherwise fill the memory
/// with its answers.
const SHORT: usize = 64 << 10;
/// The time that a node may take beyond the wait of a submission.
const BEYOND: Duration = Duration::from_secs(2);
/// The time that the others may take to confirm an outcome of one node. After that, the gateway
/// ignores the outcome.
const CONFIRMED: Duration = Duration::from_secs(1);

/// The result of one try to submit.
enum Try {
    /// The node took the payload in, and its client waited for the outcome in vain.
    TakenIn,
    /// The node reported an outcome that no other node confirmed.
    Unconfirmed,
    /// The node did not take it in.
    Refused(Reply),
    /// The node did not get it.
    Failed(Error),
    /// The node gave it up, or was lost. A decision may order it all the same.
    GivenUp,
}

/// A node's answer to a submission whose time is over.
pub(super) async fn repeat(node: &Node, submission: &Submission) -> Option<Reply> {
    let mut request = submission.request(Duration::ZERO).ok()?;
    // Only the intake gets this far with an envelope.
    if cretoai_entry::is_reserved(&submission.data) {
        request.headers_mut().insert(cretoai_http_api::RELAYED, 1.into());
    }
    node.server.exchange(request, SHORT, READ).await.ok()
}

impl QuorumBackend {
    /// Sends a payload to one node, and waits as long as its client does. The records tell the
    /// outcome, often before this node would, so the node is asked to answer at once. A request
    /// that is given up without an answer closes its connection, and the next one needs a
    /// handshake.
    async fn try_at(&self, node: &Node, submission: &Submission, wait: Duration) -> Try {
        let until = Instant::now() + wait;
        let request = match submission.request(Duration::ZERO) {
            Ok(request) => request,
            Err(error) => return Try::Failed(error),
        };
        let place = node.submissions.acquire().await;
        let answer = node.server.exchange(request, SHORT, wait + BEYOND).await;
        drop(place);
        match answer {
            Ok(answer) => match answer.status {
                StatusCode::ACCEPTED => {
                    drop(answer);
                    sleep_until(until).await;
                    Try::TakenIn
                }
                // The outcome is true once other nodes report it, and the waiting client hears of
                // that first.
                StatusCode::OK | StatusCode::GONE => {
                    sleep(CONFIRMED).await;
                    Try::Unconfirmed
                }
                _ => match answer.problem().map(|told| told.code).as_deref() {
                    Some("not_kept" | "undecided") => Try::GivenUp,
                    _ => Try::Refused(answer),
                },
            },
            Err(error) => {
                self.chain.failed(node.id);
                if error.may_have_arrived() { Try::GivenUp } else { Try::Failed(error) }
            }
        }
    }

    /// Sends a payload to one node after the other, until one has accepted it or all refuse it. A
    /// node that has not answered may hold it, so the others' refusals do not count until then.
    /// After the loss of such a node they never count.
    pub(super) async fn send(
        &self,
        submission: &Submission,
        wait: Duration,
    ) -> Result<Progress, ApiError> {
        let nodes = self.nodes_from((self.chain.clock.time_ms() / TOGETHER_MS) as usize);
        // Tries after which a decision may order the payload.
        let open = AtomicUsize::new(0);
        // Without a quorum all clients wait, and the nodes have their payloads already.
        let rule = Rule { again: NEXT, longer: NEXT, servers: nodes.len() };
        let refusing = Mutex::new(BTreeSet::<usize>::new());
        let refusing_nodes = || refusing.lock().unwrap_or_else(PoisonError::into_inner);
        let ask = |nth: usize| {
            if nth > 0 {
                self.metrics.repeated.inc();
            }
            let (at, refusing_nodes) = (nth % nodes.len().max(1), &refusing_nodes);
            refusing_nodes().remove(&at);
            let (node, open) = (nodes.get(at), &open);
            open.fetch_add(1, Ordering::Relaxed);
            async move {
                let told = match node {
                    Some(node) => self.try_at(node, submission, wait).await,
                    None => Try::Failed(Error::NoServer),
                };
                if matches!(told, Try::Refused(_) | Try::Failed(_)) {
                    open.fetch_sub(1, Ordering::Relaxed);
                }
                if !matches!(told, Try::TakenIn | Try::Unconfirmed) {
                    refusing_nodes().insert(at);
                }
                told
            }
        };
        let stays = |told: &Try| match told {
            Try::TakenIn => true,
            Try::Unconfirmed => false,
            Try::Refused(_) | Try::Failed(_) | Try::GivenUp => {
                refusing_nodes().len() >= nodes.len()
            }
        };
        let told = race(rule, Instant::now() + wait + BEYOND, ask, stays).await;
        let is_refused = open.load(Ordering::Relaxed) == 0;
        match told {
            Some(Try::TakenIn | Try::Unconfirmed) | None => Ok(Progress::Pending),
            Some(Try::Refused(answer)) if is_refused => Err(refusal(&answer)),
            Some(Try::Failed(error)) if is_refused => Err(ApiError::not_ready(&format!(
                "no node accepted the payload; last error: {error}"
            ))),
            Some(Try::Refused(_) | Try::Failed(_) | Try::GivenUp) => Ok(Progress::GivenUp),
        }
    }
}

/// The reason why no node accepted a payload.
fn refusal(answer: &Reply) -> ApiError {
    let detail = format!("no node accepts payloads now; last error: {}", answer.message());
    match answer.status {
        StatusCode::TOO_MANY_REQUESTS => {
            let seconds = answer.header("retry-after").and_then(|text| text.parse::<u64>().ok());
            ApiError::full(&detail, seconds.unwrap_or(1).saturating_mul(1_000))
        }
        StatusCode::INSUFFICIENT_STORAGE => ApiError::no_space(detail),
        _ => ApiError::not_ready(&detail),
    }
}
