/**
 * The view of a search, as the URL's fragment holds it: the parameters of `GET /v1/entries`, and
 * `time`, `zone` and `column`, which only the page reads. Only the server parses the query `q`.
 *
 * @module
 */

const PRESENTATION = ["time", "zone", "column"];
/** Counts cut a value at the last character within 512 bytes, so one this long may be a prefix. */
const CUT_BYTES = 509;
const PERIODS = { record: ["since", "until"], event: ["eventSince", "eventUntil"] };

/** The fragment of a view with some parameters replaced. An empty value removes one. */
export function fragment(view, changes = {}) {
  const changed = new URLSearchParams(view);
  for (const [name, value] of Object.entries(changes)) {
    changed.delete(name);
    for (const one of [value].flat()) if (one) changed.append(name, one);
  }
  return `#search?${changed}`;
}

/** The parameters that select entries. */
export const filtersOf = (view) =>
  new URLSearchParams([...view].filter(([name]) => !PRESENTATION.includes(name)));

/** Whether the rows, the period and the histogram go by `record` time or by `event` time. */
export function clockOf(view) {
  if (Object.hasOwn(PERIODS, view.get("time"))) return view.get("time");
  return PERIODS.event.some((name) => view.has(name)) ? "event" : "record";
}

/** The field of the time by which a view is sorted. */
export const timeFieldOf = (view) => `${clockOf(view)}Time`;

export const isLocal = (view) => view.get("zone") === "local";

/** The names of the parameters for the start and the end of a clock's period. */
export const periodOf = (clock) => PERIODS[clock];

/** The filters that neither the search bar nor the period shows, as pairs of name and value. */
export function otherFilters(view) {
  const shown = ["q", ...periodOf(clockOf(view))];
  return [...filtersOf(view)].filter(([name]) => !shown.includes(name));
}

export const escapedName = (field) => field.replace(/^-|[^\p{L}\p{N}_./@-]/gu, "\\$&");

/** The query for one whole value of a field, or for any value. */
function term(field, value) {
  const name = escapedName(field);
  if (value === undefined) return `${name}:*`;
  const mayBeCut = new TextEncoder().encode(value).length >= CUT_BYTES;
  return `${name}:"${value.replace(/["\\]/g, "\\$&")}"${mayBeCut ? "*" : ""}`;
}

function narrowed(view, added) {
  const text = view.get("q") ?? "";
  const terms = /\bOR\b|\|\|/i.test(text) ? `(${text})` : text;
  return fragment(view, { q: text === added ? text : `${terms} ${added}`.trim() });
}

/** The fragment for the entries of a view that have this value, or any value. */
export const including = (view, field, value) => narrowed(view, term(field, value));
/** The fragment for the other entries of the view. */
export const excluding = (view, field, value) => narrowed(view, `NOT ${term(field, value)}`);
