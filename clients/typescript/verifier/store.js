/**
 * The verified rows, in compressed chunks. The file is never read again, since it may have changed.
 *
 * @module
 */

/** @import { Row } from "./csv.js" */

const CHUNK_CHARACTERS = 1 << 18;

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
    for (const chunk of this.#chunks) {
      const unpacked = new Response(chunk).body?.pipeThrough(new DecompressionStream("deflate"));
      /** @type {Row[]} */
      const rows = await new Response(unpacked).json();
      yield rows.filter((row) => row.some((cell) => cell?.toLowerCase().includes(wanted)));
    }
  }
}
