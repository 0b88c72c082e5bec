/**
 * Verifies one set of files off the page's thread, and then serves its entries.
 *
 * @module
 */

import { auditExtract, auditReceipt } from "../src/audit.js";
import { quoted } from "../src/encoding.js";
import { verifyProof } from "../src/proof.js";
import { verify } from "../src/receipt.js";
import { Csv, toRow } from "./csv.js";
import { Store, textIn } from "./store.js";

/** @import { Row } from "./csv.js" */
/** @typedef {{ files: Record<string, File[]>, pin?: string, maxDelayMs: number }} Inputs */

const READ_BYTES = 1 << 18;
const SHOWN_CHARACTERS = 2000;
const store = new Store();
let newestSearch = 0;

const bytesOf = async (/** @type {Blob} */ blob) => new Uint8Array(await blob.arrayBuffer());

/** @param {Blob} file */
async function* withProgress(file) {
  for (let at = 0; at < file.size; at += READ_BYTES) {
    postMessage({ progress: at / file.size });
    yield await bytesOf(file.slice(at, at + READ_BYTES));
  }
}

/** Counts times in at most 4,096 buckets, which widen as the period grows. */
class Histogram {
  width = 1;
  /** @type {Map<number, number>} */
  counts = new Map();

  /** @param {number} timeMs */
  add(timeMs, count = 1) {
    const bucket = timeMs - (timeMs % this.width);
    this.counts.set(bucket, (this.counts.get(bucket) ?? 0) + count);
    if (this.counts.size <= 4096) return;
    const old = this.counts;
    [this.width, this.counts] = [this.width * 2, new Map()];
    for (const [time, sum] of old) this.add(time, sum);
  }
}

/** @param {Inputs} inputs */
async function check({ files, pin, maxDelayMs }) {
  const read = async (/** @type {string} */ role) => files[role]?.[0] && bytesOf(files[role][0]);
  const [file, data, genesis] = [files.file?.[0], files.data?.[0], await read("genesis")];
  if (!file || !genesis) throw new Error("Choose a file and its genesis.");
  const earlier = Object.fromEntries((files.with ?? []).map((it) => [it.name, it]));
  const options = { pin, earlier, epochs: await read("epochs") };
  const policy = await read("policy");
  if ((await file.slice(0, 13).text()) !== "creto extract") {
    if (policy || files.anchors?.length) throw new Error("Anchors need an extract.");
    const [bytes, envelope] = [await bytesOf(file), await read("envelope")];
    const receipt = data
      ? await verifyProof(bytes, genesis, withProgress(data), { ...options, envelope })
      : verify(bytes, genesis, options);
    const { notes, warnings } = await auditReceipt(bytes, genesis, options);
    const lines = [receipt.report, ...notes, ...warnings.map((it) => `warning: ${it}`)];
    return { report: lines.join("\n"), isVouchedFor: Boolean(data) };
  }
  if (data) throw new Error("A document belongs to a proof; an extract holds its data.");
  const histogram = new Histogram();
  const anchors = (files.anchors ?? []).map(async (it) => [it.name, await bytesOf(it)]);
  const audit = await auditExtract(withProgress(file), genesis, {
    ...options,
    policy,
    maxDelayMs,
    anchors: Object.fromEntries(await Promise.all(anchors)),
    onEntry(entry) {
      if (entry.kind !== "part") histogram.add(entry.timeMs);
      return store.add(toRow(entry));
    },
  });
  await store.flush();
  const isVouchedFor = audit.verdict === "witnessed";
  return { report: audit.report, isVouchedFor, audit, counts: histogram.counts };
}

/**
 * The cells of the table, with invisible and bidirectional characters escaped.
 *
 * @param {Row} row
 */
function shown([, , time, , kind, , sender, subject, , , digest, data, base64]) {
  const content = data ?? (base64 ? `(not UTF-8) ${textIn(base64)}` : `(${kind}) ${digest}`);
  return [time, sender, subject, content].map((cell) => {
    const text = cell ?? "";
    const visible = quoted(text.slice(0, SHOWN_CHARACTERS)).slice(1, -1);
    return visible.replace(/\\(["\\])/g, "$1") + (text.length > SHOWN_CHARACTERS ? " [cut]" : "");
  });
}

/** @param {{ filter: string, offset: number, limit: number }} query */
async function list({ filter, offset, limit }) {
  newestSearch += 1;
  const mine = newestSearch;
  const rows = [];
  let skipped = 0;
  for await (const chunk of store.matching(filter)) {
    if (mine !== newestSearch) return {};
    rows.push(...chunk.slice(Math.max(offset - skipped, 0)));
    skipped += chunk.length;
    if (rows.length > limit) break;
  }
  return { rows: rows.slice(0, limit).map(shown), hasMore: rows.length > limit };
}

/** @param {{ filter: string, isExact: boolean }} query */
async function save({ filter, isExact }) {
  const csv = new Csv(isExact);
  const parts = [new Blob([csv.header])];
  let count = 0;
  for await (const rows of store.matching(filter)) {
    parts.push(new Blob([rows.map((row) => csv.line(row)).join("")]));
    count += rows.length;
  }
  const status = `Saved ${count} rows; ${csv.escaped} cells were escaped and ${csv.cut} were cut.`;
  return { csv: new Blob(parts, { type: "text/csv" }), status };
}

addEventListener("message", ({ data }) => {
  const result = data.check ? check(data.check) : data.list ? list(data.list) : save(data.save);
  result.then(
    (response) => postMessage(response),
    (error) => postMessage({ failure: error.name, report: error.message }),
  );
});
