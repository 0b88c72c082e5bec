/**
 * Sorts gaps, clips them to the period, and joins those of one kind that touch.
 *
 * @param {Gap[]} gaps
 * @param {Scan} scan
 */
export function normalize(gaps: Gap[], { start, end }: Scan): Gap[];
/** @import { Anchors } from "./anchors.js" */
/** @import { Scan } from "./scan.js" */
/** @typedef {{ kind: "lost" | "late" | "unwitnessed", fromMs: number, toMs: number }} Gap */
/** How far a record may be ahead of an outsider's clock. */
export const CLOCK_SKEW_MS: 60000;
/** A file of anchors that does not contradict an extract. */
export class Coverage {
    /**
     * @param {Scan} scan
     * @param {string} name
     * @param {Anchors} anchors
     * @param {number} delay
     */
    constructor(scan: Scan, name: string, anchors: Anchors, delay: number);
    scan: {
        extract: import("./extract.js").Extract;
        first: Required<import("./record.js").Point>;
        last: Required<import("./record.js").Point>;
        beganMs: number;
        start: number;
        end: number;
        areDatesChecked: boolean;
        history: import("./history.js").History;
        runs: {
            last: bigint;
            fromMs: number;
            toMs: number;
        }[];
        entries: number;
        senders: {
            name: string;
            entries: number;
            silentFromMs: number;
            silentToMs: number;
        }[];
    };
    anchors: Anchors;
    delay: number;
    lost: Gap[];
    isPastEnd: boolean;
    /** The intervals in which no quorum vouches. */
    gaps(onlyPostQuantum?: boolean): Gap[];
    #private;
}
export type Gap = {
    kind: "lost" | "late" | "unwitnessed";
    fromMs: number;
    toMs: number;
};
import type { Scan } from "./scan.js";
import type { Anchors } from "./anchors.js";
