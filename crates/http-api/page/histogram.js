/**
 * Matches over time. Dragging across bars, or a click on one, narrows the period to them.
 *
 * @module
 */

import { clockOf, fragment, isLocal, periodOf } from "./query.js";
import { at, count, element, wallClock } from "./text.js";

export const BARS = 120;
const LEAST_BARS = 40;
const DAY = 86_400;
/** Seconds. Each divides the next, so that counts can be added up for a longer interval. */
const STEPS = [1, 5, 15, 60, 300, 900, 3_600, 10_800, 43_200, DAY];

const figure = at("histogram");
const [plot, caption] = figure.children;
/** The function that returns the fragment for a range of the bars shown. */
let zoom;
let drag;
let pending;

/** The shortest interval that divides a span into at most so many parts, in milliseconds. */
export function intervalFor(spanMs, parts) {
  const least = spanMs / parts / 1_000;
  const days = () => DAY * 2 ** Math.ceil(Math.log2(least / DAY));
  return 1_000 * (STEPS.find((step) => step >= least) ?? days());
}

/** The time from the start of the first bucket to the end of the last. */
export const spanOf = ({ histogram, interval }) =>
  histogram.length ? histogram.at(-1).startMs - histogram[0].startMs + interval : 0;

const timeText = (ms, local) => wallClock(ms, local).replace(/\.000$/, "");

function duration(ms) {
  const units = Object.entries({ day: DAY, hour: 3_600, minute: 60, second: 1 });
  const [unit, seconds] = units.find(([, length]) => ms % (length * 1_000) === 0);
  return count(ms / seconds / 1_000, unit);
}

/** Draws the counts of a view. Without counts, it hides the figure. */
export function showHistogram(view, counts) {
  // The bars stay in place under the pointer.
  pending = drag && [view, counts];
  if (drag) return;
  figure.hidden = !counts?.histogram.length;
  if (figure.hidden) return;
  const interval = Math.max(counts.interval, intervalFor(spanOf(counts), BARS));
  const slot = ({ startMs }) => Math.floor(startMs / interval);
  const end = slot(counts.histogram.at(-1)) + 1;
  const first = Math.max(0, Math.min(slot(counts.histogram[0]), end - LEAST_BARS));
  const heights = Array(end - first).fill(0);
  for (const bucket of counts.histogram) heights[slot(bucket) - first] += bucket.count;
  const start = (nth) => (first + nth) * interval;
  const [since, until] = periodOf(clockOf(view));
  // A bar at the edge of the period counts only its part within it.
  const [earliest, latest] = [+(counts.times[since] ?? 0), +(counts.times[until] ?? Infinity)];
  zoom = (from, to) => {
    const period = [Math.max(start(from), earliest), Math.min(start(to + 1), latest)];
    if (period[0] >= period[1]) return undefined;
    return fragment(view, { [since]: timeText(period[0]), [until]: timeText(period[1]) });
  };
  const most = Math.max(...heights);
  const label = (nth) => timeText(start(nth), isLocal(view));
  plot.dataset.most = most.toLocaleString("en");
  const bars = heights.map((height, nth) => {
    const title = `${label(nth)}: ${count(height, "event")}`;
    const bar = element("span", "", { title });
    bar.style.setProperty("--height", `${height && 4 + (96 * height) / most}%`);
    return bar;
  });
  const scale = `By ${clockOf(view)} time, ${duration(interval)} a bar. Drag to zoom.`;
  const labels = [label(0), scale, label(heights.length)];
  plot.replaceChildren(...bars);
  caption.replaceChildren(...labels.map((text) => element("span", text)));
}

/** Marks and returns the first and last bar between the start of the drag and the pointer. */
function select({ clientX }) {
  const [{ left, width }, bars] = [plot.getBoundingClientRect(), [...plot.children]];
  const under = Math.floor(((clientX - left) / width) * bars.length);
  const here = Math.max(0, Math.min(bars.length - 1, under));
  drag.from ??= here;
  const [from, to] = [Math.min(drag.from, here), Math.max(drag.from, here)];
  bars.forEach((bar, nth) => bar.classList.toggle("selected", from <= nth && nth <= to));
  return [from, to];
}

function endDrag() {
  drag = undefined;
  for (const bar of plot.children) bar.classList.remove("selected");
  if (pending) showHistogram(...pending);
}

plot.addEventListener("pointerdown", (event) => {
  if (event.button !== 0) return;
  plot.setPointerCapture(event.pointerId);
  drag = {};
  select(event);
});
plot.addEventListener("pointermove", (event) => drag && select(event));
plot.addEventListener("pointerup", (event) => {
  const target = drag && zoom(...select(event));
  endDrag();
  if (target) location.hash = target;
});
plot.addEventListener("pointercancel", endDrag);
addEventListener("keydown", ({ key }) => key === "Escape" && endDrag());
