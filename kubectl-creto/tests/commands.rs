//! Runs the plugin's binary as kubectl does, against a fake API server.
//!
//! The server responds with objects that were captured from a real cluster, and records every
//! write. A test edits those objects, runs a command, and checks its output and its writes.

#![allow(clippy::unwrap_used, clippy::panic)]

use axum::{
    Json, Router,
    body::{Body, Bytes},
    extract::{Path, Request, State},
    http::{
        HeaderMap, HeaderValue, Method, StatusCode, Uri,
        header::{ACCEPT, SEC_WEBSOCKET_PROTOCOL},
    },
    response::{IntoResponse, Response},
    routing::get,
};
use cretoai_control::{api::encode_base64, keys::SecretKey};
use cretoai_types::{Offer, PROTOCOL, Version, encode};
use futures::{SinkExt, StreamExt};
use hyper_util::rt::TokioIo;
use serde_json::{Value, json};
use std::{
    io::Read,
    path::PathBuf,
    process::Output,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering},
    },
    time::SystemTime,
};
use tokio::process::Command;
use tokio_tungstenite::{
    WebSocketStream,
    tungstenite::{Message, handshake::server::create_response_with_body, protocol::Role},
};

/// A value that must never leave the cluster.
const SECRET: &str = "correct-horse-battery-staple";
/// The listing of a bucket without backups.
const LISTING: &str = "<ListBucketResult></ListBucketResult>";
const PODS: &str = "/api/v1/namespaces/team/pods";
const CLUSTER: &str = "/apis/cretoai.io/v1alpha1/namespaces/team/cretoclusters/prod";

/// A write: method, path with its query, and body.
type Write = (Method, String, Value);

struct Server {
    parts: Value,
    /// The pod that the PodDisruptionBudget keeps.
    kept: Option<&'static str>,
    /// Whether it failed once when it was asked for a CretoBackup.
    failed: AtomicBool,
    writes: Mutex<Vec<Write>>,
}

fn list(items: Vec<Value>) -> Value {
    json!({ "kind": "List", "apiVersion": "v1", "metadata": {}, "items": items })
}

impl Server {
    fn pods(&self) -> Vec<Value> {
        let mut pods = self.parts["pods"].as_array().unwrap().clone();
        for pod in &mut pods {
            pod["metadata"]["uid"] =
                json!(format!("uid-of-{}", pod["metadata"]["name"].as_str().unwrap()));
            pod["metadata"]["labels"] =
                json!({ "app.kubernetes.io/name": "cretoai-node", "cretoai.io/cluster": "prod" });
        }
        pods
    }

    fn read(&self, path: &str, accept: &str) -> Option<Response> {
        if self.parts["cluster"].is_null() && path.starts_with("/apis/cretoai.io/") {
            return None;
        }
        let now = jiff_now();
        let pod = path.strip_prefix(PODS).and_then(|rest| rest.strip_prefix('/'));
        let found = match path {
            "/version" => json!({ "major": "1", "minor": "34" }),
            "/api/v1/pods" => list(vec![json!({
                "metadata": { "name": "creto-operator-1", "namespace": "creto-system" },
                "spec": self.parts["operator"],
            })]),
            "/apis/coordination.k8s.io/v1/namespaces/creto-system/leases/creto-operator" => json!({
                "metadata": { "name": "creto-operator" },
                "spec": { "holderIdentity": "creto-operator-1", "renewTime": now },
            }),
            CLUSTER => self.parts["cluster"].clone(),
            "/apis/cretoai.io/v1alpha1/cretoclusters" => {
                list(self.parts["clusters"].as_array().unwrap().clone())
            }
            "/api/v1/namespaces/team" => json!({ "metadata": { "name": "team" } }),
            PODS => list(self.pods()),
            "/apis/apps/v1/namespaces/team/statefulsets/prod" => {
                let claim = json!({ "spec": { "storageClassName": "fast" } });
                json!({ "spec": { "volumeClaimTemplates": [claim] } })
            }
            "/apis/batch/v1/namespaces/team/jobs" if self.parts["jobs"].is_array() => {
                list(self.parts["jobs"].as_array()?.clone())
            }
            "/api/v1/namespaces/team/persistentvolumeclaims" if self.parts["claims"].is_array() => {
                list(self.parts["claims"].as_array()?.clone())
            }
            "/apis/apps/v1/namespaces/team/deployments/prod-archiver" => {
                self.parts.get("archiver")?.clone()
            }
            "/api/v1/namespaces/team/pods/creto-relay-1" => {
                let (_, _, pod) = self.writes.lock().unwrap().last()?.clone();
                // Only a node image has the program, and containerd reports its absence as 128.
                let state = if pod["spec"]["containers"][0]["image"].as_str()?.contains("node:") {
                    json!({ "running": {} })
                } else {
                    json!({ "terminated": { "exitCode": 128 } })
                };
                json!({ "status": { "containerStatuses": [{ "name": "main", "state": state }] } })
            }
            "/api/v1/namespaces/team/serviceaccounts/backups" => self.parts.get("account")?.clone(),
            "/api/v1/namespaces/team/pods/prod-archive-1" => {
                let state = json!({ "terminated": { "exitCode": self.parts["exitCode"] } });
                json!({ "status": { "containerStatuses": [{ "name": "main", "state": state }] } })
            }
            "/api/v1/namespaces/team/pods/prod-archive-1/log" => {
                return Some("the report\n".into_response());
            }
            "/api/v1/namespaces/team/configmaps/prod-ceremony" => {
                json!({ "metadata": { "name": "prod-ceremony" }, "data": self.parts["files"] })
            }
            "/api/v1/namespaces/team/configmaps/prod-genesis" => {
                let data = json!({ "genesis": "Z2Vu" });
                json!({ "metadata": { "name": "prod-genesis" }, "binaryData": data })
            }
            "/api/v1/namespaces/team/persistentvolumeclaims/data-prod-1" => {
                json!({ "metadata": { "name": "data-prod-1", "uid": "uid-of-claim" } })
            }
            // Whoever asks for more than names gets the values, too.
            "/api/v1/namespaces/team/secrets" => {
                let names = accept.contains("PartialObjectMetadata");
                let data = if names { Value::Null } else { json!({ "value": SECRET }) };
                let applied = json!({ "stringData": { "value": SECRET } }).to_string();
                list(vec![json!({
                    "metadata": {
                        "name": "told-nobody", "labels": { "cretoai.io/cluster": "prod" },
                        "annotations": { "kubectl.kubernetes.io/last-applied-configuration": applied },
                    },
                    "data": data,
                })])
            }
            _ if path.contains("/cretobackups/") && self.parts["backup"].is_object() => {
                self.parts["backup"].clone()
            }
            _ if path.contains("/cretobackups/") => json!({
                "apiVersion": "cretoai.io/v1alpha1", "kind": "CretoBackup",
                "metadata": { "name": "a-backup" }, "spec": { "cluster": "prod" },
                "status": { "phase": "Completed" },
            }),
            _ if pod.is_some() => return self.of_pod(pod?),
            _ if path.rsplit('/').next()?.ends_with('s') => list(Vec::new()),
            _ => return None,
        };
        Some(Json(found).into_response())
    }

    fn of_pod(&self, rest: &str) -> Option<Response> {
        let (name, what) = rest.split_once('/').unwrap_or((rest, ""));
        let number = number(name)?;
        Some(match what {
            "" => Json(self.pods().get(number)?.clone()).into_response(),
            "log" => {
                let second = 10 - number;
                format!("2026-12-17T20:29:{second:02}Z {name} wrote this with token={SECRET}\n")
                    .into_response()
            }
            _ => return None,
        })
    }

    /// The answer of a pod at a port, if it listens there.
    fn of_port(&self, pod: &str, port: u16, request: &str) -> Option<String> {
        match (port, request.split(' ').nth(1)?) {
            (8080, "/v1/status") => Some(self.parts["nodes"].get(number(pod)?)?.to_string()),
            (3128, _) => Some(LISTING.into()),
            (9090, "/metrics") => Some("cretoai_ready 1\n".into()),
            _ => None,
        }
    }
}

/// The number of a node's pod.
fn number(pod: &str) -> Option<usize> {
    pod.strip_prefix("prod-")?.parse().ok()
}

/// Forwards one request to a port of a pod. Each message begins with its channel: 0 has the data,
/// and 1 says what went wrong. The first message of a channel names the port.
async fn forward(
    State(server): State<Arc<Server>>,
    Path(pod): Path<String>,
    mut request: Request,
) -> Response {
    let port = request.uri().query().unwrap().rsplit('=').next().unwrap().parse::<u16>().unwrap();
    let upgrade = hyper::upgrade::on(&mut request);
    tokio::spawn(async move {
        let stream = TokioIo::new(upgrade.await.unwrap());
        let mut socket = WebSocketStream::from_raw_socket(stream, Role::Server, None).await;
        let message = |channel: u8, data: &[u8]| Message::binary([&[channel][..], data].concat());
        for channel in [0, 1] {
            socket.send(message(channel, &port.to_le_bytes())).await.unwrap();
        }
        let asked = socket.next().await.unwrap().unwrap();
        let reply = match server.of_port(&pod, port, asked.to_text().unwrap()) {
            Some(body) => {
                let head = format!(
                    "HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: {}\r\n\r\n",
                    body.len()
                );
                message(0, (head + &body).as_bytes())
            }
            None => message(1, b"connection refused"),
        };
        socket.send(reply).await.unwrap();
        while let Some(Ok(_)) = socket.next().await {}
    });
    let mut response = create_response_with_body(&request, Body::empty).unwrap();
    let protocol = HeaderValue::from_static("v4.channel.k8s.io");
    response.headers_mut().insert(SEC_WEBSOCKET_PROTOCOL, protocol);
    response
}

/// The present time, as Kubernetes writes it.
fn jiff_now() -> String {
    k8s_openapi::jiff::Timestamp::try_from(SystemTime::now()).unwrap().to_string()
}

async fn respond(
    State(server): State<Arc<Server>>,
    method: Method,
    uri: Uri,
    headers: HeaderMap,
    body: Bytes,
) -> Response {
    let path = uri.path();
    let error_response = |code: StatusCode, message: &str| {
        let status = json!({
            "kind": "Status", "status": "Failure", "code": code.as_u16(), "message": message,
            "reason": code.canonical_reason().unwrap().replace(' ', ""),
        });
        (code, Json(status)).into_response()
    };
    let is_tenant = headers.get("impersonate-user").is_some_and(|user| user == "tenant")
        && headers.get("impersonate-group").is_some_and(|group| group == "team");
    if is_tenant && path == "/api/v1/pods" {
        return error_response(StatusCode::FORBIDDEN, "pods is forbidden");
    }
    if method == Method::GET {
        if path.contains("/cretobackups/") && !server.failed.swap(true, Ordering::Relaxed) {
            return error_response(StatusCode::INTERNAL_SERVER_ERROR, "etcdserver: leader changed");
        }
        let accept =
            headers.get(ACCEPT).and_then(|accept| accept.to_str().ok()).unwrap_or_default();
        let containers = server.parts["pods"][0]["spec"]["containers"].as_array();
        let several = containers.is_some_and(|containers| containers.len() > 1);
        if path.ends_with("/log") && several && !uri.to_string().contains("container=node") {
            return error_response(StatusCode::BAD_REQUEST, "a container name must be specified");
        }
        let is_whole_cluster = path == PODS && !uri.to_string().contains("cretoai-node");
        if let Some(other) = server.parts.get("otherPod").filter(|_| is_whole_cluster) {
            let items = [server.pods(), vec![other.clone()]].concat();
            return Json(json!({ "metadata": {}, "items": items })).into_response();
        }
        if let Some(pages) = server.parts.get("eventPages").filter(|_| path.ends_with("/events")) {
            let index = usize::from(uri.to_string().contains("continue=second"));
            return Json(pages[index].clone()).into_response();
        }
        let found = server.read(path, accept);
        return found.unwrap_or_else(|| error_response(StatusCode::NOT_FOUND, "not found"));
    }
    let body: Value = serde_json::from_slice(&body).unwrap_or_default();
    server.writes.lock().unwrap().push((method.clone(), uri.to_string(), body.clone()));
    if server.kept.is_some_and(|pod| path.ends_with(&format!("{pod}/eviction"))) {
        return error_response(
            StatusCode::TOO_MANY_REQUESTS,
            "it would violate the disruption budget",
        );
    }
    match method {
        Method::PATCH if path.starts_with("/api/v1/") => {
            Json(json!({ "metadata": {} })).into_response()
        }
        Method::PATCH => Json(server.parts["cluster"].clone()).into_response(),
        Method::POST if body["metadata"]["generateName"] == "prod-archive-" => {
            Json(json!({ "metadata": { "name": "prod-archive-1" } })).into_response()
        }
        Method::POST if body["metadata"]["generateName"] == "creto-relay-" => {
            Json(json!({ "metadata": { "name": "creto-relay-1" } })).into_response()
        }
        Method::POST if !path.ends_with("/eviction") => Json(body).into_response(),
        _ => Json(json!({ "kind": "Status", "status": "Success" })).into_response(),
    }
}

/// A fake API server, and a directory with a kubeconfig for it.
struct World {
    server: Arc<Server>,
    directory: tempfile::TempDir,
}

impl World {
    async fn new(kept: Option<&'static str>, edit: impl FnOnce(&mut Value)) -> Self {
        let mut parts =
            serde_json::from_str(include_str!("../src/status/samples/captured.json")).unwrap();
        edit(&mut parts);
        let server = Arc::new(Server {
            parts,
            kept,
            failed: AtomicBool::default(),
            writes: Mutex::default(),
        });
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let router = Router::new()
            .route(&format!("{PODS}/{{pod}}/portforward"), get(forward))
            .fallback(respond)
            .with_state(Arc::clone(&server));
        tokio::spawn(async move { axum::serve(listener, router).await });
        let directory = tempfile::tempdir().unwrap();
        let config = json!({
            "apiVersion": "v1", "kind": "Config", "current-context": "here",
            "clusters": [{ "name": "here", "cluster": { "server": format!("http://{address}") } }],
            "users": [{ "name": "here", "user": {} }],
            "contexts": [{ "name": "here", "context": { "cluster": "here", "user": "here", "namespace": "team" } }],
        });
        std::fs::write(directory.path().join("config"), config.to_string()).unwrap();
        Self { server, directory }
    }

    async fn run(&self, arguments: &[&str]) -> Output {
        self.run_with(arguments, &[]).await
    }

    async fn run_with(&self, arguments: &[&str], variables: &[(&str, &str)]) -> Output {
        let mut command = Command::new(env!("CARGO_BIN_EXE_kubectl-creto"));
        // With the developer's credentials, a restore would contact a real cloud.
        for (name, _) in std::env::vars_os() {
            let is_credential = |prefix| name.to_string_lossy().starts_with(prefix);
            if ["AWS_", "AZURE_", "GOOGLE_", "CRETO_BACKUP_"].into_iter().any(is_credential) {
                command.env_remove(name);
            }
        }
        command.envs(variables.iter().copied());
        command.args(arguments).current_dir(self.directory.path());
        command.env("KUBECONFIG", self.directory.path().join("config"));
        command.stdin(std::process::Stdio::null()).output().await.unwrap()
    }

    /// The output of a command that succeeds.
    async fn done(&self, arguments: &[&str]) -> String {
        let output = self.run(arguments).await;
        let wrong = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "{arguments:?}: {wrong}");
        String::from_utf8(output.stdout).unwrap()
    }

    /// The output of a command that refuses.
    async fn refused(&self, arguments: &[&str]) -> String {
        let output = self.run(arguments).await;
        assert!(!output.status.success(), "{arguments:?} was done");
        String::from_utf8(output.stderr).unwrap()
    }

    fn writes(&self) -> Vec<Write> {
        std::mem::take(&mut self.server.writes.lock().unwrap())
    }
}

async fn whole() -> World {
    World::new(None, |_| {}).await
}

/// Gives the cluster a place for backups.
fn with_backups(parts: &mut Value) {
    let destination = json!({ "s3": { "bucket": "chains", "credentialsSecret": "s" } });
    parts["cluster"]["spec"]["backup"] = json!({ "destination": destination });
}

#[tokio::test]
async fn impersonated_tenant_gets_a_status_without_the_raw_refusal() {
    let world = whole().await;
    let page = world.done(&["status", "prod", "--as", "tenant", "--as-group", "team"]).await;
    assert!(page.contains("your roles do not cover") && !page.contains("forbidden"), "{page}");
    let done = world.done(&["rotate", "prod", "--as", "Ann Lee"]).await;
    assert!(done.contains("status prod -n team --as 'Ann Lee'"), "{done}");
    assert!(world.refused(&["status", "--as-group", "team"]).await.contains("--as USER"));
}

#[tokio::test]
async fn chain_is_replaced_only_without_a_quorum_and_after_a_confirmation() {
    let restore = ["restore", "prod", "--lost-quorum", "--yes"];
    let cluster = async |is_reported: bool, is_ready: bool| {
        World::new(None, |parts| {
            with_backups(parts);
            for condition in parts["cluster"]["status"]["conditions"].as_array_mut().unwrap() {
                if condition["type"] == "QuorumAvailable" {
                    condition["status"] = json!(if is_reported { "True" } else { "False" });
                }
            }
            for node in parts["nodes"].as_array_mut().unwrap() {
                node["ready"] = json!(is_ready);
            }
        })
        .await
    };
    for (is_reported, is_ready) in [(true, false), (false, true)] {
        let world = cluster(is_reported, is_ready).await;
        assert!(world.refused(&restore).await.contains("reports a quorum"));
        assert_eq!(world.writes(), []);
    }
    let world = cluster(false, false).await;
    assert!(world.refused(&restore[..3]).await.contains("pass --yes"));
    assert!(world.refused(&restore).await.contains("passphrase"));
    world.refused(&["restore", "prod", "--yes"]).await;
    assert_eq!(world.writes(), []);
    world.done(&["restore", "prod", "--lost-quorum", "--dry-run"]).await;
    let writes = world.writes();
    assert!(writes.len() == 1 && writes[0].1.contains("dryRun=All"), "{writes:?}");

    // This server keeps no patch, as if somebody had removed the annotation at once.
    let passphrase = [("CRETO_RECOVERY_PASSPHRASE", "six words only for these tests")];
    let output = world.run_with(&restore, &passphrase).await;
    let text = String::from_utf8(output.stderr).unwrap();
    assert!(text.contains("may serve clients again") && !text.contains("still refused"), "{text}");
    assert_eq!((output.status.success(), world.writes().len()), (false, 1));
}

#[tokio::test]
async fn status_and_logs_are_read_and_nothing_is_written() {
    let world = whole().await;
    let page = world.done(&["status", "prod"]).await;
    for part in [
        "is ready",
        "prod-3",
        "sequence 3828",
        "creto-operator-1 in namespace creto-system is the leader",
    ] {
        assert!(page.contains(part), "{part} is missing: {page}");
    }
    assert!(!page.contains('\x1b'), "colours, and nobody sees them");
    let report: Value =
        serde_json::from_str(&world.done(&["status", "prod", "-o", "json"]).await).unwrap();
    assert_eq!((&report["quorum"]["mayFail"], &report["unknown"]), (&json!(1), &json!([])));
    let logs = world.done(&["logs", "prod"]).await;
    let pods: Vec<&str> = logs.lines().map(|line| line.split(' ').next().unwrap()).collect();
    assert_eq!(pods, ["prod-3", "prod-2", "prod-1", "prod-0"], "by time");
    assert_eq!(world.writes(), []);
}

#[tokio::test]
async fn logs_include_the_pods_that_are_no_validators() {
    let with_other = |parts: &mut Value| {
        parts["otherPod"] = json!({ "metadata": { "name": "prod-archive-1" } });
    };
    let logs = World::new(None, with_other).await.done(&["logs", "prod"]).await;
    assert!(logs.contains("prod-3 wrote this") && logs.contains("the report"), "{logs}");
}

#[tokio::test]
async fn logs_are_read_beside_the_containers_of_a_service_mesh() {
    // Not every webhook tells kubectl which container people mean.
    for annotations in [json!({ "kubectl.kubernetes.io/default-container": "node" }), json!({})] {
        let meshed = |parts: &mut Value| {
            for pod in parts["pods"].as_array_mut().unwrap() {
                pod["metadata"]["annotations"] = annotations.clone();
                pod["spec"]["containers"] = json!([{ "name": "mesh-proxy" }, { "name": "node" }]);
            }
        };
        let logs = World::new(None, meshed).await.done(&["logs", "prod"]).await;
        assert!(logs.contains("prod-3 wrote this"), "{logs}");
    }
}

#[tokio::test]
async fn a_node_that_does_not_listen_is_named_with_the_reason() {
    let world = World::new(None, |parts| parts["nodes"] = json!([])).await;
    let page = world.done(&["status", "prod"]).await;
    assert!(page.contains("is ready") && page.contains("connection refused"), "{page}");
}

#[tokio::test]
async fn a_cluster_that_cannot_be_read_costs_only_itself() {
    let with_newer = |parts: &mut Value| {
        let mut newer = parts["cluster"].clone();
        newer["metadata"]["name"] = json!("newer");
        newer["spec"]["tuning"] = json!({ "logLevel": "notice" });
        parts["clusters"] = json!([newer, parts["cluster"]]);
    };
    let output = World::new(None, with_newer).await.run(&["status", "-A"]).await;
    let printed = String::from_utf8_lossy(&output.stderr);
    assert!(printed.contains("CretoCluster newer") && printed.contains("notice"), "{printed}");
    assert!(String::from_utf8_lossy(&output.stdout).starts_with("prod in namespace team"));
}

#[tokio::test]
async fn a_kubernetes_cluster_without_the_definitions_is_told_as_such() {
    let world = World::new(None, |parts| parts["cluster"] = Value::Null).await;
    for arguments in [&["status"][..], &["status", "-A"], &["status", "prod"], &["logs", "prod"]] {
        let printed = world.refused(arguments).await;
        assert!(
            printed.contains("creto-crds") && printed.contains("--context"),
            "{arguments:?}: {printed}"
        );
    }
}

#[tokio::test]
async fn the_logs_of_a_pod_that_does_not_exist_are_refused() {
    let printed = whole().await.refused(&["logs", "prod", "prod-1", "prod-9"]).await;
    assert!(printed.contains("prod-9"), "{printed}");
}

/// Writes a support bundle. Returns the names of its files, and their joined contents.
async fn support_bundle(world: &World) -> (String, String) {
    world.done(&["report", "prod", "--file", "report.tar.gz"]).await;
    let path: PathBuf = world.directory.path().join("report.tar.gz");
    let file = flate2::read::GzDecoder::new(std::fs::File::open(path).unwrap());
    let (mut names, mut all) = (String::new(), String::new());
    for entry in tar::Archive::new(file).entries().unwrap() {
        let mut entry = entry.unwrap();
        names += &format!("{}\n", entry.path().unwrap().display());
        entry.read_to_string(&mut all).unwrap();
    }
    (names, all)
}

#[tokio::test]
async fn report_has_the_events_of_all_pages_and_none_of_another_cluster() {
    let event = |pod: &str| {
        let object = json!({ "kind": "Pod", "name": pod });
        json!({ "metadata": {}, "involvedObject": object, "reason": "Killing" })
    };
    let pages = json!([
        { "metadata": { "continue": "second" }, "items": [event("prod-0"), event("prod-eu-0")] },
        { "metadata": {}, "items": [event("prod-1")] },
    ]);
    let world = World::new(None, |parts| parts["eventPages"] = pages).await;

    let (_, all) = support_bundle(&world).await;

    assert!(all.contains("Pod/prod-0") && all.contains("Pod/prod-1"), "{all}");
    assert!(!all.contains("prod-eu"), "{all}");
}

#[tokio::test]
async fn a_report_has_everything_but_secrets() {
    let (names, all) = support_bundle(&whole().await).await;
    for part in ["status.txt", "logs/prod-0.log", "nodes/prod-3.metrics", "resources/secrets.json"]
    {
        assert!(names.contains(part), "{part} is missing: {names}");
    }
    assert!(all.contains("told-nobody") && all.contains("prod-2 wrote this"), "{names}");
    assert!(all.contains("Everything could be read"), "{all}");
    assert!(!all.contains(SECRET), "a secret left the cluster");
}

#[tokio::test]
async fn a_restart_is_an_eviction_of_this_very_pod() {
    let world = whole().await;
    let printed = world.done(&["restart", "prod-1"]).await;
    assert!(
        printed.contains("pod/prod-1 evicted") && printed.contains("kubectl creto status prod")
    );
    let writes = world.writes();
    let [(method, path, body)] = writes.as_slice() else { panic!("{writes:?}") };
    assert_eq!(
        (method, path.split('?').next()),
        (&Method::POST, Some("/api/v1/namespaces/team/pods/prod-1/eviction"))
    );
    assert_eq!(body["deleteOptions"]["preconditions"]["uid"], "uid-of-prod-1");
    world.done(&["restart", "prod-1", "--dry-run"]).await;
    assert!(world.writes().iter().all(|(_, path, _)| path.contains("dryRun=All")));
}

#[tokio::test]
async fn a_restart_that_may_pause_the_chain_needs_force_and_a_yes() {
    // The budget keeps the pod.
    let world = World::new(Some("prod-1"), |_| {}).await;
    let printed = world.refused(&["restart", "prod-1"]).await;
    assert!(printed.contains("disruption budget") && printed.contains("--force"), "{printed}");
    // One validator is away: the API server is not even asked.
    let away = |parts: &mut Value| {
        parts["pods"].as_array_mut().unwrap().pop();
    };
    let world = World::new(None, away).await;
    let printed = world.refused(&["restart", "prod-1"]).await;
    assert!(printed.contains("bring back prod-3") && printed.contains("--force"), "{printed}");
    let printed = world.refused(&["restart", "prod-1", "--force"]).await;
    assert!(printed.contains("--yes"), "{printed}");
    assert_eq!(world.writes(), []);
    world.done(&["restart", "prod-1", "--force", "--yes"]).await;
    let writes = world.writes();
    let [(method, _, body)] = writes.as_slice() else { panic!("{writes:?}") };
    assert_eq!((method, &body["preconditions"]["uid"]), (&Method::DELETE, &json!("uid-of-prod-1")));
}

#[tokio::test]
async fn a_rotation_sets_the_time_and_the_pods() {
    let world = whole().await;
    for (arguments, pods) in
        [(&["rotate", "prod"][..], json!(null)), (&["rotate", "prod", "prod-2"], json!(["prod-2"]))]
    {
        world.done(arguments).await;
        let writes = world.writes();
        let [(method, path, body)] = writes.as_slice() else { panic!("{writes:?}") };
        assert_eq!(method, Method::PATCH);
        assert!(path.starts_with(CLUSTER) && path.contains("fieldValidation=Strict"), "{path}");
        let rotation = &body["spec"]["keys"]["rotation"];
        assert!(rotation["requestedAt"].is_string() && rotation["pods"] == pods, "{body}");
    }
    let printed = world.refused(&["rotate", "prod", "prod-9"]).await;
    assert!(printed.contains("prod-9"), "{printed}");
}

#[tokio::test]
async fn pending_rotation_does_not_block_a_new_one() {
    for (requested, expected) in [
        ("2020-01-02T00:00:00Z", json!(["prod-0", "prod-2"])),
        ("2999-01-01T00:00:00Z", json!(["prod-2"])),
    ] {
        let asked = |parts: &mut Value| {
            let rotation = json!({ "requestedAt": requested, "pods": ["prod-0"] });
            parts["cluster"]["spec"]["keys"]["rotation"] = rotation;
            parts["cluster"]["status"]["members"][0]["keySince"] = json!("2020-01-01T00:00:00Z");
        };
        let world = World::new(None, asked).await;
        world.done(&["rotate", "prod", "prod-2"]).await;
        assert_eq!(world.writes()[0].2["spec"]["keys"]["rotation"]["pods"], expected);
    }
}

#[tokio::test]
async fn proxy_variables_do_not_divert_a_server_in_no_proxy() {
    let world = whole().await;
    let proxy = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    proxy.set_nonblocking(true).unwrap();
    let url = format!("http://localhost:{}", proxy.local_addr().unwrap().port());
    for listed in ["127.0.0.1", "127.0.0.0/8,,<local>,"] {
        let mut command = Command::new(env!("CARGO_BIN_EXE_kubectl-creto"));
        command.args(["rotate", "prod"]).env("KUBECONFIG", world.directory.path().join("config"));
        let output =
            command.env("HTTPS_PROXY", &url).env("NO_PROXY", listed).output().await.unwrap();
        assert!(output.status.success(), "{listed}: {output:?}");
    }
    assert!(proxy.accept().is_err(), "a request went to the proxy");
}

#[tokio::test]
async fn a_higher_protocol_version_is_asked_for_after_a_warning() {
    let world = whole().await;
    assert!(world.refused(&["protocol", "prod", "2"]).await.contains("no way back"));
    assert!(world.done(&["protocol", "prod", "0"]).await.contains("already runs"));
    assert_eq!(world.writes(), []);
    world.done(&["protocol", "prod", "2", "--yes"]).await;
    let writes = world.writes();
    let [(Method::PATCH, path, body)] = writes.as_slice() else { panic!("{writes:?}") };
    let asked = json!({ "metadata": { "annotations": { "cretoai.io/protocol-version": "2" } } });
    assert!(path.starts_with(CLUSTER) && *body == asked, "{path}: {body}");
    let help = world.done(&["--help"]).await;
    assert_eq!(help.contains("protocol"), PROTOCOL > 1, "there is nothing to choose: {help}");
}

#[tokio::test]
async fn a_ceremony_exchanges_files_and_approves_a_chain() {
    let printed = whole().await.refused(&["ceremony", "prod", "."]).await;
    assert!(printed.contains("spec.members"), "{printed}");
    let several = |parts: &mut Value| {
        parts["cluster"]["spec"]["members"] = json!({ "chain": "trade" });
        parts["files"] = json!({ "bob.offer": "old" });
    };
    let world = World::new(None, several).await;
    assert!(world.refused(&["ceremony", "prod", "."]).await.contains("no offer yet"));
    let offered = |parts: &mut Value| {
        several(parts);
        parts["files"]["prod.offer"] = json!("ours");
    };
    let world = World::new(None, offered).await;
    std::fs::write(world.directory.path().join("bob.offer"), "new").unwrap();
    world.done(&["ceremony", "prod", ".", "--sign", "5a"]).await;
    let ours = std::fs::read_to_string(world.directory.path().join("prod.offer")).unwrap();
    assert_eq!(ours, "ours");
    let writes = world.writes();
    let [(_, cluster, approved), (_, map, files)] = writes.as_slice() else { panic!("{writes:?}") };
    assert!(cluster.starts_with(CLUSTER) && map.contains("/configmaps/prod-ceremony"));
    assert_eq!(*approved, json!({ "spec": { "members": { "sign": "5a" } } }));
    assert_eq!(*files, json!({ "data": { "bob.offer": "new" } }));

    // Whoever joins the living chain finds its genesis in the folder.
    let genesis = std::fs::read_to_string(world.directory.path().join("prod.genesis")).unwrap();
    assert_eq!(genesis, "Z2Vu");
    world.done(&["ceremony", "prod", ".", "--admit", "6b"]).await;
    world.done(&["ceremony", "prod", ".", "--expel", "dave"]).await;
    let members = world.writes().into_iter().filter(|(_, path, _)| path.starts_with(CLUSTER));
    let members: Vec<Value> = members.map(|(.., body)| body["spec"]["members"].clone()).collect();
    let expected =
        [json!({ "admits": "6b", "expels": null }), json!({ "admits": null, "expels": "dave" })];
    assert_eq!(members, expected);
}

/// An offer with this admin key, as a file has it.
fn offer(admin: u8) -> String {
    encode_base64(&encode(&Offer {
        version: Version,
        chain_name: "trade".into(),
        admin: SecretKey::from_seed(&[admin; 32]).unwrap().public_key().clone(),
        members: vec![],
        made_ms: admin.into(),
    }))
}

#[tokio::test]
async fn the_offer_of_another_owner_with_the_same_name_is_not_overwritten() {
    let several = |parts: &mut Value| {
        parts["cluster"]["spec"]["members"] = json!({ "chain": "trade" });
        parts["files"] = json!({ "prod.offer": offer(1) });
    };
    let world = World::new(None, several).await;
    let file = world.directory.path().join("prod.offer");
    std::fs::write(&file, offer(2)).unwrap();
    let printed = world.refused(&["ceremony", "prod", "."]).await;
    assert!(printed.contains("prod.offer") && printed.contains("another name"), "{printed}");
    assert_eq!(std::fs::read_to_string(&file).unwrap(), offer(2));
    assert_eq!(world.writes(), []);
    // An owner's older offer has the same admin key, and goes.
    std::fs::write(&file, format!("{}\n", offer(1))).unwrap();
    world.done(&["ceremony", "prod", "."]).await;
    assert_eq!(std::fs::read_to_string(&file).unwrap(), offer(1));
}

#[tokio::test]
async fn only_an_owner_who_joins_takes_the_genesis_of_the_chain() {
    for (bootstrapped, accepted) in [
        (false, json!({ "bob.genesis": "Z2Vu", "bob.offer": "his" })),
        (true, json!({ "bob.offer": "his" })),
    ] {
        let several = |parts: &mut Value| {
            parts["cluster"]["spec"]["members"] = json!({ "chain": "trade" });
            parts["cluster"]["status"]["bootstrapped"] = json!(bootstrapped);
            parts["files"] = json!({ "prod.offer": "ours" });
        };
        let world = World::new(None, several).await;
        for (file, text) in [("bob.offer", "his"), ("bob.genesis", "Z2Vu")] {
            std::fs::write(world.directory.path().join(file), text).unwrap();
        }
        world.done(&["ceremony", "prod", "."]).await;
        let writes = world.writes();
        let [(_, _, files)] = writes.as_slice() else { panic!("{writes:?}") };
        assert_eq!(*files, json!({ "data": accepted }));
        assert!(!world.directory.path().join("prod.genesis").exists(), "one copy is enough");
    }
}

#[tokio::test]
async fn a_validator_is_replaced_with_its_volume_if_the_others_can_decide_it() {
    let world = whole().await;
    assert!(world.refused(&["replace", "prod-1"]).await.contains("--yes"));
    assert_eq!(world.writes(), []);
    world.done(&["replace", "prod-1", "--yes"]).await;
    let uids: Vec<Value> =
        world.writes().iter().map(|(_, _, body)| body["preconditions"]["uid"].clone()).collect();
    assert_eq!(uids, ["uid-of-claim", "uid-of-prod-1"]);
    let away = |parts: &mut Value| {
        parts["pods"].as_array_mut().unwrap().pop();
    };
    let world = World::new(None, away).await;
    let printed = world.refused(&["replace", "prod-1", "--yes"]).await;
    assert!(printed.contains("the others have to decide it"), "{printed}");
    assert_eq!(world.writes(), []);
    let shared = |parts: &mut Value| {
        parts["cluster"]["spec"]["members"] = json!({ "chain": "trade" });
    };
    let printed = World::new(None, shared).await.refused(&["replace", "prod-1"]).await;
    assert!(printed.contains("other owners have to sign"), "{printed}");
}

#[tokio::test]
async fn an_order_for_a_paused_cluster_says_that_it_waits() {
    let paused = |parts: &mut Value| {
        with_backups(parts);
        parts["cluster"]["spec"]["paused"] = json!(true);
    };
    let world = World::new(None, paused).await;
    for arguments in [&["rotate", "prod"][..], &["replace", "prod-1", "--yes"], &["backup", "prod"]]
    {
        let output = world.run(arguments).await;
        let printed = String::from_utf8_lossy(&output.stderr);
        assert!(
            output.status.success() && printed.contains("prod is paused"),
            "{arguments:?}: {printed}"
        );
    }
}

#[tokio::test]
async fn a_backup_is_a_resource_and_needs_a_place() {
    assert!(whole().await.refused(&["backup", "prod"]).await.contains("spec.backup"));
    let world = World::new(None, with_backups).await;
    world.done(&["backup", "prod"]).await;
    let chain = "5a3c000000000000000000000000000000000000000000000000000000000001";
    let restore = ["restore", "new", "--from", "an-id", "--chain-id", chain, "--like", "prod"];
    world.done(&restore).await;
    let time = "2026-12-17T16:45:00Z";
    world.done(&[restore.as_slice(), &["--time", time]].concat()).await;
    world.refused(&[restore.as_slice(), &["--time", time, "--sequence", "9"]].concat()).await;
    let gone = ["restore", "new", "--from", "an-id", "--chain-id", chain, "--like", "gone"];
    let printed = world.refused(&gone).await;
    assert!(printed.contains("no CretoCluster gone") && printed.contains("--like"), "{printed}");
    let writes = world.writes();
    let [(_, _, backup), (_, _, new), (_, _, past)] = writes.as_slice() else {
        panic!("{writes:?}")
    };
    assert_eq!(new["spec"]["bootstrap"]["recovery"].get("time"), None);
    assert_eq!(past["spec"]["bootstrap"]["recovery"]["time"], time);
    assert_eq!(backup["spec"]["cluster"], "prod");
    let recovery = &new["spec"]["bootstrap"]["recovery"];
    assert_eq!((&new["metadata"]["name"], &recovery["id"]), (&json!("new"), &json!("an-id")));
    assert_eq!(recovery["destination"]["s3"]["bucket"], "chains");
}

#[tokio::test]
async fn restore_needs_only_the_bucket_and_the_chain_id() {
    let world = whole().await;
    let chain = "5a3c000000000000000000000000000000000000000000000000000000000001";
    let restore = ["restore", "new", "--from", "latest", "--chain-id", chain];
    assert!(world.refused(&restore).await.contains("--bucket"));
    let location = ["--bucket", "az://ledger/chains/prod", "--service-account", "backups"];
    world.done(&[&restore[..], &location, &["--storage-size", "50Gi"]].concat()).await;
    let spec = &world.writes()[0].2["spec"];
    assert_eq!((&spec["replicas"], &spec["storage"]["size"]), (&json!(4), &json!("50Gi")));
    let azure = json!({ "account": "ledger", "container": "chains", "prefix": "prod" });
    let destination = json!({ "azure": azure, "serviceAccountName": "backups" });
    // Without requestedAt, the Job refuses to roll back.
    let recovery = json!({ "id": "latest", "chainId": chain, "destination": destination });
    assert_eq!(spec["bootstrap"]["recovery"], recovery);
    let world = whole().await;
    world.done(&[&restore[..], &location, &["--roll-back"]].concat()).await;
    assert!(world.writes()[0].2["spec"]["bootstrap"]["recovery"]["requestedAt"].is_string());
}

#[tokio::test]
async fn restore_checks_the_bucket_and_then_creates_the_namespace_and_the_secret() {
    let world = whole().await;
    // An empty bucket, and a server that refuses these credentials.
    let router = axum::Router::new()
        .route("/empty", axum::routing::get(async || "<ListBucketResult></ListBucketResult>"))
        .fallback(async || http::StatusCode::FORBIDDEN);
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let endpoint = format!("--endpoint=http://{}", listener.local_addr().unwrap());
    tokio::spawn(async move { axum::serve(listener, router).await });
    let chain = format!("--chain-id={}", "5a".repeat(32));
    let keys = [("AWS_ACCESS_KEY_ID", "id"), ("AWS_SECRET_ACCESS_KEY", "key")];
    let restore = async |bucket: &str, keys: &[(&str, &str)]| {
        let flags = [&chain, &endpoint, "--credentials-from-env", "--bucket", bucket, "-n", "gone"];
        let output = world.run_with(&[&["restore", "new"], &flags[..]].concat(), keys).await;
        (output.status.success(), String::from_utf8(output.stderr).unwrap())
    };
    for (keys, expected_reason) in
        [(&keys[..1], "AWS_SECRET_ACCESS_KEY"), (&keys, "no verified backup")]
    {
        let (is_done, message) = restore("s3://empty", keys).await;
        assert!(!is_done && message.contains(expected_reason), "{message}");
    }
    assert!(world.writes().is_empty());

    let (is_done, message) = restore("s3://private", &keys).await;
    assert!(is_done && message.contains("was not checked"), "{message}");
    let writes = world.writes();
    let [(_, _, namespace), (_, _, secret), (_, _, new)] = writes.as_slice() else {
        panic!("{writes:?}")
    };
    assert_eq!(namespace["metadata"]["name"], "gone");
    assert_eq!(secret["stringData"]["AWS_SECRET_ACCESS_KEY"], "key");
    let recovery = &new["spec"]["bootstrap"]["recovery"];
    assert_eq!(recovery["destination"]["s3"]["credentialsSecret"], secret["metadata"]["name"]);
    assert_eq!(recovery["id"], "latest");
}

#[tokio::test]
async fn bucket_without_local_credentials_is_read_in_a_pod_with_the_destinations_identity() {
    let world = World::new(None, |parts| {
        let destination = json!({ "gcs": { "bucket": "chains" }, "serviceAccountName": "backups", "instanceMetadata": true });
        parts["cluster"]["spec"]["backup"] = json!({ "destination": destination });
        parts["account"] = json!({ "metadata": { "name": "backups" } });
        let env = json!([{ "name": "CRETO_NODE_IMAGE", "value": "node:1" }]);
        parts["operator"] = json!({ "containers": [{ "name": "operator", "env": env }] });
    })
    .await;
    let passphrase = [("CRETO_RECOVERY_PASSPHRASE", "x")];
    let saved = world.run_with(&["recovery-file", "prod"], &passphrase).await;
    assert!(saved.status.success(), "{saved:?}");
    let mut parts = world.server.parts.clone();
    parts["cluster"] = Value::Null;
    parts.as_object_mut().unwrap().remove("account");
    let lost = World::new(None, |own| *own = parts).await;
    let file = format!("--recovery-file={}/prod.recovery.age", world.directory.path().display());
    let output = lost.run_with(&["restore", &file], &passphrase).await;
    // Only the pod can have told that the bucket is empty.
    assert!(String::from_utf8_lossy(&output.stderr).contains("no verified backup"), "{output:?}");
    let writes = lost.writes();
    let [(_, _, account), (_, _, pod), (Method::DELETE, ..)] = writes.as_slice() else {
        panic!("{writes:?}")
    };
    assert_eq!(pod["spec"]["serviceAccountName"], account["metadata"]["name"]);
    let env = [("CRETO_BACKUP_BUCKET", "gs://chains"), ("CRETO_BACKUP_INSTANCE_METADATA", "true")];
    let env = env.map(|(name, value)| json!({ "name": name, "value": value }));
    let container = &pod["spec"]["containers"][0];
    assert_eq!((&container["image"], &container["env"]), (&json!("node:1"), &json!(env)));

    let list = ["restore", "--list", "--bucket=gs://chains", "--relay-image=node:2"];
    lost.refused(&[&list[..], &["--dry-run"]].concat()).await;
    assert_eq!(lost.writes(), []);
    lost.done(&list).await;
    assert_eq!(lost.writes()[0].2["spec"]["containers"][0]["image"], "node:2");
}

#[tokio::test]
async fn relay_image_that_is_no_node_image_is_named_and_no_other_is_tried() {
    let world = whole().await;
    let list = ["restore", "--list", "--bucket=gs://chains", "--relay-image=other:1"];

    let printed = world.refused(&list).await;

    assert!(printed.contains("a pod with image other:1"), "{printed}");
    let writes = world.writes();
    assert!(matches!(writes.as_slice(), [_, (Method::DELETE, ..)]), "{writes:?}");
}

#[tokio::test]
async fn restore_reads_the_credentials_file_that_its_error_asks_for() {
    let (world, variable) = (whole().await, "GOOGLE_APPLICATION_CREDENTIALS");
    let list = ["restore", "--list", "--bucket=gs://chains"];
    assert!(world.refused(&list).await.contains(variable));
    let output = world.run_with(&list, &[(variable, "absent-login.json")]).await;
    assert!(String::from_utf8_lossy(&output.stderr).contains("absent-login.json"), "{output:?}");
}

#[tokio::test]
async fn wait_for_a_blocked_backup_reports_the_cause_and_not_the_timeout() {
    let world = World::new(None, |parts| {
        with_backups(parts);
        let since = "2026-12-17T19:00:00Z";
        parts["backup"] = json!({
            "metadata": { "name": "b" }, "spec": { "cluster": "prod" },
            "status": { "phase": "Running", "message": "no such Secret", "blockedSince": since },
        });
    })
    .await;
    let error = world.refused(&["backup", "prod", "--wait", "--timeout", "2s"]).await;
    assert!(error.contains("blocked: no such Secret") && !error.contains("--timeout"), "{error}");
}

#[tokio::test]
async fn an_error_of_the_api_server_does_not_end_the_wait_for_a_backup() {
    let world = World::new(None, with_backups).await;
    world.done(&["backup", "prod", "--wait"]).await;
}

#[tokio::test]
async fn rejoin_annotates_an_unready_pod_with_its_sequence() {
    let behind = |parts: &mut Value| {
        parts["nodes"][1]["ready"] = json!(false);
        parts["nodes"][1]["sequence"] = json!(7);
    };
    let world = World::new(None, behind).await;
    assert!(world.refused(&["rejoin", "prod-0", "--yes"]).await.contains("caught up"));
    assert!(world.refused(&["rejoin", "prod-1"]).await.contains("--yes"));
    assert_eq!(world.writes(), []);
    world.done(&["rejoin", "prod-1", "--yes"]).await;
    let metadata =
        json!({ "uid": "uid-of-prod-1", "annotations": { "cretoai.io/rejoin-at": "7" } });
    assert_eq!(world.writes()[0].2["metadata"], metadata);
}

#[tokio::test]
async fn replace_waits_for_the_backfill_of_another_validator() {
    let copying =
        |parts: &mut Value| parts["cluster"]["status"]["members"][2]["backfillPercent"] = json!(40);
    let world = World::new(None, copying).await;
    assert!(world.refused(&["replace", "prod-1", "--yes"]).await.contains("prod-2"));
    assert_eq!(world.writes(), []);
    world.done(&["replace", "prod-1", "--yes", "--force"]).await;
    world.done(&["replace", "prod-2", "--yes"]).await;
}

#[tokio::test]
async fn forced_recovery_file_keeps_the_old_one_and_warns_of_a_weak_passphrase() {
    let world = World::new(None, |parts| {
        let destination = json!({ "s3": { "bucket": "chains" } });
        parts["cluster"]["spec"]["backup"] = json!({ "destination": destination });
    })
    .await;
    let path = |suffix| world.directory.path().join(format!("prod.recovery.age{suffix}"));
    std::fs::write(path(""), "old").unwrap();
    std::fs::write(path(".1"), "older").unwrap();
    let passphrase = [("CRETO_RECOVERY_PASSPHRASE", "x")];
    let output = world.run_with(&["recovery-file", "prod", "--force"], &passphrase).await;
    let warnings = String::from_utf8(output.stderr).unwrap();
    assert!(output.status.success(), "{warnings}");
    let read = |suffix| std::fs::read(path(suffix)).unwrap();
    assert!(read("").starts_with(b"age-encryption.org/"));
    assert!(read(".1") == b"older" && read(".2") == b"old");
    assert!(warnings.contains("prod.recovery.age.2") && warnings.contains("weak"), "{warnings}");
}

#[tokio::test]
async fn restore_refuses_a_waiting_cluster_whose_manifest_has_a_restore_request() {
    let world = World::new(None, |parts| {
        let destination = json!({ "s3": { "bucket": "chains" } });
        parts["cluster"]["spec"]["backup"] = json!({ "destination": destination });
    })
    .await;
    let passphrase = [("CRETO_RECOVERY_PASSPHRASE", "x")];
    let saved = world.run_with(&["recovery-file", "prod"], &passphrase).await;
    assert!(saved.status.success(), "{saved:?}");
    let file = format!("--recovery-file={}/prod.recovery.age", world.directory.path().display());

    let manifest = json!({ "spec": { "bootstrap": { "recovery": { "id": "monday" } } } });
    let by_client =
        json!({ "kubectl.kubernetes.io/last-applied-configuration": manifest.to_string() });
    let fields = json!({ "f:spec": { "f:bootstrap": {} } });
    let on_server = json!([{ "manager": "flux", "operation": "Apply", "fieldsV1": fields }]);
    for (field, value) in [("annotations", by_client), ("managedFields", on_server)] {
        let waiting = World::new(None, |parts| {
            *parts = world.server.parts.clone();
            parts["cluster"]["status"] = Value::Null;
            parts["cluster"]["metadata"][field] = value;
        })
        .await;

        let output = waiting.run_with(&["restore", &file], &passphrase).await;

        let printed = String::from_utf8_lossy(&output.stderr);
        assert!(printed.contains("the manifest of prod has spec.bootstrap"), "{field}: {printed}");
        assert_eq!(waiting.writes(), []);
    }
}

#[tokio::test]
async fn check_fails_unless_there_is_nothing_to_do() {
    let busy = World::new(None, |parts| parts["clusters"] = json!([parts["cluster"]])).await;
    for arguments in [["status", "prod", "--check"], ["status", "-A", "--check"]] {
        assert!(busy.refused(&arguments).await.contains("team/prod"));
    }
    let settled = World::new(None, |parts| {
        with_backups(parts);
        let conditions = parts["cluster"]["status"]["conditions"].as_array_mut().unwrap();
        conditions.retain(|condition| condition["type"] == "Ready");
    });
    assert!(settled.await.done(&["status", "prod", "--check"]).await.contains("nothing to do"));
}

/// The field managers of a cluster whose manifest is applied on the server, and one more.
fn with_manager(parts: &mut Value, manager: &str, spec: &Value) {
    let applied = json!({ "f:spec": { "f:replicas": {} } });
    parts["cluster"]["metadata"]["managedFields"] = json!([
        { "manager": "flux", "operation": "Apply", "fieldsV1": applied },
        { "manager": manager, "operation": "Update", "fieldsV1": { "f:spec": spec } },
    ]);
}

#[tokio::test]
async fn manifest_owns_the_spec_after_a_rotation_and_after_release_fields() {
    let rotation = json!({ "f:keys": { "f:rotation": { "f:requestedAt": {} } } });
    let created = json!({ ".": {}, "f:api": { ".": {} } });
    let inherited = json!({ ".": {}, "f:api": { ".": {} }, "f:replicas": {} });
    for (manager, fields, command, expected) in [
        ("kubectl-creto", rotation, "rotate", json!({ "f:replicas": {} })),
        ("unknown", created, "release-fields", inherited),
    ] {
        let world = World::new(None, |parts| with_manager(parts, manager, &fields)).await;
        world.done(&[command, "prod"]).await;
        let (_, _, patch) = world.writes().pop().unwrap();
        let fields = json!({ "f:spec": expected });
        let manifest = json!({ "manager": "flux", "operation": "Apply", "fieldsV1": fields });
        assert_eq!(patch["metadata"]["managedFields"], json!([manifest]), "{command}");
    }
}

/// Sets a condition that has just changed.
fn set_condition(parts: &mut Value, [kind, status, reason, message]: [&str; 4]) {
    let conditions = parts["cluster"]["status"]["conditions"].as_array_mut().unwrap();
    conditions.retain(|condition| condition["type"] != kind);
    conditions.push(json!({
        "type": kind, "status": status, "reason": reason, "message": message,
        "lastTransitionTime": jiff_now(),
    }));
}

#[tokio::test]
async fn first_step_follows_the_cause() {
    let refused = |cause: &str| format!("applying an object: the API server refuses: {cause}");
    let (backup, failed) = (["BackupHealthy", "False"], "ReconcileFailed");
    let taint = cretoai_crds::conditions::out_of_service_command("host-a");
    for ([kind, status], reason, message, expected) in [
        (backup, failed, refused("spec.timeZone: Invalid value"), "correct the spec"),
        (backup, failed, refused("exceeded quota: secrets"), "describe resourcequota"),
        (["Degraded", "True"], failed, refused("the label team"), "spec.inheritedMetadata"),
        (["Ready", "False"], "NotBorn", refused("User \"a\" cannot create"), "clusterroles"),
        (["Progressing", "True"], "Attesting", "any wording".into(), "nothing progresses"),
        (["HostsAvailable", "False"], "HostLost", taint, "kubectl get nodes"),
    ] {
        let edit = |parts: &mut Value| {
            parts["pods"][0]["spec"]["nodeName"] = json!("host-a");
            if reason == "Attesting" {
                let pod = &mut parts["pods"][1];
                pod["metadata"]["creationTimestamp"] = json!("2020-01-01T00:00:00Z");
                let state = json!({ "waiting": { "reason": "ContainerCreating" } });
                pod["status"]["containerStatuses"] = json!([{ "name": "node", "state": state }]);
            }
            set_condition(parts, [kind, status, reason, &message]);
            if message.contains("the API server refuses") {
                let rejection = cretoai_crds::conditions::RejectionReason::classify(&message);
                set_condition(parts, ["Admitted", "False", rejection.as_str(), &message]);
            }
            if reason == "HostLost" {
                parts["cluster"]["status"]["lostNodes"] = json!(["host-a"]);
            }
        };
        let output = World::new(None, edit).await.done(&["status", "prod", "-o", "json"]).await;
        let steps = serde_json::from_str::<Value>(&output).unwrap()["next"].take();
        assert!(steps[0].to_string().contains(expected), "{steps}");
        assert!(!steps.to_string().contains("expected to pass"), "{steps}");
    }
}

#[tokio::test]
async fn storage_migration_deletes_no_volume_unless_that_is_safe() {
    for (pointer, value, history, expected) in [
        ("/spec/storage/storageClassName", Value::Null, "True", "set spec.storage"),
        ("/status/quorum/faultTolerance", json!(0), "True", "tolerates no fault"),
        ("/status/members/2/role", json!("Down"), "True", "prod-2 is absent"),
        ("/spec/replicas", json!(4), "False", "copying"),
        ("/spec/storage/storageClassName", json!("other"), "True", "does not create claims"),
        // No pod ever starts on this server.
        ("/spec/replicas", json!(4), "True", "was not mounted"),
    ] {
        let edit = |parts: &mut Value| {
            set_condition(parts, ["HistoryComplete", history, "Backfilling", "copying"]);
            for kind in ["Reconciling", "Stalled"] {
                set_condition(parts, [kind, "False", "Settled", ""]);
            }
            let cluster = &mut parts["cluster"];
            cluster["spec"]["storage"]["storageClassName"] = json!("fast");
            cluster["status"]["outdatedClaims"] = json!(["data-prod-1"]);
            cluster["status"]["image"] = json!("node");
            *cluster.pointer_mut(pointer).unwrap() = value;
        };
        let world = World::new(None, edit).await;
        let error = world.refused(&["migrate-storage", "prod", "--yes", "--timeout=1s"]).await;
        assert!(error.contains(expected), "{error}");
        assert!(world.writes().iter().all(|(_, path, _)| !path.contains("prod-1")), "{expected}");
    }
}

#[tokio::test]
async fn storage_migration_deletes_the_test_claim_of_an_interrupted_run() {
    let claim = |name: &str, prefix: &str, uid: &str| {
        let owner =
            json!({ "apiVersion": "v1", "kind": "CretoCluster", "name": "prod", "uid": uid });
        json!({ "metadata": { "name": name, "generateName": prefix, "ownerReferences": [owner] } })
    };
    let edit = |parts: &mut Value| {
        parts["cluster"]["metadata"]["uid"] = json!("ours");
        parts["claims"] = json!([
            claim("left", "prod-storage-check-", "ours"),
            claim("foreign", "prod-storage-check-", "theirs"),
            claim("data-prod-0", "", "ours"),
        ]);
    };
    let world = World::new(None, edit).await;
    world.run(&["migrate-storage", "prod", "--timeout=1s"]).await;
    let writes = world.writes();
    let is_deleted = |path: &str| path.contains("/persistentvolumeclaims/left");
    assert!(matches!(&writes[..], [(Method::DELETE, path, _)] if is_deleted(path)), "{writes:?}");
}

/// A workload of the operator whose pods access `bucket`.
fn workload(parts: &Value, bucket: &str) -> Value {
    let env = json!([
        { "name": "CRETO_CHAIN_ID", "value": parts["cluster"]["status"]["chainId"] },
        { "name": "CRETO_BACKUP_BUCKET", "value": bucket },
        { "name": "CRETO_BACKUP_CONFIRMED", "value": "stale" },
    ]);
    let mounts = json!([{ "name": "key", "mountPath": "/etc/key" }]);
    let container =
        json!({ "name": "backup", "env": env, "volumeMounts": mounts, "livenessProbe": {} });
    let labels = json!({ "app.kubernetes.io/component": "archiver", "team": "audit" });
    let volumes = json!([{ "name": "key" }]);
    let pod =
        json!({ "containers": [container], "volumes": volumes, "serviceAccountName": "writer" });
    let template = json!({ "metadata": { "labels": labels }, "spec": pod });
    json!({ "spec": { "selector": {}, "template": template } })
}

#[tokio::test]
async fn check_and_repair_run_in_a_copy_of_the_pod_that_writes_to_the_bucket() {
    let world = async |archived: &str, backed_up: &str, exit_code: i32| {
        World::new(None, |parts| {
            with_backups(parts);
            parts["archiver"] = workload(parts, archived);
            parts["jobs"] = json!([workload(parts, backed_up)]);
            parts["exitCode"] = json!(exit_code);
        })
        .await
    };
    let healthy = world("chains", "earlier", 0).await;
    for (arguments, expected) in [
        (&["check", "prod", "--quick"][..], json!(["check", "--quick"])),
        (&["repair", "prod", "--dry-run"], json!(["repair", "--cluster=team/prod", "--dry-run"])),
        (&["repair", "prod", "--accept-loss=3-5", "--yes"], json!(["accept-loss", "--", "3-5"])),
        (
            &["repair", "prod", "--withdraw-cutoff", "--yes"],
            json!(["withdraw-cutoff", "--cluster=team/prod"]),
        ),
    ] {
        assert_eq!(healthy.done(arguments).await, "the report\n");
        let writes = healthy.writes();
        let [(Method::POST, _, pod), (Method::DELETE, ..)] = writes.as_slice() else {
            panic!("{writes:?}")
        };
        let (spec, container) = (&pod["spec"], &pod["spec"]["containers"][0]);
        assert_eq!(container["args"], expected);
        assert_eq!(pod["metadata"]["labels"], json!({ "team": "audit" }));
        assert_eq!((&spec["serviceAccountName"], &spec["volumes"]), (&json!("writer"), &json!([])));
        assert_eq!(
            (container["env"].as_array().unwrap().len(), container.get("livenessProbe")),
            (2, None)
        );
    }
    healthy.refused(&["repair", "prod", "--delete=an-id"]).await;
    assert_eq!(healthy.writes(), []);

    let disputed = World::new(None, |parts| {
        with_backups(parts);
        (parts["archiver"], parts["exitCode"]) = (workload(parts, "chains"), json!(0));
        parts["cluster"]["status"]["archive"] =
            json!({ "place": "s3://chains", "problems": ["cutoff_disputed"] });
    });
    let disputed = disputed.await;
    assert!(disputed.refused(&["repair", "prod"]).await.contains("--withdraw-cutoff"));
    disputed.done(&["repair", "prod", "--withdraw-cutoff", "--yes"]).await;

    let damaged = world("earlier", "chains", 1).await;
    let output = damaged.run(&["repair", "prod"]).await;
    assert_eq!((output.status.code(), &output.stdout[..]), (Some(1), &b"the report\n"[..]));
    let moved = world("earlier", "earlier", 0).await;
    moved.refused(&["check", "prod"]).await;
    assert_eq!(moved.writes(), []);
}

#[tokio::test]
async fn check_of_a_standby_runs_its_preflight_and_with_the_key_replays_its_chain() {
    let preflight = json!(["ledgers", "--check", "--cluster=team/prod"]);
    let replay = json!(["check", "--read-only", "--chain-id=5a"]);
    for (lacks_key, code, expected) in [
        (false, 0, json!([preflight, replay])),
        (true, 0, json!([preflight])),
        (false, 1, json!([preflight])),
    ] {
        let world = World::new(None, |parts| {
            parts["cluster"]["spec"]["backup"] =
                json!({ "destination": { "s3": { "bucket": "replica" } }, "standby": {} });
            parts["cluster"]["status"]["chainId"] = Value::Null;
            parts["cluster"]["status"]["standby"] =
                json!({ "chainId": "5a", "keyMissing": lacks_key });
            parts["jobs"] = json!([workload(parts, "replica")]);
            parts["exitCode"] = json!(code);
        })
        .await;
        let exit_code = if lacks_key { 1 } else { code };
        assert_eq!(world.run(&["check", "prod"]).await.status.code(), Some(exit_code));
        let pods = world.writes().into_iter().filter(|(method, ..)| method == Method::POST);
        let arguments = pods.map(|(.., pod)| pod["spec"]["containers"][0]["args"].clone());
        assert_eq!(json!(Vec::from_iter(arguments)), expected);
    }
}
