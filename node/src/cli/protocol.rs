//! `cretoai-node protocol`: raises the protocol version of a chain that runs without an operator.

use super::{
    init::{self, ADMIN_KEY, CONTROL_KEY, GENESIS_FILE, PENDING_FILE},
    print,
};
use anyhow::{Context, bail};
use clap::Args;
use cretoai_control::{
    keys::SecretKey,
    peer_address::Host,
    upgrade::{Raised, raise},
};
use cretoai_types::{Genesis, PROTOCOL};
use cretoai_verify::decode_genesis;
use std::{
    fs, io,
    net::SocketAddr,
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

/// Arguments of `protocol`.
#[derive(Debug, Args)]
pub struct ProtocolArguments {
    /// The version. Releases that do not support it can never run the chain again.
    #[arg(value_name = "VERSION", required_unless_present = "if_new", value_parser = version)]
    pub protocol: Option<u32>,
    /// Instead of VERSION: raise a new chain to the newest version that its `init` supported, and
    /// leave any other chain as it is.
    #[arg(long, conflicts_with = "protocol")]
    pub if_new: bool,
    /// The directory that `init` made.
    #[arg(long = "dir", value_name = "DIR", default_value = ".")]
    pub directory: PathBuf,
    /// The control ports of all validators. {name} stands for each name in the genesis [default:
    /// the hosts that `init` was given].
    #[arg(long = "node", value_name = "HOST:PORT", value_delimiter = ',', value_parser = address)]
    pub nodes: Vec<String>,
    /// The chain's genesis [default: DIR/genesis].
    #[arg(long, value_name = "FILE")]
    pub genesis: Option<PathBuf>,
    /// The admin key [default: DIR/admin/admin.key].
    #[arg(long, value_name = "FILE")]
    pub admin_key: Option<PathBuf>,
    /// The control key [default: DIR/control/control.key].
    #[arg(long, value_name = "FILE")]
    pub control_key: Option<PathBuf>,
    /// How long to wait for the validators.
    #[arg(long, value_name = "SECONDS", default_value_t = 60)]
    pub timeout: u32,
}

/// Parses a protocol version that this release supports.
pub(super) fn version(text: &str) -> Result<u32, String> {
    let version = text.trim().parse().ok().filter(|version| (1..=PROTOCOL).contains(version));
    version.ok_or_else(|| format!("this release supports protocol versions 1 to {PROTOCOL}"))
}

fn address(text: &str) -> Result<String, String> {
    match text.rsplit_once(':') {
        Some((host, port)) if !host.contains('/') && port.parse::<u16>().is_ok() => Ok(text.into()),
        _ => Err("write a host and its control port, such as 10.0.0.1:9000".into()),
    }
}

/// Raises the version, and prints the result.
///
/// # Errors
/// When a file cannot be read, or not all validators consent in time.
pub fn run(arguments: &ProtocolArguments) -> anyhow::Result<()> {
    let directory = &arguments.directory;
    let path = |given: &Option<PathBuf>, default: &str| {
        given.clone().unwrap_or_else(|| directory.join(default))
    };
    let file = path(&arguments.genesis, GENESIS_FILE);
    let bytes = super::read(&file).context("no genesis; pass --dir or --genesis")?;
    let genesis = decode_genesis(&bytes).map_err(|error| error.of(&file))?.genesis;
    let requested = match arguments.protocol {
        Some(protocol) => Some(protocol),
        None => pending(directory)?,
    };
    let Some(protocol) = requested else {
        return print("the chain is not new; its protocol version is unchanged\n");
    };
    let admin = SecretKey::load(path(&arguments.admin_key, ADMIN_KEY))
        .context("no admin key; pass --admin-key")?;
    let control = SecretKey::load(path(&arguments.control_key, CONTROL_KEY))
        .context("no control key; pass --control-key")?;
    let hosts = match arguments.nodes.as_slice() {
        [] => configured(directory).context("no addresses of the validators; pass --node")?,
        nodes => expand(nodes, &genesis),
    };
    let deadline = Instant::now() + Duration::from_secs(arguments.timeout.into());
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .context("starting the runtime")?;
    let Raised { protocol: current, changed } = runtime.block_on(async {
        let addresses = resolve(&hosts, deadline).await?;
        let timeout = deadline.saturating_duration_since(Instant::now());
        anyhow::Ok(raise(&control, &admin, &genesis, &addresses, protocol, timeout).await?)
    })?;
    if current > protocol && !arguments.if_new {
        bail!("the chain runs protocol version {current}, which cannot be lowered to {protocol}");
    }
    clear_pending(directory);
    if protocol == genesis.protocol && !changed {
        return print(&format!("nothing was changed: the chain began with version {protocol}\n"));
    }
    let when = if changed { "now" } else { "already" };
    print(&format!("the chain {when} runs protocol version {current}\n"))
}

/// The version that the chain in `directory` is to be raised to, if it is new.
pub(super) fn pending(directory: &Path) -> anyhow::Result<Option<u32>> {
    let path = directory.join(PENDING_FILE);
    match fs::read_to_string(&path) {
        Ok(text) => version(&text).map(Some).map_err(anyhow::Error::msg),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error.into()),
    }
    .with_context(|| format!("reading {}", path.display()))
}

/// Removes the marker. One that stays, as in a read-only directory, only repeats the request.
pub(super) fn clear_pending(directory: &Path) {
    if let Err(error) = fs::remove_file(directory.join(PENDING_FILE)) {
        tracing::debug!(%error, "{PENDING_FILE} was not removed");
    }
}

/// The control ports that `init` laid out: each is one below a peer's QUIC port.
fn configured(directory: &Path) -> anyhow::Result<Vec<String>> {
    let peers = init::load_config(directory, 0)?.network.bootstrap_peers;
    let ports = peers.into_iter().map(|peer| {
        let port = peer.port.saturating_sub(1);
        match peer.host {
            Host::Ip(ip) => SocketAddr::new(ip, port).to_string(),
            Host::Name { name, .. } => format!("{name}:{port}"),
        }
    });
    Ok(ports.collect())
}

fn expand(nodes: &[String], genesis: &Genesis) -> Vec<String> {
    let names = || genesis.members.iter().map(|member| member.name.as_str());
    let expanded = nodes.iter().flat_map(|node| names().map(|name| node.replace("{name}", name)));
    let mut hosts: Vec<String> = expanded.collect();
    hosts.dedup();
    hosts
}

/// Resolves the hosts. The name of a container resolves only once it runs.
async fn resolve(hosts: &[String], deadline: Instant) -> anyhow::Result<Vec<SocketAddr>> {
    let mut addresses = Vec::new();
    for host in hosts {
        loop {
            match tokio::net::lookup_host(host).await {
                Ok(found) => break addresses.extend(found),
                Err(error) if Instant::now() >= deadline => bail!("resolving {host}: {error}"),
                Err(_) => tokio::time::sleep(Duration::from_millis(500)).await,
            }
        }
    }
    Ok(addresses)
}
