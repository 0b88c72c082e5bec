//! Reads the failures that Kubernetes reports only in Events, for the observe stage.
//!
//! The results go into messages for people and decide nothing, so it is no error if Events cannot
//! be read.

use super::list;
use crate::{cluster::view::Volume, job::STARTING};
use k8s_openapi::{
    api::core::v1::{Event as KubeEvent, Pod as KubePod},
    jiff::{SignedDuration, Timestamp},
};
use kube::{Api, Client, api::ListParams};
use std::collections::BTreeMap;
use tracing::debug;

/// How long a pod's containers may take to start before its Events are read.
const START_GRACE_PERIOD: SignedDuration = SignedDuration::from_secs(15);

/// Lists the Events that match the field selector `fields` and the filter `is_relevant`.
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

/// Returns when an Event last occurred. Which of the three fields is set depends on the API with
/// which it was written.
fn time(event: &KubeEvent) -> Option<Timestamp> {
    let series = event.series.as_ref().and_then(|series| series.last_observed_time.clone());
    let first = event.event_time.as_ref().map(|time| time.0);
    let last = event.last_timestamp.as_ref().map(|time| time.0);
    series.map(|time| time.0).max(last).max(first)
}

/// Returns why the API server rejects the pods of the StatefulSet or Job `uid`, unless a pod has
/// been created since.
pub async fn pods_refused(client: &Client, namespace: &str, uid: &str) -> Option<String> {
    let of_owner = format!("involvedObject.uid={uid}");
    newest_create_failure(&events(client, namespace, &of_owner, |_| true).await)
}

/// Returns the message of the newest Event about the creation of pods, if that is a failure.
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
    if newest.reason.as_deref() == Some("FailedCreate") { newest.message.clone() } else { None }
}

/// Returns, by pod name, why the containers of scheduled pods have not started for a while: for
/// example a volume that another host holds, a missing Secret, or the pod network.
pub async fn start_failures(
    client: &Client,
    namespace: &str,
    pods: &[KubePod],
    now: Timestamp,
) -> BTreeMap<String, String> {
    let waiting: Vec<&KubePod> = pods.iter().filter(|pod| is_stuck_creating(pod, now)).collect();
    if waiting.is_empty() {
        return BTreeMap::new();
    }

    let is_about = |event: &KubeEvent, pod: &KubePod| event.involved_object.uid == pod.metadata.uid;
    let is_relevant = |event: &KubeEvent| waiting.iter().any(|pod| is_about(event, pod));
    let events = events(client, namespace, "involvedObject.kind=Pod", is_relevant).await;

    let warnings = waiting.iter().filter_map(|pod| {
        let of_pod = events.iter().filter(|event| is_about(event, pod));
        let newest = of_pod.max_by_key(|event| time(event))?;
        let is_warning = newest.type_.as_deref() == Some("Warning");
        if !is_warning {
            return None;
        }
        Some((pod.metadata.name.clone()?, newest.message.clone()?))
    });
    warnings.collect()
}

/// Returns, by UID, why volume claims get no volume: for example a cloud quota, or a missing
/// StorageClass.
pub async fn unprovisioned(
    client: &Client,
    namespace: &str,
    claims: &BTreeMap<usize, Volume>,
) -> BTreeMap<String, String> {
    // Other Events only say that the claim is waiting.
    let is_failure = |event: &KubeEvent| {
        event.type_.as_deref() == Some("Warning")
            || event.reason.as_deref() == Some("FailedBinding")
    };
    let is_about =
        |event: &KubeEvent, uid: &String| event.involved_object.uid.as_ref() == Some(uid);
    let is_relevant = |event: &KubeEvent| {
        is_failure(event) && claims.values().any(|claim| is_about(event, &claim.uid))
    };

    let fields = "involvedObject.kind=PersistentVolumeClaim";
    let mut events = events(client, namespace, fields, is_relevant).await;
    events.sort_by_key(time);
    // The newest Event of each claim comes last, and so wins.
    events
        .into_iter()
        .filter_map(|event| Some((event.involved_object.uid?, event.message?)))
        .collect()
}

/// Returns true if a pod is scheduled and its containers are still being created after
/// [`START_GRACE_PERIOD`]. Any other reason why they do not run is in the pod's own status.
fn is_stuck_creating(pod: &KubePod, now: Timestamp) -> bool {
    let (Some(spec), Some(status)) = (&pod.spec, &pod.status) else { return false };
    let created = pod.metadata.creation_timestamp.as_ref();
    let mut reasons = status
        .container_statuses
        .iter()
        .flatten()
        .filter_map(|container| container.state.as_ref()?.waiting.as_ref()?.reason.as_deref());

    spec.node_name.is_some()
        && status.phase.as_deref() == Some("Pending")
        && reasons.all(|reason| STARTING.contains(&reason))
        && created.is_some_and(|created| now.duration_since(created.0) > START_GRACE_PERIOD)
}
