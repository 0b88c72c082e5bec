//! Determines the maximum age of records that is in force.
//!
//! A configured age that would delete stored records may need a person's confirmation first. A
//! review compares the settings with the bucket's log of ages, and reports such an age.
//!
//! Invariant: nothing expires, and no expired record leaves the trash, before the first review.

use super::{context::Context, wait::running_age_days};
use cretoai_archive_rules::age::{Decision, NOTICE_MS, Request};
use cretoai_bucket::{
    BackupError,
    clock::timestamp,
    commands::expire::age::{AgeLog, Review},
    guard,
    inventory::Inventory,
};
use cretoai_trash::Settings as ExpirySettings;
use jiff::{Timestamp, civil::Date, tz::Offset};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use tracing::{info, warn};

const DAY_MS: u64 = 86_400_000;

/// The settings for the expiry of records.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct AgeSettings {
    /// The age from which records expire. Without one, none leaves the trash either.
    pub max_age_days: Option<u64>,
    /// The date in UTC before which a new age may give up stored records.
    pub confirmed_before: Option<Date>,
    /// Whether the age is only withheld for a while, so that it needs no confirmation afterwards.
    pub is_paused: bool,
}

impl AgeSettings {
    fn request(self) -> Request {
        let since_epoch = |date: Date| date.duration_since(Date::constant(1970, 1, 1)).as_millis();
        let confirmed_before_ms =
            self.confirmed_before.and_then(|date| since_epoch(date).try_into().ok());
        Request { days: self.max_age_days, confirmed_before_ms }
    }
}

/// The settings, and the result of their last review.
#[derive(Default)]
pub(super) struct Age {
    pub(super) settings: AgeSettings,
    /// Whether expiry also covers the chains that this one continues.
    pub(super) expires_ancestors: bool,
    /// Whether the history of an earlier destination is yet to be copied.
    pub(super) awaits_history: bool,
    review: Option<Review>,
}

impl Age {
    /// Returns the decision of the last review, or `None` before the first.
    pub(super) fn decision(&self) -> Option<Decision> {
        self.review.map(|review| review.decision)
    }

    pub(super) fn needs_confirmation(&self) -> bool {
        self.decision().is_some_and(|decision| decision.needs_confirmation())
    }

    /// Describes the requested age and the step that confirms it, if it needs that.
    pub(super) fn unconfirmed(&self) -> Option<String> {
        let Review { decision, oldest_ms, time_ms } =
            self.review.filter(|review| review.decision.needs_confirmation())?;
        let days = decision.change.days.filter(|_| guard!(StatusNamesUnconfirmedAge))?;

        let before_ms = self.settings.request().expires_before_ms(time_ms)?;
        let before = date_of(before_ms.next_multiple_of(DAY_MS));
        let loss = match oldest_ms {
            _ if decision.is_deferred() => {
                "may delete records that the bucket lacks so far,".to_owned()
            }
            Some(time_ms) => format!("would delete the records from {}", date_of(time_ms)),
            None => "would delete the records".to_owned(),
        };
        let in_force = match decision.days_in_force {
            Some(days) => format!("{days} days stay in force"),
            None => "nothing expires".to_owned(),
        };
        let wrong_date =
            self.settings.confirmed_before.map(|date| format!("{date} is no confirmation of it; "));

        Some(format!(
            "the age of {days} days {loss} until {before}, so {in_force}; {}correct it, or confirm \
             it with spec.backup.records.confirmExpiryBefore or --confirm-expiry-before {before}",
            wrong_date.unwrap_or_default()
        ))
    }
}

/// Reviews the settings, and remembers the age in force.
pub(super) struct AgeReviewer {
    context: Arc<Context>,
    state: Mutex<Age>,
    /// The bucket's log of ages. It is locked for a whole review.
    log: tokio::sync::Mutex<AgeLog>,
}

impl AgeReviewer {
    pub(super) fn new(context: Arc<Context>) -> Self {
        Self { context, state: Mutex::default(), log: tokio::sync::Mutex::default() }
    }

    pub(super) fn state(&self) -> MutexGuard<'_, Age> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the time of the first expiry as of the last review, once it is at most a week away.
    pub(super) fn first_expiry(&self) -> Option<Timestamp> {
        let time_ms = self.state().decision()?.first_expiry_ms?;
        let is_near = self.context.repository.now() >= timestamp(time_ms.saturating_sub(NOTICE_MS));
        guard!(FirstExpiryIsAnnounced, is_near).then(|| timestamp(time_ms / 1000 * 1000))
    }

    /// Returns the settings by which the trash deletes, with the age in force. The trash computes
    /// the age of records by itself.
    pub(super) fn expiry_settings(&self) -> ExpirySettings {
        let decision = self.state().decision();
        ExpirySettings {
            max_age_days: decision.and_then(|decision| decision.days_in_force),
            expires_ancestors: self.state().expires_ancestors,
            ..ExpirySettings::default()
        }
    }

    /// Returns the trash's settings with the configured age, even if that is not in force.
    pub(super) fn requested_expiry_settings(&self) -> ExpirySettings {
        let max_age_days = self.state().settings.max_age_days;
        ExpirySettings { max_age_days, ..self.expiry_settings() }
    }

    /// Reviews the age unless that has been done.
    pub(super) async fn ensure_reviewed(&self) -> Result<(), BackupError> {
        let is_reviewed = self.state().review.is_some();
        if is_reviewed { Ok(()) } else { self.review_again().await }
    }

    /// Reviews the age, if there is one, against a new inventory.
    pub(super) async fn review_again(&self) -> Result<(), BackupError> {
        if self.state().settings.max_age_days.is_none() {
            return Ok(());
        }
        self.review(&Inventory::open_sparse(&self.context.repository).await?).await
    }

    /// Logs the settings in the bucket, and finds the age in force.
    pub(super) async fn review(&self, inventory: &Inventory) -> Result<(), BackupError> {
        let settings = self.state().settings;
        let mut running_days = None;
        if settings.max_age_days.is_some() {
            running_days = running_age_days(&self.context.repository).await?;
        } else if guard!(AgeSurvivesPause, settings.is_paused) {
            return Ok(());
        }

        let mut log = self.log.lock().await;
        let request = settings.request();
        let awaits_history = self.state().awaits_history;
        let review = log.review(
            &self.context.repository,
            inventory,
            &self.context.cluster,
            request,
            running_days,
            awaits_history,
        );
        let review = Box::pin(review).await?;

        let previous = self.state().review.replace(review);
        let in_force = review.decision.days_in_force;
        if in_force != previous.and_then(|previous| previous.decision.days_in_force) {
            info!(days = in_force, "this age is in force");
        }
        if let Some(message) = self.state().unconfirmed() {
            warn!("{message}");
        }
        if let Some(time) = self.first_expiry() {
            let time = time.max(self.context.repository.now());
            warn!("the ledger's first records expire from {time:.0} on; check the age");
        }
        Ok(())
    }
}

fn date_of(time_ms: u64) -> Date {
    Offset::UTC.to_datetime(timestamp(time_ms)).date()
}
