//! Objects that the spec may ask for: monitoring, a route, and the schedule of backups.

use super::*;

/// Sets a field of the spec, makes a pass, and returns a condition.
async fn set(
    (server, resource, context): (&Shared, &Arc<CretoCluster>, &Arc<Context>),
    field: &str,
    value: Value,
    condition: &str,
) -> Value {
    server.lock().unwrap().objects.get_mut(CLUSTER).unwrap()["spec"][field] = value;
    server.lock().unwrap().log.clear();
    reconcile(Arc::clone(resource), Arc::clone(context)).await.unwrap();
    let status = server.lock().unwrap().objects[CLUSTER]["status"].clone();
    let conditions = status["conditions"].as_array().unwrap().clone();
    conditions.into_iter().find(|one| one["type"] == condition).unwrap()
}

#[tokio::test]
async fn monitoring_is_made_where_the_api_is_and_removed_when_it_is_switched_off() {
    let folder = format!("{MONITORING}/namespaces/apps");
    let monitor = format!("{folder}/servicemonitors/prod-nodes");
    let (server, _, resource, context) = settled().await;
    let pass = async |ask: Value| {
        set((&server, &resource, &context), "monitoring", ask, "Monitored").await
    };
    let on = json!({"serviceMonitor": true, "prometheusRule": true});
    let told = pass(on.clone()).await;
    assert_eq!(told["reason"], "MonitoringUnavailable", "{told}");
    assert!(told["message"].as_str().unwrap().contains("install the Prometheus Operator"));

    bring(&server, MONITORING);
    assert_eq!(pass(on.clone()).await["status"], "True");
    assert!(server.lock().unwrap().objects.contains_key(&monitor));
    pass(on.clone()).await;
    let writes = server.lock().unwrap().writes();
    assert!(writes.iter().all(|(_, path)| !path.starts_with(MONITORING)), "{writes:?}");

    assert_eq!(pass(json!({"prometheusRule": true})).await["status"], "True");
    assert!(!server.lock().unwrap().objects.contains_key(&monitor), "switched off");
    assert!(server.lock().unwrap().objects.keys().any(|path| path.contains("prometheusrules")));

    // Somebody else's of the name is left alone, and the chain with it.
    server
        .lock()
        .unwrap()
        .objects
        .insert(monitor.clone(), json!({"metadata": {"name": "prod-nodes"}}));
    let told = pass(on).await;
    assert!(
        told["message"].as_str().unwrap().contains("does not belong to this CretoCluster"),
        "{told}"
    );
    assert_eq!(
        server.lock().unwrap().objects[&monitor],
        json!({"metadata": {"name": "prod-nodes"}})
    );
    assert_eq!(
        server.lock().unwrap().objects[CLUSTER]["status"]["conditions"][0]["status"],
        "True"
    );
}

#[tokio::test]
async fn monitoring_that_the_api_server_refuses_is_not_called_there() {
    let (server, _, resource, context) = settled().await;
    bring(&server, MONITORING);
    server.lock().unwrap().refuse = Some("/prometheusrules".into());
    let ask = json!({"serviceMonitor": true, "prometheusRule": true});
    let told = set((&server, &resource, &context), "monitoring", ask, "Monitored").await;
    assert_eq!(told["reason"], "MonitoringUnavailable", "{told}");
    let message = told["message"].as_str().unwrap();
    assert!(message.starts_with("PrometheusRule prod-nodes does not exist"), "{message}");
}

#[tokio::test]
async fn a_route_is_made_where_the_api_is_and_removed_when_it_is_switched_off() {
    const DEPLOYMENT: &str = "/apis/apps/v1/namespaces/apps/deployments/prod-api";
    let route = format!("{ROUTES}/namespaces/apps/httproutes/prod-api");
    let (server, _, resource, context) = settled().await;
    let pass =
        async |api: &Value| set((&server, &resource, &context), "api", api.clone(), "Routed").await;
    let there = || server.lock().unwrap().objects.get(&route).cloned();
    let answer = |accepted: &str, message: &str| {
        let condition = json!({
            "type": "Accepted", "status": accepted, "reason": "x", "message": message,
            "lastTransitionTime": "2026-01-01T00:00:00Z",
        });
        let parent = json!({ "parentRef": { "name": "public" }, "conditions": [condition] });
        let mut server = server.lock().unwrap();
        server.objects.get_mut(&route).unwrap()["status"] = json!({ "parents": [parent] });
    };
    let off = json!({ "tokens": { "secretName": "tokens" } });
    let mut on = off.clone();
    on["service"] = json!({ "route": { "parentRefs": [{ "name": "public" }] } });
    let told = pass(&on).await;
    assert_eq!(told["reason"], "RouteUnavailable", "{told}");
    assert!(told["message"].as_str().unwrap().contains("install the Gateway API"), "{told}");

    bring(&server, ROUTES);
    pass(&on).await;
    assert_eq!(there(), None, "no pod of the gateway is ready");
    server.lock().unwrap().objects.get_mut(DEPLOYMENT).unwrap()["status"] =
        json!({ "replicas": 2, "updatedReplicas": 2, "readyReplicas": 2 });
    pass(&on).await;
    answer("True", "");
    assert_eq!(pass(&on).await["status"], "True");
    let writes = server.lock().unwrap().writes();
    assert!(writes.iter().all(|(_, path)| !path.starts_with(ROUTES)), "{writes:?}");

    answer("False", "no listener takes it");
    let told = pass(&on).await;
    assert!(told["message"].as_str().unwrap().contains("no listener takes it"), "{told}");
    server.lock().unwrap().objects.get_mut(&route).unwrap()["spec"]["rules"] = json!([]);
    pass(&on).await;
    assert_eq!(there().unwrap()["spec"]["rules"][0]["backendRefs"][0]["port"], 8080, "put back");

    assert_eq!(pass(&off).await["reason"], "NotAsked");
    assert_eq!(there(), None, "switched off");

    // Somebody else's of the name is left alone.
    let foreign = json!({ "metadata": { "name": "prod-api" } });
    server.lock().unwrap().objects.insert(route.clone(), foreign.clone());
    let told = pass(&on).await;
    let words = "HTTPRoute prod-api exists but does not belong to this CretoCluster";
    assert!(told["message"].as_str().unwrap().contains(words), "{told}");
    assert_eq!(there(), Some(foreign));
}

#[tokio::test]
async fn a_gateway_whose_pods_do_not_start_is_not_called_rolled_out() {
    let (server, _, resource, context) = settled().await;
    let waits = json!({ "reason": "ImagePullBackOff", "message": "no such image" });
    let pod = json!({
        "metadata": { "name": "prod-api-x" },
        "status": { "containerStatuses": [{ "name": "api", "state": { "waiting": waits } }] },
    });
    server.lock().unwrap().objects.insert("/api/v1/namespaces/apps/pods/prod-api-x".into(), pod);
    let told = set((&server, &resource, &context), "api", json!({}), "Reconciling").await;
    let message = told["message"].as_str().unwrap();
    assert_eq!(told["status"], "True", "{told}");
    assert!(message.starts_with("0 of 2 pods of the gateway are ready: prod-api-x"), "{message}");
    assert!(message.contains("no such image"), "{message}");
}

#[tokio::test]
async fn no_pod_of_a_schedule_gets_the_rights_of_somebody_else() {
    const JOB: &str = "/apis/batch/v1/namespaces/apps/cronjobs/prod-backup";
    const RBAC_PATH: &str = "/apis/rbac.authorization.k8s.io/v1/namespaces/apps";
    let (server, _, resource, context) = settled().await;
    let folder = CLUSTER.replace("cretoclusters/prod", "cretobackups");
    let other = json!({ "metadata": { "name": "other" } });
    server.lock().unwrap().objects.insert(format!("{folder}/other"), other);
    let backup = json!({
        "schedule": "0 2 * * *",
        "destination": { "s3": { "bucket": "chains", "credentialsSecret": "bucket" } },
    });
    let pass = async || {
        context.checks.invalidate_backups("uid-1");
        set((&server, &resource, &context), "backup", backup.clone(), "BackupHealthy").await
    };
    for (kind, path) in [
        ("ServiceAccount", "/api/v1/namespaces/apps/serviceaccounts/prod-backup".to_owned()),
        ("Role", format!("{RBAC_PATH}/roles/prod-backup")),
        ("RoleBinding", format!("{RBAC_PATH}/rolebindings/prod-backup")),
    ] {
        assert_eq!(pass().await["reason"], "NotDueYet");
        assert!(server.lock().unwrap().objects.contains_key(JOB));
        let theirs = json!({ "metadata": { "name": "prod-backup" } });
        server.lock().unwrap().objects.insert(path.clone(), theirs.clone());
        let told = pass().await;
        let words = format!("{kind} prod-backup exists but does not belong to this CretoCluster");
        assert!(told["message"].as_str().unwrap().contains(&words), "{told}");
        let mut server = server.lock().unwrap();
        assert!(!server.objects.contains_key(JOB), "{kind}");
        assert_eq!(server.objects.remove(&path), Some(theirs));
    }
}

#[tokio::test]
async fn a_schedule_is_kept_exactly_and_told_if_it_cannot_be_made() {
    const JOB: &str = "/apis/batch/v1/namespaces/apps/cronjobs/prod-backup";
    const WAY: &str = "/apis/networking.k8s.io/v1/namespaces/apps/networkpolicies/prod-backup";
    let (server, _, resource, context) = settled().await;
    let pass = async |backup: &Value| {
        context.checks.invalidate_backups("uid-1");
        set((&server, &resource, &context), "backup", backup.clone(), "BackupHealthy").await
    };
    let mut backup = json!({
        "schedule": "0 2 * * *", "timeZone": "Europe/Berlin",
        "destination": { "s3": { "bucket": "chains", "credentialsSecret": "bucket" } },
    });
    // A CronJob of the user's, which has nothing to do with the chain.
    let theirs = json!({ "metadata": { "name": "prod-backup" }, "spec": { "schedule": "@daily" } });
    {
        let objects = &mut server.lock().unwrap().objects;
        let folder = CLUSTER.replace("cretoclusters/prod", "cretobackups");
        objects.insert(format!("{folder}/other"), json!({ "metadata": { "name": "other" } }));
        objects.insert(JOB.into(), theirs.clone());
    }
    let told = pass(&backup).await;
    assert_eq!((&told["status"], &told["reason"]), (&json!("False"), &json!("ReconcileFailed")));
    let words = "CronJob prod-backup exists but does not belong to this CretoCluster";
    assert!(told["message"].as_str().unwrap().contains(words), "{told}");
    assert_eq!(server.lock().unwrap().objects.remove(JOB), Some(theirs));
    assert_eq!(pass(&backup).await["reason"], "NotDueYet");

    server.lock().unwrap().objects.remove(JOB);
    server.lock().unwrap().refuse = Some("/cronjobs".into());
    let told = pass(&backup).await;
    assert!(told["message"].as_str().unwrap().contains("denied by a webhook"), "{told}");
    server.lock().unwrap().refuse = None;
    assert_eq!(pass(&backup).await["reason"], "NotDueYet");
    assert_eq!(server.lock().unwrap().objects[JOB]["spec"]["timeZone"], "Europe/Berlin");

    // What the spec does not ask for any more goes, and so does what somebody added.
    backup["timeZone"] = Value::Null;
    {
        let mut server = server.lock().unwrap();
        let from = &mut server.objects.get_mut(WAY).unwrap()["spec"]["ingress"][0]["from"][0];
        from["namespaceSelector"] = json!({});
    }
    pass(&backup).await;
    assert_eq!(server.lock().unwrap().objects[JOB]["spec"]["timeZone"], "Etc/UTC");
    let from = server.lock().unwrap().objects[WAY]["spec"]["ingress"][0]["from"][0].clone();
    assert_eq!(from.get("namespaceSelector"), None);
    let told = events(&server).join("\n");
    assert!(
        told.contains("DriftRepaired: NetworkPolicy prod-backup was edited manually"),
        "{told}"
    );
    pass(&backup).await;
    assert_eq!(server.lock().unwrap().writes(), [], "all is as it should be");

    backup["schedule"] = json!("0 2 31 2 *");
    let told = pass(&backup).await;
    assert_eq!(told["status"], "False", "{told}");
    assert!(told["message"].as_str().unwrap().contains("never comes"), "{told}");
}
