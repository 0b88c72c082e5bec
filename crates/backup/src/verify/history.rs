//! Compares the histories of the backups in a bucket.
//!
//! Keys of a closed epoch can still sign, so a backup can be valid by itself and yet be a fork.
//! Invariant: two backups whose certificates contradict each other are an error. Only evidence from
//! outside the bucket ([`Trust`]) resolves the conflict; length and age never do.

pub use crate::trust::Trust;
use crate::{
    BackupError,
    content::Content,
    manifest::{Manifest, Summary},
    repository::{Listed, Repository},
    verify::lineage,
};
use cretoai_archive::{Lineage, Replay};
use cretoai_control::keys::MlDsa87;
use cretoai_types::{Hash, Sequence, decode};
use std::sync::Arc;
use tracing::{info, warn};

/// The backup ID that stands for the verified backup with the most records.
pub const LATEST: &str = "latest";

/// Resolves [`LATEST`] to a backup ID. Any other ID is returned unchanged.
///
/// # Errors
/// [`BackupError::Settings`] if no backup qualifies, and the bucket's errors.
pub async fn resolve(repository: &Repository, id: &str) -> Result<String, BackupError> {
    if id != LATEST {
        return Ok(id.to_owned());
    }
    let backups = repository.backups().await?;
    let mut verified: Vec<_> = readable(&backups).filter(|(backup, _)| backup.verified).collect();
    // In a shared bucket each owner may have its own key. If none matches, the read reports it.
    let decrypts = |summary: &Summary| summary.key.is_none() || summary.key == repository.key_id();
    let trust = repository.trust();
    verified.sort_by_key(|(_, summary)| {
        (trust.confirmed == Some(summary.chain_hash), decrypts(summary), summary.sequence)
    });
    for (backup, _) in verified.into_iter().rev() {
        if trust.pin.is_some() {
            let lineage = certified(repository, &backup.id).await?;
            if !lineage.is_some_and(|lineage| trust.is_pinned(&lineage)) {
                continue;
            }
        }
        for newer in backups.iter().filter(|other| other.id > backup.id && !other.verified) {
            warn!(id = newer.id, "skipping a newer backup that is not verified");
        }
        info!(id = backup.id, "resolved the latest verified backup");
        return Ok(backup.id.clone());
    }
    Err(BackupError::Settings(format!(
        "{LATEST}: {} has no verified backup{} among {}; check the bucket, prefix and chain ID, or \
         name an ID from `cretoai-backup list`",
        repository.location(),
        if trust.pin.is_some() { " that satisfies the pin" } else { "" },
        backups.len()
    )))
}

fn readable(backups: &[Listed]) -> impl Iterator<Item = (&Listed, &Summary)> {
    backups.iter().filter_map(|backup| Some((backup, backup.manifest.as_ref().ok()?)))
}

/// Checks the backup `id` against the repository's [`Trust`] and against the other `backups`.
pub(crate) async fn check(
    repository: &Repository,
    id: &str,
    manifest: &Manifest,
    backups: &[Listed],
) -> Result<(), BackupError> {
    let trust = repository.trust();
    let own = lineage(repository, id, manifest).await?;
    trust.check_pin(&format!("backup {id}"), &own)?;
    if trust.confirmed == Some(manifest.chain_hash) {
        return Ok(());
    }
    let mut earlier = Vec::new();
    for (backup, summary) in readable(backups).filter(|(backup, _)| backup.id != id) {
        // Manifests grow with the chain, so this does not read them again.
        let other = match repository.get(&summary.lineage).await {
            Err(error) if error.is_lost() || matches!(error, BackupError::Key { .. }) => continue,
            encoded => decode::<Lineage>(&encoded?),
        };
        let Ok(other) = other else { continue };
        if trust.pin.is_some() && !trust.is_pinned(&other) {
            continue;
        }
        let epoch = own.0.last().zip(other.0.last()).and_then(|(own, other)| own.conflict(other));
        if let Some(epoch) = epoch {
            // Signatures are checked only now: unsigned data is no evidence of a fork.
            if certified(repository, &backup.id).await?.is_some() {
                let why = format!("their certificates disagree in epoch {epoch}");
                return Err(conflict(id, &backup.id, why));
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
        records.check(id, other).await?;
    }
    Ok(())
}

fn conflict(one: &str, other: &str, why: String) -> BackupError {
    BackupError::Conflict { one: one.to_owned(), other: other.to_owned(), why }
}

/// The manifest and unverified certificates of a backup, unless they cannot be read.
async fn unchecked(
    repository: &Repository,
    id: &str,
) -> Result<Option<(Manifest, Lineage)>, BackupError> {
    let read = async {
        let manifest = repository.manifest(id).await?;
        let lineage = lineage(repository, id, &manifest).await?;
        Ok::<_, BackupError>((manifest, lineage))
    };
    match read.await {
        Err(error) if error.is_lost() || matches!(error, BackupError::Key { .. }) => Ok(None),
        read => read.map(Some),
    }
}

/// The certificates of a backup, if they are valid and prove the end that its manifest claims.
async fn certified(repository: &Repository, id: &str) -> Result<Option<Lineage>, BackupError> {
    let Some((manifest, lineage)) = unchecked(repository, id).await? else { return Ok(None) };
    let replay = Replay::begin(&lineage, manifest.chain_id, Arc::new(MlDsa87));
    let claimed = (Sequence(manifest.sequence), manifest.chain_hash);
    Ok(replay.is_ok_and(|replay| replay.end() == claimed).then_some(lineage))
}

/// Looks up chain hashes in the records of one backup.
pub(crate) struct Records<'a> {
    repository: &'a Repository,
    manifest: &'a Manifest,
    /// The chain hash after each sequence, from the segment that was read last.
    cached: Vec<(u64, Hash)>,
}

impl<'a> Records<'a> {
    pub(crate) const fn new(repository: &'a Repository, manifest: &'a Manifest) -> Self {
        Self { repository, manifest, cached: Vec::new() }
    }

    async fn chain_hash(&mut self, sequence: u64) -> Result<Option<Hash>, BackupError> {
        if sequence.saturating_add(1) < self.manifest.first() {
            return Ok(None);
        }
        if sequence >= self.manifest.sequence {
            return Ok((sequence == self.manifest.sequence).then_some(self.manifest.chain_hash));
        }
        // An earlier backup usually ends where a segment of this one does.
        if let Some(segment) = self.manifest.segments.iter().find(|it| it.last == sequence) {
            return Ok(Some(segment.chain_hash));
        }
        let find = |hashes: &[(u64, Hash)]| {
            hashes.iter().find(|(after, _)| *after == sequence).map(|(_, hash)| *hash)
        };
        let next = self.manifest.segments.iter().find(|segment| segment.last > sequence);
        if let (None, Some(segment)) = (find(&self.cached), next) {
            let content = Content::of(segment, self.repository.get(&segment.object).await?);
            // Each record names the chain hash before it.
            let proposals = content.proposals();
            let hashes = proposals.filter_map(|it| Some((it.sequence.0.checked_sub(1)?, it.prev)));
            self.cached = hashes.collect();
        }
        Ok(find(&self.cached))
    }

    /// Whether this backup, `id`, contains all records of the backup `other`.
    ///
    /// # Errors
    /// [`BackupError::Conflict`] if a quorum signed a different history for `other`.
    pub(crate) async fn check(&mut self, id: &str, other: &str) -> Result<bool, BackupError> {
        let theirs = match self.repository.manifest(other).await {
            Err(error) if error.is_lost() => return Ok(false),
            theirs => theirs?,
        };
        let Some(ours) = self.chain_hash(theirs.sequence).await? else { return Ok(false) };
        if ours != theirs.chain_hash && certified(self.repository, other).await?.is_some() {
            let why = format!("their chain hashes differ at sequence {}", theirs.sequence);
            return Err(conflict(id, other, why));
        }
        Ok(ours == theirs.chain_hash && self.manifest.first() <= theirs.first())
    }
}
