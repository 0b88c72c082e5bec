// Logging, searching and extracting, against the chain of `scripts/check/clients`.

import assert from "node:assert/strict";
import { test } from "node:test";
import { Client } from "../src/index.js";

const server = process.env.CRETO_SERVERS?.split(" ")[1];
const skip = !server && "CRETO_SERVERS names no server";

async function all(entries) {
  const found = [];
  for await (const entry of entries) found.push(entry);
  return found;
}

test("events are logged once, found, followed and extracted", { skip }, async () => {
  const [ledger, topic, ids] = [new Client(server), "js/events", []];
  const payment = { user: "u1", paid: true, subject: "x", empty: [{}, [], null] };
  const events = [payment, [1, 2], "a\nb", new Uint8Array(150_000).fill(255)];
  const options = { topic, subject: "o/1", idempotencyKey: "k", validUntil: Date.now() + 40_000 };
  for (const event of [...events, ...events]) ids.push(await ledger.log(event, options));
  const found = await all(ledger.search({ topic: [topic, "other"], subject: "o/1", since: "1h" }));
  assert.deepEqual([...found, ...found].map(({ id }) => id), ids);
  assert.deepEqual(found.map(({ event }) => event), events);
  const paid = ledger.search({ topic, actor: "u1", fields: { paid: true } });
  assert.deepEqual(await all(paid), found.slice(0, 1));
  assert.equal((await ledger.sources({ topic })).sources[0].entries, events.length);

  const stop = new AbortController();
  const live = ledger.follow({ topic, cursor: found[3].cursor, signal: stop.signal });
  const next = live.next();
  await ledger.log(new RangeError("late"), { topic });
  assert.deepEqual((await next).value.event, { name: "RangeError", message: "late" });
  stop.abort();
  await assert.rejects(live.next(), { name: "AbortError" });

  const { payloads, file } = await ledger.extract(topic, { since: "1h", until: found[2].time });
  assert.ok(payloads === 2 && file.size > 0);
  const until = Date.now();
  assert.equal((await ledger.extract(topic, { until, marginMs: 0 })).untilMs, until);
  const hour = await ledger.extract(topic, { since: "1h", until: "now" });
  assert.ok(hour.untilMs >= until);
  assert.equal(hour.untilMs - hour.sinceMs, 3_600_000);
  assert.ok(await ledger.log({}, { topic: "js-no-subject", subject: "" }));
});

test("log refuses a value that JSON would lose", async () => {
  const ledger = new Client("http://localhost", { fetch: () => assert.fail("it was sent") });
  const opaque = [new Blob(["a"]), new Headers({ a: "b" }), new URLSearchParams("a=1"), /a/];
  for (const value of [...opaque, NaN, -Infinity, new Date(NaN)]) {
    for (const event of [value, { a: [value] }]) {
      await assert.rejects(ledger.log(event, { topic: "t" }), /^TypeError: .* no JSON form/);
    }
  }
});

test("no option is dropped", async () => {
  const ledger = new Client("http://localhost", { fetch: () => assert.fail("it was sent") });
  for (const call of [
    () => ledger.submit("x", { topic: "t", subject: "s" }),
    () => ledger.log({}, { topic: "t", actor: "u1" }),
    () => ledger.log(undefined, { topic: "t" }),
    () => ledger.search({ user: "u1" }).next(),
    () => ledger.follow({ until: "1h" }).next(),
    () => ledger.extract("t", { subject: "s" }),
  ]) {
    await assert.rejects(call, TypeError);
  }
  for (const fields of ["a=1", ["a=1"], new Map(), new URLSearchParams("a=1")]) {
    await assert.rejects(ledger.search({ fields }).next(), /plain object/);
  }
  for (const a of [null, undefined]) {
    await assert.rejects(ledger.search({ fields: { a } }).next(), /the field a is/);
  }
});

test("64-bit integers are logged exactly, and read exactly", { skip }, async () => {
  const [ledger, topic] = [new Client(server), `js-integers-${Date.now()}`];
  const ids = [900000000000000123n, 2n ** 64n - 1n, -(2n ** 63n), 2n ** 53n];
  const others = [2 ** 53 - 1, 0.12345678901234568, 1e300, '\\"900000000000000123\\'];
  const event = { others, "900000000000000123": null, ids };
  await ledger.log(event, { topic });
  assert.deepEqual((await all(ledger.search({ topic })))[0].event, event);
});
