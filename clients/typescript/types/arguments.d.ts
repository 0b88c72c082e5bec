/**
 * An object of options. Unknown ones are ignored, unless they are a misspelt one.
 *
 * @template {object} T
 * @param {T | undefined} options
 * @returns {Partial<T>}
 */
export function checkedOptions<T extends object>(options: T | undefined): Partial<T>;
/**
 * The options of a raw payload.
 *
 * @template {object} T
 * @param {T | undefined} options
 */
export function submitOptions<T extends object>(options: T | undefined): Partial<T>;
/**
 * An optional string.
 *
 * @param {string} name
 * @param {unknown} value
 */
export function text(name: string, value: unknown): string | undefined;
/** 16 random bytes in hexadecimal. Browsers have `crypto.randomUUID` only for pages with TLS. */
export function randomKey(): string;
/**
 * The topic, key and time of a submission.
 *
 * @param {{ topic?: unknown, idempotencyKey?: unknown, validUntil?: unknown }} given
 * @param {string} [where] The payload of a batch that has them.
 * @param {number} [defaultUntil]
 */
export function naming(given: {
    topic?: unknown;
    idempotencyKey?: unknown;
    validUntil?: unknown;
}, where?: string, defaultUntil?: number): {
    topic: string | undefined;
    idempotencyKey: string | undefined;
    validUntil: number | undefined;
};
/**
 * A copy of the data, which the caller cannot change between two attempts.
 *
 * @param {any} data
 * @returns {Uint8Array<ArrayBuffer>}
 */
export function payloadBytes(data: any): Uint8Array<ArrayBuffer>;
/**
 * The payloads of a batch, each as an object of its own.
 *
 * Without a key in `defaults` they are the caller's objects, which keep their random keys for a
 * retry. With one they are copies, and have the keys that a server derives from a batch's
 * `Idempotency-Key`.
 *
 * @param {Iterable<BatchedPayload>} payloads
 * @param {ReturnType<typeof naming>} defaults
 */
export function batch(payloads: Iterable<BatchedPayload>, { topic, idempotencyKey: key, validUntil }: ReturnType<typeof naming>): {
    data: string;
    idempotencyKey?: string | null;
    topic?: string | null;
    validUntil?: number | null;
}[];
/**
 * A payload of a batch as it is sent.
 *
 * @param {BatchedPayload} payload
 * @param {string | undefined} topic The batch's.
 */
export function onWire(payload: BatchedPayload, topic: string | undefined): {
    topic: string | undefined;
    idempotencyKey: string | undefined;
    validUntil: number | undefined;
    data: string;
};
/**
 * The payloads of a batch, as they go into requests.
 *
 * @param {BatchedPayload[]} payloads
 */
export function parts(payloads: BatchedPayload[]): Generator<{
    data: string;
    idempotencyKey?: string | null;
    topic?: string | null;
    validUntil?: number | null;
}[], void, unknown>;
/**
 * @template {object} T
 * @param {T | undefined} options
 * @param {string[]} names
 */
export function only<T extends object>(options: T | undefined, names: string[]): Partial<T>;
export type BatchedPayload = components["schemas"]["BatchedPayload"];
import type { components } from "./api.js";
