/**
 * Proof files, which tie a receipt to a document and to a time.
 *
 * @module
 */

import { sha256 } from "@noble/hashes/sha2.js";
import { bytesToHex, concatBytes, hexToBytes, utf8ToBytes } from "@noble/hashes/utils.js";
import { proposalDigest } from "./certificates.js";
import { VERSION, asBytes, equal, refuse, u64 } from "./encoding.js";
import { decodeEnvelope } from "./envelope.js";
import { decodeReceipt } from "./files.js";
import { PROOF_MAGIC, hashPayload } from "./formats.js";
import { payloadId, verify } from "./receipt.js";

/** @import { Client } from "./client.js" */
/** @import { RawReceipt } from "./formats.js" */
/** @import { Receipt, VerifyOptions } from "./receipt.js" */

/**
 * A document: its bytes, a `Blob` or `File`, or a stream of bytes such as `fs.createReadStream`.
 *
 * @typedef {Uint8Array | ArrayBuffer | Blob | AsyncIterable<Uint8Array>} Data
 */

const MAX_PAYLOAD = 128 * 1024;

/** @param {Data} data */
async function* chunks(data) {
  if (data instanceof Blob) {
    for (let at = 0; at < data.size; at += 1 << 20) {
      yield await data.slice(at, at + (1 << 20)).arrayBuffer();
    }
  } else if (typeof data === "object" && data !== null && Symbol.asyncIterator in data) {
    yield* data;
  } else {
    yield data;
  }
}

/**
 * A document's bytes if they fit a payload, and its digest. Streams take constant memory.
 *
 * @param {Data} data
 */
async function readDocument(data) {
  const [hasher, head] = [sha256.create(), new Uint8Array(MAX_PAYLOAD)];
  let size = 0;
  for await (const chunk of chunks(data)) {
    const bytes = asBytes(chunk, "data");
    hasher.update(bytes);
    if (size + bytes.length <= MAX_PAYLOAD) head.set(bytes, size);
    size += bytes.length;
  }
  const whole = size <= MAX_PAYLOAD ? head.subarray(0, size) : undefined;
  return { whole, digest: `sha256:${bytesToHex(hasher.digest())}` };
}

/**
 * Verifies a proof file as `verify` does, and that its payload is `data` or its digest. With
 * `envelope`, the payload of an entry, `data` may be the event as it was sent.
 *
 * @param {Uint8Array | ArrayBuffer} proof
 * @param {Uint8Array | ArrayBuffer | string} genesis
 * @param {Data} data
 * @param {VerifyOptions & { envelope?: Uint8Array }} [options]
 * @returns {Promise<Receipt>} Rejects with `InvalidReceipt` for the first thing that is wrong.
 */
export async function verifyProof(proof, genesis, data, options) {
  const { whole, digest } = await readDocument(data);
  const verified = verify(proof, genesis, options);
  const file = decodeReceipt(asBytes(proof, "proof"));
  if (!("key" in file)) {
    refuse(
      "a plain receipt lacks the key and validity that tie data to a payload id; " +
        "use the proof file from `fetchProof`",
      "input",
    );
  }
  const { chainId, leaf } = file.receipt;
  const isPayload = (/** @type {Uint8Array} */ bytes) =>
    equal(hashPayload(chainId, file, leaf.topic, bytes), leaf.payload);
  const isWhole = whole !== undefined && isPayload(whole);
  const envelope = options?.envelope && asBytes(options.envelope, "envelope");
  const entry = envelope && isPayload(envelope) ? decodeEnvelope(envelope) : undefined;
  const isEvent = entry !== undefined && "sha256" in entry && digest === `sha256:${entry.sha256}`;
  if (!isWhole && !isEvent && !isPayload(utf8ToBytes(digest))) {
    refuse(
      `the data is not that of payload ${verified.payload}; the data or the proof file was changed`,
    );
  }
  const what = isWhole ? "the given data" : "the digest of the given data";
  const line = `the payload is ${isEvent ? "the envelope of the given event" : what}, ${digest}`;
  verified.dataMatch = isWhole || isEvent ? "bytes" : "digest";
  verified.report = verified.report.split("\n").with(-1, line).join("\n");
  return verified;
}

/**
 * Builds the proof file of an executed payload. Check it with `verifyProof`. If the server is too
 * old to prove the record's time, the file leaves it out, and its `timeMs` is undefined. A `short`
 * one has a constant size, and is verified with a trust file from `fetchEpochs`.
 *
 * @param {Client} client
 * @param {string} id
 * @param {{ short?: boolean }} [options]
 * @returns {Promise<Uint8Array>}
 */
export async function fetchProof(client, id, { short } = {}) {
  const status = await client.payload(id);
  const bytes = await (short ? client.shortReceipt(id) : client.receipt(id));
  const { receipt } = decodeReceipt(bytes);
  const found = bytesToHex(receipt.leaf.payload);
  if (found !== id.trim().toLowerCase()) {
    refuse(`the server sent the receipt of payload ${found}, not of ${id}`);
  }
  if (receipt.leaf.outcome !== "executed" && receipt.leaf.outcome !== "duplicate") {
    refuse("its receipt does not show that the payload executed");
  }
  if (payloadId(bytesToHex(receipt.chainId), status) !== found) {
    refuse(`the server did not send payload ${found}`);
  }
  const proposal = await fetchProposal(client, receipt);
  const naming = [hexToBytes(status.idempotencyKey ?? ""), u64(BigInt(status.validUntil ?? 0))];
  const time = [Uint8Array.of(1), proposal];
  return concatBytes(PROOF_MAGIC, Uint8Array.of(VERSION), ...naming, ...time, bytes);
}

/**
 * The proposal of a receipt's record.
 *
 * @param {Client} client
 * @param {RawReceipt} receipt
 */
async function fetchProposal(client, { chainId, epoch, sequence, record }) {
  const proposal = await client.proposal(Number(sequence));
  if (!equal(proposalDigest(chainId, BigInt(epoch), proposal), record.subarray(0, 32))) {
    refuse(`the server's record ${sequence} does not match the receipt`);
  }
  return proposal;
}

/**
 * Records the SHA-256 digest of a document of any size, and returns its proof file.
 *
 * @param {Client} client
 * @param {Data} data
 * @param {{ topic?: string, short?: boolean }} [options]
 * @returns {Promise<Uint8Array>}
 */
export async function notarize(client, data, { short, ...options } = {}) {
  const { digest } = await readDocument(data);
  const { id } = await client.submit(digest, options);
  return fetchProof(client, id, { short });
}
