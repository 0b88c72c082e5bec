/** @import { Reader } from "./encoding.js" */
/** @import { Genesis } from "./genesis.js" */
/**
 * For each closed epoch, the checkpoint that ended it and the validators of the next one.
 *
 * @param {Reader} reader
 */
export function readSteps(reader: Reader): {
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
/**
 * The epoch and the hash in `EPOCH:HASH`.
 *
 * @param {string} pin
 */
export function parsePin(pin: string): {
    epoch: bigint;
    hash: string;
};
/** The verified epochs of a chain, from epoch 0 on. */
export class EpochChain {
    /**
     * @param {Genesis} genesis
     * @param {ReturnType<typeof readSteps>} steps
     */
    constructor(genesis: Genesis, steps: ReturnType<typeof readSteps>);
    opening: bigint;
    ends: {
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
    }[];
    validators: import("./certificates.js").Validators[];
    newest: import("./certificates.js").Validators;
    /**
     * The sequence before an epoch's first record.
     *
     * @param {number} epoch
     */
    openingOf(epoch: number): bigint;
    /**
     * The longer of two chains that agree.
     *
     * @param {EpochChain} other
     * @returns {EpochChain}
     */
    merged(other: EpochChain): EpochChain;
    /**
     * Refuses other validators in the pinned epoch. A chain that ends before it passes.
     *
     * @param {ReturnType<typeof parsePin>} pin
     */
    checkPin({ epoch, hash }: ReturnType<typeof parsePin>): void;
    /**
     * Refuses records, or the sequence of their certificate, outside their epoch.
     *
     * @param {number} epoch
     * @param {{ sequence: bigint, chainHash: Uint8Array }[]} records
     * @param {bigint} certified
     */
    checkRecords(epoch: number, records: {
        sequence: bigint;
        chainHash: Uint8Array;
    }[], certified: bigint): void;
}
import type { Reader } from "./encoding.js";
import type { Genesis } from "./genesis.js";
