//! What a recovery file has to hold. The plugin saves it, and the operator tells when it changes.

use crate::{Backup, CretoClusterSpec, client_list::seed_secret};
use k8s_openapi::api::core::v1::{ConfigMap, Secret};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

/// Annotation on a CretoCluster: the [`Digests`] of its last recovery file, as JSON.
pub const ANNOTATION: &str = "cretoai.io/recovery-file";

/// Annotation on a Secret that the operator has rebuilt, and on its copy: the UID of the original.
pub const ORIGINAL_UID: &str = "cretoai.io/original-uid";

/// Returns the UID that salts the digest of a Secret. It stays the same when the Secret is rebuilt.
#[must_use]
pub fn original_uid(secret: &Secret) -> Option<&String> {
    let metadata = &secret.metadata;
    metadata.annotations.as_ref().and_then(|all| all.get(ORIGINAL_UID)).or(metadata.uid.as_ref())
}

/// A digest for `SPEC`, `SETTINGS` and `UNLABELLED`, and one for each `Secret NAME` and `ConfigMap
/// NAME`.
pub type Digests = BTreeMap<String, String>;

/// The part that covers the whole spec. Releases before 0.4 know no other.
const SPEC: &str = "spec";
/// The part that covers the fields of the spec that a recovery depends on.
const SETTINGS: &str = "settings";
/// The same without the values of the inherited labels, one of which may name the release. Their
/// keys count, because an admission policy may require them. Releases before 0.6 lack this part.
const UNLABELLED: &str = "unlabelled";

/// The fields of the spec that only size, place, schedule or tune the cluster. A restore with older
/// values loses no record and locks out no client.
const TUNING: [&str; 29] = [
    "/replicas",
    "/imagePullPolicy",
    "/resources",
    "/affinity",
    "/topologySpreadConstraints",
    "/podTemplate",
    "/placement",
    "/storage/size",
    "/storage/autoExpand",
    "/remediation",
    "/consensus",
    "/tuning",
    "/preflight",
    "/monitoring",
    "/maintenanceWindows",
    "/members",
    "/api/replicas",
    "/api/image",
    "/api/resources",
    "/api/requestsPerSecond",
    "/backup/schedule",
    "/backup/timeZone",
    "/backup/suspend",
    "/backup/resources",
    "/backup/rereadWithinDays",
    "/backup/rereadLimitMb",
    "/backup/continuous/maxLagSeconds",
    "/backup/continuous/history/replicas",
    "/backup/continuous/fence",
];

/// The objects that a cluster depends on, by name.
#[derive(Debug, Default)]
pub struct References {
    /// The Secrets, without the tokens file, which the client list holds.
    pub secrets: BTreeSet<String>,
    /// The ConfigMaps.
    pub config_maps: BTreeSet<String>,
}

impl References {
    /// Those that the spec of `cluster` names, and the generated ones.
    #[must_use]
    pub fn of(cluster: &str, spec: &CretoClusterSpec) -> Self {
        let mut found = Self::default();
        found.collect("", &lasting(spec));
        if spec.backup.iter().any(|it| it.destination.encryption_secret.is_some()) {
            found.secrets.insert(Backup::key_ring(cluster));
        }
        if let Some(api) = &spec.api {
            found.secrets.extend(api.tls.as_ref().and_then(|tls| tls.ca_secret(cluster)));
            found.secrets.extend(api.authenticates().then(|| seed_secret(cluster)));
        }
        found
    }

    /// Follows the naming conventions of the spec, so that new fields are covered.
    fn collect(&mut self, field: &str, value: &Value) {
        let name = value.as_str().or_else(|| value["name"].as_str()).map(str::to_owned);
        let is = |suffixes: &[&str]| suffixes.iter().any(|suffix| field.ends_with(suffix));
        match value {
            _ if is(&["labels", "Labels", "annotations", "nodeSelector"]) => {}
            Value::Array(items) => items.iter().for_each(|item| self.collect(field, item)),
            _ if is(&["Secret", "Secrets", "secretName", "SecretRef", "secretKeyRef"]) => {
                self.secrets.extend(name)
            }
            _ if is(&["ConfigMap", "configMapKeyRef"]) => self.config_maps.extend(name),
            Value::Object(fields) => {
                fields.iter().for_each(|(field, value)| self.collect(field, value))
            }
            _ => {}
        }
    }
}

/// The spec without one-time requests, and without what the client list holds.
fn lasting(spec: &CretoClusterSpec) -> Value {
    let mut spec = spec.clone();
    (spec.bootstrap, spec.paused, spec.hibernate) = (None, false, false);
    spec.keys.rotation = crate::Rotation::default();
    if let Some(backup) = &mut spec.backup {
        backup.take_over_anchors(None);
        (backup.wait_for_restore, backup.abandoned_chains) = (None, Vec::new());
        backup.abandoned_destinations.clear();
        backup.standby = None;
    }
    if let Some(api) = &mut spec.api {
        (api.clients, api.tokens) = (None, None);
    }
    json!(spec)
}

/// The spec without [`TUNING`].
fn settings(spec: &CretoClusterSpec) -> Value {
    let mut spec = lasting(spec);
    for (parent, field) in TUNING.iter().filter_map(|pointer| pointer.rsplit_once('/')) {
        if let Some(parent) = spec.pointer_mut(parent).and_then(Value::as_object_mut) {
            parent.remove(field);
        }
    }
    spec
}

fn unlabelled(spec: &CretoClusterSpec) -> Value {
    let mut spec = spec.clone();
    spec.inherited_metadata.labels.values_mut().for_each(String::clear);
    settings(&spec)
}

/// The parts of `current` that a recovery needs, and that the `saved` file lacks.
#[must_use]
pub fn outdated(saved: &Digests, current: &Digests) -> Vec<String> {
    let differs = |part: &str| saved.get(part) != current.get(part);
    let is_outdated = |part: &&String| match part.as_str() {
        SPEC => differs(SPEC) && differs(SETTINGS) && differs(UNLABELLED),
        SETTINGS | UNLABELLED => false,
        object => differs(object),
    };
    current.keys().filter(is_outdated).cloned().collect()
}

/// The digests of a spec and its objects. A Secret's UID salts its digest, so that reading the
/// CretoCluster does not allow guessing a password.
#[must_use]
pub fn digests(spec: &CretoClusterSpec, secrets: &[Secret], config_maps: &[ConfigMap]) -> Digests {
    let config_maps =
        config_maps.iter().map(|ConfigMap { metadata, data, binary_data, .. }| {
            (
                format!("ConfigMap {}", metadata.name.as_deref().unwrap_or_default()),
                json!([data, binary_data]),
            )
        });
    let secrets = secrets.iter().map(|secret @ Secret { metadata, data, .. }| {
        (
            format!("Secret {}", metadata.name.as_deref().unwrap_or_default()),
            json!([original_uid(secret), data]),
        )
    });
    let digest = |mut value: Value| {
        value.sort_all_objects();
        blake3::hash(value.to_string().as_bytes()).to_string().chars().take(16).collect()
    };
    secrets
        .chain(config_maps)
        .chain([(SPEC.to_owned(), lasting(spec)), (SETTINGS.to_owned(), settings(spec))])
        .chain([(UNLABELLED.to_owned(), unlabelled(spec))])
        .map(|(part, it)| (part, digest(it)))
        .collect()
}
