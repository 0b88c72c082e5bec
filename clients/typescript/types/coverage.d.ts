/**
 * Sorts gaps, clips them to the period, and joins those of one kind that touch.
 *
 * @param {Gap[]} gaps
 * @param {Scan} scan
 */
export function normalize(gaps: Gap[], { start, end }: Scan): import("./sightings.js").Gap[];
/**
 * The intervals in which no quorum vouches, if the files add up.
 *
 * @param {Scan} scan
 * @param {Comparison[]} files
 * @param {number} delay
 */
export function findGaps(scan: Scan, files: Comparison[], delay: number, onlyPostQuantum?: boolean): import("./sightings.js").Gap[];
/**
 * Whether a quorum's cosignatures show that a range has all the leaves of the period. The leaves
 * themselves cannot, because the owner has the log's key.
 *
 * @param {Scan} scan
 * @param {Anchors} anchors
 */
export function spansPeriod({ start, end }: Scan, { policy, sightings, isFromStart }: Anchors): boolean;
/**
 * The milliseconds outside all gaps, and the entries of the runs that touch no gap.
 *
 * @param {Scan} scan
 * @param {Gap[]} gaps
 */
export function share(scan: Scan, gaps: Gap[]): {
    witnessedMs: number;
    witnessedEntries: number;
};
/** @import { Anchors } from "./anchors.js" */
/** @import { Scan } from "./scan.js" */
/** @import { Comparison, Source } from "./sightings.js" */
/** @typedef {import("./sightings.js").Gap} Gap */
/** @type {Gap["kind"][]} */
export const KINDS: Gap["kind"][];
export type Gap = import("./sightings.js").Gap;
import type { Scan } from "./scan.js";
import type { Comparison } from "./sightings.js";
import type { Anchors } from "./anchors.js";
