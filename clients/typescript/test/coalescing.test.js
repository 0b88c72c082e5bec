// Concurrent submissions share batch requests, and each keeps its own result.

import assert from "node:assert/strict";
import { test } from "node:test";
import { Client } from "../src/index.js";

/** A client of a server whose result for a payload depends on its data. */
function mocked(t, options = {}, onBatch = () => undefined) {
  // All calls of a test begin at the same time, even on a busy machine.
  t.mock.method(performance, "now", () => 0);
  const [batches, seen] = [[], []];
  const result = (payload) => {
    const data = atob(payload.data);
    const isFirst = !seen.some((one) => one.data === payload.data);
    seen.push(payload);
    if (data === "stuck") return new Promise(() => {});
    if (!data) return { status: 400, problem: { code: "empty" } };
    if (data === "forbidden") return { status: 403, problem: { code: data } };
    if (data === "limited" && isFirst) return { status: 429, problem: { code: "rate_limited" } };
    const isPending = data === "pending" && isFirst;
    const status = isPending ? "pending" : "final";
    return { status: isPending ? 202 : 200, payload: { ...payload, status } };
  };
  const respond = async (url, { body, headers, signal }) => {
    if (url.pathname.endsWith(":batch")) {
      const { payloads } = JSON.parse(new TextDecoder().decode(body));
      batches.push({ token: headers.Authorization, payloads, signal });
      return onBatch() ?? Response.json({ answers: await Promise.all(payloads.map(result)) });
    }
    const { status, payload, problem } = await result({
      data: Buffer.from(body).toString("base64"),
      ...(url.searchParams.has("topic") && { topic: url.searchParams.get("topic") }),
      idempotencyKey: headers["Idempotency-Key"],
      validUntil: Number(headers["Valid-Until"]),
    });
    return Response.json(payload ?? problem, { status });
  };
  const fetch = (url, request) =>
    new Promise((resolve, reject) => {
      request.signal.addEventListener("abort", () => reject(request.signal.reason));
      respond(url, request).then(resolve, reject);
    });
  return { ledger: new Client("http://ledger.test", { ...options, fetch }), batches, seen };
}

const submitAll = (ledger, all) =>
  Promise.all(all.map((data, n) => ledger.submit(data, { topic: `t${n}` }).catch((e) => e)));

test("equal calls share a batch and stay separate", async (t) => {
  const { ledger, batches } = mocked(t);
  const results = await submitAll(ledger, Array(4).fill("equal"));
  assert.deepEqual(results.map(({ topic }) => topic), ["t0", "t1", "t2", "t3"]);
  assert.equal(new Set(results.map(({ idempotencyKey }) => idempotencyKey)).size, 4);
  assert.deepEqual(batches.map(({ payloads }) => payloads.length), [3]);
});

test("sequential calls wait for no timer", async (t) => {
  const { ledger, batches } = mocked(t);
  t.mock.timers.enable({ apis: ["setTimeout"] });
  for (const data of "abc") assert.equal((await ledger.submit(data)).status, "final");
  assert.deepEqual(batches, []);
});

test("errors and retries affect only their own call", async (t) => {
  const { ledger, seen } = mocked(t);
  const results = await submitAll(ledger, ["first", "forbidden", "", "pending", "last"]);
  const words = results.map((one) => one.problem?.code ?? one.status);
  assert.deepEqual(words, ["final", "forbidden", "empty", "final", "final"]);
  const [first, retry] = seen.filter(({ data }) => atob(data) === "pending");
  assert.deepEqual([first, seen.length], [retry, 6]);
});

test("a pending request holds back nothing, and an aborted call is not sent", async (t) => {
  const { ledger, seen, batches } = mocked(t);
  const [early, late] = [new AbortController(), new AbortController()];
  const aborted = (data, { signal }) =>
    assert.rejects(ledger.submit(data, { signal }), { name: "AbortError" });
  const calls = [aborted("stuck", late), aborted("unsent", early)];
  const others = submitAll(ledger, ["a", "b"]);
  for (let turn = 0; turn < 20; turn++) await null;
  early.abort();
  await others;
  assert.deepEqual(seen.map(({ data }) => atob(data)), ["stuck", "a", "b"]);

  calls.push(aborted("stuck", late), aborted("stuck", late));
  while (batches.length < 2) await new Promise(setImmediate);
  late.abort();
  await Promise.all(calls);
  assert.ok(batches[1].signal.aborted);
});

test("a missing batch route falls back to single requests", async (t) => {
  const { ledger, batches } = mocked(t, {}, () => new Response("", { status: 404 }));
  for (const _ of [1, 2]) {
    assert.ok((await submitAll(ledger, [..."abc"])).every(({ status }) => status === "final"));
  }
  assert.equal(batches.length, 1);
});

test("each call retries after a rate-limited batch", async (t) => {
  const responses = [Response.json({ code: "rate_limited" }, { status: 429 })];
  const { ledger, seen } = mocked(t, {}, () => responses.pop());
  assert.ok((await submitAll(ledger, [..."abcd"])).every(({ status }) => status === "final"));
  assert.deepEqual([responses.length, seen.length], [0, 4]);
});

test("a batch with an unknown outcome is retried with the same validity", async (t) => {
  const redirect = new Response("", { status: 303, headers: { Location: "/elsewhere" } });
  for (const response of [Response.json({}), redirect]) {
    const { ledger, batches } = mocked(t, {}, () => response);
    const results = await submitAll(ledger, ["first", "limited", "last"]);
    assert.deepEqual(results[1], { ...batches[0].payloads[0], status: "final" });
  }
});

test("calls with different tokens share no batch", async (t) => {
  const tokens = [..."ababab"];
  const { ledger, batches } = mocked(t, { token: () => tokens.shift(), allowHttp: true });
  await submitAll(ledger, [...tokens]);
  const sent = batches.map(({ token, payloads }) => [token, ...payloads.map((p) => atob(p.data))]);
  assert.deepEqual(sent, [["Bearer a", "a", "a"], ["Bearer b", "b", "b"]]);
});

test("coalescing can be turned off", async (t) => {
  const { ledger, batches, seen } = mocked(t, { coalesce: false });
  await submitAll(ledger, [..."abc"]);
  assert.deepEqual([batches.length, seen.length], [0, 3]);
});

test("logs of a topic share a batch and keep their own results", async (t) => {
  t.mock.method(performance, "now", () => 0);
  const batches = [];
  const answer = (topic, text) =>
    text === "forbidden"
      ? { status: 403, problem: { code: text } }
      : { status: 200, result: { entries: 1, ids: [`${topic} ${text}`] } };
  const fetch = async (url, { body }) => {
    const text = new TextDecoder().decode(body);
    if (url.pathname !== "/v1/intake:batch") {
      return Response.json(answer(decodeURIComponent(url.pathname.split("/").at(-1)), text).result);
    }
    const { requests } = JSON.parse(text);
    batches.push(requests);
    const answers = requests.map(({ data }) => answer(url.searchParams.get("topic"), atob(data)));
    return Response.json({ answers });
  };

  const ledger = new Client("http://ledger.test", { fetch });
  const results = await Promise.all([
    ledger.log(1, { topic: "a/b" }),
    ledger.log(2, { topic: "a/b" }),
    ledger.log(Buffer.from("forbidden"), { topic: "a/b" }).catch((error) => error.problem.code),
    ledger.log(Buffer.from("bytes"), { topic: "a/b", subject: "order" }),
    ledger.log(3, { topic: "other" }),
  ]);

  assert.deepEqual(results, ["a/b [1]", "a/b [2]", "forbidden", "a/b bytes", "other [3]"]);
  assert.equal(batches.length, 1);
  const kinds = batches[0].map(({ contentType, subject }) => `${contentType} ${subject}`);
  const octets = "application/octet-stream";
  assert.deepEqual(kinds, ["application/json undefined", `${octets} undefined`, `${octets} order`]);
  assert.equal(new Set(batches[0].map(({ idempotencyKey }) => idempotencyKey)).size, 3);
});
