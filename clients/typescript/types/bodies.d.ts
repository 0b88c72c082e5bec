/**
 * A parser for JSON objects that have this field.
 *
 * @param {string} field
 * @param {(value: any) => boolean} isValid
 * @returns {Parser}
 */
export function json(field: string, isValid?: (value: any) => boolean): Parser;
/**
 * The server-sent events in a body.
 *
 * @param {AsyncIterable<Uint8Array>} body
 */
export function events(body: AsyncIterable<Uint8Array>): AsyncGenerator<{
    event: string;
    id: string;
    data: string;
}, void, unknown>;
/**
 * Parsers of the bodies that the ledger sends.
 *
 * @module
 */
/**
 * Gives no result for a foreign body.
 *
 * @typedef {(body: Uint8Array, type: string, headers?: Headers) => any} Parser
 */
/** @type {Parser} */
export const octets: Parser;
export function isExport(type: string): boolean;
export const payloadStatus: Parser;
/**
 * Gives no result for a foreign body.
 */
export type Parser = (body: Uint8Array, type: string, headers?: Headers) => any;
