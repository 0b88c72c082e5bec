//! Planned faults, and how they are undone.

use super::{Broken, Event, World};
use crate::{
    disk::Disk,
    network::{Filter, MEGABIT, Pair},
    scenario::{Broken as BrokenDriver, Fault},
};
use cretoai_consensus::engine::Input;
use cretoai_types::{NodeId, Phase};

/// The effects of a fault, to be undone when it ends.
#[derive(Debug, Default)]
pub(super) struct Undo {
    cut: Vec<Pair>,
    slow: Vec<Pair>,
    filter: Option<Filter>,
    /// The machines whose clocks leapt.
    leapt: Vec<usize>,
    /// The machines that have no power.
    powerless: Vec<usize>,
    /// The machine that is paused, full, slow, short of bandwidth or out of time.
    machine: Option<usize>,
}

impl World {
    pub(super) fn fault(&mut self, index: usize) -> Result<(), Broken> {
        let planned = self.scenario.faults[index];
        if self.calm {
            return Ok(());
        }
        let fault = planned.fault;
        let victim = self.victim(fault);
        *self.report.faults.entry(format!("{fault:?}")).or_default() += 1;
        self.note(|| {
            format!("{fault:?} of machine {victim} until {:.3} ms", planned.until as f64 / 1000.0)
        });
        let mut undo = Undo::default();
        match fault {
            Fault::Split | Fault::OneWaySplit => {
                undo.cut = self.halves(fault == Fault::OneWaySplit)
            }
            Fault::PartialCut => undo.cut = self.some_pairs(),
            Fault::Isolate | Fault::CutLeader => undo.cut = self.pairs_of(victim, true, true),
            Fault::Mute => undo.cut = self.pairs_of(victim, true, false),
            Fault::Deafen => undo.cut = self.pairs_of(victim, false, true),
            Fault::Flap => {
                self.schedule(self.now, Event::Flap { node: victim, until: planned.until })
            }
            Fault::SlowLink => {
                undo.slow = self.pairs_of(victim, true, true);
                let micros = self.rng.range(5_000, 60_000);
                undo.slow.iter().for_each(|pair| self.network.slow(*pair, micros));
            }
            Fault::NarrowUplink => {
                let megabits = self.rng.pick(&[10, 20, 100]);
                self.network.limit_uplink(victim, Some(megabits * MEGABIT));
                undo.machine = Some(victim);
            }
            Fault::OneDecides | Fault::OnePrepares => {
                let phase = if fault == Fault::OneDecides { Phase::Commit } else { Phase::Prepare };
                undo.filter = Some(Filter { phase, only: victim });
                undo.cut = self.pairs_of(victim, true, false);
            }
            Fault::Pause | Fault::PauseLeader => {
                self.machines[victim].paused = true;
                undo.machine = Some(victim);
            }
            Fault::KillLeader => self.crash(victim, false),
            Fault::RollingRestart => self.restart_all(),
            Fault::Blackout => (0..self.machines.len()).for_each(|node| self.crash(node, true)),
            Fault::ClockForward | Fault::ClockBack => {
                let by = self.rng.range(1, 30_000) as i64;
                self.machines[victim].skew_ms +=
                    if fault == Fault::ClockForward { by } else { -by };
                undo.machine = Some(victim);
            }
            Fault::ClocksLeap => {
                let (by, restarts) = (1 << self.rng.range(10, 37), self.rng.chance(500));
                undo.leapt = (0..self.machines.len()).filter(|_| self.rng.chance(600)).collect();
                for node in undo.leapt.iter().copied() {
                    self.machines[node].skew_ms += by;
                    if restarts {
                        self.schedule(self.now, Event::Restart(node));
                    }
                }
            }
            Fault::SlowDisk => {
                self.machines[victim].slow_disk = self.rng.range(5_000, 120_000);
                undo.machine = Some(victim);
            }
            Fault::WriteError | Fault::FullDisk => {
                self.machines[victim].full = true;
                undo.machine = Some(victim);
            }
            Fault::LostVolume => self.lose_volume(victim)?,
            Fault::RestoredVolume => self.restore_volume()?,
            Fault::ZoneCut => {
                let zone = self.zone_of(victim);
                undo.cut = self.pairs_across(&zone);
                // An attacker that still reaches the zone can tell each side another story.
                if self.rng.chance(500) {
                    let is_honest = |node: usize| self.machines[node].attacker.is_none();
                    undo.cut.retain(|(from, to)| is_honest(*from) && is_honest(*to));
                }
            }
            Fault::ZonePowerLoss => {
                undo.powerless = self.zone_of(victim);
                undo.powerless.iter().for_each(|node| self.stop(*node, true));
            }
            Fault::Idle => self.idle_until = self.idle_until.max(planned.until),
        }
        undo.cut.iter().for_each(|pair| self.network.cut(*pair));
        self.network.filters.extend(undo.filter);
        self.undo.insert(index, undo);
        Ok(())
    }

    pub(super) fn fault_ends(&mut self, index: usize) -> Result<(), Broken> {
        let Some(undo) = self.undo.remove(&index) else { return Ok(()) };
        let fault = self.scenario.faults[index].fault;
        self.note(|| format!("{fault:?} ends"));
        for pair in &undo.cut {
            self.mend(*pair);
        }
        undo.slow.iter().for_each(|pair| self.network.slow(*pair, 0));
        if let Some(filter) = undo.filter
            && let Some(place) = self.network.filters.iter().position(|known| *known == filter)
        {
            self.network.filters.swap_remove(place);
        }
        undo.leapt.iter().for_each(|node| self.machines[*node].skew_ms = 0);
        undo.powerless.iter().try_for_each(|node| self.start(*node))?;
        let Some(victim) = undo.machine else { return Ok(()) };
        let machine = &mut self.machines[victim];
        match fault {
            Fault::ClockForward | Fault::ClockBack => {
                machine.skew_ms = self.rng.below(self.scenario.skew_ms.max(1)) as i64
            }
            Fault::SlowDisk => machine.slow_disk = 0,
            Fault::NarrowUplink => self.network.limit_uplink(victim, None),
            Fault::WriteError | Fault::FullDisk => {
                machine.full = false;
                return self.start(victim);
            }
            _ => {
                machine.paused = false;
                if machine.flushing.is_none() {
                    return self.take_inbox(victim);
                }
            }
        }
        Ok(())
    }

    /// Ends one cut of a link. Its ends connect again.
    pub fn mend(&mut self, (from, to): Pair) {
        self.network.mend((from, to));
        if !self.network.is_cut((from, to)) {
            let at = self.now + self.rng.below(20_000);
            self.schedule(at, Event::Connected { node: from, peer: to });
            self.schedule(at, Event::Connected { node: to, peer: from });
        }
    }

    fn victim(&mut self, fault: Fault) -> usize {
        let leader = matches!(fault, Fault::CutLeader | Fault::PauseLeader | Fault::KillLeader);
        let members = self.members();
        let id = if leader || members.is_empty() {
            self.leader()
        } else {
            members[self.rng.index(members.len())]
        };
        self.machine_of(id)
    }

    pub(super) fn machine_of(&self, id: NodeId) -> usize {
        self.machines.iter().position(|machine| machine.own == id).unwrap_or(0)
    }

    fn halves(&mut self, one_way: bool) -> Vec<Pair> {
        let count = self.machines.len();
        let side: Vec<bool> = (0..count).map(|_| self.rng.chance(500)).collect();
        let pairs = (0..count).flat_map(|from| (0..count).map(move |to| (from, to)));
        pairs.filter(|(from, to)| side[*from] != side[*to] && (!one_way || side[*from])).collect()
    }

    /// The third of the machines that shares a zone with `node`. They lead one after the other, or
    /// in every third view.
    fn zone_of(&mut self, node: usize) -> Vec<usize> {
        let (count, distance) = (self.machines.len(), self.rng.pick(&[1, 3]));
        (0..count.div_ceil(3)).map(|nth| (node + nth * distance) % count).collect()
    }

    /// All links between the machines of a zone and the others, in both directions.
    #[must_use]
    pub fn pairs_across(&self, zone: &[usize]) -> Vec<Pair> {
        let pairs = zone.iter().flat_map(|node| self.pairs_of(*node, true, true));
        pairs.filter(|(from, to)| zone.contains(from) != zone.contains(to)).collect()
    }

    /// A machine loses power, and starts no more until [`Self::power_on`].
    pub fn power_off(&mut self, node: usize) {
        self.stop(node, true);
        self.machines[node].off = true;
    }

    /// Ends [`Self::power_off`].
    ///
    /// # Errors
    /// The rule that is broken.
    pub fn power_on(&mut self, node: usize) -> Result<(), Broken> {
        self.machines[node].off = false;
        self.start(node)
    }

    fn some_pairs(&mut self) -> Vec<Pair> {
        let count = self.machines.len();
        let share = self.rng.range(100, 500);
        let pairs = (0..count).flat_map(|from| (0..count).map(move |to| (from, to)));
        pairs.filter(|(from, to)| from != to).filter(|_| self.rng.chance(share)).collect()
    }

    /// All links of one machine, out, in, or both.
    #[must_use]
    pub fn pairs_of(&self, node: usize, out: bool, incoming: bool) -> Vec<Pair> {
        let others = (0..self.machines.len()).filter(move |other| *other != node);
        others
            .flat_map(|other| [(node, other), (other, node)])
            .filter(|(from, _)| if *from == node { out } else { incoming })
            .collect()
    }

    /// Cuts a machine off.
    pub fn isolate(&mut self, node: usize) {
        self.pairs_of(node, true, true).into_iter().for_each(|pair| self.network.cut(pair));
    }

    /// Ends [`Self::isolate`].
    pub fn rejoin(&mut self, node: usize) {
        self.pairs_of(node, true, true).into_iter().for_each(|pair| self.mend(pair));
    }

    pub(super) fn flap(&mut self, node: usize, until: u64) -> Result<(), Broken> {
        let pairs = self.pairs_of(node, true, true);
        // Messages on their way are lost, and new channels are made at once.
        pairs.iter().for_each(|pair| self.network.cut(*pair));
        pairs.iter().for_each(|pair| self.mend(*pair));
        let next = self.now + self.rng.range(10_000, 80_000);
        if next < until && !self.calm {
            self.schedule(next, Event::Flap { node, until });
        }
        Ok(())
    }

    fn restart_all(&mut self) {
        let mut at = self.now;
        for node in 0..self.machines.len() {
            self.schedule(at, Event::Restart(node));
            at += self.rng.range(20_000, 200_000);
        }
    }

    /// A clean shutdown, and a start soon after.
    pub(super) fn restart(&mut self, node: usize) -> Result<(), Broken> {
        if self.machines[node].engine.is_none() {
            return Ok(());
        }
        if self.rng.chance(700) {
            self.input(node, Input::Resign)?;
        }
        self.stop(node, false);
        let back = self.now + self.rng.range(1_000, 50_000);
        self.schedule(back, Event::Start(node));
        Ok(())
    }

    /// Deletes a machine's volume and key. The machine follows the chain with a new key until the
    /// chain enters that key.
    ///
    /// # Errors
    /// The rule that is broken.
    pub fn lose_volume(&mut self, node: usize) -> Result<(), Broken> {
        self.stop(node, true);
        let fault = match self.scenario.broken {
            Some(BrokenDriver::Disk(fault)) => Some(fault),
            _ => None,
        };
        let machine = &mut self.machines[node];
        machine.disk = Disk::new(fault);
        machine.backup = None;
        machine.keys = vec![machine.next_key];
        machine.next_key += 1;
        machine.suspect = false;
        let own = machine.own;
        self.admin.replace(own);
        self.note(|| format!("node {own} has lost its volume"));
        self.start(node)
    }

    /// The other honest nodes prune all that they may, and an absent machine starts again.
    pub(super) fn return_to_pruned_chain(&mut self, node: usize) -> Result<(), Broken> {
        self.note(|| format!("the others have pruned, and machine {node} returns"));
        let others = self.machines.iter_mut().filter(|m| m.index != node && m.is_honest());
        others.for_each(|machine| machine.disk.prune());
        self.power_on(node)
    }

    /// Copies a volume while its node runs.
    pub(super) fn back_up(&mut self) -> Result<(), Broken> {
        let victim = self.victim(Fault::RestoredVolume);
        self.copy_volume(victim);
        Ok(())
    }

    /// Copies a volume, to be restored later.
    pub fn copy_volume(&mut self, node: usize) {
        let machine = &mut self.machines[node];
        let mut copy = machine.disk.clone();
        copy.lose_power(0);
        machine.backup = Some(Box::new((copy, machine.keys.clone())));
    }

    /// Restores a volume from its copy, if there is one.
    ///
    /// # Errors
    /// The rule that is broken.
    pub fn restore_volume(&mut self) -> Result<(), Broken> {
        let Some(node) =
            self.machines.iter().position(|m| m.backup.is_some() && m.attacker.is_none())
        else {
            return Ok(());
        };
        self.stop(node, true);
        let machine = &mut self.machines[node];
        if let Some(backup) = machine.backup.take() {
            (machine.disk, machine.keys) = *backup;
            // The writes in the old copy were durable and checked when they were made.
            machine.disk.take_fresh();
        }
        machine.suspect = true;
        let own = machine.own;
        self.checks.suspect(own, None);
        self.note(|| format!("the volume of node {own} is restored from an older copy"));
        self.start(node)
    }
}
