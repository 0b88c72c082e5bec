// Readers whose ledger is restored between two requests.

import assert from "node:assert/strict";
import { test } from "node:test";
import { Client } from "../src/index.js";

const resume = { chain: "new", from: 6 };
const restored = () => Response.json({ code: "chain_restored", resume }, { status: 409 });
const named = (chain) => (chain ? { "x-creto-chain": chain } : {});

function page(chain, sequence, fields) {
  const entries = [{ id: "a", sequence, index: 0, timeMs: 0, topic: "t", ...fields }];
  const body = { entries, complete: true, from: 1, to: sequence };
  return Response.json(body, { headers: named(chain) });
}

function stream(chain, sequence) {
  const record = JSON.stringify({ sequence, chainHash: chain });
  const headers = { "content-type": "text/event-stream", ...named(chain) };
  return new Response(`id: ${sequence}\nevent: record\ndata: ${record}\n\n`, { headers });
}

const LATER_PAGE = { limit: "1000" };

/** Reads `count` items from a server with these responses. The last query also has `more`. */
async function read(responses, count, open, more = {}) {
  const [items, queries, warnings] = [[], [], []];
  const fetch = async (url, { body }) => {
    const form = new URLSearchParams(new TextDecoder().decode(body));
    queries.push(Object.fromEntries([...url.searchParams, ...form]));
    return responses.shift();
  };
  const onWarning = (_, details) => warnings.push(details);
  for await (const item of open(new Client("http://nobody", { fetch }), onWarning)) {
    if (items.push(item) === count) break;
  }
  assert.deepEqual(warnings, [{ codes: ["chain_restored"], ...resume }]);
  assert.deepEqual(queries.at(-1), { from: "6", chain: "new", ...more });
  return { items, queries };
}

test("follow resumes at the restore point", async () => {
  const status = Response.json({ sequence: 7 }, { headers: named("old") });
  const responses = [status, page("old", 8), page("old", 9), restored(), page("new", 6)];
  const follow = (ledger, onWarning) => ledger.follow({ onWarning });
  const { items, queries } = await read(responses, 3, follow, LATER_PAGE);
  const positions = items.map(({ chain, cursor }) => `${chain} ${cursor}`);
  assert.deepEqual(positions, ["old 8-0", "old 9-0", "new 6-0"]);
  assert.deepEqual(queries[1], { from: "8", chain: "old" });
  assert.deepEqual(queries[2], { from: "9", chain: "old", limit: "1000" });
});

test("a follower names the record of its cursor as its first", async () => {
  const body = { ...(await page("old", 8).json()), next: "8-0" };
  const responses = [Response.json(body, { headers: named("old") }), restored(), page("new", 6)];
  const follow = (ledger, onWarning) => ledger.follow({ cursor: "2-0", onWarning });
  const { queries } = await read(responses, 2, follow, LATER_PAGE);
  assert.deepEqual([queries[1].cursor, queries[1].from], ["8-0", "8"]);
});

test("follow resumes if the restore precedes the download of a large event", async (t) => {
  // Each reading of the clock uses up the wait for a server that lags behind.
  let now = 0;
  t.mock.method(Date, "now", () => (now += 60_000));
  const unknown = Response.json({ code: "unknown_payload" }, { status: 404 });
  const responses = [page("old", 8, { parts: 2 }), unknown, restored(), restored(), page("new", 6)];
  const follow = (ledger, onWarning) => ledger.follow({ cursor: "7-0", onWarning });
  assert.equal((await read(responses, 1, follow, LATER_PAGE)).items[0].cursor, "6-0");
});

test("a search from a saved cursor resumes only in the order of records", async () => {
  const search = (newestFirst) => (ledger, onWarning) =>
    ledger.search({ cursor: "9-0", chain: "old", newestFirst, onWarning });
  await read([restored(), page("new", 6)], 1, search(false));
  await assert.rejects(read([restored()], 1, search(true)), (error) => {
    assert.deepEqual(error.problem.resume, resume);
    return true;
  });
});

test("a stream resumes at the restore point", async () => {
  // If only the last record was discarded, the server accepts the request that repeats it.
  for (const [from, second] of [[8, restored()], [6, stream("new", 6)]]) {
    const responses = [stream("old", from), second, stream("new", 6)];
    const follow = (ledger, onWarning) => ledger.stream({ from, onWarning });
    const { items, queries } = await read(responses, 2, follow);
    assert.deepEqual(items.map(Object.values), [[from, "old"], [6, "new"]]);
    assert.equal(queries[1].chain, "old");
  }
});
