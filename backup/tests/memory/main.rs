//! The memory that a bucket with many backups takes. The heap is that of the whole process, so this
//! program has one test, and a benchmark that runs alone.

#![allow(clippy::unwrap_used, clippy::panic)]

#[path = "../it/chain.rs"]
#[allow(dead_code)]
mod chain;
mod scale;

use cretoai_bucket::{
    commands::prune::{Pruned, Retention, prune},
    format::manifest::{Manifest, Object, Segment, VERSION},
    repository::Repository,
};
use cretoai_types::Hash;
use jiff::Timestamp;
use object_store::memory::InMemory;
use peak_alloc::PeakAlloc;
use std::sync::Arc;

#[global_allocator]
static HEAP: PeakAlloc = PeakAlloc;
/// Held by each test, because all threads share the counters.
static HEAP_USER: tokio::sync::Mutex<()> = tokio::sync::Mutex::const_new(());

const BACKUPS: u32 = 64;
const SEGMENTS: u32 = 500;

#[tokio::test]
async fn many_backups_take_the_memory_of_one_manifest() {
    let _heap = HEAP_USER.lock().await;
    let bucket = Repository::new(Arc::new(InMemory::new()), "bucket", "", Hash::ZERO, None);
    let object =
        |n: u32| Object { hash: Hash::of_bytes(&n.to_le_bytes()), bytes: 1, stored: 1, key: None };
    let segment = |n: u32| Segment {
        object: object(n),
        last: n.into(),
        chain_hash: Hash::ZERO,
        payloads: n.into(),
        blocks: false,
    };
    for second in 0..BACKUPS {
        let manifest = Manifest {
            version: VERSION,
            chain_id: Hash::ZERO,
            cluster: String::new(),
            node: String::new(),
            made_at: Timestamp::from_second(second.into()).unwrap(),
            sequence: SEGMENTS.into(),
            chain_hash: Hash::ZERO,
            lineage: object(0),
            snapshot: None,
            erasures: Vec::new(),
            pages: Vec::new(),
            start: None,
            segments: (1..=SEGMENTS).map(segment).collect(),
        };
        bucket.manifests().publish(&manifest).await.unwrap();
    }
    let all = (BACKUPS * SEGMENTS) as usize * size_of::<Segment>();
    HEAP.reset_peak_usage();
    let before = HEAP.current_usage();
    assert_eq!(bucket.backups().list().await.unwrap().len(), BACKUPS as usize);
    let pruned = prune(&bucket, Retention { count: None, max_age: None }, None, &[]).await;
    assert_eq!(pruned, Pruned::default());
    let taken = HEAP.peak_usage().saturating_sub(before);
    assert!(taken < all / 4, "{taken} bytes, and all manifests have {all}");
}
