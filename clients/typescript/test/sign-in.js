// Signs in to the explorer at a real Keycloak. `scripts/long/keycloak` sets up the realm, and names
// the gateway and the node behind it.

import assert from "node:assert/strict";
import { assertAccessible, ingest, launch, listed } from "./browser.js";

const [gateway, node] = process.argv.slice(2);
const link = `${gateway}/#search?since=1h`;
const browser = await launch();
// The test's own CA signs Keycloak's certificate.
const context = await browser.newContext({ ignoreHTTPSErrors: true });
context.setDefaultTimeout(60_000);
const faults = [];
context.on("weberror", (fault) => faults.push(`${fault.error()}`));

const button = (page) => page.getByRole("button", { name: "Sign in with Keycloak" });
const tokenOf = (page) => page.evaluate(() => JSON.parse(sessionStorage.session).bearer);

async function signIn(page, user) {
  await button(page).click();
  await page.locator("#username").fill(user);
  assert.equal(new URL(page.url()).searchParams.get("code_challenge_method"), "S256");
  await page.locator("#password").fill("test");
  await page.keyboard.press("Enter");
  await page.locator("#user").getByText(user).waitFor();
}

try {
  for (const tenant of ["acme", "beta"]) await ingest(node, `tenant-${tenant}`, [{ tenant }]);
  const page = await context.newPage();
  await page.goto(link);
  await button(page).waitFor();
  await assertAccessible(page);
  if (process.env.CRETO_PICTURE) await page.screenshot({ path: process.env.CRETO_PICTURE });

  // The link survives the sign-in, and the claim selects the topics of rows and counts.
  await signIn(page, "auditor");
  await listed(page, ["acme"]);
  await page.locator("#total").getByText("1 event", { exact: true }).waitFor();
  assert.equal(page.url(), link);
  assert.doesNotMatch(await page.evaluate(() => JSON.stringify(localStorage)), /eyJ/);
  await assertAccessible(page);

  // The second renewal needs the refresh token of the first.
  for (let renewals = 0; renewals < 2; renewals += 1) {
    const isRenewed = (old) => JSON.parse(sessionStorage.session).bearer !== old;
    await page.waitForFunction(isRenewed, await tokenOf(page));
  }
  await ingest(node, "tenant-acme", [{ after: "renewal" }]);
  await listed(page, ["renewal", "acme"]);

  // A new tab needs no click.
  const tab = await context.newPage();
  await tab.goto(link);
  await tab.locator("#entries").getByText("renewal").waitFor();
  await tab.close();

  // Signing out ends Keycloak's session too, so the next sign-in asks for a password.
  await page.getByRole("button", { name: "Sign out" }).click();
  await signIn(page, "staff");
  await page.locator("#state").getByText('claim "tenants" names no topic').waitFor();
  await listed(page, []);

  // Without a session at Keycloak, a new tab shows the button and no error.
  await context.clearCookies();
  const later = await context.newPage();
  const returned = later.waitForRequest(/error=login_required/);
  await later.goto(link);
  await returned;
  await later.waitForFunction(() => !sessionStorage.signIn);
  await button(later).waitFor();
  assert.ok(await later.locator("#sign-in-error").isHidden());

  // A response that does not belong to this tab's request is refused.
  await button(later).click();
  await later.locator("#username").waitFor();
  await later.goto(`${gateway}/?code=stale&state=other`);
  await later.locator("#sign-in-error").getByText('"state"').waitFor();
  assert.deepEqual(faults, []);
} finally {
  await browser.close();
}
