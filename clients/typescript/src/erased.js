/**
 * Rows whose content the owner hides. Their position, time and id are still proved.
 *
 * @module
 */

import { InvalidReceipt } from "./encoding.js";
import { REASONS } from "./order.js";
import { date } from "./receipt.js";

/** @import { Reader } from "./encoding.js" */
/** @import { Entry } from "./envelope.js" */

/**
 * A payload without its content, as reports list it.
 *
 * @typedef {object} ErasedRow
 * @property {number} sequence
 * @property {number} index
 * @property {string} time The record's time in RFC 3339.
 * @property {string} id
 * @property {string} order The sequence of the record that is claimed to hold the order.
 * @property {string} reason The name of the claimed reason, or its code if that is unknown.
 */

/** These topics account for what the owner did to the ledger. */
export const PROTECTED_TOPICS = ["creto.erasure", "creto.admin", "creto.expiry", "creto.loss"];
const MAX_LISTED = 1000;
const MAX_PRINTED = 5;

/** An otherwise valid extract has erased rows, and the caller has not allowed any. */
export class ErasedContent extends InvalidReceipt {
  name = "ErasedContent";
}

/** @param {Reader} reader */
export function readErasure(reader) {
  const [order, code] = [reader.u64(), reader.u8()];
  return { order: `${order}`, reason: REASONS[code] ?? `${code}` };
}

/**
 * Call it last, so that it hides no graver fault.
 *
 * @param {number} count
 * @param {boolean | undefined} isAllowed
 */
export function checkErased(count, isAllowed) {
  if (count === 0 || isAllowed === true) return;
  throw new ErasedContent(
    `the content of ${count} of its payloads is erased; set allowErased to accept that`,
  );
}

/** Counts the erased rows of an extract, and lists the first ones. */
export class ErasedRows {
  count = 0;
  /** @type {ErasedRow[]} */
  listed = [];

  /**
   * @param {{ sequence: bigint, index: number, timeMs: bigint, id: string }} position
   * @param {ReturnType<typeof readErasure>} claim
   * @returns {Entry}
   */
  add(position, claim) {
    const { sequence, index, timeMs, id } = position;
    this.count += 1;
    if (this.count <= MAX_LISTED) {
      this.listed.push({ sequence: Number(sequence), index, time: date(timeMs), id, ...claim });
    }
    return { ...position, timeMs: Number(timeMs), kind: "erased", digest: "", attributes: claim };
  }

  *lines() {
    const { count } = this;
    if (count === 0) return;
    yield `hidden: the content of ${count} of these entries is missing; only a bundle can prove ` +
      "the orders that they cite";
    yield* describeRows("hidden", count, this.listed);
  }
}

/**
 * A line for each of the first rows, and one for the others.
 *
 * @param {string} label
 * @param {number} count
 * @param {ErasedRow[]} listed
 */
export function* describeRows(label, count, listed) {
  for (const { id, sequence, index, time, order, reason } of listed.slice(0, MAX_PRINTED)) {
    yield `${label}: entry ${id} at ${sequence}-${index} of ${time}; claimed order ${order}, ` +
      `reason ${reason}`;
  }
  if (count > MAX_PRINTED) yield `${label}: ${count - MAX_PRINTED} more`;
}
