//! `kubectl creto restore --lost-quorum`: replaces a chain that has no quorum by its restore.
//!
//! The CretoCluster, its Service and its Secrets stay, so clients change nothing, and a GitOps sync
//! finds nothing to undo. The steps are:
//!
//! 1. The operator fences the chain, which then acknowledges nothing more.
//! 2. The keys are saved, the survivors are backed up, and the bucket is verified to prove every
//!    record on their volumes. Until here, removing the annotation resumes the old chain.
//! 3. One patch records that. Only then are the volumes deleted, and the restore is requested.
//! 4. The tail is resubmitted once the new chain is ready, and the annotation is removed.
//!
//! The annotation of [`cretoai_crds::replacement`] records the step, so a repeated run resumes.

mod discard;
mod run;
mod secure;
mod volumes;

use super::{restore::Restore, source::Pods, status_of};
use crate::{
    access::{Scope, clusters},
    error::Error,
    recovery_file::{failed, new_passphrase},
    seen::{self, LAST_APPLIED, Seen},
    status::condition,
};
use cretoai_crds::{
    CretoCluster,
    conditions::kind,
    ownership::owns,
    replacement::{ANNOTATION, Replacement},
};
use kube::{ResourceExt, api::ListParams};
use run::Run;
use secure::is_fenced;

/// Replaces the chain. `resubmit` writes the tail into the new chain of the cluster that it names.
pub async fn replace_chain(
    scope: &Scope,
    wanted: &Restore,
    resubmit: impl AsyncFnOnce(&str) -> Result<(), Error>,
) -> Result<(), Error> {
    let name = &cluster_name(scope, wanted).await?;
    let cluster = scope.cluster(name).await?;
    let run = Run { scope, wanted, name, uid: cluster.uid() };
    let status = cluster.status.clone().unwrap_or_default();
    let replacement = match Replacement::of(&cluster) {
        Some(verified @ Replacement { verified: Some(_), .. }) => verified,
        begun => {
            let chain_id = status.chain_id.clone().ok_or_else(|| {
                failed(format!("CretoCluster {name} has no chain; restore without --lost-quorum"))
            })?;
            let fenced = Replacement { chain_id, verified: None };
            let is_resumed = begun.as_ref() == Some(&fenced) && is_fenced(&cluster);
            match fence_and_verify(&run, &cluster, &fenced, is_resumed).await? {
                Some(verified) => verified,
                None => return wanted.trial.done(&format!("cretocluster/{name} replaced"), ""),
            }
        }
    };
    let chain = &replacement.chain_id;
    if wanted.trial.dry_run {
        let what = format!("cretocluster/{name}: the replacement of chain {chain} is resumed");
        return wanted.trial.done(&what, "");
    }
    if status.chain_id.as_ref().is_none_or(|running| running == chain) {
        // The status has no chain once an earlier run has deleted them.
        if status.chain_id.is_some() {
            eprintln!("deleting the volumes of chain {chain}");
        }
        run.discard(&replacement).await?;
        run.request_restore(&replacement).await?;
    }
    run.wait_until_restored(&replacement).await?;
    resubmit(name).await?;
    run.annotate(None).await?;
    eprintln!(
        "Tell the auditor that a new chain continues chain {chain} from status.restored on, and \
         hand over the new genesis from ConfigMap {name}-genesis."
    );
    wanted.trial.done(&format!("cretocluster/{name} runs a new chain"), &status_of(scope, name))
}

/// Returns the name that was given, or else that of the only CretoCluster in the namespace.
async fn cluster_name(scope: &Scope, wanted: &Restore) -> Result<String, Error> {
    if !wanted.new.is_empty() {
        return Ok(wanted.new.clone());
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

/// Takes the steps before anything is deleted, and records that. A dry run returns `None`.
async fn fence_and_verify(
    run: &Run<'_>,
    cluster: &CretoCluster,
    fenced: &Replacement,
    is_resumed: bool,
) -> Result<Option<Replacement>, Error> {
    let (name, chain) = (run.name, &fenced.chain_id);
    check_replaceable(cluster)?;
    // A fenced chain is replaced even if its quorum has returned.
    let check_quorum = async || {
        if is_resumed {
            return Ok(());
        }
        check_no_quorum(&seen::look(run.scope, name).await?, &run.wanted.lost)
    };
    check_quorum().await?;
    let volumes = run.survey().await?.1;
    run.ask(&format!(
        "CretoCluster {name} refuses its clients until a restore has replaced chain {chain}. Once \
         the bucket proves the records of the survivors, and the keys are in {}, the nodes' pods, \
         ConfigMap {name}-genesis and these volume claims are deleted:\n{}",
        run.recovery_file().display(),
        Vec::from_iter(volumes.iter().map(volumes::Volume::describe)).join("\n")
    ))?;
    if run.wanted.trial.dry_run {
        return run.annotate(Some(fenced)).await.map(|()| None);
    }
    let passphrase = new_passphrase()?;
    // The user may have taken minutes.
    check_quorum().await?;
    run.annotate(Some(fenced)).await?;
    let mut pods = Pods::default();
    let verified = Box::pin(run.secure(cluster, fenced, &passphrase, &mut pods)).await;
    let recorded = async {
        let (last, volumes) = verified?;
        let verified = Replacement { verified: Some(last), ..fenced.clone() };
        run.record_verification(fenced, &verified, &volumes).await.map(|()| Some(verified))
    };
    let recorded = recorded.await;
    pods.delete().await;
    if recorded.is_err() {
        give_up(run, fenced).await?;
    }
    recorded
}

/// Says how a failed verification leaves the chain, and withdraws a fence that is not in effect.
async fn give_up(run: &Run<'_>, fenced: &Replacement) -> Result<(), Error> {
    let (name, chain, flags) = (run.name, &fenced.chain_id, run.scope.flags());
    match run.cluster(fenced).await {
        Ok(live) if is_fenced(&live) => eprintln!(
            "Nothing was deleted, and clients are still refused. Run this again, or resume chain \
             {chain}:\n  kubectl annotate creto {name} {ANNOTATION}-{flags}"
        ),
        // The annotation must not stay for an operator that is down or too old, because a later one
        // would fence a chain that has recovered meanwhile.
        Ok(_) => {
            run.annotate(None).await?;
            eprintln!("The operator has not fenced chain {chain}, and nothing was deleted.");
        }
        // The annotation has changed, or cannot be read.
        Err(_) => eprintln!(
            "This run has deleted nothing. Chain {chain} may serve clients again; see `{}`.",
            status_of(run.scope, name)
        ),
    }
    Ok(())
}

/// Fails if the operator could not fence, back up or restore this cluster.
fn check_replaceable(cluster: &CretoCluster) -> Result<(), Error> {
    let (name, spec) = (cluster.name_any(), &cluster.spec);
    let is_in_manifest = cluster.managed_fields().iter().any(|entry| {
        entry.operation.as_deref() == Some("Apply") && owns(entry, "/f:spec/f:bootstrap")
    });
    // A client-side apply, which is Argo CD's default, keeps its manifest in an annotation.
    let applied = cluster.annotations().get(LAST_APPLIED);
    let applied = applied.and_then(|text| serde_json::from_str::<serde_json::Value>(text).ok());
    let is_in_manifest =
        is_in_manifest || applied.is_some_and(|manifest| manifest["spec"]["bootstrap"].is_object());
    let obstacle = if spec.backup.is_none() {
        return Err(Error::NoDestination(name));
    } else if spec.members.is_some() {
        "has validators elsewhere, which cannot be fenced from here; restore under another name"
    } else if spec.paused || spec.hibernate {
        "is paused or hibernates; set spec.paused and spec.hibernate to false"
    } else if is_in_manifest {
        "has spec.bootstrap in its manifest, which would undo this restore; remove it there"
    } else {
        return Ok(());
    };
    Err(failed(format!("CretoCluster {name} {obstacle}")))
}

/// Fails if the operator or a node that is not named as `lost` reports a quorum.
fn check_no_quorum(seen: &Seen, lost: &[String]) -> Result<(), Error> {
    let quorum = seen.cluster.status.as_ref().and_then(|status| condition(status, kind::QUORUM));
    let mut nodes = seen.answers.iter().filter(|(pod, _)| !lost.contains(pod));
    let ready = nodes.find(|(_, node)| node.iter().any(|node| node.ready || node.storage_low));
    let why = match (ready, quorum) {
        (Some((pod, _)), _) => format!("{pod} reports a quorum"),
        (None, Some(quorum)) if quorum.status == "True" => "the operator reports a quorum".into(),
        (None, Some(quorum)) if quorum.reason == "ChainDivided" => quorum.message.clone(),
        _ => return Ok(()),
    };
    let name = seen.cluster.name_any();
    Err(failed(format!(
        "CretoCluster {name} keeps its chain: {why}; see `kubectl creto status {name}{}`",
        seen.flags
    )))
}
