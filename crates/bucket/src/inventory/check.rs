//! Reads the objects of an inventory again, and reports and records what is damaged.

use super::{Cause, Hole, Inventory, Span, Tail};
use crate::{BackupError, format::key::KeyId, readahead::AHEAD, replay::timeline::TimelineView};
use cretoai_archive::Era;
use futures::{StreamExt, TryStreamExt, stream};
use serde::Serialize;
use std::collections::BTreeSet;
use tracing::warn;

/// The most damaged objects that a report names.
const MAX_DAMAGED: usize = 10;

/// The result of a check.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Checked {
    /// The first sequence that the bucket must hold.
    pub first: u64,
    /// Whether the records before it have expired.
    pub starts_at_cutoff: bool,
    /// The last sequence of the newest backup.
    pub sequence: u64,
    /// The chain and its ancestors, oldest first.
    pub chains: Vec<String>,
    /// The number of objects with records.
    pub objects: usize,
    /// The ranges that cannot be read.
    pub holes: Vec<Hole>,
    /// The first objects of the newest backup that are not intact. Unless they are in a hole, an
    /// older copy serves their records until the next backup replaces them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub damaged_objects: Vec<String>,
}

/// A backup key without which some of the ledger's records cannot be read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct NeededKey {
    /// The ID of the key.
    pub key: KeyId,
    /// The first record that needs it.
    pub first: u64,
    /// The last record that needs it.
    pub last: u64,
}

impl Inventory {
    /// Returns the keys that the ledger needs up to its newest backup, oldest first. That includes
    /// the keys of holes that may still be repaired.
    #[must_use]
    pub fn needed_keys(&self) -> Vec<NeededKey> {
        let mut keys = Vec::<NeededKey>::new();
        for span in self.spans.iter().filter(|span| !span.is_accepted) {
            let Some(key) = span.key_id() else { continue };
            let last = span.last;
            match keys.iter_mut().find(|needed| needed.key == key) {
                Some(needed) => needed.last = last,
                None => keys.push(NeededKey { key, first: span.first, last }),
            }
        }
        keys
    }

    /// Returns whether the inventory ends early because a later backup could not be read, and
    /// `latest` has since become another backup. Neither of them then accounts for the records in
    /// between.
    #[must_use]
    pub fn is_outdated_by(&self, latest: &TimelineView) -> bool {
        self.is_fallback && self.id.as_ref() != Some(&latest.id)
    }

    /// Returns the ID of the newest backup, if all its objects are intact as far as is known.
    #[must_use]
    pub fn intact_backup(&self) -> Option<&str> {
        self.id.as_deref().filter(|_| self.damaged.is_empty())
    }

    /// Summarizes the inventory.
    #[must_use]
    pub fn report(&self) -> Checked {
        Checked {
            first: self.first(),
            starts_at_cutoff: self.is_expired,
            sequence: self.last(),
            chains: self.chain_ids().iter().map(ToString::to_string).collect(),
            objects: self.spans.iter().filter(|span| span.fault.is_none()).map(Span::objects).sum(),
            holes: self.holes.clone(),
            damaged_objects: self.damaged.iter().take(MAX_DAMAGED).cloned().collect(),
        }
    }

    /// Records the start of the archive, and reads the objects again that are marked as
    /// unreadable. Returns the inventory after that.
    ///
    /// # Errors
    /// The bucket failed, or refuses writes.
    pub async fn maintain(self) -> Result<Self, BackupError> {
        self.duty.record(self.head.chain_id).await?;
        let inventory = self.recheck().await?;
        inventory.record_returned().await?;
        Ok(inventory)
    }

    /// Reads the objects that are marked as unreadable, and takes the inventory again if a mark has
    /// changed.
    pub(crate) async fn recheck(self) -> Result<Self, BackupError> {
        let mut has_changed = false;
        for chain in &self.chains {
            has_changed |= chain.directory.blobs().recheck_unreadable().await?;
        }
        if has_changed { self.retake().await } else { Ok(self) }
    }

    /// Takes the inventory again, up to the same backup.
    pub(crate) async fn retake(self) -> Result<Self, BackupError> {
        let inventory = Box::pin(Self::with_spans(
            &self.chains[0].directory,
            self.head,
            self.lineage,
            Vec::new(),
            self.paging,
        ));
        let inventory = inventory.await?;
        Ok(Self {
            id: self.id,
            is_fallback: self.is_fallback,
            scheduled_ms: self.scheduled_ms,
            ..inventory
        })
    }

    /// Replays every object, including those marked as unreadable.
    ///
    /// This needs only read access. With write access it also updates the marks, so that the
    /// archiver and the reader learn the result.
    ///
    /// # Errors
    /// The bucket failed, or an object contradicts the certificates.
    pub async fn replay_all(mut self) -> Result<Self, BackupError> {
        self = self.recheck().await?;

        let mut read = BTreeSet::new();
        let mut unreadable = BTreeSet::new();
        // Another copy may take the place of a bad one, and is then read too.
        loop {
            let mut is_due =
                |span: &Span| span.fault.is_none() && read.insert((span.first, span.path()));
            let due: Vec<usize> =
                (0..self.spans.len()).filter(|index| is_due(&self.spans[*index])).collect();
            let failed = self.replay(&self.spans, due).await?;
            let has_failed = crate::guard!(CheckReportsFailedReads, !failed.is_empty());
            if !has_failed {
                break;
            }

            unreadable.extend(failed.into_iter().map(|index| self.spans[index].path()));
            self = self.retake().await?;
        }

        // A listing may still show an object that a read did not find.
        for span in &mut self.spans {
            if span.fault.is_none() && unreadable.contains(&span.path()) {
                span.fault = Some(Cause::Unreadable);
                span.is_accepted = self.duty.accepts(span.first, span.last);
            }
        }
        self.holes = Hole::among(&self.spans);
        self.observed_at = self.repository().dir().uptime();

        if !self.repository().marks().are_local()
            && let Err(error) = self.record_returned().await
        {
            warn!(%error, "the loss of records that have returned still counts as accepted");
        }
        Ok(self)
    }

    /// Describes the open holes, and what is wrong with the client list, the erasure orders and the
    /// increments.
    ///
    /// # Errors
    /// [`BackupError::Bucket`].
    pub async fn problems(&self) -> Result<Vec<String>, BackupError> {
        Ok(self.problems_and_tail(None).await?.0)
    }

    /// Returns [`Self::problems`], and the records after the newest backup if they can be opened.
    /// `anchored` is the sequence of the chain's newest anchor.
    ///
    /// # Errors
    /// [`BackupError::Bucket`].
    pub async fn problems_and_tail(
        &self,
        anchored: Option<u64>,
    ) -> Result<(Vec<String>, Option<Tail>), BackupError> {
        let mut problems = Vec::from_iter(self.problem());
        let mut tail = None;

        let client_list = self.repository().documents().client_list().await.map(drop);
        let orders = self.orders().await.and_then(|orders| orders.check(self.first()));
        let end = self.tail(anchored).await.and_then(|loaded| tail.insert(loaded).check());

        for (part, result) in [
            ("the client list", client_list),
            ("hidden entries", orders),
            ("the end of the ledger", end),
        ] {
            match result {
                Err(error) if error.is_outage() => return Err(error),
                Err(error) => problems.push(format!("{part}: {error}")),
                Ok(()) => {}
            }
        }
        Ok((problems, tail))
    }

    /// Replays the spans at these positions, and returns the positions of the unreadable ones.
    pub(crate) async fn replay(
        &self,
        spans: &[Span],
        positions: impl IntoIterator<Item = usize>,
    ) -> Result<BTreeSet<usize>, BackupError> {
        let reads = stream::iter(positions).map(|index| async move {
            let is_readable = is_readable(&spans[index], &self.eras).await?;
            Ok::<_, BackupError>((!is_readable).then_some(index))
        });
        let failed: Vec<Option<usize>> = reads.buffered(AHEAD).try_collect().await?;
        Ok(failed.into_iter().flatten().collect())
    }
}

/// Downloads and replays a span. Returns false if its object is unreadable, and fails if its
/// records contradict the certificates.
async fn is_readable(span: &Span, eras: &[Era]) -> Result<bool, BackupError> {
    match span.download().await {
        Ok(content) => {
            span.replay(eras, &content, drop).map(|_| true).map_err(|fault| span.error(fault))
        }
        Err(error) if error.is_unreadable() => Ok(false),
        Err(error) => Err(error),
    }
}
