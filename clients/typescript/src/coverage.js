/**
 * The intervals of a period for which anchors do not vouch. Two extracts of one period without
 * gaps, under one log or monitor, have the same entries.
 *
 * @module
 */

import { Conflict, partitionPoint } from "./history.js";

/** @import { Anchors } from "./anchors.js" */
/** @import { Scan } from "./scan.js" */
/** @typedef {{ kind: "lost" | "late" | "unwitnessed", fromMs: number, toMs: number }} Gap */

/** How far a record may be ahead of an outsider's clock. */
export const CLOCK_SKEW_MS = 60_000;
const KINDS = ["lost", "late", "unwitnessed"];

/** @type {(kind: Gap["kind"], fromMs: number, toMs: number) => Gap} */
const gap = (kind, fromMs, toMs) => ({ kind, fromMs, toMs });
/** @type {(a: Gap, b: Gap) => number} */
const order = (a, b) => KINDS.indexOf(a.kind) - KINDS.indexOf(b.kind) || a.fromMs - b.fromMs;

/**
 * Sorts gaps, clips them to the period, and joins those of one kind that touch.
 *
 * @param {Gap[]} gaps
 * @param {Scan} scan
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

/** A file of anchors that does not contradict an extract. */
export class Coverage {
  /** @type {string[]} */
  #relations = [];

  /**
   * @param {Scan} scan
   * @param {string} name
   * @param {Anchors} anchors
   * @param {number} delay
   */
  constructor(scan, name, anchors, delay) {
    const { restores, sinceMs } = scan.extract;
    this.scan = scan;
    this.anchors = anchors;
    this.delay = delay;
    this.lost = restores.map((it) => gap("lost", it.fromMs, it.toMs));
    this.isPastEnd = false;
    for (const anchor of anchors.leaves) {
      const { timeMs } = anchor;
      let relation = scan.history.relate(anchor);
      // By time, because a fork chooses its own sequences.
      if (timeMs < Math.max(sinceMs, 1)) {
        relation = ["foreign", "conflict"].includes(relation) ? "foreign" : "outside";
      } else if (relation === "lost" && (timeMs < scan.end || restores.length > 0)) {
        const restore = restores.findLast((it) => it.fromMs <= timeMs);
        this.lost.push(gap("lost", restore?.fromMs ?? 0, timeMs + 1));
      } else if (relation === "conflict" || (relation === "foreign" && timeMs < scan.end)) {
        throw new Conflict(name, anchor);
      } else if (relation !== "same") {
        // It may commit to other entries of the period, so nothing from here on vouches.
        this.isPastEnd = true;
      }
      if (!this.isPastEnd) this.#relations.push(relation);
    }
  }

  /** @param {Anchors["sightings"][number]} sightings */
  #observe(sightings) {
    const { scan, anchors, delay } = this;
    const [relations, runs] = [this.#relations, scan.runs.toReversed()];
    const gaps = [];
    let [previous, read, covered, isClosed] = [0, 0, { sequence: 0n, timeMs: 0 }, false];
    for (const { count, seenMs } of sightings) {
      if (count > relations.length) break;
      for (const anchor of anchors.leaves.slice(read, count)) {
        if (relations[read] === "same" && anchor.sequence > covered.sequence) covered = anchor;
        read += 1;
      }
      if (relations[count - 1] === "foreign" || covered.timeMs > seenMs + CLOCK_SKEW_MS) continue;
      const seen = Math.max(seenMs, covered.timeMs + 1, previous);
      if (!previous && !anchors.isFromStart) {
        // A leaf that the file omits may be dated up to the delay ahead, and still count.
        gaps.push(gap("unwitnessed", 0, seen + delay));
      } else if (seen - (previous || scan.start) > delay) {
        // Entries that were not yet overdue when the outage began are part of it.
        const pending = Math.min(runs.at(-1)?.fromMs ?? previous, previous);
        gaps.push(gap("unwitnessed", Math.max(pending, previous - delay), seen));
      }
      previous = seen;
      for (let run = runs.at(-1); run && run.last <= covered.sequence; run = runs.at(-1)) {
        gaps.push(gap("late", run.fromMs, Math.min(run.toMs, seen - delay)));
        runs.pop();
      }
      isClosed = covered.timeMs >= scan.end || covered.sequence === scan.last.sequence;
    }
    // The owner chooses where a range and an extract end, and the next leaf may be in time.
    const observed = previous - ((anchors.policy || this.isPastEnd) && !isClosed ? delay : 0);
    gaps.push(gap("unwitnessed", Math.min(observed, runs.at(-1)?.fromMs ?? observed), scan.end));
    return normalize(gaps, scan);
  }

  /** The intervals in which no quorum vouches. */
  gaps(onlyPostQuantum = false) {
    const { sightings, policy } = this.anchors;
    const each = sightings.map((it) => this.#observe(it));
    const isFreeOf = (/** @type {Gap[]} */ ...parts) => {
      const vouches = each.map((gaps) => !parts.some((part) => has(gaps, part)));
      if (!policy) return vouches[0];
      const counts = policy.witnesses.map((key) => !onlyPostQuantum || key.isPostQuantum);
      return policy.isQuorum((nth) => Boolean(vouches[nth] && counts[nth]));
    };
    const bounds = [this.scan.end, ...each.flat().flatMap((it) => [it.fromMs, it.toMs])];
    const found = [...this.lost];
    let from = this.scan.start;
    for (const to of bounds.sort((a, b) => a - b)) {
      const [unwitnessed, late] = [gap("unwitnessed", from, to), gap("late", from, to)];
      if (!isFreeOf(unwitnessed)) found.push(unwitnessed);
      else if (!isFreeOf(unwitnessed, late)) found.push(late);
      from = to;
    }
    return normalize(found, this.scan);
  }
}
