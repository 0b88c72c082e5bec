/**
 * Saves the matches of a search as CSV or JSON Lines, its counts as CSV, or its topic as an extract
 * or a bundle.
 *
 * @module
 */

import { typedView } from "./form.js";
import { fetchCounts, fetchExport, ledger } from "./ledger.js";
import { clockOf, filtersOf, isKql, orderOf, timeFieldOf } from "./query.js";
import { at, count, escaped, save, showResult } from "./text.js";
import { currentCounts } from "./totals.js";

const ONLY_A_TOPIC = /^(creto\.)?topic:(?:"([^"\\]+)"|([\w.-]+))$/;

/** The topic, if the query names one and nothing else. */
function onlyTopic(filters) {
  const [, prefix, quoted, bare] = ONLY_A_TOPIC.exec(filters.get("q") ?? "") ?? [];
  return Boolean(prefix) === isKql(filters) ? (quoted ?? bare) : undefined;
}

/** Aborts the export that is running. */
let exporting;

function show(...result) {
  at("extracted").hidden = false;
  showResult(at("extracted"), ...result);
}

async function exportMatches(format) {
  exporting?.abort();
  exporting = new AbortController();
  const [{ signal }, view, name] = [exporting, typedView(), `entries.${format}`];
  const query = new URLSearchParams([...filtersOf(view), ["format", format]]);
  query.set("order", orderOf(view));
  if (clockOf(view) === "event") query.set("sort", "eventTime");
  if (format === "csv" && view.has("column")) {
    const columns = new Set([timeFieldOf(view), ...view.getAll("column"), "id"]);
    for (const column of columns) query.append("column", column);
  }
  at("export-cancel").hidden = false;
  show("waits", `Exporting ${name}`);
  try {
    const response = await fetchExport(query, signal);
    let bytes = 0;
    const mebibytes = () => Math.floor(bytes / 2 ** 20);
    const transform = (chunk, stream) => {
      const before = mebibytes();
      bytes += chunk.length;
      if (mebibytes() > before) show("waits", `Exporting ${name}`, `${mebibytes()} MiB so far`);
      stream.enqueue(chunk);
    };
    // The server aborts a response that it cannot finish, so no file lacks its end.
    const body = response.body.pipeThrough(new TransformStream({ transform }));
    save(name, await new Response(body).blob());
    const isComplete = response.headers.get("X-Creto-Complete") !== "false";
    const gap = isComplete ? "" : " It omits the records of this period that the server lacks.";
    const notices = ["X-Creto-Warning", "X-Creto-Advice"]
      .map((header) => response.headers.get(header))
      .filter(Boolean)
      .map((text) => `Note: ${escaped(decodeURIComponent(text))}. `);
    const note = `${notices.join("")}An export proves nothing; an extract does.`;
    show(isComplete ? "good" : "waits", `Saved ${name}`, `${count(bytes, "byte")}.${gap}`, note);
  } catch (error) {
    if (signal !== exporting.signal) return;
    show("bad", "No file was saved", signal.aborted ? "The export was cancelled." : error.message);
  }
  at("export-cancel").hidden = true;
}

/** A cell that no spreadsheet evaluates, wherever it splits the line. */
function cell(value) {
  const inert = `${value}`.replace(/(^|[;\t\r\n])(?='|[\s"]*[=+\-@＝＋－＠])/gu, "$&'");
  return `"${inert.replaceAll('"', '""')}"`;
}

/** Saves the numbers of the total, the open fields and the histogram. */
function exportCounts() {
  const counts = currentCounts();
  if (!counts) return show("waits", "No file was saved", "The matches are not counted yet.");
  const isExact = !counts.next && counts.complete && !counts.unevaluated;
  const rows = [["total", "", "", counts.total, isExact]];
  for (const { field, values, missing, other, approximate } of counts.fields) {
    const exact = isExact && !approximate;
    rows.push(...values.map((one) => ["value", field, one.value, one.count, exact]));
    if (missing) rows.push(["no value", field, "", missing, isExact]);
    if (other) rows.push(["other values", field, "", other, exact]);
  }
  const clock = `${counts.query.get("time")}Time`;
  for (const { startMs, count: number } of counts.histogram) {
    const ends = [startMs, startMs + counts.interval].map((ms) => new Date(ms).toJSON());
    rows.push(["interval", clock, ends.join("/"), number, isExact]);
  }
  const lines = [["kind", "field", "value", "count", "exact"], ...rows].map((row) => row.map(cell));
  save("counts.csv", `\ufeff${lines.join("\r\n")}\r\n`);
  const scope = "It has the total, the open fields and the histogram.";
  const doubt = isExact ? "" : " The counts are lower bounds.";
  return show(isExact ? "good" : "waits", "Saved counts.csv", scope + doubt);
}

/** The topics that the filters name, which may be empty, or else two of those that match. */
async function topicsOf(filters) {
  if (filters.has("topic")) return filters.getAll("topic");
  if (onlyTopic(filters)) return [onlyTopic(filters)];
  const { fields } = await fetchCounts(new URLSearchParams([...filters, ["by", "topic"]]));
  return fields[0].values.map(({ value }) => value);
}

async function makeExtract(isBundle) {
  const filters = filtersOf(typedView());
  try {
    const [topic, another] = new Set(await topicsOf(filters));
    const advice = `Click it, or type ${isKql(filters) ? "creto." : ""}topic:NAME.`;
    if (!topic || another) return show("waits", "Choose one topic", advice);
    const name = `${topic.replace(/[^\p{L}\p{N}-]/gu, "_")}.${isBundle ? "zip" : "extract"}`;
    show("waits", `Downloading and verifying ${name}`);
    const options = { since: filters.get("since"), until: filters.get("until"), allowErased: true };
    const made = await (isBundle ? ledger.bundle(topic, options) : ledger.extract(topic, options));
    const { report, payloads, untilMs, restores, erasedPayloads } = isBundle ? made.extract : made;
    save(name, made.file);
    const ignored = [...filters].flatMap(([parameter, value]) => {
      if (parameter === "optional") return [];
      if (parameter === "q") return onlyTopic(filters) ? [] : [value];
      const isApplied = ["topic", "since", "until", "syntax"].includes(parameter);
      return isApplied ? [] : [`${parameter}: ${value}`];
    });
    const scope =
      "Only the topic and the period by record time apply" +
      `${ignored.length ? `, not ${ignored.join(", ")}` : ""}. The genesis is this server's.`;
    const empty = payloads ? "" : "The topic is empty in this period; check its spelling. ";
    const unproved = made.unprovedOrders?.length
      ? `The bundle cannot prove the orders ${made.unprovedOrders.join(", ")}; that needs the ` +
        "topic creto.erasure. "
      : "";
    const state = payloads && untilMs && !restores.length && !erasedPayloads ? "good" : "waits";
    return show(state, `Saved ${name}`, report, empty + unproved + scope);
  } catch (error) {
    return show("bad", `No ${isBundle ? "bundle" : "extract"} was made`, error.message);
  }
}

at("export-csv").addEventListener("click", () => exportMatches("csv"));
at("export-jsonl").addEventListener("click", () => exportMatches("jsonl"));
at("export-counts").addEventListener("click", exportCounts);
at("export-cancel").addEventListener("click", () => exporting.abort());
at("extract").addEventListener("click", () => makeExtract(false));
at("bundle").addEventListener("click", () => makeExtract(true));
