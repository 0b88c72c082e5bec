/**
 * What each observer of a file of anchors saw of an extract's history, and when.
 *
 * @module
 */

import { Conflict, partitionPoint } from "./history.js";
import { date } from "./receipt.js";

/** @import { Anchors } from "./anchors.js" */
/** @import { Anchor } from "./record.js" */
/** @import { Scan } from "./scan.js" */
/** @typedef {{ kind: "lost" | "late" | "unwitnessed", fromMs: number, toMs: number }} Gap */
/** @typedef {Anchors["sightings"][number]} Sightings */

/**
 * The sightings of one observer in one file.
 *
 * @typedef {object} Track
 * @property {number} opensMs The track vouches for nothing before this time.
 * @property {number} closesMs The track vouches for nothing from this time on.
 * @property {{ seenMs: number, sequence: bigint }[]} sightings A time, and the newest sequence of
 *   the extract that the observer had seen by then.
 * @property {Gap[]} objections Gaps that no other observer fills, because this one saw records
 *   that the extract omits.
 * @property {Sightings} polls The sightings in order, also where the head vouches for nothing.
 */

/**
 * A file, and those of its tracks that are part of one observer.
 *
 * @typedef {{ file: Comparison, tracks: Track[] }} Source
 */

/** How far a record may be ahead of an outsider's clock. */
export const CLOCK_SKEW_MS = 60_000;

/** @type {(kind: Gap["kind"], fromMs: number, toMs: number) => Gap} */
export const gap = (kind, fromMs, toMs) => ({ kind, fromMs, toMs });

/** @param {Anchor} anchor */
const keyOf = ({ chainId, sequence, timeMs, chainHash }) =>
  `${chainId} ${sequence} ${timeMs} ${chainHash}`;

/**
 * Whether it is not the anchor of an empty chain. A record can be dated 0 too.
 *
 * @param {Anchor} anchor
 */
const isRecord = ({ timeMs, chainHash, chainId }) => timeMs > 0 || chainHash !== chainId;

/**
 * The longest subsequence whose clock never goes back, which leaves out its outliers.
 *
 * @param {Sightings} sightings
 */
function inOrder(sightings) {
  /** @type {number[]} */
  const tails = [];
  const parents = sightings.map(({ seenMs }, nth) => {
    const length = partitionPoint(tails, (tail) => (sightings[tail]?.seenMs ?? 0) <= seenMs);
    tails[length] = nth;
    return tails[length - 1] ?? -1;
  });
  const isKept = new Uint8Array(sightings.length);
  for (let nth = tails.at(-1) ?? -1; nth >= 0; nth = parents[nth] ?? -1) isKept[nth] = 1;
  return sightings.filter((_, nth) => isKept[nth]);
}

/**
 * @param {string} name
 * @param {Anchor} first
 * @param {number} count
 * @param {number} agreedMs
 */
function parting(name, first, count, agreedMs) {
  const [agreed, parted] = [date(BigInt(agreedMs)), date(BigInt(first.timeMs))];
  const isBounded = agreedMs > 0 && agreedMs < first.timeMs;
  const when = isBounded ? `between ${agreed} and ${parted}` : `before ${parted}`;
  const extent = `; the histories parted ${when}; anchors that disagree: ${count}`;
  return new Conflict(name, first, extent);
}

/** A file of anchors that does not contradict an extract. */
export class Comparison {
  /** @type {string[]} */
  #relations = [];
  /**
   * The anchors of the period that a restore discarded.
   *
   * @type {Anchor[]}
   */
  lost = [];

  /**
   * @param {Scan} scan
   * @param {string} name
   * @param {Anchors} anchors
   * @param {number} delay
   */
  constructor(scan, name, anchors, delay) {
    const { restores, sinceMs } = scan.extract;
    this.scan = scan;
    this.name = name;
    this.anchors = anchors;
    this.delay = delay;
    this.isPastEnd = false;
    const missing = [];
    let agreedMs = 0;
    for (const anchor of anchors.leaves) {
      const { timeMs } = anchor;
      let relation = scan.relate(anchor);
      if (relation === "same") {
        if (missing.length === 0) agreedMs = Math.max(agreedMs, timeMs);
      } else if (timeMs < Math.max(sinceMs, 1)) {
        // By time, because a fork chooses its own sequences.
        relation = ["foreign", "conflict"].includes(relation) ? "foreign" : "outside";
      } else if (relation === "lost" && (timeMs < scan.end || restores.length > 0)) {
        this.lost.push(anchor);
      } else if (relation === "conflict" || (relation === "foreign" && timeMs < scan.end)) {
        missing.push(anchor);
      } else {
        // It may commit to other entries of the period, so nothing from here on vouches.
        this.isPastEnd = true;
      }
      if (!this.isPastEnd) this.#relations.push(relation);
    }
    if (missing[0]) throw parting(name, missing[0], new Set(missing.map(keyOf)).size, agreedMs);
    this.tracks = anchors.sightings.map((sightings) => this.#track(sightings));
  }

  /**
   * The keys of the leaves of a range that are dated before the period and are not in the extract.
   *
   * @param {number} first
   * @param {number} count
   */
  uncompared(first, count) {
    const isCompared = (/** @type {number} */ nth) =>
      ["same", "lost"].includes(this.#relations[first + nth] ?? "");
    const leaves = this.anchors.leaves.slice(first, count);
    return leaves.filter((leaf, nth) => isRecord(leaf) && !isCompared(nth)).map(keyOf);
  }

  /**
   * The leaves of a range that are records of the extract's history.
   *
   * @param {number} first
   * @param {number} count
   */
  matched(first, count) {
    const leaves = this.anchors.leaves.slice(first, count);
    return leaves.filter((leaf, nth) => isRecord(leaf) && this.#relations[first + nth] === "same");
  }

  /** @param {Sightings} sightings */
  #track(sightings) {
    const { scan, anchors, delay } = this;
    const [{ start, end }, relations] = [scan, this.#relations];
    /** @type {Track} */
    const track = { opensMs: end, closesMs: 0, sightings: [], objections: [], polls: [] };
    let [read, covered, isClosed] = [0, { sequence: 0n, timeMs: 0 }, false];
    for (const poll of inOrder(sightings)) {
      const { count, seenMs: clock } = poll;
      const isInPeriod = clock + CLOCK_SKEW_MS < end;
      if (count > relations.length) {
        if (isInPeriod) track.objections.push(gap("unwitnessed", clock, end));
        break;
      }
      for (const anchor of anchors.leaves.slice(read, count)) {
        const order = anchor.sequence - covered.sequence || anchor.timeMs - covered.timeMs;
        if (relations[read] === "same") covered = order > 0 ? anchor : covered;
        read += 1;
      }
      track.polls.push(poll);
      if (covered.timeMs > clock + Math.max(delay, CLOCK_SKEW_MS)) {
        track.objections.push(gap("unwitnessed", clock, covered.timeMs));
        continue;
      }
      if (covered.timeMs >= end && isInPeriod) {
        track.objections.push(gap("unwitnessed", clock, end));
      }
      if (relations[count - 1] === "foreign") continue;
      const seenMs = Math.max(clock, Math.min(covered.timeMs + 1, clock + CLOCK_SKEW_MS));
      track.sightings.push({ seenMs, sequence: covered.sequence });
      isClosed = covered.timeMs >= end || covered.sequence === scan.last.sequence;
    }
    const [first, last] = [track.sightings[0], track.sightings.at(-1)];
    if (first && last) {
      // The delay excuses a late start only of an observer who saw the period run.
      track.opensMs = first.seenMs > start + delay || first.seenMs >= end ? first.seenMs : 0;
      // A leaf that the file omits may be dated up to the delay ahead, and still count.
      if (!anchors.isFromStart) track.opensMs = first.seenMs + delay;
      // The owner chooses where a range and an extract end, and the next leaf may be in time.
      const hasNext = anchors.policy || this.isPastEnd;
      track.closesMs = last.seenMs - (hasNext && !isClosed ? delay : 0);
    }
    return track;
  }
}

/**
 * The gap up to the last head that appeared in the period, but is dated before it and is not in
 * the extract. The sightings of all sources count as those of one observer.
 *
 * @param {Scan} scan
 * @param {Source[]} sources
 * @param {number} delay
 */
export function backdated({ start, end }, sources, delay) {
  const polls = sources.flatMap(({ file, tracks }, nth) => {
    // The clock of the file's last sighting, and the number of leaves that were seen.
    const own = { file, nth, previous: 0, read: 0 };
    const seen = tracks.flatMap((track) => track.polls);
    return seen.map(({ seenMs, count }) => ({ seenMs, count, own }));
  });
  polls.sort((a, b) => a.seenMs - b.seenMs || a.own.nth - b.own.nth || a.count - b.count);
  const isInPeriod = (/** @type {number} */ clock) => Math.max(start, 1) <= clock && clock < end;
  const known = new Set();
  let [previous, lateMs, covered] = [0, start, 0n];
  for (const { seenMs, count, own } of polls) {
    const leaves = own.file.uncompared(own.read, count);
    let appeared = leaves;
    // Only a sighting of the same log shows that a leaf below the head came in the period.
    if (!isInPeriod(own.previous)) {
      appeared = isInPeriod(previous) ? own.file.uncompared(count - 1, count) : [];
    }
    if (seenMs > start + delay && appeared.some((key) => !known.has(key))) lateMs = seenMs;
    const advanced = own.file.matched(own.read, count).filter((leaf) => leaf.sequence > covered);
    // At the start, an honest head can be older than the period, but not by more than the delay.
    if (start < seenMs && seenMs <= start + delay) {
      const fresh = new Set([...advanced.map(keyOf), ...leaves.filter((key) => !known.has(key))]);
      for (const [nth, leaf] of own.file.anchors.leaves.slice(own.read, count).entries()) {
        const absentMs = own.read + nth + 1 === count ? previous : own.previous;
        const isOverdue = leaf.timeMs + delay < absentMs && absentMs < end;
        if (isOverdue && fresh.has(keyOf(leaf))) lateMs = seenMs;
      }
    }
    for (const { sequence } of advanced) if (sequence > covered) covered = sequence;
    for (const key of leaves) known.add(key);
    [previous, own.previous, own.read] = [seenMs, seenMs, Math.max(own.read, count)];
  }
  return gap("late", start, lateMs);
}
