// An investigation over mixed sources in a real browser, with a picture of it.
// `scripts/check/clients` names the browser, the servers and the picture. The events are synthetic.

import assert from "node:assert/strict";
import { assertAccessible, download, ingest, launch, listed, search } from "./browser.js";

const [, server] = process.env.CRETO_SERVERS.split(" ");
const HOUR = 3_600_000;
const START = Date.UTC(2025, 2, 3);
const ROLE = "arn:aws:sts::111122223333:assumed-role/AWSReservedSSO_AdministratorAccess_0a1b/";
const USERS = ["alice", "bob", "carol", "dave", "erin", "frank", "grace"];
const ODD = 'say "hi" \\ OR (x*)';
const MIXED = "topic:(aws OR kubernetes OR shop)";

/** Times over four days, with more of them in the afternoons. */
const timeOf = (nth) => START + (nth % 4) * 24 * HOUR + (6 + Math.sqrt((nth * 37) % 256)) * HOUR;

const aws = Array.from({ length: 160 }, (_, nth) => ({
  eventVersion: "1.09",
  userIdentity: { type: "AssumedRole", arn: ROLE + USERS[(nth % 7) % (1 + (nth % 3))] },
  eventTime: new Date(timeOf(nth)).toJSON(),
  eventSource: "s3.amazonaws.com",
  eventName: ["GetObject", "PutObject", "GetObject", "DeleteBucket"][nth % 4],
  awsRegion: nth % 5 ? "eu-west-1" : "us-east-1",
  sourceIPAddress: `192.0.2.${nth % 9}`,
  ...(nth % 16 === 3 && { errorCode: "AccessDenied" }),
}));
const kubernetes = Array.from({ length: 90 }, (_, nth) => ({
  kind: "Event",
  auditID: `audit-${nth}`,
  verb: nth % 9 ? "get" : "delete",
  user: { username: nth % 2 ? "system:serviceaccount:argocd:deployer" : USERS[nth % 7] },
  objectRef: { resource: "secrets", namespace: "shop", name: `key-${nth % 3}` },
  responseStatus: { code: nth % 18 ? 200 : 403 },
  requestReceivedTimestamp: new Date(timeOf(nth + 160)).toJSON(),
}));
// These have no actor and no time.
const shop = [{ note: ODD, "cart id": "c-1", trace: "long ".repeat(200) }, { note: "plain" }, { order: 7 }];

const timezoneId = "Asia/Tokyo";
const browser = await launch();
const page = await browser.newPage({ viewport: { width: 1440, height: 900 }, timezoneId });
page.setDefaultTimeout(20_000);
const faults = [];
page.on("pageerror", (error) => faults.push(`${error}`));
page.on("request", (request) => {
  if (/\/v1\/(entries|counts|export)\?/.test(request.url())) faults.push(request.url());
});

const bar = page.locator("[name=query]");
const shows = (selector, text) => page.locator(selector).getByText(text).first().waitFor();
const total = (number) => shows("#total", new RegExp(`^${number} events?$`));
const field = (name) => page.locator(`#fields > [data-field="${name}"]`);
const rowOf = (name, text) => field(name).locator("li", { hasText: text });

const formOf = (route) => new URLSearchParams(route.request().postData());

async function narrowBySidebar() {
  await search(page, { text: MIXED });
  await total(253);
  assert.equal(await rowOf("result", "denied").locator("small").textContent(), "15");
  await rowOf("result", "success").getByRole("link", { name: "Exclude" }).click();
  await total(18);
  assert.ok(await page.locator("#lacking").isHidden(), "only one of the topics has no result");
  await rowOf("result", "no value").getByRole("link", { name: "Exclude" }).click();
  await total(15);
  await rowOf("topic", "kubernetes").locator(".value").press("Enter");
  await listed(page, Array(5).fill("delete"));
  await page.goBack();
  await total(15);

  // A click narrows both sides of an OR.
  await search(page, { text: "topic:shop OR topic:aws" });
  await rowOf("result", "denied").locator(".value").click();
  await total(10);

  // Names and values with the query's own characters are escaped. Counts cut a long value.
  for (const [name, value] of [["note", ODD], ["cart id", "c-1"], ["trace", "long"]]) {
    await search(page, { topic: "shop" });
    await total(3);
    await field(name).getByRole("button", { name }).click();
    await rowOf(name, value).locator(".value").click();
    await total(1);
    await listed(page, ["c-1"]);
  }
}

async function zoomByEventTime() {
  await search(page, { text: MIXED });
  await page.locator("[name=time]").selectOption("event");
  await shows("#counts-note", "omits 3 events without an event time");
  await shows("#histogram", "By event time, 1 hour a bar");
  await assertAccessible(page);
  await page.screenshot({ path: process.env.CRETO_PICTURE });

  const center = async (hour) => {
    const box = await page.locator(`#histogram [title^="2025-03-04 ${hour}:"]`).boundingBox();
    return [box.x + box.width / 2, box.y + box.height / 2];
  };
  await page.mouse.move(...(await center("17")));
  await page.mouse.down();
  await page.mouse.move(...(await center("12")), { steps: 3 });
  await page.mouse.up();
  const times = Array.from({ length: 250 }, (_, nth) => (timeOf(nth) - START) / HOUR);
  await total(times.filter((hours) => hours >= 36 && hours < 42).length);
  await page.reload();
  await shows("#histogram", "By event time, 5 minutes a bar");
  assert.equal(await page.locator("[name=since]").inputValue(), "2025-03-04 12:00:00");
  assert.equal(await page.locator("[name=until]").inputValue(), "2025-03-04 18:00:00");
  // No record is that old.
  await page.locator("[name=time]").selectOption("record");
  await total(0);
}

async function followTimeline() {
  const text = (ms) => new Date(ms).toJSON().slice(0, -1).replace("T", " ");
  const times = Array.from({ length: 250 }, (_, nth) => timeOf(nth)).sort((a, b) => b - a);
  const picture = (name) =>
    page.screenshot({ path: process.env.CRETO_PICTURE?.replace(".png", `-${name}.png`) });
  await page.goto(`${server}/#search?time=event&q=topic : (aws or kubernetes)`);
  await listed(page, times.slice(0, 50).map(text));
  await page.locator("#entries-older").click();
  await listed(page, times.slice(50, 100).map(text));
  await page.getByLabel("Local time").check();
  await shows("#entries tr:first-child td:first-child", text(times[50] + 9 * HOUR));
  await page.getByLabel("Local time").uncheck();
  await shows("#log", "Event time (UTC)");

  await bar.fill("topic:aws awsr");
  const completion = await page.locator("#completions option").getAttribute("value");
  assert.equal(completion, "topic:aws awsRegion:");
  await search(page, { text: "topic:aws action : *Bucket not actor:bob" });
  await page.waitForFunction(() => {
    const texts = new Set([...CSS.highlights.get("rows")].map((range) => `${range}`.toLowerCase()));
    return [...texts].sort().join() === "aws,bucket";
  });
  for (const width of [390, 1440]) {
    await page.setViewportSize({ width, height: 900 });
    for (const column of [2, 3]) {
      // One step finds and measures the cell, because later matches replace the first rows.
      const measure = (cell) => document.querySelector(cell).getBoundingClientRect().toJSON();
      const box = await page.evaluate(measure, `#entries td:nth-child(${column})`);
      assert.ok(box.width > 60 && box.x + box.width < width, `column ${column} at ${width} px`);
    }
    await page.evaluate(() => scrollTo(0, 0));
    await picture(width);
  }

  await page.locator("#entries td:first-child a").nth(8).click();
  await page.getByRole("button", { name: "Surrounding events" }).click();
  await page.locator("#neighbors li:nth-child(6)[aria-current]").waitFor();
  const around = await page.locator("#neighbors a").allTextContents();
  const all = aws.map(({ eventTime }) => text(eventTime)).sort().reverse();
  assert.deepEqual(around, all.slice(all.indexOf(around[0])).slice(0, 11));
  // axe takes a link to a fragment outside the viewport for a skip link.
  await page.setViewportSize({ width: 1440, height: 1800 });
  await assertAccessible(page);
  await picture("details");
  await page.locator("#derived").getByRole("link", { name: "Exclude action" }).click();
  await total(0);

  await search(page, { text: "topic:aws eventSource:s3" });
  await shows("#entries-warning", "eventSource:*s3*");
  await page.locator("[name=time]").selectOption("record");
}

async function chooseColumnsAndExport() {
  await search(page, { topic: "aws", result: "denied" });
  await total(10);
  // The start of a long actor is cut, and its name is not.
  const parts = await page.locator("#entries .value:has(.path)").first().locator("span").all();
  const isCut = (part) => part.evaluate((span) => span.scrollWidth > span.clientWidth);
  assert.deepEqual(await Promise.all(parts.map(isCut)), [true, false]);
  assert.ok(USERS.includes(await parts[1].textContent()));

  await page.getByLabel("Find a field").fill("region");
  await page.getByLabel("Show awsRegion as a column").check();
  await shows("#entries", "us-east-1");
  await page.getByLabel("Find a field").fill("");
  await page.getByLabel("Show event as a column").uncheck();
  await page.waitForURL(/column=awsRegion$/);
  await page.reload();
  await shows("#entries", "us-east-1");
  const [heading, ...rows] = `${await download(page, "Export CSV")}`.trim().split(/\r?\n/);
  assert.match(heading, /^\W?recordTime.*actor.*awsRegion\W+id\W?$/);
  assert.equal(rows.filter((row) => row.includes(ROLE) && /-(west|east)-1/.test(row)).length, 10);
  const lines = `${await download(page, "Export JSON Lines")}`.trim().split("\n");
  assert.deepEqual(
    lines.map((line) => JSON.parse(line).event.errorCode),
    Array(10).fill("AccessDenied"),
  );

  await page.route("**/v1/export", (route) => route.abort());
  await page.getByRole("button", { name: "Export CSV" }).click();
  await shows("#extracted", "No file was saved");
  await page.unroute("**/v1/export");

  const body = '{"order": 900000000000000123}';
  const headers = { "Content-Type": "application/json" };
  await fetch(`${server}/v1/intake/shop-ids`, { method: "POST", headers, body });
  await page.goto(`${server}/#search?topic=shop-ids&column=order`);
  await listed(page, ["900000000000000123"]);
}

/** A column has the values that the sidebar counts, in whichever wrapper they arrive. */
async function showMembersInsideWrappers() {
  const orders = [
    { time: 1_709_294_400, event: { currency: "EUR", items: ["pen", "ink"] } },
    { log: `${JSON.stringify({ currency: "USD", items: ["cup", "tea"] })}\n` },
    { message: "currency=CHF order=17" },
  ];
  await ingest(server, "wrapped", orders);
  await page.goto(`${server}/#search?topic=wrapped`);
  await total(3);
  await page.getByLabel("Show currency as a column").check();
  const cells = (name) => page.locator(`#entries [data-column="${name}"]`).allTextContents();
  await page.locator("#entries [data-column=currency]").first().waitFor();
  assert.deepEqual(await cells("currency"), ["CHF", "USD", "EUR"]);
  await page.goto(`${server}/#search?topic=wrapped&column=/items/1`);
  await shows('#entries [data-column="/items/1"]', "ink");
  assert.deepEqual(await cells("/items/1"), ["", "tea", "ink"]);
}

async function searchInKqlOldestFirst() {
  await page.goto(`${server}/#search?q=topic:shop`);
  await total(3);
  await page.locator("[name=syntax]").selectOption("kql");
  await shows("#entries-warning", "creto.topic");
  await search(page, { text: "creto.topic:shop" });
  await page.getByLabel("Oldest first").check();
  await listed(page, ["c-1", "plain", "order"]);
  for (const [name, value] of [["note", ODD], ["cart id", "c-1"], ["trace", "long"]]) {
    await search(page, { text: "creto.topic:shop" });
    await total(3);
    const button = field(name).getByRole("button", { name, exact: true });
    if ((await button.getAttribute("aria-expanded")) !== "true") await button.click();
    await rowOf(name, value).locator(".value").click();
    await total(1);
  }
  await search(page, { text: "userIdentity.type: AssumedRole and creto.result:denied" });
  await total(10);
  await page.locator("#entries [data-column=address] a").first().click();
  await total(2);
}

/** A node has no named queries, so the list is that of a gateway. */
async function reviewNamedQueries() {
  const q = "creto.topic:aws\nand creto.result:denied";
  const advice = [{ code: "lacking_field", message: "no recent entry has eventNam" }];
  const queries = [
    { name: "denied", q, syntax: "kql", windowSeconds: 300, by: "address", threshold: 2 },
    { name: "rare", q: "topic:aws AND rare:x", windowSeconds: 900, optionalFields: ["rare"] },
    { name: "carts", q: "topic:shop", windowSeconds: 900, by: "note", threshold: 2 },
    { name: "typo", q: "topic:aws AND eventNam:x", windowSeconds: 900, advice },
  ];
  await page.goto(`${server}/#review`);
  await shows("#review-note", "no named query");
  await page.route("**/v1/queries", (route) => route.fulfill({ json: { queries } }));
  await page.reload();
  await shows("#review-rows tr:first-child", /^10$/);
  await shows("#review-rows tr:last-child", "no recent entry has eventNam");
  await shows("#review-rows", "leaves out 1 event with no note");
  await shows("#review-crossings", "2 events");
  assert.equal(await page.locator("#view-review .warning:visible").count(), 1);
  await assertAccessible(page);
  await page.locator("#review-crossings a").click();
  await total(2);
  for (const [name, hasNote] of [["rare", false], ["typo", true]]) {
    await page.goto(`${server}/#review`);
    await page.getByRole("link", { name }).click();
    await total(0);
    if (hasNote) await shows("#lacking", "no field eventNam");
    else assert.ok(await page.locator("#lacking").isHidden());
  }

  // Matches that are an hour apart reach no threshold, and a warning for all rows is shown once.
  await page.route("**/v1/counts", (route) => {
    const histogram = [0, HOUR].map((startMs) => ({ startMs, count: 1 }));
    const fields = [{ values: [{ value: "ada", count: 2 }], missing: 0, other: 0 }];
    const json = { total: 2, fields, histogram, complete: true, warning: "entries are hidden" };
    return route.fulfill({ json });
  });
  await page.goto(`${server}/#review`);
  await shows("#review-state", "Nobody");
  assert.equal(await page.locator("#view-review").getByText("entries are hidden").count(), 1);
  await page.unroute("**/v1/counts");
  await page.getByRole("link", { name: "denied" }).click();
  await total(10);
  assert.equal(await bar.inputValue(), q.replace("\n", " "));
  // Only one address was denied twice.
  await page.goto(`${server}/#review?name=denied&at=${Date.now() / 1_000}`);
  await total(2);
  await page.goto(`${server}/#review?name=denied&value=192.0.2.1`);
  await total(1);
  await page.goto(`${server}/#search?`);
}

async function showFaultOfQuery() {
  await search(page, { text: '"😀" actor:alice ) get' });
  await page.locator("#query-fault").waitFor();
  assert.equal(await page.locator("#query-fault mark").textContent(), ")");
  assert.equal(await bar.evaluate((input) => input.selectionStart), '"😀" actor:alice '.length);
  assert.equal(await page.locator("#entries tr").count(), 0);
  assert.equal(await page.locator("#total").textContent(), "");
  await assertAccessible(page);
}

/** Links may carry parameters, in which no character is an operator. */
async function openReleasedLinks() {
  for (const [query, expected] of [
    ["topic=aws&topic=shop", 163],
    ["topic=shop&contains=OR (x*", 1],
    ["topic=aws&contains=ccessDeni", 10],
    ["topic=kubernetes&field=responseStatus.code%3D403&subjectPrefix=shop/", 5],
    ["topic=aws&eventSince=2025-03-06&since=1h", 40],
  ]) {
    await page.goto(`${server}/#search?${query}`);
    await total(expected);
    // The form keeps what it does not show itself.
    await bar.press("Enter");
    await total(expected);
  }
  await shows("#chips", "since: 1h");
  await page.getByRole("button", { name: "Clear" }).click();
  await page.locator("#chips").waitFor({ state: "hidden" });
}

/** The server is made to stop each count early, until 13 parts are counted. */
async function addUpPartialCounts() {
  const cursors = [];
  await page.route("**/v1/counts", (route) => {
    const query = formOf(route);
    if (!query.has("q")) return route.continue();
    assert.equal(query.get("order"), "desc");
    const parts = cursors.push(query.get("cursor"));
    const values = [{ value: "shop", count: 2 }];
    const fields = [{ field: "topic", values, missing: 0, other: 1, approximate: false }];
    const next = parts < 13 ? `${parts}-0` : undefined;
    return route.fulfill({ json: { total: 3, fields, from: 1, to: 9, complete: true, next } });
  });
  await page.route("**/v1/entries", (route) => {
    const day = Number.parseInt(formOf(route).get("cursor"));
    if (!day) return route.continue();
    return route.fulfill({ json: { entries: [{ timeMs: Date.UTC(2025, 0, 31 - day) }] } });
  });
  await search(page, { topic: "shop" });
  await page.getByRole("button", { name: "Continue counting" }).waitFor();
  await shows("#counts-note", "They cover the records after 2025-01-19 00:00:00.000 UTC.");
  await page.unroute("**/v1/entries");
  await shows("#total", "At least 36 events");
  await shows("#counts-note", "partial");
  await page.getByRole("button", { name: "Continue counting" }).click();
  await total(39);
  assert.deepEqual(cursors, [null, ...Array.from({ length: 12 }, (_, nth) => `${nth + 1}-0`)]);
  assert.match(await field("topic").textContent(), /shop26.*13 with other values.*Approximate/);
  await page.unroute("**/v1/counts");
}

/** The server is made to return one match, and to hold back the rest of the search. */
async function showFirstMatchesEarly() {
  let release;
  const held = new Promise((resolve) => (release = resolve));
  await page.route("**/v1/entries", async (route) => {
    const query = formOf(route);
    if (query.has("cursor")) await held;
    else query.set("limit", 1);
    return route.continue({ postData: `${query}` });
  });
  await page.goto(`${server}/#search?topic=aws`);
  await page.waitForFunction(() => document.querySelectorAll("#entries tr").length === 1);
  release();
  await page.locator("#entries tr").nth(49).waitFor();
  await page.unroute("**/v1/entries");
  await page.getByRole("button", { name: "Clear" }).click();
  await page.locator("#chips").waitFor({ state: "hidden" });
}

async function openOnNewestDays() {
  const since = page.locator("[name=since]");
  await page.route("**/v1/entries", (route) => {
    if (`${formOf(route)}` !== "order=desc&limit=1") return route.continue();
    return route.fulfill({ json: { entries: [{ timeMs: START + HOUR }] } });
  });
  await page.goto(`${server}/`);
  await page.locator("#entries tr").first().waitFor();
  assert.equal(await since.inputValue(), "2025-02-25");
  await page.unroute("**/v1/entries");

  await page.goto(`${server}/#search?q=topic:shop&since=2020-01-01&until=2020-02-01`);
  await shows("#entries-note", "No entries match since 2020-01-01 and before 2020-02-01.");
  await page.getByRole("link", { name: "Search all time" }).click();
  await total(3);
  await page.goto(`${server}/#search?`);
  await page.reload();
  await page.locator("#entries tr").first().waitFor();
  assert.equal(await since.inputValue(), "", "a released link keeps its period");

  await page.goto(`${server}/`);
  await page.locator("#entries tr").first().waitFor();
  assert.equal(await since.inputValue(), "7d");
}

async function showRolesAndExportCounts() {
  const arn = "arn:aws:sts::111122223333:assumed-role/backup/i-0c9aa098bb0c9aa098bb0c9aa098bb";
  const events = [
    { ...aws[0], userIdentity: { type: "AssumedRole", arn } },
    { actor: '=1+1;@"x"' },
  ];
  await ingest(server, "roles", events);
  await page.goto(`${server}/#search?q=topic:roles`);
  await total(2);
  for (const place of ["#fields", "#entries"]) {
    const kept = page.locator(`${place} .path + span`).first();
    assert.match(await kept.textContent(), /^backup\/i-0c9/);
  }
  const lines = `${await download(page, "Export counts")}`.split("\r\n");
  for (const line of [
    '"total","","","2","true"',
    `"value","actor","${arn}","1","true"`,
    `"value","actor","'=1+1;'@""x""","1","true"`,
  ]) {
    assert.ok(lines.includes(line), `${line} in ${lines.join("\n")}`);
  }
}

try {
  await ingest(server, "shop", shop);
  for (let nth = 0; nth < 10; nth += 1) {
    await ingest(server, "aws", aws.slice(16 * nth, 16 * (nth + 1)));
    await ingest(server, "kubernetes", kubernetes.slice(9 * nth, 9 * (nth + 1)));
  }
  await openOnNewestDays();
  await narrowBySidebar();
  await page.reload();
  await zoomByEventTime();
  await followTimeline();
  await chooseColumnsAndExport();
  await showMembersInsideWrappers();
  await searchInKqlOldestFirst();
  await reviewNamedQueries();
  await showFaultOfQuery();
  await openReleasedLinks();
  await addUpPartialCounts();
  await showFirstMatchesEarly();
  await showRolesAndExportCounts();

  // The total follows the chain.
  await search(page, { topic: "shop" });
  await total(3);
  await ingest(server, "shop", [{ order: 8 }]);
  await total(4);
  assert.deepEqual(faults, []);
} finally {
  await browser.close();
}
