/**
 * Shows one record or one payload, and verifies the payload's receipt in this browser.
 *
 * @module
 */

import { sha256 } from "@noble/hashes/sha2.js";
import { bytesToHex } from "@noble/hashes/utils.js";
import { readable } from "./content.js";
import { showEntry } from "./details.js";
import { decodeEnvelope } from "./envelope.js";
import { decodeReceipt } from "./files.js";
import { fetchEvent, ledger } from "./ledger.js";
import { fetchProof } from "./proof.js";
import { InvalidReceipt, payloadId, quoted, verify } from "./receipt.js";
import {
  at,
  count,
  element,
  escaped,
  fromBase64,
  payloadLink,
  recordLink,
  save,
  searchLink,
  showFacts,
  showMessage,
  showResult,
  utc,
} from "./text.js";
import { fetchEpochs } from "./trust.js";

/** The payloads of a record that are listed at once. */
const LISTED = 50;

let newest = 0;
/** The id of the payload that is shown. */
let current;
let serverGenesis;
/** The trust file of the server's chain, as far as it was fetched. */
let serverEpochs;

/** Shows one part of the details, or none. `id` is that of a payload. */
function showPanel(name, id) {
  for (const panel of ["record", "payload", "details-loading"]) at(panel).hidden = panel !== name;
  current = id;
}

async function updateEpochs() {
  serverGenesis ??= await ledger.genesis();
  serverEpochs = await fetchEpochs(ledger, serverGenesis, { known: serverEpochs });
  return serverEpochs;
}

/** What to verify against: a genesis, a sentence about its source, and the trusted epoch. */
async function trustAnchor() {
  const [file, pin] = [at("genesis").files[0], at("pin").value.trim() || undefined];
  if (file) {
    const source = `The genesis is your file ${escaped(file.name)}.`;
    return { genesis: await file.arrayBuffer(), pin, source };
  }
  serverGenesis ??= await ledger.genesis();
  const source =
    "The genesis came from this server, so the result is only as trustworthy as the server. " +
    "Choose your own genesis, or compare the chain id with one that you trust.";
  return { genesis: serverGenesis, pin, source };
}

/**
 * Proves by its receipt what is shown of the payload with this id: its outcome, its place and its
 * bytes. The server may have responded with another payload.
 */
async function prove(id, payload, isNewest) {
  const show = (...result) => isNewest() && showResult(at("receipt"), ...result);
  show("waits", "Fetching the receipt", "It exists once a quorum has signed what follows.");
  let source;
  try {
    const receipt = await ledger.shortReceipt(id);
    const anchor = await trustAnchor();
    ({ source } = anchor);
    // A restored chain also serves receipts of its predecessor, which have their own epochs.
    const { chainId, isShort } = decodeReceipt(receipt).receipt;
    const isCurrent = (await ledger.status()).chainId === bytesToHex(chainId);
    const epochs = isShort || isCurrent ? await updateEpochs() : undefined;
    if (!isNewest()) return;
    const began = performance.now();
    const proven = verify(receipt, anchor.genesis, { pin: anchor.pin, epochs });
    const isOurs =
      proven.payload === id &&
      proven.outcome === payload.outcome &&
      proven.sequence === BigInt(payload.sequence) &&
      proven.index === payload.index &&
      (!payload.data || payloadId(proven.chainId, payload) === id);
    if (!isOurs) throw new InvalidReceipt("it is about another payload than the one shown here");
    const took = Math.max(1, Math.round(performance.now() - began));
    const mood = proven.isFinal && !proven.isEpochClosed ? "good" : "waits";
    show(mood, `Verified by this browser in ${took} ms`, proven.report, source);
  } catch (error) {
    const title = error instanceof InvalidReceipt ? "This receipt proves nothing" : "Not verified";
    show("bad", title, error.message, source);
  }
}

/** A button that saves the bytes that `load` returns. */
export function download(label, name, load) {
  const button = element("button", label, { type: "button", className: "plain" });
  button.addEventListener("click", async () => {
    showMessage("complaint");
    try {
      save(name, await load());
    } catch (error) {
      at("details").hidden = false;
      showMessage("complaint", `Cannot download ${name}: ${error.message}`);
    }
  });
  return button;
}

async function eventOf(id, envelope) {
  const event = envelope.event ?? (await fetchEvent(id));
  if (bytesToHex(sha256(event)) === envelope.sha256) return event;
  throw new Error("the event does not have the SHA-256 in its envelope");
}

function entryFacts({ subject, sender, datacontenttype, attributes, parts, size, ...digests }) {
  const link = (field, value) => value && searchLink(field, value);
  const stated = element("small", " (stated by the gateway, not by the quorum)");
  return {
    Subject: link("subject", subject),
    Sender: sender && [link("sender", sender), stated],
    "Content type": datacontenttype && escaped(datacontenttype),
    Attributes: attributes && escaped(JSON.stringify(attributes)),
    "SHA-256": link("sha256", digests.sha256),
    "HMAC-SHA-256": link("sha256", digests.hmacsha256),
    Size: Number.isInteger(size) ? count(size, "byte") : "only a digest is stored",
    Parts: parts && count(parts.length, "part"),
  };
}

async function showPayload(id, isNewest) {
  const payload = await ledger.payload(id);
  if (!isNewest()) return;
  const bytes = fromBase64(payload.data ?? "");
  const decoded = decodeEnvelope(bytes);
  const envelope = decoded?.part ? undefined : decoded;
  const isOrdered = payload.sequence != null;
  showFacts(at("facts"), {
    "In the ledger": payload.outcome ?? "not ordered yet",
    Record: isOrdered ? [recordLink(payload.sequence), `, position ${payload.index}`] : undefined,
    Time: isOrdered ? utc(payload.timeMs) : undefined,
    // Quoting escapes the characters that would reorder or hide a part of the topic.
    Topic: payload.topic && searchLink("topic", payload.topic, quoted(payload.topic)),
    ...(envelope ? entryFacts(envelope) : { Size: payload.data && count(bytes.length, "byte") }),
  });
  const content = envelope ? envelope.event : bytes;
  at("data").hidden = !content?.length;
  at("data").textContent = content ? readable(content, envelope?.datacontenttype) : "";
  const name = id.slice(0, 16);
  const [hasData, short] = [payload.data != null, { short: true }];
  const downloads = [
    hasData && download("Download proof", `${name}.proof`, () => fetchProof(ledger, id)),
    hasData && download("Short proof", `${name}.proof`, () => fetchProof(ledger, id, short)),
    hasData && download("Trust file", "chain.epochs", updateEpochs),
    hasData && download("Download payload", `${name}.payload`, () => bytes),
    envelope?.sha256 && download("Download event", `${name}.event`, () => eventOf(id, envelope)),
  ];
  at("downloads").replaceChildren(...downloads.filter(Boolean));
  at("entry-hint").hidden = !envelope;
  showPanel("payload", id);
  showEntry(id, payload, isNewest);
  if (isOrdered) return prove(id, payload, isNewest);
  showResult(at("receipt"), "waits", "No receipt yet", "It exists once the payload is ordered.");
}

async function showRecord(sequence, isNewest) {
  const record = await ledger.record(sequence);
  if (!isNewest()) return;
  const neighbors = [record.sequence - 1, record.sequence + 1].filter((number) => number > 0);
  showFacts(at("record-facts"), {
    Record: `${record.sequence}`,
    Time: utc(record.timeMs),
    Epoch: `${record.epoch}`,
    "Chain hash": element("span", record.chainHash, { className: "hash" }),
    Payloads: `${record.payloads.length}`,
    Neighbors: neighbors.flatMap((number) => [recordLink(number), " "]),
  });
  const list = at("record-payloads");
  const listMore = () => {
    const start = list.children.length;
    for (const { index, id, topic, outcome } of record.payloads.slice(start, start + LISTED)) {
      const row = element("li", "");
      row.append(element("small", index), payloadLink(id), element("small", outcome));
      if (topic) row.append(searchLink("topic", topic));
      list.append(row);
    }
    at("record-more").hidden = list.children.length === record.payloads.length;
    return list.children[start];
  };
  list.replaceChildren();
  listMore();
  at("record-more").onclick = () => listMore().querySelector("a").focus();
  showPanel("record");
}

async function run(view, key) {
  const mine = ++newest;
  const isNewest = () => mine === newest;
  [at("id").value, at("details").hidden] = [key, false];
  showMessage("complaint");
  // The previous event must not stand in for this one while it loads.
  if (key !== current) showPanel("details-loading");
  try {
    await view(key, isNewest);
  } catch (error) {
    if (!isNewest()) return;
    showPanel(undefined);
    showMessage("complaint", error.message);
  }
}

export const openPayload = (id) => run(showPayload, id.toLowerCase());
export const openRecord = (sequence) => run(showRecord, sequence);

for (const id of ["genesis", "pin"]) {
  at(id).addEventListener("change", () => current && openPayload(current));
}
