/**
 * Reads either file line by line, and verifies the signatures of a witnessed one.
 *
 * @param {Source | string} source
 * @param {Policy} [policy]
 * @param {(bytes: number) => unknown} [onRead]
 */
export function readAnchors(source: Source | string, policy?: Policy, onRead?: (bytes: number) => unknown): Promise<Anchors>;
/**
 * Consecutive anchors, and when each observer saw them.
 */
export type Anchors = {
    leaves: Anchor[];
    /**
     * For each observer: a number of
     * leaves, and when it had seen exactly those.
     */
    sightings: {
        count: number;
        seenMs: number;
    }[][];
    /**
     * Whether no leaf precedes the first one.
     */
    isFromStart: boolean;
    /**
     * A monitor's file has none.
     */
    policy?: Policy | undefined;
    /**
     * The hash of the file.
     */
    sha256: string;
};
export type LineReader = (nth: number, line: string, isTorn: boolean) => void;
import type { Source } from "./extract.js";
import type { Policy } from "./policy.js";
import type { Anchor } from "./record.js";
