//! `cretoai-node run`: the order in which a node comes up and goes down.
//!
//! 1. Configuration, identity, store.
//! 2. The ports: 9090, 9000 and 8080 (which answers 503). Without a genesis also 9001, where
//!    waiting nodes try whether datagrams pass between them.
//! 3. The genesis, from the store, from a file, or handed in at port 9000.
//! 4. Transport and engine; clients are served.
//! 5. SIGTERM or SIGINT: `/ready` says 503 while clients are served on for the grace; then the
//!    leadership is handed over and waiting clients are answered; then the ports close, the engine
//!    flushes and the transport closes. All within ten seconds beyond the grace.

use crate::{
    config::Config,
    http::{
        Listening, ServerState, client_api, control,
        door::{self, Door},
        probes,
        server_state::Identification,
    },
    identity::Identity,
    metrics::{Metrics, Port},
    process::{
        preflight,
        safety::task_or_stop,
        version::{ATTACKS, VERSION},
    },
    reload::ConfigFile,
    runtime::handle::{GenesisStore, Runtime},
    search::SearchIndex,
    transport::Datagrams,
};
use anyhow::Context;
use cretoai_http_api::{Hosts, Layered};
use cretoai_intake::Rules;
use cretoai_types::SignedGenesis;
use std::{net::SocketAddr, sync::Arc, time::Duration};
use tokio::{
    signal::unix::{SignalKind, signal},
    sync::watch,
    task::JoinSet,
};

/// Connections at a time: clients, each at most one request; the operator's; Prometheus and probes.
const CLIENT_CONNECTIONS: usize = 4096;
const CONTROL_CONNECTIONS: usize = 64;
const METRICS_CONNECTIONS: usize = 512;

/// How long work on the database may go on that nobody waits for any more: the lookup of a client
/// that has gone, or a start that was given up.
const LAST_WORK: Duration = Duration::from_secs(2);

/// The settings that `run` needs beside the configuration.
pub struct Options {
    /// The address for clients.
    pub api_listen: SocketAddr,
    /// More names of this machine's ports for clients and metrics, where no other machine reaches
    /// them.
    pub allowed_hosts: Vec<String>,
    /// This node's identity.
    pub identification: Identification,
    /// How long a node that stops still serves.
    pub stop_grace: Duration,
    /// The genesis to begin with, where no operator hands one in.
    pub genesis: Option<SignedGenesis>,
    /// Whether the genesis need not name this node, because the chain takes it in later.
    pub learner: bool,
    /// The file of the configuration, if the node follows its changes.
    pub file: Option<ConfigFile>,
}

/// Runs a node until it is told to stop.
///
/// # Errors
/// When the node cannot start. The message says what is wrong and what to do.
pub async fn run<R: Runtime>(config: Config, options: Options) -> anyhow::Result<()> {
    let mut terminate = signal(SignalKind::terminate()).context("listening for SIGTERM")?;
    let mut interrupt = signal(SignalKind::interrupt()).context("listening for SIGINT")?;
    run_until::<R>(config, options, async move {
        tokio::select! {
            _ = terminate.recv() => "SIGTERM",
            _ = interrupt.recv() => "SIGINT",
        }
    })
    .await
}

/// The stop reason with which a node neither drains its clients nor hands over as leader.
pub const KILLED: &str = "killed";

/// Runs a node until `stop` resolves. The resolved text is logged.
///
/// # Errors
/// As [`run`].
pub async fn run_until<R: Runtime>(
    config: Config,
    options: Options,
    stop: impl Future<Output = &'static str>,
) -> anyhow::Result<()> {
    run_with_intake::<R>(config, options, None, stop).await
}

/// As [`run_until`], with the topics that `dev` reserves for the intake.
pub(crate) async fn run_with_intake<R: Runtime>(
    config: Config,
    options: Options,
    rules: impl Into<Option<Rules>>,
    stop: impl Future<Output = &'static str>,
) -> anyhow::Result<()> {
    if ATTACKS {
        tracing::error!(
            "THIS BINARY CAN ATTACK ITS CLUSTER: it is built with the feature `byzantine`, for \
             tests only"
        );
    }
    let mut identity = Identity::open(&config.crypto.key_path)?;
    tracing::info!(
        version = VERSION,
        name = config.node.id,
        fingerprint = %identity.key.public_key().fingerprint(),
        "starting"
    );
    if options.identification.control.is_none() {
        tracing::warn!(
            "neither CRETO_CONTROL_KEY nor network.control_key is set: the control port refuses \
             every caller"
        );
    }
    let metrics = Arc::new(Metrics::new().context("setting up metrics")?);
    identity.expect_database(&config.storage.path)?;
    let store =
        R::open(&config, &mut identity, Arc::clone(&metrics)).context("opening the store")?;
    identity.bind(store.chain_id())?;
    let birth: Arc<dyn GenesisStore> = store.clone();
    let server =
        ServerState::new(options.identification, identity.key.clone(), Arc::clone(&metrics), birth);
    let (newest, running) = watch::channel(config.clone());
    let mut following = JoinSet::new();
    if let Some(file) = options.file {
        tracing::info!(config = %file.hash(), "loaded the configuration");
        server.set_config(file.hash());
        following.spawn(file.follow(newest, Arc::clone(&server)));
    }
    server.set_identity(identity.clone());
    server.set_door(Door::open(&config.node.data_dir)?);
    if server.chain_id().is_none() {
        let folder = config.node.data_dir.clone();
        match tokio::task::spawn_blocking(move || preflight::synced_write(&folder)).await? {
            Ok(time) => server.set_synced_write(time),
            Err(error) => tracing::warn!(%error, "the disk latency was not measured"),
        }
    }
    if let Some(genesis) = options.genesis {
        let server = Arc::clone(&server);
        // A node that follows the chain already may have another key than the genesis names.
        let follows = options.learner || server.chain_id().is_some();
        tokio::task::spawn_blocking(move || server.offer_genesis(genesis, follows))
            .await?
            .context("the genesis file of this node")?;
    }
    // Before port 9000 is served: whom the operator reaches there, other nodes reach here.
    let waits = server.chain_id().is_none();
    let bound = waits.then(|| Datagrams::bind(config.quic_address()));
    let datagrams = match bound {
        Some(Ok((datagrams, asker))) => {
            server.set_asker(asker);
            Some(datagrams)
        }
        Some(Err(error)) => {
            tracing::warn!(%error, "skipping the UDP connectivity check before the genesis");
            None
        }
        None => None,
    };

    let probes_port = Listening::bind(
        config.metrics_address(),
        "metrics.port",
        Port::Metrics,
        METRICS_CONNECTIONS,
    )
    .await?;
    let control_port = Listening::bind(
        config.network.listen_addr,
        "network.listen_addr",
        Port::Control,
        CONTROL_CONNECTIONS,
    )
    .await?;
    let client_port =
        Listening::bind(options.api_listen, "--api-listen", Port::Client, CLIENT_CONNECTIONS)
            .await?;
    let control_port = control_port.with_tls(control::tls(&server)?);
    let client_port = client_port.offer_tls(door::tls(&server)?);
    let hosts = |at: SocketAddr| Hosts::of(at.ip(), &options.allowed_hosts);
    let client_port = client_port.only_as(hosts(options.api_listen));
    let probes_port = probes_port.only_as(hosts(config.metrics_address()));
    let (close, closing) = watch::channel(false);
    let mut ports = JoinSet::new();
    let probes_router = probes::router(Arc::clone(&server), &config.metrics);
    let wait_ms = config.consensus.finality_timeout_ms.saturating_mul(10);
    let index = SearchIndex::new(&config.node.data_dir);
    let api = client_api::router_with(
        Arc::clone(&server),
        wait_ms,
        rules.into(),
        Some(Arc::clone(&index)),
    );
    let control_router =
        control::router(Arc::clone(&server)).layer(axum::Extension(Arc::clone(&index)));
    for (whom, port, router) in [
        ("metrics and probes", probes_port, Layered::from(probes_router)),
        ("the operator", control_port, control_router.into()),
        ("clients", client_port, api),
    ] {
        let served = port.serve(router, Arc::clone(&metrics), closing.clone());
        ports.spawn(task_or_stop(whom, served));
    }
    tracing::info!(
        control = %config.network.listen_addr,
        quic = %config.quic_address(),
        metrics = %config.metrics_address(),
        clients = %options.api_listen,
        waiting_for_genesis = store.chain_id().is_none(),
        "listening"
    );

    let mut stop = std::pin::pin!(stop);
    let born = async {
        match datagrams {
            Some(datagrams) => datagrams.serve(server.genesis_arrived()).await,
            None => server.genesis_arrived().await,
        }
        let genesis = store.genesis().context("the store lost the genesis that it accepted")?;
        identity.bind(store.chain_id())?;
        R::start(running, &identity.key, genesis, Arc::clone(&store), Arc::clone(&metrics))
            .await
            .context("starting the ledger")
    };
    let node = tokio::select! {
        node = born => Some(node?),
        reason = &mut stop => {
            if server.chain_id().is_some() {
                tracing::info!(reason, "stopping before the ledger was open");
            } else {
                tracing::info!(reason, "stopping before there was a genesis");
            }
            None
        }
    };
    let mut indexing = JoinSet::new();
    if let Some(node) = &node {
        crate::http::remove_resubmitted(&server, node.clone()).await;
        server.set_ledger(node.clone());
        indexing.spawn(Arc::clone(&index).follow(node.clone()));
        tracing::info!(chain_id = %server.chain_id().unwrap_or_default(), "serving");
        let reason = stop.await;
        let grace_ms = options.stop_grace.as_millis();
        tracing::info!(reason, grace_ms, "stopping: readiness now fails");
        server.leave();
        if reason != KILLED {
            R::leave(Arc::clone(node), options.stop_grace).await;
        }
    }
    close.send_replace(true);
    while ports.join_next().await.is_some() {}
    indexing.shutdown().await;
    tokio::task::spawn_blocking(move || index.close()).await?;
    if let Some(node) = node {
        R::stop(node).await;
    }
    tracing::info!("stopped");
    Ok(())
}

/// Ends the runtime of nodes that have stopped, once no thread works on a database. Such a thread may
/// crash in RocksDB while the process ends.
pub fn shut_down(runtime: tokio::runtime::Runtime) {
    runtime.shutdown_timeout(LAST_WORK);
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use std::{sync::mpsc, thread};

    #[test]
    fn the_last_work_on_the_database_ends_before_the_process() {
        let runtime = tokio::runtime::Runtime::new().unwrap();
        let (tell, told) = mpsc::channel();
        runtime.spawn_blocking(move || {
            tell.send("begun").unwrap();
            thread::sleep(Duration::from_secs(1));
            tell.send("done")
        });
        assert_eq!(told.recv(), Ok("begun"));
        shut_down(runtime);
        assert_eq!(told.try_recv(), Ok("done"));
    }
}
