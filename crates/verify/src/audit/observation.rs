//! What the observers of an extract saw, as its report states it.

use super::{evidence::Scan, sightings::Observed};
use crate::{anchor::Anchor, extract::Restore};

/// When the observers, taken together, saw the extract's history.
#[derive(Clone, Copy, Debug)]
pub(super) struct Observation {
    /// The earliest sighting, which may be outside the period.
    pub(super) first_ms: Option<u64>,
    /// The earliest of the longest intervals of the period without a sighting.
    pub(super) pause: (u64, u64),
}

impl Observation {
    pub(super) fn new(scan: &Scan, files: &[Observed<'_>]) -> Self {
        let tracks = files.iter().flat_map(|file| &file.tracks);
        let sightings = tracks.flat_map(|track| &track.sightings);
        let mut times: Vec<u64> = sightings.map(|(seen_ms, _)| *seen_ms).collect();
        times.sort_unstable();

        let (start, end) = scan.period();
        let inside = times.iter().copied().filter(|time| (start..end).contains(time));
        let mut pause = (start, start);
        let mut previous = start;
        for time in inside.chain([end]) {
            if time - previous > pause.1 - pause.0 {
                pause = (previous, time);
            }
            previous = time;
        }
        Self { first_ms: times.first().copied(), pause }
    }
}

/// The records that a chain had after the last one that a restore kept.
#[derive(Clone, Copy, Debug)]
pub(super) struct LostTail {
    pub(super) restore: Restore,
    /// The newest of them that an observer saw.
    pub(super) newest: Option<Anchor>,
}

impl LostTail {
    /// Returns one tail for each restore in the period.
    pub(super) fn all(scan: &Scan, files: &[Observed<'_>]) -> Vec<Self> {
        let tail = |restore: &Restore| {
            let lost = files.iter().flat_map(|file| &file.lost);
            let own = lost.filter(|anchor| anchor.chain_id == restore.chain_id);
            let newest = own.max_by_key(|anchor| (anchor.sequence, anchor.time_ms)).copied();
            Self { restore: *restore, newest }
        };
        scan.history.restores.iter().map(tail).collect()
    }
}
