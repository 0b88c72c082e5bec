//! The HTTPRoute by which Gateways of the platform lead clients to the gateway of a cluster.

use super::{Kind, RenderParams, network::api_port};
use crate::spec::Cluster;
use cretoai_crds::ParentRef;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use serde::Deserialize;
use serde_json::{Value, json};

/// The route that the spec asks for, once there is a gateway to lead to.
pub(super) fn http_route(params: &RenderParams<'_>) -> Option<(Kind, Value)> {
    let route = params.gateway()?.service.route.as_ref()?;
    let service = params.cluster.names.api();
    let backend = json!({ "name": service, "port": api_port(params.cluster) });
    let mut rule = json!({ "backendRefs": [backend] });
    if let Some(timeout) = &route.request_timeout {
        rule["timeouts"] = json!({ "request": timeout });
    }
    let object = json!({
        "metadata": params.metadata(&service),
        "spec": { "parentRefs": route.parent_refs, "hostnames": route.hostnames, "rules": [rule] },
    });
    Some((Kind::HTTPRoute, object))
}

/// The answer of a Gateway to a route, from the route's status.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct ParentStatus {
    parent_ref: ParentRef,
    #[serde(default)]
    conditions: Vec<Condition>,
}

/// Why a Gateway that the spec names does not lead clients to the Service, in the Gateway's own
/// words if it refuses the route. `live` is the route, if it is there.
#[must_use]
pub fn unrouted(cluster: &Cluster, live: Option<&Value>) -> Option<String> {
    let route = cluster.spec.api.as_ref()?.service.route.as_ref()?;
    let name = cluster.names.api();
    let Some(live) = live else {
        return Some(format!("HTTPRoute {name} is created once the gateway's pods require tokens"));
    };
    let answers = live.pointer("/status/parents").cloned().unwrap_or_default();
    let answers: Vec<ParentStatus> = serde_json::from_value(answers).unwrap_or_default();
    let generation = live.pointer("/metadata/generation").and_then(Value::as_i64);
    // An answer may name the namespace that the spec leaves out.
    let place = |parent: &ParentRef| {
        let namespace = parent.namespace.as_ref().unwrap_or(&cluster.names.namespace);
        (format!("{namespace}/{}", parent.name), parent.section_name.clone())
    };
    route.parent_refs.iter().find_map(|parent| {
        let of_parent = answers.iter().filter(|answer| place(&answer.parent_ref) == place(parent));
        // An older condition is about an older form of the route.
        let is_new = |one: &&Condition| {
            one.observed_generation.is_none_or(|observed| Some(observed) >= generation)
        };
        let told: Vec<&Condition> =
            of_parent.flat_map(|answer| &answer.conditions).filter(is_new).collect();
        let refusal = told.iter().find(|one| {
            one.status == "False" && matches!(one.type_.as_str(), "Accepted" | "ResolvedRefs")
        });
        let is_accepted = told.iter().any(|one| one.status == "True" && one.type_ == "Accepted");
        let (gateway, _) = place(parent);
        match refusal {
            Some(Condition { reason, message, .. }) => {
                Some(format!("Gateway {gateway} rejects HTTPRoute {name}: {message} ({reason})"))
            }
            None if is_accepted => None,
            None => Some(format!(
                "Gateway {gateway} has not reported a status for HTTPRoute {name}; check that it \
                 exists"
            )),
        }
    })
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use crate::{
        cluster::view::ClusterView,
        resources::{GATEWAY_API, Key},
        testing::World,
    };

    fn key(kind: Kind) -> Key {
        Key { kind, name: "prod-api".into() }
    }

    /// A cluster with a route from a Gateway of another namespace, and from one of its own.
    fn routed() -> ClusterView {
        let mut world = World::alive(4);
        let https = json!({ "name": "public", "namespace": "edge", "sectionName": "https" });
        let api = json!({
            "tokens": { "secretName": "tokens" },
            "service": { "route": {
                "parentRefs": [https, { "name": "internal" }], "hostnames": ["creto.example.com"],
            } },
        });
        world.resource.spec.api = serde_json::from_value(api).unwrap();
        world.settle(6);
        world.view()
    }

    #[test]
    fn route_leads_to_the_service_with_core_fields_only() {
        let view = routed();
        let route = &view.live[&key(Kind::HTTPRoute)];
        assert_eq!(route["apiVersion"], GATEWAY_API);
        let expected = json!({
            "parentRefs": [
                { "name": "public", "namespace": "edge", "sectionName": "https" },
                { "name": "internal" },
            ],
            "hostnames": ["creto.example.com"],
            "rules": [{ "backendRefs": [{ "name": "prod-api", "port": 8080 }] }],
        });
        assert_eq!(route["spec"], expected);
        let service = &view.live[&key(Kind::Service)];
        assert_eq!(service["spec"]["ports"][0]["port"], 8080);
    }

    #[test]
    fn a_gateway_that_does_not_take_the_route_is_named_with_its_own_words() {
        let mut view = routed();
        let mut told = |parents: Value| {
            let route = view.live.get_mut(&key(Kind::HTTPRoute)).unwrap();
            route["metadata"]["generation"] = json!(2);
            route["status"] = json!({ "parents": parents });
            unrouted(&view.cluster, Some(&*route)).unwrap_or_default()
        };
        let answer = |parent: &Value, kind: &str, status: &str, generation: i64| {
            json!({ "parentRef": parent, "controllerName": "example.com/gateways", "conditions": [{
                "type": kind, "status": status, "reason": "NotAllowedByListeners",
                "message": "no listener takes routes of apps", "observedGeneration": generation,
                "lastTransitionTime": "2026-01-01T00:00:00Z",
            }] })
        };
        let public = json!({
            "group": "gateway.networking.k8s.io", "kind": "Gateway",
            "name": "public", "namespace": "edge", "sectionName": "https",
        });
        let other = json!({ "name": "public", "namespace": "edge", "sectionName": "http" });
        let internal = json!({ "name": "internal", "namespace": "apps" });
        let accepted = answer(&public, "Accepted", "True", 2);

        let both = json!([accepted, answer(&internal, "Accepted", "True", 2)]);
        assert_eq!(told(both), "");
        for silent in [
            json!([]),
            json!([answer(&public, "Accepted", "True", 1)]),
            json!([answer(&other, "Accepted", "True", 2)]),
        ] {
            assert!(told(silent).contains("Gateway edge/public has not reported"));
        }
        assert!(told(json!([accepted])).contains("Gateway apps/internal has not reported"));
        for kind in ["Accepted", "ResolvedRefs"] {
            let told = told(json!([accepted, answer(&internal, kind, "False", 2)]));
            let words = "Gateway apps/internal rejects HTTPRoute prod-api: no listener takes \
                         routes of apps (NotAllowedByListeners)";
            assert_eq!(told, words);
        }
    }
}
