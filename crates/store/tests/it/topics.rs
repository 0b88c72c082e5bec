//! The rows that lead from a topic to its records. They follow from the records, so a store can
//! always make them again.

use cretoai_store::Storage;
use cretoai_store_harness::{Cluster, Nobody, decide, forget, open, options, payload, raw};
use cretoai_types::{Payload, Sequence, Topic};

/// The sequences that a store finds by their topic.
fn found(storage: &Storage) -> Vec<Sequence> {
    let topic = Topic::new("orders").unwrap();
    let next = |from: Sequence| storage.topics().first_of(&topic, from).unwrap();
    std::iter::successors(next(Sequence(0)), |last| next(last.next())).collect()
}

#[test]
fn a_store_finds_records_by_topic_and_a_repair_rebuilds_the_index() {
    let mut cluster = Cluster::new(4);
    // Topics that begin alike are not mixed up.
    let topics = ["orders", "order", "orders/eu", "orders"].map(|topic| Topic::new(topic).unwrap());
    let filed = (0..).zip(topics.iter().cycle().take(24));
    let filed = filed.map(|(n, topic)| Payload { topic: Some(topic.clone()), ..payload(n, 200) });
    decide(&mut cluster, filed.chain((24..30).map(|n| payload(n, 200))));
    let (genesis, first) = (cluster.genesis.clone(), cluster.validators.remove(0));
    let has_topic = |sequence: &Sequence| {
        let decided = first.storage.decided(genesis.chain_id(), *sequence, None).unwrap().unwrap();
        decided.outcomes.iter().any(|leaf| leaf.topic.as_ref() == Some(&topics[0]))
    };
    let expected: Vec<Sequence> =
        (1..=first.engine.executed().0).map(Sequence).filter(has_topic).collect();
    assert!(expected.len() > 4);
    assert_eq!(found(&first.storage), expected);
    let next = first.engine.executed().next();
    drop(first);

    let path = cluster.folder.path().join("0");
    {
        let db = raw(&path);
        let filed = db.get_cf(&db.cf_handle("index_height").unwrap(), [255_u8, 0]).unwrap();
        assert_eq!(filed.unwrap(), next.0.to_le_bytes(), "each decision notes that it is filed");
    }
    forget(&path);
    let stopped = Storage::open_stopped(&path, options()).unwrap();
    let verified = stopped.verify(&genesis, |_, _| {}).unwrap();
    assert!(verified.faults.is_empty(), "{:?}", verified.faults);
    let new = open(&cluster.folder.path().join("new"));
    stopped.rebuild(&genesis, &new, &mut Nobody, |_, _| {}).unwrap();
    assert_eq!(found(&new), expected, "a repair makes the rows");
    drop(stopped);

    // The marker says that the records before it have their rows.
    {
        let db = raw(&path);
        let family = db.cf_handle("index_height").unwrap();
        db.put_cf(&family, [255_u8, 0], expected[3].0.to_le_bytes()).unwrap();
    }
    let stopped = Storage::open_stopped(&path, options()).unwrap();
    let faults = stopped.verify(&genesis, |_, _| {}).unwrap().faults;
    assert!(faults.iter().any(|fault| fault.contains("topic")), "lost rows are found: {faults:?}");
}

/// Opens a store as the releases before the index of topics do.
#[test]
fn an_earlier_release_opens_the_store_and_reads_its_vertices() {
    let mut cluster = Cluster::new(4);
    let topic = Topic::new("orders").unwrap();
    decide(&mut cluster, (0..8).map(|n| Payload { topic: Some(topic.clone()), ..payload(n, 200) }));
    // A start writes everything into tables.
    cluster.restart(0);
    drop(cluster.validators);
    // RocksDB refuses a store with a family that is not in this list, and these options know
    // nothing of files for the bodies of vertices.
    let families = [
        "default",
        "vertices",
        "edges",
        "metadata",
        "index_height",
        "index_timestamp",
        "finalized",
        "payloads",
        "consensus",
        "recent",
    ];
    let path = cluster.folder.path().join("0");
    let db = rocksdb::DB::open_cf(&rocksdb::Options::default(), path, families).unwrap();
    let vertices = db.cf_handle("vertices").unwrap();
    let bodies: Vec<_> = db.iterator_cf(&vertices, rocksdb::IteratorMode::Start).collect();
    assert!(!bodies.is_empty() && bodies.iter().all(Result::is_ok));
}
