//! What each observer of a file of anchors saw of an extract's history, and when.

use super::{
    evidence::{Scan, conflict},
    gap::{Gap, GapKind, gap},
    history::Relation,
};
use crate::{
    Error,
    anchor::{Anchor, Anchors},
    verified::date,
};
use cretoai_types::{Hash, Sequence};
use std::collections::BTreeSet;

/// How far a record may be ahead of an outsider's clock, in milliseconds.
pub const CLOCK_SKEW_MS: u64 = 60_000;

/// The sightings of one observer in one file.
#[derive(Default)]
pub(super) struct Track {
    /// The track vouches for nothing before this time.
    pub(super) opens_ms: u64,
    /// The track vouches for nothing from this time on.
    pub(super) closes_ms: u64,
    /// A time, and the newest sequence of the extract that the observer had seen by then.
    pub(super) sightings: Vec<(u64, Sequence)>,
    /// Gaps that no other observer fills, because this one saw records that the extract omits.
    pub(super) objections: Vec<Gap>,
    /// The observer's clock and the number of leaves, also where the head vouches for nothing.
    polls: Vec<(u64, usize)>,
}

/// The longest subsequence whose clock never goes back, which leaves out its outliers.
fn in_order(sightings: &[(usize, u64)]) -> Vec<(usize, u64)> {
    let (mut tails, mut parents) = (Vec::<usize>::new(), Vec::new());
    for (nth, (_, clock)) in sightings.iter().enumerate() {
        let length = tails.partition_point(|tail| sightings[*tail].1 <= *clock);
        parents.push(tails[..length].last().copied());
        match tails.get_mut(length) {
            Some(tail) => *tail = nth,
            None => tails.push(nth),
        }
    }
    let kept = std::iter::successors(tails.last().copied(), |nth| parents[*nth]);
    let mut kept: Vec<_> = kept.map(|nth| sightings[nth]).collect();
    kept.reverse();
    kept
}

const fn key(anchor: &Anchor) -> (Hash, Sequence, Hash, u64) {
    (anchor.chain_id, anchor.sequence, anchor.chain_hash, anchor.time_ms)
}

fn parting(name: &str, first: Anchor, count: usize, agreed_ms: u64) -> Error {
    let when = if (1..first.time_ms).contains(&agreed_ms) {
        format!("between {} and {}", date(agreed_ms), date(first.time_ms))
    } else {
        format!("before {}", date(first.time_ms))
    };
    let conflict = conflict(name, first.into());
    Error::Conflict(format!(
        "{conflict}; the histories parted {when}; anchors that disagree: {count}"
    ))
}

/// A file of anchors that does not contradict an extract.
pub(super) struct Observed<'a> {
    pub(super) anchors: &'a Anchors,
    /// One for each observer.
    pub(super) tracks: Vec<Track>,
    /// The anchors of the period that a restore discarded.
    pub(super) lost: Vec<Anchor>,
    /// Those of the leaves before the first one that is past the extract's end. That one may commit
    /// to other entries of the period, so nothing from there on vouches for this extract.
    relations: Vec<Relation>,
}

impl<'a> Observed<'a> {
    pub(super) fn new(
        scan: &Scan,
        (name, anchors): &'a (String, Anchors),
        delay: u64,
    ) -> Result<Self, Error> {
        let (since, end) = (scan.summary.scope.since_ms.max(1), scan.period().1);
        let (mut relations, mut lost, mut missing) = (Vec::new(), Vec::new(), Vec::new());
        let (mut agreed_ms, mut is_past_end) = (0, false);
        for &anchor in &anchors.leaves {
            let mut relation = scan.relate(anchor);
            match relation {
                Relation::Same if missing.is_empty() => agreed_ms = anchor.time_ms.max(agreed_ms),
                Relation::Same => {}
                // By time, because a fork chooses its own sequences.
                Relation::Foreign | Relation::Conflict if anchor.time_ms < since => {
                    relation = Relation::Foreign;
                }
                _ if anchor.time_ms < since => relation = Relation::Outside,
                Relation::Lost if anchor.time_ms < end || !scan.history.restores.is_empty() => {
                    lost.push(anchor);
                }
                Relation::Conflict => missing.push(anchor),
                Relation::Foreign if anchor.time_ms < end => missing.push(anchor),
                _ => is_past_end = true,
            }
            if !is_past_end {
                relations.push(relation);
            }
        }
        if let Some(first) = missing.first() {
            let count = missing.iter().map(key).collect::<BTreeSet<_>>().len();
            return Err(parting(name, *first, count, agreed_ms));
        }
        let file = Self { anchors, tracks: Vec::new(), lost, relations };
        let tracks = anchors.sightings.iter().map(|seen| file.track(scan, seen, delay)).collect();
        Ok(Self { tracks, ..file })
    }

    /// Whether a leaf is past the extract's end.
    pub(super) fn is_past_end(&self) -> bool {
        self.relations.len() < self.anchors.leaves.len()
    }

    /// The leaf at an index, if it is dated before the period and is not in the extract.
    fn uncompared(&self, index: usize) -> Option<&Anchor> {
        let (anchor, relation) = self.anchors.leaves.get(index).zip(self.relations.get(index))?;
        let is_compared = matches!(relation, Relation::Same | Relation::Lost);
        (!is_compared && !anchor.is_genesis()).then_some(anchor)
    }

    /// The leaf at an index, if it is a record of the extract's history.
    fn matched(&self, index: usize) -> Option<&Anchor> {
        let anchor = self.anchors.leaves.get(index).filter(|anchor| !anchor.is_genesis());
        anchor.filter(|_| self.relations.get(index) == Some(&Relation::Same))
    }

    fn track(&self, scan: &Scan, sightings: &[(usize, u64)], delay: u64) -> Track {
        let (start, end) = scan.period();
        let overdue = start.saturating_add(delay);
        let (mut track, mut read) = (Track::default(), 0);
        let (mut covered, mut covered_ms, mut is_closed) = (Sequence(0), 0, false);
        for (count, clock) in in_order(sightings) {
            let is_in_period = clock + CLOCK_SKEW_MS < end;
            let Some(relations) = self.relations.get(read..count) else {
                track
                    .objections
                    .extend(is_in_period.then(|| gap(GapKind::Unwitnessed, clock, end)));
                break;
            };
            for (anchor, relation) in self.anchors.leaves[read..].iter().zip(relations) {
                if *relation == Relation::Same {
                    (covered, covered_ms) =
                        (covered, covered_ms).max((anchor.sequence, anchor.time_ms));
                }
            }
            track.polls.push((clock, count));
            read = count;
            if covered_ms > clock.saturating_add(delay.max(CLOCK_SKEW_MS)) {
                track.objections.push(gap(GapKind::Unwitnessed, clock, covered_ms));
                continue;
            }
            if covered_ms >= end && is_in_period {
                track.objections.push(gap(GapKind::Unwitnessed, clock, end));
            }
            if self.relations[count - 1] != Relation::Foreign {
                let seen_ms = (covered_ms + 1).clamp(clock, clock + CLOCK_SKEW_MS);
                track.sightings.push((seen_ms, covered));
                is_closed = covered_ms >= end || covered == scan.last.sequence;
            }
        }
        track.opens_ms = match track.sightings.first() {
            None => end,
            // A leaf that the file omits may be dated up to the delay ahead, and still count.
            Some((first, _)) if !self.anchors.is_from_start => first.saturating_add(delay),
            // The delay excuses a late start only of an observer who saw the period run.
            Some((first, _)) if *first > overdue || *first >= end => *first,
            Some(_) => 0,
        };
        // The owner chooses where a range and an extract end, and the next leaf may be in time.
        let has_next = self.anchors.is_witnessed() || self.is_past_end();
        let margin = if has_next && !is_closed { delay } else { 0 };
        track.closes_ms = track.sightings.last().map_or(0, |last| last.0.saturating_sub(margin));
        track
    }
}

/// A file, and those of its tracks that are part of one observer.
pub(super) type Source<'a> = (&'a Observed<'a>, Vec<&'a Track>);

/// The gap up to the last head that appeared in the period, but is dated before it and is not in
/// the extract. The sightings of all sources count as those of one observer.
pub(super) fn backdated(scan: &Scan, sources: &[Source<'_>], delay: u64) -> Gap {
    let (start, end) = scan.period();
    let mut polls = Vec::new();
    for (nth, (_, tracks)) in sources.iter().enumerate() {
        let own = tracks.iter().flat_map(|track| &track.polls);
        polls.extend(own.map(|&(clock, count)| (clock, nth, count)));
    }
    polls.sort_unstable();
    let is_in_period = |clock: u64| (start.max(1)..end).contains(&clock);
    let (mut known, mut previous, mut late_ms) = (BTreeSet::new(), 0, start);
    // For each file, the clock of its last sighting and the number of leaves that were seen.
    let mut progress = vec![(0, 0); sources.len()];
    let mut covered = Sequence(0);
    for (clock, nth, count) in polls {
        let (file, (own_previous, read)) = (sources[nth].0, progress[nth]);
        let is_new =
            |index: usize| file.uncompared(index).is_some_and(|leaf| !known.contains(&key(leaf)));
        // Only a sighting of the same log shows that a leaf below the head came in the period.
        let has_appeared = if is_in_period(own_previous) {
            (read..count).any(is_new)
        } else {
            is_in_period(previous) && count.checked_sub(1).is_some_and(is_new)
        };
        // At the start, an honest head can be older than the period, but by at most the delay.
        let is_overdue = |index: usize| {
            let absent_ms: u64 = if index + 1 == count { previous } else { own_previous };
            let advances = file.matched(index).is_some_and(|leaf| leaf.sequence > covered);
            (advances || is_new(index))
                && absent_ms < end
                && file.anchors.leaves[index].time_ms < absent_ms.saturating_sub(delay)
        };
        let is_late = if clock > start.saturating_add(delay) {
            has_appeared
        } else {
            clock > start && (read..count).any(is_overdue)
        };
        if is_late {
            late_ms = clock;
        }
        let matched = (read..count).filter_map(|index| file.matched(index));
        covered = matched.map(|leaf| leaf.sequence).fold(covered, Sequence::max);
        known.extend((read..count).filter_map(|index| file.uncompared(index)).map(key));
        (previous, progress[nth]) = (clock, (clock, read.max(count)));
    }
    gap(GapKind::Late, start, late_ms)
}
