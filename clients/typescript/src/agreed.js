/**
 * The topic and the period that an auditor types into a page. A page is green only for a file that
 * has them.
 *
 * @module
 */

/** @import { Expected } from "./audit.js" */

const TIME = /^(\d{4}-\d\d-\d\d)(?:[T ](\d\d:\d\d(?::\d\d(?:\.\d{1,3})?)?) ?(Z|[+-]\d\d:\d\d)?)?$/;

/** The headline for a file that passes, while its scope has not been compared. */
export const ENTER_THE_SCOPE =
  "Enter the agreed topic and period, and check again: this file may be for others.";

/**
 * A date or a time, which is in UTC unless it has an offset, or Unix milliseconds.
 *
 * @param {string} text
 */
function parseTime(text) {
  if (text === "") return undefined;
  if (/^(0|\d{11,15})$/.test(text)) return Number(text);

  const [, day, time = "00:00", zone = "Z"] = TIME.exec(text.toUpperCase()) ?? [];
  const timeMs = Date.parse(`${day}T${time}${zone}`);
  // A browser takes February 30 for a day in March.
  if (day && timeMs >= 0 && new Date(day).toJSON().startsWith(day)) return timeMs;
  throw new RangeError(`"${text}" is not a time; write 2026-03-01 or 2026-03-01 08:00, in UTC.`);
}

/**
 * @param {{ topic: string, since: string, until: string }} typed
 * @returns {Expected} An empty field is left undefined.
 */
export function parseScope({ topic, since, until }) {
  return {
    topic: topic.trim() || undefined,
    sinceMs: parseTime(since.trim()),
    untilMs: parseTime(until.trim()),
  };
}

/**
 * Whether the topic and both ends of the period are given.
 *
 * @param {Expected} scope
 */
export function isAgreed({ topic, sinceMs, untilMs }) {
  return ![topic, sinceMs, untilMs].includes(undefined);
}

/**
 * The scope of an auditor's directory, which must have the typed topic.
 *
 * @param {{ topics: string[], period: Omit<Expected, "topic"> }} directory
 * @param {Expected} typed
 * @returns {Expected}
 */
export function scopeOfDirectory({ topics, period }, { topic }) {
  if (topic !== undefined && !topics.includes(topic)) {
    throw new RangeError(`Your directory is for ${topics.join(", ")}, and not for "${topic}".`);
  }
  return { topic: topics[0], ...period };
}
