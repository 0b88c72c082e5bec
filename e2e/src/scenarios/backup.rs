//! A chain goes through a real S3 server: its CronJob backs it up, the backup is verified, the
//! chain is deleted with all its data, and then it is restored from the bucket and an id alone, up
//! to the point before a faulty program wrote.

use super::{
    attacker::{Folder, genesis},
    check::{agree, all_hold},
    lab::{Known, Lab, small_spec},
};
use crate::{
    api::{API_PORT, submit_to_any},
    figures::seconds,
    k8s::{Cluster, kubectl, program, until},
    load::random_payload,
    s3::{ACCESS_KEY, BUCKET, S3, SECRET_KEY, node_ip},
};
use anyhow::{Context, Result, ensure};
use cretoai_crds::CretoBackup;
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use kube::api::{DeleteParams, ListParams};
use serde_json::{Value, json};
use std::{
    path::Path,
    time::{Duration, Instant},
};
use tokio::process::Command;

/// So many that the chain keeps a checkpoint in the middle.
const PAYLOADS: usize = 70;
/// The records between two checkpoints that a chain keeps.
const INTERVAL: u64 = 64;
const SECRET: &str = "bucket";
const KEY: &str = "backup-key";

/// Starts an S3 server at the address of the Kubernetes node, which pods reach.
pub(super) async fn s3(lab: &Lab) -> Result<S3> {
    let ip = node_ip(&lab.client).await?;
    let name = format!("{}-s3-{:08x}", lab.cluster.namespace, rand::random::<u32>());
    S3::start(&lab.settings.s3, ip, std::env::temp_dir().join(name)).await
}

pub(super) fn destination(s3: &S3) -> Value {
    json!({
        "s3": {
            "bucket": BUCKET, "endpoint": format!("http://{}", s3.address),
            "credentialsSecret": SECRET,
        },
        "encryptionSecret": KEY,
    })
}

/// The environment with the bucket's credentials and the encryption key.
pub(super) fn credentials() -> [(&'static str, String); 3] {
    [
        ("AWS_ACCESS_KEY_ID", ACCESS_KEY.to_owned()),
        ("AWS_SECRET_ACCESS_KEY", SECRET_KEY.to_owned()),
        ("CRETO_BACKUP_KEY", "5e".repeat(32)),
    ]
}

/// Creates the Secrets that [`destination`] names.
pub(super) async fn create_secrets(lab: &Lab, namespace: &str) -> Result<()> {
    let [id, secret, key] =
        credentials().map(|(name, value)| format!("--from-literal={name}={value}"));
    let create = ["-n", namespace, "create", "secret", "generic"];
    kubectl(&lab.settings, &[&create[..], &[SECRET, &id, &secret]].concat()).await?;
    kubectl(&lab.settings, &[&create[..], &[KEY, &key]].concat()).await?;
    Ok(())
}

/// A chain is backed up, deleted, restored, compared, and written to again.
pub async fn restored(lab: &mut Lab) -> Result<String> {
    let s3 = s3(lab).await?;
    let namespace = lab.cluster.namespace.clone();
    create_secrets(lab, &namespace).await?;
    let old = Cluster::new(&lab.client, &namespace, "old");
    let backup = json!({ "destination": destination(&s3), "continuous": { "disabled": true } });
    old.apply(&small_spec(&json!({ "backup": backup }))).await?;
    old.whole(Duration::from_secs(120)).await?;
    // A new cluster takes its first backup as soon as it has a record.
    write(&old, 1).await?;
    old.condition("BackupHealthy", "True", Duration::from_secs(120)).await?;
    let written = write(&old, PAYLOADS).await?;
    let (known, wrong): (Vec<_>, Vec<_>) =
        written.into_iter().partition(|known| known.place.sequence <= INTERVAL);
    let after = |known: &[Known]| known.iter().map(|known| known.place.sequence).max();

    let began = Instant::now();
    let status = old.back_up_by_cronjob(&lab.settings, "tonight", Duration::from_secs(120)).await?;
    let took = began.elapsed();
    let columns = kubectl(&lab.settings, &["-n", &namespace, "get", "cretobackup"]).await?;
    for column in ["PHASE", "NODE", "SEQUENCE", "SIZE", "NEW DATA", "DURATION", "VERIFIED", "AGE"] {
        ensure!(columns.contains(column), "kubectl get cretobackup has no {column}:\n{columns}");
    }
    let healthy = old.condition("BackupHealthy", "True", Duration::from_secs(30)).await?;
    let (id, chain) = (status.id.context("no id")?, status.chain_id.context("no chain id")?);
    let payloads = status.payloads.context("the backup's status has no count of payloads")?;
    ensure!(payloads >= PAYLOADS as i64, "the backup has {payloads} payloads, not {PAYLOADS}");

    // Only the bucket and two ids remain.
    let folder = Folder::new()?;
    let genesis = folder.write("genesis", &genesis(&old).await?)?;
    old.delete().await?;
    old.api::<CretoBackup>().delete("tonight", &DeleteParams::background()).await?;
    volumes_gone(&old).await?;
    let began = Instant::now();
    let new = Cluster::new(&lab.client, &namespace, "new");
    let recovery = json!({
        "id": id, "chainId": chain, "destination": destination(&s3), "sequence": INTERVAL + 3,
    });
    new.apply(&small_spec(&json!({ "bootstrap": { "recovery": recovery } }))).await?;
    let status = new.whole(Duration::from_secs(150)).await?.status.context("no status")?;
    let back = began.elapsed();
    ensure!(status.chain_id.is_some_and(|new| new != chain), "the chain has no id of its own");
    let restored = status.restored.context("the status does not say what was restored")?;
    let last = restored.sequence;
    ensure!(last == INTERVAL as i64, "restored up to {last}, not to the checkpoint at {INTERVAL}");
    all_hold(&new, &known).await?;
    for payload in &wrong {
        // A node responds with 503 for an unknown payload whenever its peers are late.
        let found = until(Duration::from_secs(30), "a node that has caught up", || async {
            new.node(&new.pod(0)).await?.read(&payload.id).await.map(Ok)
        })
        .await?;
        ensure!(found.is_none(), "payload {} came back from after sequence {last}", payload.id);
    }
    prove(lab, &new, &known, &genesis).await?;
    let later = write(&new, 3).await?;
    ensure!(after(&later) > after(&known), "new payloads do not come after the old ones");
    agree(&new, Duration::from_secs(20)).await?;
    new.delete().await?;
    Ok(format!(
        "{payloads} payloads backed up, encrypted, and verified in {} (\"{healthy}\"); deleted; \
         restored from the bucket and an id up to sequence {last} in {}: equal on all nodes, \
         nothing later, an old receipt verifies, sequences go on",
        seconds(took),
        seconds(back)
    ))
}

async fn write(cluster: &Cluster, count: usize) -> Result<Vec<Known>> {
    let address = cluster.service_address().await?;
    let mut known = Vec::new();
    for _ in 0..count {
        let data = random_payload(20_000);
        let receipt = submit_to_any(address, &data, Duration::from_secs(20)).await?;
        known.push(Known::new(&receipt, &data)?);
    }
    Ok(known)
}

async fn volumes_gone(cluster: &Cluster) -> Result<()> {
    let prefix = format!("data-{}-", cluster.name);
    until(Duration::from_secs(60), "its volumes to be gone", || async {
        let claims = cluster.api::<PersistentVolumeClaim>().list(&ListParams::default()).await?;
        let names = claims.items.iter().filter_map(|claim| claim.metadata.name.as_deref());
        let left = names.filter(|name| name.starts_with(&prefix)).count();
        Ok(if left == 0 { Ok(()) } else { Err(format!("{left} are left")) })
    })
    .await
}

/// A restored node gives a receipt for an old payload, and it verifies with the old genesis.
pub(super) async fn prove(
    lab: &Lab,
    cluster: &Cluster,
    known: &[Known],
    genesis: &Path,
) -> Result<()> {
    let payload = known.first().context("nothing is known")?;
    let node = format!("http://{}", cluster.pod_address(&cluster.pod(0), API_PORT).await?);
    let file = genesis.with_file_name("receipt");
    let cretoai = |arguments: &[&str]| {
        let mut command = Command::new(&lab.settings.client_binary);
        command.args(["--server", &node]).args(arguments);
        command.env("CRETO_HOME", file.with_file_name("home"));
        command
    };
    let (file, genesis) = (file.to_string_lossy(), genesis.to_string_lossy());
    program(&mut cretoai(&["receipt", &payload.id, "--file", &file])).await?;
    let told = program(&mut cretoai(&["verify", &file, "--genesis", &genesis])).await?;
    ensure!(told.contains(&payload.id), "verify said: {told}");
    Ok(())
}
