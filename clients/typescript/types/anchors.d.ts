/**
 * Reads either file, and verifies the signatures of a witnessed one.
 *
 * @param {Uint8Array | string} file
 * @param {Policy} [policy]
 */
export function decodeAnchors(file: Uint8Array | string, policy?: Policy): Anchors;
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
};
import type { Policy } from "./policy.js";
import type { Anchor } from "./record.js";
