//! Routes each read to the nodes or, if they have pruned its records, to the history reader.

use super::{
    HistoryClient,
    client::{gap, unavailable},
};
use crate::quorum::{
    backend::QuorumBackend,
    extracts::{epoch_end_path, epochs_path, page_path, parse_epoch_end, parse_page},
};
use cretoai_client::{
    api::{NodeStatus, RecordPage, VertexView},
    encoded,
};
use cretoai_entry::SourceList;
use cretoai_erasure::Masks;
use cretoai_http_api::{
    ApiError, BackendFuture, Found, Located, ReadBackend, Search, StaleRead, history::records_lost,
    unknown_payload,
};
use cretoai_search::{Pager, Scan, Scanned};
use cretoai_types::{
    CheckpointState, Epoch, EpochStep, Hash, Height, NodeId, Proposal, Receipt, Sequence,
    SignedGenesis, Topic, decode,
};
use cretoai_verify::anchor::RecordHeader;
use cretoai_verify::extract::{Cursor, Page, Scope};
use futures::{FutureExt, future::BoxFuture};
use std::{
    num::NonZeroU64,
    sync::{Arc, OnceLock},
};
use tokio::sync::watch;

/// The nodes and the reader, as one request uses them.
#[derive(Clone)]
pub(crate) struct TieredBackend {
    pub(super) live: Arc<QuorumBackend>,
    pub(super) history: Arc<HistoryClient>,
    /// The first record that can be served, once the nodes have refused older ones that they claim.
    corrected_first: OnceLock<Sequence>,
}

pub(super) fn has_code(response: &cretoai_client::Answer, code: &str) -> bool {
    response.problem().is_some_and(|problem| problem.code == code)
}

impl TieredBackend {
    pub(crate) const fn new(live: Arc<QuorumBackend>, history: Arc<HistoryClient>) -> Self {
        Self { live, history, corrected_first: OnceLock::new() }
    }

    /// Advances [`Self::first`] after the nodes have refused a read from `from` on, if the archive
    /// starts later too. Other requests still try the nodes, because the cause may be this client.
    fn correct_first(&self, from: u64) {
        if let Some(range) = self.history.range().filter(|range| from < range.first)
            && from >= self.live.chain.first().0
        {
            let first = || self.live.chain.first_of_quorum().min(Sequence(range.first));
            self.corrected_first.get_or_init(first);
        }
    }

    /// Calls `read` with the first sequence to ask the nodes for. `from` is its oldest record.
    ///
    /// The nodes' first sequence is only their claim: one that lags or has no index may be among
    /// the few that hold a range. If they fail, the reader serves all that the archive has.
    async fn route<T, F: Future<Output = Result<T, ApiError>>>(
        &self,
        from: u64,
        read: impl Fn(Sequence) -> F,
    ) -> Result<T, ApiError> {
        let failure = loop {
            let boundary = self.live.first()?;
            match read(boundary).await {
                Err(error) if error.code() == "pruned" && self.live.first()? > boundary => {}
                Err(error) if self.may_be_archived(from, &error) => break error,
                result => return result,
            }
        };
        let range = match self.history.current_range().await {
            Ok(range) if from >= range.first => range,
            _ if failure.code() != "pruned" => return Err(failure),
            Ok(_) => {
                self.correct_first(from);
                let first = self.first()?;
                return Err(if from < first.0 {
                    self.pruned_error("from", first)
                } else {
                    failure
                });
            }
            Err(error) => return Err(error),
        };
        let result = read(Sequence(range.last + 1)).await;
        result.map_err(|error| if error.code() == "pruned" { gap(range) } else { error })
    }

    /// Whether the reader may serve a read from `from` on that the nodes failed with this error.
    fn may_be_archived(&self, from: u64, error: &ApiError) -> bool {
        let is_archived = self.history.range().is_some_and(|range| from <= range.last);
        error.code() == "pruned" || (error.code() == "no_agreement" && is_archived)
    }

    /// Whether the nodes confirm that a record is not before a time.
    async fn is_at_or_after(&self, sequence: Sequence, time_ms: u64) -> Result<bool, ApiError> {
        match self.live.proposal(sequence).await {
            Err(error) if error.code() == "pruned" => Ok(false),
            proposal => Ok(proposal?.is_some_and(|proposal| proposal.time_ms >= time_ms)),
        }
    }

    /// Returns the refusal for a payload that neither the nodes nor the archive have.
    pub(super) fn absent(&self, id: &Hash) -> ApiError {
        self.live.require_current().err().unwrap_or_else(|| unknown_payload(self, id))
    }

    async fn archived_vertex(&self, lane: NodeId, height: Height) -> Result<VertexView, ApiError> {
        let response = self.history.get(&format!("/v1/vertices/{lane}/{height}")).await?;
        if has_code(&response, "unknown_vertex") {
            return Err(self.pruned_error("vertex", self.first()?));
        }
        response.json().map_err(unavailable)
    }
}

impl ReadBackend for TieredBackend {
    fn search(&self, search: Search) -> BackendFuture<'_, Found> {
        let from = *Pager::new(&search).records().start();
        async move { self.route(from, |boundary| self.find_entries(&search, boundary.0)).await }
            .boxed()
    }

    fn scan(&self, scan: Scan) -> BackendFuture<'_, Scanned> {
        let from = *Pager::new(&scan.search).records().start();
        async move { self.route(from, |boundary| self.scan_page(&scan, boundary.0)).await }.boxed()
    }

    fn prefers_scans(&self) -> bool {
        true
    }

    fn archived_before(&self) -> u64 {
        // Without nodes, the search itself reports why.
        self.live.first().map_or(0, |first| first.0)
    }

    fn is_catching_up(&self) -> Result<bool, ApiError> {
        self.live.is_catching_up()
    }

    fn stale_read(&self) -> Result<StaleRead, ApiError> {
        self.live.stale_read()
    }

    fn sources(
        &self,
        search: Search,
        interval_ms: Option<NonZeroU64>,
    ) -> BackendFuture<'_, SourceList> {
        async move {
            self.route(search.from, |boundary| self.count_sources(&search, interval_ms, boundary.0))
                .await
        }
        .boxed()
    }

    fn lookup(&self, id: Hash, valid_until_ms: Option<u64>) -> BackendFuture<'_, Located> {
        async move {
            let found = self.find_payload(id, valid_until_ms).await?;
            Ok(found.map_or_else(|| Located::Absent(self.absent(&id)), Located::Found))
        }
        .boxed()
    }

    fn hidden_payload(&self, id: Hash) -> BoxFuture<'_, ApiError> {
        async move {
            // Nodes that are catching up refuse an unknown id, so this looks one up.
            if !self.live.chain.has_quorum()
                && let Err(error) = self.find_payload(Hash::of_bytes(&id.0), None).await
            {
                return error;
            }
            self.absent(&id)
        }
        .boxed()
    }

    fn masks(&self, from: Sequence) -> BackendFuture<'_, Arc<Masks>> {
        self.route(from.0, move |boundary| async move {
            let live = self.live.masks(from.max(boundary)).await?;
            if from >= boundary {
                return Ok(live);
            }
            let archived = self.history.masks(boundary).await?;
            Ok(self.history.union.of(archived, live))
        })
        .boxed()
    }

    fn receipt(&self, id: Hash) -> BackendFuture<'_, Box<Receipt>> {
        self.find_receipt(id).boxed()
    }

    fn proposal(&self, sequence: Sequence) -> BackendFuture<'_, Option<Proposal>> {
        self.route(sequence.0, move |boundary| async move {
            if sequence >= boundary {
                return self.live.proposal(sequence).await;
            }
            let response = self.history.get(&format!("/v1/records/{sequence}/proposal")).await?;
            decode(&response.octets().map_err(unavailable)?).map(Some).map_err(unavailable)
        })
        .boxed()
    }

    fn extract_page(&self, scope: Scope, cursor: Cursor) -> BackendFuture<'_, Page> {
        self.route(cursor.sequence.0, move |boundary| {
            let scope = scope.clone();
            async move {
                if cursor.sequence >= boundary {
                    return self.live.extract_page(scope, cursor).await;
                }
                let path = page_path(&scope, cursor);
                let records = cursor.sequence.0..=cursor.last.0;
                let includes_topic = |topic: &str| topic == scope.topic.as_str();
                let response = self.archived_content(&path, records, includes_topic).await?;
                parse_page(response.success().map_err(unavailable)?)
                    .ok_or_else(|| unavailable("its page is malformed"))
            }
        })
        .boxed()
    }

    fn older_genesis(&self, chain_id: Hash) -> BackendFuture<'_, Option<SignedGenesis>> {
        async move {
            let live = self.live.older_genesis(chain_id).await;
            if matches!(live, Ok(Some(_))) {
                return live;
            }
            let response = self.history.get(&format!("/v1/genesis?chain={chain_id}")).await?;
            if response.problem().is_some_and(|problem| problem.code == "unknown_chain") {
                return live;
            }
            let signed = SignedGenesis::decode(&response.octets().map_err(unavailable)?);
            let signed = Some(signed.map_err(unavailable)?);
            Ok(signed.filter(|signed| signed.genesis.chain_id() == chain_id))
        }
        .boxed()
    }

    fn older_epochs(
        &self,
        chain_id: Hash,
        from: Epoch,
    ) -> BackendFuture<'_, Option<Vec<EpochStep>>> {
        async move {
            let live = self.live.older_epochs(chain_id, from).await;
            if matches!(live, Ok(Some(_))) || self.live.chain.genesis.origin.is_none() {
                return live;
            }
            let response = self.history.get(&epochs_path(chain_id, from)).await?;
            if has_code(&response, "unknown_chain") {
                return live;
            }
            decode(&response.octets().map_err(unavailable)?).map(Some).map_err(unavailable)
        }
        .boxed()
    }

    fn epoch_end_record(
        &self,
        chain_id: Hash,
        end: CheckpointState,
    ) -> BackendFuture<'_, Option<RecordHeader>> {
        async move {
            let live = self.live.epoch_end_record(chain_id, end.clone()).await;
            if matches!(live, Ok(Some(_))) {
                return live;
            }
            match self.history.get(&epoch_end_path(chain_id, &end)).await {
                Err(error) if error.status().as_u16() == 410 => live,
                Ok(response) if response.status.as_u16() == 404 => live,
                response => parse_epoch_end(response?, chain_id, &end)
                    .map(Some)
                    .ok_or_else(|| unavailable("it sent another end of the epoch")),
            }
        }
        .boxed()
    }

    fn records(
        &self,
        from: Sequence,
        limit: usize,
        topic: Option<Topic>,
    ) -> BackendFuture<'_, RecordPage> {
        self.route(from.0, move |boundary| {
            let topic = topic.clone();
            async move {
                if from >= boundary {
                    return self.live.records(from, limit, topic).await;
                }
                let filter = topic.as_ref().map(|it| format!("&topic={}", encoded(it.as_str())));
                let path =
                    format!("/v1/records?from={from}&limit={limit}{}", filter.unwrap_or_default());
                let page: RecordPage = self.history.json(&path).await?;
                // Clients take an empty page for the end of the chain.
                if page.records.is_empty() && page.next > from.0 {
                    return self.records(Sequence(page.next), limit, topic).await;
                }
                Ok(page)
            }
        })
        .boxed()
    }

    fn first_since(&self, from: Sequence, time_ms: u64) -> BackendFuture<'_, Sequence> {
        async move {
            match self.live.first_since(from, time_ms).await {
                Ok(found) if found == from || found > self.live.first()? => return Ok(found),
                Err(error) if error.code() != "pruned" => return Err(error),
                _ => {}
            }
            // A read of recent records must not depend on the reader.
            if from.0 > self.live.chain.sequence()
                || (from >= self.live.first()? && self.is_at_or_after(from, time_ms).await?)
            {
                return Ok(from);
            }
            let path = format!("/v1/records?from={from}&time={time_ms}&limit=1");
            let page = self.history.json::<RecordPage>(&path).await;
            let page = page.inspect_err(|_| self.correct_first(from.0))?;
            if let Some(record) = page.records.first() {
                return Ok(Sequence(record.sequence));
            }
            // All archived records are earlier, but so may be some that only a few nodes hold.
            if self.is_at_or_after(Sequence(page.next), time_ms).await? {
                return Ok(Sequence(page.next));
            }
            Err(gap(self.history.current_range().await?))
        }
        .boxed()
    }

    fn ordered(&self, lane: NodeId, height: Height) -> BackendFuture<'_, Sequence> {
        async move {
            match self.live.ordered(lane, height).await {
                Err(error) if error.code() == "pruned" => {
                    Ok(Sequence(self.archived_vertex(lane, height).await?.sequence))
                }
                result => result,
            }
        }
        .boxed()
    }

    fn vertex(&self, lane: NodeId, height: Height) -> BackendFuture<'_, Option<VertexView>> {
        async move {
            match self.live.vertex(lane, height).await {
                Err(error) if error.code() == "pruned" => {
                    self.archived_vertex(lane, height).await.map(Some)
                }
                result => result,
            }
        }
        .boxed()
    }

    /// Until the reader has responded, no record counts as pruned.
    fn first(&self) -> Result<Sequence, ApiError> {
        let archived = Sequence(self.history.range().map_or(1, |range| range.first));
        let claimed = self.live.first()?.min(archived);
        Ok(self.corrected_first.get().map_or(claimed, |first| claimed.max(*first)))
    }

    fn pruned_error(&self, field: &'static str, first: Sequence) -> ApiError {
        match self.history.range() {
            Some(mut range) => {
                range.first = first.0;
                range.out_of_range(field)
            }
            None => ApiError::pruned(field, first),
        }
    }

    fn unreadable_error(&self, sequence: u64) -> ApiError {
        let lost = self.history.lost();
        let range = lost.ranges().iter().find(|range| range.contains(&sequence));
        range.map_or_else(|| self.live.unreadable_error(sequence), records_lost)
    }

    fn status(&self) -> NodeStatus {
        let status = self.live.status();
        let first = self.history.range().map_or(status.first, |it| it.first.min(status.first));
        NodeStatus { first, ..status }
    }

    fn genesis(&self) -> Result<Vec<u8>, ApiError> {
        self.live.genesis()
    }

    fn epochs(&self, from: Epoch) -> BackendFuture<'_, Vec<EpochStep>> {
        self.live.epochs(from)
    }

    fn newest(&self) -> Result<watch::Receiver<Option<Sequence>>, ApiError> {
        self.live.newest()
    }
}
