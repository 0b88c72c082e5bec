/**
 * One HTTP exchange: proxies, redirects, timeouts, and the errors of a client.
 *
 * @module
 */

/** @import { components } from "./api.js" */
/** @typedef {components["schemas"]["Problem"]} Problem */
/** @typedef {(url: URL, request: RequestInit) => Promise<Response>} Fetch */

/** The content type of a search, a count or an export that has its parameters in its body. */
export const FORM = "application/x-www-form-urlencoded";

/**
 * Whether a request for this URL stays on the machine.
 *
 * @param {URL} url
 */
export const isLoopback = ({ hostname }) =>
  /^((.*\.)?localhost\.?|127(\.\d+){3}|0\.0\.0\.0|\[::1?\])$/.test(hostname);

/**
 * Encodes parameters. An array repeats its name, and a missing value leaves it out.
 *
 * @param {Record<string, unknown>} query
 * @param {URLSearchParams} [encoded] The parameters to which they are added.
 */
export function encodeQuery(query, encoded = new URLSearchParams()) {
  for (const [name, value] of Object.entries(query)) {
    for (const one of [value].flat()) if (one != null) encoded.append(name, String(one));
  }
  return encoded;
}

/** No server responded in time. */
export class Unreachable extends Error {
  name = "Unreachable";
}

/** Something other than the ledger responded, such as a proxy with its sign-in page. */
export class UnexpectedResponse extends Unreachable {
  name = "UnexpectedResponse";
}

/** A server refused the request. The message says what is wrong and what to do. */
export class Refused extends Error {
  name = "Refused";

  /** @param {Problem} problem */
  constructor(problem) {
    super(problem.detail + (problem.fix ? `; ${problem.fix}` : ""));
    this.problem = problem;
  }

  /**
   * The index of the character (code point) at which a `query` is not understood.
   *
   * @returns {number | undefined}
   */
  get position() {
    return Reflect.get(this.problem, "position") ?? undefined;
  }
}

/**
 * A URL for messages: without its query, and with a user and a password masked.
 *
 * @param {string} url
 */
export function redacted(url) {
  return url.replace(/^(\w+:\/\/)?.*@/s, "$1***@").replace(/[?#].*/s, "").slice(0, 200);
}

/**
 * Whether another server, or the same one a moment later, may respond differently.
 *
 * @param {{ status: number }} response
 */
export function isPassing({ status }) {
  return status === 408 || status === 429 || status >= 500;
}

/**
 * Whether a server refused a request because of its `Valid-Until`.
 *
 * @param {Problem | null | undefined} problem
 */
export function refusesValidity(problem) {
  return problem?.field === "Valid-Until" && [400, 410].includes(problem.status);
}

/**
 * Whether `fetch` is known to have failed before it sent the request. Browsers do not tell.
 *
 * @param {any} error
 */
export function isUnsent(error) {
  return ["ECONNREFUSED", "ENOTFOUND", "EAI_AGAIN"].includes(error?.cause?.code);
}

/** @param {Pick<Response, "headers">} response */
export function mediaType(response) {
  return (response.headers.get("content-type") ?? "").replace(/;.*/, "").trim().toLowerCase();
}

/**
 * The milliseconds that `Retry-After` asks for, or 0.
 *
 * @param {Pick<Response, "headers">} response
 */
export function retryAfter(response) {
  const text = response.headers.get("retry-after") ?? "";
  const delay = /^\d+$/.test(text) ? Number(text) * 1000 : Date.parse(text) - Date.now();
  return Math.max(0, delay || 0);
}

/**
 * The error in a response. A proxy may have sent something else than a problem document.
 *
 * @param {Pick<Response, "status">} response
 * @param {Uint8Array} body
 */
export function refusal({ status }, body) {
  const problem = { type: "", title: "", code: "", detail: `the response has status ${status}` };
  try {
    const fields = Object.entries(JSON.parse(new TextDecoder().decode(body)));
    const known = fields.filter(
      ([name, value]) => typeof value === (name === "position" ? "number" : "string"),
    );
    const { chain, from } = Object.fromEntries(fields).resume ?? {};
    if (typeof chain === "string" && from >= 1) known.push(["resume", { chain, from }]);
    return new Refused({ ...problem, ...Object.fromEntries(known), status });
  } catch {
    return new Refused({ ...problem, status });
  }
}

/**
 * The arguments with which a listener hears that a reader resumes after a restore.
 *
 * @param {{ chain: string, from: number }} resume
 * @returns {[string, { codes: string[], chain: string, from: number }]}
 */
export function restoreWarning({ chain, from }) {
  const message =
    `the ledger was restored; resuming at record ${from} of chain ${chain}. What was read from ` +
    "that record on is gone, or comes again under other ids";
  return [message, { codes: ["chain_restored"], chain, from }];
}

/**
 * The error for a successful response that the ledger would not send.
 *
 * @param {string} server
 * @param {Pick<Response, "headers" | "redirected" | "url">} response
 */
export function unexpected(server, response) {
  const from = response.redirected ? `${server}, redirected to ${redacted(response.url)},` : server;
  return new UnexpectedResponse(
    `the response of ${from} is not from the ledger (content type ` +
      `"${mediaType(response).slice(0, 80)}"); check the URL, and whether a proxy asks you to ` +
      "sign in",
  );
}

/**
 * Waits for a promise, or rejects as soon as the signal aborts.
 *
 * @template T
 * @param {T | Promise<T>} promise
 * @param {AbortSignal} [signal]
 * @returns {Promise<T>}
 */
export function abortable(promise, signal) {
  return new Promise((resolve, reject) => {
    const abort = () => reject(signal?.reason);
    if (signal?.aborted) abort();
    signal?.addEventListener("abort", abort);
    Promise.resolve(promise)
      .then(resolve, reject)
      .finally(() => signal?.removeEventListener("abort", abort));
  });
}

/**
 * @param {number} milliseconds
 * @param {AbortSignal} [signal]
 */
export async function pause(milliseconds, signal) {
  let timer;
  try {
    await abortable(new Promise((resolve) => (timer = setTimeout(resolve, milliseconds))), signal);
  } finally {
    clearTimeout(timer);
  }
}

/** Aborts an exchange that stays silent for too long, or whose caller aborts. */
export class Watchdog {
  #controller = new AbortController();
  #parent;
  #forward = () => this.#controller.abort(this.#parent?.reason);
  /** @type {ReturnType<typeof setTimeout> | undefined} */
  #timer;

  /** @param {AbortSignal} [parent] */
  constructor(parent) {
    this.#parent = parent;
    if (parent?.aborted) this.#forward();
    parent?.addEventListener("abort", this.#forward);
  }

  get signal() {
    return this.#controller.signal;
  }

  /** @param {number} milliseconds The silence from now on that is too long. */
  allow(milliseconds) {
    clearTimeout(this.#timer);
    this.#timer = setTimeout(() => this.#controller.abort(new Error("timed out")), milliseconds);
  }

  /** Allows any silence, until the next `allow`. */
  suspend() {
    clearTimeout(this.#timer);
  }

  /** Ends the exchange. */
  close() {
    clearTimeout(this.#timer);
    this.#parent?.removeEventListener("abort", this.#forward);
    this.#controller.abort();
  }
}

/**
 * The chunks of a body, each within `limit` of the one before.
 *
 * @param {Response} response
 * @param {Watchdog} watchdog
 * @param {number} limit
 */
export async function* chunks(response, watchdog, limit) {
  // Not every browser can iterate over a body.
  const reader = response.body?.getReader();
  while (reader) {
    watchdog.allow(limit);
    const { done, value } = await abortable(reader.read(), watchdog.signal);
    if (done) return;
    yield value;
  }
}

/**
 * Sends a request, and follows a redirect only if that repeats the request unchanged. `fetch` would
 * turn a submission into a GET.
 *
 * @param {Fetch} send
 * @param {URL} url
 * @param {RequestInit} request
 */
export async function exchange(send, url, request) {
  const response = await send(url, { ...request, redirect: "manual" });
  // A browser hides the status and the target.
  const isHidden = response.type === "opaqueredirect";
  let target = response.headers.get("location");
  if (!isHidden && !(target && response.status >= 300 && response.status < 400)) return response;
  // As a GET, a search would succeed without its filters.
  const isForm = new Headers(request.headers).get("content-type") === FORM;
  if ((isHidden && !isForm) || request.method !== "POST" || response.status >= 307) {
    const followed = await send(url, request).catch(() => undefined);
    if (followed && ![404, 405].includes(followed.status)) return followed;
    if (followed?.status === 404 && mediaType(followed).endsWith("problem+json")) return followed;
    target ??= followed?.url ?? null;
  }
  const status = response.status || 302;
  const detail = `the server redirects to ${target ? redacted(target) : "another address"}`;
  const fix = "if the ledger has moved there, use that address";
  throw new Refused({ type: "", title: "", status, code: "", detail, fix });
}

/** @type {Map<string, Promise<Fetch>>} */
const proxied = new Map();

/**
 * `fetch`, through the proxy that the environment names. Node.js itself ignores these variables.
 * Loopback hosts are reached directly.
 *
 * @type {Fetch}
 */
export async function defaultFetch(url, request) {
  const process = Reflect.get(globalThis, "process");
  const variable = (/** @type {string} */ name) =>
    process.env[name] || process.env[name.toUpperCase()] || "";
  if (process?.release?.name !== "node" || process.versions.bun || process.versions.deno) {
    return fetch(url, request);
  }
  const proxy = variable(`${url.protocol.slice(0, -1)}_proxy`) || variable("all_proxy");
  if (isLoopback(url) || !proxy || isBypassed(url, variable("no_proxy"), process)) {
    return fetch(url, request);
  }
  const send = proxied.get(proxy) ?? through(proxy);
  proxied.set(proxy, send);
  return (await send)(url, request);
}

/**
 * Whether `NO_PROXY` covers a URL: by `*`, a domain, an address or a network, each with a port or
 * without.
 *
 * @param {URL} url
 * @param {string} list
 * @param {any} process
 */
function isBypassed(url, list, process) {
  const { BlockList, isIP } = process.getBuiltinModule("node:net");
  const host = url.hostname.replace(/^\[|\]$/g, "");
  const port = url.port || (url.protocol === "https:" ? "443" : "80");
  return list.toLowerCase().split(/[, ]+/).some((entry) => {
    const [network, bits] = entry.split("/");
    const family = isIP(host);
    if (family && family === isIP(network) && Number(bits) <= (family === 4 ? 32 : 128)) {
      const networks = new BlockList();
      networks.addSubnet(network, Number(bits), `ipv${family}`);
      return networks.check(host, `ipv${family}`);
    }
    const suffix = `.${entry.replace(/^\*?\./, "")}`;
    const names = [`.${host}`, `.${url.hostname}:${port}`];
    return entry === "*" || names.some((name) => name.endsWith(suffix));
  });
}

/**
 * @param {string} proxy
 * @returns {Promise<Fetch>}
 */
async function through(proxy) {
  // The name is a variable, so that bundlers for browsers leave the package out.
  const name = "undici";
  const undici = await import(/* webpackIgnore: true */ /* @vite-ignore */ name);
  const uri = proxy.includes("://") ? proxy : `http://${proxy}`;
  if (!URL.canParse(uri)) throw new TypeError(`the proxy ${redacted(uri)} is not a URL`);
  // Most proxies tunnel only to port 443, so plain HTTP is forwarded.
  const dispatcher = new undici.ProxyAgent({ uri, proxyTunnel: false });
  return (url, request) => undici.fetch(url, { ...request, dispatcher });
}
