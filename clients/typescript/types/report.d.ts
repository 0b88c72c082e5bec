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
 * The first line of the report: a sentence that needs no knowledge of the ledger.
 *
 * @param {Omit<Audit, "report">} audit
 * @param {Sources} sources
 */
export function headline(audit: Omit<Audit, "report">, { allowUnanchored, hasUnsigned }: Sources): string;
/**
 * What the observers saw, in words, if anchors were given.
 *
 * @param {Omit<Audit, "report">} audit
 */
export function observed(audit: Omit<Audit, "report">): string | null;
/**
 * A sentence for each restore in the period, about the records that it discarded.
 *
 * @param {Omit<Audit, "report">} audit
 */
export function describeLostTails({ lostTails }: Omit<Audit, "report">): string[];
/**
 * The report without its headline.
 *
 * @param {Omit<Audit, "report">} audit
 * @param {Sources} sources
 */
export function describe(audit: Omit<Audit, "report">, sources: Sources): string;
export function at(timeMs: number): string;
export type Sources = {
    isAnchored: boolean;
    allowUnanchored: boolean;
    hasUnsigned: boolean;
};
import type { Audit } from "./audit.js";
