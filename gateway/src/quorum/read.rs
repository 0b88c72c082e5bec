//! Quorum reads: payloads, receipts and records that `w` nodes report identically.

use super::{
    backend::{NEXT, QuorumBackend, READ},
    members::Node,
    pages::within,
    submit::{repeat, submission},
};
use axum::http::StatusCode;
use cretoai_client::{
    agree,
    api::{PayloadStatus, Place, Problem, RecordPage, RecordView},
    encoded,
};
use cretoai_control::keys::MlDsa87;
use cretoai_http_api::{ApiError, Ledger, Lookup};
use cretoai_types::{
    Epoch, Hash, Height, NodeId, Outcome, Payload, Receipt, Sequence, Topic, Validators,
};
use futures::{StreamExt, stream::FuturesUnordered};
use serde::de::DeserializeOwned;
use std::{
    collections::BTreeMap,
    convert::identity,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};
use tokio::time::{sleep, timeout};

/// Nodes that are at different sequences may differ for a moment.
const ROUNDS: usize = 5;
const ROUND: Duration = Duration::from_millis(50);
/// The number of records in a page.
const PAGE: u64 = 256;

/// A node's knowledge of a payload.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Known {
    Nothing,
    Pending,
    /// The payload's place. If its bytes came with it, also the id that they have in this chain.
    Placed(Place, Option<Hash>),
}

/// The bytes that nodes gave for a payload, by the id that they have in this chain.
type Given = Mutex<BTreeMap<Hash, Payload>>;

impl QuorumBackend {
    /// One node's knowledge of a payload. Its bytes are kept if they may be the payload's.
    async fn ask(&self, node: &Node, id: Hash, given: &Given) -> Option<Known> {
        let answer = node.server.get_json(&format!("/v1/payloads/{id}"), READ).await;
        let answer = match answer {
            Ok(answer) => answer,
            Err(_) => {
                self.chain.failed(node.id);
                return None;
            }
        };
        let code = answer.problem().map(|problem| problem.code);
        match answer.status {
            StatusCode::OK | StatusCode::ACCEPTED => {
                let told: PayloadStatus = answer.json().ok()?;
                let Some(place) = told.place() else {
                    return (!told.is_final()).then_some(Known::Pending);
                };
                if !told.is_final() {
                    return Some(Known::Placed(place, None));
                }
                let payload = told.payload()?;
                let own = payload.id(self.chain.id);
                // A payload from before a restore keeps its id, which covers the old chain's id. Its
                // bytes are believed if enough nodes give the same ones.
                if own != id && place.sequence > self.chain.genesis.opening() {
                    return None;
                }
                given.lock().unwrap_or_else(PoisonError::into_inner).insert(own, payload);
                Some(Known::Placed(place, Some(own)))
            }
            StatusCode::NOT_FOUND if code.as_deref() == Some("unknown_payload") => {
                Some(Known::Nothing)
            }
            StatusCode::GONE | StatusCode::NOT_FOUND => Some(Known::Placed(answer.place()?, None)),
            _ => None,
        }
    }

    /// The state of a payload that `w` nodes report alike.
    pub(super) async fn look_up(&self, id: Hash) -> Result<Option<Lookup>, ApiError> {
        self.ready()?;
        let given = Given::default();
        for round in 0..ROUNDS {
            if round > 0 {
                sleep(ROUND).await;
            }
            let (nodes, w) = (self.nodes(), self.chain.members().w());
            let ask = |nth: usize| {
                let (node, given) = (nodes.get(nth), &given);
                async move { self.ask(node?, id, given).await }
            };
            let known = match agree(w, nodes.len(), NEXT, ask).await {
                // Only the node that accepted a payload knows of it while it waits to be ordered.
                Ok(Known::Nothing) => {
                    let briefly = |nth| async move { timeout(NEXT * 2, ask(nth)).await.ok()? };
                    let all = futures::future::join_all((0..nodes.len()).map(briefly)).await;
                    // Nodes that are behind know nothing yet of what others have executed. One node
                    // alone may say so for ever.
                    let placed = all.iter().any(|known| matches!(known, Some(Known::Placed(..))));
                    if placed && round + 1 < ROUNDS {
                        continue;
                    }
                    if !all.contains(&Some(Known::Pending)) {
                        return Ok(None);
                    }
                    Known::Pending
                }
                Ok(known) => known,
                Err(votes) => {
                    let pending = votes.iter().any(|(known, _)| *known == Known::Pending);
                    let placed = votes.iter().any(|(known, _)| matches!(known, Known::Placed(..)));
                    // Some nodes have executed the payload already. The others will in a moment.
                    if !pending || placed {
                        continue;
                    }
                    Known::Pending
                }
            };
            let Known::Placed(place, own) = known else { return Ok(Some(Lookup::Pending)) };
            let mut given = given.into_inner().unwrap_or_else(PoisonError::into_inner);
            let payload = own.and_then(|own| given.remove(&own));
            return Ok(Some(match payload {
                Some(payload) => Lookup::Final { place, payload },
                None => Lookup::Void(place),
            }));
        }
        Err(disagree())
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

    /// JSON that `w` nodes return alike. Nodes may be at different sequences, so `part` keeps what
    /// all of them can know. If `w` nodes have pruned it, their refusal is the answer.
    pub(super) async fn read<T: DeserializeOwned + PartialEq + Send>(
        &self,
        path: &str,
        part: impl Fn(T) -> T + Send + Sync,
    ) -> Result<T, ApiError> {
        self.ready()?;
        for round in 0..ROUNDS {
            if round > 0 {
                sleep(ROUND).await;
            }
            let (nodes, w) = (self.nodes(), self.chain.members().w());
            let refusals = Mutex::new(Vec::new());
            let ask = |nth: usize| {
                let (node, part, refusals) = (nodes.get(nth), &part, &refusals);
                async move {
                    let answer = node?.server.get(path, READ).await.ok()?;
                    if let Some(problem) = answer.problem().filter(|told| told.code == "pruned") {
                        refusals.lock().unwrap_or_else(PoisonError::into_inner).push(problem);
                    }
                    answer.json::<T>().ok().map(part)
                }
            };
            if let Ok(told) = agree(w, nodes.len(), NEXT, ask).await {
                return Ok(told);
            }
            let mut refusals = refusals.into_inner().unwrap_or_else(PoisonError::into_inner);
            if let Some(problem) = refusals.pop().filter(|_| refusals.len() + 1 >= w) {
                self.chain.learn_first().await;
                return Err(pruned(problem));
            }
        }
        Err(disagree())
    }

    /// Whether a receipt says what `w` nodes say. A receipt from before a restore verifies with the
    /// genesis of the old chain, which the gateway does not have. One of this chain may be for a
    /// late copy of a payload that had executed.
    async fn is_confirmed(&self, receipt: &Receipt) -> bool {
        let Ok(Some(Lookup::Final { place, .. } | Lookup::Void(place))) =
            self.look_up(receipt.leaf.payload).await
        else {
            return false;
        };
        let Receipt { sequence, leaf, path, previous, record, .. } = receipt;
        (receipt.chain_id == self.chain.id || place.sequence <= self.chain.genesis.opening())
            && (place.sequence, place.index, place.outcome) == (*sequence, leaf.index, leaf.outcome)
            && place.chain_hash == record.chain_hash(*previous, *sequence)
            && path.index == leaf.index
            && path.root(leaf.hash()) == Some(record.outcomes)
    }

    /// A receipt that this gateway verified. A node that hangs does not hold the next one up. Only
    /// one answer is read at a time, because a receipt may be large.
    pub(super) async fn proof(&self, id: Hash) -> Result<Box<Receipt>, ApiError> {
        self.ready()?;
        let path = &format!("/v1/receipts/{id}");
        let ask = |node: Node| async move {
            let begun = node.server.open(path, READ).await;
            (node, begun)
        };
        let (mut unknown, mut waits) = (0, false);
        let mut nodes = self.nodes().into_iter();
        let mut asked = FuturesUnordered::new();
        loop {
            asked.extend(nodes.next().map(ask));
            let begun = tokio::select! {
                biased;
                begun = asked.next() => begun,
                () = sleep(NEXT), if !nodes.as_slice().is_empty() => continue,
            };
            let Some((node, begun)) = begun else { break };
            let whole = async { node.server.finish(begun?, READ).await };
            let Ok(Ok(answer)) = timeout(READ, whole).await else {
                self.chain.failed(node.id);
                continue;
            };
            match answer.problem() {
                Some(problem) if problem.code == "unknown_payload" => unknown += 1,
                Some(problem) => waits |= problem.code == "receipt_not_ready",
                None => {
                    let chain = Arc::clone(&self.chain);
                    let verified = tokio::task::spawn_blocking(move || {
                        let receipt = Receipt::decode(&answer.body).ok()?;
                        let is_own = receipt.chain_id == chain.id;
                        let holds = !is_own || receipt.verify(&chain.genesis, &MlDsa87).is_ok();
                        // A payload executes only once.
                        let suffices = is_own && receipt.leaf.outcome == Outcome::Executed;
                        let is_wanted = holds && receipt.leaf.payload == id;
                        is_wanted.then(|| (suffices, Box::new(receipt)))
                    });
                    if let Ok(Some((suffices, receipt))) = verified.await
                        && (suffices || self.is_confirmed(&receipt).await)
                    {
                        return Ok(receipt);
                    }
                    tracing::warn!(node = %node.name, "a node gave a receipt that proves nothing");
                }
            }
            if unknown >= self.chain.members().w() && !waits {
                // These nodes may only be behind.
                waits =
                    matches!(self.look_up(id).await?, Some(Lookup::Final { .. } | Lookup::Void(_)));
                if !waits {
                    return Err(ApiError::unknown_payload(&id));
                }
            }
        }
        Err(if waits { ApiError::receipt_not_ready(&id) } else { disagree() })
    }

    /// Records that are no longer kept, as `w` nodes report them alike. `first` is the first that
    /// is still kept.
    pub(super) async fn older(
        &self,
        from: Sequence,
        first: u64,
        limit: usize,
    ) -> Result<RecordPage, ApiError> {
        if let Some(page) = self.pages.find(from, limit) {
            return Ok(page);
        }
        // Every node has executed the records before the first one that is kept.
        let most = first.saturating_sub(from.0).clamp(1, PAGE);
        let path = format!("/v1/records?from={from}&limit={most}");
        let page: RecordPage = self.read(&path, identity).await?;
        let found = within(&page.records, from, limit);
        self.pages.keep(page.records);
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
        let older = |mut page: RecordPage| {
            page.records.retain(|record| record.sequence < first);
            page.next = page.next.min(first);
            page
        };
        self.read(&format!("/v1/records?{query}"), older).await
    }
}

pub(super) fn disagree() -> ApiError {
    let detail = "too few nodes agree at the moment";
    ApiError::new(StatusCode::SERVICE_UNAVAILABLE, "no_agreement", detail)
        .fix("send the request again after Retry-After")
        .retry_after_ms(1_000)
}

/// The refusal when nodes of an older release ignore the parameter `vertex` of a list.
pub(super) fn older_nodes() -> ApiError {
    let detail = "the nodes run a release that cannot find the record of a vertex";
    ApiError::new(StatusCode::SERVICE_UNAVAILABLE, "older_nodes", detail)
        .fix("upgrade the nodes, or list records with ?from= and compare their `lanes`")
        .retry_after_ms(60_000)
}

/// Passes on that the nodes have deleted the requested records.
fn pruned(problem: Problem) -> ApiError {
    let refusal = ApiError::new(StatusCode::NOT_FOUND, "pruned", problem.detail);
    match problem.fix {
        Some(fix) => refusal.fix(fix),
        None => refusal,
    }
}
