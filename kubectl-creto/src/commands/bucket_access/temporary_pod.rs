//! Creates, watches and deletes the short-lived pods of commands, such as a bucket proxy or a run
//! of `cretoai-backup check`.
//!
//! The pods have a restricted security context and the labels and annotations of the CretoCluster's
//! own pods, so that the namespace's policies admit them.
//!
//! `start` returns as soon as the container runs, and the caller deletes the pod later. `run` waits
//! for the container's end, and deletes the pod itself.

use crate::{
    access::{Scope, limited},
    error::Error,
};
use cretoai_crds::CretoClusterSpec;
use k8s_openapi::api::core::v1::Pod;
use kube::{
    ResourceExt,
    api::{DeleteParams, LogParams, PostParams},
};
use serde_json::{Value, json};
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// The name of a temporary pod's only container.
pub(in crate::commands) const CONTAINER: &str = "main";
/// How long the creation of a pod is retried, and how long its container may then take to start.
const START_TIMEOUT: Duration = Duration::from_secs(300);
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Returns a restricted pod with the metadata, resources, node selector and tolerations of the
/// validators, which are the pods of the cluster's StatefulSet. Its name starts with `prefix`.
pub(in crate::commands) fn manifest(
    spec: &CretoClusterSpec,
    prefix: &str,
    image: &str,
    argument: &str,
) -> Value {
    let template = &spec.pod_template;
    let mut inherited = spec.inherited_metadata.clone();
    inherited.labels.extend(template.labels.clone());
    inherited.annotations.extend(template.annotations.clone());
    let mut metadata = json!(inherited);
    metadata["generateName"] = json!(prefix);

    let pull_secrets =
        Vec::from_iter(template.image_pull_secrets.iter().map(|name| json!({ "name": name })));
    json!({
        "metadata": metadata,
        "spec": {
            "restartPolicy": "Never",
            "terminationGracePeriodSeconds": 1,
            "automountServiceAccountToken": false,
            "imagePullSecrets": pull_secrets,
            "nodeSelector": template.node_selector,
            "tolerations": template.tolerations,
            "securityContext": {
                "runAsNonRoot": true,
                "seccompProfile": { "type": "RuntimeDefault" },
            },
            "containers": [{
                "name": CONTAINER,
                "image": image,
                "imagePullPolicy": spec.image_pull_policy,
                "args": [argument],
                "resources": spec.resources,
                "securityContext": {
                    "allowPrivilegeEscalation": false,
                    "readOnlyRootFilesystem": true,
                    "capabilities": { "drop": ["ALL"] },
                },
            }],
        },
    })
}

/// Creates the pod, and returns its name once its container has started. Otherwise deletes it.
pub(in crate::commands) async fn start(scope: &Scope, manifest: Value) -> Result<String, Error> {
    let name = create(scope, manifest).await?;
    let error = match wait_for_start(scope, &name).await {
        // The container still runs, or has already ended successfully.
        Ok(None | Some(0)) => return Ok(name),
        Ok(Some(code)) => exited(scope, &name, code).await,
        Err(error) => error,
    };
    delete(scope, &name).await;
    Err(error)
}

/// Waits until a pod that should keep running has ended, and returns that as an error.
pub(in crate::commands) async fn failure(scope: &Scope, name: &str) -> Error {
    loop {
        sleep(POLL_INTERVAL).await;
        if let Ok(Some(code)) = wait_for_start(scope, name).await {
            return exited(scope, name, code).await;
        }
    }
}

/// Returns the error for a pod that has exited with `code`, including its log.
async fn exited(scope: &Scope, name: &str, code: i32) -> Error {
    let log = log(scope, name).await.unwrap_or_else(|error| error.to_string());
    Error::PodExited { name: name.to_owned(), code, log: log.trim_end().to_owned() }
}

async fn log(scope: &Scope, name: &str) -> Result<String, Error> {
    let parameters = LogParams { container: Some(CONTAINER.into()), ..LogParams::default() };
    let what = format!("reading the log of {name}");
    limited(&what, scope.api::<Pod>().logs(name, &parameters)).await
}

/// Runs the pod to its end, and deletes it. Returns its exit code and its output.
pub(in crate::commands) async fn run(
    scope: &Scope,
    manifest: Value,
) -> Result<(i32, String), Error> {
    let name = create(scope, manifest).await?;
    let mut code = match wait_for_start(scope, &name).await {
        Ok(code) => code,
        Err(error) => {
            delete(scope, &name).await;
            return Err(error);
        }
    };

    // The pod may now be in the middle of a repair, so from here on an error does not delete it.
    // `wait_for_start` serves as the poll: it returns `None` at once while the container runs.
    eprintln!("follow it with: kubectl logs --namespace {} --follow {name}", scope.namespace);
    let code = loop {
        if let Some(code) = code {
            break code;
        }
        sleep(POLL_INTERVAL).await;
        code = match wait_for_start(scope, &name).await {
            Err(error) if error.is_transient() => None,
            code => code?,
        };
    };

    let output = log(scope, &name).await?;
    delete(scope, &name).await;
    Ok((code, output))
}

/// Creates the pod, and returns its generated name.
async fn create(scope: &Scope, manifest: Value) -> Result<String, Error> {
    let pod = serde_json::from_value(manifest)?;
    let deadline = Instant::now() + START_TIMEOUT;

    let name = loop {
        match limited("creating a pod", scope.api::<Pod>().create(&PostParams::default(), &pod))
            .await
        {
            // A new namespace gets its ServiceAccount a moment later.
            Err(error)
                if error.to_string().contains("error looking up service account")
                    && Instant::now() < deadline =>
            {
                sleep(POLL_INTERVAL).await
            }
            created => break created?.name_any(),
        }
    };
    eprintln!("waiting for pod/{name}");
    Ok(name)
}

/// Waits until the container has started. Returns its exit code if it has ended too.
async fn wait_for_start(scope: &Scope, name: &str) -> Result<Option<i32>, Error> {
    let deadline = Instant::now() + START_TIMEOUT;
    loop {
        let pod = limited("reading a pod", scope.api::<Pod>().get(name)).await?;
        let status = pod.status.unwrap_or_default();
        let mut containers = status.container_statuses.into_iter().flatten();
        let state = containers
            .find(|container| container.name == CONTAINER)
            .and_then(|container| container.state)
            .unwrap_or_default();

        let reason = match state.terminated.map(|exit| exit.exit_code) {
            Some(code) => return Ok(Some(code)),
            None if state.running.is_some() => return Ok(None),
            None if Instant::now() < deadline => {
                sleep(POLL_INTERVAL).await;
                continue;
            }
            None => state.waiting.and_then(|waiting| waiting.message.or(waiting.reason)),
        };

        let reason = reason
            .or_else(|| status.conditions?.into_iter().find_map(|condition| condition.message));
        let reason = reason.unwrap_or_else(|| "see the Events of the namespace".into());
        return Err(Error::Connect(format!("pod/{name} does not start: {reason}")));
    }
}

/// Deletes the pod. A failure is only a warning.
pub(in crate::commands) async fn delete(scope: &Scope, name: &str) {
    let what = format!("deleting pod {name}");
    if let Err(error) =
        limited(&what, scope.api::<Pod>().delete(name, &DeleteParams::default())).await
    {
        eprintln!("warning: {error}");
    }
}
