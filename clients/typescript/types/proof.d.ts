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
export function verifyProof(proof: Uint8Array | ArrayBuffer, genesis: Uint8Array | ArrayBuffer | string, data: Data, options?: VerifyOptions & {
    envelope?: Uint8Array;
}): Promise<Receipt>;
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
export function fetchProof(client: Client, id: string, { short }?: {
    short?: boolean;
}): Promise<Uint8Array>;
/**
 * Records the SHA-256 digest of a document of any size, and returns its proof file.
 *
 * @param {Client} client
 * @param {Data} data
 * @param {{ topic?: string, short?: boolean }} [options]
 * @returns {Promise<Uint8Array>}
 */
export function notarize(client: Client, data: Data, { short, ...options }?: {
    topic?: string;
    short?: boolean;
}): Promise<Uint8Array>;
/**
 * A document: its bytes, a `Blob` or `File`, or a stream of bytes such as `fs.createReadStream`.
 */
export type Data = Uint8Array | ArrayBuffer | Blob | AsyncIterable<Uint8Array>;
import type { VerifyOptions } from "./receipt.js";
import type { Receipt } from "./receipt.js";
import type { Client } from "./client.js";
