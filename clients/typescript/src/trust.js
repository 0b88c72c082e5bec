/**
 * Trust files: the epoch chain that short receipts leave out.
 *
 * @module
 */

import { concatBytes } from "@noble/hashes/utils.js";
import { asBytes, refuse, u32 } from "./encoding.js";
import { conflict, isSameEnd, parsePin } from "./epochs.js";
import { decodeSteps } from "./files.js";
import { verifiedGenesis, verifyEpochs } from "./receipt.js";

/** @import { Client } from "./client.js" */

const MAX_TRUST_FILE = 1 << 30;

/**
 * One response of `GET /v1/epochs`: its unverified steps, and their bytes.
 *
 * @param {Client} client
 * @param {number} from
 * @param {AbortSignal} [signal]
 */
async function fetchPage(client, from, signal) {
  const data = await client.epochs({ from, signal });
  return { steps: decodeSteps(data, "the server did not send epochs"), bytes: data.subarray(4) };
}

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
export async function fetchEpochs(client, genesis, { known, pin, fromPin, signal } = {}) {
  const [anchor, trusted] = [verifiedGenesis(genesis), pin == null ? undefined : parsePin(pin)];
  if (fromPin && !trusted) throw new TypeError("fromPin needs a pin");
  const old = known == null ? u32(0) : asBytes(known, "known");
  const steps = decodeSteps(old);
  const last = steps.at(-1);
  const start = fromPin && trusted?.epoch ? trusted.epoch - 1n : 0n;
  let newest = Number(last?.successors.epoch ?? start);
  if (last) {
    // A server with another history is an error even if it has nothing newer.
    const [served] = (await fetchPage(client, newest - 1, signal)).steps;
    if (served && !isSameEnd(served.end, last.end)) conflict(newest - 1);
  }
  const pages = [old.subarray(4)];
  let [count, size] = [steps.length, old.length];
  for (;;) {
    const page = await fetchPage(client, newest, signal);
    if (page.steps.length === 0) break;
    pages.push(page.bytes);
    count += page.steps.length;
    newest += page.steps.length;
    size += page.bytes.length;
    if (size > MAX_TRUST_FILE) refuse("the server has too many epochs; use fromPin");
  }
  const file = concatBytes(u32(count), ...pages);
  const chain = verifyEpochs(file, anchor, trusted);
  if (trusted) {
    chain.checkPin(trusted);
    if (trusted.epoch > chain.newest) {
      refuse(`the server has not reached the pinned epoch ${trusted.epoch}`);
    }
  }
  return file;
}
