//! Plans the audit events that record changes of the cluster's settings in the ledger's own topic
//! `creto.admin`: retention, holds, destination, intake rules and restores. It is one of a
//! reconcile's components, and is off if `spec.api.accessRecord` is.
//!
//! The ledger stores events in named topics, and `spec.api.accessRecord` makes it log who reads
//! them. Retention is how long records and backups are kept. A hold is an annotation that protects
//! a CretoBackup from deletion. The destination is the bucket for backups, and the intake rules
//! turn the requests of log collectors into events. Anchoring publishes the chain's hashes to
//! outside witnesses.
//!
//! Only the operator's in-memory state knows what it has recorded, so each start records all
//! settings again. A change that could not be stored stays due, and is retried at the next check.

use super::{Component, Planner, Write};
use crate::{
    cluster::{backups::is_held, snapshot::RecordedSettings as Settings},
    spec::Cluster,
};
use anyhow::Result;
use aws_lc_rs::digest::{SHA256, digest};
use cretoai_crds::CretoBackup;
use k8s_openapi::jiff::Timestamp;
use kube::ResourceExt;
use serde_json::{Map, Value, json};
use std::collections::BTreeSet;

const ACCESS_RECORD: &str = "setAccessRecord";
/// A larger value is replaced by its hash, so that an event with the previous and the new value
/// fits into one write to the ledger.
const MAX_VALUE: usize = 24 << 10;

pub(crate) fn is_enabled(cluster: &Cluster) -> bool {
    cluster.spec.api.as_ref().is_some_and(|api| api.access_record.is_some())
}

/// Returns `value`, or its hash if it exceeds [`MAX_VALUE`].
fn bounded(value: Value) -> Value {
    let text = value.to_string();
    if text.len() <= MAX_VALUE {
        return value;
    }
    json!({ "sha256": hex::encode(digest(&SHA256, text.as_bytes())) })
}

/// Returns the current settings, keyed by the action that records each. The spec names Secrets and
/// holds none, so its parts are safe to store.
fn settings(cluster: &Cluster, backups: &[CretoBackup]) -> Settings {
    let api = cluster.spec.api.as_ref();
    let backup = cluster.spec.backup.as_ref();
    let retention = json!({
        "nodes": cluster.spec.storage.records,
        "volumes": cluster.spec.storage.retention_policy,
        "backups": backup.map(|backup| &backup.retention),
        "bucket": backup.and_then(|backup| backup.records.as_ref()),
    });
    let holds: BTreeSet<_> =
        backups.iter().filter(|backup| is_held(backup)).map(ResourceExt::name_any).collect();
    let anchoring = backup.and_then(|backup| backup.continuous.as_ref()?.anchoring.as_ref());

    let always = [
        (ACCESS_RECORD, json!(api.and_then(|api| api.access_record))),
        ("setAnchoring", json!(anchoring)),
        ("setDestination", json!(backup.map(|backup| &backup.destination))),
        ("setHolds", json!(holds)),
        ("setIntake", json!(api.and_then(|api| api.intake.as_ref()))),
        ("setRetention", retention),
    ];
    let restore = cluster.status.restored.iter().map(|restored| ("restore", json!(restored)));
    always.into_iter().chain(restore).map(|(action, value)| (action, bounded(value))).collect()
}

/// Returns one event for each setting that differs between `recorded` and `current`.
///
/// If the access record is off but `recorded` is not empty, it has just been turned off. That
/// change is still recorded, and is the last one.
fn events(
    cluster: &Cluster,
    recorded: &Settings,
    current: &Settings,
    now: Timestamp,
) -> Vec<Map<String, Value>> {
    let name = format!("{}/{}", cluster.names.namespace, cluster.names.cluster);
    let changed = current.iter().filter(|(action, value)| recorded.get(*action) != Some(*value));
    let event = |(action, value): (&&str, &Value)| {
        let fields = [
            ("action", json!(action)),
            ("cluster", json!(name)),
            ("generation", json!(cluster.generation)),
            ("time", json!(now.as_millisecond())),
            ("value", value.clone()),
        ];
        let previous = recorded.get(*action).map(|previous| ("previous", previous.clone()));
        fields.into_iter().chain(previous).map(|(name, value)| (name.to_owned(), value)).collect()
    };

    if recorded.is_empty() && !is_enabled(cluster) {
        Vec::new()
    } else {
        changed.map(event).collect()
    }
}

/// Plans to store what has changed since the last success.
pub(super) fn plan(planner: &mut Planner<'_>) -> Result<()> {
    let Planner { cluster, snapshot, .. } = *planner;
    let current = settings(cluster, snapshot.backups()?);
    let events = events(cluster, &snapshot.due.recorded, &current, snapshot.now);
    // Only a chain that has started and whose pods run can store the events.
    if !events.is_empty() && cluster.status.bootstrapped && !cluster.spec.hibernate {
        planner.write(Component::AdminRecord, Write::LogAdminEvents(events));
        // This becomes `due.recorded` if the write succeeds. Once the access record is off it is
        // emptied, so that `events` returns nothing from then on.
        planner.plan.assessment.recorded =
            Some(if is_enabled(cluster) { current } else { Settings::new() });
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use crate::testing::cluster;
    use cretoai_crds::HOLD_ANNOTATION;

    fn cluster_with(mode: Option<&str>, days: u32) -> Cluster {
        let destination = json!({ "s3": { "bucket": "chains", "credentialsSecret": "bucket" } });
        let records = json!({ "maxAgeDays": days });
        let backup = json!({ "destination": destination, "continuous": {}, "records": records });
        cluster(json!({ "replicas": 4, "api": { "accessRecord": mode }, "backup": backup }))
    }

    fn actions(events: &[Map<String, Value>]) -> Vec<&str> {
        events.iter().map(|event| event["action"].as_str().unwrap()).collect()
    }

    #[test]
    fn start_records_all_settings_and_later_checks_only_changes() {
        let events = |cluster: &Cluster, old: &Settings, new: &Settings| {
            events(cluster, old, new, Timestamp::UNIX_EPOCH)
        };
        let off = cluster_with(None, 400);
        let on = cluster_with(Some("bestEffort"), 400);
        assert!(events(&off, &Settings::new(), &settings(&off, &[])).is_empty());

        let recorded = settings(&on, &[]);
        let first = events(&on, &Settings::new(), &recorded);
        assert!(first.len() == 6 && first.iter().all(|event| !event.contains_key("previous")));
        assert!(events(&on, &recorded, &recorded).is_empty());

        let mut shorter = cluster_with(Some("bestEffort"), 30);
        let restored = json!({ "chainId": "9b07", "sequence": 7, "time": "2026-03-01T00:00:00Z" });
        shorter.status.restored = serde_json::from_value(restored).unwrap();
        let spec = serde_json::from_value(json!({ "cluster": "prod" })).unwrap();
        let mut held = CretoBackup::new("case-17", spec);
        held.annotations_mut().insert(HOLD_ANNOTATION.into(), "true".into());

        let changes = events(&shorter, &recorded, &settings(&shorter, &[held]));
        assert_eq!(actions(&changes), ["restore", "setHolds", "setRetention"]);
        assert_eq!(changes[1]["value"], json!(["case-17"]));
        let days = ["previous", "value"].map(|field| &changes[2][field]["bucket"]["maxAgeDays"]);
        assert_eq!(days, [400, 30]);
        assert_eq!(actions(&events(&off, &recorded, &settings(&off, &[]))), [ACCESS_RECORD]);
    }

    #[test]
    fn oversized_value_is_recorded_by_its_hash() {
        let [one, other] = ["a", "b"].map(|letter| bounded(json!(letter.repeat(MAX_VALUE))));
        assert!(one["sha256"].is_string() && one != other);
    }
}
