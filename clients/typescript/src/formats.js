/**
 * The formats of receipts and proof files. Nothing here verifies a signature.
 *
 * @module
 */

import { utf8ToBytes } from "@noble/hashes/utils.js";
import { readCheckpoint, readCommit, readProposal } from "./certificates.js";
import { allocate, decodeText, encodeText, equal, refuse, tagged, u64 } from "./encoding.js";
import { readSteps } from "./epochs.js";

/** @import { Reader } from "./encoding.js" */
/** @typedef {ReturnType<typeof readReceipt>} RawReceipt */
/** @typedef {ReturnType<typeof readProof>} RawProof */

export const PROOF_MAGIC = utf8ToBytes("creto proof");
const MAX_TOPIC_BYTES = 64;
const MAX_SIBLINGS = 32;
const OUTCOMES = /** @type {const} */ (["executed", "duplicate", "expired", "early", "crowded"]);

/** @param {Reader} reader */
export function readReceipt(reader) {
  reader.version();
  const [chainId, steps, sequence] = [reader.hash(), readSteps(reader), reader.u64()];
  const [leaf, leafBytes] = reader.withBytes(() => readLeaf(reader));
  const [index, leaves, siblings] = [reader.u32(), reader.u32(), reader.list(() => reader.hash())];
  const [previous, record] = [reader.hash(), reader.take(3 * 32)];
  const following = reader.list(() => reader.take(3 * 32));
  const certificate = reader.tag(2) ? readCheckpoint(reader) : readCommit(reader);
  const path = { index, leaves, siblings };
  const epoch = steps.length || Number(certificate.epoch);
  // A short receipt leaves out the epochs before its own.
  const isShort = steps.length < epoch;
  return {
    chainId, steps, sequence, leaf, leafBytes, path, previous, record, following, certificate,
    epoch, isShort,
  };
}

/** @param {Reader} reader */
export function readProof(reader) {
  if (!equal(reader.take(PROOF_MAGIC.length), PROOF_MAGIC)) {
    refuse("it does not start as a proof file does");
  }
  reader.version();
  return {
    key: reader.take(16),
    validUntil: reader.u64(),
    proposal: reader.option(() => readProposal(reader)),
    receipt: readReceipt(reader),
  };
}

/**
 * The id of a payload.
 *
 * @param {Uint8Array} chainId
 * @param {{ key: Uint8Array, validUntil: bigint }} naming
 * @param {string | null | undefined} topic
 * @param {Uint8Array} data
 */
export function hashPayload(chainId, { key, validUntil }, topic, data) {
  const text = encodeText(topic ?? "");
  // Between the key and the data are the validity, an option of the topic, and the data's length.
  const middle = allocate(text.length ? 17 + text.length : 13);
  const setU32 = (/** @type {number} */ at, /** @type {number} */ number) => {
    for (let nth = 0; nth < 4; nth += 1) middle[at + nth] = number >>> (8 * nth);
  };
  setU32(0, Number(validUntil & 0xffffffffn));
  setU32(4, Number((validUntil >> 32n) & 0xffffffffn));
  if (text.length) {
    middle[8] = 1;
    setU32(9, text.length);
    middle.set(text, 13);
  }
  setU32(middle.length - 4, data.length);
  return tagged("creto payload v2", chainId, key, middle, data);
}

/**
 * The last valid topic. Most leaves repeat it.
 *
 * @type {{ bytes: Uint8Array, topic: string } | undefined}
 */
let lastTopic;

/** @param {Reader} reader */
export function readTopic(reader) {
  const bytes = reader.take(reader.u32());
  if (lastTopic && equal(bytes, lastTopic.bytes)) return lastTopic.topic;
  const [topic, size] = [decodeText(bytes), bytes.length];
  if (size === 0 || size > MAX_TOPIC_BYTES || /\p{Cc}/u.test(topic)) refuse("the topic is not one");
  lastTopic = { bytes: Uint8Array.from(bytes), topic };
  return topic;
}

/** @param {Reader} reader */
export function readLeaf(reader) {
  const index = reader.u32();
  const topic = reader.option(() => readTopic(reader));
  const payload = reader.hash();
  const outcome = OUTCOMES[reader.tag(OUTCOMES.length)] ?? refuse("the outcome is unknown");
  const executedAt = outcome === "duplicate" ? reader.u64() : undefined;
  return { index, topic, payload, outcome, executedAt };
}

/**
 * The root to which a path leads. A node without a neighbour moves up unchanged.
 *
 * @param {Uint8Array} leaf
 * @param {number} index
 * @param {number} leaves
 * @param {Uint8Array[]} siblings
 */
export function merkleRoot(leaf, index, leaves, siblings) {
  if (index >= leaves || siblings.length > MAX_SIBLINGS) refuse("the path does not fit its tree");
  let [node, at, width, used] = [leaf, index, leaves, 0];
  while (width > 1) {
    const isRight = at % 2 === 1;
    if (isRight || at + 1 < width) {
      const sibling = siblings[used] ?? refuse("the path is too short");
      used += 1;
      node = tagged("creto merkle node v1", ...(isRight ? [sibling, node] : [node, sibling]));
    }
    [at, width] = [Math.floor(at / 2), Math.ceil(width / 2)];
  }
  if (used !== siblings.length) refuse("the path is too long");
  return tagged("creto merkle root v1", u64(BigInt(leaves)), node);
}
