//! Replays the ledger from one record on, wherever the bucket has it.

use super::Inventory;
use crate::BackupError;
use cretoai_archive::{Lineage, Taken};

impl Inventory {
    /// Returns the verified certificates of the chain and its ancestors.
    #[must_use]
    pub const fn lineage(&self) -> &Lineage {
        &self.lineage
    }

    /// Replays the object with `sequence` and the later ones, and passes each result to `visit`.
    ///
    /// It stops after the object for which `visit` returns true, at an accepted loss, or at the end
    /// of the newest backup. It passes nothing if `sequence` is before the start of the archive.
    ///
    /// # Errors
    /// The bucket failed, or the replay has reached a hole that nobody has accepted.
    pub async fn replay_from(
        &self,
        sequence: u64,
        mut visit: impl FnMut(Taken) -> bool,
    ) -> Result<(), BackupError> {
        if sequence < self.first() {
            return Ok(());
        }

        let first = self.spans.partition_point(|span| span.last < sequence);
        for part in self.spans[first..].iter().take_while(|span| !span.is_accepted) {
            if part.fault.is_some() {
                return Err(BackupError::Settings(self.describe_hole(part)));
            }

            for span in part.load().await?.iter().filter(|span| span.last >= sequence) {
                let content = span.download().await?;
                let mut is_done = false;
                let replayed = span.replay(&self.eras, &content, |step| is_done |= visit(step));
                replayed.map_err(|fault| span.error(fault))?;
                if is_done {
                    return Ok(());
                }
            }
        }
        Ok(())
    }
}
