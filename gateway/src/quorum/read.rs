//! Quorum reads of records, vertices and evidence.

use super::{
    backend::{NEXT, QuorumBackend, READ},
    freshness::Freshness,
    pages::within,
};
use axum::http::{Request, StatusCode};
use bytes::Bytes;
use cretoai_client::{
    Answer, agree,
    api::{Problem, RecordPage, RecordView},
    encoded,
};
use cretoai_http_api::{ACCEPT_UNEVALUATED, ApiError};
use cretoai_types::{Epoch, Height, NodeId, Sequence, Topic, Validators};
use serde::de::DeserializeOwned;
use std::{
    sync::{
        Mutex, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};
use tokio::time::sleep;

/// Nodes that are at different sequences may differ for a moment.
pub(super) const ROUNDS: usize = 5;
pub(super) const ROUND: Duration = Duration::from_millis(50);
/// The number of records in a page.
const PAGE: u64 = 256;
const DISAGREEMENT: &str = "too few nodes agree at the moment";

/// How long a quorum read waits for a node.
#[derive(Clone, Copy)]
pub(super) struct Timeouts {
    /// After this time it also asks the next node.
    pub(super) hedge: Duration,
    pub(super) response: Duration,
}

impl Timeouts {
    pub(super) const LOOKUP: Self = Self { hedge: NEXT, response: READ };
    /// A page of a scan takes about 300 ms, and a needless hedge would slow the other nodes down.
    pub(super) const SCAN: Self =
        Self { hedge: Duration::from_secs(1), response: Duration::from_secs(10) };
}

impl QuorumBackend {
    /// JSON that `w` nodes return identically. If `w` nodes have pruned it, that is the result.
    ///
    /// `part` gets a response and the first sequence that its node holds. It keeps what all nodes
    /// can know, and returns `None` if this node lacks the records to respond.
    pub(super) async fn read<T: DeserializeOwned + PartialEq + Send>(
        &self,
        path: &str,
        part: impl Fn(T, u64) -> Option<T> + Send + Sync,
    ) -> Result<T, ApiError> {
        self.read_with(path, |response| response.json().ok(), part).await
    }

    /// As [`Self::read`], for a response that `parse` decodes.
    pub(super) async fn read_with<T: PartialEq + Send>(
        &self,
        path: &str,
        parse: impl Fn(Answer) -> Option<T> + Send + Sync,
        part: impl Fn(T, u64) -> Option<T> + Send + Sync,
    ) -> Result<T, ApiError> {
        self.read_within(path, Timeouts::LOOKUP, parse, part).await
    }

    /// As [`Self::read_with`], for a request that takes a node longer.
    pub(super) async fn read_within<T: PartialEq + Send>(
        &self,
        path: &str,
        timeouts: Timeouts,
        parse: impl Fn(Answer) -> Option<T> + Send + Sync,
        part: impl Fn(T, u64) -> Option<T> + Send + Sync,
    ) -> Result<T, ApiError> {
        self.ready()?;
        let freshness = self.freshness_of(path);
        let (abstained, unindexed) = (AtomicBool::new(false), Mutex::new(None));
        for round in 0..ROUNDS {
            if round > 0 {
                sleep(ROUND).await;
            }
            let (nodes, w) = (self.nodes(), self.chain.members().w());
            let refusals = Mutex::new(Vec::new());
            let ask = |nth: usize| {
                let (node, part, refusals) = (nodes.get(nth), &part, &refusals);
                let (abstained, parse, unindexed) = (&abstained, &parse, &unindexed);
                async move {
                    let request = Request::get(path).header(ACCEPT_UNEVALUATED, "true");
                    let request = self.qualify(node?, freshness, request).await?.body(Bytes::new());
                    let answer = node?.server.call(request.ok()?, timeouts.response).await.ok()?;
                    match answer.problem() {
                        Some(problem) if problem.code == "pruned" => {
                            refusals.lock().unwrap_or_else(PoisonError::into_inner).push(problem);
                        }
                        Some(problem) if problem.code == "indexing" => {
                            *unindexed.lock().unwrap_or_else(PoisonError::into_inner) =
                                Some(problem);
                        }
                        _ => {}
                    }
                    let vote = part(parse(answer)?, self.chain.first_of(node?.id));
                    abstained.fetch_or(vote.is_none(), Ordering::Relaxed);
                    vote
                }
            };
            if let Ok(told) = agree(w, nodes.len(), timeouts.hedge, ask).await {
                return Ok(told);
            }
            let mut refusals = refusals.into_inner().unwrap_or_else(PoisonError::into_inner);
            if let Some(problem) = refusals.pop().filter(|_| refusals.len() + 1 >= w) {
                self.chain.learn_first().await;
                return Err(pruned(problem));
            }
            if round == 0 && abstained.load(Ordering::Relaxed) {
                self.chain.learn_first().await;
            }
        }
        if freshness != Freshness::Any {
            self.require_current()?;
        }
        let unindexed = unindexed.into_inner().unwrap_or_else(PoisonError::into_inner);
        Err(unindexed.map_or_else(disagree, |problem| {
            no_agreement(format!("{DISAGREEMENT}; one of them reports: {}", problem.detail))
        }))
    }

    /// Whether a node that holds records from `first` on can tell where a search ends. It cannot if
    /// the result is its oldest record while others hold older ones, or if it found nothing and
    /// has not executed `newest`.
    pub(super) fn covers(&self, page: &RecordPage, first: u64, newest: u64) -> bool {
        let found = page.records.first().map_or(page.next, |record| record.sequence);
        let is_truncated = found <= first && first > self.chain.first().0;
        !is_truncated && (!page.records.is_empty() || page.next > newest)
    }

    /// Records that are no longer kept, as `w` nodes report them alike. `first` is the first that
    /// is still kept.
    pub(super) async fn older(
        &self,
        from: Sequence,
        first: u64,
        limit: usize,
    ) -> Result<RecordPage, ApiError> {
        if let Some(page) = self.chain.pages.find(from, limit) {
            return Ok(page);
        }
        // Every node has executed the records before the first one that is kept.
        let most = first.saturating_sub(from.0).clamp(1, PAGE);
        let path = format!("/v1/records?from={from}&limit={most}");
        let valid = |page: RecordPage, _| {
            let begins = page.records.first().is_some_and(|record| record.sequence == from.0);
            (begins && self.chain.are_within_epochs(&page.records)).then_some(page)
        };
        let page = self.read(&path, valid).await?;
        let found = within(&page.records, from, limit);
        self.chain.pages.keep(page.records);
        Ok(found.unwrap_or(RecordPage { records: Vec::new(), next: from.0, newest: None }))
    }

    /// Whether a record may have ordered the vertex at this height of a lane. The gateway may not
    /// know the validators of the newest epoch yet.
    pub(super) fn reaches(&self, record: &RecordView, lane: NodeId, height: Height) -> bool {
        let validators = match record.epoch.checked_sub(1) {
            None => Some(self.chain.genesis.validators()),
            Some(before) => self.chain.epochs(Epoch(before), 0).pop().map(|end| end.validators),
        };
        let lane_of = |validators: Validators| {
            let position = validators.position(lane)?;
            record.lanes.get(position).copied()
        };
        validators.is_none_or(|them| lane_of(them).is_some_and(|reached| reached >= height.0))
    }

    /// As [`Self::older`], but only records with payloads of a topic.
    pub(super) async fn older_of(
        &self,
        topic: &Topic,
        from: Sequence,
        first: u64,
        limit: usize,
    ) -> Result<RecordPage, ApiError> {
        let query = format!("from={from}&limit={limit}&topic={}", encoded(topic.as_str()));
        let older = |mut page: RecordPage, held: u64| {
            page.records.retain(|record| record.sequence < first);
            page.next = page.next.min(first);
            let is_complete = held <= from.0 && page.next > from.0;
            (is_complete && self.chain.are_within_epochs(&page.records)).then_some(page)
        };
        self.read(&format!("/v1/records?{query}"), older).await
    }
}

pub(super) fn disagree() -> ApiError {
    no_agreement(DISAGREEMENT.to_owned())
}

fn no_agreement(detail: String) -> ApiError {
    ApiError::new(StatusCode::SERVICE_UNAVAILABLE, "no_agreement", detail)
        .fix("retry after Retry-After")
        .retry_after_ms(1_000)
}

/// Passes on that the nodes have deleted the requested records.
fn pruned(problem: Problem) -> ApiError {
    let refusal = ApiError::new(StatusCode::NOT_FOUND, "pruned", problem.detail);
    match problem.fix {
        Some(fix) => refusal.fix(fix),
        None => refusal,
    }
}
