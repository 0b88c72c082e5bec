//! Finds out which field manager owns the spec of a CretoCluster, and transfers that ownership.
//! `kubectl creto restore` creates the resource, but the user's manifest has to control it later.
//!
//! Server-side apply removes a field only if no other manager owns it. So a plugin that kept what
//! it wrote would turn the removal of a client from the manifest into a no-op.
//!
//! The plugin is `kubectl creto`. It rewrites `metadata.managedFields` with the result of
//! `release`, and the operator reports the result of `fault` as a warning. A client is an item of
//! `spec.api.clients`, so one that stays in the spec keeps its access to the ledger.

use crate::{CretoCluster, PROTOCOL_VERSION, recovery_file};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{FieldsV1, ManagedFieldsEntry, Time};
use serde_json::{Map, Value, json};

/// The manager of a restore's request. Flux reverts the fields of managers named `kubectl*`.
pub const RESTORE_MANAGER: &str = "creto-plugin";
/// The manager under which the plugin of 0.3 and earlier created a CretoCluster.
const UNNAMED_MANAGER: &str = "unknown";

/// Returns true if `entry` owns something at this JSON pointer into its `fieldsV1`.
#[must_use]
pub fn owns(entry: &ManagedFieldsEntry, pointer: &str) -> bool {
    entry.fields_v1.as_ref().is_some_and(|fields| fields.0.pointer(pointer).is_some())
}

/// Returns true if a restore created the resource, and still owns its spec.
///
/// In `fieldsV1`, `f:NAME` is a field, `k:KEY` is an item of a list, and `.` is the object itself.
#[must_use]
pub fn is_restorer(entry: &ManagedFieldsEntry) -> bool {
    matches!(entry.manager.as_deref(), Some(RESTORE_MANAGER | UNNAMED_MANAGER))
        && owns(entry, "/f:spec/.")
}

fn is_apply(entry: &ManagedFieldsEntry) -> bool {
    entry.operation.as_deref() == Some("Apply")
}

/// Returns the manager of the user's manifest: the one that owns most of the spec, preferring
/// server-side apply.
#[must_use]
pub fn manifest_manager(entries: &[ManagedFieldsEntry]) -> Option<&ManagedFieldsEntry> {
    // The length of the field set's JSON serves as a measure of how much of the spec it covers.
    let size = |entry: &ManagedFieldsEntry| {
        Some(entry.fields_v1.as_ref()?.0.get("f:spec")?.to_string().len())
    };
    // Neither a writer of a subresource, such as `kubectl scale`, nor a restore has the manifest.
    let candidates = entries.iter().filter(|entry| {
        size(entry).is_some()
            && entry.subresource.is_none()
            && !is_restorer(entry)
            && entry.manager.as_deref() != Some(RESTORE_MANAGER)
    });
    candidates.max_by_key(|entry| (is_apply(entry), size(entry)))
}

/// Explains why the manifest of `cluster` does not control its spec, with the fix. Returns `None`
/// if it does.
#[must_use]
pub fn fault(cluster: &CretoCluster) -> Option<String> {
    let entries = cluster.metadata.managed_fields.as_deref()?;
    // Only server-side apply has this problem. Client-side apply and Helm 3 replace lists whoever
    // owns them.
    if !manifest_manager(entries).is_some_and(is_apply) {
        return None;
    }

    if entries.iter().any(is_restorer) {
        return Some(format!(
            "a restore still owns the spec, so a client or field that you remove from the manifest \
             stays; run `kubectl creto release-fields {}`, then apply the manifest",
            cluster.metadata.name.as_deref()?
        ));
    }

    // No apply removes a client that no manager owns.
    let clients = cluster.spec.api.as_ref()?.clients.iter().flatten();
    let is_unowned = |name: &&str| {
        let pointer = format!("/f:spec/f:api/f:clients/k:{}", json!({ "name": name }));
        !entries.iter().any(|entry| owns(entry, &pointer))
    };
    let unowned: Vec<&str> =
        clients.map(|client| client.name.as_str()).filter(is_unowned).collect();
    (!unowned.is_empty()).then(|| {
        format!(
            "these clients are admitted but in no manifest: {}; add them to it, or remove them \
             from spec.api.clients with `kubectl edit`",
            unowned.join(", ")
        )
    })
}

/// Removes the field at `path` from a field set, and returns it wrapped in its parents, so that the
/// result is a field set too.
fn take(fields: &mut Value, path: &[&str]) -> Option<Value> {
    let (name, rest) = path.split_first()?;
    let fields = fields.as_object_mut()?;
    let key = format!("f:{name}");

    let removed =
        if rest.is_empty() { fields.remove(&key) } else { take(fields.get_mut(&key)?, rest) }?;
    if fields.get(&key) == Some(&json!({})) {
        // An empty set would claim the parent itself.
        fields.remove(&key);
    }
    Some(json!({ key: removed }))
}

/// Adds the field set `fields` to `into`.
fn merge(into: &mut Value, fields: &Value) {
    let (Some(into), Some(fields)) = (into.as_object_mut(), fields.as_object()) else { return };
    for (key, value) in fields {
        merge(into.entry(key.as_str()).or_insert_with(|| Map::new().into()), value);
    }
}

/// Removes from `inherited` the defaults inside the objects that the field set `manifest` leaves
/// empty, such as `history: {}`.
///
/// Server-side apply deletes an object together with the last field that its manager gives up. If
/// the manifest's manager inherited these defaults, its next apply would give them all up, and so
/// delete the object.
fn drop_defaults(inherited: &mut Value, manifest: &Value) {
    let Some(fields) = inherited.as_object_mut() else { return };
    for (key, field) in fields.iter_mut().filter(|(key, _)| key.starts_with("f:")) {
        match manifest.get(key) {
            Some(own) if *own == json!({}) => *field = json!({}),
            Some(own) => drop_defaults(field, own),
            None => {}
        }
    }
}

/// Returns `entries` after those that `is_released` selects have given up their part of the spec.
///
/// That part goes to the manager `heir`, or to nobody. The released entries keep one-time requests
/// such as `spec.bootstrap`: no manifest has those, so the heir's next apply would remove them.
#[must_use]
pub fn release(
    entries: &[ManagedFieldsEntry],
    is_released: impl Fn(&ManagedFieldsEntry) -> bool,
    heir: Option<&ManagedFieldsEntry>,
) -> Vec<ManagedFieldsEntry> {
    // The plugin's commands write these: the backup to restore, the old chain whose log of hashes
    // the restored one continues, the digests of the saved recovery file (the user's copy of the
    // keys), and the protocol version to which the chain is raised.
    let requests: [&[&str]; 4] = [
        &["spec", "bootstrap"],
        &["spec", "backup", "continuous", "anchoring", "takeOverFrom"],
        &["metadata", "annotations", recovery_file::ANNOTATION],
        &["metadata", "annotations", PROTOCOL_VERSION],
    ];

    let mut result = Vec::new();
    let mut inherited = json!({});
    let mut time = None;
    for entry in entries {
        let mut fields = match &entry.fields_v1 {
            Some(FieldsV1(fields)) if is_released(entry) => fields.clone(),
            _ => {
                result.push(entry.clone());
                continue;
            }
        };

        // The entry keeps its one-time requests, and the heir inherits the rest of its spec.
        let mut kept = json!({});
        for request in requests.iter().filter_map(|path| take(&mut fields, path)) {
            merge(&mut kept, &request);
        }
        merge(&mut inherited, &take(&mut fields, &["spec"]).unwrap_or_default());
        time.clone_from(&entry.time);
        if kept != json!({}) {
            result.push(ManagedFieldsEntry { fields_v1: Some(FieldsV1(kept)), ..entry.clone() });
        }
    }

    if let Some(heir) = heir
        && inherited != json!({})
    {
        add_to_heir(&mut result, heir, inherited, time);
    }
    result
}

/// Makes `heir` the owner of the `inherited` fields. If `entries` has no entry of that manager for
/// the resource itself, one is added with `time`.
fn add_to_heir(
    entries: &mut Vec<ManagedFieldsEntry>,
    heir: &ManagedFieldsEntry,
    mut inherited: Value,
    time: Option<Time>,
) {
    if let Some(FieldsV1(manifest)) = &heir.fields_v1 {
        drop_defaults(&mut inherited, manifest);
    }

    let is_heir = |entry: &&mut ManagedFieldsEntry| {
        (&entry.manager, &entry.operation) == (&heir.manager, &heir.operation)
            && entry.subresource.is_none()
    };
    match entries.iter_mut().find(is_heir).and_then(|entry| entry.fields_v1.as_mut()) {
        Some(own) => merge(&mut own.0, &inherited),
        None => {
            let fields_v1 = Some(FieldsV1(inherited));
            entries.push(ManagedFieldsEntry { fields_v1, time, ..heir.clone() });
        }
    }
}
