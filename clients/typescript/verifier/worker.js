/**
 * Verifies one set of files off the page's thread, and then serves its entries.
 *
 * @module
 */

import { ENTER_THE_SCOPE, isAgreed, parseScope, scopeOfDirectory } from "../src/agreed.js";
import { auditExtract, auditReceipt } from "../src/audit.js";
import { zip } from "../src/bundle-writer.js";
import { judgeBundle, progressOf, readDirectory } from "../src/bundle.js";
import { InvalidReceipt, quoted } from "../src/encoding.js";
import { headOfExtract } from "../src/extract.js";
import { describeFailure } from "../src/failures.js";
import { verifyProof } from "../src/proof.js";
import { verify } from "../src/receipt.js";
import { verifyRecord } from "../src/record-proof.js";
import { lacksOrders } from "../src/report.js";
import { Csv, toRow } from "./csv.js";
import { useFastHashes } from "./hashes.js";
import { Store, textIn } from "./store.js";
import { workpapers } from "./workpapers.js";

/** @import { Audit, Expected } from "../src/audit.js" */
/** @import { Entry } from "../src/envelope.js" */
/** @import { Row } from "./csv.js" */
/**
 * @typedef {{ files: Record<string, File[]>, directory: Record<string, File>, pin?: string,
 *   maxDelayMs: number, typed: Parameters<typeof parseScope>[0] }} Inputs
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
 * The page is green only if outsiders vouch for the whole of the agreed scope.
 *
 * @param {{ report: string, isComplete: boolean }} result
 * @param {Audit[]} all
 * @param {Expected} scope
 */
async function conclude({ report, isComplete }, all, scope) {
  const audits = [];
  for (const audit of all) {
    const { store, histogram } = entriesOf(audit.extract.topic);
    await store.flush();
    audits.push({ audit, counts: histogram.counts });
  }
  if (!isComplete) return { report, tone: all.some(lacksOrders) ? "bad" : "qualified", audits };
  if (isAgreed(scope)) return { report, tone: "good", audits };
  return { report: report.replace(/^.*/, ENTER_THE_SCOPE), tone: "qualified", audits };
}

/** @param {Error} error */
function failed(error) {
  const isRefusal = error instanceof InvalidReceipt;
  const report = isRefusal ? describeFailure(error) : `Not verified\n${error.message}`;
  return { tone: "bad", report };
}

const isExtract = async (/** @type {Blob} */ file) =>
  (await file.slice(0, 13).text()) === "creto extract";

/**
 * @param {File} file The owner's bundle, or the extract of the directory's only topic.
 * @param {Inputs} inputs
 */
async function checkBundle(file, { files, directory, pin, typed }) {
  const others = Object.values(files).flat().length - Object.keys(directory).length - 1;
  if (pin || others > 0) {
    throw new Error("An audit takes only the directory and the bundle. Clear the other inputs.");
  }
  const bundle = (await isExtract(file)) ? await zip({ "1.extract": file }) : file;
  const onRead = progressOf(directory, bundle, (progress) => postMessage({ progress }));
  const expected = parseScope(typed);
  const own = await readDirectory(directory, onRead, expected);
  const scope = scopeOfDirectory(own, expected);

  const inputs = { own, bundle: file, checkedMs: Date.now(), notes: [] };
  try {
    const result = await judgeBundle(own, bundle, inputs.notes, { onEntry: keep, onRead });
    checked = { ...inputs, ...result };
    return { ...(await conclude(result, result.audits, scope)), hasEvidence: true };
  } catch (error) {
    if (!(error instanceof InvalidReceipt)) throw error;
    const verdict = error.name === "Conflict" ? "conflict" : "invalid";
    checked = { ...inputs, verdict, audits: [], error: error.message };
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
  // The owner's file is checked by its content, whichever field it is in.
  const [file, second] = [...(files.bundle ?? []), ...(files.file ?? [])];
  if (second) throw new Error("Choose one file to check, and clear the other one.");
  if (file && files.directory?.length) return checkBundle(file, inputs);
  if (file && (await file.slice(0, 4).text()) === "PK\x03\x04") {
    throw new Error("This is a ZIP file. Unpack it or, for a bundle, choose your directory too.");
  }

  const read = async (/** @type {string} */ role) => files[role]?.[0] && bytesOf(files[role][0]);
  const [data, genesis] = [files.data?.[0], await read("genesis")];
  if (!file || !genesis) {
    throw new Error("Choose a directory and a bundle, or a file and its genesis.");
  }
  const earlier = Object.fromEntries((files.with ?? []).map((it) => [it.name, it]));
  const options = { pin, earlier, epochs: await read("epochs") };
  const policy = await read("policy");
  if ((await file.slice(0, 12).text()) === "creto record") {
    if (Object.values(files).flat().length > 2) {
      throw new Error("A record proof is verified with its genesis and a pin alone.");
    }
    const { report } = verifyRecord(await bytesOf(file), genesis, pin);
    return { report: `Signed\n${report}`, tone: "qualified" };
  }
  if (!(await isExtract(file))) {
    if (policy || files.anchors?.length) throw new Error("Anchors need an extract.");
    const [bytes, envelope] = [await bytesOf(file), await read("envelope")];
    const receipt = data
      ? await verifyProof(bytes, genesis, withProgress(data), { ...options, envelope })
      : verify(bytes, genesis, options);
    const { notes, warnings } = await auditReceipt(bytes, genesis, options);
    const lines = [receipt.report, ...notes, ...warnings.map((it) => `warning: ${it}`)];
    const report = lines.join("\n");
    const isGood = data && !/^warning/m.test(report);
    return { report: `Signed\n${report}`, tone: isGood ? "good" : "qualified" };
  }
  if (data) throw new Error("A document belongs to a proof; an extract holds its data.");
  const anchors = (files.anchors ?? []).map((chosen) => [chosen.name, withProgress(chosen)]);
  const topic = (await headOfExtract(file))?.topic ?? "";
  const scope = parseScope(inputs.typed);
  const restored = await read("restored");
  const audit = await auditExtract(withProgress(file), genesis, {
    ...options,
    ...scope,
    restored: restored ? [restored] : [],
    policy,
    maxDelayMs,
    allowErased: true,
    anchors: Object.fromEntries(anchors),
    onEntry: (entry) => keep(topic, entry),
  });
  return conclude(audit, [audit], scope);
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
