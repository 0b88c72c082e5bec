// What the tests of the page at `/` share. CRETO_BROWSER names the browser.

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import axe from "axe-core";
import { chromium } from "playwright-core";

export const launch = () =>
  chromium.launch({
    executablePath: process.env.CRETO_BROWSER,
    args: ["--disable-gpu", "--disable-background-networking", "--disable-sync"],
    // Users have this cache, and Playwright would turn it off.
    ignoreDefaultArgs: ["--disable-back-forward-cache"],
  });

export async function ingest(server, topic, events) {
  const headers = { "Content-Type": "application/x-ndjson" };
  const body = events.map((event) => JSON.stringify(event)).join("\n");
  const response = await fetch(`${server}/v1/intake/${topic}`, { method: "POST", headers, body });
  assert.equal(response.status, 200, await response.text());
}

/** Waits until the list has exactly one entry for each of the texts, in this order. */
export function listed(page, texts) {
  return page.waitForFunction((texts) => {
    const rows = [...document.querySelectorAll("#entries tr")];
    const matches = rows.every((row, nth) => row.textContent.includes(texts[nth]));
    return rows.length === texts.length && matches;
  }, texts);
}

export const view = (page, name) => page.locator("#tabs").getByText(name).click();

export async function assertAccessible(page) {
  await page.evaluate(axe.source);
  const { violations } = await page.evaluate(() => window.axe.run());
  assert.deepEqual(violations.map(({ id, nodes }) => `${id}: ${nodes[0].html}`), []);
}

/** Fills the search form and submits it. Further options are fields with their whole values. */
export async function search(page, { since = "", until = "", text = "", ...fields }) {
  const terms = Object.entries(fields).map(([name, value]) => `${name}:"${value}"`);
  for (const [name, value] of Object.entries({ since, until, query: [...terms, text].join(" ") })) {
    await page.locator(`[name=${name}]`).fill(value);
  }
  await page.keyboard.press("Enter");
}

export async function download(page, name) {
  const started = page.waitForEvent("download");
  await page.getByRole("button", { name }).press("Enter");
  return readFileSync(await (await started).path());
}
