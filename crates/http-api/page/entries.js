/**
 * The search for entries, newest first. Its first page can follow the chain.
 *
 * @module
 */

import { searchEntries } from "./ledger.js";
import {
  at,
  count,
  element,
  escaped,
  fromBase64,
  payloadLink,
  readable,
  searchLink,
  showItems,
  showMessage,
  time,
} from "./text.js";

const PAGE_SIZE = 5;
const PREVIEW = 160;
/** The most empty pages that one request of the user skips. */
const MAX_SKIPPED = 20;
const FILTERS = ["topic", "subject", "sender", "sha256", "since", "until"];
const UTC_TIME = /^(\d{4}-\d\d-\d\d)(?:[ T](\d\d:\d\d)(:\d\d(?:\.\d+)?)?)?(?: ?UTC|Z)?$/;

const form = at("filters");
let filters = new URLSearchParams();
/** The cursors that lead to the page shown. */
let cursors = [];
let next;
let newestRequest = 0;
let isLoading = false;
/** The server's newest sequence, and the one up to which the list is current. */
let [head, searched] = [0, undefined];
let rendered;

/** Completes a date, or a time as this page prints it, to RFC 3339. */
function rfc3339(text) {
  const [, date, minutes = "00:00", seconds = ":00"] = UTC_TIME.exec(text.trim()) ?? [];
  return date ? `${date}T${minutes}${seconds}Z` : text.trim();
}

function preview({ data, parts, hmacSha256 }) {
  if (hmacSha256) return "Only a digest is stored";
  if (parts) return `Stored in ${count(parts, "part")}`;
  return escaped(readable(fromBase64(data ?? "")).slice(0, PREVIEW).replace(/\s+/g, " "));
}

function item(entry) {
  const labels = element("span", "", { className: "labels" });
  for (const field of ["topic", "subject", "sender"]) {
    if (entry[field] == null) continue;
    const label = element("small", `${field} `);
    label.append(searchLink(field, entry[field]));
    labels.append(label);
  }
  const row = element("li", "");
  row.append(payloadLink(entry.id), time(entry.timeMs), labels, element("code", preview(entry)));
  return row;
}

async function load(path) {
  const request = ++newestRequest;
  const sequence = head;
  const query = new URLSearchParams([...filters, ["order", "desc"], ["limit", PAGE_SIZE]]);
  isLoading = true;
  let page = { entries: [], next: path.at(-1) };
  let failure;
  try {
    for (let skipped = 0; skipped <= MAX_SKIPPED; skipped += 1) {
      if (page.next) query.set("cursor", page.next);
      page = await searchEntries(query);
      if (page.entries.length || !page.next) break;
    }
  } catch (error) {
    [page, failure] = [{ entries: [] }, error];
  }
  if (request !== newestRequest) return;
  [cursors, next, isLoading] = [path, page.next, false];
  // The index may lag behind the chain. Only an invalid query is not worth repeating.
  const isBehind = failure ? failure.problem?.status !== 400 : page.to < sequence;
  searched = isBehind && !(page.to && filters.has("until")) ? undefined : sequence;
  const ids = page.entries.map(({ id }) => id).join();
  if (ids !== rendered) showItems(at("entries"), page.entries.map(item));
  rendered = ids;
  const notes = [
    !failure && !ids && (path.length || next ? "No entries on this page." : "No entries match."),
    page.complete === false && "This server does not hold the oldest records of this range.",
  ];
  showMessage("entries-note", notes.filter(Boolean).join(" "));
  showMessage("entries-error", failure?.message);
  at("entries-newer").ariaDisabled = !path.length;
  at("entries-older").ariaDisabled = !next;
}

/** Shows the entries that match the filters in a query string. */
export function search(query) {
  const given = new URLSearchParams(query);
  filters = new URLSearchParams();
  for (const name of FILTERS) {
    const value = given.get(name) ?? "";
    form.elements[name].value = value;
    if (value) filters.set(name, name === "since" || name === "until" ? rfc3339(value) : value);
  }
  return load([]);
}

/** Reloads the first page if the user follows it and the chain has grown. */
export function refreshEntries({ sequence }) {
  head = sequence;
  const isDue = rendered === undefined || (at("follow").checked && searched !== sequence);
  if (isDue && !isLoading && !cursors.length) load([]);
}

form.addEventListener("submit", (event) => {
  event.preventDefault();
  form.elements.sha256.value = form.elements.sha256.value.trim().replace(/^sha256:/, "");
  const query = new URLSearchParams([...new FormData(form)].filter(([, value]) => value));
  if (location.hash !== `#search?${query}`) history.pushState(null, "", `#search?${query}`);
  search(query);
});
form.addEventListener("reset", () => setTimeout(() => form.requestSubmit()));
at("follow").addEventListener("change", ({ target }) => target.checked && load([]));
at("entries-newer").addEventListener("click", () => cursors.length && load(cursors.slice(0, -1)));
at("entries-older").addEventListener("click", () => next && load([...cursors, next]));
