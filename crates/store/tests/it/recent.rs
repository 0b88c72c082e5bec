//! The executed payloads that a node still has to know after a start.

use cretoai_consensus::engine::Remembered;
use cretoai_store::Storage;
use cretoai_store_harness::{Cluster, admin, decide, key_of, metrics, options, raw, until};
use cretoai_types::{Genesis, SignedGenesis};
use std::{path::PathBuf, sync::Arc, time::Duration};

/// The closed store of a node that executed 40 payloads, and 20 more when those had expired.
struct Closed {
    cluster: Cluster,
    path: PathBuf,
}

fn closed() -> Closed {
    let mut cluster = Cluster::new(4);
    decide(&mut cluster, (0..40).map(|n| until(40, n)));
    cluster.at += Duration::from_secs(70);
    decide(&mut cluster, (0..20).map(|n| until(110, 100 + n)));
    let last = until(110, 119).id(cluster.genesis.chain_id());
    cluster.run_until("the last one is final", |cluster| {
        cluster.validators[0].storage.location(&last).unwrap().is_some()
    });
    let first = cluster.validators.remove(0);
    let signed = SignedGenesis::sign(cluster.genesis.clone(), &[&admin()]);
    first.storage.signer().put_genesis(&signed, key_of(&[1; 32]).fingerprint()).unwrap();
    let path = cluster.folder.path().join("0");
    Closed { cluster, path }
}

fn recent(storage: &Storage, genesis: &Genesis) -> Vec<Remembered> {
    let mut recent = storage.log().recover(genesis, &key_of(&[1; 32])).unwrap().recent;
    recent.sort_by_key(|remembered| remembered.id);
    recent
}

#[test]
fn a_start_reads_the_ids_of_valid_payloads_and_no_bytes() {
    let closed = closed();
    let metrics = metrics();
    let storage = Storage::open(&closed.path, options(), Arc::clone(&metrics)).unwrap();
    let chain_id = closed.cluster.genesis.chain_id();
    let known: Vec<_> =
        recent(&storage, &closed.cluster.genesis).iter().map(|known| known.id).collect();
    let mut valid: Vec<_> = (0..20).map(|n| until(110, 100 + n).id(chain_id)).collect();
    valid.sort();
    assert_eq!(known, valid);
    // Only vertices at the ends of the lanes are read whole.
    assert!(metrics.vertices_read.get() < 20, "{} vertices", metrics.vertices_read.get());
    drop(storage);
    // The rows of expired payloads are gone.
    let db = raw(&closed.path);
    let rows = db.iterator_cf(&db.cf_handle("recent").unwrap(), rocksdb::IteratorMode::Start);
    assert!((1..=20).contains(&rows.count()));
}
