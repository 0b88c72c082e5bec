//! Tests the status of a CretoBackup after one reconcile, for each state of its Jobs.

use super::*;

/// Returns a succeeded Job of the CretoBackup with the UID `owner`, and its pod with the
/// termination message `result`.
fn finished_job(name: &str, owner: &str, result: &str) -> (Value, Value) {
    let owner = json!({
        "apiVersion": "cretoai.io/v1alpha1", "kind": "CretoBackup", "name": "tonight", "uid": owner,
    });
    let cluster = cluster(spec());
    let settings = settings();
    let destination = &cluster.spec.backup.as_ref().unwrap().destination;
    let revision =
        JobBuilder { name: "tonight", ..JobBuilder::new(&cluster, &settings, destination, "ff") }
            .revision();

    let job = json!({
        "metadata": {
            "name": name, "ownerReferences": [owner],
            "annotations": { (WITNESS): r#"{"end":[9,"ff"]}"#, (REVISION): revision },
        },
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

/// Returns the status of the CretoBackup `tonight` after a reconcile that finds these Jobs with
/// their pods, and these other CretoBackups or CretoClusters.
///
/// A quota rejects every new object, and no Secret can be read. The rejection quotes the container
/// of a Job, so a test can see in the status what the operator tried to create.
async fn status_after(found: Vec<(Value, Value)>, others: &[Value]) -> Value {
    status_with(found, others, |_, _| {}).await
}

/// Returns the status as [`status_after`] does, after an edit of the CretoCluster and the
/// CretoBackup.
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
    let responses = async {
        while let Some((request, response)) = server.next_request().await {
            let (head, body) = request.into_parts();
            let body = body.collect().await.unwrap().to_bytes();
            let mut body: Value = serde_json::from_slice(&body).unwrap_or_default();
            let (code, object) = match head.uri.path().rsplit('/').next().unwrap() {
                _ if head.method == Method::POST || head.uri.path().contains("/secrets/") => {
                    let container = &body["spec"]["template"]["spec"]["containers"][0];
                    let uploaded = body["metadata"]["annotations"][UPLOADED].as_str();
                    let uploaded = uploaded.unwrap_or_default();
                    let message = format!("exceeded quota: jobs, for {container} of {uploaded}");
                    let rejection = json!({
                        "apiVersion": "v1", "kind": "Status", "status": "Failure",
                        "reason": "Forbidden", "code": 403, "message": message,
                    });
                    (403, rejection)
                }
                _ if head.method == Method::DELETE => {
                    (200, json!({ "apiVersion": "v1", "kind": "Status", "status": "Success" }))
                }
                "events" => {
                    let message = "Error creating: pods \"a\" is forbidden: exceeded quota: pods";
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
            let builder = Response::builder().status(code);
            response
                .send_response(builder.body(Body::from(object.to_string().into_bytes())).unwrap());
        }
    };

    let cached = Arc::new(DeserializeGuard(Ok(backup.clone())));
    let ended = tokio::select! {
        ended = reconcile(cached, context) => ended.is_ok(),
        () = responses => false,
    };
    assert!(ended);
    written
}

const CREATED: &str = concat!(
    r#"{"id":"a-1","sequence":9,"chainHash":"ff","payloads":3,"size":10,"newData":4,"#,
    r#""version":"0.9.0"}"#,
);

#[tokio::test]
async fn a_backup_tells_tools_whether_to_wait() {
    let conditions = async |jobs: Vec<(Value, Value)>, has_bucket: bool| {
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
            let [kind, condition_status] =
                ["type", "status"].map(|key| condition[key].as_str().unwrap());
            format!("{kind}={condition_status}")
        });
        conditions.collect::<Vec<_>>().join(" ")
    };

    let uploaded = || finished_job("tonight-upload-0", "new", CREATED);
    let verified = finished_job("tonight-verify-0", "new", "{}");
    // This API server rejects the Job that would verify the upload.
    let in_progress = conditions(vec![uploaded()], true).await;
    assert_eq!(in_progress, "Ready=False Reconciling=True Stalled=False Admitted=False");
    let completed = conditions(vec![uploaded(), verified], true).await;
    assert_eq!(completed, "Ready=True Reconciling=False Stalled=False");
    let failed = conditions(Vec::new(), false).await;
    assert_eq!(failed, "Ready=False Reconciling=False Stalled=True");
}

#[tokio::test]
async fn a_backup_whose_jobs_are_refused_says_so() {
    let status = status_after(vec![finished_job("tonight-upload-0", "new", CREATED)], &[]).await;
    assert_eq!(status["phase"], "Verifying");
    assert!(status["message"].as_str().unwrap().contains("exceeded quota"), "{status}");
    assert_eq!(status["conditions"][3]["reason"], "QuotaExceeded");
}

/// Returns a cluster that is being restored from a backup, or, if `bootstrapped`, has been.
fn restored(bootstrapped: bool) -> Value {
    let recovery = json!({ "recovery": { "backup": "last-week" } });
    let mut cluster = resource(json!({ "replicas": 4, "bootstrap": recovery }));
    cluster.status = Some(CretoClusterStatus { bootstrapped, ..CretoClusterStatus::default() });
    json!(cluster)
}

#[tokio::test]
async fn no_backup_is_removed_while_a_cluster_of_the_namespace_is_restored() {
    let prunes = async |bootstrapped: bool| {
        let uploaded = vec![finished_job("tonight-upload-0", "new", CREATED)];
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
    let names_restore = async |bootstrapped: bool| {
        let jobs = [("tonight-upload-0", CREATED), ("tonight-verify-0", "{}")];
        let jobs = jobs.map(|(name, result)| finished_job(name, "new", result)).into();
        let status = status_after(jobs, &[restored(bootstrapped)]).await;
        assert_eq!(status["phase"], "Completed");
        status["message"].to_string().contains("as long as CretoCluster prod is being restored")
    };

    // The restore may have a wrong ID, and never end.
    assert!(names_restore(false).await);
    assert!(!names_restore(true).await);
}

#[tokio::test]
async fn a_verification_that_began_before_a_restore_removes_no_backup() {
    let is_stopped = async |bootstrapped: bool| {
        let (mut job, mut pod) = finished_job("tonight-verify-0", "new", "");
        pod["status"]["containerStatuses"][1]["state"] = json!({ "running": {} });
        let container = json!({ "name": "backup", "args": ["verify", "--prune"] });
        job["spec"] = json!({ "template": { "spec": { "containers": [container] } } });
        job["status"] = Value::Null;
        let jobs = vec![finished_job("tonight-upload-0", "new", CREATED), (job, pod)];
        let status = status_after(jobs, &[restored(bootstrapped)]).await;
        status["message"].to_string().contains("earlier Jobs of this name")
    };

    assert!(is_stopped(false).await);
    assert!(!is_stopped(true).await);
}

#[tokio::test]
async fn verification_that_began_before_a_hold_is_stopped() {
    let held = [json!({
        "apiVersion": "cretoai.io/v1alpha1", "kind": "CretoBackup",
        "metadata": { "name": "audit", "annotations": { "cretoai.io/hold": "true" } },
        "spec": { "cluster": "prod" }, "status": { "phase": "Completed", "id": "audit-1" },
    })];

    for (held_ids, is_stopped) in [("other", true), ("other,audit-1", false)] {
        let (mut job, mut pod) = finished_job("tonight-verify-0", "new", "");
        pod["status"]["containerStatuses"][1]["state"] = json!({ "running": {} });
        let env = [json!({ "name": "CRETO_BACKUPS_HELD", "value": held_ids })];
        let container = json!({ "name": "backup", "args": ["verify", "--prune"], "env": env });
        job["spec"] = json!({ "template": { "spec": { "containers": [container] } } });
        job["status"] = Value::Null;
        let jobs = vec![finished_job("tonight-upload-0", "new", CREATED), (job, pod)];
        let message = status_after(jobs, &held).await["message"].to_string();
        assert_eq!(message.contains("earlier Jobs of this name"), is_stopped, "{message}");
    }
}

#[tokio::test]
async fn a_verification_hears_which_backups_are_listed() {
    let listed = |id: &str, phase: &str, chain: &str, location: &str| {
        let verified_at = (phase == "Completed").then_some("2026-01-01T00:00:00Z");
        let status = json!({
            "phase": phase, "id": id, "chainId": chain, "place": location,
            "verifiedAt": verified_at,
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

    let status =
        status_after(vec![finished_job("tonight-upload-0", "new", CREATED)], &others).await;
    assert_eq!(status["place"], "s3://chains");
    let expected = r#"{"name":"CRETO_BACKUPS_LISTED","value":"monday,sunday"}"#;
    assert!(status["message"].as_str().unwrap().contains(expected), "{status}");

    for (others, base) in [(&others[..], "sunday"), (&others[2..], "none")] {
        let status =
            status_after(vec![finished_job("tonight-upload-0", "new", CREATED)], others).await;
        let expected = json!({ "name": "CRETO_BACKUP_BASE", "value": base }).to_string();
        assert!(status["message"].as_str().unwrap().contains(&expected), "{status}");
    }
}

#[tokio::test]
async fn a_verification_is_made_again_if_nobody_heard_what_it_removed() {
    let status = async |argument: &str| {
        let (mut job, _) = finished_job("tonight-verify-0", "new", "");
        let container = json!({ "name": "backup", "args": ["verify", argument] });
        job["spec"] = json!({ "template": { "spec": { "containers": [container] } } });
        let (_, pod_of_another) = finished_job("another", "new", "");
        let jobs = vec![finished_job("tonight-upload-0", "new", CREATED), (job, pod_of_another)];
        status_after(jobs, &[]).await
    };

    let message = status("--prune").await["message"].to_string();
    assert!(message.contains("earlier Jobs of this name"), "{message}");
    assert_eq!(status("--chain-hash=ff").await["phase"], "Completed");
}

#[tokio::test]
async fn a_backup_whose_pods_are_refused_says_so() {
    let (mut job, _) = finished_job("tonight-upload-0", "new", "");
    job["metadata"]["uid"] = json!("job");
    job["status"] = Value::Null;
    let (_, pod_of_another) = finished_job("tonight-verify-0", "new", "");

    let status = status_after(vec![(job, pod_of_another)], &[]).await;
    assert_eq!(status["phase"], "Running");
    assert!(status["message"].as_str().unwrap().contains("exceeded quota: pods"), "{status}");
    assert_eq!(status["conditions"][3]["reason"], "QuotaExceeded");
}

#[tokio::test]
async fn a_backup_whose_pod_stays_on_a_lost_host_says_what_to_do() {
    let message = async |name: &str| {
        let (mut job, mut pod) = finished_job("tonight-upload-0", "new", "");
        job["status"] = Value::Null;
        pod["metadata"]["deletionTimestamp"] = json!("2026-01-01T00:00:00Z");
        pod["metadata"]["labels"] = json!({ (JOB): name });
        pod["spec"] = json!({ "nodeName": "host-a", "containers": [] });
        let state = json!({ "running": {} });
        pod["status"]["containerStatuses"] = json!([{ "name": "backup", "state": state }]);
        status_after(vec![(job, pod)], &[]).await["message"].to_string()
    };

    let reported = message("tonight-upload-0").await;
    let command = "kubectl delete job/tonight-upload-0 pod/tonight-upload-0 --force";
    assert!(reported.contains("host host-a") && reported.contains(command), "{reported}");
    assert!(!message("tonight-verify-7").await.contains("--force"), "it holds nothing up");
}

#[tokio::test]
async fn a_backup_begins_anew_once_the_spec_names_a_secret_that_exists() {
    let message = async |edit: fn(&mut CretoCluster)| {
        let (mut job, mut pod) = finished_job("tonight-upload-0", "new", "");

        job["status"] = Value::Null;
        let waiting =
            json!({ "reason": "CreateContainerConfigError", "message": "no such Secret" });
        pod["status"]["containerStatuses"][1]["state"] = json!({ "waiting": waiting });
        status_with(vec![(job, pod)], &[], |cluster, _| edit(cluster)).await["message"].to_string()
    };

    assert!(message(|_| ()).await.contains("no such Secret"));
    let edits: [fn(&mut CretoCluster); 2] = [
        |cluster| {
            let destination = &mut cluster.spec.backup.as_mut().unwrap().destination;
            destination.encryption_secret = Some("another".into());
        },
        |cluster| cluster.spec.pod_template.node_selector = [("a".into(), "b".into())].into(),
    ];
    for edit in edits {
        assert!(message(edit).await.contains("earlier Jobs of this name"));
    }
}

#[tokio::test]
async fn backup_completes_although_sidecars_keep_its_jobs_active() {
    let mut jobs = vec![
        finished_job("tonight-upload-0", "new", CREATED),
        finished_job("tonight-verify-0", "new", "{}"),
    ];
    jobs.iter_mut().for_each(|(job, _)| job["status"] = Value::Null);
    assert_eq!(status_after(jobs, &[]).await["phase"], "Completed");
}

#[tokio::test]
async fn the_jobs_of_a_deleted_backup_do_not_complete_the_next_one_of_its_name() {
    let jobs = |owner| {
        vec![
            finished_job("tonight-upload-0", owner, CREATED),
            finished_job("tonight-verify-0", owner, "{}"),
        ]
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
        let jobs = jobs.map(|(name, result)| finished_job(name, "new", result)).into();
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
            let (mut job, pod) = finished_job(&name, "new", CREATED);
            job["metadata"]["annotations"] = json!({ (NODE): name, (MIN_SEQUENCE): reaches });
            (job, pod)
        };
        let mut jobs: Vec<_> = (0..3).map(upload).collect();
        jobs.push(finished_job("tonight-verify-2", "new", "{}"));
        status_after(jobs, &[]).await
    };

    assert_eq!(status("9").await["phase"], "Completed");
    let status = status("10").await;
    assert_eq!(status["phase"], "Failed");
    assert!(status["message"].as_str().unwrap().contains("ends at sequence 9"), "{status}");
}

#[tokio::test]
async fn a_backup_goes_on_with_its_newest_try_although_an_older_job_is_gone() {
    let status = status_after(vec![finished_job("tonight-upload-1", "new", CREATED)], &[]).await;
    assert_eq!((&status["phase"], &status["id"]), (&json!("Verifying"), &json!("a-1")));
}

#[tokio::test]
async fn a_verification_does_not_count_for_the_next_upload() {
    // Its upload is made again once the verification is gone.
    let status = status_after(vec![finished_job("tonight-verify-0", "new", "{}")], &[]).await;
    assert_eq!(status["phase"], "Pending");
    assert!(status["message"].as_str().unwrap().contains("earlier Jobs of this name"), "{status}");
}

#[tokio::test]
async fn verification_outlasts_the_job_and_the_pod_of_its_upload() {
    let refused = status_after(vec![finished_job("tonight-upload-0", "new", CREATED)], &[]).await;
    let (_, uploaded) = refused["message"].as_str().unwrap().rsplit_once(" of ").unwrap();
    let mut verification = finished_job("tonight-verify-0", "new", "{}");
    verification.0["metadata"]["annotations"][UPLOADED] = json!(uploaded);
    let without_pod =
        (finished_job("tonight-upload-0", "new", "").0, finished_job("another", "new", "").1);

    for jobs in [vec![verification.clone()], vec![without_pod, verification]] {
        let status = status_after(jobs, &[]).await;
        assert_eq!((&status["phase"], &status["id"]), (&json!("Completed"), &json!("a-1")));
    }
}

#[tokio::test]
async fn a_long_backup_does_not_fail_because_its_cluster_is_paused_meanwhile() {
    // A backup that has not begun fails after six hours.
    for (before, after) in [("Running", "Running"), ("Pending", "Failed")] {
        let status = status_with(Vec::new(), &[], |cluster, backup| {
            cluster.spec.paused = true;
            let created = Timestamp::now() - Duration::from_secs(7 * 3600);
            backup.metadata.creation_timestamp = Some(Time(created));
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
        let (mut job, pod) = finished_job("tonight-upload-0", "new", "");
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
    let created = "2026-01-01T00:00:00Z";
    let message = async |deleted: Option<&str>| {
        let metadata =
            json!({ "name": "stuck", "creationTimestamp": created, "deletionTimestamp": deleted });
        let stuck = json!({
            "apiVersion": "cretoai.io/v1alpha1", "kind": "CretoBackup", "metadata": metadata,
            "spec": { "cluster": "prod" }, "status": { "phase": "Running" },
        });
        let jobs = vec![finished_job("tonight-upload-0", "new", CREATED)];
        status_after(jobs, &[stuck]).await["message"].to_string()
    };

    assert!(message(None).await.contains("backup stuck of this cluster comes first"));
    assert!(message(Some(created)).await.contains("exceeded quota"), "it is its turn");
}

/// Returns the status after an upload with this result and evidence. Its message quotes the
/// verification Job that the operator has tried to create.
async fn verification(result: &str, witness: &str, others: &[Value]) -> Value {
    let (mut job, pod) = finished_job("tonight-upload-0", "new", result);
    job["metadata"]["annotations"][WITNESS] = json!(witness);
    status_after(vec![(job, pod)], others).await
}

#[tokio::test]
async fn only_a_backup_that_the_validators_confirmed_prunes() {
    for (witness, prunes) in
        [(r#"{"end":[9,"ff"]}"#, true), (r#"{"end":[8,"ff"]}"#, false), ("", false)]
    {
        let job = verification(CREATED, witness, &[]).await["message"].to_string();
        assert!(job.contains("--chain-hash=ff"), "{job}");
        assert_eq!(
            (job.contains("--prune"), job.contains("_CONFIRMED")),
            (prunes, prunes),
            "{job}"
        );
    }

    let fork = verification(CREATED, r#"{"end":[9,"ee"]}"#, &[]).await;
    assert!(fork["failures"][0]["message"].as_str().unwrap().contains("is a fork"), "{fork}");
    assert_eq!(fork["id"], Value::Null);
}

#[tokio::test]
async fn verification_knows_the_holds_and_prunes_only_with_a_supported_image() {
    let held = [json!({
        "apiVersion": "cretoai.io/v1alpha1", "kind": "CretoBackup",
        "metadata": { "name": "audit", "annotations": { "cretoai.io/hold": "true" } },
        "spec": { "cluster": "prod" }, "status": { "phase": "Completed", "id": "audit-1" },
    })];

    for (version, prunes) in [("null", false), (r#""0.8.0""#, false), (r#""0.9.0""#, true)] {
        let result = CREATED.replace(r#""0.9.0""#, version);
        let status = verification(&result, r#"{"end":[9,"ff"]}"#, &held).await;
        let job = status["message"].as_str().unwrap();
        assert!(job.contains(r#"{"name":"CRETO_BACKUPS_HELD","value":"audit-1"}"#), "{job}");
        assert_eq!(job.contains("--prune"), prunes, "{job}");
    }
}

#[tokio::test]
async fn backup_records_the_destination_of_its_upload() {
    let (mut job, pod) = finished_job("tonight-upload-0", "new", CREATED);
    job["metadata"]["annotations"][LOCATION] = json!(r#"{"gcs":{"bucket":"earlier"}}"#);

    let status =
        status_after(vec![(job, pod), finished_job("tonight-verify-0", "new", "{}")], &[]).await;
    assert_eq!(status["place"], "gs://earlier");
    assert_eq!(status["destination"]["gcs"]["bucket"], "earlier");
}

#[tokio::test]
async fn old_job_fails_only_if_it_has_been_blocked_for_hours() {
    let ago = |hours: u64| Time(Timestamp::now() - Duration::from_secs(hours * 3600));
    let waiting = json!({ "waiting": { "reason": "ImagePullBackOff" } });
    let running = json!({ "running": {} });

    for (state, hours, phase, is_blocked) in [
        (&running, 7, "Running", false),
        (&waiting, 1, "Running", true),
        (&waiting, 7, "Failed", false),
    ] {
        let (mut job, mut pod) = finished_job("tonight-upload-0", "new", "");
        job["status"] = Value::Null;
        pod["status"]["containerStatuses"][1]["state"] = state.clone();
        let status = status_with(vec![(job, pod)], &[], |_, backup| {
            backup.metadata.creation_timestamp = Some(ago(100));
            let phase = Some("Running".into());
            let blocked_since = Some(ago(hours));
            backup.status = Some(CretoBackupStatus { phase, blocked_since, ..Default::default() });
        })
        .await;
        assert_eq!(
            (&status["phase"], status["blockedSince"].is_string()),
            (&json!(phase), is_blocked)
        );
    }
}
