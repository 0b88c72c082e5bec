/**
 * The validators of one epoch.
 *
 * @typedef {object} Validators
 * @property {bigint} epoch
 * @property {Map<number, Uint8Array>} keys
 * @property {boolean} toleratesLies
 * @property {boolean} isValid Whether there are 1 to 31 members, in ascending order of their ids.
 * @property {Uint8Array} hash
 * @property {{ required: number, keys: Uint8Array[] }} admins
 * @property {number} protocol
 */
/** @typedef {{ voter: number, signature: Uint8Array }[]} Signatures */
/** @param {Reader} reader */
export function readAdmins(reader: Reader): {
    required: number;
    keys: Uint8Array<ArrayBufferLike>[];
};
/**
 * A leader's proposal, with the bytes that its digest covers.
 *
 * @param {Reader} reader
 */
export function readProposal(reader: Reader): {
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
/**
 * @param {Uint8Array} chainId
 * @param {bigint} epoch
 * @param {Uint8Array} proposal
 */
export function proposalDigest(chainId: Uint8Array, epoch: bigint, proposal: Uint8Array): Uint8Array<ArrayBufferLike>;
/**
 * @param {Reader} reader
 * @returns {Validators}
 */
export function readValidators(reader: Reader): Validators;
/**
 * @param {Uint8Array} signature
 * @param {Uint8Array} message
 * @param {Uint8Array} key
 */
export function isSigned(signature: Uint8Array, message: Uint8Array, key: Uint8Array): boolean;
/**
 * A quorum's signatures over the state after a sequence.
 *
 * @param {Reader} reader
 */
export function readCheckpoint(reader: Reader): {
    signers: number;
    /**
     * @param {Validators} validators
     * @param {Uint8Array} chainId
     */
    verify(validators: Validators, chainId: Uint8Array): void;
    /**
     * @param {bigint} last
     * @param {Uint8Array} chainHash
     */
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
/**
 * The decision of the next proposal, which names the chain hash before it.
 *
 * @param {Reader} reader
 */
export function readCommit(reader: Reader): {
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
    /**
     * @param {Validators} validators
     * @param {Uint8Array} chainId
     */
    verify(validators: Validators, chainId: Uint8Array): void;
    /**
     * @param {bigint} last
     * @param {Uint8Array} chainHash
     * @param {Validators} validators
     * @param {Uint8Array} chainId
     */
    covers(last: bigint, chainHash: Uint8Array, validators: Validators, chainId: Uint8Array): boolean;
};
/** @import { Reader } from "./encoding.js" */
export const KEY_BYTES: 2592;
export const SIGNATURE_BYTES: 4627;
export const MAX_MEMBERS: 31;
/**
 * The validators of one epoch.
 */
export type Validators = {
    epoch: bigint;
    keys: Map<number, Uint8Array>;
    toleratesLies: boolean;
    /**
     * Whether there are 1 to 31 members, in ascending order of their ids.
     */
    isValid: boolean;
    hash: Uint8Array;
    admins: {
        required: number;
        keys: Uint8Array[];
    };
    protocol: number;
};
export type Signatures = {
    voter: number;
    signature: Uint8Array;
}[];
import type { Reader } from "./encoding.js";
