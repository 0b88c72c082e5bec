/**
 * The validators of an epoch, and the certificates that a quorum of them signs.
 *
 * @module
 */

import { concatBytes, utf8ToBytes } from "@noble/hashes/utils.js";
import { ml_dsa87 } from "@noble/post-quantum/ml-dsa.js";
import { equal, refuse, tagged, u32, u64 } from "./encoding.js";

/** @import { Reader } from "./encoding.js" */

export const KEY_BYTES = 2592;
export const SIGNATURE_BYTES = 4627;
export const MAX_MEMBERS = 31;
const COMMIT = 2;

/**
 * The validators of one epoch.
 *
 * @typedef {object} Validators
 * @property {bigint} epoch
 * @property {Map<number, Uint8Array>} keys
 * @property {boolean} toleratesLies
 * @property {boolean} isValid Whether there are 1 to 31 members, in ascending order of their ids.
 * @property {Uint8Array} hash
 * @property {{ required: number, keys: Uint8Array[] }} admins
 * @property {number} protocol
 */

/** @typedef {{ voter: number, signature: Uint8Array }[]} Signatures */

/** @param {Reader} reader */
export function readAdmins(reader) {
  return { required: reader.u8(), keys: reader.list(() => reader.take(KEY_BYTES)) };
}

/** @param {Reader} reader */
function readTips(reader) {
  return reader.list(() => ({ height: reader.u64(), id: reader.hash() }));
}

/**
 * A leader's proposal, with the bytes that its digest covers.
 *
 * @param {Reader} reader
 */
export function readProposal(reader) {
  const [fields, bytes] = reader.withBytes(() => ({
    sequence: reader.u64(),
    previous: reader.hash(),
    timeMs: reader.u64(),
    view: reader.u64(),
    tips: readTips(reader),
  }));
  return { ...fields, bytes };
}

/**
 * @param {Uint8Array} chainId
 * @param {bigint} epoch
 * @param {Uint8Array} proposal
 */
export function proposalDigest(chainId, epoch, proposal) {
  return tagged("creto proposal v1", chainId, u64(epoch), proposal);
}

/**
 * @param {Reader} reader
 * @returns {Validators}
 */
export function readValidators(reader) {
  const [fields, bytes] = reader.withBytes(() => {
    const epoch = reader.u64();
    const members = reader.list(() => {
      const node = reader.u32();
      reader.text();
      const key = reader.take(KEY_BYTES);
      reader.u64();
      return /** @type {const} */ ([node, key]);
    });
    reader.u32();
    const admins = readAdmins(reader);
    const toleratesLies = reader.tag(2) === 0;
    reader.skip(5 * 8);
    const protocol = reader.u32();
    reader.skip(4);
    const isOrdered = members.every(([id], at) => id > (members[at - 1]?.[0] ?? -1));
    const isValid = isOrdered && members.length > 0 && members.length <= MAX_MEMBERS;
    return { epoch, keys: new Map(members), toleratesLies, isValid, admins, protocol };
  });
  return { ...fields, hash: tagged("creto validators v1", bytes) };
}

/**
 * @param {Reader} reader
 * @returns {Signatures}
 */
function readSignatures(reader) {
  return reader.list(() => ({ voter: reader.u32(), signature: reader.take(SIGNATURE_BYTES) }));
}

/**
 * The number of signatures in a certificate. From protocol 4 on, it is the smallest number of which
 * any two sets share more validators than may be Byzantine.
 *
 * @param {Validators} validators
 */
function quorumOf({ keys: { size }, toleratesLies, protocol }) {
  if (!toleratesLies) return Math.floor(size / 2) + 1;
  const faulty = Math.floor((size - 1) / 3);
  return protocol >= 4 && size >= 6 ? Math.floor((size + faulty) / 2) + 1 : size - faulty;
}

/**
 * Verifies the signatures of a quorum of distinct members over the content `signed`.
 *
 * @param {Signatures} votes
 * @param {Validators} validators
 * @param {Uint8Array} chainId
 * @param {string} tag
 * @param {(voter: number) => Uint8Array} signed
 */
function verifyQuorum(votes, validators, chainId, tag, signed) {
  const { epoch, keys } = validators;
  let previous = -1;
  for (const { voter } of votes) {
    if (voter <= previous || !keys.has(voter)) previous = Infinity;
    else previous = voter;
  }
  if (previous === Infinity || votes.length < quorumOf(validators)) {
    refuse("the certificate is not signed by a quorum of distinct members");
  }
  for (const { voter, signature } of votes) {
    const content = tagged(tag, chainId, u64(epoch), signed(voter));
    const message = concatBytes(utf8ToBytes("creto signature v1"), content);
    const key = keys.get(voter) ?? refuse(`voter ${voter} is no member`);
    if (!isSigned(signature, message, key)) {
      refuse(`the signature of voter ${voter} does not verify`);
    }
  }
}

/**
 * @param {Uint8Array} signature
 * @param {Uint8Array} message
 * @param {Uint8Array} key
 */
export function isSigned(signature, message, key) {
  try {
    return ml_dsa87.verify(signature, message, key);
  } catch {
    return false;
  }
}

/**
 * A quorum's signatures over the state after a sequence.
 *
 * @param {Reader} reader
 */
export function readCheckpoint(reader) {
  const [state, bytes] = reader.withBytes(() => {
    const [epoch, sequence, chainHash] = [reader.u64(), reader.u64(), reader.hash()];
    const tips = readTips(reader);
    reader.hash();
    return { epoch, sequence, chainHash, tips, successor: reader.option(() => reader.hash()) };
  });
  const signatures = readSignatures(reader);
  return {
    ...state,
    signers: signatures.length,
    /**
     * @param {Validators} validators
     * @param {Uint8Array} chainId
     */
    verify(validators, chainId) {
      if (state.epoch !== validators.epoch) refuse("the certificate is of another epoch");
      verifyQuorum(signatures, validators, chainId, "creto checkpoint v1", () => bytes);
    },
    /**
     * @param {bigint} last
     * @param {Uint8Array} chainHash
     */
    covers: (last, chainHash) => state.sequence === last && equal(state.chainHash, chainHash),
  };
}

/**
 * The decision of the next proposal, which names the chain hash before it.
 *
 * @param {Reader} reader
 */
export function readCommit(reader) {
  const next = readProposal(reader);
  // A vote covers these fields, and then its voter.
  const [certificate, ballot] = reader.withBytes(() => {
    const [epoch, phase] = [reader.u64(), reader.tag(3)];
    reader.u64();
    return { epoch, phase, sequence: reader.u64(), digest: reader.hash() };
  });
  const votes = readSignatures(reader);
  return {
    next,
    epoch: certificate.epoch,
    sequence: certificate.sequence,
    signers: votes.length,
    /**
     * @param {Validators} validators
     * @param {Uint8Array} chainId
     */
    verify(validators, chainId) {
      if (certificate.epoch !== validators.epoch) refuse("the certificate is of another epoch");
      const signed = (/** @type {number} */ voter) => concatBytes(ballot, u32(voter));
      verifyQuorum(votes, validators, chainId, "creto vote v1", signed);
    },
    /**
     * @param {bigint} last
     * @param {Uint8Array} chainHash
     * @param {Validators} validators
     * @param {Uint8Array} chainId
     */
    covers(last, chainHash, validators, chainId) {
      const digest = proposalDigest(chainId, validators.epoch, next.bytes);
      return (
        certificate.phase === COMMIT &&
        next.sequence === last + 1n &&
        certificate.sequence === next.sequence &&
        equal(next.previous, chainHash) &&
        equal(certificate.digest, digest)
      );
    },
  };
}
