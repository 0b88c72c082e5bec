/**
 * A compressed ZIP file of under 4 GiB.
 *
 * @param {Record<string, Blob>} members Their names must be ASCII.
 */
export function zip(members: Record<string, Blob>): Promise<Blob>;
/**
 * Returns a function that drops, page by page, the cosignatures that a verifier does not need. All
 * stay near the period's ends, and elsewhere one of each key in two thirds of the delay.
 *
 * @param {number} sinceMs
 * @param {number} untilMs
 * @param {number} maxDelayMs
 */
export function thinning(sinceMs: number, untilMs: number, maxDelayMs: number): (/** @type {string} */ page: string) => string;
