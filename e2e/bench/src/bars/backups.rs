//! Nightly backups and continuous archiving, by the binary that the Jobs run.

use super::{
    Bench, Release, elapsed_ms, middle, slowest,
    table::{self, Bar},
};
use crate::{
    Arguments, describe, measure,
    nodes::{self, COUNT, Nodes, Programs, patiently, status},
};
use anyhow::{Context, Result, ensure};
use cretoai_e2e::{
    api::Client,
    load::Shape,
    progress::Progress,
    s3::{ACCESS_KEY, BUCKET, S3, SECRET_KEY},
};
use serde_json::Value;
use std::{
    net::{Ipv4Addr, SocketAddr},
    process::Stdio,
    time::Instant,
};
use tokio::process::Command;

/// The status port of the archiver.
const ARCHIVER: (Ipv4Addr, u16) = (Ipv4Addr::new(127, 0, 9, 100), 8081);
/// Far below the default, so that even a short run includes uploads.
const MAX_LAG: &str = "4s";

/// A bucket of a local S3 server.
pub(super) struct Bucket<'a> {
    bench: &'a Bench<'a>,
    s3: S3,
}

impl<'a> Bucket<'a> {
    pub(super) async fn start(bench: &'a Bench<'a>) -> Result<Self> {
        let (program, directory) = (&bench.arguments.bars.s3_server, bench.directory.join("s3"));
        Ok(Self { bench, s3: S3::start(program, Ipv4Addr::LOCALHOST.into(), directory).await? })
    }

    pub(super) fn command(&self, nodes: &Nodes<'_>, verb: &str) -> Result<Command> {
        let mut command = Command::new(self.bench.binary("cretoai-backup"));
        command
            .arg(verb)
            .env("AWS_ACCESS_KEY_ID", ACCESS_KEY)
            .env("AWS_SECRET_ACCESS_KEY", SECRET_KEY)
            .env("CRETO_CHAIN_ID", nodes.chain_id()?.to_string())
            .env("CRETO_BACKUP_BUCKET", BUCKET)
            .env("CRETO_BACKUP_UNENCRYPTED", "true")
            .env("CRETO_BACKUP_ENDPOINT", format!("http://{}", self.s3.address))
            .kill_on_drop(true);
        Ok(command)
    }

    /// Makes a backup and verifies it, without the rotating share. Returns the milliseconds, and
    /// the bytes that were read from the bucket.
    async fn back_up(&self, nodes: &Nodes<'_>) -> Result<[f64; 2]> {
        let mut create = self.command(nodes, "create")?;
        create.args(["--open", "--node", &nodes::control(0).to_string()]);
        create.args(["--node-key", &status(0).await?.key_fingerprint]);
        create.arg("--reader").arg(nodes.control_key_file()?);
        let began = Instant::now();
        let created = json(&mut create).await?;
        let mut verify = self.command(nodes, "verify")?;
        verify.arg(created["id"].as_str().context("the backup has no id")?);
        verify.args(["--reread-within", "168h", "--reread-limit", "0", "--prune", "--keep", "7"]);
        let verified = json(&mut verify).await?;
        let read = [created, verified].map(|result| result["bytesRead"].as_f64());
        Ok([elapsed_ms(began), read.into_iter().sum::<Option<f64>>().context("no bytesRead")?])
    }

    /// Backs up the whole chain. Then it grows, and is backed up again, once for each run. Returns
    /// the medians of [`Self::back_up`] for those.
    pub(super) async fn nightly(&self, nodes: &Nodes<'_>) -> Result<[f64; 2]> {
        let mut progress = Progress::new();
        progress.tell("the first backup, verified");
        let [took, read] = self.back_up(nodes).await?;
        progress.done();
        println!("  first backup: {}, {} read", table::ms(took), table::bytes(read));
        let (arguments, mut runs) = (self.bench.arguments, Vec::new());
        let shape = Shape { lines: true, ..Shape::default() };
        let (batch, connections, patience) = (256, Some(8), 50);
        let load =
            Arguments { shape, warmup: 0, batch, connections, patience, ..arguments.clone() };
        let rate = arguments.bars.growth.div_ceil(arguments.seconds);
        for _ in 0..arguments.runs {
            let outcome = measure(&load, rate, nodes, &nodes.api_addresses()).await?.outcome;
            ensure!(outcome.finalized == outcome.due, "not all payloads are final: {outcome:?}");
            nodes.certified().await?;
            let [took, read] = self.back_up(nodes).await?;
            println!("  next backup: {}, {} read", table::ms(took), table::bytes(read));
            runs.push([took, read]);
        }
        Ok([0, 1].map(|nth| middle(runs.iter().map(|figures| figures[nth]))))
    }

    /// The p99 of clients without an archiver, and with one.
    async fn p99s(&self, nodes: &Nodes<'_>) -> Result<[f64; 2]> {
        let (arguments, targets) = (self.bench.arguments, nodes.api_addresses());
        let load = async |name: &str| {
            let run = measure(arguments, arguments.bars.low_rate, nodes, &targets).await?;
            println!("  {name}: {}", describe(&run));
            anyhow::Ok(slowest(run.outcome.p99_ms))
        };
        let without = load("without").await?;
        let listen = SocketAddr::from(ARCHIVER);
        let mut archive = self.command(nodes, "archive")?;
        archive.args(["--max-lag", MAX_LAG, "--listen", &listen.to_string()]);
        archive.args(["--node", &nodes::control(0).to_string()]);
        archive.arg("--reader").arg(nodes.control_key_file()?);
        let log = std::fs::File::create(self.bench.directory.join("archiver.log"))?;
        let mut archiver = archive.stdout(Stdio::null()).stderr(log).spawn()?;
        let caught_up = async || {
            let newest = status(0).await?.sequence;
            patiently(|| async {
                let status: Value = Client::new(listen).get("/status").await?.json()?;
                ensure!(status["sequence"].as_u64() >= Some(newest), "the archiver lags: {status}");
                Ok(())
            })
            .await
        };
        caught_up().await?;
        let with = load("with").await?;
        caught_up().await?;
        archiver.kill().await?;
        Ok([without, with])
    }
}

/// Runs a command, and parses its output.
pub(super) async fn json(command: &mut Command) -> Result<Value> {
    let output = command.output().await.context("starting cretoai-backup")?;
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    serde_json::from_slice(&output.stdout).context("parsing the output of cretoai-backup")
}

pub(super) async fn archiving(bench: &Bench<'_>) -> Result<()> {
    let title = format!("archiving within {MAX_LAG}, {} payloads/s", bench.arguments.bars.low_rate);
    table::head(&title, ["without", "with"]);
    let (node, bucket) = (bench.node(Release::New)?, Bucket::start(bench).await?);
    let directory = bench.directory.join("chain");
    let mut nodes = Nodes::start(Programs::honest(&node), COUNT, &directory).await?;
    let measured = async {
        let mut runs = Vec::new();
        for _ in 0..bench.arguments.runs {
            runs.push(bucket.p99s(&nodes).await?);
        }
        Ok([0, 1].map(|side| middle(runs.iter().map(|p99s| p99s[side]))))
    };
    let measured = measured.await;
    table::ratio("p99", nodes.end(measured).await?, table::ms, Bar::AtMost(1.2));
    Ok(())
}
