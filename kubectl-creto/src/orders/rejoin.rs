//! `kubectl creto rejoin POD`: annotates the pod, and the operator tells its node.

use super::{Trial, confirm, node, replace::check_backfills, status_of, tell_pause};
use crate::{
    access::{Scope, limited},
    error::Error,
};
use cretoai_crds::REJOIN_AT;
use k8s_openapi::api::core::v1::Pod;
use kube::{ResourceExt, api::Patch};
use serde_json::json;

/// Which node.
#[derive(clap::Args, Clone, Debug)]
pub struct Rejoin {
    /// The pod of the node that cannot catch up.
    pub pod: String,
    /// Proceed although it may hold the last copy of older records.
    #[arg(long)]
    pub force: bool,
    /// Skip the confirmation prompt.
    #[arg(long, short)]
    pub yes: bool,
    #[command(flatten)]
    pub trial: Trial,
}

/// Allows a node to take one snapshot in place of its records.
pub async fn rejoin(scope: &Scope, wanted: &Rejoin) -> Result<(), Error> {
    let (pod, seen, account) = node(scope, &wanted.pod).await?;
    let (name, trial) = (pod.name_any(), wanted.trial);
    let refuse = |why| Err(Error::CannotRejoin { pod: name.clone(), why });
    let (first, sequence) = match seen.answers.get(&name) {
        Some(Ok(status)) if status.ready || status.storage_low => {
            return refuse("it has caught up");
        }
        Some(Ok(status)) => (status.first, status.sequence),
        _ => return refuse("its node does not respond; see `kubectl creto status`"),
    };
    if !wanted.force {
        check_backfills(&seen.cluster, &name)?;
    }
    let risk = format!(
        "{name} deletes its records {first} to {sequence} and continues from a snapshot, with the \
         same key. Records that neither another validator nor a backup has are lost."
    );
    tell_pause(&seen.cluster);
    confirm(wanted.yes, trial, &risk)?;
    let metadata = json!({ "uid": pod.uid(), "annotations": { REJOIN_AT: sequence.to_string() } });
    let (pods, patch) = (scope.api::<Pod>(), Patch::Merge(json!({ "metadata": metadata })));
    limited(&format!("annotating pod {name}"), pods.patch(&name, &trial.patch(), &patch)).await?;
    trial.done(&format!("pod/{name} may rejoin from a snapshot"), &status_of(scope, &account.name))
}
