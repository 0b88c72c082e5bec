//! The README's manifest is safe as it stands: it is closed and encrypted, and after the loss of
//! its namespace it returns with its events and its newest settings. The scenario has its own
//! namespace and operator.

use super::{attacker::Folder, backup::s3, lab::Lab, plugin::with_passphrase};
use crate::{
    api::API_PORT,
    figures::seconds,
    gateway_client::{GatewayClient, REQUEST_TIMEOUT},
    k8s::{Cluster, delete_namespace, kubectl, program, restricted_namespace, until},
    readme,
    s3::{ACCESS_KEY, BUCKET, S3, SECRET_KEY},
};
use anyhow::{Context, Result, ensure};
use cretoai_client::{Credentials, Server};
use cretoai_crds::CretoCluster;
use k8s_openapi::api::core::v1::Secret;
use serde_json::Value;
use std::{
    collections::HashSet,
    convert::Infallible,
    time::{Duration, Instant},
};
use tokio::{process::Command, time::sleep};

const STEP_TIMEOUT: Duration = Duration::from_secs(180);
/// The default of `backup.continuous.maxLagSeconds`.
const MAX_LAG: Duration = Duration::from_secs(60);
const WRITE_INTERVAL: Duration = Duration::from_millis(500);
const READ: &str = "/v1/entries?topic=audit";
const PERSONAL_EVENT: &str = "Ada has the flu";
const KEPT_BACKUPS: u64 = 30;

/// The lines that the owner appends to the manifest after the recovery file was saved. The manifest
/// ends within `spec.backup`.
const LATER_SETTINGS: &str = "    retention: {count: 30}
  api:
    intake:
      topics: [{name: patients, digestOnly: true}]
      saltSecretRef: {name: intake, key: salt}
    clients:
      - {name: shipper, roles: [submit], topics: [audit]}
      - {name: auditor, roles: [read, extract], topics: [audit, patients]}
      - {name: monitor, roles: [monitor]}
      - {name: clinic, roles: [submit], topics: [patients]}
";

/// An event that the gateway has acknowledged.
struct Acknowledged {
    id: String,
    at: Instant,
}

/// The ledger's owner, with the files on their machine.
struct Owner<'a> {
    lab: &'a Lab,
    cluster: &'a Cluster,
    s3: S3,
    folder: Folder,
    manifest: String,
}

pub async fn readme_manifest(lab: &mut Lab) -> Result<String> {
    let s3 = s3(lab).await?;
    let manifest = readme::manifest(Some(s3.address))?;
    let owner = Owner { lab, cluster: &lab.cluster, s3, folder: Folder::new()?, manifest };
    lab.install_operator().await?;
    owner.create().await?;
    let shipper = refuses_writes_until_key_is_saved(&owner).await?;

    let mut acknowledged = Vec::new();
    let (clinic, lost_at) = tokio::select! {
        never = keep_writing(&shipper, &mut acknowledged) => match never {},
        result = Box::pin(run_until_namespace_is_lost(&owner, &shipper)) => result?,
    };

    waits_and_refuses_older_manifest(&owner).await?;
    let began = Instant::now();
    program(owner.restore().args(["--wait-ready", "--timeout=4m"])).await?;
    let took = began.elapsed();

    let auditor = owner.client("auditor").await?;
    let (kept, loss) = compare_events(&auditor, &acknowledged, lost_at).await?;
    has_later_settings(&owner, &auditor, &clinic).await?;
    is_closed(owner.cluster, &shipper).await?;
    shipper.write("audit", "after the restore").await?;
    Ok(format!(
        "503 until the key was saved; closed and encrypted; applied after its loss, it waited; \
         restored in {} with {kept} of {} events, all but those of the last {}, and with the \
         topic, client and retention that the recovery file lacks",
        seconds(took),
        acknowledged.len(),
        seconds(loss),
    ))
}

impl Owner<'_> {
    async fn apply(&self, manifest: &str) -> Result<String> {
        let file = self.folder.place("prod.yaml");
        readme::apply(&self.lab.settings, &self.cluster.namespace, &file, manifest).await
    }

    /// Applies the bucket's credentials and the README's manifest.
    async fn create(&self) -> Result<()> {
        let directory = self.folder.place("");
        readme::apply_credentials(&self.lab.settings, &self.cluster.namespace, &directory).await?;
        self.apply(&self.manifest).await.map(drop)
    }

    async fn client(&self, name: &str) -> Result<GatewayClient> {
        until(STEP_TIMEOUT, &format!("the Secret of {name}"), || async {
            GatewayClient::of(self.cluster, name).await.map(Ok)
        })
        .await
    }

    /// Returns a command of the plugin that ends with the path of the recovery file.
    fn with_recovery_file(&self, arguments: &[&str]) -> Command {
        let mut command = with_passphrase(self.lab, &self.cluster.namespace, arguments);
        command.arg(self.folder.place("prod.recovery.age"));
        command
    }

    fn restore(&self) -> Command {
        self.with_recovery_file(&["restore", "--recovery-file"])
    }
}

/// Returns the default client `shipper`, once the ledger takes its writes.
async fn refuses_writes_until_key_is_saved(owner: &Owner<'_>) -> Result<GatewayClient> {
    let cluster = owner.cluster;
    cluster.condition("QuorumAvailable", "True", STEP_TIMEOUT).await?;
    let shipper = owner.client("shipper").await?;
    let response = until(STEP_TIMEOUT, "the gateway to respond to a write", || async {
        let response = shipper.send("audit", "too early").await?;
        let code = response.problem().map(|problem| problem.code);
        let is_decided = response.status.is_success() || code.as_deref() == Some("key_not_saved");
        Ok(if is_decided { Ok(response) } else { Err(response.message()) })
    })
    .await?;
    ensure!(response.status == 503, "a write got {} before the key was saved", response.status);

    let message = cluster.condition("Ready", "False", Duration::ZERO).await?;
    ensure!(message.contains("kubectl creto recovery-file"), "it names no command: {message}");

    program(&mut owner.with_recovery_file(&["recovery-file", "prod", "--file"])).await?;
    cluster.whole(STEP_TIMEOUT).await?;
    shipper.write("audit", "the first event").await.context("the ledger is Ready")?;
    Ok(shipper)
}

/// Writes at a steady rate. A request that fails is no loss, because nothing was acknowledged.
async fn keep_writing(shipper: &GatewayClient, acknowledged: &mut Vec<Acknowledged>) -> Infallible {
    let mut number = 0_u64;
    loop {
        number += 1;
        if let Ok(id) = shipper.write("audit", &format!("event {number}")).await {
            acknowledged.push(Acknowledged { id, at: Instant::now() });
        }
        sleep(WRITE_INTERVAL).await;
    }
}

/// Returns the client that was added meanwhile, and the time of the loss.
async fn run_until_namespace_is_lost(
    owner: &Owner<'_>,
    shipper: &GatewayClient,
) -> Result<(GatewayClient, Instant)> {
    let cluster = owner.cluster;
    is_closed(cluster, shipper).await?;
    let clinic = add_settings(owner).await?;
    // The clinic's event and the new settings must be older than the lag too.
    let lag = sleep(MAX_LAG);

    let refusal = owner.apply(&owner.manifest).await.err();
    let refusal = refusal.context("the short manifest was applied over a secured ledger")?;
    ensure!(refusal.to_string().contains("api.clients"), "it names no field: {refusal}");
    accepts_unquoted_off(owner).await?;
    bucket_needs_key(owner).await?;
    lag.await;
    cluster.condition("RecoveryFileCurrent", "True", Duration::ZERO).await?;

    let lost_at = Instant::now();
    delete_namespace(&cluster.client, &cluster.namespace, STEP_TIMEOUT).await?;
    Ok((clinic, lost_at))
}

/// Checks that the gateway needs a token and TLS, and that no node serves a stranger.
async fn is_closed(cluster: &Cluster, shipper: &GatewayClient) -> Result<()> {
    let anonymous = shipper.server_with(None)?;
    let read = anonymous.get(READ, REQUEST_TIMEOUT).await?;
    ensure!(read.status == 401, "an anonymous read got {}", read.status);
    let write = anonymous.post("/v1/intake/audit", b"x".to_vec(), 1 << 20, REQUEST_TIMEOUT).await?;
    ensure!(write.status == 401, "an anonymous write got {}", write.status);

    let mut refusals = vec![(shipper.url.replace("https:", "http:"), "tls_required")];
    for ordinal in 0..4 {
        let node = cluster.pod_address(&cluster.pod(ordinal), API_PORT).await?;
        refusals.push((format!("http://{node}"), "gateway_only"));
    }
    for (url, expected) in refusals {
        let server = Server::new(&url, &Credentials::default())?;
        let response = server.get(READ, REQUEST_TIMEOUT).await?;
        let code = response.problem().map(|problem| problem.code);
        ensure!(code.as_deref() == Some(expected), "{url} responds: {}", response.message());
    }
    Ok(())
}

/// Adds a digest-only topic with its salt, its client and a longer retention. Returns that client,
/// which has written one event.
async fn add_settings(owner: &Owner<'_>) -> Result<GatewayClient> {
    let salt = format!("--from-literal=salt={}", hex::encode(rand::random::<[u8; 32]>()));
    let create = ["-n", &owner.cluster.namespace, "create", "secret", "generic", "intake", &salt];
    kubectl(&owner.lab.settings, &create).await?;
    owner.apply(&format!("{}{LATER_SETTINGS}", owner.manifest)).await?;

    let clinic = owner.client("clinic").await?;
    clinic.write("patients", PERSONAL_EVENT).await?;
    Ok(clinic)
}

/// kubectl reads YAML 1.1, in which an unquoted `off` is the boolean false.
async fn accepts_unquoted_off(owner: &Owner<'_>) -> Result<()> {
    let manifest = owner.manifest.replace("name: prod", "name: unrecorded");
    let manifest = format!("{manifest}  api:\n    accessRecord: off\n");
    let file = owner.folder.write("unrecorded.yaml", manifest.as_bytes())?;
    let file = file.to_string_lossy();
    let create =
        ["-n", &owner.cluster.namespace, "create", "--dry-run=server", "-ojson", "-f", &file];

    let stored: CretoCluster = serde_json::from_str(&kubectl(&owner.lab.settings, &create).await?)?;
    let spec = serde_json::to_value(stored.spec)?;
    let mode = spec.pointer("/api/accessRecord").and_then(Value::as_str);
    ensure!(mode == Some("off"), "the operator would read the mode {mode:?}");
    Ok(())
}

/// Checks that the bucket's credentials yield no event, unless the backup key comes with them.
async fn bucket_needs_key(owner: &Owner<'_>) -> Result<()> {
    let cluster = owner.cluster;
    cluster.condition("BackupHealthy", "True", STEP_TIMEOUT).await?;
    let chain = cluster.get().await?.status.and_then(|status| status.chain_id);
    let mut extract = Command::new(owner.lab.settings.node_binary.with_file_name("cretoai-backup"));
    extract
        .args(["extract", "--topic=audit", "--bucket", BUCKET])
        .args(["--chain-id", &chain.context("the status has no chain id")?])
        .arg(format!("--endpoint=http://{}", owner.s3.address))
        .arg("--file")
        .arg(owner.folder.place("audit.extract"))
        .envs([("AWS_ACCESS_KEY_ID", ACCESS_KEY), ("AWS_SECRET_ACCESS_KEY", SECRET_KEY)])
        .env_remove("CRETO_BACKUP_KEY");
    let refusal = program(&mut extract).await.err().context("the bucket is not encrypted")?;
    ensure!(refusal.to_string().contains("CRETO_BACKUP_KEY"), "it has another cause: {refusal}");

    let secret = cluster.api::<Secret>().get("prod-backup-key").await?;
    let key = secret.data.and_then(|mut data| data.remove("CRETO_BACKUP_KEY"));
    let key = String::from_utf8(key.context("the Secret has no key")?.0)?;
    program(extract.env("CRETO_BACKUP_KEY", key)).await.map(drop)
}

/// Applies the README's manifest again. It must start no ledger, and must not be restored, because
/// it lacks the digest-only rule. Leaves the namespace without a CretoCluster.
async fn waits_and_refuses_older_manifest(owner: &Owner<'_>) -> Result<()> {
    let Owner { lab, cluster, .. } = owner;
    // The operator's Role went with the namespace.
    lab.installation.uninstall(&lab.settings).await?;
    restricted_namespace(&lab.client, &cluster.namespace).await?;
    lab.installation.operator(&lab.settings).await?;
    owner.create().await?;
    let message = cluster.condition("EarlierLedger", "True", STEP_TIMEOUT).await?;
    ensure!(message.contains("restore --recovery-file"), "it names no fix: {message}");

    let refusal = program(owner.restore().arg("--yes")).await.err();
    let refusal = refusal.context("a manifest without the stored rule was restored")?.to_string();
    let names_rule = refusal.contains("digestOnly") && refusal.contains("patients");
    ensure!(names_rule, "it failed for another reason: {refusal}");

    let resource = cluster.get().await?;
    ensure!(resource.spec.bootstrap.is_none(), "the refused restore has changed the resource");
    let has_chain = resource.status.is_some_and(|status| status.bootstrapped);
    ensure!(!has_chain, "an empty ledger has started");
    cluster.delete().await
}

/// Returns how many events the ledger has kept, and how long before the loss the first missing one
/// was acknowledged.
async fn compare_events(
    auditor: &GatewayClient,
    acknowledged: &[Acknowledged],
    lost_at: Instant,
) -> Result<(usize, Duration)> {
    let entries = entries_of(auditor, "audit").await?;
    let ids: HashSet<_> = entries.iter().filter_map(|entry| entry.get("id")?.as_str()).collect();
    let (kept, missing): (Vec<_>, Vec<_>) =
        acknowledged.iter().partition(|event| ids.contains(event.id.as_str()));
    let age = |event: &Acknowledged| lost_at.saturating_duration_since(event.at);

    ensure!(acknowledged.iter().any(|event| age(event) > MAX_LAG), "no event is old enough");
    let loss = missing.into_iter().map(age).max().unwrap_or_default();
    ensure!(loss <= MAX_LAG, "an event that was acknowledged {loss:?} before the loss is missing");
    Ok((kept.len(), loss))
}

async fn entries_of(reader: &GatewayClient, topic: &str) -> Result<Vec<Value>> {
    until(STEP_TIMEOUT, "a complete search", || async { reader.entries(topic).await.map(Ok) }).await
}

/// Checks that the clinic writes with its old token, and that its event gets the same digest.
async fn has_later_settings(
    owner: &Owner<'_>,
    auditor: &GatewayClient,
    clinic: &GatewayClient,
) -> Result<()> {
    let spec = serde_json::to_value(owner.cluster.get().await?.spec)?;
    let count = spec.pointer("/backup/retention/count").and_then(Value::as_u64);
    ensure!(count == Some(KEPT_BACKUPS), "the restored ledger keeps {count:?} backups");

    clinic.write("patients", PERSONAL_EVENT).await?;
    let entries = entries_of(auditor, "patients").await?;
    let has_content = entries.iter().any(|entry| entry.get("data").is_some());
    ensure!(!has_content, "the digest-only topic has content: {entries:?}");
    let digests: Vec<_> = entries.iter().filter_map(|entry| entry.get("hmacSha256")).collect();
    let has_same_salt = matches!(digests[..], [one, other] if one == other);
    ensure!(has_same_salt, "the event has the digests {digests:?}");
    Ok(())
}
