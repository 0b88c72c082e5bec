// Erased rows in the library. The audits and bundles have the shared verdicts.

import assert from "node:assert/strict";
import { once } from "node:events";
import { readFileSync } from "node:fs";
import { createServer } from "node:http";
import { test } from "node:test";
import { fileURLToPath } from "node:url";
import { Client, ErasedContent, auditExtract, verifyExtract } from "../src/index.js";
import { Csv, toRow } from "../verifier/csv.js";

const vectors = process.env.CRETO_VECTORS ?? fileURLToPath(import.meta.resolve("../../vectors"));
const read = (name) => readFileSync(`${vectors}/audits/${name}`);
const genesis = read("erased.genesis");

async function clientOf(context, respond) {
  const server = createServer((request, response) => {
    const [status, type, body] = respond(request.url);
    response.writeHead(status, { "content-type": type, connection: "close" }).end(body);
  });
  await once(server.listen(0, "127.0.0.1"), "listening");
  context.after(() => server.close());
  return new Client(`http://127.0.0.1:${server.address().port}`);
}

test("erased rows need the caller's consent, and equal the shared ones", async () => {
  for (const check of [verifyExtract, auditExtract]) {
    const [file, csv, lines] = [read("erased-reasons.extract"), new Csv(false), []];
    await assert.rejects(check(file, genesis), ErasedContent);
    const onEntry = (entry) => lines.push(csv.line(toRow(entry)));
    await check(file, genesis, { allowErased: true, onEntry });
    assert.equal(csv.header + lines.join(""), `${read("erased.csv")}`);
  }
});

test("a download has the version that its rows need", async (context) => {
  const served = read("erased-after-the-header.extract");
  const client = await clientOf(context, () => [200, "application/octet-stream", served]);
  await assert.rejects(client.extract("audit", { genesis }), ErasedContent);
  const { file } = await client.extract("audit", { genesis, allowErased: true });
  assert.deepEqual(new Uint8Array(await file.arrayBuffer()), new Uint8Array(served).with(13, 2));
});

test("a search continues after an entry that was hidden since its listing", async (context) => {
  const page = { entries: [{ id: "a", parts: ["p"] }, { id: "b" }], complete: true };
  const problem = { status: 410, code: "erased", title: "Gone", detail: "it is hidden" };
  const client = await clientOf(context, (url) =>
    url.startsWith("/v1/entries/")
      ? [410, "application/problem+json", JSON.stringify(problem)]
      : [200, "application/json", JSON.stringify(page)],
  );
  const seen = [];
  for await (const { id } of client.search({ onWarning: (text) => seen.push(text) })) seen.push(id);
  assert.deepEqual(seen, ["entry a is erased", "b"]);
});

test("a search marks events that lack a part, and continues", async (context) => {
  const entries = [{ id: "a", parts: 2, incomplete: true }, { id: "b", parts: 2 }, { id: "c" }];
  const problem = { status: 404, code: "missing_part", title: "Not Found", detail: "it is pruned" };
  const fetched = [];
  const client = await clientOf(context, (url) => {
    if (!url.startsWith("/v1/entries/")) {
      return [200, "application/json", JSON.stringify({ entries, complete: true })];
    }
    fetched.push(url.slice(0, "/v1/entries/b".length));
    return [404, "application/problem+json", JSON.stringify(problem)];
  });
  const seen = [];
  for await (const { id, incomplete } of client.search()) seen.push([id, Boolean(incomplete)]);
  assert.deepEqual(seen, [
    ["a", true],
    ["b", true],
    ["c", false],
  ]);
  assert.deepEqual(fetched, ["/v1/entries/b"]);
});
