//! Draws an installation and its history from a seed.
//!
//! Each seed enables a random subset of the faults (swarm testing: Groce et al., ISSTA 2012), so
//! that the enabled ones meet each other often.

use crate::{
    ALL_SEEDS,
    checker::Status,
    contents::KEYS,
    deadline,
    faults::Fault,
    ledger::EVENT,
    programs::{RunningArchiver, RunningReader},
    rng::Rng,
    sabotage::hostile_faults,
    scheduler::Scheduler,
    violation::{Actor, Kind, Violation},
    world::{DAY, Shared, TRASH_DELAY, World},
};
use cretoai_backup::archiver::AgeSettings;
use cretoai_bucket::replay::reread::Reread;
use jiff::SignedDuration;
use std::{collections::BTreeMap, time::Duration};
use tokio::{runtime::Builder, task::LocalSet, time::advance};

const STEPS: u64 = 24;
const BRIEF_STEPS: u64 = 6;
/// The share of the seeds beyond CI's that draw [`Fault::ProductionSizes`]. Those that need pages
/// ignore it, which leaves half of all. CI's few seeds must reach the guards of pages more often.
const FRESH_PRODUCTION_PERCENT: u64 = 72;
/// Covers one round of the archiver.
pub const ROUND: Duration = Duration::from_secs(21);
/// Covers one inventory of the archiver, within which its status must name a hole.
pub const INVENTORY: Duration = Duration::from_secs(330);

#[derive(Clone, Copy, Debug)]
pub struct Config {
    pub has_archiver: bool,
    pub has_schedule: bool,
    pub has_operator: bool,
    /// Whether `create` gets `--require-archived`.
    pub requires_archived: bool,
    /// The number of scheduled backups that are kept.
    pub keep: usize,
    pub reread: Reread,
    pub reader_cache: usize,
    /// Whether the administrator uses `repair` instead of `rebuild`.
    pub uses_repair: bool,
}

#[derive(Clone, Copy, Debug)]
enum Step {
    /// A day or more passes, with new records and the scheduled backup.
    Day,
    Write,
    BackUp,
    Verify,
    Prune,
    Check,
    /// The administrator checks, and repairs or accepts the holes.
    Repair,
    Read,
    WatchStatus,
    RotateKey,
    Fault(Fault),
}

pub struct Simulation {
    pub shared: Shared,
    pub scheduler: Scheduler,
    pub rng: Rng,
    /// Draws the erasure orders, if this seed has any.
    pub order_rng: Option<Rng>,
    /// Draws the objects whose reads fail, if this seed has any.
    pub sector_rng: Option<Rng>,
    pub config: Config,
    /// The faults of this seed. Empty once they have ended.
    pub faults: Vec<Fault>,
    /// The administrator's key ring.
    pub keys: Vec<u8>,
    pub archivers: Vec<RunningArchiver>,
    pub reader: Option<RunningReader>,
    /// The object that was damaged last. Faults tend to return to it.
    pub victim: Option<String>,
    /// The archiver's age, if it is not the confirmed one that the administrator wants.
    pub age_settings: Option<AgeSettings>,
    /// The occasional faults and operations of this seed.
    pub occasional: Vec<Fault>,
    /// Takes the place of `rng` for those, so that they leave the other draws alone.
    occasional_rng: Rng,
    operator: usize,
    until: Until,
    /// The number of steps so far. Each part of the ending counts as one.
    steps: u64,
}

/// The point at which a run stops.
#[derive(Clone, Copy)]
pub enum Until {
    End,
    /// The end of the first step with a violation.
    Violation,
    /// The end of this step.
    Step(u64),
}

/// What happened in one seed.
pub struct Run {
    pub trace: Vec<String>,
    /// A hash of all requests in their order, with their paths and bodies.
    pub digest: blake3::Hash,
    pub violations: BTreeMap<Kind, Violation>,
    pub steps: u64,
}

pub fn run(seed: u64) -> Run {
    run_until(seed, &[], Until::End)
}

/// Runs a seed with these faults instead of its own, unless there is none. A fault that is named
/// twice happens twice as often.
pub fn run_until(seed: u64, focus: &[Fault], until: Until) -> Run {
    let runtime = Builder::new_current_thread().enable_time().start_paused(true).build().unwrap();
    LocalSet::new().block_on(&runtime, async {
        let mut simulation = Simulation::new(seed, focus, until);
        if focus.contains(&Fault::Deadline) {
            simulation.outlive_the_age(seed).await;
        } else if focus.contains(&Fault::StuckMove) {
            simulation.lower_age_during_a_move().await;
        } else if focus.contains(&Fault::LateUpgrade) {
            simulation.set_age_again_with_the_upgrade().await;
        } else if focus.contains(&Fault::ForgedCutoff) {
            simulation.copy_a_forged_cutoff().await;
        } else if focus.contains(&Fault::ForgedBackup) {
            simulation.copy_a_forged_backup().await;
        } else {
            simulation.play().await;
        }
        let mut world = simulation.shared.lock();
        let digest = simulation.scheduler.digest.update(world.written.finalize().as_bytes());
        let digest = digest.finalize();
        Run {
            trace: std::mem::take(&mut world.trace),
            digest,
            steps: simulation.steps,
            violations: std::mem::take(&mut world.violations),
        }
    })
}

impl Simulation {
    pub fn new(seed: u64, focus: &[Fault], until: Until) -> Self {
        let hostile = hostile_faults(seed, focus);
        let focus = hostile.as_deref().unwrap_or(focus);
        let mut rng = Rng::new(seed, "scenario");
        let (has_archiver, has_operator) = (rng.percent(45), rng.percent(40));
        let is_archiver_only = focus.contains(&Fault::ArchiverOnly);
        let ages = [
            (Fault::Expiry, 60 * DAY),
            (Fault::AgeChange, 4 * DAY),
            (Fault::Deadline, deadline::AGE),
            (Fault::StuckMove, 45 * DAY),
            (Fault::LateUpgrade, deadline::AGE),
        ];
        let asked_age = ages.into_iter().find(|(fault, _)| focus.contains(fault)).map(|it| it.1);
        let has_archiver = has_archiver || is_archiver_only || asked_age.is_some();
        let has_operator = has_operator || focus.contains(&Fault::WithOperator);
        let period = SignedDuration::from_hours(rng.pick(&[0, 7 * 24, 7 * 24]));
        let has = |fault, purpose, chance| {
            focus.contains(&fault) || (focus.is_empty() && Rng::new(seed, purpose).percent(chance))
        };
        let sector_rng =
            has(Fault::BadSector, "bad sectors", 30).then(|| Rng::new(seed, "sectors"));
        let config = Config {
            uses_repair: has(Fault::RepairCommand, "repair", 30),
            has_archiver,
            has_schedule: !has_archiver || (rng.percent(40) && !is_archiver_only),
            has_operator,
            requires_archived: has_operator || rng.percent(50),
            keep: rng.pick(&[1, 1, 2, 4]),
            reread: Reread { period, limit: None },
            reader_cache: rng.pick(&[0, 1 << 20]),
        };
        let has_leaks = focus.contains(&Fault::Leak);
        let draws_pages = focus.is_empty() && Rng::new(seed, "pages").percent(30);
        let has_pages = draws_pages || focus.contains(&Fault::PagedDamage);
        let protocols = if has_leaks || has_pages { [3, 3] } else { [2, 3] };
        let mut world =
            World::new(rng.pick(&[1, 1, 3]), rng.pick(&[1, 4, 12]), rng.pick(&protocols));
        world.max_age = (has_archiver && rng.percent(35)).then_some(4 * DAY);
        world.max_age = asked_age.or(world.max_age);
        world.is_encrypted = rng.percent(60) && !focus.contains(&Fault::EncryptingMove);
        let keys = if world.is_encrypted { vec![0] } else { Vec::new() };
        let faults: Vec<Fault> = Fault::ALL
            .iter()
            .filter(|(_, chance)| rng.percent(*chance))
            .map(|(fault, _)| *fault)
            .chain(draws_pages.then_some(Fault::PagedDamage))
            .collect();
        let faults = if focus.is_empty() { faults } else { focus.to_vec() };
        let is_drawn = |(fault, chance): &&(Fault, u64)| {
            let purpose = format!("{fault:?}");
            let is_raised = *fault == Fault::ProductionSizes && seed >= ALL_SEEDS;
            let chance = if is_raised { FRESH_PRODUCTION_PERCENT } else { *chance };
            focus.contains(fault) || (focus.is_empty() && Rng::new(seed, &purpose).percent(chance))
        };
        let occasional = Vec::from_iter(Fault::OCCASIONAL.iter().filter(is_drawn).map(|it| it.0));
        world.is_scaled_down = has_pages || !occasional.contains(&Fault::ProductionSizes);
        world.ledger.has_epochs = occasional.contains(&Fault::Epochs);
        world.is_hostile = hostile.is_some();
        world.has_directories = faults.contains(&Fault::Unmount);
        let (nodes, retention, max_age) = (world.nodes.len(), world.node_retention, world.max_age);
        world.log(format_args!("{config:?}"));
        world.log(format_args!(
            "{nodes} nodes keep {retention} records; expiry after {max_age:?}; {faults:?}, \
             {occasional:?}"
        ));
        let mut order_rng = Rng::new(seed, "orders");
        let has_orders = has_leaks || (focus.is_empty() && order_rng.percent(70));
        let order_rng = (has_orders && world.ledger.protocol() == 3).then_some(order_rng);
        let shared = Shared::new(world);
        let scheduler = Scheduler::new(shared.clone(), seed);
        let operator = scheduler.register(Actor::Operator, None).id;
        let (archivers, reader, victim) = (Vec::new(), None, None);
        Self {
            shared,
            scheduler,
            rng,
            order_rng,
            sector_rng,
            config,
            faults,
            keys,
            archivers,
            reader,
            victim,
            age_settings: None,
            occasional,
            occasional_rng: Rng::new(seed, "occasional"),
            operator,
            until,
            steps: 0,
        }
    }

    /// Ends a step, and returns whether the run stops there.
    pub fn stops(&mut self) -> bool {
        self.steps += 1;
        match self.until {
            Until::End => false,
            Until::Violation => !self.shared.lock().violations.is_empty(),
            Until::Step(last) => self.steps >= last,
        }
    }

    async fn maybe_occasional(&mut self) {
        std::mem::swap(&mut self.rng, &mut self.occasional_rng);
        for fault in self.occasional.clone() {
            if self.rng.percent(fault.chance_per_step()) {
                self.shared.lock().log(format_args!("{fault:?}"));
                self.inject(fault, &self.normal()).await;
            }
        }
        std::mem::swap(&mut self.rng, &mut self.occasional_rng);
    }

    async fn play(&mut self) {
        use Step::{
            BackUp, Check, Day, Prune, Read, Repair, RotateKey, Verify, WatchStatus, Write,
        };
        let mut steps = vec![Day, Day, Day, Day, Day, Write, Write, BackUp, Verify, Prune];
        steps.extend([Check, Check, Repair, Repair, Read, WatchStatus, RotateKey]);
        for fault in &self.faults {
            steps.extend([Step::Fault(*fault)].repeat(fault.weight()));
        }
        for _ in 0..if self.faults.contains(&Fault::PagedDamage) { 12 } else { 1 } {
            self.write();
        }
        if self.shared.with(|world| world.ledger.protocol() == 2) && self.rng.percent(40) {
            let faults = std::mem::take(&mut self.faults);
            for _ in 0..self.rng.range(1, 4) {
                self.step(Day).await;
            }
            self.stop_services();
            let has_inventory = self.rng.percent(60);
            self.shared.lock().strip_to_release(has_inventory);
            self.faults = faults;
        } else {
            self.step(Day).await;
        }
        for _ in 0..if self.faults.contains(&Fault::Brief) { BRIEF_STEPS } else { STEPS } {
            let step = self.rng.pick(&steps);
            self.step(step).await;
            self.maybe_order().await;
            self.maybe_occasional().await;
            if self.stops() {
                return;
            }
        }
        if self.faults.contains(&Fault::Races) {
            self.end_with_repair().await
        } else {
            self.end().await
        }
    }

    async fn step(&mut self, step: Step) {
        self.shared.lock().log(format_args!("{step:?}"));
        let launch = self.draw_launch();
        match step {
            Step::Day => {
                let days = self.rng.pick(&[1, 1, 1, 1, 1, 1, 2, 2, 9, 400]);
                self.skip(days * DAY).await;
                self.supervise();
                self.write();
                if self.config.has_schedule {
                    let node = self.any_node();
                    self.back_up(node, &launch);
                }
                self.copy_pending(&launch);
            }
            Step::Write => {
                self.write();
                self.scheduler.run_for(ROUND).await;
            }
            Step::BackUp => {
                let node = self.any_node();
                self.back_up(node, &launch);
            }
            Step::Verify => drop(self.verify_latest(Reread::default(), &launch)),
            Step::Prune => drop(self.prune(1, &launch)),
            Step::Check => {
                let is_quick = self.rng.percent(50);
                self.check(is_quick, &launch);
            }
            Step::Repair => {
                if self.shared.lock().mount_point.is_none() {
                    self.scheduler.settle().await;
                    self.repair().await;
                }
            }
            Step::Read => {
                self.read_history().await;
                self.check(true, &launch);
            }
            Step::WatchStatus => self.watch_status().await,
            Step::RotateKey => {
                if let Some(key) =
                    self.keys.iter().max().map(|key| key + 1).filter(|key| *key < KEYS)
                {
                    self.scheduler.settle().await;
                    self.keys.push(key);
                    self.stop_services();
                    self.supervise();
                }
            }
            Step::Fault(fault) => self.inject(fault, &launch).await,
        }
        if self.faults.contains(&Fault::Overlap) && self.rng.percent(50) {
            let requests = self.rng.range(1, 80);
            self.scheduler.run(Duration::ZERO, requests).await;
        } else {
            self.scheduler.settle().await;
        }
        self.reconcile();
    }

    pub fn any_node(&mut self) -> usize {
        let count = self.shared.lock().nodes.len() as u64;
        self.rng.range(0, count - 1) as usize
    }

    pub fn write(&mut self) {
        for _ in 0..self.rng.range(1, 2) {
            let count = self.rng.range(1, 2);
            let metadata = cretoai_entry::Metadata {
                id: "00-0".into(),
                content_type: "text/plain".into(),
                ..Default::default()
            };
            self.shared.lock().append(count, "audit", &metadata.inline(EVENT).unwrap());
        }
    }

    /// Lets a long time pass at once. The archivers sleep through it, as on a suspended machine.
    pub async fn skip(&mut self, duration: Duration) {
        self.scheduler.settle().await;
        // The trash assumes that a request arrives within its delay.
        self.shared.lock().thaw(TRASH_DELAY.saturating_sub(duration + DAY / 2));
        self.scheduler.settle().await;
        if !self.shared.lock().is_busy() {
            advance(duration).await;
        }
    }

    /// Starts an archiver if none runs.
    pub fn supervise(&mut self) {
        self.confirm_age();
        let world = self.shared.lock();
        self.archivers.retain(|archiver| world.programs[archiver.process.id].is_running());
        drop(world);
        if self.config.has_archiver && self.archivers.is_empty() {
            self.start_archiver(&self.normal());
        }
    }

    pub fn reconcile(&self) {
        if self.config.has_operator {
            self.shared.lock().renew_watermark(self.operator, self.config.has_archiver);
        }
    }

    /// Without an archiver, the administrator copies the history of an earlier destination.
    pub fn copy_pending(&mut self, launch: &crate::programs::Launch) {
        let earlier = self.shared.lock().earlier;
        if let Some(earlier) = earlier.filter(|_| !self.config.has_archiver) {
            self.copy(earlier, launch);
        }
    }

    /// Follows the manual: `check`, then `repair` or `rebuild` for a hole, and `accept-loss` for
    /// one that stays and that no node can fill.
    pub async fn repair(&mut self) {
        let check = self.check(false, &self.normal());
        if self.finish(check).await.is_ok_and(|report| report.problems.is_empty()) {
            return;
        }
        if self.config.uses_repair {
            let repair = self.run_repair();
            drop(self.finish(repair).await);
        } else {
            let rebuild = self.rebuild();
            drop(self.finish(rebuild).await);
        }
        if self.shared.lock().is_hostile {
            return;
        }
        let check = self.check(false, &self.normal());
        let Ok(report) = self.finish(check).await else { return };
        let lost = report.problems.iter().flat_map(|problem| problem.split('`'));
        for sequence in lost.filter_map(|part| part.strip_prefix("cretoai-backup forget-order ")) {
            let forget = self.forget_order(sequence.parse().unwrap());
            drop(self.finish(forget).await);
        }
        for hole in report.checked.holes.iter().filter(|hole| !hole.accepted) {
            if self.shared.with(|world| world.earlier.is_none() && !world.is_on_a_node(hole.last)) {
                let accept = self.accept_loss(hole.first..=hole.last);
                drop(self.finish(accept).await);
            }
        }
    }

    /// Gives the archivers time for an inventory, and judges those that report no error then.
    pub async fn watch_status(&mut self) {
        if self.archivers.is_empty() {
            return;
        }
        self.scheduler.settle().await;
        let before = self.shared.with(|world| world.buckets[world.destination].clone());
        self.scheduler.run_for(INVENTORY).await;
        for RunningArchiver { process, archiver, .. } in &self.archivers {
            let reported = archiver.status();
            process
                .log(format_args!("reports {:?}, error {:?}", reported.sequence, reported.error));
            let mut world = self.shared.lock();
            if world.mount_point.is_some()
                || world.is_busy()
                || !world.programs[process.id].is_running()
            {
                continue;
            }
            world.note_met_damage(process.id);
            // The notice about the trash comes last, and says nothing about the ledger.
            let error = reported.error.filter(|error| {
                !error.split(',').next().unwrap().ends_with("in the trash")
                    || !error.starts_with("kept")
            });
            // So does the one about overdue records, unless another precedes it.
            let error = error.filter(|error| !error.starts_with("records from "));
            if let (Some(sequence), None) = (reported.sequence, error) {
                let status = Status {
                    actor: Actor::Archiver,
                    records: 1..=sequence,
                    holes: Vec::new(),
                    has_other_problem: false,
                    has_warning: false,
                    has_read_all: false,
                };
                world.judge_status(&before, &status);
                world.judge_rereads(process.id, sequence);
            }
        }
    }
}
