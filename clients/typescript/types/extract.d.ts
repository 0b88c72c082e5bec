/** @param {Source} source */
export function chunks(source: Source): AsyncGenerator<Uint8Array<ArrayBufferLike>, void, unknown>;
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
export function verifyExtract(extract: Source, genesis: Uint8Array | ArrayBuffer | string, options?: VerifyOptions & {
    onPayload?: (payload: Extracted) => unknown;
    onEntry?: (entry: Entry) => unknown;
    allowErased?: boolean;
}): Promise<Extract>;
/**
 * A downloaded file with the version that its rows need. An order can arrive after the header.
 *
 * @param {Blob} file
 * @param {Extract} extract
 */
export function withVersion(file: Blob, { erasedPayloads }: Extract): Blob;
/**
 * The unverified topic and receipt of an extract, unless the file is something else.
 *
 * @param {Source} file
 */
export function headOfExtract(file: Source): Promise<{
    topic: string;
    receipt: Uint8Array<ArrayBufferLike>;
} | undefined>;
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
export function walkExtract(extract: Source, genesis: Chain, options: Parameters<typeof verifyExtract>[2] & {
    onRecord?: (record: Anchor, hasExecuted: boolean, period: [number, number]) => unknown;
    later?: Chain[];
}): Promise<{
    extract: Extract;
    chains: Chain[];
    first: Anchor;
    last: Anchor;
    areDatesChecked: boolean;
    undatedEpoch: number | undefined;
    previous: string;
    sha256: string;
}>;
/**
 * The warning about an extract's period, if that has no end.
 *
 * @param {Pick<Extract, "untilMs" | "lastSequence" | "lastTimeMs">} extract
 * @returns {string[]}
 */
export function openEndWarnings({ untilMs, lastSequence, lastTimeMs }: Pick<Extract, "untilMs" | "lastSequence" | "lastTimeMs">): string[];
/** Splits chunks of any size into frames. */
export class Frames {
    /** @param {Source} source */
    constructor(source: Source);
    digest: Promise<{
        update(bytes: Uint8Array): unknown;
        digest(): Uint8Array;
    }>;
    /** The number of executed payloads so far, of any topic. */
    executed: number;
    erased: ErasedRows;
    chunks: AsyncGenerator<Uint8Array<ArrayBufferLike>, void, unknown>;
    /** @type {Uint8Array} */
    rest: Uint8Array;
    hasMore(): Promise<boolean>;
    /** @param {number} count */
    take(count: number): Promise<Uint8Array<ArrayBuffer>>;
    version(): Promise<void>;
    /**
     * The next frame, if it is within the current chunk. Most are.
     *
     * @param {number} limit
     */
    buffered(limit?: number): Uint8Array<ArrayBufferLike> | undefined;
    /** @param {number} limit */
    bytes(limit?: number): Promise<Uint8Array<ArrayBufferLike>>;
    /**
     * @template T
     * @param {(reader: Reader) => T} read
     */
    value<T>(read: (reader: Reader) => T, limit?: number): Promise<T>;
}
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
     * How many of them have no content.
     */
    erasedPayloads: number;
    /**
     * The first 1,000 of those.
     */
    erased: ErasedRow[];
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
     * The restores that may have discarded entries of the period.
     */
    restores: Restore[];
    /**
     * What the file proves by itself. `auditExtract` has the full report.
     */
    report: string;
};
import type { VerifyOptions } from "./receipt.js";
import type { Entry } from "./envelope.js";
import type { Chain } from "./genesis.js";
import type { Anchor } from "./record.js";
import { ErasedRows } from "./erased.js";
import { Reader } from "./encoding.js";
import type { ErasedRow } from "./erased.js";
import type { Receipt } from "./receipt.js";
import type { Restore } from "./record.js";
