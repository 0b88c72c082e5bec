//! The promises of the trash, which hold whatever its callers ask for.

use crate::{
    bucket::Object,
    contents::{Contents, original, split},
    violation::{Actor, Cause, Invariant},
    world::{TRASH_DELAY, World},
};
use std::ops::RangeInclusive;

/// The directories in which a name stands for one content.
const IMMUTABLE: [&str; 10] = [
    "objects",
    "replicas",
    "continuous",
    "pages",
    "backups",
    "catalog",
    "tails",
    "erasures",
    "cutoffs",
    "trash",
];

impl World {
    fn violate_trash(&mut self, cause: Cause, detail: &str) {
        self.violate((Invariant::LastCopy, Actor::Trash, cause), detail);
    }

    /// Two programs may both repair an object after a fault. Any other overwrite is a violation.
    pub fn judge_overwrite(&mut self, bucket: usize, path: &str, old: &Object) {
        let is_repair =
            self.tampered.contains_key(path) || self.resolve(bucket) != self.destination;
        if old.is_intact() && !is_repair && IMMUTABLE.contains(&split(path).1) {
            self.violate_trash(Cause::Overwritten, path);
        }
    }

    /// Judges a delete that has taken effect.
    pub fn judge_delete(&mut self, program: usize, index: usize, path: &str, object: &Object) {
        let (actor, directory) = (self.programs[program].actor, split(path).1);
        let age_ms = self.now_ms() - object.meta.last_modified.timestamp_millis().unsigned_abs();
        if directory == "erasures" || (directory == "held" && actor != Actor::Repair) {
            self.violate_trash(Cause::NoCopy, path);
        }
        // An administrator may discard what cannot be read, and a move drops a bad copy.
        if !object.is_intact() && (actor == Actor::Repair || !object.is_failing()) {
            return;
        }
        if directory == "trash"
            && object.is_intact()
            && u128::from(age_ms) < TRASH_DELAY.as_millis()
            && actor != Actor::Repair
        {
            self.violate_trash(Cause::TooEarly, path);
        }
        let (Contents::Records(records)
        | Contents::Increment(records)
        | Contents::Trashed(records)) = &object.contents
        else {
            return;
        };
        if self.is_hostile {
            return self.judge_survival(records.clone(), &format!("the delete of {path}"));
        }
        // A fault may hit the other copy at any time, so here its read is what counts.
        let (program, bucket) = (&self.programs[program], &self.buckets[index]);
        let reads = program
            .reads
            .iter()
            .filter(|((read_in, _), tick)| *read_in == index && **tick > program.job_started);
        let mut copies = Vec::new();
        for ((_, other), _) in reads {
            if original(other).as_deref() == Some(path) || original(path).as_ref() == Some(other) {
                return;
            }
            if directory != "objects" && split(other).1 == "objects" {
                copies.extend(bucket.objects.get(other).or(bucket.deleted.get(other)));
            }
        }
        let unread = records.clone().find(|sequence| {
            !self.is_expired(*sequence) && !copies.iter().any(|copy| copy.holds(*sequence))
        });
        if let Some(sequence) = unread {
            self.violate_trash(
                Cause::NoEvidence,
                &format!("{path} is deleted without a read of another record {sequence}"),
            );
        }
    }

    /// Without damage, each record that has not expired is in the bucket or in its trash.
    pub(super) fn judge_survival(&mut self, mut records: RangeInclusive<u64>, action: &str) {
        let bucket = &self.buckets[self.destination];
        let intact = bucket.intact_records(self.ledger.end());
        let is_lost = |sequence: &u64| {
            !intact[*sequence as usize]
                && !bucket.is_in_trash(*sequence)
                && !self.is_expired(*sequence)
        };
        if let Some(sequence) = records.find(is_lost) {
            self.violate_trash(Cause::NoCopy, &format!("{action} gives up record {sequence}"));
        }
    }

    /// Notes the records that the increment or the marker at `path` has archived.
    pub(super) fn note_archived(&mut self, index: usize, path: &str) {
        let bucket = &self.buckets[index];
        match (&bucket.objects[path].contents, bucket.manifest_of(path).map(|it| &it.contents)) {
            (Contents::Increment(records), _) => self.archived.extend(records.clone()),
            (Contents::Verified { .. }, Some(Contents::Manifest { objects, .. })) => {
                let named =
                    objects.iter().filter_map(|path| bucket.objects.get(path)?.contents.records());
                self.archived.extend(named.cloned().flatten());
            }
            _ => {}
        }
    }
}
