//! Brings `spec.inheritedMetadata` to the objects that are never applied again.

use super::{Component, Planner, Write};
use crate::{
    cluster::{snapshot::require, validate::Cluster},
    names::retained_annotations,
    resources::{Key, Kind},
};
use anyhow::Result;
use cretoai_crds::{ApiClient, InheritedMetadata};
use serde_json::json;
use std::collections::BTreeMap;

/// What an object inherits.
pub(crate) fn inherited(cluster: &Cluster, kind: Kind, name: &str) -> InheritedMetadata {
    let (mut all, template) = (cluster.spec.inherited_metadata.clone(), &cluster.spec.pod_template);
    if kind == Kind::Pod {
        return all.except(&template.labels, &template.annotations);
    }
    let is_its = |client: &&ApiClient| {
        kind == Kind::Secret && ApiClient::secret_name(&cluster.names.cluster, &client.name) == name
    };
    all.annotations.extend(
        cluster.clients().filter(is_its).flat_map(|client| client.secret_annotations.clone()),
    );
    all.except(&BTreeMap::new(), &retained_annotations())
}

pub(super) fn plan(planner: &mut Planner<'_>) -> Result<()> {
    for (kind, live) in require(planner.snapshot.unapplied.as_ref())? {
        let key = Key { kind: *kind, name: live.name.clone().unwrap_or_default() };
        if let Some(metadata) = inherited(planner.cluster, *kind, &key.name).patch(live) {
            planner.write(Component::Metadata, Write::Patch(key, json!({ "metadata": metadata })));
        }
    }
    Ok(())
}
