//! The read routes of the API over a bucket.

use super::{
    Reader,
    error::{api_error, describe},
    range_of,
};
use cretoai_bucket::commands::expire::epoch_ends;
use cretoai_client::api::{NodeStatus, RecordPage, VertexView};
use cretoai_entry::SourceList;
use cretoai_erasure::Masks;
use cretoai_history::{Catalog, ReadError, Scan};
use cretoai_http_api::{
    ApiError, BackendFuture, EPOCHS_BYTES, Found, Located, Lookup, ReadBackend, Search,
    cancel_on_drop, epoch_page, unknown_payload,
};
use cretoai_ledger::{Receipted, RecordData, is_hidden};
use cretoai_search::Scanned;
use cretoai_serve::{CancelOnDrop, drop_after_half_close};
use cretoai_types::{
    CheckpointState, Epoch, EpochStep, Hash, Height, NodeId, Proposal, Receipt, Sequence,
    SignedGenesis, Topic,
};
use cretoai_verify::{
    anchor::RecordHeader,
    extract::{Cursor, Page, Scope},
};
use futures::{FutureExt, future::ready};
use std::{
    num::NonZeroU64,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};
use tokio::{runtime::Handle, sync::watch, task::spawn_blocking, time::timeout};

const PERMIT_TIMEOUT: Duration = Duration::from_secs(8);
/// The time for which a read waits for a catalog that avoids the damage which it has met.
const REFRESH_TIMEOUT: Duration = Duration::from_secs(2);

const fn is_new_damage(error: &ReadError) -> bool {
    matches!(error, ReadError::Object { is_new_damage: true, .. })
}

/// The backend of one request.
#[derive(Clone)]
pub(super) struct BucketBackend {
    pub(super) reader: Arc<Reader>,
    /// The catalog whose range the response names. Without one, each read takes the current one.
    pub(super) pinned: Option<Arc<Catalog>>,
    /// The end of the validity window, if the request is the lookup for a retry.
    pub(super) valid_until_ms: Option<u64>,
}

impl BucketBackend {
    pub(super) const fn new(reader: Arc<Reader>) -> Self {
        Self { reader, pinned: None, valid_until_ms: None }
    }

    fn catalog(&self) -> Result<Arc<Catalog>, ApiError> {
        match (&self.pinned, self.reader.catalog()) {
            // A long response must obey an order that has arrived since it began. After a failed
            // refresh, the orders are unknown.
            (Some(pinned), Ok(current)) if pinned.masks == current.masks => Ok(Arc::clone(pinned)),
            (_, current) => current,
        }
    }

    /// Runs `read`, and once more if it meets damage, because another object may have the records.
    fn read<T: Send + 'static>(
        &self,
        read: impl Fn(Scan<'_>) -> Result<T, ReadError> + Send + Sync + 'static,
    ) -> BackendFuture<'_, T> {
        async move {
            // A gateway closes its connection only if it no longer waits.
            drop_after_half_close(Duration::ZERO);
            let (read, catalog) = (Arc::new(read), self.catalog()?);
            let mut result = self.read_in(Arc::clone(&catalog), Arc::clone(&read)).await?;
            if result.as_ref().is_err_and(is_new_damage)
                && cretoai_bucket::guard!(ReaderTriesOtherCopy)
                && let Some(refreshed) = self.refreshed(&catalog).await
            {
                result = self.read_in(refreshed, read).await?;
            }
            result.map_err(|error| {
                self.reader.errors.fetch_add(is_new_damage(&error).into(), Ordering::Relaxed);
                api_error(range_of(&catalog), &error)
            })
        }
        .boxed()
    }

    async fn read_in<T: Send + 'static>(
        &self,
        catalog: Arc<Catalog>,
        read: Arc<impl Fn(Scan<'_>) -> Result<T, ReadError> + Send + Sync + 'static>,
    ) -> Result<Result<T, ReadError>, ApiError> {
        let reader = Arc::clone(&self.reader);
        let permit = timeout(PERMIT_TIMEOUT, Arc::clone(&reader.permits).acquire_owned()).await;
        let permit = permit.map_err(|_| ApiError::overloaded("too many reads are queued"))?;
        let cancel = CancelOnDrop::default();
        let is_cancelled = cancel.flag();
        let result = spawn_blocking(move || {
            let (_permit, runtime) = (permit, Handle::current());
            let scan = Scan::new(&reader.archive, &catalog, &runtime);
            read(scan.cancelled_by(is_cancelled)).inspect_err(|error| {
                reader.is_stale.fetch_or(error.is_local(), Ordering::Relaxed);
                // This also runs if the client has left. New damage counts only if its retry fails.
                if !is_new_damage(error)
                    && !matches!(error, ReadError::OutOfRange(_) | ReadError::Lost { .. })
                {
                    reader.errors.fetch_add(1, Ordering::Relaxed);
                }
            })
        });
        result.await.map_err(|error| ApiError::internal(error.to_string()))
    }

    /// Returns a new catalog, unless its range differs from the one that the response names.
    async fn refreshed(&self, old: &Catalog) -> Option<Arc<Catalog>> {
        let reader = Arc::clone(&self.reader);
        // The refresh must finish even if this request ends.
        let refresh = tokio::spawn(async move { reader.refresh().await });
        timeout(REFRESH_TIMEOUT, refresh).await.ok()?.ok()?;
        self.reader.catalog().ok().filter(|new| new.range == old.range)
    }
}

impl ReadBackend for BucketBackend {
    fn search(&self, mut search: Search) -> BackendFuture<'_, Found> {
        async move {
            let _cancel = cancel_on_drop(&mut search);
            self.read(move |scan| cretoai_ledger::search(&scan.by_blocks(), &search)).await
        }
        .boxed()
    }

    fn scan(&self, mut request: cretoai_search::Scan) -> BackendFuture<'_, Scanned> {
        async move {
            let _cancel = cancel_on_drop(&mut request.search);
            self.read(move |scan| cretoai_ledger::scan(&scan.by_blocks(), &request)).await
        }
        .boxed()
    }

    fn archived_before(&self) -> u64 {
        u64::MAX
    }

    fn sources(
        &self,
        mut search: Search,
        interval_ms: Option<NonZeroU64>,
    ) -> BackendFuture<'_, SourceList> {
        async move {
            let _cancel = cancel_on_drop(&mut search);
            self.read(move |scan| cretoai_ledger::count_sources(&scan, &search, interval_ms)).await
        }
        .boxed()
    }

    fn lookup(&self, id: Hash, valid_until_ms: Option<u64>) -> BackendFuture<'_, Located> {
        let validity = valid_until_ms.or(self.valid_until_ms);
        async move {
            let found = self.read(move |scan| {
                let masks = scan.masks();
                let found =
                    cretoai_ledger::lookup(&scan.by_blocks().within_validity(validity), &id)?;
                Ok(found.map(|(place, payload)| {
                    if is_hidden(masks, &place, &payload) {
                        Lookup::Void(place)
                    } else {
                        Lookup::Final { place, payload }
                    }
                }))
            });
            Ok(match found.await? {
                Some(found) => Located::Found(found),
                None => Located::Absent(unknown_payload(self, &id)),
            })
        }
        .boxed()
    }

    fn masks(&self, _: Sequence) -> BackendFuture<'_, Arc<Masks>> {
        ready(self.catalog().map(|catalog| Arc::clone(&catalog.masks))).boxed()
    }

    fn receipt(&self, id: Hash) -> BackendFuture<'_, Box<Receipt>> {
        let receipt = self.read(move |scan| match cretoai_ledger::receipt(&scan, &id)? {
            Receipted::Ready(receipt) => Ok(Some(receipt)),
            Receipted::Unknown => Ok(None),
            Receipted::NotYet(sequence) => Err(ReadError::Uncertified(sequence.0)),
        });
        async move { receipt.await?.ok_or_else(|| ApiError::unknown_payload(&id)) }.boxed()
    }

    fn proposal(&self, sequence: Sequence) -> BackendFuture<'_, Option<Proposal>> {
        self.read(move |scan| Ok(Some(scan.read(sequence.0)?.head().record.proposal.clone())))
    }

    fn extract_page(&self, scope: Scope, cursor: Cursor) -> BackendFuture<'_, Page> {
        self.read(move |scan| {
            let page = cretoai_ledger::extract_page(&scan, scan.masks(), &scope, cursor)?;
            page.ok_or(ReadError::OutOfRange(cursor.sequence.0))
        })
    }

    fn older_genesis(&self, chain_id: Hash) -> BackendFuture<'_, Option<SignedGenesis>> {
        ready(self.catalog().map(|catalog| Some(catalog.chain(chain_id)?.genesis.clone()))).boxed()
    }

    fn older_epochs(
        &self,
        chain_id: Hash,
        from: Epoch,
    ) -> BackendFuture<'_, Option<Vec<EpochStep>>> {
        let page = self.catalog().map(|catalog| {
            Some(epoch_page(catalog.chain(chain_id)?.epochs.iter(), from, EPOCHS_BYTES))
        });
        ready(page).boxed()
    }

    fn epoch_end_record(
        &self,
        chain_id: Hash,
        end: CheckpointState,
    ) -> BackendFuture<'_, Option<RecordHeader>> {
        async move {
            let (catalog, epoch, sequence) = (self.catalog()?, end.epoch, end.sequence);
            let headers = if sequence.0 >= catalog.range.first {
                self.read(move |scan| {
                    Ok(vec![RecordHeader::of(epoch, scan.read(sequence.0)?.head().record)])
                })
                .await?
            } else {
                let kept = epoch_ends::kept(self.reader.archive.repository(), &catalog.lineage);
                kept.await.map_err(|error| describe("the cutoff", &error))?
            };
            Ok(headers.into_iter().find(|header| header.leads_to(chain_id, &end)))
        }
        .boxed()
    }

    fn epochs(&self, from: Epoch) -> BackendFuture<'_, Vec<EpochStep>> {
        let page = self.catalog().map(|catalog| {
            epoch_page(
                catalog.lineage.0.last().into_iter().flat_map(|chain| &chain.epochs),
                from,
                EPOCHS_BYTES,
            )
        });
        ready(page).boxed()
    }

    fn records(
        &self,
        from: Sequence,
        limit: usize,
        topic: Option<Topic>,
    ) -> BackendFuture<'_, RecordPage> {
        self.read(move |scan| scan.records(from, limit, topic.as_ref()))
    }

    fn first_since(&self, from: Sequence, time_ms: u64) -> BackendFuture<'_, Sequence> {
        self.read(move |scan| Ok(scan.by_blocks().first_since(time_ms)?.max(from)))
    }

    fn ordered(&self, lane: NodeId, height: Height) -> BackendFuture<'_, Sequence> {
        async move {
            let end = self.catalog()?.range.last + 1;
            Ok(Sequence(self.vertex(lane, height).await?.map_or(end, |vertex| vertex.sequence)))
        }
        .boxed()
    }

    fn vertex(&self, lane: NodeId, height: Height) -> BackendFuture<'_, Option<VertexView>> {
        self.read(move |scan| {
            Ok(scan.vertex(lane, height)?.map(|found| found.into_view(lane, height)))
        })
    }

    fn genesis(&self) -> Result<Vec<u8>, ApiError> {
        let genesis = self.catalog()?.lineage.0.last().map(|chain| chain.genesis.encode());
        genesis.ok_or_else(|| ApiError::internal("the archive has no genesis"))
    }

    fn first(&self) -> Result<Sequence, ApiError> {
        Ok(Sequence(self.catalog()?.range.first))
    }

    fn newest(&self) -> Result<watch::Receiver<Option<Sequence>>, ApiError> {
        Ok(watch::channel(Some(Sequence(self.catalog()?.range.last))).1)
    }

    fn status(&self) -> NodeStatus {
        let status =
            NodeStatus { version: env!("CARGO_PKG_VERSION").into(), ..NodeStatus::default() };
        match self.catalog().map(|catalog| (catalog.range, catalog.problem.clone())) {
            Ok((range, problem)) => NodeStatus {
                waiting_for: problem.unwrap_or_default(),
                chain_id: Some(range.chain_id.to_string()),
                first: range.first,
                sequence: range.last,
                chain_hash: range.chain_hash.to_string(),
                ready: true,
                ..status
            },
            Err(error) => NodeStatus {
                waiting_for: cretoai_client::api::Problem::from(&error).detail,
                ..status
            },
        }
    }
}
