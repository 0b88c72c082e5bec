//! `kubectl creto restart POD`: by eviction, so that the PodDisruptionBudget judges.

use super::{Cost, Trial, confirm, node, status_of};
use crate::{
    access::{Scope, limited},
    error::{Error, TOO_MANY_REQUESTS, told},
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
    pub trial: Trial,
}

/// Restarts the pod of a validator.
pub async fn restart(scope: &Scope, wanted: &Restart) -> Result<(), Error> {
    let (pod, _, account) = node(scope, &wanted.pod).await?;
    let (name, trial) = (pod.name_any(), wanted.trial);
    let api = scope.api::<Pod>();
    let cost = Cost::of(&account, &name);
    let kept = if cost.pauses() { Some(cost.sentence()) } else { evict(&api, &pod, trial).await? };
    let Some(why) = kept else {
        return trial.done(&format!("pod/{name} evicted"), &status_of(scope, &account.name));
    };
    if !wanted.force {
        return Err(Error::Pauses { pod: name, why });
    }
    let risk = format!(
        "The chain may pause until {name} is back: {why}. If it does not come back, the chain \
         stays paused. Final payloads stay final."
    );
    confirm(wanted.yes, trial, &risk)?;
    let parameters = trial.delete(pod.uid());
    limited(&format!("deleting pod {name}"), api.delete(&name, &parameters)).await?;
    trial.done(&format!("pod/{name} deleted"), &status_of(scope, &account.name))
}

/// Evicts a pod. Returns why the PodDisruptionBudget keeps it, if it does.
///
/// Not by the library's own call: that writes `delete_options` instead of `deleteOptions`, and the
/// API server would ignore the precondition.
async fn evict(api: &Api<Pod>, pod: &Pod, trial: Trial) -> Result<Option<String>, Error> {
    let name = pod.name_any();
    let eviction = Eviction {
        metadata: ObjectMeta { name: Some(name.clone()), ..ObjectMeta::default() },
        delete_options: Some(DeleteOptions {
            preconditions: Some(Preconditions { uid: pod.uid(), resource_version: None }),
            dry_run: trial.dry_run.then(|| vec!["All".to_owned()]),
            ..DeleteOptions::default()
        }),
    };
    let parameters = trial.post();
    let answer = api.create_subresource::<_, Value>("eviction", &name, &parameters, &eviction);
    match limited(&format!("evicting pod {name}"), answer).await {
        Ok(_) => Ok(None),
        Err(Error::Api { source, .. }) if code(&source) == Some(TOO_MANY_REQUESTS) => {
            Ok(Some(told(&source)))
        }
        Err(error) => Err(error),
    }
}

fn code(error: &kube::Error) -> Option<u16> {
    let kube::Error::Api(status) = error else { return None };
    Some(status.code)
}
