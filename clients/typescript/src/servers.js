/**
 * A client's servers: their URLs, credentials and clock, and the order in which they are tried.
 *
 * @module
 */

import { text } from "./arguments.js";
import { isLoopback, redacted } from "./transport.js";

/** @typedef {{ base: string, basic?: string }} Server */

/** The least time between two attempts at one server, in milliseconds. */
export const PAUSE = 200;
// A server refuses a `Valid-Until` that is further ahead.
const MAX_AHEAD = 45_000;
// How far the servers of a chain may disagree about its time.
const TOLERANCE = 2_000;

/**
 * A base URL. Its user and password become a header, because `fetch` rejects and prints them.
 *
 * @param {string | URL} address
 * @returns {Server}
 */
export function parseServer(address) {
  const given = String(address).trim();
  if (!/^https?:\/\/[^/?#]+(\/[^?#@]*)?$/.test(given) || !URL.canParse(given)) {
    throw new TypeError(
      `"${redacted(given)}" is not the address of a server; use a URL such as http://prod-api:8080`,
    );
  }
  const { origin, pathname, username, password } = new URL(given);
  const pair = `${username}:${password}`.replace(/%([0-9a-f]{2})/gi, (_, digits) =>
    String.fromCharCode(parseInt(digits, 16)),
  );
  const basic = pair === ":" ? undefined : `Basic ${btoa(pair)}`;
  return { base: origin + pathname.replace(/\/+$/, ""), basic };
}

/**
 * Throws if a token or a password would go to another host without TLS.
 *
 * @param {Server[]} servers
 * @param {boolean} hasToken
 */
export function refuseCleartext(servers, hasToken) {
  for (const { base, basic } of servers) {
    const url = new URL(base);
    if ((hasToken || basic) && url.protocol === "http:" && !isLoopback(url)) {
      throw new TypeError(
        `${base} has no TLS, so the network could read the token or password; use https://, or ` +
          "pass allowHttp: true if the network encrypts by itself",
      );
    }
  }
}

/** @param {unknown} token */
export function bearer(token) {
  const trimmed = text("token", token)?.trim() ?? "";
  // Otherwise each request would fail with an error that quotes the token.
  if (!/^[ -~]*$/.test(trimmed)) {
    throw new TypeError("a header cannot carry this token; a token is one line of ASCII");
  }
  return trimmed ? `Bearer ${trimmed}` : undefined;
}

/**
 * The validators' clock, by which a server judges `Valid-Until`. It names that time when it refuses
 * the header. `Date` is no substitute: the clock of a gateway or proxy may be wrong too.
 */
export class ServerClock {
  #offset = 0;

  now() {
    return Date.now() + this.#offset;
  }

  /**
   * A server's time on this host's clock.
   *
   * @param {number} time
   */
  local(time) {
    return time - this.#offset;
  }

  /**
   * Adopts the time in a refusal, and returns whether it has one.
   *
   * @param {{ detail: string, fix?: string | null }} problem
   */
  setFrom({ detail, fix }) {
    const named = /clocks it is (\d{1,15})\b/.exec(`${detail} ${fix}`);
    if (named) this.#offset = Number(named[1]) - Date.now();
    return named !== null;
  }

  /**
   * Whether every server has refused this `Valid-Until` for the last `elapsed` milliseconds.
   *
   * @param {number} validUntil
   * @param {number} elapsed
   */
  wasNeverValid(validUntil, elapsed) {
    const ahead = validUntil - this.now();
    return ahead > MAX_AHEAD + TOLERANCE || ahead + elapsed < -TOLERANCE;
  }
}

/** The servers in the order in which one call tries them. Calls share none of this state. */
export class Rotation {
  #servers;
  #ready;

  /**
   * @param {Server[]} servers
   * @param {number} first
   */
  constructor(servers, first) {
    this.#servers = servers;
    this.#ready = servers.map(() => 0);
    this.at = first % servers.length;
  }

  get server() {
    return /** @type {Server} */ (this.#servers[this.at]);
  }

  /**
   * Rests the current server, turns to the next one, and returns how long to wait for it.
   *
   * @param {number} backoff
   */
  advance(backoff) {
    const now = Date.now();
    this.#ready[this.at] = now + Math.max(backoff, PAUSE);
    const earliest = Math.min(...this.#ready);
    do this.at = (this.at + 1) % this.#ready.length;
    while (this.#ready[this.at] !== earliest);
    return Math.max(0, earliest - now);
  }

  toString() {
    return this.#servers.map(({ base }) => base).join(", ");
  }
}
