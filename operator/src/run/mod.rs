//! The life cycle of the operator's process.
//!
//! [`run`] serves the probes, waits for the CretoCluster CRD and then for the leader lease, and
//! runs the controllers until a signal arrives or the lease is lost.
//!
//! The lease is a Kubernetes Lease that one operator pod holds at a time. A scope is a namespace to
//! watch, or `None` for all of them.

mod args;
mod clients;
mod watches;

pub use args::Arguments;

use crate::{
    cluster::context::Context,
    health::Health,
    leader_election::{Candidate, LeaseTimings},
    metrics::Metrics,
    names::MANAGER,
    nodes::Network,
    server,
    spec::Settings,
};
use anyhow::{Context as _, Result, bail};
use clients::Clients;
use cretoai_crds::CretoCluster;
use futures::future::{join, join_all};
use kube::{Api, Client, api::ListParams, runtime::events::Reporter};
use std::{sync::Arc, time::Duration};
use tokio::{
    net::TcpListener,
    signal::unix::{SignalKind, signal},
    sync::watch,
};
use tracing::{error, info, warn};
use watches::{control, in_scope, run_backup_controller};

/// The port of /health, /ready and /metrics.
const PORT: u16 = 8080;
/// How often the CretoClusters are counted.
const COUNT_INTERVAL: Duration = Duration::from_secs(30);

/// Runs the operator until SIGTERM or SIGINT, or until the lease is lost.
///
/// # Errors
/// If it cannot start, or has lost the lease. The kubelet then restarts it.
pub async fn run(arguments: Arguments) -> Result<()> {
    let stop = stop_signal()?;
    if arguments.test_timing {
        warn!("--test-timing shortens the wait between restarts; do not use it in production");
    }

    let metrics = Metrics::new()?;
    let health = Health::new(metrics.clone());
    let listen = arguments.listen.unwrap_or_else(|| (arguments.listen_ip(), PORT).into());
    let listener = TcpListener::bind(listen)
        .await
        .with_context(|| format!("cannot listen at --listen {listen}"))?;
    let serving = tokio::spawn(server::serve(
        listener,
        metrics.clone(),
        health.clone(),
        stopped(stop.clone()),
    ));

    let clients = Clients::connect().await?;
    let scopes = arguments.scopes().into_iter();
    let clusters: Vec<Api<CretoCluster>> =
        scopes.map(|scope| in_scope(&clients.requests, scope)).collect();
    tokio::select! {
        () = wait_for_crd(&clusters) => health.started(),
        () = stopped(stop.clone()) => return Ok(()),
    }

    let result = lead(&arguments, &clients, &clusters, metrics, &health, stop).await;
    serving.abort();
    result
}

/// Counts the CretoClusters, including those that cannot be parsed.
///
/// A namespace that cannot be listed, such as a deleted one, is skipped. Returns `None` if no
/// namespace can be listed.
async fn count(clusters: &[Api<CretoCluster>]) -> Option<usize> {
    let mut total: Option<usize> = None;
    for scope in clusters {
        // Fetch one item only. The API server reports how many more there are.
        match scope.list_metadata(&ListParams::default().limit(1)).await {
            Ok(list) => {
                let more = list.metadata.remaining_item_count;
                let more = more.and_then(|more| usize::try_from(more).ok()).unwrap_or_default();
                let found = list.items.len().saturating_add(more);
                total = Some(total.unwrap_or_default().saturating_add(found));
            }
            Err(error) => {
                let advice = match &error {
                    kube::Error::Api(status) if status.code == 404 => {
                        "is the chart creto-crds installed?"
                    }
                    kube::Error::Api(status) if status.code == 403 => {
                        "is the operator's role bound?"
                    }
                    _ => "is the API server available?",
                };
                warn!(%error, "cannot list CretoClusters; {advice} retrying");
            }
        }
    }
    total
}

/// Waits until the API server can list CretoClusters.
async fn wait_for_crd(clusters: &[Api<CretoCluster>]) {
    while count(clusters).await.is_none() {
        tokio::time::sleep(Duration::from_secs(2)).await;
    }
}

/// Periodically counts the CretoClusters, independently of the watches, so that a broken watch is
/// noticed: the liveness probe fails if clusters exist and none is reconciled. It never returns.
///
/// It also refreshes the gauges of unhealthy clusters, which no reconcile does once the last
/// CretoCluster is gone.
async fn count_periodically(clusters: &[Api<CretoCluster>], context: &Context) {
    loop {
        // Despite their name, these two calls set gauges, from what the reconciles keep in memory.
        context.checks.count(&context.metrics);
        context.states.count(&context.metrics);
        if let Some(count) = count(clusters).await {
            context.health.clusters(count);
        }
        tokio::time::sleep(COUNT_INTERVAL).await;
    }
}

/// Waits for the lease, and runs the controllers while it is held.
async fn lead(
    arguments: &Arguments,
    clients: &Clients,
    clusters: &[Api<CretoCluster>],
    metrics: Metrics,
    health: &Health,
    stop: watch::Receiver<bool>,
) -> Result<()> {
    let identity = arguments
        .identity
        .clone()
        .unwrap_or_else(|| format!("{MANAGER}-{:016x}", rand::random::<u64>()));
    let leases = Api::namespaced(clients.lease.clone(), &arguments.lease_namespace);
    let timings = LeaseTimings::for_duration(Duration::from_secs(arguments.lease_seconds));
    let context = context(arguments, &clients.requests, metrics, health.clone());
    let candidate = Candidate::new(leases, identity.clone(), timings, context.clock.clone());

    info!(identity, "waiting for the lease");
    let Some(since) = candidate.acquire_unless(stopped(stop.clone())).await else { return Ok(()) };
    info!(identity, "leads");
    health.leads(true);

    // Renew in a separate task, so that no reconcile delays the renewal.
    let leader = candidate.clone();
    let mut renewal = tokio::spawn(async move { leader.keep(since).await });

    // Each namespace has watches of its own, so that a failure in one does not delay the others.
    let controllers = join_all(arguments.scopes().into_iter().map(|scope| {
        let clusters =
            control(scope, &clients.watches, Arc::clone(&context), stopped(stop.clone()));
        let backups = run_backup_controller(
            scope,
            &clients.watches,
            Arc::clone(&context),
            stopped(stop.clone()),
        );
        join(clusters, backups)
    }));
    // The controllers end after a signal, once their running reconciles have finished. If the lease
    // is lost, they are dropped at once, because another operator may take over.
    let lost = tokio::select! {
        _ = controllers => None,
        () = count_periodically(clusters, &context) => None,
        lost = &mut renewal => Some(lost.context("the task that keeps the lease ended")?),
    };

    health.leads(false);
    renewal.abort();
    if let Some(lost) = lost {
        error!(%lost, "leadership lost");
        bail!("leadership lost: {lost}");
    }
    candidate.release().await;
    Ok(())
}

/// Builds the context that all reconciles share.
fn context(
    arguments: &Arguments,
    client: &Client,
    metrics: Metrics,
    health: Health,
) -> Arc<Context> {
    let settings = Settings {
        node_image: arguments.node_image.clone(),
        gateway_image: arguments.gateway_image.clone(),
        operator_namespace: arguments.lease_namespace.clone(),
        platform_users: arguments.platform_users,
        listen_ip: arguments.listen_ip(),
        timing: arguments.timing(),
    };
    let reporter = Reporter { controller: MANAGER.into(), instance: arguments.identity.clone() };
    Arc::new(Context::new(client.clone(), settings, Arc::new(Network), reporter, metrics, health))
}

/// Returns a flag that becomes true at SIGTERM or SIGINT.
fn stop_signal() -> Result<watch::Receiver<bool>> {
    let (sender, receiver) = watch::channel(false);
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;

    tokio::spawn(async move {
        tokio::select! {
            _ = terminate.recv() => {}
            _ = interrupt.recv() => {}
        }
        info!("stops");
        sender.send_replace(true);
        // Keep the sender alive, so that late receivers still see the flag.
        sender.closed().await;
    });
    Ok(receiver)
}

/// Waits until the flag `stop` is set.
async fn stopped(mut stop: watch::Receiver<bool>) {
    // An error means that nobody can set the flag any more, so the process is about to end.
    if stop.wait_for(|is_set| *is_set).await.is_err() {
        warn!("the signal handler ended");
    }
}

#[cfg(test)]
mod tests;
