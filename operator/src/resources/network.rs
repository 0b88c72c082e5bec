//! Renders the Services of a cluster, and the NetworkPolicies of its validators.
//!
//! The validators are the pods that vote on the chain, the ledger. It takes writes only while a
//! quorum of them, as many as a decision needs, reach each other. Clients use one Service, which
//! selects the gateway, the HTTP server in front of the validators, or else the validators
//! themselves.
//!
//! A chain that has lost its quorum can be replaced by one that is restored from its backup.
//! Meanwhile these objects fence the old chain off, so that it acknowledges no more writes, which
//! the restored chain would lack.

use super::{
    RenderParams, gateway,
    parts::{all_pods, ingress_rule, pods, policy, selecting},
};
use crate::{
    names::{API_PORT, CONTROL_PORT, MANAGER, METRICS_PORT, PEER_PORT},
    spec::Cluster,
};
use cretoai_crds::{GatewayService, ServiceType, TrafficPolicy, replacement};
use k8s_openapi::{
    api::{
        core::v1::{Service, ServicePort, ServiceSpec},
        networking::v1::{NetworkPolicy, NetworkPolicyPeer},
    },
    apimachinery::pkg::{apis::meta::v1::LabelSelector, util::intstr::IntOrString},
};

/// Suffixes of the NetworkPolicies' names.
pub(super) const POLICIES: [&str; 4] = ["api", "control", "metrics", "peers"];

/// Selects the scheme for the AWS Load Balancer Controller. The legacy controller ignores it.
const AWS_SCHEME: &str = "service.beta.kubernetes.io/aws-load-balancer-scheme";
/// Makes the legacy AWS controller's load balancer internal. Its default is public.
const AWS_INTERNAL: &str = "service.beta.kubernetes.io/aws-load-balancer-internal";
/// Hands the Service to the AWS Load Balancer Controller, with the value `external` or `nlb-ip`.
const AWS_TYPE: &str = "service.beta.kubernetes.io/aws-load-balancer-type";

/// Returns true if `service` requests an internal AWS load balancer with an annotation that the
/// responsible controller ignores.
///
/// The legacy controller handles a Service that has neither a class nor `AWS_TYPE`, and would make
/// it public. `api_service` therefore adds `AWS_INTERNAL` in this case.
///
/// The webhook of the AWS Load Balancer Controller does not help. It sets a default class only when
/// a Service is created, and this one is created as ClusterIP.
#[must_use]
pub fn lacks_load_balancer_class(service: &GatewayService) -> bool {
    let annotation = |key: &str| service.annotations.get(key).map(String::as_str);
    service.kind == ServiceType::LoadBalancer
        && annotation(AWS_SCHEME) == Some("internal")
        && service.load_balancer_class.is_none()
        && !matches!(annotation(AWS_TYPE), Some("external" | "nlb-ip"))
        && matches!(annotation(AWS_INTERNAL), None | Some("false"))
}

/// Returns the port of the client Service.
pub(crate) fn api_port(cluster: &Cluster) -> i32 {
    cluster.spec.api.as_ref().and_then(|api| api.service.port).unwrap_or(API_PORT.into())
}

/// Renders the Service that gives each pod a DNS name, even before it is ready: the nodes become
/// ready only together, and clients read through it while there is no quorum.
pub(super) fn headless_service(params: &RenderParams<'_>) -> Service {
    let names = &params.cluster.names;
    let spec = ServiceSpec {
        cluster_ip: Some("None".into()),
        publish_not_ready_addresses: Some(true),
        selector: Some(names.selector()),
        ports: Some(vec![
            port("control", CONTROL_PORT, "TCP"),
            port("peers", PEER_PORT, "UDP"),
            port("metrics", METRICS_PORT, "TCP"),
        ]),
        ..ServiceSpec::default()
    };
    Service { metadata: params.metadata(&names.headless()), spec: Some(spec), status: None }
}

/// Renders the client Service. It selects the gateway's pods once the gateway serves, and otherwise
/// the nodes.
pub(super) fn api_service(params: &RenderParams<'_>) -> Service {
    let names = &params.cluster.names;
    let mut metadata = params.metadata(&names.api());
    let mut kind = "ClusterIP";
    // These labels select the validators.
    let mut selector = names.retained_labels();
    let mut traffic_policy = None;
    let mut class = None;
    let mut source_ranges = None;
    // A foreign pod that has all the labels but no port of this name gets no traffic.
    let mut target = IntOrString::String("api".into());

    if params.gateway_serves
        && let Some(gateway) = &params.cluster.spec.api
    {
        selector = gateway::managed_selector(names);
        // The Service waits as ClusterIP until all pods of the gateway require tokens.
        if !params.service_waits {
            kind = gateway.service.kind.as_str();
            // Kubernetes rejects a traffic policy for ClusterIP, and Cluster is the default
            // otherwise.
            let is_local = gateway.service.external_traffic_policy == TrafficPolicy::Local
                && gateway.service.kind != ServiceType::ClusterIP;
            traffic_policy = is_local.then(|| "Local".into());
            if gateway.service.kind == ServiceType::LoadBalancer {
                class.clone_from(&gateway.service.load_balancer_class);
                let ranges = &gateway.service.load_balancer_source_ranges;
                source_ranges = (!ranges.is_empty()).then(|| ranges.clone());
            }
        }

        // Cloud load balancers recreate their target groups when the target port changes. So a live
        // Service that names its target port by number keeps the number.
        let is_exposed =
            gateway.service.kind == ServiceType::LoadBalancer || gateway.service.route.is_some();
        if is_exposed && params.numeric_target_port {
            target = IntOrString::Int(API_PORT.into());
        }

        let annotations = metadata.annotations.get_or_insert_default();
        annotations.extend(gateway.service.annotations.clone());
        if lacks_load_balancer_class(&gateway.service) {
            annotations.insert(AWS_INTERNAL.into(), "true".into());
        }
    }

    if params.cluster.is_being_replaced() && !params.gateway_serves {
        // Select no pod, by a label that none has, so that a validator that returns gets no client.
        selector.insert(replacement::ANNOTATION.into(), "fenced".into());
    }

    let spec = ServiceSpec {
        type_: Some(kind.into()),
        external_traffic_policy: traffic_policy,
        selector: Some(selector),
        load_balancer_class: class,
        load_balancer_source_ranges: source_ranges,
        ports: Some(vec![ServicePort {
            port: api_port(params.cluster),
            target_port: Some(target),
            ..port("api", API_PORT, "TCP")
        }]),
        // Pods that listen on IPv4 only cannot serve IPv6 addresses of a Service.
        ip_family_policy: params.settings.listen_ip.is_ipv6().then(|| "PreferDualStack".into()),
        ..ServiceSpec::default()
    };
    Service { metadata, spec: Some(spec), status: None }
}

fn port(name: &str, port: u16, protocol: &str) -> ServicePort {
    ServicePort {
        name: Some(name.into()),
        port: port.into(),
        target_port: Some(IntOrString::Int(port.into())),
        protocol: Some(protocol.into()),
        ..ServicePort::default()
    }
}

/// Renders one NetworkPolicy for each port of the validators. Together they deny all other ingress.
/// Egress stays open, for DNS and peers.
pub(super) fn policies(params: &RenderParams<'_>) -> [NetworkPolicy; 4] {
    let names = &params.cluster.names;
    // Without a serving gateway, the empty selector admits every pod of the namespace.
    let clients = if params.gateway_serves {
        selecting(gateway::selector(names))
    } else {
        LabelSelector::default()
    };
    let label = |key: &str, value: &str| selecting([(key.to_string(), value.to_string())].into());
    let namespace = &params.settings.operator_namespace;
    let operator = NetworkPolicyPeer {
        namespace_selector: Some(label("kubernetes.io/metadata.name", namespace)),
        ..pods(label("app.kubernetes.io/name", MANAGER))
    };
    // With `spec.members`, some validators run outside of this cluster. They may connect from any
    // address, because they have to prove their keys.
    let is_shared = params.cluster.spec.members.is_some();
    let peers = (!is_shared).then(|| pods(selecting(names.selector())));

    [
        ("api", API_PORT, "TCP", Some(pods(clients))),
        ("control", CONTROL_PORT, "TCP", Some(operator)),
        ("metrics", METRICS_PORT, "TCP", Some(all_pods())),
        ("peers", PEER_PORT, "UDP", peers),
    ]
    .map(|(suffix, port, protocol, from)| {
        let metadata = params.metadata(&names.network_policy(suffix));

        // While the chain is being replaced, the port for clients is closed. So is the port for
        // peers: a validator that returns may still serve a gateway, and must find no quorum before
        // the operator has told it to refuse clients. Once the operator reaches a whole quorum of
        // validators, the port for peers opens, because a chain that decides again is kept.
        let is_isolated =
            port == PEER_PORT && !replacement::has_quorum_of_keys(&params.cluster.status);
        let is_fenced = params.cluster.is_being_replaced() && (port == API_PORT || is_isolated);

        let mut policy =
            policy(metadata, names.selector(), vec![ingress_rule(from, port, protocol)]);
        if is_fenced && let Some(spec) = &mut policy.spec {
            // A policy without rules admits nobody.
            spec.ingress = None;
        }
        policy
    })
}
