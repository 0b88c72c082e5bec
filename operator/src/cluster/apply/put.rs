//! Makes an object exactly as it is wanted, or removes it.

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

/// How often a write is tried again because somebody else wrote in between.
const CONFLICTS: usize = 3;
/// The garbage collector gets this many polls to orphan the dependents of an object.
const ORPHAN_POLLS: usize = 50;
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Makes an object as it is wanted, exactly: creates it, or replaces all of it that is ours. Then
/// notes on it what the API server made of that, so that any later change is seen.
pub(crate) async fn put(
    client: &Client,
    namespace: &str,
    desired: &DesiredObject,
    seen: Option<&Value>,
) -> Result<Option<Notice>, StepError> {
    let (kind, name) = (desired.key.kind, &desired.key.name);
    let api: Api<DynamicObject> = Api::namespaced_with(client.clone(), namespace, &kind.resource());
    let what = || api_error(format!("applying {}", desired.key));
    let mut before = seen.cloned();
    let mut tries = 0;
    let after = loop {
        let result = match &before {
            None => {
                let object = serde_json::from_value(desired.object.clone())?;
                api.create(&created_by(), &object).await
            }
            Some(live) => {
                let object = serde_json::from_value(resources::replacement(desired, live))?;
                api.replace(name, &created_by(), &object).await
            }
        };
        match result {
            Ok(after) => break serde_json::to_value(after)?,
            Err(kube::Error::Api(status)) if status.is_conflict() && before.is_some() => {
                tries += 1;
                if tries > CONFLICTS {
                    return Err(what()(kube::Error::Api(status)));
                }
                let Some(live) = api.get_opt(name).await.map_err(what())? else {
                    // Gone: the next look makes it.
                    return Ok(None);
                };
                let live = serde_json::to_value(live)?;
                let uid = |object: &Value| object.pointer("/metadata/uid").cloned();
                if before.as_ref().and_then(uid) != uid(&live) {
                    return Ok(None);
                }
                before = Some(live);
            }
            // Somebody was faster: the next look tells whose it is.
            Err(kube::Error::Api(status)) if status.is_already_exists() => return Ok(None),
            Err(error) => return Err(what()(error)),
        }
    };
    let hash = resources::admitted(desired, &after);
    if after.pointer("/metadata/annotations").and_then(|all| all.get(ADMITTED))
        != Some(&json!(hash))
    {
        let patch = json!({ "metadata": { "annotations": { ADMITTED: hash } } });
        api.patch_metadata(name, &merging(), &Patch::Merge(&patch)).await.map_err(what())?;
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
    let what = || api_error(format!("recreating {}", desired.key));
    // Validation and admission come before the check of the name. The old object frees its quota.
    let dry_run = PostParams { dry_run: true, ..created_by() };
    match api.create(&dry_run, &serde_json::from_value(desired.object.clone())?).await {
        Err(kube::Error::Api(status))
            if status.is_already_exists() || status.message.contains("exceeded quota") => {}
        result => drop(result.map_err(what())?),
    }
    let same = Preconditions { uid: Some(uid.into()), resource_version: None };
    api.delete(name, &DeleteParams::orphan().preconditions(same)).await.map_err(what())?;
    for _ in 0..ORPHAN_POLLS {
        if api.get_opt(name).await.map_err(what())?.is_none() {
            return put(client, namespace, desired, None).await;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Ok(None)
}

/// Deletes an object if it is still this one.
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
        // Another one by now, or gone: what we wanted.
        Err(kube::Error::Api(status)) if status.is_not_found() || status.is_conflict() => Ok(()),
        Err(error) => Err(api_error(format!("removing {key}"))(error)),
    }
}

/// The notice about an edit by hand, if that is why the object was put back.
fn edit_notice(
    namespace: &str,
    desired: &DesiredObject,
    before: Option<&Value>,
    after: &Value,
) -> Option<Notice> {
    let before = before.filter(|before| resources::edited(desired, before))?;
    let kind = desired.key.kind;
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

/// The notice about another operator. The NetworkPolicy of the control port names the namespace of
/// the operator that wrote it last.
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

/// The notice about a change by admission, if there was one.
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

/// An object with its metadata alone.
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
