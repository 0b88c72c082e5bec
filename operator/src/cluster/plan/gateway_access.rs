//! Decides whom the nodes' client port, 8080, serves: all clients, or only the gateway. The gateway
//! is the proxy that authenticates clients, and it has a key by which the nodes recognize it. The
//! planner uses this module to order its steps when `spec.api` changes.
//!
//! A *node* is *restricted* if it serves only the holder of one key, and *open* if it serves
//! everybody. The node itself refuses the other clients, once `Step::AdmitGateway` has given it the
//! key's fingerprint. The Service only decides where clients are sent.
//!
//! A *cluster* is *closed* (`closes_nodes`) while a client that bypassed the gateway would evade
//! one of its checks. No node of a closed cluster is opened. There are two such checks:
//!
//! - The spec has tokens or clients, so the gateway authenticates.
//! - A new ledger refuses writes until a person has saved the backup key that the operator
//!   generated, because its backups would be unreadable if that key were lost.
//!
//! In a cluster that starts closed, each node is restricted before it serves anybody. If
//! authentication is added later, the nodes are restricted as soon as the Service selects the
//! gateway. A cluster that ceases to be closed keeps its nodes restricted while it keeps its
//! gateway.
//!
//! A cluster that is not closed never cuts clients off, except to hibernate or to have its chain
//! replaced (see `steps`). Its nodes serve only the gateway once the Service selects it and all of
//! its pods have its key. The Service selects the nodes again only once they serve everybody, and
//! no route exposes the Service. In any cluster, external clients are admitted only while all
//! gateway pods require tokens.
//!
//! So a gateway is added to a running cluster in this order, and removed in the reverse one:
//!
//! 1. The gateway gets its key, and its pods start.
//! 2. The Service for clients selects the gateway instead of the nodes.
//! 3. Each validator (a node that votes) is told to serve only that key.
//!
//! Some of the predicates describe the desired state, and some the actual one:
//!
//! | predicate | state | true if |
//! |---|---|---|
//! | `closes_nodes` | desired | the cluster is closed |
//! | `holds_writes` | desired | it is closed for the second reason, the unsaved backup key |
//! | `gateway_serves` | desired | the Service is to select the gateway |
//! | `service_selects_gateway` | actual | the Service does select it |
//! | `gateway_has` | actual | all gateway pods were started with the given key |
//!
//! Each key here is a fingerprint, and `None` means something else for each:
//!
//! | value | what it is | `None` |
//! |---|---|---|
//! | `view.gateway_key` | the key in the gateway's Secret | there is none yet |
//! | `initial_key` | what a new node is restricted to | it starts open |
//! | `admitted` | what a node reports that it is restricted to | it is open |
//! | `desired_key` | what the nodes are to be restricted to in the end | no gateway is in use |
//! | `key` | what a step restricts a node to now | the step opens it |

use super::{membership::validators, step::Step};
use crate::{
    cluster::view::{ClusterView, Report},
    nodes::Contact,
    resources::{self, Key, Kind, Owner},
};
use cretoai_crds::Gateway;
use cretoai_roster::epoch::ProvenEpoch;
use cretoai_types::Hash;

/// A fingerprint that no key has. A node that serves only this one refuses every client.
const NOBODY: Hash = Hash::ZERO;

/// Returns each validator that responds, and the only key that it serves, if it is restricted.
/// `epoch` names the current validators.
fn admitted_keys<'a>(
    view: &'a ClusterView,
    epoch: &ProvenEpoch,
) -> Vec<(Contact, Option<&'a str>)> {
    let with_key = |node: Contact| {
        let report = view.reports.get(&view.cluster.names.ordinal(&node.pod)?)?;
        let Report::Status(status) = report else { return None };
        Some((node, status.gateway.as_deref()))
    };
    validators(view, epoch).into_iter().filter_map(with_key).collect()
}

/// Returns the only key that a node may serve from its start, if the cluster is closed.
///
/// The node gets it just before the genesis, the document with which it starts its chain. While the
/// gateway has no key yet, the node serves nobody. The result is `None` while a cluster that was
/// closed later still sends its clients to the nodes, because no gateway pod is ready.
pub(crate) fn initial_key(view: &ClusterView) -> Option<Hash> {
    // Without a gateway, the nodes themselves refuse all clients until the backup key is saved
    // (`holds_writes`).
    if view.cluster.spec.api.is_none() {
        return view.cluster.holds_writes().then_some(NOBODY);
    }
    let is_closed =
        view.cluster.closes_nodes() && resources::gateway_serves(&view.cluster, &view.live);
    is_closed.then(|| view.gateway_key.unwrap_or(NOBODY))
}

/// Returns true if an HTTPRoute of this cluster exposes the Service to external clients.
fn is_routed(view: &ClusterView) -> bool {
    let route = view.live.get(&Key { kind: Kind::HTTPRoute, name: view.cluster.names.api() });
    route.is_some_and(|live| resources::owner_of(live, &view.cluster) != Owner::Foreign)
}

/// Returns true if a disabled gateway has to keep running, because the nodes still refuse other
/// clients, or a route still exposes the Service. A disabled gateway has no `spec.api` here.
pub(super) fn is_still_needed(view: &ClusterView) -> bool {
    let is_selected = resources::service_selects_gateway(&view.cluster, &view.live);
    // Unlike the cluster's being closed, this is actual state: some node is still restricted.
    let is_closed = |epoch: &ProvenEpoch| {
        admitted_keys(view, epoch).iter().any(|(_, admitted)| admitted.is_some())
    };
    view.cluster.spec.api.is_none()
        && is_selected
        && (is_routed(view) || view.epoch.as_deref().is_some_and(is_closed))
}

/// Returns true if `step` changes or removes an object through which clients reach the gateway.
///
/// The planner drops such steps while `is_still_needed` holds, so the gateway stays in place.
pub(super) fn affects_client_path(view: &ClusterView, step: &Step) -> bool {
    let key = match step {
        Step::Apply { desired, .. } => &desired.key,
        Step::Remove { key, .. } => key,
        _ => return false,
    };
    resources::client_path_keys(&view.cluster).contains(key)
}

/// Returns true if `step` creates pods that require no token while the Service is still exposed.
///
/// The planner drops such a step, or external clients would get in without a token. A later plan
/// has it again, once the route is gone and the Service's type is ClusterIP.
pub(super) fn is_unguarded(view: &ClusterView, step: &Step) -> bool {
    let creates_pods =
        matches!(step, Step::Apply { desired, .. } if desired.key.kind == Kind::Deployment);
    creates_pods
        && view.cluster.spec.api.as_ref().is_some_and(Gateway::admits_anonymous)
        && (is_routed(view) || resources::is_exposed(&view.cluster, &view.live))
}

/// Plans to create the gateway's key, and to tell the nodes whom they serve.
///
/// The first of these cases that applies decides:
///
/// 1. The gateway lacks a key: it is created, and the nodes are left as they are.
/// 2. A restore is replacing the chain: every node refuses everybody, even the gateway.
/// 3. The cluster is about to hibernate: every open node is restricted.
/// 4. Otherwise the nodes follow the gateway (`follow_gateway`).
///
/// In the last case, unless the cluster is closed, a node that served another key serves everybody
/// during the gateway's rollout. So a gateway without a key, or one that gets another key, is never
/// cut off. A node that already serves this key keeps it, whatever else changes in the pods.
pub(super) fn steps(view: &ClusterView, epoch: &ProvenEpoch) -> Vec<Step> {
    let wants_gateway = view.cluster.spec.api.is_some();
    if wants_gateway && view.gateway_key.is_none() {
        return vec![Step::CreateGatewayKey];
    }

    if view.cluster.is_being_replaced() {
        // A chain that `kubectl creto restore --lost-quorum` is replacing must acknowledge no more
        // writes. The gateway is stopped, but its pod on an unreachable Node keeps running, so the
        // nodes refuse its key as well.
        let nobody = NOBODY.to_string();
        let open = admitted_keys(view, epoch)
            .into_iter()
            .filter(|(_, admitted)| *admitted != Some(&nobody));
        return open.map(|(to, _)| Step::AdmitGateway { to, key: Some(NOBODY) }).collect();
    }

    // Before hibernation stops all pods, the cluster drains: it refuses clients until the bucket
    // has all records. So every node that is still open is restricted.
    if view.cluster.drains() {
        let open =
            admitted_keys(view, epoch).into_iter().filter(|(_, admitted)| admitted.is_none());
        let key = Some(view.gateway_key.unwrap_or(NOBODY));
        return open.map(|(to, _)| Step::AdmitGateway { to, key }).collect();
    }

    follow_gateway(view, epoch)
}

/// Restricts the nodes to the gateway's key once that cuts nobody off, or opens them again.
fn follow_gateway(view: &ClusterView, epoch: &ProvenEpoch) -> Vec<Step> {
    let is_selected = view.cluster.spec.api.is_some()
        && resources::service_selects_gateway(&view.cluster, &view.live);
    let desired_key = if is_selected { view.gateway_key } else { None };
    // A closed cluster opens no node, even while the Service selects no gateway.
    if desired_key.is_none() && view.cluster.closes_nodes() {
        return Vec::new();
    }

    // `is_key_ready` says that the nodes may be restricted to `desired_key` now. Normally all
    // gateway pods must have that key first, or the nodes would refuse the older pods. Until then
    // `key` is `None`, which opens a node to everybody. A closed cluster, which is one with an
    // `initial_key`, must not open a node, so it does not wait for the pods.
    let is_key_ready = initial_key(view).is_some()
        || desired_key.is_some_and(|key| resources::gateway_has(&view.cluster, &view.live, key));
    let key = if is_key_ready { desired_key } else { None };
    let fingerprint = desired_key.map(|key| key.to_string());

    // A node is left alone if it serves the desired key already, or if it is open and has to stay
    // so for now.
    let mut steps = Vec::new();
    for (to, admitted) in admitted_keys(view, epoch) {
        let has_desired_key = admitted == fingerprint.as_deref();
        let stays_open = key.is_none() && admitted.is_none();
        if !has_desired_key && !stays_open {
            steps.push(Step::AdmitGateway { to, key });
        }
    }
    steps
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

    /// Plans the steps while `updated` of the gateway's two pods have its newest template.
    fn next(world: &World, updated: u32) -> Vec<Step> {
        let mut view = world.view();
        let deployment = Key { kind: Kind::Deployment, name: "prod-api".into() };
        view.live.get_mut(&deployment).unwrap()["status"]["updatedReplicas"] = json!(updated);
        plan(&view, &settings(), world.now_ms).steps
    }

    /// Counts the nodes that are told to serve only the gateway, and those told to serve everybody,
    /// while `updated` of the gateway's two pods have its newest template.
    fn access_changes(world: &World, updated: u32) -> (usize, usize) {
        let steps = next(world, updated);
        let restrictions = steps.iter().filter_map(|step| match step {
            Step::AdmitGateway { key, .. } => Some(key.is_some()),
            _ => None,
        });
        let (alone, all): (Vec<bool>, Vec<bool>) = restrictions.partition(|alone| *alone);
        (alone.len(), all.len())
    }

    #[test]
    fn no_pod_of_the_gateway_is_cut_off_while_the_pods_get_a_key() {
        let mut world = World::alive(4);
        world.resource.spec.api = serde_json::from_value(json!({})).unwrap();
        world.settle(3);
        assert_eq!(access_changes(&world, 1), (0, 0), "one pod is from before there was a key");
        assert_eq!(access_changes(&world, 2), (4, 0));
        world.settle(1);
        assert_eq!(access_changes(&world, 1), (0, 0), "a change of the pods opens no node");

        world.gateway = Some(key(99));
        assert_eq!(access_changes(&world, 2), (0, 4), "no pod has the new key yet");
        world.settle(1);
        assert_eq!(access_changes(&world, 1), (0, 0));
        assert_eq!(access_changes(&world, 2), (4, 0));
    }

    /// Advances the world while the API server refuses changes of the kind `refused`, and returns
    /// whether the Service is exposed afterwards, by a route or by its type. Asserts that external
    /// clients never reach the nodes, or pods that require no token.
    fn is_open(world: &mut World, refused: Option<Kind>) -> bool {
        let key = |kind| Key { kind, name: "prod-api".into() };
        let is_exposed = |world: &World| {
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
                if is_exposed(world) {
                    let selector = &world.live[&key(Kind::Service)]["spec"]["selector"];
                    assert_eq!(selector["app.kubernetes.io/name"], "cretoai-api");
                    let pods = &world.live[&key(Kind::Deployment)]["spec"]["template"]["spec"];
                    assert!(pods["volumes"].to_string().contains("tokens"), "{pods}");
                }
            }
            world.tick();
        }
        is_exposed(world)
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
                        world
                            .disks
                            .values()
                            .all(|disk| disk.chain.is_none() || disk.gateway.is_some())
                    );
                    let selector = world.live.get(&service).map(|live| &live["spec"]["selector"]);
                    assert!(
                        selector
                            .is_none_or(|labels| labels["app.kubernetes.io/name"] == "cretoai-api")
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
        for (service, exposing_kind) in [(route, Kind::HTTPRoute), (by_type, Kind::Service)] {
            let mut world = World::alive(4);
            world.resource.spec.api = serde_json::from_value(json!({})).unwrap();
            assert!(!is_open(&mut world, None));
            let api = json!({ "tokens": { "secretName": "tokens" }, "service": service });
            world.resource.spec.api = serde_json::from_value(api).unwrap();
            assert!(!is_open(&mut world, Some(Kind::Deployment)), "no pod asks for tokens yet");
            assert!(!is_open(&mut world, Some(exposing_kind)));
            assert_eq!(next(&world, 1).len(), 0, "one pod asks for no tokens");
            assert_eq!(next(&world, 2).len(), 1);
            assert!(is_open(&mut world, None));
            assert_eq!(next(&world, 1).len(), 0, "it stays open while pods are replaced");

            world.resource.spec.api = serde_json::from_value(json!({})).unwrap();
            assert!(
                is_open(&mut world, Some(exposing_kind)),
                "pods require tokens as long as it is open"
            );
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
