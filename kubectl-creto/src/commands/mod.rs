//! The commands that change a cluster. They use only what `kubectl` and other tools can use too.
//!
//! A command states its cost before it acts, identifies its object by UID, and then says how to
//! watch the result. With `--dry-run` the API server validates the request and changes nothing.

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

/// The name of this program as a field manager.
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

    /// For the creation of a CretoCluster, whose fields [`ownership::hand_over`] then passes on.
    fn restore_post(self) -> PostParams {
        PostParams { field_manager: Some(RESTORE_MANAGER.into()), ..self.post() }
    }

    fn restore_patch(self) -> PatchParams {
        PatchParams { field_manager: Some(RESTORE_MANAGER.into()), ..self.patch() }
    }

    /// Deletes an object only if it is still the one that was looked at.
    fn delete(self, uid: Option<String>) -> DeleteParams {
        let preconditions = Preconditions { uid, resource_version: None };
        DeleteParams { dry_run: self.dry_run, ..DeleteParams::default() }
            .preconditions(preconditions)
    }

    /// Says what was done, as kubectl does, and how to watch it.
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

/// Asks a person, unless the answer was given as a flag.
fn confirm(yes: bool, write_options: WriteOptions, what: &str) -> Result<(), Error> {
    if yes || write_options.dry_run {
        return Ok(());
    }
    if !std::io::stdin().is_terminal() {
        return Err(Error::NotInteractive(what.into()));
    }
    eprint!("{what}\nContinue? [y/N] ");
    let mut answer = String::new();
    std::io::stdin().lock().read_line(&mut answer)?;
    match answer.trim() {
        "y" | "Y" | "yes" => Ok(()),
        _ => Err(Error::NotConfirmed),
    }
}

/// Says that an order waits, if the operator does nothing for its cluster now.
fn tell_pause(cluster: &CretoCluster) {
    if cluster.spec.paused {
        let name = cluster.name_any();
        eprintln!(
            "CretoCluster {name} is paused: reconciliation resumes once spec.paused is false"
        );
    }
}

/// A node's pod, and how its cluster is now.
async fn node(scope: &Scope, pod: &str) -> Result<(Pod, Snapshot, StatusReport), Error> {
    let found = limited("reading the pod", scope.api::<Pod>().get_opt(pod)).await?;
    let node = |pod: &Pod| {
        let labels = pod.labels();
        let is_node = labels.get("app.kubernetes.io/name").is_some_and(|it| it == "cretoai-node");
        labels.get(CLUSTER).cloned().filter(|_| is_node)
    };
    let found = found.and_then(|found| Some((node(&found)?, found)));
    let (cluster, found) = found
        .ok_or_else(|| Error::NoNode { pod: pod.into(), namespace: scope.namespace.clone() })?;
    let snapshot = snapshot::observe(scope, &cluster).await?;
    let status_report = status_report(&snapshot);
    Ok((found, snapshot, status_report))
}

/// The command that shows how it goes on.
fn status_of(scope: &Scope, cluster: &str) -> String {
    format!("kubectl creto status {cluster}{}", scope.flags())
}
