//! Renders the Kubernetes objects of a cluster, and compares them with the live ones.
//!
//! The plan stage of a reconcile calls [`all`], a pure function of the validated spec and of a few
//! observed facts. The keys and the genesis, the signed file that starts the chain, are not among
//! these objects: [`crate::cluster::apply`] creates them once and never applies them again.
//!
//! Two annotations show why a live object differs from the desired one. [`DESIRED_HASH`] is the
//! hash of what the operator rendered, and changes with the spec. [`ADMITTED`] is the hash of what
//! the API server stored, after defaults and webhooks, and stops matching if somebody edits the
//! object.
//!
//! The chain is the cluster's ledger, and its validators, the nodes that vote, are the pods of a
//! StatefulSet. The gateway is the HTTP server between clients and validators.
//!
//! The operator updates an object by replacing it, not by server-side apply. If `is_up_to_date` is
//! false, it sends the result of `replacement`, and `edited` tells whether that reverts somebody's
//! edit.

pub(crate) mod backup;
mod config;
pub(crate) mod gateway;
pub(crate) mod intake;
pub mod key;
pub(crate) mod metadata;
mod monitoring;
mod network;
pub(crate) mod parts;
mod pod;
#[cfg(test)]
mod render_cache;
mod route;
mod workload;

use crate::{
    chain_identity::ChainIdentity,
    drift,
    names::{ADMITTED, CLUSTER, DESIRED_HASH, MANAGER},
    spec::{Cluster, Settings},
};
use cretoai_crds::{Gateway, INHERITED_KEYS, InheritedMetadata};
use cretoai_types::{EpochPin, Hash, Quorum};
use kube::api::ObjectMeta;
use serde_json::{Value, json};

pub use gateway::{
    GatewayNotReady, client_path_keys, has as gateway_has, holds_writes as gateway_holds_writes,
    is_exposed, is_settled as gateway_is_settled, keys as gateway_keys, pods as gateway_pods,
    requires_tokens as gateway_is_guarded, serves as gateway_serves,
    service_selects_it as service_selects_gateway, status as gateway_status, unexposed, unready,
    working_image as working_gateway_image,
};
pub(crate) use gateway::{
    managed_selector as gateway_managed_selector, selector as gateway_selector,
};
pub use key::{GATEWAY_API, Key, Kind, MONITORING_API};
pub(crate) use network::api_port;
pub use network::lacks_load_balancer_class;
pub use route::unrouted;
pub(crate) use workload::stateful_set;

/// A rendered object.
#[derive(Clone, Debug, PartialEq)]
pub struct DesiredObject {
    /// The object's kind and name.
    pub key: Key,
    /// All fields that the operator sets, with the annotation [`DESIRED_HASH`].
    pub object: Value,
}

/// The input of the builders.
#[derive(Clone, Copy, Debug)]
pub struct RenderParams<'a> {
    /// The validated cluster.
    pub cluster: &'a Cluster,
    /// The chain that the cluster's pods belong to.
    pub identity: &'a ChainIdentity,
    /// The operator's own settings.
    pub settings: &'a Settings,
    /// The desired number of validator pods.
    pub pod_count: usize,
    /// How many validators a decision needs.
    pub quorum: Quorum,
    /// The number of validators that take part in decisions and are not pods of this cluster,
    /// because other owners of the chain run them.
    pub others: usize,
    /// The number of foreign pods, which have the validators' labels without being validators, that
    /// the PodDisruptionBudget counts as healthy.
    pub foreign_pods: usize,
    /// The fingerprint of the gateway's key, if there is one.
    pub gateway_key: Option<Hash>,
    /// The newest epoch (validator set) that the operator has verified, to which it pins the
    /// gateway.
    pub gateway_pin: Option<EpochPin>,
    /// Whether the client Service selects the gateway instead of the nodes.
    pub gateway_serves: bool,
    /// Whether the Service for clients stays ClusterIP, whatever the spec asks for, because not all
    /// pods of the gateway require tokens yet.
    pub service_waits: bool,
    /// The image that the pods of a running chain have now, if it is known.
    pub running_image: Option<&'a str>,
    /// The image that the pods keep because the desired one is too old for the chain.
    pub kept_image: Option<&'a str>,
    /// The earlier default image that the gateway keeps until a maintenance window opens.
    pub kept_gateway_image: Option<&'a str>,
    /// Whether the live Service for clients names its target port by number.
    pub numeric_target_port: bool,
    /// The size in the StatefulSet's claim template, which Kubernetes does not let anybody change.
    pub claim_size: Option<&'a str>,
    /// The hash of the configuration in the StatefulSet's pod template.
    pub running_config: Option<&'a str>,
    /// Whether the default spread of the validators over zones is required, and not only preferred.
    pub requires_zone_spread: bool,
    /// The `minDomains` of a required spread over zones.
    pub min_zones: Option<i32>,
}

/// Returns the ConfigMap key for the pin, which tells the gateway the newest verified validators.
///
/// The key contains the chain ID, so that a later chain of the same name never gets an old pin.
#[must_use]
pub fn pin_key(identity: &ChainIdentity) -> Option<String> {
    identity.genesis.as_ref().map(|signed| format!("{}.pin", signed.genesis.chain_id()))
}

impl RenderParams<'_> {
    /// Returns the nodes' image.
    ///
    /// Unless an image has to be kept, it is the user's, else the one that already runs (so that an
    /// upgrade of the operator alone restarts nothing), else the operator's default.
    #[must_use]
    pub fn image(&self) -> &str {
        self.kept_image
            .or(self.cluster.spec.image.as_deref())
            .or(self.running_image)
            .unwrap_or(&self.settings.node_image)
    }

    /// Returns the image of a gateway whose spec names none.
    fn default_gateway_image(&self) -> &str {
        self.kept_gateway_image.unwrap_or(&self.settings.gateway_image)
    }

    /// Returns the gateway's spec, once there is a chain that it can follow.
    #[must_use]
    pub fn gateway(&self) -> Option<&Gateway> {
        let has_chain = self.identity.genesis.is_some();
        if has_chain { self.cluster.spec.api.as_ref() } else { None }
    }

    /// Returns the key of the gateway's pin in the ConfigMap, if there is a gateway.
    fn pin_key(&self) -> Option<String> {
        self.gateway().and(pin_key(self.identity))
    }

    /// Returns the metadata of an object that the CretoCluster owns.
    fn metadata(&self, name: &str) -> ObjectMeta {
        metadata::owned(self.cluster, name, self.cluster.names.labels())
    }
}

/// Returns the sorted keys of all objects that a cluster may have, whether or not its spec asks for
/// them.
#[must_use]
pub fn keys(cluster: &Cluster) -> Vec<Key> {
    let names = &cluster.names;
    let mut keys = vec![
        Key { kind: Kind::ServiceAccount, name: names.service_account() },
        Key { kind: Kind::ConfigMap, name: names.config() },
        Key { kind: Kind::Service, name: names.headless() },
        Key { kind: Kind::Service, name: names.api() },
        Key { kind: Kind::PodDisruptionBudget, name: names.cluster.clone() },
        Key { kind: Kind::StatefulSet, name: names.cluster.clone() },
    ];
    keys.extend(
        network::POLICIES
            .map(|port| Key { kind: Kind::NetworkPolicy, name: names.network_policy(port) }),
    );
    keys.extend(gateway::keys(cluster));
    keys.extend(optional(cluster).map(|(key, _)| key));
    keys.sort();
    keys
}

/// Returns the keys of the optional objects, each with whether the spec asks for the object.
#[must_use]
pub fn optional(cluster: &Cluster) -> [(Key, bool); 4] {
    let names = &cluster.names;
    let monitoring = &cluster.spec.monitoring;
    let gateway = cluster.spec.api.as_ref();
    let routed = gateway.is_some_and(|api| api.service.route.is_some());
    [
        (Kind::ServiceMonitor, names.headless(), monitoring.service_monitor),
        (Kind::PodMonitor, names.api(), monitoring.service_monitor && gateway.is_some()),
        (Kind::PrometheusRule, names.headless(), monitoring.prometheus_rule),
        (Kind::HTTPRoute, names.api(), routed),
    ]
    .map(|(kind, name, is_enabled)| (Key { kind, name }, is_enabled))
}

/// Renders all objects that the spec asks for, in the order in which they are applied: workloads
/// come last.
#[must_use]
pub fn all(params: &RenderParams<'_>) -> Vec<DesiredObject> {
    #[cfg(test)]
    let render = |params| render_cache::get_or_render(params, render);
    render(params)
}

fn render(params: &RenderParams<'_>) -> Vec<DesiredObject> {
    let mut objects = vec![
        (Kind::ServiceAccount, json!(workload::service_account(params))),
        (Kind::ConfigMap, json!(config::config_map(params))),
        (Kind::Service, json!(network::headless_service(params))),
        (Kind::Service, json!(network::api_service(params))),
        (Kind::PodDisruptionBudget, json!(workload::disruption_budget(params))),
        (Kind::StatefulSet, json!(workload::stateful_set(params))),
    ];
    let policies = network::policies(params).into_iter();
    objects.extend(policies.map(|policy| (Kind::NetworkPolicy, json!(policy))));
    objects.extend(gateway::objects(params));
    objects.extend(monitoring::service_monitor(params));
    objects.extend(monitoring::pod_monitor(params));
    objects.extend(monitoring::prometheus_rule(params));
    objects.extend(route::http_route(params));

    let mut desired: Vec<DesiredObject> =
        objects.into_iter().map(|(kind, object)| seal(kind, object)).collect();
    desired.sort_by(|left, right| left.key.cmp(&right.key));
    desired
}

/// Completes `object` with its API version, its kind and the annotation [`DESIRED_HASH`].
#[must_use]
pub fn seal(kind: Kind, mut object: Value) -> DesiredObject {
    let resource = kind.resource();
    let name =
        object.pointer("/metadata/name").and_then(Value::as_str).unwrap_or_default().to_string();
    if let Some(map) = object.as_object_mut() {
        map.insert("apiVersion".into(), Value::String(resource.api_version));
        map.insert("kind".into(), Value::String(resource.kind));
    }

    let hash = short_hash(&object.to_string());
    if let Some(metadata) = object.get_mut("metadata").and_then(Value::as_object_mut) {
        metadata.entry("annotations").or_insert_with(|| json!({}))[DESIRED_HASH] = json!(hash);
    }
    DesiredObject { key: Key { kind, name }, object }
}

fn annotation<'a>(object: &'a Value, key: &str) -> Option<&'a str> {
    object.get("metadata")?.get("annotations")?.get(key)?.as_str()
}

/// Returns the annotation [`DESIRED_HASH`]: on a live object, the hash of what was last applied.
#[must_use]
pub fn desired_hash(object: &Value) -> Option<&str> {
    annotation(object, DESIRED_HASH)
}

/// Returns true if `live` is exactly what the API server stored for `desired`.
#[must_use]
pub fn is_up_to_date(desired: &DesiredObject, live: &Value) -> bool {
    annotation(live, ADMITTED) == Some(admitted(desired, live).as_str())
}

/// Returns the value of [`ADMITTED`] for `live`, the API server's version of `desired`.
///
/// It is normally the hash of all but the metadata and the status. The operator's labels and
/// annotations enter the hash only if they differ from the desired ones, as when an admission
/// webhook has changed them. That version then counts as up to date, until either the live values
/// or the desired object change.
#[must_use]
pub fn admitted(desired: &DesiredObject, live: &Value) -> String {
    let hash = admitted_hash(desired.key.kind, live);
    let metadata = |object: &Value| object.get("metadata").cloned().unwrap_or_default();
    let ours = metadata(&desired.object);
    let found = metadata(live);
    if drift::difference(&ours, &found).is_none() {
        return hash;
    }

    let rendered_hash = desired_hash(&desired.object).unwrap_or_default();
    short_hash(&format!("{hash} {rendered_hash} {}", shared_fields(&ours, &found)))
}

/// Returns the fields of `found` that `ours` has too.
fn shared_fields(ours: &Value, found: &Value) -> Value {
    let Some(ours) = ours.as_object() else { return found.clone() };
    let fields = ours.iter().filter_map(|(key, ours)| {
        let found = found.get(key)?;
        Some((key.clone(), shared_fields(ours, found)))
    });
    Value::Object(fields.collect())
}

/// Returns the first 16 hex digits of the hash of `text`.
pub(crate) fn short_hash(text: &str) -> String {
    Hash::of_bytes(text.as_bytes()).to_string().chars().take(16).collect()
}

/// Returns true if somebody else changed `live`, which the caller has found to be out of date.
///
/// That is the case if the desired object is still the one that was last applied. Then the operator
/// has no change of its own to make, so the difference must be somebody's edit. An object without
/// `ADMITTED` has no recorded state from which it could have been edited.
#[must_use]
pub fn edited(desired: &DesiredObject, live: &Value) -> bool {
    let is_desired_unchanged = match desired_hash(live) {
        Some(hash) => desired_hash(&desired.object) == Some(hash),
        // Only an edit removes the annotation.
        None => true,
    };
    is_desired_unchanged && annotation(live, ADMITTED).is_some()
}

/// Returns the top-level fields that other controllers fill in, by design of Kubernetes.
fn externally_set_fields(kind: Kind) -> &'static [&'static str] {
    match kind {
        // Token controllers and OpenShift name Secrets there.
        Kind::ServiceAccount => &["secrets", "imagePullSecrets"],
        _ => &[],
    }
}

/// Returns the part of an object that is closed to others, so that only the operator may set it:
/// everything but its type, metadata, status and the fields that other controllers fill in.
#[must_use]
pub fn closed(kind: Kind, object: &Value) -> Value {
    let mut closed = object.clone();
    if let Some(map) = closed.as_object_mut() {
        for key in ["apiVersion", "kind", "metadata", "status"] {
            map.remove(key);
        }
        for key in externally_set_fields(kind) {
            map.remove(*key);
        }
    }
    closed
}

/// Returns the hash of the part of `object` that [`closed`] selects.
#[must_use]
pub fn admitted_hash(kind: Kind, object: &Value) -> String {
    short_hash(&closed(kind, object).to_string())
}

/// Returns the fields of `spec` that the API server fills in, or that are immutable.
fn preserved_spec_fields(kind: Kind) -> &'static [&'static str] {
    match kind {
        Kind::Service => {
            &["clusterIP", "clusterIPs", "ipFamilies", "ipFamilyPolicy", "loadBalancerClass"]
        }
        Kind::StatefulSet => &["volumeClaimTemplates"],
        _ => &[],
    }
}

/// Returns true if, according to `managedFields`, the operator wrote `key` on the user's behalf.
/// `list` is "labels" or "annotations".
fn is_written_from_spec(live: &Value, list: &str, key: &str) -> bool {
    let entries = live.pointer("/metadata/managedFields").and_then(Value::as_array);
    let mut ours = entries.into_iter().flatten().filter(|entry| entry["manager"] == MANAGER);
    let list = format!("f:{list}");
    let field = format!("f:{key}");

    // The operator's own annotations have this prefix, and the spec cannot use it.
    (key == INHERITED_KEYS || !key.starts_with("cretoai.io/"))
        && ours.any(|entry| entry["fieldsV1"]["f:metadata"][&list].get(&field).is_some())
}

/// Returns the object with which to replace `live`.
///
/// It is `desired`, but keeps the labels and annotations of others, and the fields that cannot
/// change.
#[must_use]
pub fn replacement(desired: &DesiredObject, live: &Value) -> Value {
    let mut object = desired.object.clone();
    for key in externally_set_fields(desired.key.kind) {
        if let Some(value) = live.get(key) {
            object[*key] = value.clone();
        }
    }
    for key in preserved_spec_fields(desired.key.kind) {
        // A class that the spec names is sent even if the live one differs. Silently keeping the
        // live class could leave an internal gateway on a public balancer.
        if *key == "loadBalancerClass" && object["spec"].get(key).is_some() {
            continue;
        }
        if let Some(value) = live.get("spec").and_then(|spec| spec.get(key)) {
            object["spec"][*key] = value.clone();
        }
    }

    let mut metadata = live.get("metadata").cloned().unwrap_or_default();
    if let Some(map) = metadata.as_object_mut() {
        map.remove("managedFields");
    }
    // Remove the labels and annotations that came from the cluster's spec, so that one that the
    // user has deleted there goes away. Those that the spec still has are added again below.
    // Two records tell which those are: `managedFields`, and the annotation `INHERITED_KEYS`, which
    // lists the keys that came from `spec.inheritedMetadata`.
    let inherited = json!(InheritedMetadata::of(&metadata_of(live)));
    for list in ["labels", "annotations"] {
        if let Some(map) = metadata.get_mut(list).and_then(Value::as_object_mut) {
            map.retain(|key, _| {
                !is_written_from_spec(live, list, key) && inherited[list].get(key).is_none()
            });
        }
    }

    for (key, value) in desired.object["metadata"].as_object().into_iter().flatten() {
        match value.as_object() {
            // Merge labels and annotations, because others have theirs there too.
            Some(ours) => {
                for (name, value) in ours {
                    metadata[key.as_str()][name.as_str()] = value.clone();
                }
            }
            None => metadata[key.as_str()] = value.clone(),
        }
    }
    object["metadata"] = metadata;
    object
}

/// Parses the metadata of an object or a template.
pub(crate) fn metadata_of(object: &Value) -> ObjectMeta {
    serde_json::from_value(object["metadata"].clone()).unwrap_or_default()
}

/// The owner of a live object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Owner {
    /// This CretoCluster owns the object, or it has no controller and carries this cluster's
    /// labels.
    Ours,
    /// The object is being deleted, or will be because an earlier CretoCluster of this name owns
    /// it.
    Terminating,
    /// The object belongs to somebody else, such as a CretoCluster of another name.
    Foreign,
}

/// Returns the owner reference to the controller of `live`.
fn controller(live: &Value) -> Option<&Value> {
    let owners = live.pointer("/metadata/ownerReferences")?.as_array()?;
    owners.iter().find(|owner| owner.get("controller").and_then(Value::as_bool) == Some(true))
}

/// Returns the kind and name of the controller of `live`, for a message.
#[must_use]
pub fn holder(live: &Value) -> Option<String> {
    let owner = controller(live)?;
    let text = |field: &str| owner.get(field)?.as_str();
    Some(format!("{} {}", text("kind")?, text("name")?))
}

/// Decides whether `live` belongs to `cluster`.
#[must_use]
pub fn owner_of(live: &Value, cluster: &Cluster) -> Owner {
    let uid = cluster.uid.as_str();
    let metadata = live.get("metadata").unwrap_or(&Value::Null);
    if metadata.get("deletionTimestamp").is_some_and(|time| !time.is_null()) {
        return Owner::Terminating;
    }

    match controller(live) {
        Some(owner) => {
            let is =
                |field: &str, value: &str| owner.get(field).and_then(Value::as_str) == Some(value);
            if is("uid", uid) {
                Owner::Ours
            } else if is("kind", "CretoCluster") && is("name", &cluster.names.cluster) {
                Owner::Terminating
            } else {
                Owner::Foreign
            }
        }
        None => {
            let label = |key: &str| metadata.get("labels")?.get(key)?.as_str();
            let ours = label("app.kubernetes.io/managed-by") == Some(MANAGER)
                && label(CLUSTER) == Some(cluster.names.cluster.as_str());
            if ours { Owner::Ours } else { Owner::Foreign }
        }
    }
}

#[cfg(test)]
mod tests;
