/**
 * The fields of an entry: those that the server derives, and the members of its event, which the
 * server lists in `columns`.
 *
 * @module
 */

import { element, escaped, wallClock } from "./text.js";

/** The built-in fields that have values to count, in the order of the sidebar. */
export const BUILT_IN = [
  ...["topic", "actor", "action", "result", "outcome"],
  ...["subject", "target", "address", "sender", "profile"],
];
const TIMES = { recordTime: "timeMs", eventTime: "eventTimeMs" };
/** A member of the event with one of these names is reached only by its JSON Pointer. */
const RESERVED = [
  ...[...BUILT_IN, ...Object.keys(TIMES)],
  ...["message", "sha256", "contains", "id", "cursor", "event"],
];
/** In an entry without these fields, their names stand for the members of the event. */
const OPTIONAL = ["target", "address", "message", "profile"];
/** The most columns that the server accepts in one request, beside `*`. */
const MAX_COLUMNS = 63;
/** A longer value may be cut in a cell. */
const SHORT = 20;
/** The session of a machine has a generated name, so the role tells more. */
const MACHINE_SESSION = /^(.*:assumed-role\/)([^/]+\/[^/@]*[\da-f]{8}[^/@]*)$/;

const scalars = (value) => (value == null ? [] : [`${value}`]);

export const isTime = (field) => Object.hasOwn(TIMES, field);

/** The values of a field in an entry, as text. */
export function valuesOf(entry, field, isLocal = false) {
  if (isTime(field)) return scalars(entry[TIMES[field]]).map((ms) => wallClock(+ms, isLocal));
  if (field === "actor") return scalars(entry.actorIds?.[0] ?? entry.actor);
  if (OPTIONAL.includes(field) && entry[field] == null) return entry.columns?.[`/${field}`] ?? [];
  if (RESERVED.includes(field)) return scalars(entry[field]);
  return Object.hasOwn(entry.columns ?? {}, field) ? entry.columns[field] : [];
}

/** The columns of a view whose values the server has to read from the events. */
export const memberColumns = (view) =>
  view
    .getAll("column")
    .filter((name) => name && !RESERVED.includes(name))
    .slice(0, MAX_COLUMNS);

/** The names of the other fields that these entries have, sorted. */
export function eventFields(entries) {
  const columns = entries.flatMap((entry) => Object.entries(entry.columns ?? {}));
  return [...new Set(columns.filter(([, values]) => values.length).map(([name]) => name))].sort();
}

/**
 * A link that shows a value. Of a long path, such as an ARN, the start is cut before the last
 * part, which names the person or thing. For a machine's session, that part starts with its role.
 */
export function valueLink(value, href) {
  const text = escaped(value) || '""';
  const isPath = text.length > SHORT && !/\s/.test(text);
  const account = MACHINE_SESSION.exec(text)?.[1];
  const cut = account?.length ?? (isPath ? text.search(/[^/:\\]+[/:\\]*$/) : 0);
  const link = element("a", "", { href, className: "value", title: text });
  if (cut > 0) link.append(element("span", text.slice(0, cut), { className: "path" }));
  link.append(element("span", text.slice(Math.max(cut, 0))));
  return link;
}
