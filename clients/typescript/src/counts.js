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

export const MAX_TOP = 10_000;
export const MAX_GROUPS = 100_000;

/** @param {number[]} numbers */
const sum = (numbers) => numbers.reduce((total, number) => total + number, 0);

/**
 * @template K
 * @param {[K, number][]} pairs
 */
function sumByKey(pairs) {
  /** @type {Map<K, number>} */
  const sums = new Map();
  for (const [key, count] of pairs) sums.set(key, (sums.get(key) ?? 0) + count);
  return [...sums];
}

/**
 * Whether a server has dropped values, or groups that may be among the `most` largest.
 *
 * @param {Counts} counts
 * @param {number} most
 */
export function lacksGroups({ fields, groups }, most) {
  if (fields.some((field) => field.approximate) || groups?.approximate) return true;
  return groups !== undefined && groups.other > 0 && groups.rows.length < most;
}

/**
 * @param {string} field
 * @param {FieldCounts[]} parts
 * @param {number} top
 * @returns {FieldCounts}
 */
function addField(field, parts, top) {
  const listed = parts.flatMap((part) => part.values);
  const all = sumByKey(listed.map(({ value, count }) => [value, count]));
  all.sort(([a, countOfA], [b, countOfB]) => countOfB - countOfA || (a < b ? -1 : 1));
  const unlisted = sum(parts.map((part) => part.other));
  return {
    field,
    values: all.slice(0, top).map(([value, count]) => ({ value, count })),
    missing: sum(parts.map((part) => part.missing)),
    other: unlisted + sum(all.slice(top).map(([, count]) => count)),
    // A value that one part lists may be among the others of the next.
    approximate: parts.some((part) => part.approximate) || (parts.length > 1 && unlisted > 0),
  };
}

/**
 * @param {Group} one
 * @param {Group} other
 */
function bySizeAndValues(one, other) {
  if (one.count !== other.count) return other.count - one.count;
  const nth = one.values.findIndex((value, index) => value !== other.values[index]);
  const [a, b] = [one.values[nth], other.values[nth]];
  return a == null || (b != null && a < b) ? -1 : 1;
}

/**
 * @param {Groups} groups
 * @param {number} most
 * @returns {Groups}
 */
export function largest(groups, most) {
  const rows = [...groups.rows].sort(bySizeAndValues);
  const other = groups.other + sum(rows.slice(most).map(({ count }) => count));
  return { ...groups, rows: rows.slice(0, most), other };
}

/**
 * The sum of the groups of all parts of one count.
 *
 * @param {Groups[]} parts
 * @returns {Groups}
 */
export function addGroups(parts) {
  /** @type {Map<string, Group>} */
  const rows = new Map();
  for (const row of parts.flatMap((part) => part.rows)) {
    const key = JSON.stringify(row.values);
    const known = rows.get(key);
    const times = [known, row].flatMap((one) => [one?.firstMs ?? [], one?.lastMs ?? []].flat());
    const ends = times.length > 0 && { firstMs: Math.min(...times), lastMs: Math.max(...times) };
    rows.set(key, { ...row, ...ends, count: row.count + (known?.count ?? 0) });
  }

  const other = sum(parts.map((part) => part.other));
  // A group that one part has left out may be listed by another.
  const isDoubtful = other > 0 && parts.filter((part) => part.distinct > 0).length > 1;
  return {
    fields: parts[0]?.fields ?? [],
    rows: [...rows.values()],
    distinct: parts.reduce((most, part) => Math.max(most, part.distinct), rows.size),
    other,
    approximate: isDoubtful || parts.some((part) => part.approximate),
  };
}

/**
 * The sum of the parts of one count.
 *
 * @param {(Partial<Counts> & Pick<Counts, "total" | "complete">)[]} parts
 * @param {number} top
 * @returns {Counts}
 */
export function addUp(parts, top) {
  const fields = (parts[0]?.fields ?? []).map(({ field }, nth) =>
    addField(field, parts.flatMap((part) => part.fields?.[nth] ?? []), top),
  );
  const intervals = parts.flatMap((part) => part.histogram ?? []);
  const starts = sumByKey(intervals.map(({ startMs, count }) => [startMs, count]));
  // A server examines the fields only for the first part.
  const examined = parts.flatMap((part) => (part.lacking ? [part.lacking] : []));
  /** @type {(field: string, topic: string) => boolean} */
  const alwaysLacks = (field, topic) =>
    examined.every((all) => all.find((one) => one.field === field)?.topics.includes(topic));
  const lacking = (parts[0]?.lacking ?? []).map(({ field, topics }) => {
    return { field, topics: topics.filter((topic) => alwaysLacks(field, topic)) };
  });
  const unevaluated = sum(parts.map((part) => part.unevaluated ?? 0));
  const missingEventTime = sum(parts.map((part) => part.missingEventTime ?? 0));
  return {
    ...(missingEventTime > 0 && { missingEventTime }),
    ...(unevaluated > 0 && { unevaluated }),
    total: sum(parts.map((part) => part.total)),
    fields,
    histogram: starts.sort(([a], [b]) => a - b).map(([startMs, count]) => ({ startMs, count })),
    untimed: sum(parts.map((part) => part.untimed ?? 0)),
    lacking: lacking.filter(({ topics }) => topics.length > 0),
    complete: parts.every((part) => part.complete),
  };
}
