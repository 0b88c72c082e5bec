//! Plans a restore: which backup it reads, and which records the nodes get.
//!
//! A restore must end at a checkpoint. Few objects hold one, but each backup ends with one.
//!
//! 1. For a point before the start of `latest`, the longest backup that starts earlier stands in,
//!    unless the earlier records have expired.
//! 2. If the closest checkpoint of `latest` is before the point, the backups that end in between
//!    are tried, the closest one first.
//! 3. `latest` starts after its newest hole. Any restore starts after the entries that only the
//!    erasure orders which it leaves out hide.
//! 4. A person has to accept such a start, unless an earlier restore has left the same order out.
//! 5. A hole that nobody has accepted is missing if the restore needs it. So are the records up to
//!    an order that has reached a replica before them.
//! 6. A node that has records from an earlier attempt keeps its start, which it does not tell. The
//!    restore is therefore not resumed if any record of the backup has to be withheld.
//!
//! For example, Monday's backup has records 1 to 90. Tuesday's starts at 171, after a hole. A
//! restore of `latest` up to record 50 takes Monday's backup.

use crate::ranges::{Records, overlap};
use alloc::vec::Vec;

/// Applies rule 1. `latest` starts at `first`, and the records up to `expired` have expired. Of
/// equally long `backups`, the last one wins.
pub fn stand_in<T>(
    backups: impl IntoIterator<Item = (T, Records)>,
    first: u64,
    expired: u64,
) -> Option<T> {
    if first.saturating_sub(1) <= expired {
        return None;
    }
    let earlier = backups.into_iter().filter(|(_, records)| *records.start() < first);
    earlier.max_by_key(|(_, records)| *records.end()).map(|(backup, _)| backup)
}

/// Applies rule 2 to the last sequences of backups. `latest` has a checkpoint at `reached`.
pub fn closer_ends<T: Ord>(
    ends: impl IntoIterator<Item = (u64, T)>,
    reached: u64,
    wanted: u64,
) -> Vec<(u64, T)> {
    let mut ends = Vec::from_iter(ends);
    ends.retain(|(end, _)| reached < *end && *end <= wanted);
    ends.sort_unstable_by(|one, other| other.cmp(one));
    ends
}

/// What the bucket has for a restore.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Observation {
    /// The records from the first one that retention keeps up to the checkpoint.
    pub records: Records,
    /// The first record that the nodes or a history reader need.
    pub needed: u64,
    /// Whether `latest` is restored.
    pub is_latest: bool,
    /// The holes of the ledger, oldest first, each with whether its loss was accepted.
    pub holes: Vec<(Records, bool)>,
    /// The last of `records` with an entry that only an order which is left out hides.
    pub hidden: Option<u64>,
    /// The last record whose order an earlier restore has left out already.
    pub hidden_earlier: Option<u64>,
    /// The record of the chain's last order, if the restore is to reach the end of the chain.
    pub last_order: Option<u64>,
}

/// What a restore would deliver.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Plan {
    /// The records that the nodes get.
    pub records: Records,
    /// The records that it needs and the bucket lacks, oldest first.
    pub missing: Vec<Records>,
    /// The record with a hidden entry after which it starts only if a person accepts that.
    pub unaccepted: Option<u64>,
}

/// Applies rules 3 to 5.
#[must_use]
pub fn plan(seen: Observation) -> Plan {
    let Observation { records, needed, is_latest, mut holes, hidden, hidden_earlier, last_order } =
        seen;
    let (first, last) = records.into_inner();
    holes.retain(|(hole, _)| overlap(hole, &(needed..=last)));
    let skipped = holes.iter().filter(|_| is_latest).map(|(hole, _)| *hole.end()).chain(hidden);
    let first = skipped.map(|skipped| skipped.saturating_add(1)).fold(first, u64::max);
    let open = holes.into_iter().filter(|(_, is_accepted)| !is_accepted).map(|(hole, _)| hole);
    let ahead = last_order.filter(|order| *order > last).map(|order| last + 1..=order);
    Plan {
        records: first..=last,
        missing: open.chain(ahead).collect(),
        unaccepted: hidden.filter(|_| hidden > hidden_earlier),
    }
}

/// The start of one attempt to restore.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Start {
    /// The first record that a node needs.
    pub first: u64,
    /// The first record that a node may have in the end.
    pub exposed: u64,
    /// Whether a node has records from an earlier attempt.
    pub is_resumed: bool,
}

impl Start {
    /// Applies rule 6. The backup starts at `oldest`, retention keeps the records from `first` on,
    /// and `progress` has the last record of each node, or 0.
    pub fn new(oldest: u64, first: u64, progress: impl IntoIterator<Item = u64>) -> Self {
        let Some(done) = progress.into_iter().filter(|done| *done > 0).min() else {
            return Self { first, exposed: first, is_resumed: false };
        };
        // The start that retention selects moves as `latest` grows.
        let first = first.min(done.saturating_add(1));
        Self { first, exposed: first.min(oldest), is_resumed: true }
    }

    /// Returns the first record to send, given the last `hidden` one from [`Self::exposed`] on.
    ///
    /// # Errors
    /// That record, if a node may have it already.
    pub const fn after(self, hidden: Option<u64>) -> Result<u64, u64> {
        match hidden {
            None => Ok(self.first),
            Some(hidden) if self.is_resumed => Err(hidden),
            Some(hidden) => Ok(hidden.saturating_add(1)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::vec;

    fn intact() -> Observation {
        Observation {
            records: 10..=50,
            needed: 10,
            is_latest: true,
            holes: Vec::new(),
            hidden: None,
            hidden_earlier: None,
            last_order: Some(50),
        }
    }

    #[test]
    fn latest_starts_after_its_holes_and_names_the_open_ones_that_it_needs() {
        assert_eq!(plan(intact()), Plan { records: 10..=50, missing: vec![], unaccepted: None });
        let holes = vec![(1..=9, false), (20..=21, false), (30..=31, true), (51..=52, false)];
        let seen = Observation { holes, last_order: Some(53), ..intact() };
        let Plan { records, missing, .. } = plan(seen.clone());
        assert_eq!((records, missing), (32..=50, vec![20..=21, 51..=53]));
        let named = Observation { is_latest: false, needed: 1, last_order: None, ..seen };
        let Plan { records, missing, .. } = plan(named);
        assert_eq!((records, missing), (10..=50, vec![1..=9, 20..=21]));
    }

    #[test]
    fn start_after_a_hidden_entry_needs_consent_only_once() {
        for (hidden_earlier, unaccepted) in
            [(None, Some(20)), (Some(19), Some(20)), (Some(20), None)]
        {
            let planned = plan(Observation { hidden: Some(20), hidden_earlier, ..intact() });
            assert_eq!((planned.records, planned.unaccepted), (21..=50, unaccepted));
        }
    }

    #[test]
    fn resumed_restore_serves_the_slowest_node_and_cannot_withhold_anything() {
        let fresh = Start::new(1, 10, [0, 0]);
        assert_eq!((fresh.exposed, fresh.after(None), fresh.after(Some(20))), (10, Ok(10), Ok(21)));
        let resumed = Start::new(2, 10, [0, 7, 5]);
        assert_eq!((resumed.exposed, resumed.after(None)), (2, Ok(6)));
        assert_eq!(resumed.after(Some(3)), Err(3));
        assert_eq!(Start::new(2, 10, [30]).first, 10);
    }

    #[test]
    fn longest_backup_that_starts_earlier_stands_in_for_records_that_have_not_expired() {
        let backups = || [('a', 1..=90), ('b', 41..=90), ('c', 1..=40), ('d', 171..=200)];
        assert_eq!(stand_in(backups(), 171, 169), Some('b'));
        assert_eq!(stand_in(backups(), 41, 0), Some('a'));
        assert_eq!(stand_in(backups(), 171, 170), None);
    }

    #[test]
    fn backups_between_the_checkpoint_and_the_point_are_tried_closest_first() {
        let ends = [(3, 'a'), (4, 'b'), (5, 'c'), (8, 'd'), (8, 'e'), (9, 'f')];
        assert_eq!(closer_ends(ends, 4, 8), [(8, 'e'), (8, 'd'), (5, 'c')]);
    }
}
