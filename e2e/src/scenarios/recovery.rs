//! A cluster with declared clients rotates its credentials under load, loses its namespace twice,
//! and returns each time from one recovery file that predates the rotation.

use super::{
    attacker::Folder,
    backup::{create_secrets, destination, spec},
    lab::Lab,
};
use crate::{
    api::API_PORT,
    install::Installation,
    k8s::{Cluster, delete_namespace, kubectl, pod_ip, program, restricted_namespace, until},
    s3::S3,
};
use anyhow::{Context, Result, ensure};
use cretoai_client::{Credentials, Server};
use k8s_openapi::{
    api::core::v1::{Pod, Secret},
    jiff::Timestamp,
};
use kube::api::ListParams;
use serde_json::{Value, json};
use std::{cell::Cell, net::SocketAddr, time::Duration};
use tokio::{process::Command, time::sleep};

const LIMIT: Duration = Duration::from_secs(180);
const REQUEST: Duration = Duration::from_secs(30);
const INTAKE: &str = "/v1/intake/audit";

/// The content of a client's Secret.
#[derive(PartialEq)]
struct Client {
    url: String,
    token: String,
    ca: String,
}

impl Client {
    async fn of(cluster: &Cluster, name: &str) -> Result<Self> {
        let data = cluster
            .api::<Secret>()
            .get(&format!("prod-client-{name}"))
            .await?
            .data
            .unwrap_or_default();
        let text = |key: &str| {
            data.get(key).map(|it| String::from_utf8_lossy(&it.0).into_owned()).unwrap_or_default()
        };
        // Only pods have the search domain.
        let url = text("url").replace(".svc:", ".svc.cluster.local:");
        Ok(Self { url, token: text("token"), ca: text("ca.crt") })
    }

    /// Sends one event over a new connection, and returns the status.
    async fn ship(&self) -> Result<u16> {
        let credentials = Credentials {
            token: Some(self.token.clone()),
            authorities: Some(self.ca.clone().into()),
        };
        let server = Server::new(&self.url, &credentials)?;
        Ok(server.post(INTAKE, b"event".to_vec(), 1 << 20, REQUEST).await?.status.as_u16())
    }

    async fn ship_until(&self, expected: u16) -> Result<()> {
        until(LIMIT, &format!("status {expected}"), || async {
            let status = self.ship().await?;
            Ok(if status == expected { Ok(()) } else { Err(status.to_string()) })
        })
        .await
    }
}

fn plugin(lab: &Lab, namespace: &str, arguments: &[&str]) -> Command {
    let mut command = Command::new(&lab.settings.plugin);
    command.args(["-n", namespace]).args(arguments).env("CRETO_RECOVERY_PASSPHRASE", "for tests");
    command
}

/// Tries to write and read anonymously at every pod, and returns only if that succeeds.
async fn probe(cluster: &Cluster) -> Result<()> {
    loop {
        for ip in cluster.api::<Pod>().list(&ListParams::default()).await?.iter().filter_map(pod_ip)
        {
            let server = Server::new(
                &format!("http://{}", SocketAddr::new(ip, API_PORT)),
                &Credentials::default(),
            )?;
            let limit = Duration::from_millis(500);
            let write = server.post(INTAKE, b"anonymous".to_vec(), 1 << 20, limit).await;
            for response in [write, server.get("/v1/records/1", limit).await].into_iter().flatten()
            {
                ensure!(!response.status.is_success(), "{ip} served an anonymous client");
            }
        }
        sleep(Duration::from_millis(100)).await;
    }
}

/// Waits until the cluster serves its clients and archives, and checks that it is closed meanwhile.
async fn started(cluster: &Cluster) -> Result<()> {
    tokio::select! {
        opened = probe(cluster) => opened?,
        ready = cluster.whole(LIMIT) => drop(ready?),
    }
    for kind in ["CredentialsApplied", "CertificateValid", "ContinuousArchiving"] {
        cluster.condition(kind, "True", LIMIT).await?;
    }
    Ok(())
}

fn shipper(generation: u8) -> Value {
    let roles = ["submit", "read", "extract"];
    json!({ "name": "shipper", "roles": roles, "tokenGeneration": generation })
}

/// Rotates token and certificate and revokes a client, while the shipper follows its Secret.
/// Returns the number of events.
async fn rotate(lab: &Lab, cluster: &Cluster, old: &Client) -> Result<usize> {
    let (is_done, count) = (Cell::new(false), Cell::new(0));
    let load = async {
        let mut ticks = tokio::time::interval(Duration::from_millis(100));
        while !is_done.get() {
            ticks.tick().await;
            let client = Client::of(cluster, "shipper").await?;
            let statuses = futures::future::try_join_all([(); 5].map(|()| client.ship())).await?;
            ensure!(statuses == [200; 5], "requests failed during the rotation: {statuses:?}");
            count.set(count.get() + 5);
            is_done.set(client.token != old.token);
        }
        anyhow::Ok(())
    };
    let api = json!({ "clients": [shipper(2)], "tls": { "hosts": ["ledger.example"] } });
    cluster.change(&json!({ "api": api })).await?;
    let published = until(LIMIT, "the new token", || async {
        // The kubelet refreshes mounted Secrets at once when their pod changes.
        let (selector, note) =
            ("app.kubernetes.io/name=cretoai-api", format!("refresh={}", Timestamp::now()));
        kubectl(
            &lab.settings,
            &["-n", &cluster.namespace, "annotate", "pods", "--overwrite", "-l", selector, &note],
        )
        .await?;
        sleep(Duration::from_secs(2)).await;
        Ok(if is_done.get() { Ok(()) } else { Err("the Secret has the old one".to_owned()) })
    });
    tokio::try_join!(load, published)?;
    ensure!(old.ship().await? == 200, "the old token has no overlap");
    Ok(count.get() + 1)
}

pub(super) async fn play(
    lab: &Lab,
    s3: &S3,
    namespace: &str,
    operator: &Installation,
) -> Result<String> {
    restricted_namespace(&lab.client, namespace).await?;
    restricted_namespace(&lab.client, &operator.namespace).await?;
    operator.operator(&lab.settings).await?;
    create_secrets(lab, namespace).await?;
    let cluster = Cluster::new(&lab.client, namespace, "prod");
    let resources = json!({ "requests": { "cpu": "20m", "memory": "32Mi" } });
    let api = json!({
        "replicas": 1, "resources": resources, "tls": { "generate": true },
        "clients": [shipper(1), { "name": "former", "roles": ["submit"] }],
    });
    let backup = json!({
        "destination": destination(s3), "continuous": { "maxLagSeconds": 15 },
        "generateKey": true, "resources": resources,
    });
    cluster.apply(&spec(&json!({ "replicas": 1, "api": api, "backup": backup }))).await?;
    started(&cluster).await?;
    let (old, former) =
        (Client::of(&cluster, "shipper").await?, Client::of(&cluster, "former").await?);
    former.ship_until(200).await?;

    // The operator generates a new key, which has to reach the archiver.
    kubectl(&lab.settings, &["-n", namespace, "delete", "secret", "backup-key"]).await?;
    cluster.change(&json!({ "storage": { "records": { "maxSizeMb": 500 } } })).await?;
    cluster.condition("PruningBlocked", "True", LIMIT).await?;
    let folder = Folder::new()?;
    let path = folder.write("recovery.age", b"")?;
    let file = path.to_str().context("the temporary directory is not UTF-8")?;
    program(&mut plugin(lab, namespace, &["recovery-file", "prod", "--force", "--file", file]))
        .await?;
    cluster.condition("RecoveryFileCurrent", "True", LIMIT).await?;
    let mut events = 1 + rotate(lab, &cluster, &old).await?;
    let current = Client::of(&cluster, "shipper").await?;
    cluster.condition("RecoveryFileCurrent", "False", LIMIT).await?;

    for _ in 0..2 {
        // Hibernation drains into the archive, so not one event may be missing afterwards.
        cluster.change(&json!({ "hibernate": true })).await?;
        cluster.condition("Hibernated", "True", LIMIT).await?;
        operator.uninstall(&lab.settings).await?;
        delete_namespace(&lab.client, namespace, LIMIT).await?;
        program(&mut plugin(lab, namespace, &["restore", "--recovery-file", file])).await?;
        tokio::try_join!(operator.operator(&lab.settings), started(&cluster))?;
        ensure!(Client::of(&cluster, "shipper").await? == current, "token, URL or CA changed");
        former.ship_until(401).await?;
        current.ship_until(200).await?;
        events += 1;
        cluster.condition("RecoveryFileCurrent", "True", LIMIT).await?;
    }
    let mut extract = plugin(lab, namespace, &["connect", "prod", "--client", "shipper", "--"]);
    extract
        .arg(&lab.settings.client_binary)
        .args(["extract", "--topic", "audit", "--since", "2020-01-01", "--file"])
        .arg(path.with_file_name("extract"));
    let summary = program(extract.env("CRETO_HOME", path.with_file_name("home"))).await?;
    ensure!(summary.contains(&format!(": {events}, ")), "{events} events were sent: {summary}");
    Ok(format!(
        "token, certificate and backup key rotated without a failed request; one recovery file \
         restored all {events} events twice, closed to anonymous and revoked clients"
    ))
}
