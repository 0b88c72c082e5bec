//! The objects of backups as they go to the API server, and what a cluster hears of a backup.
#![allow(clippy::unwrap_used)]

use super::{
    health,
    jobs::{
        Frame, NODE, PLACE, REACHES, RESTORES, Source, label, owner, tell_opened, upload_name,
        verify_name,
    },
    reconcile::{JOB, is_gone, made_key, reconcile},
    restore::present,
    schedule,
    watch::{image, look},
};
use crate::{
    cluster::validate::Settings,
    context::{Context, ReconcileError},
    health::Health,
    metrics::Metrics,
    names::ADMITTED,
    nodes::Network,
    resources::{Kind, admitted_hash, as_wanted, replacement, seal},
    testing::{cluster, frame, resource, settings},
};
use cretoai_crds::{
    CretoBackup, CretoBackupSpec, CretoBackupStatus, CretoCluster, CretoClusterStatus, Destination,
    LastBackup,
};
use http::{Method, Request, Response};
use http_body_util::BodyExt;
use k8s_openapi::{
    api::{batch::v1::Job, core::v1::Pod},
    apimachinery::pkg::apis::meta::v1::Time,
    jiff::Timestamp,
};
use kube::{Client, client::Body, core::DeserializeGuard, runtime::events::Reporter};
use serde_json::{Value, json};
use std::{
    sync::Arc,
    time::{Duration, Instant},
};
use tower_test::mock::Handle;

fn spec() -> Value {
    json!({
        "replicas": 4,
        "backup": {
            "schedule": "0 2 * * *", "timeZone": "Europe/Berlin",
            "destination": {
                "s3": { "bucket": "chains", "credentialsSecret": "bucket", "caConfigMap": "ca" },
                "encryptionSecret": "backup-key",
            },
            "retention": { "count": 3, "maxAge": "30d" },
        },
    })
}

fn object(spec: Value, kind: &str) -> Option<Value> {
    let wanted = schedule::objects(&cluster(spec), &settings(), "node:1");
    wanted.into_iter().find(|wanted| wanted.key.kind.resource().kind == kind).unwrap().object
}

#[test]
fn a_schedule_is_a_cron_job_that_may_ask_for_backups_and_nothing_else() {
    let job = object(spec(), "CronJob").unwrap();
    assert_eq!(job["spec"]["schedule"], "0 2 * * *");
    assert_eq!(job["spec"]["timeZone"], "Europe/Berlin");
    assert_eq!(job["spec"]["suspend"], false);
    let container = &job["spec"]["jobTemplate"]["spec"]["template"]["spec"]["containers"][0];
    let uid = &container["env"][1];
    assert_eq!(uid["name"], "JOB_UID");
    let path = "metadata.labels['batch.kubernetes.io/controller-uid']";
    assert_eq!(uid["valueFrom"]["fieldRef"]["fieldPath"], path);
    let role = object(spec(), "Role").unwrap();
    let rules = json!([
        { "apiGroups": ["cretoai.io"], "resources": ["cretobackups"], "verbs": ["create"] },
    ]);
    assert_eq!(role["rules"], rules);
    for change in [json!({ "suspend": true }), json!({ "schedule": null })] {
        let mut spec = spec();
        for (key, value) in change.as_object().unwrap() {
            spec["backup"][key] = value.clone();
        }
        let job = object(spec, "CronJob");
        assert!(job.is_none_or(|job| job["spec"]["suspend"] == true), "{change}");
    }
    assert!(
        schedule::objects(&cluster(json!({ "replicas": 4 })), &settings(), "node:1")
            .iter()
            .all(|wanted| wanted.object.is_none())
    );
}

#[test]
fn a_job_that_never_begins_does_not_end_all_backups() {
    let job = object(spec(), "CronJob").unwrap();
    assert_eq!(job["spec"]["concurrencyPolicy"], "Forbid");
    let limit = job["spec"]["jobTemplate"]["spec"]["activeDeadlineSeconds"].as_i64();
    // A time that was missed for so long is still made up for.
    assert!(limit < job["spec"]["startingDeadlineSeconds"].as_i64() && limit.is_some());
}

#[tokio::test]
async fn a_misspelt_image_ends_no_backups() {
    let (context, _server) = api_server();
    let mut cluster = cluster(json!({ "replicas": 4, "image": "misspelt" }));
    assert_eq!(image(&context, &cluster), "misspelt", "no chain ran yet");
    cluster.status.image = Some("good".into());
    assert_eq!(image(&context, &cluster), "good");
}

#[test]
fn a_cron_job_whose_jobs_are_refused_is_late() {
    let due = |rests: bool, last: Option<&str>| {
        let writer = |name: &str, time: &str| json!({ "manager": name, "time": time });
        let writers = [
            writer("creto-operator", "2026-05-04T12:00:00Z"),
            writer("kube-controller-manager", "2026-05-09T02:00:00Z"),
        ];
        let job = json!({
            "metadata": { "name": "prod-backup", "managedFields": writers },
            "spec": { "schedule": "0 2 * * *" },
            "status": { "lastScheduleTime": last },
        });
        let times = schedule::due(&serde_json::from_value(job).unwrap(), rests);
        times.iter().map(ToString::to_string).collect::<Vec<_>>()
    };
    // 02:00 has come everywhere twelve hours after it came in UTC.
    assert_eq!(due(false, None), ["2026-05-05T14:00:00Z"]);
    let last = "2026-05-07T02:00:00Z";
    assert_eq!(due(false, Some(last)), [last, "2026-05-08T14:00:00Z"]);
    // The schedule was changed after its last time.
    let last = "2026-05-01T02:00:00Z";
    assert_eq!(due(false, Some(last)), [last, "2026-05-05T14:00:00Z"]);
    assert_eq!(due(true, Some(last)), [last]);
}

#[test]
fn backups_are_late_while_a_cluster_is_paused() {
    let mut spec = spec();
    spec["paused"] = json!(true);
    let mut job = object(spec, "CronJob").unwrap();
    assert_eq!(job["spec"]["suspend"], true, "no backup is made meanwhile");
    let writer = json!({ "manager": "creto-operator", "time": "2026-05-04T12:00:00Z" });
    job["metadata"]["managedFields"] = json!([writer]);
    let due = schedule::due(&serde_json::from_value(job).unwrap(), false);
    assert_eq!(due.len(), 1);
}

#[test]
fn a_schedule_in_a_word_is_late_like_any_other() {
    let due = |schedule: &str| {
        let writers = [json!({ "manager": "creto-operator", "time": "2026-05-04T12:00:00Z" })];
        let job = json!({
            "metadata": { "name": "prod-backup", "managedFields": writers },
            "spec": { "schedule": schedule },
        });
        schedule::due(&serde_json::from_value(job).unwrap(), false)
    };
    let midnight = due("0 0 * * *");
    assert_eq!(midnight.len(), 1);
    for schedule in ["@daily", "@midnight", "0 0 ? * *", "@every 24h"] {
        assert_eq!(due(schedule), midnight, "{schedule}");
    }
}

#[test]
fn the_platform_may_choose_the_users_of_backups() {
    let theirs = Settings { platform_users: true, ..settings() };
    let cron_job = |settings: &Settings| {
        let wanted = schedule::objects(&cluster(spec()), settings, "node:1");
        let job = wanted.into_iter().find(|wanted| wanted.key.kind == Kind::CronJob).unwrap();
        seal(Kind::CronJob, job.object.unwrap())
    };
    let (fixed, free) = (cron_job(&settings()), cron_job(&theirs));
    let mut live = fixed.object.clone();
    live["metadata"]["annotations"][ADMITTED] = json!(admitted_hash(Kind::CronJob, &live));
    assert!(as_wanted(&fixed, &live) && !as_wanted(&free, &live));
    let pod = &replacement(&free, &live)["spec"]["jobTemplate"]["spec"]["template"]["spec"];
    assert_eq!(pod["securityContext"].get("runAsUser"), None, "it does not keep its user");
    let cluster = cluster(spec());
    let backup = cluster.spec.backup.as_ref().unwrap();
    let frame = frame(&cluster, &theirs);
    let job = json!(frame.verify(0, "id", "cc", Some(&backup.retention)));
    let context = &job["spec"]["template"]["spec"]["securityContext"];
    assert!(context.get("runAsUser").is_none() && context["runAsNonRoot"] == true, "{context}");
}

#[test]
fn the_pods_of_backups_have_what_admission_policies_ask_for() {
    let mut spec = spec();
    let limits = json!({ "cpu": "1", "memory": "64Mi" });
    spec["resources"] = json!({ "requests": { "memory": "64Mi" }, "limits": limits });
    spec["podTemplate"] = json!({ "labels": { "team": "ledger" }, "annotations": { "note": "x" } });
    let cron_job = object(spec.clone(), "CronJob").unwrap();
    let (cluster, settings) = (cluster(spec), settings());
    let backup = cluster.spec.backup.as_ref().unwrap();
    let frame = frame(&cluster, &settings);
    let job = json!(frame.verify(0, "id", "cc", Some(&backup.retention)));
    for (job, requests) in [
        (&cron_job["spec"]["jobTemplate"], json!({ "cpu": "10m", "memory": "32Mi" })),
        // The API server refuses a request above its limit.
        (&job, json!({ "cpu": "100m" })),
    ] {
        let pod = &job["spec"]["template"];
        assert_eq!(pod["metadata"]["labels"]["team"], "ledger");
        assert_eq!(pod["metadata"]["annotations"]["note"], "x");
        let resources = &pod["spec"]["containers"][0]["resources"];
        assert_eq!((&resources["limits"], &resources["requests"]), (&limits, &requests));
    }
    // A drain that evicts the pod costs no try.
    let rules = json!([{
        "action": "Ignore", "onPodConditions": [{ "type": "DisruptionTarget", "status": "True" }],
    }]);
    assert_eq!(job["spec"]["podFailurePolicy"]["rules"], rules);
}

#[test]
fn a_restore_is_told_from_one_of_another_point_or_place() {
    let cluster = cluster(spec());
    let here = cluster.spec.backup.clone().unwrap().destination;
    let elsewhere = Destination { encryption_secret: Some("other-key".into()), ..here.clone() };
    let job = |what: &str, destination: &Destination| {
        let (image, chain_id, name) = ("node:1", "ff", "new");
        let owner = owner("new", "uid");
        let settings = &settings();
        let frame =
            Frame { cluster: &cluster, settings, destination, image, chain_id, name, owner };
        let what = [what.to_owned()];
        let annotations = frame.restore(&what, &[]).metadata.annotations.unwrap();
        assert_eq!(annotations[RESTORES], frame.restores(&what));
        annotations[RESTORES].clone()
    };
    assert_eq!(job("id", &here), job("id", &here));
    assert_ne!(job("id", &here), job("--sequence=9", &here));
    assert_ne!(job("id", &here), job("id", &elsewhere));
}

#[test]
fn no_job_gets_a_key_of_the_cluster() {
    let (cluster, settings) = (cluster(spec()), settings());
    let backup = cluster.spec.backup.as_ref().unwrap();
    let frame = frame(&cluster, &settings);
    let source = Source {
        pod: "prod-2".into(),
        address: "10.0.0.2:9000".parse().unwrap(),
        key: "aa".into(),
    };
    let upload = json!(frame.upload(1, &source));
    let verify = json!(frame.verify(0, "id", "cc", Some(&backup.retention)));
    let restore = json!(frame.restore(&["id".into()], &[source]));
    for (job, secrets) in
        [(&upload, vec!["b-upload-1"]), (&verify, vec![]), (&restore, vec!["b-restore"])]
    {
        let pod = &job["spec"]["template"]["spec"];
        let volumes = pod["volumes"].as_array().unwrap().iter();
        let mounted: Vec<&str> =
            volumes.filter_map(|volume| volume["secret"]["secretName"].as_str()).collect();
        assert_eq!(mounted, secrets);
        let environment = pod["containers"][0]["env"].as_array().unwrap().iter();
        let read = environment.filter_map(|it| {
            let secret = &it["valueFrom"]["secretKeyRef"];
            Some((it["name"].as_str()?, secret["name"].as_str()?, secret["optional"].as_bool()?))
        });
        let secrets = [
            ("AWS_ACCESS_KEY_ID", "bucket", false),
            ("AWS_SECRET_ACCESS_KEY", "bucket", false),
            ("AWS_SESSION_TOKEN", "bucket", true),
            // Without its key no pod begins, so that no backup goes out unencrypted.
            ("CRETO_BACKUP_KEY", "backup-key", false),
        ];
        assert_eq!(read.collect::<Vec<_>>(), secrets);
        assert_eq!(pod["automountServiceAccountToken"], false);
        let container = &pod["containers"][0]["securityContext"];
        assert_eq!(container["capabilities"]["drop"], json!(["ALL"]));
        assert_eq!(pod["securityContext"]["runAsNonRoot"], true);
    }
    let arguments = verify["spec"]["template"]["spec"]["containers"][0]["args"].to_string();
    for argument in ["--chain-hash=cc", "--keep=3", "--max-age=720h"] {
        assert!(arguments.contains(argument), "{arguments}");
    }
}

#[test]
fn every_pod_of_an_upload_knows_when_the_archive_was_opened() {
    let (cluster, settings) = (cluster(spec()), settings());
    let source =
        Source { pod: "prod-2".into(), address: "10.0.0.2:9000".parse().unwrap(), key: "a".into() };
    let mut job = frame(&cluster, &settings).upload(0, &source);
    let time = "2026-12-17T16:45:00.5Z";
    tell_opened(&mut job, time.parse().unwrap());
    let told = json!({ "name": "CRETO_ARCHIVE_OPENED", "value": time });
    let environment = &json!(job)["spec"]["template"]["spec"]["containers"][0]["env"];
    assert!(environment.as_array().unwrap().contains(&told), "{environment}");
}

#[test]
fn a_backup_of_any_name_has_jobs_that_kubernetes_takes() {
    assert_eq!(upload_name("nightly", 0), "nightly-upload-0");
    // What the schedule of the cluster with the longest name asks for, and the longest name.
    let scheduled = |minute: u32| format!("{}-backup-{minute}", "c".repeat(40));
    for name in [scheduled(29_384_756), format!("{}d", "d.".repeat(126))] {
        for made in [upload_name(&name, 2), verify_name(&name, 2), label(&name)] {
            assert!(made.len() <= 63 && !made.contains(".-"), "{made}");
        }
    }
    assert_ne!(upload_name(&scheduled(29_384_756), 0), upload_name(&scheduled(29_384_757), 0));
}

#[test]
fn a_node_that_is_taken_away_costs_no_try() {
    let job = json!({ "metadata": { "creationTimestamp": "2026-01-01T02:00:00Z" } });
    let job: Job = serde_json::from_value(job).unwrap();
    let is_gone = |made: &str, deleted: Option<&str>| {
        let metadata =
            json!({ "name": "prod-1", "creationTimestamp": made, "deletionTimestamp": deleted });
        let pod: Pod = serde_json::from_value(json!({ "metadata": metadata })).unwrap();
        is_gone("prod-1", &job, &[pod])
    };
    let (before, after) = ("2026-01-01T01:00:00Z", "2026-01-01T02:30:00Z");
    assert!(!is_gone(before, None), "it is there, and gave no backup");
    assert!(is_gone(before, Some(after)) && is_gone(after, None));
}

/// An operator, and the API server that it asks.
fn api_server() -> (Arc<Context>, Handle<Request<Body>, Response<Body>>) {
    let (service, server) = tower_test::mock::pair::<Request<Body>, Response<Body>>();
    let metrics = Metrics::new().unwrap();
    let health = Health::new(metrics.clone());
    let reporter = Reporter { controller: "operator".into(), instance: None };
    let client = Client::new(service, "apps");
    let context = Context::new(client, settings(), Arc::new(Network), reporter, metrics, health);
    (Arc::new(context), server)
}

#[tokio::test]
async fn a_job_of_somebody_else_is_no_restore_and_is_left_alone() {
    let cluster = cluster(spec());
    let destination = &cluster.spec.backup.as_ref().unwrap().destination;
    let (image, chain_id, name) = ("node:1", "ff", "new");
    let (owner, settings) = (owner("new", "uid"), &settings());
    let frame = Frame { cluster: &cluster, settings, destination, image, chain_id, name, owner };
    let (context, mut server) = api_server();
    let answers = async {
        while let Some((request, answer)) = server.next_request().await {
            assert_eq!(request.method(), Method::GET);
            let metadata = json!({ "name": "new-restore" });
            let job = json!({ "apiVersion": "batch/v1", "kind": "Job", "metadata": metadata });
            answer.send_response(Response::new(Body::from(job.to_string().into_bytes())));
        }
    };
    let what = ["id".to_owned()];
    let told = tokio::select! {
        found = present(&context, &frame, "new-restore", &what) => found.unwrap_err().to_string(),
        () = answers => String::new(),
    };
    assert!(told.contains("does not belong to this CretoCluster"), "{told}");
}

#[tokio::test]
async fn a_pod_that_failed_does_not_hide_that_the_next_one_restores() {
    let (cluster, settings) = (cluster(spec()), settings());
    let frame = frame(&cluster, &settings);
    let what = ["id".to_owned()];
    let told = async |next: Value| {
        let annotations = json!({ (RESTORES): frame.restores(&what) });
        let job = json!({ "metadata": { "name": "b-restore", "annotations": annotations } });
        let pod = |name: &str, phase: &str, state: &Value| {
            let container = json!({ "name": "backup", "state": state });
            json!({
                "metadata": { "name": name, "labels": { (JOB): "b-restore" } },
                "status": { "phase": phase, "containerStatuses": [container] },
            })
        };
        let failed =
            json!({ "terminated": { "exitCode": 1, "message": "the connection was cut" } });
        let phase = if next.get("running").is_some() { "Running" } else { "Failed" };
        let pods = [pod("first", "Failed", &failed), pod("next", phase, &next)];
        let (context, mut server) = api_server();
        let answers = async {
            while let Some((request, answer)) = server.next_request().await {
                let object = if request.uri().path().ends_with("/pods") {
                    json!({ "apiVersion": "v1", "kind": "List", "items": pods })
                } else {
                    job.clone()
                };
                answer.send_response(Response::new(Body::from(object.to_string().into_bytes())));
            }
        };
        tokio::select! {
            found = present(&context, &frame, "b-restore", &what) => found.unwrap().1,
            () = answers => None,
        }
    };
    assert_eq!(told(json!({ "running": {} })).await, None);
    let failed = json!({ "terminated": { "exitCode": 1, "message": "the bucket is empty" } });
    assert_eq!(told(failed).await.as_deref(), Some("the bucket is empty"));
}

#[tokio::test]
async fn the_key_of_a_deleted_backup_is_not_used_for_the_next_one_of_its_name() {
    let cluster = cluster(spec());
    let destination = &cluster.spec.backup.as_ref().unwrap().destination;
    let (image, chain_id, name) = ("node:1", "ff", "tonight");
    let (owner, settings) = (owner("tonight", "new"), &settings());
    let frame = Frame { cluster: &cluster, settings, destination, image, chain_id, name, owner };
    let (context, mut server) = api_server();
    let mut old = frame.key("tonight-upload-0", &[7; 32]);
    let answers = async {
        for uid in ["old", "new"] {
            let (_, answer) = server.next_request().await.unwrap();
            let refusal = json!({
                "apiVersion": "v1", "kind": "Status", "status": "Failure",
                "reason": "AlreadyExists", "code": 409, "message": "already exists",
            });
            let refusal = Body::from(refusal.to_string().into_bytes());
            answer.send_response(Response::builder().status(409).body(refusal).unwrap());
            old.metadata.owner_references.as_mut().unwrap()[0].uid = uid.into();
            let (_, answer) = server.next_request().await.unwrap();
            answer.send_response(Response::new(Body::from(serde_json::to_vec(&old).unwrap())));
        }
    };
    let keys = async {
        let key = || made_key(&context.client, &frame, "tonight-upload-0");
        (key().await.unwrap(), key().await.unwrap())
    };
    assert_eq!(futures::join!(keys, answers).0, (None, Some([7; 32])));
}

#[tokio::test]
async fn a_look_reads_everything_at_once() {
    let (context, mut server) = api_server();
    let cluster = cluster(json!({ "replicas": 4 }));
    let mut status = CretoClusterStatus::default();
    let asked = async {
        let mut unanswered = Vec::new();
        while unanswered.len() < 6 {
            unanswered.push(server.next_request().await);
        }
    };
    let at_once = tokio::select! {
        _ = look(&context, &cluster, &mut status) => false,
        () = asked => true,
        () = tokio::time::sleep(Duration::from_secs(30)) => false,
    };
    assert!(at_once);
}

#[tokio::test]
async fn what_failed_is_tried_again_although_the_cluster_has_no_backups() {
    let recovery = json!({ "recovery": { "backup": "monday" } });
    // What a restore needs may also have been there from a deleted cluster of the name.
    for (bootstrap, failed) in [(Value::Null, true), (recovery, false)] {
        let cluster = cluster(json!({ "replicas": 4, "bootstrap": bootstrap }));
        let (context, mut server) = api_server();
        let mut asked = 0;
        let answers = async {
            while let Some((request, answer)) = server.next_request().await {
                // Each look lists the CretoBackups once.
                asked += usize::from(request.uri().path().ends_with("/cretobackups"));
                answer.send_response(Response::builder().status(500).body(Body::empty()).unwrap());
            }
        };
        let passes = async {
            let mut status = CretoClusterStatus::default();
            look(&context, &cluster, &mut status).await;
            let past = Instant::now().checked_sub(Duration::from_secs(61));
            context.backups.of("uid-1", |seen| {
                (seen.looked, seen.failed) = (past, seen.failed && failed);
            });
            look(&context, &cluster, &mut status).await;
        };
        tokio::select! {
            () = passes => {}
            () = answers => {}
        }
        assert_eq!(asked, 2, "failed: {failed}");
    }
}

#[tokio::test]
async fn a_deleted_backup_is_no_last_one_although_the_cluster_has_backups_no_more() {
    let cluster = cluster(json!({ "replicas": 4 }));
    let (context, mut server) = api_server();
    let time = Time(Timestamp::now());
    let last = LastBackup { name: "monday".into(), id: "a-1".into(), sequence: 9, time };
    context.backups.of("uid-1", |seen| {
        seen.looked = Instant::now().checked_sub(Duration::from_secs(61));
        seen.generation = cluster.generation;
        seen.health = Some(health::Health { last: Some(last), finding: None });
    });
    let answers = async {
        while let Some((request, answer)) = server.next_request().await {
            let (code, object) = if request.uri().path().ends_with("/cretobackups") {
                (200, json!({ "apiVersion": "v1", "kind": "List", "items": [] }))
            } else {
                let status = json!({
                    "apiVersion": "v1", "kind": "Status", "status": "Failure",
                    "reason": "NotFound", "code": 404, "message": "not found",
                });
                (404, status)
            };
            let body = Body::from(object.to_string().into_bytes());
            answer.send_response(Response::builder().status(code).body(body).unwrap());
        }
    };
    let mut status = CretoClusterStatus::default();
    tokio::select! {
        _ = look(&context, &cluster, &mut status) => {}
        () = answers => {}
    }
    assert_eq!(status.last_backup, None);
}

#[tokio::test]
async fn a_cluster_hears_of_a_backup_after_the_status_of_the_backup_was_written() {
    let cluster = resource(json!({ "replicas": 4 }));
    let mut backup = CretoBackup::new("tonight", CretoBackupSpec { cluster: "prod".into() });
    backup.metadata.namespace = Some("apps".into());
    let (context, mut server) = api_server();
    // Once the cluster has looked, only news makes it look again soon.
    context.backups.of("uid-1", |seen| seen.looked = Some(Instant::now()));
    let has_looked = || context.backups.of("uid-1", |seen| seen.looked.is_some());
    let answers = async {
        while let Some((request, answer)) = server.next_request().await {
            assert!(
                request.method() != Method::PATCH || has_looked(),
                "it would read the old status"
            );
            let object = if request.uri().path().contains("/cretoclusters/") {
                serde_json::to_vec(&cluster)
            } else {
                serde_json::to_vec(&backup)
            };
            answer.send_response(Response::new(Body::from(object.unwrap())));
        }
    };
    let cached = Arc::new(DeserializeGuard(Ok(backup.clone())));
    // The cluster names no bucket, so that the backup fails.
    let ended = tokio::select! {
        ended = reconcile(cached, Arc::clone(&context)) => ended.is_ok(),
        () = answers => false,
    };
    assert!(ended && !has_looked());
}

#[tokio::test]
async fn a_backup_says_that_the_definitions_are_older_than_the_operator() {
    let mut backup = CretoBackup::new("tonight", CretoBackupSpec { cluster: "prod".into() });
    backup.metadata.namespace = Some("apps".into());
    let failure = |code: u16, reason: &str, message: &str| {
        let status = json!({
            "apiVersion": "v1", "kind": "Status", "status": "Failure",
            "reason": reason, "code": code, "message": message,
        });
        (code, status)
    };
    let (context, mut server) = api_server();
    let mut told = Vec::new();
    let answers = async {
        while let Some((request, answer)) = server.next_request().await {
            let (head, body) = request.into_parts();
            let body = body.collect().await.unwrap().to_bytes();
            let (code, object) = match head.uri.path().rsplit('/').next().unwrap() {
                // The backup fails for that.
                "prod" => failure(404, "NotFound", "there is no such CretoCluster"),
                "status" => failure(500, "", ".status.place: field not declared in schema"),
                "events" => {
                    let event: Value = serde_json::from_slice(&body).unwrap();
                    told.push(format!("{} {}", event["reason"], event["note"]));
                    (201, event)
                }
                _ => (200, json!(backup)),
            };
            let body = Body::from(object.to_string().into_bytes());
            answer.send_response(Response::builder().status(code).body(body).unwrap());
        }
    };
    let cached = Arc::new(DeserializeGuard(Ok(backup.clone())));
    let error = tokio::select! {
        ended = reconcile(cached, context) => ended.err(),
        () = answers => None,
    };
    assert!(matches!(error, Some(ReconcileError::OldDefinitions(_))), "{error:?}");
    let told = told.join("\n");
    assert!(told.contains("DefinitionsOutdated") && told.contains(".status.place"), "{told}");
}

#[tokio::test]
async fn old_failed_backups_go_although_no_other_one_succeeds() {
    let made = |day: u32, phase: Option<&str>| {
        let time = format!("2026-01-0{day}T00:00:00Z");
        let metadata = json!({
            "name": format!("day-{day}"), "namespace": "apps", "creationTimestamp": time,
        });
        json!({
            "apiVersion": "cretoai.io/v1alpha1", "kind": "CretoBackup", "metadata": metadata,
            "spec": { "cluster": "prod" }, "status": { "phase": phase },
        })
    };
    let failed: Vec<Value> = (1..=5).map(|day| made(day, Some("Failed"))).collect();
    let (context, mut server) = api_server();
    let mut deleted = Vec::new();
    let answers = async {
        while let Some((request, answer)) = server.next_request().await {
            let name = request.uri().path().rsplit('/').next().unwrap().to_owned();
            let object = match name.as_str() {
                // It names no bucket, so that the backup fails.
                "prod" => json!(resource(json!({ "replicas": 4 }))),
                "cretobackups" => json!({ "apiVersion": "v1", "kind": "List", "items": failed }),
                _ => made(5, None),
            };
            if request.method() == Method::DELETE {
                deleted.push(name);
            }
            answer.send_response(Response::new(Body::from(object.to_string().into_bytes())));
        }
    };
    let newest = Arc::new(DeserializeGuard(Ok(serde_json::from_value(made(5, None)).unwrap())));
    let ended = tokio::select! {
        ended = reconcile(newest, context) => ended.is_ok(),
        () = answers => false,
    };
    assert!(ended);
    assert_eq!(deleted, ["day-2", "day-1"]);
}

/// The Job `name` of the CretoBackup `owner`, which ended well, and its pod, which said `result`.
fn ended(name: &str, owner: &str, result: &str) -> (Value, Value) {
    let owner = json!({
        "apiVersion": "cretoai.io/v1alpha1", "kind": "CretoBackup", "name": "tonight", "uid": owner,
    });
    let job = json!({
        "metadata": { "name": name, "ownerReferences": [owner] },
        "status": { "conditions": [{ "type": "Complete", "status": "True" }] },
    });
    let state = json!({ "terminated": { "exitCode": 0, "message": result } });
    let pod = json!({
        "metadata": { "name": name, "labels": { (JOB): name } },
        "status": { "containerStatuses": [
            { "name": "a-webhook-added-this", "state": { "running": {} } },
            { "name": "backup", "state": state },
        ] },
    });
    (job, pod)
}

/// The status of the CretoBackup `tonight` after a pass that finds these Jobs with their pods, and
/// these other CretoBackups or CretoClusters. A quota allows no object more, and no Secret can be
/// read.
async fn status_after(found: Vec<(Value, Value)>, others: &[Value]) -> Value {
    status_with(found, others, |_, _| {}).await
}

/// The same after an edit of the CretoCluster and of the CretoBackup.
async fn status_with(
    found: Vec<(Value, Value)>,
    others: &[Value],
    edit: impl FnOnce(&mut CretoCluster, &mut CretoBackup),
) -> Value {
    let mut cluster = resource(spec());
    let chain_id = Some("ff".to_owned());
    cluster.status = Some(CretoClusterStatus { chain_id, ..CretoClusterStatus::default() });
    let mut backup = CretoBackup::new("tonight", CretoBackupSpec { cluster: "prod".into() });
    backup.metadata.namespace = Some("apps".into());
    backup.metadata.uid = Some("new".into());
    backup.metadata.creation_timestamp = Some(Time(Timestamp::now()));
    edit(&mut cluster, &mut backup);
    let backups: Vec<Value> = others.iter().cloned().chain([json!(backup)]).collect();
    let (jobs, pods): (Vec<Value>, Vec<Value>) = found.into_iter().unzip();
    let list = |items: Value| json!({ "apiVersion": "v1", "kind": "List", "items": items });
    let (context, mut server) = api_server();
    let mut written = Value::Null;
    let answers = async {
        while let Some((request, answer)) = server.next_request().await {
            let (head, body) = request.into_parts();
            let body = body.collect().await.unwrap().to_bytes();
            let mut body: Value = serde_json::from_slice(&body).unwrap_or_default();
            let (code, object) = match head.uri.path().rsplit('/').next().unwrap() {
                _ if head.method == Method::POST || head.uri.path().contains("/secrets/") => {
                    let container = &body["spec"]["template"]["spec"]["containers"][0];
                    let message = format!("exceeded quota: jobs, for {container}");
                    let refusal = json!({
                        "apiVersion": "v1", "kind": "Status", "status": "Failure",
                        "reason": "Forbidden", "code": 403, "message": message,
                    });
                    (403, refusal)
                }
                _ if head.method == Method::DELETE => {
                    (200, json!({ "apiVersion": "v1", "kind": "Status", "status": "Success" }))
                }
                "events" => {
                    let message = "Error creating: exceeded quota: pods";
                    let event = json!({ "reason": "FailedCreate", "message": message });
                    (200, list(json!([event])))
                }
                "jobs" => (200, list(json!(jobs))),
                "pods" => (200, list(json!(pods))),
                "cretobackups" => (200, list(json!(backups))),
                "cretoclusters" => (200, list(json!(others))),
                "prod" => (200, json!(cluster)),
                _ => (200, json!(backup)),
            };
            if head.uri.path().ends_with("/status") {
                written = body["status"].take();
            }
            let answered = Response::builder().status(code);
            answer
                .send_response(answered.body(Body::from(object.to_string().into_bytes())).unwrap());
        }
    };
    let cached = Arc::new(DeserializeGuard(Ok(backup.clone())));
    let ended = tokio::select! {
        ended = reconcile(cached, context) => ended.is_ok(),
        () = answers => false,
    };
    assert!(ended);
    written
}

const CREATED: &str =
    r#"{"id":"a-1","sequence":9,"chainHash":"ff","payloads":3,"size":10,"newData":4}"#;

#[tokio::test]
async fn a_backup_tells_tools_whether_to_wait() {
    let told = async |jobs: Vec<(Value, Value)>, has_bucket: bool| {
        let status = status_with(jobs, &[], |cluster, backup| {
            backup.metadata.generation = Some(1);
            if !has_bucket {
                cluster.spec.backup = None;
            }
        })
        .await;
        assert_eq!(status["observedGeneration"], 1);
        let conditions = status["conditions"].as_array().unwrap().iter().map(|condition| {
            assert_eq!(condition["observedGeneration"], 1);
            let [kind, truth] = ["type", "status"].map(|key| condition[key].as_str().unwrap());
            format!("{kind}={truth}")
        });
        conditions.collect::<Vec<_>>().join(" ")
    };
    let uploaded = || ended("tonight-upload-0", "new", CREATED);
    let verified = ended("tonight-verify-0", "new", "{}");
    let goes_on = told(vec![uploaded()], true).await;
    assert_eq!(goes_on, "Ready=False Reconciling=True Stalled=False");
    let completed = told(vec![uploaded(), verified], true).await;
    assert_eq!(completed, "Ready=True Reconciling=False Stalled=False");
    let failed = told(Vec::new(), false).await;
    assert_eq!(failed, "Ready=False Reconciling=False Stalled=True");
}

#[tokio::test]
async fn a_backup_whose_jobs_are_refused_says_so() {
    let status = status_after(vec![ended("tonight-upload-0", "new", CREATED)], &[]).await;
    assert_eq!(status["phase"], "Verifying");
    assert!(status["message"].as_str().unwrap().contains("exceeded quota"), "{status}");
}

/// A cluster that is restored from a backup, or was.
fn restored(bootstrapped: bool) -> Value {
    let recovery = json!({ "recovery": { "backup": "last-week" } });
    let mut cluster = resource(json!({ "replicas": 4, "bootstrap": recovery }));
    cluster.status = Some(CretoClusterStatus { bootstrapped, ..CretoClusterStatus::default() });
    json!(cluster)
}

#[tokio::test]
async fn no_backup_is_removed_while_a_cluster_of_the_namespace_is_restored() {
    let prunes = async |bootstrapped: bool| {
        let uploaded = vec![ended("tonight-upload-0", "new", CREATED)];
        let message =
            status_after(uploaded, &[restored(bootstrapped)]).await["message"].to_string();
        assert!(message.contains("--chain-hash=ff"), "{message}");
        message.contains("--prune")
    };
    assert!(!prunes(false).await);
    assert!(prunes(true).await);
}

#[tokio::test]
async fn a_restore_for_which_outdated_backups_stay_is_named() {
    let told = async |bootstrapped: bool| {
        let jobs = [("tonight-upload-0", CREATED), ("tonight-verify-0", "{}")];
        let jobs = jobs.map(|(name, result)| ended(name, "new", result)).into();
        let status = status_after(jobs, &[restored(bootstrapped)]).await;
        assert_eq!(status["phase"], "Completed");
        status["message"].to_string().contains("as long as CretoCluster prod is being restored")
    };
    // It may have a wrong id, and never end.
    assert!(told(false).await);
    assert!(!told(true).await);
}

#[tokio::test]
async fn a_verification_that_began_before_a_restore_removes_no_backup() {
    let is_stopped = async |bootstrapped: bool| {
        let (mut job, pod) = ended("tonight-verify-0", "new", "");
        let container = json!({ "name": "backup", "args": ["verify", "--prune"] });
        job["spec"] = json!({ "template": { "spec": { "containers": [container] } } });
        job["status"] = Value::Null;
        let jobs = vec![ended("tonight-upload-0", "new", CREATED), (job, pod)];
        let status = status_after(jobs, &[restored(bootstrapped)]).await;
        status["message"].to_string().contains("earlier Jobs of this name")
    };
    assert!(is_stopped(false).await);
    assert!(!is_stopped(true).await);
}

#[tokio::test]
async fn a_verification_hears_which_backups_are_listed() {
    let listed = |id: &str, phase: &str, chain: &str, place: &str| {
        let verified_at = (phase == "Completed").then_some("2026-01-01T00:00:00Z");
        let status = json!({
            "phase": phase, "id": id, "chainId": chain, "place": place, "verifiedAt": verified_at,
        });
        json!({
            "apiVersion": "cretoai.io/v1alpha1", "kind": "CretoBackup", "metadata": { "name": id },
            "spec": { "cluster": "prod" }, "status": status,
        })
    };
    let others = [
        listed("sunday", "Completed", "ff", "s3://chains"),
        listed("monday", "Completed", "ff", "s3://chains"),
        listed("unverified", "Failed", "ff", "s3://chains"),
        listed("of-an-old-chain", "Completed", "ee", "s3://chains"),
        // It is there still, in the bucket that the spec named before.
        listed("elsewhere", "Completed", "ff", "https://s3.example.com/chains"),
    ];
    let status = status_after(vec![ended("tonight-upload-0", "new", CREATED)], &others).await;
    assert_eq!(status["place"], "s3://chains");
    let told = r#"{"name":"CRETO_BACKUPS_LISTED","value":"monday,sunday"}"#;
    assert!(status["message"].as_str().unwrap().contains(told), "{status}");
}

#[tokio::test]
async fn a_verification_is_made_again_if_nobody_heard_what_it_removed() {
    let status = async |argument: &str| {
        let (mut job, _) = ended("tonight-verify-0", "new", "");
        let container = json!({ "name": "backup", "args": ["verify", argument] });
        job["spec"] = json!({ "template": { "spec": { "containers": [container] } } });
        let (_, pod_of_another) = ended("another", "new", "");
        let jobs = vec![ended("tonight-upload-0", "new", CREATED), (job, pod_of_another)];
        status_after(jobs, &[]).await
    };
    let unheard = status("--prune").await["message"].to_string();
    assert!(unheard.contains("earlier Jobs of this name"), "{unheard}");
    assert_eq!(status("--chain-hash=ff").await["phase"], "Completed");
}

#[tokio::test]
async fn a_backup_whose_pods_are_refused_says_so() {
    let (mut job, _) = ended("tonight-upload-0", "new", "");
    job["metadata"]["uid"] = json!("job");
    job["status"] = Value::Null;
    let (_, pod_of_another) = ended("tonight-verify-0", "new", "");
    let status = status_after(vec![(job, pod_of_another)], &[]).await;
    assert_eq!(status["phase"], "Running");
    assert!(status["message"].as_str().unwrap().contains("exceeded quota: pods"), "{status}");
}

#[tokio::test]
async fn a_backup_whose_pod_stays_on_a_lost_host_says_what_to_do() {
    let message = async |name: &str| {
        let (mut job, mut pod) = ended("tonight-upload-0", "new", "");
        job["status"] = Value::Null;
        pod["metadata"]["deletionTimestamp"] = json!("2026-01-01T00:00:00Z");
        pod["metadata"]["labels"] = json!({ (JOB): name });
        pod["spec"] = json!({ "nodeName": "host-a", "containers": [] });
        let state = json!({ "running": {} });
        pod["status"]["containerStatuses"] = json!([{ "name": "backup", "state": state }]);
        status_after(vec![(job, pod)], &[]).await["message"].to_string()
    };
    let told = message("tonight-upload-0").await;
    let command = "kubectl delete job/tonight-upload-0 pod/tonight-upload-0 --force";
    assert!(told.contains("host host-a") && told.contains(command), "{told}");
    assert!(!message("tonight-verify-7").await.contains("--force"), "it holds nothing up");
}

#[tokio::test]
async fn a_backup_begins_anew_once_the_spec_names_a_secret_that_exists() {
    let message = async |place: &str| {
        let (mut job, mut pod) = ended("tonight-upload-0", "new", "");
        job["metadata"]["annotations"] = json!({ (PLACE): place });
        job["status"] = Value::Null;
        let waits = json!({ "reason": "CreateContainerConfigError", "message": "no such Secret" });
        pod["status"]["containerStatuses"][1]["state"] = json!({ "waiting": waits });
        status_after(vec![(job, pod)], &[]).await["message"].to_string()
    };
    let place = json!(cluster(spec()).spec.backup.unwrap().destination).to_string();
    assert!(message(&place).await.contains("no such Secret"));
    assert!(message("that of before").await.contains("earlier Jobs of this name"));
}

#[tokio::test]
async fn the_jobs_of_a_deleted_backup_do_not_complete_the_next_one_of_its_name() {
    let jobs = |owner| {
        vec![ended("tonight-upload-0", owner, CREATED), ended("tonight-verify-0", owner, "{}")]
    };
    let status = status_after(jobs("old"), &[]).await;
    assert_eq!((&status["phase"], &status["id"]), (&json!("Pending"), &Value::Null));
    let status = status_after(jobs("new"), &[]).await;
    assert_eq!((&status["phase"], &status["id"]), (&json!("Completed"), &json!("a-1")));
}

#[tokio::test]
async fn a_backup_of_a_deleted_chain_does_not_become_one_of_the_next() {
    for (chain, phase) in [("ff", "Completed"), ("ee", "Failed")] {
        let jobs = [("tonight-upload-0", CREATED), ("tonight-verify-0", "{}")];
        let jobs = jobs.map(|(name, result)| ended(name, "new", result)).into();
        let status = status_with(jobs, &[], |_, backup| {
            let chain_id = Some(chain.to_owned());
            backup.status = Some(CretoBackupStatus { chain_id, ..CretoBackupStatus::default() });
        })
        .await;
        assert_eq!((&status["phase"], &status["chainId"]), (&json!(phase), &json!(chain)));
    }
}

#[tokio::test]
async fn a_node_that_gives_an_old_archive_makes_no_backup() {
    let status = async |reaches: &str| {
        let upload = |number| {
            let name = upload_name("tonight", number);
            let (mut job, pod) = ended(&name, "new", CREATED);
            job["metadata"]["annotations"] = json!({ (NODE): name, (REACHES): reaches });
            (job, pod)
        };
        let mut jobs: Vec<_> = (0..3).map(upload).collect();
        jobs.push(ended("tonight-verify-2", "new", "{}"));
        status_after(jobs, &[]).await
    };
    assert_eq!(status("9").await["phase"], "Completed");
    let status = status("10").await;
    assert_eq!(status["phase"], "Failed");
    assert!(status["message"].as_str().unwrap().contains("ends at sequence 9"), "{status}");
}

#[tokio::test]
async fn a_backup_goes_on_with_its_newest_try_although_an_older_job_is_gone() {
    let status = status_after(vec![ended("tonight-upload-1", "new", CREATED)], &[]).await;
    assert_eq!((&status["phase"], &status["id"]), (&json!("Verifying"), &json!("a-1")));
}

#[tokio::test]
async fn a_verification_does_not_count_for_the_next_upload() {
    // Its upload is made again once the verification is gone.
    let status = status_after(vec![ended("tonight-verify-0", "new", "{}")], &[]).await;
    assert_eq!(status["phase"], "Pending");
    assert!(status["message"].as_str().unwrap().contains("earlier Jobs of this name"), "{status}");
}

#[tokio::test]
async fn a_long_backup_does_not_fail_because_its_cluster_is_paused_meanwhile() {
    // One that has not begun gives up after six hours.
    for (before, after) in [("Running", "Running"), ("Pending", "Failed")] {
        let status = status_with(Vec::new(), &[], |cluster, backup| {
            cluster.spec.paused = true;
            let made = Timestamp::now() - Duration::from_secs(7 * 3600);
            backup.metadata.creation_timestamp = Some(Time(made));
            let phase = Some(before.to_owned());
            backup.status = Some(CretoBackupStatus { phase, ..CretoBackupStatus::default() });
        })
        .await;
        assert_eq!(status["phase"], after);
        assert!(status["message"].as_str().unwrap().contains("is paused"), "{status}");
    }
}

#[tokio::test]
async fn a_backup_waits_as_long_after_a_long_try_as_before_the_first() {
    let ago = |hours: u64| Time(Timestamp::now() - Duration::from_secs(hours * 3600));
    for (hours, phase) in [(1, "Running"), (7, "Failed")] {
        let (mut job, pod) = ended("tonight-upload-0", "new", "");
        let end = json!({ "type": "Failed", "status": "True", "lastTransitionTime": ago(hours) });
        job["status"]["conditions"] = json!([end]);
        let status = status_with(vec![(job, pod)], &[], |_, backup| {
            backup.metadata.creation_timestamp = Some(ago(15));
            let phase = Some("Running".to_owned());
            backup.status = Some(CretoBackupStatus { phase, ..CretoBackupStatus::default() });
        })
        .await;
        assert_eq!(status["phase"], phase, "{status}");
    }
}

#[tokio::test]
async fn a_backup_that_had_to_wait_for_another_one_has_its_own_time() {
    let ago = |hours: u64| Time(Timestamp::now() - Duration::from_secs(hours * 3600));
    for (hours, phase) in [(1, "Pending"), (7, "Failed")] {
        let before = json!({
            "apiVersion": "cretoai.io/v1alpha1", "kind": "CretoBackup",
            "metadata": { "name": "before", "creationTimestamp": ago(16) },
            "spec": { "cluster": "prod" },
            "status": { "phase": "Completed", "verifiedAt": ago(hours) },
        });
        let status = status_with(Vec::new(), &[before], |_, backup| {
            backup.metadata.creation_timestamp = Some(ago(15));
        })
        .await;
        assert_eq!(status["phase"], phase, "{status}");
    }
}

#[tokio::test]
async fn backups_that_are_asked_for_faster_than_they_are_made_do_not_pile_up() {
    let ago = |hours: u64| Time(Timestamp::now() - Duration::from_secs(hours * 3600));
    let other = |name: &str, hours: u64, status: Value| {
        json!({
            "apiVersion": "cretoai.io/v1alpha1", "kind": "CretoBackup",
            "metadata": { "name": name, "creationTimestamp": ago(hours) },
            "spec": { "cluster": "prod" }, "status": status,
        })
    };
    let others = [
        other("last", 10, json!({ "phase": "Completed", "verifiedAt": ago(1) })),
        other("present", 9, json!({ "phase": "Running" })),
    ];
    for (hours, phase) in [(5, "Pending"), (7, "Failed")] {
        let status = status_with(Vec::new(), &others, |_, backup| {
            backup.metadata.creation_timestamp = Some(ago(hours));
        })
        .await;
        assert_eq!(status["phase"], phase, "{status}");
        assert!(status["message"].as_str().unwrap().contains("backup present of"), "{status}");
    }
}

#[tokio::test]
async fn a_backup_that_is_being_deleted_holds_no_other_one_up() {
    let made = "2026-01-01T00:00:00Z";
    let message = async |deleted: Option<&str>| {
        let metadata =
            json!({ "name": "stuck", "creationTimestamp": made, "deletionTimestamp": deleted });
        let stuck = json!({
            "apiVersion": "cretoai.io/v1alpha1", "kind": "CretoBackup", "metadata": metadata,
            "spec": { "cluster": "prod" }, "status": { "phase": "Running" },
        });
        let jobs = vec![ended("tonight-upload-0", "new", CREATED)];
        status_after(jobs, &[stuck]).await["message"].to_string()
    };
    assert!(message(None).await.contains("backup stuck of this cluster comes first"));
    assert!(message(Some(made)).await.contains("exceeded quota"), "it is its turn");
}
