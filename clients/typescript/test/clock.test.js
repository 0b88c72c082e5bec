// Writes from a host whose clock is wrong.

import assert from "node:assert/strict";
import { test } from "node:test";
import { Client, Refused } from "../src/index.js";

const server = process.env.CRETO_SERVERS?.split(" ")[1];
const skip = !server && "CRETO_SERVERS names no server";

for (const skew of [3_600_000, -3_600_000]) {
  test(`each write executes once with a skew of ${skew} ms`, { skip }, async (t) => {
    const [topic, real] = [`js-skew-${Date.now()}`, Date.now];
    t.mock.method(Date, "now", () => real() + skew);
    const shared = new Client(server);
    const statuses = await Promise.all(["a", "b", "c"].map((data) => shared.submit(data)));
    assert.ok(statuses.every(({ status }) => status === "final"));
    const results = await new Client(server).submitBatch([{ data: "YQ==" }, { data: "YQ==" }]);
    assert.deepEqual(results.map(({ status }) => status), [200, 200]);
    const [ledger, found] = [new Client(server), []];
    const ids = [await ledger.log(1, { topic }), await ledger.log(2, { topic })];
    for await (const { id } of ledger.search({ topic })) found.push(id);
    assert.deepEqual(found, ids);
  });
}

test("a validity changes only if it is the default and cannot have been accepted", async () => {
  for (const [lost, ahead, validUntil, distinct] of [
    [0, -1, undefined, 2],
    [1, -1, undefined, 1],
    [1, 45_001, undefined, 1],
    [1, 3_600_000, undefined, 2],
    [1, -3_600_000, undefined, 2],
    [0, 3_600_000, 2_000_000_000_000, 1],
  ]) {
    const stamps = [];
    const fetch = async (_, { headers }) => {
      if (stamps.push(headers["Valid-Until"]) <= lost) throw new Error("reset");
      const detail = `by the validators' clocks it is ${stamps[0] - ahead}`;
      return Response.json({ field: "Valid-Until", detail }, { status: 400 });
    };
    const ledger = new Client("http://127.0.0.1", { fetch });
    await assert.rejects(ledger.log({}, { topic: "t", validUntil }), Refused);
    assert.equal(new Set(stamps).size, distinct, `${lost} lost, ${ahead} ms ahead`);
  }
});
