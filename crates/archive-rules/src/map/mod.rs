//! The map from sequences to the objects that supply their records.
//!
//! A record may be in several objects: in those of different backups, in an increment, and in the
//! directory of an ancestor chain. Some of them are damaged, and some may belong to a fork. A
//! [`Walk`] goes from the end of the ledger back to its start, and chooses one for each record.
//!
//! 1. A readable extent beats one that is not. Next, an object of the chain's own directory beats
//!    an increment or an ancestor's object. Next, the lower rank wins, and then the earlier start.
//! 2. An extent must end with the chain hash that the one after it starts with. Otherwise it is of
//!    a fork, and is dropped. Only the newest backup, of rank 0, is never dropped.
//! 3. An extent that cannot be read leaves its oldest records to any readable one, and an increment
//!    leaves them to a readable object. A hole is thus as small as it can be.
//! 4. Records that the bucket owes and that no extent has are a gap, and never a later start.
//! 5. The walk ends at the cutoff, before which records have expired.
//! 6. A page stays one extent only if the walk would choose each of its objects.
//!
//! ```text
//! newest backup      [1 ....... 90][91 ..... 170][171 .......... 260]
//! the bucket lacks                                ^^^^^^^^^^^^^^^^^^
//! older backup       [1 ....... 90][91 ..... 170][171 . 200]
//!
//! the map            [1 ....... 90][91 ..... 170][171 . 200][missing]
//! ```
//!
//! The walk sends no request. If it needs the content of a page or an increment, it hands that
//! extent to the caller, who reads it and gives the result to [`Walk::add`]. A caller that
//! reads each chosen object at once calls [`Walk::reject`] for one that fails, and gets the next
//! best.

pub mod tail;
#[cfg(test)]
mod tests;

use crate::ranges::Records;
use alloc::vec::Vec;
use core::iter::{Empty, Peekable, empty};

/// What an extent stands for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Kind<H> {
    /// An object of a backup.
    Object,
    /// The objects of a page that is not loaded, all of which are intact.
    Page,
    /// An increment, with the chain hashes after some of its sequences, as far as it was read. No
    /// manifest states them.
    Increment(Vec<(u64, H)>),
}

/// Whether an extent can be read, as far as listings and marks show.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Health {
    /// Nothing is known to be wrong with it.
    Readable,
    /// The bucket does not list it.
    Missing,
    /// It is listed, but has failed a read or needs another key.
    Unreadable,
}

/// Consecutive records in one place. `H` is a chain hash.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Extent<T, H> {
    /// The caller's description of the place.
    pub place: T,
    /// What it stands for.
    pub kind: Kind<H>,
    /// The first sequence.
    pub first: u64,
    /// The last sequence.
    pub last: u64,
    /// The chain hash before the first record, if it is known.
    pub before: Option<H>,
    /// The chain hash after the last record, if it is known.
    pub after: Option<H>,
    /// Whether it can be read.
    pub health: Health,
    /// Whether it is in the directory of an ancestor chain.
    pub is_inherited: bool,
    /// The order of preference among its sources: 0 for the newest backup.
    pub rank: usize,
}

impl<T> Extent<T, ()> {
    /// Returns a readable object, for a caller that has compared the chain hashes already.
    pub const fn object(place: T, records: &Records, rank: usize) -> Self {
        Self {
            place,
            kind: Kind::Object,
            first: *records.start(),
            last: *records.end(),
            before: None,
            after: None,
            health: Health::Readable,
            is_inherited: false,
            rank,
        }
    }
}

impl<T, H: Copy> Extent<T, H> {
    const fn is_increment(&self) -> bool {
        matches!(self.kind, Kind::Increment(_))
    }

    fn is_readable(&self) -> bool {
        self.health == Health::Readable
    }

    /// Returns the chain hash that the extent is known to have after `sequence`.
    fn hash_after(&self, sequence: u64) -> Option<H> {
        match &self.kind {
            Kind::Increment(hashes) => {
                hashes.iter().find(|(at, _)| *at == sequence).map(|(_, hash)| *hash)
            }
            _ => self.after.filter(|_| self.last == sequence),
        }
    }

    /// Whether the caller has to read it for its chain hash after `sequence`.
    fn lacks_hash(&self, sequence: u64) -> bool {
        self.is_increment() && self.is_readable() && self.hash_after(sequence).is_none()
    }
}

/// The records that a bucket must hold.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Ledger<H> {
    /// The first sequence, before expiry.
    pub first: u64,
    /// The last sequence, and the chain hash after it.
    pub end: (u64, H),
    /// The certified last sequence and chain hash of each epoch, oldest first.
    pub epoch_ends: Vec<(u64, H)>,
    /// The sequence and the chain hash that the chain's cutoff names.
    pub cutoff: Option<(u64, H)>,
    /// The last sequence before a cutoff that a backup is known to match, or 0.
    pub matched_cutoff: u64,
    /// The last sequence that any cutoff calls expired, or 0.
    pub expired: u64,
    /// The losses that an administrator has accepted. No gap crosses an end of one.
    pub accepted: Vec<Records>,
}

impl<H> Ledger<H> {
    /// Returns a part of a ledger, after which the chain hash is `end`.
    pub const fn part(records: &Records, end: H) -> Self {
        Self {
            first: *records.start(),
            end: (*records.end(), end),
            epoch_ends: Vec::new(),
            cutoff: None,
            matched_cutoff: records.start().saturating_sub(1),
            expired: 0,
            accepted: Vec::new(),
        }
    }
}

/// The next result of a walk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step<T, H> {
    /// This extent supplies its records, to which it was cut. They are a hole unless it is
    /// readable.
    Supply(Extent<T, H>),
    /// No extent has these records.
    Gap(Records),
    /// The caller must add each object of this page.
    LoadPage(Extent<T, H>),
    /// The caller must add this increment again: with the chain hash before it and the one after
    /// this sequence, or else as unreadable.
    ReadIncrement(Extent<T, H>, u64),
}

/// A walk from the end of a ledger to its start.
pub struct Walk<T, H, I: Iterator<Item = Extent<T, H>>> {
    ledger: Ledger<H>,
    /// The extents of the newest backup that have no rival, newest first.
    unrivalled: Peekable<I>,
    /// The other extents that end before `last`, ordered by their end.
    earlier: Vec<Extent<T, H>>,
    /// The extents that may hold `last`.
    current: Vec<Extent<T, H>>,
    /// The last record that is not mapped yet.
    last: u64,
    /// The chain hash after `last`. It is unknown before a gap.
    chain_hash: Option<H>,
    /// The values of `last` and `chain_hash` before the last step.
    previous: (u64, Option<H>),
}

impl<T: Clone> Walk<T, (), Empty<Extent<T, ()>>> {
    /// Starts at the end of `records`, without chain hashes.
    #[must_use]
    pub fn over(records: &Records, extents: Vec<Extent<T, ()>>) -> Self {
        Self::new(Ledger::part(records, ()), empty(), extents)
    }
}

/// Returns the place that supplies the newest record that any of the `extents` has.
#[must_use]
pub fn furthest<T: Clone>(extents: Vec<Extent<T, ()>>) -> Option<T> {
    let last = extents.iter().map(|extent| extent.last).max()?;
    match Walk::over(&(last..=last), extents).step()? {
        Step::Supply(extent) => Some(extent.place),
        _ => None,
    }
}

impl<T: Clone, H: Copy + Eq, I: Iterator<Item = Extent<T, H>>> Walk<T, H, I> {
    /// Starts at the end of `ledger`. `unrivalled` yields the newest backup's extents after its
    /// last fault, newest first. In an intact archive those are all, and they are not held in
    /// memory.
    pub fn new(ledger: Ledger<H>, unrivalled: I, others: Vec<Extent<T, H>>) -> Self {
        let ((last, chain_hash), unrivalled) = (ledger.end, unrivalled.peekable());
        let (earlier, current, chain_hash) = (Vec::new(), Vec::new(), Some(chain_hash));
        let previous = (last, chain_hash);
        let mut walk = Self { ledger, unrivalled, earlier, current, last, chain_hash, previous };
        walk.add(others);
        walk
    }

    /// Adds extents that the walk may choose.
    pub fn add(&mut self, extents: impl IntoIterator<Item = Extent<T, H>>) {
        let floor = self.ledger.matched_cutoff;
        self.earlier.extend(extents.into_iter().filter(|extent| extent.last > floor));
        self.earlier.sort_by_key(|extent| extent.last);
    }

    /// Drops the extent that the last step has supplied, and maps its records again.
    pub const fn reject(&mut self) {
        (self.last, self.chain_hash) = self.previous;
    }

    /// Returns the next step, or `None` at the start of the ledger.
    pub fn step(&mut self) -> Option<Step<T, H>> {
        let last = self.last;
        // The first record of a restored chain names the chain ID instead of this hash.
        let epoch_ends = &self.ledger.epoch_ends;
        let ended = epoch_ends.get(epoch_ends.partition_point(|(end, _)| *end < last));
        let ended = ended.filter(|(end, _)| *end == last);
        self.chain_hash = ended.map(|(_, hash)| *hash).or(self.chain_hash);
        let is_cutoff =
            self.chain_hash.is_some_and(|hash| self.ledger.cutoff == Some((last, hash)));
        if last <= self.ledger.matched_cutoff || is_cutoff {
            return None;
        }
        self.previous = (last, self.chain_hash);
        let step = self.choose().or_else(|| self.gap().map(Step::Gap))?;
        match &step {
            // After a hole, the walk may have passed the cutoff without its chain hash.
            Step::Supply(Extent { health: Health::Missing, rank: 1.., .. })
                if last <= self.ledger.expired =>
            {
                return None;
            }
            Step::Supply(extent) => {
                (self.last, self.chain_hash) = (extent.first.saturating_sub(1), extent.before);
            }
            Step::Gap(records) => (self.last, self.chain_hash) = (records.start() - 1, None),
            Step::LoadPage(_) | Step::ReadIncrement(..) => {}
        }
        Some(step)
    }

    /// Applies rules 1 and 2 to the record `last`.
    fn choose(&mut self) -> Option<Step<T, H>> {
        let last = self.last;
        while let Some(extent) = self.unrivalled.next_if(|extent| extent.last >= last) {
            self.current.push(extent);
        }
        let reached = self.earlier.partition_point(|extent| extent.last < last);
        self.current.extend(self.earlier.drain(reached..));
        self.current.retain(|extent| extent.first <= last);
        loop {
            let (best, _) = self.current.iter().enumerate().min_by_key(|(_, extent)| {
                // A rebuild must prefer an orphan, which stays until a manifest has its records.
                let is_elsewhere = extent.is_increment() || extent.is_inherited;
                (!extent.is_readable(), is_elsewhere, extent.rank, extent.first)
            })?;
            let extent = self.current.swap_remove(best);
            if extent.kind == Kind::Page && !self.takes_whole(&extent) {
                return Some(Step::LoadPage(extent));
            }
            if extent.lacks_hash(last) {
                return Some(Step::ReadIncrement(extent, last));
            }
            let claimed = extent.hash_after(last);
            let is_fork = claimed.zip(self.chain_hash).is_some_and(|(own, needed)| own != needed);
            if extent.rank == 0 || !is_fork {
                return Some(self.cut(extent));
            }
        }
    }

    /// Returns the extents that end within `extent` and before `last`, newest first.
    fn ending_within(&self, extent: &Extent<T, H>) -> impl Iterator<Item = &Extent<T, H>> {
        let first = extent.first;
        self.earlier.iter().rev().take_while(move |other| other.last >= first)
    }

    /// Applies rule 6.
    fn takes_whole(&self, page: &Extent<T, H>) -> bool {
        let cutoffs = [self.ledger.matched_cutoff, self.ledger.cutoff.map_or(0, |(at, _)| at)];
        let claimed = page.hash_after(self.last);
        claimed.is_some_and(|own| self.chain_hash.is_none_or(|needed| own == needed))
            && !cutoffs.iter().any(|cutoff| (page.first..self.last).contains(cutoff))
            && self.ending_within(page).all(|other| other.rank > page.rank)
    }

    /// Cuts the chosen extent to the records that it supplies (rule 3).
    fn cut(&mut self, mut extent: Extent<T, H>) -> Step<T, H> {
        let is_better = |other: &&Extent<T, H>| {
            other.is_readable() && (!extent.is_readable() || !other.is_increment())
        };
        let yields = !extent.is_readable() || extent.is_increment();
        let better = if yields { self.ending_within(&extent).find(is_better) } else { None };
        if let Some((last, after)) = better.map(|other| (other.last, other.after)) {
            if after.is_none() && extent.lacks_hash(last) {
                return Step::ReadIncrement(extent, last);
            }
            let own = extent.hash_after(last).filter(|_| extent.is_readable());
            if extent.is_readable() {
                // The object may start later than the increment, which is then needed again.
                self.add([Extent { last, ..extent.clone() }]);
            }
            (extent.first, extent.before) = (last + 1, after.or(own));
        }
        (extent.after, extent.last) = (self.chain_hash.or(extent.hash_after(self.last)), self.last);
        Step::Supply(extent)
    }

    /// Returns the records up to `last` that the bucket owes and that no extent has (rule 4).
    fn gap(&self) -> Option<Records> {
        let Ledger { first, expired, accepted, .. } = &self.ledger;
        let held = self.earlier.last().map(|extent| extent.last + 1);
        let first = held.unwrap_or(*first).max(expired.saturating_add(1));
        let ends = accepted.iter().flat_map(|loss| [*loss.start(), loss.end().saturating_add(1)]);
        let first = ends.filter(|end| *end <= self.last).fold(first, u64::max);
        Some(first..=self.last).filter(|records| !records.is_empty())
    }
}
