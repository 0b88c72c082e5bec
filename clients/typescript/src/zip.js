/**
 * Reads the members of a ZIP file as streams, if the verifiers of all languages read it alike.
 *
 * @module
 */

import { InvalidReceipt, refuse } from "./encoding.js";

/**
 * @typedef {{ name: string, method: number, isEncrypted: boolean, offset: number, size: number,
 *   unpacked: number, crc: number }} Member
 */

const MAX_MEMBERS = 1000;
const [END, END64_LOCATOR, CENTRAL, LOCAL] = [0x06054b50, 0x07064b50, 0x02014b50, 0x04034b50];
const IN_ZIP64 = 0xffffffff;
// Deflate expands by at most 1,032 times, so this bounds the output of one read.
const READ_BYTES = 1 << 16;
// The end record with the longest comment, and the two records of ZIP64 before it.
const TAIL_BYTES = 22 + 0xffff + 76;
const [STORED, DEFLATED] = [0, 8];
const CRC_TABLE = Int32Array.from({ length: 256 }, (_, byte) => {
  let crc = byte;
  for (let bit = 0; bit < 8; bit += 1) crc = (crc >>> 1) ^ (crc & 1 ? 0xedb88320 : 0);
  return crc;
});

/**
 * @param {number} previous
 * @param {Uint8Array} bytes
 */
function crc32(previous, bytes) {
  let crc = ~previous;
  for (let at = 0; at < bytes.length; at += 1) {
    crc = (crc >>> 8) ^ (CRC_TABLE[(crc ^ (bytes[at] ?? 0)) & 0xff] ?? 0);
  }
  return ~crc;
}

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
  const start = Math.max(file.size - TAIL_BYTES, 0);
  const tail = await view(file, start, TAIL_BYTES);
  let at = tail.byteLength - 22;
  while (at >= 0 && tail.getUint32(at, true) !== END) at -= 1;
  if (at < 0) notZip();
  let [size, offset] = [tail.getUint32(at + 12, true), tail.getUint32(at + 16, true)];
  let count = tail.getUint16(at + 10, true);
  if (at >= 76 && tail.getUint32(at - 20, true) === END64_LOCATOR) {
    at -= 76;
    [count, size, offset] = [u64(tail, at + 32), u64(tail, at + 40), u64(tail, at + 48)];
  }
  if (offset + size !== start + at) {
    refuse(
      "the bundle has other data before its files, or is several ZIP files; ask for the original",
    );
  }
  if (count > MAX_MEMBERS) refuse(`the bundle has more than ${MAX_MEMBERS} files`);
  return { count, data: await view(file, offset, Math.min(size, 1 << 26)) };
}

/** @param {Blob} file */
async function list(file) {
  const { count, data } = await centralDirectory(file);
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
    const [unpacked = 0, size = 0, offset = 0] = [24, 20, 42].map((field) => {
      const value = data.getUint32(at + field, true);
      if (value !== IN_ZIP64) return value;
      extra += 8;
      return u64(data, extra - 4);
    });
    const [isEncrypted, method] = [Boolean(u16(at + 8) & 1), u16(at + 10)];
    const crc = data.getInt32(at + 16, true);
    members.push({ name, method, isEncrypted, offset, size, unpacked, crc });
    if (members.length > count || size > file.size) notZip();
    at = end + u16(at + 32);
  }
  if (members.length < count) notZip();
  if (new Set(members.map(({ name }) => name)).size < count) {
    refuse("the bundle has two files of one name");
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
export async function* readMember(file, member, onRead) {
  const [{ offset, size }, isDeflated] = [member, member.method === DEFLATED];
  if (member.isEncrypted || (!isDeflated && member.method !== STORED)) {
    refuse("it is encrypted, or compressed with another method than Deflate");
  }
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
    let [crc, unpacked] = [0, 0];
    for (let next = await reader.read(); !next.done; next = await reader.read()) {
      [crc, unpacked] = [crc32(crc, next.value), unpacked + next.value.length];
      if (unpacked > member.unpacked) throw new Error("it exceeds its declared size");
      yield next.value;
    }
    if (crc !== member.crc) throw new Error("its checksum is wrong");
  } catch (cause) {
    throw new InvalidReceipt("it cannot be read or decompressed; copy it again", { cause });
  } finally {
    // A stream that has failed rejects again.
    await reader.cancel().catch(() => {});
  }
}
