/**
 * Epoch chains and pins.
 *
 * Two epoch chains of one genesis agree if one is a prefix of the other. Otherwise a quorum of some
 * epoch signed two histories. Length proves nothing then, so a conflict is an error.
 *
 * @module
 */

import { bytesToHex } from "@noble/hashes/utils.js";
import { MAX_MEMBERS, readCheckpoint, readProposal, readValidators } from "./certificates.js";
import { equal, refuse } from "./encoding.js";
import { PROTOCOL } from "./genesis.js";
import { chainHashOf } from "./record.js";

/** @import { Reader } from "./encoding.js" */
/** @import { Validators } from "./certificates.js" */
/** @import { Chain } from "./genesis.js" */
/** @typedef {ReturnType<typeof readCheckpoint>} Checkpoint */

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
export function conflict(epoch) {
  refuse(
    `conflicting epoch chains: the validators of epoch ${epoch} signed two different histories`,
  );
}

/**
 * @param {Checkpoint} a
 * @param {Checkpoint} b
 */
export function isSameEnd(a, b) {
  const hasSameHashes = equal(a.chainHash, b.chainHash) && equal(a.successor, b.successor);
  return a.sequence === b.sequence && hasSameHashes;
}

/**
 * A later protocol version may have another quorum, so its certificates cannot be judged.
 *
 * @param {Validators} validators
 */
function checkProtocol({ epoch, protocol }) {
  if (protocol > PROTOCOL) {
    refuse(
      `epoch ${epoch} does not verify: protocol version ${protocol} is unsupported; use a newer ` +
        "release",
    );
  }
}

/** The verified epochs of a chain, from the genesis or, if the steps start later, from a pin. */
export class EpochChain {
  /**
   * @param {Chain} genesis
   * @param {ReturnType<typeof readSteps>} steps
   * @param {ReturnType<typeof parsePin>} [pin]
   */
  constructor(genesis, steps, pin) {
    /** @type {Validators} */
    let validators = genesis.validators;
    let [opening, rest] = [genesis.opening, steps];
    if (steps[0]?.end.epoch) {
      const at = steps.findIndex(({ successors }) => successors.epoch === pin?.epoch);
      const pinned =
        steps[at] ??
        refuse(
          `it starts at epoch ${steps[0].successors.epoch} and not at the genesis, so it needs ` +
            "the pin of one of its epochs; pass the pin that it was saved with",
          "input",
        );
      [validators, opening, rest] = [pinned.successors, pinned.end.sequence, steps.slice(at + 1)];
    }
    this.oldest = Number(validators.epoch);
    this.newest = this.oldest + rest.length;
    this.validators = new Map([[this.oldest, validators]]);
    this.openings = new Map([[this.oldest, opening]]);
    /** @type {Map<number, Checkpoint>} */
    this.ends = new Map();
    /**
     * From a timed trust file: the time of each epoch's last record, by its sequence.
     *
     * @type {Map<bigint, bigint> | undefined}
     */
    this.times = undefined;
    if (pin && rest !== steps) {
      this.checkPin(pin);
      checkProtocol(validators);
    }
    for (const { end, successors } of rest) {
      const epoch = Number(validators.epoch);
      const wrong = `epoch ${epoch} does not verify`;
      if (successors.epoch !== validators.epoch + 1n || !equal(end.successor, successors.hash)) {
        refuse(`${wrong}: it names other validators for the next epoch`);
      }
      end.verify(validators, genesis.chainId);
      if (!successors.isValid) {
        refuse(
          `${wrong}: the next epoch does not have 1 to ${MAX_MEMBERS} validators in order of ` +
            "their ids",
        );
      }
      if (end.sequence < opening) {
        refuse(
          `${wrong}: it ends at sequence ${end.sequence}, but starts after sequence ${opening}`,
        );
      }
      checkProtocol(successors);
      [validators, opening] = [successors, end.sequence];
      this.ends.set(epoch, end);
      this.validators.set(epoch + 1, validators);
      this.openings.set(epoch + 1, opening);
    }
  }

  /**
   * Adds the later epochs of a chain that agrees with this one, which starts at the genesis.
   *
   * @param {EpochChain} other
   */
  merge(other) {
    const shared = this.validators.get(other.oldest);
    if (!shared) return;
    if (!equal(shared.hash, other.validators.get(other.oldest)?.hash)) conflict(other.oldest - 1);
    for (const [epoch, end] of other.ends) {
      if (!isSameEnd(this.ends.get(epoch) ?? end, end)) conflict(epoch);
    }
    this.ends = new Map([...other.ends, ...this.ends]);
    this.validators = new Map([...other.validators, ...this.validators]);
    this.times = other.times;
  }

  /**
   * Reads the end of a timed trust file. Records that end no epoch are ignored.
   *
   * @param {Reader} reader
   * @param {Uint8Array} chainId
   */
  readTimes(reader, chainId) {
    this.times = new Map();
    for (let left = reader.u32(); left > 0; left -= 1) {
      const [epoch, proposal] = [reader.u64(), readProposal(reader)];
      const hash = chainHashOf(chainId, epoch, proposal, reader.take(64));
      const isLast = equal(this.ends.get(Number(epoch))?.chainHash, hash);
      if (isLast) this.times.set(proposal.sequence, proposal.timeMs);
    }
    if (reader.at < reader.data.length) refuse("extra bytes follow its end");
    return this;
  }

  /** @param {{ sequence: bigint, timeMs: bigint | number }} record */
  checkDate({ sequence, timeMs }) {
    for (const [end, endMs] of this.times ?? []) {
      if (sequence <= end ? timeMs > endMs : timeMs < endMs) {
        refuse(`record ${sequence} is dated outside its epoch`);
      }
    }
  }

  /**
   * The epoch before this one, or this one, if a timed trust file lacks its end.
   *
   * @param {{ epoch: number }} receipt
   */
  undatedEnd({ epoch }) {
    return [epoch - 1, epoch].find((number) => {
      const end = this.ends.get(number);
      return end && this.times && !this.times.has(end.sequence);
    });
  }

  /**
   * Whether the start of an epoch is dated and, if it is closed, its end.
   *
   * @param {{ epoch: number, isEpochClosed: boolean }} receipt
   */
  hasTimes({ epoch, isEpochClosed }) {
    const { times, ends } = this;
    if (!times) return false;
    const isTimed = (/** @type {number} */ nth) => times.has(ends.get(nth)?.sequence ?? -1n);
    return (epoch === 0 || isTimed(epoch - 1)) && (!isEpochClosed || isTimed(epoch));
  }

  /**
   * Refuses other validators in the pinned epoch. A chain that ends before it passes.
   *
   * @param {ReturnType<typeof parsePin>} pin
   */
  checkPin({ epoch, hash }) {
    const validators = this.validators.get(Number(epoch));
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
    const [opening, end] = [this.openings.get(epoch) ?? 0n, this.ends.get(epoch)];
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
