// The audits that the verifiers of all languages share.

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { test } from "node:test";
import { fileURLToPath } from "node:url";
import { InvalidReceipt, auditExtract, auditReceipt, verify, verifyProof } from "../src/index.js";

const vectors = process.env.CRETO_VECTORS ?? fileURLToPath(import.meta.resolve("../../vectors"));
const read = (name) => name && readFileSync(`${vectors}/audits/${name}`);
const named = (name) => name && { [name]: read(name) };

async function run(given) {
  const [file, genesis] = [read(given.file), read(given.genesis)];
  const options = { pin: given.pin, epochs: read(given.epochs), earlier: named(given.with) };
  if (given.file.endsWith(".extract")) {
    const anchored = { anchors: named(given.anchors), policy: read(given.policy) };
    return auditExtract(file, genesis, { ...options, ...anchored });
  }
  const envelope = read(given.file.replace(".proof", ".envelope"));
  const receipt = given.data
    ? await verifyProof(file, genesis, read(given.data), { ...options, envelope })
    : verify(file, genesis, options);
  return { report: receipt.report, ...(await auditReceipt(file, genesis, options)) };
}

const cases = JSON.parse(read("index.json"));
for (const [name, { given, refuses, says, json }] of Object.entries(cases)) {
  test(`audit: ${name}`, async () => {
    if (refuses) {
      const isCause = (error) => error instanceof InvalidReceipt && error.message.includes(refuses);
      return assert.rejects(run(given), isCause);
    }
    const audit = await run(given);
    assert.deepEqual(audit.report.split("\n"), says);
    for (const field of ["isComplete", "senders", "restores", "gaps", "warnings"]) {
      assert.deepEqual(audit[field] ?? [], json[field] ?? []);
    }
  });
}
