/**
 * Records without their payloads.
 *
 * @module
 */

import { bytesToHex } from "@noble/hashes/utils.js";
import { proposalDigest } from "./certificates.js";
import { tagged, u64 } from "./encoding.js";

/**
 * A record that some file names. A plain receipt does not have its time.
 *
 * @typedef {{ chainId: string, sequence: bigint, chainHash: string, timeMs?: number }} Point
 */
/**
 * A commitment to a chain's history up to one record.
 *
 * @typedef {Required<Point>} Anchor
 */
/**
 * A restore of a chain, and the interval whose entries it may have discarded.
 *
 * @typedef {{ chainId: string, lastKept: number, fromMs: number, toMs: number }} Restore
 */

/**
 * @param {Uint8Array} chainId
 * @param {bigint} epoch
 * @param {{ previous: Uint8Array, sequence: bigint, bytes: Uint8Array }} proposal
 * @param {...Uint8Array} roots The Merkle roots of the record's vertices and outcomes.
 */
export function chainHashOf(chainId, epoch, { previous, sequence, bytes }, ...roots) {
  const digest = proposalDigest(chainId, epoch, bytes);
  return tagged("creto record v2", previous, u64(sequence), digest, ...roots);
}

/**
 * @param {Uint8Array} chain
 * @param {{ sequence: bigint, timeMs: bigint }} proposal
 * @param {Uint8Array} hash
 * @returns {Anchor}
 */
export function anchorOf(chain, { sequence, timeMs }, hash) {
  const [chainId, chainHash] = [bytesToHex(chain), bytesToHex(hash)];
  return { chainId, sequence, chainHash, timeMs: Number(timeMs) };
}
