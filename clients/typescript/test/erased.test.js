// Erased rows in the library. The audits and bundles have the shared verdicts.

import assert from "node:assert/strict";
import { once } from "node:events";
import { openAsBlob, readFileSync } from "node:fs";
import { createServer } from "node:http";
import { test } from "node:test";
import { fileURLToPath } from "node:url";
import { decodeReceipt } from "../src/files.js";
import { Client, ErasedContent, auditBundle, auditExtract, verifyExtract } from "../src/index.js";
import { membersOf, readMember } from "../src/zip.js";
import { Csv, toRow } from "../verifier/csv.js";
import { openDirectory } from "./directory.js";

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

test("a bundle proves the orders that its rows cite, or names them", async (context) => {
  const path = `${vectors}/bundles/erased-by-order`;
  const [directory, original] = [await openDirectory(path), await openAsBlob(`${path}.zip`)];
  const members = {};
  for (const member of await membersOf(original)) {
    const chunks = [];
    for await (const chunk of readMember(original, member)) chunks.push(chunk);
    members[member.name] = Buffer.concat(chunks);
  }
  const frames = members["erasure.orders"].subarray("creto orders\x01".length);
  const end = 4 + frames.readUInt32LE();
  const { key, validUntil, proposal, receipt } = decodeReceipt(frames.subarray(4, end));
  const id = Buffer.from(receipt.leaf.payload).toString("hex");
  const payload = {
    id, topic: "creto.erasure", outcome: "executed", status: "final",
    idempotencyKey: Buffer.from(key).toString("hex"),
    validUntil: Number(validUntil),
    data: frames.subarray(end + 4).toString("base64"),
  };
  const octets = (body) => [200, "application/octet-stream", body];
  const json = (body) => [200, "application/json", JSON.stringify(body)];
  const problem = (status, code) => {
    return [status, "application/problem+json", JSON.stringify({ status, code, detail: code })];
  };
  const routes = {
    "/v1/genesis": octets(readFileSync(`${path}/genesis`)),
    "/v1/extracts/audit": octets(members["1.extract"]),
    "/v1/records/4": json({ chainHash: "", payloads: [payload] }),
    "/v1/records/4/proposal": octets(proposal.bytes),
    [`/v1/payloads/${id}`]: json(payload),
    [`/v1/receipts/${id}`]: octets(
      frames.subarray(frames.indexOf(proposal.bytes) + proposal.bytes.length, end),
    ),
  };
  const respond = (url) => routes[url.split("?")[0]] ?? problem(404, "no_anchor_log");
  const client = await clientOf(context, respond);
  for (const [verdict, unproved] of [["erased", []], ["unproved", [4]]]) {
    const { file, unprovedOrders } = await client.bundle("audit", { allowErased: true });
    const audit = await auditBundle(directory, file, { allowErased: true });
    assert.deepEqual([audit.verdict, unprovedOrders], [verdict, unproved]);
    routes["/v1/records/4"] = problem(403, "forbidden_role");
  }
});
