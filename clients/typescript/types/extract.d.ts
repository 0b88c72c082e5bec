/**
 * Verifies an extract. `onPayload` gets the payloads in order, and `onEntry` the entries that
 * `cretoai verify --entries` writes. Both are awaited, before the file is known to be valid:
 * discard everything if the result rejects.
 *
 * @param {Source} extract
 * @param {Uint8Array | ArrayBuffer | string} genesis The file, or its ConfigMap's YAML or JSON.
 * @param {VerifyOptions & { onPayload?: (payload: Extracted) => unknown,
 *   onEntry?: (entry: Entry) => unknown }} [options]
 * @returns {Promise<Extract>} Rejects with `InvalidReceipt` for the first thing that is wrong.
 */
export function verifyExtract(extract: Source, genesis: Uint8Array | ArrayBuffer | string, options?: VerifyOptions & {
    onPayload?: (payload: Extracted) => unknown;
    onEntry?: (entry: Entry) => unknown;
}): Promise<Extract>;
/**
 * An extract: its bytes, a `Blob` or `File`, or a stream of bytes such as `fs.createReadStream`.
 */
export type Source = Uint8Array | ArrayBuffer | Blob | AsyncIterable<Uint8Array>;
/**
 * A payload of an extract. It is proved only once the whole file has verified.
 */
export type Extracted = {
    /**
     * The sequence of its record.
     */
    sequence: bigint;
    /**
     * Its position in that record.
     */
    index: number;
    /**
     * The record's Unix time.
     */
    timeMs: number;
    /**
     * Its id, 64 hexadecimal digits.
     */
    id: string;
    /**
     * Its data.
     */
    data: Uint8Array;
};
/**
 * The statement of a verified extract. `JSON.stringify` writes its sequences as numbers.
 */
export type Extract = {
    /**
     * The topic.
     */
    topic: string;
    /**
     * The start of the period in Unix milliseconds, inclusive.
     */
    sinceMs: number;
    /**
     * Its end, exclusive. Without one, nothing is proved after
     * the last record.
     */
    untilMs: number | undefined;
    /**
     * The number of payloads of the topic in the period.
     */
    payloads: number;
    /**
     * The sequence of the first record.
     */
    firstSequence: bigint;
    /**
     * The sequence of the last record.
     */
    lastSequence: bigint;
    /**
     * The time of the last record.
     */
    lastTimeMs: number;
    /**
     * The receipt from the last record: its chain, epoch, pin and signers
     * are the extract's.
     */
    receipt: Receipt;
    /**
     * All lines that `cretoai verify` prints.
     */
    report: string;
};
import type { VerifyOptions } from "./receipt.js";
import type { Entry } from "./envelope.js";
import type { Receipt } from "./receipt.js";
