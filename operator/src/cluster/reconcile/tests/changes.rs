//! Tests changes of a running chain: its protocol version, validators, pods and volumes.
//!
//! The chain changes its validators or protocol by a reconfiguration ("order" in the test names),
//! which its admins sign. Each one begins a new epoch.

use super::*;
use crate::cluster::{
    apply,
    observe::{Observation, observe},
    plan::{Plan, Step, plan},
    reconcile::steps::apply_steps,
};
use cretoai_crds::PROTOCOL_VERSION;
use cretoai_types::GENESIS_PROTOCOL;

async fn settled_on_protocol_1() -> (Shared, Nodes, Arc<CretoCluster>, Arc<Context>) {
    let (server, resource) = begin();
    let nodes = Nodes::new();
    let resource = Arc::new(resource);
    let context = context(&server, &nodes);
    let annotate = |annotations| {
        let change = json!({ "metadata": { "annotations": annotations } });
        merge(server.lock().unwrap().objects.get_mut(CLUSTER).unwrap(), &change);
    };

    annotate(json!({ PROTOCOL_VERSION: "1" }));
    first_reconciles(&server, &resource, &context, 3).await;
    annotate(Value::Null);
    (server, nodes, resource, context)
}

#[tokio::test]
async fn the_protocol_version_rises_on_request_once_every_validator_speaks_the_higher_one() {
    let (server, nodes, resource, context) = settled_on_protocol_1().await;
    let next = GENESIS_PROTOCOL + 1;
    let progressing = async |newer: usize| {
        *nodes.newer.lock().unwrap() = newer;
        for _ in 0..3 {
            reconcile(Arc::clone(&resource), Arc::clone(&context)).await.unwrap();
        }
        let conditions = server.lock().unwrap().objects[CLUSTER]["status"]["conditions"].clone();
        let mut conditions = conditions.as_array().unwrap().iter();
        let found = conditions.find(|condition| condition["type"] == "Progressing").unwrap();
        let text = |field: &str| found[field].as_str().unwrap().to_string();
        (text("status"), text("reason"), text("message"))
    };

    for newer in [0, 3] {
        let (_, reason, message) = progressing(newer).await;
        assert!(reason == "Settled" && !message.contains("protocol"), "{reason}: {message}");
    }

    let (status, reason, message) = progressing(4).await;
    assert_eq!((status.as_str(), reason.as_str()), ("False", "ProtocolPending"));
    assert!(message.contains(&format!("`kubectl creto protocol prod {next}`")), "{message}");
    assert_eq!(nodes.protocol(), GENESIS_PROTOCOL, "nobody asked for it");

    let annotations = json!({ PROTOCOL_VERSION: next.to_string() });
    server.lock().unwrap().objects.get_mut(CLUSTER).unwrap()["metadata"]["annotations"] =
        annotations;

    let (_, reason, message) = progressing(3).await;
    assert!(
        reason == "ValidatorsBlocked" && message.contains("missing: prod-3;"),
        "{reason}: {message}"
    );
    assert_eq!(nodes.protocol(), GENESIS_PROTOCOL);

    let (_, reason, message) = progressing(4).await;
    assert_eq!((reason.as_str(), nodes.protocol()), ("Settled", next), "{message}");
    let published = events(&server).join("\n");
    let event = format!("ValidatorsChanged: protocol version {next} comes into force");
    assert!(published.contains(&event), "{published}");
}

#[tokio::test]
async fn protocol_4_is_never_offered_but_adopted_on_request() {
    let (server, nodes, resource, context) = settled_on_protocol_1().await;
    *nodes.newer.lock().unwrap() = 4;
    *nodes.newest.lock().unwrap() = 4;
    server.lock().unwrap().objects.get_mut(CLUSTER).unwrap()["metadata"]["annotations"] =
        json!({ PROTOCOL_VERSION: "1" });
    let progressing = async || {
        for _ in 0..3 {
            reconcile(Arc::clone(&resource), Arc::clone(&context)).await.unwrap();
        }
        let conditions = server.lock().unwrap().objects[CLUSTER]["status"]["conditions"].clone();
        let mut conditions = conditions.as_array().unwrap().iter();
        let found = conditions.find(|condition| condition["type"] == "Progressing").unwrap();
        assert_ne!(found["reason"], "ValidatorsBlocked", "{found}");
        found["message"].as_str().unwrap().to_string()
    };

    let message = progressing().await;
    assert!(message.contains("`kubectl creto protocol prod 3`"), "{message}");

    server.lock().unwrap().objects.get_mut(CLUSTER).unwrap()["metadata"]["annotations"] =
        json!({ PROTOCOL_VERSION: "4" });
    progressing().await;
    assert_eq!(nodes.protocol(), 4);
}

#[tokio::test]
async fn a_pod_that_waits_for_its_volume_is_told_with_the_reason() {
    const NAMESPACE_PATH: &str = "/api/v1/namespaces/apps";
    let (server, _, resource, context) = settled().await;
    {
        let objects = &mut server.lock().unwrap().objects;
        let pod = objects.get_mut(&format!("{NAMESPACE_PATH}/pods/prod-2")).unwrap();
        pod["metadata"]["creationTimestamp"] = json!("2026-01-01T00:00:00Z");
        pod["spec"] = json!({ "containers": [], "nodeName": "host-2" });
        pod["status"] = json!({ "phase": "Pending" });
        for (name, kind, message, time) in [
            ("a", "Warning", "0/3 nodes are available", "2026-01-01T00:00:01Z"),
            ("b", "Warning", "Multi-Attach error for volume pvc-2", "2026-01-01T00:00:03Z"),
            ("c", "Normal", "Successfully assigned apps/prod-2", "2026-01-01T00:00:02Z"),
        ] {
            let event = json!({
                "metadata": { "name": name }, "involvedObject": { "kind": "Pod", "uid": "pod-2" },
                "type": kind, "message": message, "lastTimestamp": time,
            });
            objects.insert(format!("{NAMESPACE_PATH}/events/{name}"), event);
        }
    }

    reconcile(resource, context).await.unwrap();

    let server = server.lock().unwrap();
    let member = &server.objects[CLUSTER]["status"]["members"][2];
    let expected = "its container does not start: Multi-Attach error for volume pvc-2";
    assert_eq!(member["message"], expected, "{member}");
}

#[tokio::test]
async fn a_pod_that_gets_no_volume_is_told_with_the_reason() {
    const NAMESPACE_PATH: &str = "/api/v1/namespaces/apps";
    let (server, _, resource, context) = settled().await;
    {
        let objects = &mut server.lock().unwrap().objects;
        let unscheduled =
            json!({ "type": "PodScheduled", "status": "False", "message": "unbound claims" });
        objects.get_mut(&format!("{NAMESPACE_PATH}/pods/prod-2")).unwrap()["status"] =
            json!({ "phase": "Pending", "conditions": [unscheduled] });
        let claim = format!("{NAMESPACE_PATH}/persistentvolumeclaims/data-prod-2");
        let claim = objects.get_mut(&claim).unwrap();
        claim["metadata"]["uid"] = json!("claim-2");
        claim["status"] = json!({ "phase": "Pending" });
        // This one got its volume after a while, and its pod runs out of the operator's reach.
        objects.get_mut(&format!("{NAMESPACE_PATH}/pods/prod-1")).unwrap()["status"]["podIP"] =
            Value::Null;
        let claim = format!("{NAMESPACE_PATH}/persistentvolumeclaims/data-prod-1");
        objects.get_mut(&claim).unwrap()["metadata"]["uid"] = json!("claim-1");
        for (name, uid, kind, message, time) in [
            ("a", "claim-2", "Warning", "quota of disks exceeded", "2026-01-01T00:00:01Z"),
            ("b", "claim-2", "Normal", "waiting for a volume", "2026-01-01T00:00:02Z"),
            ("c", "claim-1", "Warning", "quota of disks exceeded", "2026-01-01T00:00:01Z"),
        ] {
            let about = json!({ "kind": "PersistentVolumeClaim", "uid": uid });
            let event = json!({
                "metadata": { "name": name }, "involvedObject": about,
                "type": kind, "message": message, "lastTimestamp": time,
            });
            objects.insert(format!("{NAMESPACE_PATH}/events/{name}"), event);
        }
    }

    reconcile(resource, context).await.unwrap();

    let server = server.lock().unwrap();
    let member = &server.objects[CLUSTER]["status"]["members"][2];
    let expected = "its pod cannot be scheduled: unbound claims; its volume claim data-prod-2 \
                 gets no volume: quota of disks exceeded";
    assert_eq!(member["message"], expected, "{member}");
    let member = &server.objects[CLUSTER]["status"]["members"][1];
    assert_eq!(member["role"], "Unreachable", "it may vote, and is not free to go: {member}");
}

/// Requests a key rotation, which the fake nodes reject.
fn request_key_rotation(server: &mut Server) {
    let cluster = server.objects.get_mut(CLUSTER).unwrap();
    cluster["spec"]["keys"]["rotation"] = json!({ "requestedAt": "2020-02-01T00:00:00Z" });
    cluster["metadata"]["generation"] = json!(2);
    for member in cluster["status"]["members"].as_array_mut().unwrap() {
        member["keySince"] = json!("2020-01-01T00:00:00Z");
    }
}

#[tokio::test]
async fn no_node_gets_a_key_with_which_its_pod_could_not_start_again() {
    let (server, _, resource, context) = settled().await;
    {
        let mut server = server.lock().unwrap();
        let mut set = server.objects[SET].clone();
        set["spec"]["template"]["spec"]["hostNetwork"] = json!(true);
        server.store(SET, set);
        server.refuse = Some("/statefulsets/".into());
        request_key_rotation(&mut server);
    }

    let status = || server.lock().unwrap().objects[CLUSTER]["status"].to_string();
    for _ in 0..3 {
        reconcile(Arc::clone(&resource), Arc::clone(&context)).await.unwrap();
        let message = status();
        assert!(
            message.contains("denied by a webhook") && !message.contains("keep their keys"),
            "{message}"
        );
    }

    {
        let mut server = server.lock().unwrap();
        server.refuse = None;
        server.objects.get_mut(CLUSTER).unwrap()["metadata"]["generation"] = json!(3);
    }
    reconcile(Arc::clone(&resource), Arc::clone(&context)).await.unwrap();
    assert!(status().contains("these nodes keep their keys"), "it is asked now: {}", status());
}

#[tokio::test]
async fn a_node_that_does_not_make_its_next_key_holds_no_rollout_up() {
    let (server, _, resource, context) = settled().await;
    request_key_rotation(&mut server.lock().unwrap());

    let is_replaced = replaces_outdated_pod(&server, &resource, &context).await;

    let status = server.lock().unwrap().objects[CLUSTER]["status"].to_string();
    assert!(status.contains("these nodes keep their keys"), "{status}");
    assert!(is_replaced, "{status}");
}

#[tokio::test]
async fn a_volume_that_cannot_grow_holds_no_rollout_up() {
    let (server, _, resource, context) = settled().await;
    {
        let mut server = server.lock().unwrap();
        server.refuse = Some("/persistentvolumeclaims/".into());
        let cluster = server.objects.get_mut(CLUSTER).unwrap();
        cluster["spec"]["storage"]["size"] = json!("20Gi");
        cluster["metadata"]["generation"] = json!(2);
        let pods = server.objects.iter_mut().filter(|(path, _)| path.contains("/pods/"));
        for (_, pod) in pods {
            pod["metadata"]["labels"]["controller-revision-hash"] = json!("r0");
        }
    }

    reconcile(resource, context).await.unwrap();

    let server = server.lock().unwrap();
    let evicted = server.log.iter().filter(|(_, path)| path.ends_with("/eviction")).count();
    assert_eq!(evicted, 1, "{:?}", server.writes());
    let status = &server.objects[CLUSTER]["status"];
    assert_eq!(status["storageSize"], "10Gi", "so that the spec may go back to it");
    let message = status["conditions"].to_string();
    assert!(
        message.contains("data-prod-0") && message.contains("denied by a webhook"),
        "{message}"
    );
}

#[tokio::test]
async fn a_claim_grows_once_it_has_a_volume() {
    let (server, _, resource, context) = settled().await;
    let claim =
        |ordinal| format!("/api/v1/namespaces/apps/persistentvolumeclaims/data-prod-{ordinal}");
    {
        let mut server = server.lock().unwrap();
        let cluster = server.objects.get_mut(CLUSTER).unwrap();
        cluster["spec"]["storage"]["size"] = json!("20Gi");
        cluster["metadata"]["generation"] = json!(2);
        server.objects.get_mut(&claim(1)).unwrap()["status"] = json!({ "phase": "Pending" });
    }

    reconcile(Arc::clone(&resource), Arc::clone(&context)).await.unwrap();
    let size = |ordinal| {
        let server = server.lock().unwrap();
        server.objects[&claim(ordinal)]["spec"]["resources"]["requests"]["storage"].clone()
    };
    assert_eq!([size(0), size(1)], ["20Gi", "10Gi"]);

    let bound = json!({ "phase": "Bound", "capacity": { "storage": "10Gi" } });
    server.lock().unwrap().objects.get_mut(&claim(1)).unwrap()["status"] = bound;
    reconcile(Arc::clone(&resource), Arc::clone(&context)).await.unwrap();
    assert_eq!(size(1), "20Gi");
    let (_, observation, _) = planned(&context, &resource).await;
    assert!(observation.view.volumes[&1].awaiting_expansion, "the claim asks for more than it has");
}

/// Observes and plans as a reconcile would, without applying anything.
async fn planned(context: &Context, resource: &CretoCluster) -> (ClusterRef, Observation, Plan) {
    let cluster_ref = ClusterRef::of(&resource.metadata);
    let Fetched::Present(current) = fetch(&context.client, &cluster_ref).await.unwrap() else {
        panic!()
    };
    let cluster = Cluster::new(&current).unwrap();
    let known_epoch = context.states.epoch(&cluster_ref.uid);
    let observation =
        observe(&context.client, context.connector.as_ref(), &context.clock, cluster, &known_epoch)
            .await
            .unwrap();
    let now_ms = u64::try_from(Timestamp::now().as_millisecond()).unwrap();
    let plan = plan(&observation.view, &context.settings, now_ms);
    (cluster_ref, observation, plan)
}

#[tokio::test]
async fn no_volume_grows_to_a_size_that_was_corrected_meanwhile() {
    let (server, _, resource, context) = settled().await;
    let resize = |size: &str, generation: u64| {
        let mut server = server.lock().unwrap();
        let object = server.objects.get_mut(CLUSTER).unwrap();
        object["spec"]["storage"]["size"] = json!(size);
        object["metadata"]["generation"] = json!(generation);
        server.log.clear();
    };

    resize("2000Gi", 2);
    let (cluster_ref, observation, plan) = planned(&context, &resource).await;
    assert!(plan.steps.iter().any(|step| matches!(step, Step::ExpandVolume { .. })), "{plan:?}");

    resize("20Gi", 3);
    apply_steps(&context, &cluster_ref, &observation, &plan).await.unwrap();
    assert_eq!(server.lock().unwrap().writes(), []);
}

#[tokio::test]
async fn a_pause_that_comes_during_a_pass_counts() {
    let (server, _, resource, context) = settled().await;
    // The pods are of an older template, so the next reconcile would replace one.
    {
        let mut server = server.lock().unwrap();
        for ordinal in 0..4 {
            let path = format!("/api/v1/namespaces/apps/pods/prod-{ordinal}");
            let pod = server.objects.get_mut(&path).unwrap();
            pod["metadata"]["labels"]["controller-revision-hash"] = json!("r0");
        }
    }
    let (cluster_ref, observation, plan) = planned(&context, &resource).await;
    assert!(plan.steps.iter().any(|step| matches!(step, Step::ReplacePod { .. })), "{plan:?}");

    {
        let mut server = server.lock().unwrap();
        let object = server.objects.get_mut(CLUSTER).unwrap();
        object["spec"]["paused"] = json!(true);
        object["metadata"]["generation"] = json!(2);
        server.log.clear();
    }

    apply_steps(&context, &cluster_ref, &observation, &plan).await.unwrap();
    assert_eq!(server.lock().unwrap().writes(), []);
}

#[tokio::test]
async fn a_fifth_validator_joins_by_an_order_that_the_chain_takes_and_leaves_by_another() {
    let (server, nodes, resource, context) = settled().await;
    let scale = |replicas: usize, generation: u64| {
        let mut server = server.lock().unwrap();
        let object = server.objects.get_mut(CLUSTER).unwrap();
        object["spec"]["replicas"] = json!(replicas);
        object["metadata"]["generation"] = json!(generation);
    };

    scale(5, 2);
    reconcile(Arc::clone(&resource), Arc::clone(&context)).await.unwrap();
    assert_eq!(server.lock().unwrap().objects[SET]["spec"]["replicas"], 5);
    start_pod(&server, 4);
    for _ in 0..4 {
        reconcile(Arc::clone(&resource), Arc::clone(&context)).await.unwrap();
    }

    {
        let server = server.lock().unwrap();
        let status = &server.objects[CLUSTER]["status"];
        assert_eq!((&status["epoch"], &status["replicas"]), (&json!(1), &json!(5)), "{status}");
        assert_eq!(server.objects[BUDGET]["spec"]["minAvailable"], 4);
        assert_eq!(
            server.objects[GENESIS]["metadata"]["annotations"]["cretoai.io/validators"],
            "0,1,2,3,4"
        );
    }
    let published = events(&server).join("\n");
    assert!(published.contains("ValidatorsChanged: prod-4 becomes a validator"), "{published}");

    // An operator that remembers nothing follows the proofs from the genesis on.
    let context = self::context(&server, &nodes);
    scale(4, 3);
    for _ in 0..4 {
        reconcile(Arc::clone(&resource), Arc::clone(&context)).await.unwrap();
    }

    let server = server.lock().unwrap();
    let claim = "/api/v1/namespaces/apps/persistentvolumeclaims/data-prod-4";
    let labels = &server.objects[claim]["metadata"]["labels"];
    assert_eq!(labels["cretoai.io/retired-in-epoch"], "2", "{labels}");
    assert_eq!(server.objects[SET]["spec"]["replicas"], 4);
    assert_eq!(server.objects[CLUSTER]["status"]["epoch"], 2);
}

#[tokio::test]
async fn one_look_follows_all_epochs_since_the_genesis_and_the_next_goes_on_there() {
    let (server, nodes, resource, _) = settled().await;
    nodes.advance_epochs(40);

    let context = context(&server, &nodes);
    let (cluster_ref, observation, _) = planned(&context, &resource).await;

    assert_eq!(observation.view.epoch.unwrap().validators.epoch.0, 40);
    let known_epoch = context.states.epoch(&cluster_ref.uid).lock().unwrap().clone();
    assert_eq!(known_epoch.unwrap().validators.epoch.0, 40);
}

#[tokio::test]
async fn a_validator_of_an_epoch_that_no_node_has_proven_is_not_free_to_be_taken_away() {
    let (server, mut nodes, resource, _) = settled().await;
    nodes.rotate_first();

    for busy in [true, false] {
        nodes.busy = busy;
        let (_, _, plan) = planned(&context(&server, &nodes), &resource).await;
        let state = plan.assessment.participation.at(0).unwrap().state;
        assert_eq!(state.as_str(), if busy { "Unreachable" } else { "Validator" });
        assert!(!state.cannot_vote());
    }
}

#[tokio::test]
async fn a_volume_of_another_chain_is_named_whatever_epoch_that_chain_is_in() {
    let (server, mut nodes, resource, _) = settled().await;
    nodes.rotate_first();
    nodes.busy = true;
    nodes.chains.lock().unwrap().insert(0, "f00d".into());

    let (_, _, plan) = planned(&context(&server, &nodes), &resource).await;
    let member = plan.assessment.participation.at(0).unwrap();
    assert_eq!(member.state.as_str(), "Foreign", "{:?}", member.message);
}

#[tokio::test]
async fn an_order_that_waits_for_another_owner_is_told_with_the_number_of_signatures() {
    let (server, nodes, resource, context) = settled().await;
    nodes.add_second_owner();
    {
        let mut server = server.lock().unwrap();
        let object = server.objects.get_mut(CLUSTER).unwrap();
        object["spec"]["replicas"] = json!(5);
        object["metadata"]["generation"] = json!(2);
    }

    reconcile(Arc::clone(&resource), Arc::clone(&context)).await.unwrap();
    start_pod(&server, 4);
    for _ in 0..4 {
        reconcile(Arc::clone(&resource), Arc::clone(&context)).await.unwrap();
    }

    let status = server.lock().unwrap().objects[CLUSTER]["status"].clone();
    let conditions = status["conditions"].to_string();
    let expected = "admins: 1 of 2";
    assert!(conditions.contains("prod-4") && conditions.contains(expected), "{conditions}");
    assert_eq!(status["epoch"], 0);
    assert!(
        replaces_outdated_pod(&server, &resource, &context).await,
        "an order that is void holds it up"
    );
}

/// Removes prod-1 against a server that responds with `status`. Returns the request and the result.
async fn remove_pod(
    how: crate::cluster::plan::Removal,
    status: StatusCode,
    reason: &'static str,
) -> (Method, String, Value, Result<Option<Notice>, apply::StepError>) {
    let (service, mut handle) = tower_test::mock::pair::<Request<Body>, Response<Body>>();
    let server = tokio::spawn(async move {
        let (request, send) = handle.next_request().await.unwrap();
        let (parts, body) = request.into_parts();
        let body = serde_json::from_slice(&body.collect().await.unwrap().to_bytes()).unwrap();
        if status.is_success() {
            let done = json!({"kind": "Status", "apiVersion": "v1", "status": "Success"});
            send.send_response(json_response(status, &done));
        } else {
            send.send_response(failure(status, reason, "it would violate the disruption budget"));
        }
        (parts.method, parts.uri.path().to_string(), body)
    });

    let client = Client::new(service, "default");
    let world = crate::testing::World::new(json!({"replicas": 4}));
    let observation = Observation {
        control: None,
        view: world.view(),
        admin: None,
        nodes: None,
        clock: crate::clock::Clock::system(),
    };
    let pod = "prod-1".to_string();
    let uid = "pod-1".to_string();
    let step = Step::ReplacePod { ordinal: 1, pod, uid, how, reason: "a test", volume: None };

    let result = apply::apply(&client, &observation, &step).await;
    let (method, path, body) = server.await.unwrap();
    (method, path, body, result)
}

#[tokio::test]
async fn a_ready_pod_is_evicted_with_its_uid_as_a_precondition() {
    use crate::cluster::plan::Removal;
    let (method, path, body, result) = remove_pod(Removal::Evict, StatusCode::CREATED, "").await;
    assert_eq!(
        (method, path.as_str()),
        (Method::POST, "/api/v1/namespaces/apps/pods/prod-1/eviction")
    );
    assert_eq!(body["deleteOptions"]["preconditions"]["uid"], "pod-1", "{body}");
    assert_eq!(body["metadata"]["name"], "prod-1");
    assert_eq!(result.unwrap().unwrap().reason, "PodReplaced");

    let (method, path, body, result) = remove_pod(Removal::Delete, StatusCode::OK, "").await;
    assert_eq!((method, path.as_str()), (Method::DELETE, "/api/v1/namespaces/apps/pods/prod-1"));
    assert_eq!(body["preconditions"]["uid"], "pod-1", "{body}");
    assert!(result.is_ok());
}

#[tokio::test]
async fn an_eviction_that_the_disruption_budget_forbids_is_no_failure() {
    use crate::cluster::plan::Removal;
    let (.., result) =
        remove_pod(Removal::Evict, StatusCode::TOO_MANY_REQUESTS, "TooManyRequests").await;
    let error = result.unwrap_err();
    assert!(matches!(error, apply::StepError::Fenced { .. }), "{error}");
    assert!(
        error.to_string().contains("prod-1") && error.to_string().contains("budget"),
        "{error}"
    );

    let (.., result) = remove_pod(Removal::Evict, StatusCode::CONFLICT, "Conflict").await;
    assert_eq!(result.unwrap(), None, "another pod of this name by now");
}
