//! The caches that a repository and its clones share, so that they read only what is new.

use crate::{
    cache::Cache,
    format::manifest::Segment,
    stores::{IndexCache, ManifestCache, OrderCache},
};
use cretoai_archive::Lineage;
use cretoai_types::Hash;
use object_store::path::Path;
use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
};

/// The budget for manifests, which suffices if they name about 200,000 objects together. A new key
/// renames every object.
const MANIFEST_CACHE_BYTES: usize = 32 << 20;
/// The budget for pages, which suffices for 4 million objects. A smaller cache would miss on every
/// page, because they are read in order.
const PAGE_CACHE_BYTES: usize = 512 << 20;
const INCREMENT_CACHE_BYTES: usize = 1 << 20;
const REMOVED_CACHE_BYTES: usize = 8 << 20;
const STATES_CACHE_BYTES: usize = 8 << 20;

/// The caches of all stores. Each store borrows only its own.
#[derive(Debug)]
pub(crate) struct Caches {
    pub(super) indexes: IndexCache,
    pub(super) manifests: ManifestCache,
    pub(super) orders: OrderCache,
    pub(super) pages: Cache<Path, Arc<[Segment]>>,
    /// The first sequence of each manifest in the trash that was read.
    pub(super) removed_starts: Cache<Path, u64>,
    /// The chain hashes before an increment and after a sequence in it, by the increment's hash,
    /// its stored size and that sequence.
    pub(crate) increments: Cache<(Hash, u64, u64), (Hash, Hash)>,
    /// The certificates of backups without their signatures and keys, by the hash of their object.
    pub(crate) certified_states: Cache<Hash, Arc<Lineage>>,
    /// The reads on which watermarks rest, by the directory of their chain.
    pub(crate) readers: Mutex<BTreeMap<Path, Arc<cretoai_trash::Reader>>>,
}

impl Caches {
    pub(super) fn new() -> Self {
        Self {
            indexes: IndexCache::new(),
            manifests: ManifestCache::new(MANIFEST_CACHE_BYTES),
            orders: OrderCache::default(),
            pages: Cache::new(PAGE_CACHE_BYTES),
            removed_starts: Cache::new(REMOVED_CACHE_BYTES),
            increments: Cache::new(INCREMENT_CACHE_BYTES),
            certified_states: Cache::new(STATES_CACHE_BYTES),
            readers: Mutex::default(),
        }
    }
}
