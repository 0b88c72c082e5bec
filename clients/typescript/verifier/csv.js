/**
 * Entries as rows of CSV. `docs/reference/extracts.md` has the rules.
 *
 * @module
 */

import { date } from "../src/receipt.js";

/** @import { Entry } from "../src/envelope.js" */
/** @typedef {(string | null | undefined)[]} Row */

const HEADER =
  "sequence,index,time,id,kind,envelope,sender,subject,contentType,attributes,digest,data," +
  "dataBase64,otlpJson\r\n";
// Excel spills what exceeds 32,767 UTF-16 code units into new rows.
const MAX_CELL = 32_000;
const FORMULA = /^(?:[\t\r\n']|\p{White_Space}*[=+\-@＝＋－＠])/u;
const VALUE = /^(?:(?=.*[0-9])[0-9 .,:/+\-e%$()]*|true|false)$/i;
// No spreadsheet converts these addresses. Where full stops group thousands, 192.168.100.200 is a
// number, but 192.0.2.7 is not.
const INERT_ADDRESS =
  /^(?:(?!\d+(?:\.\d{3}){3}$)\d{1,3}(?:\.\d{1,3}){3}|(?=.*::|(?:[^:]*:){7}[^:]*$)[\da-f:.]+)$/i;
// Where the locale's separator is not a comma, a spreadsheet starts a cell after each of these.
const INNER_CELL = /[;\t\r\n](?='|(?:["\x85]|[^\S\t\r\n])*[=+\-@＝＋－＠])/g;
const utf8 = new TextDecoder("utf-8", { fatal: true, ignoreBOM: true });
// The entries of a record share their time.
let lastTime = { ms: -1, text: "" };

/** @param {Uint8Array | undefined} data */
function content(data) {
  if (!data) return [null, null];
  try {
    return [utf8.decode(data), null];
  } catch {
    return [null, data.toBase64()];
  }
}

/**
 * @param {Entry} it
 * @returns {Row}
 */
export function toRow(it) {
  if (it.timeMs !== lastTime.ms) lastTime = { ms: it.timeMs, text: date(BigInt(it.timeMs)) };
  const [data, base64] = content(it.data);
  return [
    `${it.sequence}`, `${it.index}`, lastTime.text, it.id, it.kind, it.envelope, it.sender,
    it.subject, it.contentType, JSON.stringify(it.attributes), it.digest, data, base64, null,
  ];
}

/** Formats rows, and counts the cells that it changes. */
export class Csv {
  escaped = 0;
  cut = 0;

  /** @param {boolean} isExact */
  constructor(isExact) {
    this.isExact = isExact;
    this.header = isExact ? HEADER : `\ufeff${HEADER}`;
  }

  /** @param {Row} row */
  line([sequence, index, ...texts]) {
    const cell = (/** @type {string} */ text) =>
      `"${(this.isExact ? text : this.#escape(text)).replaceAll('"', '""')}"`;
    return `${sequence},${index},${texts.map((text) => (text == null ? "" : cell(text)))}\r\n`;
  }

  /** @param {string} value */
  #escape(value) {
    const isValue = VALUE.test(value.trimStart()) && !INERT_ADDRESS.test(value);
    const guard = FORMULA.test(value) || isValue ? "'" : "";
    const text = guard + value.replace(INNER_CELL, "$&'");
    this.escaped += Number(text !== value);
    if (text.length <= MAX_CELL) return text;
    this.cut += 1;
    return `${text.slice(0, MAX_CELL).replace(/\p{Cs}$/u, "")} [cut]`;
  }
}
