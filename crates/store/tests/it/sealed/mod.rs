//! Sealing moves certified records into segments, and no reader can tell.

mod backfill;
mod conversion;
mod damage;
mod ids;
mod retention;
mod salvage;
mod work;

use cretoai_consensus::engine::{Turn, Write};
use cretoai_store::{Receipted, Sealing, Storage};
use cretoai_store_harness::{
    Cluster, EACH_INTERVAL, SEEDS, WALL, admin, archived, cluster, decide, genesis, grow, key_of,
    metrics, open, options, payload, put_genesis, raise, raised_chain, raw, seal_all, settle,
    short_intervals, until,
};
use cretoai_types::{
    CheckedVertex, CompactVertex, Domain, Epoch, Genesis, Hash, NodeId, Payload, Proof, Sequence,
    Tip, Topic, decode, encode,
};
use rand::{RngExt, SeedableRng, rngs::StdRng};
use std::{
    collections::BTreeSet,
    fs,
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

/// A digest of everything that clients and peers can read about a record.
fn read_record(storage: &Storage, genesis: &Genesis, sequence: Sequence) -> blake3::Hash {
    let (chain_id, topic) = (genesis.chain_id(), Topic::new("orders").unwrap());
    let finalized = storage.finalized(sequence).unwrap().unwrap();
    let decided = storage.decided(chain_id, sequence, None).unwrap().unwrap();
    assert!(storage.segments().time_bounds(decided.time_ms).unwrap().start() <= &sequence);
    assert!(storage.segments().time_bounds(decided.time_ms + 1).unwrap().end() > &sequence);
    let mut entries = Vec::new();
    storage.entries(chain_id, sequence, None, &mut |entry| entries.push(entry.id)).unwrap();
    let text = format!(
        "{finalized:?} {decided:?} {entries:?} {:?} {:?} {:?} {:?}",
        storage.decision(sequence).unwrap(),
        storage.record_at(sequence).unwrap(),
        storage.decided(chain_id, sequence, Some(&topic)).unwrap(),
        storage.topics().first_of(&topic, sequence).unwrap(),
    );
    let mut all = text.into_bytes();
    all.extend(encode(&storage.peer_server().records(finalized.epoch, sequence).unwrap()));
    all.extend(encode(&storage.peer_server().packed_outcomes(sequence).unwrap()));
    for (author, tip) in finalized.places() {
        all.extend(encode(&storage.compact_of(sequence, author, tip).unwrap().unsigned()));
        if sequence > genesis.opening() {
            let vertex = storage.compact_vertex(author, tip).unwrap().unwrap();
            all.extend(encode(&(vertex.header, storage.metadata(author, tip).unwrap().unwrap())));
            let ordered = storage.ordered_vertex(chain_id, author, tip.height).unwrap().unwrap();
            all.extend(format!("{ordered:?}").bytes());
        }
    }
    for leaf in decided.outcomes {
        let location = storage.location(&leaf.payload).unwrap().unwrap();
        let Receipted::Ready(receipt) = storage.receipt(genesis, &leaf.payload).unwrap() else {
            panic!("record {sequence} has no receipt")
        };
        all.extend(encode(&(storage.payload(&location).unwrap(), receipt)));
    }
    blake3::hash(&all)
}

fn read_all(storage: &Storage, genesis: &Genesis) -> Vec<blake3::Hash> {
    let newest = storage.newest().unwrap().unwrap().record.proposal.sequence;
    let sequences = (storage.chain().first().unwrap().0..=newest.0).map(Sequence);
    sequences.map(|sequence| read_record(storage, genesis, sequence)).collect()
}

#[test]
fn entry_of_a_record_with_several_blocks_is_read_from_its_vertex_alone() {
    let genesis = short_intervals(genesis(&SEEDS, WALL), 2);
    let mut cluster = cluster(&genesis);
    for n in 0..40 {
        let topic = Topic::new("orders").ok();
        cluster.submit(n as usize % 4, &Payload { topic, ..payload(n, 50_000) });
    }
    settle(&mut cluster);
    let sequences = 1..=cluster.validators.remove(0).engine.executed().0;
    let (path, metrics) = (cluster.folder.path().join("0"), metrics());
    let storage = Storage::open(&path, options(), Arc::clone(&metrics)).unwrap();
    let read = |sequence, wanted: Option<&[u32]>| {
        let mut found = Vec::new();
        let mut each = |entry: cretoai_entry::EntryView| found.push((entry.index, entry.id));
        storage.entries(genesis.chain_id(), Sequence(sequence), wanted, &mut each).unwrap();
        found
    };
    let records = sequences.map(|sequence| (sequence, read(sequence, None)));
    let (sequence, all) = records.max_by_key(|(_, all)| all.len()).unwrap();
    assert!(all.len() > 10, "{} entries fill fewer than three blocks", all.len());
    assert!(
        storage.sealer().compact(&EACH_INTERVAL, |_, _| {}).unwrap() >= Some(Sequence(sequence))
    );
    assert_eq!(read(sequence, None), all);
    for entry in &all {
        let before = metrics.vertices_read.get();
        assert_eq!(read(sequence, Some(&[entry.0])), std::slice::from_ref(entry));
        assert_eq!(metrics.vertices_read.get(), before + 1);
    }
    let ends = [all[0].clone(), all[all.len() - 1].clone()];
    assert_eq!(read(sequence, Some(&[ends[0].0, ends[1].0])), ends);
}

fn faults(storage: &Storage, genesis: &Genesis) -> Vec<String> {
    storage.verifier().verify(genesis, |_, _| {}).unwrap().faults
}

fn files(directory: &Path, extension: &str) -> Vec<PathBuf> {
    let paths = fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path());
    let paths = paths.filter(|path| path.extension().is_some_and(|it| it == extension));
    paths.collect::<BTreeSet<_>>().into_iter().collect()
}

fn format_of(directory: &Path) -> u32 {
    let db = raw(directory);
    decode(&db.get_cf(&db.cf_handle("consensus").unwrap(), "format").unwrap().unwrap()).unwrap()
}

fn rows(directory: &Path, family: &str) -> usize {
    let db = raw(directory);
    db.iterator_cf(&db.cf_handle(family).unwrap(), rocksdb::IteratorMode::Start).count()
}

/// The vertices that still have their signature.
fn signed(storage: &Storage) -> BTreeSet<(NodeId, Hash)> {
    let records = (1..).map_while(|sequence| storage.finalized(Sequence(sequence)).unwrap());
    let places = records.flat_map(|record| record.places().collect::<Vec<_>>());
    let signed = places.filter(|(author, tip)| storage.vertex(*author, *tip).unwrap().is_some());
    signed.map(|(author, tip)| (author, tip.id)).collect()
}

#[test]
fn history_of_protocol_1_stays_until_the_raise_and_then_reads_the_same_from_segments() {
    let genesis = short_intervals(genesis(&SEEDS, WALL), 1);
    let mut cluster = cluster(&genesis);
    let directory = cluster.folder.path().join("3");
    grow(&mut cluster, 0..14);
    seal_all(&cluster.validators[3].storage, &EACH_INTERVAL);
    assert_eq!(
        cluster.validators[3].storage.sealer().compact(&EACH_INTERVAL, |_, _| {}).unwrap(),
        None
    );
    assert!(!directory.join("segments").exists());

    raise(&mut cluster);
    grow(&mut cluster, 14..31);
    cluster.restart(3);
    let storage = &cluster.validators[3].storage;
    storage.database().wait_for_compactions().unwrap();
    let (before, size) = (read_all(storage, &genesis), storage.reclaimer().sizes().tables);
    let restart_state = cluster.recover(3);
    // A conversion resumes after a restart.
    assert!(storage.sealer().seal(&EACH_INTERVAL).unwrap() && storage.sealer().seal_backlog() > 0);
    cluster.restart(3);
    let storage = &cluster.validators[3].storage;
    seal_all(storage, &EACH_INTERVAL);
    assert!(storage.segments().list().len() >= 7 && storage.sealer().seal_backlog() < 4);
    assert_eq!(read_all(storage, &genesis), before);
    assert!(storage.reclaimer().sizes().tables < size, "the space of the rows was not returned");

    let executed = cluster.validators[3].engine.executed();
    assert_eq!(storage.sealer().compact(&Sealing::default(), |_, _| {}).unwrap(), Some(executed));
    assert_eq!((storage.segments().list().len(), storage.sealer().seal_backlog()), (1, 0));
    assert_eq!(files(&directory.join("segments"), "segment").len(), 1);
    assert_eq!([files(&directory, "blob"), files(&directory, "vertices")].concat().len(), 0);
    cluster.restart(3);
    let storage = &cluster.validators[3].storage;
    assert_eq!(read_all(storage, &genesis), before);
    assert_eq!(faults(storage, &genesis), Vec::<String>::new());
    let frozen = cluster.folder.path().join("frozen");
    storage.freeze(&frozen).unwrap();
    let frozen = Storage::open_frozen(&frozen, metrics()).unwrap();
    assert_eq!(read_all(&frozen, &genesis), before);

    // The engine gets each lane's signed tip back, which proves a stale volume to its author.
    let recovered = cluster.recover(3);
    assert_eq!(recovered.undecided.len(), 4);
    assert_eq!(recovered.undecided, restart_state.undecided);
    assert_eq!(recovered.state, restart_state.state);
    let ended = storage.chain().epoch_certificate(Epoch(0)).unwrap().unwrap().state.tips;
    let tips = [ended, recovered.state.tips].into_iter().flat_map(|tips| (0..).zip(tips));
    let tips: BTreeSet<_> = tips.map(|(author, tip)| (NodeId(author), tip.id)).collect();
    let signed = signed(storage);
    assert!(signed.is_superset(&tips) && signed.len() < 16, "{} signatures", signed.len());

    grow(&mut cluster, 31..36);
    assert_eq!(faults(&cluster.validators[3].storage, &genesis), Vec::<String>::new());
    drop(cluster.validators.pop());
    assert_eq!(format_of(&directory), 6, "a vertex file lowered the format");
    assert!(rows(&directory, "finalized") < 8);
}

#[test]
fn readers_see_every_record_while_it_is_sealed_and_merged() {
    let mut cluster = cluster(&short_intervals(genesis(&SEEDS, WALL), 3));
    grow(&mut cluster, 0..24);
    for validator in &cluster.validators {
        let (storage, genesis) = (&validator.storage, &cluster.genesis);
        let (before, is_done) = (read_all(storage, genesis), AtomicBool::new(false));
        std::thread::scope(|scope| {
            let read = || {
                while !is_done.load(Ordering::Relaxed) {
                    // The record that is sealed next, and one that is merged.
                    for index in [storage.segments().sealed().0 as usize % before.len(), 1] {
                        let sequence = Sequence(index as u64 + 1);
                        assert_eq!(read_record(storage, genesis, sequence), before[index]);
                    }
                }
            };
            scope.spawn(read);
            let seal = || {
                seal_all(storage, &EACH_INTERVAL);
                storage.sealer().compact(&Sealing::default(), |_, _| {}).unwrap();
            };
            let sealed = scope.spawn(seal).join();
            is_done.store(true, Ordering::Relaxed);
            sealed.unwrap();
        });
    }
}

#[test]
fn thresholds_and_a_full_disk_hold_sealing_back() {
    let cluster = raised_chain();
    let storage = &cluster.validators[0].storage;
    let patient = Sealing { age_ms: u64::MAX, ..Sealing::default() };
    assert!(!storage.sealer().seal(&patient).unwrap() && storage.sealer().seal_backlog() >= 24);
    let no_space = storage.sealer().seal(&Sealing { records: 24, reserve: u64::MAX, ..patient });
    assert!(no_space.unwrap_err().to_string().contains("0 are available"));
    assert_eq!((storage.segments().sealed(), storage.database().damage()), (Sequence(0), None));
    assert!(storage.sealer().seal(&Sealing { records: 24, ..patient }).unwrap());
    assert!(storage.segments().sealed() >= Sequence(24));
}

#[test]
fn seal_that_fails_on_a_full_disk_still_reclaims_sealed_rows() {
    let mut cluster = raised_chain();
    let flushed = cluster.validators[3].engine.executed();
    // Each restart flushes the rows into files of their own.
    cluster.restart(3);
    grow(&mut cluster, 24..36);
    cluster.restart(3);
    let storage = &cluster.validators[3].storage;
    while storage.segments().sealed() < flushed {
        assert!(storage.sealer().seal(&EACH_INTERVAL).unwrap());
    }
    storage.database().wait_for_compactions().unwrap();
    let size = storage.reclaimer().sizes().tables;
    let no_space = storage.sealer().seal(&Sealing { reserve: u64::MAX, ..EACH_INTERVAL });
    assert!(no_space.unwrap_err().to_string().contains("0 are available"));
    assert!(storage.reclaimer().sizes().tables < size, "the space of the rows was not returned");
}

#[test]
fn certificates_between_intervals_are_not_sealed() {
    let genesis = short_intervals(genesis(&SEEDS, WALL), 2);
    let mut cluster = cluster(&genesis);
    for n in 0..7 {
        grow(&mut cluster, n..n + 1);
        // A learner gets each record with the stable checkpoint of that moment.
        let storage = &cluster.validators[3].storage;
        let writes =
            vec![Write::RangeProof(Proof::Checkpoint(storage.chain().stable().unwrap().unwrap()))];
        storage.log().write(&Turn { writes, ..Turn::default() }).unwrap();
    }
    let storage = &cluster.validators[3].storage;
    storage.sealer().compact(&Sealing::default(), |_, _| {}).unwrap();
    let proven = (1..=7).filter(|it| storage.proofs().proof(Sequence(*it)).unwrap().is_some());
    assert_eq!(proven.collect::<Vec<_>>(), [4, 7]);
    assert_eq!(read_all(storage, &genesis).len(), 7);
}

#[test]
fn slow_chain_is_sealed_by_age() {
    let genesis = short_intervals(genesis(&SEEDS, 1_700_000_000_000), 2);
    let mut cluster = cluster(&genesis);
    for n in 0..5 {
        let valid_until_ms = genesis.created_ms + 40_000;
        decide(&mut cluster, [Payload { valid_until_ms, ..payload(n, 100) }].into_iter());
    }
    settle(&mut cluster);
    seal_all(&cluster.validators[0].storage, &Sealing::default());
    assert_eq!(cluster.validators[0].storage.segments().sealed(), Sequence(4));
}

#[test]
fn records_of_a_restored_chain_are_sealed_without_the_new_lanes() {
    let old = archived(10);
    let genesis = short_intervals(old.successor(&SEEDS), 2);
    let mut cluster = Cluster::on(genesis.clone(), SEEDS.to_vec(), |storage| {
        old.restore(storage);
        put_genesis(storage, &genesis);
    });
    decide(&mut cluster, (100..109).map(|n| until(40, n)));
    settle(&mut cluster);
    let storage = &cluster.validators[3].storage;
    let before = read_all(storage, &genesis);
    // The new lanes have the same heights as the old ones, and are still rows.
    assert!(storage.sealer().seal(&EACH_INTERVAL).unwrap());
    assert_eq!(
        (storage.segments().sealed(), read_all(storage, &genesis)),
        (Sequence(10), before.clone())
    );
    storage.sealer().compact(&Sealing::default(), |_, _| {}).unwrap();
    assert_eq!((storage.segments().list().len(), read_all(storage, &genesis)), (1, before));
    assert_eq!(faults(storage, &genesis), Vec::<String>::new());
    drop(cluster.validators.pop());
    assert_eq!(rows(&cluster.folder.path().join("3"), "vertices"), 0);
}

#[test]
fn unsigned_vertex_has_a_short_row_raises_the_format_and_is_never_returned_as_signed() {
    let (directory, genesis) = (tempfile::tempdir().unwrap(), genesis(&SEEDS, WALL));
    let domain = Domain { chain_id: genesis.chain_id(), epoch: Epoch(0) };
    let storage = open(directory.path());
    put_genesis(&storage, &genesis);
    for (author, bytes) in [(NodeId(1), 100), (NodeId(2), 20_000)] {
        let (previous, payloads) = (Tip::default(), vec![payload(1, bytes)]);
        let signed =
            CheckedVertex::seal(&domain, &admin(), author, previous, vec![], 1, payloads, vec![]);
        let compact: CompactVertex = signed.to_compact().unsigned();
        let unsigned = CheckedVertex::trusted(compact.clone().into_vertex(), &domain);
        let writes = vec![Write::Vertex(Arc::new(unsigned))];
        storage.log().write(&Turn { writes, sync: true, ..Turn::default() }).unwrap();
        assert_eq!(storage.compact_vertex(author, signed.tip()).unwrap(), Some(compact));
        assert_eq!(storage.vertex(author, signed.tip()).unwrap(), None);
    }
    assert!(storage.log().recover(&genesis, &key_of(&SEEDS[0])).unwrap().undecided.is_empty());
    drop(storage);
    let verified = Storage::open_stopped(directory.path(), options()).unwrap();
    let bytes = verified.verify(&genesis, |_, _| {}).unwrap().bytes;
    let genesis_bytes = verified.chain().genesis().unwrap().unwrap().encode().len() as u64;
    assert!(bytes - genesis_bytes < 22_000, "{bytes}");
    drop(verified);
    assert_eq!(format_of(directory.path()), 6);
}

#[test]
fn log_line_per_record_lasts_in_under_550_bytes() {
    const RECORDS: u32 = 256;
    let mut cluster = cluster(&Genesis { protocol: 2, ..genesis(&SEEDS, WALL) });
    let mut rng = StdRng::seed_from_u64(0);
    let mut line = |n: u32| {
        let (trace, user): (u128, u16) = rng.random();
        let line = format!(
            r#"{{"time":"2027-01-15T08:00:{n:06}Z","level":"info","trace":"{trace:032x}","user":"u{user}","message":"{:<160}"}}"#,
            "the request was served"
        );
        Payload { key: rng.random(), data: line.into_bytes(), ..payload(n, 0) }
    };
    decide(&mut cluster, (0..RECORDS).map(&mut line));
    settle(&mut cluster);
    let storage = &cluster.validators[0].storage;
    storage.sealer().compact(&Sealing::default(), |_, _| {}).unwrap();
    let families = storage.reclaimer().family_sizes().into_iter();
    let index: u64 = families.filter(|it| it.name == "payloads").map(|it| it.bytes).sum();
    // A segment has one signature for each of the three lanes, however large it is.
    let segment = storage.reclaimer().sizes().segment_bytes - 3 * 4_627;
    println!("per record: {} + {} bytes", segment / u64::from(RECORDS), index / u64::from(RECORDS));
    assert!(segment + index < 550 * u64::from(RECORDS), "{segment} + {index}");
}
