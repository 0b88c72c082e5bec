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
 * @param {Omit<Audit, "report">} audit
 * @param {Sources} sources
 */
export function describe(audit: Omit<Audit, "report">, sources: Sources): string;
export function at(timeMs: number): string;
export type Sources = {
    isAnchored: boolean;
    hasUnsigned: boolean;
};
import type { Audit } from "./audit.js";
