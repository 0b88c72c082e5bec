/**
 * More values than are wanted, so that the sum of several parts is more often exact.
 *
 * @param {number} top
 */
export function requestedTop(top: number): number;
/**
 * @param {Groups} groups
 * @param {number} most
 * @returns {Groups}
 */
export function largest(groups: Groups, most: number): Groups;
/**
 * Adds the groups of a further part, and keeps a bounded number.
 *
 * @param {Groups | undefined} before
 * @param {Groups} part
 * @returns {Groups}
 */
export function addGroups(before: Groups | undefined, part: Groups): Groups;
/**
 * The sum of the parts of one count.
 *
 * @param {(Partial<Counts> & Pick<Counts, "total" | "complete">)[]} parts
 * @param {number} top
 * @returns {Counts}
 */
export function addUp(parts: (Partial<Counts> & Pick<Counts, "total" | "complete">)[], top: number): Counts;
export const MAX_GROUPS: 100000;
export type FieldCounts = {
    field: string;
    /**
     * The most frequent ones, in that order.
     */
    values: {
        value: string;
        count: number;
    }[];
    /**
     * The matches without the field.
     */
    missing: number;
    /**
     * The occurrences that `values` does not count.
     */
    other: number;
    /**
     * Whether the counts are lower bounds, so that a frequent value may
     * be absent.
     */
    approximate: boolean;
};
/**
 * The matches that have the same value in each field of `groupBy`.
 */
export type Group = {
    /**
     * Null stands for a missing field.
     */
    values: (string | null)[];
    count: number;
    /**
     * The earliest time of a match. Absent if the count goes by event time
     * and no match names one.
     */
    firstMs?: number | undefined;
    lastMs?: number | undefined;
};
export type Groups = {
    fields: string[];
    /**
     * The largest groups, in that order.
     */
    rows: Group[];
    /**
     * The number of groups. If `rows` has fewer, it is cut.
     */
    distinct: number;
    /**
     * The matches in the groups that `rows` lacks.
     */
    other: number;
    /**
     * Whether there were too many groups to count, so that the numbers
     * are lower bounds, a group may have earlier and later matches than it says, and any group may be
     * absent.
     */
    approximate: boolean;
};
/**
 * The matches of a search, as a server counts them.
 */
export type Counts = {
    total: number;
    /**
     * Those of `by`, in its order.
     */
    fields: FieldCounts[];
    /**
     * Those of `groupBy`.
     */
    groups?: Groups | undefined;
    /**
     * Oldest first, without empty intervals.
     */
    histogram: {
        startMs: number;
        count: number;
    }[];
    /**
     * The matches without an event time, if the histogram is by event time.
     */
    untimed: number;
    /**
     * The events that no other number includes, because a profile
     * exceeded its budget on them. Absent if there are none.
     */
    unevaluated?: number | undefined;
    /**
     * The events that a period by event time leaves out, because
     * they name none. Absent if there are none.
     */
    missingEventTime?: number | undefined;
    /**
     * For each field that the filters name,
     * the searched topics in which no entry has it.
     */
    lacking: {
        field: string;
        topics: string[];
    }[];
    /**
     * False if records of the period are pruned or damaged.
     */
    complete: boolean;
};
