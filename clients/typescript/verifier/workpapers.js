/**
 * The files of `cretoai audit check --report`.
 *
 * @module
 */

import { bytesToHex } from "@noble/hashes/utils.js";
import { span } from "../src/audit.js";
import { hashes, quoted } from "../src/encoding.js";
import { chunks } from "../src/extract.js";
import { date } from "../src/receipt.js";
import { describeLostTails, observed } from "../src/report.js";
import { population } from "./population.js";

/** @import { Audit } from "../src/audit.js" */
/** @import { readDirectory } from "../src/bundle.js" */
/** @import { Row } from "./csv.js" */
/** @import { Sample } from "./population.js" */
/**
 * The result of a check, whatever its verdict.
 *
 * @typedef {{ own: Awaited<ReturnType<typeof readDirectory>>, bundle: File, checkedMs: number,
 *   notes: string[], verdict: string, audits: Audit[], error?: string }} Checked
 */
/** @typedef {{ template: string, wording: any, version: string }} Assets */

const TAG = /\{\{([#^])(\w+) ?(\d*)\}\}(.*?)\{\{\/\2\}\}|\{\{([\w.]+)\}\}/gs;

const at = (/** @type {number | undefined} */ ms) => (ms === undefined ? null : date(BigInt(ms)));
const escaped = (/** @type {string} */ text) =>
  text.replaceAll("&", "&amp;").replaceAll("<", "&lt;").replaceAll(">", "&gt;");

/**
 * Mustache's variables and sections. A number after a list's name limits its items.
 *
 * @param {string} template
 * @param {Record<string, any>} scope
 * @returns {string}
 */
function render(template, scope) {
  return template.replace(TAG, (_, kind, name, limit, body, variable) => {
    if (variable) return escaped(`${scope[variable] ?? ""}`);
    const items = [scope[name] || []].flat();
    if (kind === "^") return items.length > 0 ? "" : render(body, scope);
    const shown = items.splice(0, Number(limit || items.length));
    const text = shown.map((item) => render(body, { ...scope, ...item, ".": item })).join("");
    return items.length > 0 ? `${text}<li>${items.length} more in report.json</li>` : text;
  });
}

/**
 * @param {string} name
 * @param {Blob} file
 */
async function hashed(name, file) {
  const digest = await hashes.createSha256();
  for await (const chunk of chunks(file)) digest.update(chunk);
  return { name, sha256: bytesToHex(digest.digest()) };
}

/** @type {(fromMs: number, toMs: number) => object} */
const interval = (fromMs, toMs) => ({
  from: at(fromMs),
  to: at(toMs),
  length: span(toMs - fromMs),
});

/** @param {Audit} audit */
function describeTopic(audit) {
  const { orders = [], unproved = [], unprovedPayloads = 0 } = audit;
  const senders = audit.senders.toSorted(
    (a, b) => b.silentToMs - b.silentFromMs - (a.silentToMs - a.silentFromMs),
  );
  const { verdict, entries, witnessedEntries, testEvents, warnings, gaps } = audit;
  const { topic, payloads, erasedPayloads, erased } = audit.extract;
  const share = (BigInt(audit.witnessedMs) * 10_000n) / BigInt(Math.max(audit.periodMs, 1));
  const testsFound = testEvents.filter(({ status }) => ["found", "late"].includes(status)).length;
  return {
    topic, verdict, payloads, entries, witnessedEntries, testEvents, testsFound, warnings,
    erasedPayloads, erased, orders, unproved, unprovedPayloads,
    areOrdersChecked: audit.orders !== undefined,
    standstill: interval(audit.idleFromMs, audit.idleToMs),
    silences: senders.map(({ name, silentFromMs, silentToMs }) => ({
      name: quoted(name),
      ...interval(silentFromMs, silentToMs),
    })),
    observed: observed(audit),
    lostTails: describeLostTails(audit),
    parts: payloads - entries,
    events: audit.events,
    fileEntries: audit.fileEntries,
    coverage: `${share / 100n}.${`${share % 100n}`.padStart(2, "0")}%`,
    gaps: gaps.map(({ kind, fromMs, toMs }) => ({ kind, from: at(fromMs), to: at(toMs) })),
    testsDue: testsFound + audit.missingTestEvents.length,
  };
}

/**
 * @param {Checked} checked
 * @param {(topic: string) => AsyncIterable<Row[]>} rowsOf
 * @param {{ assets: Assets, sample: Sample | null }} options
 */
export async function workpapers(checked, rowsOf, { assets, sample }) {
  const { own, bundle, notes, verdict, audits, error = null } = checked;
  /** @type {Record<string, Blob>} */
  const files = {};
  /** @type {{ name: string, sha256: string }[]} */
  const outputs = [];
  const add = async (/** @type {string} */ name, /** @type {Blob | string} */ content) =>
    outputs.push(await hashed(name, (files[name] = new Blob([content]))));
  const topics = [];
  for (const [nth, audit] of audits.entries()) {
    const stem = `${nth + 1}-${audit.extract.topic.replace(/[^A-Za-z0-9.-]/gu, "_")}`;
    const { file, sampleFile, counts } = await population(rowsOf(audit.extract.topic), sample);
    await add(`${stem}.csv`, file);
    if (sample) await add(`${stem}.sample.csv`, sampleFile);
    topics.push({ ...describeTopic(audit), population: `${stem}.csv`, ...counts });
  }
  const { sinceMs, untilMs } = audits[0]?.extract ?? own.period;
  const lacksContent = topics.some((topic) => topic.withheldRows || topic.incompleteRows);
  let conclusion = assets.wording.verdicts[verdict];
  if (verdict === "witnessed" && lacksContent) conclusion = assets.wording.partial;
  if (verdict === "witnessed" && audits.some((audit) => !audit.isComplete)) {
    conclusion = assets.wording.doubtful;
  }
  const report = {
    version: 1,
    program: `Creto verifier ${assets.version}`,
    checkedAt: at(checked.checkedMs),
    ...conclusion,
    limits: assets.wording.limits,
    ledger: quoted(own.genesis.name),
    chainId: bytesToHex(own.genesis.chainId),
    topicNames: own.topics,
    since: at(sinceMs),
    until: at(untilMs),
    isPeriodAgreed: !Object.values(own.period).includes(undefined),
    maxDelaySeconds: Math.floor(own.maxDelayMs / 1000),
    monitors: own.anchors.filter((file) => !file.policy).length,
    witnesses: own.policies[0]?.witnesses.length ?? 0,
    bundle: bundle.name,
    format: "csv-excel",
    hasDerivedFields: false,
    warnings: audits.flatMap((audit) => audit.warnings).length,
    inputs: [await hashed(bundle.name, bundle), ...own.inputs],
    outputs: [...outputs],
    verdict, error, sample, topics, notes,
  };
  await add("report.json", `${JSON.stringify(report, null, 2)}\n`);
  await add("report.html", render(assets.template, report));
  await add("SHA256SUMS", outputs.map(({ name, sha256 }) => `${sha256}  ${name}\n`).join(""));
  return files;
}
