//! Computes and records the loss that `restore --lost-quorum` asks the user to accept: the records
//! that are known to have been final, and that no restore brings back.
//!
//! That command replaces a chain (the log of records) with one that is restored from the bucket. A
//! record is final once the validators have decided it, and its number is its sequence. A `Proof`
//! has the range of records that were verified in the bucket. `Loss` is what comes after that
//! range, and `Losses` is the stored text about the loss of each replaced chain.
//!
//! The volumes alone cannot tell what is lost, because a recreated one is empty. For example, the
//! status has sequence 40, the only volume is lost, and the bucket ends at 3: records 4 to 40 are
//! lost.

use super::environment::Proof;
use crate::{error::Error, recovery_file::failed, snapshot::Snapshot};
use cretoai_crds::CretoCluster;
use k8s_openapi::jiff::Timestamp;
use kube::ResourceExt;
use serde::{Deserialize, Serialize};
use std::{collections::BTreeMap, fmt};

/// The annotation with the [`Losses`] as JSON. The operator clears the status before the restore,
/// so a run that resumes later could not compute them again.
pub(super) const LOSS: &str = "cretoai.io/replace-loss";

/// The losses that the user has accepted, by the chain that was replaced. There are several if a
/// new chain lost its quorum too before the recovery had ended.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Losses(BTreeMap<String, String>);

impl Losses {
    /// Reads the annotation.
    pub(super) fn recorded(cluster: &CretoCluster) -> Result<Self, Error> {
        let Some(text) = cluster.annotations().get(LOSS) else { return Ok(Self::default()) };
        serde_json::from_str(text)
            .map_err(|error| failed(format!("remove the malformed annotation {LOSS}: {error}")))
    }

    /// Sets or clears the loss of the replacement of `chain`.
    pub(super) fn with(mut self, chain: &str, loss: Option<String>) -> Self {
        match loss {
            Some(loss) => self.0.insert(chain.into(), loss),
            None => self.0.remove(chain),
        };
        self
    }

    /// Returns the value of the annotation.
    pub(super) fn annotation(&self) -> Result<Option<String>, Error> {
        Ok((!self.0.is_empty()).then(|| serde_json::to_string(self)).transpose()?)
    }

    /// Returns all losses as one line. It names each chain, because a new chain has other records
    /// with the same numbers.
    pub(super) fn line(&self) -> Option<String> {
        let lines = self.0.iter().map(|(chain, loss)| format!("Chain {chain}: {loss}"));
        lines.reduce(|all, line| format!("{all} {line}"))
    }

    /// Prints all losses. A run calls it before a step that removes or replaces the annotation.
    pub(super) fn print(&self) {
        self.line().iter().for_each(|line| eprintln!("{line}"));
    }
}

/// A range of lost records, by their sequence numbers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Loss {
    pub(super) first: u64,
    pub(super) last: u64,
    /// The time of the last record that is restored.
    pub(super) since: Option<Timestamp>,
}

impl Loss {
    /// Returns the records up to the `reported` one that come after those of the proof.
    pub(super) fn beyond(proof: &Proof, reported: u64) -> Option<Self> {
        let end = *proof.records.end();
        (reported > end).then(|| Self { first: end + 1, last: reported, since: proof.time })
    }
}

impl fmt::Display for Loss {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { first, last, since } = self;
        write!(f, "Records {first} to {last} are LOST, and any later ones; ")?;
        match since {
            Some(time) => write!(f, "resend the events that were acknowledged since {time}."),
            None => write!(f, "resend the events that were acknowledged in them."),
        }
    }
}

/// Describes all that the new chain lacks: a tail that stays in the bucket, and the lost records.
///
/// The tail is the records after the last checkpoint, from which the new chain continues. Its
/// events are normally written into the new chain, but not if an erasure order, with which the
/// admins withhold entries from all reads, may hide them.
pub(super) fn describe(proof: &Proof, loss: Option<&Loss>) -> Option<String> {
    let withheld = proof.withheld_from.map(|first| {
        format!(
            "Records {first} to {} are NOT RESTORED, because an erasure order may hide their \
             events; to write them all the same, run `cretoai-backup export-tail --include-hidden` \
             and `kubectl creto resubmit --tail`.",
            proof.records.end()
        )
    });
    withheld
        .into_iter()
        .chain(loss.map(Loss::to_string))
        .reduce(|all, part| format!("{all} {part}"))
}

/// Returns the highest sequence that the status or any node reports of the chain.
///
/// One report is enough. A node that lies can only cause a needless question, while an honest one
/// may be the only node left that knows of a lost record.
pub(super) fn highest_reported(snapshot: &Snapshot) -> u64 {
    let Some(status) = &snapshot.cluster.status else { return 0 };
    // A `Foreign` member has another key or chain, so its sequence says nothing about this chain.
    let members = status.members.iter().filter(|member| member.role != "Foreign");
    let recorded = members.filter_map(|member| member.sequence).chain(status.sequence);

    let nodes =
        snapshot.node_statuses.values().flatten().filter(|node| node.chain_id == status.chain_id);
    let reported_by_nodes =
        nodes.flat_map(|node| node.peers.iter().map(|peer| peer.sequence).chain([node.sequence]));

    reported_by_nodes.chain(recorded.map(i64::unsigned_abs)).max().unwrap_or(0)
}
