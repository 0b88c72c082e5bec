/**
 * The number of leading items that pass a test, by binary search.
 *
 * @template T
 * @param {T[]} items
 * @param {(item: T) => boolean} test
 */
export function partitionPoint<T>(items: T[], test: (item: T) => boolean): number;
/** @import { Chain } from "./genesis.js" */
/** @import { Point, Restore } from "./record.js" */
/** The file contradicts an earlier file or an anchor. */
export class Conflict extends InvalidReceipt {
    /**
     * The conflict at which a monitor stopped.
     *
     * @param {string} directory
     */
    static kept(directory: string): Conflict;
    /**
     * @param {string} name
     * @param {Point} point
     * @param {string} [extent] The end of the message.
     */
    constructor(name: string, { sequence, chainId }: Point, extent?: string);
}
/** Some records of a verified file: the first, the last, and those that other files name. */
export class History {
    /**
     * @param {Chain[]} chains The file's chain and those that it continues, newest first.
     * @param {Point[]} points
     * @param {Restore[]} restores
     */
    constructor(chains: Chain[], points: Point[], restores?: Restore[]);
    chains: {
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
    restores: Restore[];
    points: Map<bigint, Point>;
    /**
     * The number of records that restores discarded, as far as these anchors show.
     *
     * @param {Point[]} lost
     */
    countCut(lost: Point[]): number;
    /** @param {Point} point */
    relate({ chainId, sequence, chainHash, timeMs }: Point): "conflict" | "lost" | "foreign" | "outside" | "same";
    #private;
}
import { InvalidReceipt } from "./encoding.js";
import type { Point } from "./record.js";
import type { Restore } from "./record.js";
import type { Chain } from "./genesis.js";
