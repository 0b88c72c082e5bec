//! Finds the tails that earlier restores have left.

use super::Warning;
use crate::{
    BackupError, format::tail::TailRecords, replay::timeline::TimelineView, repository::Repository,
    stores::FoundTail,
};
use bytes::Bytes;
use cretoai_types::Hash;
use tracing::warn;

/// The tail of a chain that the restored one continues. Only the nodes can tell whether it has been
/// resubmitted, and they drop it if so.
pub(super) struct AncestorTail {
    chain_id: Hash,
    pub(super) records: TailRecords,
    /// The encoded tail, if the nodes get it.
    pub(super) encoded: Option<Bytes>,
}

impl AncestorTail {
    fn describe(&self, code: &'static str, advice: &str) -> Warning {
        let TailRecords { first, last, .. } = self.records;
        let message = format!(
            "an earlier restore ended before the final records {first} to {last}; unless they have \
             been resubmitted, {advice}"
        );
        Warning::new(code, message)
    }

    /// Returns the warning for a tail that the nodes do not get.
    pub(super) fn withheld(&self) -> Warning {
        let advice = format!(
            "give `resubmit --tail` the file from `cretoai-backup export-tail --chain-id {}`",
            self.chain_id
        );
        self.describe("tail_of_ancestor", &advice)
    }

    /// Returns the warning about this tail. `command` is the one that resubmits it.
    pub(super) fn warning(&self, command: &str) -> Warning {
        match self.encoded {
            Some(_) => self.describe("tail_inherited", &format!("`{command}` writes their events")),
            None => self.withheld(),
        }
    }
}

/// Returns the tails of the timeline's ancestors, and warnings about those that it cannot read.
/// `is_deliverable` tells whether the nodes may get the tail after a checkpoint.
pub(super) async fn ancestor_tails(
    repository: &Repository,
    timeline: &TimelineView,
    is_deliverable: impl Fn(u64) -> bool,
) -> Result<(Vec<AncestorTail>, Vec<Warning>), BackupError> {
    let mut tails = Vec::new();
    let mut warnings = Vec::new();
    if !timeline.is_listed {
        let message = "the bucket cannot be listed, so a tail goes unnoticed; after a lost quorum, \
                       give `resubmit --tail` the file from `cretoai-backup export-tail`";
        return Ok((tails, vec![Warning::new("tail_unchecked", message.to_owned())]));
    }

    for ancestor in timeline.lineage.0.iter().rev().skip(1).rev() {
        let chain_id = ancestor.genesis.genesis.chain_id();
        let tail = match repository.of_chain(chain_id).tails().find(ancestor, false).await {
            // Credentials may be limited to the running chain's directory.
            Err(error) if error.is_forbidden() => {
                warn!(%error, %chain_id, "cannot look for the tail of an ancestor");
                continue;
            }
            tail => tail?,
        };

        let damage = tail.as_ref().and_then(|tail| tail.damage(chain_id));
        warnings.extend(damage.map(|message| Warning::new("tail_damaged", message)));
        if let Some(FoundTail { records, encoded: encoded @ Some(_), .. }) = tail {
            let encoded = encoded.filter(|_| is_deliverable(records.first - 1));
            tails.push(AncestorTail { chain_id, records, encoded });
        }
    }
    Ok((tails, warnings))
}
