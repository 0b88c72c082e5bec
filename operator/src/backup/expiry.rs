//! `spec.backup.records.maxAgeDays`: whether the archiver may expire records.

use crate::{cluster::validate::Cluster, resources::parts::variable};
use cretoai_crds::{CretoBackup, HOLD_ANNOTATION};
use k8s_openapi::api::core::v1::EnvVar;
use kube::ResourceExt;

pub(super) fn max_age_days(cluster: &Cluster) -> Option<i32> {
    cluster.spec.backup.as_ref()?.records.as_ref()?.max_age_days
}

/// The archiver's setting, or the reason why it is withheld. The archiver itself sees only the
/// holds in the bucket.
pub(super) fn setting(
    cluster: &Cluster,
    days: i32,
    backups: &[CretoBackup],
) -> Result<EnvVar, String> {
    let is_held =
        |it: &&CretoBackup| it.annotations().get(HOLD_ANNOTATION).is_some_and(|it| it == "true");
    if let Some(held) = backups.iter().find(is_held) {
        return Err(format!("no records expire: CretoBackup {} is held", held.name_any()));
    }
    if cluster.has_unsaved_key() {
        return Err("no records expire until the recovery file is saved".to_owned());
    }
    if !cluster.nodes_support_watermarks() {
        return Err("no records expire until all nodes run 0.3.0 or later".to_owned());
    }
    Ok(variable("CRETO_RECORDS_MAX_AGE_DAYS", days.to_string()))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use serde_json::json;

    #[test]
    fn expiry_waits_for_capable_nodes_and_for_holds() {
        let mut cluster = crate::testing::cluster(json!({ "replicas": 4 }));
        cluster.status.version = Some("0.2.0".into());
        assert!(setting(&cluster, 400, &[]).unwrap_err().contains("0.3.0"));
        cluster.status.version = Some("0.3.0".into());
        let spec = serde_json::from_value(json!({ "cluster": "prod" })).unwrap();
        let mut backups = [CretoBackup::new("case-17", spec)];
        assert_eq!(setting(&cluster, 400, &backups).unwrap().value.unwrap(), "400");
        backups[0].annotations_mut().insert(HOLD_ANNOTATION.into(), "true".into());
        assert!(setting(&cluster, 400, &backups).unwrap_err().contains("case-17 is held"));
    }
}
