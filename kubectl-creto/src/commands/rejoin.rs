//! `kubectl creto rejoin POD`: lets a node that cannot catch up with its peers delete its records
//! and continue from a snapshot. The command annotates the pod, and the operator tells the node.
//!
//! A node is the Creto process in a pod, and stores the ledger as records, numbered by their
//! sequence. A snapshot here is a recent state of the ledger that the validators have signed. The
//! variable `snapshot` is something else: what this command has read about the cluster.

use super::{WriteOptions, confirm, node, replace::check_backfills, status_of, warn_if_paused};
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
    pub write_options: WriteOptions,
}

/// Allows the node to replace its records with a snapshot, once. Fails if it has caught up.
pub async fn rejoin(scope: &Scope, args: &Rejoin) -> Result<(), Error> {
    let (pod, snapshot, status_report) = node(scope, &args.pod).await?;
    let name = pod.name_any();
    let write_options = args.write_options;

    let refuse = |reason| Err(Error::CannotRejoin { pod: name.clone(), why: reason });
    let (first, sequence) = match snapshot.node_statuses.get(&name) {
        // `storage_low` means that the node would be ready, but for its disk space.
        Some(Ok(status)) if status.ready || status.storage_low => {
            return refuse("it has caught up");
        }
        Some(Ok(status)) => (status.first, status.sequence),
        _ => return refuse("its node does not respond; see `kubectl creto status`"),
    };
    // Refuse if this node has the only copy of some records, or a peer is still copying old ones.
    if !args.force {
        check_backfills(&snapshot.cluster, &name)?;
    }

    let risk = format!(
        "{name} deletes its records {first} to {sequence} and continues from a snapshot, with the \
         same key. Records that neither another validator nor a backup has are lost."
    );
    warn_if_paused(&snapshot.cluster);
    confirm(args.yes, write_options, &risk)?;

    // The value is the node's newest sequence, so the permission lapses once the node has moved on.
    let metadata = json!({ "uid": pod.uid(), "annotations": { REJOIN_AT: sequence.to_string() } });
    let pods = scope.api::<Pod>();
    let patch = Patch::Merge(json!({ "metadata": metadata }));
    limited(&format!("annotating pod {name}"), pods.patch(&name, &write_options.patch(), &patch))
        .await?;
    write_options.done(
        &format!("pod/{name} may rejoin from a snapshot"),
        &status_of(scope, &status_report.name),
    )
}
