//! Checks the stored [tails](crate::format::tail) of a ledger's chains, and finds the keys that
//! they need.

use super::{Chain, Inventory, NeededKey};
use crate::{BackupError, format::tail::TailRecords, stores::checkpoint_of};
use cretoai_archive::Lineage;
use tracing::warn;

/// The state of a ledger's tails.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct CheckedTails {
    /// The tail that a restore would take.
    pub newest: Option<TailRecords>,
    /// Names the final records that a restore would lack, because their tail is missing or damaged.
    pub problems: Vec<String>,
    /// Names the records that one node has reported without a proof, and the damaged tails of
    /// ancestors. Those tails are no problem, because their records may have been resubmitted.
    pub warnings: Vec<String>,
}

impl Inventory {
    /// Reads and verifies the tail of each chain. `latest` has the certificates up to the newest
    /// increment, if those are known.
    ///
    /// # Errors
    /// [`BackupError::Bucket`].
    pub async fn check_tails(&self, latest: Option<&Lineage>) -> Result<CheckedTails, BackupError> {
        let mut checked = CheckedTails::default();
        let proofs = latest.unwrap_or(&self.lineage).0.iter().rev();
        for (depth, (proof, chain)) in proofs.zip(&self.chains).enumerate() {
            let result = chain.directory.tails().find(proof, false).await;
            let tail = if_allowed(result, depth)?.flatten();

            // Without `latest`, increments may have taken the place of the tail.
            if depth == 0 && latest.is_some() {
                let stored = tail.as_ref().map_or(checkpoint_of(proof), |tail| tail.stored);
                let announced = self.head.announced_tail().filter(|end| *end > stored);
                checked.problems.extend(announced.map(|end| {
                    format!(
                        "a backup has stored the final records {} to {end} in a tail that the \
                         bucket lacks; back up a node that has them",
                        stored + 1
                    )
                }));
            }

            let Some(tail) = tail else { continue };
            let records = tail.records;
            let damage = tail.damage(proof.genesis.genesis.chain_id());
            if depth == 0 {
                checked.newest = Some(records);
                checked.problems.extend(damage);
                checked.warnings.extend(records.unproved_warning());
            } else {
                checked.warnings.extend(damage);
            }
        }
        Ok(checked)
    }

    /// Returns [`Self::needed_keys`], followed by the earlier keys that only a tail still needs.
    ///
    /// # Errors
    /// [`BackupError::Bucket`].
    pub async fn needed_keys_with_tails(&self) -> Result<Vec<NeededKey>, BackupError> {
        let mut keys = self.needed_keys();
        if self.repository().keys().old_keys().is_empty() {
            return Ok(keys);
        }

        for (depth, Chain { directory, end }) in self.chains.iter().enumerate() {
            let tails = if_allowed(directory.tails().needed_keys(*end).await, depth)?;
            for (key, TailRecords { first, last, .. }) in tails.into_iter().flatten() {
                if keys.iter().all(|needed| needed.key != key) {
                    keys.push(NeededKey { key, first, last });
                }
            }
        }
        Ok(keys)
    }
}

/// Turns a denied access to an ancestor's directory into `None`, because credentials may be limited
/// to the running chain. `depth` is 0 for that chain, 1 for its parent, and so on.
pub(crate) fn if_allowed<T>(
    result: Result<T, BackupError>,
    depth: usize,
) -> Result<Option<T>, BackupError> {
    match result {
        Err(error) if depth > 0 && error.is_forbidden() => {
            warn!(%error, "cannot access the tails of an ancestor");
            Ok(None)
        }
        result => result.map(Some),
    }
}
