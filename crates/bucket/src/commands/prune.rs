//! Removes old backups.
//!
//! Invariant: a backup is removed only if a verified backup of the same cluster stays that contains
//! all its records, so a fork never displaces the real chain. Each cluster has its own count, in
//! which only verified backups take part. The newest verified one, all newer ones, the longest one
//! and held ones always stay, as does a backup whose manifest cannot be read. An object is removed
//! once no backup names it and its records are elsewhere, and an increment once a verified backup
//! has its records. Containment is decided by chain hashes, and is not required of expired records.
//! [`cretoai_archive_rules::postdated`] says where a backup with a date in the future counts.
//!
//! What is removed moves to the trash, which each run first empties of its old entries.
//! [`cretoai_archive_rules::prune`] makes the plan, and this module sends the requests for it.

pub use crate::commands::gc::LAST_COPY_WARNING;

use crate::{
    BackupError,
    commands::{
        delete::remove_backup,
        gc::{Collector, Kept, NOT_MOVED},
        trash::{ChainDecoder, Emptied, KeptEntry},
    },
    dir::age,
    format::{
        Directory,
        increment::IncrementName,
        key::KeyId,
        manifest::{is_merged, owner},
    },
    inventory::Inventory,
    listing::{Listed, Paging},
    replay::forks::{self, Records},
    repository::Repository,
};
use cretoai_archive_rules::{
    postdated, prune as rules,
    prune::{Comparison, Verdict},
    retention,
};
use cretoai_trash::{Decoder, Reason, Settings as ExpirySettings};
use jiff::{SignedDuration, Timestamp};
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};

/// An unfinished backup keeps its objects for this long after it last wrote its resume marker.
const MAX_RESUME_AGE: SignedDuration = SignedDuration::from_hours(24 * 6);
/// The time for which an increment outlives its merge, so that a replica rarely receives its delete
/// before the merged object.
const MERGED_SECONDS: i64 = 3600;
/// The most backups that one run removes. Kubernetes keeps 4096 bytes of a Job's result, and the
/// operator has to learn of every removed backup.
const MAX_BACKUPS_PER_RUN: usize = 32;
/// The most characters of an error, so that it fits into a Job's result.
const MAX_FAILURE: usize = 500;
/// The most characters of a warning, so that it fits into a Job's result.
const MAX_WARNING: usize = 250;

/// The number and age of the backups that are kept.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Retention {
    /// The number of verified backups that are kept. `None` sets no limit.
    pub count: Option<usize>,
    /// The age up to which verified backups are kept. `None` sets no limit.
    pub max_age: Option<SignedDuration>,
}

/// The removed backups and objects.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Pruned {
    /// The IDs of the removed backups, and of the [`Tracked::listed`] ones that were gone already.
    pub backups: Vec<String>,
    /// The number of removed objects.
    pub objects: usize,
    /// The first error that kept something from being removed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub failure: Option<String>,
    /// The first thing that was kept on purpose, and why.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub warning: Option<String>,
}

/// The backups that the caller tracks.
#[derive(Clone, Copy, Debug, Default)]
pub struct Tracked<'a> {
    /// The backups that the caller believes to exist. The result names the ones that are gone: an
    /// earlier call may have removed them and crashed before it reported that.
    pub listed: &'a [String],
    /// The backups that are exempt from retention, in addition to the ones held in the bucket.
    pub held: &'a [String],
}

/// The arguments of [`run`].
#[derive(Clone, Copy, Debug)]
pub struct Request<'a> {
    /// The backups that are kept.
    pub retention: Retention,
    /// The backup that was verified just now. Only its cluster is pruned.
    pub verified: Option<&'a str>,
    /// The backups that the caller tracks.
    pub tracked: Tracked<'a>,
    /// The caller's settings for expired records. [`Retention::max_age`] has no effect on those.
    pub expiry: ExpirySettings,
}

/// The result of [`run`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Outcome {
    /// What was removed.
    pub pruned: Pruned,
    /// Whether an object that no manifest names may be the last copy of its records. The warning
    /// then describes it.
    pub keeps_last_copy: bool,
    /// What was deleted from the trash, and what stays there although it is old.
    pub trash: Emptied,
}

impl Pruned {
    /// Records an error, unless there is an earlier one. A failed move to the trash only warns.
    fn fail(&mut self, error: &BackupError) {
        if error.is_failed_move()
            && let BackupError::Bucket { object, why: reason, .. } = error
        {
            // The warning is cut short, so the cause comes before the long path.
            return self.warn(&format!("kept an object: {reason} ({object})"));
        }
        self.failure.get_or_insert_with(|| error.to_string().chars().take(MAX_FAILURE).collect());
    }

    /// Logs a warning, and records it unless there is an earlier one.
    fn warn(&mut self, warning: &str) {
        tracing::warn!("{warning}");
        self.warning.get_or_insert_with(|| warning.chars().take(MAX_WARNING).collect());
    }
}

type Plan<'a> = rules::Plan<'a, Option<KeyId>>;

/// Runs [`prune_at`] now, for a caller that holds no backups.
pub async fn prune(
    repository: &Repository,
    retention: Retention,
    verified: Option<&str>,
    listed: &[String],
) -> Pruned {
    let tracked = Tracked { listed, held: &[] };
    prune_at(repository, retention, verified, tracked, repository.now()).await
}

/// Removes backups that `retention` does not keep at `now`, but not the one that was `verified` just
/// now. The next call removes the rest. A failure is part of the result, because earlier removals
/// stand.
pub async fn prune_at(
    repository: &Repository,
    retention: Retention,
    verified: Option<&str>,
    tracked: Tracked<'_>,
    now: Timestamp,
) -> Pruned {
    let expiry = ExpirySettings::default();
    run(repository, Request { retention, verified, tracked, expiry }, now).await.pruned
}

/// Empties the trash of its old entries, and removes outdated backups, merged increments and unused
/// objects. Unlike [`prune_at`], it also deletes the expired records that the request
/// gives up.
pub async fn run(repository: &Repository, mut request: Request<'_>, now: Timestamp) -> Outcome {
    request.expiry.has_hold |= !request.tracked.held.is_empty();
    let mut outcome = Outcome::default();
    let mut collector = Collector::new(repository);

    // This comes first, because a move needs free space. Most merges of an archiver skip it.
    if repository.backups().shows_superseded() {
        empty_trash(repository, request.expiry, &mut outcome).await;
    }

    let removed = remove(repository, request, now, &mut collector, &mut outcome);
    if let Err(error) = Box::pin(removed).await {
        outcome.pruned.fail(&error);
    }
    outcome.pruned.objects = collector.removed;
    if let Some(error) = collector.not_moved {
        outcome.pruned.warn(&format!("{NOT_MOVED}: {error}"));
    }

    if repository.dir().is_emptying_now() {
        empty_trash(repository, request.expiry, &mut outcome).await;
    }
    if let Some(warning) = outcome.trash.warning() {
        outcome.pruned.warn(&warning);
    }
    outcome
}

/// Returns the IDs of the backups that `retention` does not keep. `backups` are ordered oldest
/// first. With `verified`, only backups of that backup's cluster are considered.
#[must_use]
pub fn outdated(
    backups: &[Listed],
    retention: Retention,
    verified: Option<&str>,
    now: Timestamp,
) -> Vec<String> {
    let clusters = plan(backups, &BTreeSet::new(), retention, verified, false, now).clusters;
    let ids: BTreeSet<&str> = clusters.into_iter().flat_map(|cluster| cluster.outdated).collect();
    ids.into_iter().take(MAX_BACKUPS_PER_RUN).map(str::to_owned).collect()
}

/// Plans for each cluster, or only for that of the backup that was `verified` just now. An urgent
/// run counts a cluster's scheduled and merged backups together, because the newest of one kind
/// would otherwise keep an old key or expired records.
fn plan<'a>(
    backups: &'a [Listed],
    held: &BTreeSet<String>,
    retention: Retention,
    verified: Option<&str>,
    is_urgent: bool,
    now: Timestamp,
) -> Plan<'a> {
    let is_postdated = |made_at: Timestamp| {
        let made_at = made_at.as_millisecond();
        crate::guard!(
            PruneReordersPostdated,
            postdated::is_postdated(made_at, now.as_millisecond())
        )
    };
    let facts = backups.iter().map(|backup| rules::Backup {
        id: &backup.id,
        is_verified: backup.verified,
        is_held: crate::guard!(PruneKeepsHeld, held.contains(&backup.id)),
        summary: backup.manifest.as_ref().ok().map(|summary| rules::Summary {
            cluster: if is_urgent { owner(&summary.cluster) } else { &summary.cluster },
            records: summary.first..=summary.sequence,
            key: summary.key,
            is_too_old: retention
                .max_age
                .is_some_and(|age| now.duration_since(summary.made_at) > age),
            is_merged: is_merged(&summary.cluster),
            is_postdated: is_postdated(summary.made_at),
        }),
    });

    let mut facts = Vec::from_iter(facts);
    postdated::reorder(&mut facts, verified.is_some());
    Plan::new(facts, retention.count, verified)
}

/// Empties the trash, and adds the result or the error to `outcome`.
async fn empty_trash(repository: &Repository, expiry: ExpirySettings, outcome: &mut Outcome) {
    match Box::pin(crate::commands::trash::empty_trash(repository, expiry)).await {
        Ok(mut emptied) => {
            emptied.add_expired(outcome.trash.expired.take());
            outcome.trash = Emptied { deleted: outcome.trash.deleted + emptied.deleted, ..emptied };
        }
        Err(error) => outcome.pruned.fail(&error),
    }
}

/// Removes outdated backups, then merged increments, and then unused objects.
///
/// The increments stay if a comparison of backups has failed. The objects stay unless every
/// manifest was read, because any of them may belong to one that was not.
async fn remove(
    repository: &Repository,
    Request { retention, verified, tracked, expiry }: Request<'_>,
    now: Timestamp,
    collector: &mut Collector<'_>,
    Outcome { pruned, keeps_last_copy, .. }: &mut Outcome,
) -> Result<(), BackupError> {
    let mut all_notes_readable = true;
    let is_urgent = repository.dir().is_emptying_now();

    // A manifest is published before its resume marker goes, so this order misses no backup.
    for (name, found) in repository.manifests().notes().await? {
        if is_urgent || age(&found, now) > MAX_RESUME_AGE.as_secs() {
            if let Err(error) = repository.manifests().remove_note(&name).await {
                tracing::warn!(%error, "cannot remove an old resume marker");
            }
            continue;
        }
        match repository.backups().noted_view(&name, Paging::Sparse).await {
            Ok(unfinished) => collector.retain(&unfinished, false),
            Err(BackupError::Missing(_)) => {}
            Err(error) if error.is_unreadable() => all_notes_readable = false,
            Err(error) => return Err(error),
        }
    }

    let retain = |manifest, is_verified| collector.retain(&manifest, is_verified);
    let backups = repository.backups().visit(Paging::Sparse, retain).await?;
    let exists = |id: &String| backups.iter().any(|backup| backup.id == *id);
    for id in tracked.listed.iter().filter(|id| !exists(id)).take(MAX_BACKUPS_PER_RUN) {
        if matches!(repository.backups().view(id).await, Err(BackupError::Missing(_))) {
            pruned.backups.push(id.clone());
        }
    }

    let mut held = repository.markers().held().await?;
    held.extend(tracked.held.iter().cloned());
    let mut plan = plan(&backups, &held, retention, verified, is_urgent, now);
    let mut removable = BTreeMap::new();
    let mut has_conflict = false;
    for cluster in &plan.clusters {
        if !cluster.outdated.is_empty() {
            match contained(repository, &plan, cluster, &backups, pruned).await {
                Ok(ids) => removable.extend(ids),
                Err(error) => {
                    has_conflict = true;
                    pruned.fail(&error);
                }
            }
        }
    }

    let increments = merged_increments(repository, now).await?;
    for (id, successor) in removable {
        let manifest = match repository.backups().view(id).await {
            // Another run has removed it.
            Err(BackupError::Missing(_)) => continue,
            manifest => manifest?,
        };
        // The operator does not track merged backups, and a retention policy releases many at once.
        if !is_urgent
            && !is_merged(&manifest.cluster)
            && pruned.backups.len() >= MAX_BACKUPS_PER_RUN
        {
            continue;
        }

        let successor = repository.backups().view(successor).await?;
        let replaced = collector.replaced(&manifest, &successor).await?;
        if let Err(error) = remove_backup(repository, id, false).await {
            pruned.fail(&error);
            // A retention policy also refuses to overwrite the mark of an earlier attempt.
            if let Err(error) = repository.markers().mark_superseded(id).await {
                tracing::debug!(%error, "cannot mark the backup as superseded");
            }
            continue;
        }

        pruned.backups.push(id.to_owned());
        plan.note_removed(id);
        collector.release(&manifest, &replaced);
    }
    if let Err(error) = repository.backups().remove_stale_marks(&backups).await {
        pruned.fail(&error);
    }

    if !has_conflict
        && let Err(error) =
            Box::pin(remove_increments(repository, &plan, expiry, increments, collector, pruned))
                .await
    {
        pruned.fail(&error);
    }

    let witnesses = match plan.witnesses() {
        Ok(witnesses) => witnesses,
        Err(id) => {
            pruned.warn(&format!(
                "unused objects were kept: the manifest of backup {id} cannot be read; run \
             `cretoai-backup repair`, or upgrade if a later release has written it"
            ));
            return Ok(());
        }
    };
    if !all_notes_readable || !repository.backups().hidden().await?.is_empty() {
        return Ok(());
    }

    let verified =
        Vec::from_iter(backups.iter().filter(|backup| witnesses.contains(&backup.id.as_str())));
    // The inventory uses the other objects of a backup that was verified, and then found damaged.
    for (backup, state) in repository.backups().counted(&backups).await? {
        if !backup.verified && state.justifies_deletes() && !pruned.backups.contains(&backup.id) {
            collector.add_copies(&repository.backups().view(&backup.id).await?);
        }
    }

    let (garbage, kept) = collector.garbage(&verified, now).await?;
    match kept {
        Some(Kept::LastCopy(warning)) => {
            *keeps_last_copy = true;
            // This warning replaces any earlier one.
            pruned.warning = None;
            pruned.warn(&warning);
        }
        Some(Kept::Unreplaced(name)) => {
            pruned.warn(&format!("kept object {name}: no backup is known to replace it"));
        }
        None => {}
    }
    collector.remove_objects(garbage, &backups, !*keeps_last_copy, now).await
}

/// Returns the outdated backups of a cluster whose records remain in a backup that stays, each with
/// that backup, which is called the witness.
///
/// The witness is the plan's anchor if evidence from outside the bucket supports it. Otherwise it
/// is the longest backup, provided that the key ring reads it.
async fn contained<'a>(
    repository: &Repository,
    plan: &Plan<'a>,
    cluster: &retention::Plan<'a>,
    backups: &[Listed],
    pruned: &mut Pruned,
) -> Result<Vec<(&'a str, &'a str)>, BackupError> {
    let anchor = repository.backups().view(cluster.anchor).await?;
    let trust = repository.trust();
    match forks::check(repository, cluster.anchor, &anchor, backups).await {
        // The chain hashes in the manifests are still compared.
        Err(BackupError::Key { .. }) if trust.pin.is_none() => {
            pruned.warn("histories were not compared: the backups' encryption key is not set");
        }
        checked => checked?,
    }

    let is_trusted = trust.supports(&anchor);
    let witness_id = if is_trusted { cluster.anchor } else { cluster.longest };
    let mut witness = cluster.anchor;
    let mut manifest = anchor;
    if witness_id != cluster.anchor {
        let longest = repository.backups().view(witness_id).await?;
        if repository.keys().key_of(&longest.lineage).is_ok() {
            witness = witness_id;
            manifest = longest;
        }
    }
    repository.objects().check_listed(&manifest).await?;

    let cutoff = repository.cutoffs().newest(&manifest.cluster).await?;
    let expired = repository.cutoffs().expired_up_to(cutoff.as_ref(), &mut manifest).await?;
    let mut records = Records::new(repository, &manifest);
    records.expired = expired;
    records.expired_before_ms = cutoff.map_or(0, |cutoff| cutoff.before_ms);
    records.check(witness, cluster.anchor).await?;

    let mut contained = Vec::new();
    for &id in &cluster.outdated {
        let compared = records.check(witness, id).await;
        let (comparison, reason) = match &compared {
            Ok(false) if crate::guard!(PruneNeedsContainment) => {
                (Comparison::NotContained, format!("backup {witness} does not contain it"))
            }
            Ok(_) => (Comparison::Contained, String::new()),
            Err(BackupError::Key { needed, .. }) => {
                (Comparison::NeedsKey, format!("comparing it needs key {needed}"))
            }
            Err(BackupError::Conflict { .. }) => {
                (Comparison::Conflict, format!("it conflicts with backup {witness}"))
            }
            Err(_) => return compared.and(Ok(Vec::new())),
        };
        match plan.judge((id, witness), comparison, is_trusted) {
            Verdict::Remove => contained.push((id, witness)),
            Verdict::Keep => pruned.warn(&format!("kept backup {id}: {reason}")),
            Verdict::Fail => return compared.and(Ok(Vec::new())),
        }
    }
    Ok(contained)
}

/// Returns the increments whose merge is at least [`MERGED_SECONDS`] old, or all of them
/// if the trash is emptied now.
async fn merged_increments(
    repository: &Repository,
    now: Timestamp,
) -> Result<Vec<IncrementName>, BackupError> {
    let mut names = repository.increments().list_readable().await?;
    if !names.is_empty() && !repository.dir().is_emptying_now() {
        let end = repository.manifests().verified_end_at(now.as_second() - MERGED_SECONDS).await?;
        names.retain(|name| name.last <= end);
    }
    Ok(names)
}

/// Fails if the backup `id` lacks an object, because a restore may then need the increments that it
/// has merged. A loss that a person has accepted is for good, and must not stop pruning for ever.
async fn check_whole_or_accepted(repository: &Repository, id: &str) -> Result<(), BackupError> {
    let backup = repository.backups().view(id).await?;
    let fault = match repository.objects().check_listed(&backup).await {
        Err(error) if error.is_unreadable() => error,
        checked => return checked,
    };

    let inventory = Inventory::open_sparse(repository).await?;
    let mut holes = inventory.holes();
    holes.retain(|hole| hole.first <= backup.sequence && hole.last >= backup.first());
    let is_accepted = !holes.is_empty() && holes.iter().all(|hole| hole.accepted);
    if is_accepted { Ok(()) } else { Err(fault) }
}

/// Deletes the increments whose records are in a verified backup that stays, and moves those to the
/// trash that have expired.
async fn remove_increments(
    repository: &Repository,
    plan: &Plan<'_>,
    expiry: ExpirySettings,
    mut names: Vec<IncrementName>,
    collector: &mut Collector<'_>,
    pruned: &mut Pruned,
) -> Result<(), BackupError> {
    if names.is_empty() {
        return Ok(());
    }

    let store = ChainDecoder::new(repository);
    let mut purge = store.purge(expiry).await?;
    let expired = store.expiry().await?.sequence;
    for name in Vec::from_iter(names.extract_if(.., |name| name.last <= expired)) {
        let path = repository.increments().path(&name.to_string());
        let result = repository.dir().remove(&path).await;
        collector.note_removal(result, 1)?;
    }

    let names =
        names.into_iter().map(|name| (name, name.first.max(expired + 1)..=name.last)).collect();
    for (id, within) in plan.merged(names, &repository.keys().current_id()) {
        check_whole_or_accepted(repository, id).await?;
        for name @ IncrementName { first, last, .. } in within {
            let path = format!("{}/{name}", Directory::Continuous);
            let explanation = match purge.delete(&path).await? {
                // It starts before the cutoff, and goes with a program that has the age.
                cretoai_trash::Verdict::Kept(reason, _) if reason.is_setting() => continue,
                cretoai_trash::Verdict::Kept(Reason::Fork, _) => {
                    format!("it conflicts with backup {id}")
                }
                cretoai_trash::Verdict::Kept(Reason::LastCopy | Reason::WrongCutoff, _) => {
                    format!("its copy in backup {id} does not count yet")
                }
                cretoai_trash::Verdict::Kept(reason, records) => {
                    KeptEntry { path, reason, records, has_hold: purge.has_hold() }.log();
                    format!("it cannot be compared with backup {id}")
                }
                verdict => {
                    collector.removed += usize::from(verdict == cretoai_trash::Verdict::Deleted);
                    continue;
                }
            };
            pruned.warn(&format!("kept increment {first}-{last}: {explanation}"));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use crate::commands::{delete::delete_backup, verify::mark_verified};
    use crate::format::manifest::{MERGED, Manifest, Object, Segment, Summary, VERSION};
    use cretoai_types::Hash;
    use object_store::memory::InMemory;
    use std::sync::Arc;

    const DAY: SignedDuration = SignedDuration::from_hours(24);

    /// The manifest of a backup without records.
    fn manifest(day: i64, lineage: Object) -> Manifest {
        Manifest {
            version: VERSION,
            chain_id: Hash::ZERO,
            cluster: String::new(),
            node: String::new(),
            made_at: Timestamp::from_second(day * 86_400).unwrap(),
            sequence: 0,
            chain_hash: Hash::ZERO,
            lineage,
            snapshot: None,
            erasures: Vec::new(),
            pages: Vec::new(),
            start: None,
            segments: Vec::new(),
        }
    }

    async fn no_certificates(bucket: &Repository) -> Object {
        let lineage = cretoai_types::encode(&cretoai_archive::Lineage(Vec::new()));
        bucket.blobs().write(lineage.into()).await.unwrap().0
    }

    fn backup(day: i64, verified: bool) -> Listed {
        let made_at = Timestamp::from_second(day * 86_400).unwrap();
        let manifest = Summary {
            cluster: String::new(),
            made_at,
            first: 1,
            sequence: 0,
            chain_hash: Hash::ZERO,
            payloads: 0,
            stored: 0,
            key: None,
            lineage: Object { hash: Hash::ZERO, bytes: 0, stored: 0, key: None },
        };
        Listed { id: format!("{day:03}"), manifest: Ok(manifest), verified }
    }

    fn gone(backups: &[Listed], count: Option<usize>, days: Option<i64>) -> Vec<String> {
        let max_age = days.map(|days| SignedDuration::from_hours(24 * days));
        outdated(
            backups,
            Retention { count, max_age },
            None,
            Timestamp::from_second(10 * 86_400).unwrap(),
        )
    }

    #[test]
    fn slow_clock_keeps_the_newest_scheduled_backups() {
        let backups = Vec::from_iter((9..=14).map(|day| backup(day, true)));
        assert_eq!(gone(&backups, Some(3), None), ["009", "010", "011"]);
    }

    #[test]
    fn merge_from_a_clock_that_was_ahead_goes_once_its_successor_is_verified() {
        let mut backups = [backup(10, true), backup(400, true)];
        for (backup, sequence) in backups.iter_mut().zip([90, 70]) {
            let summary = backup.manifest.as_mut().unwrap();
            summary.cluster = format!("prod{MERGED}");
            summary.sequence = sequence;
        }

        let retention = Retention { count: Some(1), max_age: None };
        let now = Timestamp::from_second(10 * 86_400).unwrap();
        assert_eq!(outdated(&backups, retention, Some("010"), now), ["400"]);
        assert_eq!(outdated(&backups, retention, None, now), [""; 0]);
    }

    #[test]
    fn scheduled_backup_from_a_clock_that_was_ahead_goes_in_its_turn() {
        let mut backups = [8, 9, 10, 400].map(|day| backup(day, true));
        for (backup, sequence) in backups.iter_mut().zip([10, 30, 40, 20]) {
            backup.manifest.as_mut().unwrap().sequence = sequence;
        }

        assert_eq!(gone(&backups, Some(3), None), ["008"]);
        assert_eq!(gone(&backups, Some(2), None), ["008", "400"]);
        assert_eq!(gone(&backups, None, Some(1)), ["008"]);
        assert_eq!(gone(&backups, None, Some(0)), ["008", "009", "400"]);
    }

    #[test]
    fn only_verified_backups_count() {
        let backups = [
            backup(1, true),
            backup(2, true),
            backup(3, false),
            backup(4, true),
            backup(5, false),
            backup(6, false),
        ];
        assert_eq!(gone(&backups, Some(2), None), ["001", "003"]);
        assert_eq!(gone(&backups, Some(1), None), ["001", "002", "003"]);
        assert_eq!(gone(&backups, None, None), ["003"]);
    }

    #[test]
    fn the_last_good_one_stays_however_old_it_is() {
        let backups = [backup(1, true), backup(2, true), backup(9, false)];
        assert_eq!(gone(&backups, None, Some(3)), ["001"]);
        assert_eq!(gone(&backups, Some(0), Some(0)), ["001"]);
        assert_eq!(gone(&[backup(1, false), backup(2, false)], Some(1), Some(0)), [""; 0]);
        let mut damaged = backup(3, true);
        damaged.manifest = Err("damaged".into());
        assert_eq!(gone(&[backup(1, true), damaged], Some(1), Some(1)), [""; 0]);
    }

    #[test]
    fn what_was_verified_just_now_stays_although_its_clock_was_behind() {
        let backups = [backup(1, true), backup(2, true), backup(3, true)];
        let retention = Retention { count: Some(1), max_age: None };
        let now = Timestamp::from_second(10 * 86_400).unwrap();
        assert_eq!(outdated(&backups, retention, Some("002"), now), ["001"]);
        assert_eq!(outdated(&backups, retention, Some("003"), now), ["001", "002"]);
    }

    #[test]
    fn a_backup_of_a_node_that_was_behind_takes_the_place_of_none_that_goes_further() {
        let mut backups = [1, 2, 3, 4].map(|day| backup(day, true));
        for (backup, sequence) in backups.iter_mut().zip([70, 90, 90, 10]) {
            backup.manifest.as_mut().unwrap().sequence = sequence;
        }
        assert_eq!(gone(&backups, Some(1), None), ["001", "002"]);
    }

    #[test]
    fn each_owner_of_a_chain_has_a_retention_of_its_own() {
        let mut backups = [1, 2, 3, 4, 5].map(|day| backup(day, day != 2));
        for (backup, owner) in backups.iter_mut().zip(["alice", "bob", "bob", "alice", "bob"]) {
            backup.manifest.as_mut().unwrap().cluster = owner.into();
        }
        let retention = Retention { count: Some(1), max_age: None };
        let now = Timestamp::from_second(10 * 86_400).unwrap();
        assert_eq!(outdated(&backups, retention, Some("004"), now), ["001"]);
        assert_eq!(outdated(&backups, retention, Some("005"), now), ["002", "003"]);
        assert_eq!(outdated(&backups, retention, None, now), ["001", "002", "003"]);
    }

    #[tokio::test]
    async fn what_is_removed_while_it_is_verified_is_not_called_verified() {
        let bucket = Repository::new(Arc::new(InMemory::new()), "bucket", "", Hash::ZERO, None);
        let (object, _) = bucket.blobs().write("certificates".into()).await.unwrap();
        let id = bucket.manifests().publish(&manifest(1, object)).await.unwrap();
        mark_verified(&bucket, &id).await.unwrap();
        delete_backup(&bucket, &id).await.unwrap();
        let gone = mark_verified(&bucket, &id).await.unwrap_err();
        assert!(matches!(gone, BackupError::Missing(_)), "{gone}");
    }

    #[tokio::test]
    async fn an_object_goes_with_the_last_backup_that_names_it() {
        let bucket = Repository::new(Arc::new(InMemory::new()), "bucket", "", Hash::ZERO, None);
        let mut objects = Vec::new();
        for content in ["old", "shared", "new", "of an unfinished backup"] {
            objects.push(bucket.blobs().write(content.into()).await.unwrap().0);
        }
        for (day, own) in [(1, objects[0]), (2, objects[2])] {
            let mut manifest = manifest(day, no_certificates(&bucket).await);
            let segment = |object| Segment {
                object,
                last: 1,
                chain_hash: Hash::ZERO,
                payloads: 1,
                blocks: false,
            };
            manifest.segments.extend([objects[1], own].map(segment));
            let id = bucket.manifests().publish(&manifest).await.unwrap();
            mark_verified(&bucket, &id).await.unwrap();
        }
        let now = Timestamp::now();
        let retention = Retention { count: Some(1), max_age: None };
        let pruned = prune_at(&bucket, retention, None, Tracked::default(), now + DAY * 2).await;
        assert_eq!(pruned.failure, None);
        assert_eq!((pruned.backups.len(), pruned.objects), (1, 2));
        let left = bucket.blobs().list().await.unwrap();
        assert_eq!(left.len(), 3, "with the certificates");
        assert!(objects[1..3].iter().all(|object| left.contains_key(&object.name())));
    }

    #[tokio::test]
    async fn what_a_lost_pod_removed_is_told_by_the_next_one() {
        let bucket = Repository::new(Arc::new(InMemory::new()), "bucket", "", Hash::ZERO, None);
        let mut ids = Vec::new();
        for day in 1..=3 {
            let object = no_certificates(&bucket).await;
            let id = bucket.manifests().publish(&manifest(day, object)).await.unwrap();
            mark_verified(&bucket, &id).await.unwrap();
            ids.push(id);
        }
        let retention = Retention { count: Some(1), max_age: None };
        let reported =
            async |listed: &[String]| prune(&bucket, retention, None, listed).await.backups;
        assert_eq!(reported(&[]).await, ids[..2]);
        // The caller has not received that result.
        assert_eq!(reported(&ids[..]).await, ids[..2]);
        assert_eq!(reported(&ids[2..]).await, [""; 0]);
    }

    #[tokio::test]
    async fn what_an_unfinished_backup_has_stays_as_long_as_it_may_go_on() {
        let bucket = Repository::new(Arc::new(InMemory::new()), "bucket", "", Hash::ZERO, None);
        let (object, _) = bucket.blobs().write("records".into()).await.unwrap();
        bucket.manifests().note_view(&manifest(1, object).to_view()).await.unwrap();
        let retention = Retention { count: None, max_age: None };
        for (days, objects) in [(5, 0), (7, 1)] {
            let now = Timestamp::now() + DAY * days;
            let pruned = prune_at(&bucket, retention, None, Tracked::default(), now).await;
            assert_eq!(pruned.failure, None);
            assert_eq!(pruned.objects, objects, "after {days} days");
        }
        assert!(bucket.manifests().notes().await.unwrap().is_empty());
    }

    #[test]
    fn warning_about_a_failed_move_has_its_cause_however_long_the_path_is() {
        let mut pruned = Pruned::default();
        pruned.fail(&BackupError::not_moved("p".repeat(MAX_WARNING), "the disk is full".into()));
        assert!(pruned.warning.unwrap().contains("the disk is full"));
    }

    #[test]
    fn kubernetes_keeps_the_whole_result() {
        let many: Vec<_> = (1..=100).map(|day| backup(day, true)).collect();
        let first = gone(&many, Some(1), None);
        assert_eq!((first.len(), first[0].as_str()), (MAX_BACKUPS_PER_RUN, "001"));
        let id = "20261217t164500218z-0123456789abcdef0123456789abcdef";
        let pruned = Pruned {
            backups: vec![id.to_owned(); MAX_BACKUPS_PER_RUN],
            objects: 9_999,
            failure: Some("\"".repeat(MAX_FAILURE)),
            warning: Some("w".repeat(MAX_WARNING)),
        };
        // The facts about the verified backup come before it.
        let result = format!("{:#}", serde_json::json!({ "pruned": pruned }));
        assert!(result.len() < 4096 - 512, "{}", result.len());
    }
}
