//! Block version 2 and id files appear only at protocol 3, and then also for older records.

use super::{faults, format_of, ids::id_files, read_all, rows};
use cretoai_archive::{
    Block,
    BlockVersion::{self, V1, V2},
    Blocks, Replay,
};
use cretoai_control::keys::MlDsa87;
use cretoai_store::{Healing, Progress, SegmentImport, Signatures, Storage};
use cretoai_store_harness::{
    Cluster, EACH_INTERVAL, SEEDS, WALL, archive_of, cluster, decide, entry, genesis, put_genesis,
    raise_to, seal_all, settle, short_intervals,
};
use cretoai_types::{Sequence, decode, encode};
use std::sync::Arc;

const LAST: Sequence = Sequence(12);

fn chain(protocol: u32) -> Cluster {
    let mut cluster = cluster(&short_intervals(genesis(&SEEDS, WALL), protocol));
    decide(&mut cluster, (0..LAST.0 as u32).map(entry));
    settle(&mut cluster);
    cluster
}

/// The blocks that a backup gets.
fn served(storage: &Storage) -> Vec<Block> {
    let mut blocks = Vec::new();
    let take = |block| {
        blocks.push(block);
        true
    };
    storage.exporter().blocks(Sequence(1), LAST, Signatures::None, take).unwrap();
    blocks
}

fn versions(blocks: &[Block]) -> Vec<BlockVersion> {
    blocks.iter().map(Block::version).collect()
}

#[test]
fn store_keeps_its_format_until_the_raise_and_then_shrinks_while_it_runs() {
    let mut cluster = chain(2);
    cluster.validators[3].storage.sealer().compact(&EACH_INTERVAL, |_, _| {}).unwrap();
    cluster.restart_after(3, |path| assert_eq!((format_of(path), rows(path, "payloads")), (6, 12)));
    let [tail, storage] = [0, 3].map(|n| &cluster.validators[n].storage);
    assert_eq!([tail, storage].map(|store| versions(&served(store))), [[V1; 3]; 2]);
    assert!(id_files(storage).is_empty());

    raise_to(&mut cluster, 3);
    decide(&mut cluster, (20..28).map(entry));
    settle(&mut cluster);
    let storage = &cluster.validators[3].storage;
    let (before, segments) = (read_all(storage, &cluster.genesis), storage.segments().list());
    assert!(storage.sealer().seal(&EACH_INTERVAL).unwrap());
    assert_eq!(versions(&served(storage)), [V2, V1, V1]);
    cluster.restart(3);
    let [tail, storage] = [0, 3].map(|n| &cluster.validators[n].storage);
    seal_all(storage, &EACH_INTERVAL);
    assert_eq!([tail, storage].map(|store| versions(&served(store))), [[V2; 3]; 2]);
    assert!(segments.iter().zip(storage.segments().list()).all(|(old, new)| new.bytes < old.bytes));
    assert_eq!(read_all(storage, &cluster.genesis), before);
    assert_eq!(faults(storage, &cluster.genesis), Vec::<String>::new());
    let unsealed = storage.sealer().seal_backlog() as usize;
    cluster.restart_after(3, |path| {
        assert_eq!((format_of(path), rows(path, "payloads")), (7, unsealed));
    });
}

#[test]
fn peer_cannot_raise_the_format_of_a_store_at_protocol_2() {
    let mut cluster = chain(2);
    let [peer, storage] = [0, 3].map(|n| &cluster.validators[n].storage);
    seal_all(storage, &EACH_INTERVAL);
    let mut healing = Healing::new(storage, &storage.segments().list()[0]).unwrap();
    let page =
        decode::<Option<Vec<u8>>>(&peer.peer_server().serve_history(&healing.request()).unwrap());
    let block = Blocks::new(page.unwrap().unwrap().as_slice()).next().unwrap().unwrap();
    let block = block.transcode(V2).unwrap();
    assert_eq!(block.version(), V2);
    assert!(healing.step(storage, &encode(&Some(block.as_bytes()))).unwrap());
    cluster.restart_after(3, |path| assert_eq!(format_of(path), 6));
}

#[test]
fn restored_chain_sends_no_new_block_until_it_is_raised_itself() {
    let source = chain(3);
    let blocks = served(&source.validators[0].storage);
    let old = archive_of(source, |_| {});
    let genesis = short_intervals(old.successor(&SEEDS), 2);
    let mut cluster = Cluster::on(genesis.clone(), SEEDS.to_vec(), |storage| {
        let mut replay = Replay::begin(&old.lineage, old.chain_id, Arc::new(MlDsa87)).unwrap();
        let chain_hash = replay.chain_hash();
        let nothing = Progress { sequence: Sequence(0), chain_hash, payloads: 0, time_ms: 0 };
        storage.restore().begin_restore(&old.lineage, &nothing).unwrap();
        let mut import = SegmentImport::new(&old.lineage);
        for block in &blocks {
            import.add_block(storage, &mut replay, block.clone()).unwrap();
        }
        import.commit(storage, &replay).unwrap();
        put_genesis(storage, &genesis);
    });
    cluster.restart_after(3, |path| assert_eq!(format_of(path), 7));
    let sent = |storage: &Storage| {
        let fetched = storage.peer_server().blocks_and_vertices(Sequence(1), 0, LAST, 1 << 20).0;
        [versions(&served(storage)), versions(&fetched)]
    };
    assert_eq!(sent(&cluster.validators[3].storage), [vec![V1; 3], vec![]]);

    raise_to(&mut cluster, 3);
    decide(&mut cluster, (20..22).map(entry));
    settle(&mut cluster);
    let storage = &cluster.validators[3].storage;
    let before = read_all(storage, &genesis);
    storage.sealer().compact(&EACH_INTERVAL, |_, _| {}).unwrap();
    assert_eq!(sent(storage), [[V2; 3]; 2]);
    assert_eq!(read_all(storage, &genesis), before);
    cluster.restart_after(3, |path| assert_eq!(rows(path, "payloads"), 0));
}
