// The client with wrong arguments, proxies, redirects, rate limits and cancellation.

import assert from "node:assert/strict";
import { once } from "node:events";
import { createServer } from "node:http";
import { test } from "node:test";
import { Client, Refused, UnexpectedResponse } from "../src/index.js";

const FINAL = { status: "final" };

/** A client whose `fetch` is this function, and the requests that it sent. */
function mocked(respond, options = {}, server = "http://ledger.test") {
  const sent = [];
  const fetch = async (url, request) => {
    sent.push({ url, ...request, headers: { ...request.headers } });
    return respond(url, request);
  };
  return [new Client(server, { ...options, fetch }), sent];
}

/** Finalizes every payload, and echoes those of a batch. */
function accept(url, { body }) {
  if (!url.pathname.endsWith(":batch")) return Response.json(FINAL);
  const { payloads } = JSON.parse(new TextDecoder().decode(body));
  return Response.json({ answers: payloads.map((payload) => ({ status: 200, payload })) });
}

const keys = (results) => results.map(({ payload }) => payload.idempotencyKey);

async function listen(t, handler) {
  const server = createServer(handler).listen(0, "127.0.0.1");
  await once(server, "listening");
  t.after(() => server.close().closeAllConnections());
  return [`http://127.0.0.1:${server.address().port}`, server];
}

test("wrong types throw before anything is sent", async () => {
  const [ledger, sent] = mocked(accept);
  for (const data of [4711, [{ a: 1 }], new Float64Array([19.99]), { a: 1 }, null, "\ud83d"]) {
    await assert.rejects(ledger.submit(data), TypeError);
  }
  const options = ["orders", { topic: 1 }, { topics: "a" }, { validUntil: new Date() }];
  for (const wrong of options) await assert.rejects(ledger.submit("x", wrong), TypeError);
  const good = Array.from({ length: 300 }, () => ({ data: "YQ==" }));
  const items = ["YQ==", { data: 1 }, { data: "YQ==", Topic: "a" }, Object.freeze({ data: "" })];
  for (const last of items) {
    await assert.rejects(ledger.submitBatch([...good, last]), /payloads\[300\]/);
  }
  await assert.rejects(ledger.records({ start: 4 }), /use from/);
  await assert.rejects(ledger.stream(4).next(), TypeError);
  assert.deepEqual(sent, []);
});

test("every view of bytes is sent as it is, and a null topic is none", async () => {
  const [ledger, sent] = mocked(accept);
  const { buffer } = Uint8Array.of(0, 97, 0);
  const forms = ["a", Buffer.from("a"), new DataView(buffer, 1, 1), buffer.slice(1, 2)];
  for (const data of forms) await ledger.submit(data, { topic: null });
  for (const { url, body } of sent) assert.deepEqual([url.search, [...body]], ["?wait=500", [97]]);
});

test("a repeated object gives separate payloads that a retry keeps", async () => {
  const [ledger] = mocked(accept);
  const payloads = Array(3).fill({ data: "aGk=" });
  const first = keys(await ledger.submitBatch(payloads));
  assert.equal(new Set(first).size, 3);
  assert.deepEqual(keys(await ledger.submitBatch(payloads)), first);
});

test("batch options derive the keys that a server does", async () => {
  const [ledger] = mocked(accept);
  const payloads = [{ data: "YQ==" }, { data: "YQ==" }, { data: "YQ==", topic: "own" }];
  const options = { topic: "orders", idempotencyKey: "abc", validUntil: 5 };
  const results = await ledger.submitBatch(payloads, options);
  const key = "6437b3ac38465133ffb63b75273a8db5";
  assert.deepEqual(keys(results), [key, "47b1ba3f45c4c234d71acd047b6a26d9", key]);
  assert.deepEqual(results.map(({ payload }) => payload.topic), ["orders", "orders", "own"]);
  assert.deepEqual(payloads[0], { data: "YQ==" });
});

test("a foreign success is never a result", async () => {
  const page = () => new Response("<p>Sign in", { headers: { "content-type": "text/html" } });
  for (const respond of [page, () => Response.json({ status: "ok" }), () => new Response(null)]) {
    const [ledger] = mocked(respond);
    const calls = [
      () => ledger.submit("x"),
      () => ledger.submitBatch([{ data: "YQ==" }]),
      () => ledger.receipt("aa"),
      () => ledger.genesis(),
      () => ledger.status(),
      () => ledger.evidenceFile(0),
      () => ledger.stream({ from: 1 }).next(),
    ];
    for (const call of calls) await assert.rejects(call, UnexpectedResponse);
  }
});

test("a redirect is followed only if it keeps the request, and is named otherwise", async (t) => {
  const methods = [];
  const [target] = await listen(t, (request, response) => {
    methods.push(request.method);
    response.end(JSON.stringify(FINAL));
  });
  let status = 301;
  const [moved] = await listen(t, (request, response) =>
    response.writeHead(status, { location: target + request.url }).end(),
  );
  const namesTarget = (error) => error instanceof Refused && error.message.includes(target);
  await assert.rejects(new Client(moved).submit("x"), namesTarget);
  await assert.rejects(new Client(moved).genesis(), (error) => error.message.includes(target));
  status = 308;
  assert.deepEqual(await new Client(moved).submit("x"), FINAL);
  assert.deepEqual(methods, ["GET", "POST"]);
});

test("a password in a URL is sent as a header and never printed", async () => {
  const [ledger, sent] = mocked(accept, { allowHttp: true }, "http://u:p%40ss@ledger.test/a/");
  await ledger.submit("x");
  assert.equal(sent[0].url.href, "http://ledger.test/a/v1/payloads?wait=500");
  assert.equal(sent[0].headers.Authorization, `Basic ${btoa("u:p@ss")}`);
  assert.throws(() => new Client("u:secret@a"), (error) => !error.message.includes("secret"));
});

test("a token function is called for each request, and its error is not retried", async () => {
  const tokens = ["t0\n", "t1"];
  const token = async () => tokens.shift() ?? Promise.reject(new RangeError("signed out"));
  const [ledger, sent] = mocked(accept, { token }, "https://ledger.test");
  await ledger.submit("x");
  await ledger.submit("x");
  await assert.rejects(ledger.submit("x"), RangeError);
  assert.deepEqual(sent.map(({ headers }) => headers.Authorization), ["Bearer t0", "Bearer t1"]);
});

test("a rate limit is waited out, and only unsent payloads are restamped", async (t) => {
  t.mock.timers.enable({ apis: ["setTimeout", "Date"] });
  const init = { status: 429, headers: { "retry-after": "50" } };
  const limited = () => Response.json({ code: "rate_limited" }, init);
  const pending = Response.json({ status: "pending" }, { status: 202 });
  const responses = [limited(), pending, limited(), Response.json(FINAL), limited()];
  const times = [];
  const [ledger] = mocked((_, { headers }) => {
    times.push([Date.now(), headers["Valid-Until"]].map((ms) => Math.round(ms / 10_000) * 10));
    return responses.shift();
  });
  let result;
  ledger.submit("x").then((status) => (result = status), (error) => (result = error));
  while (!result) {
    await new Promise(setImmediate);
    t.mock.timers.tick(100);
  }
  assert.deepEqual([result, times], [FINAL, [[0, 30], [50, 80], [50, 80], [100, 80]]]);
  await assert.rejects(ledger.status(), Refused);
});

test("return and a signal end a quiet stream and close its connection", async (t) => {
  const [address, server] = await listen(t, (_, response) =>
    response.writeHead(200, { "content-type": "text/event-stream" }).write(": quiet\n\n"),
  );
  const open = async (options) => {
    const stream = new Client(address).stream({ from: 1, ...options });
    const next = stream.next();
    const [, response] = await once(server, "request");
    return { stream, next, closed: once(response, "close") };
  };
  const returned = await open();
  await returned.stream.return();
  assert.equal((await returned.next).done, true);
  await returned.closed;

  const controller = new AbortController();
  const aborted = await open({ signal: controller.signal });
  controller.abort(new RangeError("enough"));
  await assert.rejects(aborted.next, RangeError);
  await aborted.closed;
});

test("proxies of the environment are used, except for loopback and NO_PROXY", async (t) => {
  const seen = [];
  const [proxy, server] = await listen(t, (request, response) => {
    seen.push(request.url);
    response.end(JSON.stringify(FINAL));
  });
  server.on("connect", (request, socket) => {
    seen.push(`${request.url} ${request.headers["proxy-authorization"]}`);
    socket.end("HTTP/1.1 403 Forbidden\r\n\r\n");
  });
  const { env } = process;
  t.after(() => (process.env = env));
  const no = "*.direct.test, 192.0.2.0/24, port.test:81";
  process.env = { HTTP_PROXY: proxy, https_proxy: proxy.replace("//", "//u:p@"), NO_PROXY: no };
  await new Client("http://ledger.test").submit("x");
  await assert.rejects(new Client("https://ledger.test").submit("x", { validUntil: 1 }));
  const url = "http://ledger.test/v1/payloads?wait=500";
  assert.deepEqual(seen, [url, `ledger.test:443 Basic ${btoa("u:p")}`]);

  const direct = t.mock.method(globalThis, "fetch", async () => Response.json(FINAL));
  for (const host of ["localhost", "a.direct.test", "192.0.2.7", "port.test:81"]) {
    await new Client(`http://${host}`).submit("x");
  }
  assert.equal(direct.mock.callCount(), 4);
});

test("a topic with a slash is repeated in the query", async () => {
  const [ledger, sent] = mocked(() => Response.json({ code: "bad_parameter" }, { status: 400 }));
  for (const topic of ["a/b", "a.b"]) {
    await assert.rejects(ledger.log({}, { topic }), Refused);
    await assert.rejects(ledger.extract(topic), Refused);
  }
  assert.deepEqual(
    sent.map(({ url }) => [url.pathname, url.searchParams.get("topic")]),
    [
      ["/v1/intake/a%2Fb", "a/b"],
      ["/v1/extracts/a%2Fb", "a/b"],
      ["/v1/intake/a.b", null],
      ["/v1/extracts/a.b", null],
    ],
  );
});
