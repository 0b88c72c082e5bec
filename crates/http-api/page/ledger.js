/**
 * The server that the page was loaded from.
 *
 * @module
 */

import { Client } from "./client.js";
import { base, fetchRenewing, token } from "./session.js";
import { noteResponse, withConsent } from "./stale.js";
import { Unreachable, refusal } from "./transport.js";

const TIMEOUT_MS = 30_000;

/** Sends a request. The browser's cache must not keep a response for the next user. */
async function send(url, init, isRead = (init.method ?? "GET") === "GET") {
  const target = isRead ? withConsent(url) : url;
  const response = await fetchRenewing(target, { ...init, cache: "no-store" });
  await noteResponse(response);
  return response;
}

// Without TLS, the token form has asked the user.
export const ledger = new Client(base, { token: () => token(), fetch: send, allowHttp: true });

/** A signal that also aborts a request that takes too long. */
const limited = (signal) => AbortSignal.any([AbortSignal.timeout(TIMEOUT_MS), signal ?? []].flat());

async function read(path, init) {
  const bearer = await token();
  const headers = bearer ? { Authorization: `Bearer ${bearer}` } : {};
  const response = await send(base + path, { ...init, headers }, true).catch((cause) => {
    if (!(cause instanceof TypeError)) throw cause;
    throw new Unreachable("This server does not respond", { cause });
  });
  if (response.ok) return response;
  throw refusal(response, await response.arrayBuffer());
}

const get = (path, signal) => read(path, { signal: limited(signal) });

/** Sends a query in the body of a POST, where no proxy logs it. */
function post(path, query, signal) {
  const body = new URLSearchParams(query);
  // A search by a subject also finds the other events of its Kubernetes object.
  const subject = query.get("subject") ?? query.get("subjectPrefix");
  const isRelated = subject?.includes("/") || query.get("q")?.includes("subject:");
  if (isRelated && !query.has("related")) body.set("related", "true");
  // A redirect would turn it into a GET without its filters.
  return read(path, { method: "POST", body, signal, redirect: "error" });
}

/** The JSON of a response, with `times`: the times of its query in milliseconds, by parameter. */
async function withTimes(response) {
  const times = new URLSearchParams(response.headers.get("X-Creto-Times") ?? "");
  return { ...(await response.json()), times: Object.fromEntries(times) };
}

/** Whether the same request may succeed a moment later. */
export const mayPass = (error) => !error.problem || error.problem.status >= 408;

/** One page of the entries that match the query. */
export const searchEntries = async (query, signal) =>
  withTimes(await post("v1/entries", query, limited(signal)));

export const fetchCounts = async (query, signal) =>
  withTimes(await post("v1/counts", query, limited(signal)));

/** The response of an export. It has no time limit, but ends when its token expires. */
export async function fetchExport(query, signal) {
  await token({ fresh: true });
  return post("v1/export", query, signal);
}

export const fetchSources = async (query, signal) =>
  (await get(`v1/sources?${query}`, signal)).json();

export const fetchQueries = async (signal) => (await get("v1/queries", signal)).json();

/** The event of an entry as it was sent. */
export async function fetchEvent(id) {
  const response = await get(`v1/entries/${encodeURIComponent(id)}`);
  return new Uint8Array(await response.arrayBuffer());
}
