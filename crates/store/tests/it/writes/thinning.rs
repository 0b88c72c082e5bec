//! The certificates of fetched ranges are deleted once no receipt and no peer needs them.

use super::Disk;
use cretoai_consensus::engine::Write;
use cretoai_store::Sealing;
use cretoai_store_harness::seal_all;
use cretoai_types::{Phase, Proof, Sequence};

impl Disk {
    /// Fetches the records up to `last` in pairs, and then learns of a checkpoint there.
    fn follow(&mut self, last: u64, padding: usize) {
        let mut writes = Vec::new();
        while self.state.sequence.0 < last {
            let end = self.state.sequence.next().next();
            writes.push(Write::RangeProof(Proof::Commit(self.certificate(Phase::Commit, end, 3))));
            writes.extend(
                [false, true].map(|prove| Write::Execution(self.execution(prove, padding))),
            );
        }
        self.write(writes);
        self.write(vec![Write::Stable(self.checkpoint(None))]);
    }

    /// The records that still have a commit certificate after the background work.
    fn thinned(&self) -> Vec<u64> {
        seal_all(&self.storage, &Sealing::default());
        let proof = |sequence| self.storage.proofs().proof(Sequence(sequence)).unwrap();
        let sequences = 1..=self.state.sequence.0;
        sequences.filter(|sequence| matches!(proof(*sequence), Some(Proof::Commit(_)))).collect()
    }
}

#[test]
fn certificates_of_fetched_ranges_go_once_a_retained_checkpoint_covers_them() {
    let mut disk = Disk::new();
    disk.follow(64, 1);
    // The checkpoint of a pause is replaced by the next one, so it is no substitute.
    disk.follow(70, 1);
    assert_eq!(disk.thinned(), [66, 68, 70]);
    disk.follow(128, 1);
    assert_eq!(disk.thinned(), [0; 0]);
    disk.serves_everything_up_to(128);
}

#[test]
fn certificates_that_peers_need_stay() {
    let mut disk = Disk::new();
    disk.follow(64, 1);
    // This node misses the checkpoint 128, and 64 of the later records exceed a frame.
    disk.follow(192, 1);
    disk.follow(256, 360);
    assert_eq!(disk.thinned(), [128, 214, 236]);
    disk.serves_everything_up_to(256);
}

#[test]
fn certificates_that_receipts_need_stay() {
    let mut disk = Disk::new();
    disk.follow(2_112, 0);
    disk.follow(2_176, 0);
    assert!(disk.thinned().into_iter().eq((2..2_112).step_by(2)));
}

#[test]
fn certificates_from_before_a_start_go_with_their_space() {
    let mut disk = Disk::new();
    (1..=40).for_each(|interval| disk.follow(64 * interval, 0));
    let disk = disk.restart().0;
    let size = || {
        disk.storage.database().wait_for_compactions().unwrap();
        let mut families = disk.storage.reclaimer().family_sizes().into_iter();
        families.find(|family| family.name == "consensus").unwrap().bytes
    };
    let before = size();
    assert_eq!(disk.thinned(), [0; 0]);
    assert!(size() < before / 4, "{} of {before} bytes remain", size());
}
