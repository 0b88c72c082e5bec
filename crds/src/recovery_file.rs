//! Decides which Secrets and ConfigMaps a restore needs, and where each of them is kept.
//!
//! A restore has two sources: the bucket with the cluster's backups, and the recovery file, which a
//! person saves with `kubectl creto recovery-file` (the plugin) and keeps outside of Kubernetes.
//! `References` computes three sets of objects for them:
//!
//! - `of` is everything that the spec depends on. The plugin saves all of it in the file.
//! - `of_bucket` is the part that opens the bucket: its credentials and the keys. It cannot be
//!   fetched from the bucket that it opens, so only the file has it.
//! - `stored` is the rest. The operator keeps it up to date in the bucket, with the [other
//!   settings](crate::stored_settings), so a change to it calls for no new file.
//!
//! A file is therefore current while it opens the bucket. The operator never sees the file. The
//! plugin writes digests of the bucket's address and of `of_bucket` into an annotation, and the
//! operator compares them with those of the live objects to report when the file is outdated.
//!
//! The functions take the portable spec: the user's spec, plus the name of a generated backup key's
//! Secret and the settings that otherwise only the status records. It thus means the same in a new
//! CretoCluster.

use crate::{Backup, CretoClusterSpec, client_list::seed_secret};
use k8s_openapi::api::core::v1::{ConfigMap, Secret};
use kube::ResourceExt;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

/// Annotation on a CretoCluster: the [`Digests`] of its last recovery file, as JSON.
pub const ANNOTATION: &str = "cretoai.io/recovery-file";

/// Annotation on a Secret that the operator has rebuilt, and on its copy: the UID of the original.
///
/// The operator keeps a copy of the Secrets that others depend on, and rebuilds one that is
/// deleted.
pub const ORIGINAL_UID: &str = "cretoai.io/original-uid";

/// The key, in the Secret that `encryptionSecret` names, of the backup key in use. That key
/// encrypts what is uploaded to the bucket.
pub const BACKUP_KEY: &str = "CRETO_BACKUP_KEY";
/// The key, in the same Secret, of a backup key that was generated to replace a deleted one.
///
/// It waits there unused until a recovery file has it, so that no backup depends on a key that
/// would be lost together with the namespace.
pub const NEXT_BACKUP_KEY: &str = "CRETO_BACKUP_NEXT_KEY";

/// The part of the [`Digests`] that covers the bucket's address and credentials.
pub const DESTINATION: &str = "spec.backup.destination";

/// The number of hex digits of a hash that a digest keeps.
const DIGEST_DIGITS: usize = 16;

/// A digest for [`DESTINATION`], and one for each `Secret NAME` and `ConfigMap NAME`.
pub type Digests = BTreeMap<String, String>;

/// Returns the UID that salts the digest of a Secret. It stays the same when the Secret is rebuilt,
/// so that a rebuild does not make the file outdated.
#[must_use]
pub fn original_uid(secret: &Secret) -> Option<&String> {
    let metadata = &secret.metadata;
    metadata.annotations.as_ref().and_then(|all| all.get(ORIGINAL_UID)).or(metadata.uid.as_ref())
}

/// Returns `secret` as it will be once a recovery file has it: the operator then puts a key that
/// waits under [`NEXT_BACKUP_KEY`] to use as [`BACKUP_KEY`].
///
/// Both the file and the digests use this form, so that the file stays current across that move.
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
    /// The Secrets, without that of `spec.api.tokens`; see the comment in `of`.
    pub secrets: BTreeSet<String>,
    /// The ConfigMaps.
    pub config_maps: BTreeSet<String>,
}

impl References {
    /// Returns the objects that the [portable](crate::safeguards::Resolved::portable) `spec` of
    /// `cluster` names, and the generated ones that a restore could not generate again.
    #[must_use]
    pub fn of(cluster: &str, spec: &CretoClusterSpec) -> Self {
        // `lasting` drops the request of an earlier restore, whose Secrets are needed no more.
        // `effective` applies the defaults, such as a gateway (the HTTP API) with generated TLS.
        let mut spec = lasting(spec).effective(cluster);
        let mut references = Self::of_bucket(cluster, &spec);
        if let Some(api) = &mut spec.api {
            // The client list is the operator's record of the gateway's callers, and is backed up
            // by itself. It has the clients and the content of the user's tokens file, so neither
            // field is searched.
            api.tokens = None;
            api.clients = None;
            // No field names the generated CA, but clients trust it, so it has to survive. The
            // certificate is left out, because the operator issues it again from the CA.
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
        // No field names the next two Secrets. The seed is the random secret from which the
        // clients' tokens are derived, and the key of the settings in the bucket.
        references.secrets.insert(seed_secret(cluster));
        // The key ring has the earlier backup keys, which older backups need. It is not used while
        // encryption is off.
        if backup.destination.encryption_secret.is_some() {
            references.secrets.insert(Backup::key_ring(cluster));
        }
        references
    }

    /// Returns the objects that the bucket keeps: all but those that open it.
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
    ///
    /// `value` is a part of the spec as JSON, and `field` is the name under which its parent has
    /// it, or empty at the root.
    fn collect(&mut self, field: &str, value: &Value) {
        // A reference is either the name itself, or an object with a `name`, as in `secretKeyRef`.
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
///
/// A restored cluster must not repeat an earlier restore (`bootstrap`) or key rotation. Nor should
/// it be paused, hibernate (stop all pods) or wait as a standby just because this one did.
#[must_use]
pub fn lasting(spec: &CretoClusterSpec) -> CretoClusterSpec {
    let mut spec = spec.clone();
    spec.bootstrap = None;
    spec.paused = false;
    spec.hibernate = false;
    spec.keys.rotation.requested_at = None;
    spec.keys.rotation.pods.clear();
    if let Some(backup) = &mut spec.backup {
        // Clears `takeOverFrom`, the one-time request to continue an old chain's witnessed log. The
        // result only says whether the spec has such a log.
        backup.take_over_anchors(None);
        backup.standby = None;
    }
    spec
}

/// Returns the fields with which the cluster's pods reach the bucket.
///
/// `env` counts, because it may name a proxy. The history reader, the pod that serves old records
/// from the bucket, may have credentials of its own. Their key here ends in `Secret`, so that
/// `collect` finds them.
fn bucket_access(backup: &Backup) -> Value {
    let history = backup.continuous.as_ref().and_then(|continuous| continuous.history.as_ref());
    json!({
        "destination": backup.destination,
        "env": backup.env,
        "readerSecret": history.and_then(|history| history.credentials_secret.as_ref()),
        "readerAccount": history.and_then(|history| history.service_account_name.as_ref()),
    })
}

/// Returns a short hash of `value` that does not depend on the order of its keys.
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

/// Returns the names of the parts of `current` that the `saved` file lacks, or has with other
/// content. A part that only the file has does no harm.
#[must_use]
pub fn outdated(saved: &Digests, current: &Digests) -> Vec<String> {
    let changed = current.iter().filter(|(part, digest)| saved.get(*part) != Some(*digest));
    changed.map(|(part, _)| part.clone()).collect()
}
