/**
 * Verifies extracts, which prove all payloads of one topic in one period. The file is read once,
 * one frame at a time. `docs/reference/extracts.md` specifies the bytes.
 *
 * @module
 */

import { bytesToHex, utf8ToBytes } from "@noble/hashes/utils.js";
import { readProposal } from "./certificates.js";
import { Reader, asBytes, copyOf, equal, hashes, quoted, refuse, tagged, u64 } from "./encoding.js";
import { Entries } from "./envelope.js";
import { conflict } from "./epochs.js";
import { ErasedRows, PROTECTED_TOPICS, checkErased, readErasure } from "./erased.js";
import { decodeReceipt } from "./files.js";
import { hashPayload, readLeaf, readTopic } from "./formats.js";
import { readUnsignedGenesis } from "./genesis.js";
import { date, toJSON, verifiedGenesis, verifyAgainst } from "./receipt.js";
import { anchorOf, chainHashOf } from "./record.js";

/** @import { Entry } from "./envelope.js" */
/** @import { ErasedRow } from "./erased.js" */
/** @import { Chain } from "./genesis.js" */
/** @import { Anchor, Restore } from "./record.js" */
/** @import { Receipt, VerifyOptions } from "./receipt.js" */

/**
 * An extract: its bytes, a `Blob` or `File`, or a stream of bytes such as `fs.createReadStream`.
 *
 * @typedef {Uint8Array | ArrayBuffer | Blob | AsyncIterable<Uint8Array>} Source
 */

/**
 * A payload of an extract. It is proved only once the whole file has verified.
 *
 * @typedef {object} Extracted
 * @property {bigint} sequence The sequence of its record.
 * @property {number} index Its position in that record.
 * @property {number} timeMs The record's Unix time.
 * @property {string} id Its id, 64 hexadecimal digits.
 * @property {Uint8Array} data Its data.
 */

/**
 * The statement of a verified extract. `JSON.stringify` writes its sequences as numbers.
 *
 * @typedef {object} Extract
 * @property {string} topic The topic.
 * @property {number} sinceMs The start of the period in Unix milliseconds, inclusive.
 * @property {number | undefined} untilMs Its end, exclusive. Without one, nothing is proved after
 *   the last record.
 * @property {number} payloads The number of payloads of the topic in the period.
 * @property {number} erasedPayloads How many of them have no content.
 * @property {ErasedRow[]} erased The first 1,000 of those.
 * @property {bigint} firstSequence The sequence of the first record.
 * @property {bigint} lastSequence The sequence of the last record.
 * @property {number} lastTimeMs The time of the last record.
 * @property {Receipt} receipt The receipt from the last record: its chain, epoch, pin and signers
 *   are the extract's.
 * @property {Restore[]} restores The restores that may have discarded entries of the period.
 * @property {string} report What the file proves by itself. `auditExtract` has the full report.
 */

const EXTRACT_MAGIC = utf8ToBytes("creto extract");
// The second announces erased rows to older verifiers. This one goes by the rows alone.
const [VERSION, ERASED_VERSION] = [1, 2];
const MAX_RECEIPT = 64 << 20;
const MAX_FRAME = 256 << 10;
const MAX_LEAVES = 1 << 21;
const CHUNK = 1 << 18;

/** @param {Source} source */
export async function* chunks(source) {
  if (source instanceof Blob) {
    for (let at = 0; at < source.size; at += CHUNK) {
      yield new Uint8Array(await source.slice(at, at + CHUNK).arrayBuffer());
    }
  } else if (typeof source === "object" && source !== null && Symbol.asyncIterator in source) {
    for await (const chunk of source) yield asBytes(chunk, "extract");
  } else {
    yield asBytes(source, "extract");
  }
}

/** Splits chunks of any size into frames. */
export class Frames {
  digest = hashes.createSha256();
  /** The number of executed payloads so far, of any topic. */
  executed = 0;
  erased = new ErasedRows();

  /** @param {Source} source */
  constructor(source) {
    this.chunks = chunks(source);
    /** @type {Uint8Array} */
    this.rest = new Uint8Array(0);
  }

  async hasMore() {
    while (this.rest.length === 0) {
      const { value } = await this.chunks.next();
      if (!value) return false;
      (await this.digest).update(value);
      this.rest = value;
    }
    return true;
  }

  /** @param {number} count */
  async take(count) {
    const bytes = new Uint8Array(count);
    for (let at = 0; at < count; ) {
      if (!(await this.hasMore())) refuse("it is cut short; copy or download it again");
      const piece = this.rest.subarray(0, count - at);
      bytes.set(piece, at);
      [at, this.rest] = [at + piece.length, this.rest.subarray(piece.length)];
    }
    return bytes;
  }

  async version() {
    const [version] = await this.take(1);
    if (version === VERSION || version === ERASED_VERSION) return;
    refuse(`it is of version ${version}, and this program reads versions 1 and 2`);
  }

  /**
   * The next frame, if it is within the current chunk. Most are.
   *
   * @param {number} limit
   */
  buffered(limit = MAX_FRAME) {
    const { rest } = this;
    const end = 4 + (rest[0] ?? 0) + ((rest[1] ?? 0) << 8) + ((rest[2] ?? 0) << 16);
    if (rest[3] !== 0 || end > rest.length || end - 4 > limit) return undefined;
    this.rest = rest.subarray(end);
    return copyOf(rest.subarray(4, end));
  }

  /** @param {number} limit */
  async bytes(limit = MAX_FRAME) {
    const frame = this.buffered(limit);
    if (frame) return frame;
    const length = new Reader(await this.take(4)).u32();
    if (length > limit) refuse(`it is damaged: a frame has ${length} bytes`);
    return this.take(length);
  }

  /**
   * @template T
   * @param {(reader: Reader) => T} read
   */
  async value(read, limit = MAX_FRAME) {
    return decodeFrame(await this.bytes(limit), read);
  }
}

/**
 * @template T
 * @param {Uint8Array} frame
 * @param {(reader: Reader) => T} read
 */
function decodeFrame(frame, read) {
  const reader = new Reader(frame);
  const value = read(reader);
  if (reader.at !== frame.length) refuse("it is damaged: a frame has extra bytes");
  return value;
}

/** A Merkle tree that keeps only the roots of its complete subtrees. */
class Tree {
  /** @type {Uint8Array[]} */
  peaks = [];
  leaves = 0;

  /** @param {Uint8Array} leaf */
  add(leaf) {
    this.peaks.push(leaf);
    this.leaves += 1;
    for (let width = this.leaves; width % 2 === 0; width /= 2) this.merge();
  }

  merge() {
    this.peaks.push(tagged("creto merkle node v1", ...this.peaks.splice(-2)));
  }

  root() {
    while (this.peaks.length > 1) this.merge();
    const top = this.peaks[0] ?? new Uint8Array(32);
    return tagged("creto merkle root v1", u64(BigInt(this.leaves)), top);
  }
}

/** The receipt's chain and those that it continues, newest first. */
class Lineage {
  /**
   * @param {ReturnType<typeof readUnsignedGenesis>} genesis
   * @param {Reader} reader
   */
  constructor(genesis, reader) {
    const older = reader.list(() => readUnsignedGenesis(reader));
    this.chains = [genesis, ...older];
    if (older.some(({ chainId }, nth) => !equal(this.chains[nth]?.origin?.chainId, chainId))) {
      refuse("an older genesis in it was changed");
    }
  }

  /**
   * Refuses a chain that neither is the trusted one nor was restored from it.
   *
   * @param {Uint8Array} trusted
   */
  checkContinues(trusted) {
    const ids = this.chains.flatMap(({ chainId, origin }) => [chainId, origin?.chainId ?? chainId]);
    if (ids.some((chainId) => equal(chainId, trusted))) return;
    const [found, expected] = [ids[0] ?? trusted, trusted].map(bytesToHex);
    const why = `it is from chain ${found}, but the genesis is that of chain ${expected}`;
    refuse(why, "other-ledger");
  }

  /** @param {bigint} sequence */
  chainOf(sequence) {
    return this.chains.find(({ opening }) => opening < sequence);
  }

  /**
   * Whether no record before `first` can be in the period.
   *
   * @param {bigint} since
   * @param {ReturnType<typeof readHead>} first
   */
  coversStart(since, first) {
    const chain = this.chainOf(first.sequence);
    if (!chain) return false;
    // The records that a restored chain inherits are not later than its origin's time.
    const isAfterOrigin = chain.origin === undefined || chain.origin.timeMs < since;
    const isFirst = equal(first.previous, chain.chainId) && first.sequence === chain.opening + 1n;
    return first.timeMs < since || (isFirst && isAfterOrigin);
  }

  /**
   * The restores just before a record, oldest first.
   *
   * @param {number} fromMs
   * @param {Anchor} record
   */
  restores(fromMs, { sequence, timeMs: toMs }) {
    return this.chains.toReversed().flatMap(({ origin, opening }) => {
      if (!origin || opening + 1n !== sequence) return [];
      return { chainId: bytesToHex(origin.chainId), lastKept: Number(opening), fromMs, toMs };
    });
  }

  /**
   * The next record's previous chain hash. Where a chain was restored, that is its id.
   *
   * @param {bigint} sequence
   * @param {Uint8Array} chainHash
   */
  nextPrevious(sequence, chainHash) {
    let previous = chainHash;
    for (const { chainId, origin } of [...this.chains].reverse()) {
      if (origin?.checkpoint.sequence !== sequence) continue;
      if (!equal(origin.checkpoint.chainHash, previous)) return undefined;
      previous = chainId;
    }
    return previous;
  }
}

/** @param {Reader} reader */
function readScope(reader) {
  const [scope, bytes] = reader.withBytes(() => ({
    topic: readTopic(reader),
    since: reader.u64(),
    until: reader.option(() => reader.u64()),
  }));
  if (!equal(reader.hash(), tagged("creto extract v1", bytes))) {
    refuse("its topic or period was changed");
  }
  if (scope.until !== undefined && scope.until <= scope.since) refuse("its period is empty");
  return scope;
}

/** @param {Reader} reader */
function readHead(reader) {
  const [epoch, proposal] = [reader.u64(), readProposal(reader)];
  const [vertices, leaves] = [reader.hash(), reader.u32()];
  if (leaves > MAX_LEAVES) {
    refuse(`it is damaged: record ${proposal.sequence} has too many outcomes`);
  }
  return { ...proposal, epoch, vertices, leaves };
}

/** @param {Reader} reader */
function readOutcome(reader) {
  const [leaf, bytes] = reader.withBytes(() => readLeaf(reader));
  const tag = reader.tag(3);
  const content = tag === 1 && {
    key: reader.take(16),
    validUntil: reader.u64(),
    data: reader.take(reader.u32()),
  };
  const erasure = tag === 2 && readErasure(reader);
  return { leaf, hash: tagged("creto outcome v1", bytes), content, erasure };
}

/**
 * Reads the outcomes of a record, and returns the chain hash after it.
 *
 * @param {Frames} frames
 * @param {ReturnType<typeof readScope>} scope
 * @param {Uint8Array} chainId
 * @param {ReturnType<typeof readHead>} head
 * @param {(row: Extracted | Entry) => unknown} sink It gets an erased row as an entry.
 */
async function readRecord(frames, { topic, since, until }, chainId, head, sink) {
  const { sequence, timeMs } = head;
  const isInPeriod = since <= timeMs && (until === undefined || timeMs < until);
  const tree = new Tree();
  while (tree.leaves < head.leaves) {
    const frame = frames.buffered() ?? (await frames.bytes());
    const { leaf, hash, content, erasure } = decodeFrame(frame, readOutcome);
    tree.add(hash);
    if (leaf.outcome === "executed") frames.executed += 1;
    if (leaf.outcome !== "executed" || leaf.topic !== topic || !isInPeriod) {
      if (!content && !erasure) continue;
      refuse(`entry ${bytesToHex(leaf.payload)} is outside its topic or period`);
    }
    const id = bytesToHex(leaf.payload);
    if (erasure) {
      if (PROTECTED_TOPICS.includes(topic)) {
        refuse(`entry ${id} is missing, and its topic cannot be hidden`);
      }
      await sink(frames.erased.add({ sequence, index: leaf.index, timeMs, id }, erasure));
      continue;
    }
    if (!content) refuse(`entry ${id} is missing`);
    if (!equal(hashPayload(chainId, content, topic, content.data), leaf.payload)) {
      refuse(`entry ${id} was changed`);
    }
    await sink({ sequence, index: leaf.index, timeMs: Number(timeMs), id, data: content.data });
  }
  return chainHashOf(chainId, head.epoch, head, head.vertices, tree.root());
}

/**
 * Verifies an extract. `onPayload` gets the payloads in order, and `onEntry` the entries that
 * `cretoai verify --entries` writes. Both are awaited, before the file is known to be valid:
 * discard everything if the result rejects. Erased rows reject with `ErasedContent` unless
 * `allowErased` is set. Only `onEntry` gets them.
 *
 * @param {Source} extract
 * @param {Uint8Array | ArrayBuffer | string} genesis The file, or its ConfigMap's YAML or JSON.
 * @param {VerifyOptions & { onPayload?: (payload: Extracted) => unknown,
 *   onEntry?: (entry: Entry) => unknown, allowErased?: boolean }} [options]
 * @returns {Promise<Extract>} Rejects with `InvalidReceipt` for the first thing that is wrong.
 */
export async function verifyExtract(extract, genesis, options) {
  const walk = await walkExtract(extract, verifiedGenesis(genesis), { ...options, later: [] });
  checkErased(walk.extract.erasedPayloads, options?.allowErased);
  return walk.extract;
}

/**
 * A downloaded file with the version that its rows need. An order can arrive after the header.
 *
 * @param {Blob} file
 * @param {Extract} extract
 */
export function withVersion(file, { erasedPayloads }) {
  const start = Uint8Array.of(...EXTRACT_MAGIC, erasedPayloads ? ERASED_VERSION : VERSION);
  return new Blob([start, file.slice(start.length)], { type: file.type });
}

/**
 * The unverified topic and receipt of an extract, unless the file is something else.
 *
 * @param {Source} file
 */
export async function headOfExtract(file) {
  const frames = new Frames(file);
  try {
    if (!equal(await frames.take(EXTRACT_MAGIC.length), EXTRACT_MAGIC)) return undefined;
    await frames.version();
    const { topic } = await frames.value(readScope);
    return { topic, receipt: await frames.bytes(MAX_RECEIPT) };
  } finally {
    await frames.chunks.return();
  }
}

/**
 * Says so if the extract claims to continue the chain of the given genesis.
 *
 * @param {Frames} frames
 * @param {Uint8Array} found
 * @param {Uint8Array} given
 */
async function checkChain(frames, found, given) {
  if (equal(found, given)) return;
  const older = await frames.value((it) => it.list(() => readUnsignedGenesis(it)), MAX_RECEIPT);
  if (!older.some(({ chainId }) => equal(chainId, given))) return;
  refuse(
    `it is from chain ${bytesToHex(found)}, but the genesis is that of chain ` +
      `${bytesToHex(given)}, from which it claims to be restored; ask for the new genesis, ` +
      "and pass it as the genesis of a restored chain",
    "input",
  );
}

/**
 * Verifies an extract against a trusted genesis, and also returns what an audit needs.
 *
 * @param {Source} extract
 * @param {Chain} genesis
 * @param {Parameters<typeof verifyExtract>[2] & { onRecord?: (record: Anchor, hasExecuted: boolean,
 *   period: [number, number]) => unknown, later?: Chain[] }} options A chain of `later` may have
 *   signed the extract, if it continues the trusted one.
 * @returns {Promise<{ extract: Extract, chains: Chain[], first: Anchor, last: Anchor,
 *   areDatesChecked: boolean, undatedEpoch: number | undefined,
 *   previous: string, sha256: string }>} `previous` is the chain hash
 *   before the first record.
 */
export async function walkExtract(extract, genesis, options) {
  const frames = new Frames(extract);
  try {
    return await verifyFrames(frames, genesis, options);
  } finally {
    await frames.chunks.return();
  }
}

/**
 * @param {Frames} frames
 * @param {Chain} trusted
 * @param {Parameters<typeof walkExtract>[2]} options
 */
async function verifyFrames(frames, trusted, options) {
  const magic = await frames.take(EXTRACT_MAGIC.length);
  if (!equal(magic, EXTRACT_MAGIC)) refuse("it is not an extract");
  await frames.version();
  const scope = await frames.value(readScope);
  const { topic, since, until } = scope;
  const bytes = await frames.bytes(MAX_RECEIPT);
  const file = decodeReceipt(bytes);
  if ("key" in file) refuse("its receipt is a proof file");
  const signer = options.later?.find(({ chainId }) => equal(chainId, file.receipt.chainId));
  const genesis = signer ?? trusted;
  await checkChain(frames, file.receipt.chainId, genesis.chainId);
  const { receipt, known, areDatesChecked, undatedEpoch } = verifyAgainst(bytes, genesis, options);
  const closed = [...known.ends.values()].filter((end) => end.epoch < receipt.epoch);
  const ends = new Map(closed.map((end) => [end.sequence, end]));
  const { sequence: last, previous, record } = file.receipt;
  const signed = tagged("creto record v2", previous, u64(last), record);
  const lineage = await frames.value((reader) => new Lineage(genesis, reader), MAX_RECEIPT);
  lineage.checkContinues(trusted.chainId);

  let head = await frames.value(readHead);
  if (!lineage.coversStart(since, head)) {
    refuse("its records do not reach back to the start of its period");
  }
  let payloads = 0;
  const before = bytesToHex(head.previous);
  /** @type {[number, number]} */
  const period = [Number(since), Number(until ?? Infinity)];
  const [entries, onEntry] = [new Entries(), options?.onEntry];
  const sink = async (/** @type {Extracted | Entry} */ payload) => {
    payloads += 1;
    if ("kind" in payload) {
      await onEntry?.(payload);
      return;
    }
    await options?.onPayload?.(payload);
    if (onEntry) for (const entry of entries.add(payload)) await onEntry(entry);
  };
  const restores = [];
  let first, newest;
  for (let previousMs = since; ; ) {
    const [{ sequence, timeMs }, { executed }] = [head, frames];
    const broken = `record ${sequence} was changed, or the next one is missing`;
    const chain = lineage.chainOf(sequence) ?? refuse(broken);
    const chainHash = await readRecord(frames, scope, chain.chainId, head, sink);
    // Otherwise the keys of one epoch could rewrite all earlier ones.
    const closing = chain === genesis ? ends.get(sequence) : undefined;
    if (closing && !equal(closing.chainHash, chainHash)) conflict(Number(closing.epoch));
    newest = anchorOf(chain.chainId, head, chainHash);
    first ??= newest;
    options.onRecord?.(newest, frames.executed > executed, period);
    if (since <= timeMs && (until === undefined || previousMs < until)) {
      restores.push(...lineage.restores(Number(previousMs), newest));
    }
    if (sequence >= last) {
      if (!equal(chainHash, signed)) refuse(broken);
      break;
    }
    [previousMs, head] = [timeMs, await frames.value(readHead)];
    const isLinked = equal(lineage.nextPrevious(sequence, chainHash), head.previous);
    if (!isLinked || head.sequence !== sequence + 1n) refuse(broken);
    if (head.timeMs < timeMs) refuse(`time goes back after record ${sequence}`);
  }
  if (await frames.hasMore()) refuse("extra bytes follow its end");
  if (head.timeMs < (until ?? since)) refuse("its records do not reach the end of its period");
  for (const edge of [first, newest]) known.checkDate(edge);
  for (const entry of entries.release()) await onEntry?.(entry);

  const end = until === undefined ? `through sequence ${last}` : `until before ${date(until)}`;
  const statement =
    `all entries of topic ${quoted(topic)} from ${date(since)} ${end}, ` +
      `with their parts: ${payloads}, ` +
    `in records ${first.sequence} to ${last} of chain ${receipt.chainId}`;
  const untilMs = until === undefined ? undefined : Number(until);
  const lastTimeMs = Number(head.timeMs);
  const openEnd = openEndWarnings({ untilMs, lastSequence: last, lastTimeMs });
  const warnings = [...frames.erased.lines(), ...openEnd.map((warning) => `warning: ${warning}`)];
  for (const { chainId, lastKept, fromMs, toMs } of restores) {
    warnings.push(
      `warning: a restore kept chain ${chainId} through record ${lastKept}; entries from ` +
        `${date(BigInt(fromMs))} to ${date(BigInt(toMs))} may have been discarded`,
    );
  }
  const result = {
    topic,
    sinceMs: Number(since),
    untilMs,
    payloads,
    erasedPayloads: frames.erased.count,
    erased: frames.erased.listed,
    firstSequence: first.sequence,
    lastSequence: last,
    lastTimeMs,
    receipt,
    restores,
    report: [statement, ...warnings, ...receipt.report.split("\n").slice(1)].join("\n"),
  };
  Object.defineProperty(result, "toJSON", { value: toJSON });
  const sha256 = bytesToHex((await frames.digest).digest());
  const { chains } = lineage;
  const ending = { last: newest, previous: before, sha256 };
  return { extract: result, chains, first, areDatesChecked, undatedEpoch, ...ending };
}

/**
 * The warning about an extract's period, if that has no end.
 *
 * @param {Pick<Extract, "untilMs" | "lastSequence" | "lastTimeMs">} extract
 * @returns {string[]}
 */
export function openEndWarnings({ untilMs, lastSequence, lastTimeMs }) {
  if (untilMs !== undefined) return [];
  const time = date(BigInt(lastTimeMs));
  return [`open-ended; nothing is proved after sequence ${lastSequence}, recorded at ${time}`];
}
