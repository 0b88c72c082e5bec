/**
 * Highlights the texts that a search asks for. It is a reading aid: only the server decides what
 * matches. Highlights are ranges, so the ledger's text never becomes markup.
 *
 * @module
 */

import { BUILT_IN } from "./fields.js";

const MAX_RANGES = 2_000;
const QUOTED = String.raw`"(?:[^"\\]|\\.)*"`;
const BARE = String.raw`(?:[^\s()"\\]|\\.)+`;
const NAME = String.raw`(?:[^\s()":<>\\]|\\.)+`;
/** An excluded term, a comparison, or a match with its field and its list or value. */
const TERM = new RegExp(
  [
    String.raw`(?:not\b\s*|[-!])(?:${NAME}\s*:\s*)?(?:\([^)]*\)|${QUOTED}|${BARE})`,
    String.raw`${NAME}\s*:?\s*(?:[<>]=?\s*(?:${QUOTED}|${BARE})|[[{][^\]}]*.)`,
    String.raw`(?:(${NAME})\s*:\s*)?(?:(?<=:\s*)\(([^)]*)\)|(${QUOTED}|${BARE}))`,
  ].join("|"),
  "gi",
);

/** The texts of a query that apply to a column. Those of members also apply to the whole event. */
function textsOf(query, column) {
  return [...query.matchAll(TERM)].flatMap(([, field, list, value]) => {
    if (field && field !== column && (column !== "event" || BUILT_IN.includes(field))) return [];
    if (!value) return list ? textsOf(list, column) : [];
    if (value.startsWith('"')) return value.slice(1, -1).replace(/\\(["\\])/g, "$1");
    return /^(and|or|&&|\|\|)$/i.test(value) ? [] : value.replace(/\\(.)/g, "$1").split("*");
  });
}

function patternOf(view, column) {
  const query = (view.get("q") ?? "").replace(/\bcreto\.(?=\w+\s*:)/g, "");
  const texts = [...textsOf(query, column), view.get("contains")].filter(Boolean);
  const literals = texts.map((text) => text.replace(/[^\w\s]/g, "\\$&"));
  return new RegExp(literals.join("|") || "(?!)", "gi");
}

/** Replaces the highlights of this name with those of a view in some elements. */
export function highlight(name, view, elements) {
  const [patterns, ranges] = [new Map(), []];
  for (const root of elements) {
    const { column = "event" } = root.dataset;
    if (!patterns.has(column)) patterns.set(column, patternOf(view, column));
    const walker = document.createTreeWalker(root, NodeFilter.SHOW_TEXT);
    for (let node = walker.nextNode(); node; node = walker.nextNode()) {
      for (const { index, 0: text } of node.data.matchAll(patterns.get(column))) {
        if (ranges.length === MAX_RANGES) break;
        ranges.push(new Range());
        ranges.at(-1).setStart(node, index);
        ranges.at(-1).setEnd(node, index + text.length);
      }
    }
  }
  CSS.highlights?.set(name, new Highlight(...ranges));
}
