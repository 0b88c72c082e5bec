//! Defines the content of a recovery file: what a user keeps outside of Kubernetes to restore a
//! cluster from its bucket. The plugin saves the file, and the operator compares digests to report
//! when it is outdated.
//!
//! A file is current while it opens the bucket: it needs the address, the credentials and the keys.
//! The bucket has the [other settings](crate::stored_settings).

use crate::{Backup, CretoClusterSpec, client_list::seed_secret};
use k8s_openapi::api::core::v1::{ConfigMap, Secret};
use kube::ResourceExt;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

/// Annotation on a CretoCluster: the [`Digests`] of its last recovery file, as JSON.
pub const ANNOTATION: &str = "cretoai.io/recovery-file";

/// Annotation on a Secret that the operator has rebuilt, and on its copy: the UID of the original.
pub const ORIGINAL_UID: &str = "cretoai.io/original-uid";

/// The key of `encryptionSecret` with the backup key in use.
pub const BACKUP_KEY: &str = "CRETO_BACKUP_KEY";
/// The key of `encryptionSecret` with a generated backup key that waits for a recovery file.
pub const NEXT_BACKUP_KEY: &str = "CRETO_BACKUP_NEXT_KEY";

/// The part of the [`Digests`] that covers the bucket's address and credentials.
pub const DESTINATION: &str = "spec.backup.destination";

/// The number of hex digits of a hash that a digest keeps.
const DIGEST_DIGITS: usize = 16;

/// A digest for [`DESTINATION`], and one for each `Secret NAME` and `ConfigMap NAME`.
pub type Digests = BTreeMap<String, String>;

/// Returns the UID that salts the digest of a Secret. It stays the same when the Secret is rebuilt.
#[must_use]
pub fn original_uid(secret: &Secret) -> Option<&String> {
    let metadata = &secret.metadata;
    metadata.annotations.as_ref().and_then(|all| all.get(ORIGINAL_UID)).or(metadata.uid.as_ref())
}

/// Returns `secret` as it will be once a recovery file has it: the operator then puts a key that
/// waits under [`NEXT_BACKUP_KEY`] to use as [`BACKUP_KEY`].
#[must_use]
pub fn with_next_key(secret: &Secret) -> Secret {
    let mut secret = secret.clone();
    if let Some(data) = &mut secret.data
        && let Some(next) = data.remove(NEXT_BACKUP_KEY)
        && !next.0.is_empty()
    {
        data.insert(BACKUP_KEY.to_owned(), next);
    }
    secret
}

/// Objects that a cluster depends on, by name.
#[derive(Debug, Default)]
pub struct References {
    /// The Secrets, without the tokens file, which the client list holds.
    pub secrets: BTreeSet<String>,
    /// The ConfigMaps.
    pub config_maps: BTreeSet<String>,
}

impl References {
    /// Returns the objects that the [portable](crate::safeguards::Resolved::portable) `spec` of
    /// `cluster` names, and the generated ones.
    #[must_use]
    pub fn of(cluster: &str, spec: &CretoClusterSpec) -> Self {
        let mut spec = lasting(spec).effective(cluster);
        let mut references = Self::of_bucket(cluster, &spec);
        if let Some(api) = &mut spec.api {
            // The client list holds the tokens file and the clients, so they are not collected.
            api.tokens = None;
            api.clients = None;
            references.secrets.extend(api.tls.as_ref().and_then(|tls| tls.ca_secret(cluster)));
        }
        references.collect("", &json!(spec));
        references
    }

    /// Returns the objects that open the bucket and its settings. They are never stored there.
    #[must_use]
    pub fn of_bucket(cluster: &str, spec: &CretoClusterSpec) -> Self {
        let mut references = Self::default();
        let Some(backup) = &spec.backup else {
            return references;
        };

        references.collect("", &bucket_access(backup));
        references.secrets.insert(seed_secret(cluster));
        if backup.destination.encryption_secret.is_some() {
            references.secrets.insert(Backup::key_ring(cluster));
        }
        references
    }

    /// Returns the objects that the bucket keeps.
    #[must_use]
    pub fn stored(cluster: &str, spec: &CretoClusterSpec) -> Self {
        let all = Self::of(cluster, spec);
        let of_bucket = Self::of_bucket(cluster, spec);
        Self {
            secrets: &all.secrets - &of_bucket.secrets,
            config_maps: &all.config_maps - &of_bucket.config_maps,
        }
    }

    /// Adds the Secrets and ConfigMaps that `value` names. They are recognized by the suffix of the
    /// field name, so that new fields are covered.
    fn collect(&mut self, field: &str, value: &Value) {
        let name = value.as_str().or_else(|| value["name"].as_str()).map(str::to_owned);
        let ends_in = |suffixes: &[&str]| suffixes.iter().any(|suffix| field.ends_with(suffix));
        match value {
            // The user chooses the keys of these maps, so a suffix means nothing in them.
            _ if ends_in(&["labels", "Labels", "annotations", "nodeSelector"]) => {}
            Value::Array(items) => items.iter().for_each(|item| self.collect(field, item)),
            _ if ends_in(&["Secret", "Secrets", "secretName", "SecretRef", "secretKeyRef"]) => {
                self.secrets.extend(name)
            }
            _ if ends_in(&["ConfigMap", "configMapKeyRef"]) => self.config_maps.extend(name),
            Value::Object(fields) => {
                fields.iter().for_each(|(field, value)| self.collect(field, value))
            }
            _ => {}
        }
    }
}

/// Returns the spec without one-time requests, and without what only describes this installation.
#[must_use]
pub fn lasting(spec: &CretoClusterSpec) -> CretoClusterSpec {
    let mut spec = spec.clone();
    spec.bootstrap = None;
    spec.paused = false;
    spec.hibernate = false;
    spec.keys.rotation.requested_at = None;
    spec.keys.rotation.pods.clear();
    if let Some(backup) = &mut spec.backup {
        // Clears `takeOverFrom`, a one-time request.
        backup.take_over_anchors(None);
        backup.standby = None;
    }
    spec
}

/// Returns the fields with which the cluster's pods reach the bucket.
fn bucket_access(backup: &Backup) -> Value {
    let history = backup.continuous.as_ref().and_then(|continuous| continuous.history.as_ref());
    json!({
        "destination": backup.destination,
        "env": backup.env,
        "readerSecret": history.and_then(|history| history.credentials_secret.as_ref()),
        "readerAccount": history.and_then(|history| history.service_account_name.as_ref()),
    })
}

fn digest(mut value: Value) -> String {
    value.sort_all_objects();
    blake3::hash(value.to_string().as_bytes()).to_string().chars().take(DIGEST_DIGITS).collect()
}

/// Returns the digest for [`DESTINATION`].
pub(crate) fn destination_digest(backup: &Backup) -> String {
    digest(bucket_access(backup))
}

/// Returns the digests of what opens the bucket of `cluster`, which has the portable `spec`. Other
/// objects among `secrets` and `config_maps` are ignored.
///
/// A Secret's UID salts its digest, so reading the CretoCluster does not allow guessing a password.
#[must_use]
pub fn digests(
    cluster: &str,
    spec: &CretoClusterSpec,
    secrets: &[Secret],
    config_maps: &[ConfigMap],
) -> Digests {
    let needed = References::of_bucket(cluster, spec);
    let mut digests = Digests::new();
    if let Some(backup) = &spec.backup {
        digests.insert(DESTINATION.to_owned(), destination_digest(backup));
    }
    for secret in secrets.iter().filter(|secret| needed.secrets.contains(&secret.name_any())) {
        let content = json!([original_uid(secret), with_next_key(secret).data]);
        digests.insert(format!("Secret {}", secret.name_any()), digest(content));
    }
    for map in config_maps.iter().filter(|map| needed.config_maps.contains(&map.name_any())) {
        let content = json!([map.data, map.binary_data]);
        digests.insert(format!("ConfigMap {}", map.name_any()), digest(content));
    }
    digests
}

/// Returns the parts of `current` that the `saved` file lacks.
#[must_use]
pub fn outdated(saved: &Digests, current: &Digests) -> Vec<String> {
    let changed = current.iter().filter(|(part, digest)| saved.get(*part) != Some(*digest));
    changed.map(|(part, _)| part.clone()).collect()
}
