/**
 * Encodes parameters. An array repeats its name, and a missing value leaves it out.
 *
 * @param {Record<string, unknown>} query
 * @param {URLSearchParams} [encoded] The parameters to which they are added.
 */
export function encodeQuery(query: Record<string, unknown>, encoded?: URLSearchParams): URLSearchParams;
/**
 * A URL for messages: without its query, and with a user and a password masked.
 *
 * @param {string} url
 */
export function redacted(url: string): string;
/**
 * Whether another server, or the same one a moment later, may respond differently.
 *
 * @param {{ status: number }} response
 */
export function isPassing({ status }: {
    status: number;
}): boolean;
/**
 * Whether a server refused a request because of its `Valid-Until`.
 *
 * @param {Problem | null | undefined} problem
 */
export function refusesValidity(problem: Problem | null | undefined): boolean;
/**
 * Whether `fetch` is known to have failed before it sent the request. Browsers do not tell.
 *
 * @param {any} error
 */
export function isUnsent(error: any): boolean;
/** @param {Pick<Response, "headers">} response */
export function mediaType(response: Pick<Response, "headers">): string;
/**
 * The milliseconds that `Retry-After` asks for, or 0.
 *
 * @param {Pick<Response, "headers">} response
 */
export function retryAfter(response: Pick<Response, "headers">): number;
/**
 * The error in a response. A proxy may have sent something else than a problem document.
 *
 * @param {Pick<Response, "status">} response
 * @param {Uint8Array} body
 */
export function refusal({ status }: Pick<Response, "status">, body: Uint8Array): Refused;
/**
 * The arguments with which a listener hears that a reader resumes after a restore.
 *
 * @param {{ chain: string, from: number }} resume
 * @returns {[string, { codes: string[], chain: string, from: number }]}
 */
export function restoreWarning({ chain, from }: {
    chain: string;
    from: number;
}): [string, {
    codes: string[];
    chain: string;
    from: number;
}];
/**
 * The error for a successful response that the ledger would not send.
 *
 * @param {string} server
 * @param {Pick<Response, "headers" | "redirected" | "url">} response
 */
export function unexpected(server: string, response: Pick<Response, "headers" | "redirected" | "url">): UnexpectedResponse;
/**
 * Waits for a promise, or rejects as soon as the signal aborts.
 *
 * @template T
 * @param {T | Promise<T>} promise
 * @param {AbortSignal} [signal]
 * @returns {Promise<T>}
 */
export function abortable<T>(promise: T | Promise<T>, signal?: AbortSignal): Promise<T>;
/**
 * @param {number} milliseconds
 * @param {AbortSignal} [signal]
 */
export function pause(milliseconds: number, signal?: AbortSignal): Promise<void>;
/**
 * The chunks of a body, each within `limit` of the one before.
 *
 * @param {Response} response
 * @param {Watchdog} watchdog
 * @param {number} limit
 */
export function chunks(response: Response, watchdog: Watchdog, limit: number): AsyncGenerator<Uint8Array<ArrayBuffer>, void, unknown>;
/**
 * Sends a request, and follows a redirect only if that repeats the request unchanged. `fetch` would
 * turn a submission into a GET.
 *
 * @param {Fetch} send
 * @param {URL} url
 * @param {RequestInit} request
 */
export function exchange(send: Fetch, url: URL, request: RequestInit): Promise<Response>;
export function defaultFetch(url: URL, request: RequestInit): Promise<Response>;
/**
 * One HTTP exchange: proxies, redirects, timeouts, and the errors of a client.
 *
 * @module
 */
/** @import { components } from "./api.js" */
/** @typedef {components["schemas"]["Problem"]} Problem */
/** @typedef {(url: URL, request: RequestInit) => Promise<Response>} Fetch */
/** The content type of a search, a count or an export that has its parameters in its body. */
export const FORM: "application/x-www-form-urlencoded";
export function isLoopback({ hostname }: URL): boolean;
/** No server responded in time. */
export class Unreachable extends Error {
}
/** Something other than the ledger responded, such as a proxy with its sign-in page. */
export class UnexpectedResponse extends Unreachable {
}
/** A server refused the request. The message says what is wrong and what to do. */
export class Refused extends Error {
    /** @param {Problem} problem */
    constructor(problem: Problem);
    problem: {
        answers?: components["schemas"]["BatchAnswer"][];
        code: string;
        detail: string;
        field?: string | null;
        fix?: string | null;
        idempotencyKey?: string;
        resume?: components["schemas"]["ResumePoint"];
        status: number;
        title: string;
        type: string;
        validUntil?: number;
    };
    /**
     * The index of the character (code point) at which a `query` is not understood.
     *
     * @returns {number | undefined}
     */
    get position(): number | undefined;
}
/** Aborts an exchange that stays silent for too long, or whose caller aborts. */
export class Watchdog {
    /** @param {AbortSignal} [parent] */
    constructor(parent?: AbortSignal);
    get signal(): AbortSignal;
    /** @param {number} milliseconds The silence from now on that is too long. */
    allow(milliseconds: number): void;
    /** Allows any silence, until the next `allow`. */
    suspend(): void;
    /** Ends the exchange. */
    close(): void;
    #private;
}
export type Problem = components["schemas"]["Problem"];
export type Fetch = (url: URL, request: RequestInit) => Promise<Response>;
import type { components } from "./api.js";
