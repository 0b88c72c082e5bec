/**
 * Finds the auditor's test events as a search finds text: decoded, and in any case.
 *
 * @module
 */

/** @import { Entry } from "./envelope.js" */

// Longer content is not searched.
const MAX_SEARCHED = 64 << 10;
const ESCAPE = /\\(?:u[0-9a-fA-F]{4}|["\\/bfnrt])/g;
const utf8 = new TextDecoder();

/**
 * Lower case that does not depend on a letter's place in its word, without ANSI colour codes.
 *
 * @param {string} text
 */
const folded = (text) => text.replace(/\x1b\[[0-9;]*m/g, "").toLowerCase().replaceAll("ς", "σ");

/** @param {string} text */
const unescaped = (text) => text.replace(ESCAPE, (escape) => JSON.parse(`"${escape}"`));

/**
 * The texts that an entry's content can stand for.
 *
 * @param {Entry} entry
 */
function decodings({ contentType = "", data }) {
  if (!data || data.length > MAX_SEARCHED) return [];
  const texts = [utf8.decode(data)];
  if (texts[0]?.includes("\ufffd")) {
    texts.push(data.reduce((text, byte) => text + String.fromCharCode(byte), ""));
  }
  const [, label] = /charset="*([^"; ]*)/i.exec(contentType) ?? [];
  try {
    if (label) texts.push(new TextDecoder(label).decode(data));
  } catch {
    // An unknown charset leaves the other decodings.
  }
  // An event may be JSON in a string of JSON.
  const once = texts.filter((text) => text.includes("\\")).map(unescaped);
  return [...texts, ...once, ...once.map(unescaped)];
}

export class TestSearch {
  /** @param {{ text: string, timeMs: number }[]} events */
  constructor(events) {
    /** Whether any content was too long to search. */
    this.hasSkipped = false;
    /** The distances to the nearest earlier and later match, which are infinite if none. */
    this.events = events.map(({ text, timeMs }) => {
      return { text, timeMs, folded: folded(text), earlierMs: Infinity, laterMs: Infinity };
    });
  }

  /** @param {Entry} entry */
  add(entry) {
    this.hasSkipped ||= entry.kind === "incomplete" || (entry.data?.length ?? 0) > MAX_SEARCHED;
    let texts;
    for (const event of this.events) {
      const delayMs = entry.timeMs - event.timeMs;
      const side = delayMs < 0 ? "earlierMs" : "laterMs";
      if (Math.abs(delayMs) >= event[side]) continue;
      const { subject = "", attributes = {} } = entry;
      texts ??= [...decodings(entry), subject, ...Object.values(attributes)].map(folded);
      if (texts.some((text) => text.includes(event.folded))) event[side] = Math.abs(delayMs);
    }
  }
}
