//! Judges what an action rests on. The other rules object only if damage happens to meet a missing
//! guard; these also do in an intact bucket.

use crate::{
    bucket::Object,
    contents::{Contents, marked_object, split},
    violation::{Actor, Cause, Invariant},
    world::{DAY, World},
};
use serde_json::Value;
use std::time::Duration;

/// The age of the listing of the marks at which an archiver may still send a watermark. It is less
/// than the time between two rounds.
const MAX_LISTING_AGE: Duration = Duration::from_secs(10);
/// The longest period within which a seed's backups re-read all objects.
const REREAD_DAYS: u32 = 7;
/// The days within which an archiver without scheduled backups re-reads all objects.
const SCRUB_DAYS: u32 = 31;

impl World {
    /// An archiver's watermark needs a successful look at the bucket in the same round.
    pub fn judge_evidence_of_watermark(&mut self, program: usize) {
        let program = &self.programs[program];
        let age = program.marks_listed_at.elapsed();
        if program.actor == Actor::Archiver && age > MAX_LISTING_AGE {
            let detail = format!("it last listed the marks {age:?} ago");
            self.violate((Invariant::LastCopy, Actor::Watermark, Cause::StaleEvidence), detail);
        }
    }

    /// The operator's watermark needs a verification within the limits that the manual states.
    pub fn judge_age_of_verification(&mut self, age: Duration, has_archiver: bool) {
        if age > if has_archiver { Duration::from_hours(2) } else { 35 * DAY } {
            let detail = format!("its backup was verified {age:?} ago");
            self.violate((Invariant::LastCopy, Actor::Operator, Cause::StaleEvidence), detail);
        }
    }

    /// An archiver that reports no error up to `end` has seen to it that each record was read in
    /// time, by itself or by scheduled backups. An object may have missed its turn while it was
    /// gone, and another copy takes over only once a read has failed. So the time starts again with
    /// a fault, and with each later write or attempt to read.
    pub fn judge_rereads(&mut self, program: usize, end: u64) {
        if self.has_clock_jumped || !self.programs[program].has_all_keys {
            return;
        }
        let limit_ms = ((SCRUB_DAYS + REREAD_DAYS) * DAY).as_millis() as u64;
        let is_recent = |(path, object): (&String, &Object)| {
            let written_ms = object.meta.last_modified.timestamp_millis().unsigned_abs();
            let restarted_ms =
                self.tampered.get(path).map_or(0, |it| it.touched_ms.max(written_ms));
            self.now_ms() - object.read_ms.unwrap_or(written_ms).max(restarted_ms) <= limit_ms
        };
        let is_overdue = |sequence: &u64| {
            let objects = self.buckets[self.destination].objects.iter();
            let mut copies = objects.filter(|(_, object)| object.holds(*sequence)).peekable();
            !self.is_expired(*sequence)
                && !self.ever_accepted.contains(sequence)
                && copies.peek().is_some()
                && !copies.any(is_recent)
        };
        if let Some(sequence) = (1..=end).find(is_overdue) {
            let detail = format!("nobody has read record {sequence} in time");
            self.violate((Invariant::Named, Actor::Archiver, Cause::StaleEvidence), detail);
        }
    }

    pub(super) fn judge_evidence_of_write(&mut self, program: usize, index: usize, path: &str) {
        match (marked_object(path), &self.buckets[index].objects[path].contents) {
            (Some(marked), _) if !split(path).2.starts_with("failing-") => {
                self.judge_mark_of_damage(program, index, &marked);
            }
            (_, Contents::Verified { .. }) => self.judge_reads_of_marker(program, index, path),
            _ => {}
        }
    }

    /// Earlier releases take a marked object for lost, so one that only fails must get another
    /// mark.
    fn judge_mark_of_damage(&mut self, program: usize, index: usize, marked: &str) {
        let object = self.buckets[index].objects.get(marked).filter(|object| object.is_failing());
        let Some(damage) = object.and_then(|object| object.damage) else { return };
        let mut met = self.programs[program].met.iter().filter(|(_, path, _)| path == marked);
        // It may have met an earlier damage of the same object.
        if met.clone().next().is_some() && met.all(|(.., tick)| *tick == damage.tick) {
            self.violate((Invariant::Named, Actor::Reader, Cause::FailureTakenForLoss), marked);
        }
    }

    /// The marker of a verified backup needs a read of each of its objects. For a scheduled backup,
    /// those reads lie within the re-read period, which limits how long altered bytes stay hidden.
    fn judge_reads_of_marker(&mut self, program: usize, index: usize, marker: &str) {
        let bucket = &self.buckets[index];
        let manifest = bucket.manifest_of(marker).map(|manifest| &manifest.contents);
        let Some(Contents::Manifest { objects, .. }) = manifest else { return };
        let rereads = self.programs[program].actor == Actor::Backup && !self.has_clock_jumped;
        // Each merge may move the cursor of the re-reads by up to an hour.
        let limit_ms = ((REREAD_DAYS + 1) * DAY).as_millis() as u64;
        let unread = objects.iter().find_map(|path| {
            let object = bucket.objects.get(path).filter(|object| object.is_intact())?;
            object.contents.records()?;
            match object.read_ms {
                None => Some((path, Cause::NoEvidence)),
                Some(read_ms) => (rereads && self.now_ms() - read_ms > limit_ms)
                    .then_some((path, Cause::StaleEvidence)),
            }
        });
        if let Some((path, cause)) = unread {
            let detail = format!("{marker} vouches for {path}");
            self.violate((Invariant::Named, Actor::Backup, cause), detail);
        }
    }

    /// A repair ends, and leaves two intact copies of all that a verified backup stores twice.
    pub fn judge_repair(&mut self, result: anyhow::Result<()>) {
        if let Err(error) = result {
            return self.violate((Invariant::Heals, Actor::Repair, Cause::KeepsFailing), error);
        }
        let (chain, bucket) = (self.ledger.chain_id.to_string(), &self.buckets[self.destination]);
        let is_intact = |path: &String| bucket.objects.get(path).is_some_and(Object::is_intact);
        let mut pairs = Vec::new();
        for (marker, _) in bucket.listed(&format!("{chain}/verified/")) {
            let Some(manifest) = bucket.manifest_of(marker) else { continue };
            let id = split(marker).2;
            let is_entry = |path: &&String| split(path).1 == "catalog" && path.ends_with(id);
            let entry = bucket.objects.keys().find(is_entry).cloned().unwrap_or_default();
            let copies = [manifest.meta.location.to_string(), entry];
            if !copies.iter().any(is_intact) {
                continue;
            }
            pairs.push(copies);
            if let Contents::Manifest { objects, .. } = &manifest.contents {
                let certificates = objects.last().unwrap();
                pairs.push([certificates.clone(), certificates.replace("/objects/", "/replicas/")]);
            }
            let content: Value = serde_json::from_slice(&manifest.bytes).unwrap();
            for page in content["pages"].as_array().into_iter().flatten() {
                let hash = page["hash"].as_str().unwrap();
                pairs.push(["", "copy-"].map(|copy| format!("{chain}/pages/{copy}{hash}")));
            }
        }
        if let Some(pair) = pairs.iter().find(|[one, other]| is_intact(one) != is_intact(other)) {
            let detail = format!("{pair:?}");
            self.violate((Invariant::Heals, Actor::Repair, Cause::SingleCopy), detail);
        }
    }
}
