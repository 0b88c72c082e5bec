/**
 * The page at `/`: the status of the chain as it grows, and the routes to the other views.
 *
 * The rule: the page shows what this server tells, and says so when the server falls silent. Only a
 * receipt is proven.
 *
 * @module
 */

import { Refused } from "./client.js";
import "./downloads.js";
import { openSearch, refreshEntries, repeatSearch, searchNewestDays } from "./entries.js";
import { ledger } from "./ledger.js";
import { acceptDocuments } from "./notarize.js";
import { acceptFiles } from "./offline.js";
import { openPayload, openRecord } from "./payload.js";
import { addRecord, clearRecords, setRange, showRecords } from "./records.js";
import { openAlert, refreshReview } from "./review.js";
import { Score } from "./score.js";
import { restart, startSession, usePasted } from "./session.js";
import { refreshSources } from "./sources.js";
import { noteStatus, offerStaleReads } from "./stale.js";
import { at, element, escaped } from "./text.js";

const LOOK_MS = 1_000;
const SILENT_MS = 4_000;
/** Records that the page begins with, and the most by which it may lag before it skips some. */
const BEGIN = 80;
const LAG = 400;
const MEASURED_MS = 10_000;

const score = new Score(at("score"));
const latencies = [];
let heard = 0;
let newest = 0;
/** The arrival and load of each record since the page began to follow, for ten seconds. */
let lately = [];
let since = Date.now();
let before;
/** Whether the token may read, but was refused for a write. */
let needsToken = false;
/** Whether the server has accepted the credential of this page, so that it may show results. */
let wasAccepted = false;
/** Whether the server was down or behind at the last look, so that a view may show an error. */
let isInterrupted = false;

const pause = (ms) => new Promise((resolve) => setTimeout(resolve, ms));
const visible = () =>
  new Promise((resolve) => {
    if (!document.hidden) resolve();
    else document.addEventListener("visibilitychange", resolve, { once: true });
  });

function say(mood, text) {
  const state = at("state");
  if (state.textContent !== text) state.textContent = text;
  state.dataset.mood = mood;
}

function complain(error) {
  if (!(error instanceof Refused)) return say("bad", "This server does not respond");
  heard = Date.now();
  return say("bad", error.problem.detail);
}

/** Asks for a token, or stops asking. A token that may only submit gives way to another one. */
function setRefused(isRefused) {
  if (isRefused && wasAccepted) restart();
  wasAccepted = !isRefused;
  at("token").hidden = !isRefused && !needsToken;
  at("token").parentNode.classList.toggle("refused", isRefused);
}

/** Repeats the requests of the open view and details. The search repeats its own. */
function refreshViews() {
  if (!at("details").hidden) {
    const key = at("details").dataset.key;
    if (key) openDetails(key);
  }
  if (!at("view-review").hidden) open();
  refreshSources({ force: true });
}

/** Replaces all results, when stale reads begin or end. */
function refreshAll() {
  repeatSearch();
  refreshViews();
}

/** The members, with what this server knows of each. A gateway knows only which ones it follows. */
function members(status) {
  const peers = new Map(status.peers.map((peer) => [peer.name, peer]));
  const names = status.members.length ? status.members : status.peers;
  return names.map(({ name, banned, reputation }) => {
    const peer = peers.get(name);
    const isHere = !peer || (peer.connected && (peer.lastSeenMs ?? 0) < SILENT_MS);
    let note = "";
    if (banned) note = "banned";
    else if (!isHere) note = "unreachable";
    else if (reputation < 10) note = `reputation ${reputation}`;
    else if (name === status.leader) note = "leader";
    return { name, note, mood: banned || !isHere ? "bad" : "good" };
  });
}

function showMembers(status) {
  const items = members(status).map(({ name, note, mood }) => {
    const item = element("li", escaped(name));
    item.dataset.mood = mood;
    if (note) item.append(element("small", note));
    return item;
  });
  at("members").replaceChildren(...items);
  score.rows = items.length;
}

/** The percentile as it was in the last two minutes. */
function showLatency(ms) {
  at("finality").textContent =
    ms === undefined || ms === null ? "–" : `${ms < 10 ? ms.toFixed(1) : Math.round(ms)} ms`;
  latencies.push(ms ?? 0);
  if (latencies.length > 120) latencies.shift();
  const most = Math.max(...latencies) * 1.1 || 1;
  const points = latencies.map((value, nth) => {
    const x = 120 - (latencies.length - 1 - nth);
    return `${x},${(28 * (1 - value / most)).toFixed(1)}`;
  });
  const line = `M${points.join("L")}`;
  const [area, curve] = at("latency").children;
  curve.setAttribute("d", line);
  area.setAttribute("d", `${line}L120,28L${121 - latencies.length},28Z`);
}

function showStatus(status) {
  newest = status.sequence;
  at("server").textContent = status.name;
  document.title = `${status.name} · CretoAI ledger`;
  at("chain").textContent = status.chainId ? `Chain ${status.chainId}` : "";
  at("sequence").textContent = status.sequence.toLocaleString("en");
  const { required, members: all } = status.quorum ?? {};
  at("quorum").textContent = all ? `${required} of ${all}` : "–";
  if (!status.ready) say("waits", status.waitingFor);
  else if (status.storageLow) say("waits", "Too little disk space for writes");
  else say("good", "Ready");
  showMembers(status);
  setRange(status);
  refreshEntries(status);
  refreshSources();
  showLatency(status.finalityP99Ms);
}

function showRates() {
  const now = Date.now();
  lately = lately.filter((record) => now - record.at < MEASURED_MS);
  const span = Math.min(MEASURED_MS, Math.max(LOOK_MS, now - since));
  const rate = (count) => ((count * 1_000) / span).toFixed(1);
  at("pace").textContent = rate(lately.length);
  at("load").textContent = rate(lately.reduce((sum, record) => sum + record.payloads, 0));
}

function take(record, head) {
  // A record of another epoch may have other lanes.
  const isNext = before?.epoch === record.epoch && before.sequence + 1 === record.sequence;
  const heights = isNext ? before.lanes : record.lanes;
  const taken = record.lanes.map((height, lane) => height - (heights[lane] ?? height));
  if (before) score.add(taken, record.payloads.length);
  before = record;
  if (record.sequence > head) lately.push({ at: Date.now(), payloads: record.payloads.length });
  addRecord(record);
}

async function look() {
  for (;;) {
    await visible();
    try {
      const status = await ledger.status();
      setRefused(false);
      heard = Date.now();
      showStatus(status);
      if (noteStatus(status)) refreshAll();
      else if (isInterrupted && !status.catchingUp) refreshViews();
      isInterrupted = Boolean(status.catchingUp);
    } catch (error) {
      isInterrupted = true;
      if ([401, 403].includes(error.problem?.status)) setRefused(true);
      complain(error);
    }
    showRates();
    showRecords();
    await pause(LOOK_MS);
  }
}

/** Follows the records while somebody looks. Behind a fast chain, the page goes on at its head. */
async function follow() {
  for (;;) {
    await visible();
    try {
      const { sequence, first } = await ledger.status();
      [before, lately, since] = [undefined, [], Date.now()];
      score.clear();
      clearRecords();
      const from = Math.max(first, sequence - BEGIN, 1);
      // After a restore, the stream resumes before the records that are shown.
      for await (const record of ledger.stream({ from, onWarning: clearRecords })) {
        take(record, sequence);
        if (document.hidden || newest - record.sequence > LAG) break;
      }
    } catch (error) {
      // The status tells of a server that is behind.
      if (error.problem?.code !== "not_current") complain(error);
    }
    await pause(LOOK_MS);
  }
}

/** The element that had the focus before the details opened. */
let opener;

function showView(name) {
  for (const tab of at("tabs").children) {
    tab.ariaCurrent = tab.dataset.view === name ? "page" : null;
    at(`view-${tab.dataset.view}`).hidden = !tab.ariaCurrent;
  }
  at("details").hidden = true;
  if (name === "sources") refreshSources({ force: true });
}

function openDetails(key) {
  const [, sequence] = /^record\/(\d+)$/.exec(key) ?? [];
  at("details").dataset.key = key;
  if (sequence) openRecord(sequence);
  else openPayload(key);
}

function showDetails(key) {
  if (!at("details").contains(document.activeElement)) opener = document.activeElement;
  openDetails(key);
  if (!at("search").contains(document.activeElement)) at("payload-title").focus();
}

function closeDetails() {
  if (at("details").hidden) return;
  at("details").hidden = true;
  history.pushState(null, "", at("tabs").querySelector("[aria-current]").hash);
  opener?.focus();
}

/**
 * Opens what the fragment names: a view, `#ID`, `#record/SEQUENCE`, `#search?FILTERS`, or the link
 * of an alert, `#review?name=QUERY`.
 */
function open() {
  const route = location.hash.slice(1);
  if (!route) {
    showView("entries");
    return searchNewestDays();
  }
  if (route === "review") refreshReview();
  if (at(`view-${route}`)) return showView(route);
  if (route.startsWith("review?")) {
    showView("review");
    return openAlert(new URLSearchParams(route.slice("review?".length)));
  }
  if (!route.startsWith("search?")) return showDetails(route);
  const query = new URLSearchParams(route.slice("search?".length));
  const entry = query.get("entry");
  query.delete("entry");
  showView("entries");
  openSearch(query);
  return entry && showDetails(entry);
}

at("search").addEventListener("submit", (event) => {
  event.preventDefault();
  const key = at("id").value.trim().toLowerCase();
  const route = /^\d[\d,]{0,24}$/.test(key) ? `record/${key.replaceAll(",", "")}` : key;
  if (location.hash === `#${route}`) open();
  else location.hash = route;
});
// A link to the current fragment fires no `hashchange`, although the other view may have moved on.
addEventListener("click", ({ target }) => {
  if (location.hash && target.closest("a")?.href === location.href) open();
});
at("close").addEventListener("click", closeDetails);
addEventListener("keydown", ({ key }) => key === "Escape" && closeDetails());
addEventListener("drop", ({ dataTransfer }) => {
  if (dataTransfer.files.length) location.hash = "files";
});
acceptFiles(() => ledger.genesis());
acceptDocuments(() => {
  [needsToken, at("token").hidden] = [true, false];
  at("token-text").focus();
});
at("token").addEventListener("submit", (event) => {
  event.preventDefault();
  usePasted(at("token-text").value.trim());
});
offerStaleReads(refreshAll);
addEventListener("hashchange", open);
setInterval(() => {
  if (heard && !document.hidden && Date.now() - heard > SILENT_MS) {
    say("bad", `No response from this server for ${Math.round((Date.now() - heard) / 1_000)} s`);
  }
}, LOOK_MS);
await startSession();
look();
follow();
open();
