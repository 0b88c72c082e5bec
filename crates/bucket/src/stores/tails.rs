//! Stores the final records that a chain without a quorum has after its last checkpoint.
//!
//! A tail is stored twice, as `tails/FIRST-LAST-EXECUTED-TIME-BYTES-HASH[.KEY]`. No manifest lists
//! it among its objects, so it outlives its backup. It is deleted only when its records expire.
//! [`Tail`] explains how it proves itself.

use super::{BlobStore, DocumentStore};
use crate::{
    BackupError,
    dir::ChainDir,
    format::{
        Directory,
        key::KeyId,
        manifest::Object,
        tail::{TailName, TailRecords},
    },
};
use bytes::Bytes;
use cretoai_archive::{ChainProof, Tail};
use cretoai_archive_rules::expiry::Expired;
use cretoai_control::keys::MlDsa87;
use cretoai_types::{Hash, Sequence, decode, encode};
use object_store::path::Path;
use tracing::warn;

/// Reads and writes the tails of one chain.
#[derive(Clone, Copy)]
pub struct TailStore<'a> {
    pub(crate) dir: &'a ChainDir,
    pub(crate) blobs: BlobStore<'a>,
    pub(crate) documents: DocumentStore<'a>,
}

impl<'a> TailStore<'a> {
    /// Returns the longest tail that verifies from the checkpoint of `chain`, if the bucket knows
    /// of final records there. With `is_newest`, it also names those of a tail that starts later.
    ///
    /// # Errors
    /// [`BackupError::Bucket`].
    pub async fn find(
        self,
        chain: &ChainProof,
        is_newest: bool,
    ) -> Result<Option<FoundTail>, BackupError> {
        let mut tails = self.list().await?;
        let end = checkpoint_of(chain);
        tails.retain(|(tail, _)| {
            tail.records.executed > end && (is_newest || tail.records.first <= end + 1)
        });
        tails.sort_by_key(|(tail, _)| tail.records.last);
        let Some(executed) = tails.iter().map(|(tail, _)| tail.records.executed).max() else {
            return Ok(None);
        };

        let records = TailRecords { first: end + 1, last: end, executed };
        let adjacent = tails.iter().filter(|(tail, _)| tail.records.first <= end + 1);
        let stored = adjacent.map(|(tail, _)| tail.records.last).fold(end, u64::max);
        let checkpoints = tails.iter().map(|(tail, _)| tail.records.first.saturating_sub(1));
        let newest_checkpoint = checkpoints.fold(end, u64::max);
        let mut found =
            FoundTail { records, encoded: None, has_orders: false, stored, newest_checkpoint };

        // A name may claim more than its content proves.
        while let Some((TailName { records, object, .. }, name)) = tails.pop()
            && records.last > found.records.last
        {
            let encoded = match self.documents.read(Directory::Tails, &name, &object).await {
                Err(error) if error.is_outage() => return Err(error),
                Err(error) => {
                    warn!(%error, "cannot read a tail");
                    continue;
                }
                Ok(encoded) => encoded,
            };

            if let Ok(tail) = decode::<Tail>(&encoded)
                && let Some(verified) = tail.verify(chain, &MlDsa87)
                && verified.last > found.records.last
            {
                let mut topics = verified.payloads.iter().flat_map(|entry| &entry.payload.topic);
                found.has_orders = topics.any(|topic| topic.as_str() == cretoai_erasure::TOPIC);
                found.records.last = verified.last;
                found.encoded = Some(encoded);
            }
        }
        Ok(Some(found))
    }

    /// Stores as much of a node's tail as verifies from the checkpoint of `chain`. A tail without
    /// any such record is stored too, so that a restore can name what it lacks.
    pub(crate) async fn write_verified(
        self,
        chain: &ChainProof,
        mut tail: Tail,
    ) -> Result<TailRecords, BackupError> {
        let end = checkpoint_of(chain);
        let now_ms = self.dir.now().as_millisecond().unsigned_abs();
        let verified = tail.verify(chain, &MlDsa87);
        let (last, time_ms) =
            verified.map_or((end, now_ms), |proved| (proved.last, proved.time_ms));

        let first = end + 1;
        let executed = tail.executed.0.max(last);
        tail.records.retain(|record| record.proposal.sequence <= Sequence(last));
        self.write(TailRecords { first, last, executed }, time_ms, encode(&tail).into()).await
    }

    /// Stores only the name of a tail that a node has not supplied, so that a restore can name it.
    pub(crate) async fn write_unproved(
        self,
        records: TailRecords,
    ) -> Result<TailRecords, BackupError> {
        let now_ms = self.dir.now().as_millisecond().unsigned_abs();
        self.write(records, now_ms, Bytes::from_static(b"unproved")).await
    }

    /// Returns the paths of both copies of each tail that the key ring reads, with its content.
    pub(crate) async fn pairs(self) -> Result<Vec<([Path; 2], Object)>, BackupError> {
        let tails = self.list().await?.into_iter();
        let readable = tails.filter(|(tail, _)| self.dir.keys().decrypts(tail.object.key));
        Ok(readable
            .map(|(tail, name)| (self.dir.both_paths(Directory::Tails, &name), tail.object))
            .collect())
    }

    /// Copies the tails after `end` to the current key, so that earlier keys can be retired. The
    /// originals stay, because a backup under an earlier key may be restored with that key alone.
    pub(crate) async fn reencrypt(self, end: u64) -> Result<(), BackupError> {
        if !crate::guard!(TailIsReencrypted, self.dir.keys().current_id().is_some()) {
            return Ok(());
        }

        for (TailName { records, time_ms, object }, name) in self.under_other_keys(end).await? {
            match self.documents.read(Directory::Tails, &name, &object).await {
                Ok(content) => _ = self.write(records, time_ms, content).await?,
                Err(error) if error.is_outage() => return Err(error),
                Err(error) => warn!(%error, "cannot copy a tail to the current key"),
            }
        }
        Ok(())
    }

    /// Returns the earlier keys that the tails after `end` still need, with their records.
    pub(crate) async fn needed_keys(
        self,
        end: u64,
    ) -> Result<Vec<(KeyId, TailRecords)>, BackupError> {
        let tails = self.under_other_keys(end).await?.into_iter();
        Ok(tails.filter_map(|(tail, _)| Some((tail.object.key?, tail.records))).collect())
    }

    /// Returns the paths of the tails whose records have all expired.
    pub(crate) async fn expired(self, expired: Expired) -> Result<Vec<Path>, BackupError> {
        let mut tails = self.list().await?;
        tails.retain(|(TailName { records, time_ms, object }, _)| {
            let is_needed = !expired.includes(records.last.max(records.first), *time_ms);
            self.dir.keys().decrypts(object.key) && !is_needed
        });
        Ok(tails.iter().flat_map(|(_, name)| self.dir.both_paths(Directory::Tails, name)).collect())
    }

    /// Writes each copy of a tail that is not intact, and reads it back.
    async fn write(
        self,
        records: TailRecords,
        time_ms: u64,
        content: Bytes,
    ) -> Result<TailRecords, BackupError> {
        let TailRecords { first, last, executed } = records;
        let object = self.blobs.describe(&content);
        let name =
            format!("{first}-{last}-{executed}-{time_ms}-{}-{}", object.bytes, object.name());

        let copies = if crate::guard!(TailIsStoredTwice) { 2 } else { 1 };
        for path in self.dir.both_paths(Directory::Tails, &name).into_iter().take(copies) {
            if self.blobs.get_at(path.clone(), &object).await.is_err() {
                self.blobs.write_at(path.clone(), object, content.clone()).await?;
                self.blobs.get_at(path, &object).await?;
            }
        }
        Ok(records)
    }

    /// Lists the tails of which either copy exists, each with its parsed and its plain name.
    async fn list(self) -> Result<Vec<(TailName, String)>, BackupError> {
        let names = self.dir.names(Directory::Tails).await?.into_iter();
        Ok(names.filter_map(|name| Some((TailName::parse(&name)?, name))).collect())
    }

    /// Returns the tails that prove records after `end`, and lack a copy under the current key.
    async fn under_other_keys(self, end: u64) -> Result<Vec<(TailName, String)>, BackupError> {
        let mut tails = self.list().await?;
        let key = self.dir.keys().current_id();
        tails.retain(|(TailName { records, .. }, _)| records.last >= records.first.max(end + 1));
        let current = Vec::from_iter(tails.extract_if(.., |(tail, _)| tail.object.key == key));
        if !current.is_empty() && !tails.is_empty() {
            // An interrupted run may have written only one of the two copies.
            let listed = self.dir.list(Directory::Tails).await?;
            for (copied, name) in current {
                if listed.iter().filter(|(copy, _)| copy.ends_with(&name)).count() >= 2 {
                    tails.retain(|(tail, _)| tail.records != copied.records);
                }
            }
        }
        Ok(tails)
    }
}

/// The tail that continues a checkpoint.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FoundTail {
    /// The range of the tail's records.
    pub records: TailRecords,
    /// The encoded [`Tail`], unless no record verifies.
    pub encoded: Option<Bytes>,
    /// Whether the tail has a payload in the topic of erasure orders.
    pub has_orders: bool,
    /// The last record that a backup has proved. If it is after `records.last`, a tail is damaged
    /// or needs another key.
    pub(crate) stored: u64,
    /// The newest checkpoint that a stored tail follows. A backup has reached that far.
    pub(crate) newest_checkpoint: u64,
}

impl FoundTail {
    /// Returns the last proved record that is not after a time in Unix milliseconds.
    pub(crate) fn last_until(&self, time_ms: u64) -> Option<u64> {
        let records = decode::<Tail>(self.encoded.as_ref()?).ok()?.records;
        let proposals = records.iter().map(|record| &record.proposal);
        let earlier = proposals.take_while(|proposal| proposal.time_ms <= time_ms);
        Some(earlier.last()?.sequence.0.min(self.records.last))
    }

    /// Returns a message that names the records which a backup has proved, and which can no longer
    /// be read.
    pub(crate) fn damage(&self, chain_id: Hash) -> Option<String> {
        (self.stored > self.records.last).then(|| {
            format!(
                "the tail with records {} to {} of chain {chain_id} is damaged, or needs another \
                 key; if a node of that chain is left, back it up again",
                self.records.last + 1,
                self.stored
            )
        })
    }
}

/// Returns the sequence of a chain's checkpoint, or without one the sequence at which it opens.
pub(crate) fn checkpoint_of(chain: &ChainProof) -> u64 {
    let opening = chain.genesis.genesis.opening();
    chain.checkpoint.as_ref().map_or(opening, |checkpoint| checkpoint.state.sequence).0
}
