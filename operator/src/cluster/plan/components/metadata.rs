//! Patches `spec.inheritedMetadata` onto the objects that the operator never applies again, such as
//! pods, Secrets and CretoBackups. It is one of the components that a reconcile plans after the
//! chain.
//!
//! `spec.inheritedMetadata` holds the user's labels and annotations for all objects of the cluster.
//! An annotation on each object records which keys it has inherited. `InheritedMetadata::of` reads
//! these entries from an object, and `patch` also removes those that the spec no longer has.

use super::{Component, Planner, Write};
use crate::{
    cluster::snapshot::require,
    names::retained_annotations,
    resources::{Key, Kind},
    spec::Cluster,
};
use anyhow::Result;
use cretoai_crds::{ApiClient, InheritedMetadata};
use kube::{ResourceExt, api::ObjectMeta};
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// Returns the labels and annotations that the object of this kind and name inherits.
///
/// A pod inherits no key that `spec.podTemplate` sets. The Secret with a client's token also gets
/// that client's `secretAnnotations`.
pub(crate) fn inherited(cluster: &Cluster, kind: Kind, name: &str) -> InheritedMetadata {
    let mut all = cluster.spec.inherited_metadata.clone();
    let template = &cluster.spec.pod_template;
    if kind == Kind::Pod {
        return all.except(&template.labels, &template.annotations);
    }

    let owns_secret = |client: &&ApiClient| {
        kind == Kind::Secret && ApiClient::secret_name(&cluster.names.cluster, &client.name) == name
    };
    all.annotations.extend(
        cluster.clients().filter(owns_secret).flat_map(|client| client.secret_annotations.clone()),
    );
    // The operator sets these annotations itself, so that Argo CD does not prune retained objects.
    all.except(&BTreeMap::new(), &retained_annotations())
}

/// Plans a patch for each object whose inherited metadata is outdated.
pub(super) fn plan(planner: &mut Planner<'_>) -> Result<()> {
    for (kind, live) in require(planner.snapshot.unapplied.as_ref())? {
        let key = Key { kind: *kind, name: live.name.clone().unwrap_or_default() };
        if let Some(metadata) = inherited(planner.cluster, *kind, &key.name).patch(live) {
            planner.write(Component::Metadata, Write::Patch(key, json!({ "metadata": metadata })));
        }
    }

    for backup in planner.snapshot.backups()? {
        if let Some(metadata) =
            backup_patch(&planner.cluster.spec.inherited_metadata, &backup.metadata)
        {
            let key = Key { kind: Kind::CretoBackup, name: backup.name_any() };
            planner.write(Component::Metadata, Write::Patch(key, json!({ "metadata": metadata })));
        }
    }
    Ok(())
}

/// Returns the metadata patch for a CretoBackup. Users create these too, and a different value that
/// they set takes precedence.
fn backup_patch(desired: &InheritedMetadata, live: &ObjectMeta) -> Option<Value> {
    // `labels` and `annotations` are reduced to the user's own entries: those that were not
    // inherited, and that differ from the desired value. These keys are left out of the patch.
    let old = InheritedMetadata::of(live);
    let mut labels = live.labels.clone().unwrap_or_default();
    labels.retain(|key, value| {
        !old.labels.contains_key(key) && desired.labels.get(key) != Some(&*value)
    });

    let mut annotations = live.annotations.clone().unwrap_or_default();
    annotations.retain(|key, value| {
        !old.annotations.contains_key(key) && desired.annotations.get(key) != Some(&*value)
    });

    desired.except(&labels, &annotations).patch(live)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn backup_follows_inherited_labels_and_keeps_its_own() {
        let labelled = |keys: &[&str], value: &str| InheritedMetadata {
            labels: keys.iter().map(|key| ((*key).into(), value.into())).collect(),
            ..InheritedMetadata::default()
        };
        let labels = Some(labelled(&["own"], "mine").labels);
        let mut live = ObjectMeta { labels, ..ObjectMeta::default() };
        labelled(&["team", "removed"], "old").add_to(&mut live);

        let patch = backup_patch(&labelled(&["team", "own"], "new"), &live).unwrap_or_default();
        assert_eq!(patch["labels"], json!({ "team": "new", "removed": null }));
        assert_eq!(backup_patch(&labelled(&["team", "removed", "own"], "old"), &live), None);
    }
}
