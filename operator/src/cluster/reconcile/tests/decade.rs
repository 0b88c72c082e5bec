//! Simulates ten years of the cluster in `production.yaml` at 1,000 events a second, and checks
//! that its growing backups change no condition.

use super::{production::Production, *};
use crate::{
    clock::Clock,
    resources::backup::jobs::{REREAD_DAYS, REREAD_LIMIT_MB},
};
use cretoai_control::archiver::ARCHIVER_STATUS_PATH;
use k8s_openapi::jiff::SignedDuration;

const BACKUP: &str = "/apis/cretoai.io/v1alpha1/namespaces/apps/cretobackups/nightly";
/// What the bucket gains in a day, according to `docs/concepts/sizing.md`.
const DAILY_BYTES: i64 = 5_700_000_000;
const STEP_DAYS: usize = 29;

/// Reports a verified backup and a current archive on that day, and reconciles.
async fn advance_to_day(production: &mut Production, day: i64) {
    let ahead = SignedDuration::from_hours(24 * day);
    let now = Timestamp::now() + ahead;
    let setup = &mut production.setup;
    let status = setup.get(CLUSTER).unwrap()["status"].take();
    let chain_id = &status["chainId"];
    let sequence = &status["sequence"];
    let size = DAILY_BYTES * day;
    let unread = size - i64::from(REREAD_DAYS) * (i64::from(REREAD_LIMIT_MB) << 20);

    let backup = json!({
        "apiVersion": "cretoai.io/v1alpha1", "kind": "CretoBackup",
        "metadata": { "name": "nightly", "creationTimestamp": now },
        "spec": { "cluster": "prod" },
        "status": {
            "phase": "Completed", "id": format!("day-{day}"), "chainId": chain_id,
            "sequence": sequence, "verifiedAt": now, "sizeBytes": size,
            "rereadOverdueBytes": (unread > 0).then_some(unread),
        },
    });
    let directory = BACKUP.trim_end_matches("nightly");
    setup.server.lock().unwrap().objects.retain(|path, _| !path.starts_with(directory));
    setup.put(BACKUP, backup);

    let names = crate::names::Names::new("apps", "prod");
    let labels = crate::resources::backup::deployments::selector(&names, "archiver");
    let archiver = json!({
        "metadata": { "name": "archiver", "labels": labels },
        "status": { "phase": "Running", "podIP": "127.0.0.1" },
    });
    setup.put("/api/v1/namespaces/apps/pods/archiver", archiver);
    let report =
        json!({ "chainId": chain_id, "sequence": sequence, "lagSeconds": 5, "problems": [] });
    production.nodes.pod_reports.lock().unwrap().insert(ARCHIVER_STATUS_PATH, report);

    production.nodes.clock_ahead_ms = day * 86_400_000;
    setup.context = context(&setup.server, &production.nodes);
    Arc::get_mut(&mut setup.context).unwrap().clock = Clock::new(move || Timestamp::now() + ahead);
    setup.reconcile().await;
    setup.reconcile().await;
}

/// Returns the type and the status of each condition.
fn conditions(production: &Production) -> Vec<Value> {
    let conditions = production.setup.get(CLUSTER).unwrap()["status"]["conditions"].take();
    conditions
        .as_array()
        .unwrap()
        .iter()
        .map(|condition| json!([condition["type"], condition["status"]]))
        .collect()
}

#[tokio::test]
async fn no_condition_changes_in_ten_years_unless_the_user_has_set_a_period() {
    let mut production = Production::new();
    production.install().await;

    // The imitated pods serve neither TLS nor history, so some conditions never become true. The
    // second day lets their deadlines pass.
    advance_to_day(&mut production, 1).await;
    advance_to_day(&mut production, 2).await;
    assert_eq!(production.setup.condition(condition::BACKUP)[0], "True");

    let first_days = conditions(&production);
    for day in (3..3650).step_by(STEP_DAYS).chain([3650]) {
        advance_to_day(&mut production, day).await;
        let all = &production.setup.get(CLUSTER).unwrap()["status"]["conditions"];
        assert_eq!(conditions(&production), first_days, "on day {day}: {all}");
    }

    let [.., message] = production.setup.condition(condition::BACKUP);
    assert!(message.contains("re-read every 303 days"), "{message}");

    production.setup.edit_spec(&json!({ "backup": { "rereadWithinDays": REREAD_DAYS } }));
    advance_to_day(&mut production, 3651).await;
    let [status, reason, _] = production.setup.condition(condition::BACKUP);
    assert_eq!([status, reason], ["False", "RereadOverdue"]);
}
