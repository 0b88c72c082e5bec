/**
 * The standalone verifier's page. A result is shown only for the inputs that are in the form.
 *
 * @module
 */

/** @import { Audit } from "../src/audit.js" */

const PAGE_ROWS = 50;
const BARS = 125;
// So many senders fit a printed page.
const PRINTED = 5;

const at = (/** @type {string} */ id) => /** @type {HTMLElement} */ (document.getElementById(id));
const form = /** @type {HTMLFormElement} */ (at("inputs"));
const evidence = /** @type {HTMLFormElement} */ (at("evidence"));
const filter = /** @type {HTMLInputElement} */ (at("filter"));
const topic = /** @type {HTMLSelectElement} */ (at("topic"));
const source = URL.createObjectURL(new Blob([at("worker").innerText], { type: "text/javascript" }));
/** @type {Worker | undefined} */
let worker;
let [offset, download] = [0, ""];
/**
 * For each topic, its audit and the numbers of its entries by time.
 *
 * @type {{ audit: Audit, counts: Map<number, number> }[]}
 */
let topics = [];

/**
 * @param {string} tag
 * @param {string} textContent
 * @param {string} [className]
 */
function element(tag, textContent, className) {
  return Object.assign(document.createElement(tag), { textContent }, className && { className });
}

/** @param {Record<string, string | number>} attributes */
function rectangle(attributes) {
  const shape = document.createElementNS("http://www.w3.org/2000/svg", "rect");
  for (const [name, value] of Object.entries(attributes)) shape.setAttribute(name, `${value}`);
  return shape;
}

/**
 * @param {Audit} audit
 * @param {Map<number, number>} counts
 */
function drawTimeline({ startMs, endMs, witnessedMs, gaps, restores }, counts) {
  const isAnchored = witnessedMs > 0 || gaps.length > 0;
  const x = (/** @type {number} */ time) =>
    Math.min(Math.max((1000 * (time - startMs)) / (endMs - startMs), 0), 997);
  const sums = new Array(BARS).fill(0);
  for (const [time, count] of counts) sums[Math.floor((x(time) * BARS) / 1000)] += count;
  const bars = sums.map((sum, nth) => {
    const height = sum && Math.max(2, (64 * sum) / Math.max(...sums));
    const left = (nth * 1000) / BARS;
    return rectangle({ class: "entries", x: left, y: 66 - height, width: 6, height });
  });
  const spans = [
    { kind: isAnchored ? "witnessed" : "unanchored", fromMs: startMs, toMs: endMs },
    ...gaps.toReversed(),
    ...restores.map((restore) => ({ ...restore, kind: "lost" })),
  ];
  const band = spans.map(({ kind, fromMs, toMs }) =>
    rectangle({ class: kind, x: x(fromMs), y: 70, width: x(toMs) - x(fromMs) + 3, height: 18 }),
  );
  document.querySelector("svg")?.replaceChildren(...bars, ...band);
  const kinds = new Set(["entries", ...spans.map((span) => span.kind)]);
  at("legend").replaceChildren(...Array.from(kinds, (kind) => element("span", kind, kind)));
  at("start").textContent = new Date(startMs).toJSON();
  at("end").textContent = new Date(endMs).toJSON();
}

/**
 * The first line of the report is the large text.
 *
 * @param {{ report: string, tone: "good" | "qualified" | "bad", audits?: typeof topics,
 *   hasEvidence?: boolean }} result
 */
function showResult(result) {
  const { report, audits = [], hasEvidence = false } = result;
  const [headline = "", sentence = "", ...lines] = report.split("\n").filter(Boolean);
  let senders = 0;
  const items = lines.map((line) => {
    const [, kind] = /^(missing|unproved|lost|late|unwitnessed|hidden|sender)\b/.exec(line) ?? [];
    const tone = line.startsWith("warning") ? "qualified" : kind === "sender" ? undefined : kind;
    const item = element("li", line, tone);
    if (/^(period|observed|proved|not proved|next): /.test(line)) item.classList.add("conclusion");
    if (line === "technical details:") item.classList.add("heading");
    senders = kind === "sender" ? senders + 1 : 0;
    if (senders > PRINTED) item.classList.add("excess");
    return item;
  });
  const omitted = items.filter((item) => item.matches(".excess")).length;
  at("result").className = result.tone;
  at("verdict").textContent = headline;
  at("sentence").textContent = sentence;
  at("report").replaceChildren(...items);
  at("omitted").textContent = omitted ? `${omitted} more senders are not printed.` : "";
  [evidence.hidden, at("print").hidden] = [!hasEvidence, hasEvidence];
  at("saved").textContent = "";
  topics = audits;
  topic.replaceChildren(...topics.map(({ audit }) => element("option", audit.extract.topic)));
  at("topics").hidden = topics.length < 2;
  at("timeline").hidden = at("entries").hidden = topics.length === 0;
  [at("result").hidden, at("progress").hidden] = [false, true];
  at("result").scrollIntoView();
  showTopic();
}

function showTopic() {
  const chosen = topics[topic.selectedIndex];
  if (!chosen) return;
  drawTimeline(chosen.audit, chosen.counts);
  list(0);
}

/** The topic and the filter that select the rows. */
function selection() {
  return { topic: topics[topic.selectedIndex]?.audit.extract.topic, filter: filter.value };
}

/** @param {{ rows: string[][], hasMore: boolean }} page */
function showRows({ rows, hasMore }) {
  at("rows").replaceChildren();
  for (const cells of rows) {
    at("rows").appendChild(element("tr", "")).append(...cells.map((cell) => element("td", cell)));
  }
  at("previous").toggleAttribute("disabled", offset === 0);
  at("next").toggleAttribute("disabled", !hasMore);
  const range = `Rows ${offset + 1} to ${offset + rows.length}`;
  at("status").textContent = rows.length > 0 ? range : "No entry matches.";
}

/**
 * @param {Blob} file
 * @param {string} name
 */
function offer(file, name) {
  URL.revokeObjectURL(download);
  download = URL.createObjectURL(file);
  Object.assign(element("a", ""), { href: download, download: name }).click();
}

/** @param {Blob} file */
function offerEvidence(file) {
  offer(file, "evidence.zip");
  at("saved").textContent = "Unpack evidence.zip, and print its report.html.";
}

/** @param {{ csv: Blob, status: string }} saved */
function offerCsv({ csv, status }) {
  offer(csv, "entries.csv");
  at("status").textContent = status;
}

/** @param {number} from */
function list(from) {
  offset = Math.max(from, 0);
  at("status").textContent = "Searching…";
  worker?.postMessage({ list: { ...selection(), offset, limit: PAGE_ROWS } });
}

function discardResult() {
  worker?.terminate();
  filter.value = "";
  for (const id of ["result", "entries", "progress"]) at(id).hidden = true;
  at("rows").replaceChildren();
}

form.addEventListener("input", discardResult);
form.addEventListener("reset", discardResult);
form.addEventListener("submit", (event) => {
  event.preventDefault();
  discardResult();
  const inputs = [...form.querySelectorAll("input")];
  const files = Object.fromEntries(inputs.map((input) => [input.name, [...(input.files ?? [])]]));
  const names = Object.values(files).flatMap((chosen) => chosen.map((file) => file.name));
  at("checked").textContent = `Checked at ${new Date().toJSON()}: ${names.join(", ")}`;
  at("progress").removeAttribute("value");
  at("progress").hidden = false;
  worker = new Worker(source);
  worker.onerror = ({ message }) => showResult({ tone: "bad", report: `Not verified\n${message}` });
  worker.onmessage = ({ data }) => {
    if ("progress" in data) at("progress").setAttribute("value", data.progress);
    else if ("report" in data) showResult(data);
    else if (data.rows) showRows(data);
    else if (data.csv) offerCsv(data);
    else if (data.evidence) offerEvidence(data.evidence);
  };
  const maxDelayMs = Math.round(form.delay.valueAsNumber * 60_000);
  // A file's path starts with the name of the chosen directory.
  const pathOf = (/** @type {File} */ file) => file.webkitRelativePath.replace(/^.*?\//, "");
  const paths = files.directory?.map((file) => [pathOf(file), file]);
  const [directory, pin] = [Object.fromEntries(paths ?? []), form.pin.value.trim() || undefined];
  const typed = { topic: form.topic.value, since: form.since.value, until: form.until.value };
  worker.postMessage({ check: { files, directory, maxDelayMs, pin, typed } });
});
evidence.addEventListener("input", () => {
  const { size, seed } = evidence;
  size.required = seed.required = Boolean(size.value || seed.value);
});
evidence.addEventListener("submit", (event) => {
  event.preventDefault();
  const [size, seed] = [evidence.size.valueAsNumber, evidence.seed.value];
  const eventsOnly = evidence.eventsOnly.checked;
  const assets = JSON.parse(at("assets").innerText);
  at("saved").textContent = "Saving…";
  worker?.postMessage({ evidence: { assets, sample: size ? { size, seed, eventsOnly } : null } });
});
topic.addEventListener("change", showTopic);
filter.addEventListener("input", () => list(0));
at("previous").addEventListener("click", () => list(offset - PAGE_ROWS));
at("next").addEventListener("click", () => list(offset + PAGE_ROWS));
at("print").addEventListener("click", () => print());
for (const id of ["csv-excel", "csv-exact"]) {
  at(id).addEventListener("click", () => {
    at("status").textContent = "Saving…";
    worker?.postMessage({ save: { ...selection(), isExact: id === "csv-exact" } });
  });
}
