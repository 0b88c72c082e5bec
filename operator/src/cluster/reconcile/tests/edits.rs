//! Tests objects of the operator that people or admission webhooks edit, delete or replace.
//!
//! One of them is the ConfigMap with the genesis, the signed document that started the chain.

use super::*;

#[tokio::test]
async fn a_genesis_that_was_deleted_under_a_living_chain_is_made_again_as_the_nodes_hold_it() {
    let (server, nodes, resource, context) = settled().await;
    let before = server.lock().unwrap().objects.remove(GENESIS).unwrap();

    reconcile(Arc::clone(&resource), Arc::clone(&context)).await.unwrap();
    {
        let server = server.lock().unwrap();
        let after = &server.objects[GENESIS];
        assert_eq!(after["binaryData"], before["binaryData"]);
        let uid =
            |object: &Value| object["metadata"]["annotations"]["cretoai.io/cluster-uid"].clone();
        assert_eq!(uid(after), uid(&before));
        assert_eq!(server.objects[CLUSTER]["status"]["summary"]["nodes"], "4/4");
    }
    assert!(events(&server).join("\n").contains("GenesisRestored"));

    // The genesis of another chain is not accepted.
    server.lock().unwrap().objects.remove(GENESIS).unwrap();
    nodes.genesis.lock().unwrap().as_mut().unwrap().genesis.created_ms += 1;
    reconcile(resource, context).await.unwrap();
    let server = server.lock().unwrap();
    assert!(!server.objects.contains_key(GENESIS));
    let summary = server.objects[CLUSTER]["status"]["summary"]["status"].as_str().unwrap();
    assert!(summary.contains("no node can supply it"), "{summary}");
}

#[tokio::test]
async fn a_genesis_that_somebody_edits_or_deletes_hides_no_chain() {
    let (server, _, resource, context) = settled().await;
    {
        let mut server = server.lock().unwrap();
        let metadata = &mut server.objects.get_mut(GENESIS).unwrap()["metadata"];
        metadata["annotations"] = json!({});
        // A finalizer keeps it from going.
        metadata["deletionTimestamp"] = json!("2026-01-01T00:00:00Z");
    }

    reconcile(resource, context).await.unwrap();

    let server = server.lock().unwrap();
    let status = &server.objects[CLUSTER]["status"];
    assert_eq!(status["summary"]["nodes"], "4/4", "{status}");
    assert_eq!(status["conditions"][0]["status"], "True", "it is ready");
}

#[tokio::test]
async fn a_note_on_the_genesis_that_somebody_edits_replaces_no_pod() {
    let (server, _, resource, context) = settled().await;
    {
        let mut server = server.lock().unwrap();
        let metadata = &mut server.objects.get_mut(GENESIS).unwrap()["metadata"];
        let uid = &mut metadata["annotations"]["cretoai.io/cluster-uid"];
        assert_eq!(*uid, "uid-1");
        *uid = json!("another");
    }

    reconcile(resource, context).await.unwrap();
    assert_eq!(server.lock().unwrap().writes(), [], "the template of the pods stays as it is");
}

#[tokio::test]
async fn a_secret_that_takes_the_place_of_the_gateways_key_is_told() {
    let (server, _, resource, context) = settled().await;
    {
        let objects = &mut server.lock().unwrap().objects;
        let metadata = json!({"name": "prod-gateway-key"});
        let secret = json!({"apiVersion": "v1", "kind": "Secret", "metadata": metadata});
        objects.insert("/api/v1/namespaces/apps/secrets/prod-gateway-key".into(), secret);
        objects.get_mut(CLUSTER).unwrap()["spec"]["api"] = json!({});
    }

    reconcile(resource, context).await.unwrap();

    let conditions = server.lock().unwrap().objects[CLUSTER]["status"]["conditions"].to_string();
    assert!(conditions.contains("Secret prod-gateway-key exists but holds no key"), "{conditions}");
}

#[tokio::test]
async fn what_was_added_by_hand_is_put_back_with_an_event() {
    for (path, pointer, value, sentence) in [
        (API, "/spec/selector/x", json!("y"), "spec.selector.x was added"),
        (
            POLICY,
            "/spec/ingress/0/from/0/namespaceSelector",
            json!({}),
            "spec.ingress[0].from[0].namespaceSelector was added",
        ),
        (
            BUDGET,
            "/spec/selector/matchLabels/x",
            json!("y"),
            "spec.selector.matchLabels.x was added",
        ),
        (
            SET,
            "/spec/template/spec/hostNetwork",
            json!(true),
            "spec.template.spec.hostNetwork was added",
        ),
    ] {
        let (server, _, resource, context) = settled().await;
        let before = server.lock().unwrap().objects[path].clone();
        {
            let mut server = server.lock().unwrap();
            let mut object = before.clone();
            let (parent, field) = pointer.rsplit_once('/').unwrap();
            object.pointer_mut(parent).unwrap()[field] = value;
            server.store(path, object);
            // The StatefulSet controller has seen the edit, and would roll it out.
        }

        reconcile(Arc::clone(&resource), Arc::clone(&context)).await.unwrap();
        {
            let server = server.lock().unwrap();
            assert_eq!(server.objects[path]["spec"], before["spec"], "{pointer}");
            assert!(
                server.log.iter().all(|(method, path)| *method != Method::DELETE
                    && !path.ends_with("/eviction")),
                "an edit by hand is never rolled out: {pointer}"
            );
        }
        let published = events(&server).join("\n");
        assert!(
            published.contains("DriftRepaired") && published.contains(sentence),
            "{sentence}: {published}"
        );
    }
}

#[tokio::test]
async fn an_edit_of_the_template_is_never_rolled_out_although_it_cannot_be_put_back() {
    let (server, _, resource, context) = settled().await;
    {
        let mut server = server.lock().unwrap();
        let mut set = server.objects[SET].clone();
        set["spec"]["template"]["spec"]["hostNetwork"] = json!(true);
        server.store(SET, set);
        server.refuse = Some("/statefulsets/".into());
    }

    for _ in 0..3 {
        reconcile(Arc::clone(&resource), Arc::clone(&context)).await.unwrap();
    }

    let server = server.lock().unwrap();
    assert_eq!(server.objects[SET]["status"]["updateRevision"], "edited");
    let disturbed = server
        .log
        .iter()
        .any(|(method, path)| *method == Method::DELETE || path.ends_with("/eviction"));
    assert!(!disturbed, "{:?}", server.log);
}

#[tokio::test]
async fn what_admission_makes_of_our_objects_stays_and_wedges_nothing() {
    fn mirror(path: &str, object: &mut Value) {
        if path.contains("/statefulsets/") {
            object["spec"]["template"]["spec"]["containers"][0]["image"] = json!("mirror/node:1");
            object["spec"]["template"]["spec"]["tolerations"] = json!([{"key": "injected"}]);
        }
    }

    let (server, resource) = begin();
    server.lock().unwrap().admission = Some(mirror);
    let nodes = Nodes::new();
    let resource = Arc::new(resource);
    let context = context(&server, &nodes);

    first_reconciles(&server, &resource, &context, 3).await;
    let published = events(&server);
    let count = |reason: &str| published.iter().filter(|event| event.starts_with(reason)).count();
    assert_eq!((count("ChangedOnAdmission"), count("DriftRepaired")), (1, 0), "{published:?}");
    {
        let mut server = server.lock().unwrap();
        assert!(server.objects.contains_key(GENESIS), "the chain is born anyway");
        server.log.clear();
    }

    for _ in 0..5 {
        reconcile(Arc::clone(&resource), Arc::clone(&context)).await.unwrap();
    }
    assert_eq!(server.lock().unwrap().writes(), []);
}

#[tokio::test]
async fn a_label_of_ours_that_admission_changes_stays_and_wedges_nothing() {
    fn relabel(path: &str, object: &mut Value) {
        if path.contains("/statefulsets/") {
            object["metadata"]["labels"]["app.kubernetes.io/instance"] = json!("platform");
        }
    }

    let (server, resource) = begin();
    server.lock().unwrap().admission = Some(relabel);
    let nodes = Nodes::new();
    let resource = Arc::new(resource);
    let context = context(&server, &nodes);

    first_reconciles(&server, &resource, &context, 3).await;
    let published = events(&server).join("\n");
    let change = "metadata.labels.app.kubernetes.io/instance is \"platform\" instead of \"prod\"";
    assert!(published.contains("ChangedOnAdmission") && published.contains(change), "{published}");
    {
        let mut server = server.lock().unwrap();
        assert!(server.objects.contains_key(GENESIS), "the chain is born anyway");
        server.log.clear();
    }

    for _ in 0..5 {
        reconcile(Arc::clone(&resource), Arc::clone(&context)).await.unwrap();
    }
    {
        let mut server = server.lock().unwrap();
        assert_eq!(server.writes(), []);
        let cluster = server.objects.get_mut(CLUSTER).unwrap();
        cluster["spec"]["image"] = json!("node:2");
        cluster["metadata"]["generation"] = json!(2);
    }

    reconcile(resource, context).await.unwrap();
    let set = server.lock().unwrap().objects[SET].clone();
    let image = &set["spec"]["template"]["spec"]["containers"][0]["image"];
    assert_eq!(image, "node:2", "a change of the spec arrives");
}

#[tokio::test]
async fn a_container_that_admission_puts_before_the_node_is_not_taken_for_it() {
    fn add_proxy(path: &str, object: &mut Value) {
        if path.contains("/statefulsets/") {
            let pod = &mut object["spec"]["template"]["spec"];
            let containers = pod["containers"].as_array_mut().unwrap();
            if containers[0]["name"] != "proxy" {
                containers.insert(0, json!({ "name": "proxy", "image": "proxy:1" }));
            }
        }
    }

    let (server, resource) = begin();
    server.lock().unwrap().admission = Some(add_proxy);
    let nodes = Nodes::new();
    let resource = Arc::new(resource);
    let context = context(&server, &nodes);

    first_reconciles(&server, &resource, &context, 3).await;
    let status = server.lock().unwrap().objects[CLUSTER]["status"].clone();
    assert_eq!(status["summary"]["nodes"], "4/4", "{status}");
    assert_eq!(status["image"], settings().node_image, "a cluster that names none keeps it");
}
