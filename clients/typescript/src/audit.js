/**
 * Judges a file against all else that its reader holds, as `cretoai verify` does.
 *
 * @module
 */

import { decodeAnchors } from "./anchors.js";
import { only } from "./arguments.js";
import { CLOCK_SKEW_MS, Coverage, normalize } from "./coverage.js";
import { asBytes, quoted, refuse, rethrowAs } from "./encoding.js";
import { compare, scanReceipt, sequencesIn } from "./evidence.js";
import { openEndWarnings } from "./extract.js";
import { Policy } from "./policy.js";
import { date, verifiedGenesis } from "./receipt.js";
import { scanExtract } from "./scan.js";

/** @import { Gap } from "./coverage.js" */
/** @import { Entry } from "./envelope.js" */
/** @import { Evidence } from "./evidence.js" */
/** @import { Extract, Source } from "./extract.js" */
/** @import { Restore } from "./record.js" */

const EVIDENCE = ["pin", "epochs", "earlier", "restored", "nowMs"];

/**
 * `anchors` maps names to the contents of anchor files. Witnessed ones need `policy`.
 *
 * @typedef {Evidence & { anchors?: Record<string, Uint8Array | string>,
 *   policy?: Uint8Array | string, maxDelayMs?: number,
 *   onEntry?: (entry: Entry) => unknown }} AuditOptions
 */

/**
 * All that is known about an extract.
 *
 * @typedef {object} Audit
 * @property {Extract} extract What the file proves by itself.
 * @property {"witnessed" | "unanchored" | Gap["kind"]} verdict With gaps, the gravest kind.
 * @property {boolean} isComplete Whether `--strict` passes.
 * @property {string} chainName
 * @property {number} createdMs
 * @property {number} startMs The start of the period or, if it has none, of the chain.
 * @property {number} endMs
 * @property {number} entries
 * @property {string} firstChainHash
 * @property {string} lastChainHash
 * @property {{ name: string, entries: number, silentFromMs: number, silentToMs: number }[]} senders
 * @property {Restore[]} restores
 * @property {Gap[]} gaps The intervals for which the anchors do not vouch.
 * @property {string[]} notes
 * @property {string[]} warnings
 * @property {string} report All lines that `cretoai verify` prints.
 */

const REASONS = {
  lost: "a restore discarded whatever was recorded",
  late: "entries were first seen long after their time",
  unwitnessed: "no anchor in this extract was seen in time",
};
const OUTSIDERS = new Map([
  ["unanchored", "nobody outside vouches for this history"],
  ["witnessed", "outside observers vouch for this history"],
]);

const at = (/** @type {number} */ timeMs) => date(BigInt(timeMs));
const count = (/** @type {number} */ n) => (n === 1 ? "1 entry" : `${n} entries`);

/** @param {Omit<Audit, "report">} audit */
function describe(audit) {
  const { extract, verdict, gaps } = audit;
  const restored = audit.restores.length > 0 ? ", but a restore may have discarded more" : "";
  const partly = "outside observers do not vouch for all of this history";
  return [
    `Ledger ${quoted(audit.chainName)} holds ${count(audit.entries)} of topic ` +
      `${quoted(extract.topic)} in this period${restored}; ${OUTSIDERS.get(verdict) ?? partly}.`,
    `verdict: ${verdict}`,
    ...gaps.map((it) => `${it.kind}: from ${at(it.fromMs)} to ${at(it.toMs)}, ${REASONS[it.kind]}`),
    extract.report,
    `the chain was created at ${at(audit.createdMs)}`,
    `record ${extract.firstSequence} has chain hash ${audit.firstChainHash}`,
    `record ${extract.lastSequence} has chain hash ${audit.lastChainHash}`,
    ...audit.senders.map(
      ({ name, entries, silentFromMs, silentToMs }) =>
        `sender ${quoted(name)}: ${count(entries)}, longest silence ` +
        `${Math.floor((silentToMs - silentFromMs) / 1000)} s from ${at(silentFromMs)}`,
    ),
    ...audit.notes,
    ...audit.warnings.map((warning) => `warning: ${warning}`),
  ].join("\n");
}

/**
 * @param {number} timeMs
 * @param {boolean} isChecked
 */
function* timeWarnings(timeMs, isChecked, nowMs = Date.now()) {
  if (timeMs > nowMs + CLOCK_SKEW_MS) {
    yield `a record is dated ${at(timeMs)}, which is in the future`;
  }
  if (!isChecked) {
    yield "the dates are unchecked, so retired keys could have signed them; supply the timed " +
      "trust file from `cretoai epochs`";
  }
}

/** @param {AuditOptions} options */
function readAnchors({ anchors = {}, policy }) {
  const parsed = policy == null ? undefined : new Policy(policy);
  const files = Object.entries(anchors).map(([name, file]) => {
    try {
      return { name, ...decodeAnchors(file, parsed) };
    } catch (error) {
      return rethrowAs(name, error);
    }
  });
  if (parsed && !files.some((file) => file.policy)) refuse("a policy needs witnessed anchors");
  return files;
}

/**
 * Verifies an extract as `verifyExtract` does, and compares it with other evidence.
 *
 * @param {Source} extract
 * @param {Uint8Array | ArrayBuffer | string} genesis
 * @param {AuditOptions} [options]
 * @returns {Promise<Audit>} A contradiction rejects with `Conflict`; a gap only sets the verdict.
 */
export async function auditExtract(extract, genesis, options = {}) {
  only(options, [...EVIDENCE, "anchors", "policy", "maxDelayMs", "onEntry"]);
  const { maxDelayMs = 900_000, nowMs } = options;
  if (!Number.isSafeInteger(maxDelayMs)) throw new TypeError("maxDelayMs must be an integer");
  const [chain, files] = [verifiedGenesis(genesis), readAnchors(options)];
  const anchored = files.flatMap((file) => file.leaves.map((leaf) => leaf.sequence));
  const wanted = new Set([chain.opening, ...anchored, ...(await sequencesIn(options))]);
  const scan = await scanExtract(extract, chain, wanted, options);
  const { notes, warnings } = await compare(scan.history, options);
  const found = files.flatMap((file) => {
    const coverage = new Coverage(scan, file.name, file, maxDelayMs);
    const own = coverage.gaps();
    const isClassical = JSON.stringify(coverage.gaps(true)) !== JSON.stringify(own);
    const witnesses = isClassical ? "witnesses whose quorum is not post-quantum" : "witnesses";
    notes.push(
      `${file.name} has the anchors of ${file.policy ? witnesses : "a monitor"}; ` +
        `the maximum delay is ${Math.floor(maxDelayMs / 1000)} s`,
    );
    if (file.policy?.hasDisjointQuorums) {
      warnings.push("the policy has disjoint quorums, which can vouch for two histories");
    }
    if (coverage.isPastEnd && !scan.extract.untilMs) {
      warnings.push(`${file.name} has anchors past the end of this open-ended extract`);
    }
    return own;
  });
  const [gaps, { restores }, isAnchored] = [normalize(found, scan), scan.extract, files.length > 0];
  if (scan.start < scan.beganMs) {
    warnings.push(`the period starts before the chain began, at ${at(scan.beganMs)}`);
  }
  warnings.push(...timeWarnings(scan.last.timeMs, isAnchored || scan.areDatesChecked, nowMs));
  const isComplete = warnings.length + gaps.length + restores.length === 0;
  if (scan.entries === 0) {
    warnings.push("the topic is empty in this period; check its spelling and case");
  }
  /** @type {Omit<Audit, "report">} */
  const audit = {
    extract: scan.extract,
    verdict: gaps[0]?.kind ?? (isAnchored ? "witnessed" : "unanchored"),
    chainName: chain.name,
    createdMs: Number(chain.createdMs),
    startMs: scan.start,
    endMs: scan.end,
    entries: scan.entries,
    firstChainHash: scan.first.chainHash,
    lastChainHash: scan.last.chainHash,
    senders: scan.senders,
    isComplete, restores, gaps, notes, warnings,
  };
  // The text has this warning already, in the extract's own lines.
  const openEnd = openEndWarnings(scan.extract);
  return { ...audit, warnings: [...openEnd, ...warnings], report: describe(audit) };
}

/**
 * As `auditExtract`, for a receipt or proof file.
 *
 * @param {Uint8Array | ArrayBuffer} receipt
 * @param {Uint8Array | ArrayBuffer | string} genesis
 * @param {Evidence} [options]
 * @returns {Promise<{ notes: string[], warnings: string[] }>}
 */
export async function auditReceipt(receipt, genesis, options = {}) {
  only(options, EVIDENCE);
  const scan = scanReceipt(asBytes(receipt, "receipt"), verifiedGenesis(genesis), options);
  const [result, { timeMs }] = [await compare(scan.history, options), scan.receipt];
  if (timeMs !== undefined) {
    result.warnings.push(...timeWarnings(timeMs, scan.areDatesChecked, options.nowMs));
  }
  return result;
}
