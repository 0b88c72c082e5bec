//! A cache of manifests that stores the segments which they share only once.
//!
//! Each listing of the backups visits all their manifests in the same order, so an LRU cache that
//! is too small for them would never hit. Most of a manifest repeats the one before it.

use crate::{
    cache::Cache,
    format::manifest::{Manifest, Segment},
};
use cretoai_types::Hash;
use object_store::path::Path;
use std::sync::Arc;

/// Caches manifests with their ETags, by their paths.
#[derive(Debug)]
pub(crate) struct ManifestCache {
    entries: Cache<Path, Arc<Entry>>,
    chunks: Cache<Hash, Arc<[Segment]>>,
}

impl ManifestCache {
    /// Creates a cache with this budget, of which the segments get seven eighths.
    pub(crate) fn new(bytes: usize) -> Self {
        Self { entries: Cache::new(bytes / 8), chunks: Cache::new(bytes - bytes / 8) }
    }

    /// Returns the ETag and the manifest, unless a part of it has been evicted.
    pub(crate) fn get(&self, path: &Path) -> Option<(String, Manifest)> {
        let entry = self.entries.get(path)?;
        let chunks = entry.chunks.iter().map(|digest| self.chunks.get(digest));
        let segments = chunks.collect::<Option<Vec<_>>>()?.concat();
        Some((entry.e_tag.clone(), entry.manifest.with_segments(segments)))
    }

    /// Caches a manifest. Its segments are cut into chunks, which other manifests may share.
    pub(crate) fn insert(&self, path: Path, e_tag: String, manifest: &Manifest) {
        let mut chunks = Vec::new();
        // The content defines the boundaries, so they stay when the oldest segments expire.
        for chunk in manifest.segments.split_inclusive(|segment| segment.object.hash.0[0] == 0) {
            let Ok(encoded) = serde_json::to_vec(chunk) else { return };
            let digest = Hash::of_bytes(&encoded);
            self.chunks.insert(digest, chunk.into(), size_of_val(chunk));
            chunks.push(digest);
        }

        let size = size_of::<Entry>()
            + size_of_val(&*chunks)
            + size_of_val(&*manifest.pages)
            + size_of_val(&*manifest.erasures);
        let manifest = manifest.with_segments(Vec::new());
        self.entries.insert(path, Arc::new(Entry { e_tag, manifest, chunks }), size);
    }
}

/// A manifest without its segments.
struct Entry {
    e_tag: String,
    manifest: Manifest,
    /// The digests of its chunks, in order.
    chunks: Vec<Hash>,
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::format::manifest::{Object, VERSION};
    use jiff::Timestamp;
    use std::ops::Range;

    const SEGMENTS: u64 = 4_000;

    fn object(number: u64) -> Object {
        Object { hash: Hash::of_bytes(&number.to_le_bytes()), bytes: 1, stored: 1, key: None }
    }

    fn manifest(records: Range<u64>) -> Manifest {
        let segment = |last| Segment {
            object: object(last),
            last,
            chain_hash: Hash::ZERO,
            payloads: 0,
            blocks: true,
        };
        Manifest {
            version: VERSION,
            chain_id: Hash::ZERO,
            cluster: String::new(),
            node: String::new(),
            made_at: Timestamp::UNIX_EPOCH,
            sequence: records.end - 1,
            chain_hash: Hash::ZERO,
            lineage: object(0),
            snapshot: None,
            erasures: Vec::new(),
            pages: Vec::new(),
            start: None,
            segments: records.map(segment).collect(),
        }
    }

    fn cache_for(manifests: usize) -> ManifestCache {
        ManifestCache::new(manifests * SEGMENTS as usize * size_of::<Segment>())
    }

    #[test]
    fn holds_many_manifests_of_a_ledger_that_grows_and_expires() {
        let cache = cache_for(4);
        let days = (0..12).map(|day| (day.to_string(), manifest(day * 9..SEGMENTS + day * 9)));
        let days = Vec::from_iter(days);
        for (day, manifest) in &days {
            cache.insert(day.as_str().into(), day.clone(), manifest);
        }
        for day in days {
            assert!(cache.get(&day.0.as_str().into()).is_some_and(|cached| cached == day));
        }
    }

    #[test]
    fn manifest_with_an_evicted_chunk_is_a_miss() {
        let cache = cache_for(2);
        let [old, new] = ["old", "new"].map(Path::from);
        cache.insert(old.clone(), String::new(), &manifest(0..SEGMENTS));
        cache.insert(new.clone(), String::new(), &manifest(SEGMENTS..2 * SEGMENTS));
        assert!(cache.get(&old).is_none() && cache.get(&new).is_some());
    }

    #[test]
    fn same_objects_with_other_facts_are_not_shared() {
        let cache = cache_for(4);
        let honest = manifest(0..9);
        let mut altered = honest.clone();
        altered.segments[3].last += 1;
        cache.insert("honest".into(), String::new(), &honest);
        cache.insert("altered".into(), String::new(), &altered);
        assert_eq!(cache.get(&"honest".into()), Some((String::new(), honest)));
    }
}
