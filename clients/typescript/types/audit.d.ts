/**
 * Verifies an extract as `verifyExtract` does, and compares it with other evidence.
 *
 * @param {Source} extract
 * @param {Uint8Array | ArrayBuffer | string} genesis
 * @param {AuditOptions} [options]
 * @returns {Promise<Audit>} A contradiction rejects with `Conflict`; a gap only sets the verdict.
 */
export function auditExtract(extract: Source, genesis: Uint8Array | ArrayBuffer | string, options?: AuditOptions): Promise<Audit>;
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
 * `anchors` maps names to the contents of anchor files. Witnessed ones need `policy`.
 */
export type AuditOptions = Evidence & {
    anchors?: Record<string, Uint8Array | string>;
    policy?: Uint8Array | string;
    maxDelayMs?: number;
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
     * With gaps, the gravest kind.
     */
    verdict: "witnessed" | "unanchored" | Gap["kind"];
    /**
     * Whether `--strict` passes.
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
    notes: string[];
    warnings: string[];
    /**
     * All lines that `cretoai verify` prints.
     */
    report: string;
};
import type { Source } from "./extract.js";
import type { Evidence } from "./evidence.js";
import type { Entry } from "./envelope.js";
import type { Extract } from "./extract.js";
import type { Gap } from "./coverage.js";
import type { Restore } from "./record.js";
