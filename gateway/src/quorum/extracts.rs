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
use std::sync::atomic::{AtomicBool, Ordering};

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
        match self.read_with(&epochs_path(chain_id, from), parse, |steps, _| Some(steps)).await {
            Err(error) if ["unknown_chain", "no_such_path"].contains(&error.code()) => Ok(None),
            steps => steps.map(Some),
        }
    }

    /// The header of an epoch's last record. Its hash is certified, so one node suffices.
    pub(super) async fn find_epoch_end(
        &self,
        chain_id: Hash,
        end: CheckpointState,
    ) -> Result<Option<RecordHeader>, ApiError> {
        let (nodes, path, end) = (self.nodes(), &epoch_end_path(chain_id, &end), &end);
        let is_absent = &AtomicBool::new(false);
        let ask = |nth: usize| {
            let node = nodes.get(nth);
            async move {
                let response = node?.server.get(path, READ).await.ok()?;
                is_absent
                    .fetch_or(matches!(response.status.as_u16(), 404 | 410), Ordering::Relaxed);
                parse_epoch_end(response, chain_id, end)
            }
        };
        match agree(1, nodes.len(), NEXT, ask).await {
            Ok(header) => Ok(Some(header)),
            Err(_) if is_absent.load(Ordering::Relaxed) => Ok(None),
            Err(_) => Err(disagree()),
        }
    }

    /// A page that `w` nodes return identically.
    pub(super) async fn agreed_page(&self, scope: Scope, cursor: Cursor) -> Result<Page, ApiError> {
        self.ready()?;
        if cursor.last.0 > self.chain.sequence() {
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
        let is_unknown = &AtomicBool::new(false);
        let (nodes, path) = (self.nodes(), &format!("/v1/genesis?chain={chain_id}"));
        let ask = |nth: usize| {
            let node = nodes.get(nth);
            async move {
                let response = node?.server.get(path, READ).await.ok()?;
                if response.problem().is_some_and(|problem| problem.code == "unknown_chain") {
                    is_unknown.store(true, Ordering::Relaxed);
                }
                let body = response.octets().ok()?;
                let signed = tokio::task::spawn_blocking(move || verify_genesis(&body)).await;
                let signed = signed.ok()?.ok()?;
                // A node of 0.1 ignores the parameter, and returns the only genesis that it serves.
                is_unknown.fetch_or(signed.genesis == self.chain.genesis, Ordering::Relaxed);
                (signed.genesis.chain_id() == chain_id).then_some(signed)
            }
        };
        match agree(1, nodes.len(), NEXT, ask).await {
            Ok(signed) => Ok(Some(signed)),
            Err(_) if is_unknown.load(Ordering::Relaxed) => Ok(None),
            // The nodes are down or busy, which does not mean that the chain is unknown.
            Err(_) => Err(disagree()),
        }
    }
}
