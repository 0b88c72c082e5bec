//! Stores the final records that a chain without a quorum has after its last checkpoint.
//!
//! A tail is stored twice, as `tails/FIRST-LAST-EXECUTED-TIME-BYTES-HASH[.KEY]`. No manifest names
//! it, so it outlives its backup, and earlier releases neither read nor prune it. It is deleted
//! only when its records expire. [`Tail`] explains how it proves itself.

use crate::{BackupError, manifest::Object, repository::Repository};
use bytes::Bytes;
use cretoai_archive::{ChainProof, Tail};
use cretoai_archive_rules::{evidence::Permit, expiry::Expired};
use cretoai_control::{archive::MAX_TAIL, keys::MlDsa87};
use cretoai_types::{Sequence, decode, encode};
use object_store::path::Path;
use serde::Serialize;
use tracing::warn;

pub(crate) const TAILS: &str = "tails";

/// The final records after a checkpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct TailRecords {
    /// The sequence after the checkpoint.
    pub first: u64,
    /// The last record that verifies. It is before `first` if none does.
    pub last: u64,
    /// The last record that a node says it has executed.
    pub executed: u64,
}

impl TailRecords {
    /// Names the records that no certificate proves.
    #[must_use]
    pub fn unproved_warning(self) -> Option<String> {
        (self.executed > self.last).then(|| {
            format!(
                "a node has reported the final records {} to {}, but the bucket has no readable \
                 proof of them, so their events are left out; keep that node's volume, and back up \
                 each surviving node with release 0.7 or later",
                self.last + 1,
                self.executed
            )
        })
    }
}

/// The tail that continues a checkpoint.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FoundTail {
    /// Its records.
    pub records: TailRecords,
    /// The encoded [`Tail`], unless no record verifies.
    pub encoded: Option<Bytes>,
    /// Whether it has a payload in the topic of erasure orders.
    pub has_orders: bool,
}

/// What the name of a stored tail says.
pub(crate) struct TailName {
    records: TailRecords,
    time_ms: u64,
    pub(crate) object: Object,
}

impl TailName {
    pub(crate) fn parse(name: &str) -> Option<Self> {
        let (numbers, object) = name.rsplit_once('-')?;
        let numbers: Vec<u64> =
            numbers.split('-').map(str::parse).collect::<Result<_, _>>().ok()?;
        let [first, last, executed, time_ms, bytes] = numbers.try_into().ok()?;
        let object = Object { bytes, ..Object::parse_name(object)? };
        let records = TailRecords { first, last, executed };
        (bytes <= MAX_TAIL as u64).then_some(Self { records, time_ms, object })
    }
}

fn checkpoint_of(chain: &ChainProof) -> u64 {
    chain.checkpoint.as_ref().map_or(chain.genesis.genesis.opening(), |it| it.state.sequence).0
}

impl Repository {
    /// Stores as much of a node's tail as verifies from the checkpoint of `chain`. A tail without
    /// any such record is stored too, so that a restore can name what it lacks.
    pub(crate) async fn put_tail(
        &self,
        chain: &ChainProof,
        mut tail: Tail,
    ) -> Result<TailRecords, BackupError> {
        let (end, now_ms) = (checkpoint_of(chain), self.now().as_millisecond().unsigned_abs());
        let verified = tail.verify(chain, &MlDsa87);
        let (last, time_ms) = verified.map_or((end, now_ms), |it| (it.last, it.time_ms));
        let (first, executed) = (end + 1, tail.executed.0.max(last));
        tail.records.retain(|record| record.proposal.sequence <= Sequence(last));
        self.write_tail(TailRecords { first, last, executed }, time_ms, encode(&tail).into()).await
    }

    /// Stores only the name of a tail that a node has not supplied, so that a restore can name it.
    pub(crate) async fn put_unproved(
        &self,
        records: TailRecords,
    ) -> Result<TailRecords, BackupError> {
        let now_ms = self.now().as_millisecond().unsigned_abs();
        self.write_tail(records, now_ms, Bytes::from_static(b"unproved")).await
    }

    async fn write_tail(
        &self,
        records: TailRecords,
        time_ms: u64,
        content: Bytes,
    ) -> Result<TailRecords, BackupError> {
        let TailRecords { first, last, executed } = records;
        let object = self.describe(&content);
        let name =
            format!("{first}-{last}-{executed}-{time_ms}-{}-{}", object.bytes, object.name());
        let copies = if crate::guard!(TailIsStoredTwice) { 2 } else { 1 };
        for path in self.both_paths(TAILS, &name).into_iter().take(copies) {
            if self.get_at(path.clone(), &object).await.is_err() {
                self.write_at(path.clone(), object, content.clone()).await?;
                self.get_at(path, &object).await?;
            }
        }
        Ok(records)
    }

    async fn tails(&self) -> Result<Vec<(TailName, String)>, BackupError> {
        let names = self.names(TAILS).await?.into_iter();
        Ok(names.filter_map(|name| Some((TailName::parse(&name)?, name))).collect())
    }

    /// Returns the longest tail that verifies from the checkpoint of `chain`, if the bucket knows
    /// of final records there. With `is_newest`, it also names those of a tail that starts later.
    ///
    /// # Errors
    /// [`BackupError::Bucket`].
    pub async fn find_tail(
        &self,
        chain: &ChainProof,
        is_newest: bool,
    ) -> Result<Option<FoundTail>, BackupError> {
        let (mut tails, end) = (self.tails().await?, checkpoint_of(chain));
        tails.retain(|(it, _)| {
            it.records.executed > end && (is_newest || it.records.first <= end + 1)
        });
        tails.sort_by_key(|(tail, _)| tail.records.last);
        let Some(executed) = tails.iter().map(|(tail, _)| tail.records.executed).max() else {
            return Ok(None);
        };
        let records = TailRecords { first: end + 1, last: end, executed };
        let mut found = FoundTail { records, encoded: None, has_orders: false };
        // A name may claim more than its content proves.
        while let Some((TailName { records, object, .. }, name)) = tails.pop()
            && records.last > found.records.last
        {
            let encoded = match self.read_document(TAILS, &name, &object).await {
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
                let mut topics = verified.payloads.iter().flat_map(|it| &it.payload.topic);
                found.has_orders = topics.any(|topic| topic.as_str() == cretoai_erasure::TOPIC);
                (found.records.last, found.encoded) = (verified.last, Some(encoded));
            }
        }
        Ok(Some(found))
    }

    /// Returns the paths of the tails whose records have all expired.
    pub(crate) async fn expired_tails(&self, expired: Expired) -> Result<Vec<Path>, BackupError> {
        let mut tails = self.tails().await?;
        tails.retain(|(TailName { records, time_ms, object }, _)| {
            let is_needed = !expired.includes(records.last.max(records.first), *time_ms);
            self.decrypts(object.key) && !is_needed
        });
        Ok(tails.iter().flat_map(|(_, name)| self.both_paths(TAILS, name)).collect())
    }

    /// Deletes the tails up to the stored cutoff of `cluster`, and returns the number of objects.
    /// A chain has such tails if its quorum has returned.
    ///
    /// # Errors
    /// [`BackupError::Bucket`].
    pub async fn remove_expired_tails(&self, cluster: &str) -> Result<usize, BackupError> {
        let Some(cutoff) = self.cutoff(cluster).await? else { return Ok(0) };
        let permit = Permit::for_unneeded(self.uptime());
        let expired = Expired { sequence: cutoff.sequence, discarded_before_ms: None };
        crate::gc::remove_expired(self, &self.expired_tails(expired).await?, permit).await
    }
}
