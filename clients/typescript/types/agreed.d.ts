/**
 * @param {{ topic: string, since: string, until: string }} typed
 * @returns {Expected} An empty field is left undefined.
 */
export function parseScope({ topic, since, until }: {
    topic: string;
    since: string;
    until: string;
}): Expected;
/**
 * Whether the topic and both ends of the period are given.
 *
 * @param {Expected} scope
 */
export function isAgreed({ topic, sinceMs, untilMs }: Expected): boolean;
/**
 * The scope of an auditor's directory, which must have the typed topic.
 *
 * @param {{ topics: string[], period: Omit<Expected, "topic"> }} directory
 * @param {Expected} typed
 * @returns {Expected}
 */
export function scopeOfDirectory({ topics, period }: {
    topics: string[];
    period: Omit<Expected, "topic">;
}, { topic }: Expected): Expected;
/** The headline for a file that passes, while its scope has not been compared. */
export const ENTER_THE_SCOPE: "Enter the agreed topic and period, and check again: this file may be for others.";
import type { Expected } from "./audit.js";
