//! At protocol 3 sealed ids move from rows into id files, and no lookup can tell.

use super::{faults, files, rows};
use cretoai_store::{Location, Retention, Sealing, Storage, StorageError};
use cretoai_store_harness::{
    Cluster, EACH_INTERVAL, Nobody, SEEDS, WALL, cluster, decide, entry, flip_in, genesis, metrics,
    open, options, put_genesis, seal_all, settle, short_intervals, until,
};
use cretoai_types::{Genesis, Hash, Outcome, Payload, Sequence};
use rand::{RngExt, SeedableRng, rngs::StdRng, seq::IndexedRandom};
use std::{fs, path::PathBuf, time::Duration};

const UNKNOWN: Hash = Hash([7; 32]);

pub(super) fn id_files(storage: &Storage) -> Vec<PathBuf> {
    files(&storage.database().path().join("segments"), "ids")
}

pub(super) fn alone(checkpoint_interval: u64) -> Cluster {
    let mut genesis = Genesis { protocol: 3, ..genesis(&SEEDS[..1], WALL) };
    genesis.parameters.checkpoint_interval = checkpoint_interval;
    Cluster::on(genesis.clone(), SEEDS[..1].to_vec(), |storage| put_genesis(storage, &genesis))
}

/// Decides a record with this payload on a chain of one validator, and returns the id.
fn append(cluster: &mut Cluster, payload: Payload) -> Hash {
    let id = payload.id(cluster.genesis.chain_id());
    decide(cluster, [payload].into_iter());
    id
}

fn is_gap(found: &Result<Option<Location>, StorageError>) -> bool {
    matches!(found, Err(StorageError::IdGap { .. }))
}

/// The first node never seals, so its rows are the model for the fourth.
#[test]
fn lookups_equal_those_of_a_store_with_rows_explored() {
    for seed in cretoai_test_support::seeds(2, 8) {
        let mut rng = StdRng::seed_from_u64(seed);
        let mut cluster = cluster(&short_intervals(genesis(&SEEDS, WALL), 3));
        let (mut sent, mut is_damaged) = (Vec::<Payload>::new(), false);
        fs::create_dir(cluster.folder.path().join("3/segments")).unwrap();
        for step in 0..=30 {
            for _ in 0..rng.random_range(1..6) {
                // Valid, early or expired. A retry may then be a duplicate, execute or be late.
                let validity = [15_000, 15_000, 15_000, 75_000, -9_000].choose(&mut rng).unwrap();
                let valid_until_ms = cluster.now().wall_ms.saturating_add_signed(*validity);
                let retry = sent.choose(&mut rng).filter(|_| rng.random_bool(0.4)).cloned();
                let payload = retry.unwrap_or(Payload { valid_until_ms, ..entry(rng.random()) });
                cluster.submit(rng.random_range(0..3), &payload);
                sent.push(payload);
            }
            settle(&mut cluster);
            cluster.at += Duration::from_secs(rng.random_range(0..4));
            let storage = &cluster.validators[3].storage;
            match (
                if step == 30 { 0 } else { rng.random_range(0..7) },
                id_files(storage).choose(&mut rng),
            ) {
                (0 | 1, _) => {
                    while storage.scrubber().scrub(step, 1, |_| true).unwrap() {}
                    let sealing = [EACH_INTERVAL, Sealing::default()][rng.random_range(0..2)];
                    storage.sealer().compact(&sealing, |_, _| {}).unwrap();
                    is_damaged = false;
                }
                (2, _) => cluster.restart(3),
                (3, Some(file)) => {
                    if rng.random() {
                        flip_in(file)
                    } else {
                        fs::remove_file(file).unwrap()
                    }
                    is_damaged = true;
                }
                _ => drop(storage.sealer().seal(&EACH_INTERVAL).unwrap()),
            }
            let [model, storage] = [0, 3].map(|n| &cluster.validators[n].storage);
            for id in Payload::ids(&sent, cluster.genesis.chain_id()) {
                let mut same_prefix = id;
                same_prefix.0[31] ^= 1;
                for id in [id, same_prefix] {
                    let found = storage.location(&id);
                    if !(is_damaged && is_gap(&found)) {
                        assert_eq!(found.unwrap(), model.location(&id).unwrap(), "step {step}");
                    }
                }
            }
        }
        let storage = &cluster.validators[3].storage;
        assert_eq!(
            (faults(storage, &cluster.genesis), storage.database().damage()),
            (vec![], None)
        );
        cluster.validators.clear();
        let [all, left] = ["0", "3"].map(|n| rows(&cluster.folder.path().join(n), "payloads"));
        assert!(left < all, "{left} of {all} rows are left");
    }
}

#[test]
fn gap_outlasts_restarts_until_each_of_its_segments_is_indexed_again() {
    let mut cluster = alone(4);
    let ids: Vec<_> = (0..12).map(|n| append(&mut cluster, entry(n))).collect();
    settle(&mut cluster);
    let storage = &cluster.validators[0].storage;
    storage.sealer().compact(&EACH_INTERVAL, |_, _| {}).unwrap();
    let [merged] = id_files(storage).try_into().unwrap();
    let segment = files(&storage.database().path().join("segments"), "segment").remove(1);
    let aside = cluster.folder.path().join("aside");
    flip_in(&merged);
    let found = faults(storage, &cluster.genesis);
    assert!(found.len() == 1 && found[0].contains("ids of records 1 to 12"), "{found:?}");
    fs::rename(&segment, &aside).unwrap();
    // Consensus goes on, also with a payload whose row depends on earlier records.
    append(&mut cluster, Payload { valid_until_ms: 1, ..entry(12) });

    for rebuilt in [[false, false, false], [true, false, false], [true, false, true]] {
        cluster.restart(0);
        let storage = &cluster.validators[0].storage;
        for (n, id) in ids.iter().enumerate() {
            let found = storage.location(id);
            assert!(if rebuilt[n / 4] { found.unwrap().is_some() } else { is_gap(&found) }, "{n}");
        }
        assert!(is_gap(&storage.location(&UNKNOWN)));
        storage.sealer().seal(&EACH_INTERVAL).unwrap();
    }
    fs::rename(&aside, &segment).unwrap();
    cluster.restart(0);
    let storage = &cluster.validators[0].storage;
    seal_all(storage, &EACH_INTERVAL);
    assert!(ids.iter().all(|id| storage.location(id).unwrap().is_some()));
    assert_eq!(storage.location(&UNKNOWN).unwrap(), None);
}

/// An automatic compaction may drop the rows at once, and does not sync the WAL first.
#[test]
fn id_file_is_registered_by_a_synced_write() {
    let mut cluster = alone(1);
    append(&mut cluster, entry(0));
    settle(&mut cluster);
    cluster.validators.clear();
    let (path, metrics) = (cluster.folder.path().join("0"), metrics());
    let storage = Storage::open(&path, options(), metrics.clone()).unwrap();
    assert!(storage.sealer().seal_with_pause(&EACH_INTERVAL, drop).unwrap());
    let before = metrics.rocksdb_write.get_sample_count();
    seal_all(&storage, &EACH_INTERVAL);
    assert_eq!(
        (storage.ids().id_file_count(), metrics.rocksdb_write.get_sample_count()),
        (1, before + 1)
    );
}

#[test]
fn scrub_frozen_copy_and_repair_cover_id_files() {
    let mut cluster = alone(4);
    let ids: Vec<_> = (0..8).map(|n| append(&mut cluster, entry(n))).collect();
    settle(&mut cluster);
    let storage = cluster.validators.remove(0).storage;
    let locate = |storage: &Storage| -> Vec<_> {
        ids.iter().map(|id| storage.location(id).unwrap().unwrap()).collect()
    };
    let (before, path) = (locate(&storage), |name| cluster.folder.path().join(name));
    storage.sealer().compact(&EACH_INTERVAL, |_, _| {}).unwrap();
    flip_in(&id_files(&storage)[0]);
    while storage.scrubber().scrub(0, 1, |_| true).unwrap() {}
    seal_all(&storage, &EACH_INTERVAL);
    storage.freeze(&path("frozen")).unwrap();
    assert_eq!(locate(&Storage::open_frozen(&path("frozen"), metrics()).unwrap()), before);

    id_files(&storage).iter().for_each(|file| fs::remove_file(file).unwrap());
    drop(storage);
    let (stopped, new) =
        (Storage::open_stopped(&path("0"), options()).unwrap(), open(&path("new")));
    stopped.rebuild(&cluster.genesis, &new, &mut Nobody, |_, _| {}).unwrap();
    assert_eq!((locate(&new), id_files(&new).len()), (before, 1));
}

#[test]
fn late_retry_is_never_reported_as_expired_even_after_its_execution_is_pruned() {
    let mut cluster = alone(64);
    let ids: Vec<_> = (0..330).map(|n| append(&mut cluster, until(40, n))).collect();
    cluster.validators[0].storage.sealer().compact(&EACH_INTERVAL, |_, _| {}).unwrap();
    for (pause, valid, count) in [(35, 80, 70), (70, 150, 2)] {
        cluster.at += Duration::from_secs(pause);
        for n in 0..count {
            append(&mut cluster, until(valid, n));
        }
    }
    let [retried, expired] = [until(40, 0), until(90, 0)].map(|late| append(&mut cluster, late));
    let outcome = |storage: &Storage, id| storage.location(&id).unwrap().map(|found| found.outcome);
    assert_eq!(outcome(&cluster.validators[0].storage, retried), Some(Outcome::Executed));
    // Retention cannot delete the rows of payloads that it cannot read.
    fs::remove_file(&files(&cluster.folder.path().join("0/segments"), "segment")[0]).unwrap();
    cluster.restart(0);
    let storage = &cluster.validators[0].storage;
    assert!(storage.location(&retried).unwrap_err().is_damage());
    while storage.pruner().prune(Retention { age_ms: Some(1), bytes: None }).unwrap() {}
    for first in ["000000000001-", "000000000257-"] {
        assert!(id_files(storage)[0].to_str().unwrap().contains(first));
        let found = [retried, ids[255], ids[256], expired].map(|id| outcome(storage, id));
        assert_eq!(found, [None, None, Some(Outcome::Executed), Some(Outcome::Expired)]);
        seal_all(storage, &EACH_INTERVAL);
    }
    assert_eq!((faults(storage, &cluster.genesis), storage.database().damage()), (vec![], None));
}

/// The rows of `payloads` in tables, by RocksDB's estimate, and the bytes of those tables.
fn id_rows(storage: &Storage) -> (u64, u64) {
    let id_bytes: u64 = id_files(storage).iter().map(|it| fs::metadata(it).unwrap().len()).sum();
    let family =
        storage.reclaimer().family_sizes().into_iter().find(|it| it.name == "payloads").unwrap();
    (family.rows, family.bytes - id_bytes)
}

#[test]
fn sweep_waits_for_free_space_and_a_failing_seal_does_not_delay_a_gap() {
    let mut cluster = alone(4);
    let ids: Vec<_> = (0..8).map(|n| append(&mut cluster, entry(n))).collect();
    settle(&mut cluster);
    let storage = &cluster.validators[0].storage;
    // The rows are swept after the step that indexes the last segment.
    while storage.ids().id_file_count() < 2 {
        assert!(storage.sealer().seal(&EACH_INTERVAL).unwrap());
    }
    let no_space = Sealing { reserve: u64::MAX, ..EACH_INTERVAL };
    seal_all(storage, &no_space);
    assert_eq!(id_rows(storage).0, 8, "a compaction could fill the disk");
    seal_all(storage, &EACH_INTERVAL);
    assert_eq!(id_rows(storage), (0, 0));

    id_files(storage).iter().for_each(|file| fs::remove_file(file).unwrap());
    for n in 8..12 {
        append(&mut cluster, entry(n));
    }
    settle(&mut cluster);
    cluster.restart(0);
    let storage = &cluster.validators[0].storage;
    assert!(storage.sealer().seal(&no_space).unwrap(), "an error would make the caller back off");
    assert!(storage.sealer().seal(&no_space).is_err());
    assert!(ids.iter().all(|id| storage.location(id).unwrap().is_some()));
}

/// Seals each record alone. Returns the most files that a lookup of an unknown id ever reads.
fn files_read_among(segments: u32) -> usize {
    let (mut cluster, mut most) = (alone(1), 0);
    for n in 0..segments {
        let valid_until_ms = cluster.now().wall_ms + 30_000;
        append(&mut cluster, Payload { valid_until_ms, ..entry(n) });
    }
    settle(&mut cluster);
    let storage = &cluster.validators[0].storage;
    while storage.sealer().seal(&EACH_INTERVAL).unwrap() {
        most = most.max(storage.ids().id_file_count());
    }
    assert_eq!(id_files(storage).len(), storage.ids().id_file_count());
    assert_eq!(storage.segments().sealed(), Sequence(segments.into()));
    let paths = files(&storage.database().path().join("segments"), "segment");
    assert_eq!(paths.len(), segments as usize);
    // The lookup needs the id files only.
    paths.iter().for_each(|path| fs::remove_file(path).unwrap());
    cluster.restart(0);
    assert_eq!(cluster.validators[0].storage.location(&UNKNOWN).unwrap(), None);
    println!("at most {most} files among {segments} segments");
    most
}

#[test]
fn unknown_id_among_100_segments_reads_under_8_files() {
    assert!((1..8).contains(&files_read_among(100)));
}

#[test]
#[ignore = "takes minutes; `make suite NAME=many-segments` runs it"]
fn unknown_id_among_10_000_segments_reads_at_most_50_files() {
    assert!((1..=50).contains(&files_read_among(10_000)));
}
