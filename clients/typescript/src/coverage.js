/**
 * The intervals of a period for which anchors do not vouch. Without gaps, the extract has every
 * record that an observer saw appear in the period, whatever date the chain gave it.
 *
 * @module
 */

import { partitionPoint } from "./history.js";
import { CLOCK_SKEW_MS, backdated, gap } from "./sightings.js";

/** @import { Anchors } from "./anchors.js" */
/** @import { Scan } from "./scan.js" */
/** @import { Comparison, Source } from "./sightings.js" */
/** @typedef {import("./sightings.js").Gap} Gap */

/** @type {Gap["kind"][]} */
export const KINDS = ["lost", "late", "unwitnessed"];

/** @type {(a: Gap, b: Gap) => number} */
const order = (a, b) => KINDS.indexOf(a.kind) - KINDS.indexOf(b.kind) || a.fromMs - b.fromMs;

/**
 * Sorts gaps, clips them to the period, and joins those of one kind that touch.
 *
 * @param {Gap[]} gaps
 * @param {{ start: number, end: number }} period
 */
export function normalize(gaps, { start, end }) {
  /** @type {Gap[]} */
  const joined = [];
  for (const { kind, fromMs, toMs } of gaps.toSorted(order)) {
    const [from, to, last] = [Math.max(fromMs, start), Math.min(toMs, end), joined.at(-1)];
    if (from >= to) continue;
    if (last?.kind === kind && from <= last.toMs) last.toMs = Math.max(last.toMs, to);
    else joined.push(gap(kind, from, to));
  }
  return joined;
}

/**
 * @param {Gap[]} gaps
 * @param {Gap} part
 */
function has(gaps, part) {
  const found = gaps[partitionPoint(gaps, (it) => order(it, part) <= 0) - 1];
  return found?.kind === part.kind && part.fromMs < found.toMs;
}

/**
 * The gaps of tracks that add up to one observer.
 *
 * @param {Scan} scan
 * @param {Source[]} sources
 * @param {number} delay
 */
function observe(scan, sources, delay) {
  const tracks = sources.flatMap((source) => source.tracks);
  const { start, end, floor } = scan;
  const [gaps, runs] = [tracks.flatMap((track) => track.objections), scan.runs.toReversed()];
  gaps.push(backdated(scan, sources, delay));
  gaps.push(gap("unwitnessed", 0, Math.min(end, ...tracks.map((track) => track.opensMs))));
  const sightings = tracks.flatMap((track) => track.sightings);
  sightings.sort((a, b) => a.seenMs - b.seenMs || Number(a.sequence - b.sequence));
  let [previous, covered] = [0, 0n];
  for (const { seenMs, sequence } of sightings) {
    if (previous && seenMs - Math.max(previous, start) > delay) {
      // Entries that were not yet overdue when the outage began are part of it.
      const pending = Math.min(runs.at(-1)?.fromMs ?? previous, previous);
      gaps.push(gap("unwitnessed", Math.max(pending, previous - delay), seenMs));
    }
    if (covered < floor && floor <= sequence && seenMs > start + delay) {
      gaps.push(gap(scan.hasFloor ? "late" : "unwitnessed", start, seenMs));
    }
    [previous, covered] = [seenMs, sequence > covered ? sequence : covered];
    for (let run = runs.at(-1); run && run.last <= covered; run = runs.at(-1)) {
      gaps.push(gap("late", run.fromMs, Math.min(run.toMs, seenMs - delay)));
      runs.pop();
    }
  }
  const closes = covered >= floor ? Math.max(0, ...tracks.map((track) => track.closesMs)) : 0;
  gaps.push(gap("unwitnessed", Math.min(closes, runs.at(-1)?.fromMs ?? closes), end));
  return normalize(gaps, scan);
}

/**
 * Divides all time at the moments when one origin replaces another.
 *
 * @param {Anchors[]} files
 */
function windows(files) {
  const changes = files.flatMap(({ policy }) => Object.values(policy?.window ?? {}));
  const bounds = [...new Set([0, ...changes, Infinity])].sort((a, b) => a - b);
  return bounds.slice(1).map((end, nth) => ({ start: bounds[nth] ?? 0, end }));
}

/**
 * Whether anchors count for a moment. Only a monitor's do, and those of its own origin.
 *
 * @type {(anchors: Anchors, timeMs: number) => boolean}
 */
const countsAt = ({ policy }, timeMs) =>
  !policy || (policy.window.fromMs <= timeMs && timeMs < policy.window.toMs);

/**
 * The gaps of files that add up. Each moment is judged by the monitors and its own origin alone,
 * because two logs could hold two histories.
 *
 * @param {Scan} scan
 * @param {Comparison[]} files
 * @param {number} delay
 */
export function gapsByOrigin(scan, files, delay) {
  return windows(files.map((file) => file.anchors)).flatMap((window) => {
    const own = files.filter((file) => countsAt(file.anchors, window.start));
    const found = findGaps(scan, own, delay);
    return [...found.filter(({ kind }) => kind === "lost"), ...normalize(found, window)];
  });
}

/**
 * The intervals in which no quorum vouches, if the files add up.
 *
 * @param {Scan} scan
 * @param {Comparison[]} files
 * @param {number} delay
 */
export function findGaps(scan, files, delay, onlyPostQuantum = false) {
  const logs = files.filter((file) => file.anchors.policy);
  const monitors = files.flatMap((file) =>
    file.anchors.policy ? [] : [{ file, tracks: file.tracks }],
  );
  const policy = logs[0]?.anchors.policy;
  const counts = policy?.witnesses.map((key) => !onlyPostQuantum || key.isPostQuantum);
  const observers = counts?.map((_, nth) => {
    const peers = policy?.peers(nth).filter((peer) => counts[peer]) ?? [];
    const cosigned = logs.map((file) => {
      return { file, tracks: peers.flatMap((peer) => file.tracks[peer] ?? []) };
    });
    return [...monitors, ...cosigned];
  });
  const each = (observers ?? [monitors]).map((sources) => observe(scan, sources, delay));
  const isFreeOf = (/** @type {Gap[]} */ ...parts) => {
    const vouches = each.map((gaps) => !parts.some((part) => has(gaps, part)));
    return policy ? policy.isQuorum((nth) => Boolean(vouches[nth])) : vouches[0];
  };
  const { restores } = scan.extract;
  const found = restores.map((restore) => gap("lost", restore.fromMs, restore.toMs));
  for (const { timeMs } of files.flatMap((file) => file.lost)) {
    const restore = restores.findLast(({ fromMs }) => fromMs <= timeMs);
    found.push(gap("lost", restore?.fromMs ?? 0, timeMs + 1));
  }
  const bounds = [scan.end, ...each.flat().flatMap(({ fromMs, toMs }) => [fromMs, toMs])];
  let from = scan.start;
  for (const to of bounds.sort((a, b) => a - b)) {
    const [unwitnessed, late] = [gap("unwitnessed", from, to), gap("late", from, to)];
    if (!isFreeOf(unwitnessed)) found.push(unwitnessed);
    else if (!isFreeOf(unwitnessed, late)) found.push(late);
    from = to;
  }
  return normalize(found, scan);
}

/**
 * Whether each origin's part of the period has a range that spans it.
 *
 * @param {Scan} scan
 * @param {Anchors[]} files
 */
export function isSpanned(scan, files) {
  return windows(files).every((window) => {
    const [start, end] = [Math.max(window.start, scan.start), Math.min(window.end, scan.end)];
    return start >= end || files.some((file) => countsAt(file, start) && spans(file, start, end));
  });
}

/**
 * Whether a quorum's cosignatures show that a range has all the leaves of an interval. The leaves
 * themselves cannot, because the owner has the log's key.
 *
 * @param {Anchors} anchors
 * @param {number} start
 * @param {number} end
 */
function spans({ policy, sightings, isFromStart }, start, end) {
  if (!policy) return false;
  const hasQuorum = (/** @type {(clock: number) => boolean} */ matches) =>
    policy.isQuorum((nth) => Boolean(sightings[nth]?.some(({ seenMs }) => matches(seenMs))));
  const isOpened = isFromStart || hasQuorum((clock) => clock <= start);
  return isOpened && hasQuorum((clock) => clock >= end - CLOCK_SKEW_MS);
}

/**
 * The milliseconds outside all gaps, and the entries of the runs that touch no gap.
 *
 * @param {Scan} scan
 * @param {Gap[]} gaps
 */
export function share(scan, gaps) {
  const union = normalize(gaps.map(({ fromMs, toMs }) => gap("lost", fromMs, toMs)), scan);
  let witnessedEntries = 0;
  for (const run of scan.runs) {
    const next = union[partitionPoint(union, ({ toMs }) => toMs <= run.fromMs)];
    if (!next || run.toMs <= next.fromMs) witnessedEntries += run.entries;
  }
  const missed = union.reduce((sum, { fromMs, toMs }) => sum + toMs - fromMs, 0);
  return { witnessedMs: scan.end - scan.start - missed, witnessedEntries };
}
