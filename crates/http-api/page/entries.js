/**
 * The search for entries, newest first. Its first page can follow the chain.
 *
 * @module
 */

import { plain, withoutColours } from "./content.js";
import { showHistogram } from "./histogram.js";
import { ledger, searchEntries } from "./ledger.js";
import { formatQuery, fragment, hint, parseQuery, refusal } from "./query.js";
import {
  at,
  count,
  element,
  escaped,
  fromBase64,
  save,
  showItems,
  showMessage,
  showResult,
  tableRow,
  utc,
} from "./text.js";

const PAGE_SIZE = 50;
const PREVIEW = 240;
/** A scan returns short pages. One action of the user fetches at most so many. */
const MAX_REQUESTS = 50;
const COLUMNS = ["actor", "action", "subject", "outcome", "topic"];

const form = at("filters");
let filters = new URLSearchParams();
/** The cursors that lead to the page shown. */
let cursors = [];
let newestRequest = 0;
let isLoading = false;
/** The server's newest sequence, and the one up to which the list is current. */
let [head, searched] = [0, undefined];
let rendered;
let shown = { entries: [] };

function preview({ data = "", message, contentType, parts, hmacSha256 }) {
  if (hmacSha256) return "Only a digest is stored";
  if (parts) return `Stored in ${count(parts, "part")}`;
  const text = message ? withoutColours(message) : plain(fromBase64(data), contentType);
  return escaped(text.slice(0, PREVIEW).replace(/\s+/g, " "));
}

function item(entry) {
  const link = (text, changes) => element("a", escaped(text), { href: fragment(filters, changes) });
  const time = (ms) => (ms == null ? "" : utc(ms).replace(" UTC", ""));
  const opener = link(time(entry.timeMs), { entry: entry.id });
  const texts = { ...entry, actor: entry.actorIds?.[0] ?? entry.actor };
  const values = COLUMNS.map((name) => texts[name] && link(texts[name], { [name]: texts[name] }));
  const row = tableRow([opener, ...values, time(entry.eventTimeMs), preview(entry)]);
  row.cells[4].classList.toggle("bad", /^(denied|fail|error)/i.test(entry.result ?? entry.outcome));
  row.addEventListener("click", ({ target }) => {
    if (!target.closest("a") && getSelection().isCollapsed) opener.click();
  });
  return row;
}

/** The page shown, after the entries of newer records. */
function prepended(newer) {
  const all = newer.entries.concat(shown.entries);
  const last = all.length > PAGE_SIZE && all[PAGE_SIZE - 1];
  const next = last ? `${last.sequence}-${last.index}` : shown.next;
  return { ...shown, entries: all.slice(0, PAGE_SIZE), next, to: Math.max(shown.to, newer.to) };
}

/** With `from`, only that record and later ones are searched, and put before the rows shown. */
async function load(path, from) {
  const request = ++newestRequest;
  const sequence = head;
  const query = new URLSearchParams([...filters, ["order", "desc"]]);
  if (from) query.set("from", from);
  isLoading = true;
  let page = { entries: [], next: path.at(-1) };
  let failure;
  try {
    for (let sent = 0; sent < MAX_REQUESTS && request === newestRequest; sent += 1) {
      if (page.next) query.set("cursor", page.next);
      if (sent) showMessage("entries-note", "Searching…");
      query.set("limit", PAGE_SIZE - page.entries.length);
      const more = await searchEntries(query);
      page = { ...more, ...page, next: more.next, entries: page.entries.concat(more.entries) };
      page.complete &&= more.complete;
      if (page.entries.length >= PAGE_SIZE || !page.next) break;
    }
    if (from && !page.next) page = prepended(page);
  } catch (error) {
    [page, failure] = [{ entries: [] }, error];
  }
  if (request !== newestRequest) return;
  [cursors, shown, isLoading] = [path, page, false];
  // The index may lag behind the chain. Only an invalid query is not worth repeating.
  const isBehind = failure ? failure.problem?.status !== 400 : page.to < sequence;
  searched = isBehind && !(page.to && filters.has("until")) ? undefined : sequence;
  const ids = page.entries.map(({ id }) => id).join();
  if (ids !== rendered) {
    showItems(at("entries"), page.entries.map(item));
    showHistogram(filters, page.entries, { isLive: Boolean(from) });
  }
  rendered = ids;
  const terms = [...filters].map(([name, value]) => ` ${name} ${JSON.stringify(value)}`).join();
  const notes = [
    !failure && !ids && !page.next && `No ${path.length ? "older " : ""}entries match${terms}.`,
    !failure && !ids && hint(filters),
    page.next && page.entries.length < PAGE_SIZE && "The search paused here; Older continues it.",
    page.warning && `Note: ${page.warning}.`,
    page.complete === false && "This server lacks some records of this period.",
  ];
  showMessage("entries-note", notes.filter(Boolean).join(" "));
  showMessage("entries-error", failure?.message);
  at("entries-newer").ariaDisabled = !path.length;
  at("entries-older").ariaDisabled = !page.next;
}

/** The fragment of the search that is shown. */
export const currentSearch = () => fragment(filters);

/** Shows the entries that match the parameters. */
export function search(query) {
  [filters, rendered] = [query, undefined];
  const { query: bar, since, until, period } = form.elements;
  bar.value = formatQuery(filters);
  for (const input of [since, until]) input.value = filters.get(input.name) ?? "";
  period.value = since.value;
  if (until.value || period.selectedIndex < 0) period.value = "custom";
  at("tabs").firstElementChild.href = currentSearch();
  at("extracted").hidden = true;
  return load([]);
}

function typed() {
  const query = parseQuery(form.elements.query.value);
  for (const { name, value } of [form.elements.since, form.elements.until]) {
    if (value.trim() && !query.has(name)) query.set(name, value.trim());
  }
  return query;
}

/** Whether the search bar has a text that would be misread. No rows are shown for it. */
function refuses() {
  const why = refusal(form.elements.query.value);
  if (!why) return false;
  // Until the next search, no page is due and a response is out of date.
  [newestRequest, isLoading, rendered] = [newestRequest + 1, true, ""];
  showItems(at("entries"), []);
  showHistogram(filters, [], { isLive: false });
  showMessage("entries-note", "");
  showMessage("entries-error", why);
  return true;
}

async function makeExtract(isBundle) {
  if (refuses()) return undefined;
  const query = typed();
  const show = (...result) => showResult(at("extracted"), ...result);
  const listed = shown.entries.map(({ topic }) => topic);
  const [topic, another] = new Set(query.has("topic") ? query.getAll("topic") : listed);
  at("extracted").hidden = false;
  if (!topic || another) return show("waits", "Choose one topic", "Click it, or type topic:NAME.");
  const name = `${topic.replace(/[^\p{L}\p{N}-]/gu, "_")}.${isBundle ? "zip" : "extract"}`;
  show("waits", `Downloading and verifying ${name}`);
  try {
    const period = { since: query.get("since"), until: query.get("until") };
    const made = await (isBundle ? ledger.bundle(topic, period) : ledger.extract(topic, period));
    const { report, payloads, untilMs, restores } = isBundle ? made.extract : made;
    save(name, made.file);
    query.delete("topic");
    const ignored = formatQuery(query) && `, not ${formatQuery(query)}`;
    const scope = `Only the topic and the period apply${ignored}. The genesis is this server's.`;
    const empty = payloads ? "" : "The topic is empty in this period; check its spelling. ";
    const state = payloads && untilMs && !restores.length ? "good" : "waits";
    return show(state, `Saved ${name}`, report, empty + scope);
  } catch (error) {
    return show("bad", `No ${isBundle ? "bundle" : "extract"} was made`, error.message);
  }
}

/** Reloads the first page if the user follows it and the chain has grown. */
export function refreshEntries({ sequence }) {
  head = sequence;
  const isDue = rendered === undefined || (at("follow").checked && searched !== sequence);
  if (isDue && !isLoading && !cursors.length) load([], shown.to && shown.to + 1);
}

form.addEventListener("submit", (event) => {
  event.preventDefault();
  if (refuses()) return;
  search(typed());
  if (location.hash !== currentSearch()) history.pushState(null, "", currentSearch());
  at("details").hidden = true;
});
form.elements.period.addEventListener("change", ({ target: { value } }) => {
  if (refuses()) return undefined;
  const { query: bar, since, until } = form.elements;
  const query = typed();
  // A period that is still in the bar would override this choice.
  bar.value = formatQuery(query);
  const isCustom = value === "custom";
  [since.value, until.value] = isCustom ? [query.get("since"), query.get("until")] : [value, ""];
  return isCustom ? since.focus() : form.requestSubmit();
});
at("extract").addEventListener("click", () => makeExtract(false));
at("bundle").addEventListener("click", () => makeExtract(true));
form.addEventListener("reset", () => setTimeout(() => form.requestSubmit()));
at("follow").addEventListener("change", ({ target }) => target.checked && load([]));
at("entries-newer").addEventListener("click", () => cursors.length && load(cursors.slice(0, -1)));
at("entries-older").addEventListener("click", () => shown.next && load([...cursors, shown.next]));
