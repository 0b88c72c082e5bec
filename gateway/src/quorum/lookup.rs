//! Quorum reads of one payload: its position, and whether it can still execute.

use super::{
    backend::{NEXT, QuorumBackend, READ, Searched},
    freshness::Freshness,
    members::Node,
    read::{ROUND, ROUNDS, disagree},
    verdict::{Known, Report, Tally, Verdict},
};
use axum::http::{Request, StatusCode, header::ACCEPT, request::Builder};
use bytes::Bytes;
use cretoai_client::{Answer, Naming, Submission, agree, api::PayloadStatus};
use cretoai_control::report::NodeReport;
use cretoai_http_api::{ApiError, Lookup, ReadBackend, history::HistoryRange};
use cretoai_types::{Hash, Payload, Sequence};
use futures::{StreamExt, stream::FuturesUnordered};
use std::{
    collections::BTreeMap,
    sync::{
        Mutex, PoisonError,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};
use tokio::time::{Instant, sleep, sleep_until, timeout};

/// How long a lookup waits for nodes that its verdict does not depend on.
const GRACE: Duration = Duration::from_millis(500);
/// The largest response to a repeated submission. A lying node could otherwise fill the memory.
const REPEAT_BYTES: usize = 64 << 10;

/// The bytes that nodes gave for a payload, by the id that they have in this chain.
type Given = Mutex<BTreeMap<Hash, Payload>>;

/// The payload that a lookup asks for.
#[derive(Clone, Copy)]
struct Wanted {
    id: Hash,
    /// The end of its validity window. A node then needs only the records of that window, so a
    /// damaged file elsewhere does not fail the lookup.
    valid_until_ms: Option<u64>,
    freshness: Freshness,
}

/// Starts a request for JSON. A lookup reads only the validity window up to `valid_until_ms`.
pub(crate) fn request_within(path: &str, valid_until_ms: Option<u64>) -> Builder {
    let request = Request::get(path).header(ACCEPT, "application/json");
    match valid_until_ms {
        Some(time) => request.header(HistoryRange::VALID_UNTIL, time),
        None => request,
    }
}

/// A payload as it is sent to nodes.
fn submission(payload: Payload) -> Submission {
    let naming = Naming::of(&payload);
    let topic = payload.topic.map(|topic| topic.as_str().to_owned());
    Submission { data: payload.data.into(), topic, naming }
}

/// A node's answer to a submission whose time is over.
async fn repeat(node: &Node, submission: &Submission) -> Option<Answer> {
    let mut request = submission.request(Duration::ZERO).ok()?;
    // Only the intake gets this far with an envelope.
    if cretoai_entry::is_reserved(&submission.data) {
        request.headers_mut().insert(cretoai_http_api::RELAYED, 1.into());
    }
    node.server.exchange(request, REPEAT_BYTES, READ).await.ok()
}

impl QuorumBackend {
    /// One node's knowledge of a payload. Its bytes are kept if they may be the payload's.
    async fn ask(&self, node: &Node, wanted: Wanted, given: &Given) -> Option<Known> {
        let request = request_within(&format!("/v1/payloads/{}", wanted.id), wanted.valid_until_ms);
        let request = self.qualify(node, wanted.freshness, request).await?;
        let Ok(answer) = node.server.call(request.body(Bytes::new()).ok()?, READ).await else {
            self.chain.failed(node.id);
            return None;
        };
        let code = answer.problem().map(|problem| problem.code);
        match answer.status {
            StatusCode::OK | StatusCode::ACCEPTED => {
                let told: PayloadStatus = answer.json().ok()?;
                let Some(place) = told.place() else {
                    return (!told.is_final()).then_some(Known::Pending);
                };
                if !told.is_final() {
                    return Some(Known::Void(place));
                }
                let payload = told.payload()?;
                // Bytes from before a restore are accepted if `w` nodes return the same ones.
                let own = self.chain.check_id(&payload, wanted.id, place.sequence)?;
                given.lock().unwrap_or_else(PoisonError::into_inner).insert(own, payload);
                Some(Known::Executed(place, Some(own)))
            }
            StatusCode::GONE if code.as_deref() == Some("erased") => {
                Some(Known::Executed(answer.place()?, None))
            }
            StatusCode::NOT_FOUND if code.as_deref() == Some("unknown_payload") => {
                Some(Known::Nothing)
            }
            StatusCode::GONE | StatusCode::NOT_FOUND => Some(Known::Void(answer.place()?)),
            _ => None,
        }
    }

    /// One node's knowledge, with the records that it holds. The status is read first, so the
    /// lookup covers at least the records up to its sequence.
    async fn report(&self, node: &Node, wanted: Wanted, given: &Given) -> Option<Report> {
        let NodeReport { status, backfill, catching_up, .. } =
            node.server.get("/v1/status", READ).await.ok()?.json().ok()?;
        let known = self.ask(node, wanted, given).await?;
        // A node that still backfills may not have copied or indexed the payload yet.
        let counts = backfill.is_none() || known != Known::Nothing;
        let holds = status.first.max(1)..=status.sequence;
        let is_current = catching_up == Some(false) || self.stale.is_some();
        counts.then_some(Report { known, holds, is_current })
    }

    /// Asks all nodes, and waits for slow ones only while they can change the verdict.
    async fn ask_all(&self, wanted: Wanted, newest: u64, given: &Given) -> Tally {
        let (nodes, followed) = (self.nodes(), self.chain.followed());
        let ask = nodes.iter().map(|node| {
            let limit = if followed.contains(&node.id) { READ } else { GRACE };
            timeout(limit, self.report(node, wanted, given))
        });
        let mut asked: FuturesUnordered<_> = ask.collect();
        let quorum = self.chain.members().validators.quorum();
        let mut tally = Tally { quorum, newest, reports: Vec::new() };
        let grace = Instant::now() + GRACE;
        while tally.executed().is_none() {
            tokio::select! {
                biased;
                report = asked.next() => match report {
                    Some(report) => tally.reports.extend(report.ok().flatten()),
                    None => break,
                },
                () = sleep_until(grace), if tally.is_settled() => break,
            }
        }
        tally
    }

    /// Looks a payload up. A retry names its validity, and needs only the position, so any node
    /// counts for it.
    pub(crate) async fn find_payload(
        &self,
        id: Hash,
        valid_until_ms: Option<u64>,
    ) -> Result<Searched, ApiError> {
        let freshness = if valid_until_ms.is_some() { Freshness::Any } else { self.freshness() };
        self.look_up(Wanted { id, valid_until_ms, freshness }).await
    }

    /// Looks up the position of a payload, which no erasure order changes. The caller must not
    /// return the content.
    pub(super) async fn find_position(&self, id: Hash) -> Result<Searched, ApiError> {
        self.look_up(Wanted { id, valid_until_ms: None, freshness: Freshness::Any }).await
    }

    /// Asks `w` nodes, which is enough for most lookups, and otherwise all of them.
    async fn look_up(&self, wanted: Wanted) -> Result<Searched, ApiError> {
        self.ready()?;
        let given = Given::default();
        let newest = self.newest_sequence();
        let found = |known: Known| {
            let mut given = given.lock().unwrap_or_else(PoisonError::into_inner);
            let found = match known {
                Known::Nothing => None,
                Known::Pending => Some(Lookup::Pending),
                Known::Void(place) | Known::Executed(place, None) => Some(Lookup::Void(place)),
                Known::Executed(place, Some(own)) => {
                    given.remove(&own).map(|payload| Lookup::Final { place, payload })
                }
            };
            Searched { found, has_position: known != Known::Pending, since: self.chain.first() }
        };
        let (nodes, w) = (self.nodes(), self.chain.members().w());
        let ask = |nth: usize| {
            let (node, given) = (nodes.get(nth), &given);
            async move { self.ask(node?, wanted, given).await }
        };
        let first = agree(w, nodes.len(), NEXT, ask).await;
        if let Ok(known @ (Known::Executed(..) | Known::Pending)) = first {
            return Ok(found(known));
        }
        for round in 1..=ROUNDS {
            let tally = self.ask_all(wanted, newest, &given).await;
            match tally.verdict(round == ROUNDS) {
                Some(Verdict::Found(known)) => return Ok(found(known)),
                Some(Verdict::Absent { since }) => {
                    let (has_position, since) = (tally.has_position(), Sequence(since));
                    return Ok(Searched { found: None, has_position, since });
                }
                None => sleep(ROUND).await,
            }
        }
        if wanted.freshness != Freshness::Any {
            self.require_current()?;
        }
        Err(disagree())
    }

    /// Whether `w` nodes, each holding all records of the payload's validity window, say that it
    /// did not execute and no longer can. The client may then submit it under a new key.
    ///
    /// # Errors
    /// The window has passed, but too few nodes still hold its records to tell.
    pub(super) async fn never_executes(&self, payload: Payload) -> Result<bool, ApiError> {
        let valid_until_ms = payload.valid_until_ms;
        let submission = submission(payload);
        let (nodes, w) = (self.nodes(), self.chain.members().w());
        let pruned = AtomicUsize::new(0);
        let ask = |nth: usize| {
            let (node, submission, pruned) = (nodes.get(nth), &submission, &pruned);
            async move {
                let code = repeat(node?, submission).await?.problem().map(|problem| problem.code);
                if code.as_deref() == Some("pruned") {
                    pruned.fetch_add(1, Ordering::Relaxed);
                    return None;
                }
                Some(code.as_deref() == Some("bad_header"))
            }
        };
        let votes = match agree(w, nodes.len(), NEXT, ask).await {
            Ok(is_late) => return Ok(is_late),
            Err(votes) => votes,
        };
        let late: usize = votes.iter().filter(|(is_late, _)| *is_late).map(|vote| vote.1).sum();
        if late + pruned.load(Ordering::Relaxed) < w {
            return Ok(false);
        }
        let detail = format!(
            "Valid-Until: {valid_until_ms} has passed, and the payload may have executed; too few \
             nodes still hold the records of that time"
        );
        Err(ApiError::new(StatusCode::BAD_REQUEST, "pruned", detail).field("Valid-Until").fix(
            "look the payload up on a node that keeps older records; a new Idempotency-Key submits \
             it again, which stores it twice if the first attempt succeeded",
        ))
    }

    /// The id of a payload whose time is over in the record that ordered it, if `w` nodes name its
    /// place.
    pub(super) async fn recorded_id(&self, payload: &Payload) -> Option<Hash> {
        let submission = submission(payload.clone());
        let (nodes, w) = (self.nodes(), self.chain.members().w());
        let ask = |nth: usize| {
            let (node, submission) = (nodes.get(nth), &submission);
            async move {
                let answer = repeat(node?, submission).await?;
                let place = match answer.place() {
                    None => answer.json::<PayloadStatus>().ok()?.place()?,
                    Some(place) => place,
                };
                Some((place.sequence, place.index))
            }
        };
        let (sequence, index) = agree(w, nodes.len(), NEXT, ask).await.ok()?;
        let page = self.records(sequence, 1, None).await.ok()?;
        let mut payloads = page.records.into_iter().flat_map(|record| record.payloads);
        payloads.find(|ordered| ordered.index == index)?.id.parse().ok()
    }
}
