//! Plans two changes of the nodes' StatefulSet that a plain apply cannot make without restarting a
//! validator. The repair of owned objects calls this before it applies the StatefulSet.
//!
//! A validator is a node that votes, so the chain lacks its vote while it restarts. The changes
//! are:
//!
//! 1. The claim template is immutable, so a new storage class or new metadata needs a new
//!    StatefulSet, which adopts the pods.
//! 2. `spec.inheritedMetadata`, the user's labels and annotations for all objects, is part of the
//!    pod template, because admission may require it. So a change outdates every pod's revision,
//!    and the operator would replace the pods. So does a change of [`super::zone_spread`].
//!
//! For the second, pods that are otherwise up to date are stamped first: they get the annotation
//! [`BASE_TEMPLATE`], which marks them as up to date whatever their revision. It holds the hash of
//! the base (or bare) template, the one without inherited metadata or a required spread. A later
//! plan applies the StatefulSet, once no pod lacks its stamp. When the base template changes, the
//! stamps no longer match, and the pods are replaced as usual.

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

/// Returns the storage class and the inherited metadata of the claim template in `set`.
fn claim_settings(set: &Value) -> (Option<&str>, InheritedMetadata) {
    let claim = &set["spec"]["volumeClaimTemplates"][0];
    (claim["spec"]["storageClassName"].as_str(), InheritedMetadata::of(&metadata_of(claim)))
}

/// Renders the StatefulSet without inherited metadata or a required zone spread, and with the class
/// and replicas of the live one. Its template changes only if the pods really have to restart.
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

/// Renders the desired StatefulSet, annotated with the hash of its bare template if stamps need it.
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

    // `pod_count` exceeds `replicas` while a validator leaves. Only the live StatefulSet then
    // records that its pod has to stay. So the claim template is kept for now, because a change
    // would recreate the StatefulSet.
    if let Some(live) = live(view)
        && params.pod_count > view.cluster.replicas
        && claim_settings(live) != claim_settings(&set)
    {
        set["spec"]["volumeClaimTemplates"] = live["spec"]["volumeClaimTemplates"].clone();
    }
    // `seal` annotates the object with the hash of its content, which `desired_hash` reads.
    seal(Kind::StatefulSet, set)
}

/// Returns the steps to take instead of applying `desired`, or `None` if a plain apply suffices.
///
/// An empty list means to wait until the StatefulSet controller has observed the live object.
pub(in crate::cluster) fn instead_of_apply(
    view: &ClusterView,
    params: &RenderParams<'_>,
    desired: &DesiredObject,
) -> Option<Vec<Step>> {
    let (live, set) = live(view).zip(view.stateful_set())?;
    // If the desired hash is unchanged, a difference comes from a webhook or a manual edit, and
    // needs neither stamps nor a new StatefulSet.
    if desired.key.kind != Kind::StatefulSet || desired_hash(live) == desired_hash(&desired.object)
    {
        return None;
    }

    let pod_settings = |set: &Value| {
        let metadata = InheritedMetadata::of(&metadata_of(&set["spec"]["template"]));
        let set = StatefulSet::new(set);
        (metadata, set.requires_zone_spread(), set.min_zones())
    };
    if let Some(base) = desired.object["metadata"]["annotations"][BASE_TEMPLATE].as_str()
        && pod_settings(live) != pod_settings(&desired.object)
    {
        // Pods are stamped only if nothing else in the template changes. A live StatefulSet without
        // the annotation is compared with the bare one as a whole.
        let has_same_base = match set.annotation(BASE_TEMPLATE) {
            Some(old) => old == base,
            None => {
                desired_hash(live)
                    == desired_hash(&seal(Kind::StatefulSet, bare(view, params)).object)
            }
        };
        // `ADMITTED` is the hash of the object as it was stored, so it reveals a manual edit.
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

/// Plans to stamp each pod of `revision` as up to date with the bare template whose hash is `base`.
fn stamps(view: &ClusterView, base: &str, revision: &str) -> Vec<Step> {
    let current = view.pods.values().filter(|pod| pod.revision.as_deref() == Some(revision));
    let unstamped = current.filter(|pod| pod.stamp != Some(pod.stamp_for(base)));
    unstamped
        .map(|pod| {
            // An admission policy may require the new labels for every update, so the patch has
            // them too. It leaves the pod's record of its inherited keys alone, so that the old
            // ones are removed later.
            let mut metadata = json!(inherited(&view.cluster, Kind::Pod, &pod.name));
            metadata["annotations"][BASE_TEMPLATE] = json!(pod.stamp_for(base));
            Step::StampPod { pod: pod.name.clone(), patch: json!({ "metadata": metadata }) }
        })
        .collect()
}
