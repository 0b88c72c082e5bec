/**
 * Verifies dropped files in this browser: a proof file and its document, a receipt, an extract with
 * its anchors, or a bundle with the auditor's directory. Nothing of them is sent anywhere.
 *
 * @module
 */

import { ENTER_THE_SCOPE, isAgreed, parseScope, scopeOfDirectory } from "./agreed.js";
import { auditExtract, auditReceipt } from "./audit.js";
import { zip } from "./bundle-writer.js";
import { judgeBundle, readDirectory } from "./bundle.js";
import { readSteps } from "./epochs.js";
import { describeFailure } from "./failures.js";
import { decodeGenesis, decodes } from "./files.js";
import { verifyProof } from "./proof.js";
import { InvalidReceipt, verify } from "./receipt.js";
import { lacksOrders } from "./report.js";

const at = (id) => document.getElementById(id);
const LARGEST_GENESIS = 1 << 20;
const LARGEST_RECEIPT = 65 << 20;
const FIELDS = ["offline-topic", "offline-since", "offline-until", "offline-pin"];

/**
 * The newest file of each role: `evidence`, `data`, `genesis`, `restored`, `epochs` and `policy`.
 * `anchors` and `directory` map names to files.
 */
let files = {};
let newest = 0;

const bytesOf = async (blob) => blob && new Uint8Array(await blob.arrayBuffer());
const startsWith = async (file, magic) => (await file.slice(0, magic.length).text()) === magic;
const isExtract = (file) => startsWith(file, "creto extract");

async function roleOf(file) {
  if ((await startsWith(file, "creto proof")) || (await isExtract(file))) return "evidence";
  if (file.name.endsWith(".epochs") || (await startsWith(file, "creto epochs"))) return "epochs";
  const start = await file.slice(0, 64).text();
  if (file.name.endsWith(".anchors") || /^creto (witnessed )?anchors/.test(start)) return "anchors";
  if (/(^|\.)policy$/.test(file.name)) return "policy";
  if (file.name.endsWith(".extract.genesis")) return "restored";
  // A damaged genesis must not give way to this server's.
  if (/(^|\.)genesis$/.test(file.name)) return "genesis";

  const isSmall = file.size <= LARGEST_GENESIS;
  if (isSmall && decodes(await bytesOf(file), readSteps)) return "epochs";
  try {
    if (isSmall && decodeGenesis(await bytesOf(file))) return "genesis";
  } catch (error) {
    if (!(error instanceof InvalidReceipt)) throw error;
  }
  return /\.(receipt|proof|extract)$/.test(file.name) ? "evidence" : "data";
}

function showVerdict({ mood, title, text }) {
  const verdict = at("verdict");
  verdict.hidden = false;
  verdict.dataset.mood = mood;
  verdict.querySelector("strong").textContent = title;
  verdict.querySelector("p").textContent = text;
}

/** Splits a report into its first line and the rest. */
function titled(mood, report, remarks = []) {
  const [title, ...lines] = report.split("\n");
  return { mood, title, text: [...lines, ...remarks].join("\n") };
}

/** It is green only if outsiders vouch for the whole of the agreed scope. */
function verdictOfAudit({ report, isComplete }, audits, scope, remarks) {
  if (audits.some(lacksOrders)) return titled("bad", report, remarks);
  if (!isComplete) return titled("waits", report, remarks);
  if (isAgreed(scope)) return titled("good", report, remarks);
  return { ...titled("waits", report, remarks), title: ENTER_THE_SCOPE };
}

function typedScope() {
  const [topic, since, until] = FIELDS.map((id) => at(id).value);
  return parseScope({ topic, since, until });
}

async function checkBundle(file, directory) {
  const typed = typedScope();
  const onRead = () => {};
  const own = await readDirectory(directory, onRead, typed);
  const scope = scopeOfDirectory(own, typed);

  const bundle = (await isExtract(file)) ? await zip({ "1.extract": file }) : file;
  const result = await judgeBundle(own, bundle, [], { onRead });
  return verdictOfAudit(result, result.audits, scope, [`checked ${file.name} with your directory`]);
}

async function checkExtract({ evidence, data, anchors, policy, restored }, genesis, options) {
  if (data) throw new Error(`${data.name} is not a file that an extract is checked with.`);
  const scope = typedScope();
  const audit = await auditExtract(evidence, genesis.bytes, {
    ...options,
    ...scope,
    anchors,
    policy: await bytesOf(policy),
    restored: restored ? [await bytesOf(restored)] : [],
    allowErased: true,
  });
  return verdictOfAudit(audit, [audit], scope, [`checked ${evidence.name}; ${genesis.source}`]);
}

async function checkReceipt({ evidence, data }, genesis, options) {
  if (evidence.size > LARGEST_RECEIPT) throw new InvalidReceipt("it is larger than any receipt");
  const bytes = await bytesOf(evidence);
  const result = data
    ? await verifyProof(bytes, genesis.bytes, data, options)
    : verify(bytes, genesis.bytes, options);
  const { warnings } = await auditReceipt(bytes, genesis.bytes, options);

  const lines = [result.report, ...warnings.map((warning) => `warning: ${warning}`)];
  return {
    mood: data && !result.isEpochClosed ? "good" : "waits",
    title: `Verified ${namesOf({ evidence, data })}`,
    text: [...lines, genesis.source].join("\n"),
  };
}

function namesOf({ evidence, data }) {
  return [evidence, data].filter(Boolean).map((file) => file.name).join(" with ");
}

async function check(chosen, fetchGenesis) {
  const { evidence, data, directory, epochs } = chosen;
  // A ZIP file is the document of a proof if there is one, and otherwise a bundle.
  const isReceipt = evidence && !(await isExtract(evidence));
  const bundle = !isReceipt && data && (await startsWith(data, "PK")) ? data : undefined;
  const pin = at("offline-pin").value.trim() || undefined;
  if (directory && !isReceipt && (bundle ?? evidence)) {
    if (pin ?? chosen.anchors ?? chosen.policy ?? chosen.genesis ?? chosen.restored ?? epochs) {
      throw new Error("An audit takes only the directory and the bundle. Clear the other inputs.");
    }
    return checkBundle(bundle ?? evidence, directory);
  }
  if (bundle) {
    const text = "A bundle is checked against the anchors that you keep in it.";
    return { mood: "waits", title: "Choose your audit directory too.", text };
  }
  if (!evidence) {
    const text = "Add a bundle, an extract or a proof.";
    return { mood: "waits", title: "Nothing to verify yet", text };
  }

  const genesis = chosen.genesis
    ? { bytes: await bytesOf(chosen.genesis), source: `the genesis is ${chosen.genesis.name}` }
    : { bytes: await fetchGenesis(), source: "the genesis is this server's" };
  const checkFile = isReceipt ? checkReceipt : checkExtract;
  return checkFile(chosen, genesis, { pin, epochs: await bytesOf(epochs) });
}

async function update(fetchGenesis) {
  newest += 1;
  const mine = newest;
  if (Object.keys(files).length === 0) return;

  const names = namesOf(files);
  showVerdict({ mood: "waits", title: `Verifying ${names}`, text: "" });
  const verdict = await check(files, fetchGenesis).catch((error) =>
    error instanceof InvalidReceipt
      ? titled("bad", describeFailure(error), [`not verified: ${names}`])
      : { mood: "bad", title: "Not verified", text: error.message },
  );
  if (mine === newest) showVerdict(verdict);
}

/** Sorts files by their roles. There may be several of anchors. */
async function byRole(list) {
  const roles = {};
  for (const file of list) {
    const role = await roleOf(file);
    if (role === "anchors") {
      roles.anchors = { ...files.anchors, ...roles.anchors, [file.name]: file };
      continue;
    }
    if (roles[role]) throw new Error(`Choose one of ${roles[role].name} and ${file.name}.`);
    roles[role] = file;
  }
  return roles;
}

/** Forgets all files and the result. */
function clearFiles() {
  newest += 1;
  files = {};
  for (const id of FIELDS) at(id).value = "";
  showVerdict({ mood: "waits", title: "", text: "" });
  at("verdict").hidden = true;
}

/** Handles the files that are dropped on the page or chosen. */
export function acceptFiles(fetchGenesis) {
  const add = async (list) => {
    try {
      const added = await byRole(list);
      // The previous document belongs to the previous proof, and an extract replaces a bundle.
      if (added.evidence && (files.evidence || (await isExtract(added.evidence)))) {
        files = { ...files, data: undefined };
      }
      files = { ...files, ...added };
    } catch (error) {
      newest += 1;
      return showVerdict({ mood: "bad", title: "Not verified", text: error.message });
    }
    return update(fetchGenesis);
  };
  // A file input takes its own drops.
  const hasFiles = ({ dataTransfer, target }) =>
    dataTransfer.types.includes("Files") && target.type !== "file";
  document.addEventListener("dragover", (event) => hasFiles(event) && event.preventDefault());
  document.addEventListener("drop", (event) => {
    if (!hasFiles(event)) return;
    event.preventDefault();
    at("offline").scrollIntoView({ block: "center" });
    add([...event.dataTransfer.files]);
  });
  at("offline-files").addEventListener("change", ({ target }) => {
    add([...target.files]);
    // Choosing the same file again must fire this event again.
    target.value = "";
  });
  at("offline-directory").addEventListener("change", ({ target }) => {
    // A file's path starts with the name of the chosen directory.
    const pathOf = (file) => file.webkitRelativePath.replace(/^.*?\//, "");
    const named = [...target.files].map((file) => [pathOf(file), file]);
    files = { ...files, directory: Object.fromEntries(named) };
    target.value = "";
    update(fetchGenesis);
  });
  for (const id of FIELDS) at(id).addEventListener("change", () => update(fetchGenesis));
  at("offline-clear").addEventListener("click", clearFiles);
}
