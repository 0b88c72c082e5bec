/**
 * The page at `/`: members, lanes and records as they grow.
 *
 * The rule: the page shows what this server tells, and says so when the server falls silent. Only a
 * receipt is proven.
 *
 * @module
 */

import { Client, Refused } from "./client.js";
import { acceptFiles } from "./offline.js";
import { choose, show } from "./payload.js";
import { Score } from "./score.js";

const at = (id) => document.getElementById(id);
const LOOK_MS = 1_000;
const SILENT_MS = 4_000;
/** Records that the page begins with, and the most by which it may lag before it skips some. */
const BEGIN = 80;
const LAG = 400;
const SHOWN = 12;
const MEASURED_MS = 10_000;

/** The directory of the page, which a reverse proxy may have put under a prefix. */
const server = new URL(".", location.origin + location.pathname).href;
const score = new Score(at("score"));
const latencies = [];
let ledger = new Client(server, { token: sessionStorage.token });
let heard = 0;
let newest = 0;
/** The newest records with payloads. */
let shown = [];
/** The arrival and load of each record since the page began to follow, for ten seconds. */
let lately = [];
let since = Date.now();
let before;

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
  // A token that may only submit gives way to another one.
  at("token").hidden = !(error instanceof Refused && [401, 403].includes(error.problem.status));
  say("bad", error instanceof Refused ? error.problem.detail : "This server does not respond");
}

function element(name, text, fields = {}) {
  return Object.assign(document.createElement(name), { textContent: text, ...fields });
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
    else if (!isHere) note = "silent";
    else if (reputation < 10) note = `reputation ${reputation}`;
    else if (name === status.leader) note = "leads";
    return { name, note, mood: banned || !isHere ? "bad" : "good" };
  });
}

function showMembers(status) {
  const items = members(status).map(({ name, note, mood }) => {
    const item = element("li", name);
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
  say(status.ready ? "good" : "waits", status.ready ? "Ready" : status.waitingFor);
  showMembers(status);
  showLatency(status.finalityP99Ms);
}

function showRecords() {
  const now = Date.now();
  lately = lately.filter((record) => now - record.at < MEASURED_MS);
  const span = Math.min(MEASURED_MS, Math.max(LOOK_MS, now - since));
  const rate = (count) => ((count * 1_000) / span).toFixed(1);
  at("pace").textContent = rate(lately.length);
  at("load").textContent = rate(lately.reduce((sum, record) => sum + record.payloads, 0));
  at("no-records").hidden = shown.length > 0;
  const items = shown.map((record) => {
    const item = element("li", "");
    const dateTime = new Date(record.timeMs).toISOString();
    const time = element("time", `${dateTime.slice(11, -1)} UTC`, { dateTime, title: dateTime });
    const ids = element("span", "", { className: "ids" });
    const links = record.payloads.slice(0, 2).map(({ id }) =>
      element("a", `${id.slice(0, 10)}…`, { href: `#${id}`, title: id }),
    );
    ids.append(...links);
    const more = record.payloads.length - links.length;
    if (more > 0) ids.append(element("small", `and ${more} more`));
    item.append(element("b", record.sequence.toLocaleString("en")), time, ids);
    return item;
  });
  const focused = document.activeElement?.hash;
  at("records").replaceChildren(...items);
  if (focused) at("records").querySelector(`a[href="${focused}"]`)?.focus();
}

function take(record, head) {
  // A record of another epoch may have other lanes.
  const isNext = before?.epoch === record.epoch && before.sequence + 1 === record.sequence;
  const heights = isNext ? before.lanes : record.lanes;
  const taken = record.lanes.map((height, lane) => height - (heights[lane] ?? height));
  if (before) score.add(taken, record.payloads.length);
  before = record;
  if (record.sequence > head) lately.push({ at: Date.now(), payloads: record.payloads.length });
  if (record.payloads.length) shown = [record, ...shown].slice(0, SHOWN);
}

async function look() {
  for (;;) {
    await visible();
    try {
      showStatus(await ledger.status());
      at("token").hidden = true;
      heard = Date.now();
    } catch (error) {
      complain(error);
    }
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
      for await (const record of ledger.stream({ from: Math.max(first, sequence - BEGIN, 1) })) {
        take(record, sequence);
        if (document.hidden || newest - record.sequence > LAG) break;
      }
    } catch (error) {
      complain(error);
    }
    await pause(LOOK_MS);
  }
}

function open() {
  const id = location.hash.slice(1);
  if (!id) return;
  at("search").scrollIntoView({ block: "nearest" });
  show(ledger, id);
}

at("search").addEventListener("submit", (event) => {
  event.preventDefault();
  const id = at("id").value.trim().toLowerCase();
  if (location.hash === `#${id}`) open();
  else location.hash = id;
});
acceptFiles(() => ledger.genesis());
at("genesis").addEventListener("change", (event) => choose(ledger, event.target.files[0]));
at("token").addEventListener("submit", (event) => {
  event.preventDefault();
  sessionStorage.token = at("token-text").value.trim();
  ledger = new Client(server, { token: sessionStorage.token });
});
addEventListener("hashchange", open);
setInterval(() => {
  if (heard && !document.hidden && Date.now() - heard > SILENT_MS) {
    say("bad", `This server has been silent for ${Math.round((Date.now() - heard) / 1_000)} s`);
  }
}, LOOK_MS);
look();
follow();
open();
