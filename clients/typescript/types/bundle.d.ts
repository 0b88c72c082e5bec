/**
 * Reads all that the auditor trusts. `agreed` sets the ends of the period that are left open.
 *
 * @param {Record<string, Blob>} files
 * @param {(bytes: number) => unknown} onRead
 * @param {{ sinceMs?: number, untilMs?: number }} agreed
 */
export function readDirectory(files: Record<string, Blob>, onRead: (bytes: number) => unknown, agreed: {
    sinceMs?: number;
    untilMs?: number;
}): Promise<{
    policies: Policy[];
    maxDelayMs: any;
    events: {
        topic: any;
        text: any;
        timeMs: any;
    }[];
    later: {
        log: Key;
        sinceMs: number;
        addedMs: any;
    }[];
    anchors: {
        leaves: import("./record.js").Anchor[];
        /**
         * For each observer: a number of
         * leaves, and when it had seen exactly those.
         */
        sightings: {
            count: number;
            seenMs: number;
        }[][];
        /**
         * Whether no leaf precedes the first one.
         */
        isFromStart: boolean;
        /**
         * A monitor's file has none.
         */
        policy?: Policy | undefined;
        /**
         * The first origin in the file that no policy names.
         */
        untrusted?: string | undefined;
        /**
         * The hash of the file.
         */
        sha256: string;
        name: string;
    }[];
    inputs: {
        name: string;
        sha256: string | undefined;
    }[];
    restored: {
        signatures: {
            position: number;
            signature: Uint8Array<ArrayBufferLike>;
        }[];
        chainId: Uint8Array<ArrayBufferLike>;
        name: string;
        admins: {
            required: number;
            keys: Uint8Array<ArrayBufferLike>[];
        };
        members: {
            name: string;
            key: Uint8Array<ArrayBufferLike>;
            proof: Uint8Array<ArrayBufferLike>;
        }[];
        parameters: bigint[];
        protocol: number;
        createdMs: bigint;
        origin: {
            chainId: Uint8Array<ArrayBufferLike>;
            checkpoint: {
                signers: number;
                verify(validators: Validators, chainId: Uint8Array): void;
                covers: (last: bigint, chainHash: Uint8Array) => boolean;
                epoch: bigint;
                sequence: bigint;
                chainHash: Uint8Array<ArrayBufferLike>;
                tips: {
                    height: bigint;
                    id: Uint8Array<ArrayBufferLike>;
                }[];
                successor: Uint8Array<ArrayBufferLike> | undefined;
            };
            timeMs: bigint;
        } | undefined;
        opening: bigint;
        validators: {
            epoch: bigint;
            keys: Map<number, Uint8Array<ArrayBufferLike>>;
            toleratesLies: boolean;
            isValid: boolean;
            hash: Uint8Array<ArrayBufferLike>;
            admins: {
                required: number;
                keys: Uint8Array<ArrayBufferLike>[];
            };
            protocol: number;
        };
    }[];
    conflict: string | undefined;
    ignored: string[];
    topics: string[];
    digestTopics: string[] | undefined;
    period: {
        sinceMs: any;
        untilMs: any;
    };
    genesis: {
        signatures: {
            position: number;
            signature: Uint8Array<ArrayBufferLike>;
        }[];
        chainId: Uint8Array<ArrayBufferLike>;
        name: string;
        admins: {
            required: number;
            keys: Uint8Array<ArrayBufferLike>[];
        };
        members: {
            name: string;
            key: Uint8Array<ArrayBufferLike>;
            proof: Uint8Array<ArrayBufferLike>;
        }[];
        parameters: bigint[];
        protocol: number;
        createdMs: bigint;
        origin: {
            chainId: Uint8Array<ArrayBufferLike>;
            checkpoint: {
                signers: number;
                verify(validators: Validators, chainId: Uint8Array): void;
                covers: (last: bigint, chainHash: Uint8Array) => boolean;
                epoch: bigint;
                sequence: bigint;
                chainHash: Uint8Array<ArrayBufferLike>;
                tips: {
                    height: bigint;
                    id: Uint8Array<ArrayBufferLike>;
                }[];
                successor: Uint8Array<ArrayBufferLike> | undefined;
            };
            timeMs: bigint;
        } | undefined;
        opening: bigint;
        validators: {
            epoch: bigint;
            keys: Map<number, Uint8Array<ArrayBufferLike>>;
            toleratesLies: boolean;
            isValid: boolean;
            hash: Uint8Array<ArrayBufferLike>;
            admins: {
                required: number;
                keys: Uint8Array<ArrayBufferLike>[];
            };
            protocol: number;
        };
    };
}>;
/**
 * Verifies a bundle, and judges it by the auditor's directory alone. `onEntry` gets each topic's
 * entries before they are known to be valid, and `onProgress` the share of the bytes that are read.
 *
 * @param {Record<string, Blob>} directory The files by their paths within the directory.
 * @param {Blob} file The bundle, such as a `File` or the result of `fs.openAsBlob`.
 * @param {{ nowMs?: number, onEntry?: (topic: string, entry: Entry) => unknown,
 *   onProgress?: (share: number) => unknown, allowErased?: boolean, sinceMs?: number,
 *   untilMs?: number }} [options] The last two are the agreed period, where the directory has none.
 * @returns {Promise<BundleAudit>} A contradiction rejects with `Conflict`, and any other fault with
 *   `InvalidReceipt`. A gap only sets the verdict, so check `isComplete`. Erased rows reject with
 *   `ErasedContent` unless `allowErased` is set.
 */
export function auditBundle(directory: Record<string, Blob>, file: Blob, options?: {
    nowMs?: number;
    onEntry?: (topic: string, entry: Entry) => unknown;
    onProgress?: (share: number) => unknown;
    allowErased?: boolean;
    sinceMs?: number;
    untilMs?: number;
}): Promise<BundleAudit>;
/**
 * Returns a function that turns the sizes of reads into the share of all bytes.
 *
 * @param {Record<string, Blob>} directory
 * @param {Blob} file
 * @param {(share: number) => unknown} [onProgress]
 */
export function progressOf(directory: Record<string, Blob>, file: Blob, onProgress?: (share: number) => unknown): (/** @type {number} */ bytes: number) => unknown;
/**
 * Adds to `notes` as it goes, so that the report of a failure has them too.
 *
 * @param {Awaited<ReturnType<typeof readDirectory>>} own
 * @param {Blob} file
 * @param {string[]} notes
 * @param {{ nowMs?: number, onEntry?: (topic: string, entry: Entry) => unknown,
 *   onRead: (bytes: number) => unknown }} options
 * @returns {Promise<BundleAudit>}
 */
export function judgeBundle(own: Awaited<ReturnType<typeof readDirectory>>, file: Blob, notes: string[], { nowMs, onEntry, onRead }: {
    nowMs?: number;
    onEntry?: (topic: string, entry: Entry) => unknown;
    onRead: (bytes: number) => unknown;
}): Promise<BundleAudit>;
export type BundleAudit = {
    /**
     * The gravest verdict.
     */
    verdict: Audit["verdict"];
    /**
     * Whether the check passes: each topic is `witnessed`, and no
     * warning weakens that.
     */
    isComplete: boolean;
    /**
     * Those of the directory's topics, in its order.
     */
    audits: Audit[];
    notes: string[];
    /**
     * All lines that `cretoai audit check` prints.
     */
    report: string;
};
import { Policy } from "./policy.js";
import { Key } from "./policy.js";
import type { Entry } from "./envelope.js";
import type { Audit } from "./audit.js";
