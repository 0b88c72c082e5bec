//! Checks an uploaded backup against what the live validators reported when the upload began.
//!
//! The validators are the nodes that vote on the chain's records and sign them, and an epoch is the
//! period of one validator set. The keys of a closed epoch can sign a backup that verifies and is
//! still a fork: a history that the live validators do not have. So the operator collects evidence
//! and stores it on the upload Job.
//!
//! The evidence is about the archive, the records that one node serves to that Job. It decides
//! whether the backup counts, and whether older ones may be pruned (removed from the bucket).
//!
//! Invariant: nothing is pruned for a backup unless `w` validators report its chain hash, or a
//! quorum of the current validators signed it. `w` is the size of a weak quorum, of which at least
//! one validator is honest. The chain hash at a sequence (a position in the chain) covers all
//! records up to it.

use super::progress::CreateOutput;
use crate::job::Run;
use cretoai_control::api::NodeStatus;
use cretoai_roster::epoch::ProvenEpoch;
use cretoai_types::EpochPin;
use serde::{Deserialize, Serialize};
use std::{cmp::Ordering, collections::BTreeMap};

/// The validators' evidence, stored on the upload's Job.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct Witness {
    /// The archive's last sequence, and the chain hash that `w` validators report for it. They
    /// report only their newest records, so a busy chain may have none.
    end: Option<(u64, String)>,
    /// The pin of the current epoch, which identifies its validator set, and the sequence after
    /// which that epoch began.
    epoch: Option<(String, u64)>,
    /// If too few validators are left for a quorum, the last sequence that each of them reports.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) survivors: BTreeMap<String, u64>,
}

impl Witness {
    /// Collects the evidence for an archive that ends at `end`. `owned` is the number of validators
    /// that this operator runs, which may be below `w` on a chain with several owners.
    pub(super) fn new(
        nodes: &[&NodeStatus],
        (w, owned): (usize, usize),
        epoch: Option<&ProvenEpoch>,
        end: Option<u64>,
    ) -> Self {
        // A node reports the hash of its newest record, and those of a few `recent` ones.
        let agreed_hash = |end: u64| {
            let hashes = nodes.iter().filter_map(|node| {
                let recent = node.recent.iter().find(|record| record.sequence == end);
                let newest = (node.sequence == end).then_some(&node.chain_hash);
                newest.or(recent.map(|record| &record.chain_hash))
            });
            let is_agreed =
                |hash: &&String| hashes.clone().filter(|other| other == hash).count() >= w;
            Some((end, hashes.clone().find(is_agreed)?.clone()))
        };

        // `epoch` is the newest one that the operator has verified, and the chain may have moved
        // on. It counts as current if `needed` nodes report it, and fewer than that report a later
        // one, so that all of those may be lying. An owner with fewer than `w` nodes needs all of
        // its own.
        let is_current = |epoch: &&ProvenEpoch| {
            let count = |ordering| {
                nodes
                    .iter()
                    .filter(|node| node.epoch.cmp(&epoch.validators.epoch.0) == ordering)
                    .count()
            };
            let needed = w.min(owned).max(1);
            count(Ordering::Equal) >= needed && count(Ordering::Greater) < needed
        };

        let pin = |epoch: &ProvenEpoch| EpochPin::of(&epoch.validators).to_string();
        Self {
            end: end.and_then(agreed_hash),
            epoch: epoch.filter(is_current).map(|epoch| (pin(epoch), epoch.opened_at.0)),
            survivors: BTreeMap::new(),
        }
    }

    /// Returns whether the backup is of the real chain, or `None` if the evidence does not decide.
    pub(super) fn verdict(&self, created: &CreateOutput) -> Option<bool> {
        let sequence = u64::try_from(created.sequence).ok()?;
        // The best evidence is a hash for the very sequence at which the backup ends.
        if let Some((_, hash)) = self.end.as_ref().filter(|(end, _)| *end == sequence) {
            return Some(*hash == created.chain_hash);
        }

        // Otherwise compare the current validators with those that signed the end of the backup.
        let ((pin, opened_at), signed_by) = self.epoch.as_ref().zip(created.signed_by.as_ref())?;
        if pin == signed_by {
            Some(true)
        } else if sequence > *opened_at {
            // Other validators have signed a record that belongs to the current epoch.
            Some(false)
        } else {
            // Up to the epoch's start, earlier validators sign legitimately.
            None
        }
    }

    /// Turns an upload of a fork into a failure, so that another node is tried.
    ///
    /// A successful `run` holds the JSON result of the upload Job. An undecided verdict lets it
    /// pass.
    pub(super) fn evaluate(&self, run: Run) -> Run {
        if let Run::Succeeded(result) = &run
            && let Ok(created) = serde_json::from_str::<CreateOutput>(result)
            && self.verdict(&created) == Some(false)
        {
            return Run::Failed(format!(
                "backup {} is a fork: the live validators do not have its chain hash at sequence \
                 {}; investigate this node, and remove the backup with `cretoai-backup delete`",
                created.id, created.sequence
            ));
        }
        run
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::panic)]

    use super::*;
    use crate::testing::report;
    use serde_json::json;

    fn created(sequence: u64, hash: &str, signed_by: Option<&str>) -> CreateOutput {
        let created = json!({
            "id": "a-1", "sequence": sequence, "chainHash": hash, "payloads": 1, "size": 1,
            "newData": 1, "signedBy": signed_by,
        });
        serde_json::from_value(created).unwrap()
    }

    #[test]
    fn chain_hash_needs_w_validators() {
        let nodes = [report("a", 9, "fork"), report("b", 9, "real"), report("c", 10, "real")];
        let verdict = |nodes: &[NodeStatus], hash: &str| {
            let nodes: Vec<_> = nodes.iter().collect();
            Witness::new(&nodes, (2, 4), None, Some(9)).verdict(&created(9, hash, None))
        };

        assert_eq!(verdict(&nodes, "real-9"), Some(true));
        assert_eq!(verdict(&nodes, "fork-9"), Some(false));
        assert_eq!(verdict(&nodes[..2], "fork-9"), None);
    }

    #[test]
    fn backup_past_the_start_of_the_current_epoch_needs_its_signatures() {
        let witness = Witness { epoch: Some(("3:real".into(), 12)), ..Witness::default() };
        for (sequence, signed_by, verdict) in [
            (500, Some("3:real"), Some(true)),
            (31, Some("0:founder"), Some(false)),
            (31, Some("3:fork"), Some(false)),
            (31, Some("9:fork"), Some(false)),
            (12, Some("2:real"), None),
            (31, None, None),
        ] {
            assert_eq!(
                witness.verdict(&created(sequence, "h", signed_by)),
                verdict,
                "{signed_by:?}"
            );
        }
    }
}
