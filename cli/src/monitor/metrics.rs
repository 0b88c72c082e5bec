//! The monitor's Prometheus metrics. A conflict ends the process, so alert on their absence too.

use anyhow::{Context, Result};
use bytes::Bytes;
use cretoai_verify::anchor::Observation;
use http_body_util::Full;
use hyper::{
    Response,
    header::{CONTENT_TYPE, HeaderValue},
    server::conn::http1,
    service::service_fn,
};
use hyper_util::rt::TokioIo;
use std::{
    convert::Infallible,
    future::ready,
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};
use tokio::{
    net::TcpListener,
    sync::Semaphore,
    time::{sleep, timeout},
};

const TIMEOUT: Duration = Duration::from_secs(5);
static CONNECTIONS: Semaphore = Semaphore::const_new(16);

#[derive(Default)]
pub(super) struct Metrics {
    seen: AtomicU64,
    sequence: AtomicU64,
    failures: AtomicU64,
    clock_warnings: AtomicU64,
}

impl Metrics {
    pub(super) fn anchored(&self, line: &Observation) {
        self.seen.store(line.seen_ms / 1000, Relaxed);
        self.sequence.store(line.anchor.sequence.0, Relaxed);
    }

    pub(super) fn failed(&self) {
        self.failures.fetch_add(1, Relaxed);
    }

    pub(super) fn doubted(&self) {
        self.clock_warnings.fetch_add(1, Relaxed);
    }

    fn response(&self) -> Response<Full<Bytes>> {
        let metrics = [
            (
                "last_anchor_timestamp_seconds",
                "gauge",
                "When the last anchor was taken.",
                &self.seen,
            ),
            ("sequence", "gauge", "The sequence of the last anchor.", &self.sequence),
            ("failures_total", "counter", "Polls that gave no anchor.", &self.failures),
            (
                "clock_warnings_total",
                "counter",
                "Anchors whose date disagreed with the monitor's clock.",
                &self.clock_warnings,
            ),
        ];
        let text = metrics.map(|(name, kind, help, value)| {
            let (name, value) = (format!("creto_monitor_{name}"), value.load(Relaxed));
            format!("# HELP {name} {help}\n# TYPE {name} {kind}\n{name} {value}\n")
        });
        let mut response = Response::new(Full::from(text.concat()));
        let media_type = HeaderValue::from_static("text/plain; version=0.0.4");
        response.headers_mut().insert(CONTENT_TYPE, media_type);
        response
    }

    /// Serves in the background until the process ends.
    pub(super) async fn serve(self: Arc<Self>, address: SocketAddr) -> Result<()> {
        let listener = TcpListener::bind(address).await.context("--metrics")?;
        tokio::spawn(async move {
            while let Ok(permit) = CONNECTIONS.acquire().await {
                let Ok((stream, _)) = listener.accept().await else {
                    sleep(TIMEOUT).await;
                    continue;
                };
                let metrics = Arc::clone(&self);
                let service = service_fn(move |_| ready(Ok::<_, Infallible>(metrics.response())));
                let connection = http1::Builder::new()
                    .keep_alive(false)
                    .serve_connection(TokioIo::new(stream), service);
                tokio::spawn(async move { drop((timeout(TIMEOUT, connection).await, permit)) });
            }
        });
        Ok(())
    }
}
