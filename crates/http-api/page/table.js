/**
 * The table of entries, with the columns that the view names or those that suit its rows.
 *
 * @module
 */

import { plain, withoutColours } from "./content.js";
import { BUILT_IN, isTime, valueLink, valuesOf } from "./fields.js";
import { highlight } from "./highlight.js";
import { fragment, including, isLocal, timeFieldOf } from "./query.js";
import { at, count, element, escaped, fromBase64, showItems, tableRow } from "./text.js";

const PREVIEW = 240;
/** Widths of columns, in characters. */
const [WIDEST, TIME_WIDTH, EVENT_WIDTH, MESSAGE_WIDTH] = [22, 23, 14, 30];
/** The width to which a column may shrink, while the event has a line of its own. */
const NARROWEST = 8;
/** An event time that differs more from the record's gets a column. */
const LATE_MS = 60_000;
const DEFAULT_COLUMNS = ["actor", "action", "subject", "target", "address", "outcome", "topic"];
const TITLES = { recordTime: "Time", eventTime: "Event time", event: "Event" };

/** The columns after the time by which the rows are sorted. */
export function columnsOf(view, entries) {
  const first = timeFieldOf(view);
  if (view.has("column")) return view.getAll("column").filter((name) => name !== first);
  const isLate = entries.some((entry) => Math.abs(entry.timeMs - entry.eventTimeMs) > LATE_MS);
  const isUseful = (field) =>
    entries.some((entry) => entry[field] && (field !== "target" || entry.target !== entry.subject));
  const fields = DEFAULT_COLUMNS.filter(isUseful);
  if (first === "eventTime") return [...fields, "event"];
  return [...fields, ...(isLate ? ["eventTime"] : []), "event"];
}

/** Such an event says what happened only in its message, which therefore gets room and wraps. */
const isTextLine = ({ contentType, data = "" }) =>
  /^text\//.test(contentType) && !atob(data.slice(0, 4)).startsWith("{");

export function preview({ data = "", message, contentType, parts, incomplete, hmacSha256 }) {
  if (hmacSha256) return "Only a digest is stored";
  if (incomplete) return "Incomplete: a part of the event is pruned or hidden";
  if (parts) return `Stored in ${count(parts, "part")}`;
  const text = message ? withoutColours(message) : plain(fromBase64(data), contentType);
  return escaped(text.slice(0, PREVIEW).replace(/\s+/g, " "));
}

function cell(view, entry, field) {
  if (field === "event") return preview(entry);
  const values = valuesOf(entry, field, isLocal(view));
  const isFilter = values.length === 1 && values[0].length <= PREVIEW;
  if (!isFilter || isTime(field) || field === "id") {
    return escaped(values.join(", ").slice(0, PREVIEW));
  }
  const [value] = values;
  // The parameter also finds the other events of that Kubernetes object.
  if (field === "subject") return valueLink(value, fragment(view, { subject: value }));
  return valueLink(value, including(view, field, value));
}

function row(view, entry, columns) {
  const href = fragment(view, { entry: entry.id });
  const [time = "no event time"] = valuesOf(entry, timeFieldOf(view), isLocal(view));
  const opener = element("a", time, { href });
  const line = tableRow([opener, ...columns.map((field) => cell(view, entry, field))]);
  const isBad = /^(denied|fail|error)/i.test(entry.result ?? entry.outcome);
  columns.forEach((field, nth) => {
    const { classList, dataset } = line.cells[nth + 1];
    dataset.column = field;
    classList.toggle("bad", isBad && ["outcome", "result"].includes(field));
    classList.toggle("message", field === "event" && isTextLine(entry));
    classList.toggle("hint", field === "event" || isTime(field));
  });
  line.addEventListener("click", ({ target }) => {
    if (!target.closest("a") && getSelection().isCollapsed) opener.click();
  });
  return line;
}

function titleOf(field) {
  if (Object.hasOwn(TITLES, field)) return TITLES[field];
  return BUILT_IN.includes(field) ? field[0].toUpperCase() + field.slice(1) : escaped(field);
}

function widthOf(field, entries) {
  if (field === "event") return entries.some(isTextLine) ? MESSAGE_WIDTH : EVENT_WIDTH;
  if (isTime(field)) return TIME_WIDTH;
  const lengths = entries.map((entry) => valuesOf(entry, field).join(", ").length + 1);
  return Math.min(WIDEST, Math.max(titleOf(field).length + 2, ...lengths));
}

/** The width of cells with so many average characters, and their padding. */
const length = (characters, cells) => `calc(${characters} * .57em + ${cells} * 16px)`;

/** The track of a column in a row whose event is on a second line. */
function track(field, width) {
  if (isTime(field)) return length(width, 1);
  return `minmax(${length(Math.min(width, NARROWEST), 1)}, ${width}fr)`;
}

/** Gives the event a line of its own, if the table would otherwise be wider than its box. */
function fitTable() {
  const table = at("log");
  table.classList.remove("stacked");
  const hasEvent = Boolean(table.querySelector('th[data-column="event"]'));
  table.classList.toggle("stacked", hasEvent && table.offsetWidth > table.parentNode.clientWidth);
}

// The box also changes its width when its view is shown.
let boxWidth;
new ResizeObserver(([{ contentRect }]) => {
  if (contentRect.width !== boxWidth) requestAnimationFrame(fitTable);
  boxWidth = contentRect.width;
}).observe(at("log").parentNode);

export function showTable(view, entries) {
  const columns = columnsOf(view, entries);
  let total = 0;
  const tracks = [];
  const headings = [timeFieldOf(view), ...columns].map((field) => {
    const zone = isTime(field) ? ` (${isLocal(view) ? "local" : "UTC"})` : "";
    const heading = element("th", titleOf(field) + zone, { title: titleOf(field) });
    const width = widthOf(field, entries);
    heading.dataset.column = field;
    if (field !== "event") heading.style.width = length(width, 1);
    // The other time joins the event on the second line.
    const isOnFirstLine = field !== "event" && (!isTime(field) || field === timeFieldOf(view));
    if (isOnFirstLine) tracks.push(track(field, width));
    total += width;
    return heading;
  });
  at("log").style.minWidth = length(total, headings.length);
  at("log").style.setProperty("--columns", tracks.join(" "));
  at("log").tHead.rows[0].replaceChildren(...headings);
  showItems(
    at("entries"),
    entries.map((entry) => row(view, entry, columns)),
  );
  fitTable();
  highlight("rows", view, at("entries").querySelectorAll("td + td"));
}
