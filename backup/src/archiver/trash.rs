//! Reports the expired records that only the trash has, and a cutoff that the settings dispute.
//!
//! A cutoff is disputed if it has expired records that the settings would keep. Those records are
//! not deleted.

use super::context::Context;
use cretoai_bucket::{
    BackupError,
    commands::expire::watch::{ExpiryReport, OnlyInTrash, TrashWatch},
};
use cretoai_trash::{Reason as KeptReason, Settings as ExpirySettings};
use jiff::Timestamp;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use tracing::warn;

/// The result of the last check of the trash.
#[derive(Default)]
pub(super) struct Expired {
    /// Whether the bucket has a cutoff. Without one, the trash is checked only on request or after
    /// a failed check.
    pub(super) has_cutoff: bool,
    /// Whether the chain continues earlier ones.
    has_ancestors: bool,
    report: ExpiryReport,
}

impl Expired {
    /// Returns whether the trash may have expired records that can be deleted at `now`. Under a
    /// retention policy, only an attempt tells.
    pub(super) fn is_due(&self, now: Timestamp) -> bool {
        self.report.only_in_trash.as_ref().is_some_and(|trash| {
            trash.until.is_some_and(|until| until <= now)
                || trash.kept_by == Some("retentionPolicy")
        })
    }

    pub(super) const fn is_disputed(&self) -> bool {
        self.report.objection.is_some()
    }

    /// Describes how the settings disagree with the cutoff, if they do.
    pub(super) fn dispute(&self) -> Option<String> {
        let setting = match self.report.objection? {
            KeptReason::NoAge => "no age is in force",
            KeptReason::OfAncestor => "the records of earlier chains are not set to expire",
            _ => "they are younger than the age in force",
        };
        let count = self.report.only_in_trash.as_ref().map_or(0, |trash| trash.records);
        Some(format!(
            "the cutoff has expired records, but {setting}, so they are not deleted; {count} are \
             only in the trash; `cretoai-backup withdraw-cutoff` or `kubectl creto repair` brings \
             them back"
        ))
    }
}

/// Compares the cutoff with the trash and with the settings.
pub(super) struct TrashMonitor {
    context: Arc<Context>,
    state: Mutex<Expired>,
    /// This lock is held for a whole check, which includes the search for the oldest records.
    pub(super) watch: tokio::sync::Mutex<TrashWatch>,
}

impl TrashMonitor {
    pub(super) fn new(context: Arc<Context>) -> Self {
        Self { context, state: Mutex::default(), watch: tokio::sync::Mutex::default() }
    }

    pub(super) fn state(&self) -> MutexGuard<'_, Expired> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the expired records that only the trash has, as of the last check.
    pub(super) fn only_in_trash(&self) -> Option<OnlyInTrash> {
        self.state().report.only_in_trash.clone()
    }

    /// Returns the metrics in the text format of Prometheus.
    pub(super) fn metrics(&self) -> String {
        let trash = self.only_in_trash();
        let records = trash.as_ref().map_or(0, |trash| trash.records);
        let until = trash.and_then(|trash| trash.until).map_or(0, |until| until.as_second());
        format!(
            "# TYPE creto_archiver_trash_records gauge\ncreto_archiver_trash_records {records}\n\
             # TYPE creto_archiver_trash_deletion_timestamp_seconds gauge\n\
             creto_archiver_trash_deletion_timestamp_seconds {until}\n"
        )
    }

    /// Records what the uploader found when it opened the newest backup, and requests a check.
    pub(super) fn note_opened(&self, has_ancestors: bool, has_cutoff: bool) {
        let mut expired = self.state();
        expired.has_ancestors = has_ancestors;
        expired.has_cutoff |= has_cutoff;
        self.context.needs_trash_check.notify_one();
    }

    /// Replaces the report with a new one. If the bucket fails, the previous one stays.
    pub(super) async fn check(
        &self,
        watch: &mut TrashWatch,
        settings: ExpirySettings,
    ) -> Result<(), BackupError> {
        let has_ancestors = self.state().has_ancestors;
        let report =
            watch.report(&self.context.repository, &self.context.cluster, settings, has_ancestors);
        let report = Box::pin(report).await?;

        let mut expired = self.state();
        let was_disputed = expired.is_disputed();
        expired.has_cutoff = report.is_some();
        expired.report = report.unwrap_or_default();
        if let Some(dispute) = expired.dispute().filter(|_| !was_disputed) {
            warn!("{dispute}");
        }
        Ok(())
    }
}
