//! Moves history in and out of a store: backups, restores, backfills and the healing of segments.

pub(super) mod archive;
pub(super) mod backfill;
pub(super) mod blocks;
pub(super) mod heal;
pub(super) mod importer;
pub(super) mod range;
pub(super) mod rescue;
pub(super) mod restore;
pub(super) mod rows;
mod salvage;
mod scrub;
pub(super) mod segment_import;
