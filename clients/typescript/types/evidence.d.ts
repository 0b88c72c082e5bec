/** @param {Evidence} evidence */
export function sequencesIn({ earlier }: Evidence): Promise<bigint[]>;
/**
 * @param {Uint8Array} bytes
 * @param {Chain} genesis
 * @param {VerifyOptions} options
 */
export function scanReceipt(bytes: Uint8Array, genesis: Chain, options: VerifyOptions): {
    receipt: import("./receipt.js").Receipt;
    areDatesChecked: boolean;
    undatedEpoch: number | undefined;
    history: History;
};
/**
 * @param {History} own
 * @param {Evidence} evidence
 */
export function compare(own: History, evidence: Evidence): Promise<{
    notes: string[];
    warnings: string[];
}>;
/**
 * `earlier` maps names to receipts, proof files and extracts. `restored` has the geneses of any
 * newer chains that they, or an extract, are from. `nowMs` replaces the clock.
 */
export type Evidence = VerifyOptions & {
    earlier?: Record<string, Uint8Array | Blob>;
    restored?: Uint8Array[];
    nowMs?: number;
};
import type { Chain } from "./genesis.js";
import type { VerifyOptions } from "./receipt.js";
import { History } from "./history.js";
