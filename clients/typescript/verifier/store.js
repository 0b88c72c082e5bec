/**
 * The verified rows, in compressed chunks. The file is never read again, since it may have changed.
 *
 * @module
 */

/** @import { Row } from "./csv.js" */

const CHUNK_CHARACTERS = 1 << 18;
const DATA_BASE64 = 12;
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
  /** @type {ArrayBuffer[]} */
  #chunks = [];
  #pending = "";

  /** @param {Row} row */
  async add(row) {
    this.#pending += `${JSON.stringify(row)},`;
    if (this.#pending.length >= CHUNK_CHARACTERS) await this.flush();
  }

  async flush() {
    const { body } = new Response(`[${this.#pending.slice(0, -1)}]`);
    this.#pending = "";
    const packed = body?.pipeThrough(new CompressionStream("deflate"));
    this.#chunks.push(await new Response(packed).arrayBuffer());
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
      const unpacked = new Response(chunk).body?.pipeThrough(new DecompressionStream("deflate"));
      /** @type {Row[]} */
      const rows = await new Response(unpacked).json();
      yield rows.filter((row) => row.some(has) || has(textIn(row[DATA_BASE64] ?? "")));
    }
  }
}
