/**
 * Returns zeroed bytes. Short arrays share a buffer, as those of Node.js's `Buffer` do, because a
 * buffer of its own costs more than hashing an entry.
 *
 * @param {number} length
 * @returns {Uint8Array}
 */
export function allocate(length: number): Uint8Array;
/** @param {Uint8Array} bytes */
export function copyOf(bytes: Uint8Array): Uint8Array<ArrayBufferLike>;
/**
 * The UTF-8 of a text. For short ASCII, a browser's encoder is slower than this loop.
 *
 * @param {string} text
 */
export function encodeText(text: string): Uint8Array<ArrayBufferLike>;
/**
 * @typedef {"altered" | "other-ledger" | "other-scope" | "conflict" | "own-file" | "input"} Fault
 */
/**
 * @param {string} why
 * @param {Fault} [fault]
 * @returns {never}
 */
export function refuse(why: string, fault?: Fault): never;
/**
 * Throws an error again. A refusal gets the name of what was refused, which was handed over.
 *
 * @param {string} name
 * @param {unknown} error
 * @returns {never}
 */
export function rethrowAs(name: string, error: unknown): never;
/**
 * Throws an error again. A refusal is blamed on one of the reader's own files.
 *
 * @param {unknown} error
 * @param {string} [name]
 * @returns {never}
 */
export function rethrowAsOwn(error: unknown, name?: string): never;
/**
 * Reads one of the reader's own files.
 *
 * @template T
 * @param {() => T} read
 * @param {string} [name]
 */
export function readOwn<T>(read: () => T, name?: string): T;
/** @param {Uint8Array} bytes */
export function decodeText(bytes: Uint8Array): string;
/**
 * The BLAKE3 hash of the parts, within the domain of a tag.
 *
 * @param {string} tag
 * @param {...Uint8Array} parts
 * @returns {Uint8Array}
 */
export function tagged(tag: string, ...parts: Uint8Array[]): Uint8Array;
/**
 * @param {bigint} number
 * @returns {Uint8Array}
 */
export function u64(number: bigint): Uint8Array;
/**
 * @param {number} number
 * @returns {Uint8Array}
 */
export function u32(number: number): Uint8Array;
/**
 * @param {Uint8Array | undefined} a
 * @param {Uint8Array | undefined} b
 */
export function equal(a: Uint8Array | undefined, b: Uint8Array | undefined): boolean;
/**
 * A topic in quotes. Whoever chose it cannot make it look like more of the sentence.
 *
 * @param {string} topic
 */
export function quoted(topic: string): string;
/**
 * A view of binary input. Anything else is a mistake of the caller, and not an invalid receipt.
 *
 * @param {unknown} value
 * @param {string} name
 * @returns {Uint8Array}
 */
export function asBytes(value: unknown, name: string): Uint8Array;
export const VERSION: 1;
/** The receipt proves nothing. The message says why. */
export class InvalidReceipt extends Error {
    /**
     * The kind of cause. Each one has another remedy.
     *
     * @type {Fault}
     */
    fault: Fault;
}
/** Reads canonical borsh. Every read is checked against the end of the bytes. */
export class Reader {
    /** @param {Uint8Array} data */
    constructor(data: Uint8Array);
    /** @type {Uint8Array} */
    data: Uint8Array;
    at: number;
    /** @param {number} count */
    skip(count: number): number;
    /**
     * @param {number} count
     * @returns {Uint8Array}
     */
    take(count: number): Uint8Array;
    u8(): number;
    u32(): number;
    u64(): bigint;
    /** @param {number} count */
    tag(count: number): number;
    /** @returns {Uint8Array} */
    hash(): Uint8Array;
    text(): string;
    /**
     * @template T
     * @param {() => T} read
     * @returns {T | undefined}
     */
    option<T>(read: () => T): T | undefined;
    /**
     * @template T
     * @param {() => T} read
     */
    list<T>(read: () => T): T[];
    /**
     * Reads a value, and returns its bytes with it, because hashes cover those.
     *
     * @template T
     * @param {() => T} read
     * @returns {[T, Uint8Array]}
     */
    withBytes<T>(read: () => T): [T, Uint8Array];
    version(): void;
}
/**
 * The hashes that run once or more for each entry. The standalone verifier replaces them with
 * faster ones that the package does not depend on.
 *
 * @type {{
 *   deriveBlake3: (tag: string) => (parts: Uint8Array[]) => Uint8Array,
 *   sha256: (bytes: Uint8Array) => Uint8Array,
 *   createSha256: () => Promise<{ update(bytes: Uint8Array): unknown, digest(): Uint8Array }>,
 * }}
 */
export const hashes: {
    deriveBlake3: (tag: string) => (parts: Uint8Array[]) => Uint8Array;
    sha256: (bytes: Uint8Array) => Uint8Array;
    createSha256: () => Promise<{
        update(bytes: Uint8Array): unknown;
        digest(): Uint8Array;
    }>;
};
export type Fault = "altered" | "other-ledger" | "other-scope" | "conflict" | "own-file" | "input";
