//! Tests the optional objects that the spec may ask for: monitoring, a route, and the backup
//! schedule.

use super::*;

/// Sets a field of the spec, reconciles, and returns a condition.
async fn reconcile_with(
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
    conditions.into_iter().find(|candidate| candidate["type"] == condition).unwrap()
}

#[tokio::test]
async fn monitoring_is_made_where_the_api_is_and_removed_when_it_is_switched_off() {
    let collection = format!("{MONITORING}/namespaces/apps");
    let monitor = format!("{collection}/servicemonitors/prod-nodes");
    let (server, _, resource, context) = settled().await;
    let apply_spec = async |monitoring: Value| {
        reconcile_with((&server, &resource, &context), "monitoring", monitoring, "Monitored").await
    };

    let on = json!({"serviceMonitor": true, "prometheusRule": true});
    let reported = apply_spec(on.clone()).await;
    assert_eq!(reported["reason"], "MonitoringUnavailable", "{reported}");
    assert!(reported["message"].as_str().unwrap().contains("install the Prometheus Operator"));

    install_api(&server, MONITORING);
    assert_eq!(apply_spec(on.clone()).await["status"], "True");
    assert!(server.lock().unwrap().objects.contains_key(&monitor));
    apply_spec(on.clone()).await;
    let writes = server.lock().unwrap().writes();
    assert!(writes.iter().all(|(_, path)| !path.starts_with(MONITORING)), "{writes:?}");

    assert_eq!(apply_spec(json!({"prometheusRule": true})).await["status"], "True");
    assert!(!server.lock().unwrap().objects.contains_key(&monitor), "switched off");
    assert!(server.lock().unwrap().objects.keys().any(|path| path.contains("prometheusrules")));

    // A foreign object of the same name is left alone, and the chain stays ready.
    server
        .lock()
        .unwrap()
        .objects
        .insert(monitor.clone(), json!({"metadata": {"name": "prod-nodes"}}));
    let reported = apply_spec(on).await;
    assert!(
        reported["message"].as_str().unwrap().contains("does not belong to this CretoCluster"),
        "{reported}"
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
    install_api(&server, MONITORING);
    server.lock().unwrap().refuse = Some("/prometheusrules".into());

    let monitoring = json!({"serviceMonitor": true, "prometheusRule": true});
    let reported =
        reconcile_with((&server, &resource, &context), "monitoring", monitoring, "Monitored").await;
    assert_eq!(reported["reason"], "MonitoringUnavailable", "{reported}");
    let message = reported["message"].as_str().unwrap();
    assert!(message.starts_with("PrometheusRule prod-nodes does not exist"), "{message}");
}

#[tokio::test]
async fn a_route_is_made_where_the_api_is_and_removed_when_it_is_switched_off() {
    const DEPLOYMENT: &str = "/apis/apps/v1/namespaces/apps/deployments/prod-api";
    let route = format!("{ROUTES}/namespaces/apps/httproutes/prod-api");
    let (server, _, resource, context) = settled().await;
    let apply_spec = async |api: &Value| {
        reconcile_with((&server, &resource, &context), "api", api.clone(), "Routed").await
    };
    let live_route = || server.lock().unwrap().objects.get(&route).cloned();
    let set_accepted = |accepted: &str, message: &str| {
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
    let reported = apply_spec(&on).await;
    assert_eq!(reported["reason"], "RouteUnavailable", "{reported}");
    assert!(
        reported["message"].as_str().unwrap().contains("install the Gateway API"),
        "{reported}"
    );

    install_api(&server, ROUTES);
    apply_spec(&on).await;
    assert_eq!(live_route(), None, "no pod of the gateway is ready");
    server.lock().unwrap().objects.get_mut(DEPLOYMENT).unwrap()["status"] =
        json!({ "replicas": 2, "updatedReplicas": 2, "readyReplicas": 2 });
    apply_spec(&on).await;
    set_accepted("True", "");
    assert_eq!(apply_spec(&on).await["status"], "True");
    let writes = server.lock().unwrap().writes();
    assert!(writes.iter().all(|(_, path)| !path.starts_with(ROUTES)), "{writes:?}");

    set_accepted("False", "no listener takes it");
    let reported = apply_spec(&on).await;
    assert!(reported["message"].as_str().unwrap().contains("no listener takes it"), "{reported}");
    server.lock().unwrap().objects.get_mut(&route).unwrap()["spec"]["rules"] = json!([]);
    apply_spec(&on).await;
    assert_eq!(
        live_route().unwrap()["spec"]["rules"][0]["backendRefs"][0]["port"],
        8080,
        "put back"
    );

    assert_eq!(apply_spec(&off).await["reason"], "NotAsked");
    assert_eq!(live_route(), None, "switched off");

    // A foreign route of the same name is left alone.
    let foreign = json!({ "metadata": { "name": "prod-api" } });
    server.lock().unwrap().objects.insert(route.clone(), foreign.clone());
    let reported = apply_spec(&on).await;
    let expected = "HTTPRoute prod-api exists but does not belong to this CretoCluster";
    assert!(reported["message"].as_str().unwrap().contains(expected), "{reported}");
    assert_eq!(live_route(), Some(foreign));
}

#[tokio::test]
async fn a_gateway_whose_pods_do_not_start_is_not_called_rolled_out() {
    let (server, _, resource, context) = settled().await;
    let waiting = json!({ "reason": "ImagePullBackOff", "message": "no such image" });
    let pod = json!({
        "metadata": { "name": "prod-api-x" },
        "status": { "containerStatuses": [{ "name": "api", "state": { "waiting": waiting } }] },
    });
    server.lock().unwrap().objects.insert("/api/v1/namespaces/apps/pods/prod-api-x".into(), pod);

    let reported =
        reconcile_with((&server, &resource, &context), "api", json!({}), "Reconciling").await;
    let message = reported["message"].as_str().unwrap();
    assert_eq!(reported["status"], "True", "{reported}");
    assert!(message.starts_with("0 of 2 pods of the gateway are ready: prod-api-x"), "{message}");
    assert!(message.contains("no such image"), "{message}");
}

#[tokio::test]
async fn no_pod_of_a_schedule_gets_the_rights_of_somebody_else() {
    const JOB: &str = "/apis/batch/v1/namespaces/apps/cronjobs/prod-backup";
    const RBAC_PATH: &str = "/apis/rbac.authorization.k8s.io/v1/namespaces/apps";
    let (server, _, resource, context) = settled().await;
    let collection = CLUSTER.replace("cretoclusters/prod", "cretobackups");
    let other = json!({ "metadata": { "name": "other" } });
    server.lock().unwrap().objects.insert(format!("{collection}/other"), other);
    let backup = json!({
        "schedule": "0 2 * * *",
        "destination": { "s3": { "bucket": "chains", "credentialsSecret": "bucket" } },
    });
    let apply_spec = async || {
        context.checks.invalidate_backups("uid-1");
        reconcile_with((&server, &resource, &context), "backup", backup.clone(), "BackupHealthy")
            .await
    };

    for (kind, path) in [
        ("ServiceAccount", "/api/v1/namespaces/apps/serviceaccounts/prod-backup".to_owned()),
        ("Role", format!("{RBAC_PATH}/roles/prod-backup")),
        ("RoleBinding", format!("{RBAC_PATH}/rolebindings/prod-backup")),
    ] {
        assert_eq!(apply_spec().await["reason"], "NotDueYet");
        assert!(server.lock().unwrap().objects.contains_key(JOB));
        let theirs = json!({ "metadata": { "name": "prod-backup" } });
        server.lock().unwrap().objects.insert(path.clone(), theirs.clone());
        let reported = apply_spec().await;
        let expected =
            format!("{kind} prod-backup exists but does not belong to this CretoCluster");
        assert!(reported["message"].as_str().unwrap().contains(&expected), "{reported}");
        let mut server = server.lock().unwrap();
        assert!(!server.objects.contains_key(JOB), "{kind}");
        assert_eq!(server.objects.remove(&path), Some(theirs));
    }
}

#[tokio::test]
async fn a_schedule_is_kept_exactly_and_told_if_it_cannot_be_made() {
    const JOB: &str = "/apis/batch/v1/namespaces/apps/cronjobs/prod-backup";
    const BACKUP_POLICY: &str =
        "/apis/networking.k8s.io/v1/namespaces/apps/networkpolicies/prod-backup";
    let (server, _, resource, context) = settled().await;
    let apply_spec = async |backup: &Value| {
        context.checks.invalidate_backups("uid-1");
        reconcile_with((&server, &resource, &context), "backup", backup.clone(), "BackupHealthy")
            .await
    };
    let mut backup = json!({
        "schedule": "0 2 * * *", "timeZone": "Europe/Berlin",
        "destination": { "s3": { "bucket": "chains", "credentialsSecret": "bucket" } },
    });
    // A CronJob of the user's, which has nothing to do with the chain.
    let theirs = json!({ "metadata": { "name": "prod-backup" }, "spec": { "schedule": "@daily" } });
    {
        let objects = &mut server.lock().unwrap().objects;
        let collection = CLUSTER.replace("cretoclusters/prod", "cretobackups");
        objects.insert(format!("{collection}/other"), json!({ "metadata": { "name": "other" } }));
        objects.insert(JOB.into(), theirs.clone());
    }

    let reported = apply_spec(&backup).await;
    assert_eq!(
        (&reported["status"], &reported["reason"]),
        (&json!("False"), &json!("ReconcileFailed"))
    );
    let expected = "CronJob prod-backup exists but does not belong to this CretoCluster";
    assert!(reported["message"].as_str().unwrap().contains(expected), "{reported}");
    assert_eq!(server.lock().unwrap().objects.remove(JOB), Some(theirs));
    assert_eq!(apply_spec(&backup).await["reason"], "NotDueYet");

    server.lock().unwrap().objects.remove(JOB);
    server.lock().unwrap().refuse = Some("/cronjobs".into());
    let reported = apply_spec(&backup).await;
    assert!(reported["message"].as_str().unwrap().contains("denied by a webhook"), "{reported}");
    server.lock().unwrap().refuse = None;
    assert_eq!(apply_spec(&backup).await["reason"], "NotDueYet");
    assert_eq!(server.lock().unwrap().objects[JOB]["spec"]["timeZone"], "Europe/Berlin");

    // What the spec does not ask for any more goes, and so does what somebody added.
    backup["timeZone"] = Value::Null;
    {
        let mut server = server.lock().unwrap();
        let from =
            &mut server.objects.get_mut(BACKUP_POLICY).unwrap()["spec"]["ingress"][0]["from"][0];
        from["namespaceSelector"] = json!({});
    }
    apply_spec(&backup).await;
    assert_eq!(server.lock().unwrap().objects[JOB]["spec"]["timeZone"], "Etc/UTC");
    let from =
        server.lock().unwrap().objects[BACKUP_POLICY]["spec"]["ingress"][0]["from"][0].clone();
    assert_eq!(from.get("namespaceSelector"), None);

    let published = events(&server).join("\n");
    assert!(
        published.contains("DriftRepaired: NetworkPolicy prod-backup was edited manually"),
        "{published}"
    );
    apply_spec(&backup).await;
    assert_eq!(server.lock().unwrap().writes(), [], "all is as it should be");

    backup["schedule"] = json!("0 2 31 2 *");
    let reported = apply_spec(&backup).await;
    assert_eq!(reported["status"], "False", "{reported}");
    assert!(reported["message"].as_str().unwrap().contains("never comes"), "{reported}");
}
