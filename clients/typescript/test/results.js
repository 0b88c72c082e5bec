// The explorer's results belong to one credential and one request. A proxy before the chain of
// `scripts/check/clients` plays a gateway that checks tokens, goes away, or falls behind.

import assert from "node:assert/strict";
import { once } from "node:events";
import { createServer, request as forward } from "node:http";
import { after, test } from "node:test";
import { assertAccessible, download, ingest, launch, listed, search } from "./browser.js";

const [, node] = process.env.CRETO_SERVERS.split(" ");
const STALE_SINCE = "2026-01-01T00:00:00Z";

/** The one topic that each valid token may read, or nothing if it may read all. */
const tokens = new Map([["all", undefined], ["shop-only", "results-shop"]]);
/** `up`, `down` or `behind`. */
let state = "up";

function refuse(response, status, code) {
  response.writeHead(status, { "Content-Type": "application/problem+json" });
  response.end(JSON.stringify({ status, code, detail: `refused as ${code}` }));
}

const gateway = createServer((request, response) => {
  const url = new URL(request.url, node);
  const token = request.headers.authorization?.slice("Bearer ".length);
  const isApi = url.pathname.startsWith("/v1/");
  if (isApi && state === "down") return response.destroy();
  if (isApi && !tokens.has(token)) return refuse(response, 401, "unauthenticated");
  if (state === "behind" && url.pathname === "/v1/status") {
    const status = fetch(url).then((reply) => reply.json());
    return status.then((body) => response.end(JSON.stringify({ ...body, catchingUp: true })));
  }

  const isSearch = /^\/v1\/(entries|counts|export|sources)$/.test(url.pathname);
  const isStale = isSearch && state === "behind";
  if (isStale && !url.searchParams.has("stale")) return refuse(response, 503, "not_current");
  url.searchParams.delete("stale");
  if (isSearch && tokens.get(token)) url.searchParams.set("topic", tokens.get(token));

  const upstream = forward(url, { method: request.method, headers: request.headers });
  upstream.on("response", (reply) => {
    const age = isStale ? { "x-creto-stale-since": STALE_SINCE } : {};
    reply.pipe(response.writeHead(reply.statusCode, { ...reply.headers, ...age }));
  });
  upstream.on("error", () => response.destroy());
  response.on("close", () => upstream.destroy());
  return request.pipe(upstream);
}).listen(0, "127.0.0.1");
await once(gateway, "listening");
const server = `http://127.0.0.1:${gateway.address().port}`;

const numbered = (count, event) => Array.from({ length: count }, (_, nth) => event(nth));
await ingest(node, "results-payroll", numbered(60, (nth) => ({ actor: "clerk", salary: nth })));
await ingest(node, "results-shop", [{ order: "pen\nand ink" }, { order: "cup" }]);

const browser = await launch();
after(async () => {
  await browser.close();
  gateway.close().closeAllConnections();
});

const shows = (page, selector, text) => page.locator(selector).getByText(text).first().waitFor();
const total = (page, number) => shows(page, "#total", new RegExp(`^${number} events?$`));
const everything = (page) => page.evaluate(() => document.documentElement.outerHTML);
const picture = (page, name) =>
  page.screenshot({ path: process.env.CRETO_PICTURE?.replace(".png", `-${name}.png`) });

async function useToken(page, token) {
  await page.locator("#token-text").fill(token);
  await page.keyboard.press("Enter");
  await page.locator("#state").getByText("Ready").waitFor();
}

/** Signs in at the link of a search. */
async function open(context, query, token = "all") {
  state = "up";
  const page = await browser.newPage({ viewport: { width: 1280, height: 800 } });
  context.after(() => page.close());
  page.setDefaultTimeout(20_000);
  // This listener runs before those of the page, so it sees what the cache has kept.
  await page.addInitScript(() => {
    addEventListener("pageshow", ({ persisted }) => {
      if (persisted) sessionStorage.restored = document.documentElement.outerHTML;
    });
  });
  await page.goto(`${server}/#search?${query}`);
  await useToken(page, token);
  return page;
}

test("Back does not undo a sign-out", async (context) => {
  const page = await open(context, "topic=results-payroll");
  await total(page, 60);
  assert.equal(await page.locator("#token-text").inputValue(), "");
  await page.goto(`${server}/page/icon.svg`);
  await page.goto(`${server}/`);
  await page.getByRole("button", { name: "Sign out" }).click();
  await page.locator("#token").waitFor();

  const reloaded = page.waitForEvent("load");
  await page.evaluate(() => history.go(-2));
  await reloaded;

  await page.locator("#token").waitFor();
  const restored = await page.evaluate(() => sessionStorage.restored);
  assert.match(restored, /<title>/, "the page came from the back/forward cache");
  assert.doesNotMatch(restored + (await everything(page)), /clerk|salary/);
  assert.equal(await page.locator("#token-text").inputValue(), "");
  await assertAccessible(page);
  await picture(page, "signed-out");
});

test("a refusal removes all results, and another token gets its own", async (context) => {
  tokens.set("revoked", undefined);
  const page = await open(context, "q=topic:results-*", "revoked");
  await total(page, 62);
  await page.locator("#entries td:first-child a").last().click();
  await shows(page, "#data", "salary");

  tokens.delete("revoked");
  await shows(page, "#state", "refused as unauthenticated");
  await page.locator("#token").waitFor();
  assert.doesNotMatch(await everything(page), /clerk|salary|payroll/);

  await page.evaluate(() => history.replaceState(null, "", "#search?q=topic:results-*"));
  await useToken(page, "shop-only");
  await total(page, 2);
  await listed(page, ["cup", "pen"]);
  assert.doesNotMatch(await page.locator("#view-entries").innerHTML(), /clerk|salary|payroll/);
});

test("an outage shows no other event, keeps the rows, and leaves no error", async (context) => {
  const page = await open(context, "topic=results-payroll");
  await total(page, 60);
  const openers = page.locator("#entries td:first-child a");
  await openers.first().click();
  await shows(page, "#receipt", "Verified by this browser");
  await page.keyboard.press("Escape");

  state = "down";
  await openers.nth(1).click();
  await shows(page, "#details", "Loading");
  assert.doesNotMatch(await page.locator("#details").innerText(), /salary|Verified/);
  await page.keyboard.press("Escape");
  await page.locator("#entries-older").click();
  await shows(page, "#entries-error", "does not respond");
  assert.equal(await openers.count(), 50);

  state = "up";
  await listed(page, Array(10).fill("clerk"));
  assert.ok(await page.locator("#entries-error").isHidden());
  await total(page, 60);
});

test("an export has the events on the screen, and says which", async (context) => {
  const page = await open(context, "q=topic:results-shop&column=order");
  await total(page, 2);
  await page.getByLabel("Follow live").uncheck();
  await ingest(node, "results-shop", [{ order: "later" }]);
  await page.locator("[name=query]").fill("topic:results-payroll");

  for (const button of ["Export CSV", "Export JSON Lines"]) {
    const file = `${await download(page, button)}`;
    assert.match(file, /cup.*pen/s);
    assert.doesNotMatch(file, /later|clerk/);
    await shows(page, "#extracted", "2 events that match topic:results-shop");
  }
});

test("rows leave a relative period together with their count", async (context) => {
  await ingest(node, "results-live", [{ step: "early" }]);
  const page = await open(context, "topic=results-live&since=1h");
  await total(page, 1);

  // The server's clock cannot be advanced, so the period is made to start now.
  const since = Date.now();
  await page.route(/v1.(entries|counts)$/, (route) => {
    const postData = route.request().postData().replace("since=1h", `since=${since}`);
    return route.continue({ postData });
  });
  await listed(page, []);
  await total(page, 0);
  await ingest(node, "results-live", [{ step: "late" }]);
  await listed(page, ["late"]);
  await total(page, 1);
});

const call = (userIdentity, nth) => ({
  eventVersion: "1.09",
  userIdentity,
  eventTime: `2025-03-0${1 + (nth % 3)}T10:00:00Z`,
  eventSource: "secretsmanager.amazonaws.com",
  eventName: "GetSecretValue",
  sourceIPAddress: "203.0.113.201",
  requestParameters: { secretId: "production/payments/signing-key" },
  errorCode: "AccessDeniedException",
});

test("a click on a counted value lists as many events", async (context) => {
  const user = { type: "IAMUser", userName: "deploy" };
  const namesake = { ...user, arn: "arn:aws:iam::111122223333:user/deploy" };
  const own = numbered(3, () => ({ actor: "deploy" }));
  await ingest(node, "results-names", [...own, call(namesake, 0)]);
  const page = await open(context, "topic=results-names");
  await total(page, 4);
  const counted = page.locator('#fields > [data-field="actor"] li', { hasText: /^deploy3/ });

  await counted.locator(".value").click();
  await total(page, 3);
  await page.evaluate(() => history.back());
  await total(page, 4);
  await counted.locator(".exclude").click();
  await total(page, 1);
});

test("the event's text is on the screen, and notes do not bury it", async (context) => {
  const arn = "arn:aws:sts::111122223333:assumed-role/Administrator/alice@example.com";
  const calls = numbered(6, (nth) => call({ type: "AssumedRole", arn }, nth));
  await ingest(node, "results-wide-cloudtrail", [...calls, ...numbered(6, (nth) => ({ nth }))]);
  const page = await open(context, "topic=results-wide-cloudtrail&q=result:denied");
  await total(page, 6);
  await picture(page, "wide");

  const box = await page.locator(".scroll:has(#log)").evaluate((scroll) => ({
    overflow: scroll.scrollWidth - scroll.clientWidth,
    event: scroll.querySelector('td[data-column="event"]').offsetWidth,
  }));
  assert.ok(box.overflow <= 0 && box.event > 400, JSON.stringify(box));
  assert.equal(await page.locator("#view-entries .warning:visible").count(), 0);
  await search(page, {});
  await total(page, 12);
  assert.equal(await page.locator("#view-entries .warning:visible").count(), 0);
  await page.locator("#unrecognized summary").click();
  await assertAccessible(page);
  await page.locator("#unrecognized a").first().click();
  await shows(page, "#data", '"nth"');

  await page.keyboard.press("Escape");
  await search(page, { since: "2025-03-01", until: "2025-03-02" });
  await page.getByRole("link", { name: "by the events' own times" }).click();
  await total(page, 2);
  assert.match(await page.locator("#counts-note").textContent(), /^The period omits 6 events/);
});

test("a server that is behind is read only on request, and with its age", async (context) => {
  const page = await open(context, "topic=results-payroll");
  await total(page, 60);

  state = "behind";
  await search(page, { text: "salary:<5" });
  await shows(page, "#entries-error", "refused as not_current");
  await listed(page, []);
  await page.getByRole("button", { name: "Show what it has" }).click();
  await total(page, 5);
  await shows(page, "#stale", /events after 2026-01-01 00:00:00.000 UTC \([\d,]+ minutes ago\)/);
  await assertAccessible(page);
  await picture(page, "stale");

  state = "up";
  await page.locator("#stale").waitFor({ state: "hidden" });
  await total(page, 5);
});
