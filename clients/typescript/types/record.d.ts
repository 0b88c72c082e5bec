/**
 * A record that some file names. A plain receipt does not have its time.
 *
 * @typedef {{ chainId: string, sequence: bigint, chainHash: string, timeMs?: number }} Point
 */
/**
 * A commitment to a chain's history up to one record.
 *
 * @typedef {Required<Point>} Anchor
 */
/**
 * A restore of a chain, and the interval whose entries it may have discarded.
 *
 * @typedef {{ chainId: string, lastKept: number, fromMs: number, toMs: number }} Restore
 */
/**
 * @param {Uint8Array} chainId
 * @param {bigint} epoch
 * @param {{ previous: Uint8Array, sequence: bigint, bytes: Uint8Array }} proposal
 * @param {...Uint8Array} roots The Merkle roots of the record's vertices and outcomes.
 */
export function chainHashOf(chainId: Uint8Array, epoch: bigint, { previous, sequence, bytes }: {
    previous: Uint8Array;
    sequence: bigint;
    bytes: Uint8Array;
}, ...roots: Uint8Array[]): Uint8Array<ArrayBufferLike>;
/**
 * @param {Uint8Array} chain
 * @param {{ sequence: bigint, timeMs: bigint }} proposal
 * @param {Uint8Array} hash
 * @returns {Anchor}
 */
export function anchorOf(chain: Uint8Array, { sequence, timeMs }: {
    sequence: bigint;
    timeMs: bigint;
}, hash: Uint8Array): Anchor;
/**
 * A record that some file names. A plain receipt does not have its time.
 */
export type Point = {
    chainId: string;
    sequence: bigint;
    chainHash: string;
    timeMs?: number;
};
/**
 * A commitment to a chain's history up to one record.
 */
export type Anchor = Required<Point>;
/**
 * A restore of a chain, and the interval whose entries it may have discarded.
 */
export type Restore = {
    chainId: string;
    lastKept: number;
    fromMs: number;
    toMs: number;
};
