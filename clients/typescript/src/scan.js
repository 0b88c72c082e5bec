/**
 * Verifies an extract, and keeps what an audit needs in memory that does not grow with it.
 *
 * @module
 */

import { walkExtract } from "./extract.js";
import { History } from "./history.js";

/** @import { Entry } from "./envelope.js" */
/** @import { Source } from "./extract.js" */
/** @import { Chain } from "./genesis.js" */
/** @import { VerifyOptions } from "./receipt.js" */
/** @import { Anchor } from "./record.js" */
/** @typedef {Awaited<ReturnType<typeof scanExtract>>} Scan */
/** @typedef {[number, number]} Interval */

// Entries of further senders count only towards the total.
const MAX_SENDERS = 1000;

/** @param {...Interval} intervals */
const longest = (...intervals) => intervals.reduce((a, b) => (b[1] - b[0] > a[1] - a[0] ? b : a));

class Tally {
  entries = 0;
  /** @type {Map<string, { entries: number, first: number, last: number, silence: Interval }>} */
  #senders = new Map();

  /** @param {Entry} entry */
  add({ kind, sender, timeMs }) {
    if (kind !== "part") this.entries += 1;
    if (sender === undefined) return;
    const known = this.#senders.get(sender);
    if (known) {
      known.silence = longest(known.silence, [known.last, timeMs]);
      [known.entries, known.last] = [known.entries + 1, timeMs];
    } else if (this.#senders.size < MAX_SENDERS) {
      this.#senders.set(sender, { entries: 1, first: timeMs, last: timeMs, silence: [0, 0] });
    }
  }

  /** @param {Interval} period */
  senders([start, end]) {
    return Array.from(this.#senders, ([name, { entries, first, last, silence }]) => {
      const [silentFromMs, silentToMs] = longest([start, first], silence, [last, end]);
      return { name, entries, silentFromMs, silentToMs };
    });
  }
}

/**
 * @param {Source} source
 * @param {Chain} genesis
 * @param {Set<bigint>} wanted The sequences of the records to keep.
 * @param {VerifyOptions & { onEntry?: (entry: Entry) => unknown }} options
 */
export async function scanExtract(source, genesis, wanted, { pin, epochs, onEntry }) {
  const tally = new Tally();
  /** @type {Anchor[]} */
  const points = [];
  /**
   * The payloads between two anchors, which are all first covered at the same time.
   *
   * @type {Map<number, { last: bigint, fromMs: number, toMs: number }>}
   */
  const runs = new Map();
  const { extract, chains, first, last, areDatesChecked } = await walkExtract(source, genesis, {
    pin,
    epochs,
    onRecord: (record) => wanted.has(record.sequence) && points.push(record),
    onPayload({ sequence, timeMs }) {
      const fromMs = runs.get(points.length)?.fromMs ?? timeMs;
      runs.set(points.length, { last: sequence, fromMs, toMs: timeMs + 1 });
    },
    onEntry(entry) {
      tally.add(entry);
      return onEntry?.(entry);
    },
  });
  const created = Number(chains.at(-1)?.createdMs);
  const beganMs = first.sequence === 1n ? Math.min(created, first.timeMs) : 0;
  const end = extract.untilMs ?? last.timeMs + 1;
  const start = extract.sinceMs || (beganMs < end ? beganMs : 0);
  return {
    extract, first, last, beganMs, start, end, areDatesChecked,
    history: new History(chains, [first, ...points, last], extract.restores),
    runs: [...runs.values()],
    entries: tally.entries,
    senders: tally.senders([start, end]),
  };
}
