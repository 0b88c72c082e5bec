//! Renders the environment variables of a pod that accesses a destination, the bucket for backups.
//!
//! New settings are variables and not flags: a Job may run the previous release, which ignores
//! unknown variables and rejects unknown flags.
//!
//! The pods run `cretoai-backup` on the chain, a cluster's ledger. They are Jobs, or the archiver,
//! which uploads each new record. Two of them access a second bucket, whose settings get a prefix:
//! a restore tests a write to the cluster's own destination (`CRETO_TO_`), and an archiver copies
//! the history from an earlier destination (`CRETO_FROM_`).

use crate::{
    names::Names,
    resources::{
        parts::{read_only, variable},
        pod::annotate,
    },
};
use cretoai_crds::{Anchoring, Backup, BackupVariable, Destination};
use k8s_openapi::api::core::v1::{
    ConfigMapVolumeSource, EnvVar, EnvVarSource, PodTemplateSpec, SecretKeySelector, Volume,
};

/// The variable, and the key of `encryptionSecret`, with the key that encrypts.
pub(crate) const KEY: &str = cretoai_crds::recovery_file::BACKUP_KEY;

/// The variable, and the key of the key ring's Secret, with the keys that decrypt. The key ring
/// keeps every encryption key that the operator has seen, so that older backups stay readable.
pub(crate) const OLD_KEYS: &str = "CRETO_BACKUP_OLD_KEYS";

/// Annotation on the archiver's pods: the earlier destination whose history they copy.
pub(crate) const SOURCE: &str = "cretoai.io/source";
const SOURCE_CA_DIRECTORY: &str = "/etc/source-ca";
const DESTINATION_CA_DIRECTORY: &str = "/etc/destination-ca";
const ANCHOR_ORIGIN: &str = "CRETO_ANCHOR_ORIGIN";
const ANCHOR_KEY: &str = "CRETO_ANCHOR_KEY";

/// The variable with the reason why a restore tests no write to the destination.
pub(crate) const UNTESTED: &str = "CRETO_RESTORE_UNTESTED";

/// The directory where the destination's `caConfigMap` is mounted.
pub(crate) const CA_DIRECTORY: &str = "/etc/ca";

/// Returns a variable whose value is `key` of the Secret `secret`.
pub(crate) fn from_secret(name: &str, secret: &str, key: &str, optional: bool) -> EnvVar {
    let key = SecretKeySelector { name: secret.into(), key: key.into(), optional: Some(optional) };
    let source = EnvVarSource { secret_key_ref: Some(key), ..EnvVarSource::default() };
    EnvVar { name: name.into(), value: None, value_from: Some(source) }
}

/// Returns the variables for `destination`, and those of `extra` that do not collide with them.
///
/// `extra` is `spec.backup.env`, the user's own variables.
pub(crate) fn variables(
    names: &Names,
    destination: &Destination,
    chain_id: &str,
    extra: &[BackupVariable],
) -> Vec<EnvVar> {
    let store = destination.store();
    let s3 = destination.s3.as_ref();
    let keys = destination.credential_keys();
    let mut variables = Vec::new();
    if let Some(secret) = store.credentials_secret {
        variables
            .extend(keys.iter().map(|(key, optional)| from_secret(key, secret, key, *optional)));
    }
    if let Some(secret) = &destination.encryption_secret {
        variables.push(from_secret(KEY, secret, KEY, false));
        variables.push(from_secret(OLD_KEYS, &names.key_ring(), OLD_KEYS, true));
    }

    let ca = format!("{CA_DIRECTORY}/ca.crt");
    let flag = |is_set: bool| is_set.then_some("true");
    let values = [
        ("CRETO_CHAIN_ID", Some(chain_id)),
        ("CRETO_BACKUP_BUCKET", Some(store.bucket.as_str())),
        ("CRETO_BACKUP_PREFIX", store.prefix),
        ("CRETO_BACKUP_ENDPOINT", store.endpoint),
        ("CRETO_BACKUP_REGION", s3.map(|s3| s3.region.as_str())),
        ("CRETO_BACKUP_CA", store.ca_config_map.map(|_| ca.as_str())),
        ("CRETO_BACKUP_VIRTUAL_HOSTED", flag(s3.is_some_and(|s3| s3.virtual_hosted))),
        ("CRETO_BACKUP_KMS_KEY", s3.and_then(|s3| s3.kms_key_id.as_deref())),
        ("CRETO_BACKUP_INSTANCE_METADATA", flag(destination.instance_metadata == Some(true))),
        // The operator generates an encryption key by default, so a destination lacks one only if
        // it is meant to be unencrypted.
        ("CRETO_BACKUP_ALLOW_PLAINTEXT", flag(destination.encryption_secret.is_none())),
        ("AZURE_STORAGE_ACCOUNT", destination.azure.as_ref().map(|azure| azure.account.as_str())),
    ];
    variables.extend(values.into_iter().filter_map(|(name, value)| Some(variable(name, value?))));

    for BackupVariable { name, value, value_from } in extra {
        if variables.iter().all(|existing| existing.name != *name) {
            variables.push(match value_from.as_ref().map(|source| &source.secret_key_ref) {
                Some(secret) => from_secret(name, &secret.name, &secret.key, false),
                None => variable(name, value.clone().unwrap_or_default()),
            });
        }
    }
    variables
}

/// Returns the variables with which the archiver has outside witnesses cosign the chain's hashes.
///
/// Those hashes are the anchors. The archiver signs them with the anchor key, in a log whose name
/// is the origin. A restored chain continues the log of the chain `take_over_from`, and a higher
/// `origin_number` starts a new log.
///
/// A missing Secret does not keep the pod from archiving.
pub(crate) fn anchoring_variables(spec: &Anchoring) -> Vec<EnvVar> {
    let witnesses: Vec<_> = spec
        .witnesses
        .iter()
        .map(|witness| format!("{} {}", witness.key.trim(), witness.url))
        .collect();
    let mut variables = vec![
        variable("CRETO_WITNESSES", witnesses.join("\n")),
        from_secret(ANCHOR_KEY, &spec.key_secret, ANCHOR_KEY, true),
    ];
    variables.extend(spec.take_over_from.iter().map(|from| variable("CRETO_TAKE_OVER_FROM", from)));
    variables.extend(spec.origin.iter().map(|origin| variable(ANCHOR_ORIGIN, origin)));
    let number = spec.origin_number.map(|number| number.to_string());
    variables.extend(number.map(|number| variable("CRETO_ORIGIN_NUMBER", number)));
    variables
}

/// Returns the keys for the Job with which a standby, a cluster that waits for a restore, checks
/// its bucket.
///
/// The Job also runs without them, and then reports what it could not check.
pub(crate) fn standby_variables(names: &Names, backup: &Backup) -> Vec<EnvVar> {
    let mut variables = Vec::new();
    if let Some(secret) = &backup.destination.encryption_secret {
        variables.push(from_secret(KEY, secret, KEY, true));
        variables.push(from_secret(OLD_KEYS, &names.key_ring(), OLD_KEYS, true));
    }
    if let Some(Anchoring { origin: Some(origin), key_secret, .. }) = backup.anchoring() {
        variables.push(variable(ANCHOR_ORIGIN, origin));
        variables.push(from_secret(ANCHOR_KEY, key_secret, ANCHOR_KEY, true));
    }
    variables
}

/// Makes the pod of a restore from `source` test a write to the cluster's own destination.
///
/// A pod has only one ServiceAccount, so it cannot test a destination that needs another. It then
/// reports that.
///
/// `source` is the bucket that is restored from. The test shows early whether the restored cluster
/// can store its own backups.
pub(crate) fn attach_write_probe(
    template: &mut PodTemplateSpec,
    names: &Names,
    source: &Destination,
    backup: &Backup,
) {
    let destination = &backup.destination;
    let Some(pod) = &mut template.spec else { return };

    // The pod runs under the source's ServiceAccount. Without a Secret, the ServiceAccount is all
    // that gives access to the destination.
    let has_other_account = destination.service_account_name != source.service_account_name;
    let relies_on_account = destination.store().credentials_secret.is_none();
    if has_other_account && relies_on_account {
        let reason = "it needs another ServiceAccount than the source";
        for container in &mut pod.containers {
            container.env.get_or_insert_default().push(variable(UNTESTED, reason));
        }
        return;
    }

    let mut added = vec![variable("CRETO_RESTORE_TEST_WRITE", "true")];
    let mut mount = None;
    if destination != source {
        // Pass the settings of the second bucket under the prefix `CRETO_TO_`, without its
        // encryption key and without a chain ID.
        let keyless = Destination { encryption_secret: None, ..destination.clone() };
        for mut setting in variables(names, &keyless, "", &backup.env) {
            // A missing Secret must fail the test, and not keep the restore from starting.
            let secret = setting.value_from.as_mut().and_then(|from| from.secret_key_ref.as_mut());
            if let Some(secret) = secret {
                secret.optional = Some(true);
            }
            if setting.name == "CRETO_BACKUP_CA" {
                setting.value = Some(format!("{DESTINATION_CA_DIRECTORY}/ca.crt"));
            }
            added.push(EnvVar { name: format!("CRETO_TO_{}", setting.name), ..setting });
        }
        if let Some(name) = destination.store().ca_config_map {
            pod.volumes.get_or_insert_default().push(optional_ca("destination-ca", name));
            mount = Some(read_only("destination-ca", DESTINATION_CA_DIRECTORY));
        }
    }

    for container in &mut pod.containers {
        container.env.get_or_insert_default().extend_from_slice(&added);
        container.volume_mounts.get_or_insert_default().extend(mount.clone());
    }
}

/// Returns a volume with a CA's ConfigMap, whose absence does not keep the pod from starting.
fn optional_ca(volume: &str, config_map: &str) -> Volume {
    let ca = ConfigMapVolumeSource {
        name: config_map.into(),
        optional: Some(true),
        ..Default::default()
    };
    Volume { name: volume.into(), config_map: Some(ca), ..Volume::default() }
}

/// Makes an archiver's pod copy the history of the earlier destination `source`.
///
/// The pod starts even if the Secret or the CA of that destination is gone. Variables of
/// `spec.backup.env` take precedence.
pub(crate) fn attach_source(template: &mut PodTemplateSpec, source: &Destination) {
    annotate(template, SOURCE, source.location());

    let store = source.store();
    let s3 = source.s3.as_ref();
    let ca = store.ca_config_map.map(|_| format!("{SOURCE_CA_DIRECTORY}/ca.crt"));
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
    let azure_name = source.azure.as_ref().map(|azure| azure.account.as_str());
    variables.extend(azure_name.map(|value| variable(&name("AZURE_STORAGE_ACCOUNT"), value)));
    if let Some(secret) = store.credentials_secret {
        let keys = source.credential_keys().iter();
        variables.extend(keys.map(|(key, _)| from_secret(&name(key), secret, key, true)));
    }

    let Some(pod) = &mut template.spec else { return };
    if let Some(name) = store.ca_config_map {
        pod.volumes.get_or_insert_default().push(optional_ca("source-ca", name));
    }
    for container in &mut pod.containers {
        let env = container.env.get_or_insert_default();
        variables.retain(|variable| env.iter().all(|existing| existing.name != variable.name));
        env.append(&mut variables);
        let mount = ca.as_ref().map(|_| read_only("source-ca", SOURCE_CA_DIRECTORY));
        container.volume_mounts.get_or_insert_default().extend(mount);
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use serde_json::json;

    #[test]
    fn pod_inherits_no_setting_and_starts_without_the_earlier_secret() {
        let s3 = json!({ "bucket": "old", "credentialsSecret": "gone", "caConfigMap": "ca" });
        let own = json!({ "name": "CRETO_FROM_AWS_SESSION_TOKEN", "value": "from the spec" });
        let pod = json!({ "spec": { "containers": [{ "name": "backup", "env": [own] }] } });
        let mut template = serde_json::from_value(pod).unwrap();

        attach_source(&mut template, &serde_json::from_value(json!({ "s3": s3 })).unwrap());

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
