//! `kubectl creto rotate`: requests new signing keys for validators by setting
//! `spec.keys.rotation`. The operator then replaces the keys one at a time.
//!
//! A validator is a node that signs votes on the ledger's records. The request is a time,
//! `requestedAt`, and optionally a list of pods. Once that time has come, the operator replaces
//! each key of those pods that is older.

use super::{WriteOptions, ownership::disown, status_of, warn_if_paused};
use crate::{
    access::{Scope, limited},
    error::Error,
    status::keys_to_rotate,
};
use cretoai_crds::{
    CretoCluster,
    ownership::{manifest_manager, owns},
};
use cretoai_types::owner_of;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::{ResourceExt, api::Patch};
use serde_json::json;

/// The validators whose keys are rotated.
#[derive(clap::Args, Clone, Debug)]
pub struct Rotate {
    /// The CretoCluster.
    pub name: String,
    /// Only the validator of this pod.
    pub pod: Option<String>,
    #[command(flatten)]
    pub write_options: WriteOptions,
}

/// Requests a new key for the validator of one pod, or for all validators.
pub async fn rotate(scope: &Scope, args: &Rotate) -> Result<(), Error> {
    let (now, cluster) = tokio::join!(scope.now(), scope.cluster(&args.name));
    let now = now?;
    let cluster = cluster?;
    if let Some(pod) = &args.pod {
        let mut members = cluster.status.iter().flat_map(|status| &status.members);
        // The status also lists validators that other CretoClusters run. `owner_of` returns the
        // name of the CretoCluster, such as `prod` for `prod-0`.
        if owner_of(pod) != args.name || !members.any(|member| member.name == *pod) {
            let pod = pod.clone();
            let namespace = scope.namespace.clone();
            return Err(Error::NoNode { pod, namespace });
        }
    }

    warn_if_paused(&cluster);
    if let Some(planned) =
        cluster.spec.keys.rotation.requested_at.as_ref().filter(|time| time.0 > now)
    {
        eprintln!("warning: this replaces the rotation that was requested for {}", planned.0);
    }

    // The new request replaces the old one, so it includes the pods whose keys that one has not
    // replaced yet. `None` removes the list, which selects all validators.
    let pods = args.pod.as_ref().map(|pod| {
        let mut pods = keys_to_rotate(&cluster, now);
        pods.retain(|waiting| waiting != pod);
        pods.push(pod.clone());
        pods
    });

    let rotation = json!({ "requestedAt": Time(now), "pods": pods });
    let patch = Patch::Merge(json!({ "spec": { "keys": { "rotation": rotation } } }));
    // An older CRD would silently drop the names of pods, and all keys would be replaced. Strict
    // validation makes that an error.
    let parameters = args.write_options.patch().validation_strict();
    let api = scope.api::<CretoCluster>();
    let patched = api.patch(&args.name, &parameters, &patch);
    let patched = limited("setting spec.keys.rotation", patched).await?;
    // Give up these managed fields, so that a manifest can set them without a conflict.
    disown(scope, args.write_options, patched).await?;

    let manifest = manifest_manager(cluster.managed_fields());
    if manifest.is_some_and(|entry| owns(entry, "/f:spec/f:keys/f:rotation/f:requestedAt")) {
        eprintln!("warning: the manifest sets spec.keys.rotation, so its next apply undoes this");
    }
    let targets = args.pod.as_deref().unwrap_or("all validators, one after the other");
    let what = format!("cretocluster/{} asks for new keys: {targets}", args.name);
    args.write_options.done(&what, &status_of(scope, &args.name))
}
