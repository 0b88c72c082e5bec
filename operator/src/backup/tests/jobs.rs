//! Tests the identity, resources and environment of the pods that access the bucket: the backup and
//! restore Jobs, the archiver and the history reader.

use super::*;

fn verification(backup: Value) -> Value {
    let cluster = cluster(json!({ "replicas": 4, "backup": backup }));
    let settings = settings();
    json!(builder(&cluster, &settings).verify(0, "id", "cc", None))
}

/// Returns each environment variable as `NAME=value`, or as `NAME<secret`.
fn variables(job: &Value) -> Vec<String> {
    let variables = job["spec"]["template"]["spec"]["containers"][0]["env"].as_array().unwrap();
    let shown = |variable: &Value| {
        let name = variable["name"].as_str().unwrap();
        match variable["valueFrom"]["secretKeyRef"]["name"].as_str() {
            Some(secret) => format!("{name}<{secret}"),
            None => format!("{name}={}", variable["value"].as_str().unwrap()),
        }
    };
    variables.iter().map(shown).collect()
}

#[test]
fn each_store_gets_its_bucket_and_credentials() {
    let azure = json!({ "account": "ledger", "container": "chains", "credentialsSecret": "s" });
    for (destination, expected) in [
        (
            json!({ "azure": azure }),
            [
                "CRETO_BACKUP_BUCKET=az://chains",
                "AZURE_STORAGE_ACCOUNT=ledger",
                "AZURE_STORAGE_KEY<s",
            ],
        ),
        (
            json!({ "gcs": { "bucket": "chains", "prefix": "p", "credentialsSecret": "s" } }),
            [
                "CRETO_BACKUP_BUCKET=gs://chains",
                "CRETO_BACKUP_PREFIX=p",
                "GOOGLE_SERVICE_ACCOUNT_KEY<s",
            ],
        ),
        (
            json!({ "s3": { "bucket": "chains" }, "instanceMetadata": true }),
            [
                "CRETO_BACKUP_BUCKET=chains",
                "CRETO_BACKUP_INSTANCE_METADATA=true",
                "CRETO_BACKUP_REREAD_WITHIN=168h",
            ],
        ),
    ] {
        let found = variables(&verification(json!({ "destination": destination })));
        assert!(expected.iter().all(|variable| found.contains(&variable.to_string())), "{found:?}");
    }
}

#[test]
fn workload_identity_needs_no_secret_and_no_instance_metadata() {
    let azure = json!({ "account": "ledger", "container": "chains" });
    let job =
        verification(json!({ "destination": { "azure": azure, "serviceAccountName": "sa" } }));

    let pod = &job["spec"]["template"];
    assert_eq!(pod["spec"]["serviceAccountName"], "sa");
    assert_eq!(pod["spec"]["automountServiceAccountToken"], false);
    assert_eq!(pod["metadata"]["labels"]["azure.workload.identity/use"], "true");
    assert!(
        variables(&job)
            .iter()
            .all(|variable| !variable.contains('<') && !variable.contains("METADATA"))
    );
}

#[test]
fn resources_and_env_apply_and_outdate_earlier_jobs() {
    let mut spec = spec();
    let before = cluster(spec.clone());
    let settings = settings();
    let earlier = builder(&before, &settings).verify(0, "id", "cc", None);

    let resources = json!({ "requests": { "memory": "64Mi" }, "limits": { "memory": "256Mi" } });
    spec["backup"]["resources"] = resources.clone();
    let proxy = json!({ "name": "proxy", "key": "url" });
    spec["backup"]["env"] = json!([
        { "name": "HTTPS_PROXY", "valueFrom": { "secretKeyRef": proxy } },
        { "name": "NO_PROXY", "value": ".svc" },
    ]);

    let job = verification(spec["backup"].clone());
    let cron_job = object(spec.clone(), "CronJob").unwrap();
    for job in [&job, &cron_job["spec"]["jobTemplate"]] {
        assert_eq!(job["spec"]["template"]["spec"]["containers"][0]["resources"], resources);
    }
    let found = variables(&job).join(" ");
    assert!(found.contains("HTTPS_PROXY<proxy NO_PROXY=.svc"), "{found}");
    assert_eq!(job["spec"].get("activeDeadlineSeconds"), None);

    let after = cluster(spec);
    let revision = builder(&after, &settings).revision();
    assert_ne!(json!(earlier)["metadata"]["annotations"][REVISION], revision);
    assert_eq!(job["metadata"]["annotations"][REVISION], revision);
}

#[test]
fn archiver_has_the_credentials_and_its_own_key() {
    let mut spec = spec();
    let witnesses = [json!({ "key": "w+00000000+AA==", "url": "https://witness.example" })];
    spec["backup"]["continuous"] =
        json!({ "anchoring": { "keySecret": "log", "witnesses": witnesses, "originNumber": 2 } });
    let cluster = cluster(spec);
    let settings = settings();
    let continuous = cluster.spec.backup.as_ref().unwrap().continuous.as_ref().unwrap();

    let builder = builder(&cluster, &settings);
    let objects = deployments::archiver(
        &builder,
        continuous,
        [cretoai_types::Hash::ZERO; 2].into(),
        &[],
        None,
    );

    let deployment = objects[0].object.as_ref().unwrap();
    let pod = &deployment["spec"]["template"];
    assert_eq!(pod["spec"]["restartPolicy"], "Always");
    assert_eq!(pod["metadata"]["annotations"][LOCATION], "s3://chains");
    // The NetworkPolicy of the control port selects this label.
    assert_eq!(
        pod["metadata"]["labels"]["app.kubernetes.io/name"],
        crate::resources::backup::BACKUP
    );
    let arguments = pod["spec"]["containers"][0]["args"].to_string();
    assert!(arguments.contains("--max-lag=60s") && arguments.contains("apps/prod"), "{arguments}");
    assert!(variables(deployment).contains(&"AWS_SECRET_ACCESS_KEY<bucket".to_owned()));
    let volumes = pod["spec"]["volumes"].as_array().unwrap();
    let secrets = volumes.iter().filter_map(|volume| volume["secret"]["secretName"].as_str());
    assert_eq!(secrets.collect::<Vec<_>>(), ["prod-archiver", "prod-api-clients"]);
    assert!(variables(deployment).contains(&"CRETO_ANCHOR_KEY<log".to_owned()));
    let number = json!({ "name": "CRETO_ORIGIN_NUMBER", "value": "2" });
    assert!(pod["spec"]["containers"][0]["env"].as_array().unwrap().contains(&number));
    let selector = &objects[2].object.as_ref().unwrap()["spec"]["selector"];
    assert_eq!(*selector, deployment["spec"]["selector"]["matchLabels"]);
}

#[test]
fn restore_gets_the_retention_and_the_request_time_and_is_replaced_when_they_change() {
    let mut spec = spec();
    let before = cluster(spec.clone());
    let settings = settings();
    let recovery = json!({ "backup": "monday", "requestedAt": "2026-05-04T02:00:00Z" });
    spec["bootstrap"] = json!({ "recovery": recovery });
    spec["storage"] = json!({ "records": { "maxAgeHours": 720 } });
    let after = cluster(spec);

    let found = variables(&json!(builder(&after, &settings).restore(&[], &[]))).join(" ");
    assert!(found.contains("REQUESTED_AT=2026-05-04T02:00:00Z CRETO_RESTORE_MAX_AGE=720h"));
    assert_ne!(builder(&after, &settings).restores(&[]), builder(&before, &settings).restores(&[]));
}

#[test]
fn schedule_without_a_time_zone_runs_in_utc() {
    let mut spec = spec();
    spec["backup"]["timeZone"] = Value::Null;
    assert_eq!(object(spec, "CronJob").unwrap()["spec"]["timeZone"], "Etc/UTC");
}

#[test]
fn history_reader_has_its_own_credentials_and_admits_only_the_gateway() {
    let mut spec = spec();
    spec["api"] = json!({});
    spec["backup"]["continuous"] =
        json!({ "history": { "replicas": 3, "credentialsSecret": "read-only" } });
    let mut cluster = cluster(spec);
    let settings = settings();
    assert!(!cluster.serves_history(), "the image is unknown");
    cluster.status.version = Some("0.9.0".into());
    assert!(cluster.serves_history());

    let backup = cluster.spec.backup.clone().unwrap();
    let spec = backup.continuous.unwrap().history.unwrap();
    let destination = &deployments::history_destination(&backup.destination, &spec);
    let builder = JobBuilder { destination, ..builder(&cluster, &settings) };
    let [policy, deployment, service, budget] =
        deployments::history(&builder, &spec, cretoai_types::Hash::ZERO)
            .map(|desired| desired.object.unwrap());

    assert_eq!(deployment["spec"]["replicas"], 3);
    assert_eq!(budget["spec"]["selector"], deployment["spec"]["selector"]);
    let pod = &deployment["spec"]["template"]["spec"];
    assert_eq!(pod["topologySpreadConstraints"][0]["labelSelector"], budget["spec"]["selector"]);
    let toleration = &pod["tolerations"][1];
    assert_eq!(toleration["key"], "node.kubernetes.io/unreachable");
    assert_eq!(toleration["tolerationSeconds"], 30);
    let found = variables(&deployment).join(" ");
    assert!(
        found.contains("AWS_SECRET_ACCESS_KEY<read-only") && !found.contains("<bucket"),
        "{found}"
    );
    assert_eq!(service["spec"]["selector"], deployment["spec"]["selector"]["matchLabels"]);
    assert_eq!(policy["spec"]["podSelector"], deployment["spec"]["selector"]);
    let rule = &policy["spec"]["ingress"][0];
    let gateway = crate::resources::gateway::selector(&cluster.names);
    assert_eq!(rule["from"], json!([{ "podSelector": { "matchLabels": gateway } }]));
    assert_eq!(rule["ports"][0]["port"], service["spec"]["ports"][0]["port"]);
}

#[test]
fn initializing_pod_fails_only_if_an_init_container_does() {
    let waiting = |reason: &str| json!([{ "state": { "waiting": { "reason": reason } } }]);
    for (init, fails) in [("PodInitializing", false), ("ImagePullBackOff", true)] {
        let init = waiting(init);
        let main = waiting("PodInitializing");
        let status = json!({ "initContainerStatuses": init, "containerStatuses": main });
        let pod = serde_json::from_value(json!({ "status": status })).unwrap();
        assert_eq!(crate::job::start_failure(&pod).is_some(), fails);
    }
}

#[tokio::test]
async fn finished_backup_deletes_only_its_suspended_jobs() {
    let metadata = json!({ "name": "b", "namespace": "apps", "uid": "new" });
    let spec = json!({ "cluster": "prod" });
    let status = json!({ "phase": "Completed" });
    let backup = json!({ "metadata": metadata, "spec": spec, "status": status });
    let result = crate::job::RESULT;
    let jobs =
        [("suspended", "new", result), ("complete", "new", NODE), ("foreign", "old", result)];
    let jobs = jobs.map(|(name, uid, key)| {
        let owners = [owner("b", uid)];
        let keys = json!({ key: "" });
        json!({ "metadata": { "name": name, "ownerReferences": owners, "annotations": keys } })
    });

    let (context, mut server) = api_server();
    let mut deleted = Vec::new();
    let responses = async {
        while let Some((request, response)) = server.next_request().await {
            let object = match request.uri().path().rsplit('/').next().unwrap() {
                name if request.method() == Method::DELETE => {
                    deleted.push(name.to_owned());
                    json!({ "kind": "Status", "status": "Success" })
                }
                "jobs" => json!({ "metadata": {}, "items": jobs }),
                _ => backup.clone(),
            };
            response.send_response(Response::new(Body::from(object.to_string().into_bytes())));
        }
    };

    let cached = Arc::new(serde_json::from_value(backup.clone()).unwrap());
    tokio::select! {
        result = reconcile(cached, context) => assert!(result.is_ok()),
        () = responses => unreachable!(),
    }
    assert_eq!(deleted, ["suspended"]);
}
