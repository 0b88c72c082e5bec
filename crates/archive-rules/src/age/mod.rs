//! Decides which age is in force, so that a mistyped one deletes nothing.
//!
//! The bucket keeps a log of the ages that people have set. The *horizon* of a [`Change`] is its
//! time minus its age: the records before that were already too old when the age was set.
//!
//! 1. No age, or one that is no shorter than the age in force, takes effect at once.
//! 2. So does any other age, if the bucket has no record before its horizon.
//! 3. If it has one, the earlier age stays in force until a person confirms the new one. The need
//!    for that is logged, so it does not end when the earlier age removes those records.
//! 4. A confirmation names the time before which the age gives up records now, to within a week.
//!    One that is meant for another age, or is left in a manifest, thus covers no mistake.
//! 5. A ledger's first expiry is announced [`NOTICE_MS`] ahead. Unless the age was confirmed, the
//!    expiry waits until that notice has passed, or the age itself if that is shorter.
//! 6. While older records may yet arrive, as from an earlier destination, rule 2 admits no new age.
//!    It is deferred: the earlier one stays in force, and nothing is logged until they are there.
//!
//! For example, a ledger of 61 days has the age 365, and gets 36. That would give up 25 days of
//! records, so 365 stays in force. Had the ledger been 20 days old, 36 would take effect, and its
//! first expiry would be announced from day 29 on.

const DAY_MS: u64 = 86_400_000;
/// The time for which a ledger's first expiry is announced.
pub const NOTICE_MS: u64 = 7 * DAY_MS;
/// A confirmation may be this far off, because a commit takes time to reach the cluster.
const CONFIRMATION_TOLERANCE_MS: u64 = 7 * DAY_MS;

/// What the log says about a change. A later state of one change is the greater one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum State {
    /// It has given up no record that the bucket had so far.
    Set,
    /// It would give up stored records.
    Unconfirmed,
    /// A person has confirmed it, or an age that is no longer.
    Confirmed,
}

/// An entry of the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Change {
    /// The time at which an archiver first had this age, in Unix milliseconds.
    pub time_ms: u64,
    /// The age, or `None` if it was removed.
    pub days: Option<u64>,
    /// Its state.
    pub state: State,
}

impl Change {
    /// Returns the time before which records were too old when this age was set.
    fn horizon_ms(self) -> u64 {
        self.days.map_or(0, |days| self.time_ms.saturating_sub(days.saturating_mul(DAY_MS)))
    }

    /// Whether it keeps all that `earlier` does (rule 1).
    fn keeps_all_of(self, earlier: Option<Self>) -> bool {
        let earlier_days = earlier.and_then(|earlier| earlier.days);
        self.days.is_none_or(|days| earlier_days.is_some_and(|earlier| days >= earlier))
    }

    /// Whether it replaces `earlier` (rules 1 to 3).
    fn takes_effect(self, earlier: Option<Self>, oldest_ms: Option<u64>) -> bool {
        self.keeps_all_of(earlier)
            || match self.state {
                State::Set => oldest_ms.is_none_or(|oldest_ms| oldest_ms >= self.horizon_ms()),
                State::Unconfirmed => false,
                State::Confirmed => true,
            }
    }
}

/// The settings of an archiver.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Request {
    /// The age that a person has set.
    pub days: Option<u64>,
    /// The time before which that person gives up the stored records, in Unix milliseconds.
    pub confirmed_before_ms: Option<u64>,
}

impl Request {
    /// Returns the time before which the age gives up records at `now_ms`.
    #[must_use]
    pub fn expires_before_ms(self, now_ms: u64) -> Option<u64> {
        self.days.map(|days| now_ms.saturating_sub(days.saturating_mul(DAY_MS)))
    }

    /// Whether the confirmation is one of this age (rule 4).
    fn is_confirmed(self, now_ms: u64) -> bool {
        let times = self.confirmed_before_ms.zip(self.expires_before_ms(now_ms));
        times.is_some_and(|(named, actual)| named.abs_diff(actual) <= CONFIRMATION_TOLERANCE_MS)
    }
}

/// What the bucket shows.
#[derive(Clone, Copy, Debug)]
pub struct Observation<'a> {
    /// The log in its order, with the latest state of each change.
    pub log: &'a [Change],
    /// The time of the oldest record that has not expired, if there is one.
    pub oldest_ms: Option<u64>,
    /// Whether the ledger may have older records than that one, which the bucket lacks so far.
    pub may_lack_older: bool,
    /// Whether records have expired before.
    pub has_cutoff: bool,
    /// The present time.
    pub now_ms: u64,
}

/// The result of [`decide`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Decision {
    /// The entry that the log must have for the request, unless that is deferred.
    pub change: Change,
    /// The age by which records expire.
    pub days_in_force: Option<u64>,
    /// The time at which the first records expire, if none has yet (rule 5).
    pub first_expiry_ms: Option<u64>,
    /// The time before which nothing may expire (rule 5).
    pub not_before_ms: u64,
}

impl Decision {
    /// Whether the requested age waits for a confirmation.
    #[must_use]
    pub fn needs_confirmation(&self) -> bool {
        self.days_in_force != self.change.days
    }

    /// Whether that wait may also end with the arrival of the older records (rule 6).
    #[must_use]
    pub fn is_deferred(&self) -> bool {
        self.needs_confirmation() && self.change.state == State::Set
    }
}

/// Applies the rules.
#[must_use]
pub fn decide(request: Request, observation: Observation<'_>) -> Decision {
    let Observation { log, oldest_ms, may_lack_older, has_cutoff, now_ms } = observation;
    let (before, logged) = match log.split_last() {
        Some((last, before)) if last.days == request.days => (before, Some(*last)),
        _ => (log, None),
    };
    let earlier = before.iter().fold(None, |earlier, change| {
        if change.takes_effect(earlier, oldest_ms) { Some(*change) } else { earlier }
    });

    // The log keeps its order even if the clock goes back.
    let time_ms = log.last().map_or(now_ms, |last| now_ms.max(last.time_ms.saturating_add(1)));
    let mut change = logged.unwrap_or(Change { time_ms, days: request.days, state: State::Set });

    let extends_confirmed = change.keeps_all_of(earlier)
        && earlier.is_some_and(|earlier| earlier.state == State::Confirmed);
    if request.is_confirmed(now_ms) || extends_confirmed {
        change.state = State::Confirmed;
    }

    let mut in_force = Some(change);
    if !change.takes_effect(earlier, oldest_ms) {
        change.state = State::Unconfirmed;
        in_force = earlier;
    } else if may_lack_older && logged.is_none() && !change.takes_effect(earlier, Some(0)) {
        // The records that the bucket lacks may have any age.
        in_force = earlier;
    }

    let days_in_force = in_force.and_then(|in_force| in_force.days);
    let age_ms = days_in_force.filter(|_| !has_cutoff).map(|days| days.saturating_mul(DAY_MS));
    let not_before_ms = match in_force.zip(age_ms) {
        // A time in the future is from a wrong clock, and must not stop expiry until then.
        Some((Change { time_ms, state: State::Set, .. }, age_ms)) if time_ms <= now_ms => {
            time_ms.saturating_add(NOTICE_MS.min(age_ms))
        }
        _ => 0,
    };
    let first_expiry_ms = oldest_ms
        .zip(age_ms)
        .map(|(oldest_ms, age_ms)| oldest_ms.saturating_add(age_ms).max(not_before_ms));
    Decision { change, days_in_force, first_expiry_ms, not_before_ms }
}

#[cfg(test)]
mod tests;
