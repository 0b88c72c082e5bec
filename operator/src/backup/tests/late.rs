//! Tests what the condition BackupHealthy says about each cause of a missed scheduled backup.

use super::*;
use crate::cluster::{observe::jobs::scheduled, status::archiving::missed_backup::assess};
use k8s_openapi::jiff::SignedDuration;

const VERIFIED: &str = "2026-05-04T02:00:05Z";
const SCHEDULED: &str = "2026-05-05T02:00:00Z";

fn cron_job(schedule: &str, last_run: Option<&str>) -> Value {
    let created = "2026-05-01T12:00:00Z";
    let metadata = json!({ "name": "prod-backup", "uid": "cron", "creationTimestamp": created });
    let spec = json!({ "schedule": schedule });
    let status = json!({ "lastScheduleTime": last_run });
    json!({ "metadata": metadata, "spec": spec, "status": status })
}

#[test]
fn backup_is_due_one_period_after_the_newest_verified_one() {
    let due = |schedule: &str, last_run: Option<&str>, verified: Option<&str>| {
        let verified = verified.map(|time| time.parse().unwrap());
        schedule::due(&cron_job(schedule, last_run), verified).unwrap().to_string()
    };

    for schedule in ["0 2 * * *", "@daily", "@midnight", "0 0 ? * *"] {
        assert_eq!(due(schedule, None, Some(VERIFIED)), SCHEDULED, "{schedule}");
    }
    assert_eq!(due("@every 6h", None, Some(VERIFIED)), "2026-05-04T08:00:05Z");
    assert_eq!(due("0 2 * * 1", None, Some(VERIFIED)), "2026-05-11T02:00:00Z");
    assert_eq!(due("0 2 * * *", None, None), "2026-05-02T12:00:00Z");
    let first_run = "2026-05-02T02:00:00Z";
    assert_eq!(due("0 2 * * *", Some(first_run), None), first_run);
    // Runs that make no backup do not postpone it.
    assert_eq!(due("* * * * *", Some(SCHEDULED), Some(VERIFIED)), "2026-05-04T02:01:00Z");
}

/// A deviation from a cluster whose schedule works.
#[derive(Default)]
struct Fault {
    /// A JSON pointer into the spec, whose value becomes true.
    switch: Option<&'static str>,
    /// The status of the scheduled Job, of its pod, and of its CretoBackup.
    job: Option<Value>,
    pod: Option<Value>,
    backup: Option<Value>,
    /// The message of a FailedCreate Event.
    create_failure: Option<&'static str>,
    /// The status of the condition Hibernated, and its last transition time.
    hibernated: Option<(&'static str, &'static str)>,
}

/// Returns the health of the backups with this fault, `after` the time of the scheduled run.
async fn health(fault: &Fault, after: SignedDuration) -> health::Health {
    let mut spec = spec();
    spec["paused"] = json!(false);
    spec["backup"]["suspend"] = json!(false);
    spec["hibernate"] = json!(false);
    if let Some(pointer) = fault.switch {
        *spec.pointer_mut(pointer).unwrap() = json!(true);
    }
    let mut cluster = cluster(spec);
    cluster.status.conditions.extend(fault.hibernated.map(|(status, since)| {
        let condition = json!({
            "type": "Hibernated", "status": status, "lastTransitionTime": since,
            "reason": "Hibernated", "message": "",
        });
        serde_json::from_value(condition).unwrap()
    }));

    let backup = |name: &str, time: &str, status: &Value| -> CretoBackup {
        let metadata = json!({ "name": name, "creationTimestamp": time });
        let backup =
            json!({ "metadata": metadata, "spec": { "cluster": "prod" }, "status": status });
        serde_json::from_value(backup).unwrap()
    };
    let good = json!({ "phase": "Completed", "id": "a", "sequence": 9, "verifiedAt": VERIFIED });
    let mut backups = vec![backup("monday", VERIFIED, &good)];
    backups.extend(fault.backup.iter().map(|status| backup("tuesday", SCHEDULED, status)));

    let metadata = json!({
        "name": "run", "uid": "job", "creationTimestamp": SCHEDULED, "labels": { (JOB): "run" },
        "ownerReferences": [{ "kind": "CronJob", "uid": "cron" }],
    });
    let (context, mut server) = api_server();
    let responses = async {
        while let Some((request, response)) = server.next_request().await {
            let object = |status: &Value| json!({ "metadata": metadata, "status": status });
            let item = match request.uri().path().rsplit('/').next().unwrap() {
                "jobs" => fault.job.as_ref().map(object),
                "pods" => fault.pod.as_ref().map(object),
                _ => fault
                    .create_failure
                    .map(|message| json!({ "reason": "FailedCreate", "message": message })),
            };
            let list = json!({ "apiVersion": "v1", "kind": "List", "items": Vec::from_iter(item) });
            response.send_response(Response::new(Body::from(list.to_string().into_bytes())));
        }
    };

    let cron_job = cron_job("0 2 * * *", None);
    let now = SCHEDULED.parse::<Timestamp>().unwrap();
    let assessed = async {
        let pods = crate::api::list_pods(&context.client, &cluster.names).await.unwrap();
        let runs = scheduled(&context.client, &cluster.names, "cron", &pods, now).await.unwrap();
        assess(&cluster, Some(&cron_job), &runs, &backups, now + after)
    };
    tokio::select! {
        health = assessed => health,
        () = responses => unreachable!(),
    }
}

#[tokio::test]
async fn missed_backup_is_unhealthy_after_its_grace_and_names_the_cause() {
    let none = Fault::default;
    let pod = |status: Value| Fault { job: Some(json!({})), pod: Some(status), ..none() };
    let container = |status: Value| pod(json!({ "containerStatuses": [status] }));
    let backup = |status: Value| Fault { backup: Some(status), ..none() };
    let blocked = |phase: &str, message: &str| {
        backup(json!({ "phase": phase, "message": message, "blockedSince": SCHEDULED }))
    };
    let failed = json!({ "type": "Failed", "status": "True", "message": "deadline exceeded" });
    let unscheduled = json!({ "type": "PodScheduled", "status": "False", "message": "0/3 nodes" });
    let crashed = json!({ "terminated": { "exitCode": 1, "message": "no route to the API" } });
    let no_image = json!({ "waiting": { "reason": "ImagePullBackOff" } });

    for (fault, grace_minutes, cause) in [
        (Fault { switch: Some("/paused"), ..none() }, 5, "spec.paused"),
        (Fault { switch: Some("/backup/suspend"), ..none() }, 5, "spec.backup.suspend"),
        (Fault { create_failure: Some("quota count/jobs"), ..none() }, 5, "quota count/jobs"),
        (
            Fault { job: Some(json!({})), create_failure: Some("minimum memory"), ..none() },
            5,
            "minimum memory",
        ),
        (Fault { job: Some(json!({ "conditions": [failed] })), ..none() }, 5, "deadline exceeded"),
        (pod(json!({ "conditions": [unscheduled] })), 5, "0/3 nodes"),
        (container(json!({ "state": no_image })), 5, "ImagePullBackOff"),
        (container(json!({ "name": "request", "lastState": crashed })), 5, "no route to the API"),
        (blocked("Pending", "no node votes"), 5, "no node votes"),
        (blocked("Running", "no such Secret"), 5, "no such Secret"),
        (backup(Value::Null), 90, "has not started"),
        (none(), 90, "kube-controller-manager"),
        (backup(json!({ "phase": "Verifying" })), 360, "still Verifying"),
    ] {
        let grace = SignedDuration::from_mins(grace_minutes);
        assert!(!health(&fault, grace).await.is_unhealthy(), "{cause}");
        let late = health(&fault, grace + SignedDuration::from_secs(1)).await;
        let (status, reason, message) = late.finding.unwrap();
        assert_eq!((status, reason), ("False", "BackupLate"), "{cause}");
        assert!(message.contains(cause) && message.contains("monday"), "{message}");
    }
}

#[tokio::test]
async fn metrics_have_each_clusters_newest_backup_and_its_age_limit() {
    let (context, _server) = api_server();
    let health = health(&Fault::default(), SignedDuration::ZERO).await;
    context.checks.of("uid-1", |checks| {
        checks.cluster = ["apps".into(), "prod".into()];
        checks.results.health = Some(health);
    });

    context.checks.count(&context.metrics);
    let text = context.metrics.text().unwrap();
    let labels = r#"{cluster_name="prod",cluster_namespace="apps"}"#;
    let verified = VERIFIED.parse::<Timestamp>().unwrap().as_second();
    let max_age = 24 * 3600 - 5 + 90 * 60;
    assert!(text.contains(&format!("backup_timestamp_seconds{labels} {verified}\n")), "{text}");
    assert!(text.contains(&format!("backup_max_age_seconds{labels} {max_age}\n")), "{text}");
}

#[tokio::test]
async fn hibernation_suspends_the_schedule_without_making_a_backup_late() {
    let fault = Fault { switch: Some("/hibernate"), ..Fault::default() };
    let health = health(&fault, SignedDuration::from_hours(1000)).await;
    assert!(!health.is_unhealthy() && health.deadline.is_none());

    let mut spec = spec();
    spec["hibernate"] = json!(true);
    let objects = schedule::objects(&cluster(spec), &crate::testing::settings(), "node");
    let mut objects = objects.iter().flat_map(|desired| &desired.object);
    assert!(objects.any(|object| object["spec"]["suspend"] == true));
}

#[tokio::test]
async fn hibernation_does_not_excuse_a_backup_that_was_due_while_pods_ran() {
    for (hibernated, is_unhealthy) in [
        (("True", VERIFIED), false),
        (("True", "2026-06-01T00:00:00Z"), true),
        (("False", VERIFIED), true),
    ] {
        let fault =
            Fault { switch: Some("/hibernate"), hibernated: Some(hibernated), ..Fault::default() };
        let health = health(&fault, SignedDuration::from_hours(1000)).await;
        assert_eq!(health.is_unhealthy(), is_unhealthy, "{hibernated:?}");
    }
}

#[tokio::test]
async fn archiver_whose_pod_is_refused_is_unavailable_and_its_metric_is_overdue() {
    let mut spec = spec();
    // Nothing is written for a paused cluster.
    spec["backup"]["continuous"] = json!({});
    spec["paused"] = json!(true);
    let mut cluster = cluster(spec);
    cluster.status.chain_id = Some("ff".into());

    let failure =
        json!({ "type": "ReplicaFailure", "status": "True", "message": "exceeded quota" });
    let secret = |name: &str| {
        let owner = crate::resources::parts::owner(&cluster);
        let seed = k8s_openapi::ByteString(vec![7; 32]);
        let labels = cluster.names.retained_labels();
        let metadata = json!({ "name": name, "labels": labels, "ownerReferences": [owner] });
        json!({ "metadata": metadata, "data": { (crate::names::SEED_KEY): seed } })
    };

    let (context, mut server) = api_server();
    let responses = async {
        while let Some((request, response)) = server.next_request().await {
            let object = match request.uri().path().rsplit('/').take(2).collect::<Vec<_>>()[..] {
                [name, "secrets"] => secret(name),
                [_, "deployments"] => {
                    json!({ "metadata": {}, "status": { "conditions": [failure] } })
                }
                _ => json!({ "metadata": {}, "items": [] }),
            };
            response.send_response(Response::new(Body::from(object.to_string().into_bytes())));
        }
    };

    let mut status = CretoClusterStatus::default();
    tokio::select! {
        _ = components::reconcile(&context, &cluster, &mut status, Timestamp::now()) => {}
        () = responses => unreachable!(),
    }

    let mut conditions = status.conditions.iter();
    let condition = conditions.find(|found| found.type_ == "ContinuousArchiving").unwrap();
    assert_eq!((&*condition.status, &*condition.reason), ("False", "ArchiverUnavailable"));
    assert!(condition.message.contains("exceeded quota"), "{condition:?}");

    context.checks.count(&context.metrics);
    let text = context.metrics.text().unwrap();
    let labels = r#"{cluster_name="prod",cluster_namespace="apps"}"#;
    for name in ["archived_until_timestamp_seconds", "archive_degraded"] {
        assert!(text.contains(&format!("{name}{labels} 0\n")), "{text}");
    }
}
