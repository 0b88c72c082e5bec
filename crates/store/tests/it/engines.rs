//! Four engines on four real stores, without a network. The store gives back the engine's state
//! after a restart, peers are served from it, and a node that is behind catches up from stores
//! alone.

use cretoai_consensus::{Message, engine::Role};
use cretoai_control::keys::MlDsa87;
use cretoai_store::{Receipted, Storage, StorageOptions};
use cretoai_store_harness::{
    Cluster, Validator, WALL, admin, genesis, key_of, metrics, open, options, parts, payload, raw,
};
use cretoai_types::{
    Change, Epoch, Hash, Height, NodeId, Outcome, Parameters, Payload, Receipt, ReceiptProof,
    Sequence, SignedGenesis, Topic,
};

#[test]
fn payloads_become_final_on_every_store_and_survive_restarts() {
    let mut cluster = Cluster::new(4);
    let chain_id = cluster.genesis.chain_id();
    for i in 0..40 {
        cluster.submit(i as usize % 4, &payload(i, 1 << (i % 15)));
        cluster.step();
    }
    let ids: Vec<_> = (0..40).map(|i| payload(i, 1 << (i % 15)).id(chain_id)).collect();
    cluster.run_until("all 40 on all stores", |c| {
        c.validators.iter().all(|v| ids.iter().all(|id| v.storage.location(id).unwrap().is_some()))
    });
    for (i, id) in (0..40).zip(&ids) {
        let places: Vec<_> =
            cluster.validators.iter().map(|v| v.storage.location(id).unwrap().unwrap()).collect();
        assert!(places.iter().all(|place| *place == places[0]), "{places:?}");
        assert_eq!(
            cluster.validators[0].storage.payload(&places[0]).unwrap(),
            payload(i, 1 << (i % 15))
        );
    }
    for i in 0..4 {
        cluster.restart(i);
    }
    // The same bytes again, after the restart: known from the store alone.
    cluster.submit(2, &payload(3, 8));
    let before = cluster.validators[0].engine.executed();
    cluster.run_until("one more decision", |c| c.all_at_least(before.next()));
    let (_, _, outcomes) = cluster.executed.last().unwrap();
    let first = cluster.validators[0].storage.location(&ids[3]).unwrap().unwrap();
    assert_eq!(*outcomes, [Outcome::Duplicate { executed_at: first.sequence }]);
    let hashes: Vec<_> = cluster.validators.iter().map(|v| v.engine.chain_hash()).collect();
    assert!(hashes.iter().all(|hash| *hash == hashes[0]));
}

#[test]
fn smallest_write_buffer_is_not_flushed_before_it_fills() {
    // The least that `own_write_buffer` leaves of write_buffer_mb = 8.
    let options = StorageOptions { write_buffer_bytes: 5 << 20, ..options() };
    let (directory, seeds) = (tempfile::tempdir().unwrap(), (1..=4).map(|n| [n; 32]));
    let seeds: Vec<_> = seeds.collect();
    let mut cluster =
        Cluster::in_directory(directory, options, genesis(&seeds, WALL), seeds, |_| ());
    for n in 1..=20 {
        cluster.submit(0, &payload(n, 2_000));
        cluster.run_until("a decision", |c| c.all_at_least(Sequence(n.into())));
    }
    cluster.validators.clear();
    let tables = parts(&cluster.folder.path().join("0"), "consensus");
    assert!(tables.is_empty(), "{tables:?}");
}

#[test]
fn every_store_gives_receipts_that_prove_what_became_of_a_payload() {
    let mut cluster = Cluster::new(4);
    let genesis = cluster.genesis.clone();
    let chain_id = genesis.chain_id();
    let topic = Some(Topic::new("orders").unwrap());
    let payloads: Vec<_> =
        (0..12).map(|i| Payload { topic: topic.clone(), ..payload(i, 100) }).collect();
    let ids: Vec<_> = payloads.iter().map(|payload| payload.id(chain_id)).collect();
    let receipt = |v: &Validator, id: &Hash| match v.storage.receipt(&genesis, id).unwrap() {
        Receipted::Ready(receipt) => Some(*receipt),
        Receipted::Unknown | Receipted::NotYet(_) => None,
    };
    for (i, payload) in payloads.iter().enumerate() {
        cluster.submit(i % 4, payload);
        (0..5).for_each(|_| cluster.step());
    }
    // While decisions go on, the next one proves a receipt. The pause afterwards makes a
    // checkpoint.
    cluster.run_until("a receipt for the first", |c| receipt(&c.validators[0], &ids[0]).is_some());
    let by_commit = receipt(&cluster.validators[0], &ids[0]).unwrap();
    assert!(matches!(by_commit.proof, ReceiptProof::Commit { .. }));
    let proven = |v: &Validator| {
        let newest = receipt(v, &ids[11]);
        newest.is_some_and(|newest| matches!(newest.proof, ReceiptProof::Checkpoint(_)))
    };
    cluster.run_until("a checkpoint on every store", |c| c.validators.iter().all(proven));
    let mut receipts = vec![by_commit];
    for validator in &cluster.validators {
        receipts.extend(ids.iter().map(|id| receipt(validator, id).unwrap()));
    }
    for (receipt, id) in receipts.iter().skip(1).zip(ids.iter().cycle()) {
        receipt.verify(&genesis, &MlDsa87).unwrap();
        assert_eq!((receipt.leaf.payload, receipt.leaf.outcome), (*id, Outcome::Executed));
        assert_eq!(receipt.leaf.topic, topic);
    }
    let unknown = cluster.validators[0].storage.receipt(&genesis, &chain_id).unwrap();
    assert_eq!(unknown, Receipted::Unknown);
    // With real signatures every byte counts.
    for receipt in [&receipts[0], &receipts[12]] {
        receipt.verify(&genesis, &MlDsa87).unwrap();
        let bytes = receipt.encode();
        for at in 0..bytes.len() {
            let mut altered = bytes.clone();
            altered[at] ^= 1 << (at % 8);
            let verdict =
                Receipt::decode(&altered).and_then(|receipt| receipt.verify(&genesis, &MlDsa87));
            assert!(verdict.is_err(), "byte {at} of {}", bytes.len());
        }
    }
}

#[test]
fn a_store_of_another_format_is_refused_by_its_number() {
    let folder = tempfile::tempdir().unwrap();
    let genesis = genesis(&[[1; 32]], WALL);
    let signed = SignedGenesis::sign(genesis, &[&admin()]);
    {
        let storage = open(folder.path());
        storage.signer().put_genesis(&signed, key_of(&[1; 32]).fingerprint()).unwrap();
    }
    drop(open(folder.path()));
    for (format, found) in [(Some(2_u32), 2), (Some(8), 8), (None, 1)] {
        {
            let names = rocksdb::DB::list_cf(&rocksdb::Options::default(), folder.path()).unwrap();
            let db = rocksdb::DB::open_cf(&rocksdb::Options::default(), folder.path(), names);
            let db = db.unwrap();
            let family = db.cf_handle("consensus").unwrap();
            match format {
                Some(format) => db.put_cf(&family, "format", format.to_le_bytes()).unwrap(),
                None => db.delete_cf(&family, "format").unwrap(),
            }
        }
        let metrics = metrics();
        let error = Storage::open(folder.path(), options(), metrics).err().unwrap().to_string();
        assert!(error.contains(&format!("has format {found}")), "{error}");
    }
}

#[test]
fn a_database_of_a_newer_release_is_not_called_damaged() {
    let folder = tempfile::tempdir().unwrap();
    drop(open(folder.path()));
    raw(folder.path()).create_cf("later", &rocksdb::Options::default()).unwrap();
    let metrics = metrics();
    let error = Storage::open(folder.path(), options(), metrics).err().unwrap();
    assert!(!error.is_damage() && error.to_string().contains("newer release"), "{error}");
}

#[test]
fn a_node_that_was_down_catches_up_from_the_stores_of_the_others() {
    let mut cluster = Cluster::new(4);
    cluster.validators[3].down = true;
    for i in 0..300 {
        cluster.submit(i as usize % 3, &payload(i, 2_000));
        for _ in 0..7 {
            cluster.step();
        }
    }
    let target = cluster.validators[0].engine.executed();
    assert!(target > Sequence(100), "{target}");
    cluster.validators[3].down = false;
    cluster.run_until("the fourth catches up", |c| c.all_at_least(target));
    for sequence in (1..=target.0).map(Sequence) {
        let records: Vec<_> = cluster
            .validators
            .iter()
            .map(|v| v.storage.finalized(sequence).unwrap().unwrap())
            .collect();
        assert!(records.iter().all(|record| *record == records[0]), "sequence {sequence}");
    }
    // The node itself can serve the learnt records, up to certificates that it kept.
    assert!(
        cluster.validators[3]
            .storage
            .peer_server()
            .records(Epoch(0), Sequence(1))
            .unwrap()
            .is_some()
    );
    assert_eq!(
        cluster.validators[3]
            .storage
            .peer_server()
            .lane(NodeId(0), Height(0), Height(3))
            .unwrap()
            .count(),
        3
    );
}

#[test]
fn a_vote_is_remembered_before_its_decision() {
    let mut cluster = Cluster::new(4);
    cluster.run_until("all know what they signed", |c| {
        c.validators.iter().all(|v| v.engine.role() == Role::Validator)
    });
    // Only the leader and one follower are up: both vote, nothing is decided.
    cluster.validators[2].down = true;
    cluster.validators[3].down = true;
    cluster.submit(0, &payload(1, 10));
    let voted = |c: &Cluster, i: usize| c.recover(i).proposal.is_some();
    cluster.run_until("both voted", |c| voted(c, 0) && voted(c, 1));
    let before = cluster.recover(0);
    cluster.restart(0);
    cluster.restart(1);
    let after = cluster.recover(0);
    assert_eq!(before.votes, after.votes);
    assert_eq!(before.proposal, after.proposal);
    assert_eq!(before.mark, after.mark);
    assert!(after.mark.vote.is_some());
    assert_eq!(cluster.validators[0].engine.executed(), Sequence(0));
    assert_eq!(
        cluster.validators[0].engine.role(),
        Role::Checking,
        "it signs nothing before the others said what it signed"
    );
    for validator in &mut cluster.validators {
        validator.down = false;
    }
    // No turn may show a violation: a node that has voted does not vote differently now.
    cluster.run_until("it is decided", |c| c.all_at_least(Sequence(1)));
}

#[test]
fn an_epoch_ends_on_disk_and_a_laggard_is_told_so() {
    let mut cluster = Cluster::new(4);
    cluster.submit(1, &payload(1, 100));
    cluster.run_until("a decision", |c| c.all_at_least(Sequence(1)));
    cluster.validators[3].down = true;
    let parameters = Parameters { checkpoint_interval: 8, window: 64, ..Parameters::default() };
    cluster.order(Change::SetParameters(parameters));
    cluster.run_until("the next epoch", |c| {
        c.validators[..3].iter().all(|v| v.engine.epoch() == Epoch(1))
    });
    for i in 0..30 {
        cluster.submit(i as usize % 3, &payload(100 + i, 500));
        cluster.step();
    }
    let far = Sequence(cluster.validators[0].engine.executed().0 + 10);
    let mut n = 200;
    while cluster.validators[0].engine.executed() < far {
        n += 1;
        cluster.submit(0, &payload(n, 10));
        cluster.step();
    }
    let storage = &cluster.validators[0].storage;
    let end = storage.chain().epoch_certificate(Epoch(0)).unwrap().unwrap().state.sequence;
    let recovered = cluster.recover(0);
    assert_eq!(
        (recovered.validators.epoch, recovered.validators.parameters),
        (Epoch(1), parameters)
    );
    assert_eq!((recovered.opening.sequence, recovered.previous.unwrap().epoch), (end, Epoch(0)));
    assert!(recovered.successor.is_none());
    assert!(recovered.undecided.iter().all(|vertex| vertex.header().epoch == Epoch(1)));
    assert!(recovered.certified.is_some_and(|certified| certified.sequence > end));
    assert_eq!(storage.finalized(end).unwrap().unwrap().epoch, Epoch(0));
    assert_eq!(storage.finalized(end.next()).unwrap().unwrap().epoch, Epoch(1));
    match storage.peer_server().records(Epoch(0), Sequence(1)).unwrap().unwrap() {
        Message::Records { epoch, records, proof } => {
            assert_eq!(
                (epoch, records.last().unwrap().proposal.sequence, proof.sequence()),
                (Epoch(0), end, end)
            );
        }
        other => panic!("{other:?}"),
    }
    match storage.peer_server().records(Epoch(0), end.next()).unwrap().unwrap() {
        Message::Stable(certificate) => assert_eq!(certificate.state.sequence, end),
        other => panic!("{other:?}"),
    }
    assert_eq!(storage.peer_server().records(Epoch(2), end.next()).unwrap(), None);
    // The node that is behind learns all of it from the stores, and restarts in the new epoch like
    // the others.
    cluster.validators[3].down = false;
    cluster.run_until("the fourth follows", |c| {
        c.validators[3].engine.epoch() == Epoch(1) && c.all_at_least(far)
    });
    for i in 0..4 {
        cluster.restart(i);
        assert_eq!(cluster.validators[i].engine.epoch(), Epoch(1));
    }
    cluster.submit(3, &payload(9_999, 10));
    let goal = cluster.validators[3].engine.executed().next();
    cluster.run_until("the epoch goes on", |c| c.all_at_least(goal));
}
