/**
 * Epoch chains and pins.
 *
 * Two epoch chains of one genesis agree if one is a prefix of the other. Otherwise a quorum of some
 * epoch signed two histories. Length proves nothing then, so a conflict is an error.
 *
 * @module
 */

import { bytesToHex } from "@noble/hashes/utils.js";
import { MAX_MEMBERS, readCheckpoint, readValidators } from "./certificates.js";
import { equal, refuse } from "./encoding.js";

/** @import { Reader } from "./encoding.js" */
/** @import { Genesis } from "./genesis.js" */

/**
 * For each closed epoch, the checkpoint that ended it and the validators of the next one.
 *
 * @param {Reader} reader
 */
export function readSteps(reader) {
  return reader.list(() => ({ end: readCheckpoint(reader), successors: readValidators(reader) }));
}

/**
 * The epoch and the hash in `EPOCH:HASH`.
 *
 * @param {string} pin
 */
export function parsePin(pin) {
  const [, epoch, hash] = /^([0-9]+):([0-9a-f]{64})$/.exec(`${pin}`.trim().toLowerCase()) ?? [];
  if (!epoch || !hash || BigInt(epoch) >= 1n << 64n) {
    throw new TypeError(`a pin is EPOCH:HASH, a number and 64 hexadecimal digits, not "${pin}"`);
  }
  return { epoch: BigInt(epoch), hash };
}

/** @param {number} epoch */
function conflict(epoch) {
  refuse(
    `conflicting epoch chains: the validators of epoch ${epoch} signed two different histories`,
  );
}

/** The verified epochs of a chain, from epoch 0 on. */
export class EpochChain {
  /**
   * @param {Genesis} genesis
   * @param {ReturnType<typeof readSteps>} steps
   */
  constructor(genesis, steps) {
    this.opening = genesis.opening;
    this.ends = steps.map(({ end }) => end);
    this.validators = [genesis.validators, ...steps.map(({ successors }) => successors)];
    this.newest = genesis.validators;
    for (const [epoch, { end, successors }] of steps.entries()) {
      const wrong = `epoch ${epoch} does not verify`;
      if (successors.epoch !== BigInt(epoch + 1) || !equal(end.successor, successors.hash)) {
        refuse(`${wrong}: it names other validators for the next epoch`);
      }
      end.verify(this.newest, genesis.chainId);
      if (!successors.isValid) {
        refuse(
          `${wrong}: the next epoch does not have 1 to ${MAX_MEMBERS} validators in order of ` +
            "their ids",
        );
      }
      const opening = this.openingOf(epoch);
      if (end.sequence < opening) {
        refuse(
          `${wrong}: it ends at sequence ${end.sequence}, but starts after sequence ${opening}`,
        );
      }
      this.newest = successors;
    }
  }

  /**
   * The sequence before an epoch's first record.
   *
   * @param {number} epoch
   */
  openingOf(epoch) {
    return this.ends[epoch - 1]?.sequence ?? this.opening;
  }

  /**
   * The longer of two chains that agree.
   *
   * @param {EpochChain} other
   * @returns {EpochChain}
   */
  merged(other) {
    for (const [epoch, a] of this.ends.entries()) {
      const b = other.ends[epoch] ?? a;
      const isSame = equal(a.chainHash, b.chainHash) && equal(a.successor, b.successor);
      if (a.sequence !== b.sequence || !isSame) conflict(epoch);
    }
    return other.ends.length > this.ends.length ? other : this;
  }

  /**
   * Refuses other validators in the pinned epoch. A chain that ends before it passes.
   *
   * @param {ReturnType<typeof parsePin>} pin
   */
  checkPin({ epoch, hash }) {
    const validators = this.validators[Number(epoch)];
    const found = validators && bytesToHex(validators.hash);
    if (found && found !== hash) {
      refuse(
        `the validators of epoch ${epoch} have hash ${found}, but the pin is ${epoch}:${hash}`,
      );
    }
  }

  /**
   * Refuses records, or the sequence of their certificate, outside their epoch.
   *
   * @param {number} epoch
   * @param {{ sequence: bigint, chainHash: Uint8Array }[]} records
   * @param {bigint} certified
   */
  checkRecords(epoch, records, certified) {
    const [opening, end] = [this.openingOf(epoch), this.ends[epoch]];
    const early = records.find(({ sequence }) => sequence <= opening)?.sequence;
    if (early !== undefined) {
      refuse(`sequence ${early} is before epoch ${epoch}, which starts after sequence ${opening}`);
    }
    if (!end) return;
    const last = records.find(({ sequence }) => sequence === end.sequence);
    if (last && !equal(last.chainHash, end.chainHash)) conflict(epoch);
    if (certified > end.sequence) {
      const late = records.find(({ sequence }) => sequence > end.sequence)?.sequence ?? certified;
      refuse(
        `sequence ${late} is past the end of epoch ${epoch}, which closed at sequence ` +
          end.sequence,
      );
    }
  }
}
