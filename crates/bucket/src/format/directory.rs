//! The directories of a chain. An object is `PREFIX/CHAIN/DIRECTORY/NAME`.
//!
//! This is the only file that spells them, apart from [`cretoai_trash`], which has its own table of
//! what may be removed and trusts no caller.
//!
//! In `pages`, `identity`, `inventory`, `cutoffs`, `losses`, `erasures`, `tails` and `clients`,
//! `copy-NAME` repeats `NAME`.

use object_store::path::PathPart;
use std::fmt;

/// The directory of the anchor logs, `PREFIX/anchors/CHAIN`. It lies beside those of the chains.
pub const ANCHORS: &str = "anchors";
/// This prefix starts the name of the second copy of a marker or a document.
pub(crate) const COPY: &str = "copy-";
/// The directories whose documents are stored twice.
pub(crate) const DOCUMENTS: [Directory; 3] =
    [Directory::Cutoffs, Directory::Losses, Directory::Clients];

/// A directory of one chain. Each variant describes one of its objects.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Directory {
    /// `HASH[.KEY]`: records or certificates by their BLAKE3 hash, as one zstd frame.
    Objects,
    /// `ID.json`: a manifest. It is never encrypted.
    Backups,
    /// `HASH`: a list of segments that manifests of version 3 share.
    Pages,
    /// `END-OWNER-ID`: the second copy of a verified backup's manifest.
    Catalog,
    /// `HASH[.KEY]`: the second copy of a verified backup's certificates or snapshot.
    Replicas,
    /// `ID`: an ID of this archive, or of one whose history it has received.
    Identity,
    /// `ID`: the marker of a verified backup, which holds its re-read cursor.
    Verified,
    /// `ID`: the marker of a backup in which a verification has found a bad object.
    Damaged,
    /// An increment, which is compressed and encrypted like an object.
    Continuous,
    /// The final records after a backup's checkpoint, compressed and encrypted.
    Tails,
    /// A revision of the client list, compressed and encrypted.
    Clients,
    /// The search summary of an object, encrypted with that object's key.
    Summaries,
    /// The merged filter of many summaries, encrypted.
    Filters,
    /// `ID`: the marker of a backup that a command has exempted from retention.
    Held,
    /// `OWNER.ID`: the marker of a backup whose `CretoBackup` has the hold annotation.
    Annotated,
    /// The segments that a cluster's unfinished backup has.
    Unfinished,
    /// A document with the point up to which records have expired.
    Cutoffs,
    /// `ID`: the marker of an outdated backup that the bucket has refused to delete.
    Superseded,
    /// The markers of the ledger's start, of withdrawals, and of the ages that were set.
    Inventory,
    /// A document with a hole that an administrator has accepted.
    Losses,
    /// An encrypted erasure order of the chain or an ancestor, and the marker `present`.
    Erasures,
    /// The mark of an object that is damaged, or whose reads keep failing.
    Unreadable,
    /// An object that tests the bucket's clock, its deletes, or the source of a copy.
    Probes,
    /// `newest`: the time of the newest large backup that has lacked an object.
    Incomplete,
    /// A document with the re-read cursor of the objects before the newest backup.
    Rereads,
    /// A document with the re-read cursor of an archiver without scheduled backups.
    Scrub,
    /// A document with the running time that the next expiry has waited.
    Expiry,
    /// A document with the progress of an interrupted verification.
    Verifying,
    /// `DIRECTORY.NAME.NONCE-DELAY`: a removed object, as it was stored.
    Trash,
    /// `ID`: the marker of a backup in the trash that was deleted on purpose.
    Deleted,
    /// `FIRST-LAST`: the records over which a watermark may advance.
    Read,
}

/// The directories and their names, in the order of the variants.
const NAMES: [(Directory, &str); 31] = [
    (Directory::Objects, "objects"),
    (Directory::Backups, "backups"),
    (Directory::Pages, "pages"),
    (Directory::Catalog, "catalog"),
    (Directory::Replicas, "replicas"),
    (Directory::Identity, "identity"),
    (Directory::Verified, "verified"),
    (Directory::Damaged, "damaged"),
    (Directory::Continuous, "continuous"),
    (Directory::Tails, "tails"),
    (Directory::Clients, "clients"),
    (Directory::Summaries, "summaries"),
    (Directory::Filters, "filters"),
    (Directory::Held, "held"),
    (Directory::Annotated, "annotated"),
    (Directory::Unfinished, "unfinished"),
    (Directory::Cutoffs, "cutoffs"),
    (Directory::Superseded, "superseded"),
    (Directory::Inventory, "inventory"),
    (Directory::Losses, "losses"),
    (Directory::Erasures, "erasures"),
    (Directory::Unreadable, "unreadable"),
    (Directory::Probes, "probes"),
    (Directory::Incomplete, "incomplete"),
    (Directory::Rereads, "rereads"),
    (Directory::Scrub, "scrub"),
    (Directory::Expiry, "expiry"),
    (Directory::Verifying, "verifying"),
    (Directory::Trash, "trash"),
    (Directory::Deleted, "deleted"),
    (Directory::Read, "read"),
];

impl Directory {
    /// Returns the directory's name in the bucket.
    #[must_use]
    pub const fn name(self) -> &'static str {
        NAMES[self as usize].1
    }

    /// Returns the directory with this name, unless an archive has none.
    pub(crate) fn parse(name: &str) -> Option<Self> {
        NAMES.into_iter().find_map(|(directory, known)| (known == name).then_some(directory))
    }

    /// Returns the key of an object below its chain, `DIRECTORY/NAME`.
    pub(crate) fn key(self, name: impl fmt::Display) -> String {
        format!("{self}/{name}")
    }

    /// Splits a key into its directory and its name. This undoes [`Self::key`].
    pub(crate) fn split_key(key: &str) -> Option<(Self, &str)> {
        let (directory, name) = key.split_once('/')?;
        Some((Self::parse(directory)?, name))
    }

    /// Returns the ID of the backup, if the object `name` is either copy of a manifest.
    pub(crate) fn backup_id(self, name: &str) -> Option<&str> {
        match self {
            Self::Backups => name.strip_suffix(".json"),
            Self::Catalog => name.splitn(3, '-').nth(2),
            _ => None,
        }
    }
}

impl fmt::Display for Directory {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl From<Directory> for PathPart<'_> {
    fn from(directory: Directory) -> Self {
        directory.name().into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_directory_has_its_own_name() {
        for (directory, name) in NAMES {
            assert_eq!(directory.name(), name);
            assert_eq!(Directory::parse(name), Some(directory));
        }
    }

    #[test]
    fn names_agree_with_those_of_the_trash() {
        assert_eq!(Directory::Trash.name(), cretoai_trash::TRASH);
        assert_eq!(Directory::Held.name(), cretoai_trash::HELD);
        assert_eq!(Directory::Annotated.name(), cretoai_trash::ANNOTATED);
    }
}
