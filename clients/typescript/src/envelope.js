/**
 * The entries of an extract: its payloads with envelopes decoded and parts reassembled.
 *
 * Every payload appears once: as an entry, or within the event that it is a part of. The rules are
 * those of `cretoai verify --entries`; `docs/reference/intake.md` has the envelope.
 *
 * @module
 */

import { bytesToHex, concatBytes, utf8ToBytes } from "@noble/hashes/utils.js";
import { copyOf, encodeText, equal, hashes } from "./encoding.js";
import { describeOrder } from "./order.js";

/** @import { Extracted } from "./extract.js" */

/**
 * An entry of an extract. It is proved only once the whole file has verified.
 *
 * @typedef {object} Entry
 * @property {bigint} sequence The sequence of its record.
 * @property {number} index Its position in that record.
 * @property {number} timeMs The record's Unix time.
 * @property {string} id The id of its payload.
 * @property {"event" | "withheld" | "raw" | "incomplete" | "part" | "erased"} kind What it holds.
 * @property {string} digest `sha256:HEX`, or `hmac-sha256:HEX` if the event is withheld. Empty if
 *   it is erased.
 * @property {Uint8Array} [data] The content, unless the event is withheld, incomplete or erased.
 * @property {string} [envelope] The id of its envelope.
 * @property {string} [sender] The caller, as the gateway named it.
 * @property {string} [subject] What the event is about.
 * @property {string} [contentType] The event's media type.
 * @property {Record<string, string>} [attributes] The attributes of a binary CloudEvent.
 */

/**
 * The members of an entry's envelope, with the bytes of an inline event as `event`.
 *
 * @typedef {{ id: string, sender: string, datacontenttype: string, subject?: string,
 *   attributes?: Record<string, string>, sha256?: string, hmacsha256?: string, size?: number,
 *   parts?: string[], event?: Uint8Array }} Envelope
 */

const PREFIX = utf8ToBytes('{"specversion":"1.0","type":"ai.creto.entry.');
const MAX_EVENT = 32 << 20;
// Parts that wait for their entries. Beyond these limits the oldest become entries of their own.
const [BUFFERED, BUFFERED_PARTS] = [8 * MAX_EVENT, 8192];
const CONSTANTS = ["specversion", "type", "source"];
const MEMBERS = new Set([
  ...[...CONSTANTS, "id", "sender", "subject", "datacontenttype", "attributes", "sha256"],
  ...["hmacsha256", "size", "parts", "data_base64", "data"],
]);
const utf8 = new TextDecoder("utf-8", { fatal: true });
const JSON_TYPE = /^\s*(application\/json|[^;]*\+json)\s*(;|$)/i;

// Callers take any failure of `fromBase64` for malformed input, which would give wrong results.
if (!Uint8Array.fromBase64) {
  throw new Error("Creto needs Node.js 26, Chrome or Edge 140, Firefox 133, Safari 18.2, or later");
}

/** @returns {never} */
function malformed() {
  throw new SyntaxError("it is not an envelope");
}

/**
 * The value, if it is a string without lone surrogates.
 *
 * @param {unknown} value
 */
function string(value) {
  return typeof value === "string" && !/\p{Cs}/u.test(value) ? value : malformed();
}

/**
 * As `string`, for valid JSON that was decoded from UTF-8. Most strings have no escapes.
 *
 * @param {string} json
 */
function parseString(json) {
  return json[0] === '"' && !json.includes("\\") ? json.slice(1, -1) : string(JSON.parse(json));
}

/** @param {string | undefined} text */
function unsigned(text) {
  return text && /^\+?[0-9]+$/.test(text) && BigInt(text) < 1n << 64n ? BigInt(text) : malformed();
}

/** @param {string | undefined} text */
export function fromBase64(text) {
  const bytes = Uint8Array.fromBase64(string(text));
  // Only the canonical form is accepted. Even the option `strict` would skip whitespace.
  if (bytes.toBase64() !== text) malformed();
  return bytes;
}

/** @param {Uint8Array} bytes */
const digestOf = (bytes) => bytesToHex(hashes.sha256(bytes));

/**
 * The end of the string that starts at an index of valid JSON.
 *
 * @param {string} text
 * @param {number} opening
 */
function closingQuote(text, opening) {
  for (let at = text.indexOf('"', opening + 1); ; at = text.indexOf('"', at + 1)) {
    let backslashes = 0;
    while (text[at - 1 - backslashes] === "\\") backslashes += 1;
    if (backslashes % 2 === 0) return at;
  }
}

/**
 * The JSON text of an envelope's members.
 *
 * @param {string} text
 */
function splitMembers(text) {
  JSON.parse(text);
  /** @type {Map<string, string>} */
  const members = new Map();
  let [depth, name, start] = [0, "", 1];
  for (let at = 0; at < text.length; at += 1) {
    const char = text[at];
    if (char === '"') {
      at = closingQuote(text, at);
    } else if (depth === 1 && (char === ":" || char === "," || char === "}")) {
      const piece = text.slice(start, at).trim();
      start = at + 1;
      if (char === ":") name = parseString(piece);
      else if (MEMBERS.has(name)) members.set(name, members.has(name) ? malformed() : piece);
    }
    if (char === "{" || char === "[") depth += 1;
    else if (char === "}" || char === "]") depth -= 1;
  }
  return members;
}

/**
 * @param {string} json
 * @returns {Record<string, string> | undefined}
 */
function parseAttributes(json) {
  const attributes = JSON.parse(json);
  if (typeof attributes !== "object" || !attributes || Array.isArray(attributes)) malformed();
  return Object.entries(attributes).flat().map(string).length > 0 ? attributes : undefined;
}

/**
 * @param {Uint8Array} payload
 * @returns {Envelope | { part: string, event: Uint8Array }}
 */
function readEnvelope(payload) {
  const raw = splitMembers(utf8.decode(payload));
  const text = (/** @type {string} */ name) => parseString(raw.get(name) ?? '""');
  const isSet = (/** @type {string} */ name) => (raw.get(name) ?? "null") !== "null";
  const optional = (/** @type {string} */ name) => (isSet(name) ? text(name) : undefined);
  if (CONSTANTS.some((name) => !/^"[^\\]*$/.test(raw.get(name) ?? '""'))) malformed();
  const found = {
    sender: optional("sender"),
    subject: optional("subject"),
    datacontenttype: optional("datacontenttype"),
    attributes: optional("attributes"),
    sha256: optional("sha256"),
    hmacsha256: optional("hmacsha256"),
    parts: optional("parts"),
    data_base64: optional("data_base64"),
  };
  const [id, type] = [text("id"), text("type")];
  const size = isSet("size") ? Number(unsigned(raw.get("size"))) : undefined;
  if (type === "ai.creto.entry.part.v1") {
    const [, entry, number] = /^(.*)\.([^.]*)$/s.exec(id) ?? [];
    return { part: `${entry}.${unsigned(number)}`, event: fromBase64(found.data_base64) };
  }
  if (type !== "ai.creto.entry.v1") malformed();
  const metadata = {
    id,
    sender: string(found.sender),
    datacontenttype: string(found.datacontenttype),
    subject: found.subject,
    attributes: found.attributes === undefined ? undefined : parseAttributes(found.attributes),
  };
  if (found.hmacsha256 !== undefined) return { ...metadata, hmacsha256: found.hmacsha256 };
  if (size === undefined || size > MAX_EVENT) malformed();
  const envelope = Object.assign(metadata, { sha256: string(found.sha256), size });
  if (found.parts !== undefined) {
    const parts = found.parts.toLowerCase().split(" ");
    return parts.every((id) => /^[0-9a-f]{64}$/.test(id)) ? { ...envelope, parts } : malformed();
  }
  const isJson = JSON_TYPE.test(metadata.datacontenttype);
  let event;
  if (found.data_base64 !== undefined) event = fromBase64(found.data_base64);
  // A JSON event is embedded verbatim, just before the closing brace.
  else if (isJson) event = copyOf(payload.subarray(-1 - size, -1));
  else event = encodeText(isSet("data") ? text("data") : malformed());
  return isEventOf(envelope, event) ? Object.assign(envelope, { event }) : malformed();
}

/**
 * @param {Envelope} envelope
 * @param {Uint8Array} event
 */
function isEventOf(envelope, event) {
  return event.length === envelope.size && digestOf(event) === envelope.sha256;
}

/**
 * The envelope of an entry or of a part. Any other payload has none, which includes an envelope
 * that is malformed or whose event does not match its digest.
 *
 * @param {Uint8Array} payload
 */
export function decodeEnvelope(payload) {
  if (!equal(payload.subarray(0, PREFIX.length), PREFIX)) return undefined;
  try {
    return readEnvelope(payload);
  } catch {
    return undefined;
  }
}

/** Turns payloads into entries. */
export class Entries {
  /**
   * The parts that no entry has claimed, oldest first, by their payload ids.
   *
   * @type {Map<string, Extracted & { envelope: string }>}
   */
  #parts = new Map();
  #bytes = 0;

  /**
   * @param {Extracted} payload
   * @returns {Generator<Entry>}
   */
  *add(payload) {
    const found = decodeEnvelope(payload.data);
    if (!found) {
      const [attributes, digest] = [describeOrder(payload.data), digestOf(payload.data)];
      const order = attributes && { attributes };
      yield { ...payload, kind: "raw", digest: `sha256:${digest}`, ...order };
    } else if ("part" in found) {
      this.#parts.set(payload.id, { ...payload, data: found.event, envelope: found.part });
      this.#bytes += found.event.length;
      yield* this.release(BUFFERED, BUFFERED_PARTS);
    } else {
      const { id: envelope, sender, subject, datacontenttype: contentType, attributes } = found;
      const data = found.parts ? this.#assemble(found, found.parts) : found.event;
      const { sequence, index, timeMs, id } = payload;
      const isWithheld = found.hmacsha256 !== undefined;
      // Spreading objects here takes a tenth of the time of a whole verification.
      yield {
        sequence, index, timeMs, id, data, envelope, sender, subject, contentType, attributes,
        kind: isWithheld ? "withheld" : data ? "event" : "incomplete",
        digest: isWithheld ? `hmac-sha256:${found.hmacsha256}` : `sha256:${found.sha256}`,
      };
    }
  }

  /**
   * Yields the oldest unclaimed parts, until the rest is within these limits.
   *
   * @returns {Generator<Entry>}
   */
  *release(bytes = 0, parts = 0) {
    for (const [id, part] of this.#parts) {
      if (this.#bytes <= bytes && this.#parts.size <= parts) return;
      this.#parts.delete(id);
      this.#bytes -= part.data.length;
      yield { ...part, kind: "part", digest: `sha256:${digestOf(part.data)}` };
    }
  }

  /**
   * @param {Envelope} envelope
   * @param {string[]} ids
   */
  #assemble(envelope, ids) {
    const pieces = [...new Set(ids)].flatMap((id) => this.#parts.get(id) ?? []);
    if (pieces.length < ids.length) return undefined;
    const event = concatBytes(...pieces.map(({ data }) => data));
    if (!isEventOf(envelope, event)) return undefined;
    for (const id of ids) this.#parts.delete(id);
    this.#bytes -= event.length;
    return event;
  }
}

// Every release of `cretoai import` starts the entry that describes a file like this.
const FILE_ENTRY_PREFIX = utf8ToBytes('{"action":"creto.import"');

/**
 * Whether an entry describes an imported file. Any sender can write such an entry.
 *
 * @param {{ kind?: string | null, data?: Uint8Array }} entry
 */
export function isFileEntry({ kind, data }) {
  return kind === "event" && FILE_ENTRY_PREFIX.every((byte, at) => data?.[at] === byte);
}
