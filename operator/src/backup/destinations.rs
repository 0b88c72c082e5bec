//! The destinations that hold a cluster's records: `status.archive.destinations`.
//!
//! The archiver receives the history of one earlier destination at a time. Invariant: a destination
//! leaves the list only once an archiver reports its history as copied, or the spec abandons it.

use super::environment::from_secret;
use crate::resources::parts::{read_only, variable};
use cretoai_crds::{ArchiveStatus, Backup, Destination, MAX_DESTINATIONS};
use k8s_openapi::api::core::v1::{ConfigMapVolumeSource, EnvVar, PodTemplateSpec, Volume};

/// Annotation on the archiver's pods: the place whose history they receive.
pub(super) const SOURCE: &str = "cretoai.io/source";
const CA_DIRECTORY: &str = "/etc/source-ca";

fn is_at(destination: &Destination, place: &str) -> bool {
    destination.place().trim_end_matches('/') == place.trim_end_matches('/')
}

fn is_earlier(destination: &Destination, backup: &Backup) -> bool {
    !is_at(destination, &backup.destination.place())
        && !backup.abandoned_destinations.iter().any(|place| is_at(destination, place))
}

/// Returns the oldest of the `known` destinations whose history is yet to be copied.
pub(super) fn source<'a>(known: &'a [Destination], backup: &Backup) -> Option<&'a Destination> {
    known.iter().find(|destination| is_earlier(destination, backup))
}

/// Whether a destination after the [`source`] may have a longer anchor log. Signing would fork it.
pub(super) fn has_later_source(known: &[Destination], backup: &Backup) -> bool {
    known.iter().filter(|destination| is_earlier(destination, backup)).count() > 1
}

/// Returns the list after a check. `is_archived` says that the present destination has records, and
/// `has_history` that it has received those of [`source`].
pub(super) fn updated(
    known: &[Destination],
    backup: &Backup,
    is_archived: bool,
    has_history: bool,
) -> Vec<Destination> {
    let earlier = known.iter().filter(|destination| is_earlier(destination, backup));
    let mut list: Vec<_> = earlier.skip(usize::from(has_history)).cloned().collect();
    let place = backup.destination.place();
    if is_archived || known.iter().any(|destination| is_at(destination, &place)) {
        list.push(backup.destination.clone());
    }
    list.truncate(MAX_DESTINATIONS);
    list
}

/// Returns what stays of the status without continuous archiving: the destinations that a later
/// archiver may have to receive.
pub(super) fn remembered(
    ArchiveStatus { destinations, .. }: ArchiveStatus,
) -> Option<ArchiveStatus> {
    (!destinations.is_empty()).then(|| ArchiveStatus { destinations, ..ArchiveStatus::default() })
}

/// Makes an archiver's pod receive the history of `source`. The pod also starts if the Secret or the
/// CA of that destination is gone. Variables of `spec.backup.env` take precedence.
pub(super) fn attach(template: &mut PodTemplateSpec, source: &Destination) {
    let annotations = template.metadata.get_or_insert_default().annotations.get_or_insert_default();
    annotations.insert(SOURCE.into(), source.place());
    let (store, s3) = (source.store(), source.s3.as_ref());
    let ca = store.ca_config_map.map(|_| format!("{CA_DIRECTORY}/ca.crt"));
    let is_virtual_hosted = s3.is_some_and(|s3| s3.virtual_hosted).to_string();
    let uses_metadata = (source.instance_metadata == Some(true)).to_string();
    let settings = [
        ("BUCKET", Some(store.bucket.as_str())),
        ("PREFIX", store.prefix),
        ("ENDPOINT", store.endpoint),
        ("REGION", s3.map(|s3| s3.region.as_str())),
        ("CA", ca.as_deref()),
        ("VIRTUAL_HOSTED", Some(is_virtual_hosted.as_str())),
        ("CRETO_BACKUP_INSTANCE_METADATA", Some(uses_metadata.as_str())),
    ];
    let name = |setting: &str| format!("CRETO_FROM_{setting}");
    // An empty variable keeps the present destination's value from being inherited.
    let mut variables = Vec::from(settings.map(|(setting, value)| EnvVar {
        name: name(setting),
        value: value.map(str::to_owned),
        value_from: None,
    }));
    let account = source.azure.as_ref().map(|azure| azure.account.as_str());
    variables.extend(account.map(|account| variable(&name("AZURE_STORAGE_ACCOUNT"), account)));
    if let Some(secret) = store.credentials_secret {
        let keys = source.credential_keys().iter();
        variables.extend(keys.map(|(key, _)| from_secret(&name(key), secret, key, true)));
    }
    let Some(pod) = &mut template.spec else { return };
    if let Some(name) = store.ca_config_map {
        let ca =
            ConfigMapVolumeSource { name: name.into(), optional: Some(true), ..Default::default() };
        let volume = Volume { name: "source-ca".into(), config_map: Some(ca), ..Volume::default() };
        pod.volumes.get_or_insert_default().push(volume);
    }
    for container in &mut pod.containers {
        let env = container.env.get_or_insert_default();
        variables.retain(|variable| env.iter().all(|set| set.name != variable.name));
        env.append(&mut variables);
        let mount = ca.as_ref().map(|_| read_only("source-ca", CA_DIRECTORY));
        container.volume_mounts.get_or_insert_default().extend(mount);
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use serde_json::json;

    fn backup(bucket: &str, abandoned: &[&str]) -> Backup {
        let destination = json!({ "s3": { "bucket": bucket } });
        let backup = json!({ "destination": destination, "abandonedDestinations": abandoned });
        serde_json::from_value(backup).unwrap()
    }

    #[test]
    fn destination_with_records_is_listed_until_it_is_copied_or_abandoned() {
        let mut known = Vec::new();
        // The spec, the archiver's report, and then the source and the length of the list.
        for (step, (spec, is_archived, has_history, next, count)) in [
            (backup("a", &[]), true, false, None, 1),
            (backup("typo", &[]), false, false, Some("a"), 1),
            (backup("b", &[]), true, false, Some("a"), 2),
            (backup("a", &[]), false, false, Some("b"), 2),
            (backup("c", &[]), true, false, Some("b"), 3),
            (backup("c", &[]), true, true, Some("a"), 2),
            (backup("c", &["s3://a/"]), true, false, None, 1),
        ]
        .into_iter()
        .enumerate()
        {
            let destinations = updated(&known, &spec, is_archived, has_history);
            let stored = json!(ArchiveStatus { destinations, ..ArchiveStatus::default() });
            known = serde_json::from_value::<ArchiveStatus>(stored).unwrap().destinations;
            let status = ArchiveStatus { destinations: known.clone(), ..ArchiveStatus::default() };
            assert_eq!(remembered(status).map(|kept| kept.destinations.len()), Some(count));
            let found = source(&known, &spec).map(|source| source.store().bucket);
            assert_eq!((found.as_deref(), known.len()), (next, count), "step {step}");
            assert_eq!(has_later_source(&known, &spec), step == 4, "step {step}");
        }
    }

    #[test]
    fn pod_inherits_no_setting_and_starts_without_the_earlier_secret() {
        let s3 = json!({ "bucket": "old", "credentialsSecret": "gone", "caConfigMap": "ca" });
        let own = json!({ "name": "CRETO_FROM_AWS_SESSION_TOKEN", "value": "from the spec" });
        let pod = json!({ "spec": { "containers": [{ "name": "backup", "env": [own] }] } });
        let mut template = serde_json::from_value(pod).unwrap();
        attach(&mut template, &serde_json::from_value(json!({ "s3": s3 })).unwrap());
        let pod = &json!(template)["spec"];
        let env = pod["containers"][0]["env"].as_array().unwrap();
        let named = |name: &str| Vec::from_iter(env.iter().filter(|set| set["name"] == name));
        assert_eq!(named("CRETO_FROM_PREFIX"), [&json!({ "name": "CRETO_FROM_PREFIX" })]);
        assert_eq!(named("CRETO_FROM_AWS_SESSION_TOKEN"), [&own]);
        let key = &named("CRETO_FROM_AWS_ACCESS_KEY_ID")[0]["valueFrom"]["secretKeyRef"];
        assert_eq!((&key["name"], &key["optional"]), (&json!("gone"), &json!(true)));
        assert_eq!(pod["volumes"][0]["configMap"]["optional"], true);
    }
}
