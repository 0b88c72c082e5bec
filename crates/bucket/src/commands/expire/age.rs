//! Keeps the log of the ages that people have set, by which [`rules`] finds the age in force.
//!
//! Each state of a change is a marker, `inventory/age-TIME-DAYS-STATE-OWNER`. Such markers are
//! stored twice, are never removed, and are part of a copy. A restored chain continues the log of
//! its ancestors. A marker needs no key, because no age applies that is shorter than the settings'.

use crate::{
    BackupError,
    clock::timestamp,
    format::{Directory, manifest::owner_tag},
    inventory::Inventory,
    repository::Repository,
    stores::computed_ms,
};
use cretoai_archive_rules::{
    age as rules,
    age::{Change, Decision, Observation, Request, State},
};
use cretoai_control::archiver::Cutoff;
use jiff::{SignedDuration, Timestamp};
use object_store::path::Path;
use std::collections::BTreeSet;

/// In an archive without a log, an age that was last in use before this may have been removed.
pub const RECENT_USE: SignedDuration = SignedDuration::from_hours(7 * 24);

const PREFIX: &str = "age-";
const NO_AGE: &str = "none";
const STATES: [(State, &str); 3] =
    [(State::Set, "set"), (State::Unconfirmed, "unconfirmed"), (State::Confirmed, "confirmed")];
const DAY_SECONDS: u64 = 86_400;

/// The result of [`AgeLog::review`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Review {
    /// The age in force, and the state of the requested one.
    pub decision: Decision,
    /// The time of the oldest record that has not expired, in Unix milliseconds.
    pub oldest_ms: Option<u64>,
    /// The time of the review, in Unix milliseconds.
    pub time_ms: u64,
}

/// Reviews the age repeatedly, and downloads the oldest object only when that has changed.
#[derive(Debug, Default)]
pub struct AgeLog {
    /// The object with the oldest record, its first sequence in the ledger, and that record's time.
    oldest: Option<(Path, u64, u64)>,
}

impl AgeLog {
    /// Logs the request of `cluster`, and returns the age in force.
    ///
    /// An archive of release 0.9 has no log. Its age is the longer one of its cutoff's and of
    /// `running_days`, with which its last archiver has run. An old cutoff alone sets none, because
    /// the age may have been removed since.
    ///
    /// With `awaits_history`, an earlier destination is yet to be copied.
    ///
    /// # Errors
    /// [`BackupError::Bucket`].
    pub async fn review(
        &mut self,
        repository: &Repository,
        inventory: &Inventory,
        cluster: &str,
        request: Request,
        running_days: Option<u64>,
        awaits_history: bool,
    ) -> Result<Review, BackupError> {
        let tag = owner_tag(cluster);
        let cutoff = inventory.cutoff();
        let mut log = log(inventory, &tag);
        let mut new_entries = Vec::new();
        if log.is_empty() {
            let now = repository.now();
            let current = cutoff.filter(|cutoff| {
                let is_outdated = running_days.is_none() && !is_recent(cutoff, now);
                !crate::guard!(AgeNeedsRecentCutoff, is_outdated)
            });
            let cutoff_days = current.map(|cutoff| cutoff.max_age_seconds / DAY_SECONDS);
            let days = cutoff_days.max(running_days);
            if days.is_some() {
                log.push(Change { time_ms: 0, days, state: State::Confirmed });
                new_entries.extend(&log);
            }
        }

        let oldest_ms = match request.days {
            Some(_) => self.oldest_ms(inventory).await?,
            None => None,
        };
        let may_lack_older = awaits_history || starts_with_open_hole(inventory);
        let observation = Observation {
            log: &log,
            oldest_ms: oldest_ms.filter(|_| crate::guard!(AgeNeedsConfirmation)),
            may_lack_older: crate::guard!(AgeWaitsForHistory, may_lack_older),
            has_cutoff: cutoff.is_some(),
            now_ms: repository.now().as_millisecond().max(0).unsigned_abs(),
        };
        let decision = rules::decide(request, observation);

        // A ledger that has never had an age needs no log.
        let needs_log = !log.is_empty() || request.days.is_some();
        if needs_log && !decision.is_deferred() {
            new_entries.push(decision.change);
        }
        new_entries.dedup();
        for change in new_entries {
            let name = marker(change, &tag);
            if inventory.markers().first().is_none_or(|own| !own.contains(&name)) {
                repository.dir().mark_twice(Directory::Inventory, &name).await?;
            }
        }
        Ok(Review { decision, oldest_ms, time_ms: observation.now_ms })
    }

    /// Returns the time of the oldest record that has not expired, and that can be read.
    async fn oldest_ms(&mut self, inventory: &Inventory) -> Result<Option<u64>, BackupError> {
        for span in inventory.spans.iter().filter(|span| span.fault.is_none()) {
            let objects = match span.load().await {
                Err(error) if error.is_unreadable() => continue,
                objects => objects?,
            };
            for object in objects {
                let Some(path) = object.path() else { continue };
                if let Some((cached_path, first, time_ms)) = &self.oldest
                    && (cached_path, *first) == (&path, object.first)
                {
                    return Ok(Some(*time_ms));
                }

                let (time_ms, _) = match object.times().await {
                    Err(error) if error.is_unreadable() => continue,
                    times => times?,
                };
                self.oldest = Some((path, object.first, time_ms));
                return Ok(Some(time_ms));
            }
        }
        Ok(None)
    }
}

/// Copies the log of a chain to the destination that takes the place of its archive. `target` is
/// the inventory of `repository`.
pub(crate) async fn copy_log(
    source: &Inventory,
    target: &Inventory,
    repository: &Repository,
) -> Result<(), BackupError> {
    let markers = source.markers().first().into_iter().flatten();
    for name in markers.filter(|name| parse(name).is_some()) {
        if target.markers().first().is_none_or(|own| !own.contains(name)) {
            repository.dir().mark_twice(Directory::Inventory, name).await?;
        }
    }
    Ok(())
}

fn is_recent(cutoff: &Cutoff, now: Timestamp) -> bool {
    now.duration_since(timestamp(computed_ms(cutoff))) <= RECENT_USE
}

/// Returns true if a hole that nobody has accepted precedes the oldest record that can be read.
fn starts_with_open_hole(inventory: &Inventory) -> bool {
    let mut unreadable = inventory.spans.iter().take_while(|span| span.fault.is_some());
    unreadable.any(|span| !span.is_accepted)
}

/// Returns the log of the ledger, oldest chain first.
fn log(inventory: &Inventory, tag: &str) -> Vec<Change> {
    let Some((own, ancestors)) = inventory.markers().split_first() else { return Vec::new() };
    let mut log = Vec::new();
    for markers in ancestors.iter().rev() {
        // A restore may give the cluster another name, and so another tag.
        let same_owner = changes(markers, Some(tag));
        log.extend(if same_owner.is_empty() { changes(markers, None) } else { same_owner });
    }
    log.extend(changes(own, Some(tag)));
    log
}

/// Returns the changes in one directory in their order, each in its latest state. Without a `tag`,
/// those of all owners count.
fn changes(markers: &BTreeSet<String>, tag: Option<&str>) -> Vec<Change> {
    let parsed = markers.iter().filter_map(|name| parse(name));
    let own = parsed.filter(|(_, owner)| tag.is_none_or(|tag| tag == *owner));

    let sorted = Vec::from_iter(BTreeSet::from_iter(own.map(|(change, _)| change)));
    let states = sorted.chunk_by(|one, next| (one.time_ms, one.days) == (next.time_ms, next.days));
    states.filter_map(|states| states.last().copied()).collect()
}

/// Returns the name of the marker for a change by the owner with this `tag`.
fn marker(change: Change, tag: &str) -> String {
    let days = change.days.map_or_else(|| NO_AGE.to_owned(), |days| days.to_string());
    let (_, state) = STATES[change.state as usize];
    format!("{PREFIX}{}-{days}-{state}-{tag}", change.time_ms)
}

/// Returns the change that a marker names, and the tag of its owner.
fn parse(name: &str) -> Option<(Change, &str)> {
    let [time_ms, days, state, tag] = Vec::from_iter(name.strip_prefix(PREFIX)?.split('-'))[..]
    else {
        return None;
    };
    let days = if days == NO_AGE { None } else { Some(days.parse().ok()?) };
    let (state, _) = STATES.into_iter().find(|(_, text)| *text == state)?;
    Some((Change { time_ms: time_ms.parse().ok()?, days, state }, tag))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn log_has_each_change_of_its_owner_once_in_its_latest_state() {
        let set = Change { time_ms: 900, days: Some(36), state: State::Set };
        let confirmed = Change { state: State::Confirmed, ..set };
        let removed = Change { time_ms: 1000, days: None, state: State::Set };
        let mut markers = BTreeSet::from(["from-1-own".to_owned(), "age-of-a-person".to_owned()]);
        markers.extend([set, confirmed, removed].map(|change| marker(change, "own")));
        markers.insert(marker(Change { time_ms: 5, ..set }, "other"));

        assert_eq!(changes(&markers, Some("own")), [confirmed, removed]);
        assert_eq!(changes(&markers, None).len(), 3);
    }
}
