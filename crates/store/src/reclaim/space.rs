//! Holds the last measurement of the lasting size. Sealing and pruning subtract from it, and
//! `retention::size_limit` decides by it.

use cretoai_archive::BlockVersion;
use cretoai_types::Sequence;
use std::time::Instant;

/// The form in which records last: whether they are sealed, and in which block version.
pub(crate) type Layout = (bool, BlockVersion);

/// The newest record, and the stable checkpoint.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct Position {
    pub(crate) newest: Sequence,
    pub(crate) stable: Sequence,
}

/// The size of the store after its space was reclaimed.
pub(crate) struct Measurement {
    /// The lasting bytes outside the segments, less an upper bound of those that have left since.
    pub(crate) bytes: u64,
    /// The part of `bytes` that is gone or replaced once the chain has left `position`, at which
    /// the measurement began.
    pub(crate) transient: u64,
    pub(crate) position: Position,
    /// The bytes that neither last nor could be reclaimed, such as the ids of the last minute.
    pub(crate) residue: u64,
    /// The first and the newest record that `bytes` covers.
    pub(crate) first: Sequence,
    pub(crate) newest: Sequence,
    /// The end of the segments, which were merged as far as possible.
    pub(crate) sealed: Sequence,
    pub(crate) layout: Layout,
    pub(crate) taken: Instant,
    /// The earliest start of the next measurement.
    pub(crate) backoff_until: Instant,
}

/// What a store knows about its lasting size.
#[derive(Default)]
pub(crate) struct Space {
    pub(crate) measurement: Option<Measurement>,
    /// While space is being reclaimed: the record up to which that seals, and when it began.
    pub(crate) reclaiming: Option<(Sequence, Instant)>,
}

impl Space {
    /// Notes that at most `bytes` outside the segments became garbage, because the records from
    /// `first` on were sealed.
    pub(crate) fn note_sealed(&mut self, first: Sequence, bytes: u64) {
        if let Some(measured) =
            self.measurement.as_mut().filter(|measured| first <= measured.newest)
        {
            measured.bytes = measured.bytes.saturating_sub(bytes);
        }
    }

    /// Notes that at most `bytes` outside the segments became garbage, because the records
    /// `first..=last` were pruned.
    pub(crate) fn note_pruned(&mut self, first: Sequence, last: Sequence, bytes: u64) {
        if let Some(measured) = self.measurement.as_mut().filter(|measured| first <= measured.first)
        {
            measured.bytes = measured.bytes.saturating_sub(bytes);
            measured.first = last.next();
        }
    }
}
