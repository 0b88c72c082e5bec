/**
 * Faster hashes for the page, which may verify millions of entries.
 *
 * @module
 */

import { createDeriveKey } from "blake3-jit";
import { createSHA256 } from "hash-wasm";
import { hashes } from "../src/encoding.js";

/** @param {string} tag */
function deriveBlake3(tag) {
  const hasher = createDeriveKey(tag);
  return (/** @type {Uint8Array[]} */ parts) => {
    hasher.reset();
    for (const part of parts) hasher.update(part);
    return hasher.finalize();
  };
}

async function createSha256() {
  const hasher = await createSHA256();
  const update = (/** @type {Uint8Array} */ bytes) => hasher.update(bytes);
  return { update, digest: () => hasher.digest("binary") };
}

/** Replaces the package's hashes. Where WebAssembly is turned off, its SHA-256 stays. */
export async function useFastHashes() {
  hashes.deriveBlake3 = deriveBlake3;
  const shared = await createSHA256().catch(() => undefined);
  if (!shared) return;
  hashes.sha256 = (bytes) => shared.init().update(bytes).digest("binary");
  hashes.createSha256 = createSha256;
}
