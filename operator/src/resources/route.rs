//! Renders the HTTPRoute that exposes a cluster through the Kubernetes Gateway API, and reads its
//! status.
//!
//! "Gateway" with a capital is that API's resource. The route's backend is the cluster's own
//! gateway, the HTTP server in front of the validators.

use super::{Kind, RenderParams, network::api_port};
use crate::spec::Cluster;
use cretoai_crds::ParentRef;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use serde::Deserialize;
use serde_json::{Value, json};

/// Renders the route that the spec asks for, once the cluster has a gateway to route to.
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

/// One Gateway's entry in the status of a route.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct ParentStatus {
    parent_ref: ParentRef,
    #[serde(default)]
    conditions: Vec<Condition>,
}

/// Returns why a Gateway that the spec names does not route to the Service, or `None` if all do.
///
/// `live` is the route, if it exists. A rejection is quoted from the Gateway's condition.
#[must_use]
pub fn unrouted(cluster: &Cluster, live: Option<&Value>) -> Option<String> {
    let route = cluster.spec.api.as_ref()?.service.route.as_ref()?;
    let name = cluster.names.api();
    // The route would open the cluster to the outside, so the operator holds it back until the
    // gateway authenticates its clients.
    let Some(live) = live else {
        return Some(format!("HTTPRoute {name} is created once the gateway's pods require tokens"));
    };

    // A status that is missing or cannot be parsed counts as no report from any Gateway.
    let statuses = live.pointer("/status/parents").cloned().unwrap_or_default();
    let statuses: Vec<ParentStatus> = serde_json::from_value(statuses).unwrap_or_default();
    let generation = live.pointer("/metadata/generation").and_then(Value::as_i64);
    // A status may name the namespace that the spec leaves out.
    let id_of = |parent: &ParentRef| {
        let namespace = parent.namespace.as_ref().unwrap_or(&cluster.names.namespace);
        (format!("{namespace}/{}", parent.name), parent.section_name.clone())
    };

    route.parent_refs.iter().find_map(|parent| {
        let of_parent = statuses.iter().filter(|status| id_of(&status.parent_ref) == id_of(parent));
        // An older condition is about an older generation of the route.
        let is_current = |condition: &&Condition| {
            condition.observed_generation.is_none_or(|observed| Some(observed) >= generation)
        };
        let conditions: Vec<&Condition> =
            of_parent.flat_map(|status| &status.conditions).filter(is_current).collect();

        let rejection = conditions.iter().find(|condition| {
            condition.status == "False"
                && matches!(condition.type_.as_str(), "Accepted" | "ResolvedRefs")
        });
        let is_accepted = conditions
            .iter()
            .any(|condition| condition.status == "True" && condition.type_ == "Accepted");

        let (gateway, _) = id_of(parent);
        match rejection {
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

    /// Returns a cluster with a route from a Gateway of another namespace, and from one of its own.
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
        let mut message_for = |parents: Value| {
            let route = view.live.get_mut(&key(Kind::HTTPRoute)).unwrap();
            route["metadata"]["generation"] = json!(2);
            route["status"] = json!({ "parents": parents });
            unrouted(&view.cluster, Some(&*route)).unwrap_or_default()
        };
        let parent_status = |parent: &Value, kind: &str, status: &str, generation: i64| {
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
        let accepted = parent_status(&public, "Accepted", "True", 2);

        let both = json!([accepted, parent_status(&internal, "Accepted", "True", 2)]);
        assert_eq!(message_for(both), "");
        for silent in [
            json!([]),
            json!([parent_status(&public, "Accepted", "True", 1)]),
            json!([parent_status(&other, "Accepted", "True", 2)]),
        ] {
            assert!(message_for(silent).contains("Gateway edge/public has not reported"));
        }
        assert!(message_for(json!([accepted])).contains("Gateway apps/internal has not reported"));
        for kind in ["Accepted", "ResolvedRefs"] {
            let message =
                message_for(json!([accepted, parent_status(&internal, kind, "False", 2)]));
            let expected = "Gateway apps/internal rejects HTTPRoute prod-api: no listener takes \
                         routes of apps (NotAllowedByListeners)";
            assert_eq!(message, expected);
        }
    }
}
