//! Kubernetes objects of a cluster: pure functions of the validated spec.
//!
//! Keys and genesis are not among them: [`crate::cluster::apply`] creates them once and never
//! applies them again.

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
    is_exposed, is_guarded as gateway_is_guarded, is_settled as gateway_is_settled,
    keys as gateway_keys, pods as gateway_pods, serves as gateway_serves,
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

/// An object as we want it.
#[derive(Clone, Debug, PartialEq)]
pub struct DesiredObject {
    /// Its kind and name.
    pub key: Key,
    /// All fields that are ours, with the annotation [`DESIRED_HASH`].
    pub object: Value,
}

/// All that the builders look at.
#[derive(Clone, Copy, Debug)]
pub struct RenderParams<'a> {
    /// The validated cluster.
    pub cluster: &'a Cluster,
    /// The chain that its pods belong to.
    pub identity: &'a ChainIdentity,
    /// The operator's own settings.
    pub settings: &'a Settings,
    /// How many pods there are to be.
    pub pod_count: usize,
    /// How many validators a decision needs.
    pub quorum: Quorum,
    /// The number of validators of other owners that take part.
    pub others: usize,
    /// The number of foreign pods that the PodDisruptionBudget counts as healthy.
    pub foreign_pods: usize,
    /// The fingerprint of the gateway's key, if there is one.
    pub gateway_key: Option<Hash>,
    /// The newest epoch that the operator has proved, to which it pins the gateway.
    pub gateway_pin: Option<EpochPin>,
    /// Whether clients are led to the gateway.
    pub gateway_serves: bool,
    /// Whether the Service for clients stays ClusterIP, whatever the spec asks for.
    pub service_waits: bool,
    /// The image that the pods of the living chain run now, if it is known.
    pub running_image: Option<&'a str>,
    /// The image that the pods keep because the wanted one is too old for the chain.
    pub kept_image: Option<&'a str>,
    /// The earlier default image that the gateway keeps until a maintenance window opens.
    pub kept_gateway_image: Option<&'a str>,
    /// Whether the live Service for clients names its target port by number.
    pub numeric_target_port: bool,
    /// The size in the StatefulSet's claim template, which Kubernetes does not let anybody change.
    pub claim_size: Option<&'a str>,
    /// The hash of the configuration in the StatefulSet's pod template.
    pub running_config: Option<&'a str>,
    /// Whether the nodes take up changes of their configuration while they run.
    pub nodes_reload: bool,
    /// Whether the default spread of the validators over zones is required, and not only preferred.
    pub requires_zone_spread: bool,
    /// The least number of zones that a required spread counts.
    pub min_zones: Option<i32>,
}

/// The ConfigMap key for the pin of a chain. It has the chain ID, so that a later chain under the
/// same name never gets this one's pin.
#[must_use]
pub fn pin_key(identity: &ChainIdentity) -> Option<String> {
    identity.genesis.as_ref().map(|signed| format!("{}.pin", signed.genesis.chain_id()))
}

impl RenderParams<'_> {
    /// The image: the user's, else the one that runs already (so that an upgrade of the operator
    /// alone restarts nothing), else the operator's default.
    #[must_use]
    pub fn image(&self) -> &str {
        self.kept_image
            .or(self.cluster.spec.image.as_deref())
            .or(self.running_image)
            .unwrap_or(&self.settings.node_image)
    }

    /// The image of a gateway whose spec names none.
    fn default_gateway_image(&self) -> &str {
        self.kept_gateway_image.unwrap_or(&self.settings.gateway_image)
    }

    /// The gateway, once there is a chain that it can follow.
    #[must_use]
    pub fn gateway(&self) -> Option<&Gateway> {
        self.cluster.spec.api.as_ref().filter(|_| self.identity.genesis.is_some())
    }

    /// The key of the gateway's pin in the ConfigMap, if there is a gateway.
    fn pin_key(&self) -> Option<String> {
        self.gateway().and(pin_key(self.identity))
    }

    /// Metadata with labels and owner.
    fn metadata(&self, name: &str) -> ObjectMeta {
        metadata::owned(self.cluster, name, self.cluster.names.labels())
    }
}

/// Keys of all objects, which depend on the names alone: also of a gateway that there may not be.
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

/// Keys of the optional objects, each with whether the spec asks for the object.
#[must_use]
pub fn optional(cluster: &Cluster) -> [(Key, bool); 4] {
    let (names, monitoring) = (&cluster.names, &cluster.spec.monitoring);
    let gateway = cluster.spec.api.as_ref();
    let routed = gateway.is_some_and(|api| api.service.route.is_some());
    [
        (Kind::ServiceMonitor, names.headless(), monitoring.service_monitor),
        (Kind::PodMonitor, names.api(), monitoring.service_monitor && gateway.is_some()),
        (Kind::PrometheusRule, names.headless(), monitoring.prometheus_rule),
        (Kind::HTTPRoute, names.api(), routed),
    ]
    .map(|(kind, name, asked)| (Key { kind, name }, asked))
}

/// All objects as we want them, in the order in which they are applied: the pods last. The optional
/// ones are among them if the spec asks for them.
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

/// `object` as we want it, with its kind and the annotation [`DESIRED_HASH`].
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

/// The hash of what an operator wanted when it applied `live` last.
#[must_use]
pub fn desired_hash(object: &Value) -> Option<&str> {
    annotation(object, DESIRED_HASH)
}

/// Whether `live` is what the API server made of `desired`, and nothing else.
#[must_use]
pub fn is_up_to_date(desired: &DesiredObject, live: &Value) -> bool {
    annotation(live, ADMITTED) == Some(admitted(desired, live).as_str())
}

/// The hash of what the API server made of `desired`. Our labels and annotations are part of it only
/// if they are not as wanted, because admission changed them.
#[must_use]
pub fn admitted(desired: &DesiredObject, live: &Value) -> String {
    let hash = admitted_hash(desired.key.kind, live);
    let metadata = |object: &Value| object.get("metadata").cloned().unwrap_or_default();
    let (ours, found) = (metadata(&desired.object), metadata(live));
    if drift::difference(&ours, &found).is_none() {
        return hash;
    }
    let wish = desired_hash(&desired.object).unwrap_or_default();
    short_hash(&format!("{hash} {wish} {}", part_of(&ours, &found)))
}

/// The fields of `found` that are in `ours`, too.
fn part_of(ours: &Value, found: &Value) -> Value {
    let Some(ours) = ours.as_object() else { return found.clone() };
    let fields = ours.iter().filter_map(|(key, ours)| {
        let found = found.get(key)?;
        Some((key.clone(), part_of(ours, found)))
    });
    Value::Object(fields.collect())
}

pub(crate) fn short_hash(text: &str) -> String {
    Hash::of_bytes(text.as_bytes()).to_string().chars().take(16).collect()
}

/// Whether `live`, which is not as wanted, was changed by somebody else: our wish is the same as
/// when we applied it last.
#[must_use]
pub fn edited(desired: &DesiredObject, live: &Value) -> bool {
    let same_wish = match desired_hash(live) {
        Some(hash) => desired_hash(&desired.object) == Some(hash),
        // Only an edit removes it.
        None => true,
    };
    same_wish && annotation(live, ADMITTED).is_some()
}

/// Fields of a live object that others fill in, by design of Kubernetes.
fn of_others(kind: Kind) -> &'static [&'static str] {
    match kind {
        // Token controllers and OpenShift name Secrets there.
        Kind::ServiceAccount => &["secrets", "imagePullSecrets"],
        _ => &[],
    }
}

/// The part of an object that is ours alone: all of it but metadata, status and what others fill
/// in.
#[must_use]
pub fn closed(kind: Kind, object: &Value) -> Value {
    let mut closed = object.clone();
    if let Some(map) = closed.as_object_mut() {
        for key in ["apiVersion", "kind", "metadata", "status"] {
            map.remove(key);
        }
        for key in of_others(kind) {
            map.remove(*key);
        }
    }
    closed
}

/// Hash of [`closed`].
#[must_use]
pub fn admitted_hash(kind: Kind, object: &Value) -> String {
    short_hash(&closed(kind, object).to_string())
}

/// Fields that the API server filled in, and those that it lets nobody change.
fn carried(kind: Kind) -> &'static [&'static str] {
    match kind {
        Kind::Service => {
            &["clusterIP", "clusterIPs", "ipFamilies", "ipFamilyPolicy", "loadBalancerClass"]
        }
        Kind::StatefulSet => &["volumeClaimTemplates"],
        _ => &[],
    }
}

/// Whether an operator wrote this label or annotation for the user, as the API server notes.
fn wrote(live: &Value, list: &str, key: &str) -> bool {
    let notes = live.pointer("/metadata/managedFields").and_then(Value::as_array);
    let mut ours = notes.into_iter().flatten().filter(|note| note["manager"] == MANAGER);
    let (list, field) = (format!("f:{list}"), format!("f:{key}"));
    // The operator's own notes on the object have this prefix, and the spec cannot use it.
    (key == INHERITED_KEYS || !key.starts_with("cretoai.io/"))
        && ours.any(|note| note["fieldsV1"]["f:metadata"][&list].get(&field).is_some())
}

/// `desired` as it replaces `live`: labels and annotations of others stay, and so does what cannot
/// change; everything else is as wanted.
#[must_use]
pub fn replacement(desired: &DesiredObject, live: &Value) -> Value {
    let mut object = desired.object.clone();
    for key in of_others(desired.key.kind) {
        if let Some(value) = live.get(key) {
            object[*key] = value.clone();
        }
    }
    for key in carried(desired.key.kind) {
        // Keeping another class silently could leave an internal gateway on a public balancer.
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
    // Those that the spec asked for before go, unless it still does.
    let inherited = json!(InheritedMetadata::of(&metadata_of(live)));
    for list in ["labels", "annotations"] {
        if let Some(map) = metadata.get_mut(list).and_then(Value::as_object_mut) {
            map.retain(|key, _| !wrote(live, list, key) && inherited[list].get(key).is_none());
        }
    }
    for (key, value) in desired.object["metadata"].as_object().into_iter().flatten() {
        match value.as_object() {
            // Labels and annotations: others have theirs.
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

/// The metadata of an object or a template.
pub(crate) fn metadata_of(object: &Value) -> ObjectMeta {
    serde_json::from_value(object["metadata"].clone()).unwrap_or_default()
}

/// The owner of a live object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Owner {
    /// This CretoCluster's, or nobody's with its labels on it.
    Ours,
    /// An earlier CretoCluster's of this name: it is about to go.
    Terminating,
    /// Somebody else's, such as a CretoCluster's of another name.
    Foreign,
}

/// The owner reference of the controller of `live`.
fn controller(live: &Value) -> Option<&Value> {
    let owners = live.pointer("/metadata/ownerReferences")?.as_array()?;
    owners.iter().find(|owner| owner.get("controller").and_then(Value::as_bool) == Some(true))
}

/// Kind and name of the object to which `live` belongs.
#[must_use]
pub fn holder(live: &Value) -> Option<String> {
    let owner = controller(live)?;
    let text = |field: &str| owner.get(field)?.as_str();
    Some(format!("{} {}", text("kind")?, text("name")?))
}

/// The owner of `live`, as `cluster` sees it.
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
