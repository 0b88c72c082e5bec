//! Imports older records from a backup or from peers: restore, backfill and healing.

pub(crate) mod backfill;
pub(crate) mod heal;
pub(crate) mod importer;
pub(crate) mod range;
pub(crate) mod segment_import;
