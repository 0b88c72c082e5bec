/**
 * Verifies dropped files in this browser: a proof file and its document, a receipt, or an extract.
 * Nothing of them is sent anywhere.
 *
 * @module
 */

import { auditExtract, auditReceipt } from "./audit.js";
import { readSteps } from "./epochs.js";
import { decodeGenesis, decodes } from "./files.js";
import { verifyProof } from "./proof.js";
import { InvalidReceipt, verify } from "./receipt.js";
import { AFTER_FAILURE } from "./report.js";

const at = (id) => document.getElementById(id);
const LARGEST_GENESIS = 1 << 20;
const LARGEST_RECEIPT = 65 << 20;

/** The newest file of each role: `evidence`, `data`, `genesis` and `epochs`. */
let files = {};
let newest = 0;

const bytesOf = async (blob) => new Uint8Array(await blob.arrayBuffer());
const startsWith = async (file, magic) => (await file.slice(0, magic.length).text()) === magic;

async function roleOf(file) {
  const isNamed = /\.(receipt|proof|extract)$/.test(file.name);
  if ((await startsWith(file, "creto proof")) || (await startsWith(file, "creto extract"))) {
    return "evidence";
  }
  if (file.name.endsWith(".epochs") || (await startsWith(file, "creto epochs"))) return "epochs";
  const isSmall = file.size <= LARGEST_GENESIS;
  if (isSmall && decodes(await bytesOf(file), readSteps)) return "epochs";
  try {
    if (isSmall && decodeGenesis(await bytesOf(file))) return "genesis";
  } catch (error) {
    if (!(error instanceof InvalidReceipt)) throw error;
  }
  return isNamed ? "evidence" : "data";
}

function showVerdict(mood, title, text) {
  const verdict = at("verdict");
  verdict.hidden = false;
  verdict.dataset.mood = mood;
  verdict.querySelector("strong").textContent = title;
  verdict.querySelector("p").textContent = text;
}

/** The lines of the result, whether it leaves anything open, and whether content is missing. */
async function check({ evidence, data, epochs }, genesis) {
  const pin = at("offline-pin").value.trim() || undefined;
  const options = { pin, epochs: epochs && (await bytesOf(epochs)) };
  if (await startsWith(evidence, "creto extract")) {
    const audit = await auditExtract(evidence, genesis, { ...options, allowErased: true });
    const { report, warnings, restores, extract } = audit;
    const unused = data ? `\n${data.name} was not compared with the extract` : "";
    const isOpen = extract.untilMs === undefined || extract.receipt.isEpochClosed;
    const doubts = warnings.length + restores.length;
    return [report + unused, isOpen || doubts > 0 || Boolean(data), extract.erasedPayloads > 0];
  }
  if (evidence.size > LARGEST_RECEIPT) throw new InvalidReceipt("it is larger than any receipt");
  const bytes = await bytesOf(evidence);
  const result = data
    ? await verifyProof(bytes, genesis, data, options)
    : verify(bytes, genesis, options);
  const { warnings } = await auditReceipt(bytes, genesis, options);
  const lines = [result.report, ...warnings.map((warning) => `warning: ${warning}`)];
  return [lines.join("\n"), !data || result.isEpochClosed];
}

async function update(fetchGenesis) {
  newest += 1;
  const [mine, { evidence, data, genesis, epochs }] = [newest, files];
  if (!evidence) {
    const hasOthers = data || genesis || epochs;
    if (hasOthers) showVerdict("waits", "Nothing to verify yet", "Add a proof or extract.");
    return;
  }
  const names = data ? `${evidence.name} with ${data.name}` : evidence.name;
  showVerdict("waits", `Verifying ${names}`, "");
  try {
    const trusted = await (genesis ? bytesOf(genesis) : fetchGenesis());
    const [report, isQualified, lacksContent] = await check({ evidence, data, epochs }, trusted);
    const source = genesis ? `the genesis is ${genesis.name}` : "the genesis is this server's";
    const mood = lacksContent ? "bad" : isQualified ? "waits" : "good";
    const title = lacksContent ? `Content is missing from ${names}` : `Verified ${names}`;
    if (mine === newest) showVerdict(mood, title, `${report}\n${source}`);
  } catch (error) {
    const title = error instanceof InvalidReceipt ? `${names} proves nothing` : "Not verified";
    const next = error instanceof InvalidReceipt ? `\n${AFTER_FAILURE}` : "";
    if (mine === newest) showVerdict("bad", title, error.message + next);
  }
}

/** Handles the files that are dropped on the page or chosen. */
export function acceptFiles(fetchGenesis) {
  const add = async (list) => {
    try {
      const added = {};
      for (const file of list) {
        const role = await roleOf(file);
        if (added[role]) throw new Error(`Choose one of ${added[role].name} and ${file.name}.`);
        added[role] = file;
      }
      // The previous document belongs to the previous proof.
      if (added.evidence && files.evidence) files = { ...files, data: undefined };
      files = { ...files, ...added };
    } catch (error) {
      newest += 1;
      return showVerdict("bad", "Not verified", error.message);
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
  at("offline-pin").addEventListener("change", () => update(fetchGenesis));
}
