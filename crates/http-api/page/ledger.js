/**
 * The server that the page was loaded from.
 *
 * @module
 */

import { Client } from "./client.js";
import { base, fetchRenewing, token } from "./session.js";
import { refusal } from "./transport.js";

const TIMEOUT_MS = 30_000;

export const ledger = new Client(base, { token: () => token(), fetch: fetchRenewing });

/** A signal that also aborts a request that takes too long. */
const limited = (signal) => AbortSignal.any([AbortSignal.timeout(TIMEOUT_MS), signal ?? []].flat());

async function get(path, signal = limited()) {
  const bearer = await token();
  const headers = bearer ? { Authorization: `Bearer ${bearer}` } : {};
  const response = await fetchRenewing(base + path, { headers, signal });
  if (response.ok) return response;
  const error = refusal(response, await response.clone().arrayBuffer());
  error.problem.position = (await response.json().catch(() => undefined))?.position;
  throw error;
}

/** A search by a subject also finds the other events of its Kubernetes object. */
async function getRelated(path, query, signal) {
  const subject = query.get("subject") ?? query.get("subjectPrefix");
  const isRelated = subject?.includes("/") || query.get("q")?.includes("subject:");
  const related = isRelated && !query.has("related") ? "&related=true" : "";
  const response = await get(`${path}?${query}${related}`, signal);
  if (query.get("syntax") === "kql" && response.headers.get("X-Creto-Syntax") !== "kql") {
    throw new Error("The server does not confirm that it read the query as KQL.");
  }
  return response;
}

/** One page of the entries that match the query. */
export async function searchEntries(query, signal) {
  try {
    return await (await getRelated("v1/entries", query, limited(signal))).json();
  } catch (error) {
    // During an upgrade, the request may reach another gateway than the one that sent the page.
    if (error.problem?.code === "bad_query" && query.has("column")) {
      const plain = new URLSearchParams([...query].filter(([name]) => name !== "column"));
      const page = await searchEntries(plain, signal);
      const note = "until the server is upgraded, the columns of members are empty";
      return { ...page, warning: [page.warning, note].filter(Boolean).join("; also, ") };
    }
    if (error.problem?.code === "older_nodes" && query.has("sort")) {
      const unsorted = new URLSearchParams([...query].filter(([name]) => name !== "sort"));
      const warning = "until the nodes are upgraded, rows are in the order of their records";
      return { ...(await searchEntries(unsorted, signal)), warning };
    }
    if (error.problem?.code !== "older_nodes" || query.has("q")) throw error;
    const page = await (await get(`v1/entries?${query}`, limited(signal))).json();
    return { ...page, warning: "nodes of 0.2 match only exact subjects" };
  }
}

/** The counts of a query, with `times`: its times in milliseconds, by parameter. */
export async function fetchCounts(query, signal) {
  const response = await getRelated("v1/counts", query, limited(signal));
  const times = new URLSearchParams(response.headers.get("X-Creto-Times") ?? "");
  return { ...(await response.json()), times: Object.fromEntries(times) };
}

/** The response of an export. It has no time limit, but ends when its token expires. */
export async function fetchExport(query, signal) {
  await token({ fresh: true });
  return getRelated("v1/export", query, signal);
}

export const fetchSources = async (query, signal) =>
  (await get(`v1/sources?${query}`, limited(signal))).json();

export const fetchQueries = async (signal) => (await get("v1/queries", limited(signal))).json();

/** The event of an entry as it was sent. */
export async function fetchEvent(id) {
  const response = await get(`v1/entries/${encodeURIComponent(id)}`);
  return new Uint8Array(await response.arrayBuffer());
}
