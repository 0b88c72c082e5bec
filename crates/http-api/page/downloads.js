/**
 * Saves the matches of a search as CSV or JSON Lines, its counts as CSV, or its topic as an extract
 * or a bundle.
 *
 * @module
 */

import { currentFilters, currentView, periodText } from "./entries.js";
import { fetchCounts, fetchExport, ledger } from "./ledger.js";
import { Omissions, noticesOfExport } from "./omissions.js";
import { clockOf, filtersOf, isKql, orderOf, otherFilters, timeFieldOf } from "./query.js";
import { at, count, escaped, save, showResult } from "./text.js";
import { currentCounts, isExact as areExact } from "./totals.js";

const MEBIBYTE = 2 ** 20;
const QUOTE = 0x22;
const LINE_FEED = 0x0a;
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

/** The search that is shown, as the end of a sentence. */
function searchText(view) {
  const others = otherFilters(view).map(([name, value]) => `${name}: ${value}`);
  const filters = [view.get("q"), ...others].filter(Boolean).join(", ");
  return `${filters ? ` that match ${filters}` : ""}${periodText()}`;
}

/** Counts the bytes and the lines of an export, and calls `onMebibyte` as they pass. */
function measuring(format, onMebibyte) {
  const size = { bytes: 0, lines: 0 };
  let isQuoted = false;
  const transform = (chunk, stream) => {
    for (const byte of chunk) {
      // A quoted cell of CSV may have line breaks.
      if (byte === QUOTE && format === "csv") isQuoted = !isQuoted;
      else if (byte === LINE_FEED && !isQuoted) size.lines += 1;
    }
    const before = Math.floor(size.bytes / MEBIBYTE);
    size.bytes += chunk.length;
    if (size.bytes >= (before + 1) * MEBIBYTE) onMebibyte(Math.floor(size.bytes / MEBIBYTE));
    stream.enqueue(chunk);
  };
  return { size, stream: new TransformStream({ transform }) };
}

/** Why an export lacks matches, if it does. */
function omissionOf(notices) {
  const omissions = new Omissions();
  omissions.add(notices);
  try {
    omissions.check();
    return undefined;
  } catch (error) {
    return error.message;
  }
}

/** Saves the matches of the search that is shown, whatever has been typed since. */
async function exportMatches(format) {
  exporting?.abort();
  exporting = new AbortController();
  const { signal } = exporting;
  const view = currentView();
  const selection = searchText(view);
  const query = currentFilters();
  query.set("format", format);
  query.set("order", orderOf(view));
  if (clockOf(view) === "event") query.set("sort", "eventTime");
  if (format === "csv" && view.has("column")) {
    const columns = new Set([timeFieldOf(view), ...view.getAll("column"), "id"]);
    for (const column of columns) query.append("column", column);
  }

  const title = `Exporting entries.${format}`;
  at("export-cancel").hidden = false;
  show("waits", title);
  try {
    const response = await fetchExport(query, signal);
    const showProgress = (done) => show("waits", title, `${done} MiB so far`);
    const { size, stream } = measuring(format, showProgress);
    // The server aborts a response that it cannot finish, so no file lacks its end.
    const content = await new Response(response.body.pipeThrough(stream)).blob();

    const notices = noticesOfExport(response.headers);
    const omission = omissionOf(notices);
    // The name says so wherever the file is passed on.
    const name = `entries${omission ? "-incomplete" : ""}.${format}`;
    save(name, content);

    const events = count(size.lines - (format === "csv" ? 1 : 0), "event");
    const summary = `${events}${selection}, in ${count(size.bytes, "byte")}.`;
    const remarks = [omission, notices.warning].filter(Boolean);
    const note = remarks.map((text) => `Note: ${escaped(text)}. `).join("");
    const proof = "An export proves nothing; an extract does.";
    show(omission ? "bad" : "good", `Saved ${name}`, summary, note + proof);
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
  const isExact = areExact(counts);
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
  const filters = filtersOf(currentView());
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
