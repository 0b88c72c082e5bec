/**
 * The parts of an owner's bundle, as `cretoai audit bundle` makes them.
 *
 * @module
 */

import { concatBytes, utf8ToBytes } from "@noble/hashes/utils.js";
import { u32 } from "./encoding.js";

// The version that is needed, no flags, Deflate, and the date 1980-01-01.
const METHOD = Uint8Array.of(20, 0, 0, 0, 8, 0, 0, 0, 0x21, 0);
const GZIP_HEADER = 10;
const MAX_BYTES = 2 ** 32 - 2;

const u16 = (/** @type {number} */ value) => u32(value).subarray(0, 2);

/**
 * A compressed ZIP file of under 4 GiB.
 *
 * @param {Record<string, Blob>} members Their names must be ASCII.
 */
export async function zip(members) {
  const [parts, listed] = /** @type {[BlobPart[], Uint8Array[]]} */ ([[], []]);
  let offset = 0;
  for (const [name, content] of Object.entries(members)) {
    // gzip is Deflate, followed by the checksum that ZIP needs.
    const gzip = content.stream().pipeThrough(new CompressionStream("gzip"));
    const packed = await new Response(gzip).blob();
    const data = packed.slice(GZIP_HEADER, -8);
    const checksum = new Uint8Array(await packed.slice(-8, -4).arrayBuffer());
    const sizes = [u32(data.size), u32(content.size), u16(name.length), u16(0)];
    const [fields, path] = [concatBytes(METHOD, checksum, ...sizes), utf8ToBytes(name)];
    const header = concatBytes(u32(0x04034b50), fields, path);
    listed.push(u32(0x02014b50), u16(20), fields, new Uint8Array(10), u32(offset), path);
    parts.push(header, data);
    offset += header.length + data.size;
    if (Math.max(offset, content.size) > MAX_BYTES) {
      throw new RangeError("the bundle exceeds 4 GiB; make it with `cretoai audit bundle`");
    }
  }
  const [directory, count] = [concatBytes(...listed), u16(Object.keys(members).length)];
  const end = [u32(0x06054b50), u32(0), count, count, u32(directory.length), u32(offset), u16(0)];
  return new Blob([...parts, concatBytes(directory, ...end)], { type: "application/zip" });
}

/**
 * The key and the time of a cosignature. The log's own signature is too short to be one.
 *
 * @param {string} line
 */
function cosignature(line) {
  const [, name, head] = /^— ([^ ]+) ([A-Za-z0-9+/]{16})[A-Za-z0-9+/]{86}/.exec(line) ?? [];
  if (!head) return undefined;
  const bytes = Uint8Array.fromBase64(head);
  const seconds = bytes.slice(4).reduce((sum, byte) => sum * 256 + byte, 0);
  return { key: `${name} ${bytes.slice(0, 4)}`, timeMs: seconds * 1000 };
}

/**
 * Returns a function that drops, page by page, the cosignatures that a verifier does not need. All
 * stay near the period's ends, and elsewhere one of each key in two thirds of the delay.
 *
 * @param {number} sinceMs
 * @param {number} untilMs
 * @param {number} maxDelayMs
 */
export function thinning(sinceMs, untilMs, maxDelayMs) {
  const [start, end] = [sinceMs + 2 * maxDelayMs, untilMs - 2 * maxDelayMs];
  /** @type {Map<string, number>} */
  const kept = new Map();
  return (/** @type {string} */ page) => {
    const lines = page.split(/(?<=\n)/);
    /** @type {Map<string, { nth: number, timeMs: number }>} */
    const pending = new Map();
    for (const [nth, line] of lines.entries()) {
      const { key = "", timeMs = 0 } = cosignature(line) ?? {};
      const [earlier, keptMs] = [pending.get(key), kept.get(key) ?? 0];
      if (key) pending.set(key, { nth, timeMs });
      if (!earlier) continue;
      const isInOrder = keptMs <= earlier.timeMs && earlier.timeMs <= timeMs;
      const isInside = start <= earlier.timeMs && earlier.timeMs < end;
      if (isInOrder && isInside && timeMs - keptMs <= (maxDelayMs / 3) * 2) lines[earlier.nth] = "";
      else kept.set(key, earlier.timeMs);
    }
    for (const [key, { timeMs }] of pending) kept.set(key, timeMs);
    return lines.join("");
  };
}
