/** @param {Reader} reader */
export function readErasure(reader: Reader): {
    order: string;
    reason: string;
};
/**
 * Call it last, so that it hides no graver fault.
 *
 * @param {number} count
 * @param {boolean | undefined} isAllowed
 */
export function checkErased(count: number, isAllowed: boolean | undefined): void;
/**
 * A line for each of the first rows, and one for the others.
 *
 * @param {string} label
 * @param {number} count
 * @param {ErasedRow[]} listed
 */
export function describeRows(label: string, count: number, listed: ErasedRow[]): Generator<string, void, unknown>;
/** @import { Reader } from "./encoding.js" */
/** @import { Entry } from "./envelope.js" */
/**
 * A payload without its content, as reports list it.
 *
 * @typedef {object} ErasedRow
 * @property {number} sequence
 * @property {number} index
 * @property {string} time The record's time in RFC 3339.
 * @property {string} id
 * @property {string} order The sequence of the record that is claimed to hold the order.
 * @property {string} reason The name of the claimed reason, or its code if that is unknown.
 */
/** These topics account for what the owner did to the ledger. */
export const PROTECTED_TOPICS: string[];
/** An otherwise valid extract has erased rows, and the caller has not allowed any. */
export class ErasedContent extends InvalidReceipt {
}
/** Counts the erased rows of an extract, and lists the first ones. */
export class ErasedRows {
    count: number;
    /** @type {ErasedRow[]} */
    listed: ErasedRow[];
    /**
     * @param {{ sequence: bigint, index: number, timeMs: bigint, id: string }} position
     * @param {ReturnType<typeof readErasure>} claim
     * @returns {Entry}
     */
    add(position: {
        sequence: bigint;
        index: number;
        timeMs: bigint;
        id: string;
    }, claim: ReturnType<typeof readErasure>): Entry;
    lines(): Generator<string, void, unknown>;
}
/**
 * A payload without its content, as reports list it.
 */
export type ErasedRow = {
    sequence: number;
    index: number;
    /**
     * The record's time in RFC 3339.
     */
    time: string;
    id: string;
    /**
     * The sequence of the record that is claimed to hold the order.
     */
    order: string;
    /**
     * The name of the claimed reason, or its code if that is unknown.
     */
    reason: string;
};
import type { Reader } from "./encoding.js";
import { InvalidReceipt } from "./encoding.js";
import type { Entry } from "./envelope.js";
