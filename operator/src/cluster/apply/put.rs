//! Creates, replaces and deletes the Kubernetes objects that a cluster owns, in the apply stage.
//!
//! An object is replaced rather than patched, so that fields that somebody added are reverted too.
//! Manual edits, changes by admission webhooks and a competing operator are reported as Events.
//!
//! Two hashes in annotations tell a manual edit from a change of the spec. One is of the desired
//! object as the operator rendered it. The other, `ADMITTED`, is of what the API server stored for
//! it. An outdated object counts as `edited` if the operator still renders the same as at its last
//! write.

use super::{Notice, StepError, api_error, created_by, merging};
use crate::{
    drift,
    names::ADMITTED,
    resources::{self, DesiredObject, Key},
};
use k8s_openapi::api::core::v1::ObjectReference;
use kube::{
    Api, Client,
    api::{DeleteParams, DynamicObject, Patch, PostParams, Preconditions},
};
use serde_json::{Value, json};
use std::time::Duration;

/// How often a write is retried after a conflict with a concurrent write.
const MAX_CONFLICT_RETRIES: usize = 3;
/// The garbage collector gets this many polls to orphan the dependents of an object.
const ORPHAN_POLLS: usize = 50;
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Creates an object, or replaces all of it that the operator owns. `observed` is the live object,
/// if there is one.
///
/// It then annotates the object with a hash of what the API server stored, so that any later change
/// is detected. It returns at most one Event: about a reverted edit, or else about another
/// operator, or else about a webhook.
pub(crate) async fn put(
    client: &Client,
    namespace: &str,
    desired: &DesiredObject,
    observed: Option<&Value>,
) -> Result<Option<Notice>, StepError> {
    let kind = desired.key.kind;
    let name = &desired.key.name;
    let api: Api<DynamicObject> = Api::namespaced_with(client.clone(), namespace, &kind.resource());
    let to_error = || api_error(format!("applying {}", desired.key));

    let mut before = observed.cloned();
    let mut conflicts = 0;
    let after = loop {
        let result = match &before {
            None => {
                let object = serde_json::from_value(desired.object.clone())?;
                api.create(&created_by(), &object).await
            }
            Some(live) => {
                // The replacement keeps the labels and annotations of others, the fields that
                // cannot change, and the resource version, so a concurrent write is a conflict.
                let object = serde_json::from_value(resources::replacement(desired, live))?;
                api.replace(name, &created_by(), &object).await
            }
        };
        match result {
            Ok(after) => break serde_json::to_value(after)?,
            Err(kube::Error::Api(status)) if status.is_conflict() && before.is_some() => {
                conflicts += 1;
                if conflicts > MAX_CONFLICT_RETRIES {
                    return Err(to_error()(kube::Error::Api(status)));
                }

                let Some(live) = api.get_opt(name).await.map_err(to_error())? else {
                    // The object was deleted. The next reconcile creates it.
                    return Ok(None);
                };
                let live = serde_json::to_value(live)?;
                let uid = |object: &Value| object.pointer("/metadata/uid").cloned();
                // Another object has taken the name. The next reconcile finds out who owns it.
                if before.as_ref().and_then(uid) != uid(&live) {
                    return Ok(None);
                }
                before = Some(live);
            }
            // Somebody created it first. The next reconcile finds out who owns it.
            Err(kube::Error::Api(status)) if status.is_already_exists() => return Ok(None),
            Err(error) => return Err(to_error()(error)),
        }
    };

    // The hash of the object as the API server admitted it, with defaults and webhooks' changes.
    let hash = resources::admitted(desired, &after);
    let recorded = after.pointer("/metadata/annotations").and_then(|all| all.get(ADMITTED));
    if recorded != Some(&json!(hash)) {
        let patch = json!({ "metadata": { "annotations": { ADMITTED: hash } } });
        api.patch_metadata(name, &merging(), &Patch::Merge(&patch)).await.map_err(to_error())?;
    }

    Ok(edit_notice(namespace, desired, before.as_ref(), &after)
        .or_else(|| conflict_notice(namespace, desired, before.as_ref()))
        .or_else(|| admission_notice(namespace, desired, &after)))
}

/// Deletes the object `uid` without its dependents, and creates `desired`, which adopts them. After
/// a crash in between, the next reconcile creates it.
pub(super) async fn recreate(
    client: &Client,
    namespace: &str,
    desired: &DesiredObject,
    uid: &str,
) -> Result<Option<Notice>, StepError> {
    let Key { kind, name } = &desired.key;
    let api: Api<DynamicObject> = Api::namespaced_with(client.clone(), namespace, &kind.resource());
    let to_error = || api_error(format!("recreating {}", desired.key));

    // A dry run first, so that nothing is deleted that cannot be recreated. Two errors are
    // expected. "Already exists" means that the object has passed validation and admission, which
    // come before the check of the name. An exceeded quota is freed by deleting the old object.
    let dry_run = PostParams { dry_run: true, ..created_by() };
    match api.create(&dry_run, &serde_json::from_value(desired.object.clone())?).await {
        Err(kube::Error::Api(status))
            if status.is_already_exists() || status.message.contains("exceeded quota") => {}
        result => drop(result.map_err(to_error())?),
    }

    let same_uid = Preconditions { uid: Some(uid.into()), resource_version: None };
    api.delete(name, &DeleteParams::orphan().preconditions(same_uid)).await.map_err(to_error())?;

    for _ in 0..ORPHAN_POLLS {
        if api.get_opt(name).await.map_err(to_error())?.is_none() {
            return put(client, namespace, desired, None).await;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    // The old object is still terminating. A later reconcile creates the new one.
    Ok(None)
}

/// Deletes an object, provided that it still has this UID.
pub(crate) async fn remove(
    client: &Client,
    namespace: &str,
    key: &Key,
    uid: &str,
) -> Result<(), StepError> {
    let resource = key.kind.resource();
    let api: Api<DynamicObject> = Api::namespaced_with(client.clone(), namespace, &resource);
    let preconditions = Preconditions { uid: Some(uid.to_string()), resource_version: None };
    let parameters =
        DeleteParams { preconditions: Some(preconditions), ..DeleteParams::background() };

    match api.delete(&key.name, &parameters).await {
        Ok(_) => Ok(()),
        // The object is gone or was replaced already, which is the desired outcome.
        Err(kube::Error::Api(status)) if status.is_not_found() || status.is_conflict() => Ok(()),
        Err(error) => Err(api_error(format!("removing {key}"))(error)),
    }
}

/// Returns the Event about a manual edit, if the write has reverted one.
fn edit_notice(
    namespace: &str,
    desired: &DesiredObject,
    before: Option<&Value>,
    after: &Value,
) -> Option<Notice> {
    let before = before.filter(|before| resources::edited(desired, before))?;
    let kind = desired.key.kind;
    // `closed` selects the fields that only the operator may set, which excludes the metadata.
    let edit = drift::change(&resources::closed(kind, before), &resources::closed(kind, after))
        .or_else(|| drift::difference(&metadata(&desired.object), &metadata(before)))?;

    Some(Notice {
        reason: "DriftRepaired",
        action: "Apply",
        note: format!(
            "{} was edited manually ({edit}); the edit was reverted. Change the CretoCluster \
             instead",
            desired.key
        ),
        warning: true,
        related: Some(reference(namespace, desired)),
    })
}

/// Returns the Event about another operator, if the write has overwritten its object. The
/// NetworkPolicy of the control port, on which the nodes take the operator's requests, names the
/// namespace of the operator that wrote it last. Objects without that field yield `None`.
fn conflict_notice(
    namespace: &str,
    desired: &DesiredObject,
    before: Option<&Value>,
) -> Option<Notice> {
    const OPERATOR: &str =
        "/spec/ingress/0/from/0/namespaceSelector/matchLabels/kubernetes.io~1metadata.name";
    let ours = desired.object.pointer(OPERATOR)?.as_str()?;
    let other = before?.pointer(OPERATOR)?.as_str().filter(|other| *other != ours)?;

    Some(Notice {
        reason: "OperatorConflict",
        action: "Apply",
        note: format!(
            "the operator in namespace {ours} overwrote {}, last written by the operator in \
             namespace {other}; if both are running, uninstall one or give them disjoint \
             watchNamespaces",
            desired.key
        ),
        warning: true,
        related: Some(reference(namespace, desired)),
    })
}

/// Returns the Event about a change by an admission webhook, if there was one.
fn admission_notice(namespace: &str, desired: &DesiredObject, after: &Value) -> Option<Notice> {
    let closed = |object: &Value| resources::closed(desired.key.kind, object);
    let change = drift::difference(&closed(&desired.object), &closed(after))
        .or_else(|| drift::difference(&metadata(&desired.object), &metadata(after)))?;

    Some(Notice {
        reason: "ChangedOnAdmission",
        action: "Apply",
        note: format!(
            "an admission webhook of this Kubernetes cluster changed {} ({change}); the change is \
             kept",
            desired.key
        ),
        warning: false,
        related: Some(reference(namespace, desired)),
    })
}

/// Returns a copy of `object` that has only its metadata.
fn metadata(object: &Value) -> Value {
    json!({ "metadata": object.get("metadata") })
}

fn reference(namespace: &str, desired: &DesiredObject) -> ObjectReference {
    let resource = desired.key.kind.resource();
    ObjectReference {
        api_version: Some(resource.api_version),
        kind: Some(resource.kind),
        name: Some(desired.key.name.clone()),
        namespace: Some(namespace.to_string()),
        ..ObjectReference::default()
    }
}
