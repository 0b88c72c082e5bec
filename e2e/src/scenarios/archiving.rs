//! Continuous archiving: a namespace is deleted under load with all its volumes and Secrets, and
//! one command restores the chain from the bucket. The scenario has its own namespace and operator.

use super::{
    attacker::{Folder, genesis},
    backup::{create_secrets, credentials, destination, prove, s3},
    check::all_hold,
    lab::{Lab, small_spec},
    recovery,
    traffic::{Traffic, Way},
};
use crate::{
    figures::seconds,
    k8s::{Cluster, delete_namespace, kubectl, program, until},
    s3::{BUCKET, S3},
};
use anyhow::{Context, Result, ensure};
use serde_json::json;
use std::time::{Duration, Instant};
use tokio::process::Command;

const MAX_LAG: Duration = Duration::from_secs(20);
/// Five clients that pause this long submit at most 20 payloads a second.
const PAUSE: Duration = Duration::from_millis(250);
const WITNESS: &str = "one.example+b005649e+BHISKw6+SS9SSam6Uh9MywhWVVwH8LtI/NqMHrluc7jJ";
const DELETION: Duration = Duration::from_secs(120);

pub async fn namespace_lost(lab: &mut Lab) -> Result<String> {
    let s3 = s3(lab).await?;
    let (lost, file) = (lab.fork("lost"), lab.fork("file"));
    let (bare, whole) =
        tokio::join!(Box::pin(play(&lost, &s3)), Box::pin(recovery::play(&file, &s3)));
    Ok(format!("{}; {}", bare?, whole?))
}

async fn play(lab: &Lab, s3: &S3) -> Result<String> {
    let (namespace, operator) = (lab.cluster.namespace.as_str(), &lab.installation);
    lab.install_operator().await?;
    create_secrets(lab, namespace).await?;
    let old = Cluster::new(&lab.client, namespace, "old");
    let key = format!("--from-literal=CRETO_ANCHOR_KEY={}", "7".repeat(64));
    kubectl(&lab.settings, &["-n", namespace, "create", "secret", "generic", "log", &key]).await?;
    // The S3 server stands in for a witness that is out of order.
    let witness = json!({ "key": WITNESS, "url": format!("http://{}", s3.address) });
    let anchoring = json!({ "keySecret": "log", "witnesses": [witness] });
    let continuous = json!({ "maxLagSeconds": MAX_LAG.as_secs(), "anchoring": anchoring });
    // Without scheduled backups, the restore has only what the archiver has uploaded.
    let backup =
        json!({ "destination": destination(s3), "continuous": continuous, "suspend": true });
    old.apply(&small_spec(&json!({ "replicas": 1, "backup": backup }))).await?;
    let status = old.whole(Duration::from_secs(120)).await?.status.context("no status")?;
    let chain = status.chain_id.context("no chain id")?;
    let folder = Folder::new()?;
    let genesis = folder.write("genesis", &genesis(&old).await?)?;

    let (traffic, loaded) =
        (Traffic::begin(&old, &[Way::Pod(old.pod(0))], 5, PAUSE), Instant::now());
    old.condition("ContinuousArchiving", "True", Duration::from_secs(90)).await?;
    until(Duration::from_secs(90), "payloads that are older than the permitted lag", || async {
        let old_enough =
            traffic.seen().finals.iter().filter(|it| it.at.elapsed() > MAX_LAG).count();
        Ok(if old_enough >= 100 { Ok(()) } else { Err(format!("there are {old_enough}")) })
    })
    .await?;
    until(Duration::from_secs(120), "the log's key and the failing witness", || async {
        let message = old.condition("Witnessed", "False", Duration::from_secs(30)).await?;
        let names_both = message.contains(&chain) && message.contains("witness one.example");
        Ok(if names_both { Ok(()) } else { Err(message) })
    })
    .await?;
    kubectl(&lab.settings, &["-n", namespace, "get", "service", "old-archiver"]).await?;
    let lost = Instant::now();
    let deleted = delete_namespace(&lab.client, namespace, DELETION).await;
    let finals = std::mem::take(&mut traffic.seen().finals);
    drop(traffic);
    deleted?;
    // The operator's Role went with the namespace.
    operator.uninstall(&lab.settings).await?;

    let began = Instant::now();
    let mut restore = Command::new(&lab.settings.plugin);
    restore
        .args(["restore", "new", "-n", namespace, "--chain-id", &chain, "--credentials-from-env"])
        .args(["--bucket", BUCKET, "--endpoint", &format!("http://{}", s3.address)])
        .args(["--replicas", "1", "--storage-size", "1Gi"])
        .envs(credentials());
    program(&mut restore).await?;
    // The default requests do not fit a small host, and the checks ask the node itself.
    let new = Cluster::new(&lab.client, namespace, "new");
    new.change(&small_spec(&json!({ "replicas": 1 }))).await?;
    operator.operator(&lab.settings).await?;
    let status = new.whole(Duration::from_secs(180)).await?.status.context("no status")?;
    let back = began.elapsed();

    let restored = status.restored.context("the status does not say what was restored")?;
    let last = restored.sequence.unsigned_abs();
    let (kept, missing): (Vec<_>, Vec<_>) =
        finals.into_iter().partition(|it| it.known.place.sequence <= last);
    let loss = missing.iter().map(|it| lost.saturating_duration_since(it.at)).max();
    let loss = loss.unwrap_or_default();
    ensure!(loss <= MAX_LAG, "a payload that was final {loss:?} before the loss is missing");
    let rate = kept.iter().filter(|it| it.at < lost).count() as f64 / (lost - loaded).as_secs_f64();
    let kept: Vec<_> = kept.into_iter().map(|it| it.known).collect();
    all_hold(&new, &kept).await?;
    prove(lab, &new, &kept, &genesis).await?;
    // The other half of the scenario runs for minutes more.
    lab.start_clean_up().await?;
    Ok(format!(
        "namespace deleted at {rate:.0} payloads/s; one command restored {} payloads in {}, equal \
         and with a valid receipt; the last {} before the deletion are missing",
        kept.len(),
        seconds(back),
        seconds(loss)
    ))
}
