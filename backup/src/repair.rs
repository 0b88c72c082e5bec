//! `cretoai-backup repair`: checks the archive, takes each step that loses nothing, and names the
//! decisions that are left. [`cretoai_archive_rules::repair`] has the rules.

use crate::jobs::{Audit, audit};
use anyhow::Result;
use cretoai_archive_rules::{
    repair as rules,
    repair::{Findings, OpenHole, Plan},
};
use cretoai_bucket::{
    BackupError,
    commands::{
        repair::{rebuild::Rebuild, replicas::Rewrite},
        trash::{count_needed_in_trash, take_back},
        verify::verify,
    },
    format::key::OLD_KEYS,
    inventory::{Cause, Hole, Inventory, NeededKey},
    listing::Listed,
    repository::Repository,
};
use cretoai_types::Hash;
use serde::Serialize;
use tracing::{info, warn};

/// The options of [`repair`].
#[derive(Clone, Copy, Debug, Default)]
#[non_exhaustive]
pub struct Options<'a> {
    /// The cluster of a rebuilt backup. The default is that of the newest manifest.
    pub cluster: Option<&'a str>,
    /// Whether the first steps are only shown.
    pub is_dry_run: bool,
}

impl<'a> Options<'a> {
    /// Returns these options.
    #[must_use]
    pub const fn new(cluster: Option<&'a str>, is_dry_run: bool) -> Self {
        Self { cluster, is_dry_run }
    }
}

/// The kind of a step.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub enum StepCode {
    /// Bad copies are rewritten from their other copies.
    RewriteCopies,
    /// Objects that no verified backup names get a new manifest.
    Rebuild,
    /// A backup whose objects have returned is verified again.
    Verify,
    /// Objects return from the trash.
    TakeBack,
}

/// Something that the repair has done, or would do.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct Step {
    /// Its kind.
    pub code: StepCode,
    /// What it does.
    pub message: String,
    /// The reason why it has failed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

/// The kind of a decision.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub enum DecisionCode {
    /// The key ring lacks a key.
    AddKey,
    /// Records have no readable copy.
    AcceptLoss,
    /// An erasure order is lost.
    ForgetOrder,
    /// A backup has no readable manifest, or no readable certificates.
    DeleteBackup,
}

/// Something that only a person can do.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct Decision {
    /// Its kind.
    pub code: DecisionCode,
    /// What is wrong, and what may still bring it back.
    pub message: String,
    /// The command that settles it.
    pub command: String,
}

/// The result of [`repair`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Repaired {
    /// The steps in their order. In a dry run, none was taken.
    pub steps: Vec<Step>,
    /// What a person has to decide. A dry run with steps does not know that yet.
    pub decisions: Vec<Decision>,
    /// What `check` still reports.
    pub problems: Vec<String>,
    /// The objects whose reads keep failing.
    pub failing_objects: Vec<String>,
    /// The keys that the ledger needs.
    pub needed_keys: Vec<NeededKey>,
}

/// The state of the archive before a plan.
struct Observation {
    findings: Findings,
    /// The check, or the reason why the bucket has no ledger to check.
    audit: Result<Audit, String>,
    rebuild: Option<Rebuild>,
}

impl Observation {
    /// With `is_quick`, it relies on the marks that an earlier replay has left.
    async fn take(
        repository: &Repository,
        chain_id: Hash,
        cluster: Option<&str>,
        is_quick: bool,
    ) -> Result<Self> {
        let audit = match Box::pin(audit(repository, is_quick, Some(Rewrite::Nothing))).await {
            Ok(audit) => Ok(audit),
            Err(error) if error.downcast_ref().is_none_or(BackupError::is_outage) => {
                return Err(error);
            }
            Err(error) => Err(error.to_string()),
        };
        let backups = repository.backups().list().await?;
        let needed_in_trash = count_needed_in_trash(repository).await?;
        let mut findings = Findings { needed_in_trash, ..Findings::default() };
        let unreadable = backups.iter().filter(|backup| backup.manifest.is_err());
        findings.unreadable_backups.extend(unreadable.map(|backup| backup.id.clone()));
        findings.unreadable_backups.extend(repository.backups().markers_without_manifest().await?);
        // Other orphans are not wanted: they may have expired, or belong to a backup that runs.
        let mut wanted = Vec::new();
        match &audit {
            Err(_) => wanted.push(0..=u64::MAX),
            Ok(audit @ Audit { report, bad_copies, inventory, .. }) => {
                let holes = &all_holes(audit);
                wanted.extend(holes.iter().map(|hole| hole.first..=hole.last));
                if !report.problems.is_empty() || report.warning.is_some() {
                    wanted.push(inventory.last().saturating_add(1)..=u64::MAX);
                }
                findings.bad_copies = bad_copies.iter().map(|copy| copy.object.clone()).collect();
                findings.holes = holes.iter().filter(|hole| !hole.accepted).map(open).collect();
                let later = backups.iter().filter(|backup| {
                    backup
                        .manifest
                        .as_ref()
                        .is_ok_and(|summary| summary.sequence > inventory.last())
                });
                for backup in later {
                    if lacks_certificates(repository, backup).await? {
                        findings.unreadable_backups.push(backup.id.clone());
                    }
                }
                findings.lost_orders = inventory.lost_orders().await?;
                let head =
                    backups.iter().find(|backup| Some(&*backup.id) == inventory.intact_backup());
                findings.recovered_backup =
                    head.filter(|head| !head.verified).map(|head| head.id.clone());
            }
        }
        let mut rebuild = None;
        if !wanted.is_empty() {
            rebuild = Box::pin(Rebuild::find(repository, chain_id, cluster, &wanted)).await?;
        }
        findings.rebuildable = rebuild.as_ref().map(Rebuild::records);
        Ok(Self { findings, audit, rebuild })
    }

    async fn execute(
        &mut self,
        repository: &Repository,
        step: &rules::Step,
    ) -> Result<(), BackupError> {
        match step {
            rules::Step::TakeBack(_) => take_back(repository).await.map(drop),
            rules::Step::RewriteCopies(_) => {
                let inventory = Inventory::open_sparse(repository).await?;
                let copies = cretoai_bucket::commands::repair::replicate::bad_copies(
                    &inventory,
                    Rewrite::All,
                )
                .await?;
                // The marks of the rewritten certificates are obsolete.
                Box::pin(inventory.maintain()).await?;
                match copies.into_iter().find(|copy| !copy.repaired) {
                    Some(copy) => Err(BackupError::Settings(format!(
                        "{} cannot be rewritten; check the permissions and the disk",
                        copy.object
                    ))),
                    None => Ok(()),
                }
            }
            rules::Step::Rebuild(_) => match self.rebuild.take() {
                Some(rebuild) => Box::pin(rebuild.run()).await.map(drop),
                None => Ok(()),
            },
            rules::Step::Verify(id) => Box::pin(verify(repository, id, None)).await.map(drop),
        }
    }

    fn conclude(self, steps: Vec<Step>, decisions: &[rules::Decision]) -> Repaired {
        let mut repaired = Repaired { steps, ..Repaired::default() };
        match self.audit {
            // Without a ledger, the unreadable manifests may be all that leads to the records.
            Err(problem) => repaired.problems.push(problem),
            Ok(audit) => {
                let holes = all_holes(&audit);
                let Audit { report, failing_objects, needed_keys, .. } = audit;
                let decide = |decision| explain(decision, &holes, &failing_objects);
                repaired.decisions = decisions.iter().map(decide).collect();
                (repaired.problems, repaired.failing_objects) = (report.problems, failing_objects);
                repaired.needed_keys = needed_keys;
            }
        }
        repaired
    }
}

fn all_holes(audit: &Audit) -> Vec<Hole> {
    [&audit.report.checked.holes[..], &audit.later_holes].concat()
}

/// Whether both copies of a backup's certificates are unreadable, so that it proves no record.
async fn lacks_certificates(repository: &Repository, backup: &Listed) -> Result<bool, BackupError> {
    let Ok(summary) = &backup.manifest else { return Ok(false) };
    match repository.blobs().get(&summary.lineage).await {
        Err(error) if error.is_outage() => Err(error),
        read => Ok(read.is_err_and(|error| error.is_unreadable())),
    }
}

fn open(hole: &Hole) -> OpenHole {
    let missing_key = match hole.cause {
        Cause::Encrypted(key) => Some(key.to_string()),
        _ => None,
    };
    OpenHole { records: hole.first..=hole.last, missing_key }
}

fn describe(step: &rules::Step) -> Step {
    let (code, message) = match step {
        rules::Step::TakeBack(count) => {
            (StepCode::TakeBack, format!("take {count} objects back from the trash"))
        }
        rules::Step::RewriteCopies(paths) => {
            (StepCode::RewriteCopies, format!("rewrite from the other copy: {}", paths.join(", ")))
        }
        rules::Step::Rebuild(records) => {
            let (first, last) = (records.start(), records.end());
            (StepCode::Rebuild, format!("write a new manifest for records {first} to {last}"))
        }
        rules::Step::Verify(id) => (StepCode::Verify, format!("verify backup {id} again")),
    };
    Step { code, message, error: None }
}

fn explain(decision: &rules::Decision, holes: &[Hole], failing: &[String]) -> Decision {
    let (code, message, command) = match decision {
        rules::Decision::AddKey(key) => (
            DecisionCode::AddKey,
            format!("records are encrypted with key {key}; add it to {OLD_KEYS}"),
            "repair".to_owned(),
        ),
        rules::Decision::AcceptLoss(records) => {
            let (first, last) = (*records.start(), *records.end());
            let hole = holes.iter().find(|hole| hole.first == first);
            let advice = match hole.and_then(|hole| Some((hole.cause, hole.object.as_ref()?))) {
                Some((_, object)) if failing.contains(object) => format!(
                    "reads of {object} keep failing, but it may be intact, so check its disk, its \
                     KMS key and its permissions"
                ),
                Some((Cause::Missing, object)) => format!(
                    "{object} is missing, so copy it from a replica, or run `cretoai-backup \
                     undelete` in a versioned S3 bucket"
                ),
                Some((_, object)) => format!(
                    "{object} is damaged or in an archive storage class, so put an intact version \
                     back"
                ),
                None => "no backup names them, so run `cretoai-backup copy` if an earlier \
                         destination has them, or `undelete` in a versioned S3 bucket"
                    .to_owned(),
            };
            let message = format!(
                "records {first} to {last} cannot be read: {advice}. If a node still has them, the \
                 next backup replaces them. Only otherwise accept their loss"
            );
            (DecisionCode::AcceptLoss, message, format!("accept-loss {first}-{last}"))
        }
        rules::Decision::ForgetOrder(sequence) => (
            DecisionCode::ForgetOrder,
            format!(
                "the erasure order of record {sequence} cannot be read, so archived content is \
                 withheld; check the key ring, or run `cretoai-backup undelete` in a versioned S3 \
                 bucket. Otherwise issue the order again, and then give the lost one up"
            ),
            format!("forget-order {sequence}"),
        ),
        rules::Decision::DeleteBackup(id) => (
            DecisionCode::DeleteBackup,
            format!(
                "the manifest or the certificates of backup {id} cannot be read. If their reads \
                 keep failing, they may be intact: check the disk, the KMS key and the permissions. \
                 Unless a later release has written them or you can recover them, delete the \
                 backup, which keeps its objects, and repair again"
            ),
            format!("delete {id}"),
        ),
    };
    Decision { code, message, command: format!("cretoai-backup {command}") }
}

/// Repairs the archive of the chain `chain_id`. It logs each plan before it follows that.
///
/// # Errors
/// The bucket failed. A step that fails for another reason is part of the result.
pub async fn repair(
    repository: &Repository,
    chain_id: Hash,
    Options { cluster, is_dry_run }: Options<'_>,
) -> Result<Repaired> {
    let (mut tried, mut steps, mut has_replayed) = (Vec::new(), Vec::new(), false);
    loop {
        let observed = Observation::take(repository, chain_id, cluster, has_replayed);
        let mut observation = Box::pin(observed).await?;
        has_replayed |= observation.audit.is_ok();
        let planned = match rules::plan(&observation.findings, &tried) {
            Plan::Decisions(decisions) => return Ok(observation.conclude(steps, &decisions)),
            Plan::Steps(planned) => planned,
        };
        let described: Vec<_> = planned.iter().map(describe).collect();
        described.iter().for_each(|step| info!("plan: {}", step.message));
        if is_dry_run {
            return Ok(observation.conclude(described, &[]));
        }
        for (step, mut description) in planned.into_iter().zip(described) {
            if let Err(error) = observation.execute(repository, &step).await {
                warn!(%error, "cannot {}", description.message);
                description.error = Some(error.to_string());
            }
            // A new backup may bring older ones into the inventory, whose objects were not read.
            has_replayed &= !matches!(step, rules::Step::Rebuild(_) | rules::Step::TakeBack(_));
            tried.push(step);
            steps.push(description);
        }
    }
}
