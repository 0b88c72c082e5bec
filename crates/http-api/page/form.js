/**
 * The search form: the query text, the period, and the other filters that a link may carry.
 *
 * @module
 */

import {
  clockOf, fragment, isKql, isLocal, orderOf, otherFilters, periodOf, spelledName,
} from "./query.js";
import { at, element, escaped, showMessage } from "./text.js";

const MAX_COMPLETIONS = 12;

const form = at("filters");
const { query: bar, since, until, period, time, syntax } = form.elements;
const EXAMPLE = bar.placeholder;
const KQL_EXAMPLE = "creto.actor:admin and not process.args:(-c or -l)";
let current = new URLSearchParams();
/** The fields whose names complete. */
let names = [];

export function completeFields(fields) {
  // A search without matches has no fields, and is when completion helps most.
  names = [...new Set([...fields, ...names.slice(0, 1_000)])];
}

/** Offers the query with each name that its last word may become, unless that is in quotes. */
function complete() {
  const [, before, word] = /^(.*[\s(]-?|-?)([^\s():"]+)$/.exec(bar.value) ?? [];
  const isName = word && before.split('"').length % 2 === 1 && !/:\s*$/.test(before);
  const starts = (name) => name.toLowerCase().startsWith(word.toLowerCase());
  const fits = (name) => isName && (starts(name) || starts(name.replace(/^creto\./, "")));
  const spelled = names.map((name) => spelledName(current, name));
  const option = (name) => element("option", "", { value: `${before}${name}:` });
  at("completions").replaceChildren(...spelled.filter(fits).slice(0, MAX_COMPLETIONS).map(option));
}

function chip([name, value]) {
  const rest = [...current].filter((pair) => pair[0] !== name || pair[1] !== value);
  const text = escaped(`${name}: ${value}`);
  const item = element("li", "");
  item.append(element("a", text, { href: fragment(rest), ariaLabel: `Remove the filter ${text}` }));
  return item;
}

export function showForm(view) {
  current = view;
  // An input drops line breaks, which would join the last word of a line to the next operator.
  [bar.value, bar.ariaInvalid] = [(view.get("q") ?? "").replace(/[\r\n]/g, " "), null];
  [time.value, syntax.value] = [clockOf(view), view.get("syntax") ?? ""];
  bar.placeholder = isKql(view) ? KQL_EXAMPLE : EXAMPLE;
  at("oldest-first").checked = orderOf(view) === "asc";
  at("local").checked = isLocal(view);
  [since.value, until.value] = periodOf(time.value).map((name) => view.get(name) ?? "");
  period.value = since.value;
  if (until.value || period.selectedIndex < 0) period.value = "custom";
  at("chips").replaceChildren(...otherFilters(view).map(chip));
  at("chips").hidden = !at("chips").children.length;
}

/** The view that the form describes. The period moves to the clock that is chosen. */
export function typedView() {
  const view = new URLSearchParams(current);
  for (const name of ["q", "syntax", "time", ...periodOf(clockOf(current))]) view.delete(name);
  const [start, end] = periodOf(time.value);
  const inputs = { q: bar, syntax, [start]: since, [end]: until };
  for (const [name, { value }] of Object.entries(inputs)) {
    if (value.trim()) view.set(name, value.trim());
  }
  if (time.value === "event" || clockOf(view) !== time.value) view.set("time", time.value);
  return view;
}

/** Shows why a search failed, and where in the query, or clears that. */
export function showFailure(error) {
  const { field, position } = error?.problem ?? {};
  const isLocated = field === "q" && Number.isInteger(position);
  showMessage("entries-error", error?.message);
  // The search is repeated as the chain grows, which must not move the caret again.
  const isNew = !bar.ariaInvalid;
  bar.ariaInvalid = field === "q" ? "true" : null;
  at("query-fault").hidden = !isLocated;
  if (!isLocated) return;
  // The server counts code points, and a selection counts UTF-16 units.
  const text = current.get("q");
  const characters = [...text];
  const [before, fault] = [characters.slice(0, position).join(""), characters[position] ?? " "];
  const after = characters.slice(position + 1).join("");
  const mark = element("mark", escaped(fault));
  at("query-fault").replaceChildren(escaped(before), mark, escaped(after));
  if (isNew && bar.value === text) bar.setSelectionRange(before.length, before.length);
}

bar.addEventListener("input", complete);
at("local").addEventListener("change", ({ target }) => {
  location.hash = fragment(current, { zone: target.checked && "local" });
});
at("oldest-first").addEventListener("change", ({ target }) => {
  location.hash = fragment(current, { order: target.checked && "asc" });
});
syntax.addEventListener("change", () => form.requestSubmit());
period.addEventListener("change", () => {
  if (period.value === "custom") return since.focus();
  [since.value, until.value] = [period.value, ""];
  return form.requestSubmit();
});
time.addEventListener("change", () => form.requestSubmit());
form.addEventListener("reset", () => {
  const kept = ["column", "zone", "order", "optional"];
  current = new URLSearchParams([...current].filter(([name]) => kept.includes(name)));
  setTimeout(() => form.requestSubmit());
});
