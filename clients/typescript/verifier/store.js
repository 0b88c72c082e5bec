/**
 * The verified rows, in compressed chunks. The file is never read again, since it may have changed.
 *
 * @module
 */

import { bytesToHex, hexToBytes } from "@noble/hashes/utils.js";

/** @import { Row } from "./csv.js" */

const CHUNK_CHARACTERS = 1 << 18;
const [ID, KIND, DIGEST, DATA_BASE64] = [3, 4, 10, 12];
const SHA256 = "sha256:";
// The verifier has computed the digests of these kinds, so they are hexadecimal.
const HASHED = new Set(["event", "raw", "part"]);
const MULTIBYTE = /[\xc2-\xdf][\x80-\xbf]|[\xe0-\xef][\x80-\xbf]{2}|[\xf0-\xf4][\x80-\xbf]{3}/g;
const utf8 = new TextDecoder();

/**
 * The text in bytes such as a Latin-1 line or an OTLP record: UTF-8 where it is valid, and Latin-1
 * elsewhere. Control characters become spaces.
 *
 * @param {string} base64
 */
export function textIn(base64) {
  return atob(base64)
    .replace(MULTIBYTE, (bytes) => utf8.decode(Uint8Array.from(bytes, (it) => it.charCodeAt(0))))
    .replace(/\p{Cc}+/gu, " ");
}

export class Store {
  /**
   * Ids and digests are kept as bytes. Deflate is slow on their hexadecimal digits.
   *
   * @type {{ rows: ArrayBuffer, hashes: Uint8Array }[]}
   */
  #chunks = [];
  #pending = "";
  #digits = "";

  /**
   * Takes the row over. A promise is returned only if a chunk is full.
   *
   * @param {Row} row
   */
  add(row) {
    this.#digits += row[ID];
    row[ID] = "";
    if (HASHED.has(row[KIND] ?? "")) {
      this.#digits += row[DIGEST]?.slice(SHA256.length) ?? "";
      row[DIGEST] = "";
    }
    this.#pending += `${JSON.stringify(row)},`;
    return this.#pending.length >= CHUNK_CHARACTERS ? this.flush() : undefined;
  }

  async flush() {
    const { body } = new Response(`[${this.#pending.slice(0, -1)}]`);
    const hashes = hexToBytes(this.#digits);
    [this.#pending, this.#digits] = ["", ""];
    const packed = body?.pipeThrough(new CompressionStream("deflate"));
    this.#chunks.push({ rows: await new Response(packed).arrayBuffer(), hashes });
  }

  /**
   * For each chunk, the rows in which a cell contains the text, in any case.
   *
   * @param {string} text
   */
  async *matching(text) {
    const wanted = text.trim().toLowerCase();
    /** @param {string | null | undefined} cell */
    const has = (cell) => cell?.toLowerCase().includes(wanted);
    for (const chunk of this.#chunks) {
      const { body } = new Response(chunk.rows);
      const unpacked = body?.pipeThrough(new DecompressionStream("deflate"));
      /** @type {Row[]} */
      const rows = await new Response(unpacked).json();
      const digits = bytesToHex(chunk.hashes);
      let at = 0;
      const nextHash = () => digits.slice(at, (at += 64));
      for (const row of rows) {
        row[ID] = nextHash();
        if (HASHED.has(row[KIND] ?? "")) row[DIGEST] = SHA256 + nextHash();
      }
      yield rows.filter((row) => row.some(has) || has(textIn(row[DATA_BASE64] ?? "")));
    }
  }
}
