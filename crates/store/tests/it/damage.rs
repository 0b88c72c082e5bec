//! Damage on real files. It is found without a change to the files, and repaired with the data of
//! the other validators.

use cretoai_archive::Frame;
use cretoai_consensus::Message;
use cretoai_store::{Others, Stopped, Storage, StorageOptions};
use cretoai_store_harness::{
    BODIES, Cluster, SEGMENTS, decide, decided, decided_of, flip, flip_in, key_of, open, parts,
    payload, raw,
};
use cretoai_types::{Change, Epoch, Parameters, Sequence, Signature};
use std::{collections::BTreeMap, fs, path::Path, sync::Arc};

const OPTIONS: StorageOptions =
    StorageOptions { cache_bytes: 8 << 20, write_buffer_bytes: 8 << 20 };

fn files(folder: &Path) -> BTreeMap<String, Vec<u8>> {
    let entries = fs::read_dir(folder).unwrap().map(|entry| entry.unwrap());
    entries.map(|e| (e.file_name().into_string().unwrap(), fs::read(e.path()).unwrap())).collect()
}

/// The stores of the others, without a network.
pub(crate) struct Stores<'s>(pub(crate) Vec<&'s Storage>);

impl Others for Stores<'_> {
    fn count(&self) -> usize {
        self.0.len()
    }

    /// A node gives no answer if it cannot read it.
    fn ask(&mut self, which: usize, request: Message) -> Vec<Message> {
        match request {
            Message::FetchRecords { epoch, from } => self.0[which]
                .peer_server()
                .records(epoch, from)
                .unwrap_or_default()
                .into_iter()
                .collect(),
            Message::FetchBranch { author, tip, above } => {
                self.0[which].peer_server().branch(author, tip, above).unwrap_or_default()
            }
            Message::FetchRanges { epoch, from } => self.0[which]
                .peer_server()
                .ranges(epoch, from)
                .unwrap_or_default()
                .into_iter()
                .collect(),
            Message::FetchVertices { from, skip, to, bytes } => {
                let (blocks, rest) =
                    self.0[which].peer_server().blocks_and_vertices(from, skip, to, bytes);
                let blocks = blocks.iter().map(|block| {
                    assert!(cretoai_store::fits_frame(block));
                    let vertices =
                        block.frames().unwrap().into_iter().filter_map(Frame::into_vertex);
                    Message::Vertices(vertices.map(|(vertex, _)| vertex).collect())
                });
                blocks.chain(rest).collect()
            }
            other => panic!("{other:?}"),
        }
    }
}

#[test]
fn a_store_is_made_anew_from_the_records_of_several_epochs() {
    let mut cluster = Cluster::new(4);
    let chain_id = cluster.genesis.chain_id();
    let decide = |cluster: &mut Cluster, n: u32| {
        let payload = payload(n, 100);
        let id = payload.id(chain_id);
        cluster.submit(0, &payload);
        cluster
            .run_until("a decision", |c| c.validators[3].storage.location(&id).unwrap().is_some());
        id
    };
    let first = decide(&mut cluster, 1);
    let parameters = Parameters { checkpoint_interval: 8, window: 64, ..Parameters::default() };
    cluster.order(Change::SetParameters(parameters));
    cluster.run_until("the next epoch", |c| {
        c.validators.iter().all(|validator| validator.engine.epoch() == Epoch(1))
    });
    let second = decide(&mut cluster, 2);
    drop(cluster.validators.pop());
    let stopped = Storage::open_stopped(&cluster.folder.path().join("3"), OPTIONS).unwrap();
    let new = open(&cluster.folder.path().join("new"));
    stopped.rebuild(&cluster.genesis, &new, &mut Stores(vec![]), |_, _| {}).unwrap();
    let verified = new.verifier().verify(&cluster.genesis, |_, _| {}).unwrap();
    assert!(verified.faults.is_empty(), "{:?}", verified.faults);
    for id in [first, second] {
        assert!(new.location(&id).unwrap().is_some());
    }
}

#[test]
fn a_damaged_store_is_made_whole_from_the_others_and_remembers_what_it_signed() {
    for families in [
        vec!["vertices"],
        vec![BODIES],
        vec![SEGMENTS],
        vec!["finalized"],
        vec!["vertices", "finalized", "payloads", "metadata", "index_height"],
    ] {
        let bytes = if families == [SEGMENTS] { 30_000 } else { 3_000 };
        let (mut cluster, ids) = decided_of(60, bytes);
        let before = cluster.recover(3);
        drop(cluster.validators.pop());
        let folder = cluster.folder.path().join("3");
        let whole = Storage::open_stopped(&folder, OPTIONS).unwrap();
        let verified = whole.verify(&cluster.genesis, |_, _| {}).unwrap();
        assert!(verified.faults.is_empty(), "{:?}", verified.faults);
        assert!(verified.payloads >= 60 && verified.decisions == before.state.sequence.0);
        drop(whole);

        assert!(flip(&folder, &families) >= families.len());
        let files_before = files(&folder);
        let damaged = Storage::open_stopped(&folder, OPTIONS).unwrap();
        let verified = damaged.verify(&cluster.genesis, |_, _| {}).unwrap();
        assert!(!verified.faults.is_empty(), "{families:?}");
        let new = open(&cluster.folder.path().join("new"));
        let mut others = Stores(cluster.validators.iter().map(|v| &v.storage).collect());
        let rebuilt = damaged.rebuild(&cluster.genesis, &new, &mut others, |_, _| {}).unwrap();
        println!("{families:?}: {rebuilt:?}");
        assert!(rebuilt.records + rebuilt.vertices > 0);
        let verified = new.verifier().verify(&cluster.genesis, |_, _| {}).unwrap();
        assert!(verified.faults.is_empty(), "{families:?}: {:?}", verified.faults);
        let key = key_of(&[4; 32]);
        let after = new.log().recover(&cluster.genesis, &key).unwrap();
        assert_eq!(
            (after.state, after.mark, after.votes),
            (before.state, before.mark, before.votes)
        );
        assert_eq!((after.prepared, after.proposal), (before.prepared, before.proposal));
        for (i, id) in (0..).zip(&ids) {
            let place = new.location(id).unwrap().unwrap();
            assert_eq!(new.payload(&place).unwrap(), payload(i, bytes));
            assert_eq!(Some(place), cluster.validators[0].storage.location(id).unwrap());
        }
        drop(damaged);
        assert_eq!(files(&folder), files_before, "what was found is left as it was");
    }
}

/// The first store is damaged in its oldest part, two are in their newest, and the last one in all.
#[test]
fn four_stores_that_are_damaged_in_different_places_heal_each_other() {
    let mut cluster = Cluster::new(4);
    // Each restart makes a table. RocksDB would merge four of them.
    for round in 0..3 {
        decide(&mut cluster, (0..13).map(|n| payload(round * 13 + n, 3_000)));
        let newest = cluster.validators.iter().map(|it| it.engine.executed()).max().unwrap();
        cluster.run_until("all have executed it", |cluster| cluster.all_at_least(newest));
        (0..4).for_each(|node| cluster.restart(node));
    }
    cluster.validators.clear();
    let folder = |node: usize| cluster.folder.path().join(node.to_string());
    for family in ["finalized", BODIES] {
        for node in 0..3 {
            let parts = parts(&folder(node), family);
            assert!(parts.len() > 2, "{family} of node {node}");
            let damaged = if node == 0 { parts.first() } else { parts.last() };
            flip_in(damaged.unwrap());
        }
        assert!(flip(&folder(3), &[family]) > 2);
    }
    let read = |node: usize| Storage::open_stopped(&folder(node), OPTIONS).unwrap();
    for node in [3, 2, 1, 0] {
        let (damaged, made) = (read(node), cluster.folder.path().join("new"));
        let others: Vec<Stopped> = (0..4).filter(|other| *other != node).map(read).collect();
        let mut stores = Stores(others.iter().map(|other| &**other).collect());
        let new = open(&made);
        let rebuilt = damaged.rebuild(&cluster.genesis, &new, &mut stores, |_, _| {}).unwrap();
        assert!(rebuilt.records + rebuilt.vertices > 0, "{node}: {rebuilt:?}");
        let verified = new.verifier().verify(&cluster.genesis, |_, _| {}).unwrap();
        assert!(verified.faults.is_empty(), "{node}: {:?}", verified.faults);
        drop((new, damaged));
        fs::remove_dir_all(folder(node)).unwrap();
        fs::rename(made, folder(node)).unwrap();
    }
}

#[test]
fn without_what_a_node_signed_there_is_no_repair() {
    let (mut cluster, _) = decided(30);
    drop(cluster.validators.pop());
    let folder = cluster.folder.path().join("3");
    assert!(flip(&folder, &["consensus"]) > 0);
    let told = Storage::open_stopped(&folder, OPTIONS).and_then(|damaged| {
        let new = open(&cluster.folder.path().join("new"));
        let mut others = Stores(cluster.validators.iter().map(|v| &v.storage).collect());
        damaged.rebuild(&cluster.genesis, &new, &mut others, |_, _| {})
    });
    let told = told.unwrap_err().to_string();
    assert!(told.contains("replace this validator"), "{told}");
}

#[test]
fn a_damaged_log_may_hide_votes_and_then_there_is_no_repair() {
    let (mut cluster, _) = decided(4);
    let late = payload(100, 16_000);
    let id = late.id(cluster.genesis.chain_id());
    cluster.submit(0, &late);
    cluster.run_until("a decision in the log", |c| {
        c.validators[3].storage.location(&id).unwrap().is_some()
    });
    drop(cluster.validators.pop());
    let folder = cluster.folder.path().join("3");
    let newest = files(&folder).into_keys().rfind(|name| name.ends_with(".log")).unwrap();
    let log = folder.join(newest);
    // A record that a crash cut off at the end was never durable.
    let bytes = fs::read(&log).unwrap();
    fs::write(&log, &bytes[..bytes.len() - 20]).unwrap();
    let torn = Storage::open_stopped(&folder, OPTIONS).unwrap();
    assert_eq!(torn.verify(&cluster.genesis, |_, _| {}).unwrap().faults, Vec::<String>::new());
    drop(torn);
    flip_in(&log);
    let damaged = Storage::open_stopped(&folder, OPTIONS).unwrap();
    let verified = damaged.verify(&cluster.genesis, |_, _| {}).unwrap();
    assert!(verified.faults[0].contains("may be lost"), "{:?}", verified.faults);
    let new = open(&cluster.folder.path().join("new"));
    let mut others = Stores(cluster.validators.iter().map(|v| &v.storage).collect());
    let refused = damaged.rebuild(&cluster.genesis, &new, &mut others, |_, _| {});
    let told = refused.unwrap_err().to_string();
    assert!(told.contains("may be lost") && told.contains("replace this validator"), "{told}");
}

/// No node starts with such a file, even if it holds nothing but deleted rows.
#[test]
fn a_file_of_another_length_is_named() {
    let (mut cluster, _) = decided(30);
    drop(cluster.validators.pop());
    let folder = cluster.folder.path().join("3");
    let table = parts(&folder, "finalized").remove(0);
    let longer = [fs::read(&table).unwrap(), vec![0]].concat();
    fs::write(table, longer).unwrap();
    let damaged = Storage::open_stopped(&folder, OPTIONS).unwrap();
    let verified = damaged.verify(&cluster.genesis, |_, _| {}).unwrap();
    assert!(verified.faults[0].contains("bytes long"), "{:?}", verified.faults);
}

/// The others, of whom the first one answers something else than it has.
struct WithLiar<'s, L> {
    stores: Stores<'s>,
    lie: L,
}

impl<L: FnMut(Vec<Message>) -> Vec<Message>> Others for WithLiar<'_, L> {
    fn count(&self) -> usize {
        self.stores.count()
    }

    fn ask(&mut self, which: usize, request: Message) -> Vec<Message> {
        let answer = self.stores.ask(which, request);
        if which == 0 { (self.lie)(answer) } else { answer }
    }
}

#[test]
fn nobody_is_believed_who_has_another_chain() {
    let (mut cluster, _) = decided(30);
    drop(cluster.validators.pop());
    let folder = cluster.folder.path().join("3");
    flip(&folder, &["finalized"]);
    let damaged = Storage::open_stopped(&folder, OPTIONS).unwrap();
    let new = open(&cluster.folder.path().join("new"));
    let altered = |message| match message {
        Message::Records { epoch, mut records, proof } => {
            records.iter_mut().for_each(|record| record.proposal.time_ms += 1);
            Message::Records { epoch, records, proof }
        }
        other => other,
    };
    let stores = Stores(vec![&cluster.validators[0].storage]);
    let lie = |answer: Vec<Message>| answer.into_iter().map(altered).collect::<Vec<_>>();
    let mut liar = WithLiar { stores, lie };
    let refused = damaged.rebuild(&cluster.genesis, &new, &mut liar, |_, _| {});
    assert!(refused.unwrap_err().to_string().contains("no other validator"));
    assert!(new.finalized(Sequence(10_000)).unwrap().is_none());
}

/// Rebuilds a store that lost every vertex, while the first of the others lies.
fn without_vertices(lie: impl FnMut(Vec<Message>) -> Vec<Message>) -> (Cluster, Storage) {
    let (mut cluster, _) = decided(30);
    drop(cluster.validators.pop());
    let folder = cluster.folder.path().join("3");
    {
        let db = raw(&folder);
        let family = db.cf_handle("vertices").unwrap();
        db.delete_range_cf(&family, [0_u8], [255]).unwrap();
    }
    let damaged = Storage::open_stopped(&folder, OPTIONS).unwrap();
    let new = open(&cluster.folder.path().join("new"));
    let stores = Stores(cluster.validators.iter().map(|v| &v.storage).collect());
    let rebuilt = damaged.rebuild(&cluster.genesis, &new, &mut WithLiar { stores, lie }, |_, _| {});
    assert!(rebuilt.unwrap().vertices > 0);
    (cluster, new)
}

#[test]
fn a_vertex_is_taken_from_nobody_without_its_author_s_signature() {
    let forged = Signature::from([0; Signature::SIZE]);
    let forge = |message| match message {
        Message::Fetched(vertex) => {
            let mut vertex = Arc::unwrap_or_clone(vertex);
            vertex.signature = forged.clone();
            Message::Fetched(Arc::new(vertex))
        }
        other => other,
    };
    let (_cluster, new) = without_vertices(|answer| answer.into_iter().map(forge).collect());
    for record in (1..).map_while(|sequence| new.finalized(Sequence(sequence)).unwrap()) {
        for (author, tip) in record.places() {
            assert_ne!(new.vertex(author, tip).unwrap().unwrap().signature, forged);
        }
    }
}

#[test]
fn a_validator_that_answers_nothing_is_not_asked_for_every_decision() {
    let mut asked = 0;
    drop(without_vertices(|_| {
        asked += 1;
        vec![]
    }));
    assert!((1..=4).contains(&asked), "once for each lane, and not {asked} times");
}
