/**
 * The search for entries, newest or oldest first. Its first page can follow the chain.
 *
 * @module
 */

import { clearCounts, keepCounts, showCounts, showLacking } from "./totals.js";
import { memberColumns } from "./fields.js";
import { showFailure, showForm, typedView } from "./form.js";
import { searchEntries } from "./ledger.js";
import { clockOf, filtersOf, fragment, orderOf, periodOf } from "./query.js";
import { showFields } from "./sidebar.js";
import { showTable } from "./table.js";
import { at, showMessage } from "./text.js";

const PAGE_SIZE = 50;
/** A scan returns short pages. One action of the user fetches at most so many. */
const MAX_REQUESTS = 50;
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
function periodText() {
  const texts = ["record", "event"].map((clock) => {
    const [since, until] = periodOf(clock).map((name) => view.get(name));
    const start = /^\d+[smhdw]$/.test(since) ? `in the last ${since}` : since && `since ${since}`;
    const text = [start, until && `before ${until}`].filter(Boolean).join(" and ");
    return text && ` ${text}${clock === "event" ? " by event time" : ""}`;
  });
  return texts.filter(Boolean).join(", and");
}

/** With `from`, only that record and later ones are searched, and put before the rows shown. */
async function load(path, from) {
  loading?.abort();
  loading = new AbortController();
  const [{ signal }, sequence, filters] = [loading, head, filtersOf(view)];
  const query = new URLSearchParams([...filters, ["order", orderOf(view)]]);
  for (const name of ["*", ...memberColumns(view)]) query.append("column", name);
  if (from) query.set("from", from);
  const [isTimeline, isAscending] = [clockOf(view) === "event", orderOf(view) === "asc"];
  if (isTimeline && !from) query.set("sort", "eventTime");
  let page = { entries: [], next: path.at(-1) };
  let failure;
  try {
    for (let sent = 0; sent < MAX_REQUESTS && !signal.aborted; sent += 1) {
      if (page.next) query.set("cursor", page.next);
      if (sent) showMessage("entries-note", "Searching…");
      query.set("limit", PAGE_SIZE - page.entries.length);
      const more = await searchEntries(query, signal);
      page = { ...more, ...page, next: more.next, entries: page.entries.concat(more.entries) };
      page.complete &&= more.complete;
      if (page.entries.length >= PAGE_SIZE || !page.next) break;
      // A rare match is shown at once, while the search goes on in further records.
      if (more.entries.length && !from && !signal.aborted) {
        [cursors, shown, rendered] = [path, page, undefined];
        showRows();
      }
    }
    // Only in the order of the newest record does a new entry belong before the others.
    const hasNews = from && (page.entries.length || page.next);
    if (hasNews && (isTimeline || isAscending) && !signal.aborted) {
      return await load([]);
    }
    if (from && !page.next) page = prepended(page);
  } catch (error) {
    [page, failure] = [{ entries: [] }, error];
  }
  if (signal.aborted) return;
  [cursors, shown, loading] = [path, page, undefined];
  // The index may lag behind the chain. Only an invalid query is not worth repeating.
  const isBehind = failure ? failure.problem?.status !== 400 : page.to < sequence;
  searched = isBehind && !(page.to && filters.has("until")) ? undefined : sequence;
  const ids = page.entries.map(({ id }) => id).join();
  const isChanged = ids !== rendered;
  if (isChanged) showRows();
  rendered = ids;
  const [back, onward] = isAscending ? ["Older", "Newer"] : ["Newer", "Older"];
  [at("entries-newer").textContent, at("entries-older").textContent] = [back, onward];
  const further = path.length ? `${onward.toLowerCase()} ` : "";
  const isEmpty = !failure && !ids && !page.next;
  const ends = [...periodOf("record"), ...periodOf("event")].map((name) => [name, ""]);
  at("all-time").href = fragment(view, Object.fromEntries(ends));
  at("all-time").hidden = !isEmpty || !periodText();
  const notes = [
    isEmpty && `No ${further}entries match${periodText()}.`,
    page.next &&
      page.entries.length < PAGE_SIZE &&
      `The search paused here; ${onward} continues it.`,
    page.unevaluated && `Events possibly left out as too costly to evaluate: ${page.unevaluated}.`,
    page.entries.some((entry) => entry.unevaluated) &&
      "Some rows have no fields, because a source profile exceeded its budget on them.",
    page.complete === false &&
      !page.adviceCodes?.includes("records_expired") &&
      "This server lacks some records of this period.",
  ];
  showMessage("entries-note", notes.filter(Boolean).join(" "));
  // The totals have the same remark, with the number for the whole period.
  const advice = String(page.adviceCodes) !== "missing_event_time" && page.advice;
  const replaced =
    isReplaced && "the server has another chain now, as after a restore, so the list was reloaded";
  const notices = [replaced, page.warning, advice].filter(Boolean);
  showMessage("entries-warning", notices.map((text) => `Note: ${text}.`).join(" "));
  // The page asks for a token itself.
  showFailure(failure?.problem?.status === 401 ? undefined : failure);
  if (failure) clearCounts(view);
  else if (!path.length && (isChanged || !from)) {
    if (!from && page.lacking) showLacking(page.lacking, view);
    showCounts(view, page.to);
  }
  at("entries-newer").ariaDisabled = !path.length;
  at("entries-older").ariaDisabled = !page.next;
}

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
  [at("extracted").hidden, at("all-time").hidden] = [true, true];
  clearCounts(view);
  at("total").textContent = "Searching…";
  return load([]);
}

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
  const isDue = rendered === undefined || (at("follow").checked && searched !== sequence);
  if (!isDue || loading || cursors.length) return;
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
