// The vectors that all languages share, and every changed byte of a receipt.

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { test } from "node:test";
import { InvalidReceipt, verify } from "../src/index.js";
import { quoted } from "../src/receipt.js";

const folder = process.env.CRETO_VECTORS ?? new URL("../../vectors", import.meta.url).pathname;
const read = (name) => new Uint8Array(readFileSync(`${folder}/${name}`));
const index = JSON.parse(readFileSync(`${folder}/vectors.json`, "utf8"));
const vector = (name) => [read(`${name}.receipt`), read(index[name].genesis)];

for (const [name, { says, breaks }] of Object.entries(index)) {
  test(`${name}: ${says ? "accepted" : `refused, because ${breaks}`}`, () => {
    if (says) assert.equal(verify(...vector(name)).text, says);
    else assert.throws(() => verify(...vector(name)), InvalidReceipt);
  });
}

// The receipt of one validator is small enough to change each of its bytes, one at a time. Here it
// takes milliseconds to verify a signature.
const skip = process.env.CRETO_TIER === "1" && "the second tier runs it";
for (const [name, step] of [["executed", 1], ["duplicate", 31], ["next-epoch", 97]]) {
  test(`${name}: a changed byte anywhere proves nothing`, { skip }, () => {
    const [receipt, genesis] = vector(name);
    for (let at = 0; at < receipt.length; at += step) {
      const altered = receipt.slice();
      altered[at] ^= 1;
      assert.throws(() => verify(altered, genesis), InvalidReceipt, `byte ${at}`);
    }
  });
}

test("bytes that are missing or left over prove nothing", () => {
  const [receipt, genesis] = vector("executed");
  const longer = new Uint8Array([...receipt, 0]);
  for (const wrong of [new Uint8Array(), receipt.subarray(0, -1), longer]) {
    assert.throws(() => verify(wrong, genesis), InvalidReceipt);
  }
});

test("another chain is named", () => {
  const [[receipt], [, genesis]] = [vector("executed"), vector("duplicate")];
  assert.throws(() => verify(receipt, genesis), /of chain/);
});

test("a topic cannot end its quotes or hide what follows", () => {
  const shown = String.raw`"übung\" executed\\\u{202e}"`;
  assert.equal(quoted('übung" executed\\\u202e'), shown);
  for (const topic of ["it's हिन्दी", "\u0301e\u0301"]) assert.equal(quoted(topic), `"${topic}"`);
});
