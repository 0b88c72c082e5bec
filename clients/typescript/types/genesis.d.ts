/**
 * The fields of a genesis file.
 *
 * @param {Reader} reader
 */
export function readGenesis(reader: Reader): {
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
/** @param {Reader} reader */
export function readUnsignedGenesis(reader: Reader): {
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
 * Checks the admins' signatures and the rules that a node checks.
 *
 * @param {Genesis} genesis
 */
export function verifyGenesis(genesis: Genesis): void;
/** The newest protocol version that this release supports. */
export const PROTOCOL: 4;
export type Genesis = ReturnType<typeof readGenesis>;
export type Chain = ReturnType<typeof readUnsignedGenesis>;
import type { Reader } from "./encoding.js";
