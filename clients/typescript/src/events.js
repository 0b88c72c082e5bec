/**
 * Logs, searches, counts, exports and extracts events. `Client` supplies the requests and retries.
 *
 * @module
 */

import { naming, only, payloadBytes, randomKey, text } from "./arguments.js";
import { isExport, json, octets } from "./bodies.js";
import { MAX_GROUPS, MAX_TOP, addGroups, addUp, lacksGroups, largest } from "./counts.js";
import { fromBase64 } from "./envelope.js";
import { Omissions, noticesOfExport } from "./omissions.js";
import { PAUSE } from "./servers.js";
import {
  FORM,
  Refused,
  UnexpectedResponse,
  Unreachable,
  encodeQuery,
  pause,
  restoreWarning,
} from "./transport.js";

/** @import { components } from "./api.js" */
/** @import { Parser } from "./bodies.js" */
/** @typedef {components["schemas"]["EntryView"]} EntryView */
/** @typedef {Date | number | string} Time A date, Unix milliseconds, or text such as `1h`. */
/**
 * @typedef {object} Filters An entry must match all of them.
 * @property {string} [query] Such as `actor:alice AND NOT result:success`.
 * @property {"kql" | "lucene"} [syntax] `kql` reads `query` as Kibana does. `lucene` is the
 *   default, but without advice where KQL differs.
 * @property {string | string[]} [topic]
 * @property {string} [subject]
 * @property {boolean} [related] False leaves out the `deletecollection` of a Kubernetes object.
 * @property {string} [subjectPrefix]
 * @property {string} [sender]
 * @property {string} [actor]
 * @property {string} [action]
 * @property {string} [outcome]
 * @property {"success" | "failure" | "denied"} [result] The normalized outcome.
 * @property {string} [target]
 * @property {string} [address]
 * @property {Record<string, string | number | boolean>} [fields] By dotted path or JSON Pointer.
 * @property {string} [contains]
 * @property {string} [sha256]
 * @property {Time} [since]
 * @property {Time} [until]
 * @property {Time} [eventSince]
 * @property {Time} [eventUntil]
 * @property {string} [cursor] Continues after the entry with this `cursor`.
 * @property {string} [chain] The `chain` of that entry. Without it, a saved `cursor` skips events
 *   after a restore.
 * @property {boolean} [newestFirst]
 * @property {"recordTime" | "eventTime"} [sort]
 * @property {boolean} [exactIntegers] It has no effect, because integers are always exact.
 * @property {Listener} [onWarning] Hears of hidden entries and stale reads, which fields of a
 *   `query` a topic lacks, when `follow` waits for a server, and when it resumes after a restore.
 *   The default is `console.warn`.
 * @property {Listener} [onAdvice] Hears why the query may not ask what was meant, although its
 *   result is complete. The default is `console.warn`.
 * @property {AbortSignal} [signal]
 */
/**
 * Takes a message for people, and its codes for programs, such as `hidden_entries`. With
 * `chain_restored`, `chain` and `from` are the place at which the reader resumes.
 *
 * @typedef {(
 *   message: string, details: { codes: string[], chain?: string, from?: number },
 * ) => void} Listener
 */
/**
 * An entry as a server reports it. `event` is a JSON value, the text of a line, or else `data`.
 * An integer in it that a number would round, such as a 64-bit id, is a `bigint`.
 *
 * @typedef {Omit<EntryView, "data"> & {
 *   cursor: string, chain?: string, time: Date, eventTime?: Date, data?: Uint8Array, event: any,
 * }} LogEntry
 */
/**
 * @typedef {object} LogOptions
 * @property {string} topic
 * @property {string} [subject] It overrides the event's own and the topic's rule.
 * @property {string} [idempotencyKey]
 * @property {number} [validUntil]
 * @property {AbortSignal} [signal]
 */
/**
 * @typedef {Omit<Filters, "newestFirst" | "sort" | "exactIntegers"> & {
 *   by?: string | string[], top?: number, intervalMs?: number, time?: "record" | "event",
 *   groupBy?: string | string[], maxGroups?: number, timeZone?: string,
 * }} CountOptions
 */
/**
 * @typedef {Omit<Filters, "exactIntegers"> & {
 *   format?: "jsonl" | "csv", columns?: string | string[],
 * }} ExportOptions
 */
/** @typedef {(call: any, parse: Parser, end: number) => Promise<any>} Ask */
/** @typedef {(call: any, parse: Parser, validUntil?: number) => Promise<any>} Write */
/**
 * @typedef {object} Waiting
 * @property {AbortSignal} [signal]
 * @property {(message: string) => void} [onOutage]
 * @property {number} [silenceMs] Replaces the usual time that a server has to respond.
 * @property {(body: AsyncIterable<Uint8Array>) => void} [onExport] Takes the body of an export.
 */

const PATIENCE = 15_000;
// The first page has the server's small default size, for a caller who wants only a few entries.
const LATER_PAGE_SIZE = 1_000;
// A server counts for about ten seconds before it responds with a part.
const COUNT_SILENCE = 30_000;
// An export is silent while the server reads entries that do not match.
const EXPORT_SILENCE = 600_000;
const POSTED_READS = ["/v1/entries", "/v1/counts", "/v1/export"];
const LISTENERS = ["onWarning", "onAdvice"];
const FILTERS = [
  ...["topic", "subject", "related", "subjectPrefix", "sender", "actor", "action", "outcome"],
  ...["fields", "contains", "sha256", "since", "eventSince", "eventUntil", "cursor"],
  ...["result", "target", "address", "query", "syntax", "chain"],
];
/** The codes of a server that lags behind the others. */
const EARLY = ["receipt_not_ready", "unknown_record", "unknown_payload"];

/**
 * @param {string} name
 * @param {unknown} value
 */
function parameter(name, value) {
  if (value instanceof Date) return value.toISOString();
  if (["number", "bigint", "boolean"].includes(typeof value)) return String(value);
  return text(name, value);
}

/**
 * @param {Filters} filters
 * @returns {Record<string, any>}
 */
function toQuery({ topic, fields, query: q, ...others }) {
  const pairs = Object.entries(others).map(([name, value]) => [name, parameter(name, value)]);
  const query = Object.fromEntries(pairs);
  if (topic?.length === 0) throw new TypeError("topic is empty; leave it out for all topics");
  // A plain object has at most one prototype, also if it is from another realm.
  if (Object.getPrototypeOf(Object.getPrototypeOf(fields ?? {}) ?? Object.prototype)) {
    throw new TypeError("fields must be a plain object");
  }
  query.q = text("query", q);
  query.topic = [topic].flat().map((one) => text("topic", one));
  query.field = Object.entries(fields ?? {}).map(([at, value]) => {
    if (value == null) throw new TypeError(`the field ${at} is ${value}; give it a value`);
    return `${at}=${parameter(at, value)}`;
  });
  if ((query.subject ?? query.subjectPrefix)?.includes("/")) query.related ??= true;
  return query;
}

/**
 * One name of a field, or several.
 *
 * @type {(option: string, value: unknown) => (string | undefined)[]}
 */
const fieldNames = (option, value) => [value].flat().map((name) => text(option, name));

/**
 * The warning of a page or a count, if it has one.
 *
 * @param {{ warning?: string, unevaluated?: number }} page
 */
const warningOf = ({ warning, unevaluated }) =>
  warning && unevaluated ? `${warning} (unevaluated: ${unevaluated})` : warning;

/**
 * The chain of the positions in a response.
 *
 * @param {Pick<Headers, "get">} [head]
 */
const chainOf = (head) => head?.get("x-creto-chain") ?? undefined;

/** @type {Listener} */
const toConsole = (message) => console.warn(message);

/**
 * The times of a request, as the server resolved them.
 *
 * @type {Parser}
 */
const resolvedTimes = (_body, _type, head) =>
  Object.fromEntries(new URLSearchParams(head?.get("x-creto-times") ?? ""));

/**
 * @param {string} route
 * @param {unknown} topic
 */
function topicPath(route, topic) {
  const name = text("topic", topic);
  if (!name) throw new TypeError("name a topic");
  return `/v1/${route}/${encodeURIComponent(name)}`;
}

/**
 * Repeats a topic with a slash for the query, because a proxy may decode it in the path.
 *
 * @param {string | undefined} topic
 */
function topicParameter(topic) {
  return topic?.includes("/") ? { topic } : {};
}

/**
 * Parses JSON, with unsafe integers as `bigint`. Older browsers give a reviver no source text, so
 * they pass through the parser as strings with a random prefix.
 *
 * @param {string} content
 */
function parseExactly(content) {
  const rounded = JSON.parse(content);
  if (!/\d{16}/.test(content)) return rounded;
  const prefix = randomKey();
  let isInString = false;
  const marked = content.replace(/\\.|"|-?\d[\d.eE+-]*/g, (token) => {
    if (token === '"') isInString = !isInString;
    const isUnsafe = !isInString && /^-?\d+$/.test(token) && !Number.isSafeInteger(Number(token));
    return isUnsafe ? `"${prefix}${token}"` : token;
  });
  return JSON.parse(marked, (_, value) => {
    const isMarked = typeof value === "string" && value.startsWith(prefix);
    return isMarked ? BigInt(value.slice(prefix.length)) : value;
  });
}

/**
 * @param {Uint8Array} data
 * @param {string} type
 */
function decode(data, type) {
  try {
    const charset = /charset="?([\w-]+)/i.exec(type)?.[1];
    const content = new TextDecoder(charset, { fatal: true }).decode(data);
    if (/^[^;]*json\s*(;|$)/i.test(type)) return parseExactly(content);
    return type.startsWith("text/") ? content : data;
  } catch {
    return data;
  }
}

/**
 * The request for a read. A proxy logs URLs, and a query may be the very secret that somebody looks
 * for, so it goes into the body.
 *
 * @param {string} path
 * @param {Record<string, unknown>} query
 */
function requestFor(path, query) {
  if (!POSTED_READS.includes(path)) return { path, query };
  const body = new TextEncoder().encode(`${encodeQuery(query)}`);
  return { path, query: {}, method: "POST", headers: { "Content-Type": FORM }, body };
}

/** The calls about entries. */
export class Events {
  #ask;
  #write;

  /**
   * @param {Ask} ask
   * @param {Write} write
   */
  constructor(ask, write) {
    this.#ask = ask;
    this.#write = write;
  }

  /**
   * @param {unknown} event
   * @param {LogOptions} options
   * @returns {Promise<string>}
   */
  async log(event, options) {
    const given = only(options, ["topic", "subject", "idempotencyKey", "validUntil"]);
    const { topic, idempotencyKey = randomKey(), validUntil } = naming(given);
    const subject = text("subject", given.subject);
    const query = { ids: true, ...(subject && { subject, overrideSubject: true }) };
    const isBinary = ArrayBuffer.isView(event) || event instanceof ArrayBuffer;
    // The intake splits only the outer array, so any value is one entry.
    const body = payloadBytes(isBinary ? event : `[${serialize(event)}]`);
    /** @type {Record<string, string>} */
    const headers = {
      "Content-Type": isBinary ? "application/octet-stream" : "application/json",
      "Idempotency-Key": idempotencyKey,
    };
    const contentType = headers["Content-Type"];
    const content = { data: body, contentType, subject: subject || undefined };
    // Each attempt sets the validity.
    const payload = { ...content, idempotencyKey, validUntil: 0 };
    const batchRoute = { path: "/v1/intake:batch", query: { topic } };
    const request = { method: "POST", headers, body, payload, batchRoute, signal: given.signal };
    const call = { path: topicPath("intake", topic), query, ...request };
    Object.assign(query, topicParameter(topic));
    const { ids } = await this.#write(call, json("entries"), validUntil).catch((error) => {
      if (error instanceof Unreachable || error instanceof Refused) {
        error.message += ` (idempotencyKey ${idempotencyKey}, validUntil ${headers["Valid-Until"]})`;
      }
      throw error;
    });
    if (ids?.[0]) return ids[0];
    throw new UnexpectedResponse("the server stored the event, but did not return its id");
  }

  /**
   * @param {Filters | undefined} options
   * @param {boolean} follows
   * @returns {AsyncGenerator<LogEntry, void, void>}
   */
  async *entries(options, follows) {
    const names = [...FILTERS, ...LISTENERS, ...(follows ? [] : ["until", "newestFirst", "sort"])];
    const given = only(options, [...names, "exactIntegers"]);
    const { onWarning = toConsole, onAdvice = toConsole, ...rest } = given;
    const { signal, newestFirst, exactIntegers: _, ...filters } = rest;
    /** @param {string} message */
    const onOutage = (message) => onWarning(message, { codes: ["outage"] });
    /** @type {Waiting} `onOutage` is set after a first response, so a wrong address still fails. */
    const waiting = { signal };
    const query = toQuery(filters);
    if (newestFirst) query.order = "desc";
    if (follows && !query.since && !query.cursor) {
      /** @type {(field: string) => Parser} */
      const notingChain = (field) => (body, type, head) => {
        query.chain = chainOf(head);
        return json(field)(body, type);
      };
      const status = await this.#get("/v1/status", {}, notingChain("sequence"), waiting);
      let newest = status.sequence;
      if (newest === 0 && status.ready === false) {
        // A starting server reports sequence 0, but refuses a search until it knows better.
        const last = { order: "desc", limit: 1 };
        newest = (await this.#get("/v1/entries", last, notingChain("to"), waiting)).to;
      }
      query.from = newest + 1;
      waiting.onOutage = onOutage;
    }
    const warned = new Set();
    const omissions = new Omissions();
    for (let isFirst = true; ; isFirst = false) {
      const page = await this.#page(query, waiting, onWarning);
      // A follower has no end at which to fail. One costly event must not stop it for good, so it
      // only warns of those.
      if (follows) {
        omissions.addRecords(page);
        omissions.check();
      } else {
        omissions.add(page);
      }
      const warning = warningOf(page);
      if (warning && (page.unevaluated || !warned.has(page.warning))) {
        onWarning(warning, { codes: page.warningCodes ?? [] });
        warned.add(page.warning);
      }
      if (page.advice && !warned.has(page.advice)) {
        onAdvice(page.advice, { codes: page.adviceCodes });
        warned.add(page.advice);
      }
      for (const { field, topics, elsewhere } of (isFirst && query.q && page.lacking) || []) {
        if (elsewhere && field !== "eventTime") continue;
        const message = `the newest entries of ${topics.join(", ")} lack the field ${field}`;
        onWarning(message, { codes: ["lacking_field"] });
      }
      if (follows) waiting.onOutage = onOutage;
      for (const view of page.entries) {
        // An entry in parts may have been hidden since it was listed.
        let isDiscarded = false;
        const entry = await this.#entry(view, waiting).catch(async (error) => {
          const mayBeGone = follows && error.problem?.code === "unknown_payload";
          isDiscarded = mayBeGone && (await this.#isDiscarded(view, query.chain, waiting));
          if (isDiscarded) return;
          if (!(error instanceof Refused && error.problem.code === "erased")) throw error;
          onWarning(`entry ${view.id} is erased`, { codes: ["hidden_entries"] });
        });
        // The request for the next page learns where to resume.
        if (isDiscarded) break;
        if (entry) yield query.chain ? { ...entry, chain: query.chain } : entry;
      }
      query.limit = LATER_PAGE_SIZE;
      query.cursor = page.next ?? query.cursor;
      // A server that no longer has the cursor's record then refuses, and skips nothing.
      if (page.next && follows) query.from = Number.parseInt(page.next, 10);
      if (page.next) continue;
      if (!follows) return omissions.check();
      // A server that is behind covers less than the one before it.
      query.from = Math.max(page.from, page.to + 1);
      await pause(PAUSE, signal);
    }
  }

  /**
   * The next page of a search. If a restore has discarded the position in `query`, it moves that to
   * the restore point.
   *
   * @param {Record<string, any>} query
   * @param {Waiting} waiting
   * @param {Listener} onWarning
   */
  async #page(query, waiting, onWarning) {
    /** @type {Parser} */
    const parse = (body, type, head) => {
      const page = json("entries")(body, type);
      if (page === undefined) return undefined;
      // A relative time must not move from page to page.
      Object.assign(query, resolvedTimes(body, type, head));
      query.chain = chainOf(head) ?? query.chain;
      return page;
    };
    for (;;) {
      try {
        return await this.#get("/v1/entries", query, parse, waiting);
      } catch (error) {
        const resume = error instanceof Refused ? error.problem.resume : undefined;
        // In any other order, the entries so far are not those of the older records.
        if (!resume || query.order === "desc" || query.sort === "eventTime") throw error;
        Object.assign(query, { cursor: undefined, ...resume });
        onWarning(...restoreWarning(resume));
      }
      await pause(PAUSE, waiting.signal);
    }
  }

  /**
   * Whether a restore has discarded the record of an entry since it was listed.
   *
   * @param {EntryView} view
   * @param {string | undefined} chain
   * @param {Waiting} waiting
   */
  async #isDiscarded({ sequence, index }, chain, waiting) {
    const query = { cursor: `${sequence}-${index}`, chain, limit: 1 };
    try {
      if (chain) await this.#get("/v1/entries", query, json("entries"), waiting);
      return false;
    } catch (error) {
      if (!(error instanceof Refused)) throw error;
      return Boolean(error.problem.resume);
    }
  }

  /** @param {CountOptions} [options] */
  async count(options) {
    const names = [...FILTERS, "until", ...LISTENERS, "by", "top", "intervalMs", "time"];
    names.push("groupBy", "maxGroups", "timeZone");
    const { onWarning = toConsole, onAdvice = toConsole, ...rest } = only(options, names);
    const { signal, by, top = 10, intervalMs: interval, ...others } = rest;
    const { groupBy, maxGroups = top, ...filters } = others;
    const query = toQuery(filters);
    if (!Number.isInteger(top) || top < 1 || top > MAX_TOP) {
      throw new TypeError(`top must be an integer from 1 to ${MAX_TOP}`);
    }
    if (!Number.isInteger(maxGroups) || maxGroups < 1) {
      throw new TypeError("maxGroups must be an integer from 1 on");
    }
    // The sum of several parts is exact only if each has all values and groups.
    Object.assign(query, { by: fieldNames("by", by), top: MAX_TOP, interval });
    const grouping = { groupBy: fieldNames("groupBy", groupBy), maxGroups: MAX_GROUPS };
    if (groupBy?.length) Object.assign(query, grouping);
    /** @type {Parser} */
    const parse = (body, type, head) => {
      Object.assign(query, resolvedTimes(body, type, head));
      return json("total")(body, type);
    };
    const [parts, waiting] = [/** @type {any[]} */ ([]), { signal, silenceMs: COUNT_SILENCE }];
    const omissions = new Omissions();
    do {
      const part = await this.#get("/v1/counts", query, parse, waiting);
      omissions.add(part);
      parts.push(part);
      [query.cursor, query.to] = [part.next, part.to];
    } while (query.cursor);

    const counts = addUp(parts, top);
    const groups = parts.flatMap((part) => part.groups ?? []);
    if (groups.length > 0) counts.groups = largest(addGroups(groups), maxGroups);
    if (lacksGroups(counts, maxGroups)) omissions.addDroppedGroups();

    for (const part of parts) part.unevaluated &&= counts.unevaluated;
    const warnings = new Map(parts.map((part) => [warningOf(part), part.warningCodes ?? []]));
    for (const [warning, codes] of warnings) if (warning) onWarning(warning, { codes });
    if (parts[0].advice) onAdvice(parts[0].advice, { codes: parts[0].adviceCodes });
    omissions.check(counts);
    return counts;
  }

  /**
   * @param {ExportOptions} [options]
   * @returns {AsyncGenerator<Uint8Array, void, void>}
   */
  async *export(options) {
    const names = [...FILTERS, "until", ...LISTENERS, "newestFirst", "sort", "format", "columns"];
    const { onWarning = toConsole, onAdvice = toConsole, ...rest } = only(options, names);
    const { signal, newestFirst, columns, ...filters } = rest;
    const order = newestFirst ? "desc" : undefined;
    const query = { ...toQuery(filters), column: fieldNames("columns", columns), order };
    /** @type {AsyncIterable<Uint8Array> | Uint8Array[]} */
    let body = [];
    /** @type {Waiting} */
    const waiting = { signal, silenceMs: EXPORT_SILENCE, onExport: (opened) => (body = opened) };
    /** @type {Parser} */
    const parse = (_, type, head) => (isExport(type) ? head : undefined);
    const notices = noticesOfExport(await this.#get("/v1/export", query, parse, waiting));
    if (notices.warning) onWarning(notices.warning, { codes: notices.warningCodes });
    if (notices.advice) onAdvice(notices.advice, { codes: notices.adviceCodes });
    try {
      yield* body;
    } catch (cause) {
      signal?.throwIfAborted();
      throw new Unreachable("the export broke off, and is incomplete", { cause });
    }

    const omissions = new Omissions();
    omissions.add(notices);
    omissions.check();
  }

  /** @param {Filters} [options] */
  async sources(options) {
    const { signal, ...filters } = only(options, ["topic", "sender", "since", "until"]);
    return this.#get("/v1/sources", toQuery(filters), json("sources"), { signal });
  }

  /**
   * The bytes of an extract, unverified.
   *
   * @param {string} topic
   * @param {Filters & { margin?: number }} options
   */
  async download(topic, { signal, ...period }) {
    const [path, query, parts] = [topicPath("extracts", topic), toQuery(period), [new Blob()]];
    Object.assign(query, topicParameter(topic));
    /** @type {Parser} */
    const parse = (body, type, head) => octets(body, type) && [body, head?.get("x-creto-cursor")];
    if (query.until) {
      // A quiet chain needs a later record. Without one, the extract says that it is open.
      const request = { method: "POST", query: { since: query.since, until: query.until }, signal };
      const closed = this.#ask({ path: "/v1/periods:close", ...request }, resolvedTimes, 0);
      Object.assign(query, await closed.catch(() => {}));
    }
    do {
      const [body, cursor] = await this.#get(path, query, parse, { signal });
      parts.push(new Blob([body]));
      query.cursor = cursor;
    } while (query.cursor);
    return new Blob(parts, { type: "application/octet-stream" });
  }

  /**
   * The witnessed anchors of a period, unverified, unless the server has none.
   *
   * @param {{ since: number, until: number }} period
   * @param {(page: string) => string} thin
   * @param {Waiting} waiting
   */
  async anchors(period, thin, waiting) {
    /** @type {Parser} */
    const parse = (body, type, head) => octets(body, type) && [body, head?.get("x-creto-cursor")];
    /** @type {Record<string, unknown>} */
    const query = { ...period };
    const parts = [];
    do {
      const page = await this.#get("/v1/anchors", query, parse, waiting).catch((error) => {
        if (!(error instanceof Refused && error.problem.code === "no_anchor_log")) throw error;
        if (query.cursor) throw error;
      });
      if (!page) return undefined;
      parts.push(new Blob([thin(new TextDecoder().decode(page[0]))]));
      query.cursor = page[1];
    } while (query.cursor);
    return new Blob(parts);
  }

  /**
   * @param {EntryView} view
   * @param {Waiting} waiting
   * @returns {Promise<LogEntry>}
   */
  async #entry(view, waiting) {
    waiting.signal?.throwIfAborted();
    let data;
    if (view.parts && !view.incomplete) {
      try {
        data = await this.#get(`/v1/entries/${encodeURIComponent(view.id)}`, {}, octets, waiting);
      } catch (error) {
        if (!(error instanceof Refused && error.problem.code === "missing_part")) throw error;
        view = { ...view, incomplete: true };
      }
    } else if (view.data != null) {
      data = fromBase64(view.data);
    }
    return {
      ...view,
      cursor: `${view.sequence}-${view.index}`,
      time: new Date(view.timeMs),
      eventTime: view.eventTimeMs == null ? undefined : new Date(view.eventTimeMs),
      data,
      event: data && decode(data, view.contentType ?? ""),
    };
  }

  /**
   * @param {string} path
   * @param {Record<string, unknown>} query
   * @param {Parser} parse
   * @param {Waiting} waiting With `onOutage`, the request waits out any outage.
   */
  async #get(path, query, parse, waiting) {
    const end = waiting.onOutage ? Infinity : Date.now() + PATIENCE;
    for (let lagEnd = end; ; await pause(PAUSE, waiting.signal)) {
      try {
        return await this.#ask({ ...requestFor(path, query), ...waiting }, parse, end);
      } catch (error) {
        const isEarly = error instanceof Refused && EARLY.includes(error.problem.code);
        lagEnd = Math.min(lagEnd, Date.now() + PATIENCE);
        if (!isEarly || Date.now() >= lagEnd) throw error;
      }
    }
  }
}

/**
 * Whether `JSON.stringify` would write `null` or `{}` instead of the value's content.
 *
 * @param {any} value
 */
function hasNoJsonForm(value) {
  if (typeof value === "number" || value instanceof Date) return !Number.isFinite(Number(value));
  if (typeof value !== "object" || !value || value.toJSON || "length" in value) return false;
  return Object.prototype.toString.call(value) !== "[object Object]" && !Object.keys(value).length;
}

/**
 * Converts errors, maps, sets and bigints, and refuses other values that `JSON.stringify` would lose.
 *
 * @param {unknown} event
 */
function serialize(event) {
  let prefix = "";
  const content = JSON.stringify(event, function (key, value) {
    if (typeof value === "bigint") return `${(prefix ||= randomKey())}${value}`;
    if (value instanceof Promise) throw new TypeError("the event holds a promise; await it");
    if (value instanceof Error) return { ...value, name: value.name, message: value.message };
    if (value instanceof Map) return Object.fromEntries(value);
    if (value instanceof Set) return [...value];
    // `value` is the result of `toJSON`, which is null for an invalid date.
    if (!hasNoJsonForm(this[key])) return value;
    const place = key ? `the event's member ${key}` : "the event";
    throw new TypeError(`${place} has no JSON form; convert it to a string or a plain object`);
  });
  if (content === undefined) throw new TypeError("the event must be a JSON value or bytes");
  return prefix ? content.replace(new RegExp(`"${prefix}(-?\\d+)"`, "g"), "$1") : content;
}
