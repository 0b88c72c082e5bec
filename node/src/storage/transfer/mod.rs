//! Moves history in and out of a store: backups, restores and backfills.

pub(super) mod archive;
pub(super) mod backfill;
pub(super) mod restore;
