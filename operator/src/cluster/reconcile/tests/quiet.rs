//! Tests that an idle cluster causes no reads, writes or repeated Events.

use super::*;
use crate::{cluster::context::WORKERS, timing::Timing};

#[tokio::test]
async fn a_suspected_member_is_told_once() {
    let (server, resource) = begin();
    let nodes = Nodes::new();
    let resource = Arc::new(resource);
    let context = context(&server, &nodes);
    first_reconciles(&server, &resource, &context, 2).await;
    assert!(!events(&server).join("\n").contains("MemberSuspected"));

    nodes.suspected.lock().unwrap().push("prod-2".into());
    for _ in 0..3 {
        reconcile(Arc::clone(&resource), Arc::clone(&context)).await.unwrap();
    }

    let published: Vec<String> = events(&server)
        .into_iter()
        .filter(|event| event.starts_with("MemberSuspected: prod-2 "))
        .collect();
    assert_eq!(published.len(), 1, "{published:?}");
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

/// Reconciles with a cache that has the newest version of the CretoCluster. Returns the number of
/// requests to the API server.
async fn requests(server: &Shared, resource: &CretoCluster, context: &Arc<Context>) -> usize {
    let mut cached = resource.clone();
    let newest = server.lock().unwrap().objects[CLUSTER]["metadata"]["resourceVersion"].clone();
    cached.metadata.resource_version = newest.as_str().map(Into::into);
    server.lock().unwrap().log.clear();

    let next = reconcile(Arc::new(cached), Arc::clone(context)).await.unwrap();
    let requests = server.lock().unwrap().log.len();
    assert_eq!(next == Action::requeue(Timing::PRODUCTION.poll_idle), requests == 0);
    requests
}

#[tokio::test]
async fn a_cluster_at_rest_is_not_read_until_there_is_news() {
    let (server, nodes, resource, context) = settled().await;
    let count_requests = async || requests(&server, &resource, &context).await;

    // The cluster is idle after this reconcile, if it was not before.
    count_requests().await;
    assert_eq!((count_requests().await, count_requests().await), (0, 0));

    context.changes.record("apps", "prod");
    assert!(count_requests().await > 10, "a watch told of it");
    assert_eq!(count_requests().await, 0);

    server.lock().unwrap().objects.get_mut(CLUSTER).unwrap()["metadata"]["resourceVersion"] =
        json!("another");
    assert!(count_requests().await > 10, "the CretoCluster changed");
    assert_eq!(count_requests().await, 0);

    nodes.suspected.lock().unwrap().push("prod-2".into());
    assert!(count_requests().await > 10, "the nodes answer otherwise");
    assert!(count_requests().await > 10, "a member is suspected: nothing is well");
}

#[tokio::test]
async fn only_whole_passes_wait_for_their_turn() {
    let (server, _, resource, context) = settled().await;
    let count_requests = async || requests(&server, &resource, &context).await;
    count_requests().await;

    let workers = context.workers.acquire_many(WORKERS).await.unwrap();
    assert_eq!(count_requests().await, 0, "a cluster at rest is looked at");
    context.changes.record("apps", "prod");
    let attempt = tokio::time::timeout(Duration::from_millis(50), count_requests()).await;
    assert!(attempt.is_err());
    drop(workers);
    assert!(count_requests().await > 10);

    context.changes.record("apps", "prod");
    context.workers.close();
    let next = reconcile(Arc::clone(&resource), Arc::clone(&context)).await.unwrap();
    assert_eq!(
        next,
        Action::requeue(Timing::PRODUCTION.reconcile),
        "an operator that stops begins nothing"
    );
}

/// Earlier operators recorded no image on the genesis.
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
