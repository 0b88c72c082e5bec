/**
 * The daily review: the server's named queries with their counts of the last day, and the search
 * to which an alert on one of them links.
 *
 * The counts are ordinary ones, so they cover only the topics that the reader may see.
 *
 * @module
 */

import { fetchCounts, fetchQueries } from "./ledger.js";
import { fragment, includingAny } from "./query.js";
import { at, count, element, escaped, showItems, showMessage, tableRow } from "./text.js";

const PERIOD = "24h";
/** One count takes at most so many parts, of a few seconds each. */
const MAX_PARTS = 12;
/** The most values at a threshold to which the search of an alert is narrowed. */
const MAX_VALUES = 20;
const TOP = 10_000;
/** An alert outlasts its metric by a minute, and a window may be a little longer than its name. */
const SLACK_MS = 120_000;

/** Aborts the requests for the list or the link that was opened last. */
let running;

function restart() {
  running?.abort();
  running = new AbortController();
  return running.signal;
}

const viewOf = ({ q, syntax }, period) =>
  new URLSearchParams({ q, ...(syntax && { syntax }), ...period });

/** The parts of a count, and whether their sum is only a lower bound. */
async function countParts(query, signal) {
  const parts = [await fetchCounts(query, signal)];
  while (parts.at(-1).next && parts.length < MAX_PARTS) {
    const { times, to, next: cursor } = parts.at(-1);
    for (const [name, value] of Object.entries({ ...times, to, cursor })) query.set(name, value);
    parts.push(await fetchCounts(query, signal));
  }
  const isPartial = parts.at(-1).next || parts.some((part) => !part.complete || part.unevaluated);
  return { parts, isPartial };
}

async function showCount(named, cell, signal) {
  try {
    const { parts, isPartial } = await countParts(viewOf(named, { since: PERIOD }), signal);
    const total = parts.reduce((sum, part) => sum + part.total, 0);
    cell.textContent = `${isPartial ? "At least " : ""}${total.toLocaleString("en")}`;
    cell.classList.toggle("found", total > 0);
    const [{ warning, advice, lacking }] = parts;
    const absent = !total && lacking?.map(({ field }) => field).join(", ");
    const notes = [warning, advice, absent && `some topics have no field ${absent}`];
    for (const note of notes.filter(Boolean)) {
      cell.nextSibling.append(element("p", escaped(`Note: ${note}.`), { className: "warning" }));
    }
  } catch (error) {
    cell.textContent = "Not counted";
    cell.nextSibling.append(element("p", escaped(error.message), { className: "error" }));
  }
}

function row(named) {
  const { name, q, by, threshold, windowSeconds } = named;
  const link = element("a", escaped(name), { href: fragment(viewOf(named, { since: PERIOD })) });
  const line = tableRow([link, "Counting…", element("code", escaped(q.replace(/\s+/g, " ")))]);
  const [length, unit] = windowSeconds % 60 ? [1, "second"] : [60, "minute"];
  const limit = `Threshold: ${threshold} per ${by} in ${count(windowSeconds / length, unit)}`;
  if (by) line.lastChild.append(element("p", escaped(limit), { className: "hint" }));
  line.cells[1].title = "";
  return line;
}

export async function refreshReview() {
  const signal = restart();
  try {
    const { queries } = await fetchQueries(signal);
    const rows = queries.map(row);
    showItems(at("review-rows"), rows);
    const none = "There is no named query for your topics. A gateway takes them with --queries.";
    showMessage("review-note", rows.length ? "" : none);
    // A server runs few scans at a time.
    for (const [nth, named] of queries.entries()) {
      if (!signal.aborted) await showCount(named, rows[nth].cells[1], signal);
    }
  } catch (error) {
    if (!signal.aborted) showMessage("review-note", error.message);
  }
}

/** The values of a query's field that have its threshold of matches, unless some may be missed. */
async function valuesAtThreshold({ by, threshold }, view, signal) {
  const query = new URLSearchParams([...view, ["by", by], ["top", TOP]]);
  const { parts, isPartial } = await countParts(query, signal);
  const sums = new Map();
  for (const { value, count } of parts.flatMap((part) => part.fields[0].values)) {
    sums.set(value, (sums.get(value) ?? 0) + count);
  }
  const values = [...sums].filter(([, sum]) => sum >= threshold).map(([value]) => value);
  const isExact = ({ fields: [field] }) => !field.approximate && (parts.length < 2 || !field.other);
  return !isPartial && parts.every(isExact) && values.length <= MAX_VALUES ? values : [];
}

/**
 * Opens the events behind an alert. The link has the `name` of the query, the time `at` of the
 * alert in Unix seconds, and perhaps a `value` of the query's field.
 */
export async function openAlert(link) {
  const signal = restart();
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
