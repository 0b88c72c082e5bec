/**
 * Renders values from the ledger. They are untrusted, so they only ever become text nodes.
 *
 * @module
 */

/** Characters that are invisible, or that reorder their neighbors. */
const HIDDEN = /[\p{Cc}\p{Cf}\p{Zl}\p{Zp}]/gu;

const escape = (char) => `\\u{${char.codePointAt(0).toString(16)}}`;

/** Requests that end after the body has left the document still find their elements in it. */
const { body } = document;

export const at = (id) => body.querySelector(`#${CSS.escape(id)}`);
export const count = (number, noun) =>
  `${number.toLocaleString("en")} ${noun}${number === 1 ? "" : "s"}`;
export const utc = (ms) => new Date(ms).toISOString().replace("T", " ").replace("Z", " UTC");
/** A time without its zone, which is UTC or that of the browser. */
export const wallClock = (ms, isLocal) =>
  utc(isLocal ? ms - 60_000 * new Date(ms).getTimezoneOffset() : ms).replace(" UTC", "");
export const fromBase64 = (text) => Uint8Array.from(atob(text), (char) => char.charCodeAt(0));

/** One line of text, with its hidden characters escaped. */
export const escaped = (text) => `${text}`.replace(HIDDEN, escape);

export function element(name, text, fields = {}) {
  return Object.assign(document.createElement(name), { textContent: text, ...fields });
}

export const time = (ms) => element("time", utc(ms), { dateTime: new Date(ms).toISOString() });
export const payloadLink = (id) =>
  element("a", `${id.slice(0, 10)}…`, { href: `#${id}`, title: id, className: "hash" });
export const recordLink = (sequence) =>
  element("a", `${sequence}`, { href: `#record/${sequence}`, title: `Record ${sequence}` });

/** A link to the entries whose `field` has this value. */
export const searchLink = (field, value, text = escaped(value)) =>
  element("a", text, { href: `#search?${new URLSearchParams({ [field]: value })}` });

/** A table row. A cell is a string or a node, and shows its whole text on hover. */
export function tableRow(cells) {
  const row = element("tr", "");
  for (const content of cells) {
    const cell = row.insertCell();
    cell.append(content ?? "");
    cell.title = cell.textContent;
  }
  return row;
}

/** Saves bytes or a blob as a file. */
export function save(name, content) {
  const href = URL.createObjectURL(new Blob([content], { type: "application/octet-stream" }));
  element("a", "", { href, download: name }).click();
  setTimeout(() => URL.revokeObjectURL(href), 60_000);
}

/** Fills a description list. A value is a string, a node or an array of these. */
export function showFacts(list, facts) {
  const rows = Object.entries(facts).filter(([, value]) => value != null);
  list.replaceChildren(
    ...rows.flatMap(([name, value]) => {
      const description = element("dd", "");
      description.append(...[value].flat());
      return [element("dt", name), description];
    }),
  );
}

/** Replaces the items of a list, and keeps the keyboard focus on its link. */
export function showItems(list, items) {
  const focused = list.contains(document.activeElement) && document.activeElement.hash;
  list.replaceChildren(...items);
  if (!focused) return;
  const links = [...list.querySelectorAll("a")];
  (links.find(({ hash }) => hash === focused) ?? links.at(-1))?.focus({ preventScroll: true });
}

/** Shows a message, or hides its element if there is none. */
export function showMessage(id, text = "") {
  at(id).hidden = !text;
  if (at(id).textContent !== escaped(text)) at(id).textContent = escaped(text);
}

/** Shows the result of a verification. */
export function showResult(box, mood, title, text = "", source = "") {
  box.dataset.mood = mood;
  const lines = text.split("\n").map(escaped).join("\n");
  box.replaceChildren(element("strong", title), element("p", lines), element("small", source));
}
