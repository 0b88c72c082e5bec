/**
 * Checks an owner's bundle against an auditor's directory, as `cretoai audit check` does.
 *
 * @module
 */

import { bytesToHex, concatBytes } from "@noble/hashes/utils.js";
import { readRanges } from "./anchors.js";
import { only } from "./arguments.js";
import { checkScope, judge } from "./audit.js";
import { isSpanned } from "./coverage.js";
import { hashes, quoted, refuse, rethrowAs, rethrowAsOwn } from "./encoding.js";
import { checkErased } from "./erased.js";
import { headOfExtract } from "./extract.js";
import { decodeReceipt } from "./files.js";
import { Conflict } from "./history.js";
import { OrderCheck, ProvedOrders, TOPIC } from "./order-proofs.js";
import { Key, Policy, textOf } from "./policy.js";
import { date, verifiedGenesis } from "./receipt.js";
import { lacksOrders } from "./report.js";
import { scanExtract } from "./scan.js";
import { membersOf, readMember } from "./zip.js";

/** @import { Anchors } from "./anchors.js" */
/** @import { Audit } from "./audit.js" */
/** @import { Entry } from "./envelope.js" */
/** @import { Member } from "./zip.js" */

/**
 * @typedef {object} BundleAudit
 * @property {Audit["verdict"]} verdict The gravest verdict.
 * @property {boolean} isComplete Whether the check passes: each topic is `witnessed`, and no
 *   warning weakens that.
 * @property {Audit[]} audits Those of the directory's topics, in its order.
 * @property {string[]} notes
 * @property {string} report All lines that `cretoai audit check` prints.
 */

const MAX_GENESIS = 1 << 20;
const OWN_FILE = /^((audit|requirements)\.json|genesis|policy|test-events\.jsonl)$/;
const RESTORED = /^restored[^/]*\.genesis$/;
const CONFLICT_PROOF = /\.conflict\/(anchored|served)\.record$/;
const ANCHORS = /^[^./][^/]*\.anchors$/;
const UNSPANNED =
  "the witnessed anchors are absent or do not span the period, so a conflict that only " +
  "witnesses saw may be hidden";
const UNSHOWN_ORDERS =
  "the bundle does not show the orders that its erased rows cite, so anybody may have removed " +
  "their content; ask for a new bundle";
const UNAGREED_DIGESTS =
  "the directory does not say which topics may hold only digests, so the verdict ignores them; " +
  "`cretoai audit upgrade` changes that";
/** @type {Audit["verdict"][]} */
const VERDICTS = [
  "missing", "unproved", "lost", "late", "unwitnessed", "unanchored", "withheld", "erased",
  "witnessed",
];

const bytesOf = async (/** @type {Blob} */ blob) => new Uint8Array(await blob.arrayBuffer());
const label = (/** @type {Member} */ member) => `the bundle's ${quoted(member.name)}`;
const isTime = (/** @type {any} */ value) => Number.isSafeInteger(value) && value >= 0;
const isText = (/** @type {unknown} */ value) => typeof value === "string" && value !== "";
const isOrigin = (/** @type {any} */ value) =>
  isText(value?.key) &&
  [value.sinceMs, value.addedMs ?? 0].every(isTime) &&
  Object.keys(value).every((name) => ["key", "sinceMs", "addedMs"].includes(name));

/**
 * The most bytes of anchors: a leaf for each second, and signatures, which hardly compress.
 *
 * @param {{ sinceMs?: number, untilMs?: number }} period
 * @param {number} packed
 */
function maxAnchorBytes({ sinceMs = 0, untilMs = Infinity }, packed) {
  const seconds = Math.floor(Math.max(untilMs - sinceMs, 0) / 1000);
  return (16 << 20) + Math.min(200 * seconds, 512 << 20) + 4 * packed;
}

/** @param {string} text */
function parseJson(text) {
  try {
    return JSON.parse(text) ?? {};
  } catch {
    return {};
  }
}

/**
 * @template T
 * @param {string} name
 * @param {() => Promise<T>} read
 */
const naming = (name, read) => read().catch((error) => rethrowAs(name, error));

/**
 * The topics that may hold digests, unless the directory requires nothing of rows.
 *
 * @param {Blob | undefined} file
 * @returns {Promise<string[] | undefined>}
 */
async function readRequirements(file) {
  if (!file) return undefined;
  const { version, digestTopics, ...unknown } = parseJson(textOf(await bytesOf(file)));
  const hasTopics = Array.isArray(digestTopics) && digestTopics.every(isText);
  if (version === 1 && hasTopics && Object.keys(unknown).length === 0) return digestTopics;
  return refuse("requirements.json is damaged, or of a later version");
}

/**
 * Reads all that the auditor trusts. `agreed` sets the ends of the period that are left open.
 *
 * @param {Record<string, Blob>} files
 * @param {(bytes: number) => unknown} onRead
 * @param {{ sinceMs?: number, untilMs?: number }} agreed
 */
export async function readDirectory(files, onRead, agreed) {
  const own = await readOwnFiles(files, onRead).catch((error) => rethrowAsOwn(error));
  for (const name of /** @type {const} */ (["sinceMs", "untilMs"])) {
    const timeMs = (own.period[name] ??= agreed[name]);
    if (timeMs !== (agreed[name] ?? timeMs)) {
      const end = name === "sinceMs" ? "start" : "end";
      throw new RangeError(`the given ${end} differs from the directory's ${date(BigInt(timeMs))}`);
    }
  }
  return own;
}

/**
 * @param {Record<string, Blob>} files
 * @param {(bytes: number) => unknown} onRead
 */
async function readOwnFiles(files, onRead) {
  const { "audit.json": settings, "test-events.jsonl": tests, genesis, policy } = files;
  if (!settings || !genesis) {
    const why = "the directory has no audit.json or genesis; make it with `cretoai audit init`";
    refuse(why, "input");
  }
  const { version, topics, maxDelayMs, sinceMs, untilMs, origins = [], ...unknown } = parseJson(
    textOf(await bytesOf(settings)),
  );
  const hasTopics = Array.isArray(topics) && topics.length > 0 && topics.every(isText);
  const hasTimes = [maxDelayMs, sinceMs ?? 0, untilMs ?? 0].every(isTime);
  const hasOrigins = Array.isArray(origins) && origins.every(isOrigin);
  if (version !== 1 || !hasTopics || !hasTimes || !hasOrigins || Object.keys(unknown).length > 0) {
    refuse("audit.json is damaged, or of a later version");
  }
  const lines = tests ? textOf(await bytesOf(tests)).split("\n") : [];
  const events = lines.flatMap((line, nth) => {
    if (!line.trim()) return [];
    const { topic, text, timeMs } = parseJson(line);
    if (isText(topic) && isText(text) && isTime(timeMs)) return { topic, text, timeMs };
    return refuse(`line ${nth + 1} of test-events.jsonl is damaged`);
  });
  const later = origins.map(({ key, sinceMs, addedMs }) => {
    // An owner with two cosigned logs must not choose between them afterwards.
    return { log: Key.parse(key), sinceMs: Math.max(sinceMs, addedMs ?? 0), addedMs };
  });
  if (later[0] && !policy) refuse("a later origin needs a policy in the directory");
  const policies = policy ? Policy.withOrigins(await bytesOf(policy), later) : [];
  return {
    topics: /** @type {string[]} */ (topics),
    digestTopics: await readRequirements(files["requirements.json"]),
    period: { sinceMs: sinceMs ?? undefined, untilMs: untilMs ?? undefined },
    genesis: await naming("genesis", async () => verifiedGenesis(await bytesOf(genesis))),
    ...(await readKeptFiles(files, policies, onRead)),
    policies, maxDelayMs, events, later,
  };
}

/**
 * Reads the directory's anchors, hashes the files that count, and names the others.
 *
 * @param {Record<string, Blob>} files
 * @param {Policy[]} policies
 * @param {(bytes: number) => unknown} onRead
 */
async function readKeptFiles(files, policies, onRead) {
  const anchors = [];
  const inputs = [];
  const restored = [];
  /** @type {Set<string>} */
  const ignored = new Set();
  let conflict;
  for (const [name, blob] of Object.entries(files).sort(([a], [b]) => (a < b ? -1 : 1))) {
    const [top = ""] = name.split("/");
    if (top.endsWith(".anchors.conflict")) conflict ??= top;
    if (ANCHORS.test(name)) {
      const ranges = await naming(name, () => readRanges(blob, policies, onRead));
      anchors.push(...named(name, ranges));
      inputs.push({ name, sha256: ranges[0]?.sha256 });
    } else if (RESTORED.test(name)) {
      const bytes = await bytesOf(blob);
      restored.push(await naming(name, async () => verifiedGenesis(bytes)));
      inputs.push({ name, sha256: bytesToHex(hashes.sha256(bytes)) });
    } else if (!OWN_FILE.test(top) && !/\.anchors\.(lock|record|conflict)$/.test(top)) {
      ignored.add(top);
    } else if (OWN_FILE.test(name) || CONFLICT_PROOF.test(name)) {
      inputs.push({ name, sha256: bytesToHex(hashes.sha256(await bytesOf(blob))) });
    }
  }
  return { anchors, inputs, restored, conflict, ignored: [...ignored].sort() };
}

/**
 * Gives the ranges of a file their names in the report.
 *
 * @param {string} file
 * @param {Anchors[]} ranges
 */
function named(file, ranges) {
  return ranges.map((range) => {
    const origin = ranges.length > 1 && range.policy?.log.name;
    return { name: origin ? `${file} for origin ${quoted(origin)}` : file, ...range };
  });
}

/** The members of a ZIP file, by their extension. None of them is trusted. */
class Bundle {
  /**
   * @param {Blob} file
   * @param {Member[]} all
   */
  constructor(file, all) {
    this.file = file;
    this.all = all.toSorted((a, b) => Number(a.name > b.name) - Number(a.name < b.name));
  }

  /** @param {string} extension */
  members(extension) {
    return this.all.filter(({ name }) => name.endsWith(extension) && !/(^|\/)\.[^/]*$/.test(name));
  }

  async geneses() {
    const found = [];
    for (const member of this.members(".genesis")) {
      const read = async () => {
        let bytes = new Uint8Array(0);
        for await (const chunk of readMember(this.file, member)) {
          bytes = concatBytes(bytes, chunk);
          if (bytes.length > MAX_GENESIS) break;
        }
        return verifiedGenesis(bytes);
      };
      found.push(await naming(label(member), read));
    }
    return found;
  }

  /**
   * The verified erasure orders, if the bundle has a file of them.
   *
   * @param {ReturnType<typeof verifiedGenesis>[]} trusted
   * @param {(bytes: number) => unknown} onRead
   */
  async orders(trusted, onRead) {
    const [member, second] = this.members(".orders");
    if (second) refuse("the bundle has more than one file of orders");
    if (!member) return undefined;
    const orders = new ProvedOrders(trusted, await this.geneses());
    await naming(label(member), () => orders.read(readMember(this.file, member, onRead)));
    return orders;
  }

  /**
   * The trusted chain, and those that the bundle shows to be restored from it.
   *
   * @param {ReturnType<typeof verifiedGenesis>} trusted
   */
  async chains(trusted) {
    const later = await this.geneses();
    const chains = new Map([[bytesToHex(trusted.chainId), trusted]]);
    // The iteration also visits the chains that it adds.
    for (const chainId of chains.keys()) {
      for (const chain of later) {
        if (!chain.origin || bytesToHex(chain.origin.chainId) !== chainId) continue;
        chains.set(bytesToHex(chain.chainId), chain);
      }
    }
    return chains;
  }

  /** For each topic, its extract and the chain that this claims. */
  async extracts() {
    /** @type {Map<string, { member: Member, chainId: string }>} */
    const found = new Map();
    for (const member of this.members(".extract")) {
      await naming(label(member), async () => {
        const head = await headOfExtract(readMember(this.file, member));
        const { topic, receipt } = head ?? refuse("it is not an extract");
        if (found.has(topic)) refuse(`it is the second extract of topic ${quoted(topic)}`);
        found.set(topic, { member, chainId: bytesToHex(decodeReceipt(receipt).receipt.chainId) });
      });
    }
    return found;
  }
}

/**
 * Verifies a bundle, and judges it by the auditor's directory alone. `onEntry` gets each topic's
 * entries before they are known to be valid, and `onProgress` the share of the bytes that are read.
 *
 * @param {Record<string, Blob>} directory The files by their paths within the directory.
 * @param {Blob} file The bundle, such as a `File` or the result of `fs.openAsBlob`.
 * @param {{ nowMs?: number, onEntry?: (topic: string, entry: Entry) => unknown,
 *   onProgress?: (share: number) => unknown, allowErased?: boolean, sinceMs?: number,
 *   untilMs?: number }} [options] The last two are the agreed period, where the directory has none.
 * @returns {Promise<BundleAudit>} A contradiction rejects with `Conflict`, and any other fault with
 *   `InvalidReceipt`. A gap only sets the verdict, so check `isComplete`. Erased rows reject with
 *   `ErasedContent` unless `allowErased` is set.
 */
export async function auditBundle(directory, file, options = {}) {
  const names = ["nowMs", "onEntry", "onProgress", "allowErased", "sinceMs", "untilMs"];
  const { nowMs, onEntry, onProgress, allowErased } = only(options, names);
  const onRead = progressOf(directory, file, onProgress);
  const own = await readDirectory(directory, onRead, options);
  const result = await judgeBundle(own, file, [], { nowMs, onEntry, onRead });
  const erased = result.audits.reduce((sum, audit) => sum + audit.extract.erasedPayloads, 0);
  checkErased(erased, allowErased);
  return result;
}

/**
 * Returns a function that turns the sizes of reads into the share of all bytes.
 *
 * @param {Record<string, Blob>} directory
 * @param {Blob} file
 * @param {(share: number) => unknown} [onProgress]
 */
export function progressOf(directory, file, onProgress) {
  const kept = Object.entries(directory).filter(([name]) => ANCHORS.test(name));
  const total = kept.reduce((sum, [, blob]) => sum + blob.size, file.size);
  let done = 0;
  return (/** @type {number} */ bytes) => onProgress?.((done += bytes) / total);
}

/**
 * Adds to `notes` as it goes, so that the report of a failure has them too.
 *
 * @param {Awaited<ReturnType<typeof readDirectory>>} own
 * @param {Blob} file
 * @param {string[]} notes
 * @param {{ nowMs?: number, onEntry?: (topic: string, entry: Entry) => unknown,
 *   onRead: (bytes: number) => unknown }} options
 * @returns {Promise<BundleAudit>}
 */
export async function judgeBundle(own, file, notes, { nowMs, onEntry, onRead }) {
  notes.push(...own.ignored.map((name) => `ignored: the directory's ${quoted(name)}`));
  if (own.conflict) throw Conflict.kept(own.conflict);
  const { topics, genesis, policies, maxDelayMs, events, digestTopics } = own;
  const [[policy], files] = [policies, [...own.anchors]];
  let { period } = own;
  if ((await file.slice(0, 13).text()) === "creto extract") {
    refuse("this is an extract, not a bundle; check it with `cretoai verify`", "input");
  }
  const bundle = new Bundle(file, await membersOf(file));
  const [log, second] = bundle.members(".anchors");
  for (const { log, sinceMs } of own.later) {
    notes.push(`from ${date(BigInt(sinceMs))} on, the directory trusts log ${log.label}`);
  }
  if (second) refuse("the bundle has more than one file of anchors");
  if (log && policy) {
    const read = async () => {
      const limit = maxAnchorBytes(period, log.size);
      if (log.unpacked > limit) {
        refuse(`it unpacks to more than the ${limit} bytes that the period allows`);
      }
      const ranges = await readRanges(readMember(file, log, onRead), policies);
      if (ranges[0]?.policy) return ranges;
      return refuse("its anchors are unsigned, and count only in the auditor's directory");
    };
    files.push(...named(label(log), await naming(label(log), read)));
  } else if (log) {
    notes.push("the bundle's anchors are ignored, because the directory has no policy");
  } else if (policy) {
    notes.push("the directory has a policy, but the bundle has no witnessed anchors");
  }
  const [chains, extracts] = [await bundle.chains(genesis), await bundle.extracts()];
  // Otherwise a wrong genesis would first fail the orders, which looks like a forgery.
  for (const { member, chainId } of topics.flatMap((topic) => extracts.get(topic) ?? [])) {
    const why = `${label(member)}: its chain does not continue the directory's`;
    if (!chains.has(chainId)) refuse(why, "other-ledger");
  }
  const shown = await bundle.orders([genesis, ...own.restored], onRead);
  // The undos must be known before the first topic is judged.
  const undos = topics.includes(TOPIC) && extracts.get(TOPIC);
  const undoChain = undos && chains.get(undos.chainId);
  if (shown && undos && undoChain) {
    const source = readMember(file, undos.member);
    const options = { onEntry: shown.noteUndo.bind(shown) };
    await naming(label(undos.member), () => scanExtract(source, undoChain, new Set(), options));
  }
  const proved = shown ?? (digestTopics && new ProvedOrders([], []));
  const used = [log, ...topics.map((topic) => extracts.get(topic)?.member)];
  used.push(...bundle.members(".genesis"), ...bundle.members(".orders"));
  const unused = bundle.all.filter((member) => !used.includes(member) && !/\/$/.test(member.name));
  notes.push(...unused.map((member) => `ignored: ${label(member)}`));
  for (const { text } of events.filter(({ topic }) => !topics.includes(topic))) {
    notes.push(`ignored: test event ${quoted(text)} of another topic`);
  }
  const undated = own.later.filter(({ addedMs }) => addedMs == null).map(
    ({ log }) =>
      `the directory does not say when log ${log.label} was added, so the owner may have chosen ` +
      "it afterwards",
  );
  const wanted = new Set(files.flatMap(({ leaves }) => leaves.map((leaf) => leaf.sequence)));
  /** @type {Audit[]} */
  const audits = [];
  for (const topic of topics) {
    const { member, chainId } = extracts.get(topic) ?? refuseMissing(bundle, topic);
    const chain = /** @type {typeof genesis} */ (chains.get(chainId));
    const orders = proved && new OrderCheck(proved, topic, chainId);
    const scan = await naming(label(member), async () => {
      const source = readMember(file, member, onRead);
      const found = await scanExtract(source, chain, wanted.add(chain.opening), {
        onEntry(entry) {
          orders?.add(entry);
          return onEntry?.(topic, entry);
        },
        testEvents: events.filter((event) => event.topic === topic),
      });
      checkScope(found.extract, { topic, ...period });
      if (found.extract.untilMs === undefined) refuse("it is open-ended", "other-scope");
      return found;
    });
    // All topics must have one period.
    period = { sinceMs: scan.extract.sinceMs, untilMs: scan.extract.untilMs };
    const restored = `chain ${chainId} was restored from the directory's, by the bundle's word`;
    if (chain !== genesis && !notes.includes(restored)) notes.push(restored);
    const warnings = undated.concat(policy && !isSpanned(scan, files) ? [UNSPANNED] : []);
    const rules = { isKept: true, orders, allowsDigests: digestTopics?.includes(topic) };
    audits.push(judge(scan, files, { maxDelayMs, nowMs, notes: [], warnings, ...rules }));
  }
  notes.push(...openPeriodNotes(own.period, period));
  if (!shown && audits.some((audit) => audit.extract.erasedPayloads)) notes.push(UNSHOWN_ORDERS);
  if (!digestTopics && audits.some((audit) => audit.withheldEntries)) notes.push(UNAGREED_DIGESTS);
  return summarize(audits, notes);
}

/**
 * @param {Bundle} bundle
 * @param {string} topic
 * @returns {never}
 */
function refuseMissing(bundle, topic) {
  const why = `the bundle has no extract of topic ${quoted(topic)}`;
  if (bundle.members(".zip")[0]) refuse(`${why}; it holds a ZIP file, so unpack it once`, "input");
  return refuse(why, "other-scope");
}

/**
 * @param {Audit[]} audits
 * @param {string[]} notes
 * @returns {BundleAudit}
 */
function summarize(audits, notes) {
  const verdict = VERDICTS.find((kind) => audits.some((audit) => audit.verdict === kind));
  const isComplete = audits.every((audit) => audit.isComplete);

  // The headline of the gravest audit stands for the whole bundle.
  const alike = audits.filter((audit) => audit.verdict === verdict);
  const gravest = audits.find(lacksOrders) ?? alike.find((audit) => !audit.isComplete) ?? alike[0];
  if (!gravest || !verdict) throw new RangeError("the directory has no topic");
  const [headline] = gravest.report.split("\n", 1);
  const head = [headline, `verdict of the audit: ${verdict}`, ...notes].join("\n");
  const bodies = audits.map(({ report }) => report.slice(report.indexOf("\n") + 1));
  return { verdict, isComplete, audits, notes, report: [head, ...bodies].join("\n\n") };
}

/**
 * Names the ends of the period that the auditor has left to the owner.
 *
 * @param {{ sinceMs?: number, untilMs?: number }} own
 * @param {{ sinceMs?: number, untilMs?: number }} chosen
 */
function openPeriodNotes(own, { sinceMs, untilMs }) {
  if (sinceMs === undefined || untilMs === undefined) return [];
  const chosen = new Map();
  if (own.sinceMs === undefined) chosen.set("start", date(BigInt(sinceMs)));
  if (own.untilMs === undefined) chosen.set("end", date(BigInt(untilMs)));
  if (chosen.size === 0) return [];
  const [what] = chosen.size === 2 ? ["period"] : chosen.keys();
  const times = [...chosen.values()].join(" to ");
  return [`you set no ${what}; the owner chose ${times}. Is that the agreed one?`];
}
