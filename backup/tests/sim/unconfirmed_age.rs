//! Runs in which a short age is set by mistake, while the bucket has no log of ages.
//!
//! Nobody confirms that age, so the cutoff must stay where it is, and the status must say why.

use crate::{
    bucket::Bucket,
    contents::split,
    deadline::AGE,
    programs::CLUSTER,
    scenario::{INVENTORY, Simulation},
    violation::{Actor, Cause, Invariant},
    world::DAY,
};
use cretoai_archive_rules::status::AGE_UNCONFIRMED;
use cretoai_backup::archiver::AgeSettings;

/// The days within which a new archive stores its first cutoff, if [`AGE`] is in force.
const FIRST_CUTOFF_DAYS: u32 = 12;
/// The days without an age. A cutoff shows the age in force only for a week.
const DAYS_WITHOUT_AGE: u32 = 14;

impl Simulation {
    /// The new destination has only young records and no log of ages. A cutoff there would also
    /// cover the history, and the earlier destination could be retired without it.
    pub async fn lower_age_during_a_move(&mut self) {
        // The new destination gets no old record from a node.
        self.shared.lock().node_retention = 1;
        self.archive_for_days(FIRST_CUTOFF_DAYS).await;

        self.restart_with_unconfirmed_age();
        self.shared.with(|world| {
            let new = world.move_to(Bucket::default());
            world.armed.unreachable = world.earlier;
            world.log(format_args!("bucket {new} is the destination, and the earlier one is down"));
        });
        self.archive_for_days(FIRST_CUTOFF_DAYS).await;
        self.judge_unconfirmed_age(0).await;

        self.shared.with(|world| {
            world.armed.unreachable = None;
            world.log("the earlier destination is back");
        });
        // This outlasts the backoff of the copy.
        self.scheduler.run_for(INVENTORY).await;
        self.archive_for_days(2).await;
        self.judge_unconfirmed_age(0).await;

        let status = self.archivers[0].archiver.status();
        let mut world = self.shared.lock();
        if world.earlier.is_some() {
            let kind = (Invariant::Heals, Actor::Copy, Cause::KeepsFailing);
            world.violate(kind, format_args!("the history has not arrived: {status:?}"));
        }
    }

    /// The old cutoff still names the age, which would give up all records that were kept since.
    pub async fn set_age_again_with_the_upgrade(&mut self) {
        self.archive_for_days(FIRST_CUTOFF_DAYS).await;

        // The checker keeps the age, because pruning goes on removing what the old cutoff covers.
        self.restart_with(AgeSettings::default());
        let expired = self.read_cutoff().await;
        self.archive_for_days(DAYS_WITHOUT_AGE).await;

        self.restart_with_unconfirmed_age();
        self.shared.with(|world| {
            world.log("the bucket is of release 0.9, which keeps no log of ages");
            let destination = world.destination;
            world.buckets[destination].objects.retain(|path, _| {
                let (_, directory, name) = split(path);
                directory != "inventory" || !name.trim_start_matches("copy-").starts_with("age-")
            });
        });
        // The first expiry ends the stored wait, and so counts from before the age was removed.
        self.archive_for_days(5).await;
        self.judge_unconfirmed_age(expired).await;
    }

    /// Judges that the destination's cutoff gives up no record after `expired`.
    pub async fn judge_cutoff(&mut self, actor: Actor, expired: u64) {
        let cutoff = self.read_cutoff().await;
        if cutoff > expired {
            let detail = format!("records {} to {cutoff} count as expired", expired + 1);
            self.shared.lock().violate((Invariant::LastCopy, actor, Cause::UnaskedCutoff), detail);
        }
    }

    /// Returns the last record that the destination's cutoff gives up, or 0.
    async fn read_cutoff(&mut self) -> u64 {
        let command = (Actor::Check, "read the cutoff");
        let job = self.job(command, &self.normal(), async |_, repository| {
            Ok(repository.cutoffs().newest(CLUSTER).await?)
        });
        self.finish(job).await.unwrap().map_or(0, |cutoff| cutoff.sequence)
    }

    async fn archive_for_days(&mut self, days: u32) {
        for _ in 0..days {
            self.archive_for_a_day().await;
        }
    }

    fn restart_with_unconfirmed_age(&mut self) {
        let max_age_days = Some(AGE.as_secs() / DAY.as_secs());
        self.restart_with(AgeSettings { max_age_days, ..AgeSettings::default() });
    }

    /// Judges that no record after `expired` has expired, and that the status names the age.
    async fn judge_unconfirmed_age(&mut self, expired: u64) {
        self.judge_cutoff(Actor::Expiry, expired).await;

        let problems = self.problems();
        if !problems.contains(&AGE_UNCONFIRMED) {
            let kind = (Invariant::Deadline, Actor::Archiver, Cause::NotReported);
            self.shared.lock().violate(kind, format_args!("the problems are {problems:?}"));
        }
    }
}
