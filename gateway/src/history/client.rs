//! Requests to the history reader, and the check that its archive joins the live chain.

use super::masks::MaskUnion;
use crate::quorum::{backend::QuorumBackend, lookup::request_within};
use cretoai_client::{Answer, Error, Server};
use cretoai_control::{keys::SecretKey, tls::Expect};
use cretoai_erasure::{COUNT_HEADER, Masks, OrderList};
use cretoai_http_api::{
    ACCEPT_UNEVALUATED, ApiError, ReadBackend,
    history::{HistoryFault, HistoryRange, LostRanges},
};
use cretoai_types::Sequence;
use prometheus::IntGauge;
use serde::de::DeserializeOwned;
use std::{
    fmt::Display,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};
use tokio::sync::watch;

/// How long a client that has closed its direction, or has left, keeps the reader busy.
const HALF_CLOSE_GRACE: Duration = Duration::from_millis(1_500);
const TIMEOUT: Duration = Duration::from_secs(60);
/// A page of recent entries waits for the masks, so a reader that hangs must not hold it up.
const MASKS_TIMEOUT: Duration = Duration::from_secs(1);
const POLL_INTERVAL: Duration = Duration::from_secs(10);

pub(crate) struct HistoryClient {
    server: Server,
    live: Arc<QuorumBackend>,
    /// The number of requests that have been sent to the reader.
    requests: AtomicU64,
    archive: watch::Sender<ArchiveState>,
    /// The masks of the archive's erasure orders, as they were last fetched.
    masks: watch::Sender<Arc<Masks>>,
    pub(super) union: MaskUnion,
}

/// What the reader has last reported of an archive that joins the live chain.
#[derive(Default)]
struct ArchiveState {
    /// The number of the request that got this report. Responses can arrive out of order, and an
    /// earlier one must not bring back expired records or forget an erasure order.
    request: u64,
    range: Option<HistoryRange>,
    /// The accepted losses.
    lost: LostRanges,
    order_count: usize,
}

pub(super) fn unavailable(why: impl Display) -> ApiError {
    HistoryFault::Unavailable.error(format!("the history reader failed: {why}"))
}

/// The number of erasure orders that the reader had when it made a response.
fn order_count(response: &Answer) -> Result<usize, ApiError> {
    response.header(COUNT_HEADER).map_or(Ok(0), str::parse).map_err(unavailable)
}

impl HistoryClient {
    /// Both sides prove the same `key`.
    pub(crate) fn new(url: &str, key: &SecretKey, live: Arc<QuorumBackend>) -> Result<Self, Error> {
        let server = Server::known(url, key, Expect::Key(key.public_key().clone()))?;
        Ok(Self {
            server,
            live,
            requests: AtomicU64::new(0),
            archive: watch::Sender::default(),
            masks: watch::Sender::default(),
            union: MaskUnion::default(),
        })
    }

    pub(super) fn range(&self) -> Option<HistoryRange> {
        self.archive.borrow().range
    }

    pub(super) fn lost(&self) -> LostRanges {
        self.archive.borrow().lost.clone()
    }

    /// Returns the masks of the archive's orders, which include all before `boundary`.
    pub(super) async fn masks(&self, boundary: Sequence) -> Result<Arc<Masks>, ApiError> {
        if self.range().is_none_or(|range| range.last + 1 < boundary.0) {
            let refreshed = tokio::time::timeout(MASKS_TIMEOUT, self.current_range()).await;
            refreshed.map_err(unavailable)??;
        }
        let count = self.archive.borrow().order_count;
        self.masks_with(count).await
    }

    /// Returns the masks that the reader had applied to a response.
    pub(super) async fn masks_of(&self, response: &Answer) -> Result<Arc<Masks>, ApiError> {
        let count = order_count(response)?;
        let masks = self.masks_with(count).await?;
        if masks.orders().len() != count {
            return Err(unavailable("its erasure orders have changed").retry_after_ms(1_000));
        }
        Ok(masks)
    }

    /// Returns the cached masks if they have `count` orders, and otherwise the reader's current ones.
    async fn masks_with(&self, count: usize) -> Result<Arc<Masks>, ApiError> {
        let masks = Arc::clone(&self.masks.borrow());
        if count == masks.orders().len() {
            return Ok(masks);
        }
        let list =
            tokio::time::timeout(MASKS_TIMEOUT, self.json::<OrderList>(cretoai_erasure::PATH));
        let masks = Arc::new(Masks::from_iter(list.await.map_err(unavailable)??.orders));
        self.masks.send_replace(Arc::clone(&masks));
        Ok(masks)
    }

    /// Asks the reader for the range of its archive.
    pub(super) async fn current_range(&self) -> Result<HistoryRange, ApiError> {
        self.get("/v1/status").await?;
        self.range().ok_or_else(|| unavailable("it named no range"))
    }

    /// Keeps the range and the gauge current until it is dropped.
    pub(crate) async fn follow(self: Arc<Self>, available: IntGauge) {
        loop {
            if self.live.newest().is_err() {
                tokio::time::sleep(POLL_INTERVAL / 100).await;
                continue;
            }
            let checked = self.get("/v1/status").await;
            available.set(checked.is_ok().into());
            if let Err(error) = checked {
                tracing::warn!(?error, "pruned records cannot be served");
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    pub(super) async fn json<T: DeserializeOwned>(&self, path: &str) -> Result<T, ApiError> {
        self.get(path).await?.json().map_err(unavailable)
    }

    /// A response from an archive that has all records up to the nodes' first.
    pub(super) async fn get(&self, path: &str) -> Result<Answer, ApiError> {
        self.get_within(path, None).await
    }

    /// As [`Self::get`]. A lookup reads only the validity window that ends at `valid_until_ms`.
    pub(super) async fn get_within(
        &self,
        path: &str,
        valid_until_ms: Option<u64>,
    ) -> Result<Answer, ApiError> {
        cretoai_serve::drop_after_half_close(HALF_CLOSE_GRACE);
        let needed = self.live.first()?.0 - 1;
        let request = request_within(path, valid_until_ms).header(ACCEPT_UNEVALUATED, "true");
        let request = request.header(HistoryRange::NEEDED, needed).body(bytes::Bytes::new());
        let request_number = self.requests.fetch_add(1, Ordering::Relaxed) + 1;
        let response = self.server.call(request.map_err(unavailable)?, TIMEOUT).await;
        let response = response.map_err(unavailable)?;
        let problem = response.problem();
        if let Some(problem) = &problem
            && let Some(fault) = HistoryFault::of(&problem.code)
        {
            return Err(fault.error(&problem.detail));
        }
        let range = response.header(HistoryRange::HEADER).and_then(HistoryRange::parse);
        let range = range.ok_or_else(|| unavailable(response.message()))?;
        if range.last < needed {
            return Err(gap(range));
        }
        if self.range() != Some(range) {
            let joins = match self.joins(range).await {
                // The nodes' first record is known now.
                Err(error) if error.code() == "pruned" => self.joins(range).await,
                joins => joins,
            };
            if !joins.map_err(|error| if error.code() == "pruned" { gap(range) } else { error })? {
                let detail =
                    format!("the validators have another record {} than the archive", range.last);
                return Err(HistoryFault::Forked.error(detail));
            }
        }

        let reported = ArchiveState {
            request: request_number,
            range: Some(range),
            lost: LostRanges::parse(response.header(LostRanges::HEADER).unwrap_or("")),
            order_count: order_count(&response)?,
        };
        self.archive.send_modify(|known| {
            if reported.request > known.request {
                *known = reported;
            }
        });

        match problem {
            Some(problem) if problem.code == "records_lost" => {
                let error = ApiError::new(response.status, "records_lost", problem.detail);
                Err(error.fix("read the records before or after them"))
            }
            Some(it) if ["pruned", "records_expired"].contains(&&*it.code) => {
                Err(range.out_of_range("from"))
            }
            _ => Ok(response),
        }
    }

    async fn joins(&self, range: HistoryRange) -> Result<bool, ApiError> {
        let (chain, last) = (&self.live.chain, Sequence(range.last));
        // The genesis commits to the records before a restore, and the reader has checked them.
        if range.chain_id != chain.id || last == chain.genesis.opening() {
            return Ok(range.chain_id == chain.id);
        }
        if last < chain.first() {
            let next = self.live.proposal(last.next()).await?;
            return Ok(next.is_some_and(|next| next.prev == range.chain_hash));
        }
        let record = self.live.records(last, 1, None).await?.records.pop();
        let record = record.ok_or_else(|| unavailable("its archive is ahead of the validators"))?;
        Ok(record.chain_hash == range.chain_hash.to_string())
    }
}

pub(super) fn gap(range: HistoryRange) -> ApiError {
    HistoryFault::Gap.error(format!(
        "the archive ends at record {}, and the nodes have pruned later ones",
        range.last
    ))
}
