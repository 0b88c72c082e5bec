//! The commands that remove objects, or undo that: `prune`, `delete`, `undelete` and
//! `withdraw-cutoff`.

use super::inventory::run_repair;
use crate::Place;
use anyhow::{Context, Result, bail, ensure};
use clap::Args;
use cretoai_backup::repair::Options;
use cretoai_bucket::{
    commands::{
        delete::delete_backup,
        expire::leftovers::{self, Leftovers},
        prune::{self, Outcome, Request, Retention, Tracked},
        trash::{KeptEntry, take_back_since},
    },
    format::manifest::owner,
    inventory::Inventory,
    listing::Listed,
    repository::Repository,
};
use cretoai_trash::{EmptyNow, Settings as ExpirySettings};
use jiff::Timestamp;
use serde_json::{Value, json};

/// What `--empty-trash` cannot delete.
const OUT_OF_REACH: [&str; 4] = [
    "noncurrent versions, and objects under Object Lock",
    "soft-deleted objects in Azure and Google Cloud Storage, where soft delete is on by default",
    "replicas of the bucket, earlier destinations, exported files and extracts",
    "the records on the nodes",
];

/// The flags of `prune` that decide what leaves the trash.
#[derive(Args)]
pub struct TrashFlags {
    /// Delete what is removed now instead of after the delay, unless it may be a last copy. Stop
    /// the archiver and all backups first. It counts scheduled and merged backups together, and
    /// exits with 1 if records stay that have expired, are under an old key, or are more than a week
    /// past --max-age-days.
    #[arg(long, help_heading = "Trash")]
    empty_trash: bool,
    /// The archiver's --max-age-days. Expired records leave the trash only if they are this old.
    /// Without it they stay, also with --empty-trash.
    #[arg(long, env = "CRETO_RECORDS_MAX_AGE_DAYS", value_name = "DAYS", help_heading = "Trash")]
    #[arg(value_parser = clap::value_parser!(u64).range(1..=36_500))]
    max_age_days: Option<u64>,
    /// The archiver's --expire-ancestors. Without it, the age leaves the records of earlier chains
    /// in their trash.
    #[arg(long, env = "CRETO_RECORDS_EXPIRE_ANCESTORS", requires = "max_age_days")]
    #[arg(help_heading = "Trash")]
    expire_ancestors: bool,
}

fn describe(entry: &KeptEntry) -> Value {
    let mut described =
        json!({ "path": entry.path, "code": entry.code(), "reason": entry.explanation() });
    if let Some(records) = &entry.records {
        described["records"] = json!({ "first": records.start(), "last": records.end() });
    }
    if let Some(command) = entry.command() {
        described["command"] = json!(command);
    }
    described
}

pub async fn prune(
    repository: Repository,
    retention: Retention,
    TrashFlags { empty_trash, max_age_days, expire_ancestors }: TrashFlags,
) -> Result<Value> {
    let repository = if empty_trash {
        repository.emptying_now(EmptyNow::from_command_line())
    } else {
        repository
    };
    let expiry = ExpirySettings {
        max_age_days,
        expires_ancestors: expire_ancestors,
        ..ExpirySettings::default()
    };
    let held = Vec::from_iter(repository.markers().held().await?);
    if !held.is_empty() {
        tracing::info!("these backups are held: {}", held.join(", "));
    }
    let request = Request { retention, verified: None, tracked: Tracked::default(), expiry };
    let Outcome { mut pruned, trash, .. } =
        prune::run(&repository, request, repository.now()).await;
    if let Some(records) = &trash.expired {
        let (first, last) = (records.start(), records.end());
        tracing::info!("deleted expired records from {first} to {last} for good");
    }
    if let Some(why) = &pruned.failure {
        bail!("{} backups were removed, and then: {why}", pruned.backups.len());
    }
    let mut expired =
        trash.entries.iter().filter(|entry| entry.reason.is_setting() && entry.records.is_some());
    if let Some(first) = expired.next() {
        let (count, why) = (1 + expired.count(), first.explanation());
        let warning = format!("kept {count} expired entries in the trash, the first because {why}");
        tracing::warn!("{warning}");
        pruned.warning.get_or_insert(warning);
    }
    let mut result = json!(pruned);
    let kept = Vec::from_iter(trash.entries.iter().map(describe));
    result["trash"] = json!({ "deleted": trash.deleted, "kept": kept });
    if let Some(records) = &trash.expired {
        result["trash"]["expired"] = json!({ "first": records.start(), "last": records.end() });
    }
    if empty_trash {
        let Leftovers { mut remaining, by_design, other_chains, may_have_other_chains, .. } =
            Box::pin(leftovers::sweep(&repository)).await?;
        remaining.extend(Box::pin(leftovers::overdue(&repository, expiry)).await?);
        if may_have_other_chains {
            tracing::warn!("the prefix may not be listed, so other chains were not checked");
            result["otherChainsUnchecked"] = json!(true);
        }
        if !other_chains.is_empty() {
            tracing::warn!("nothing was deleted from the chains that `otherChains` lists");
            result["otherChains"] = json!(other_chains);
        }
        if !by_design.is_empty() {
            tracing::warn!("an old key still reads the objects that `keptByDesign` lists");
        }
        (result["remaining"], result["keptByDesign"]) = (json!(remaining), json!(by_design));
        result["outOfReach"] = json!(OUT_OF_REACH);
        let is_done = pruned.warning.is_none() && remaining.is_empty();
        ensure!(is_done, "not everything was deleted\n{result:#}");
        ensure!(
            !may_have_other_chains,
            "this chain is done, but other chains below the prefix may have the same records; \
             repeat the command with credentials that may list the prefix\n{result:#}"
        );
    }
    Ok(result)
}

pub async fn delete(repository: &Repository, id: &str) -> Result<Value> {
    let (own, others): (Vec<_>, Vec<_>) =
        repository.backups().list().await?.into_iter().partition(|backup| backup.id == id);
    if own.is_empty() && !repository.backups().markers_without_manifest().await?.contains(id) {
        bail!("there is no backup {id}; name an ID from `cretoai-backup list`");
    }
    if repository.markers().held().await?.contains(id) {
        bail!("backup {id} is held; run `cretoai-backup release` first");
    }
    let mut result = json!({ "id": id, "deleted": true });
    let only_here = match own.first() {
        Some(backup) => only_in(repository, backup, &others).await?,
        None => None,
    };
    delete_backup(repository, id).await?;
    if let Some((first, last)) = only_here {
        let warning = format!(
            "no other verified backup of this chain has all of records {first} to {last}, so this \
             opens a hole, also for any chain that continues it. Their objects stay; \
             `cretoai-backup undelete` or `repair` brings them back"
        );
        tracing::warn!("{warning}");
        result["warning"] = json!(warning);
    }
    Ok(result)
}

/// Returns the first and the last record of `backup` that has not expired, and that none of the
/// verified `others` has.
async fn only_in(
    repository: &Repository,
    backup: &Listed,
    others: &[Listed],
) -> Result<Option<(u64, u64)>> {
    let Ok(summary) = &backup.manifest else { return Ok(None) };
    let expired =
        repository.cutoffs().newest(&summary.cluster).await?.map_or(0, |cutoff| cutoff.sequence);
    let (mut first, mut last) = (summary.first.max(expired.saturating_add(1)), summary.sequence);
    let with = |sequence| {
        let mut verified =
            others.iter().filter(|other| other.verified).flat_map(|other| &other.manifest);
        verified.find(|other| {
            (other.key == summary.key || repository.keys().decrypts(other.key))
                && (other.first..=other.sequence).contains(&sequence)
        })
    };
    while let Some(other) = with(first) {
        if other.sequence >= last {
            return Ok(None);
        }
        first = other.sequence + 1;
    }
    while let Some(other) = with(last) {
        last = other.first - 1;
    }
    Ok((first <= last).then_some((first, last)))
}

pub async fn undelete(repository: &Repository, since: Timestamp) -> Result<Value> {
    let markers = cretoai_bucket::commands::locks::undelete(repository, since).await;
    let taken = take_back_since(repository, since).await?.len();
    match markers {
        Ok(removed) => Ok(json!({ "takenFromTrash": taken, "deleteMarkersRemoved": removed })),
        Err(error) if taken == 0 => Err(error).context("the trash has nothing to take back"),
        // The trash needs neither versions nor the permissions for them.
        Err(error) => {
            let is_whole = async {
                Inventory::open_sparse(repository).await.is_ok_and(|it| it.problem().is_none())
            };
            if error.is_outage() && !is_whole.await {
                bail!("{taken} objects were taken from the trash, but {error}");
            }
            let warning = format!("only the trash was searched: {error}");
            Ok(json!({ "takenFromTrash": taken, "deleteMarkersRemoved": 0, "warning": warning }))
        }
    }
}

pub async fn withdraw_cutoff(place: &Place, cluster: Option<String>) -> Result<Value> {
    let repository = place.open()?;
    let mut summaries =
        repository.backups().list().await?.into_iter().flat_map(|backup| backup.manifest);
    let newest = summaries.rfind(|summary| repository.keys().decrypts(summary.key));
    let cluster =
        cluster.or(newest.map(|summary| owner(&summary.cluster).to_owned())).unwrap_or_default();
    let withdrawn = Box::pin(cretoai_bucket::commands::expire::withdrawal::withdraw_cutoff(
        &repository,
        &cluster,
    ))
    .await?;
    let repaired = run_repair(place, Options::new(Some(&cluster), false)).await;
    let repaired =
        repaired.context("the cutoff is withdrawn; run `cretoai-backup repair` to finish")?;
    Ok(json!({ "withdrawn": withdrawn, "repair": repaired }))
}
