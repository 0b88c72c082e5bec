//! Plans the bootstrap of a chain that continues an old one from a backup:
//! `spec.bootstrap.recovery`.
//!
//! When a plan would create the genesis (the new chain's first document), the reconcile first runs
//! a Job that writes the old records into every node. [`gate_genesis`] withholds the genesis until
//! that is complete, and then records the end of the old chain in it as its origin.
//!
//! A restore takes these stages, over several reconciles:
//!
//! 1. `target` resolves the spec to a backup, a point in it, and its bucket (the destination).
//! 2. The Job gets a key of its own, and the nodes are told to accept records from that key.
//! 3. The Job runs. If it ends and the nodes still lack records, it is deleted and created again.
//! 4. All nodes report the same end of the old chain.
//! 5. The operator waits until the old chain's payloads (the clients' writes) have expired, so that
//!    none can be submitted again and execute twice. Then the genesis is created.
//!
//! A validator is a node that votes, a sequence is a record's number, and a checkpoint is the state
//! after a sequence, signed by a quorum of the validators. A short restore (`newestMb`) restores
//! only the newest records. A history reader, a separate Deployment, then serves the older ones
//! from the bucket.
//!
//! Invariant: the genesis is created only when *every* validator has all records, replayed up to
//! the same checkpoint that a quorum of the old chain signed. The chain id comes from the spec or
//! from the CretoBackup, never from the bucket, and no single node is trusted. The new chain has an
//! id of its own, so that it is never mistaken for the old one, should that be alive. What the
//! nodes have counts only once the Job for the backup and the point in the spec has succeeded.

use super::{Plan, Restore, RestoreWarning, Stage, Step, WarningKind};
use crate::{
    cluster::{snapshot::RestoreSnapshot, view::ClusterView},
    failure::Failure,
    job::{ObservedJob, Run},
    resources::backup::{
        environment::UNTESTED,
        jobs::{JobBuilder, RESTORES, restore_name},
    },
    spec::{Cluster, Settings},
};
use cretoai_control::{
    archive::Restored,
    bootstrap::{agreed_origin, genesis_protocol},
    client::ControlError,
    forecast,
    keys::{KeyError, SecretKey},
};
use cretoai_crds::{Destination, Recovery, quantity::thousandths};
use cretoai_types::{Hash, NotAHash, Origin};
use k8s_openapi::api::{batch::v1::Job, core::v1::Secret};
use std::time::Duration;

/// How long a finished Job stays before it is retried.
const RETRY_DELAY: Duration = Duration::from_secs(60);
/// The codes of a Job's warnings that mean no rollback, that is, no unintended loss of records.
///
/// A tail is the final records after the old chain's last checkpoint, which a person submits again.
/// The nodes themselves report a tail that is still pending. A Job that could not search for
/// holes has read all restored records by its end, and names a late start with another code.
const HARMLESS_WARNINGS: [&str; 8] = [
    "abandoned_chain",
    "copied_chain",
    "omitted_records",
    "tail_inherited",
    "tail_of_ancestor",
    "tail_pending",
    "unchecked_records",
    "unrelated_chain",
];

/// The end of the old chain, the new chain's protocol version, and a warning if the restore leaves
/// something out.
pub(crate) type Complete = (Origin, u32, Option<RestoreWarning>);

/// One write that advances a restore.
pub(crate) enum RestoreStep {
    /// Creates the Secret with the seed, the 32 bytes from which the Job's signing key is derived.
    CreateKey(Box<Secret>),
    /// Lets the Job's key write the old chain into every node.
    Authorize {
        writer: Hash,
        chain_id: Hash,
    },
    CreateJob(Box<Job>),
    DeleteJob(Box<Job>),
    /// Suspends a Job whose work has ended, and which only injected sidecars keep active.
    StopSidecars(Box<ObservedJob>),
}

/// The backup that is restored.
pub(crate) struct Target {
    /// The arguments that name the backup, and the point in it.
    args: Vec<String>,
    chain_id: Hash,
    destination: Destination,
}

/// Why the bootstrap waits.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RestoreWait {
    /// A request to the API server failed.
    #[error("{}", Failure::of_request(.0))]
    Api(#[from] kube::Error),
    #[error("Secret {0} with the control key is not usable")]
    ControlKey(String),
    #[error(transparent)]
    Key(#[from] KeyError),
    /// A node does not accept the records.
    #[error("{pod}: {source}")]
    Node { pod: String, source: ControlError },
    /// A payload of the old chain could execute again.
    #[error(
        "all nodes have it; waits {0} s more, until no payload of the old chain can execute again"
    )]
    Payloads(u64),
    /// The nodes are receiving the records from the Job.
    #[error("the slowest node has {sequence} sequences; see `kubectl logs job/{job}`")]
    Records { sequence: u64, job: String },
    /// The Job is blocked, or one of its pods failed. It is retried.
    #[error("Job {job}: {failure}")]
    Job { job: String, failure: Failure },
    /// The Job failed. Another one is created after a delay.
    #[error("Job {job} failed: {reason}")]
    Failed { job: String, reason: String },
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
    TooSmall { needed: String, size: String },
    /// Nothing would serve the records that a short restore leaves in the bucket.
    #[error(
        "spec.bootstrap.recovery.newestMb needs a history reader for the older records; set \
         spec.backup.continuous.history, with the backup's location as the destination"
    )]
    NoReader,
    /// Only a verified backup is restored.
    #[error("CretoBackup {0} is not there, or was not verified")]
    Unverified(String),
}

/// Returns the restore that has to complete before the genesis in `plan` is created, if there is
/// one.
pub(crate) fn pending<'a>(cluster: &'a Cluster, plan: &Plan) -> Option<&'a Recovery> {
    plan.steps.iter().find(|step| matches!(step, Step::CreateGenesis(_)))?;
    Some(&cluster.spec.bootstrap.as_ref()?.recovery)
}

/// Returns a plan whose genesis continues the old chain, or one that withholds the genesis.
pub(crate) fn gate_genesis(plan: Plan, result: Result<Complete, RestoreWait>) -> Plan {
    let Plan { mut assessment, mut steps } = plan;
    match result {
        Ok((origin, protocol, warning)) => {
            assessment.restore_warning = warning;
            for step in &mut steps {
                let Step::CreateGenesis(genesis) = step else { continue };
                // The genesis was planned before its nodes were polled, so its time may precede the
                // origin's. The new chain must not start before that.
                genesis.created_ms = genesis.created_ms.max(origin.time_ms);
                genesis.origin = Some(origin.clone());
                genesis.protocol = protocol;
            }
        }
        Err(waits) => {
            steps.retain(|step| !matches!(step, Step::CreateGenesis(_)));
            assessment.restore = Some(match waits {
                RestoreWait::Records { sequence: 0, .. } => Restore::Starting,
                RestoreWait::Records { .. } | RestoreWait::Payloads(_) => Restore::Running,
                RestoreWait::Api(_)
                | RestoreWait::ControlKey(_)
                | RestoreWait::Key(_)
                | RestoreWait::Node { .. }
                | RestoreWait::Job { .. } => Restore::Blocked,
                _ => Restore::Failed,
            });

            let message = format!("restores the old chain: {waits}");
            let reason = match &waits {
                RestoreWait::Api(error) => Failure::of_request(error).reason,
                RestoreWait::Job { failure, .. } => failure.reason,
                _ => None,
            };
            assessment.stage = Stage::Bootstrapping(message.clone());
            assessment.bootstrap_rejection = Failure { message, reason }.rejection();
        }
    }
    Plan { assessment, steps }
}

/// Returns the next steps of the restore, and its state if they succeed.
pub(crate) fn plan(
    cluster: &Cluster,
    settings: &Settings,
    target: &Target,
    snapshot: &RestoreSnapshot,
) -> (Vec<RestoreStep>, Result<Complete, RestoreWait>) {
    let chain_id = target.chain_id.to_string();
    let mut steps = Vec::new();
    let builder = JobBuilder::new(cluster, settings, &target.destination, &chain_id);
    let result = advance(&builder, target, snapshot, &mut steps);
    (steps, result)
}

/// Adds the next steps to `steps`, and returns the completed restore or the reason to wait.
///
/// A Job for another backup is deleted, and so is one of an outdated template (revision) that has
/// not started. While the nodes lack records, the Job gets a key that they authorize, and a
/// finished Job is retried after a delay.
fn advance(
    builder: &JobBuilder<'_>,
    target: &Target,
    snapshot: &RestoreSnapshot,
    steps: &mut Vec<RestoreStep>,
) -> Result<Complete, RestoreWait> {
    let job = restore_name(builder.name);
    let live = snapshot.job.as_ref();
    let now = snapshot.now;
    // The progress is that of the slowest node. One that does not respond counts as 0.
    let sequences = snapshot
        .responses
        .iter()
        .map(|response| response.as_ref().map_or(0, |restored| restored.sequence));
    let sequence = sequences.min().unwrap_or_default();

    if let Some(live) = live {
        // The operator's own Job has this annotation, which says what it restores.
        let Some(restores) = live.annotation(RESTORES) else {
            let message = "it exists but does not belong to this CretoCluster; delete or rename it";
            return Err(RestoreWait::Job { job, failure: message.to_owned().into() });
        };
        let is_for_other_backup = *restores != builder.restores(&target.args);
        if is_for_other_backup || live.is_outdated(&builder.revision()) {
            steps.push(RestoreStep::DeleteJob(Box::new(live.job.clone())));
            return Err(RestoreWait::Records { sequence, job });
        }
        // `stop_sidecars` returns a patch if only sidecars keep the Job active.
        if live.stop_sidecars().is_some() {
            steps.push(RestoreStep::StopSidecars(Box::new(live.clone())));
        }
    }

    let run = live.map(|live| &live.run);
    if let Some(origin) = agreed(run, &snapshot.responses, target.chain_id) {
        // From `origin.time_ms` on, no payload of the old chain can execute again in the new one.
        return match origin.time_ms.saturating_sub(now.as_millisecond().unsigned_abs()) {
            0 => {
                let warning = live.and_then(|live| with_untested_write(warning(run), &live.job));
                Ok((origin, genesis_protocol(&snapshot.responses), warning))
            }
            remaining_ms => Err(RestoreWait::Payloads(remaining_ms.div_ceil(1000))),
        };
    }

    // The Job's key comes from its Secret, or from fresh entropy if there is no Secret yet.
    let Some(seed) = snapshot.key.as_ref().map_or(Some(snapshot.entropy), |key| builder.seed(key))
    else {
        let message = format!("Secret {job} is not of this CretoCluster; delete it, if it stays");
        return Err(RestoreWait::Job { job, failure: message.into() });
    };
    if snapshot.key.is_none() {
        steps.push(RestoreStep::CreateKey(Box::new(builder.key(&job, &seed))));
    }
    let writer = SecretKey::from_seed(&seed)?.public_key().fingerprint();
    steps.push(RestoreStep::Authorize { writer, chain_id: target.chain_id });

    let Some(live) = live else {
        let nodes = Vec::from_iter(snapshot.nodes.iter().map(|(node, _)| node.clone()));
        steps.push(RestoreStep::CreateJob(Box::new(builder.restore(&target.args, &nodes))));
        return Err(RestoreWait::Records { sequence, job });
    };
    if live.finished_at.is_some_and(|at| now.duration_since(at).unsigned_abs() > RETRY_DELAY) {
        steps.push(RestoreStep::DeleteJob(Box::new(live.job.clone())));
    }

    let failure = live.blocker.clone().or_else(|| live.last_failure().map(Failure::from));
    Err(match (&live.run, failure) {
        (Run::Failed(reason), _) => RestoreWait::Failed { job, reason: reason.clone() },
        (_, Some(failure)) => RestoreWait::Job { job, failure },
        (_, None) => RestoreWait::Records { sequence, job },
    })
}

/// Returns a warning if the Job found a newer backup of this cluster than the one that it restored,
/// or had to leave records out.
fn warning(run: Option<&Run>) -> Option<RestoreWarning> {
    let Some(Run::Succeeded(result)) = run else { return None };
    let result: serde_json::Value = serde_json::from_str(result).ok()?;
    let newer = result["newerBackup"].as_str().map(|newer| {
        format!(
            "spec.bootstrap rolled this cluster back: it has the newer {newer}; to keep those \
             payloads, stop the clients and restore that backup instead"
        )
    });

    // `codes` keeps the warnings that are not harmless. A result without a list of codes is never
    // harmless.
    let codes = result["warningCodes"].as_array().map(|codes| {
        let codes = codes.iter().filter_map(serde_json::Value::as_str);
        Vec::from_iter(codes.filter(|code| !HARMLESS_WARNINGS.contains(code)))
    });
    let is_harmless = newer.is_none() && codes.as_ref().is_some_and(Vec::is_empty);
    let omitted = if is_harmless { None } else { result["warning"].as_str().map(str::to_owned) };

    // `only_copy` means that a short restore left the older records in the bucket alone. That and
    // a failed test write lose no record. Every other code, and a newer backup, is a rollback.
    let codes = codes.unwrap_or_default();
    let kind = if newer.is_some() {
        WarningKind::RolledBack
    } else if codes == ["only_copy"] {
        WarningKind::Short
    } else if codes.into_iter().filter(|code| *code != "only_copy").eq(["destination_unwritable"]) {
        WarningKind::Unwritable
    } else {
        WarningKind::RolledBack
    };

    let message = newer.into_iter().chain(omitted).reduce(|all, next| format!("{all}; {next}"))?;
    Some(RestoreWarning { message, kind })
}

/// Adds to `warning` that the Job has tested no write to the destination, if that is so. Whoever
/// restores through a manifest sees neither the plugin's warning nor the Job's log.
///
/// The Job normally tests that the new cluster can write its own backups. If it cannot make that
/// test, its variable `UNTESTED` holds the reason.
fn with_untested_write(warning: Option<RestoreWarning>, job: &Job) -> Option<RestoreWarning> {
    let pod = job.spec.iter().filter_map(|spec| spec.template.spec.as_ref());
    let containers = pod.flat_map(|pod| &pod.containers);
    let mut variables = containers.flat_map(|container| container.env.iter().flatten());
    let reason = variables
        .find(|variable| variable.name == UNTESTED)
        .and_then(|variable| variable.value.as_ref());
    let Some(reason) = reason else { return warning };

    let message = format!(
        "the restore has tested no write to the destination, because {reason}; check that a backup \
         succeeds"
    );
    Some(match warning {
        Some(other) => RestoreWarning { message: format!("{}; {message}", other.message), ..other },
        None => RestoreWarning { message, kind: WarningKind::Untested },
    })
}

/// Returns the end of the old chain, if the Job succeeded and all nodes report the same one.
fn agreed(run: Option<&Run>, responses: &[Option<Restored>], chain_id: Hash) -> Option<Origin> {
    let Some(Run::Succeeded(_)) = run else { return None };
    agreed_origin(responses, chain_id)
}

/// Refuses volumes that are smaller than a whole backup. The Job checks the size of a partial one.
fn check_size(
    cluster: &Cluster,
    recovery: &Recovery,
    needed: Option<i64>,
) -> Result<(), RestoreWait> {
    let storage = &cluster.spec.storage;
    let is_whole = storage.records.is_none()
        && recovery.newest_mb.is_none()
        && recovery.sequence.is_none()
        && recovery.time.is_none();
    let size = thousandths(&storage.size).and_then(|size| i64::try_from(size / 1000).ok());
    match needed.zip(size).filter(|(needed, size)| is_whole && needed > size) {
        Some((needed, _)) => {
            let needed = forecast::size(needed.unsigned_abs());
            Err(RestoreWait::TooSmall { needed, size: storage.size.clone() })
        }
        None => Ok(()),
    }
}

/// Resolves the backup that `recovery` names, and checks that this cluster can restore it.
pub(crate) fn target(view: &ClusterView, recovery: &Recovery) -> Result<Target, RestoreWait> {
    let target = locate(view, recovery)?;
    if recovery.newest_mb.is_some() && !view.cluster.spec.reads_history_from(&target.destination) {
        return Err(RestoreWait::NoReader);
    }
    Ok(target)
}

/// Finds the backup by its id and chain in the spec, or else through a verified CretoBackup.
fn locate(view: &ClusterView, recovery: &Recovery) -> Result<Target, RestoreWait> {
    let cluster = &view.cluster;
    let own_destination = cluster.spec.backup.as_ref().map(|backup| &backup.destination);
    let named_destination = recovery.destination.clone();

    let mut args = Vec::new();
    args.extend(recovery.sequence.map(|sequence| format!("--sequence={sequence}")));
    args.extend(recovery.time.as_ref().map(|time| format!("--time={}", time.0)));
    // `end` is where the bucket has to end in a planned move of the ledger.
    args.extend(recovery.end.as_ref().map(|end| format!("--end={end}")));

    if let (Some(id), Some(chain_id)) = (&recovery.id, &recovery.chain_id) {
        let destination = named_destination
            .or_else(|| own_destination.cloned())
            .ok_or(RestoreWait::NoDestination)?;
        args.extend(recovery.chain_hash.iter().map(|hash| format!("--chain-hash={hash}")));
        args.push(id.clone());
        return Ok(Target { args, chain_id: chain_id.parse()?, destination });
    }

    let name = recovery.backup.as_deref().ok_or(RestoreWait::NoBackup)?;
    // A CretoBackup that does not exist gets an empty status, and so is reported as unverified.
    let status = view.recovery_backup.clone().unwrap_or_default();
    let destination = named_destination.or_else(|| status.source(own_destination));
    check_size(cluster, recovery, status.restore_bytes)?;
    match (status.id, status.chain_id, status.chain_hash, status.verified_at) {
        (Some(id), Some(chain_id), chain_hash, Some(_)) => {
            // `place` names the backup's location, but lacks what is needed to access it.
            let destination = destination.ok_or_else(|| match status.place {
                Some(location) => RestoreWait::Elsewhere(location),
                None => RestoreWait::NoDestination,
            })?;
            args.extend(chain_hash.map(|hash| format!("--chain-hash={hash}")));
            args.push(id);
            Ok(Target { args, chain_id: chain_id.parse()?, destination })
        }
        _ => Err(RestoreWait::Unverified(name.to_owned())),
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use crate::{
        job::{JOB_NAME, ObservedJob},
        testing,
    };
    use cretoai_control::api::encode_base64;
    use cretoai_types::{
        CheckpointCertificate, CheckpointState, Epoch, REMEMBERED_MS, Sequence, encode,
    };
    use k8s_openapi::jiff::Timestamp;
    use serde_json::{Value, json};

    /// Returns the steps and the message for a Job after `edit`, whose pods' containers have these
    /// `states`.
    fn planned(edit: fn(&mut Job), states: &[Value]) -> (Vec<RestoreStep>, String) {
        let cluster = testing::cluster(crate::golden::plain());
        let settings = testing::settings();
        let builder = testing::builder(&cluster, &settings);
        let target = Target {
            args: vec!["id".into()],
            chain_id: Hash::ZERO,
            destination: builder.destination.clone(),
        };
        let mut job = builder.restore(&target.args, &[]);
        let now = Timestamp::UNIX_EPOCH;
        edit(&mut job);
        let pods = Vec::from_iter(states.iter().map(|state| {
            let status = json!({ "containerStatuses": [{ "name": "backup", "state": state }] });
            let pod =
                json!({ "metadata": { "labels": { JOB_NAME: "b-restore" } }, "status": status });
            serde_json::from_value(pod).unwrap()
        }));
        let job = Some(ObservedJob::new(job, &pods, now));
        let snapshot = RestoreSnapshot {
            now,
            entropy: [7; 32],
            nodes: vec![],
            responses: vec![],
            job,
            key: None,
        };

        let mut steps = Vec::new();
        let message = advance(&builder, &target, &snapshot, &mut steps).unwrap_err().to_string();
        (steps, message)
    }

    #[test]
    fn job_of_another_revision_is_replaced_only_if_it_has_not_started() {
        let outdated = |job: &mut Job| {
            let annotations = job.metadata.annotations.as_mut().unwrap();
            annotations.remove(crate::job::REVISION);
        };
        for (state, is_replaced) in [("waiting", true), ("running", false), ("terminated", false)] {
            let (steps, _) = planned(outdated, &[json!({ state: {} })]);
            assert_eq!(matches!(steps[0], RestoreStep::DeleteJob(_)), is_replaced, "{state}");
        }
    }

    #[test]
    fn job_gets_the_end_as_a_flag_and_the_other_options_as_variables() {
        let chain = Hash::ZERO.to_string();
        let end = format!("{}:9", Hash::ZERO);
        let recovery = json!({
            "id": "latest", "chainId": chain, "end": end, "newestMb": 256, "startAfterHidden": true,
        });
        let destination = json!({ "s3": { "bucket": "replica" } });
        let backup = json!({
            "destination": destination, "continuous": { "history": {} }, "abandonedChains": [chain],
        });
        let bootstrap = json!({ "recovery": recovery });
        let spec = json!({ "replicas": 4, "api": {}, "backup": backup, "bootstrap": bootstrap });
        let view = testing::World::new(spec).view();
        let settings = testing::settings();

        let target = target(&view, &serde_json::from_value(recovery).unwrap()).unwrap();
        let job = json!(testing::builder(&view.cluster, &settings).restore(&target.args, &[]));

        let container = &job["spec"]["template"]["spec"]["containers"][0];
        assert!(container["args"].as_array().unwrap().contains(&json!(format!("--end={end}"))));
        for (name, value) in [
            ("RESTORE_NEWEST", "256"),
            ("RESTORE_START_AFTER_HIDDEN", "true"),
            ("ABANDONED_CHAINS", &chain),
        ] {
            let variable = json!({ "name": format!("CRETO_{name}"), "value": value });
            assert!(container["env"].as_array().unwrap().contains(&variable), "{name}");
        }
    }

    #[test]
    fn job_tests_a_write_to_the_destination_of_the_cluster_unless_it_is_a_drill() {
        let destination_of =
            |bucket: &str| json!({ "s3": { "bucket": bucket, "credentialsSecret": bucket } });
        let source = serde_json::from_value(destination_of("old")).unwrap();
        let settings = testing::settings();

        for (own, expected) in [
            (None, json!([null, null])),
            (Some("old"), json!(["true", null])),
            (Some("new"), json!(["true", "new"])),
        ] {
            let backup = own.map(|bucket| json!({ "destination": destination_of(bucket) }));
            let cluster = testing::cluster(json!({ "replicas": 4, "backup": backup }));
            let job = json!(JobBuilder::new(&cluster, &settings, &source, "").restore(&[], &[]));
            let env = job["spec"]["template"]["spec"]["containers"][0]["env"].as_array().unwrap();
            let values = ["CRETO_RESTORE_TEST_WRITE", "CRETO_TO_CRETO_BACKUP_BUCKET"]
                .map(|name| Some(&env.iter().find(|set| set["name"] == name)?["value"]));
            assert_eq!(json!(values), expected);
        }
    }

    #[test]
    fn destination_with_another_service_account_is_reported_as_untested() {
        let destination_of =
            |name: &str| json!({ "s3": { "bucket": "chains" }, "serviceAccountName": name });
        let source = serde_json::from_value(destination_of("reader")).unwrap();
        let settings = testing::settings();
        let warn = |identity: &str, result: &str| {
            let backup = json!({ "destination": destination_of(identity) });
            let cluster = testing::cluster(json!({ "replicas": 4, "backup": backup }));
            let job = JobBuilder::new(&cluster, &settings, &source, "").restore(&[], &[]);
            with_untested_write(warning(Some(&Run::Succeeded(result.into()))), &job)
        };

        assert_eq!(warn("reader", "{}"), None);
        let alone = warn("writer", "{}").unwrap();
        assert!(alone.kind == WarningKind::Untested && alone.message.contains("ServiceAccount"));
        let both = warn("writer", r#"{"warning":"it starts late"}"#).unwrap();
        assert_eq!(both.kind, WarningKind::RolledBack, "a rollback keeps its reason");
        assert_eq!(both.message, format!("it starts late; {}", alone.message));
    }

    #[test]
    fn foreign_job_is_left_alone() {
        let (steps, message) = planned(|job| job.metadata.annotations = None, &[]);
        assert!(steps.is_empty() && message.contains("does not belong"), "{message}");
    }

    #[test]
    fn failed_pod_does_not_hide_that_the_next_one_restores() {
        let failed = |message: &str| json!({ "terminated": { "exitCode": 1, "message": message } });
        let message = |next| planned(|_| (), &[failed("connection reset"), next]).1;
        assert!(message(json!({ "running": {} })).contains("the slowest node"));
        assert!(message(failed("the bucket is empty")).ends_with("the bucket is empty"));
    }

    fn response(sequence: u64, complete: bool) -> Option<Restored> {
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
            protocol: 3,
        })
    }

    #[test]
    fn restored_chain_starts_with_protocol_4_only_if_every_node_reports_that_of_its_origin() {
        let of = |protocol| response(9, true).map(|response| Restored { protocol, ..response });
        let protocol = |responses: &[_]| {
            agreed_origin(responses, Hash([1; 32])).map(|_| genesis_protocol(responses))
        };
        assert_eq!(protocol(&[of(4), of(4)]), Some(4));
        assert_eq!(protocol(&[of(3), of(2)]), Some(3));
        assert_eq!(protocol(&[of(4), of(3)]), None);
        assert_eq!(protocol(&[of(2), of(4)]), None);
    }

    #[test]
    fn a_chain_is_born_again_only_when_every_node_has_all_of_it() {
        let ended = Run::Succeeded(String::new());
        let agreed = |responses: &[_], chain| agreed(Some(&ended), responses, chain);
        let chain = Hash([1; 32]);
        let origin = agreed(&[response(9, true), response(9, true)], chain).unwrap();
        assert_eq!((origin.sequence(), origin.time_ms), (Sequence(9), 5 + REMEMBERED_MS));
        let odd = response(9, true).map(|response| Restored { time_ms: u64::MAX, ..response });
        assert_eq!(agreed(std::slice::from_ref(&odd), chain).unwrap().time_ms, u64::MAX);
        for other in [None, response(9, false), response(8, true), odd] {
            assert_eq!(agreed(&[response(9, true), other], chain), None);
        }
        assert_eq!(agreed(&[response(9, true)], Hash([2; 32])), None);
        assert_eq!(agreed(&[], chain), None);
    }

    #[test]
    fn newer_backup_in_the_result_of_the_job_is_a_warning() {
        let warning = |result: &str| warning(Some(&Run::Succeeded(result.into())));
        let newer = warning(r#"{"newerBackup":"backup friday"}"#).unwrap();
        assert!(newer.kind == WarningKind::RolledBack && newer.message.contains("backup friday"));
        let late = warning(r#"{"warning":"it starts late"}"#).unwrap();
        assert_eq!((&*late.message, late.kind), ("it starts late", WarningKind::RolledBack));
        for (codes, kind) in
            [("", WarningKind::Short), (r#""missing_records","#, WarningKind::RolledBack)]
        {
            let result = format!(r#"{{"warning":"why","warningCodes":[{codes}"only_copy"]}}"#);
            assert_eq!(warning(&result).unwrap().kind, kind, "{result}");
        }
        for (code, kind) in
            [("only_copy", WarningKind::Unwritable), ("missing_records", WarningKind::RolledBack)]
        {
            let result =
                json!({ "warning": "why", "warningCodes": ["destination_unwritable", code] });
            assert_eq!(warning(&result.to_string()).unwrap().kind, kind, "{code}");
        }
        for (code, is_rollback) in
            [("tail_pending", false), ("unchecked_records", false), ("tail_unproved", true)]
        {
            let result = format!(r#"{{"warning":"why","warningCodes":["{code}"]}}"#);
            assert_eq!(warning(&result).is_some(), is_rollback, "{result}");
        }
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
        assert!(matches!(check(small, 3 << 30), Err(RestoreWait::TooSmall { .. })));
        let pruning = serde_json::json!({ "size": "2Gi", "records": { "maxAgeHours": 24 } });
        check(pruning, 3 << 30).unwrap();
    }

    #[test]
    fn what_another_job_restored_does_not_count() {
        // The nodes may have a whole backup from before the spec named a point in it.
        for run in [None, Some(Run::Active), Some(Run::Failed("empty volume".into()))] {
            assert_eq!(agreed(run.as_ref(), &[response(9, true)], Hash([1; 32])), None, "{run:?}");
        }
    }
}
