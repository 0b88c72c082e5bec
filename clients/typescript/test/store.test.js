import assert from "node:assert/strict";
import { test } from "node:test";
import { hashes } from "../src/encoding.js";
import { toRow } from "../verifier/csv.js";
import { useFastHashes } from "../verifier/hashes.js";
import { Store } from "../verifier/store.js";

test("the verifier's filter finds text in Latin-1 and binary events", async () => {
  const store = new Store();
  for (const text of ["opened Pr\xfcfung.pdf", "\x09\xff\x0aPr\xc3\xbcfung", "\xff other"]) {
    await store.add(toRow({ timeMs: 0, id: "ab".repeat(32), data: Buffer.from(text, "latin1") }));
  }
  await store.flush();
  assert.equal((await store.matching("prüfung").next()).value.length, 2);
});

test("rows come back whole, whether or not their digest is hexadecimal", async () => {
  const entry = (kind, digit, digest) => ({ timeMs: 0, id: digit.repeat(64), kind, digest });
  const entries = [
    entry("withheld", "1", "hmac-sha256:any text"),
    entry("event", "2", `sha256:${"3".repeat(64)}`),
    entry("incomplete", "4", "sha256:UPPER"),
  ];
  const store = new Store();
  for (const one of entries) await store.add(toRow(one));
  await store.flush();
  const expected = JSON.parse(JSON.stringify(entries.map(toRow)));
  assert.deepEqual((await store.matching("").next()).value, expected);
});

test("the page's hashes equal the package's, across blocks, chunks and parts", async () => {
  const lengths = [0, 1, 63, 64, 65, 1023, 1024, 1025, 2048, 3073, 16_385, 70_000, 5];
  const bytes = Uint8Array.from({ length: 70_003 }, (_, at) => at % 251);
  async function digests() {
    const [derived, stream] = [hashes.deriveBlake3("creto test"), await hashes.createSha256()];
    const found = lengths.flatMap((length) => {
      const whole = bytes.subarray(3, 3 + length);
      stream.update(whole);
      const parts = [whole.subarray(0, 7), whole.subarray(7)];
      return [derived([whole]), derived(parts), hashes.sha256(whole)];
    });
    return [...found, stream.digest()];
  }
  const [expected, replaced] = [await digests(), { ...hashes }];
  await useFastHashes();
  for (const name of Object.keys(hashes)) assert.notEqual(hashes[name], replaced[name]);
  assert.deepEqual(await digests(), expected);
});
