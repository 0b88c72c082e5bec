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

    /// Passes the replay of the object with `sequence` and of the later ones to `visit`, until that
    /// returns true. It also ends with the newest backup or at an accepted loss, and passes nothing
    /// for a record before the start of the archive.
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
                let (content, mut is_done) = (span.download().await?, false);
                let replayed = span.replay(&self.eras, &content, |taken| is_done |= visit(taken));
                replayed.map_err(|why| span.error(why))?;
                if is_done {
                    return Ok(());
                }
            }
        }
        Ok(())
    }
}
