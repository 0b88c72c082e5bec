/**
 * Fetches and verifies a trust file, which `verify` takes as `epochs`. `known` is an earlier
 * result, which is extended. The server must prove `pin`. With `fromPin` a new file starts at the
 * pinned epoch instead of the genesis, and every use needs the pin.
 *
 * @param {Client} client
 * @param {Uint8Array | ArrayBuffer | string} genesis
 * @param {{ known?: Uint8Array, pin?: string, fromPin?: boolean, signal?: AbortSignal }} [options]
 * @returns {Promise<Uint8Array>} Rejects with `InvalidReceipt` if the epochs do not verify, or
 *   conflict with `known`.
 */
export function fetchEpochs(client: Client, genesis: Uint8Array | ArrayBuffer | string, { known, pin, fromPin, signal }?: {
    known?: Uint8Array;
    pin?: string;
    fromPin?: boolean;
    signal?: AbortSignal;
}): Promise<Uint8Array>;
import type { Client } from "./client.js";
