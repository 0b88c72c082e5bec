//! The errors of a backup. Each error names the object and the fix.

use crate::format::{
    key::{ALLOW_PLAINTEXT, InvalidKey, KeyId, OLD_KEYS, VARIABLE},
    point::Point,
};
use cretoai_archive::ArchiveError;
use cretoai_archive_rules::copies::Failure;
use cretoai_control::{
    archiver::{CUTOFF_TOPIC, Cutoff},
    client::ControlError,
};
use cretoai_types::EpochPin;

/// What a failed request says about the bucket and the object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BucketFault {
    /// The failure says nothing about any one object.
    Outage,
    /// The credentials do not allow the request.
    Denied,
    /// The reads of one object keep failing while others succeed.
    Failing,
    /// The object could not be copied to the trash, so it stays.
    NotMoved,
    /// A retention policy has refused a delete.
    Retained,
}

impl BucketFault {
    const fn prefix(self) -> &'static str {
        match self {
            Self::Denied => "access denied while ",
            _ => "",
        }
    }
}

/// An error of a backup.
#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    /// The settings make no bucket.
    #[error("{0}")]
    Settings(String),
    /// The bucket refused, or did not answer.
    #[error("{}{action} {object}: {why}", .fault.prefix())]
    Bucket {
        /// The kind of the failure.
        fault: BucketFault,
        /// The attempted action.
        action: &'static str,
        /// The object, with its bucket.
        object: String,
        /// The bucket's answer.
        why: String,
    },
    /// An object is not there.
    #[error(
        "{0} is not in the bucket: a lifecycle rule or a user deleted it, or the bucket, prefix or \
         chain ID is wrong; run `cretoai-backup repair`, or `undelete` in a versioned S3 bucket"
    )]
    Missing(String),
    /// An object is in a storage class that cannot be read directly.
    #[error(
        "{0} is in an archive storage class: restore it there, and exclude this prefix from the \
         bucket's lifecycle rules"
    )]
    Archived(String),
    /// An object is lost, and the node has pruned its records.
    #[error(
        "the node has pruned the records needed to replace a lost object; recover it from an \
         object version or with `cretoai-backup import`, or use a node with all records ({0})"
    )]
    Irreplaceable(String),
    /// The nodes have pruned records that no backup has, and the chain is at protocol 1.
    #[error(
        "the node has pruned the records before {0}, and no backup in this bucket has them; a \
         backup that starts later needs protocol 2, so raise the protocol"
    )]
    Pruned(u64),
    /// The request reaches before the cutoff.
    #[error(
        "records up to sequence {} have expired, as logged in the topic {CUTOFF_TOPIC}; choose a \
         period from {} on",
        .0.sequence,
        jiff::Timestamp::from_millisecond(.0.before_ms.cast_signed()).unwrap_or_default()
    )]
    Expired(Box<Cutoff>),
    /// Continuously archived records are lost.
    #[error(
        "the archive is intact up to sequence {sequence}, but increment {next} is damaged or \
         follows a missing one; `cretoai-backup repair` names the lost records. If a restore of \
         `latest` fails too, accept the loss and restore to sequence {sequence}"
    )]
    Gap {
        /// The last sequence that can be read.
        sequence: u64,
        /// The first increment beyond it.
        next: String,
    },
    /// `latest` would leave out records that cannot be read.
    #[error(
        "`latest` is readable only up to sequence {sequence}: {why}; to accept the loss, name a \
         backup ID or restore to that sequence"
    )]
    Unreadable {
        /// The last sequence that can be read.
        sequence: u64,
        /// What lies beyond it, and the fix.
        why: String,
    },
    /// The erasure order in this record can be neither read nor derived again.
    #[error(
        "the erasure order of record {0} cannot be read, so archived content is withheld; check \
         the key ring and run `cretoai-backup repair`. If the order stays lost, issue it again and \
         run `cretoai-backup forget-order {0}`"
    )]
    OrderLost(u64),
    /// A restore would end with this record, and a later erasure order hides one of its entries.
    #[error(
        "no record is left to restore, because a later order hides an entry of record {0}; choose \
         a point before the hidden entries, or one after them"
    )]
    EndHidden(u64),
    /// The nodes no longer have the history that was archived.
    #[error(
        "rollback: {0}. The bucket may have the only copy of final records. Restore `latest`, or \
         keep this prefix as evidence and continue under a new one"
    )]
    Diverged(String),
    /// A restore would discard a later chain of the same cluster.
    #[error(
        "this restore would roll the cluster back, so its manifest is probably stale: a later \
         chain of it has {0}. Restore that chain, or confirm the rollback by setting \
         spec.bootstrap.recovery.requestedAt (--requested-at) to the current time"
    )]
    Rollback(String),
    /// Two backups hold different histories of one chain.
    #[error(
        "backups {one} and {other} conflict: {why}. One of them is a fork, for example signed with \
         old keys. Identify the real chain with --pin or --confirmed (in a restore, \
         recovery.chainHash), or remove the fork with `cretoai-backup delete`"
    )]
    Conflict {
        /// The backup that was asked for.
        one: String,
        /// The backup that contradicts it.
        other: String,
        /// Where they differ.
        why: String,
    },
    /// The certificates do not pass through the pinned epoch.
    #[error("{what} does not satisfy the pin {pin}: {why}")]
    Pin {
        /// The backup or archive.
        what: String,
        /// The pin.
        pin: EpochPin,
        /// The mismatch, and the fix.
        why: String,
    },
    /// The backup is encrypted with another key than the given one.
    #[error(
        "the backup is encrypted with key {needed}, and {}; set {} to the key that it was made \
         with, in Kubernetes in the Secret that encryptionSecret names, or add that key to {}",
        .given.map_or_else(|| "no key is given".to_owned(), |id| format!("key {id} is given")),
        VARIABLE,
        OLD_KEYS
    )]
    Key {
        /// The key that encrypted it.
        needed: KeyId,
        /// The given key.
        given: Option<KeyId>,
    },
    /// No key is set, and the archive is encrypted with this one.
    #[error(
        "the archive is encrypted with key {0}, and no key is given; set {VARIABLE}, or set \
         {ALLOW_PLAINTEXT}=true to continue it without encryption"
    )]
    Plaintext(KeyId),
    /// The content of an object does not match its name.
    #[error("{object} is damaged or was tampered with: {why}; run `cretoai-backup repair`")]
    Damaged {
        /// The object.
        object: String,
        /// The fault.
        why: String,
    },
    /// The object's content does not belong to the chain.
    #[error("{object} does not verify: {why}; run `cretoai-backup repair`")]
    Refused {
        /// The object.
        object: String,
        /// The fault.
        why: ArchiveError,
    },
    /// The backup does not reach to the point.
    #[error("{point} is outside of backup {id}: {why}")]
    Outside {
        /// The point that was asked for.
        point: Point,
        /// The backup.
        id: String,
        /// The range of the backup, and the fix.
        why: String,
    },
    /// No quorum of the chain had signed a state yet, and a restored chain begins with one.
    #[error("backup {id} is older than the first checkpoint of its chain; {fix}")]
    Early {
        /// The backup.
        id: String,
        /// What to do instead.
        fix: String,
    },
    /// The node gave no archive.
    #[error("the node: {0}")]
    Node(#[from] ControlError),
    /// The node gave something else than the chain's records.
    #[error("the node's archive does not verify: {0}; take the backup from another node")]
    Archive(String),
    /// The node delivers its archive below the least rate.
    #[error(
        "slow node {node}: it fell {seconds} s behind {} KiB/s; check its disk and network",
        .rate >> 10
    )]
    SlowNode {
        /// The node's name.
        node: String,
        /// The time by which it fell behind.
        seconds: u64,
        /// The least rate, in bytes per second.
        rate: u32,
    },
    /// A file cannot be read or written.
    #[error("{path}: {source}")]
    File {
        /// The file.
        path: String,
        /// The system's error.
        source: std::io::Error,
    },
    /// The Kubernetes API refused.
    #[error("{0}")]
    Kubernetes(String),
}

impl BackupError {
    /// Returns the error for an `action` whose failure says nothing about any one object.
    #[must_use]
    pub const fn outage(action: &'static str, object: String, why: String) -> Self {
        Self::Bucket { fault: BucketFault::Outage, action, object, why }
    }

    /// Returns the error for an object whose reads keep failing while others succeed.
    pub(crate) fn failing(object: String, why: &str) -> Self {
        let why = format!("{why}; other objects can be read, so run `cretoai-backup repair`");
        Self::Bucket { fault: BucketFault::Failing, action: "repeatedly reading", object, why }
    }

    /// Returns the error for an object that stays, because its copy in the trash has failed.
    pub(crate) const fn not_moved(object: String, why: String) -> Self {
        Self::Bucket { fault: BucketFault::NotMoved, action: "moving to the trash", object, why }
    }

    /// Returns the error for a delete that a retention policy has refused.
    pub(crate) fn retained(object: String) -> Self {
        let why =
            "the bucket's retention policy refuses deletes; with the trash, an object is gone \
                   only after two to three of its periods"
                .to_owned();
        Self::Bucket {
            fault: BucketFault::Retained,
            action: "removing the retained object",
            object,
            why,
        }
    }

    /// Whether a retention policy has refused a delete.
    pub(crate) fn is_retained(&self) -> bool {
        matches!(self, Self::Bucket { fault: BucketFault::Retained, .. })
    }

    /// Whether a removal has failed before its delete, so that the object stays.
    pub(crate) fn is_failed_move(&self) -> bool {
        matches!(self, Self::Bucket { fault: BucketFault::NotMoved, .. })
    }

    /// Returns the error for an `action` that the credentials do not allow.
    pub(crate) const fn denied(action: &'static str, object: String, why: String) -> Self {
        Self::Bucket { fault: BucketFault::Denied, action, object, why }
    }

    /// Whether the credentials do not allow the request.
    #[must_use]
    pub fn is_forbidden(&self) -> bool {
        matches!(self, Self::Bucket { fault: BucketFault::Denied, .. })
    }

    /// Whether an object is missing, archived or damaged, so that only a new upload helps.
    #[must_use]
    pub const fn is_lost(&self) -> bool {
        matches!(self, Self::Missing(_) | Self::Archived(_) | Self::Damaged { .. })
    }

    /// Whether the reads of one object keep failing while others succeed. Its content may be
    /// intact, so this never justifies a delete.
    #[must_use]
    pub fn is_failing(&self) -> bool {
        matches!(self, Self::Bucket { fault: BucketFault::Failing, .. })
    }

    /// Whether one object is lost or keeps failing, so that another copy has to be used.
    #[must_use]
    pub fn is_unreadable(&self) -> bool {
        self.is_lost() || self.is_failing()
    }

    /// Whether the bucket has failed in a way that says nothing about any one object.
    #[must_use]
    pub fn is_outage(&self) -> bool {
        matches!(self, Self::Bucket { .. }) && !self.is_failing()
    }

    /// Returns what a failed read says about its object.
    pub(crate) fn failure(&self) -> Failure {
        if self.is_lost() {
            Failure::Lost
        } else if self.is_failing() {
            Failure::Failing
        } else {
            Failure::Unknown
        }
    }
}

impl From<InvalidKey> for BackupError {
    fn from(error: InvalidKey) -> Self {
        Self::Settings(error.to_string())
    }
}
