/**
 * The proofs of the orders that a bundle's erased rows cite.
 *
 * Blanking a row needs no key, so a row counts as hidden by the admins only if an order that they
 * signed, and that the chain recorded, names its position. `docs/reference/audits.md` has the
 * rules.
 *
 * @module
 */

import { bytesToHex, concatBytes, utf8ToBytes } from "@noble/hashes/utils.js";
import { isSigned } from "./certificates.js";
import { InvalidReceipt, equal, refuse, rethrowAs, tagged, u32 } from "./encoding.js";
import { ErasedRows, PROTECTED_TOPICS } from "./erased.js";
import { Frames } from "./extract.js";
import { decodeReceipt } from "./files.js";
import { hashPayload } from "./formats.js";
import { partitionPoint } from "./history.js";
import { decodeOrder, position } from "./order.js";
import { fetchProof } from "./proof.js";
import { date, verifyAgainst } from "./receipt.js";
import { Refused } from "./transport.js";

/** @import { Validators } from "./certificates.js" */
/** @import { Client } from "./client.js" */
/** @import { Entry } from "./envelope.js" */
/** @import { Source } from "./extract.js" */
/** @import { Chain } from "./genesis.js" */
/** @import { SignedOrder } from "./order.js" */
/** @typedef {{ first: bigint, last: bigint }} Span */
/**
 * A `hide` order whose proof has verified. `isOfKnownAdmins` is whether it is of a chain whose
 * genesis the auditor trusts, or has the admins of one. `signedMs` is the time that the admins
 * signed, and `undoneIn` the record of a later `show` order for some of its positions.
 *
 * @typedef {{ chainId: string, timeMs: bigint, reason: string, spans: Map<string, Span[]>,
 *   isOfKnownAdmins: boolean, sequence: string, signedMs: bigint, undoneIn?: string }} Proved
 */
/** @typedef {{ sequence: number, time: string, reason: string, rows: number }} CitedOrder */

const MAGIC = utf8ToBytes("creto orders\x01");
export const TOPIC = "creto.erasure";
const DAMAGED = "it is damaged, or is not a file of orders";
const MAX_PROOF = (64 << 20) + 4096;
const MAX_PAYLOAD = 128 << 10;
const MAX_ORDER_BYTES = 64 << 20;
const [MAX_SPANS, MAX_TOPICS, MAX_TOPIC_BYTES, MAX_ADMINS] = [3000, 64, 64, 10];
// An order is recorded within seven days of its time, and at most a minute before it.
const [VALID_MS, CLOCK_SKEW_MS] = [7n * 86_400_000n, 60_000n];
const PROTOCOL = 3;

/**
 * For each topic, ascending spans that do not overlap.
 *
 * @param {SignedOrder} order
 */
function mergedSpans({ targets }) {
  /** @type {Map<string, Span[]>} */
  const topics = new Map(targets.map(({ topic }) => [topic, []]));
  const every = targets.flatMap(({ topic, spans }) => spans.map((span) => ({ topic, ...span })));
  for (const { topic, first, last } of every.sort((a, b) => Number(a.first - b.first))) {
    const previous = topics.get(topic)?.at(-1);
    if (!previous || previous.last < first) topics.get(topic)?.push({ first, last });
    else if (previous.last < last) previous.last = last;
  }
  return topics;
}

/**
 * @param {SignedOrder} order
 * @param {bigint} sequence
 */
function hasValidTargets({ targets }, sequence) {
  const spans = targets.flatMap((target) => target.spans);
  const isErasable = (/** @type {string} */ topic) =>
    /^\P{Cc}+$/u.test(topic) &&
    utf8ToBytes(topic).length <= MAX_TOPIC_BYTES &&
    !PROTECTED_TOPICS.includes(topic);
  return (
    targets.length <= MAX_TOPICS &&
    spans.length > 0 &&
    spans.length <= MAX_SPANS &&
    spans.every(({ first, last }) => first <= last && last < position(sequence, 0)) &&
    targets.every(({ topic }) => isErasable(topic))
  );
}

/**
 * @param {Uint8Array} proof
 * @param {Uint8Array} data
 * @param {Chain | undefined} genesis That of the proof's chain.
 */
function verifyOrder(proof, data, genesis) {
  const file = decodeReceipt(proof);
  const { chainId, epoch, sequence, leaf } = file.receipt;
  const { known } = verifyAgainst(proof, genesis ?? refuse("its chain is unknown"));
  const { admins, protocol } = /** @type {Validators} */ (known.validators.get(epoch));
  if (!("key" in file) || !file.proposal) return refuse("its proof has no time");
  const id = hashPayload(chainId, file, TOPIC, data);
  if (leaf.outcome !== "executed" || !equal(id, leaf.payload)) {
    refuse("its proof is of another payload");
  }
  const order = decodeOrder(data) ?? refuse("it is not an erasure order of version 1");
  const { timeMs } = file.proposal;
  const isTimely = timeMs - VALID_MS <= order.timeMs && order.timeMs <= timeMs + CLOCK_SKEW_MS;
  const isOfChain = protocol >= PROTOCOL && equal(order.chainId, chainId);
  if (!isTimely || !isOfChain || !hasValidTargets(order, sequence)) {
    refuse("its chain, its time or its targets do not fit its record");
  }
  const digest = tagged("creto erasure v1", chainId, order.signed);
  const message = concatBytes(utf8ToBytes("creto signature v1"), digest);
  const signers = new Set();
  for (const { admin, signature } of order.signatures.slice(0, MAX_ADMINS)) {
    const key = admins.keys[admin];
    if (key && isSigned(signature, message, key)) signers.add(admin);
  }
  if (signers.size < Math.max(admins.required, 1)) {
    refuse(`it lacks signatures of the chain's admins: ${signers.size} of ${admins.required}`);
  }
  return { order, timeMs, admins };
}

/**
 * @template T
 * @param {() => Promise<T>} read
 */
const orDamaged = (read) =>
  read().catch((error) => {
    if (error instanceof InvalidReceipt) refuse(DAMAGED);
    throw error;
  });

/**
 * @param {Proved} order
 * @param {string} topic
 * @param {Span} span
 */
function overlaps(order, topic, { first, last }) {
  const spans = order.spans.get(topic) ?? [];
  const next = spans[partitionPoint(spans, (span) => span.last < first)];
  return next !== undefined && next.first <= last;
}

/** The verified orders of a bundle. */
export class ProvedOrders {
  /** @type {Map<string, Proved[]>} */
  #bySequence = new Map();
  /** @type {[string, SignedOrder][]} */
  #shows = [];
  #trusted;
  #geneses;

  /**
   * @param {Chain[]} trusted
   * @param {Chain[]} others Those of the bundle.
   */
  constructor(trusted, others) {
    this.#trusted = trusted;
    this.#geneses = new Map([...others, ...trusted].map((it) => [bytesToHex(it.chainId), it]));
  }

  /**
   * Verifies a bundle's file of orders.
   *
   * @param {Source} source
   */
  async read(source) {
    const frames = new Frames(source);
    try {
      if (!equal(await orDamaged(() => frames.take(MAGIC.length)), MAGIC)) refuse(DAMAGED);
      for (let size = 0; await frames.hasMore(); ) {
        const { proof, receipt, data } = await orDamaged(async () => {
          const proof = await frames.bytes(MAX_PROOF);
          const file = decodeReceipt(proof);
          if (!("key" in file)) refuse(DAMAGED);
          return { proof, receipt: file.receipt, data: await frames.bytes(MAX_PAYLOAD) };
        });
        size += data.length;
        if (size > MAX_ORDER_BYTES) refuse("its orders have more than 64 MiB");
        try {
          this.#add(bytesToHex(receipt.chainId), `${receipt.sequence}`, proof, data);
        } catch (error) {
          rethrowAs(`the order in record ${receipt.sequence} is invalid`, error);
        }
      }
    } finally {
      await frames.chunks.return();
    }
    for (const [sequence, show] of this.#shows) this.#noteShow(sequence, show);
  }

  /** All `hide` orders, by ascending sequence. */
  hides() {
    return [...this.#bySequence.values()].flat().sort((a, b) => +a.sequence - +b.sequence);
  }

  /**
   * Takes a row of the bundle's extract of `creto.erasure`, and notes which orders it undoes.
   *
   * @param {Entry} entry
   */
  noteUndo({ kind, data, sequence }) {
    const order = kind === "raw" && data ? decodeOrder(data) : undefined;
    if (order?.verb === "show" && hasValidTargets(order, sequence)) {
      this.#noteShow(`${sequence}`, order);
    }
  }

  /**
   * An undo leaves out the positions of all orders that stand, so any overlap counts.
   *
   * @param {string} sequence
   * @param {SignedOrder} show
   */
  #noteShow(sequence, { timeMs, targets }) {
    for (const hide of this.hides().filter(({ signedMs }) => signedMs < timeMs)) {
      if (targets.some(({ topic, spans }) => spans.some((span) => overlaps(hide, topic, span)))) {
        hide.undoneIn ??= sequence;
      }
    }
  }

  /**
   * @param {string} chainId
   * @param {string} sequence
   * @param {Uint8Array} proof
   * @param {Uint8Array} data
   */
  #add(chainId, sequence, proof, data) {
    const genesis = this.#geneses.get(chainId);
    const { order, timeMs, admins } = verifyOrder(proof, data, genesis);
    if (order.verb !== "hide") {
      this.#shows.push([sequence, order]);
      return;
    }
    const isOfKnownAdmins = this.#trusted.some(
      (known) =>
        known === genesis ||
        (admins.required === known.admins.required &&
          equal(concatBytes(...admins.keys), concatBytes(...known.admins.keys))),
    );
    const [spans, { reason, timeMs: signedMs }] = [mergedSpans(order), order];
    const proved = { chainId, timeMs, reason, spans, isOfKnownAdmins, sequence, signedMs };
    this.#bySequence.set(sequence, [...(this.#bySequence.get(sequence) ?? []), proved]);
  }

  /**
   * The chain that decided a record in the history of `chainId`.
   *
   * @param {string} chainId
   * @param {bigint} sequence
   * @returns {string}
   */
  decidedBy(chainId, sequence) {
    const chain = this.#geneses.get(chainId);
    if (!chain?.origin || chain.opening < sequence) return chainId;
    return this.decidedBy(bytesToHex(chain.origin.chainId), sequence);
  }

  /**
   * The order that a row of an extract cites, if that hides the row.
   *
   * Anybody can make a chain that claims to be restored from the auditor's. So the order of a later
   * chain counts for an inherited row only if the auditor knows its admins.
   *
   * @param {string} topic
   * @param {string} chainId
   * @param {{ sequence: bigint, index: number, order: string, reason: string }} row
   */
  covering(topic, chainId, { sequence, index, order, reason }) {
    const [own, at] = [this.decidedBy(chainId, sequence), position(sequence, index)];
    return this.#bySequence.get(order)?.find((proved) => {
      const isNamed = proved.reason === reason && overlaps(proved, topic, { first: at, last: at });
      const isTrusted = proved.chainId === own || proved.isOfKnownAdmins;
      return isNamed && isTrusted && this.decidedBy(proved.chainId, sequence) === own;
    });
  }
}

/** Compares the erased rows of one extract with a bundle's orders. */
export class OrderCheck {
  unproved = new ErasedRows();
  /** @type {Map<Proved, CitedOrder>} */
  #cited = new Map();
  /** @type {Map<Proved, string>} For each order that covers visible rows, the first of them. */
  #visible = new Map();
  /** The spans that no visible row has reached yet, the last first. */
  #ahead;
  #orders;
  #chainId;
  #covering;

  /**
   * @param {ProvedOrders} orders
   * @param {string} topic
   * @param {string} chainId
   */
  constructor(orders, topic, chainId) {
    this.#covering = orders.covering.bind(orders, topic, chainId);
    this.#orders = orders;
    this.#chainId = chainId;
    this.#ahead = orders
      .hides()
      .flatMap((order) => (order.spans.get(topic) ?? []).map((span) => ({ order, ...span })))
      .sort((a, b) => Number(b.first - a.first));
  }

  /**
   * Takes the rows in the order of the extract.
   *
   * @param {Entry} entry
   */
  add(entry) {
    if (entry.kind === "erased") this.#addErased(entry);
    else if (entry.kind !== "part") this.#addVisible(entry);
  }

  /** @param {Entry} entry */
  #addVisible({ sequence, index }) {
    const at = position(sequence, index);
    const history = (/** @type {string} */ chainId) => this.#orders.decidedBy(chainId, sequence);
    const reached = this.#ahead.splice(partitionPoint(this.#ahead, ({ first }) => at < first));
    for (const { order, last } of reached) {
      const isCovered = at <= last && history(order.chainId) === history(this.#chainId);
      if (isCovered && !this.#visible.has(order)) this.#visible.set(order, `${sequence}-${index}`);
    }
  }

  /** @param {Entry} entry */
  #addErased({ sequence, index, timeMs, id, attributes }) {
    const claim = { order: `${attributes?.order}`, reason: `${attributes?.reason}` };
    const proved = this.#covering({ sequence, index, ...claim });
    if (!proved) {
      this.unproved.add({ sequence, index, timeMs: BigInt(timeMs), id }, claim);
      return;
    }
    const rows = (this.#cited.get(proved)?.rows ?? 0) + 1;
    const [time, { reason }] = [date(proved.timeMs), proved];
    this.#cited.set(proved, { sequence: Number(claim.order), time, reason, rows });
  }

  /** A warning for each cited order that seems to be undone. */
  warnings() {
    return this.#orders.hides().flatMap((order) => {
      const [{ sequence, undoneIn }, row] = [order, this.#visible.get(order)];
      if (!this.#cited.has(order) || !(undoneIn || row)) return [];
      const sign = undoneIn
        ? `record ${undoneIn} has an order that undoes it`
        : `it also covers the visible row ${row}`;
      const fix = "ask the owner which order hides the rows that cite it";
      return [`order ${sequence} may no longer stand, because ${sign}; ${fix}`];
    });
  }

  /** The orders that hide rows, as reports list them. */
  cited() {
    /** @type {Map<string, CitedOrder>} */
    const orders = new Map();
    // Two orders of one record are listed as one.
    for (const order of this.#cited.values()) {
      const key = `${`${order.sequence}`.padStart(20, "0")} ${order.time} ${order.reason}`;
      orders.set(key, { ...order, rows: order.rows + (orders.get(key)?.rows ?? 0) });
    }
    return [...orders].sort(([a], [b]) => (a < b ? -1 : 1)).map(([, order]) => order);
  }
}

/**
 * The frames of the valid orders in a record.
 *
 * @param {Client} client
 * @param {number} sequence
 * @param {Chain[]} geneses
 */
async function fetchRecord(client, sequence, geneses) {
  const frames = [];
  for (const { id, topic, outcome } of (await client.record(sequence)).payloads) {
    if (topic !== TOPIC || outcome !== "executed") continue;
    const [proof, status] = [await fetchProof(client, id), await client.payload(id)];
    const data = Uint8Array.fromBase64(status.data ?? "");
    const { chainId } = decodeReceipt(proof).receipt;
    try {
      verifyOrder(proof, data, geneses.find((chain) => equal(chain.chainId, chainId)));
      frames.push(concatBytes(u32(proof.length), proof, u32(data.length), data));
    } catch (error) {
      // A Byzantine validator can record any payload in the topic.
      if (!(error instanceof InvalidReceipt)) throw error;
    }
  }
  return frames;
}

/**
 * Returns a bundle's file of the orders in these records, unless the server proves none of them,
 * and the records for which it proves no order.
 *
 * @param {Client} client
 * @param {Iterable<number>} cited
 * @param {Chain[]} geneses
 */
export async function fetchOrders(client, cited, geneses) {
  const [parts, unproved] = /** @type {[BlobPart[], number[]]} */ ([[], []]);
  for (const sequence of cited) {
    const frames = await fetchRecord(client, sequence, geneses).catch((error) => {
      if (error instanceof Refused && [403, 404, 410].includes(error.problem.status)) return [];
      throw error;
    });
    parts.push(...frames);
    if (frames.length === 0) unproved.push(sequence);
  }
  return { file: parts.length > 0 ? new Blob([MAGIC, ...parts]) : undefined, unproved };
}
