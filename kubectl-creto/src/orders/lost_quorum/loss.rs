//! The records that are known to have been final, and that no restore brings back.
//!
//! The volumes alone cannot tell, because a recreated one is empty. For example, the status has
//! sequence 40, the only volume is lost, and the bucket ends at 3: records 4 to 40 are lost.

use super::environment::Proof;
use crate::{error::Error, recovery_file::failed, seen::Seen};
use cretoai_crds::CretoCluster;
use k8s_openapi::jiff::Timestamp;
use kube::ResourceExt;
use serde::{Deserialize, Serialize};
use std::fmt;

/// The annotation with the accepted [`Loss`] as JSON. The operator clears the status before the
/// restore, so a run that resumes later could not compute it again.
pub(super) const LOSS: &str = "cretoai.io/replace-loss";

/// The lost records.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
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

    /// Reads the annotation.
    pub(super) fn recorded(cluster: &CretoCluster) -> Result<Option<Self>, Error> {
        let loss = cluster.annotations().get(LOSS).map(|text| serde_json::from_str(text));
        loss.transpose()
            .map_err(|why| failed(format!("remove the malformed annotation {LOSS}: {why}")))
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

/// Returns the highest sequence that the status or any node reports of the chain.
///
/// One report is enough. A node that lies can only cause a needless question, while the last one
/// that has heard of a record may be the only witness of its loss.
pub(super) fn highest_reported(seen: &Seen) -> u64 {
    let Some(status) = &seen.cluster.status else { return 0 };
    let members = status.members.iter().filter(|member| member.role != "Foreign");
    let recorded = members.filter_map(|member| member.sequence).chain(status.sequence);
    let nodes = seen.answers.values().flatten().filter(|node| node.chain_id == status.chain_id);
    let heard =
        nodes.flat_map(|node| node.peers.iter().map(|peer| peer.sequence).chain([node.sequence]));
    heard.chain(recorded.map(i64::unsigned_abs)).max().unwrap_or(0)
}
