/**
 * The canonical encoding and the hashes of a chain's objects.
 *
 * @module
 */

import { blake3 } from "@noble/hashes/blake3.js";
import { concatBytes, utf8ToBytes } from "@noble/hashes/utils.js";

export const VERSION = 1;
const utf8 = new TextDecoder("utf-8", { fatal: true, ignoreBOM: true });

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
}

/**
 * @param {string} why
 * @returns {never}
 */
export function refuse(why) {
  throw new InvalidReceipt(why);
}

/**
 * Throws an error again. A refusal gets the name of what was refused.
 *
 * @param {string} name
 * @param {unknown} error
 * @returns {never}
 */
export function rethrowAs(name, error) {
  throw error instanceof InvalidReceipt ? new InvalidReceipt(`${name}: ${error.message}`) : error;
}

/** Reads canonical borsh. Every read is checked against the end of the bytes. */
export class Reader {
  /** @param {Uint8Array} data */
  constructor(data) {
    /** @type {Uint8Array} */
    this.data = data;
    /** @type {DataView} */
    this.view = new DataView(data.buffer, data.byteOffset, data.byteLength);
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
    return this.view.getUint8(this.skip(1));
  }

  u32() {
    return this.view.getUint32(this.skip(4), true);
  }

  u64() {
    return this.view.getBigUint64(this.skip(8), true);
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
    const bytes = this.take(this.u32());
    try {
      return utf8.decode(bytes);
    } catch {
      return refuse("a text is not UTF-8");
    }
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
 * The initial state for each tag. Deriving it costs more than hashing a leaf.
 *
 * @type {Map<string, ReturnType<typeof blake3.create>>}
 */
const hashers = new Map();

/**
 * The BLAKE3 hash of the parts, within the domain of a tag.
 *
 * @param {string} tag
 * @param {...Uint8Array} parts
 * @returns {Uint8Array}
 */
export function tagged(tag, ...parts) {
  const hasher = hashers.get(tag) ?? blake3.create({ context: utf8ToBytes(tag) });
  hashers.set(tag, hasher);
  return hasher.clone().update(concatBytes(...parts)).digest();
}

/**
 * @param {bigint} number
 * @returns {Uint8Array}
 */
export function u64(number) {
  const bytes = new Uint8Array(8);
  new DataView(bytes.buffer).setBigUint64(0, number, true);
  return bytes;
}

/**
 * @param {number} number
 * @returns {Uint8Array}
 */
export function u32(number) {
  return u64(BigInt(number)).subarray(0, 4);
}

/**
 * @param {Uint8Array | undefined} a
 * @param {Uint8Array | undefined} b
 */
export function equal(a, b) {
  return a?.length === b?.length && (a?.every((byte, at) => byte === b?.[at]) ?? true);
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
