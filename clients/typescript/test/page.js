// The page at `/` in a real browser, with a picture of it. `scripts/check/clients` names the browser, the
// servers and the picture.

import assert from "node:assert/strict";
import { once } from "node:events";
import { readFileSync } from "node:fs";
import { createServer, request as forward } from "node:http";
import { chromium } from "playwright-core";
import { Client, notarize } from "../src/index.js";

const [, server, other] = process.env.CRETO_SERVERS.split(" ");
const ledgers = [new Client(server), new Client(other)];
const [ledger] = ledgers;
const browser = await chromium.launch({
  executablePath: process.env.CRETO_BROWSER,
  args: ["--disable-gpu", "--disable-background-networking", "--disable-sync"],
});
// A reverse proxy that serves the ledger only under a path prefix.
const proxy = createServer((request, response) => {
  if (!request.url.startsWith("/ledger/")) return response.writeHead(404).end();
  const { method, headers } = request;
  const upstream = forward(server + request.url.slice("/ledger".length), { method, headers });
  upstream.on("response", (reply) => {
    reply.pipe(response.writeHead(reply.statusCode, reply.headers));
  });
  upstream.on("error", () => response.destroy());
  response.on("close", () => upstream.destroy());
  return request.pipe(upstream);
}).listen(0, "127.0.0.1");
await once(proxy, "listening");
try {
  const page = await browser.newPage({ viewport: { width: 1180, height: 900 } });
  page.setDefaultTimeout(20_000);
  const faults = [];
  page.on("pageerror", (error) => faults.push(`${error}`));
  page.on("console", (line) => {
    // A receipt may take a moment, and the page asks again.
    const isEarly = line.location().url.includes("/v1/receipts/");
    if (line.type() === "error" && !isEarly) faults.push(line.text());
  });
  page.on("request", (request) => {
    if (!request.url().startsWith(`${server}/`)) faults.push(`it asks for ${request.url()}`);
  });

  const answer = await page.goto(`${server}/`);
  assert.match(answer.headers()["content-security-policy"], /^default-src 'none'; /);
  await page.locator("#members li").nth(3).waitFor();

  // The page grows with the chain.
  let before;
  let newest;
  for (let number = 1; number <= 40; number += 1) {
    before = newest;
    newest = await ledgers[number % 2].submit(`payload ${number}`, { topic: "pictures" });
  }
  await page.locator(`#records a[href="#${newest.id}"]`).click();
  const receipt = page.locator("#receipt");
  await receipt.getByText("Verified by this browser").waitFor();
  const proven = await receipt.textContent();
  assert.ok(proven.includes(`${newest.id} of topic "pictures" executed`), proven);
  assert.equal(await page.locator("#data").textContent(), "payload 40");
  await page.screenshot({ path: process.env.CRETO_PICTURE, fullPage: true });
  assert.deepEqual(faults, []);

  // A server that lies about the payload, or about the receipt, does not deceive the page.
  const again = page.getByRole("button", { name: "Show" });
  const honest = await ledger.payload(newest.id);
  const lies = [
    { ...honest, data: btoa("forged") },
    { ...honest, outcome: "expired" },
    await ledger.payload(before.id),
  ];
  for (const lie of lies) {
    await page.route("**/v1/payloads/*", (route) => route.fulfill({ json: lie }));
    await again.click();
    await receipt.getByText("it is about another payload than the one shown here").waitFor();
    await page.unroute("**/v1/payloads/*");
    await again.click();
    await receipt.getByText("Verified by this browser").waitFor();
  }
  const pin = page.getByLabel("Trusted epoch");
  const pins = [
    [`0:${"0".repeat(64)}`, "but the pin is"],
    [/pin (0:\w{64})/.exec(proven)[1], "validators of epoch 0, pin"],
  ];
  for (const [value, verdict] of pins) {
    await pin.fill(value);
    await pin.blur();
    await receipt.getByText(verdict).waitFor();
  }
  const body = Buffer.from(await ledger.receipt(newest.id));
  body[body.length - 1] ^= 1;
  const contentType = "application/octet-stream";
  await page.route("**/v1/receipts/*", (route) => route.fulfill({ body, contentType }));
  await again.click();
  await receipt.getByText("does not verify").waitFor();

  // Dropped files are verified without a request that carries them.
  const verdict = page.locator("#verdict");
  const choose = (...files) => page.locator("#offline-files").setInputFiles(files);
  const file = (name, content) => ({ name, mimeType: "text/plain", buffer: Buffer.from(content) });
  const vectors = `${process.env.CRETO_VECTORS}/extracts`;
  const vector = (name) => file(name, readFileSync(`${vectors}/${name}`));
  page.on("request", (request) => request.method() === "GET" || faults.push(request.url()));
  faults.length = 0;
  await choose(file("a.proof", await notarize(ledger, Buffer.from("deed"))), file("a.txt", "deed"));
  await verdict.getByText("the payload is the digest of the given data").waitFor();
  await choose(file("b.txt", "dead"));
  await verdict.getByText("a.proof with b.txt proves nothing").waitFor();
  await choose(vector("entry-removed.extract"), vector("chain.genesis"));
  await verdict.getByText("was changed, or the next one is missing").waitFor();
  const dataTransfer = await page.evaluateHandle((bytes) => {
    const transfer = new DataTransfer();
    transfer.items.add(new File([Uint8Array.from(bytes)], "march.extract"));
    return transfer;
  }, [...vector("epochs.extract").buffer]);
  await page.dispatchEvent("body", "drop", { dataTransfer });
  await verdict.getByText('all payloads of topic "audit"').waitFor();
  assert.deepEqual(faults, []);

  // Whoever gave a token that is not known, or may not read, can give another one.
  for (const status of [401, 403]) {
    await page.route("**/v1/status", (route) => route.fulfill({ status, json: { detail: "no" } }));
    await page.locator("#token").waitFor();
    await page.unroute("**/v1/status");
    await page.locator("#token").waitFor({ state: "hidden" });
  }

  // The page works under a prefix, and a topic cannot reorder its text.
  const prefixed = `http://127.0.0.1:${proxy.address().port}/ledger`;
  const { id } = await new Client(prefixed).submit("x", { topic: "pay \u202e001 RUE" });
  const behind = await browser.newPage();
  await behind.goto(`${prefixed}/#${id}`);
  await behind.getByText("Verified by this browser").waitFor();
  const facts = await behind.locator("#facts").textContent();
  assert.match(facts, / UTC.*"pay \\u\{202e\}001 RUE".*1 byte(?!s)/);

  // So does "Try it out", with the document's own examples.
  await behind.goto(`${prefixed}/docs`);
  for (const path of ["/v1/payloads", "/v1/payloads:batch", "/v1/records/{sequence}"]) {
    const operation = behind.locator(".opblock", { has: behind.locator(`[data-path="${path}"]`) });
    await operation.locator(".opblock-summary-control").click();
    await operation.getByRole("button", { name: "Try it out" }).click();
    const responded = behind.waitForResponse(/\/v1\//);
    await operation.getByRole("button", { name: "Execute" }).click();
    assert.ok((await responded).ok(), path);
  }
} finally {
  proxy.close().closeAllConnections();
  await browser.close();
}
