/**
 * The text of an audit: the conclusion in plain words, then the findings, and hashes last.
 *
 * @module
 */

import { KINDS } from "./coverage.js";
import { quoted } from "./encoding.js";
import { describeRows } from "./erased.js";
import { date } from "./receipt.js";

/** @import { Audit } from "./audit.js" */
/** @import { Gap } from "./coverage.js" */
/** @typedef {{ isAnchored: boolean, hasUnsigned: boolean }} Sources */

// What each verdict means, and what its reader should do next.
const ADVICE = {
  witnessed: [
    "the file is intact, and outside observers vouch for this history",
    "compare each sender's count and longest silence, below, with what you expect",
  ],
  erased: [
    "the owner hides some content, but outside observers vouch for this history",
    "ask the owner to account for each hidden entry",
  ],
  withheld: [
    "some events were stored without content, but outside observers vouch for this history",
    "ask the owner to account for each withheld entry",
  ],
  unanchored: [
    "the file is intact, but nobody outside vouches for this history",
    "if a monitor or witnesses watched the ledger, check again with their anchors; otherwise " +
      "set one up before the next period",
  ],
  unwitnessed: [
    "outside observers do not vouch for all of this history",
    "ask the owner what happened in each interval below, and for a new file if one starts or " +
      "ends the period",
  ],
  late: [
    "outside observers first saw some entries long after their dates",
    "ask the owner whether the validators were down, or the entries backdated",
  ],
  lost: [
    "the ledger was restored from a backup, so entries may be lost",
    "ask the owner about the incident, and for the senders' own logs of the lost interval",
  ],
  missing: [
    "one of your test events was not found",
    "ask the owner where that event went",
  ],
};
export const CONTENT_IS_MISSING =
  "content is missing, and anybody who handled the file could have removed it";
export const AFTER_FAILURE =
  "next: do not rely on this file; unless the error names another fix, keep it, and ask the " +
  "owner for a new one";
const ASK_FOR_ORDERS =
  "keep this file, and ask the owner for a bundle that proves the admins' orders";
const OBSERVED_POSITIONS =
  "proved: outside observers followed the ledger throughout the period, and the file has the " +
  "position and id of each entry that they saw";
const NO_ORDER = "not proved: that the ledger's admins ordered the missing content hidden";
const OBSERVED =
  "proved: outside observers followed the ledger throughout the period, and nothing that they " +
  "saw was changed or removed";
const IF_KEPT = ", if you kept the unsigned anchors yourself";
const BEFORE_OBSERVED = "not proved: that nothing was removed before an observer could see it";
const UNOBSERVED =
  "not proved: that this history was never rewritten by those who run the validators";
const IN_GAPS = "not proved: that nothing was changed or removed in the intervals below";
const RESTORED = "not proved: that nothing was lost; a restore may have discarded more entries";
const NO_CONTENT = "not proved: the content of entries that are hidden, withheld or incomplete";
const NEVER_PROVED =
  "not proved: that every event was sent to this ledger, or that an event is true";
const REASONS = {
  lost: "a restore discarded whatever was recorded",
  late: "entries were first seen long after their time",
  unwitnessed: "no anchor in this extract was seen in time",
};
const INCOMPLETE =
  "is in parts that precede the period or are hidden; ask for an extract that starts an hour " +
  "earlier";
const IMPORTED =
  "which describe imported files; imported events are dated by their import, and the times that " +
  "they name are not proved";
// The report lists this many gaps of each kind.
const LISTED_GAPS = 5;
const UNITS = { days: 86_400_000, hours: 3_600_000, minutes: 60_000, seconds: 1000 };

export const at = (/** @type {number} */ timeMs) => date(BigInt(timeMs));
const count = (/** @type {number} */ n) => (n === 1 ? "1 entry" : `${n} entries`);
const length = (/** @type {Gap} */ gap) => gap.toMs - gap.fromMs;

/**
 * A duration in words, in its largest unit that leaves at least 2.
 *
 * @param {number} ms
 */
export function duration(ms) {
  for (const [unit, size] of Object.entries(UNITS)) {
    if (ms >= 2 * size) return `${ms % size ? "over " : ""}${Math.floor(ms / size)} ${unit}`;
  }
  return "under 2 seconds";
}

/**
 * A topic in quotes. One that is not ASCII may be a look-alike, so its escapes follow.
 *
 * @param {string} topic
 */
export function spelled(topic) {
  const text = quoted(topic);
  const escape = (/** @type {string} */ char) => `\\u{${char.codePointAt(0)?.toString(16)}}`;
  const escaped = text.replace(/[^\0-\x7f]/gu, escape);
  return escaped === text ? text : `${text} (spelled ${escaped})`;
}

/**
 * Whether content is missing without a proved order. Removing content needs no key.
 *
 * @param {Omit<Audit, "report">} audit
 */
export function lacksOrders(audit) {
  return (audit.unprovedPayloads ?? audit.extract.erasedPayloads) > 0;
}

/**
 * Missing content outranks the verdict, which for a single extract cannot say so.
 *
 * @param {Omit<Audit, "report">} audit
 */
function adviceFor(audit) {
  const { verdict } = audit;
  const missing = (/** @type {string} */ rest) => `${CONTENT_IS_MISSING}; ${rest}`;
  if (verdict === "unproved") {
    return [missing("no proved order of the ledger's admins explains it"), ASK_FOR_ORDERS];
  }
  const [meaning = "", nextStep] = ADVICE[verdict];
  if (!lacksOrders(audit)) return [meaning, nextStep];
  if (verdict === "erased") {
    return [missing("outside observers vouch for the rest of this history"), ASK_FOR_ORDERS];
  }
  const rest = verdict === "unanchored" ? "nobody outside vouches for this history" : meaning;
  return [missing(rest), `${ASK_FOR_ORDERS}; also, ${nextStep}`];
}

/**
 * @param {Omit<Audit, "report">} audit
 * @param {Sources} sources
 */
function* describeConclusion(audit, { isAnchored, hasUnsigned }) {
  const { extract, verdict, incompleteEntries: incomplete } = audit;
  const [[meaning, nextStep], isUnproved] = [adviceFor(audit), lacksOrders(audit)];
  const isVouchedFor = ["witnessed", "erased", "withheld"].includes(verdict);
  const condition = hasUnsigned ? IF_KEPT : "";
  yield `verdict: ${verdict}`;
  yield `meaning: ${meaning}${isVouchedFor ? condition : ""}`;
  const start = extract.sinceMs ? at(extract.sinceMs) : "the start of the ledger";
  const end =
    extract.untilMs === undefined
      ? `through record ${extract.lastSequence}, of ${at(extract.lastTimeMs)}`
      : `until before ${at(extract.untilMs)}`;
  yield `period: from ${start} ${end}`;
  const absent = isUnproved ? "without content" : "hidden";
  const kinds = Object.entries({ [absent]: extract.erasedPayloads, incomplete });
  const lacking = kinds.flatMap(([kind, rows]) => (rows ? `${rows} ${kind}` : [])).join(", ");
  const entries = count(audit.entries) + (lacking && ` (${lacking})`);
  yield `proved: ledger ${quoted(audit.chainName)}, as its validators signed it, holds ${entries} ` +
    `of topic ${spelled(extract.topic)} in this period, and the file ` +
    (isUnproved ? "lists each" : "omits none");
  if (!isAnchored) yield UNOBSERVED;
  else if (audit.gaps.length > 0) yield IN_GAPS;
  else yield* [(isUnproved ? OBSERVED_POSITIONS : OBSERVED) + condition, BEFORE_OBSERVED];
  if (audit.restores.length > 0) yield RESTORED;
  if (lacking || audit.withheldEntries) yield NO_CONTENT;
  if (isUnproved) yield NO_ORDER;
  yield NEVER_PROVED;
  yield `next: ${nextStep}`;
}

/** @param {Omit<Audit, "report">} audit */
function* describeCoverage(audit) {
  const share = (BigInt(audit.witnessedMs) * 10_000n) / BigInt(Math.max(audit.periodMs, 1));
  const percent = `${share / 100n}.${`${share % 100n}`.padStart(2, "0")}%`;
  const entries = `${audit.witnessedEntries} of ${count(audit.entries)}`;
  yield `coverage: ${percent} of the time, and ${entries}`;
  for (const kind of KINDS) {
    const own = audit.gaps.filter((gap) => gap.kind === kind).sort((a, b) => length(b) - length(a));
    for (const gap of own.splice(0, LISTED_GAPS)) {
      const interval = `from ${at(gap.fromMs)} to ${at(gap.toMs)} (${duration(length(gap))})`;
      yield `${kind}: ${interval}, ${REASONS[kind]}`;
    }
    const rest = own.reduce((sum, gap) => sum + length(gap), 0);
    if (own.length > 0) yield `${kind}: ${own.length} more, of ${duration(rest)} in all`;
  }
  if (audit.restores.length > 0 || audit.cutRecords) {
    yield `anchored records that a restore discarded: ${audit.cutRecords}`;
  }
}

/** @param {Omit<Audit, "report">} audit */
function* describeContents(audit) {
  const { incompleteEntries: incomplete, withheldEntries: withheld, events, fileEntries } = audit;
  if (incomplete) yield `incomplete: the content of ${count(incomplete)} ${INCOMPLETE}`;
  if (withheld) yield `withheld: the content of ${count(withheld)} is withheld`;
  if (fileEntries) yield `events: ${events}; file entries: ${fileEntries}, ${IMPORTED}`;
  for (const { name, entries, silentFromMs, silentToMs } of audit.senders) {
    const silence = `${duration(silentToMs - silentFromMs)}, from ${at(silentFromMs)}`;
    yield `sender ${quoted(name)}: ${count(entries)}; longest silence: ${silence}`;
  }
  const idle = duration(audit.idleToMs - audit.idleFromMs);
  yield `longest time without a write to any topic: ${idle}, from ${at(audit.idleFromMs)}`;
}

/**
 * @param {Omit<Audit, "report">} audit
 * @param {Sources} sources
 */
export function describe(audit, sources) {
  const { extract, unprovedPayloads = 0 } = audit;
  const unproved =
    `unproved: no proved order covers ${unprovedPayloads} of the entries without content`;
  const summary = extract.report.split("\n");
  const findings = summary.filter((line) => /^(hidden|warning): /.test(line));
  return [
    ...describeConclusion(audit, sources),
    "",
    ...audit.testEvents.flatMap(
      ({ status, message }) => (status === "missing" ? [`missing: ${message}`] : []),
    ),
    ...(unprovedPayloads ? [unproved] : []),
    ...describeRows("unproved", unprovedPayloads, audit.unproved ?? []),
    ...(sources.isAnchored ? describeCoverage(audit) : []),
    ...findings,
    ...audit.warnings.map((warning) => `warning: ${warning}`),
    ...describeContents(audit),
    ...audit.notes.map((note) => `note: ${note}`),
    "",
    "technical details:",
    ...summary.filter((line) => !findings.includes(line)),
    `the chain was created at ${at(audit.createdMs)}`,
    `record ${extract.firstSequence} has chain hash ${audit.firstChainHash}`,
    `record ${extract.lastSequence} has chain hash ${audit.lastChainHash}`,
    ...audit.files.map(({ name, sha256 }) => `SHA-256 of ${name}: ${sha256}`),
  ].join("\n");
}
