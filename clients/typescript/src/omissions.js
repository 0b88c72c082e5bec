/**
 * Decides whether a search, a count or an export has left out matches.
 *
 * Records that have expired as planned, and entries that an order hides, are no longer part of the
 * ledger. A result without them is complete.
 *
 * @module
 */

/** @import { Counts } from "./counts.js" */
/**
 * @typedef {object} Coverage The members of a response that say how much of the period it covers.
 * @property {boolean} complete
 * @property {number} [unevaluated]
 * @property {string} [warning]
 * @property {string[]} [warningCodes]
 * @property {string[]} [adviceCodes]
 */

const PRUNED =
  "the server has pruned the oldest records of the period; start the period later, or ask a " +
  "gateway that has a history reader";
const UNEVALUATED =
  "events that may match were too costly to evaluate in full; narrow the query by topic, sender " +
  "or period";
const TOO_MANY_GROUPS =
  "the server has dropped some values or groups, so the counts are lower bounds; count fewer " +
  "fields, or fields with fewer values";

/** A search, a count or an export has left out events that may match. */
export class Incomplete extends Error {
  name = "Incomplete";

  /**
   * @param {Map<string, string>} causes A sentence for each code.
   * @param {Counts} [counts]
   */
  constructor(causes, counts) {
    super(`the result is incomplete: ${[...causes.values()].join("; ")}`);
    /** The causes: `pruned`, `damaged_records`, `unevaluated` or `too_many_groups`. */
    this.codes = [...causes.keys()];
    /** What a count has counted. Its numbers are lower bounds. */
    this.counts = counts;
  }
}

/** What the responses to one search, count or export could not read. */
export class Omissions {
  /** @type {Map<string, string>} */
  #causes = new Map();
  #hasExpired = false;

  /**
   * Takes the records that a response has not read.
   *
   * @param {Coverage} response
   */
  addRecords({ complete, warning, warningCodes = [], adviceCodes = [] }) {
    this.#hasExpired ||= adviceCodes.includes("records_expired");
    const skipped = warningCodes.find((code) => ["damaged_records", "catching_up"].includes(code));
    if (skipped) this.#causes.set(skipped, warning ?? skipped);
    else if (!complete && !this.#hasExpired) this.#causes.set("pruned", PRUNED);
  }

  /**
   * Takes those records, and the events that the response has not evaluated.
   *
   * @param {Coverage} response
   */
  add(response) {
    this.addRecords(response);
    if (response.unevaluated || response.warningCodes?.includes("unevaluated")) {
      this.#causes.set("unevaluated", UNEVALUATED);
    }
  }

  /** Notes that a server has dropped values or groups that a count needs. */
  addDroppedGroups() {
    this.#causes.set("too_many_groups", TOO_MANY_GROUPS);
  }

  /**
   * Throws `Incomplete` if matches may be missing.
   *
   * @param {Counts} [counts]
   */
  check(counts) {
    if (this.#causes.size > 0) throw new Incomplete(this.#causes, counts);
  }
}

/**
 * The coverage and the notices of an export, which has them in its headers.
 *
 * @param {Pick<Headers, "get">} head
 */
export function noticesOfExport(head) {
  /** @type {(name: string) => string} */
  const text = (name) => decodeURIComponent(head.get(name) ?? "");
  /** @type {(name: string) => string[]} */
  const codes = (name) => head.get(name)?.split(",") ?? [];
  return {
    complete: head.get("x-creto-complete") !== "false",
    warning: text("x-creto-warning"),
    warningCodes: codes("x-creto-warning-codes"),
    advice: text("x-creto-advice"),
    adviceCodes: codes("x-creto-advice-codes"),
  };
}
