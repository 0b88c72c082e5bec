//! `kubectl creto check` and `repair`: verify and repair the archive, which is the copy of the
//! ledger in the backup bucket. Both run `cretoai-backup` in a temporary pod.
//!
//! The pod is a copy of one that the operator created for the same bucket, so it has that one's
//! image, credentials, keys, identity and placement. This machine needs no access to the bucket.
//!
//! The archiver is the Deployment that uploads new records continuously. A standby is a
//! CretoCluster without a chain that watches a replica of another region's bucket. It can be
//! checked, but not repaired. A decision is a step that a repair does not take by itself, such as
//! giving up lost records, so the user has to request it with a flag.

use super::{WriteOptions, bucket_access::temporary_pod, confirm};
use crate::{
    access::{Scope, limited},
    error::Error,
    snapshot::{CLUSTER, disputes_cutoff},
};
use cretoai_crds::{CretoCluster, StandbyStatus};
use k8s_openapi::api::{
    apps::v1::Deployment,
    batch::v1::Job,
    core::v1::{Container, PodTemplateSpec},
};
use kube::{ResourceExt, api::ListParams};
use serde_json::{Value, json};

/// The exit code with which `cretoai-backup` rejects its arguments.
const USAGE_ERROR: i32 = 2;
/// The labels by which Services, Jobs and the operator would mistake the copy for the original pod.
const IDENTIFYING_LABELS: [&str; 4] =
    ["app.kubernetes.io/component", "cretoai.io/backup", "job-name", "controller-uid"];

/// The arguments of `check`.
#[derive(clap::Args, Clone, Debug)]
pub struct Check {
    /// The CretoCluster.
    pub name: String,
    /// Only list the objects. The default downloads and replays all of them.
    #[arg(long)]
    pub quick: bool,
}

/// The arguments of `repair`.
#[derive(clap::Args, Clone, Debug)]
pub struct Repair {
    /// The CretoCluster.
    pub name: String,
    /// Show the plan, and do not follow it.
    #[arg(long, group = "mode")]
    pub dry_run: bool,
    /// Give up the records of a hole that a repair has named. Deletes nothing.
    #[arg(long, value_name = "FIRST-LAST", group = "mode", help_heading = "Decisions")]
    pub accept_loss: Option<String>,
    /// Give up the lost erasure order of this record. What only that order hid is served again.
    #[arg(long, value_name = "SEQUENCE", group = "mode", help_heading = "Decisions")]
    pub forget_order: Option<u64>,
    /// Remove a backup whose manifest cannot be read.
    #[arg(long, value_name = "ID", group = "mode", help_heading = "Decisions")]
    pub delete: Option<String>,
    /// Undo the expiry of the records that the bucket or its trash still has. Correct
    /// spec.backup.records first.
    #[arg(long, group = "mode", help_heading = "Decisions")]
    pub withdraw_cutoff: bool,
    /// Make the decision without a confirmation.
    #[arg(long, short, help_heading = "Decisions")]
    pub yes: bool,
}

impl Repair {
    /// Returns the subcommand of `cretoai-backup` and its argument, if a flag decides about damage
    /// that a repair cannot undo.
    fn decision(&self) -> Option<(&'static str, String)> {
        let decisions = [
            ("accept-loss", self.accept_loss.clone()),
            ("forget-order", self.forget_order.map(|sequence| sequence.to_string())),
            ("delete", self.delete.clone()),
        ];
        decisions.into_iter().find_map(|(command, argument)| Some((command, argument?)))
    }
}

/// Checks that the cluster's bucket holds the whole ledger.
pub async fn check(scope: &Scope, args: &Check) -> Result<(), Error> {
    let cluster = scope.cluster(&args.name).await?;
    if let Some(standby) = standby(&cluster) {
        return check_standby(scope, &cluster, standby, args.quick).await;
    }

    let arguments = ["check"].into_iter().chain(args.quick.then_some("--quick"));
    run(scope, &cluster, arguments.map(str::to_owned).collect()).await
}

/// Returns the standby status. A standby runs no chain, and watches a replica of another region's
/// bucket in order to take over from there.
fn standby(cluster: &CretoCluster) -> Option<&StandbyStatus> {
    cluster.status.as_ref()?.standby.as_ref()
}

/// Runs the standby's periodic check now. Unless `is_quick`, it then replays the chain that a
/// restore would select, which needs the backup key.
async fn check_standby(
    scope: &Scope,
    cluster: &CretoCluster,
    standby: &StandbyStatus,
    is_quick: bool,
) -> Result<(), Error> {
    let name = cluster.name_any();
    let template = template(scope, cluster).await?;

    let abandoned = cluster.spec.backup.iter().flat_map(|backup| &backup.abandoned_chains);
    // The first run repeats the standby's periodic search of the bucket for ledgers. It skips the
    // chains that the user has given up.
    let mut ledgers = vec!["ledgers".into(), "--check".into()];
    ledgers.push(format!("--cluster={}/{name}", scope.namespace));
    ledgers.extend(abandoned.map(|chain| format!("--except={chain}")));

    let lacks_key = standby.key_missing == Some(true);
    let replayable_chain = if lacks_key { None } else { standby.chain_id.as_ref() };
    let mut runs: Vec<Vec<String>> = vec![ledgers];
    if !is_quick && let Some(chain) = replayable_chain {
        runs.push(vec!["check".into(), "--read-only".into(), format!("--chain-id={chain}")]);
    }

    for arguments in runs {
        let (code, output) =
            temporary_pod::run(scope, pod(&name, template.clone(), arguments)).await?;
        crate::print(&output)?;
        let problem = match code {
            0 => continue,
            USAGE_ERROR => "the cluster's image refuses these arguments, as the output says",
            _ => {
                "the replica is not ready for a failover, as the output says; for missing objects, \
                 check the replication, and run this in the active region too"
            }
        };
        return Err(Error::Check(problem.into()));
    }

    if replayable_chain.is_none() && !is_quick {
        let problem = "no record was replayed, because the standby's last check read none; give the \
                       standby its backup key, or check only the listing with --quick";
        return Err(Error::Check(problem.into()));
    }
    Ok(())
}

/// Repairs the cluster's bucket, or makes one decision that a repair has left.
pub async fn repair(scope: &Scope, args: &Repair) -> Result<(), Error> {
    // `cretoai-backup` is told for which cluster it acts.
    let owner = format!("--cluster={}/{}", scope.namespace, args.name);
    let decision = args.decision();
    let is_decision = decision.is_some() || args.withdraw_cutoff;
    let arguments = match decision {
        Some((command, argument)) => {
            let question = format!("This runs `cretoai-backup {command} {argument}`.");
            confirm(args.yes, WriteOptions { dry_run: false }, &question)?;
            vec![command.to_owned(), "--".to_owned(), argument]
        }
        None if args.withdraw_cutoff => {
            let question = "This runs `cretoai-backup withdraw-cutoff`.";
            confirm(args.yes, WriteOptions { dry_run: false }, question)?;
            vec!["withdraw-cutoff".to_owned(), owner]
        }
        None => {
            let dry_run = args.dry_run.then(|| "--dry-run".to_owned());
            ["repair".to_owned(), owner].into_iter().chain(dry_run).collect()
        }
    };

    let cluster = scope.cluster(&args.name).await?;
    if standby(&cluster).is_some() {
        let fix = "repair the bucket of the active region, and let the replication copy the result";
        return Err(Error::Check(format!("CretoCluster {} is a standby; {fix}", args.name)));
    }

    let repaired = run(scope, &cluster, arguments).await;
    // The cutoff is the point up to which the bucket's records have expired. Only the archiver
    // knows whether its settings would now keep some of them, and it reports that in the status. So
    // a plain repair fails with that report, even if its pod has found nothing.
    if is_decision || !disputes_cutoff(&cluster) {
        return repaired;
    }
    let earlier = repaired.err().map(|error| format!("{error}. Besides, ")).unwrap_or_default();
    Err(Error::Check(format!(
        "{earlier}records have expired that spec.backup.records or a hold would now keep; \
         `kubectl creto repair {} --withdraw-cutoff` brings them back",
        args.name
    )))
}

/// Runs `cretoai-backup` with `arguments` against the cluster's bucket, and prints its output.
async fn run(scope: &Scope, cluster: &CretoCluster, arguments: Vec<String>) -> Result<(), Error> {
    let name = &cluster.name_any();
    let template = template(scope, cluster).await?;
    let (code, output) = temporary_pod::run(scope, pod(name, template, arguments)).await?;
    crate::print(&output)?;

    match code {
        0 => Ok(()),
        USAGE_ERROR => Err(Error::Check(
            "the cluster's image refuses these arguments, as the output says".into(),
        )),
        _ => Err(Error::Check(format!(
            "the archive needs attention, as the output says; `kubectl creto repair {name}` \
             repairs it, and makes decisions with --accept-loss, --forget-order and --delete"
        ))),
    }
}

/// Returns the pod template of the archiver, which uploads records continuously, or else of the
/// newest backup Job. A template for another chain or bucket than the current one is skipped.
async fn template(scope: &Scope, cluster: &CretoCluster) -> Result<PodTemplateSpec, Error> {
    let name = cluster.name_any();
    let backup = cluster.spec.backup.as_ref().ok_or_else(|| Error::NoDestination(name.clone()))?;
    let chain_id = cluster.status.as_ref().and_then(|status| status.chain_id.as_deref());

    let store = backup.destination.store();
    let expected = [
        ("CRETO_CHAIN_ID", chain_id),
        ("CRETO_BACKUP_BUCKET", Some(store.bucket.as_str())),
        ("CRETO_BACKUP_PREFIX", store.prefix),
        ("CRETO_BACKUP_ENDPOINT", store.endpoint),
    ];
    let is_current = |template: &PodTemplateSpec| {
        let container = template.spec.as_ref().and_then(|pod| pod.containers.first());
        let variables =
            container.and_then(|container| container.env.as_deref()).unwrap_or_default();
        expected.iter().all(|(name, value)| {
            let variable = variables.iter().find(|variable| variable.name == *name);
            variable.and_then(|variable| variable.value.as_deref()).unwrap_or_default()
                == value.unwrap_or_default()
        })
    };

    let archiver_name = format!("{name}-archiver");
    let archiver =
        limited("reading the archiver", scope.api::<Deployment>().get_opt(&archiver_name)).await?;
    let archiver = archiver.and_then(|deployment| deployment.spec).map(|spec| spec.template);
    if let Some(template) = archiver.filter(is_current) {
        return Ok(template);
    }

    // A standby has no archiver. Its template is that of the Job `NAME-ledgers`.
    let selector = ListParams::default().labels(&format!("{CLUSTER}={name},cretoai.io/backup"));
    let mut jobs =
        limited("listing the backup Jobs", scope.api::<Job>().list(&selector)).await?.items;
    jobs.sort_by_key(ResourceExt::creation_timestamp);
    let mut templates = jobs.into_iter().filter_map(|job| Some(job.spec?.template));
    templates.rfind(is_current).ok_or_else(|| {
        if standby(cluster).is_some() {
            return Error::Check(format!(
                "the Job {name}-ledgers, whose settings are needed, does not exist yet; try again, \
                 or see `kubectl creto status {name}`"
            ));
        }
        Error::Check(format!(
            "CretoCluster {name} has neither an archiver nor a recent backup Job whose settings \
             could be used; run `kubectl creto backup {name}` first, even if that backup fails"
        ))
    })
}

/// Returns a pod like `template` that runs `cretoai-backup` once with these arguments.
fn pod(cluster: &str, template: PodTemplateSpec, arguments: Vec<String>) -> Value {
    let metadata = template.metadata.unwrap_or_default();
    let mut spec = template.spec.unwrap_or_default();

    let mut labels = metadata.labels.unwrap_or_default();
    labels.retain(|name, _| {
        !IDENTIFYING_LABELS.contains(&name.as_str()) && !name.starts_with("batch.kubernetes.io/")
    });

    // The volume `key` has the key with which the original pod reads records from the nodes. The
    // copy reads only the bucket, and the key of a finished Job may be gone.
    spec.volumes.iter_mut().for_each(|volumes| volumes.retain(|volume| volume.name != "key"));
    for container in &mut spec.containers {
        let mut env = container.env.take();
        let mut mounts = container.volume_mounts.take();
        // That variable has the hash at which the original Job's backup had to end. The validators
        // confirmed it for that backup only.
        env.iter_mut()
            .for_each(|env| env.retain(|variable| variable.name != "CRETO_BACKUP_CONFIRMED"));
        mounts.iter_mut().for_each(|mounts| mounts.retain(|mount| mount.name != "key"));
        *container = Container {
            name: temporary_pod::CONTAINER.into(),
            args: Some(arguments.clone()),
            env,
            volume_mounts: mounts,
            ports: None,
            liveness_probe: None,
            readiness_probe: None,
            ..container.clone()
        };
    }
    spec.restart_policy = Some("Never".into());
    spec.topology_spread_constraints = None;

    let metadata = json!({
        "generateName": format!("{cluster}-archive-"),
        "labels": labels,
        "annotations": metadata.annotations,
    });
    json!({ "metadata": metadata, "spec": spec })
}
