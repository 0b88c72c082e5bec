/**
 * The canonical encoding and the hashes of a chain's objects.
 *
 * @module
 */

import { blake3 } from "@noble/hashes/blake3.js";
import { sha256 } from "@noble/hashes/sha2.js";
import { utf8ToBytes } from "@noble/hashes/utils.js";

export const VERSION = 1;
const utf8 = new TextDecoder("utf-8", { fatal: true, ignoreBOM: true });
const SLAB_BYTES = 16 << 10;
let [slab, slabUsed] = [new Uint8Array(0), 0];

/**
 * Returns zeroed bytes. Short arrays share a buffer, as those of Node.js's `Buffer` do, because a
 * buffer of its own costs more than hashing an entry.
 *
 * @param {number} length
 * @returns {Uint8Array}
 */
export function allocate(length) {
  if (length > SLAB_BYTES / 4) return new Uint8Array(length);
  if (slabUsed + length > slab.length) [slab, slabUsed] = [new Uint8Array(SLAB_BYTES), 0];
  slabUsed += length;
  return slab.subarray(slabUsed - length, slabUsed);
}

/** @param {Uint8Array} bytes */
export function copyOf(bytes) {
  const copy = allocate(bytes.length);
  copy.set(bytes);
  return copy;
}

/**
 * The UTF-8 of a text. For short ASCII, a browser's encoder is slower than this loop.
 *
 * @param {string} text
 */
export function encodeText(text) {
  if (text.length > 512) return utf8ToBytes(text);
  const bytes = allocate(text.length);
  for (let at = 0; at < text.length; at += 1) {
    const code = text.charCodeAt(at);
    if (code > 0x7f) return utf8ToBytes(text);
    bytes[at] = code;
  }
  return bytes;
}

/**
 * Controls, invisible and bidirectional formatting, all spaces but U+0020, and private use. The
 * ranges are fixed, so that the output does not depend on the runtime's Unicode version.
 *
 * @type {[number, number][]}
 */
const ESCAPED = [
  [0x0, 0x1f], [0x7f, 0xa0], [0xad, 0xad], [0x600, 0x605], [0x61c, 0x61c], [0x6dd, 0x6dd],
  [0x70f, 0x70f], [0x890, 0x891], [0x8e2, 0x8e2], [0x1680, 0x1680], [0x180e, 0x180e],
  [0x2000, 0x200f], [0x2028, 0x202f], [0x205f, 0x206f], [0x3000, 0x3000], [0xd800, 0xf8ff],
  [0xfdd0, 0xfdef], [0xfeff, 0xfeff], [0xfff0, 0xfffb], [0xfffe, 0xffff], [0x110bd, 0x110cd],
  [0x13430, 0x1343f], [0x1bca0, 0x1bca3], [0x1d173, 0x1d17a], [0x40000, 0xe00ff],
  [0xe01f0, 0x10ffff],
];
const SHORT_ESCAPES = new Map([
  ['"', '\\"'], ["\\", "\\\\"], ["\0", "\\0"], ["\t", "\\t"], ["\n", "\\n"], ["\r", "\\r"],
]);

/** The receipt proves nothing. The message says why. */
export class InvalidReceipt extends Error {
  name = "InvalidReceipt";
  /**
   * The kind of cause. Each one has another remedy.
   *
   * @type {Fault}
   */
  fault = "altered";
}

/**
 * @typedef {"altered" | "other-ledger" | "other-scope" | "conflict" | "own-file" | "input"} Fault
 */

/**
 * @param {string} why
 * @param {Fault} [fault]
 * @returns {never}
 */
export function refuse(why, fault = "altered") {
  throw Object.assign(new InvalidReceipt(why), { fault });
}

/**
 * Throws an error again. A refusal gets the name of what was refused, which was handed over.
 *
 * @param {string} name
 * @param {unknown} error
 * @returns {never}
 */
export function rethrowAs(name, error) {
  if (!(error instanceof InvalidReceipt)) throw error;
  return refuse(`${name}: ${error.message}`, error.fault === "own-file" ? "altered" : error.fault);
}

/**
 * Throws an error again. A refusal is blamed on one of the reader's own files.
 *
 * @param {unknown} error
 * @param {string} [name]
 * @returns {never}
 */
export function rethrowAsOwn(error, name) {
  if (!(error instanceof InvalidReceipt)) throw error;
  const why = name ? `${name}: ${error.message}` : error.message;
  return refuse(why, error.fault === "input" ? "input" : "own-file");
}

/**
 * Reads one of the reader's own files.
 *
 * @template T
 * @param {() => T} read
 * @param {string} [name]
 */
export function readOwn(read, name) {
  try {
    return read();
  } catch (error) {
    return rethrowAsOwn(error, name);
  }
}

/** @param {Uint8Array} bytes */
export function decodeText(bytes) {
  try {
    return utf8.decode(bytes);
  } catch {
    return refuse("a text is not UTF-8");
  }
}

/** Reads canonical borsh. Every read is checked against the end of the bytes. */
export class Reader {
  /** @param {Uint8Array} data */
  constructor(data) {
    /** @type {Uint8Array} */
    this.data = data;
    this.at = 0;
  }

  /** @param {number} count */
  skip(count) {
    const start = this.at;
    this.at = Math.min(start + count, this.data.length);
    if (start + count > this.data.length) refuse("the bytes are cut short");
    return start;
  }

  /**
   * @param {number} count
   * @returns {Uint8Array}
   */
  take(count) {
    const start = this.skip(count);
    return this.data.subarray(start, start + count);
  }

  u8() {
    return this.data[this.skip(1)] ?? 0;
  }

  u32() {
    return (this.u8() | (this.u8() << 8) | (this.u8() << 16) | (this.u8() << 24)) >>> 0;
  }

  u64() {
    return BigInt(this.u32()) | (BigInt(this.u32()) << 32n);
  }

  /** @param {number} count */
  tag(count) {
    const tag = this.u8();
    return tag < count ? tag : refuse(`the tag ${tag} has no meaning`);
  }

  /** @returns {Uint8Array} */
  hash() {
    return this.take(32);
  }

  text() {
    return decodeText(this.take(this.u32()));
  }

  /**
   * @template T
   * @param {() => T} read
   * @returns {T | undefined}
   */
  option(read) {
    return this.tag(2) ? read() : undefined;
  }

  /**
   * @template T
   * @param {() => T} read
   */
  list(read) {
    const count = this.u32();
    /** @type {T[]} */
    const items = [];
    while (items.length < count) items.push(read());
    return items;
  }

  /**
   * Reads a value, and returns its bytes with it, because hashes cover those.
   *
   * @template T
   * @param {() => T} read
   * @returns {[T, Uint8Array]}
   */
  withBytes(read) {
    const start = this.at;
    const value = read();
    return [value, this.data.subarray(start, this.at)];
  }

  version() {
    const version = this.u8();
    if (version !== VERSION) {
      refuse(
        `it is of version ${version}, and this program reads version ${VERSION}; ` +
          "use the program of the release that made it",
      );
    }
  }
}

/**
 * The hashes that run once or more for each entry. The standalone verifier replaces them with
 * faster ones that the package does not depend on.
 *
 * @type {{
 *   deriveBlake3: (tag: string) => (parts: Uint8Array[]) => Uint8Array,
 *   sha256: (bytes: Uint8Array) => Uint8Array,
 *   createSha256: () => Promise<{ update(bytes: Uint8Array): unknown, digest(): Uint8Array }>,
 * }}
 */
export const hashes = {
  deriveBlake3(tag) {
    const initial = blake3.create({ context: utf8ToBytes(tag) });
    return (parts) => parts.reduce((hasher, part) => hasher.update(part), initial.clone()).digest();
  },
  sha256,
  createSha256: async () => sha256.create(),
};

/**
 * The hash function of each tag. Deriving it costs more than hashing a leaf.
 *
 * @type {Map<string, (parts: Uint8Array[]) => Uint8Array>}
 */
const derived = new Map();

/**
 * The BLAKE3 hash of the parts, within the domain of a tag.
 *
 * @param {string} tag
 * @param {...Uint8Array} parts
 * @returns {Uint8Array}
 */
export function tagged(tag, ...parts) {
  let hash = derived.get(tag);
  if (!hash) derived.set(tag, (hash = hashes.deriveBlake3(tag)));
  return hash(parts);
}

/**
 * @param {bigint} number
 * @returns {Uint8Array}
 */
export function u64(number) {
  const bytes = allocate(8);
  bytes.set(u32(Number(number & 0xffffffffn)));
  bytes.set(u32(Number((number >> 32n) & 0xffffffffn)), 4);
  return bytes;
}

/**
 * @param {number} number
 * @returns {Uint8Array}
 */
export function u32(number) {
  const bytes = allocate(4);
  for (let at = 0; at < 4; at += 1) bytes[at] = number >>> (8 * at);
  return bytes;
}

/**
 * @param {Uint8Array | undefined} a
 * @param {Uint8Array | undefined} b
 */
export function equal(a, b) {
  if (!a || !b || a.length !== b.length) return a?.length === b?.length;
  for (let at = 0; at < a.length; at += 1) if (a[at] !== b[at]) return false;
  return true;
}

/**
 * A topic in quotes. Whoever chose it cannot make it look like more of the sentence.
 *
 * @param {string} topic
 */
export function quoted(topic) {
  const shown = Array.from(topic, (char) => {
    const code = char.codePointAt(0) ?? 0;
    const isHidden = ESCAPED.some(([first, last]) => first <= code && code <= last);
    return SHORT_ESCAPES.get(char) ?? (isHidden ? `\\u{${code.toString(16)}}` : char);
  });
  return `"${shown.join("")}"`;
}

/**
 * A view of binary input. Anything else is a mistake of the caller, and not an invalid receipt.
 *
 * @param {unknown} value
 * @param {string} name
 * @returns {Uint8Array}
 */
export function asBytes(value, name) {
  if (value instanceof ArrayBuffer) return new Uint8Array(value);
  if (ArrayBuffer.isView(value)) {
    return new Uint8Array(value.buffer, value.byteOffset, value.byteLength);
  }
  throw new TypeError(`${name} must be the bytes of a file, not ${typeof value}`);
}
