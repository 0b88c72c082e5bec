/**
 * The HTTP API of a node or a gateway.
 *
 * The retry policy is that of all clients of the project: a request moves to the next server if one
 * does not respond in time, is unavailable, or has not finalized a payload after half a second.
 * Every attempt of a submission that can have arrived has the same bytes, `Idempotency-Key` and
 * `Valid-Until`, so the payload executes at most once.
 *
 * @module
 */

import { bytesToHex, concatBytes } from "@noble/hashes/utils.js";
import {
  batch,
  checkedOptions,
  naming,
  onWire,
  only,
  parts,
  payloadBytes,
  randomKey,
  submitOptions,
  text,
} from "./arguments.js";
import { events, isExport, json, octets, payloadStatus } from "./bodies.js";
import { thinning, zip } from "./bundle-writer.js";
import { Coalescer } from "./coalescing.js";
import { Events } from "./events.js";
import { verifyExtract, withVersion } from "./extract.js";
import { fetchOrders } from "./order-proofs.js";
import { InvalidReceipt, verifiedGenesis } from "./receipt.js";
import { PAUSE, Rotation, ServerClock, bearer, parseServer, refuseCleartext } from "./servers.js";
import {
  FORM,
  Refused,
  Unreachable,
  Watchdog,
  abortable,
  chunks,
  defaultFetch,
  encodeQuery,
  exchange,
  isPassing,
  isUnsent,
  mediaType,
  pause,
  refusal,
  restoreWarning,
  refusesValidity,
  retryAfter,
  unexpected,
} from "./transport.js";

export { Refused, UnexpectedResponse, Unreachable } from "./transport.js";

/** @import { components } from "./api.js" */
/** @import { Parser } from "./bodies.js" */
/** @import { Payload, Reply } from "./coalescing.js" */
/** @import { CountOptions, ExportOptions, Filters, LogEntry, LogOptions } from "./events.js" */
/** @import { Time } from "./events.js" */
/** @import { Server } from "./servers.js" */
/** @typedef {components["schemas"]["PayloadStatus"]} PayloadStatus */
/** @typedef {components["schemas"]["BatchedPayload"]} BatchedPayload */
/** @typedef {components["schemas"]["BatchAnswer"]} BatchAnswer */
/** @typedef {components["schemas"]["RecordPage"]} RecordPage */
/** @typedef {components["schemas"]["RecordView"]} RecordView */
/** @typedef {components["schemas"]["VertexView"]} VertexView */
/** @typedef {components["schemas"]["ValidatorList"]} ValidatorList */
/** @typedef {components["schemas"]["EvidenceList"]} EvidenceList */
/** @typedef {components["schemas"]["NodeStatus"]} NodeStatus */
/** @typedef {components["schemas"]["Problem"]} Problem */
/** @typedef {{ signal?: AbortSignal }} Abortable */
/**
 * @typedef {Abortable & {
 *   topic?: string | null,
 *   idempotencyKey?: string | null,
 *   validUntil?: number | null,
 * }} SubmitOptions
 */

// Milliseconds.
// A server that the others do not hear takes payloads in, and none of them becomes final.
const WAIT = 500;
// `fetch` sets no limit to the time in which a connection opens. So each server has less time at
// first, because the next one may be there.
const FIRST_ANSWER = 1_500;
const ANSWER = 4_000;
// Bytes that a slow link takes in a millisecond.
const SLOW = 32;
const VALID = 30_000;
const PATIENCE = 15_000;
// A server may be behind the one that called a payload final.
const BEHIND = 2_000;
// A server sends something on a stream every ten seconds, even if nothing is new.
const SILENCE = 25_000;
// The longest `Retry-After` of a rate limit that a submission or a stream waits for.
const LONGEST_WAIT = 60_000;
// These judge a payload. Any other refusal, such as that of a token that expired between two tries,
// does not say whether an earlier try executed.
const JUDGEMENTS = [400, 410, 413, 415];

/**
 * @typedef {Abortable & {
 *   from?: number, chain?: string, topic?: string, onWarning?: import("./events.js").Listener,
 * }} StreamOptions
 */

/** A server has rolled back: it has another record than the one that it served before. */
export class OtherHistory extends Error {
  name = "OtherHistory";

  /** @param {number} sequence */
  constructor(sequence) {
    super(`record ${sequence} is another one than before; begin again with a record that you know`);
  }
}

/**
 * @typedef {Abortable & {
 *   path: string,
 *   query: Record<string, unknown>,
 *   method?: string,
 *   headers?: Record<string, string>,
 *   body?: Uint8Array<ArrayBuffer>,
 *   payload?: Payload,
 *   batchRoute?: { path: string, query: Record<string, string | undefined> },
 *   arrivals?: number,
 *   onOutage?: (message: string) => void,
 *   silenceMs?: number,
 *   onExport?: (body: AsyncIterable<Uint8Array>) => void,
 * }} Call `arrivals` counts the attempts that may have reached a server and passed its rate limit.
 */

/**
 * @param {Response} response
 * @param {Watchdog} watchdog
 */
async function readAll(response, watchdog) {
  const parts = [];
  for await (const chunk of chunks(response, watchdog, ANSWER)) parts.push(chunk);
  return concatBytes(...parts);
}

/**
 * The chunks of a body. The exchange ends with the iteration.
 *
 * @param {Response} response
 * @param {Watchdog} watchdog
 * @param {number} limit
 */
async function* streamed(response, watchdog, limit) {
  try {
    for await (const chunk of chunks(response, watchdog, limit)) {
      // The time that the caller takes is not the server's silence.
      watchdog.suspend();
      yield chunk;
    }
  } finally {
    watchdog.close();
  }
}

/**
 * The time after which a stale response may lack events.
 *
 * @param {Pick<Headers, "get">} [head]
 */
function staleSince(head) {
  const since = head?.get("x-creto-stale-since");
  return since ? new Date(since) : undefined;
}

/** @param {Date} since */
function staleWarning(since) {
  const age = Math.max(0, Math.round((Date.now() - since.getTime()) / 1_000));
  const time = `${since.toJSON()} (${age} s ago)`;
  return `this is a stale read: what happened after ${time} may be missing`;
}

/** Returns a function for the milliseconds since now. One clock can jump, the other can pause. */
function stopwatch() {
  const [wall, monotonic] = [Date.now(), performance.now()];
  return () => Math.max(Date.now() - wall, performance.now() - monotonic);
}

/** A client of one chain. */
export class Client {
  /** @type {Server[]} */
  #servers;
  #token;
  #fetch;
  #coalescers;
  #stale;
  /** @type {Date | undefined} */
  #staleSince;
  #first = 0;
  #clock = new ServerClock();
  #events = new Events(
    (call, parse, end) => this.#ask(call, parse, end),
    (call, parse, validUntil) => this.#write(call, parse, validUntil),
  );

  /**
   * @param {string | URL | (string | URL)[]} servers Base URLs, such as `http://prod-api:8080`.
   * @param {{
   *   token?: string | (() => string | Promise<string>),
   *   fetch?: (url: URL, request: RequestInit) => Promise<Response>,
   *   coalesce?: boolean,
   *   stale?: boolean,
   *   allowHttp?: boolean,
   * }} [options] A `token` function is called for each request. `fetch` replaces the default one,
   *   for example to present a client certificate. Concurrent `submit` calls share batch requests,
   *   unless `coalesce` is false. With `stale`, a server that cannot prove that it is current may
   *   respond to reads all the same; such a read warns with its age, and sets `staleSince`. A token
   *   or a password goes to another host only over TLS, unless `allowHttp` is true.
   */
  constructor(servers, options) {
    const { token, fetch = defaultFetch, coalesce = true, ...others } = checkedOptions(options);
    this.#servers = [servers].flat().map(parseServer);
    if (!this.#servers.length) {
      throw new TypeError("name at least one server, such as http://prod-api:8080");
    }
    const hasToken = typeof token === "function" || bearer(token);
    if (hasToken && this.#servers.some(({ basic }) => basic)) {
      throw new TypeError("a URL's password and a token both need the Authorization header");
    }
    if (others.allowHttp !== true) refuseCleartext(this.#servers, Boolean(hasToken));
    this.#stale = others.stale === true;
    this.#token = token;
    this.#fetch = fetch;
    // A server may have one batch route and lack the other.
    const coalescer = () => new Coalescer(this.#clock);
    this.#coalescers = coalesce ? { submit: coalescer(), log: coalescer() } : undefined;
  }

  /** If a read was stale: the time after which the latest such read may lack events. */
  get staleSince() {
    return this.#staleSince;
  }

  /**
   * Submits a payload until it is final, or until it can no longer execute.
   *
   * The status is then `final`, or `pending` if no server reported the outcome in time. Pass the
   * `idempotencyKey` and `validUntil` of a pending payload to continue with its submission. Both
   * are part of the payload's id, so a key needs its time beside it. If no server can say what
   * became of the payload, the message of the error names them.
   *
   * The key is a UUID or any other short string. An aborted submission may still execute.
   *
   * @param {Uint8Array | ArrayBuffer | string} data
   * @param {SubmitOptions} [options]
   * @returns {Promise<PayloadStatus>}
   */
  async submit(data, options) {
    const { topic, idempotencyKey, validUntil } = naming(submitOptions(options));
    const key = idempotencyKey ?? randomKey();
    /** @type {Record<string, string>} */
    const headers = { "Content-Type": "application/octet-stream", "Idempotency-Key": key };
    const body = payloadBytes(data);
    const payload = { data: body, topic, idempotencyKey: key, validUntil: 0 };
    const request = { method: "POST", headers, body, payload, signal: options?.signal };
    const call = { path: "/v1/payloads", query: { wait: WAIT, topic }, ...request };
    try {
      return await this.#write(call, payloadStatus, validUntil);
    } catch (error) {
      if (
        error instanceof Unreachable ||
        (error instanceof Refused && !JUDGEMENTS.includes(error.problem.status))
      ) {
        // Under another key the same bytes might execute twice.
        error.message +=
          `; submit the same bytes again with idempotencyKey ${key} and validUntil ` +
          `${headers["Valid-Until"]}: they execute at most once`;
      }
      throw error;
    }
  }

  /**
   * Submits payloads as `submit` does. The results are in their order.
   *
   * `data` has the bytes of a payload in Base64. Each result has the state of its `payload`, or the
   * `problem` for which that one was refused. The options apply to the payloads that lack their own
   * values. Equal payloads stay separate.
   *
   * To resume pending payloads, or after an error, repeat the call with the same array: they
   * execute at most once. For that, without the option `idempotencyKey`, each payload gets an
   * `idempotencyKey` and a `validUntil` here, and an object that is in the array more than once is
   * replaced there by copies.
   *
   * @param {Iterable<BatchedPayload>} payloads
   * @param {SubmitOptions} [options]
   * @returns {Promise<BatchAnswer[]>}
   */
  async submitBatch(payloads, options) {
    const defaults = naming(submitOptions(options));
    /** @type {BatchAnswer[]} */
    const results = [];
    for (const part of [...parts(batch(payloads, defaults))]) {
      results.push(...(await this.#submitPart(part, defaults.topic, options?.signal)));
    }
    return results;
  }

  /**
   * Submits payloads that one request takes. Their validity begins only now.
   *
   * @param {BatchedPayload[]} payloads
   * @param {string | undefined} topic
   * @param {AbortSignal} [signal]
   * @returns {Promise<BatchAnswer[]>}
   */
  async #submitPart(payloads, topic, signal, renews = true) {
    const elapsed = stopwatch();
    const unstamped = payloads.filter((payload) => payload.validUntil == null);
    for (const payload of payloads) payload.idempotencyKey ??= randomKey();
    /** @type {Map<BatchedPayload, BatchAnswer>} */
    const newest = new Map();
    let left = payloads;
    const request = { method: "POST", headers: { "Content-Type": "application/json" }, signal };
    /** @type {Call} */
    const call = { path: "/v1/payloads:batch", query: { wait: WAIT }, ...request };
    const encode = () => {
      const sent = left.map((payload) => onWire(payload, topic));
      call.body = new TextEncoder().encode(JSON.stringify({ payloads: sent }));
      return this.#clock.local(Math.max(0, ...sent.map(({ validUntil }) => validUntil ?? 0)));
    };
    const stamp = () => {
      const validUntil = this.#clock.now() + VALID;
      for (const payload of unstamped) payload.validUntil = validUntil;
      return encode();
    };
    const parse = json("answers", (all) => Array.isArray(all) && all.length === left.length);
    for (let end = stamp(); ; ) {
      /** @type {BatchAnswer[]} */
      let answers;
      try {
        const restamp = unstamped.length && !newest.size ? stamp : undefined;
        ({ answers } = await this.#ask(call, parse, end, restamp, newest.size > 0));
      } catch (error) {
        const isFromServers = error instanceof Refused || error instanceof Unreachable;
        if (!newest.size || !isFromServers) throw error;
        break;
      }
      left = left.filter((payload, index) => {
        const answer = /** @type {BatchAnswer} */ (answers[index]);
        const passes = isPassing(answer);
        // A server that accepted a payload says more than one that is unavailable now.
        if (!passes || newest.get(payload)?.status !== 202) newest.set(payload, answer);
        return passes || answer.status === 202;
      });
      end = encode();
      if (!left.length || Date.now() >= end) break;
      this.#first += 1;
      await pause(PAUSE, signal);
    }
    const refused = unstamped.filter((payload) => refusesValidity(newest.get(payload)?.problem));
    const [first] = refused;
    const problem = renews && first ? newest.get(first)?.problem : undefined;
    if (problem && (await this.#mayRenew(call, problem, Number(first?.validUntil), elapsed))) {
      for (const payload of refused) delete payload.validUntil;
      const renewed = await this.#submitPart(refused, topic, signal, false);
      refused.forEach((payload, at) => newest.set(payload, /** @type {any} */ (renewed[at])));
    }
    return payloads.map((payload) => /** @type {BatchAnswer} */ (newest.get(payload)));
  }

  /**
   * Stores a JSON value or bytes as one entry, and resolves to its id once it is final.
   *
   * Retries add no copy. To retry from another call, pass the same `idempotencyKey` and
   * `validUntil`, as for `submit`.
   *
   * @param {unknown} event
   * @param {LogOptions} options
   */
  log(event, options) {
    return this.#events.log(event, options);
  }

  /**
   * The entries that match, fetched page by page.
   *
   * @param {Filters} [filters]
   * @returns {AsyncGenerator<LogEntry, void, void>}
   */
  search(filters) {
    return this.#events.entries(filters, false);
  }

  /**
   * The entries that match, from the start of the iteration on, or from `since` or `cursor`. It
   * waits for new ones until `signal` aborts. Once a server has responded, it waits out any outage.
   *
   * @param {Omit<Filters, "until" | "newestFirst" | "sort">} [filters]
   * @returns {AsyncGenerator<LogEntry, void, void>}
   */
  follow(filters) {
    return this.#events.entries(filters, true);
  }

  /**
   * The number of matches, and the `top` values of each field in `by`. `groupBy` adds the largest
   * `maxGroups`, or else `top`, combinations of up to four fields. `intervalMs` adds a histogram,
   * whose days and weeks follow `timeZone`. Both go by the records' or the events' `time`.
   *
   * @param {CountOptions} [options]
   */
  count(options) {
    return this.#events.count(options);
  }

  /**
   * All matches as one file, in chunks that may end within a line. `columns` are fields. If the
   * response breaks off, it throws `Unreachable`: discard the chunks.
   *
   * @param {ExportOptions} [options]
   * @returns {AsyncGenerator<Uint8Array, void, void>}
   */
  export(options) {
    return this.#events.export(options);
  }

  /**
   * Topics and senders with their counts.
   *
   * @param {Pick<Filters, "topic" | "sender" | "since" | "until" | "signal">} [filters]
   * @returns {Promise<components["schemas"]["SourceList"]>}
   */
  sources(filters) {
    return this.#events.sources(filters);
  }

  /**
   * Downloads and verifies the extract of a topic and period. The result has the period that is
   * proved, and the `file`. The default `genesis` is the server's. The records reach `marginMs`
   * past `until`, so that they include an auditor's anchor.
   *
   * @param {string} topic
   * @param {Abortable & {
   *   since?: Time, until?: Time, genesis?: Uint8Array | ArrayBuffer | string, pin?: string,
   *   marginMs?: number, allowErased?: boolean,
   * }} [options]
   */
  async extract(topic, options) {
    const names = ["since", "until", "marginMs", "genesis", "pin", "allowErased"];
    const { genesis, pin, allowErased, marginMs: margin, ...period } = only(options, names);
    const file = await this.#events.download(topic, { ...period, margin });
    const trusted = genesis ?? (await this.genesis());
    const extract = await verifyExtract(file, trusted, { pin, allowErased });
    if (extract.topic !== topic) throw new InvalidReceipt("the server sent another topic");
    return Object.assign(extract, { file: withVersion(file, extract) });
  }

  /**
   * Makes an auditor's bundle of one topic and a past period: a ZIP `file` with the verified
   * `extract`, the witnessed anchors, the geneses of restored chains and the orders that its erased
   * rows cite. Unlike `cretoai audit bundle` it waits for no witness, so make it some minutes after
   * the period. `unprovedOrders` lists the orders that the server did not prove, as it does not
   * for a client without the role `read` and the topic `creto.erasure`.
   *
   * @param {string} topic
   * @param {Abortable & { since?: Time, until?: Time, maxDelayMs?: number,
   *   allowErased?: boolean }} options
   */
  async bundle(topic, options) {
    const names = ["since", "until", "maxDelayMs", "allowErased"];
    const { maxDelayMs = 900_000, ...period } = only(options, names);
    const marginMs = Math.max(maxDelayMs, 900_000) + 360_000;
    const [genesis, waiting] = [await this.genesis(), { signal: period.signal }];
    const extract = await this.extract(topic, { ...period, marginMs, genesis });
    const { sinceMs: since, untilMs: until } = extract;
    if (until === undefined) throw new RangeError("a bundle needs a period that has ended");
    /** @type {Record<string, Blob>} */
    const members = { "1.extract": extract.file };
    const thin = thinning(since, until, maxDelayMs);
    const anchors = await this.#events.anchors({ since, until }, thin, waiting);
    if (anchors) members["witnessed.anchors"] = anchors;
    const geneses = [];
    for (let [bytes, nth] = [genesis, 1]; bytes; nth += 1) {
      const chain = verifiedGenesis(bytes);
      const { origin } = chain;
      geneses.push(chain);
      // The first chain's genesis is needed only for its orders, by an auditor of a later chain.
      if (origin || (nth > 1 && extract.erasedPayloads > 0)) {
        members[`${nth}.genesis`] = new Blob([concatBytes(bytes)]);
      }
      if (!origin) break;
      const older = this.#get("/v1/genesis", octets, { chain: bytesToHex(origin.chainId) });
      // A server lacks the geneses of chains whose records it has pruned.
      bytes = await older.catch((error) => {
        if (!(error instanceof Refused && error.problem.status === 404)) throw error;
      });
    }
    const cited = new Set(extract.erased.map((row) => Number(row.order)));
    if (extract.erasedPayloads > extract.erased.length) {
      await verifyExtract(extract.file, genesis, {
        allowErased: true,
        onEntry: (row) => row.kind === "erased" && cited.add(Number(row.attributes?.order)),
      });
    }
    const orders = await fetchOrders(this, cited, geneses);
    if (orders.file) members["erasure.orders"] = orders.file;
    return { extract, file: await zip(members), unprovedOrders: orders.unproved };
  }

  /**
   * The state of a payload. An executed one has its bytes in `data`, in Base64.
   *
   * @param {string} id
   * @param {Abortable} [options]
   * @returns {Promise<PayloadStatus>}
   */
  async payload(id, options) {
    return this.#about(`/v1/payloads/${encodeURIComponent(id)}`, payloadStatus, options);
  }

  /**
   * The receipt of a payload, for `verify`. It exists a moment after the payload is final.
   *
   * @param {string} id
   * @param {Abortable} [options]
   * @returns {Promise<Uint8Array>}
   */
  async receipt(id, options) {
    return this.#about(`/v1/receipts/${encodeURIComponent(id)}`, octets, options);
  }

  /**
   * The receipt without its epochs. `verify` needs the trust file from `fetchEpochs`.
   *
   * @param {string} id
   * @param {Abortable} [options]
   * @returns {Promise<Uint8Array>}
   */
  async shortReceipt(id, options) {
    return this.#about(`/v1/receipts/${encodeURIComponent(id)}?form=short`, octets, options);
  }

  /**
   * The genesis of the chain, for `verify`. Trusting it means trusting this server. Compare the
   * chain id with the one that the chain's operators name.
   *
   * @returns {Promise<Uint8Array>}
   */
  genesis() {
    return this.#get("/v1/genesis", octets);
  }

  /**
   * Records in order. The next page starts at `next`.
   *
   * With `topic` it gives only records with such payloads. `time`, in Unix milliseconds, and
   * `vertex`, such as `2/77`, leave out the records before them.
   *
   * @param {Abortable & {
   *   from?: number,
   *   limit?: number,
   *   topic?: string,
   *   time?: number,
   *   vertex?: string,
   * }} [options]
   * @returns {Promise<RecordPage>}
   */
  async records(options = {}) {
    return this.#get("/v1/records", json("records"), checkedOptions(options));
  }

  /**
   * The record with this sequence.
   *
   * @param {number} sequence
   * @returns {Promise<RecordView>}
   */
  record(sequence) {
    return this.#get(`/v1/records/${sequence}`, json("chainHash"));
  }

  /**
   * The proposal of a record, encoded as in a proof file.
   *
   * @param {number} sequence
   * @returns {Promise<Uint8Array>}
   */
  proposal(sequence) {
    return this.#get(`/v1/records/${sequence}/proposal`, octets);
  }

  /**
   * The vertex at a height of a validator's lane.
   *
   * @param {number} author
   * @param {number} height
   * @returns {Promise<VertexView>}
   */
  vertex(author, height) {
    return this.#get(`/v1/vertices/${author}/${height}`, json("height"));
  }

  /**
   * The validators of the newest epoch that the server knows.
   *
   * @returns {Promise<ValidatorList>}
   */
  validators() {
    return this.#get("/v1/validators", json("validators"));
  }

  /**
   * The evidence that the chain counted against its validators, the oldest first.
   *
   * @param {Abortable & { from?: number }} [options]
   * @returns {Promise<EvidenceList>}
   */
  async evidence(options = {}) {
    return this.#get("/v1/evidence", json("chainId"), checkedOptions(options));
  }

  /**
   * One piece of evidence, counted from 0, for `cretoai-node verify evidence`.
   *
   * @param {number} number
   * @returns {Promise<Uint8Array>}
   */
  evidenceFile(number) {
    const parse = json("accused");
    return this.#get(`/v1/evidence/${number}`, (body, type) => parse(body, type) && body);
  }

  /**
   * The epoch-change certificates from `from` on, encoded as in a receipt.
   *
   * @param {Abortable & { from?: number }} [options]
   * @returns {Promise<Uint8Array>}
   */
  async epochs(options = {}) {
    return this.#get("/v1/epochs", octets, checkedOptions(options));
  }

  /**
   * The status that one server reports. No other server confirms it.
   *
   * @param {Abortable} [options]
   * @returns {Promise<NodeStatus>}
   */
  status(options) {
    return this.#get("/v1/status", json("keyFingerprint"), { signal: options?.signal });
  }

  /**
   * Follows the chain: every record once and in order.
   *
   * Without `from` it begins with the next decision. With `topic` it gives only records with such
   * payloads. A broken stream continues after its last record, at the next server. If the chain has
   * another record there by then, it throws `OtherHistory`. `return()` ends it at once, and so does
   * `signal`, by throwing its reason.
   *
   * If a restore has discarded records that it has passed, it tells `onWarning` (by default
   * `console.warn`), and resumes with the first record of the new chain. `chain` is the chain of a
   * saved `from`.
   *
   * @param {StreamOptions} [options]
   * @returns {AsyncGenerator<RecordView, never, void>}
   */
  stream(options) {
    const returned = new AbortController();
    const records = this.#follow(options, returned.signal);
    // A generator would run `return` only after the record that a pending `next` waits for.
    const finish = records.return.bind(records);
    records.return = (value) => {
      returned.abort();
      return finish(value);
    };
    return /** @type {AsyncGenerator<RecordView, never, void>} */ (records);
  }

  /**
   * @param {StreamOptions | undefined} options
   * @param {AbortSignal} returned
   */
  async *#follow(options, returned) {
    const { from, topic, signal, ...others } = checkedOptions(options);
    const chain = from == null ? undefined : text("chain", others.chain);
    /** @type {import("./events.js").Listener} */
    const onWarning = others.onWarning ?? ((message) => console.warn(message));
    const stop = new Watchdog(signal);
    returned.addEventListener("abort", () => stop.close());
    try {
      const start = from ?? (await this.status({ signal: stop.signal })).sequence + 1;
      yield* this.#records(start, chain, text("topic", topic), onWarning, stop.signal);
    } catch (error) {
      if (!returned.aborted) throw error;
    } finally {
      stop.close();
    }
  }

  /**
   * @param {number} next
   * @param {string | undefined} chain
   * @param {string | undefined} topic
   * @param {import("./events.js").Listener} onWarning
   * @param {AbortSignal} signal
   */
  async *#records(next, chain, topic, onWarning, signal) {
    const rotation = new Rotation(this.#servers, this.#first);
    const foreign = new Set();
    let [heard, hasOpened] = [Date.now(), false];
    /** @type {RecordView | undefined} */
    let last;
    /** @type {string | undefined} The successor of the chain of `last`, until it sends a record. */
    let newChain;
    for (;;) {
      const { server } = rotation;
      // The last record comes once more, to be compared. No server can tell that its own chain was
      // rolled back.
      const query = { from: last?.sequence === next - 1 ? next - 1 : next, topic, chain };
      const authorization = await this.#authorization(server, signal);
      const watchdog = new Watchdog(signal);
      let [opened, backoff] = [false, 0];
      /** @type {unknown} */
      let cause;
      /** @type {{ chain: string, from: number } | undefined} */
      let resume;
      try {
        const call = { path: "/v1/stream", query };
        const response = await this.#open(server, authorization, call, watchdog, ANSWER);
        backoff = retryAfter(response);
        if (!response.ok) throw refusal(response, await readAll(response, watchdog));
        if (mediaType(response) !== "text/event-stream") throw unexpected(server.base, response);
        opened = true;
        const served = response.headers.get("x-creto-chain");
        if (chain && served && served !== chain) newChain = served;
        chain = served ?? chain;
        for await (const { event, id, data } of events(chunks(response, watchdog, SILENCE))) {
          signal.throwIfAborted();
          if (event === "end") break;
          next = Number(id) + 1;
          if (!data) continue;
          /** @type {RecordView} */
          const record = JSON.parse(data);
          const successor = newChain;
          newChain = undefined;
          if (record.sequence !== last?.sequence) {
            last = record;
            yield record;
          } else if (record.chainHash !== last.chainHash) {
            if (!successor) throw new OtherHistory(record.sequence);
            // The server has confirmed the records before this one.
            resume = { chain: successor, from: record.sequence };
            break;
          }
        }
      } catch (error) {
        signal.throwIfAborted();
        if (error instanceof OtherHistory) throw error;
        if (error instanceof Refused) resume = error.problem.resume;
        if (error instanceof Refused && !resume && !isPassing(error.problem)) throw error;
        if (error instanceof Unreachable) foreign.add(server);
        cause = error;
      } finally {
        watchdog.close();
      }
      if (resume) {
        [next, chain, last] = [resume.from, resume.chain, undefined];
        onWarning(...restoreWarning(resume));
      }
      if (opened) [heard, hasOpened] = [Date.now(), true];
      const delay = rotation.advance(backoff);
      const isOverdue = Date.now() > heard + PATIENCE;
      // Only a stream that never opened gives up: its address may be wrong.
      if (!hasOpened) {
        if (cause && (foreign.size === this.#servers.length || delay > LONGEST_WAIT)) throw cause;
        if (isOverdue) throw new Unreachable(`no server of ${rotation} opens a stream`, { cause });
      } else if (isOverdue) {
        console.warn(`waiting for a server of ${rotation} to resume the stream`);
        heard = Infinity;
      }
      await pause(Math.max(delay, PAUSE), signal);
    }
  }

  /**
   * What a server knows about a payload, even if it learns that only now.
   *
   * @param {string} path
   * @param {Parser} parse
   * @param {Abortable} [options]
   */
  async #about(path, parse, options) {
    const [begin, signal] = [Date.now(), options?.signal];
    for (;;) {
      try {
        return await this.#get(path, parse, { signal });
      } catch (error) {
        const code = error instanceof Refused ? error.problem.code : "";
        const limits = new Map([["receipt_not_ready", PATIENCE], ["unknown_payload", BEHIND]]);
        if (Date.now() >= begin + (limits.get(code) ?? 0)) throw error;
      }
      // Another server may hold older or newer records.
      this.#first += 1;
      await pause(Math.min(PAUSE, (Date.now() - begin) / 2), signal);
    }
  }

  /**
   * @param {string} path
   * @param {Parser} parse
   * @param {Abortable & Record<string, unknown>} [options]
   */
  #get(path, parse, { signal, ...query } = {}) {
    text("topic", query.topic);
    const call = { path, query, headers: { Accept: "application/json" }, signal };
    /** @type {Parser} */
    const parseAndWarn = (body, type, head) => {
      // The body of a lookup has no place for a warning.
      const since = staleSince(head);
      if (since && this.#stale) console.warn(staleWarning(since));
      return parse(body, type, head);
    };
    return this.#ask(call, parseAndWarn, Date.now() + PATIENCE);
  }

  /**
   * The header for one attempt. It is obtained first, so that an error of the token function is not
   * taken for one of the network.
   *
   * @param {Server} server
   * @param {AbortSignal} [signal]
   */
  async #authorization(server, signal) {
    signal?.throwIfAborted();
    const token = typeof this.#token === "function" ? this.#token() : this.#token;
    return bearer(await abortable(token, signal)) ?? server.basic;
  }

  /**
   * Sends a request, and returns as soon as the headers of the response are there.
   *
   * @param {Server} server
   * @param {string | undefined} authorization
   * @param {Call} call
   * @param {Watchdog} watchdog
   * @param {number} limit
   */
  #open(server, authorization, { path, query, method, headers, body }, watchdog, limit) {
    if (authorization) headers = { ...headers, Authorization: authorization };
    const url = new URL(server.base + path);
    const isRead = !method || headers?.["Content-Type"] === FORM;
    encodeQuery(isRead && this.#stale ? { ...query, stale: true } : query, url.searchParams);
    watchdog.allow(limit + (body?.length ?? 0) / SLOW);
    return exchange(this.#fetch, url, { method, headers, body, signal: watchdog.signal });
  }

  /**
   * Makes one attempt. That of a single payload or event may go in a batch.
   *
   * @param {Server} server
   * @param {string | undefined} authorization
   * @param {Call} call
   * @param {number} limit
   * @returns {Promise<Reply>}
   */
  #attempt(server, authorization, call, limit) {
    const send = async (/** @type {Call} */ request) => {
      const watchdog = new Watchdog(request.signal);
      let isStreamed = false;
      try {
        const response = await this.#open(server, authorization, request, watchdog, limit);
        isStreamed = Boolean(request.onExport) && response.ok && isExport(mediaType(response));
        if (!isStreamed) return { response, body: await readAll(response, watchdog) };
        watchdog.suspend();
        request.onExport?.(streamed(response, watchdog, limit));
        return { response, body: new Uint8Array(0) };
      } finally {
        if (!isStreamed) watchdog.close();
      }
    };
    const coalescer = this.#coalescers?.[call.batchRoute ? "log" : "submit"];
    if (!coalescer || !call.payload) return send(call);
    const route = call.batchRoute ?? { path: "/v1/payloads:batch", query: { wait: WAIT } };
    const batch = { ...route, method: "POST" };
    const headers = { "Content-Type": "application/json" };
    return coalescer.submit(
      `${server.base}${call.path} ${limit} ${authorization}`,
      call.payload,
      () => send(call),
      (body, signal) => send({ ...batch, headers, body, signal }),
      call.signal,
    );
  }

  /**
   * Sends a request with the caller's `Valid-Until`, or with one by the server's clock.
   *
   * @param {Call & { headers: Record<string, string> }} call
   * @param {Parser} parse
   * @param {number | undefined} validUntil
   */
  async #write(call, parse, validUntil) {
    const stamp = () => {
      const stamped = validUntil ?? this.#clock.now() + VALID;
      call.headers["Valid-Until"] = String(stamped);
      if (call.payload) call.payload.validUntil = stamped;
      return this.#clock.local(stamped);
    };
    if (validUntil !== undefined) return this.#ask(call, parse, stamp());
    const elapsed = stopwatch();
    try {
      return await this.#ask(call, parse, stamp(), stamp);
    } catch (error) {
      if (!(error instanceof Refused && refusesValidity(error.problem))) throw error;
      const stamped = Number(call.headers["Valid-Until"]);
      if (!(await this.#mayRenew(call, error.problem, stamped, elapsed))) throw error;
    }
    return this.#ask(call, parse, stamp(), stamp);
  }

  /**
   * Corrects the clock after a refusal. Returns whether no attempt can have been accepted.
   *
   * @param {Call} call
   * @param {Problem} problem
   * @param {number} validUntil
   * @param {() => number} elapsed
   */
  async #mayRenew(call, problem, validUntil, elapsed) {
    if (!this.#clock.setFrom(problem)) {
      // This request can store nothing, and its refusal names the time.
      const { path, query, method, signal } = call;
      const headers = { "Content-Type": `${call.headers?.["Content-Type"]}`, "Valid-Until": "0" };
      const probe = this.#ask({ path, query, method, headers, signal }, () => true, 0);
      const outcome = await probe.catch((error) => error);
      signal?.throwIfAborted();
      if (!(outcome instanceof Refused && this.#clock.setFrom(outcome.problem))) return false;
    }
    return call.arrivals === 1 || this.#clock.wasNeverValid(validUntil, elapsed());
  }

  /**
   * Tries one server after the other until a response will not change, or until `end`.
   *
   * Each server is tried once, even if that takes longer. While a rate limit has stopped every
   * attempt, no payload can have executed, so `restamp` may renew their validity. A submission
   * waits out a rate limit beyond `end` if it can be restamped or was `accepted`.
   *
   * @param {Call} call
   * @param {Parser} parse
   * @param {number} end
   * @param {() => number} [restamp]
   * @returns {Promise<any>}
   */
  async #ask(call, parse, end, restamp, accepted = false) {
    const rotation = new Rotation(this.#servers, this.#first);
    const count = this.#servers.length;
    const foreign = new Set();
    let [restamped, warnAt] = [end, Date.now() + PATIENCE];
    let pending, failure;
    for (let tries = 1; ; tries += 1) {
      const { server } = rotation;
      const authorization = await this.#authorization(server, call.signal);
      const limit = call.silenceMs ?? (tries > count ? ANSWER : FIRST_ANSWER);
      let [backoff, limited] = [0, false];
      call.arrivals = (call.arrivals ?? 0) + 1;
      try {
        const { response, body } = await this.#attempt(server, authorization, call, limit);
        backoff = retryAfter(response);
        if (!response.ok) throw refusal(response, body);
        const result = parse(body, mediaType(response), response.headers);
        if (result === undefined) throw unexpected(server.base, response);
        this.#first = rotation.at;
        this.#staleSince = staleSince(response.headers) ?? this.#staleSince;
        if (call.method !== "POST" || response.status !== 202) return result;
        [pending, accepted] = [result, true];
      } catch (error) {
        call.signal?.throwIfAborted();
        if (error instanceof Refused) {
          if (!isPassing(error.problem)) throw error;
          limited = error.problem.status === 429 && error.problem.code === "rate_limited";
          failure = error;
        } else if (error instanceof Unreachable) {
          foreign.add(server);
          failure = error;
        } else if (!(failure instanceof Refused)) {
          failure = new Unreachable(`no server of ${rotation} responds`, { cause: error });
        }
        if (limited || isUnsent(error)) call.arrivals -= 1;
      }
      if (!limited) [end, restamp] = [restamped, undefined];
      const [delay, now] = [rotation.advance(backoff), Date.now()];
      this.#first = rotation.at;
      const isWorthIt = limited && delay <= LONGEST_WAIT && (accepted || restamp);
      if (now + delay >= warnAt) {
        call.onOutage?.(`waiting for a server: ${failure?.message}`);
        warnAt = Infinity;
      }
      if ((foreign.size === count && end < Infinity) || (now >= end && tries >= count)) break;
      if (delay > 2 * PAUSE && now + delay > end && !isWorthIt) break;
      if (delay) await pause(delay, call.signal);
      if (restamp) restamped = restamp();
    }
    // A server that accepted a payload says more than one that is unavailable now.
    if (pending) return pending;
    throw failure;
  }
}
