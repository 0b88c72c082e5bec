/**
 * Reads the members of a ZIP file as streams. Checksums are ignored: callers verify the content.
 *
 * @module
 */

import { InvalidReceipt, refuse } from "./encoding.js";

/** @typedef {{ name: string, isDeflated: boolean, offset: number, size: number }} Member */

const MAX_MEMBERS = 1000;
const [END, END64_LOCATOR, CENTRAL, LOCAL] = [0x06054b50, 0x07064b50, 0x02014b50, 0x04034b50];
const IN_ZIP64 = 0xffffffff;
// Deflate expands by at most 1,032 times, so this bounds the output of one read.
const READ_BYTES = 1 << 16;

const notZip = () => refuse("the bundle is not a ZIP file, or is cut short");

/**
 * @param {Blob} file
 * @param {number} start
 * @param {number} length
 */
const view = async (file, start, length) =>
  new DataView(await file.slice(start, start + length).arrayBuffer());

/** @type {(data: DataView, at: number) => number} */
const u64 = (data, at) => Number(data.getBigUint64(at, true));

/** @param {Blob} file */
async function centralDirectory(file) {
  const tail = await view(file, Math.max(file.size - 65_600, 0), 65_600);
  let at = tail.byteLength - 22;
  while (at >= 0 && tail.getUint32(at, true) !== END) at -= 1;
  if (at < 0) notZip();
  let [size, offset] = [tail.getUint32(at + 12, true), tail.getUint32(at + 16, true)];
  if (at >= 20 && tail.getUint32(at - 20, true) === END64_LOCATOR) {
    const end = await view(file, u64(tail, at - 12), 56);
    [size, offset] = [u64(end, 40), u64(end, 48)];
  }
  return view(file, offset, Math.min(size, 1 << 26));
}

/** @param {Blob} file */
async function list(file) {
  const data = await centralDirectory(file);
  /** @type {Member[]} */
  const members = [];
  for (let at = 0; at < data.byteLength; ) {
    const u16 = (/** @type {number} */ position) => data.getUint16(position, true);
    if (data.getUint32(at, true) !== CENTRAL) notZip();
    const name = new TextDecoder().decode(new Uint8Array(data.buffer, at + 46, u16(at + 28)));
    let extra = at + 46 + u16(at + 28);
    const end = extra + u16(at + 30);
    while (extra < end && u16(extra) !== 1) extra += 4 + u16(extra + 2);
    // The ZIP64 field has those of these three values that do not fit, in this order.
    const [, size = 0, offset = 0] = [24, 20, 42].map((field) => {
      const value = data.getUint32(at + field, true);
      if (value !== IN_ZIP64) return value;
      extra += 8;
      return u64(data, extra - 4);
    });
    if (u16(at + 8) & 1 || ![0, 8].includes(u16(at + 10))) {
      refuse("the bundle is encrypted, or compressed with another method than Deflate");
    }
    if (members.push({ name, isDeflated: u16(at + 10) === 8, offset, size }) > MAX_MEMBERS) {
      refuse(`the bundle has more than ${MAX_MEMBERS} files`);
    }
    at = end + u16(at + 32);
  }
  return members;
}

/** @param {Blob} file */
export async function membersOf(file) {
  try {
    return await list(file);
  } catch (error) {
    if (error instanceof RangeError) notZip();
    throw error;
  }
}

/**
 * @param {Blob} file
 * @param {Member} member
 * @param {(bytes: number) => unknown} [onRead] Gets the number of compressed bytes of each read.
 * @returns {AsyncGenerator<Uint8Array>}
 */
export async function* readMember(file, { isDeflated, offset, size }, onRead) {
  const header = await view(file, offset, 30);
  if (header.byteLength < 30 || header.getUint32(0, true) !== LOCAL) notZip();
  let at = offset + 30 + header.getUint16(26, true) + header.getUint16(28, true);
  const end = Math.min(at + size, file.size);
  const stored = new ReadableStream({
    async pull(controller) {
      if (at >= end) return controller.close();
      const { buffer } = await view(file, at, Math.min(READ_BYTES, end - at));
      at += READ_BYTES;
      onRead?.(buffer.byteLength);
      controller.enqueue(new Uint8Array(buffer));
    },
  });
  const stream = isDeflated ? stored.pipeThrough(new DecompressionStream("deflate-raw")) : stored;
  const reader = stream.getReader();
  try {
    for (let next = await reader.read(); !next.done; next = await reader.read()) yield next.value;
  } catch (cause) {
    throw new InvalidReceipt("it cannot be read or decompressed; copy it again", { cause });
  } finally {
    // A stream that has failed rejects again.
    await reader.cancel().catch(() => {});
  }
}
