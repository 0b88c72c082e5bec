//! An extract through a gateway, before and after its nodes have pruned the records.

use super::{
    Bench, Release, TIMEOUT,
    backups::Bucket,
    elapsed_ms, middle,
    search::fill,
    server,
    table::{self, Bar},
};
use crate::nodes::{self, COUNT, GENESIS, Nodes, Programs, Setup, patiently, status};
use anyhow::{Result, ensure};
use futures::future::try_join_all;
use std::{
    fs::{self, File},
    process::Stdio,
    time::{Duration, Instant},
};
use tokio::process::{Child, Command};

const GATEWAY: &str = "127.0.9.101:8080";
const READER: &str = "127.0.9.101:8443";
/// Nodes prune only behind a snapshot that is a minute old, and a merged backup.
const PRUNING_TIMEOUT: Duration = Duration::from_secs(300);

pub(super) async fn history(bench: &Bench<'_>) -> Result<()> {
    let (node, bucket) = (bench.node(Release::New)?, Bucket::start(bench).await?);
    let setup =
        Setup { storage: "retention_mb = 1\nrequire_archived = true".into(), ..Setup::default() };
    let mut nodes =
        Nodes::start_with(Programs::honest(&node), setup, COUNT, &bench.directory.join("chain"))
            .await?;
    let measured = measure(bench, &bucket, &nodes).await;
    table::head(
        &format!("an extract of {} entries", bench.arguments.payloads),
        ["nodes", "bucket"],
    );
    table::ratio("made and verified", nodes.end(measured).await?, table::ms, Bar::AtMost(2.0));
    Ok(())
}

async fn measure(bench: &Bench<'_>, bucket: &Bucket<'_>, nodes: &Nodes<'_>) -> Result<[f64; 2]> {
    let spawn = |name: &str, command: &mut Command| -> Result<Child> {
        let log = File::create(bench.directory.join(format!("{name}.log")))?;
        Ok(command.stdout(Stdio::null()).stderr(log).kill_on_drop(true).spawn()?)
    };
    let key = bench.directory.join("history.key");
    fs::write(&key, rand::random::<[u8; 32]>())?;
    let (mut gateway, addresses) =
        (Command::new(bench.binary("cretoai-api")), nodes.api_addresses());
    gateway.args(["--listen", GATEWAY, "--metrics-listen", "127.0.9.101:0"]);
    gateway.arg(format!("--history=https://{READER}")).arg("--history-key").arg(&key);
    gateway
        .args(nodes.names().zip(&addresses).map(|(name, at)| format!("--node={name}=http://{at}")));
    let _gateway = spawn("gateway", gateway.arg("--genesis").arg(nodes.folder().join(GENESIS)))?;
    let (node, gateway) = (server(addresses[0])?, server(GATEWAY.parse()?)?);
    // These records alone must exceed the size limit, so that all earlier ones are pruned.
    let advance = async || {
        let data: Vec<u8> = (0..4_096).map(|_| rand::random()).collect();
        anyhow::Ok(node.post("/v1/payloads", data, 4_096, TIMEOUT).await?.success()?)
    };
    let serves = |sequence: u64| {
        let gateway = &gateway;
        patiently(move || async move {
            gateway.get(&format!("/v1/records/{sequence}"), TIMEOUT).await?.success()
        })
    };

    fill(addresses[0], 0..bench.arguments.payloads).await?;
    let until_ms = status(0).await?.time_ms + 1;
    advance().await?;
    nodes.certified().await?;
    let (last, mut times) = (status(0).await?.sequence, [Vec::new(), Vec::new()]);
    serves(last).await?;
    for _ in 0..bench.arguments.runs {
        times[0].push(extract(bench, nodes, until_ms).await?);
    }

    for _ in 0..600 {
        advance().await?;
    }
    nodes.certified().await?;
    let mut archive = bucket.command(nodes, "archive")?;
    archive.args(["--summaries", "--max-lag=4s", "--reader"]).arg(nodes.control_key_file()?);
    archive.args((0..COUNT).map(|index| format!("--node={}", nodes::control(index))));
    let (_archiver, began) = (spawn("archiver", &mut archive)?, Instant::now());
    while try_join_all((0..COUNT).map(status)).await?.iter().any(|it| it.first <= last) {
        ensure!(began.elapsed() < PRUNING_TIMEOUT, "the nodes do not prune");
        advance().await?;
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
    // Each run has a new reader, so that it downloads and replays every object.
    for _ in 0..bench.arguments.runs {
        let mut serve = bucket.command(nodes, "serve")?;
        let mut reader =
            spawn("reader", serve.args(["--listen", READER, "--history-key"]).arg(&key))?;
        patiently(|| async { gateway.get("/v1/sources", TIMEOUT).await?.success() }).await?;
        times[1].push(extract(bench, nodes, until_ms).await?);
        reader.kill().await?;
    }
    Ok(times.map(middle))
}

/// The milliseconds of `cretoai extract`. The old release, if there is one, verifies the file too.
async fn extract(bench: &Bench<'_>, nodes: &Nodes<'_>, until_ms: u64) -> Result<f64> {
    let (file, began) = (bench.directory.join("audit.extract"), Instant::now());
    let cli = |program| {
        let mut cli = Command::new(program);
        cli.arg("--home").arg(bench.directory.join("home")).args(["--output", "json"]);
        cli
    };
    let mut make = cli(bench.binary("cretoai"));
    make.args(["--server", &format!("http://{GATEWAY}"), "extract", "--topic=audit"]);
    super::backups::json(make.arg(format!("--until={until_ms}")).arg("--file").arg(&file)).await?;
    let took = elapsed_ms(began);
    let mut verify = cli(bench
        .node(Release::Old)
        .or_else(|_| bench.node(Release::New))?
        .with_file_name("cretoai"));
    verify.arg("verify").arg("--genesis").arg(nodes.folder().join(GENESIS)).arg(&file);
    // The exit code for an extract without anchors differs between releases.
    let output = verify.output().await?;
    let verified: serde_json::Value = serde_json::from_slice(&output.stdout)?;
    ensure!(verified["verdict"] == "unanchored", "{verified}");
    ensure!(verified["payloads"].as_u64() >= Some(bench.arguments.payloads), "{verified}");
    fs::remove_file(&file)?;
    Ok(took)
}
