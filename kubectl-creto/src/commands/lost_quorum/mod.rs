//! `kubectl creto restore --lost-quorum`: replaces a chain that has too few validators left to
//! decide anything with a new chain that is restored from its backups.
//!
//! A chain is the replicated log of records, and its validators are the nodes that vote on them. A
//! quorum is the number of votes that a decision needs. The new chain continues the old one from a
//! checkpoint, a state that a quorum has signed.
//!
//! The CretoCluster, its Service and its Secrets stay, so clients change nothing, and a GitOps sync
//! finds nothing to undo. The steps are:
//!
//! 1. The operator fences the chain: it cuts it off from its clients, so that no further write is
//!    acknowledged.
//! 2. The keys are saved, the survivors are backed up, and the bucket is verified to prove every
//!    record on their volumes. The user confirms any loss that is known.
//! 3. One patch records that verification in the CretoCluster's annotations. Only then are the
//!    volumes deleted, and the restore is requested.
//! 4. Once the new chain is ready, the tail is resubmitted: the final records after the old chain's
//!    last checkpoint. The last patch removes the annotations and the restore request.
//!
//! A step that has nothing to protect is skipped, and a quorum that returns before a volume is
//! deleted keeps its chain. The annotation of [`cretoai_crds::replacement`] records the step, so a
//! repeated run resumes. The steps act only through an [`environment::Environment`], so the tests
//! can stop them anywhere.

mod discard;
mod environment;
mod fence;
mod kubernetes;
mod loss;
mod quorum;
mod run;
mod secure;
mod steps;
#[cfg(test)]
mod tests;
mod volumes;

use super::{restore::Restore, status_of};
use crate::{
    access::{Scope, clusters},
    error::Error,
    recovery_file::failed,
};
use cretoai_crds::CretoCluster;
use kube::{ResourceExt, api::ListParams};
use kubernetes::Kubernetes;
use run::Run;
use std::io::Write;
use steps::Outcome;

/// Replaces the chain. `resubmit` writes the tail into the new chain of the cluster that it names.
pub async fn replace_chain(
    scope: &Scope,
    args: &Restore,
    resubmit: impl AsyncFn(&str) -> Result<(), Error>,
) -> Result<(), Error> {
    let name = &cluster_name(scope, args).await?;
    let uid = scope.cluster(name).await?.uid();
    let environment = &Kubernetes::new(scope, args, (name, uid.clone()), resubmit);
    let run = Run { environment, args, name, uid, flags: scope.flags() };

    let done = |what: &str| {
        args.write_options.done(&format!("cretocluster/{name}{what}"), &status_of(scope, name))
    };
    let print_loss = |loss: Option<String>| -> Result<(), Error> {
        Ok(loss.map_or(Ok(()), |loss| writeln!(std::io::stdout(), "{loss}"))?)
    };

    match Box::pin(run.recover()).await? {
        Outcome::WouldReplace => done(" replaced"),
        Outcome::WouldResume(chain) => {
            done(&format!(": the replacement of chain {chain} is resumed"))
        }
        Outcome::Kept { loss } => {
            done(" keeps its chain, because its quorum has returned")?;
            print_loss(loss)
        }
        Outcome::Replaced { origin, loss } => {
            eprintln!(
                "Tell the auditor that a new chain continues chain {origin} from status.restored \
                 on, and hand over the new genesis from ConfigMap {name}-genesis."
            );
            done(" runs a new chain")?;
            print_loss(loss)
        }
    }
}

/// Returns the name that was given, or else that of the only CretoCluster in the namespace.
async fn cluster_name(scope: &Scope, args: &Restore) -> Result<String, Error> {
    if !args.new.is_empty() {
        return Ok(args.new.clone());
    }
    let all = clusters(scope.api::<CretoCluster>().list_metadata(&ListParams::default())).await?;
    match all.items.as_slice() {
        [only] => Ok(only.name_any()),
        all => Err(failed(format!(
            "namespace {} has {} CretoClusters; name one, as in `kubectl creto restore prod \
             --lost-quorum`",
            scope.namespace,
            all.len()
        ))),
    }
}
