//! Renders the objects that `spec.backup` and `spec.bootstrap` need.
//!
//! All of them run the `cretoai-backup` program: [`jobs`] for one backup or restore, [`schedule`]
//! for the CronJob that requests backups, and [`deployments`] for the archiver and the history
//! reader. [`environment`] passes them the bucket's settings.
//!
//! `spec.bootstrap` asks for a restore. The archiver uploads each new record of the ledger to the
//! bucket, and the history reader serves old records from there. The nodes are the pods that keep
//! the ledger, and their image has the backup program too.

pub(crate) mod deployments;
pub(crate) mod environment;
pub(crate) mod jobs;
pub(crate) mod schedule;

use super::{Key, Kind};
use crate::{
    names::Names,
    spec::{Cluster, Settings},
};
use serde::Serialize;
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// The label `app.kubernetes.io/name` of the pods that create and verify backups.
pub const BACKUP: &str = "cretoai-backup";

/// The path of the backup program in the nodes' image.
const PROGRAM: &str = "/usr/bin/cretoai-backup";

/// Returns the labels of a cluster's backup objects. They do not select the nodes' pods.
pub(crate) fn labels(names: &Names) -> BTreeMap<String, String> {
    let mut labels = names.labels();
    labels.insert("app.kubernetes.io/name".into(), BACKUP.into());
    labels
}

/// Returns the image for backup pods: the one that all nodes ran last, because a newer one in the
/// spec may not even exist.
pub(crate) fn image<'a>(cluster: &'a Cluster, settings: &'a Settings) -> &'a str {
    cluster.status.image.as_ref().or(cluster.spec.image.as_ref()).unwrap_or(&settings.node_image)
}

/// The desired state of an object.
pub(crate) struct Desired {
    pub(crate) key: Key,
    /// The object, or `None` if it should not exist.
    pub(crate) object: Option<Value>,
}

fn desired(kind: Kind, name: &str, object: Option<impl Serialize>) -> Desired {
    Desired { key: Key { kind, name: name.into() }, object: object.map(|object| json!(object)) }
}
