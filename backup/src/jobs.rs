//! The commands `create`, `verify`, `check`, `accept-loss` and `copy`, without their flags and
//! connections.

use crate::{
    anchors::{self, LogReport},
    archiver::{Nodes, watermark},
    take_back::take_back,
};
use anyhow::{Result, bail};
use cretoai_bucket::{
    BackupError,
    commands::{
        copy::Copied,
        create::{ArchiveSource, Created, Subject},
        prune::{Retention, Tracked, prune_at},
        repair::{
            replicas::{BadCopy, Rewrite},
            replicate::replicate,
            reread::reread_older,
        },
        verify::verify_with,
        watermark::Permit,
    },
    format::tail::TailRecords,
    inventory::{Checked, CheckedTails, Hole, Inventory, NeededKey, Tail, accept_loss_with},
    replay::reread::Reread,
    repository::Repository,
};
use cretoai_control::archiver::{ArchiveIdentity, Loss, PruningStatus, WatermarkSource};
use cretoai_types::Hash;
use serde_json::{Value, json};
use std::ops::RangeInclusive;

/// The longest description of a hole in a result. Kubernetes keeps 4096 bytes of a Job's.
const MAX_PROBLEM: usize = 300;

/// Makes a backup. With `require_archived`, a new destination owes the records that the node has
/// pruned.
///
/// # Errors
/// Those of [`cretoai_bucket::commands::create::create`].
pub async fn create(
    node: &dyn ArchiveSource,
    repository: &Repository,
    subject: Subject,
    require_archived: bool,
) -> Result<Created, BackupError> {
    if require_archived {
        repository.markers().require_whole_ledger().await?;
    }
    cretoai_bucket::commands::create::create(node, repository, subject).await
}

/// The options of [`verify`].
#[derive(Clone, Copy, Debug, Default)]
pub struct Verification<'a> {
    /// The chain hash at which the backup must end.
    pub chain_hash: Option<Hash>,
    /// How older objects are read again.
    pub reread: Reread,
    /// The only backup whose records need no replay.
    pub base: Option<&'a str>,
    /// Which backups stay, if others are to be removed afterwards.
    pub prune: Option<(Retention, Tracked<'a>)>,
}

/// Verifies the backup `id`, sends its watermark to the nodes that `connect` returns, and prunes.
///
/// # Errors
/// Those of [`verify_with`] and of `connect`. Later failures are part of the result.
pub async fn verify<N: Nodes>(
    repository: &Repository,
    id: &str,
    Verification { chain_hash, reread, base, prune }: Verification<'_>,
    connect: impl FnOnce() -> Result<Option<N>>,
) -> Result<Value> {
    let mut verified = Box::pin(verify_with(repository, id, chain_hash, reread, base)).await;
    // A concurrent prune may have removed an old object that this backup has taken over.
    if verified.as_ref().is_err_and(BackupError::is_lost) && take_back(repository).await {
        verified = Box::pin(verify_with(repository, id, chain_hash, reread, base)).await;
    }
    let mut result = json!(verified?);
    let identity = Box::pin(add_to_verification(repository, reread, &mut result)).await;
    let manifest = repository.backups().view(id).await?;
    let identity = match identity {
        Some(identity) => identity,
        None => repository.identity().for_watermark(&manifest, false).await?,
    };
    // The inventory, or another program, may have met damage since the verification.
    if repository.objects().has_met_damage(&manifest).await? {
        repository.objects().check_listed(&manifest).await?;
    }
    result["archive"] = json!(identity);
    if let Some(nodes) = connect()? {
        let permit = Box::pin(Permit::of_backup(repository, id, &manifest)).await?;
        let responses =
            watermark::send(&nodes, WatermarkSource::Backup, Some(&permit), Some(identity)).await;
        if let Some(refusal) = PruningStatus::refusal(responses.values().flatten()) {
            tracing::warn!("{refusal}");
            result["warning"] = json!(refusal);
        }
        for (node, response) in responses {
            result["nodes"][node] =
                response.map_or_else(|error| json!({ "error": error }), |it| json!(it));
        }
    }
    drop(manifest);
    if let Some((retention, tracked)) = prune {
        // The backup is verified, even if the bucket lets nobody remove the old ones.
        let pruned = prune_at(repository, retention, Some(id), tracked, repository.now()).await;
        result["pruned"] = json!(pruned);
    }
    result["bytesRead"] = json!(repository.dir().bytes_read());
    Ok(result)
}

/// Re-reads the share of the records before the newest backup that is due, and names a hole as
/// `missingRecords`. The verified backup itself is sound, so this never fails its verification.
/// Returns the identity of the archive, unless the inventory failed.
async fn add_to_verification(
    repository: &Repository,
    reread: Reread,
    result: &mut Value,
) -> Option<ArchiveIdentity> {
    let checked = async {
        let mut inventory = Inventory::open_sparse(repository).await?;
        if inventory.problem().is_some() && take_back(repository).await {
            inventory = Inventory::open_sparse(repository).await?;
        }
        let inventory = inventory.maintain().await?;
        let (inventory, overdue) = reread_older(inventory, reread).await?;
        if let Err(error) = replicate(&inventory).await {
            tracing::warn!(%error, "cannot repair the second copies of older manifests and documents");
        }
        let problem = inventory.maintain_orders().await?.or(inventory.problem());
        let identity = inventory.identity().await?;
        inventory.old_key_notice().iter().for_each(|notice| tracing::warn!("{notice}"));
        Ok::<_, BackupError>((
            problem,
            overdue,
            Some((identity, inventory.needed_keys_with_tails().await?)),
        ))
    };
    let (problem, overdue, found) = checked
        .await
        .unwrap_or_else(|error| (Some(format!("the inventory failed: {error}")), 0, None));
    if let Some(problem) = problem {
        tracing::warn!(problem, "the backup is verified, but the ledger may be incomplete");
        result["missingRecords"] = json!(problem.chars().take(MAX_PROBLEM).collect::<String>());
    }
    if overdue > 0 {
        result["rereadOverdue"] = json!(overdue + result["rereadOverdue"].as_u64().unwrap_or(0));
    }
    let (identity, keys) = found?;
    if !keys.is_empty() {
        // Only the IDs are sure to fit into the result of a Job.
        result["neededKeys"] = json!(Vec::from_iter(keys.iter().map(|needed| needed.key)));
    }
    Some(identity)
}

/// The result of [`check`]. It has passed if there is no problem.
pub struct Report {
    /// The range of the ledger, and its holes.
    pub checked: Checked,
    /// The state of each anchor log.
    pub anchor_logs: Vec<LogReport>,
    /// What is missing or damaged, apart from accepted losses.
    pub problems: Vec<String>,
    /// Names later records that no verified backup has yet.
    pub warning: Option<String>,
}

/// Compares the bucket with what it must hold. Unless `is_quick`, it replays every object.
///
/// # Errors
/// The bucket failed, or has no backup whose certificates can be read.
pub async fn check(repository: &Repository, is_quick: bool) -> Result<Report> {
    Ok(audit(repository, is_quick, None).await?.report)
}

/// The result of [`audit`].
#[non_exhaustive]
pub struct Audit {
    /// The state of the ledger.
    pub report: Report,
    /// The bad copies of what is stored twice.
    pub bad_copies: Vec<BadCopy>,
    /// The paths of the objects whose reads keep failing.
    pub failing_objects: Vec<String>,
    /// The last sequence that can be read, in the newest backup or in an increment.
    pub archived_to: u64,
    /// The holes after the newest backup.
    pub later_holes: Vec<Hole>,
    /// The final records after `archived_to`, unless the check was quick.
    pub tail: Option<TailRecords>,
    /// The keys that the records and the tails need.
    pub needed_keys: Vec<NeededKey>,
    /// The inventory that the report describes.
    pub inventory: Inventory,
}

/// As [`check`]. With `copies`, it first reads both copies of all that is stored twice, and
/// rewrites those bad ones.
///
/// # Errors
/// Those of [`check`].
pub async fn audit(
    repository: &Repository,
    is_quick: bool,
    copies: Option<Rewrite>,
) -> Result<Audit> {
    let (mut inventory, mut bad_copies) = (Inventory::open(repository).await?, Vec::new());
    if let Some(rewrite) = copies {
        bad_copies =
            cretoai_bucket::commands::repair::replicate::bad_copies(&inventory, rewrite).await?;
    }
    if !is_quick {
        inventory = inventory.replay_all().await?;
    }
    let anchor_logs = anchors::check(repository, &inventory.chain_ids()).await?;
    let anchored = last_anchored(&anchor_logs, &inventory);
    let ((mut problems, tail), mut warning) = (inventory.problems_and_tail(anchored).await?, None);
    let archived_to =
        tail.as_ref().map_or(inventory.last(), |tail| tail.timeline.manifest.sequence);
    let later_holes = tail.as_ref().map(|tail| tail.holes.clone()).unwrap_or_default();
    let mut tails = CheckedTails::default();
    if !is_quick {
        let latest = tail.as_ref().map(|tail| &tail.timeline.lineage);
        tails = Box::pin(inventory.check_tails(latest)).await?;
    }
    problems.extend(tails.problems);
    if let Some(Tail { timeline, .. }) = tail.filter(|tail| tail.check().is_ok()) {
        if inventory.is_outdated_by(&timeline) {
            let problem = "a backup that could not be read was replaced meanwhile; check again";
            problems.push(problem.to_owned());
        }
        warning = timeline.unverified_notice(repository).await?;
    }
    let warnings = warning.into_iter().chain(tails.warnings);
    let (warning, tail) = (warnings.reduce(|all, next| format!("{all}; {next}")), tails.newest);
    let current = anchor_logs.iter().filter(|log| !log.is_replaced);
    problems.extend(current.filter_map(|log| log.problem.clone()));
    let report = Report { checked: inventory.report(), anchor_logs, problems, warning };
    let failing_objects = repository.marks().failing_objects().await?;
    let needed_keys = inventory.needed_keys_with_tails().await?;
    Ok(Audit {
        needed_keys,
        report,
        bad_copies,
        failing_objects,
        archived_to,
        later_holes,
        tail,
        inventory,
    })
}

/// Returns the sequence of the newest anchor of the inventory's own chain.
fn last_anchored(logs: &[LogReport], inventory: &Inventory) -> Option<u64> {
    let (chain_id, anchors) =
        (inventory.chain_ids().pop(), logs.iter().filter_map(|log| log.newest));
    anchors.filter(|anchor| Some(anchor.chain_id) == chain_id).map(|anchor| anchor.sequence.0).max()
}

/// Gives up the records of a hole that [`check`] names.
///
/// # Errors
/// Those of [`accept_loss_with`], and the anchor logs cannot be listed.
pub async fn accept_loss(repository: &Repository, records: RangeInclusive<u64>) -> Result<Loss> {
    let (inventory, mut logs) = (Inventory::open(repository).await?, Vec::new());
    if *records.end() > inventory.last() {
        logs = anchors::check(repository, &inventory.chain_ids()).await?;
    }
    let anchored = last_anchored(&logs, &inventory);
    Ok(Box::pin(accept_loss_with(&inventory, records, anchored)).await?)
}

/// Copies the ledger to a new destination.
///
/// # Errors
/// Those of [`cretoai_bucket::commands::copy::copy`], and a hole in the source that nobody has accepted and that
/// the destination cannot fill.
pub async fn copy(from: &Repository, to: &Repository) -> Result<Copied> {
    let (copied, hole) = cretoai_bucket::commands::copy::copy_and_replace(from, to).await?;
    if let Some(hole) = hole {
        bail!("all else was copied, but in the source, {hole}\n{:#}", json!(copied));
    }
    Ok(copied)
}
