// Queries, counts and exports: against the chain of `scripts/check/clients`, and against mocks.

import assert from "node:assert/strict";
import { text } from "node:stream/consumers";
import { test } from "node:test";
import { Client, UnexpectedResponse } from "../src/index.js";

const server = process.env.CRETO_SERVERS?.split(" ")[1];
const skip = !server && "CRETO_SERVERS names no server";
const mock = (send) => new Client("http://nobody", { fetch: async (...call) => send(...call) });

async function all(entries) {
  const found = [];
  for await (const entry of entries) found.push(entry);
  return found;
}

test("a query searches, follows, counts and exports", { skip }, async () => {
  const [ledger, topic, warnings] = [new Client(server), "js/queries", []];
  const orders = [["ada", 5], ["ada", 20], ["bob", 30], ["eve", 40], ["ada", 50]];
  for (const [actor, amount] of orders) await ledger.log({ actor, amount }, { topic });
  const filters = { topic, query: "amount:>10 AND NOT actor:eve" };
  const found = await all(ledger.search(filters));
  assert.deepEqual(found.map(({ event }) => event.amount), [20, 30, 50]);
  const live = ledger.follow({ ...filters, cursor: found[1].cursor });
  assert.equal((await live.next()).value.id, found[2].id);
  await live.return();

  const counts = await ledger.count({ ...filters, by: "actor", top: 1, intervalMs: 86_400_000 });
  const values = [{ value: "ada", count: 2 }];
  const actors = { field: "actor", values, missing: 0, other: 1, approximate: false };
  assert.deepEqual([counts.total, counts.fields, counts.complete], [3, [actors], true]);
  assert.equal(counts.histogram.reduce((sum, { count }) => sum + count, 0), 3);
  const { groups } = await ledger.count({ ...filters, groupBy: ["actor", "note"] });
  const sizes = groups.rows.map((row) => [...row.values, row.count]);
  assert.deepEqual(sizes, [["ada", null, 2], ["bob", null, 1]]);
  const days = await ledger.count({ topic, intervalMs: 86_400_000, timeZone: "+05:30" });
  assert.match(new Date(days.histogram[0].startMs).toJSON(), /T18:30/);
  const misspelt = { topic, query: "amuont:5", onWarning: (message) => warnings.push(message) };
  assert.deepEqual((await ledger.count(misspelt)).lacking, [{ field: "amuont", topics: [topic] }]);
  assert.deepEqual(await all(ledger.search(misspelt)), []);
  assert.match(warnings.join(), /amuont/);

  const columns = ["actor", "topic"];
  const csv = await text(ledger.export({ ...filters, format: "csv", columns }));
  const rows = csv.replaceAll('"', "").trim().split(/\r?\n/);
  assert.deepEqual(rows, ["actor,topic", `ada,${topic}`, `bob,${topic}`, `ada,${topic}`]);
  const lines = (await text(ledger.export({ ...filters, newestFirst: true }))).trim().split("\n");
  assert.deepEqual(lines.map((line) => JSON.parse(line).id), found.map(({ id }) => id).reverse());
  for (const method of ["search", "export"]) {
    await assert.rejects(all(ledger[method]({ query: "actor:ada )" })), { position: 10 });
  }
});

const formOf = ({ body }) => new URLSearchParams(new TextDecoder().decode(body));

/** The `Incomplete` with which a promise rejects, if it does. */
async function incomplete(promise) {
  try {
    await promise;
    return undefined;
  } catch (error) {
    if (error.name !== "Incomplete") throw error;
    return error;
  }
}

function part(counts, other, topics, more) {
  const values = Object.entries(counts).map(([value, count]) => ({ value, count }));
  const count = values.reduce((sum, one) => sum + one.count, 0);
  const body = {
    total: count + other + 1,
    fields: [{ field: "a", values, missing: 1, other, approximate: false }],
    histogram: [{ startMs: 1000, count }],
    lacking: [{ field: "b", topics }],
    ...{ untimed: 1, from: 1, to: 99, complete: true, ...more },
  };
  return Response.json(body, { headers: { "x-creto-times": "since=7" } });
}

for (const other of [0, 2]) {
  test(`a count adds up its parts, of which one omits ${other} occurrences`, async () => {
    const requests = [];
    const ledger = mock((_, request) => {
      requests.push(Object.fromEntries(formOf(request)));
      if (requests.length === 1) return part({ x: 3, y: 2 }, other, ["s", "t"], { next: "5" });
      return part({ y: 2, z: 1 }, 0, ["t"], { complete: false });
    });
    const { counts, codes } = await incomplete(ledger.count({ by: "a", top: 1, since: "1h" }));
    assert.deepEqual(requests[1], { ...requests[0], cursor: "5", to: "99", since: "7" });
    const values = [{ value: "y", count: 4 }];
    assert.deepEqual(counts, {
      total: 10 + other,
      fields: [{ field: "a", values, missing: 2, other: 4 + other, approximate: other > 0 }],
      histogram: [{ startMs: 1000, count: 8 }],
      untimed: 2,
      lacking: [{ field: "b", topics: ["t"] }],
      complete: false,
    });
    assert.deepEqual(codes, other ? ["pruned", "too_many_groups"] : ["pruned"]);
  });
}

test("a count adds up unevaluated events, and warns with their number", async () => {
  const [parts, warnings] = [[{ unevaluated: 2, next: "5" }, { unevaluated: 2 }], []];
  const ledger = mock(() => part({}, 0, [], { warning: "too costly", ...parts.shift() }));
  const onWarning = (message) => warnings.push(message);
  const { counts } = await incomplete(ledger.count({ onWarning }));
  assert.deepEqual([counts.unevaluated, warnings], [4, ["too costly (unevaluated: 4)"]]);
});

test("advice does not reach onWarning, and both have their codes", async () => {
  const heard = [];
  const listener = (kind) => (message, { codes }) => heard.push([kind, message, codes]);
  const listeners = { onWarning: listener("warning"), onAdvice: listener("advice") };
  const advice = { advice: "a", adviceCodes: ["limit_not_rounded"] };
  await mock(() => part({}, 0, [], advice)).count(listeners);
  await mock(() => part({}, 0, [], { warning: "w", warningCodes: ["stale"] })).count(listeners);
  const page = { entries: [], from: 1, to: 1, complete: true, warning: "w", ...advice };
  page.warningCodes = ["hidden_entries"];
  await mock(() => Response.json(page)).search(listeners).next();
  const headers = { "content-type": "text/csv", "x-creto-advice": "a" };
  headers["x-creto-advice-codes"] = "limit_not_rounded";
  await mock(() => new Response("id", { headers })).export(listeners).next();
  const advised = ["advice", "a", ["limit_not_rounded"]];
  const warned = (code) => ["warning", "w", [code]];
  assert.deepEqual(heard, [advised, warned("stale"), warned("hidden_entries"), advised, advised]);
});

test("an export retries only until it has begun, and then fails loudly", async () => {
  const chunks = [Uint8Array.of(1)];
  const pull = (stream) => (chunks[0] ? stream.enqueue(chunks.pop()) : stream.error(new Error()));
  const headers = { "content-type": "text/csv" };
  const body = new ReadableStream({ pull }, { highWaterMark: 0 });
  const responses = [new Response("", { status: 503 }), new Response(body, { headers })];
  const file = mock(() => responses.shift()).export();
  assert.deepEqual((await file.next()).value, Uint8Array.of(1));
  await assert.rejects(file.next(), { name: "Unreachable", message: /incomplete/ });
  await assert.rejects(mock(() => new Response("Sign in")).export().next(), UnexpectedResponse);
});

test("leaving an export ends its request", async () => {
  let signal;
  const body = new ReadableStream({ pull: (stream) => stream.enqueue(Uint8Array.of(1)) });
  const ledger = mock((_, request) => {
    ({ signal } = request);
    return new Response(body, { headers: { "content-type": "text/csv" } });
  });
  for await (const _ of ledger.export()) {
    assert.equal(signal.aborted, false);
    break;
  }
  assert.equal(signal.aborted, true);
});

test("a count keeps the lacking fields of its first part", async () => {
  const last = Response.json({ total: 0, from: 1, to: 99, complete: true });
  const responses = [part({}, 0, ["s"], { next: "5" }), last];
  const { lacking } = await mock(() => responses.shift()).count();
  assert.deepEqual(lacking, [{ field: "b", topics: ["s"] }]);
});

const expired = { adviceCodes: ["records_expired"] };
for (const [members, codes] of [
  [{ complete: false }, ["pruned"]],
  [{ complete: false, warningCodes: ["hidden_entries"] }, ["pruned"]],
  [{ complete: false, warningCodes: ["damaged_records"], ...expired }, ["damaged_records"]],
  [{ warningCodes: ["unevaluated"] }, ["unevaluated"]],
  [{ complete: false, ...expired }, undefined],
  [{ warningCodes: ["hidden_entries"] }, undefined],
]) {
  test(`a read with ${JSON.stringify(members)} fails with ${codes}`, async () => {
    const page = { entries: [], total: 0, from: 1, to: 1, complete: true, ...members };
    const headers = { "content-type": "text/csv", "x-creto-complete": `${page.complete}` };
    headers["x-creto-warning-codes"] = `${page.warningCodes ?? ""}`;
    headers["x-creto-advice-codes"] = `${page.adviceCodes ?? ""}`;
    const ledger = mock((url, request) => {
      assert.deepEqual([url.search, formOf(request).get("q")], ["", "hunter2"]);
      return url.pathname === "/v1/export" ? new Response("id", { headers }) : Response.json(page);
    });

    for (const method of ["search", "count", "export"]) {
      const result = ledger[method]({ query: "hunter2" });
      const failure = await incomplete(method === "count" ? result : all(result));
      assert.deepEqual(failure?.codes, codes, method);
    }
  });
}

test("a follower does not skip pruned records", async () => {
  const entries = [{ id: "a", sequence: 9, index: 0, timeMs: 0, topic: "t" }];
  const ledger = mock(() => Response.json({ entries, from: 9, to: 9, complete: false }));
  await assert.rejects(ledger.follow({ cursor: "2-0" }).next(), { codes: ["pruned"] });
});

test("a stale read is asked for, and tells its age", async (t) => {
  const warn = t.mock.method(console, "warn", () => {});
  const fetch = async (url) => {
    assert.equal(url.search, "?stale=true");
    const headers = { "x-creto-stale-since": "2026-01-01T00:00:00Z" };
    return Response.json({ status: "final", total: 0, complete: true }, { headers });
  };
  const ledger = new Client("http://nobody", { fetch, stale: true });

  await ledger.count();
  assert.deepEqual(ledger.staleSince, new Date("2026-01-01"));
  await ledger.payload("aa");
  assert.match(warn.mock.calls[0].arguments[0], /after 2026-01-01T00:00:00.000Z \(\d+ s ago\)/);
});

test("a secret goes to another host only over TLS, unless HTTP is allowed", () => {
  for (const [url, options] of [
    ["http://ledger.example", { token: "t" }],
    ["http://localhost.example", { token: () => "t" }],
    ["http://user:password@ledger.example", {}],
  ]) {
    assert.throws(() => new Client(url, options), /allowHttp/);
    assert.doesNotThrow(() => new Client(url, { ...options, allowHttp: true }));
  }
  for (const url of ["https://ledger.example", "http://LocalHost:1", "http://[::1]"]) {
    assert.doesNotThrow(() => new Client(url, { token: "t" }));
  }
});

test("a count adds up groups, and says what it cuts", async () => {
  const row = ([value, count, firstMs, lastMs = firstMs]) => {
    return { values: [value], count, firstMs, lastMs };
  };
  const groups = (other, ...rows) => {
    const distinct = rows.length + other;
    return { fields: ["a"], rows: rows.map(row), distinct, other, approximate: false };
  };
  for (const other of [0, 1]) {
    const parts = [
      part({}, 0, [], { groups: groups(other, ["ada", 2, 1], [null, 1, 2]), next: "5-0" }),
      part({}, 0, [], { groups: groups(0, ["bob", 1, 3], ["ada", 1, 4]) }),
    ];
    const ledger = mock((_, request) => {
      assert.match(`${formOf(request)}`, /groupBy=a&maxGroups=100000/);
      return parts.shift();
    });
    const counting = ledger.count({ groupBy: "a", maxGroups: 2 });
    const counts = other ? (await incomplete(counting)).counts : await counting;
    assert.deepEqual(counts.groups, {
      ...groups(1 + other, ["ada", 3, 1, 4], [null, 1, 2]),
      ...{ distinct: 3, approximate: other > 0 },
    });
  }
});
