/**
 * The daily review: who has reached a threshold, the server's named queries with their counts of
 * the last day, and the search to which an alert on one of them links.
 *
 * The counts are ordinary ones, so they cover only the topics that the reader may see.
 *
 * @module
 */

import { fetchCounts, fetchQueries } from "./ledger.js";
import { filtersOf, fragment, including, includingAny } from "./query.js";
import { at, count, element, escaped, showItems, showMessage, tableRow } from "./text.js";
import { isExact } from "./totals.js";

const PERIOD = "24h";
/** One count takes at most so many parts, of a few seconds each. */
const MAX_PARTS = 12;
/** The most values to which the search of an alert is narrowed, or that are checked at a time. */
const MAX_VALUES = 20;
const TOP = 10_000;
/** A gateway slides a window in so many steps. */
const STEPS = 60;
/** An alert outlasts its metric by a minute, and a window may be a little longer than its name. */
const SLACK_MS = 120_000;

/** Aborts the requests for the list or the link that was opened last. */
let running;

function restart() {
  running?.abort();
  running = new AbortController();
  return running.signal;
}

function viewOf({ q, syntax, optionalFields = [] }, period = { since: PERIOD }) {
  const view = new URLSearchParams({ q, ...(syntax && { syntax }), ...period });
  for (const field of optionalFields) view.append("optional", field);
  return view;
}

const note = (text, className) => element("p", escaped(text), { className });
const sum = (numbers) => numbers.reduce((total, number) => total + number, 0);

/** The parts of a count, and whether their sum is only a lower bound. */
async function countParts(view, grouping, signal) {
  const query = new URLSearchParams([...filtersOf(view), ...Object.entries(grouping)]);
  const parts = [await fetchCounts(query, signal)];
  while (parts.at(-1).next && parts.length < MAX_PARTS) {
    const { times, to, next: cursor } = parts.at(-1);
    for (const [name, value] of Object.entries({ ...times, to, cursor })) query.set(name, value);
    parts.push(await fetchCounts(query, signal));
  }
  const isPartial = parts.at(-1).next || parts.some((part) => !isExact({ ...part, next: null }));
  return { parts, isPartial };
}

/** The values of a count that have at least `threshold` matches, the most frequent first. */
function frequentValues({ parts, isPartial }, threshold) {
  const sums = new Map();
  for (const { value, count } of parts.flatMap((part) => part.fields[0].values)) {
    sums.set(value, (sums.get(value) ?? 0) + count);
  }
  const frequent = [...sums].filter(([, sum]) => sum >= threshold).sort((a, b) => b[1] - a[1]);
  const hasAll = ({ fields: [field] }) => !field.approximate && (parts.length < 2 || !field.other);
  return { values: frequent.map(([value]) => value), isAll: !isPartial && parts.every(hasAll) };
}

/** The most matches of a histogram within one window. As in a gateway, that has one more step. */
function peakOf(histogram, windowMs) {
  let [peak, inWindow, oldest] = [0, 0, 0];
  for (const { startMs, count } of histogram) {
    inWindow += count;
    while (histogram[oldest].startMs < startMs - windowMs) inWindow -= histogram[oldest++].count;
    peak = Math.max(peak, inWindow);
  }
  return peak;
}

function thresholdOf({ by, threshold, windowSeconds }) {
  const [length, unit] = windowSeconds % 60 ? [1, "second"] : [60, "minute"];
  return `${threshold} per ${by} in ${count(windowSeconds / length, unit)}`;
}

/** Lists the values that have reached a query's threshold within one window of the day. */
async function showCrossings(named, counted, signal) {
  const { values, isAll } = counted ? frequentValues(counted, named.threshold) : { values: [] };
  const [box, list, more] = ["div", "ul", "button"].map((name) => element(name, ""));
  const [title, doubt] = [note(`: ${thresholdOf(named)}`, ""), note("", "warning")];
  title.prepend(element("strong", escaped(named.name)));
  const footer = note("", "");
  footer.append(more);
  box.append(title, list, doubt, footer);
  const windowMs = 1_000 * named.windowSeconds;
  const grouping = { interval: Math.floor(windowMs / STEPS) };
  let isWhole = isAll;
  // Each value takes a count of its own, so the reader asks for those beyond the most frequent.
  async function checkSome() {
    let failure = "";
    more.disabled = true;
    try {
      for (const value of values.slice(0, MAX_VALUES)) {
        const href = including(viewOf(named), named.by, value);
        const view = new URLSearchParams(href.slice(href.indexOf("?")));
        const { parts, isPartial } = await countParts(view, grouping, signal);
        values.shift();
        isWhole &&= !isPartial;
        if (peakOf(parts.flatMap((part) => part.histogram), windowMs) < named.threshold) continue;
        const events = count(sum(parts.map((part) => part.total)), "event");
        const item = list.appendChild(element("li", ""));
        item.append(element("a", escaped(value || '""'), { href }), element("small", events));
      }
    } catch (error) {
      failure = `Counting failed: ${error.message}.`;
    }
    doubt.textContent = escaped(failure || (isWhole ? "" : "Not all events could be counted."));
    more.textContent = `Check ${count(values.length, "less frequent value")}`;
    [doubt.hidden, footer.hidden, more.disabled] = [!doubt.textContent, !values.length, false];
  }
  more.addEventListener("click", checkSome);
  await checkSome();
  signal.throwIfAborted();
  if (list.firstChild || !doubt.hidden || !footer.hidden) at("review-crossings").append(box);
}

/** Fills in the count of a row, and returns it unless it has failed. */
async function showCount(named, { cells: [, cell, details] }, signal) {
  try {
    const { by } = named;
    const grouping = by ? { by, top: TOP } : {};
    const { parts, isPartial } = await countParts(viewOf(named), grouping, signal);
    const total = sum(parts.map((part) => part.total));
    cell.textContent = `${isPartial ? "At least " : ""}${total.toLocaleString("en")}`;
    cell.classList.toggle("found", total > 0);
    const missing = by ? sum(parts.map((part) => part.fields[0].missing)) : 0;
    const omitted = escaped(`; it leaves out ${count(missing, "event")} with no ${by}`);
    if (missing) details.querySelector(".hint").append(omitted);
    return { parts, isPartial };
  } catch (error) {
    cell.textContent = "Not counted";
    details.append(note(error.message, "error"));
    return undefined;
  }
}

/** Shows the remarks of each row. One that all rows have is shown once, above them. */
function showRemarks(rows, remarks) {
  const isCommon = (text) => rows.length > 1 && remarks.every((own) => own.includes(text));
  const sentence = (text) => `Note: ${text}.`;
  showMessage("review-remarks", remarks[0]?.filter(isCommon).map(sentence).join(" "));
  for (const [nth, line] of rows.entries()) {
    const own = remarks[nth].filter((text) => !isCommon(text));
    line.lastChild.append(...own.map((text) => note(sentence(text), "warning")));
  }
}

const UNRECOGNIZED = "unrecognized_entries";

function remarksOf({ advice = [] }, counted) {
  const warnings = counted?.parts.flatMap((part) => part.warning?.split("; also, ") ?? []);
  // The count has examined the reader's own topics, and has done so just now.
  const [first] = counted?.parts ?? [];
  const isUnread = first?.adviceCodes?.includes(UNRECOGNIZED);
  const listed = advice.filter(({ code }) => !isUnread || code !== UNRECOGNIZED);
  const own = isUnread ? first.advice.split("; also, ") : [];
  return [...new Set([...listed.map(({ message }) => message), ...own, ...(warnings ?? [])])];
}

function row(named) {
  const { name, q, by } = named;
  const link = element("a", escaped(name), { href: fragment(viewOf(named)) });
  const line = tableRow([link, "Counting…", element("code", escaped(q.replace(/\s+/g, " ")))]);
  if (by) line.lastChild.append(note(`Threshold: ${thresholdOf(named)}`, "hint"));
  line.cells[1].title = "";
  return line;
}

function clearSummary() {
  at("review-attention").hidden = true;
  at("review-crossings").replaceChildren();
  showMessage("review-remarks");
}

export async function refreshReview() {
  const signal = restart();
  try {
    const { queries } = await fetchQueries(signal);
    const [rows, counts] = [queries.map(row), []];
    clearSummary();
    showItems(at("review-rows"), rows);
    const none = "There is no named query for your topics. A gateway takes them with --queries.";
    showMessage("review-note", rows.length ? "" : none);
    at("review-attention").hidden = !queries.some(({ by }) => by);
    showMessage("review-state", "Counting…");
    // A server runs few scans at a time.
    for (const [nth, named] of queries.entries()) {
      counts.push(await showCount(named, rows[nth], signal));
      signal.throwIfAborted();
    }
    showRemarks(rows, queries.map((named, nth) => remarksOf(named, counts[nth])));
    for (const [nth, named] of queries.entries()) {
      if (named.by) await showCrossings(named, counts[nth], signal);
    }
    showMessage("review-state", at("review-crossings").firstChild ? "" : "Nobody.");
  } catch (error) {
    if (!signal.aborted) showMessage("review-note", error.message);
  }
}

/** The values of a query's field that have its threshold of matches, unless some may be missed. */
async function valuesAtThreshold({ by, threshold }, view, signal) {
  const counted = await countParts(view, { by, top: TOP }, signal);
  const { values, isAll } = frequentValues(counted, threshold);
  return isAll && values.length <= MAX_VALUES ? values : [];
}

/**
 * Opens the events behind an alert. The link has the `name` of the query, the time `at` of the
 * alert in Unix seconds, and perhaps a `value` of the query's field.
 */
export async function openAlert(link) {
  const signal = restart();
  clearSummary();
  at("review-rows").replaceChildren();
  showMessage("review-note", "Finding the events…");
  try {
    const { queries } = await fetchQueries(signal);
    const named = queries.find(({ name }) => name === link.get("name"));
    if (!named) throw new Error(`There is no query named ${link.get("name")} for your topics.`);
    const atMs = 1_000 * Number(link.get("at")) || Date.now();
    // A value is reported for one window after the window in which it reached the threshold.
    const reachMs = (named.by ? 2 : 1) * 1_020 * named.windowSeconds + SLACK_MS;
    const [since, until] = [atMs - reachMs, atMs + SLACK_MS].map((ms) => new Date(ms).toJSON());
    const view = viewOf(named, { since, until });
    let values = named.by ? link.getAll("value").filter(Boolean) : [];
    if (named.by && !values.length) values = await valuesAtThreshold(named, view, signal);
    if (signal.aborted || at("view-review").hidden) return;
    location.replace(values.length ? includingAny(view, named.by, values) : fragment(view));
  } catch (error) {
    if (!signal.aborted) showMessage("review-note", error.message);
  }
}
