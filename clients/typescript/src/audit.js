/**
 * Judges a file against all else that its reader holds, as `cretoai verify` does.
 *
 * @module
 */

import { readRanges } from "./anchors.js";
import { only } from "./arguments.js";
import { findGaps, gapsByOrigin, normalize, share } from "./coverage.js";
import { asBytes, quoted, readOwn, refuse, rethrowAsOwn } from "./encoding.js";
import { checkErased } from "./erased.js";
import { compare, scanReceipt, sequencesIn } from "./evidence.js";
import { openEndWarnings } from "./extract.js";
import { lostTails, observe } from "./observation.js";
import { Policy } from "./policy.js";
import { verifiedGenesis } from "./receipt.js";
import { at, describe, duration, headline, spelled } from "./report.js";
import { scanExtract } from "./scan.js";
import { CLOCK_SKEW_MS, Comparison } from "./sightings.js";

/** @import { Anchors } from "./anchors.js" */
/** @import { Gap } from "./coverage.js" */
/** @import { Entry } from "./envelope.js" */
/** @import { ErasedRow } from "./erased.js" */
/** @import { Evidence } from "./evidence.js" */
/** @import { Extract, Source } from "./extract.js" */
/** @import { LostTail } from "./observation.js" */
/** @import { CitedOrder, OrderCheck } from "./order-proofs.js" */
/** @import { Restore } from "./record.js" */
/** @import { Scan, TestEvent } from "./scan.js" */

const EVIDENCE = ["pin", "epochs", "earlier", "restored", "nowMs"];

/**
 * The scope that an extract must have, as far as it is given.
 *
 * @typedef {{ topic?: string, sinceMs?: number, untilMs?: number }} Expected
 */

/**
 * `anchors` maps names to anchor files. Witnessed ones need `policy`. Unsigned ones count only if
 * you kept them yourself. `allowUnanchored` lets an extract without anchors be complete.
 *
 * @typedef {Evidence & Expected & { anchors?: Record<string, Source | string>,
 *   policy?: Uint8Array | string, maxDelayMs?: number, allowErased?: boolean,
 *   allowUnanchored?: boolean, onEntry?: (entry: Entry) => unknown }} AuditOptions
 */

/**
 * All that is known about an extract.
 *
 * @typedef {object} Audit
 * @property {Extract} extract What the file proves by itself.
 * @property {"witnessed" | "erased" | "withheld" | "unanchored" | "unproved" | "missing" |
 *   Gap["kind"]} verdict With gaps, the gravest kind. Only the audit of a bundle can find a test
 *   event `missing`, an erased row `unproved`, or content `withheld` without the auditor's consent.
 * @property {boolean} isComplete Whether the check passes: the verdict is `witnessed`, or
 *   `unanchored` and that is allowed, and no warning weakens it.
 * @property {string} chainName
 * @property {number} createdMs
 * @property {number} startMs The start of the period or, if it has none, of the chain.
 * @property {number} endMs
 * @property {number} entries
 * @property {number} events The entries that are not known to be file entries.
 * @property {number} fileEntries The entries that describe imported files.
 * @property {string} firstChainHash
 * @property {string} lastChainHash
 * @property {{ name: string, entries: number, silentFromMs: number, silentToMs: number }[]} senders
 * @property {Restore[]} restores
 * @property {Gap[]} gaps The intervals for which the anchors do not vouch.
 * @property {number | null} [firstSightingMs] If anchors were given: the earliest sighting.
 * @property {number} [pauseFromMs] The start of the longest interval of the period without any.
 * @property {number} [pauseToMs]
 * @property {LostTail[]} lostTails One for each restore.
 * @property {number} periodMs
 * @property {number} witnessedMs
 * @property {number} witnessedEntries A lower bound: the entries between two anchors count only if
 *   none is in a gap.
 * @property {number} withheldEntries
 * @property {number} [incompleteEntries] The large events that cannot be reassembled from the parts
 *   in the extract. Absent if there are none.
 * @property {number} cutRecords How many anchored records restores discarded.
 * @property {number} idleFromMs The start of the longest interval without a payload of any topic.
 * @property {number} idleToMs
 * @property {TestEvent[]} missingTestEvents
 * @property {TestResult[]} testEvents
 * @property {CitedOrder[]} [orders] If erased rows were compared with a bundle's orders: those that
 *   hide rows.
 * @property {number} [unprovedPayloads] The number of erased rows that none of them covers.
 * @property {ErasedRow[]} [unproved] The first 1,000 of those.
 * @property {string[]} witnesses
 * @property {{ name: string, sha256: string }[]} files The hashes of the inputs.
 * @property {string[]} notes
 * @property {string[]} warnings
 * @property {string} report All lines that `cretoai verify` prints.
 */

/**
 * What became of a test event: `found`, `early`, `late`, `missing`, `pending` or `outside`.
 *
 * @typedef {TestEvent & { status: string, delayMs: number | null, message: string }} TestResult
 */

// The ledger records its own exceptions in these topics, so it is good news if one is empty.
const EXCEPTION_TOPICS = ["creto.erasure", "creto.expiry", "creto.loss"];
const UNITS = Object.entries({ d: 86_400_000, h: 3_600_000, min: 60_000, s: 1000 });

/**
 * A duration, rounded down to its largest unit that leaves at least 2.
 *
 * @param {number} ms
 */
export function span(ms) {
  const [unit, size] = UNITS.find(([, size]) => ms >= 2 * size) ?? ["ms", 1];
  return `${Math.floor(ms / size)} ${unit}`;
}

/**
 * @param {Extract} extract
 * @param {Expected} expected
 */
export function checkScope(extract, { topic, sinceMs, untilMs }) {
  if (topic !== undefined && topic !== extract.topic) {
    refuse(`its topic is ${spelled(extract.topic)}, not ${spelled(topic)}`, "other-scope");
  }
  if (sinceMs !== undefined && sinceMs !== extract.sinceMs) {
    refuse(`its period starts at ${at(extract.sinceMs)}, not at ${at(sinceMs)}`, "other-scope");
  }
  if (untilMs !== undefined && untilMs !== extract.untilMs) {
    const end = extract.untilMs;
    const found = end === undefined ? "is open-ended" : `ends at ${at(end)}`;
    refuse(`its period ${found}, and should end at ${at(untilMs)}`, "other-scope");
  }
}

/**
 * @param {number} timeMs
 * @param {boolean} isChecked
 * @param {number | undefined} undatedEpoch
 */
function* timeWarnings(timeMs, isChecked, undatedEpoch, nowMs = Date.now(), isInBundle = false) {
  if (timeMs > nowMs + CLOCK_SKEW_MS) {
    yield `a record is dated ${at(timeMs)}, which is in the future`;
  }
  if (isChecked) return;
  const unchecked = "the dates are unchecked, so retired keys could have signed them";
  if (isInBundle) {
    yield `${unchecked}; only anchors can check those of a bundle`;
    return;
  }
  const remedy =
    undatedEpoch === undefined
      ? "to check them, ask the owner for the .timed file that `cretoai extract` or " +
        "`cretoai epochs` writes, and pass it as --epochs"
      : `the trust file lacks the time at which epoch ${undatedEpoch} ended. The owner can add ` +
        "it with `cretoai epochs` if a server or an earlier .timed file has it. If not, only " +
        "anchors check this period, and a key rotation lets later ones be checked";
  yield `${unchecked}; ${remedy}`;
}

/**
 * @param {Scan} scan
 * @param {number} maxDelayMs
 * @returns {TestResult[]}
 */
function judgeTestEvents({ testEvents, hasSkipped, extract, start, end }, maxDelayMs) {
  return testEvents.map(({ text, timeMs, earlierMs, laterMs }) => {
    const isEarlier = earlierMs <= Math.min(laterMs, maxDelayMs) || laterMs === Infinity;
    const delayMs = isEarlier ? -earlierMs : laterMs;
    const isStored = Number.isFinite(delayMs);
    let [status, fate] = ["missing", "is in no entry"];
    if (timeMs < start || timeMs >= end) {
      [status, fate] = ["outside", "does not count: it is outside the period"];
    } else if (isStored) {
      status = Math.abs(delayMs) <= maxDelayMs ? "found" : isEarlier ? "early" : "late";
      fate = `was stored ${span(Math.abs(delayMs))} ${delayMs < 0 ? "earlier" : "later"}`;
    } else if (end - timeMs <= maxDelayMs) {
      [status, fate] = ["pending", "does not count: it may be stored after the period"];
    } else if (hasSkipped) {
      fate = "was not found; content over 64 KiB was not searched";
    } else if (extract.erasedPayloads) {
      fate = "was not found; it may have been erased";
    }
    const message = `test event ${quoted(text)} of ${at(timeMs)} ${fate}`;
    return { text, timeMs, status, delayMs: isStored ? delayMs : null, message };
  });
}

/** @param {AuditOptions} options */
async function readFiles({ anchors = {}, policy }) {
  const parsed = policy == null ? undefined : readOwn(() => new Policy(policy), "the policy");
  const files = [];
  for (const [name, source] of Object.entries(anchors)) {
    const ranges = readRanges(source, parsed ? [parsed] : []);
    for (const range of await ranges.catch((error) => rethrowAsOwn(error, name))) {
      files.push({ name, ...range });
    }
  }
  if (parsed && !files.some((file) => file.policy)) {
    refuse("a policy needs witnessed anchors", "input");
  }
  return files;
}

/**
 * Verifies an extract as `verifyExtract` does, and compares it with other evidence.
 *
 * @param {Source} extract
 * @param {Uint8Array | ArrayBuffer | string} genesis
 * @param {AuditOptions} [options]
 * @returns {Promise<Audit>} A contradiction rejects with `Conflict`. A gap only sets the verdict,
 *   so check `isComplete`.
 */
export async function auditExtract(extract, genesis, options = {}) {
  const expected = ["topic", "sinceMs", "untilMs", "allowErased", "allowUnanchored"];
  only(options, [...EVIDENCE, ...expected, "anchors", "policy", "maxDelayMs", "onEntry"]);
  const { maxDelayMs = 900_000, nowMs, allowUnanchored, restored = [] } = options;
  if (!Number.isSafeInteger(maxDelayMs)) throw new TypeError("maxDelayMs must be an integer");
  const [chain, files] = [verifiedGenesis(genesis), await readFiles(options)];
  const anchored = files.flatMap((file) => file.leaves.map((leaf) => leaf.sequence));
  const later = restored.map(verifiedGenesis);
  const openings = [chain, ...later].map(({ opening }) => opening);
  const wanted = new Set([...openings, ...anchored, ...(await sequencesIn(options))]);
  const scan = await scanExtract(extract, chain, wanted, { ...options, later });
  checkScope(scan.extract, options);
  const remarks = await compare(scan.history, options);
  const rules = { maxDelayMs, nowMs, allowUnanchored, isKept: false };
  const audit = judge(scan, files, { ...remarks, ...rules });
  checkErased(scan.extract.erasedPayloads, options.allowErased);
  return audit;
}

/**
 * If the auditor kept the unsigned files, all add up. Otherwise each must cover the period.
 *
 * @param {Scan} scan
 * @param {(Anchors & { name: string })[]} files
 * @param {{ maxDelayMs: number, nowMs?: number, notes: string[], warnings: string[],
 *   isKept: boolean, orders?: OrderCheck, allowsDigests?: boolean,
 *   allowUnanchored?: boolean }} options
 * @returns {Audit}
 */
export function judge(scan, files, options) {
  const { maxDelayMs, nowMs, notes, warnings, isKept, orders, allowsDigests = true } = options;
  const chain = /** @type {Scan["history"]["chains"][number]} */ (scan.history.chains[0]);
  const [{ restores, erased }, isAnchored] = [scan.extract, files.length > 0];
  const compared = files.map((file) => new Comparison(scan, file.name, file, maxDelayMs));
  for (const file of compared) {
    const { name, anchors, isPastEnd } = file;
    const own = (/** @type {boolean} */ onlyPostQuantum) =>
      JSON.stringify(findGaps(scan, [file], maxDelayMs, onlyPostQuantum));
    let who = anchors.policy ? "witnesses" : "a monitor";
    if (anchors.policy && own(true) !== own(false)) who += " whose quorum is not post-quantum";
    const delay = `the maximum delay is ${duration(maxDelayMs)}`;
    notes.push(`${name} has the anchors of ${who}; ${delay}`);
    if (!anchors.policy && !isKept) {
      notes.push(`${name} is unsigned, so it counts only if you kept it yourself`);
    }
    if (anchors.untrusted !== undefined) {
      notes.push(`${name} also has origin ${quoted(anchors.untrusted)}, which is not trusted`);
    }
    if (isPastEnd && !scan.extract.untilMs) {
      warnings.push(`${name} has anchors past the end of this open-ended extract`);
    }
  }
  const groups = isKept && isAnchored ? [compared] : compared.map((file) => [file]);
  const gaps = normalize(groups.flatMap((group) => gapsByOrigin(scan, group, maxDelayMs)), scan);
  const hashed = [{ name: "the extract", sha256: scan.sha256 }, ...files];
  const policy = files.find((file) => file.policy)?.policy;
  const witnesses = policy?.witnesses.map((key) => key.label) ?? [];
  if (policy) {
    notes.push(`the policy has log ${policy.firstLog} and witnesses ${witnesses.join(", ")}`);
    hashed.push({ name: "the policy", sha256: policy.sha256 });
    if (policy.hasDisjointQuorums) {
      warnings.push("the policy has disjoint quorums, which can vouch for two histories");
    }
  }
  const testEvents = judgeTestEvents(scan, maxDelayMs);
  const due = testEvents.filter(({ status }) => !["outside", "pending"].includes(status));
  const missing = due.filter(({ status }) => status === "missing");
  if (due.length > 0) {
    notes.push(`test events found: ${due.length - missing.length} of ${due.length}`);
  }
  for (const { status, message } of testEvents) {
    const isUntimely = status === "early" || status === "late";
    if (isUntimely) warnings.push(`${message}, which exceeds the maximum delay`);
    else if (status !== "missing") notes.push(message);
  }
  for (const { sequence, time, rows, reason } of orders?.cited() ?? []) {
    const effect = `hides ${rows} of these entries; reason ${reason}`;
    notes.push(`order ${sequence} of ${time} is proved, and ${effect}`);
  }
  warnings.push(...(orders?.warnings() ?? []));
  if (scan.start < scan.beganMs) {
    warnings.push(`the period starts before the chain began, at ${at(scan.beganMs)}`);
  }
  const isChecked = isAnchored || scan.areDatesChecked;
  warnings.push(...timeWarnings(scan.last.timeMs, isChecked, scan.undatedEpoch, nowMs, isKept));
  if (scan.followsRestore) {
    const { chainId } = scan.last;
    const claim = `chain ${chainId} was restored from that of your genesis, by the file's word`;
    if (isAnchored) notes.push(claim);
    else warnings.push(`${claim}; if you trust its genesis, check against that one`);
  }
  const hasWithheld = scan.withheld > 0 && !allowsDigests;
  const best = hasWithheld ? "withheld" : erased.length > 0 ? "erased" : "witnessed";
  // Observers vouch for a period, and an open-ended extract leaves its end to the owner.
  const { allowUnanchored = false } = options;
  const isVouchedFor = isAnchored ? scan.extract.untilMs !== undefined : allowUnanchored;
  const hasDoubts = [warnings, gaps, missing, restores].some((list) => list.length > 0);
  const isComplete = isVouchedFor && best === "witnessed" && !hasDoubts;
  const anchored = gaps[0]?.kind ?? (isAnchored ? best : "unanchored");
  const checked = orders && erased.length > 0 && {
    orders: orders.cited(),
    unprovedPayloads: orders.unproved.count,
    unproved: orders.unproved.listed,
  };
  if (scan.entries === 0 && EXCEPTION_TOPICS.includes(scan.extract.topic)) {
    notes.push("the topic is empty: the ledger recorded no such action in this period");
  } else if (scan.entries === 0) {
    warnings.push("the topic is empty in this period; check its spelling and case");
  }
  /** @type {Omit<Audit, "report">} */
  const audit = {
    extract: scan.extract,
    verdict: missing[0] ? "missing" : orders?.unproved.count ? "unproved" : anchored,
    ...checked,
    chainName: chain.name,
    createdMs: Number(chain.createdMs),
    startMs: scan.start,
    endMs: scan.end,
    entries: scan.entries,
    events: scan.entries - scan.fileEntries,
    fileEntries: scan.fileEntries,
    firstChainHash: scan.first.chainHash,
    lastChainHash: scan.last.chainHash,
    senders: scan.senders,
    periodMs: scan.end - scan.start,
    ...(isAnchored ? share(scan, gaps) : { witnessedMs: 0, witnessedEntries: 0 }),
    ...(isAnchored && observe(scan, compared)),
    lostTails: lostTails(scan, compared),
    withheldEntries: scan.withheld,
    ...(scan.incomplete > 0 && { incompleteEntries: scan.incomplete }),
    cutRecords: scan.history.countCut(compared.flatMap((file) => file.lost)),
    idleFromMs: scan.idle[0],
    idleToMs: scan.idle[1],
    missingTestEvents: missing.map(({ text, timeMs }) => ({ text, timeMs })),
    files: hashed.map(({ name, sha256 }) => ({ name, sha256 })),
    isComplete, restores, gaps, witnesses, notes, warnings, testEvents,
  };
  // The text has this warning already, in the extract's own lines.
  const openEnd = openEndWarnings(scan.extract);
  const sources = { isAnchored, allowUnanchored, hasUnsigned: !isKept && !policy };
  const report = `${headline(audit, sources)}\n${describe(audit, sources)}`;
  return { ...audit, warnings: [...openEnd, ...warnings], report };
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
    const { areDatesChecked, undatedEpoch } = scan;
    result.warnings.push(...timeWarnings(timeMs, areDatesChecked, undatedEpoch, options.nowMs));
  }
  return result;
}
