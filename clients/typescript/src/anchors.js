/**
 * The two text files of anchors. `docs/reference/anchors.md` specifies them.
 *
 * @module
 */

import { sha256 } from "@noble/hashes/sha2.js";
import { concatBytes, hexToBytes, utf8ToBytes } from "@noble/hashes/utils.js";
import { quoted, refuse, u64 } from "./encoding.js";
import { textOf } from "./policy.js";

/** @import { Policy } from "./policy.js" */
/** @import { Anchor } from "./record.js" */

/**
 * Consecutive anchors, and when each observer saw them.
 *
 * @typedef {object} Anchors
 * @property {Anchor[]} leaves
 * @property {{ count: number, seenMs: number }[][]} sightings For each observer: a number of
 *   leaves, and when it had seen exactly those.
 * @property {boolean} isFromStart Whether no leaf precedes the first one.
 * @property {Policy} [policy] A monitor's file has none.
 */

const ANCHOR = /^([0-9a-f]{64}) ([0-9]{1,15}) ([0-9]{1,15}) ([0-9a-f]{64})$/;
const START = /^([^ ]*) ([0-9]{1,15})((?: [0-9a-fA-F]{64})*)$/;

/** @param {string} text */
function parseAnchor(text) {
  const [, chainId, sequence, time, chainHash] = ANCHOR.exec(text.toLowerCase()) ?? [];
  if (!chainId || !sequence || !chainHash) return undefined;
  return { chainId, sequence: BigInt(sequence), chainHash, timeMs: Number(time) };
}

/** @param {Anchor} anchor */
function leafHash({ chainId, sequence, chainHash, timeMs }) {
  const fields = [hexToBytes(chainId), u64(sequence), hexToBytes(chainHash), u64(BigInt(timeMs))];
  return sha256(concatBytes(utf8ToBytes("\0creto anchor v1"), ...fields));
}

/**
 * The RFC 6962 root over complete subtrees.
 *
 * @param {Uint8Array[]} peaks
 */
function fold(peaks) {
  return peaks.reduceRight((right, left) => sha256(concatBytes(Uint8Array.of(1), left, right)));
}

/** @param {number} size */
const peaksOf = (size) => size.toString(2).replaceAll("0", "").length;

/** @param {number} line */
const damaged = (line) => refuse(`line ${line} is damaged, or an anchor before it was removed`);

/**
 * @param {string[]} lines
 * @param {boolean} mayBeTorn
 * @returns {Anchors}
 */
function monitored(lines, mayBeTorn) {
  const leaves = [];
  const seen = [];
  for (const [nth, line] of lines.entries()) {
    const [, index, time, rest = ""] = /^([0-9]{1,15}) ([0-9]{1,15}) (.*)$/.exec(line) ?? [];
    const anchor = parseAnchor(rest);
    if (anchor && Number(index) === nth) {
      seen.push({ count: leaves.push(anchor), seenMs: Number(time) });
    } else if (anchor || !mayBeTorn || nth + 1 < lines.length) {
      damaged(nth + 2);
    }
  }
  return { leaves, sightings: [seen], isFromStart: true };
}

/**
 * @param {string[]} lines
 * @param {Policy} policy
 * @returns {Anchors}
 */
function witnessed([start = "", ...lines], policy) {
  const [, origin = "", first, hashes = ""] = START.exec(start) ?? damaged(2);
  if (origin !== policy.log.name) {
    refuse(`its origin is ${quoted(origin)}, not the policy's ${quoted(policy.log.name)}`);
  }
  /** @type {Uint8Array[]} */
  const peaks = hashes.split(" ").slice(1).map(hexToBytes);
  let size = Number(first);
  if (peaksOf(size) !== peaks.length) damaged(2);
  const keys = [...policy.witnesses, policy.log];
  /** @type {Anchors} */
  const file = { leaves: [], sightings: keys.map(() => []), isFromStart: size === 0, policy };
  for (const [nth, line] of lines.entries()) {
    const anchor = parseAnchor(line);
    if (anchor) {
      file.leaves.push(anchor);
      size += 1;
      peaks.push(fold([...peaks.splice(peaksOf(size) - 1), leafHash(anchor)]));
      continue;
    }
    if (file.leaves.length === 0 || !line.startsWith("— ")) damaged(nth + 3);
    for (const [who, key] of keys.entries()) {
      const signature = key.signature(line);
      if (!signature) continue;
      const seenMs = key.verify({ origin, size, root: fold(peaks) }, signature) ?? damaged(nth + 3);
      file.sightings[who]?.push({ count: file.leaves.length, seenMs });
    }
  }
  if (file.sightings.pop()?.at(-1)?.count !== file.leaves.length) {
    refuse("the policy's log did not sign its last anchor");
  }
  return file;
}

/**
 * Reads either file, and verifies the signatures of a witnessed one.
 *
 * @param {Uint8Array | string} file
 * @param {Policy} [policy]
 */
export function decodeAnchors(file, policy) {
  const text = textOf(file);
  const [header, ...lines] = text.trimEnd().split("\n").map((line) => line.trimEnd());
  if (header === "creto anchors v1") return monitored(lines, !text.endsWith("\n"));
  if (header !== "creto witnessed anchors v1") refuse("it is not a file of anchors");
  return witnessed(lines, policy ?? refuse("witnessed anchors need a policy"));
}
