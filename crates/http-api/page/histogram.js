/**
 * Entries over time. The server counts them by topic, sender and period. With other filters, the
 * histogram is that of the rows on the page, and says so. With a filter on the event time, it is by
 * that time.
 *
 * @module
 */

import { fetchSources } from "./ledger.js";
import { fragment } from "./query.js";
import { at, count, element, utc } from "./text.js";

const BARS = 120;
const LEAST_BARS = 40;
const DAY = 86_400;
const STEPS = [1, 5, 15, 60, 300, 900, 3_600, 10_800, 43_200, DAY];
const COUNTED = ["topic", "sender", "since", "until", "eventSince", "eventUntil"];
/** Counting reads the whole period, so a page that follows the chain does it less often. */
const LIVE_MS = 10_000;

let newest = 0;
let [timer, drawn] = [undefined, 0];

function intervalOf(times) {
  const least = (Math.max(...times) - Math.min(...times)) / BARS / 1_000;
  return 1_000 * (STEPS.find((step) => step >= least) ?? Math.ceil(least / DAY) * DAY);
}

/** The counts of the whole period, if the server has them. */
async function counted(filters) {
  if ([...filters.keys()].some((name) => !COUNTED.includes(name))) return undefined;
  const { sources, to } = await fetchSources(filters);
  const interval = intervalOf(sources.flatMap(({ firstMs, lastMs }) => [firstMs, lastMs]));
  const query = new URLSearchParams([...filters, ["interval", interval], ["to", to]]);
  const { histogram, truncated } = await fetchSources(query);
  return truncated || !histogram.length ? undefined : { histogram, interval, scope: "" };
}

export function showHistogram(filters, rows, { isLive }) {
  clearTimeout(timer);
  timer = setTimeout(draw, isLive ? drawn + LIVE_MS - Date.now() : 0, filters, rows);
}

async function draw(filters, rows) {
  drawn = Date.now();
  const [mine, figure] = [++newest, at("histogram")];
  figure.hidden = !rows.length;
  if (!rows.length) return;
  const byEvent = filters.has("eventSince") || filters.has("eventUntil");
  const times = rows.map((row) => (byEvent ? row.eventTimeMs : row.timeMs) ?? row.timeMs);
  const { histogram, interval, scope } = (await counted(filters).catch(() => undefined)) ?? {
    histogram: times.sort((one, other) => one - other).map((timeMs) => ({ timeMs, entries: 1 })),
    interval: intervalOf(times),
    scope: " on this page",
  };
  if (mine !== newest) return;
  const slot = ({ timeMs }) => Math.floor(timeMs / interval);
  const end = slot(histogram.at(-1)) + 1;
  const first = Math.min(slot(histogram[0]), end - LEAST_BARS);
  const counts = Array(end - first).fill(0);
  for (const bucket of histogram) counts[slot(bucket) - first] += bucket.entries;
  const start = (nth) => utc((first + nth) * interval).slice(0, 19);
  const [since, until] = byEvent ? ["eventSince", "eventUntil"] : ["since", "until"];
  const bars = counts.map((number, nth) => {
    const href = fragment(filters, { [since]: start(nth), [until]: start(nth + 1) });
    const bar = element("a", "", { href, tabIndex: -1, title: `${start(nth)}: ${number}` });
    bar.style.setProperty("--height", `${number && 4 + (96 * number) / Math.max(...counts)}%`);
    return bar;
  });
  const total = count(counts.reduce((sum, number) => sum + number), "event") + scope;
  const labels = [start(0), total, start(counts.length)].map((text) => element("span", text));
  const isImported = rows.some((row) => row.timeMs - row.eventTimeMs > DAY * 1_000);
  const href = fragment(filters, { eventSince: 0 });
  if (byEvent) labels[1].append(" by event time");
  else if (isImported) labels[1].append(" · ", element("a", "chart by event time", { href }));
  figure.firstElementChild.replaceChildren(...bars);
  figure.lastElementChild.replaceChildren(...labels);
}
