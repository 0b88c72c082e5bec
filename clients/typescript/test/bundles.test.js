// The bundles that the verifiers of all languages share.

import assert from "node:assert/strict";
import { openAsBlob, readFileSync } from "node:fs";
import { test } from "node:test";
import { fileURLToPath } from "node:url";
import { thinning, zip } from "../src/bundle-writer.js";
import { describeFailure } from "../src/failures.js";
import { ErasedContent, InvalidReceipt, auditBundle } from "../src/index.js";
import { membersOf, readMember } from "../src/zip.js";
import { openDirectory } from "./directory.js";

const vectors = process.env.CRETO_VECTORS ?? fileURLToPath(import.meta.resolve("../../vectors"));
const cases = JSON.parse(readFileSync(`${vectors}/bundles/index.json`));
for (const [name, { code, headline, refuses, says }] of Object.entries(cases)) {
  test(`bundle: ${name}`, async () => {
    const path = `${vectors}/bundles/${name}`;
    const inputs = [await openDirectory(path), await openAsBlob(`${path}.zip`)];
    const allowErased = name.startsWith("erased");
    if (allowErased) await assert.rejects(auditBundle(...inputs), ErasedContent);
    const result = auditBundle(...inputs, { allowErased });
    const isCause = (error) =>
      error instanceof InvalidReceipt &&
      error.message.includes(refuses) &&
      describeFailure(error).startsWith(headline);
    if (refuses) return assert.rejects(result, isCause);
    const { report, isComplete } = await result;
    assert.deepEqual([report.split("\n"), isComplete], [says, code === 0]);
  });
}

test("a bundle that is written anew has the same report", async () => {
  const [path, members] = [`${vectors}/bundles/witnesses`, {}];
  const original = await openAsBlob(`${path}.zip`);
  for (const member of await membersOf(original)) {
    const chunks = [];
    for await (const chunk of readMember(original, member)) chunks.push(chunk);
    members[member.name] = new Blob(chunks);
  }
  const { report } = await auditBundle(await openDirectory(path), await zip(members));
  assert.deepEqual(report.split("\n"), cases.witnesses.says);
});

test("thinning keeps the ends, both sides of an outage, and one in two thirds of the delay", () => {
  const line = (minute) => {
    const signature = Buffer.alloc(76);
    signature.writeUInt32BE(minute * 60, 8);
    return `— a ${signature.toString("base64")}\n`;
  };
  const own = `— log ${Buffer.alloc(68).toString("base64")}\n`;
  const range = (from, to) => Array.from({ length: to - from }, (_, nth) => from + nth);
  const page = (minutes) => minutes.map((minute) => `leaf\n${line(minute)}`).join("") + own;
  const thin = thinning(100 * 60_000, 240 * 60_000, 900_000);
  const text = [range(128, 165), range(190, 213)].map(page).map(thin).join("");
  const kept = range(0, 300).filter((minute) => text.includes(line(minute)));
  assert.deepEqual(kept, [128, 129, 139, 149, 159, 164, 190, 200, 210, 211, 212]);
  assert.deepEqual([text.split("leaf\n").length, text.split(own).length], [61, 3]);
});
