//! Tests a standby in a second region, and a cluster that a restored chain has superseded.
//!
//! A standby starts no chain, and watches a replica of the bucket until it is told to restore. A
//! successor is a chain that was restored from this one. Once there is one, the gateway may be
//! fenced: it then accepts no writes.

use super::{
    production::Production,
    recovery::{JOB, Setup, found},
    *,
};
use crate::{clock::Clock, resources::backup::deployments::SUCCESSORS_PATH};
use cretoai_control::{archiver::ARCHIVER_STATUS_PATH, gateway::CONFIG_PATH};
use cretoai_crds::conditions::{Severity, problems};
use k8s_openapi::jiff::SignedDuration;

const GATEWAY: &str = "/apis/apps/v1/namespaces/apps/deployments/prod-api";
const ARCHIVER: &str = "/apis/apps/v1/namespaces/apps/deployments/prod-archiver";
const READER: &str = "/apis/apps/v1/namespaces/apps/deployments/prod-history";
const PODS: &str = "/api/v1/namespaces/apps/pods";
const CRON_JOB: &str = "/apis/batch/v1/namespaces/apps/cronjobs/prod-backup";
const RESTORE: &str = "/apis/batch/v1/namespaces/apps/jobs/prod-restore";

fn status_of(setup: &Setup) -> CretoClusterStatus {
    serde_json::from_value(setup.get(CLUSTER).unwrap()["status"].take()).unwrap()
}

fn reason(setup: &Setup, kind: &str) -> Option<String> {
    status::find(&status_of(setup).conditions, kind).map(|found| found.reason.clone())
}

fn metric(setup: &Setup, name: &str) -> Option<i64> {
    setup.context.checks.count(&setup.context.metrics);
    let text = setup.context.metrics.text().unwrap();
    let line = text.lines().find(|line| line.starts_with(&format!("{name}{{")))?;
    line.rsplit(' ').next()?.parse().ok()
}

/// Returns `production.yaml` as a standby, whose nodes are attested.
async fn standby() -> Setup {
    let setup = Production::new().setup;
    setup.edit_spec(&json!({ "backup": { "standby": {}, "waitForRestore": null } }));
    setup.reconcile().await;
    start_pods(&setup.server);
    setup.reconcile().await;
    setup
}

#[tokio::test]
async fn standby_is_healthy_for_as_long_as_it_waits_and_shows_the_newest_record() {
    let mut setup = standby().await;
    let chain = "5a".repeat(32);
    let restore =
        json!({ "chainId": chain, "sequence": 12, "archivedAt": "2026-12-01T00:10:00.5Z" });
    setup.finish_search(0, &search_result(restore, Value::Null)).await;
    let later = || Timestamp::now() + SignedDuration::from_hours(48);
    Arc::get_mut(&mut setup.context).unwrap().clock = Clock::new(later);
    setup.reconcile().await;

    let status = status_of(&setup);
    let replica = json!({ "chainId": chain, "sequence": 12, "archivedAt": "2026-12-01T00:10:00Z" });
    assert_eq!(json!(status.standby), replica);
    assert_eq!(status.summary.as_ref().unwrap().quorum, "standby");
    let mut problems = problems(&status.conditions, later());
    problems.retain(|problem| problem.severity < Severity::Info);
    assert!(problems.is_empty(), "{problems:#?}");
    assert_eq!((reason(&setup, condition::READY), setup.get(GENESIS)), (None, None));
    assert_eq!(setup.get(CRON_JOB), None);
    let archived = metric(&setup, "creto_operator_standby_archived_timestamp_seconds");
    assert_eq!(archived, status.standby.unwrap().archived_at.map(|time| time.0.as_second()));
    assert_eq!(metric(&setup, "creto_operator_standby_max_age_seconds"), Some(900));
}

/// Returns the result of a search that lists a chain with a newer backup first.
fn search_result(restore: Value, anchor_log: Value) -> String {
    let left = json!({ "chainId": "left", "sequence": 141, "madeAt": "2026-12-02T00:00:00Z" });
    json!({ "ledgers": [left], "omitted": 0, "restore": restore, "anchorLog": anchor_log })
        .to_string()
}

#[tokio::test]
async fn standby_repeats_the_chain_the_sequence_and_the_problem_of_the_preflight() {
    let setup = standby().await;
    let job = setup.get(JOB).unwrap();
    let env = job["spec"]["template"]["spec"]["containers"][0]["env"].as_array().unwrap();
    let key = env.iter().find(|set| set["name"] == "CRETO_BACKUP_KEY").unwrap();
    assert_eq!(key["valueFrom"]["secretKeyRef"]["optional"], true);

    for (problem, degraded) in [(Some("a hole"), ["True", "FailoverAtRisk"]), (None, ["False", ""])]
    {
        let restore = json!({
            "chainId": "taken", "sequence": 9, "problem": problem, "lagging": true,
            "keyMissing": true, "unchecked": "the contents",
        });
        setup.finish_search(0, &search_result(restore, Value::Null)).await;
        let expected = json!({ "chainId": "taken", "sequence": 9, "keyMissing": true });
        assert_eq!(json!(status_of(&setup).standby), expected);
        let [status, reason, _] = setup.condition(condition::DEGRADED);
        assert!(status == degraded[0] && reason.starts_with(degraded[1]), "{status} {reason}");
        assert!(setup.condition(condition::EARLIER_LEDGER)[2].contains("the contents"));
    }

    setup.finish_search(0, &search_result(json!({ "error": "timeout" }), Value::Null)).await;
    assert_eq!(setup.condition(condition::CONFIG_WARNING)[..2], ["True", "CheckFailed"]);
    assert_eq!(status_of(&setup).standby.unwrap().sequence, Some(9));
}

#[tokio::test]
async fn witnessed_standby_warns_until_it_has_the_key_of_its_own_origin() {
    let setup = standby().await;
    for (origin, log, expected) in [
        (None, Value::Null, "OriginShared"),
        (Some("west-1"), json!({ "error": "in use" }), "OriginUnusable"),
        (Some("west-2"), json!({ "key": "west-2+key" }), "AsExpected"),
    ] {
        let anchoring = json!({ "keySecret": "anchor-key", "witnesses": [], "origin": origin });
        setup.edit_spec(&json!({ "backup": { "continuous": { "anchoring": anchoring } } }));
        setup.reconcile().await;
        assert!(setup.get(JOB).unwrap().to_string().contains(origin.unwrap_or_default()));
        setup.finish_search(0, &search_result(json!({ "chainId": "taken" }), log)).await;
        assert_eq!(setup.condition(condition::CONFIG_WARNING)[1], expected);
    }
    assert_eq!(status_of(&setup).standby.unwrap().anchor_key.unwrap(), "west-2+key");
}

#[tokio::test]
async fn successor_is_not_reported_as_an_earlier_ledger() {
    let setup = Setup::new(Some(false), "0.9.0").await;
    let chain = "5a".repeat(32);
    setup.save_recovery_file();
    setup.reconcile().await;

    let successors = json!([{ "chainId": chain, "authentic": true }]);
    setup.edit(CLUSTER, &json!({ "status": { "successors": successors } }));
    setup.finish_search(0, &found(&[&chain])).await;

    assert_eq!(setup.condition(condition::EARLIER_LEDGER)[1], "Continued");
    assert_eq!(setup.condition(condition::SUPERSEDED)[0], "True");
}

#[tokio::test]
async fn standby_starts_no_chain_beside_an_empty_replica() {
    let setup = standby().await;
    setup.finish_search(0, &found(&[])).await;

    assert_eq!((setup.get(GENESIS), setup.secret("prod-backup-key")), (None, None));
    assert_eq!(setup.condition(condition::CONFIG_WARNING)[..2], ["True", "ReplicaEmpty"]);
    assert_eq!(metric(&setup, "creto_operator_standby_archived_timestamp_seconds"), Some(0));
    assert!(setup.get(JOB).is_some(), "the search goes on");
}

#[tokio::test]
async fn short_restore_of_a_standby_needs_a_reader_of_its_source() {
    let setup = standby().await;
    let chain = "5a".repeat(32);
    let recovery = json!({
        "id": "latest", "chainId": chain, "newestMb": 256,
        "destination": { "s3": { "bucket": "elsewhere" } },
    });

    setup.edit_spec(&json!({ "bootstrap": { "recovery": recovery } }));
    setup.reconcile().await;

    assert_eq!(setup.condition(condition::STALLED)[..2], ["True", "RestoreFailed"]);
    assert_eq!(setup.get(RESTORE), None);
    assert_eq!(metric(&setup, "creto_operator_standby_max_age_seconds"), None);
    assert!(setup.get(CRON_JOB).is_some());
}

/// Makes a running archiver report `successors` and a gateway its configuration, and reconciles.
async fn report(production: &Production, successors: Value, mut gateway: Value) {
    let setup = &production.setup;
    let names = crate::names::Names::new("apps", "prod");
    let status = status_of(setup);
    let labels = crate::resources::backup::deployments::selector(&names, "archiver");
    let pod = json!({
        "metadata": { "name": "archiver", "labels": labels },
        "status": { "phase": "Running", "podIP": "127.0.0.1" },
    });
    setup.put("/api/v1/namespaces/apps/pods/archiver", pod);

    let successors = json!({ "chainId": status.chain_id, "successors": successors });
    gateway["protocol"] = json!(4);
    let reports = [(SUCCESSORS_PATH, successors), (CONFIG_PATH, gateway)];
    production.nodes.pod_reports.lock().unwrap().extend(reports);

    setup.context.checks.of("uid-1", |last| last.archive_at = None);
    setup.reconcile().await;
}

#[tokio::test]
async fn successor_is_reported_until_it_is_abandoned() {
    let mut production = Production::new();
    let next = "5a".repeat(32);
    production.install().await;
    let setup = &production.setup;
    setup.edit_spec(&json!({ "backup": { "continuous": { "fence": false } } }));
    setup.reconcile().await;
    assert!(!setup.get(GATEWAY).unwrap().to_string().contains("CRETO_FENCE"));
    setup.edit_spec(&json!({ "backup": { "continuous": { "fence": null } } }));

    let successor = |authentic| json!([{ "chainId": next, "authentic": authentic }]);
    report(&production, Value::Null, json!({})).await;
    assert_eq!(setup.condition(condition::SUPERSEDED)[..2], ["Unknown", "NoReport"]);
    assert_eq!(metric(setup, "creto_operator_cluster_superseded"), Some(0));
    for (successors, fenced, expected) in [
        (json!([]), false, None),
        (successor(false), false, Some("SuccessorClaimed")),
        (successor(true), false, Some("SuccessorFound")),
        // An archiver that has restarted knows nothing yet.
        (Value::Null, true, Some("Fenced")),
        // The bucket has lost the successor, or the archiver its key.
        (json!([]), true, Some("Fenced")),
        (successor(false), true, Some("Fenced")),
    ] {
        report(&production, successors, json!({ "fenced": fenced })).await;
        assert_eq!(reason(setup, condition::SUPERSEDED).as_deref(), expected);
        let alerts = metric(setup, "creto_operator_cluster_superseded");
        assert_eq!(alerts, Some(expected.is_some().into()));
    }

    assert_eq!(setup.condition(condition::READY)[0], "False");
    assert!(events(&setup.server).iter().any(|event| event.starts_with("Superseded")));
    assert!(setup.get("/api/v1/namespaces/apps/services/prod-archiver").is_some());

    setup.edit_spec(&json!({ "backup": { "abandonedChains": [next] } }));
    report(&production, successor(true), json!({})).await;
    assert_eq!(reason(setup, condition::SUPERSEDED), None);
    let env =
        setup.get(GATEWAY).unwrap()["spec"]["template"]["spec"]["containers"][0]["env"].take();
    for (name, value) in [
        ("CRETO_FENCE", "http://prod-archiver.apps.svc:9090"),
        ("CRETO_ABANDONED_CHAINS", &next),
        ("CRETO_SUCCESSORS", &next),
    ] {
        assert!(
            env.as_array().unwrap().contains(&json!({ "name": name, "value": value })),
            "{env}"
        );
    }
}

/// Starts an archiver from the Deployment's current template, in place of the earlier one.
fn start_archiver(setup: &Setup) {
    let mut pod = setup.get(ARCHIVER).unwrap()["spec"]["template"].take();
    pod["metadata"]["name"] = json!("archiver");
    pod["status"] = json!({ "phase": "Running", "podIP": "127.0.0.1" });
    setup.put(&format!("{PODS}/archiver"), pod);
}

async fn check_archiver(setup: &Setup) {
    setup.context.checks.of("uid-1", |last| last.archive_at = None);
    setup.reconcile().await;
}

#[tokio::test]
async fn failing_search_for_successors_makes_the_fence_unknown() {
    let mut production = Production::new();
    production.install().await;
    let setup = &production.setup;
    setup.edit_spec(&json!({ "backup": { "continuous": { "fence": true } } }));
    start_archiver(setup);

    for (error, expected) in [(Some("403"), Some("SearchFailed")), (None, None)] {
        let chain_id = status_of(setup).chain_id;
        let report = json!({ "chainId": chain_id, "successors": [], "error": error });
        production.nodes.pod_reports.lock().unwrap().insert(SUCCESSORS_PATH, report);
        check_archiver(setup).await;
        assert_eq!(reason(setup, condition::SUPERSEDED).as_deref(), expected);
    }
}

#[tokio::test]
async fn hibernation_waits_for_the_archiver_that_stores_a_revocation() {
    let mut production = Production::new();
    production.install().await;
    production.nodes.are_closed = true;
    production.setup.context = context(&production.setup.server, &production.nodes);
    let setup = &production.setup;

    let chain_id = status_of(setup).chain_id;
    let report = json!({ "chainId": chain_id, "sequence": 1_000_000, "lagSeconds": 0 });
    production.nodes.pod_reports.lock().unwrap().insert(ARCHIVER_STATUS_PATH, report);
    start_archiver(setup);
    check_archiver(setup).await;

    let clients = json!([{ "name": "auditor", "roles": ["read"] }]);
    setup.edit_spec(&json!({ "hibernate": true, "api": { "clients": clients } }));
    setup.server.lock().unwrap().has_no_gateway = true;
    check_archiver(setup).await;
    check_archiver(setup).await;
    assert_eq!(setup.condition(condition::HIBERNATED)[1], "WaitingForArchive");

    // While the archiver's Secrets cannot be read, its outdated pod confirms nothing.
    setup.server.lock().unwrap().unreadable = Some("/secrets/prod-archiver".into());
    check_archiver(setup).await;
    check_archiver(setup).await;
    setup.server.lock().unwrap().unreadable = None;
    assert_eq!(setup.condition(condition::HIBERNATED)[1], "WaitingForArchive");

    start_archiver(setup);
    check_archiver(setup).await;
    assert_eq!(setup.condition(condition::HIBERNATED)[1], "Hibernating");
}

#[tokio::test]
async fn abandoned_chains_reach_the_reader() {
    let mut production = Production::new();
    let chain = "5a".repeat(32);
    production.install().await;

    production.setup.edit_spec(&json!({ "backup": { "abandonedChains": [chain] } }));
    production.reconcile(2).await;

    let pod = production.setup.get(READER).unwrap()["spec"]["template"]["spec"].take();
    let variable = json!({ "name": "CRETO_ABANDONED_CHAINS", "value": chain });
    assert!(pod["containers"][0]["env"].as_array().unwrap().contains(&variable));
}

#[tokio::test]
async fn nodes_of_an_old_release_stall_the_cluster_and_expire_nothing_until_they_are_upgraded() {
    let mut production = Production::new();
    production.install().await;
    production.setup.edit_spec(&json!({ "backup": { "records": { "maxAgeDays": 30 } } }));

    for (version, is_too_old) in [("0.8.0", true), ("0.9.0", false)] {
        production.nodes.version = version;
        production.reconcile(3).await;

        let stalled = production.setup.condition(condition::STALLED);
        assert_eq!(stalled[..2] == ["True", "ImageTooOld"], is_too_old, "{stalled:?}");
        let archiver = production.setup.get(&READER.replace("history", "archiver")).unwrap();
        assert_eq!(archiver.to_string().contains("CRETO_RECORDS_MAX_AGE_DAYS"), !is_too_old);
    }
}

#[tokio::test]
async fn invalid_query_is_a_warning_until_the_gateway_accepts_all() {
    let mut production = Production::new();
    production.install().await;
    production.setup.edit_spec(&json!({ "api": { "queries": "[[query]]\nname = 'logins'" } }));

    for (error, expected) in
        [(Some("query \"logins\" lacks q"), Some("InvalidQuery")), (None, None)]
    {
        report(&production, json!([]), json!({ "queryError": error })).await;
        assert_eq!(reason(&production.setup, condition::QUERIES).as_deref(), expected);
    }
}

#[tokio::test]
async fn clear_text_after_a_digest_is_a_warning_while_a_gateway_reports_it() {
    let mut production = Production::new();
    production.install().await;

    for (topics, expected) in [(json!(["patients"]), Some("RuleMissing")), (json!([]), None)] {
        report(&production, json!([]), json!({ "clearTextTopics": topics })).await;
        assert_eq!(reason(&production.setup, condition::DIGESTS).as_deref(), expected);
    }
}

#[tokio::test]
async fn missing_storage_class_is_a_warning_before_any_claim_needs_it() {
    let (server, _, resource, context) = settled().await;
    let setup = Setup { server, resource, context };

    setup.edit_spec(&json!({ "storage": { "storageClassName": "fsat" } }));
    setup.reconcile().await;
    assert_eq!(setup.condition(condition::CONFIG_WARNING)[..2], ["True", "StorageClassMissing"]);

    let class = json!({ "metadata": { "name": "fsat" } });
    setup.put("/apis/storage.k8s.io/v1/storageclasses/fsat", class);
    setup.reconcile().await;
    assert_eq!(setup.condition(condition::CONFIG_WARNING)[0], "False");
}
