//! Whom port 8080 of the nodes serves: everybody, or the gateway alone.
//!
//! A cluster that starts with authentication is closed from the start, and no node of it opens. So
//! is any other one, until its generated backup key is saved.
//!
//! Otherwise clients always have a way in. The nodes serve the gateway alone only after clients
//! are led to it and all of its pods have its key. Clients are led back to the nodes only after
//! these serve everybody, and after no route leads clients from outside to the Service any more.
//! Clients from outside are let in only while all pods of the gateway ask for tokens.

use super::{membership::validators, step::Step};
use crate::{
    cluster::view::{ClusterView, Report},
    nodes::Contact,
    resources::{self, Key, Kind, Owner},
};
use cretoai_crds::Gateway;
use cretoai_roster::epoch::ProvenEpoch;
use cretoai_types::Hash;

/// The fingerprint of no key. A node that serves only this one refuses every client.
const NOBODY: Hash = Hash::ZERO;

/// The validators that answer, each with the only key that it serves.
fn served<'a>(view: &'a ClusterView, epoch: &ProvenEpoch) -> Vec<(Contact, Option<&'a str>)> {
    let told = |node: Contact| {
        let report = view.reports.get(&view.cluster.names.ordinal(&node.pod)?)?;
        let Report::Status(status) = report else { return None };
        Some((node, status.gateway.as_deref()))
    };
    validators(view, epoch).into_iter().filter_map(told).collect()
}

/// The only key that a node may serve once it has the genesis, if the cluster is closed.
pub(crate) fn initial_key(view: &ClusterView) -> Option<Hash> {
    if view.cluster.spec.api.is_none() {
        return view.cluster.holds_writes().then_some(NOBODY);
    }
    let is_closed =
        view.cluster.closes_nodes() && resources::gateway_serves(&view.cluster, &view.live);
    is_closed.then(|| view.gateway_key.unwrap_or(NOBODY))
}

/// Whether a route leads clients from outside to the Service.
fn is_routed(view: &ClusterView) -> bool {
    let route = view.live.get(&Key { kind: Kind::HTTPRoute, name: view.cluster.names.api() });
    route.is_some_and(|live| resources::owner_of(live, &view.cluster) != Owner::Foreign)
}

/// Whether the gateway has to go on although it is disabled: clients have no other way in yet,
/// or a route still leads clients from outside to the Service.
pub(super) fn is_still_needed(view: &ClusterView) -> bool {
    let is_led = resources::service_selects_gateway(&view.cluster, &view.live);
    let is_closed =
        |epoch: &ProvenEpoch| served(view, epoch).iter().any(|(_, only)| only.is_some());
    view.cluster.spec.api.is_none()
        && is_led
        && (is_routed(view) || view.epoch.as_deref().is_some_and(is_closed))
}

/// Whether a step changes or removes the way through the gateway.
pub(super) fn affects_client_path(view: &ClusterView, step: &Step) -> bool {
    let key = match step {
        Step::Apply { desired, .. } => &desired.key,
        Step::Remove { key, .. } => key,
        _ => return false,
    };
    resources::client_path_keys(&view.cluster).contains(key)
}

/// Whether a step makes pods that ask for no tokens while clients from outside are still let in.
pub(super) fn is_unguarded(view: &ClusterView, step: &Step) -> bool {
    let makes_pods =
        matches!(step, Step::Apply { desired, .. } if desired.key.kind == Kind::Deployment);
    makes_pods
        && view.cluster.spec.api.as_ref().is_some_and(Gateway::admits_anonymous)
        && (is_routed(view) || resources::is_exposed(&view.cluster, &view.live))
}

/// Makes the gateway's key, and tells the nodes whom they serve.
///
/// Unless the cluster authenticates, a node that served another key serves everybody while the
/// pods roll. So a gateway from before there was a key, or one that gets another key, is never cut
/// off. A node that serves this key already goes on with it, whatever else changes at the pods.
pub(super) fn steps(view: &ClusterView, epoch: &ProvenEpoch) -> Vec<Step> {
    let wants_gateway = view.cluster.spec.api.is_some();
    if wants_gateway && view.gateway_key.is_none() {
        return vec![Step::CreateGatewayKey];
    }
    if view.cluster.is_being_replaced() {
        // A gateway on a Node that is cut off keeps running, so its key is refused too.
        let nobody = NOBODY.to_string();
        let open = served(view, epoch).into_iter().filter(|(_, only)| *only != Some(&nobody));
        return open.map(|(to, _)| Step::AdmitGateway { to, key: Some(NOBODY) }).collect();
    }
    if view.cluster.drains() {
        let open = served(view, epoch).into_iter().filter(|(_, only)| only.is_none());
        let key = Some(view.gateway_key.unwrap_or(NOBODY));
        return open.map(|(to, _)| Step::AdmitGateway { to, key }).collect();
    }
    let is_led = wants_gateway && resources::service_selects_gateway(&view.cluster, &view.live);
    let key = view.gateway_key.filter(|_| is_led);
    let known = initial_key(view).is_some()
        || key.is_some_and(|key| resources::gateway_has(&view.cluster, &view.live, key));
    let text = key.map(|key| key.to_string());
    let told = served(view, epoch).into_iter().filter_map(|(to, only)| {
        let is_held = key.is_none() && view.cluster.closes_nodes();
        let stays = only == text.as_deref() || is_held;
        let key = key.filter(|_| known);
        (!stays && (key.is_some() || only.is_some())).then_some(Step::AdmitGateway { to, key })
    });
    told.collect()
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use crate::{
        cluster::plan::plan,
        testing::{World, key, settings},
    };
    use serde_json::json;

    /// The next steps while so many of the gateway's two pods are of its newest template.
    fn next(world: &World, updated: u32) -> Vec<Step> {
        let mut view = world.view();
        let deployment = Key { kind: Kind::Deployment, name: "prod-api".into() };
        view.live.get_mut(&deployment).unwrap()["status"]["updatedReplicas"] = json!(updated);
        plan(&view, &settings(), world.now_ms).steps
    }

    /// How many nodes are told to serve the gateway alone, and how many to serve everybody, while
    /// so many of the gateway's two pods are of its newest template.
    fn told(world: &World, updated: u32) -> (usize, usize) {
        let steps = next(world, updated);
        let told = steps.iter().filter_map(|step| match step {
            Step::AdmitGateway { key, .. } => Some(key.is_some()),
            _ => None,
        });
        let (alone, all): (Vec<bool>, Vec<bool>) = told.partition(|alone| *alone);
        (alone.len(), all.len())
    }

    #[test]
    fn no_pod_of_the_gateway_is_cut_off_while_the_pods_get_a_key() {
        let mut world = World::alive(4);
        world.resource.spec.api = serde_json::from_value(json!({})).unwrap();
        world.settle(3);
        assert_eq!(told(&world, 1), (0, 0), "one pod is from before there was a key");
        assert_eq!(told(&world, 2), (4, 0));
        world.settle(1);
        assert_eq!(told(&world, 1), (0, 0), "a change of the pods opens no node");
        world.gateway = Some(key(99));
        assert_eq!(told(&world, 2), (0, 4), "no pod has the new key yet");
        world.settle(1);
        assert_eq!(told(&world, 1), (0, 0));
        assert_eq!(told(&world, 2), (4, 0));
    }

    /// Ticks while the API server refuses changes of the kind `refused`. Returns whether clients
    /// from outside are let in afterwards, by a route or by the type of the Service. At no time
    /// they are led to nodes, or to pods that ask for no token.
    fn is_open(world: &mut World, refused: Option<Kind>) -> bool {
        let key = |kind| Key { kind, name: "prod-api".into() };
        let lets_in = |world: &World| {
            world.live.contains_key(&key(Kind::HTTPRoute))
                || world.live[&key(Kind::Service)]["spec"]["type"] != "ClusterIP"
        };
        for _ in 0..5 {
            for step in world.plan().steps {
                let kind = match &step {
                    Step::Apply { desired, .. } => Some(desired.key.kind),
                    Step::Remove { key, .. } => Some(key.kind),
                    _ => None,
                };
                if kind.is_none() || kind != refused {
                    world.take(&step);
                }
                if lets_in(world) {
                    let selector = &world.live[&key(Kind::Service)]["spec"]["selector"];
                    assert_eq!(selector["app.kubernetes.io/name"], "cretoai-api");
                    let pods = &world.live[&key(Kind::Deployment)]["spec"]["template"]["spec"];
                    assert!(pods["volumes"].to_string().contains("tokens"), "{pods}");
                }
            }
            world.tick();
        }
        lets_in(world)
    }

    #[test]
    fn cluster_that_authenticates_is_never_open() {
        for api in [json!({ "tokens": { "secretName": "tokens" } }), json!({ "clients": [] })] {
            let mut world = World::new(json!({ "replicas": 4, "api": api }));
            let service = Key { kind: Kind::Service, name: "prod-api".into() };
            for tick in 0..50 {
                match tick {
                    15 => world.gateway = None,
                    20 => drop(world.live.remove(&service)),
                    25 => world.resource.spec.replicas = 5,
                    _ => {}
                }
                for step in world.plan().steps {
                    world.take(&step);
                    assert!(
                        world.disks.values().all(|it| it.chain.is_none() || it.gateway.is_some())
                    );
                    let selector = world.live.get(&service).map(|it| &it["spec"]["selector"]);
                    assert!(
                        selector.is_none_or(|it| it["app.kubernetes.io/name"] == "cretoai-api")
                    );
                }
                world.tick();
                world.remember();
            }
            let key = world.view().gateway_key;
            assert_eq!(world.disks.values().filter(|disk| disk.gateway == key).count(), 5);
        }
    }

    #[test]
    fn nobody_comes_from_outside_past_the_tokens() {
        let route = json!({ "route": { "parentRefs": [{ "name": "public" }] } });
        let by_type = json!({ "type": "LoadBalancer" });
        for (service, way) in [(route, Kind::HTTPRoute), (by_type, Kind::Service)] {
            let mut world = World::alive(4);
            world.resource.spec.api = serde_json::from_value(json!({})).unwrap();
            assert!(!is_open(&mut world, None));
            let api = json!({ "tokens": { "secretName": "tokens" }, "service": service });
            world.resource.spec.api = serde_json::from_value(api).unwrap();
            assert!(!is_open(&mut world, Some(Kind::Deployment)), "no pod asks for tokens yet");
            assert!(!is_open(&mut world, Some(way)));
            assert_eq!(next(&world, 1).len(), 0, "one pod asks for no tokens");
            assert_eq!(next(&world, 2).len(), 1);
            assert!(is_open(&mut world, None));
            assert_eq!(next(&world, 1).len(), 0, "it stays open while pods are replaced");

            world.resource.spec.api = serde_json::from_value(json!({})).unwrap();
            assert!(is_open(&mut world, Some(way)), "pods require tokens as long as it is open");
            assert!(!is_open(&mut world, None));
            let deployment = Key { kind: Kind::Deployment, name: "prod-api".into() };
            assert!(!world.live[&deployment].to_string().contains("tokens"));
        }
    }

    #[test]
    fn load_balancer_has_its_source_ranges_from_the_start() {
        let ranges = json!(["203.0.113.0/24"]);
        let service = json!({ "type": "LoadBalancer", "loadBalancerSourceRanges": ranges });
        let api = json!({ "tokens": { "secretName": "tokens" }, "service": service });
        let mut world = World::alive(4);
        world.resource.spec.api = serde_json::from_value(api).unwrap();
        let mut is_exposed = false;
        for _ in 0..5 {
            world.settle(1);
            let spec = &world.live[&Key { kind: Kind::Service, name: "prod-api".into() }]["spec"];
            is_exposed = spec["type"] == "LoadBalancer";
            // Kubernetes rejects the field for any other type.
            assert_eq!(spec.get("loadBalancerSourceRanges"), is_exposed.then_some(&ranges));
        }
        assert!(is_exposed);
    }

    #[test]
    fn a_route_never_leads_to_nodes_or_past_the_tokens() {
        let route = json!({ "parentRefs": [{ "name": "public" }] });
        let api = json!({ "tokens": { "secretName": "tokens" }, "service": { "route": route } });
        let mut world = World::alive(4);
        world.resource.spec.api = serde_json::from_value(json!({})).unwrap();
        assert!(!is_open(&mut world, None));
        world.resource.spec.api = serde_json::from_value(api.clone()).unwrap();
        assert!(!is_open(&mut world, Some(Kind::Deployment)), "its pods ask for no token yet");
        assert!(is_open(&mut world, None));
        world.resource.spec.api = None;
        assert!(
            is_open(&mut world, Some(Kind::HTTPRoute)),
            "the gateway stays as long as the route"
        );
        assert!(!is_open(&mut world, None));
        let deployment = Key { kind: Kind::Deployment, name: "prod-api".into() };
        assert!(!world.live.contains_key(&deployment), "all of the gateway is gone");

        world.resource.spec.api = serde_json::from_value(api).unwrap();
        assert!(!is_open(&mut world, Some(Kind::Service)), "the Service leads to the nodes");
        assert!(is_open(&mut world, None));
    }
}
