//! Finds the oldest record that has not expired, and the rule that keeps the cutoff before it.
//!
//! It does not ask the code that moves the cutoff, so that a mistake there shows as an overdue
//! record without a rule.

use super::{ChainContents, RetentionReason, Survey, Times};
use crate::{
    BackupError,
    format::manifest::owner,
    inventory::{Inventory, Span},
    listing::Paging,
};
use cretoai_archive_rules::expiry::MAX_OBJECT_SPAN_MS;
use object_store::path::Path;

const DAY_MS: u64 = 86_400_000;

impl Survey<'_> {
    /// Adds the first record of the newest backup, and that of the older records before it.
    pub(super) async fn add_ledger(
        &mut self,
        inventory: &Inventory,
        directories: &[ChainContents],
    ) -> Result<(), BackupError> {
        let start = inventory.spans.partition_point(|span| span.last < inventory.head.first());
        let (older, newest) = inventory.spans.split_at(start);
        // Older records expire by themselves only together with those of ancestors.
        let older_blocker =
            directories.get(1).map_or(Some(RetentionReason::Backup), |ancestor| ancestor.blocker);

        for (spans, blocker) in [(older, older_blocker), (newest, directories[0].blocker)] {
            let mut first_two = self.first_two(spans).await?.into_iter();
            let Some((path, first)) = first_two.next() else { continue };
            let keeper = match blocker {
                _ if *first.start() >= self.overdue_ms => RetentionReason::Age,
                Some(blocker) => blocker,
                None => {
                    self.rule(inventory, &first, first_two.next().map(|(_, times)| times)).await?
                }
            };
            self.add(*first.start(), keeper, &path);
        }
        Ok(())
    }

    /// Returns the first two objects of `spans` that can be read.
    async fn first_two(&mut self, spans: &[Span]) -> Result<Vec<(Path, Times)>, BackupError> {
        let mut found = Vec::new();
        for span in spans.iter().filter(|span| span.fault.is_none()) {
            let objects = match span.load().await {
                Err(error) if error.is_unreadable() => continue,
                objects => objects?,
            };
            for object in objects {
                found.extend(self.times_in(&object).await?);
                if found.len() == 2 {
                    return Ok(found);
                }
            }
        }
        Ok(found)
    }

    /// Returns the path of a span's object and the times of its records, if it can be read.
    async fn times_in(&mut self, span: &Span) -> Result<Option<(Path, Times)>, BackupError> {
        let Some(path) = span.path() else { return Ok(None) };
        let times = self.times(path.clone(), async { span.download().await.map(Some) }).await?;
        Ok(times.map(|times| (path, times)))
    }

    /// Returns why an overdue object with the times `first` has not expired.
    async fn rule(
        &mut self,
        inventory: &Inventory,
        first: &Times,
        second: Option<Times>,
    ) -> Result<RetentionReason, BackupError> {
        let repository = self.repository;
        let head = &inventory.head;
        let backups = repository.backups().list_with(Paging::Lazy).await?;
        let mut summaries = backups.iter().flat_map(|backup| &backup.manifest);
        if summaries.any(|summary| {
            owner(&summary.cluster) != owner(&head.cluster)
                && repository.keys().decrypts(summary.key)
        }) {
            return Ok(RetentionReason::OtherCluster);
        }

        let last = match repository.pages().segment_at(head, head.sequence).await? {
            Some(segment) => self.times_of(repository, &segment.object).await?,
            None => None,
        };
        let chain_ms = last.map_or(self.now_ms, |times| self.now_ms.min(*times.end()));
        let age_ms = self.settings.max_age_days.unwrap_or(u64::MAX).saturating_mul(DAY_MS);
        let are_both_old_at = |time_ms: u64| {
            second.as_ref().is_some_and(|second| second.end().saturating_add(age_ms) < time_ms)
        };

        Ok(if are_both_old_at(chain_ms) {
            RetentionReason::NotExpired
        } else if are_both_old_at(self.now_ms) || chain_ms.saturating_add(age_ms) < self.now_ms {
            RetentionReason::IdleChain
        } else if is_long(first) || second.as_ref().is_some_and(is_long) {
            RetentionReason::LongObject
        } else {
            RetentionReason::LastOldObject
        })
    }
}

/// Returns true if an object spans unusually much time. A merge may be late, so an ordinary object
/// can span somewhat more than its limit.
const fn is_long(times: &Times) -> bool {
    times.end().saturating_sub(*times.start()) >= 2 * MAX_OBJECT_SPAN_MS
}
