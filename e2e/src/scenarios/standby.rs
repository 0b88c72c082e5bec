//! Two operators. The one that leads hangs with the lease in its hand, and comes back later.

use super::lab::Lab;
use crate::{
    figures::seconds,
    install::Installation,
    k8s::{is_ready, kubectl, until},
    process::{of_pod, signal},
};
use anyhow::{Context, Result, ensure};
use k8s_openapi::api::{
    coordination::v1::{Lease, LeaseSpec},
    core::v1::Pod,
};
use kube::{Api, Client, ResourceExt};
use serde_json::json;
use std::time::{Duration, Instant};

/// An operator is not ready for a minute after one of its watches failed.
const STARTS: Duration = Duration::from_secs(90);
/// The standby must act within this time after the lease has expired.
const TAKEOVER: Duration = Duration::from_secs(20);
/// The first one is awake again, and would write into the lease within this time.
const TEMPTED: Duration = Duration::from_secs(5);
/// One of the two is left, whichever it is.
const SETTLES: Duration = Duration::from_secs(60);

/// Waits until so many operators are ready.
async fn scale(lab: &Lab, operators: usize) -> Result<Vec<Pod>> {
    let Installation { namespace, .. } = &lab.installation;
    let replicas = format!("--replicas={operators}");
    let chosen = "app.kubernetes.io/name=creto-operator";
    kubectl(&lab.settings, &["scale", "deployment", "-l", chosen, &replicas, "-n", namespace])
        .await?;
    until(STARTS, &format!("{operators} operators"), || async {
        let pods = lab.installation.pods(&lab.client).await?;
        let ready = pods.iter().filter(|pod| is_ready(pod)).count();
        let so = format!("{ready} of {} are ready", pods.len());
        Ok(if ready == operators && pods.len() == operators { Ok(pods) } else { Err(so) })
    })
    .await
}

/// The kubelet restarts a frozen operator at about the time when the chart's default lease expires,
/// and that operator then keeps the lease. Without the probe it stays frozen, as on a lost host.
async fn remove_liveness_probe(lab: &Lab) -> Result<()> {
    let deployment = ["deployment/creto-operator", "-n", &lab.installation.namespace];
    let path = "/spec/template/spec/containers/0/livenessProbe";
    let patch = format!("--patch={}", json!([{ "op": "remove", "path": path }]));
    for command in [["patch", "--type=json", &patch], ["rollout", "status", "--timeout=90s"]] {
        kubectl(&lab.settings, &[command, deployment].concat()).await?;
    }
    Ok(())
}

async fn lease(client: &Client, installation: &Installation) -> Result<LeaseSpec> {
    let leases: Api<Lease> = Api::namespaced(client.clone(), &installation.namespace);
    leases.get("creto-operator").await?.spec.context("the lease has no spec")
}

/// The pod that holds the lease.
pub(super) async fn holder(client: &Client, installation: &Installation) -> Result<String> {
    Ok(lease(client, installation).await?.holder_identity.unwrap_or_default())
}

/// Changes a spec without any effect on pods, and waits until an operator has acted.
pub(super) async fn acted(lab: &Lab, paused: bool, limit: Duration) -> Result<()> {
    let cluster = &lab.cluster;
    let changed = cluster.change(&json!({ "paused": paused })).await?;
    until(limit, "an operator to act on a change", || async {
        let status = cluster.get().await?.status.unwrap_or_default();
        let seen = status.observed_generation >= changed.metadata.generation;
        Ok(if seen { Ok(()) } else { Err("none did".to_owned()) })
    })
    .await
}

/// The second one takes over, and the first one leads no more when it comes back.
pub async fn takes_over(lab: &mut Lab) -> Result<String> {
    let lease = lease(&lab.client, &lab.installation).await?.lease_duration_seconds;
    let lease = Duration::from_secs(lease.context("the lease has no duration")?.try_into()?);
    if !lab.settings.test_timing {
        remove_liveness_probe(lab).await?;
    }
    let pods = scale(lab, 2).await?;
    let pod = until(STARTS, "one of the two operators to lead", || async {
        let leader = holder(&lab.client, &lab.installation).await?;
        let pod = pods.iter().find(|pod| pod.name_any() == leader);
        Ok(pod.ok_or_else(|| format!("{leader:?} holds the lease")))
    })
    .await?;
    let first = pod.name_any();
    let processes = of_pod(&pod.uid().unwrap_or_default(), "cretoai-operator");
    ensure!(!processes.is_empty(), "the operator's process is not seen from here");
    for pid in &processes {
        signal(*pid, "STOP").await?;
    }
    let frozen = Instant::now();
    let taken = acted(lab, true, lease + TAKEOVER).await;
    let took = frozen.elapsed();
    for pid in &processes {
        signal(*pid, "CONT").await?;
    }
    taken?;
    let second = holder(&lab.client, &lab.installation).await?;
    ensure!(second != first, "{first} acted although it was frozen");
    tokio::time::sleep(TEMPTED).await;
    let now = holder(&lab.client, &lab.installation).await?;
    ensure!(now == second, "{now} leads although {second} did nothing wrong");
    scale(lab, 1).await?;
    acted(lab, false, SETTLES).await?;
    lab.cluster.whole(SETTLES).await?;
    Ok(format!(
        "the second one acted on a change {} after the first one froze, with a lease of {}",
        seconds(took),
        seconds(lease)
    ))
}
