//! Intact parts of segments survive damage to the rest, and to the database.

use super::{faults, files};
use crate::damage::Stores;
use cretoai_consensus::engine::Role;
use cretoai_store::{Healing, Sealing, Storage};
use cretoai_store_harness::{
    EACH_INTERVAL, SEEDS, WALL, cluster, genesis, grow, key_of, open, options, raised_chain,
    short_intervals,
};
use cretoai_types::Sequence;
use std::{fs, path::PathBuf};

/// Seals everything into one segment, and returns its file.
fn only_segment(storage: &Storage) -> PathBuf {
    storage.sealer().compact(&Sealing::default(), |_, _| {}).unwrap();
    let [path] = files(&storage.database().path().join("segments"), "segment").try_into().unwrap();
    path
}

/// Heals from the local file and from whichever peer has the next block.
fn heal(storage: &Storage, peers: &[&Storage]) {
    let mut healing = Healing::new(storage, &storage.segments().list()[0]).unwrap();
    let mut is_done = healing.salvage(storage).unwrap();
    while !is_done {
        let mut steps = peers.iter().map(|peer| {
            let response = peer.peer_server().serve_history(&healing.request()).unwrap_or_default();
            healing.step(storage, &response)
        });
        is_done = steps.find(|it| !it.as_ref().is_err_and(Healing::can_continue)).unwrap().unwrap();
    }
}

#[test]
fn segments_heal_while_each_block_is_intact_somewhere() {
    let cluster = raised_chain();
    let stores: Vec<&Storage> = cluster.validators.iter().map(|it| &it.storage).collect();
    let paths: Vec<PathBuf> = stores.iter().map(|it| only_segment(it)).collect();
    type IsBad = fn(usize, usize) -> bool;
    // By node and block. In the last case each block has one intact copy.
    let cases: [(IsBad, bool); 3] = [
        (|node, block| block == node, false),
        (|_, _| false, true),
        (|node, block| block % 4 != node, true),
    ];
    let intact = fs::read(&paths[0]).unwrap();
    for (is_bad, is_trailer_cut) in cases {
        for healed in 0..4 {
            for (node, path) in paths.iter().enumerate() {
                let (mut bytes, mut offset) = (intact.clone(), 0);
                for (number, block) in cretoai_archive::Blocks::new(&intact[..]).enumerate() {
                    let length = block.unwrap().as_bytes().len();
                    // In turn, the magic number and the body.
                    bytes[offset + number % 2 * length / 2] ^= u8::from(is_bad(node, number));
                    offset += length;
                }
                fs::write(path, &bytes[..bytes.len() - usize::from(is_trailer_cut)]).unwrap();
            }
            let mut peers = stores.clone();
            let own = peers.remove(healed);
            heal(own, &peers);
            assert_eq!(faults(own, &cluster.genesis), Vec::<String>::new());
        }
    }
}

#[test]
fn repair_needs_no_peer_for_a_segment_without_its_trailer() {
    let mut cluster = raised_chain();
    let path = only_segment(&cluster.validators.pop().unwrap().storage);
    let bytes = fs::read(&path).unwrap();
    fs::write(&path, &bytes[..bytes.len() - 1]).unwrap();
    let stopped = Storage::open_stopped(&cluster.folder.path().join("3"), options()).unwrap();
    let new = open(&cluster.folder.path().join("new"));
    let rebuilt = stopped.rebuild(&cluster.genesis, &new, &mut Stores(vec![]), |_, _| {}).unwrap();
    assert!(rebuilt.decisions >= 24 && rebuilt.records == 0, "{rebuilt:?}");
    assert_eq!(faults(&new, &cluster.genesis), Vec::<String>::new());
}

#[test]
fn segments_beyond_a_lost_wal_are_reported_and_kept_until_their_records_are_back() {
    let mut cluster = cluster(&short_intervals(genesis(&SEEDS, WALL), 2));
    cluster.validators[3].storage.signer().hand_over(key_of(&SEEDS[3]).fingerprint()).unwrap();
    grow(&mut cluster, 0..4);
    let [directory, old] = ["3", "old"].map(|name| cluster.folder.path().join(name));
    cluster.validators[3].storage.freeze(&old).unwrap();
    grow(&mut cluster, 4..12);
    let last =
        cluster.validators[3].storage.sealer().compact(&EACH_INTERVAL, |_, _| {}).unwrap().unwrap();
    let newest = files(&directory.join("segments"), "segment").pop().unwrap();
    fs::copy(&newest, old.join("segments").join(newest.file_name().unwrap())).unwrap();

    for _ in 0..2 {
        let stopped = Storage::open_stopped(&old, options()).unwrap();
        let faults = stopped.verify(&cluster.genesis, |_, _| {}).unwrap().faults;
        assert!(faults[0].contains("a WAL is lost"), "{faults:?}");
        drop(stopped);
        assert_eq!(open(&old).orphans().lost_records().unwrap(), Some(last));
    }
    let [kept] = files(&old.join("segments"), "orphan").try_into().unwrap();
    assert_eq!(fs::read(&kept).unwrap(), fs::read(newest).unwrap());

    // A store that has these records does not need the file.
    fs::rename(&kept, directory.join("segments").join(kept.file_name().unwrap())).unwrap();
    cluster.restart(3);
    assert_eq!(files(&directory.join("segments"), "orphan"), Vec::<PathBuf>::new());

    cluster.validators[3].engine.catch_up_before_signing(Sequence(last.0 + 2));
    (0..1_000).for_each(|_| cluster.step());
    assert_eq!(cluster.validators[3].engine.role(), Role::Checking);
    grow(&mut cluster, 12..14);
    assert_eq!(cluster.validators[3].engine.role(), Role::Validator);
}

#[test]
fn damaged_orphan_is_kept_and_heals_the_segment_that_it_replaced() {
    let cluster = raised_chain();
    let (storage, old) = (&cluster.validators[3].storage, cluster.folder.path().join("old"));
    storage.sealer().compact(&EACH_INTERVAL, |_, _| {}).unwrap();
    storage.freeze(&old).unwrap();
    fs::remove_file(&files(&old.join("segments"), "segment")[0]).unwrap();
    let merged = only_segment(storage);
    let mut bytes = fs::read(&merged).unwrap();
    bytes.pop();
    fs::write(old.join("segments").join(merged.file_name().unwrap()), bytes).unwrap();
    let storage = open(&old);
    heal(&storage, &[]);
    assert_eq!(faults(&storage, &cluster.genesis), Vec::<String>::new());
}
