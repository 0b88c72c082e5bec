/**
 * Topics and senders, and the notice about those that are silent.
 *
 * @module
 */

import { fetchSources } from "./ledger.js";
import { at, count, searchLink, showItems, showMessage, tableRow, time } from "./text.js";

const REFRESH_MS = 15_000;
const UNITS = Object.entries({ day: 86_400_000, hour: 3_600_000, minute: 60_000 });

let due = 0;

function state({ silent, intervalMs }) {
  const [unit, ms] = UNITS.find(([, ms]) => intervalMs % ms === 0) ?? ["second", 1_000];
  return `${silent ? "Silent" : "Active"}, expected within ${count(intervalMs / ms, unit)}`;
}

function show({ sources, expected, complete, truncated }) {
  const unseen = expected.filter(({ sender }) => !sources.some((it) => it.sender === sender));
  const rows = [...unseen, ...sources].map(({ topic, sender, entries = 0, lastMs }) => {
    const expectation = expected.find((it) => it.sender === sender);
    const row = tableRow([
      topic && searchLink("topic", topic),
      sender ? searchLink("sender", sender) : "(raw payloads)",
      entries.toLocaleString("en"),
      lastMs ? time(lastMs) : "never",
      expectation && state(expectation),
    ]);
    row.lastChild.classList.toggle("bad", Boolean(expectation?.silent));
    return row;
  });
  showItems(at("source-rows"), rows);
  const silent = expected.filter((it) => it.silent).map((it) => it.sender);
  showMessage("silent", silent.length ? `Silent senders: ${silent.join(", ")}` : "");
  const notes = [
    !rows.length && "Nothing was logged yet.",
    !complete && "Records that this server lacks are not counted.",
    truncated && "Only the first 1,000 are listed.",
  ];
  showMessage("sources-note", notes.filter(Boolean).join(" "));
}

export async function refreshSources({ force = false } = {}) {
  if (!force && Date.now() < due) return;
  due = Date.now() + REFRESH_MS;
  await fetchSources("").then(show, (error) => showMessage("sources-note", error.message));
}
