//! The parts of an extract that come from nodes: its pages, the geneses and epochs of older chains,
//! and the records that date the ends of epochs.

use super::{
    backend::{NEXT, QuorumBackend, READ},
    read::disagree,
};
use cretoai_client::{Answer, agree, encoded};
use cretoai_http_api::ApiError;
use cretoai_types::{CheckpointState, Epoch, EpochStep, Hash, SignedGenesis, decode};
use cretoai_verify::{
    anchor::RecordHeader,
    extract::{Cursor, Page, Scope},
    verify_genesis,
};
use std::sync::atomic::{AtomicUsize, Ordering};

pub(crate) fn page_path(scope: &Scope, cursor: Cursor) -> String {
    let (topic, since) = (encoded(scope.topic.as_str()), scope.since_ms);
    let until = scope.until_ms.map_or_else(String::new, |until| format!("&until={until}"));
    format!("/v1/extracts/{topic}?cursor={cursor}&since={since}{until}")
}

pub(crate) fn parse_page(response: Answer) -> Option<Page> {
    let next = response.header(Cursor::HEADER).map(str::parse).transpose().ok()?;
    Some(Page { bytes: response.octets().ok()?.into(), next })
}

pub(crate) fn epochs_path(chain_id: Hash, from: Epoch) -> String {
    format!("/v1/chains/{chain_id}/epochs?from={from}")
}

pub(crate) fn epoch_end_path(chain_id: Hash, end: &CheckpointState) -> String {
    format!("/v1/chains/{chain_id}/epochs/{}/end", end.epoch)
}

/// Returns the header in a response, if it leads to `end`.
pub(crate) fn parse_epoch_end(
    response: Answer,
    chain_id: Hash,
    end: &CheckpointState,
) -> Option<RecordHeader> {
    let header: RecordHeader = decode(&response.octets().ok()?).ok()?;
    header.leads_to(chain_id, end).then_some(header)
}

impl QuorumBackend {
    /// The ends of an older chain's epochs, as `w` nodes return them. A single node could leave out
    /// the last ones, and so make retired keys seem current.
    pub(super) async fn agreed_older_epochs(
        &self,
        chain_id: Hash,
        from: Epoch,
    ) -> Result<Option<Vec<EpochStep>>, ApiError> {
        if self.chain.genesis.origin.is_none() {
            return Ok(None);
        }
        let parse = |response: Answer| decode::<Vec<EpochStep>>(&response.octets().ok()?).ok();
        self.read_with(&epochs_path(chain_id, from), parse, |steps, _| Some(steps)).await.map(Some)
    }

    /// The header of an epoch's last record. Its hash is certified, so one node suffices.
    pub(super) async fn find_epoch_end(
        &self,
        chain_id: Hash,
        end: CheckpointState,
    ) -> Result<Option<RecordHeader>, ApiError> {
        let (path, end) = (epoch_end_path(chain_id, &end), &end);
        let claim = |response: Answer| async move {
            if matches!(response.status.as_u16(), 404 | 410) {
                return Some(None);
            }
            parse_epoch_end(response, chain_id, end).map(Some)
        };
        // A node that has joined late lacks the header, although the others have it.
        let denials = self.chain.members().validators.quorum().proves_absence();
        self.find_at_any_node(&path, denials, claim).await
    }

    /// Asks nodes in turn for a value that proves itself. `claim` returns `Some(None)` if a node
    /// denies having it, and `None` for any other response without it. The value is absent if no
    /// node has it, and at least `denials` of them say so.
    async fn find_at_any_node<T: PartialEq, F: Future<Output = Option<Option<T>>>>(
        &self,
        path: &str,
        denials: usize,
        claim: impl Fn(Answer) -> F,
    ) -> Result<Option<T>, ApiError> {
        let (nodes, denied, claim) = (self.nodes(), &AtomicUsize::new(0), &claim);
        let ask = |nth: usize| {
            let node = nodes.get(nth);
            async move {
                let value = claim(node?.server.get(path, READ).await.ok()?).await?;
                denied.fetch_add(usize::from(value.is_none()), Ordering::Relaxed);
                value
            }
        };
        match agree(1, nodes.len(), NEXT, ask).await {
            Ok(value) => Ok(Some(value)),
            Err(_) if denied.load(Ordering::Relaxed) >= denials => Ok(None),
            // The nodes are down or busy, which does not mean that the value is absent.
            Err(_) => Err(disagree()),
        }
    }

    /// A page that `w` nodes return identically.
    pub(super) async fn agreed_page(&self, scope: Scope, cursor: Cursor) -> Result<Page, ApiError> {
        self.ready()?;
        if cursor.last.0 > self.newest_sequence() {
            return Err(ApiError::unknown_record(cursor.last));
        }
        self.read_with(&page_path(&scope, cursor), parse_page, |page, _| Some(page)).await
    }

    /// The genesis of an older chain. Its hash is the chain id, so one node suffices.
    pub(super) async fn find_genesis(
        &self,
        chain_id: Hash,
    ) -> Result<Option<SignedGenesis>, ApiError> {
        if self.chain.genesis.origin.is_none() {
            return Ok(None);
        }
        let claim = |response: Answer| async move {
            if response.problem().is_some_and(|problem| problem.code == "unknown_chain") {
                return Some(None);
            }
            let body = response.octets().ok()?;
            let signed = tokio::task::spawn_blocking(move || verify_genesis(&body)).await;
            let signed = signed.ok()?.ok()?;
            (signed.genesis.chain_id() == chain_id).then_some(Some(signed))
        };
        self.find_at_any_node(&format!("/v1/genesis?chain={chain_id}"), 1, claim).await
    }
}
