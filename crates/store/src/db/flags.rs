//! Durable flags that a node keeps about itself, as empty rows in `consensus`.

use super::Database;
use crate::{error::StorageError, schema::CONSENSUS};
use rocksdb::WriteBatch;

/// A fact that must survive a restart.
#[derive(Clone, Copy, Debug)]
pub enum Flag {
    /// The node joined a running chain, and has not caught up yet.
    InitialSync,
    /// No backup program has read from the node. A store from before this flag lacks it, whether or
    /// not it was backed up.
    NeverBackedUp,
}

impl Flag {
    const fn key(self) -> &'static [u8] {
        match self {
            Self::InitialSync => b"flag/initial-sync",
            Self::NeverBackedUp => b"flag/never-backed-up",
        }
    }
}

impl Database {
    /// Returns whether a flag is set.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn flag(&self, flag: Flag) -> Result<bool, StorageError> {
        Ok(self.get::<()>(CONSENSUS, flag.key())?.is_some())
    }

    /// Sets or clears a flag. The change is durable no later than the next record.
    ///
    /// # Errors
    /// When the store cannot be read or written.
    pub fn set_flag(&self, flag: Flag, value: bool) -> Result<(), StorageError> {
        let mut batch = WriteBatch::default();
        let family = self.family(CONSENSUS)?;
        match (self.flag(flag)?, value) {
            (false, true) => batch.put_cf(&family, flag.key(), []),
            (true, false) => batch.delete_cf(&family, flag.key()),
            _ => return Ok(()),
        }
        self.commit_unsynced(batch)
    }
}
