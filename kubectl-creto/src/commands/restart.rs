//! `kubectl creto restart POD`: by eviction, so that the PodDisruptionBudget judges.

use super::{Cost, WriteOptions, confirm, node, status_of};
use crate::{
    access::{Scope, limited},
    error::{Error, TOO_MANY_REQUESTS, api_message},
};
use k8s_openapi::{
    api::{core::v1::Pod, policy::v1::Eviction},
    apimachinery::pkg::apis::meta::v1::{DeleteOptions, Preconditions},
};
use kube::{Api, ResourceExt, api::ObjectMeta};
use serde_json::Value;

/// Which pod.
#[derive(clap::Args, Clone, Debug)]
pub struct Restart {
    /// The pod of a validator.
    pub pod: String,
    /// Restart it although the chain pauses meanwhile.
    #[arg(long)]
    pub force: bool,
    /// Skip the confirmation prompt.
    #[arg(long, short)]
    pub yes: bool,
    #[command(flatten)]
    pub write_options: WriteOptions,
}

/// Restarts the pod of a validator.
pub async fn restart(scope: &Scope, args: &Restart) -> Result<(), Error> {
    let (pod, _, status_report) = node(scope, &args.pod).await?;
    let (name, write_options) = (pod.name_any(), args.write_options);
    let api = scope.api::<Pod>();
    let cost = Cost::of(&status_report, &name);
    let kept = if cost.pauses() {
        Some(cost.sentence())
    } else {
        evict(&api, &pod, write_options).await?
    };
    let Some(why) = kept else {
        return write_options
            .done(&format!("pod/{name} evicted"), &status_of(scope, &status_report.name));
    };
    if !args.force {
        return Err(Error::Pauses { pod: name, why });
    }
    let risk = format!(
        "The chain may pause until {name} is back: {why}. If it does not come back, the chain \
         stays paused. Final payloads stay final."
    );
    confirm(args.yes, write_options, &risk)?;
    let parameters = write_options.delete(pod.uid());
    limited(&format!("deleting pod {name}"), api.delete(&name, &parameters)).await?;
    write_options.done(&format!("pod/{name} deleted"), &status_of(scope, &status_report.name))
}

/// Evicts a pod. Returns why the PodDisruptionBudget keeps it, if it does.
///
/// Not by the library's own call: that writes `delete_options` instead of `deleteOptions`, and the
/// API server would ignore the precondition.
async fn evict(
    api: &Api<Pod>,
    pod: &Pod,
    write_options: WriteOptions,
) -> Result<Option<String>, Error> {
    let name = pod.name_any();
    let eviction = Eviction {
        metadata: ObjectMeta { name: Some(name.clone()), ..ObjectMeta::default() },
        delete_options: Some(DeleteOptions {
            preconditions: Some(Preconditions { uid: pod.uid(), resource_version: None }),
            dry_run: write_options.dry_run.then(|| vec!["All".to_owned()]),
            ..DeleteOptions::default()
        }),
    };
    let parameters = write_options.post();
    let answer = api.create_subresource::<_, Value>("eviction", &name, &parameters, &eviction);
    match limited(&format!("evicting pod {name}"), answer).await {
        Ok(_) => Ok(None),
        Err(Error::Api { source, .. }) if code(&source) == Some(TOO_MANY_REQUESTS) => {
            Ok(Some(api_message(&source)))
        }
        Err(error) => Err(error),
    }
}

fn code(error: &kube::Error) -> Option<u16> {
    let kube::Error::Api(status) = error else { return None };
    Some(status.code)
}
