//! Faults that Kubernetes tells in Events alone.
//!
//! The rule: they are told to people and decide nothing, so Events that cannot be read are no
//! failure.

use super::list;
use crate::{cluster::view::Volume, job::STARTING};
use k8s_openapi::{
    api::core::v1::{Event as KubeEvent, Pod as KubePod},
    jiff::{SignedDuration, Timestamp},
};
use kube::{Api, Client, api::ListParams};
use std::collections::BTreeMap;
use tracing::debug;

/// A container may take so long to begin without a fault.
const SOON: SignedDuration = SignedDuration::from_secs(15);

/// The Events with these `fields` that are `is_relevant`.
async fn events(
    client: &Client,
    namespace: &str,
    fields: &str,
    is_relevant: impl Fn(&KubeEvent) -> bool,
) -> Vec<KubeEvent> {
    let events: Api<KubeEvent> = Api::namespaced(client.clone(), namespace);
    match list(&events, ListParams::default().fields(fields), is_relevant).await {
        Ok(events) => events,
        Err(error) => {
            debug!(namespace, %error, "cannot read Events");
            Vec::new()
        }
    }
}

/// When an Event came last.
fn time(event: &KubeEvent) -> Option<Timestamp> {
    let series = event.series.as_ref().and_then(|series| series.last_observed_time.clone());
    let first = event.event_time.as_ref().map(|time| time.0);
    let last = event.last_timestamp.as_ref().map(|time| time.0);
    series.map(|time| time.0).max(last).max(first)
}

/// Why the API server lets the StatefulSet or Job `uid` create no pods, if it said so after the last
/// one that it let it create.
pub async fn pods_refused(client: &Client, namespace: &str, uid: &str) -> Option<String> {
    let of_owner = format!("involvedObject.uid={uid}");
    newest_create_failure(&events(client, namespace, &of_owner, |_| true).await)
}

/// The newest of `events` about the creation of pods, if it is a refusal.
#[must_use]
pub fn newest_create_failure(events: &[KubeEvent]) -> Option<String> {
    // The reason SuccessfulCreate is also that of volume claims, which come before their pod.
    let of_pods = |event: &&KubeEvent| match event.reason.as_deref() {
        Some("FailedCreate") => true,
        Some("SuccessfulCreate") => {
            // Kubernetes 1.35 changed "create Pod" to "Create Pod".
            let text = event.message.as_deref().unwrap_or_default().to_ascii_lowercase();
            text.starts_with("create pod") || text.starts_with("created pod")
        }
        _ => false,
    };
    let newest = events.iter().filter(of_pods).max_by_key(|event| time(event))?;
    (newest.reason.as_deref() == Some("FailedCreate")).then(|| newest.message.clone()).flatten()
}

/// Why the containers of pods do not begin that have had a host for a while, by the names of the
/// pods: a volume that another host holds, a missing Secret, the network of the pods.
pub async fn hindrances(
    client: &Client,
    namespace: &str,
    pods: &[KubePod],
    now: Timestamp,
) -> BTreeMap<String, String> {
    let waiting: Vec<&KubePod> = pods.iter().filter(|pod| is_being_made(pod, now)).collect();
    if waiting.is_empty() {
        return BTreeMap::new();
    }
    let is_of = |event: &KubeEvent, pod: &KubePod| event.involved_object.uid == pod.metadata.uid;
    let is_relevant = |event: &KubeEvent| waiting.iter().any(|pod| is_of(event, pod));
    let events = events(client, namespace, "involvedObject.kind=Pod", is_relevant).await;
    let told = waiting.iter().filter_map(|pod| {
        let of_pod = events.iter().filter(|event| is_of(event, pod));
        let newest = of_pod.max_by_key(|event| time(event))?;
        let warns = newest.type_.as_deref() == Some("Warning");
        Some((pod.metadata.name.clone()?, newest.message.clone().filter(|_| warns)?))
    });
    told.collect()
}

/// Why these volume claims get no volume, by their UIDs: a quota of the cloud, or no StorageClass.
pub async fn unprovisioned(
    client: &Client,
    namespace: &str,
    claims: &BTreeMap<usize, Volume>,
) -> BTreeMap<String, String> {
    // Others only tell that the volume is waited for.
    let tells = |event: &KubeEvent| {
        event.type_.as_deref() == Some("Warning")
            || event.reason.as_deref() == Some("FailedBinding")
    };
    let is_of = |event: &KubeEvent, uid: &String| event.involved_object.uid.as_ref() == Some(uid);
    let is_relevant =
        |event: &KubeEvent| tells(event) && claims.values().any(|claim| is_of(event, &claim.uid));
    let fields = "involvedObject.kind=PersistentVolumeClaim";
    let mut events = events(client, namespace, fields, is_relevant).await;
    events.sort_by_key(time);
    let told = events.into_iter();
    told.filter_map(|event| Some((event.involved_object.uid?, event.message?))).collect()
}

/// Whether a pod has had a host for a while, and its containers are still being made. The pod itself
/// tells any other reason why they do not run.
fn is_being_made(pod: &KubePod, now: Timestamp) -> bool {
    let (Some(spec), Some(status)) = (&pod.spec, &pod.status) else { return false };
    let made = pod.metadata.creation_timestamp.as_ref();
    let mut reasons = status
        .container_statuses
        .iter()
        .flatten()
        .filter_map(|container| container.state.as_ref()?.waiting.as_ref()?.reason.as_deref());
    spec.node_name.is_some()
        && status.phase.as_deref() == Some("Pending")
        && reasons.all(|reason| STARTING.contains(&reason))
        && made.is_some_and(|made| now.duration_since(made.0) > SOON)
}
