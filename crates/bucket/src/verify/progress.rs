//! Saves how far a long replay has come, so that a verification resumes after a kill.
//!
//! Invariant: progress counts only under the current backup key, which authenticates it, and only
//! for a backup that starts with exactly the replayed segments. The backup may have another ID,
//! because each attempt of a merge makes a new one.

use crate::{
    BackupError,
    manifest::{Manifest, Object},
    repository::Repository,
};
use cretoai_types::Hash;
use jiff::{SignedDuration, Timestamp};
use serde::{Deserialize, Serialize};
use std::time::Duration;
use tokio::time::Instant;
use tracing::warn;

const DIRECTORY: &str = "verifying";
const SAVE_INTERVAL: Duration = Duration::from_secs(30);
/// The time since it was saved for which progress counts.
const MAX_AGE: SignedDuration = SignedDuration::from_hours(3 * 24);
/// The most documents that are read. They pile up in a bucket that refuses deletes.
const MAX_READ: usize = 4;

/// The segments `from..until` of a backup were replayed.
#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Replayed {
    from: usize,
    pub(crate) until: usize,
    /// The digest of the backup up to there.
    digest: String,
    pub(super) started_at: Timestamp,
    saved_at: Timestamp,
}

fn digest(manifest: &Manifest, until: usize) -> Option<String> {
    let prefix = serde_json::to_vec(&(manifest.start, manifest.segments.get(..until)?)).ok()?;
    Some(Hash::of_bytes(&prefix).to_string())
}

async fn documents(repository: &Repository) -> Result<Vec<(String, Object)>, BackupError> {
    if repository.key_id().is_none() {
        return Ok(Vec::new());
    }
    repository.document_names(DIRECTORY).await
}

/// Returns the longest interrupted replay that has passed the segment `index` of this backup. It
/// never includes the last segment, which ties the records to the certificate.
pub(crate) async fn load(
    repository: &Repository,
    manifest: &Manifest,
    index: usize,
) -> Result<Option<Replayed>, BackupError> {
    let mut names = documents(repository).await?;
    names.retain(|(_, object)| object.key == repository.key_id());
    for (name, object) in names.iter().take(MAX_READ) {
        if let Some(replayed) = repository.document::<Replayed>(DIRECTORY, name, object).await?
            && (replayed.from..replayed.until).contains(&index)
            && replayed.until < manifest.segments.len()
            && repository.now().duration_since(replayed.saved_at).abs() < MAX_AGE
            && digest(manifest, replayed.until).is_some_and(|own| own == replayed.digest)
        {
            return Ok(Some(replayed));
        }
    }
    Ok(None)
}

/// The progress of a running replay. Failures to save or remove it only cost time, and are logged.
pub(super) struct Progress<'a> {
    repository: &'a Repository,
    from: usize,
    started_at: Timestamp,
    saved_at: Instant,
    /// Whether the bucket may have a document of this replay.
    is_stored: bool,
}

impl<'a> Progress<'a> {
    /// Starts at the segment `from`, or continues `resumed`.
    pub(super) fn new(repository: &'a Repository, from: usize, resumed: Option<&Replayed>) -> Self {
        Self {
            repository,
            from: resumed.map_or(from, |resumed| resumed.from),
            started_at: resumed.map_or_else(|| repository.now(), |resumed| resumed.started_at),
            saved_at: Instant::now(),
            is_stored: resumed.is_some(),
        }
    }

    /// Notes that the segments before `until` are replayed.
    pub(super) async fn advance(&mut self, manifest: &Manifest, until: usize) {
        let Self { repository, from, started_at, .. } = *self;
        let is_due = self.saved_at.elapsed() >= SAVE_INTERVAL && until < manifest.segments.len();
        if !is_due || repository.key_id().is_none() {
            return;
        }
        let Some(digest) = digest(manifest, until) else { return };
        let replayed = Replayed { from, until, digest, started_at, saved_at: repository.now() };
        let saved = async {
            let previous = documents(repository).await?;
            repository.replace_documents(DIRECTORY, until as u64, &replayed, &previous).await
        };
        if let Err(error) = saved.await {
            warn!(%error, "a restart would repeat a part of this verification");
        }
        (self.saved_at, self.is_stored) = (Instant::now(), true);
    }

    /// Removes the progress of a replay that has a result.
    pub(super) async fn finish(self) {
        let removed = async {
            for (name, _) in documents(self.repository).await? {
                self.repository.remove_document(DIRECTORY, &name).await?;
            }
            Ok::<_, BackupError>(())
        };
        if self.is_stored
            && let Err(error) = removed.await
        {
            warn!(%error, "the progress of a verification was not removed");
        }
    }
}
