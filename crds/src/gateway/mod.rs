//! The schema of `spec.api`: the gateway, the pods through which clients reach the chain.
//!
//! Most absent fields get their defaults from [`crate::safeguards::resolve`], not from the schema.
//!
//! The chain is the ledger that the nodes replicate. The gateway authenticates clients, and
//! compares the responses of several nodes, because any one may lie. It is unrelated to a Gateway
//! of the Kubernetes Gateway API, which only `Route` and `ParentRef` refer to. A topic is a named
//! stream of entries, a shipper is an agent that sends logs, and the intake is the endpoint for
//! shippers.

pub(crate) mod client;
pub(crate) mod intake;

use crate::resources::GatewayResources;
use client::ApiClient;
use intake::Intake;
use kube::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Deserializer, Serialize, de::Error as _};
use serde_json::Value;
use std::collections::BTreeMap;

/// The gateway: pods that clients talk to. They trust no single node.
#[derive(KubeSchema, Clone, Debug, Deserialize, Serialize, PartialEq)]
#[serde(rename_all = "camelCase")]
#[x_kube(validation = Rule::new("!has(self.anonymous) || !self.anonymous || !has(self.service) || \
    (!has(self.service.route) && \
    (!has(self.service.type) || self.service.type == 'ClusterIP'))")
    .message("spec.api.anonymous cannot be true while spec.api.service.type is NodePort or \
        LoadBalancer, or there is a spec.api.service.route: everybody who reaches it could submit; \
        give those callers tokens, in spec.api.clients or spec.api.tokens")
    .field_path(".anonymous"))]
#[x_kube(validation = Rule::new("!has(self.disabled) || !self.disabled || \
    (!has(self.clients) && !has(self.tokens) && !has(self.intake) && \
    (!has(self.anonymous) || self.anonymous) && (!has(self.tls) || (!has(self.tls.secretName) && \
    has(self.tls.generate) && !self.tls.generate)))")
    .message("spec.api.disabled cannot be combined with clients, tokens, intake or TLS, which only \
        a gateway enforces; remove disabled, or those fields")
    .field_path(".disabled"))]
pub struct Gateway {
    /// Run no gateway. Clients then reach the nodes directly, without tokens or TLS.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub disabled: Option<bool>,
    /// Let callers without a token submit and read. Beside `clients` or `tokens`, it lets writers
    /// move to their tokens one by one. The default is false.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub anonymous: Option<bool>,
    /// Number of pods. With two, one may be unavailable at any time.
    #[serde(default = "default_replicas")]
    #[schemars(range(min = 1, max = 32))]
    pub replicas: i32,
    /// Image of the gateway. The default is the operator's.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 512))]
    pub image: Option<String>,
    /// CPU and memory of each pod.
    #[serde(default)]
    pub resources: GatewayResources,
    /// The Service `NAME-api`, which selects the gateway instead of the nodes.
    #[serde(default)]
    pub service: GatewayService,
    /// TLS certificate of port 8080. It is reloaded without a restart. The default is a generated
    /// one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tls: Option<GatewayTls>,
    /// Bearer tokens and OIDC issuers in a file of yours. With it, there are no default clients.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tokens: Option<GatewayTokens>,
    /// Callers for which the operator creates the Secret `NAME-client-CLIENT`, with `token`, `url`
    /// and `ca.crt`. A list replaces the default clients: `shipper` writes the topic audit,
    /// `auditor` reads that and creto.access, and `monitor` collects anchors. An empty list admits
    /// nobody.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 64))]
    #[x_kube(merge_strategy = ListMerge::Map(vec!["name".into()]))]
    pub clients: Option<Vec<ApiClient>>,
    /// Rate limit for each client at each pod, in events per second: a batch counts as its events,
    /// and any other request as one. Shippers that share a token share the limit. The default is no
    /// limit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 1_000_000))]
    pub requests_per_second: Option<i32>,
    /// Cross-origin requests from browsers. The default is to allow none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cors: Option<Cors>,
    /// Rules of the topics that log shippers write to.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub intake: Option<Intake>,
    /// Named queries in TOML, whose matches become Prometheus metrics. A gateway reports an
    /// invalid one as down.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 32768))]
    pub queries: Option<String>,
    /// Log every API request with its caller, URI and status. The default is false.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub access_log: Option<bool>,
    /// Store reads and refusals in the topic creto.access, and changes of principals and settings
    /// in creto.admin. If the ledger takes no writes, `required` refuses reads, and `bestEffort`
    /// queues their entries. `off` stores none. The default is `bestEffort`.
    #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "access_record")]
    #[schemars(schema_with = "access_record_schema")]
    pub access_record: Option<AccessRecord>,
    /// Additional environment variables, such as HTTPS_PROXY and NO_PROXY for fetching OIDC keys.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 32))]
    #[x_kube(merge_strategy = ListMerge::Map(vec!["name".into()]))]
    pub env: Vec<GatewayEnv>,
}

impl Default for Gateway {
    fn default() -> Self {
        Self {
            disabled: None,
            anonymous: None,
            replicas: default_replicas(),
            image: None,
            resources: GatewayResources::default(),
            service: GatewayService::default(),
            tls: None,
            tokens: None,
            clients: None,
            requests_per_second: None,
            cors: None,
            intake: None,
            queries: None,
            access_log: None,
            access_record: None,
            env: Vec::new(),
        }
    }
}

impl Gateway {
    /// Returns true if callers without a token are admitted.
    #[must_use]
    pub fn admits_anonymous(&self) -> bool {
        self.anonymous == Some(true)
    }

    /// Returns true if callers can have credentials.
    #[must_use]
    pub const fn authenticates(&self) -> bool {
        self.tokens.is_some() || self.clients.is_some()
    }
}

/// What a gateway does with a read that the ledger cannot record at once.
#[derive(Clone, Copy, Debug, Deserialize, Serialize, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
pub enum AccessRecord {
    /// Responds with 503.
    Required,
    /// Serves it, and queues the entry in memory.
    BestEffort,
    /// Records nothing at any time.
    Off,
}

/// Returns the schema of `accessRecord`. kubectl reads an unquoted `off` as false, so the field has
/// no single type.
fn access_record_schema(_: &mut schemars::SchemaGenerator) -> schemars::Schema {
    schemars::json_schema!({
        "x-kubernetes-preserve-unknown-fields": true,
        "enum": ["required", "bestEffort", "off", false],
    })
}

/// Deserializes `accessRecord`, and takes false, which an unquoted `off` becomes, for `Off`.
fn access_record<'de, D: Deserializer<'de>>(input: D) -> Result<Option<AccessRecord>, D::Error> {
    match Value::deserialize(input)? {
        Value::Bool(false) => Ok(Some(AccessRecord::Off)),
        mode => serde_json::from_value(mode).map_err(D::Error::custom),
    }
}

/// Cross-origin resource sharing.
#[derive(KubeSchema, Clone, Debug, Deserialize, Serialize, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
pub struct Cors {
    /// Origins that may call the API, such as "https://app.example.com", or "*" alone for all.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 32), inner(length(min = 1, max = 270)))]
    #[x_kube(validation = Rule::new("self.all(origin, (origin == '*' && self.size() == 1) || \
        origin.matches('^https?://([-a-z0-9.]+|\\\\[[0-9a-f:]+\\\\])(:[0-9]{1,5})?$'))")
        .message("spec.api.cors.allowedOrigins must be lower-case origins without a path or \
            trailing slash, such as https://app.example.com, or * alone"))]
    pub allowed_origins: Vec<String>,
}

/// An environment variable of the gateway.
#[derive(KubeSchema, Clone, Debug, Deserialize, Serialize, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
#[x_kube(validation = Rule::new("!has(self.value) || !has(self.valueFrom)")
    .message("spec.api.env[] takes either value or valueFrom; remove one of them"))]
pub struct GatewayEnv {
    /// Name of the variable.
    #[schemars(length(min = 1, max = 128))]
    #[x_kube(validation = Rule::new("!self.matches('^(POD_NAME|CRETO_(GENESIS|NODE_ADDRESS|KEY|\
        LISTEN|METRICS_LISTEN|TLS_CERTIFICATE|TLS_KEY|TOKENS|REQUESTS_PER_SECOND|\
        ACCESS_LOG|INTAKE_.*|CORS_ORIGINS|ANONYMOUS|PLAIN_HTTP|UNSAVED_KEY))$')")
        .message("spec.api.env must not set a variable that the operator sets; use the matching \
            field of spec.api"))]
    pub name: String,
    /// Literal value.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 4096))]
    pub value: Option<String>,
    /// Source of the value, such as a Secret with a proxy URL that holds a password.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub value_from: Option<EnvSource>,
}

/// Source of an environment variable.
#[derive(KubeSchema, Clone, Debug, Deserialize, Serialize, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
#[x_kube(validation = Rule::new("has(self.secretKeyRef) != has(self.configMapKeyRef)")
    .message("spec.api.env[].valueFrom needs either secretKeyRef or configMapKeyRef"))]
pub struct EnvSource {
    /// A key of a Secret.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub secret_key_ref: Option<EnvKey>,
    /// A key of a ConfigMap.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub config_map_key_ref: Option<EnvKey>,
}

/// A key of a Secret or ConfigMap in the same namespace.
#[derive(KubeSchema, Clone, Debug, Deserialize, Serialize, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
pub struct EnvKey {
    /// Name of the object.
    #[schemars(length(min = 1, max = 253))]
    pub name: String,
    /// The key.
    #[schemars(length(min = 1, max = 253))]
    pub key: String,
}

const fn default_replicas() -> i32 {
    2
}

/// The gateway's Service.
#[derive(KubeSchema, Clone, Debug, Default, Deserialize, Serialize, PartialEq)]
#[serde(rename_all = "camelCase")]
#[x_kube(validation = Rule::new("self.type != 'LoadBalancer' || oldSelf.type != 'LoadBalancer' || \
    (has(self.loadBalancerClass) ? self.loadBalancerClass : '') == \
    (has(oldSelf.loadBalancerClass) ? oldSelf.loadBalancerClass : '')")
    .message("spec.api.service.loadBalancerClass is immutable while the type is LoadBalancer; set \
        the type to ClusterIP, wait until the load balancer is deleted, then set both")
    .field_path(".loadBalancerClass"))]
pub struct GatewayService {
    /// How the Service is reached.
    #[serde(default, rename = "type")]
    pub kind: ServiceType,
    /// Controller that provisions the load balancer, such as "service.k8s.aws/nlb". It applies to
    /// the type LoadBalancer only. The default is the cloud provider's.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 317))]
    pub load_balancer_class: Option<String>,
    /// CIDR ranges of the clients that the load balancer admits, such as "203.0.113.0/24". It
    /// applies to the type LoadBalancer only. The default admits every address.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 256), inner(length(min = 4, max = 49)))]
    pub load_balancer_source_ranges: Vec<String>,
    /// Port of the Service. The default is 8080; the pods always listen on 8080. It is the
    /// Service's only port, so a change cuts off the clients that have the old URL, also those
    /// inside Kubernetes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 65_535))]
    pub port: Option<i32>,
    /// The Service's externalTrafficPolicy. Local preserves the client's IP address.
    #[serde(default)]
    pub external_traffic_policy: TrafficPolicy,
    /// Annotations of the Service, such as those that a load balancer reads.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(extend("maxProperties" = 32))]
    #[x_kube(validation = Rule::new("self.all(key, !key.startsWith('cretoai.io/'))").message(
        "spec.api.service.annotations must not use the prefix cretoai.io/, which the operator \
        sets; use a prefix of your own"
    ))]
    pub annotations: BTreeMap<String, String>,
    /// A Gateway API HTTPRoute to the Service. The default is none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub route: Option<Route>,
}

/// An HTTPRoute of the Gateway API.
#[derive(KubeSchema, Clone, Debug, Deserialize, Serialize, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
pub struct Route {
    /// Gateways that the route attaches to.
    #[schemars(length(min = 1, max = 32))]
    pub parent_refs: Vec<ParentRef>,
    /// Host names to match, such as "creto.example.com" or "*.example.com". The default is every
    /// name that a Gateway accepts.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 16), inner(length(min = 1, max = 253)))]
    #[x_kube(validation = Rule::new(HOSTNAMES).message("spec.api.service.route.hostnames must be \
        DNS names in lower case, such as creto.example.com or *.example.com"))]
    pub hostnames: Vec<String>,
    /// The route's `timeouts.request`, such as "0s" to keep event streams open. By default it is
    /// omitted, because some implementations, such as GKE's, reject routes that set it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 28))]
    #[x_kube(validation = Rule::new("self.matches('^([0-9]{1,5}(h|m|s|ms)){1,4}$')")
        .message("spec.api.service.route.requestTimeout must be a duration, such as 0s or 5m"))]
    pub request_timeout: Option<String>,
}

/// The CEL rule that all items are DNS names. The first label may be a wildcard.
const HOSTNAMES: &str = "self.all(name, name.matches('^([*][.])?\
    [a-z0-9]([-a-z0-9]{0,61}[a-z0-9])?([.][a-z0-9]([-a-z0-9]{0,61}[a-z0-9])?)*$'))";

/// A Gateway of the platform.
#[derive(KubeSchema, Clone, Debug, Deserialize, Serialize, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
pub struct ParentRef {
    /// Name of the Gateway.
    #[schemars(length(min = 1, max = 253))]
    pub name: String,
    /// Namespace of the Gateway. The default is that of the CretoCluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 63))]
    pub namespace: Option<String>,
    /// Listener of the Gateway. The default is every listener that accepts the route.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub section_name: Option<String>,
}

/// How a Service is reached.
#[derive(Clone, Copy, Debug, Default, Deserialize, Serialize, PartialEq, Eq, JsonSchema)]
pub enum ServiceType {
    /// From the Kubernetes cluster alone.
    #[default]
    ClusterIP,
    /// By a port of every host.
    NodePort,
    /// By a load balancer of the platform.
    LoadBalancer,
}

impl ServiceType {
    /// Returns the value as Kubernetes spells it.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::ClusterIP => "ClusterIP",
            Self::NodePort => "NodePort",
            Self::LoadBalancer => "LoadBalancer",
        }
    }
}

/// The hosts that take clients from outside.
#[derive(Clone, Copy, Debug, Default, Deserialize, Serialize, PartialEq, Eq, JsonSchema)]
pub enum TrafficPolicy {
    /// All of them.
    #[default]
    Cluster,
    /// Those on which a ready pod runs.
    Local,
}

/// A certificate.
#[derive(KubeSchema, Clone, Debug, Default, Deserialize, Serialize, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
#[x_kube(validation = Rule::new("!has(self.secretName) || !has(self.generate) || !self.generate")
    .message("spec.api.tls takes either secretName or generate: true; remove one of them"))]
pub struct GatewayTls {
    /// Name of a Secret of type `kubernetes.io/tls` in the same namespace.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub secret_name: Option<String>,
    /// Issue and renew the certificate from the cluster's own CA, in the Secret `NAME-api-ca`. The
    /// default is true, unless `secretName` is named. With false and no Secret, the gateway serves
    /// plain HTTP.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub generate: Option<bool>,
    /// DNS names or IP addresses for a generated certificate, besides the Service and localhost.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 32))]
    #[schemars(inner(length(min = 1, max = 253), regex(pattern = r"^[-a-z0-9.:*]+$")))]
    pub hosts: Vec<String>,
}

impl GatewayTls {
    /// Returns the name of the Secret with the certificate: the one in the spec, or else the one in
    /// which the operator generates it.
    #[must_use]
    pub fn secret(&self, cluster: &str) -> String {
        self.secret_name.clone().unwrap_or_else(|| format!("{cluster}-api-tls"))
    }

    /// Returns the name of the Secret with the CA, if the certificate is generated.
    #[must_use]
    pub fn ca_secret(&self, cluster: &str) -> Option<String> {
        self.secret_name.is_none().then(|| format!("{cluster}-api-ca"))
    }
}

/// Bearer tokens.
#[derive(KubeSchema, Clone, Debug, Deserialize, Serialize, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
pub struct GatewayTokens {
    /// Name of a Secret in the same namespace.
    #[schemars(length(min = 1, max = 253))]
    pub secret_name: String,
    /// Key of the Secret that holds the tokens' hashes, roles and topics.
    #[serde(default = "default_tokens_key")]
    #[schemars(length(min = 1, max = 253))]
    pub key: String,
}

fn default_tokens_key() -> String {
    "tokens.toml".to_string()
}
