//! Invariant 1, for each delete, overwrite, watermark and retired destination, and the markers of
//! verified backups on which those rest.

use crate::{
    bucket::{Harm, Object},
    contents::{Contents, split},
    scheduler::Program,
    violation::{Actor, Cause, Invariant},
    world::World,
};
use std::ops::RangeInclusive;

/// The check that precedes an action.
pub struct Checked {
    /// The ticks at which the program looked at the objects, and at the marks.
    objects: u64,
    marks: u64,
    /// The damaged objects that it has read itself.
    met: Vec<String>,
    /// Whether the action requires a read, which no damage escapes.
    must_read: bool,
}

impl Checked {
    /// The two exemptions: damage after this check, and damage after the last read that showed in
    /// neither a size nor a mark at this check.
    fn exempts(&self, path: &str, object: &Object) -> bool {
        object.damage.is_some_and(|damage| {
            let is_hidden = damage.harm.is_hidden()
                && object.was_read
                && damage.shown.is_none_or(|shown| shown > self.marks)
                && self.met.iter().all(|met| met != path);
            damage.tick > self.objects || (is_hidden && !self.must_read)
        })
    }
}

impl World {
    fn checked_at(&self, program: usize, objects: u64) -> Checked {
        let program = &self.programs[program];
        // The archiver's tasks run side by side, and tell each other by marks.
        let met = program.met.iter().filter(|_| program.actor != Actor::Archiver);
        let met = met.map(|(_, path, _)| path.clone()).collect();
        Checked { objects, marks: program.marks_listed.max(objects), met, must_read: false }
    }

    /// The check that precedes a watermark which `program` sends now.
    pub fn checked_for_watermark(&self, program: usize) -> Checked {
        let Program { actor, listed, job_started, .. } = self.programs[program];
        self.checked_at(program, if actor == Actor::Archiver { listed } else { job_started })
    }

    /// Returns the first of `records` whose last intact copy is given up, and why.
    fn given_up(
        &self,
        mut records: impl Iterator<Item = u64>,
        archive: &[usize],
        checked: &Checked,
    ) -> Option<(u64, Cause)> {
        let buckets = || archive.iter().map(|bucket| &self.buckets[*bucket]);
        let intact: Vec<_> =
            buckets().map(|bucket| bucket.intact_records(self.ledger.end())).collect();
        records.find_map(|sequence| {
            if intact.iter().any(|intact| intact[sequence as usize]) || self.is_expired(sequence) {
                return None;
            }
            let mut cause = Cause::NoCopy;
            for bucket in buckets() {
                for (path, copy) in bucket.objects.iter().filter(|(_, copy)| copy.holds(sequence)) {
                    if checked.exempts(path, copy) {
                        return None;
                    }
                    cause = cause.min(if copy.is_listed() {
                        Cause::DamagedCopy
                    } else {
                        Cause::LostCopy
                    });
                }
            }
            Some((sequence, cause))
        })
    }

    /// The buckets that the administrator keeps.
    fn archive(&self) -> Vec<usize> {
        [self.destination].into_iter().chain(self.earlier).collect()
    }

    /// Judges that `object` has left its place. A move to the trash needs a listing, but no read.
    pub fn judge_removal(&mut self, program: usize, bucket: usize, path: &str, object: &Object) {
        let archive = self.archive();
        // An object whose reads fail may return, so it counts as a copy.
        let is_copy = (object.is_intact() || object.is_failing()) && archive.contains(&bucket);
        let is_copy = is_copy && self.programs[program].actor != Actor::Repair;
        let Some(records) = object.contents.records().filter(|_| is_copy) else { return };
        let records = records.clone().filter(|sequence| !self.is_kept_by_a_node(*sequence));
        let Program { job_started, has_all_keys, .. } = self.programs[program];
        let checked = Checked {
            must_read: has_all_keys && split(path).1 != "objects",
            ..self.checked_at(program, job_started)
        };
        if let Some((sequence, cause)) = self.given_up(records, &archive, &checked) {
            let is_own = split(path).0 == self.ledger.chain_id.to_string();
            let actor = if is_own { Actor::Prune } else { Actor::Expiry };
            let detail = format!("{path} had the last intact copy of record {sequence}");
            self.violate((Invariant::LastCopy, actor, cause), detail);
        }
    }

    /// Judges a delete in the running chain's directory by the holds that preceded the job. A job
    /// may overlook a marker or a manifest that has returned since it started.
    pub fn judge_hold(&mut self, program: usize, bucket: usize, path: &str, deleted: &Object) {
        let (program, bucket) = (&self.programs[program], &self.buckets[bucket]);
        let holds = format!("{}/held/", self.ledger.chain_id);
        let is_known = |path: &str, object: &Object| {
            let tampering = self.tampered.get(path);
            object.is_listed()
                && tampering.is_none_or(|it| it.tick.max(object.written()) < program.job_started)
        };
        let is_broken = bucket.listed(&holds).any(|(hold, marker)| {
            let manifest = format!("{}/backups/{}.json", split(hold).0, split(hold).2);
            let stored = bucket.objects.get(&manifest);
            let removed = (manifest == path).then_some(deleted);
            let names_it = stored.is_some_and(|object| {
                matches!(&object.contents, Contents::Manifest { objects, .. }
                    if objects.iter().any(|named| named == path))
            });
            marker.written() < program.job_started
                && is_known(hold, marker)
                && stored.or(removed).is_none_or(|object| is_known(&manifest, object))
                && (names_it || manifest == path)
        });
        if is_broken && program.actor != Actor::Repair {
            self.violate((Invariant::LastCopy, Actor::Prune, Cause::Held), path);
        }
    }

    /// Judges a watermark that lets a node prune `records`. All nodes get it, so none has a copy.
    pub fn judge_watermark(
        &mut self,
        program: usize,
        checked: &Checked,
        node: usize,
        records: RangeInclusive<u64>,
    ) {
        if self.is_hostile {
            return self.judge_survival(records, "a watermark");
        }
        let program = &self.programs[program];
        let actor = program.actor;
        let archive =
            Vec::from_iter(self.archive().into_iter().chain(self.nodes[node].first_mount_point));
        if let Some((sequence, cause)) = self.given_up(records, &archive, checked) {
            let cause = if program.mount_point.is_some() { Cause::Unmounted } else { cause };
            let detail = format!("{actor:?} releases record {sequence}, which only the nodes have");
            self.violate((Invariant::LastCopy, Actor::Watermark, cause), detail);
        }
    }

    /// Judges the statement that the earlier destination can be retired, and retires it.
    pub fn retire(&mut self, program: usize) {
        let Some(earlier) = self.earlier.take() else { return };
        self.log_as(program, format_args!("says that bucket {earlier} can be retired"));
        for order in self.orders.iter_mut().filter(|order| order.archived_in.contains(&earlier)) {
            order.archived_in.insert(self.destination);
        }
        let intact = self.buckets[earlier].intact_records(self.ledger.end());
        let records = (1..=self.ledger.end()).filter(|sequence| {
            (intact[*sequence as usize] || self.buckets[earlier].is_in_trash(*sequence))
                && !self.is_kept_by_a_node(*sequence)
                && !self.accepted.contains(sequence)
        });
        let checked = &self.checked_at(program, self.programs[program].started);
        if let Some((sequence, cause)) = self.given_up(records, &[self.destination], checked) {
            let is_orphan = cause == Cause::NoCopy && !self.buckets[earlier].is_named(sequence);
            let cause = if is_orphan { Cause::Orphan } else { cause };
            let detail = format!("bucket {earlier} has the last intact copy of record {sequence}");
            self.violate((Invariant::LastCopy, Actor::Copy, cause), detail);
        }
    }

    /// Judges a write that has taken effect.
    pub fn judge_write(&mut self, program: usize, bucket: usize, path: &str) {
        if self.is_hostile {
            return self.note_archived(bucket, path);
        }
        self.note_archived_orders(bucket, path);
        self.judge_evidence_of_write(program, bucket, path);
        match self.buckets[bucket].objects[path].contents {
            Contents::Verified { .. } => self.judge_marker(program, bucket, path),
            Contents::Records(_) | Contents::Increment(_)
                if !path.contains('.')
                    && (self.is_copy_with_key(program)
                        || self.was_encrypted(program, bucket, path)) =>
            {
                self.violate((Invariant::Encrypted, Actor::Backup, Cause::Plaintext), path);
            }
            _ => {}
        }
    }

    /// Whether the bucket had records before the job that wrote `new` began, and only encrypted
    /// ones. That is not so if its trash has `new`, from where a job may take it back.
    fn was_encrypted(&self, program: usize, bucket: usize, new: &str) -> bool {
        let entry = format!("{}.", new.replacen("/objects/", "/trash/objects.", 1));
        // The entry of an encrypted object has one more part, which is the key's ID.
        if self.buckets[bucket].listed(&entry).any(|(path, _)| path.split('.').count() == 3) {
            return false;
        }
        let is_other = |(path, object): &(&String, &Object)| {
            *path != new && matches!(object.contents, Contents::Records(_))
        };
        let others: Vec<_> = self.buckets[bucket].objects.iter().filter(is_other).collect();
        let is_older = |object: &Object| object.written() < self.programs[program].job_started;
        others.iter().all(|(path, _)| path.contains('.'))
            && others.iter().any(|(_, object)| object.is_listed() && is_older(object))
    }

    /// Whether `program` is a copy to a destination that has a key.
    fn is_copy_with_key(&self, program: usize) -> bool {
        let Program { actor, has_all_keys, .. } = self.programs[program];
        actor == Actor::Copy && has_all_keys && self.is_encrypted
    }

    /// The marker of a verified backup says that all its objects are intact. A copied one says so
    /// of those that are intact in the source.
    fn judge_marker(&mut self, program: usize, index: usize, marker: &str) {
        let (bucket, checked) =
            (&self.buckets[index], self.checked_at(program, self.programs[program].job_checked));
        let Contents::Manifest { objects, end } = &bucket.manifest_of(marker).unwrap().contents
        else {
            return;
        };
        let source = self.earlier.map(|earlier| &self.buckets[earlier]);
        let source = source.filter(|source| source.manifest_of(marker).is_some());
        let is_owed = |path: &&String| {
            source.is_none_or(|source| source.objects.get(*path).is_some_and(Object::is_intact))
        };
        let is_older =
            source.into_iter().flat_map(|source| source.listed("")).any(|(path, other)| {
                path != marker
                    && matches!(other.contents, Contents::Verified { end: later } if later >= *end)
            });
        let absent = |path: &String| {
            let records = source.and_then(|source| source.objects[path].contents.records());
            let is_expired = records.is_some_and(|records| self.is_expired(*records.end()));
            if is_older || is_expired { Cause::PartialBackup } else { Cause::NoCopy }
        };
        let bad = objects.iter().filter(is_owed).find_map(|path| {
            let Some(object) = bucket.objects.get(path) else {
                return match self.deleted_at.get(&(index, path.clone())) {
                    // A copy's check is its last listing. That delete was judged by itself.
                    Some(at) if source.is_some() && *at > self.programs[program].listed => None,
                    Some(_) => Some((path, Cause::DeletedCopy)),
                    None => Some((path, absent(path))),
                };
            };
            let damage = object.damage.filter(|_| !checked.exempts(path, object))?;
            let cause = match damage.harm {
                Harm::Lost => Cause::LostCopy,
                // A copy looks at no object that is listed, whatever its damage.
                _ if source.is_some() => Cause::DamagedCopy,
                Harm::Emptied | Harm::Truncated => Cause::WrongSize,
                Harm::Altered | Harm::Failing if object.was_read => Cause::DamagedCopy,
                Harm::Altered | Harm::Failing => Cause::NeverRead,
            };
            Some((path, cause))
        });
        if let Some((path, cause)) = bad {
            let actor = if source.is_some() { Actor::Copy } else { Actor::Backup };
            let detail = format!("{marker} vouches for {path}");
            self.violate((Invariant::Named, actor, cause), detail);
        }
    }
}
