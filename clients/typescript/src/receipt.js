/**
 * Verifies receipts and proof files offline.
 *
 * The genesis leads to the validators of each epoch. A quorum of them signed a chain hash, which
 * covers the record, and the record covers the outcome. The keys of a closed epoch can still sign,
 * so a pin or newer epochs narrow what they can claim. `docs/reference/receipts.md` specifies the
 * bytes.
 *
 * @module
 */

import { bytesToHex, hexToBytes, utf8ToBytes } from "@noble/hashes/utils.js";
import { proposalDigest } from "./certificates.js";
import {
  InvalidReceipt, Reader, asBytes, equal, quoted, readOwn, refuse, tagged, u64,
} from "./encoding.js";
import { EpochChain, parsePin, readSteps } from "./epochs.js";
import { decodeGenesis, decodeReceipt, decodeSteps, decodes } from "./files.js";
import { PROOF_MAGIC, hashPayload, merkleRoot, readReceipt } from "./formats.js";
import { verifyGenesis } from "./genesis.js";

export { InvalidReceipt, quoted };

/** @import { RawProof, RawReceipt } from "./formats.js" */
/** @import { Chain, Genesis } from "./genesis.js" */

const TIMED_MAGIC = utf8ToBytes("creto epochs\x01");
// The records of two checkpoint intervals.
const MAX_FOLLOWING = 2048;
// The start of the year 9999. Later times are not printed as dates.
const LAST_DATE_MS = 253_370_764_800_000n;

/**
 * The statement of a verified receipt. `JSON.stringify` writes its sequences as numbers.
 *
 * @typedef {object} Receipt
 * @property {string} chainId The id of the chain, 64 hexadecimal digits.
 * @property {bigint} sequence The sequence that ordered the payload.
 * @property {number} index The payload's position in that sequence, from 0.
 * @property {string} payload The payload's id, 64 hexadecimal digits.
 * @property {string | undefined} topic The payload's topic.
 * @property {"executed" | "duplicate" | "expired" | "early" | "crowded"} outcome Its outcome.
 * @property {bigint | undefined} executedAt For a duplicate, the earlier sequence that executed it.
 * @property {boolean} isFinal Whether the payload executed. Other outcomes are those of one copy.
 * @property {string} text The statement in one sentence.
 * @property {number} epoch The epoch whose validators signed.
 * @property {string} pin That epoch and the hash of its validators, as `EPOCH:HASH`.
 * @property {number} signers The number of validators that signed.
 * @property {number} validators The number of validators in the epoch.
 * @property {boolean} isEpochClosed Whether the epoch is known to have ended, so that only retired
 *   keys vouch for the record.
 * @property {number | undefined} timeMs The record's Unix time, if a proof file has it.
 * @property {"bytes" | "digest" | undefined} dataMatch After `verifyProof`: whether the payload is
 *   the data or its digest.
 * @property {string} report All lines that `cretoai verify` prints.
 */

/**
 * What to check a receipt against, besides the genesis. With `pin`, as `EPOCH:HASH`, other
 * validators in that epoch are refused. `epochs` is a trust file from `fetchEpochs`, or a newer
 * long receipt. A short receipt needs it, and with it a record past the end of its epoch is
 * refused. It is verified once for many calls.
 *
 * @typedef {{ pin?: string, epochs?: Uint8Array }} VerifyOptions
 */

/**
 * @param {Omit<Receipt, "text" | "report">} receipt
 */
function describe(receipt) {
  const what = {
    executed: "executed",
    duplicate: `had executed at sequence ${receipt.executedAt} and was ordered once more`,
    expired: "was ordered too late and expired: not final",
    early: "was ordered too early: not final",
    crowded: "found no room: not final",
  }[receipt.outcome];
  const topic = receipt.topic === undefined ? "" : ` of topic ${quoted(receipt.topic)}`;
  const late = "; this copy came too late, and an earlier one may have executed";
  return (
    `payload ${receipt.payload}${topic} ${what}, at sequence ${receipt.sequence}, ` +
    `position ${receipt.index}, of chain ${receipt.chainId}` +
    (receipt.outcome === "expired" ? late : "")
  );
}

/**
 * A time in RFC 3339.
 *
 * @param {bigint} timeMs
 */
export function date(timeMs) {
  return timeMs < LAST_DATE_MS ? new Date(Number(timeMs)).toISOString() : `${timeMs} ms after 1970`;
}

/**
 * The line about a proof file's time.
 *
 * @param {bigint | undefined} timeMs
 */
function describeTime(timeMs) {
  if (timeMs === undefined) return "the proof file does not include the record's time";
  return (
    `recorded at ${date(timeMs)} in chain time, which is at most 1 s ahead of and 10 s behind a ` +
    "correct validator's clock"
  );
}

/**
 * A statement's fields, with each bigint as a number, or as a string if no number holds it.
 *
 * @this {object}
 */
export function toJSON() {
  const plain = (/** @type {unknown} */ value) => {
    if (typeof value !== "bigint") return value;
    return value <= Number.MAX_SAFE_INTEGER ? Number(value) : `${value}`;
  };
  return Object.fromEntries(Object.entries(this).map(([name, value]) => [name, plain(value)]));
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
  const bytes = Uint8Array.fromBase64(data ?? "");
  const naming = { key: hexToBytes(idempotencyKey ?? ""), validUntil: BigInt(validUntil ?? 0) };
  return bytesToHex(hashPayload(hexToBytes(chainId), naming, topic, bytes));
}

/**
 * The genesis that was verified last. Most programs use one, and it has several signatures.
 *
 * @type {{ file: Uint8Array, genesis: Genesis } | undefined}
 */
let cached;

/** @param {Uint8Array | ArrayBuffer | string} source */
export function verifiedGenesis(source) {
  const data = typeof source === "string" ? utf8ToBytes(source) : asBytes(source, "genesis");
  if (!cached || !equal(cached.file, data)) {
    const file = data.slice();
    const genesis = readOwn(() => decodeGenesis(file));
    readOwn(() => verifyGenesis(genesis));
    cached = { file, genesis };
  }
  return cached.genesis;
}

/**
 * The sequence of each record in a receipt, and the chain hash after it.
 *
 * @param {RawReceipt} receipt
 */
export function chainHashes({ sequence: first, previous, record, following }) {
  if (first + BigInt(following.length) >= 1n << 64n) refuse("the sequence is too high");
  let chainHash = previous;
  return [record, ...following].map((link, nth) => {
    const sequence = first + BigInt(nth);
    chainHash = tagged("creto record v2", chainHash, u64(sequence), link);
    return { sequence, chainHash };
  });
}

/**
 * The trust file, if it has the validators that a short receipt leaves out.
 *
 * @param {number} epoch
 * @param {EpochChain} [trust]
 */
function trustedEpochs(epoch, trust) {
  if (trust?.validators.has(epoch)) return trust;
  return refuse(
    trust && epoch < trust.oldest
      ? `it is a short receipt of epoch ${epoch}, but the trust file starts at a later pin; add ` +
          "a complete one from `cretoai epochs` or `fetchEpochs`"
      : `it is a short receipt, and needs the validators of epoch ${epoch}, of which a pin has ` +
          "only the hash; add a current trust file from `cretoai epochs` or `fetchEpochs`. With " +
          "`--from-pin` or `fromPin` that file starts at the pin",
    "input",
  );
}

/**
 * Verifies a file, and returns its epochs. Those of a short one are `trust`.
 *
 * @param {{ receipt: RawReceipt, proposal?: RawProof["proposal"], key?: Uint8Array }} file
 * @param {Chain} genesis
 * @param {EpochChain} [trust]
 */
function verifySignatures({ receipt, proposal, key }, genesis, trust) {
  const { chainId, leaf, path, record, certificate, epoch, isShort } = receipt;
  if (!equal(chainId, genesis.chainId)) {
    const [found, expected] = [chainId, genesis.chainId].map(bytesToHex);
    const why = `it is from chain ${found}, but the genesis is that of chain ${expected}`;
    refuse(why, "other-ledger");
  }
  const leafHash = tagged("creto outcome v1", receipt.leafBytes);
  const root = merkleRoot(leafHash, path.index, path.leaves, path.siblings);
  const isInRecord = path.index === leaf.index && equal(root, record.subarray(64));
  if (!isInRecord || receipt.following.length > MAX_FOLLOWING) {
    refuse("the record does not contain this outcome");
  }
  const records = chainHashes(receipt);
  const epochs = isShort ? trustedEpochs(epoch, trust) : new EpochChain(genesis, receipt.steps);
  const validators = epochs.validators.get(epoch) ?? refuse(`epoch ${epoch} does not verify`);
  const last = records.at(-1);
  if (!last || !certificate.covers(last.sequence, last.chainHash, validators, chainId)) {
    refuse("the certificate covers other records");
  }
  certificate.verify(validators, chainId);
  epochs.checkRecords(epoch, records, certificate.sequence);
  const digest = proposal && proposalDigest(chainId, validators.epoch, proposal.bytes);
  if (digest && !equal(digest, record.subarray(0, 32))) {
    refuse("its time is not that of the record");
  }
  const isFinal = leaf.outcome === "executed" || leaf.outcome === "duplicate";
  if (key && !isFinal) refuse("its receipt does not show that the payload executed");
  return { epochs, validators, records, isFinal };
}

/**
 * The trust file that was verified last.
 *
 * @type {{ file: Uint8Array, key: string, epochs: EpochChain } | undefined}
 */
let cachedTrust;

/**
 * The epochs in a trust file, or in a long receipt or proof file.
 *
 * @param {Uint8Array} data
 * @param {Chain} genesis
 * @param {ReturnType<typeof parsePin>} [pin]
 */
export function verifyEpochs(data, genesis, pin) {
  const key = `${bytesToHex(genesis.chainId)} ${pin?.epoch} ${pin?.hash}`;
  if (cachedTrust?.key === key && equal(cachedTrust.file, data)) return cachedTrust.epochs;
  // The result keeps views of these bytes, which the caller may change.
  const file = new Uint8Array(data);
  try {
    const isProof = equal(file.subarray(0, PROOF_MAGIC.length), PROOF_MAGIC);
    const timed = new Reader(file.subarray(TIMED_MAGIC.length));
    const epochs = equal(file.subarray(0, TIMED_MAGIC.length), TIMED_MAGIC)
      ? new EpochChain(genesis, readSteps(timed), pin).readTimes(timed, genesis.chainId)
      : isProof || decodes(file, readReceipt)
        ? verifySignatures(decodeReceipt(file), genesis).epochs
        : new EpochChain(genesis, decodeSteps(file), pin);
    cachedTrust = { file, key, epochs };
    return epochs;
  } catch (error) {
    if (error instanceof InvalidReceipt) refuse(`epochs: ${error.message}`);
    throw error;
  }
}

/**
 * Verifies a receipt or a proof file, and returns its statement.
 *
 * @param {Uint8Array | ArrayBuffer} receipt
 * @param {Uint8Array | ArrayBuffer | string} genesis The file, or its ConfigMap's YAML or JSON.
 * @param {VerifyOptions} [options]
 * @returns {Receipt}
 * @throws {InvalidReceipt} The first thing that is wrong.
 */
export function verify(receipt, genesis, options) {
  return verifyAgainst(receipt, verifiedGenesis(genesis), options).receipt;
}

/**
 * As `verify`, with a trusted genesis. Also returns all known epochs.
 *
 * @param {Uint8Array | ArrayBuffer} receipt
 * @param {Chain} anchor
 * @param {VerifyOptions} [options]
 * @returns {{ receipt: Receipt, known: EpochChain, areDatesChecked: boolean,
 *   undatedEpoch: number | undefined }}
 */
export function verifyAgainst(receipt, anchor, options) {
  const pin = options?.pin == null ? undefined : parsePin(options.pin);
  const file = decodeReceipt(asBytes(receipt, "receipt"));
  const { chainId, epoch, isShort, sequence, leaf, certificate } = file.receipt;
  const given = options?.epochs;
  const trust =
    given == null ? undefined : readOwn(() => verifyEpochs(asBytes(given, "epochs"), anchor, pin));
  const { epochs: known, validators, records, isFinal } = verifySignatures(file, anchor, trust);
  if (trust && !isShort) {
    known.merge(trust);
    known.checkRecords(epoch, records, certificate.sequence);
  }
  if (pin) known.checkPin(pin);
  const end = known.ends.get(epoch);
  const isLast = "successor" in certificate && certificate.successor !== undefined;
  const timeMs = "key" in file ? file.proposal?.timeMs : undefined;
  if (timeMs !== undefined) known.checkDate({ sequence, timeMs });
  const statement = {
    chainId: bytesToHex(chainId),
    sequence,
    index: leaf.index,
    payload: bytesToHex(leaf.payload),
    topic: leaf.topic,
    outcome: leaf.outcome,
    executedAt: leaf.executedAt,
    isFinal,
    epoch,
    pin: `${epoch}:${bytesToHex(validators.hash)}`,
    signers: certificate.signers,
    validators: validators.keys.size,
    isEpochClosed: isLast || end !== undefined || (pin !== undefined && pin.epoch > epoch),
    timeMs: timeMs === undefined ? undefined : Number(timeMs),
    dataMatch: undefined,
  };
  const text = describe(statement);
  const signed = `signed by ${statement.signers} of ${statement.validators} validators`;
  const lines = [text, `${signed} of epoch ${epoch}, pin ${statement.pin}`];
  if (statement.isEpochClosed) {
    const limit = end
      ? `the record is not past its end, sequence ${end.sequence}`
      : "to rule out a record past its end, supply newer epochs from `cretoai epochs`";
    lines.push(`warning: this rests only on the keys of closed epoch ${epoch}; ${limit}`);
  }
  if ("key" in file) lines.push(describeTime(timeMs), "no data was compared with the payload");
  const result = { ...statement, text, report: lines.join("\n") };
  Object.defineProperty(result, "toJSON", { value: toJSON });
  const [areDatesChecked, undatedEpoch] = [known.hasTimes(result), known.undatedEnd(result)];
  return { receipt: result, known, areDatesChecked, undatedEpoch };
}
