//! Reports the oldest record in the bucket, and raises a problem if nothing explains why a record
//! has outlived the maximum age.
//!
//! The removal of such an overdue record may still be in progress: an age that is set for the first
//! time makes years of records overdue at once. So it becomes a problem only once the step that
//! should remove it has failed, or it has outlasted [`MAX_CYCLES`] cycles.

use super::{age::AgeReviewer, context::Context};
use cretoai_bucket::{
    BackupError,
    commands::expire::{
        oldest::{Kept, OldestWatch, RetentionReason},
        watch::TrashWatch,
    },
};
use jiff::Timestamp;
use serde::Serialize;
use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};
use tracing::warn;

/// The number of cycles after which an unexplained overdue record is a problem.
///
/// A cycle is an attempt to expire records and the sweep after it, and takes a day. The first may
/// have begun before the record was found, and the second may only start its removal.
const MAX_CYCLES: u64 = 3;
/// This many failed scans in a row are a problem, because overdue records would go unnoticed.
const MAX_FAILURES: u32 = 3;

/// The oldest record that the bucket still has.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct OldestRecord {
    /// The time of the record.
    pub time: Timestamp,
    /// The code of the reason why it is still there, if it is overdue.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub kept_by: Option<&'static str>,
}

/// The result of the last scan for the oldest records, and the cycles that have passed.
#[derive(Default)]
pub(super) struct Oldest {
    /// The oldest record that each cause keeps, oldest first.
    kept: Vec<Kept>,
    /// Whether nothing has expired and no sweep has run since the last scan.
    is_current: bool,
    /// The number of completed cycles.
    cycles: u64,
    /// Whether an attempt to expire records has ended since the last cycle did.
    has_attempt: bool,
    /// For each overdue record that no rule keeps, the cycle in which it was found.
    unexplained: BTreeMap<(RetentionReason, Timestamp), u64>,
    /// The oldest unexplained record whose removal has failed, or has taken too many cycles.
    stuck: Option<Kept>,
    /// The number of scans that have failed in a row, and the last error.
    failures: Option<(u32, String)>,
}

impl Oldest {
    /// Records that an attempt to expire records has ended.
    pub(super) const fn note_attempt(&mut self) {
        self.has_attempt = true;
        self.is_current = false;
    }

    /// Records a sweep, which completes a cycle if an attempt has preceded it.
    pub(super) fn note_sweep(&mut self) {
        self.cycles += u64::from(std::mem::take(&mut self.has_attempt));
        self.is_current = false;
    }

    /// Returns whether a sweep may remove overdue records.
    pub(super) fn needs_sweep(&self) -> bool {
        !self.unexplained.is_empty()
    }

    pub(super) const fn is_stuck(&self) -> bool {
        self.stuck.is_some()
    }

    /// Describes the error if the scans keep failing.
    pub(super) fn failure(&self) -> Option<String> {
        let (_, error) = self.failures.as_ref().filter(|(count, _)| *count >= MAX_FAILURES)?;
        Some(format!("cannot look for overdue records: {error}"))
    }

    /// Describes the overdue records that need a person, or else the oldest overdue ones.
    pub(super) fn notice(&self) -> Option<String> {
        let oldest = self.kept.first().filter(|kept| kept.keeper != RetentionReason::Age);
        let Kept { time, keeper, path } = self.stuck.as_ref().or(oldest)?;
        let reason = keeper.explanation();
        Some(format!(
            "records from {time:.0} on are overdue for deletion, because {reason} ({path})"
        ))
    }
}

/// The steps whose last run has reported a failure.
#[derive(Clone, Copy)]
pub(super) struct FailedSteps {
    pub(super) expiry: bool,
    pub(super) pruning: bool,
}

impl FailedSteps {
    /// Returns whether the step that should remove a record with this `keeper` has failed.
    const fn includes(self, keeper: RetentionReason) -> bool {
        match keeper {
            RetentionReason::NotExpired => self.expiry,
            RetentionReason::NotRemoved => self.pruning,
            _ => false,
        }
    }
}

/// Looks for the oldest records, and finds out what keeps them.
pub(super) struct OverdueMonitor {
    context: Arc<Context>,
    age: Arc<AgeReviewer>,
    state: Mutex<Oldest>,
    watch: tokio::sync::Mutex<OldestWatch>,
}

impl OverdueMonitor {
    pub(super) fn new(context: Arc<Context>, age: Arc<AgeReviewer>) -> Self {
        Self { context, age, state: Mutex::default(), watch: tokio::sync::Mutex::default() }
    }

    pub(super) fn state(&self) -> MutexGuard<'_, Oldest> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the oldest record in any object, backup or entry of the trash, as of the last scan.
    pub(super) fn oldest_record(&self) -> Option<OldestRecord> {
        let Kept { time, keeper, .. } = *self.state().kept.first()?;
        Some(OldestRecord {
            time,
            kept_by: (keeper != RetentionReason::Age).then(|| keeper.code()),
        })
    }

    /// Returns the metric in the text format of Prometheus, once the bucket has a record.
    pub(super) fn metrics(&self) -> String {
        self.oldest_record().map_or_else(String::new, |oldest| {
            format!(
                "# TYPE creto_archiver_oldest_record_timestamp_seconds gauge\n\
                 creto_archiver_oldest_record_timestamp_seconds {}\n",
                oldest.time.as_second()
            )
        })
    }

    /// Scans the bucket for the oldest records, unless the last result is still valid. Then decides
    /// whether an overdue record is a problem, by the rule in the module's comment.
    pub(super) async fn check(
        &self,
        trash: &TrashWatch,
        failed: FailedSteps,
    ) -> Result<(), BackupError> {
        let cycles = {
            let mut oldest = self.state();
            if oldest.is_current && !oldest.kept.is_empty() && !oldest.needs_sweep() {
                return Ok(());
            }
            oldest.is_current = true;
            oldest.cycles
        };

        let mut watch = self.watch.lock().await;
        // A person has set the age to meet a deadline, so it counts here before it is confirmed.
        let settings = self.age.requested_expiry_settings();
        let is_unconfirmed = self.age.state().needs_confirmation();
        let kept = Box::pin(watch.survey(&self.context.repository, settings, trash)).await;

        let oldest = &mut *self.state();
        oldest.is_current &= kept.is_ok();
        let failures = oldest.failures.as_ref().map_or(0, |(count, _)| *count).saturating_add(1);
        oldest.failures = kept.as_ref().err().map(|error| (failures, error.to_string()));
        oldest.kept = kept?;

        for kept in &mut oldest.kept {
            if kept.keeper == RetentionReason::NotExpired && is_unconfirmed {
                kept.keeper = RetentionReason::UnconfirmedAge;
            }
        }
        oldest.kept.retain(|kept| {
            kept.keeper == RetentionReason::Age || cretoai_bucket::guard!(StatusNamesOverdue)
        });

        let earlier = std::mem::take(&mut oldest.unexplained);
        let was_stuck = oldest.stuck.take().is_some();
        for kept in oldest.kept.iter().filter(|kept| kept.keeper.is_unexplained()) {
            let key = (kept.keeper, kept.time);
            let found_in_cycle = earlier.get(&key).copied().unwrap_or(cycles);
            oldest.unexplained.insert(key, found_in_cycle);
            if failed.includes(kept.keeper) || cycles - found_in_cycle >= MAX_CYCLES {
                oldest.stuck.get_or_insert_with(|| kept.clone());
            }
        }

        if let Some(notice) = oldest.notice().filter(|_| oldest.is_stuck() && !was_stuck) {
            warn!("{notice}");
        }
        Ok(())
    }
}
