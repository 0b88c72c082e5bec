/**
 * Writes, counts and samples the rows of an evidence report's CSV file.
 *
 * @module
 */

import { bytesToHex, utf8ToBytes } from "@noble/hashes/utils.js";
import { hashes, quoted } from "../src/encoding.js";
import { isFileEntry } from "../src/envelope.js";
import { partitionPoint } from "../src/history.js";
import { Csv } from "./csv.js";

/** @import { Row } from "./csv.js" */
/**
 * The rows with the lowest SHA-256 of `SEED:ID`, which anybody can find again.
 *
 * @typedef {{ size: number, seed: string, eventsOnly: boolean }} Sample
 */

// Further senders are counted together.
const MAX_SENDERS = 1000;
// The start of an event decides whether it is a file entry.
const START_CHARACTERS = 64;

/** @type {(counts: Map<unknown, number>, name: unknown) => unknown} */
const count = (counts, name) => counts.set(name, (counts.get(name) ?? 0) + 1);
/** @param {Map<string, number>} counts */
const groups = (counts) => Array.from(counts, ([name, rows]) => ({ name, rows }));
/** @type {(line: string, cell: string) => string} */
const withLastCell = (line, cell) => `${line.slice(0, -"\r\n".length)},${cell}\r\n`;

/** @param {Row} row */
function isFileEntryRow([, , , , kind, , , , , , , data, base64]) {
  const start = data?.slice(0, START_CHARACTERS) ?? atob(base64?.slice(0, START_CHARACTERS) ?? "");
  return isFileEntry({ kind, data: utf8ToBytes(start) });
}

/**
 * @param {AsyncIterable<Row[]>} chunks
 * @param {Sample | null} sample
 */
export async function population(chunks, sample) {
  const [csv, kinds, months, senders] = [new Csv(false), new Map(), new Map(), new Map()];
  const header = withLastCell(csv.header, "fileEntry");
  const parts = [new Blob([header])];
  /** @type {{ rank: string, nth: number, line: string, isFile: boolean }[]} */
  const drawn = [];
  let rows = 0;
  const add = (/** @type {Row} */ row) => {
    const [, , time, id, kind, , sender] = row;
    count(kinds, kind);
    if (kind === "part") return "";
    const [isFile, name] = [isFileEntryRow(row), sender == null ? "(none)" : quoted(sender)];
    const line = withLastCell(csv.line(row), isFile ? "true" : "");
    rows += 1;
    count(months, time?.slice(0, "YYYY-MM".length));
    count(senders, senders.has(name) || senders.size < MAX_SENDERS ? name : "(others)");
    if (sample && !(sample.eventsOnly && isFile)) {
      const rank = bytesToHex(hashes.sha256(utf8ToBytes(`${sample.seed}:${id}`)));
      const place = partitionPoint(drawn, (other) => other.rank <= rank);
      drawn.splice(place, 0, { rank, nth: rows, line, isFile });
      drawn.splice(sample.size);
    }
    return line;
  };
  for await (const chunk of chunks) parts.push(new Blob([chunk.map(add).join("")]));
  const counts = {
    rows,
    withheldRows: kinds.get("withheld") ?? 0,
    incompleteRows: kinds.get("incomplete") ?? 0,
    sampledFileEntries: drawn.filter(({ isFile }) => isFile).length,
    strayParts: kinds.get("part") ?? 0,
    escapedCells: csv.escaped,
    longCells: csv.cut,
    months: groups(months),
    senders: groups(senders).sort((a, b) => b.rows - a.rows),
  };
  const lines = drawn.sort((a, b) => a.nth - b.nth).map(({ line }) => line);
  return { file: new Blob(parts), sampleFile: new Blob([header, ...lines]), counts };
}
