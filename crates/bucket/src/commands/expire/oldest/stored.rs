//! Adds single stored objects to a survey, and tells those that cannot be read from the others.
//!
//! Nothing deletes an object that it cannot read, so that is a rule which keeps records. The time
//! of an object may be known from before its damage. So the oldest one that seems to stay without a
//! cause is read again in each survey.

use super::{RetentionReason, Survey};
use crate::{
    BackupError,
    commands::trash::{Held, read_contents},
    format::{Directory, manifest::Object},
    listing::Listing,
    repository::Repository,
};
use object_store::{ObjectMeta, path::Path};

/// An object or an entry of the trash whose records are not known yet.
pub(super) struct Candidate {
    pub(super) path: Path,
    /// The time of its write in Unix milliseconds, which counts if it cannot be read.
    pub(super) written_ms: u64,
    /// What keeps it if it can be read.
    pub(super) keeper: RetentionReason,
}

impl Candidate {
    /// Returns the candidate for an entry of a listing.
    pub(super) fn listed(found: ObjectMeta, keeper: RetentionReason) -> Self {
        let written_ms = found.last_modified.timestamp_millis().max(0).unsigned_abs();
        Self { path: found.location, written_ms, keeper }
    }

    /// Returns an object of `directory`, unless `listing` lacks it.
    pub(super) fn of_object(
        directory: &Repository,
        listing: &Listing<'_>,
        object: &Object,
        keeper: RetentionReason,
    ) -> Option<Self> {
        let written_ms =
            listing.listed(object)?.modified.max(0).unsigned_abs().saturating_mul(1000);
        Some(Self { path: directory.blobs().path(&object.name()), written_ms, keeper })
    }
}

impl Survey<'_> {
    /// Adds an object, and returns whether it has records that can be read.
    pub(super) async fn add_stored(
        &mut self,
        directory: &Repository,
        Candidate { path, written_ms, keeper }: &Candidate,
    ) -> Result<bool, BackupError> {
        self.needed.insert(path.clone());
        match self.known.get(path) {
            Some(Some(times)) => {
                return self.add_known(directory, path, *times.start(), *keeper).await;
            }
            Some(None) => return Ok(false),
            None => {}
        }

        let times = match Box::pin(read_contents(directory, path)).await? {
            Held::Records(_, times) => Some(times),
            Held::Nothing => None,
            Held::Unknown => {
                self.add_unreadable(*written_ms, *keeper, path);
                return Ok(false);
            }
        };

        let start_ms = times.as_ref().map(|times| *times.start());
        self.known.insert(path.clone(), times);
        if let Some(time_ms) = start_ms {
            self.add(time_ms, *keeper, path);
        }
        Ok(start_ms.is_some())
    }

    /// Adds an object whose first record is known to be of `time_ms`, and returns whether it was
    /// added as readable. It is read again only if it would be the oldest one that no rule keeps.
    pub(super) async fn add_known(
        &mut self,
        directory: &Repository,
        path: &Path,
        time_ms: u64,
        keeper: RetentionReason,
    ) -> Result<bool, BackupError> {
        let limit_ms = self.found.get(&keeper).map_or(self.overdue_ms, |(oldest_ms, _)| *oldest_ms);
        if keeper == RetentionReason::NotRemoved && time_ms < limit_ms {
            match Box::pin(read_contents(directory, path)).await? {
                Held::Records(..) => {}
                // It was deleted after the listing.
                Held::Nothing => return Ok(false),
                Held::Unknown => {
                    self.add_unreadable(time_ms, keeper, path);
                    return Ok(false);
                }
            }
        }
        self.add(time_ms, keeper, path);
        Ok(true)
    }

    /// Adds an object that cannot be read. That is the cause, unless another one keeps it anyway.
    pub(super) fn add_unreadable(&mut self, time_ms: u64, keeper: RetentionReason, path: &Path) {
        let is_entry =
            path.parts().nth_back(1).is_some_and(|part| part.as_ref() == Directory::Trash.name());
        let keeper = match keeper {
            RetentionReason::NotRemoved if is_entry => RetentionReason::UnreadableEntry,
            RetentionReason::NotRemoved => RetentionReason::UnreadableObject,
            keeper => keeper,
        };
        self.add(time_ms, keeper, path);
    }

    /// Adds the oldest of some objects, each of which comes with a sequence of its records. One
    /// that cannot be read must not hide a later one that stays without a cause.
    pub(super) async fn add_first(
        &mut self,
        directory: &Repository,
        mut candidates: Vec<(u64, Candidate)>,
    ) -> Result<(), BackupError> {
        candidates.sort_by_key(|(sequence, _)| *sequence);
        for (_, candidate) in candidates {
            if self.add_stored(directory, &candidate).await?
                || candidate.keeper != RetentionReason::NotRemoved
            {
                break;
            }
        }
        Ok(())
    }
}
