//! A ledger whose archiver is restarted with one age after another. All times are in days.

use super::*;
use alloc::vec::Vec;

/// The day of the ledger's first record.
const START: u64 = 10_000;

#[derive(Default)]
struct Ledger {
    log: Vec<Change>,
    /// The day of the oldest record that has not expired, counted from [`START`].
    oldest: u64,
    may_lack_older: bool,
}

const fn time_ms(day: u64) -> u64 {
    (START + day) * DAY_MS
}

impl Ledger {
    fn decide(&mut self, day: u64, days: Option<u64>, confirmed_before: Option<u64>) -> Decision {
        let request = Request { days, confirmed_before_ms: confirmed_before.map(time_ms) };
        let observation = Observation {
            log: &self.log,
            oldest_ms: Some(time_ms(self.oldest)),
            may_lack_older: self.may_lack_older,
            has_cutoff: self.oldest > 0,
            now_ms: time_ms(day),
        };
        let decision = decide(request, observation);

        if !decision.is_deferred() {
            self.log.pop_if(|last| last.time_ms == decision.change.time_ms);
            self.log.push(decision.change);
        }
        decision
    }

    /// Sets an age without a confirmation, and returns the age in force.
    fn set(&mut self, day: u64, days: u64) -> Option<u64> {
        self.decide(day, Some(days), None).days_in_force
    }
}

#[test]
fn shorter_age_is_in_force_only_if_it_gives_up_no_stored_record() {
    for (day, in_force) in [(20, 36), (36, 36), (37, 365), (61, 365)] {
        let mut ledger = Ledger::default();
        assert_eq!(ledger.set(0, 365), Some(365));
        assert_eq!(ledger.set(day, 36), Some(in_force), "on day {day}");
        assert_eq!(ledger.set(day + 100, 36), Some(in_force), "100 days after day {day}");
    }
}

#[test]
fn first_age_of_an_old_ledger_expires_nothing_until_it_is_confirmed() {
    let mut ledger = Ledger::default();
    let decision = ledger.decide(400, Some(365), None);
    assert!(decision.needs_confirmation());
    assert_eq!((decision.days_in_force, decision.first_expiry_ms), (None, None));

    assert!(ledger.decide(419, Some(365), Some(35)).needs_confirmation(), "more is at stake now");
    assert!(!ledger.decide(420, Some(365), Some(55)).needs_confirmation());
    assert_eq!(ledger.set(421, 365), Some(365), "the confirmation is no longer needed");
}

#[test]
fn confirmation_must_be_within_a_week_of_what_the_age_gives_up() {
    for (confirmed_before, is_confirmed) in [(17, false), (18, true), (32, true), (33, false)] {
        let decision = Ledger::default().decide(61, Some(36), Some(confirmed_before));
        assert_eq!(decision.needs_confirmation(), !is_confirmed, "before day {confirmed_before}");
    }
}

#[test]
fn confirmation_that_is_left_in_a_manifest_covers_no_later_mistake() {
    let mut ledger = Ledger::default();
    assert_eq!(ledger.decide(400, Some(365), Some(35)).days_in_force, Some(365));
    assert_eq!(ledger.decide(401, Some(36), Some(35)).days_in_force, Some(365));
}

#[test]
fn confirmation_with_the_date_of_its_commit_covers_no_later_mistake() {
    let mut ledger = Ledger::default();
    ledger.set(0, 365);
    assert_eq!(ledger.decide(410, Some(36), Some(400)).days_in_force, Some(365));
}

#[test]
fn age_that_was_set_under_a_clock_far_ahead_can_be_confirmed() {
    let mut ledger = Ledger::default();
    assert_eq!(ledger.set(5000, 36), None);
    assert_eq!(ledger.decide(61, Some(36), Some(25)).days_in_force, Some(36));
}

#[test]
fn unconfirmed_age_stays_so_after_the_earlier_one_has_passed_its_horizon() {
    let mut ledger = Ledger::default();
    ledger.set(0, 365);
    ledger.set(61, 36);
    ledger.oldest = 100;
    assert_eq!(ledger.set(465, 36), Some(365));
}

#[test]
fn correction_or_longer_age_needs_no_confirmation_although_old_records_linger() {
    let mut ledger = Ledger::default();
    ledger.set(0, 30);
    assert_eq!(ledger.set(100, 3), Some(30));
    assert_eq!(ledger.set(101, 30), Some(30));
    assert_eq!(ledger.set(102, 40), Some(40));
    assert_eq!(ledger.set(103, 30), Some(40));
}

#[test]
fn age_that_was_removed_needs_a_confirmation_when_it_returns() {
    let mut ledger = Ledger::default();
    ledger.set(0, 30);
    assert_eq!(ledger.decide(10, None, None).days_in_force, None);
    assert_eq!(ledger.set(100, 30), None);
}

#[test]
fn age_needs_a_confirmation_for_older_records_that_arrive_later() {
    let mut ledger = Ledger { oldest: 90, ..Ledger::default() };
    assert_eq!(ledger.set(100, 36), Some(36));
    ledger.oldest = 0;
    assert_eq!(ledger.set(101, 36), None);
}

#[test]
fn new_age_is_deferred_while_older_records_may_arrive() {
    for (oldest, in_force) in [(0, None), (80, Some(36))] {
        let mut ledger = Ledger { oldest: 90, may_lack_older: true, ..Ledger::default() };
        let decision = ledger.decide(100, Some(36), None);
        assert!(decision.is_deferred() && decision.needs_confirmation());
        assert_eq!(decision.days_in_force, None);

        ledger.oldest = oldest;
        ledger.may_lack_older = false;
        assert_eq!(ledger.set(101, 36), in_force, "with records from day {oldest} on");
    }
}

#[test]
fn age_that_is_in_force_longer_or_confirmed_is_not_deferred() {
    let mut ledger = Ledger { oldest: 90, ..Ledger::default() };
    ledger.set(100, 36);
    ledger.may_lack_older = true;

    assert_eq!(ledger.set(101, 36), Some(36));
    assert_eq!(ledger.set(102, 40), Some(40));
    assert_eq!(ledger.set(103, 30), Some(40));
    assert_eq!(ledger.decide(104, Some(30), Some(74)).days_in_force, Some(30));
}

#[test]
fn change_is_logged_after_the_previous_one_although_the_clock_went_back() {
    let mut ledger = Ledger::default();
    ledger.set(20, 365);
    ledger.set(10, 400);
    assert!(ledger.log.is_sorted() && ledger.log.len() == 2);
}

#[test]
fn first_expiry_comes_a_week_after_the_age_was_set_unless_that_is_shorter_or_confirmed() {
    for (day, days, confirmed_before, first_expiry) in
        [(0, 36, None, 36), (35, 36, None, 42), (35, 36, Some(0), 36), (1, 3, None, 4)]
    {
        let decision = Ledger::default().decide(day, Some(days), confirmed_before);
        assert_eq!(decision.first_expiry_ms, Some(time_ms(first_expiry)), "{days} on day {day}");
        assert!(decision.not_before_ms <= time_ms(first_expiry));
    }

    let decision = Ledger { oldest: 5, ..Ledger::default() }.decide(35, Some(36), None);
    assert_eq!((decision.first_expiry_ms, decision.not_before_ms), (None, 0));
}
