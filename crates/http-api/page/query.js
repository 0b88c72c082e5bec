/**
 * The text of the search bar: `NAME:VALUE` for a filter, `PATH=VALUE` for a field of the event, and
 * other words for a phrase in it. A value in quotes is a JSON string.
 *
 * @module
 */

const NAMES = [
  ...["topic", "sender", "subject", "subjectPrefix", "actor", "action", "outcome", "sha256"],
  ...["eventSince", "eventUntil", "since", "until", "field", "related", "contains"],
  ...["result", "target", "address"],
];
// The areas of the tz database tell a zone from a word such as default/secrets.
const AREAS = [
  ...["Africa", "America", "Antarctica", "Arctic", "Asia", "Atlantic", "Australia", "Brazil"],
  ...["Canada", "Chile", "Europe", "Indian", "Mexico", "Pacific", "US"],
].join("|");
const OFFSET = String.raw`[+-]\d\d?(?::?\d\d)?`;
const ZONE = String.raw`(?:Etc/)?(?:UTC|GMT)(?:${OFFSET})?|Z|${OFFSET}|(?:${AREAS})/\S+`;
// The server refuses these. As a phrase, they would leave a valid time that is hours off.
const ABBREVIATION = "[AP]M|[CEMP][SD]T|[CE]ES?T|[BIJK]ST|AE[SD]T";
const DAY = String.raw`\d{4}-\d\d-\d\d\S*|today|yesterday|tomorrow`;
const INSTANT = String.raw`(?:${DAY})(?:\s+(?:\d\d?:\d\S*|${ZONE}|${ABBREVIATION}))*`;
const UNIT = "[smhdwy]|ms|(?:sec|second|min|minute|hr|hour|day|wk|week|mo|month|yr|year)s?";
const AMOUNT = String.raw`\d{1,9}(?:\.\d+)?\s*(?:${UNIT})`;
const AGE = String.raw`(?:now-|-)?${AMOUNT}(?:,?\s*${AMOUNT})*(?:\s+ago)?`;
// The words of a filter's time are one value. So are a date and its time of day anywhere.
const TIME = String.raw`(?<=(?:since|until):\s*)(?:${INSTANT}|${AGE})(?!\S)`;
const VALUE = String.raw`"(?:[^"\\]|\\.)*"|${TIME}|\d{4}-\d\d-\d\d \d\d:\S+|\S+`;
const TERM = new RegExp(String.raw`(?:(${NAMES.join("|")}):\s*|([^\s"=]+)=)?(${VALUE})`, "gi");
const OPERATOR = /^\(*(?:AND|OR|NOT|&&|\|\|)(?:\(|$)/;

function unquoted(word) {
  try {
    return word.startsWith('"') ? JSON.parse(word) : word;
  } catch {
    return word;
  }
}

/** The parameters of `GET /v1/entries` that a text stands for. */
export function parseQuery(text) {
  const [query, words] = [new URLSearchParams(), []];
  for (const [, typed, path, word] of text.matchAll(TERM)) {
    const name = NAMES.find((it) => it.toLowerCase() === typed?.toLowerCase());
    if (name === "subject" && word.endsWith("*")) query.append("subjectPrefix", word.slice(0, -1));
    else if (name && name !== "contains") query.append(name, unquoted(word));
    else if (path) query.append("field", `${path}=${unquoted(word)}`);
    else words.push(unquoted(word));
  }
  if (words.length) query.set("contains", words.join(" "));
  return query;
}

/** Why a text would be misread, if it uses an operator that the search does not have. */
export function refusal(text) {
  const terms = [...text.matchAll(TERM)].filter(([, name, path]) => !name && !path);
  const words = terms.map(([word]) => word);
  const negated = new RegExp(`^[-!(]+(?:${NAMES.join("|")}):`, "i");
  const operator = words.find((word) => OPERATOR.test(word) || negated.test(word));
  if (operator) {
    return `${operator} is not supported: all terms must match. To find that text, use quotes.`;
  }
  const phrases = words.filter((word) => /^".*"$/s.test(word));
  return phrases.length > 1 && "Only one phrase can be searched for at a time.";
}

/** The text of some parameters, without the period. */
export function formatQuery(query) {
  const term = ([name, value]) => {
    const short = { contains: value, field: value, subjectPrefix: `subject:${value}*` }[name];
    const text = short ?? `${name}:${value}`;
    const isExact = `${parseQuery(text)}` === `${new URLSearchParams({ [name]: value })}`;
    if (isExact && !refusal(text)) return text;
    return (name === "contains" ? "" : `${name}:`) + JSON.stringify(value);
  };
  const terms = [...query].filter(([name]) => name !== "since" && name !== "until");
  // After a time, a phrase such as "ago" would become a part of it.
  const hasTime = terms.some(([name]) => name === "eventSince" || name === "eventUntil");
  return terms
    .map((it) => (hasTime && it[0] === "contains" ? JSON.stringify(it[1]) : term(it)))
    .join(" ");
}

/** For an empty result: how a term that may have been meant otherwise was understood. */
export function hint(query) {
  const [, unknown] = /(?:^| )(-?[a-z]+):/i.exec(query.get("contains") ?? "") ?? [];
  if (unknown) return `"${unknown}:" was searched as text. The filters are ${NAMES.join(", ")}.`;
  if (`${query}`.includes("*")) return "* is a wildcard only at the end of a subject.";
  return query.has("field") && "NAME=VALUE matches a JSON field. To find that text, use quotes.";
}

/** The fragment of a query with some parameters replaced. */
export function fragment(query, changes = {}) {
  const changed = new URLSearchParams(query);
  for (const [name, value] of Object.entries(changes)) changed.set(name, value);
  return `#search?${changed}`;
}
