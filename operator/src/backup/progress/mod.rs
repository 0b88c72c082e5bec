//! The state machine of a backup, and the choice of the node to read from. Both are pure.
//!
//! A backup is a series of attempts, each with an upload Job and a verification Job. Its state is
//! that of these Jobs, and the status only informs people. An operator that was killed between two
//! steps thus continues where the Jobs are.
//!
//! A sequence is the position of a record in the chain, and a checkpoint is a sequence that a
//! quorum of validators has signed. A backup ends at a checkpoint. The validators are the nodes
//! that vote, and a quorum is as many as a decision needs. The chain hash is a running hash over
//! all records.
//!
//! For each attempt, `next` goes through these values of `Next`:
//!
//! 1. `Upload`: the upload Job is to be created.
//! 2. `Uploads`: that Job is running.
//! 3. `Verify`: it has succeeded, and the verification Job is to be created.
//! 4. `Verifies`: that Job is running.
//! 5. `Complete`: it has succeeded.
//!
//! If a Job fails, the next attempt begins at 1, or the result is `Fail` if none is left. The
//! struct `Upload` is not a step, but the record of one attempt.

use crate::{job::Run, resources::backup::jobs::Source, text::shorten};
use cretoai_control::api::{NodeStatus, Role};
use cretoai_control::archiver::ArchiveIdentity;
use cretoai_crds::BackupFailure;
use cretoai_types::believed;
use serde::{Deserialize, Serialize};
use std::net::SocketAddr;

/// The backup fails after this many attempts. Those whose node was removed meanwhile do not count,
/// because they say nothing about the backup.
const MAX_COUNTED_ATTEMPTS: usize = 3;
/// The limit on all attempts, counted or not. The status holds this many failures.
pub(super) const MAX_ATTEMPTS: usize = 8;

/// One attempt to upload and verify the backup.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Upload {
    /// The pod that was read from.
    pub node: String,
    /// The state of the upload Job.
    pub run: Run,
    /// The state of the verification Job, if there is one.
    pub check: Option<Run>,
    /// Whether the upload failed after the node's pod was removed, such as by a rollout.
    pub is_lost: bool,
}

/// The final records after the last checkpoint, which a backup without a quorum stores too.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize)]
pub struct Tail {
    /// The sequence of the last record that a certificate, the signed votes of a quorum, proves.
    pub last: u64,
}

/// The result that `cretoai-backup create` printed.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct CreateOutput {
    /// The id of the backup.
    pub id: String,
    /// The last sequence in the backup.
    pub sequence: i64,
    /// The chain hash at that sequence.
    pub chain_hash: String,
    /// The number of payloads, the items that clients have written.
    pub payloads: i64,
    /// The size of the backup in the bucket, in bytes.
    pub size: i64,
    /// How many of those bytes were not in the bucket before.
    pub new_data: i64,
    /// The pin of the epoch (the validator set) that signed the end of the backup.
    #[serde(default)]
    pub signed_by: Option<String>,
    /// The first sequence in the backup.
    #[serde(default)]
    pub first: Option<i64>,
    /// The last sequence that has expired, that is, was removed from the bucket for its age.
    #[serde(default)]
    pub expired: Option<i64>,
    /// The ID of the key that encrypts the backup.
    #[serde(default)]
    pub key: Option<String>,
    /// The minimum size of a volume that restores it.
    #[serde(default)]
    pub restore_size: Option<i64>,
    /// The final records after `sequence`, if there are any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tail: Option<Tail>,
    /// The version of the program.
    #[serde(default)]
    pub version: Option<String>,
    /// Problems with the bucket that did not prevent the backup.
    #[serde(default)]
    pub warnings: Vec<String>,
}

/// The part of the result of `cretoai-backup verify` that matters here.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct VerifyOutput {
    /// The bytes of older objects that were due to be read and checked again, but exceeded the
    /// limit of one verification.
    pub reread_overdue: Option<i64>,
    /// Describes a hole before this backup: earlier records that the bucket must hold, but lacks.
    pub missing_records: Option<String>,
    /// Identifies the archive, which is all that the bucket holds of the ledger.
    pub archive: Option<ArchiveIdentity>,
    /// The backups that were removed from the bucket.
    pub pruned: PruneOutput,
}

/// The result of removing outdated backups from the bucket.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub struct PruneOutput {
    /// The IDs of the removed backups.
    pub backups: Vec<String>,
    /// Why other outdated backups could not be removed.
    pub failure: Option<String>,
    /// What was kept on purpose, and why.
    pub warning: Option<String>,
}

impl PruneOutput {
    /// Returns a sentence for the status if outdated backups remain.
    #[must_use]
    pub fn failure(&self) -> Option<String> {
        let reason = self.failure.as_ref().or(self.warning.as_ref())?;
        Some(shorten(&format!(
            "the backup is verified, but outdated ones were not removed: {reason}"
        )))
    }
}

/// The next step of a backup.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Next {
    /// Start another attempt.
    Upload {
        /// The number of the attempt, from 0.
        number: usize,
    },
    /// Wait for the running upload.
    Uploads {
        /// The pod that is being read.
        node: String,
    },
    /// The backup is in the bucket: verify it.
    Verify {
        /// The number of the attempt, from 0.
        number: usize,
        /// The pod that was read from.
        node: String,
        /// The uploaded backup.
        created: CreateOutput,
    },
    /// Wait for the running verification.
    Verifies {
        /// The pod that was read from.
        node: String,
        /// The uploaded backup.
        created: CreateOutput,
    },
    /// The backup is in the bucket, and is verified.
    Complete {
        /// The pod that was read from.
        node: String,
        /// The uploaded backup.
        created: CreateOutput,
        /// The result of its verification.
        checked: VerifyOutput,
    },
    /// No attempt has produced a verified backup, and none is left.
    Fail(String),
}

/// Decides the next step from the attempts so far, oldest first.
///
/// A backup that fails its verification is uploaded again: the next attempt replaces what is
/// damaged or missing in the bucket.
#[must_use]
pub fn next(uploads: &[Upload]) -> Next {
    let Some(newest) = uploads.last() else { return Next::Upload { number: 0 } };
    let retry_or_fail = |reason: &str| {
        let counted = uploads.iter().filter(|upload| !upload.is_lost).count();
        if counted < MAX_COUNTED_ATTEMPTS && uploads.len() < MAX_ATTEMPTS {
            return Next::Upload { number: uploads.len() };
        }
        Next::Fail(shorten(&format!(
            "no backup was verified in {} tries; the last one, from {}: {reason}",
            uploads.len(),
            newest.node
        )))
    };

    let result = match &newest.run {
        Run::Active => return Next::Uploads { node: newest.node.clone() },
        Run::Failed(reason) => return retry_or_fail(reason),
        Run::Succeeded(result) => result,
    };
    let Ok(created) = serde_json::from_str::<CreateOutput>(result) else {
        // The result was lost with the pod. What the pod uploaded is in the bucket, so the next
        // attempt has little to do.
        return retry_or_fail("its pod is gone, and with it the id of the backup");
    };

    let node = newest.node.clone();
    match &newest.check {
        None => Next::Verify { number: uploads.len() - 1, node, created },
        Some(Run::Active) => Next::Verifies { node, created },
        Some(Run::Succeeded(result)) => {
            // The success of the Job is what verifies the backup. Its result only adds details, and
            // is empty if its pod is gone.
            let checked = serde_json::from_str(result).unwrap_or_default();
            Next::Complete { node, created, checked }
        }
        Some(Run::Failed(reason)) => retry_or_fail(&unverified_message(&created, reason)),
    }
}

/// Returns the message for a backup whose verification has failed.
fn unverified_message(created: &CreateOutput, reason: &str) -> String {
    let id = &created.id;
    format!("backup {id} is in the bucket and was not verified, so do not rely on it: {reason}")
}

/// Returns the failed attempts, for the status.
#[must_use]
pub fn failures(uploads: &[Upload]) -> Vec<BackupFailure> {
    let failed = uploads.iter().filter_map(|upload| {
        let reason = match (&upload.run, &upload.check) {
            (Run::Failed(reason), _) => reason.clone(),
            (Run::Succeeded(result), Some(Run::Failed(reason))) => {
                unverified_message(&serde_json::from_str(result).ok()?, reason)
            }
            _ => return None,
        };
        Some(BackupFailure { node: upload.node.clone(), message: shorten(&reason) })
    });
    failed.collect()
}

/// Returns the newest checkpoint that at least `w` nodes report as `stable`, that is, as signed.
///
/// `w` is the size of a weak quorum: so many nodes that at least one of them is honest.
#[must_use]
pub fn checkpoint(nodes: &[(SocketAddr, NodeStatus)], w: usize) -> i64 {
    // `believed` returns the largest value that `w` of the reports reach. If fewer nodes respond,
    // the result is 0, which every backup reaches.
    let known = believed(nodes.iter().map(|(_, status)| status.stable), w);
    i64::try_from(known.unwrap_or_default()).unwrap_or(i64::MAX)
}

/// Turns an upload that ends before the sequence `reaches` into a failure.
///
/// That sequence was final when the upload began, so the node is behind, or it lies.
#[must_use]
pub fn require_sequence(run: Run, reaches: i64) -> Run {
    if let Run::Succeeded(result) = &run
        && let Ok(created) = serde_json::from_str::<CreateOutput>(result)
        && created.sequence < reaches
    {
        return Run::Failed(format!(
            "backup {} ends at sequence {}, and the chain had reached {reaches} before; this node \
             is lagging or faulty",
            created.id, created.sequence
        ));
    }
    run
}

/// Returns the nodes that a backup may read.
///
/// A node that still backfills (fetches old records that it lacks) is left out, unless all do.
/// Without a quorum it is included, because it may be the only one with the newest records.
pub(super) fn sources(
    nodes: &[(SocketAddr, NodeStatus)],
    has_quorum: bool,
    is_backfilling: impl Fn(&str) -> bool,
) -> Vec<(SocketAddr, NodeStatus)> {
    let complete: Vec<_> =
        nodes.iter().filter(|(_, status)| !is_backfilling(&status.name)).cloned().collect();
    if has_quorum && !complete.is_empty() { complete } else { nodes.to_vec() }
}

/// Returns true if a node reports that it votes. A `ready` validator has caught up, and is
/// connected to a quorum. `storage_low` marks one that would be ready but for a nearly full disk,
/// and that votes too.
pub(super) fn votes(status: &NodeStatus) -> bool {
    (status.ready || status.storage_low) && status.role == Role::Validator
}

/// Chooses the node to read from.
///
/// With a quorum, the node has to vote. The preferences are, in this order: it was not tried yet;
/// it has all records, which a full backup needs and a node that began at a snapshot (a copy of the
/// state, without the earlier records) lacks; its disk is not nearly full; it is not the leader,
/// the validator that proposes each decision; it is furthest ahead.
///
/// Without a quorum no node is ready, and each may have the newest records that are left. A node
/// that has records and was not read yet then goes first, and among those the furthest.
#[must_use]
pub fn choose(
    nodes: &[(SocketAddr, NodeStatus)],
    tried: &[Upload],
    has_quorum: bool,
) -> Option<Source> {
    let (address, status) = nodes
        .iter()
        .filter(|(_, status)| !has_quorum || votes(status))
        .max_by_key(|(_, status)| {
            let was_tried = tried.iter().any(|upload| upload.node == status.name);
            let leads = has_quorum && status.leader.as_deref() == Some(status.name.as_str());
            // `first` is the oldest sequence that the node keeps. Sequence 0 is the genesis, the
            // file that starts the chain.
            let has_all_records = status.first <= 1;
            let has_disk_space = !status.storage_low;
            // Without a quorum, the records after the checkpoint are backed up as a tail.
            let newest = if has_quorum { 0 } else { status.sequence };
            // A node whose volume was lost has returned without a chain.
            let has_records = has_quorum || status.sequence > 0;
            // Unlike `was_tried`, this counts only attempts that were verified.
            let is_read = !has_quorum
                && tried.iter().any(|upload| {
                    upload.node == status.name && matches!(upload.check, Some(Run::Succeeded(_)))
                });

            // Tuples compare from the left, so each criterion only breaks the ties of those before.
            let priority = (has_records, !is_read, !was_tried);
            (
                priority,
                newest,
                has_all_records,
                has_disk_space,
                !leads,
                status.stable,
                status.sequence,
            )
        })?;
    Some(Source {
        pod: status.name.clone(),
        address: *address,
        key: status.key_fingerprint.clone(),
    })
}

#[cfg(test)]
mod tests;
