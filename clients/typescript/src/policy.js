/**
 * C2SP keys, cosignatures and the `tlog-policy` file.
 *
 * @module
 */

import { ed25519 } from "@noble/curves/ed25519.js";
import { sha256 } from "@noble/hashes/sha2.js";
import { bytesToHex, concatBytes, utf8ToBytes } from "@noble/hashes/utils.js";
import { ml_dsa44 } from "@noble/post-quantum/ml-dsa.js";
import { asBytes, equal, refuse, rethrowAs, u64 } from "./encoding.js";
import { fromBase64 } from "./envelope.js";

const [LOG, ED25519, ML_DSA_44] = [1, 4, 6];
const KEY_BYTES = new Map([[LOG, 32], [ED25519, 32], [ML_DSA_44, 1312]]);

/**
 * A text file as editors and shells save it.
 *
 * @param {Uint8Array | string} file
 */
export function textOf(file) {
  if (typeof file === "string") return file.replace(/^\ufeff/, "");
  const data = asBytes(file, "a policy or anchor file");
  const encoding = { fffe: "utf-16le", feff: "utf-16be" }[bytesToHex(data.subarray(0, 2))];
  return new TextDecoder(encoding).decode(data);
}

/** @param {string | undefined} text */
function decoded(text) {
  try {
    return fromBase64(text);
  } catch {
    return new Uint8Array(0);
  }
}

/** @param {string} text */
const prefixed = (text) => Uint8Array.of(utf8ToBytes(text).length, ...utf8ToBytes(text));

export class Key {
  /**
   * @param {string} name
   * @param {number} kind
   * @param {Uint8Array} bytes
   */
  constructor(name, kind, bytes) {
    this.name = name;
    this.kind = kind;
    this.bytes = bytes;
    this.isPostQuantum = kind === ML_DSA_44;
    this.id = sha256(concatBytes(utf8ToBytes(`${name}\n`), Uint8Array.of(kind), bytes)).slice(0, 4);
    this.label = `${name}+${bytesToHex(this.id)}`;
  }

  /** @param {string} text */
  static parse(text) {
    const [, name = "", id, encoded] = /^([^\0- +]+)\+([0-9a-f]{8})\+(.+)$/.exec(text) ?? [];
    const data = decoded(encoded);
    const key = new Key(name, data[0] ?? 0, data.subarray(1));
    const fits = KEY_BYTES.get(key.kind) === key.bytes.length && utf8ToBytes(name).length < 256;
    if (fits && bytesToHex(key.id) === id) return key;
    return refuse("a key is NAME+ID+BASE64, for Ed25519 or ML-DSA-44");
  }

  /**
   * The signature in a line of a note, if the line names this key.
   *
   * @param {string} line
   */
  signature(line) {
    const prefix = `— ${this.name} `;
    const data = decoded(line.startsWith(prefix) ? line.slice(prefix.length) : "");
    return equal(data.subarray(0, 4), this.id) ? data.subarray(4) : undefined;
  }

  /**
   * The time of a valid cosignature in milliseconds, or 0 for a log's valid signature.
   *
   * @param {{ origin: string, size: number, root: Uint8Array }} checkpoint
   * @param {Uint8Array} signature
   */
  verify({ origin, size, root }, signature) {
    const note = `${origin}\n${size}\n${root.toBase64()}\n`;
    const signs = (/** @type {Uint8Array} */ bytes, /** @type {string} */ text) =>
      bytes.length === 64 &&
      ed25519.verify(bytes, utf8ToBytes(text), this.bytes, { zip215: false });
    if (this.kind === LOG) return signs(signature, note) ? 0 : undefined;
    const [time, rest] = [signature.subarray(0, 8), signature.subarray(8)];
    const seconds = time.reduce((sum, byte) => sum * 256 + byte, 0);
    const named = [utf8ToBytes("subtree/v1\n\0"), prefixed(this.name), time, prefixed(origin)];
    const subtree = concatBytes(...named, u64(0n), u64(BigInt(size)).reverse(), root);
    const isValid = this.isPostQuantum
      ? rest.length === 2420 && ml_dsa44.verify(rest, subtree, this.bytes)
      : signs(rest, `cosignature/v1\ntime ${seconds}\n${note}`);
    return isValid && seconds > 0 && seconds < 2 ** 40 ? seconds * 1000 : undefined;
  }
}

/** A policy with exactly one log, because two logs can hold two histories. */
export class Policy {
  /** @type {Key[]} */
  witnesses = [];
  /** @type {Key | undefined} */
  #log;
  /** @type {Map<string, number | { threshold: number, members: string[] }>} */
  #rules = new Map();
  #members = new Set();
  #quorum = "";

  /** The time for which `log` vouches, in Unix milliseconds. */
  window = { fromMs: 0, toMs: Infinity };

  /** @param {Uint8Array | string} file */
  constructor(file) {
    const bytes = typeof file === "string" ? utf8ToBytes(file) : asBytes(file, "a policy");
    this.sha256 = bytesToHex(sha256(bytes));
    for (const [nth, line] of textOf(file).split("\n").entries()) {
      const [keyword = "#", ...words] = line.match(/[^ \t\r\f]+/g) ?? [];
      try {
        if (!keyword.startsWith("#")) this.#parse(keyword, words);
      } catch (error) {
        rethrowAs(`line ${nth + 1} of the policy`, error);
      }
    }
    this.log = (this.#quorum && this.#log) || refuse("a policy needs a log and a quorum");
    /** The file's own log, which a later origin may have replaced. */
    this.firstLog = this.log.label;
  }

  /**
   * One policy for each origin: that of the file, and each later log from its time on.
   *
   * @param {Uint8Array} file
   * @param {{ log: Key, sinceMs: number }[]} later
   */
  static withOrigins(file, later) {
    let newest = new Policy(file);
    const policies = [newest];
    for (const { log, sinceMs } of later) {
      if (log.kind !== LOG) refuse("a later origin has a witness's key");
      if (policies.some((old) => old.log.name === log.name)) refuse("an origin is there twice");
      if (sinceMs <= newest.window.fromMs) refuse("each origin must start later");
      newest.window.toMs = sinceMs;
      newest = new Policy(file);
      [newest.log, newest.window.fromMs] = [log, sinceMs];
      policies.push(newest);
    }
    return policies;
  }

  /** @param {string} name */
  #find(name) {
    return this.#rules.has(name) ? name : refuse("it names no earlier witness or group");
  }

  /** @param {string} name */
  #unused(name) {
    return name === "none" || this.#rules.has(name) ? refuse("the name is taken") : name;
  }

  /**
   * @param {string} keyword
   * @param {string[]} words
   */
  #parse(keyword, [name = "", value, ...rest]) {
    if (keyword === "log" && rest.length === 0) {
      if (this.#log) refuse("a second log could hold a second history");
      this.#log = Key.parse(name);
      if (this.#log.kind !== LOG) refuse("this is a witness's key");
    } else if (keyword === "witness" && value && rest.length <= 1) {
      const key = Key.parse(value);
      if (this.witnesses.some((it) => equal(it.bytes, key.bytes))) refuse("the key is there twice");
      this.#rules.set(this.#unused(name), this.witnesses.length);
      this.witnesses.push(key.kind === LOG ? new Key(key.name, ED25519, key.bytes) : key);
    } else if (keyword === "group" && value) {
      for (const member of rest) {
        if (this.#members.has(this.#find(member))) refuse("a member is listed twice");
        this.#members.add(member);
      }
      const named = value === "all" ? rest.length : Number(value === "any");
      const threshold = /^[0-9]{1,15}$/.test(value) ? Number(value) : named;
      if (threshold < 1 || threshold > rest.length) refuse("the threshold is out of range");
      this.#rules.set(this.#unused(name), { threshold, members: rest });
    } else if (keyword === "quorum" && !value && !this.#quorum) {
      this.#quorum = this.#find(name);
    } else {
      refuse("expected log, witness, group or one quorum");
    }
  }

  /**
   * @param {(nth: number) => boolean} witness
   * @param {(threshold: number, count: number, all: number) => boolean} group
   */
  #fold(witness, group) {
    const holding = new Set();
    const count = (/** @type {string[]} */ names) => names.filter((it) => holding.has(it)).length;
    for (const [name, rule] of this.#rules) {
      const holds =
        typeof rule === "number"
          ? witness(rule)
          : group(rule.threshold, count(rule.members), rule.members.length);
      if (holds) holding.add(name);
    }
    return holding.has(this.#quorum);
  }

  /**
   * A witness, and those that share a group of threshold 1 with it: each can replace it.
   *
   * @param {number} nth
   */
  peers(nth) {
    for (const rule of this.#rules.values()) {
      if (typeof rule === "number" || rule.threshold > 1) continue;
      const members = rule.members.map((name) => this.#rules.get(name));
      if (members.includes(nth)) return members.filter((member) => typeof member === "number");
    }
    return [nth];
  }

  /** @param {(nth: number) => boolean} vouches */
  isQuorum(vouches) {
    return this.#fold(vouches, (threshold, count) => count >= threshold);
  }

  get hasDisjointQuorums() {
    return this.#fold(() => false, (threshold, shared, all) => 2 * threshold <= all + shared);
  }
}
