//! The last step of `restore --wait-ready`: waits until the restored chain is ready, and then
//! removes the restore request, `spec.bootstrap`. `restore --lost-quorum` shares the helpers.
//!
//! A restore starts a new chain (the log of records) from a backup. The operator runs it in a Job,
//! reports what that Job warns of in the condition ConfigWarning, and sets `status.restored` to the
//! point from which the new chain continues.

use super::{WriteOptions, status_of};
use crate::{
    access::{Scope, limited},
    error::Error,
    recovery_file::failed,
    status::condition,
};
use cretoai_crds::{CretoCluster, CretoClusterStatus, conditions::kind};
use kube::{ResourceExt, api::Patch};
use serde_json::json;
use std::time::{Duration, Instant};

const POLL_INTERVAL: Duration = Duration::from_secs(1);

pub(super) fn is_ready(status: &CretoClusterStatus) -> bool {
    condition(status, kind::READY).is_some_and(|ready| ready.status == "True")
}

/// Prints what the operator is doing, unless that is what was `shown` last.
pub(super) fn show_progress(status: &CretoClusterStatus, shown: &mut String) {
    let progressing = condition(status, kind::PROGRESSING);
    if let Some(found) = progressing.filter(|found| found.message != *shown) {
        shown.clone_from(&found.message);
        eprintln!("{shown}");
    }
}

/// Prints the warning of the restore's Job, because the operator forgets it together with
/// `spec.bootstrap`. Returns whether that field may be removed: a cluster that cannot write to its
/// bucket has to keep the warning until a person has corrected that.
pub(super) fn may_remove_request(status: &CretoClusterStatus) -> bool {
    let Some(warning) = condition(status, kind::CONFIG_WARNING) else { return true };
    // The condition also reports problems that have nothing to do with the restore. These reasons
    // are the restore's: a test write to the bucket failed, later records were left out, the nodes
    // got only the newest records, or no write could be tested.
    let is_unwritable = warning.reason == "DestinationUnwritable";
    if is_unwritable
        || ["RolledBack", "ShortRestore", "DestinationUntested"].contains(&&*warning.reason)
    {
        eprintln!("warning: {}", warning.message);
    }
    !is_unwritable
}

/// Waits until the restored cluster `name` is ready, and then removes `spec.bootstrap`.
pub(super) async fn finish_restore(
    scope: &Scope,
    name: &str,
    write_options: WriteOptions,
    timeout: Duration,
) -> Result<(), Error> {
    let started = Instant::now();
    let mut shown = String::new();

    let (uid, status) = loop {
        match scope.cluster(name).await {
            Ok(cluster) => {
                let uid = cluster.uid();
                let status = cluster.status.unwrap_or_default();
                if status.restored.is_some() && is_ready(&status) {
                    break (uid, status);
                }
                show_progress(&status, &mut shown);
            }
            // The restore goes on without this command.
            Err(error) if error.is_transient() => {}
            Err(error) => return Err(error),
        }

        if started.elapsed() > timeout {
            return Err(failed(format!(
                "the new chain is not ready yet, and the restore goes on; `{}` names the steps \
                 that are left",
                status_of(scope, name)
            )));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    };

    if may_remove_request(&status) {
        let patch =
            Patch::Merge(json!({ "metadata": { "uid": uid }, "spec": { "bootstrap": null } }));
        let api = scope.api::<CretoCluster>();
        let parameters = write_options.restore_patch();
        limited("removing spec.bootstrap", api.patch(name, &parameters, &patch)).await?;
    }
    write_options.done(&format!("cretocluster/{name} is ready"), &status_of(scope, name))
}
