//! The environment of a Job that accesses a destination.
//!
//! New settings are variables and not flags: a Job may run an older image, which ignores unknown
//! variables and rejects unknown flags.

use super::keyring::{KEY, OLD_KEYS};
use crate::{names::Names, resources::parts::variable};
use cretoai_crds::{BackupVariable, Destination};
use k8s_openapi::api::core::v1::{EnvVar, EnvVarSource, SecretKeySelector};

/// The directory where the destination's `caConfigMap` is mounted.
pub(super) const CA_DIRECTORY: &str = "/etc/ca";

pub(super) fn from_secret(name: &str, secret: &str, key: &str, optional: bool) -> EnvVar {
    let key = SecretKeySelector { name: secret.into(), key: key.into(), optional: Some(optional) };
    let source = EnvVarSource { secret_key_ref: Some(key), ..EnvVarSource::default() };
    EnvVar { name: name.into(), value: None, value_from: Some(source) }
}

/// The variables for `destination`, and those of `extra` that do not collide with them.
pub(super) fn variables(
    names: &Names,
    destination: &Destination,
    chain_id: &str,
    extra: &[BackupVariable],
) -> Vec<EnvVar> {
    let (store, s3) = (destination.store(), destination.s3.as_ref());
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
        ("AZURE_STORAGE_ACCOUNT", destination.azure.as_ref().map(|azure| azure.account.as_str())),
    ];
    variables.extend(values.into_iter().filter_map(|(name, value)| Some(variable(name, value?))));
    for BackupVariable { name, value, value_from } in extra {
        if variables.iter().all(|set| set.name != *name) {
            variables.push(match value_from.as_ref().map(|source| &source.secret_key_ref) {
                Some(secret) => from_secret(name, &secret.name, &secret.key, false),
                None => variable(name, value.clone().unwrap_or_default()),
            });
        }
    }
    variables
}
