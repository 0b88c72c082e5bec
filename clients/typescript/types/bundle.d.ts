/**
 * Verifies a bundle, and judges it by the auditor's directory alone. `onEntry` gets each topic's
 * entries before they are known to be valid, and `onProgress` the share of the bytes that are read.
 *
 * @param {Record<string, Blob>} directory The files by their paths within the directory.
 * @param {Blob} file The bundle, such as a `File` or the result of `fs.openAsBlob`.
 * @param {{ nowMs?: number, onEntry?: (topic: string, entry: Entry) => unknown,
 *   onProgress?: (share: number) => unknown }} [options]
 * @returns {Promise<BundleAudit>} A contradiction rejects with `Conflict`, and any other fault with
 *   `InvalidReceipt`; a gap only sets the verdict.
 */
export function auditBundle(directory: Record<string, Blob>, file: Blob, options?: {
    nowMs?: number;
    onEntry?: (topic: string, entry: Entry) => unknown;
    onProgress?: (share: number) => unknown;
}): Promise<BundleAudit>;
export type BundleAudit = {
    /**
     * The gravest verdict. Only `witnessed` passes.
     */
    verdict: Audit["verdict"];
    /**
     * Those of the directory's topics, in its order.
     */
    audits: Audit[];
    notes: string[];
    /**
     * All lines that `cretoai audit check` prints.
     */
    report: string;
};
import type { Entry } from "./envelope.js";
import type { Audit } from "./audit.js";
