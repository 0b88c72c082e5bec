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
/** @typedef {{ isAnchored: boolean, allowUnanchored: boolean, hasUnsigned: boolean }} Sources */

const CONTENT_IS_MISSING =
  "Do not rely on this file: content is missing, and anybody who handled the file could have " +
  "removed it.";
// The first line for each verdict, if the check does not pass.
const HEADLINES = {
  witnessed: "Do not rely on this file until the warnings below are resolved.",
  erased: "The owner hides the content of some events: ask the owner why.",
  withheld: "Some events were stored without their content: ask the owner why.",
  unanchored:
    "Do not rely on this file alone: nobody outside vouches for it, so its owner could have " +
    "rewritten it.",
  unwitnessed:
    "Do not rely on this file for the whole period: nobody outside confirms the intervals below.",
  late:
    "Do not rely on this file until the owner has explained why some events appeared long after " +
    "their dates.",
  lost:
    "Events may be missing, because the ledger was restored from a backup: ask the owner what " +
    "was lost.",
  unproved: CONTENT_IS_MISSING,
  missing: "Do not rely on this file: one of your test events was not found in it.",
};
const CONFIRMED =
  "You can rely on this file for the topic and period below: outside observers confirm it.";
const CONFIRMED_IF_KEPT =
  "You can rely on this file for the topic and period below, if you kept the anchors yourself.";
const ONLY_INTACT =
  "This file is intact, but nobody outside vouches for it, so rely on it only as far as you " +
  "trust its owner.";
const ASK_FOR_ORDERS =
  "keep this file, and ask the owner for a bundle that proves the admins' orders";
// What the reader should do about each verdict, if the check does not pass.
const ADVICE = {
  witnessed: "ask the owner about each warning below",
  erased: "ask the owner to account for each hidden entry",
  withheld: "ask the owner to account for each withheld entry",
  unanchored:
    "if a monitor or witnesses watched the ledger, check again with their anchors; otherwise " +
    "run `cretoai audit watch` during the next period",
  unwitnessed:
    "if an interval below ends the period, check again after the next anchor; if it stays, or " +
    "starts the period, ask the owner for a new file; for any other, ask what happened",
  late: "ask the owner whether the validators were down, or the entries backdated",
  lost: "ask the owner about the incident, and for the senders' own logs of the lost interval",
  unproved: ASK_FOR_ORDERS,
  missing: "ask the owner where that event went",
};
const COMPARE =
  "check that the topic and the period are the agreed ones, and compare each sender's count and " +
  "longest silence, below, with what you expect";
const START_EARLIER =
  "anchors cannot be made afterwards; add those of an observer who started earlier, or start " +
  "the monitor before the next period";
const OBSERVED_POSITIONS =
  "proved: the file has the position and id of each entry that outside observers saw";
const NO_ORDER = "not proved: that the ledger's admins ordered the missing content hidden";
const OBSERVED = "proved: nothing that outside observers saw was changed or removed";
const RESUBMITTED = "if the owner has resubmitted their events, those have later dates";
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
 * The first line of the report: a sentence that needs no knowledge of the ledger.
 *
 * @param {Omit<Audit, "report">} audit
 * @param {Sources} sources
 */
export function headline(audit, { allowUnanchored, hasUnsigned }) {
  // Missing content outranks the verdict, which for a single extract cannot say so.
  if (lacksOrders(audit)) return CONTENT_IS_MISSING;
  if (audit.verdict === "unanchored" && allowUnanchored) {
    return audit.isComplete ? ONLY_INTACT : HEADLINES.witnessed;
  }
  if (audit.isComplete) return hasUnsigned ? CONFIRMED_IF_KEPT : CONFIRMED;
  return HEADLINES[audit.verdict];
}

/** @param {Omit<Audit, "report">} audit */
const isFirstSeenAfterPeriod = ({ firstSightingMs, endMs }) => (firstSightingMs ?? 0) >= endMs;

/** @param {Omit<Audit, "report">} audit */
function nextStep(audit) {
  const { verdict } = audit;
  let advice = ADVICE[verdict];
  if (verdict === "witnessed" && audit.isComplete) advice = COMPARE;
  if (verdict === "unwitnessed" && isFirstSeenAfterPeriod(audit)) advice = START_EARLIER;

  if (!lacksOrders(audit)) return advice;
  if (verdict === "unproved" || verdict === "erased") return ASK_FOR_ORDERS;
  return `${ASK_FOR_ORDERS}; also, ${advice}`;
}

/**
 * What the observers saw, in words, if anchors were given.
 *
 * @param {Omit<Audit, "report">} audit
 */
export function observed(audit) {
  const { firstSightingMs, pauseFromMs = 0, pauseToMs = 0 } = audit;
  if (firstSightingMs === undefined) return null;
  if (firstSightingMs === null) return "no sighting of this history";
  const remark = isFirstSeenAfterPeriod(audit) ? ", after the period" : "";
  const pause = `${duration(pauseToMs - pauseFromMs)}, from ${at(pauseFromMs)}`;
  return `first sighting at ${at(firstSightingMs)}${remark}; longest pause in the period: ${pause}`;
}

/**
 * A sentence for each restore in the period, about the records that it discarded.
 *
 * @param {Omit<Audit, "report">} audit
 */
export function describeLostTails({ lostTails }) {
  return lostTails.map(({ lastKept, newest }) => {
    const seen = newest
      ? `, which observers saw reach record ${newest.sequence}, of ${at(newest.timeMs)}`
      : "";
    return `a restore discarded any records after record ${lastKept}${seen}; ${RESUBMITTED}`;
  });
}

/**
 * @param {Omit<Audit, "report">} audit
 * @param {Sources} sources
 */
function* describeConclusion(audit, { isAnchored, hasUnsigned }) {
  const { extract, verdict, incompleteEntries: incomplete } = audit;
  const isUnproved = lacksOrders(audit);
  const condition = hasUnsigned ? IF_KEPT : "";
  yield `verdict: ${verdict}`;
  const start = extract.sinceMs ? at(extract.sinceMs) : "the start of the ledger";
  const end =
    extract.untilMs === undefined
      ? `through record ${extract.lastSequence}, of ${at(extract.lastTimeMs)}`
      : `until before ${at(extract.untilMs)}`;
  yield `period: from ${start} ${end}`;
  if (isAnchored) yield `observed: ${observed(audit)}`;
  const absent = isUnproved ? "without content" : "hidden";
  const kinds = Object.entries({ [absent]: extract.erasedPayloads, incomplete });
  const lacking = kinds.flatMap(([kind, rows]) => (rows ? `${rows} ${kind}` : [])).join(", ");
  const entries = count(audit.entries) + (lacking && ` (${lacking})`);
  yield `proved: ledger ${quoted(audit.chainName)}, as its validators signed it, ` +
    `holds ${entries} of topic ${spelled(extract.topic)} in this period, and the file ` +
    (isUnproved ? "lists each" : "omits none");
  if (!isAnchored) yield UNOBSERVED;
  else if (audit.gaps.length > 0) yield IN_GAPS;
  else yield* [(isUnproved ? OBSERVED_POSITIONS : OBSERVED) + condition, BEFORE_OBSERVED];
  if (audit.restores.length > 0) yield RESTORED;
  if (lacking || audit.withheldEntries) yield NO_CONTENT;
  if (isUnproved) yield NO_ORDER;
  yield NEVER_PROVED;
  yield `next: ${nextStep(audit)}`;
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
 * The report without its headline.
 *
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
    ...describeLostTails(audit).map((tail) => `lost tail: ${tail}`),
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
