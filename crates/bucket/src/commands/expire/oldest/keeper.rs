//! Says why a bucket still has a record.

/// What keeps a record in the bucket.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum RetentionReason {
    /// It is not overdue, or no age is set.
    Age,
    /// A backup is held.
    Hold,
    /// The age that gives it up is not confirmed.
    UnconfirmedAge,
    /// Its age counts from the chain's newest record, which is old itself.
    IdleChain,
    /// Its object, or the next one, also has much later records.
    LongObject,
    /// Its object is the last one past the age.
    LastOldObject,
    /// It is in the directory of an earlier chain, whose records do not expire at present.
    Ancestor,
    /// Another cluster backs up to the same directory with the same key.
    OtherCluster,
    /// A backup that the archiver does not prune names it.
    Backup,
    /// Its entry in the trash is not due yet.
    Trash,
    /// The bucket's retention policy refuses to delete it.
    RetentionPolicy,
    /// Its entry in the trash cannot be read. The trash keeps such an entry, and names it.
    UnreadableEntry,
    /// Its object cannot be read, so it can neither be checked nor moved to the trash.
    UnreadableObject,
    /// No rule keeps it, but the cutoff has not passed it.
    NotExpired,
    /// No rule keeps it, but it was not removed.
    NotRemoved,
}

impl RetentionReason {
    /// Returns true if no rule explains the record, so that the next steps of the archiver must
    /// remove it.
    #[must_use]
    pub const fn is_unexplained(self) -> bool {
        matches!(self, Self::NotExpired | Self::NotRemoved)
    }

    /// Returns a code for scripts.
    #[must_use]
    pub const fn code(self) -> &'static str {
        self.code_and_explanation().0
    }

    /// Returns the reason and any way out, as a clause that follows "because".
    #[must_use]
    pub const fn explanation(self) -> &'static str {
        self.code_and_explanation().1
    }

    const fn code_and_explanation(self) -> (&'static str, &'static str) {
        match self {
            Self::Age => ("age", "they are within the age"),
            Self::Hold => ("hold", "a backup is held"),
            Self::UnconfirmedAge => ("unconfirmedAge", "the age is not confirmed"),
            Self::IdleChain => {
                ("idleChain", "their age counts from the chain's newest record, so write any event")
            }
            Self::LongObject => (
                "longObject",
                "only whole objects expire, and theirs or the next one spans a long time",
            ),
            Self::LastOldObject => {
                ("lastOldObject", "the last object past the age stays until the next one is as old")
            }
            Self::Ancestor => (
                "ancestor",
                "they are of an earlier chain, whose records go only with `expireAncestors` or \
                 --expire-ancestors, and once nothing else may need them",
            ),
            Self::OtherCluster => (
                "otherCluster",
                "another cluster backs up under the same prefix and key, so give each its own",
            ),
            Self::Backup => (
                "backup",
                "a backup names them until its retention removes it, so keep a schedule, and fewer \
                 backups",
            ),
            Self::Trash => ("trash", "they wait for the delay of the trash"),
            Self::RetentionPolicy => {
                ("retentionPolicy", "the bucket's retention policy refuses to delete them")
            }
            Self::UnreadableEntry => (
                "unreadableEntry",
                "their entry in the trash cannot be read or decrypted; `cretoai-backup prune` \
                 says why, and what to do",
            ),
            Self::UnreadableObject => (
                "unreadableObject",
                "their object cannot be read, so it cannot move to the trash; \
                 `cretoai-backup discard` gives it up",
            ),
            Self::NotExpired => {
                ("notExpired", "the archiver has not moved the cutoff past them; see its status")
            }
            Self::NotRemoved => (
                "notRemoved",
                "they were not removed; `cretoai-backup prune` with the archiver's age says why",
            ),
        }
    }
}
