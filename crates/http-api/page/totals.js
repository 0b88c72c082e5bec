/**
 * Counts the matches of a search, for the total, the sidebar and the histogram.
 *
 * The server stops a long count and returns a part. The parts go from the newest records to the
 * oldest. Until the last one, all counts are shown as lower bounds.
 *
 * @module
 */

import { BARS, intervalFor, showHistogram, spanOf } from "./histogram.js";
import { fetchCounts, fetchSources, mayPass, searchEntries } from "./ledger.js";
import { furtherNotices } from "./notes.js";
import { clockOf, periodOf, pinnedFilters } from "./query.js";
import { openFields, showValues } from "./sidebar.js";
import { at, count, showMessage, utc } from "./text.js";

const TOP = 100;
/** The histogram is counted finer than it is drawn, because the matches may span less time. */
const BUCKETS = 1_000;
/** With fewer buckets from the first match to the last, it is counted again. */
const LEAST_BUCKETS = 12;
/** One action of the user counts at most so many parts, of a few seconds each. */
const MAX_PARTS = 12;
const NAMED_TOPICS = 8;
/** While the page follows the chain, it pauses this long after a count, or ten times the count. */
const LIVE_MS = 2_000;
/** The list of sources has no parts, so the first count of a long ledger does not wait for it. */
const SOURCES_TIMEOUT_MS = 2_000;
const DAY_MS = 86_400_000;

/** The view, and the `scope` of its rows: their resolved times and their last sequence. */
let wanted;
let counts;
/** The value of `wanted` for which `counts` were made. */
let counted;
let running;
let timer;
let due = 0;

/** Adds up the counts of lists by a key. */
function summed(lists, key) {
  const sums = new Map();
  for (const one of lists.flat()) sums.set(one[key], (sums.get(one[key]) ?? 0) + one.count);
  return [...sums].map(([name, sum]) => ({ [key]: name, count: sum }));
}

function added(before, part) {
  const fields = before.fields.map((field, nth) => {
    const more = part.fields[nth];
    const values = summed([field.values, more.values], "value").sort((a, b) => b.count - a.count);
    const other = field.other + more.other;
    // A value that one part lists may be among the others of the other part.
    const approximate = field.approximate || more.approximate || other > 0;
    return { ...field, values, other, approximate, missing: field.missing + more.missing };
  });
  const histogram = summed([before.histogram, part.histogram], "startMs");
  return {
    ...before,
    fields,
    histogram: histogram.sort((a, b) => a.startMs - b.startMs),
    total: before.total + part.total,
    untimed: before.untimed + part.untimed,
    unevaluated: (before.unevaluated ?? 0) + (part.unevaluated ?? 0),
    missingEventTime: (before.missingEventTime ?? 0) + (part.missingEventTime ?? 0),
    complete: before.complete && part.complete,
    warning: before.warning ?? part.warning,
    warningCodes: [before.warningCodes ?? [], part.warningCodes ?? []].flat(),
    next: part.next,
    edgeMs: part.edgeMs,
  };
}

function lackingSentence({ field, topics, sampled }) {
  const more = topics.length - NAMED_TOPICS;
  const names = topics.slice(0, NAMED_TOPICS).join(", ") + (more > 0 ? ` and ${more} more` : "");
  const noun = topics.length === 1 ? "topic" : "topics";
  return `The ${sampled ? "newest " : ""}entries of ${noun} ${names} have no field ${field}.`;
}

/** Names the fields of the query that no topic has, unless its view lists them as optional. */
export function showLacking(lacking = [], view = undefined) {
  const bare = (name) => name.replace(/^(\/|creto\.)/, "");
  const optional = view?.getAll("optional").map(bare) ?? [];
  const absent = lacking.filter((one) => !one.elsewhere && !optional.includes(bare(one.field)));
  showMessage("lacking", absent.map(lackingSentence).join(" "));
}

const coveredPeriod = ({ edgeMs }) =>
  edgeMs ? `They cover the records after ${utc(edgeMs)}.` : "They cover the newest records.";

/** Whether records of a count are unread. Expired ones are no longer part of the ledger. */
const lacksRecords = ({ complete, adviceCodes = [], warningCodes = [] }) =>
  !complete &&
  (!adviceCodes.includes("records_expired") || warningCodes.includes("damaged_records"));

/** Whether counts cover all matches. */
export const isExact = (sum) => !sum.next && !sum.unevaluated && !lacksRecords(sum);

function show(failure) {
  const { total, next, untimed, unevaluated, warning, advice } = counts ?? {};
  const number = counts && count(total, "event");
  const state = failure ? "Not counted" : "Counting…";
  const bound = counts && !isExact(counts) ? "At least " : "";
  const lag = !next && counted !== wanted ? ", updating" : "";
  at("total").textContent = counts ? `${bound}${number}${lag}` : state;
  const notes = [
    failure && `Counting failed: ${failure.message}.`,
    counts?.missingEventTime &&
      `The period omits ${count(counts.missingEventTime, "event")} without an event time.`,
    next && `The counts and the histogram are partial${running ? "; counting goes on" : ""}.`,
    next && coveredPeriod(counts),
    counts && lacksRecords(counts) && "Records that this server lacks are not counted.",
    unevaluated && `The counts may omit ${count(unevaluated, "event")} too costly to evaluate.`,
    untimed && `The histogram omits ${count(untimed, "event")} without an event time.`,
    furtherNotices(String(counts?.warningCodes) !== "stale" && warning, advice),
  ];
  showMessage("counts-note", notes.filter(Boolean).join(" "));
  at("count-more").hidden = Boolean(running) || !(next || failure);
  at("count-more").textContent = next ? "Continue counting" : "Count again";
  if (counts) showLacking(counts.lacking, wanted.view);
  showValues(counts);
  showHistogram(wanted.view, counts);
}

/** An interval for the time that the entries of the period span, whatever the other filters. */
async function firstInterval(view, signal) {
  const names = ["topic", "since", "until", ...periodOf("event")];
  const query = new URLSearchParams([...view].filter(([name]) => names.includes(name)));
  if (clockOf(view) === "event" && !query.has("eventSince")) query.set("eventSince", 0);
  const limited = AbortSignal.any([signal, AbortSignal.timeout(SOURCES_TIMEOUT_MS)]);
  // The sources have no event times for a topic with its own profile.
  const found = await fetchSources(query, limited).catch(() => undefined);
  if (!found) return DAY_MS;
  const times = found.sources.flatMap(({ firstMs, lastMs }) => [firstMs, lastMs]);
  return intervalFor(Math.max(...times) - Math.min(...times), BUCKETS);
}

/** The record time of the first entry that a partial count has not reached, whatever the filters. */
async function edgeOf(cursor, signal) {
  const query = new URLSearchParams({ cursor, order: "desc", limit: 1 });
  const page = await searchEntries(query, signal).catch(() => undefined);
  return page?.entries[0]?.timeMs;
}

async function countPart(query, signal) {
  const part = await fetchCounts(query, signal);
  if (part.next) part.edgeMs = await edgeOf(part.next, signal);
  signal.throwIfAborted();
  const interval = Number(query.get("interval"));
  return { fields: [], histogram: [], untimed: 0, ...part, query, interval };
}

async function firstPart({ view, scope }, signal) {
  const query = pinnedFilters(view, scope);
  for (const field of openFields()) query.append("by", field);
  query.set("top", TOP);
  query.set("order", "desc");
  query.set("time", clockOf(view));
  for (let interval = await firstInterval(view, signal); ; ) {
    query.set("interval", interval);
    const part = await countPart(query, signal);
    const span = spanOf(part);
    const finer = intervalFor(span, BARS);
    if (part.next || !span || span >= LEAST_BUCKETS * interval || finer >= interval) return part;
    interval = finer;
  }
}

async function nextPart(before, signal) {
  const query = new URLSearchParams(before.query);
  const fixed = { ...before.times, to: before.to, cursor: before.next };
  for (const [name, value] of Object.entries(fixed)) query.set(name, value);
  return added(before, await countPart(query, signal));
}

function stop() {
  running?.abort();
  clearTimeout(timer);
  [running, timer] = [undefined, undefined];
}

/** Counts from the start, or goes on after the parts in `before`. */
async function run(before) {
  stop();
  running = new AbortController();
  const [{ signal }, mine, began] = [running, wanted, Date.now()];
  let failure;
  try {
    for (let sum = before, parts = 0; parts < MAX_PARTS && (!sum || sum.next); parts += 1) {
      if (sum) show();
      sum = await (sum ? nextPart(sum, signal) : firstPart(mine, signal));
      counts = sum;
      counted = mine;
    }
  } catch (error) {
    if (signal.aborted) return;
    // A count of fewer records than the rows show would be wrong.
    if (!counts?.next) counts = undefined;
    failure = error;
  }
  [running, due] = [undefined, Date.now() + Math.max(LIVE_MS, 10 * (Date.now() - began))];
  show(failure);
  // A count that was too slow would be so again.
  const isWorthRetrying = failure && mayPass(failure) && failure.name !== "TimeoutError";
  if (wanted !== mine || isWorthRetrying) schedule();
}

function schedule() {
  if (!running && !counts?.next) timer ??= setTimeout(run, due - Date.now());
}

/** The counts that are shown, if any. */
export const currentCounts = () => counts;

/** Removes the counts of the previous search. */
export function clearCounts(view) {
  stop();
  [wanted, counts] = [undefined, undefined];
  at("total").textContent = "";
  at("count-more").hidden = true;
  showMessage("counts-note", furtherNotices());
  showLacking();
  showValues();
  showHistogram(view);
}

/** Counts the scope of a view's rows: at once the first time, and then as the chain grows. */
export function showCounts(view, scope) {
  const isFirst = !wanted;
  wanted = { view, scope };
  show();
  return isFirst ? run() : schedule();
}

/** Keeps the counts for a view that differs only in its columns. */
export function keepCounts(view) {
  if (!wanted) return;
  wanted.view = view;
  showHistogram(view, counts);
}

at("fields").addEventListener("open", () => wanted && run());
at("count-more").addEventListener("click", () => run(counts?.next ? counts : undefined));
