/**
 * The search for entries, newest or oldest first. Its first page can follow the chain.
 *
 * @module
 */

import { clearCounts, keepCounts, showCounts, showLacking } from "./totals.js";
import { memberColumns } from "./fields.js";
import { showFailure, showForm, typedView } from "./form.js";
import { mayPass, searchEntries } from "./ledger.js";
import { showNotices } from "./notes.js";
import { clockOf, filtersOf, fragment, orderOf, periodOf, pinnedFilters } from "./query.js";
import { showFields } from "./sidebar.js";
import { showTable } from "./table.js";
import { at, showMessage } from "./text.js";

const PAGE_SIZE = 50;
/** A scan returns short pages. One action of the user fetches at most so many. */
const MAX_REQUESTS = 50;
/** While no event arrives, a period such as the last hour is moved on this often. */
const SLIDE_MS = 3_000;
const DAY_MS = 86_400_000;
/** Without a link, the page opens on so many days. A count of all time may read a whole bucket. */
const FIRST_DAYS = 7;

let view = new URLSearchParams();
/** Whether a link, the user or `searchNewestDays` has set the view. */
let isChosen = false;
/** The cursors that lead to the page shown. */
let cursors = [];
/** Aborts the request for a page, while there is one. */
let loading;
/** The server's newest sequence, and the one up to which the list is current. */
let [head, searched] = [0, undefined];
let rendered;
/** The server's chain, and whether another one took its place during the current search. */
let [chain, isReplaced] = [undefined, false];
let shown = { entries: [] };
/** The resolved `times` and the last sequence `to` of the first page, once it has loaded. */
let scope;
/** The cursors of a page that has failed to load, and may load later. */
let retry;
let loadedAt = 0;

function showRows() {
  showTable(view, shown.entries);
  showFields(view, shown.entries);
}

/** The page shown, after the entries of newer records. */
function prepended(newer) {
  const all = newer.entries.concat(shown.entries);
  const last = all.length > PAGE_SIZE && all[PAGE_SIZE - 1];
  const next = last ? `${last.sequence}-${last.index}` : shown.next;
  return { ...shown, entries: all.slice(0, PAGE_SIZE), next, to: Math.max(shown.to, newer.to) };
}

/** The period of the view, as the end of a sentence. It is empty for all time. */
export function periodText() {
  const texts = ["record", "event"].map((clock) => {
    const [since, until] = periodOf(clock).map((name) => view.get(name));
    const start = /^\d+[smhdw]$/.test(since) ? `in the last ${since}` : since && `since ${since}`;
    const text = [start, until && `before ${until}`].filter(Boolean).join(" and ");
    return text && ` ${text}${clock === "event" ? " by event time" : ""}`;
  });
  return texts.filter(Boolean).join(", and");
}

/** Whether a row lies before a period that has moved on. */
const hasLeft = (entry, { since, eventSince }) =>
  entry.timeMs < Number(since) || entry.eventTimeMs < Number(eventSince);

/** Whether the rows shown and those of newer records make the first page together. */
function canExtend(newer) {
  if (shown.entries.some((entry) => hasLeft(entry, newer.times))) return false;
  if (!newer.entries.length && !newer.next) return true;
  // If another time has moved, older records may match now, or no longer.
  const hasMoved = ["until", "eventUntil", "now"].some(
    (name) => newer.times[name] !== scope?.times[name],
  );
  // Only in the order of the newest record does a new entry belong before the others.
  return !hasMoved && clockOf(view) === "record" && orderOf(view) === "desc";
}

/** Fetches the page after `path`. With `from`, only that record and later ones are searched. */
async function fetchPage(path, from, signal) {
  const query = pinnedFilters(view, path.length ? scope : undefined);
  query.set("order", orderOf(view));
  for (const name of ["*", ...memberColumns(view)]) query.append("column", name);
  if (from) query.set("from", from);
  else if (clockOf(view) === "event") query.set("sort", "eventTime");

  let page = { entries: [], next: path.at(-1) };
  for (let sent = 0; sent < MAX_REQUESTS; sent += 1) {
    if (page.next) query.set("cursor", page.next);
    if (sent) showMessage("entries-note", "Searching…");
    query.set("limit", PAGE_SIZE - page.entries.length);
    const more = await searchEntries(query, signal);
    signal.throwIfAborted();
    for (const [name, time] of Object.entries(more.times)) query.set(name, time);
    const unevaluated = (page.unevaluated ?? 0) + (more.unevaluated ?? 0);
    const entries = page.entries.concat(more.entries);
    page = { ...more, ...page, next: more.next, entries, unevaluated };
    page.complete &&= more.complete;
    if (page.entries.length >= PAGE_SIZE || !page.next) break;

    // A rare match is shown at once, while the search goes on in further records.
    if (more.entries.length && !from) {
      [cursors, shown, rendered] = [path, page, undefined];
      showRows();
    }
  }
  return page;
}

/** Offers the searches that the user may have meant, if nothing matches in the period. */
function showOtherSearches(isEmpty) {
  const ends = [...periodOf("record"), ...periodOf("event")].map((name) => [name, ""]);
  const allTime = Object.fromEntries(ends);
  at("all-time").href = fragment(view, allTime);
  at("all-time").hidden = !isEmpty || !periodText();

  const period = { eventSince: view.get("since"), eventUntil: view.get("until") };
  at("by-event-time").href = fragment(view, { ...allTime, ...period, time: "event" });
  at("by-event-time").hidden = at("all-time").hidden || clockOf(view) === "event";
}

/** Shows what belongs to the page in `shown`, beside its rows. */
function showRemarks({ hasFailed = false } = {}) {
  const [back, onward] = orderOf(view) === "asc" ? ["Older", "Newer"] : ["Newer", "Older"];
  at("entries-newer").textContent = back;
  at("entries-older").textContent = onward;
  at("entries-newer").ariaDisabled = !cursors.length;
  at("entries-older").ariaDisabled = !shown.next;

  const further = cursors.length ? `${onward.toLowerCase()} ` : "";
  const isEmpty = !hasFailed && !shown.entries.length && !shown.next;
  showOtherSearches(isEmpty);
  const notes = [
    isEmpty && `No ${further}entries match${periodText()}.`,
    shown.next &&
      shown.entries.length < PAGE_SIZE &&
      `The search paused here; ${onward} continues it.`,
    shown.unevaluated &&
      `Events possibly left out as too costly to evaluate: ${shown.unevaluated}.`,
    shown.entries.some((entry) => entry.unevaluated) &&
      "Some rows have no fields, because a source profile exceeded its budget on them.",
    shown.complete === false &&
      !shown.adviceCodes?.includes("records_expired") &&
      "This server lacks some records of this period.",
  ];
  showMessage("entries-note", notes.filter(Boolean).join(" "));

  // The totals have the same remark, with the number for the whole period.
  const advice = String(shown.adviceCodes) !== "missing_event_time" && shown.advice;
  // The page says that a read is stale above all its views.
  const warning = String(shown.warningCodes) !== "stale" && shown.warning;
  const replaced =
    isReplaced && "the server has another chain now, as after a restore, so the list was reloaded";
  showNotices(replaced, warning, advice);
}

/** Removes all results of the previous request. */
function clearResults() {
  cursors = [];
  shown = { entries: [] };
  scope = undefined;
  showTable(view, []);
  clearCounts(view);
  showRemarks({ hasFailed: true });
}

function showFailedLoad(path, error) {
  retry = mayPass(error) ? path : undefined;
  // The rows of this search stay while a server is away. After a refusal, nothing may stay.
  if (!retry || !scope) {
    clearResults();
    retry &&= [];
    rendered = "";
  }
  // The page asks for a token itself.
  showFailure(error.problem?.status === 401 ? undefined : error);
}

/** Shows the page after `path`. With `from`, the entries from there on join the rows shown. */
async function load(path, from) {
  loading?.abort();
  loading = new AbortController();
  const { signal } = loading;
  const sequence = head;
  let page;
  try {
    page = await fetchPage(path, from, signal);
  } catch (error) {
    if (signal.aborted) return;
    loading = undefined;
    // Only an invalid query is not worth repeating while the chain stands still.
    searched = error.problem?.status === 400 ? sequence : undefined;
    showFailedLoad(path, error);
    return;
  }
  if (from && !canExtend(page)) {
    await load([]);
    return;
  }

  const newScope = { times: page.times, to: page.to };
  shown = from && !page.next ? prepended(page) : page;
  cursors = path;
  loading = undefined;
  retry = undefined;
  loadedAt = Date.now();
  // The index may lag behind the chain.
  const isBehind = shown.to < sequence && !(shown.to && (view.has("until") || path.length));
  searched = isBehind ? undefined : sequence;

  const ids = shown.entries.map(({ id }) => id).join();
  const isChanged = ids !== rendered;
  if (isChanged) showRows();
  rendered = ids;
  showFailure(undefined);
  showRemarks();
  if (!path.length && (isChanged || !from)) {
    scope = newScope;
    if (!from && page.lacking) showLacking(page.lacking, view);
    showCounts(view, scope);
  }
}

/** The filters of the rows that are shown, with their times fixed. */
export const currentFilters = () => pinnedFilters(view, scope);

export const currentView = () => view;

/** The fragment of the search that is shown. */
export const currentSearch = () => fragment(view);

/** Shows a view. If only its columns have changed, the rows stay unless `force` is set. */
export function search(next, { force = false } = {}) {
  const selection = (one) => `${clockOf(one)} ${orderOf(one)} ${filtersOf(one)}`;
  const isSame = !force && isChosen && selection(next) === selection(view);
  [view, isChosen] = [next, true];
  showForm(view);
  at("tabs").firstElementChild.href = currentSearch();
  if (isSame) {
    keepCounts(view);
    showRows();
    // The list of all members lacks a path with an index, and ends early for a large event.
    const isListed = (name) => shown.entries.some((one) => Object.hasOwn(one.columns ?? {}, name));
    if (!shown.entries.length || memberColumns(view).every(isListed)) return;
    rendered = undefined;
    return load(cursors);
  }
  [rendered, isReplaced] = [undefined, false];
  retry = undefined;
  at("extracted").hidden = true;
  clearResults();
  at("total").textContent = "Searching…";
  return load([]);
}

/** Replaces the results of the search that is shown. */
export const repeatSearch = () => (isChosen ? search(view, { force: true }) : searchNewestDays());

/** Shows a link's view, unless it is shown already. */
export function openSearch(next) {
  if (!isChosen || fragment(next) !== currentSearch()) search(next);
}

/** Shows the newest days that have entries. */
export async function searchNewestDays() {
  loading?.abort();
  loading = new AbortController();
  const { signal } = loading;
  const newest = new URLSearchParams({ order: "desc", limit: 1 });
  // The search that follows reports a failure.
  const page = await searchEntries(newest, signal).catch(() => undefined);
  if (signal.aborted) return;
  const newestMs = page?.entries[0]?.timeMs ?? Date.now();
  const firstDay = new Date(newestMs - (FIRST_DAYS - 1) * DAY_MS).toJSON().slice(0, 10);
  // The user may have begun to type.
  const next = isChosen ? new URLSearchParams() : typedView();
  const since = Date.now() - newestMs < DAY_MS ? `${FIRST_DAYS}d` : firstDay;
  if (clockOf(next) === "record" && !next.has("since")) next.set("since", since);
  search(next, { force: true });
}

/** Reloads the first page if the user follows it and the chain has grown. */
export function refreshEntries({ sequence, chainId }) {
  head = sequence;
  const previous = chain;
  chain = chainId ?? chain;
  if (previous && chain !== previous) {
    // A restored chain reuses sequences, so neither the rows nor their positions are valid.
    search(view, { force: true });
    isReplaced = true;
    return;
  }
  if (loading) return;
  if (retry) {
    load(retry);
    return;
  }

  // A fixed time starts with its year, or is Unix milliseconds.
  const isRelative = (name) => view.has(name) && !/^\d{4}/.test(view.get(name));
  const maySlide = shown.entries.length > 0 && ["since", "eventSince"].some(isRelative);
  const hasNews = searched !== sequence || (maySlide && Date.now() - loadedAt > SLIDE_MS);
  const isDue = rendered === undefined || (at("follow").checked && hasNews);
  if (!isDue || cursors.length) return;
  if (isChosen) load([], shown.to && shown.to + 1);
  else searchNewestDays();
}

at("filters").addEventListener("submit", (event) => {
  event.preventDefault();
  search(typedView(), { force: true });
  if (location.hash !== currentSearch()) history.pushState(null, "", currentSearch());
  at("details").hidden = true;
});
at("follow").addEventListener("change", ({ target }) => target.checked && load([]));
at("entries-newer").addEventListener("click", () => cursors.length && load(cursors.slice(0, -1)));
at("entries-older").addEventListener("click", () => shown.next && load([...cursors, shown.next]));
