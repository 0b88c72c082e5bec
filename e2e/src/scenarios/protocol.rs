//! The steps from release 0.1 to protocol version 2, which `day-two protocol` makes under load.

use super::{
    attacker::{Folder, genesis},
    check::{all_hold, names},
    client::cretoai,
    lab::{Known, Lab},
    plugin::creto,
};
use crate::{
    api::{metric, submit_to_any},
    k8s::{Cluster, condition, is_ready, until},
    load::random_payload,
};
use anyhow::{Result, ensure};
use k8s_openapi::api::{
    apps::v1::StatefulSet,
    core::v1::{Pod, PodSpec},
};
use kube::{ResourceExt, api::EvictParams};
use serde_json::json;
use std::time::Duration;

/// The time after which a step has failed.
const STEP: Duration = Duration::from_secs(240);

fn image(spec: Option<&PodSpec>) -> Option<&str> {
    spec?.containers.first()?.image.as_deref()
}

async fn template_image(cluster: &Cluster) -> Result<Option<String>> {
    let set = cluster.api::<StatefulSet>().get(&cluster.name).await?;
    Ok(set.spec.and_then(|spec| image(spec.template.spec.as_ref()).map(str::to_owned)))
}

/// Sets the image, and evicts the next pod as soon as all are ready. The operator alone would wait
/// 30 s for each. The PodDisruptionBudget keeps the two from taking a pod each.
pub(super) async fn roll_out(cluster: &Cluster, wanted: &str) -> Result<()> {
    let size = usize::try_from(cluster.change(&json!({ "image": wanted })).await?.spec.replicas)?;
    until(STEP, &format!("all pods to run {wanted}"), || async {
        let pods = cluster.pods().await?;
        let ready = pods.iter().filter(|pod| is_ready(pod)).count();
        if ready < size || template_image(cluster).await?.as_deref() != Some(wanted) {
            return Ok(Err(format!("{ready} pods are ready, or the template is older")));
        }
        let Some(pod) = pods.iter().find(|pod| image(pod.spec.as_ref()) != Some(wanted)) else {
            return Ok(Ok(()));
        };
        cluster.api::<Pod>().evict(&pod.name_any(), &EvictParams::default()).await?;
        Ok(Err(format!("{} was evicted", pod.name_any())))
    })
    .await?;
    let status = cluster.whole(STEP).await?.status.unwrap_or_default();
    let version = status.protocol_version;
    ensure!(version == Some(1), "the pinned protocol version became {version:?}");
    Ok(())
}

/// Raises the version with the plugin, and waits until every node has sealed all earlier records.
pub(super) async fn raise_and_convert(lab: &Lab) -> Result<()> {
    let cluster = &lab.cluster;
    creto(lab, &["protocol", &cluster.name, "2", "--yes"]).await?;
    until(STEP, "protocol version 2", || async {
        let resource = cluster.get().await?;
        let version = resource.status.as_ref().and_then(|status| status.protocol_version);
        let (_, state) = condition(&resource, "Progressing").unwrap_or_default();
        Ok(if version == Some(2) { Ok(()) } else { Err(state) })
    })
    .await?;
    let raised = cluster.node(&cluster.pod(0)).await?.status().await?.sequence;
    for name in names(cluster).await? {
        until(STEP, &format!("{name} to seal the records up to {raised}"), || async {
            let sealed = metric(&cluster.metrics(&name).await?, "cretoai_sealed_sequence", "");
            Ok(if sealed >= raised as f64 { Ok(()) } else { Err(format!("it is at {sealed}")) })
        })
        .await?;
    }
    Ok(())
}

/// Asks for the `old` image, which the operator has to keep out of the pod template.
pub(super) async fn downgrade_is_held(cluster: &Cluster, old: &str, current: &str) -> Result<()> {
    cluster.change(&json!({ "image": old })).await?;
    until(STEP, "the operator to hold the old image", || async {
        let status = cluster.get().await?.status.unwrap_or_default();
        let stalled = status.conditions.into_iter().find(|it| it.type_ == "Stalled");
        let reason = stalled.map(|it| it.reason).unwrap_or_default();
        Ok(if reason == "ImageTooOld" { Ok(()) } else { Err(reason) })
    })
    .await?;
    let template = template_image(cluster).await?;
    ensure!(template.as_deref() == Some(current), "the pod template has {template:?}");
    cluster.change(&json!({ "image": current })).await?;
    cluster.condition("Stalled", "False", STEP).await.map(|_| ())
}

/// A payload that the old release stored, with the receipt that it issued.
pub(super) struct OldReceipt {
    directory: Folder,
    known: Known,
}

impl OldReceipt {
    pub(super) async fn fetch(lab: &Lab) -> Result<Self> {
        let (address, data) = (lab.cluster.service_address().await?, random_payload(1_000));
        let known =
            Known::new(&submit_to_any(address, &data, Duration::from_secs(20)).await?, &data)?;
        let receipt = Self { directory: Folder::new()?, known };
        receipt.directory.write("genesis", &genesis(&lab.cluster).await?)?;
        receipt
            .cretoai(lab, ["receipt", &receipt.known.id, "--file", &receipt.path("old")])
            .await?;
        Ok(receipt)
    }

    /// Checks that the nodes still serve the payload, and that both receipts verify.
    pub(super) async fn verify(&self, lab: &Lab) -> Result<()> {
        all_hold(&lab.cluster, std::slice::from_ref(&self.known)).await?;
        let (id, genesis) = (&self.known.id, self.path("genesis"));
        self.cretoai(lab, ["receipt", id, "--file", &self.path("new")]).await?;
        for file in ["old", "new"] {
            let output =
                self.cretoai(lab, ["verify", &self.path(file), "--genesis", &genesis]).await?;
            ensure!(output.contains(id), "the {file} receipt proves: {output}");
        }
        Ok(())
    }

    fn path(&self, name: &str) -> String {
        self.directory.place(name).to_string_lossy().into_owned()
    }

    async fn cretoai(&self, lab: &Lab, arguments: [&str; 4]) -> Result<String> {
        cretoai(lab, &format!("http://{}", lab.cluster.service_address().await?), &arguments).await
    }
}
