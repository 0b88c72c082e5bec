//! `kubectl creto` as people type it: kubectl finds the program in `PATH`, and the nodes are live.

use super::{
    attacker::Folder,
    check::{agree, each_holds, fingerprints, leader, names},
    client::cretoai,
    lab::{Known, Lab},
};
use crate::{
    api::{API_PORT, Client},
    figures::seconds,
    k8s::{program, until},
    load::random_payload,
};
use anyhow::{Context, Result, ensure};
use cretoai_control::api::encode_base64;
use k8s_openapi::api::core::v1::{Pod, Secret};
use kube::{ResourceExt, api::ListParams};
use serde_json::{Value, json};
use std::{
    env,
    path::Path,
    time::{Duration, Instant},
};
use tokio::process::Command;

/// One run of the program, which gives each node three seconds to answer.
const RUN: Duration = Duration::from_secs(60);
/// The others have to be settled for half a minute. Then a pod is replaced.
const ROTATED: Duration = Duration::from_secs(150);
/// A pod is evicted once the controller of disruption budgets has seen all pods ready.
const EVICTED: Duration = Duration::from_secs(30);
const WHOLE: Duration = Duration::from_secs(60);
/// Shorter values of Secrets occur anywhere by chance.
const TELLING: usize = 8;

/// Runs `kubectl creto` with these arguments, and returns its output.
pub(super) async fn creto(lab: &Lab, arguments: &[&str]) -> Result<String> {
    creto_in(lab, &lab.cluster.namespace, arguments).await
}

/// The same in another namespace.
pub(super) async fn creto_in(lab: &Lab, namespace: &str, arguments: &[&str]) -> Result<String> {
    let plugin = std::path::absolute(&lab.settings.plugin)?;
    let folder = plugin.parent().context("the plugin is in no folder")?.to_path_buf();
    let before = env::var_os("PATH").unwrap_or_default();
    let path = env::join_paths([folder].into_iter().chain(env::split_paths(&before)))?;
    let mut command = Command::new(&lab.settings.kubectl);
    command.env("PATH", path).arg("creto").args(arguments).args(["-n", namespace]);
    tokio::time::timeout(RUN, program(&mut command))
        .await
        .with_context(|| format!("kubectl creto {arguments:?} did not end within {RUN:?}"))?
}

/// Returns a command of the plugin that has the passphrase of recovery files, and no terminal.
pub(super) fn with_passphrase(lab: &Lab, namespace: &str, arguments: &[&str]) -> Command {
    let mut command = Command::new(&lab.settings.plugin);
    command.args(["-n", namespace]).args(arguments).env("CRETO_RECOVERY_PASSPHRASE", "for tests");
    command.stdin(std::process::Stdio::null());
    command
}

/// Waits until the screen says that all validators take part and that nothing is unknown.
async fn all_well(lab: &Lab, size: usize) -> Result<()> {
    until(WHOLE, "kubectl creto status to find all well", || async {
        let told = creto(lab, &["status", &lab.cluster.name, "-o", "json"]).await?;
        let account: Value = serde_json::from_str(&told).context("reading the status")?;
        let votes = |member: &&Value| member["state"] == "Validator";
        let voters = account["members"].as_array().into_iter().flatten().filter(votes).count();
        let well = account["ready"] == "True"
            && account["quorum"]["participating"] == json!(size)
            && account["unknown"] == json!([])
            && voters == size;
        Ok(if well { Ok(()) } else { Err(format!("{voters} vote; {account}")) })
    })
    .await
}

/// A validator gets a new key.
async fn rotated(lab: &Lab, pod: &str, before: &str) -> Result<Duration> {
    let began = Instant::now();
    creto(lab, &["rotate", &lab.cluster.name, pod]).await?;
    until(ROTATED, &format!("{pod} to vote with a new key"), || async {
        let status = lab.cluster.get().await?.status.unwrap_or_default();
        let summary = status.summary.map(|summary| summary.status).unwrap_or_default();
        let member = status.members.into_iter().find(|member| member.name == pod);
        let votes = member.is_some_and(|member| {
            let key = member.key_fingerprint.unwrap_or_default();
            member.role == "Validator" && !key.is_empty() && key != before
        });
        Ok(if votes { Ok(()) } else { Err(summary) })
    })
    .await?;
    lab.cluster.whole(WHOLE).await?;
    Ok(began.elapsed())
}

/// A pod is replaced by eviction.
async fn restarted(lab: &Lab, pod: &str) -> Result<Duration> {
    let uid = || async { anyhow::Ok(lab.cluster.api::<Pod>().get(pod).await?.uid()) };
    let before = uid().await?;
    let began = Instant::now();
    until(EVICTED, &format!("{pod} to be evicted"), || async {
        Ok(creto(lab, &["restart", pod]).await.map_err(|error| format!("{error:#}")))
    })
    .await?;
    lab.cluster.whole(WHOLE).await?;
    ensure!(uid().await? != before, "{pod} is still the same pod after its restart");
    Ok(began.elapsed())
}

/// Writes a report, and looks for every value of every Secret in it. Returns its number of files.
async fn reported(lab: &Lab, file: &Path) -> Result<usize> {
    let path = file.to_string_lossy();
    let (listed, text) = until(WHOLE, "a report with all parts", || async {
        // A report never replaces a file.
        if file.exists() {
            std::fs::remove_file(file)?;
        }
        creto(lab, &["report", &lab.cluster.name, "--file", &path]).await?;
        let listed = program(Command::new("tar").args(["-tzf", &path])).await?;
        let text = program(Command::new("tar").args(["-xzOf", &path])).await?;
        let (_, missing) = text.split_once("This could not be read:").unwrap_or_default();
        let missing: String = missing.chars().take(500).collect();
        let whole = text.contains("Everything could be read.");
        Ok(if whole { Ok((listed, text)) } else { Err(format!("it lacks: {missing}")) })
    })
    .await?;
    for pod in names(&lab.cluster).await? {
        for part in [format!("logs/{pod}.log"), format!("nodes/{pod}.metrics")] {
            ensure!(listed.contains(&part), "the report has no {part}:\n{listed}");
        }
    }
    let secrets = lab.cluster.api::<Secret>().list(&ListParams::default()).await?.items;
    ensure!(!secrets.is_empty(), "there is no Secret that could be in the report");
    for secret in &secrets {
        for (key, value) in secret.data.iter().flatten() {
            let plain = String::from_utf8(value.0.clone()).unwrap_or_default();
            let forms = [encode_base64(&value.0), hex::encode(&value.0), plain];
            let told = forms.iter().any(|form| form.len() >= TELLING && text.contains(form));
            ensure!(!told, "the report holds {key} of Secret {}", secret.name_any());
        }
    }
    Ok(listed.lines().count())
}

/// A person looks at the cluster, changes a key, restarts a pod, reads logs, and asks for help.
pub async fn typed(lab: &mut Lab) -> Result<String> {
    let cluster = lab.cluster.clone();
    let before = fingerprints(&cluster).await?;
    all_well(lab, before.len()).await?;
    let (_, leads) = leader(&cluster).await?;
    let first = before.iter().find(|(name, _)| **name != leads).context("there is no follower")?;

    let folder = Folder::new()?;
    let data = random_payload(1_000);
    let receipt =
        Client::new(cluster.service_address().await?).submit(data.clone(), WHOLE / 2).await?;
    let known = Known::new(&receipt, &data)?;
    // This node may learn of the payload a moment after the one that answered.
    each_holds(&cluster, std::slice::from_ref(first.0), std::slice::from_ref(&known)).await?;
    let node = format!("http://{}", cluster.pod_address(first.0, API_PORT).await?);
    let file = folder.write("receipt", b"")?;
    let file = file.to_string_lossy();
    cretoai(lab, &node, &["receipt", &known.id, "--file", &file]).await?;
    let genesis = folder.write("genesis", &super::attacker::genesis(&cluster).await?)?;
    let verify = ["verify", &file, "--genesis", &genesis.to_string_lossy()];
    let proof = cretoai(lab, &node, &verify).await?;
    ensure!(proof.contains(&known.id), "verify does not name payload {}: {proof}", known.id);
    lab.known.push(known);

    let rotation = rotated(lab, first.0, first.1).await.context("kubectl creto rotate")?;
    let renewed = fingerprints(&cluster).await?;
    let restart = restarted(lab, first.0).await.context("kubectl creto restart")?;
    let after = fingerprints(&cluster).await?;
    ensure!(after == renewed, "{} has yet another key after its restart", first.0);
    let changed = before.iter().filter(|(name, key)| after.get(*name) != Some(key));
    let changed: Vec<&String> = changed.map(|(name, _)| name).collect();
    ensure!(changed == [first.0], "{} was to get a new key, and {changed:?} did", first.0);

    let logs = creto(lab, &["logs", &cluster.name]).await?;
    for pod in before.keys() {
        ensure!(logs.lines().any(|line| line.starts_with(pod.as_str())), "no log of {pod}");
    }
    let files =
        reported(lab, &folder.place("report.tar.gz")).await.context("kubectl creto report")?;
    all_well(lab, before.len()).await?;
    let all = format!("{0} of {0} are participating", before.len());
    until(WHOLE, &format!("the screen to say \"{all}\""), || async {
        let page = creto(lab, &["status", &cluster.name]).await?;
        Ok(if page.contains(&all) { Ok(()) } else { Err(page) })
    })
    .await?;
    let (sequence, _) = agree(&cluster, WHOLE).await?;
    Ok(format!(
        "{} has a new key after {}, and is back with it {} after its eviction; {} lines of logs; a \
         report of {files} files without the value of any Secret; sequence {sequence}",
        first.0,
        seconds(rotation),
        seconds(restart),
        logs.lines().count(),
    ))
}
