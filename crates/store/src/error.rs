//! The errors of a store, each with its remedy.

use crate::schema::FORMAT;
use cretoai_types::{Hash, Sequence};
use std::path::{Path, PathBuf};

/// Maps the error of a damaged segment to `None`, for reads that must not keep a node from
/// starting.
pub(crate) fn unless_segment<T>(
    read: Result<Option<T>, StorageError>,
) -> Result<Option<T>, StorageError> {
    match read {
        Err(StorageError::Segment { .. }) => Ok(None),
        read => read,
    }
}

/// An error of a store.
#[derive(Debug, thiserror::Error)]
pub enum StorageError {
    /// An operation on the store's directory or files failed.
    #[error("the store at {path}: {source}")]
    Folder {
        /// The database.
        path: PathBuf,
        /// The system's error.
        source: std::io::Error,
    },
    /// RocksDB returned an error that does not indicate damage.
    #[error("RocksDB at {path}: {source}")]
    RocksDb {
        /// The database.
        path: PathBuf,
        /// The error of RocksDB.
        source: rocksdb::Error,
    },
    /// An object in the store cannot be read, or is missing.
    #[error(
        "the store at {path} is damaged: {what}. Leave the volume as it is and never give this key \
         an empty or older one: `cretoai-node db repair` repairs it where that is possible; \
         otherwise put the undamaged files back, or replace this validator by one with a new key \
         (\"Corrupt database\" in docs/how-to/troubleshooting.md)"
    )]
    Damaged {
        /// The database.
        path: PathBuf,
        /// The damage.
        what: String,
    },
    /// A segment file is missing or damaged. Only reads of its records fail.
    #[error(
        "records {first} to {last} cannot be read from {path}: {what}; a running node fetches \
         them from the other validators"
    )]
    Segment {
        /// The file.
        path: PathBuf,
        /// The first record that the file covers.
        first: Sequence,
        /// The last record that the file covers.
        last: Sequence,
        /// The damage.
        what: String,
    },
    /// An id file is missing or damaged. Only lookups that no other file answers fail.
    #[error(
        "the payload ids of records {first} to {last} cannot be read from {path}: {what}; a \
         running node rebuilds them from the segments of those records, once they are intact"
    )]
    IdGap {
        /// The file.
        path: PathBuf,
        /// The first record that the file covers.
        first: Sequence,
        /// The last record that the file covers.
        last: Sequence,
        /// The damage.
        what: String,
    },
    /// A new segment could not be written or failed its verification. The store is unchanged.
    #[error("cannot write a segment of the store at {path}: {what}")]
    Seal {
        /// The database.
        path: PathBuf,
        /// The reason.
        what: String,
    },
    /// Retention deleted the record, or a snapshot replaced it.
    #[error("the record of sequence {0} was deleted while it was read")]
    Deleted(Sequence),
    /// A release with another format wrote the store.
    #[error(
        "the store at {path} has format {found}, and this release reads and writes format \
         {FORMAT}; {}",
        format_remedy(*.found)
    )]
    Format {
        /// The database.
        path: PathBuf,
        /// The format that was found; 1 is the one before formats were numbered.
        found: u32,
    },
    /// A store of format 1, which cannot be repaired, has a missing or changed row.
    #[error("the store at {path} (format 1) is damaged: {what}; export another node's store")]
    Format1Damaged {
        /// The database.
        path: PathBuf,
        /// The damage.
        what: String,
    },
    /// The database has column families that this release does not know.
    #[error(
        "a newer release or another program wrote the database at {path} ({source}): run that \
         release, or correct storage.path"
    )]
    Foreign {
        /// The database.
        path: PathBuf,
        /// The error of RocksDB, which names the column families.
        source: rocksdb::Error,
    },
    /// Another process holds the database's lock.
    #[error("the database at {path} is in use: stop the node that runs on it first")]
    InUse {
        /// The database.
        path: PathBuf,
    },
    /// The votes in the store are another key's.
    #[error(
        "the store at {path} holds the votes of key {owner}, but this node's key is {key}; a key \
         must never be separated from its votes: use the key and the store of one volume"
    )]
    Owner {
        /// The database.
        path: PathBuf,
        /// The fingerprint of the key whose votes the store holds.
        owner: Hash,
        /// This node's key.
        key: Hash,
    },
}

const fn format_remedy(found: u32) -> &'static str {
    if found == 1 {
        "the store is unchanged. Save its payloads with `cretoai-node db export FILE`, then load \
         them into a new chain with `cretoai-node db import FILE --server URL`"
    } else {
        "run the release that wrote it, or give this node an empty volume and a new identity"
    }
}

impl StorageError {
    /// Classifies an error of RocksDB as damage, as a foreign database, or as any other failure.
    pub(super) fn of(path: &Path, source: rocksdb::Error) -> Self {
        let path = path.to_owned();
        let is_invalid_argument = source.kind() == rocksdb::ErrorKind::InvalidArgument;
        if is_invalid_argument && source.as_ref().contains("Column families not opened") {
            return Self::Foreign { path, source };
        }

        let missing_family = is_invalid_argument && source.as_ref().contains("olumn famil");
        // A missing file and an unreadable part of the disk are lost data, too.
        let is_lost = source.kind() == rocksdb::ErrorKind::IOError
            && ["No such file", "Input/output error"]
                .iter()
                .any(|message| source.as_ref().contains(message));

        if source.kind() == rocksdb::ErrorKind::Corruption || missing_family || is_lost {
            return Self::Damaged { path, what: source.into_string() };
        }
        Self::RocksDb { path, source }
    }

    /// Returns the message without the path and the remedy.
    pub fn brief(&self) -> String {
        match self {
            Self::Damaged { what, .. } => what.clone(),
            Self::Segment { first, last, what, .. } => {
                format!("the segment of records {first} to {last}: {what}")
            }
            Self::RocksDb { source, .. } => source.to_string(),
            other => other.to_string(),
        }
    }

    /// Returns true if the error shows that data on the disk has changed since it was written.
    #[must_use]
    pub const fn is_damage(&self) -> bool {
        matches!(self, Self::Damaged { .. } | Self::Segment { .. })
    }
}

/// Returns true if the error says that the database is in use. RocksDB has no error kind for this,
/// only the name of the lock file in its message.
pub(crate) fn is_locked(error: &rocksdb::Error) -> bool {
    error.as_ref().contains("LOCK")
}

/// Maps any damage to `None`. The read that failed has already recorded the damage.
pub(crate) fn undamaged<T>(
    read: Result<Option<T>, StorageError>,
) -> Result<Option<T>, StorageError> {
    match read {
        Err(error) if error.is_damage() => Ok(None),
        read => read,
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use rocksdb::{DB, Options};

    #[test]
    fn foreign_database_names_the_key_of_node_toml() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("db");
        // The default options create no database.
        let source = DB::open(&Options::default(), &path).unwrap_err();

        let message = StorageError::Foreign { path, source }.to_string();
        assert!(message.ends_with("correct storage.path"), "{message}");
    }
}
