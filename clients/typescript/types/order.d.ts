/**
 * The order in a payload, if that has the form of one. `signed` has the bytes that the admins sign,
 * together with the chain id.
 *
 * @param {Uint8Array} data
 */
export function decodeOrder(data: Uint8Array): {
    signed: Uint8Array<ArrayBufferLike>;
    signatures: {
        admin: number;
        signature: Uint8Array<ArrayBufferLike>;
    }[];
    timeMs: bigint;
    verb: string;
    reason: string;
    targets: {
        topic: string;
        spans: {
            first: bigint;
            last: bigint;
        }[];
    }[];
    chainId: Uint8Array<ArrayBufferLike>;
} | undefined;
/**
 * Spells out a payload that has the form of an order.
 *
 * @param {Uint8Array} data
 */
export function describeOrder(data: Uint8Array): {
    reason: string;
    targets: string;
    verb: string;
} | undefined;
export const REASONS: string[];
export function position(sequence: bigint, index: number): Position;
/**
 * The sequence of a record in the upper bits, and the index of a payload in the lower 32.
 */
export type Position = bigint;
export type SignedOrder = NonNullable<ReturnType<typeof decodeOrder>>;
