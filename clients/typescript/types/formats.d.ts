/** @param {Reader} reader */
export function readReceipt(reader: Reader): {
    chainId: Uint8Array<ArrayBufferLike>;
    steps: {
        end: {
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
        successors: import("./certificates.js").Validators;
    }[];
    sequence: bigint;
    leaf: {
        index: number;
        topic: string | undefined;
        payload: Uint8Array<ArrayBufferLike>;
        outcome: "executed" | "duplicate" | "expired" | "early" | "crowded";
        executedAt: bigint | undefined;
    };
    leafBytes: Uint8Array<ArrayBufferLike>;
    path: {
        index: number;
        leaves: number;
        siblings: Uint8Array<ArrayBufferLike>[];
    };
    previous: Uint8Array<ArrayBufferLike>;
    record: Uint8Array<ArrayBufferLike>;
    following: Uint8Array<ArrayBufferLike>[];
    certificate: {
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
    } | {
        next: {
            bytes: Uint8Array<ArrayBufferLike>;
            sequence: bigint;
            previous: Uint8Array<ArrayBufferLike>;
            timeMs: bigint;
            view: bigint;
            tips: {
                height: bigint;
                id: Uint8Array<ArrayBufferLike>;
            }[];
        };
        epoch: bigint;
        sequence: bigint;
        signers: number;
        verify(validators: Validators, chainId: Uint8Array): void;
        covers(last: bigint, chainHash: Uint8Array, validators: Validators, chainId: Uint8Array): boolean;
    };
    epoch: number;
    isShort: boolean;
};
/** @param {Reader} reader */
export function readProof(reader: Reader): {
    key: Uint8Array<ArrayBufferLike>;
    validUntil: bigint;
    proposal: {
        bytes: Uint8Array<ArrayBufferLike>;
        sequence: bigint;
        previous: Uint8Array<ArrayBufferLike>;
        timeMs: bigint;
        view: bigint;
        tips: {
            height: bigint;
            id: Uint8Array<ArrayBufferLike>;
        }[];
    } | undefined;
    receipt: {
        chainId: Uint8Array<ArrayBufferLike>;
        steps: {
            end: {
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
            successors: import("./certificates.js").Validators;
        }[];
        sequence: bigint;
        leaf: {
            index: number;
            topic: string | undefined;
            payload: Uint8Array<ArrayBufferLike>;
            outcome: "executed" | "duplicate" | "expired" | "early" | "crowded";
            executedAt: bigint | undefined;
        };
        leafBytes: Uint8Array<ArrayBufferLike>;
        path: {
            index: number;
            leaves: number;
            siblings: Uint8Array<ArrayBufferLike>[];
        };
        previous: Uint8Array<ArrayBufferLike>;
        record: Uint8Array<ArrayBufferLike>;
        following: Uint8Array<ArrayBufferLike>[];
        certificate: {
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
        } | {
            next: {
                bytes: Uint8Array<ArrayBufferLike>;
                sequence: bigint;
                previous: Uint8Array<ArrayBufferLike>;
                timeMs: bigint;
                view: bigint;
                tips: {
                    height: bigint;
                    id: Uint8Array<ArrayBufferLike>;
                }[];
            };
            epoch: bigint;
            sequence: bigint;
            signers: number;
            verify(validators: Validators, chainId: Uint8Array): void;
            covers(last: bigint, chainHash: Uint8Array, validators: Validators, chainId: Uint8Array): boolean;
        };
        epoch: number;
        isShort: boolean;
    };
};
/**
 * The id of a payload.
 *
 * @param {Uint8Array} chainId
 * @param {{ key: Uint8Array, validUntil: bigint }} naming
 * @param {string | null | undefined} topic
 * @param {Uint8Array} data
 */
export function hashPayload(chainId: Uint8Array, { key, validUntil }: {
    key: Uint8Array;
    validUntil: bigint;
}, topic: string | null | undefined, data: Uint8Array): Uint8Array<ArrayBufferLike>;
/** @param {Reader} reader */
export function readTopic(reader: Reader): string;
/** @param {Reader} reader */
export function readLeaf(reader: Reader): {
    index: number;
    topic: string | undefined;
    payload: Uint8Array<ArrayBufferLike>;
    outcome: "executed" | "duplicate" | "expired" | "early" | "crowded";
    executedAt: bigint | undefined;
};
/**
 * The root to which a path leads. A node without a neighbour moves up unchanged.
 *
 * @param {Uint8Array} leaf
 * @param {number} index
 * @param {number} leaves
 * @param {Uint8Array[]} siblings
 */
export function merkleRoot(leaf: Uint8Array, index: number, leaves: number, siblings: Uint8Array[]): Uint8Array<ArrayBufferLike>;
/** @import { Reader } from "./encoding.js" */
/** @typedef {ReturnType<typeof readReceipt>} RawReceipt */
/** @typedef {ReturnType<typeof readProof>} RawProof */
export const PROOF_MAGIC: Uint8Array<ArrayBuffer>;
export type RawReceipt = ReturnType<typeof readReceipt>;
export type RawProof = ReturnType<typeof readProof>;
import type { Reader } from "./encoding.js";
