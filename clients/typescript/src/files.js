/**
 * Decodes the files that people save, with errors that say what a wrong file is.
 *
 * @module
 */

import { InvalidReceipt, Reader, VERSION, quoted, refuse } from "./encoding.js";
import { readSteps } from "./epochs.js";
import { PROOF_MAGIC, readProof, readReceipt } from "./formats.js";
import { readGenesis } from "./genesis.js";

/** @import { RawProof, RawReceipt } from "./formats.js" */

const SAVE_BYTES = "save the bytes unchanged, for example with `curl -o FILE`";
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

/**
 * @param {Uint8Array} data
 * @param {number[]} bytes
 */
function count(data, bytes) {
  return data.reduce((sum, byte, at) => sum + Number(byte === bytes[0] && has(data, bytes, at)), 0);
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
 * Reads a whole file. The error starts with `failure` and says what the file is instead.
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
      ? `a line break follows its end; ${SAVE_BYTES}`
      : `${rest.length} extra bytes follow its end`;
  } catch (error) {
    if (!(error instanceof InvalidReceipt)) throw error;
    const isCurrent =
      Object.is(read, readSteps) || data[expectsProof ? PROOF_MAGIC.length : 0] === VERSION;
    damage = isCurrent ? `it is damaged: ${error.message}` : error.message;
    if (reader.at === data.length) damage = "it is cut short; copy or download it again";
  }
  return refuse(`${failure}: ${identify(data, read) ?? damage}`);
}

/**
 * What the bytes are, if they are recognisably something else than was expected.
 *
 * @param {Uint8Array} data
 * @param {(reader: Reader) => unknown} expected
 */
function identify(data, expected) {
  const [[first], expectsProof] = [data, expected === readProof];
  const head = data.subarray(0, 512);
  if (first === undefined) return "it is empty";
  if (head.every((byte) => byte === 0)) return "it holds only zero bytes";
  const isUtf16 = data.length >= 16 && head.every((byte, at) => at % 2 === 0 || byte === 0);
  if (isUtf16 || encodingOf(data) !== "utf-8") {
    return `it is UTF-16 text, as PowerShell's \`>\` writes it; ${SAVE_BYTES}`;
  }
  if (has(data, [0xef, 0xbb, 0xbf])) {
    const marked = `it starts with a byte order mark, so it was saved as text; ${SAVE_BYTES}`;
    return identifyText(data.subarray(3)) ?? marked;
  }
  const archives = [[0x1f, 0x8b], [0x28, 0xb5, 0x2f, 0xfd], [0x50, 0x4b, 3, 4]];
  if (archives.some((magic) => has(data, magic))) {
    return "it is a compressed file or an archive; unpack it first";
  }
  if (has(data, [0x25, 0x50, 0x44, 0x46])) return "it is a PDF document";
  const [text, feeds] = [identifyText(data), count(data, [0x0a])];
  // Keys and signatures have an LF in every 256 bytes on average.
  if (feeds > 2 && count(data, [0x0d, 0x0a]) === feeds && !text) {
    return `its line endings were converted to CRLF, as if it were text; ${SAVE_BYTES}`;
  }
  if (count(data, [0xef, 0xbf, 0xbd]) > 8) {
    return `it was decoded as UTF-8 text, which replaced some bytes; ${SAVE_BYTES}`;
  }
  if (has(data, PROOF_MAGIC)) return expectsProof ? undefined : "it is a proof file";
  if (decodes(data, readReceipt)) return "it is a receipt";
  if (decodes(data, readGenesis)) return "it is a genesis";
  // A number of steps and an epoch, both below 2^24.
  if (data[3] === 0 && has(data, [0, 0, 0, 0, 0], 7)) {
    return expected === readSteps ? undefined : "it is a trust file";
  }
  if (!text && !expectsProof && first >= 1 && first <= 31) return undefined;
  return text ?? "it is binary data of another format";
}

/**
 * The kind of text, if the bytes start as text.
 *
 * @param {Uint8Array} data
 */
function identifyText(data) {
  const isControl = (/** @type {number} */ byte) => byte < 0x20 && ![9, 10, 13].includes(byte);
  if (data.subarray(0, 512).some(isControl)) return undefined;
  const text = new TextDecoder().decode(data.subarray(0, 4096)).trim();
  if (text === "") return "it is empty";
  if (/^[{[]/.test(text)) {
    const detail = /"detail"\s*:\s*"((?:[^"\\]|\\.)*)/.exec(text)?.[1]?.replace(/\\(.)/g, "$1");
    if (detail === undefined) return "it is JSON";
    return `it is a server's error response: ${quoted([...detail].slice(0, 300).join(""))}`;
  }
  if (text.startsWith("<")) return "it is HTML or XML, such as a proxy's sign-in or error page";
  if (text.startsWith("HTTP/")) {
    return "it is an HTTP response with its headers; save only the body";
  }
  if (text.startsWith("---") || text.includes("apiVersion:")) return "it is YAML";
  if (/^[0-9a-fA-F \r\n]{16,}$/.test(text)) {
    return "it is hexadecimal text; decode it with `xxd -r -p`";
  }
  if (/^[\w+/=\r\n-]{16,}$/.test(text)) return "it is Base64 text; decode it with `base64 -d`";
  return "it is text";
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
  const bytes = Uint8Array.from(atob(value), (char) => char.charCodeAt(0));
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
