//! Renders the gateway's objects, and reads its state from the live ones.
//!
//! The gateway is the HTTP server between clients and validators, the nodes that keep the chain
//! (the ledger). `spec.api` configures it. Unless it is disabled, it has a Deployment, a
//! PodDisruptionBudget and a NetworkPolicy, which [`objects`] renders. The plan and the status call
//! the functions that take `live`, the objects that this reconcile has observed.
//!
//! Clients use one Service, which moves to the gateway in stages:
//!
//! 1. The Deployment is created once the chain has its genesis, the signed file that starts it, and
//!    the gateway has the key with which it authenticates to the nodes.
//! 2. The Service selects the gateway instead of the nodes (`serves`).
//! 3. Once all pods of the gateway require tokens (`requires_tokens`), the Service gets the type
//!    that the spec asks for. Until then it is ClusterIP, so that no open ledger is exposed.

use super::{
    Key, Kind, Owner, RenderParams, owner_of,
    parts::{
        all_pods, container_port, field, filled, ingress_rule, one_at_a_time, policy, probe,
        read_only, secret_volume, selecting, spread, variable,
    },
    pod::{self, Workload},
};
use crate::{
    failure::Failure,
    names::{
        API_PORT, CLUSTER, DEFAULT_IMAGE, GATEWAY_KEY, GENESIS_KEY, METRICS_PORT, Names, SEED_KEY,
    },
    spec::Cluster,
};
use cretoai_crds::{
    EnvKey, Gateway, GatewayEnv, GatewayStatus, ServiceType,
    client_list::{TOKENS_KEY, list_secret},
    conditions::Rejection,
};
use cretoai_types::Hash;
use k8s_openapi::{
    api::{
        apps::v1::{Deployment, DeploymentSpec, DeploymentStrategy, RollingUpdateDeployment},
        core::v1::{
            ConfigMapKeySelector, ConfigMapVolumeSource, Container, EnvVar, EnvVarSource,
            KeyToPath, PodSpec, ResourceRequirements, SecretKeySelector, Volume,
        },
        networking::v1::NetworkPolicy,
        policy::v1::PodDisruptionBudget,
    },
    apimachinery::pkg::{apis::meta::v1::ObjectMeta, util::intstr::IntOrString},
    jiff::Timestamp,
};
use serde_json::{Value, json};
use std::{collections::BTreeMap, net::SocketAddr};

/// The label `app.kubernetes.io/name` of the gateway's pods.
const GATEWAY: &str = "cretoai-api";
/// The gateway keeps serving for 5 s after the signal to stop, and then has 10 s for open requests.
const GRACE_PERIOD_SECONDS: i64 = 30;
/// The variable that admits callers without a token.
const ANONYMOUS: &str = "CRETO_ANONYMOUS";
/// The variable that makes the gateway refuse writes. Its value is the command that lifts that.
///
/// It is set for a new ledger until the user has saved a copy of the key that the operator
/// generated to encrypt its backups.
const UNSAVED_KEY: &str = "CRETO_UNSAVED_KEY";
/// How long pods may be unavailable before the gateway counts as stalled. Kubernetes applies this
/// deadline during a rollout, but waits for ever after one.
const PROGRESS_DEADLINE_MS: u64 = 600_000;

/// The reason why the gateway does not serve clients as the spec asks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GatewayNotReady {
    /// The message for the user.
    pub message: String,
    /// Whether Kubernetes has given up waiting for its pods, or has lacked some for long.
    pub stalls: bool,
    /// Whether the client Service selects the gateway, and none of its pods is ready.
    pub is_closed: bool,
    /// The API server's rejection of the gateway's pods.
    pub rejection: Option<Rejection>,
}

/// Returns the labels that select the gateway's pods.
pub(crate) fn selector(names: &Names) -> BTreeMap<String, String> {
    let labels = [("app.kubernetes.io/name", GATEWAY), (CLUSTER, names.cluster.as_str())];
    labels.into_iter().map(|(key, value)| (key.to_string(), value.to_string())).collect()
}

/// Returns the narrower selector of the Service and the PodDisruptionBudget.
///
/// It also requires the operator's `managed-by` label, so that a foreign pod is less likely to
/// match. `retained_labels` names the nodes, and `selector` overrides that label.
pub(crate) fn managed_selector(names: &Names) -> BTreeMap<String, String> {
    names.retained_labels().into_iter().chain(selector(names)).collect()
}

/// Returns the number of the gateway's pods.
#[must_use]
pub fn pods(cluster: &Cluster, live: &BTreeMap<Key, Value>) -> usize {
    usize::try_from(deployment_number(live, cluster, "/status/replicas")).unwrap_or_default()
}

/// Returns the keys of the objects that only a gateway needs.
#[must_use]
pub fn keys(cluster: &Cluster) -> [Key; 3] {
    [
        Key { kind: Kind::Deployment, name: cluster.names.api() },
        Key { kind: Kind::PodDisruptionBudget, name: cluster.names.api() },
        Key { kind: Kind::NetworkPolicy, name: cluster.names.network_policy("gateway") },
    ]
}

/// Returns the live Deployment, unless it has a foreign owner.
fn live_deployment<'a>(cluster: &Cluster, live: &'a BTreeMap<Key, Value>) -> Option<&'a Value> {
    let [deployment, ..] = keys(cluster);
    live.get(&deployment).filter(|live| owner_of(live, cluster) != Owner::Foreign)
}

/// Returns the number at the JSON `pointer` in the live Deployment, or 0.
fn deployment_number(live: &BTreeMap<Key, Value>, cluster: &Cluster, pointer: &str) -> i64 {
    let number = live_deployment(cluster, live).and_then(|live| live.pointer(pointer)?.as_i64());
    number.unwrap_or_default()
}

/// Returns the keys of the objects through which clients reach the gateway.
#[must_use]
pub fn client_path_keys(cluster: &Cluster) -> Vec<Key> {
    let names = &cluster.names;
    let mut path = keys(cluster).to_vec();
    path.push(Key { kind: Kind::Service, name: names.api() });
    path.push(Key { kind: Kind::NetworkPolicy, name: names.network_policy("api") });
    path
}

/// Returns true if the client Service selects the gateway's pods.
#[must_use]
pub fn service_selects_it(cluster: &Cluster, live: &BTreeMap<Key, Value>) -> bool {
    let service = live.get(&Key { kind: Kind::Service, name: cluster.names.api() });
    let selector = service.and_then(|service| service.pointer("/spec/selector"));
    // Operators before 0.2.0 wrote the wider selector.
    let ours = [managed_selector(&cluster.names), self::selector(&cluster.names)];
    ours.iter().any(|ours| selector == Some(&json!(ours)))
}

/// Returns true if all pods of the gateway were started with the key of this fingerprint.
#[must_use]
pub fn has(cluster: &Cluster, live: &BTreeMap<Key, Value>, key: Hash) -> bool {
    let annotations = live_deployment(cluster, live)
        .and_then(|live| live.pointer("/spec/template/metadata/annotations"));
    let fingerprint = annotations.and_then(|annotations| annotations.get(GATEWAY_KEY)?.as_str());
    fingerprint.is_some_and(|fingerprint| fingerprint == key.to_string())
        && is_rolled_out(cluster, live)
}

/// Returns the default image that the gateway was last given, unless the gateway is stalled or has
/// no ready pod.
///
/// The default image is the operator's, for a spec that names none. After an upgrade of the
/// operator, the gateway keeps this one until a maintenance window opens. A gateway that does not
/// work has nothing to keep.
#[must_use]
pub fn working_image<'a>(cluster: &Cluster, live: &'a BTreeMap<Key, Value>) -> Option<&'a str> {
    let deployment = live_deployment(cluster, live)?;
    let mut conditions = deployment["status"]["conditions"].as_array().into_iter().flatten();
    let is_stalled = conditions
        .any(|condition| condition["type"] == "Progressing" && condition["status"] == "False");
    if is_stalled || deployment_number(live, cluster, "/status/readyReplicas") == 0 {
        return None;
    }

    deployment["metadata"]["annotations"][DEFAULT_IMAGE].as_str().or_else(|| {
        let containers = deployment.pointer("/spec/template/spec/containers")?.as_array()?;
        containers.iter().find(|container| container["name"] == "api")?["image"].as_str()
    })
}

/// Returns true if all pods of the gateway have its newest template.
fn is_rolled_out(cluster: &Cluster, live: &BTreeMap<Key, Value>) -> bool {
    let count = |pointer: &str| deployment_number(live, cluster, pointer);
    count("/status/observedGeneration") >= count("/metadata/generation")
        && count("/status/updatedReplicas") > 0
        && count("/status/updatedReplicas") == count("/status/replicas")
}

/// Returns true if the client Service selects the gateway, and all of its pods require tokens.
#[must_use]
pub fn requires_tokens(cluster: &Cluster, live: &BTreeMap<Key, Value>) -> bool {
    let volumes =
        live_deployment(cluster, live).and_then(|live| live.pointer("/spec/template/spec/volumes"));
    let mut volumes = volumes.and_then(Value::as_array).into_iter().flatten();
    // Either volume holds a file of tokens: the one that the user supplies, or the one that the
    // operator writes for `spec.api.clients`.
    volumes.any(|volume| matches!(volume["name"].as_str(), Some("tokens" | "clients")))
        && !has_variable(cluster, live, ANONYMOUS)
        && is_rolled_out(cluster, live)
        && service_selects_it(cluster, live)
}

/// Returns true if the newest pod template refuses writes because the backup key is not saved.
#[must_use]
pub fn holds_writes(cluster: &Cluster, live: &BTreeMap<Key, Value>) -> bool {
    has_variable(cluster, live, UNSAVED_KEY)
}

fn has_variable(cluster: &Cluster, live: &BTreeMap<Key, Value>, name: &str) -> bool {
    let containers = live_deployment(cluster, live)
        .and_then(|live| live.pointer("/spec/template/spec/containers")?.as_array());
    let lists =
        containers.into_iter().flatten().filter_map(|container| container["env"].as_array());
    lists.flatten().any(|variable| variable["name"] == name)
}

/// Returns true if the type of the client Service makes it reachable from outside of Kubernetes.
#[must_use]
pub fn is_exposed(cluster: &Cluster, live: &BTreeMap<Key, Value>) -> bool {
    let service = live.get(&Key { kind: Kind::Service, name: cluster.names.api() });
    let kind = service.and_then(|service| service.pointer("/spec/type")?.as_str());
    kind.is_some_and(|kind| kind != ServiceType::ClusterIP.as_str())
}

/// Returns why the client Service is not exposed yet, although the spec asks for that.
///
/// Once it is exposed, it stays so while pods are replaced.
#[must_use]
pub fn unexposed(cluster: &Cluster, live: &BTreeMap<Key, Value>) -> Option<String> {
    let is_requested = cluster.spec.api.as_ref()?.service.kind != ServiceType::ClusterIP;
    let waits = is_requested && !is_exposed(cluster, live) && !requires_tokens(cluster, live);
    waits.then(|| {
        format!(
            "Service {} stays ClusterIP until all pods of the gateway require tokens; they need \
             the Secret that spec.api.tokens names",
            cluster.names.api()
        )
    })
}

/// Returns true if the client Service should select the gateway instead of the nodes.
///
/// That is so once a gateway pod is ready, and from then on while the spec has a gateway. A cluster
/// whose nodes are closed to clients, because the gateway checks tokens or holds writes back,
/// selects the gateway from the start. Such a cluster waits for a ready pod only if clients already
/// use the nodes through the Service.
#[must_use]
pub fn serves(cluster: &Cluster, live: &BTreeMap<Key, Value>) -> bool {
    let has_clients = cluster.status.bootstrapped
        && live.contains_key(&Key { kind: Kind::Service, name: cluster.names.api() });
    let serves_from_start = cluster.closes_nodes() && !has_clients;
    let has_ready_pod = deployment_number(live, cluster, "/status/readyReplicas") > 0;
    cluster.spec.api.is_some()
        && (serves_from_start || has_ready_pod || service_selects_it(cluster, live))
}

/// Returns the desired and ready pods for the status, or `None` if the spec has no gateway.
#[must_use]
pub fn status(cluster: &Cluster, live: &BTreeMap<Key, Value>) -> Option<GatewayStatus> {
    let ready = deployment_number(live, cluster, "/status/readyReplicas");
    let replicas = cluster.spec.api.as_ref()?.replicas;
    // The gateway is scaled to 0 while the cluster hibernates, or its chain is replaced by a
    // restore.
    let replicas = if cluster.refuses_clients() { 0 } else { replicas };
    Some(GatewayStatus { replicas, ready: i32::try_from(ready).unwrap_or(i32::MAX) })
}

/// Returns true if all pods that the spec asks for are ready and have the newest template.
#[must_use]
pub fn is_settled(cluster: &Cluster, live: &BTreeMap<Key, Value>) -> bool {
    status(cluster, live)
        .is_none_or(|pods| pods.ready >= pods.replicas && is_rolled_out(cluster, live))
}

/// Returns why the gateway does not serve clients as the spec asks, or `None` if it does.
///
/// `pod_failure` is what Kubernetes reports about one of its pods.
#[must_use]
pub fn unready(
    cluster: &Cluster,
    live: &BTreeMap<Key, Value>,
    pod_failure: Option<&str>,
    now_ms: u64,
) -> Option<GatewayNotReady> {
    let GatewayStatus { replicas, ready } = status(cluster, live)?;
    if is_settled(cluster, live) {
        return None;
    }

    let conditions = live_deployment(cluster, live)
        .and_then(|live| live.pointer("/status/conditions")?.as_array());
    let find = |kind: &str, status: &str| {
        let mut conditions = conditions.into_iter().flatten();
        conditions.find(|condition| condition["type"] == kind && condition["status"] == status)
    };
    let is_past_deadline = |condition: &Value| {
        let since = condition["lastTransitionTime"].as_str()?.parse::<Timestamp>().ok()?;
        let since_ms = u64::try_from(since.as_millisecond()).ok()?;
        Some(now_ms.saturating_sub(since_ms) >= PROGRESS_DEADLINE_MS)
    };
    let lacks_pods = find("Available", "False").and_then(is_past_deadline) == Some(true);

    let failure = find("ReplicaFailure", "True").and_then(|failure| failure["message"].as_str());
    let failure = failure.map(|message| Failure::of_creation("the pod", message));
    let rejection = failure.clone().and_then(|failure| failure.context("the gateway").rejection());
    let cause = pod_failure
        .or(failure.as_ref().map(|failure| failure.message.as_str()))
        .map(|cause| format!(": {cause}"))
        .unwrap_or_default();

    let summary = if ready < replicas {
        format!("{ready} of {replicas} pods of the gateway are ready")
    } else {
        "pods of the gateway still run an older template".to_string()
    };
    Some(GatewayNotReady {
        message: format!("{summary}{cause}"),
        stalls: lacks_pods || rejection.is_some() || find("Progressing", "False").is_some(),
        is_closed: ready == 0 && service_selects_it(cluster, live),
        rejection,
    })
}

/// Renders the gateway's objects, if the cluster has a gateway, its key, and a chain to follow.
pub(super) fn objects(params: &RenderParams<'_>) -> Vec<(Kind, Value)> {
    let (Some(gateway), Some(key)) = (params.gateway(), params.gateway_key) else {
        return Vec::new();
    };
    vec![
        (Kind::Deployment, json!(deployment(params, gateway, key))),
        (Kind::PodDisruptionBudget, json!(disruption_budget(params))),
        (Kind::NetworkPolicy, json!(network_policy(params))),
    ]
}

fn metadata(params: &RenderParams<'_>, name: &str) -> ObjectMeta {
    let mut metadata = params.metadata(name);
    metadata.labels.get_or_insert_default().extend(selector(&params.cluster.names));
    metadata
}

/// Renders the Deployment. A rollout removes a pod only after its replacement is ready.
fn deployment(params: &RenderParams<'_>, gateway: &Gateway, key: Hash) -> Deployment {
    let names = &params.cluster.names;
    let mut labels = names.labels();
    labels.extend(selector(names));
    let pod = PodSpec {
        termination_grace_period_seconds: Some(GRACE_PERIOD_SECONDS),
        containers: vec![container(params, gateway)],
        volumes: Some(volumes(params, gateway)),
        topology_spread_constraints: Some(spread(&selector(names))),
        ..PodSpec::default()
    };
    let mut template =
        pod::template(params.cluster, params.settings, Workload::Gateway, labels, pod);
    pod::annotate(&mut template, GATEWAY_KEY, key);

    let mut metadata = metadata(params, &names.api());
    // Record the default image, so that the gateway can keep it until a maintenance window opens.
    if gateway.image.is_none() && !params.cluster.spec.maintenance_windows.is_empty() {
        let image = params.default_gateway_image().into();
        metadata.annotations.get_or_insert_default().insert(DEFAULT_IMAGE.into(), image);
    }
    Deployment {
        metadata,
        spec: Some(DeploymentSpec {
            replicas: Some(if params.cluster.refuses_clients() { 0 } else { gateway.replicas }),
            selector: selecting(selector(names)),
            strategy: Some(DeploymentStrategy {
                type_: Some("RollingUpdate".into()),
                rolling_update: Some(RollingUpdateDeployment {
                    max_surge: Some(IntOrString::Int(1)),
                    max_unavailable: Some(IntOrString::Int(0)),
                }),
            }),
            template,
            ..DeploymentSpec::default()
        }),
        status: None,
    }
}

/// Returns a volume with one key of a ConfigMap, in a file that has the volume's name.
fn config_map_volume(name: &str, config_map: String, key: String) -> Volume {
    Volume {
        name: name.into(),
        config_map: Some(ConfigMapVolumeSource {
            name: config_map,
            default_mode: Some(0o444),
            items: Some(vec![KeyToPath { key, path: name.into(), mode: None }]),
            optional: None,
        }),
        ..Volume::default()
    }
}

fn volumes(params: &RenderParams<'_>, gateway: &Gateway) -> Vec<Volume> {
    let names = &params.cluster.names;
    let genesis = config_map_volume(GENESIS_KEY, names.genesis(), GENESIS_KEY.into());
    let pin = params.pin_key().map(|key| config_map_volume("pin", names.config(), key));
    let key = secret_volume("key", &names.gateway_key());
    let tls = gateway.tls.iter().map(|tls| secret_volume("tls", &tls.secret(&names.cluster)));
    let tokens = gateway.tokens.iter().map(|tokens| secret_volume("tokens", &tokens.secret_name));
    let clients =
        gateway.clients.iter().map(|_| secret_volume("clients", &list_secret(&names.cluster)));
    let history =
        params.cluster.serves_history().then(|| secret_volume("history", &names.history()));
    [genesis, key]
        .into_iter()
        .chain(tls)
        .chain(tokens)
        .chain(clients)
        .chain(pin)
        .chain(history)
        .collect()
}

/// Returns the gateway's environment variables. The user's own come last.
fn environment(params: &RenderParams<'_>, gateway: &Gateway) -> Vec<EnvVar> {
    let names = &params.cluster.names;
    // The gateway replaces `{name}` with the name of a validator. Each validator has the name of
    // its pod, even one that joins later.
    let nodes = format!("https://{{name}}.{}.{}.svc:{API_PORT}", names.headless(), names.namespace);
    let mut env = vec![
        field("POD_NAME", "metadata.name"),
        variable("CRETO_GENESIS", format!("/etc/cretoai/genesis/{GENESIS_KEY}")),
        variable("CRETO_NODE_ADDRESS", nodes),
        variable("CRETO_KEY", format!("/etc/cretoai/key/{SEED_KEY}")),
        // The pin names the newest epoch (set of validators) that the operator has verified. The
        // gateway reloads the file, so an epoch change restarts no pod.
        variable("CRETO_PIN_FILE", "/etc/cretoai/pin/pin"),
    ];
    let listen_ip = params.settings.listen_ip;
    if listen_ip.is_ipv6() {
        let listen = |port: u16| SocketAddr::new(listen_ip, port).to_string();
        env.push(variable("CRETO_LISTEN", listen(API_PORT)));
        env.push(variable("CRETO_METRICS_LISTEN", listen(METRICS_PORT)));
    }

    if gateway.tls.is_some() {
        env.push(variable("CRETO_TLS_CERTIFICATE", "/etc/cretoai/tls/tls.crt"));
        env.push(variable("CRETO_TLS_KEY", "/etc/cretoai/tls/tls.key"));
    } else {
        env.push(variable("CRETO_PLAIN_HTTP", "true"));
    }

    env.extend(access_variables(params, gateway));
    env.extend(backup_variables(params));
    env.extend(super::intake::variables(gateway));
    env.extend(gateway.env.iter().map(user_variable));
    env
}

/// Returns the variables that decide who may call the gateway, and how often.
fn access_variables(params: &RenderParams<'_>, gateway: &Gateway) -> Vec<EnvVar> {
    let mut env = Vec::new();
    if gateway.admits_anonymous() {
        env.push(variable(ANONYMOUS, "true"));
    }
    if params.cluster.holds_writes() {
        env.push(variable(UNSAVED_KEY, params.cluster.save_command()));
    }

    // There are up to two files of tokens: the user's, and the one for `spec.api.clients`. Older
    // images ignore `CRETO_EXTRA_TOKENS`, so a single file always goes into `CRETO_TOKENS`.
    let tokens = gateway.tokens.iter().map(|tokens| format!("/etc/cretoai/tokens/{}", tokens.key));
    let clients = gateway.clients.iter().map(|_| format!("/etc/cretoai/clients/{TOKENS_KEY}"));
    let files = ["CRETO_TOKENS", "CRETO_EXTRA_TOKENS"].into_iter().zip(tokens.chain(clients));
    env.extend(files.map(|(name, file)| variable(name, file)));

    if let Some(rate) = gateway.requests_per_second {
        env.push(variable("CRETO_REQUESTS_PER_SECOND", rate.to_string()));
    }
    if let Some(cors) = gateway.cors.as_ref().filter(|cors| !cors.allowed_origins.is_empty()) {
        env.push(variable("CRETO_CORS_ORIGINS", cors.allowed_origins.join(",")));
    }
    env
}

/// Returns the variables that connect the gateway to the archiver, which uploads new records to the
/// bucket, and to the history reader, which serves old ones from there.
fn backup_variables(params: &RenderParams<'_>) -> Vec<EnvVar> {
    let names = &params.cluster.names;
    let mut env = Vec::new();

    // The archiver serves the anchors, which are chain hashes that witnesses have cosigned, and the
    // successors, which are restored chains that have taken over from this one.
    let continuous = params.cluster.continuous();
    let archiver = format!("http://{}.{}.svc:{METRICS_PORT}", names.archiver(), names.namespace);
    if continuous.is_some_and(|continuous| continuous.anchoring.is_some()) {
        env.push(variable("CRETO_ANCHOR_LOG", archiver.clone()));
    }
    // The fence makes the gateway refuse writes once there is a successor, unless the user has
    // declared that chain abandoned.
    if params.cluster.fences()
        && let Some(backup) = &params.cluster.spec.backup
    {
        env.push(variable("CRETO_FENCE", archiver));
        // A gateway that restarts while the bucket is down has no other source for the successors.
        // Only `authentic` ones are passed: those that a holder of the backup key has recorded in
        // the bucket.
        let successors = params.cluster.status.successors.iter().filter(|next| next.authentic);
        let mut successors = Vec::from_iter(successors.map(|next| next.chain_id.as_str()));
        successors.sort_unstable();
        if !successors.is_empty() {
            env.push(variable("CRETO_SUCCESSORS", successors.join(",")));
        }
        if !backup.abandoned_chains.is_empty() {
            env.push(variable("CRETO_ABANDONED_CHAINS", backup.abandoned_chains.join(",")));
        }
    }
    if params.cluster.serves_history() {
        let url = format!("https://{}.{}.svc:{API_PORT}", names.history(), names.namespace);
        env.push(variable("CRETO_HISTORY", url));
        env.push(variable("CRETO_HISTORY_KEY", format!("/etc/cretoai/history/{SEED_KEY}")));
    }
    env
}

fn container(params: &RenderParams<'_>, gateway: &Gateway) -> Container {
    let mounts = volumes(params, gateway);
    let mounts = mounts.iter().map(|volume| {
        let path = format!("/etc/cretoai/{}", volume.name);
        read_only(&volume.name, &path)
    });
    let image = gateway.image.as_deref().unwrap_or(params.default_gateway_image());
    Container {
        name: "api".into(),
        image: Some(image.into()),
        env: Some(environment(params, gateway)),
        ports: Some(vec![
            container_port("api", API_PORT, "TCP"),
            container_port("metrics", METRICS_PORT, "TCP"),
        ]),
        resources: Some(ResourceRequirements {
            requests: filled(&gateway.resources.requests),
            limits: filled(&gateway.resources.limits),
            claims: None,
        }),
        // The numbers are the period and the timeout in seconds, and the failure threshold.
        liveness_probe: Some(probe("/health", 10, 5, 6)),
        readiness_probe: Some(probe("/ready", 2, 2, 2)),
        volume_mounts: Some(mounts.collect()),
        ..Container::default()
    }
}

/// Converts an entry of `spec.api.env`.
fn user_variable(variable: &GatewayEnv) -> EnvVar {
    let value_from = variable.value_from.clone().map(|source| EnvVarSource {
        secret_key_ref: source.secret_key_ref.map(|EnvKey { name, key }| SecretKeySelector {
            name,
            key,
            optional: None,
        }),
        config_map_key_ref: source
            .config_map_key_ref
            .map(|EnvKey { name, key }| ConfigMapKeySelector { name, key, optional: None }),
        ..EnvVarSource::default()
    });
    // The API server omits an empty value.
    let value = variable.value.clone().filter(|value| !value.is_empty());
    EnvVar { name: variable.name.clone(), value, value_from }
}

fn disruption_budget(params: &RenderParams<'_>) -> PodDisruptionBudget {
    let names = &params.cluster.names;
    one_at_a_time(metadata(params, &names.api()), managed_selector(names))
}

/// Renders the policy that admits clients from anywhere that the Service allows, and Prometheus
/// from within the Kubernetes cluster.
fn network_policy(params: &RenderParams<'_>) -> NetworkPolicy {
    let names = &params.cluster.names;
    let rules = vec![
        ingress_rule(None, API_PORT, "TCP"),
        ingress_rule(Some(all_pods()), METRICS_PORT, "TCP"),
    ];
    policy(metadata(params, &names.network_policy("gateway")), selector(names), rules)
}
