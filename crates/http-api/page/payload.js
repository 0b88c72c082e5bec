/**
 * Shows one payload, and verifies its receipt in this browser.
 *
 * @module
 */

import { bytesToHex } from "@noble/hashes/utils.js";
import { Refused } from "./client.js";
import { InvalidReceipt, payloadId, quoted, verify } from "./receipt.js";

const at = (id) => document.getElementById(id);
const LARGEST_SHOWN = 4_096;

let genesis;
let chosen;
let newest = 0;

const size = (count) => `${count} ${count === 1 ? "byte" : "bytes"}`;
const utc = (ms) => new Date(ms).toISOString().replace("T", " ").replace("Z", " UTC");

/** The bytes as text, or in hexadecimal if they are none. */
function readable(bytes) {
  const part = bytes.subarray(0, LARGEST_SHOWN);
  const rest = bytes.length > part.length ? `\n… ${size(bytes.length - part.length)} more` : "";
  const text = new TextDecoder().decode(part, { stream: true });
  const escape = (mark) => `\\u{${mark.codePointAt(0).toString(16)}}`;
  const ordered = text.replace(/\p{Bidi_Control}/gu, escape);
  if (!/[\0-\x08\x0b\x0c\x0e-\x1f\ufffd]/.test(text)) return ordered + rest;
  return Array.from(part, (byte) => byte.toString(16).padStart(2, "0")).join(" ") + rest;
}

function showFacts(facts) {
  const rows = Object.entries(facts).filter(([, value]) => value !== undefined);
  at("facts").replaceChildren(
    ...rows.flatMap(([name, value]) => {
      const [term, fact] = [document.createElement("dt"), document.createElement("dd")];
      term.textContent = name;
      fact.textContent = value;
      return [term, fact];
    }),
  );
}

function judge(mood, title, text) {
  const receipt = at("receipt");
  receipt.dataset.mood = mood;
  receipt.querySelector("strong").textContent = title;
  receipt.querySelector("p").textContent = text;
}

/**
 * Proves by its receipt what is shown of the payload with this id: its outcome, its place and its
 * bytes. The server may have answered with another payload.
 */
async function prove(ledger, id, payload, isNewest) {
  judge("waits", "Fetching the receipt", "It exists once a quorum has signed what follows.");
  try {
    const receipt = await ledger.receipt(id);
    const trusted = chosen ?? (genesis ??= await ledger.genesis());
    // They show whether the receipt's epoch has closed. A token may not be allowed to read them.
    const [status, epochs] = await Promise.all([ledger.status(), ledger.epochs()]).catch(() => []);
    if (!isNewest()) return;
    const began = performance.now();
    // A restored chain also serves receipts of its predecessor, which had other epochs.
    const chainId = bytesToHex(receipt.subarray(1, 33));
    const proven = verify(receipt, trusted, {
      pin: at("pin").value.trim() || undefined,
      epochs: status?.chainId === chainId ? epochs : undefined,
    });
    const isOurs =
      proven.payload === id &&
      proven.outcome === payload.outcome &&
      proven.sequence === BigInt(payload.sequence) &&
      proven.index === payload.index &&
      (!payload.data || payloadId(proven.chainId, payload) === id);
    if (!isOurs) throw new InvalidReceipt("it is about another payload than the one shown here");
    const took = Math.max(1, Math.round(performance.now() - began));
    const mood = proven.isFinal && !proven.isEpochClosed ? "good" : "waits";
    judge(mood, `Verified by this browser in ${took} ms`, proven.report);
  } catch (error) {
    if (!isNewest()) return;
    const isFalse = error instanceof InvalidReceipt;
    judge("bad", isFalse ? "This receipt proves nothing" : "Not verified", error.message);
  }
}

/** Shows the payload with this id. */
export async function show(ledger, id) {
  newest += 1;
  const mine = newest;
  const isNewest = () => mine === newest;
  at("id").value = id;
  at("complaint").hidden = true;
  try {
    const payload = await ledger.payload(id);
    if (!isNewest()) return;
    const bytes = Uint8Array.from(atob(payload.data ?? ""), (char) => char.charCodeAt(0));
    const isOrdered = payload.sequence !== undefined;
    showFacts({
      Outcome: payload.outcome ?? "not ordered yet",
      Record: isOrdered ? `${payload.sequence}, position ${payload.index}` : undefined,
      Time: isOrdered ? utc(payload.timeMs) : undefined,
      // Quoting escapes the characters that would reorder or hide a part of the topic.
      Topic: payload.topic && quoted(payload.topic),
      Size: payload.data && size(bytes.length),
    });
    at("data").hidden = !payload.data;
    at("data").textContent = readable(bytes);
    at("payload").hidden = false;
    if (isOrdered) await prove(ledger, id.trim().toLowerCase(), payload, isNewest);
    else judge("waits", "No receipt yet", "It exists once the payload is ordered. Show it again.");
  } catch (error) {
    if (!isNewest()) return;
    at("payload").hidden = true;
    at("complaint").hidden = false;
    at("complaint").textContent = error instanceof Refused ? error.message : `${error}`;
  }
}

at("pin").addEventListener("change", () => at("search").requestSubmit());

/** Verifies against a genesis that the reader chose, from now on. */
export async function choose(ledger, file) {
  chosen = file && new Uint8Array(await file.arrayBuffer());
  if (!at("payload").hidden) await show(ledger, at("id").value);
}
