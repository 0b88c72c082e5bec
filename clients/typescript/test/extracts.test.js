// The extracts that the verifiers of all languages share.

import assert from "node:assert/strict";
import { createReadStream, readFileSync } from "node:fs";
import { test } from "node:test";
import { InvalidReceipt, verifyExtract } from "../src/index.js";

const vectors = process.env.CRETO_VECTORS ?? new URL("../../vectors", import.meta.url).pathname;
const path = (name) => `${vectors}/extracts/${name}`;
const read = (name) => name && new Uint8Array(readFileSync(path(name)));
const index = JSON.parse(readFileSync(path("index.json"), "utf8"));

for (const [name, one] of Object.entries(index)) {
  test(`extract: ${name}`, async () => {
    const found = [];
    const onPayload = ({ sequence, index, timeMs, data }) =>
      found.push([Number(sequence), index, timeMs, Buffer.from(data).toString("hex")]);
    // Small chunks split most frames.
    const stream = createReadStream(path(one.file), { highWaterMark: 61 });
    const options = { pin: one.pin, epochs: read(one.epochs), onPayload };
    const result = verifyExtract(stream, read(one.genesis), options);
    if (one.refuses) {
      const isCause = (error) =>
        error instanceof InvalidReceipt && error.message.includes(one.refuses);
      await assert.rejects(result, isCause);
    } else {
      assert.deepEqual((await result).report.split("\n"), one.says);
      assert.deepEqual(found, one.payloads);
    }
    assert.ok(stream.destroyed);
  });
}

test("an extract verifies from a Blob, and its statement converts to JSON", async () => {
  const result = await verifyExtract(new Blob([read("valid.extract")]), read("chain.genesis"));
  const { payloads, lastSequence, receipt } = JSON.parse(JSON.stringify(result));
  assert.deepEqual([payloads, lastSequence, receipt.sequence], [2, 4, 4]);
});

test("an extract with a changed byte is refused", async () => {
  const [valid, genesis] = [read("valid.extract"), read("chain.genesis")];
  for (let at = 0; at < valid.length; at += 53) {
    await assert.rejects(verifyExtract(valid.with(at, valid[at] ^ 1), genesis), InvalidReceipt);
  }
});

test("the entries of an extract equal the shared rows", async () => {
  const rows = [];
  const onEntry = ({ sequence, timeMs, data, ...fields }) => {
    const text = data && Buffer.from(data).toString();
    const isText = !data || Buffer.from(text).equals(data);
    const content = isText ? { data: text } : { dataBase64: Buffer.from(data).toString("base64") };
    rows.push({ ...fields, ...content, sequence: Number(sequence), time: new Date(timeMs) });
  };
  await verifyExtract(read("envelopes.extract"), read("chain.genesis"), { onEntry });
  const lines = readFileSync(path("entries.jsonl"), "utf8").trim().split("\n");
  assert.deepEqual(JSON.parse(JSON.stringify(rows)), JSON.parse(`[${lines}]`));
});
