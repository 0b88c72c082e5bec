//! The cost of a gateway for clients: the same load at the nodes, and through one gateway.
//!
//! The rule: both are measured at the same nodes in turn, so that other work of the machine weighs
//! on both alike.

use super::{
    Arguments, describe, measure,
    nodes::{COUNT, GENESIS, Nodes, Programs},
};
use anyhow::{Context, Result, bail};
use cretoai_control::keys::SecretKey;
use cretoai_e2e::{
    api::{API_PORT, Client, METRICS_PORT},
    figures::{median, milliseconds},
};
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

/// Starts a gateway before the nodes, and waits until it serves. With a token, the gateway requires
/// it, and the nodes serve nobody else.
pub async fn start(program: &Path, nodes: &Nodes<'_>, token: Option<&str>) -> Result<Child> {
    let folder = nodes.folder();
    let log = File::create(folder.join("gateway.log"))?;
    let key = folder.join("gateway.key");
    let secret = SecretKey::generate()?;
    fs::write(&key, secret.seed()).context("writing the gateway's key")?;
    let mut command = Command::new(program);
    if let Some(token) = token {
        let (tokens, digest) = (folder.join("tokens.toml"), sha256(token.as_bytes()));
        let rights = "name = 'shipper'\nroles = ['submit', 'read']";
        fs::write(&tokens, format!("[[token]]\n{rights}\nsha256 = '{digest}'\n"))?;
        command.arg("--tokens").arg(tokens);
        nodes.admit_gateway(secret.public_key().fingerprint()).await?;
    }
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

/// Measures each rate at the nodes and through the gateway, and prints the difference.
///
/// # Errors
/// The processes do not come up, or a figure is missing.
pub async fn run(arguments: &Arguments, program: &Path, folder: &Path) -> Result<()> {
    let through = [SocketAddr::new(ADDRESS.into(), API_PORT)];
    for &rate in &arguments.rates {
        let mut p50 = [vec![], vec![]];
        let mut failed = [0, 0];
        let programs = Programs { node: &arguments.node, attacker: None };
        let mut nodes = Nodes::start(programs, COUNT, folder).await?;
        let measured = async {
            let mut gateway = start(program, &nodes, None).await?;
            let targets = nodes.api_addresses();
            for number in 1..=arguments.runs {
                let ways = [("directly", &targets[..]), ("gateway ", &through[..])];
                for (way, (name, targets)) in ways.into_iter().enumerate() {
                    let run = measure(arguments, rate, &nodes, targets).await?;
                    println!("  {name}, run {number}: {}", describe(&run));
                    if let (Some(p50), Some(failed)) = (p50.get_mut(way), failed.get_mut(way)) {
                        p50.extend(run.outcome.p50_ms);
                        *failed += run.outcome.failed + run.outcome.refused;
                    }
                }
            }
            gateway.kill().await.context("ending the gateway")
        };
        let measured = measured.await;
        nodes.end(measured).await?;
        let [directly, gateway] = p50.map(|p50| median(&p50));
        let (Some(directly), Some(gateway)) = (directly, gateway) else {
            bail!("too many payloads failed for a p50; see {}", folder.display())
        };
        println!(
            "p50 at {rate} payloads/s: {} directly, {} through a gateway, {:+.1} ms; not final: {} \
             and {}",
            milliseconds(Some(directly)),
            milliseconds(Some(gateway)),
            gateway - directly,
            failed[0],
            failed[1],
        );
    }
    Ok(())
}
