//! The intervals of a period for which anchors do not vouch.
//!
//! The invariant: two extracts of one period without gaps, under one log or monitor, have the same
//! entries. Each entry is covered by an anchor that was seen in time, and every anchor up to the
//! one that closes the period is compared.

use super::{
    evidence::{Scan, conflict},
    history::Relation,
};
use crate::{Error, anchor::Anchors};
use cretoai_types::Sequence;

/// How far a record may be ahead of an outsider's clock.
pub(super) const CLOCK_SKEW_MS: u64 = 60_000;

/// Why nobody vouches for an interval, the gravest first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum GapKind {
    /// A restore discarded whatever was recorded then.
    Lost,
    /// Entries appeared long after their time, although the chain was observed.
    Late,
    /// The chain was not observed.
    Unwitnessed,
}

impl GapKind {
    /// The word in reports.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Lost => "lost",
            Self::Late => "late",
            Self::Unwitnessed => "unwitnessed",
        }
    }
}

/// An interval for which nobody vouches.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub struct Gap {
    /// The reason.
    pub kind: GapKind,
    /// The start in Unix milliseconds, inclusive.
    pub from_ms: u64,
    /// The end, exclusive.
    pub to_ms: u64,
}

const fn gap(kind: GapKind, from_ms: u64, to_ms: u64) -> Gap {
    Gap { kind, from_ms, to_ms }
}

/// Sorts gaps, clips them to the period, and joins those of one kind that touch.
pub(super) fn normalize(mut gaps: Vec<Gap>, (start, end): (u64, u64)) -> Vec<Gap> {
    gaps.sort_unstable();
    let mut joined = Vec::<Gap>::new();
    for next in gaps.iter().map(|it| gap(it.kind, it.from_ms.max(start), it.to_ms.min(end))) {
        match joined.last_mut() {
            _ if next.from_ms >= next.to_ms => {}
            Some(last) if last.kind == next.kind && next.from_ms <= last.to_ms => {
                last.to_ms = last.to_ms.max(next.to_ms);
            }
            _ => joined.push(next),
        }
    }
    joined
}

/// A file of anchors that does not contradict an extract.
pub(super) struct Coverage<'a> {
    scan: &'a Scan,
    anchors: &'a Anchors,
    max_delay_ms: u64,
    /// Those of the leaves before the first one that is past the extract's end. That one may commit
    /// to other entries of the period, so nothing from there on vouches for this extract.
    relations: Vec<Relation>,
    /// Whether there is such a leaf.
    pub(super) is_past_end: bool,
    lost: Vec<Gap>,
}

impl<'a> Coverage<'a> {
    pub(super) fn new(
        scan: &'a Scan,
        (name, anchors): &'a (String, Anchors),
        max_delay_ms: u64,
    ) -> Result<Self, Error> {
        let (since, end) = (scan.summary.scope.since_ms.max(1), scan.period().1);
        let restores = &scan.history.restores;
        let mut lost: Vec<_> =
            restores.iter().map(|it| gap(GapKind::Lost, it.from_ms, it.to_ms)).collect();
        let (mut relations, mut is_past_end) = (Vec::new(), false);
        for &anchor in &anchors.leaves {
            let mut relation = scan.history.relate(anchor.into());
            match relation {
                // By time, because a fork chooses its own sequences.
                Relation::Foreign | Relation::Conflict if anchor.time_ms < since => {
                    relation = Relation::Foreign;
                }
                _ if anchor.time_ms < since => relation = Relation::Outside,
                Relation::Same => {}
                Relation::Lost if anchor.time_ms < end || !restores.is_empty() => {
                    let restore = restores.iter().rfind(|it| it.from_ms <= anchor.time_ms);
                    let from_ms = restore.map_or(0, |it| it.from_ms);
                    lost.push(gap(GapKind::Lost, from_ms, anchor.time_ms + 1));
                }
                Relation::Conflict => return Err(conflict(name, anchor.into())),
                Relation::Foreign if anchor.time_ms < end => {
                    return Err(conflict(name, anchor.into()));
                }
                _ => is_past_end = true,
            }
            if !is_past_end {
                relations.push(relation);
            }
        }
        Ok(Self { scan, anchors, max_delay_ms, relations, is_past_end, lost })
    }

    /// The gaps of one observer.
    fn observe(&self, sightings: &[(usize, u64)]) -> Vec<Gap> {
        let (scan, delay) = (self.scan, self.max_delay_ms);
        let (start, end) = scan.period();
        let (mut gaps, mut runs) = (Vec::new(), scan.tally.runs.iter().peekable());
        let (mut previous, mut read) = (None, 0);
        let (mut covered, mut covered_ms, mut is_closed) = (Sequence(0), 0, false);
        for &(count, seen_ms) in sightings.iter().take_while(|it| it.0 <= self.relations.len()) {
            for nth in (read..count).filter(|nth| self.relations[*nth] == Relation::Same) {
                let anchor = &self.anchors.leaves[nth];
                (covered, covered_ms) =
                    (covered, covered_ms).max((anchor.sequence, anchor.time_ms));
            }
            read = count;
            if self.relations[count - 1] == Relation::Foreign
                || covered_ms > seen_ms + CLOCK_SKEW_MS
            {
                continue;
            }
            let seen_ms = seen_ms.max(covered_ms + 1).max(previous.unwrap_or(0));
            let from_ms = previous.or(self.anchors.is_from_start.then_some(start));
            if from_ms.is_none() {
                // A leaf that the file omits may be dated up to the delay ahead, and still count.
                gaps.push(gap(GapKind::Unwitnessed, 0, seen_ms.saturating_add(delay)));
            } else if let Some(began) = from_ms.filter(|it| seen_ms.saturating_sub(*it) > delay) {
                // Entries that were not yet overdue when the outage began are part of it.
                let pending = runs.peek().map_or(began, |run| run.from_ms);
                let from_ms = pending.clamp(began.saturating_sub(delay), began);
                gaps.push(gap(GapKind::Unwitnessed, from_ms, seen_ms));
            }
            previous = Some(seen_ms);
            while let Some(run) = runs.next_if(|run| run.last <= covered) {
                let to_ms = run.to_ms.min(seen_ms.saturating_sub(delay));
                gaps.push(gap(GapKind::Late, run.from_ms, to_ms));
            }
            is_closed = covered_ms >= end || covered == scan.last.sequence;
        }
        // The owner chooses where a range and an extract end, and the next leaf may be in time.
        let has_next = self.anchors.is_witnessed() || self.is_past_end;
        let margin = if has_next && !is_closed { delay } else { 0 };
        let observed = previous.unwrap_or(0).saturating_sub(margin);
        let from_ms = runs.next().map_or(observed, |run| run.from_ms.min(observed));
        gaps.push(gap(GapKind::Unwitnessed, from_ms, end));
        normalize(gaps, (start, end))
    }

    /// The intervals in which no quorum vouches.
    pub(super) fn gaps(&self, only_post_quantum: bool) -> Vec<Gap> {
        let each: Vec<_> = self.anchors.sightings.iter().map(|it| self.observe(it)).collect();
        let (start, end) = self.scan.period();
        let bounds = each.iter().flatten().flat_map(|it| [it.from_ms, it.to_ms]);
        let mut bounds: Vec<_> = bounds.chain([start, end]).collect();
        bounds.sort_unstable();
        let mut gaps = self.lost.clone();
        for (&from_ms, &to_ms) in bounds.iter().zip(&bounds[1..]) {
            let has = |gaps: &[Gap], kind| {
                let after = gaps.partition_point(|it| (it.kind, it.from_ms) <= (kind, from_ms));
                gaps[..after].last().is_some_and(|it| it.kind == kind && from_ms < it.to_ms)
            };
            let is_free_of = |kinds: &[GapKind]| {
                let vouches = |nth: usize| !kinds.iter().any(|kind| has(&each[nth], *kind));
                let Some(policy) = &self.anchors.policy else { return vouches(0) };
                policy.is_quorum(|nth| {
                    vouches(nth)
                        && (!only_post_quantum || policy.witnesses[nth].key.is_post_quantum())
                })
            };
            if !is_free_of(&[GapKind::Unwitnessed]) {
                gaps.push(gap(GapKind::Unwitnessed, from_ms, to_ms));
            } else if !is_free_of(&[GapKind::Unwitnessed, GapKind::Late]) {
                gaps.push(gap(GapKind::Late, from_ms, to_ms));
            }
        }
        normalize(gaps, (start, end))
    }
}
