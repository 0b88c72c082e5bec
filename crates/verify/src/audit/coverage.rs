//! Finds the intervals of a period for which anchors do not vouch.
//!
//! The invariant: without gaps, the extract has every record that an observer saw appear in the
//! period, whatever date the chain gave it. `docs/reference/anchors.md` has the tolerances.

use super::{
    evidence::Scan,
    gap::{Gap, GapKind, gap, normalize},
    sightings::{CLOCK_SKEW_MS, Observed, Source, backdated},
    tally::Run,
};
use crate::anchor::Anchors;
use cretoai_types::Sequence;
use std::collections::BTreeSet;

/// The gaps of tracks that add up to one observer.
fn observe(scan: &Scan, sources: &[Source<'_>], delay: u64) -> Vec<Gap> {
    let (start, end) = scan.period();
    let tracks: Vec<_> = sources.iter().flat_map(|(_, tracks)| tracks).collect();
    let mut gaps: Vec<_> = tracks.iter().flat_map(|track| &track.objections).copied().collect();
    gaps.push(backdated(scan, sources, delay));
    let opens_ms = tracks.iter().map(|track| track.opens_ms).min();
    gaps.push(gap(GapKind::Unwitnessed, 0, opens_ms.unwrap_or(end)));
    let mut sightings: Vec<_> = tracks.iter().flat_map(|track| &track.sightings).copied().collect();
    sightings.sort_unstable();
    let (mut runs, floor) = (scan.tally.runs.iter().peekable(), scan.floor());
    let (mut previous, mut covered) = (0, Sequence(0));
    for (seen_ms, sequence) in sightings {
        if previous > 0 && seen_ms.saturating_sub(previous.max(start)) > delay {
            // Entries that were not yet overdue when the outage began are part of it.
            let pending = runs.peek().map_or(previous, |run| run.from_ms);
            let from_ms = pending.clamp(previous.saturating_sub(delay), previous);
            gaps.push(gap(GapKind::Unwitnessed, from_ms, seen_ms));
        }
        if covered < floor && floor <= sequence && seen_ms.saturating_sub(start) > delay {
            let kind = scan.heads.before.map_or(GapKind::Unwitnessed, |_| GapKind::Late);
            gaps.push(gap(kind, start, seen_ms));
        }
        (previous, covered) = (seen_ms, covered.max(sequence));
        while let Some(run) = runs.next_if(|run| run.last <= covered) {
            gaps.push(gap(
                GapKind::Late,
                run.from_ms,
                run.to_ms.min(seen_ms.saturating_sub(delay)),
            ));
        }
    }
    let closes_ms = tracks.iter().map(|track| track.closes_ms).max();
    let closes_ms = closes_ms.filter(|_| covered >= floor).unwrap_or(0);
    let from_ms = runs.next().map_or(closes_ms, |run| run.from_ms.min(closes_ms));
    gaps.push(gap(GapKind::Unwitnessed, from_ms, end));
    normalize(gaps, (start, end))
}

/// Divides all time at the moments when one origin replaces another.
fn windows<'a>(files: impl Iterator<Item = &'a Anchors>) -> Vec<(u64, u64)> {
    let policies = files.filter_map(|file| file.policy.as_ref());
    let bounds = policies.flat_map(|policy| [policy.window.start, policy.window.end]);
    let bounds: BTreeSet<_> = bounds.chain([0, u64::MAX]).collect();
    bounds.iter().copied().zip(bounds.iter().copied().skip(1)).collect()
}

/// The gaps of files that add up. Each moment is judged by the monitors and its own origin alone,
/// because two logs could hold two histories.
pub(super) fn gaps_by_origin(scan: &Scan, files: &[Observed<'_>], delay: u64) -> Vec<Gap> {
    let mut gaps = Vec::new();
    for window in windows(files.iter().map(|file| file.anchors)) {
        let own: Vec<_> = files.iter().filter(|file| file.anchors.counts_at(window.0)).collect();
        let found = find_gaps(scan, &own, delay, false).into_iter();
        let (lost, others): (Vec<_>, Vec<_>) = found.partition(|gap| gap.kind == GapKind::Lost);
        gaps.extend(lost.into_iter().chain(normalize(others, window)));
    }
    gaps
}

/// The intervals in which no quorum vouches, if the files add up. All have the same policy, if any.
pub(super) fn find_gaps(
    scan: &Scan,
    files: &[&Observed<'_>],
    delay: u64,
    only_post_quantum: bool,
) -> Vec<Gap> {
    let (logs, monitors): (Vec<&Observed<'_>>, Vec<&Observed<'_>>) =
        files.iter().copied().partition(|file| file.anchors.is_witnessed());
    let with_monitors = |witnesses: &[usize]| {
        let polled = monitors.iter().map(|&file| (file, file.tracks.iter().collect()));
        let cosigned = logs
            .iter()
            .map(|&log| (log, witnesses.iter().filter_map(|nth| log.tracks.get(*nth)).collect()));
        let sources: Vec<Source<'_>> = polled.chain(cosigned).collect();
        observe(scan, &sources, delay)
    };
    let policy = logs.first().and_then(|log| log.anchors.policy.as_ref());
    let each: Vec<_> = match policy {
        None => vec![with_monitors(&[])],
        Some(policy) => {
            let counts =
                |nth: &usize| !only_post_quantum || policy.witnesses[*nth].key.is_post_quantum();
            let peers = |nth| policy.peers(nth).into_iter().filter(counts).collect::<Vec<_>>();
            (0..policy.witnesses.len()).map(|nth| with_monitors(&peers(nth))).collect()
        }
    };
    let restores = &scan.history.restores;
    let mut gaps: Vec<_> =
        restores.iter().map(|restore| gap(GapKind::Lost, restore.from_ms, restore.to_ms)).collect();
    for anchor in files.iter().flat_map(|file| &file.lost) {
        let restore = restores.iter().rfind(|restore| restore.from_ms <= anchor.time_ms);
        let from_ms = restore.map_or(0, |restore| restore.from_ms);
        gaps.push(gap(GapKind::Lost, from_ms, anchor.time_ms + 1));
    }
    let (start, end) = scan.period();
    let bounds = each.iter().flatten().flat_map(|gap| [gap.from_ms, gap.to_ms]);
    let mut bounds: Vec<_> = bounds.chain([start, end]).collect();
    bounds.sort_unstable();
    for (&from_ms, &to_ms) in bounds.iter().zip(&bounds[1..]) {
        let has = |gaps: &[Gap], kind| {
            let after = gaps.partition_point(|gap| (gap.kind, gap.from_ms) <= (kind, from_ms));
            gaps[..after].last().is_some_and(|gap| gap.kind == kind && from_ms < gap.to_ms)
        };
        let is_free_of = |kinds: &[GapKind]| {
            let vouches = |nth: usize| !kinds.iter().any(|kind| has(&each[nth], *kind));
            policy.map_or_else(|| vouches(0), |policy| policy.is_quorum(vouches))
        };
        if !is_free_of(&[GapKind::Unwitnessed]) {
            gaps.push(gap(GapKind::Unwitnessed, from_ms, to_ms));
        } else if !is_free_of(&[GapKind::Unwitnessed, GapKind::Late]) {
            gaps.push(gap(GapKind::Late, from_ms, to_ms));
        }
    }
    normalize(gaps, (start, end))
}

/// Whether each origin's part of the period has a range that spans it.
pub(super) fn is_spanned(scan: &Scan, files: &[(String, Anchors)]) -> bool {
    let (files, (start, end)) = (files.iter().map(|(_, file)| file), scan.period());
    windows(files.clone()).into_iter().all(|(from_ms, to_ms)| {
        let part = (from_ms.max(start), to_ms.min(end));
        part.0 >= part.1 || files.clone().any(|file| file.counts_at(from_ms) && spans(file, part))
    })
}

/// Whether a quorum's cosignatures show that a range has all the leaves of an interval. The leaves
/// themselves cannot, because the owner has the log's key.
fn spans(anchors: &Anchors, (start, end): (u64, u64)) -> bool {
    let Some(policy) = &anchors.policy else { return false };
    let clocks = |nth: usize| anchors.sightings[nth].iter().map(|(_, clock)| *clock);
    let opens = |nth: usize| clocks(nth).any(|clock| clock <= start);
    let closes = |nth: usize| clocks(nth).any(|clock| clock >= end.saturating_sub(CLOCK_SKEW_MS));
    (anchors.is_from_start || policy.is_quorum(opens)) && policy.is_quorum(closes)
}

/// The milliseconds outside all gaps, and the entries of the runs that touch no gap.
pub(super) fn share(scan: &Scan, gaps: &[Gap]) -> (u64, u64) {
    let (start, end) = scan.period();
    let alike = gaps.iter().map(|any| Gap { kind: GapKind::Lost, ..*any });
    let union = normalize(alike.collect(), (start, end));
    let is_witnessed = |run: &&Run| {
        let next = union.get(union.partition_point(|gap| gap.to_ms <= run.from_ms));
        next.is_none_or(|gap| run.to_ms <= gap.from_ms)
    };
    let entries = scan.tally.runs.iter().filter(is_witnessed).map(|run| run.entries).sum();
    (end - start - union.iter().map(Gap::length_ms).sum::<u64>(), entries)
}
