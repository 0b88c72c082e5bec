/**
 * The bearer token of this tab: a pasted one, or one from an OpenID provider, by the authorization
 * code flow with PKCE.
 *
 * Tokens stay in the tab's session storage. Local storage only names the provider, so that a new
 * tab can sign in without a click while the provider's own session lasts.
 *
 * Invariant: one load of the page has one credential. Whenever that ends or changes, the page takes
 * everything off the screen and loads anew, so no module has to forget its own results.
 *
 * @module
 */

import { at, element, escaped, showMessage } from "./text.js";

const TIMEOUT_MS = 15_000;
/** A token is renewed after this share of its lifetime. */
const RENEW_AFTER = 0.75;
const RETRY_MS = 5_000;
/** With these errors a provider declines to sign in without showing a page. */
const NEEDS_USER = /^(login|interaction|consent|account_selection)_required$/;

/** The directory of the page, which a reverse proxy may have put under a prefix. */
export const base = new URL(".", location.origin + location.pathname).href;

const library = () => import("./oauth.js");
const options = () => ({ signal: AbortSignal.timeout(TIMEOUT_MS) });
const stored = (name) => JSON.parse(sessionStorage.getItem(name));
const store = (name, value) => sessionStorage.setItem(name, JSON.stringify(value));
const keyOf = ({ metadata, clientId }) => `${clientId} ${metadata.issuer}`;
const clientOf = ({ clientId }) => ({ client_id: clientId });

let renewal;
/** Whether a 401 caused a renewal, and no request has succeeded since. */
let hasRetried = false;

function withQuery(endpoint, parameters) {
  const url = new URL(endpoint);
  for (const [name, value] of Object.entries(parameters)) url.searchParams.set(name, value);
  return url;
}

function showUser() {
  const name = stored("session")?.name;
  at("user").hidden = !name && !sessionStorage.token;
  at("user-name").textContent = escaped(name ?? "");
}

function showFailure(error) {
  const cause = error.error_description ?? error.error ?? error.message;
  // A browser hides the reason why it refuses a response of another origin.
  const hint = error instanceof TypeError ? `; the provider must allow ${location.origin}` : "";
  showMessage("sign-in-error", `Signing in failed: ${cause}${hint}.`);
}

/** The unverified claims of a token, if it is a JWT. */
function claimsOf(token) {
  const parts = token.replaceAll("-", "+").replaceAll("_", "/").split(".");
  try {
    return parts.length === 3 ? JSON.parse(atob(parts[1])) : undefined;
  } catch {
    return undefined;
  }
}

/** An access token for another API, such as Microsoft Graph, must not reach the gateway. */
function isForGateway(access, { clientId, metadata }) {
  const claims = claimsOf(access);
  if (!claims || !metadata.creto_accepts_id_token) return Boolean(claims);
  return claims.iss === metadata.issuer && [claims.aud].flat().includes(clientId);
}

function keepTokens(session, response) {
  const { access_token: access, id_token: idToken = session.idToken } = response;
  const bearer = isForGateway(access, session.provider) ? access : idToken;
  // A provider need not renew the ID token, and then further attempts are useless.
  const isRenewable = bearer === access || response.id_token;
  const refreshToken = isRenewable && (response.refresh_token ?? session.refreshToken);
  const { exp, iat = Date.now() / 1_000 } = claimsOf(bearer) ?? {};
  // A renewable token has just been issued, so its lifetime does not depend on this clock.
  const seconds = exp ? exp - iat : (response.expires_in ?? 300);
  const renewAt = Date.now() + Math.max(RENEW_AFTER * 1_000 * seconds, RETRY_MS);
  store("session", { ...session, bearer, idToken, refreshToken, renewAt });
}

async function renew(session) {
  const { provider, refreshToken } = session;
  const parties = [provider.metadata, clientOf(provider)];
  const isCurrent = () => stored("session")?.bearer === session.bearer;
  try {
    const oauth = await library();
    const request = [...parties, oauth.None(), refreshToken, options()];
    const response = await oauth.refreshTokenGrantRequest(...request);
    const tokens = await oauth.processRefreshTokenResponse(...parties, response);
    if (isCurrent()) keepTokens(session, tokens);
  } catch (error) {
    // The token serves until it expires. The gateway then refuses it, and the page asks the user.
    const isOver = error.error === "invalid_grant";
    const next = isOver ? { refreshToken: undefined } : { renewAt: Date.now() + RETRY_MS };
    if (isCurrent()) store("session", { ...session, ...next });
  }
}

/** The token for the next request, if there is one. `fresh` renews it before that is due. */
export async function token({ fresh = false } = {}) {
  const session = stored("session");
  if (session?.refreshToken && (fresh || Date.now() >= session.renewAt)) {
    // A provider may accept each refresh token only once.
    renewal ??= renew(session).finally(() => (renewal = undefined));
    await renewal;
  }
  return stored("session")?.bearer ?? sessionStorage.token;
}

/** As `fetch`. After a 401 it renews the token, and repeats the request once. */
export async function fetchRenewing(url, init) {
  let response = await fetch(url, init);
  if (response.status === 401 && stored("session")) {
    const headers = new Headers(init.headers);
    const isRefused = (bearer) => headers.get("Authorization") === `Bearer ${bearer}`;
    const fresh = !hasRetried && isRefused(stored("session").bearer);
    hasRetried ||= fresh;
    await renewal;
    const bearer = await token({ fresh });
    if (!bearer || isRefused(bearer)) return response;
    headers.set("Authorization", `Bearer ${bearer}`);
    response = await fetch(url, { ...init, headers });
  }
  if (response.ok) hasRetried = false;
  return response;
}

async function fetchProviders() {
  const response = await fetch(`${base}page/sign-in.json`, options());
  if (!response.ok) throw new Error(`the list of providers has status ${response.status}`);
  return response.json();
}

/** Leaves for the provider. `more` are further parameters of the request. */
async function signIn(key, more = {}) {
  const provider = (await fetchProviders()).find((offered) => keyOf(offered) === key);
  const { authorization_endpoint: endpoint, token_endpoint: tokens } = provider?.metadata ?? {};
  if (!endpoint || !tokens) throw new Error("the gateway cannot reach this provider; see its log");
  if (!isSecureContext) throw new Error("this page must be served with https, or from localhost");
  const oauth = await library();
  const [state, nonce] = [oauth.generateRandomState(), oauth.generateRandomNonce()];
  const verifier = oauth.generateRandomCodeVerifier();
  const parameters = {
    ...provider.parameters,
    ...more,
    ...clientOf(provider),
    response_type: "code",
    redirect_uri: base,
    code_challenge: await oauth.calculatePKCECodeChallenge(verifier),
    code_challenge_method: "S256",
    state,
    nonce,
  };
  store("signIn", { provider, state, nonce, verifier, route: location.hash });
  location[more.prompt ? "replace" : "assign"](withQuery(endpoint, parameters));
}

/** Exchanges the code with which the provider sent the browser back, and restores the view. */
async function finishSignIn(callback) {
  const { provider, state, nonce, verifier, route = "" } = stored("signIn") ?? {};
  sessionStorage.removeItem("signIn");
  history.replaceState(null, "", base + route);
  if (!provider) throw new Error("it was not started in this tab");
  const [oauth, parties] = [await library(), [provider.metadata, clientOf(provider)]];
  const code = oauth.validateAuthResponse(...parties, callback, state);
  const request = [...parties, oauth.None(), code, base, verifier, options()];
  const response = await oauth.authorizationCodeGrantRequest(...request);
  const checks = { expectedNonce: nonce, requireIdToken: true };
  const tokens = await oauth.processAuthorizationCodeResponse(...parties, response, checks);
  const { preferred_username: username, email, sub } = oauth.getValidatedIdTokenClaims(tokens);
  keepTokens({ provider, name: username ?? email ?? sub }, tokens);
  sessionStorage.removeItem("token");
  localStorage.signedInAt = keyOf(provider);
}

/** Loads the page anew. Nothing of the old one stays on the screen while that takes. */
export function restart() {
  // A page without a body is leaving already. A reload would cancel its sign-out at the provider.
  if (!document.body) return;
  document.body.remove();
  location.reload();
}

function signOut() {
  const { provider, idToken } = stored("session") ?? {};
  for (const name of ["session", "token"]) sessionStorage.removeItem(name);
  localStorage.removeItem("signedInAt");
  const endpoint = provider?.metadata.end_session_endpoint;
  // The fragment has the user's query.
  history.replaceState(null, "", base);
  if (!endpoint) return restart();
  document.body.remove();
  const parameters = { id_token_hint: idToken, post_logout_redirect_uri: base };
  return location.assign(withQuery(endpoint, { ...clientOf(provider), ...parameters }));
}

/** Uses a token that the user pasted. */
export function usePasted(text) {
  sessionStorage.removeItem("session");
  sessionStorage.token = text;
  at("token-text").value = "";
  restart();
}

/** Offers the providers, and finishes or repeats a sign-in. Call it before any request. */
export async function startSession() {
  at("sign-out").addEventListener("click", signOut);
  // The back/forward cache keeps a page with all its results, whoever has signed in since.
  addEventListener("pagehide", () => document.body?.remove());
  addEventListener("pageshow", ({ persisted }) => persisted && location.reload());
  // A browser counts loopback as secure.
  at("cleartext").hidden = isSecureContext;
  at("cleartext").firstChild.required = !isSecureContext;

  const callback = new URLSearchParams(location.search);
  const isCallback = callback.has("state") && (callback.has("code") || callback.has("error"));
  try {
    const finished = isCallback && finishSignIn(callback);
    const [providers, result] = await Promise.allSettled([fetchProviders(), finished]);
    const buttons = (providers.value ?? []).map((provider) => {
      const button = element("button", `Sign in with ${provider.label}`, { type: "button" });
      button.addEventListener("click", () => signIn(keyOf(provider)).catch(showFailure));
      return button;
    });
    at("providers").replaceChildren(...buttons);
    if (result.reason) throw result.reason;
    // It is forgotten until the sign-in succeeds, so that a failure is not repeated.
    const key = localStorage.signedInAt;
    if (providers.value?.some((provider) => keyOf(provider) === key) && !(await token())) {
      localStorage.removeItem("signedInAt");
      await signIn(key, { prompt: "none" });
    }
  } catch (error) {
    if (!NEEDS_USER.test(error.error)) showFailure(error);
  }
  showUser();
}
