import assert from "node:assert/strict";
import { test } from "node:test";
import { toRow } from "../verifier/csv.js";
import { Store } from "../verifier/store.js";

test("the verifier's filter finds text in Latin-1 and binary events", async () => {
  const store = new Store();
  for (const text of ["opened Pr\xfcfung.pdf", "\x09\xff\x0aPr\xc3\xbcfung", "\xff other"]) {
    await store.add(toRow({ timeMs: 0, data: Buffer.from(text, "latin1") }));
  }
  await store.flush();
  assert.equal((await store.matching("prüfung").next()).value.length, 2);
});
