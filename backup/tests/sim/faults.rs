//! The faults that a seed may contain.

use crate::{
    bucket::{Bucket, Harm, Object},
    contents::{Contents, marked_object, split},
    node::{Health, Node},
    programs::Launch,
    scenario::{ROUND, Simulation},
    scheduler::{Disruption, Trigger},
    world::{DAY, Tampering, World},
};
use std::ops::RangeInclusive;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// An object of any type is lost, emptied, truncated or altered, often with its second copy.
    Damage,
    /// A damaged or deleted object returns as it was.
    PutBack,
    /// Requests fail, and programs are killed.
    Disrupt,
    /// A step starts while the programs of earlier ones still run.
    Overlap,
    SecondArchiver,
    ClockJump,
    /// A program starts without some or all of its keys.
    MissingKey,
    /// The destination becomes an empty directory, or returns.
    Unmount,
    /// The cluster gets a new destination, which is empty or half copied.
    Move,
    /// The same, and only the new destination has a key. A search can ask for that.
    EncryptingMove,
    /// A node goes down, fills up, is replaced or recovers.
    Node,
    /// All nodes are lost, and the chain is restored.
    Disaster,
    /// Damage, a return and damage again, with a repair after each. Seeds rarely draw these steps
    /// in a row, so a search for a mutant can ask for them.
    Relapse,
    /// An event has to be hidden. Seeds draw their orders separately, and a search can ask for
    /// more.
    Leak,
    /// The ledger starts long enough for several pages, and a page or an object in one is damaged.
    PagedDamage,
    /// Half of the damaged objects keep their bytes, and fail each read instead.
    BadSector,
    /// No fault: the administrator uses `repair` instead of `rebuild`.
    RepairCommand,
    /// Each damaged object is truncated. A search for a mutant can ask for that.
    Truncation,
    /// The ledger ends with three increments, and the oldest is damaged. A search can ask for that.
    EarlyIncrement,
    /// A backup starts after a lost object, which then returns before a restore. A search can ask
    /// for that.
    LateStart,
    /// The bucket acknowledges the write of a new object, but stores other bytes.
    BadWrite,
    /// One listing leaves an object out.
    PartialListing,
    /// The bucket returns to an earlier state, or loses everything.
    Rollback,
    /// The bucket begins to refuse deletes, or ends that.
    RefusedDeletes,
    /// Some requests of the reader fail.
    ReaderOutage,
    /// A restore by sequence or by time runs beside the archiver, and some of its requests may
    /// fail.
    Drill,
    /// The administrator holds the newest backup, or releases the held ones.
    Hold,
    /// The chain is restored, and then its old nodes return and make a backup.
    OldChain,
    /// The ledger ends with increments, and the newest is damaged.
    LastIncrement,
    /// In the end, the administrator drops the keys that `check` does not list as needed.
    KeyRetirement,
    /// The bucket is copied after the nodes are gone.
    FinalCopy,
    /// No fault: the programs have the thresholds of production, unless the seed needs pages.
    ProductionSizes,
    /// No fault: the validator gets a new key, and so a new epoch, every few records.
    Epochs,
    /// No fault: the history is short. A search for a mutant that shows in the ending can ask for
    /// that.
    Brief,
    /// No fault: the cluster has an archiver and no schedule. A search can ask for that.
    ArchiverOnly,
    /// No fault: the operator sends the watermarks of backups. A search can ask for that.
    WithOperator,
    /// No backup follows a manual one for longer than any exemption lasts.
    LongPause,
    /// A round of the archiver fails just after one that succeeded. A search can ask for that.
    FailedRound,
    /// The oldest object is lost just after the archiver's audit. A search can ask for that.
    WatchedLoss,
    /// In the end, a verification meets a damaged object. A search can ask for that.
    FailedVerification,
    /// In the end, the newest backup leaves only its objects, and the bucket is copied. A search
    /// can ask for that.
    LostBackup,
    /// The oldest record is found damaged just before a restore. A search can ask for that.
    MarkedAncestor,
    /// A restored chain gets a backup before its first record. A search can ask for that.
    IdleRestore,
    /// An entry of the trash, or a marker of what was read, is damaged.
    TrashDamage,
    /// Commands run side by side, freeze or send late requests, and key changes are reverted. Such a
    /// run draws its other faults from [`Self::HARMLESS`].
    Races,
    /// The same, and a saboteur calls the trash.
    Saboteur,
    /// As [`Self::Races`], and records expire after an age that is longer than the delay of the
    /// trash. The run ends with a withdrawal of the cutoff.
    Expiry,
    /// The same, but the age starts short and changes between a cutoff and its deletes.
    AgeChange,
    /// No fault: such a run ends with `prune --empty-trash`.
    EmptyTrash,
    /// No fault: a quiet ledger lives far beyond its age, and the latest day is judged.
    Deadline,
    /// The age is lowered with a move, whose source then stays unreachable for longer than that
    /// age. Such a run has no other fault.
    StuckMove,
    /// The age is removed under release 0.9, and set again weeks later with the upgrade. Such a run
    /// has no other fault.
    LateUpgrade,
    /// An unencrypted archive with a forged cutoff is copied to a destination that has a key and a
    /// backup. Such a run has no other fault.
    ForgedCutoff,
    /// An encrypted archive is copied, to which somebody has added an unencrypted backup and a
    /// cutoff. Such a run has no other fault.
    ForgedBackup,
}

impl Fault {
    /// Each with the percentage of the seeds that have it.
    pub const ALL: [(Self, u64); 11] = [
        (Self::Damage, 85),
        (Self::PutBack, 50),
        (Self::Disrupt, 40),
        (Self::Overlap, 40),
        (Self::SecondArchiver, 20),
        (Self::ClockJump, 25),
        (Self::MissingKey, 25),
        (Self::Unmount, 20),
        (Self::Move, 30),
        (Self::Node, 35),
        (Self::Disaster, 30),
    ];

    /// Those that are drawn apart from the others, and happen between steps or in the ending.
    pub const OCCASIONAL: [(Self, u64); 15] = [
        (Self::BadWrite, 20),
        (Self::PartialListing, 20),
        (Self::Rollback, 12),
        (Self::RefusedDeletes, 15),
        (Self::ReaderOutage, 15),
        (Self::Drill, 20),
        (Self::Hold, 25),
        (Self::OldChain, 15),
        (Self::LastIncrement, 40),
        (Self::KeyRetirement, 40),
        (Self::FinalCopy, 15),
        (Self::ProductionSizes, 30),
        (Self::LongPause, 20),
        (Self::Epochs, 30),
        (Self::TrashDamage, 20),
    ];

    /// Those that destroy nothing in the bucket.
    pub const HARMLESS: [Self; 13] = [
        Self::Disrupt,
        Self::Overlap,
        Self::SecondArchiver,
        Self::ClockJump,
        Self::MissingKey,
        Self::Node,
        Self::Disaster,
        Self::Leak,
        Self::PartialListing,
        Self::RefusedDeletes,
        Self::Hold,
        Self::Epochs,
        Self::ProductionSizes,
    ];

    pub fn named(name: &str) -> Self {
        use Fault::*;
        let drawn = Self::ALL.into_iter().chain(Self::OCCASIONAL).map(|(fault, _)| fault);
        let mut all = drawn.chain([
            Relapse,
            Leak,
            PagedDamage,
            BadSector,
            RepairCommand,
            Truncation,
            EarlyIncrement,
            LateStart,
            Brief,
            ArchiverOnly,
            WithOperator,
            FailedRound,
            WatchedLoss,
            FailedVerification,
            LostBackup,
            MarkedAncestor,
            IdleRestore,
            Races,
            Saboteur,
            Expiry,
            AgeChange,
            EmptyTrash,
            Deadline,
            EncryptingMove,
            StuckMove,
            LateUpgrade,
            ForgedCutoff,
            ForgedBackup,
        ]);
        all.find(|fault| format!("{fault:?}") == name).expect("no such fault")
    }

    /// The percentage of the steps that an occasional one follows.
    pub const fn chance_per_step(self) -> u64 {
        match self {
            Self::BadWrite | Self::PartialListing | Self::RefusedDeletes | Self::Hold => 15,
            Self::ReaderOutage | Self::Drill | Self::TrashDamage => 10,
            Self::Rollback | Self::OldChain | Self::LongPause => 6,
            _ => 0,
        }
    }

    /// How often it is a step of its own.
    pub const fn weight(self) -> usize {
        match self {
            Self::Damage | Self::FailedRound | Self::WatchedLoss => 4,
            Self::Races
            | Self::MarkedAncestor
            | Self::IdleRestore
            | Self::Expiry
            | Self::AgeChange => 6,
            Self::Saboteur => 10,
            Self::PutBack | Self::Unmount | Self::Node | Self::PagedDamage => 2,
            Self::Disrupt
            | Self::SecondArchiver
            | Self::ClockJump
            | Self::MissingKey
            | Self::Move
            | Self::EncryptingMove
            | Self::Disaster
            | Self::Relapse
            | Self::Leak
            | Self::LateStart => 1,
            _ => 0,
        }
    }
}

/// Whether only the trash itself uses the object.
fn is_of_trash(path: &str) -> bool {
    ["trash", "read", "probes"].contains(&split(path).1)
}

impl World {
    pub fn note_tampering(&mut self, path: &str) {
        let tampering = Tampering { tick: self.tick, touched_ms: self.now_ms() };
        self.tampered.insert(path.to_owned(), tampering);
    }

    pub fn damage(&mut self, bucket: usize, path: &str, harm: Harm) {
        let tick = self.next_tick();
        self.note_tampering(path);
        let objects = &mut self.buckets[bucket].objects;
        objects.get_mut(path).unwrap().harm(harm, tick);
        let contents = objects[path].contents.clone();
        // The product has reported the damage, and cannot help the loss of its report.
        if let Some(marked) = marked_object(path)
            && let Some(Object { damage: Some(damage), .. }) = objects.get_mut(&marked)
        {
            (damage.met_by, damage.shown) = (None, None);
            self.programs.iter_mut().for_each(|program| program.met.clear());
        }
        self.note_order_fault(bucket, path);
        self.log(format_args!("  {harm:?}: {bucket}:{path} {contents}"));
    }

    /// Leaves what 0.4 would have written of the destination, or 0.3, which has no inventory.
    pub fn strip_to_release(&mut self, has_inventory: bool) {
        self.log(format_args!("the bucket is of release 0.{}", 3 + u8::from(has_inventory)));
        let is_known = |path: &String| {
            let (_, directory, name) = split(path);
            !["catalog", "replicas", "identity", "trash", "read", "probes"].contains(&directory)
                && !name.starts_with("copy-")
                && (has_inventory || !["inventory", "rereads", "expiry"].contains(&directory))
        };
        let Bucket { objects, deleted, .. } = &mut self.buckets[self.destination];
        objects.retain(|path, _| is_known(path));
        deleted.retain(|path, _| is_known(path));
        self.nodes.iter_mut().for_each(|node| *node = Node::new(node.first));
        self.operator = None;
    }

    /// Makes `bucket` the destination, and the present one the earlier one. Returns its index.
    pub fn move_to(&mut self, mut bucket: Bucket) -> usize {
        bucket.archived_end = self.buckets[self.destination].archived_end;
        let new = self.buckets.len();
        self.buckets.push(bucket);
        (self.earlier, self.destination, self.operator) = (Some(self.destination), new, None);
        new
    }

    /// Replaces all nodes by ones that were restored with `records`.
    pub fn continue_from(&mut self, records: &RangeInclusive<u64>) {
        let (end, now_ms) = (*records.end(), self.now_ms());
        self.ledger.restore(end, now_ms);
        self.nodes.fill_with(|| Node::new(*records.start()));
        self.operator = None;
        for order in &mut self.orders {
            order.is_discarded |= order.sequence > end;
            order.records = *order.records.start()..=end.min(*order.records.end());
        }
        for accepted in
            [&mut self.accepted, &mut self.ever_accepted, &mut self.archived, &mut self.given_up]
        {
            accepted.retain(|sequence| *sequence <= end);
        }
        for Bucket { objects, deleted, archived_end } in &mut self.buckets {
            *archived_end = end.min(*archived_end);
            objects
                .values_mut()
                .chain(deleted.values_mut())
                .for_each(|it| it.contents.truncate(end));
        }
    }
}

impl Simulation {
    /// Draws the circumstances of a program's start.
    pub fn draw_launch(&mut self) -> Launch {
        let mut launch = self.normal();
        if self.faults.contains(&Fault::MissingKey) && self.rng.percent(15) {
            launch.keys = self.incomplete_keys();
        }
        if self.faults.contains(&Fault::Disrupt) && self.rng.percent(35) {
            launch.trigger = Some(self.draw_trigger());
        }
        if self.faults.contains(&Fault::Races) && self.rng.percent(40) {
            launch.trigger = Some(self.draw_delay());
        }
        launch
    }

    fn incomplete_keys(&mut self) -> Vec<u8> {
        Vec::from_iter(self.keys.last().copied().filter(|_| self.rng.percent(60)))
    }

    fn draw_trigger(&mut self) -> Trigger {
        use Disruption::{FailAfter, FailBefore, Kill, Outage};
        let disruption = self.rng.pick(&[FailBefore, FailAfter, Outage(8), Kill, Kill]);
        let counts_only_writes = self.rng.percent(50);
        let after = self.rng.range(0, if counts_only_writes { 10 } else { 90 });
        Trigger { disruption, after, counts_only_writes }
    }

    pub fn draw_harm(&mut self) -> Harm {
        if self.faults.contains(&Fault::Truncation) {
            return Harm::Truncated;
        }
        let harm = self.rng.pick(&[
            Harm::Lost,
            Harm::Lost,
            Harm::Emptied,
            Harm::Truncated,
            Harm::Altered,
            Harm::Altered,
        ]);
        if self.sector_rng.as_mut().is_some_and(|rng| rng.percent(50)) {
            Harm::Failing
        } else {
            harm
        }
    }

    /// Draws an intact object: first its type, so that rare types get their share.
    pub fn draw_object(&mut self, bucket: usize) -> Option<String> {
        let world = self.shared.lock();
        let intact = world.buckets[bucket].objects.iter().filter(|(_, object)| object.is_intact());
        let mut objects: Vec<_> = intact.collect();
        objects.retain(|(path, _)| !is_of_trash(path));
        let directories: Vec<_> = objects.iter().map(|(path, _)| split(path).1).collect();
        let directories = Vec::from_iter(std::collections::BTreeSet::from_iter(directories));
        if self.rng.percent(45) {
            objects.retain(|(_, object)| matches!(object.contents, Contents::Records(_)));
        } else {
            let directory = self.rng.choose(&directories)?;
            objects.retain(|(path, _)| split(path).1 == *directory);
        }
        if self.rng.percent(30) {
            let newest = objects.iter().map(|(_, object)| object.meta.last_modified).max()?;
            objects.retain(|(_, object)| object.meta.last_modified == newest);
        }
        self.rng.choose(&objects).map(|(path, _)| (*path).clone())
    }

    pub async fn inject(&mut self, fault: Fault, launch: &Launch) {
        match fault {
            Fault::Damage => self.damage_an_object(),
            Fault::PagedDamage => self.damage_a_page_or_its_object(),
            Fault::MarkedAncestor => self.restore_after_a_mark().await,
            Fault::IdleRestore => self.restore_and_stay_idle().await,
            Fault::Races => self.race(launch).await,
            Fault::Saboteur => self.sabotage(launch),
            Fault::Expiry => self.let_records_expire().await,
            Fault::AgeChange => self.change_age().await,
            Fault::TrashDamage => self.damage_the_trash(),
            Fault::PutBack => self.put_back(),
            Fault::Disrupt => {
                let trigger = self.draw_trigger();
                self.disrupt_archiver(trigger);
            }
            Fault::Overlap
            | Fault::BadSector
            | Fault::RepairCommand
            | Fault::Truncation
            | Fault::EarlyIncrement
            | Fault::LastIncrement
            | Fault::KeyRetirement
            | Fault::FinalCopy
            | Fault::ProductionSizes
            | Fault::Epochs
            | Fault::Brief
            | Fault::EmptyTrash
            | Fault::Deadline
            | Fault::StuckMove
            | Fault::LateUpgrade
            | Fault::ForgedCutoff
            | Fault::ForgedBackup
            | Fault::ArchiverOnly
            | Fault::WithOperator
            | Fault::FailedVerification
            | Fault::LostBackup => {}
            Fault::LongPause => {
                self.back_up(0, &self.normal());
                self.skip(40 * DAY).await;
                self.reconcile();
                self.watch_status().await;
            }
            Fault::FailedRound => {
                self.scheduler.run_for(ROUND).await;
                let disruption = Disruption::Outage(8);
                self.disrupt_archiver(Trigger { disruption, after: 0, counts_only_writes: false });
                self.scheduler.run_for(ROUND).await;
            }
            Fault::WatchedLoss => {
                self.scheduler.run_for(ROUND).await;
                self.lose_oldest_object();
                self.watch_status().await;
            }
            Fault::BadWrite | Fault::PartialListing | Fault::RefusedDeletes => self.arm(fault),
            Fault::Rollback => self.roll_bucket_back().await,
            Fault::ReaderOutage => self.read_through_outage().await,
            Fault::Drill => self.drill().await,
            Fault::Hold => self.toggle_hold().await,
            Fault::OldChain => self.return_old_chain().await,
            Fault::SecondArchiver => match self.archivers.len() {
                0 => {}
                1 => self.start_archiver(&self.normal()),
                _ => self.stop_services(),
            },
            Fault::ClockJump => {
                let days = self.rng.pick(&[-400, -2, 0, 0, 2, 30, 400]);
                let mut world = self.shared.lock();
                world.clock_offset_ms = days * DAY.as_millis() as i64;
                world.has_clock_jumped |= days != 0;
                world.log(format_args!("  the programs' clock is off by {days} days"));
            }
            Fault::MissingKey => {
                if self.config.has_archiver {
                    self.stop_services();
                    let keys = self.incomplete_keys();
                    self.start_archiver(&Launch { keys, trigger: None });
                }
            }
            Fault::Unmount => self.toggle_mount().await,
            Fault::Move => self.move_destination(launch, false).await,
            Fault::EncryptingMove => self.move_destination(launch, true).await,
            Fault::Node => self.change_a_node(),
            Fault::Disaster => self.lose_all_nodes(30).await,
            Fault::Leak => self.order().await,
            Fault::LateStart => self.restore_after_a_late_start().await,
            Fault::Relapse => {
                for change in [Self::damage_an_object, Self::put_back, Self::damage_an_object] {
                    change(self);
                    self.repair().await;
                }
            }
        }
    }

    fn damage_an_object(&mut self) {
        let (destination, earlier) = self.shared.with(|world| (world.destination, world.earlier));
        let bucket = earlier.filter(|_| self.rng.percent(30)).unwrap_or(destination);
        let is_intact = |path: &String| {
            self.shared.lock().buckets[bucket].objects.get(path).is_some_and(Object::is_intact)
        };
        let again = self.victim.clone().filter(is_intact).filter(|_| self.rng.percent(60));
        if let Some(path) = again.or_else(|| self.draw_object(bucket)) {
            let harm = self.draw_harm();
            let mut world = self.shared.lock();
            world.damage(bucket, &path, harm);
            let twin = world.buckets[bucket].other_copy(&path);
            if let Some(twin) = twin.filter(|_| self.rng.percent(50)) {
                world.damage(bucket, &twin, harm);
            }
            self.victim = Some(path);
        }
    }

    fn damage_the_trash(&mut self) {
        let harm = self.draw_harm();
        let mut world = self.shared.lock();
        let bucket = world.destination;
        let own = world.buckets[bucket]
            .objects
            .iter()
            .filter(|(path, it)| is_of_trash(path) && it.is_intact());
        if let Some(path) = self.rng.choose(&Vec::from_iter(own.map(|(path, _)| path.clone()))) {
            world.damage(bucket, path, harm);
        }
    }

    pub fn disrupt_archiver(&self, trigger: Trigger) {
        if let Some(archiver) = self.archivers.first() {
            self.shared.lock().programs[archiver.process.id].trigger = Some(trigger);
        }
    }

    /// Returns its bucket and its path.
    pub fn lose_oldest_object(&self) -> Option<(usize, String)> {
        self.shared.with(|world| {
            let bucket = world.destination;
            let mut objects = world.buckets[bucket].objects.iter();
            let (path, _) = objects.find(|(_, object)| object.is_intact() && object.holds(1))?;
            let path = path.clone();
            world.damage(bucket, &path, Harm::Lost);
            Some((bucket, path))
        })
    }

    async fn restore_after_a_mark(&mut self) {
        self.stop_services();
        while let Some((bucket, path)) = self.lose_oldest_object() {
            self.shared.lock().damage(bucket, &path, Harm::Altered);
        }
        self.check(false, &self.normal());
        self.lose_all_nodes(0).await;
        self.scheduler.settle().await;
        self.check(true, &self.normal());
    }

    async fn restore_after_a_late_start(&mut self) {
        let Some((bucket, path)) = self.lose_oldest_object() else { return };
        self.write();
        let backup = self.back_up(0, &self.normal());
        drop(self.finish(backup).await);
        self.shared.with(|world| {
            world.buckets[bucket].objects.entry(path).and_modify(|object| object.damage = None);
        });
        drop(self.restore(None, None).await);
    }

    fn damage_a_page_or_its_object(&mut self) {
        let harm = self.draw_harm();
        let mut world = self.shared.lock();
        let (bucket, objects) = (world.destination, &world.buckets[world.destination].objects);
        let paths = world.pages.iter().flat_map(|(page, named)| named.iter().chain([page]));
        let intact: Vec<_> = paths
            .filter(|path| objects.get(*path).is_some_and(Object::is_intact))
            .cloned()
            .collect();
        if let Some(path) = self.rng.choose(&intact) {
            world.damage(bucket, path, harm);
            self.victim = Some(path.clone());
        }
    }

    fn put_back(&mut self) {
        let mut world = self.shared.lock();
        let destination = world.destination;
        let Bucket { objects, deleted, .. } = &mut world.buckets[destination];
        let mut candidates: Vec<_> =
            objects.iter().filter(|(_, object)| !object.is_intact()).collect();
        if candidates.is_empty() {
            candidates.extend(deleted.iter().filter(|(path, _)| !objects.contains_key(*path)));
        }
        let Some((path, object)) = self.rng.choose(&candidates) else { return };
        let (path, object) = ((*path).clone(), Object { damage: None, ..(*object).clone() });
        let line = format!("  put back: {destination}:{path} {}", object.contents);
        objects.insert(path.clone(), object);
        world.note_tampering(&path);
        world.log(line);
        self.victim = Some(path);
    }

    async fn toggle_mount(&mut self) {
        self.scheduler.settle().await;
        let mut world = self.shared.lock();
        if world.mount_point.take().is_some() {
            world.log("  the disk is mounted again");
        } else if world.earlier.is_none() {
            world.mount_point = Some(world.buckets.len());
            world.buckets.push(Bucket::default());
            world.log("  the disk is not mounted");
        }
    }

    /// Whether no job runs, and the archive is one bucket.
    pub async fn is_steady(&mut self) -> bool {
        self.scheduler.settle().await;
        self.shared.with(|world| {
            world.earlier.is_none() && world.mount_point.is_none() && !world.is_busy()
        })
    }

    async fn move_destination(&mut self, launch: &Launch, adds_key: bool) {
        if !self.is_steady().await {
            return;
        }
        self.stop_services();
        let mut copied_percent = self.rng.pick(&[0, 0, 50, 100]);
        let mut launch = launch.clone();
        if adds_key && self.keys.is_empty() {
            self.keys.push(0);
            self.shared.lock().is_encrypted = true;
            launch.keys.push(0);
            copied_percent = 0;
        }
        let new = self.shared.with(|world| {
            let (old, mut bucket) = (&world.buckets[world.destination], Bucket::default());
            for (path, object) in old.objects.iter().filter(|(_, object)| object.is_intact()) {
                if self.rng.percent(copied_percent) {
                    bucket
                        .objects
                        .insert(path.clone(), Object { was_read: false, ..object.clone() });
                }
            }
            let new = world.move_to(bucket);
            world.log(format_args!(
                "  bucket {new} is the destination; a tool has copied {copied_percent}%"
            ));
            new
        });
        if let Some(path) = self.draw_object(new) {
            self.shared.lock().damage(new, &path, Harm::Truncated);
        }
        self.supervise();
        self.copy_pending(&launch);
    }

    fn change_a_node(&mut self) {
        let (index, change) = (self.any_node(), self.rng.range(0, 3));
        let mut world = self.shared.lock();
        let (end, has_peers) = (world.ledger.end(), world.nodes.len() > 1);
        let node = &mut world.nodes[index];
        match (node.health, change) {
            (Health::Down | Health::Full(_), _) => node.health = Health::Up,
            (_, 0) => node.restart(Health::Down),
            (_, 1) => node.health = Health::Full(end),
            // A replacement starts at a snapshot of its peers.
            (_, 2) if has_peers => *node = Node::new(end),
            _ => node.restart(Health::Up),
        }
        let line = format!("  node {index} is {:?}, and starts at {}", node.health, node.first);
        world.log(line);
    }

    /// A restore that fails was a drill, and the old nodes go on.
    pub async fn lose_all_nodes(&mut self, rollback_percent: u64) {
        if !self.is_steady().await {
            return;
        }
        self.stop_services();
        let points = self.shared.with(|world| {
            world.ledger.checkpoints(
                world.ledger.opening() + 1,
                world.buckets[world.destination].archived_end,
            )
        });
        let point =
            self.rng.choose(&points).copied().filter(|_| self.rng.percent(rollback_percent));
        let max_size = self.rng.percent(30).then_some(1);
        let restored = match (point, max_size) {
            (None, None) => self.restore_newest().await,
            _ => self.restore(point, max_size).await,
        };
        if let Ok(records) = restored {
            self.shared.lock().continue_from(&records);
            self.write();
        }
        self.supervise();
    }
}
