//! A gateway before the nodes.

use super::nodes::{GENESIS, Nodes};
use anyhow::{Context, Result, bail};
use cretoai_control::keys::SecretKey;
use cretoai_e2e::api::{API_PORT, Client, METRICS_PORT};
use cretoai_entry::sha256;
use std::{
    fs::{self, File},
    net::{Ipv4Addr, SocketAddr},
    path::Path,
    process::Stdio,
    time::{Duration, Instant},
};
use tokio::process::{Child, Command};

/// The gateway's own loopback address.
pub const ADDRESS: Ipv4Addr = Ipv4Addr::new(127, 0, 9, 9);
const PATIENCE: Duration = Duration::from_secs(20);

/// Starts a gateway that requires one of the tokens, and waits until it serves. The nodes then
/// serve nobody else. `tls` has the gateway's certificate and its key, as PEM.
pub async fn start(
    program: &Path,
    nodes: &Nodes<'_>,
    tokens: &[String],
    tls: Option<[String; 2]>,
) -> Result<Child> {
    let folder = nodes.folder();
    let log = File::create(folder.join("gateway.log"))?;
    let key = folder.join("gateway.key");
    let secret = SecretKey::generate()?;
    fs::write(&key, secret.seed()).context("writing the gateway's key")?;
    let mut command = Command::new(program);
    let entry = |(number, token): (usize, &String)| {
        let name = if number == 0 { "shipper".to_owned() } else { format!("shipper-{number}") };
        let digest = sha256(token.as_bytes());
        format!("[[token]]\nname = '{name}'\nroles = ['submit', 'read']\nsha256 = '{digest}'\n")
    };
    let tokens: String = tokens.iter().enumerate().map(entry).collect();
    let contents = [tokens].into_iter().chain(tls.into_iter().flatten());
    for (flag, content) in ["tokens", "tls-certificate", "tls-key"].into_iter().zip(contents) {
        fs::write(folder.join(flag), content)?;
        command.arg(format!("--{flag}")).arg(folder.join(flag));
    }
    nodes.admit_gateway(secret.public_key().fingerprint()).await?;
    for (name, address) in nodes.names().zip(nodes.api_addresses()) {
        command.arg(format!("--node={name}=https://{address}"));
    }
    let child = command
        .arg("--key")
        .arg(key)
        .arg("--genesis")
        .arg(folder.join(GENESIS))
        .arg(format!("--listen={ADDRESS}:{API_PORT}"))
        .arg(format!("--metrics-listen={ADDRESS}:{METRICS_PORT}"))
        .stdin(Stdio::null())
        .stderr(log.try_clone()?)
        .stdout(log)
        .kill_on_drop(true)
        .spawn()
        .with_context(|| format!("starting {}; build it with: make build", program.display()))?;
    let mut probes = Client::new(SocketAddr::new(ADDRESS.into(), METRICS_PORT));
    let end = Instant::now() + PATIENCE;
    while !probes.get("/ready").await.is_ok_and(|answer| answer.status == 200) {
        if Instant::now() >= end {
            bail!("the gateway is not ready; see {}", folder.join("gateway.log").display());
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    Ok(child)
}
