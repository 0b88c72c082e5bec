//! Tests how a reconcile treats what else is in the Kubernetes cluster: foreign pods, hosts and
//! other operators.

use super::*;
use crate::cluster::{
    apply, observe::observe, plan::Step, reconcile::read::reload, view::GenesisConfigMap,
};

fn condition_of(server: &Shared, kind: &str) -> (String, String) {
    let status = server.lock().unwrap().objects[CLUSTER]["status"].clone();
    let status: CretoClusterStatus = serde_json::from_value(status).unwrap();
    let found = status::find(&status.conditions, kind).unwrap();
    (found.reason.clone(), found.message.clone())
}

/// Runs a full reconcile, as after a watch event.
async fn full_reconcile(resource: &Arc<CretoCluster>, context: &Arc<Context>) {
    context.changes.record("apps", "prod");
    reconcile(Arc::clone(resource), Arc::clone(context)).await.unwrap();
}

#[tokio::test]
async fn foreign_pod_is_named_and_never_stands_in_for_a_validator() {
    let (server, _, resource, context) = settled().await;
    let names = crate::names::Names::new("apps", "prod");
    for (labels, min_available) in [(names.selector(), 3), (names.labels(), 4)] {
        let pod = json!({
            "metadata": { "name": "debug", "uid": "debug", "labels": labels },
            "status": { "conditions": [{ "type": "Ready", "status": "True" }] },
        });
        server.lock().unwrap().objects.insert("/api/v1/namespaces/apps/pods/debug".into(), pod);
        full_reconcile(&resource, &context).await;
        let (reason, message) = condition_of(&server, condition::DEGRADED);
        assert!(reason == "ForeignPods" && message.contains("debug"), "{message}");
        assert_eq!(server.lock().unwrap().objects[BUDGET]["spec"]["minAvailable"], min_available);
    }

    assert_eq!(events(&server).iter().filter(|event| event.starts_with("ForeignPods")).count(), 1);
    let objects = &server.lock().unwrap().objects;
    let service = &objects[API]["spec"];
    let narrow = json!(names.retained_labels());
    assert_eq!(objects[BUDGET]["spec"]["selector"]["matchLabels"], narrow);
    assert_eq!(
        (&service["selector"], &service["ports"][0]["targetPort"]),
        (&narrow, &json!("api"))
    );
}

#[tokio::test]
async fn zones_are_read_from_the_hosts() {
    let (server, _, resource, context) = settled().await;
    for (ordinal, zone) in ["a", "b", "c", "a"].into_iter().enumerate() {
        let objects = &mut server.lock().unwrap().objects;
        let host = format!("host-{ordinal}");
        let pod = objects.get_mut(&format!("/api/v1/namespaces/apps/pods/prod-{ordinal}")).unwrap();
        pod["spec"] = json!({ "nodeName": host, "containers": [] });
        let labels = json!({ crate::names::ZONE: zone });
        objects
            .insert(format!("/api/v1/nodes/{host}"), json!({ "metadata": { "labels": labels } }));
    }

    full_reconcile(&resource, &context).await;
    assert_eq!(condition_of(&server, condition::FAILURE_DOMAINS).0, "ZonesShared");
}

#[tokio::test]
async fn second_operator_is_named_in_an_event() {
    let (server, nodes, resource, _) = settled().await;
    let mut other = Arc::into_inner(context(&server, &nodes)).unwrap();
    other.settings.operator_namespace = "team".into();

    full_reconcile(&resource, &Arc::new(other)).await;

    let events = events(&server);
    let event = events.iter().find(|event| event.starts_with("OperatorConflict")).unwrap();
    assert!(
        event.contains("namespace team") && event.contains("namespace creto-system"),
        "{event}"
    );
}

#[tokio::test]
async fn hibernating_cluster_is_exported_for_the_alert_rules() {
    let (server, _, resource, context) = settled().await;
    for hibernate in [true, false] {
        server.lock().unwrap().objects.get_mut(CLUSTER).unwrap()["spec"]["hibernate"] =
            json!(hibernate);
        full_reconcile(&resource, &context).await;
        context.states.count(&context.metrics);
        let series =
            r#"creto_operator_cluster_hibernated{cluster_name="prod",cluster_namespace="apps"} 1"#;
        assert_eq!(context.metrics.text().unwrap().contains(series), hibernate);
    }
}

#[tokio::test]
async fn restored_genesis_records_the_request() {
    let (server, _, resource, context) = settled().await;
    let cluster_ref = ClusterRef::of(&resource.metadata);
    let mut cluster = reload(&context, &cluster_ref).await.unwrap().unwrap();
    let recovery = json!({ "recovery": { "backup": "nightly", "sequence": 9 } });
    cluster.spec.bootstrap = serde_json::from_value(recovery).unwrap();
    cluster.status.bootstrapped = false;
    let backup = json!({
        "apiVersion": "cretoai.io/v1alpha1", "kind": "CretoBackup", "metadata": {},
        "spec": { "cluster": "old" }, "status": { "id": "monday" },
    });
    let path = "/apis/cretoai.io/v1alpha1/namespaces/apps/cretobackups/nightly";
    server.lock().unwrap().objects.insert(path.into(), backup);

    let known_epoch = context.states.epoch(&cluster_ref.uid);
    let observe_cluster = || {
        observe(
            &context.client,
            context.connector.as_ref(),
            &context.clock,
            cluster.clone(),
            &known_epoch,
        )
    };

    let mut observation = observe_cluster().await.unwrap();
    let found = std::mem::replace(&mut observation.view.genesis, GenesisConfigMap::Missing);
    let GenesisConfigMap::Present { genesis, .. } = found else { panic!("{found:?}") };
    server.lock().unwrap().objects.remove(GENESIS);
    let step = Step::CreateGenesis(Box::new(genesis.genesis.clone()));

    apply::apply(&context.client, &observation, &step).await.unwrap();
    let recorded = observe_cluster().await.unwrap().view.restored_from.unwrap();
    assert_eq!(recorded, r#"{"backup":"nightly","id":"monday","sequence":9}"#);
}
