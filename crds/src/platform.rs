//! The schemas of `spec.inheritedMetadata` and `spec.placement`: the labels and annotations that
//! the operator copies to every object, and where pods other than the validators are scheduled.
//!
//! Validators are the nodes that vote on the ledger. The other pods are the gateway, which serves
//! clients, the archiver, which copies new records to the backup bucket, the history readers, which
//! serve old records from there, and the Jobs of backups and restores.

use crate::rules;
use k8s_openapi::api::core::v1::Toleration;
use kube::{KubeSchema, api::ObjectMeta};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// Annotation with the keys that an object has inherited, so that they can be removed again. Its
/// value is `LABEL,LABEL;ANNOTATION,ANNOTATION`.
pub const INHERITED_KEYS: &str = "cretoai.io/inherited";

/// Labels and annotations of every object that the operator creates.
#[derive(KubeSchema, Clone, Debug, Default, Deserialize, Serialize, PartialEq, Eq)]
pub struct InheritedMetadata {
    /// Labels.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(extend("maxProperties" = 32))]
    #[x_kube(validation = rules::labels("spec.inheritedMetadata.labels"))]
    pub labels: BTreeMap<String, String>,
    /// Annotations.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(extend("maxProperties" = 32))]
    #[x_kube(validation = rules::annotations("spec.inheritedMetadata.annotations"))]
    pub annotations: BTreeMap<String, String>,
}

impl InheritedMetadata {
    /// Returns true if there is nothing to inherit.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.labels.is_empty() && self.annotations.is_empty()
    }

    /// Returns what an object has inherited, according to its [`INHERITED_KEYS`] annotation.
    #[must_use]
    pub fn of(metadata: &ObjectMeta) -> Self {
        let keys = metadata.annotations.as_ref().and_then(|all| all.get(INHERITED_KEYS));
        let (labels, annotations) = keys.and_then(|keys| keys.split_once(';')).unwrap_or_default();
        let select = |all: &Option<BTreeMap<String, String>>, keys: &str| {
            let entry = |key: &str| Some((key.to_owned(), all.as_ref()?.get(key)?.clone()));
            keys.split(',').filter_map(entry).collect()
        };
        Self {
            labels: select(&metadata.labels, labels),
            annotations: select(&metadata.annotations, annotations),
        }
    }

    /// Returns a copy without the keys of `labels` and `annotations`, which an object has of its
    /// own, so that inherited values do not overwrite those.
    #[must_use]
    pub fn except(
        &self,
        labels: &BTreeMap<String, String>,
        annotations: &BTreeMap<String, String>,
    ) -> Self {
        let mut rest = self.clone();
        rest.labels.retain(|key, _| !labels.contains_key(key));
        rest.annotations.retain(|key, _| !annotations.contains_key(key));
        rest
    }

    /// Returns the value of [`INHERITED_KEYS`]: label keys, a semicolon, and annotation keys.
    fn keys(&self) -> Option<String> {
        let keys = [&self.labels, &self.annotations]
            .map(|map| Vec::from_iter(map.keys().cloned()).join(","));
        (!self.is_empty()).then(|| keys.join(";"))
    }

    /// Adds the labels and annotations to a new object.
    pub fn add_to(&self, metadata: &mut ObjectMeta) {
        let Some(keys) = self.keys() else { return };
        metadata.labels.get_or_insert_default().extend(self.labels.clone());
        let annotations = metadata.annotations.get_or_insert_default();
        annotations.extend(self.annotations.clone());
        annotations.insert(INHERITED_KEYS.into(), keys);
    }

    /// Returns the merge patch for an existing object's metadata, or `None` if that is up to date.
    #[must_use]
    pub fn patch(&self, live: &ObjectMeta) -> Option<Value> {
        let old = Self::of(live);
        // A key that only `old` has becomes null, by which a merge patch removes it.
        let changes = |old: &BTreeMap<String, String>, new: &BTreeMap<String, String>| {
            Value::from_iter(old.keys().chain(new.keys()).map(|key| (key, json!(new.get(key)))))
        };

        let mut annotations = changes(&old.annotations, &self.annotations);
        annotations[INHERITED_KEYS] = json!(self.keys());
        let labels = changes(&old.labels, &self.labels);
        (old != *self).then(|| json!({ "labels": labels, "annotations": annotations }))
    }
}

/// Where the pods other than the validators run.
#[derive(KubeSchema, Clone, Debug, Default, Deserialize, Serialize, PartialEq)]
pub struct Placements {
    /// The gateway.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub gateway: Option<Placement>,
    /// The archiver.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub archiver: Option<Placement>,
    /// The history readers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub history: Option<Placement>,
    /// The Jobs of backups and restores.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub jobs: Option<Placement>,
}

/// Where the pods of one component run.
#[derive(KubeSchema, Clone, Debug, Default, Deserialize, Serialize, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct Placement {
    /// Labels that a Node must have.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(extend("maxProperties" = 32))]
    pub node_selector: Option<BTreeMap<String, String>>,
    /// Tolerations of the pods.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 32))]
    pub tolerations: Option<Vec<Toleration>>,
    /// Affinity, as in a pod. The operator validates it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "any_object")]
    pub affinity: Option<Value>,
    /// PriorityClass of the pods.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 253))]
    pub priority_class_name: Option<String>,
}

/// Returns a schema for any object. One more full affinity would exceed the CRD's size limit.
pub(crate) fn any_object(_: &mut schemars::SchemaGenerator) -> schemars::Schema {
    schemars::json_schema!({ "type": "object", "x-kubernetes-preserve-unknown-fields": true })
}
