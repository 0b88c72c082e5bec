/**
 * The fields of an entry: those that the server derives, and the members of its JSON event.
 *
 * @module
 */

import { plain } from "./content.js";
import { element, escaped, fromBase64, wallClock } from "./text.js";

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
const MAX_DEPTH = 6;
const STRING_OR_NUMBER = /"(?:[^"\\]|\\.)*"|-?\d[\d.eE+-]*/g;
/** A longer value may be cut in a cell. */
const SHORT = 20;

const documents = new WeakMap();

/** The event if it is JSON. Numbers become strings, because parsing would round large ones. */
function documentOf(entry) {
  if (!documents.has(entry)) {
    const text = plain(fromBase64(entry.data ?? ""), entry.contentType);
    const quote = (token) => (token.startsWith('"') ? token : `"${token}"`);
    try {
      documents.set(entry, JSON.parse(text.replace(STRING_OR_NUMBER, quote)));
    } catch {
      documents.set(entry, null);
    }
  }
  return documents.get(entry);
}

const isObject = (value) => typeof value === "object" && value !== null;
const scalars = (value) =>
  [value].flat().flatMap((one) => (one == null || isObject(one) ? [] : [`${one}`]));

/** The values at a dotted path. A name may have dots, and an array stands for its elements. */
function atPath(value, path) {
  if (Array.isArray(value)) return value.flatMap((one) => atPath(one, path));
  return Object.entries(isObject(value) ? value : {}).flatMap(([name, member]) => {
    if (name === path) return scalars(member);
    return path.startsWith(`${name}.`) ? atPath(member, path.slice(name.length + 1)) : [];
  });
}

function atPointer(value, pointer) {
  const names = pointer.split("/").slice(1);
  const step = (parent, name) =>
    isObject(parent) ? parent[name.replaceAll("~1", "/").replaceAll("~0", "~")] : undefined;
  return scalars(names.reduce(step, value));
}

export const isTime = (field) => Object.hasOwn(TIMES, field);

/** The values of a field in an entry, as text. */
export function valuesOf(entry, field, isLocal = false) {
  if (isTime(field)) return scalars(entry[TIMES[field]]).map((ms) => wallClock(+ms, isLocal));
  if (field === "actor") return scalars(entry.actorIds?.[0] ?? entry.actor);
  const isOwn = OPTIONAL.includes(field) ? entry[field] != null : RESERVED.includes(field);
  if (isOwn) return scalars(entry[field]);
  if (field.startsWith("/")) return atPointer(documentOf(entry), field);
  return atPath({ attributes: entry.attributes }, field).concat(atPath(documentOf(entry), field));
}

function paths(value, path, depth) {
  if (!isObject(value)) return value === null || !path ? [] : [path];
  if (depth === MAX_DEPTH) return [];
  if (Array.isArray(value)) return value.flatMap((one) => paths(one, path, depth + 1));
  const below = ([name, member]) => paths(member, path ? `${path}.${name}` : name, depth + 1);
  return Object.entries(value).flatMap(below);
}

/** The names of the other fields that these entries have, sorted. */
export function eventFields(entries) {
  const own = (entry) => [documentOf(entry), { attributes: entry.attributes }];
  const names = entries.flatMap(own).flatMap((value) => paths(value, "", 0));
  return [...new Set(names.map((name) => (RESERVED.includes(name) ? `/${name}` : name)))].sort();
}

/**
 * A link that shows a value. Of a long path, such as an ARN, the start is cut before the last
 * part, which names the person or thing.
 */
export function valueLink(value, href) {
  const text = escaped(value) || '""';
  const isPath = text.length > SHORT && !/\s/.test(text);
  const cut = isPath ? text.search(/[^/:\\]+[/:\\]*$/) : 0;
  const link = element("a", "", { href, className: "value", title: text });
  if (cut > 0) link.append(element("span", text.slice(0, cut), { className: "path" }));
  link.append(element("span", text.slice(Math.max(cut, 0))));
  return link;
}
