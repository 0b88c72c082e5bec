/**
 * The server that the page was loaded from.
 *
 * @module
 */

import { Client } from "./client.js";
import { refusal } from "./transport.js";

const TIMEOUT_MS = 30_000;

/** The directory of the page, which a reverse proxy may have put under a prefix. */
const base = new URL(".", location.origin + location.pathname).href;

export const ledger = new Client(base, { token: () => sessionStorage.token });

async function get(path) {
  const headers = sessionStorage.token ? { Authorization: `Bearer ${sessionStorage.token}` } : {};
  const response = await fetch(base + path, { headers, signal: AbortSignal.timeout(TIMEOUT_MS) });
  if (!response.ok) throw refusal(response, await response.arrayBuffer());
  return response;
}

/** One page of the entries that match the query. */
export async function searchEntries(query) {
  const exact = () => get(`v1/entries?${query}`);
  const subject = query.get("subject") ?? query.get("subjectPrefix");
  if (!subject?.includes("/") || query.has("related")) return (await exact()).json();
  try {
    return await (await get(`v1/entries?${query}&related=true`)).json();
  } catch (error) {
    if (error.problem?.code !== "older_nodes") throw error;
    return { ...(await (await exact()).json()), warning: "nodes of 0.2 match only exact subjects" };
  }
}

export const fetchSources = async (query) => (await get(`v1/sources?${query}`)).json();

/** The event of an entry as it was sent. */
export async function fetchEvent(id) {
  const response = await get(`v1/entries/${encodeURIComponent(id)}`);
  return new Uint8Array(await response.arrayBuffer());
}
