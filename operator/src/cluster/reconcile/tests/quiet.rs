//! Clusters at which nothing happens: what is read, written and told again.

use super::*;
use crate::cluster::context::WORKERS;

#[tokio::test]
async fn a_suspected_member_is_told_once() {
    let (server, resource) = begin();
    let (nodes, resource) = (Nodes::new(), Arc::new(resource));
    let context = context(&server, &nodes);
    first_passes(&server, &resource, &context, 2).await;
    assert!(!events(&server).join("\n").contains("MemberSuspected"));
    nodes.suspected.lock().unwrap().push("prod-2".into());
    for _ in 0..3 {
        reconcile(Arc::clone(&resource), Arc::clone(&context)).await.unwrap();
    }
    let told: Vec<String> = events(&server)
        .into_iter()
        .filter(|event| event.starts_with("MemberSuspected: prod-2 "))
        .collect();
    assert_eq!(told.len(), 1, "{told:?}");
    assert_eq!(server.lock().unwrap().objects[CLUSTER]["status"]["summary"]["suspected"], "prod-2");
}

#[tokio::test]
async fn ten_passes_over_a_quiet_cluster_write_nothing() {
    let (server, _, resource, context) = settled().await;
    for _ in 0..10 {
        reconcile(Arc::clone(&resource), Arc::clone(&context)).await.unwrap();
    }
    assert_eq!(server.lock().unwrap().writes(), []);
}

/// The number of requests to the API server in a pass. The operator knows the newest version of the
/// CretoCluster.
async fn requests(server: &Shared, resource: &CretoCluster, context: &Arc<Context>) -> usize {
    let mut known = resource.clone();
    let newest = server.lock().unwrap().objects[CLUSTER]["metadata"]["resourceVersion"].clone();
    known.metadata.resource_version = newest.as_str().map(Into::into);
    server.lock().unwrap().log.clear();
    let next = reconcile(Arc::new(known), Arc::clone(context)).await.unwrap();
    let requests = server.lock().unwrap().log.len();
    assert_eq!(next == Action::requeue(Timing::PRODUCTION.poll_idle), requests == 0);
    requests
}

#[tokio::test]
async fn a_cluster_at_rest_is_not_read_until_there_is_news() {
    let (server, nodes, resource, context) = settled().await;
    let pass = async || requests(&server, &resource, &context).await;
    // It is at rest after this pass, if it was not before.
    pass().await;
    assert_eq!((pass().await, pass().await), (0, 0));
    context.changes.record("apps", "prod");
    assert!(pass().await > 10, "a watch told of it");
    assert_eq!(pass().await, 0);
    server.lock().unwrap().objects.get_mut(CLUSTER).unwrap()["metadata"]["resourceVersion"] =
        json!("another");
    assert!(pass().await > 10, "the CretoCluster changed");
    assert_eq!(pass().await, 0);
    nodes.suspected.lock().unwrap().push("prod-2".into());
    assert!(pass().await > 10, "the nodes answer otherwise");
    assert!(pass().await > 10, "a member is suspected: nothing is well");
}

#[tokio::test]
async fn only_whole_passes_wait_for_their_turn() {
    let (server, _, resource, context) = settled().await;
    let pass = async || requests(&server, &resource, &context).await;
    pass().await;
    let workers = context.workers.acquire_many(WORKERS).await.unwrap();
    assert_eq!(pass().await, 0, "a cluster at rest is looked at");
    context.changes.record("apps", "prod");
    let waits = tokio::time::timeout(Duration::from_millis(50), pass()).await;
    assert!(waits.is_err());
    drop(workers);
    assert!(pass().await > 10);
    context.changes.record("apps", "prod");
    context.workers.close();
    let next = reconcile(Arc::clone(&resource), Arc::clone(&context)).await.unwrap();
    assert_eq!(
        next,
        Action::requeue(Timing::PRODUCTION.reconcile),
        "an operator that stops begins nothing"
    );
}

/// Earlier operators noted no image on the genesis.
#[tokio::test]
async fn an_upgrade_of_the_operator_writes_a_note_on_the_genesis_and_nothing_else() {
    let (server, nodes, resource, _) = settled().await;
    let note = "cretoai.io/image";
    let image = {
        let mut server = server.lock().unwrap();
        let metadata = &mut server.objects.get_mut(GENESIS).unwrap()["metadata"];
        metadata["annotations"].as_object_mut().unwrap().remove(note).unwrap()
    };
    let newer = context(&server, &nodes);
    for _ in 0..3 {
        reconcile(Arc::clone(&resource), Arc::clone(&newer)).await.unwrap();
    }
    let server = server.lock().unwrap();
    assert_eq!(server.writes(), [(Method::PATCH, GENESIS.to_string())], "no pod is restarted");
    assert_eq!(server.objects[GENESIS]["metadata"]["annotations"][note], image);
}

#[tokio::test]
async fn an_operator_that_was_started_again_writes_nothing_either() {
    let (server, nodes, resource, _) = settled().await;
    let fresh = context(&server, &nodes);
    for _ in 0..3 {
        reconcile(Arc::clone(&resource), Arc::clone(&fresh)).await.unwrap();
    }
    assert_eq!(server.lock().unwrap().writes(), []);
}
