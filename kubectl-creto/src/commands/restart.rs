//! `kubectl creto restart POD`: restarts a validator, which is a node that votes on the ledger.
//!
//! The pod is evicted, so that the PodDisruptionBudget can refuse. If the other validators would be
//! too few to decide, the chain pauses, and only `--force` deletes the pod.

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
    let name = pod.name_any();
    let write_options = args.write_options;
    let api = scope.api::<Pod>();

    let cost = Cost::of(&status_report, &name);
    // `Cost` counts the other validators that vote. If they are enough, the eviction happens right
    // here, and only a refusal by the PodDisruptionBudget yields a blocker.
    let blocker = if cost.pauses() {
        Some(cost.sentence())
    } else {
        evict(&api, &pod, write_options).await?
    };
    let Some(reason) = blocker else {
        return write_options
            .done(&format!("pod/{name} evicted"), &status_of(scope, &status_report.name));
    };

    if !args.force {
        return Err(Error::Pauses { pod: name, why: reason });
    }
    let risk = format!(
        "The chain may pause until {name} is back: {reason}. If it does not come back, the chain \
         stays paused. Final payloads stay final."
    );
    confirm(args.yes, write_options, &risk)?;

    let parameters = write_options.delete(pod.uid());
    limited(&format!("deleting pod {name}"), api.delete(&name, &parameters)).await?;
    write_options.done(&format!("pod/{name} deleted"), &status_of(scope, &status_report.name))
}

/// Evicts a pod. Returns the API server's message if the PodDisruptionBudget refuses that.
///
/// It avoids `Api::evict`, which writes `delete_options` instead of `deleteOptions`, so that the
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
    let request = api.create_subresource::<_, Value>("eviction", &name, &parameters, &eviction);
    match limited(&format!("evicting pod {name}"), request).await {
        Ok(_) => Ok(None),
        Err(Error::Api { source, .. }) if status_code(&source) == Some(TOO_MANY_REQUESTS) => {
            Ok(Some(api_message(&source)))
        }
        Err(error) => Err(error),
    }
}

fn status_code(error: &kube::Error) -> Option<u16> {
    let kube::Error::Api(status) = error else { return None };
    Some(status.code)
}
