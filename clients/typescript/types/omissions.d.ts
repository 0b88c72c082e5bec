/**
 * The coverage and the notices of an export, which has them in its headers.
 *
 * @param {Pick<Headers, "get">} head
 */
export function noticesOfExport(head: Pick<Headers, "get">): {
    complete: boolean;
    warning: string;
    warningCodes: string[];
    advice: string;
    adviceCodes: string[];
};
/** A search, a count or an export has left out events that may match. */
export class Incomplete extends Error {
    /**
     * @param {Map<string, string>} causes A sentence for each code.
     * @param {Counts} [counts]
     */
    constructor(causes: Map<string, string>, counts?: Counts);
    /** The causes: `pruned`, `damaged_records`, `unevaluated` or `too_many_groups`. */
    codes: string[];
    /** What a count has counted. Its numbers are lower bounds. */
    counts: Counts | undefined;
}
/** What the responses to one search, count or export could not read. */
export class Omissions {
    /**
     * Takes the records that a response has not read.
     *
     * @param {Coverage} response
     */
    addRecords({ complete, warning, warningCodes, adviceCodes }: Coverage): void;
    /**
     * Takes those records, and the events that the response has not evaluated.
     *
     * @param {Coverage} response
     */
    add(response: Coverage): void;
    /** Notes that a server has dropped values or groups that a count needs. */
    addDroppedGroups(): void;
    /**
     * Throws `Incomplete` if matches may be missing.
     *
     * @param {Counts} [counts]
     */
    check(counts?: Counts): void;
    #private;
}
/**
 * The members of a response that say how much of the period it covers.
 */
export type Coverage = {
    complete: boolean;
    unevaluated?: number | undefined;
    warning?: string | undefined;
    warningCodes?: string[] | undefined;
    adviceCodes?: string[] | undefined;
};
import type { Counts } from "./counts.js";
