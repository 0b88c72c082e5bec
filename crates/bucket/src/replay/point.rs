//! Finds the last checkpoint up to a point, which is a sequence or a time to restore to.
//!
//! The rule: a chain begins again only after a checkpoint that a quorum signed, and only if that
//! checkpoint belongs to the backup's history. `docs/internals/decisions/restore.md` has the
//! reasons.

use crate::{
    BackupError,
    format::{point::Point, view::ManifestView},
};
use cretoai_archive::Lineage;
use cretoai_types::{CheckpointCertificate, Sequence};
use jiff::Timestamp;
use std::fmt;

/// A checkpoint of a backup, with the number of payloads and the chain time there.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Mark {
    pub(crate) checkpoint: CheckpointCertificate,
    pub(crate) payloads: u64,
    pub(crate) time: Option<Timestamp>,
}

impl Mark {
    /// Returns whether the checkpoint is not after `point`.
    fn is_within(&self, point: Point) -> bool {
        match point {
            Point::Sequence(sequence) => self.checkpoint.state.sequence.0 <= sequence,
            Point::Time(point) => self.time.is_some_and(|time| time <= point),
        }
    }
}

impl fmt::Display for Mark {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "sequence {}", self.checkpoint.state.sequence)?;
        match self.time {
            Some(time) => write!(f, " at {time}"),
            None => Ok(()),
        }
    }
}

/// Looks for the last checkpoint before a point, while a backup is replayed.
#[derive(Debug)]
pub(crate) struct Search {
    point: Point,
    /// The last sequence of the chains that this one continues.
    opening: Sequence,
    /// The first checkpoint after the point.
    first_after: Option<Mark>,
    /// The last checkpoint up to the point.
    last_within: Option<Mark>,
}

impl Search {
    /// Starts a search in the backup `id`. Fails if that backup ends before the point.
    pub(crate) fn begin(
        id: &str,
        manifest: &ManifestView,
        lineage: &Lineage,
        point: Point,
    ) -> Result<Self, BackupError> {
        let ends_before = match point {
            Point::Sequence(sequence) => sequence > manifest.sequence,
            Point::Time(time) => time > manifest.made_at,
        };
        if ends_before {
            let reason = format!(
                "it was made at {} and ends at sequence {}; name an earlier point, or a newer \
                 backup",
                manifest.made_at, manifest.sequence
            );
            return Err(BackupError::Outside { point, id: id.to_owned(), why: reason });
        }

        let newest = lineage.0.last();
        let opening = newest.map_or(Sequence(0), |chain| chain.genesis.genesis.opening());
        Ok(Self { point, opening, first_after: None, last_within: None })
    }

    /// Considers a checkpoint of the backup. They may come in any order, and those of earlier
    /// chains are ignored.
    pub(crate) fn pass(&mut self, mark: Mark) {
        let sequence = |mark: &Mark| mark.checkpoint.state.sequence;
        if sequence(&mark) <= self.opening {
            return;
        }

        if mark.is_within(self.point) {
            self.last_within =
                self.last_within.take().into_iter().chain([mark]).max_by_key(sequence);
        } else {
            self.first_after =
                self.first_after.take().into_iter().chain([mark]).min_by_key(sequence);
        }
    }

    /// Returns whether it has seen a checkpoint up to the point.
    pub(crate) const fn has_found(&self) -> bool {
        self.last_within.is_some()
    }

    /// Returns whether it has seen a checkpoint after the point.
    pub(crate) const fn has_later(&self) -> bool {
        self.first_after.is_some()
    }

    /// Returns the last checkpoint up to the point. Without one, the error names the first
    /// checkpoint that could be restored.
    pub(crate) fn end(self, id: &str) -> Result<Mark, BackupError> {
        let Self { point, opening, first_after, last_within } = self;
        last_within.ok_or_else(|| {
            let before = if opening.0 == 0 {
                String::new()
            } else {
                format!(", or a backup of the chain that it continues after sequence {opening}")
            };
            let reason = match first_after {
                Some(first) => format!(
                    "the first checkpoint of its chain is after {first}; name that or a later \
                     point{before}"
                ),
                None => "its chain has no checkpoint; restore all of it".to_owned(),
            };
            BackupError::Outside { point, id: id.to_owned(), why: reason }
        })
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use crate::format::point::parse_timestamp;
    use cretoai_types::{CheckpointState, Epoch, Hash};

    #[test]
    fn timestamps_take_the_forms_of_searches() {
        let parse = |text| parse_timestamp(text).unwrap().to_string();
        assert_eq!(parse("2026-03-01 08:00 Europe/Berlin"), "2026-03-01T07:00:00Z");
        assert_eq!(parse("2026-03-01T07:00:00.000001Z"), "2026-03-01T07:00:00.000001Z");
        assert!(parse_timestamp("1h").unwrap() < Timestamp::now());
        assert!(parse_timestamp("2027").unwrap_err().contains("not seconds or a year"));
    }

    fn mark(sequence: u64) -> Mark {
        let state = CheckpointState {
            epoch: Epoch(0),
            sequence: Sequence(sequence),
            chain_hash: Hash::ZERO,
            tips: Vec::new(),
            root: Hash::ZERO,
            successor: None,
        };
        let checkpoint = CheckpointCertificate { state, signatures: Vec::new() };
        let time = Timestamp::from_second(sequence as i64).ok();
        Mark { checkpoint, payloads: 0, time }
    }

    fn found(point: Point, opening: u64) -> Result<u64, String> {
        let mut search =
            Search { point, opening: Sequence(opening), first_after: None, last_within: None };
        (1..=4).for_each(|n| search.pass(mark(n * 64)));
        let mark = search.end("id").map_err(|error| error.to_string())?;
        Ok(mark.checkpoint.state.sequence.0)
    }

    #[test]
    fn a_point_means_the_last_checkpoint_before_it() {
        let at = |second| Point::Time(Timestamp::from_second(second).unwrap());
        for (point, sequence) in [
            (Point::Sequence(64), 64),
            (Point::Sequence(127), 64),
            (Point::Sequence(9_999), 256),
            (at(128), 128),
            (at(191), 128),
        ] {
            assert_eq!(found(point, 0), Ok(sequence), "{point}");
        }
    }

    #[test]
    fn a_point_before_the_first_checkpoint_is_refused_with_the_first_one() {
        let early = found(Point::Sequence(63), 0).unwrap_err();
        assert!(early.contains("sequence 63") && early.contains("sequence 64"), "{early}");
        // The chain before has checkpoints, too, but they belong to its own backups.
        let old = found(Point::Sequence(130), 128).unwrap_err();
        assert!(old.contains("sequence 192") && old.contains("continues"), "{old}");
    }
}
