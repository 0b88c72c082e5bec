//! Plans the steps that create missing Kubernetes objects, revert drifted ones and remove obsolete
//! ones. It is a part of the plan stage, and does no I/O.
//!
//! Invariant: an object is up to date only if it is exactly what the API server stored for the
//! desired object. An added field is reverted like a changed one. The server's own defaults and the
//! changes of admission webhooks do not count as drift.
//!
//! The objects run a chain, a ledger that the validator pods replicate, and its gateway, the HTTP
//! API in front of them. Optional objects, such as an HTTPRoute or those for monitoring, need an
//! API that a Kubernetes cluster may lack.

use crate::{
    chain_identity::ChainIdentity,
    cluster::{
        plan::{downgrade::held_image, stateful_set, step::Step, volumes, zone_spread},
        view::{ClusterView, StatefulSet},
    },
    drift,
    names::RETRY,
    resources::{self, Key, Kind, Owner, RenderParams},
    spec::Settings,
};
use cretoai_types::EpochPin;
use serde_json::Value;
use std::collections::BTreeMap;

/// How often the StatefulSet controller is prompted to retry while pods cannot be created. By
/// itself it backs off for up to a quarter of an hour.
const RETRY_PODS_MS: u64 = 15_000;

/// Returns the gateway's pin: an epoch (a period with fixed validators) and the hash of its
/// validators. The gateway refuses any history that does not lead to them.
///
/// The pin is the newer of two epochs: the one whose signatures this operator has verified (the
/// proven one), and the one that is published in the cluster's ConfigMap. A restarted operator may
/// not have proven the published one again yet, and the pin never moves back.
fn gateway_pin(view: &ClusterView, identity: &ChainIdentity) -> Option<EpochPin> {
    let proven = view.epoch.as_ref().map(|epoch| EpochPin::of(&epoch.validators));
    let config_map =
        view.live.get(&Key { kind: Kind::ConfigMap, name: view.cluster.names.config() });
    let published = config_map.zip(resources::pin_key(identity)).and_then(|(config_map, key)| {
        config_map.get("data")?.get(key)?.as_str()?.parse::<EpochPin>().ok()
    });
    published.into_iter().chain(proven).max_by_key(|pin| pin.epoch)
}

/// Returns the steps for every object that is missing or differs from the desired one.
///
/// `others` is the number of currently voting validators that other owners of the chain run.
/// `kept_gateway_image` is the earlier default image that the gateway keeps until a maintenance
/// window opens; see [`RenderParams`], which describes each input of the rendering.
#[must_use]
pub fn objects(
    view: &ClusterView,
    settings: &Settings,
    identity: &ChainIdentity,
    others: usize,
    kept_gateway_image: Option<&str>,
) -> Vec<Step> {
    let stateful_set = view.stateful_set();
    // If the desired image is too old for the chain or the operator, the nodes keep an earlier one.
    let held = held_image(view);
    let service = view.live.get(&Key { kind: Kind::Service, name: view.cluster.names.api() });
    let target_port = service.and_then(|service| service.pointer("/spec/ports/0/targetPort"));
    let size = volumes::desired_size(view);

    let params = RenderParams {
        cluster: &view.cluster,
        identity,
        settings,
        pod_count: view.pod_count(),
        quorum: view.quorum(),
        others,
        foreign_pods: view.foreign_pods.iter().filter(|pod| pod.in_budget).count(),
        gateway_key: view.gateway_key,
        gateway_pin: gateway_pin(view, identity),
        gateway_serves: resources::gateway_serves(&view.cluster, &view.live),
        service_waits: resources::unexposed(&view.cluster, &view.live).is_some(),
        running_image: view.running_image(),
        kept_image: held.as_ref().map(|held| held.kept.as_str()),
        kept_gateway_image,
        numeric_target_port: target_port.is_some_and(Value::is_number),
        claim_size: stateful_set.map_or(Some(&size), StatefulSet::claim_size),
        running_config: stateful_set.and_then(StatefulSet::config),
        requires_zone_spread: zone_spread::is_required(view),
        min_zones: zone_spread::min_zones(view),
    };

    resources::all(&params)
        .into_iter()
        .map(|desired| match desired.key.kind {
            // This rendering of the StatefulSet also takes the live one into account.
            Kind::StatefulSet => stateful_set::desired_object(view, &params),
            _ => desired,
        })
        .filter_map(|desired| {
            // An object is skipped if the API server lacks its API. `unavailable` reports that.
            let api = desired.key.kind.optional_api();
            if api.is_some_and(|api| !view.apis.contains(api)) {
                return None;
            }

            // An early return skips the object. Otherwise `drift` is the manual edit, if any.
            let drift = match view.live.get(&desired.key) {
                // A route is created only once every pod behind it requires tokens.
                None if desired.key.kind == Kind::HTTPRoute
                    && !resources::gateway_is_guarded(&view.cluster, &view.live) =>
                {
                    return None;
                }
                None => None,
                // Ours is created once the other owner's object is gone.
                Some(live) if resources::owner_of(live, &view.cluster) != Owner::Ours => {
                    return None;
                }
                Some(live) if resources::is_up_to_date(&desired, live) => return None,
                Some(live) => resources::edited(&desired, live).then(|| {
                    drift::difference(&desired.object, live)
                        .unwrap_or_else(|| "something was added".to_string())
                }),
            };

            // Some changes of the StatefulSet need other steps than a plain write. A new claim
            // template needs a new StatefulSet. Before a change that should restart no pod, the
            // pods are marked as up to date.
            let steps = stateful_set::instead_of_apply(view, &params, &desired);
            Some(steps.unwrap_or_else(|| vec![Step::Apply { desired: Box::new(desired), drift }]))
        })
        .flatten()
        .collect()
}

/// Returns, by API, why optional objects that the spec asks for are missing or of no use.
#[must_use]
pub fn unavailable(view: &ClusterView) -> BTreeMap<&'static str, String> {
    let requested =
        resources::optional(&view.cluster).into_iter().filter(|(_, requested)| *requested);
    let problems = requested.filter_map(|(key, _)| {
        let api = key.kind.optional_api()?;
        let live = view.live.get(&key);
        let is_foreign = |live: &Value| resources::owner_of(live, &view.cluster) == Owner::Foreign;

        let message = if !view.apis.contains(api) {
            let fix = match key.kind {
                Kind::HTTPRoute => "the Gateway API, or remove spec.api.service.route",
                _ => "the Prometheus Operator, or switch spec.monitoring off",
            };
            format!("this Kubernetes cluster has no API {api}; install {fix}")
        } else if live.is_some_and(is_foreign) {
            format!("{key} exists but does not belong to this CretoCluster; delete or rename it")
        } else if key.kind == Kind::HTTPRoute {
            // `None` means that all parent Gateways have accepted the route.
            resources::unrouted(&view.cluster, live)?
        } else if live.is_none() {
            format!("{key} does not exist yet; Progressing says why if it cannot be created")
        } else {
            return None;
        };
        Some((api, message))
    });
    problems.collect()
}

/// Returns the steps that remove the objects of a gateway, or optional ones, that were switched
/// off.
#[must_use]
pub fn leftovers(view: &ClusterView) -> Vec<Step> {
    let has_gateway = view.cluster.spec.api.is_some();
    let of_gateway = resources::gateway_keys(&view.cluster).map(|key| (key, has_gateway));
    let keys = of_gateway.into_iter().chain(resources::optional(&view.cluster));
    let is_ours = |live: &Value| resources::owner_of(live, &view.cluster) == Owner::Ours;

    let removals = keys.filter(|(_, requested)| !requested).filter_map(|(key, _)| {
        let live = view.live.get(&key).filter(|live| is_ours(live))?;
        let uid = live.pointer("/metadata/uid")?.as_str()?.to_string();
        Some(Step::Remove { key, uid })
    });
    removals.collect()
}

/// Returns a step that makes the StatefulSet controller retry the pods that the API server
/// rejected, if a retry is due. The step writes the time into the annotation `RETRY`, and that
/// change wakes the controller.
#[must_use]
pub fn retry_pods(view: &ClusterView, now_ms: u64) -> Option<Step> {
    view.pods_refused.as_ref()?;
    let set = view.stateful_set()?;
    let last = set.annotation(RETRY).and_then(|text| text.parse::<u64>().ok()).unwrap_or_default();

    // A time that lies ahead was written by a wrong clock.
    let waited = now_ms.checked_sub(last).is_none_or(|waited| waited >= RETRY_PODS_MS);
    waited.then_some(Step::RetryPods { now_ms })
}
