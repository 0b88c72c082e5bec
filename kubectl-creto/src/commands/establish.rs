//! The last write of `restore --recovery-file`: puts the restore request, `spec.bootstrap`, into a
//! CretoCluster.
//!
//! A GitOps tool may be creating the same resource meanwhile. So the resource is created if it is
//! missing, and patched if it exists and is waiting, which means that it has no chain yet. A chain
//! exists from the moment when its genesis, the document that starts it, is in a ConfigMap.

use super::{WriteOptions, ownership::hand_over, settings::StoredClients};
use crate::{
    access::{Scope, limited},
    error::Error,
    recovery_file::failed,
    snapshot::LAST_APPLIED,
};
use cretoai_crds::{
    CretoCluster,
    ownership::{RESTORE_MANAGER, owns},
    recovery_file::ANNOTATION,
};
use k8s_openapi::{
    api::core::v1::ConfigMap, apimachinery::pkg::apis::meta::v1::ManagedFieldsEntry,
};
use kube::{ResourceExt, api::Patch};
use serde_json::{Value, json};
use std::time::Duration;

/// How often the creation is tried while an earlier CretoCluster of the name is being deleted.
const ATTEMPTS: usize = 120;
const RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// Returns true if the applied manifest of `cluster` sets `spec.bootstrap`. Its next apply would
/// then overwrite the request of a restore.
pub(super) fn manifest_has_request(cluster: &CretoCluster) -> bool {
    let is_applied_on_server = cluster.managed_fields().iter().any(|entry| {
        entry.operation.as_deref() == Some("Apply") && owns(entry, "/f:spec/f:bootstrap")
    });

    // A client-side apply, which is Argo CD's default, keeps its manifest in an annotation.
    let applied = cluster.annotations().get(LAST_APPLIED);
    let applied = applied.and_then(|text| serde_json::from_str::<Value>(text).ok());
    let is_applied_by_client =
        applied.is_some_and(|manifest| manifest["spec"]["bootstrap"].is_object());
    is_applied_on_server || is_applied_by_client
}

/// Fails if `live` already has a genesis, or if its manifest sets `spec.bootstrap` itself.
pub(super) async fn check_waiting(scope: &Scope, live: &CretoCluster) -> Result<(), Error> {
    let name = live.name_any();
    if manifest_has_request(live) {
        return Err(failed(format!("the manifest of {name} has spec.bootstrap; remove it there")));
    }

    let api = scope.api::<ConfigMap>();
    let genesis = format!("{name}-genesis");
    match limited("reading the genesis", api.get_opt(&genesis)).await? {
        None => Ok(()),
        Some(_) => Err(failed(format!(
            "CretoCluster {name} is starting the chain in ConfigMap {genesis}; run this again once \
             `kubectl creto status {name}` shows it"
        ))),
    }
}

/// Returns the merge patch that turns `old` into exactly `new`.
fn merge_patch(old: &Value, mut new: Value) -> Value {
    if let (Some(old), Some(new)) = (old.as_object(), new.as_object_mut()) {
        for (key, value) in old {
            let patch = new.remove(key).map_or(Value::Null, |desired| merge_patch(value, desired));
            new.insert(key.clone(), patch);
        }
    }
    new
}

/// Returns the patch that adds the restore request of `new` to `live`, and leaves the rest to its
/// manifest. `take_over_from` is the chain whose anchor log, the log of hashes that outside
/// witnesses sign, the new chain continues.
pub(super) fn request(
    live: &CretoCluster,
    new: &CretoCluster,
    take_over_from: Option<&str>,
) -> Value {
    let bootstrap = merge_patch(&json!(live.spec.bootstrap), json!(new.spec.bootstrap));
    let mut spec = json!({ "bootstrap": bootstrap });
    let has_witnesses =
        live.spec.backup.as_ref().is_some_and(|backup| backup.anchoring().is_some());
    if has_witnesses {
        let anchoring = json!({ "anchoring": { "takeOverFrom": take_over_from } });
        spec["backup"] = json!({ "continuous": anchoring });
    }

    // This annotation tells the operator which keys the recovery file holds.
    let annotations = json!({ ANNOTATION: new.annotations().get(ANNOTATION) });
    json!({ "metadata": { "uid": live.uid(), "annotations": annotations }, "spec": spec })
}

/// Applies `request` to a waiting CretoCluster, and undoes that if a chain has started meanwhile.
async fn add_request(
    scope: &Scope,
    write_options: WriteOptions,
    live: &CretoCluster,
    request: Value,
) -> Result<CretoCluster, Error> {
    check_waiting(scope, live).await?;

    let api = scope.api::<CretoCluster>();
    let name = live.name_any();
    let parameters = write_options.restore_patch();
    let request = Patch::Merge(request);
    let patched =
        limited("setting spec.bootstrap", api.patch(&name, &parameters, &request)).await?;

    if let Err(error) = check_waiting(scope, &patched).await {
        // The operator has started an empty chain between the two checks. With the request in the
        // spec, it would refuse to run that chain.
        let undo = Patch::Merge(json!({ "spec": { "bootstrap": null } }));
        limited("removing spec.bootstrap", api.patch(&name, &parameters, &undo)).await?;
        return Err(error);
    }
    Ok(patched)
}

/// A CretoCluster with a restore request.
pub(super) struct Request<'a> {
    /// The resource to create if there is none.
    pub(super) new: CretoCluster,
    /// The rules, found in the bucket, by which topics store only the digests of their events. A
    /// resource that somebody else has created must have them too, or it would store those events
    /// in the clear.
    pub(super) stored: &'a StoredClients,
    /// The field manager of the user's manifest, if that is known.
    pub(super) manager: Option<&'a ManagedFieldsEntry>,
    /// The chain whose anchor log the new chain takes over.
    pub(super) take_over_from: Option<&'a str>,
    /// The UID of a CretoCluster of this name that was just deleted.
    pub(super) predecessor: Option<String>,
}

/// Creates the CretoCluster, or adds the request to a waiting one. Returns the verb to print.
pub(super) async fn establish(
    scope: &Scope,
    write_options: WriteOptions,
    args: &Request<'_>,
) -> Result<&'static str, Error> {
    let api = scope.api::<CretoCluster>();
    let name = args.new.name_any();

    for _ in 0..ATTEMPTS {
        let (cluster, verb) = match limited("reading the CretoCluster", api.get_opt(&name)).await? {
            // An earlier CretoCluster is still going away, so wait until the name is free.
            Some(live)
                if live.metadata.deletion_timestamp.is_some()
                    || (live.uid().is_some() && live.uid() == args.predecessor) =>
            {
                tokio::time::sleep(RETRY_INTERVAL).await;
                continue;
            }
            Some(live) => {
                args.stored.check_rules(&live.spec)?;
                let request = request(&live, &args.new, args.take_over_from);
                (add_request(scope, write_options, &live, request).await?, "configured")
            }
            None => {
                let parameters = write_options.restore_post();
                let created = api.create(&parameters, &args.new);
                match limited("creating the CretoCluster", created).await {
                    // Somebody else has created it meanwhile, so the next attempt patches it.
                    Err(error) if error.is_conflict() => continue,
                    created => (created?, "created"),
                }
            }
        };

        if !write_options.dry_run {
            // Pass the spec's managed fields to the manifest, so that its next apply succeeds.
            hand_over(scope, write_options, cluster, args.manager).await?;
        }
        return Ok(verb);
    }
    Err(failed(format!("CretoCluster {name} is still being deleted; run this again afterwards")))
}

/// Returns `live` as its manifest has it, without the fields that a restore set to stop its chain.
///
/// Before a restore replaces a chain that started empty, it drains that chain: it sets
/// `spec.hibernate`, and switches on continuous archiving if that was off. The restore's field
/// manager then owns `continuous.disabled`, which shows that the manifest had switched it off.
pub(super) fn without_drain(live: &CretoCluster) -> CretoCluster {
    let mut cluster = live.clone();
    let added_archiver = live.managed_fields().iter().any(|entry| {
        entry.manager.as_deref() == Some(RESTORE_MANAGER)
            && owns(entry, "/f:spec/f:backup/f:continuous/f:disabled")
    });

    if added_archiver && let Some(backup) = &mut cluster.spec.backup {
        backup.continuous.get_or_insert_default().disabled = Some(true);
    }
    cluster.spec.hibernate = false;
    cluster
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    #[test]
    fn request_replaces_an_earlier_one_and_touches_no_field_of_the_manifest() {
        let cluster = |replicas: i32, recovery: Value| {
            let spec = json!({ "replicas": replicas, "bootstrap": { "recovery": recovery } });
            CretoCluster::new("prod", serde_json::from_value(spec).unwrap())
        };
        let live = cluster(7, json!({ "id": "monday", "sequence": 9 }));

        let patch = request(&live, &cluster(4, json!({ "id": "latest" })), Some("old"));

        let recovery = json!({ "id": "latest", "sequence": null });
        assert_eq!(patch["spec"], json!({ "bootstrap": { "recovery": recovery } }));
    }
}
