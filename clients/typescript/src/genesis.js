/**
 * The genesis: the trust anchor of a chain, whose hash is the chain id.
 *
 * @module
 */

import { bytesToHex, concatBytes, utf8ToBytes } from "@noble/hashes/utils.js";
import {
  KEY_BYTES,
  MAX_MEMBERS,
  SIGNATURE_BYTES,
  isSigned,
  readAdmins,
  readCheckpoint,
} from "./certificates.js";
import { quoted, refuse, tagged, u32, u64 } from "./encoding.js";

/** @import { Reader } from "./encoding.js" */
/** @typedef {ReturnType<typeof readGenesis>} Genesis */
/** @typedef {ReturnType<typeof readUnsignedGenesis>} Chain */

const MAX_ADMINS = 10;
const MAX_NAME = 253;
/** The newest protocol version that this release supports. */
export const PROTOCOL = 4;

/** @param {string} text */
function string(text) {
  const bytes = utf8ToBytes(text);
  return concatBytes(u32(bytes.length), bytes);
}

/** @param {string} text */
function isName(text) {
  return text !== "" && utf8ToBytes(text).length <= MAX_NAME;
}

/** @param {string} why */
function invalid(why) {
  refuse(`the genesis does not verify: ${why}`);
}

/**
 * The fields of a genesis file.
 *
 * @param {Reader} reader
 */
export function readGenesis(reader) {
  const genesis = readUnsignedGenesis(reader);
  const signatures = reader.list(() => ({
    position: reader.u8(),
    signature: reader.take(SIGNATURE_BYTES),
  }));
  return { ...genesis, signatures };
}

/** @param {Reader} reader */
export function readUnsignedGenesis(reader) {
  const start = reader.at;
  reader.version();
  const name = reader.text();
  const [admins, policy] = reader.withBytes(() => readAdmins(reader));
  const members = reader.list(() => ({
    name: reader.text(),
    key: reader.take(KEY_BYTES),
    proof: reader.take(SIGNATURE_BYTES),
  }));
  const [{ toleratesLies, parameters, protocol }, shared] = reader.withBytes(() => ({
    toleratesLies: reader.tag(2) === 0,
    parameters: Array.from({ length: 5 }, () => reader.u64()),
    protocol: reader.u32(),
  }));
  const createdMs = reader.u64();
  const origin = reader.option(() => ({
    chainId: reader.hash(),
    checkpoint: readCheckpoint(reader),
    timeMs: reader.u64(),
  }));
  const chainId = tagged("creto genesis v1", reader.data.subarray(start, reader.at));

  // The genesis does not hold the validators of epoch 0 in their encoding, which a pin hashes.
  const count = u32(members.length);
  const listed = members.map((one, id) => concatBytes(u32(id), string(one.name), one.key, u64(0n)));
  const parts = [u64(0n), count, ...listed, count, policy, shared, u32(0)];
  const hash = tagged("creto validators v1", ...parts);
  const keys = new Map(members.map(({ key }, id) => [id, key]));
  const validators = { epoch: 0n, keys, toleratesLies, isValid: true, hash, admins, protocol };
  const opening = origin?.checkpoint.sequence ?? 0n;
  return {
    chainId, name, admins, members, parameters, protocol, createdMs, origin, opening, validators,
  };
}

/**
 * Checks the admins' signatures and the rules that a node checks.
 *
 * @param {Genesis} genesis
 */
export function verifyGenesis(genesis) {
  verifyAdmins(genesis);
  const { name, members, parameters, protocol, origin } = genesis;
  const count = members.length;
  if (count === 0 || count === 2 || count > MAX_MEMBERS) {
    invalid(`a genesis names 1 or 3 to ${MAX_MEMBERS} validators, this one names ${count}`);
  }
  if (!genesis.validators.toleratesLies && count > 3) {
    invalid(`fault model \`crash\` is for at most 3 validators, this genesis names ${count}`);
  }
  const [interval = 0n, window = 0n, , , recent = 0n] = parameters;
  if (parameters.includes(0n) || window / 2n < interval || recent < MAX_MEMBERS) {
    invalid("its parameters are not sound");
  }
  if (!isName(name) || /\p{Cc}/u.test(name)) {
    invalid("the chain's name is empty, too long, or has control characters");
  }
  if (protocol < 1 || protocol > PROTOCOL) {
    invalid(`it begins with protocol version ${protocol}; use a newer release`);
  }
  if (origin) {
    const size = Math.max(origin.checkpoint.signers, origin.checkpoint.tips.length);
    const hasRoom = genesis.opening < (1n << 63n) - 1n;
    if (!hasRoom || size > MAX_MEMBERS || genesis.createdMs < origin.timeMs) {
      invalid("its origin is not sound");
    }
  }
  verifyMembers(genesis);
}

/** @param {Genesis} genesis */
function verifyAdmins({ chainId, admins: { required, keys }, signatures }) {
  const isDistinct = new Set(keys.map(bytesToHex)).size === keys.length;
  if (!isDistinct || required < 1 || required > keys.length || keys.length > MAX_ADMINS) {
    invalid("its admin policy is not sound");
  }
  const message = concatBytes(utf8ToBytes("creto genesis signature v1"), chainId);
  const valid = new Set();
  for (const { position, signature } of signatures.slice(0, MAX_ADMINS)) {
    const key = keys[position];
    if (key && isSigned(signature, message, key)) valid.add(position);
  }
  if (valid.size < required) {
    invalid(`it lacks signatures of the chain's admins: ${valid.size} of ${required}`);
  }
}

/** @param {Genesis} genesis */
function verifyMembers({ name: chain, admins, members }) {
  const [names, keys] = [new Set(), new Set(admins.keys.map(bytesToHex))];
  for (const { name, key, proof } of members) {
    const shown = quoted(name.slice(0, 64));
    if (!isName(name) || names.has(name)) {
      invalid(`validator name ${shown} is empty, too long, or there twice`);
    }
    if (keys.has(bytesToHex(key))) invalid(`the key of validator ${shown} is used twice`);
    const named = tagged("creto possession v1", string(chain), string(name));
    if (!isSigned(proof, concatBytes(utf8ToBytes("creto possession v1"), named), key)) {
      invalid(`the proof of possession of validator ${shown} does not verify`);
    }
    names.add(name);
    keys.add(bytesToHex(key));
  }
}
