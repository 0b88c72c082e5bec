/**
 * Whether the bytes are exactly one value.
 *
 * @param {Uint8Array} data
 * @param {(reader: Reader) => unknown} read
 */
export function decodes(data: Uint8Array, read: (reader: Reader) => unknown): boolean;
/**
 * The fields of a receipt or a proof file.
 *
 * @param {Uint8Array} data
 * @returns {RawProof | { receipt: RawReceipt }}
 */
export function decodeReceipt(data: Uint8Array): RawProof | {
    receipt: RawReceipt;
};
/**
 * The steps of a trust file, unverified.
 *
 * @param {Uint8Array} data
 */
export function decodeSteps(data: Uint8Array, failure?: string): {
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
 * Reads a genesis from its bytes, or from the YAML or JSON of its ConfigMap.
 *
 * @param {Uint8Array} data
 */
export function decodeGenesis(data: Uint8Array): {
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
import { Reader } from "./encoding.js";
import type { RawProof } from "./formats.js";
import type { RawReceipt } from "./formats.js";
