/**
 * A duration, rounded down to its largest unit that leaves at least 2.
 *
 * @param {number} ms
 */
export function span(ms: number): string;
/**
 * @param {Extract} extract
 * @param {Expected} expected
 */
export function checkScope(extract: Extract, { topic, sinceMs, untilMs }: Expected): void;
/**
 * Verifies an extract as `verifyExtract` does, and compares it with other evidence.
 *
 * @param {Source} extract
 * @param {Uint8Array | ArrayBuffer | string} genesis
 * @param {AuditOptions} [options]
 * @returns {Promise<Audit>} A contradiction rejects with `Conflict`. A gap only sets the verdict,
 *   so check `isComplete`.
 */
export function auditExtract(extract: Source, genesis: Uint8Array | ArrayBuffer | string, options?: AuditOptions): Promise<Audit>;
/**
 * If the auditor kept the unsigned files, all add up. Otherwise each must cover the period.
 *
 * @param {Scan} scan
 * @param {(Anchors & { name: string })[]} files
 * @param {{ maxDelayMs: number, nowMs?: number, notes: string[], warnings: string[],
 *   isKept: boolean, orders?: OrderCheck, allowsDigests?: boolean,
 *   allowUnanchored?: boolean }} options
 * @returns {Audit}
 */
export function judge(scan: Scan, files: (Anchors & {
    name: string;
})[], options: {
    maxDelayMs: number;
    nowMs?: number;
    notes: string[];
    warnings: string[];
    isKept: boolean;
    orders?: OrderCheck;
    allowsDigests?: boolean;
    allowUnanchored?: boolean;
}): Audit;
/**
 * As `auditExtract`, for a receipt or proof file.
 *
 * @param {Uint8Array | ArrayBuffer} receipt
 * @param {Uint8Array | ArrayBuffer | string} genesis
 * @param {Evidence} [options]
 * @returns {Promise<{ notes: string[], warnings: string[] }>}
 */
export function auditReceipt(receipt: Uint8Array | ArrayBuffer, genesis: Uint8Array | ArrayBuffer | string, options?: Evidence): Promise<{
    notes: string[];
    warnings: string[];
}>;
/**
 * The scope that an extract must have, as far as it is given.
 */
export type Expected = {
    topic?: string;
    sinceMs?: number;
    untilMs?: number;
};
/**
 * `anchors` maps names to anchor files. Witnessed ones need `policy`. Unsigned ones count only if
 * you kept them yourself. `allowUnanchored` lets an extract without anchors be complete.
 */
export type AuditOptions = Evidence & Expected & {
    anchors?: Record<string, Source | string>;
    policy?: Uint8Array | string;
    maxDelayMs?: number;
    allowErased?: boolean;
    allowUnanchored?: boolean;
    onEntry?: (entry: Entry) => unknown;
};
/**
 * All that is known about an extract.
 */
export type Audit = {
    /**
     * What the file proves by itself.
     */
    extract: Extract;
    /**
     * With gaps, the gravest kind. Only the audit of a bundle can find a test
     * event `missing`, an erased row `unproved`, or content `withheld` without the auditor's consent.
     */
    verdict: "witnessed" | "erased" | "withheld" | "unanchored" | "unproved" | "missing" | Gap["kind"];
    /**
     * Whether the check passes: the verdict is `witnessed`, or
     * `unanchored` and that is allowed, and no warning weakens it.
     */
    isComplete: boolean;
    chainName: string;
    createdMs: number;
    /**
     * The start of the period or, if it has none, of the chain.
     */
    startMs: number;
    endMs: number;
    entries: number;
    /**
     * The entries that are not known to be file entries.
     */
    events: number;
    /**
     * The entries that describe imported files.
     */
    fileEntries: number;
    firstChainHash: string;
    lastChainHash: string;
    senders: {
        name: string;
        entries: number;
        silentFromMs: number;
        silentToMs: number;
    }[];
    restores: Restore[];
    /**
     * The intervals for which the anchors do not vouch.
     */
    gaps: Gap[];
    /**
     * If anchors were given: the earliest sighting.
     */
    firstSightingMs?: number | null | undefined;
    /**
     * The start of the longest interval of the period without any.
     */
    pauseFromMs?: number | undefined;
    pauseToMs?: number | undefined;
    /**
     * One for each restore.
     */
    lostTails: LostTail[];
    periodMs: number;
    witnessedMs: number;
    /**
     * A lower bound: the entries between two anchors count only if
     * none is in a gap.
     */
    witnessedEntries: number;
    withheldEntries: number;
    /**
     * The large events that cannot be reassembled from the parts
     * in the extract. Absent if there are none.
     */
    incompleteEntries?: number | undefined;
    /**
     * How many anchored records restores discarded.
     */
    cutRecords: number;
    /**
     * The start of the longest interval without a payload of any topic.
     */
    idleFromMs: number;
    idleToMs: number;
    missingTestEvents: TestEvent[];
    testEvents: TestResult[];
    /**
     * If erased rows were compared with a bundle's orders: those that
     * hide rows.
     */
    orders?: CitedOrder[] | undefined;
    /**
     * The number of erased rows that none of them covers.
     */
    unprovedPayloads?: number | undefined;
    /**
     * The first 1,000 of those.
     */
    unproved?: ErasedRow[] | undefined;
    witnesses: string[];
    /**
     * The hashes of the inputs.
     */
    files: {
        name: string;
        sha256: string;
    }[];
    notes: string[];
    warnings: string[];
    /**
     * All lines that `cretoai verify` prints.
     */
    report: string;
};
/**
 * What became of a test event: `found`, `early`, `late`, `missing`, `pending` or `outside`.
 */
export type TestResult = TestEvent & {
    status: string;
    delayMs: number | null;
    message: string;
};
import type { Extract } from "./extract.js";
import type { Source } from "./extract.js";
import type { Scan } from "./scan.js";
import type { Anchors } from "./anchors.js";
import type { OrderCheck } from "./order-proofs.js";
import type { Evidence } from "./evidence.js";
import type { Entry } from "./envelope.js";
import type { Gap } from "./coverage.js";
import type { Restore } from "./record.js";
import type { LostTail } from "./observation.js";
import type { TestEvent } from "./scan.js";
import type { CitedOrder } from "./order-proofs.js";
import type { ErasedRow } from "./erased.js";
