//! Clients of the API server, with their timeouts and concurrency limit.

use crate::leader_election::{LONGEST, LeaseTimings};
use anyhow::{Context as _, Result};
use kube::{Client, client::ClientBuilder};
use std::time::Duration;
use tower::limit::ConcurrencyLimitLayer;

/// How long connecting to the API server may take.
const CONNECT_LIMIT: Duration = Duration::from_secs(5);
/// How long the API server may take to answer a request.
pub(super) const REQUEST_LIMIT: Duration = Duration::from_secs(15);
/// How many requests the API server has at once. A pass reads some twenty objects together, and
/// needs a connection for each.
pub(super) const REQUESTS: usize = 64;

/// The ways to the API server. Each has connections of its own, so that a stuck one costs no other.
pub(super) struct Clients {
    /// For everything that is asked once: an answer comes in time or counts as lost.
    pub(super) requests: Client,
    /// For watches, which are silent for long; the watcher itself ends one that is silent too long.
    pub(super) watches: Client,
    /// For the lease alone.
    pub(super) lease: Client,
}

impl Clients {
    pub(super) async fn connect() -> Result<Self> {
        let config = kube::Config::infer().await.context(
            "cannot find the API server: there is neither a kubeconfig nor a ServiceAccount",
        )?;
        Self::of(&config, REQUEST_LIMIT)
    }

    pub(super) fn of(config: &kube::Config, limit: Duration) -> Result<Self> {
        let with = |read_timeout: Option<Duration>| -> Result<Client> {
            let mut config = config.clone();
            config.connect_timeout = Some(CONNECT_LIMIT);
            config.read_timeout = read_timeout;
            // The time counts from the request, not from when its connection became idle.
            config.reset_reader_on_write = true;
            // The next pass tries again. The library would repeat an eviction that a disruption
            // budget forbids until the pass is over.
            config.default_retry = false;
            let builder = ClientBuilder::try_from(config)
                .context("the configuration of the API server is not usable")?;
            Ok(builder.with_layer(&ConcurrencyLimitLayer::new(REQUESTS)).build())
        };
        Ok(Self {
            requests: with(Some(limit))?,
            watches: with(None)?,
            lease: with(Some(LeaseTimings::for_duration(LONGEST).request))?,
        })
    }
}
