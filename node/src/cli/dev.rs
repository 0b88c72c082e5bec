//! `cretoai-node dev`: a whole chain in one process on this machine, to build against.
//!
//! The rule: the nodes are the same as in production, with their stores, keys, ports and quorums.
//! Only the process is shared.

use super::{
    init::{self, ADMIN_KEY, CONTROL_KEY, Host, Layout, Plan},
    print, probe, protocol,
};
use crate::{
    config::Config,
    http::{ServeError, door::Door, server_state::Identification},
    run::{KILLED, Options, run_with_intake, shut_down},
    runtime::NodeRuntime,
};
use anyhow::{Context, bail, ensure};
use clap::Args;
use cretoai_client::{API_PORT, Client, Credentials, api::NodeStatus};
use cretoai_control::{keys::SecretKey, upgrade::raise};
use cretoai_intake::{IntakeArguments, Rules};
use cretoai_types::{PROTOCOL, SignedGenesis};
use std::{
    net::{IpAddr, Ipv4Addr, SocketAddr},
    path::{Path, PathBuf},
    sync::Arc,
    time::{Duration, Instant},
};
use tokio::{
    signal::unix::{Signal, SignalKind, signal},
    sync::{Notify, watch},
    task::JoinSet,
};

const PATIENCE: Duration = Duration::from_secs(30);
/// How long a leader stays down after SIGUSR1.
const DOWNTIME: Duration = Duration::from_secs(10);

/// Arguments of `dev`.
#[derive(Debug, Args)]
pub struct DevArguments {
    /// The number of nodes: 1, or 3 to 31. A chain that is already in --dir keeps its number.
    #[arg(long, value_name = "COUNT", default_value_t = 4)]
    pub nodes: usize,
    /// Keep the chain in this directory, and continue the chain that is there [default: a temporary
    /// directory that is removed at the end].
    #[arg(long = "dir", value_name = "DIR")]
    pub folder: Option<PathBuf>,
    /// The address that all nodes listen on. A chain that is already in --dir keeps its address.
    #[arg(long, value_name = "ADDRESS", default_value_t = IpAddr::V4(Ipv4Addr::LOCALHOST))]
    pub host: IpAddr,
    /// Allow an address that other machines can reach. Anybody there can then read and write,
    /// without TLS.
    #[arg(long)]
    pub anonymous: bool,
    /// The first node's port for clients. Its other ports are 920, 921 and 1010 higher, and each
    /// further node's are 100 higher. A chain that is already in --dir keeps its ports [default:
    /// 8080].
    #[arg(long, value_name = "PORT")]
    pub port: Option<u16>,
    /// Another host name under which clients may reach the nodes while they listen at a loopback
    /// address.
    #[arg(long = "allowed-host", value_name = "NAME")]
    pub allowed_hosts: Vec<String>,
    /// The protocol version of a new chain [default: the newest]. A chain that is already in --dir
    /// is raised to it, which is irreversible.
    #[arg(long, value_name = "VERSION", value_parser = protocol::version)]
    pub protocol: Option<u32>,
    /// The rules of intake topics.
    #[command(flatten)]
    pub intake: IntakeArguments,
}

/// Runs the nodes until SIGINT or SIGTERM.
///
/// # Errors
/// When no chain can be made, or a node does not start.
pub fn run(arguments: &DevArguments) -> anyhow::Result<()> {
    let began = Instant::now();
    let rules = arguments.intake.rules().map_err(anyhow::Error::msg)?;
    let temporary = match arguments.folder {
        Some(_) => None,
        None => Some(
            tempfile::Builder::new()
                .prefix("cretoai-dev-")
                .tempdir()
                .context("creating a temporary directory; choose another location with --dir")?,
        ),
    };
    let folder = match (&arguments.folder, &temporary) {
        (Some(folder), _) => folder.as_path(),
        (None, Some(temporary)) => temporary.path(),
        (None, None) => bail!("there is no directory for the chain; name one with --dir"),
    };
    let genesis = match init::read_genesis(folder)? {
        Some(genesis) => genesis,
        None => {
            ensure!(
                arguments.anonymous || arguments.host.to_canonical().is_loopback(),
                "anybody who reaches --host {} could read and write; use a loopback address, or \
                 pass --anonymous",
                arguments.host
            );
            let host = Host::Address(arguments.host);
            let layout = Layout::new(folder, arguments.nodes, &[host], None)?;
            let layout = layout.starting_at(arguments.port.unwrap_or(API_PORT))?;
            init::make(folder, &layout, &Plan::open(arguments.protocol.unwrap_or(PROTOCOL)))?
        }
    };
    let port = init::api_address(init::load_config(folder, 0)?.network.listen_addr)?.port();
    if let Some(wanted) = arguments.port.filter(|wanted| *wanted != port) {
        bail!(
            "--port {wanted}: the chain in {} uses port {port}; leave --port out, or name an empty \
             --dir",
            folder.display()
        );
    }
    if !arguments.anonymous {
        for index in 0..genesis.genesis.members.len() {
            let config = init::load_config(folder, index)?;
            let clients = init::api_address(config.network.listen_addr)?;
            Door::open(&config.node.data_dir)?.check_exposure(clients)?;
        }
    }

    let runtime = cretoai_serve::threads::runtime().build().context("starting the runtime")?;
    let ended = runtime.block_on(run_all(folder, &genesis, arguments, &rules, began));
    shut_down(runtime);
    ended
}

/// One node of the chain.
struct Place {
    name: String,
    clients: SocketAddr,
    control: SocketAddr,
    metrics: SocketAddr,
    kill: Arc<Notify>,
}

/// The address of a port as people type it on this machine.
fn url(port: SocketAddr) -> String {
    format!("http://{}:{}", Host::Address(port.ip()).dialled(), port.port())
}

async fn run_all(
    folder: &Path,
    genesis: &SignedGenesis,
    arguments: &DevArguments,
    rules: &Rules,
    began: Instant,
) -> anyhow::Result<()> {
    let mut terminate = signal(SignalKind::terminate()).context("listening for SIGTERM")?;
    let mut interrupt = signal(SignalKind::interrupt()).context("listening for SIGINT")?;
    let drill = signal(SignalKind::user_defined1()).context("listening for SIGUSR1")?;
    let (stop, _) = watch::channel(false);
    let mut running = JoinSet::new();
    let mut places = Vec::new();
    for index in 0..genesis.genesis.members.len() {
        let config = init::load_config(folder, index)?;
        let clients = init::api_address(config.network.listen_addr)?;
        let (name, metrics) = (config.node.id.clone(), config.metrics_address());
        let kill = Arc::new(Notify::new());
        let mut control = config.network.listen_addr;
        if let Host::Address(ip) = Host::Address(control.ip()).dialled() {
            control.set_ip(ip);
        }
        places.push(Place { name, clients, control, metrics, kill: Arc::clone(&kill) });
        let (genesis, hosts) = (genesis.clone(), arguments.allowed_hosts.clone());
        running.spawn(supervise(
            config,
            genesis,
            clients,
            hosts,
            rules.clone(),
            stop.subscribe(),
            kill,
        ));
    }
    let ended = tokio::select! {
        first = running.join_next() => match first {
            Some(ended) => ended.context("a node's task failed")?,
            None => Ok(()),
        },
        told = serve(&places, genesis, folder, arguments, began, drill) => told,
        _ = terminate.recv() => Ok(()),
        _ = interrupt.recv() => Ok(()),
    };
    stop.send_replace(true);
    while running.join_next().await.is_some() {}
    ended.map_err(|error| {
        if error.downcast_ref::<ServeError>().is_none() {
            return error;
        }
        error.context(
            "a port of the chain is in use; stop the program that has it, or start a new chain \
             with --port 18080 or --host 127.0.0.2",
        )
    })
}

/// Runs a node until `stop`, and restarts it after each `kill`.
async fn supervise(
    config: Config,
    genesis: SignedGenesis,
    clients: SocketAddr,
    allowed_hosts: Vec<String>,
    rules: Rules,
    mut stop: watch::Receiver<bool>,
    kill: Arc<Notify>,
) -> anyhow::Result<()> {
    let name = &config.node.id;
    loop {
        let identification = Identification {
            name: name.clone(),
            pod_uid: String::new(),
            cluster_uid: String::new(),
            control: config.network.control_key,
            token_path: None,
        };
        let options = Options {
            api_listen: clients,
            allowed_hosts: allowed_hosts.clone(),
            identification,
            stop_grace: Duration::ZERO,
            genesis: Some(genesis.clone()),
            learner: false,
            file: None,
        };
        let stopped = async {
            tokio::select! {
                _ = stop.wait_for(|stop| *stop) => "the end of dev",
                () = kill.notified() => KILLED,
            }
        };
        let ended =
            run_with_intake::<NodeRuntime>(config.clone(), options, rules.clone(), stopped).await;
        ended.with_context(|| name.clone())?;
        if *stop.borrow() {
            return Ok(());
        }
        print(&format!("{name}, the leader, is down, and restarts in {} s\n", DOWNTIME.as_secs()))?;
        if tokio::time::timeout(DOWNTIME, stop.wait_for(|stop| *stop)).await.is_ok() {
            return Ok(());
        }
    }
}

/// The node that leads now.
async fn leader(places: &[Place]) -> anyhow::Result<&Place> {
    let status = status(places).await?;
    let leader = places.iter().find(|place| status.leader.as_ref() == Some(&place.name));
    leader.context("the chain has no leader")
}

async fn status(places: &[Place]) -> anyhow::Result<NodeStatus> {
    let servers: Vec<String> = places.iter().map(|place| url(place.clients)).collect();
    let client = Client::new(&servers, &Credentials::default())?;
    Ok(client.get("/v1/status").await?.json()?)
}

/// Prints the addresses of the nodes once all are ready, and then kills the leader at each signal
/// of `drill`.
async fn serve(
    places: &[Place],
    genesis: &SignedGenesis,
    folder: &Path,
    arguments: &DevArguments,
    began: Instant,
    mut drill: Signal,
) -> anyhow::Result<()> {
    for place in places {
        ready(place, began + PATIENCE).await?;
    }
    if let Some(version) = arguments.protocol.filter(|version| *version > genesis.genesis.protocol)
    {
        raise_protocol(places, genesis, folder, version).await?;
    }
    // The genesis does not show what a raise or a reconfiguration has made of the quorum.
    let quorum = status(places).await?.quorum.context("the nodes report no quorum")?;
    let mut text = format!(
        "{} nodes are ready after {:.1} s: a decision needs {} of them, and {} may be faulty\n\
         chain id  {}\n",
        quorum.members,
        began.elapsed().as_secs_f64(),
        quorum.required,
        quorum.fault_tolerance,
        genesis.genesis.chain_id()
    );
    for Place { name, clients, metrics, .. } in places {
        let (clients, metrics) = (url(*clients), url(*metrics));
        text += &format!("{name:<8}  API {clients}   metrics {metrics}/metrics\n");
    }
    if let Some(gateway) = Door::open(&folder.join(init::node_name(0)))?.gateway() {
        text += &format!("\nThe nodes serve only the gateway {gateway}.\n");
    } else if let Some(first) = places.first() {
        text += &format!(
            "\nWatch the ledger, and read the API:\n  {0}/\n  {0}/docs/\n\n\
             Submit a payload:\n  curl -s -H 'Content-Type: application/octet-stream' \
             --data-binary hello {0}/v1/payloads\n",
            url(first.clients)
        );
    }
    text +=
        &format!("Kill the leader, to try a failover:\n  kill -USR1 {}\n\n", std::process::id());
    text += &match arguments.folder {
        None => format!("Ctrl-C stops the nodes and removes {}.\n", folder.display()),
        Some(_) => "Ctrl-C stops the nodes; the chain stays.\n".into(),
    };
    print(&text)?;
    loop {
        drill.recv().await;
        match leader(places).await {
            Ok(leader) => leader.kill.notify_waiters(),
            Err(error) => tracing::warn!("no leader was killed: {error:#}"),
        }
    }
}

/// Raises the chain to at least `version`.
async fn raise_protocol(
    places: &[Place],
    genesis: &SignedGenesis,
    directory: &Path,
    version: u32,
) -> anyhow::Result<()> {
    let admin = SecretKey::load(directory.join(ADMIN_KEY))?;
    let control = SecretKey::load(directory.join(CONTROL_KEY))?;
    let addresses: Vec<SocketAddr> = places.iter().map(|place| place.control).collect();

    let raised = raise(&control, &admin, &genesis.genesis, &addresses, version, PATIENCE).await;
    raised.context("raising the protocol version")?;
    Ok(())
}

async fn ready(place: &Place, end: Instant) -> anyhow::Result<()> {
    let metrics = place.metrics;
    loop {
        let waits = match probe::get(metrics, "/ready").await {
            Ok((200, _)) => return Ok(()),
            Ok((_, sentence)) => sentence,
            Err(error) => format!("{error:#}"),
        };
        if Instant::now() >= end {
            bail!("{} is not ready after {} s: {waits}", place.name, PATIENCE.as_secs());
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    #[test]
    fn the_printed_addresses_can_be_opened() {
        for (port, printed) in [
            ("0.0.0.0:8080", "http://127.0.0.1:8080"),
            ("[::]:8080", "http://[::1]:8080"),
            ("10.0.0.1:8180", "http://10.0.0.1:8180"),
        ] {
            assert_eq!(url(port.parse().unwrap()), printed);
        }
    }
}
