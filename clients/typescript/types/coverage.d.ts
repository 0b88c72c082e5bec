/**
 * Sorts gaps, clips them to the period, and joins those of one kind that touch.
 *
 * @param {Gap[]} gaps
 * @param {{ start: number, end: number }} period
 */
export function normalize(gaps: Gap[], { start, end }: {
    start: number;
    end: number;
}): import("./sightings.js").Gap[];
/**
 * The gaps of files that add up. Each moment is judged by the monitors and its own origin alone,
 * because two logs could hold two histories.
 *
 * @param {Scan} scan
 * @param {Comparison[]} files
 * @param {number} delay
 */
export function gapsByOrigin(scan: Scan, files: Comparison[], delay: number): import("./sightings.js").Gap[];
/**
 * The intervals in which no quorum vouches, if the files add up.
 *
 * @param {Scan} scan
 * @param {Comparison[]} files
 * @param {number} delay
 */
export function findGaps(scan: Scan, files: Comparison[], delay: number, onlyPostQuantum?: boolean): import("./sightings.js").Gap[];
/**
 * Whether each origin's part of the period has a range that spans it.
 *
 * @param {Scan} scan
 * @param {Anchors[]} files
 */
export function isSpanned(scan: Scan, files: Anchors[]): boolean;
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
