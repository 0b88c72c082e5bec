/**
 * Coalesces concurrent `submit` and `log` calls into batch requests.
 *
 * The unit is one attempt, not one call. An attempt gets the response that a request of its own
 * would have got, so retries, deadlines and cancellation stay with each call.
 *
 * An attempt is sent at once unless a request is in flight and another one has just left. The
 * interval between requests grows with the number in flight, so nothing waits for an earlier
 * response.
 *
 * @module
 */

import { Refused, abortable, isPassing } from "./transport.js";

/**
 * @typedef {{
 *   data: Uint8Array,
 *   topic?: string,
 *   contentType?: string,
 *   subject?: string,
 *   idempotencyKey: string,
 *   validUntil: number,
 * }} Payload The payload of `submit`, or the request of `log`, which has a `contentType`.
 * @typedef {Pick<Response, "ok" | "status" | "headers" | "redirected" | "url">} Head
 * @typedef {{ response: Head, body: Uint8Array }} Reply A response that was read to its end.
 * @typedef {(body: Uint8Array<ArrayBuffer>, signal: AbortSignal) => Promise<Reply>} SendBatch
 */
/**
 * @typedef {{
 *   payload: Payload,
 *   signal?: AbortSignal,
 *   resolve: (reply: Reply | undefined) => void,
 *   reject: (error: unknown) => void,
 * }} Attempt Without a reply, its caller sends a request of its own.
 * @typedef {{ attempts: Attempt[], bytes: number, unwanted: AbortController }} Batch
 * @typedef {{ inFlight: number, departure: number, open?: Batch }} Lane
 */

// Milliseconds that each request in flight adds to the interval between requests.
const LINGER = 1;
const MAX_LINGER = 10;
// The limit of payloads in a batch doubles with each full batch that is accepted, and 429 resets
// it: a gateway admits a batch on credit, and then refuses its caller until the rate has paid.
const INITIAL_PAYLOADS = 32;
const MAX_PAYLOADS = 256;
// A larger payload gains little from a batch, and Base64 adds a third.
const MAX_PAYLOAD_BYTES = 32 << 10;
// A batch is closed when its payloads reach this size, which keeps it below the limits of proxies.
const BATCH_BYTES = 256 << 10;
// The server takes longer to judge a payload that is about to expire, and would delay its batch.
const MIN_VALIDITY = 1_000;
// How long coalescing stays off after a server or proxy has rejected the batch route.
const SUSPENSION = 60_000;

const encoder = new TextEncoder();

/**
 * The replies that separate requests would have got, if this is the response to a batch.
 *
 * @param {Reply} reply
 * @returns {Reply[]}
 */
function split({ response: { status, headers, redirected, url }, body }) {
  // A result in a batch has no headers.
  const retry = new Headers({ "Retry-After": "1" });
  try {
    /** @type {{ status: number, payload?: object, result?: object, problem?: object }[]} */
    const results = status === 200 ? JSON.parse(new TextDecoder().decode(body)).answers : [];
    return results.map(({ status, payload, result, problem }) => {
      const own = isPassing({ status }) ? retry : headers;
      const response = { ok: status < 300, status, headers: own, redirected, url };
      return { response, body: encoder.encode(JSON.stringify(payload ?? result ?? problem)) };
    });
  } catch {
    return [];
  }
}

/** The open batches of a client. */
export class Coalescer {
  /** @type {Map<string, Lane>} A lane exists while a request is in flight or queued. */
  #lanes = new Map();
  #maxPayloads = INITIAL_PAYLOADS;
  #suspendedUntil = 0;
  #clock;

  /** @param {{ now(): number }} [clock] The clock by which payloads expire. */
  constructor(clock = Date) {
    this.#clock = clock;
  }

  /**
   * Makes an attempt, alone or as part of a batch.
   *
   * @param {string} destination The route, and the token, which may differ between callers.
   * @param {Payload} payload
   * @param {() => Promise<Reply>} sendAlone
   * @param {SendBatch} sendBatch
   * @param {AbortSignal} [signal]
   * @returns {Promise<Reply>}
   */
  async submit(destination, payload, sendAlone, sendBatch, signal) {
    const [now, bytes] = [performance.now(), payload.data.length];
    // The batch route also reports an empty or oversized payload with another error code.
    const fits = bytes > 0 && bytes <= MAX_PAYLOAD_BYTES;
    const isExpiring = payload.validUntil < this.#clock.now() + MIN_VALIDITY;
    if (!fits || isExpiring || now < this.#suspendedUntil) {
      return sendAlone();
    }
    const lane = this.#lanes.get(destination) ?? { inFlight: 0, departure: now };
    this.#lanes.set(destination, lane);
    if (!lane.open) {
      const linger = Math.min(LINGER * lane.inFlight, MAX_LINGER);
      lane.departure = Math.max(now, Math.min(lane.departure, now) + linger);
      lane.inFlight += 1;
      const release = () => void (--lane.inFlight || this.#lanes.delete(destination));
      if (lane.departure === now) return sendAlone().finally(release);
      /** @type {Batch} */
      const batch = (lane.open = { attempts: [], bytes: 0, unwanted: new AbortController() });
      setTimeout(() => {
        if (lane.open === batch) lane.open = undefined;
        void this.#send(batch, sendBatch, release);
      }, lane.departure - now);
    }
    const batch = lane.open;
    /** @type {Promise<Reply | undefined>} */
    const reply = new Promise((resolve, reject) => {
      batch.attempts.push({ payload, signal, resolve, reject });
    });
    batch.bytes += bytes;
    if (batch.attempts.length >= this.#maxPayloads || batch.bytes >= BATCH_BYTES) {
      lane.open = undefined;
    }
    try {
      return (await abortable(reply, signal)) ?? (await sendAlone());
    } finally {
      // The request would keep the process alive.
      const isUnwanted = signal?.aborted && batch.attempts.every((one) => one.signal?.aborted);
      if (isUnwanted && lane.open !== batch) batch.unwanted.abort();
    }
  }

  /**
   * @param {Batch} batch
   * @param {SendBatch} send
   * @param {() => void} release
   */
  async #send(batch, send, release) {
    const attempts = batch.attempts.filter(({ signal }) => !signal?.aborted);
    try {
      /** @type {Reply[]} */
      let replies = [];
      if (attempts.length > 1) {
        // Each payload keeps the key and validity of its call.
        const payloads = attempts.map(({ payload }) => ({
          ...payload,
          data: payload.data.toBase64(),
        }));
        const list = payloads[0]?.contentType ? { requests: payloads } : { payloads };
        const body = encoder.encode(JSON.stringify(list));
        replies = this.#replies(await send(body, batch.unwanted.signal), attempts.length);
      }
      for (const [index, { resolve }] of attempts.entries()) resolve(replies[index]);
    } catch (error) {
      // `Refused` is a redirect, whose target may have got the batch.
      const failure = error instanceof Refused ? this.#unknown() : error;
      for (const { reject } of attempts) reject(failure);
    } finally {
      release();
    }
  }

  /**
   * One reply for each attempt, or none if each has to be sent alone.
   *
   * @param {Reply} reply
   * @param {number} count
   * @returns {Reply[]}
   */
  #replies(reply, count) {
    const [replies, { status }] = [split(reply), reply.response];
    if (replies.length === count) {
      if (count >= this.#maxPayloads) this.#maxPayloads = Math.min(MAX_PAYLOADS, 2 * count);
      return replies;
    }
    if (reply.response.ok) throw this.#unknown();
    if (status === 429) this.#maxPayloads = INITIAL_PAYLOADS;
    if (isPassing({ status }) || status === 401) return Array(count).fill(reply);
    // 400 may be the fault of one payload.
    if (status !== 400) this.#suspendedUntil = performance.now() + SUSPENSION;
    return [];
  }

  /**
   * Fails the attempts of a batch that may have executed. Their retries go alone. A call that saw
   * no failure would renew its validity after a rate limit, and execute twice.
   */
  #unknown() {
    this.#suspendedUntil = performance.now() + SUSPENSION;
    return new Error("the outcome of a batch request is unknown");
  }
}
