//! Decides whether the archiver, which streams records to the bucket, may delete those older than
//! `spec.backup.records.maxAgeDays`. The result becomes environment variables of its Deployment.
//!
//! This deletion is called expiry. It is withheld in these cases:
//!
//! - A CretoBackup is held, which means annotated against deletion.
//! - The generated backup key is not saved in a recovery file, the export that a person keeps
//!   outside of the cluster.
//! - The nodes run an unsupported image or are changing it, or the chain runs a version of the
//!   consensus protocol below 2.

use crate::{
    cluster::backups::is_held,
    resources::{backup::jobs::HELD, parts::variable},
    spec::Cluster,
};
use cretoai_crds::CretoBackup;
use k8s_openapi::api::core::v1::{EnvVar, Pod};
use kube::ResourceExt;

const VARIABLE: &str = "CRETO_RECORDS_MAX_AGE_DAYS";
/// A new or shorter age takes effect only once a person has confirmed the date before which it
/// gives records up. This variable holds that date.
const CONFIRMATION: &str = "CRETO_RECORDS_CONFIRM_EXPIRY_BEFORE";
const PAUSE: &str = "CRETO_RECORDS_PAUSE_EXPIRY";
/// Also expires the records of the ancestors: the chains that this one continues after a restore.
const ANCESTORS: &str = "CRETO_RECORDS_EXPIRE_ANCESTORS";

/// Returns a warning if the archiver's `pod` has a maximum age. The caller asks only while expiry
/// is off or withheld, so such a pod is from an earlier template.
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

/// Returns the archiver's expiry variables, or the reason why they are withheld.
///
/// Holds are checked here, because the archiver cannot read CretoBackups. It sees only the holds
/// that are noted in the bucket.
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

/// Returns the variable that tells the archiver that its maximum age is only withheld, and not
/// removed. The age then does not count as new when it returns, and needs no second confirmation.
pub(crate) fn pause() -> EnvVar {
    variable(PAUSE, "true")
}

/// Returns the variable with the ids of the held backups. The archiver notes them in the bucket,
/// where commands that a person runs see them. The ids are sorted, so that their order restarts no
/// pod.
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
