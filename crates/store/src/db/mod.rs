//! RocksDB itself: its options, background threads, page cache use and disk space.

pub(super) mod background;
pub(super) mod options;
pub(super) mod page_cache;
pub(super) mod reclaim;
pub(super) mod sizes;
