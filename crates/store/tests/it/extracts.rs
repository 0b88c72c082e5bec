//! Extracts from a real store: across a restore, and with records that exceed a page.

use cretoai_store::Receipted;
use cretoai_store_harness::{Cluster, archived_with, decide, until};
use cretoai_types::{Payload, Sequence};
use cretoai_verify::{
    Options,
    extract::{Cursor, Scope, write_header},
};

#[test]
fn pages_across_a_restore_concatenate_to_a_valid_extract() {
    let large = |n: u32| Payload { data: vec![n as u8; 120_000], ..until(40, n) };
    let old = archived_with(|cluster| decide(cluster, (0..40).map(large)));
    let seeds: Vec<[u8; 32]> = (1..=4).map(|n| [n; 32]).collect();
    let mut cluster = Cluster::on(old.successor(&seeds), seeds, |storage| old.restore(storage));
    let (last, unrelated) = (until(40, 100), Payload { topic: None, ..until(40, 101) });
    decide(&mut cluster, [unrelated, last.clone()].into_iter());
    let (genesis, chain_id) = (cluster.genesis.clone(), cluster.genesis.chain_id());
    let receipt = |cluster: &Cluster| match cluster.validators[0]
        .storage
        .short_receipt(&genesis, &last.id(chain_id))
        .unwrap()
    {
        Receipted::Ready(receipt) => Some(receipt),
        Receipted::Unknown | Receipted::NotYet(_) => None,
    };
    cluster.run_until("a receipt", |cluster| receipt(cluster).is_some());
    let (receipt, storage) = (receipt(&cluster).unwrap(), &cluster.validators[0].storage);

    let scope = Scope { topic: last.topic.clone().unwrap(), since_ms: 0, until_ms: None };
    let older = storage.chain().older_genesis(old.chain_id).unwrap().unwrap().genesis;
    let mut file = Vec::new();
    write_header(&mut file, &scope, &receipt, &[&older]).unwrap();
    let mut next = Some(Cursor { sequence: Sequence(1), frames: 0, last: receipt.sequence });
    let mut has_split_record = false;
    while let Some(cursor) = next {
        let page =
            storage.extract_page(chain_id, &Default::default(), &scope, cursor).unwrap().unwrap();
        assert!(page.bytes.len() < 3 << 20);
        has_split_record |= cursor.frames > 0;
        file.extend(page.bytes);
        next = page.next;
    }
    let summary = Options::default().verify_extract("x".as_ref(), &file[..], &genesis, |_| Ok(()));
    assert_eq!((summary.unwrap().payloads, has_split_record), (41, true));
    let beyond = Cursor { sequence: Sequence(1 << 20), frames: 0, last: Sequence(1 << 20) };
    assert_eq!(storage.extract_page(chain_id, &Default::default(), &scope, beyond).unwrap(), None);
}
