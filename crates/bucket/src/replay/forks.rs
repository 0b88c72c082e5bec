//! Compares the histories of the backups in a bucket.
//!
//! Keys of a closed epoch can still sign, so a backup can be valid by itself and yet be a fork.
//! Invariant: two backups whose certificates contradict each other are an error. Only evidence from
//! outside the bucket ([`Trust`]) resolves the conflict; length and age never do.

use super::{end::unreadable_after, lineage::read_lineage};
pub use crate::trust::Trust;
use crate::{
    BackupError,
    format::{
        content::Content,
        increment::extend_lineage,
        manifest::{Object, Summary},
        view::ManifestView,
    },
    listing::{Listed, Paging},
    repository::Repository,
};
use cretoai_archive::{Increment, Lineage, Replay};
use cretoai_control::keys::MlDsa87;
use cretoai_types::{Hash, Sequence, decode, encode};
use std::sync::Arc;
use tracing::{info, warn};

/// The backup ID that stands for the verified backup with the most records.
pub const LATEST: &str = "latest";

/// Resolves [`LATEST`] to a backup ID. Any other ID is returned unchanged.
///
/// # Errors
/// [`BackupError::Settings`] if no backup qualifies, [`BackupError::Unreadable`] if a later one
/// cannot be read, and the bucket's errors.
pub async fn resolve(repository: &Repository, id: &str) -> Result<String, BackupError> {
    if id != LATEST {
        return Ok(id.to_owned());
    }

    let backups = repository.backups().list().await?;
    let (id, summary) = select(repository, &backups).await?;
    let is_confirmed = repository.trust().confirmed == Some(summary.chain_hash);
    match unreadable_after(repository, (&id, &summary), &backups, &[]).await? {
        Some(reason) if !is_confirmed => {
            Err(BackupError::Unreadable { sequence: summary.sequence, why: reason })
        }
        _ => Ok(id),
    }
}

/// Returns the verified backup with the most records, which [`LATEST`] stands for.
///
/// A backup with the confirmed chain hash is preferred, and then those that the key ring decrypts.
/// One that was found damaged still counts, or else the damage would shorten the ledger. One whose
/// certificates are lost, or miss the pin, is skipped.
pub(crate) async fn select(
    repository: &Repository,
    backups: &[Listed],
) -> Result<(String, Summary), BackupError> {
    let counted = repository.backups().counted(backups).await?;
    let counted: Vec<_> = counted.into_iter().map(|(backup, _)| backup).collect();
    let mut verified: Vec<_> = readable(&counted).collect();

    // In a shared bucket each owner may have its own key. If none matches, the read reports it.
    let decrypts = |summary: &Summary| repository.keys().decrypts(summary.key);
    let trust = repository.trust();
    verified.sort_by_key(|(backup, summary)| {
        let is_confirmed = trust.confirmed == Some(summary.chain_hash);
        (is_confirmed, decrypts(summary), summary.sequence, backup.verified)
    });

    while let Some((backup, summary)) = verified.pop() {
        if trust.pin.is_some() || (!backup.verified && decrypts(summary)) {
            let lineage = certified(repository, &backup.id).await?;
            if !lineage.is_some_and(|lineage| trust.pin.is_none() || trust.is_pinned(&lineage)) {
                continue;
            }
        } else if decrypts(summary) && !verified.is_empty() {
            match repository.blobs().get(&summary.lineage).await {
                Err(error) if error.is_unreadable() => continue,
                read => drop(read?),
            }
        }

        for newer in backups.iter().filter(|other| other.id > backup.id && !other.verified) {
            warn!(id = newer.id, "skipping a newer backup that is not verified");
        }
        info!(id = backup.id, "resolved the latest verified backup");
        // Expiry and restores make backups start late on purpose. The inventory names a loss.
        if summary.first > 1 {
            info!(first = summary.first, "the latest backup starts after the first record");
        }
        return Ok((backup.id.clone(), summary.clone()));
    }

    let unreadable = counted.iter().rev().find_map(|backup| backup.manifest.as_ref().err());
    let fix = unreadable.map_or_else(
        || {
            "check the bucket, prefix and chain ID, or name an ID from `cretoai-backup list`; \
             `cretoai-backup verify ID` verifies a new backup, and `cretoai-backup repair` \
             recovers one that has lost its manifest, and `cretoai-backup undelete` deleted ones \
             in a versioned S3 bucket"
                .to_owned()
        },
        |reason| format!("the newest one cannot be read: {reason}"),
    );
    Err(BackupError::Settings(format!(
        "{LATEST}: {} has no verified backup{} among {}; {fix}",
        repository.dir().location(),
        if trust.pin.is_some() { " that satisfies the pin" } else { "" },
        backups.len()
    )))
}

/// Returns whether a backup that ends at `last` may be removed without a comparison of its records.
///
/// The backup may be of a fork, so its own age has to count as well as the cutoff. For example,
/// `repair` creates a new backup of old records.
pub(crate) const fn has_backup_expired(
    last: u64,
    created_ms: u64,
    cutoff: u64,
    before_ms: u64,
) -> bool {
    last < cutoff && created_ms < before_ms
}

/// Checks the backup `id` against the repository's [`Trust`] and against the other `backups`.
pub(crate) async fn check(
    repository: &Repository,
    id: &str,
    manifest: &ManifestView,
    backups: &[Listed],
) -> Result<(), BackupError> {
    let trust = repository.trust();
    let own = read_lineage(repository, id, &manifest.lineage).await?;
    trust.check_pin(&format!("backup {id}"), &own)?;
    if trust.confirmed == Some(manifest.chain_hash) || repository.backups().has_compared(id) {
        return Ok(());
    }

    let mut earlier = Vec::new();
    for (backup, summary) in readable(backups).filter(|(backup, _)| backup.id != id) {
        // Manifests grow with the chain, so this does not read them again.
        let Some(other) = certified_states(repository, &summary.lineage).await? else { continue };
        let epoch = own.0.last().zip(other.0.last()).and_then(|(own, other)| own.conflict(other));
        if let Some(epoch) = epoch {
            // Signatures are checked only now: unsigned data is no evidence of a fork.
            if certified(repository, &backup.id).await?.is_some() {
                let reason = format!("their certificates disagree in epoch {epoch}");
                return Err(conflict(id, &backup.id, reason));
            }
        } else if backup.verified && summary.sequence <= manifest.sequence {
            earlier.push((summary.sequence, &backup.id));
        }
    }

    // Certificates do not show a fork within an epoch; records do. Each verified backup was
    // compared with its predecessors, so the newest and the longest stand for the rest.
    let mut compared = vec![earlier.last(), earlier.iter().max()];
    compared.dedup();
    let mut records = Records::new(repository, manifest);
    for (_, other) in compared.into_iter().flatten() {
        match records.check(id, other).await {
            // The object shows as a hole, and must not hide the other records.
            Err(error) if error.is_unreadable() => {
                warn!(%error, other, "cannot compare two backups")
            }
            compared => drop(compared?),
        }
    }

    repository.backups().note_compared(id);
    Ok(())
}

/// Checks a backup against the increments that no earlier verification has compared.
///
/// Validators that were rolled back confirm their new history, so a confirmed chain hash overrules
/// only increments that were signed in an earlier epoch.
pub(crate) async fn check_increments(
    repository: &Repository,
    id: &str,
    manifest: &ManifestView,
    backups: &[Listed],
) -> Result<(), BackupError> {
    let verified = readable(backups).filter(|(backup, summary)| {
        backup.verified && backup.id != id && repository.keys().decrypts(summary.key)
    });
    let compared = verified.map(|(_, summary)| summary.sequence).max().unwrap_or_default();

    let trust = repository.trust();
    let mut records = Records::new(repository, manifest);
    let names = repository.increments().list_readable().await?;
    for name in names.iter().filter(|name| name.last > compared && name.first <= manifest.sequence)
    {
        let increment = match repository.increments().get(name).await {
            Err(error) if error.is_unreadable() => continue,
            read => read?.1,
        };

        let sequence = name.last.min(manifest.sequence);
        if records.agrees(&increment, sequence).await? != Some(false) {
            continue;
        }

        let ours = read_lineage(repository, id, &manifest.lineage).await?;
        let Some(theirs) = extend_lineage(&ours, &increment) else { continue };
        let is_overruled = trust.check_pin(id, &theirs).is_err()
            || (trust.confirmed == Some(manifest.chain_hash)
                && theirs.next_epoch() < ours.next_epoch());
        if !is_overruled && Replay::begin(&theirs, manifest.chain_id, Arc::new(MlDsa87)).is_ok() {
            return Err(BackupError::Diverged(format!(
                "backup {id} conflicts with the continuous archive at sequence {sequence}"
            )));
        }
    }
    Ok(())
}

/// Returns the chain hash that an increment claims after `sequence`. It is not verified.
pub fn claimed_hash(increment: &Increment, sequence: u64) -> Option<Hash> {
    let end = &increment.checkpoint.as_ref()?.state;
    if end.sequence.0 == sequence {
        return Some(end.chain_hash);
    }

    let content = Content::of_blocks(increment.blocks.clone().into());
    let next =
        content.proposals().find(|proposal| proposal.sequence.0.checked_sub(1) == Some(sequence));
    next.map(|next| next.prev)
}

/// Looks up chain hashes in the records of one backup.
pub(crate) struct Records<'a> {
    repository: &'a Repository,
    manifest: &'a ManifestView,
    /// The chain hash after each sequence, from the segment that was read last.
    cached: Vec<(u64, Hash)>,
    /// The last sequence that has expired, or 0. The records up to it need not be contained.
    pub(crate) expired: u64,
    /// The time before which those records lie, in Unix milliseconds.
    pub(crate) expired_before_ms: u64,
}

impl<'a> Records<'a> {
    pub(crate) const fn new(repository: &'a Repository, manifest: &'a ManifestView) -> Self {
        Self { repository, manifest, cached: Vec::new(), expired: 0, expired_before_ms: 0 }
    }

    /// Returns the chain hash after `sequence`, if this backup has it.
    async fn chain_hash(&mut self, sequence: u64) -> Result<Option<Hash>, BackupError> {
        if sequence.saturating_add(1) < self.manifest.first() {
            return Ok(None);
        }
        if sequence >= self.manifest.sequence {
            return Ok((sequence == self.manifest.sequence).then_some(self.manifest.chain_hash));
        }

        let holder = self.repository.pages().segment_at(self.manifest, sequence).await?;
        // An earlier backup usually ends where a segment of this one does.
        if let Some(segment) = holder.filter(|segment| segment.last == sequence) {
            return Ok(Some(segment.chain_hash));
        }

        let find = |hashes: &[(u64, Hash)]| {
            hashes.iter().find(|(after, _)| *after == sequence).map(|(_, hash)| *hash)
        };
        if let (None, Some(segment)) = (find(&self.cached), &holder) {
            let content = Content::of(segment, self.repository.blobs().get(&segment.object).await?);
            // Each record names the chain hash before it.
            let hashes = content
                .proposals()
                .filter_map(|proposal| Some((proposal.sequence.0.checked_sub(1)?, proposal.prev)));
            self.cached = hashes.collect();
        }
        Ok(find(&self.cached))
    }

    /// Returns whether this backup and an increment have the same chain hash at `sequence`, or
    /// `None` unless both reach it.
    pub(crate) async fn agrees(
        &mut self,
        increment: &Increment,
        sequence: u64,
    ) -> Result<Option<bool>, BackupError> {
        let ours = self.chain_hash(sequence).await?;
        Ok(ours.zip(claimed_hash(increment, sequence)).map(|(ours, theirs)| ours == theirs))
    }

    /// Returns whether this backup, `id`, contains all records of the backup `other`.
    ///
    /// # Errors
    /// [`BackupError::Conflict`] if a quorum signed a different history for `other`.
    pub(crate) async fn check(&mut self, id: &str, other: &str) -> Result<bool, BackupError> {
        let theirs = match self.repository.backups().view_with(other, Paging::Lazy).await {
            Err(error) if error.is_unreadable() => return Ok(false),
            theirs => theirs?,
        };
        let expired = self.expired;
        let Some(ours) = self.chain_hash(theirs.sequence).await? else {
            let created_ms = theirs.made_at.as_millisecond().unsigned_abs();
            return Ok(has_backup_expired(
                theirs.sequence,
                created_ms,
                expired,
                self.expired_before_ms,
            ));
        };

        if ours != theirs.chain_hash {
            if certified(self.repository, other).await?.is_none() {
                return Ok(false);
            }
            // The sequence at which a chain was restored has two chain hashes. An object that ends
            // there has the old chain's, and a backup that ends there has the new chain's ID. They
            // cannot disagree, because the genesis names the old hash.
            if !crate::guard!(OpeningIsNoFork, theirs.chain_hash == self.manifest.chain_id) {
                let reason = format!("their chain hashes differ at sequence {}", theirs.sequence);
                return Err(conflict(id, other, reason));
            }
        }

        Ok(self.manifest.first() <= theirs.first().max(expired.saturating_add(1)))
    }
}

/// Returns the certificates in `object` without signatures and keys, unless they cannot be read or
/// miss the pin. They are cached, because each inventory compares those of all backups, and those
/// grow by 40 kB with each epoch of six validators.
async fn certified_states(
    repository: &Repository,
    object: &Object,
) -> Result<Option<Arc<Lineage>>, BackupError> {
    let cache = &repository.caches.certified_states;
    let trust = repository.trust();
    if let Some(cached) = cache.get(&object.hash).filter(|_| trust.pin.is_none()) {
        return Ok(Some(cached));
    }

    let encoded = match repository.blobs().get_unmarked(object).await {
        Err(error) if error.is_unreadable() || matches!(error, BackupError::Key { .. }) => {
            return Ok(None);
        }
        encoded => encoded?,
    };
    let lineage = decode::<Lineage>(&encoded).ok();
    let lineage = lineage.filter(|lineage| trust.pin.is_none() || trust.is_pinned(lineage));
    let Some(mut lineage) = lineage else { return Ok(None) };

    for step in lineage.0.iter_mut().flat_map(|chain| &mut chain.epochs) {
        step.certificate.signatures = Vec::new();
        step.validators.members = Vec::new();
    }
    let bytes = encode(&lineage).len();
    let lineage = Arc::new(lineage);
    cache.insert(object.hash, Arc::clone(&lineage), bytes);
    Ok(Some(lineage))
}

/// Returns the certificates of a backup, if they are valid and prove the end that its manifest
/// claims.
async fn certified(repository: &Repository, id: &str) -> Result<Option<Lineage>, BackupError> {
    let Some((manifest, lineage)) = read_unverified(repository, id).await? else { return Ok(None) };
    let replay = Replay::begin(&lineage, manifest.chain_id, Arc::new(MlDsa87));
    let claimed = (Sequence(manifest.sequence), manifest.chain_hash);
    Ok(replay.is_ok_and(|replay| replay.end() == claimed).then_some(lineage))
}

/// Returns the manifest and the unverified certificates of a backup, unless they cannot be read.
async fn read_unverified(
    repository: &Repository,
    id: &str,
) -> Result<Option<(ManifestView, Lineage)>, BackupError> {
    let read = async {
        let manifest = repository.backups().view_with(id, Paging::Lazy).await?;
        let lineage = read_lineage(repository, id, &manifest.lineage).await?;
        Ok::<_, BackupError>((manifest, lineage))
    };
    match read.await {
        Err(error) if error.is_unreadable() || matches!(error, BackupError::Key { .. }) => Ok(None),
        read => read.map(Some),
    }
}

/// Yields the backups whose manifests can be read.
fn readable(backups: &[Listed]) -> impl Iterator<Item = (&Listed, &Summary)> {
    backups.iter().filter_map(|backup| Some((backup, backup.manifest.as_ref().ok()?)))
}

fn conflict(one: &str, other: &str, reason: String) -> BackupError {
    BackupError::Conflict { one: one.to_owned(), other: other.to_owned(), why: reason }
}
