/**
 * The list of fields. An open one shows its most frequent values, which narrow the search.
 *
 * @module
 */

import { BUILT_IN, eventFields, valueLink } from "./fields.js";
import { completeFields } from "./form.js";
import { fetchCounts } from "./ledger.js";
import { excluding, filtersOf, fragment, including, splitting, timeFieldOf } from "./query.js";
import { columnsOf } from "./table.js";
import { at, element, escaped, showItems } from "./text.js";

/** The server counts at most this many fields at once. */
const MAX_OPEN = 8;
const MAX_LISTED = 300;
const FIRST_VALUES = 5;
/** These are columns, but have no values to count. */
const UNCOUNTED = ["eventTime", "recordTime", "event"];

/** An entry is counted by the first of its values in these fields, but a filter matches any. */
const COUNTED_BY_FIRST = ["actor", "action"];
/** The most values that a click excludes one by one. */
const MAX_NAMESAKES = 50;

/** The open fields, in the order in which they were opened. */
const open = new Set(BUILT_IN.slice(0, 4));
/** The fields that show all their counted values. */
const expanded = new Set();
/** The item of each field that is listed. It outlives searches, and so does its focus. */
const items = new Map();
let [view, columns, names, counts] = [new URLSearchParams(), [], [], undefined];

export const openFields = () => [...open];

function toggleColumn(field) {
  const others = columns.filter((name) => name !== field);
  const isShown = others.length < columns.length;
  if (!isShown) others.splice(others.at(-1) === "event" ? -1 : others.length, 0, field);
  location.hash = fragment(view, { column: others.length ? others : timeFieldOf(view) });
}

function toggleValues(field) {
  if (!open.delete(field)) open.add(field);
  if (open.size > MAX_OPEN) open.delete(openFields()[0]);
  showValues(counts);
  if (open.has(field)) at("fields").dispatchEvent(new Event("open"));
}

function newItem(field) {
  const [item, text] = [element("li", ""), escaped(field)];
  const name = element(UNCOUNTED.includes(field) ? "span" : "button", text, { title: text });
  if (!UNCOUNTED.includes(field)) name.addEventListener("click", () => toggleValues(field));
  const label = `Show ${text} as a column`;
  const column = element("input", "", { type: "checkbox", title: label, ariaLabel: label });
  column.addEventListener("change", () => toggleColumn(field));
  item.dataset.field = field;
  item.append(name, column, element("ul", ""));
  return item;
}

function valueRow(link, number, total) {
  const row = element("li", "");
  row.style.setProperty("--share", `${Math.min(100, (100 * number) / total)}%`);
  row.append(link, element("small", number.toLocaleString("en")));
  return row;
}

/**
 * Makes a link select exactly the entries that are counted under a value. Its filter would also
 * match those that have the value as a further name, so the click excludes their first ones.
 */
function refineOnClick(link, field, value, side) {
  link.addEventListener("click", async (event) => {
    if (event.ctrlKey || event.metaKey || event.shiftKey) return;
    event.preventDefault();
    const clicked = view;
    const query = filtersOf(new URLSearchParams(including(view, field, value).split("?")[1]));
    query.set("by", field);
    query.set("top", MAX_NAMESAKES + 1);
    query.set("order", "desc");

    // The search that follows reports a failure.
    const found = await fetchCounts(query).catch(() => undefined);
    if (view !== clicked) return;
    const firsts = found?.fields[0]?.values.map((one) => one.value) ?? [];
    const others = firsts.filter((first) => first !== value);
    location.hash = others.length ? splitting(view, field, value, others)[side] : link.hash;
  });
}

function valueRows({ field, values, missing, other, approximate }, total) {
  const exclude = (text, href) => {
    const label = escaped(`Exclude ${field} ${text}`);
    return element("a", "−", { href, title: label, ariaLabel: label, className: "exclude" });
  };
  const listed = expanded.has(field) ? values : values.slice(0, FIRST_VALUES);
  const rows = listed.map(({ value, count }) => {
    const row = valueRow(valueLink(value, including(view, field, value)), count, total);
    row.append(exclude(value, excluding(view, field, value)));
    if (COUNTED_BY_FIRST.includes(field)) {
      refineOnClick(row.firstChild, field, value, "including");
      refineOnClick(row.lastChild, field, value, "excluding");
    }
    return row;
  });
  if (missing) {
    const href = excluding(view, field);
    const link = element("a", "no value", { href, className: "value hint" });
    rows.push(valueRow(link, missing, total));
    rows.at(-1).append(exclude("without a value", including(view, field)));
  }
  const note = (text) => rows.push(element("li", text, { className: "hint" }));
  if (listed.length < values.length) {
    const more = element("button", `Show ${values.length - listed.length} more`);
    more.addEventListener("click", () => {
      expanded.add(field);
      showValues(counts);
      items.get(field).querySelectorAll(".value")[FIRST_VALUES].focus();
    });
    note("");
    rows.at(-1).append(more);
  } else if (other) note(`${other.toLocaleString("en")} with other values`);
  if (approximate) note("Approximate: lower bounds");
  return rows;
}

/** Shows the counts of the open fields. Without counts, it shows no values. */
export function showValues(newest) {
  counts = newest;
  for (const [field, item] of items) {
    if (!UNCOUNTED.includes(field)) item.firstChild.ariaExpanded = open.has(field);
    const found = open.has(field) && counts?.fields.find((one) => one.field === field);
    const key = JSON.stringify([found, expanded.has(field), `${view}`, counts?.total]);
    if (item.shown !== key) showItems(item.lastChild, found ? valueRows(found, counts.total) : []);
    item.shown = key;
  }
}

function showList() {
  const typed = at("field-name").value.trim();
  const found = names.filter((name) => name.toLowerCase().includes(typed.toLowerCase()));
  // The rows on this page may lack a field that other entries have.
  const listed = new Set([...found.slice(0, MAX_LISTED), ...(typed ? [typed] : [])]);
  for (const [field, item] of items) {
    if (listed.has(field)) continue;
    item.remove();
    items.delete(field);
  }
  [...listed].forEach((field, nth) => {
    if (!items.has(field)) items.set(field, newItem(field));
    const [item, there] = [items.get(field), at("fields").children[nth] ?? null];
    if (item !== there) at("fields").insertBefore(item, there);
    item.children[1].disabled = field === timeFieldOf(view);
    item.children[1].checked = item.children[1].disabled || columns.includes(field);
  });
  showValues(counts);
}

/** Lists the built-in fields, the open ones, the columns, and the fields of these entries. */
export function showFields(newView, entries) {
  [view, columns] = [newView, columnsOf(newView, entries)];
  const others = [...new Set([...open, ...columns, ...eventFields(entries)])].sort();
  names = [...new Set([...BUILT_IN, ...UNCOUNTED, ...others])];
  completeFields([...names.filter((name) => name !== "event"), "message"]);
  showList();
}

at("field-name").addEventListener("input", showList);
