/**
 * What the observers of an extract saw, as its report states it.
 *
 * @module
 */
/** @import { Scan } from "./scan.js" */
/** @import { Comparison } from "./sightings.js" */
/**
 * The records that a chain had after the last one that a restore kept. `newest` is the newest of
 * them that an observer saw.
 *
 * @typedef {{ lastKept: number, newest?: { sequence: number, timeMs: number } }} LostTail
 */
/**
 * The earliest sighting, which may be outside the period, and the earliest of the longest intervals
 * of the period without any.
 *
 * @param {Scan} scan
 * @param {Comparison[]} files
 */
export function observe({ start, end }: Scan, files: Comparison[]): {
    pauseFromMs: number;
    pauseToMs: number;
    firstSightingMs: number | null;
};
/**
 * One tail for each restore in the period.
 *
 * @param {Scan} scan
 * @param {Comparison[]} files
 * @returns {LostTail[]}
 */
export function lostTails(scan: Scan, files: Comparison[]): LostTail[];
/**
 * The records that a chain had after the last one that a restore kept. `newest` is the newest of
 * them that an observer saw.
 */
export type LostTail = {
    lastKept: number;
    newest?: {
        sequence: number;
        timeMs: number;
    };
};
import type { Scan } from "./scan.js";
import type { Comparison } from "./sightings.js";
