//! Decides whether the archiver, which streams records to the bucket, may delete those older than
//! `spec.backup.records.maxAgeDays`. The result becomes environment variables of its Deployment.
//!
//! Expiry is withheld while a CretoBackup is held (annotated against deletion), while the backup
//! key is not saved in a recovery file, and while the nodes' image or protocol does not support it.

use crate::{
    cluster::backups::is_held,
    resources::{backup::jobs::HELD, parts::variable},
    spec::Cluster,
};
use cretoai_crds::CretoBackup;
use k8s_openapi::api::core::v1::{EnvVar, Pod};
use kube::ResourceExt;

const VARIABLE: &str = "CRETO_RECORDS_MAX_AGE_DAYS";
const CONFIRMATION: &str = "CRETO_RECORDS_CONFIRM_EXPIRY_BEFORE";
const PAUSE: &str = "CRETO_RECORDS_PAUSE_EXPIRY";
const ANCESTORS: &str = "CRETO_RECORDS_EXPIRE_ANCESTORS";

/// Returns a warning if `pod` still has the setting after it was withheld.
pub(crate) fn still_enabled(pod: &Pod) -> Option<String> {
    let containers = pod.spec.iter().flat_map(|spec| &spec.containers);
    containers
        .flat_map(|container| container.env.iter().flatten())
        .find(|env| env.name == VARIABLE)?;
    Some(format!("{} still expires records; check spec.paused and its rollout", pod.name_any()))
}

pub(crate) fn max_age_days(cluster: &Cluster) -> Option<i32> {
    cluster.spec.backup.as_ref()?.records.as_ref()?.max_age_days
}

/// Returns the archiver's expiry variables, or the reason why they are withheld. The archiver
/// itself sees only the holds in the bucket.
pub(crate) fn setting(
    cluster: &Cluster,
    days: i32,
    backups: &[CretoBackup],
) -> Result<Vec<EnvVar>, String> {
    if let Some(held) = backups.iter().find(|backup| is_held(backup)) {
        return Err(format!("no records expire: CretoBackup {} is held", held.name_any()));
    }
    if cluster.has_unsaved_key() {
        return Err("no records expire until the recovery file is saved".to_owned());
    }
    if !cluster.runs_supported_image() || cluster.status.protocol_version < Some(2) {
        return Err("no records expire until all nodes run one image and protocol 2".to_owned());
    }

    let records = cluster.spec.backup.as_ref().and_then(|backup| backup.records.as_ref());
    let mut variables = vec![variable(VARIABLE, days.to_string())];
    if records.is_some_and(|records| records.expire_ancestors == Some(true)) {
        variables.push(variable(ANCESTORS, "true"));
    }
    let confirmation = records.and_then(|records| records.confirm_expiry_before.as_deref());
    variables.extend(confirmation.map(|date| variable(CONFIRMATION, date)));
    Ok(variables)
}

/// Tells the archiver that its age is only withheld, so that it needs no confirmation afterwards.
pub(crate) fn pause() -> EnvVar {
    variable(PAUSE, "true")
}

/// Names the held backups to the archiver, which notes them in the bucket for manual commands.
pub(crate) fn holds(backups: &[CretoBackup]) -> Option<EnvVar> {
    let held = backups.iter().filter(|backup| is_held(backup));
    let mut ids = Vec::from_iter(held.filter_map(|backup| backup.status.as_ref()?.id.as_deref()));
    ids.sort_unstable();
    (!ids.is_empty()).then(|| variable(HELD, ids.join(",")))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use cretoai_crds::HOLD_ANNOTATION;
    use serde_json::json;

    #[test]
    fn archiver_gets_the_holds_in_a_stable_order() {
        let backups = [("c", "true"), ("b", "false"), ("a", "true")].map(|(id, value)| {
            let spec = serde_json::from_value(json!({ "cluster": "prod" })).unwrap();
            let mut backup = CretoBackup::new(id, spec);
            backup.annotations_mut().insert(HOLD_ANNOTATION.into(), value.into());
            backup.status.get_or_insert_default().id = Some(id.into());
            backup
        });
        assert_eq!(holds(&backups), Some(variable(HELD, "a,c")));
        assert_eq!(holds(&backups[1..2]), None);
    }

    #[test]
    fn expiry_waits_for_capable_nodes_and_for_holds() {
        let mut cluster = crate::testing::cluster(json!({ "replicas": 4 }));
        cluster.status.version = Some("0.8.0".into());
        assert!(setting(&cluster, 400, &[]).unwrap_err().contains("one image"));
        cluster.status.version = Some("0.9.0".into());
        setting(&cluster, 400, &[]).unwrap_err();

        cluster.status.protocol_version = Some(2);
        let spec = serde_json::from_value(json!({ "cluster": "prod" })).unwrap();
        let mut backups = [CretoBackup::new("case-17", spec)];
        assert_eq!(setting(&cluster, 400, &backups).unwrap(), [variable(VARIABLE, "400")]);

        let backup = json!({ "destination": {}, "records": { "expireAncestors": true } });
        cluster.spec.backup = serde_json::from_value(backup).unwrap();
        assert_eq!(setting(&cluster, 400, &backups).unwrap()[1], variable(ANCESTORS, "true"));

        backups[0].annotations_mut().insert(HOLD_ANNOTATION.into(), "yes".into());
        assert!(setting(&cluster, 400, &backups).unwrap_err().contains("case-17 is held"));
    }
}
