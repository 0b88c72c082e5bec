/**
 * The gap up to the last head that appeared in the period, but is dated before it and is not in
 * the extract. The sightings of all sources count as those of one observer.
 *
 * @param {Scan} scan
 * @param {Source[]} sources
 * @param {number} delay
 */
export function backdated({ start, end }: Scan, sources: Source[], delay: number): Gap;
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
export const CLOCK_SKEW_MS: 60000;
/** @type {(kind: Gap["kind"], fromMs: number, toMs: number) => Gap} */
export const gap: (kind: Gap["kind"], fromMs: number, toMs: number) => Gap;
/** A file of anchors that does not contradict an extract. */
export class Comparison {
    /**
     * @param {Scan} scan
     * @param {string} name
     * @param {Anchors} anchors
     * @param {number} delay
     */
    constructor(scan: Scan, name: string, anchors: Anchors, delay: number);
    /**
     * The anchors of the period that a restore discarded.
     *
     * @type {Anchor[]}
     */
    lost: Anchor[];
    scan: {
        extract: import("./extract.js").Extract;
        first: Required<import("./record.js").Point>;
        last: Required<import("./record.js").Point>;
        beganMs: number;
        start: number;
        end: number;
        areDatesChecked: boolean;
        undatedEpoch: number | undefined;
        sha256: string;
        history: import("./history.js").History;
        followsRestore: boolean;
        floor: bigint;
        hasFloor: boolean;
        idle: import("./scan.js").Interval;
        testEvents: {
            text: string;
            timeMs: number;
            folded: string;
            earlierMs: number;
            laterMs: number;
        }[];
        hasSkipped: boolean;
        relate(anchor: Anchor): "conflict" | "lost" | "foreign" | "outside" | "same";
        withheld: number;
        incomplete: number;
        runs: import("./scan.js").Run[];
        entries: number;
        fileEntries: number;
        senders: {
            name: string;
            entries: number;
            silentFromMs: number;
            silentToMs: number;
        }[];
    };
    name: string;
    anchors: Anchors;
    delay: number;
    isPastEnd: boolean;
    tracks: Track[];
    /**
     * The keys of the leaves of a range that are dated before the period and are not in the extract.
     *
     * @param {number} first
     * @param {number} count
     */
    uncompared(first: number, count: number): string[];
    /**
     * The leaves of a range that are records of the extract's history.
     *
     * @param {number} first
     * @param {number} count
     */
    matched(first: number, count: number): Required<import("./record.js").Point>[];
    #private;
}
export type Gap = {
    kind: "lost" | "late" | "unwitnessed";
    fromMs: number;
    toMs: number;
};
export type Sightings = Anchors["sightings"][number];
/**
 * The sightings of one observer in one file.
 */
export type Track = {
    /**
     * The track vouches for nothing before this time.
     */
    opensMs: number;
    /**
     * The track vouches for nothing from this time on.
     */
    closesMs: number;
    /**
     * A time, and the newest sequence of
     * the extract that the observer had seen by then.
     */
    sightings: {
        seenMs: number;
        sequence: bigint;
    }[];
    /**
     * Gaps that no other observer fills, because this one saw records
     * that the extract omits.
     */
    objections: Gap[];
    /**
     * The sightings in order, also where the head vouches for nothing.
     */
    polls: Sightings;
};
/**
 * A file, and those of its tracks that are part of one observer.
 */
export type Source = {
    file: Comparison;
    tracks: Track[];
};
import type { Scan } from "./scan.js";
import type { Anchor } from "./record.js";
import type { Anchors } from "./anchors.js";
