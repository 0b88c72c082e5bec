//! Runs whole reconciles against a fake API server and fake nodes, both in memory.
//!
//! This file has the API server and the shared helpers. The cluster under test is `prod` in the
//! namespace `apps`, and its pods start only when a test starts them.

#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

mod bootstrap;
mod changes;
mod crash_injector;
mod crashes;
mod decade;
mod defaults;
mod edits;
mod failover;
mod faults;
mod neighbours;
mod nodes;
mod optional;
mod owners;

mod platform;
mod production;
mod protocol;
mod quiet;
mod recovery;
mod signer;
mod zones;

use self::{crash_injector::CrashInjector, nodes::Nodes};
use super::*;
use crate::{
    health::Health,
    metrics::Metrics,
    names::MANAGER,
    nodes::{Connector, NodeClient, NodeError},
    testing::{opted_out, resource, settings},
};
use cretoai_control::keys::SecretKey;
use http::{Method, Request, Response, StatusCode};
use http_body_util::BodyExt;
use kube::{client::Body, runtime::events::Reporter};
use serde_json::{Value, json};
use std::{collections::BTreeMap, sync::Mutex};

/// A fake API server: its objects by path, a log of its requests, and the faults to inject.
#[derive(Default)]
struct Server {
    objects: BTreeMap<String, Value>,
    log: Vec<(Method, String)>,
    /// Writes to paths that contain this string are forbidden.
    refuse: Option<String>,
    /// Requests for paths that contain this string fail.
    unreadable: Option<String>,
    /// All reads fail once there is an object at this path.
    silent_after: Option<&'static str>,
    /// The error message for a status write, as if the CRD lacked one of its fields.
    unknown_field: Option<&'static str>,
    /// A mutating admission webhook, which gets the path and the object.
    admission: Option<fn(&str, &mut Value)>,
    /// A label without which no object is created.
    required_label: Option<&'static str>,
    /// Whether a list of the gateway's pods is empty. Otherwise lists ignore their selector.
    has_no_gateway: bool,
    /// Whether the operator gets the CretoCluster as it is, and not with [`opted_out`].
    has_defaults: bool,
    version: u64,
    /// Kills the operator after one of its writes.
    crash_injector: Arc<CrashInjector>,
}

type Shared = Arc<Mutex<Server>>;

fn json_response(status: StatusCode, body: &Value) -> Response<Body> {
    Response::builder().status(status).body(Body::from(serde_json::to_vec(body).unwrap())).unwrap()
}

fn failure(status: StatusCode, reason: &str, message: &str) -> Response<Body> {
    let body = json!({
        "kind": "Status", "apiVersion": "v1", "status": "Failure", "reason": reason,
        "code": status.as_u16(), "message": message,
    });
    json_response(status, &body)
}

/// Applies [`opted_out`] to a CretoCluster, unless a test has made it unreadable.
fn with_opt_outs(object: &Value) -> Value {
    let mut object = object.clone();
    if let Ok(resource) = serde_json::from_value(object.clone()) {
        object["spec"] = json!(opted_out(&resource).spec);
    }
    object
}

/// Applies a JSON merge patch.
fn merge(into: &mut Value, patch: &Value) {
    match (into, patch) {
        (Value::Object(into), Value::Object(patch)) => {
            for (key, value) in patch {
                if value.is_null() {
                    into.remove(key);
                } else {
                    merge(into.entry(key.clone()).or_insert(Value::Null), value);
                }
            }
        }
        (into, patch) => *into = patch.clone(),
    }
}

impl Server {
    /// Stores an object as an API server does: with a new version if it changed at all, with a
    /// generation that counts changes of the spec, and with what admission and defaults add. The
    /// operator must not mistake those additions for drift.
    fn store(&mut self, path: &str, mut object: Value) -> Value {
        if let Some(admission) = self.admission {
            admission(path, &mut object);
        }
        if path.contains("/services/") {
            if object["spec"].get("clusterIP").is_none() {
                object["spec"]["clusterIP"] = json!("10.96.0.1");
            }
            object["spec"]["sessionAffinity"] = json!("None");
        }
        if path.contains("/statefulsets/") {
            object["metadata"]["uid"] = json!("set");
            object["spec"]["template"]["spec"]["restartPolicy"] = json!("Always");
        }
        if object["metadata"].get("uid").is_none() {
            object["metadata"]["uid"] = json!(format!("uid of {path}"));
        }

        let before = self.objects.get(path).cloned();
        let same_spec = before.as_ref().is_some_and(|before| before["spec"] == object["spec"]);
        if path.contains("/statefulsets/") {
            let generation = before
                .as_ref()
                .and_then(|before| before["metadata"]["generation"].as_u64())
                .unwrap_or_default();
            let generation = if same_spec { generation } else { generation + 1 };
            object["metadata"]["generation"] = json!(generation);
            // The template that the tests' pods were made from has the revision r1.
            let pod_spec = &object["spec"]["template"]["spec"];
            let is_unedited =
                pod_spec.get("hostNetwork").is_none() && pod_spec.get("envFrom").is_none();
            let team = object["spec"]["template"]["metadata"]["labels"]["team"].as_str();
            let revision = if is_unedited { team.unwrap_or("r1") } else { "edited" }.to_owned();
            let is_spread = crate::cluster::view::StatefulSet::new(&object).requires_zone_spread();
            let revision = if is_spread { format!("{revision}-spread") } else { revision };
            object["status"] =
                json!({"observedGeneration": generation, "updateRevision": revision});
        }

        let is_unchanged = before.as_ref().is_some_and(|before| {
            let mut sent = object.clone();
            sent["metadata"]["resourceVersion"] = before["metadata"]["resourceVersion"].clone();
            sent == *before
        });
        if !is_unchanged {
            self.version += 1;
            object["metadata"]["resourceVersion"] = json!(self.version.to_string());
        }
        self.objects.insert(path.to_string(), object.clone());
        object
    }

    /// Returns the logged writes. Token reviews do not count, because they store no object.
    fn writes(&self) -> Vec<(Method, String)> {
        let is_read =
            |method: &Method, path: &str| *method == Method::GET || path.ends_with("/tokenreviews");
        self.log.iter().filter(|(method, path)| !is_read(method, path)).cloned().collect()
    }

    /// Lists the Nodes that have a zone, except one that the selector excludes with `!=`.
    fn list_nodes(&self, query: &str) -> Response<Body> {
        let nodes = self.objects.iter().filter(|(path, _)| path.starts_with("/api/v1/nodes/"));
        let selected = nodes.map(|(_, node)| node).filter(|node| {
            let zone = node["metadata"]["labels"][crate::names::ZONE].as_str();
            zone.is_some_and(|zone| !query.contains(&format!("%21%3D{zone}")))
        });
        json_response(StatusCode::OK, &json!({ "metadata": {}, "items": Vec::from_iter(selected) }))
    }

    /// Handles get, list, create, replace, patch and delete. A token review trusts any token of the
    /// form `pod/uid`.
    fn handle(&mut self, method: &Method, path: &str, body: &Value) -> Response<Body> {
        self.log.push((method.clone(), path.to_string()));

        let is_silent = self.silent_after.is_some_and(|path| self.objects.contains_key(path));
        if is_silent && *method == Method::GET {
            return failure(StatusCode::TOO_MANY_REQUESTS, "TooManyRequests", "too many requests");
        }
        if self.unreadable.as_ref().is_some_and(|unreadable| path.contains(unreadable.as_str())) {
            return failure(StatusCode::INTERNAL_SERVER_ERROR, "InternalError", "etcd is away");
        }
        if self
            .refuse
            .as_ref()
            .is_some_and(|refused| path.contains(refused.as_str()) && *method != Method::GET)
        {
            return failure(StatusCode::FORBIDDEN, "Forbidden", "denied by a webhook");
        }
        if let Some(message) = self.unknown_field.filter(|_| path.ends_with("/status")) {
            return failure(StatusCode::INTERNAL_SERVER_ERROR, "", message);
        }

        if path.ends_with("/tokenreviews") {
            let (pod, uid) = body["spec"]["token"].as_str().unwrap().split_once('/').unwrap();
            let user = json!({"username": "system:serviceaccount:apps:prod-node", "extra": {
                "authentication.kubernetes.io/pod-name": [pod],
                "authentication.kubernetes.io/pod-uid": [uid],
            }});
            let audiences = &body["spec"]["audiences"];
            let status = json!({"authenticated": true, "audiences": audiences, "user": user});
            return json_response(
                StatusCode::CREATED,
                &json!({"metadata": {}, "spec": body["spec"], "status": status}),
            );
        }

        if let Some(label) = self.required_label
            && *method == Method::POST
            && !path.ends_with("/events")
            && body["metadata"]["labels"][label].is_null()
        {
            return failure(StatusCode::FORBIDDEN, "Forbidden", "a label is required");
        }
        if let Some(group) = path.strip_suffix("/rolebindings")
            && !self.objects.contains_key(&format!("{group}/roles/prod-backup"))
        {
            return failure(StatusCode::NOT_FOUND, "NotFound", "its Role does not exist");
        }
        let lacks = |api: &str| path.starts_with(api) && !self.objects.contains_key(api);
        if [MONITORING, ROUTES].into_iter().any(lacks) {
            let text = Body::from(b"404 page not found\n".to_vec());
            return Response::builder().status(StatusCode::NOT_FOUND).body(text).unwrap();
        }

        let collection = self
            .objects
            .keys()
            .any(|key| key.rsplit_once('/').is_some_and(|(parent, _)| parent == path));
        match *method {
            Method::GET => match self.objects.get(path) {
                Some(object) if path == CLUSTER && !self.has_defaults => {
                    json_response(StatusCode::OK, &with_opt_outs(object))
                }
                Some(object) => json_response(StatusCode::OK, object),
                None if collection
                    || path.ends_with("/pods")
                    || path.ends_with("/events")
                    || path.ends_with("/jobs")
                    || path.ends_with("/cretobackups")
                    || path.ends_with("/persistentvolumeclaims") =>
                {
                    let prefix = format!("{path}/");
                    let items: Vec<&Value> = self
                        .objects
                        .iter()
                        .filter(|(key, _)| key.starts_with(&prefix) && !key.contains("/eviction/"))
                        .map(|(_, object)| object)
                        .collect();
                    let list = json!({
                        "apiVersion": "v1", "kind": "List", "metadata": {}, "items": items,
                    });
                    json_response(StatusCode::OK, &list)
                }
                None => failure(StatusCode::NOT_FOUND, "NotFound", "not found"),
            },
            Method::POST => {
                let path =
                    format!("{path}/{}", body["metadata"]["name"].as_str().unwrap_or_default());
                if self.objects.contains_key(&path) {
                    return failure(StatusCode::CONFLICT, "AlreadyExists", "already exists");
                }
                let object = self.store(&path, body.clone());
                json_response(StatusCode::CREATED, &object)
            }
            Method::PUT => {
                let Some(before) = self.objects.get(path) else {
                    return failure(StatusCode::NOT_FOUND, "NotFound", "not found");
                };
                let version = |object: &Value| object["metadata"]["resourceVersion"].clone();
                if version(body) != version(before) {
                    return failure(StatusCode::CONFLICT, "Conflict", "it has been modified");
                }
                let object = self.store(path, body.clone());
                json_response(StatusCode::OK, &object)
            }
            Method::PATCH => {
                let is_status = path.ends_with("/status");
                let path = path.trim_end_matches("/status").to_string();
                let Some(mut object) = self.objects.get(&path).cloned() else {
                    return failure(StatusCode::NOT_FOUND, "NotFound", "not found");
                };
                let version = &body["metadata"]["resourceVersion"];
                if is_status
                    && version.is_string()
                    && *version != object["metadata"]["resourceVersion"]
                {
                    return failure(StatusCode::CONFLICT, "Conflict", "it has been modified");
                }
                merge(&mut object, body);
                let object = self.store(&path, object);
                json_response(StatusCode::OK, &object)
            }
            Method::DELETE => match self.objects.remove(path) {
                Some(object) => json_response(StatusCode::OK, &object),
                None => failure(StatusCode::NOT_FOUND, "NotFound", "not found"),
            },
            _ => failure(StatusCode::METHOD_NOT_ALLOWED, "MethodNotAllowed", "not here"),
        }
    }
}

/// Returns a client of `server`. The write that kills the operator is stored, but gets no response.
fn serve(server: &Shared) -> Client {
    let (service, mut handle) = tower_test::mock::pair::<Request<Body>, Response<Body>>();
    let server = Arc::clone(server);
    let crash_injector = Arc::clone(&server.lock().unwrap().crash_injector);

    tokio::spawn(async move {
        let mut withheld = Vec::new();
        while let Some((request, send)) = handle.next_request().await {
            let (parts, body) = request.into_parts();
            let bytes = body.collect().await.unwrap().to_bytes();
            let body = serde_json::from_slice(&bytes).unwrap_or(Value::Null);
            let method = parts.method;
            let path = parts.uri.path();
            let lists_gateways = path.ends_with("/pods")
                && parts.uri.query().is_some_and(|selector| selector.contains("cretoai-api"));

            let response = match &mut *server.lock().unwrap() {
                server if lists_gateways && server.has_no_gateway => {
                    json_response(StatusCode::OK, &json!({ "metadata": {}, "items": [] }))
                }
                server if path == "/api/v1/nodes" => server.list_nodes(parts.uri.query().unwrap()),
                server => server.handle(&method, path, &body),
            };

            if method != Method::GET
                && !path.ends_with("/tokenreviews")
                && crash_injector.count_write()
            {
                withheld.push(send);
            } else {
                send.send_response(response);
            }
        }
    });
    Client::new(service, "default")
}

const CLUSTER: &str = "/apis/cretoai.io/v1alpha1/namespaces/apps/cretoclusters/prod";
const SECRET: &str = "/api/v1/namespaces/apps/secrets/prod-admin-key";
const GENESIS: &str = "/api/v1/namespaces/apps/configmaps/prod-genesis";
/// The API of the Prometheus Operator, which is missing until a test installs it.
const MONITORING: &str = "/apis/monitoring.coreos.com/v1";
/// The Gateway API, which is missing until a test installs it.
const ROUTES: &str = "/apis/gateway.networking.k8s.io/v1";
const API: &str = "/api/v1/namespaces/apps/services/prod-api";

/// Returns a server that has only a new CretoCluster with four replicas.
fn begin() -> (Shared, CretoCluster) {
    let resource = resource(json!({"replicas": 4}));
    let server = Shared::default();
    server.lock().unwrap().objects.insert(CLUSTER.into(), serde_json::to_value(&resource).unwrap());
    (server, resource)
}

fn start_pods(server: &Shared) {
    (0..4).for_each(|ordinal| start_pod(server, ordinal));
}

/// Creates a ready validator pod and its volume claim, as the StatefulSet controller would.
fn start_pod(server: &Shared, ordinal: usize) {
    let labels = json!({"controller-revision-hash": "r1", "app.kubernetes.io/instance": "prod"});
    let pod = json!({
        "metadata": {
            "name": format!("prod-{ordinal}"), "uid": format!("pod-{ordinal}"), "labels": labels,
            "ownerReferences": [{
                "apiVersion": "apps/v1", "kind": "StatefulSet", "name": "prod", "uid": "set",
                "controller": true,
            }],
        },
        "status": {
            "phase": "Running",
            "podIP": format!("233.252.0.{ordinal}"),
            "conditions": [
                {"type": "Ready", "status": "True", "lastTransitionTime": "2020-01-01T00:00:00Z"},
            ],
        },
    });
    let claim = json!({
        "metadata": {
            "name": format!("data-prod-{ordinal}"), "labels": {"cretoai.io/cluster-uid": "uid-1"},
        },
        "spec": {"resources": {"requests": {"storage": "10Gi"}}},
    });

    let path_of = |kind: &str, name: String| format!("/api/v1/namespaces/apps/{kind}/{name}");
    let mut server = server.lock().unwrap();
    server.objects.insert(path_of("pods", format!("prod-{ordinal}")), pod);
    server.objects.insert(path_of("persistentvolumeclaims", format!("data-prod-{ordinal}")), claim);
}

/// Returns the context of a freshly started operator.
fn context(server: &Shared, nodes: &Nodes) -> Arc<Context> {
    let client = serve(server);
    let reporter = Reporter { controller: MANAGER.into(), instance: None };
    let metrics = Metrics::new().unwrap();
    let health = Health::new(metrics.clone());
    Arc::new(Context::new(client, settings(), Arc::new(nodes.clone()), reporter, metrics, health))
}

/// Returns the published Events as `reason: note`.
fn events(server: &Shared) -> Vec<String> {
    let server = server.lock().unwrap();
    let events = server.objects.iter().filter(|(path, _)| path.contains("/events/"));
    events
        .map(|(_, event)| {
            format!("{}: {}", event["reason"].as_str().unwrap(), event["note"].as_str().unwrap())
        })
        .collect()
}

/// Reconciles once, starts the pods, and then reconciles `further` times.
async fn first_reconciles(
    server: &Shared,
    resource: &Arc<CretoCluster>,
    context: &Arc<Context>,
    further: usize,
) {
    reconcile(Arc::clone(resource), Arc::clone(context)).await.unwrap();
    start_pods(server);
    for _ in 0..further {
        reconcile(Arc::clone(resource), Arc::clone(context)).await.unwrap();
    }
}

/// Returns a bootstrapped chain of four validators with nothing left to do, and an empty log.
async fn settled() -> (Shared, Nodes, Arc<CretoCluster>, Arc<Context>) {
    let (server, resource) = begin();
    let nodes = Nodes::new();
    let resource = Arc::new(resource);
    let context = context(&server, &nodes);
    first_reconciles(&server, &resource, &context, 3).await;

    assert_eq!(server.lock().unwrap().objects[CLUSTER]["status"]["summary"]["nodes"], "4/4");
    server.lock().unwrap().log.clear();
    (server, nodes, resource, context)
}

const SET: &str = "/apis/apps/v1/namespaces/apps/statefulsets/prod";
const POLICY: &str = "/apis/networking.k8s.io/v1/namespaces/apps/networkpolicies/prod-api";
const BUDGET: &str = "/apis/policy/v1/namespaces/apps/poddisruptionbudgets/prod";

/// Adds an API group to the fake API server.
fn install_api(server: &Shared, api: &str) {
    let version = api.trim_start_matches("/apis/");
    let list = json!({ "kind": "APIResourceList", "groupVersion": version, "resources": [] });
    server.lock().unwrap().objects.insert(api.into(), list);
}

/// Marks all pods as outdated. Returns true if the operator then evicts one.
async fn replaces_outdated_pod(
    server: &Shared,
    resource: &Arc<CretoCluster>,
    context: &Arc<Context>,
) -> bool {
    for (path, pod) in &mut server.lock().unwrap().objects {
        if path.contains("/pods/") {
            pod["metadata"]["labels"]["controller-revision-hash"] = json!("r0");
        }
    }
    // A reconcile that retries a reconfiguration replaces no pod, but the next one does.
    for _ in 0..10 {
        reconcile(Arc::clone(resource), Arc::clone(context)).await.unwrap();
        let server = server.lock().unwrap();
        if server.log.iter().any(|(_, path)| path.ends_with("/eviction")) {
            return true;
        }
    }
    false
}
