/**
 * The format of an erasure order. Nothing here verifies a signature.
 *
 * @module
 */

import { utf8ToBytes } from "@noble/hashes/utils.js";
import { SIGNATURE_BYTES } from "./certificates.js";
import { InvalidReceipt, Reader, equal, quoted } from "./encoding.js";

/**
 * The sequence of a record in the upper bits, and the index of a payload in the lower 32.
 *
 * @typedef {bigint} Position
 */
/** @typedef {NonNullable<ReturnType<typeof decodeOrder>>} SignedOrder */

const MAGIC = utf8ToBytes("creto erasure\x01");
const VERBS = ["show", "hide"];
export const REASONS = ["other", "secret", "personal-data", "wrong-import", "legal"];

/**
 * @param {bigint} sequence
 * @param {number} index
 * @returns {Position}
 */
export const position = (sequence, index) => (sequence << 32n) | BigInt(index);

/**
 * The order in a payload, if that has the form of one. `signed` has the bytes that the admins sign,
 * together with the chain id.
 *
 * @param {Uint8Array} data
 */
export function decodeOrder(data) {
  if (!equal(data.subarray(0, MAGIC.length), MAGIC)) return undefined;
  const reader = new Reader(data.subarray(MAGIC.length));
  const next = () => position(reader.u64(), reader.u32());
  const span = () => ({ first: next(), last: next() });
  try {
    const chainId = reader.hash();
    const [order, signed] = reader.withBytes(() => ({
      timeMs: reader.u64(),
      verb: `${VERBS[reader.tag(VERBS.length)]}`,
      reason: `${REASONS[reader.tag(REASONS.length)]}`,
      targets: reader.list(() => ({ topic: reader.text(), spans: reader.list(span) })),
    }));
    const signatures = reader.list(() => ({
      admin: reader.u8(),
      signature: reader.take(SIGNATURE_BYTES),
    }));
    return reader.at === reader.data.length ? { chainId, ...order, signed, signatures } : undefined;
  } catch (error) {
    if (error instanceof InvalidReceipt) return undefined;
    throw error;
  }
}

/**
 * Spells out a payload that has the form of an order.
 *
 * @param {Uint8Array} data
 */
export function describeOrder(data) {
  const order = decodeOrder(data);
  if (!order) return undefined;
  const text = (/** @type {Position} */ at) => `${at >> 32n}-${at & 0xffffffffn}`;
  const targets = order.targets.map(({ topic, spans }) =>
    [quoted(topic), ...spans.map(({ first, last }) => `${text(first)}..${text(last)}`)].join(" "),
  );
  return { reason: order.reason, targets: targets.join("; "), verb: order.verb };
}
