//! Searches the backup destination for other ledgers of a cluster: the condition EarlierLedger.
//!
//! Invariant: the condition is False only after a Job has listed this destination. An unreadable
//! bucket or result never counts as empty.

use super::{
    access::create,
    jobs::{Frame, SEARCHES},
    objects::image,
    progress::Run,
    runs::{JOB, end, hindrance, remove, run},
};
use crate::{
    cluster::{
        status::{Reason, condition, find, set},
        validate::Cluster,
    },
    context::Context,
    resources::parts::owner,
    version,
};
use cretoai_crds::{Backup, CretoClusterStatus, Destination};
use k8s_openapi::{
    api::{batch::v1::Job, core::v1::Pod},
    jiff::{SignedDuration, Timestamp},
};
use kube::{Api, ResourceExt, api::ListParams};
use serde::Deserialize;

/// The status, reason and message of the condition.
type Finding = (&'static str, &'static str, String);

const CHECKING: &str = "Checking";
const FAILED: &str = "CheckFailed";

/// The result of `cretoai-backup ledgers`.
#[derive(Deserialize)]
struct Found {
    ledgers: Vec<Ledger>,
    omitted: usize,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Ledger {
    chain_id: String,
    sequence: Option<u64>,
    made_at: Option<String>,
}

/// Whether a search has no result yet.
#[must_use]
pub fn is_searching(status: &CretoClusterStatus) -> bool {
    find(&status.conditions, condition::EARLIER_LEDGER)
        .is_some_and(|found| found.reason == CHECKING)
}

/// The finding for a destination without another ledger. The message names all inputs of the
/// search, so an equal message needs no new one.
fn clear(backup: &Backup) -> Finding {
    let abandoned: Vec<String> =
        backup.abandoned_chains.iter().map(|chain| format!("{chain:.12}")).collect();
    let except = match abandoned.as_slice() {
        [] => String::new(),
        chains => format!(", except the abandoned chains {}", chains.join(", ")),
    };
    let place = backup.destination.place();
    ("False", "NoneFound", format!("{place} had no other ledger of this cluster{except}"))
}

fn failed(backup: &Backup, why: &str) -> Finding {
    let place = backup.destination.place();
    let message = format!("cannot search {place} for an earlier ledger: {}", why.trim_end());
    ("Unknown", FAILED, message)
}

fn judge(cluster: &Cluster, backup: &Backup, status: &CretoClusterStatus, result: &str) -> Finding {
    let Ok(Found { ledgers, omitted }) = serde_json::from_str(result) else {
        return failed(backup, "the result of its Job is gone");
    };
    if ledgers.is_empty() {
        return clear(backup);
    }
    let chains = ledgers.iter().map(|Ledger { chain_id, sequence, made_at }| {
        match sequence.zip(made_at.as_ref()) {
            Some((sequence, time)) => format!("{chain_id} (up to sequence {sequence}, at {time})"),
            None => format!("{chain_id} (no readable manifest)"),
        }
    });
    let more = (omitted > 0).then(|| format!("{omitted} more"));
    let message = format!(
        "{} has an earlier ledger of this cluster; continue it with `kubectl creto restore \
         --recovery-file {}.recovery.age`, or give it up by listing its chains in \
         spec.backup.abandonedChains: {}",
        backup.destination.place(),
        cluster.names.cluster,
        chains.chain(more).collect::<Vec<_>>().join(", ")
    );
    // An upgrade must not degrade a cluster that has long been running beside another ledger.
    let is_new = status.bootstrap_version.as_ref().is_some_and(|nodes| is_capable(nodes));
    let reason =
        if is_new || !status.bootstrapped { Reason::LedgerFound.as_str() } else { "OlderLedger" };
    ("True", reason, message)
}

fn is_capable(versions: &str) -> bool {
    version::at_least(versions, (0, 4))
}

/// Runs the search if it is due, and sets the condition in `status`.
pub async fn reconcile(context: &Context, cluster: &Cluster, status: &mut CretoClusterStatus) {
    if cluster.spec.paused || cluster.refuses_clients() {
        return;
    }
    let is_restored = cluster.spec.bootstrap.is_some() || status.restored.is_some();
    let applies = !is_restored && (status.bootstrapped || cluster.waits_for_restore());
    let before = find(&status.conditions, condition::EARLIER_LEDGER).cloned();
    let jobs: Api<Job> = Api::namespaced(context.client.clone(), &cluster.names.namespace);
    let Some(backup) = cluster.spec.backup.as_ref().filter(|_| applies) else {
        if before.is_some() {
            set(status, condition::EARLIER_LEDGER, None);
            discard(&jobs, cluster).await;
        }
        return;
    };
    let nodes = if status.image.is_some() { &status.image_version } else { &status.version };
    let checking = || {
        let place = backup.destination.place();
        ("Unknown", CHECKING, format!("searching {place} for an earlier ledger"))
    };
    let finding = match nodes.as_deref().map(is_capable) {
        _ if before.as_ref().is_some_and(|before| before.message == clear(backup).2) => {
            Some(clear(backup))
        }
        Some(true) => {
            let searched = search(context, cluster, backup, status, &jobs).await;
            let searched =
                searched.unwrap_or_else(|error| Some(failed(backup, &error.to_string())));
            let is_current = before.as_ref().is_some_and(|before| {
                before.observed_generation == Some(cluster.generation)
                    && before.reason != "WaitingForImage"
            });
            if searched.is_none() && is_current {
                // The last result stands while the search is repeated.
                return;
            }
            Some(searched.unwrap_or_else(checking))
        }
        _ if status.bootstrapped => None,
        Some(false) => {
            let why = "spec.backup.waitForRestore needs a node image of 0.4.0 or later";
            Some(("Unknown", "WaitingForImage", why.to_owned()))
        }
        None => Some(checking()),
    };
    set(status, condition::EARLIER_LEDGER, finding);
}

fn name(cluster: &Cluster) -> String {
    format!("{}-ledgers", cluster.names.cluster)
}

fn is_owned(job: &Job, cluster: &Cluster) -> bool {
    job.owner_references().iter().any(|owner| owner.uid == cluster.uid)
}

/// Removes the Job of a search that is no longer needed. One that stays goes with the cluster.
async fn discard(jobs: &Api<Job>, cluster: &Cluster) {
    if let Ok(Some(job)) = jobs.get_opt(&name(cluster)).await
        && is_owned(&job, cluster)
        && let Err(error) = remove(jobs, &job).await
    {
        tracing::warn!(job = job.name_any(), %error, "cannot delete the Job");
    }
}

/// Creates or reads the Job. `None` while it has no result.
async fn search(
    context: &Context,
    cluster: &Cluster,
    backup: &Backup,
    status: &CretoClusterStatus,
    jobs: &Api<Job>,
) -> Result<Option<Finding>, kube::Error> {
    let (name, namespace) = (name(cluster), &cluster.names.namespace);
    // Manifests are not encrypted, and the key may have been lost with the namespace.
    let destination = &Destination { encryption_secret: None, ..backup.destination.clone() };
    let frame = Frame {
        cluster,
        settings: &context.settings,
        destination,
        image: &image(context, cluster),
        chain_id: status.chain_id.as_deref().unwrap_or_default(),
        name: &name,
        owner: owner(cluster),
    };
    let wanted = frame.ledgers(status.chain_id.iter().chain(&backup.abandoned_chains));
    let Some(job) = jobs.get_opt(&name).await? else {
        return create(&context.client, &wanted).await.map(|_| None);
    };
    if !job.annotations().contains_key(SEARCHES) {
        return Ok(Some(failed(backup, &format!("Job {name} has another owner; delete it"))));
    }
    if job.metadata.deletion_timestamp.is_some() {
        return Ok(None);
    }
    let inputs = |job: &Job| job.annotations().get(SEARCHES).cloned();
    if !is_owned(&job, cluster) || frame.is_outdated(&job) || inputs(&job) != inputs(&wanted) {
        return remove(jobs, &job).await.map(|()| None);
    }
    let pods: Api<Pod> = Api::namespaced(context.client.clone(), namespace);
    let pods = pods.list(&ListParams::default().labels(&format!("{JOB}={name}"))).await?.items;
    let finding = match run(&job, &pods) {
        Run::Succeeded(result) => judge(cluster, backup, status, &result),
        Run::Failed(why) => failed(backup, &why),
        Run::Active => {
            let why = hindrance(&context.client, namespace, &job, &pods).await;
            return Ok(why.map(|why| failed(backup, &why)));
        }
    };
    let interval = match (status.bootstrapped, finding.1 == FAILED) {
        (false, true) => SignedDuration::from_secs(30),
        (false, false) | (true, true) => SignedDuration::from_mins(5),
        (true, false) => SignedDuration::from_hours(1),
    };
    let ended = end(&job, "Complete").or_else(|| end(&job, "Failed"));
    let ended = ended.and_then(|condition| condition.last_transition_time.as_ref());
    let is_stale = ended.is_some_and(|ended| Timestamp::now().duration_since(ended.0) > interval);
    if is_stale || finding.0 == "False" {
        remove(jobs, &job).await?;
    }
    Ok(Some(finding))
}
