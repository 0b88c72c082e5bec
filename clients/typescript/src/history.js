/**
 * What a verified file says about its chain, and whether a record from elsewhere agrees.
 *
 * @module
 */

import { bytesToHex } from "@noble/hashes/utils.js";
import { InvalidReceipt } from "./encoding.js";

/** @import { Chain } from "./genesis.js" */
/** @import { Point, Restore } from "./record.js" */

/** The file contradicts an earlier file or an anchor. */
export class Conflict extends InvalidReceipt {
  name = "Conflict";
  /** @type {InvalidReceipt["fault"]} */
  fault = "conflict";

  /**
   * @param {string} name
   * @param {Point} point
   * @param {string} [extent] The end of the message.
   */
  constructor(name, { sequence, chainId }, extent = "") {
    const record = `record ${sequence} of chain ${chainId}`;
    super(`conflict with ${name}, whose ${record} is not in this history${extent}`);
  }

  /**
   * The conflict at which a monitor stopped.
   *
   * @param {string} directory
   */
  static kept(directory) {
    const conflict = new Conflict(directory, { chainId: "", sequence: 0n, chainHash: "" });
    conflict.message = `conflict: a monitor kept the proofs of one in ${directory}`;
    return conflict;
  }
}

/**
 * The number of leading items that pass a test, by binary search.
 *
 * @template T
 * @param {T[]} items
 * @param {(item: T) => boolean} test
 */
export function partitionPoint(items, test) {
  let [low, high] = [0, items.length];
  while (low < high) {
    const middle = (low + high) >>> 1;
    if (test(/** @type {T} */ (items[middle]))) low = middle + 1;
    else high = middle;
  }
  return low;
}

/** Some records of a verified file: the first, the last, and those that other files name. */
export class History {
  /**
   * For each chain, the last sequence that this history keeps.
   *
   * @type {Map<string, bigint>}
   */
  #kept = new Map();
  #timed;

  /**
   * @param {Chain[]} chains The file's chain and those that it continues, newest first.
   * @param {Point[]} points
   * @param {Restore[]} restores
   */
  constructor(chains, points, restores = []) {
    this.chains = chains;
    this.restores = restores;
    this.points = new Map(points.map((point) => [point.sequence, point]));
    this.#timed = points.filter((point) => point.timeMs !== undefined);
    let limit = 1n << 64n;
    for (const { chainId, origin, opening } of chains) {
      this.#kept.set(bytesToHex(chainId), limit);
      if (opening < limit) limit = opening;
      if (origin) this.#kept.set(bytesToHex(origin.chainId), limit);
    }
  }

  /**
   * The number of records that restores discarded, as far as these anchors show.
   *
   * @param {Point[]} lost
   */
  countCut(lost) {
    /** @type {Map<string, Set<bigint>>} */
    const chains = new Map();
    for (const { chainId, sequence } of lost) {
      chains.set(chainId, (chains.get(chainId) ?? new Set()).add(sequence));
    }
    let count = 0;
    for (const [chainId, sequences] of chains) {
      const kept = this.#kept.get(chainId);
      const newest = [...sequences].reduce((a, b) => (a > b ? a : b));
      count += kept === undefined ? sequences.size : Number(newest - kept);
    }
    return count;
  }

  /** @param {Point} point */
  relate({ chainId, sequence, chainHash, timeMs = Number.NaN }) {
    const limit = this.#kept.get(chainId);
    if (limit === undefined) {
      // A second restore from one backup abandons the chain of the first.
      const spans = this.restores.some((it) => it.fromMs <= timeMs && timeMs < it.toMs);
      return spans ? "lost" : "foreign";
    }
    if (sequence > limit) return "lost";
    // Times never decrease. This exposes a fork whose sequences avoid those of the point.
    const before = this.#timed[partitionPoint(this.#timed, (it) => it.sequence <= sequence) - 1];
    const after = this.#timed[partitionPoint(this.#timed, (it) => it.sequence < sequence)];
    if (timeMs < (before?.timeMs ?? 0) || timeMs > (after?.timeMs ?? Infinity)) return "conflict";
    const own = this.points.get(sequence);
    if (!own) return "outside";
    return own.chainId === chainId && own.chainHash === chainHash ? "same" : "conflict";
  }
}
