//! `cretoai-node protocol`: raises the protocol version of a chain that runs without an operator.

use super::{chain::ChainArguments, print};
use anyhow::{Context, bail};
use clap::Args;
use cretoai_control::upgrade::{Raised, raise};
use cretoai_types::PROTOCOL;
use std::{
    net::SocketAddr,
    time::{Duration, Instant},
};

/// Arguments of `protocol`.
#[derive(Debug, Args)]
pub struct ProtocolArguments {
    /// The version. A chain that is there or further already stays as it is. Releases that do not
    /// support the version can never run the chain again. So first upgrade all gateways, archivers,
    /// auditors, monitors and standbys.
    #[arg(value_name = "VERSION", value_parser = version)]
    pub protocol: u32,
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
    let chain = &arguments.chain;
    let genesis = chain.genesis()?.genesis;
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
        let raised = raise(&control, &admin, &genesis, &addresses, arguments.protocol, timeout);
        anyhow::Ok(raised.await?)
    })?;
    let when = if changed { "now" } else { "already" };
    print(&format!("the chain {when} runs protocol version {current}\n"))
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
