//! Saves how far a long replay has come, so that a verification resumes after a kill.
//!
//! Invariant: progress counts only under the current backup key, which authenticates it, and only
//! for a backup that has exactly the replayed segments after the same position. The backup may have
//! another ID, because each attempt of a merge makes a new one. The next process may also have
//! loaded other pages of it, so progress is counted in objects, and not in the parts of a
//! view.

use crate::{
    BackupError,
    commands::trash::save_reads,
    format::{
        Directory,
        manifest::{Object, Segment},
        view::{ManifestView, Part},
    },
    repository::Repository,
};
use cretoai_types::Hash;
use jiff::{SignedDuration, Timestamp};
use serde::{Deserialize, Serialize};
use std::{ops::Range, time::Duration};
use tokio::time::Instant;
use tracing::warn;

const SAVE_INTERVAL: Duration = Duration::from_secs(30);
/// Saved progress counts for this long.
const MAX_AGE: SignedDuration = SignedDuration::from_hours(3 * 24);
/// The most documents that are read. They pile up in a bucket that refuses deletes.
const MAX_READ: usize = 4;

/// The stored progress: the objects `from..until` of a backup were replayed.
#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Replayed {
    from: usize,
    until: usize,
    /// The digest of their segments, and of the position before them.
    digest: String,
    started_at: Timestamp,
    saved_at: Timestamp,
}

/// An interrupted replay that can be continued.
pub(crate) struct Resumed {
    /// The number of objects before its start.
    from: usize,
    /// The index of the first segment that is left to replay.
    pub(crate) index: usize,
    pub(super) started_at: Timestamp,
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

/// Returns the longest interrupted replay that has passed the segment `index` of this backup. It
/// never includes the last segment, which ties the records to the certificate.
pub(crate) async fn load(
    repository: &Repository,
    manifest: &ManifestView,
    index: usize,
) -> Result<Option<Resumed>, BackupError> {
    let mut names = documents(repository).await?;
    names.retain(|(_, object)| object.key == repository.keys().current_id());

    for (name, object) in names.iter().take(MAX_READ) {
        if let Some(replayed) =
            repository.documents().get::<Replayed>(Directory::Verifying, name, object).await?
            && (replayed.from..replayed.until).contains(&objects_before(manifest, index))
            && replayed.until < objects_before(manifest, manifest.parts.len())
            && repository.now().duration_since(replayed.saved_at).abs() < MAX_AGE
            && digest(repository, manifest, replayed.from..replayed.until).await?.as_ref()
                == Some(&replayed.digest)
        {
            let Replayed { from, until, started_at, .. } = replayed;
            return Ok(Some(Resumed { from, index: index_of(manifest, until), started_at }));
        }
    }
    Ok(None)
}

impl<'a> Progress<'a> {
    /// Starts at the segment `index`, or continues `resumed`.
    pub(super) fn new(
        repository: &'a Repository,
        manifest: &ManifestView,
        index: usize,
        resumed: Option<&Resumed>,
    ) -> Self {
        Self {
            repository,
            from: resumed.map_or_else(|| objects_before(manifest, index), |resumed| resumed.from),
            started_at: resumed.map_or_else(|| repository.now(), |resumed| resumed.started_at),
            saved_at: Instant::now(),
            is_stored: resumed.is_some(),
        }
    }

    /// Notes that the segments before `until` are replayed.
    pub(super) async fn advance(&mut self, manifest: &ManifestView, until: usize) {
        let Self { repository, from, started_at, .. } = *self;
        let is_due = self.saved_at.elapsed() >= SAVE_INTERVAL && until < manifest.parts.len();
        if !is_due || repository.keys().current_id().is_none() {
            return;
        }

        let until = objects_before(manifest, until);
        let saved = async {
            let Some(digest) = digest(repository, manifest, from..until).await? else {
                return Ok(());
            };
            let replayed = Replayed { from, until, digest, started_at, saved_at: repository.now() };
            save_reads(repository).await?;
            let previous = documents(repository).await?;
            repository
                .documents()
                .replace(Directory::Verifying, until as u64, &replayed, &previous)
                .await
        };
        if let Err(error) = saved.await {
            warn!(%error, "a restart would repeat a part of this verification");
        }

        self.saved_at = Instant::now();
        self.is_stored = true;
    }

    /// Removes the progress of a replay that has a result.
    pub(super) async fn finish(self) {
        let removed = async {
            for (name, _) in documents(self.repository).await? {
                self.repository.documents().remove(Directory::Verifying, &name).await?;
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

/// Yields the number of objects that each part stands for.
fn counts(manifest: &ManifestView) -> impl Iterator<Item = usize> {
    manifest.parts.iter().map(|part| part.page().map_or(1, |page| page.segments))
}

fn objects_before(manifest: &ManifestView, index: usize) -> usize {
    counts(manifest).take(index).sum()
}

/// Returns the index of the part that holds the object at the position `objects`.
fn index_of(manifest: &ManifestView, objects: usize) -> usize {
    let left = counts(manifest).scan(objects, |left, count| {
        *left = left.checked_sub(count)?;
        Some(())
    });
    left.count()
}

/// Returns the digest of these objects of a backup, if it has them.
async fn digest(
    repository: &Repository,
    manifest: &ManifestView,
    objects: Range<usize>,
) -> Result<Option<String>, BackupError> {
    let index = index_of(manifest, objects.start);
    let skipped = objects.start - objects_before(manifest, index);
    let end = skipped + objects.len();
    let mut segments = Vec::new();
    for part in &manifest.parts[index..] {
        match *part {
            _ if segments.len() >= end => break,
            Part::Page(page, _) => {
                segments.extend_from_slice(&Box::pin(repository.pages().get(page)).await?)
            }
            _ => segments.extend(part.segment()),
        }
    }

    let previous = skipped.checked_sub(1).and_then(|previous| segments.get(previous));
    let before = previous.map(Segment::end).or(manifest.before(index));
    let encoded =
        segments.get(skipped..end).and_then(|own| serde_json::to_vec(&(before, own)).ok());
    Ok(encoded.map(|encoded| Hash::of_bytes(&encoded).to_string()))
}

/// Lists the saved progress. Without a backup key nothing authenticates it, so none counts.
async fn documents(repository: &Repository) -> Result<Vec<(String, Object)>, BackupError> {
    if repository.keys().current_id().is_none() {
        return Ok(Vec::new());
    }
    repository.documents().list(Directory::Verifying).await
}
