/**
 * Reads a monitor's file, or the range of each policy's origin that a witnessed file has, line by
 * line. It verifies the signatures.
 *
 * @param {Source | string} source
 * @param {Policy[]} policies
 * @param {(bytes: number) => unknown} [onRead]
 * @returns {Promise<Anchors[]>}
 */
export function readRanges(source: Source | string, policies: Policy[], onRead?: (bytes: number) => unknown): Promise<Anchors[]>;
/**
 * Consecutive anchors of one monitor or origin, and when each observer saw them.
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
     * The first origin in the file that no policy names.
     */
    untrusted?: string | undefined;
    /**
     * The hash of the file.
     */
    sha256: string;
};
export type LineReader = (nth: number, line: string, isTorn: boolean) => void;
import type { Source } from "./extract.js";
import type { Policy } from "./policy.js";
import type { Anchor } from "./record.js";
