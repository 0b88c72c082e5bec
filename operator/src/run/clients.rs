//! The operator's clients of the API server, with their timeouts and concurrency limit.

use crate::leader_election::{LeaseTimings, MAX_LEASE_DURATION};
use anyhow::{Context as _, Result};
use kube::{Client, client::ClientBuilder};
use std::time::Duration;
use tower::limit::ConcurrencyLimitLayer;

/// How long connecting to the API server may take.
const CONNECT_LIMIT: Duration = Duration::from_secs(5);
/// How long the API server may take to respond to a request.
pub(super) const REQUEST_TIMEOUT: Duration = Duration::from_secs(15);
/// The most requests that a client has in flight. A reconcile reads some twenty objects at once,
/// and needs a connection for each.
pub(super) const REQUESTS: usize = 64;

/// The clients of the API server. Each has its own connections, so that a stuck one blocks no
/// other.
pub(super) struct Clients {
    /// The client for ordinary requests, which time out.
    pub(super) requests: Client,
    /// The client for watches, which may be silent for long. It has no read timeout, because the
    /// watcher itself ends a watch that is silent for too long.
    pub(super) watches: Client,
    /// The client for leader election.
    pub(super) lease: Client,
}

impl Clients {
    /// Builds the clients from the kubeconfig or the pod's ServiceAccount.
    pub(super) async fn connect() -> Result<Self> {
        let config = kube::Config::infer().await.context(
            "cannot find the API server: there is neither a kubeconfig nor a ServiceAccount",
        )?;
        Self::of(&config, REQUEST_TIMEOUT)
    }

    /// Builds the clients from `config`, with `timeout` for ordinary requests.
    pub(super) fn of(config: &kube::Config, timeout: Duration) -> Result<Self> {
        let build = |read_timeout: Option<Duration>| -> Result<Client> {
            let mut config = config.clone();
            config.connect_timeout = Some(CONNECT_LIMIT);
            config.read_timeout = read_timeout;
            // The time counts from the request, not from when its connection became idle.
            config.reset_reader_on_write = true;
            // Turn off kube's own retries, because the next reconcile retries. The library would
            // repeat an eviction that a disruption budget forbids until the reconcile times out.
            config.default_retry = false;

            let builder = ClientBuilder::try_from(config)
                .context("the configuration of the API server is not usable")?;
            Ok(builder.with_layer(&ConcurrencyLimitLayer::new(REQUESTS)).build())
        };

        Ok(Self {
            requests: build(Some(timeout))?,
            watches: build(None)?,
            // Leader election times out each request itself. This is the longest such timeout, so
            // it never cuts a request short.
            lease: build(Some(LeaseTimings::for_duration(MAX_LEASE_DURATION).request))?,
        })
    }
}
