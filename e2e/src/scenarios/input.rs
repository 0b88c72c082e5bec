//! Bad CretoClusters, and edits by hand, which stay while the operator is paused.

use super::{lab::Lab, standby::acted};
use crate::k8s::{MANAGER, raw, until};
use anyhow::{Context, Result, ensure};
use hyper::Method;
use k8s_openapi::api::core::v1::{ConfigMap, Service};
use kube::api::{Patch, PatchParams};
use serde_json::{Value, json};
use std::time::{Duration, Instant};

const MERGE: &str = "application/merge-patch+json";
const JSON: &str = "application/json";
/// An operator sees a change within this time.
const SEEN: Duration = Duration::from_secs(30);
/// One that does not act would undo an edit within this time.
const TEMPTED: Duration = Duration::from_secs(5);

/// A write that must be refused.
struct Bad {
    what: &'static str,
    method: Method,
    object: Value,
    /// The words that the refusal must have: the field, and the fix.
    says: &'static [&'static str],
}

fn creation(what: &'static str, name: &str, spec: Value, says: &'static [&'static str]) -> Bad {
    let object = json!({
        "apiVersion": "cretoai.io/v1alpha1",
        "kind": "CretoCluster",
        "metadata": {"name": name},
        "spec": spec,
    });
    Bad { what, method: Method::POST, object, says }
}

fn change(what: &'static str, spec: Value, says: &'static [&'static str]) -> Bad {
    Bad { what, method: Method::PATCH, object: json!({ "spec": spec }), says }
}

fn all() -> Vec<Bad> {
    vec![
        creation(
            "replicas 0",
            "bad",
            json!({"replicas": 0}),
            &["spec.replicas must be 1", "set 4"],
        ),
        creation(
            "replicas 2",
            "bad",
            json!({"replicas": 2}),
            &["spec.replicas must be 1", "set 4"],
        ),
        creation(
            "an unknown field",
            "bad",
            json!({"replicas": 4, "replicaCount": 4}),
            &["unknown field", "spec.replicaCount"],
        ),
        creation(
            "a 10,000-character name",
            &"a".repeat(10_000),
            json!({"replicas": 4}),
            &["metadata.name", "more than"],
        ),
        creation(
            "a 41-character name",
            &"a".repeat(41),
            json!({"replicas": 4}),
            &["metadata.name", "at most 40", "shorter name"],
        ),
        change(
            "shrinking storage",
            json!({"storage": {"size": "1Gi"}}),
            &["spec.storage.size never shrinks", "or more"],
        ),
        change(
            "a reserved label",
            json!({"inheritedMetadata": {"labels": {"app.kubernetes.io/name": "other"}}}),
            &["spec.inheritedMetadata.labels", "prefix of your own"],
        ),
        change(
            "two validators after birth",
            json!({"replicas": 2}),
            &["spec.replicas must be 1", "set 4"],
        ),
    ]
}

/// Bad resources are refused, and edits by hand are undone.
pub async fn refused(lab: &mut Lab) -> Result<String> {
    let cluster = &lab.cluster;
    let before = cluster.get().await?;
    let collection =
        format!("/apis/cretoai.io/v1alpha1/namespaces/{}/cretoclusters", cluster.namespace);
    let mut count = 0;
    for bad in all() {
        let (path, content_type) = match bad.method {
            Method::POST => (format!("{collection}?fieldValidation=Strict"), JSON),
            _ => (format!("{collection}/{}?fieldValidation=Strict", cluster.name), MERGE),
        };
        let (status, message) =
            raw(&lab.client, bad.method, &path, content_type, &bad.object).await?;
        let shown: String = message.chars().take(600).collect();
        ensure!(
            (400..500).contains(&status),
            "{}: the API server answered {status}: {shown}",
            bad.what
        );
        for words in bad.says {
            ensure!(
                message.contains(words),
                "{}: the refusal does not say '{words}': {shown}",
                bad.what
            );
        }
        count += 1;
    }
    let after = cluster.get().await?;
    ensure!(
        after.metadata.generation == before.metadata.generation,
        "a refused change changed the resource"
    );
    let repaired = drift(lab).await?;
    Ok(format!(
        "{count} refused, each with field and fix; edits of a Service and a ConfigMap put back \
         within {:.1} s, with Events, and none during a pause",
        repaired.as_secs_f64()
    ))
}

/// Adds to one object of the operator by hand and changes another, during a pause. Returns the time
/// from its end until both are as before. No node sees the wrong ConfigMap in so short a time.
async fn drift(lab: &Lab) -> Result<Duration> {
    let cluster = &lab.cluster;
    let (service, config) = (format!("{}-api", cluster.name), format!("{}-config", cluster.name));
    let edit =
        PatchParams { field_manager: Some(format!("{MANAGER}-hand")), ..PatchParams::default() };
    acted(lab, true, SEEN).await.context("pausing the cluster")?;
    let body = json!({"spec": {"selector": {"app.kubernetes.io/instance": "mine"}}});
    cluster
        .api::<Service>()
        .patch(&service, &edit, &Patch::Merge(&body))
        .await
        .context("editing the Service")?;
    let selector = || async {
        let service = cluster.api::<Service>().get(&service).await?;
        anyhow::Ok(service.spec.and_then(|spec| spec.selector).unwrap_or_default())
    };
    tokio::time::sleep(TEMPTED).await;
    let edited = selector().await?.contains_key("app.kubernetes.io/instance");
    ensure!(edited, "the operator put an edit back although the cluster is paused");
    let body = json!({"data": {"node.toml": "[node]\n"}});
    cluster
        .api::<ConfigMap>()
        .patch(&config, &edit, &Patch::Merge(&body))
        .await
        .context("editing the ConfigMap")?;
    let began = Instant::now();
    acted(lab, false, SEEN).await.context("ending the pause")?;
    until(Duration::from_secs(30), "the edits to be put back", || async {
        let selector = selector().await?;
        let text = cluster
            .api::<ConfigMap>()
            .get(&config)
            .await?
            .data
            .unwrap_or_default()
            .remove("node.toml")
            .unwrap_or_default();
        let as_before =
            !selector.contains_key("app.kubernetes.io/instance") && text.contains("[consensus]");
        Ok(if as_before {
            Ok(())
        } else {
            Err(format!("selector {selector:?}, node.toml of {} bytes", text.len()))
        })
    })
    .await?;
    let took = began.elapsed();
    until(Duration::from_secs(10), "Events about the edits", || async {
        let events = cluster.events().await?;
        let told = |name: &str| {
            events.iter().any(|(reason, note)| reason == "DriftRepaired" && note.contains(name))
        };
        Ok(if told(&service) && told(&config) { Ok(()) } else { Err(format!("{events:?}")) })
    })
    .await?;
    cluster.whole(Duration::from_secs(60)).await.context("after the edits were put back")?;
    Ok(took)
}
