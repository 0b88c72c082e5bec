/**
 * Verifies an extract, and keeps what an audit needs in memory that does not grow with it.
 *
 * @module
 */

import { equal } from "./encoding.js";
import { isFileEntry } from "./envelope.js";
import { walkExtract } from "./extract.js";
import { History } from "./history.js";
import { TestSearch } from "./test-events.js";

/** @import { Entry } from "./envelope.js" */
/** @import { Source } from "./extract.js" */
/** @import { Chain } from "./genesis.js" */
/** @import { VerifyOptions } from "./receipt.js" */
/** @import { Anchor } from "./record.js" */
/** @typedef {Awaited<ReturnType<typeof scanExtract>>} Scan */
/** @typedef {[number, number]} Interval */
/** @typedef {{ text: string, timeMs: number }} TestEvent */
/**
 * The payloads between two anchors, which are all first covered at the same time.
 *
 * @typedef {{ last: bigint, fromMs: number, toMs: number, entries: number }} Run
 */

// Entries of further senders count only towards the total.
const MAX_SENDERS = 1000;

/** @param {...Interval} intervals */
const longest = (...intervals) => intervals.reduce((a, b) => (b[1] - b[0] > a[1] - a[0] ? b : a));

/** The records that executed a payload. Observers anchor only those. */
class Heads {
  /** The sequence of the last one before the period. */
  before = 0n;
  /** @type {{ first: number, last: number, idle: Interval } | undefined} */
  #inside;

  /**
   * @param {Anchor} record
   * @param {Interval} period
   */
  add({ sequence, timeMs }, [since, until]) {
    if (timeMs < since) {
      this.before = sequence;
    } else if (timeMs < until) {
      const inside = (this.#inside ??= { first: timeMs, last: timeMs, idle: [0, 0] });
      [inside.idle, inside.last] = [longest(inside.idle, [inside.last, timeMs]), timeMs];
    }
  }

  /** @param {Interval} period */
  longestIdle(period) {
    if (!this.#inside) return period;
    const { first, last, idle } = this.#inside;
    return longest([period[0], first], idle, [last, period[1]]);
  }
}

class Tally {
  entries = 0;
  fileEntries = 0;
  withheld = 0;
  incomplete = 0;
  /** @type {Map<string, { entries: number, first: number, last: number, silence: Interval }>} */
  #senders = new Map();

  /** @param {Entry} entry */
  add(entry) {
    const { kind, sender, timeMs } = entry;
    if (kind !== "part") this.entries += 1;
    if (isFileEntry(entry)) this.fileEntries += 1;
    if (kind === "withheld") this.withheld += 1;
    if (kind === "incomplete") this.incomplete += 1;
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
 * @param {VerifyOptions & { onEntry?: (entry: Entry) => unknown,
 *   testEvents?: TestEvent[], later?: Chain[] }} options
 */
export async function scanExtract(source, genesis, wanted, options) {
  const { pin, epochs, later, onEntry, testEvents = [] } = options;
  const [tally, heads] = [new Tally(), new Heads()];
  const search = new TestSearch(testEvents);
  /** @type {Anchor[]} */
  const points = [];
  /** @type {Map<number, Run>} */
  const runs = new Map();
  /** @type {Run} */
  let run;
  /** @param {{ sequence: bigint, timeMs: number }} row */
  const extendRun = ({ sequence, timeMs }) => {
    run = runs.get(points.length) ?? { last: sequence, fromMs: timeMs, toMs: 0, entries: 0 };
    [run.last, run.toMs] = [sequence, timeMs + 1];
    runs.set(points.length, run);
  };
  const walk = await walkExtract(source, genesis, {
    pin,
    epochs,
    later,
    onRecord(record, hasExecuted, period) {
      if (wanted.has(record.sequence)) points.push(record);
      if (hasExecuted) heads.add(record, period);
    },
    onPayload: extendRun,
    onEntry(entry) {
      tally.add(entry);
      if (entry.kind === "erased") extendRun(entry);
      else if (entry.kind !== "part") search.add(entry);
      if (entry.kind !== "part") run.entries += 1;
      return onEntry?.(entry);
    },
  });
  const { extract, chains, first, last, areDatesChecked, undatedEpoch, previous, sha256 } = walk;
  const created = Number(chains.at(-1)?.createdMs);
  const beganMs = first.sequence === 1n ? Math.min(created, first.timeMs) : 0;
  const end = extract.untilMs ?? last.timeMs + 1;
  const start = extract.sinceMs || (beganMs < end ? beganMs : 0);
  const history = new History(chains, [first, ...points, last], extract.restores);
  return {
    extract, first, last, beganMs, start, end, areDatesChecked, undatedEpoch, sha256, history,
    /** Whether it is signed by a chain that only claims to be restored from the trusted one. */
    followsRestore: !equal(chains[0]?.chainId, genesis.chainId),
    /** The newest record before the period that may have executed a payload. */
    floor: heads.before || first.sequence - 1n,
    hasFloor: heads.before > 0n,
    idle: heads.longestIdle([start, end]),
    testEvents: search.events,
    hasSkipped: search.hasSkipped,
    /**
     * As `History.relate`, which does not know the hash before the first record.
     *
     * @param {Anchor} anchor
     */
    relate(anchor) {
      const relation = history.relate(anchor);
      const isPrevious = anchor.sequence + 1n === first.sequence && anchor.chainHash === previous;
      const isEarlier = anchor.timeMs < Math.max(extract.sinceMs, 1);
      return relation === "outside" && isPrevious && isEarlier ? "same" : relation;
    },
    withheld: tally.withheld,
    incomplete: tally.incomplete,
    runs: [...runs.values()],
    entries: tally.entries,
    fileEntries: tally.fileEntries,
    senders: tally.senders([start, end]),
  };
}
