/**
 * Makes the bytes of an event readable.
 *
 * @module
 */

import { describeOrder } from "./order.js";
import { decodeOtlp } from "./otlp.js";
import { count, escaped } from "./text.js";

const LARGEST_HEX = 4_096;
const DEEPEST_INDENT = 24;
const COLOUR = /\x1b\[[0-9;]{0,24}m/g;
const JSON_TOKEN = /"(?:[^"\\]|\\.)*"|\{\s*\}|\[\s*\]|[{}[\],:]|[^\s"{}[\],:]+/g;

/** Bytes that are not UTF-8 are read as Latin-1, unless the type names another charset. */
function decodeText(bytes, type = "") {
  try {
    return new TextDecoder(/charset="?([\w-]+)/i.exec(type)?.[1], { fatal: true }).decode(bytes);
  } catch {
    const latin1 = Array.from(bytes, (byte) => String.fromCharCode(byte)).join("");
    return latin1.replace(/[\xc2-\xf4][\x80-\xbf]{1,3}/g, (sequence, at) => {
      const char = new TextDecoder().decode(bytes.subarray(at, at + sequence.length));
      return char.includes("\ufffd") ? sequence : char;
    });
  }
}

/** Only whitespace changes: parsing would round large numbers, and hide repeated names. */
function indented(text) {
  try {
    JSON.parse(text);
  } catch {
    return text;
  }
  let depth = 0;
  const line = (step) => `\n${"  ".repeat(Math.min((depth += step), DEEPEST_INDENT))}`;
  const spaced = (token) => {
    if (token === "{" || token === "[") return token + line(1);
    if (token === "}" || token === "]") return line(-1) + token;
    if (token === ",") return token + line(0);
    return token === ":" ? ": " : token;
  };
  return text.match(JSON_TOKEN).map(spaced).join("");
}

export const withoutColours = (text) => text.replace(COLOUR, "");

/** The bytes as text, or in hexadecimal if they are binary. */
export function plain(bytes, type = "") {
  const otlp = type === "application/x-protobuf" && decodeOtlp(bytes, decodeText);
  if (otlp) return JSON.stringify(otlp);
  const order = describeOrder(bytes);
  if (order) return `${order.verb} (${order.reason}) ${order.targets}`;
  const text = withoutColours(decodeText(bytes, type));
  const controls = text.match(/[\0-\x08\x0e-\x1f\x7f-\x9f]/g)?.length ?? 0;
  if (/^text\/|json/i.test(type) || controls <= text.length / 10) return text;
  const hex = Array.from(bytes.subarray(0, LARGEST_HEX), (it) => it.toString(16).padStart(2, "0"));
  const more = bytes.length - hex.length;
  return hex.join(" ") + (more ? `\n… and ${count(more, "more byte")}` : "");
}

/** The whole event, indented if it is JSON, with its hidden characters escaped. */
export const readable = (bytes, type) =>
  indented(plain(bytes, type)).replaceAll("\r\n", "\n").replace(/[^\n\t]+/g, escaped);
