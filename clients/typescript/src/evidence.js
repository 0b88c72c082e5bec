/**
 * Compares a verified file with earlier receipts, proof files and extracts.
 *
 * @module
 */

import { bytesToHex } from "@noble/hashes/utils.js";
import { asBytes, equal, rethrowAsOwn } from "./encoding.js";
import { headOfExtract } from "./extract.js";
import { decodeReceipt } from "./files.js";
import { Conflict, History } from "./history.js";
import { chainHashes, verifiedGenesis, verifyAgainst } from "./receipt.js";
import { scanExtract } from "./scan.js";

/** @import { Chain } from "./genesis.js" */
/** @import { VerifyOptions } from "./receipt.js" */

/**
 * `earlier` maps names to receipts, proof files and extracts. `restored` has the geneses of any
 * newer chains that they, or an extract, are from. `nowMs` replaces the clock.
 *
 * @typedef {VerifyOptions & { earlier?: Record<string, Uint8Array | Blob>,
 *   restored?: Uint8Array[], nowMs?: number }} Evidence
 */

/** @param {Uint8Array | Blob} file */
async function open(file) {
  const inner = (await headOfExtract(file))?.receipt;
  const bytes = inner ?? asBytes(file instanceof Blob ? await file.arrayBuffer() : file, "earlier");
  return { bytes, isExtract: Boolean(inner), receipt: decodeReceipt(bytes).receipt };
}

/** @param {Evidence} evidence */
export async function sequencesIn({ earlier = {} }) {
  const sequences = [];
  for (const [name, file] of Object.entries(earlier)) {
    const { receipt } = await open(file).catch((error) => rethrowAsOwn(error, name));
    sequences.push(...chainHashes(receipt).map((it) => it.sequence));
  }
  return sequences;
}

/**
 * @param {Uint8Array} bytes
 * @param {Chain} genesis
 * @param {VerifyOptions} options
 */
export function scanReceipt(bytes, genesis, options) {
  const { receipt, areDatesChecked, undatedEpoch } = verifyAgainst(bytes, genesis, options);
  const points = chainHashes(decodeReceipt(bytes).receipt).map(({ sequence, chainHash }, nth) => ({
    chainId: receipt.chainId,
    sequence,
    chainHash: bytesToHex(chainHash),
    timeMs: nth === 0 ? receipt.timeMs : undefined,
  }));
  return { receipt, areDatesChecked, undatedEpoch, history: new History([genesis], points) };
}

/**
 * Verifies an earlier file, unless the genesis of its chain is unknown.
 *
 * @param {Uint8Array | Blob} file
 * @param {History} own
 * @param {Evidence} evidence
 */
async function historyOf(file, own, { pin, epochs, restored = [] }) {
  const { bytes, isExtract, receipt } = await open(file);
  const chains = [...own.chains, ...restored.map(verifiedGenesis)];
  const genesis = chains.find((it) => equal(it.chainId, receipt.chainId));
  if (!genesis) return undefined;
  const trust = genesis === own.chains[0] ? { pin, epochs } : {};
  if (!isExtract) return scanReceipt(bytes, genesis, trust).history;
  return (await scanExtract(file, genesis, new Set(own.points.keys()), trust)).history;
}

/**
 * @param {History} own
 * @param {Evidence} evidence
 */
export async function compare(own, evidence) {
  const notes = [];
  const warnings = [];
  for (const [name, file] of Object.entries(evidence.earlier ?? {})) {
    const other = await historyOf(file, own, evidence).catch((error) => rethrowAsOwn(error, name));
    const relations = new Set();
    for (const point of other?.points.values() ?? []) {
      if (relations.add(own.relate(point)).has("conflict")) throw new Conflict(name, point);
    }
    if (relations.has("lost")) {
      warnings.push(`lost: a restore discarded a record that ${name} proves`);
    } else if (relations.has("same")) {
      notes.push(`${name} agrees with this history`);
    } else {
      const why = other ? "they share no record" : "it is of another chain";
      warnings.push(`${name} was not compared: ${why}`);
    }
  }
  return { notes, warnings };
}
