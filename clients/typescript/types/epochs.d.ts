/** @import { Reader } from "./encoding.js" */
/** @import { Validators } from "./certificates.js" */
/** @import { Chain } from "./genesis.js" */
/** @typedef {ReturnType<typeof readCheckpoint>} Checkpoint */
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
    successors: Validators;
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
/** @param {number} epoch */
export function conflict(epoch: number): void;
/**
 * @param {Checkpoint} a
 * @param {Checkpoint} b
 */
export function isSameEnd(a: Checkpoint, b: Checkpoint): boolean;
/** The verified epochs of a chain, from the genesis or, if the steps start later, from a pin. */
export class EpochChain {
    /**
     * @param {Chain} genesis
     * @param {ReturnType<typeof readSteps>} steps
     * @param {ReturnType<typeof parsePin>} [pin]
     */
    constructor(genesis: Chain, steps: ReturnType<typeof readSteps>, pin?: ReturnType<typeof parsePin>);
    oldest: number;
    newest: number;
    validators: Map<number, Validators>;
    openings: Map<number, bigint>;
    /** @type {Map<number, Checkpoint>} */
    ends: Map<number, Checkpoint>;
    /**
     * From a timed trust file: the time of each epoch's last record, by its sequence.
     *
     * @type {Map<bigint, bigint> | undefined}
     */
    times: Map<bigint, bigint> | undefined;
    /**
     * Adds the later epochs of a chain that agrees with this one, which starts at the genesis.
     *
     * @param {EpochChain} other
     */
    merge(other: EpochChain): void;
    /**
     * Reads the end of a timed trust file. Records that end no epoch are ignored.
     *
     * @param {Reader} reader
     * @param {Uint8Array} chainId
     */
    readTimes(reader: Reader, chainId: Uint8Array): this;
    /** @param {{ sequence: bigint, timeMs: bigint | number }} record */
    checkDate({ sequence, timeMs }: {
        sequence: bigint;
        timeMs: bigint | number;
    }): void;
    /**
     * The epoch before this one, or this one, if a timed trust file lacks its end.
     *
     * @param {{ epoch: number }} receipt
     */
    undatedEnd({ epoch }: {
        epoch: number;
    }): number | undefined;
    /**
     * Whether the start of an epoch is dated and, if it is closed, its end.
     *
     * @param {{ epoch: number, isEpochClosed: boolean }} receipt
     */
    hasTimes({ epoch, isEpochClosed }: {
        epoch: number;
        isEpochClosed: boolean;
    }): boolean;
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
export type Checkpoint = ReturnType<typeof readCheckpoint>;
import type { Reader } from "./encoding.js";
import type { Validators } from "./certificates.js";
import type { Chain } from "./genesis.js";
import { readCheckpoint } from "./certificates.js";
