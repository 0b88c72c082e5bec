//! Runs in which the age changes between a cutoff and the deletes that follow from it.
//!
//! A cutoff may then cover records that the administrator wants to keep, so only the trash is
//! judged. After a withdrawal and a repair, every record within the present age must be readable.

use crate::{
    programs::CLUSTER,
    scenario::{ROUND, Simulation},
    violation::Actor,
    world::{DAY, TRASH_DELAY, World},
};
use cretoai_archive_rules::status::AGE_UNCONFIRMED;
use cretoai_backup::archiver::AgeSettings;
use jiff::{Timestamp, tz::Offset};
use std::time::Duration;

/// Starts the line of a trace that says that the settings alone have saved a record.
pub const SAVED: &str = "after the delay, only the trash has the wanted record";

impl World {
    /// Returns the age that the administrator wants, with a confirmation by the programs' clock.
    pub fn confirmed_age(&self) -> AgeSettings {
        let now = Timestamp::from_millisecond(self.now_ms().cast_signed() + self.clock_offset_ms);
        let age = Duration::from_hours(24 * self.max_age_days().unwrap_or(0));
        let before = (now.unwrap() - age).max(Timestamp::UNIX_EPOCH);
        let confirmed_before = Some(Offset::UTC.to_datetime(before).date());
        AgeSettings { max_age_days: self.max_age_days(), confirmed_before, is_paused: false }
    }

    /// Changes the age. What the old one has rightly deleted stays given up.
    fn set_max_age(&mut self, max_age: Option<Duration>) {
        let bucket = &self.buckets[self.destination];
        let intact = bucket.intact_records(self.ledger.end());
        let gone = Vec::from_iter((1..=self.ledger.end()).filter(|sequence| {
            self.is_expired(*sequence)
                && !intact[*sequence as usize]
                && !bucket.is_in_trash(*sequence)
        }));
        self.given_up.extend(gone);
        self.max_age = max_age;
        self.log(format_args!("  records expire after {max_age:?}"));
    }

    fn log_saved_record(&mut self) {
        let bucket = &self.buckets[self.destination];
        let intact = bucket.intact_records(self.ledger.end());
        let saved = (1..=self.ledger.end()).find(|sequence| {
            !self.is_expired(*sequence)
                && !intact[*sequence as usize]
                && bucket.is_in_trash(*sequence)
        });
        saved.into_iter().for_each(|sequence| self.log(format_args!("{SAVED} {sequence}")));
    }
}

impl Simulation {
    /// Confirms the wanted age again if an archiver asks for that, as after a long outage.
    pub fn confirm_age(&mut self) {
        let mut problems = self.archivers.iter().flat_map(|it| it.archiver.status_and_problems().1);
        if self.age_settings.is_none() && problems.any(|problem| problem == AGE_UNCONFIRMED) {
            self.stop_services();
            self.start_archiver(&self.normal());
        }
    }

    /// Lets enough days pass for a cutoff, and for its objects to reach the trash.
    pub async fn let_records_expire(&mut self) {
        for _ in 0..self.rng.range(2, 4) {
            self.skip(2 * DAY).await;
            self.supervise();
            self.write();
            self.scheduler.run_for(ROUND).await;
            if self.config.has_schedule {
                self.back_up(0, &self.normal());
            }
        }
    }

    /// Sets another age, or withholds it as the operator does under a hold.
    pub async fn change_age(&mut self) {
        self.let_records_expire().await;
        // A program that has started with the old age may finish with it.
        self.shared.with(|world| {
            world.programs.iter_mut().for_each(|program| program.trigger = None);
            world.thaw(Duration::ZERO);
        });
        if !self.is_steady().await {
            return;
        }
        self.stop_services();
        let days = self.rng.pick(&[None, Some(4), Some(4), Some(30), Some(1000)]);
        self.shared.lock().set_max_age(days.map(|days| days * DAY));
        self.supervise();
        if self.rng.percent(25) {
            self.withdraw_cutoff().await;
            self.run_repair();
        }
    }

    async fn withdraw_cutoff(&mut self) {
        let command = (Actor::Repair, "withdraw-cutoff");
        let job = self.job(command, &self.normal(), async |_, repository| {
            Ok(cretoai_bucket::commands::expire::withdrawal::withdraw_cutoff(&repository, CLUSTER)
                .await?)
        });
        // It fails if there is nothing to bring back.
        drop(self.finish(job).await);
    }

    /// Empties the trash with the present age, and then takes back what is left.
    pub async fn end_expiry(&mut self) {
        self.skip(TRASH_DELAY + DAY).await;
        let prune = self.prune(1, &self.normal());
        drop(self.finish(prune).await);
        self.shared.lock().log_saved_record();
        self.withdraw_cutoff().await;
    }
}
