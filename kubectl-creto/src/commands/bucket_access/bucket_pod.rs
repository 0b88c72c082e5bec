//! The temporary pod through which a restore reads a bucket that this machine cannot.
//!
//! It runs `cretoai-backup proxy` with the identity, the settings and the placement that the
//! restore's Job will have. It gets no backup key: this machine decrypts and verifies the objects.
//!
//! A destination is the part of a spec that names a bucket and the credentials for it. The proxy is
//! also called the relay. Its program, `cretoai-backup`, is part of the image of the Creto nodes.
//! This machine reaches it by port forwarding, with a random token.

use super::temporary_pod;
use crate::{
    access::{Scope, limited},
    connect::forward_to,
    error::Error,
    snapshot::OPERATOR,
};
use cretoai_crds::{CretoClusterSpec, Destination, RELAY_PORT};
use cretoai_types::Hash;
use k8s_openapi::api::core::v1::{Container, Pod};
use kube::{Api, api::ListParams};
use serde_json::{Value, json};
use tokio::net::TcpListener;

/// The pod's deadline, by which it ends by itself if this command is killed.
const DEADLINE_SECONDS: i64 = 24 * 3600;

/// Returns a pod that is placed like the Jobs of `spec`.
fn base_pod(spec: &CretoClusterSpec, image: &str) -> Value {
    let mut pod = temporary_pod::manifest(spec, "creto-relay-", image, "proxy");
    // Egress policies for the bucket select this label.
    pod["metadata"]["labels"]["app.kubernetes.io/name"] = json!("cretoai-backup");
    pod["spec"]["activeDeadlineSeconds"] = json!(DEADLINE_SECONDS);

    if let Some(resources) = spec.backup.as_ref().and_then(|backup| backup.resources.as_ref()) {
        pod["spec"]["containers"][0]["resources"] = json!(resources);
    }
    for (field, value) in json!(spec.placement)["jobs"].as_object().into_iter().flatten() {
        pod["spec"][field] = value.clone();
    }
    pod
}

/// Returns a pod that serves reads of `destination` to the holder of `token`.
pub(in crate::commands) fn manifest(
    spec: &CretoClusterSpec,
    destination: &Destination,
    image: &str,
    token: &str,
) -> Value {
    let mut pod = base_pod(spec, image);

    let container = &mut pod["spec"]["containers"][0];
    // The manifest has only the token's hash, so reading the Pod gives no access to the bucket.
    let hash = Hash::of_bytes(token.as_bytes());
    container["command"] = json!(["/usr/bin/cretoai-backup"]);
    container["args"] =
        json!(["proxy", format!("--port={RELAY_PORT}"), format!("--token-hash={hash}")]);
    container["env"] = variables(spec, destination).into();

    if let Some(name) = destination.store().ca_config_map {
        container["volumeMounts"] = json!([{ "name": "ca", "mountPath": "/etc/ca" }]);
        pod["spec"]["volumes"] = json!([{ "name": "ca", "configMap": { "name": name } }]);
    }

    pod["spec"]["serviceAccountName"] = json!(destination.service_account_name);
    if destination.azure.is_some() && destination.service_account_name.is_some() {
        // Azure's webhook injects the token only into pods with this label.
        pod["metadata"]["labels"]["azure.workload.identity/use"] = json!("true");
    }
    pod
}

/// Returns the variables of the destination, and those of `spec.backup.env` that it does not set.
fn variables(spec: &CretoClusterSpec, destination: &Destination) -> Vec<Value> {
    let store = destination.store();
    let s3 = destination.s3.as_ref();
    let flag = |is_set: bool| is_set.then_some("true");
    let settings = [
        ("CRETO_BACKUP_BUCKET", Some(store.bucket.as_str())),
        ("CRETO_BACKUP_PREFIX", store.prefix),
        ("CRETO_BACKUP_ENDPOINT", store.endpoint),
        ("CRETO_BACKUP_REGION", s3.map(|s3| s3.region.as_str())),
        ("CRETO_BACKUP_CA", store.ca_config_map.map(|_| "/etc/ca/ca.crt")),
        ("CRETO_BACKUP_VIRTUAL_HOSTED", flag(s3.is_some_and(|s3| s3.virtual_hosted))),
        ("CRETO_BACKUP_INSTANCE_METADATA", flag(destination.instance_metadata == Some(true))),
        ("AZURE_STORAGE_ACCOUNT", destination.azure.as_ref().map(|azure| azure.account.as_str())),
    ];
    let set = settings.into_iter().filter_map(|(name, value)| Some((name, value?)));
    let mut variables =
        Vec::from_iter(set.map(|(name, value)| json!({ "name": name, "value": value })));

    if let Some(secret) = store.credentials_secret {
        // Each reference is optional, so that a pod without the Secret fails at once instead of
        // waiting for it.
        variables.extend(destination.credential_keys().iter().map(|(key, _)| {
            let source = json!({ "name": secret, "key": key, "optional": true });
            json!({ "name": key, "valueFrom": { "secretKeyRef": source } })
        }));
    }

    for variable in spec.backup.iter().flat_map(|backup| &backup.env) {
        if variables.iter().all(|existing| existing["name"] != variable.name) {
            variables.push(json!(variable));
        }
    }
    variables
}

/// Returns the pod's image: `named`, which is that of --relay-image, or else the operator's default
/// image for nodes. `spec.image` stands in if that is unknown, as to a user who may not list the
/// operator's pods.
pub(in crate::commands) async fn image(
    scope: &Scope,
    spec: &CretoClusterSpec,
    named: Option<&str>,
) -> Result<String, Error> {
    if let Some(named) = named {
        return Ok(named.to_owned());
    }
    default_image(scope).await.or_else(|error| spec.image.clone().ok_or(error))
}

/// Returns the operator's default image of nodes. Anybody can give a pod the operator's label, so
/// this fails unless all such pods name the same image.
async fn default_image(scope: &Scope) -> Result<String, Error> {
    let api = Api::<Pod>::all(scope.client.clone());
    let selector = ListParams::default().labels(OPERATOR);
    let pods = limited("looking for the operator's images", api.list(&selector)).await?;

    let containers = pods.into_iter().filter_map(|pod| pod.spec).flat_map(|spec| spec.containers);
    let mut images = Vec::from_iter(
        containers.filter(|container| container.name == "operator").filter_map(node_image),
    );
    images.dedup();
    match images.as_slice() {
        [image] => Ok(image.clone()),
        _ => Err(Error::Connect(format!("the operators name the node images {images:?}"))),
    }
}

fn node_image(operator: Container) -> Option<String> {
    operator.env?.into_iter().find(|variable| variable.name == "CRETO_NODE_IMAGE")?.value
}

/// Forwards each connection of `listener` to the pod.
pub(in crate::commands) async fn forward(listener: TcpListener, scope: Scope, pod: String) {
    while let Ok((stream, _)) = listener.accept().await {
        let scope = scope.clone();
        let pod = pod.clone();
        tokio::spawn(async move {
            if let Err(error) = forward_to(&scope, &pod, RELAY_PORT, stream).await {
                eprintln!("warning: pod/{pod}: {error}");
            }
        });
    }
}
