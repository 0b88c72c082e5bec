//! Creto beside etcd and CometBFT: four processes of each on loopback, in turn, under the same
//! load.
//!
//! The rule: the systems take turns within one run, so that other work of the machine weighs on all
//! of them alike.

use super::{
    Arguments,
    bars::table::{self as bars, Bar},
    client, describe, give_load, measure,
    nodes::{COUNT, Nodes, Programs, patiently},
    observe,
    report::{HEAD, Line, Run, line, save},
};
use anyhow::{Context, Result, bail, ensure};
use cretoai_e2e::{
    api::Client,
    figures::table,
    load::{Route, Shape},
};
use serde_json::Value;
use std::{
    fs::File,
    net::{Ipv4Addr, SocketAddr},
    path::Path,
    process::Stdio,
};
use tokio::process::{Child, Command};

const NAMES: [&str; 3] = ["Creto", "etcd", "CometBFT"];

/// Measures all systems at each rate, and prints a table with ratios for each.
///
/// # Errors
/// A system does not come up.
pub async fn run(arguments: &Arguments, programs: &Path, folder: &Path) -> Result<()> {
    let names = if programs.join("cometbft").exists() { &NAMES[..] } else { &NAMES[..2] };
    let (mut medians, mut all) = (Vec::new(), Vec::new());
    for &rate in &arguments.rates {
        let mut runs = vec![vec![]; names.len()];
        for number in 1..=arguments.runs {
            for (name, runs) in NAMES.iter().zip(&mut runs) {
                let run = one(name, arguments, rate, programs, folder).await;
                let run = run.with_context(|| {
                    format!("{name} at {rate} payloads/s; its logs are in {}", folder.display())
                })?;
                println!("  {rate}/s, run {number}, {name}: {}", describe(&run));
                all.push(run.json(name));
                runs.push(run);
            }
        }
        let lines = runs.iter().map(|runs| line(rate, runs)).collect::<Vec<_>>();
        report(&lines);
        medians.extend(NAMES.iter().zip(&lines).map(|(name, line)| line.json(name)));
    }
    std::fs::remove_dir_all(folder).unwrap_or_default();
    save(arguments, &medians, &all)
}

fn report(lines: &[Line]) {
    let mut rows = Vec::new();
    for (name, line) in NAMES.iter().zip(lines) {
        let mut cells = line.cells();
        if let Some(first) = cells.first_mut() {
            *first = (*name).to_owned();
        }
        rows.push(cells);
    }
    let mut head = HEAD;
    head[0] = "";
    println!("\n{}", table(&head, &rows));
    let [ours, others @ ..] = lines else { return };
    for (name, theirs) in NAMES.iter().skip(1).zip(others) {
        let has_bars = *name == "etcd" && ours.rate == 1_000;
        let bar = |most| if has_bars { Bar::AtMost(most) } else { Bar::None };
        let both = |figure: fn(&Line) -> Option<f64>| {
            [theirs, ours].map(|line| figure(line).unwrap_or(f64::INFINITY))
        };
        bars::head(&format!("{} payloads/s", ours.rate), [name, "Creto"]);
        bars::ratio("p50", both(|line| line.p50_ms), bars::ms, bar(1.6));
        bars::ratio("p99", both(|line| line.p99_ms), bars::ms, bar(1.0));
        bars::ratio("CPUs", both(|line| Some(line.cpu)), bars::decimal, bar(0.8));
    }
}

/// One run of one system, from nothing.
async fn one(
    name: &str,
    arguments: &Arguments,
    rate: u32,
    programs: &Path,
    folder: &Path,
) -> Result<Run> {
    if name == "Creto" {
        let creto = Programs { node: &arguments.node, attacker: None };
        let mut nodes = Nodes::start(creto, COUNT, folder).await?;
        let run = measure(arguments, rate, &nodes, &nodes.api_addresses()).await;
        return nodes.end(run).await;
    }
    if name == "etcd" {
        // Go names the binary that it builds after its package.
        let built = Some(programs.join("server")).filter(|built| built.exists());
        let etcd = built.unwrap_or_else(|| programs.join("etcd"));
        return measure_etcd(arguments, rate, &etcd, folder).await;
    }

    create_empty(folder)?;
    let members = start_comet(programs, folder).await?;
    let targets = addresses(7, 26657);
    for target in &targets {
        patiently(|| ready(name, *target)).await?;
    }
    let mut client = Command::new(programs.join("cometload"));
    give_load(&mut client, arguments, rate, &targets);
    observe_members(arguments, rate, client, members, folder).await
}

/// Measures four new members of etcd under `rate` single puts per second.
pub(super) async fn measure_etcd(
    arguments: &Arguments,
    rate: u32,
    etcd: &Path,
    directory: &Path,
) -> Result<Run> {
    create_empty(directory)?;
    let members = start_etcd(etcd, directory)?;
    let targets = etcd_clients();
    for target in &targets {
        patiently(|| ready("etcd", *target)).await?;
    }
    let shape = Shape { route: Route::Etcd, ..arguments.shape };
    let client = client(&Arguments { shape, batch: 1, ..arguments.clone() }, rate, &targets)?;
    observe_members(arguments, rate, client, members, directory).await
}

fn create_empty(directory: &Path) -> Result<()> {
    if directory.exists() {
        std::fs::remove_dir_all(directory)?;
    }
    Ok(std::fs::create_dir_all(directory)?)
}

/// Runs the client to its end, and then stops the members.
async fn observe_members(
    arguments: &Arguments,
    rate: u32,
    client: Command,
    mut members: Vec<Child>,
    directory: &Path,
) -> Result<Run> {
    let pids: Vec<u32> = members.iter().filter_map(Child::id).collect();
    let run = observe(arguments, rate, client, &pids, directory).await;
    for member in &mut members {
        ensure!(member.try_wait()?.is_none(), "a member ended by itself");
        member.kill().await?;
    }
    run
}

/// Each member has its own loopback address, and so the usual ports.
fn addresses(network: u8, port: u16) -> Vec<SocketAddr> {
    (1..=COUNT).map(|host| (Ipv4Addr::new(127, 0, network, host as u8), port).into()).collect()
}

pub(super) fn start(program: &Path, arguments: &[String], log: &Path) -> Result<Child> {
    let log = File::create(log)?;
    Command::new(program)
        .args(arguments)
        .stdin(Stdio::null())
        .stderr(log.try_clone()?)
        .stdout(log)
        .kill_on_drop(true)
        .spawn()
        .with_context(|| format!("starting {}", program.display()))
}

/// The client addresses of the members of etcd.
pub(super) fn etcd_clients() -> Vec<SocketAddr> {
    addresses(8, 2379)
}

/// Members of etcd as it ships, with TLS between them.
pub(super) fn start_etcd(etcd: &Path, folder: &Path) -> Result<Vec<Child>> {
    let peers = addresses(8, 2380);
    let cluster: Vec<String> =
        peers.iter().map(|peer| format!("{}=https://{peer}", peer.ip())).collect();
    let mut members = Vec::new();
    for (peer, client) in peers.iter().zip(etcd_clients()) {
        let name = peer.ip().to_string();
        let arguments = [
            format!("--name={name}"),
            format!("--data-dir={}", folder.join(&name).display()),
            format!("--initial-cluster={}", cluster.join(",")),
            format!("--listen-peer-urls=https://{peer}"),
            format!("--initial-advertise-peer-urls=https://{peer}"),
            format!("--listen-client-urls=http://{client}"),
            format!("--advertise-client-urls=http://{client}"),
            "--peer-auto-tls".to_owned(),
            "--log-level=error".to_owned(),
        ];
        let log = folder.join(format!("{name}.log"));
        members.push(start(etcd, &arguments, &log)?);
    }
    Ok(members)
}

/// Validators of CometBFT with ML-DSA-65 keys and an application that does nothing.
async fn start_comet(programs: &Path, folder: &Path) -> Result<Vec<Child>> {
    let mut homes = Command::new(programs.join("comethomes"));
    homes.arg("--folder").arg(folder);
    homes.args(addresses(7, 0).iter().map(|address| address.ip().to_string()));
    let made = homes.output().await.context("starting comethomes")?;
    ensure!(made.status.success(), "comethomes: {}", String::from_utf8_lossy(&made.stderr));
    let mut members = Vec::new();
    for home in String::from_utf8(made.stdout)?.lines() {
        let arguments = ["start".to_owned(), format!("--home={home}")];
        let log = format!("{home}.log");
        members.push(start(&programs.join("cometbft"), &arguments, log.as_ref())?);
    }
    Ok(members)
}

pub(super) async fn ready(name: &str, member: SocketAddr) -> Result<()> {
    let mut client = Client::new(member);
    let mut ask = async |path| anyhow::Ok(client.get(path).await?.json::<Value>()?);
    let ready = if name == "etcd" {
        ask("/health").await?["health"] == "true"
    } else {
        let others = (COUNT - 1).to_string();
        ask("/net_info").await?["result"]["n_peers"] == others.as_str()
            && ask("/status").await?["result"]["sync_info"]["latest_block_height"] != "0"
    };
    if !ready {
        bail!("{name} at {member} is not ready");
    }
    Ok(())
}
