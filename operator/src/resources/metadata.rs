//! Renders the metadata of every object and template that the operator creates, so that all of them
//! get `spec.inheritedMetadata`.
//!
//! That field of the CretoCluster has labels and annotations that the user wants on all its
//! objects.

use super::parts::{filled, owner};
use crate::{names::retained_annotations, spec::Cluster};
use kube::api::ObjectMeta;
use std::collections::BTreeMap;

type Map = BTreeMap<String, String>;

/// Returns the metadata of a template, from which that of all objects derives.
///
/// `labels` and `annotations` take precedence over `spec.inheritedMetadata`.
pub(crate) fn template(cluster: &Cluster, labels: Map, annotations: Map) -> ObjectMeta {
    let mut metadata = ObjectMeta {
        labels: filled(&labels),
        annotations: filled(&annotations),
        ..ObjectMeta::default()
    };
    // `except` drops the keys that the caller sets. `add_to` adds the others, and lists their keys
    // in an annotation, so that they can be removed once the spec no longer has them.
    cluster.spec.inherited_metadata.except(&labels, &annotations).add_to(&mut metadata);
    metadata
}

/// Returns the metadata of an object without an owner.
pub(crate) fn named(cluster: &Cluster, name: &str, labels: Map, annotations: Map) -> ObjectMeta {
    ObjectMeta {
        name: Some(name.into()),
        namespace: Some(cluster.names.namespace.clone()),
        ..template(cluster, labels, annotations)
    }
}

/// Returns the metadata of an object that is deleted with the CretoCluster.
pub(crate) fn owned(cluster: &Cluster, name: &str, labels: Map) -> ObjectMeta {
    ObjectMeta {
        owner_references: Some(vec![owner(cluster)]),
        ..named(cluster, name, labels, Map::new())
    }
}

/// Returns the metadata of an object that outlives the CretoCluster.
///
/// Such an object, like the admin key or the genesis, is needed to go on with the ledger. It has no
/// owner, and its annotations keep Argo CD from deleting it.
pub(crate) fn retained(cluster: &Cluster, name: &str) -> ObjectMeta {
    named(cluster, name, cluster.names.retained_labels(), retained_annotations())
}
