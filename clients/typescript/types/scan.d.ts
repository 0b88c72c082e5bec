/**
 * @param {Source} source
 * @param {Chain} genesis
 * @param {Set<bigint>} wanted The sequences of the records to keep.
 * @param {VerifyOptions & { onEntry?: (entry: Entry) => unknown }} options
 */
export function scanExtract(source: Source, genesis: Chain, wanted: Set<bigint>, { pin, epochs, onEntry }: VerifyOptions & {
    onEntry?: (entry: Entry) => unknown;
}): Promise<{
    extract: import("./extract.js").Extract;
    first: Required<import("./record.js").Point>;
    last: Required<import("./record.js").Point>;
    beganMs: number;
    start: number;
    end: number;
    areDatesChecked: boolean;
    history: History;
    runs: {
        last: bigint;
        fromMs: number;
        toMs: number;
    }[];
    entries: number;
    senders: {
        name: string;
        entries: number;
        silentFromMs: number;
        silentToMs: number;
    }[];
}>;
export type Scan = Awaited<ReturnType<typeof scanExtract>>;
export type Interval = [number, number];
import type { Source } from "./extract.js";
import type { Chain } from "./genesis.js";
import type { VerifyOptions } from "./receipt.js";
import type { Entry } from "./envelope.js";
import { History } from "./history.js";
