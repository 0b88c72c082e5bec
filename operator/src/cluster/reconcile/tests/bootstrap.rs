//! Tests the bootstrap: from a new CretoCluster to a running chain, and what is left if it fails.
//!
//! The operator attests each pod, and then writes the genesis, the signed document that names the
//! first validators and starts the chain.

use super::*;

/// Returns how many objects were created in a collection.
fn creations(server: &Shared, collection: &str) -> usize {
    server
        .lock()
        .unwrap()
        .log
        .iter()
        .filter(|(method, path)| *method == Method::POST && path.ends_with(collection))
        .count()
}

#[tokio::test]
async fn from_apply_to_a_live_chain_and_back_from_a_hand_edit() {
    let (server, resource) = begin();
    let nodes = Nodes::new();
    let resource = Arc::new(resource);
    let context = context(&server, &nodes);

    reconcile(Arc::clone(&resource), Arc::clone(&context)).await.unwrap();
    {
        let server = server.lock().unwrap();
        assert_eq!(server.objects[SECRET]["immutable"], true);
        assert!(server.objects.contains_key("/apis/apps/v1/namespaces/apps/statefulsets/prod"));
        assert!(!server.objects.contains_key(GENESIS));
        let status = &server.objects[CLUSTER]["status"];
        assert_eq!(status["bootstrapped"], false);
        assert!(status["summary"]["status"].as_str().unwrap().contains("prod-0"), "{status}");
    }

    start_pods(&server);
    for _ in 0..2 {
        reconcile(Arc::clone(&resource), Arc::clone(&context)).await.unwrap();
    }
    {
        let server = server.lock().unwrap();
        let status = &server.objects[CLUSTER]["status"];
        assert_eq!(status["summary"]["nodes"], "4/4", "{status}");
        assert_eq!(status["bootstrapped"], true);
        assert_eq!(status["sequence"], 5);
        assert_eq!(server.objects[GENESIS]["immutable"], true);
    }
    assert_eq!(
        (creations(&server, "/secrets"), creations(&server, "/configmaps")),
        (2, 2),
        "admin key, control key, node.toml and genesis: made once"
    );
    let published = events(&server).join("\n");
    assert!(
        published.contains("AdminKeyCreated")
            && published.contains("GenesisCreated")
            && published.contains("QuorumAvailable"),
        "{published}"
    );

    server.lock().unwrap().objects.get_mut(API).unwrap()["spec"]["ports"][0]["port"] = json!(81);
    reconcile(Arc::clone(&resource), Arc::clone(&context)).await.unwrap();
    assert_eq!(server.lock().unwrap().objects[API]["spec"]["ports"][0]["port"], 8080);
    let published = events(&server).join("\n");
    let edit = "prod-api was edited manually (spec.ports[0].port is 81 instead of 8080)";
    assert!(published.contains(&format!("DriftRepaired: Service {edit}")), "{published}");
}

#[tokio::test]
async fn a_pod_that_no_datagram_reaches_is_named_and_the_chain_is_born() {
    let (server, resource) = begin();
    let nodes = Nodes { deaf: Some(3), ..Nodes::new() };
    let context = context(&server, &nodes);
    let resource = Arc::new(resource);

    first_reconciles(&server, &resource, &context, 2).await;

    let server = server.lock().unwrap();
    assert!(server.objects.contains_key(GENESIS));
    let conditions = server.objects[CLUSTER]["status"]["conditions"].as_array().unwrap();
    let preflight =
        conditions.iter().find(|condition| condition["type"] == "PreflightPassed").unwrap();
    assert_eq!(preflight["status"], "False");
    assert_eq!(preflight["reason"], "DatagramsLost");
    let pairs = "prod-0 and prod-3, prod-1 and prod-3, prod-2 and prod-3: no UDP passes";
    assert!(preflight["message"].as_str().unwrap().starts_with(pairs), "{preflight}");
}

#[tokio::test]
async fn a_pod_that_shows_the_token_of_another_never_becomes_a_validator() {
    let (server, resource) = begin();
    let nodes = Nodes { posing_as: Some(2), ..Nodes::new() };
    let context = context(&server, &nodes);
    let resource = Arc::new(resource);

    first_reconciles(&server, &resource, &context, 3).await;

    let server = server.lock().unwrap();
    assert!(!server.objects.contains_key(GENESIS));
    let message = server.objects[CLUSTER]["status"]["summary"]["status"].as_str().unwrap();
    assert!(message.contains("prod-3") && message.contains("pod-name"), "{message}");
}

#[tokio::test]
async fn two_pods_with_one_key_are_named_and_no_chain_is_born() {
    let (server, resource) = begin();
    let mut nodes = Nodes::new();
    nodes.keys[1] = nodes.keys[0].clone();
    let context = context(&server, &nodes);
    let resource = Arc::new(resource);

    first_reconciles(&server, &resource, &context, 3).await;

    let server = server.lock().unwrap();
    assert!(!server.objects.contains_key(GENESIS), "it could never be changed");
    let message = server.objects[CLUSTER]["status"]["conditions"].to_string();
    assert!(message.contains("prod-1") && message.contains("used twice"), "{message}");
}

#[tokio::test]
async fn a_chain_that_never_was_leaves_nothing_behind_and_one_that_is_keeps_its_data() {
    let (server, resource) = begin();
    let nodes = Nodes::new();
    let resource = Arc::new(resource);
    let context = context(&server, &nodes);
    const CLAIM: &str = "/api/v1/namespaces/apps/persistentvolumeclaims/data-prod-0";
    let owners = |path: &str| {
        let server = server.lock().unwrap();
        server.objects[path]["metadata"]["ownerReferences"].as_array().map_or(0, Vec::len)
    };

    let impostors = Nodes { posing_as: Some(2), ..nodes.clone() };
    let unattested = self::context(&server, &impostors);
    reconcile(Arc::clone(&resource), Arc::clone(&unattested)).await.unwrap();
    assert_eq!(owners(SECRET), 1);
    start_pods(&server);
    reconcile(Arc::clone(&resource), unattested).await.unwrap();
    assert_eq!((owners(SECRET), owners(CLAIM)), (1, 1), "until birth they go with it");

    for _ in 0..3 {
        reconcile(Arc::clone(&resource), Arc::clone(&context)).await.unwrap();
    }
    assert_eq!((owners(SECRET), owners(GENESIS), owners(CLAIM)), (0, 0, 0), "Retain");
    // No node had the genesis before its volume was released.
    let server = server.lock().unwrap();
    assert_eq!(server.objects[CLUSTER]["status"]["bootstrapped"], true);
}

#[tokio::test]
async fn a_deleted_resource_is_left_alone() {
    let (server, mut resource) = begin();
    resource.metadata.deletion_timestamp =
        Some(k8s_openapi::apimachinery::pkg::apis::meta::v1::Time(Timestamp::now()));
    server.lock().unwrap().objects.insert(CLUSTER.into(), serde_json::to_value(&resource).unwrap());
    let context = context(&server, &Nodes::new());

    let next = reconcile(Arc::new(resource), context).await.unwrap();
    assert!(server.lock().unwrap().log.iter().all(|(method, _)| *method == Method::GET));
    // A finalizer may hold it for hours, and there may be no other cluster.
    assert_eq!(next, Action::requeue(SLOW_REQUEUE));
    assert!(SLOW_REQUEUE < crate::health::LONGEST_SILENCE);
}
