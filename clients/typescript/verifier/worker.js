/**
 * Verifies one set of files off the page's thread, and then serves its entries.
 *
 * @module
 */

import { auditExtract, auditReceipt } from "../src/audit.js";
import { zip } from "../src/bundle-writer.js";
import { judgeBundle, progressOf, readDirectory } from "../src/bundle.js";
import { InvalidReceipt, quoted } from "../src/encoding.js";
import { headOfExtract } from "../src/extract.js";
import { verifyProof } from "../src/proof.js";
import { verify } from "../src/receipt.js";
import { verifyRecord } from "../src/record-proof.js";
import { AFTER_FAILURE, lacksOrders } from "../src/report.js";
import { Csv, toRow } from "./csv.js";
import { useFastHashes } from "./hashes.js";
import { Store, textIn } from "./store.js";
import { workpapers } from "./workpapers.js";

/** @import { Audit } from "../src/audit.js" */
/** @import { Entry } from "../src/envelope.js" */
/** @import { Row } from "./csv.js" */
/**
 * @typedef {{ files: Record<string, File[]>, directory: Record<string, File>, pin?: string,
 *   maxDelayMs: number }} Inputs
 */

const READ_BYTES = 1 << 20;
const SHOWN_CHARACTERS = 2000;
/** @type {Map<string, { store: Store, histogram: Histogram }>} */
const topics = new Map();
let newestSearch = 0;
/** @type {import("./workpapers.js").Checked | undefined} */
let checked;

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

/** @param {string} topic */
function entriesOf(topic) {
  const entries = topics.get(topic) ?? { store: new Store(), histogram: new Histogram() };
  topics.set(topic, entries);
  return entries;
}

/**
 * @param {string} topic
 * @param {Entry} entry
 */
function keep(topic, entry) {
  const { store, histogram } = entriesOf(topic);
  if (entry.kind !== "part") histogram.add(entry.timeMs);
  return store.add(toRow(entry));
}

/**
 * @param {{ report: string, verdict: string }} result
 * @param {Audit[]} all
 */
async function conclude({ report, verdict }, all) {
  const audits = [];
  for (const audit of all) {
    const { store, histogram } = entriesOf(audit.extract.topic);
    await store.flush();
    audits.push({ audit, counts: histogram.counts });
  }
  const isUnproved = all.some(lacksOrders);
  return { report, verdict, isVouchedFor: verdict === "witnessed", isUnproved, audits };
}

/** @param {Error} error */
function failed({ name, message }) {
  const report = name === "InvalidReceipt" ? `${message}\n${AFTER_FAILURE}` : message;
  return { failure: name, report };
}

/** @param {Inputs} inputs */
async function checkBundle({ files, directory, pin }) {
  const { bundle: [bundle] = [], directory: chosen = [], ...single } = files;
  if (!bundle || !chosen[0]) throw new Error("Choose your directory and the owner's bundle.");
  if (pin || Object.values(single).flat().length > 0) {
    throw new Error("An audit takes only the directory and the bundle. Clear the other inputs.");
  }
  const onRead = progressOf(directory, bundle, (progress) => postMessage({ progress }));
  const own = await readDirectory(directory, onRead);
  const scope = { own, bundle, checkedMs: Date.now(), notes: [] };
  try {
    const result = await judgeBundle(own, bundle, scope.notes, { onEntry: keep, onRead });
    checked = { ...scope, ...result };
    return { ...(await conclude(result, result.audits)), hasEvidence: true };
  } catch (error) {
    if (!(error instanceof InvalidReceipt)) throw error;
    const verdict = error.name === "Conflict" ? "conflict" : "invalid";
    checked = { ...scope, verdict, audits: [], error: error.message };
    return { ...failed(error), hasEvidence: true };
  }
}

/** @param {Parameters<typeof workpapers>[2]} options */
async function saveEvidence(options) {
  if (!checked) throw new Error("Verify a bundle first.");
  const files = await workpapers(checked, (topic) => entriesOf(topic).store.matching(""), options);
  return { evidence: await zip(files) };
}

/** @param {any} message */
function respond(message) {
  if (message.check) return check(message.check);
  if (message.evidence) return saveEvidence(message.evidence);
  return message.list ? list(message.list) : save(message.save);
}

/** @param {Inputs} inputs */
async function check(inputs) {
  const { files, pin, maxDelayMs } = inputs;
  await useFastHashes();
  if (files.bundle?.length || files.directory?.length) return checkBundle(inputs);
  const read = async (/** @type {string} */ role) => files[role]?.[0] && bytesOf(files[role][0]);
  const [file, data, genesis] = [files.file?.[0], files.data?.[0], await read("genesis")];
  if (!file || !genesis) {
    throw new Error("Choose a directory and a bundle, or a file and its genesis.");
  }
  const earlier = Object.fromEntries((files.with ?? []).map((it) => [it.name, it]));
  const options = { pin, earlier, epochs: await read("epochs") };
  const policy = await read("policy");
  if ((await file.slice(0, 4).text()) === "PK\x03\x04") {
    throw new Error("This is a ZIP file. Unpack it, or choose it as the owner's bundle.");
  }
  if ((await file.slice(0, 12).text()) === "creto record") {
    if (Object.values(files).flat().length > 2) {
      throw new Error("A record proof is verified with its genesis and a pin alone.");
    }
    return { report: verifyRecord(await bytesOf(file), genesis, pin).report };
  }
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
  const anchors = (files.anchors ?? []).map((chosen) => [chosen.name, withProgress(chosen)]);
  const topic = (await headOfExtract(file))?.topic ?? "";
  const audit = await auditExtract(withProgress(file), genesis, {
    ...options,
    policy,
    maxDelayMs,
    allowErased: true,
    anchors: Object.fromEntries(anchors),
    onEntry: (entry) => keep(topic, entry),
  });
  return conclude(audit, [audit]);
}

/**
 * The cells of the table, with invisible and bidirectional characters escaped.
 *
 * @param {Row} row
 */
function shown([, , time, , kind, , sender, subject, , attributes, digest, data, base64]) {
  const stub = `(${kind}) ${kind === "erased" ? attributes : digest}`;
  const content = data ?? (base64 ? `(not UTF-8) ${textIn(base64)}` : stub);
  return [time, sender, subject, content].map((cell) => {
    const text = cell ?? "";
    const visible = quoted(text.slice(0, SHOWN_CHARACTERS)).slice(1, -1);
    return visible.replace(/\\(["\\])/g, "$1") + (text.length > SHOWN_CHARACTERS ? " [cut]" : "");
  });
}

/** @param {{ topic: string, filter: string, offset: number, limit: number }} query */
async function list({ topic, filter, offset, limit }) {
  newestSearch += 1;
  const mine = newestSearch;
  const rows = [];
  let skipped = 0;
  for await (const chunk of entriesOf(topic).store.matching(filter)) {
    if (mine !== newestSearch) return {};
    rows.push(...chunk.slice(Math.max(offset - skipped, 0)));
    skipped += chunk.length;
    if (rows.length > limit) break;
  }
  return { rows: rows.slice(0, limit).map(shown), hasMore: rows.length > limit };
}

/** @param {{ topic: string, filter: string, isExact: boolean }} query */
async function save({ topic, filter, isExact }) {
  const csv = new Csv(isExact);
  const parts = [new Blob([csv.header])];
  let count = 0;
  for await (const rows of entriesOf(topic).store.matching(filter)) {
    parts.push(new Blob([rows.map((row) => csv.line(row)).join("")]));
    count += rows.length;
  }
  const status = `Saved ${count} rows; ${csv.escaped} cells were escaped and ${csv.cut} were cut.`;
  return { csv: new Blob(parts, { type: "text/csv" }), status };
}

addEventListener("message", ({ data }) => {
  respond(data).then(
    (response) => postMessage(response),
    (error) => postMessage(failed(error)),
  );
});
