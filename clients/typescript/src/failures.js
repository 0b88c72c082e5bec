/**
 * The first line of a failed check, which says what the failure means and what to do.
 *
 * @module
 */

/** @import { Fault, InvalidReceipt } from "./encoding.js" */

/** @type {Record<Fault, string>} */
const HEADLINES = {
  altered:
    "Do not rely on this file: it is damaged or was altered, so keep it, and ask the owner for " +
    "a new one.",
  "other-ledger":
    "This file is from another ledger than your genesis: check that you have chosen the right " +
    "genesis, and if so, ask the owner why.",
  "other-scope": "This file is not for the agreed topic and period: ask the owner for one that is.",
  conflict:
    "Do not rely on this file: it contradicts what was seen earlier, so keep all files, and ask " +
    "the owner to explain.",
  "own-file":
    "Nothing was checked, because a file on your side is damaged or of the wrong kind: replace " +
    "the one that is named below with a good copy.",
  input:
    "Nothing was checked, because something is missing: do what the next line says, and check " +
    "again.",
};

/**
 * The headline of a refusal, and its message on the next line.
 *
 * @param {InvalidReceipt} error
 */
export function describeFailure({ fault, message }) {
  return `${HEADLINES[fault]}\n${message}`;
}
