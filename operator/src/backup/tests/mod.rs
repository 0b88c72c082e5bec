//! Tests the objects that backups send to the API server, and how a cluster's reconcile learns of a
//! backup. Also has the helpers of the other test modules.

#![allow(clippy::unwrap_used)]

mod jobs;
mod late;
mod sources;
mod status;

use super::{apply::ensure_key, plan::is_gone, reconcile::reconcile};
use crate::{
    cluster::{
        context::{Context, ReconcileError},
        reconcile::components,
        status::archiving::backups as health,
    },
    health::Health,
    job::{JOB_NAME as JOB, REVISION},
    metrics::Metrics,
    names::ADMITTED,
    nodes::Network,
    resources::{
        Kind, admitted_hash,
        backup::{
            deployments, image,
            jobs::{
                JobBuilder, LOCATION, MIN_SEQUENCE, NODE, RESTORES, Source, UPLOADED, WITNESS,
                label, owner, set_opened_at, upload_name, verify_name,
            },
            schedule,
        },
        is_up_to_date, replacement, seal,
    },
    spec::Settings,
    testing::{builder, cluster, resource, settings},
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

/// Returns the object of this kind that the backup schedule needs, if any.
fn object(spec: Value, kind: &str) -> Option<Value> {
    let desired = schedule::objects(&cluster(spec), &settings(), "node:1");
    desired.into_iter().find(|desired| desired.key.kind.resource().kind == kind).unwrap().object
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
            .all(|desired| desired.object.is_none())
    );
}

#[test]
fn a_job_that_never_begins_does_not_end_all_backups() {
    let job = object(spec(), "CronJob").unwrap();
    assert_eq!(job["spec"]["concurrencyPolicy"], "Forbid");
    let limit = job["spec"]["jobTemplate"]["spec"]["activeDeadlineSeconds"].as_i64();
    // A run that was missed for this long is still started.
    assert!(limit < job["spec"]["startingDeadlineSeconds"].as_i64() && limit.is_some());
}

#[tokio::test]
async fn a_misspelt_image_ends_no_backups() {
    let (context, _server) = api_server();
    let mut cluster = cluster(json!({ "replicas": 4, "image": "misspelt" }));
    assert_eq!(image(&cluster, &context.settings), "misspelt", "no chain ran yet");
    cluster.status.image = Some("good".into());
    assert_eq!(image(&cluster, &context.settings), "good");
}

#[test]
fn paused_cluster_suspends_its_cron_job() {
    let mut spec = spec();
    spec["paused"] = json!(true);
    assert_eq!(object(spec, "CronJob").unwrap()["spec"]["suspend"], true);
}

#[test]
fn the_platform_may_choose_the_users_of_backups() {
    let theirs = Settings { platform_users: true, ..settings() };
    let cron_job = |settings: &Settings| {
        let desired = schedule::objects(&cluster(spec()), settings, "node:1");
        let job = desired.into_iter().find(|desired| desired.key.kind == Kind::CronJob).unwrap();
        seal(Kind::CronJob, job.object.unwrap())
    };

    let fixed = cron_job(&settings());
    let free = cron_job(&theirs);
    let mut live = fixed.object.clone();
    live["metadata"]["annotations"][ADMITTED] = json!(admitted_hash(Kind::CronJob, &live));
    assert!(is_up_to_date(&fixed, &live) && !is_up_to_date(&free, &live));
    let pod = &replacement(&free, &live)["spec"]["jobTemplate"]["spec"]["template"]["spec"];
    assert_eq!(pod["securityContext"].get("runAsUser"), None, "it does not keep its user");

    let cluster = cluster(spec());
    let backup = cluster.spec.backup.as_ref().unwrap();
    let builder = builder(&cluster, &theirs);
    let job = json!(builder.verify(0, "id", "cc", Some(&backup.retention)));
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
    let cluster = cluster(spec);
    let settings = settings();
    let backup = cluster.spec.backup.as_ref().unwrap();
    let builder = builder(&cluster, &settings);
    let job = json!(builder.verify(0, "id", "cc", Some(&backup.retention)));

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
    // A drain that evicts the pod costs no attempt.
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
    let job = |selection: &str, destination: &Destination| {
        let image = "node:1";
        let chain_id = "ff";
        let name = "new";
        let owner = owner("new", "uid");
        let settings = &settings();
        let builder =
            JobBuilder { cluster: &cluster, settings, destination, image, chain_id, name, owner };
        let selection = [selection.to_owned()];
        let annotations = builder.restore(&selection, &[]).metadata.annotations.unwrap();
        assert_eq!(annotations[RESTORES], builder.restores(&selection));
        annotations[RESTORES].clone()
    };

    assert_eq!(job("id", &here), job("id", &here));
    assert_ne!(job("id", &here), job("--sequence=9", &here));
    assert_ne!(job("id", &here), job("id", &elsewhere));
}

#[test]
fn no_job_gets_a_key_of_the_cluster() {
    let cluster = cluster(spec());
    let settings = settings();
    let backup = cluster.spec.backup.as_ref().unwrap();
    let builder = builder(&cluster, &settings);
    let source = Source {
        pod: "prod-2".into(),
        address: "10.0.0.2:9000".parse().unwrap(),
        key: "aa".into(),
    };
    let upload = json!(builder.upload(1, &source));
    let verify = json!(builder.verify(0, "id", "cc", Some(&backup.retention)));
    let restore = json!(builder.restore(&["id".into()], &[source]));

    for (job, secrets) in
        [(&upload, vec!["b-upload-1"]), (&verify, vec![]), (&restore, vec!["b-restore"])]
    {
        let pod = &job["spec"]["template"]["spec"];
        let volumes = pod["volumes"].as_array().unwrap().iter();
        let mounted: Vec<&str> =
            volumes.filter_map(|volume| volume["secret"]["secretName"].as_str()).collect();
        assert_eq!(mounted, [secrets, vec!["prod-api-clients"]].concat());
        let environment = pod["containers"][0]["env"].as_array().unwrap().iter();
        let read = environment.filter_map(|variable| {
            let secret = &variable["valueFrom"]["secretKeyRef"];
            Some((
                variable["name"].as_str()?,
                secret["name"].as_str()?,
                secret["optional"].as_bool()?,
            ))
        });
        let secrets = [
            ("AWS_ACCESS_KEY_ID", "bucket", false),
            ("AWS_SECRET_ACCESS_KEY", "bucket", false),
            ("AWS_SESSION_TOKEN", "bucket", true),
            // Without its key no pod begins, so that no backup goes out unencrypted.
            ("CRETO_BACKUP_KEY", "backup-key", false),
            ("CRETO_BACKUP_OLD_KEYS", "prod-backup-keyring", true),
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
    let cluster = cluster(spec());
    let settings = settings();
    let source =
        Source { pod: "prod-2".into(), address: "10.0.0.2:9000".parse().unwrap(), key: "a".into() };
    let mut job = builder(&cluster, &settings).upload(0, &source);
    let time = "2026-12-17T16:45:00.5Z";

    set_opened_at(&mut job, time.parse().unwrap());
    let expected = json!({ "name": "CRETO_ARCHIVE_OPENED", "value": time });
    let environment = &json!(job)["spec"]["template"]["spec"]["containers"][0]["env"];
    assert!(environment.as_array().unwrap().contains(&expected), "{environment}");
}

#[test]
fn a_backup_of_any_name_has_jobs_that_kubernetes_takes() {
    assert_eq!(upload_name("nightly", 0), "nightly-upload-0");
    // The name of a scheduled backup of the cluster with the longest name, and the longest name.
    let scheduled = |minute: u32| format!("{}-backup-{minute}", "c".repeat(40));
    for name in [scheduled(29_384_756), format!("{}d", "d.".repeat(126))] {
        for derived in [upload_name(&name, 2), verify_name(&name, 2), label(&name)] {
            assert!(derived.len() <= 63 && !derived.contains(".-"), "{derived}");
        }
    }
    assert_ne!(upload_name(&scheduled(29_384_756), 0), upload_name(&scheduled(29_384_757), 0));
}

#[test]
fn a_node_that_is_taken_away_costs_no_try() {
    let job = json!({ "metadata": { "creationTimestamp": "2026-01-01T02:00:00Z" } });
    let job: Job = serde_json::from_value(job).unwrap();
    let is_gone = |created: &str, deleted: Option<&str>| {
        let metadata =
            json!({ "name": "prod-1", "creationTimestamp": created, "deletionTimestamp": deleted });
        let pod: Pod = serde_json::from_value(json!({ "metadata": metadata })).unwrap();
        is_gone("prod-1", &job, &[pod])
    };

    let before = "2026-01-01T01:00:00Z";
    let after = "2026-01-01T02:30:00Z";
    assert!(!is_gone(before, None), "it is there, and gave no backup");
    assert!(is_gone(before, Some(after)) && is_gone(after, None));
}

/// Returns the context of an operator, and the mock API server that gets its requests.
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
async fn the_key_of_a_deleted_backup_is_not_used_for_the_next_one_of_its_name() {
    let cluster = cluster(spec());
    let destination = &cluster.spec.backup.as_ref().unwrap().destination;
    let image = "node:1";
    let chain_id = "ff";
    let name = "tonight";
    let owner = owner("tonight", "new");
    let settings = &settings();
    let builder =
        JobBuilder { cluster: &cluster, settings, destination, image, chain_id, name, owner };
    let (context, mut server) = api_server();
    let mut old = builder.key("tonight-upload-0", &[7; 32]);

    let responses = async {
        for uid in ["old", "new"] {
            let (_, response) = server.next_request().await.unwrap();
            let conflict = json!({
                "apiVersion": "v1", "kind": "Status", "status": "Failure",
                "reason": "AlreadyExists", "code": 409, "message": "already exists",
            });
            let conflict = Body::from(conflict.to_string().into_bytes());
            response.send_response(Response::builder().status(409).body(conflict).unwrap());
            old.metadata.owner_references.as_mut().unwrap()[0].uid = uid.into();
            let (_, response) = server.next_request().await.unwrap();
            response.send_response(Response::new(Body::from(serde_json::to_vec(&old).unwrap())));
        }
    };

    let keys = async {
        let key = || ensure_key(&context.client, &builder, "tonight-upload-0");
        (key().await.unwrap(), key().await.unwrap())
    };
    assert_eq!(futures::join!(keys, responses).0, (None, Some([7; 32])));
}

#[tokio::test]
async fn a_look_reads_everything_at_once() {
    let (context, mut server) = api_server();
    let cluster = cluster(json!({ "replicas": 4 }));
    let mut status = CretoClusterStatus::default();
    let requests = async {
        let mut pending = Vec::new();
        while pending.len() < 6 {
            pending.push(server.next_request().await);
        }
    };

    let at_once = tokio::select! {
        _ = components::reconcile(&context, &cluster, &mut status, Timestamp::now()) => false,
        () = requests => true,
        () = tokio::time::sleep(Duration::from_secs(30)) => false,
    };
    assert!(at_once);
}

#[tokio::test]
async fn what_failed_is_tried_again_although_the_cluster_has_no_backups() {
    let recovery = json!({ "recovery": { "backup": "monday" } });
    // The objects for a restore may also be left from a deleted cluster of the same name.
    for (bootstrap, failed) in [(Value::Null, true), (recovery, false)] {
        let cluster = cluster(json!({ "replicas": 4, "bootstrap": bootstrap }));
        let (context, mut server) = api_server();
        let mut requests = 0;
        let responses = async {
            while let Some((request, response)) = server.next_request().await {
                // Each check lists the CretoBackups once.
                requests += usize::from(request.uri().path().ends_with("/cretobackups"));
                response
                    .send_response(Response::builder().status(500).body(Body::empty()).unwrap());
            }
        };

        let reconciles = async {
            let mut status = CretoClusterStatus::default();
            components::reconcile(&context, &cluster, &mut status, Timestamp::now()).await;
            let past = Instant::now().checked_sub(Duration::from_secs(61));
            context.checks.of("uid-1", |checks| {
                checks.backups_at = past;
                checks.results.failed = checks.results.failed && failed;
            });
            components::reconcile(&context, &cluster, &mut status, Timestamp::now()).await;
        };

        tokio::select! {
            () = reconciles => {}
            () = responses => {}
        }
        assert_eq!(requests, 2, "failed: {failed}");
    }
}

#[tokio::test]
async fn a_deleted_backup_is_no_last_one_although_the_cluster_has_backups_no_more() {
    let cluster = cluster(json!({ "replicas": 4 }));
    let (context, mut server) = api_server();
    let time = Time(Timestamp::now());
    let last = LastBackup { name: "monday".into(), id: "a-1".into(), sequence: 9, time };
    context.checks.of("uid-1", |checks| {
        checks.backups_at = Instant::now().checked_sub(Duration::from_secs(61));
        checks.generation = cluster.generation;
        checks.results.health =
            Some(health::Health { last: Some(last), finding: None, deadline: None });
    });

    let responses = async {
        while let Some((request, response)) = server.next_request().await {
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
            response.send_response(Response::builder().status(code).body(body).unwrap());
        }
    };

    let mut status = CretoClusterStatus::default();
    tokio::select! {
        _ = components::reconcile(&context, &cluster, &mut status, Timestamp::now()) => {}
        () = responses => {}
    }
    assert_eq!(status.last_backup, None);
}

#[tokio::test]
async fn a_cluster_hears_of_a_backup_after_the_status_of_the_backup_was_written() {
    let cluster = resource(json!({ "replicas": 4 }));
    let mut backup = CretoBackup::new("tonight", CretoBackupSpec { cluster: "prod".into() });
    backup.metadata.namespace = Some("apps".into());
    let (context, mut server) = api_server();
    // After a check, only a change of a backup makes the next one due soon.
    context.checks.of("uid-1", |checks| checks.backups_at = Some(Instant::now()));
    let has_checked = || context.checks.of("uid-1", |checks| checks.backups_at.is_some());

    let responses = async {
        while let Some((request, response)) = server.next_request().await {
            assert!(
                request.method() != Method::PATCH || has_checked(),
                "it would read the old status"
            );
            let object = if request.uri().path().contains("/cretoclusters/") {
                serde_json::to_vec(&cluster)
            } else {
                serde_json::to_vec(&backup)
            };
            response.send_response(Response::new(Body::from(object.unwrap())));
        }
    };

    let cached = Arc::new(DeserializeGuard(Ok(backup.clone())));
    // The cluster names no bucket, so that the backup fails.
    let ended = tokio::select! {
        ended = reconcile(cached, Arc::clone(&context)) => ended.is_ok(),
        () = responses => false,
    };
    assert!(ended && !has_checked());
}

#[tokio::test]
async fn status_reaches_an_edited_backup_but_not_a_recreated_one() {
    for (uid, is_written) in [("first", true), ("second", false)] {
        let backup = |uid: &str, version: &str| {
            let metadata = json!({
                "name": "tonight", "namespace": "apps", "uid": uid, "resourceVersion": version,
            });
            json!({ "metadata": metadata, "spec": { "cluster": "prod" } })
        };
        let (context, mut server) = api_server();
        let mut versions = vec![backup("first", "1")];
        let mut was_written = false;
        let responses = async {
            while let Some((request, response)) = server.next_request().await {
                let (head, body) = request.into_parts();
                let body = body.collect().await.unwrap().to_bytes();
                let body: Value = serde_json::from_slice(&body).unwrap_or_default();
                let (code, object) = match head.uri.path().rsplit('/').next().unwrap() {
                    // It names no bucket, so that the backup fails.
                    "prod" => (200, json!(resource(json!({ "replicas": 4 })))),
                    "status" if body["metadata"]["resourceVersion"] == "1" => {
                        (409, json!({ "kind": "Status", "status": "Failure", "code": 409 }))
                    }
                    part => {
                        was_written |= part == "status";
                        (200, versions.pop().unwrap_or_else(|| backup(uid, "2")))
                    }
                };
                let body = Body::from(object.to_string().into_bytes());
                response.send_response(Response::builder().status(code).body(body).unwrap());
            }
        };

        let cached = DeserializeGuard(Ok(serde_json::from_value(backup("first", "1")).unwrap()));
        let ended = tokio::select! {
            ended = reconcile(Arc::new(cached), context) => ended.is_ok(),
            () = responses => false,
        };
        assert_eq!((ended, was_written), (true, is_written), "{uid}");
    }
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
    let mut events = Vec::new();
    let responses = async {
        while let Some((request, response)) = server.next_request().await {
            let (head, body) = request.into_parts();
            let body = body.collect().await.unwrap().to_bytes();
            let (code, object) = match head.uri.path().rsplit('/').next().unwrap() {
                // The backup fails for that.
                "prod" => failure(404, "NotFound", "there is no such CretoCluster"),
                "status" => failure(500, "", ".status.place: field not declared in schema"),
                "events" => {
                    let event: Value = serde_json::from_slice(&body).unwrap();
                    events.push(format!("{} {}", event["reason"], event["note"]));
                    (201, event)
                }
                _ => (200, json!(backup)),
            };
            let body = Body::from(object.to_string().into_bytes());
            response.send_response(Response::builder().status(code).body(body).unwrap());
        }
    };

    let cached = Arc::new(DeserializeGuard(Ok(backup.clone())));
    let error = tokio::select! {
        ended = reconcile(cached, context) => ended.err(),
        () = responses => None,
    };

    assert!(matches!(error, Some(ReconcileError::OutdatedCrds(_))), "{error:?}");
    let events = events.join("\n");
    assert!(events.contains("DefinitionsOutdated") && events.contains(".status.place"), "{events}");
}

#[tokio::test]
async fn old_failed_backups_go_although_no_other_one_succeeds() {
    let backup = |day: u32, phase: Option<&str>| {
        let time = format!("2026-01-0{day}T00:00:00Z");
        let metadata = json!({
            "name": format!("day-{day}"), "namespace": "apps", "creationTimestamp": time,
        });
        json!({
            "apiVersion": "cretoai.io/v1alpha1", "kind": "CretoBackup", "metadata": metadata,
            "spec": { "cluster": "prod" }, "status": { "phase": phase },
        })
    };
    let failed: Vec<Value> = (1..=5).map(|day| backup(day, Some("Failed"))).collect();

    let (context, mut server) = api_server();
    let mut deleted = Vec::new();
    let responses = async {
        while let Some((request, response)) = server.next_request().await {
            let name = request.uri().path().rsplit('/').next().unwrap().to_owned();
            let object = match name.as_str() {
                // It names no bucket, so that the backup fails.
                "prod" => json!(resource(json!({ "replicas": 4 }))),
                "cretobackups" => json!({ "apiVersion": "v1", "kind": "List", "items": failed }),
                _ => backup(5, None),
            };
            if request.method() == Method::DELETE {
                deleted.push(name);
            }
            response.send_response(Response::new(Body::from(object.to_string().into_bytes())));
        }
    };

    let newest = Arc::new(DeserializeGuard(Ok(serde_json::from_value(backup(5, None)).unwrap())));
    let ended = tokio::select! {
        ended = reconcile(newest, context) => ended.is_ok(),
        () = responses => false,
    };
    assert!(ended);
    assert_eq!(deleted, ["day-2", "day-1"]);
}
