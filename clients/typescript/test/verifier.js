// The standalone verifier in a browser, from file://. With CRETO_LARGE, a directory from
// write_large.py and write_year.py, it also runs every shared case and measures large files.

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { createHash } from "node:crypto";
import { mkdtempSync, readFileSync, rmSync } from "node:fs";
import { createServer } from "node:http";
import { tmpdir } from "node:os";
import { resolve } from "node:path";
import { after, test } from "node:test";
import { chromium } from "playwright-core";
import { membersOf, readMember } from "../src/zip.js";

const { CRETO_BROWSER, CRETO_VECTORS, CRETO_PICTURE, CRETO_LARGE } = process.env;
const vector = (name) => resolve(CRETO_VECTORS, "audits", name);
const cases = JSON.parse(readFileSync(vector("index.json")));
const work = mkdtempSync(`${tmpdir()}/creto-verifier-`);
const build = (name) => {
  const cwd = new URL("..", import.meta.url);
  execFileSync(process.execPath, ["verifier/build.js", `${work}/${name}`], { cwd });
  return readFileSync(`${work}/${name}`, "utf8");
};
const html = build("index.html");
const browser = await chromium.launch({ executablePath: CRETO_BROWSER });
const page = await browser.newPage({ viewport: { width: 1120, height: 800 } });
page.setDefaultTimeout(CRETO_LARGE ? 3_600_000 : 120_000);
await page.goto(`file://${work}/index.html`);
after(async () => {
  await browser.close();
  rmSync(work, { recursive: true });
});

// The scope of most shared cases.
const AGREED = { topic: "audit", since: "2026-03-01 00:10", until: "2026-03-01T01:00:00.000Z" };
const shownLines = () => page.locator("#verdict, #sentence, #report li").allTextContents();
const isGreen = async () => (await page.getAttribute("#result", "class")) === "good";

async function verify({ pin, unanchored, ...files }, scope = {}) {
  await page.evaluate(() => document.forms[0].reset());
  await page.evaluate(() => (document.getElementById("single").open = true));
  if (files.data) files.envelope = files.file.replace(".proof", ".envelope");
  for (const [role, name] of Object.entries(files)) {
    await page.setInputFiles(`[name=${role}]`, vector(name));
  }
  return submit({ ...scope, ...(pin && { pin }) });
}

async function submit(fields) {
  for (const [name, text] of Object.entries(fields)) await page.fill(`[name=${name}]`, text);
  await page.click("#verify");
  await page.waitForSelector("#result");
  return shownLines();
}

test("the build is reproducible", () => assert.ok(build("again.html") === html));

const SAMPLE = [
  "honest", "rollback", "paused", "backdated in a log", "removed anchor", "second origin",
  "padded fork", "retired key", "policy: post-quantum", "contradicts honest.extract", "event",
  "clock behind", "erased reasons", "followed earlier restore", "other genesis", "cut genesis",
];
// The cases with these flags need other inputs.
const FLAGS = ["topic", "since", "until", "max-delay", "unanchored"];
const ALL = Object.keys(cases).filter((name) => !FLAGS.some((flag) => flag in cases[name].given));
for (const name of CRETO_LARGE ? ALL : SAMPLE) {
  test(name, async () => {
    const { given, headline, refuses, says, code, json } = cases[name];
    const [first, ...lines] = await verify(given, code === 0 ? scopeOf(json) : {});
    if (refuses) {
      assert.equal(first, headline);
      assert.ok(lines[0].includes(refuses) && (await page.isHidden("#entries")), lines);
    } else {
      assert.deepEqual(json.verdict ? [first, ...lines] : lines, says.filter(Boolean));
    }
    assert.equal(await isGreen(), code === 0);
  });
}

/** What an auditor types who has agreed on an extract's scope. A receipt has none. */
function scopeOf({ verdict, topic, sinceMs, untilMs }) {
  return verdict ? { topic, since: `${sinceMs}`, until: `${untilMs}` } : {};
}

test("an extract is green only for the agreed scope, which the page asks for", async () => {
  const { given } = cases.honest;
  await verify(given, AGREED);
  assert.ok(await isGreen());
  for (const [scope, headline] of [
    [{}, /^Enter the agreed topic and period/],
    [{ ...AGREED, until: "" }, /^Enter the agreed topic and period/],
    [{ ...AGREED, topic: "payments" }, /^This file is not for the agreed topic and period/],
    [{ ...AGREED, since: "2026-03-01" }, /^This file is not for the agreed topic and period/],
    [{ ...AGREED, until: "2026-02-30" }, /^Not verified/],
  ]) {
    assert.match((await verify(given, scope))[0], headline);
    assert.ok(!(await isGreen()));
  }
});

test("an extract whose content anybody may have removed has the colour of a failure", async () => {
  for (const name of ["erased without anchors", "erased row"]) {
    await verify(cases[name].given);
    assert.equal(await page.getAttribute("#result", "class"), "bad");
    assert.match(await page.textContent("#verdict"), /content is missing/);
  }
});

test("a monitor's record proof", async () => {
  const lines = await verify({ file: "head.record", genesis: "chain.genesis" });
  assert.equal(`${lines[1]}\n`, readFileSync(vector("head.txt"), "utf8"));
});

test("a ZIP file in place of an extract is to be unpacked", async () => {
  const [, line] = await verify({ ...cases.honest.given, file: "../bundles/witnesses.zip" });
  assert.match(line, /Unpack it/);
});

async function audit(directory, bundle, scope = {}) {
  await page.evaluate(() => document.forms[0].reset());
  await page.setInputFiles("[name=directory]", directory);
  await page.setInputFiles("[name=bundle]", bundle);
  return submit(scope);
}

const bundles = JSON.parse(readFileSync(resolve(CRETO_VECTORS, "bundles/index.json")));
const BUNDLES = [
  "monitor-fills-outage", "idle-copy", "unsigned-anchors", "kept-conflict", "origin-added",
];
// Unlike the programs, the page takes an extract for a bundle.
const ALL_BUNDLES = Object.keys(bundles).filter((name) => name !== "not-a-zip");
for (const name of CRETO_LARGE ? ALL_BUNDLES : BUNDLES) {
  test(`bundle: ${name}`, async () => {
    const { headline, refuses, says, code } = bundles[name];
    const path = resolve(CRETO_VECTORS, "bundles", name);
    const lines = await audit(path, `${path}.zip`);
    // Such a directory leaves an end of the period open.
    const isOpen = code === 0 && name.startsWith("open-");
    if (refuses) assert.ok(lines[0] === headline && lines[1].includes(refuses), lines);
    else assert.deepEqual(lines.slice(Number(isOpen)), says.filter(Boolean).slice(Number(isOpen)));
    assert.equal(await isGreen(), code === 0 && !isOpen);
  });
}

test("a directory without a period is green only with the agreed one", async () => {
  const path = resolve(CRETO_VECTORS, "bundles/open-period");
  assert.match((await audit(path, `${path}.zip`))[0], /^Enter the agreed/);
  const other = await audit(path, `${path}.zip`, { ...AGREED, until: "2026-03-02" });
  assert.match(other[0], /^This file is not for the agreed/);
  await audit(path, `${path}.zip`, AGREED);
  assert.ok(await isGreen());
});

test("an extract in place of the bundle is checked with the directory", async () => {
  const path = resolve(CRETO_VECTORS, "bundles/not-a-zip");
  assert.equal((await audit(path, `${path}.zip`))[1], "verdict of the audit: witnessed");
});

const reports = JSON.parse(readFileSync(resolve(CRETO_VECTORS, "bundles/reports.json")));
const REPORTS = [
  "population", "two-topics", "origin-added", "conflict-in-one", "look-alike", "erased",
  "erased-in-the-period", "imported",
];
for (const name of CRETO_LARGE ? Object.keys(reports) : REPORTS) {
  const { json, htmlSha256 } = reports[name];
  test(`the evidence report is the shared one, and prints on two pages: ${name}`, async () => {
    const path = resolve(CRETO_VECTORS, "bundles", name);
    await audit(path, `${path}.zip`);
    await page.fill("[name=size]", "5");
    await page.fill("[name=seed]", "2026");
    const started = page.waitForEvent("download");
    await page.click("#evidence button");
    const saved = await started;
    const [archive, files] = [new Blob([readFileSync(await saved.path())]), {}];
    for (const member of await membersOf(archive)) {
      const chunks = [];
      for await (const chunk of readMember(archive, member)) chunks.push(chunk);
      files[member.name] = Buffer.concat(chunks);
    }
    const sha256 = (content) => createHash("sha256").update(content).digest("hex");
    const { program, checkedAt, ...report } = JSON.parse(files["report.json"]);
    assert.deepEqual(report, json);
    for (const output of report.outputs) assert.equal(sha256(files[output.name]), output.sha256);
    const text = `${files["report.html"]}`;
    assert.equal(sha256(text.replace(program, "").replace(checkedAt, "")), htmlSha256);
    const printed = await browser.newPage();
    await printed.setContent(text);
    assert.equal((await printed.pdf()).toString("latin1").match(/\/Type \/Page\b/g).length, 2);
    await printed.close();
  });
}

test("each topic of a bundle has its own entries", async () => {
  const path = resolve(CRETO_VECTORS, "bundles/two-topics");
  await audit(path, `${path}.zip`);
  await page.getByText("Rows 1 to 3", { exact: true }).waitFor();
  await page.selectOption("#topic", "other");
  await page.getByText("Rows 1 to 1", { exact: true }).waitFor();
});

test("a restore is on the timeline and prints on one page, until an input changes", async () => {
  await verify(cases.restore.given);
  await page.getByText("Rows 1 to 3").waitFor();
  assert.ok(await page.locator("rect.lost").count());
  if (CRETO_PICTURE) await page.screenshot({ path: CRETO_PICTURE, fullPage: true });
  assert.equal((await page.pdf()).toString("latin1").match(/\/Type \/Page\b/g).length, 1);
  await page.fill("[name=delay]", "1");
  assert.ok(await page.isHidden("#result"));
});

test("entries are saved as the shared CSV files, and filtered", async () => {
  await verify(cases.cells.given);
  for (const form of ["csv-excel", "csv-exact"]) {
    const [download] = await Promise.all([page.waitForEvent("download"), page.click(`#${form}`)]);
    assert.ok(readFileSync(await download.path()).equals(readFileSync(vector(`cells.${form}`))));
  }
  await page.fill("#filter", "Deploy ");
  await page.getByText("Rows 1 to 1", { exact: true }).waitFor();
  assert.deepEqual((await page.locator("td").allTextContents()).slice(1), ["ci", "", "deploy"]);
});

test("neither page nor worker can connect", async (context) => {
  const server = createServer((_, response) => response.end());
  await new Promise((listening) => server.listen(0, "127.0.0.1", listening));
  context.after(() => server.close());
  const connects = (url) => fetch(url, { mode: "no-cors" }).then(() => true, () => false);
  const url = `http://127.0.0.1:${server.address().port}`;
  for (const scope of [page, page.workers().at(-1)]) {
    assert.equal(await scope.evaluate(connects, url), false);
  }
});

/** Runs a verification in a fresh page. It must report progress, and stay under 500 MB. */
async function measure(context, run) {
  const session = await browser.newBrowserCDPSession();
  const renderers = async () =>
    (await session.send("SystemInfo.getProcessInfo")).processInfo.filter(
      (process) => process.type === "renderer",
    );
  const cpuTime = async () => (await renderers()).reduce((sum, { cpuTime }) => sum + cpuTime, 0);
  await page.reload();
  await page.evaluate(() => {
    let last = performance.now();
    globalThis.shares = new Set();
    setInterval(() => {
      globalThis.stall = Math.max(globalThis.stall ?? 0, performance.now() - last);
      globalThis.shares.add(Math.floor(document.getElementById("progress").value * 100));
      last = performance.now();
    }, 50);
  });
  const [start, used] = [Date.now(), await cpuTime()];
  const lines = await run();
  const [seconds, cpu] = [(Date.now() - start) / 1000, (await cpuTime()) - used];
  await page.fill("#filter", "no such text");
  await page.getByText("No entry matches.").waitFor();
  const peak = ({ id }) => /VmHWM:\s*(\d+)/.exec(readFileSync(`/proc/${id}/status`))[1] * 1024;
  const megabytes = Math.max(...(await renderers()).map(peak)) / 1e6;
  const [stallMs, steps] = await page.evaluate(() => [globalThis.stall, globalThis.shares.size]);
  context.diagnostic(JSON.stringify({ seconds, cpu, megabytes, stallMs, steps }));
  assert.ok(megabytes < 500 && steps >= 10);
  return lines;
}

for (const count of CRETO_LARGE ? [100_000, 1_000_000] : []) {
  test(`${count} entries`, async (context) => {
    const [file, genesis] = [`${CRETO_LARGE}/${count}.extract`, `${CRETO_LARGE}/chain.genesis`];
    const lines = await measure(context, () => verify({ file, genesis }));
    assert.ok(lines.some((line) => line.includes(`holds ${count} entries`)), lines);
    await page.fill("#filter", `order-${count - 1} `);
    await page.getByText("Rows 1 to 1", { exact: true }).waitFor();
  });
}

test("a year with three ML-DSA witnesses", { skip: !CRETO_LARGE }, async (context) => {
  const path = `${CRETO_LARGE}/year`;
  const lines = await measure(context, () => audit(path, `${path}.zip`));
  assert.equal(lines[1], "verdict of the audit: witnessed");
  assert.ok(!lines.some((line) => /^warning|not post-quantum/.test(line)), lines);
});
