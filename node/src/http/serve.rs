//! The node's ports: their bounds, and the metrics of refused callers.

use crate::metrics::{Metrics, Port};
use axum::body::Body;
use cretoai_control::tls::refusal;
use cretoai_http_api::{Hosts, Layered};
use cretoai_serve::{Arriving, Limits, Listener, Watch};
use hyper::Request;
use std::{io, net::SocketAddr, sync::Arc, time::Duration};
use tokio::sync::watch;

pub use cretoai_serve::BindError as ServeError;

/// How long the head of a request for metrics or a probe may take.
const PROBE_HEAD_LIMIT: Duration = Duration::from_secs(2);

/// A bound port that is not served yet.
pub struct Listening {
    listener: Listener,
    port: Port,
    hosts: Hosts,
}

impl Listening {
    /// Binds `address`. `key` names the setting that chose it. One caller's address may keep a
    /// quarter of the `connections` busy.
    ///
    /// # Errors
    /// [`ServeError`].
    pub async fn bind(
        address: SocketAddr,
        key: &'static str,
        port: Port,
        connections: usize,
    ) -> Result<Self, ServeError> {
        let limits = Limits::new(connections);
        let limits = match port {
            // One request to a connection.
            Port::Metrics => Limits { keep_alive: false, head: PROBE_HEAD_LIMIT, ..limits },
            Port::Client => Limits {
                http2_streams: Limits::HTTP2_STREAMS,
                handshake: Limits::CLIENT_HANDSHAKE,
                ..limits
            },
            Port::Control | Port::Quic => limits,
        };
        Self::bind_with(address, key, port, limits).await
    }

    /// Binds `address` with other bounds.
    ///
    /// # Errors
    /// [`ServeError`].
    pub async fn bind_with(
        address: SocketAddr,
        key: &'static str,
        port: Port,
        limits: Limits,
    ) -> Result<Self, ServeError> {
        let listener = Listener::bind(address, key, limits).await?;
        Ok(Self { listener, port, hosts: Hosts::default() })
    }

    /// Demands TLS with this configuration.
    #[must_use]
    pub fn with_tls(mut self, config: rustls::ServerConfig) -> Self {
        self.listener = self.listener.with_tls(config);
        self
    }

    /// Offers TLS with this configuration, beside plain HTTP.
    #[must_use]
    pub fn offer_tls(mut self, config: rustls::ServerConfig) -> Self {
        self.listener = self.listener.offer_tls(config);
        self
    }

    /// Refuses requests for other hosts.
    #[must_use]
    pub fn only_as(mut self, hosts: Hosts) -> Self {
        self.hosts = hosts;
        self
    }

    /// The address of the listener.
    ///
    /// # Errors
    /// When the socket is gone.
    pub fn local_addr(&self) -> io::Result<SocketAddr> {
        self.listener.local_addr()
    }

    /// Serves `router` until `closing` turns true, then gives requests at work some time to finish.
    pub async fn serve(
        self,
        router: impl Into<Layered>,
        metrics: Arc<Metrics>,
        closing: watch::Receiver<bool>,
    ) {
        let counted = Counted { metrics, port: self.port };
        let (hosts, router) = (self.hosts, router.into());
        let service =
            move |request: Request<Arriving>| hosts.handle(&router, request.map(Body::new));
        self.listener.serve(service, Arc::new(counted), closing).await;
    }
}

struct Counted {
    metrics: Arc<Metrics>,
    port: Port,
}

impl Watch for Counted {
    fn open(&self, connections: usize) {
        self.metrics.show_connections(self.port, connections);
    }

    fn refused(&self, reason: &'static str) {
        self.metrics.refused(self.port, reason);
    }

    fn why(&self, error: &io::Error) -> &'static str {
        error.get_ref().and_then(|inner| inner.downcast_ref()).map_or("handshake", refusal)
    }
}
