//! Changes the StatefulSet in the two ways that Kubernetes makes hard, and restarts no validator.
//!
//! Its claim template is immutable, so a new class or new metadata needs a new StatefulSet, which
//! adopts the pods. Inherited metadata is part of the pod template, because admission may require
//! it, so a change outdates every pod's revision. So does a change of [`super::zone_spread`]. Pods
//! that are otherwise up to date are stamped first; see [`BASE_TEMPLATE`].

use super::{components::metadata::inherited, step::Step, volumes};
use crate::{
    cluster::view::{ClusterView, StatefulSet},
    names::{ADMITTED, BASE_TEMPLATE},
    resources::{self, DesiredObject, Key, Kind, RenderParams, desired_hash, metadata_of, seal},
};
use cretoai_crds::InheritedMetadata;
use serde_json::{Value, json};

fn live(view: &ClusterView) -> Option<&Value> {
    view.live.get(&Key { kind: Kind::StatefulSet, name: view.cluster.names.cluster.clone() })
}

/// The class and the inherited metadata of new claims.
fn claim_settings(set: &Value) -> (Option<&str>, InheritedMetadata) {
    let claim = &set["spec"]["volumeClaimTemplates"][0];
    (claim["spec"]["storageClassName"].as_str(), InheritedMetadata::of(&metadata_of(claim)))
}

/// The StatefulSet without inherited metadata or a required spread, and with the class and replicas
/// of the live one.
fn bare(view: &ClusterView, params: &RenderParams<'_>) -> Value {
    let mut cluster = view.cluster.clone();
    cluster.spec.inherited_metadata = InheritedMetadata::default();
    cluster.spec.storage.storage_class_name =
        live(view).and_then(|live| claim_settings(live).0).map(str::to_owned);
    let pod_count = view.stateful_set().and_then(|set| set.replicas()).unwrap_or(params.pod_count);
    let bare =
        RenderParams { cluster: &cluster, pod_count, requires_zone_spread: false, ..*params };
    json!(resources::stateful_set(&bare))
}

/// The StatefulSet as it should be.
pub(in crate::cluster) fn desired_object(
    view: &ClusterView,
    params: &RenderParams<'_>,
) -> DesiredObject {
    let mut set = json!(resources::stateful_set(params));
    if !view.cluster.spec.inherited_metadata.is_empty()
        || params.requires_zone_spread
        || view.pods.values().any(|pod| pod.stamp.is_some())
        || view.stateful_set().is_some_and(|set| set.annotation(BASE_TEMPLATE).is_some())
    {
        let base = resources::short_hash(&bare(view, params)["spec"]["template"].to_string());
        set["metadata"]["annotations"][BASE_TEMPLATE] = json!(base);
    }
    // While a validator leaves, only the live StatefulSet records that its pod has to stay.
    if let Some(live) = live(view)
        && params.pod_count > view.cluster.replicas
        && claim_settings(live) != claim_settings(&set)
    {
        set["spec"]["volumeClaimTemplates"] = live["spec"]["volumeClaimTemplates"].clone();
    }
    seal(Kind::StatefulSet, set)
}

/// The steps that take the place of applying `desired`, if that would not do.
pub(in crate::cluster) fn instead_of_apply(
    view: &ClusterView,
    params: &RenderParams<'_>,
    desired: &DesiredObject,
) -> Option<Vec<Step>> {
    let (live, set) = live(view).zip(view.stateful_set())?;
    // What differs although the spec has not changed is the work of a webhook, or an edit.
    if desired.key.kind != Kind::StatefulSet || desired_hash(live) == desired_hash(&desired.object)
    {
        return None;
    }
    let of_pods = |set: &Value| {
        let metadata = InheritedMetadata::of(&metadata_of(&set["spec"]["template"]));
        let set = StatefulSet::new(set);
        (metadata, set.requires_zone_spread(), set.min_zones())
    };
    if let Some(base) = desired.object["metadata"]["annotations"][BASE_TEMPLATE].as_str()
        && of_pods(live) != of_pods(&desired.object)
    {
        let has_same_base = match set.annotation(BASE_TEMPLATE) {
            Some(old) => old == base,
            None => {
                desired_hash(live)
                    == desired_hash(&seal(Kind::StatefulSet, bare(view, params)).object)
            }
        };
        let is_unedited = set
            .annotation(ADMITTED)
            .is_none_or(|hash| hash == resources::admitted_hash(Kind::StatefulSet, live));
        if has_same_base && is_unedited {
            let Some(revision) = set.revision() else { return Some(Vec::new()) };
            let stamps = stamps(view, base, revision);
            if !stamps.is_empty() {
                return Some(stamps);
            }
        }
    }
    if claim_settings(live) == claim_settings(&desired.object) {
        return None;
    }
    // The new class may not allow expansion, so its claims start at the present size.
    let size = volumes::desired_size(view);
    let desired =
        Box::new(desired_object(view, &RenderParams { claim_size: Some(&size), ..*params }));
    Some(vec![Step::RecreateStatefulSet { desired, uid: set.uid()?.to_owned() }])
}

fn stamps(view: &ClusterView, base: &str, revision: &str) -> Vec<Step> {
    let current = view.pods.values().filter(|pod| pod.revision.as_deref() == Some(revision));
    let unstamped = current.filter(|pod| pod.stamp != Some(pod.stamp_for(base)));
    unstamped
        .map(|pod| {
            // A policy may require the new labels for every update. The record of the inherited
            // keys stays, so that the old ones are removed later.
            let mut metadata = json!(inherited(&view.cluster, Kind::Pod, &pod.name));
            metadata["annotations"][BASE_TEMPLATE] = json!(pod.stamp_for(base));
            Step::StampPod { pod: pod.name.clone(), patch: json!({ "metadata": metadata }) }
        })
        .collect()
}
