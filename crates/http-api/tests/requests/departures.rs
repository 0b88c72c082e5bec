//! Scans whose client leaves before the response.

use super::retries::Unwatched;
use axum::{body::Body, http::Request};
use cretoai_client::api::{NodeStatus, RecordPage, VertexView};
use cretoai_entry::SourceList;
use cretoai_http_api::{
    ApiError, BackendFuture, Found, Located, ReadBackend, Search, cancel_on_drop, read_router,
};
use cretoai_search::{Cancellation, Scan, Scanned};
use cretoai_serve::{Arriving, Limits, Listener};
use cretoai_types::{
    Epoch, EpochStep, Hash, Height, NodeId, Proposal, Receipt, Sequence, SignedGenesis, Topic,
};
use cretoai_verify::extract::{Cursor, Page, Scope};
use futures::{
    FutureExt,
    future::{pending, ready},
};
use std::{num::NonZeroU64, sync::Arc, time::Duration};
use tokio::{
    io::AsyncWriteExt,
    net::TcpStream,
    sync::{mpsc, oneshot, watch},
    time::timeout,
};

/// This only keeps a failing test from hanging.
const TIMEOUT: Duration = Duration::from_secs(60);

/// A backend with one record, whose scans never finish.
struct EndlessScans {
    /// Each scan sends its cancellation, and a channel that closes when the scan is dropped.
    scans: mpsc::UnboundedSender<(Cancellation, oneshot::Receiver<()>)>,
}

fn refuse<'a, T: Send + 'a>() -> BackendFuture<'a, T> {
    ready(Err(ApiError::internal("this backend only scans"))).boxed()
}

impl ReadBackend for EndlessScans {
    fn scan(&self, mut scan: Scan) -> BackendFuture<'_, Scanned> {
        async move {
            // Locals are dropped in reverse order, so the channel closes after the cancellation.
            let (_running, dropped) = oneshot::channel();
            let _cancel = cancel_on_drop(&mut scan.search);
            self.scans.send((scan.search.cancellation, dropped)).unwrap();
            pending::<Result<Scanned, ApiError>>().await
        }
        .boxed()
    }
    fn first(&self) -> Result<Sequence, ApiError> {
        Ok(Sequence(1))
    }
    fn newest(&self) -> Result<watch::Receiver<Option<Sequence>>, ApiError> {
        Ok(watch::channel(Some(Sequence(1))).1)
    }
    fn status(&self) -> NodeStatus {
        NodeStatus::default()
    }
    fn genesis(&self) -> Result<Vec<u8>, ApiError> {
        Ok(Vec::new())
    }
    fn lookup(&self, _: Hash, _: Option<u64>) -> BackendFuture<'_, Located> {
        refuse()
    }
    fn search(&self, _: Search) -> BackendFuture<'_, Found> {
        refuse()
    }
    fn sources(&self, _: Search, _: Option<NonZeroU64>) -> BackendFuture<'_, SourceList> {
        refuse()
    }
    fn receipt(&self, _: Hash) -> BackendFuture<'_, Box<Receipt>> {
        refuse()
    }
    fn proposal(&self, _: Sequence) -> BackendFuture<'_, Option<Proposal>> {
        refuse()
    }
    fn extract_page(&self, _: Scope, _: Cursor) -> BackendFuture<'_, Page> {
        refuse()
    }
    fn older_genesis(&self, _: Hash) -> BackendFuture<'_, Option<SignedGenesis>> {
        refuse()
    }
    fn records(&self, _: Sequence, _: usize, _: Option<Topic>) -> BackendFuture<'_, RecordPage> {
        refuse()
    }
    fn first_since(&self, _: Sequence, _: u64) -> BackendFuture<'_, Sequence> {
        refuse()
    }
    fn ordered(&self, _: NodeId, _: Height) -> BackendFuture<'_, Sequence> {
        refuse()
    }
    fn vertex(&self, _: NodeId, _: Height) -> BackendFuture<'_, Option<VertexView>> {
        refuse()
    }
    fn epochs(&self, _: Epoch) -> BackendFuture<'_, Vec<EpochStep>> {
        refuse()
    }
}

async fn assert_departure_cancels_scan(path: &str) {
    let (sender, mut scans) = mpsc::unbounded_channel();
    let backend: Arc<dyn ReadBackend> = Arc::new(EndlessScans { scans: sender });
    let router = read_router(move |_| Arc::clone(&backend));
    let listener = Listener::bind(([127, 0, 0, 1], 0).into(), "api", Limits::new(8)).await.unwrap();
    let (address, (_open, closing)) = (listener.local_addr().unwrap(), watch::channel(false));
    let service = move |request: Request<Arriving>| router.handle(request.map(Body::new));
    tokio::spawn(async move { listener.serve(service, Arc::new(Unwatched), closing).await });

    let mut client = TcpStream::connect(address).await.unwrap();
    let request = format!("GET {path} HTTP/1.1\r\nHost: localhost\r\n\r\n");
    client.write_all(request.as_bytes()).await.unwrap();
    let (cancellation, dropped) = timeout(TIMEOUT, scans.recv()).await.unwrap().unwrap();
    assert!(!cancellation.is_set());
    drop(client);
    assert!(timeout(TIMEOUT, dropped).await.is_ok(), "the scan outlives its client");
    assert!(cancellation.is_set());
}

#[tokio::test]
async fn count_is_cancelled_after_its_client_closes_the_connection() {
    assert_departure_cancels_scan("/v1/counts").await;
}

#[tokio::test]
async fn page_of_a_count_is_cancelled_after_its_gateway_closes_the_connection() {
    assert_departure_cancels_scan("/v1/scan?goal=counts").await;
}
