//! Plans the next step of a CretoBackup, as a pure function of its cluster and its Jobs.
//!
//! A backup is a series of attempts. In each, one Job uploads the chain from a node, and a second
//! Job verifies the upload and may prune, that is, remove outdated backups from the bucket. What an
//! attempt has to remember is stored in the annotations of its Jobs.
//!
//! A sequence is the position of a record in the chain. The chain has a quorum while enough
//! validators are up to commit records. Without one, the remaining nodes are called survivors.
//!
//! A fork is a history that verifies, but is not the one that the live validators have. To
//! recognize one, each upload Job carries a witness: what the validators reported when it began,
//! such as their chain hash, the running hash over all records. A hold is an annotation by which a
//! user forbids pruning a backup.
//!
//! The reconcile calls `validate`, then `plan`, and then `upload` if a new attempt is due.

use super::{
    observe::Snapshot,
    progress::{self, CreateOutput, MAX_ATTEMPTS, Next, Upload},
    survivors,
    witness::Witness,
};
use crate::{
    cluster::{
        backups::{FAILED, PENDING, created_at, is_held, is_unfinished, phase},
        status::archiving::rereads,
        view::ClusterView,
    },
    job::{ObservedJob, RESULT, Run},
    resources::backup::jobs::{
        self, JobBuilder, LOCATION, MIN_SEQUENCE, NODE, PRUNE, Source, UPLOADED, WITNESS,
    },
    spec::Cluster,
    version,
};
use cretoai_control::api::NodeStatus;
use cretoai_crds::{
    CretoBackup, CretoCluster, Destination,
    conditions::{Rejection, kind::QUORUM},
};
use k8s_openapi::{
    api::{batch::v1::Job, core::v1::Pod},
    jiff::{SignedDuration, Timestamp},
};
use kube::{Resource, ResourceExt, core::DeserializeGuard};
use serde_json::json;
use std::{collections::BTreeSet, net::SocketAddr};

/// How long a backup may be blocked, or wait for another one.
pub(super) const MAX_WAIT: SignedDuration = SignedDuration::from_hours(6);
/// The number of failed CretoBackups that stay for inspection.
const FAILED_HISTORY_LIMIT: usize = 3;

/// Why a backup does not proceed.
pub(super) enum Halt {
    /// No Job can start, such as while the cluster is paused. The backup fails after [`MAX_WAIT`].
    Waiting(String),
    /// Another backup runs first. This one fails after [`MAX_WAIT`] too.
    Queued(String),
    /// The backup has started, and its Job may still run. Waiting alone does not fail it; only
    /// `halt_if_blocked` does, for a Job whose pod is stuck.
    Blocked(String),
    /// The backup has failed for good.
    Failed(String),
}

/// The one change that a reconcile makes, apart from starting an upload.
pub(super) enum Step {
    /// Starts a verification.
    CreateJob(Box<Job>),
    /// Deletes a Job that is obsolete, or has been blocked for too long.
    DeleteJob(Box<Job>),
    /// Deletes the CretoBackups of pruned backups, and old failed ones. This is the last step.
    DeleteBackups(Vec<CretoBackup>),
}

/// The next attempt to upload.
pub(super) struct UploadPlan {
    /// The number of the attempt, from 0.
    pub(super) number: usize,
    /// The nodes to try, best first.
    pub(super) sources: Vec<Source>,
    /// The sequence that the backup has to reach.
    pub(super) reaches: i64,
    /// Whether the chain has a quorum. Without one, each survivor may have different final records.
    pub(super) has_quorum: bool,
}

/// What the Jobs of a backup have achieved.
pub(super) struct Attempts {
    /// One entry for each attempt, oldest first.
    pub(super) uploads: Vec<Upload>,
    /// What is to happen next.
    pub(super) next: Next,
    /// What the validators reported when the newest upload began, by which a fork is recognized.
    witness: Witness,
    /// The destination (the bucket and its settings) of the newest upload.
    pub(super) destination: Destination,
}

/// What one reconcile of a backup has to do, and what it reports in the status.
#[derive(Default)]
pub(super) struct Plan {
    /// The Jobs that only sidecars keep active. They are stopped before the step.
    pub(super) lingering: Vec<ObservedJob>,
    pub(super) step: Option<Step>,
    pub(super) halt: Option<Halt>,
    /// The API server's rejection of the pods of a Job.
    pub(super) rejection: Option<Rejection>,
    /// The ID of the chain, once it is this backup's turn.
    pub(super) chain_id: Option<String>,
    /// The end of the previous backup or Job, from which [`MAX_WAIT`] counts.
    pub(super) waiting_since: Option<Timestamp>,
    pub(super) attempts: Option<Attempts>,
    /// Why a complete backup has pruned no older ones.
    pub(super) unpruned: Option<String>,
    /// A warning that older objects in the bucket were not read again in time. Each verification
    /// re-reads a share of them, so that all are checked within a period that the user has set.
    pub(super) reread_overdue: Option<String>,
}

/// Returns the halt for a temporary problem. Only a backup that has not started times out.
fn temporary_halt(backup: &CretoBackup, reason: String) -> Halt {
    // The phase is empty until the first status is written.
    if ["", PENDING].contains(&phase(backup)) {
        Halt::Waiting(reason)
    } else {
        Halt::Blocked(reason)
    }
}

/// Returns the cluster with its destination and chain ID, or why it cannot be backed up now.
pub(super) fn validate(
    backup: &CretoBackup,
    cluster: Option<DeserializeGuard<CretoCluster>>,
) -> Result<(Cluster, Destination, String), Halt> {
    let name = &backup.spec.cluster;
    let Some(resource) = cluster else {
        return Err(Halt::Failed(format!(
            "there is no CretoCluster {name} in this namespace; create another CretoBackup \
             with the right spec.cluster"
        )));
    };
    let cluster = match resource.0.map(|resource| Cluster::new(&resource)) {
        Ok(Ok(cluster)) => cluster,
        Ok(Err(invalid)) => {
            return Err(temporary_halt(backup, format!("CretoCluster {name}: {invalid}")));
        }
        Err(_) => {
            return Err(temporary_halt(backup, format!("CretoCluster {name} cannot be read")));
        }
    };

    let Some(target) = cluster.spec.backup.clone() else {
        return Err(Halt::Failed(format!(
            "spec.backup of CretoCluster {name} is not set; name the bucket for backups there, \
             and create another CretoBackup"
        )));
    };

    if cluster.spec.paused {
        return Err(temporary_halt(backup, format!("CretoCluster {name} is paused")));
    }
    let Some(chain_id) = cluster.status.chain_id.clone() else {
        return Err(Halt::Waiting(format!(
            "the chain of CretoCluster {name} is not bootstrapped yet"
        )));
    };
    // The operator has generated the key that encrypts the backups, and the user has no copy of it
    // yet. Backups would be unreadable if the key were lost with the namespace.
    if cluster.holds_uploads() {
        let command = cluster.save_command();
        return Err(temporary_halt(
            backup,
            format!("the backup key is not saved; run `{command}`"),
        ));
    }
    let started_on = backup.status.as_ref().and_then(|status| status.chain_id.as_ref());
    if started_on.is_some_and(|before| *before != chain_id) {
        return Err(Halt::Failed(format!(
            "CretoCluster {name} was made again meanwhile, with another chain; create another \
             CretoBackup"
        )));
    }
    Ok((cluster, target.destination, chain_id))
}

/// Decides the next step from the Jobs in `snapshot`. A new upload is left to [`upload`].
pub(super) fn plan(backup: &CretoBackup, builder: &JobBuilder<'_>, snapshot: &Snapshot) -> Plan {
    let mut plan = Plan::default();

    if let Some(other) = backup_ahead(backup, snapshot) {
        plan.halt = Some(Halt::Queued(format!("backup {other} of this cluster comes first")));
        return plan;
    }
    plan.waiting_since = last_progress(snapshot);
    plan.chain_id = Some(builder.chain_id.into());

    // Old Jobs hold the names that this backup needs, so it waits until they are gone. Those of a
    // deleted CretoBackup are left to the garbage collector, and obsolete ones are deleted here.
    let has_predecessor = has_jobs_of_predecessor(builder, snapshot);
    if !has_predecessor {
        plan.step = obsolete_job(builder, snapshot).map(delete_step);
    }
    if has_predecessor || plan.step.is_some() {
        plan.halt =
            Some(temporary_halt(backup, "earlier Jobs of this name are not gone yet".into()));
        return plan;
    }

    plan.lingering =
        snapshot.jobs.values().filter(|job| job.stop_sidecars().is_some()).cloned().collect();

    let attempts = attempts(builder, snapshot);
    match &attempts.next {
        // Only an upload needs the nodes, so `upload` plans it once they are observed.
        Next::Upload { .. } => {}
        // The upload has succeeded with the result `created`, and has no verification Job yet.
        Next::Verify { number, node, created } => {
            let mut job = verification(builder, snapshot, &attempts, *number, created);
            job.annotations_mut().insert(NODE.into(), node.clone());
            plan.step = Some(Step::CreateJob(Box::new(job)));
        }
        // The verification has succeeded with the result `checked`.
        Next::Complete { created, checked, .. } => {
            plan.unpruned = pruning_blocker(builder.cluster, snapshot, &attempts.witness, created);
            let spec = builder.cluster.spec.backup.as_ref();
            plan.reread_overdue =
                spec.and_then(|spec| rereads::overdue(spec, checked.reread_overdue));
            plan.step =
                Some(Step::DeleteBackups(expired(&snapshot.backups, &checked.pruned.backups)));
        }
        // All attempts are used up.
        Next::Fail(reason) => plan.halt = Some(Halt::Failed(reason.clone())),
        // An upload Job or a verification Job is active.
        Next::Uploads { .. } | Next::Verifies { .. } => {
            halt_if_blocked(&mut plan, backup, snapshot);
        }
    }
    Plan { attempts: Some(attempts), ..plan }
}

/// Returns the name of the oldest unfinished backup, if `backup` has to wait for it.
///
/// One backup runs at a time, so that none prunes an object that another one counts on.
fn backup_ahead(backup: &CretoBackup, snapshot: &Snapshot) -> Option<String> {
    let queue_position = |backup: &CretoBackup| (created_at(backup), backup.name_any());
    let unfinished = snapshot.backups.iter().filter(|backup| is_unfinished(backup));
    let first = unfinished.map(queue_position).min()?;
    if first < queue_position(backup) { Some(first.1) } else { None }
}

/// Returns when a backup of the cluster was last verified, or a Job of this backup last ended.
///
/// Only these events restart [`MAX_WAIT`]. Otherwise backups that are requested too often would
/// pile up.
fn last_progress(snapshot: &Snapshot) -> Option<Timestamp> {
    let verified = snapshot
        .backups
        .iter()
        .filter_map(|backup| Some(backup.status.as_ref()?.verified_at.as_ref()?.0));
    verified.chain(snapshot.jobs.values().filter_map(|job| job.finished_at)).max()
}

/// Returns true if a deleted CretoBackup of the same name has left Jobs behind.
fn has_jobs_of_predecessor(builder: &JobBuilder<'_>, snapshot: &Snapshot) -> bool {
    let mut owners = snapshot.jobs.values().flat_map(|job| job.job.owner_references());
    owners.any(|owner| owner.kind == CretoBackup::kind(&()) && owner.uid != builder.owner.uid)
}

fn delete_step(job: &ObservedJob) -> Step {
    Step::DeleteJob(Box::new(job.job.clone()))
}

/// Halts `plan` if the pod of the active Job is not created, does not start or does not terminate.
///
/// Jobs have no deadline, and later backups wait for this one. So after [`MAX_WAIT`] the Job is
/// deleted, and the backup fails.
fn halt_if_blocked(plan: &mut Plan, backup: &CretoBackup, snapshot: &Snapshot) {
    let Some(job) = snapshot.jobs.values().find(|job| job.run == Run::Active) else { return };
    let Some(blocker) = &job.blocker else { return };

    let mut since = backup.status.iter().flat_map(|status| &status.blocked_since);
    let has_timed_out = since.any(|since| snapshot.now.duration_since(since.0) > MAX_WAIT);
    if has_timed_out {
        let reason = format!("blocked for {} hours: {blocker}", MAX_WAIT.as_hours());
        plan.step = Some(delete_step(job));
        plan.halt = Some(Halt::Failed(reason));
    } else {
        plan.rejection = blocker.rejection();
        plan.halt = Some(Halt::Blocked(blocker.message.clone()));
    }
}

/// Plans the attempt that follows those in `tried`: its source nodes, and the sequence to reach.
pub(super) fn upload(
    view: &ClusterView,
    nodes: &[(SocketAddr, NodeStatus)],
    tried: &[Upload],
) -> UploadPlan {
    let cluster = &view.cluster;
    let number = tried.len();

    // The chain has a quorum if a node says that it votes in one, and the Quorum condition of the
    // cluster does not deny it. Neither is enough alone. One faulty node can claim to vote, and the
    // condition lags behind the nodes, and is Unknown while too few of them respond.
    let some_node_votes = nodes.iter().any(|(_, status)| progress::votes(status));
    let is_quorum_lost = cluster.condition(QUORUM).is_some_and(|quorum| quorum.status == "False");
    let has_quorum = some_node_votes && !is_quorum_lost;

    // The closure tells whether a node still backfills, that is, fetches old records that it lacks.
    let mut eligible = progress::sources(nodes, has_quorum, |name| {
        let history = cluster.names.ordinal(name).and_then(|ordinal| view.histories.get(&ordinal));
        history.is_some_and(|history| history.backfill_percent.is_some())
    });
    // Ranks the nodes, by choosing the best of the remaining ones again and again.
    let sources = std::iter::from_fn(|| {
        let source = progress::choose(&eligible, tried, has_quorum)?;
        eligible.retain(|(_, status)| status.name != source.pod);
        Some(source)
    });

    // The backup must reach the last backup's end, and the checkpoint (a sequence that a quorum has
    // signed) that `w` nodes report. `w` is a weak quorum: so many nodes that at least one is
    // honest.
    let last = cluster.status.last_backup.as_ref().map_or(0, |backup| backup.sequence);
    let reaches = progress::checkpoint(nodes, view.quorum().w).max(last);
    UploadPlan { number, has_quorum, sources: sources.collect(), reaches }
}

/// Returns true if a finished backup has to delete this Job. A Job that was suspended to stop its
/// sidecars never reaches its TTL.
///
/// Such a Job is recognized by the annotation `RESULT`, which is written when it is suspended.
pub(super) fn is_leftover(backup: &CretoBackup, job: &Job) -> bool {
    job.annotations().contains_key(RESULT)
        && job.metadata.deletion_timestamp.is_none()
        && job
            .owner_references()
            .iter()
            .any(|owner| Some(&owner.uid) == backup.metadata.uid.as_ref())
}

/// Returns the upload Job and the verification Job of an attempt. If the upload Job is gone, a
/// verification Job that carries its result stands in for it.
fn jobs_of<'a>(
    builder: &JobBuilder<'_>,
    snapshot: &'a Snapshot,
    number: usize,
) -> [Option<&'a ObservedJob>; 2] {
    let verify = snapshot.jobs.get(&jobs::verify_name(builder.name, number));
    let upload = snapshot.jobs.get(&jobs::upload_name(builder.name, number));
    [upload.or(verify.filter(|job| job.annotation(UPLOADED).is_some())), verify]
}

/// Returns a Job that has to be deleted before the backup proceeds.
fn obsolete_job<'a>(builder: &JobBuilder<'_>, snapshot: &'a Snapshot) -> Option<&'a ObservedJob> {
    // Jobs are matched by the number in their names. If a verification outlived its upload, a new
    // upload with that number would count as verified by it.
    let orphan = (0..MAX_ATTEMPTS).find_map(|number| match jobs_of(builder, snapshot, number) {
        [None, verify] => verify,
        _ => None,
    });

    let is_obsolete = |job: &&ObservedJob| match &job.run {
        // An empty result means that the pod is gone, and with it the list of what it pruned. The
        // verification is repeated, or else the CretoBackups of those backups would stay Completed.
        Run::Succeeded(result) => result.is_empty() && prunes(&job.job),
        Run::Failed(_) => false,
        Run::Active => {
            // A Job that prunes may have started before a restore or a hold that needs an old
            // backup. A Job is also replaced if the spec has changed before it could run.
            let may_prune = snapshot.restoring.is_none()
                && jobs::knows_holds(&job.job, &held_ids(&snapshot.backups));
            (prunes(&job.job) && !may_prune) || job.is_outdated(&builder.revision())
        }
    };
    orphan.or_else(|| snapshot.jobs.values().find(is_obsolete))
}

/// Reconstructs the attempts so far from the Jobs, and decides what comes next.
fn attempts(builder: &JobBuilder<'_>, snapshot: &Snapshot) -> Attempts {
    let mut jobs =
        Vec::from_iter((0..MAX_ATTEMPTS).map(|number| jobs_of(builder, snapshot, number)));
    // Drops the attempts that have not begun.
    while jobs.pop_if(|[upload, _]| upload.is_none()).is_some() {}

    let uploads = Vec::from_iter(jobs.iter().map(|[upload, verify]| {
        let Some(ObservedJob { job, run, .. }) = upload else {
            // Kubernetes deletes a Job a day after its end, and a person at any time.
            let run = Run::Failed("its Job was removed".into());
            return Upload { node: "unknown".into(), run, check: None, is_lost: false };
        };

        let node = job.annotations().get(NODE).cloned().unwrap_or_default();
        // The verification has a copy of the upload's result, which outlives the upload's pod.
        let result = verify.and_then(|job| job.annotation(UPLOADED).cloned());
        let run = result.map_or_else(|| run.clone(), Run::Succeeded);

        // An upload that succeeded still counts as failed if it ends too early, or is of a fork.
        // Without the annotation, the default lets every upload pass.
        let run =
            progress::require_sequence(run, annotation(job, MIN_SEQUENCE).unwrap_or_default());
        let run = annotation::<Witness>(job, WITNESS).unwrap_or_default().evaluate(run);
        // A failure after the node was removed, as in a rollout, counts only against the higher of
        // the two limits on attempts.
        let is_lost = matches!(run, Run::Failed(_)) && is_gone(&node, job, &snapshot.pods);
        Upload { node, run, check: verify.map(|job| job.run.clone()), is_lost }
    }));

    let newest = jobs.last().and_then(|[upload, _]| Some(&(*upload)?.job));
    let destination = newest.and_then(|job| annotation(job, LOCATION));
    // The last sequence that each survivor has reported in any attempt. With a quorum there is
    // none.
    let witnesses = jobs.iter().filter_map(|[upload, _]| annotation(&(*upload)?.job, WITNESS));
    let reported = Vec::from_iter(witnesses.flat_map(|witness: Witness| witness.survivors));
    Attempts {
        next: survivors::next(&uploads, &reported),
        uploads,
        witness: newest.and_then(|job| annotation(job, WITNESS)).unwrap_or_default(),
        destination: destination.unwrap_or_else(|| builder.destination.clone()),
    }
}

/// Builds the Job that verifies the upload `created`, and prunes if that is safe.
fn verification(
    builder: &JobBuilder<'_>,
    snapshot: &Snapshot,
    Attempts { witness, destination, .. }: &Attempts,
    number: usize,
    created: &CreateOutput,
) -> Job {
    let may_prune = pruning_blocker(builder.cluster, snapshot, witness, created).is_none();
    // A Job without a retention policy prunes nothing.
    let spec = builder.cluster.spec.backup.as_ref();
    let retention = if may_prune { spec.map(|backup| &backup.retention) } else { None };
    let mut job = builder.verify(number, &created.id, &created.chain_hash, retention);
    job.annotations_mut().insert(WITNESS.into(), json!(witness).to_string());
    job.annotations_mut().insert(UPLOADED.into(), json!(created).to_string());

    // Tell the Job which backups of this chain and bucket are verified, because it need not replay
    // the records of the newest one. It does not take the bucket's word for that.
    let verified = snapshot.backups.iter().flat_map(|backup| &backup.status).filter(|other| {
        other.verified_at.is_some()
            && other.chain_id.as_deref() == Some(builder.chain_id)
            && other.place == Some(destination.location())
    });
    // An ID begins with its time, so the set is in chronological order.
    let ids: BTreeSet<String> = verified.filter_map(|other| other.id.clone()).collect();
    jobs::set_listed(&mut job, &Vec::from_iter(ids));

    // If the bucket has backups of conflicting histories, the one that ends at a hash which the
    // live validators have confirmed overrules the others.
    let is_confirmed = witness.verdict(created) == Some(true);
    let confirmed = if is_confirmed { Some(created.chain_hash.as_str()) } else { None };
    jobs::set_retention_inputs(&mut job, confirmed, &held_ids(&snapshot.backups));
    job
}

/// Returns why no backup may be pruned in favour of `created`, as the end of a sentence.
fn pruning_blocker(
    cluster: &Cluster,
    snapshot: &Snapshot,
    witness: &Witness,
    created: &CreateOutput,
) -> Option<String> {
    if let Some(name) = &snapshot.restoring {
        Some(format!("as long as CretoCluster {name} is being restored"))
    } else if cluster.has_unsaved_key() {
        Some("until `kubectl creto recovery-file` has saved the backup key".to_owned())
    } else if !witness.survivors.is_empty() {
        // Survivors are recorded only without a quorum. Their backups must not prune each other.
        Some("while the chain has no quorum".to_owned())
    } else if witness.verdict(created) != Some(true) {
        Some("because the live validators did not confirm its chain hash".to_owned())
    } else if created.version.as_deref().is_none_or(version::is_too_old) {
        Some(format!("because {}", version::too_old_message("the node image", "spec.image")))
    } else {
        None
    }
}

/// Returns the CretoBackups to delete: those of the `pruned` backups, and old failed ones.
pub(super) fn expired(backups: &[CretoBackup], pruned: &[String]) -> Vec<CretoBackup> {
    let mut backups = backups.to_vec();
    backups.sort_by_key(|backup| std::cmp::Reverse(created_at(backup)));

    let mut failed = 0;
    backups.retain(|backup| {
        failed += usize::from(phase(backup) == FAILED);
        let is_old_failure = phase(backup) == FAILED && failed > FAILED_HISTORY_LIMIT;
        let is_pruned =
            backup.status.iter().flat_map(|status| &status.id).any(|id| pruned.contains(id));
        is_pruned || is_old_failure
    });
    backups
}

/// Returns the IDs of the backups with a hold, the annotation by which a user forbids pruning them.
fn held_ids(backups: &[CretoBackup]) -> Vec<String> {
    backups
        .iter()
        .filter(|backup| is_held(backup))
        .filter_map(|backup| backup.status.as_ref()?.id.clone())
        .collect()
}

/// Parses an annotation of a Job as JSON. Returns `None` if it is missing or malformed.
fn annotation<T: serde::de::DeserializeOwned>(job: &Job, name: &str) -> Option<T> {
    serde_json::from_str(job.annotations().get(name)?).ok()
}

/// Returns true if a Job removes old backups at its end.
fn prunes(job: &Job) -> bool {
    let pod = job.spec.iter().filter_map(|spec| spec.template.spec.as_ref());
    let containers = pod.flat_map(|pod| &pod.containers);
    containers
        .flat_map(|container| container.args.iter().flatten())
        .any(|argument| argument == PRUNE)
}

/// Returns true if the pod `node`, from which `job` reads, was deleted or replaced since the Job
/// was created.
pub(crate) fn is_gone(node: &str, job: &Job, pods: &[Pod]) -> bool {
    let job_created_at = &job.metadata.creation_timestamp;
    let is_original = |pod: &Pod| {
        pod.metadata.name.as_deref() == Some(node)
            && pod.metadata.deletion_timestamp.is_none()
            && pod.metadata.creation_timestamp <= *job_created_at
    };
    !pods.iter().any(is_original)
}
