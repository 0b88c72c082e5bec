//! The archive of a chain, and restores from it.

use crate::{
    cluster::{Cluster, admin, genesis, key_of},
    histories::{decide, until},
};
use cretoai_archive::{Frame, Lineage, Replay};
use cretoai_control::keys::MlDsa87;
use cretoai_store::{Import, Progress, SegmentImport, Storage};
use cretoai_types::{
    CheckpointCertificate, CheckpointState, Epoch, Genesis, Hash, Origin, Sequence, SignedGenesis,
};
use std::sync::Arc;

/// The archive of a chain, and its time at the end.
pub struct Archived {
    pub chain_id: Hash,
    pub lineage: Lineage,
    pub frames: Vec<Frame>,
    pub time_ms: u64,
}

/// The archive of a chain that decided so many payloads.
pub fn archived(payloads: u32) -> Archived {
    archived_with(|cluster| decide(cluster, (0..payloads).map(|n| until(40, n))))
}

/// The archive of a chain after `grow`.
pub fn archived_with(grow: impl FnOnce(&mut Cluster)) -> Archived {
    archive_of(Cluster::new(4), grow)
}

/// The same for a new cluster whose first validator has the seed 1.
pub fn archive_of(mut cluster: Cluster, grow: impl FnOnce(&mut Cluster)) -> Archived {
    let signed = SignedGenesis::sign(cluster.genesis.clone(), &[&admin()]);
    let owner = key_of(&[1; 32]).fingerprint();
    cluster.validators[0].storage.signer().put_genesis(&signed, owner).unwrap();
    grow(&mut cluster);
    cluster.run_until("a checkpoint of all", |cluster| {
        let first = &cluster.validators[0];
        let stable = first.storage.chain().stable().unwrap();
        stable.is_some_and(|stable| stable.state.sequence == first.engine.executed())
    });
    let first = &cluster.validators[0];
    let mut frames = Vec::new();
    for sequence in (1..=first.engine.executed().0).map(Sequence) {
        let take = |frame| {
            frames.push(frame);
            true
        };
        assert!(first.storage.exporter().frames(sequence, take).unwrap());
    }
    let (chain_id, lineage) =
        (cluster.genesis.chain_id(), first.storage.chain().lineage().unwrap());
    Archived { chain_id, lineage, frames, time_ms: first.engine.time_ms() }
}

impl Archived {
    pub fn restore(&self, into: &Storage) {
        let mut replay = Replay::begin(&self.lineage, self.chain_id, Arc::new(MlDsa87)).unwrap();
        let chain_hash = replay.chain_hash();
        let nothing = Progress { sequence: Sequence(0), chain_hash, payloads: 0, time_ms: 0 };
        into.restore().begin_restore(&self.lineage, &nothing).unwrap();
        let mut import = Import::default();
        for frame in &self.frames {
            into.restore().import(&mut import, replay.take(frame.clone()).unwrap()).unwrap();
        }
        into.restore().finish_import(import, replay.payloads()).unwrap();
    }

    /// Restores the records from `first` on as segments.
    pub fn restore_sealed(&self, into: &Storage, first: Sequence) {
        let mut replay = Replay::begin(&self.lineage, self.chain_id, Arc::new(MlDsa87)).unwrap();
        let chain_hash = replay.chain_hash();
        let nothing = Progress { sequence: Sequence(0), chain_hash, payloads: 0, time_ms: 0 };
        into.restore().begin_restore(&self.lineage, &nothing).unwrap();
        let is_first =
            |it: &Frame| matches!(it, Frame::Record(it) if it.proposal.sequence == first);
        let frames = &self.frames[self.frames.iter().position(is_first).unwrap()..];
        if let (Frame::Record(record), true) = (&frames[0], first > Sequence(1)) {
            let (prev, time_ms) = (record.proposal.prev, record.proposal.time_ms);
            let before =
                into.restore().start_restore_at(&self.lineage, first, prev, time_ms).unwrap();
            replay = replay.after(before.sequence, before.chain_hash, 0);
        }
        let mut import = SegmentImport::new(&self.lineage);
        for frame in frames {
            import.add_frame(into, &mut replay, frame.clone()).unwrap();
        }
        import.commit(into, &replay).unwrap();
    }

    /// The genesis of a chain that continues this one.
    pub fn successor(&self, seeds: &[[u8; 32]]) -> Genesis {
        let mut genesis = genesis(seeds, self.time_ms);
        genesis.origin = Some(Origin {
            chain_id: self.chain_id,
            checkpoint: self.lineage.0[0].checkpoint.clone().unwrap(),
            time_ms: self.time_ms,
        });
        genesis
    }

    /// A cluster whose chain continues this one.
    pub fn continued(&self) -> Cluster {
        let seeds: Vec<[u8; 32]> = (1..=4).map(|i| [i; 32]).collect();
        Cluster::on(self.successor(&seeds), seeds, |storage| self.restore(storage))
    }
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
