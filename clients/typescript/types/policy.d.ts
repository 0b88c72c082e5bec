/**
 * A text file as editors and shells save it.
 *
 * @param {Uint8Array | string} file
 */
export function textOf(file: Uint8Array | string): string;
export class Key {
    /** @param {string} text */
    static parse(text: string): Key;
    /**
     * @param {string} name
     * @param {number} kind
     * @param {Uint8Array} bytes
     */
    constructor(name: string, kind: number, bytes: Uint8Array);
    name: string;
    kind: number;
    bytes: Uint8Array<ArrayBufferLike>;
    isPostQuantum: boolean;
    id: Uint8Array<ArrayBuffer>;
    label: string;
    /**
     * The signature in a line of a note, if the line names this key.
     *
     * @param {string} line
     */
    signature(line: string): Uint8Array<ArrayBuffer> | undefined;
    /**
     * The time of a valid cosignature in milliseconds, or 0 for a log's valid signature.
     *
     * @param {{ origin: string, size: number, root: Uint8Array }} checkpoint
     * @param {Uint8Array} signature
     */
    verify({ origin, size, root }: {
        origin: string;
        size: number;
        root: Uint8Array;
    }, signature: Uint8Array): number | undefined;
}
/** A policy with exactly one log, because two logs can hold two histories. */
export class Policy {
    /**
     * One policy for each origin: that of the file, and each later log from its time on.
     *
     * @param {Uint8Array} file
     * @param {{ log: Key, sinceMs: number }[]} later
     */
    static withOrigins(file: Uint8Array, later: {
        log: Key;
        sinceMs: number;
    }[]): Policy[];
    /** @param {Uint8Array | string} file */
    constructor(file: Uint8Array | string);
    /** @type {Key[]} */
    witnesses: Key[];
    /** The time for which `log` vouches, in Unix milliseconds. */
    window: {
        fromMs: number;
        toMs: number;
    };
    sha256: string;
    log: Key;
    /** The file's own log, which a later origin may have replaced. */
    firstLog: string;
    /**
     * A witness, and those that share a group of threshold 1 with it: each can replace it.
     *
     * @param {number} nth
     */
    peers(nth: number): number[];
    /** @param {(nth: number) => boolean} vouches */
    isQuorum(vouches: (nth: number) => boolean): boolean;
    get hasDisjointQuorums(): boolean;
    #private;
}
