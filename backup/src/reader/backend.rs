//! The read routes of the API over a bucket.

use super::{Reader, catalog::Catalog, scan::Scan};
use cretoai_client::api::{EvidenceList, NodeStatus, RecordPage, VertexView};
use cretoai_entry::SourceList;
use cretoai_http_api::{Answer, ApiBackend, ApiError, Found, Lookup, Search, Submitted};
use cretoai_types::{
    Epoch, EpochStep, Hash, Height, NodeId, Payload, Proposal, Receipt, Sequence, SignedGenesis,
    Topic,
};
use cretoai_verify::extract::{Cursor, Page, Scope};
use futures::{FutureExt, future::ready};
use std::{num::NonZeroU64, sync::Arc, time::Duration};
use tokio::{runtime::Handle, sync::watch, task::spawn_blocking, time::timeout};

const PERMIT_TIMEOUT: Duration = Duration::from_secs(8);

tokio::task_local! {
    /// The catalog of the current request, whose response names its range.
    pub(super) static CATALOG: Arc<Catalog>;
    /// The end of the validity window, if the current request is the lookup for a retry.
    pub(super) static VALID_UNTIL: Option<u64>;
}

pub(super) struct BucketBackend(pub(super) Arc<Reader>);

fn unsupported<T: Send + 'static>() -> Answer<'static, T> {
    ready(Err(ApiError::no_such_path("reads of archived records"))).boxed()
}

impl BucketBackend {
    fn catalog(&self) -> Result<Arc<Catalog>, ApiError> {
        CATALOG.try_with(Arc::clone).or_else(|_| self.0.catalog())
    }

    fn read<T: Send + 'static>(
        &self,
        read: impl FnOnce(&mut Scan<'_>) -> Result<T, ApiError> + Send + 'static,
    ) -> Answer<'_, T> {
        async move {
            let (reader, catalog) = (Arc::clone(&self.0), self.catalog()?);
            let permit = timeout(PERMIT_TIMEOUT, Arc::clone(&reader.permits).acquire_owned()).await;
            let permit = permit.map_err(|_| ApiError::overloaded("too many reads are queued"))?;
            let result = spawn_blocking(move || {
                let _permit = permit;
                read(&mut Scan::new(&reader, &catalog, &Handle::current()))
            });
            result.await.map_err(|error| ApiError::internal(error.to_string()))?
        }
        .boxed()
    }
}

impl ApiBackend for BucketBackend {
    fn time_ms(&self) -> Result<u64, ApiError> {
        Ok(cretoai_http_api::unix_ms())
    }

    fn is_too_late(&self, _: Payload) -> Answer<'_, bool> {
        unsupported()
    }

    fn submit(&self, _: Payload, _: Duration) -> Answer<'_, Submitted> {
        unsupported()
    }

    fn evidence(&self, _: usize, _: usize) -> Answer<'_, EvidenceList> {
        unsupported()
    }

    fn epochs(&self, _: Epoch) -> Answer<'_, Vec<EpochStep>> {
        unsupported()
    }

    fn search(&self, search: Search) -> Answer<'_, Found> {
        self.read(move |scan| scan.search(&search))
    }

    fn sources(&self, search: Search, interval_ms: Option<NonZeroU64>) -> Answer<'_, SourceList> {
        self.read(move |scan| scan.sources(&search, interval_ms))
    }

    fn lookup(&self, id: Hash) -> Answer<'_, Option<Lookup>> {
        let valid_until_ms = VALID_UNTIL.try_with(|it| *it).ok().flatten();
        self.read(move |scan| {
            Ok(scan.locate(id, valid_until_ms)?.map(|(record, index)| {
                let (leaf, payload) = &record.payloads[index];
                Lookup::Final { place: record.place(leaf), payload: payload.clone() }
            }))
        })
    }

    fn receipt(&self, id: Hash) -> Answer<'_, Box<Receipt>> {
        self.read(move |scan| {
            let (record, index) =
                scan.locate(id, None)?.ok_or_else(|| ApiError::unknown_payload(&id))?;
            scan.receipt(&record, index).map(Box::new)
        })
    }

    fn proposal(&self, sequence: Sequence) -> Answer<'_, Option<Proposal>> {
        self.read(move |scan| Ok(Some(scan.record(sequence.0)?.record.proposal.clone())))
    }

    fn extract_page(&self, scope: Scope, cursor: Cursor) -> Answer<'_, Page> {
        self.read(move |scan| scan.extract_page(&scope, cursor))
    }

    fn older_genesis(&self, chain_id: Hash) -> Answer<'_, Option<SignedGenesis>> {
        self.read(move |scan| Ok(scan.catalog.chain(chain_id).map(|chain| chain.genesis.clone())))
    }

    fn records(
        &self,
        from: Sequence,
        limit: usize,
        topic: Option<Topic>,
    ) -> Answer<'_, RecordPage> {
        self.read(move |scan| scan.records(from.0, limit, topic.as_ref()))
    }

    fn first_since(&self, from: Sequence, time_ms: u64) -> Answer<'_, Sequence> {
        self.read(move |scan| Ok(scan.first_since(time_ms)?.max(from)))
    }

    fn ordered(&self, lane: NodeId, height: Height) -> Answer<'_, Sequence> {
        self.read(move |scan| {
            let sequence = scan.vertex(lane, height)?.map(|vertex| vertex.sequence);
            Ok(Sequence(sequence.unwrap_or(scan.catalog.range.last + 1)))
        })
    }

    fn vertex(&self, lane: NodeId, height: Height) -> Answer<'_, Option<VertexView>> {
        self.read(move |scan| scan.vertex(lane, height))
    }

    fn genesis(&self) -> Result<Vec<u8>, ApiError> {
        let genesis = self.catalog()?.lineage.0.last().map(|chain| chain.genesis.encode());
        genesis.ok_or_else(|| ApiError::internal("the archive has no genesis"))
    }

    fn first(&self) -> Result<Sequence, ApiError> {
        Ok(Sequence(self.catalog()?.range.first))
    }

    fn pruned(&self) -> Result<Option<Sequence>, ApiError> {
        Ok(Some(self.first()?).filter(|first| first.0 > 1))
    }

    fn newest(&self) -> Result<watch::Receiver<Option<Sequence>>, ApiError> {
        Ok(watch::channel(Some(Sequence(self.catalog()?.range.last))).1)
    }

    fn status(&self) -> NodeStatus {
        let status =
            NodeStatus { version: env!("CARGO_PKG_VERSION").into(), ..NodeStatus::default() };
        match self.catalog().map(|catalog| catalog.range) {
            Ok(range) => NodeStatus {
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
