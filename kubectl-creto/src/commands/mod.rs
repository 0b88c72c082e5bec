//! The commands of `kubectl creto` that change a cluster, and the helpers that they share. They use
//! only the API that `kubectl` and other tools can use too.
//!
//! A command states its cost before it acts, identifies its object by UID, and then says how to
//! watch the result. With `--dry-run` the API server validates the request and changes nothing.
//!
//! A node is the Creto process in a pod of the cluster's StatefulSet. `restore` has three forms:
//! the plain one in `restore`, `--recovery-file` in `recover`, and `--lost-quorum` in
//! `lost_quorum`. Most of the modules that export nothing here are steps of those.

mod accidental;
mod archive;
mod backup;
mod bucket_access;
mod ceremony;
mod copy;
mod cost;
mod drill;
mod establish;
mod existing;
mod fence;
mod inspect;
mod lost_quorum;
mod migrate_storage;
mod namespace;
mod ownership;
mod protocol;
mod readiness;
mod recover;
mod rejoin;
mod replace;
mod restart;
mod restore;
mod rotate;
mod settings;

pub use archive::{Check, Repair, check, repair};
pub use backup::{Backup, backup};
pub use ceremony::{Ceremony, ceremony};
pub use cost::Cost;
pub use lost_quorum::replace_chain;
pub use migrate_storage::{MigrateStorage, migrate_storage};
pub use ownership::{ReleaseFields, release_fields};
pub use protocol::{Protocol, protocol};
pub use recover::recover;
pub use rejoin::{Rejoin, rejoin};
pub use replace::{Replace, replace};
pub use restart::{Restart, restart};
pub use restore::{Restore, restore};
pub use rotate::{Rotate, rotate};

use crate::{
    access::{Scope, limited},
    error::Error,
    snapshot::{self, CLUSTER, Snapshot},
    status::{StatusReport, status_report},
};
use cretoai_crds::{CretoCluster, ownership::RESTORE_MANAGER};
use k8s_openapi::api::core::v1::Pod;
use kube::{
    ResourceExt,
    api::{DeleteParams, PatchParams, PostParams, Preconditions},
};
use std::io::{BufRead, IsTerminal, Write};

/// The field manager under which this program writes.
const MANAGER: &str = "kubectl-creto";

/// Flags of every order.
#[derive(clap::Args, Clone, Copy, Debug)]
pub struct WriteOptions {
    /// Ask the API server whether it would do it, and change nothing.
    #[arg(long)]
    pub dry_run: bool,
}

impl WriteOptions {
    const fn post(self) -> PostParams {
        PostParams { dry_run: self.dry_run, field_manager: None }
    }

    fn patch(self) -> PatchParams {
        PatchParams {
            dry_run: self.dry_run,
            field_manager: Some(MANAGER.into()),
            ..PatchParams::default()
        }
    }

    /// Returns the parameters for creating a restored CretoCluster. They name a separate field
    /// manager, whose fields [`ownership::hand_over`] then passes on to the manager of the user's
    /// manifest.
    fn restore_post(self) -> PostParams {
        PostParams { field_manager: Some(RESTORE_MANAGER.into()), ..self.post() }
    }

    /// Returns the parameters for a patch under the same field manager as `restore_post`.
    fn restore_patch(self) -> PatchParams {
        PatchParams { field_manager: Some(RESTORE_MANAGER.into()), ..self.patch() }
    }

    /// Returns parameters that delete an object only if it still has the `uid` that was read.
    fn delete(self, uid: Option<String>) -> DeleteParams {
        let preconditions = Preconditions { uid, resource_version: None };
        DeleteParams { dry_run: self.dry_run, ..DeleteParams::default() }
            .preconditions(preconditions)
    }

    /// Prints what was done, as kubectl does, and the command to `watch` the result with.
    fn done(self, what: &str, watch: &str) -> Result<(), Error> {
        let mut out = std::io::stdout().lock();
        if self.dry_run {
            writeln!(out, "{what} (server dry run: nothing was changed)")?;
        } else {
            writeln!(out, "{what}\nwatch it: {watch}")?;
        }
        Ok(out.flush()?)
    }
}

/// Prints `what` and fails unless the user agrees. `--yes` and `--dry-run` skip the prompt, and
/// without them it needs a terminal.
fn confirm(yes: bool, write_options: WriteOptions, what: &str) -> Result<(), Error> {
    if yes || write_options.dry_run {
        return Ok(());
    }
    if !std::io::stdin().is_terminal() {
        return Err(Error::NotInteractive(what.into()));
    }

    eprint!("{what}\nContinue? [y/N] ");
    let mut reply = String::new();
    std::io::stdin().lock().read_line(&mut reply)?;
    match reply.trim() {
        "y" | "Y" | "yes" => Ok(()),
        _ => Err(Error::NotConfirmed),
    }
}

/// Warns if the cluster is paused, because the operator then does not act on the command.
fn warn_if_paused(cluster: &CretoCluster) {
    if cluster.spec.paused {
        let name = cluster.name_any();
        eprintln!(
            "CretoCluster {name} is paused: reconciliation resumes once spec.paused is false"
        );
    }
}

/// Reads the pod of a Creto node, and returns it with the current state of its cluster.
async fn node(scope: &Scope, pod: &str) -> Result<(Pod, Snapshot, StatusReport), Error> {
    let found = limited("reading the pod", scope.api::<Pod>().get_opt(pod)).await?;
    let cluster_of = |pod: &Pod| {
        let labels = pod.labels();
        let is_node =
            labels.get("app.kubernetes.io/name").is_some_and(|name| name == "cretoai-node");
        if is_node { labels.get(CLUSTER).cloned() } else { None }
    };
    let found = found.and_then(|found| Some((cluster_of(&found)?, found)));
    let (cluster, found) = found
        .ok_or_else(|| Error::NoNode { pod: pod.into(), namespace: scope.namespace.clone() })?;

    let snapshot = snapshot::observe(scope, &cluster).await?;
    let status_report = status_report(&snapshot);
    Ok((found, snapshot, status_report))
}

/// Returns the command line that shows the status of `cluster`.
fn status_of(scope: &Scope, cluster: &str) -> String {
    format!("kubectl creto status {cluster}{}", scope.flags())
}
