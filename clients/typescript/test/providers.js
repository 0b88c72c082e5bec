// Signs in to the explorer at mocks of OpenID providers, with the tokens that their documents
// describe. The arguments are the gateway's program and the directory of the test certificates.

import assert from "node:assert/strict";
import { execFileSync, spawn } from "node:child_process";
import { generateKeyPairSync, sign } from "node:crypto";
import { once } from "node:events";
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { createServer } from "node:https";
import { tmpdir } from "node:os";
import { text } from "node:stream/consumers";
import { after, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { ingest, launch, listed } from "./browser.js";

const [program, certificates] = process.argv.slice(2);
const [host, CLIENT] = ["127.0.78.20", "explorer"];
const [node, gateway] = [`http://${host}:8080`, `http://${host}:8700`];
const pem = (name) => readFileSync(`${certificates}/${name}`, "utf8");
const { publicKey, privateKey } = generateKeyPairSync("rsa", { modulusLength: 2048 });
const encode = (value) => Buffer.from(JSON.stringify(value)).toString("base64url");

function jwt(claims, kid = "published") {
  const message = `${encode({ alg: "RS256", kid })}.${encode(claims)}`;
  return `${message}.${sign("sha256", Buffer.from(message), privateKey).toString("base64url")}`;
}

// `access` makes the access token from the claims of the ID token.
const PROVIDERS = {
  // With only OpenID scopes, it is for Microsoft Graph, and of another issuer.
  entra: {
    person: { sub: "pairwise-1", oid: "object-1", preferred_username: "user-1@example.com" },
    access: (claims) => jwt({ ...claims, iss: "https://sts.example/", aud: "graph" }),
  },
  // The org authorization server addresses it to itself, and does not publish its key.
  okta: {
    person: { sub: "00u2", login: "user-2" },
    access: (claims) => jwt({ ...claims, aud: claims.iss }, "unpublished"),
    entry: 'name_claim = "login"',
  },
  // Without an audience it is opaque, and outlives the ID token.
  auth0: { person: { sub: "auth0|3", email: "user-3@example.com" }, access: () => "a..b.c.d" },
  // An audience mapper addresses it to the client, and it alone has the roles.
  keycloak: {
    person: { sub: "uuid-4", preferred_username: "user-4" },
    access: (claims) => jwt({ ...claims, aud: ["account", CLIENT], roles: ["auditor"] }),
    entry: 'claims = { roles = "auditor" }',
  },
};

let [renewals, signsCorrectly] = [0, true];
const tls = { cert: pem("localhost.pem"), key: pem("localhost.key") };
const server = createServer(tls, async (request, response) => {
  const url = new URL(request.url, `https://${request.headers.host}`);
  const [, name, endpoint] = url.pathname.split("/");
  const iss = `${url.origin}/${name}`;
  const headers = { "Content-Type": "application/json", "Access-Control-Allow-Origin": gateway };
  const reply = (body) => response.writeHead(200, headers).end(JSON.stringify(body));
  if (endpoint === "authorize") {
    const { redirect_uri: back, nonce, state } = Object.fromEntries(url.searchParams);
    response.writeHead(302, { Location: `${back}?code=${nonce}&state=${state}` }).end();
  } else if (endpoint === "token") {
    const nonce = new URLSearchParams(await text(request)).get("code") ?? undefined;
    const [{ person, access }, iat] = [PROVIDERS[name], Math.floor(Date.now() / 1000)];
    renewals += Number(!nonce);
    const claims = { ...person, iss, aud: CLIENT, iat, exp: iat + 3600, nonce, jti: `${renewals}` };
    const idToken = signsCorrectly ? jwt(claims) : spoilt(jwt(claims));
    const tokens = { id_token: idToken, access_token: access(claims), refresh_token: "refresh" };
    reply({ ...tokens, token_type: "Bearer", expires_in: 86_400 });
  } else if (endpoint === "logout") {
    response.writeHead(200, { "Content-Type": "text/html" }).end("<p>Signed out</p>");
  } else if (endpoint === "keys") {
    reply({ keys: [{ ...publicKey.export({ format: "jwk" }), kid: "published" }] });
  } else {
    const flow = { authorization_endpoint: `${iss}/authorize`, token_endpoint: `${iss}/token` };
    reply({ issuer: iss, jwks_uri: `${iss}/keys`, end_session_endpoint: `${iss}/logout`, ...flow });
  }
});
const spoilt = (token) => token.replace(/[^.]*$/, "AAAA");
await once(server.listen(0, "127.0.0.1"), "listening");

const work = mkdtempSync(`${tmpdir()}/creto-providers-`);
const entries = Object.entries(PROVIDERS).map(
  ([name, { entry = "" }]) => `[[oidc]]
issuer = "https://localhost:${server.address().port}/${name}"
audience = "${CLIENT}"
roles = ["read"]
sign_in = { client_id = "${CLIENT}", label = "${name}" }
authorities = """${pem("authority.pem")}"""
${entry}
`,
);
writeFileSync(`${work}/tokens.toml`, entries.join(""));
const children = [];
process.on("exit", () => children.forEach((child) => child.kill("SIGKILL")));
const start = (command, ...flags) =>
  children.push(spawn(command, flags, { env: {}, stdio: ["ignore", "ignore", "inherit"] }));

async function until(what, holds) {
  for (let tries = 0; !(await holds().catch(() => false)); tries += 1) {
    assert.ok(tries < 600, what);
    await sleep(100);
  }
}

// A node with intake rules, as in the shared chain, takes no entries from a gateway.
const [{ CRETO_NODE }, config] = [process.env, `${work}/chain/node-0/node.toml`];
execFileSync(CRETO_NODE, ["init", "--anonymous", "--nodes=1", `--host=${host}`, `${work}/chain`]);
const settings = readFileSync(config, "utf8");
writeFileSync(config, settings.replace("[network]", '[network]\ndiscovery = "static"'));
start(CRETO_NODE, "run", `--config=${config}`, `--api-listen=${host}:8080`);
await until("the node", async () => (await fetch(`http://${host}:9090/ready`)).ok);
start(
  program, `--genesis=${work}/chain/genesis`, `--tokens=${work}/tokens.toml`,
  `--listen=${host}:8700`, `--metrics-listen=${host}:8701`, `--node-address=${node}`,
  "--access-record=required",
);
await until("the gateway", async () => (await fetch(`http://${host}:8701/ready`)).ok);
await ingest(node, "payroll", [{ action: "raise" }]);
const browser = await launch();
after(async () => {
  await browser.close();
  for (const child of children) if (child.kill("SIGKILL")) await once(child, "exit");
  server.close().closeAllConnections();
  rmSync(work, { recursive: true });
});

async function signIn(context, name) {
  const page = await browser.newPage({ ignoreHTTPSErrors: true });
  context.after(() => page.close());
  page.setDefaultTimeout(60_000);
  await page.goto(`${gateway}/#search?since=1h&q=topic:payroll`);
  await page.getByRole("button", { name: `Sign in with ${name}` }).click();
  await listed(page, ["raise"]);
  return page;
}

for (const [name, { person }] of Object.entries(PROVIDERS)) {
  test(`${name}: the explorer reads, and each identifier finds its reader`, async (context) => {
    const page = await signIn(context, name);
    const { renewAt } = await page.evaluate(() => JSON.parse(sessionStorage.session));
    assert.ok(renewAt < Date.now() + 3_600_000, "the token would expire before its renewal");
    for (const actor of Object.values(person)) {
      const q = "topics:payroll result:success";
      const query = new URLSearchParams({ topic: "creto.access", actor, q });
      const url = `${node}/v1/entries?${query}`;
      await until(actor, async () => (await (await fetch(url)).json()).entries.length > 0);
    }
  });
}

test("Back from the provider's page does not undo a sign-out", async (context) => {
  const page = await signIn(context, "okta");
  await page.getByRole("button", { name: "Sign out" }).click();
  await page.getByText("Signed out").waitFor();

  const reloaded = page.waitForEvent("load");
  await page.evaluate(() => history.back());
  await reloaded;

  await page.getByRole("button", { name: "Sign in with okta" }).waitFor();
  assert.doesNotMatch(await page.content(), /raise|payroll/);
});

test("a refused token is renewed, but only once", async (context) => {
  const page = await signIn(context, "auth0");
  const spoil = async () => {
    const session = await page.evaluate(() => JSON.parse(sessionStorage.session));
    const changed = JSON.stringify({ ...session, bearer: spoilt(session.bearer) });
    // No request of the explorer is under way on this page.
    await page.goto(`${gateway}/page/sign-in.json`);
    await page.evaluate((changed) => (sessionStorage.session = changed), changed);
    renewals = 0;
    await page.goto(`${gateway}/#search?since=1h&q=topic:payroll`);
  };
  await spoil();
  await listed(page, ["raise"]);
  assert.equal(renewals, 1);
  signsCorrectly = false;
  await spoil();
  await page.getByRole("button", { name: "Sign in with auth0" }).waitFor();
  assert.equal(renewals, 1);
});
