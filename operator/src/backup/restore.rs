//! The birth of a chain that continues an old one: `spec.bootstrap.recovery`.
//!
//! The rule: the genesis is made only when *every* validator has all records, replayed up to the
//! same checkpoint that a quorum of the old chain signed. The chain id comes from the spec or from
//! the CretoBackup, never from the bucket, and no single node is believed. The new chain has an id
//! of its own, so that it is never taken for the old one, should that be alive. What the nodes have
//! counts only once the Job for the backup and the point in the spec ended well.

use super::{
    access::{Closed, control_key, create, made_key},
    jobs::{self, Frame, RESTORES, Source},
    progress::{self, Run},
    runs::{JOB, hindrance, remove, run, terminated},
    watch,
};
use crate::{
    clock::now_ms,
    cluster::{
        observe::Observation,
        plan::{Plan, Restore, Stage, Step},
        validate::{Cluster, control_address},
        view::Report,
    },
    context::Context,
    quantity::thousandths,
    resources::parts::owner,
};
use cretoai_control::{
    archive::{ArchiveClient, Restored},
    bootstrap::agreed_origin,
    client::ControlError,
    keys::SecretKey,
};
use cretoai_crds::{CretoBackup, Destination, Recovery};
use cretoai_types::{Hash, NotAHash, Origin};
use futures::future::join_all;
use k8s_openapi::{
    api::{batch::v1::Job, core::v1::Pod},
    jiff::Timestamp,
};
use kube::{Api, ResourceExt, api::ListParams};
use std::time::Duration;

/// How long a Job that failed stays before another one is made.
const AGAIN: Duration = Duration::from_secs(60);

/// The backup that is restored.
struct Target {
    /// The arguments that name the backup, and the point in it.
    what: Vec<String>,
    chain_id: Hash,
    destination: Destination,
}

/// Why the birth of the chain waits.
#[derive(Debug, thiserror::Error)]
pub(super) enum Waits {
    /// The API server did not do what was asked.
    #[error("the API server said: {0}")]
    Api(#[from] kube::Error),
    /// A node, or the key that speaks to it, cannot be used.
    #[error(transparent)]
    Closed(#[from] Closed),
    /// A node does not take the records.
    #[error("{pod}: {source}")]
    Node {
        /// Its pod.
        pod: String,
        /// The answer.
        source: ControlError,
    },
    /// A payload of the old chain could execute again.
    #[error(
        "all nodes have it; waits {0} s more, until no payload of the old chain can execute again"
    )]
    Payloads(u64),
    /// The nodes take the records from the Job.
    #[error("the slowest node has {sequence} sequences; see `kubectl logs job/{job}`")]
    Records {
        /// The least sequence of a node.
        sequence: u64,
        /// The name of the Job.
        job: String,
    },
    /// The Job cannot, or its pod does not begin. It is tried again.
    #[error("Job {job}: {why}")]
    Job {
        /// The name of the Job.
        job: String,
        /// Its own words, or those of Kubernetes.
        why: String,
    },
    /// The Job failed. Another one is created after a delay.
    #[error("Job {job} failed: {why}")]
    Failed {
        /// The name of the Job.
        job: String,
        /// Its termination message.
        why: String,
    },
    /// The spec names no bucket.
    #[error("neither spec.bootstrap.recovery.destination nor spec.backup says where the backup is")]
    NoDestination,
    /// The CretoBackup is not in the spec's destination, and does not record its own.
    #[error("the backup is in {0}; set spec.bootstrap.recovery.destination to that location")]
    Elsewhere(String),
    /// The spec names no backup.
    #[error("spec.bootstrap.recovery names no backup")]
    NoBackup,
    /// The spec or the CretoBackup names no chain.
    #[error("the chain id: {0}")]
    ChainId(#[from] NotAHash),
    /// The volumes cannot hold the backup.
    #[error(
        "the backup needs at least {needed} on each volume, and spec.storage.size is {size}; raise \
         it, or set spec.storage.records to restore only the newest records"
    )]
    TooSmall {
        /// The size of the records.
        needed: String,
        /// The size of a volume.
        size: String,
    },
    /// Only a verified backup is restored.
    #[error("CretoBackup {0} is not there, or was not verified")]
    Unverified(String),
}

/// If the chain is to continue an old one, its birth waits until all nodes have that one's records,
/// and the genesis names them.
pub async fn complete(context: &Context, seen: &Observation, plan: &mut Plan) {
    let cluster = &seen.view.cluster;
    let Some(bootstrap) = &cluster.spec.bootstrap else { return };
    let mut origin = None;
    for step in &mut plan.steps {
        let Step::CreateGenesis(genesis) = step else { continue };
        let found = find(context, seen, &bootstrap.recovery).await;
        origin = Some(found.map(|(found, rollback)| {
            plan.rollback = rollback;
            // The genesis was planned before its nodes were asked.
            genesis.created_ms = genesis.created_ms.max(found.time_ms);
            genesis.origin = Some(found);
        }));
    }
    if let Some(Err(waits)) = origin {
        plan.steps.retain(|step| !matches!(step, Step::CreateGenesis(_)));
        plan.restore = Some(match waits {
            Waits::Records { sequence: 0, .. } => Restore::Starting,
            Waits::Records { .. } | Waits::Payloads(_) => Restore::Running,
            Waits::Api(_) | Waits::Closed(_) | Waits::Node { .. } | Waits::Job { .. } => {
                Restore::Hindered
            }
            _ => Restore::Failed,
        });
        plan.stage = Stage::Unborn(format!("restores the old chain: {waits}"));
    }
}

/// The end of the old chain, once all nodes have it, and a warning if that is a rollback.
async fn find(
    context: &Context,
    seen: &Observation,
    recovery: &Recovery,
) -> Result<(Origin, Option<String>), Waits> {
    let cluster = &seen.view.cluster;
    let target = target(context, cluster, recovery).await?;
    let nodes = nodes(seen);
    let control = control_key(&context.client, cluster).await??;
    let mut archives = Vec::new();
    for node in &nodes {
        archives.push(ArchiveClient::new(control.clone(), node.address, node.fingerprint()?));
    }
    let asked = archives.iter().map(|archive| async { archive.restored().await.ok() });
    let answers = join_all(asked).await;
    let (image, chain_id) = (watch::image(context, cluster), target.chain_id.to_string());
    let frame = Frame {
        cluster,
        settings: &context.settings,
        destination: &target.destination,
        image: &image,
        chain_id: &chain_id,
        name: &cluster.names.cluster,
        owner: owner(cluster),
    };
    let name = jobs::restore_name(&cluster.names.cluster);
    let (ran, why) = present(context, &frame, &name, &target.what).await?;
    if let Some(origin) = agreed(ran.as_ref(), &answers, target.chain_id) {
        return match origin.time_ms.saturating_sub(now_ms()) {
            0 => Ok((origin, rollback(ran.as_ref()))),
            left => Err(Waits::Payloads(left.div_ceil(1000))),
        };
    }
    let Some(seed) = made_key(&context.client, &frame, &name).await? else {
        let why = format!("Secret {name} is not of this CretoCluster; delete it, if it stays");
        return Err(Waits::Job { job: name, why });
    };
    let writer = SecretKey::from_seed(&seed).map_err(Closed::from)?.public_key().fingerprint();
    for (node, archive) in nodes.iter().zip(&archives) {
        let opened = archive.open_restore(writer, target.chain_id).await;
        opened.map_err(|source| Waits::Node { pod: node.pod.clone(), source })?;
    }
    if !create(&context.client, &frame.restore(&target.what, &nodes)).await? {
        again(context, cluster, &name).await?;
    }
    if let Some(Run::Failed(why)) = ran {
        return Err(Waits::Failed { job: name, why });
    }
    let at = answers.iter().map(|answer| answer.as_ref().map_or(0, |it| it.sequence)).min();
    Err(match why {
        Some(why) => Waits::Job { job: name, why },
        None => Waits::Records { sequence: at.unwrap_or_default(), job: name },
    })
}

/// A warning if the Job found a newer backup of this cluster than the one that it restored.
fn rollback(ran: Option<&Run>) -> Option<String> {
    let Some(Run::Succeeded(result)) = ran else { return None };
    let result: serde_json::Value = serde_json::from_str(result).ok()?;
    Some(format!(
        "spec.bootstrap rolled this cluster back: it has the newer {}; to keep those payloads, \
         stop the clients and restore that backup instead",
        result.get("newerBackup")?.as_str()?
    ))
}

/// How the Job is that restores `what`, and why its newest pod failed or does not begin. A Job that
/// restores something else or from another place, because the spec was changed since, is removed.
/// One that restores nothing is somebody else's.
pub(super) async fn present(
    context: &Context,
    frame: &Frame<'_>,
    name: &str,
    what: &[String],
) -> Result<(Option<Run>, Option<String>), Waits> {
    let namespace = &frame.cluster.names.namespace;
    let jobs: Api<Job> = Api::namespaced(context.client.clone(), namespace);
    let Some(job) = jobs.get_opt(name).await? else { return Ok((None, None)) };
    if !job.annotations().contains_key(RESTORES) {
        let why = "it exists but does not belong to this CretoCluster; delete or rename it";
        return Err(Waits::Job { job: name.to_owned(), why: why.to_owned() });
    }
    if job.annotations().get(RESTORES) != Some(&frame.restores(what)) {
        remove(&jobs, &job).await?;
        return Ok((None, None));
    }
    let pods: Api<Pod> = Api::namespaced(context.client.clone(), namespace);
    let of_job = ListParams::default().labels(&format!("{JOB}={name}"));
    let pods = pods.list(&of_job).await?.items;
    // Another pod may have taken the place of one that failed, and restore for hours.
    let is_at_work = |pod: &Pod| {
        let phase = pod.status.as_ref().and_then(|status| status.phase.as_deref());
        phase == Some("Running") && terminated(pod).is_none()
    };
    let failed = pods.iter().filter_map(terminated).rfind(|(code, _)| *code != 0);
    let failed = failed.filter(|_| !pods.iter().any(is_at_work));
    let hindrance = hindrance(&context.client, namespace, &job, &pods).await;
    let why = hindrance.or(failed.map(|(_, why)| why));
    Ok((Some(run(&job, &pods)), why))
}

/// Makes room for another Job some time after one failed.
async fn again(context: &Context, cluster: &Cluster, name: &str) -> Result<(), kube::Error> {
    let jobs: Api<Job> = Api::namespaced(context.client.clone(), &cluster.names.namespace);
    let Some(job) = jobs.get_opt(name).await? else { return Ok(()) };
    let conditions = job.status.iter().flat_map(|status| status.conditions.iter().flatten());
    let ended = conditions
        .filter(|condition| condition.status == "True")
        .filter(|condition| condition.type_ == "Failed" || condition.type_ == "Complete")
        .find_map(|condition| condition.last_transition_time.as_ref().map(|time| time.0));
    let now = Timestamp::now();
    let old = |ended| now.duration_since(ended).unsigned_abs() > AGAIN;
    if ended.is_some_and(old) {
        remove(&jobs, &job).await?;
    }
    Ok(())
}

/// Every validator to be. The genesis is planned only when all of them were attested.
fn nodes(seen: &Observation) -> Vec<Source> {
    let attested = seen.view.reports.iter().filter_map(|(ordinal, report)| {
        let Report::Attested(attested) = report else { return None };
        let pod = seen.view.pods.get(ordinal)?;
        Some(Source {
            pod: pod.name.clone(),
            address: control_address(pod.ip?),
            key: attested.key.fingerprint().to_string(),
        })
    });
    attested.collect()
}

/// The end of the old chain, if the Job for it ended well, every node has it and all have the same.
fn agreed(ran: Option<&Run>, answers: &[Option<Restored>], chain_id: Hash) -> Option<Origin> {
    matches!(ran, Some(Run::Succeeded(_))).then_some(())?;
    agreed_origin(answers, chain_id)
}

/// Refuses volumes that are smaller than a whole backup. The Job checks the size of a partial one.
fn check_size(cluster: &Cluster, recovery: &Recovery, needed: Option<i64>) -> Result<(), Waits> {
    let storage = &cluster.spec.storage;
    let is_whole =
        storage.records.is_none() && recovery.sequence.is_none() && recovery.time.is_none();
    let size = thousandths(&storage.size).and_then(|size| i64::try_from(size / 1000).ok());
    match needed.zip(size).filter(|(needed, size)| is_whole && needed > size) {
        Some((needed, _)) => {
            Err(Waits::TooSmall { needed: progress::bytes(needed), size: storage.size.clone() })
        }
        None => Ok(()),
    }
}

async fn target(
    context: &Context,
    cluster: &Cluster,
    recovery: &Recovery,
) -> Result<Target, Waits> {
    let own = cluster.spec.backup.as_ref().map(|backup| &backup.destination);
    let named = recovery.destination.clone();
    let mut what = Vec::new();
    what.extend(recovery.sequence.map(|sequence| format!("--sequence={sequence}")));
    what.extend(recovery.time.as_ref().map(|time| format!("--time={}", time.0)));
    if let (Some(id), Some(chain_id)) = (&recovery.id, &recovery.chain_id) {
        let destination = named.or_else(|| own.cloned()).ok_or(Waits::NoDestination)?;
        what.extend(recovery.chain_hash.iter().map(|hash| format!("--chain-hash={hash}")));
        what.push(id.clone());
        return Ok(Target { what, chain_id: chain_id.parse()?, destination });
    }
    let name = recovery.backup.as_deref().ok_or(Waits::NoBackup)?;
    let backups: Api<CretoBackup> =
        Api::namespaced(context.client.clone(), &cluster.names.namespace);
    let backup = backups.get_opt(name).await?;
    let status = backup.and_then(|backup| backup.status).unwrap_or_default();
    let destination = named.or_else(|| status.source(own));
    check_size(cluster, recovery, status.restore_bytes)?;
    match (status.id, status.chain_id, status.chain_hash, status.verified_at) {
        (Some(id), Some(chain_id), chain_hash, Some(_)) => {
            let destination = destination.ok_or_else(|| match status.place {
                Some(place) => Waits::Elsewhere(place),
                None => Waits::NoDestination,
            })?;
            what.extend(chain_hash.map(|hash| format!("--chain-hash={hash}")));
            what.push(id);
            Ok(Target { what, chain_id: chain_id.parse()?, destination })
        }
        _ => Err(Waits::Unverified(name.to_owned())),
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use cretoai_control::api::encode_base64;
    use cretoai_types::{
        CheckpointCertificate, CheckpointState, Epoch, REMEMBERED_MS, Sequence, encode,
    };

    fn answer(sequence: u64, complete: bool) -> Option<Restored> {
        let state = CheckpointState {
            epoch: Epoch(0),
            sequence: Sequence(sequence),
            chain_hash: Hash([3; 32]),
            tips: Vec::new(),
            root: Hash::ZERO,
            successor: None,
        };
        let certificate = CheckpointCertificate { state, signatures: Vec::new() };
        Some(Restored {
            chain_id: Hash([1; 32]).to_string(),
            sequence,
            chain_hash: Hash([3; 32]).to_string(),
            time_ms: 5,
            checkpoint: complete.then(|| encode_base64(&encode(&certificate))),
        })
    }

    #[test]
    fn a_chain_is_born_again_only_when_every_node_has_all_of_it() {
        let ended = Run::Succeeded(String::new());
        let agreed = |answers: &[_], chain| agreed(Some(&ended), answers, chain);
        let chain = Hash([1; 32]);
        let origin = agreed(&[answer(9, true), answer(9, true)], chain).unwrap();
        assert_eq!((origin.sequence(), origin.time_ms), (Sequence(9), 5 + REMEMBERED_MS));
        let odd = answer(9, true).map(|answer| Restored { time_ms: u64::MAX, ..answer });
        assert_eq!(agreed(std::slice::from_ref(&odd), chain).unwrap().time_ms, u64::MAX);
        for other in [None, answer(9, false), answer(8, true), odd] {
            assert_eq!(agreed(&[answer(9, true), other], chain), None);
        }
        assert_eq!(agreed(&[answer(9, true)], Hash([2; 32])), None);
        assert_eq!(agreed(&[], chain), None);
    }

    #[test]
    fn newer_backup_in_the_result_of_the_job_is_a_warning() {
        let warning = |result: &str| rollback(Some(&Run::Succeeded(result.into())));
        assert!(warning(r#"{"newerBackup":"backup friday"}"#).unwrap().contains("backup friday"));
        assert_eq!((warning(r#"{"newerBackup":null}"#), warning("{}")), (None, None));
    }

    #[test]
    fn whole_backup_that_exceeds_the_volume_is_refused() {
        let check = |storage: serde_json::Value, needed: i64| {
            let spec = serde_json::json!({ "replicas": 4, "storage": storage });
            check_size(&crate::testing::cluster(spec), &Recovery::default(), Some(needed))
        };
        let small = serde_json::json!({ "size": "2Gi" });
        check(small.clone(), 2 << 30).unwrap();
        assert!(matches!(check(small, 3 << 30), Err(Waits::TooSmall { .. })));
        let pruning = serde_json::json!({ "size": "2Gi", "records": { "maxAgeHours": 24 } });
        check(pruning, 3 << 30).unwrap();
    }

    #[test]
    fn what_another_job_restored_does_not_count() {
        // The nodes may have a whole backup from before the spec named a point in it.
        for ran in [None, Some(Run::Active), Some(Run::Failed("empty volume".into()))] {
            assert_eq!(agreed(ran.as_ref(), &[answer(9, true)], Hash([1; 32])), None, "{ran:?}");
        }
    }
}
