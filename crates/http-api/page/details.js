/**
 * The fields of one entry as filters, and the events around it. No receipt covers either.
 *
 * @module
 */

import { currentView } from "./entries.js";
import { eventFields, valueLink, valuesOf } from "./fields.js";
import { highlight } from "./highlight.js";
import { searchEntries } from "./ledger.js";
import { excluding, fragment, including, isLocal } from "./query.js";
import { preview } from "./table.js";
import { at, element, escaped, showFacts, showMessage } from "./text.js";

const DERIVED = ["actor", "action", "result", "outcome", "target", "address", "profile"];
const [MAX_MEMBERS, MAX_VALUES, MAX_FILTER_LENGTH] = [200, 10, 240];
/** The events that are listed on each side, and the most requests for them. */
const [NEIGHBORS, MAX_REQUESTS] = [5, 30];

/** The entry that is shown, once it has loaded. */
let shown;

function filter(view, field, value) {
  if (value.length > MAX_FILTER_LENGTH) return `${escaped(value.slice(0, MAX_FILTER_LENGTH))}…`;
  const [line, title] = [element("div", ""), escaped(`Exclude ${field} ${value}`)];
  const href = excluding(view, field, value);
  const exclude = element("a", "−", { href, title, ariaLabel: title, className: "exclude" });
  line.append(valueLink(value, including(view, field, value)), exclude);
  return line;
}

function filters(view, entry, fields) {
  const facts = fields.map((field) => {
    const values = (field === "actor" && entry.actorIds) || valuesOf(entry, field);
    return [escaped(field), values.slice(0, MAX_VALUES).map((value) => filter(view, field, value))];
  });
  return Object.fromEntries(facts.filter(([, values]) => values.length));
}

/** Shows the fields of a payload if it is an entry. `isNewest` says whether it is still wanted. */
export async function showEntry(id, { sequence, index, topic }, isNewest) {
  const view = currentView();
  [shown, at("entry").hidden] = [undefined, true];
  at("neighbors").replaceChildren();
  showMessage("entry-note");
  highlight("details", view, [at("data")]);
  if (sequence == null || !topic) return;
  const query = new URLSearchParams({ topic, from: sequence, to: sequence, limit: 1 });
  query.set("column", "*");
  if (index) query.set("cursor", `${sequence}-${index - 1}`);
  try {
    const [entry] = (await searchEntries(query)).entries;
    if (!isNewest() || entry?.id !== id) return;
    const [time] = valuesOf(entry, "eventTime", isLocal(view));
    const eventTime = time && `${time} ${isLocal(view) ? "local" : "UTC"}`;
    showFacts(at("derived"), { eventTime, ...filters(view, entry, DERIVED) });
    const members = eventFields([entry]).slice(0, MAX_MEMBERS);
    showFacts(at("event-members"), filters(view, entry, members));
    [shown, at("entry").hidden] = [entry, false];
  } catch (error) {
    if (isNewest()) showMessage("entry-note", `The fields are unavailable: ${error.message}`);
  }
}

/** The nearest events of an entry's topic on one side, in the order of the time field `sort`. */
async function neighbors({ topic, sequence, index }, sort, order) {
  const query = new URLSearchParams({ topic, sort, order, cursor: `${sequence}-${index}` });
  const found = [];
  for (let sent = 0; sent < MAX_REQUESTS; sent += 1) {
    query.set("limit", NEIGHBORS - found.length);
    const { entries, next, warning } = await searchEntries(query);
    if (warning) showMessage("entry-note", `Note: ${warning}.`);
    if (found.push(...entries) === NEIGHBORS || !next) {
      return found.filter((entry) => valuesOf(entry, sort).length);
    }
    query.set("cursor", next);
  }
  throw new Error("the topic is too large; search it with a period");
}

at("surrounding").addEventListener("click", async () => {
  const [center, view] = [shown, currentView()];
  const sort = center.eventTimeMs == null ? "recordTime" : "eventTime";
  const row = (entry) => {
    const item = element("li", "", { ariaCurrent: entry === center ? "true" : null });
    const [time] = valuesOf(entry, sort, isLocal(view));
    const summary = ["actor", "action", "target"].flatMap((field) => valuesOf(entry, field));
    const link = element("a", time, { href: fragment(view, { entry: entry.id }) });
    item.append(link, element("span", escaped(summary.join(" ")) || preview(entry)));
    return item;
  };
  try {
    const sides = ["asc", "desc"].map((order) => neighbors(center, sort, order));
    const [later, earlier] = await Promise.all(sides);
    const rows = [...later.reverse(), center, ...earlier].map(row);
    if (center === shown) at("neighbors").replaceChildren(...rows);
  } catch (error) {
    if (center === shown) showMessage("entry-note", `No surrounding events: ${error.message}`);
  }
});
