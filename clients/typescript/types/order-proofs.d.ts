/**
 * Returns a bundle's file of the orders in these records, unless the server proves none of them,
 * and the records for which it proves no order.
 *
 * @param {Client} client
 * @param {Iterable<number>} cited
 * @param {Chain[]} geneses
 */
export function fetchOrders(client: Client, cited: Iterable<number>, geneses: Chain[]): Promise<{
    file: Blob | undefined;
    unproved: number[];
}>;
export const TOPIC: "creto.erasure";
/** The verified orders of a bundle. */
export class ProvedOrders {
    /**
     * @param {Chain[]} trusted
     * @param {Chain[]} others Those of the bundle.
     */
    constructor(trusted: Chain[], others: Chain[]);
    /**
     * Verifies a bundle's file of orders.
     *
     * @param {Source} source
     */
    read(source: Source): Promise<void>;
    /** All `hide` orders, by ascending sequence. */
    hides(): Proved[];
    /**
     * Takes a row of the bundle's extract of `creto.erasure`, and notes which orders it undoes.
     *
     * @param {Entry} entry
     */
    noteUndo({ kind, data, sequence }: Entry): void;
    /**
     * The chain that decided a record in the history of `chainId`.
     *
     * @param {string} chainId
     * @param {bigint} sequence
     * @returns {string}
     */
    decidedBy(chainId: string, sequence: bigint): string;
    /**
     * The order that a row of an extract cites, if that hides the row.
     *
     * Anybody can make a chain that claims to be restored from the auditor's. So the order of a later
     * chain counts for an inherited row only if the auditor knows its admins.
     *
     * @param {string} topic
     * @param {string} chainId
     * @param {{ sequence: bigint, index: number, order: string, reason: string }} row
     */
    covering(topic: string, chainId: string, { sequence, index, order, reason }: {
        sequence: bigint;
        index: number;
        order: string;
        reason: string;
    }): Proved | undefined;
    #private;
}
/** Compares the erased rows of one extract with a bundle's orders. */
export class OrderCheck {
    /**
     * @param {ProvedOrders} orders
     * @param {string} topic
     * @param {string} chainId
     */
    constructor(orders: ProvedOrders, topic: string, chainId: string);
    unproved: ErasedRows;
    /**
     * Takes the rows in the order of the extract.
     *
     * @param {Entry} entry
     */
    add(entry: Entry): void;
    /** A warning for each cited order that seems to be undone. */
    warnings(): string[];
    /** The orders that hide rows, as reports list them. */
    cited(): CitedOrder[];
    #private;
}
export type Span = {
    first: bigint;
    last: bigint;
};
/**
 * A `hide` order whose proof has verified. `isOfKnownAdmins` is whether it is of a chain whose
 * genesis the auditor trusts, or has the admins of one. `signedMs` is the time that the admins
 * signed, and `undoneIn` the record of a later `show` order for some of its positions.
 */
export type Proved = {
    chainId: string;
    timeMs: bigint;
    reason: string;
    spans: Map<string, Span[]>;
    isOfKnownAdmins: boolean;
    sequence: string;
    signedMs: bigint;
    undoneIn?: string;
};
export type CitedOrder = {
    sequence: number;
    time: string;
    reason: string;
    rows: number;
};
import type { Client } from "./client.js";
import type { Chain } from "./genesis.js";
import type { Source } from "./extract.js";
import type { Entry } from "./envelope.js";
import { ErasedRows } from "./erased.js";
