/**
 * Whether a server has dropped values, or groups that may be among the `most` largest.
 *
 * @param {Counts} counts
 * @param {number} most
 */
export function lacksGroups({ fields, groups }: Counts, most: number): boolean;
/**
 * @param {Groups} groups
 * @param {number} most
 * @returns {Groups}
 */
export function largest(groups: Groups, most: number): Groups;
/**
 * The sum of the groups of all parts of one count.
 *
 * @param {Groups[]} parts
 * @returns {Groups}
 */
export function addGroups(parts: Groups[]): Groups;
/**
 * The sum of the parts of one count.
 *
 * @param {(Partial<Counts> & Pick<Counts, "total" | "complete">)[]} parts
 * @param {number} top
 * @returns {Counts}
 */
export function addUp(parts: (Partial<Counts> & Pick<Counts, "total" | "complete">)[], top: number): Counts;
/**
 * The result of `count`, which a server may send in several parts.
 *
 * @module
 */
/**
 * @typedef {object} FieldCounts
 * @property {string} field
 * @property {{ value: string, count: number }[]} values The most frequent ones, in that order.
 * @property {number} missing The matches without the field.
 * @property {number} other The occurrences that `values` does not count.
 * @property {boolean} approximate Whether the counts are lower bounds, so that a frequent value may
 *   be absent.
 */
/**
 * @typedef {object} Group The matches that have the same value in each field of `groupBy`.
 * @property {(string | null)[]} values Null stands for a missing field.
 * @property {number} count
 * @property {number} [firstMs] The earliest time of a match. Absent if the count goes by event time
 *   and no match names one.
 * @property {number} [lastMs]
 */
/**
 * @typedef {object} Groups
 * @property {string[]} fields
 * @property {Group[]} rows The largest groups, in that order.
 * @property {number} distinct The number of groups. If `rows` has fewer, it is cut.
 * @property {number} other The matches in the groups that `rows` lacks.
 * @property {boolean} approximate Whether there were too many groups to count, so that the numbers
 *   are lower bounds, a group may have earlier and later matches than it says, and any group may be
 *   absent.
 */
/**
 * @typedef {object} Counts The matches of a search, as a server counts them.
 * @property {number} total
 * @property {FieldCounts[]} fields Those of `by`, in its order.
 * @property {Groups} [groups] Those of `groupBy`.
 * @property {{ startMs: number, count: number }[]} histogram Oldest first, without empty intervals.
 * @property {number} untimed The matches without an event time, if the histogram is by event time.
 * @property {number} [unevaluated] The events that no other number includes, because a profile
 *   exceeded its budget on them. Absent if there are none.
 * @property {number} [missingEventTime] The events that a period by event time leaves out, because
 *   they name none. Absent if there are none.
 * @property {{ field: string, topics: string[] }[]} lacking For each field that the filters name,
 *   the searched topics in which no entry has it.
 * @property {boolean} complete False if records of the period have expired. In `Incomplete`, also
 *   if some are unread.
 */
export const MAX_TOP: 10000;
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
     * False if records of the period have expired. In `Incomplete`, also
     * if some are unread.
     */
    complete: boolean;
};
