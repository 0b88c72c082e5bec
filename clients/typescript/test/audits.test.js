// The audits that the verifiers of all languages share.

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { test } from "node:test";
import { fileURLToPath } from "node:url";
import { readRanges } from "../src/anchors.js";
import { describeFailure } from "../src/failures.js";
import { InvalidReceipt, auditExtract, auditReceipt, verify, verifyProof } from "../src/index.js";
import { verifyRecord } from "../src/record-proof.js";

const vectors = process.env.CRETO_VECTORS ?? fileURLToPath(import.meta.resolve("../../vectors"));
const read = (name) => name && readFileSync(`${vectors}/audits/${name}`);
const named = (name) => name && { [name]: read(name) };

async function run(given) {
  const [file, genesis] = [read(given.file), read(given.genesis)];
  const options = { pin: given.pin, epochs: read(given.epochs), earlier: named(given.with) };
  if (given.file.endsWith(".extract")) {
    const anchored = { anchors: named(given.anchors), policy: read(given.policy) };
    const time = (text) => text && Date.parse(text);
    const expected = { topic: given.topic, sinceMs: time(given.since), untilMs: time(given.until) };
    const maxDelayMs = given["max-delay"] && parseInt(given["max-delay"], 10) * 60_000;
    const restored = given.restored && [read(given.restored)];
    const limits = { maxDelayMs, restored, allowErased: true, allowUnanchored: given.unanchored };
    return auditExtract(file, genesis, { ...options, ...anchored, ...expected, ...limits });
  }
  const envelope = read(given.file.replace(".proof", ".envelope"));
  const receipt = given.data
    ? await verifyProof(file, genesis, read(given.data), { ...options, envelope })
    : verify(file, genesis, options);
  return { report: receipt.report, ...(await auditReceipt(file, genesis, options)) };
}

test("a record proof verifies, unless its record or a signature is changed", () => {
  const genesis = read("chain.genesis");
  assert.equal(`${verifyRecord(read("head.record"), genesis).report}\n`, `${read("head.txt")}`);
  for (const offset of [30, 1000]) {
    const changed = read("head.record");
    changed[offset] ^= 1;
    assert.throws(() => verifyRecord(changed, genesis), InvalidReceipt);
  }
});

test("a large file of anchors is read in pieces, with progress", async () => {
  const [header, first] = `${read("honest.anchors")}`.split("\n");
  const lines = Array.from({ length: 40_000 }, (_, nth) => `${first.replace(/^0/, nth)}\n`);
  const [file, pieces] = [new Blob([`${header}\n`, lines.join("")]), []];
  await readRanges(file, [], (bytes) => pieces.push(bytes));
  assert.equal(pieces.reduce((sum, bytes) => sum + bytes), file.size);
  assert.ok(Math.max(...pieces) < file.size / 4, `${pieces}`);
});

const cases = JSON.parse(read("index.json"));
for (const [name, { given, headline, refuses, says, json }] of Object.entries(cases)) {
  test(`audit: ${name}`, async () => {
    if (refuses) {
      const isCause = (error) =>
        error instanceof InvalidReceipt &&
        error.message.includes(refuses) &&
        describeFailure(error).startsWith(headline);
      return assert.rejects(run(given), isCause);
    }
    const audit = await run(given);
    assert.deepEqual(audit.report.split("\n"), says);
    assert.deepEqual(audit.extract?.erased ?? [], json.erased ?? []);
    assert.deepEqual([audit.events, audit.fileEntries], [json.events, json.fileEntries]);
    const sizes = ["witnessedMs", "witnessedEntries", "cutRecords", "idleToMs", "files"];
    sizes.push("firstSightingMs", "pauseFromMs", "pauseToMs");
    for (const field of ["isComplete", "senders", "restores", "gaps", "warnings", ...sizes]) {
      assert.deepEqual(audit[field] ?? [], json[field] ?? []);
    }
  });
}
