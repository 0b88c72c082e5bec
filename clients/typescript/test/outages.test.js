// `follow` and `stream` through outages that are longer than any other call waits.

import assert from "node:assert/strict";
import { test } from "node:test";
import { Client, Refused, Unreachable } from "../src/index.js";

const typed = (body, type) => new Response(body, { headers: { "content-type": type } });
const outage = () => [null, new Response("", { status: 503 }), typed("maintenance", "text/html")];

/** A client that gets these responses, an hour apart. `null` is a failed connection. */
function scripted(t, ...responses) {
  let now = Date.now();
  t.mock.method(Date, "now", () => now);
  const fetch = async () => {
    now += 3_600_000;
    return responses.shift() ?? Promise.reject(new Error("refused"));
  };
  return new Client("http://127.0.0.1", { fetch });
}

function page(sequence, parts) {
  const entries = [{ id: String(sequence), sequence, index: 0, timeMs: 1, parts }];
  return Response.json({ entries, complete: true, from: sequence, to: sequence });
}

test("follow warns and resumes, but throws a refusal", async (t) => {
  const rest = [typed("large", "application/octet-stream"), new Response("", { status: 401 })];
  const ledger = scripted(t, page(1), ...outage(), page(2, 2), null, ...rest);
  const onWarning = t.mock.fn();
  const entries = ledger.follow({ since: "1h", onWarning });
  for (const id of ["1", "2"]) assert.equal((await entries.next()).value.id, id);
  assert.equal(onWarning.mock.callCount(), 2);
  await assert.rejects(entries.next(), Refused);
});

test("stream resumes", async (t) => {
  t.mock.method(console, "warn", () => {});
  const stream = (id) =>
    typed(`id: ${id}\nevent: record\ndata: {"sequence":${id}}\n\n`, "text/event-stream");
  const records = scripted(t, stream(1), ...outage(), stream(2)).stream({ from: 1 });
  for (const sequence of [1, 2]) assert.equal((await records.next()).value.sequence, sequence);
  await records.return();
});

test("follow does not begin at the sequence of a starting server", async (t) => {
  const starting = Response.json({ sequence: 0, ready: false });
  const entries = scripted(t, starting, page(7), page(8)).follow();
  assert.equal((await entries.next()).value.id, "8");
  await entries.return();
});

test("follow of a wrong address fails", async (t) => {
  await assert.rejects(scripted(t).follow({ since: "1h" }).next(), Unreachable);
});
