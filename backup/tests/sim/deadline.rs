//! Runs in which a quiet ledger lives far beyond its age, day by day (invariant 7).
//!
//! The other runs show that no record goes too early. These show that none stays too long, unless
//! the archiver's status says so. Each seed adds one incident that keeps records, or expires many.

use crate::{
    contents::Contents,
    programs::CLUSTER,
    scenario::{INVENTORY, ROUND, Simulation},
    violation::{Actor, Cause, Invariant},
    world::{DAY, TRASH_DELAY, World},
};
use cretoai_archive_rules::status::{AGE_UNCONFIRMED, EXPIRY_OVERDUE};
use cretoai_backup::archiver::AgeSettings;
use cretoai_bucket::{
    commands::{expire::epoch_ends, holds::note_annotated_holds},
    replay::forks::{LATEST, resolve},
};
use std::{collections::BTreeSet, time::Duration};

/// The age with which such a run starts.
pub const AGE: Duration = Duration::from_hours(4 * 24);
/// The age that [`Incident::LoweredAge`] starts with instead.
const LONG_AGE_DAYS: u32 = 45;
/// The ledger is so young when that age is lowered that nothing has expired yet.
const YOUNG_DAYS: u32 = 12;
/// What the manual's sum adds to the age, the backups and the delay of the trash.
const SLACK_DAYS: u32 = 4;
/// An incident lasts so long that records become overdue.
const INCIDENT_DAYS: u32 = 18;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Incident {
    None,
    /// The archiver's age is withheld for a day of this hold.
    Hold,
    /// The archiver is not told of this hold, and so keeps its age.
    AnnotatedHold,
    RefusedDeletes,
    LoweredAge,
}

impl World {
    /// Returns the records in any object, increment or entry of the trash.
    fn stored_records(&self) -> BTreeSet<u64> {
        let objects = self.buckets[self.destination].listed("");
        let ranges = objects.filter_map(|(_, object)| match &object.contents {
            Contents::Trashed(records) => Some(records),
            contents => contents.records(),
        });
        ranges.cloned().flatten().collect()
    }

    fn oldest_stored_ms(&self) -> u64 {
        let oldest = self.stored_records().first().and_then(|first| self.ledger.get(*first));
        oldest.map_or(self.now_ms(), |entry| entry.record.proposal.time_ms)
    }

    fn oldest_stored_age(&self) -> Duration {
        Duration::from_millis(self.now_ms() - self.oldest_stored_ms())
    }
}

impl Simulation {
    pub async fn outlive_the_age(&mut self, seed: u64) {
        use Incident::{AnnotatedHold, Hold, LoweredAge, RefusedDeletes};
        let incidents = [Incident::None, Hold, AnnotatedHold, RefusedDeletes, LoweredAge];
        let incident = incidents[seed as usize % incidents.len()];
        // A backup can add to its last object only while a node has that object's records.
        let node_retention = self.rng.pick(&[12, 1000, 1000]);
        self.shared.with(|world| {
            world.log(format_args!("the incident is {incident:?}"));
            (world.node_retention, world.ledger.has_epochs) = (node_retention, true);
            world.max_age = Some(if incident == LoweredAge { LONG_AGE_DAYS * DAY } else { AGE });
        });
        // A new ledger's age needs no confirmation.
        let max_age_days = self.shared.lock().max_age_days();
        self.age_settings = Some(AgeSettings { max_age_days, ..AgeSettings::default() });

        let days = if incident == LoweredAge { YOUNG_DAYS } else { self.rng.pick(&[20, 24]) };
        for day in 1..=days {
            self.live_a_day().await;
            self.judge_announcement(day);
            self.judge_latest_day();
            if self.stops() {
                return;
            }
        }
        match incident {
            Incident::None => {}
            Hold | AnnotatedHold => self.live_under_hold(incident).await,
            RefusedDeletes => self.live_without_deletes().await,
            LoweredAge => self.lower_age().await,
        }
        if incident != Incident::None {
            for _ in 0..self.latest_day().as_secs() / DAY.as_secs() {
                self.live_a_day().await;
            }
            self.judge_latest_day();
        }
        self.judge_epoch_ends().await;
        self.stops();
    }

    /// Lets a day pass, with new records, the archiver's work and the scheduled backup.
    pub async fn archive_for_a_day(&mut self) {
        self.skip(DAY).await;
        self.supervise();
        self.write();
        self.scheduler.run_for(ROUND).await;
        if self.config.has_schedule {
            let backup = self.back_up(0, &self.normal());
            drop(self.finish(backup).await);
        }
        self.scheduler.run_for(ROUND).await;
        self.reconcile();
    }

    async fn live_a_day(&mut self) {
        let before_ms = self.shared.lock().oldest_stored_ms();
        self.archive_for_a_day().await;
        // A scheduled backup may have deleted a record since the archiver has looked.
        let Some(reported) = self.archivers[0].archiver.oldest_record() else { return };
        let truth = before_ms..=self.shared.lock().oldest_stored_ms();
        let is_true = reported.time.as_millisecond().unsigned_abs() <= *truth.end()
            && (reported.time + 2 * DAY).as_millisecond().unsigned_abs() >= *truth.start();
        self.require(is_true, Cause::WrongRecords, &format!("{reported:?} is not in {truth:?}"));
    }

    /// Returns the age by which every record is gone, as the manual sums it up.
    fn latest_day(&self) -> Duration {
        let backups = if self.config.has_schedule { self.config.keep as u32 } else { 1 };
        AGE + backups * DAY + TRASH_DELAY + SLACK_DAYS * DAY
    }

    fn require(&self, holds: bool, cause: Cause, detail: &str) {
        if !holds {
            self.shared.lock().violate((Invariant::Deadline, Actor::Archiver, cause), detail);
        }
    }

    pub fn problems(&self) -> Vec<&'static str> {
        self.archivers[0].archiver.status_and_problems().1
    }

    fn kept_by(&self) -> Option<&'static str> {
        self.archivers[0].archiver.oldest_record()?.kept_by
    }

    fn judge_latest_day(&self) {
        let (age, max_age) = self.shared.with(|it| (it.oldest_stored_age(), it.max_age.unwrap()));
        let detail = format!("a record is {} days old", age.as_secs() / DAY.as_secs());
        self.require(age <= self.latest_day() + max_age - AGE, Cause::TooLate, &detail);
        let (problems, kept_by) = (self.problems(), self.kept_by());
        let is_quiet = problems.is_empty() && kept_by.is_none();
        self.require(is_quiet, Cause::FalseAlarm, &format!("{problems:?}, {kept_by:?}"));
    }

    /// The first expiry is announced for the last week within the age, and no longer than it takes.
    fn judge_announcement(&self, day: u32) {
        let max_age = self.shared.lock().max_age.unwrap();
        let age = (day - 1) * DAY;
        let is_announced = self.archivers[0].archiver.first_expiry().is_some();
        let detail = format!("on day {day}, the first expiry is announced: {is_announced}");
        if age + 7 * DAY < max_age || age > max_age + SLACK_DAYS * DAY {
            self.require(!is_announced, Cause::FalseAlarm, &detail);
        } else if age <= max_age {
            self.require(is_announced, Cause::NotReported, &detail);
        }
    }

    pub fn restart_with(&mut self, settings: AgeSettings) {
        self.stop_services();
        self.age_settings = Some(settings);
    }

    async fn live_under_hold(&mut self, incident: Incident) {
        let settings = self.age_settings.unwrap();
        if incident == Incident::Hold {
            self.set_hold(true).await;
            self.restart_with(AgeSettings { is_paused: true, ..AgeSettings::default() });
            self.live_a_day().await;
            self.restart_with(settings);
        } else {
            self.annotate(true).await;
        }
        let held = self.shared.lock().stored_records();
        for _ in 0..INCIDENT_DAYS {
            self.live_a_day().await;
        }
        let stored = self.shared.lock().stored_records();
        if let Some(lost) = held.difference(&stored).next() {
            let kind = (Invariant::LastCopy, Actor::Trash, Cause::Held);
            self.shared.lock().violate(kind, format_args!("record {lost} is deleted"));
        }
        let kept_by = self.kept_by();
        self.require(kept_by == Some("hold"), Cause::NotReported, &format!("{kept_by:?}"));
        self.require(!self.problems().contains(&EXPIRY_OVERDUE), Cause::FalseAlarm, "a hold");
        self.annotate(false).await;
        self.set_hold(false).await;
    }

    /// Notes or ends a hold annotation of another cluster, whose markers the archiver leaves alone.
    async fn annotate(&mut self, holds: bool) {
        let command = (Actor::Repair, "note the hold annotations");
        let job = self.job(command, &self.normal(), async move |_, repository| {
            let ids = Vec::from_iter(holds.then_some(resolve(&repository, LATEST).await?));
            Ok(note_annotated_holds(&repository, &format!("not-{CLUSTER}"), &ids, true).await?)
        });
        self.finish(job).await.unwrap();
    }

    async fn live_without_deletes(&mut self) {
        self.shared.lock().armed.refuses_deletes = true;
        for _ in 0..INCIDENT_DAYS {
            self.live_a_day().await;
        }
        self.scheduler.run_for(INVENTORY).await;
        let problems = self.problems();
        let is_named = problems.contains(&EXPIRY_OVERDUE);
        self.require(is_named, Cause::NotReported, &format!("the problems are {problems:?}"));
        self.shared.lock().armed.refuses_deletes = false;
    }

    /// Lowers the age by mistake, so the checker goes on protecting the records. Then the
    /// administrator wants that age after all, and confirms it as the status says.
    async fn lower_age(&mut self) {
        let max_age_days = Some(AGE.as_secs() / DAY.as_secs());
        self.restart_with(AgeSettings { max_age_days, ..AgeSettings::default() });
        for _ in 0..INCIDENT_DAYS {
            self.live_a_day().await;
            let problems = self.problems();
            self.require(
                problems == [AGE_UNCONFIRMED],
                Cause::NotReported,
                &format!("{problems:?}"),
            );
        }
        let kept_by = self.kept_by();
        self.require(
            kept_by == Some("unconfirmedAge"),
            Cause::NotReported,
            &format!("{kept_by:?}"),
        );

        let message = self.archivers[0].archiver.status().error.unwrap_or_default();
        let date = message.split_once("--confirm-expiry-before ").map(|(_, rest)| &rest[..10]);
        let confirmed_before = date.map(|date| date.parse().unwrap());
        self.shared.lock().max_age = Some(AGE);
        self.restart_with(AgeSettings { max_age_days, confirmed_before, is_paused: false });
    }

    /// The record that ends an epoch dates it, so its header must outlive it.
    async fn judge_epoch_ends(&mut self) {
        let (lineage, stored) =
            self.shared.with(|it| (it.ledger.lineage(it.ledger.end()), it.stored_records()));
        let ends = Vec::from_iter(lineage.epoch_ends().iter().map(|(_, end)| end.sequence.0));
        let job =
            self.job((Actor::Check, "read epoch ends"), &self.normal(), async move |_, it| {
                Ok(epoch_ends::kept(&it, &lineage).await?)
            });
        let kept = self.finish(job).await.unwrap();
        let is_kept = |end: &u64| kept.iter().any(|header| header.proposal.sequence.0 == *end);
        if let Some(end) = ends.iter().find(|end| !stored.contains(end) && !is_kept(end)) {
            let kind = (Invariant::LastCopy, Actor::Expiry, Cause::UndatedEpoch);
            self.shared.lock().violate(kind, format_args!("the header of record {end} is gone"));
        }
    }
}
