/**
 * The headline of a refusal, and its message on the next line.
 *
 * @param {InvalidReceipt} error
 */
export function describeFailure({ fault, message }: InvalidReceipt): string;
import type { InvalidReceipt } from "./encoding.js";
