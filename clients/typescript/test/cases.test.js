// The cases that the verifiers of all languages share, and proof files.

import assert from "node:assert/strict";
import { createReadStream, readFileSync } from "node:fs";
import { test } from "node:test";
import {
  InvalidReceipt, Refused, fetchProof, notarize, verify, verifyProof,
} from "../src/index.js";
import { decodeReceipt } from "../src/files.js";

const vectors = process.env.CRETO_VECTORS ?? new URL("../../vectors", import.meta.url).pathname;
const path = (name) => `${vectors}/cases/${name}`;
const read = (name) => name && new Uint8Array(readFileSync(path(name)));
const index = JSON.parse(readFileSync(path("index.json"), "utf8"));
const hex = (bytes) => Buffer.from(bytes).toString("hex");

async function check({ file, genesis, pin, epochs, data }) {
  const options = { pin, epochs: read(epochs) };
  if (!data) return verify(read(file), read(genesis), options);
  return verifyProof(read(file), read(genesis), createReadStream(path(data)), options);
}

for (const [name, one] of Object.entries(index)) {
  test(`case: ${name}`, async () => {
    if (one.says) {
      const { report, isFinal } = await check(one);
      assert.deepEqual([report.split("\n"), isFinal], [one.says, one.final]);
    } else {
      await assert.rejects(check(one), (error) => {
        assert.ok(error instanceof InvalidReceipt && error.message.includes(one.refuses), error);
        return true;
      });
    }
  });
}

test("a changed byte of the proof or the data is refused", async () => {
  const [proof, genesis, data] = ["bytes.proof", "chain.genesis", "data.txt"].map(read);
  const changed = (bytes, at) => bytes.with(at, bytes[at] ^ 1);
  // The signature fills the rest of the file.
  for (let at = 0; at < proof.length; at += at < 700 ? 1 : 211) {
    await assert.rejects(verifyProof(changed(proof, at), genesis, data), InvalidReceipt, `${at}`);
  }
  for (const at of data.keys()) {
    await assert.rejects(verifyProof(proof, genesis, changed(data, at)), InvalidReceipt);
  }
});

test("a result is serialised with numbers for its sequences", () => {
  const result = verify(read("epoch-0.receipt").buffer, readFileSync(path("genesis.yaml"), "utf8"));
  assert.equal(result.sequence, 7n);
  const { sequence, pin } = JSON.parse(JSON.stringify(result));
  assert.deepEqual([sequence, pin], [7, result.pin]);
});

test("wrong argument types are not reported as invalid receipts", async () => {
  const [proof, genesis] = ["bytes.proof", "chain.genesis"].map(read);
  assert.throws(() => verify("a.receipt", genesis), TypeError);
  assert.throws(() => verify(proof, genesis, { pin: "3" }), TypeError);
  for (const data of ["data.txt", 4711, null]) {
    await assert.rejects(verifyProof(proof, genesis, data), TypeError);
  }
});

/** A client that replays what a proof file holds. */
function replaying(proof) {
  const { key, validUntil, proposal, receipt } = decodeReceipt(proof);
  const stored = { idempotencyKey: hex(key), validUntil: Number(validUntil) };
  return {
    async submit(data, { topic }) {
      Object.assign(stored, { data: btoa(data), topic });
      return { id: hex(receipt.leaf.payload) };
    },
    payload: async () => stored,
    receipt: async () => proof.subarray(12 + 16 + 8 + 1 + proposal.bytes.length),
    proposal: async () => proposal.bytes,
  };
}

test("notarize and fetchProof rebuild the proof files of the vectors", async () => {
  const [digest, whole, data] = ["digest.proof", "bytes.proof", "data.txt"].map(read);
  const options = { topic: "contracts" };
  assert.deepEqual(await notarize(replaying(digest), new Blob([data]), options), digest);
  const client = replaying(whole);
  const { id } = await client.submit(new TextDecoder().decode(data), {});
  assert.deepEqual(await fetchProof(client, id), whole);
  await assert.rejects(fetchProof(client, "00".repeat(32)), /sent the receipt of payload/);
});

test("no proof is made without its time", async () => {
  const client = replaying(read("bytes.proof"));
  const { id } = await client.submit(new TextDecoder().decode(read("data.txt")), {});
  const fetchWith = (proposal) => fetchProof({ ...client, proposal }, id);
  const refusing = (code) => () => Promise.reject(new Refused({ code, detail: code }));
  await assert.rejects(fetchWith(refusing("no_such_path")), Refused);
  const other = decodeReceipt(read("other-time.proof")).proposal.bytes;
  await assert.rejects(fetchWith(async () => other), /does not match the receipt/);
});
