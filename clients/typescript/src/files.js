/**
 * Decodes the files that people save, with errors that name the likely causes.
 *
 * @module
 */

import { InvalidReceipt, Reader, VERSION, refuse } from "./encoding.js";
import { readSteps } from "./epochs.js";
import { PROOF_MAGIC, readProof, readReceipt } from "./formats.js";
import { readGenesis } from "./genesis.js";

/** @import { RawProof, RawReceipt } from "./formats.js" */

// A higher first byte is not reported as a version, because text can start with a tab, which is 9.
const MAX_VERSION = 8;
const BLANK = "it is empty, or holds only zero bytes; copy or download it again";
const OTHER_FORMAT =
  "it has another format; it may be a server's error or sign-in page, or was compressed, " +
  "encoded or saved as text; unpack or decode it, or download it unchanged, for example with " +
  "`curl -o FILE`";
// What follows the description of any damage.
const DAMAGE_ADVICE =
  "it may have been changed in transfer, or saved as text; copy or download it again " +
  "unchanged, for example with `curl -o FILE`";
// A shorter value of a key `genesis` is a label or a name.
const SHORTEST_VALUE = 64;

/**
 * @param {Uint8Array} data
 * @param {Iterable<number>} bytes
 * @param {number} at
 */
function has(data, bytes, at = 0) {
  return [...bytes].every((byte, nth) => data[at + nth] === byte);
}

/** @param {Uint8Array} data */
function encodingOf(data) {
  if (has(data, [0xff, 0xfe])) return "utf-16le";
  return has(data, [0xfe, 0xff]) ? "utf-16be" : "utf-8";
}

/**
 * Whether the bytes are exactly one value.
 *
 * @param {Uint8Array} data
 * @param {(reader: Reader) => unknown} read
 */
export function decodes(data, read) {
  const reader = new Reader(data);
  try {
    read(reader);
  } catch (error) {
    if (error instanceof InvalidReceipt) return false;
    throw error;
  }
  return reader.at === data.length;
}

/**
 * Reads a whole file. The error starts with `failure` and says what is wrong with it.
 *
 * @template T
 * @param {Uint8Array} data
 * @param {(reader: Reader) => T} read
 * @param {string} failure
 * @returns {T}
 */
function decodeFile(data, read, failure) {
  const [reader, expectsProof] = [new Reader(data), Object.is(read, readProof)];
  let damage;
  try {
    const value = read(reader);
    const rest = data.subarray(reader.at);
    if (rest.length === 0) return value;
    damage = rest.every((byte) => byte === 0x0a || byte === 0x0d)
      ? `a line break follows its end; ${DAMAGE_ADVICE}`
      : `${rest.length} extra bytes follow its end; ${DAMAGE_ADVICE}`;
  } catch (error) {
    if (!(error instanceof InvalidReceipt)) throw error;
    const isCurrent =
      Object.is(read, readSteps) || data[expectsProof ? PROOF_MAGIC.length : 0] === VERSION;
    damage = isCurrent ? `it is damaged: ${error.message}; ${DAMAGE_ADVICE}` : error.message;
    if (reader.at === data.length) damage = `it is cut short; ${DAMAGE_ADVICE}`;
  }
  return refuse(`${failure}: ${identify(data, read) ?? damage}`);
}

/**
 * What the bytes are, unless they start like the expected kind of file.
 *
 * @param {Uint8Array} data
 * @param {(reader: Reader) => unknown} expected
 */
function identify(data, expected) {
  const expectsProof = expected === readProof;
  if (data.subarray(0, 512).every((byte) => byte === 0)) return BLANK;
  if (has(data, PROOF_MAGIC)) return expectsProof ? undefined : "it is a proof file";
  if (decodes(data, readReceipt)) return "it is a receipt";
  if (decodes(data, readGenesis)) return "it is a genesis";
  // A number of steps and an epoch, both below 2^24.
  if (data[3] === 0 && has(data, [0, 0, 0, 0, 0], 7)) {
    return expected === readSteps ? undefined : "it is a trust file";
  }
  const [first = 0] = data;
  if (!expectsProof && first >= 1 && first <= MAX_VERSION) return undefined;
  return OTHER_FORMAT;
}

/**
 * The fields of a receipt or a proof file.
 *
 * @param {Uint8Array} data
 * @returns {RawProof | { receipt: RawReceipt }}
 */
export function decodeReceipt(data) {
  if (has(data, PROOF_MAGIC)) return decodeFile(data, readProof, "it is not a valid proof file");
  return { receipt: decodeFile(data, readReceipt, "it is not a valid receipt") };
}

/**
 * The steps of a trust file, unverified.
 *
 * @param {Uint8Array} data
 */
export function decodeSteps(data, failure = "it is not a valid trust file") {
  return decodeFile(data, readSteps, failure);
}

/**
 * Reads a genesis from its bytes, or from the YAML or JSON of its ConfigMap.
 *
 * @param {Uint8Array} data
 */
export function decodeGenesis(data) {
  const failure = "it is not a genesis";
  const text = new TextDecoder(encodingOf(data)).decode(data);
  if (!/binaryData|ConfigMap/.test(text) || decodes(data, readGenesis)) {
    return decodeFile(data, readGenesis, failure);
  }
  const found = text.split("genesis").slice(1).map(base64Value);
  const [value, other] = new Set(found.filter(({ length }) => length >= SHORTEST_VALUE));
  if (!value) refuse(`${failure}: it is a Kubernetes manifest without binaryData.genesis`);
  if (other) {
    refuse(`${failure}: it holds the geneses of several chains; save one ConfigMap to a file`);
  }
  if (value.length % 4 !== 0 || !/^[^=]*={0,2}$/.test(value)) {
    refuse(`${failure}: binaryData.genesis is cut short`);
  }
  const bytes = Uint8Array.fromBase64(value);
  return decodeFile(bytes, readGenesis, `${failure}: binaryData.genesis is invalid`);
}

/**
 * The Base64 after a key: quoted, plain, or a block scalar, on one line or several.
 *
 * @param {string} afterKey
 */
function base64Value(afterKey) {
  const scalar = /^["']*\s*:[\s|>-]*(?:["']([^"']*)|((?:[A-Za-z0-9+/=]+(?:\s+|$))*))/;
  const [, inQuotes, plain] = scalar.exec(afterKey) ?? [];
  return (inQuotes ?? plain ?? "").replace(/[^A-Za-z0-9+/=]/g, "");
}
