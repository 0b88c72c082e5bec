//! The monitor's Prometheus metrics. A conflict ends the process, so alert on their absence too.

use anyhow::Result;
use bytes::Bytes;
use cretoai_serve::{Limits, Listener, Watch};
use cretoai_verify::anchor::Observation;
use http::{HeaderValue, Response, header::CONTENT_TYPE};
use http_body_util::Full;
use std::{
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
};

#[derive(Default)]
pub(super) struct Metrics {
    seen: AtomicU64,
    sequence: AtomicU64,
    failures: AtomicU64,
}

impl Watch for Metrics {
    fn refused(&self, _: &'static str) {}
}

impl Metrics {
    pub(super) fn anchored(&self, line: &Observation) {
        self.seen.store(line.seen_ms / 1000, Relaxed);
        self.sequence.store(line.anchor.sequence.0, Relaxed);
    }

    pub(super) fn failed(&self) {
        self.failures.fetch_add(1, Relaxed);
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
        let listener = Listener::bind(address, "--metrics", Limits::new(64)).await?;
        tokio::spawn(async move {
            let (_open, closing) = tokio::sync::watch::channel(false);
            let metrics = Arc::clone(&self);
            listener.serve(move |_| std::future::ready(metrics.response()), self, closing).await;
        });
        Ok(())
    }
}
