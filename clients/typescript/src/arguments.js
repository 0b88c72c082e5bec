/**
 * Checks of a caller's arguments. They run before anything is sent, because JavaScript would
 * otherwise convert a wrong value, and the ledger would keep the result for ever.
 *
 * @module
 */

import { blake3 } from "@noble/hashes/blake3.js";
import { bytesToHex, concatBytes, hexToBytes, utf8ToBytes } from "@noble/hashes/utils.js";

/** @import { components } from "./api.js" */
/** @typedef {components["schemas"]["BatchedPayload"]} BatchedPayload */

// Base64 characters in a request. A slow link takes them while their payloads are valid.
const PART = 512_000;
// Payloads that a server takes in a request.
const MOST = 256;
const FIELDS = ["data", "topic", "idempotencyKey", "validUntil"];
const HEX_KEY = /^([0-9a-f]{32}|[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12})$/i;
/** Options whose loss changes a result, by their likely spellings in lower case. */
const SPELLINGS = new Map([
  ["topic", "topic"],
  ["topics", "topic"],
  ["idempotencykey", "idempotencyKey"],
  ["validuntil", "validUntil"],
  ["from", "from"],
  ["start", "from"],
]);

/** @param {unknown} value */
function kind(value) {
  return Object.prototype.toString.call(value).slice(8, -1);
}

/**
 * @param {string} name
 * @param {unknown} value
 * @param {string} wanted
 */
function wrongType(name, value, wanted) {
  return new TypeError(`${name} must be ${wanted}, not ${kind(value)}`);
}

/**
 * An object of options. Unknown ones are ignored, unless they are a misspelt one.
 *
 * @template {object} T
 * @param {T | undefined} options
 * @returns {Partial<T>}
 */
export function checkedOptions(options) {
  if (options === undefined || options === null) return {};
  if (kind(options) !== "Object") throw wrongType("options", options, "an object");
  for (const name of Object.keys(options)) {
    const meant = SPELLINGS.get(name.toLowerCase().replace(/[-_]/g, ""));
    if (meant && !(meant in options)) throw new TypeError(`unknown option ${name}; use ${meant}`);
  }
  return options;
}

/**
 * The options of a raw payload.
 *
 * @template {object} T
 * @param {T | undefined} options
 */
export function submitOptions(options) {
  if (Object(options).subject != null) throw new TypeError("a payload has no subject; use log");
  return checkedOptions(options);
}

/**
 * An optional string.
 *
 * @param {string} name
 * @param {unknown} value
 */
export function text(name, value) {
  if (value === undefined || value === null) return undefined;
  if (typeof value !== "string") throw wrongType(name, value, "a string");
  if (/\p{Surrogate}/u.test(value)) {
    throw new TypeError(`${name} has half of a surrogate pair, which UTF-8 cannot encode`);
  }
  return value;
}

/**
 * An optional time.
 *
 * @param {string} name
 * @param {unknown} value
 */
function milliseconds(name, value) {
  if (value === undefined || value === null) return undefined;
  if (typeof value !== "object" && /^\d{1,15}$/.test(String(value))) return Number(value);
  throw new TypeError(`${name} must be a whole number of Unix milliseconds`);
}

/**
 * An idempotency key as the 32 hexadecimal digits that a server derives from it.
 *
 * @param {string} name
 * @param {unknown} value
 */
function hexKey(name, value) {
  const key = text(name, value)?.replace(/^[ \t]+|[ \t]+$/g, "").replace(/^"(.*)"$/s, "$1");
  if (key === undefined) return undefined;
  if (HEX_KEY.test(key)) return key.replaceAll("-", "").toLowerCase();
  const bytes = utf8ToBytes(key);
  if (!bytes.length || bytes.length > 255 || /[\p{Cc}\ufffd]/u.test(key)) {
    throw new TypeError(`${name} must have 1 to 255 bytes, and no control characters`);
  }
  return bytesToHex(blake3(bytes, { dkLen: 16 }));
}

/** 16 random bytes in hexadecimal. Browsers have `crypto.randomUUID` only for pages with TLS. */
export function randomKey() {
  return bytesToHex(crypto.getRandomValues(new Uint8Array(16)));
}

/**
 * The topic, key and time of a submission.
 *
 * @param {{ topic?: unknown, idempotencyKey?: unknown, validUntil?: unknown }} given
 * @param {string} [where] The payload of a batch that has them.
 * @param {number} [defaultUntil]
 */
export function naming(given, where = "", defaultUntil = undefined) {
  const topic = text(`${where}topic`, given.topic);
  const idempotencyKey = hexKey(`${where}idempotencyKey`, given.idempotencyKey);
  const validUntil = milliseconds(`${where}validUntil`, given.validUntil) ?? defaultUntil;
  if (idempotencyKey !== undefined && validUntil === undefined) {
    throw new TypeError("pass validUntil with idempotencyKey, the same two in every retry");
  }
  return { topic, idempotencyKey, validUntil };
}

/**
 * A copy of the data, which the caller cannot change between two attempts.
 *
 * @param {any} data
 * @returns {Uint8Array<ArrayBuffer>}
 */
export function payloadBytes(data) {
  if (typeof data === "string") return new TextEncoder().encode(text("data", data));
  const bytes = ["Uint8Array", "Uint8ClampedArray", "Int8Array", "DataView"];
  if (bytes.includes(kind(data))) {
    return new Uint8Array(data.buffer, data.byteOffset, data.byteLength).slice();
  }
  if (kind(data).endsWith("ArrayBuffer")) return new Uint8Array(data).slice();
  throw wrongType("data", data, "a string or a Uint8Array");
}

/**
 * The payloads of a batch, each as an object of its own.
 *
 * Without a key in `defaults` they are the caller's objects, which keep their random keys for a
 * retry. With one they are copies, and have the keys that a server derives from a batch's
 * `Idempotency-Key`.
 *
 * @param {Iterable<BatchedPayload>} payloads
 * @param {ReturnType<typeof naming>} defaults
 */
export function batch(payloads, { topic, idempotencyKey: key, validUntil }) {
  if (typeof payloads !== "object" || !payloads?.[Symbol.iterator]) {
    throw wrongType("payloads", payloads, "an array");
  }
  const isOwn = Array.isArray(payloads) && !Object.isFrozen(payloads) && key === undefined;
  /** @type {BatchedPayload[]} */
  const items = isOwn ? payloads : [...payloads];
  for (const [index, payload] of items.entries()) {
    const name = `payloads[${index}]`;
    if (kind(payload) !== "Object") throw wrongType(name, payload, "an object with data");
    const unknown = Object.keys(payload).find((field) => !FIELDS.includes(field));
    if (unknown !== undefined) {
      throw new TypeError(`${name} has the unknown field ${unknown}; use ${FIELDS.join(", ")}`);
    }
    if (typeof payload.data !== "string") throw wrongType(`${name}.data`, payload.data, "Base64");
    const own = naming(payload, `${name}.`, validUntil);
    if (!Object.isExtensible(payload) && (own.idempotencyKey ?? key) === undefined) {
      throw new TypeError(`${name} is frozen and cannot keep a key; pass idempotencyKey`);
    }
  }
  const seen = new Set();
  for (const [index, payload] of items.entries()) {
    if (key !== undefined || seen.has(payload)) items[index] = { ...payload };
    seen.add(payload);
  }
  const equal = new Map();
  for (const payload of items) {
    if (validUntil !== undefined) payload.validUntil ??= validUntil;
    if (key === undefined || payload.idempotencyKey != null) continue;
    const content = JSON.stringify(onWire(payload, topic));
    const preceding = equal.get(content) ?? 0;
    equal.set(content, preceding + 1);
    const count = Uint8Array.of(preceding, preceding >> 8, preceding >> 16, preceding >> 24);
    const copy = bytesToHex(blake3(concatBytes(hexToBytes(key), count), { dkLen: 16 }));
    payload.idempotencyKey = preceding ? copy : key;
  }
  return items;
}

/**
 * A payload of a batch as it is sent.
 *
 * @param {BatchedPayload} payload
 * @param {string | undefined} topic The batch's.
 */
export function onWire(payload, topic) {
  const own = naming(payload);
  return { data: payload.data, ...own, topic: own.topic ?? topic };
}

/**
 * The payloads of a batch, as they go into requests.
 *
 * @param {BatchedPayload[]} payloads
 */
export function* parts(payloads) {
  /** @type {BatchedPayload[]} */
  let part = [];
  let size = 0;
  for (const payload of payloads) {
    size += payload.data.length;
    if (part.length && (size > PART || part.length === MOST)) {
      yield part;
      part = [];
      size = payload.data.length;
    }
    part.push(payload);
  }
  yield part;
}

/**
 * @template {object} T
 * @param {T | undefined} options
 * @param {string[]} names
 */
export function only(options, names) {
  const given = checkedOptions(options);
  const unknown = Object.keys(given).find((name) => name !== "signal" && !names.includes(name));
  if (unknown) throw new TypeError(`unknown option ${unknown}; use ${names.join(", ")}`);
  return given;
}
