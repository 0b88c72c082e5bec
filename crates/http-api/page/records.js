/**
 * The list of records with payloads: the newest ones as they arrive, or an older page.
 *
 * @module
 */

import { ledger } from "./ledger.js";
import { at, element, payloadLink, recordLink, showItems, showMessage, time } from "./text.js";

const PAGE_SIZE = 8;
/** A page scans at most this many windows of records, since some may have no payloads. */
const WINDOWS = 16;
const WINDOW = 64;

let live = [];
let range = { first: 1, sequence: 0 };
/** The pages that lead to the one shown, each as `{ records, from, to }`. None means live. */
let pages = [];
let isLoading = false;
let rendered;

function item({ sequence, timeMs, payloads }) {
  const ids = element("span", "", { className: "ids" });
  ids.append(...payloads.slice(0, 2).map(({ id }) => payloadLink(id)));
  if (payloads.length > 2) ids.append(element("small", `and ${payloads.length - 2} more`));
  const row = element("li", "");
  row.append(recordLink(sequence), time(timeMs), ids);
  return row;
}

/** The first sequence that the list covers. */
const oldest = () => pages.at(-1)?.from ?? live.at(-1)?.sequence ?? range.sequence + 1;

export function showRecords() {
  const page = pages.at(-1);
  const records = page?.records ?? live;
  if (rendered !== records) showItems(at("records"), records.map(item));
  rendered = records;
  at("no-records").hidden = records.length > 0;
  at("records-range").textContent = page ? `Sequences ${page.from} to ${page.to}` : "Live";
  at("records-live").ariaDisabled = at("records-newer").ariaDisabled = !page;
  at("records-older").ariaDisabled = oldest() <= Math.max(range.first, 1);
}

/** Notes which records the server holds, from its status. */
export function setRange({ first, sequence }) {
  range = { first, sequence };
}

/** Empties the live list, which would have a gap after the stream skipped records. */
export function clearRecords() {
  live = [];
}

/** Adds the next record of the stream. */
export function addRecord(record) {
  if (record.payloads.length) live = [record, ...live].slice(0, PAGE_SIZE);
}

/** The newest records with payloads up to sequence `to`. */
async function load(to) {
  const first = Math.max(range.first, 1);
  let [records, from] = [[], to + 1];
  for (let scans = 0; scans < WINDOWS && from > first && records.length <= PAGE_SIZE; scans += 1) {
    const end = from;
    from = Math.max(first, end - WINDOW);
    const found = [];
    // The server may return fewer records than the limit.
    for (let next = from; next < end; ) {
      const page = await ledger.records({ from: next, limit: end - next });
      if (page.next <= next) throw new Error(`this server does not have record ${next}`);
      found.push(...page.records.filter(({ payloads }) => payloads.length));
      next = page.next;
    }
    records = records.concat(found.reverse());
  }
  if (records.length > PAGE_SIZE) from = records[PAGE_SIZE - 1].sequence;
  return { records: records.slice(0, PAGE_SIZE), from, to };
}

/** A button stays focusable at the end of the list, so that the keyboard keeps its place. */
function onClick(id, turn) {
  at(id).addEventListener("click", async () => {
    if (isLoading || at(id).ariaDisabled === "true") return;
    isLoading = true;
    showMessage("records-error");
    try {
      pages = await turn();
    } catch (error) {
      showMessage("records-error", error.message);
    }
    isLoading = false;
    showRecords();
  });
}

onClick("records-live", () => []);
onClick("records-newer", () => pages.slice(0, -1));
onClick("records-older", async () => [...pages, await load(oldest() - 1)]);
