//! The commands that remove objects, or undo that: `prune`, `delete`, `undelete` and
//! `withdraw-cutoff`.

use super::inventory::run_repair;
use crate::Place;
use anyhow::{Context, Result, bail, ensure};
use cretoai_backup::{
    inventory::Inventory,
    manifest::owner,
    prune::{Outcome, Retention, Tracked, prune_with_outcome},
    repair::Options,
    repository::{Listed, Repository},
};
use jiff::Timestamp;
use serde_json::{Value, json};
use std::time::Duration;

pub async fn prune(
    repository: Repository,
    retention: Retention,
    empties_trash: bool,
) -> Result<Value> {
    let repository =
        if empties_trash { repository.with_trash_delay(Duration::ZERO) } else { repository };
    let Outcome { pruned, trash, .. } =
        prune_with_outcome(&repository, retention, None, Tracked::default(), repository.now())
            .await;
    if let Some(why) = &pruned.failure {
        bail!("{} backups were removed, and then: {why}", pruned.backups.len());
    }
    let mut result = json!(pruned);
    let kept = trash.kept.iter().map(
        |(path, why)| json!({ "reason": why, "command": format!("cretoai-backup discard {path}") }),
    );
    result["trash"] = json!({ "deleted": trash.deleted, "kept": Vec::from_iter(kept) });
    ensure!(!empties_trash || pruned.warning.is_none(), "not everything was deleted\n{result:#}");
    Ok(result)
}

pub async fn delete(repository: &Repository, id: &str) -> Result<Value> {
    let (own, others): (Vec<_>, Vec<_>) =
        repository.backups().await?.into_iter().partition(|backup| backup.id == id);
    if own.is_empty() && !repository.markers_without_manifest().await?.contains(id) {
        bail!("there is no backup {id}; name an ID from `cretoai-backup list`");
    }
    if repository.held().await?.contains(id) {
        bail!("backup {id} is held; run `cretoai-backup release` first");
    }
    let mut result = json!({ "id": id, "deleted": true });
    let only_here = match own.first() {
        Some(backup) => only_in(repository, backup, &others).await?,
        None => None,
    };
    repository.withdraw(id).await?;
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
    let expired = repository.cutoff(&summary.cluster).await?.map_or(0, |cutoff| cutoff.sequence);
    let (mut first, mut last) = (summary.first.max(expired.saturating_add(1)), summary.sequence);
    let with = |sequence| {
        let mut verified =
            others.iter().filter(|other| other.verified).flat_map(|other| &other.manifest);
        verified.find(|other| {
            (other.key == summary.key || repository.decrypts(other.key))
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
    let markers = repository.undelete(since).await;
    let taken = repository.take_back_since(since).await?.len();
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
    let mut summaries = repository.backups().await?.into_iter().flat_map(|backup| backup.manifest);
    let newest = summaries.rfind(|summary| repository.decrypts(summary.key));
    let cluster =
        cluster.or(newest.map(|summary| owner(&summary.cluster).to_owned())).unwrap_or_default();
    let withdrawn = Box::pin(repository.withdraw_cutoff(&cluster)).await?;
    let repaired = run_repair(place, Options::new(Some(&cluster), false)).await;
    let repaired =
        repaired.context("the cutoff is withdrawn; run `cretoai-backup repair` to finish")?;
    Ok(json!({ "withdrawn": withdrawn, "repair": repaired }))
}
