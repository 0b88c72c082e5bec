/**
 * The view of a search, as the URL's fragment holds it: the parameters of `GET /v1/entries`, and
 * `time`, `order`, `zone` and `column`, which the page reads. Only the server parses the query `q`.
 *
 * @module
 */

const PRESENTATION = ["time", "order", "zone", "column"];
/** In KQL, these names belong to members of the event, and the server's fields have a prefix. */
const PREFIXED = [
  ...["topic", "sender", "subject", "sha256", "recordTime", "eventTime"],
  ...["actor", "action", "outcome", "result", "target", "address", "profile"],
];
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

/**
 * The filters of a view as the server resolved them for its rows: with fixed `times`, and up to the
 * sequence `to`. Further pages, counts and exports use these, and so agree with the rows.
 */
export function pinnedFilters(view, { times = {}, to } = {}) {
  const filters = filtersOf(view);
  for (const [name, value] of Object.entries(times)) filters.set(name, value);
  if (to) filters.set("to", to);
  return filters;
}

/** Whether the rows, the period and the histogram go by `record` time or by `event` time. */
export function clockOf(view) {
  if (Object.hasOwn(PERIODS, view.get("time"))) return view.get("time");
  return PERIODS.event.some((name) => view.has(name)) ? "event" : "record";
}

/** The field of the time by which a view is sorted. */
export const timeFieldOf = (view) => `${clockOf(view)}Time`;

export const isLocal = (view) => view.get("zone") === "local";

export const isKql = (view) => view.get("syntax") === "kql";

/** `asc` for the oldest entry first, or `desc`. */
export const orderOf = (view) => (view.get("order") === "asc" ? "asc" : "desc");

/** The names of the parameters for the start and the end of a clock's period. */
export const periodOf = (clock) => PERIODS[clock];

/** The filters that neither the search bar nor the period shows, as pairs of name and value. */
export function otherFilters(view) {
  const shown = ["q", "syntax", "optional", ...periodOf(clockOf(view))];
  return [...filtersOf(view)].filter(([name]) => !shown.includes(name));
}

/** The name of a field as the syntax of a view spells it. */
export function spelledName(view, field) {
  if (!isKql(view)) return field.replace(/^-|[^\p{L}\p{N}_./@-]/gu, "\\$&");
  if (PREFIXED.includes(field)) return `creto.${field}`;
  const path = field.startsWith("/") ? field.slice(1).replaceAll("/", ".") : field;
  return /^[\p{L}\p{N}_.@-]+$/u.test(path) ? path : quoted(path);
}

const quoted = (text) => `"${text.replace(/["\\]/g, "\\$&")}"`;

/** KQL has no star after quotes. An escape keeps a space from starting an operator. */
const kqlPrefix = (text) =>
  `${text.replace(/[\\():<>"*{}\s]/g, (char) => `\\u${hex(char.charCodeAt(0))}`)}*`;
const hex = (code) => code.toString(16).padStart(4, "0");

/** The query for one whole value of a field, or for any value. */
function term(view, field, value) {
  const name = spelledName(view, field);
  if (value === undefined) return `${name}:*`;
  const mayBeCut = new TextEncoder().encode(value).length >= CUT_BYTES;
  if (mayBeCut && isKql(view)) return `${name}:${kqlPrefix(value)}`;
  return `${name}:${quoted(value)}${mayBeCut ? "*" : ""}`;
}

function narrowed(view, added) {
  const text = view.get("q")?.trim() ?? "";
  const terms = /\bOR\b|\|\|/i.test(text) ? `(${text})` : text;
  return fragment(view, { q: !text || text === added ? added : `${terms} AND ${added}` });
}

/** The fragment for the entries of a view that have this value, or any value. */
export const including = (view, field, value) => narrowed(view, term(view, field, value));
/** The fragment for the entries of a view that have one of several values. */
export const includingAny = (view, field, values) =>
  narrowed(view, `(${values.map((value) => term(view, field, value)).join(" OR ")})`);
/** The fragments for the entries that have a value and none of some `others`, and for the rest. */
export function splitting(view, field, value, others) {
  const terms = [term(view, field, value), ...others.map((one) => `NOT ${term(view, field, one)}`)];
  const all = terms.join(" AND ");
  return { including: narrowed(view, all), excluding: narrowed(view, `NOT (${all})`) };
}
/** The fragment for the other entries of the view. */
export const excluding = (view, field, value) => narrowed(view, `NOT ${term(view, field, value)}`);
