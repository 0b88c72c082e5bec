//! `cretoai-node protocol`: raises the protocol version of a chain that runs without an operator.

use super::{chain::ChainArguments, init::PENDING_FILE, print};
use anyhow::{Context, bail};
use clap::Args;
use cretoai_control::upgrade::{Raised, raise, raise_up_to};
use cretoai_types::PROTOCOL;
use std::{
    fs, io,
    net::SocketAddr,
    path::Path,
    time::{Duration, Instant},
};

/// Arguments of `protocol`.
#[derive(Debug, Args)]
pub struct ProtocolArguments {
    /// The version. Releases that do not support it can never run the chain again. Before version
    /// 4, upgrade all gateways, archivers, auditors, monitors and standbys: 0.8 calls the
    /// signatures of four of six validators invalid.
    #[arg(value_name = "VERSION", required_unless_present = "if_new", value_parser = version)]
    pub protocol: Option<u32>,
    /// Instead of VERSION: raise a new chain to the newest version up to 3 that its `init` and all
    /// its validators support, and leave any other chain as it is.
    #[arg(long, conflicts_with = "protocol")]
    pub if_new: bool,
    /// The chain.
    #[command(flatten)]
    pub chain: ChainArguments,
    /// How long to wait for the validators.
    #[arg(long, value_name = "SECONDS", default_value_t = 60)]
    #[arg(value_parser = cretoai_args::duration::seconds::<u32>)]
    pub timeout: u32,
}

/// Parses a protocol version that this release supports.
pub(super) fn version(text: &str) -> Result<u32, String> {
    let version = text.trim().parse().ok().filter(|version| (1..=PROTOCOL).contains(version));
    version.ok_or_else(|| format!("this release supports protocol versions 1 to {PROTOCOL}"))
}

/// Raises the version, and prints the result.
///
/// # Errors
/// When a file cannot be read, or not all validators consent in time.
pub fn run(arguments: &ProtocolArguments) -> anyhow::Result<()> {
    let (chain, directory) = (&arguments.chain, &arguments.chain.directory);
    let genesis = chain.genesis()?.genesis;
    let requested = match arguments.protocol {
        Some(protocol) => Some(protocol),
        None => pending(directory)?,
    };
    let Some(protocol) = requested else {
        return print("the chain is not new; its protocol version is unchanged\n");
    };
    let (admin, control) = (chain.admin_key()?, chain.control_key()?);
    let hosts = chain.hosts(genesis.members.iter().map(|member| member.name.as_str()))?;
    let deadline = Instant::now() + Duration::from_secs(arguments.timeout.into());
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .context("starting the runtime")?;
    let Raised { protocol: current, changed } = runtime.block_on(async {
        let addresses = resolve(&hosts, deadline).await?;
        let timeout = deadline.saturating_duration_since(Instant::now());
        anyhow::Ok(if arguments.if_new {
            raise_up_to(&control, &admin, &genesis, &addresses, protocol, timeout).await?
        } else {
            raise(&control, &admin, &genesis, &addresses, protocol, timeout).await?
        })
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
