//! Retention on a chain that continues another one, whose records are in the same store.

use crate::{
    pruned::{decide, grown, until},
    recent::raw,
    store::{Cluster, Validator, admin, genesis, key_of, open},
};
use cretoai_archive::{ChainProof, Frame, Lineage, Replay};
use cretoai_control::keys::{MlDsa87, SecretKey};
use cretoai_node::storage::{Import, Progress, Retention, SegmentImport, Storage};
use cretoai_types::{
    CheckpointCertificate, CheckpointState, Epoch, Genesis, Hash, Origin, Sequence, SignedGenesis,
};
use std::{cell::Cell, path::Path, sync::Arc};

/// The archive of a chain, and its time at the end.
pub(crate) struct Archived {
    pub(crate) chain_id: Hash,
    pub(crate) lineage: Lineage,
    pub(crate) frames: Vec<Frame>,
    time_ms: u64,
}

/// The archive of a chain that decided so many payloads.
pub(crate) fn archived(payloads: u32) -> Archived {
    archived_with(|cluster| decide(cluster, (0..payloads).map(|n| until(40, n))))
}

/// The archive of a chain after `grow`.
pub(crate) fn archived_with(grow: impl FnOnce(&mut Cluster)) -> Archived {
    archive_of(Cluster::new(4), grow)
}

/// The same for a new cluster whose first validator has the seed 1.
pub(crate) fn archive_of(mut cluster: Cluster, grow: impl FnOnce(&mut Cluster)) -> Archived {
    let signed = SignedGenesis::sign(cluster.genesis.clone(), &[&admin()]);
    let owner = key_of(&[1; 32]).fingerprint();
    cluster.validators[0].storage.put_genesis(&signed, owner).unwrap();
    grow(&mut cluster);
    cluster.run_until("a checkpoint of all", |cluster| {
        let first = &cluster.validators[0];
        let stable = first.storage.stable().unwrap();
        stable.is_some_and(|stable| stable.state.sequence == first.engine.executed())
    });
    let first = &cluster.validators[0];
    let mut frames = Vec::new();
    for sequence in (1..=first.engine.executed().0).map(Sequence) {
        let take = |frame| {
            frames.push(frame);
            true
        };
        assert!(first.storage.frames(sequence, take).unwrap());
    }
    let (chain_id, lineage) = (cluster.genesis.chain_id(), first.storage.lineage().unwrap());
    Archived { chain_id, lineage, frames, time_ms: first.engine.time_ms() }
}

impl Archived {
    pub(crate) fn restore(&self, into: &Storage) {
        let mut replay = Replay::begin(&self.lineage, self.chain_id, Arc::new(MlDsa87)).unwrap();
        let chain_hash = replay.chain_hash();
        let nothing = Progress { sequence: Sequence(0), chain_hash, payloads: 0, time_ms: 0 };
        into.begin_restore(&self.lineage, &nothing).unwrap();
        let mut import = Import::default();
        for frame in &self.frames {
            into.import(&mut import, replay.take(frame.clone()).unwrap()).unwrap();
        }
        into.finish_import(import, replay.payloads()).unwrap();
    }

    /// Restores the records from `first` on as segments.
    pub(crate) fn restore_sealed(&self, into: &Storage, first: Sequence) {
        let mut replay = Replay::begin(&self.lineage, self.chain_id, Arc::new(MlDsa87)).unwrap();
        let chain_hash = replay.chain_hash();
        let nothing = Progress { sequence: Sequence(0), chain_hash, payloads: 0, time_ms: 0 };
        into.begin_restore(&self.lineage, &nothing).unwrap();
        let is_first =
            |it: &Frame| matches!(it, Frame::Record(it) if it.proposal.sequence == first);
        let frames = &self.frames[self.frames.iter().position(is_first).unwrap()..];
        if let (Frame::Record(record), true) = (&frames[0], first > Sequence(1)) {
            let (prev, time_ms) = (record.proposal.prev, record.proposal.time_ms);
            let before = into.start_restore_at(&self.lineage, first, prev, time_ms).unwrap();
            replay = replay.after(before.sequence, before.chain_hash, 0);
        }
        let mut import = SegmentImport::new(&self.lineage);
        for frame in frames {
            import.add_frame(into, &mut replay, frame.clone()).unwrap();
        }
        import.commit(into, &replay).unwrap();
    }

    /// The genesis of a chain that continues this one.
    pub(crate) fn successor(&self, seeds: &[[u8; 32]]) -> Genesis {
        let mut genesis = genesis(seeds, self.time_ms);
        genesis.origin = Some(Origin {
            chain_id: self.chain_id,
            checkpoint: self.lineage.0[0].checkpoint.clone().unwrap(),
            time_ms: self.time_ms,
        });
        genesis
    }

    /// A cluster whose chain continues this one.
    fn continued(&self) -> Cluster {
        let seeds: Vec<[u8; 32]> = (1..=4).map(|i| [i; 32]).collect();
        Cluster::on(self.successor(&seeds), seeds, |storage| self.restore(storage))
    }
}

/// The volumes of four members of a restored chain. Only the last one has the records from before
/// the restore, as if the others had joined later. They have one payload more. Returns the keys and
/// the genesis.
pub(crate) fn joined_later(volume: &Path) -> (Vec<SecretKey>, SignedGenesis) {
    let home = |n: usize| volume.join(format!("node-{n}"));
    let keys: Vec<SecretKey> =
        (0..4).map(|n| SecretKey::create(home(n).join("keys/identity.key")).unwrap()).collect();
    let seeds: Vec<[u8; 32]> = keys.iter().map(|key| *key.seed()).collect();
    let (old, next) = (archived(20), Cell::new(0));
    let genesis = old.successor(&seeds);
    let signed = SignedGenesis::sign(genesis.clone(), &[&admin()]);
    let mut cluster = Cluster::on(genesis, seeds, |storage| {
        let n = next.replace(next.get() + 1);
        if n == 3 {
            old.restore(storage);
        }
        storage.put_genesis(&signed, keys[n].public_key().fingerprint()).unwrap();
    });
    let is_covered = |validator: &Validator| {
        let stable = validator.storage.stable().unwrap();
        stable.is_some_and(|stable| stable.state.sequence == validator.engine.executed())
    };
    decide(&mut cluster, (0..20).map(|n| until(40, n)));
    cluster.run_until("a checkpoint", |cluster| cluster.validators.iter().all(is_covered));
    cluster.validators[3].down = true;
    decide(&mut cluster, [until(40, 20)].into_iter());
    cluster.run_until("the next one", |cluster| cluster.validators[..3].iter().all(is_covered));
    let Cluster { validators, folder, .. } = cluster;
    drop(validators);
    for n in 0..keys.len() {
        std::fs::rename(folder.path().join(n.to_string()), home(n).join("db")).unwrap();
    }
    (keys, signed)
}

/// The end of a chain in a genesis that continues it. No signature proves it.
pub fn origin(chain_id: Hash, time_ms: u64) -> Origin {
    let state = CheckpointState {
        epoch: Epoch(0),
        sequence: Sequence(9),
        chain_hash: chain_id,
        tips: Vec::new(),
        root: chain_id,
        successor: None,
    };
    let checkpoint = CheckpointCertificate { state, signatures: Vec::new() };
    Origin { chain_id, checkpoint, time_ms }
}

#[test]
fn a_chain_that_was_restored_twice_knows_both_chains_before_it() {
    let folder = tempfile::tempdir().unwrap();
    let storage = open(folder.path());
    let continuing = |chain_id: Hash, time_ms: u64| {
        let mut genesis = genesis(&[[1; 32]], time_ms);
        genesis.origin = Some(origin(chain_id, time_ms));
        SignedGenesis { genesis, signatures: Vec::new() }
    };
    let (first, second) = (Hash([4; 32]), Hash([5; 32]));
    let past = ChainProof { genesis: continuing(first, 1), epochs: Vec::new(), checkpoint: None };
    let nothing = Progress { sequence: Sequence(0), chain_hash: first, payloads: 0, time_ms: 0 };
    storage.begin_restore(&Lineage(vec![past]), &nothing).unwrap();
    let origins = storage.origins(&continuing(second, 2).genesis).unwrap();
    let chains: Vec<Hash> = origins.iter().map(|origin| origin.chain_id).collect();
    assert_eq!(chains, [first, second]);
}

#[test]
fn a_node_that_begins_at_a_snapshot_keeps_nothing_of_an_earlier_chain() {
    let mut cluster = grown(archived(300).continued(), 40, 100);
    let target = cluster.validators[0].engine.executed();
    cluster.validators[3].down = false;
    cluster.run_until("the fourth is there", |c| c.all_at_least(target));
    let storage = &cluster.validators[3].storage;
    let (first, newest) = (storage.pruned().unwrap(), cluster.validators[3].engine.executed());
    assert!(first > cluster.genesis.opening(), "{first}");
    let decided = (first.0..=newest.0)
        .map(|sequence| storage.finalized(Sequence(sequence)).unwrap().unwrap().places.len());
    let decided: usize = decided.sum();
    drop(cluster.validators);
    let db = raw(&cluster.folder.path().join("3"));
    let rows = |family| {
        let rows = db.iterator_cf(&db.cf_handle(family).unwrap(), rocksdb::IteratorMode::Start);
        // Rows from the byte 255 on are those of topics.
        rows.take_while(|row| row.as_ref().unwrap().0[0] < u8::MAX).count()
    };
    assert_eq!(rows("metadata"), decided);
    assert_eq!(rows("vertices"), rows("index_height"));
}

#[test]
fn the_records_of_an_earlier_chain_go_like_all_others_and_leave_no_row() {
    let mut cluster = grown(archived(300).continued(), 300, 60);
    let (genesis, newest) = (cluster.genesis.clone(), cluster.validators[0].engine.executed());
    assert!((257..512).contains(&genesis.opening().0), "{}", genesis.opening());
    let storage = &cluster.validators[0].storage;
    let minute = Retention { age_ms: Some(60_000), bytes: None };
    // An open archive pauses retention.
    let hold = storage.hold_retention();
    assert!(!storage.prune(minute).unwrap());
    assert_eq!(storage.first().unwrap(), Sequence(1));
    drop(hold);
    // The second batch has the end of one chain and the beginning of the other.
    for first in [257, 513] {
        assert!(storage.prune(minute).unwrap());
        assert_eq!(storage.first().unwrap(), Sequence(first));
        let verified = storage.verify(&genesis, |_, _| {}).unwrap();
        assert_eq!((verified.faults, verified.decisions), (vec![], newest.0 + 1 - first));
    }
    assert!(!storage.prune(minute).unwrap());
    let kept = (513..=newest.0).map(|sequence| {
        let finalized = storage.finalized(Sequence(sequence)).unwrap().unwrap();
        (finalized.places.len(), finalized.outcomes.iter().flatten().count())
    });
    let (vertices, payloads): (Vec<usize>, Vec<usize>) = kept.unzip();

    // A limit of the size takes no more than is needed. A start writes everything into tables.
    cluster.restart(1);
    let storage = &cluster.validators[1].storage;
    storage.wait_for_compactions().unwrap();
    let smaller = Retention { age_ms: None, bytes: Some(storage.sizes().tables - 1) };
    assert!(storage.prune(smaller).unwrap() && !storage.prune(smaller).unwrap());
    assert_eq!(storage.first().unwrap(), Sequence(257));

    drop(cluster.validators);
    let db = raw(&cluster.folder.path().join("0"));
    let rows = |family| {
        db.iterator_cf(&db.cf_handle(family).unwrap(), rocksdb::IteratorMode::Start).count()
    };
    assert_eq!(rows("metadata"), vertices.iter().sum::<usize>());
    assert_eq!(rows("payloads"), payloads.iter().sum::<usize>());
    assert_eq!(rows("index_timestamp"), 0);
    // One row says up to where the records are filed.
    let topics = rocksdb::IteratorMode::From(&[255], rocksdb::Direction::Forward);
    let topics = db.iterator_cf(&db.cf_handle("index_height").unwrap(), topics).count();
    assert_eq!(topics, payloads.iter().filter(|payloads| **payloads > 0).count() + 1);
}
