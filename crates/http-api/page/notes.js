/**
 * The server's warnings and advice about a search. What concerns this query stands above the rows.
 * Advice about entries that no profile knows comes with every search, so it is folded away.
 *
 * @module
 */

import { at, element, escaped, payloadLink, showMessage } from "./text.js";

/** The server joins its sentences with this. */
const SEPARATOR = "; also, ";
/** How the advice `unrecognized_entries` names its example. */
const EXAMPLE_ID = /(?<=with the id )([0-9a-f]{64})/;

/** The sentences that the rows' response has brought. */
let known = [];
let foldedOfCount = [];

const sentencesOf = (texts) => texts.filter(Boolean).flatMap((text) => text.split(SEPARATOR));
const asNotes = (sentences) => sentences.map((text) => `Note: ${text}.`).join(" ");

function withLink(sentence) {
  const [before, id, after] = sentence.split(EXAMPLE_ID);
  const item = element("li", "");
  item.append(escaped(before), payloadLink(id), escaped(`${after}.`));
  return item;
}

const isFolded = (sentence) => EXAMPLE_ID.test(sentence);

function showFolded() {
  // A count also examines the fields of the sidebar, so its advice includes that of the rows.
  const sentences = foldedOfCount.length ? foldedOfCount : known.filter(isFolded);
  at("unrecognized").hidden = sentences.length === 0;
  at("unrecognized-list").replaceChildren(...sentences.map(withLink));
}

/** Shows the notices that came with the rows, or clears them. */
export function showNotices(...texts) {
  known = [...new Set(sentencesOf(texts))];
  showMessage("entries-warning", asNotes(known.filter((sentence) => !isFolded(sentence))));
  showFolded();
}

/** Takes the notices of a count, or none. Returns those that are shown nowhere else. */
export function furtherNotices(...texts) {
  const sentences = sentencesOf(texts);
  foldedOfCount = sentences.filter(isFolded);
  showFolded();
  return asNotes(sentences.filter((sentence) => !known.includes(sentence) && !isFolded(sentence)));
}
