//! Tests the operator under the policies of a company's Kubernetes cluster: injected sidecars,
//! required labels, placement rules, admission webhooks and quotas.

use super::{
    production::Production,
    recovery::{JOB, SECRETS, Setup, found},
    *,
};

const PODS: &str = "/api/v1/namespaces/apps/pods";
const CLAIM: &str = "/api/v1/namespaces/apps/persistentvolumeclaims/data-prod-0";
const CRON_JOB: &str = "/apis/batch/v1/namespaces/apps/cronjobs/prod-backup";

fn team(name: Option<&str>) -> Value {
    json!({ "inheritedMetadata": { "labels": { "team": name } } })
}

impl Setup {
    async fn settled() -> Self {
        let (server, _, resource, context) = settled().await;
        Self { server, resource, context }
    }

    async fn change(&self, spec: &Value) {
        self.edit_spec(spec);
        self.reconcile().await;
    }

    /// Gives `job` a pod with an injected sidecar, whose own container is in `state`.
    fn start_job(&self, job: &str, container: &str, state: &Value) {
        let sidecar = json!({ "name": "mesh", "state": { "running": {} } });
        let containers = [sidecar, json!({ "name": container, "state": state })];
        let pod = json!({
            "metadata": { "name": job, "labels": { "batch.kubernetes.io/job-name": job } },
            "status": { "phase": "Running", "containerStatuses": containers },
        });
        self.put(&format!("{PODS}/{job}"), pod);
    }

    fn has_restarted_a_pod(&self) -> bool {
        let writes = self.server.lock().unwrap().writes();
        writes.iter().any(|(method, path)| path.starts_with(PODS) && method != Method::PATCH)
    }

    /// Returns the paths of the operator's objects whose label `team` is not `expected`.
    fn without_team(&self, expected: Option<&str>) -> Vec<String> {
        let mut objects = self.server.lock().unwrap().objects.clone();
        let others = ["/events/", "/cretoclusters/", "/cretobackups/", "/gateway", "/search"];
        objects.retain(|path, object| {
            let parts = [
                "",
                "/spec/template",
                "/spec/volumeClaimTemplates/0",
                "/spec/jobTemplate",
                "/spec/jobTemplate/spec/template",
            ];
            let mut parts = parts.iter().filter_map(|part| object.pointer(part));
            !others.iter().any(|other| path.contains(other))
                && parts.any(|part| part["metadata"]["labels"]["team"].as_str() != expected)
        });
        objects.into_keys().collect()
    }
}

#[tokio::test]
async fn job_follows_the_spec_unless_its_container_runs() {
    for patch in [
        json!({ "podTemplate": { "labels": { "a": "corrected" } } }),
        json!({ "podTemplate": { "nodeSelector": { "a": "corrected" } } }),
        json!({ "placement": { "jobs": { "priorityClassName": "corrected" } } }),
        team(Some("corrected")),
    ] {
        for (state, is_replaced) in [("waiting", true), ("running", false)] {
            let setup = Setup::new(Some(true), "0.9.0").await;
            setup.start_job("prod-ledgers", "backup", &json!({ state: {} }));
            setup.edit(JOB, &json!({ "spec": { "template": { "spec": { "hostname": "hook" } } } }));
            setup.reconcile().await;
            let template = || setup.get(JOB).unwrap()["spec"].to_string();
            assert!(template().contains("hook"), "a webhook's change does not count");

            setup.change(&patch).await;
            assert_eq!(template().contains("corrected"), is_replaced, "{state}: {patch}");
        }
    }
}

#[tokio::test]
async fn search_ends_with_its_container_although_a_sidecar_runs() {
    for (code, message, reason) in [
        (0, found(&[]), "NoneFound"),
        (0, found(&["5a"]), "LedgerFound"),
        (1, "403".into(), "CheckFailed"),
    ] {
        let setup = Setup::new(Some(true), "0.9.0").await;
        let state = json!({ "terminated": { "exitCode": code, "message": message } });
        setup.start_job("prod-ledgers", "backup", &state);

        setup.reconcile().await;
        assert!(setup.get(JOB).is_none_or(|job| job["spec"]["suspend"] == true), "{reason}");
        setup.server.lock().unwrap().objects.remove(&format!("{PODS}/prod-ledgers"));
        setup.reconcile().await;

        assert_eq!(setup.condition(condition::EARLIER_LEDGER)[1], reason);
        assert_eq!(setup.get(GENESIS).is_some(), reason == "NoneFound");
    }
}

#[tokio::test]
async fn scheduled_job_blocks_no_later_one() {
    let path = "/apis/batch/v1/namespaces/apps/jobs/run";
    for (state, pool, is_kept, is_requested) in [
        (json!({ "terminated": { "exitCode": 0 } }), None, false, false),
        (json!({ "waiting": {} }), Some("corrected"), false, true),
        (json!({ "waiting": {} }), None, true, false),
        (json!({ "running": {} }), Some("corrected"), true, false),
    ] {
        let setup = Setup::new(Some(false), "0.9.0").await;
        setup.change(&json!({ "backup": { "schedule": "@daily" } })).await;
        let cron_job = setup.get(CRON_JOB).unwrap();
        let owners = [json!({ "kind": "CronJob", "uid": cron_job["metadata"]["uid"] })];
        setup.put(path, cron_job["spec"]["jobTemplate"].clone());
        setup.edit(path, &json!({ "metadata": { "name": "run", "ownerReferences": owners } }));
        setup.start_job("run", "request", &state);

        let selector = pool.map(|pool| json!({ "pool": pool }));
        setup.change(&json!({ "podTemplate": { "nodeSelector": selector } })).await;

        let backup = setup.get("/apis/cretoai.io/v1alpha1/namespaces/apps/cretobackups/run");
        assert_eq!(
            (setup.get(path).is_some(), backup.is_some()),
            (is_kept, is_requested),
            "{state}"
        );
    }
}

#[tokio::test]
async fn required_label_is_named_and_then_satisfied_by_the_spec() {
    let mut run = Production::new();
    run.setup.server.lock().unwrap().required_label = Some("team");
    run.reconcile(1).await;
    assert!(run.setup.condition(condition::DEGRADED)[2].contains("a label is required"));

    // The fake API server takes this label for the revision.
    run.setup.edit_spec(&team(Some("r1")));
    run.install().await;
    assert!(run.setup.secret("prod-client-shipper").is_some());
    assert!(!run.setup.get(CLUSTER).unwrap().to_string().contains("a label is required"));
    assert_eq!(run.setup.without_team(Some("r1")), [""; 0]);
}

#[tokio::test]
async fn inherited_label_follows_the_spec_on_existing_objects() {
    let mut run = Production::new();
    run.install().await;
    run.setup.edit(CLAIM, &json!({ "metadata": { "labels": { "theirs": "kept" } } }));

    for name in [Some("payments"), Some("audit"), None] {
        run.setup.edit_spec(&team(name));
        run.reconcile(3).await;
        assert_eq!(run.setup.without_team(name), [""; 0], "{name:?}");
    }
    assert_eq!(run.setup.get(CLAIM).unwrap()["metadata"]["labels"]["theirs"], "kept");
}

#[tokio::test]
async fn inherited_label_neither_causes_nor_hides_a_rollout() {
    let setup = Setup::settled().await;
    for name in [Some("payments"), None, Some("audit")] {
        setup.change(&team(name)).await;
        assert_eq!(setup.without_team(name), [""; 0]);
        assert_eq!(setup.condition(condition::PROGRESSING)[1], "Settled");
        assert!(!setup.has_restarted_a_pod());
    }

    for setup in [setup, Setup::settled().await] {
        setup.edit_spec(&json!({ "image": "node:2" }));
        setup.change(&team(Some("other"))).await;
        assert!(setup.has_restarted_a_pod());
    }
}

#[tokio::test]
async fn components_have_their_own_placement_and_clients_their_own_annotations() {
    let mut run = Production::new();
    run.install().await;
    let placement = |name: &str| {
        let terms = [json!({ "topologyKey": name })];
        let rule = json!({ "requiredDuringSchedulingIgnoredDuringExecution": terms });
        json!({
            "nodeSelector": { "pool": name }, "priorityClassName": name,
            "tolerations": [{ "operator": "Exists" }], "affinity": { "podAffinity": rule },
        })
    };

    let mut spec = run.setup.get(CLUSTER).unwrap()["spec"].take();
    let set = run.setup.get(SET);
    spec["api"]["clients"] = json!(cretoai_crds::safeguards::default_clients());
    spec["api"]["clients"][0]["secretAnnotations"] = json!({ "copy-to": "logging" });
    let leaver = json!({ "name": "leaver", "roles": ["read"] });
    spec["api"]["clients"].as_array_mut().unwrap().push(leaver);

    for (component, name) in
        [("gateway", "api"), ("archiver", "archiver"), ("history", "history"), ("jobs", "")]
    {
        spec["placement"][component] = placement(component);
        run.setup.edit_spec(&spec);
        run.reconcile(1).await;
        let workload =
            run.setup.get(&format!("/apis/apps/v1/namespaces/apps/deployments/prod-{name}"));
        let workload = workload
            .unwrap_or_else(|| run.setup.get(CRON_JOB).unwrap()["spec"]["jobTemplate"].take());
        let pod = &workload["spec"]["template"]["spec"];
        assert_eq!(crate::drift::difference(&placement(component), pod), None, "{component}");
    }

    assert_eq!(run.setup.get(SET), set);
    for (client, expected) in [("shipper", Some("logging")), ("auditor", None)] {
        let secret = run.setup.get(&format!("{SECRETS}/prod-client-{client}")).unwrap();
        assert_eq!(secret["metadata"]["annotations"]["copy-to"].as_str(), expected);
    }

    spec["placement"]["jobs"]["affinity"] = json!({ "nodeAfinity": { "a": 1 } });
    let cron_job = run.setup.get(CRON_JOB).unwrap()["spec"].take();
    // The same edit revokes a client, which the typo must not hold back.
    spec["api"]["clients"].as_array_mut().unwrap().pop();
    let admits_leaver = |setup: &Setup| {
        let file = setup.secret("prod-api-clients").unwrap()["clients.toml"].clone();
        let file = cretoai_control::api::decode_base64(file.as_str().unwrap()).unwrap();
        String::from_utf8(file).unwrap().contains("leaver")
    };
    assert!(admits_leaver(&run.setup));

    run.setup.edit_spec(&spec);
    run.reconcile(3).await;
    let [status, _, message] = run.setup.condition(condition::STALLED);
    assert!(status == "True" && message.contains("nodeAfinity"), "{message}");
    assert!(!admits_leaver(&run.setup));
    assert_eq!(run.setup.get(CRON_JOB).unwrap()["spec"], cron_job);

    // A spec that stops the whole reconcile leaves no condition that claims to describe it.
    assert_ne!(run.setup.condition(condition::CREDENTIALS)[1], "InvalidSpec");
    spec["replicas"] = json!(2);
    run.setup.change(&spec).await;
    assert_eq!(run.setup.condition(condition::CREDENTIALS)[..2], ["Unknown", "InvalidSpec"]);
}

#[tokio::test]
async fn new_storage_class_applies_to_new_claims_and_the_old_ones_are_listed() {
    let setup = Setup::settled().await;
    let class = json!({ "storageClassName": "fast" });
    setup.edit(CLAIM, &json!({ "spec": class }));

    setup.server.lock().unwrap().required_label = Some("team");
    setup.change(&json!({ "storage": class })).await;
    assert!(setup.get(SET).is_some(), "its successor would be refused");

    setup.change(&team(Some("payments"))).await;
    let template = &setup.get(SET).unwrap()["spec"]["volumeClaimTemplates"][0];
    assert_eq!(template["spec"]["storageClassName"], "fast");
    let listed = &setup.get(CLUSTER).unwrap()["status"]["outdatedClaims"];
    assert_eq!(*listed, json!(["data-prod-1", "data-prod-2", "data-prod-3"]));
    assert!(!setup.has_restarted_a_pod());
}

#[tokio::test]
async fn refused_object_stalls_and_is_quoted_in_plain_text() {
    let destination = json!({ "s3": { "bucket": "chains" } });
    let backup = json!({ "destination": destination, "schedule": "@daily", "continuous": {} });
    for kind in ["/cronjobs", "/roles", "/secrets", "/deployments"] {
        let setup = Setup::settled().await;
        setup.server.lock().unwrap().refuse = Some(kind.into());
        setup.change(&json!({ "backup": backup })).await;
        let [status, _, message] = setup.condition(condition::STALLED);
        assert!(status == "True" && message.contains("denied by a webhook"), "{kind}: {message}");
        assert!(!setup.get(CLUSTER).unwrap().to_string().contains("Some("));
        assert_eq!(setup.condition(condition::ADMITTED)[..2], ["False", "SpecRejected"], "{kind}");

        setup.server.lock().unwrap().refuse = None;
        setup.change(&json!({})).await;
        assert_eq!(setup.condition(condition::STALLED)[0], "False", "{kind}");
        assert!(!setup.get(CLUSTER).unwrap().to_string().contains(condition::ADMITTED), "{kind}");
    }
}

#[tokio::test]
async fn message_that_only_quotes_the_words_of_a_rejection_does_not_stall() {
    let setup = Setup::new(Some(true), "0.9.0").await;
    setup.finish_search(1, "the API server refuses: said the bucket").await;
    assert_eq!(setup.condition(condition::EARLIER_LEDGER)[1], "CheckFailed");
    assert_eq!(setup.condition(condition::STALLED)[0], "False");
}

#[tokio::test]
async fn rejected_token_review_or_pod_of_a_job_stalls_the_bootstrap() {
    let mut run = Production::new();
    run.setup.server.lock().unwrap().refuse = Some("/tokenreviews".into());
    run.install().await;
    assert_eq!(run.setup.condition(condition::STALLED)[..2], ["True", "ReconcileFailed"]);
    assert_eq!(run.setup.condition(condition::ADMITTED)[..2], ["False", "SpecRejected"]);

    let setup = Setup::new(Some(true), "0.9.0").await;
    let event = json!({
        "metadata": { "name": "quota" }, "reason": "FailedCreate",
        "involvedObject": { "uid": setup.get(JOB).unwrap()["metadata"]["uid"] },
        "message": "pods \"a\" is forbidden: exceeded quota: pods",
    });
    setup.put("/api/v1/namespaces/apps/events/quota", event);

    setup.reconcile().await;
    assert_eq!(setup.condition(condition::STALLED)[..2], ["True", "ReconcileFailed"]);
    assert_eq!(setup.condition(condition::ADMITTED)[..2], ["False", "QuotaExceeded"]);

    // The condition keeps its place and its time, so an unchanged status is not written again.
    let before = setup.get(CLUSTER).unwrap()["status"]["conditions"].take();
    setup.reconcile().await;
    assert_eq!(setup.get(CLUSTER).unwrap()["status"]["conditions"], before);
}

#[tokio::test]
async fn absent_validator_uses_up_the_tolerance() {
    let setup = Setup::settled().await;
    setup.server.lock().unwrap().objects.remove(&format!("{PODS}/prod-3"));
    setup.reconcile().await;
    assert_eq!(setup.get(CLUSTER).unwrap()["status"]["summary"]["tolerates"], "0 faulty");
}

#[tokio::test]
async fn second_operator_is_a_warning_but_a_moved_one_is_not() {
    let setup = Setup::settled().await;
    let path = POLICY.replace("prod-api", "prod-control");
    let theirs = setup.get(&path).unwrap().to_string().replace("creto-system", "elsewhere");

    for is_reported in [false, true] {
        setup.put(&path, serde_json::from_str(&theirs).unwrap());
        setup.edit(&path, &json!({ "metadata": { "annotations": { "cretoai.io/wanted": "x" } } }));
        setup.reconcile().await;
        let [_, reason, _] = setup.condition(condition::CONFIG_WARNING);
        assert_eq!(reason == "OperatorConflict", is_reported);
    }
}

#[tokio::test]
async fn saved_key_stays_saved_without_the_annotation_until_it_changes() {
    let setup = Setup::new(Some(false), "0.9.0").await;
    let path = format!("{SECRETS}/prod-backup-key");
    setup.save_recovery_file();
    for annotations in [json!({}), Value::Null] {
        setup.edit(CLUSTER, &json!({ "metadata": { "annotations": annotations } }));
        setup.reconcile().await;
        assert_ne!(setup.condition(condition::RECOVERY_FILE)[1], "KeyNotSaved");
    }

    setup.server.lock().unwrap().objects.remove(&path);
    setup.reconcile().await;
    assert_eq!(setup.condition(condition::RECOVERY_FILE)[1], "KeyNotSaved");
}

#[tokio::test]
async fn unschedulable_gateway_pod_is_named_while_the_old_ones_serve() {
    let setup = Setup::settled().await;
    setup.change(&json!({ "api": { "replicas": 2 } })).await;
    setup.reconcile().await;

    let status = json!({ "replicas": 3, "readyReplicas": 2, "updatedReplicas": 1 });
    setup.edit("/apis/apps/v1/namespaces/apps/deployments/prod-api", &json!({ "status": status }));
    let labels =
        crate::resources::gateway_managed_selector(&crate::names::Names::new("apps", "prod"));
    let scheduled = json!({ "type": "PodScheduled", "status": "False", "message": "no such pool" });
    let pod = json!({
        "metadata": { "name": "gateway", "labels": labels },
        "status": { "phase": "Pending", "conditions": [scheduled] },
    });
    setup.put(&format!("{PODS}/gateway"), pod);

    setup.reconcile().await;
    let [_, _, message] = setup.condition(condition::PROGRESSING);
    assert!(message.contains("older template"), "{message}");
    assert!(message.contains("cannot be scheduled: no such pool"), "{message}");
}
