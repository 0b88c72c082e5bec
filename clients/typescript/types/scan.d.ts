/**
 * @param {Source} source
 * @param {Chain} genesis
 * @param {Set<bigint>} wanted The sequences of the records to keep.
 * @param {VerifyOptions & { onEntry?: (entry: Entry) => unknown,
 *   testEvents?: TestEvent[], later?: Chain[] }} options
 */
export function scanExtract(source: Source, genesis: Chain, wanted: Set<bigint>, options: VerifyOptions & {
    onEntry?: (entry: Entry) => unknown;
    testEvents?: TestEvent[];
    later?: Chain[];
}): Promise<{
    extract: import("./extract.js").Extract;
    first: Required<import("./record.js").Point>;
    last: Required<import("./record.js").Point>;
    beganMs: number;
    start: number;
    end: number;
    areDatesChecked: boolean;
    undatedEpoch: number | undefined;
    sha256: string;
    history: History;
    /** Whether it is signed by a chain that only claims to be restored from the trusted one. */
    followsRestore: boolean;
    /** The newest record before the period that may have executed a payload. */
    floor: bigint;
    hasFloor: boolean;
    idle: Interval;
    testEvents: {
        text: string;
        timeMs: number;
        folded: string;
        earlierMs: number;
        laterMs: number;
    }[];
    hasSkipped: boolean;
    /**
     * As `History.relate`, which does not know the hash before the first record.
     *
     * @param {Anchor} anchor
     */
    relate(anchor: Anchor): "conflict" | "lost" | "foreign" | "outside" | "same";
    withheld: number;
    incomplete: number;
    runs: Run[];
    entries: number;
    fileEntries: number;
    senders: {
        name: string;
        entries: number;
        silentFromMs: number;
        silentToMs: number;
    }[];
}>;
export type Scan = Awaited<ReturnType<typeof scanExtract>>;
export type Interval = [number, number];
export type TestEvent = {
    text: string;
    timeMs: number;
};
/**
 * The payloads between two anchors, which are all first covered at the same time.
 */
export type Run = {
    last: bigint;
    fromMs: number;
    toMs: number;
    entries: number;
};
import type { Source } from "./extract.js";
import type { Chain } from "./genesis.js";
import type { VerifyOptions } from "./receipt.js";
import type { Entry } from "./envelope.js";
import { History } from "./history.js";
import type { Anchor } from "./record.js";
