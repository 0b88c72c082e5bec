/**
 * Stale reads. A server that cannot prove that it is current refuses to be read, unless the user
 * asks for what it has. The page then says how old that is, for as long as it shows any of it.
 *
 * @module
 */

import { at, count, showMessage, utc } from "./text.js";

/** These routes tell the server's state, and are never refused for its age. */
const EXEMPT = /\/v1\/(status|stream)$/;

let isRefused = false;
let isWanted = false;
/** The oldest time after which a response that the page has got may lack events. */
let sinceMs;

function show() {
  const isOffered = isRefused && !isWanted;
  at("stale").hidden = !isOffered && sinceMs === undefined;
  at("read-stale").hidden = !isOffered;
  if (sinceMs === undefined) {
    showMessage("stale-text", "This server cannot prove that it has the newest events.");
    return;
  }

  const seconds = Math.max(0, Math.round((Date.now() - sinceMs) / 1_000));
  const age = seconds < 120 ? count(seconds, "second") : count(Math.round(seconds / 60), "minute");
  const text = `Stale read: events after ${utc(sinceMs)} (${age} ago) may be missing.`;
  showMessage("stale-text", text);
}

/** The URL of a read, with the user's consent to a stale response. */
export function withConsent(address) {
  const url = new URL(address);
  if (isWanted && !EXEMPT.test(url.pathname)) url.searchParams.set("stale", "true");
  return url;
}

/** Notes that a read was refused as not current, or that its response is stale. */
export async function noteResponse(response) {
  const since = response.headers.get("X-Creto-Stale-Since");
  if (since) sinceMs = Math.min(sinceMs ?? Infinity, Date.parse(since));
  if (response.status === 503) {
    // A proxy's own 503 has no problem document.
    const problem = await response.clone().json().catch(() => undefined);
    isRefused ||= problem?.code === "not_current";
  }
  show();
}

/** Takes a status. Returns true if the results are stale, and the server no longer is. */
export function noteStatus({ catchingUp }) {
  const isOver = !catchingUp && sinceMs !== undefined;
  if (!catchingUp) {
    isRefused = false;
    isWanted = false;
    sinceMs = undefined;
  }
  show();
  return isOver;
}

/** Calls `refresh` when the user asks for stale reads. */
export function offerStaleReads(refresh) {
  at("read-stale").addEventListener("click", () => {
    isWanted = true;
    show();
    refresh();
  });
}
