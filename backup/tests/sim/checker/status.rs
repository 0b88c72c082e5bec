//! Invariant 2, for the results of `check` and the archiver's status.

use crate::{
    bucket::Bucket,
    contents::{Contents, split},
    violation::{Actor, Cause, Invariant},
    world::World,
};
use std::{collections::BTreeMap, ops::RangeInclusive};

/// What a program says about the ledger in a bucket.
pub struct Status {
    pub actor: Actor,
    /// The records that it says are there, apart from the holes.
    pub records: RangeInclusive<u64>,
    /// Each with whether it counts as accepted.
    pub holes: Vec<(RangeInclusive<u64>, bool)>,
    /// Whether it reports a problem other than these holes.
    pub has_other_problem: bool,
    /// Whether it warns of later records that no verified backup has.
    pub has_warning: bool,
    /// Whether it has read every object, and not only listed them.
    pub has_read_all: bool,
}

/// Returns the cause if the directory of `chain` shows that records after `end` were archived.
/// Where that looks like an interrupted backup, a warning is enough.
pub fn unreported_end(bucket: &Bucket, chain: &str, end: u64, has_warning: bool) -> Option<Cause> {
    let is_newest = |marker: &String| {
        bucket.listed(chain).all(|(path, _)| split(path).1 != "verified" || path <= marker)
    };
    let evidence = bucket.listed(chain).filter_map(|(path, object)| {
        let is_intact = object.is_intact();
        let (last, cause) = match &object.contents {
            Contents::Verified { end } => match bucket.manifest_of(path) {
                Some(manifest) if manifest.is_intact() => (*end, Cause::EndIgnored),
                Some(manifest) if manifest.is_listed() && is_newest(path) => {
                    (*end, Cause::EndDamaged)
                }
                Some(manifest) if manifest.is_listed() => (*end, Cause::EndMisdated),
                _ => (*end, Cause::EndLost),
            },
            Contents::Increment(records) => (*records.end(), Cause::EndBeforeIncrement),
            Contents::Records(records) if is_intact => (*records.end(), Cause::EndUnverified),
            Contents::Manifest { end, .. } | Contents::Certificates { end } if is_intact => {
                (*end, Cause::EndUnverified)
            }
            _ if split(path).1 == "catalog" => {
                (split(path).2[..20].parse().unwrap(), Cause::EndLost)
            }
            _ => return None,
        };
        (last.min(bucket.archived_end) > end).then_some(cause)
    });
    evidence.max().filter(|cause| *cause != Cause::EndUnverified || !has_warning)
}

impl World {
    /// Notes that a program has had the chance to report the damage that it has read.
    pub fn note_met_damage(&mut self, program: usize) {
        let actor = self.programs[program].actor;
        for (bucket, path, tick) in std::mem::take(&mut self.programs[program].met) {
            let damage =
                self.buckets[bucket].objects.get_mut(&path).and_then(|it| it.damage.as_mut());
            if let Some(damage) = damage.filter(|damage| damage.tick == tick) {
                damage.met_by.get_or_insert(actor);
                damage.shown.get_or_insert(self.tick);
            }
        }
    }

    /// Judges a status of the destination. `before` is that bucket when the program began to look.
    /// What changed in between may be reported either way.
    pub fn judge_status(&mut self, before: &Bucket, status: &Status) {
        let earlier = self.untrue(before, status);
        for (sequence, (actor, cause)) in self.untrue(&self.buckets[self.destination], status) {
            if earlier.get(&sequence) == Some(&(actor, cause)) {
                let detail = format!("{:?} does not name record {sequence}", status.actor);
                self.violate((Invariant::Named, actor, cause), detail);
            }
        }
        if status.has_read_all {
            // An acceptance ends once the product has read its records again.
            let is_hole = |sequence| status.holes.iter().any(|(hole, _)| hole.contains(&sequence));
            self.accepted
                .retain(|sequence| !status.records.contains(sequence) || is_hole(*sequence));
        }
    }

    /// The records that a status should name and does not, each with the culprit and the cause.
    fn untrue(&self, bucket: &Bucket, status: &Status) -> BTreeMap<u64, (Actor, Cause)> {
        let (chain, intact) =
            (self.ledger.chain_id.to_string(), bucket.intact_records(self.ledger.end()));
        let (first, mut end) = (*status.records.start(), *status.records.end());
        let mut untrue = BTreeMap::new();
        for sequence in (1..=end).filter(|sequence| !self.is_expired(*sequence)) {
            let own = |cause| Some((Actor::Check, cause));
            let verdict = match status.holes.iter().find(|(hole, _)| hole.contains(&sequence)) {
                Some((_, false)) => None,
                _ if self.accepted.contains(&sequence) => None,
                Some(_) if self.ever_accepted.contains(&sequence) => own(Cause::StaleAcceptance),
                Some(_) => own(Cause::NeverAccepted),
                None if sequence < first && self.is_on_a_node(sequence) => None,
                None if sequence < first => own(late_start(bucket, &chain, sequence)),
                None if intact[sequence as usize] => None,
                None if status.actor == Actor::Archiver
                    && self.ever_accepted.contains(&sequence) =>
                {
                    own(Cause::StaleAcceptance)
                }
                None => unnamed_damage(bucket, &chain, sequence, status),
            };
            untrue.extend(verdict.map(|verdict| (sequence, verdict)));
        }
        // `check` reads the increments, but states the end of the backup.
        for (_, object) in bucket.listed(&chain).filter(|(_, object)| object.is_intact()) {
            if let Contents::Increment(records) = &object.contents
                && records.contains(&(end + 1))
            {
                end = *records.end();
            }
        }
        if !status.has_other_problem && !self.is_on_a_node(end + 1) {
            let cause = unreported_end(bucket, &chain, end, status.has_warning);
            untrue.extend(cause.map(|cause| (end + 1, (Actor::Check, cause))));
        }
        untrue
    }
}

fn late_start(bucket: &Bucket, chain: &str, sequence: u64) -> Cause {
    let mut starts = bucket.listed(chain).filter_map(|(path, _)| {
        split(path).2.strip_prefix("from-")?.split('-').next()?.parse::<u64>().ok()
    });
    if starts.any(|start| start <= sequence) { Cause::StartIgnored } else { Cause::StartUnknown }
}

/// Explains why a record without an intact copy counts as present. Of several copies, the program
/// may rely on the one whose damage is hardest to see. Returns `None` if it could not see that.
fn unnamed_damage(
    bucket: &Bucket,
    chain: &str,
    sequence: u64,
    status: &Status,
) -> Option<(Actor, Cause)> {
    let mut verdict = (u8::MAX, Actor::Check, Cause::LostCopy);
    for (path, copy) in bucket.objects.iter().filter(|(_, it)| it.holds(sequence) && it.is_listed())
    {
        let (damage, marks) = (copy.damage?, bucket.marked_by(path));
        verdict = verdict.min(match (damage.harm.is_hidden(), damage.met_by) {
            _ if status.has_read_all => (0, Actor::Check, Cause::DamagedCopy),
            _ if marks.contains(&chain) => (3, Actor::Check, Cause::MarkedCopy),
            (true, _) if !marks.is_empty() => (1, Actor::Restore, Cause::MarkNotInherited),
            (true, Some(Actor::Check)) => (1, Actor::Check, Cause::NotReported),
            (true, Some(_)) => (1, Actor::Reader, Cause::NotReported),
            (true, None) => return None,
            _ => (2, Actor::Check, Cause::WrongSize),
        });
    }
    Some((verdict.1, verdict.2))
}
