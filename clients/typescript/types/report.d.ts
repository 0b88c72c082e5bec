/**
 * A duration in words, in its largest unit that leaves at least 2.
 *
 * @param {number} ms
 */
export function duration(ms: number): string;
/**
 * A topic in quotes. One that is not ASCII may be a look-alike, so its escapes follow.
 *
 * @param {string} topic
 */
export function spelled(topic: string): string;
/**
 * Whether content is missing without a proved order. Removing content needs no key.
 *
 * @param {Omit<Audit, "report">} audit
 */
export function lacksOrders(audit: Omit<Audit, "report">): boolean;
/**
 * @param {Omit<Audit, "report">} audit
 * @param {Sources} sources
 */
export function describe(audit: Omit<Audit, "report">, sources: Sources): string;
export const CONTENT_IS_MISSING: "content is missing, and anybody who handled the file could have removed it";
export const AFTER_FAILURE: string;
export function at(timeMs: number): string;
export type Sources = {
    isAnchored: boolean;
    hasUnsigned: boolean;
};
import type { Audit } from "./audit.js";
