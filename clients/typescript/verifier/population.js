/**
 * Writes, counts and samples the rows of an evidence report's CSV file.
 *
 * @module
 */

import { bytesToHex, utf8ToBytes } from "@noble/hashes/utils.js";
import { hashes, quoted } from "../src/encoding.js";
import { partitionPoint } from "../src/history.js";
import { Csv } from "./csv.js";

/** @import { Row } from "./csv.js" */
/**
 * The rows with the lowest SHA-256 of `SEED:ID`, which anybody can find again.
 *
 * @typedef {{ size: number, seed: string }} Sample
 */

// Further senders are counted together.
const MAX_SENDERS = 1000;

/** @type {(counts: Map<unknown, number>, name: unknown) => unknown} */
const count = (counts, name) => counts.set(name, (counts.get(name) ?? 0) + 1);
/** @param {Map<string, number>} counts */
const groups = (counts) => Array.from(counts, ([name, rows]) => ({ name, rows }));

/**
 * @param {AsyncIterable<Row[]>} chunks
 * @param {Sample | null} sample
 */
export async function population(chunks, sample) {
  const [csv, kinds, months, senders] = [new Csv(false), new Map(), new Map(), new Map()];
  const parts = [new Blob([csv.header])];
  /** @type {{ rank: string, nth: number, line: string }[]} */
  const drawn = [];
  let rows = 0;
  const add = (/** @type {Row} */ row) => {
    const [, , time, id, kind, , sender] = row;
    count(kinds, kind);
    if (kind === "part") return "";
    const [line, name] = [csv.line(row), sender == null ? "(none)" : quoted(sender)];
    rows += 1;
    count(months, time?.slice(0, "YYYY-MM".length));
    count(senders, senders.has(name) || senders.size < MAX_SENDERS ? name : "(others)");
    if (sample) {
      const rank = bytesToHex(hashes.sha256(utf8ToBytes(`${sample.seed}:${id}`)));
      const place = partitionPoint(drawn, (other) => other.rank <= rank);
      drawn.splice(place, 0, { rank, nth: rows, line });
      drawn.splice(sample.size);
    }
    return line;
  };
  for await (const chunk of chunks) parts.push(new Blob([chunk.map(add).join("")]));
  const counts = {
    rows,
    withheldRows: kinds.get("withheld") ?? 0,
    incompleteRows: kinds.get("incomplete") ?? 0,
    strayParts: kinds.get("part") ?? 0,
    escapedCells: csv.escaped,
    longCells: csv.cut,
    months: groups(months),
    senders: groups(senders).sort((a, b) => b.rows - a.rows),
  };
  const lines = drawn.sort((a, b) => a.nth - b.nth).map(({ line }) => line);
  return { file: new Blob(parts), sampleFile: new Blob([csv.header, ...lines]), counts };
}
