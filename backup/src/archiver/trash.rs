//! Reports the expired records that only the trash has, and a cutoff that the settings dispute.

use super::Archiver;
use crate::{
    BackupError,
    repository::{ExpiryReport, KeptReason, OnlyInTrash},
};
use jiff::Timestamp;
use std::time::Duration;
use tokio::time::timeout;
use tracing::warn;

/// The interval between two reports. Scheduled backups move objects to the trash too.
const INTERVAL: Duration = Duration::from_hours(1);
/// The same after a failure or during a dispute, in multiples of the permitted lag.
const RETRY_LAGS: u32 = 2;

/// What the archiver knows about its expired records.
#[derive(Default)]
pub(super) struct Expired {
    /// Whether the bucket has a cutoff. Without one, the watch runs only when it is asked to.
    pub(super) has_cutoff: bool,
    pub(super) has_ancestors: bool,
    report: ExpiryReport,
}

impl Expired {
    /// Whether the trash may have expired records that can be deleted at `now`. Under a retention
    /// policy, only an attempt tells.
    pub(super) fn is_due(&self, now: Timestamp) -> bool {
        self.report.only_in_trash.as_ref().is_some_and(|trash| {
            trash.until.is_some_and(|until| until <= now)
                || trash.kept_by == Some("retentionPolicy")
        })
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

impl Archiver {
    /// Returns the expired records that only the trash has, as of the last look at it.
    #[must_use]
    pub fn only_in_trash(&self) -> Option<OnlyInTrash> {
        self.state().expired.report.only_in_trash.clone()
    }

    pub(super) fn trash_metrics(&self) -> String {
        let trash = self.only_in_trash();
        let records = trash.as_ref().map_or(0, |trash| trash.records);
        let until = trash.and_then(|trash| trash.until).map_or(0, |until| until.as_second());
        format!(
            "# TYPE creto_archiver_trash_records gauge\ncreto_archiver_trash_records {records}\n\
             # TYPE creto_archiver_trash_deletion_timestamp_seconds gauge\n\
             creto_archiver_trash_deletion_timestamp_seconds {until}\n"
        )
    }

    /// Compares the cutoff with the trash and the settings, and looks for the oldest records.
    /// [`Self::status`] shows the result.
    ///
    /// # Errors
    /// The bucket failed. If it could not be read, the previous result stays.
    pub async fn check_trash(&self) -> Result<(), BackupError> {
        let reviewed = self.ensure_age_reviewed().await;
        let mut watch = self.trash_watch.lock().await;
        let settings = if reviewed.is_ok() {
            self.expiry_settings()
        } else {
            self.requested_expiry_settings()
        };
        let has_ancestors = self.state().expired.has_ancestors;
        let report = watch.report(&self.repository, &self.cluster, settings, has_ancestors);
        self.set_trash_report(Box::pin(report).await?);
        self.survey_oldest(&watch).await.and(reviewed)
    }

    fn set_trash_report(&self, report: Option<ExpiryReport>) {
        let expired = &mut self.state().expired;
        let was_disputed = expired.report.objection.is_some();
        (expired.has_cutoff, expired.report) = (report.is_some(), report.unwrap_or_default());
        if let Some(dispute) = expired.dispute().filter(|_| !was_disputed) {
            warn!("{dispute}");
        }
    }

    /// Checks the trash after each merge and now and then, until it is dropped.
    pub(super) async fn run_trash_watch(&self) {
        let (mut interval, mut has_failed) = (INTERVAL, false);
        loop {
            let is_requested = timeout(interval, self.needs_trash_check.notified()).await.is_ok();
            if !is_requested && !has_failed && !self.state().expired.has_cutoff {
                continue;
            }
            let checked = self.check_trash().await;
            has_failed =
                checked.inspect_err(|error| warn!(%error, "cannot check the trash")).is_err();
            let is_disputed = self.state().expired.report.objection.is_some();
            interval = if has_failed || is_disputed { self.max_lag * RETRY_LAGS } else { INTERVAL };
        }
    }
}
