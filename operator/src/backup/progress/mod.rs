//! The next step of a backup: a pure function of its Jobs.
//!
//! The state of a backup is that of its Jobs. The status only tells people, so that an operator
//! that was killed between two steps goes on where the Jobs are.

use crate::{job::Run, resources::backup::jobs::Source, text::shorten};
use cretoai_control::api::{NodeStatus, Role};
use cretoai_control::archiver::ArchiveIdentity;
use cretoai_crds::BackupFailure;
use cretoai_types::believed;
use serde::{Deserialize, Serialize};
use std::net::SocketAddr;

/// How many tries count. A node that is taken away meanwhile says nothing about the backup.
const TRIES: usize = 3;
/// How many tries there are at most. The status has room for so many failures.
pub(super) const MOST_TRIES: usize = 8;

/// A try to upload.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Upload {
    /// The pod that was read from.
    pub node: String,
    /// How its Job is.
    pub run: Run,
    /// How the Job is that verifies its backup, if there is one.
    pub check: Option<Run>,
    /// Whether it failed after the node's pod was taken away, such as by a rollout.
    pub is_lost: bool,
}

/// The tail that a backup without a quorum has stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize)]
pub struct Tail {
    /// The last record that a certificate proves.
    pub last: u64,
}

/// The result that `cretoai-backup create` printed.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct CreateOutput {
    /// The id of the backup.
    pub id: String,
    /// Its last sequence.
    pub sequence: i64,
    /// The chain hash there.
    pub chain_hash: String,
    /// The number of payloads.
    pub payloads: i64,
    /// Its bytes in the bucket.
    pub size: i64,
    /// Those of them that were new.
    pub new_data: i64,
    /// The epoch that signed its end, as a pin. Images before 0.2.0 report none of these fields.
    #[serde(default)]
    pub signed_by: Option<String>,
    /// Its first sequence.
    #[serde(default)]
    pub first: Option<i64>,
    /// The last sequence that has expired in the bucket.
    #[serde(default)]
    pub expired: Option<i64>,
    /// The ID of its key, from 0.3.0 on.
    #[serde(default)]
    pub key: Option<String>,
    /// The minimum size of a volume that restores it.
    #[serde(default)]
    pub restore_size: Option<i64>,
    /// The final records after its last sequence, from 0.7.0 on.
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
    /// The bytes that were due for re-reading, but exceeded the limit.
    pub reread_overdue: Option<i64>,
    /// Describes a hole in the ledger before this backup.
    pub missing_records: Option<String>,
    /// The archive that holds the backup. Images before 0.5 name none.
    pub archive: Option<ArchiveIdentity>,
    /// The backups that were removed from the bucket.
    pub pruned: PruneOutput,
}

/// Backups that are in the bucket no more.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub struct PruneOutput {
    /// Their ids.
    pub backups: Vec<String>,
    /// The reason why other outdated ones are still there.
    pub failure: Option<String>,
    /// What was kept on purpose, and why.
    pub warning: Option<String>,
}

impl PruneOutput {
    /// A sentence for the status, if outdated backups stay.
    #[must_use]
    pub fn failure(&self) -> Option<String> {
        let why = self.failure.as_ref().or(self.warning.as_ref())?;
        Some(shorten(&format!("the backup is verified, but outdated ones were not removed: {why}")))
    }
}

/// The next step.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Next {
    /// Read from a node, with try `number`.
    Upload {
        /// The number of the try, from 0.
        number: usize,
    },
    /// An upload goes on, from this node.
    Uploads {
        /// Its pod.
        node: String,
    },
    /// The backup is in the bucket: verify it.
    Verify {
        /// The number of the try, from 0.
        number: usize,
        /// Where it came from.
        node: String,
        /// The uploaded backup.
        created: CreateOutput,
    },
    /// It is being verified.
    Verifies {
        /// Where it came from.
        node: String,
        /// The uploaded backup.
        created: CreateOutput,
    },
    /// It is there, and whole.
    Complete {
        /// Where it came from.
        node: String,
        /// The uploaded backup.
        created: CreateOutput,
        /// The result of its verification.
        checked: VerifyOutput,
    },
    /// There is none, or none that could be verified.
    Fail(String),
}

/// Decides from the tries, in their order. A backup that was not verified is made again: the next
/// try replaces what is damaged or missing in the bucket.
#[must_use]
pub fn next(uploads: &[Upload]) -> Next {
    let Some(newest) = uploads.last() else { return Next::Upload { number: 0 } };
    let again = |why: &str| {
        let counted = uploads.iter().filter(|upload| !upload.is_lost).count();
        if counted < TRIES && uploads.len() < MOST_TRIES {
            return Next::Upload { number: uploads.len() };
        }
        Next::Fail(shorten(&format!(
            "no backup was verified in {} tries; the last one, from {}: {why}",
            uploads.len(),
            newest.node
        )))
    };
    let result = match &newest.run {
        Run::Active => return Next::Uploads { node: newest.node.clone() },
        Run::Failed(why) => return again(why),
        Run::Succeeded(result) => result,
    };
    let Ok(created) = serde_json::from_str::<CreateOutput>(result) else {
        // Its uploads are in the bucket, so the next try has little to do.
        return again("its pod is gone, and with it the id of the backup");
    };
    let node = newest.node.clone();
    match &newest.check {
        None => Next::Verify { number: uploads.len() - 1, node, created },
        Some(Run::Active) => Next::Verifies { node, created },
        Some(Run::Succeeded(result)) => {
            let checked = serde_json::from_str(result).unwrap_or_default();
            Next::Complete { node, created, checked }
        }
        Some(Run::Failed(why)) => again(&unverified(&created, why)),
    }
}

fn unverified(created: &CreateOutput, why: &str) -> String {
    let id = &created.id;
    format!("backup {id} is in the bucket and was not verified, so do not rely on it: {why}")
}

/// The tries that failed, for the status.
#[must_use]
pub fn failures(uploads: &[Upload]) -> Vec<BackupFailure> {
    let failed = uploads.iter().filter_map(|upload| {
        let why = match (&upload.run, &upload.check) {
            (Run::Failed(why), _) => why.clone(),
            (Run::Succeeded(result), Some(Run::Failed(why))) => {
                unverified(&serde_json::from_str(result).ok()?, why)
            }
            _ => return None,
        };
        Some(BackupFailure { node: upload.node.clone(), message: shorten(&why) })
    });
    failed.collect()
}

/// The newest checkpoint that `w` nodes have, of which one is honest.
#[must_use]
pub fn checkpoint(nodes: &[(SocketAddr, NodeStatus)], w: usize) -> i64 {
    let known = believed(nodes.iter().map(|(_, status)| status.stable), w);
    i64::try_from(known.unwrap_or_default()).unwrap_or(i64::MAX)
}

/// The end of an upload as it counts. A backup that ends before the sequence `reaches`, which was
/// final when its node was asked, is none: the node is behind, or it lies.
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

/// The nodes that a backup may read. One that still backfills is the last resort, except that
/// without a quorum it may have the newest records.
pub(super) fn sources(
    nodes: &[(SocketAddr, NodeStatus)],
    has_quorum: bool,
    is_backfilling: impl Fn(&str) -> bool,
) -> Vec<(SocketAddr, NodeStatus)> {
    let complete: Vec<_> = nodes.iter().filter(|it| !is_backfilling(&it.1.name)).cloned().collect();
    if has_quorum && !complete.is_empty() { complete } else { nodes.to_vec() }
}

/// Whether a node reports that it is a validator with a quorum. One with a full disk votes too.
pub(super) fn votes(status: &NodeStatus) -> bool {
    (status.ready || status.storage_low) && status.role == Role::Validator
}

/// The healthiest node to read from: one that votes and does not lead, that was not tried yet, and
/// that is furthest. A leader or a node that was tried is better than none, and so is one whose disk
/// is nearly full: it votes, although it takes no payloads. A node that began at a snapshot has no
/// old records, and a whole backup needs them, so one with all records goes first. Without a quorum
/// no node is ready, and each may have the newest records that are left.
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
            let (has_all, has_room) = (status.first <= 1, !status.storage_low);
            // Without a quorum, the records after the checkpoint are backed up as a tail.
            let newest = if has_quorum { 0 } else { status.sequence };
            // A node whose volume was lost has returned without a chain.
            let has_records = has_quorum || status.sequence > 0;
            let is_read = !has_quorum
                && tried.iter().any(|upload| {
                    upload.node == status.name && matches!(upload.check, Some(Run::Succeeded(_)))
                });
            let turn = (has_records, !is_read, !was_tried);
            (turn, newest, has_all, has_room, !leads, status.stable, status.sequence)
        })?;
    Some(Source {
        pod: status.name.clone(),
        address: *address,
        key: status.key_fingerprint.clone(),
    })
}

#[cfg(test)]
mod tests;
