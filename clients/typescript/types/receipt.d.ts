/**
 * A time in RFC 3339.
 *
 * @param {bigint} timeMs
 */
export function date(timeMs: bigint): string;
/**
 * A statement's fields, with each bigint as a number, or as a string if no number holds it.
 *
 * @this {object}
 */
export function toJSON(this: object): {
    [k: string]: unknown;
};
/**
 * The id of a payload, from its bytes. With it a client notices a server that returns other bytes
 * than those that a receipt is about.
 *
 * @param {string} chainId The id of the chain, 64 hexadecimal digits.
 * @param {import("./api.js").components["schemas"]["PayloadStatus"]} payload As the API returns it.
 * @returns {string}
 */
export function payloadId(chainId: string, { idempotencyKey, validUntil, topic, data }: import("./api.js").components["schemas"]["PayloadStatus"]): string;
/** @param {Uint8Array | ArrayBuffer | string} source */
export function verifiedGenesis(source: Uint8Array | ArrayBuffer | string): {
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
/**
 * The sequence of each record in a receipt, and the chain hash after it.
 *
 * @param {RawReceipt} receipt
 */
export function chainHashes({ sequence: first, previous, record, following }: RawReceipt): {
    sequence: bigint;
    chainHash: Uint8Array<ArrayBufferLike>;
}[];
/**
 * The epochs in a trust file, or in a long receipt or proof file.
 *
 * @param {Uint8Array} data
 * @param {Chain} genesis
 * @param {ReturnType<typeof parsePin>} [pin]
 */
export function verifyEpochs(data: Uint8Array, genesis: Chain, pin?: ReturnType<typeof parsePin>): EpochChain;
/**
 * Verifies a receipt or a proof file, and returns its statement.
 *
 * @param {Uint8Array | ArrayBuffer} receipt
 * @param {Uint8Array | ArrayBuffer | string} genesis The file, or its ConfigMap's YAML or JSON.
 * @param {VerifyOptions} [options]
 * @returns {Receipt}
 * @throws {InvalidReceipt} The first thing that is wrong.
 */
export function verify(receipt: Uint8Array | ArrayBuffer, genesis: Uint8Array | ArrayBuffer | string, options?: VerifyOptions): Receipt;
/**
 * As `verify`, with a trusted genesis. Also returns all known epochs.
 *
 * @param {Uint8Array | ArrayBuffer} receipt
 * @param {Chain} anchor
 * @param {VerifyOptions} [options]
 * @returns {{ receipt: Receipt, known: EpochChain, areDatesChecked: boolean,
 *   undatedEpoch: number | undefined }}
 */
export function verifyAgainst(receipt: Uint8Array | ArrayBuffer, anchor: Chain, options?: VerifyOptions): {
    receipt: Receipt;
    known: EpochChain;
    areDatesChecked: boolean;
    undatedEpoch: number | undefined;
};
/**
 * The statement of a verified receipt. `JSON.stringify` writes its sequences as numbers.
 */
export type Receipt = {
    /**
     * The id of the chain, 64 hexadecimal digits.
     */
    chainId: string;
    /**
     * The sequence that ordered the payload.
     */
    sequence: bigint;
    /**
     * The payload's position in that sequence, from 0.
     */
    index: number;
    /**
     * The payload's id, 64 hexadecimal digits.
     */
    payload: string;
    /**
     * The payload's topic.
     */
    topic: string | undefined;
    /**
     * Its outcome.
     */
    outcome: "executed" | "duplicate" | "expired" | "early" | "crowded";
    /**
     * For a duplicate, the earlier sequence that executed it.
     */
    executedAt: bigint | undefined;
    /**
     * Whether the payload executed. Other outcomes are those of one copy.
     */
    isFinal: boolean;
    /**
     * The statement in one sentence.
     */
    text: string;
    /**
     * The epoch whose validators signed.
     */
    epoch: number;
    /**
     * That epoch and the hash of its validators, as `EPOCH:HASH`.
     */
    pin: string;
    /**
     * The number of validators that signed.
     */
    signers: number;
    /**
     * The number of validators in the epoch.
     */
    validators: number;
    /**
     * Whether the epoch is known to have ended, so that only retired
     * keys vouch for the record.
     */
    isEpochClosed: boolean;
    /**
     * The record's Unix time, if a proof file has it.
     */
    timeMs: number | undefined;
    /**
     * After `verifyProof`: whether the payload is
     * the data or its digest.
     */
    dataMatch: "bytes" | "digest" | undefined;
    /**
     * All lines that `cretoai verify` prints.
     */
    report: string;
};
/**
 * What to check a receipt against, besides the genesis. With `pin`, as `EPOCH:HASH`, other
 * validators in that epoch are refused. `epochs` is a trust file from `fetchEpochs`, or a newer
 * long receipt. A short receipt needs it, and with it a record past the end of its epoch is
 * refused. It is verified once for many calls.
 */
export type VerifyOptions = {
    pin?: string;
    epochs?: Uint8Array;
};
import type { RawReceipt } from "./formats.js";
import type { Chain } from "./genesis.js";
import { parsePin } from "./epochs.js";
import { EpochChain } from "./epochs.js";
import { InvalidReceipt } from "./encoding.js";
import { quoted } from "./encoding.js";
export { InvalidReceipt, quoted };
