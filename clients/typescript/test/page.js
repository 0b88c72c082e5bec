// The page at `/` in a real browser, with a picture of it. `scripts/check/clients` names the browser, the
// servers and the picture.

import assert from "node:assert/strict";
import { chromium } from "playwright-core";
import { Client } from "../src/index.js";

const [, server, other] = process.env.CRETO_SERVERS.split(" ");
const ledgers = [new Client(server), new Client(other)];
const [ledger] = ledgers;
const browser = await chromium.launch({
  executablePath: process.env.CRETO_BROWSER,
  args: ["--disable-gpu", "--disable-background-networking", "--disable-sync"],
});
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
  await page.route("**/v1/receipts/*", (route) => route.fulfill({ body }));
  await again.click();
  await receipt.getByText("does not verify").waitFor();

  // Whoever gave a token that is not known, or may not read, can give another one.
  for (const status of [401, 403]) {
    await page.route("**/v1/status", (route) => route.fulfill({ status, json: { detail: "no" } }));
    await page.locator("#token").waitFor();
    await page.unroute("**/v1/status");
    await page.locator("#token").waitFor({ state: "hidden" });
  }
} finally {
  await browser.close();
}
