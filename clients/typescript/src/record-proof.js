/**
 * Record proofs: the `.record` files that a monitor keeps of a conflict.
 *
 * @module
 */

import { utf8ToBytes } from "@noble/hashes/utils.js";
import { readCheckpoint, readCommit, readProposal } from "./certificates.js";
import { Reader, equal, refuse, tagged, u64 } from "./encoding.js";
import { EpochChain, parsePin, readSteps } from "./epochs.js";
import { date, verifiedGenesis } from "./receipt.js";
import { anchorOf, chainHashOf } from "./record.js";

const RECORD_MAGIC = utf8ToBytes("creto record\x01");

/**
 * Returns the record that a quorum signed within its epoch, and the line of `cretoai verify`.
 *
 * @param {Uint8Array} bytes
 * @param {Uint8Array | string} genesis
 * @param {string} [pin]
 */
export function verifyRecord(bytes, genesis, pin) {
  const [reader, chain] = [new Reader(bytes), verifiedGenesis(genesis)];
  if (!equal(reader.take(RECORD_MAGIC.length), RECORD_MAGIC)) refuse("it is not a record proof");
  const [epoch, proposal] = [reader.u64(), readProposal(reader)];
  const chainHash = chainHashOf(chain.chainId, epoch, proposal, reader.take(64));
  if (!reader.tag(2)) refuse("the record has no certificate");
  const links = reader.list(() => reader.take(3 * 32));
  const certificate = reader.tag(2) ? readCheckpoint(reader) : readCommit(reader);
  const trusted = pin === undefined ? undefined : parsePin(pin);
  const epochs = new EpochChain(chain, readSteps(reader), trusted);
  if (reader.at < bytes.length) refuse("extra bytes follow its end");
  if (trusted) epochs.checkPin(trusted);
  if (trusted && trusted.epoch > epochs.newest) {
    refuse(`its epochs end before the pinned epoch ${trusted.epoch}`);
  }
  const validators =
    epochs.validators.get(Number(epoch)) ?? refuse(`it lacks the validators of epoch ${epoch}`);
  let [last, hash] = [proposal.sequence, chainHash];
  epochs.checkRecords(Number(epoch), [{ sequence: last, chainHash }], last);
  for (const link of links) {
    last += 1n;
    hash = tagged("creto record v2", hash, u64(last), link);
  }
  if (!certificate.covers(last, hash, validators, chain.chainId)) {
    refuse("the certificate covers other records");
  }
  certificate.verify(validators, chain.chainId);
  const record = anchorOf(chain.chainId, proposal, chainHash);
  const signed = `a quorum signed record ${record.sequence} of ${date(proposal.timeMs)}`;
  return { record, report: `${signed} with chain hash ${record.chainHash}` };
}
