// The page at `/` in a real browser, with a picture of it. `scripts/check/clients` names the browser, the
// servers and the picture.

import assert from "node:assert/strict";
import { createHash } from "node:crypto";
import { once } from "node:events";
import { readFileSync } from "node:fs";
import { createServer, request as forward } from "node:http";
import { Client, auditBundle, notarize, verifyExtract, verifyProof } from "../src/index.js";
import { assertAccessible, download, ingest, launch, listed, search, view } from "./browser.js";

const [, server, other] = process.env.CRETO_SERVERS.split(" ");
const ledgers = [new Client(server), new Client(other)];
const [ledger] = ledgers;
const browser = await launch();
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

/** Pages cover every record with payloads once, and a record opens by its sequence. */
async function browseRecords(page, newest) {
  const records = [];
  for (let from = 1; from <= newest.sequence; ) {
    const found = await ledger.records({ from });
    records.push(...found.records.filter(({ sequence }) => sequence <= newest.sequence));
    from = found.next;
  }
  const filled = records.filter(({ payloads }) => payloads.length);
  const expected = filled.map(({ sequence }) => `${sequence}`).reverse().slice(0, 30);
  const sequences = page.locator("#records li > a");
  const seen = await sequences.allTextContents();
  while (seen.length < expected.length) {
    await page.locator("#records-older").press("Enter");
    await page.locator("#records-range").getByText(new RegExp(` to ${seen.at(-1) - 1}$`)).waitFor();
    seen.push(...(await sequences.allTextContents()));
  }
  assert.deepEqual(seen.slice(0, expected.length), expected);
  await page.locator("#records-live").press("Enter");
  await page.locator("#id").fill(`${newest.sequence}`);
  await page.keyboard.press("Enter");
  await page.locator("#record-facts").getByText(newest.chainHash).waitFor();
  await page.locator(`#record-payloads a[href="#${newest.id}"]`).press("Enter");
  await page.locator("#data").getByText("payload 40").waitFor();
}

/** Who deleted a Secret, what else did they do, and which sender is silent? */
async function investigate(page) {
  // Three unedited lines that kube-apiserver 1.34.3 logged for kubectl requests, with RBAC and
  // config/samples/shippers/kubernetes-audit-policy.yaml.
  const log = readFileSync(new URL("kubernetes-audit.jsonl", import.meta.url), "utf8");
  const [read, ...deeds] = log.trimEnd().split("\n").map((line) => JSON.parse(line));
  // Copies of the read push the deletion off the first page.
  const reads = Array(50).fill(read);
  await ingest(server, "page-audit", [...deeds, ...reads]);
  await view(page, "Sources");
  await page.getByRole("row", { name: /billing.*never.*Silent/ }).waitFor();
  await assertAccessible(page);
  await page.locator("#source-rows").getByText("page-audit").click();
  await listed(page, reads.map(() => `alicegetprod/secrets/db${read.sourceIPs[0]}success`));
  await page.locator("#total").getByText("52 events").waitFor();
  await page.screenshot({ path: process.env.CRETO_PICTURE });
  await page.locator("#entries").getByText("prod/secrets/db", { exact: true }).first().click();
  await page.locator("#total").getByText("51 events").waitFor();
  await page.locator("#entries-older").press("Enter");
  await listed(page, ["ci botdeletecollection"]);

  await page.getByRole("link", { name: "Remove the filter subject: prod/secrets/db" }).click();
  await page.locator("#total").getByText("52 events").waitFor();
  await search(page, { actor: "ci bot", since: "1h" });
  await page.reload();
  await listed(page, ["deletecollection", "denied"]);
  assert.equal(await page.locator("[name=query]").inputValue(), 'actor:"ci bot"');
  const extract = await download(page, "Download extract");
  assert.equal((await verifyExtract(extract, await ledger.genesis())).payloads, 52);
  await page.getByText('not actor:"ci bot"').waitFor();
  await assertAccessible(page);
  await search(page, { text: "subject:prod/* responseStatus.code:403 CI Bot" });
  await listed(page, ["denied"]);
  await search(page, { text: "action:delete subject:prod/secrets/*" });
  await listed(page, ["ci botdeletecollection"]);
  await search(page, { actor: "ci bot", since: "2200-01-01" });
  await listed(page, []);
  await page.locator("[name=period]").selectOption("7d");
  assert.equal(await page.locator("[name=since]").inputValue(), "7d");
  await listed(page, ["deletecollection", "denied"]);
  await page.getByRole("button", { name: "Clear" }).click();
  await page.waitForURL(/#search\?$/);
  await search(page, { topic: "page-quiet", until: "now" });
  const closed = await download(page, "Download extract");
  assert.ok((await verifyExtract(closed, await ledger.genesis())).untilMs);
  const settings = JSON.stringify({ version: 1, topics: ["page-quiet"], maxDelayMs: 900_000 });
  const own = { "audit.json": new Blob([settings]), genesis: new Blob([await ledger.genesis()]) };
  const bundle = new Blob([await download(page, "Download audit bundle")]);
  assert.equal((await auditBundle(own, bundle)).verdict, "unanchored");

  for (const [type, bytes] of [
    ["text/plain", "\x1b[31mred\x1b[0m alert\nK\xf6ln"],
    ["application/x-protobuf", "\n\x0c\x12\n\x12\x08\x2a\x06\n\x04paid"],
  ]) {
    const request = { headers: { "Content-Type": type }, body: Buffer.from(bytes, "latin1") };
    await fetch(`${server}/v1/intake/page-lines`, { method: "POST", ...request });
  }
  await search(page, { topic: "page-lines" });
  await listed(page, ["paid", "Köln", "red alert"]);
  await page.locator("#entries").getByText("paid").click();
  await page.locator("#data").getByText('"body": "paid"').waitFor();
  await page.keyboard.press("Escape");
  await page.locator("#details").waitFor({ state: "hidden" });
}

async function searchEntries(page) {
  const steps = ["created", "paid", "packed", "shipped", "delivered", "returned"];
  const order = (step) => ({ subject: "order-17", step, by: "warehouse-2" });
  const markup = { subject: "<img src=x>\u202e001", note: "<b>bold</b>\u202e" };
  const large = { subject: "scan", image: "x".repeat(200_000) };
  await ingest(server, "page-other", [markup, large]);
  for (const step of steps) await ingest(server, "page-orders", [order(step)]);

  await search(page, { topic: "page-orders" });
  await listed(page, steps.toReversed());
  await search(page, { sha256: createHash("sha256").update(JSON.stringify(large)).digest("hex") });
  await listed(page, ["Stored in 3 parts"]);
  await page.locator("#entries td:first-child a").click();
  await page.locator("#facts").getByText("3 parts").waitFor();
  assert.equal(`${await download(page, "Download event")}`, JSON.stringify(large));

  await search(page, { subject: markup.subject, sender: "anonymous" });
  await listed(page, ["<img src=x>\\u{202e}001"]);
  await page.locator("#entries td:first-child a").click();
  await page.locator("#data").getByText("<b>bold</b>\\u{202e}").waitFor();
  assert.equal(await page.locator("main img, main b").count(), 0);
  assert.doesNotMatch(await page.locator("main").textContent(), /\u202e/);

  await search(page, { topic: "page-orders", sender: "nobody" });
  await listed(page, []);
  const { entries } = await (await fetch(`${server}/v1/entries?topic=page-orders`)).json();
  const [since, until] = [entries[1], entries[3]].map(({ timeMs }) => new Date(timeMs).toJSON());
  await search(page, { topic: "page-orders", since: since.replace("T", " "), until });
  await listed(page, ["packed", "paid"]);

  // The first page follows the chain.
  await search(page, { topic: "page-orders", subject: "order-17" });
  await listed(page, steps.toReversed());
  await ingest(server, "page-orders", [order("refunded")]);
  await listed(page, ["refunded", ...steps.toReversed()]);
  await page.locator("#entries td:first-child a").first().click();
  await page.locator("#data").getByText("refunded").waitFor();
  const indented = JSON.stringify(order("refunded"), null, 2);
  assert.equal(await page.locator("#data").textContent(), indented);
}

/** The downloads of the open entry verify, and its receipt names the source of the genesis. */
async function verifyDownloads(page) {
  const proof = await download(page, "Download proof");
  const payload = await download(page, "Download payload");
  const genesis = Buffer.from(await ledger.genesis());
  assert.equal((await verifyProof(proof, genesis, payload)).dataMatch, "bytes");

  const file = (name, buffer) => ({ name, mimeType: "application/octet-stream", buffer });
  const receipt = (text) => page.locator("#receipt").getByText(text).waitFor();
  await receipt("The genesis came from this server");
  await page.locator("#genesis").setInputFiles(file("other", payload));
  await receipt("it is not a genesis");
  await page.locator("#genesis").setInputFiles(file("genesis", genesis));
  await receipt("Verified by this browser");
  await receipt("The genesis is your file genesis");

  const short = await download(page, "Short proof");
  const trust = await download(page, "Trust file");
  await view(page, "Files");
  const files = [file("order.proof", proof), file("order.payload", payload)];
  await page.locator("#offline-files").setInputFiles(files);
  const verdict = (text) => page.locator("#verdict").getByText(text).waitFor();
  await verdict("the payload is the given data");

  assert.ok(short.length < proof.length);
  await page.locator("#offline-files").setInputFiles([file("short.proof", short), files[1]]);
  await verdict("needs the validators of epoch 1");
  await page.locator("#offline-files").setInputFiles([file("trust", trust)]);
  await verdict("Verified short.proof with order.payload");
}

/** The Files tab is green only if anchors vouch for the whole of the agreed scope. */
async function auditFiles(page) {
  const vector = (name) => `${process.env.CRETO_VECTORS}/${name}`;
  const choose = (...names) => page.locator("#offline-files").setInputFiles(names.map(vector));
  const shows = (mood, text) =>
    page.locator(`#verdict[data-mood=${mood}]`).getByText(text).waitFor();
  const enter = async (id, text) => {
    await page.locator(`#offline-${id}`).fill(text);
    await page.keyboard.press("Enter");
  };

  await page.locator("#offline-clear").click();
  await choose("audits/honest.extract", "audits/chain.genesis");
  await shows("waits", "nobody outside vouches for it");
  await choose("audits/honest.anchors");
  await shows("waits", "Enter the agreed topic and period");
  await enter("topic", "audit");
  await enter("since", "2026-03-01 00:10");
  await enter("until", "2026-03-01 02:00");
  await shows("bad", "not for the agreed topic and period");
  await enter("until", "2026-03-01 01:00");
  await shows("good", "You can rely on this file");
  await choose("audits/rolled-back.extract");
  await shows("bad", "it contradicts what was seen earlier");
  await choose("audits/cut.genesis");
  await shows("bad", "a file on your side is damaged");

  await page.locator("#offline-clear").click();
  await choose("bundles/witnesses.zip");
  await shows("waits", "Choose your audit directory too");
  await page.locator("#offline-directory").setInputFiles(vector("bundles/witnesses"));
  await shows("good", "verdict of the audit: witnessed");
  await choose("bundles/other-period.zip");
  await shows("bad", "not for the agreed topic and period");
  await choose("bundles/witnesses.zip");
  await choose("audits/cut.genesis");
  await shows("bad", "takes only the directory and the bundle");
  await page.locator("#offline-clear").click();
}

/** A file above the payload limit is notarized, and only its digest leaves the browser. */
async function notarizeFile(page) {
  const buffer = Buffer.alloc(3 << 20, "deed");
  await page.locator("#notarize-file").setInputFiles({ name: "deed.pdf", mimeType: "", buffer });
  await page.locator("#notarize-topic").fill("page-deeds");
  const sent = page.waitForRequest(/\/v1\/payloads\?/);
  await page.keyboard.press("Enter");
  const digest = createHash("sha256").update(buffer).digest("hex");
  assert.equal((await sent).postData(), `sha256:${digest}`);
  const proof = await download(page, "Save proof");
  const { dataMatch, topic, timeMs } = await verifyProof(proof, await ledger.genesis(), buffer);
  assert.deepEqual([dataMatch, topic, timeMs > 0], ["digest", "page-deeds", true]);
}

/** Behind a proxy that strips a prefix and requires a token, on a phone. */
async function openBehindProxy(id) {
  const page = await browser.newPage({ viewport: { width: 360, height: 740 } });
  page.setDefaultTimeout(20_000);
  const outside = [];
  await page.route("**/*", (route) => {
    const [url, headers] = [route.request().url(), route.request().headers()];
    if (!url.startsWith(`${server}/ledger/`)) outside.push(url);
    if (url.includes("/v1/") && headers.authorization !== "Bearer secret") {
      return route.fulfill({ status: 401, json: { detail: "a token is required" } });
    }
    return route.continue({ url: url.replace("/ledger/", "/") });
  });
  await page.goto(`${server}/ledger/#${id}`);
  await page.locator("#token-text").fill("secret");
  await page.keyboard.press("Enter");
  await page.locator("#receipt").getByText("Verified by this browser").waitFor();
  await page.locator("#entries tr").first().waitFor();
  await page.locator("#records li").first().waitFor({ state: "attached" });
  assert.equal(await page.evaluate(() => document.documentElement.scrollWidth), 360);
  const path = process.env.CRETO_PICTURE.replace(/\.png$/, "-phone.png");
  await page.screenshot({ path, fullPage: true });
  assert.deepEqual(outside, []);
  await page.close();
}

try {
  const page = await browser.newPage({ viewport: { width: 1180, height: 900 } });
  page.setDefaultTimeout(20_000);
  const faults = [];
  page.on("pageerror", (error) => faults.push(`${error}`));
  page.on("console", (line) => {
    // A bundle asks for witnessed anchors, which this chain does not have.
    if (line.location().url.includes("/v1/anchors?") && line.text().includes("404")) return;
    // A receipt may take a moment, and the page asks again.
    // So may the search index of a new chain.
    const isIndexing =
      /v1.(counts|entries|sources)/.test(line.location().url) && line.text().includes("503");
    const isEarly = line.location().url.includes("/v1/receipts/") || isIndexing;
    if (line.type() === "error" && !isEarly) faults.push(line.text());
  });
  page.on("request", (request) => {
    if (!request.url().startsWith(`${server}/`)) faults.push(`it asks for ${request.url()}`);
  });

  const answer = await page.goto(`${server}/`);
  assert.match(answer.headers()["content-security-policy"], /^default-src 'none'; /);
  await view(page, "Validators");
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
  const [, genuine, epoch] = /pin ((\d+):\w{64})/.exec(proven);
  const pins = [
    [`${epoch}:${"0".repeat(64)}`, "but the pin is"],
    [genuine, `validators of epoch ${epoch}, pin`],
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
  await page.unroute("**/v1/receipts/*");

  await browseRecords(page, newest);
  await assertAccessible(page);
  await investigate(page);
  await searchEntries(page);
  await verifyDownloads(page);
  await notarizeFile(page);
  await assertAccessible(page);
  assert.deepEqual(faults, []);
  await openBehindProxy(newest.id);

  // Dropped files are verified without a request that carries them.
  const verdict = page.locator("#verdict");
  const choose = (...files) => page.locator("#offline-files").setInputFiles(files);
  const file = (name, content) => ({ name, mimeType: "text/plain", buffer: Buffer.from(content) });
  const vectors = `${process.env.CRETO_VECTORS}/extracts`;
  const vector = (name) => file(name, readFileSync(`${vectors}/${name}`));
  page.on("request", (request) => {
    const isRead = request.method() === "GET" || /v1.(entries|counts)$/.test(request.url());
    if (!isRead) faults.push(request.url());
  });
  faults.length = 0;
  await choose(file("a.proof", await notarize(ledger, Buffer.from("deed"))), file("a.txt", "deed"));
  await verdict.getByText("the payload is the digest of the given data").waitFor();
  await choose(file("b.txt", "dead"));
  await verdict.getByText("not verified: a.proof with b.txt").waitFor();
  // The shared extracts. The last one leaves their genesis in place.
  const cases = Object.values(JSON.parse(readFileSync(`${vectors}/index.json`, "utf8")));
  await choose(file("none.epochs", [0, 0, 0, 0]));
  for (const one of cases.filter((one) => !one.pin && !one.epochs).reverse()) {
    if (!one.file.endsWith(".extract")) continue;
    await choose(vector(one.file), vector(one.genesis));
    await verdict.getByText(`${one.refuses ? "not verified:" : "checked"} ${one.file}`).waitFor();
    assert.notEqual(await verdict.getAttribute("data-mood"), "good");
    await verdict.getByText(one.refuses ?? one.says[0]).waitFor();
  }
  const dataTransfer = await page.evaluateHandle((bytes) => {
    const transfer = new DataTransfer();
    transfer.items.add(new File([Uint8Array.from(bytes)], "march.extract"));
    return transfer;
  }, [...vector("epochs.extract").buffer]);
  await page.dispatchEvent("body", "drop", { dataTransfer });
  await verdict.getByText("checked march.extract").waitFor();
  await auditFiles(page);
  assert.deepEqual(faults, []);

  // Whoever gave a token that is not known, or may not read, can give another one.
  for (const status of [401, 403]) {
    await page.route("**/v1/status", (route) => route.fulfill({ status, json: { detail: "no" } }));
    await page.locator("#token").waitFor();
    await page.unroute("**/v1/status");
    await page.locator("#token").waitFor({ state: "hidden" });
  }

  // So can whoever may read, but not submit.
  const json = { status: 403, code: "forbidden_role", detail: "the role submit is required" };
  const forbidden = { status: 403, json, contentType: "application/problem+json" };
  await page.route("**/v1/payloads?*", (route) => route.fulfill(forbidden));
  await page.locator("#notarize-file").setInputFiles(file("deed.txt", "deed"));
  await page.getByRole("button", { name: "Notarize", exact: true }).click();
  await page.locator("#notarized").getByText(json.detail).waitFor();
  await page.locator("#token-text").fill("another");
  await page.keyboard.press("Enter");
  await page.locator("#token").waitFor({ state: "hidden" });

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
