/**
 * The two text files of anchors. `docs/reference/anchors.md` specifies them.
 *
 * @module
 */

import { bytesToHex, concatBytes, hexToBytes, utf8ToBytes } from "@noble/hashes/utils.js";
import { hashes, quoted, refuse, u64 } from "./encoding.js";
import { chunks } from "./extract.js";
import { textOf } from "./policy.js";

/** @import { Source } from "./extract.js" */
/** @import { Policy } from "./policy.js" */
/** @import { Anchor } from "./record.js" */

/**
 * Consecutive anchors of one monitor or origin, and when each observer saw them.
 *
 * @typedef {object} Anchors
 * @property {Anchor[]} leaves
 * @property {{ count: number, seenMs: number }[][]} sightings For each observer: a number of
 *   leaves, and when it had seen exactly those.
 * @property {boolean} isFromStart Whether no leaf precedes the first one.
 * @property {Policy} [policy] A monitor's file has none.
 * @property {string} [untrusted] The first origin in the file that no policy names.
 * @property {string} sha256 The hash of the file.
 */
/** @typedef {(nth: number, line: string, isTorn: boolean) => void} LineReader */

const MAX_LINE = 16 << 10;
// Only headers and blank lines are shorter. Their limit ties the work to the size of a file.
const [SHORT_LINE, MAX_SHORT_LINES] = [64, 1000];
// 28 years at one a minute.
const MAX_LEAVES = 15_000_000;
const MAX_UTF16 = 256 << 20;
const SPACES = [0x20, 0x09, 0x0d, 0x0c];
const ANCHOR = /^([0-9a-f]{64}) ([0-9]{1,15}) ([0-9]{1,15}) ([0-9a-f]{64})$/;
const WITNESSED_HEADER = "creto witnessed anchors v1";
const START = /^([0-9]{1,15})((?: [0-9a-fA-F]{64})*)$/;

/** @param {string} text */
function parseAnchor(text) {
  const [, chainId, sequence, time, chainHash] = ANCHOR.exec(text.toLowerCase()) ?? [];
  if (!chainId || !sequence || !chainHash) return undefined;
  return { chainId, sequence: BigInt(sequence), chainHash, timeMs: Number(time) };
}

/** @param {Anchor} anchor */
function leafHash({ chainId, sequence, chainHash, timeMs }) {
  const fields = [hexToBytes(chainId), u64(sequence), hexToBytes(chainHash), u64(BigInt(timeMs))];
  return hashes.sha256(concatBytes(utf8ToBytes("\0creto anchor v1"), ...fields));
}

/**
 * The RFC 6962 root over complete subtrees.
 *
 * @param {Uint8Array[]} peaks
 */
function fold(peaks) {
  const node = Uint8Array.of(1);
  return peaks.reduceRight((right, left) => hashes.sha256(concatBytes(node, left, right)));
}

/** @param {number} size */
const peaksOf = (size) => size.toString(2).replaceAll("0", "").length;

/** @param {number} line */
const damaged = (line, isTorn = false) =>
  refuse(
    isTorn
      ? "it is cut short; copy or download it again"
      : `line ${line} is damaged, or an anchor before it was removed`,
  );

/**
 * @param {Anchors} file
 * @param {Anchor} anchor
 */
function add({ leaves }, anchor) {
  if (leaves.length >= MAX_LEAVES) refuse(`it has more than ${MAX_LEAVES} anchors`);
  const last = leaves.at(-1);
  // A quiet chain repeats its head, so equal leaves share one object.
  const isRepeated =
    last?.chainHash === anchor.chainHash &&
    last.chainId === anchor.chainId &&
    last.sequence === anchor.sequence &&
    last.timeMs === anchor.timeMs;
  return leaves.push(isRepeated ? last : anchor);
}

/**
 * @param {Anchors} file
 * @returns {LineReader}
 */
function monitored(file) {
  return (nth, line, isTorn) => {
    const [, index, time, rest = ""] = /^([0-9]{1,15}) ([0-9]{1,15}) (.*)$/.exec(line) ?? [];
    const anchor = parseAnchor(rest);
    if (anchor && Number(index) === file.leaves.length) {
      file.sightings[0]?.push({ count: add(file, anchor), seenMs: Number(time) });
    } else if (anchor || !isTorn) {
      damaged(nth);
    }
  };
}

/**
 * @param {Anchors} file Its last sightings become those of the log's own key.
 * @param {number} startLine
 * @param {string} start The range's second line without the origin.
 * @param {Policy} policy
 * @returns {LineReader}
 */
function witnessed(file, startLine, start, policy) {
  const [, first, roots = ""] = START.exec(start) ?? damaged(startLine);
  const origin = policy.log.name;
  /** @type {Uint8Array[]} */
  const peaks = roots.split(" ").slice(1).map(hexToBytes);
  let size = Number(first);
  if (peaksOf(size) !== peaks.length) damaged(startLine);
  const keys = [...policy.witnesses, policy.log];
  [file.sightings, file.isFromStart] = [keys.map(() => []), size === 0];
  return (nth, line, isTorn) => {
    if (!line.startsWith("— ")) {
      const anchor = parseAnchor(line) ?? damaged(nth, isTorn);
      add(file, anchor);
      size += 1;
      peaks.push(fold([...peaks.splice(peaksOf(size) - 1), leafHash(anchor)]));
      return;
    }
    if (file.leaves.length === 0) damaged(nth, isTorn);
    for (const [who, key] of keys.entries()) {
      const signature = key.signature(line);
      if (!signature) continue;
      const checkpoint = { origin, size, root: fold(peaks) };
      const seenMs = key.verify(checkpoint, signature) ?? damaged(nth, isTorn);
      if ((file.sightings[who]?.push({ count: file.leaves.length, seenMs }) ?? 0) > MAX_LEAVES) {
        refuse(`it has more than ${MAX_LEAVES} signatures of one key`);
      }
    }
  };
}

/**
 * Passes each line to `read`, and returns the file's SHA-256. Blank lines may only end the file.
 *
 * @param {Source} source
 * @param {LineReader} read
 * @param {(bytes: number) => unknown} [onRead]
 */
async function readLines(source, read, onRead) {
  const digest = await hashes.createSha256();
  const decoder = new TextDecoder("utf-8", { ignoreBOM: true });
  let [nth, blank, size, short] = [0, 0, 0, 0];
  /** @type {Uint8Array} */
  let rest = new Uint8Array(0);
  /** @type {Uint8Array[] | undefined} */
  let utf16;
  /** @type {(bytes: Uint8Array, isTorn: boolean) => void} */
  const take = (bytes, isTorn) => {
    let end = bytes.length;
    while (SPACES.includes(bytes[end - 1] ?? 0)) end -= 1;
    nth += 1;
    short += Number(end < SHORT_LINE);
    if (short > MAX_SHORT_LINES) refuse(`it has more than ${MAX_SHORT_LINES} blank or short lines`);
    if (nth > 1 && (bytes.length + 1 >= MAX_LINE || (end && blank))) damaged(blank || nth);
    // Each line is decoded by itself, or its substrings would keep the whole chunk alive.
    if (nth === 1) read(nth, textOf(bytes.subarray(0, end)), isTorn);
    else if (end) read(nth, decoder.decode(bytes.subarray(0, end)), isTorn);
    else blank ||= nth;
  };
  const split = (/** @type {Uint8Array} */ chunk) => {
    rest = rest.length > 0 ? concatBytes(rest, chunk) : chunk;
    for (let end = rest.indexOf(10); end >= 0; end = rest.indexOf(10)) {
      take(rest.subarray(0, end), false);
      rest = rest.subarray(end + 1);
    }
    if (rest.length >= MAX_LINE) take(rest, false);
  };
  for await (const chunk of chunks(source)) {
    if (size === 0 && (chunk[0] ?? 0) >= 0xfe) utf16 = [];
    size += chunk.length;
    digest.update(chunk);
    onRead?.(chunk.length);
    if (!utf16) split(chunk);
    else if (size <= MAX_UTF16) utf16.push(chunk);
    else refuse("it is too large for UTF-16; save it as UTF-8");
  }
  if (utf16) split(utf8ToBytes(textOf(concatBytes(...utf16))));
  if (rest.length > 0 || nth === 0) take(rest, true);
  return bytesToHex(digest.digest());
}

/** @returns {Anchors} */
const empty = () => ({ leaves: [], sightings: [[]], isFromStart: true, sha256: "" });

/** The ranges of a witnessed file. Those of other origins than the policies' are skipped. */
class Ranges {
  /** @type {Anchors[]} */
  #ranges = [];
  /** @type {string | undefined} */
  #untrusted;
  /**
   * Reads the current range, once its origin is known.
   *
   * @type {LineReader | undefined}
   */
  #body;
  #header = 1;
  #policies;

  /** @param {Policy[]} policies */
  constructor(policies) {
    this.#policies = policies[0] ? policies : refuse("witnessed anchors need a policy");
  }

  /** @type {LineReader} */
  read = (nth, line, isTorn) => {
    if (!this.#body) this.#body = this.#begin(nth, line);
    else if (line === WITNESSED_HEADER) [this.#body, this.#header] = [undefined, nth];
    else this.#body(nth, line, isTorn);
  };

  /**
   * @param {number} nth
   * @param {string} line
   * @returns {LineReader}
   */
  #begin(nth, line) {
    const [, origin, start = ""] = /^([^ ]*) (.*)$/s.exec(line) ?? damaged(nth);
    if (this.#ranges.some((range) => range.policy?.log.name === origin)) damaged(nth);
    const policy = this.#policies.find(({ log }) => log.name === origin);
    if (!policy) {
      this.#untrusted ??= origin;
      return () => {};
    }
    const range = { ...empty(), policy };
    this.#ranges.push(range);
    return witnessed(range, nth, start, policy);
  }

  finish() {
    if (!this.#body) damaged(this.#header + 1);
    const [found, wanted] = [this.#untrusted ?? "", this.#policies[0]?.log.name ?? ""];
    const [first] = this.#ranges;
    if (!first) refuse(`its origin is ${quoted(found)}, not the policy's ${quoted(wanted)}`);
    first.untrusted = this.#untrusted;
    for (const { sightings, leaves, policy } of this.#ranges) {
      // The key of a replaced origin may be lost. Only cosignatures vouch for anything.
      if (sightings.pop()?.at(-1)?.count !== leaves.length && policy?.window.toMs === Infinity) {
        refuse("the policy's log did not sign its last anchor; it may be cut short");
      }
    }
    return this.#ranges;
  }
}

/**
 * Reads a monitor's file, or the range of each policy's origin that a witnessed file has, line by
 * line. It verifies the signatures.
 *
 * @param {Source | string} source
 * @param {Policy[]} policies
 * @param {(bytes: number) => unknown} [onRead]
 * @returns {Promise<Anchors[]>}
 */
export async function readRanges(source, policies, onRead) {
  const own = empty();
  let finish = () => [own];
  /** @type {LineReader} */
  let read = (_, header) => {
    if (header === "creto anchors v1") {
      read = monitored(own);
      return;
    }
    if (header !== WITNESSED_HEADER) refuse("it is not a file of anchors");
    const ranges = new Ranges(policies);
    [read, finish] = [ranges.read, () => ranges.finish()];
  };
  const bytes = typeof source === "string" ? utf8ToBytes(source) : source;
  const digest = await readLines(bytes, (...line) => read(...line), onRead);
  return finish().map((range) => ({ ...range, sha256: digest }));
}
