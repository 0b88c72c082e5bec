/**
 * Verifies receipts: proofs of a payload's outcome for anybody who has the chain's genesis.
 *
 * The rule: only the genesis is believed. It leads to the validators of each epoch. A quorum of
 * them signed a chain hash, which covers the record, and the record covers the outcome. Verifying
 * needs no server, no clock and no network. `docs/reference/receipts.md` specifies the bytes.
 *
 * @module
 */

import { blake3 } from "@noble/hashes/blake3.js";
import { bytesToHex, concatBytes, hexToBytes, utf8ToBytes } from "@noble/hashes/utils.js";
import { ml_dsa87 } from "@noble/post-quantum/ml-dsa.js";

const VERSION = 1;
const KEY_BYTES = 2592;
const SIGNATURE_BYTES = 4627;
const MAX_TOPIC_BYTES = 64;
const MAX_SIBLINGS = 32;
// The records of two checkpoint intervals.
const MAX_FOLLOWING = 2048;
const COMMIT = 2;
const OUTCOMES = /** @type {const} */ (["executed", "duplicate", "expired", "early", "crowded"]);

/** The receipt proves nothing. The message says why. */
export class InvalidReceipt extends Error {
  name = "InvalidReceipt";
}

/**
 * The statement of a verified receipt.
 *
 * @typedef {object} Receipt
 * @property {string} chainId The id of the chain, 64 hexadecimal digits.
 * @property {bigint} sequence The sequence that ordered the payload.
 * @property {number} index The payload's position in that sequence, from 0.
 * @property {string} payload The payload's id, 64 hexadecimal digits.
 * @property {string | undefined} topic The payload's topic.
 * @property {typeof OUTCOMES[number]} outcome The payload's outcome.
 * @property {bigint | undefined} executedAt For a duplicate, the earlier sequence that executed it.
 * @property {boolean} isFinal Whether no later decision can change the outcome.
 * @property {string} text The statement in one sentence.
 */

/**
 * The validators of one epoch.
 *
 * @typedef {object} Validators
 * @property {bigint} epoch
 * @property {Map<number, Uint8Array>} keys
 * @property {boolean} toleratesLies
 * @property {Uint8Array} hash
 */

/** @typedef {{ voter: number, signature: Uint8Array }[]} Signatures */

/**
 * @param {string} why
 * @returns {never}
 */
function refuse(why) {
  throw new InvalidReceipt(why);
}

/** Reads canonical borsh. Every read is checked against the end of the bytes. */
class Reader {
  /** @param {Uint8Array} data */
  constructor(data) {
    this.data = data;
    this.view = new DataView(data.buffer, data.byteOffset, data.byteLength);
    this.at = 0;
  }

  /** @param {number} count */
  skip(count) {
    const start = this.at;
    if (start + count > this.data.length) refuse("the bytes are cut short");
    this.at += count;
    return start;
  }

  /** @param {number} count */
  take(count) {
    const start = this.skip(count);
    return this.data.subarray(start, start + count);
  }

  u8() {
    return this.view.getUint8(this.skip(1));
  }

  u32() {
    return this.view.getUint32(this.skip(4), true);
  }

  u64() {
    return this.view.getBigUint64(this.skip(8), true);
  }

  /** @param {number} count */
  tag(count) {
    const tag = this.u8();
    return tag < count ? tag : refuse(`the tag ${tag} has no meaning`);
  }

  hash() {
    return this.take(32);
  }

  text() {
    const bytes = this.take(this.u32());
    try {
      return new TextDecoder("utf-8", { fatal: true, ignoreBOM: true }).decode(bytes);
    } catch {
      return refuse("a text is not UTF-8");
    }
  }

  /**
   * @template T
   * @param {() => T} read
   * @returns {T | undefined}
   */
  option(read) {
    return this.tag(2) ? read() : undefined;
  }

  /**
   * @template T
   * @param {() => T} read
   */
  list(read) {
    const count = this.u32();
    /** @type {T[]} */
    const items = [];
    while (items.length < count) items.push(read());
    return items;
  }

  /**
   * Reads a value, and returns its bytes with it, because hashes cover those.
   *
   * @template T
   * @param {() => T} read
   * @returns {[T, Uint8Array]}
   */
  withBytes(read) {
    const start = this.at;
    const value = read();
    return [value, this.data.subarray(start, this.at)];
  }

  end() {
    if (this.at !== this.data.length) refuse("there are bytes after the end");
  }
}

/**
 * The BLAKE3 hash of the parts, within the domain of a tag.
 *
 * @param {string} tag
 * @param {...Uint8Array} parts
 */
function tagged(tag, ...parts) {
  return blake3(concatBytes(...parts), { context: utf8ToBytes(tag) });
}

/** @param {bigint} number */
function u64(number) {
  const bytes = new Uint8Array(8);
  new DataView(bytes.buffer).setBigUint64(0, number, true);
  return bytes;
}

/** @param {number} number */
function u32(number) {
  return u64(BigInt(number)).subarray(0, 4);
}

/**
 * @param {Uint8Array | undefined} a
 * @param {Uint8Array | undefined} b
 */
function equal(a, b) {
  return a?.length === b?.length && (a?.every((byte, at) => byte === b?.[at]) ?? true);
}

/** @param {Reader} reader */
function readAdmins(reader) {
  reader.u8();
  reader.list(() => reader.skip(KEY_BYTES));
}

/**
 * @param {Reader} reader
 * @returns {Validators}
 */
function readValidators(reader) {
  const [fields, bytes] = reader.withBytes(() => {
    const epoch = reader.u64();
    const members = reader.list(() => {
      const node = reader.u32();
      reader.text();
      const key = reader.take(KEY_BYTES);
      reader.u64();
      return /** @type {const} */ ([node, key]);
    });
    reader.u32();
    readAdmins(reader);
    const toleratesLies = reader.tag(2) === 0;
    reader.skip(5 * 8 + 4 + 4);
    return { epoch, keys: new Map(members), toleratesLies };
  });
  return { ...fields, hash: tagged("creto validators v1", bytes) };
}

/**
 * The chain id of a genesis file, and the validators of epoch 0.
 *
 * The signatures of its admins are not verified: whoever hands in the genesis is trusted, and the
 * chain id covers all of it.
 *
 * @param {Uint8Array} data
 * @returns {{ chainId: Uint8Array, validators: Validators }}
 */
function readGenesis(data) {
  const reader = new Reader(data);
  const [fields, bytes] = reader.withBytes(() => {
    const version = reader.u8();
    if (version !== VERSION) {
      refuse(`the genesis has version ${version}, and this program reads version ${VERSION}`);
    }
    reader.text();
    readAdmins(reader);
    const keys = reader.list(() => {
      reader.text();
      const key = reader.take(KEY_BYTES);
      reader.skip(SIGNATURE_BYTES);
      return key;
    });
    const toleratesLies = reader.tag(2) === 0;
    reader.skip(5 * 8 + 4 + 8);
    reader.option(() => {
      reader.hash();
      readCheckpoint(reader);
      reader.u64();
    });
    return { keys: new Map(keys.entries()), toleratesLies };
  });
  reader.list(() => reader.skip(1 + SIGNATURE_BYTES));
  reader.end();
  const chainId = tagged("creto genesis v1", bytes);
  return { chainId, validators: { epoch: 0n, ...fields, hash: new Uint8Array() } };
}

/**
 * @param {Reader} reader
 * @returns {Signatures}
 */
function readSignatures(reader) {
  return reader.list(() => ({ voter: reader.u32(), signature: reader.take(SIGNATURE_BYTES) }));
}

/**
 * Verifies the signatures of a quorum of distinct members over the content `signed`.
 *
 * @param {Signatures} votes
 * @param {Validators} validators
 * @param {Uint8Array} chainId
 * @param {string} tag
 * @param {(voter: number) => Uint8Array} signed
 */
function verifyQuorum(votes, { epoch, keys, toleratesLies }, chainId, tag, signed) {
  const count = keys.size;
  const quorum = toleratesLies
    ? count - Math.floor((count - 1) / 3)
    : Math.floor(count / 2) + 1;
  let previous = -1;
  for (const { voter } of votes) {
    if (voter <= previous || !keys.has(voter)) previous = Infinity;
    else previous = voter;
  }
  if (previous === Infinity || votes.length < quorum) {
    refuse("the certificate is not signed by a quorum of distinct members");
  }
  for (const { voter, signature } of votes) {
    const content = tagged(tag, chainId, u64(epoch), signed(voter));
    const message = concatBytes(utf8ToBytes("creto signature v1"), content);
    const key = keys.get(voter) ?? refuse(`voter ${voter} is no member`);
    if (!isSigned(signature, message, key)) {
      refuse(`the signature of voter ${voter} does not verify`);
    }
  }
}

/**
 * @param {Uint8Array} signature
 * @param {Uint8Array} message
 * @param {Uint8Array} key
 */
function isSigned(signature, message, key) {
  try {
    return ml_dsa87.verify(signature, message, key);
  } catch {
    return false;
  }
}

/**
 * A quorum's signatures over the state after a sequence.
 *
 * @param {Reader} reader
 */
function readCheckpoint(reader) {
  const [state, bytes] = reader.withBytes(() => {
    const [epoch, sequence, chainHash] = [reader.u64(), reader.u64(), reader.hash()];
    reader.list(() => reader.skip(8 + 32));
    reader.hash();
    return { epoch, sequence, chainHash, successor: reader.option(() => reader.hash()) };
  });
  const signatures = readSignatures(reader);
  return {
    ...state,
    /**
     * @param {Validators} validators
     * @param {Uint8Array} chainId
     */
    verify(validators, chainId) {
      if (state.epoch !== validators.epoch) refuse("the certificate is of another epoch");
      verifyQuorum(signatures, validators, chainId, "creto checkpoint v1", () => bytes);
    },
    /**
     * @param {bigint} last
     * @param {Uint8Array} chainHash
     */
    covers: (last, chainHash) => state.sequence === last && equal(state.chainHash, chainHash),
  };
}

/**
 * The decision of the next proposal, which names the chain hash before it.
 *
 * @param {Reader} reader
 */
function readCommit(reader) {
  const [next, proposal] = reader.withBytes(() => {
    const [sequence, previous] = [reader.u64(), reader.hash()];
    reader.skip(8 + 8);
    reader.list(() => reader.skip(8 + 32));
    return { sequence, previous };
  });
  // A vote covers these fields, and then its voter.
  const [certificate, ballot] = reader.withBytes(() => {
    const [epoch, phase] = [reader.u64(), reader.tag(3)];
    reader.u64();
    return { epoch, phase, sequence: reader.u64(), digest: reader.hash() };
  });
  const votes = readSignatures(reader);
  return {
    /**
     * @param {Validators} validators
     * @param {Uint8Array} chainId
     */
    verify(validators, chainId) {
      if (certificate.epoch !== validators.epoch) refuse("the certificate is of another epoch");
      const signed = (/** @type {number} */ voter) => concatBytes(ballot, u32(voter));
      verifyQuorum(votes, validators, chainId, "creto vote v1", signed);
    },
    /**
     * @param {bigint} last
     * @param {Uint8Array} chainHash
     * @param {Validators} validators
     * @param {Uint8Array} chainId
     */
    covers(last, chainHash, validators, chainId) {
      const digest = tagged("creto proposal v1", chainId, u64(validators.epoch), proposal);
      return (
        certificate.phase === COMMIT &&
        next.sequence === last + 1n &&
        certificate.sequence === next.sequence &&
        equal(next.previous, chainHash) &&
        equal(certificate.digest, digest)
      );
    },
  };
}

/** @param {Reader} reader */
function readLeaf(reader) {
  const index = reader.u32();
  const topic = reader.option(() => reader.text());
  const size = topic === undefined ? 1 : utf8ToBytes(topic).length;
  if (size === 0 || size > MAX_TOPIC_BYTES || /\p{Cc}/u.test(topic ?? "")) {
    refuse("the topic is not one");
  }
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
function merkleRoot(leaf, index, leaves, siblings) {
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

/**
 * A topic in quotes. Whoever chose it cannot make it look like more of the sentence.
 *
 * @param {string} topic
 */
export function quoted(topic) {
  const escaped = topic.replace(/["\\]/g, "\\$&");
  const hidden = /(?! )[\p{C}\p{Z}]/gu;
  return `"${escaped.replace(hidden, (char) => `\\u{${char.codePointAt(0)?.toString(16)}}`)}"`;
}

/**
 * @param {Omit<Receipt, "text">} receipt
 */
function describe(receipt) {
  const what = {
    executed: "executed",
    duplicate: `had executed at sequence ${receipt.executedAt} and was ordered once more`,
    expired: "was ordered too late and expired: final",
    early: "was ordered too early: not final",
    crowded: "found no room: not final",
  }[receipt.outcome];
  const topic = receipt.topic === undefined ? "" : ` of topic ${quoted(receipt.topic)}`;
  return (
    `payload ${receipt.payload}${topic} ${what}, at sequence ${receipt.sequence}, ` +
    `position ${receipt.index}, of chain ${receipt.chainId}`
  );
}

/**
 * The id of a payload, from its bytes. With it a client notices a server that returns other bytes
 * than those that a receipt is about.
 *
 * @param {string} chainId The id of the chain, 64 hexadecimal digits.
 * @param {import("./api.js").components["schemas"]["PayloadStatus"]} payload As the API returns it.
 * @returns {string}
 */
export function payloadId(chainId, { idempotencyKey, validUntil, topic, data }) {
  const bytes = Uint8Array.from(atob(data ?? ""), (char) => char.charCodeAt(0));
  const text = utf8ToBytes(topic ?? "");
  const filed = text.length ? [Uint8Array.of(1), u32(text.length), text] : [Uint8Array.of(0)];
  const key = hexToBytes(idempotencyKey ?? "");
  const parts = [hexToBytes(chainId), key, u64(BigInt(validUntil ?? 0)), ...filed];
  return bytesToHex(tagged("creto payload v2", ...parts, u32(bytes.length), bytes));
}

/**
 * Verifies a receipt against the genesis file of its chain, and returns its statement.
 *
 * @param {Uint8Array} receipt
 * @param {Uint8Array} genesis
 * @returns {Receipt}
 * @throws {InvalidReceipt} The first thing that is wrong.
 */
export function verify(receipt, genesis) {
  const expected = readGenesis(genesis);
  let { validators } = expected;
  const reader = new Reader(receipt);
  const version = reader.u8();
  if (version !== VERSION) {
    refuse(`the receipt has version ${version}, and this program reads version ${VERSION}`);
  }
  const chainId = reader.hash();
  if (!equal(chainId, expected.chainId)) {
    refuse(`the receipt is of chain ${bytesToHex(chainId)}, and the genesis of another one`);
  }
  const epochs = reader.list(() => ({
    checkpoint: readCheckpoint(reader),
    successors: readValidators(reader),
  }));
  const sequence = reader.u64();
  const [leaf, leafBytes] = reader.withBytes(() => readLeaf(reader));
  const [index, leaves, siblings] = [reader.u32(), reader.u32(), reader.list(() => reader.hash())];
  let chainHash = reader.hash();
  const record = reader.take(3 * 32);
  const following = reader.list(() => reader.take(3 * 32));
  const proof = reader.tag(2) ? readCheckpoint(reader) : readCommit(reader);
  reader.end();

  const root = merkleRoot(tagged("creto outcome v1", leafBytes), index, leaves, siblings);
  const isInRecord = index === leaf.index && equal(root, record.subarray(64));
  if (!isInRecord || following.length > MAX_FOLLOWING) {
    refuse("the record does not contain this outcome");
  }
  const last = sequence + BigInt(following.length);
  if (last >= 1n << 64n) refuse("the sequence is too high");
  [record, ...following].forEach((link, nth) => {
    chainHash = tagged("creto record v2", chainHash, u64(sequence + BigInt(nth)), link);
  });

  for (const { checkpoint, successors } of epochs) {
    const isNext = successors.epoch === validators.epoch + 1n;
    if (!isNext || !equal(checkpoint.successor, successors.hash)) {
      refuse(`the end of epoch ${validators.epoch} names other validators for the next one`);
    }
    checkpoint.verify(validators, chainId);
    validators = successors;
  }
  if (!proof.covers(last, chainHash, validators, chainId)) {
    refuse("the certificate covers other records");
  }
  proof.verify(validators, chainId);
  const statement = {
    chainId: bytesToHex(chainId),
    sequence,
    index: leaf.index,
    payload: bytesToHex(leaf.payload),
    topic: leaf.topic,
    outcome: leaf.outcome,
    executedAt: leaf.executedAt,
    isFinal: leaf.outcome !== "early" && leaf.outcome !== "crowded",
  };
  return { ...statement, text: describe(statement) };
}
